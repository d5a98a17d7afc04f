"""Execution of `quorum phases`: rounds of jobs, shared out among groups of MPI ranks.

Every round is planned from the files alone. So a run that was stopped, killed or given a smaller
error goes on with what it has.
"""

from __future__ import annotations

import contextlib
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from ...base.checks import nearest
from ...base.files import STOPPED, OutOfTime, sha256_of
from ...base.progress_log import Listener, listening, logger
from ...base.rank_groups import Groups, estimate_gain
from ...diagram.output.files import write_csv, write_tables
from ...errors import QuorumError
from ...lammps.box import Spares
from ...lammps.potential import ForceField
from ..blocks.store import Block, Store
from ..fit.fitted_diagram import FittedDiagram, KnownFits
from ..fit.phase_runs import PhaseRuns
from ..output.report import first_pass, list_box_warnings
from ..planning.ends import describe_melting
from ..planning.evidence import Evidence
from ..planning.jobs import Job
from ..planning.links import fails_check
from ..planning.rules import Scope, Voice, decide, move_range_to_ends
from ..planning.spread import deal_round
from ..sampling.box import JobContext, StoppedError
from ..sampling.link_run import LINK
from ..system.adopted import write_adopted
from ..system.choices import Choices, read_choices, write_choices
from ..system.facts import FACTS
from ..system.input import has_surrogate, read_phases
from ..system.system import System
from .cost import STEP_S, TURN_S, advise_surrogate, estimate_atom_times_s, estimate_cost
from .crashes import run_despite_crashes
from .events import Events
from .preparation import KnownFacts, checked, find_phases
from .progress import PassProgress, list_later_links, list_later_work, measure_link, measure_work
from .runner import JobRunner, LammpsRunner

_CLOCK_STEPS = 50  # between two looks at the clock


@dataclass
class _Memory:
    """The state that a command keeps when it begins again with other choices."""

    facts: KnownFacts = field(default_factory=dict)
    told: set[tuple[str, float]] = field(default_factory=set)  # crystal and x of printed meltings
    progress: PassProgress = field(default_factory=PassProgress)
    blocks: dict[Path, Block] = field(default_factory=dict)
    is_first_pass: bool = True
    diagram: FittedDiagram | None = None  # the latest one after a whole pass


class Workflow(Groups):
    """The jobs of a phases.toml on the ranks of `world`. Its first rank plans them."""

    def __init__(
        self,
        system: System,
        potential: ForceField,
        facts: dict[str, dict[str, Any]],
        world: Any,
        began: float | None,
        after_pass: Callable[[FittedDiagram], None],
        memory: _Memory,
        runner: JobRunner,
    ) -> None:
        self.system = system
        self.potential = potential
        self.facts = facts
        file, name = system.file, Path(system.file.path).name
        own = {name: sha256_of(file.place(name))}
        self.contexts = {
            phase.name: JobContext(system, potential, Store(system, phase, memory.blocks), None)
            for phase in (*system.phases, *system.untried)
        }
        n_atoms = max(context.store.phase.n_atoms for context in self.contexts.values())
        super().__init__(
            file, world, potential.files | own, began, potential.count_most_ranks(n_atoms)
        )
        # the groups for each number of ranks that a job may get
        self.group_counts = {size: len(groups) for size, groups in self.layouts.items()}
        self.ranks_per_job = min(self.layouts)  # in the present round
        self._since, self._unseen = time.monotonic(), 0
        self._memory = memory
        self._runner = runner
        self._spares = Spares()
        self._progress = memory.progress
        self._events = Events(system)
        self._after_pass = after_pass
        self._fits: KnownFits = {}
        self._last_jobs: list[Job] = []  # of the last round
        self._has_run = False
        self._awaits_plan = False  # a refit may follow, which would discard this group's next jobs
        self._has_news = False  # the last plan has found new results
        self._evidence: Evidence | None = None  # of the last plan
        self._candidates: list[PhaseRuns] = []  # once their estimates have begun
        self.choices: Choices | None = None  # other ones, for which the run has ended

    def run(self, only: str | None) -> int:
        names = [phase.name for phase in self.system.phases if only in (None, phase.name)]
        with contextlib.ExitStack() as stack:
            stack.enter_context(self.stop)
            stack.enter_context(self._spares)
            all_runs = []
            if self.world.rank == 0:
                for name in names:
                    store = self.contexts[name].store
                    stack.enter_context(store.lock())
                    store.facts(self.system.fixed(self.potential, store.phase))
                write_choices(self.system.file.folder, self.system.choices)
                for name in names:
                    store = self.contexts[name].store
                    facts = self.facts[name]
                    kept = {key: facts[key] for key in facts if key not in (STEP_S, TURN_S)}
                    store.write_facts(self.system.fixed(self.potential, store.phase) | kept)
                all_runs = [PhaseRuns(self.system, self.contexts[name].store) for name in names]
            code = self._run_rounds(all_runs, only)
            if self._memory.diagram and (code or not self.choices):
                write_tables(self._memory.diagram, self.system.file.folder)
        return code

    def _run_rounds(self, all_runs: list[PhaseRuns], only: str | None) -> int:
        while any(hands := self.world.bcast(self._deal(all_runs, only) if all_runs else None)):
            if not self._run_round(hands):
                return STOPPED
        self.choices = self.world.bcast(self.choices)
        # the workflow for those choices would not know of a signal that came while they were made
        return STOPPED if self.choices and self.stop.due(self.world, 0.0) else 0

    def _deal(self, all_runs: list[PhaseRuns], only: str | None) -> list[list[Job]]:
        """The jobs of the next round for each group."""
        self._has_news = False
        for job in self._last_jobs:
            self.contexts[job.phase].store.relist(job.kind, job.state)
        jobs = self._plan(all_runs, only)
        by_name = {runs.phase.name: runs for runs in (*all_runs, *self._candidates)}
        self.ranks_per_job, hands = deal_round(jobs, by_name, self.potential, self.group_counts)
        self._last_jobs = [job for hand in hands for job in hand]
        if self._has_news and (jobs or (self.choices and self._has_run)):
            self._after_pass(
                FittedDiagram(self.system, self.potential, all_runs, False, self._fits)
            )
        if jobs:
            self._has_run = True
            self._begin_progress(all_runs, by_name, self._last_jobs, hands[0])
        return hands

    def _begin_progress(
        self,
        all_runs: list[PhaseRuns],
        by_name: dict[str, PhaseRuns],
        jobs: Sequence[Job],
        own_jobs: Sequence[Job],
    ) -> None:
        """Give the progress bar the jobs of a round, and the work that is known to follow."""
        times_s = estimate_atom_times_s(self.system, self.facts)
        hand = [
            measure_link(by_name[job.phase].phase, job.lengths[0], times_s)
            if job.kind == LINK
            else measure_work(job, by_name[job.phase])
            for job in own_jobs
        ]
        later = [work for runs in all_runs for work in list_later_work(runs, jobs)]
        later += list_later_links(self.system, [*by_name.values()], jobs, times_s)
        title = first_pass(all_runs) if self._memory.is_first_pass else "further runs"
        gain = estimate_gain(self.ranks_per_job)
        hand = [work._replace(cost=work.cost / gain) for work in hand]
        n_at_once = round(gain * self.group_counts[self.ranks_per_job])
        self._progress.begin_round(title, hand, later, n_at_once)

    def _run_round(self, hands: list[list[Job]]) -> bool:
        """Run this group's jobs. They see only the blocks that the plan has seen.

        So no result depends on which job ends first.
        """
        names = {job.phase for job in self._last_jobs}
        listings = {name: self.contexts[name].store.listing for name in names}
        self.ranks_per_job, listings = self.world.bcast((self.ranks_per_job, listings))
        for name, listing in listings.items():
            self.contexts[name].store.listing = listing
        self.regroup(self.ranks_per_job)
        self._awaits_plan = False
        return self.run_own([*hands, []][self.number], self._run_job)

    def _plan(self, all_runs: list[PhaseRuns], only: str | None) -> Sequence[Job]:
        """Return the jobs of the next round. Without any, the run ends or has other `choices`."""
        evidence = self._gather_evidence(all_runs, only)
        is_new = not evidence.idle_rules
        outcome = decide(evidence)
        if is_new and move_range_to_ends in (*evidence.idle_rules, outcome and outcome[0].propose):
            self._tell_first_meltings(evidence)
        if is_new and not only and (outcome is None or outcome[0].scope is Scope.DIAGRAM):
            self._end_pass(evidence.diagram)
        if outcome is None:
            return []
        rule, decision = outcome
        if decision.message and rule.voice is Voice.TERMINAL:
            logger.info(decision.message)
        elif rule.voice is Voice.LOG:
            self._events.log(decision.message)
        self.choices = decision.choices
        if self.choices:  # all ranks read these files when they begin again
            write_adopted(self.system.file.folder, self.choices.adopted)
        jobs = decision.jobs
        if decision.opens_candidates:
            self._open_candidates()
            jobs = self._plan(all_runs, only)
        if jobs and is_new and self._has_news:
            write_csv(evidence.diagram, self.system.file.folder)
        return jobs

    def _gather_evidence(self, all_runs: list[PhaseRuns], only: str | None) -> Evidence:
        """Read the blocks of the last round. Those of candidates change no other phase."""
        if self._evidence and self._candidates:
            self._candidates = [PhaseRuns(self.system, runs.store) for runs in self._candidates]
            self._evidence.candidates = self._candidates
            return self._evidence
        changed = {job.phase for job in self._last_jobs}
        for runs in (runs for runs in all_runs if runs.phase.name in changed):
            runs.update()
            self._fits.pop(runs, None)
        # an expensive potential gets many ranks for each job, before it gets many jobs at a time
        sizes = self.group_counts
        n_groups = sizes[min(sizes) if has_surrogate(self.system.file) else max(sizes)]
        self._evidence = Evidence(
            self.system, self.potential, all_runs, self._fits, n_groups, bool(only)
        )
        return self._evidence

    def _end_pass(self, diagram: FittedDiagram) -> None:
        self._memory.is_first_pass = False
        self._memory.diagram = diagram
        self._has_news = True
        self._progress.end_pass()

    def _tell_first_meltings(self, evidence: Evidence) -> None:
        """Print each melting point at the ends of a T–x diagram once, if this command has run."""
        origin = "by the surrogate, " if has_surrogate(self.system.file) else ""
        for melting in evidence.first_meltings or ():
            key = melting.crystal.name, melting.fraction
            if self._has_run and key not in self._memory.told:
                self._memory.told.add(key)
                logger.info(origin + describe_melting(melting))

    def _open_candidates(self) -> None:
        """Give the folders of the untried candidates their facts, and read their runs."""
        known = self.facts[self.system.phases[0].name]
        keys = sorted(known.keys() & {"masses_Da", "is_eam", "n_members"})
        for phase in self.system.untried:
            store = self.contexts[phase.name].store
            fixed = self.system.fixed(self.potential, phase)
            store.facts(fixed)
            with store.lock():
                store.write_facts(fixed | {key: known[key] for key in keys})
            self._candidates.append(PhaseRuns(self.system, store))

    def _run_job(self, job: Job) -> bool:
        """Run and keep the blocks of a job; False if it was stopped."""
        if self._awaits_plan:
            return True
        own = {"comm": self.group, "after_steps": self._after_steps, "spares": self._spares}
        context = replace(self.contexts[job.phase], **own)
        blocks = run_despite_crashes(self._runner, context, job, self.facts.get(job.phase, {}))
        output = Store(self.system, context.store.phase)  # the one that jobs read stays as it is
        self._since = time.monotonic()
        try:
            for number, block in enumerate(blocks, job.number):
                if self.root:
                    output.write(job.kind, job.state, number, block)
                    self._events.note(context.store.phase, job, block)
                if job.kind == LINK:
                    has_failed = fails_check(output.phase, job.state, block)
                    self._awaits_plan = self.group.bcast(has_failed)
                if block["change"]:
                    break
                self._since = time.monotonic()
        except StoppedError:
            return False
        self._progress.finish_job()
        return True

    def _after_steps(self, n: int) -> None:
        self._progress.advance(n)
        self._unseen += n
        if self._unseen >= _CLOCK_STEPS or not n:  # steps of a pair potential do not count
            if self.must_stop(self._since):
                raise StoppedError
            self._since, self._unseen = time.monotonic(), 0


def run(
    path: str,
    world: Any,
    *,
    only: str | None = None,
    report: Listener = lambda _: None,
    began: float | None = None,
    after_pass: Callable[[], None] = lambda: None,
) -> int:
    """Run phases.toml until its goals are met, as `quorum phases` does; `analyse` has the results.

    Args:
        path: the input file.
        world: mpi4py communicator, `MPI.COMM_WORLD`; all its ranks call this.
        only: name or number of one phase, whose states and anchors are run once.
        report: called with a sentence whenever there is news.
        began: start of the batch job, by time.monotonic; by default now.
        after_pass: called on the first rank if `analyse` has new results and more runs follow.

    Returns:
        0 if nothing is left to run, 3 if a signal or the time limit came first.

    Raises:
        QuorumError: on one rank or several; the caller must end the others (MPI_Abort).
    """
    if has_surrogate(read_phases(str(path))):
        advice = "call `quorum_md.phase_diagram` with this file, or run `quorum phases`"
        raise QuorumError(f"{path}: has a surrogate, which this function does not fit; {advice}")
    with listening(report):
        return run_with(
            LammpsRunner(),
            path,
            world,
            only=only,
            began=began,
            after_pass=lambda _: after_pass(),
        )


def run_with(
    runner: JobRunner,
    path: str,
    world: Any,
    *,
    only: str | None = None,
    began: float | None = None,
    after_pass: Callable[[FittedDiagram], None] = lambda _: None,
) -> int:
    """Run phases.toml as `run` does, with the blocks of a runner; `after_pass` gets the results."""
    file = read_phases(str(path))
    began = time.monotonic() if began is None else began
    try:
        file = find_phases(file, world, began)
    except OutOfTime:
        return STOPPED
    names = [name for name, table in file.settings.phases.items() if not table.candidate]
    if only is not None and only not in names:
        if not only.isdecimal() or int(only) >= len(names):
            raise QuorumError(f'--only: there is no phase "{only}"; {nearest(only, names)}')
        only = names[int(only)]
    choices: Choices | None = world.bcast(read_choices(file.folder) if world.rank == 0 else None)
    if only and choices and not choices.is_near_hull:  # one phase alone does not know the hull
        table = replace(file.settings.run, states="all")
        file = replace(file, settings=replace(file.settings, run=table))
    is_first_start = world.rank == 0
    home = Path.cwd()
    memory = _Memory()

    def after_pass_at_home(diagram: FittedDiagram) -> None:
        with contextlib.chdir(home):
            after_pass(diagram)

    try:
        while choices is not None:
            system, potential, facts = checked(runner, file, choices, world, memory.facts)
            if only in system.hosts:
                if world.rank == 0:
                    logger.info(
                        f"{system.hosts[only]} includes {only}, which has no runs of its own"
                    )
                return 0
            lines = *potential.describe_files(), *list_box_warnings(system)
            if not (has_surrogate(file) or any(file.folder.glob(f"*/{FACTS}"))):
                lines += (*advise_surrogate(estimate_cost(system, potential, facts)),)
            for line in lines if is_first_start else ():
                logger.info(line)
            is_first_start = False
            if system.choices.middles_K != choices.middles_K and world.rank == 0:
                logger.info("beginning from {:g} to {:g} K".format(*system.temperatures_K))
            with contextlib.chdir(file.root):  # paths in scripts are relative to phases.toml
                workflow = Workflow(
                    system,
                    potential,
                    facts,
                    world,
                    began,
                    after_pass_at_home,
                    memory,
                    runner,
                )
                if code := workflow.run(only):
                    return code
            choices = workflow.choices
    finally:
        memory.progress.end_pass()
    return 0
