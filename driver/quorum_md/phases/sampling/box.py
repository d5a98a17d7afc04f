"""A box of atoms in LAMMPS, which the jobs of `quorum phases` command and look into.

All atoms have one mass. No classical average depends on it, and the centre of mass then moves
apart from everything else.
"""

from __future__ import annotations

import re
import signal
import zlib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import numpy as np
from ase import Atoms

from ...base.arrays import Array, Integers
from ...base.elements import mass_Da
from ...base.lammps_words import words_of
from ...base.rank_groups import wait_for_all
from ...errors import QuorumError
from ...lammps.box import FilledBox, Frame, Spares
from ...lammps.collapse import GUARD_STEPS, check_forces
from ...lammps.members import Members
from ...lammps.potential import ForceField
from ...lammps.replica import LammpsError
from ...lammps.scripts import path_word
from ...lammps.stability import Change
from ...runs.departures import Outside, merge_warnings
from ...units import ATOMIC_TIME_FS, BOHR_A, DALTON_ELECTRON_MASSES, HARTREE_EV
from ..blocks.store import Store
from ..system.grid import State
from ..system.phase import Phase
from ..system.system import System

_FS = ATOMIC_TIME_FS / BOHR_A * (DALTON_ELECTRON_MASSES * HARTREE_EV) ** 0.5  # in √(Da Å²/eV)
_FORCES = "quorum_forces"
_LONE_ERROR_S = 20.0  # within which the other ranks of a job would have met the same error
ROW_STEPS = 10  # between two rows of a state, two sets of swaps, and two tests for a collapse


class StoppedError(Exception):
    """A signal or the time limit ends a block, which is then not kept."""


@dataclass(frozen=True)
class JobContext:
    """The things that every job of a phase works with."""

    system: System
    potential: ForceField
    store: Store
    comm: Any  # the ranks of the job
    after_steps: Callable[[int], None] = lambda _: None  # may raise `StoppedError`
    failure: Change = ""  # if given, a block does not run, and has this change
    spares: Spares | None = None  # the boxes of earlier jobs

    def __post_init__(self) -> None:
        if self.comm is not None:  # jobs rewrite the commands, which must therefore be plain
            object.__setattr__(self, "potential", self.potential.written_out)

    def find_members(self) -> Members:
        """Return the members that the probe has found, on this rank or on another."""
        probed = self.potential.findings.get("probe")
        return probed.probe.members if probed else self.store.read_members()

    def generator(self, kind: str, state: State, number: int) -> np.random.Generator:
        """Random numbers of one block."""
        name = f"{self.store.phase.name}/{self.store.folder(kind, state).name}"
        seed = self.system.file.settings.run.seed
        return np.random.default_rng([seed, zlib.crc32(name.encode()), number])

    def symbols_of(self, types: Integers) -> list[str]:
        return [self.system.file.settings.potential.elements[k - 1] for k in types]

    def types_of(self, symbols: Sequence[str]) -> Integers:
        elements = self.system.file.settings.potential.elements
        return np.array([elements.index(symbol) + 1 for symbol in symbols])


def timestep_fs(mass_Da: float, stiffness_eV_A2: float, angle: float) -> float:
    """The time in which an atom on a spring of this stiffness turns by the angle."""
    return float(angle * _FS * (mass_Da / stiffness_eV_A2) ** 0.5)


def common_mass_Da(phase: Phase) -> float:
    """The mass that all atoms have in the runs of a phase."""
    return float(np.mean([mass_Da(name) for name in phase.counts]))


def seed_of(generator: np.random.Generator) -> int:
    """A seed that LAMMPS takes."""
    return int(generator.integers(1, 800_000_000))


class Box(FilledBox):
    """The box of a job, with the potential and on the ranks of its context."""

    def __init__(
        self, context: JobContext, label: str, log: Any, frame: Frame, commands: Sequence[str] = ()
    ) -> None:
        super().__init__(context.comm, context.potential, label, log, frame, commands)
        self.context, self.may_shear = context, context.store.phase.freedom == "all"
        self.spares = context.spares

    def fill(self) -> None:
        if self.uses_kokkos and not self.lmp.has_style("pair", "hybrid/scaled/kk"):
            fact = "this LAMMPS has no hybrid/scaled for KOKKOS, which `quorum phases` needs"
            raise QuorumError(f"arguments: {fact}; take a later release, or leave out `-k on`")
        super().fill()

    def prepare(self) -> None:
        self._guard = self.make_guard(max(self.context.system.pressures_GPa))
        n_types = len(self.potential.table.elements)
        self.masses_Da = self.lmp.numpy.extract_atom("mass")[1 : n_types + 1].copy()
        self.mass_Da = common_mass_Da(self.context.store.phase)
        self.do(f"mass * {self.mass_Da!r}", f"fix {_FORCES} all store/force")
        self.member_parts = self.comm.bcast(
            self.context.find_members() if self.comm.rank == 0 else None
        )
        self.find_members()
        self.do("thermo_style custom step pe vol pxx pyy pzz", "thermo_modify norm no", "thermo 0")

    def get(self, call: Callable[[], Any], where: str = "") -> Any:
        """Turn an error of only some ranks into a crash, as the others would wait for ever."""
        try:
            return super().get(call, where)
        except LammpsError as error:
            from lammps import MPIAbortException

            is_own = isinstance(error.__cause__, MPIAbortException)
            if is_own and not wait_for_all(self.comm, _LONE_ERROR_S):
                signal.raise_signal(signal.SIGABRT)
            raise

    @property
    def potential_words(self) -> list[list[str]]:
        """The words of each command that has made the potential of this box."""
        return [words_of(command) for command in self.commands]

    def has_fix(self, style: str) -> bool:
        return bool(self.lmp.has_style("fix", style))

    def steps(self, n: int) -> None:
        """Go on with the dynamics that `set_up` has begun; raises `CollapseError`."""
        is_reusable = self.is_reusable
        self.is_reusable = False  # a run that was halted may leave traces
        try:
            self.advance(n)
        except LammpsError:  # LAMMPS has many words for a run that blows up
            self._guard.check_volume(self.volume_A3)
            check_forces(self.all(self.local("f")) * self.units.energy_eV)
            raise
        self._guard.check_volume(self.volume_A3)
        if self.step % GUARD_STEPS < n:
            self.check_collapse()
        self.is_reusable = is_reusable
        self.context.after_steps(n)

    def set_cell(self, cell_A: Array) -> None:
        self._guard.check_volume(cell_A.diagonal().prod())
        super().set_cell(cell_A)

    def check_collapse(self) -> None:
        """Raise `CollapseError` if the last evaluation shows atoms in a hole of the potential."""
        self.energy_eV()  # raises if it is not finite
        frame, forces = self.look()
        symbols = self.context.symbols_of(frame.types)
        atoms = Atoms(symbols, frame.scaled @ frame.cell_A, cell=frame.cell_A)
        molecule = self.context.store.phase.molecule
        self._guard.check(atoms, forces, molecule.size if molecule else 1)

    def set_timestep(self, stiffness_eV_A2: float, angle: float) -> None:
        """Take the `timestep_fs` of these atoms, times the factor of the run file."""
        factor = self.context.system.file.settings.run.timestep_factor
        step_fs = timestep_fs(self.mass_Da, stiffness_eV_A2, factor * angle)
        self.do(f"timestep {step_fs / self.units.time_fs!r}")

    def draw_velocities(self, kelvin: float, generator: np.random.Generator) -> None:
        self.do(f"velocity all create {kelvin} {seed_of(generator)} mom yes dist gaussian")

    def start_langevin(self, move: str, kelvin: float, generator: np.random.Generator) -> None:
        """Give new velocities, the integrator `move` as fix quorum_move, and fix quorum_bath."""
        self.draw_velocities(kelvin, generator)
        steps = 20 * self.context.store.phase.slowness("state")
        bath = f"langevin {kelvin} {kelvin} $({steps}*dt) {seed_of(generator)} zero yes"
        self.do(f"fix quorum_move all {move}", f"fix quorum_bath all {bath}")
        self.do(*self._guard.list_halt_commands(ROW_STEPS))

    def look(self) -> tuple[Frame, Array]:
        """The current frame, and the forces (N, 3) of the potential in eV/Å."""
        n_local = int(self.lmp.extract_setting("nlocal"))
        forces = self.lmp.numpy.extract_fix(_FORCES, 1, 2) if n_local else np.empty((0, 3))
        columns = [self.local(name) for name in ("id", "type", "x")]
        rows = self.all(np.column_stack([*columns, forces[:n_local]]))
        rows, cell_A = rows[np.argsort(rows[:, 0])], self.cell_A
        scaled = (rows[:, 2:5] - self.box()[:3]) @ np.linalg.inv(cell_A)
        return Frame(cell_A, scaled, rows[:, 1].astype(int)), rows[:, 5:] * self.units.energy_eV

    @contextmanager
    def keep_bath_forces(self) -> Iterator[None]:
        """Give the thermostat its present forces back after the set-ups within the block.

        Each set-up draws new ones. Two half kicks with independent noise would cool the box.
        """
        before = self._gather_bath_forces()
        yield
        changes = before - self._gather_bath_forces()
        self.set_noise(self.local("f") + changes[self.local("id").ravel().astype(int) - 1])

    def _gather_bath_forces(self) -> Array:
        """Return the forces (N, 3) that are not of the potential, in the units of LAMMPS."""
        forces = np.column_stack([self.gather(column) for column in self.local("f").T])
        return np.asarray(forces - self.look()[1] / self.units.energy_eV)

    def predict_half_step(self) -> Frame:
        """Return the frame halfway through the next step's drift, in the present cell."""
        step = self.lmp.extract_global("dt")
        kick = step / 2 * self.lmp.extract_global("ftm2v") / self.mass_Da
        positions_A = self.local("x") + step / 2 * (self.local("v") + kick * self.local("f"))
        columns = [self.local(name).ravel() for name in ("id", "type")]
        rows = self.all(np.column_stack([*columns, positions_A]))
        rows = rows[np.argsort(rows[:, 0])]
        cell_A = self.cell_A
        return Frame(cell_A, rows[:, 2:] @ np.linalg.inv(cell_A), rows[:, 1].astype(int))

    def set_types(self, types: Integers) -> None:
        """Give the atoms and their ghosts these types (N,). Forces and lists stay as they are.

        With `has_second_copy`, a set-up must follow.
        """
        if n_known := int(self.lmp.extract_setting("nall")):
            ids, own = (self.lmp.numpy.extract_atom(key, nelem=n_known) for key in ("id", "type"))
            own[:] = types[ids - 1]

    def restore_atoms(self, frame: Frame) -> None:
        """Return to the types and scaled positions of a recent frame, with reversed velocities."""
        now = self.look()[0]
        steps = frame.scaled - now.scaled
        steps_A = (steps - steps.round()) @ now.cell_A
        if self.lmp.extract_setting("nlocal"):
            self.local("x")[:] += steps_A[self.local("id").ravel() - 1]
            self.local("v")[:] *= -1
        self.set_types(frame.types)
        self.set_up()

    def gaps_eV(self) -> Array:
        """(K,) energies of the members less the driving one."""
        return self.member_energies_eV() - self.energy_eV()

    def outside(self, since_step: int) -> dict[str, Any]:
        """The keys of a block that say how the steps after this one left the data of the model.

        It ends the log, which only the first rank reads. All ranks get the same result.
        """
        self.do("log none")
        lines = self.log.read_text(errors="replace").splitlines() if self.comm.rank == 0 else []
        found = self.comm.bcast(
            Outside.at(merge_warnings(lines), np.arange(since_step, self.step + 1))
        )
        return {"outside": found.finding, "outside_share": found.share}

    def reach_A(self) -> float:
        """The longest cutoff plus the skin, once the box is set up."""
        path = self.log.with_suffix(".communication")
        self.do(f"info out overwrite {path_word(path)} communication")
        reach_A = 0.0
        if self.comm.rank == 0:
            reach_A = float(re.findall(r"Communication cutoff = (\S+)", path.read_text())[0])
            path.unlink()
        return float(self.comm.bcast(reach_A))

    def thermo(self, keyword: str) -> float:
        return float(self.get(lambda: self.lmp.get_thermo(keyword)))

    def scalar_of_fix(self, name: str) -> float:
        return float(self.get(lambda: self.lmp.extract_fix(name, 0, 0)))

    def entry_of_fix(self, name: str, index: int) -> float:
        """Return an entry of the global vector of a fix, counted from 0."""
        return float(self.get(lambda: self.lmp.extract_fix(name, 0, 1, index)))

    def scalar_of_compute(self, name: str) -> float:
        return float(self.get(lambda: self.lmp.extract_compute(name, 0, 0)))
