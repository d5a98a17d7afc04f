"""Execution of `quorum pin prepare | run`: jobs, shared out among groups of MPI ranks.

Finished work is on disk and is not repeated: a run that was stopped, killed or extended continues.
"""

from __future__ import annotations

import contextlib
import json
import time
import zlib
from collections.abc import Callable
from dataclasses import replace
from typing import Any

import numpy as np
from ase import Atoms

from ..base.checks import nearest
from ..base.crashes import crash_as_error
from ..base.files import STOPPED, GrowingFile, OutOfTime, write_atomically
from ..base.progress_log import Listener, listening, logger
from ..base.rank_groups import Groups, choose_ranks_per_job, split_alone, wait_for_all
from ..errors import QuorumError, progress
from ..units import thermal_energy_eV
from . import report as analysis
from .as_phases import find_crystal
from .bias import HEAD, choose_bias, choose_center, has_frozen, two_phases
from .bulk import bulk
from .crystal import set_composition
from .first_guess import guess_melting_K
from .forecast import check_before_pinning, list_warnings
from .goal import advance
from .input import PinFile, read_pin
from .ipi_with_lammps import choose_engine
from .jobs import (
    COLUMNS,
    ROW,
    SERIES,
    TEMPERATURES,
    Checkpoint,
    Job,
    JobFolder,
    Planned,
    Stage,
    is_of_earlier_release,
    name_wall_columns,
    planned_jobs,
    read_job,
    temperatures,
)
from .melting import point
from .plan import MeltPlan, Plan
from .prepare import RELEASE, Ready, check_plugin, count_most_ranks, prepare_input, stages
from .unchanged import check_folder, check_unchanged, fixed_settings

PREPARED = "prepared.dat"
_NEAR = 0.005  # default relative tolerance of "find"
# a crystal that does not melt is heated further by this factor, at most so many times
_REHEAT_FACTOR, _MOST_REHEATS = 1.3, 4
_RETRIED = {"froze", "melted", "registry", "collapse"}  # refusals that a new melt may cure
_FROZEN = "the melt has frozen"
_CRASHED = (
    "LAMMPS has crashed, as when an atom flies off; finished blocks are kept, so resume with the "
    "same command, and if it crashes again, start anew with a shorter timestep, a lower melt_K or "
    "another potential"
)


class _JobRun:
    """A job on the ranks of a group, from a checkpoint on.

    Every block starts from the file of the previous one, so that interruptions change nothing.
    """

    def __init__(self, workflow: Workflow, folder: JobFolder, at: Checkpoint) -> None:
        """Set up the stages, first structure and engine of a job that continues from `at`.

        A pinned job takes its bias from job.json, or else chooses it from its bulk runs, which
        raises `QuorumError` if these rule out a pinned run. All ranks of the group must call this.
        """
        self.workflow, self.folder, self.at = workflow, folder, at
        job, settings = folder.job, workflow.settings
        bulk = workflow.bulk(job)
        kappa, center = None, None
        side = 0
        if job.kind == "pinned":
            stored = folder.content() if workflow.root else {}
            kappa, center = stored.get("kappa_eV"), stored.get("center")
            if workflow.root and center is None:
                kappa, center, _ = choose_bias(workflow.ready, bulk, job.factor)
                workflow._check_before(job, kappa, center, starts=True)
            kappa, center, side = workflow.group.bcast((kappa, center, stored.get("side", 0)))
            self._q_ends = sorted(float(phase["q"].mean()) for phase in bulk)
        self.stages = stages(workflow.ready, job, kappa or 0.0, center or 0.0)
        self.atoms = self._start(bulk)
        symbols = np.array(self.atoms.symbols)
        self.about = {  # content of job.json, except for what the engine reports
            **workflow.fixed(job),
            "cubic": workflow.ready.box.cubic,
            "is_alloy": bool(settings.crystal.composition),
            "kind": job.kind,
            "temperature_K": job.temperature_K,
            "counts": {e: int((symbols == e).sum()) for e in settings.potential.elements},
            "kappa_eV": kappa,
            "center": center,
            "liquid_fraction": job.fraction,
            "control": f"kappa{job.factor:g}x" if job.factor != 1.0 else None,
            "steps": self.stages[-1].steps,
            "seed": settings.run.seeds[job.number],
        }
        if side:
            self.about["side"] = side
        variable, group = workflow.ready.variable, workflow.group
        if not is_of_earlier_release(workflow.file.folder):
            self.about["walls"] = [str(wall) for wall in variable.walls]
        engine = choose_engine(workflow.file)
        self.engine = engine(workflow.file, variable, group, folder.path, job.name)

    def _start(self, bulk: list[Job]) -> Atoms:
        """Return the structure from which the job starts, with the composition of its melt.

        It is the perfect crystal. For a pinned job, `bulk` has the bulk solid and liquid, which
        give the edges and the stretch of the part that will melt; other jobs ignore it.
        """
        job, box, settings = self.folder.job, self.workflow.ready.box, self.workflow.settings
        atoms, changed = box.atoms.copy(), slice(None)
        if job.kind == "pinned":
            atoms, changed = two_phases(box, bulk), slice(box.n_held, None)
        if job.fraction is not None:
            seed, elements = settings.run.seeds[job.number], settings.potential.elements
            set_composition(atoms, changed, elements[0], job.fraction, elements, seed)
        return atoms

    def run(self) -> bool:
        """Run all remaining stages; return False if a signal or the time limit comes first.

        A `QuorumError` during the stages marks the job as failed in job.json, and is raised again.
        """
        at, job, root = self.at, self.folder.job, self.workflow.root
        if root:
            GrowingFile(self.folder.path / SERIES, at.bytes)  # cuts off rows after the checkpoint
        if not at.state:
            at.state = f"state-000000{self.engine.suffix}"
            path = self.folder.path / at.state
            self.engine.begin(self.atoms, job.temperature_K, self._seed(0), path)
        total = sum(stage.steps for stage in self.stages)
        try:
            with progress(total, job.name, "steps", hidden=not root) as self.bar:
                while at.stage < len(self.stages):
                    if not self._block():
                        return False
        except QuorumError as error:
            if root and (content := self.folder.content()):
                self.folder.write({**content, "status": "failed", "reason": str(error)})
            raise
        finally:
            self.engine.close()
        if root:
            logger.info(f"{job.name}: {total} steps")
        return True

    def _seed(self, number: int) -> int:
        """Return a seed of velocities and noise that differs for each job, attempt and block.

        `number` is that of the block, counted from 1, or 0 for the first velocities.
        """
        name = zlib.crc32(self.folder.job.name.encode())
        sequence = np.random.SeedSequence([self.about["seed"], name, self.at.attempt, number])
        return int(sequence.generate_state(1)[0] % 900_000_000) + 1

    def _block(self) -> bool:
        """Run one block of the present stage, and write its rows and a checkpoint.

        Returns:
            False if a signal or the time limit has come and the job is not yet finished.
        """
        at = self.at
        job_path = self.folder.path
        workflow = self.workflow
        stage, run = self.stages[at.stage], workflow.settings.run
        n_reheats = at.hotter
        if stage.order is not None and self.about["kind"] == "liquid":
            # a melt that has frozen in an earlier attempt may have kept some of its order
            n_reheats += at.attempt
        stage = replace(stage, temperature_K=stage.temperature_K * _REHEAT_FACTOR**n_reheats)
        seed = self._seed(at.block + 1)
        first = at.done == 0
        n_members, timestep_fs = self.engine.open(stage, job_path / at.state, seed, first)
        if workflow.root:
            content = {
                **self.about,
                "interval_fs": run.interval_steps * timestep_fs,
                "timestep_fs": timestep_fs,
                "n_members": n_members,
                "status": "running",
                "attempt": at.attempt,
                "reason": None,
                "refused": at.refused,
            }
            if content != self.folder.content():
                self.folder.write(content)
        n_steps = min(run.block_steps, stage.steps - at.done)
        self.bar.update(sum(s.steps for s in self.stages[: at.stage]) + at.done - self.bar.n)
        rows, done, stopped = [], 0, False
        while done < n_steps and not stopped:
            start = time.monotonic()
            self.engine.advance(run.interval_steps)
            done += run.interval_steps
            if stage.recorded:
                time_fs = (at.done + done) * timestep_fs
                rows.append(f"{time_fs:.10g} {' '.join(f'{x:.12g}' for x in self.engine.row())}\n")
            self.bar.update(run.interval_steps)
            stopped = workflow.must_stop(start)
        if stage.recorded and workflow.root:
            found = [stretch.moved(at.done) for stretch in self.engine.departures()]
            if found and not at.departures:
                logger.info(f"warning: {self.folder.job.name}: {found[0].sentence}")
            at.departures += found
        at.block += 1
        at.done += done
        if at.done >= stage.steps:
            self._end_stage(stage)
        at.state = f"state-{at.block:06d}{self.engine.suffix}"
        self.engine.save(job_path / at.state)
        if workflow.root:
            about = self.about
            members = "".join(f" member_{k}_eV" for k in range(n_members))
            columns = *COLUMNS, *name_wall_columns(len(about.get("walls", ())))
            head = (
                f"# {about['kind']}, {about['temperature_K']:g} K, {about['pressure_GPa']:g} GPa; "
                f"q: {about['order_parameter']}\n"
                "# potential_eV is without the bias; pressures are those that the barostat sees\n"
                f"# {' '.join(columns)}{members}\n"
            )
            self.folder.finish_block(at, rows, head if stage.recorded else "")
        workflow.group.Barrier()
        return not stopped or at.stage == len(self.stages)

    def _end_stage(self, stage: Stage) -> None:
        """Move the checkpoint to the next stage, or repeat `stage` hotter if it has failed to melt.

        After the unbiased stage of a run with a goal, this also chooses the centre of the bias,
        unless [pin] gives one. `QuorumError` is raised if `_MOST_REHEATS` repetitions do not melt.
        """
        at = self.at
        order = stage.order
        q = 0.0
        at.done = 0
        if stage.name == RELEASE and self.workflow.settings.pin.center is None:
            self._choose_side(float(self.engine.row()[ROW.index("q")]))
        if order is not None:
            q = float(self.engine.row()[ROW.index("q")])
        if order is None or (q - order) * (stage.order_from - order) < 0:
            at.stage, at.hotter = at.stage + 1, 0
            return
        at.hotter += 1
        if at.hotter > _MOST_REHEATS:
            raise QuorumError(
                f"{self.folder.job.name}: not molten at {stage.temperature_K:.0f} K: Q is {q:.4g}, "
                f"expected beyond {order:.4g}; give a higher melt_K or more melt_steps"
            )

    def _choose_side(self, q: float) -> None:
        """Put the centre of the bias below the present Q, `q`, for even-numbered runs, else above.

        The runs thus start with too much and too little crystal, so that slow interfaces show. The
        centre and the side are stored in job.json, and the stages are rebuilt with that centre.
        """
        job, kappa_eV = self.folder.job, self.about["kappa_eV"]
        width = (thermal_energy_eV(job.temperature_K) / kappa_eV) ** 0.5
        center, side = choose_center(q, self._q_ends, width, self.atoms, (-1) ** job.number)
        self.about |= {"center": center, "side": side}
        self.stages = stages(self.workflow.ready, job, kappa_eV, center)
        if self.workflow.root:
            self.folder.write(self.folder.content() | self.about)


class Workflow(Groups):
    """The jobs of a pin.toml on the ranks of `world`, shared out among groups; see `run`."""

    def __init__(self, ready: Ready, world: Any, began: float | None = None) -> None:
        """Divide the ranks into groups for the jobs; raise `QuorumError` if the plugin is missing.

        Args:
            ready: the checked pin.toml, from `prepare_input`.
            world: the MPI communicator of all ranks.
            began: the start of the batch job by `time.monotonic`, for the time limit; None is now.
        """
        self.ready = ready
        self.file, self.settings = ready.file, ready.file.settings
        self._warnings: set[str] = set()  # those that have been reported
        check_plugin(ready)
        super().__init__(ready.file, world, ready.files(), began, count_most_ranks(ready))

    def run_job(self, job: Planned) -> bool:
        """Run or resume a job, with new attempts while it fails in a way that a new melt may cure.

        Returns:
            True if the job is done, even if refused; False if a signal or the time limit came
            first.
        """
        folder = JobFolder(self.file.folder, job)
        # lock before reading anything: another run might be changing the files
        lock = folder.lock() if self.root else contextlib.nullcontext()
        with lock, crash_as_error(QuorumError(f"{job.name}: {_CRASHED}")):
            status, at = self.group.bcast(self._look(folder) if self.root else None)
            if status == "done":
                return True
            while True:
                if not _JobRun(self, folder, at or Checkpoint()).run():
                    return False
                at = self.group.bcast(self._judge(folder) if self.root else None)
                if at is None:
                    return True

    def _look(self, folder: JobFolder) -> tuple[str, Checkpoint | None]:
        """Return a job's status and its checkpoint, which is None if it has not written one.

        A finished job that now needs more steps is returned as "running", with its checkpoint moved
        back into the last stage. `QuorumError` is raised if the job was begun with other input.
        """
        check_unchanged(self.ready, folder)
        # Add the fingerprint of the commands to a job that lacks it. Comments do not change it.
        content = folder.content()
        if content and "force_field" in self.ready.fixed.keys() - content:
            folder.write(content | {"force_field": self.ready.fixed["force_field"]})
        at = folder.checkpoint()
        plan = stages(self.ready, folder.job)
        # trust the checkpoint, not the status: an extension may have been killed in its first block
        if at is not None and at.stage == len(plan):
            done = folder.n_rows(at) * self.settings.run.interval_steps
            if done < plan[-1].steps:
                at.stage, at.done = at.stage - 1, done
                return "running", at
        return folder.status(), at

    def fixed(self, job: Planned) -> dict[str, Any]:
        """Return the entries of job.json that must not change during a job."""
        return fixed_settings(self.ready, job)

    def _judge(self, folder: JobFolder) -> Checkpoint | None:
        """Judge a job that has run all its stages, and record the outcome in job.json.

        While attempts are left, a bulk melt that has frozen starts again, and so does a pinned run
        with a refusal of a kind in `_RETRIED`. Any other job is marked as done, even if refused.

        Returns:
            The checkpoint of the new attempt, or None if the job is done.
        """
        content, job = folder.content(), folder.job
        attempt, refused = int(content["attempt"]), list(content["refused"])
        if job.kind == "pinned":
            melts = [x for x in planned_jobs(self.file) if x.kind == "liquid"]
            melts = [x for x in melts if x.temperature_K == job.temperature_K]
            places = [JobFolder(self.file.folder, x) for x in melts]
            done = [bulk(read_job(x.path)) for x in places if x.status() == "done"]
            solid, liquid = map(bulk, self.bulk(job))
            refusals = point([read_job(folder.path)], solid, liquid, done).runs[0].refused
            if refusals:
                reasons = "; ".join(refusal.evidence for refusal in refusals)
                logger.info(f"{job.name}: refused: {reasons}")
                kinds = [refusal.kind for refusal in refusals]
                refused.append({"attempt": attempt, "kinds": kinds, "evidence": reasons})
                if _RETRIED & set(kinds) and attempt + 1 < self.settings.run.attempts:
                    folder.write({**content, "status": "failed", "reason": reasons})
                    at = Checkpoint(attempt=attempt + 1, refused=refused)
                    folder.begin_again(at)
                    logger.info(f"{job.name}: starts again from the molten half")
                    return at
        elif job.kind == "liquid" and attempt + 1 < self.settings.run.attempts:
            if has_frozen(self.ready, read_job(folder.path)):
                refused.append({"attempt": attempt, "kinds": ["froze"], "evidence": _FROZEN})
                folder.write({**content, "status": "failed", "reason": _FROZEN})
                at = Checkpoint(attempt=attempt + 1, refused=refused)
                folder.begin_again(at)
                logger.info(f"{job.name}: {_FROZEN}; starts again from a hotter melt")
                return at
        folder.write({**content, "status": "done", "refused": refused})
        return None

    def bulk(self, job: Planned) -> list[Job]:
        """Read the bulk solid and the bulk liquid of a pinned job; other jobs get an empty list.

        Raises:
            QuorumError: one of the two is not done.
        """
        if job.kind != "pinned":
            return []
        solid = Planned("solid", job.temperature_K)
        liquid = Planned("liquid", job.temperature_K, fraction=job.fraction)
        folders = [JobFolder(self.file.folder, x) for x in (solid, liquid)]
        for folder in folders:
            if (status := folder.status()) != "done":
                raise QuorumError(f"{job.name}: needs {folder.job.name}, which is {status}; run it")
        return [read_job(folder.path) for folder in folders]

    def run(
        self, prepare: bool = False, after_round: Callable[[PinFile], bool] = lambda _: True
    ) -> int:
        """Run all unfinished jobs and return the exit code.

        Args:
            prepare: end when the bulk phases have run and the bias is chosen.
            after_round: see `run_file`.
        """
        with self.stop:
            if self.settings.has_goal:
                self._begin_goal()
            while True:
                jobs = planned_jobs(self.file)
                pinned = [job for job in jobs if job.kind == "pinned"]
                if not self._phase([job for job in jobs if job.kind != "pinned"]):
                    return STOPPED
                is_root = self.world.rank == 0
                refused = self.world.bcast(
                    self._choose(pinned, starts=not prepare) if is_root else None
                )
                if prepare:
                    return 0
                if not self._phase([j for j in pinned if replace(j, number=0) not in refused]):
                    return STOPPED
                if not after_round(self.file):
                    return STOPPED
                if not self.world.bcast(is_root and self._plan_more()):
                    return 0

    def _begin_goal(self) -> None:
        """Write goal.json with the first temperature, unless it already has one.

        That is guess_K or, without it, an estimate from superheating a small crystal. All ranks
        must call this.
        """
        alone = split_alone(self.world)
        if self.world.rank == 0 and not Plan.read(self.file.folder).melts:
            known = self.settings.state.first_K
            kelvin = known[0] if known else guess_melting_K(self.file, self.ready.box, alone)
            logger.info(f"beginning at {kelvin:g} K")
            first = MeltPlan(None, (kelvin,), (self.settings.run.production_steps,))
            Plan([first], self.settings.goal.error_K).write(self.file.folder)
        wait_for_all(self.world)

    def _plan_more(self) -> bool:
        """Analyse the results so far and plan further jobs; return whether there are any.

        A run with a goal updates goal.json, and one with temperatures_K = "find" may add to
        temperatures.json. A run with a list of temperatures never gets further jobs.
        """
        if not self.settings.has_goal:
            return self.settings.state.temperatures_K == "find" and self._add_newton_temperature()
        plan = replace(Plan.read(self.file.folder), error_K=self.settings.goal.error_K)
        has_more = advance(plan, self.settings, analysis.analyse(self.file.folder))
        plan.write(self.file.folder)
        return has_more

    def only(self, name: str) -> int:
        """Run one job, by name or by its number in `list_jobs`; return the exit code."""
        known = {job.name: job for job in planned_jobs(self.file)}
        if name.isdecimal() and int(name) < len(known):
            name = list(known)[int(name)]
        if name not in known:
            raise QuorumError(f'pin: there is no job "{name}"; {nearest(name, known)}')
        with self.stop:
            return 0 if self._phase([known[name]]) else STOPPED

    def _phase(self, jobs: list[Planned]) -> bool:
        """Run jobs in turns on the groups of ranks, regrouping these first if their size is free.

        Returns:
            False if a signal or the time limit came before the jobs were done.
        """
        if len(self.layouts) > 1:
            jobs, n_left = self.world.bcast(
                self._sort_by_status(jobs) if self.world.rank == 0 else None
            )
            self.regroup(choose_ranks_per_job(self.layouts, n_left))
        # round robin: solids and liquids of one temperature go to different groups
        return self.share(jobs, self.run_job)

    def _sort_by_status(self, jobs: list[Planned]) -> tuple[list[Planned], int]:
        """Return the jobs with the unfinished ones first, and the number of unfinished ones.

        If all jobs are done, the number is that of all jobs.
        """
        left = [job for job in jobs if JobFolder(self.file.folder, job).status() != "done"]
        return [*left, *(job for job in jobs if job not in left)], len(left or jobs)

    def _choose(self, pinned: list[Planned], *, starts: bool) -> list[Planned]:
        """Choose the bias for each state of the `pinned` jobs, and list them in prepared.dat.

        Args:
            starts: whether the pinned runs start now, which makes `check_before_pinning` stricter.

        Returns:
            The jobs of the first seed that get no bias. No seed of their states is then run.

        Raises:
            QuorumError: no job gets a bias, and the run has no goal.
        """
        lines = [f"# {self.ready.variable.text}", HEAD]
        refused: dict[Planned, QuorumError] = {}
        jobs = [job for job in pinned if not job.number]
        for job in jobs:
            try:
                kappa_eV, center, row = choose_bias(self.ready, self.bulk(job), job.factor)
                self._check_before(job, kappa_eV, center, starts=starts)
                lines.append(row)
            except QuorumError as error:
                refused[job] = error
                lines.append(f"# left out: {job.name}: {error}")
        if refused and len(refused) == len(jobs) and not self.settings.has_goal:
            raise refused[jobs[0]]
        text = "\n".join(lines) + "\n"
        path = self.file.folder / PREPARED
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            write_atomically(path, text)
            logger.info(text)
        return list(refused)

    def _check_before(self, job: Planned, kappa_eV: float, center: float, *, starts: bool) -> None:
        """Check the bulk runs of a pinned job that is not yet done, for signs that it will fail.

        `check_before_pinning` raises `QuorumError` if the run cannot pass. Other findings are
        logged as warnings, each only once.

        Args:
            kappa_eV: κ of the bias κ/2 (Q − a)², in eV per square of Q.
            center: the centre a of that bias.
            starts: whether the job starts now, which makes the check stricter.
        """
        if JobFolder(self.file.folder, job).status() == "done":
            return
        phases = self.bulk(job)
        check_before_pinning(self.file, phases, kappa_eV, starts=starts)
        for sentence in list_warnings(self.ready.variable, phases, kappa_eV, center):
            if sentence not in self._warnings:
                self._warnings.add(sentence)
                logger.info(f"warning: {job.name}: {sentence}")

    def _add_newton_temperature(self) -> bool:
        """Add the next temperature of the search "find" to temperatures.json.

        Returns:
            False if none is added: the melting point lies among the temperatures so far and near
            one of them, no temperature can be chosen, or at_most of [state] is reached.
        """
        state, known_K = self.settings.state, temperatures(self.file)
        next_K = analysis.analyse(self.file.folder).next_temperature_K()
        if next_K is None:
            logger.info("no further temperature can be chosen; see pin analyse")
            return False
        next_K = round(next_K, 1)
        near = min(abs(next_K - T) for T in known_K) <= (state.tolerance_K or _NEAR * next_K)
        if near and min(known_K) <= next_K <= max(known_K):
            return False
        if len(known_K) >= state.at_most:
            logger.info(f"at_most = {state.at_most} are done, the next would be {next_K:g} K")
            return False
        logger.info(f"next temperature {next_K:g} K")
        content = json.dumps(sorted([*known_K, next_K])) + "\n"
        write_atomically(self.file.folder / TEMPERATURES, content)
        return True


def run(
    path: str,
    world: Any,
    *,
    prepare: bool = False,
    only: str | None = None,
    report: Listener = lambda _: None,
    began: float | None = None,
) -> int:
    """Run the jobs of pin.toml, as `quorum pin run` does; with `prepare`, only the bulk phases.

    Args:
        path: the input file, pin.toml.
        world: mpi4py communicator, `MPI.COMM_WORLD`; all its ranks call this.
        only: name of the one job to run, or its number.
        report: called with a sentence whenever there is news of a job.
        began: start of the batch job, by time.monotonic; by default now.

    Returns:
        0 if all is done, `STOPPED` if a signal or the time limit came first.

    Raises:
        QuorumError: on one rank or several; the caller must end the others (MPI_Abort).
    """
    file = read_pin(path)
    if file.settings.potential.surrogate:
        raise file.error("potential", "surrogate: needs its fit; start it with `quorum pin run`")
    with listening(report):
        return run_file(file, world, began, prepare=prepare, only=only)


def run_file(
    file: PinFile,
    world: Any,
    began: float | None,
    *,
    prepare: bool = False,
    only: str | None = None,
    after_round: Callable[[PinFile], bool] = lambda _: True,
) -> int:
    """Run the jobs of a pin.toml that has been read, and return the exit code as `run` does.

    The arguments `world`, `began` and `only` are those of `run`.

    Args:
        prepare: end when the bulk phases have run and the bias is chosen.
        after_round: called by all ranks whenever all jobs planned so far are done. If it returns
            False, the run stops.
    """
    crash = file.error("potential", "LAMMPS has crashed in its trial; check it with lmp alone")
    # paths in scripts begin in the folder of the run file
    with contextlib.chdir(file.root), crash_as_error(crash):
        try:
            file = find_crystal(file, file.folder, world, began or time.monotonic())
        except OutOfTime:
            return STOPPED
        # the first rank goes ahead, as it may write the files of the order parameter
        ready = [prepare_input(file)] if world.rank == 0 else []
        wait_for_all(world)
        workflow = Workflow(ready[0] if ready else prepare_input(file), world, began)
        if world.rank == 0:
            probed = check_folder(workflow.ready)
            probed.write(file.folder)
            for line in probed.probe.describe_files(file.root, file.settings.potential.model):
                logger.info(line)
        world.Barrier()
        return workflow.run(prepare, after_round) if only is None else workflow.only(only)
