"""Reversible stretches of Monte Carlo on a cheap potential, as proposals for an expensive one.

A stretch is a sequence of cycles. A cycle makes these moves once, in a random order:

- `CYCLE_STEPS` steps from new momenta, accepted by the total energy (hybrid Monte Carlo);
- the trials of one set of swapping atoms, by `fix quorum/swap` with learned chains;
- a change of one free component of the cell.

Each move obeys detailed balance, and each order is as likely as its reverse. So a stretch obeys
detailed balance too, at any time step. Masses do not matter to it, and are all equal. A stretch may
be limited to some atoms, which must be chosen independently of the current configuration.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ..averages.exchange_condition import EDGES, TILTS, LoadedSystem, Mask
from ..base.arrays import Array, Integers
from ..base.files import Format, write_json
from ..base.run_file import from_table
from ..errors import QuorumError
from ..units import EV_A3_GPA, thermal_energy_eV
from .loaded_system import convert_box
from .replica import MORE, TYPE, Configuration, Replica, V, X
from .scripts import path_word

CYCLE_STEPS = 10
LEARNING_CYCLES = 100  # in which swaps learn their chains
_FORMAT = Format("quorum-md stretches", 1)
_SWAP_STEP = 1000  # the swaps of set k act at this step + k, which no dynamics reaches
_MD_ACCEPTANCE = 0.8
_CELL_ACCEPTANCE = 0.45
_ADAPTATION = 0.3  # change of ln(size of a move) for a miss of its acceptance by 1
_MASS_DA = 100.0


@dataclass
class StretchState:
    """The sizes of the moves, which adapt only before a run, and its counts."""

    timestep_ps: float = 0.004
    # standard deviation of each move of the cell: in ln(edge), or in tilt over edge
    strains: dict[str, float] = field(default_factory=dict)
    n_accepted: int = 0  # stretches that the expensive potential has accepted
    n_changed: tuple[int, ...] = ()  # sites that have lost each type in these

    def count(self, lost_types: Integers) -> None:
        """Count an accepted stretch; `lost_types` are the former types of the changed sites."""
        self.n_accepted += 1
        counts = np.bincount(lost_types - 1, minlength=len(self.n_changed))
        self.n_changed = tuple((counts + self.n_changed).tolist())


class Stretches:
    """The moves that the script of a state allows, in a LAMMPS instance with another potential.

    All ranks of the instance call every method, with generators in the same state.

    Args:
        replica: a closed instance, with the pressure of the state.
        system: the held coordinates, the swaps and the free components of the cell.

    Attributes:
        configuration, energy_eV: the end of the last move, and its energy by this potential.
    """

    def __init__(self, replica: Replica, system: LoadedSystem, temperature_K: float) -> None:
        self.replica = replica
        self.system = system
        self.temperature_K = temperature_K
        motion = system.cell_motion
        single = [x for x in (*EDGES, *TILTS) if x in motion.free and x not in motion.coupled]
        # the components that change together, as ("x", "y", "z") or ("xy",)
        coupled = [(*motion.coupled,)] if motion.coupled else []
        self._cell_moves = [(x,) for x in single] + coupled
        self._kT_eV = thermal_energy_eV(temperature_K)
        self.state = StretchState()
        self._is_adapting = False

    def start(self, potential: str, start: Configuration, n_types: int, seed: int) -> None:
        """Open the instance and load a configuration; the swaps begin their learning phase.

        Args:
            potential: LAMMPS commands of the cheap potential, in metal units.
            n_types: Number of atom types.
            seed: Seed of the swap fixes.
        """
        self._reopen = partial(self._create, potential, start, n_types, seed)
        self._reopen()
        strain = 0.02 / math.sqrt(len(start.rows))
        strains = {" ".join(x): strain for x in self._cell_moves}
        self.state = StretchState(strains=strains, n_changed=(0,) * n_types)
        self.move_to(start)

    def save(self, restart: Path) -> None:
        """Write a LAMMPS restart file, and `state` as JSON beside it.

        Call `resume` before any further move.
        """
        self.replica.save(restart)
        if self.replica.comm.rank == 0:
            write_json(restart.with_suffix(".json"), _FORMAT.stamped(asdict(self.state)))

    def resume(self, potential: str, restart: Path, seed: int) -> None:
        """Open the instance from the files of `save`, with the same potential and seed."""
        self._reopen = partial(self._read, potential, restart, seed)
        self._reopen()
        path = restart.with_suffix(".json")
        content = _FORMAT.read(path, "put it back from a copy")
        self.state = from_table(str(path), StretchState, content)
        self.move_to(self.replica.configuration())

    def move_to(self, configuration: Configuration) -> None:
        """Load a configuration into LAMMPS as the current one, and update `energy_eV`.

        Its optional properties of atoms, such as charges, are dropped.
        """
        self.configuration = Configuration(configuration.rows[:, :MORE].copy(), configuration.box)
        self.replica.place(self.configuration, 0.0, forces=False)
        self.energy_eV = self.replica.energy_eV()

    def run(
        self, n_cycles: int, rng: Generator, chosen: Mask | None = None, *, adapts: bool = False
    ) -> None:
        """Run one stretch. It is reversible unless it `adapts`, or swaps are still learning.

        Args:
            chosen: Mask (N,) of the atoms that may move and swap; all by default.
            adapts: Tune the time step and the strains towards their target acceptance rates.
        """
        self._is_adapting = adapts
        self._chosen = np.ones(len(self.system.held), bool) if chosen is None else chosen
        moves: list[Callable[[Generator], None]] = [self._try_steps]
        moves += [partial(self._swap, k) for k in self._limit_moves()]
        moves += [partial(self._try_cell, components) for components in self._cell_moves]
        for _ in range(n_cycles):
            for k in rng.permutation(len(moves)):
                moves[k](rng)

    def _limit_moves(self) -> list[int]:
        """Restrict the dynamics and the swaps to the atoms that were chosen for this stretch.

        Returns the indices in `system.swaps` of the sets whose chosen atoms have at least two
        types, as only these can swap.
        """
        self._fill_group("moving", self._chosen)
        numbers = []
        for k, swaps in enumerate(self.system.swaps):
            sites = swaps.atoms & self._chosen
            can_swap = len({*self.configuration.rows[sites, TYPE]}) > 1
            self._fill_group(f"sites{k}", sites if can_swap else swaps.atoms)
            if can_swap:
                numbers.append(k)
        return numbers

    def _fill_group(self, name: str, is_member: Mask) -> None:
        """Make the LAMMPS group `name` contain exactly the atoms of the mask `is_member` (N,)."""
        commands = ["empty", "clear"]
        if is_member.any():
            commands.append(f"id {' '.join(map(str, np.flatnonzero(is_member) + 1))}")
        for words in commands:
            self.replica.execute(f"group {name} {words}")

    def cool_swaps(self, factor: float) -> None:
        """Run the swaps at `factor` times the temperature; 1 restores the correct ensemble."""
        for k in range(len(self.system.swaps)):
            self.replica.execute(f"fix_modify swaps{k} T {factor * self.temperature_K!r}")

    def _create(self, potential: str, start: Configuration, n_types: int, seed: int) -> None:
        """Open a new instance with the box, atoms, groups and moves; arguments as in `start`."""
        replica, box, n_atoms = self.replica, start.box, len(start.rows)
        replica.open()
        bounds = " ".join(map(repr, box[[0, 3, 1, 4, 2, 5]].tolist()))
        region = f"block {bounds}"
        if box[6:].any() or self.system.cell_motion.free & {*TILTS}:
            region = f"prism {bounds} {' '.join(map(repr, box[6:].tolist()))}"
        for command in ("units metal", f"region box {region}", f"create_box {n_types} box"):
            replica.execute(command)
        replica.execute(f"mass * {_MASS_DA}")
        types = start.rows[:, TYPE].astype(int).tolist()
        ids = [*range(1, n_atoms + 1)]
        replica.lmp.create_atoms(n_atoms, ids, types, start.rows[:, X].ravel().tolist())
        groups = {f"held{axis}": held for axis, held in enumerate(self.system.held.T)}
        groups |= {f"sites{k}": swaps.atoms for k, swaps in enumerate(self.system.swaps)}
        for name, is_member in (groups | {"moving": np.ones(n_atoms, bool)}).items():
            self._fill_group(name, is_member)
        self._add_moves(potential, seed)

    def _read(self, potential: str, restart: Path, seed: int) -> None:
        """Open a new instance from a restart file, and add the potential and the moves."""
        self.replica.open()
        self.replica.execute(f"read_restart {path_word(restart)}")
        self._add_moves(potential, seed)

    def _add_moves(self, potential: str, seed: int) -> None:
        """Load the potential, and define the fixes for dynamics, fixed coordinates and swaps.

        `potential` is the text of its LAMMPS commands. The swap fix of set k gets `seed` + k.
        """
        replica = self.replica
        commands = ["neighbor 1.0 bin", "neigh_modify every 1 delay 0", "fix steps moving nve"]
        for axis in np.flatnonzero(self.system.held.any(axis=0)):
            forces = " ".join("0" if k == axis else "NULL" for k in range(3))
            commands.append(f"fix hold{axis} held{axis} setforce {forces}")
        for k, swaps in enumerate(self.system.swaps):
            step = _SWAP_STEP + k
            n_trials = 12 + np.count_nonzero(swaps.atoms) // 8  # one round of learned chains
            types = " ".join(name.removeprefix("type ") for name in swaps.species)
            commands.append(
                f"fix swaps{k} sites{k} quorum/swap {step} {n_trials} {seed + k} "
                f"{self.temperature_K!r} types {types} learn {LEARNING_CYCLES * step}"
            )
        commands += ["thermo_style custom step pe", "run 0 post no", "log none"]
        replica.run_text("\n".join([potential, *commands]))
        replica.check("the surrogate")
        replica.sort_ids()

    def _try_steps(self, rng: Generator) -> None:
        """Make one move of hybrid Monte Carlo: `CYCLE_STEPS` MD steps from new velocities.

        The move is accepted by the change of the total energy, and the time step is tuned if the
        stretch adapts. If the steps blow up, a single rank reopens LAMMPS and rejects the move,
        whereas several ranks raise `QuorumError`.
        """
        replica = self.replica
        per_kinetic_eV = 0.5 * _MASS_DA * replica.lmp.extract_global("mvv2e")
        rows = self.configuration.rows
        masses = np.full(len(rows), 2 * per_kinetic_eV)
        resting = self.system.held | ~self._chosen[:, None]
        rows[:, V] = draw_velocities(masses, self._kT_eV, resting, rng)
        before_eV = self.energy_eV + per_kinetic_eV * np.sum(rows[:, V] ** 2)
        replica.local("v")[:] = rows[replica.local("id").ravel() - 1, V]
        # a fixed length would bring some vibrations back to their start
        timestep_ps = self.state.timestep_ps * rng.uniform(0.7, 1.0)
        try:
            trial, energy_eV = self._advance(0, CYCLE_STEPS, timestep_ps)
            gain_eV = energy_eV + per_kinetic_eV * np.sum(trial.rows[:, V] ** 2) - before_eV
        except QuorumError:  # the steps have blown up
            if replica.comm.size > 1:
                raise
            self._reopen()
            self._limit_moves()
            trial, energy_eV, gain_eV = self.configuration, math.inf, math.inf
        chance = self._conclude(trial, energy_eV, -gain_eV / self._kT_eV, rng)
        if self._is_adapting:
            self.state.timestep_ps *= math.exp(_ADAPTATION * (chance - _MD_ACCEPTANCE))

    def _swap(self, number: int, _: Generator) -> None:
        """Make the swap trials of the set `system.swaps[number]`, and keep the result.

        They happen in one LAMMPS step of zero length. The fix has its own random numbers, so the
        generator is not used.
        """
        self.configuration, self.energy_eV = self._advance(_SWAP_STEP + number - 1, 1, 0.0)

    def _advance(self, first: int, n_steps: int, timestep_ps: float) -> tuple[Configuration, float]:
        """Run `n_steps` from step number `first`; return the configuration and its energy in eV.

        The step numbers select the move, as each swap fix acts only at a number of its own.
        `configuration` and `energy_eV` of this object stay unchanged.
        """
        replica = self.replica
        replica.execute(f"reset_timestep {first}")
        replica.execute(f"timestep {timestep_ps!r}")
        replica.execute(f"run {n_steps} post no")
        return replica.configuration(), replica.energy_eV()

    def _try_cell(self, components: Sequence[str], rng: Generator) -> None:
        """Make one Metropolis trial of the cell, at fixed scaled positions.

        `components` are the edges whose logarithms take the same random step, as ("x", "y"), or a
        tilt, as ("xy",). The size of the step is tuned if the stretch adapts.
        """
        name = " ".join(components)
        strain = self.state.strains[name] * rng.standard_normal()
        before_A = convert_box(self.configuration.box)
        after_A = before_A.copy()
        log_jacobian = 0.0
        for edge in (x for x in components if x in EDGES):
            after_A[EDGES[edge]] *= math.exp(strain)
            log_jacobian += strain * (np.count_nonzero(~self.system.held[:, EDGES[edge][0]]) + 1)
        for tilt, place in TILTS.items():
            motion = self.system.cell_motion
            if tilt in components:
                after_A[place] += strain * before_A[place[1], place[1]]
            elif tilt not in motion.free and motion.scaled_with.get(tilt) in components:
                after_A[place] *= math.exp(strain)
        trial = deform(self.configuration, after_A)
        self.replica.place(trial, 0.0, forces=False)
        energy_eV = self.replica.energy_eV()
        growth_A3 = after_A.diagonal().prod() - before_A.diagonal().prod()
        work_eV = (self.replica.pressure_GPa or 0.0) / EV_A3_GPA * growth_A3
        log_chance = log_jacobian - (energy_eV - self.energy_eV + work_eV) / self._kT_eV
        chance = self._conclude(trial, energy_eV, log_chance, rng)
        if self._is_adapting:
            self.state.strains[name] *= math.exp(_ADAPTATION * (chance - _CELL_ACCEPTANCE))

    def _conclude(
        self, trial: Configuration, energy_eV: float, log_chance: float, rng: Generator
    ) -> float:
        """Accept or undo the trial that LAMMPS has loaded; return the acceptance probability.

        Args:
            trial, energy_eV: The trial and its potential energy, which become current if it is
                accepted.
            log_chance: Logarithm of the Metropolis ratio.
        """
        chance = find_chance(log_chance)
        if rng.random() < chance:
            self.configuration, self.energy_eV = trial, energy_eV
        else:
            self.replica.put(self.configuration, 0.0)
        return chance


def find_chance(log_ratio: float) -> float:
    """Return the Metropolis acceptance probability min(1, exp(log_ratio)); 0 for NaN."""
    return 0.0 if math.isnan(log_ratio) else math.exp(min(0.0, log_ratio))


def draw_velocities(masses: Array, kT: float, held: Mask, rng: Generator) -> Array:
    """Draw Maxwell velocities (N, 3), with zero total momentum along unconstrained axes.

    Args:
        masses: Shape (N,), in a unit in which m v²/2 is an energy in the unit of `kT`.
        held: Mask (N, 3) of the fixed coordinates, which get zero velocity.
    """
    velocities = rng.standard_normal(held.shape) * np.sqrt(kT / masses)[:, None]
    drift = masses @ velocities / masses.sum()
    return np.where(held, 0.0, velocities - drift * ~held.any(axis=0))


def choose_region(sites: Atoms, share: float, rng: Generator) -> Mask | None:
    """Select the fraction `share` of the sites that lie nearest to a random point.

    Args:
        sites: A fixed reference structure, so that the choice is independent of the configuration.

    Returns:
        A mask (N,), or None for all atoms if `share` is 1 or more.
    """
    if share >= 1:
        return None
    apart = sites.get_scaled_positions() - rng.random(3)
    distances_A = np.linalg.norm((apart - apart.round()) @ sites.cell.array, axis=1)
    return np.asarray(distances_A <= np.quantile(distances_A, share))


def deform(configuration: Configuration, cell_A: Array) -> Configuration:
    """Map a configuration to a cell (3, 3; vectors as columns) at fixed scaled positions."""
    corner_A = configuration.box[:3]
    gradient = cell_A @ np.linalg.inv(convert_box(configuration.box))
    rows = configuration.rows.copy()
    rows[:, X] = corner_A + (rows[:, X] - corner_A) @ gradient.T
    tilts_A = cell_A[np.triu_indices(3, 1)]
    return Configuration(rows, np.array([*corner_A, *corner_A + cell_A.diagonal(), *tilts_A]))
