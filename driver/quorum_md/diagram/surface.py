"""Smooth functions of the state, fitted to values and derivatives that have errors.

A state is (temperature in K, pressure in GPa, fraction); arrays of states have the shape (…, 3).
The fit is Bayesian, with more polynomials than data. Their coefficients are expected to fall
geometrically with the degree, at the rate that explains the data best. So the covariance includes
what lies between the states, and beyond them.
"""

from __future__ import annotations

import itertools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
from scipy.special import chdtrc

from ..base.arrays import Array
from ..migrations.pickles import Restorable
from .bases import Constant, Function, Polynomials, Scaled, combine

TEMPERATURE = 0
PRESSURE = 1
FRACTION = 2
CAUTION = 1.4  # factor on the rates that the data suggest
_MISFIT_CHANCE = 0.01  # of χ²


def make_states(temperature_K: Any, pressure_GPa: Any, fraction: Any) -> Array:
    """Return states (…, 3) from numbers or arrays, which are broadcast."""
    columns = temperature_K, pressure_GPa, fraction
    states = np.empty((*np.broadcast(*columns).shape, 3))
    for axis, column in enumerate(columns):
        states[..., axis] = column
    return states


class Stencil(NamedTuple):
    """m weighted sums of a function's values, such as its derivatives at m states."""

    states: Array  # (m, n, 3)
    weights: Array  # (m, n)

    @classmethod
    def at(cls, states: Any) -> Stencil:
        """Return the stencil that gives the values of a function at these states."""
        states = np.reshape(np.asarray(states, dtype=float), (-1, 1, 3))
        return cls(states, np.ones(states.shape[:2]))

    @classmethod
    def for_enthalpy(cls, states: Any) -> Stencil:
        """Return the stencil that gives h = g − T ∂g/∂T from a free energy g."""
        value = cls.at(states)
        return value.plus(value.differentiate(TEMPERATURE).times(-value.states[:, 0, TEMPERATURE]))

    def apply(self, function: Function) -> Array:
        """Return the sums (m, …) of a function."""
        return np.asarray(np.einsum("mn,mn...->m...", self.weights, function(self.states)))

    def times(self, factors: Any) -> Stencil:
        return Stencil(self.states, self.weights * np.reshape(factors, (-1, 1)))

    def plus(self, other: Stencil) -> Stencil:
        return Stencil(*(np.concatenate(pair, axis=1) for pair in zip(self, other, strict=True)))

    def differentiate(self, axis: int, relative_step: float = 1e-4) -> Stencil:
        """Return the derivative of the sums along an axis, by central differences."""
        place = self.states[..., axis]
        scales = {TEMPERATURE: place, PRESSURE: np.ones_like(place)}
        steps = relative_step * scales.get(axis, np.maximum(np.minimum(place, 1 - place), 1e-7))
        shifts = steps[..., None] * np.eye(3)[axis]
        above = Stencil(self.states + shifts, self.weights / (2 * steps))
        return above.plus(Stencil(self.states - shifts, -above.weights))


def apply_each(stencils: Sequence[Stencil], function: Function) -> Array:
    """Return the sums (m, …) of m stencils with one sum each, by one call of a function."""
    states = np.vstack([stencil.states[0] for stencil in stencils])
    weights = np.hstack([stencil.weights[0] for stencil in stencils])
    starts = np.cumsum([0, *(stencil.weights.size for stencil in stencils[:-1])])
    return np.asarray(np.add.reduceat((weights * function(states).T).T, starts))


@dataclass(frozen=True)
class Surface(Restorable):
    """A function that is linear in uncertain coefficients; or K of them, with one covariance."""

    basis: Function  # (…, p)
    coefficients: Array  # (p,) or (p, K)
    root: Array  # (p, q), whose product with its transpose is the covariance

    @classmethod
    def constant(cls, value: float, error: float) -> Surface:
        """Return a surface that has one value and one error at all states."""
        return cls(Constant(), np.array([value]), np.array([[error]]))

    def __call__(self, states: Array) -> Array:
        return combine(self.basis, self.coefficients, states)

    def times(self, factor: Function) -> Surface:
        """Return the product with a known function of the state."""
        return replace(self, basis=Scaled(self.basis, factor))

    def variance(self, stencil: Stencil) -> Array:
        """Return the variances (m,) of the sums of a stencil."""
        return np.asarray(((stencil.apply(self.basis) @ self.root) ** 2).sum(axis=1))


class Fit(NamedTuple):
    """A surface, and how well it meets its data."""

    surface: Surface
    residuals: Array  # (m,) or (m, K), over the errors of the data
    leverages: Array  # (m,) the part of each datum's variance that the fit follows

    @property
    def widening(self) -> float:
        """The factor on the errors of one surface whose data miss it by more than chance."""
        chi2 = float(self.residuals @ self.residuals)
        degrees_of_freedom = float((1 - self.leverages).sum())
        is_off = degrees_of_freedom > 0.5 and chdtrc(degrees_of_freedom, chi2) < _MISFIT_CHANCE
        return float((chi2 / degrees_of_freedom) ** 0.5) if is_off else 1.0


def _add_caution(*rates: float) -> list[float]:
    return [CAUTION * rate for rate in rates]


def fit_surface(
    basis: Function,
    rows: Array,
    values: Array,
    widths: Callable[..., Array],
    rates: Sequence[Sequence[float]],
    add_margin: Callable[..., Sequence[float]] = _add_caution,
    averages_priors: bool = False,
) -> Fit:
    """Fit a surface, with the prior that has the largest evidence.

    Args:
        basis: the p functions of the state.
        rows: the design matrix (m, p), divided by the errors of the data.
        values: the data (m,) or (m, K), divided by their errors.
        widths: gives the expected sizes (p,) of the coefficients for some rates.
        rates: the values to try for each argument of `widths`.
        add_margin: widens the best of these, since few data tend to suggest too narrow a prior.
        averages_priors: take the mean variance of all priors, weighted by their evidence, for
            data that are too few to tell them apart.
    """
    n_rows, n_functions = rows.shape
    columns = values.reshape(n_rows, -1)
    targets = np.vstack([columns, np.zeros((n_functions, columns.shape[1]))])

    # QR of the stacked problem keeps its digits when the sizes span many powers of ten
    def stack(sizes: Array) -> Array:
        return np.vstack([rows * sizes, np.eye(n_functions)])

    def compute_cost(chosen: Sequence[float]) -> float:
        r: Any = np.linalg.qr(np.hstack([stack(widths(*chosen)), targets]), mode="r")
        log_determinant = np.log(np.abs(r.diagonal()[:n_functions])).sum()
        return float((r[n_functions:] ** 2).sum() + 2 * columns.shape[1] * log_determinant)

    choices = [*itertools.product(*rates)]
    costs = np.array([compute_cost(chosen) for chosen in choices])
    if averages_priors:
        variances = [widths(*add_margin(*chosen)) ** 2 for chosen in choices]
        sizes = np.sqrt(np.average(variances, axis=0, weights=np.exp((costs.min() - costs) / 2)))
    else:
        sizes = widths(*add_margin(*choices[costs.argmin()]))
    data_rows, root = np.split(np.linalg.qr(stack(sizes))[0], [n_rows])  # `root` inverts r
    scaled = root @ (data_rows.T @ values)
    surface = Surface(basis, (sizes * scaled.T).T, sizes[:, None] * root)
    return Fit(surface, values - (rows * sizes) @ scaled, (data_rows**2).sum(axis=1))


def measure_half_range(states: Array) -> float:
    """Return half the range of the temperatures of some states, over its middle."""
    low_K, high_K = np.sort(states[:, TEMPERATURE])[[0, -1]]
    return float((high_K - low_K) / (high_K + low_K))


def fit_values(states: Array, values: Array, variances: Array, is_gradual: bool = False) -> Surface:
    """Fit a surface of low degree to values (m,) or (m, K) at states, with variances (m,).

    If the quantity `is_gradual`, its logarithm is expected to change about as fast as that of T.
    """
    counts = [len(np.unique(states[:, axis].round(2))) for axis in range(3)]
    degrees = tuple(min(n - 1, most) for n, most in zip(counts, (3, 3, 6), strict=True))
    basis = Polynomials(tuple(states.min(axis=0)), tuple(states.max(axis=0)), degrees)
    errors = np.sqrt(variances) + 1e-9
    size = 2 * np.sqrt(values.var(axis=0).mean()) + 1e-9
    in_T = basis.orders[:, TEMPERATURE] if is_gradual else 0
    other_degrees = basis.orders.sum(axis=1) - in_T

    def compute_widths(rate: float) -> Array:
        unconstrained = 1e3 * (size + np.abs(values).max())
        first = np.where(in_T, np.sqrt(np.mean(values**2)) + 1e-9, unconstrained)
        widths = np.where(other_degrees, size * rate ** (other_degrees - 1.0), first)
        return np.asarray(widths * measure_half_range(states) ** in_T)

    rows = basis(states) / errors[:, None]
    rates = [(0.1, 0.2, 0.35, 0.6)]
    return fit_surface(basis, rows, (values.T / errors).T, compute_widths, rates).surface
