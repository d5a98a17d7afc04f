"""Interface pinning in which i-PI moves the atoms, and LAMMPS computes their forces.

Both run in one process, because the socket of `fix ipi` does not carry the energies of members.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.io import read
from ase.stress import voigt_6_to_full_3x3_stress

from ..base.alarm_terms import EVERY
from ..base.arrays import Array
from ..lammps.members import WITH_MEMBERS, WITHOUT_MEMBERS
from ..lammps.replica import F, SystemFacts, X
from ..lammps.scripts import path_word
from ..order_parameters.pinned import PinnedVariable
from ..runs.departures import Departure
from ..units import BOHR_A, EV_A3_GPA
from .engines import ENGINES, IpiEngine, LammpsEngine, LammpsInstance
from .input import PinFile
from .jobs import Stage

_PRESSURES = "pxx", "pyy", "pzz", "pyz", "pxz", "pxy"  # in Voigt's order


class _LammpsClient(LammpsInstance):
    """An instance of LAMMPS that evaluates given structures in an orthorhombic box."""

    def start(self, atoms: Atoms) -> SystemFacts:
        """Start LAMMPS with these atoms, and return facts such as its masses and time step."""
        restart = self.folder / "client.restart"
        self.begin(atoms, 1.0, 1, restart)
        facts = self.build(restart, "thermo_style custom step pe press\n", 1, None)
        self._configuration = self.replica.configuration()
        self.replica.execute(WITHOUT_MEMBERS)
        self.replica.execute("log none")  # every structure would add a page
        return facts

    def evaluate(self, cell_bohr: Array, positions_bohr: Array) -> tuple[Any, ...]:
        """Return the energy, forces and virial of a structure, as a driver of i-PI does."""
        from ..ipi.model import to_reply

        replica = self.replica
        lengths_A = np.diagonal(cell_bohr) * BOHR_A
        self._configuration.box[:6] = 0, 0, 0, *lengths_A
        self._configuration.rows[:, X] = (positions_bohr * BOHR_A) % lengths_A
        replica.place(self._configuration, velocity_factor=0.0, forces=False)
        pressures = np.array([replica.lmp.get_thermo(name) for name in _PRESSURES])
        forces_eV_A = replica.configuration().rows[:, F] * replica.units.energy_eV
        pressures_GPa = voigt_6_to_full_3x3_stress(pressures) * replica.units.pressure_GPa
        virial_eV = pressures_GPa * replica.lengths.prod() / EV_A3_GPA
        return to_reply(replica.energy_eV(), forces_eV_A, virial_eV, "")

    def compute_members_eV(self) -> Array:
        """Return the members' energies for the last structure, computing them if necessary."""
        if np.isnan(members_eV := self.replica.member_energies_eV()).any():
            for command in (WITH_MEMBERS, "run 0 post no", WITHOUT_MEMBERS):
                self.replica.execute(command)
            return self.replica.member_energies_eV()
        return members_eV

    def watch(self, step: int) -> None:
        """Let pair_style quorum test the last structure for extrapolation, every `EVERY` steps.

        `step` is the number of i-PI's step. The pair style tests only in a step of dynamics, which
        moves no atom here. Its warnings go to the log of LAMMPS, where `departures` finds them.
        """
        if step and not step % EVERY:
            log = f"log {path_word(self.replica.log)} append"
            for command in (f"reset_timestep {step - 1}", log, "run 1 post no", "log none"):
                self.replica.execute(command)


class IpiWithLammps(IpiEngine):
    """One configuration that i-PI moves with the forces, masses and time step of a script."""

    def __init__(
        self, file: PinFile, variable: PinnedVariable, comm: Any, folder: Path, label: str
    ) -> None:
        """Set up i-PI and LAMMPS without starting them; see `LammpsEngine` for the arguments."""
        super().__init__(file, variable, comm, folder, label)
        self._client = _LammpsClient(file, comm, folder, label, ())

    def begin(self, atoms: Atoms, temperature_K: float, seed: int, path: Path) -> None:
        """Write the state file `path` as `IpiEngine.begin` does, with the masses from LAMMPS."""
        elements = self.file.settings.potential.elements
        masses_Da = dict(zip(elements, self._client.start(atoms).masses, strict=True))
        atoms = atoms.copy()
        atoms.set_masses([masses_Da[x] for x in atoms.symbols])
        super().begin(atoms, temperature_K, seed, path)

    def open(self, stage: Stage, path: Path, seed: int, first: bool) -> tuple[int, float]:
        """Start LAMMPS and a block of dynamics; see `LammpsEngine.open` for the arguments."""
        self.timestep_fs = self._client.start(read(self.template, parallel=False)).timestep_fs
        return super().open(stage, path, seed, first)

    def close(self) -> None:
        """End both i-PI and LAMMPS; the engine can be opened again."""
        super().close()
        self._client.close()

    def format_force_field(self, folder: Path) -> str:
        """Return the XML of a dummy force field, whose driver `connect` replaces with LAMMPS."""
        return "<ffdirect name='model' threaded='false'><pes>dummy</pes></ffdirect>"

    def connect(self, stage: Stage) -> None:
        """Let LAMMPS compute the forces; in a recorded stage, also watch for extrapolation."""
        from ..ipi.patches import after_every_step

        self.simulation.fflist["model"].driver = self._client.evaluate
        if stage.recorded:
            after_every_step(self.simulation, self._client.watch)

    def compute_members_eV(self) -> Array:
        """Return the energies of the members for the present structure, shape (n_members,)."""
        return self._client.compute_members_eV()

    def departures(self) -> list[Departure]:
        """Return the intervals of this block in which the model warned of extrapolation."""
        return self._client.departures()


def choose_engine(file: PinFile) -> type[LammpsEngine | IpiEngine]:
    """Return the class of the engine that a pin.toml asks for."""
    table = file.settings.potential
    return IpiWithLammps if table.engine == "i-pi" and table.uses_lammps else ENGINES[table.engine]
