"""One progress bar for all rounds of a pass, whose time follows from the pace of similar jobs."""

from __future__ import annotations

import time
from collections import defaultdict
from collections.abc import Hashable, Iterator, Sequence
from typing import Any, NamedTuple

import numpy as np

from ...errors import progress_in_time
from ..fit.columns import Column
from ..fit.phase_runs import PhaseRuns
from ..planning.jobs import Job, first_state_job
from ..planning.spread import cost_of
from ..sampling.link_run import LEAST_STEPS, LINK, count_evaluations
from ..system.grid import State, expect_n_states
from ..system.input import has_surrogate
from ..system.phase import Phase
from ..system.system import System
from .cost import estimate_link_s

_STATES_OF_ANCHOR = 2.5  # time of the first periods of an anchor, over that of a state
_CHANCE_OF_GROWTH = 0.1  # of a column that has its usual number of states
_STATES_WHILE_GROWING = 1.0  # that follow the present one of a column, beyond that number
_LEAST_LINK_S = 0.1
_TIMED_PART = 0.03  # of a link, for which its expected time counts in the pace of the links


class Work(NamedTuple):
    """A job as the progress bar sees it."""

    sort: Hashable  # jobs of one sort take the same time for the same cost
    cost: float
    steps: int


def measure_link(phase: Phase, n_steps: int, atom_times_s: tuple[float, float]) -> Work:
    """Return a block of a link, whose cost is its time in s by the timed steps of the potential."""
    time_s = estimate_link_s(phase, n_steps, atom_times_s)
    return Work(LINK, max(time_s, _LEAST_LINK_S), count_evaluations(n_steps))


def list_later_links(
    system: System,
    all_runs: Sequence[PhaseRuns],
    running: Sequence[Job],
    atom_times_s: tuple[float, float],
) -> Iterator[Work]:
    """Yield the first links that a run with a surrogate still lacks after some jobs."""
    if not has_surrogate(system.file):
        return
    by_name = {runs.phase.name: runs for runs in all_runs}
    planned = {(job.phase, job.state) for job in running if job.kind == LINK}
    for phase in (*system.phases, *system.untried):
        n_links = 1  # of a candidate that has not begun
        if runs := by_name.get(phase.name):
            n_links = sum(
                not any(
                    (phase.name, state) in planned or runs.store.blocks(LINK, state)
                    for state in column.held
                )
                for column in runs.columns.values()
                if column.held or not column.changes
            )
        yield from [measure_link(phase, LEAST_STEPS, atom_times_s)] * n_links


def measure_work(job: Job, runs: PhaseRuns) -> Work:
    """Return the sort and size of a job that is no link."""
    has_swaps = job.kind == "state" and runs.phase.has_swaps_at(job.state.fraction)
    return Work((job.kind, job.is_by_pairs, has_swaps), cost_of(job, runs), job.steps)


def list_later_work(runs: PhaseRuns, running: Sequence[Job]) -> Iterator[Work]:
    """Yield the states and anchors that the first pass of a phase still needs after some jobs."""
    own = {(job.kind, job.state) for job in running if job.phase == runs.phase.name}
    for column in runs.columns.values():
        if runs.is_near_hull:
            yield _expect_growth(runs, column, [state for kind, state in own if kind == "state"])
            continue
        for first, _ in (*column.lacking, *column.retries):
            cooled = (
                [state for state in column.states if state < first] if runs.phase.is_melt else []
            )
            for state in (state for state in (first, *cooled) if ("state", state) not in own):
                yield measure_work(first_state_job(runs, state, None), runs)
    n_anchors = sum(("anchor", state) not in own for state in runs.lacking_anchors)
    if runs.lacking_states:
        n_anchors = (4 if runs.phase.is_solution else 2) - len(runs.anchors)
    pure = column.states[0]._replace(fraction=runs.phase.reference_fractions[0])
    work = measure_work(first_state_job(runs, pure, None), runs)
    yield from [work._replace(cost=_STATES_OF_ANCHOR * work.cost)] * n_anchors


def _expect_growth(runs: PhaseRuns, column: Column, running: Sequence[State]) -> Work:
    """Return the work that a column near the hull usually has left after some states."""
    n_run = (
        len(column.held) + len(column.changes) + sum(state in column.states for state in running)
    )
    n_usual = expect_n_states(runs.phase, runs.system) / len(runs.columns)
    work = measure_work(first_state_job(runs, column.states[0], None), runs)
    n_least = (
        _STATES_WHILE_GROWING
        if any(state in column.states for state in running)
        else _CHANCE_OF_GROWTH
    )
    return work._replace(cost=max(n_usual - n_run, n_least) * work.cost)


class PassProgress:
    """The bar of the first rank. On other ranks, no round begins and nothing is shown."""

    def __init__(self) -> None:
        self._bar: Any = None
        self._hand: list[Work] = []  # what is left of this rank's jobs in the round
        self._later: dict[Hashable, float] = {}  # this rank's share of later costs, by sort
        self._spent: dict[Hashable, Any] = defaultdict(lambda: np.zeros(2))  # seconds and cost
        self._began_s = self._last_s = 0.0
        self._timed_s = _LEAST_LINK_S  # the weight of the expected pace of the links

    def begin_round(
        self, title: str, hand: Sequence[Work], later: Sequence[Work], n_groups: int
    ) -> None:
        """Take the jobs of this rank, and those of all ranks in the later rounds of the pass."""
        self._last_s = time.monotonic()
        if self._bar is None:
            self._bar = progress_in_time(title)
            self._began_s = self._last_s
        self._bar.set_description_str(title, refresh=False)
        self._hand = [*hand]
        self._later = defaultdict(float)
        for work in later:
            self._later[work.sort] += work.cost / n_groups
        if links_s := [work.cost for work in (*hand, *later) if work.sort == LINK]:
            self._timed_s = _TIMED_PART * min(links_s)

    def advance(self, n_steps: int) -> None:
        """Count steps of the present job. Steps beyond its plan only take time."""
        if not self._hand:
            return
        sort, cost, steps = self._hand[0]
        done = cost * min(n_steps / max(steps, 1), 1)
        self._hand[0] = Work(sort, cost - done, steps - n_steps)
        now_s = time.monotonic()
        self._spent[sort] += now_s - self._last_s, done
        self._last_s = now_s
        elapsed_s = now_s - self._began_s
        if elapsed_s > self._bar.n + self._bar.mininterval and self._spent[sort][1]:
            self._bar.total = elapsed_s + self.estimate_left_s()
            self._bar.update(elapsed_s - self._bar.n)

    def finish_job(self) -> None:
        """Count the rest of the present job as done, as others will end early too."""
        if self._hand:
            self.advance(max(self._hand[0].steps, 0))
            del self._hand[0]

    def estimate_left_s(self) -> float:
        """Return the time that the rest of the pass should take."""
        costs = [*(work[:2] for work in self._hand), *self._later.items()]
        return sum(cost * self._estimate_pace(sort) for sort, cost in costs)

    def _estimate_pace(self, sort: Hashable) -> float:
        """Return the time in s for each unit of the cost of a sort of jobs."""
        # A tenth of the overall pace steadies that of a sort which has just begun. It tells nothing
        # of the links, whose potential may be a hundred times dearer than its surrogate.
        others = [spent for other, spent in self._spent.items() if other != LINK]
        prior = np.full(2, self._timed_s) if sort == LINK else sum(others, np.zeros(2)) / 10
        seconds, cost = self._spent[sort] + prior
        return float(seconds / cost) if cost else 0.0

    def end_pass(self) -> None:
        """Remove the bar."""
        if self._bar is not None:
            self._bar.close()
        self._bar = None
        self._hand = []
