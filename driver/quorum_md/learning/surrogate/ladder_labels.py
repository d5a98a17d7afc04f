"""The frames that the surrogate of a replica exchange is fitted to, state by state.

A generator of frames yields a configuration, and is sent its energy in eV by the potential, which
is infinite if it fails. `label_in_turn` drives those of all states in step, for batches on a GPU.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Generator, Mapping
from dataclasses import dataclass, field

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ...averages.exchange_condition import TILTS
from ...exchange.proposals import ProposingStates
from ...exchange.rehearsal import observe
from ...lammps.collapse import has_overlap
from ...lammps.loaded_system import convert_box
from ...lammps.replica import TYPE, Configuration, F, X
from ...lammps.stretches import LEARNING_CYCLES, Stretches, choose_region, deform, find_chance
from ...units import EV_A3_GPA, thermal_energy_eV

Frames = Generator[Configuration, float, None]

_LARGEST_FORCE_EV_A = 40.0  # of a label; a fit would spend itself on larger ones
_FIRST_RATTLE = 0.02  # in atomic spacings
_RATTLES = 0.01, 0.08  # least and largest thermal amplitude, likewise
_STRAIN = 0.015  # standard deviation of each edge and tilt of a rattled frame under a barostat
_GROSS_KT = 0.3  # change of the gap per atom beyond which a stretch has left the phase
_COLDER = 0.6, 0.35  # factors on the temperature of the swaps for frames that are too ordered


@dataclass
class Trial:
    """The proposals of a surrogate in one state, as the potential has judged them."""

    gaps_kT: list[float] = field(default_factory=list)  # potential minus surrogate
    chances: list[float] = field(default_factory=list)  # of their acceptance


class StateLabels:
    """The labels of one state. The potential's instance loses its fixes, and must be built again.

    Attributes:
        results: the labels that have not been taken yet.
        n_calls: the evaluations of the potential for them.
    """

    def __init__(self, states: ProposingStates, s: int) -> None:
        self._states = states
        self._replica = states.replicas[s]
        self.stretches: Stretches = states.stretches[s]
        self.start = self._replica.configuration()
        self._kT_eV = thermal_energy_eV(self.stretches.temperature_K)
        self.results: list[Atoms] = []
        self.n_calls = 0
        self._replica.execute("thermo_style custom step pe")
        for name, fix in observe(self._replica).script.fixes.items():
            if fix.style != "quorum/charges":  # thermostats and held atoms would change the forces
                self._replica.execute(f"unfix {name}")

    def label(self, configuration: Configuration) -> float:
        """Evaluate a configuration, keep it if it can teach, and return its energy in eV."""
        replica = self._replica
        atoms = self._states.make_atoms(configuration)
        if has_overlap(atoms):
            return math.inf
        replica.place(self._states.complete(configuration, self.start), 0.0, forces=False)
        self.n_calls += 1
        energy_eV = replica.energy_eV(forbidden=True)
        self._forces_eV_A = replica.configuration().rows[:, F] * replica.units.energy_eV
        if not (energy_eV < math.inf and np.abs(self._forces_eV_A).max() < _LARGEST_FORCE_EV_A):
            return math.inf
        results = {"energy": energy_eV, "forces": self._forces_eV_A}
        if replica.needs_stress:
            pressures = replica.get(lambda: replica.lmp.numpy.extract_compute("thermo_press", 0, 1))
            factor = -replica.units.pressure_GPa / EV_A3_GPA
            results["stress"] = factor * pressures[[0, 1, 2, 5, 4, 3]]  # LAMMPS has xy xz yz
        atoms.calc = SinglePointCalculator(atoms, **results)
        self.results.append(atoms)
        return energy_eV

    def rattle(self, n_frames: int, rng: np.random.Generator) -> Frames:
        """Yield the start with thermal displacements, shuffled sites and strains."""
        system = self.stretches.system
        spacing_A = math.cbrt(np.linalg.det(system.cell_A) / len(system.species))
        amplitude_A = _FIRST_RATTLE * spacing_A
        if (yield self.start) < math.inf:
            before_eV_A = self._forces_eV_A
            steps_A = amplitude_A * rng.standard_normal(before_eV_A.shape)
            if (yield _displace(self.start, steps_A)) < math.inf:
                pull_eV = np.sum((before_eV_A - self._forces_eV_A) * steps_A)
                stiffness_eV_A2 = max(pull_eV / np.sum(steps_A**2), 1e-9)
                thermal = math.sqrt(self._kT_eV / stiffness_eV_A2) / spacing_A
                amplitude_A = float(np.clip(thermal, *_RATTLES)) * spacing_A
        for _ in range(n_frames - 2):
            steps_A = rng.uniform(0.7, 1.2) * amplitude_A * rng.standard_normal(system.held.shape)
            frame = _displace(self.start, steps_A)
            for swaps in system.swaps:
                frame.rows[swaps.atoms, TYPE] = rng.permutation(frame.rows[swaps.atoms, TYPE])
            if free := system.cell_motion.free:
                factors = np.exp(_STRAIN * (rng.standard_normal() + rng.standard_normal(3) / 2))
                cell_A = factors[:, None] * convert_box(frame.box)
                for row, column in (x for tilt, x in TILTS.items() if tilt in free):
                    cell_A[row, column] += _STRAIN * rng.standard_normal() * cell_A[column, column]
                frame = deform(frame, cell_A)
            yield frame

    def approach(self, n_frames: int, rng: np.random.Generator) -> Frames:
        """Yield frames of the surrogate's way from the start to its equilibrium, while it adapts.

        A stretch after which the surrogate is grossly wrong is taken back.
        """
        stretches = self.stretches
        limit_eV = _GROSS_KT * self._kT_eV * len(self.start.rows)
        self._gap_eV = (yield stretches.configuration) - stretches.energy_eV
        for _ in range(n_frames):
            former = stretches.configuration
            stretches.run(math.ceil(1.2 * LEARNING_CYCLES / n_frames), rng, adapts=True)
            gap_eV = (yield stretches.configuration) - stretches.energy_eV
            if abs(gap_eV - self._gap_eV) < limit_eV or gap_eV < self._gap_eV == math.inf:
                self._gap_eV = gap_eV
            else:
                stretches.move_to(former)

    def propose(self, n_frames: int, rng: np.random.Generator, n_cycles: int) -> Frames:
        """Yield the proposals of the chain after `approach`, and note them in `trial`."""
        plan = self._states.plan
        sites = plan.read_sites(self._states.file.folder)
        trial = self.trial = Trial()
        stretches = self.stretches
        for _ in range(n_frames):
            former = stretches.configuration
            stretches.run(n_cycles, rng, choose_region(sites, plan.share, rng))
            gap_eV = (yield stretches.configuration) - stretches.energy_eV
            trial.gaps_kT.append(gap_eV / self._kT_eV)
            trial.chances.append(find_chance((self._gap_eV - gap_eV) / self._kT_eV))
            if rng.random() < trial.chances[-1]:
                self._gap_eV = gap_eV
            else:
                stretches.move_to(former)

    def order(self, n_frames: int, rng: np.random.Generator, n_cycles: int) -> Frames:
        """Yield frames whose swaps ran too cold: the potential may order more than its fit."""
        stretches = self.stretches
        for factor in np.geomspace(*_COLDER, n_frames):
            stretches.cool_swaps(float(factor))
            stretches.run(n_cycles, rng)
            yield stretches.configuration
        stretches.cool_swaps(1.0)


def _displace(configuration: Configuration, steps_A: np.ndarray) -> Configuration:
    rows = configuration.rows.copy()
    rows[:, X] += steps_A
    return Configuration(rows, configuration.box)


def label_in_turn(
    states: ProposingStates,
    labels: Mapping[int, StateLabels],
    frames: Mapping[int, Frames],
    after_turn: Callable[[], None],
) -> None:
    """Label all frames of the states of this rank, which must be equally many in every state."""
    energies_eV: dict[int, float] = {}
    waiting: dict[int, Configuration] = {}

    def make(s: int) -> None:
        try:
            waiting[s] = frames[s].send(energies_eV[s]) if s in energies_eV else next(frames[s])
        except StopIteration:
            waiting.pop(s, None)

    def evaluate(s: int) -> None:
        energies_eV[s] = labels[s].label(waiting[s])

    states.for_each(frames, make)
    while waiting:
        states.for_each(frames, evaluate)
        after_turn()
        states.for_each(frames, make)
