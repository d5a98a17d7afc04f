"""The condition under which states may exchange their configurations.

Whatever the dynamics and the moves cannot change must be equal in all replicas, or must stay with
its state. Otherwise each state averages over the constants of all replicas, however long it runs.
The engines only describe their systems as `LoadedSystem`.
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array
from ..base.reasons import Kind, Reason

Mask = NDArray[np.bool_]
Names = NDArray[np.str_]

EDGES = {"x": (0, 0), "y": (1, 1), "z": (2, 2)}  # places in a cell whose columns are its vectors
TILTS = {"xy": (0, 1), "xz": (0, 2), "yz": (1, 2)}
_ROUNDING = 1e-6  # relative; the checkpoints of i-PI have nine digits
_SAME_PLACE_A = 1e-4
# Two structures have the same sites if this share of the atoms of one lies within this fraction of
# the distance between neighbours from an atom of the other. Two melts have a share below 0.2.
_LEAST_SHARE = 0.75
_SITE_RADIUS = 0.35


@dataclass(frozen=True)
class CellMotion:
    """The ways in which a barostat changes the cell. The default is a fixed cell."""

    free: frozenset[str] = frozenset()  # keys of `EDGES` and `TILTS`
    coupled: str = ""  # edges that change by a common factor, as "xy"
    scaled_with: dict[str, str] = field(default_factory=dict)  # the edge that a fixed tilt follows
    keeps_volume: bool = False
    is_additive: bool = False  # coupled edges change by a common length instead

    def __str__(self) -> str:
        """Describe the motion for a message, as in "x y z free, with xy coupled"."""
        free = " ".join(x for x in (*EDGES, *TILTS) if x in self.free) or "nothing"
        coupling = f", with {self.coupled} coupled" if self.coupled else ""
        return f"{free} free{coupling}{', at one volume' if self.keeps_volume else ''}"


class Swaps(NamedTuple):
    """A move that exchanges atoms of some species."""

    atoms: Mask  # (N,) the atoms that it may choose, if they are of these species
    species: tuple[str, ...]


@dataclass(frozen=True)
class LoadedSystem:
    """The atoms and cell of one state, and what its dynamics and moves can change."""

    label: str  # for messages
    species: Names  # (N,)
    masses_Da: Array  # (N,)
    positions_A: Array  # (N, 3) from the corner of the cell
    cell_A: Array  # (3, 3) upper triangle, with the vectors as columns
    cell_motion: CellMotion
    held: Mask  # (N, 3) coordinates that the dynamics does not move
    swaps: tuple[Swaps, ...] = ()
    charges_e: Array | None = None  # (N,) fixed charges that belong to the atoms
    corner_A: tuple[float, ...] = (0.0, 0.0, 0.0)

    @property
    def fractions(self) -> Array:
        """(N, 3) positions in units of the cell vectors."""
        return np.asarray(np.linalg.solve(self.cell_A, self.positions_A.T).T, dtype=float)


class _Difference(NamedTuple):
    subject: str
    advice: str = "give all states the same"
    level: str = "invalid"


def find_differences(
    systems: Sequence[LoadedSystem], *, charges_stay: bool = False, is_arranged_alike: bool = False
) -> list[Reason]:
    """Compare the systems of a replica exchange in all that no step or move can change.

    Args:
        systems: the system of each state.
        charges_stay: the engine keeps the charges with their state; see `can_keep_charges`.
        is_arranged_alike: the arrangements were equal at the start, and are not compared again.

    Returns:
        One reason, on the first difference found; an empty list if there is none.
    """
    swaps = [x for system in systems for x in system.swaps]  # a replica meets those of all states
    pairs = [*((systems[0], x) for x in systems[1:]), *pairwise(systems[1:])]
    for first, other in pairs:
        found = next(_compare(first, other, swaps, charges_stay, is_arranged_alike), None)
        if found:
            fact = (
                f"{first.label} and {other.label} differ in {found.subject}, which no step or move "
                "changes, so that exchanges mix different systems"
            )
            return [Reason(Kind.UNEQUAL_REPLICAS, fact, found.advice, found.level)]
    return []


def describe_stored_doubt(reason: Reason) -> str:
    """Return the warning for a resumed run that would be refused for `reason` if it were new."""
    return f"{reason.fact}; this run goes on, but is {reason.level}; for a new one, {reason.advice}"


def can_keep_charges(systems: Sequence[LoadedSystem]) -> bool:
    """Return whether each state defines the charge of every atom that an exchange may bring.

    An atom that arrives with another species gets the charge of that species, which must be unique.
    """
    first = systems[0]
    if any(x.charges_e is None or x.species.shape != first.species.shape for x in systems):
        return False
    changing = {name for x in systems for swap in x.swaps for name in swap.species}
    for system in systems:
        changing |= {*system.species[system.species != first.species]}
    return all(
        len(np.unique(np.asarray(system.charges_e)[system.species == name])) <= 1
        for system in systems
        for name in changing
    )


def _compare(
    first: LoadedSystem,
    other: LoadedSystem,
    swaps: Sequence[Swaps],
    charges_stay: bool,
    is_arranged_alike: bool,
) -> Iterator[_Difference]:
    """Yield the differences between two systems that no step or move can remove.

    Only the first one is valid, as each test relies on those before it.

    Args:
        swaps: the swap moves of all states.
        charges_stay: the engine keeps the charges with their state, so they are not compared.
        is_arranged_alike: skip the comparison of which mobile atom sits on which site.
    """
    both = first, other
    if counts := _compare_counts(*(x.species for x in both)):
        yield _Difference(f"their composition ({counts})")
    kinds = [_name_with(x.species, x.masses_Da, "Da") for x in both]
    if counts := _compare_counts(*kinds):
        yield _Difference(f"their masses ({counts})")
    if not (charges_stay or first.charges_e is None or other.charges_e is None):
        kinds = [
            _name_with(kinds[0], first.charges_e, "e"),
            _name_with(kinds[1], other.charges_e, "e"),
        ]
        if counts := _compare_counts(*kinds):
            advice = (
                "give all states the same, or make them a ladder with `variables` in [state] and "
                "one charge for each type that changes places"
            )
            yield _Difference(f"their charges ({counts})", advice)
    yield from _compare_cells(first, other)
    yield from _compare_fixed_atoms(first, other, kinds, swaps)
    if not is_arranged_alike and _differ_in_arrangement(first, other, kinds, swaps):
        advice = "start all replicas from one arrangement, with one seed, or swap these atoms"
        # diffusion may change it, which the start does not show
        yield _Difference("the arrangement of atoms that do not swap", advice, "doubtful")


def _name_with(names: Names, values: Array, unit: str) -> Names:
    """Append each atom's value to its name, as in "Cu with 63.546 Da"."""
    distinct, places = np.unique(values, return_inverse=True)
    return np.char.add(names, np.array([f" with {x + 0.0:.7g} {unit}" for x in distinct])[places])


def _compare_counts(first: Names, other: Names) -> str:
    """Describe the first name that occurs unequally often in two lists; return "" if none does."""
    counts = Counter(first.tolist()), Counter(other.tolist())
    for name in counts[0] | counts[1]:
        if counts[0][name] != counts[1][name]:
            return f"{counts[0][name]} and {counts[1][name]} atoms of {name}"
    return ""


# --- The cell -------------------------------------------------------------------------------------


def _compare_cells(first: LoadedSystem, other: LoadedSystem) -> Iterator[_Difference]:
    """Yield the differences in the barostat, and in the cell properties that it conserves."""
    if first.cell_motion != other.cell_motion:
        yield _Difference(f"their barostat ({first.cell_motion}; {other.cell_motion})")
    own = list_cell_constants(first.cell_motion, first.cell_A, first.corner_A)
    constants = list_cell_constants(other.cell_motion, other.cell_A, other.corner_A)
    for name, value in own.items():
        if not math.isclose(value, constants[name], rel_tol=_ROUNDING, abs_tol=_ROUNDING):
            advice = "start all states from one cell, or let the barostat change this"
            yield _Difference(f"{name} ({value:.7g} and {constants[name]:.7g})", advice)


def list_cell_constants(
    motion: CellMotion, cell_A: Array, corners_A: Sequence[float] = (0.0, 0.0, 0.0)
) -> dict[str, float]:
    """Return the properties of a cell that its barostat conserves, keyed by names for messages.

    Args:
        cell_A: (3, 3) upper triangle, with the cell vectors as columns.
        corners_A: lower bounds of the cell along x, y and z.
    """
    lengths_A = {name: float(cell_A[place]) for name, place in (EDGES | TILTS).items()}
    constants = {}
    for edge, corner_A in zip(EDGES, corners_A, strict=True):
        if edge not in motion.free:
            constants[f"the edge {edge} of the cell in Å"] = lengths_A[edge]
            constants[f"the lower bound {edge} of the cell in Å"] = corner_A
    for edge, next_edge in pairwise(motion.coupled):
        if motion.is_additive:
            name = f"the difference {next_edge} − {edge} of the cell's edges in Å"
            constants[name] = lengths_A[next_edge] - lengths_A[edge]
        else:
            name = f"the ratio {next_edge}/{edge} of the cell's edges"
            constants[name] = lengths_A[next_edge] / lengths_A[edge]
    for tilt in (x for x in TILTS if x not in motion.free):
        if (edge := motion.scaled_with.get(tilt, "")) in motion.free:
            constants[f"the tilt {tilt}/{edge} of the cell"] = lengths_A[tilt] / lengths_A[edge]
        else:
            constants[f"the tilt {tilt} of the cell in Å"] = lengths_A[tilt]
    if motion.keeps_volume:
        constants["the volume of the cell in Å³"] = math.prod(lengths_A[x] for x in EDGES)
    return constants


# --- The atoms ------------------------------------------------------------------------------------


def _compare_fixed_atoms(
    first: LoadedSystem, other: LoadedSystem, kinds: Sequence[Names], swaps: Sequence[Swaps]
) -> Iterator[_Difference]:
    """Yield the differences in which atoms are fixed, in their positions and in their kinds.

    Args:
        kinds: for each of the two systems, (N,) names of its atoms, made of species, mass and, if
            it is compared, charge.
        swaps: the swap moves of all states. Atoms that these can exchange count as alike.
    """
    if not np.array_equal(first.held, other.held):
        yield _Difference("the choice of fixed atoms")
    # a barostat keeps either the fractions of a fixed atom or its position
    shifts = other.fractions - first.fractions
    scaled_A = (shifts - np.rint(shifts)) @ first.cell_A.T
    plain_A = other.positions_A + other.corner_A - first.positions_A - first.corner_A
    tolerance_A = _SAME_PLACE_A + _ROUNDING * np.abs(first.positions_A).max(initial=0.0)
    is_apart = np.minimum(np.abs(scaled_A), np.abs(plain_A)) > tolerance_A
    if n_atoms := np.count_nonzero((is_apart & first.held).any(axis=1)):
        advice = "start all replicas with these atoms in the same places"
        yield _Difference(f"the positions of {n_atoms} fixed atom(s)", advice)
    is_fixed = first.held.all(axis=1)
    labels = [
        _label_atoms(x, y, swaps)[is_fixed] for x, y in zip((first, other), kinds, strict=True)
    ]
    if not np.array_equal(labels[0], labels[1]):
        advice = "start all replicas from one arrangement, with one seed, or swap these atoms"
        yield _Difference("the arrangement of fixed atoms that do not swap", advice)


def group_swapping(species: Names, swaps: Sequence[Swaps]) -> NDArray[np.intp]:
    """Group the atoms that swap moves can bring to each other's places.

    Args:
        species: (N,) species of each atom.

    Returns:
        (N,) the number of each atom's group; -1 for atoms that do not swap.
    """
    groups = np.full(len(species), -1)
    for number, swap in reversed([*enumerate(swaps)]):
        if swap.atoms.shape == species.shape:
            chosen = swap.atoms & np.isin(species, swap.species)
            groups[chosen | np.isin(groups, groups[chosen & (groups >= 0)])] = number
    return groups


def _label_atoms(system: LoadedSystem, kinds: Names, swaps: Sequence[Swaps]) -> NDArray[Any]:
    """Return labels (N,) that are equal for atoms that are alike or that swaps can exchange.

    An atom that does not swap keeps its name from `kinds` (N,), such as "Cu with 63.546 Da". One
    that swaps is labelled with the composition of its group from `group_swapping`.
    """
    groups = group_swapping(system.species, swaps)
    labels = kinds.astype(object)
    for group in np.unique(groups[groups >= 0]):
        labels[groups == group] = str(sorted(Counter(kinds[groups == group].tolist()).items()))
    return labels


def _differ_in_arrangement(
    first: LoadedSystem, other: LoadedSystem, kinds: Sequence[Names], swaps: Sequence[Swaps]
) -> bool:
    """Return whether two structures have the same sites, but other atoms on them.

    The result is False for structures without common sites: they are melts, whose atoms change
    places, or different phases. `kinds` and `swaps` are as in `_compare_fixed_atoms`.
    """
    labels = [_label_atoms(x, y, swaps) for x, y in zip((first, other), kinds, strict=True)]
    if len({*labels[0], *labels[1]}) < 2:
        return False
    from scipy.spatial import KDTree

    lengths_A = np.linalg.norm(first.cell_A, axis=0)

    def place(fractions: Array) -> Any:
        """Wrap fractional coordinates into a rectangular box with the cell's edge lengths, in Å."""
        return (fractions % 1.0 * lengths_A) % lengths_A  # a tiny negative number rounds up

    sites = KDTree(place(first.fractions), boxsize=lengths_A)
    radius_A = _SITE_RADIUS * np.median(sites.query(sites.data, k=2)[0][:, 1])
    turns = np.exp(2j * np.pi * (other.fractions - first.fractions))
    drift = np.angle(turns.mean(axis=0)) / (2 * np.pi)  # of a whole crystal
    are_different = []
    for shift in (0.0, drift):
        distances_A, nearest = sites.query(place(other.fractions - shift))
        is_on_site = distances_A < radius_A
        if is_on_site.mean() >= _LEAST_SHARE:
            are_different.append((labels[0][nearest] != labels[1])[is_on_site].any())
    return bool(are_different) and all(are_different)
