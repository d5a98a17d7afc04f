"""The position of a crossing or of a peak on a curve of averages, with both errors.

Each position is a root of a condition G(x) that is linear in the curve A: A − level for a crossing,
A′ for a peak, A″ for the steepest point. A change δG, by noise or by a member, moves it by −δG/G′.
For a crossing in a sharp transition this is the equation of Clausius and Clapeyron.

Derivatives of a noisy curve have many roots. So they are taken from a local polynomial, over the
narrowest window in which G′ is resolved. The window shrinks as the runs get longer.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import cache
from itertools import pairwise
from typing import NamedTuple, Protocol

import numpy as np

from ..base.arrays import Array, Integers
from .ensemble import FrameWeights
from .equilibration import drift
from .timeseries import Variance, variance_of_mean

RESOLVED = 5.0  # least G′ over its error; with less, the error of the position is too small
_POINTS = 8  # grid points from one state to the next
_NODES = np.linspace(-1, 1, 9)  # points of a window, in units of its half width
_WIDER = 1.3  # ratio of successive windows
_STEP = 2.0**-7  # finite-difference step for G′, over the distance between two states
_SHARE = 2.0**-10  # of a member's deviation from the mean, which leaves only its lowest orders
_BATCH = 8  # estimates whose errors are found at a time


class Variant(NamedTuple):
    """The mean of a committee, moved by the fraction `share` of the way to one member."""

    member: int = 0
    share: float = 0.0
    is_own: bool = False  # the committee is that of the observable, not that of the potential


MEAN = Variant()


class Curve(Protocol):
    """An average as a function of temperature or pressure; see `runs._curve.PooledCurve`."""

    @property
    def states(self) -> Array: ...
    def at(self, x: float, variant: Variant = MEAN) -> tuple[float, Array]: ...
    def variance(self, influences: Array) -> Variance: ...


@cache
def _stencil(order: int) -> Array:
    """Return the finite-difference factors for the derivative of an `order` in mid-window.

    They apply to the values at `_NODES`, in a window of half width 1, and come from a fitted
    polynomial. It has two orders more, so that the skewness of a peak does not move it.
    """
    from math import factorial

    taper = np.sqrt(1 - (0.9 * _NODES) ** 2)
    fit = np.linalg.pinv(taper[:, None] * np.vander(_NODES, order + 3, increasing=True))
    return np.asarray(factorial(order) * fit[order] * taper)


@dataclass(frozen=True)
class Condition:
    """The function G: a derivative of a curve over a window, or the curve less a level."""

    order: int  # of the derivative
    half_width: float = 0.0  # of the window; 0 for the order 0
    level: float = 0.0

    def terms(self) -> tuple[Array, Array]:
        """Return offsets from x, and the factors on the curve there that give G + level."""
        if not self.order:
            return np.zeros(1), np.ones(1)
        return self.half_width * _NODES, _stencil(self.order) / self.half_width**self.order

    def at(self, curve: Curve, x: float, variant: Variant = MEAN) -> tuple[float, Array]:
        """Return G at x, and what each frame (n,) contributes to its noise.

        `variant` selects the potential: the mean of the committee, or one moved towards a member.
        """
        value = -self.level
        influence = np.zeros(1)
        for distance, factor in zip(*self.terms(), strict=True):
            if abs(factor) * self.half_width**self.order > 1e-9:  # the middle of an odd stencil
                own, noise = curve.at(x + distance, variant)
                value = value + factor * own
                influence = influence + factor * noise
        return value, influence


@dataclass(frozen=True)
class Root:
    """A root of a condition."""

    x: float
    condition: Condition
    slope: float  # G′
    resolution: float  # |G′| over its error
    sampling_error: float = np.nan
    relaxations: float = np.inf  # slow ones, on which this error rests

    def covers(self, x: float) -> bool:
        """Return whether x is within the window of the condition around this root."""
        return abs(x - self.x) <= self.condition.half_width


class Table:
    """A curve on a fine grid, with its noise: all that the search for a root needs."""

    def __init__(self, curve: Curve) -> None:
        """Evaluate the curve and its noise at eight points from each sampled state to the next."""
        from scipy.interpolate import CubicSpline

        self.curve, states = curve, curve.states
        steps = (np.linspace(a, b, _POINTS, endpoint=False) for a, b in pairwise(states))
        self.x = np.concatenate([*steps, states[-1:]])
        values, influences = zip(*map(curve.at, self.x), strict=True)
        self.values = np.array(values)
        self._influences = np.array(influences)
        units = np.eye(len(self.x))
        self._spline = CubicSpline(self.x, units) if len(states) > 1 else None

    def factors(self, x: Array | float, order: int = 0) -> Array:
        """Return factors (…, G) on the G grid values that give the curve at x (…).

        With `order` above 0 they give the derivative of that order.
        """
        if self._spline is None:
            return np.full((*np.shape(x), 1), float(order == 0))
        return np.asarray(self._spline(x, order))

    def errors(self, factors: Array) -> Array:
        """Return the sampling errors (m,) of linear combinations (m, G) of the grid values."""
        batches = (factors[k : k + 4 * _BATCH] for k in range(0, len(factors), 4 * _BATCH))
        variances = [self.curve.variance((x @ self._influences).T).value for x in batches]
        return np.sqrt(np.concatenate([np.empty(0), *variances]))

    def significance(self, factors: Array, less: float = 0.0) -> Array:
        """Return linear combinations (m, G) of the grid values minus `less`, in standard errors."""
        errors = self.errors(factors)
        return np.asarray((factors @ self.values - less) / np.where(errors > 0, errors, np.inf))

    def crossings(self, level: float) -> list[Root]:
        """Find all places where the curve crosses a level."""
        places = _zeros(self.x, self.values - level)
        return self._roots([(x, Condition(0, level=level)) for x in places])

    def extrema(self, order: int, sign: float) -> list[Root]:
        """Find the extrema of the curve (`order` 1) or of its slope (2), in windows of all widths.

        `sign` is 1 for maxima and −1 for minima. Roots from narrower windows come first.
        """
        found = []
        half_width = 2 * np.diff(self.x).min(initial=np.inf)
        while 2 * half_width < np.ptp(self.x):
            condition = Condition(order, float(half_width))
            first = self.x[0] + half_width
            last = self.x[-1] - half_width
            x = np.array([first, *self.x[(first < self.x) & (self.x < last)], last])
            distances, factors = condition.terms()
            values = (self.factors(x[:, None] + distances) @ self.values) @ factors
            found += [(place, condition) for place in _zeros(x, sign * values, only_falling=True)]
            half_width *= _WIDER
        return self._roots(found)

    def _roots(self, found: list[tuple[float, Condition]]) -> list[Root]:
        """Make a `Root` of each pair (position, condition) that the search on the grid has found.

        Each gets the slope G′ of its condition and the ratio of |G′| to its error. The sampling
        error of the position is left to `refined`.
        """
        rows = np.zeros((len(found), len(self.x)))
        for row, (x, condition) in zip(rows, found, strict=True):
            distances, factors = condition.terms()
            row += factors @ self.factors(x + distances, 1)
        numbers = zip(found, rows @ self.values, np.abs(self.significance(rows)), strict=True)
        return [Root(x, condition, slope, z) for (x, condition), slope, z in numbers]


def _zeros(x: Array, y: Array, only_falling: bool = False) -> list[float]:
    """Return the x at which y changes its sign, by linear interpolation between points (n,).

    With `only_falling`, only changes from positive values count.
    """
    is_above = y > 0
    changes = is_above[:-1] & ~is_above[1:] if only_falling else is_above[:-1] != is_above[1:]
    k = np.flatnonzero(changes)
    return [*map(float, x[k] + (x[k + 1] - x[k]) * y[k] / (y[k] - y[k + 1]))]


def refined(curve: Curve, root: Root) -> Root:
    """Refine a root from a `Table` on the curve itself, and give it its sampling error.

    If the slope there or its error is 0, the root is returned unrefined, with the resolution 0.
    """
    condition, x = root.condition, root.x
    spacing = float(
        np.interp(x, curve.states[1:] - np.diff(curve.states) / 2, np.diff(curve.states))
    )
    step = _STEP * min(spacing, condition.half_width or spacing)
    for _ in range(3):  # Newton's method; the table is off by less than the distance of its points
        (low, of_low), (high, of_high) = (condition.at(curve, x + h) for h in (-step, step))
        slope = (high - low) / (2 * step)
        change = -(low + high) / 2 / slope if slope else 0.0
        x += float(np.clip(change, -spacing / _POINTS, spacing / _POINTS))
        if abs(change) < step:
            break
    variance = curve.variance(np.column_stack([of_low + of_high, (of_high - of_low) / step]) / 2)
    (error, slope_error), doubt = np.sqrt(variance.value), variance.error_variance[0]
    if not slope or not slope_error:
        return replace(root, resolution=0.0)
    relaxations = error**4 / doubt if doubt else np.inf
    return Root(x, condition, slope, abs(slope) / slope_error, error / abs(slope), relaxations)


class Shifts(NamedTuple):
    """How the members of a committee move a root. Noises are squared errors."""

    first: Array  # (K,) first order
    first_noise: Array
    second: Array  # (K,) second order
    second_noise: Array


def shifts_of(curve: Curve, root: Root, n_members: int, is_own: bool = False) -> Shifts:
    """Compute how each member moves a root, to first and second order.

    Noise and second order are taken along the path on which the root moves. They are then small if
    a member only moves a sharp transition, even by more than its width.

    Args:
        is_own: the members are those of the observable's committee, not of the potential's.
    """
    condition, slope = root.condition, root.slope
    middle, of_middle = condition.at(curve, root.x)

    def of_member(member: int) -> tuple[float, Array, float, Array]:
        """Compute how one member shifts the root, by finite differences.

        Returns:
            The first order, what each frame (n,) adds to its noise, and the same two for the second
            order.
        """
        guess = middle - condition.at(curve, root.x, Variant(member, _SHARE, is_own))[0]
        (low, of_low), (high, of_high) = (
            condition.at(
                curve, root.x + side * guess / slope, Variant(member, side * _SHARE, is_own)
            )
            for side in (-1, 1)
        )
        of_first = 2 * _SHARE * slope
        of_second = 2 * _SHARE**2 * slope
        return (
            (2 * guess - high + low) / of_first,
            (of_low - of_high) / of_first,
            (2 * middle - high - low) / of_second,
            (2 * of_middle - of_high - of_low) / of_second,
        )

    parts = []
    for start in range(0, n_members, _BATCH):
        members = range(start, min(start + _BATCH, n_members))
        first, of_first, second, of_second = zip(*map(of_member, members), strict=True)
        variance = curve.variance(np.column_stack([*of_first, *of_second]))
        noises = variance.noise[: len(first)], variance.value[len(first) :]
        parts.append(np.array([first, noises[0], second, noises[1]]))
    return Shifts(*np.concatenate(parts, axis=1))


# --------------------------------------------------------------------------------------------------
# Signs that runs have sampled both sides of a transition in equilibrium.


def expected_acceptance(lower: Array, upper: Array) -> float:
    """Estimate the fraction of exchanges that two states would accept, a measure of their overlap.

    In equilibrium, as many exchanges are accepted against the order of the enthalpies as along it.
    So the acceptance is twice the fraction of pairs of frames in which `lower` exceeds `upper`.

    Args:
        lower, upper: (n,) and (m,) enthalpies, or minus the volumes, in the lower and upper state.
    """
    n_reversed = np.searchsorted(np.sort(upper), lower).sum()
    return min(1.0, 2 * float(n_reversed) / (len(lower) * len(upper)))


def overlap_of(first: Array, second: Array) -> float:
    """Return `expected_acceptance` for a quantity in two runs, whichever has the larger values.

    It is 1 for a quantity that has the same constant value in both.
    """
    if first.min() == first.max() == second.min() == second.max():
        return 1.0
    return min(expected_acceptance(first, second), expected_acceptance(second, first))


def passes(
    order: Array, weights: Array, pool: FrameWeights, stuck: Iterable[int] = ()
) -> tuple[int, int] | None:
    """Count how often runs and replicas went from low values of a quantity to high ones, and back.

    A side begins at the typical deviation from the mean towards it: at 1.25 σ of a Gaussian, and in
    the middle of each of two phases, however rare one of them is.

    Args:
        order: (n,) the quantity, an order parameter of the transition.
        weights: (n,) weights of the frames at the transition; their sum is 1.
        pool: tells which frames belong to which run and replica.
        stuck: numbers of runs that stay in one phase. They reach both sides only by vibrations,
            which are not counted.

    Returns:
        The numbers of passes upwards and downwards; None if the replicas of an exchange are not
        known.
    """
    deviations = order - weights @ order
    sides = np.zeros(len(order), dtype=int)
    for sign in (-1, 1):
        own = np.maximum(sign * deviations, 0.0)
        sides += sign * (own * (weights @ own) > (1 - 1e-9) * (weights @ own**2))
    of_runs = np.split(sides, np.cumsum(pool.lengths)[:-1])
    for k in stuck:
        of_runs[k][:] = 0
    paths: list[Integers] = []
    for runs, exchange in pool.sources():
        if exchange is None:
            paths.append(sides[runs[0]])
        elif exchange.followed:
            paths += [sides[frames[frames >= 0]] for frames in exchange.frames.T]
        else:
            return None
    changes = np.concatenate([np.diff(path[path != 0]) for path in paths])
    return int((changes > 0).sum()), int((changes < 0).sum())


def misfits(values: Array, pool: FrameWeights) -> Array:
    """Compare each run's average of a quantity (n,) with the MBAR average at the run's state.

    A run that stays in a phase beyond the transition lacks frames that its neighbours predict at
    its state. States of a replica exchange get 0.

    Returns:
        (runs,) the absolute differences, in standard errors.
    """
    exchanged = {k for exchange in pool.exchanges for k in exchange.runs}
    values = values - values[0]
    sigmas = np.zeros(len(pool.lengths))
    for k, (start, end) in enumerate(pairwise(np.cumsum([0, *pool.lengths]))):
        if k in exchanged:
            continue
        state = np.searchsorted(np.cumsum(pool.counts), start, side="right")
        change = abs(values[start:end].mean() - pool.states[:, state] @ values)
        error = float(np.sqrt(variance_of_mean(values[start:end])))
        sigmas[k] = change / error if error else 0.0
    return sigmas


def exchange_drift(order: Array, weights: Array, pool: FrameWeights) -> float:
    """Return the drift of an average over the length of replica exchanges, in standard errors.

    Replicas that all began in one phase agree with each other while they relax.

    The arguments are those of `passes`.
    """
    values = weights * (order - weights @ order)
    series = []
    for runs, exchange in pool.sources():
        if exchange is not None:
            for run in runs:
                values[run] -= values[run].mean()
            series.append(np.append(values, 0.0)[exchange.frames].sum(axis=1, keepdims=True))
    change2, error2 = drift(series)[:, 0] if series else (0.0, 0.0)
    return float(np.sqrt(change2 / error2)) if error2 else 0.0
