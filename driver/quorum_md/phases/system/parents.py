"""The crystals of a run file that are orders of one lattice, and so share one free energy."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ...structures.supercells import repeated
from ...structures.symmetry import freedom_of, name_lattice, primitive_of, symmetry_of
from .phase import Parent, Phase

_CUBE = (1.0, 1.0, 1.0)
_LAYERS = [*np.ndindex(2, 4, 2)]  # of hcp: atoms along a row, rows, and basal planes
FCC = Parent(
    "fcc",
    _CUBE,
    ((0, 0, 0), (0.5, 0.5, 0), (0.5, 0, 0.5), (0, 0.5, 0.5)),
    (0, 1, 2, 3),
    (2, 2, 2),
)
BCC = Parent("bcc", _CUBE, ((0, 0, 0), (0.5, 0.5, 0.5)), (0, 1), (2, 2, 2))
HCP = Parent(
    "hcp",
    (1.0, 3**0.5, (2 / 3) ** 0.5),
    tuple(((i + j / 2) / 2 % 1, (j / 4 + k / 3) % 1, k / 2) for i, j, k in _LAYERS),
    tuple(i + 2 * (j % 2) for i, j, _ in _LAYERS),
    (4, 12, 2),
)
_MOST_STRETCH = 0.12  # of c/a from that of the lattice; halfway along Bain's path it is 0.16


class _Kind(NamedTuple):
    """A crystal by the space group and the atoms of its primitive cell."""

    group: int
    n_atoms: int
    n_rarer: int  # 0 for an element


_PARENTS = {
    _Kind(225, 1, 0): FCC,
    _Kind(221, 4, 1): FCC,  # L1₂
    _Kind(123, 2, 1): FCC,  # L1₀
    _Kind(229, 1, 0): BCC,
    _Kind(221, 2, 1): BCC,  # B2
    _Kind(194, 2, 0): HCP,
    _Kind(194, 8, 2): HCP,  # D0₁₉
}


def find_parent(phase: Phase) -> Parent | None:
    """Return the lattice of a solid solution or an ordered phase, if it is one of the three."""
    if phase.is_melt or not phase.is_solution or phase.shared:
        return None
    cell = primitive_of(phase.unit)
    n_rarer = len(cell) - np.unique(cell.numbers, return_counts=True)[1].max()
    parent = _PARENTS.get(_Kind(symmetry_of(phase.unit).number, len(cell), int(n_rarer)))
    if parent is None or name_lattice(cell) != parent.name:
        return None
    return parent if abs(_measure_stretch(cell, parent) - 1) < _MOST_STRETCH else None


def _measure_stretch(cell: Atoms, parent: Parent) -> float:
    """Return c/a of a primitive cell, over that of its ideal lattice."""
    rotations = symmetry_of(cell).rotations
    if len(rotations) == 48:
        return 1.0
    # the mean of the proper rotations by less than 180° projects onto the main axis
    turns = [
        rotation
        for rotation in rotations
        if np.linalg.det(rotation) > 0 and np.trace(rotation) > -0.5
    ]
    axis = np.linalg.eigh(np.mean(turns, axis=0))[1][:, -1]
    heights_A = np.abs(cell.cell.array @ axis)
    c_A = heights_A[heights_A > 0.1].min()
    ideal_c_A = np.cbrt(cell.get_volume() / len(cell) * len(parent.sites) / np.prod(parent.shape))
    return float((c_A / (ideal_c_A * parent.shape[2])) ** 1.5)


def _put_on(parent: Parent, phase: Phase, n_atoms: int) -> Phase:
    """Return a phase whose box repeats the cell of its parent, with its own volume and c/a."""
    stretch = _measure_stretch(primitive_of(phase.unit), parent)
    edges = np.multiply(parent.shape, [1, 1, stretch])
    volume_A3 = phase.unit.get_volume() / len(phase.unit) * len(parent.sites)
    n_first = round((1 - phase.stoichiometry) * parent.n_sublattices) if phase.is_ordered else 4
    symbols = [phase.axis[k >= n_first] for k in parent.sublattices]
    edges_A = edges * np.cbrt(volume_A3 / edges.prod())
    unit = Atoms(symbols, scaled_positions=parent.sites, cell=edges_A.round(10), pbc=True)
    freedom = "volume" if phase.table.hold_shape else freedom_of(unit)
    return replace(phase, unit=unit, atoms=repeated(unit, n_atoms), freedom=freedom, parent=parent)


def join_parents(
    phases: Mapping[str, Phase], candidates: Collection[str], least_atoms: int
) -> dict[str, Phase]:
    """Return the phases, with a parent for those that share one. Candidates get none.

    An ordered phase shares it with a disordered solution that begins on its side of the diagram.
    B2 needs no partner among the phases, as it disorders by itself.
    """
    has_ordered = any(phase.is_ordered and name not in candidates for name, phase in phases.items())
    parents = {name: find_parent(phase) for name, phase in phases.items() if has_ordered}
    joined = dict(phases)
    for name, parent in parents.items():
        if parent is None or name in candidates:
            continue
        phase = phases[name]
        alike = [phases[other] for other, own in parents.items() if own is parent]
        partners = [other for other in alike if other.is_ordered != phase.is_ordered]
        if parent.is_continuous:
            is_joined = phase.is_ordered and bool(partners or _passes_half(phase))
        else:
            # a former candidate has to be kept from ordering into one that is left out
            usable = (
                other for other in partners if other.name not in candidates or phase.table.candidate
            )
            is_joined = any(_is_beside(phase, other) for other in usable)
        if is_joined:
            joined[name] = _put_on(parent, phase, phase.table.atoms or least_atoms)
    return joined


def _passes_half(phase: Phase) -> bool:
    """Return whether the antisites of an ordered phase may fill more than half a sublattice."""
    low, high = phase.widest_fractions
    return phase.fractions[0] < low or phase.fractions[1] > high


def _is_beside(first: Phase, second: Phase) -> bool:
    solution, ordered = sorted((first, second), key=lambda phase: phase.is_ordered)
    ends = {0.0, 1.0} & {*solution.fractions}
    return any(abs(end - ordered.stoichiometry) < 0.5 + 1e-9 for end in ends)


def merge_disordered(phases: Mapping[str, Phase]) -> dict[str, Phase]:
    """Return the phases without the solutions that meet a B2 phase, whose range then has theirs."""
    merged = dict(phases)
    for host in (phase for phase in phases.values() if phase.parent and phase.parent.is_continuous):
        for other in (
            phase
            for phase in [*merged.values()]
            if not phase.is_ordered and find_parent(phase) is BCC
        ):
            lows, highs = zip(host.fractions, other.fractions, strict=True)
            if max(lows) <= min(highs):
                del merged[other.name]
                is_optional = host.table.optional and other.table.optional
                span = min(lows), max(highs)
                table = replace(host.table, fractions=span, optional=is_optional, candidate=False)
                alias = other.name, float(np.mean(other.fractions))
                host = replace(host, table=table, aliases=(*host.aliases, alias))
                merged[host.name] = host
    return merged
