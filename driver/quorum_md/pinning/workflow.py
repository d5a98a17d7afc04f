"""Execution of `quorum pin prepare | run`: jobs, shared out among groups of MPI ranks.

What is done is on disk and is not done again: a run that was stopped, killed or extended goes on.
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

from ..checks import duration_s, nearest
from ..errors import QuorumError, progress
from ..files import STOPPED, GrowingFile, Stop, write_atomically, writing
from ..mpi import same_files
from .bulk import bulk
from .crystal import with_composition
from .engines import ENGINES
from .input import read_pin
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
    planned_jobs,
    read_job,
    temperatures,
)
from .melting import point
from .prepare import HEAD, Ready, check_plugin, choose_bias, make_ready, stages, two_phases

PREPARED = "prepared.dat"
_NEAR = 0.005  # of a temperature: "find" ends there if nothing else is said
# a crystal that withstands its superheating is heated by this factor, so often
_HOTTER, _AT_MOST = 1.3, 4
Tell = Callable[[str], None]
_AGAIN = {"froze", "melted", "registry", "collapse"}  # what another molten half may mend


class _JobRun:
    """A job on the ranks of a group, from a checkpoint on.

    Every block begins from the file of the one before it, so that interruptions change nothing.
    """

    def __init__(self, workflow: Workflow, folder: JobFolder, at: Checkpoint) -> None:
        self.workflow, self.folder, self.at = workflow, folder, at
        job, settings = folder.job, workflow.settings
        bulk, kappa, center = workflow.bulk(job), None, None
        if job.kind == "pinned":
            known = folder.content() if workflow.root else {}
            kappa, center = known.get("kappa_eV"), known.get("center")
            if workflow.root and center is None:
                kappa, center, _ = choose_bias(workflow.ready, bulk, job.factor)
            kappa, center = workflow.group.bcast((kappa, center))
        self.stages = stages(workflow.ready, job, kappa or 0.0, center or 0.0)
        self.atoms = self._start(bulk)
        symbols = np.array(self.atoms.symbols)
        self.about = {  # of job.json, but for what the engine knows
            **workflow.fixed(job),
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
        variable, group = workflow.ready.variable, workflow.group
        engine = ENGINES[settings.potential.engine]
        self.engine = engine(workflow.file, variable, group, folder.path, job.name)

    def _start(self, bulk: list[Job]) -> Atoms:
        job, box, settings = self.folder.job, self.workflow.ready.box, self.workflow.settings
        atoms, changed = box.atoms.copy(), slice(None)
        if job.kind == "pinned":
            atoms, changed = two_phases(box, bulk), slice(box.n_held, None)
        if job.fraction is not None:
            seed, elements = settings.run.seeds[job.number], settings.potential.elements
            with_composition(atoms, changed, elements[0], job.fraction, elements, seed)
        return atoms

    def run(self) -> bool:
        """Go on to the end; False if it was stopped before."""
        at, job, root = self.at, self.folder.job, self.workflow.root
        if root:
            GrowingFile(self.folder.path / SERIES, at.bytes)  # without rows that came later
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
            self.workflow.report(f"{job.name}: {total} steps")
        return True

    def _seed(self, number: int) -> int:
        """Seed of velocities and noise, another one for each job, attempt and block."""
        name = zlib.crc32(self.folder.job.name.encode())
        words = np.random.SeedSequence([self.about["seed"], name, self.at.attempt, number])
        return int(words.generate_state(1)[0] % 900_000_000) + 1

    def _block(self) -> bool:
        """Run some steps of a stage, and write a checkpoint."""
        at, place, workflow = self.at, self.folder.path, self.workflow
        stage, run = self.stages[at.stage], workflow.settings.run
        stage = replace(stage, temperature_K=stage.temperature_K * _HOTTER**at.hotter)
        seed, first = self._seed(at.block + 1), at.done == 0
        n_members, timestep_fs = self.engine.open(stage, place / at.state, seed, first)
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
        wanted = min(run.block_steps, stage.steps - at.done)
        self.bar.update(sum(s.steps for s in self.stages[: at.stage]) + at.done - self.bar.n)
        rows, done, stopped = [], 0, False
        while done < wanted and not stopped:
            start = time.monotonic()
            self.engine.advance(run.interval_steps)
            done += run.interval_steps
            if stage.recorded:
                time_fs = (at.done + done) * timestep_fs
                rows.append(f"{time_fs:.10g} {' '.join(f'{x:.12g}' for x in self.engine.row())}\n")
            self.bar.update(run.interval_steps)
            # no time for more than a checkpoint
            workflow.slowest_s = max(workflow.slowest_s, time.monotonic() - start)
            stopped = workflow.stop.due(workflow.group, 3 * workflow.slowest_s + 5.0)
        at.block += 1
        at.done += done
        if at.done >= stage.steps:
            self._end_stage(stage)
        at.state = f"state-{at.block:06d}{self.engine.suffix}"
        self.engine.save(place / at.state)
        if workflow.root:
            about, members = self.about, "".join(f" member_{k}_eV" for k in range(n_members))
            head = (
                f"# {about['kind']}, {about['temperature_K']:g} K, {about['pressure_GPa']:g} GPa; "
                f"q: {about['order_parameter']}\n"
                "# potential_eV is without the bias; pressures are those that the barostat sees\n"
                f"# {' '.join(COLUMNS)}{members}\n"
            )
            self.folder.finish_block(at, rows, head if stage.recorded else "")
        workflow.group.Barrier()
        return not stopped or at.stage == len(self.stages)

    def _end_stage(self, stage: Stage) -> None:
        """Go to the next stage, or to this one again, hotter."""
        at, order, q = self.at, stage.order, 0.0
        at.done = 0
        if order is not None:
            q = float(self.engine.row()[ROW.index("q")])
        if order is None or (q - order) * (stage.order_from - order) < 0:
            at.stage, at.hotter = at.stage + 1, 0
            return
        at.hotter += 1
        if at.hotter > _AT_MOST:
            raise QuorumError(
                f"{self.folder.job.name}: not molten at {stage.temperature_K:.0f} K: Q is {q:.4g}, "
                f"expected beyond {order:.4g}; give a higher melt_K or more melt_steps"
            )


class Workflow:
    """The jobs of a run.toml on the ranks of `world`, shared out among groups; see `run`."""

    def __init__(self, ready: Ready, world: Any, report: Tell, began: float | None = None) -> None:
        self.ready, self.world, self.report = ready, world, report
        self.file, self.settings = ready.file, ready.file.settings
        self.stop = Stop(duration_s("time_limit", self.settings.output.time_limit), began)
        self.slowest_s = 0.0  # of all rows
        check_plugin(ready)
        same_files(world, ready.files())
        ranks = self.settings.potential.ranks_per_job
        if world.size % ranks:
            text = f"ranks_per_job: {ranks} does not divide the {world.size} ranks"
            raise self.file.error("potential", text)
        self.n_groups, self.number = world.size // ranks, world.rank // ranks
        self.group = world.Split(self.number, world.rank) if world.size > 1 else world
        self.root = self.group.rank == 0
        with writing(self.file.folder, f"give another [output] folder in {self.file.path}"):
            self.file.folder.mkdir(parents=True, exist_ok=True)

    def run_job(self, job: Planned) -> bool:
        """Run a job, again if the analysis refuses it and there are attempts left."""
        folder = JobFolder(self.file.folder, job)
        # before anything is looked at, which another run might be changing
        with folder.lock() if self.root else contextlib.nullcontext():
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
        """Status of a job, and where it goes on: also one that is done, if it is to be longer."""
        content = folder.content()
        for key, asked in self.fixed(folder.job).items():
            known = content.get(key, asked)
            if isinstance(known, dict) and isinstance(asked, dict):
                asked = {name: asked.get(name) for name in known}  # an earlier version kept fewer
            if known != asked:
                raise QuorumError(
                    f"{folder.path}: was run with {key} {known}, but {self.file.path} says "
                    f"{asked}; change it back, or give another folder in [output]"
                )
        at, plan = folder.checkpoint(), stages(self.ready, folder.job)
        # by the checkpoint, whatever the status: an extension may have ended in its first block
        if at is not None and at.stage == len(plan):
            done = folder.n_rows(at) * self.settings.run.interval_steps
            if done < plan[-1].steps:
                at.stage, at.done = at.stage - 1, done
                return "running", at
        return folder.status(), at

    def fixed(self, job: Planned) -> dict[str, Any]:
        """What a job cannot change on its way."""
        if job.kind != "pinned":
            return self.ready.fixed
        pin = self.settings.pin
        given = {"kappa_eV": pin.kappa_eV and job.factor * pin.kappa_eV, "center": pin.center}
        return self.ready.fixed | {name: x for name, x in given.items() if x is not None}

    def _judge(self, folder: JobFolder) -> Checkpoint | None:
        """Judge a job that has ended: None if it is done, else where it begins again."""
        content, job = folder.content(), folder.job
        attempt, refused = int(content["attempt"]), list(content["refused"])
        if job.kind == "pinned":
            fractions = (None, *self.settings.liquid.fractions)
            melts = [Planned("liquid", job.temperature_K, fraction=x) for x in fractions]
            places = [JobFolder(self.file.folder, one) for one in melts]
            done = [bulk(read_job(one.path)) for one in places if one.status() == "done"]
            solid, liquid = map(bulk, self.bulk(job))
            found = point([read_job(folder.path)], solid, liquid, done).runs[0].refused
            if found:
                reasons = "; ".join(one.evidence for one in found)
                self.report(f"{job.name}: refused: {reasons}")
                kinds = [one.kind for one in found]
                refused.append({"attempt": attempt, "kinds": kinds, "evidence": reasons})
                if _AGAIN & set(kinds) and attempt + 1 < self.settings.run.attempts:
                    folder.write({**content, "status": "failed", "reason": reasons})
                    at = Checkpoint(attempt=attempt + 1, refused=refused)
                    folder.begin_again(at)
                    self.report(f"{job.name}: starts again from the molten half")
                    return at
        folder.write({**content, "status": "done", "refused": refused})
        return None

    def bulk(self, job: Planned) -> list[Job]:
        """Solid and liquid that a pinned job needs, both done."""
        if job.kind != "pinned":
            return []
        solid = Planned("solid", job.temperature_K)
        liquid = Planned("liquid", job.temperature_K, fraction=job.fraction)
        folders = [JobFolder(self.file.folder, one) for one in (solid, liquid)]
        for one in folders:
            if (status := one.status()) != "done":
                raise QuorumError(f"{job.name}: needs {one.job.name}, which is {status}; run it")
        return [read_job(one.path) for one in folders]

    def run(self, prepare: bool = False) -> int:
        """Run all unfinished jobs and return the exit code.

        Args:
            prepare: end when the bulk phases have run and the bias is chosen.
        """
        with self.stop:
            while True:
                jobs = planned_jobs(self.file)
                pinned = [job for job in jobs if job.kind == "pinned"]
                if not self._phase([job for job in jobs if job.kind != "pinned"]):
                    return STOPPED
                first = self.world.rank == 0
                refused = self.world.bcast(self._choose(pinned) if first else None)
                if prepare:
                    return 0
                if not self._phase([j for j in pinned if replace(j, number=0) not in refused]):
                    return STOPPED
                finds = self.settings.state.temperatures_K == "find" and first and self._newton()
                if not self.world.bcast(finds):
                    return 0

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
        """Run jobs, shared out; False if a signal or the time limit came first."""
        # equal jobs in turn: solids and liquids of one temperature go to different groups
        whole = all(self.run_job(job) for job in jobs[self.number :: self.n_groups])
        return bool(self.world.allreduce(int(not whole)) == 0)

    def _choose(self, pinned: list[Planned]) -> list[Planned]:
        """Write the table of biases; jobs of the first seed for which none can be chosen."""
        lines = [f"# {self.ready.variable.text}", HEAD]
        refused: dict[Planned, QuorumError] = {}
        wanted = [job for job in pinned if not job.number]
        for job in wanted:
            try:
                lines.append(choose_bias(self.ready, self.bulk(job), job.factor)[2])
            except QuorumError as error:
                refused[job] = error
                lines.append(f"# left out: {job.name}: {error}")
        if refused and len(refused) == len(wanted):
            raise refused[wanted[0]]
        text = "\n".join(lines) + "\n"
        path = self.file.folder / PREPARED
        if not path.exists() or path.read_text(encoding="utf-8") != text:
            write_atomically(path, text)
            self.report(text)
        return list(refused)

    def _newton(self) -> bool:
        """Choose another temperature; False if the melting point is found, or cannot be."""
        from .report import analyse

        state, known = self.settings.state, temperatures(self.file)
        kelvin = analyse(self.file.folder).next_temperature_K()
        if kelvin is None:
            self.report("no further temperature can be chosen; see pin analyse")
            return False
        kelvin = round(kelvin, 1)
        near = min(abs(kelvin - one) for one in known) <= (state.tolerance_K or _NEAR * kelvin)
        if near and min(known) <= kelvin <= max(known):
            return False
        if len(known) >= state.at_most:
            self.report(f"at_most = {state.at_most} are done, the next would be {kelvin:g} K")
            return False
        self.report(f"next temperature {kelvin:g} K")
        content = json.dumps(sorted([*known, kelvin])) + "\n"
        write_atomically(self.file.folder / TEMPERATURES, content)
        return True


def run(
    path: str,
    world: Any,
    *,
    prepare: bool = False,
    only: str | None = None,
    report: Tell = lambda _: None,
    began: float | None = None,
) -> int:
    """`quorum pin run` (or `prepare`) from Python.

    Args:
        path: of run.toml.
        world: mpi4py communicator, `MPI.COMM_WORLD`; all its ranks call this.
        only: name of the one job to run, or its number.
        report: called with sentences about jobs.
        began: when the batch job began, by time.monotonic; now by default.

    Returns:
        0 if all is done, `STOPPED` if a signal or the time limit came first.

    Raises:
        QuorumError: on one rank or several; the caller must end the others (MPI_Abort).
    """
    file = read_pin(path)
    with contextlib.chdir(file.root):  # scripts have paths of their own
        workflow = Workflow(make_ready(file), world, report, began)
        return workflow.run(prepare) if only is None else workflow.only(only)
