"""The chemical order of a structure, as the numbers of pairs of elements in shells of neighbours.

The shells end in the minima of the pair distribution, so that vibrations hardly change the numbers.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np
from ase import Atoms
from scipy.ndimage import gaussian_filter1d
from scipy.signal import find_peaks

from ..base.arrays import Array, Integers
from ..neighbours import NeighborList, periodic_box

_N_FRAMES = 50  # for the pair distribution
_REACH_A = 6.5
_BIN_A = 0.02
_SMOOTHING_A = 0.04
_LEAST_DIP = 0.04  # of a minimum, over the highest peak


def _list_pairs(atoms: Atoms, reach_A: float) -> tuple[Integers, Integers, Array]:
    finder = NeighborList(cutoff=reach_A, full_list=False)
    i, j, vectors_A = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijD")
    return i.astype(int), j.astype(int), np.linalg.norm(vectors_A, axis=1)


def find_shells_A(structures: Sequence[Atoms]) -> Array:
    """Return the outer radii (S,) of the shells of neighbours in the frames of a run."""
    some = structures[:: max(1, len(structures) // _N_FRAMES)]
    distances_A = np.concatenate([_list_pairs(atoms, _REACH_A)[2] for atoms in some])
    counts, ends_A = np.histogram(distances_A, np.arange(0, _REACH_A, _BIN_A))
    density = gaussian_filter1d(counts / ends_A[1:] ** 2, _SMOOTHING_A / _BIN_A)
    minima, _ = find_peaks(-density, prominence=_LEAST_DIP * density.max())
    return ends_A[minima] + _BIN_A / 2 if len(minima) else np.array([_REACH_A])


class Pairs(NamedTuple):
    """The pairs of neighbours at fixed positions, for any arrangement of the same atoms."""

    i: Integers  # (pairs,)
    j: Integers
    shells: Integers
    n_shells: int
    elements: Integers  # (E,) atomic numbers, sorted

    @classmethod
    def find(cls, atoms: Atoms, shells_A: Array) -> Pairs:
        """Return the pairs of a structure in shells with these outer radii (S,)."""
        i, j, distances_A = _list_pairs(atoms, float(shells_A[-1]))
        shells = np.searchsorted(shells_A[:-1], distances_A)
        return cls(i, j, shells, len(shells_A), np.unique(atoms.numbers))

    def _locate(self, numbers: Integers, pairs: Integers | slice) -> Integers:
        """Return the places of some pairs in a flat table (S, E, E), above its diagonal."""
        kinds = np.searchsorted(self.elements, numbers)
        first = kinds[self.i[pairs]]
        second = kinds[self.j[pairs]]
        rows = self.shells[pairs] * len(self.elements) + np.minimum(first, second)
        return np.asarray(rows * len(self.elements) + np.maximum(first, second))

    def _count_random(self, numbers: Integers) -> Array:
        """Return (E · E,) the part of each pair of elements if they are arranged at random."""
        counts = np.unique(numbers, return_counts=True)[1]
        ways = 2 * np.triu(np.outer(counts, counts), 1) + np.diag(counts * (counts - 1))
        return np.asarray(ways.ravel() / ways.sum())

    def measure_order(self, numbers: Integers) -> Array:
        """Return (S · E · E,) the numbers of pairs, less those of a random arrangement."""
        size = self.n_shells * len(self.elements) ** 2
        counts = np.bincount(self._locate(numbers, slice(None)), minlength=size)
        table = counts.reshape(self.n_shells, -1)
        return np.ravel(table - np.outer(table.sum(axis=1), self._count_random(numbers)))

    def change_eV(
        self, weights_eV: Array, numbers: Integers, swap: Sequence[tuple[int, int]]
    ) -> float:
        """Return the change of `weights_eV @ measure_order` if sites get other atomic numbers."""
        swapped = numbers.copy()
        for site, number in swap:
            swapped[site] = number
        differs = swapped != numbers
        pairs = np.flatnonzero(differs[self.i] | differs[self.j])
        after_eV, before_eV = (weights_eV[self._locate(x, pairs)].sum() for x in (swapped, numbers))
        return float(after_eV - before_eV)


def measure_orders(structures: Sequence[Atoms], shells_A: Array) -> Array:
    """Return (M, S · E · E) `Pairs.measure_order` of some structures."""
    return np.array([Pairs.find(x, shells_A).measure_order(x.numbers) for x in structures])
