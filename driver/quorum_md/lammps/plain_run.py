"""A plain run of one phase at constant pressure, by a script of LAMMPS."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

from ase import Atoms

from ..base.files import write_atomically
from ..base.reasons import Kind, Reason
from ..errors import QuorumError
from ..runs.departures import outside_data
from ..units import LAMMPS_UNITS
from .collapse import HALT, CollapseError, CollapseGuard
from .plugin import export_plugin_path, renew
from .potential import ForceField
from .process import ServedRun, can_serve, first_error, is_from_outside, start, steps_in, watch
from .scripts import path_word
from .stability import Change, change_by

_KEYWORDS = {"volume": "iso {}", "axis": "aniso {} couple xy", "edges": "aniso {}", "all": "tri {}"}
FREEDOM_OF_BAROSTAT = {"iso": "volume", "aniso": "edges", "tri": "all"}
_HALTED = "Fix halt condition"  # in the output of LAMMPS
_COOLING_STEPS = 500
_MOST_HEATING = 20.0  # of the kinetic temperature of a small cell
_HARMLESS_K = 30_000.0  # as the relaxation of a poor start may give


def integrator(freedom: str, pressure: object, time: str, kelvin: object, more: str) -> str:
    """Return the style and keywords of the fix that integrates the atoms and the cell.

    Args:
        freedom: The cell's degrees of freedom, a key of `symmetry.FREEDOMS`.
        pressure, time: Target and relaxation time of the barostat, in the units of LAMMPS.
        kelvin: Temperature that sets the mass of the barostat (`ptemp`).
        more: Further keywords of fix nph.
    """
    if freedom == "fixed":
        return "nve"
    return f"nph {_KEYWORDS[freedom].format(f'{pressure} {pressure} {time}')} ptemp {kelvin} {more}"


def _run_in_process(comm: Any, folder: Path, script: Path, log: Path, output: Path) -> int:
    """Run a script by the Python module of LAMMPS; return 0, or 1 if it fails, as `lmp` would.

    LAMMPS works in `folder`, on the MPI communicator `comm`. It writes its log to `log`, and what
    it would print to `output`.
    """
    from lammps import lammps

    export_plugin_path()
    words = ["-log", str(log), "-screen", str(output), "-nocite"]
    with contextlib.chdir(folder), contextlib.closing(lammps(comm=comm, cmdargs=words)) as instance:
        try:
            instance.file(str(script))
        except Exception:  # noqa: BLE001 - LAMMPS raises the plain class, and prints the error
            return 1
    return 0


class Limits(NamedTuple):
    """The range that a committee knows. A run is halted where it leaves that range."""

    n_members: int
    spread_eV: float  # largest standard deviation of the members' energies, per atom
    strain: float  # largest relative change of the volume


@dataclass(frozen=True)
class PlainRun:
    """A run whose files are STEM.in, .data, .log and .dump, and whose last state is STEM.state."""

    potential: ForceField  # with masses and time step
    stem: Path
    atoms: Atoms
    temperature_K: float
    pressure_GPa: float
    freedom: str  # a key of `symmetry.FREEDOMS`
    seed: int
    steps: int  # that have frames
    frame_steps: int  # between two frames
    start_K: float  # temperature of the first velocities
    restart: Path | None = None  # a last state, from which the run continues
    row_steps: int = 10  # between two rows of the log
    # steps at `start_K` in the fixed box, which make a melt, and again after cooling; 0 for neither
    settling_steps: int = 0
    times: tuple[str, str] = "$(50*dt)", "$(200*dt)"  # relaxation of thermostat and barostat
    keeps_dynamics: bool = False  # a global thermostat takes the place of friction on each atom
    may_flip: bool = True  # LAMMPS may flip a skew box
    swaps: str = ""  # the command of a fix that swaps atoms
    limits: Limits | None = None  # with them, the log has the energies of the members
    has_forces: bool = False  # frames have the forces of the potential, and rows its virial
    comm: Any = None  # MPI communicator of a rank, which may not start another program of MPI

    def run(self, title: str, ranks: int = 1) -> Change:
        """Run LAMMPS; return the reason if the dynamics fail or are halted, or else "".

        Args:
            title: Title of the progress bar.
            ranks: Number of MPI ranks.

        Raises:
            QuorumError: LAMMPS refuses the input, is killed, or cannot write.
        """
        code = self._run_lammps(title, ranks)
        output = self.stem.with_suffix(".txt")
        printed = output.read_text(errors="replace")
        if f"{_HALTED} for fix-id {HALT}" in printed:
            return change_by(CollapseError("the box collapses or explodes"))
        if _HALTED in printed:
            return outside_data("the run was halted", 1.0)
        if not code:
            output.unlink()  # the log has the same
            return ""
        failure = f"{self.stem}.in: LAMMPS failed: {first_error(output)}"
        # an explosion has many error messages; unlike bad input, it passes a run of zero steps
        trial = replace(self, stem=self.stem.with_name("trial"), steps=0, settling_steps=0)
        if is_from_outside(code, output) or trial._run_lammps(title, ranks):
            raise QuorumError(failure)
        return Reason(Kind.RUN_FAILS, failure, level="invalid")

    def _run_lammps(self, title: str, ranks: int) -> int:
        """Write the input files, run LAMMPS, and return its exit code; arguments as in `run`.

        With `comm`, LAMMPS runs in this process. Otherwise a run on one rank without extra
        arguments uses a reusable server if possible, and any other run starts `lmp`.
        """
        root, stem = self.potential.root, self.stem.absolute()
        source, log, output = (stem.with_suffix(suffix) for suffix in (".in", ".log", ".txt"))
        if self.restart is None:
            self.potential.write_data(stem.with_suffix(".data"), self.atoms, self.freedom == "all")
        write_atomically(source, self._script())
        words = ["lmp", "-in", str(source), "-log", str(log), *self.potential.table.arguments]
        total = self.steps + (
            2 * self.settling_steps + _COOLING_STEPS if self.settling_steps else 0
        )
        if self.potential.has_model:
            renew()
        if self.comm:
            return _run_in_process(self.comm, root, source, log, output)
        is_plain = ranks == 1 and not self.potential.table.arguments
        process = (
            ServedRun(root, source, log, output)
            if is_plain and can_serve()
            else start(words, root, str(output), ranks)
        )
        return watch(
            process, total, title, "steps", lambda: min(total, steps_in(log, self.row_steps))
        )

    def _script(self) -> str:
        """Return the text of STEM.in, the whole LAMMPS input of this run.

        The run starts from `restart` if there is one, and otherwise from STEM.data with new
        velocities.
        """

        def word(suffix: str) -> str:
            """Return the path of the run's file with this suffix, quoted for a LAMMPS command."""
            return path_word(self.stem.with_suffix(suffix), self.potential.root)

        potential = self.potential
        columns = "step temp pe vol press lx ly lz"
        source = f"read_data {word('.data')}"
        velocities = f"velocity all create {self.start_K:.10g} {self.seed} mom yes"
        if self.restart:
            source, velocities = f"read_restart {path_word(self.restart, potential.root)}", ""
        elif self.settling_steps:
            velocities += " dist gaussian"
        commands = potential.for_box(potential.text, len(self.atoms))
        lines = [*potential.head, source, commands, velocities]
        of_atoms, modified = "id element x y z", "sort id units yes"
        if self.has_forces:
            lines += ["fix potential all store/force", "compute virial all pressure NULL virial"]
            columns, of_atoms = f"{columns} c_virial", f"{of_atoms} f_potential[*]"
            modified += " format float %.10g"
        if self.limits:
            lines += self._halt_extrapolation(self.limits)
            columns += " c_members[*]"
        guard = CollapseGuard([*self.atoms.symbols], self.atoms.get_volume(), self.pressure_GPa)
        lines += [
            *guard.list_halt_commands(1, "soft"),
            *(self._halt_explosion() if self.comm else ()),
            f"thermo_style custom {columns}",
            "thermo_modify norm no flush yes format float %.15g",
            f"thermo {self.row_steps}",
            *self._dynamics(),
            f"dump positions all custom {self.frame_steps} {word('.dump')} {of_atoms}",
            f"dump_modify positions element {' '.join(potential.table.elements)} {modified}",
            f"run {self.steps}",
            f"write_restart {word('.state')}",
        ]
        return "\n".join(filter(None, lines)) + "\n"

    def _dynamics(self) -> list[str]:
        """Return the commands that start the thermostat, the barostat and any swaps.

        With `settling_steps`, they also melt the atoms at `start_K` in the fixed box, cool them to
        `temperature_K`, and equilibrate them with the barostat.
        """

        def bath(kelvin: float, seed: int) -> str:
            """Return the thermostat command: temp/csvr if `keeps_dynamics`, or else Langevin."""
            words = f"{kelvin:.10g} {kelvin:.10g} {self.times[0]} {seed}"
            style = f"temp/csvr {words}" if self.keeps_dynamics else f"langevin {words} zero yes"
            return f"fix bath all {style}"

        kelvin = self.temperature_K
        more = "pchain 1" if self.may_flip else "pchain 1 flip no"
        pressure = self.pressure_GPa / LAMMPS_UNITS[self.potential.table.units].pressure_GPa
        style = integrator(self.freedom, f"{pressure:.10g}", self.times[1], f"{kelvin:.10g}", more)
        move = f"fix npt all {style}"
        settle = f"run {self.settling_steps}"
        if not self.settling_steps:
            return [move, bath(kelvin, self.seed), self.swaps]
        heating = "fix move all nve", bath(self.start_K, self.seed), settle
        cooling = bath(kelvin, 10 * self.seed), f"run {_COOLING_STEPS}", "unfix move"
        return [*heating, *cooling, move, self.swaps, settle]

    def _halt_explosion(self) -> list[str]:
        """Return commands that halt the run once its temperature shows an explosion.

        Otherwise an atom would leap over the box, at which LAMMPS would crash this process.
        """
        most_K = max(_MOST_HEATING * max(self.temperature_K, self.start_K), _HARMLESS_K)
        return [
            f'variable is_exploding equal "!(temp < {most_K:g})"',
            "fix explosion all halt 1 v_is_exploding > 0.5 error soft",
        ]

    def _halt_extrapolation(self, limits: Limits) -> list[str]:
        """Return commands that halt the run if committee spread or strain exceed the limits."""
        n_members, spread_eV, strain = limits
        squares = "+".join(f"(c_members[{k}]-pe)^2" for k in range(1, n_members + 1))
        return [
            "compute members all pair quorum",
            f'variable spread_eV equal "sqrt(({squares})/{n_members - 1})/{len(self.atoms)}"',
            f'variable strain equal "abs(vol/{self.atoms.get_volume():.10g} - 1)"',
            f'variable outside equal "(v_spread_eV > {spread_eV:g}) || (v_strain > {strain:g})"',
            f"fix known all halt {self.row_steps} v_outside > 0.5 error soft",
        ]
