"""The states of a phase at one pressure and fraction, and those that it can still be tried at."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field

import numpy as np

from ...base.reasons import Kind, Reason, kind_of
from ..system.grid import State

TOO_HOT = (Kind.BOILS, Kind.BREAKS_MOLECULE, Kind.RUN_FAILS)
ODD = (Kind.ORDERS, Kind.NO_SWAPS, Kind.RUN_FAILS)  # may befall one state of a solution by chance
_RULES_OUT_HOTTER = (*TOO_HOT, Kind.MELTS, Kind.DISORDERS)
_RULES_OUT_COLDER = (Kind.FREEZES, Kind.DOES_NOT_FLOW, Kind.DOES_NOT_MELT)
_RUNGS_FROM_FAILURE = 3  # of a further try, if there is room


@dataclass
class Column:
    """The temperatures of one pressure and fraction."""

    states: list[State]  # rising
    held: list[State] = field(default_factory=list)  # the longest row of them without a real change
    changes: dict[State, Reason] = field(default_factory=dict)
    lacking: list[tuple[State, State | None]] = field(default_factory=list)  # with their start
    # the same for a melt below an odd state; a folder of an earlier release is finished without it
    retries: list[tuple[State, State | None]] = field(default_factory=list)
    passes_odd: bool = False  # one odd state does not end a row; two in succession do

    @property
    def fraction(self) -> float:
        return self.states[0].fraction

    def neighbour(self, end: int) -> State:
        """The state beyond the lowest (0) or highest (−1) held one; that one if it is the last."""
        place = self.states.index(self.held[end]) + (1 if end else -1)
        return self.states[min(max(place, 0), len(self.states) - 1)]

    def find_onset_K(self, kind: Kind) -> float:
        """Return the lowest temperature above the held ones with such a change, or infinity."""
        held_K = self.held[-1].temperature_K if self.held else 0.0
        kelvins = (state[0] for state, change in self.changes.items() if kind_of(change) == kind)
        return min((kelvin for kelvin in kelvins if kelvin > held_K), default=np.inf)

    def holds_at(self, kelvin: float) -> bool:
        """Return whether a temperature lies within those that have held."""
        low_K, high_K, *_ = self.limits_K()
        return low_K <= kelvin <= high_K

    def limits_K(self) -> list[float]:
        """Lowest and highest temperature that held, then those of their neighbours; or NaN."""
        if not self.held:
            return [np.nan] * 4
        ends = self.held[0], self.held[-1], self.neighbour(0), self.neighbour(-1)
        return [state.temperature_K for state in ends]

    def _list_beyond(self, end: int) -> tuple[list[State], State | None]:
        """Return the states from a held end outwards, and the failed one that ends them, if any."""
        place = self.states.index(self.held[end])
        beyond = self.states[place + 1 :] if end else self.states[:place][::-1]
        failed = [state for state in beyond if state in self.changes]
        is_odd = len(failed) == 1 and kind_of(self.changes[failed[0]]) in ODD
        if not failed or (is_odd and self.passes_odd and failed[0] != beyond[-1]):
            return beyond, None
        return beyond[: beyond.index(failed[0])], failed[0]

    def find_barriers_K(self) -> tuple[float, float]:
        """Return the temperatures between which the column may hold; NaN if it held nowhere."""
        if not self.held:
            return np.nan, np.nan
        low, high = (self._list_beyond(end)[1] for end in (0, -1))
        return low.temperature_K if low else 0.0, high.temperature_K if high else np.inf

    def find_next(self, kelvin: float, stride: int, may_bisect: bool) -> State | None:
        """Return the next state towards a temperature, in equal steps of at most `stride` rungs.

        If a failure is in the way, that is the state halfway to it, or none.
        """
        if self.holds_at(kelvin):
            return None
        sign = 1 if kelvin > self.held[-1].temperature_K else -1
        beyond, barrier = self._list_beyond(min(-sign, 0))
        n_rungs = 1 + sum(sign * (kelvin - state.temperature_K) > 1e-9 for state in beyond)
        if barrier and n_rungs > len(beyond):
            return beyond[len(beyond) // 2] if beyond and may_bisect else None
        if not beyond:
            return None
        n_rungs = min(n_rungs, len(beyond))
        step = math.ceil(n_rungs / math.ceil(n_rungs / stride))
        return next((state for state in beyond[step - 1 :] if state not in self.changes), None)

    def find_open(self, kelvins: Iterable[float]) -> State | None:
        """Return the state at the first of some temperatures that no failure rules out."""
        rungs_K = np.array([state.temperature_K for state in self.states])
        is_open = np.ones(len(rungs_K), dtype=bool)
        for state, change in self.changes.items():
            steps = np.arange(len(rungs_K)) - self.states.index(state)
            is_far = np.abs(steps) >= _RUNGS_FROM_FAILURE
            is_far[[0, -1]] = steps[[0, -1]] != 0
            excluded = (kind_of(change) in _RULES_OUT_HOTTER) - (
                kind_of(change) in _RULES_OUT_COLDER
            )
            is_open &= is_far & (np.sign(steps) != excluded)
        places = (int(np.abs(rungs_K - kelvin).argmin()) for kelvin in kelvins)
        return next((self.states[k] for k in places if is_open[k]), None)
