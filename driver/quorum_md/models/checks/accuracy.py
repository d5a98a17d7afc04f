"""Errors of a potential against the energies and forces in a file, for each ``config_type``."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from itertools import islice
from typing import Any

import numpy as np
from ase import Atoms

from ...averages.reliability import LEAST_OFFSET_EV, offset_solver, split_by_group
from ...base.arrays import Array
from ...errors import QuorumError, warn
from ...structures.consistency import better_unit
from ...structures.labels import groups_of, is_free_atom
from ..potential import Potential
from .stability import cell, within

FORCE_LEAST_EV_A = 1e-3  # rms below which forces are zero by symmetry, and have no slope
# spread of the members' forces over their error, and over their size: beyond both it is pointed out
SPREAD_WIDE, _SPREAD_UNSTABLE = 2.0, 0.25
_FOR_SPREAD = 4  # structures for that ratio; each takes a backward pass for every member
SLOPE_OFF = 0.1  # distance of the slope from 1 beyond which it is pointed out


@dataclass(frozen=True)
class Errors:
    """Errors of one group of structures; NaN where they are not known."""

    group: str
    n: int  # structures
    energy_rmse_meV: float  # per atom
    force_rmse_eV_A: float  # of a component
    force_rms_eV_A: float  # size of the reference forces
    force_slope: float  # of the model's forces against the reference, by least squares through 0


@dataclass(frozen=True)
class Accuracy:
    """Results of `compare`."""

    groups: list[Errors]  # the first is "all"
    # Energies per atom by which the reference lies above the model, and which are left out of the
    # errors. Empty if there are none to speak of; None if the structures are too few to tell.
    offsets_eV: dict[str, float] | None
    n_given: int  # structures that could have been compared
    # in a few structures: rms spread of the forces of single members, over the error of the mean's
    force_spread_ratio: float = math.nan

    def table(self) -> str:
        """The errors as text with a ``#`` header, and what follows from them."""
        width, whole = max(5, *(len(g.group) for g in self.groups)), self.groups[0]
        lines = [
            "# rms errors against the results in the file; slope: the model's forces over those",
            f"# {'group':{width}}      n    energy     force  of forces   slope",
            f"# {'':{width}}         meV/atom      eV/Å       eV/Å",
        ]
        for g in self.groups[len(self.groups) == 2 :]:  # a single group is "all" too
            values = g.energy_rmse_meV, g.force_rmse_eV_A, g.force_rms_eV_A, g.force_slope
            numbers = "  ".join(map(cell, values, (8, 8, 9, 6), (2, 4, 4, 3)))
            lines.append(f"  {g.group:{width}}  {g.n:5d}  {numbers}")
        if whole.n < self.n_given:
            lines.append(f"These are {whole.n} of {self.n_given} structures; raise --seconds.")
        if self.offsets_eV is None:
            lines.append("The structures are too few to tell errors from other zeros of energy.")
        elif self.offsets_eV:
            listed = ", ".join(f"{name} {x:+.3f}" for name, x in self.offsets_eV.items())
            lines.append(f"The file has other zeros of energy, which are not errors: {listed} eV.")
        if abs(whole.force_slope - 1) > SLOPE_OFF:
            kind = "soft" if whole.force_slope < 1 else "stiff"
            lines.append(
                f"The model is too {kind}: its forces are {100 * whole.force_slope:.0f} % of those "
                "in the file; fit to such structures."
            )
        error_eV_A = whole.force_rmse_eV_A
        if math.isfinite(ratio := self.force_spread_ratio):
            lines.append(
                f"The forces of single members spread by {ratio:.2g} times their mean's error."
            )
        if ratio > SPREAD_WIDE and ratio * error_eV_A > _SPREAD_UNSTABLE * whole.force_rms_eV_A:
            lines.append("A run of one member may be unstable: import it with --scale 0.2.")
        return "\n".join(lines)

    def numbers(self) -> dict[str, Any]:
        """The numbers of `table`, for programs."""
        return {
            "groups": [asdict(g) for g in self.groups],
            "offsets_eV": self.offsets_eV,
            "force_spread_ratio": self.force_spread_ratio,
        }


def compare(
    potential: Potential, frames: Sequence[Atoms], where: str, seconds: float = math.inf
) -> Accuracy:
    """Compare a potential with the results of structures, as `take_results` leaves them.

    Free atoms are left out. So are, at random, the structures for which ``seconds`` are too few.

    Raises:
        QuorumError: there are only free atoms, or the potential refuses a structure; ``where``
            begins the message.
    """
    frames = [atoms for atoms in frames if not is_free_atom(atoms)]
    if not frames:
        raise QuorumError(f"{where}: has only free atoms; give molecules or solids to compare with")
    order = np.random.default_rng(0).permutation(len(frames)).tolist()
    rows = {k: _row(potential, frames[k]) for k in within(seconds, order, "structures")}
    chosen = [frames[k] for k in sorted(rows)]
    given_eV, own_eV, *sums = np.transpose([rows[k] for k in sorted(rows)])
    elements = np.unique(np.concatenate([atoms.numbers for atoms in chosen]))
    counts = np.array([(atoms.numbers[:, None] == elements).sum(axis=0) for atoms in chosen])
    if unit := better_unit(given_eV, own_eV, counts):
        warn(f"{where}: energies agree if they are in {unit}; state energy_unit={unit} in the file")
    errors_eV, offsets_eV = _without_offsets((given_eV - own_eV) / counts.sum(axis=1), counts)

    groups = []
    for group, member in split_by_group(len(chosen), groups_of(chosen)):
        known = errors_eV[member & np.isfinite(errors_eV)]
        energy_meV = 1e3 * _rms(known) if len(known) else math.nan
        n_forces, squared_error, squared, product = (float(x[member].sum()) for x in sums)
        error, size = (math.sqrt(x / (n_forces or math.nan)) for x in (squared_error, squared))
        slope = product / squared if size > FORCE_LEAST_EV_A else math.nan
        groups.append(Errors(group, int(member.sum()), energy_meV, error, size, slope))
    ratio = _force_spread_ratio(potential, [frames[k] for k in rows][: 1 + len(rows) // 4])
    if offsets_eV is None:
        return Accuracy(groups, None, len(frames), ratio)
    named = dict(zip(Atoms(elements).symbols, offsets_eV.tolist(), strict=False))
    return Accuracy(groups, named, len(frames), ratio)


def _force_spread_ratio(potential: Potential, frames: Sequence[Atoms]) -> float:
    """`Accuracy.force_spread_ratio`, from the first structures with forces."""
    if potential.n_members < 2 or potential.weighting:
        return math.nan
    variance = squared_error = 0.0
    pairs = ((atoms, atoms.calc.results.get("forces", 0.0)) for atoms in frames)
    moved = (pair for pair in pairs if _rms(np.asarray(pair[1])) > FORCE_LEAST_EV_A)
    for atoms, given in islice(moved, _FOR_SPREAD):
        forces = np.asarray(potential.evaluate(atoms, member_forces=True)[0].member_forces_eV_A)
        variance += forces.var(axis=0, ddof=1).sum()
        squared_error += np.square(forces.mean(axis=0) - given).sum()
    return math.sqrt(variance / squared_error) if squared_error > FORCE_LEAST_EV_A**2 else math.nan


def _row(potential: Potential, atoms: Atoms) -> tuple[float, ...]:
    """Given and own energy; number of given forces, and Σ (F − G)², Σ G², Σ F G of own forces F
    and given ones G."""
    results = atoms.calc.results
    (own,) = potential.evaluate(atoms, forces="forces" in results, member_energies=False)
    forces, given = np.zeros(0), np.ravel(results.get("forces", []))
    if own.forces_eV_A is not None:
        known = np.isfinite(given)
        forces, given = own.forces_eV_A.ravel()[known], given[known]
    sums = (forces - given) @ (forces - given), given @ given, forces @ given
    return results["energy"], own.energy_eV, len(given), *map(float, sums)


def _without_offsets(errors_eV: Array, counts: Array) -> tuple[Array, Array | None]:
    """Remove an energy for each element from errors per atom (n,), if it exceeds what remains.

    Returns:
        The errors, NaN for a structure that only fixes an offset; and the offsets (S,), which are
        empty if nothing was removed, and None if the compositions (n, S) are too few.
    """
    per_atom, inverse, kept = offset_solver(counts)
    if not kept.any():
        return errors_eV, None
    offsets_eV = inverse @ errors_eV
    rest_eV = errors_eV - per_atom @ offsets_eV
    # least squares take up a part of the true errors, which is given back
    rest_eV *= math.sqrt(kept.sum() / (kept.sum() - np.linalg.matrix_rank(per_atom[kept], 1e-8)))
    if _rms(per_atom @ offsets_eV) <= max(_rms(rest_eV[kept]), LEAST_OFFSET_EV):
        return errors_eV, np.zeros(0)
    return np.where(kept, rest_eV, np.nan), offsets_eV


def _rms(values: Array) -> float:
    return math.sqrt(np.mean(values**2))
