"""The input of `quorum pin`, as inputs/runs/pin.toml."""

from __future__ import annotations

import math
import os
import re
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from typing import Annotated, Any, Literal

from ase import Atoms

from ..base import checks
from ..base.checks import at_least, at_most, duration_s, expect, one_of
from ..base.elements import ISOTOPES_DA, counts_of, formula
from ..base.files import read_json
from ..base.reasons import Problem, problem_in
from ..base.remedies import Remedy, override_advice
from ..base.run_file import InputFile, read_file
from ..base.spellings import Layout, Spellings, Tables
from ..base.values import Element, FilePath, either
from ..errors import QuorumError, warn
from ..lammps import cells
from ..lammps import potential as shared
from ..lammps.potential import with_isotopes
from ..models.potential import find_model
from ..order_parameters import BACKENDS
from ..structures.composition import is_in_percent, read_atomic_fractions
from ..structures.sublattices import find_sublattices
from ..units import LAMMPS_UNITS

COMPOUNDS = cells.COMPOUNDS
ENGINES = ("lammps", "i-pi")
ATOM_STYLES = shared.ATOM_STYLES
THERMOSTATS = ("langevin", "nose-hoover")
FOUND_CRYSTAL = "crystal.extxyz"  # in the output folder, by the search
_BOX_ATOMS = 2000
_BOX_ATOMS_OF_GOAL = 1000
# lengths of the first runs at each temperature, if a goal decides about the further ones
_FIRST_STEPS = {
    "production_steps": 5000,
    "equilibration_steps": 1000,
    "bulk_steps": 1500,
    "melt_steps": 800,
    "block_steps": 2500,
}


@dataclass(frozen=True)
class Crystal:
    """The solid phase: a lattice by name, or a file of one cell."""

    # name of the lattice, as in ase.build.bulk: fcc, bcc, hcp, diamond, zincblende, rocksalt, …
    structure: Annotated[str, str.lower] = ""
    formula: str = ""  # chemical formula: "Ar", "GaAs"; or a random alloy: "Cu-30Ni wt%"
    lattice_A: float = 0.0  # guess of the lattice parameter; by default LAMMPS finds it
    c_A: float = 0.0  # second lattice parameter, of hcp or wurtzite
    file: FilePath = ""  # file of the cell in any format of ASE, in place of a named lattice
    interface: str = "100"  # Miller indices of the plane that touches the melt; four for hcp
    # atomic fraction of each element, for a random alloy
    composition: dict[Element, float] = field(default_factory=dict)
    _melt: str = ""  # the formula of its melt, if [phases] names that too

    def __post_init__(self) -> None:
        """Check the keys, and normalise the formula; raise `QuorumError` for an invalid value."""
        just_one = bool(self.structure) != bool(self.file)
        expect(just_one, "structure", self.structure, "one of structure (with formula) and file")
        if is_in_percent(self.formula):
            self._convert_percent()
        alloy = "one element, and for an alloy composition = { Ni = 0.4, Pd = 0.6 } beside it"
        expect(self.file or "." not in self.formula, "formula", self.formula, alloy)
        if self.formula and not self.file:
            single = self.structure not in COMPOUNDS
            object.__setattr__(self, "formula", formula(self.formula, single))
        # single digits only: ASE would expand Ar99999999999
        known = re.fullmatch("([A-Z][a-z]?[0-9]?)+", self.formula)
        expect(self.file or known, "formula", self.formula, 'one such as "Cu" or "GaAs"')
        expect(self.lattice_A >= 0, "lattice_A", self.lattice_A, "a length in Å")
        good: object = self.lattice_A or self.file or not self.c_A
        expect(good, "c_A", self.c_A, "lattice_A beside it")
        expect(self.c_A >= 0, "c_A", self.c_A, "a length in Å")
        parts = self.composition.values() or [1.0]
        good = abs(sum(parts) - 1) <= 1e-6 and min(parts) >= 0
        expect(good, "composition", self.composition, "fractions that add up to 1")
        _ = self.miller  # checks it

    def _convert_percent(self) -> None:
        """Turn an alloy in wt% or at% into `composition`, on the lattice of its first element."""
        good = not self.composition and self.structure not in COMPOUNDS
        expect(good, "formula", self.formula, "per cent only for one site, without composition")
        try:
            fractions = read_atomic_fractions(self.formula)
        except QuorumError as error:
            raise QuorumError(f"formula: {error}") from None
        object.__setattr__(self, "composition", fractions)
        object.__setattr__(self, "formula", "" if self.file else next(iter(fractions)))

    @property
    def miller(self) -> tuple[int, int, int]:
        """The Miller indices (hkl) of the interface. If (hkil) is given, i must be −(h + k)."""
        text = self.interface.replace(" ", "")
        numbers = [int(digit) for digit in re.findall(r"-?\d", text)]
        good = re.fullmatch(r"(-?\d){3,4}", text) and any(numbers)
        if len(numbers) == 4:
            good = good and numbers.pop(2) == -(numbers[0] + numbers[1])
        expect(good, "interface", self.interface, 'Miller indices as in "100", "0001"')
        return numbers[0], numbers[1], numbers[2]


_NOT_NAMED = Crystal(file=FOUND_CRYSTAL)


@dataclass(frozen=True)
class BoxTable:
    """The box with both phases; its long axis z is normal to the interface."""

    atoms: int | None = None  # smallest number of atoms in the box; 2000, or 1000 with a goal
    aspect: float | None = None  # smallest ratio of length to width; 3, or 4 with a goal
    repeats: tuple[int, ...] = ()  # cells along x, y and z, in place of aspect and [run] atoms

    def __post_init__(self) -> None:
        """Raise `QuorumError` if the number of atoms, the aspect or the repeats are invalid."""
        if self.atoms is not None:
            at_least("atoms", self.atoms, 1)
            at_most("atoms", self.atoms, checks.BOX_ATOMS)
        if self.aspect is not None:
            expect(self.aspect >= 1, "aspect", self.aspect, "at least 1, better 3")
            at_most("aspect", self.aspect, checks.ASPECT)
        good = not self.repeats or (len(self.repeats) == 3 and min(self.repeats) >= 1)
        expect(good, "repeats", self.repeats, "three whole numbers")


@dataclass(frozen=True)
class State:
    """Temperatures and pressure."""

    # temperatures of the pinned runs, or "find" to search for the melting point with runs of a
    # given length; without this key, the run chooses temperatures and lengths by [goal]
    temperatures_K: tuple[float, ...] | Literal["find"] | None = None
    pressure_GPa: float = 0.0  # pressure of all runs
    guess_K: float = 0.0  # guess of the melting point; "find" needs one, and a goal can use one
    spread: float = 0.03  # "find" begins at guess_K (1 ± spread)
    tolerance_K: float = 0.0  # "find" ends when temperatures are this close; 0: 0.5 %
    at_most: int = 6  # largest number of temperatures for "find", or for each melt of a goal

    def __post_init__(self) -> None:
        """Raise `QuorumError` if a key is out of range, or if "find" lacks guess_K."""
        if self.temperatures_K is None:
            expect(0 <= self.guess_K < math.inf, "guess_K", self.guess_K, "about where it melts")
        elif isinstance(self.temperatures_K, str):
            good = self.temperatures_K == "find"
            expect(good, "temperatures_K", self.temperatures_K, 'a list of K, or "find"')
            expect(0 < self.guess_K < math.inf, "guess_K", self.guess_K, "about where it melts")
            expect(0 < self.spread < 0.3, "spread", self.spread, "a fraction such as 0.03")
        else:
            _check_temperatures(self.temperatures_K)
        expect(abs(self.pressure_GPa) < math.inf, "pressure_GPa", self.pressure_GPa, "GPa")
        expect(self.tolerance_K >= 0, "tolerance_K", self.tolerance_K, "K, or 0 for 0.5 %")
        at_least("at_most", self.at_most, 2)

    @property
    def first_K(self) -> tuple[float, ...]:
        """The temperatures that are known before anything has run."""
        if self.temperatures_K is None:
            return (round(self.guess_K, 1),) if self.guess_K else ()
        if isinstance(self.temperatures_K, str):
            return tuple(round(self.guess_K * (1 + s * self.spread), 1) for s in (-1, 1))
        return self.temperatures_K


@dataclass(frozen=True)
class Liquid:
    """Melts whose composition differs from the crystal's, for phase diagrams."""

    # fraction of the first of [potential] elements in each melt; the rest are the other elements of
    # the crystal, or the second element if it has no others
    fractions: tuple[float, ...] = ()
    # a list of temperatures for each melt; by default those of [state]
    temperatures_K: tuple[tuple[float, ...], ...] = ()

    def __post_init__(self) -> None:
        """Raise `QuorumError` for invalid or repeated fractions, or invalid temperatures."""
        fractions, n = self.fractions, len(self.temperatures_K)
        expect(all(0 <= x <= 1 for x in fractions), "fractions", fractions, "numbers from 0 to 1")
        distinct = len(set(map(label_x, fractions))) == len(fractions)
        expect(distinct, "fractions", fractions, "different ones (folder names have three digits)")
        expected = f"a list for each of the {len(fractions)} fractions, or none"
        expect(n in (0, len(fractions)), "temperatures_K", self.temperatures_K, expected)
        for kelvin in self.temperatures_K:
            _check_temperatures(kelvin)


def label_x(fraction: float) -> str:
    """Format the composition of a melt for the name of a folder, as in "x0.250"."""
    return f"x{fraction:.3f}"


def label_K(temperature_K: float) -> str:
    """Format a temperature for the name of a folder, as in "0933.0K"."""
    return f"{temperature_K:06.1f}K"


def _check_temperatures(kelvin: tuple[float, ...]) -> None:
    """Raise `QuorumError` unless there are temperatures, all positive, finite and distinct.

    Two count as equal if they round to the same 0.1 K, as they would then share a folder.
    """
    good = kelvin and all(0 < t < math.inf for t in kelvin)
    good = good and len(set(map(label_K, kelvin))) == len(kelvin)
    expect(good, "temperatures_K", kelvin, "positive numbers of K, all different")


@dataclass(frozen=True)
class PotentialTable:
    """The potential, and the program that moves the atoms."""

    # element of each atom type, in order; by default those that the script names, or the crystal's
    elements: tuple[Element, ...] = ()
    engine: Annotated[str, either(ENGINES)] = "lammps"  # what moves the atoms: lammps or i-pi
    script: FilePath = ""  # LAMMPS script: pair style, masses, time step; no box and no fixes
    units: Annotated[str, either(LAMMPS_UNITS)] = "metal"  # units of the script: metal or real
    # atom style of LAMMPS: atomic, or charge if the script sets charges (set type 1 charge 1.0)
    atom_style: Annotated[str, either(ATOM_STYLES)] = "atomic"
    model: FilePath = ""  # or a model, as for pair_style quorum; i-PI runs it without LAMMPS
    extensions: FilePath = ""  # for i-PI, the folder of native code that the model needs
    timestep_fs: float = 0.0  # time step, unless the script has one
    arguments: tuple[str, ...] = ()  # options of LAMMPS's command line, ["-sf", "omp"]
    ranks_per_job: shared.RanksPerJob = 1  # MPI ranks for each job
    # mass of each of the elements, for isotopes; by default the script's, or the natural one
    masses_Da: tuple[float, ...] = ()
    # what gives the forces: the "mean" of the members; a member, counted from 0; or the "script",
    # whose frames the model scores. Results are those of the committee in each case
    driven_by: shared.DrivenBy = "mean"
    device: str = "cpu"  # where the model runs: cpu, cuda, cuda:1, …

    def __post_init__(self) -> None:
        """Raise `QuorumError` for an invalid key, or if both script and time step are missing."""
        one_of("engine", self.engine, ENGINES)
        has_script = bool(self._shared().script)  # this checks the other keys
        good = 0 < self.timestep_fs < math.inf or (has_script and not self.timestep_fs)
        expect(good, "timestep_fs", self.timestep_fs, "a time step in fs, such as 2")

    @property
    def uses_lammps(self) -> bool:
        """True if LAMMPS computes the forces, for itself or for i-PI."""
        return self.engine == "lammps" or not self.model or self.driven_by == "script"

    def _shared(self) -> shared.PotentialTable:
        """Return the keys that [potential] has in all kinds of run files.

        If both a script and a model are given and the mean drives, only one is kept: the script for
        LAMMPS, or the model for i-PI.
        """
        keys = {x.name: getattr(self, x.name) for x in fields(shared.PotentialTable)}
        if self.driven_by == "mean":
            keys["model" if self.script and self.uses_lammps else "script"] = ""
        return shared.PotentialTable(**keys)

    def with_masses(self, atoms: Atoms) -> Atoms:
        """Return a copy of the atoms, with the masses of this table if it gives any."""
        atoms = atoms.copy()
        if self.masses_Da:
            atoms.set_masses([self.masses_Da[self.elements.index(x)] for x in atoms.symbols])
        return atoms


@dataclass(frozen=True)
class _PotentialOfFile(PotentialTable):
    """The potential, and the program that moves the atoms."""

    # MPI ranks for each job; "auto" gives up to 16 to an expensive local potential, such as SNAP
    ranks_per_job: shared.RanksPerJob = "auto"
    # a fast model is fitted to it and pins; the results remain the potential's
    surrogate: bool = False


@dataclass(frozen=True)
class OrderVariable:
    """The pinned variable Q: a value of a PLUMED input, or a Fourier mode of the density."""

    plumed: FilePath = ""  # PLUMED input, which may have walls; by default Q is rhok
    # name of the pinned value, "cv.morethan"; by default the restrained one, or the only one
    value: str = ""
    # evaluator of the input: native, or plumed (its kernel); by default native where possible
    backend: Annotated[str, either(BACKENDS)] = ""
    rhok: tuple[int, ...] = ()  # number of waves along each edge of the box; by default automatic

    def __post_init__(self) -> None:
        """Raise `QuorumError` for an invalid backend or rhok, or for keys that clash."""
        if self.backend:
            one_of("backend", self.backend, BACKENDS)
        for name in ("value", "backend"):
            given = getattr(self, name)
            expect(self.plumed or not given, name, given, "a file in plumed as well")
        good = not self.rhok or (len(self.rhok) == 3 and any(self.rhok) and not self.plumed)
        expect(good, "rhok", self.rhok, "three whole numbers, and no plumed file")


@dataclass(frozen=True)
class Pin:
    """The bias κ/2 (Q − a)². By default κ and a are chosen from the bulk runs."""

    kappa_eV: float | None = None  # spring constant κ, in eV per square of Q
    center: float | None = None  # centre a, in the unit of Q
    window: float = 0.01  # √(kT/κ) as a part of Q_solid − Q_liquid; a goal may widen it
    control_kappas: tuple[float, ...] = ()  # factors on κ for additional runs, as a check

    def __post_init__(self) -> None:
        """Raise `QuorumError` if κ, the window or the factors of the control runs are invalid."""
        kappa, factors = self.kappa_eV, self.control_kappas
        expect(kappa is None or kappa > 0, "kappa_eV", kappa, "a positive number")
        expect(0 < self.window <= 0.1, "window", self.window, "a fraction such as 0.01")
        names = {f"{factor:g}" for factor in (1.0, *factors)}
        good = min((1.0, *factors)) > 0 and len(names) == 1 + len(factors)
        expect(good, "control_kappas", factors, "different factors such as 2.0")


@dataclass(frozen=True)
class RunTable:
    """Length and number of the runs."""

    production_steps: int = 0  # length of each pinned run; with a goal, the first one: 0 is 5000
    equilibration_steps: int = 0  # steps before a pinned run; 0: a fifth of its length
    bulk_steps: int = 0  # length of each bulk run; 0: half a pinned run
    bulk_equilibration_steps: int = 0  # steps before a bulk run; 0: a fifth of its length
    melt_steps: int = 0  # steps for melting, and again for cooling; 0: a tenth of a pinned run
    melt_K: float = 0.0  # temperature to melt at; 0: twice that of the run
    interval_steps: int = 0  # steps between rows of series.dat; 0: 50, or 20 with a goal
    block_steps: int = 0  # steps between checkpoints; 0: a tenth of a pinned run
    seeds: tuple[int, ...] = (1,)  # a seed, or several: one pinned run per temperature for each
    attempts: int = 3  # largest number of attempts for a run that freezes or melts
    thermostat: Annotated[str, either(THERMOSTATS)] = "langevin"  # langevin or nose-hoover
    thermostat_steps: int = 200  # relaxation time of the thermostat
    barostat_steps: int = 1000  # relaxation time of the barostat

    def __post_init__(self) -> None:
        """Raise `QuorumError` for invalid keys; given production_steps, fill in other lengths."""
        at_least("attempts", self.attempts)
        for name in ("interval_steps", *_FIRST_STEPS, "bulk_equilibration_steps"):
            expect(getattr(self, name) >= 0, name, getattr(self, name), "a positive whole number")
        good = 0 < len(self.seeds) == len(set(self.seeds)) and min(self.seeds) >= 0
        expect(good, "seeds", self.seeds, "different whole numbers")
        expect(self.melt_K >= 0, "melt_K", self.melt_K, "K, or 0 for the default")
        at_least("thermostat_steps", self.thermostat_steps, 10)
        at_least("barostat_steps", self.barostat_steps, 10)
        one_of("thermostat", self.thermostat, THERMOSTATS)
        if self.production_steps:
            self._fill_lengths()

    def for_goal(self) -> RunTable:
        """Return the table with the default lengths of the first runs of a goal.

        It has at least two seeds, so that one run can start with too much crystal and another with
        too little.
        """
        seeds = self.seeds if len(self.seeds) > 1 else (self.seeds[0], self.seeds[0] + 1)
        lengths: dict[str, Any] = {x: getattr(self, x) or n for x, n in _FIRST_STEPS.items()}
        return replace(self, seeds=seeds, interval_steps=self.interval_steps or 20, **lengths)

    def _fill_lengths(self) -> None:
        """Derive the lengths that are 0 from production_steps, and round all to whole intervals.

        Raises:
            QuorumError: a pinned or a bulk run would record fewer than ten rows.
        """
        object.__setattr__(self, "interval_steps", self.interval_steps or 50)
        production = self.production_steps
        self._default("production_steps", production)
        self._default("equilibration_steps", production // 5)
        self._default("bulk_steps", production // 2)
        self._default("melt_steps", production // 10)
        self._default("block_steps", production // 10)
        self._default("bulk_equilibration_steps", self.bulk_steps // 5)
        good = self.interval_steps * 10 <= min(self.production_steps, self.bulk_steps)
        expect(good, "interval_steps", self.interval_steps, "at most a tenth of the other steps")

    def _default(self, name: str, value: int) -> None:
        """Set the field `name` to `value` steps if it is 0, and round it up to whole intervals."""
        given = getattr(self, name)
        whole = -(-(given or value) // self.interval_steps) * self.interval_steps
        object.__setattr__(self, name, max(whole, self.interval_steps))


@dataclass(frozen=True)
class PinGoal:
    """The error to reach in each melt, for a run whose [state] has no temperatures."""

    error_K: float = 0.0  # sampling error, with that of the box; 0: 1 % of the temperature
    most_steps: int = 2_000_000  # of one pinned run

    def __post_init__(self) -> None:
        """Raise `QuorumError` if error_K is negative or not finite, or most_steps is below 1."""
        expect(0 <= self.error_K < math.inf, "error_K", self.error_K, "a positive number of K")
        at_least("most_steps", self.most_steps)


@dataclass(frozen=True)
class PinSearch:
    """In place of [phases], the search of `quorum phases` finds the crystal."""

    formula: str = ""  # of an element or a compound: "Cu", "NiAl"

    def __post_init__(self) -> None:
        """Raise `QuorumError` unless the formula is empty or has the form of "NiAl" or "Al2O3"."""
        good = re.fullmatch("([A-Z][a-z]?[0-9]?)*", self.formula)
        expect(good, "formula", self.formula, 'that of one crystal, such as "NiAl"')


@dataclass(frozen=True)
class PinOutput:
    """Output folder and time limit."""

    folder: FilePath = "pin"  # folder for all output
    time_limit: str = ""  # write a checkpoint and stop within "23:50:00" or "1-12:00:00"

    def __post_init__(self) -> None:
        """Raise `QuorumError` if time_limit is given but is not a valid duration."""
        duration_s("time_limit", self.time_limit)


def _put_phases(layout: Layout, phases: Tables) -> None:
    """One crystal under a name of your choice. Its melt may be named too, as in phases.toml."""
    for name, keys in layout.crystals_among(phases, 1, ("crystal", "_melt")).items():
        layout.put_phase(name, keys, "crystal", layout.keys_of("crystal"))


@dataclass(frozen=True)
class PinInput:
    """All of pin.toml."""

    potential: _PotentialOfFile
    crystal: Crystal = field(default_factory=lambda: _NOT_NAMED)
    search: PinSearch = field(default_factory=PinSearch)
    state: State = field(default_factory=State)
    goal: PinGoal = field(default_factory=PinGoal)
    run: RunTable = field(default_factory=RunTable)
    box: BoxTable = field(default_factory=BoxTable)
    order_parameter: OrderVariable = field(default_factory=OrderVariable)
    pin: Pin = field(default_factory=Pin)
    liquid: Liquid = field(default_factory=Liquid)
    output: PinOutput = field(default_factory=PinOutput)

    SPELLINGS = Spellings(
        {
            ("phases", ""): ("crystal", ""),
            ("run", "atoms"): ("box", "atoms"),
            ("run", "seed"): ("run", "seeds"),
        },
        _put_phases,
    )

    @property
    def has_goal(self) -> bool:
        """True if the run chooses its temperatures and lengths."""
        return self.state.temperatures_K is None

    @property
    def least_aspect(self) -> float:
        """The smallest ratio of length to width of the box, as given or by default."""
        return self.box.aspect or (4.0 if self.has_goal else 3.0)

    @property
    def least_atoms(self) -> int:
        """The smallest number of atoms in the box, as given or by default."""
        return self.box.atoms or (_BOX_ATOMS_OF_GOAL if self.has_goal else _BOX_ATOMS)


PinFile = InputFile[PinInput]


def read_pin(path: str) -> PinFile:
    """Read and check pin.toml, and fill in elements, masses and defaults.

    Raises:
        QuorumError: the input is invalid.
    """
    file = _complete(read_file(path, PinInput))
    table, crystal = file.settings.potential, file.settings.crystal
    if sought := file.settings.search.formula:
        known = with_isotopes(file, table._shared(), [*(table.elements or counts_of(sought))], ())
        table = replace(table, elements=known.elements, masses_Da=known.masses_Da)
        found = os.path.relpath(file.folder / FOUND_CRYSTAL, file.root)
        settings = replace(file.settings, potential=table, crystal=Crystal(file=found))
        return replace(file, settings=settings)
    if crystal.file and crystal.formula and not crystal.composition:
        own = unit_of(file).get_chemical_formula(empirical=True)
        if counts_of(crystal.formula) != counts_of(own):
            warn(
                f"{path}: formula: is not used, as {crystal.file} gives the crystal {own}; remove "
                "it, or give a random alloy as composition"
            )
    present = table.elements or crystal.composition or dict.fromkeys(unit_of(file).symbols)
    names = ["H" if x in ISOTOPES_DA and "H" not in present else x for x in present]
    known = with_isotopes(file, table._shared(), names, ())
    if crystal.file and not _is_begun_without_masses(file):
        cell = _cell_of_file(file)
        try:
            known = with_isotopes(file, table._shared(), names, [cell])
        except QuorumError as error:  # masses change no melting point of classical nuclei
            warn(f"{error} (the masses of {crystal.file} are not used)")
    table = replace(table, elements=known.elements, masses_Da=known.masses_Da)
    return replace(file, settings=replace(file.settings, potential=table))


def _complete(file: PinFile) -> PinFile:
    """Return a run file with the defaults of its goal; raises `QuorumError` for keys that clash."""
    settings = file.settings
    has_crystal = settings.crystal is not _NOT_NAMED
    if has_crystal == bool(settings.search.formula):
        fact = f"got {'both' if has_crystal else 'neither'} of [phases] and [search]"
        raise QuorumError(f"{file.path}: {fact}; name the crystal in one of them")
    table = settings.potential
    if table.surrogate and (table.engine != "lammps" or table.driven_by != "mean"):
        advice = "leave out engine and driven_by, or surrogate"
        raise file.error("potential", Problem("runs in LAMMPS, for the mean", advice, "surrogate"))
    is_binary = len(table.elements) <= 2 or not settings.liquid.fractions
    if table.surrogate and (settings.crystal.composition or not is_binary):
        fact = "serves no random alloy, and no liquidus of three elements"
        raise file.error("potential", Problem(fact, "leave it out", "surrogate"))
    if not settings.has_goal:
        if settings.goal != PinGoal():
            problem = Problem("leaves nothing to [goal]", "remove one of them", "temperatures_K")
            raise file.error("state", problem)
        if not settings.run.production_steps:
            advice = "add it, or leave out temperatures_K in [state] for a run with a goal"
            raise file.error("run", Problem("this key is missing", advice, "production_steps"))
        return file
    if settings.liquid.temperatures_K:
        advice = "give temperatures_K in [state] too, or remove it for a run with a goal"
        raise file.error("liquid", Problem("needs those of the crystal", advice, "temperatures_K"))
    if not (settings.state.guess_K or settings.potential.uses_lammps):
        raise file.error("state", Problem("i-PI needs this key", "add it", "guess_K"))
    return replace(file, settings=replace(settings, run=settings.run.for_goal()))


def _is_begun_without_masses(file: PinFile) -> bool:
    """Return whether the folder has stored jobs that were run without explicit masses.

    Such jobs must not resume with the masses from the file of the crystal.
    """
    for path in file.folder.rglob("job.json"):
        with suppress(QuorumError):  # its job reports the damage
            return not read_json(path, "").get("masses_Da")
    return False


def unit_of(file: PinFile) -> Atoms:
    """Return the cell in the crystal's file, or the primitive cell of its named lattice.

    Raises:
        QuorumError: the cell cannot be read or built.
    """
    crystal = file.settings.crystal
    if crystal.file:
        return cells.sites_of(_cell_of_file(file))
    try:
        return cells.named_cell(crystal.structure, crystal.formula, crystal.lattice_A, crystal.c_A)
    except QuorumError as error:
        raise file.error("crystal", problem_in(error)) from error


def _cell_of_file(file: PinFile) -> Atoms:
    """Read the cell from the crystal's file, as it is given there.

    Raises:
        QuorumError: the file cannot be read, has mixed sites although no composition is given, or
            is a disordered crystal with several sublattices.
    """
    crystal = file.settings.crystal
    try:
        with override_advice({Remedy.MIXED_SITES: "give the random alloy as `composition`"}):
            cell = cells.read_cell(file, crystal.file, bool(crystal.composition))
    except QuorumError as error:
        raise file.error("crystal", problem_in(error)) from error
    sublattices = find_sublattices(cell)
    if not sublattices.is_ordered and len(sublattices.occupancies) > 1:
        fact = f"mixes on all sites, but {crystal.file} has the sublattices {sublattices}"
        advice = "give one arrangement as the file, or take `quorum phases`"
        raise file.error("crystal", Problem(fact, advice, "composition"))
    return cell


def read_force_field(file: PinFile) -> shared.ForceField:
    """Return the potential as LAMMPS commands, with its time step; raises `QuorumError`."""
    table = file.settings.potential
    if table.uses_lammps or table.driven_by != "mean":
        return shared.read_force_field(file, table._shared(), "pin", table.timestep_fs)
    path = file.place(table.model)
    model = path if path.is_file() else find_model(table.model)
    return shared.force_field_of_model(
        model, file.root, table.elements, table.timestep_fs, table.masses_Da
    )


def warn_of_unused_keys(file: PinFile) -> None:
    """Warn of each key of pin.toml that has no effect because of another key."""
    settings, potential, warn_if_given = file.settings, file.settings.potential, file.warn_if_given
    if not potential.uses_lammps:
        warn_if_given(
            "potential", ("script", "units", "atom_style", "arguments"), "i-PI runs the model"
        )
    else:
        warn_if_given("potential", ("extensions",), "it is for a model in i-PI")
    if potential.uses_lammps and potential.script:
        if potential.driven_by != "script":
            warn_if_given("potential", ("model",), f"LAMMPS runs the script {potential.script}")
        if shared.read_force_field(file, potential._shared(), "pin").has("timestep"):
            warn_if_given("potential", ("timestep_fs",), f"{potential.script} has a `timestep`")
    if settings.crystal.file:
        warn_if_given("crystal", ("formula", "lattice_A", "c_A"), "the file has the cell")
    if settings.box.repeats:
        warn_if_given("box", ("atoms", "aspect"), "repeats gives the box")
    if settings.has_goal:
        warn_if_given("state", ("spread", "tolerance_K"), "the goal decides")
    elif settings.state.temperatures_K != "find":
        keys = "guess_K", "spread", "tolerance_K", "at_most"
        warn_if_given("state", keys, 'temperatures_K is not "find"')
    if settings.pin.kappa_eV is not None:
        warn_if_given("pin", ("window",), "kappa_eV is given")
