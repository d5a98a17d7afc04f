"""The allocation of further steps to the jobs in which they lower the errors most for their cost.

All fits are linear, so the covariance after further steps is known before these have run.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypeVar

import numpy as np

from ...base.arrays import Array
from ..fit.smooth import Datum

GROWTH = 3.0  # most steps of a round, over those so far
MARGIN = 0.9  # part of the allowed variance that a round aims at
INCREMENT = 0.1  # part of its steps that a job gets at once


class ErrorForecast:
    """The variances that one fit gives to some results, after further steps of its jobs.

    The coordinates are those in which the present covariance of the fit is the unit matrix.

    Args:
        responses: (results, p) the derivatives of the results.
        rows: for each job, the weighted rows (k, p) that one of its steps adds to the fit.
        costs: the time of one step of each job.
        trial_steps: the steps over which a gain is averaged; with 0, it is that of the first one.
    """

    def __init__(
        self, responses: Array, rows: Sequence[Array], costs: Sequence[float], trial_steps: int = 0
    ) -> None:
        self.responses = responses
        self._rows = rows
        self._costs = np.array(costs)
        self._trial_steps = trial_steps
        self._covariance: Array = np.eye(responses.shape[1])
        self.added = np.zeros(len(rows))  # the steps of each job

    @property
    def variances(self) -> Array:
        """The variances (results,) with the steps that were added."""
        return self._propagate(self._covariance)

    def _propagate(self, covariance: Array) -> Array:
        return np.asarray(np.einsum("tp,tp->t", self.responses @ covariance, self.responses))

    def predict_variances(self, steps: Sequence[float]) -> Array:
        """Return the variances if each job had these steps in place of the added ones."""
        parts = (n * rows.T @ rows for n, rows in zip(steps, self._rows, strict=True))
        precision: Array = np.eye(len(self._covariance)) + sum(parts)
        return self._propagate(np.asarray(np.linalg.inv(precision)))

    def _spread_innovations(self, rows: Array, steps: float) -> Array:
        """Return the covariance of what some steps measure, over that of their noise."""
        return np.asarray(np.eye(len(rows)) + steps * rows @ self._covariance @ rows.T)

    def compute_gains(self, weights: Array) -> Array:
        """Return the fall of the weighted variances by one step of each job, over its cost."""
        effects = self._covariance @ self.responses.T
        gains = []
        for rows in self._rows:
            changes = damped = rows @ effects
            if self._trial_steps:
                spread = self._spread_innovations(rows, self._trial_steps)
                damped = np.asarray(np.linalg.solve(spread, changes))
            gains.append((changes * damped).sum(axis=0) @ weights)
        return np.asarray(gains / self._costs)

    def add(self, job: int, steps: float) -> None:
        """Give more steps to the job with a number."""
        rows = self._rows[job]
        effects = rows @ self._covariance
        damped = np.linalg.solve(self._spread_innovations(rows, steps), effects)
        self._covariance = self._covariance - steps * effects.T @ damped
        self.added[job] += steps


Forecast = TypeVar("Forecast", bound=ErrorForecast)


def choose_jobs(
    forecasts: Sequence[Forecast], allowed: Array, margin: float = MARGIN
) -> Iterator[tuple[Forecast, int, float]]:
    """Yield the best job, until all variances are below a margin times the allowed ones.

    The caller adds steps to that job, or stops. It gets the forecast, the number of the job, and
    the part of the excess variances that a unit of cost would remove.
    """
    while (excess := sum(forecast.variances for forecast in forecasts) / allowed).max() > margin:
        weights = (excess > margin) * excess / allowed
        gains = [forecast.compute_gains(weights) for forecast in forecasts]
        best = max(range(len(forecasts)), key=lambda k: gains[k].max())
        yield forecasts[best], int(gains[best].argmax()), gains[best].max() / excess.max() ** 2


def allocate_factors(data: Sequence[Datum], shares: Array, rest: Array, allowed: Array) -> Array:
    """Return the factors (data,) on the steps that bring m variances down to the allowed ones.

    The variances are the sums of `shares` (data, m), which fall with the steps, and `rest` (m,).
    """
    room = np.maximum(allowed - rest, rest / 2)  # no steps lower the rest
    is_over = shares.sum(axis=0) > room
    steps = np.array([datum.steps for datum in data])
    rows = [*np.diag(steps**-0.5)[:, None]]
    forecast = ErrorForecast(np.sqrt(shares.T[is_over]), rows, [datum.cost for datum in data])
    for _, job, _ in choose_jobs([forecast], room[is_over]) if is_over.any() else ():
        forecast.add(job, INCREMENT * (steps[job] + forecast.added[job]))
    return np.asarray(1 + forecast.added / steps)
