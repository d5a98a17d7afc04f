"""The short runs of the potential in small cells, as tasks that any rank can do.

Each task has its own seed, so its labels depend neither on the other tasks nor on the rank.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...lammps.collapse import has_overlap
from ...phases.sampling.box import JobContext
from ...phases.sampling.small_cells import run_cell
from ...phases.search.by_potential import label_frames
from ...phases.system.grid import State
from ...verification.cells import with_volume
from ...verification.phase_cells import Start
from ..common.cells import HALTED, MIXED, N_MIXED, Distances, arranged, mixed_melts, pack_melt

_HEATING = 1.25 ** np.arange(10)  # temperatures of a crystal, over its first one
_FIRST_PART = 0.5  # that first one, over a guess of the melting point
_HIGHEST_FIRST_PART = 0.8  # a crystal that proves to begin above this begins again
_COOLING = 0.3  # least factor on a guess; a molten cell tells little of its melting point
_MOST_HEATINGS = 4
_LINDEMANN = 0.14  # rms displacement of a small crystal at its melting point, in ρ^(−1/3)
_RATTLE = 0.03
_CRYSTAL_STEPS = 150  # before its first state
_STATE_STEPS = 60


class Labels(NamedTuple):
    """The outcome of a task."""

    results: list[Atoms]
    sites: Atoms | None = None  # of a crystal at the volume of its first frame, with its `info`
    melting_K: float | None = None  # of a heated crystal, by Lindemann's criterion


@dataclass(frozen=True)
class CellRunner:
    """The potential on one rank."""

    contexts: Mapping[str, JobContext]  # by the name of the phase
    starts: Mapping[str, Start]  # the small cell of each phase
    log: Path  # for the output of LAMMPS

    def run(self, task: Task) -> Labels:
        return task.run(self, np.random.default_rng(task.seed))

    def label(self, phase: str, frames: Sequence[Atoms]) -> list[Atoms]:
        """Return the potential's results for frames of one size, up to the first that fails."""
        return label_frames(self.contexts[phase], self.log, frames)


@dataclass(frozen=True)
class Task:
    """Some work that gives labels of a phase."""

    phase: str
    seed: int

    @property
    def cost(self) -> float:
        """About the number of evaluations of a small cell."""
        return 1.0

    def run(self, runner: CellRunner, rng: Generator) -> Labels:
        raise NotImplementedError


@dataclass(frozen=True)
class CrystalRun(Task):
    """A crystal that runs through some states of one composition and pressure."""

    states: Sequence[State]

    @property
    def cost(self) -> float:
        return _CRYSTAL_STEPS + _STATE_STEPS * len(self.states)

    def run(self, runner: CellRunner, rng: Generator) -> Labels:
        sites = self._arrange(runner, rng)
        return self._label(runner, sites, [*self._sample(runner, sites, self.states, rng)])

    def _arrange(self, runner: CellRunner, rng: Generator) -> Atoms:
        phase = runner.contexts[self.phase].store.phase
        return arranged(phase, runner.starts[self.phase], self.states[0].fraction, rng)

    def _sample(
        self, runner: CellRunner, sites: Atoms, states: Sequence[State], rng: Generator
    ) -> Iterator[list[Atoms]]:
        context = runner.contexts[self.phase]
        n_frames = 2 if context.store.phase.table.candidate else 3
        return run_cell(context, runner.log, sites, states, n_frames, rng)

    def _label(self, runner: CellRunner, sites: Atoms, runs: Sequence[list[Atoms]]) -> Labels:
        if not runs:
            return Labels([])
        first = runs[0][0]
        cell = with_volume(sites, first.get_volume() / len(sites), is_melt=False)
        cell.info = first.info | {"pressure_GPa": self.states[0].pressure_GPa}
        return Labels([x for frames in runs for x in runner.label(self.phase, frames)], cell)


@dataclass(frozen=True)
class Heating(CrystalRun):
    """A crystal that is heated up to Lindemann's criterion. Its one state is a guess of that point.

    If the guess proves too high, the crystal begins again at a lower temperature.
    """

    @property
    def cost(self) -> float:
        return _CRYSTAL_STEPS + _STATE_STEPS * len(_HEATING) / 2

    def run(self, runner: CellRunner, rng: Generator) -> Labels:
        sites = self._arrange(runner, rng)
        guess_K = self.states[0].temperature_K
        for _ in range(_MOST_HEATINGS):
            first_K = _FIRST_PART * guess_K
            runs, melting_K = self._heat(runner, sites, first_K, rng)
            if melting_K and first_K < _HIGHEST_FIRST_PART * melting_K:
                break
            guess_K = max(melting_K or 0.0, _COOLING * guess_K)
        return self._label(runner, sites, runs)._replace(melting_K=melting_K)

    def _heat(
        self, runner: CellRunner, sites: Atoms, first_K: float, rng: Generator
    ) -> tuple[list[list[Atoms]], float | None]:
        """Return the frames of each state, and the melting point; None if the run fails at once."""
        states = [self.states[0]._replace(temperature_K=kelvin) for kelvin in first_K * _HEATING]
        runs = []
        meltings_K = []  # by each state, as the squares of displacements grow like the temperature
        for state, frames in zip(states, self._sample(runner, sites, states, rng), strict=False):
            runs.append(frames)
            square = np.mean([_measure_displacement(sites, atoms) ** 2 for atoms in frames])
            meltings_K.append(state.temperature_K * _LINDEMANN**2 / square)
            if square > _LINDEMANN**2:
                break
        if not runs:
            return runs, None
        return runs, float(np.mean(meltings_K[-3:]))


@dataclass(frozen=True)
class MeltRun(Task):
    """A random packing that runs through some states."""

    sites: Atoms  # its atoms and its volume
    distances_A: Distances
    states: Sequence[State]
    stiffness_eV_A2: float
    is_overheated: bool = False  # it then keeps its volume

    @property
    def cost(self) -> float:
        return _STATE_STEPS * len(self.states)

    def run(self, runner: CellRunner, rng: Generator) -> Labels:
        context = runner.contexts[self.phase]
        cell = pack_melt(self.sites.copy(), self.distances_A, _RATTLE, rng)
        options = rng, self.stiffness_eV_A2, self.is_overheated
        runs = run_cell(context, runner.log, cell, self.states, 3, *options)
        frames = [atoms for own in runs for atoms in own]
        if not self.is_overheated:
            return Labels(runner.label(self.phase, frames[2:]))
        # frames in which the potential's own atoms overlap would teach the surrogate a soft core
        frames = [atoms for atoms in frames if not has_overlap(atoms)]
        for atoms in frames:
            atoms.info["config_type"] += HALTED  # for its lower weight
        return Labels(runner.label(self.phase, frames))


@dataclass(frozen=True)
class MixedMelts(Task):
    """Packings of a melt that lack its chemical order."""

    sites: Atoms
    distances_A: Distances

    def run(self, runner: CellRunner, rng: Generator) -> Labels:
        frames = mixed_melts([self.sites] * N_MIXED, self.distances_A, rng)
        for atoms in frames:
            atoms.info = {"config_type": self.phase + MIXED}
        return Labels(runner.label(self.phase, frames))


@dataclass(frozen=True)
class SinglePoint(Task):
    """A given frame."""

    atoms: Atoms

    def run(self, runner: CellRunner, rng: Generator) -> Labels:
        return Labels(runner.label(self.phase, [self.atoms]))


def _measure_displacement(sites: Atoms, frame: Atoms) -> float:
    """Return the rms distance of the atoms from their sites, in ρ^(−1/3)."""
    steps = frame.get_scaled_positions() - sites.get_scaled_positions()
    steps_A = (steps - steps.round()) @ frame.cell.array
    return float(np.sqrt(steps_A.var(axis=0).sum()) / np.cbrt(frame.get_volume() / len(frame)))
