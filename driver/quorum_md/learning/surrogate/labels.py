"""The structures that a surrogate is fitted to. The potential samples them itself."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from operator import attrgetter

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...base.team import Team
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.collapse import AGAINST_HOLES
from ...phases.sampling.box import JobContext
from ...phases.sampling.link_run import BACKWARD, LINK
from ...phases.sampling.small_cells import make_atoms
from ...phases.system.grid import State
from ...phases.system.phase import Phase
from ...verification.cells import with_volume
from ..common.cells import Distances, arranged, has_order, neighbour_distances_A
from .cell_runs import (
    CellRunner,
    CrystalRun,
    Heating,
    Labels,
    MeltRun,
    MixedMelts,
    SinglePoint,
    Task,
)

# A melting point lies between these parts of a small cell's temperature by Lindemann's criterion.
# Metals are near the upper end, and silicon is near the lower one. They bound the first guess.
_MELTING_PARTS = 0.55, 0.87
_BELOW = 0.9  # bottom of the range of the runs, over the lowest melting point
_ABOVE = 1.15  # its top, over the highest temperature by that criterion
_HOTTER = 1.25  # factor from the range to the first temperature of a melt
_MELT_VOLUMES = 1.05, 1.2, 1.12  # of the packings of a melt, over the volume of the crystals
_OVERHEATING = 3.0, 5.0, 8.0  # factors on the top of the range
_AT_REST = 0.92  # volume of a crystal at rest, over that in a run
_BEYOND_FRACTIONS = {False: 0.3, True: 0.08}  # of a solution that may widen, by `is_ordered`
_MOST_BOXES = 10  # that a refit gets from the runs


class Sampler:
    """Plans the training data of a surrogate on the first rank, and lets all ranks make them.

    Args:
        runner: that of this rank in the team.
        rng: the source of the seeds of all tasks.

    Attributes:
        results: the labels so far.
        meltings_K: the corrected guess for each heated crystal, by its name and composition.
    """

    def __init__(self, team: Team[CellRunner], runner: CellRunner, rng: Generator) -> None:
        self._team = team
        self._contexts = [*runner.contexts.values()]
        self._starts = runner.starts
        self._rng = rng
        self._pressures_GPa = self._contexts[0].system.pressures_GPa
        phases = [context.store.phase for context in self._contexts]
        self._crystals = [phase for phase in phases if not phase.is_melt]
        self._melts = [phase for phase in phases if phase.is_melt]
        self._sites: list[tuple[float, Atoms]] = []  # x and sites, at the volumes of the runs
        self.results: list[Atoms] = []
        self.meltings_K: dict[tuple[str, float], float] = {}

    def heat(self, guesses_K: Mapping[str, float]) -> tuple[float, float]:
        """Label crystals up to their melting points, from guesses by their names.

        Returns a range around these points, in K.
        """
        tasks = [
            Heating(phase.name, self._draw_seed(), [State(kelvin, self._pressures_GPa[0], x)])
            for phase in self._crystals
            if (kelvin := guesses_K.get(phase.name))
            for x in phase.reference_fractions
        ]
        highest_K = 0.0
        for task, labels in zip(tasks, self._share(tasks), strict=True):
            guess_K, _, x = task.states[0]
            limit_K = labels.melting_K or guess_K
            bounds_K = np.multiply(_MELTING_PARTS, limit_K)
            self.meltings_K[task.phase, x] = float(np.clip(guess_K, *bounds_K))
            highest_K = max(highest_K, limit_K)
        return _BELOW * min(self.meltings_K.values()), _ABOVE * highest_K

    def sample(self, low_K: float, high_K: float) -> None:
        """Label all phases across a range of temperatures, except crystals that were heated."""
        tasks = [
            task for phase in self._crystals for task in self._plan_crystal(phase, low_K, high_K)
        ]
        # the melts get their volumes and distances from the crystals that are no candidates
        candidates = {phase.name for phase in self._crystals if phase.table.candidate}
        self._share([task for task in tasks if task.phase not in candidates])
        if not self._sites:
            raise _make_refusal(self._contexts[0], "the crystals")
        of_melts = [task for phase in self._melts for task in self._plan_melt(phase, low_K, high_K)]
        self._share([*(task for task in tasks if task.phase in candidates), *of_melts])
        for phase in self._melts:
            if not any(atoms.info["config_type"] == phase.name for atoms in self.results):
                raise _make_refusal(
                    self._contexts[0], f"{phase.name} near {_HOTTER * high_K:.0f} K"
                )

    def _draw_seed(self) -> int:
        return int(self._rng.integers(2**63))

    def _share(self, tasks: Sequence[Task]) -> list[Labels]:
        """Run tasks on all ranks, and keep their labels and the sites of their crystals."""
        outcomes = self._team.share(CellRunner.run, tasks, attrgetter("cost"), "labels", "cells")
        required = {phase.name for phase in self._crystals if not phase.table.candidate}
        for task, labels in zip(tasks, outcomes, strict=True):
            self.results += labels.results
            if isinstance(task, CrystalRun) and labels.sites and task.phase in required:
                self._sites.append((task.states[0].fraction, labels.sites))
        return outcomes

    def _plan_crystal(self, phase: Phase, low_K: float, high_K: float) -> Iterator[Task]:
        n_states = 2 if phase.is_solution else 3 if phase.table.candidate else 6
        kelvins = np.linspace(0.9 * low_K, 1.05 * high_K, n_states)
        for x in (x for x in _list_fractions(phase) if (phase.name, x) not in self.meltings_K):
            for pressure_GPa in np.unique(np.linspace(*self._pressures_GPa, 3)):
                states = [State(kelvin, pressure_GPa, x) for kelvin in kelvins]
                yield CrystalRun(phase.name, self._draw_seed(), states)

    def _plan_melt(self, phase: Phase, low_K: float, high_K: float) -> Iterator[Task]:
        """Yield runs that cool a melt from several packings, as one alone may freeze."""
        n_runs = 7 if phase.is_solution else 5 if np.ptp(self._pressures_GPa) else 3
        kelvins = np.linspace(_HOTTER * high_K, low_K, 3 if phase.is_solution else 4)
        first, last = zip(self._pressures_GPa, phase.fractions, strict=True)
        for number, (pressure_GPa, x) in enumerate(np.linspace(first, last, n_runs)):
            sites, distances_A = self._make_sites(phase, x, pressure_GPa)
            volume_A3 = _MELT_VOLUMES[number % 3] * sites.get_volume() / len(sites)
            states = [State(kelvin, pressure_GPa, x) for kelvin in (kelvins[0], *kelvins)]
            start = with_volume(sites, volume_A3, True), distances_A
            yield MeltRun(phase.name, self._draw_seed(), *start, states, self._stiffness_eV_A2)
            if number == n_runs // 2 and has_order(distances_A):
                yield MixedMelts(phase.name, self._draw_seed(), sites, distances_A)

    def add_hot_melts(self, high_K: float) -> None:
        """Label melts that are as hot and dense as the start of the first melt of a run.

        A surrogate of a steep potential may let atoms fall into each other there.
        """
        stiffness_eV_A2 = _OVERHEATING[-1] * self._stiffness_eV_A2
        pressure_GPa = self._pressures_GPa[1]
        tasks = []
        for phase in self._melts:
            for x in np.linspace(*phase.fractions, 3):
                sites, distances_A = self._make_sites(phase, x, pressure_GPa)
                dense = with_volume(sites, _AT_REST * sites.get_volume() / len(sites), True)
                states = [State(factor * high_K, pressure_GPa, x) for factor in _OVERHEATING]
                run = dense, distances_A, states, stiffness_eV_A2
                tasks.append(MeltRun(phase.name, self._draw_seed(), *run, is_overheated=True))
        self._share(tasks)

    @property
    def _stiffness_eV_A2(self) -> float:
        return float(max(cell.info["stiffness_eV_A2"] for _, cell in self._sites))

    def _make_sites(self, melt: Phase, x: float, pressure_GPa: float) -> tuple[Atoms, Distances]:
        """Return the atoms of a melt at the volume of the nearest crystal, and their distances."""

        def rank(pair: tuple[float, Atoms]) -> tuple[float, float]:
            return abs(pair[1].info["pressure_GPa"] - pressure_GPa), abs(pair[0] - x)

        nearest = min(self._sites, key=rank)[1]
        sites = arranged(melt, self._starts[melt.name], x, self._rng)
        known_A = neighbour_distances_A(nearest)
        numbers = np.unique(sites.numbers).tolist()
        distances_A = {(a, b): min(known_A.values()) for a in numbers for b in numbers}
        distances_A |= {} if melt.is_solution and not melt.shared else known_A
        return with_volume(sites, nearest.get_volume() / len(nearest), False), distances_A

    @property
    def has_order(self) -> bool:
        """True if a crystal keeps some pairs of elements apart, as a salt does."""
        return any(has_order(neighbour_distances_A(cell)) for _, cell in self._sites)

    def add_boxes(self, faults: Mapping[str, Sequence[State]]) -> None:
        """Label whole boxes from the links, beginning with the links that failed a check."""
        first: list[tuple[JobContext, Frame]] = []
        others: list[tuple[JobContext, Frame]] = []
        for context in self._contexts:
            store = context.store
            failed = [
                block
                for state in faults.get(store.phase.name, ())
                for block in store.blocks(LINK, state)
            ]
            for block in store.all_blocks(LINK):
                frames = first if any(block is other for other in failed) else others
                for side in (prefix for prefix in ("", BACKWARD) if f"{prefix}types" in block):
                    frames.append((context, Frame(*(block[side + key] for key in Frame._fields))))
        shuffled = [
            group[k] for group in (first, others) for k in self._rng.permutation(len(group))
        ]
        tasks = []
        for context, frame in shuffled[:_MOST_BOXES]:
            atoms = make_atoms(context, frame)
            atoms.info["config_type"] = context.store.phase.name
            tasks.append(SinglePoint(context.store.phase.name, 0, atoms))
        self._share(tasks)


def _make_refusal(context: JobContext, phases: str) -> QuorumError:
    return QuorumError(
        f"{context.potential.name}: all small cells of {phases} collapse or boil, so no surrogate "
        f"can be fitted; give lower temperatures_K in [state], or {AGAINST_HOLES}"
    )


def _list_fractions(phase: Phase) -> list[float]:
    """Return the compositions of the runs of a crystal."""
    if not phase.is_solution:
        return [phase.fractions[0]]
    margin = _BEYOND_FRACTIONS[phase.is_ordered] * phase.table.widen
    low, high = np.clip(np.add(phase.fractions, [-margin, margin]), *phase.widest_fractions)
    n_fractions = 2 if phase.table.candidate or phase.is_ordered else 4
    return sorted({*np.linspace(low, high, n_fractions).tolist(), *phase.reference_fractions})
