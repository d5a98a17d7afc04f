"""Averages of one phase as the goal: of a crystal, or of a melt."""

from __future__ import annotations

import warnings
from collections.abc import Sequence
from contextlib import chdir
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms
from ase.filters import UnitCellFilter
from ase.optimize import LBFGS

from ...errors import QuorumWarning
from ...files import CONTINUE, writing
from ...structures._write import write_frames
from ...structures.read import read_frames
from .._observable import follows_atoms
from ..averaged import ENGINES, AveragedRun, _Setup
from ..cells import deformed
from ..labels import is_held_out
from ..rounds import Value
from ..snapshots import CRYSTAL, HALTED, MELT, STRAINED_MELT, Conditions, snapshot
from .goal import HOTTER, MELT_ENERGY_WEIGHT, MELT_SIZES, Goal, Wanted, lenient
from .lengths import Sampled, continued

if TYPE_CHECKING:
    from ...models import Potential

# Small cells have few extreme atoms, so those that are fitted to are hotter than the runs: by this
# factor at most, and by the second after a round whose runs have left the data.
_HOTTER_FITTED, _HOTTER_AFTER_LEAVING = 1.4, 1.8
_MOST_RESHAPED = 0.1  # strain by which a committee may change the shape of the user's cell
_MELT_FS = 8000  # shortest run of a melt, in which its atoms are seen to leave their places


class Crystal(Goal):
    """Averages of a crystal at constant pressure."""

    def hottest(self, wanted: Wanted) -> float:
        if wanted.is_held_out:
            return HOTTER
        last = self.folder.rounds.rounds[-1:]
        has_left = any(value.is_unknown for entry in last for value in entry.values)
        return _HOTTER_AFTER_LEAVING if has_left else _HOTTER_FITTED

    def small_cells(self, potential: Potential) -> list[Atoms]:
        """The cells in the shape that the committee gives the crystal, such as its c/a."""
        if self.plan.barostat == "iso":
            return self.plan.cells
        crystal = self.plan.crystal.copy()
        crystal.calc = potential.calculator(outside="ignore")
        LBFGS(UnitCellFilter(crystal, constant_volume=True), logfile=None).run(0.002, 60)
        strain = np.linalg.solve(self.plan.crystal.cell.array, crystal.cell.array) - np.eye(3)
        if not np.abs(strain).max() < _MOST_RESHAPED:
            return self.plan.cells
        return [deformed(cell, strain) for cell in self.plan.cells]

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
            # files that an observable names are beside learn.toml; the verdict says what matters
            with chdir(self.folder.file.root), warnings.catch_warnings():
                warnings.simplefilter("ignore", QuorumWarning)
                for k, own in enumerate(runs):
                    key = (k, *(-1 if run.has_left else run.n_parts for run in own))
                    if key not in known:
                        known[key] = [
                            x for name in self.plan.observables for x in self.of(name, own)
                        ]
                    found += known[key]
            return found

        errors, is_last = self.settings.average._errors, self.folder.labels.n_left <= 0
        return continued(measure, errors, self._go_on, self.first_steps, is_last)

    @property
    def first_steps(self) -> int:
        """Length of the first part of a run."""
        return self.settings.run.steps

    def _go_on(self, run: AveragedRun, steps: int, reason: str) -> None:
        self.in_time()
        length = f"{steps} more steps for {reason}" if reason else f"{steps} steps"
        self.folder.tell(f"  running {run._title}: {length}")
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
        name, is_melt = f"{state.temperature_K:g}K{suffix}", CRYSTAL not in self.phases
        atoms = self.start_of(crystal, model.with_name(f"melt-{name}.extxyz"), potential, state)
        setup = _Setup(self.plan.barostat, () if is_melt else swapped, is_of_motion, is_melt)
        folder = model.with_name(f"{name}-motion" if is_of_motion else name)
        kind, first = ENGINES[dynamics.engine], next(iter(self.plan.observables.values()))
        run = kind(folder, model, atoms, state, dynamics, first, setup)
        if atoms.info.get("config_type") == HALTED:
            run._leave()
        return run

    def start_of(
        self, crystal: Atoms, path: Path, potential: Potential, state: Conditions
    ) -> Atoms:
        """The structure with which the run of a crystal begins."""
        return crystal

    def of(self, name: str, runs: Sequence[AveragedRun]) -> list[Sampled]:
        """The values of an observable by the runs of one temperature."""
        return [Sampled(x, runs[:1]) for x in runs[0]._values(self.plan.observables[name], name)]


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

    @property
    def first_steps(self) -> int:
        return max(self.settings.run.steps, round(_MELT_FS / self.settings.run.timestep_fs))

    def start_of(
        self, crystal: Atoms, path: Path, potential: Potential, state: Conditions
    ) -> Atoms:
        """The melt of a crystal, which `path` keeps."""
        if not path.exists():
            self.in_time()
            self.folder.tell(f"  melting {crystal.get_chemical_formula()}")
            run, hot = self.settings.run, lenient(state, MELT)
            rng, step_fs = np.random.default_rng([run.seed, 3000]), run.timestep_fs
            melt = snapshot(
                potential, crystal, hot, step_fs, rng, kind=MELT, barostat=True, strain=0
            )
            with writing(path, CONTINUE):
                write_frames(path, [melt])
        return read_frames(path)[0]
