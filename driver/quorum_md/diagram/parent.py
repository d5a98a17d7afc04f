"""One free energy g(T, y) for all orders of a parent lattice, whose minima are the phases.

y are the fractions of the second element on the m equivalent sublattices. Beside their ideal
mixing, g is a sum of symmetric polynomials and of exact free energies of one cluster, which has a
site of each sublattice. The cluster has the shape of short-range order and of bound antisites.
"""

from __future__ import annotations

from dataclasses import dataclass, fields, is_dataclass, replace
from functools import cache, cached_property, lru_cache
from typing import Any, TypeVar

import numpy as np
from numpy.polynomial.legendre import legvander
from scipy.special import logit, xlogy

from ..base.arrays import Array, Integers
from ..migrations.pickles import Restorable
from .antisites import FixedOrder, TwoSublattices
from .bases import Polynomials
from .surface import FRACTION, TEMPERATURE

# The depth of the ordered minimum of a box at a continuous transition. It is the universal ratio of
# peak and valley of the order parameter: Tsypin and Blöte, Phys. Rev. E 62, 73 (2000).
CRITICAL_DEPTH_KT = 0.77
_RAREST = 1e-7  # site fraction, in the cluster
_MOST_ITERATIONS = 80
_LAST_STEP = 1e-5  # of Newton's method; the error of the free energy is its fourth power
_Record = TypeVar("_Record")


@cache
def _list_orbits(n_sites: int, degree: int) -> tuple[Integers, Array, Integers]:
    """Return all powers, the matrix that sums them to symmetric polynomials, and their degrees."""
    powers = np.array([x for x in np.ndindex(*[degree + 1] * n_sites) if sum(x) <= degree])
    first, index, counts = np.unique(
        np.sort(powers), axis=0, return_inverse=True, return_counts=True
    )
    sums = (index.reshape(-1, 1) == np.arange(len(first))) / np.sqrt(counts)
    return powers, sums, first.sum(axis=1)


def compute_cluster_kT(sites: Array, bonds_kT: tuple[float, ...]) -> Array:
    """Return the excess free energies (n, bonds) of a cluster with the site fractions (n, m).

    Each pair of atoms of the second element costs the energy of a bond.
    """
    n_sites = sites.shape[1]
    states = np.array([*np.ndindex(*[2] * n_sites)], dtype=float)
    products = (states[:, :, None] * states[:, None]).reshape(len(states), -1)
    y = np.repeat(sites.clip(_RAREST, 1 - _RAREST), len(bonds_kT), axis=0)
    bonds = np.tile(bonds_kT, len(sites))[:, None]
    energies = bonds * states.sum(axis=1) * (states.sum(axis=1) - 1) / 2
    fields_kT = logit(y) + bonds * (y.sum(axis=1, keepdims=True) - y)
    rows = np.arange(len(y))
    for _ in range(_MOST_ITERATIONS):  # for the fields that give these fractions
        weights = np.exp(fields_kT[rows] @ states.T - energies[rows])
        weights /= weights.sum(axis=1, keepdims=True)
        means = weights @ states
        covariances = (weights @ products).reshape(-1, n_sites, n_sites)
        covariances += 1e-14 * np.eye(n_sites) - means[:, None] * means[..., None]
        steps = np.linalg.solve(covariances, (y[rows] - means)[..., None])[..., 0]
        longest = np.abs(steps).max(axis=1)
        fields_kT[rows] += steps / np.maximum(longest, 1)[:, None]
        if not len(rows := rows[longest > _LAST_STEP]):
            break
    total = (fields_kT * y).sum(axis=1) - np.log(
        np.exp(fields_kT @ states.T - energies).sum(axis=1)
    )
    mixing = (xlogy(y, y) + xlogy(1 - y, 1 - y)).sum(axis=1)
    # the mean field of the part that was clipped keeps the slope at a pure element
    pairs = [(x.sum(axis=1) ** 2 - (x**2).sum(axis=1)) / 2 for x in (sites, y[:: len(bonds_kT)])]
    return np.reshape(total - mixing, (len(sites), -1)) + np.outer(pairs[0] - pairs[1], bonds_kT)


@lru_cache(64)
def _tabulate_sites(packed: bytes, n_sites: int, degree: int, bonds_kT: tuple[float, ...]) -> Array:
    sites = np.frombuffer(packed).reshape(-1, n_sites)
    powers, sums, _ = _list_orbits(n_sites, degree)
    tables = legvander(2 * sites.T - 1, degree).transpose(0, 2, 1).copy()
    products = tables[0][powers[:, 0]]
    for table, own in zip(tables[1:], powers.T[1:], strict=True):
        products *= table[own]
    clusters = compute_cluster_kT(sites, bonds_kT)
    skew = sites.mean(axis=1, keepdims=True) - 0.5
    return np.hstack([products.T @ sums, clusters, skew * clusters])


@dataclass(frozen=True)
class ParentBasis(Restorable):
    """Products of symmetric functions of the site fractions with functions of the temperature."""

    n_sites: int
    of_temperature: Polynomials
    n_terms: tuple[int, ...]  # of the temperature, for each degree in the site fractions
    bonds_kT: tuple[float, ...]  # of the clusters, each of which is also taken times x
    n_cluster_terms: int

    @cached_property
    def degrees(self) -> Integers:
        """The degree of each function of the site fractions; −1 for a cluster."""
        degrees = _list_orbits(self.n_sites, len(self.n_terms) - 1)[2]
        return np.r_[degrees, np.full(2 * len(self.bonds_kT), -1)]

    @cached_property
    def factors(self) -> tuple[Integers, ...]:
        """The numbers of both factors of each product: that of the sites, and the other one."""
        n_terms = np.take([*self.n_terms, self.n_cluster_terms], self.degrees)
        return np.nonzero(np.arange(n_terms.max()) < n_terms[:, None])

    def tabulate_sites(self, sites: Array) -> Array:
        """Return the functions (n, a) of the site fractions (n, m)."""
        packed = np.ascontiguousarray(sites, dtype=float).tobytes()
        return _tabulate_sites(packed, self.n_sites, len(self.n_terms) - 1, self.bonds_kT)

    def multiply(self, of_sites: Array, of_temperature: Array) -> Array:
        """Return the products (n, p) of functions of the sites and of the temperature."""
        first, second = self.factors
        return np.asarray(of_sites[:, first] * of_temperature[:, second])

    def arrange(self, coefficients: Array) -> Array:
        """Return coefficients (p,) as a matrix, between the two kinds of functions."""
        matrix = np.zeros((len(self.degrees), len(self.of_temperature.orders)))
        matrix[self.factors] = coefficients
        return matrix


def spread_over_sites(order: TwoSublattices | None, states: Array, n_sites: int) -> Array:
    """Return the site fractions (n, m) at states (n, 3); those of the second element come last."""
    if order is None:
        return np.repeat(states[:, FRACTION, None], n_sites, axis=1)
    first, second = order.compute_site_fractions(states)
    n_own = round(order.stoichiometry * n_sites)
    return np.column_stack([first] * (n_sites - n_own) + [1 - second] * n_own)


@dataclass(frozen=True, eq=False)
class AtOrder(Restorable):
    """The basis of a parent lattice as functions of the state, for the order of one phase."""

    basis: ParentBasis
    order: TwoSublattices | None  # None for the disordered solution

    def _factorise(self, states: Array) -> tuple[Array, Array]:
        flat = states.reshape(-1, 3)
        sites = spread_over_sites(self.order, flat, self.basis.n_sites)
        keys = sites[:, 0] + 1j * sites[:, -1]
        _, first, rows = np.unique(keys, return_index=True, return_inverse=True)
        return self.basis.tabulate_sites(sites[first])[rows], self.basis.of_temperature(flat)

    def __call__(self, states: Array) -> Array:
        return self.basis.multiply(*self._factorise(states)).reshape(*states.shape[:-1], -1)

    def combine(self, coefficients: Array, states: Array) -> Array:
        """Return the sum of the functions with coefficients (p,), without forming each of them."""
        of_sites, of_temperature = self._factorise(states)
        total = np.sum(of_sites @ self.basis.arrange(coefficients) * of_temperature, axis=1)
        return np.reshape(total, states.shape[:-1])


@dataclass(frozen=True, eq=False)
class Minimum(TwoSublattices):
    """The order at which g is least, from a table. An error of it changes g in second order."""

    kelvins: Array
    fractions: Array
    squares: Array  # (temperatures, fractions) of the order, which are linear near a transition
    limits_K: Array  # (fractions,) up to which it is ordered, or lies below the disordered solution
    is_continuous: bool  # its order may vanish, as on bcc; else it keeps some

    def compute_order(self, states: Array) -> Array:
        row, up = _locate(self.kelvins, states[..., TEMPERATURE])
        column, right = _locate(self.fractions, states[..., FRACTION])
        lower, upper = (
            (1 - right) * self.squares[k, column] + right * self.squares[k, column + 1]
            for k in (row, row + 1)
        )
        squares = (1 - up) * lower + up * upper
        return np.asarray(np.sqrt(squares.clip(self.squares.min(), 2 * self.squares.max())))

    def is_ordered(self, states: Array) -> Any:
        """Return True for the states (…, 3) below the `limits_K`."""
        limits_K = np.interp(states[..., FRACTION], self.fractions, self.limits_K.clip(max=1e9))
        return states[..., TEMPERATURE] < limits_K


def _locate(nodes: Array, values: Array) -> tuple[Integers, Array]:
    """Return the interval of each value, and its place in that; beyond the ends, the last one."""
    first = (np.searchsorted(nodes, values) - 1).clip(0, len(nodes) - 2)
    return first, (values - nodes[first]) / (nodes[first + 1] - nodes[first])


def fix_order(record: _Record, order: Any) -> _Record:
    """Return a basis or a surface with this order in place of that of each `Minimum` within it."""
    if isinstance(record, Minimum):
        return FixedOrder(record.stoichiometry, order)  # type: ignore[return-value]
    # a whole free energy within a term belongs to another phase, or to another state
    if not is_dataclass(record) or isinstance(record, type) or hasattr(record, "own_terms"):
        return record
    parts = {x.name: getattr(record, x.name) for x in fields(record)}
    fixed = {name: fix_order(part, order) for name, part in parts.items()}
    return record if all(fixed[name] is parts[name] for name in parts) else replace(record, **fixed)
