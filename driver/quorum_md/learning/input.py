"""The input of `quorum learn`, as inputs/runs/learn.toml."""

from __future__ import annotations

import math
import re
import shlex
from dataclasses import dataclass, field
from typing import Annotated

from .. import _limits
from .._limits import at_most
from .._material.cells import PHASE_NAME
from .._remedies import IN_THE_FILE, Remedy
from ..checks import at_least, duration_s, expect, one_of
from ..errors import QuorumError
from ..toml_input import InputFile, read_file
from ..values import FilePath, either
from ..verification._results import USUAL_POINTS
from ._alloy import fractions_of

ENGINES = ("lammps", "i-pi")
_PHASES = ("crystal", "melt")
_METHODS = ("auto", "phases", "pinning")
# the keys of learn.toml by which its user follows the advice of the fit and of the readers
_REMEDIES = IN_THE_FILE | {
    Remedy.NO_STRESS: "set stress = false in [dft]",
    Remedy.NO_STRESS_OF_SOME: "set stress = false in [dft]",
    Remedy.STRESS_ORDER: "let DFT write it in ASE's order",
    Remedy.SAME_ENERGY_ZERO: "compute them alike",
    Remedy.FEWER_MEMBERS: "lower members in [committee]",
    Remedy.STABLE_TRAINING: "give another seed in [run]",
}


@dataclass(frozen=True)
class StructureTable:
    """The crystal or alloy, its phase, and the size of the runs."""

    file: FilePath  # one cell of the crystal, in any format
    atoms: int = 0  # smallest number in the runs; 0: 64, or 200 to 500 for a transition
    interface: str = "100"  # Miller indices of the plane that touches the melt, of this cell
    phase: Annotated[str, either(_PHASES)] = "crystal"  # crystal or melt
    formula: str = ""  # an alloy on the sites of this cell, such as "Cu0.5Au0.5"
    # initial moments of the elements of that alloy in μB, as in { Fe = 2.3, Ni = 0.6 }
    magnetic_moments: dict[str, float] = field(default_factory=dict, hash=False)

    def __post_init__(self) -> None:
        one_of("phase", self.phase, _PHASES)
        if self.formula:
            fractions_of(self.formula)
        moments = self.magnetic_moments
        good = not moments or (self.formula and all(map(math.isfinite, moments.values())))
        expect(good, "magnetic_moments", moments, "numbers, for the elements of a formula")
        at_least("atoms", self.atoms, 0)
        at_most("atoms", self.atoms, _limits.RUN_ATOMS)


@dataclass(frozen=True)
class _TransitionTable:
    """The second crystal of a transition temperature, and the method for a melting point."""

    # one cell of the crystal that is stable when hot; [structure] has the other
    file: FilePath = ""
    names: tuple[str, ...] = ("first", "second")  # names of these two, such as ["hcp", "bcc"]
    k_points: tuple[int, ...] = ()  # mesh of this cell, as in [dft]
    hold_shape: bool = False  # keep the ratios and angles of the cells, as in phases.toml
    # of a melting point: phases (free energies), pinning, or by default auto: phases if it can
    method: Annotated[str, either(_METHODS)] = ""

    def __post_init__(self) -> None:
        names = {x.lower() for x in self.names if re.fullmatch(PHASE_NAME, x, re.ASCII)}
        good = len(names) == len(self.names) == 2
        expect(good, "names", self.names, "two different ones of ASCII letters, digits, - and _")
        _check_mesh(self.k_points)
        if self.method:
            one_of("method", self.method, _METHODS)


def _check_mesh(mesh: tuple[int, ...]) -> None:
    good = len(mesh) in (0, 3) and all(n > 0 for n in mesh)
    expect(good, "k_points", mesh, "three numbers, as in [4, 4, 4]")
    at_most("k_points", math.prod(mesh), _limits.K_POINTS, "points")


@dataclass(frozen=True)
class Dft:
    """How energies, forces and stress of a structure are computed."""

    # command that reads the extended XYZ file {input} and writes {output}, with the results
    command: str = ""
    # or an ASE calculator: "dft.py:calculator", a function of the atoms that returns one
    calculator: FilePath = ""
    python: str = ""  # Python that has the calculator, if it is not that of quorum-md
    atoms: int = 8  # largest number of atoms in a calculation
    # mesh of the cell in `file`, with Γ; atoms.info["kpts"] has the same points for any cell
    k_points: tuple[int, ...] = ()
    check_atoms: int = 0  # atoms in the cells of the verification; as many as above if left out
    at_once: int = 1  # calculations that run side by side
    calculations: int = 150  # most calculations in all
    results: FilePath = ""  # file of earlier results with the same settings, which count
    stress: bool = True  # fit to the stress too, if DFT gives it
    only_meshes: bool = False  # only cells whose k-points are a mesh, for codes that take no list
    keep_wave_functions: bool = False  # else they are removed after each calculation
    # load the file of `calculator` once, not for each structure: for a potential in place of DFT
    reuse_process: bool = False
    # of each run of the verification, at least: 20 if left out; 0: a check by three structures
    single_points: int | None = None

    def __post_init__(self) -> None:
        expect(bool(self.command) != bool(self.calculator), "command", self.command, "one of "
               "command and calculator")  # fmt: skip
        good = not self.command or all(x in self.command for x in ("{input}", "{output}"))
        expect(good, "command", self.command, "{input} and {output} in it")
        try:
            shlex.split(self.command)
        except ValueError:
            expect(False, "command", self.command, "quotes that are closed")
        good = not self.calculator or ":" in self.calculator
        expect(good, "calculator", self.calculator, "FILE.py:FUNCTION")
        _check_mesh(self.k_points)
        for name in ("atoms", "at_once", "calculations"):
            at_least(name, getattr(self, name))
        at_least("check_atoms", self.check_atoms, 0)
        good = not self.single_points or USUAL_POINTS <= self.single_points <= _limits.SINGLE_POINTS
        expected = f"{USUAL_POINTS} to {_limits.SINGLE_POINTS}, or 0 for no verification"
        expect(good, "single_points", self.single_points, expected)
        at_most("atoms", self.atoms, _limits.DFT_ATOMS)
        at_most("check_atoms", self.check_atoms, _limits.DFT_ATOMS)
        at_most("at_once", self.at_once, _limits.WORKERS)


@dataclass(frozen=True)
class Average:
    """The average that is wanted, and how exact it must be."""

    # one of `quorum reweight` or a list, such as ["a", "c", "my.py:function"]; mixing_enthalpy of
    # an alloy; melting_point; or transition_temperature, with [transition]
    observable: str | tuple[str, ...]
    temperatures_K: tuple[float, ...]  # temperatures of the runs; of a transition a guess
    # largest sampling error and model error, in the unit of the observable; or a list, one for each
    error: float | tuple[float, ...]
    pressure_GPa: float = 0.0  # pressure of the runs

    def __post_init__(self) -> None:
        kelvin, names = self.temperatures_K, self._names
        good: object = names and all(names) and len(set(names)) == len(names)
        expect(good, "observable", self.observable, "a name, or a list of different ones")
        for name in (MELTING_POINT, _TRANSITION):
            expect(
                name not in names or len(names) == 1, "observable", self.observable, f"{name} alone"
            )
        good = not isinstance(self.error, tuple) or len(self.error) == len(names)
        expect(
            good, "error", self.error, f"one number, or one for each of {len(names)} observables"
        )
        good = kelvin and all(0 < t < math.inf for t in kelvin) and len(set(kelvin)) == len(kelvin)
        expect(good, "temperatures_K", kelvin, "positive numbers of K, all different")
        good = not self._transition or len(kelvin) == 1
        expect(good, "temperatures_K", kelvin, f"one for a {self._transition}, a guess of it")
        at_most("temperatures_K", len(kelvin), _limits.STATES, "temperatures")
        good = all(0 < error < math.inf for error in self._errors.values())
        expect(good, "error", self.error, "a positive number")
        expect(abs(self.pressure_GPa) < math.inf, "pressure_GPa", self.pressure_GPa, "GPa")

    @property
    def is_melting_point(self) -> bool:
        """The melting point is wanted, not an average of one phase."""
        return self._names == (MELTING_POINT,)

    @property
    def _transition(self) -> str:
        """The words for the temperature that is wanted; "" for averages of one phase."""
        is_wanted = self._names in ((MELTING_POINT,), (_TRANSITION,))
        return self._names[0].replace("_", " ") if is_wanted else ""

    @property
    def _names(self) -> tuple[str, ...]:
        return (self.observable,) if isinstance(self.observable, str) else tuple(self.observable)

    @property
    def _errors(self) -> dict[str, float]:
        """The error that is asked for, by observable."""
        if isinstance(self.error, tuple):
            return dict(zip(self._names, self.error, strict=True))
        return dict.fromkeys(self._names, self.error)

    @property
    def _aim(self) -> str:
        """All observables with their errors, as text."""
        return ", ".join(f"{name} to ± {error:g}" for name, error in self._errors.items())


@dataclass(frozen=True)
class CommitteeTable:
    """The potential that is fitted."""

    members: int = 32  # members; the first fits, to few structures, have fewer
    cutoff_A: float = 5.0  # radius within which atoms see each other
    epochs: int = 100  # passes over the data

    def __post_init__(self) -> None:
        expect(self.members >= MEMBERS_MIN, "members", self.members, f"{MEMBERS_MIN} or more")
        at_most("members", self.members, _limits.MEMBERS)
        expect(1 < self.cutoff_A <= 20, "cutoff_A", self.cutoff_A, "a radius in Å")
        at_least("epochs", self.epochs)


@dataclass(frozen=True)
class Dynamics:
    """The runs at constant temperature and pressure."""

    engine: Annotated[str, either(ENGINES)] = "lammps"  # program: lammps or i-pi
    steps: int = 10_000  # length of the first run at each temperature; more where needed
    timestep_fs: float = 2.0  # time step
    ranks: int = 1  # MPI ranks of LAMMPS; for a transition, runs side by side
    seed: int = 1  # seed of structures, velocities and fits

    def __post_init__(self) -> None:
        one_of("engine", self.engine, ENGINES)
        at_least("steps", self.steps, 1000)
        expect(0 < self.timestep_fs < 100, "timestep_fs", self.timestep_fs, "a time in fs")
        at_least("ranks", self.ranks)
        at_most("ranks", self.ranks, _limits.WORKERS)
        at_least("seed", self.seed, 0)


@dataclass(frozen=True)
class LearnOutput:
    """The folder of the output, and the time that the job has."""

    folder: FilePath = "learn"  # folder for all output
    time_limit: str = ""  # stop within "23:50:00" or "1-12:00:00"; start again to go on

    def __post_init__(self) -> None:
        duration_s("time_limit", self.time_limit)


@dataclass(frozen=True)
class LearnInput:
    """All of learn.toml."""

    structure: StructureTable
    dft: Dft
    average: Average
    committee: CommitteeTable = field(default_factory=CommitteeTable)
    run: Dynamics = field(default_factory=Dynamics)
    output: LearnOutput = field(default_factory=LearnOutput)
    transition: _TransitionTable = field(default_factory=_TransitionTable)

    def __post_init__(self) -> None:
        table, plain = self.transition, _TransitionTable()
        given = [key for key, value in vars(table).items() if value != getattr(plain, key)]
        allowed = {MELTING_POINT: ("method", "hold_shape"), _TRANSITION: vars(table)}
        for key in (x for x in given if x not in allowed.get(self.average._names[0], ())):
            advice = f'remove it, or give observable = "{_TRANSITION}"'
            raise QuorumError(f"[transition]: {key}: is not for this observable; {advice}")
        if self.average._names != (_TRANSITION,):
            return
        if not table.file:
            raise QuorumError(
                "[transition]: file: this key is missing; give one cell of the second crystal, or "
                f'for the melt observable = "{MELTING_POINT}"'
            )
        if table.method == "pinning":
            raise QuorumError("[transition]: method: two crystals cannot be pinned; remove it")
        if bool(table.k_points) != bool(self.dft.k_points):
            raise QuorumError("[transition]: k_points: give them here and in [dft], or in neither")

    @property
    def _goal(self) -> str:
        """The kind of goal, as `_goals` names it."""
        if self.average._transition:
            return self.average._transition
        if self.structure.formula:
            return "molten alloy" if self.structure.phase == "melt" else "alloy"
        return self.structure.phase


MELTING_POINT, _MIXING_ENTHALPY = "melting_point", "mixing_enthalpy"
_TRANSITION = "transition_temperature"
MEMBERS_MIN = 16  # the model error of fewer is too uncertain to stop by
LearnFile = InputFile[LearnInput]


def read_learn(path: str) -> LearnFile:
    """Read and check learn.toml; raises `QuorumError`."""
    file = read_file(path, LearnInput)
    for table in ("structure", "transition"):
        name = getattr(file.settings, table).file
        if (name or table == "structure") and not file.place(name).is_file():
            raise file.error(table, f"file: {name} is not there")
    return file
