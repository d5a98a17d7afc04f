"""More ranks for each job, or more and shorter jobs, where ranks would wait for a few jobs."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import groupby

from ...base.rank_groups import dealt, estimate_gain
from ...lammps.potential import ForceField
from ..fit.phase_runs import PhaseRuns
from ..sampling.lengths import count_settling_steps
from ..sampling.link_run import LINK
from ..sampling.potential import read_potential
from ..sampling.start import HOTTER
from ..system.grid import expect_n_states
from ..system.input import has_surrogate
from ..system.system import System
from .job_kinds import cost_of_step
from .jobs import Job, anchor_job, least_leg, least_steps, whole_steps

_LEG_PART = 0.25  # of the longest leg so far; periods with much shorter ones would not count
_STATES_OF_GROUP, _GROUPS_OF_PHASE = 2, 4  # where a run stops gaining; the latter for anchors
_LINKS_OF_PHASE = 2  # in one round


def cost_of(job: Job, runs: PhaseRuns) -> float:
    """A number that is proportional to the time of a job."""
    return job.steps * cost_of_step(runs, job.kind, job.state)


def deal_round(
    jobs: Sequence[Job],
    all_runs: Mapping[str, PhaseRuns],
    potential: ForceField,
    n_groups: Mapping[int, int],
) -> tuple[int, list[list[Job]]]:
    """Return the ranks per job with which a round should end soonest, and each group's jobs.

    Args:
        n_groups: for each number of ranks that a job may get.
    """

    def cost(job: Job) -> float:
        return cost_of(job, all_runs[job.phase])

    limits = (_count_most_ranks(job, all_runs[job.phase], potential) for job in jobs)
    most_ranks = max(min(limits, default=1), min(n_groups))
    hands = {
        size: dealt(spread(jobs, all_runs, n), cost, n)
        for size, n in n_groups.items()
        if size <= most_ranks
    }
    longest = {size: max(sum(map(cost, hand)) for hand in own) for size, own in hands.items()}
    size = min(longest, key=lambda size: longest[size] / estimate_gain(size))
    return size, hands[size]


def _count_most_ranks(job: Job, runs: PhaseRuns, potential: ForceField) -> int:
    """Return the most ranks that a job can use. A surrogate is too fast for more than one."""
    is_link = job.kind == LINK or job.member is not None
    is_by_surrogate = has_surrogate(runs.system.file) and not is_link
    return 1 if is_by_surrogate else potential.count_most_ranks(runs.phase.n_atoms)


def spread(jobs: Sequence[Job], all_runs: Mapping[str, PhaseRuns], n_groups: int) -> list[Job]:
    """The jobs of a round for this many groups. One group gets them as they are."""
    if n_groups == 1:
        return [*jobs]
    share = sum(cost_of(job, all_runs[job.phase]) for job in jobs) / n_groups
    pieces: list[Job] = []
    for (name, kind, _), same in groupby(jobs, lambda job: (job.phase, job.kind, job.state)):
        own, runs = [*same], all_runs[name]
        n_pieces = math.ceil(max(cost_of(job, runs) for job in own) / share)
        if kind == "anchor":
            own = _periods(own, runs, n_pieces)
        elif kind == "state" and own[0].number:
            own = [piece for job in own for piece in _branches(job, runs, n_pieces)]
        pieces += own
    ahead = [pair for job in jobs for pair in enumerate(_colder_melts(job, all_runs[job.phase]))]
    ahead.sort(key=lambda pair: pair[0])
    return [*pieces, *(job for _, job in ahead[: -len(pieces) % n_groups])]


def _colder_melts(job: Job, runs: PhaseRuns) -> Iterator[Job]:
    """The states that a melt would be cooled to next, from the start of one of its first jobs."""
    if job.kind != "state" or job.number or not runs.phase.is_melt or runs.is_near_hull:
        return
    column = runs.columns[job.state.pressure_GPa, job.state.fraction]
    lowest_K = (job.start or job.state).temperature_K / HOTTER
    for state in reversed(column.states[: column.states.index(job.state)]):
        if state.temperature_K < lowest_K or runs.store.blocks("state", state):
            return
        yield replace(job, state=state)


def _branches(job: Job, runs: PhaseRuns, n_pieces: int) -> list[Job]:
    """The further blocks of a state, as runs that leave its last frame with other random numbers.

    Chemical order and molecules forget that frame too slowly.
    """
    phase, steps = runs.phase, sum(job.lengths)
    n_pieces = min(n_pieces, steps // least_steps(phase, "state"))
    if n_pieces < 2 or phase.finds_order or phase.molecule:
        return [job]
    n_blocks = math.ceil(len(job.lengths) / n_pieces)
    lengths = (whole_steps(steps / (n_pieces * n_blocks)),) * n_blocks
    first = replace(job, lengths=lengths, steps=sum(lengths))
    branch = replace(first, steps=first.steps + count_settling_steps(phase), is_branch=True)
    return [first, *(replace(branch, number=job.number + k * n_blocks) for k in range(1, n_pieces))]


def _periods(jobs: Sequence[Job], runs: PhaseRuns, n_pieces: int) -> list[Job]:
    """The periods of one anchor as a job each, with shorter legs as far as these are reversible."""
    first, legs = jobs[0], [leg for job in jobs for leg in job.lengths]
    if (anchor := runs.anchors.get(first.state)) and not runs.phase.is_quenched:
        least = max(least_leg(runs, anchor), _LEG_PART * anchor.longest_leg)
        n_pieces = max(1, min(n_pieces, int(min(legs) / least)))
        legs = [whole_steps(leg / n_pieces) for leg in legs] * n_pieces
    return [anchor_job(runs, first.state, first.number + k, (leg,)) for k, leg in enumerate(legs)]


def useful_ranks(system: System) -> int:
    """About the number of ranks beyond which a run hardly gets shorter."""
    n_states = sum(expect_n_states(phase, system) for phase in system.phases)
    n_groups = math.ceil(n_states / _STATES_OF_GROUP) + _GROUPS_OF_PHASE * len(system.phases)
    given = system.file.settings.potential.ranks_per_job
    if given != "auto":
        return n_groups * given
    n_atoms = min(phase.n_atoms for phase in system.phases)
    most_ranks = read_potential(system.file).count_most_ranks(n_atoms)
    if has_surrogate(system.file):
        return max(n_groups, _LINKS_OF_PHASE * len(system.phases) * most_ranks)
    return n_groups * most_ranks
