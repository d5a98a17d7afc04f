"""LAMMPS and i-PI as engines of interface pinning.

A block of LAMMPS starts from a restart file, the potential and in.stage, the script of its stage.
A block of i-PI starts from the previous block in full precision (i-PI's own RESTART has 9 digits).
"""

from __future__ import annotations

import contextlib
import io
import json
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Any, NoReturn

import numpy as np
from ase import Atoms
from ase.io import read, write

from .. import units
from ..base.arrays import Array
from ..base.files import CONTINUE, reading, write_atomically
from ..errors import QuorumError
from ..lammps import scripts
from ..lammps.collapse import AGAINST_HOLES, GUARD_STEPS, CollapseError, CollapseGuard
from ..lammps.replica import TYPE, F, Replica, SystemFacts, X
from ..lammps.restart_forces import read_forces, write_forces
from ..order_parameters.pinned import FourierMode, PinnedVariable, PlumedVariable, Restraint
from ..runs.departures import Departure, merge_warnings
from .input import PinFile, read_force_field
from .jobs import LOG, Stage
from .probe import find_members

# --- LAMMPS ---------------------------------------------------------------------------------------

_BIAS = "quorum_pin"


class LammpsInstance:
    """LAMMPS with the potential of a job. `columns` are the words of thermo_style to measure."""

    def __init__(
        self, file: PinFile, comm: Any, folder: Path, label: str, columns: Sequence[str]
    ) -> None:
        """Read the potential of pin.toml and write it to in.potential; all ranks must call this.

        Args:
            comm: the MPI communicator on which LAMMPS will run.
            folder: the folder of the job, for scripts and the log.
            label: the name of the job in messages.
            columns: the keywords of thermo_style whose values each sample includes.
        """
        self.file = file
        self.comm = comm
        self.folder = folder
        self.label = label
        self.potential = file.settings.potential
        self.replica = Replica(
            comm, label, variables={}, arguments=self.potential.arguments, columns=tuple(columns),
            log=folder / LOG, pressure_GPa=file.settings.state.pressure_GPa,
        )  # fmt: skip
        self._force_field = read_force_field(file)
        self.replica.before = tuple(self._force_field.early)
        self.replica.pair_commands = [line.words for line in self._force_field.lines]
        self.replica.member_parts = comm.bcast(find_members(file) if comm.rank == 0 else None)
        self.replica.potential_commands = self._force_field.text
        self.replica.scorer = self._force_field.scorer
        self._script_path = self._write("in.potential", self._force_field.text)

    def begin(self, atoms: Atoms, temperature_K: float, seed: int, path: Path) -> None:
        """Write the restart file `path` with the given atoms and random thermal velocities."""
        data = self.folder / "start.data"
        if self.comm.rank == 0:
            self._force_field.write_data(data, atoms)
        script = [
            *self._force_field.head,
            f"read_data {scripts.path_word(data)}",
            f"include {scripts.path_word(self._script_path)}",
            f"velocity all create {temperature_K:.17g} {seed} mom yes dist gaussian",
        ]
        self.replica.begin(self._write("in.start", "\n".join(script) + "\n"), path)

    def build(self, path: Path, script: str, seed: int, forces: Array | None) -> SystemFacts:
        """Start LAMMPS anew, and return the facts of its system, such as masses and time step.

        Args:
            path: the restart file to start from.
            script: the text of the commands of the stage.
            forces: the forces (n_atoms, 3) stored with the restart file, in LAMMPS's units, or
                None.
        """
        self.replica.close()
        log = self.replica.log
        self._log_start = log.stat().st_size if self.comm.rank == 0 and log.exists() else 0
        self.replica.build(path, self._write("in.stage", script), seed, forces)
        self._first_step = self.replica.step
        return self.replica.facts()

    def departures(self) -> list[Departure]:
        """Return the intervals with extrapolation warnings, in steps since LAMMPS was started.

        Only the first rank may call this, as it reads the log.
        """
        with reading(self.replica.log, CONTINUE), open(self.replica.log, "rb") as log:
            log.seek(self._log_start)
            lines = log.read().decode(errors="replace").splitlines()
        return [stretch.moved(-self._first_step) for stretch in merge_warnings(lines)]

    def close(self) -> None:
        """End the engine; it can be opened again."""
        self.replica.close()

    def _write(self, name: str, text: str) -> str:
        """Write `text` to the file `name` in the job's folder, and return its path.

        The first rank writes, and all ranks wait until the file is there.
        """
        if self.comm.rank == 0:
            write_atomically(self.folder / name, text)
        self.comm.Barrier()
        return str(self.folder / name)


class LammpsEngine(LammpsInstance):
    """One configuration that LAMMPS moves, on the ranks of a communicator."""

    suffix = ".restart"  # of the files that hold a configuration

    def __init__(
        self, file: PinFile, variable: PinnedVariable, comm: Any, folder: Path, label: str
    ) -> None:
        """Set up the engine of one job, without starting dynamics; all ranks must call this.

        Args:
            variable: the order parameter Q, which is measured and may be biased.
            comm: the MPI communicator of the ranks that run the job.
            folder: the folder of the job, for scripts and logs.
            label: the name of the job in messages.
        """
        self.variable = variable
        self._stage: Any = None
        columns = ["lx", "ly", "lz", "pxx", "pyy", "pzz"]
        if isinstance(variable, PlumedVariable):
            columns += [f"f_{_BIAS}[{k + 1}]" for k in range(len(variable.recorded))]
            columns.append(f"f_{_BIAS}")
        super().__init__(file, comm, folder, label, columns)
        self.replica.before_set_up = self._start_guard

    def _start_guard(self) -> None:
        """Create the guard against a collapse of the structure, from the present atoms and volume.

        LAMMPS is also told to halt at the guard's limits of volume; `advance` raises the error.
        """
        atoms = self._look()[0]
        pressure_GPa = self.file.settings.state.pressure_GPa
        self._guard = CollapseGuard([*atoms.symbols], atoms.get_volume(), pressure_GPa)
        for command in self._guard.list_halt_commands(self.file.settings.run.interval_steps):
            self.replica.execute(command)

    def _look(self) -> tuple[Atoms, Array]:
        """Return the present atoms, and their forces in eV/Å."""
        rows = self.replica.configuration().rows
        symbols = [self.potential.elements[int(k) - 1] for k in rows[:, TYPE]]
        atoms = Atoms(symbols, rows[:, X], cell=self.replica.lengths)
        return atoms, rows[:, F] * self.replica.units.energy_eV

    def open(self, stage: Stage, path: Path, seed: int, first: bool) -> tuple[int, float]:
        """Start a block of dynamics.

        Args:
            path: the configuration to start from, as `begin` or `save` has written it.
            seed: the seed of new velocities and of the thermostat's noise.
            first: whether this is the first block of its stage.

        Returns:
            The number of committee members, and the time step in fs.
        """
        self._stage = stage
        # without stored forces, which a checkpoint may lack, the first half step has no noise
        stored = not first and path.with_suffix(".forces").exists()
        script = self._script(stage, seed, first)
        facts = self.build(path, script, seed, read_forces(path) if stored else None)
        return facts.n_members, facts.timestep_fs

    def advance(self, steps: int) -> None:
        """Run some steps of dynamics; raises `QuorumError` if the structure collapses."""
        self.replica.advance(steps)
        try:
            self._guard.check_volume(self.replica.volume_A3)
            if self.replica.step % GUARD_STEPS < steps:
                self.replica.energy_eV()  # raises if it is not finite
                self._guard.check(*self._look())
        except CollapseError as error:
            raise QuorumError(f"{self.label}: {error}; {AGAINST_HOLES}") from error

    def row(self) -> Array:
        """Return the present values of the columns of series.dat, without the time, on all ranks.

        These are the columns of `ROW`, those of the walls, and the energies of the members in eV.
        """
        sample, stage, unit = self.replica.sample(), self._stage, self.replica.units
        lengths, pressures = sample.columns[:3], sample.columns[3:6] * unit.pressure_GPa
        if isinstance(self.variable, FourierMode):
            # use the current box: fix rhok keeps the wave vector from the start of the block
            positions = self.replica.configuration().rows[:, X]
            q = self.variable.value(positions, self.replica.lengths)
            of_bias = [q, 0.5 * stage.kappa_eV * (q - stage.center) ** 2]
        else:  # the values that the fix reports, which the analysis checks against job.json
            values = dict(zip(self.variable.recorded, sample.columns[6:-1], strict=True))
            of_bias = self.variable.measure(values, sample.columns[-1] * unit.energy_eV)
        state = sample.kinetic_K, sample.energy_eV, sample.volume_A3
        return np.array([*state, *lengths, *pressures, *of_bias, *sample.members_eV])

    def save(self, path: Path) -> None:
        """Write the configuration. Call `open` before advancing again."""
        forces = self.replica.configuration().rows[:, F]
        if self.comm.rank == 0:
            write_forces(path, forces)
        self.replica.save(path)

    def _script(self, stage: Stage, seed: int, first: bool) -> str:
        """Return the LAMMPS commands of a stage: fixed atoms, bias, thermostat, barostat, output.

        Args:
            seed: the seed of new velocities and of the thermostat's noise.
            first: whether this is the first block of the stage. Only then are velocities drawn
                anew, if the stage asks for that.
        """
        run = self.file.settings.run
        kelvin = f"{stage.temperature_K:.17g}"
        moving = "quorum_moving" if stage.n_held else "all"
        lines = [f"# stage {stage.name}: {stage.steps} steps at {stage.temperature_K:g} K"]
        if stage.n_held:
            lines += [
                f"group quorum_held id 1:{stage.n_held}",
                f"group {moving} subtract all quorum_held",
                "velocity quorum_held set 0 0 0",
            ]
        if stage.fresh and first:
            lines.append(f"velocity {moving} create {kelvin} {seed} mom yes dist gaussian")
        lines += self._bias(stage)
        # LAMMPS wants relaxation times in its own unit of time, not in steps
        heat, press = f"$(dt*{run.thermostat_steps})", f"$(dt*{run.barostat_steps})"
        edges = "" if stage.box == "fixed" else f"{stage.box} ${{pressure}} ${{pressure}} {press}"
        move = f"fix quorum_move {moving}"
        bath = f"{kelvin} {kelvin} {heat}"
        if run.thermostat == "nose-hoover":
            lines.append(f"{move} {'npt' if edges else 'nvt'} temp {bath} {edges}")
        else:
            lines.append(f"{move} {f'nph {edges}' if edges else 'nve'}")
            zero = "no" if stage.n_held else "yes"
            lines.append(f"fix quorum_bath {moving} langevin {bath} {seed} zero {zero}")
        if not stage.n_held:
            # the crystal must not drift: positions of the interfaces are read from the box
            lines.append("fix quorum_still all momentum 1000 linear 1 1 1")
        lines += [
            f"thermo {run.interval_steps}",
            "thermo_style custom step temp pe press pxx pyy pzz vol lz",
            "thermo_modify norm no flush yes",
        ]
        return "\n".join(lines) + "\n"

    def _bias(self, stage: Stage) -> list[str]:
        """Return the LAMMPS commands that apply the bias κ/2 (Q − a)² of a stage.

        A Fourier mode needs none if κ is 0. A PLUMED variable always needs its fix, which also
        measures Q; its input is written to bias.dat in the job's folder.
        """
        variable = self.variable
        if isinstance(variable, FourierMode):
            kappa = stage.kappa_eV / units.LAMMPS_UNITS[self.potential.units].energy_eV
            waves = " ".join(map(str, variable.waves))
            fix = f"fix {_BIAS} all rhok {waves} {kappa:.17g} {stage.center:.17g}"
            return [fix] if kappa else []
        path = self._write("bias.dat", variable.biased(stage.kappa_eV, stage.center))
        fix = f"fix {_BIAS} all quorum/bias file {scripts.path_word(path)}"
        fix += f" values {','.join(variable.recorded)}"
        if variable.backend:
            fix += f" backend {variable.backend}"
        if variable.backend == "plumed":
            fix += f" outfile {scripts.path_word(self.folder / 'plumed.log')}"
        # recorded energies exclude the bias
        return [fix, f"fix_modify {_BIAS} energy no"]


def check_script(file: PinFile) -> None:
    """Raise `QuorumError` if the potential's script lacks a command or has a reserved one."""
    read_force_field(file)


# --- i-PI -----------------------------------------------------------------------------------------

_MODES = {"fixed": "nvt", "iso": "npt", "aniso": "nst", "z": "nst"}
# momentum in atomic units per √(Da eV)
_MOMENTUM = np.sqrt(units.DALTON_ELECTRON_MASSES / units.HARTREE_EV)


class IpiEngine:
    """One configuration that i-PI moves, on one rank. Methods are those of `LammpsEngine`."""

    suffix = ".npz"

    def __init__(
        self, file: PinFile, variable: PinnedVariable, comm: Any, folder: Path, label: str
    ) -> None:
        """Set up the engine as `LammpsEngine` does; raise `QuorumError` for more than one rank."""
        if comm.size > 1:
            raise file.error("potential", "ranks_per_job: i-PI runs on one rank; set it to 1")
        self.file, self.variable, self.folder, self.label = file, variable, folder, label
        self.simulation: Any = None
        self._stage: Any = None
        self.template, self._log = folder / "template.xyz", folder / "log.i-pi"
        self.timestep_fs = file.settings.potential.timestep_fs
        name = file.settings.potential.model
        # a relative path: the working folder's name may have characters that break i-PI's input
        self._model = os.path.relpath(file.place(name)) if file.place(name).exists() else name

    def begin(self, atoms: Atoms, temperature_K: float, seed: int, path: Path) -> None:
        """Write the state file `path` with the given atoms and random thermal momenta."""
        atoms = self.file.settings.potential.with_masses(atoms)
        write(self.template, atoms, format="extxyz", parallel=False)
        positions, cell = (x / units.BOHR_A for x in (atoms.positions, atoms.cell.array))
        _save(path, positions, cell, _momenta(atoms, temperature_K, seed), np.zeros((3, 3)))

    def open(self, stage: Stage, path: Path, seed: int, first: bool) -> tuple[int, float]:
        """Start a block of dynamics; arguments and result are those of `LammpsEngine.open`."""
        from ..ipi.patches import load_to_step

        self._stop_simulation()
        with np.load(path) as file:
            state = dict(file)
        self.atoms = atoms = read(self.template, parallel=False)
        if stage.fresh and first:
            state["momenta"] = _momenta(atoms, stage.temperature_K, seed)
        state["momenta"][: stage.n_held] = 0.0
        self._stage = stage
        self._restraint = Restraint(self.variable, stage.kappa_eV, stage.center, self.folder)
        text = self._input(stage, seed, state, atoms)
        write_atomically(self.folder / "stage.xml", text)
        with open(self._log, "a", encoding="utf-8") as log, contextlib.redirect_stdout(log):
            self.simulation = load_to_step(text, str(self.folder / "RESTART"))
        self.connect(stage)
        system = self.simulation.syslist[0]
        if stage.box != "fixed":
            barostat = system.motion.barostat
            barostat.p = state["barostat"].flat[: np.size(barostat.p)].reshape(np.shape(barostat.p))
        return len(self.compute_members_eV()), self.timestep_fs

    def connect(self, stage: Stage) -> None:
        """Set up the model of a new simulation; in a recorded stage, watch for extrapolation."""
        from ..ipi.lookout import Lookout

        self._driver = self.simulation.fflist["model"].driver.model
        self._driver.are_members_due = self._driver.driven_by == "mean"
        self._alarms: list[str] = []
        if stage.recorded:
            Lookout(self.simulation, _fail, self._alarms.append)

    def compute_members_eV(self) -> Array:
        """Return the energies of the members for the present structure, shape (n_members,)."""
        system = self.simulation.syslist[0]
        if not self._driver.are_members_due:
            atoms = self._driver.structure(np.array(system.cell.h), np.array(system.beads.q[0]))
            return np.asarray(self._driver.potential.evaluate(atoms, False)[0].member_energies_eV)
        return np.ravel(system.forces.extras["committee_pot"]) * units.HARTREE_EV

    def format_force_field(self, folder: Path) -> str:
        """Return the XML of i-PI's force field "model"; `folder` contains template.xyz."""
        parameters = f"model: {self._model}, template: {folder / 'template.xyz'}"
        for key, default in (("extensions", ""), ("device", "cpu"), ("driven_by", "mean")):
            if (value := getattr(self.file.settings.potential, key)) != default:
                parameters += f", {key}: {value}"
        return _ffdirect("model", "quorum_ipi_pes.py", parameters)

    def advance(self, steps: int) -> None:
        """Run some steps of dynamics; raises `QuorumError` if i-PI ends early."""
        simulation = self.simulation
        simulation.tsteps = simulation.step + steps
        with open(self._log, "a", encoding="utf-8") as log, contextlib.redirect_stdout(log):
            simulation.run(write_outputs=False)
        simulation.step += 1
        if simulation.step != simulation.tsteps:
            raise QuorumError(
                f"{self.label}: i-PI ended after {simulation.step} of {simulation.tsteps} steps, "
                "as it does where there is a file named EXIT; remove it from this folder"
            )

    def row(self) -> Array:
        """Return the present values of the columns of series.dat, as `LammpsEngine.row` does."""
        n_held, system, atoms = self._stage.n_held, self.simulation.syslist[0], self.atoms
        atoms.cell = np.array(system.cell.h).T * units.BOHR_A
        atoms.positions = np.array(system.beads.q[0]).reshape(-1, 3) * units.BOHR_A
        momenta = np.array(system.beads.p[0]).reshape(-1, 3) / _MOMENTUM
        forces = system.forces
        bias = self._restraint.evaluate(atoms)
        volume = atoms.get_volume()
        kinetic = (momenta**2 / atoms.get_masses()[:, None]).sum(axis=0)
        n_dof = 3 * (len(atoms) - n_held - (0 if n_held else 1))
        temperature_K = kinetic.sum() / n_dof / units.thermal_energy_eV(1.0)
        virial = np.diagonal(forces.vir) * units.HARTREE_EV - np.diagonal(bias.strain_eV)
        pressures = (kinetic + virial) / volume * units.EV_A3_GPA
        members = self.compute_members_eV()
        state = temperature_K, forces.pot * units.HARTREE_EV, volume, *atoms.cell.lengths()
        return np.array([*state, *pressures, bias.q, bias.energy_eV, *bias.of_walls, *members])

    def departures(self) -> list[Departure]:
        """Return the intervals of this block in which the model warned of extrapolation."""
        return [*merge_warnings(self._alarms)]

    def save(self, path: Path) -> None:
        """Write the positions, cell, momenta and barostat momenta to the state file `path`."""
        system, barostat = self.simulation.syslist[0], np.zeros((3, 3))
        if self._stage.box != "fixed":
            p = np.ravel(system.motion.barostat.p)
            barostat.flat[: p.size] = p
        q, p = (np.reshape(x[0], (-1, 3)) for x in (system.beads.q, system.beads.p))
        _save(path, q, np.array(system.cell.h).T, p, barostat)

    def close(self) -> None:
        """End the simulation; the engine can be opened again."""
        self._stop_simulation()

    def _stop_simulation(self) -> None:
        """Stop the force fields of the open i-PI simulation, if there is one, and discard it."""
        if self.simulation is not None:
            for field in self.simulation.fflist.values():
                field.stop()
            self.simulation = None

    def _input(self, stage: Stage, seed: int, state: dict[str, Array], atoms: Atoms) -> str:
        """Return the XML input of i-PI for one block of a stage.

        Args:
            seed: the seed of i-PI's random numbers.
            state: the "positions", "momenta" and "cell" to start from, in atomic units.
            atoms: the structure that gives the elements and masses.
        """
        settings, run = self.file.settings, self.file.settings.run
        folder, step_fs = Path(os.path.relpath(self.folder)), self.timestep_fs
        pin = bias = barostat = pressure = ""
        if stage.kappa_eV:
            pin = _ffdirect("pin", *self._bias(stage, folder))
            bias = "<bias><force forcefield='pin'></force></bias>"
        thermostat_tau, barostat_tau = (
            f"<tau units='femtosecond'>{step_fs * steps:.17g}</tau>"
            for steps in (run.thermostat_steps, run.barostat_steps)
        )
        pressure_MPa = f"{settings.state.pressure_GPa * 1e3:.17g}"
        mode = _MODES[stage.box]
        if mode == "npt":
            pressure = f"<pressure units='megapascal'>{pressure_MPa}</pressure>"
            barostat = f"<barostat mode='isotropic'>{barostat_tau}"
        elif mode == "nst":
            tensor = f"{pressure_MPa},0,0, 0,{pressure_MPa},0, 0,0,{pressure_MPa}"
            pressure = f"<stress units='megapascal'>[ {tensor} ]</stress>"
            fixed = "offdiagonal, xx, yy" if stage.box == "z" else "offdiagonal"
            edges = f"<h0>{_list(state['cell'].T)}</h0><hfix>[ {fixed} ]</hfix>"
            barostat = f"<barostat mode='anisotropic'>{barostat_tau}{edges}"
        if barostat:
            barostat += f"<thermostat mode='langevin'>{barostat_tau}</thermostat></barostat>"
        kind = "langevin" if run.thermostat == "langevin" else "svr"
        constraints = "<fixcom>True</fixcom>"
        if stage.n_held:
            held = ", ".join(map(str, range(stage.n_held)))
            constraints = f"<fixatoms>[ {held} ]</fixatoms><fixcom>False</fixcom>"
        n, names = len(atoms), ", ".join(atoms.get_chemical_symbols())
        return f"""<simulation verbosity='quiet' safe_stride='1000000'>
 <output prefix='{folder / "i-pi"}'></output>
 <total_steps>1000000000</total_steps>
 <prng><seed>{seed}</seed></prng>
 {self.format_force_field(folder)}
 {pin}
 <system>
  <beads natoms='{n}' nbeads='1'>
   <q shape='(1, {3 * n})'>{_list(state["positions"])}</q>
   <p shape='(1, {3 * n})'>{_list(state["momenta"])}</p>
   <m shape='({n})'>{_list(atoms.get_masses() * units.DALTON_ELECTRON_MASSES)}</m>
   <names shape='({n})'>[ {names} ]</names></beads>
  <cell shape='(3, 3)'>{_list(state["cell"].T)}</cell>
  <forces><force forcefield='model'></force></forces>
  <motion mode='dynamics'>{constraints}
   <dynamics mode='{mode}'><timestep units='femtosecond'>{step_fs:.17g}</timestep>
    <thermostat mode='{kind}'>{thermostat_tau}</thermostat>
    {barostat}</dynamics></motion>
  <ensemble><temperature units='kelvin'>{stage.temperature_K:.17g}</temperature>{pressure}
   {bias}</ensemble>
 </system>
</simulation>
"""

    def _bias(self, stage: Stage, folder: Path) -> tuple[str, str]:
        """Return the file name and the parameters of the i-PI driver that applies the bias.

        For a Fourier mode, this writes bias.json into the job's `folder`. For a PLUMED variable,
        `Restraint` has already written bias.dat there.
        """
        variable, template = self.variable, str(folder / "template.xyz")
        if isinstance(variable, FourierMode):
            bias = {"waves": variable.waves, "kappa_eV": stage.kappa_eV, "center": stage.center}
            content = json.dumps(bias | {"template": template}) + "\n"
            write_atomically(folder / "bias.json", content)
            return "quorum_ipi_density.py", f"file: {folder / 'bias.json'}"
        backend = f", backend: {variable.backend}" if variable.backend else ""
        return "quorum_ipi_bias.py", f"plumed: {folder / 'bias.dat'}, template: {template}{backend}"


ENGINES: dict[str, type[LammpsEngine | IpiEngine]] = {"lammps": LammpsEngine, "i-pi": IpiEngine}


def _fail(error: QuorumError) -> NoReturn:
    """Raise `error`; this is the callback by which a `Lookout` ends the job."""
    raise error


def _ffdirect(name: str, driver: str, parameters: str) -> str:
    """Return the XML of a force field that i-PI evaluates in its own process.

    Args:
        name: the name by which i-PI's input refers to the force field.
        driver: the name of a Python file in quorum_md/ipi that computes the forces.
        parameters: the arguments of that driver, as "key: value, key: value".
    """
    path = Path(__file__).resolve().parents[1] / "ipi" / driver
    return (
        f"<ffdirect name='{name}' threaded='false'><pes>custom</pes><pes_path>{path}</pes_path>"
        f"<parameters>{{{parameters}}}</parameters></ffdirect>"
    )


def _list(values: Array) -> str:
    """Format an array as a flat list for i-PI's input, "[ 1, 2, 3 ]", in full precision."""
    return "[ " + ", ".join(f"{x:.17g}" for x in np.ravel(values)) + " ]"


def _momenta(atoms: Atoms, temperature_K: float, seed: int) -> Array:
    """Draw thermal momenta (n_atoms, 3) in atomic units, with a total of zero."""
    masses = atoms.get_masses()
    spread = np.sqrt(masses * units.thermal_energy_eV(temperature_K))
    momenta = np.random.default_rng(seed).normal(size=(len(atoms), 3)) * spread[:, None]
    momenta -= masses[:, None] / masses.sum() * momenta.sum(axis=0)
    return momenta * _MOMENTUM


def _save(path: Path, positions: Array, cell: Array, momenta: Array, barostat: Array) -> None:
    """Write a state file (.npz) atomically, with all arrays in atomic units.

    `barostat` has the momenta of the barostat, padded with zeros to the shape (3, 3).
    """
    buffer = io.BytesIO()
    np.savez(buffer, positions=positions, cell=cell, momenta=momenta, barostat=barostat)
    write_atomically(path, buffer.getvalue())
