"""A LAMMPS instance at one thermodynamic state.

Every checkpoint ends with `Replica.build`, so a resumed run is identical to an uninterrupted one,
whatever hidden state the fixes have.

A configuration from another state brings its forces along, because a new set-up (`run 0`) draws new
noise for fix langevin, and two half steps with different noise would cool the system.
"""

from __future__ import annotations

import atexit
import hashlib
import math
import re
import tempfile
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import numpy.typing as npt

from ..base.arrays import Array
from ..base.reasons import Problem
from ..errors import ModelLostError, QuorumError
from ..units import LAMMPS_UNITS
from .members import Commands, Members, Part, list_parts
from .plugin import PLUGIN, export_plugin_path, is_only_rank, renew, usable_folder
from .scripts import names_plugin, path_word, read_for_lammps, read_text, variable_text

# columns of `Configuration.rows`; optional properties of atoms begin at MORE
TYPE, IMAGE, X, V, F, MORE = 0, 1, slice(2, 5), slice(5, 8), slice(8, 11), 11


@dataclass(frozen=True)
class Sample:
    """The measured values of a state at the end of a stretch of dynamics."""

    energy_eV: float  # potential energy, with that of fixes which say `energy yes`
    volume_A3: float
    kinetic_K: float  # temperature by the momenta, as in thermo output
    step: int  # of LAMMPS
    members_eV: Array  # (K,) each with the other terms of `energy_eV`; empty without a committee
    columns: Array  # (C,) values of `Replica.columns`
    swaps: Mapping[int, float] = field(default_factory=dict)  # see `Replica.count_swaps`


@dataclass
class Configuration:
    """The atoms and box that move from state to state; rows are in the order of atom IDs."""

    rows: Array  # (n, M) type, image flags, positions, velocities, forces, optional properties
    box: Array  # (9,) lower and upper corner, xy, xz, yz


@dataclass(frozen=True)
class SystemFacts:
    """Properties of the system that the scripts made, which all instances must share."""

    atoms_of_type: tuple[int, ...]  # number of atoms of each type
    groups: str  # a digest of which atoms (by ID) are in which groups
    box: tuple[float, ...]  # (9,) as in `Configuration` at constant volume; else empty
    n_members: int
    timestep_fs: float
    masses: tuple[float, ...]  # of the atom types; empty where atoms have their own
    # the members' mean is the energy: no weighted baseline, no missing term
    mean_drives: bool = True


# optional properties of atoms that move with a configuration: name → (LAMMPS's flag, width)
_OPTIONAL = {"q": ("q_flag", 1), "rmass": ("rmass_flag", 1), "mu": ("mu_flag", 4)}
# failures of a GPU or of its server, which say nothing about the structure
_LOST_MODEL = re.compile(r"the process that serves the GPU has ended|\bcu[A-Z]\w+: [^(\n]*\w")
_MEMBERS = "quorum_members"
_FACTOR = "quorum_factor"


def _name_compute(part: str) -> str:
    """Return the ID of the `compute pair` with the energy of the hybrid sub-style named `part`."""
    return re.sub(r"\W", "_", f"quorum {part}")


class LammpsError(QuorumError):
    """LAMMPS has refused a command. The advice of the message names its log."""


@dataclass(eq=False)
class Replica:
    """A LAMMPS instance at one thermodynamic state; all of its ranks call every method."""

    comm: Any  # mpi4py communicator of these ranks
    label: str  # "state 3 (600 K)", for errors
    log: Path  # LAMMPS's log file, which is appended to
    variables: Mapping[str, object]  # variables of the scripts
    arguments: tuple[str, ...] = ()  # for LAMMPS's command line
    pressure_GPa: float | None = None  # the script gets it as ${pressure}, in LAMMPS's unit
    # "c_ID" of the vector of member energies, or one word of thermo_style for each; "" finds
    # those of hybrid/scaled or of pair_style quorum
    members: str = ""
    columns: tuple[str, ...] = ()  # further quantities, as in thermo_style
    before: tuple[str, ...] = ()  # commands that come before the box of a restart file
    potential_commands: str = ""  # run between that box and the script of the dynamics
    type_masses_Da: tuple[float, ...] = ()  # of each type, if they replace those of the structure
    swap_fixes: tuple[str, ...] = ()  # IDs of the fixes quorum/swap
    n_planned_steps: int = 0  # of all runs; the swap fixes use it to decide whether to learn
    swap_pairs: Mapping[str, tuple[int, ...]] = field(default_factory=dict)  # types of atom/swap
    pair_commands: Commands = ()  # in which the parts of a hybrid style are sought
    member_parts: Members = Members()  # as a probe has found them
    before_set_up: Callable[[], None] | None = None  # may add commands to those of `build`
    scorer: Callable[[Replica], Array] | None = None  # gives the members in eV, if a script drives
    before_scripts: Callable[[], None] | None = None  # sees the system that `build` has read
    reserved_variables: tuple[str, ...] = ()  # those of `variables` that no user has chosen
    before_structure: tuple[str, ...] = ()  # those of `before` that a restart file overrides
    _is_model_scaled: bool = field(default=False, init=False)  # by the variable `_FACTOR`
    _set_later: dict[str, object] = field(default_factory=dict, init=False)  # values of `_set`
    # types and charges (n,) of a state whose charges do not move with the configurations
    _own_atoms: tuple[Array, Array] | None = field(default=None, init=False)
    _vector: str = field(default="", init=False)  # compute with the member energies
    lmp: Any = field(default=None, init=False)
    failed: bool = field(default=False, init=False)

    def begin(self, structure: str, restart: Path) -> None:
        """Run the script `structure`, write `restart` and close; errors as in `get` and `check`."""
        self.build_structure(structure, restart, str)

    def build_structure(self, structure: str, restart: Path, edit: Callable[[str], str]) -> None:
        """Do as `begin` does, but pass the text of the script through `edit` first."""
        self.open()
        for command in self.before_structure:
            self.execute(command)
        self._run_script(structure, edit)
        if self.type_masses_Da:
            self._change_masses()
        self.check(structure)
        self.save(restart)
        self.close()

    def _run_script(self, name: str, edit: Callable[[str], str] = str) -> None:
        """Run the script file `name`, with paths to the files beside it; `edit` alters its text."""
        # only the first rank of LAMMPS reads a script, and it reports one that is missing
        is_there = self.comm.rank == 0 and Path(name).is_file()
        text = read_for_lammps(Path, name, self.label, edit=edit) if is_there else ""
        if not is_there or text == read_text(Path, name, self.label):
            self._provide_plugin(text)
            self.get(lambda: self.lmp.file(name), name)
        else:
            self.run_text(text, name)

    def run_text(self, text: str, name: str = "") -> None:
        """Run script text from a temporary file, as loops require; errors cite `name`."""
        self._provide_plugin(text)
        with tempfile.NamedTemporaryFile("w", encoding="utf-8") as file:
            print(text, file=file, flush=True)
            self.get(lambda: self.lmp.file(file.name), name)

    def run_potential(self) -> None:
        """Run `potential_commands`, then restore any reserved variables that they redefine."""
        if not self.potential_commands:
            return
        definitions = (x for x in self.pair_commands if x[0] == "variable" and x[3:])
        names = {x[1] for x in definitions if x[2] != "index"}
        given = {**self.variables, **self._set_later}
        lent = sorted(names & given.keys() & {*self.reserved_variables, *self._set_later})
        for name in lent:
            self.execute(f"variable {name} delete")
        self.run_text(self.potential_commands, "[potential]")
        for name in lent:
            self._set(name, given[name])

    def _change_masses(self) -> None:
        """Give the types the masses `type_masses_Da`; each atom keeps its kinetic energy."""
        masses_Da = [*enumerate(self.type_masses_Da, 1)]
        new_mass = "+".join(f"(type=={k})*{mass!r}" for k, mass in masses_Da)
        for axis in "xyz":
            self.execute(f"variable quorum_v{axis} atom v{axis}*sqrt(mass/({new_mass}))")
        self.execute("velocity all set v_quorum_vx v_quorum_vy v_quorum_vz units box")
        for k, mass in masses_Da:
            self.execute(f"mass {k} {mass!r}")

    def build(self, restart: Path, script: str, seed: int, forces: Array | None) -> None:
        """Start LAMMPS from a restart file, and run the dynamics script with ${seed} set.

        `forces` (n, 3) of the last step, sorted by ID, replace those of the set-up unless None.
        """
        self.read_restart(restart, seed)
        if self.before_scripts:
            self.check(str(restart))
            self.before_scripts()
        self.run_potential()
        self._run_script(script)
        self.check(script)
        self.find_members()
        for number, name in enumerate(self.columns):
            self.execute(f"variable quorum_{number} equal {name}")
        for name in filter(partial(self.lmp.has_id, "fix"), self.swap_fixes):
            self.execute(f"fix_modify {name} steps {self.n_planned_steps}")
        if self.before_set_up:
            self.before_set_up()
        self.execute("run 0 post no")
        self.sort_ids()
        if forces is not None:
            self._write_forces(forces)

    def read_restart(self, restart: Path, seed: int) -> None:
        """Open a new instance, read a restart file, and set ${seed} and any ${pressure}."""
        self.open()
        self._set("seed", seed)
        for command in self.before:
            self.execute(command)
        self.execute(f"read_restart {path_word(restart)}")
        if self.pressure_GPa is not None:
            unit = LAMMPS_UNITS[self.lmp.extract_global("units")].pressure_GPa
            self._set("pressure", self.pressure_GPa / unit)

    def sort_ids(self) -> None:
        """Store the sorted IDs of the atoms of all ranks in `ids`."""
        ids = self.all(self.local("id").astype(np.float64).reshape(-1, 1))[:, 0]
        self.ids = np.sort(ids).astype(np.int64)

    def read_masses_Da(self) -> tuple[float, ...]:
        """Return the mass of each atom type; the tuple is empty if each atom has its own mass."""
        if self.lmp.extract_setting("rmass_flag"):
            return ()
        return tuple(self.lmp.numpy.extract_atom("mass")[1:].tolist())

    def save(self, restart: Path) -> None:
        """Write a restart file; `build` must follow before any more dynamics."""
        try:
            self.execute(f"write_restart {path_word(restart)}")
        except QuorumError as error:
            raise QuorumError(
                f"{restart}: cannot be written ({error}); make space, then continue with --resume"
            ) from error

    def close(self) -> None:
        """Close the LAMMPS instance, if it is open."""
        if self.lmp is not None:
            if self.failed:  # closing a half-built instance would crash LAMMPS
                self.lmp.opened = 0
            self.lmp.close()
            self.lmp = None

    def advance(self, steps: int) -> None:
        """Run more steps without a new set-up, as if the dynamics had not stopped."""
        self.execute(f"run {steps} pre no post no")

    def energy_eV(self, forbidden: bool = False) -> float:
        """Return the potential energy, as in `Sample`; raise `QuorumError` if it is not finite.

        With `forbidden`, +inf is allowed: it marks a configuration that this state excludes.
        """
        energy = self.get(lambda: self.lmp.extract_compute("thermo_pe", 0, 0))
        if not (np.isfinite(energy) or (forbidden and energy == np.inf)):
            got = f"{energy} at step {self.step}"
            raise QuorumError(f"{self.label}: the potential energy is {got}; shorten the timestep")
        return float(energy) * self.units.energy_eV

    def sample(self) -> Sample:
        """Measure the current state; raises `QuorumError` for a column that LAMMPS cannot give."""
        columns = []
        for number, name in enumerate(self.columns):
            where = f"[output]: columns: {name}"
            value = self.get(partial(self.lmp.extract_variable, f"quorum_{number}"), where)
            columns.append(float(value))
        return Sample(
            self.energy_eV(),
            self.volume_A3,
            float(self.get(lambda: self.lmp.extract_compute("thermo_temp", 0, 0))),
            self.step,
            self.member_energies_eV(),
            np.array(columns),
            self.count_swaps(),
        )

    def count_swaps(self, only_present: bool = False) -> dict[int, float]:
        """Count accepted swaps by atom type; `only_present` omits types not in a fix's group."""
        counts: dict[int, float] = {}
        for name in filter(partial(self.lmp.has_id, "fix"), self.swap_fixes):
            entry = partial(self.lmp.extract_fix, name, 0)
            n_pairs = entry(4)  # the rows of the array; the first ones name all types
            n_types = round(0.5 + math.sqrt(0.25 + 2 * n_pairs))
            types = [entry(2, 0, 0), *(entry(2, row, 1) for row in range(n_types - 1))]
            for k, kind in enumerate(map(int, types)):
                n_swaps = entry(1, 7 + n_types + k)
                if n_swaps >= 0 and (not only_present or entry(1, 7 + k)):
                    counts[kind] = counts.get(kind, 0.0) + n_swaps
        for name in filter(partial(self.lmp.has_id, "fix"), self.swap_pairs):
            for kind in self.swap_pairs[name]:
                counts[kind] = counts.get(kind, 0.0) + self.lmp.extract_fix(name, 0, 1, 1)
        return counts

    def facts(self) -> SystemFacts:
        """Describe the system of the instance that `build` started."""
        lmp, members_eV = self.lmp, self.member_energies_eV()
        local_rows = np.column_stack([self.local(name) for name in ("id", "type", "mask")])
        rows = self.all(local_rows.astype(np.float64))
        rows = rows[np.argsort(rows[:, 0])].astype(np.int64)
        counts = np.bincount(rows[:, 1], minlength=int(lmp.extract_setting("ntypes")) + 1)[1:]
        return SystemFacts(
            tuple(counts.tolist()),
            hashlib.sha256(np.ascontiguousarray(rows[:, ::2]).tobytes()).hexdigest()[:12],
            tuple(self.box().tolist()) if self.pressure_GPa is None else (),
            len(members_eV),
            float(lmp.extract_global("dt")) * self.units.time_fs,
            self.read_masses_Da(),
            bool(np.isclose(members_eV.sum(), len(members_eV) * self.energy_eV(), 1e-9, 0.0)),
        )

    def member_energies_eV(self) -> Array:
        """Return the potential energy (K,) of each member; empty without a committee."""
        lmp, values = self.lmp, []
        if (n := len(self.members.split())) > 1:
            values = self.get(lambda: [lmp.extract_variable(f"{_MEMBERS}_{k}") for k in range(n)])
        elif self.scorer:
            values = [*self.scorer(self) / self.units.energy_eV]
        elif self.member_parts.parts and not self.members:
            values = [sum(map(self.read_part_energy, parts)) for parts in self.member_parts.parts]
        elif self._vector:
            values = self.get(lambda: lmp.numpy.extract_compute(self._vector, 0, 1))
        energies_eV = np.array(values) * self.units.energy_eV
        if self.members or not len(values):
            return energies_eV
        # other styles and fixes add the same to all members
        if self.member_parts.parts or (lmp.has_id("fix", "quorum_charges") and not self.scorer):
            driving_eV = energies_eV.mean()  # the scalar of a model lacks kspace_style
        else:
            driving_eV = self.get(lambda: lmp.extract_compute(_MEMBERS, 0, 0))
            driving_eV *= self.units.energy_eV
        if self.member_parts.distinct:  # they keep the mean, in which copies have more weight
            distinct_eV = energies_eV[[*self.member_parts.distinct]]
            energies_eV = distinct_eV + (energies_eV.mean() - distinct_eV.mean())
        factor = self.get(lambda: lmp.extract_variable(_FACTOR)) if self._is_model_scaled else 1
        return np.asarray(factor * energies_eV + (self.energy_eV() - factor * driving_eV))

    def add_part_computes(self, names: Iterable[str]) -> None:
        """Define a `compute pair` for each named sub-style of a hybrid pair style."""
        for name in names:
            self.execute(f"compute {_name_compute(name)} all pair {name}")

    def read_part_energy(self, name: str) -> float:
        """Return the energy of a hybrid sub-style, in LAMMPS's unit and without its factor."""
        return float(self.get(lambda: self.lmp.extract_compute(_name_compute(name), 0, 0)))

    @property
    def step(self) -> int:
        """The number of LAMMPS's current time step."""
        return int(self.lmp.extract_global("ntimestep"))

    def box(self) -> Array:
        """Return the current box (9,): lower corner, upper corner, xy, xz, yz, in Å."""
        low, high, xy, yz, xz, _, _ = self.lmp.extract_box()
        return np.array([*low, *high, xy, xz, yz])

    @property
    def lengths(self) -> Array:
        """The edge lengths (3,) along x, y and z in Å, without any tilt: LAMMPS's lx, ly, lz."""
        box = self.box()
        return box[3:6] - box[:3]

    @property
    def volume_A3(self) -> float:
        return float(math.prod(self.lengths.tolist()))  # numpy would warn if a box has exploded

    def configuration(self) -> Configuration:
        """Gather the current configuration on every rank."""
        columns = [
            self.local("id").astype(np.float64),
            self.local("type").astype(np.float64),
            # bits, not numbers: image flags may have 64 of them
            self.local("image").astype(np.int64).view(np.float64),
            *(self.local(name) for name in ("x", "v", "f", *self.optional)),
        ]
        rows = self.all(np.column_stack(columns))
        return Configuration(rows[np.argsort(rows[:, 0]), 1:], self.box())

    def place(
        self, configuration: Configuration, velocity_factor: float, forces: bool = True
    ) -> None:
        """Do as `put` does, then run a set-up; with `forces`, keep the configuration's forces."""
        self.put(configuration, velocity_factor)
        self.execute("run 0 post no")
        if forces:
            self._write_forces(configuration.rows[:, F], 0.5 * (1.0 + velocity_factor))

    def put(self, configuration: Configuration, velocity_factor: float) -> None:
        """Load a configuration, with velocities times `velocity_factor`, without a set-up."""
        # change_box first wraps atoms into the current box, so that box must already be right
        if not np.array_equal(self.box(), configuration.box):
            self._set_box(configuration.box)
        rows = configuration.rows[np.searchsorted(self.ids, self.local("id"))]
        self.local("type")[:] = rows[:, TYPE]
        self.local("image")[:] = np.ascontiguousarray(rows[:, IMAGE]).view(np.int64)
        self.local("x")[:] = rows[:, X]
        self.local("v")[:] = rows[:, V] * velocity_factor
        start = MORE
        for name, width in self.optional.items():
            values = rows[:, start : start + width]
            self.local(name)[:] = values[:, 0] if width == 1 else values
            start += width
        if self._own_atoms:
            self._restore_charges(*self._own_atoms)
        # change_box also sends atoms to the ranks that own them, over any distance
        self._set_box(configuration.box)

    def keep_charges(self) -> None:
        """Keep the present charges in this state, whichever configuration arrives."""
        self._own_atoms = self.gather(self.local("type")), self.gather(self.local("q"))

    def _restore_charges(self, own_types: Array, own_e: Array) -> None:
        """Restore the charges `own_e`; atoms no longer of `own_types` get their new type's."""
        of_type_e = np.zeros(int(self.lmp.extract_setting("ntypes")) + 1)
        of_type_e[own_types.astype(int)] = own_e
        places = np.searchsorted(self.ids, self.local("id").ravel())
        types = self.local("type").ravel().astype(int)
        charges_e = np.where(types == own_types[places], own_e[places], of_type_e[types])
        self.local("q").ravel()[:] = charges_e

    def renew_noise(self) -> None:
        """Draw new noise for the next half step, for when the old forces no longer apply.

        Two half steps with the same noise add up to four times the variance of one. With
        independent noise the second half needs three times the variance. It takes φ of one draw and
        1 − φ of the next, with φ² + (1 − φ)² = 3.
        """
        drawn = self.configuration().rows[:, F]
        self.execute("run 0 post no")
        self._write_forces(drawn, 0.5 * (1.0 + math.sqrt(5.0)))

    def _set_box(self, box: Array) -> None:
        """Set LAMMPS's box to `box` (9,), as in `Configuration`, without scaling the positions."""
        words = "x final {:.17g} {:.17g} y final {:.17g} {:.17g} z final {:.17g} {:.17g}"
        if self.lmp.extract_setting("triclinic"):
            words += " xy final {:.17g} xz final {:.17g} yz final {:.17g}"
        self.execute(f"change_box all {words} units box".format(*box[[0, 3, 1, 4, 2, 5, 6, 7, 8]]))

    def _write_forces(self, forces: Array, weight: float = 1.0) -> None:
        """Set the forces to weight × `forces` (last step) + (1 − weight) × those of the set-up.

        Without noise the two are equal, and the weight does not matter. With noise, the last step's
        noise and friction belong to the previous temperature. For velocities scaled by c, the
        weight (1 + c)/2 makes both too small by the same fraction (c − 1)/2 in this step. So they
        keep the new temperature up to terms in (c − 1)².
        """
        previous = forces[np.searchsorted(self.ids, self.local("id"))]
        current = self.local("f")
        self.set_noise(previous if weight == 1.0 else weight * previous + (1.0 - weight) * current)

    def set_noise(self, forces: Array) -> None:
        """Replace the forces (n_local, 3) of a set-up by some that differ in a thermostat's part.

        A copy on a GPU would not see them. The velocities then get a share c of the difference as a
        kick, and a set-up follows with new noise. Of the three draws, the two half steps have
        1 + c, −c and 1. That is the variance of twice one draw if c = (√5 − 1)/2, up to a part
        Δt/2τ of it for the damping time τ.
        """
        if not self.has_second_copy:
            self.local("f")[:] = forces
            return
        if type_masses := self.read_masses_Da():
            masses = np.array(type_masses)[self.local("type").ravel().astype(int) - 1]
        else:
            masses = self.local("rmass").ravel()
        half_step = self.lmp.extract_global("dt") * self.lmp.extract_global("ftm2v") / 2
        impulses = (math.sqrt(5.0) - 1) / 2 * half_step * (forces - self.local("f"))
        self.local("v")[:] += impulses / masses[:, None]
        self.execute("run 0 post no")

    def local(self, name: str) -> npt.NDArray[Any]:
        """Return a view of LAMMPS's per-atom array `name`, such as "x", for this rank's atoms."""
        array = self.lmp.numpy.extract_atom(name)
        n = int(self.lmp.extract_setting("nlocal"))
        return np.empty((0, 3)) if array is None else array[:n]

    def gather(self, local_values: npt.NDArray[Any]) -> Array:
        """Gather one value per local atom into an array (n,), sorted by ID, on every rank."""
        ids = self.local("id").ravel()
        rows = self.all(np.column_stack([ids, local_values.ravel()[: len(ids)]]).astype(float))
        return rows[np.argsort(rows[:, 0]), 1]

    def all(self, local_rows: Array) -> Array:
        """Concatenate the rows (n_local, M) of all ranks, and return them on every rank."""
        if self.comm.size == 1:
            return local_rows
        local_rows = np.ascontiguousarray(local_rows)
        counts = np.array(self.comm.allgather(local_rows.size))
        rows = np.empty((int(counts.sum()) // local_rows.shape[1], local_rows.shape[1]))
        self.comm.Allgatherv(local_rows, [rows, counts])
        return rows

    def open(self) -> None:
        """Start an empty LAMMPS instance with `variables` and `log`, closing any earlier one."""
        from lammps import lammps

        export_plugin_path()
        self.close()
        self.failed = False
        words = ["-log", "none", "-screen", "none", "-nocite"]
        # -var makes index variables, which override a script's `variable NAME index …`. A command
        # would lose characters beyond ASCII.
        for name, value in self.variables.items():
            words += ["-var", name, variable_text(value)]
        words += self.arguments
        self.lmp = self.get(lambda: lammps(comm=self.comm, cmdargs=words))
        if self.uses_kokkos:  # it would crash at the exit, which fails a job that is done
            atexit.register(self.lmp.lib.lammps_kokkos_finalize)
        if self.lmp.version() < 20250000 and not self.lmp.has_style("pair", "quorum"):
            self._load_plugin_again()
        self.execute(f"log {path_word(self.log)} append")
        self.execute("echo log")  # the probe reads the echo there, whatever the arguments say

    def _load_plugin_again(self) -> None:
        """Reload our plugin, as LAMMPS of 2024 gives it only to a process's first instance."""
        ours = [words for words in self.lmp.available_plugins("") if "quorum" in words[1]]
        if ours and (folder := usable_folder()):
            for style, name in ours:
                self.execute(f"plugin unload {style} {name}")
            self.execute(f"plugin load {path_word(folder / PLUGIN)}")

    def _provide_plugin(self, commands: str) -> None:
        """Load the plugin, rebuilt if outdated, if `commands` need it and this is the only rank."""
        if not (is_only_rank() and names_plugin(commands)):
            return
        if not any("quorum" in name for _, name in self.lmp.available_plugins("")):
            renew()
            if folder := usable_folder():
                self.execute(f"plugin load {path_word(folder / PLUGIN)}")

    def _set(self, name: str, value: object) -> None:
        """Define or replace the LAMMPS variable `name`, and remember it for `run_potential`."""
        self._set_later[name] = value
        if name in self.lmp.available_ids("variable"):
            self.execute(f"variable {name} delete")
        self.execute(f'variable {name} index "{variable_text(value)}"')

    def execute(self, command: str) -> None:
        """Run one LAMMPS command; errors are raised as in `get`."""
        self._provide_plugin(command)
        self.get(lambda: self.lmp.command(command))

    def get(self, call: Callable[[], Any], where: str = "") -> Any:
        """Return `call()`; turn a LAMMPS error into a `QuorumError` that cites `where`."""
        try:
            return call()
        except Exception as error:  # LAMMPS raises the plain class
            self.failed = True
            lines = [line for line in str(error).splitlines() if line.strip()]
            place = f"{where}: " if where else ""
            if lost := _LOST_MODEL.search(str(error)):
                raise ModelLostError(f"{self.label}: {lost[0]}") from error
            if style := re.search(r"Unrecognized (\w+ style 'quorum(/swap|/bias)?')", str(error)):
                cure = "run `quorum lammps build`"
                raise QuorumError(f"{place}LAMMPS has no {style[1]}; {cure}") from error
            if style := re.search(r"Unrecognized pair style '((pace|hdnnp)\S*)'", str(error)):
                cure = "take one that has, such as conda-forge's (docs/how-to/models.md)"
                fact = f"this LAMMPS has no pair style {style[1]}"
                raise QuorumError(f"{place}{fact}; {cure}") from error
            raise LammpsError(
                Problem(f"{place}{self.label}: LAMMPS: {'; '.join(lines)}", f"{self.log} has more")
            ) from error

    def check(self, script: str) -> None:
        """Raise `QuorumError` about `script` for an unsupported system; set `units`, `optional`."""
        lmp = self.lmp
        units = lmp.extract_global("units")
        if units not in LAMMPS_UNITS:
            raise QuorumError(f"{script}: units: got {units}, expected metal or real")
        self.units = LAMMPS_UNITS[units]
        if not lmp.extract_setting("box_exist") or not lmp.get_natoms():
            raise QuorumError(f"{script}: leaves no atoms; read or create them in it")
        for name in ("omega", "angmom", "radius", "ellipsoid"):
            if lmp.extract_setting(f"{name}_flag") == 1:
                raise QuorumError(f"{script}: atom_style: got atoms with {name}, expected points")
        if not all(lmp.extract_box()[5]):
            raise QuorumError(f"{script}: boundary: expected p p p, and a vacuum where needed")
        self.optional = {k: n for k, (flag, n) in _OPTIONAL.items() if lmp.extract_setting(flag)}

    @property
    def needs_stress(self) -> bool:
        """True if the run relies on the stress of its potential."""
        return self.pressure_GPa is not None

    @property
    def may_overlap(self) -> bool:
        """True if its potential waits for a GPU, and may run beside others of this process."""
        return not self.uses_kokkos and bool(self.lmp.extract_pair("quorum_may_overlap"))

    @property
    def uses_kokkos(self) -> bool:
        return bool(self.lmp.extract_setting("kokkos_active") == 1)

    @property
    def has_second_copy(self) -> bool:
        """True if KOKKOS computes with other arrays than `local` shows, and needs a set-up."""
        if not self.uses_kokkos:
            return False
        is_double = self.lmp.accelerator_config["KOKKOS"]["precision"] == ["double"]
        return not is_double or self.lmp.extract_setting("kokkos_ngpus") != 0

    def find_members(self) -> None:
        """Define the computes and variables from which `member_energies_eV` reads."""
        self._vector = self.members.removeprefix("c_")
        for number, name in enumerate(self.members.split()):
            self.execute(f"variable {_MEMBERS}_{number} equal {name}")
        if self.members:
            return
        self.keep_lists_whole()
        if self.scorer:
            self.execute(f"compute {_MEMBERS} all pe pair kspace")
            return
        if self.member_parts.parts:
            self.add_part_computes(name for parts in self.member_parts.parts for name in parts)
            return
        of_model = [x.factor for x in self._list_scaled_parts() if x.name == "quorum"]
        self._is_model_scaled = bool(of_model)
        if of_model:
            self.evaluate_factor(of_model[0])
        try:
            self.execute(f"compute {_MEMBERS} all pair quorum")
            self._vector = _MEMBERS
        except QuorumError as error:
            if "compute pair" not in str(error):  # there is no such pair style
                raise
            self.failed = False  # no committee

    def keep_lists_whole(self) -> None:
        """Turn off list trimming: LAMMPS cannot order equal lists beside a trimmed one."""
        if self.member_parts.parts or len(self.evaluate_factors()) > 1:
            self.execute("pair_modify neigh/trim no")

    def _list_scaled_parts(self) -> list[Part]:
        """Return the sub-styles of hybrid/scaled whose factor is not "1"; [] for other styles."""
        n_types = int(self.lmp.extract_setting("ntypes"))
        return [x for x in list_parts(self.pair_commands, n_types) if x.factor != "1"]

    def evaluate_factors(self) -> dict[Part, float]:
        """Map sub-styles of hybrid/scaled to their factors, omitting 0, 1 and unknown ones."""
        factors = {x: self.evaluate_factor(x.factor) for x in self._list_scaled_parts()}
        return {part: x for part, x in factors.items() if math.isfinite(x) and x not in (0, 1)}

    def evaluate_factor(self, formula: str, name: str = _FACTOR) -> float:
        """Set the variable `name` to a formula; return its value, or NaN if that needs a run."""
        try:
            self.execute(f"variable {name} equal {formula}")
            return float(self.get(lambda: self.lmp.extract_variable(name)))
        except LammpsError:
            self.failed = False
            return math.nan
