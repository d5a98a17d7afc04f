"""A pin.toml with a surrogate: that model pins, and links correct each bulk phase to the potential.

pin/links/surrogate/round-01/      labels and model, as for `quorum phases`
pin/links/round-01/melt/           the blocks of the links of that model
pin/liquid-1200.0K/link.json       their result, beside the surrogate's bulk run
"""

from __future__ import annotations

import contextlib
import math
import os
import time
from collections.abc import Sequence
from dataclasses import replace
from importlib.util import find_spec
from typing import Any

import numpy as np

from ...averages.melting import BEYOND
from ...base.files import STOPPED, OutOfTime, write_atomically
from ...base.progress_log import logger
from ...base.run_file import InputFile
from ...errors import QuorumError
from ...phases.blocks.store import Block, Store
from ...phases.execution.surrogate_runner import SurrogateRunner
from ...phases.fit.link.estimate import estimate_link, estimate_members
from ...phases.planning.jobs import Job
from ...phases.sampling.box import JobContext
from ...phases.sampling.lengths import count_full_steps
from ...phases.sampling.link_run import LEAST_STEPS, LINK
from ...phases.system.choices import read_choices
from ...phases.system.grid import State
from ...phases.system.input import PhasesFile
from ...phases.system.phase import Phase
from ...pinning import analyse, workflow
from ...pinning.as_phases import convert_to_phases, find_crystal
from ...pinning.goal import DEFAULT_ERROR
from ...pinning.input import PinFile, read_force_field, read_pin, unit_of
from ...pinning.jobs import JobFolder, Planned, planned_jobs
from ...pinning.links import BulkLink
from ...units import thermal_energy_eV
from ..common.loop import model_of
from .loop import SurrogateLoop

_FOLDER = "links"
_CRYSTAL, _MELT = "crystal", "melt"
_AROUND = 0.9, 1.1  # factors on the given temperatures, for the range of the labels
_BEYOND_MELTS = 0.08  # in x, for the same
_LINK_PART = 0.5  # of the goal, for the error of all links of a melt
_MOST_BLOCKS = 12  # of one link
_MOST_REFITS = 1


def run_pinning(
    path: str,
    world: Any,
    *,
    prepare: bool = False,
    only: str | None = None,
    began: float | None = None,
) -> int:
    """Run a pin.toml by the route that it asks for, as `pinning.run` does."""
    began = time.monotonic() if began is None else began
    file = read_pin(path)
    if not file.settings.potential.surrogate:
        return workflow.run_file(file, world, began, prepare=prepare, only=only)
    if only is not None:
        raise QuorumError(f"--only: {path} has a surrogate, which all jobs share; leave it out")
    if not find_spec("torch"):
        raise file.error("potential", "surrogate: its fit needs PyTorch; run `pip install torch`")
    try:
        file = find_crystal(file, file.folder, world, began)
    except OutOfTime:
        return STOPPED
    return _PinningLoop(file, world, began, prepare).run()


def _describe_phases(file: PinFile) -> PhasesFile:
    """Return the crystal and the melts of a pin.toml as the phases of a run with a surrogate."""
    settings = file.settings
    unit = unit_of(file)
    crystal = settings.crystal
    folder = file.folder / _FOLDER
    if crystal.file:
        table: dict[str, Any] = {"file": crystal.file}
    else:
        table = {key: getattr(crystal, key) for key in ("structure", "formula", "lattice_A", "c_A")}
    melt: dict[str, Any] = {"melt": unit.get_chemical_formula(empirical=True)}
    if fractions := settings.liquid.fractions:
        axis = settings.potential.elements[:2]
        counts = unit.symbols.formula.count()
        of_second = 1 - np.array([*fractions, counts.get(axis[0], 0) / len(unit)])
        ends = np.clip([of_second.min() - _BEYOND_MELTS, of_second.max() + _BEYOND_MELTS], 0, 1)
        melt = {"melt": "".join(axis), "fractions": ends.tolist()}
    tables: dict[str, Any] = {"potential": {"surrogate": True}}
    tables["phases"] = {_CRYSTAL: table, _MELT: melt}
    if kelvins := [*settings.state.first_K, *sum(settings.liquid.temperatures_K, ())]:
        ends_K = np.multiply([min(kelvins), max(kelvins)], _AROUND)
        tables["state"] = {"temperatures_K": ends_K.tolist()}
    return convert_to_phases(file, folder, **tables)


class _PinningLoop(SurrogateLoop):
    """Fits a surrogate until a first link of each phase passes, and then lets it pin."""

    def __init__(self, file: PinFile, world: Any, began: float, prepare: bool) -> None:
        super().__init__(_describe_phases(file), world, self._pin, began)
        self._pin_file = file
        self._began = began
        self._prepare = prepare
        self._fault = ""

    def _judge(self) -> None:
        if self._fault:
            self.rounds.fault = self._fault
            self.rounds.n_refits += 1
            self.rounds.write(self._input.folder)

    def _pin(self, runner: SurrogateRunner) -> int:
        """Check the surrogate and run all jobs with it; return the exit code."""
        file = self._write_input(runner)
        with contextlib.chdir(file.root):
            has_begun = any(JobFolder(file.folder, x).content() for x in planned_jobs(file))
            may_refit = self.rounds.n_refits < _MOST_REFITS and not has_begun
            self._fault = self._find_fault(file) if self._world.bcast(may_refit) else ""
        if self._fault:
            return 0
        options: dict[str, Any] = {"prepare": self._prepare, "after_round": self._link_all}
        return workflow.run_file(file, self._world, self._began, **options)

    def _write_input(self, runner: SurrogateRunner) -> PinFile:
        """Write the script of the surrogate, and return the run file that has it as potential."""
        file, surrogate = self._pin_file, runner.potential
        model = model_of(self.file.folder, self.rounds.n_fitted)
        path = model.with_name("in.surrogate")
        lines = read_force_field(file).lines
        kept = [" ".join(line.words) for line in lines if line.words[0] in ("mass", "timestep")]
        text = "\n".join([*surrogate.commands, *kept, "neighbor 1.0 bin", ""])
        if self._world.rank == 0:
            near = os.path.relpath(model.resolve(), file.root.resolve())
            write_atomically(path, text.replace(str(model.resolve()), near))
        self._world.Barrier()
        settings = file.settings
        table = replace(
            settings.potential,
            script=os.path.relpath(path, file.root),
            model="",
            device="cpu",
            arguments=(),
            timestep_fs=0.0,
            atom_style=surrogate.table.atom_style,
        )
        state = settings.state
        if not state.first_K:
            range_K = read_choices(self._input.folder).temperatures_K
            state = replace(state, guess_K=float(f"{np.sqrt(np.prod(range_K)):.3g}"))
        return replace(file, settings=replace(settings, potential=table, state=state))

    def _find_fault(self, file: PinFile) -> str:
        """Link the crystal and its melt at the first temperature; return the words for a fault."""
        kelvin = file.settings.state.first_K[0]
        links = self._share([(Planned(kind, kelvin), 1) for kind in ("solid", "liquid")])
        return next((f"a link fails: {link.fault}" for link in links if link.fault), "")

    def _link_all(self, file: PinFile) -> bool:
        """Link every bulk run, until the links leave room for the goal; False if it is stopped."""
        jobs = [job for job in planned_jobs(file) if job.kind != "pinned"]
        wanted = dict.fromkeys(jobs, 1)
        try:
            while wanted:
                links = self._share([*wanted.items()])
                if self._world.rank == 0:
                    for job, link in zip(wanted, links, strict=True):
                        link.write(JobFolder(file.folder, job).path)
                wanted = self._world.bcast(self._world.rank == 0 and self._plan_links(file, jobs))
        except OutOfTime:
            return False
        return True

    def _plan_links(self, file: PinFile, jobs: Sequence[Planned]) -> dict[Planned, int]:
        """Return the number of blocks for each link whose error is too large."""
        wanted = {}
        for branch in analyse(file.folder).branches:
            for point in branch.used if branch.melting else ():
                assert branch.melting is not None
                goal_K = file.settings.goal.error_K or DEFAULT_ERROR * branch.melting.mean
                excess = point.link_error_eV / (_LINK_PART * goal_K * branch.melting.slope_eV_K)
                is_near = abs(point.temperature_K / branch.melting.mean - 1) < BEYOND
                for job in (own for own in jobs if own.temperature_K == point.temperature_K):
                    n_done = len(self._open_store(job).blocks(LINK, self._find_state(job)))
                    n_blocks = min(math.ceil(n_done * excess**2), 3 * n_done, _MOST_BLOCKS)
                    if is_near and n_blocks > n_done:
                        wanted[job] = n_blocks
        return wanted

    def _share(self, tasks: Sequence[tuple[Planned, int]]) -> list[BulkLink]:
        """Let the ranks share links, each with its number of blocks; raises `OutOfTime`."""
        world = self._world
        own = {}
        with self._stop, contextlib.suppress(OutOfTime):
            for k in range(world.rank, len(tasks), world.size):
                own[k] = self._link(*tasks[k])
        links = {k: link for of_rank in world.allgather(own) for k, link in of_rank.items()}
        if len(links) < len(tasks):
            raise OutOfTime
        return [links[k] for k in range(len(tasks))]

    def _find_phase(self, job: Planned) -> Phase:
        name = _CRYSTAL if job.kind == "solid" else _MELT
        return next(phase for phase in self._system.phases if phase.name == name)

    def _find_state(self, job: Planned) -> State:
        fraction = self._find_phase(Planned("solid", 0)).fractions[0]
        if job.fraction is not None:
            is_first = self._system.axis[0] == self._pin_file.settings.potential.elements[0]
            fraction = 1 - job.fraction if is_first else job.fraction
        return State(job.temperature_K, self._system.pressures_GPa[0], fraction)

    def _open_store(self, job: Planned) -> Store:
        """Return the blocks of a job's phase. Each fit has a folder of its own for them."""
        settings = self._system.file.settings
        folder = os.path.join(settings.output.folder, f"round-{self.rounds.n_fitted:02d}")
        settings = replace(settings, output=replace(settings.output, folder=folder))
        file: InputFile[Any] = replace(self._system.file, settings=settings)
        return Store(replace(self._system, file=file), self._find_phase(job))

    def _link(self, job: Planned, n_blocks: int) -> BulkLink:
        """Run the blocks that the link of a bulk job lacks, and sum them up."""
        phase, state = self._find_phase(job), self._find_state(job)
        for kind, n_wanted, n_steps in (
            ("state", 1, count_full_steps(phase)),
            (LINK, n_blocks, LEAST_STEPS),
        ):
            store = self._open_store(job)
            while len(blocks := store.blocks(kind, state)) < n_wanted and not _find_change(blocks):
                if kind == LINK and not blocks:
                    logger.info(f"{job.name}: linking the surrogate to {self._potential.name}")
                options = self._alone, lambda _: self._stop.check()
                context = JobContext(self._system, self._potential, store, *options)
                task = Job(phase.name, kind, state, len(blocks), (n_steps,), n_steps)
                for block in self._runner.run_job(context, task, self._facts[phase.name]):
                    store.write(kind, state, len(blocks), block)
                store = self._open_store(job)
            if kind != LINK and (change := _find_change(blocks)):
                return BulkLink(0, phase.n_atoms, f"with the surrogate, {change}")
        return _sum_up(state, phase.n_atoms, blocks)


def _find_change(blocks: Sequence[Block]) -> str:
    return next((str(block["change"]) for block in blocks if block["change"]), "")


def _sum_up(state: State, n_atoms: int, blocks: Sequence[Block]) -> BulkLink:
    """Return the link of some blocks, of which the last may have left its phase."""
    n_evaluations = sum(int(block["steps"]) for block in blocks)
    good = [block for block in blocks if not block["change"]]
    if not good:
        return BulkLink(n_evaluations, n_atoms, _find_change(blocks))
    link = estimate_link(state, n_atoms, good)
    kT_eV = thermal_energy_eV(state.temperature_K)
    error_kT = math.hypot(link.free_energy_kT.error, link.bias_kT)
    found = BulkLink(
        n_evaluations,
        n_atoms,
        link.fault or (_find_change(blocks) if blocks[-1].get("is_refuted") else ""),
        True,
        kT_eV * link.free_energy_kT.value,
        kT_eV * error_kT,
        kT_eV * (link.free_energy_kT.value + link.entropy_k.value),
        kT_eV * math.hypot(error_kT, link.entropy_k.error),
        math.exp(link.log_volume.value),
        link.log_volume.error,
    )
    if (members := estimate_members(state, n_atoms, good)[1]) is None:
        return found
    return replace(
        found,
        members_eV=(*(members.first.values_eV + members.second.values_eV).tolist(),),
        member_error_eV=math.sqrt(members.first.noise_eV2 + members.second.noise_eV2),
        distances=(*members.distances.tolist(),),
    )
