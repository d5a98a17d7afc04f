"""The input of `quorum phases` with [dft], and the run file that each committee gets from it."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Literal

from ...base import checks
from ...base.checks import at_least, at_most, expect
from ...base.elements import atomic_number
from ...base.reasons import Problem
from ...base.run_file import InputFile, read, read_file
from ...base.values import FilePath, match_name
from ...diagram.measurements import MeasuredTable
from ...errors import QuorumError
from ...models.compiled import needs_kspace
from ...phases.execution.child import text_of
from ...phases.search.search import kept_search
from ...phases.system.input import (
    GoalTable,
    OutputTable,
    PhasesInput,
    PhasesPotential,
    PhaseTable,
    RunTable,
    SearchTable,
    StateTable,
)
from ...phases.system.selection import Search
from ...phases.system.system import System, system_of
from ...verification.results import USUAL_POINTS
from ..common.cells import USUAL_ATOMS
from ..common.tables import ChoosingCommitteeTable, Dft, StartTable

LEAST_ATOMS = 24  # of a cell; a smaller melt freezes at once
_ANY_RANGE_K = 1000.0, 1300.0  # stands for a range until one is chosen
_OF_OTHER_FILES = (
    ("dft", "k_points", "its phases have different cells, so give k_length_A = 25"),
    ("potential", "script", "remove it, or else [dft]"),
    ("potential", "surrogate", "remove it, as a calculator always gets a fitted committee"),
)
_OF_PHASE, _OF_SOLUTION = 150, 600  # calculations that the default budget has for each


@dataclass(frozen=True)
class TeacherTable:
    """The DFT code, or a foundation model in its place."""

    # command that reads the extended XYZ file {input} and writes {output}, with the results
    command: str = ""
    # or an ASE calculator: "dft.py:calculator", a function of the atoms that returns one
    calculator: FilePath = ""
    python: str = ""  # Python that has the calculator, if it is not that of quorum-md
    # minimum number of atoms in a cell; by default 32, or 64 if a calculation takes under 3 s
    atoms: int = 0
    check_atoms: int = 0  # the same for the verification; by default as many, or more if needed
    # a cell gets a mesh with Γ of this length over each of its widths; by default no k-points
    k_length_A: float = 0.0
    # initial moment of each magnetic element in μB, as in { Fe = 2.3 }; a file keeps its own
    magnetic_moments: dict[str, float] = field(default_factory=dict, hash=False)
    # calculations that run in parallel; "auto" is 1, or as many as ranks for a model on the CPU
    at_once: int | Literal["auto"] = "auto"
    # budget of calculations; by default 150 for each phase and 600 for a solution, and twice as
    # many for a range of pressures
    calculations: int | None = None
    results: FilePath = ""  # file of earlier results with the same settings, which count
    stress: bool = True  # fit to the stress too, if DFT gives it
    keep_wave_functions: bool = False  # else they are removed after each calculation
    # load the file of `calculator` once, not for each structure; by default unless it gets k-points
    reuse_process: bool | None = None
    single_points: int = USUAL_POINTS  # of each cell of the verification, at least
    # Curie or Néel temperature of a magnetic material; transitions above it are doubtful
    ordered_below_K: float = 0.0
    # a cheap calculator, such as a foundation model, for the search and the first rounds
    start: FilePath = ""
    start_python: str = ""  # Python that has it, if it is not that of quorum-md

    def __post_init__(self) -> None:
        if self.start:
            good = bool(re.fullmatch(r".+\.py:\w+", self.start))
            expect(good, "start", self.start, 'a file and a function, as "start.py:calculator"')
            expect(self.start != self.calculator, "start", self.start, "a cheaper calculator")
        # raises for these keys
        Dft(
            self.command,
            self.calculator,
            at_once=1 if self.at_once == "auto" else self.at_once,
            ordered_below_K=self.ordered_below_K,
        )
        for key in ("atoms", "check_atoms"):
            n_atoms = getattr(self, key)
            expect(not n_atoms or n_atoms >= LEAST_ATOMS, key, n_atoms, f"{LEAST_ATOMS} or more")
            at_most(key, n_atoms, checks.DFT_ATOMS)
        length_A = self.k_length_A
        expect(not length_A or 5 <= length_A <= 200, "k_length_A", length_A, "5 to 200 Å")
        good = all(atomic_number(x) and math.isfinite(y) for x, y in self.magnetic_moments.items())
        expect(good, "magnetic_moments", self.magnetic_moments, "elements, as in { Fe = 2.3 }")
        if self.calculations is not None:
            at_least("calculations", self.calculations)
        at_least("single_points", self.single_points, USUAL_POINTS)
        at_most("single_points", self.single_points, checks.SINGLE_POINTS)

    @property
    def budget(self) -> int:
        """The allowed calculations, which `with_phases` fills in if they are not given."""
        assert self.calculations is not None
        return self.calculations


@dataclass(frozen=True)
class DiagramInput:
    """All of a phases.toml with [dft]."""

    dft: TeacherTable
    search: SearchTable = field(default_factory=SearchTable)
    phases: dict[str, PhaseTable] = field(default_factory=dict)
    potential: StartTable = field(default_factory=StartTable)
    committee: ChoosingCommitteeTable = field(default_factory=ChoosingCommitteeTable)
    state: StateTable = field(default_factory=StateTable)
    goal: GoalTable = field(default_factory=GoalTable)
    run: RunTable = field(default_factory=RunTable)
    output: OutputTable = field(default_factory=OutputTable)
    measured: dict[str, MeasuredTable] = field(default_factory=dict)


DiagramFile = InputFile[DiagramInput]


def read_diagram(path: str) -> DiagramFile:
    """Read and check a phases.toml with [dft]; raises `QuorumError`."""
    content = read(path)[1]
    for table, key, advice in _OF_OTHER_FILES:
        if isinstance(keys := content.get(match_name(table, content) or ""), dict) and match_name(
            key, keys
        ):
            raise QuorumError(f"{path}: [{table}]: {key}: is not for this run file; {advice}")
    file = read_file(path, DiagramInput)
    settings, advice = file.settings, "leave it out, and use the finished committee for it"
    uncovered: dict[str, dict[str, Any]] = {
        "state": {"volume_A3": 0.0, "nuclei": "classical"},
        "goal": {"error_meV": 0.0, "vacancy_meV": 0.0, "melting_range": False},
    }
    for table, defaults in uncovered.items():
        for key in (x for x in defaults if getattr(getattr(settings, table), x) != defaults[x]):
            raise file.error(table, Problem("is not verified against [dft]", advice, key))
    for name, phase in settings.phases.items():
        if phase.molecular:
            fact = f"{name}: molecular phases are not covered with [dft]"
            raise file.error("phases", f"{fact}; fit a model, and give it in [potential]")
        if phase.vacancy or phase.order == "equilibrium":
            key = "vacancy" if phase.vacancy else "order"
            raise file.error("phases", f"{name}: {key}: is not verified against [dft]; {advice}")
    if settings.dft.command:
        file.warn_if_given("dft", ("python",), "it is for a calculator")
    if not settings.dft.start:
        file.warn_if_given("dft", ("start_python",), "there is no start")
    if not settings.search.formula:
        system_for(file)
    return file


class _StartTable(TeacherTable):
    """The cheap model as a reference, which can afford to screen the library of crystals."""

    is_start = True


def make_start_file(file: DiagramFile) -> DiagramFile:
    """Return the run file whose reference is the model `start`; without one, the same file.

    A softer model has the same structures at lower temperatures, so it finds its own range.
    """
    settings = file.settings
    dft = settings.dft
    if not dft.start:
        return file
    cheap = _StartTable(
        calculator=dft.start,
        python=dft.start_python,
        atoms=dft.atoms or USUAL_ATOMS,
        magnetic_moments=dft.magnetic_moments,
    )
    state = settings.state
    has_melt = settings.search.formula or any(x.melt for x in settings.phases.values())
    if has_melt and len(state.pressure_GPa) == 1:
        state = replace(state, temperatures_K=())
    output = replace(settings.output, folder=str(Path(settings.output.folder, "start")))
    return replace(file, settings=replace(settings, dft=cheap, state=state, output=output))


def read_search(file: DiagramFile) -> Search | None:
    """Return the finished search of a run file, which the model `start` has made if it has one."""
    return kept_search(make_start_file(file) if file.settings.search.formula else file)


def check_named_crystals(file: DiagramFile) -> None:
    """Raise `QuorumError` if a crystal that [phases] adds to a search cannot be built."""
    settings = file.settings
    for name, table in settings.phases.items():
        if settings.search.formula and not table.melt:
            state = StateTable(_ANY_RANGE_K)
            alone = PhasesInput(PhasesPotential("model.pt"), {name: table}, state=state)
            system_of(InputFile(file.path, alone, file.root))


def with_phases(file: DiagramFile, found: Mapping[str, PhaseTable]) -> DiagramFile:
    """A run file with the phases that a search has found, and with its budget."""
    settings = file.settings
    phases = {**found, **settings.phases}
    n_most = sum(_OF_SOLUTION if x.fractions else _OF_PHASE for x in phases.values())
    n_most = settings.dft.calculations or n_most * len(settings.state.pressure_GPa)
    dft = replace(settings.dft, calculations=n_most)
    return replace(file, settings=replace(settings, phases=phases, dft=dft))


def system_for(file: DiagramFile) -> System:
    """The phases of a run file, in any range if it has none; raises `QuorumError`."""
    settings, state = file.settings, file.settings.state
    crystals = [x for x in settings.phases.values() if not x.melt]
    has_melt = len(crystals) < len(settings.phases)
    if not crystals or (len(settings.phases) < 2 and not crystals[0].fractions):
        advice = "name a crystal and a second phase, or give formula in [search]"
        raise file.error("phases", f"have no transition to find; {advice}")
    if len(state.temperatures_K) == len(state.pressure_GPa) == 1:
        raise file.error("state", "has one temperature and one pressure; give a range of either")
    if not state.temperatures_K:
        if state.pressure_GPa[1:] or not has_melt:
            fact = "this key is missing, and a range is found only for melting at one pressure"
            raise file.error("state", Problem(fact, "add it", "temperatures_K"))
        state = replace(state, temperatures_K=_ANY_RANGE_K)
    try:
        own = PhasesInput(
            _potential(settings, "model.pt"),
            settings.phases,
            settings.goal,
            settings.run,
            settings.output,
            settings.measured,
            state=state,
        )
    except QuorumError as error:
        raise QuorumError(f"{file.path}: {error}") from error
    system = system_of(InputFile(file.path, own, file.root))
    for phase in (x for x in system.phases if x.name != x.stem):
        raise file.error("phases", f"{phase.name}: the files of DFT need ASCII; write {phase.stem}")
    if system.axis and (alloys := [x.name for x in system.phases if x.alloy]):
        fact = f"{alloys[0]}: an alloy of one composition in a T–x diagram is not verified"
        raise file.error("phases", f"{fact}; give it fractions, or an ordered cell as a file")
    for phase in (x for x in system.phases if x.has_split_element):
        fact = f"{phase.name}: an alloy with an element on several sublattices is not verified"
        raise file.error("phases", f"{fact}; give an ordered cell, or [potential] without [dft]")
    return system


def _potential(settings: DiagramInput, model: str) -> PhasesPotential:
    start = settings.potential
    return PhasesPotential(model, elements=start.elements, masses_Da=start.masses_Da)


def text_for_committee(file: DiagramFile, folder: Path, **tables: Any) -> str:
    """The phases.toml for the model.pt in a folder. `tables` replace those of the user."""
    settings = replace(file.settings, **tables)
    style = "charge" if needs_kspace(folder / "model.pt") else "atomic"
    potential = replace(_potential(settings, "model.pt"), atom_style=style)
    own = {"potential": potential, "state": settings.state}
    own |= {"goal": settings.goal, "run": replace(settings.run, ranks=1), "output": settings.output}
    comment = "The diagram of the committee of this round, before its correction by DFT"
    return text_of(comment, own, settings.phases, file, folder)
