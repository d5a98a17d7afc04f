"""A short fit to forces, by which energies and stress of training data are checked.

The potential is linear in its P weights, so that the fit is one solution of equations, and comes
with a covariance. Its terms are functions of distances, and products of two moments of an atom's
neighbours, as in a moment tensor potential (A. V. Shapeev, arXiv:1512.06054).
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import product

import numpy as np
from ase import Atoms
from numpy.polynomial import legendre

from ..base.arrays import VOIGT, Array, Integers
from ..neighbours import NeighborList, periodic_box
from .lengths import nearest

MOST_ATOMS = 1000  # of one structure; larger ones would take too much memory
_CUTOFF, _CUTOFFS_A = 1.9, (4.0, 7.0)  # in distances of nearest neighbours, and its limits
_N_PAIR, _N_RADIAL, _MAX_DEGREE = 10, 4, 3  # radial functions of pairs and moments; their angles
_N_MIXTURES, _N_PAIR_KINDS = 4, 30  # most combinations of elements in moments, and in pairs
_FORCE_ATOMS = 24  # atoms of a structure whose forces are fitted
_STILL_EV_A = 0.3  # errors of forces count relative to their size, but to no less than this
_RIDGE = 1e-6  # added to the variance of each term, which is 1
_LEAST_ERROR = 0.01  # of forces, relative to their size

_SLOPES = legendre.legder(np.eye(_N_PAIR)).T  # of each polynomial, as a sum of the lower ones
_POWERS = np.array(sorted(product(range(_MAX_DEGREE + 1), repeat=3), key=sum))
_POWERS = _POWERS[_POWERS.sum(axis=1) <= _MAX_DEGREE]
# with these factors, the monomials of one degree l give the scalar product cosˡ θ
_FACTORS = np.sqrt([math.factorial(sum(p)) / math.prod(map(math.factorial, p)) for p in _POWERS])
_DEGREES = [np.flatnonzero(_POWERS.sum(axis=1) == degree) for degree in range(_MAX_DEGREE + 1)]


@dataclass(frozen=True)
class ShortFit:
    """A fit to the forces of n structures, and the terms of their energies and virials."""

    energy_terms: Array  # (n, P) energies per atom in eV of each term
    virial_terms: Array  # (n, 6, P) virials per atom in eV, in ASE's order
    weights: Array  # (P,)
    # (P, P) columns are independent changes of the weights; each changes forces by their error
    freedom: Array
    force_errors: Array  # (n,) rms errors over the size of the forces; NaN without forces


def short_fit(frames: Sequence[Atoms]) -> ShortFit | None:
    """Fit the forces of structures; None if they are too few to tell anything."""
    has_forces = np.array([len(a) > 1 and "forces" in a.calc.results for a in frames])
    if has_forces.sum() < 3:
        return None
    distances_A = np.concatenate([nearest(atoms)[0] for atoms in frames[:: 1 + len(frames) // 20]])
    if not len(distances_A):
        return None
    usual_A = float(np.median(distances_A))
    terms = Terms(np.unique(np.concatenate([a.numbers for a in frames])), usual_A)
    energies, virials, columns, forces = [], [], [], []
    for atoms, is_fitted in zip(frames, has_forces, strict=True):
        chosen = np.random.default_rng(0).permutation(len(atoms))[
            : _FORCE_ATOMS if is_fitted else 0
        ]
        energy, virial, of_forces = terms.of(atoms, chosen)
        energies.append(energy / len(atoms))
        virials.append(virial / len(atoms))
        if is_fitted:
            given = np.asarray(atoms.calc.results["forces"], dtype=float)[chosen].ravel()
            size_eV_A = math.hypot(_STILL_EV_A, float(np.sqrt(np.mean(given**2))))
            columns.append(of_forces / size_eV_A)
            forces.append(given / size_eV_A)
    owner = np.repeat(np.arange(len(forces)), [len(f) for f in forces])
    x, y, energy_terms = np.concatenate(columns), np.concatenate(forces), np.array(energies)
    del columns
    if not np.isfinite(x).all() or not np.isfinite(energy_terms).all() or np.abs(y).max() < 1e-3:
        return None
    # terms that exert no force in these structures are as uncertain as their energies are large
    scale = np.sqrt(np.einsum("rp,rp->p", x, x) / len(y) + np.mean(energy_terms**2, axis=0)) + 1e-30
    x /= scale
    values, vectors = np.linalg.eigh(x.T @ x / len(y))
    values = np.maximum(values, 0.0)
    root = vectors / np.sqrt(values + _RIDGE)
    weights = root @ (root.T @ (x.T @ y)) / len(y)
    # the errors of other forces are larger than those of the fitted ones
    spare = max(1 - float(np.sum(values / (values + _RIDGE))) / len(y), 1e-3)
    squares = ((x @ weights - y) / spare) ** 2
    errors = np.full(len(frames), np.nan)
    errors[has_forces] = np.sqrt(np.bincount(owner, squares) / np.bincount(owner))
    error = max(float(np.sqrt(squares.mean())), _LEAST_ERROR)
    freedom = error * root / scale[:, None]
    return ShortFit(energy_terms, np.array(virials), weights / scale, freedom, errors)


class Terms:
    """The terms of the potential for some elements, and a usual distance of nearest neighbours."""

    def __init__(self, elements: Integers, usual_A: float):
        self._elements, n = elements, len(elements)
        self._cutoff_A = float(np.clip(_CUTOFF * usual_A, *_CUTOFFS_A))
        self._inner_A = min(0.7 * usual_A, 0.5 * self._cutoff_A)
        # (S, S) combinations of elements: their sum, and then ever finer differences
        self._mixtures = np.cos(np.pi / n * np.outer(np.arange(n) + 0.5, np.arange(n)))

    def of(self, atoms: Atoms, chosen: Integers) -> tuple[Array, Array, Array]:
        """Energy (P,), virial (6, P) and forces (3 m, P) on m chosen atoms, for each term."""
        neighbours = NeighborList(cutoff=self._cutoff_A, full_list=True, n_threads=1)
        i, j, vectors = neighbours.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijD")
        edges = _Edges(len(atoms), i.astype(int), j.astype(int), vectors, chosen)
        species, n = np.searchsorted(self._elements, atoms.numbers), len(self._elements)
        of_second = self._mixtures[species[edges.second]].T  # (S, E)
        radial = self._radial(edges.distances_A)

        kinds = of_second[: max(1, _N_PAIR_KINDS // n)]
        value, slope = (radial[:, None] * kinds[:, None]).reshape(2, len(kinds) * _N_PAIR, len(i))
        pairs = edges.of_atoms(value), slope[:, None] * edges.directions
        channels = radial[:, :_N_RADIAL], radial[:, :1] * of_second[1:_N_MIXTURES]
        products = _products(edges, *np.concatenate(channels, axis=1))
        parts = (
            edges.summed(*pairs, np.eye(n)[species]),
            edges.summed(*products, self._mixtures[species, :_N_MIXTURES]),
        )
        energy, virial, forces = (np.concatenate(x, axis=-1) for x in zip(*parts, strict=True))
        return energy, virial, forces

    def _radial(self, distances_A: Array) -> Array:
        """(2, K, E) Legendre polynomials that fade towards the cutoff, and their slopes."""
        width_A = self._cutoff_A - self._inner_A
        gap = (self._cutoff_A - distances_A) / width_A
        # closer in, the polynomials would grow without bounds
        inside = np.minimum(gap, 1.0)
        value = legendre.legvander(2 * inside - 1, _N_PAIR - 1).T
        slope = 2 * _SLOPES @ value[:-1] * (gap < 1)
        return np.array([value * gap**2, -(slope * gap**2 + 2 * value * gap) / width_A])


class _Edges:
    """Full neighbour list of a structure with E edges, and the atoms whose forces are wanted."""

    def __init__(self, n: int, first: Integers, second: Integers, vectors: Array, chosen: Integers):
        from scipy.sparse import csr_array

        self.first, self.second, self._vectors_A = first, second, vectors.T
        self.distances_A = np.maximum(np.linalg.norm(vectors, axis=1), 1e-3)
        self.directions = self._vectors_A / self.distances_A
        self._sum = csr_array(
            (np.ones(len(first)), (first, np.arange(len(first)))), (n, len(first))
        )
        self._signs = (first == chosen[:, None]).astype(float) - (second == chosen[:, None])

    def of_atoms(self, values: Array) -> Array:
        """(F, n) sums of values (F, E) over the edges of each atom."""
        return (self._sum @ values.T).T

    def summed(self, values: Array, gradient: Array, factors: Array) -> tuple[Array, Array, Array]:
        """Energy, virial and forces of the C·F terms Σ_i factors[i, c] values[f, i].

        Args:
            gradient: (F, 3, E) derivatives of the values by the vectors of the edges
        """
        (n_values, _, n_edges), n_factors = gradient.shape, factors.shape[1]
        rows = np.concatenate([-self._vectors_A, self._signs])[:, None] * factors[self.first].T
        flat = rows.reshape(len(rows) * n_factors, n_edges).astype(gradient.dtype)
        sums = flat @ gradient.reshape(3 * n_values, n_edges).T
        by_term = sums.reshape(len(rows), n_factors * n_values, 3)
        by_axis = by_term.transpose(0, 2, 1).reshape(3 * len(rows), -1)
        return (values @ factors).T.ravel(), by_axis[VOIGT], by_axis[9:]


def _products(edges: _Edges, value: Array, slope: Array) -> tuple[Array, Array]:
    """Scalar products (F, n) of two moments of each atom, and their gradient (F, 3, E) by edges.

    Args:
        value, slope: (Q, E) radial functions of the moments, and their derivatives
    """
    u, (n_channels, n_edges) = edges.directions, value.shape
    powers = np.cumprod([np.ones_like(u), *[u] * _MAX_DEGREE], axis=0)

    def monomials(exponents: Integers) -> Array:
        x, y, z = (powers[np.maximum(exponents[:, axis], 0), axis] for axis in range(3))
        return _FACTORS[:, None] * x * y * z

    angular = monomials(_POWERS)
    turned = np.stack(
        [_POWERS[:, [k]] * monomials(_POWERS - np.eye(3, dtype=int)[k]) for k in range(3)], 1
    )
    turned = (turned - (_POWERS.sum(axis=1)[:, None] * angular)[:, None] * u) / edges.distances_A
    flat = (value[:, None] * angular).reshape(n_channels * len(angular), n_edges)
    moments = edges.of_atoms(flat).reshape(n_channels, len(angular), -1)
    a, b = np.triu_indices(n_channels)
    products, gradients = [], []
    for rows in _DEGREES:
        own = moments[:, rows]
        products.append((own[a] * own[b]).sum(axis=1))
        at_edges = own[:, :, edges.first]
        along = np.einsum("qme,me->qe", at_edges, angular[rows])
        across = np.einsum("qme,mke->qke", at_edges, turned[rows])
        gradient = (slope[a] * along[b] + slope[b] * along[a])[:, None] * u
        gradient += value[a, None] * across[b]
        gradient += value[b, None] * across[a]
        gradients.append(gradient)
    return np.concatenate(products), np.concatenate(gradients)
