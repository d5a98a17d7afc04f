"""The jobs that tell whether a doubt on a phase comes from short runs."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial

from ..fit.free_energy import PhaseFit
from ..fit.measurements import Anchor
from ..fit.phase_runs import PhaseRuns
from ..sampling.lengths import count_full_steps
from .jobs import Job, anchor_job, extend_state, whole_steps

PERIODS = 8  # an anchor has about so many periods, until its legs are long
SHORT = 6  # a state with fewer times the steps of a full first block


def double_short_states(phase: PhaseFit) -> list[Job]:
    """Jobs that double the short states of a phase, and with them its shortest anchors.

    These do not show a slow relaxation, so that their errors are too small.
    """
    runs, least = phase.runs, count_full_steps(phase.runs.phase)
    jobs = [
        extend_state(runs, state, n)
        for state, means in runs.states.items()
        if (n := whole_steps(means.steps)) < SHORT * least
    ]
    return jobs and jobs + _repeat_anchors(runs, runs.anchors.values())


def _repeat_anchors(runs: PhaseRuns, anchors: Iterable[Anchor]) -> list[Job]:
    """Return two more periods for each of some anchors that has only a few."""
    number_of = partial(runs.store.next_number, "anchor")
    return [
        anchor_job(runs, anchor.planned, number_of(anchor.planned), (anchor.longest_leg,) * 2)
        for anchor in anchors
        if anchor.n_periods < PERIODS and not anchor.has_failed
    ]


def confirm_doubts(phase: PhaseFit) -> list[Job]:
    """Return jobs that tell whether the doubts on a phase come from short runs, or by chance."""
    jumped = (anchor for anchor in phase.runs.anchors.values() if anchor.has_jumped)
    return (phase.is_uneven and double_short_states(phase)) or _repeat_anchors(phase.runs, jumped)
