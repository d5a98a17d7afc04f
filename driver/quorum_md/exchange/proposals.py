"""States of a replica exchange in which a surrogate proposes, and the potential accepts.

The surrogate, a cheap fit to the potential U, makes a reversible sequence of moves (a "stretch").
With the gap G = U − U_surrogate, its last configuration is accepted with the probability
min(1, exp(−ΔG/kT)). The frames then have the ensemble of U, however wrong the surrogate is
(Iftimie et al., doi:10.1063/1.1289534). The LAMMPS instance with U makes no steps: it evaluates
each proposal once.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt
from ase import Atoms
from numpy.random import Generator

from ..averages.exchange_condition import LoadedSystem, Swaps, group_swapping
from ..base.arrays import Array
from ..lammps.collapse import has_overlap
from ..lammps.loaded_system import convert_box
from ..lammps.replica import MORE, TYPE, Configuration, Replica, Sample, SystemFacts, V, X
from ..lammps.scripts import path_word
from ..lammps.stretches import CYCLE_STEPS, Stretches, choose_region, draw_velocities, find_chance
from ..runs.proposals import ACCEPTED
from ..units import thermal_energy_eV
from .input import RemdFile
from .layout import LammpsStates, seed_of
from .rehearsal import observe
from .surrogate_plan import STRETCHES, SurrogatePlan

_LOG = "logs/surrogate-{:03d}.lammps"


@dataclass
class _Frame:
    """The present frame of a state."""

    configuration: Configuration
    sample: Sample
    is_foreign: bool = False  # its columns are those of another state


class ProposingStates(LammpsStates):
    """LAMMPS instances of the states of a run.toml with `surrogate = true`.

    Attributes:
        plan: the surrogate. Until it is finished, `build` starts only the potential's instances.
        stretches: the surrogate's instances of this rank, by state.
    """

    OWN_COLUMNS = (ACCEPTED,)
    N_FILES = 4

    def __init__(self, file: RemdFile, world: Any) -> None:
        super().__init__(file, world)
        self.plan = SurrogatePlan()
        self.stretches: dict[int, Stretches] = {}
        self._frames: dict[int, _Frame] = {}
        self._attempt = 0
        self._sites = Atoms()
        for replica in self.replicas.values():
            replica.n_planned_steps = 0

    @property
    def n_steps(self) -> int:
        """The steps between two attempts: those of run.toml, or else those of the `plan`."""
        return self.settings.exchange.steps or self.plan.n_cycles * CYCLE_STEPS

    def build(self, checkpoint: Path, attempt: int) -> SystemFacts:
        """Start the potential's instances and, once `plan` is finished, those of the surrogate.

        See `LammpsStates.build` for the arguments and the result.
        """
        facts = super().build(checkpoint, attempt)
        for s in (s for s in self.replicas if s not in self.stretches):
            self.stretches[s] = self._make_stretches(s)
        if not self.plan.is_finished:
            return facts
        self._attempt = attempt
        self._sites = self._sites or self.plan.read_sites(self.file.folder)
        folder = checkpoint if attempt else self.plan.locate_round(self.file.folder)
        for s, stretches in self.stretches.items():
            potential = self.write_potential(s, self.plan.locate_model(self.file.folder))
            stretches.resume(potential, folder / STRETCHES.format(s), self.make_swap_seed(s))
            configuration = self.replicas[s].configuration()
            if not attempt:
                configuration = self.complete(stretches.configuration, configuration)
                self._evaluate(s, configuration, self.make_rng(s, 0))
            self._frames[s] = _Frame(configuration, self.replicas[s].sample())
        return facts

    def _make_stretches(self, s: int) -> Stretches:
        """Make the object that runs the surrogate's moves of state *s*, in a separate LAMMPS."""
        state = self.replicas[s]
        replica = Replica(
            state.comm,
            f"the surrogate of {state.label}",
            self.file.folder / _LOG.format(s),
            {},
            pressure_GPa=state.pressure_GPa,
        )
        system = _join_swaps(observe(state).system)
        return Stretches(replica, system, self.states.temperatures_K[s])

    def write_potential(self, s: int, model: Path) -> str:
        """Return the LAMMPS commands that make the file *model* the surrogate of state *s*.

        The surrogate knows only the elements in the box, so absent types are mapped to one of them.
        """
        elements = self.settings.lammps.elements
        present = self.stretches[s].system.species
        known = [x for k, x in enumerate(elements, 1) if f"type {k}" in present]
        names = " ".join(x if x in known else known[0] for x in elements)
        style = f"quorum {path_word(model)} members off outside ignore"
        return f"pair_style {style}\npair_coeff * * {names}"

    def make_swap_seed(self, s: int) -> int:
        """Return the seed of the surrogate's swaps in a state, for the present fit."""
        return seed_of(self.settings.exchange.seed, s, (1 << 59) + self.plan.n_fitted)

    def make_rng(self, s: int, *numbers: int) -> Generator:
        """Make the random generator of state *s* for one attempt or one stage of the training.

        Args:
            numbers: identify the attempt or the stage. Equal numbers give the same stream.
        """
        return np.random.default_rng([self.settings.exchange.seed, s, len(numbers), *numbers])

    def complete(self, proposal: Configuration, former: Configuration) -> Configuration:
        """Return *proposal* with the further per-atom properties of the *former* configuration.

        These properties, such as charges and masses, follow the atom types through any swaps.
        """
        rows = former.rows.copy()
        rows[:, :MORE] = proposal.rows[:, :MORE]
        has_changed = rows[:, TYPE] != former.rows[:, TYPE]
        leaving, arriving = (
            np.flatnonzero(has_changed)[np.argsort(x[has_changed, TYPE], kind="stable")]
            for x in (former.rows, rows)
        )
        rows[arriving, MORE:] = former.rows[leaving, MORE:]
        return Configuration(rows, proposal.box)

    def make_atoms(self, configuration: Configuration) -> Atoms:
        """Convert a configuration of LAMMPS to a periodic `Atoms`."""
        symbols = [self.settings.lammps.elements[int(k) - 1] for k in configuration.rows[:, TYPE]]
        positions_A = configuration.rows[:, X] - configuration.box[:3]
        return Atoms(symbols, positions_A, cell=convert_box(configuration.box).T, pbc=True)

    def _evaluate(self, s: int, configuration: Configuration, rng: Generator) -> float:
        """Give new velocities to a configuration, and return its energy in eV by the potential.

        The velocities are drawn in place, at the temperature of state *s*. The configuration stays
        in the LAMMPS instance of that state.
        """
        replica = self.replicas[s]
        rows = configuration.rows
        if type_masses := replica.read_masses_Da():
            masses = np.array(type_masses)[rows[:, TYPE].astype(int) - 1]
        else:
            masses = rows[:, MORE + ("q" in replica.optional)]
        lmp = replica.lmp
        kT = lmp.extract_global("boltz") * self.states.temperatures_K[s]
        held = self.stretches[s].system.held
        rows[:, V] = draw_velocities(masses * lmp.extract_global("mvv2e"), kT, held, rng)
        replica.place(configuration, 1.0, forces=False)
        return replica.energy_eV(forbidden=True)

    def advance(self, steps: int) -> list[Sample]:
        """Let the surrogate propose a frame for each state, and return a sample of each.

        Each proposal takes *steps* steps, rounded up to whole cycles. If the potential rejects it,
        the sample is that of the former frame.
        """
        self._attempt += 1
        rngs = {s: self.make_rng(s, self._attempt) for s in self.replicas}
        gains_eV: dict[int, float] = {}  # of the surrogate's energy

        def propose(s: int) -> None:
            """Run the surrogate from the frame of state *s*, and note the change of its energy."""
            stretches = self.stretches[s]
            stretches.move_to(self._frames[s].configuration)
            before_eV = stretches.energy_eV
            region = choose_region(self._sites, self.plan.share, rngs[s])
            stretches.run(math.ceil(steps / CYCLE_STEPS), rngs[s], region)
            gains_eV[s] = stretches.energy_eV - before_eV

        # all proposals come first, so that a GPU gets them in one batch
        self.for_each(self.replicas, propose)
        self.for_each(self.replicas, lambda s: self._decide(s, gains_eV[s], rngs[s]))
        own = {s: self._count(s, self._attempt * steps) for s in self.replicas}
        return self.gather(own)

    def _decide(self, s: int, surrogate_gain_eV: float, rng: Generator) -> None:
        """Accept or reject the proposal of state *s* by the Metropolis criterion.

        Args:
            surrogate_gain_eV: change of the surrogate's energy from the frame to the proposal.
        """
        frame = self._frames[s]
        proposal = self.complete(self.stretches[s].configuration, frame.configuration)
        # a potential may fail where nuclei overlap, and no ensemble has such frames
        is_possible = not has_overlap(self.make_atoms(proposal))
        energy_eV = self._evaluate(s, proposal, rng) if is_possible else math.inf
        gain_eV = energy_eV - frame.sample.energy_eV - surrogate_gain_eV
        if rng.random() < find_chance(-gain_eV / thermal_energy_eV(self.states.temperatures_K[s])):
            self._frames[s] = _Frame(proposal, self.replicas[s].sample())
            before, after = frame.configuration.rows[:, TYPE], proposal.rows[:, TYPE]
            self.stretches[s].state.count(before[before != after].astype(int))
        elif frame.is_foreign and self.settings.output.columns:
            self.replicas[s].place(frame.configuration, 1.0, forces=False)
            self._frames[s] = _Frame(frame.configuration, self.replicas[s].sample())

    def _count(self, s: int, step: int) -> Sample:
        """Return the sample of state *s* at *step*, with its counts of accepted moves and swaps."""
        sample = self._frames[s].sample
        state = self.stretches[s].state
        swaps = {kind: float(state.n_changed[kind - 1]) for kind in sample.swaps}
        columns = np.append(sample.columns, state.n_accepted)
        return replace(sample, step=step, swaps=swaps, columns=columns)

    def get_configuration(self, s: int) -> Configuration:
        """Return the last accepted configuration of state *s*, which must be on this rank."""
        return self._frames[s].configuration

    def exchange(
        self,
        sources: npt.NDArray[np.int64],
        energies_eV: Array,
        displaced: Mapping[int, Configuration],
    ) -> None:
        """Give each state s the frame and sample of state `sources[s]`, with scaled velocities.

        No energy is evaluated, and *energies_eV* and *displaced* are not used.
        """
        kelvins = self.states.temperatures_K
        for s, frame in self.layout.move(sources, self._frames).items():
            ratio = kelvins[s] / kelvins[sources[s]]
            frame.configuration.rows[:, V] *= math.sqrt(ratio)
            sample = replace(frame.sample, kinetic_K=ratio * frame.sample.kinetic_K)
            self._frames[s] = _Frame(frame.configuration, sample, is_foreign=True)

    def save(self, folder: Path) -> None:
        """Write the accepted frames and the state of the surrogate's moves to a checkpoint."""
        for s, replica in self.replicas.items():
            replica.put(self._frames[s].configuration, 1.0)
            self.stretches[s].save(folder / STRETCHES.format(s))
        super().save(folder)

    def close(self) -> None:
        """Close the LAMMPS instances of the potential and of the surrogate."""
        super().close()
        for stretches in self.stretches.values():
            stretches.replica.close()


def _join_swaps(system: LoadedSystem) -> LoadedSystem:
    """Return a system with one move for each set of atoms that can take each other's places."""
    groups = group_swapping(system.species, system.swaps)
    sets = (groups == number for number in np.unique(groups[groups >= 0]))
    swaps = (Swaps(atoms, tuple(np.unique(system.species[atoms]).tolist())) for atoms in sets)
    return replace(system, swaps=tuple(x for x in swaps if len(x.species) > 1))
