"""The rounds that the real planner makes for some ranks, with the steps of their jobs."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from statistics import fmean
from typing import Any
from unittest.mock import patch

from quorum_md.base import rank_groups
from quorum_md.lammps.potential import ForceField
from quorum_md.phases.blocks.store import PAIR_TRIAL
from quorum_md.phases.execution import preparation
from quorum_md.phases.execution.cost import STEP_S
from quorum_md.phases.execution.workflow import Workflow
from quorum_md.phases.sampling.link_run import LINK
from quorum_md.phases.search import by_potential
from quorum_md.phases.system.input import has_surrogate

RANKS_OF_NODE = 128
Steps = tuple[str, int]  # the kind of the steps of a job, and their number times its atoms


@dataclass
class Rounds:
    """The course of a run. The jobs in which a surrogate meets its potential are left out."""

    hands: list[tuple[int, list[list[Steps]]]] = field(default_factory=list)  # with ranks per job
    checks: list[list[str]] = field(default_factory=list)  # the boxes that are tried at a time
    plan_s: float = 0.0  # processor time
    potential_s: float = 0.0  # for one atom, as the checks have timed it
    n_interim: int = 0  # reports before the last


def name_steps(flow: Workflow, job: Any) -> str:
    """Return the kind of the steps of a job; "" for a link."""
    phase = flow.contexts[job.phase].store.phase
    if has_surrogate(flow.system.file) and (job.kind == LINK or job.member is not None):
        return ""
    if job.kind == PAIR_TRIAL:
        return "trial"
    if job.is_by_pairs:
        return "pairs"
    if job.kind == "anchor":
        return "exchanges" if phase.needs_exchanges_at(job.state.fraction) else "plain"
    has_swaps = job.kind != "state" or phase.finds_order or phase.has_swaps_at(job.state.fraction)
    return "swaps" if has_swaps else "plain"


def count_steps(flow: Workflow, job: Any) -> Steps:
    """Return the steps that a job has made. They are fewer than planned if its phase changes."""
    store = flow.contexts[job.phase].store
    store.relist(job.kind, job.state)
    paths = store._paths(job.kind, job.state)
    own = (x for x in paths if job.number <= int(x.stem) < job.number + len(job.lengths))
    return name_steps(flow, job), store.phase.n_atoms * sum(
        int(store._block(x)["steps"]) for x in own
    )


@contextmanager
def watch_rounds(after_round: Callable[[dict[Any, Steps]], None] = len) -> Iterator[Rounds]:
    """Note the rounds of the runs within a block, on the first rank."""
    rounds = Rounds()
    run_round = Workflow._run_round
    deal = Workflow._deal
    check = preparation.check

    def run_and_note(flow: Workflow, hands: Any) -> bool:
        result = run_round(flow, hands)
        if flow.world.rank == 0:
            steps = {job: count_steps(flow, job) for hand in hands for job in hand}
            noted = [[steps[job] for job in hand if steps[job][0]] for hand in hands]
            rounds.hands.append((flow.ranks_per_job, [hand for hand in noted if hand]))
            after_round(steps)
        return result

    def deal_and_time(flow: Workflow, *arguments: Any) -> Any:
        report = flow._after_pass

        def report_and_count(diagram: Any) -> None:
            rounds.n_interim += 1
            rounds.plan_s += time.process_time()
            report(diagram)
            rounds.plan_s -= time.process_time()

        with patch.object(flow, "_after_pass", report_and_count):
            rounds.plan_s -= time.process_time()
            hands = deal(flow, *arguments)
            rounds.plan_s += time.process_time()
        return hands

    def check_and_note(*arguments: Any) -> Any:
        known = arguments[-1]
        before = {*known}
        facts = check(*arguments)
        rounds.checks.append([path.name for path in known.keys() - before])
        phases = arguments[1].phases
        rounds.potential_s = fmean(facts[x.name].get(STEP_S, 0.0) / x.n_atoms for x in phases)
        return facts

    with (
        patch.multiple(Workflow, _run_round=run_and_note, _deal=deal_and_time),
        patch.object(preparation, "check", check_and_note),
    ):
        yield rounds


@contextmanager
def pretend_ranks(n_ranks: int, is_divisible: bool) -> Iterator[None]:
    """Let one process plan for many ranks, and run all their jobs."""
    ranks = range(n_ranks)
    machines = [ranks[k : k + RANKS_OF_NODE] for k in ranks[::RANKS_OF_NODE]]

    def run_all(flow: Workflow, hands: Any) -> bool:
        finished = True
        for hand in hands:
            flow._awaits_plan = False
            finished &= all(map(flow._run_job, hand))
        return finished

    with (
        patch.object(rank_groups, "list_machines", lambda _: machines),
        patch.object(ForceField, "is_divisible", is_divisible),
        patch.object(by_potential, "FEWEST_CRYSTALS", n_ranks * by_potential.FEWEST_CRYSTALS),
        patch.object(Workflow, "_run_round", run_all),
    ):
        yield
