"""Structures for the first fit: cells of many shapes, strained and with displaced atoms."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np
from ase import Atoms
from ase.build import make_supercell
from ase.geometry import minkowski_reduce
from numpy.typing import NDArray

from ..arrays import Array
from ..structures._supercells import nearly_cubic

_MOST_SHAPES = 16
_MOST_EDGE_RATIO = 2.0  # longest over shortest edge: atoms of thinner cells move in step with their images
STRAINS = (-0.03, -0.02, -0.01, 0.0, 0.01, 0.02, 0.03)  # of lengths, in perfect crystals
_STRAIN = 0.02  # standard deviation of the strains of disordered cells
_DISPLACEMENTS = (0.01, 0.04)  # of atoms in disordered cells, over the distance of neighbours
MELT_STRAINS = (-0.1, 0.17)  # range of strains of melts: nobody knows their density at first


def _hermite(n: int) -> Iterator[NDArray[np.int64]]:
    """Matrices of all superlattices with n times the volume, in Hermite normal form."""
    for a in range(1, n + 1):
        for b in range(1, n // a + 1):
            if n % (a * b) == 0:
                c = n // (a * b)
                for x, y, z in np.ndindex(b, c, c):
                    yield np.array([[a, x, y], [0, b, z], [0, 0, c]])


def small_cells(cell: Atoms, n_atoms: int) -> list[Atoms]:
    """Compact supercells of different shapes with at most `n_atoms` atoms, the nearest to a cube
    first."""
    shapes: dict[tuple[float, ...], tuple[float, NDArray[np.int64]]] = {}
    for matrix in _hermite(max(1, n_atoms // len(cell))):
        reduced, steps = minkowski_reduce(matrix @ cell.cell.array)
        lengths = np.linalg.norm(reduced, axis=1)
        gram = reduced @ reduced.T  # the same for rotated copies, but for signs
        key = tuple(np.round(np.sort(np.abs(gram).ravel()), 3))
        shapes.setdefault(key, (float(lengths.max() / lengths.min()), steps @ matrix))
    chosen = sorted(shapes.values(), key=lambda shape: shape[0])
    most = max(_MOST_EDGE_RATIO, chosen[0][0])
    chosen = [shape for shape in chosen if shape[0] <= most][:_MOST_SHAPES]
    cells = []
    for _, matrix in chosen:
        flip = -1 if np.linalg.det(matrix) < 0 else 1
        cells.append(make_supercell(cell, flip * matrix))
    return cells


def large_cell(cell: Atoms, n_atoms: int) -> Atoms:
    """The supercell with at least `n_atoms` atoms that is nearly a cube."""
    return nearly_cubic(cell, n_atoms)


def k_points(cell: Atoms, mesh: Sequence[int], supercell: Atoms) -> Array | None:
    """The k-points of a supercell (n, 3), in units of its reciprocal vectors, that are those of a
    mesh of the cell; None if no supercell of this shape has the same ones.

    Total energies of both then agree to rounding, however coarse the mesh. It has the point Γ: all
    other meshes of fcc and hexagonal crystals lack their symmetry, which the potential has.
    """
    matrix = np.round(supercell.cell.array @ np.linalg.inv(cell.cell.array))
    points = np.array([*np.ndindex(*mesh)]) / mesh
    folded = np.unique(np.round(points @ matrix.T % 1, 9) % 1, axis=0)
    if len(folded) * round(abs(np.linalg.det(matrix))) != len(points):
        return None
    return folded - np.round(folded - 1e-6)


def deformed(atoms: Atoms, strain: Array) -> Atoms:
    """A copy whose cell and positions are multiplied by 1 + strain (3, 3)."""
    copy = atoms.copy()
    copy.set_cell(atoms.cell.array @ (np.eye(3) + strain), scale_atoms=True)
    return copy


def scaled(atoms: Atoms, factor: float) -> Atoms:
    """A copy whose lengths are multiplied by a factor."""
    return deformed(atoms, (factor - 1) * np.eye(3))


def near_structures(cell: Atoms, n_wanted: int, rng: np.random.Generator) -> list[Atoms]:
    """A cell with atoms that are displaced step by step: energies and forces tell each other."""
    spacing_A = (cell.get_volume() / len(cell)) ** (1 / 3)
    steps = rng.normal(0, _DISPLACEMENTS[0] * spacing_A, (n_wanted, len(cell), 3))
    structures = [cell.copy() for _ in range(n_wanted)]
    for atoms, moved in zip(structures, np.cumsum(steps, axis=0), strict=True):
        atoms.positions += moved
    return structures


def disordered(
    cells: list[Atoms], n_wanted: int, rng: np.random.Generator, reach: float = 1.0
) -> list[Atoms]:
    """Strained cells of all shapes, with displaced atoms; `reach` multiplies the displacements."""
    structures = []
    for k in range(n_wanted):
        cell = cells[k % len(cells)]
        noise = rng.normal(0, _STRAIN, (3, 3))
        atoms = deformed(cell, (noise + noise.T) / 2)
        spacing_A = reach * (atoms.get_volume() / len(atoms)) ** (1 / 3)
        atoms.positions += rng.normal(0, rng.uniform(*_DISPLACEMENTS) * spacing_A, (len(atoms), 3))
        structures.append(atoms)
    return structures
