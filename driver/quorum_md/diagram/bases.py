"""Basis functions of the state. They are data, so that a diagram can be saved and pickled."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import numpy as np
from numpy.polynomial.legendre import leggauss
from scipy.special import eval_legendre

from ..base.arrays import Array
from ..migrations.pickles import Restorable
from ..units import BOLTZMANN_EV_K

Function = Callable[[Array], Array]  # of states (…, 3); it returns (…) or (…, p)
_NODES, _WEIGHTS = leggauss(24)
_FEW_VALUES = 8  # to sort out the equal ones among so few takes longer than it saves


@dataclass(frozen=True)
class Polynomials(Restorable):
    """Products of Legendre polynomials along the three axes, which span `lows` to `highs`.

    With `of_enthalpy` the functions of the temperature are the free energies whose enthalpies are
    such polynomials, and before them T itself, which has none. This is the integral of reversible
    scaling: de Koning et al., Phys. Rev. Lett. 83, 3973 (1999), doi:10.1103/PhysRevLett.83.3973.
    """

    lows: tuple[float, ...]
    highs: tuple[float, ...]
    degrees: tuple[int, ...]
    of_enthalpy: bool = False

    @property
    def orders(self) -> Any:
        """(p, 3) degrees of each function; T itself has the degree 0."""
        extra = np.array([self._has_integrals, 0, 0])
        return np.maximum(np.indices(self.degrees + extra + 1).reshape(3, -1).T - extra, 0)

    @property
    def _has_integrals(self) -> bool:
        return self.of_enthalpy and self.degrees[0] > 0

    def _evaluate_along(self, axis: int, values: Array) -> Array:
        low = self.lows[axis]
        high = self.highs[axis]
        places = (2 * values - low - high) / (high - low or 1.0)
        return np.asarray(eval_legendre(np.arange(self.degrees[axis] + 1), places[..., None]))

    def _integrate_enthalpies(self, kelvins: Array) -> Array:
        middle_K = 0.5 * (self.lows[0] + self.highs[0])
        spans = np.log(kelvins / middle_K)[:, None]
        nodes_K = middle_K * np.exp(spans * (_NODES + 1) / 2)
        weights = -kelvins[:, None] / nodes_K * spans * _WEIGHTS / 2
        integrals = np.einsum("tn,tnp->tp", weights, self._evaluate_along(0, nodes_K))
        return np.column_stack([kelvins / middle_K, integrals])

    def _tabulate(self, axis: int, values: Array) -> Array:
        """Return the functions (n, p) of one axis. Each distinct value is evaluated once."""
        if not self.degrees[axis]:
            return np.ones((len(values), 1))
        if len(values) <= _FEW_VALUES:
            return _tabulate_once(self, axis, values.tobytes())
        distinct = np.unique(values)
        return _tabulate_once(self, axis, distinct.tobytes()).take(distinct.searchsorted(values), 0)

    def _factorise(self, states: Array) -> tuple[Array, Array]:
        """Return the functions of temperature and pressure, and those of x."""
        kelvins, pressures_GPa, fractions = np.asarray(states, dtype=float).reshape(-1, 3).T
        first = self._tabulate(0, kelvins)
        if self.degrees[1]:
            first = _multiply_out(first, self._tabulate(1, pressures_GPa))
        return first, self._tabulate(2, fractions)

    def __call__(self, states: Array) -> Array:
        return _multiply_out(*self._factorise(states)).reshape(*states.shape[:-1], -1)

    def combine(self, coefficients: Array, states: Array) -> Array:
        """Return the sum of the functions with coefficients (p,), without forming each of them."""
        first, second = self._factorise(states)
        inner = first @ coefficients.reshape(first.shape[1], -1)
        return np.asarray(np.einsum("np,np->n", inner, second).reshape(states.shape[:-1]))


@lru_cache(512)
def _tabulate_once(basis: Polynomials, axis: int, packed_values: bytes) -> Array:
    values = np.frombuffer(packed_values)
    if axis == 0 and basis._has_integrals:
        return basis._integrate_enthalpies(values)
    return basis._evaluate_along(axis, values)


def _multiply_out(first: Array, second: Array) -> Array:
    """Return all products (n, p q) of two sets of functions (n, p) and (n, q)."""
    return np.asarray(np.einsum("np,nq->npq", first, second).reshape(len(first), -1))


def combine(basis: Function, coefficients: Array, states: Array) -> Array:
    """Return the sum of the functions of a basis, with coefficients (p,) or (p, K)."""
    if coefficients.ndim == 1 and hasattr(basis, "combine"):
        return np.asarray(basis.combine(coefficients, states))
    return basis(states) @ coefficients


@dataclass(frozen=True)
class Constant(Restorable):
    """One function that has the same value at all states."""

    value: float = 1.0

    def __call__(self, states: Array) -> Array:
        return np.full((*states.shape[:-1], 1), self.value)


@dataclass(frozen=True)
class ThermalEnergy(Restorable):
    """The one function kT, in eV."""

    def __call__(self, states: Array) -> Array:
        return BOLTZMANN_EV_K * states[..., :1]


@dataclass(frozen=True)
class Scaled(Restorable):
    """The functions of a basis, each times the same function."""

    basis: Function
    factor: Function

    def __call__(self, states: Array) -> Array:
        return self.factor(states)[..., None] * self.basis(states)


@dataclass(frozen=True)
class Joined(Restorable):
    """The functions of one basis, followed by those of another."""

    first: Function
    second: Function

    def __call__(self, states: Array) -> Array:
        return np.concatenate([self.first(states), self.second(states)], axis=-1)

    def combine(self, coefficients: Array, states: Array) -> Array:
        """Return the sum of the functions with coefficients (p,), by the sums of both parts."""
        if not (isinstance(self.first, Polynomials) and isinstance(self.second, Polynomials)):
            return self(states) @ coefficients
        first, second = np.split(coefficients, [len(self.first.orders)])
        return self.first.combine(first, states) + self.second.combine(second, states)
