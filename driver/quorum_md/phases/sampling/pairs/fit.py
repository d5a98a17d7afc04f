"""Pair potentials as tables, fitted to the forces of some frames. Energies are in kT."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from scipy.integrate import cumulative_trapezoid
from scipy.interpolate import BSpline, CubicHermiteSpline

from ....base.arrays import Array, Integers
from ....lammps.box import Frame
from ....neighbours import NeighborList, perpendicular_widths

N_BINS = 256  # even in r²
_CUTOFF = 2.4  # in ρ^(−1/3)
_WIDEST_CUTOFF = 0.46  # over the width of the box; the rest of its half is for the skin
_N_SPLINES = 15  # of each table
_MOST_TABLES = 28
_LEAST_PAIRS = 0.7  # of two elements, over the atoms; this makes about eight nearest neighbours
_WALL_KT = 300.0  # least r² d²u/dr² below the shortest distance in the data
_WALL_OVER_ENERGY = 15.0  # the same over |u| there; unlike ions would pass a lower wall
_OVERLAP = 0.7  # of that distance
_RIDGE = 1e-4


class PairTables(NamedTuple):
    """A pair potential for each pair of atom types."""

    cutoff_A: float
    polynomials: Array  # (tables, N_BINS + 1, 4), see `tabulate`
    table_of_pair: Integers  # (types, types), counted from 0
    shortest_A: Array  # (tables,) distances below which the data end

    def has_overlap(self, frame: Frame) -> bool:
        """Return whether two atoms are far closer than any in the data."""
        pairs, distances_A = find_pairs(frame, _OVERLAP * self.shortest_A.max(), "Pd")
        tables = self.table_of_pair[tuple(frame.types[pairs.astype(int).T] - 1)]
        return bool((distances_A < _OVERLAP * self.shortest_A[tables]).any())


def compute_spacing_A(frame: Frame) -> float:
    """Return the edge of a cube with the volume of one atom."""
    return float(np.cbrt(np.linalg.det(frame.cell_A) / len(frame.types)))


def compute_width_A(frame: Frame) -> float:
    """Return the shortest distance between two opposite faces of the box."""
    return float(perpendicular_widths(frame.cell_A[None]).min())


def find_pairs(frame: Frame, cutoff_A: float, quantities: str) -> list[Array]:
    """Return vesin's `quantities` of the pairs within a cutoff, with each pair once."""
    finder = NeighborList(cutoff=cutoff_A, full_list=False, n_threads=1)
    return [*finder.compute(frame.scaled @ frame.cell_A, frame.cell_A, True, quantities)]


def tabulate(distances_A: Array, energies: Array, slopes: Array) -> Array:
    """Return the cubic polynomial of each bin, with rising powers, and then a row of zeros.

    The energies and their derivatives by r are given on a fine grid, which ends at the cutoff.
    """
    bin_A2 = distances_A[-1] ** 2 / N_BINS
    edges = np.arange(N_BINS + 1)
    edges_A = np.sqrt(np.maximum(edges, 0.25) * bin_A2)  # a derivative by r² may diverge at 0
    by_bin = np.interp(edges_A, distances_A, slopes) * bin_A2 / (2 * edges_A)
    values = CubicHermiteSpline(distances_A, energies, slopes)(np.r_[0.0, edges_A[1:]])
    polynomials = CubicHermiteSpline(edges, values, by_bin).c[::-1].T
    return np.vstack([polynomials, np.zeros(4)]).astype(np.float32)


def make_fine_grid_A(cutoff_A: float) -> Array:
    """Return the distances that `tabulate` needs."""
    return np.linspace(0, cutoff_A, 16 * N_BINS + 1)[1:]


def fit_pair_tables(frames: Sequence[Frame], forces: Array) -> PairTables:
    """Fit quadratic splines of du/dr to forces (frames, N, 3) in kT/Å, by linear least squares.

    All frames have the same box and types.
    """
    types = frames[0].types - 1
    spacing_A = compute_spacing_A(frames[0])
    cutoff_A = min(_CUTOFF * spacing_A, _WIDEST_CUTOFF * compute_width_A(frames[0]))
    table_of_pair, has_shared = _assign_tables(types)
    lists = [find_pairs(frame, cutoff_A, "PDd") for frame in frames]
    pairs, vectors_A, distances_A = (np.concatenate(parts) for parts in zip(*lists, strict=True))
    pairs = pairs.astype(int)
    tables = table_of_pair[types[pairs[:, 0]], types[pairs[:, 1]]]
    pairs += np.repeat(len(types) * np.arange(len(frames)), [len(own[0]) for own in lists])[:, None]
    chosen = [tables == number for number in range(table_of_pair.max() + 1)]
    shortest_A = [distances_A[own].min(initial=0.9 * cutoff_A) for own in chosen]
    if has_shared:  # rare pairs may not have met
        shortest_A[-1] = min(shortest_A[-1], max(shortest_A[:-1], default=cutoff_A))
    knots_A = [
        np.pad(np.geomspace(start_A, cutoff_A, _N_SPLINES), 2, "edge") for start_A in shortest_A
    ]
    matrix = np.hstack([
        _compute_spline_forces(knots, pairs[own], vectors_A[own], forces.size // 3)
        for knots, own in zip(knots_A, chosen, strict=True)
    ])  # fmt: skip
    roughness = np.diff(np.eye(_N_SPLINES), 3, axis=0)
    penalty = np.kron(np.eye(len(chosen)), roughness.T @ roughness + _RIDGE * np.eye(_N_SPLINES))
    weights = np.linalg.solve(
        matrix.T @ matrix + penalty, matrix.T @ forces.reshape(-1, 3).T.ravel()
    )
    polynomials = [
        _tabulate_with_wall(BSpline(knots, np.r_[own, 0.0], 2))
        for knots, own in zip(knots_A, weights.reshape(-1, _N_SPLINES), strict=True)
    ]
    return PairTables(cutoff_A, np.array(polynomials), table_of_pair, np.array(shortest_A))


def _assign_tables(types: Integers) -> tuple[Integers, bool]:
    """Return the table of each pair of types, and whether rare pairs share the last one."""
    counts = np.bincount(types)
    first, second = np.triu_indices(len(counts))
    n_pairs = counts[first] * np.where(first == second, (counts[second] - 1) / 2, counts[second])
    n_common = min(int((n_pairs >= _LEAST_PAIRS * len(types)).sum()), _MOST_TABLES)
    ranks = np.argsort(np.argsort(-n_pairs, kind="stable"))
    numbers = np.where(n_pairs > 0, np.minimum(ranks, n_common), 0)
    table_of_pair = np.zeros((len(counts), len(counts)), dtype=int)
    table_of_pair[first, second] = numbers
    table_of_pair[second, first] = numbers
    return table_of_pair, bool(numbers.max() == n_common)


def _compute_spline_forces(
    knots_A: Array, pairs: Integers, vectors_A: Array, n_atoms: int
) -> Array:
    """Return the forces (3 × atoms, splines) of all splines but the last, so that they end at 0."""
    size = _N_SPLINES + 1
    forces = np.zeros((3, n_atoms * size))
    if len(pairs):
        distances_A = np.linalg.norm(vectors_A, axis=1)
        splines = BSpline.design_matrix(distances_A, knots_A, 2, extrapolate=True)
        values = splines.data.reshape(-1, 3) / distances_A[:, None]
        first, second = (
            (size * kinds[:, None] + splines.indices.reshape(-1, 3)).ravel() for kinds in pairs.T
        )
        for axis, row in enumerate(forces):
            pulls = (values * vectors_A[:, axis, None]).ravel()
            row += np.bincount(first, pulls, len(row)) - np.bincount(second, pulls, len(row))
    return forces.reshape(-1, size)[:, :-1]


def _tabulate_with_wall(slope: BSpline) -> Array:
    """Integrate du/dr, and continue it below the data by a wall that is finite at r = 0."""
    shortest_A = slope.t[0]
    distances_A = make_fine_grid_A(slope.t[-1])
    depths = 1 - distances_A / shortest_A
    least_kT = max(_WALL_KT, _WALL_OVER_ENERGY * abs(slope.integrate(shortest_A, slope.t[-1])))
    steepness = max(least_kT / shortest_A, shortest_A * slope(shortest_A, 1))
    wall = (slope(shortest_A) - steepness * depths) * (1 - depths**2) * (1 - depths)
    slopes = np.where(depths > 0, wall, slope(distances_A))
    energies = cumulative_trapezoid(slopes, distances_A, initial=0)
    return tabulate(distances_A, energies - energies[-1], slopes)
