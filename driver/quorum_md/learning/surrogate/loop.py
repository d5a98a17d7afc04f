"""The rounds of a phases.toml with a surrogate: labels, a fit, and free energies with links.

phases/surrogate/rounds.json       the fits so far
phases/surrogate/round-01/         labels.extxyz and model.pt; runs/ once they are superseded
phases/fcc/                        the runs of the last surrogate, and their links
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

from ase import Atoms
from numpy.random import Generator

from ...base.checks import duration_s
from ...base.files import CONTINUE, Stop, lock, writing
from ...base.rank_groups import split_alone, wait_for_all
from ...base.team import Team
from ...errors import QuorumError
from ...lammps.box import trial_log
from ...lammps.external import own_blas
from ...models.dft.labeller import OutOfTime
from ...phases.blocks.store import Store
from ...phases.execution.preparation import checked
from ...phases.execution.surrogate_runner import SurrogateRunner
from ...phases.fit.fitted_diagram import read_fitted_diagram
from ...phases.planning.links import find_fault_of_surrogate, list_losses_by_surrogate
from ...phases.planning.ranges import begin_search_at, choose_first_middle_K
from ...phases.sampling.box import JobContext
from ...phases.system.choices import read_choices
from ...phases.system.facts import FACTS
from ...phases.system.input import OutputTable, PhasesFile, RunTable
from ...phases.system.surrogate_rounds import FOLDER as SURROGATE_FOLDER
from ...phases.system.surrogate_rounds import SurrogateRounds
from ...phases.system.system import System, system_with
from ...structures.read import read_frames
from ...structures.write import write_frames
from ..common.fitter import Fitter
from ..common.labels import LABELS
from ..common.loop import LOCK, FittingLoop, build_plugin, model_of
from ..common.tables import ChoosingCommitteeTable, StartTable
from .labels import Teacher, draw_boxes, label_structures
from .sampler import Sampler, is_first

# The members of a surrogate are never used, so it has the fewest that a fit allows.
_COMMITTEE = ChoosingCommitteeTable(members=16)
NEIGHBOURS = 40  # within the cutoff of the surrogate, at the highest density of the labels


@dataclass(frozen=True)
class _FitInput:
    """The tables of a run file that `FittingLoop` reads, with the settings for a surrogate."""

    run: RunTable
    output: OutputTable
    committee: ChoosingCommitteeTable = _COMMITTEE
    potential: StartTable = field(default_factory=StartTable)


class SurrogateLoop(FittingLoop):
    """Fits a surrogate and runs the phases with it, until the surrogate passes its checks.

    Every rank runs the loop. All ranks share the labels and the dynamics, and the first one fits.
    """

    def __init__(self, file: PhasesFile, world: Any, run: Callable[..., int], began: float) -> None:
        settings = file.settings
        limit_s = duration_s("time_limit", settings.output.time_limit)
        output = OutputTable(str(Path(settings.output.folder, SURROGATE_FOLDER)))
        of_fits: Any = _FitInput(settings.run, output)
        super().__init__(replace(file, settings=of_fits), began + limit_s)
        self._input = file
        self._world = world
        self._alone = split_alone(world)
        self._run = run
        self._stop = Stop(limit_s, began)
        self._runner = SurrogateRunner()
        self._locks = contextlib.ExitStack()
        self._has_ended = False
        self.rounds = SurrogateRounds.read(file.folder)

    @property
    def is_done(self) -> bool:
        return self._has_ended

    def log(self, line: str) -> None:
        if self._world.rank == 0:
            super().log(line)

    def take_over(self) -> None:
        file = self._input
        self._system, self._potential, self._facts = checked(
            self._runner, file, read_choices(file.folder), self._world
        )
        self._on_first(self._claim_folder)

    def _claim_folder(self) -> None:
        """Lock the surrogate's folder; raise `QuorumError` if another potential made the labels."""
        folder = self.file.folder
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        self._locks.enter_context(lock(folder / LOCK))
        fingerprint = self._potential.fingerprint(without=("timestep", "mass"))
        if self.rounds.potential not in ("", fingerprint):
            advice = "change the potential back, or give another [output] folder"
            raise QuorumError(f"{folder}: has the labels of another potential; {advice}")
        has_runs = any(self._input.folder.glob(f"*/{FACTS}"))
        model = model_of(folder, self.rounds.n_fitted)
        if has_runs and not model.exists():
            missing = model if self.rounds.n_fitted else folder / "rounds.json"
            advice = "put it back from a copy, or give another [output] folder"
            raise QuorumError(f"{missing}: is missing; {advice}")
        self.rounds.potential = fingerprint
        phases = *self._system.phases, *self._system.candidates
        self.rounds.fault = self.rounds.find_fault([phase.name for phase in phases])

    def begin(self) -> None:
        self._on_first(build_plugin)

    def leave(self) -> None:
        self._locks.close()

    def step(self) -> list[str]:
        while self.rounds.fault or not self.rounds.n_fitted:
            self._label()
            self._on_first(self._fit_round)
        model = model_of(self.file.folder, self.rounds.n_fitted)
        self._runner.load(model, self._system, self._potential)
        if self._run(self._runner):
            raise OutOfTime
        self._on_first(self._judge)
        self._has_ended = not self.rounds.fault
        return []

    def _on_first(self, work: Callable[[], None]) -> None:
        """Let the first rank work while the other ranks sleep, and then share `rounds`."""
        with self._stop:
            if self._world.rank == 0:
                with contextlib.suppress(OutOfTime):
                    work()
            wait_for_all(self._world)
        self.rounds = self._world.bcast(self.rounds)
        if self._stop.due(self._world, 0.0):
            raise OutOfTime

    def in_time(self) -> None:
        if self._stop.due(self._alone, 0.0):
            raise OutOfTime

    def _judge(self) -> None:
        if fault := find_fault_of_surrogate(read_fitted_diagram(self._input.path)):
            self.rounds.fault = fault
            self.rounds.n_refits += 1
            self.rounds.write(self._input.folder)

    def _fit_round(self) -> None:
        """Fit a surrogate to further labels, and set aside the runs of the former one."""
        rounds = self.rounds
        number = rounds.n_fitted + 1
        frames = self._read_labels(number)
        newest = read_frames(model_of(self.file.folder, number).with_name(LABELS))
        fitter = Fitter(
            self.file,
            partial(self.fit_to, last_layer=True, threads=1),
            volume_A3=min(facts["volume_at_rest_A3"] for facts in self._facts.values()),
            may_have_charges=rounds.may_have_charges,
            n_neighbours=NEIGHBOURS,
        )
        with own_blas():
            import torch  # noqa: F401
        fitter.fit_round(number, frames)
        former = model_of(self.file.folder, number - 1).with_name("runs")
        for facts in [*self._input.folder.glob(f"*/{FACTS}")]:
            with writing(former, CONTINUE):
                former.mkdir(exist_ok=True)
                facts.parent.rename(former / facts.parent.name)
        fault = "the surrogate has to learn from runs" if any(map(is_first, newest)) else ""
        self.rounds = replace(rounds, n_fitted=number, fault=fault)
        self.rounds.write(self._input.folder)

    def _read_labels(self, n_rounds: int) -> list[Atoms]:
        paths = (model_of(self.file.folder, k + 1).with_name(LABELS) for k in range(n_rounds))
        return [atoms for path in paths for atoms in read_frames(path)]

    def _label(self) -> None:
        """Let all ranks make the labels of the next round, unless these are there."""
        number = self.rounds.n_fitted + 1
        path = model_of(self.file.folder, number).with_name(LABELS)
        if self.rounds.fault:
            self.log(f"another fit follows, as {self.rounds.fault}")
        if self._world.bcast(path.exists()):
            return
        choices = self._world.bcast(read_choices(self._input.folder))
        system = (
            system_with(self._input, choices) if choices.middles_K or number > 2 else self._system
        )
        self.log(f"{self._potential.name} labels small cells for its surrogate")
        with self._stop, self._open_teacher(system) as teacher:
            team = Team(self._world, teacher, self._stop)

            def lead() -> SurrogateRounds:
                known = self._read_labels(number - 1)
                options = self.file.folder, known, self._alone, self._stop.check
                sampler = Sampler(team, _add_candidates(system), *options)
                results = self._sample(sampler, teacher, system)
                names = (phase.name for phase in sampler.system.phases)
                self.rounds.may_have_charges = sampler.has_order and not system.axis
                self.rounds.phases = (*dict.fromkeys([*self.rounds.phases, *names]),)
                self.rounds.write(self._input.folder)
                with writing(path.parent, CONTINUE):
                    path.parent.mkdir(exist_ok=True)
                write_frames(path, results)
                return self.rounds

            self.rounds = team.lead(lead)

    @contextlib.contextmanager
    def _open_teacher(self, system: System) -> Iterator[Teacher]:
        """Yield the potential on this rank, for all phases and candidates."""
        with trial_log(system.file) as log, contextlib.chdir(system.file.root):
            options = self._alone, lambda _: self._stop.check()
            contexts = {
                phase.name: JobContext(system, self._potential, Store(system, phase), *options)
                for phase in (*system.phases, *system.candidates)
            }
            yield Teacher(contexts, log)

    def _sample(self, sampler: Sampler, teacher: Teacher, system: System) -> list[Atoms]:
        """Return the labels of small cells, and of any links of the last surrogate."""
        rng = self.rng(self.rounds.n_fitted + 1)
        has_runs = any(self._input.folder.glob(f"*/{FACTS}"))
        earlier = read_fitted_diagram(self._input.path) if has_runs else None
        if sampler.new_phases:
            results = sampler.label_first(rng)
        else:
            model = model_of(self.file.folder, self.rounds.n_fitted).resolve()
            range_K = [*system.temperatures_K]
            if system.finds_range and not (earlier and earlier.transitions):
                range_K = self._guess_range_K(sampler, system, model, rng)
            has_collapsed = bool(earlier and list_losses_by_surrogate(earlier))
            results = sampler.label_runs(model, range_K, has_collapsed, rng)
        if earlier:
            faults = {fit.name: [*fit.links.faults] for fit in earlier.fits if fit.links}
            results += label_structures(sampler.team, draw_boxes(teacher, faults, rng))
        return results

    def _guess_range_K(
        self, sampler: Sampler, system: System, model: Path, rng: Generator
    ) -> list[float]:
        """Return a range for short runs around rough melting points; a new run begins there."""
        folder = self._input.folder
        meltings_K = sampler.guess_meltings_K(model, rng)
        ends_K = sampler.surround(meltings_K)
        if read_choices(folder).middles_K:  # its range may not have reached the melting point
            ends_K += system.temperatures_K
        else:
            begin_search_at(folder, choose_first_middle_K(system, meltings_K))
            self.log("beginning from {:g} to {:g} K".format(*read_choices(folder).temperatures_K))
        return [min(ends_K), max(ends_K)]


def _add_candidates(system: System) -> System:
    """Return a system whose phases include its candidates."""
    phases = *system.phases, *system.candidates
    tables = {phase.name: phase.table for phase in phases}
    file = replace(system.file, settings=replace(system.file.settings, phases=tables))
    return replace(system, file=file, phases=phases)
