"""The input of `quorum phases`, as inputs/runs/phases.toml."""

from __future__ import annotations

import math
import re
from dataclasses import dataclass, field
from typing import Annotated, Literal

from ...base import checks
from ...base.checks import at_least, at_most, duration_s, expect, one_of
from ...base.elements import counts_of, formula
from ...base.run_file import InputFile, has_teacher, read_file
from ...base.text import spell_in_ascii
from ...base.values import FilePath, convert, either
from ...diagram.measurements import MeasuredTable
from ...errors import QuorumError
from ...lammps.cells import COMPOUNDS, PHASE_NAME
from ...lammps.potential import PotentialTable
from ...structures.composition import to_atomic_formula
from .alloy.formula import is_plain, sites_in
from .alloy.solution import NOT_COVERED, list_components
from .prototypes import elements_in

ICES = {"ice-ih": "Ih", "ice-ic": "Ic"}
ORDERS = ("random", "equilibrium")
_ATOMS = 200
LEAST_LATTICE_A = 1.0  # a smaller one is in nm, and its neighbour lists fill the memory
NUCLEI = ("classical", "first-order", "path-integrals")
Ranks = int | Literal["auto"]


def read_ranks(name: str, value: object) -> Ranks:
    """Return a number of ranks or "auto"; raises `QuorumError` with the name of the option."""
    try:
        ranks: Ranks = convert(Ranks, value)
    except QuorumError as error:
        raise QuorumError(f"{name}: {error}") from None
    if ranks != "auto":
        at_least(name, ranks)
        at_most(name, ranks, checks.WORKERS)
    return ranks


@dataclass(frozen=True)
class PhasesPotential(PotentialTable):
    """The potential: a model, or any pair style of LAMMPS."""

    # a fast model is fitted to it and does nearly all steps; the results remain the potential's
    surrogate: bool = False


@dataclass(frozen=True)
class PhaseTable:
    """A phase, under a name of your choice: a lattice by name, a file of one cell, or a melt."""

    # name of the lattice, as in ase.build.bulk: fcc, bcc, hcp, diamond, zincblende, rocksalt, …;
    # or ice-Ih or ice-Ic, with disordered protons and their entropy
    structure: Annotated[str, str.lower] = ""
    # chemical formula of that lattice, "Cu" or "GaAs"; or of an alloy on it or on the sites of a
    # file: "NbMoTaW", "Al0.3CoCrFeNi", "(TiZr)C". Numbers count atoms, except in "Ti-6Al-4V wt%"
    formula: str = ""
    file: FilePath = ""  # file of one cell with ideal sites, in any format of ASE
    melt: str = ""  # chemical formula of a melt
    # the atoms of the melt or the file stay in molecules of two or three atoms; true for ice
    molecular: bool = False
    molecule: FilePath = ""  # file of one molecule of such a melt, if ASE's G2 set lacks it
    # gives it a range: least and largest fraction of the second element of "CuAg", of an ordered
    # "Ni3Al", or of the two that share a sublattice in "(NaK)Cl"
    fractions: tuple[float, ...] = ()
    # chemical order of an alloy: "random" (the default), or "equilibrium" for short-range order
    order: Annotated[str, str.lower] = ""
    lattice_A: float = 0.0  # guess of the lattice parameter; by default from the atomic radii
    c_A: float = 0.0  # guess of the second lattice parameter, of hcp or wurtzite
    # keep the ratios and angles of the cell; by default only if the crystal transforms otherwise
    hold_shape: bool | None = None
    # entropy per atom, in k, of the arrangements that the dynamics cannot reach; ice-Ih and
    # ice-Ic have Nagle's by default
    residual_entropy_k: float | None = None
    atoms: int = 0  # minimum number of atoms; 0: that of [run]
    vacancy: bool = False  # also the free energy of a vacancy; for a crystal of one element
    widen: bool = False  # the run widens `fractions` as far as the phase may be stable
    optional: bool = False  # it is no failure if this crystal is unstable in the whole range
    candidate: bool = False  # also optional, and left out if a short estimate finds it too high

    def __post_init__(self) -> None:
        given = [key for key in ("structure", "file", "melt") if getattr(self, key)]
        if len(given) != 1:
            got = " and ".join(given) or "none"
            raise QuorumError(f"got {got} of the keys structure, file and melt; give one")
        if self.structure in ("melt", "liquid"):
            advice = f'write melt = "{self.formula or "Cu"}"'
            raise QuorumError(f'structure: "{self.structure}" is no lattice; {advice}')
        if self.structure.startswith("ice"):
            self._check_ice()
        needs_formula = bool(self.structure or (self.file and self.fractions))
        good = not self.melt if self.formula else not needs_formula
        expect(good, "formula", self.formula, _FORMULA)
        if self.fractions:
            self._check_mixture("melt" if self.melt else "formula")
        elif self.melt or self.formula:
            self._check_formula("melt" if self.melt else "formula")
        self._check_alloy()
        for key in ("lattice_A", "c_A"):
            length = getattr(self, key)
            good = not length or bool(self.structure and length >= LEAST_LATTICE_A)
            expect(good, key, length, _LENGTH)
        expect(self.lattice_A or not self.c_A, "c_A", self.c_A, "lattice_A beside it")
        expect(not (self.melt and self.hold_shape), "hold_shape", True, "it for a crystal")
        entropy = self.residual_entropy_k
        good = entropy is None or (0 <= entropy < 5 and not self.melt and not self.fractions)
        expect(good, "residual_entropy_k", entropy, "0 to 5, for a crystal without fractions")
        expect(self.atoms >= 0, "atoms", self.atoms, "a positive whole number")
        at_most("atoms", self.atoms, checks.PHASE_ATOMS)
        if self.fractions:
            self._check_fractions()
        expect(not self.widen or self.fractions, "widen", True, "it with fractions to begin with")
        expect(not (self.optional and self.melt), "optional", True, "it for a crystal")
        expect(not (self.candidate and self.melt), "candidate", True, "it for a crystal")
        object.__setattr__(self, "optional", self.optional or self.candidate)
        good = not self.molecule or bool(self.melt and self.molecular)
        expect(good, "molecule", self.molecule, "it with melt and molecular = true")
        if self.molecular and self.structure not in ICES:
            good = not (self.structure or self.fractions or self.vacancy)
            expect(
                good, "molecular", True, "it for a melt or a file, without fractions and vacancy"
            )
        if self.vacancy and (self.melt or self.fractions):
            reason = "a melt has no sites" if self.melt else "that of a solution is not covered"
            raise QuorumError(f"vacancy: {reason}; give it to a crystal of one element")

    def _check_ice(self) -> None:
        expect(self.structure in ICES, "structure", self.structure, '"ice-Ih" or "ice-Ic"')
        expect(self.formula in ("", "H2O"), "formula", self.formula, _OF_ICE)
        object.__setattr__(self, "formula", "H2O")
        object.__setattr__(self, "molecular", True)
        for key in ("fractions", "lattice_A", "c_A", "vacancy"):
            expect(not getattr(self, key), key, getattr(self, key), "none for ice")

    def _check_formula(self, key: str) -> None:
        is_single = bool(self.structure) and self.structure not in (*COMPOUNDS, *ICES)
        text = getattr(self, key)
        try:
            text = to_atomic_formula(text)
            if not is_plain(text):
                object.__setattr__(self, key, text)
                sites_in(text)
                expect(not self.molecular, "molecular", text, "a formula of whole numbers")
                return
            # "CO" on a lattice of one element is cobalt, but "CuAg" is an alloy
            text = formula(text, is_single and len(text) <= 2 and not self.fractions)
        except QuorumError as error:
            raise QuorumError(f"{key}: {error}") from None
        expect(re.fullmatch(r"([A-Z][a-z]?([1-9]\d?)?)+", text), key, text, "numbers from 1 to 99")
        object.__setattr__(self, key, text)

    def _check_mixture(self, key: str) -> None:
        """Check the formula of a phase with fractions."""
        text = getattr(self, key)
        is_on_one_site = bool(self.structure) and self.structure not in COMPOUNDS
        if list_components(text):
            try:
                sites_in(text)
            except QuorumError as error:
                raise QuorumError(f"{key}: {error}") from None
            expected = 'a lattice of two sites such as "rocksalt", or a file'
            expect(not is_on_one_site, "structure", self.structure, f"for {text} {expected}")
            return
        if text.isalnum():
            self._check_formula(key)
        counts = [*counts_of(getattr(self, key)).values()]
        if not text.isalnum() or len(counts) != 2:
            raise QuorumError(f'fractions: got them with "{text}", {NOT_COVERED}')
        good = counts == [1, 1] or not (self.melt or is_on_one_site)
        expect(good, key, text, 'two elements without numbers beside fractions, such as "CuAg"')

    @property
    def is_alloy(self) -> bool:
        """True for a crystal of one composition whose elements share sites."""
        if not self.formula or self.fractions or self.structure in ICES:
            return False
        n_elements = len(counts_of(self.formula))
        return bool(self.file) or n_elements > (2 if self.structure in COMPOUNDS else 1)

    def _check_alloy(self) -> None:
        if self.order:
            one_of("order", self.order, ORDERS)
            expected = 'it for a crystal with a formula such as "CoCrFeNi", without fractions'
            expect(self.is_alloy, "order", self.order, expected)
        if not self.is_alloy:
            good = is_plain(self.formula) or bool(self.fractions)
            expect(good, "formula", self.formula, "whole numbers, as no elements share a site")
            return
        for key in ("vacancy", "molecular", "residual_entropy_k"):
            value = getattr(self, key)
            good = value is None or value is False
            expect(good, key, value, "none for an alloy, whose entropy follows from its formula")

    def _check_fractions(self) -> None:
        fractions = self.fractions
        good = len(fractions) == 2 and 0 <= fractions[0] < fractions[1] <= 1
        expect(good, "fractions", fractions, "the least and the largest, such as [0, 1]")


_FORMULA = "one with structure, or with file and fractions; none with melt"
_OF_ICE = "H2O or none; for heavy ice give [potential] masses_Da"
_LENGTH = f"a length in Å, at least {LEAST_LATTICE_A:g}, with structure"


@dataclass(frozen=True)
class SearchTable:
    """Crystals to be found among common prototypes; those that may be stable become phases."""

    formula: str = ""  # one composition, "MgO"; or all of two elements, "Ni-Al"
    files: tuple[FilePath, ...] = ()  # further candidates, one cell each, in any format of ASE
    # crystals up to this static enthalpy per atom above the hull get an estimate of their free
    # energy; unless it is lowered, so do those that an entropy of k may make stable
    above_hull_meV: float = 20.0
    leave_out: tuple[str, ...] = ()  # names of candidates that are not to be relaxed

    def __post_init__(self) -> None:
        if self.formula or self.files:
            elements_in(self.formula)
        good = 0 <= self.above_hull_meV < math.inf
        expect(good, "above_hull_meV", self.above_hull_meV, "a positive number of meV")


@dataclass(frozen=True)
class StateTable:
    """The range of the diagram."""

    # lowest and highest temperature, or one; by default a range around the transition is found
    temperatures_K: tuple[float, ...] = ()
    pressure_GPa: tuple[float, ...] = (0.0,)  # one pressure, or the lowest and the highest
    volume_A3: float = 0.0  # volume per atom, in place of a pressure: gives F in place of G
    # "classical"; "first-order" adds the term in ħ²; "path-integrals" all orders, with i-PI
    nuclei: Annotated[str, either(NUCLEI)] = "classical"

    def __post_init__(self) -> None:
        one_of("nuclei", self.nuclei, NUCLEI)
        for key in ("temperatures_K", "pressure_GPa"):
            ends = getattr(self, key)
            good = len(ends) == 1 or (len(ends) == 2 and ends[0] < ends[1])
            good |= key == "temperatures_K" and not ends
            expect(good, key, ends, "one number, or the lowest and the highest")
        kelvins = self.temperatures_K
        good = all(1 <= kelvin <= checks.PHASE_K for kelvin in kelvins)
        expect(good, "temperatures_K", kelvins, f"1 to {checks.PHASE_K} K")
        at_most("pressure_GPa", max(map(abs, self.pressure_GPa)), checks.PHASE_GPA)
        good = not self.volume_A3 or (self.volume_A3 > 0 and self.pressure_GPa == (0.0,))
        expect(good, "volume_A3", self.volume_A3, "Å³ per atom, without pressure_GPa")


@dataclass(frozen=True)
class GoalTable:
    """The sampling errors at which the run ends."""

    # error of every transition; by default 0.5 % of its temperature, or half its model error, and
    # more for a covalent melt. With [dft] the default is 1 %, and 2 % in a T–x diagram
    error_K: float = 0.0
    # error of a transition along the pressure; by default that part of the range of pressures which
    # error_K is of the range of temperatures; at one temperature, 0.5 % of it
    error_GPa: float = 0.0
    error_meV: float = 0.0  # error of every free energy per atom or molecule; by default no goal
    # error per atom that suffices for the difference between two crystals, whatever error_K asks.
    # With [dft], a melt and no error_K, the default is the error of the committee's energies
    resolution_meV: float = 0.0
    vacancy_meV: float = 0.0  # error of a vacancy's free energy; by default 0.1 kT, or 0.5 %
    # also solidus, liquidus and partition coefficients of an alloy; both temperatures get error_K
    melting_range: bool = False
    # relative error of every partition coefficient; by default 0.03, or half its model error
    partition_error: float = 0.0
    most_steps: int = 10_000_000  # steps of all jobs together, after which no more are added

    def __post_init__(self) -> None:
        expect(self.error_K >= 0, "error_K", self.error_K, "a positive number of K")
        expect(self.error_GPa >= 0, "error_GPa", self.error_GPa, "a positive number of GPa")
        for key in "error_meV", "resolution_meV", "vacancy_meV":
            expect(getattr(self, key) >= 0, key, getattr(self, key), "a positive number of meV")
        error = self.partition_error
        expect(0 <= error < 1, "partition_error", error, "a fraction such as 0.03")
        at_least("most_steps", self.most_steps)


@dataclass(frozen=True)
class RunTable:
    """Size and noise of the runs, and the ranks that share them."""

    # minimum number of atoms of a phase; by default 200, and more if that box is unstable
    atoms: int | None = None
    seed: int = 1  # seed of all random numbers
    timestep_factor: float = 1.0  # scales the time steps, which follow from the forces
    # MPI ranks that the command starts by itself; "auto" takes as many as are useful and allowed
    ranks: Ranks = 1
    # "all" also samples the phases of a T–x diagram where they are far from stable
    states: str = "near-hull"

    def __post_init__(self) -> None:
        expect(self.states in ("near-hull", "all"), "states", self.states, '"near-hull" or "all"')
        read_ranks("ranks", self.ranks)
        at_least("atoms", self.least_atoms, 2)
        at_most("atoms", self.least_atoms, checks.PHASE_ATOMS)
        at_least("seed", self.seed, 0)
        factor = self.timestep_factor
        expect(0.1 <= factor <= 2, "timestep_factor", factor, "0.1 to 2")

    @property
    def least_atoms(self) -> int:
        return _ATOMS if self.atoms is None else self.atoms


@dataclass(frozen=True)
class OutputTable:
    """Output folder and time limit."""

    folder: FilePath = "phases"  # folder for all output
    time_limit: str = ""  # stop within "23:50:00" or "1-12:00:00"; a new start resumes

    def __post_init__(self) -> None:
        expect(self.folder, "folder", self.folder, "the name of a folder")
        duration_s("time_limit", self.time_limit)


@dataclass(frozen=True)
class PhasesInput:
    """All of phases.toml."""

    potential: PhasesPotential
    state: StateTable = field(default_factory=StateTable, kw_only=True)
    search: SearchTable = field(default_factory=SearchTable, kw_only=True)
    phases: dict[str, PhaseTable] = field(default_factory=dict)
    goal: GoalTable = field(default_factory=GoalTable)
    run: RunTable = field(default_factory=RunTable)
    output: OutputTable = field(default_factory=OutputTable)
    measured: dict[str, MeasuredTable] = field(default_factory=dict)

    def __post_init__(self) -> None:
        if not (self.phases or self.search.formula):
            advice = 'add a line such as melt = { melt = "Cu" }, or give formula in [search]'
            raise QuorumError(f"[phases]: is empty or missing; {advice}")
        if not self.search.formula and all(table.candidate for table in self.phases.values()):
            raise QuorumError("[phases]: has only candidates; remove that key from one")
        if self.search.formula and self.state.volume_A3:
            raise QuorumError("[state]: volume_A3: a search needs a pressure; give pressure_GPa")
        for name in self.phases:
            good = bool(re.fullmatch(PHASE_NAME, spell_in_ascii(name), re.ASCII))
            expect(
                good, "[phases]", name, "a name of ASCII letters, Greek ones, digits, ′, - and _"
            )
        good = len({spell_in_ascii(name).lower() for name in self.phases}) == len(self.phases)
        expect(
            good, "[phases]", [*self.phases], "names that differ in more than capitals and script"
        )
        state, is_alone = self.state, len(self.phases) < 2 and not self.search.formula
        is_other = state.pressure_GPa[1:] or any(table.molecular for table in self.phases.values())
        if not state.temperatures_K and (is_alone or is_other or state.volume_A3):
            raise QuorumError(
                "[state]: temperatures_K: this key is missing, and a range is found only for a "
                "transition of atoms at one pressure; add it"
            )
        if self.goal.melting_range:
            self._check_melting_range()
        elif self.goal.partition_error:
            raise QuorumError("[goal]: partition_error: needs melting_range = true; add that")
        for key, ends in (("error_K", "temperatures_K"), ("error_GPa", "pressure_GPa")):
            if getattr(self.goal, key) and len(getattr(self.state, ends)) == 1:
                other = "error_GPa or error_meV" if key == "error_K" else "error_K or error_meV"
                raise QuorumError(f"[goal]: {key}: needs a range of {ends}; give one, or {other}")
        has_vacancy = any(table.vacancy for table in self.phases.values())
        if has_vacancy and self.state.volume_A3:
            raise QuorumError("[state]: volume_A3: a vacancy needs a pressure; give pressure_GPa")
        if self.goal.vacancy_meV and not has_vacancy:
            raise QuorumError("[goal]: vacancy_meV: no phase has one; give one vacancy = true")
        if getattr(self.potential, "surrogate", False) and (
            key := find_obstacle_to_surrogate(self)
        ):
            raise QuorumError(f"[potential]: surrogate: does not cover {key}; remove one of them")

    def _check_melting_range(self) -> None:
        where, state = "[goal]: melting_range: needs", self.state
        if len(state.temperatures_K) == 1 or state.pressure_GPa[1:] or state.volume_A3:
            raise QuorumError(f"{where} a range of temperatures at one pressure; give that")
        if state.nuclei != "classical":
            raise QuorumError(f"{where} classical nuclei; leave out nuclei in [state]")
        if sum(bool(table.melt) for table in self.phases.values()) != 1:
            raise QuorumError(f"{where} one melt, with the formula of the alloy; give that")
        if not any(table.order == "equilibrium" for table in self.phases.values()):
            advice = 'add order = "equilibrium" to the line of an alloy'
            raise QuorumError(f"{where} a crystal whose atoms change places; {advice}")


PhasesFile = InputFile[PhasesInput]


def has_surrogate(file: PhasesFile) -> bool:
    """Return whether a surrogate does the steps of a run file."""
    return getattr(file.settings.potential, "surrogate", False)


def find_obstacle_to_surrogate(settings: PhasesInput) -> str:
    """Return the words for a part of the input that no link corrects, or ""."""
    tables = settings.phases.values()
    is_given = {
        "volume_A3 in [state]": bool(settings.state.volume_A3),
        "nuclei in [state]": settings.state.nuclei != "classical",
        "driven_by": settings.potential.driven_by != "mean",
        "molecular phases": any(table.molecular for table in tables),
        "vacancy = true": any(table.vacancy for table in tables),
        'order = "equilibrium"': any(table.order == "equilibrium" for table in tables),
        "a melt without a crystal": all(table.melt for table in tables)
        and not settings.search.formula,
    }
    return next(filter(is_given.get, is_given), "")


def read_phases(path: str) -> PhasesFile:
    """Read and check phases.toml; raises `QuorumError`."""
    if has_teacher(path):
        raise QuorumError(
            f"{path}: has [dft], so that `quorum phases` or `quorum_md.learn` runs and "
            "verifies it; for one committee give the phases.toml in the folder of its round"
        )
    return read_file(path, PhasesInput)
