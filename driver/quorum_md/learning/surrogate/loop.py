"""The rounds of a phases.toml with a surrogate: labels, a fit, and free energies with links.

phases/surrogate/rounds.json       the fits so far
phases/surrogate/round-01/         labels.extxyz and model.pt; runs/ once they are superseded
phases/fcc/                        the runs of the last surrogate, and their links
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any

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
from ...phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ...phases.planning.links import find_fault_of_surrogate, list_losses_by_surrogate
from ...phases.planning.ranges import begin_search_at, choose_first_middle_K
from ...phases.sampling.box import JobContext
from ...phases.system.choices import read_choices
from ...phases.system.facts import FACTS
from ...phases.system.guess import guess_of_melting_K
from ...phases.system.input import OutputTable, PhasesFile, RunTable
from ...phases.system.surrogate_rounds import FOLDER as SURROGATE_FOLDER
from ...phases.system.surrogate_rounds import SurrogateRounds
from ...phases.system.system import System, system_with
from ...structures.read import read_frames
from ...structures.write import write_frames
from ...verification.phase_cells import small_starts
from ..common.cells import USUAL_ATOMS
from ..common.fitter import Fitter
from ..common.labels import LABELS
from ..common.loop import LOCK, FittingLoop, build_plugin, model_of
from ..common.tables import ChoosingCommitteeTable, StartTable
from .cell_runs import CellRunner
from .labels import Sampler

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
        if self.rounds.fault or not self.rounds.n_fitted:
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
        paths = [model_of(self.file.folder, k + 1).with_name(LABELS) for k in range(number)]
        frames = [atoms for path in paths for atoms in read_frames(path)]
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
        self.rounds = replace(rounds, n_fitted=number, fault="")
        self.rounds.write(self._input.folder)

    def _label(self) -> None:
        """Let all ranks make the labels of the next round, unless these are there."""
        number = self.rounds.n_fitted + 1
        path = model_of(self.file.folder, number).with_name(LABELS)
        if self.rounds.fault:
            self.log(f"another fit follows, as {self.rounds.fault}")
        if self._world.bcast(path.exists()):
            return
        system = self._system
        if number > 1:
            system = system_with(self._input, self._world.bcast(read_choices(self._input.folder)))
        is_refit_here = number > 1 and self._world.rank == 0
        earlier = read_fitted_diagram(self._input.path) if is_refit_here else None
        self.log(f"short runs of {self._potential.name} in small cells, for its surrogate")
        with self._stop, self._open_runner(system) as runner:
            team = Team(self._world, runner, self._stop)

            def lead() -> SurrogateRounds:
                sampler = Sampler(team, runner, self.rng(number))
                self._sample(sampler, system, earlier)
                self._keep_labels(sampler, system, path)
                return self.rounds

            self.rounds = team.lead(lead)

    @contextlib.contextmanager
    def _open_runner(self, system: System) -> Iterator[CellRunner]:
        """Yield the small cells of all phases and candidates, with the potential on this rank."""
        phases = *system.phases, *system.candidates
        tables = {phase.name: phase.table for phase in phases}
        file = replace(system.file, settings=replace(system.file.settings, phases=tables))
        starts = small_starts(replace(system, file=file, phases=phases), USUAL_ATOMS, is_tight=True)
        with trial_log(system.file) as log, contextlib.chdir(system.file.root):
            options = self._alone, lambda _: self._stop.check()
            contexts = {
                phase.name: JobContext(system, self._potential, Store(system, phase), *options)
                for phase in phases
            }
            yield CellRunner(contexts, starts, log)

    def _sample(self, sampler: Sampler, system: System, earlier: FittedDiagram | None) -> None:
        """Collect the potential's results for short runs, and for the links of the last round."""
        if not system.finds_range or (earlier and earlier.transitions):
            sampler.sample(*system.temperatures_K)
        elif earlier:  # its range has moved towards the melting point, but may not have reached it
            low_K, high_K = system.temperatures_K
            guesses_K = {phase.name: math.sqrt(low_K * high_K) for phase in system.phases}
            ends_K = low_K, high_K, *sampler.heat(guesses_K)
            sampler.sample(min(ends_K), max(ends_K))
        else:
            energies_eV = {name: facts["bulk_energy_eV"] for name, facts in self._facts.items()}
            guesses_K = {name: guess_of_melting_K(x) for name, x in energies_eV.items()}
            sampler.sample(*sampler.heat(guesses_K))
        if earlier and list_losses_by_surrogate(earlier):
            sampler.add_hot_melts(system.temperatures_K[1])
        if earlier:
            sampler.add_boxes({fit.name: [*fit.links.faults] for fit in earlier.fits if fit.links})

    def _keep_labels(self, sampler: Sampler, system: System, path: Path) -> None:
        """Write the labels, and what their runs have found about the phases."""
        folder = self._input.folder
        if sampler.meltings_K and not read_choices(folder).middles_K:
            begin_search_at(folder, choose_first_middle_K(system, [*sampler.meltings_K.values()]))
            self.log("beginning from {:g} to {:g} K".format(*read_choices(folder).temperatures_K))
        names = (phase.name for phase in (*system.phases, *system.candidates))
        self.rounds.may_have_charges = sampler.has_order and not system.axis
        self.rounds.phases = (*dict.fromkeys([*self.rounds.phases, *names]),)
        self.rounds.write(folder)
        with writing(path.parent, CONTINUE):
            path.parent.mkdir(exist_ok=True)
        write_frames(path, sampler.results)
