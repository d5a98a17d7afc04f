"""Quantities that are measured at a few states of a phase: the states, the fit, further steps."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ...base.arrays import Array
from ...diagram.bases import Polynomials
from ...diagram.domain import RUNG
from ...diagram.surface import Surface, fit_surface
from ..system.grid import State
from .phase_runs import PhaseRuns


class Datum(NamedTuple):
    """The part of a measured value that one job gives."""

    kind: str
    state: State  # of the job
    place: State  # of the value
    steps: int  # recorded so far
    cost: float  # of one of them
    variance: float


def spread_states(runs: PhaseRuns, n: int, is_usable: Callable[[State], bool]) -> list[State]:
    """Held states near n even temperatures, in the first, middle and last column of a phase."""
    columns = [column for column in runs.columns.values() if column.held]
    chosen = []
    for column in (columns[k] for k in (0, len(columns) // 2, -1) if columns):
        # the last state before a change may change at any time
        edges = [column.held[end] for end in (0, -1) if column.neighbour(end) in column.changes]
        usable = [state for state in column.held if is_usable(state)]
        inner = [state for state in usable if state not in edges]
        usable = inner if len(inner) > 1 else usable  # one state tells no slope
        if usable:
            ends_K = usable[0].temperature_K, usable[-1].temperature_K
            low_K, high_K = np.clip(runs.system.temperatures_K, *ends_K)
            for kelvin in np.linspace(low_K, high_K, n):
                chosen.append(min(usable, key=lambda state: abs(state.temperature_K - kelvin)))
    return list(dict.fromkeys(chosen))


class Smooth:
    """A surface through values at some states, whose errors include what lies between them.

    Args:
        data: the independent parts of the variances of the values.
        sizes: the expected change over half the range of each axis; higher terms are smaller.
        is_steep: the linear terms are left to the data.
    """

    def __init__(
        self,
        runs: PhaseRuns,
        values: dict[State, float],
        data: Sequence[Datum],
        sizes: Sequence[float],
        is_steep: bool = False,
    ) -> None:
        self.data, places = data, np.array([*values])
        self._variances = dict.fromkeys(values, 1e-30)
        for datum in data:
            self._variances[datum.place] += datum.variance
        self.basis = basis = basis_of(runs)
        total = basis.orders.sum(axis=1)
        flat = 1e3 * (np.abs([*values.values()]).max() + max(sizes))
        size = np.where(basis.orders > 0, sizes, 0.0).max(axis=1)

        def widths(rate: float) -> Array:
            return np.where(total > is_steep, size * rate ** (total - 1.0), flat)

        errors = np.sqrt([*self._variances.values()])
        rows, scaled = basis(places) / errors[:, None], np.array([*values.values()]) / errors
        self.surface: Surface = fit_surface(basis, rows, scaled, widths, [(0.15, 0.3, 0.5)]).surface

    def shares(self, rows: Array) -> Array:
        """(data, m) the variances that the data give to m sums (m, p) of the coefficients."""
        root, places = self.surface.root, np.array([datum.place for datum in self.data])
        responses = (self.basis(places) @ root) @ (rows @ root).T
        weights = [datum.variance / self._variances[datum.place] ** 2 for datum in self.data]
        return np.asarray(np.array(weights)[:, None] * responses**2)


def measure_span(runs: PhaseRuns) -> tuple[Array, Array, NDArray[np.bool_]]:
    """Return the range of a phase's fit: its lows and highs, and whether the states differ.

    Each has the shape (3,), for T in K, P in GPa and x. The temperatures are those at which the
    phase is (meta)stable, and one step of the ladder beyond.
    """
    every = np.array([state for column in runs.columns.values() for state in column.states])
    lows = every.min(axis=0)
    highs = every.max(axis=0)
    has_range = highs > lows
    stable_K = [state.temperature_K for state in runs.states]
    lows[0] = min(stable_K) / RUNG
    highs[0] = max(stable_K) * RUNG
    return lows, highs, has_range


def basis_of(runs: PhaseRuns) -> Polynomials:
    """Polynomials over the states that a phase has held at, and a little beyond."""
    lows, highs, has_range = measure_span(runs)
    degrees = np.where(has_range, (5, 3, 3), 0)
    return Polynomials(tuple(lows), tuple(highs), tuple(degrees.tolist()))
