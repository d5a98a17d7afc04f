"""Runs of a crystal at constant pressure, by LAMMPS or i-PI, from which an average is taken.

A run has a folder of its own, and is continued in parts. It is halted where it leaves what the
committee knows: at too large a spread of the members, or too large a change of the volume.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import ase.io
import numpy as np
from ase import Atoms
from ase.data import atomic_masses, atomic_numbers

from .._programs import ProcessGroup, environment
from ..analysis import average
from ..analysis._trajectories import needs_positions
from ..errors import QuorumError
from ..files import CONTINUE, write_atomically, writing
from ..lammps.scripts import path_word
from ..observables import MOVING, RECIPES
from ..runs import ipi, lammps
from ..runs.run import Run
from ..structures._write import write_frames
from ..units import EV_A3_BAR, EV_A3_GPA
from .input import Dynamics
from .rounds import Value
from .snapshots import Conditions

VOLUME_MAX = 0.1  # largest relative change of the volume
_LEFT = "left.txt"  # marks a run that has left what the committee knows
_LEFT_REASON = "the run reached structures far from the training data"
_WATCH_S = 3.0  # time between two looks at the output of i-PI
_HALTED = "Fix halt condition"  # in the output of LAMMPS
# failures that say nothing about the dynamics: of the disk, and by a signal from outside
_OF_DISK = re.compile("No space left|quota exceeded|Cannot open|[Ee]rror while writing|I/O error")
_FROM_OUTSIDE = {
    x for n in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT) for x in (-n, 128 + n, 256 - n)
}


def start(
    words: Sequence[str], folder: Path, output: str, ranks: int = 1
) -> subprocess.Popen[bytes]:
    """Start a program of this environment in a folder; it prints into the file `output` there."""
    words = [*(["mpiexec", "-n", str(ranks)] if ranks > 1 else []), *words]
    with writing(folder / output, CONTINUE), open(folder / output, "wb") as file:
        return ProcessGroup(
            words, cwd=folder, env=environment(), stdin=subprocess.DEVNULL, stdout=file, stderr=file
        )


def finish(process: subprocess.Popen[bytes]) -> int:
    """Wait for a program and return its exit code; if the wait is interrupted, end the program."""
    try:
        return process.wait()
    finally:
        _end(process, signal.SIGTERM)  # and wait for its checkpoint


def _end(process: subprocess.Popen[bytes], signum: int) -> None:
    """End a program with all that it has started, and wait for it."""
    if isinstance(process, ProcessGroup):
        process.end(signum)
    else:
        process.send_signal(signum)
        process.wait()


def _is_from_outside(code: int, output: Path) -> bool:
    """True if a program has failed for its disk, or was killed."""
    return code in _FROM_OUTSIDE or bool(_OF_DISK.search(output.read_text(errors="replace")))


def first_error(path: Path) -> str:
    """The first error message in the output of LAMMPS or of a command of this package."""
    lines = path.read_text(errors="replace").splitlines()
    errors = (line.removeprefix("error: ") for line in lines if re.match("ERROR|error: ", line))
    return next(errors, f"see {path.name}")


def lammps_potential(model: Path, folder: Path, elements: Sequence[str], timestep_fs: float) -> str:
    """Commands of LAMMPS, in a script in `folder`, for a committee, masses and time step."""
    masses = (atomic_masses[atomic_numbers[element]] for element in elements)
    lines = [
        f"pair_style      quorum {path_word(model, folder)}",
        f"pair_coeff      * * {' '.join(elements)}",
        *(f"mass            {k} {mass:.6g}" for k, mass in enumerate(masses, 1)),
        "neighbor        1.0 bin",
        f"timestep        {timestep_fs / 1e3:g}",
    ]
    return "\n".join(lines)


@dataclass(frozen=True)
class AveragedRun(ABC):
    """Run of a crystal at one temperature, and the average of an observable over it."""

    folder: Path
    model: Path
    crystal: Atoms
    conditions: Conditions
    dynamics: Dynamics
    observable: str

    @property
    def parts(self) -> list[Path]:
        """Paths, without suffix, of the parts that have ended."""
        return [path.with_suffix("") for path in sorted(self.folder.glob("part-*.restart"))]

    @property
    def n_parts(self) -> int:
        """Number of parts that have ended."""
        return len(self.parts)

    @property
    def has_left(self) -> bool:
        """True if the run was halted where the committee does not know what it does."""
        return (self.folder / _LEFT).exists()

    def go_on(self, steps: int) -> None:
        """Run another part; raises `QuorumError` with the engine's message if that fails."""
        with writing(self.folder, CONTINUE):
            self.folder.mkdir(parents=True, exist_ok=True)
        part = self.folder / f"part-{self.n_parts + 1:02d}"
        for path in self.folder.glob(f"{part.name}.*"):  # left by a run that was killed
            path.unlink()
        if self._run(part, steps):
            part.with_suffix(".state").replace(part.with_suffix(".restart"))
        else:
            write_atomically(self.folder / _LEFT, f"{part.name}: {_LEFT_REASON}\n")

    def value(self) -> Value:
        """The average over all parts, with both errors; NaN if the run has left what is known."""
        kelvin, name = self.conditions.temperature_K, self.observable
        if self.has_left:
            return Value(kelvin, reasons=[_LEFT_REASON])
        runs = self._read()
        if any(run.departures for run in runs):  # the alarm of the model; running on would not help
            write_atomically(self.folder / _LEFT, f"{_LEFT_REASON}\n")
            return Value(kelvin, reasons=[_LEFT_REASON])
        positions = needs_positions(name) and not runs[0].table.has(name)
        result = average(runs, name, trajectories=self._trajectories() if positions else ())
        if np.size(result.mean) != 1:
            names = ", ".join(result.origin.parts[:3])
            raise QuorumError(f"[average] observable: {name} has several numbers ({names}, …); "
                              "choose an observable of one")  # fmt: skip
        return Value(
            kelvin,
            float(result.mean),
            float(result.statistical_error),
            float(result.model_error_or_bound),
            result.verdict,
            list(result.reasons),
            result.unit,
            np.ravel(result.members).tolist(),
        )

    @property
    def _is_of_motion(self) -> bool:
        """True if the observable follows atoms in time, which needs a global thermostat."""
        return RECIPES.get(self.observable.partition(":")[0]) in MOVING

    @property
    def _shape(self) -> str:
        """Changes that the cell may make, in LAMMPS's words.

        A cubic crystal keeps its shape, and a box its right angles.
        """
        if self.crystal.cell.get_bravais_lattice().crystal_family == "cubic":
            return "iso"
        return "aniso" if np.allclose(self.crystal.cell.angles(), 90) else "tri"

    @abstractmethod
    def _run(self, part: Path, steps: int) -> bool:
        """Run a part, and leave its last state in PART.state; False if it was halted."""

    @abstractmethod
    def _read(self) -> list[Run]:
        """The output of all parts, as one run or as several."""

    @abstractmethod
    def _trajectories(self) -> list[Path]:
        """The file with the positions of each of the runs of `_read`."""


_SCRIPT = """units           metal
atom_style      atomic
{start}
{potential}
{velocities}
compute         members all pair quorum
variable        spread_eV equal "sqrt(({squares})/{degrees})/{n_atoms}"
variable        strain equal "abs(vol/{volume_A3:.10g} - 1)"
variable        outside equal "(v_spread_eV > {spread_eV:g}) || (v_strain > {most:g})"
fix             npt all nph {shape} {bar:g} {bar:g} 0.5 ptemp {kelvin:g} pchain 1
fix             bath all {thermostat}
fix             known all halt 10 v_outside > 0.5 error soft
thermo_style    custom step temp pe vol press lx ly lz c_members[*]
thermo_modify   norm no format float %.15g
thermo          10
dump            positions all custom 50 {name}.dump id element x y z
dump_modify     positions element {elements} sort id units yes
run             {steps}
write_restart   {name}.state
"""


class LammpsRun(AveragedRun):
    """An `AveragedRun` by LAMMPS, which `fix halt` ends."""

    def _run(self, part: Path, steps: int) -> bool:
        code, output = self._lammps(part, steps), part.with_suffix(".txt")
        if _HALTED in output.read_text(errors="replace"):
            return False
        if code:
            # LAMMPS has many words for a run that explodes, but such a run passes without steps
            if _is_from_outside(code, output) or self._lammps(self.folder / "trial", 0):
                raise QuorumError(f"{part}.in: LAMMPS failed: {first_error(output)}")
            return False
        output.unlink()  # the log has the same
        return True

    def _lammps(self, part: Path, steps: int) -> int:
        """Run PART.in from the last state, and return the exit code; LAMMPS prints to PART.txt."""
        done, elements = self.parts, sorted(set(self.crystal.symbols))
        conditions, seed = self.conditions, self.dynamics.seed + 1 + len(done)
        kelvin, members = conditions.temperature_K, range(1, conditions.n_members + 1)
        if not done:
            data = self.folder / "start.data"
            ase.io.write(data, self.crystal, format="lammps-data", specorder=elements)
        bath = f"{kelvin:g} {kelvin:g} 0.1 {seed}"
        thermostat = f"temp/csvr {bath}" if self._is_of_motion else f"langevin {bath} zero yes"
        script = _SCRIPT.format(
            start=f"read_restart {done[-1].name}.restart" if done else "read_data start.data",
            potential=lammps_potential(
                self.model, self.folder, elements, self.dynamics.timestep_fs
            ),
            velocities="" if done else f"velocity all create {2 * kelvin:g} {seed} mom yes",
            elements=" ".join(elements),
            squares="+".join(f"(c_members[{k}]-pe)^2" for k in members),
            degrees=conditions.n_members - 1,
            n_atoms=len(self.crystal),
            spread_eV=conditions.spread_eV,
            volume_A3=self.crystal.get_volume(),
            most=VOLUME_MAX,
            shape=self._shape,
            thermostat=thermostat,
            kelvin=kelvin,
            bar=conditions.pressure_GPa / EV_A3_GPA * EV_A3_BAR,
            name=part.name,
            steps=steps,
        )
        write_atomically(part.with_suffix(".in"), script)
        words = ["lmp", "-in", f"{part.name}.in", "-log", f"{part.name}.log"]
        return finish(start(words, self.folder, f"{part.name}.txt", self.dynamics.ranks))

    def _read(self) -> list[Run]:
        return [lammps.load_run([part.with_suffix(".log") for part in self.parts])]

    def _trajectories(self) -> list[Path]:
        joined = self.folder / "positions.dump"
        with writing(joined, CONTINUE), open(joined, "wb") as target:
            for part in self.parts:
                with open(part.with_suffix(".dump"), "rb") as source:
                    shutil.copyfileobj(source, target)
        return [joined]


_INPUT = """<simulation verbosity='low' safe_stride='1000' floatformat='%23.15e'>
  <output prefix='{name}'>
    <properties filename='out' stride='10' flush='10'> [ step, time{{picosecond}}, temperature{{kelvin}},
      potential{{electronvolt}}, volume{{angstrom3}}, pressure_md{{gigapascal}} ] </properties>
    <trajectory filename='committee_pot' stride='10' flush='10' extra_type='committee_pot'> extras </trajectory>
    <trajectory filename='pos' stride='50' cell_units='angstrom'> positions{{angstrom}} </trajectory>
  </output>
  <total_steps> {steps} </total_steps>
  <prng> <seed> {seed} </seed> </prng>
  <ffdirect name='committee'> <pes>custom</pes> <pes_path>quorum_ipi_pes.py</pes_path>
    <parameters> {{model: {model}, template: start.xyz}} </parameters> </ffdirect>
  <system>
    <initialize nbeads='1'> {start} </initialize>
    <forces> <force forcefield='committee'/> </forces>
    <ensemble>
      <temperature units='kelvin'> {kelvin:.10g} </temperature>
      <pressure units='gigapascal'> {pressure_GPa:.10g} </pressure>
    </ensemble>
    <motion mode='dynamics'> <dynamics mode='npt'>
      <timestep units='femtosecond'> {timestep_fs:g} </timestep>
      <thermostat mode='{thermostat}'> <tau units='femtosecond'> 100 </tau> </thermostat>
      <barostat mode='{barostat}'> <tau units='femtosecond'> 200 </tau> {fixed}
        <thermostat mode='langevin'> <tau units='femtosecond'> 200 </tau> </thermostat>
      </barostat>
    </dynamics> </motion>
  </system>
</simulation>
"""  # noqa: E501


class IpiRun(AveragedRun):
    """An `AveragedRun` by i-PI, whose output is watched while it runs."""

    def _run(self, part: Path, steps: int) -> bool:
        path, output = part.with_suffix(".xml"), part.with_suffix(".txt")
        write_atomically(path, self._input(part.name, steps))
        words = [sys.executable, "-m", "quorum_md.cli", "i-pi", path.name]
        process = start(words, self.folder, output.name)
        try:
            while True:
                try:
                    code = process.wait(_WATCH_S)
                except subprocess.TimeoutExpired:
                    code = None
                if self._is_outside(path):
                    return False
                if code is not None:
                    break
        finally:
            _end(process, signal.SIGKILL)
        if code and not _is_from_outside(code, output) and self._has_moved(part):
            return False  # it has exploded between two frames
        if code:
            raise QuorumError(f"{path}: i-PI failed: {first_error(output)}")
        (self.folder / "RESTART").replace(part.with_suffix(".state"))
        return True

    def _input(self, name: str, steps: int) -> str:
        """The input of the next part; that of the first also writes the start structure."""
        done, kelvin = self.parts, self.conditions.temperature_K
        if done:
            first = f"<file mode='chk'> {done[-1].name}.restart </file>"
        else:
            atoms = self.crystal.copy()  # i-PI wants the first edge along x, the second in xy
            atoms.set_cell(atoms.cell.standard_form()[0], scale_atoms=True)
            write_frames(self.folder / "start.xyz", [atoms])
            first = "<file mode='ase'> start.xyz </file> "
            first += f"<velocities mode='thermal' units='kelvin'> {2 * kelvin:g} </velocities>"
        return _INPUT.format(
            name=name,
            steps=steps,
            seed=self.dynamics.seed + 1 + len(done),
            model=os.path.relpath(self.model, self.folder),
            start=first,
            kelvin=kelvin,
            pressure_GPa=self.conditions.pressure_GPa,
            timestep_fs=self.dynamics.timestep_fs,
            thermostat="svr" if self._is_of_motion else "langevin",
            barostat="isotropic" if self._shape == "iso" else "flexible",
            fixed="<hfix> [ offdiagonal ] </hfix>" * (self._shape == "aniso"),
        )

    def _has_moved(self, part: Path) -> bool:
        """True if i-PI has written a frame after the first, so that its input is sound."""
        path = part.with_suffix(".out")
        lines = path.read_text().splitlines() if path.exists() else []
        return sum(not line.startswith("#") for line in lines) > 1

    def _is_outside(self, path: Path) -> bool:
        """True if a frame that this input has written so far is beyond the limits."""
        try:
            run = ipi.load_run(None, input_path=path, discard=0)
        except QuorumError:  # no frames yet; `value` reports any other cause
            return False
        spread_eV = run.energies_eV.std(axis=1, ddof=1).max() / len(self.crystal)
        strain = np.abs(run.table.column("volume").values / self.crystal.get_volume() - 1).max()
        return not (spread_eV <= self.conditions.spread_eV and strain <= VOLUME_MAX)

    def _read(self) -> list[Run]:
        return [ipi.load_run(None, input_path=part.with_suffix(".xml")) for part in self.parts]

    def _trajectories(self) -> list[Path]:
        return [part.with_suffix(".pos_0.xyz") for part in self.parts]


ENGINES: dict[str, type[AveragedRun]] = {"lammps": LammpsRun, "i-pi": IpiRun}
