"""The crystal that a box has become: its mean sites and their elements, in a primitive cell.

Its Bragg peaks span the reciprocal lattice. All frames are folded into that cell, so atoms that
have hopped, and a few that are on wrong sites, do not matter.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from ase import Atoms
from ase.geometry import minkowski_reduce

from ...base.arrays import Array, Integers
from ...lammps.box import Frame
from ...lammps.stability import ORDERED
from ...structures.density_waves import REACH, amplitudes_of, wave_numbers
from ..blocks.store import Block

_LEAST_AMPLITUDE = 0.25  # of a Bragg peak
_WIDEST_CELL = 0.6  # over the width of the box; stacking faults repeat only with the box
_SITE_RADIUS = 0.45  # in ρ^(−1/3)
_LEAST_FILLED = 0.8  # of each site
_LEAST_CONTRAST = 0.3  # between the occupancies of two sublattices


def find_product(frames: Sequence[Frame], second_type: int) -> dict[str, Any]:
    """Return the keys of a block for the crystal in frames of two elements; none if it has none."""
    cell_A = np.mean([frame.cell_A for frame in frames], axis=0)
    scaled = np.concatenate([frame.scaled for frame in frames])
    is_second = np.concatenate([frame.types for frame in frames]) == second_type
    n_atoms = len(frames[0].types)
    peaks = _list_peaks(Atoms([0] * n_atoms, cell=cell_A), scaled, is_second)
    basis = span_lattice(peaks)
    n_cells = abs(round(np.linalg.det(basis)))
    if not n_cells or n_atoms % n_cells:
        return {}
    unit_A, _ = minkowski_reduce(np.linalg.solve(basis.T, cell_A))
    unit_A = unit_A * np.sign(np.linalg.det(unit_A))
    if _measure_widths_A(unit_A).max() > _WIDEST_CELL * _measure_widths_A(cell_A).min():
        return {}
    sites = _find_sites(scaled @ cell_A @ np.linalg.inv(unit_A), unit_A, n_atoms // n_cells)
    if not sites:
        return {}
    occupancies = np.array([is_second[atoms].mean() for _, atoms in sites])
    return {
        "product_cell_A": unit_A,
        "product_scaled": np.array([place for place, _ in sites]),
        "product_occupancies": occupancies,
    }


def read_product(block: Block, axis: Sequence[str]) -> Atoms | None:
    """Return the perfect crystal that is nearest to the product of a block, if it has one.

    Without sublattices, that is a crystal of the main element.
    """
    if "product_cell_A" not in block:
        return None
    occupancies = block["product_occupancies"]
    rising = np.sort(occupancies)
    gaps = np.diff(rising, prepend=rising[0])
    is_second = np.full(len(rising), occupancies.mean() > 0.5)
    if gaps.max() > _LEAST_CONTRAST:
        is_second = occupancies >= rising[gaps.argmax()]
    symbols = [axis[k] for k in is_second.astype(int)]
    scaled = block["product_scaled"]
    return Atoms(symbols, scaled_positions=scaled, cell=block["product_cell_A"], pbc=True)


def _measure_widths_A(cell_A: Array) -> Array:
    return np.asarray(1 / np.linalg.norm(np.linalg.inv(cell_A), axis=0))


def _list_peaks(box: Atoms, scaled: Array, is_second: Any) -> Integers:
    """Return the Miller indices of the peaks of the density, and of the strongest of the order."""
    numbers = wave_numbers(box, REACH).astype(int)
    is_peak = np.abs(amplitudes_of(numbers, scaled)) > _LEAST_AMPLITUDE
    excess = is_second - is_second.mean()
    orders = len(box) * np.abs(amplitudes_of(numbers, scaled, excess)) ** 2
    is_peak |= orders > max(ORDERED * excess.var(), orders.max() / 2)
    return np.asarray(numbers[is_peak])


def span_lattice(vectors: Integers) -> Integers:
    """Return a basis (3, 3) of the lattice that integer vectors span; a missing row is zero."""
    rest = vectors.copy()
    basis = np.zeros((3, 3), dtype=int)
    for axis in range(3):
        while (rows := np.flatnonzero(rest[:, axis])).size:  # Euclid's algorithm
            pivot = rows[np.abs(rest[rows, axis]).argmin()]
            basis[axis] = rest[pivot]
            rest -= (rest[:, axis] // basis[axis, axis])[:, None] * basis[axis]
            if rest[:, axis].any():
                rest[pivot] = basis[axis]
    return basis


def _find_sites(scaled: Array, cell_A: Array, n_sites: int) -> list[tuple[Array, Any]]:
    """Return the place and the atoms of each site, or nothing unless all are nearly full."""
    radius_A = _SITE_RADIUS * np.cbrt(np.linalg.det(cell_A) / n_sites)
    is_free = np.ones(len(scaled), dtype=bool)
    sites = []
    for _ in range(n_sites):
        if not is_free.any():
            return []
        trials = scaled[is_free][:10]  # some of these atoms may be between sites
        found = [_centre_site(place, scaled, cell_A, radius_A) for place in trials]
        place, atoms = max(found, key=lambda site: np.sum(site[1] & is_free))
        if np.sum(atoms & is_free) < _LEAST_FILLED * len(scaled) / n_sites:
            return []
        is_free &= ~atoms
        sites.append((place % 1, atoms))
    return sites


def _centre_site(place: Array, scaled: Array, cell_A: Array, radius_A: float) -> tuple[Array, Any]:
    """Move a sphere to the mean of the atoms within it; return its centre and these atoms."""
    for _ in range(4):
        steps = scaled - place
        steps -= steps.round()
        is_inside = np.linalg.norm(steps @ cell_A, axis=1) < radius_A
        place = place + steps[is_inside].mean(axis=0)
    return place, is_inside
