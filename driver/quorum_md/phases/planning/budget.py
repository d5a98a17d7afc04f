"""The steps that a run has spent, and those that `most_steps` leaves."""

from __future__ import annotations

from collections.abc import Sequence

from ..fit.phase_runs import PhaseRuns
from .job_kinds import JOB_KINDS

_PASSES = {False: 2, True: 4}  # all steps over those of the first pass, by `has_short_states`


def count_added_steps(runs: PhaseRuns) -> int:
    """Return the steps of a phase that `PhaseRuns.steps` lacks; one of P beads counts P times."""
    kinds = (name for name, kind in JOB_KINDS.items() if not kind.is_basic)
    return sum(int(block["steps"]) for name in kinds for block in runs.store.all_blocks(name))


def count_steps_left(all_runs: Sequence[PhaseRuns]) -> int:
    """Return `most_steps` less the steps of all kinds of jobs."""
    n_spent = sum(runs.steps + count_added_steps(runs) for runs in all_runs)
    return all_runs[0].system.file.settings.goal.most_steps - n_spent


def has_spent(all_runs: Sequence[PhaseRuns]) -> bool:
    """Return whether all jobs together have had the most steps that the run file allows."""
    return count_steps_left(all_runs) <= 0


def count_steps_for_goals(all_runs: Sequence[PhaseRuns]) -> int:
    """Return the steps that are left for further blocks of states and anchors.

    A boundary between similar phases of a T–x diagram can take any number, so its default goals
    get only a multiple of the first pass.
    """
    system = all_runs[0].system
    goal = system.file.settings.goal
    n_left = count_steps_left(all_runs)
    if goal.error_K or goal.error_meV or not system.is_near_hull:
        return n_left
    factor = _PASSES[system.choices.has_short_states]
    return min(n_left, sum(factor * runs.first_steps - runs.steps for runs in all_runs))


def has_spent_default(all_runs: Sequence[PhaseRuns]) -> bool:
    """Return whether the steps have ended at the limit for default goals."""
    return count_steps_for_goals(all_runs) <= 0 < count_steps_left(all_runs)
