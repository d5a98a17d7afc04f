"""Runs of a crystal or melt at constant pressure, by LAMMPS or i-PI, and their averages.

A run has a folder of its own, and is continued in parts. It is halted where it leaves what the
committee knows: at too large a spread of the members, or too large a change of the volume.
"""

from __future__ import annotations

import os
import re
import shutil
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import ClassVar, NamedTuple

import numpy as np
from ase import Atoms

from ....analysis import average
from ....analysis.trajectories import needs_positions
from ....averages import Result
from ....base.files import CONTINUE, STOPPED, write_atomically, writing
from ....base.reasons import Kind, Reason, problem_in
from ....errors import QuorumError, progress
from ....lammps.plain_run import FREEDOM_OF_BAROSTAT, Limits, PlainRun
from ....lammps.potential import force_field_of_model
from ....lammps.process import QUORUM, WATCH_S, end, first_error, is_from_outside, start, steps_in
from ....lammps.stability import change_in_trajectory
from ....migrations.stored_reasons import restored
from ....models.dft.labeller import OutOfTime
from ....observables import RECIPES
from ....runs import ipi, lammps
from ....runs.departures import Outside
from ....runs.run import Run
from ....structures.write import write_frames
from ....units import EV_A3_GPA
from ...common.committee import Conditions
from ..crystal import barostat_of
from ..input import Dynamics
from ..observable import follows_atoms
from ..pace import time_scale
from ..state.round import values_of
from ..state.rounds import Value
from . import ipi_input

VOLUME_MAX = 0.2  # largest relative change of the volume that the data of a loop cover
_LEFT = "left.txt"  # marks a run that has left its data or its phase: the reason, and its kind
_LEFT_REASON = Reason(
    Kind.OUTSIDE_DATA, "the run reached structures far from the training data", level="invalid"
)
_SWAPS = 0.02  # trials in a step, for each atom that takes part
# The volume swings with a period of about 100 fs. Frames in step with it would all be alike.
_FRAME_FS = 40
_RELAXATION_PS = 0.1, 0.5  # of the thermostat and the barostat of LAMMPS


class Left(Exception):
    """A run gives no average, for the reason that is the message."""

    def value(self, temperature_K: float, observable: str) -> Value:
        return Value(temperature_K, reason_details=[*self.args], observable=observable)


class Setup(NamedTuple):
    """The choices for a run that its crystal and its first observable do not tell."""

    barostat: str = ""  # as from `barostat_of`
    swapped: tuple[str, ...] = ()  # elements that swap their sites
    follows_atoms: bool = False  # an observable does
    is_melt: bool = False


@dataclass(frozen=True)
class AveragedRun(ABC):
    """Run of a crystal or melt at one temperature, and the average of an observable over it."""

    folder: Path
    model: Path
    crystal: Atoms
    conditions: Conditions
    dynamics: Dynamics
    observable: str
    _setup: Setup = Setup()

    ENERGY_AND_VOLUME: ClassVar[tuple[str, str]]  # their columns
    _POSITIONS: ClassVar[str]  # suffix of a part's trajectory
    _SWAPS_MOVE: ClassVar[bool] = False  # a swap exchanges positions, and not elements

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
            self.leave()

    def leave(self, reason: Reason = _LEFT_REASON) -> Left:
        """Note that running on would not help."""
        with writing(self.folder, CONTINUE):
            self.folder.mkdir(parents=True, exist_ok=True)
        write_atomically(self.folder / _LEFT, f"{reason}\n{reason.kind}\n")
        return Left(reason)

    def value(self) -> Value:
        """The average over all parts, with both errors; NaN if the run has left what is known."""
        value, *more = self.values(self.observable, self.observable)
        if more:
            raise QuorumError(f"[average] observable: {self.observable} has several numbers; "
                              "choose an observable of one")  # fmt: skip
        return value

    def values(self, observable: str, name: str) -> list[Value]:
        """A value for each number of an observable, under the name that the user gave it."""
        try:
            return values_of(self._average(observable), self.conditions.temperature_K, name)
        except Left as error:
            return [error.value(self.conditions.temperature_K, name)]

    def enthalpy(self) -> Result:
        """Potential energy plus PV in eV; raises `Left`."""
        energy, volume = self.ENERGY_AND_VOLUME
        enthalpy = self._average(energy).with_unit("")
        if pressure_GPa := self.conditions.pressure_GPa:
            enthalpy = enthalpy + pressure_GPa / EV_A3_GPA * self._average(volume).with_unit("")
        return enthalpy

    def _average(self, name: str) -> Result:
        """The average of an observable over all parts; raises `Left` if the run has none."""
        runs = self.usable()
        if not needs_positions(name) or runs[0].table.has(name):
            return average(runs, name, trajectories=self.trajectories())
        try:
            return average(runs, name, trajectories=self.trajectories())
        except QuorumError as error:
            if name.partition(":")[0] not in RECIPES or follows_atoms(name):
                raise
            # the perfect crystal has this observable, so the run has lost that crystal
            raise Left(Reason(Kind.TRANSFORMS, problem_in(error).fact, level="invalid")) from error

    def usable(self) -> list[Run]:
        """The output of all parts; raises `Left` if the run has left its data or its phase.

        A brief departure does not count, as in `with_brief_departures_allowed`.
        """
        if self.has_left:
            text = (self.folder / _LEFT).read_text(errors="replace")
            sentence, _, kind = text.strip().partition("\n")
            reason = restored(sentence, "invalid", kind)
            raise Left(_LEFT_REASON if reason.kind == Kind.OTHER else reason)
        runs = self._read()
        parts = [Outside.at(run.departures, run.steps) for run in runs]
        outside = Outside.joined(parts, [len(run.steps) for run in runs])
        if any(reason.kind == Kind.OUTSIDE_DATA for reason in outside.reasons("the run")):
            raise self.leave()
        is_melt, by_motion = self._setup.is_melt, not (self._setup.swapped and self._SWAPS_MOVE)
        for path in filter(Path.exists, (x.with_suffix(self._POSITIONS) for x in self.parts[-1:])):
            if change := change_in_trajectory(path, self.crystal, is_melt, by_motion):
                raise self.leave(change.about(f"the {'melt' if is_melt else 'crystal'} is lost"))
        return [replace(run, departures=()) for run in runs]

    @property
    def n_steps(self) -> int:
        """Steps of all parts."""
        return sum(int(run.steps[-1]) for run in self._read())

    @property
    def _is_of_motion(self) -> bool:
        return self._setup.follows_atoms or follows_atoms(self.observable)

    @property
    def _shape(self) -> str:
        """The barostat in LAMMPS's words; a run keeps the one that it began with."""
        for path in self.parts[:1]:
            return self._shape_in(path)
        return self._setup.barostat or barostat_of(self.crystal)

    @property
    def _first_K(self) -> float:
        """Temperature of the first velocities; a perfect crystal takes half as potential energy."""
        return self.conditions.temperature_K * (1 if self._setup.is_melt else 2)

    @property
    def _n_swaps(self) -> float:
        """Trials of swaps in a step."""
        return _SWAPS * sum(symbol in self._setup.swapped for symbol in self.crystal.symbols)

    @property
    def title(self) -> str:
        return f"{self.crystal.get_chemical_formula()} at {self.conditions.temperature_K:g} K"

    @abstractmethod
    def _run(self, part: Path, steps: int) -> bool:
        """Run a part, and leave its last state in PART.state; False if it was halted."""

    @abstractmethod
    def _shape_in(self, part: Path) -> str:
        """The barostat in the input of a part."""

    @abstractmethod
    def _read(self) -> list[Run]:
        """The output of all parts, as one run or as several."""

    @abstractmethod
    def trajectories(self) -> list[Path]:
        """The file with the positions of each of the runs of `_read`."""


class LammpsRun(AveragedRun):
    """An `AveragedRun` by LAMMPS, which `fix halt` ends."""

    ENERGY_AND_VOLUME, _POSITIONS = ("PotEng", "Volume"), ".dump"

    def _run(self, part: Path, steps: int) -> bool:
        done, elements, state = self.parts, sorted(set(self.crystal.symbols)), self.conditions
        thermostat_ps, barostat_ps = (f"{x * time_scale(self.crystal):.2g}" for x in _RELAXATION_PS)
        run = PlainRun(
            force_field_of_model(self.model, self.folder, elements, self.dynamics.timestep_fs),
            part,
            self.crystal,
            state.temperature_K,
            state.pressure_GPa,
            FREEDOM_OF_BAROSTAT[self._shape],
            seed=self.dynamics.seed + 1 + len(done),
            steps=steps,
            frame_steps=self._stride,
            start_K=self._first_K,
            restart=done[-1].with_suffix(".restart") if done else None,
            times=(thermostat_ps, barostat_ps),
            keeps_dynamics=self._is_of_motion,
            swaps=self._swaps(elements),
            limits=Limits(state.n_members, state.spread_eV, VOLUME_MAX),
        )
        return not run.run(self.title, self.dynamics.ranks)

    def _swaps(self, elements: Sequence[str]) -> str:
        """The fix that swaps atoms, if any do. All parts of a seed continue one chain."""
        types = " ".join(str(elements.index(element) + 1) for element in self._setup.swapped)
        seed, n_trials = self.dynamics.seed + 1, max(1, round(10 * self._n_swaps))
        words = f"10 {n_trials} {seed} {self.conditions.temperature_K:g} types {types}"
        return f"fix swaps{seed} all quorum/swap {words}" if types else ""

    @property
    def _stride(self) -> int:
        """Steps between frames with positions: as in the first part, or about `_FRAME_FS`."""
        for part in self.parts[:1]:
            if found := re.search(r"all custom (\d+)", part.with_suffix(".in").read_text()):
                return int(found[1])
        frame_fs = _FRAME_FS * time_scale(self.crystal)
        return 10 * max(1, round(frame_fs / 10 / self.dynamics.timestep_fs))

    def _shape_in(self, part: Path) -> str:
        words = part.with_suffix(".in").read_text().split()
        return words[words.index("nph") + 1]

    def _read(self) -> list[Run]:
        return [lammps.load_run([part.with_suffix(".log") for part in self.parts])]

    def trajectories(self) -> list[Path]:
        joined = self.folder / "positions.dump"
        with writing(joined, CONTINUE), open(joined, "wb") as target:
            for part in self.parts:
                with open(part.with_suffix(self._POSITIONS), "rb") as source:
                    shutil.copyfileobj(source, target)
        return [joined]


class IpiRun(AveragedRun):
    """An `AveragedRun` by i-PI, whose output is watched while it runs."""

    ENERGY_AND_VOLUME, _POSITIONS = ("potential", "volume"), ".pos_0.xyz"
    _SWAPS_MOVE = True

    def _run(self, part: Path, steps: int) -> bool:
        path, output = part.with_suffix(".xml"), part.with_suffix(".txt")
        write_atomically(path, self._input(part.name, steps))
        words = [*QUORUM, "i-pi", path.name]
        process = start(words, self.folder, output.name)
        try:
            with progress(steps, self.title, "steps") as bar:
                code = None
                while code is None:
                    with suppress(subprocess.TimeoutExpired):
                        code = process.wait(WATCH_S)
                    if self._is_outside(path):
                        return False
                    bar.update(max(0, steps_in(part.with_suffix(".out")) - bar.n))
        finally:
            end(process, signal.SIGKILL)
        if code == STOPPED:
            raise OutOfTime
        if code and not is_from_outside(code, output) and self._has_moved(part):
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
            first += f"<velocities mode='thermal' units='kelvin'> {self._first_K:g} </velocities>"
        names = ", ".join(self._setup.swapped)
        return ipi_input.IPI.format(
            before="<motion mode='multi'> " if names else "",
            after=ipi_input.IPI_SWAPS.format(names=names, n_swaps=self._n_swaps) if names else "",
            name=name,
            steps=steps,
            seed=self.dynamics.seed + 1 + len(done),
            model=os.path.relpath(self.model, self.folder),
            start=first,
            kelvin=kelvin,
            pressure_GPa=self.conditions.pressure_GPa,
            timestep_fs=self.dynamics.timestep_fs,
            thermostat_fs=100 * time_scale(self.crystal),
            barostat_fs=200 * time_scale(self.crystal),
            thermostat="svr" if self._is_of_motion else "langevin",
            barostat="isotropic" if self._shape == "iso" else "flexible",
            fixed="<hfix> [ offdiagonal ] </hfix>" if self._shape == "aniso" else "",
        )

    def _shape_in(self, part: Path) -> str:
        text = part.with_suffix(".xml").read_text()
        return "iso" if "'isotropic'" in text else "aniso" if "<hfix>" in text else "tri"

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

    def trajectories(self) -> list[Path]:
        return [part.with_suffix(self._POSITIONS) for part in self.parts]


ENGINES: dict[str, type[AveragedRun]] = {"lammps": LammpsRun, "i-pi": IpiRun}
