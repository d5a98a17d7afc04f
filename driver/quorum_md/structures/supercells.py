"""Supercells that are nearly cubes. Stored runs depend on their sizes, and on their order."""

from collections.abc import Iterable, Iterator

import numpy as np
from ase import Atoms
from ase.build import make_supercell

from ..base.arrays import Array, Integers

_GROWTH = 1.01  # factor on the edge of the cube that is tried next


def _smallest(cell: Atoms, n_atoms: int, matrices: Iterable[Array]) -> Integers:
    """The first of some growing matrices (3, 3) that gives enough atoms, made right-handed."""
    matrix = next(x for x in matrices if round(abs(np.linalg.det(x))) * len(cell) >= n_atoms)
    return matrix.astype(int) * round(np.sign(np.linalg.det(matrix)))


def _edges_A(first_A: float) -> Iterator[float]:
    while True:
        yield first_A
        first_A *= _GROWTH


def repeated(cell: Atoms, n_atoms: int) -> Atoms:
    """A cell repeated along its edges to about equal widths, with `n_atoms` atoms or more."""
    widths_A = 1 / np.linalg.norm(cell.cell.reciprocal(), axis=1)
    matrices = (np.diag(np.maximum(1, np.rint(x / widths_A))) for x in _edges_A(widths_A.min()))
    return cell * _smallest(cell, n_atoms, matrices).diagonal()


def nearly_cubic(cell: Atoms, n_atoms: int) -> Atoms:
    """A supercell with edges near the Cartesian axes, with `n_atoms` atoms or more."""
    inverse = np.linalg.inv(cell.cell.array)
    edges_A = _edges_A((n_atoms / len(cell) * cell.get_volume()) ** (1 / 3) * 0.8)
    return make_supercell(cell, _smallest(cell, n_atoms, (np.round(x * inverse) for x in edges_A)))


def barely_repeated(cell: Atoms, n_atoms: int) -> Atoms:
    """A cell that grows along one periodic edge at a time, the shortest, to `n_atoms` atoms."""

    def matrices() -> Iterator[Array]:
        repeats = np.ones(3)
        while True:
            yield np.diag(repeats)
            repeats[np.where(cell.pbc, repeats * cell.cell.lengths(), np.inf).argmin()] += 1

    return cell * _smallest(cell, n_atoms, matrices()).diagonal() if cell.pbc.any() else cell.copy()
