"""Short runs of a fitted model in small cells: new structures to label, and rough melting points.

They serve a committee that learns from DFT, and a surrogate that learns from a potential.
"""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple, Self

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...base.files import CONTINUE, writing
from ...errors import QuorumError, progress
from ...lammps.cells import nearest_distance
from ...lammps.plain_run import Limits, PlainRun
from ...lammps.potential import force_field_of_model
from ...lammps.stability import change_in_trajectory
from ...lammps.superheating import guess_by_superheating_K, guess_of_melting_K
from ...models import Potential
from ...phases.sampling.box import timestep_fs
from ...phases.system.phase import Phase
from ...phases.system.system import System
from ...structures.trajectory import Trajectory
from ...verification.cells import swaps_of, with_volume
from .cells import COLLIDING, FIRST, HALTED, MIXED
from .committee import MELT, Conditions, lenient
from .label_counts import FEWEST_LABELS
from .loop import largest_spread_eV
from .phase_cells import Cells, Static, stiffness_eV_A2, with_elements_of

_STEPS, _STRIDE, _ANGLE, _MASS_DA = 1400, 20, 0.2, 40.0  # averages do not depend on the masses
_FRAMES_OF_RUN = 2, 8  # fewest and most that are labelled
_FIRST_PARTS = 0.6, 0.3  # of a run, after which it gives its first frame, for those two numbers
_N_RUNS = {False: 3, True: 6}  # of a phase in a round, by `is_melt`, with dear DFT
_HELD_OUT = 3  # one in so many runs judges the fits
# the temperatures of the runs reach from these factors on the two ends of a range, by `is_melt`
_BEYOND = {False: (0.95, 1.02), True: (1.05, 1.17)}
AROUND = 0.87, 1.13  # range of the runs, over a melting point that is guessed or found
OF_BINARY = 0.72, 1.15  # range of a T–x diagram, over its lowest and highest guess
_RETRY = 1.15  # factor on the temperature of a run that has left its phase
_LEAST_TRIES = 3
_SWELLING = 0.7  # relative change of the volume at which a run is halted
_CLOSEST = 0.6


class Outcome(NamedTuple):
    """The end of a short run."""

    frames: list[Atoms]
    is_halted: bool  # the committee was unsure, or the volume has run away
    has_held: bool  # it has stayed in its phase


@dataclass(frozen=True)
class RoundSize:
    """The short runs of a round, and their labelled frames."""

    system: System
    is_quick: bool = False  # the teacher takes seconds, and so gets more runs
    n_affordable: int = FEWEST_LABELS  # labels of a round, by `count_labels`

    def count_runs(self, phase: Phase) -> int:
        """Return the number of runs of a phase."""
        has_pressures = len({*self.system.pressures_GPa}) > 1
        factors = [5 / 3] * self.is_quick + [2] * phase.is_solution + [1.5] * has_pressures
        return round(_N_RUNS[phase.is_melt] * float(np.prod(factors)))

    @property
    def n_runs(self) -> int:
        """The runs of all phases."""
        return sum(map(self.count_runs, self.system.phases))

    @property
    def n_frames(self) -> int:
        """The labelled frames of each run."""
        return int(np.clip(self.n_affordable // self.n_runs, *_FRAMES_OF_RUN))

    def count_labels(self, phase: Phase) -> int:
        """Return the number of labelled frames of a phase."""
        return self.n_frames * self.count_runs(phase)


@dataclass(frozen=True)
class ShortRuns:
    """The runs of a committee, in a folder that is removed when they have served."""

    cells: Cells
    model: Path
    n_members: int
    spread_eV: float  # of the members per atom, up to which a run is within the data
    stiffness_eV_A2: float
    in_time: Callable[[], None]  # raises `OutOfTime` at the time limit
    n_at_once: int = 1  # processes of LAMMPS
    comm: Any = None  # MPI communicator of one rank, which then runs LAMMPS in its own process

    @classmethod
    def from_fit(
        cls,
        cells: Cells,
        model: Path,
        potential: Potential,
        frames: Sequence[Atoms],
        **options: Any,
    ) -> Self:
        """Return the runs of a committee, within the limits of the `frames` that it has learned."""
        usual = [
            x for x in frames if not x.info.get("config_type", "").endswith((MIXED, COLLIDING))
        ]
        spread_eV = largest_spread_eV(potential, usual)
        return cls(cells, model, potential.n_members, spread_eV, stiffness_eV_A2(frames), **options)

    def _map(self, work: Callable[..., Any], tasks: Iterable[Sequence[Any]]) -> Iterator[Any]:
        """Yield `work(*task)` for each task, and then remove the folder of the runs."""
        if self.comm:
            yield from (work(*task) for task in tasks)
        else:
            with ThreadPoolExecutor(self.n_at_once) as pool:
                try:
                    yield from pool.map(lambda task: work(*task), tasks)
                finally:
                    pool.shutdown(cancel_futures=True)
        shutil.rmtree(self._folder, ignore_errors=True)

    @property
    def _folder(self) -> Path:
        return self.model.with_name("short-runs")

    def _run(
        self, name: str, phase: Phase, atoms: Atoms, kelvin: float, pressure_GPa: float, seed: int
    ) -> Outcome:
        self.in_time()
        with writing(self._folder, CONTINUE):
            self._folder.mkdir(exist_ok=True)
        system = self.cells.system
        present = {element for own in system.phases for element in own.counts}
        elements = [x for x in system.file.settings.potential.elements if x in present]
        step_fs = timestep_fs(_MASS_DA, self.stiffness_eV_A2, _ANGLE)
        masses_Da = (_MASS_DA,) * len(elements)
        potential = force_field_of_model(self.model, self._folder, elements, step_fs, masses_Da)
        # the limit of a melt serves a crystal too, which may be near its melting point
        state = Conditions(kelvin, pressure_GPa, self.spread_eV, self.n_members)
        spread_eV = lenient(state, MELT).spread_eV
        run = PlainRun(
            potential.followed_by("neigh_modify every 1 delay 0 check yes"),
            self._folder / name,
            atoms,
            kelvin,
            pressure_GPa,
            "volume" if phase.is_melt else self.cells.starts[phase.name].freedom,
            seed,
            steps=_STEPS,
            frame_steps=_STRIDE,
            start_K=kelvin if phase.is_melt else 2 * kelvin,
            row_steps=_STRIDE,
            may_flip=False,
            swaps=swaps_of(potential, atoms, phase.axis, kelvin, seed) if phase.is_solution else "",
            limits=Limits(self.n_members, spread_eV, _SWELLING),
            comm=self.comm,
        )
        is_halted, dump = bool(run.run(phase.name)), run.stem.with_suffix(".dump")
        try:
            table = Trajectory(dump).read()
        except QuorumError:  # it has failed at once
            return Outcome([], True, False)
        frames = [table.atoms(row) for row in range(len(table))]
        has_held = not is_halted and not change_in_trajectory(dump, atoms, phase.is_melt, True)
        return Outcome(frames, is_halted, has_held)

    # --- Structures to label ----------------------------------------------------------------------

    def structures(
        self, range_K: Sequence[float], known: Sequence[Atoms], size: RoundSize, rng: Generator
    ) -> list[Atoms]:
        """Frames of all phases across a range. Melts begin as one of the `known` structures.

        A run that leaves its phase is repeated at another temperature, and gives no frame. One
        that is halted gives its last sound frame.
        """
        tasks = []
        for phase in self.cells.system.phases:
            n_runs = size.count_runs(phase)
            parts = (rng.permutation(n_runs) + rng.random(n_runs)) / n_runs
            kelvins = np.interp(parts, (0, 1), np.multiply(range_K, _BEYOND[phase.is_melt]))
            for k, (x, pressure_GPa) in enumerate(self.cells.states(phase, n_runs, rng)):
                atoms = self.cells.sites(phase, x, pressure_GPa, rng)
                atoms = _molten(atoms, phase, known, rng) if phase.is_melt else atoms
                tries_K = list_tries_K(kelvins[k], range_K, phase.is_melt)
                tasks.append((k, phase, atoms, tries_K, pressure_GPa, _seed(rng)))
        structures: list[Atoms] = []
        with progress(len(tasks), "cells", "runs") as bar:
            for frames in self._map(partial(self._frames, size.n_frames), tasks):
                structures += frames
                bar.update()
        return structures

    def _frames(
        self,
        n_frames: int,
        number: int,
        phase: Phase,
        atoms: Atoms,
        tries_K: Sequence[float],
        pressure_GPa: float,
        seed: int,
    ) -> list[Atoms]:
        for kelvin in tries_K:
            outcome = self._run(f"{phase.name}-{number}", phase, atoms, kelvin, pressure_GPa, seed)
            if outcome.has_held or outcome.is_halted:
                break
        else:
            return []
        if outcome.is_halted:
            least_A = _CLOSEST * min(min(x.distances_A.values()) for x in self.cells.statics)
            sound = [x for x in outcome.frames[1:-1][-5:] if nearest_distance(x) > least_A]
            return [self.cells.for_teacher(x, phase.name + HALTED) for x in sound[-1:]]
        last = len(outcome.frames) - 1
        parts = np.linspace(np.interp(n_frames, _FRAMES_OF_RUN, _FIRST_PARTS), 1, n_frames)
        chosen = (outcome.frames[round(part * last)] for part in parts)
        frames = [self.cells.for_teacher(atoms, phase.name) for atoms in chosen]
        for frame in frames:
            frame.info |= {"held_out": number % _HELD_OUT == 1, "temperature_K": round(kelvin)}
        return frames

    # --- The melting point ------------------------------------------------------------------------

    def melting_guesses_K(
        self, before_K: Sequence[float], rng: Generator, statics: Sequence[Static] = ()
    ) -> list[float]:
        """A melting point within some 15 % for each static crystal, from its superheating limit.

        The search begins at the guesses `before_K`, if there are some. `statics` selects crystals.
        """
        statics = statics or self.cells.statics
        before_K = before_K or [guess_of_melting_K(x.bulk_energy_eV) for x in statics]
        tasks = [(k, x, before_K[k], _seed(rng)) for k, x in enumerate(statics)]
        return [*self._map(self._guess_K, tasks)]

    def _guess_K(self, number: int, static: Static, guess_K: float, seed: int) -> float:
        phase, pressure_GPa = static.phase, self.cells.system.pressures_GPa[0]
        atoms = self.cells.sites(phase, static.fraction, pressure_GPa, np.random.default_rng(seed))

        def has_held(kelvin: float) -> bool:
            return self._run(f"limit-{number}", phase, atoms, kelvin, pressure_GPa, seed).has_held

        return guess_by_superheating_K(has_held, guess_K)


def find_outer_meltings_K(statics: Sequence[Static], guesses_K: Sequence[float]) -> list[float]:
    """Return the lowest and the highest melting point of the crystals that melt last at their x."""
    highest_K: dict[float, float] = {}
    for static, kelvin in zip(statics, guesses_K, strict=True):
        if not static.phase.has_swaps_at(static.fraction):
            highest_K[static.fraction] = max(kelvin, highest_K.get(static.fraction, 0.0))
    kelvins = highest_K.values() or guesses_K
    return [min(kelvins), max(kelvins)]


def list_tries_K(first_K: float, range_K: Sequence[float], is_melt: bool) -> list[float]:
    """Return the temperatures at which a short run is tried until it stays in its phase.

    They lead to the hot end of the range for a melt, and to the cold end for a crystal, since a
    phase may exist in only a small part of a T–x diagram.
    """
    factor = _RETRY if is_melt else 1 / _RETRY
    end_K = max(range_K) if is_melt else min(range_K)
    n_tries = max(_LEAST_TRIES, 1 + int(np.log(end_K / first_K) / np.log(factor)))
    return [first_K * factor**k for k in range(n_tries)]


def _seed(rng: Generator) -> int:
    return int(rng.integers(1, 80_000_000))


def _molten(sites: Atoms, phase: Phase, known: Sequence[Atoms], rng: Generator) -> Atoms:
    """The atoms of a cell at the places of a known melt of a similar composition and volume."""
    fitting = [x for x in known if len(x) == len(sites)]
    melts = [x for x in fitting if x.info.get("config_type") == phase.name]
    is_real = bool(melts)
    melts = melts or [x for x in fitting if x.info.get("config_type") == phase.name + FIRST]
    if not melts:
        return sites
    if not (is_real or phase.is_solution):  # the others would release too much heat
        melts = sorted(melts, key=Atoms.get_potential_energy)[: (len(melts) + 1) // 2]
    wanted_A3, element = 1.15 * sites.get_volume(), sites.numbers.max()
    n_wanted = np.sum(sites.numbers == element)

    def distance(atoms: Atoms) -> float:
        of_volume = abs(np.log(atoms.get_volume() / wanted_A3)) * (0.3 if is_real else 1)
        return float(abs(np.sum(atoms.numbers == element) - n_wanted) / len(sites) + of_volume)

    nearest = sorted(melts, key=distance)[:4]
    atoms = with_elements_of(sites, nearest[rng.integers(len(nearest))], rng)
    volume_A3 = np.clip(atoms.get_volume(), 0.85 * sites.get_volume(), 1.5 * sites.get_volume())
    return with_volume(atoms, volume_A3 / len(atoms), is_melt=False)
