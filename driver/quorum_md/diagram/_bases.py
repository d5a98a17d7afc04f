"""Basis functions of the state. They are data, so that a diagram can be saved and pickled."""

from __future__ import annotations

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.polynomial.legendre import leggauss, legvander

from ..arrays import Array
from ..units import BOLTZMANN_EV_K

Function = Callable[[Array], Array]  # of states (…, 3); it returns (…) or (…, p)
_NODES, _WEIGHTS = leggauss(24)


@dataclass(frozen=True)
class Polynomials:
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
        ranges = [[*range(degree + 1)] for degree in self.degrees]
        ranges[0][:0] = [0] if self._has_integrals else []
        return np.array([*itertools.product(*ranges)])

    @property
    def _has_integrals(self) -> bool:
        return self.of_enthalpy and self.degrees[0] > 0

    def _evaluate_along(self, axis: int, values: Array) -> Array:
        if not self.degrees[axis]:
            return np.ones((*values.shape, 1))
        low = self.lows[axis]
        high = self.highs[axis]
        places = (2 * values - low - high) / (high - low or 1.0)
        return np.asarray(legvander(places, self.degrees[axis]), dtype=float)

    def __call__(self, states: Array) -> Array:
        flat = states.reshape(-1, 3)
        first, second, third = (self._evaluate_along(axis, flat[:, axis]) for axis in range(3))
        if self._has_integrals:
            kelvins, places = np.unique(flat[:, 0], return_inverse=True)
            middle_K = 0.5 * (self.lows[0] + self.highs[0])
            spans = np.log(kelvins / middle_K)[:, None]
            nodes_K = middle_K * np.exp(spans * (_NODES + 1) / 2)
            weights = -kelvins[:, None] / nodes_K * spans * _WEIGHTS / 2
            integrals = np.einsum("tn,tnp->tp", weights, self._evaluate_along(0, nodes_K))
            first = np.column_stack([kelvins / middle_K, integrals])[places]
        products = first[:, :, None, None] * second[:, None, :, None] * third[:, None, None, :]
        return products.reshape(*states.shape[:-1], -1)


@dataclass(frozen=True)
class Constant:
    """One function that has the same value at all states."""

    value: float = 1.0

    def __call__(self, states: Array) -> Array:
        return np.full((*states.shape[:-1], 1), self.value)


@dataclass(frozen=True)
class ThermalEnergy:
    """The one function kT, in eV."""

    def __call__(self, states: Array) -> Array:
        return BOLTZMANN_EV_K * states[..., :1]


@dataclass(frozen=True)
class Scaled:
    """The functions of a basis, each times the same function."""

    basis: Function
    factor: Function

    def __call__(self, states: Array) -> Array:
        return self.factor(states)[..., None] * self.basis(states)


@dataclass(frozen=True)
class Joined:
    """The functions of one basis, followed by those of another."""

    first: Function
    second: Function

    def __call__(self, states: Array) -> Array:
        return np.concatenate([self.first(states), self.second(states)], axis=-1)
