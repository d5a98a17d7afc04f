"""Swaps of elements in a box: at a fixed composition, or near one to measure the gradient of g.

The second kind sees the energy U + N Σ [κ (c − t)² / 2 − μ c], with the fractions c of the elements
and their targets t. Then ∂g/∂c = μ − κ (⟨c⟩ − t), also where the solution is unstable: Sadigh et
al., Phys. Rev. B 85, 184203 (2012), doi:10.1103/PhysRevB.85.184203.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import combinations, combinations_with_replacement

import numpy as np

from ....base.arrays import Array, Integers
from ....base.reasons import Kind, Reason
from ....errors import QuorumError
from ....lammps.box import Frame
from ....lammps.members import list_parts
from ....lammps.potential import ForceField
from ....lammps.replica import LammpsError
from ....units import thermal_energy_eV
from ...blocks.store import Block
from ..box import ROW_STEPS, Box, JobContext, seed_of
from .local_swaps import Constraint, find_swap_tables, sum_rates, sweep
from .shared_swaps import try_changes

KAPPA_KT = 20.0
EVERY = ROW_STEPS  # steps between two sets of trials
NO_SWAPS = Reason(Kind.NO_SWAPS, "its swaps are not accepted", level="invalid")
PROBED_SHARE = 0.1  # of all atoms: so many of each element give the rates of a model
RATE_ENTRIES = (11, 12)  # in the vector of fix quorum/swap
_SAME_EV = 1e-7  # per atom
# exchanges that evaluate the whole box: steps between two sets, and trials per atom in each
_EVERY_WHOLE, _TRIALS_WHOLE = 50, 0.4
_MEMORY = 0.4  # largest correlation, beyond chance, of two arrangements that count as different


def read_kappa_kT(block: Block) -> float:
    """Return the κ with which a block has run."""
    return float(block.get("kappa_kT", KAPPA_KT))


def renew_lists_at_swaps(box: Box, types: Sequence[int]) -> None:
    """Make fix atom/swap build neighbour lists for each trial, if the potential needs that.

    A part of a hybrid style that acts on some pairs of types has a list of these alone. The fix
    builds lists anew only if the cutoffs of the types differ. So unlike atoms get a further part,
    which has no energy and the longest cutoff. Raises `QuorumError` if that changes the energy.
    """
    potential = box.context.potential
    if not _has_partial_style(potential, sorted(types)):
        return
    lines = [words for words in box.potential_words if words[0].startswith("pair_")]
    first = max(k for k, words in enumerate(lines) if words[0] == "pair_style")
    (_, style, *parts), *others = lines[first:]
    idle, *strength = ("soft", "0") if "zero" in parts else ("zero",)
    before_eV, is_scaled = box.set_up(), style == "hybrid/scaled"
    parts = [style, *parts, "1"] if is_scaled else ["hybrid/overlay", *parts]
    box.do(" ".join(["pair_style", *parts, idle, repr(box.reach_A())]), *map(" ".join, others))
    for i, j in combinations(sorted(types), 2):
        box.do(f"pair_coeff {i} {j} {idle} {''.join(strength)}")
    if abs(box.set_up() - before_eV) > _SAME_EV * box.n_atoms:
        raise QuorumError(
            f"{potential.name}: has another energy under hybrid/overlay, which the swaps need; "
            "give pair_coeff once for every pair of types"
        )


@contextmanager
def explain_failed_swaps(context: JobContext) -> Iterator[None]:
    """Explain an error of LAMMPS within the block, if elements of unlike pair styles are to swap.

    fix atom/swap takes only types that have the same parts of a hybrid style among themselves.
    """
    try:
        yield
    except LammpsError as error:
        phase, potential = context.store.phase, context.potential
        parts = list_parts([line.words for line in potential.lines], len(potential.table.elements))
        for group in phase.alloy.groups if phase.alloy else [phase.axis]:
            styles = {
                element: " + ".join(part.name for part in parts if (k, k) in part.pairs)
                for element, k in zip(group, context.types_of(group), strict=True)
            }
            if len({*styles.values()}) > 1:
                found = ", ".join(
                    f"{element} has {style or 'none'}" for element, style in styles.items()
                )
                key = 'order = "equilibrium"' if phase.alloy else "fractions"
                raise QuorumError(
                    f"{phase.name}: LAMMPS cannot swap elements with different pair styles "
                    f"({found}); give them one style, or run fixed compositions without {key}"
                ) from error
        raise


def _has_partial_style(potential: ForceField, types: list[int]) -> bool:
    """True if a part of a hybrid style acts on some pairs of these types, but not on all."""
    parts = list_parts([line.words for line in potential.lines], len(potential.table.elements))
    pairs = {*combinations_with_replacement(types, 2)}
    return any(part.pairs & pairs and not part.covers(types) for part in parts)


def changes_eV(
    box: Box, old: int, new: int, n_atoms: int, among: Integers | None = None, of_mean: bool = False
) -> Array:
    """The energies of giving single atoms of one type another, for the first `n_atoms` of them.

    They are those of the driving potential, unless they are to be `of_mean` of the members.
    """

    def compute_energy_eV() -> float:
        return box.set_up() + (box.gaps_eV().mean() if of_mean else 0.0)

    energy_eV, found = compute_energy_eV(), []
    atoms = np.flatnonzero(box.look()[0].types == old)
    if among is not None:  # the indices of one sublattice
        atoms = np.intersect1d(atoms, among)
    for atom in atoms[:n_atoms] + 1:
        box.do(f"set atom {atom} type {new}")
        found.append(compute_energy_eV() - energy_eV)
        box.do(f"set atom {atom} type {old}")
    return np.array(found)


def mark_types(mixing: Integers, types: Integers) -> Array:
    """Return (mixing types, N): 1 for the atoms of each, 0 for the others that mix, else NaN."""
    return np.where(np.isin(types, mixing), mixing[:, None] == types, np.nan)


class Exchanges:
    """Exchanges of unlike atoms within each sublattice of an alloy, or of a solid solution."""

    def __init__(self, box: Box) -> None:
        self.box, phase = box, box.context.store.phase
        groups = phase.alloy.groups if phase.alloy else [phase.axis]
        self._groups = [box.context.types_of(group).tolist() for group in groups]
        self._types = box.look()[0].types
        renew_lists_at_swaps(box, [k for group in self._groups for k in group])

    def start(self, kelvin: float, generator: np.random.Generator, is_scaled: bool) -> None:
        """Switch the swaps on. `Box.set_up` must follow."""
        box, counts = self.box, np.bincount(self._types)
        pairs = [pair for group in self._groups for pair in combinations(group, 2)]
        # a rare element gets more than its share, as its atoms are the slowest to settle
        weights = np.array([counts[i] * counts[j] / (counts[i] + counts[j]) for i, j in pairs])
        weights /= weights.sum()
        if box.context.potential.is_model_alone and not is_scaled:
            words = " ".join(
                f"{i} {j} {weight:.6g}" for (i, j), weight in zip(pairs, weights, strict=True)
            )
            trials = f"{EVERY} {-(-box.n_atoms // 5)} {seed_of(generator)} {kelvin}"
            box.do(f"fix quorum_swaps all quorum/swap {trials} pairs {words}")
            return
        for (i, j), n in zip(pairs, np.ceil(_TRIALS_WHOLE * box.n_atoms * weights), strict=True):
            trials = f"{_EVERY_WHOLE} {n:.0f} {seed_of(generator)} {kelvin}"
            box.do(f"fix quorum_swaps_{i}_{j} all atom/swap {trials} ke no types {i} {j}")

    def remember(self, types: Integers) -> None:
        """Take this arrangement for the one that is to be forgotten."""
        self._types = types

    def has_forgotten(self, types: Integers) -> bool:
        """True if no set of elements still keeps to its former sites."""
        for group in self._groups:
            then, now = (numbers[:, None] == np.array(group) for numbers in (self._types, types))
            pairs, roots = then.T.astype(float) @ now, np.sqrt(then.sum(axis=0))
            # the largest eigenvalue is 1, and the next one the longest memory
            memory = np.linalg.eigvalsh((pairs + pairs.T) / 2 / np.outer(roots, roots))[-2]
            if memory > min(_MEMORY + (2 * len(group) / then.sum()) ** 0.5, 0.9):
                return False
        return True


class Swaps:
    """Changes of element that hold a box near some fractions.

    `mu_eV` (elements,) is counted from the first element, and leaves out the masses.
    """

    n_whole_trials = 20  # before each row, if a trial evaluates the whole box

    def __init__(
        self, box: Box, kelvin: float, targets: Mapping[str, float], generator: np.random.Generator
    ) -> None:
        self.box, self.kelvin, self.generator = box, kelvin, generator
        self.types, self.targets = box.context.types_of([*targets]), np.array([*targets.values()])
        self.kappa_kT = KAPPA_KT
        self.is_native = box.context.potential.is_model_alone
        self.is_on = False
        self.has_rates = False
        self._share = box.context.store.phase.mixing_share
        self.mu_eV = np.zeros(len(targets))
        renew_lists_at_swaps(box, self.types.tolist())
        self.tables = find_swap_tables(box, self.types)

    @property
    def is_local(self) -> bool:
        """True if a trial evaluates only the neighbours of its atom, so that there are many."""
        return bool(self.tables or self.is_native)

    @property
    def is_by_fix(self) -> bool:
        """True if LAMMPS makes the trials. Its fix atom/swap does so only on one rank."""
        return not self.tables and (self.is_native or self.box.comm.size == 1)

    @property
    def _kappa_eV(self) -> float:
        return self.kappa_kT * thermal_energy_eV(self.kelvin)

    def guess_mu_eV(self) -> Array:
        """∂g/∂c of an ideal solution, with the mean energy of changing a few single atoms."""
        first, *others = self.types.tolist()
        means_eV = [0.0]
        for other in others:
            there = changes_eV(self.box, first, other, 4)
            back = -changes_eV(self.box, other, first, 4)
            means_eV.append(
                np.mean([direction.mean() for direction in (there, back) if len(direction)])
            )
        ideal_eV = thermal_energy_eV(self.kelvin) * np.log(self.targets / self.targets[0])
        return np.asarray(means_eV + ideal_eV)

    def slopes_eV(self, fractions: Array) -> Array:
        """∂g/∂c, if the swaps have given these mean fractions."""
        slopes_eV = self.mu_eV - self._kappa_eV * (fractions - self.targets)
        return np.asarray(slopes_eV - slopes_eV[0])

    def start(self, mu_eV: Array, kappa_kT: float | None = None) -> None:
        """Switch the swaps on, or give them another μ and κ. `Box.set_up` must follow."""
        box, self.mu_eV = self.box, mu_eV - mu_eV[0]
        self.kappa_kT = kappa_kT or self.kappa_kT
        if not self.is_by_fix:
            return
        mus, half = self.mu_eV / box.units.energy_eV, self._kappa_eV / box.units.energy_eV / 2
        seed, types = seed_of(self.generator), f"types {' '.join(map(str, self.types))}"
        if self.is_on:
            box.do("unfix quorum_swaps")
        if self.is_native:
            trials = f"{EVERY} {box.n_atoms // 5} {seed} {self.kelvin}"
            ensemble = self.write_ensemble(mus, half, self.targets)
            ensemble += f" rates {math.ceil(PROBED_SHARE * box.n_atoms)}" if self.has_rates else ""
            box.do(f"fix quorum_swaps all quorum/swap {trials} {ensemble}")
        else:
            self._add_term(mus, half)
            trials = f"{EVERY} {self.n_whole_trials} {seed} {self.kelvin}"
            zeros = " 0" * len(mus)
            box.do(
                f"fix quorum_swaps all atom/swap {trials} ke no semi-grand yes {types} mu{zeros}"
            )
        self.is_on = True

    def write_ensemble(self, mus: Array, half: float, targets: Array) -> str:
        """Return the keywords of fix quorum/swap, from energies in the units of LAMMPS."""
        by_type = np.zeros((2, len(self.box.masses_Da)))
        by_type[:, self.types - 1] = mus, targets
        of_mu, of_targets = (" ".join(map(str, row)) for row in by_type)
        return f"types {' '.join(map(str, self.types))} sgc {of_mu} vcsgc {half} {of_targets}"

    def make_trials(self) -> None:
        """Make the trials that precede `EVERY` steps, unless a fix of LAMMPS makes them."""
        if self.tables:
            sweep(self.box, self.tables, self.make_constraint(), seed_of(self.generator))
        elif not self.is_by_fix:
            try_changes(self.box, self.make_constraint(), self.n_whole_trials, self.generator)

    def make_constraint(self) -> Constraint:
        kT_eV = thermal_energy_eV(self.kelvin)
        return Constraint(self.types, self.mu_eV, self.targets, self._kappa_eV, kT_eV)

    def start_rates(self) -> None:
        """Prepare `measure_rates` for two elements, if the potential has local energies."""
        self.has_rates = self.is_local
        if self.is_native:
            self.start(self.mu_eV)
            self.box.set_up()

    def measure_rates(self, frame: Frame) -> Array:
        """Return Bennett's sums (2,) for a rise and for a fall of x, at the present frame.

        That is a whole step. Halfway through a drift, where local swaps act, atoms are too cold.
        """
        if self.tables:
            return sum_rates(self.tables, frame, self.make_constraint())
        return np.array([self.box.entry_of_fix("quorum_swaps", k) for k in RATE_ENTRIES])

    def _add_term(self, mus: Array, half: float) -> None:
        """Add the energy of the swaps as a fix: fix atom/swap has no κ, but takes in that."""
        box, others = self.box, self.types[1:].tolist()
        gaps = [f"(c_quorum_x{k}-{t})" for k, t in zip(others, self.targets[1:], strict=True)]
        squares = "+".join(f"{gap}^2" for gap in (*gaps, f"({'+'.join(gaps)})"))
        linear = "".join(f"-({mu})*c_quorum_x{k}" for k, mu in zip(others, mus[1:], strict=True))
        box.do(f"variable quorum_bias equal {half}*({squares}){linear}")
        if self.is_on:
            return
        for k in others:
            box.do(f"variable quorum_is{k} atom (type=={k})/{self._share!r}")
            box.do(f"compute quorum_x{k} all reduce ave v_quorum_is{k}")
        self.add_bias()

    def add_bias(self) -> None:
        """Add the variable quorum_bias to the energy, once for each atom that swaps."""
        self.box.do(
            f"variable quorum_term atom {self._share!r}*v_quorum_bias",
            "variable quorum_zero equal 0",
            "fix quorum_term all addforce v_quorum_zero 0 0 energy v_quorum_term",
            "fix_modify quorum_term energy yes",
        )

    def marks(self, types: Integers) -> Array:
        """Return `mark_types` for the elements that swap."""
        return mark_types(self.types, types)

    def count(self, types: Integers) -> Array:
        """Return (elements,) the fractions among the atoms that swap."""
        return np.asarray(np.nanmean(self.marks(types), axis=1))

    def own_energy_eV(self) -> float:
        """The part of LAMMPS's potential energy that is of the swaps, not of the potential."""
        if self.is_native or not self.is_by_fix:
            return 0.0
        return self.box.scalar_of_fix("quorum_term") * self.box.units.energy_eV
