"""Averages of one phase as the goal: of a crystal, or of a melt."""

from __future__ import annotations

import warnings
from collections.abc import Iterator, Sequence
from contextlib import chdir, contextmanager
from copy import copy
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms

from ....base.files import CONTINUE, writing
from ....base.progress_log import logger
from ....errors import QuorumWarning
from ....structures.read import read_frames
from ....structures.write import write_frames
from ....verification.cells import MELT_EDGES
from ....verification.small_run import SmallRun
from ...common.committee import (
    CRYSTAL,
    HALTED,
    MELT,
    MELT_ENERGY_WEIGHT,
    MELT_SIZES,
    STRAINED_MELT,
    Conditions,
    lenient,
)
from ...common.labels import is_held_out
from ..observable import follows_atoms
from ..pace import time_scale
from ..runs.averaged import ENGINES, AveragedRun, Setup
from ..runs.snapshots import snapshot
from ..state.rounds import Value
from .goal import HOTTER, Goal, Wanted, reshaped
from .lengths import LONGEST, Sampled, continued
from .small_runs import Term, check_covered, opened, scale_of
from .study import NotCovered, Study, upright

if TYPE_CHECKING:
    from ....models import Potential

# Small cells have few extreme atoms, so those that are fitted to are hotter than the runs: by this
# factor at most, and by the second after a round whose runs have left the data.
_HOTTER_FITTED, _HOTTER_AFTER_LEAVING = 1.4, 1.8
_MELT_FS = 8000  # shortest run of a melt, in which its atoms are seen to leave their places


class Crystal(Goal):
    """Averages of a crystal at constant pressure."""

    prefix = ""  # of the folders of its runs

    def hottest(self, wanted: Wanted) -> float:
        if wanted.is_held_out:
            return HOTTER
        last = self.folder.rounds.rounds[-1:]
        has_left = any(value.is_unknown for entry in last for value in entry.values)
        return _HOTTER_AFTER_LEAVING if has_left else _HOTTER_FITTED

    def small_cells(self, potential: Potential, kind: str) -> list[Atoms]:
        return reshaped(self.plan, potential)

    def values(
        self, model: Path, potential: Potential, states: Sequence[Conditions]
    ) -> list[Value]:
        runs = [self.runs(model, potential, state) for state in states]
        for run in (run for own in runs for run in own):
            if not run.n_parts and not run.has_left:
                self._go_on(run, self.first_steps, "")
        known: dict[tuple[int, ...], list[Sampled]] = {}

        def measure() -> list[Sampled]:
            found = []
            for k, own in enumerate(runs):
                key = (k, *(-1 if run.has_left else run.n_parts for run in own))
                if key not in known:
                    known[key] = [x for name in self.plan.observables for x in self.of(name, own)]
                found += known[key]
            return found

        errors, is_last = self.settings.average.errors, self.folder.labels.n_left <= 0
        with self._reading():
            return continued(measure, errors, self._go_on, self.first_steps, is_last)

    @contextmanager
    def _reading(self) -> Iterator[None]:
        """Read runs beside learn.toml, where the files of observables are. The warnings of the
        readers name options of `quorum reweight`, and the verdict says what matters of them."""
        with chdir(self.folder.file.root), warnings.catch_warnings():
            warnings.simplefilter("ignore", QuorumWarning)
            yield

    @property
    def first_steps(self) -> int:
        """Length of the first part of a run."""
        return self.settings.run.steps

    def _go_on(self, run: AveragedRun, steps: int, reason: str) -> None:
        self.in_time()
        length = f"{steps} more steps for {reason}" if reason else f"{steps} steps"
        logger.info(f"  running {run.title}: {length}")
        run.go_on(steps)

    def runs(self, model: Path, potential: Potential, state: Conditions) -> list[AveragedRun]:
        """The runs at one temperature."""
        return [self.run_of(self.plan.crystal, model, potential, state)]

    def run_of(
        self,
        crystal: Atoms,
        model: Path,
        potential: Potential,
        state: Conditions,
        suffix: str = "",
        swapped: tuple[str, ...] = (),
    ) -> AveragedRun:
        """The run of a crystal or of its melt, in a folder whose name may have a suffix."""
        is_of_motion, dynamics = any(map(follows_atoms, self.plan.observables)), self.settings.run
        name, is_melt = f"{self.prefix}{state.temperature_K:g}K{suffix}", CRYSTAL not in self.phases
        atoms = self.start_of(crystal, model.with_name(f"melt-{name}.extxyz"), potential, state)
        setup = Setup(self.plan.barostat, () if is_melt else swapped, is_of_motion, is_melt)
        folder = model.with_name(f"{name}-motion" if is_of_motion else name)
        kind, first = ENGINES[dynamics.engine], next(iter(self.plan.observables.values()))
        run = kind(folder, model, atoms, state, dynamics, first, setup)
        if atoms.info.get("config_type") == HALTED:
            run.leave()
        return run

    def start_of(
        self, crystal: Atoms, path: Path, potential: Potential, state: Conditions
    ) -> Atoms:
        """The structure with which the run of a crystal begins."""
        return crystal

    def of(self, name: str, runs: Sequence[AveragedRun]) -> list[Sampled]:
        """The values of an observable by the runs of one temperature."""
        return [Sampled(x, runs[:1]) for x in runs[0].values(self.plan.observables[name], name)]

    # --- The verification -------------------------------------------------------------------------

    @property
    def n_samples(self) -> int:
        is_of_motion = all(map(follows_atoms, self.plan.observables))
        return 0 if is_of_motion else len(self.settings.average.temperatures_K)

    def small_crystal(self) -> Atoms:
        """The structure with which the small runs begin."""
        return upright(self.plan.checked)

    def _in_small_cells(self) -> Crystal:
        """The same goal without dynamics, with runs that are small enough for DFT."""
        small, crystal = copy(self), self.small_crystal()
        static = {name: x for name, x in self.plan.observables.items() if not follows_atoms(name)}
        small.plan = replace(
            self.plan, crystal=crystal, barostat=self.small_barostat, observables=static
        )
        small.settings = replace(self.settings, run=replace(self.settings.run, ranks=1))
        small.prefix = f"verify-{len(crystal)}-"
        return small

    def study(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> Study:
        small, terms = self._in_small_cells(), dict[str, list[Term]]()
        names, samples = small.plan.observables, []
        uncovered = {x: "dynamics cannot be verified" for x in self.plan.observables.keys() - names}
        for state in states if names else ():
            runs = small.runs(model, potential, lenient(state, self.phases[0]))
            at_state = [value for value in values if value.temperature_K == state.temperature_K]
            with self._reading():
                read = [opened(run, small.columns(run, runs), self._go_on) for run in runs]
                for name in names:
                    large = [value for value in at_state if value.observable == name]
                    try:
                        term = small.term(name, large, runs, read, len(self.plan.crystal))
                        terms.setdefault(name, []).append(term)
                    except NotCovered as error:
                        uncovered[name] = str(error)
            samples += [(run.sample, self.phases[0]) for run in read]
        kept = [term for name in terms if name not in uncovered for term in terms[name]]
        return Study(
            samples if kept else [],
            lambda: [x for term in kept for x in term.corrections()],
            dict(sorted(uncovered.items())),
        )

    def columns(self, run: AveragedRun, runs: Sequence[AveragedRun]) -> list[str]:
        """The averages that are taken of one of the runs of a temperature."""
        return [*self.plan.observables.values()]

    def term(
        self,
        name: str,
        large: list[Value],
        runs: Sequence[AveragedRun],
        read: Sequence[SmallRun],
        n_large: int,
    ) -> Term:
        """An observable in these small runs, beside its values in a run of `n_large` atoms."""
        observable, ratio = self.plan.observables[name], n_large / len(self.plan.crystal)
        check_covered(read[0], observable)
        small = [x.value for x in self.of(name, runs)]
        scale = scale_of(observable, large[0], small[0], runs[0], ratio)
        return Term(large, small, scale, lambda: read[0].shift(observable))

    def lengthen(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> bool:
        short: dict[Path, AveragedRun] = {}
        with self._reading():
            for state in states:
                runs = self.runs(model, potential, state)
                for name in {
                    x.observable for x in values if x.temperature_K == state.temperature_K
                }:
                    own = self.of(name, runs)[0].runs
                    short |= {x.folder: x for x in own if x.n_steps < LONGEST * self.first_steps}
            for run in short.values():
                self._go_on(run, run.n_steps, "the error of the DFT value")
        return bool(short)


class Melt(Crystal):
    """Averages of a melt at constant pressure. Each run begins with a crystal that was heated."""

    phases, n_first_melts = (MELT,), 16
    network_sizes, energy_weight = MELT_SIZES, MELT_ENERGY_WEIGHT

    def is_judge(self, atoms: Atoms) -> bool:
        is_melt = is_held_out(atoms) and atoms.info.get("config_type") in (MELT, HALTED)
        return is_melt and super().is_judge(atoms)

    def next_wanted(self) -> list[Wanted]:
        melts = [x._replace(kind=MELT) for x in super().next_wanted()]
        return [*melts, Wanted(STRAINED_MELT), Wanted(STRAINED_MELT)]

    def hottest(self, wanted: Wanted) -> float:
        return HOTTER

    def small_crystal(self) -> Atoms:
        atoms = super().small_crystal()
        atoms.set_cell(atoms.cell * np.array(MELT_EDGES)[:, None], scale_atoms=True)
        return atoms

    @property
    def first_steps(self) -> int:
        run, least_fs = self.settings.run, _MELT_FS * time_scale(self.plan.crystal)
        return max(run.steps, round(least_fs / run.timestep_fs))

    def start_of(
        self, crystal: Atoms, path: Path, potential: Potential, state: Conditions
    ) -> Atoms:
        """The melt of a crystal, which `path` keeps."""
        if not path.exists():
            self.in_time()
            logger.info(f"  melting {crystal.get_chemical_formula()}")
            run, hot = self.settings.run, lenient(state, MELT)
            rng, step_fs = np.random.default_rng([run.seed, 3000]), run.timestep_fs
            melt = snapshot(
                potential, crystal, hot, step_fs, rng, kind=MELT, barostat=True, strain=0
            )
            with writing(path, CONTINUE):
                write_frames(path, [melt])
        return read_frames(path)[0]
