"""Special quasirandom structures: Zunger et al., doi:10.1103/PhysRevLett.65.353.

Atoms are exchanged until the pairs of the nearest shells are as frequent as in the infinite random
alloy. The search uses whole numbers only, so that a seed gives the same box on every machine.
"""

from __future__ import annotations

import numpy as np
from ase import Atoms

from ....base.arrays import Integers
from ....neighbours import NeighborList, periodic_box

_REACH, _SHELL = 2.3, 0.04  # of the pairs, and width of a shell, in spacings of the shared sites
_SCALE = 8  # parts of a pair in which the targets are given
_N_TRIED, _PATIENCE = 200, 12  # exchanges of which the best is made; rounds without a gain


class Quasirandom:
    """Draws arrangements for the shared sites of a box.

    Args:
        sites: those sites alone.
        sublattices: (N,) a number for each; atoms are exchanged only within a sublattice.
    """

    def __init__(self, sites: Atoms, sublattices: Integers) -> None:
        spacing_A = (sites.get_volume() / len(sites)) ** (1 / 3)
        finder = NeighborList(cutoff=_REACH * spacing_A, full_list=True)
        first, second, lengths_A = finder.compute(
            sites.positions, periodic_box(sites), sites.pbc, "ijd"
        )
        first, second = first.astype(np.int64), second.astype(np.int64)
        order = np.lexsort((second, first))
        self._first, self._second = first[order], second[order]
        # the odd offset keeps the distances of a lattice away from rounding boundaries
        bins = np.rint(lengths_A[order] / (_SHELL * spacing_A) + 0.2137)
        distances, self._shells = np.unique(bins, return_inverse=True)
        self._weights = np.maximum(np.rint(16 * (distances[0] / distances) ** 5), 1).astype(int)
        self._starts = np.searchsorted(self._first, np.arange(len(sites) + 1))
        self._keys, self._sublattices = self._first * len(sites) + self._second, sublattices

    def arranged(self, kinds: Integers, generator: np.random.Generator) -> Integers:
        """Return a new arrangement of atoms that are numbered (N,) by their element from 0."""
        kinds, units = kinds.copy(), np.eye(kinds.max() + 1, dtype=np.int64)
        shares = np.empty((len(kinds), len(units)))
        for own in (self._sublattices == sublattice for sublattice in np.unique(self._sublattices)):
            kinds[own] = generator.permutation(kinds[own])
            shares[own] = units[kinds[own]].mean(axis=0)
        around = self._around(units[kinds])
        targets = _SCALE * np.einsum("ia,isb->sab", shares, self._around(shares))
        excess = _SCALE * np.einsum("ia,isb->sab", units[kinds], around)
        excess -= np.rint(targets + 0.0137).astype(np.int64)
        cost, n_idle = (excess**2).sum(axis=(1, 2)) @ self._weights, 0
        while n_idle < _PATIENCE:
            i, j = generator.integers(len(kinds), size=(2, _N_TRIED))
            is_allowed = self._sublattices[i] == self._sublattices[j]
            steps = (units[kinds[j]] - units[kinds[i]]) * is_allowed[:, None]
            bonds = self._bonds(i, i) + self._bonds(j, j) - 2 * self._bonds(i, j)
            halves = 2 * (around[i] - around[j]) + bonds[:, :, None] * steps[:, None]
            changes = steps[:, None, :, None] * halves[:, :, None]
            tried = excess + _SCALE // 2 * (changes + changes.swapaxes(2, 3))
            costs = (tried**2).sum(axis=(2, 3)) @ self._weights
            n_idle += 1
            if costs[best := costs.argmin()] < cost:
                cost, excess, n_idle, pair = costs[best], tried[best], 0, [i[best], j[best]]
                kinds[pair] = kinds[pair[::-1]]
                for atom, step in zip(pair, (steps[best], -steps[best]), strict=True):
                    own = slice(*self._starts[atom : atom + 2])
                    np.add.at(around, (self._second[own], self._shells[own]), step)
        return kinds

    def _around(self, occupations: np.ndarray) -> np.ndarray:
        """(N, shells, elements) the neighbours of each site, from occupations (N, elements)."""
        around = np.zeros((len(occupations), len(self._weights), occupations.shape[1]))
        np.add.at(around, (self._first, self._shells), occupations[self._second])
        return around.astype(occupations.dtype)

    def _bonds(self, first: Integers, second: Integers) -> Integers:
        """(m, shells) the bonds within m pairs of sites; a small box has several, to images."""
        keys = first * len(self._sublattices) + second
        begins, ends = (np.searchsorted(self._keys, keys, side) for side in ("left", "right"))
        bonds = np.zeros((len(keys), len(self._weights)), dtype=np.int64)
        for k in range((ends - begins).max()):
            has = np.flatnonzero(begins + k < ends)
            bonds[has, self._shells[begins[has] + k]] += 1
        return bonds
