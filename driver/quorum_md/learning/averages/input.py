"""The input of `quorum learn`, as inputs/runs/learn.toml."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from typing import Annotated

from ...base import checks
from ...base.checks import at_least, at_most, duration_s, expect, one_of
from ...base.elements import atomic_number, formula
from ...base.reasons import Problem
from ...base.remedies import IN_THE_FILE, Remedy
from ...base.run_file import InputFile, read_file
from ...base.spellings import Layout, Spellings, Tables
from ...base.values import FilePath, either, match_name
from ...errors import QuorumError
from ...lammps.cells import COMPOUNDS, PHASE_NAME
from ..common.tables import CommitteeTable, Dft, check_mesh
from .alloy import fractions_of

ENGINES = ("lammps", "i-pi")
_PHASES = ("crystal", "melt")
_METHODS = ("auto", "phases", "pinning")
# the keys of learn.toml by which its user follows the advice of the fit and of the readers
REMEDIES = IN_THE_FILE | {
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

    file: FilePath = ""  # one cell of the crystal, in any format; of several, the last
    atoms: int = 0  # smallest number in the runs; 0: 64, or 200 to 500 for a transition
    interface: str = "100"  # Miller indices of the plane that touches the melt, of this cell
    phase: Annotated[str, either(_PHASES)] = "crystal"  # crystal or melt
    formula: str = ""  # formula of the lattice, or an alloy on its sites such as "Cu0.5Au0.5"
    # initial moments of the elements of that alloy in μB, as in { Fe = 2.3, Ni = 0.6 }
    magnetic_moments: dict[str, float] = field(default_factory=dict, hash=False)
    # in place of a file, a lattice as in ase.build.bulk; its primitive cell is taken
    structure: Annotated[str, str.lower] = ""
    lattice_A: float = 0.0  # guess of its lattice parameter; by default from the elements' volumes
    c_A: float = 0.0  # guess of its second lattice parameter, of hcp or wurtzite
    _of_lattice: str = ""  # the formula of that lattice; `formula` is then empty, or an alloy
    _melt: str = ""  # the formula of its melt, if [phases] names that too

    def __post_init__(self) -> None:
        if not (self.file or self.structure):
            raise QuorumError("file: this key is missing; give it, or structure and formula")
        if self.structure and self.formula and not self._of_lattice:
            is_alloy = self.structure not in COMPOUNDS and not atomic_number(self.formula)
            own = next(iter(fractions_of(self.formula))) if is_alloy else self.formula
            object.__setattr__(self, "_of_lattice", own)
            object.__setattr__(self, "formula", self.formula if is_alloy else "")
        _check_lattice(self)
        one_of("phase", self.phase, _PHASES)
        if self.formula:
            fractions_of(self.formula)
        moments = self.magnetic_moments
        if moments and not self.formula:
            advice = "give this crystal as a file with initial_magmoms"
            raise QuorumError(Problem("is for the formula of an alloy", advice, "magnetic_moments"))
        expect(all(map(math.isfinite, moments.values())), "magnetic_moments", moments, "numbers")
        at_least("atoms", self.atoms, 0)
        at_most("atoms", self.atoms, checks.RUN_ATOMS)


@dataclass(frozen=True)
class _TransitionTable:
    """The method for a transition."""

    # one cell of the second crystal, which is stable when hot
    file: FilePath = ""
    names: tuple[str, ...] = ("first", "second")  # names of these two, such as ["hcp", "bcc"]
    k_points: tuple[int, ...] = ()  # mesh of this cell, as in [dft]
    hold_shape: bool = False  # keep the ratios and angles of the cells, as in phases.toml
    # of a melting point: phases (free energies), pinning, or by default auto: phases if it can
    method: Annotated[str, either(_METHODS)] = ""
    structure: Annotated[str, str.lower] = ""  # in place of that file, a lattice
    lattice_A: float = 0.0  # guess of its lattice parameter
    c_A: float = 0.0  # guess of its second lattice parameter
    _of_lattice: str = ""  # its formula

    @property
    def has_crystal(self) -> bool:
        return bool(self.file or self.structure)

    def __post_init__(self) -> None:
        _check_lattice(self)
        names = {x.lower() for x in self.names if re.fullmatch(PHASE_NAME, x, re.ASCII)}
        good = len(names) == len(self.names) == 2
        expect(good, "names", self.names, "two different ones of ASCII letters, digits, - and _")
        check_mesh(self.k_points)
        if self.method:
            one_of("method", self.method, _METHODS)


def _check_lattice(table: StructureTable | _TransitionTable) -> None:
    """Check the keys of a lattice by name, and correct the spelling of its formula."""
    expect(not (table.file and table.structure), "structure", table.structure, "it or file")
    for key in ("lattice_A", "c_A"):
        length = getattr(table, key)
        if length and not table.structure:
            raise QuorumError(Problem("is not used, as the file has the cell", "remove it", key))
        expect(not length or 1 < length < 100, key, length, "a length in Å")
    expect(table.lattice_A or not table.c_A, "c_A", table.c_A, "lattice_A beside it")
    text = table._of_lattice and formula(table._of_lattice, table.structure not in COMPOUNDS)
    good = bool(re.fullmatch("([A-Z][a-z]?[1-9]?)+", text)) if table.structure else not text
    expect(good, "formula", text, 'one such as "Cu" or "GaAs", with structure')
    object.__setattr__(table, "_of_lattice", text)


@dataclass(frozen=True)
class Average:
    """The average that is wanted, and how exact it must be."""

    # one of `quorum reweight` or a list, such as ["a", "c", "my.py:function"]; mixing_enthalpy of
    # an alloy; melting_point; or transition_temperature of two crystals
    observable: str | tuple[str, ...]
    temperatures_K: tuple[float, ...]  # temperatures of the runs; of a transition a guess
    # largest sampling error and model error, in the unit of the observable; or a list, one for each
    error: float | tuple[float, ...]
    pressure_GPa: float = 0.0  # pressure of the runs

    def __post_init__(self) -> None:
        kelvin, names = self.temperatures_K, self.names
        good: object = names and all(names) and len(set(names)) == len(names)
        expect(good, "observable", self.observable, "a name, or a list of different ones")
        for name in (MELTING_POINT, TRANSITION):
            expect(
                name not in names or len(names) == 1, "observable", self.observable, f"{name} alone"
            )
        good = not isinstance(self.error, tuple) or len(self.error) == len(names)
        expect(
            good, "error", self.error, f"one number, or one for each of {len(names)} observables"
        )
        good = kelvin and all(0 < t < math.inf for t in kelvin) and len(set(kelvin)) == len(kelvin)
        expect(good, "temperatures_K", kelvin, "positive numbers of K, all different")
        good = not self.transition or len(kelvin) == 1
        expect(good, "temperatures_K", kelvin, f"one for a {self.transition}, a guess of it")
        at_most("temperatures_K", len(kelvin), checks.STATES, "temperatures")
        good = all(0 < error < math.inf for error in self.errors.values())
        expect(good, "error", self.error, "a positive number")
        expect(abs(self.pressure_GPa) < math.inf, "pressure_GPa", self.pressure_GPa, "GPa")

    @property
    def is_melting_point(self) -> bool:
        """The melting point is wanted, not an average of one phase."""
        return self.names == (MELTING_POINT,)

    @property
    def transition(self) -> str:
        """The words for the temperature that is wanted; "" for averages of one phase."""
        is_wanted = self.names in ((MELTING_POINT,), (TRANSITION,))
        return self.names[0].replace("_", " ") if is_wanted else ""

    @property
    def names(self) -> tuple[str, ...]:
        return (self.observable,) if isinstance(self.observable, str) else tuple(self.observable)

    @property
    def errors(self) -> dict[str, float]:
        """The error that is asked for, by observable."""
        if isinstance(self.error, tuple):
            return dict(zip(self.names, self.error, strict=True))
        return dict.fromkeys(self.names, self.error)

    @property
    def aim(self) -> str:
        """All observables with their errors, as text."""
        return ", ".join(f"{name} to ± {error:g}" for name, error in self.errors.items())


@dataclass(frozen=True)
class Dynamics:
    """The runs at constant temperature and pressure."""

    engine: Annotated[str, either(ENGINES)] = "lammps"  # program: lammps or i-pi
    steps: int = 10_000  # length of the first run at each temperature; more where needed
    timestep_fs: float = 2.0  # time step
    ranks: int = 1  # MPI ranks of each run; a transition shares its states out among them
    seed: int = 1  # seed of structures, velocities and fits

    def __post_init__(self) -> None:
        one_of("engine", self.engine, ENGINES)
        at_least("steps", self.steps, 1000)
        expect(0 < self.timestep_fs < 100, "timestep_fs", self.timestep_fs, "a time in fs")
        at_least("ranks", self.ranks)
        at_most("ranks", self.ranks, checks.WORKERS)
        at_least("seed", self.seed, 0)


@dataclass(frozen=True)
class LearnOutput:
    """The folder of the output, and the time that the job has."""

    folder: FilePath = "learn"  # folder for all output
    time_limit: str = ""  # stop within "23:50:00" or "1-12:00:00"; start again to resume

    def __post_init__(self) -> None:
        duration_s("time_limit", self.time_limit)


def _put_phases(layout: Layout, phases: Tables) -> None:
    """A crystal under a name of your choice. For a melting point, its melt may be named too.

    A transition temperature has two crystals. The second is stable when hot; it takes `file` or
    the keys of a lattice, and `k_points`.
    """
    crystals = layout.crystals_among(phases, 2, ("structure", "_melt"))
    of_first = layout.keys_of("structure") | {"k_points": ("dft", "k_points")}
    of_second = {
        x: ("transition", x) for x in ("file", "structure", "lattice_A", "c_A", "k_points")
    }
    of_second["formula"] = "transition", "_of_lattice"
    held = {name: x.get(match_name("hold_shape", x) or "", False) for name, x in crystals.items()}
    for (name, keys), table, places in zip(
        crystals.items(), ("structure", "transition"), (of_first, of_second), strict=False
    ):
        own = {key: x for key, x in keys.items() if not match_name(key, ["hold_shape"])}
        layout.put_phase(name, own, table, places)
    first, *second = crystals
    if second and held[first] != held[second[0]]:
        raise QuorumError(f"{layout.path}: [phases]: hold_shape: give it to both crystals, or none")
    common = {"names": [*crystals] if second else None, "hold_shape": held[first]}
    layout.put("[phases]", {key: x for key, x in common.items() if x}, layout.keys_of("transition"))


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

    SPELLINGS = Spellings(
        {
            ("phases", ""): ("structure", ""),
            ("state", "temperatures_K"): ("average", "temperatures_K"),
            ("state", "pressure_GPa"): ("average", "pressure_GPa"),
            ("potential", "engine"): ("run", "engine"),
            ("potential", "timestep_fs"): ("run", "timestep_fs"),
            ("potential", "ranks_per_job"): ("run", "ranks"),
            ("run", "atoms"): ("structure", "atoms"),
        },
        _put_phases,
    )

    @property
    def goal(self) -> str:
        """The kind of goal, as `goals` names it."""
        if self.average.transition:
            return self.average.transition
        if self.structure.formula:
            return "molten alloy" if self.structure.phase == "melt" else "alloy"
        return self.structure.phase


MELTING_POINT, MIXING_ENTHALPY = "melting_point", "mixing_enthalpy"
TRANSITION = "transition_temperature"
LearnFile = InputFile[LearnInput]


def read_learn(path: str) -> LearnFile:
    """Read and check learn.toml; raises `QuorumError`."""
    file = read_file(path, LearnInput)
    _check_transition(file)
    for table in ("structure", "transition"):
        name = getattr(file.settings, table).file
        if name and not file.place(name).is_file():
            raise file.error(table, f"file: {name} is not there")
    return file


def _check_transition(file: LearnFile) -> None:
    """Raise `QuorumError` unless the phases and the keys of a transition suit the observable."""
    settings, table, plain = file.settings, file.settings.transition, _TransitionTable()
    given = [key for key, value in vars(table).items() if value != getattr(plain, key)]
    allowed = {MELTING_POINT: ("method", "hold_shape"), TRANSITION: vars(table)}
    for key in sorted(given, key=lambda key: key == "names"):
        if key not in allowed.get(settings.average.names[0], ()):
            fitting = MELTING_POINT if key == "method" else TRANSITION
            advice = f'remove it, or give observable = "{fitting}"'
            raise file.error("transition", Problem("is not for this observable", advice, key))
    if settings.structure._melt and not settings.average.is_melting_point:
        advice = 'remove it, and for averages of the melt give the crystal phase = "melt"'
        raise file.error("structure", Problem("is for a melting point", advice, "_melt"))
    if settings.average.names != (TRANSITION,):
        return
    if not table.has_crystal:
        raise file.error(
            "average",
            f"observable: {TRANSITION} needs a second crystal; give both in [phases], or for the "
            f'melt observable = "{MELTING_POINT}"',
        )
    if table.method == "pinning":
        raise file.error(
            "transition", Problem("two crystals cannot be pinned", "remove it", "method")
        )
    if bool(table.k_points) != bool(settings.dft.k_points):
        where = file.title_of("dft", "k_points")
        raise file.error("transition", f"k_points: give them here and in {where}, or in neither")


def warn_of_unused_keys(file: LearnFile) -> None:
    """Warn of each key of learn.toml that another one leaves without effect."""
    settings, warn_if_given = file.settings, file.warn_if_given
    if not settings.average.is_melting_point or settings.transition.method == "phases":
        warn_if_given("structure", ("interface",), "no interface is pinned")
    if settings.transition.method == "pinning":
        warn_if_given("transition", ("hold_shape",), "it is for free energies")
    if settings.dft.command:
        warn_if_given("dft", ("python", "reuse_process"), "it is for a calculator")
    if not settings.dft.k_points:
        warn_if_given("dft", ("only_meshes",), "there are no k_points")
    if settings.run.engine == "i-pi" and not settings.average.transition:
        warn_if_given("run", ("ranks",), "i-PI runs on one rank")
