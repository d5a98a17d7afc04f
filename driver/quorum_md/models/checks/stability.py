"""The verdict of ``quorum check`` and ``quorum fit``: does a potential hold matter together?

It rests on dimers, on the energy of a structure from half its volume to free atoms, and on a short
hot run. A *fault* is wrong for any material. A *doubt* may have an innocent cause: the structure
was guessed and may lie outside the data, or the material is made up, or the test was cut short.
"""

from __future__ import annotations

import math
import textwrap
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import combinations, groupby
from typing import Any, TypeVar

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers
from ase.data.cohesive_energies import cohesive_energy_kittel2005

from ...errors import QuorumError, few, progress
from ..calculators import elemental_crystal
from ..potential import Potential
from ..processor_time import processor_s
from .curves import Curves, Dimer, Squeeze, Stretch
from .hot_run import MOLECULAR, N_STEPS, HotRun, hot_run, nearest_A

T = TypeVar("T")

SANE, UNDECIDED, NOT_SANE = "sane", "undecided", "not sane"
BOND_MAX_EV = 15.0  # the strongest bond of two atoms, in CO, has 11.2 eV
STEPS_LEAST = N_STEPS // 10  # a shorter hot run shows nothing
ROWS_MAX = 10  # of the table of dimers
# A structure is strongly compressed below this part of its relaxed volume, and above this pressure.
COMPRESSED, COMPRESSED_GPA = 0.9, 1.0

_REFIT = (
    "Run it only near its training data, well below the melting point. To fix it, fit again with "
    "the physical prior of `quorum fit` (without --no-fence) and enough epochs, or add hot, "
    "stretched and compressed structures."
)
_GIVE = "Give a structure of your material: quorum check MODEL STRUCTURE."
_LONGER = "Allow more time: quorum check MODEL STRUCTURE --seconds 600."


@dataclass
class Sanity:
    """Results of `examine`."""

    name: str  # of the potential
    elements: tuple[str, ...]
    stretches: list[Stretch] = field(default_factory=list)
    dimers: list[Dimer] = field(default_factory=list)
    run: HotRun | None = None
    faults: list[str] = field(default_factory=list)
    doubts: list[str] = field(default_factory=list)
    advice: list[str] = field(default_factory=list)
    squeeze: Squeeze | None = None  # of the given structure, if it is strongly compressed

    @property
    def verdict(self) -> str:
        """`NOT_SANE` with a fault, else `UNDECIDED` with a doubt, else `SANE`."""
        return NOT_SANE if self.faults else UNDECIDED if self.doubts else SANE

    def note(self, finding: str, advice: str = "", *, fault: bool = False) -> None:
        """Add a fault or a doubt, with advice that is told once."""
        (self.faults if fault else self.doubts).append(finding)
        if advice and advice not in self.advice:
            self.advice.append(advice)

    def conclusion(self) -> str:
        """The verdict with its reasons and advice, as text."""
        if self.verdict == SANE:
            return (
                f"verdict: {self.name} passes the stability tests: free atoms cost energy, no "
                "dimer has a hole, the hot run was stable"
            )
        undecided = "is undecided: nothing is certainly wrong, but"
        head = "fails the stability tests" if self.faults else undecided
        items = [f"- {text}" for text in (*self.faults, *self.doubts)]
        if self.advice:
            items.append(f"What helps: {' '.join(self.advice)}")
        wrapper = textwrap.TextWrapper(100, "  ", "    ", break_on_hyphens=False)
        lines = [wrapper.fill(item) for item in items]
        return "\n".join([f"verdict: {self.name} {head}", *lines])

    def table(self) -> str:
        """The numbers of all three tests, as text with ``#`` headers."""
        lines = []
        if self.stretches:
            width = max(9, *(len(s.name) for s in self.stretches))
            lines += [
                "# all lengths scaled; energies in eV/atom above the minimum",
                f"# {'structure':{width}}  Å³/atom  highest on the way  free atoms  measured",
            ]
        for s in self.stretches:
            cells = _volume_A3(s), s.summit_eV, s.cohesion_eV, measured_eV(s.atoms.symbols)
            numbers = "  ".join(map(cell, cells, (7, 18, 10, 8), (2, 3, 3, 3)))
            lines.append(f"  {s.name:{width}}  {numbers}")
        shown = sorted(self.dimers, key=lambda dimer: dimer.lowest_eV)[:ROWS_MAX]
        n_dimers = len(self.dimers)
        part = f", the {ROWS_MAX} lowest of {n_dimers}" if n_dimers > ROWS_MAX else ""
        lines += [
            f"# dimers{part}; energies in eV above the two free atoms",
            "# pair      lowest   at/Å        wall",
        ]
        for d in shown:
            numbers = "  ".join(map(cell, (d.lowest_eV, d.distance_A), (9, 5), (3, 2)))
            lines.append(f"  {d.name:5}  {numbers}  {d.wall_eV:10.4g}")
        if self.run is not None:
            run = self.run
            how = "zero pressure" if run.zero_pressure else "constant volume"
            if self.squeeze is not None:
                how = f"its given volume ({self.squeeze.pressure_GPa:.3g} GPa at rest)"
            outcome = run.failure or "it was stable"
            if run.n_steps and not run.failure:
                late = slice(len(run.times_ps) // 2, None)
                outcome += f", {run.energies_eV[late].mean():+.3f} eV/atom"
                if run.zero_pressure:
                    outcome += f", volume × {run.volumes[late].mean():.3f}"
            lines += [
                f"# hot run of {run.name}: {run.n_atoms} atoms, {run.temperature_K:.0f} K, {how}",
                f"  after {run.times_ps[-1]:.2g} ps {outcome}",
            ]
        return "\n".join(lines)

    def numbers(self) -> dict[str, Any]:
        """Verdict and numbers for programs, in the units of their names; NaN if not known."""
        run = self.run
        return {
            "verdict": self.verdict,
            "faults": self.faults,
            "doubts": self.doubts,
            "advice": self.advice,
            "structures": [
                {
                    "name": s.name,
                    "volume_per_atom_A3": _volume_A3(s),
                    "highest_eV": s.summit_eV,
                    "cohesive_energy_eV": s.cohesion_eV,
                    "measured_cohesive_energy_eV": measured_eV(s.atoms.symbols),
                }
                for s in self.stretches
            ],
            "dimers": [
                {"elements": d.elements}
                | {key: getattr(d, key) for key in ("lowest_eV", "distance_A", "wall_eV")}
                for d in self.dimers
            ],
            "hot_run": run
            and {
                "name": run.name,
                "n_atoms": run.n_atoms,
                "temperature_K": run.temperature_K,
                "zero_pressure": run.zero_pressure,
                "pressure_GPa": self.squeeze.pressure_GPa if self.squeeze else 0.0,
                "duration_ps": float(run.times_ps[-1]),
                "failure": run.failure or None,
            },
        }


def cell(value: float, width: int, digits: int) -> str:
    """A number for a table; a dash if it is not known."""
    return f"{value:{width}.{digits}f}" if math.isfinite(value) else f"{'–':>{width}}"


def measured_eV(elements: Sequence[str]) -> float:
    """Mean measured cohesive energy of these elements; NaN if one is not in Kittel's table."""
    table = dict(enumerate(cohesive_energy_kittel2005)) | {1: 2.26}  # half the bond of H₂
    return float(np.mean([table.get(atomic_numbers[x]) or math.nan for x in elements]))


def _volume_A3(stretch: Stretch) -> float:
    """Volume per atom at the minimum; NaN without one, and for molecules in a vacuum."""
    atoms, has_minimum = stretch.atoms, math.isfinite(stretch.stiffness_eV)
    volume_A3 = atoms.cell.volume / len(atoms)
    return volume_A3 if has_minimum and atoms.pbc.all() and volume_A3 < 200 else math.nan


def examine(
    potential: Potential,
    structures: Sequence[Atoms] = (),
    *,
    elements: Sequence[str] | None = None,
    temperature_K: float | None = None,
    seconds: float = 30.0,
) -> Sanity:
    """Test whether a potential holds matter together.

    Args:
        structures: of the material; one of them is stretched and heated. A strongly compressed one
            is heated at its own volume. Without any, the crystals of the elements stand in, and
            their alloy if no element forms molecules.
        elements: those to test; None for those of the structures, or else of the potential
        temperature_K: of the hot run; None for about the melting point
        seconds: processor time after which each of the three tests is cut short

    Raises:
        QuorumError: the elements are not known, or the potential refuses them.
    """
    present = {symbol for atoms in structures for symbol in atoms.symbols.species()}
    elements = sorted({*(elements or present or potential.species)}, key=atomic_numbers.__getitem__)
    if not elements:
        raise QuorumError(
            f"{potential.name}: does not state its elements; give --elements or a structure"
        )
    potential.check_elements(Atoms(elements), "--elements")
    curves, result = Curves(potential), Sanity(potential.name, tuple(elements))
    given = _representative(curves, structures)
    if given is None:
        material = _stretch_guesses(potential, curves, result, seconds)
    else:
        material = _stretch(curves, given.get_chemical_formula("metal"), given)
        result.stretches.append(material)
        if given.cell.volume / len(given) < COMPRESSED * _volume_A3(material):
            squeeze = curves.squeeze(given)
            result.squeeze = squeeze if squeeze.pressure_GPa > COMPRESSED_GPA else None
    certain = given is not None or (len(elements) == 1 and material is not None)
    _judge_stretches(result, material, certain)
    _judge_squeeze(result)

    pairs = [*combinations(elements, 2)]
    order = np.random.default_rng(0).permutation(len(pairs))  # a cut leaves a fair sample
    pairs = [(x, x) for x in elements] + [pairs[k] for k in order]
    result.dimers = [curves.dimer(pair) for pair in within(seconds, pairs, "dimers")]
    _judge_dimers(result, material)
    if len(result.dimers) < len(pairs):
        result.note(f"only {len(result.dimers)} of {len(pairs)} dimers were tested", _LONGER)

    if material is None:
        result.note(f"no hot run: the structure of {few(elements)} cannot be guessed", _GIVE)
    elif math.isfinite(material.stiffness_eV):
        _heat(curves.potential, result, material, structures, certain, temperature_K, seconds)
    return result


def within(seconds: float, items: Sequence[T], what: str) -> Iterator[T]:
    """Items with a progress bar, until so much processor time is spent; at least one."""
    deadline = processor_s() + seconds
    with progress(len(items), what, what) as bar:
        for item in items:
            yield item
            bar.update(1)
            if processor_s() > deadline:
                return


# --- Structures to test ---------------------------------------------------------------------------


def _representative(curves: Curves, structures: Sequence[Atoms]) -> Atoms | None:
    """The most strongly bound of the small structures with most elements; None without bonds."""
    most_atoms = max(128, min(map(len, structures), default=0))
    small = [a for a in structures if len(a) <= most_atoms]
    small.sort(key=lambda atoms: -len(atoms.symbols.species()))
    for _, group in groupby(small, lambda atoms: len(atoms.symbols.species())):
        alike = [*group]
        sample = [a for a in alike[:: -(-len(alike) // 16)] if np.isfinite(nearest_A(a)[0]).any()]
        if sample:
            free_eV = np.nan_to_num([curves.free_eV(a.get_chemical_symbols()) for a in sample])
            above_eV = np.nan_to_num(curves.energies_eV(sample) - free_eV, nan=np.inf)
            return sample[above_eV.argmin()]
    larger = [a for a in structures if len(a) > most_atoms]
    return _representative(curves, larger) if larger else None


def _stretch(curves: Curves, name: str, atoms: Atoms) -> Stretch:
    return curves.stretch(name, atoms, float(np.clip(nearest_A(atoms)[0].min(), 0.5, 6.0)))


def _stretch_guesses(
    potential: Potential, curves: Curves, result: Sanity, seconds: float
) -> Stretch | None:
    """Add the curves of the elements' crystals and of their alloy; returns the one to heat."""
    from ase.build import bulk  # slow to import

    elements = result.elements
    crystals = [elemental_crystal(atomic_numbers[element]) for element in elements]
    potential.evaluate(crystals[0], forces=False)  # a model that does not run at all says why
    for atoms in within(seconds, crystals, "crystals"):
        result.stretches.append(_stretch(curves, atoms.symbols[0], atoms))
    if not MOLECULAR.isdisjoint(elements):
        return None
    if len(elements) == 1:
        return result.stretches[0]
    volume_A3 = np.mean([s.atoms.get_volume() / len(s.atoms) for s in result.stretches])
    alloys = []
    for lattice, n_sites, repeats in (("bcc", 2, (3, 3, 3)), ("fcc", 4, (2, 2, 3))):
        atoms = bulk("X", lattice, np.cbrt(n_sites * volume_A3), cubic=True).repeat(repeats)
        atoms.symbols = np.random.default_rng(0).permutation(np.resize(elements, len(atoms)))
        alloys.append((f"{lattice} alloy", atoms))
    free_eV = np.nan_to_num([curves.free_eV(atoms.get_chemical_symbols()) for _, atoms in alloys])
    above_eV = curves.energies_eV([atoms for _, atoms in alloys]) - free_eV
    result.stretches.append(_stretch(curves, *alloys[above_eV.argmin()]))
    return result.stretches[-1]


# --- Judgement ------------------------------------------------------------------------------------


def _flaw(stretch: Stretch) -> tuple[str, str] | None:
    """Kind and description of what is wrong with a curve for any material."""
    energies_eV, cohesion_eV = stretch.energies_eV, stretch.cohesion_eV
    squeezed = np.where(stretch.scales < 1, np.nan_to_num(energies_eV), 0.0)
    if cohesion_eV < 0.5 * stretch.summit_eV or cohesion_eV <= 0:
        side = "only {:.2f} eV/atom above" if cohesion_eV > 0 else "{:.2f} eV/atom below"
        text = f"free atoms lie {side.format(abs(cohesion_eV))} it"
        if math.isfinite(measured := measured_eV(stretch.atoms.symbols)):
            text += f" (measured for the elements: {measured:.2f} above)"
        return "cohesion", f"{text}, so that it falls apart when hot"
    if squeezed.min() < 0:
        part = stretch.scales[squeezed.argmin()] ** 3
        text = f"at {part:.2f} of its volume it lies {-squeezed.min():.3g} eV/atom lower"
        return "collapse", f"{text}, so that it can collapse"
    if math.isnan(stretch.stiffness_eV) and np.isfinite(energies_eV).all():
        return "minimum", "its energy has no minimum against the volume"
    return None


def _judge_stretches(result: Sanity, material: Stretch | None, certain: bool) -> None:
    """Judge the curves. Those of guessed structures condemn only if none has cohesion."""
    if material is None:
        return
    kinds: dict[str, list[tuple[str, str]]] = {}
    for s in reversed(result.stretches):  # the material comes first
        measured = measured_eV(s.atoms.symbols)
        if flaw := _flaw(s):
            kind, text = flaw
        elif math.isnan(s.cohesion_eV + s.stiffness_eV):
            kind, text = "unknown", "the model gives no energy for it, or for its free atoms"
        elif s.cohesion_eV < 0.5 * measured:
            kind = "weak"
            text = (
                f"free atoms lie {s.cohesion_eV:.3g} eV/atom above it, measured are "
                f"{measured:.3g}: right only if the material is fictitious"
            )
        else:
            continue
        kinds.setdefault(kind, []).append((s.name, text))
    n_loose = len(kinds.get("cohesion", []) + kinds.get("weak", []))
    for kind, ((name, text), *others) in kinds.items():
        everywhere = kind == "cohesion" and n_loose == len(result.stretches)
        innocent = kind in ("unknown", "weak")
        fault = not innocent and (certain or everywhere)
        likewise = f"; likewise {few(name for name, _ in others)}" if others else ""
        advice = _REFIT if fault else "" if certain else _GIVE
        result.note(f"{name}: {text}{likewise}", advice, fault=fault)


def _judge_squeeze(result: Sanity) -> None:
    if (squeeze := result.squeeze) is None:
        return
    if (enthalpies_eV := np.nan_to_num(squeeze.enthalpies_eV)).min() < 0:
        part = squeeze.scales[enthalpies_eV.argmin()] ** 3
        text = (
            f"{result.stretches[0].name}: at {squeeze.pressure_GPa:.3g} GPa its enthalpy is "
            f"{-enthalpies_eV.min():.3g} eV/atom lower at {part:.2f} of its volume, so that it "
            "can collapse"
        )
        result.note(text, _REFIT, fault=True)


def _deepest_eV(dimer: Dimer, material: Stretch | None) -> float:
    """Most that the bond of a sound dimer gives.

    Most elements are bound more strongly in their solid than in pairs. A made-up material may be
    bound more strongly than the real one.
    """
    measured = measured_eV(dimer.elements)
    molecular = math.isnan(measured) or not MOLECULAR.isdisjoint(dimer.elements)
    if material is None:  # a compound, which may be bound more strongly than its elements
        return BOND_MAX_EV
    own_eV = 0.0 if _flaw(material) else material.cohesion_eV
    return float(np.fmax(BOND_MAX_EV if molecular else 2 * measured, 2 * own_eV))


def _judge_dimers(result: Sanity, material: Stretch | None) -> None:
    dimers = sorted(result.dimers, key=lambda dimer: dimer.lowest_eV)

    def likewise(found: list[Dimer]) -> str:
        return f"; likewise {few(d.name for d in found[1:])}" if len(found) > 1 else ""

    if holes := [d for d in dimers if -d.lowest_eV > _deepest_eV(d, material)]:
        d = holes[0]
        text = (
            f"the dimer {d.name} has a hole of {d.lowest_eV:.3g} eV at {d.distance_A:.2f} Å (a "
            f"bond gives at most {_deepest_eV(d, material):.3g}), into which atoms can fall"
        )
        result.note(text + likewise(holes), _REFIT, fault=True)
    if soft := [d for d in dimers if d.wall_eV <= 0]:
        text = f"the atoms of the dimer {soft[0].name} do not repel each other at any distance"
        result.note(text + likewise(soft), _REFIT, fault=True)
    if unknown := [d for d in dimers if math.isnan(d.wall_eV)]:
        result.note(f"the model gives no energy for the dimer {unknown[0].name}{likewise(unknown)}")


def _heat(
    potential: Potential,
    result: Sanity,
    material: Stretch,
    data: Sequence[Atoms],
    certain: bool,
    temperature_K: float | None,
    seconds: float,
) -> None:
    """Add a hot run and its judgement. It condemns only a structure that is ``certain``."""
    start = result.squeeze or material
    try:
        run = result.run = hot_run(
            potential,
            material.name,
            start.atoms,
            start.stiffness_eV if start.stiffness_eV > 0 else material.stiffness_eV,
            compressed=result.squeeze is not None,
            data=data,
            molecular=not MOLECULAR.isdisjoint(material.atoms.symbols),
            temperature_K=temperature_K,
            seconds=seconds,
        )
    except Exception as error:  # noqa: BLE001 - a model may be for one number of atoms only
        reason = (str(error).strip() or type(error).__name__).splitlines()[-1]
        return result.note(f"no hot run of {material.name}: {reason}")
    if run.failure:
        when = f"after {run.times_ps[-1]:.2g} ps at {run.temperature_K:.0f} K"
        advice = _REFIT if certain or result.faults else _GIVE
        result.note(f"{run.name}: {run.failure} {when}", advice, fault=certain)
    elif run.n_steps < STEPS_LEAST:
        result.note(f"the hot run had time for {run.n_steps} of {N_STEPS} steps", _LONGER)
