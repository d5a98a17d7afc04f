"""Cheap features of a structure, with their forces and virials. They need no model.

Pairs: Gaussians of the distance, for each pair of elements.
Triplets: Σ_jk R_n(d_ij) R_n′(d_ik) cos^l θ_jik, for each element of the centre i.
All lengths follow from the distance of nearest neighbours.
"""

import itertools
import math
from typing import NamedTuple

import numpy as np
from ase import Atoms
from scipy.sparse import csr_matrix

from ..arrays import Array, Integers
from ..neighbours import NeighborList, periodic_box

_N_PAIR, _N_RADIAL, _L_MAX = 10, 4, 4
# first Gaussian and cutoff, in distances of nearest neighbours
_PAIR_RANGE, _TRIPLET_RANGE = (0.75, 2.1), (0.85, 1.55)
_MOST_KINDS = 4  # with more elements, features do not tell them apart
_SEARCH_A = 5.0  # for the nearest neighbours

# cos^l θ = Σ c u^p u′^p over the monomials p of degree l, with the multinomial coefficients c
_POWERS = np.array([p for p in itertools.product(range(_L_MAX + 1), repeat=3) if sum(p) <= _L_MAX])
_BY_DEGREE = np.array(
    [
        np.eye(_L_MAX + 1)[sum(p)] * math.factorial(sum(p)) / math.prod(map(math.factorial, p))
        for p in _POWERS
    ]
)
_FIRST, _SECOND = np.triu_indices(_N_RADIAL)


class _Edges(NamedTuple):
    """Pairs of neighbours, from atom i to atom j."""

    i: Integers
    j: Integers
    distances_A: Array
    directions: Array  # (edges, 3) unit vectors


class Features:
    """The features for the elements, and the distance of nearest neighbours, of one structure."""

    def __init__(self, atoms: Atoms) -> None:
        self._numbers = np.unique(atoms.numbers)
        self._n_kinds = len(self._numbers) if len(self._numbers) <= _MOST_KINDS else 1
        near = _edges(NeighborList(cutoff=_SEARCH_A, full_list=True), atoms)
        nearest_A = np.full(len(atoms), _SEARCH_A)
        np.minimum.at(nearest_A, near.i, near.distances_A)
        # the closest of many neighbours is nearer than their mean
        self._unit_A = 1.08 * float(np.median(nearest_A))
        self._finder = NeighborList(cutoff=_PAIR_RANGE[1] * self._unit_A, full_list=False)
        first, second = np.triu_indices(self._n_kinds)
        self._pair_kinds = np.zeros((self._n_kinds, self._n_kinds), dtype=int)
        self._pair_kinds[first, second] = self._pair_kinds[second, first] = np.arange(len(first))

    def values(self, atoms: Atoms) -> Array:
        """(P,) the features."""
        return self._computed(atoms, gradients=False)[0]

    def gradients(self, atoms: Atoms) -> tuple[Array, Array]:
        """Forces (3N, P) of the features, and their virials (P,): −∂/∂(strain of all lengths)."""
        _, forces, virials = self._computed(atoms, gradients=True)
        return forces, virials

    def _computed(self, atoms: Atoms, gradients: bool) -> list[Array]:
        kinds = np.minimum(np.searchsorted(self._numbers, atoms.numbers), self._n_kinds - 1)
        edges = _edges(self._finder, atoms)
        near = edges.distances_A < _TRIPLET_RANGE[1] * self._unit_A
        i, j, distances_A, directions = (values[near] for values in edges)
        both_ways = _Edges(
            np.r_[i, j],
            np.r_[j, i],
            np.r_[distances_A, distances_A],
            np.r_[directions, -directions],
        )
        parts = self._pairs(kinds, edges, gradients), self._triplets(kinds, both_ways, gradients)
        return [np.concatenate(pair, axis=-1) for pair in zip(*parts, strict=True)]

    def _radial(self, edges: _Edges, span: tuple[float, float], n: int) -> tuple[Array, Array]:
        """n Gaussians that vanish smoothly at the cutoff, and their slopes: (edges, n) each."""
        inner_A, cutoff_A = np.multiply(span, self._unit_A)
        width_A, distances_A = (cutoff_A - inner_A) / n, edges.distances_A[:, None]
        x, y = (distances_A - inner_A) / width_A - np.arange(n), distances_A / cutoff_A
        fade, bell = 1 - (y * y) ** 2, np.exp(-0.5 * x * x)
        return bell * fade**2, -bell * fade * (x / width_A * fade + 8 * y * y * y / cutoff_A)

    def _pairs(self, kinds: Integers, edges: _Edges, gradients: bool) -> list[Array]:
        pair_kinds = self._pair_kinds[kinds[edges.i], kinds[edges.j]]
        n_kinds = int(self._pair_kinds.max()) + 1
        radial, slopes = self._radial(edges, _PAIR_RANGE, _N_PAIR)
        values = _sums(pair_kinds, n_kinds, radial).ravel()
        if not gradients:
            return [values]
        pulls = edges.directions[:, :, None] * slopes[:, None]
        virials = -_sums(pair_kinds, n_kinds, slopes * edges.distances_A[:, None]).ravel()
        return [values, _forces(pulls, edges, pair_kinds, len(kinds), n_kinds), virials]

    def _triplets(self, kinds: Integers, edges: _Edges, gradients: bool) -> list[Array]:
        radial, slopes = self._radial(edges, _TRIPLET_RANGE, _N_RADIAL)
        monomials = _monomials(edges.directions)
        moments = _sums(edges.i, len(kinds), radial[:, :, None] * monomials[:, None])  # (N, n, m)
        of_atoms = (moments[:, _FIRST] * moments[:, _SECOND]) @ _BY_DEGREE
        values = _sums(kinds, self._n_kinds, of_atoms).ravel()
        if not gradients:
            return [values]
        # the moments of the centre, contracted with the monomials of an edge and their gradients
        turns = _turns(edges.directions, monomials) / edges.distances_A[:, None, None]
        probes = np.concatenate([monomials[:, None], turns], axis=1)  # (edges, 4, m)
        seen = (probes[:, :, None] * moments[edges.i][:, None]) @ _BY_DEGREE  # (edges, 4, n, l)
        outward = np.zeros((len(edges.i), len(_FIRST), _L_MAX + 1))
        pulls = np.zeros((len(edges.i), 3, *outward.shape[1:]))
        for own, other in ((_FIRST, _SECOND), (_SECOND, _FIRST)):
            outward += slopes[:, own, None] * seen[:, 0, other]
            pulls += radial[:, None, own, None] * seen[:, 1:, other]
        pulls += edges.directions[:, :, None, None] * outward[:, None]
        centres, stretches = kinds[edges.i], outward * edges.distances_A[:, None, None]
        flat = pulls.reshape(len(edges.i), 3, of_atoms[0].size)
        forces = _forces(flat, edges, centres, len(kinds), self._n_kinds)
        return [values, forces, -_sums(centres, self._n_kinds, stretches).ravel()]


def _edges(finder: NeighborList, atoms: Atoms) -> _Edges:
    i, j, vectors_A = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijD")
    distances_A = np.linalg.norm(vectors_A, axis=1)
    return _Edges(i.astype(int), j.astype(int), distances_A, vectors_A / distances_A[:, None])


def _powers(directions: Array) -> Array:
    """(3, l_max + 1, edges) powers of the components of unit vectors."""
    powers = np.ones((3, _L_MAX + 1, len(directions)))
    for k in range(_L_MAX):
        powers[:, k + 1] = powers[:, k] * directions.T
    return powers


def _monomials(directions: Array) -> Array:
    """(edges, m) monomials of unit vectors."""
    x, y, z = (axis[column] for axis, column in zip(_powers(directions), _POWERS.T, strict=True))
    return np.asarray((x * y * z).T)


def _turns(directions: Array, monomials: Array) -> Array:
    """(edges, 3, m) gradients of the monomials on the unit sphere."""
    pairs = [*zip(_powers(directions), _POWERS.T, strict=True)]
    x, y, z = (axis[column] for axis, column in pairs)
    dx, dy, dz = (axis[column - 1] * column[:, None] for axis, column in pairs)
    free = np.stack([(dx * y * z).T, (x * dy * z).T, (x * y * dz).T], axis=1)
    return np.asarray(free - directions[:, :, None] * (monomials * _POWERS.sum(axis=1))[:, None])


def _sums(rows: Integers, n_rows: int, values: Array) -> Array:
    """(n_rows, …) sums of the values (edges, …) that have the same row."""
    n, size = len(rows), math.prod(values.shape[1:])
    adder = csr_matrix((np.ones(n), (rows, np.arange(n))), shape=(n_rows, n))
    return np.asarray(adder @ values.reshape(n, size)).reshape(n_rows, *values.shape[1:])


def _forces(pulls: Array, edges: _Edges, kinds: Integers, n_atoms: int, n_kinds: int) -> Array:
    """Forces (3N, kinds · P) from the gradients (edges, 3, P) by the vectors of the edges."""
    on_i, on_j = (_sums(atom * n_kinds + kinds, n_atoms * n_kinds, pulls) for atom in edges[:2])
    forces = (on_i - on_j).reshape(n_atoms, n_kinds, 3, -1)
    return forces.transpose(0, 2, 1, 3).reshape(3 * n_atoms, -1)
