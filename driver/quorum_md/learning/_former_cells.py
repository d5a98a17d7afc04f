"""Structures that keep a fit without a fence from boiling or collapsing. `quorum learn` does not
need them; they are here for programs that import them from `cells`."""

from __future__ import annotations

import numpy as np
from ase import Atoms

from .._active_learning.cells import MELT_STRAINS, scaled
from .._dft.inputs import bare
from .._material.cells import nearest_distance
from ..neighbours import NeighborList

_FREE_A = 10.0  # distance of a free atom from its images
# number of colliding pairs in a melt, and the range of their distances over that of the crystal
_N_CLOSE, _COLLIDING = 2, (0.66, 0.8)
_MOST_PUSHES = 1000  # steps that move overlapping atoms apart
_CLOSEST = (0.8, 0.95)  # range of shortest distances in random packings, over that of the crystal


def with_close_pairs(atoms: Atoms, nearest_A: float, rng: np.random.Generator) -> Atoms:
    """A copy in which some neighbours are much closer than in the crystal, `nearest_A`.

    Small cells never show the rare collisions of a large, hot melt. A committee that has not seen
    them may let atoms fall into each other.
    """
    squeezed, free = atoms.copy(), list(range(len(atoms)))
    for _ in range(min(_N_CLOSE, len(atoms) // 2)):
        first = free.pop(int(rng.integers(len(free))))
        second = free.pop(int(squeezed.get_distances(first, free, mic=True).argmin()))
        squeezed.set_distance(first, second, nearest_A * rng.uniform(*_COLLIDING), mic=True)
    return squeezed


def free_atoms(cell: Atoms) -> list[Atoms]:
    """Each element of a cell as one atom by itself: where melts must not want to go."""
    singles = []
    for element in sorted(set(cell.symbols)):
        atom = bare(cell[[cell.get_chemical_symbols().index(element)]])  # with its moment
        atom.positions, atom.cell, atom.pbc = [[0.0, 0.0, 0.0]], [_FREE_A] * 3, True
        singles.append(atom)
    return singles


def random_packings(cells: list[Atoms], n_wanted: int, rng: np.random.Generator) -> list[Atoms]:
    """Cells with atoms at random places that do not overlap: a first idea of the melt."""
    structures = []
    for k in range(n_wanted):
        cell = cells[k % len(cells)]
        closest_A = nearest_distance(cell) * rng.uniform(*_CLOSEST)
        atoms = scaled(cell, 1 + rng.uniform(*MELT_STRAINS))
        atoms.set_scaled_positions(rng.random((len(atoms), 3)))
        finder = NeighborList(cutoff=closest_A, full_list=True)
        for _ in range(_MOST_PUSHES):
            first, vectors_A = finder.compute(atoms.positions, atoms.cell.array, atoms.pbc, "iD")
            if not len(first):
                break
            lengths_A = np.linalg.norm(vectors_A, axis=1, keepdims=True)
            apart_A = (1.02 * closest_A - lengths_A) / 2 * vectors_A / np.maximum(lengths_A, 1e-6)
            np.subtract.at(atoms.positions, first, apart_A)
        structures.append(atoms)
    return structures
