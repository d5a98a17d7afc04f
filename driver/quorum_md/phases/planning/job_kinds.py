"""The kinds of jobs. A row of `JOB_KINDS` has all that depends on the kind."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Mapping
from fractions import Fraction
from functools import partial
from typing import Any, NamedTuple

import numpy as np

from ...lammps.box import Frame
from ..blocks.store import PAIR_TRIAL, Block
from ..fit.link.member_term import count_member_cost
from ..fit.nuclei.paths import KIND as PATHS
from ..fit.nuclei.paths import MassIntegral
from ..fit.nuclei.term import Nuclei
from ..fit.phase_runs import PhaseRuns
from ..sampling.anchor_run import anchor_start, run_anchor
from ..sampling.box import JobContext
from ..sampling.chemistry.held_sites import ORDER
from ..sampling.link_run import LINK, run_link
from ..sampling.member_run import MEMBER, read_member_start, run_member
from ..sampling.molecular.anchor import molecular_start, run_molecular_anchor
from ..sampling.pairs.cycle import run_pair_cycle
from ..sampling.pairs.trial import KERNEL_COST, add_frames, make_trial_start, run_trial
from ..sampling.path_run import run_paths
from ..sampling.start import borrow_melt
from ..sampling.state_run import (
    COMPOSITION,
    SOLUTE,
    run_at_composition,
    run_state,
    run_with_order,
    run_with_solute,
)
from ..sampling.vacancy_run import KIND as VACANCY
from ..sampling.vacancy_run import run_vacancy
from ..system.alloy.formula import apportioned
from ..system.grid import State
from ..system.input import has_surrogate
from .jobs import Job

_MELT_COST = 1.4  # of a step of a melt's anchor
# The cost of a step with swaps, by whether a trial evaluates only the neighbours of its atoms.
SWAP_COSTS = {False: 5.0, True: 1.45}
_EAM_KERNEL_COST = 0.1  # an EAM is so cheap that the kernel of the pair potential dominates

Facts = Mapping[str, Any]  # of a phase
RunBlock = Callable[..., Block]  # with the arguments of `run_state`


class JobKind(NamedTuple):
    """The start, the runner, the cost and the words of one kind of job."""

    read_start: Callable[
        [JobContext, Job, Facts], Block | None
    ]  # the frame and settings of its start
    choose_runner: Callable[[JobContext, Job], RunBlock]
    estimate_cost: Callable[[PhaseRuns, State], float]  # of a step of one atom, over a plain one
    plural: str  # names such jobs in a sentence
    failure: str  # says that a block has left its phase; {} is the variant of the kind
    # The free energy itself is fitted to it, so `PhaseRuns.steps` counts it and a failure is usual.
    is_basic: bool = False
    restarts: bool = False  # each block begins with the start, and not with the block before it


def get_job_kind(kind: str) -> JobKind:
    """Return the row of a kind, which may have a variant after a hyphen, as "solute-Cu" has."""
    return JOB_KINDS[kind.partition("-")[0]]


def describe_failure(kind: str) -> str:
    """Return the words for a phase that a block of a kind has left."""
    return get_job_kind(kind).failure.format(kind.partition("-")[2])


def cost_of_step(runs: PhaseRuns, kind: str, state: State) -> float:
    """Return a number that is proportional to the time of one step of a job."""
    return runs.phase.n_atoms * get_job_kind(kind).estimate_cost(runs, state)


def _estimate_state_cost(runs: PhaseRuns, state: State) -> float:
    file = runs.system.file
    is_model = bool(file.settings.potential.model) or has_surrogate(file)
    if runs.phase.finds_order:
        return SWAP_COSTS[is_model]
    if runs.phase.has_swaps_at(state.fraction):
        return SWAP_COSTS[is_model or runs.is_eam]
    return 1.0


def _estimate_anchor_cost(runs: PhaseRuns, state: State) -> float:
    phase = runs.phase
    if state in runs.step_ratios:
        kernel_cost = _EAM_KERNEL_COST if runs.is_eam else KERNEL_COST
        return 1 + kernel_cost * runs.step_ratios[state]
    if phase.finds_order or phase.needs_exchanges_at(state.fraction):
        return SWAP_COSTS[False]  # the scaled potential has no local swaps
    return _MELT_COST if phase.is_melt else 1.0


def _estimate_member_cost(runs: PhaseRuns, state: State) -> float:
    has_swaps = runs.phase.needs_exchanges_at(state.fraction)
    return count_member_cost(runs, 1, 0) * (SWAP_COSTS[False] if has_swaps else 1.0)


def _choose_anchor_runner(context: JobContext, job: Job) -> RunBlock:
    if job.is_by_pairs:
        return run_pair_cycle
    return run_molecular_anchor if context.store.phase.molecule else run_anchor


def _choose_member_runner(_: JobContext, job: Job) -> RunBlock:
    assert job.member is not None
    return partial(run_member, member=job.member, member_K=job.member_K)


def _read_state_start(context: JobContext, job: Job, _: Facts) -> Block | None:
    if job.start is None:
        return None
    # other groups may have added blocks in this round
    before = job.number if job.start == job.state else None
    last = context.store.blocks("state", job.start)[:before][-1]
    if job.start.fraction != job.state.fraction:
        return borrow_melt(context, job.state, last)
    return {**last, "is_shared": job.is_branch}


def _read_trial_start(context: JobContext, job: Job, _: Facts) -> Block:
    return make_trial_start(context, job.state, context.store.blocks("state", job.state))


def _read_anchor_start(context: JobContext, job: Job, _: Facts) -> Block:
    store = context.store
    if job.is_by_pairs:
        trial, first = (store.blocks(kind, job.state)[0] for kind in (PAIR_TRIAL, "state"))
        return add_frames(context, trial, first)
    if periods := store.read_cycles(job.state):
        return periods[0]
    begin = molecular_start if store.phase.molecule else anchor_start
    return begin(context, job.state, store.blocks("state", job.state))


def _read_order_start(context: JobContext, job: Job, _: Facts) -> Block:
    return (context.store.blocks(job.kind, job.state) or [{}])[-1]


def _read_vacancy_start(context: JobContext, job: Job, _: Facts) -> Block:
    first = context.store.blocks("state", job.state)[0]  # all blocks must have one spring
    return anchor_start(context, job.state, [first]) | {"last_scaled": first["scaled"]}


def _read_path_start(context: JobContext, job: Job, facts: Facts) -> Block:
    nuclei = Nuclei(PhaseRuns(context.system, context.store), facts["masses_Da"])
    return MassIntegral(nuclei.runs, job.state, nuclei.masses_Da).start(job.kind)


def _read_composition_start(context: JobContext, job: Job, _: Facts) -> Block:
    """Return the last frame of the nearest state, with the fewest changes to reach the targets."""
    assert job.start is not None
    last, phase = context.store.blocks("state", job.start)[-1], context.store.phase
    shares = dict(zip(sorted(phase.counts), map(Fraction, job.targets), strict=True))
    frame, wanted = Frame.last_of(last), Counter(apportioned(shares, phase.n_atoms))
    symbols, free = context.symbols_of(frame.types), []
    for atom in context.generator(COMPOSITION, job.state, job.number).permutation(len(symbols)):
        if wanted[symbols[atom]]:
            wanted[symbols[atom]] -= 1
        else:
            free.append(atom)
    for atom, element in zip(free, wanted.elements(), strict=True):
        symbols[atom] = element
    start: dict[str, Any] = frame._replace(types=context.types_of(symbols))._asdict()
    start |= {"stiffness_eV_A2": last["stiffness_eV_A2"], "targets": np.array(job.targets)}
    return start | ({"mu_eV": np.array(job.mu_eV)} if job.mu_eV else {})


def _read_link_start(context: JobContext, job: Job, _: Facts) -> Block:
    """Return the settings of a state, with the frame at which its link goes on."""
    of_state = context.store.blocks("state", job.state)[-1]
    last = [of_state, *context.store.blocks(LINK, job.state)][-1]
    return {**of_state, **Frame.last_of(last)._asdict()}


def _read_member_start(context: JobContext, job: Job, _: Facts) -> Block:
    assert job.member is not None
    return read_member_start(context.store, job.state, job.member)


_BASIC_JOBS = "states or thermodynamic integrations"
# A key begins the names of the folders of its jobs, so it must never change.
JOB_KINDS = {
    "state": JobKind(
        _read_state_start,
        lambda *_: run_state,
        _estimate_state_cost,
        _BASIC_JOBS,
        "is unstable",
        is_basic=True,
    ),
    PAIR_TRIAL: JobKind(
        _read_trial_start,
        lambda *_: run_trial,
        _estimate_state_cost,
        _BASIC_JOBS,
        "fails in the trial of a pair potential",
        is_basic=True,
    ),
    "anchor": JobKind(
        _read_anchor_start,
        _choose_anchor_runner,
        _estimate_anchor_cost,
        _BASIC_JOBS,
        "fails in the thermodynamic integration",
        is_basic=True,
        restarts=True,
    ),
    ORDER.rstrip("-"): JobKind(
        _read_order_start,
        lambda _, job: partial(run_with_order, kind=job.kind),
        _estimate_state_cost,
        "states between order and disorder",
        "is unstable with a part of its order",
        is_basic=True,
    ),
    SOLUTE.rstrip("-"): JobKind(
        lambda *_: {},
        lambda _, job: partial(run_with_solute, kind=job.kind),
        _estimate_state_cost,
        "tests of solubility",
        "is unstable with dissolved {}",
    ),
    COMPOSITION: JobKind(
        _read_composition_start,
        lambda *_: run_at_composition,
        _estimate_state_cost,
        "states at other compositions",
        "is unstable with swaps of its composition",
    ),
    VACANCY: JobKind(
        _read_vacancy_start,
        lambda *_: run_vacancy,
        _estimate_state_cost,
        "vacancies",
        "is unstable with a vacancy",
    ),
    PATHS: JobKind(
        _read_path_start,
        lambda _, job: partial(run_paths, kind=job.kind),
        _estimate_state_cost,
        "path integrals",
        "is unstable with quantum nuclei",
    ),
    LINK: JobKind(
        _read_link_start,
        lambda *_: run_link,  # it also takes the surrogate, which `SurrogateRunner` has
        _estimate_state_cost,
        "links",
        "is unstable in the link to the potential",
    ),
    MEMBER: JobKind(
        _read_member_start,
        _choose_member_runner,  # `SurrogateRunner` adds its surrogate
        _estimate_member_cost,
        "runs of far members",
        "is unstable with member {}",
    ),
}
