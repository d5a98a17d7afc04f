"""Short runs of small cells in LAMMPS: new structures for DFT, and a guess of the melting point."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...base.files import CONTINUE, writing
from ...errors import QuorumError, progress
from ...lammps.cells import nearest_distance
from ...lammps.plain_run import Limits, PlainRun
from ...lammps.potential import force_field_of_model
from ...lammps.stability import change_in_trajectory
from ...phases.sampling.box import timestep_fs
from ...phases.system.guess import guess_of_melting_K
from ...phases.system.phase import Phase
from ...structures.trajectory import Trajectory
from ...verification.cells import swaps_of, with_volume
from ..common.cells import FIRST, HALTED
from ..common.committee import MELT, Conditions, lenient
from .cells import Cells, with_elements_of
from .crystals import Static

_STEPS, _STRIDE, _ANGLE, _MASS_DA = 1400, 20, 0.2, 40.0  # averages do not depend on the masses
_TAKEN = 0.6, 1.0  # parts of a run after which a frame goes to DFT
_N_RUNS = {False: 3, True: 6}  # of a phase in a round, by `is_melt`, with dear DFT
_HELD_OUT = 3  # one in so many runs judges the fits
# the temperatures of the runs reach from these factors on the two ends of a range, by `is_melt`
_BEYOND = {False: (0.95, 1.02), True: (1.05, 1.17)}
_RETRY = 1.15  # factor on the temperature of a run that has left its phase
_LEAST_TRIES = 3
_SWELLING = 0.7  # relative change of the volume at which a run is halted
_CLOSEST = 0.6  # least distance in a structure for DFT, over the least one in the crystals
# In so short a run a small crystal melts at about this factor on its melting point. The search for
# that limit takes steps of the first factor, and ends within the second.
_SUPERHEATING, _STRIDE_UP, _RESOLUTION, _MOST_STRIDES = 1.28, 1.3, 1.08, 6


class Outcome(NamedTuple):
    """The end of a short run."""

    frames: list[Atoms]
    is_halted: bool  # the committee was unsure, or the volume has run away
    has_held: bool  # it has stayed in its phase


@dataclass(frozen=True)
class ShortRuns:
    """The runs of a committee, in a folder that is removed when they have served."""

    cells: Cells
    model: Path
    n_members: int
    spread_eV: float  # of the members per atom, up to which a run is within the data
    stiffness_eV_A2: float
    n_at_once: int
    in_time: Callable[[], None]

    @property
    def _folder(self) -> Path:
        return self.model.with_name("short-runs")

    def _run(
        self, name: str, phase: Phase, atoms: Atoms, kelvin: float, pressure_GPa: float, seed: int
    ) -> Outcome:
        self.in_time()
        with writing(self._folder, CONTINUE):
            self._folder.mkdir(exist_ok=True)
        elements = self.cells.system.file.settings.potential.elements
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
        )
        is_halted, dump = bool(run.run(phase.name)), run.stem.with_suffix(".dump")
        try:
            table = Trajectory(dump).read()
        except QuorumError:  # it has failed at once
            return Outcome([], True, False)
        frames = [table.atoms(row) for row in range(len(table))]
        has_held = not is_halted and not change_in_trajectory(dump, atoms, phase.is_melt, True)
        return Outcome(frames, is_halted, has_held)

    # --- Structures for DFT -----------------------------------------------------------------------

    def structures(
        self, range_K: Sequence[float], known: Sequence[Atoms], is_quick: bool, rng: Generator
    ) -> list[Atoms]:
        """Frames of all phases across a range. Melts begin as one of the `known` structures.

        A run that leaves its phase is repeated at another temperature, and gives no frame. One
        that is halted gives its last sound frame.
        """
        tasks = []
        for phase in self.cells.system.phases:
            n_runs = n_runs_of(phase, self.cells.system.pressures_GPa, is_quick)
            parts = (rng.permutation(n_runs) + rng.random(n_runs)) / n_runs
            kelvins = np.interp(parts, (0, 1), np.multiply(range_K, _BEYOND[phase.is_melt]))
            for k, (x, pressure_GPa) in enumerate(self.cells.states(phase, n_runs, rng)):
                atoms = self.cells.sites(phase, x, pressure_GPa, rng)
                atoms = _molten(atoms, phase, known, rng) if phase.is_melt else atoms
                tries_K = list_tries_K(kelvins[k], range_K, phase.is_melt)
                tasks.append((k, phase, atoms, tries_K, pressure_GPa, _seed(rng)))
        structures: list[Atoms] = []
        with (
            ThreadPoolExecutor(self.n_at_once) as pool,
            progress(len(tasks), "cells", "runs") as bar,
        ):
            try:
                for frames in pool.map(lambda task: self._frames(*task), tasks):
                    structures += frames
                    bar.update()
            finally:
                pool.shutdown(cancel_futures=True)
        shutil.rmtree(self._folder, ignore_errors=True)
        return structures

    def _frames(
        self,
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
            return [self.cells.for_dft(x, phase.name + HALTED) for x in sound[-1:]]
        last = len(outcome.frames) - 1
        frames = [self.cells.for_dft(outcome.frames[round(x * last)], phase.name) for x in _TAKEN]
        for frame in frames:
            frame.info |= {"held_out": number % _HELD_OUT == 1, "temperature_K": round(kelvin)}
        return frames

    # --- The melting point ------------------------------------------------------------------------

    def melting_guesses_K(self, before_K: Sequence[float], rng: Generator) -> list[float]:
        """A melting point within some 15 % for each static crystal, from its superheating limit.

        The search begins at the guesses `before_K`, if there are some.
        """
        statics = self.cells.statics
        before_K = before_K or [guess_of_melting_K(x.bulk_energy_eV) for x in statics]
        tasks = [(k, x, before_K[k], _seed(rng)) for k, x in enumerate(statics)]
        with ThreadPoolExecutor(self.n_at_once) as pool:
            guesses_K = [*pool.map(lambda task: self._guess_K(*task), tasks)]
        shutil.rmtree(self._folder, ignore_errors=True)
        return guesses_K

    def _guess_K(self, number: int, static: Static, guess_K: float, seed: int) -> float:
        phase, pressure_GPa = static.phase, self.cells.system.pressures_GPa[0]
        atoms = self.cells.sites(phase, static.fraction, pressure_GPa, np.random.default_rng(seed))
        held_K, lost_K, kelvin = 0.0, np.inf, _SUPERHEATING * guess_K / np.sqrt(_STRIDE_UP)
        for _ in range(_MOST_STRIDES + 2):
            if self._run(f"limit-{number}", phase, atoms, kelvin, pressure_GPa, seed).has_held:
                held_K = kelvin
            else:
                lost_K = kelvin
            kelvin = np.sqrt(held_K * lost_K) if held_K else lost_K / _STRIDE_UP
            kelvin = min(kelvin, held_K * _STRIDE_UP) if held_K else kelvin
            if lost_K < _RESOLUTION * held_K:
                break
        return float(f"{kelvin / _SUPERHEATING:.3g}")


def n_runs_of(phase: Phase, pressures_GPa: Sequence[float], is_quick: bool) -> int:
    """The short runs of a phase in a round; each gives two structures."""
    factors = [5 / 3] * is_quick + [2] * phase.is_solution + [1.5] * (len({*pressures_GPa}) > 1)
    return round(_N_RUNS[phase.is_melt] * float(np.prod(factors)))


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
