"""Pair free energies of an alloy on a rigid lattice: their fit to arrangements, and their sampling.

An arrangement is the number of the element on each site. Energies are in kT, with one for each
shell and unlike pair of elements; at a fixed composition, like pairs need none.
"""

from __future__ import annotations

import ctypes
from typing import Any

import numpy as np
from scipy.sparse import csr_matrix
from scipy.special import expit

from .._processes.native import _open_tables_library
from ..arrays import Array, Integers
from ..observables.frames import neighbours_within

_RANGE = 2.12  # in distances of nearest neighbours: five shells of bcc, four of fcc
_SHELL_GAP = 0.04  # the least distance between two shells, in the same unit
_N_SWAPS = 20_000  # trial swaps to which the energies are fitted
_NEWTON_STEPS = 8


class _Bonds(ctypes.Structure):
    """As `Lattice` in lammps_plugin/src/lattice.cpp."""

    _fields_ = (
        *((name, ctypes.c_int32) for name in ("n_sites", "n_kinds", "n_shells")),
        *((name, ctypes.c_void_p) for name in ("first_bond", "neighbour", "shell")),
    )


class Lattice:
    """Periodic sites (N, 3) in a cell, with their shells of neighbours."""

    def __init__(self, sites_A: Array, cell_A: Array, n_elements: int) -> None:
        self.n_sites = len(sites_A)
        self._n_elements = n_elements
        self._unlike = np.triu_indices(n_elements, 1)
        # vacuum only widens this search; the shells follow from the distances that it finds
        spacing_A = np.cbrt(abs(np.linalg.det(cell_A)) / self.n_sites)
        periodic = np.ones(3, dtype=bool)
        i, j, vectors_A = neighbours_within(sites_A[None], cell_A[None], periodic, 2.6 * spacing_A)
        lengths_A = np.linalg.norm(vectors_A, axis=1)
        nearest_A = np.sort(lengths_A)[2 * self.n_sites]  # an atom has four neighbours or more
        kept = np.flatnonzero((lengths_A < _RANGE * nearest_A) & (i != j))
        kept = kept[np.lexsort((j[kept], i[kept]))]
        ordered_A = np.sort(lengths_A[kept])
        ends_A = ordered_A[:-1][np.diff(ordered_A) > _SHELL_GAP * nearest_A]
        shell = np.searchsorted(ends_A, lengths_A[kept])
        first_bond = np.searchsorted(i[kept], np.arange(self.n_sites + 1))
        self.n_shells = len(ends_A) + 1
        self._arrays = [x.astype(np.int32) for x in (first_bond, j[kept], shell)]
        shape = self.n_sites, self.n_sites
        self._adjacencies = [  # in a small cell, two sites have several bonds
            csr_matrix((np.ones(len(own), np.float32), (i[own], j[own])), shape)
            for own in (kept[shell == k] for k in range(self.n_shells))
        ]

    @property
    def n_energies(self) -> int:
        """The number P of pair energies."""
        return self.n_shells * len(self._unlike[0])

    def _count_neighbours(self, arrangements: Integers) -> tuple[Any, Any]:
        """Return the occupations (n, N, S), and the neighbours (n, shells, N, S) by element."""
        occupied = np.eye(self._n_elements, dtype=np.float32)[arrangements.T]
        columns = occupied.reshape(self.n_sites, -1)
        near = np.stack([(x @ columns).reshape(occupied.shape) for x in self._adjacencies])
        return occupied.swapaxes(0, 1), np.moveaxis(near, 2, 0)

    def count_pairs(self, arrangements: Integers) -> Array:
        """Return the numbers (n, P) of unlike pairs in arrangements (n, N)."""
        occupied, near = self._count_neighbours(arrangements)
        counts = occupied.swapaxes(1, 2)[:, None] @ near
        return counts[..., self._unlike[0], self._unlike[1]].reshape(len(counts), -1).astype(float)

    def count_triplets(self, arrangements: Integers) -> Array:
        """Return the numbers (n, Q) of atoms of each element with two unlike nearest neighbours."""
        occupied, near = self._count_neighbours(arrangements)
        products = near[:, 0][..., self._unlike[0]] * near[:, 0][..., self._unlike[1]]
        return np.asarray(occupied.swapaxes(1, 2) @ products, float).reshape(len(near), -1)

    def fit_energies(
        self, arrangements: Integers, weights: Array, rng: np.random.Generator
    ) -> Array:
        """Return the pair energies (P,) under which weighted arrangements are in equilibrium.

        Given all other sites, two sites have their elements in the observed order with the
        probability 1/(1 + exp(−ΔH)), where ΔH is the cost of their swap. The product of these
        probabilities is maximised: the pseudo-likelihood of Besag, doi:10.2307/2987782.
        """
        occupied, near = self._count_neighbours(arrangements)
        frame = rng.choice(len(weights), _N_SWAPS, p=weights / weights.sum())
        i, j = rng.integers(self.n_sites, size=(2, _N_SWAPS))
        frame, i, j = (x[arrangements[frame, i] != arrangements[frame, j]] for x in (frame, i, j))
        step = (occupied[frame, j] - occupied[frame, i])[:, None]
        bonds = np.column_stack([np.asarray(x[i, j]).ravel() for x in self._adjacencies])
        excess = near[frame, :, i] - near[frame, :, j] - bonds[..., None] * step
        a, b = self._unlike
        changes = step[..., a] * excess[..., b] + step[..., b] * excess[..., a]
        changes = changes.reshape(len(frame), -1).astype(float)
        energies = np.zeros(self.n_energies)
        for _ in range(_NEWTON_STEPS):  # a prior of 1 kT bounds what the frames leave open
            chances = expit(-changes @ energies)
            curvature = (changes.T * (chances * (1 - chances))) @ changes + np.eye(len(energies))
            energies += np.linalg.solve(curvature, changes.T @ chances - energies)
        return energies

    def sample(
        self, energies: Array, start: Integers, n_samples: int, n_sweeps: int, seed: int
    ) -> Integers:
        """Return arrangements (n_samples, N) of a Monte Carlo chain, `n_sweeps` apart."""
        table = np.zeros((self.n_shells, self._n_elements, self._n_elements))
        table[:, self._unlike[0], self._unlike[1]] = energies.reshape(self.n_shells, -1)
        table += table.swapaxes(1, 2)
        sizes = self.n_sites, self._n_elements, self.n_shells
        arrangements = np.empty((n_samples, self.n_sites), dtype=np.int32)
        _open_tables_library().quorum_lattice_run(
            ctypes.byref(_Bonds(*sizes, *(x.ctypes.data for x in self._arrays))),
            table.ctypes,
            start.astype(np.int32).ctypes,
            n_samples,
            n_sweeps * self.n_sites,
            ctypes.c_uint64(seed),
            arrangements.ctypes,
        )
        return arrangements.astype(np.int64)
