"""Spins on a lattice, moved side by side at several temperatures."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import count
from typing import Any

import numpy as np
from numpy.typing import NDArray
from scipy.sparse import coo_matrix, csr_matrix, vstack
from scipy.sparse.linalg import ArpackNoConvergence, eigsh

from ..averages.ladders import Exchange
from ..base.arrays import Array, Integers
from ..errors import QuorumError, progress
from ..migrations.pickles import Restorable
from ..units import BOLTZMANN_EV_K
from .couplings import Couplings, exchange_eV

Directions = NDArray[Any]  # in single or double precision

_DEGENERATE = 1e-3  # relative difference of eigenvalues: couplings are printed with few digits
_MOST_PATTERNS = 12
_SMALL = 1000  # up to this many spins, all eigenvalues are found quickly


class Lattice:
    """A repeated cell, with couplings as sparse matrices. No spin interacts with its own images.

    Attributes:
        field: (N, N), or (3N, 3N) for tensors: maps spins to their fields under the mean, in eV.
        modes: r such matrices, stacked; `members` (K, r) combines them into each member's matrix.
        anisotropy_eV: (K, A, 3, 3) single-ion anisotropy of each member and atom of the cell.
        patterns: (N, d) the ordering patterns that the couplings favour, each of norm 1.
        mean_field_K: (K,) Curie temperature in mean-field theory: an upper bound.
        preference_eV: (3, 3) P, where e·P e is the energy that a spin gains if all point along e.
        axes: (c, 3) directions in which order is measured: all three, or a layer's easiest.
    """

    def __init__(self, couplings: Couplings, repeats: Sequence[int] | Integers) -> None:
        tensors = couplings.tensors_eV
        parts = exchange_eV(couplings)
        table = parts if couplings.isotropic else tensors.reshape(len(tensors), -1)
        self._n_pairs = len(couplings.pairs)
        u, size, rows = np.linalg.svd(table, full_matrices=False)
        rank = int((size > 1e-9 * size[0]).sum())
        self.members = u[:, :rank] * size[:rank]
        self.anisotropy_eV = couplings.anisotropy_eV
        self._at = _places(couplings, repeats)
        self.n = len(couplings.atoms) * int(np.prod(repeats))
        self.field = self._matrix(table.mean(axis=0))
        self.modes = vstack([self._matrix(row) for row in rows[:rank]], format="csr")
        self.patterns = largest(self._matrix(parts.mean(axis=0)))[1]
        if self.patterns.shape[1] == 1:  # all spins count equally, however weak their couplings
            signs = np.sign(np.round(self.patterns, 9))
            self.patterns = signs / np.linalg.norm(signs)
        strongest_eV = np.array([largest(self._matrix(part))[0] for part in parts])
        self.mean_field_K = strongest_eV / (3 * BOLTZMANN_EV_K)
        self.preference_eV = self.anisotropy_eV.mean(axis=(0, 1))
        if not couplings.isotropic:
            together = np.kron(self.patterns[:, :1], np.eye(3))
            self.preference_eV = self.preference_eV + together.T @ (self.field @ together) / 2
        layer = len(directions(couplings)) == 2
        self.axes = np.linalg.eigh(self.preference_eV)[1].T[2:] if layer else np.eye(3)
        self.colours = _colours(self._matrix(np.abs(tensors).sum(axis=(0, 2, 3))))

    def _matrix(self, values: Array) -> csr_matrix:
        """Matrix of values (P,) or (9 P,), where −∂E/∂S = matrix S: each pair counts twice."""
        row, column, pair = self._at
        blocks = values.reshape(self._n_pairs, -1)[pair]
        width = math.isqrt(blocks.shape[1])
        a, b = np.indices((width, width)).reshape(2, -1)
        place = (width * row[:, None] + a).ravel(), (width * column[:, None] + b).ravel()
        matrix = coo_matrix((blocks.ravel(), place), shape=(width * self.n,) * 2).tocsr()
        return matrix + matrix.T


def _places(
    couplings: Couplings, repeats: Sequence[int] | Integers
) -> tuple[Integers, Integers, Integers]:
    """Rows, columns and pairs of the elements of a matrix of the whole lattice."""
    cells = np.indices(tuple(repeats)).reshape(3, -1)
    i, j, *shift = couplings.pairs.T
    targets = [(c[:, None] + s) % n for c, s, n in zip(cells, shift, repeats, strict=True)]
    n_atoms = len(couplings.atoms)
    row = np.arange(cells.shape[1])[:, None] * n_atoms + i
    column = np.ravel_multi_index(tuple(targets), tuple(repeats)) * n_atoms + j
    pair = np.broadcast_to(np.arange(len(i)), row.shape)
    distinct = row != column
    if not distinct.any():
        raise QuorumError("couplings: reach images of the same atom only; take more --spins")
    return row[distinct], column[distinct], pair[distinct]


def directions(couplings: Couplings) -> list[int]:
    """Cell vectors along which couplings reach other cells: three in a crystal, two in a layer."""
    return [k for k in range(3) if couplings.pairs[:, 2 + k].any()]


def largest(matrix: csr_matrix) -> tuple[float, Array]:
    """The largest eigenvalue, and its eigenvectors (N, d)."""
    n = matrix.shape[0]
    if n <= _SMALL:
        values, vectors = np.linalg.eigh(matrix.toarray())
    else:
        start = np.random.default_rng(0).standard_normal(n)
        try:
            values, vectors = eigsh(matrix, _MOST_PATTERNS, which="LA", v0=start)
        except ArpackNoConvergence as error:
            values, vectors = error.eigenvalues, error.eigenvectors
    top = float(values.max())
    return top, vectors[:, values > top - _DEGENERATE * abs(top)]


def _colours(matrix: csr_matrix) -> list[Integers]:
    """Groups of spins that do not interact with each other, and so can be updated at once."""
    colour = np.full(matrix.shape[0], -1)
    for i in range(len(colour)):
        taken = set(colour[matrix.indices[matrix.indptr[i] : matrix.indptr[i + 1]]].tolist())
        colour[i] = next(k for k in count() if k not in taken)
    return [np.flatnonzero(colour == k) for k in range(colour.max() + 1)]


@dataclass(frozen=True)
class Sampled(Restorable):
    """Measurements of one run: n of them at each of S temperatures.

    Attributes:
        temperatures_K: (S,) temperatures of the replicas.
        energies_eV: (n, S, K) energies of the members, whose mean is the driving potential.
        order2: (n, S) squared order m², 1 in the favoured pattern; in a ferromagnet the squared
            magnetisation.
        n_spins: size of the lattice.
    """

    temperatures_K: Array
    energies_eV: Array
    order2: Array
    n_spins: int


class Spins:
    """Replicas of a lattice, one at each temperature.

    Args:
        lattice: the N spins and their couplings.
        temperatures_K: (S,) rising.
        easy_axis_eV: (3, 3) K e eᵀ, added to the lattice's anisotropy for all atoms and members.
    """

    def __init__(
        self, lattice: Lattice, temperatures_K: Array, seed: int, easy_axis_eV: Array | None = None
    ) -> None:
        self.lattice, self.temperatures_K = lattice, temperatures_K
        # β of each replica; single precision is enough for directions, but not for energies
        self._beta = (1 / (BOLTZMANN_EV_K * temperatures_K)).astype(np.float32)
        self._rng = np.random.default_rng(seed)
        self._exchange = Exchange(len(temperatures_K), seed)
        extra = np.zeros((3, 3)) if easy_axis_eV is None else easy_axis_eV
        tensors = lattice.anisotropy_eV + extra  # (K, A, 3, 3)
        self._anisotropy = (tensors + tensors.transpose(0, 1, 3, 2)) / 2
        per_atom = self._anisotropy.mean(axis=0)
        # start in the favoured pattern, which equilibration forgets at every temperature
        start = np.where(lattice.patterns[:, 0] < 0, -1.0, 1.0)
        direction = np.linalg.eigh(per_atom.sum(axis=0))[1][:, 2]
        spins = np.repeat((start[:, None] * direction)[:, :, None], len(self._beta), axis=2)
        self._spins = spins.astype(np.float32)
        width = lattice.field.shape[0] // lattice.n
        self._parts = []
        for colour in lattice.colours:
            rows = (width * colour[:, None] + np.arange(width)).ravel()
            per_spin = per_atom[colour % len(per_atom)].astype(np.float32)
            self._parts.append((colour, lattice.field[rows].astype(np.float32), per_spin))

    def _acting(self, matrix: csr_matrix, spins: Directions) -> Directions:
        """Fields (…, 3, R) that a matrix produces from spins (N, 3, R)."""
        return (matrix @ spins.reshape(matrix.shape[1], -1)).reshape(-1, *spins.shape[1:])

    def sweep(self, heat_bath: bool) -> None:
        """Update all spins: by the heat bath, or by half a turn about their fields."""
        for colour, matrix, tensors in self._parts:
            field = self._acting(matrix, self._spins)
            strength = np.maximum(np.sqrt(np.einsum("nar,nar->nr", field, field)), 1e-12)
            along = field / strength[:, None]
            before = self._spins[colour]
            if heat_bath:
                x = np.maximum(self._beta * strength, 1e-3)
                u = 1 - self._rng.random(x.shape, dtype=np.float32)  # never 0
                cosine = np.clip(1 + np.log(u + (1 - u) * np.exp(-2 * x)) / x, -1, 1)
                across = self._rng.standard_normal(along.shape, dtype=np.float32)
                across -= np.einsum("nar,nar->nr", across, along)[:, None] * along
                size = np.sqrt(np.einsum("nar,nar->nr", across, across))
                across *= (np.sqrt(1 - cosine**2) / size)[:, None]
                after = across + cosine[:, None] * along
            else:
                after = 2 * np.einsum("nar,nar->nr", before, along)[:, None] * along - before
            if tensors.any():  # the field omits the anisotropy: a Metropolis step accounts for it
                # S′·A S′ − S·A S, where A is symmetric
                gain = np.einsum("nar,nar->nr", after + before, tensors @ (after - before))
                after = np.where(self._accepted(gain)[:, None], after, before)
                # try a flip: a strong anisotropy blocks all other ways between the ends of its axis
                gain = -2 * np.einsum("nar,nar->nr", field, after)
                after = np.where(self._accepted(gain)[:, None], -after, after)
            self._spins[colour] = after

    def _accepted(self, gain_eV: Directions) -> NDArray[np.bool_]:
        """Metropolis decisions on changes (n, R) that lower the energy by `gain_eV`."""
        chance = np.exp(np.minimum(0, self._beta * gain_eV))
        return np.asarray(self._rng.random(chance.shape) < chance)

    def energies_eV(self) -> Array:
        """Energies (K, R) of every member and replica."""
        spins = self._spins.astype(np.float64)
        acting = self._acting(self.lattice.modes, spins).reshape(-1, *spins.shape)
        energies: Array = self.lattice.members @ (-0.5 * np.einsum("mnar,nar->mr", acting, spins))
        if self._anisotropy.any():
            by_cell = spins.reshape(-1, self._anisotropy.shape[1], *spins.shape[1:])
            squares = np.einsum("ciar,cibr->iabr", by_cell, by_cell)
            energies -= np.einsum("kiab,iabr->kr", self._anisotropy, squares)
        return energies

    def run(
        self, n: int, what: str = "spins", done: Callable[[int], None] | None = None
    ) -> Sampled:
        """Move, exchange and measure n times, after n/5 rounds of equilibration.

        `done` is called with the number of moves after each round, in place of a progress bar.
        """
        lattice, k = self.lattice, len(self._beta)
        energies, order2 = np.empty((n, k, len(lattice.members))), np.empty((n, k))
        beta = 1 / (BOLTZMANN_EV_K * self.temperatures_K)
        with progress(n + n // 5, what, "measurements", hidden=done is not None) as bar:
            for t in range(-(n // 5), n):
                self.sweep(heat_bath=True)
                self.sweep(heat_bath=False)
                self.sweep(heat_bath=False)
                members = self.energies_eV()
                u = members.mean(axis=0)[:, None] * beta
                states = self._exchange.attempt(u)  # replica at each temperature
                self._beta[states] = beta
                if t >= 0:
                    energies[t] = members[:, states].T
                    along = lattice.axes @ np.einsum("nd,nar->dar", lattice.patterns, self._spins)
                    order2[t] = np.einsum("dar,dar->r", along, along)[states] / lattice.n
                bar.update(1)
                if done is not None:
                    done(lattice.n * k)
        return Sampled(self.temperatures_K, energies, order2, lattice.n)
