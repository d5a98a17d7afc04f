"""The search for crystals: DFT relaxes prototypes and the user's cells, and the hull selects.

phases/search/search.json   the candidates with their enthalpies
phases/search/NAME.extxyz   each relaxed cell; dft-…/ has the calculations
"""

from __future__ import annotations

import json
import math
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..._dft.inputs import name_of
from ..._dft.labeller import Budget, Labeller, NeedsPerson
from ..._dft.reference import Reference
from ..._dft.store import Store
from ..._io.files import _fingerprint, write_json
from ..._io.formats import Format
from ..._material.cells import read_cell, read_magnetic_cell, sites_of
from ..._material.symmetry import symmetry_of
from ..._messages.checks import expect
from ..._messages.reasons import Kind, Problem, Reason
from ..._messages.text_table import aligned
from ..._parsing.toml_input import InputFile
from ..._parsing.values import FilePath
from ...errors import QuorumError, few
from ...structures._write import write_frames
from ...structures.labels import digest_of
from .._input import PhaseTable
from .calculations import choose_calculations
from .prototypes import POLYTYPES, elements_in, fits, prototypes_of
from .relaxation import Candidate, Relaxation, measure_above_hull_eV, relax_all

# Version 1 has one pressure. Up to version 2, a search `has_former_rules`.
FOLDER = "search"
FILE = "search.json"
FORMAT = Format("quorum-md search", 3)
_N_PRESSURES = 5  # at which the crystals are relaxed, across a range
_N_BETWEEN = 8  # steps from one of these to the next, at which the hull is interpolated
_SAME_MEV = 1.5  # two relaxed crystals of one space group and composition are the same within this
_ON_HULL_MEV = 1e-6  # rounding
_OF_ONE_SITE = ("fcc", "bcc", "hcp", "diamond", "sc")  # lattices that [phases] has by name
_TERMINAL = 0.35  # a solution that does not span the diagram reaches so far at first
BCC_MEV = 120.0  # above the hull: the entropy of a bcc metal can make up so much before it melts
_MELT_FROM_FCC = ("Co", "Fe", "La")  # although DFT puts a hexagonal stacking below it
_WEAK_EV = 0.2  # enthalpy of formation up to which compounds may disorder into one solution


SearchFile = InputFile[Any]  # any run file with the tables search, phases, state and output


@dataclass(frozen=True)
class SearchTable:
    """Crystals to be found among common prototypes; those near the convex hull become phases."""

    formula: str = ""  # one composition, "MgO"; or all of two elements, "Ni-Al"
    files: tuple[FilePath, ...] = ()  # further candidates, one cell each, in any format of ASE
    above_hull_meV: float = 20.0  # largest static enthalpy per atom of a phase above the hull
    leave_out: tuple[str, ...] = ()  # names of candidates that are not to be relaxed

    def __post_init__(self) -> None:
        if self.formula or self.files:
            elements_in(self.formula)
        good = 0 <= self.above_hull_meV < math.inf
        expect(good, "above_hull_meV", self.above_hull_meV, "a positive number of meV")


@dataclass
class Relaxed:
    """A candidate after its relaxation."""

    name: str
    prototype: str
    formula: str
    fraction: float  # of the second of two elements; 0 for one composition
    space_group: str = ""
    lattice_A: float = 0.0
    enthalpy_eV: float | None = None  # per atom; None if it has no result
    above_hull_meV: float | None = None
    remark: str = ""  # why it is no phase, whatever its enthalpy
    pressure_GPa: float = 0.0  # of the relaxation that is nearest to the hull


@dataclass
class Search:
    """The outcome of the search of a run file."""

    file: SearchFile
    relaxed: list[Relaxed] = field(default_factory=list)
    settings: str = ""  # names the folder of its calculations
    pressures_GPa: list[float] = field(default_factory=list)  # of its relaxations
    has_former_rules: bool = False  # an earlier release made it, and its rounds have those phases

    @property
    def doubts(self) -> list[Reason]:
        """The reason why a stored search does not answer the run file, if there is one."""
        left_out = {*self.file.settings.search.leave_out}
        lacking = {x.name for x in self.relaxed if x.enthalpy_eV is None}
        if lacking - left_out:
            fact = f"the search has no result for {few(sorted(lacking - left_out))}"
        elif (left_out - lacking) & {x.name for x in self.relaxed}:
            fact = "leave_out has changed since the search"
        elif self.relaxed and self.pressures_GPa != list_pressures_GPa(self.file):
            fact = "the search has not covered this range of pressures"
        else:
            return []
        return [Reason(Kind.INCOMPLETE_SEARCH, fact, f"run `quorum phases {self.file.path}` again")]

    @property
    def chosen(self) -> list[Relaxed]:
        """The crystals that become phases, with rising x and enthalpy."""
        usable = [x for x in self.relaxed if not x.remark and x.above_hull_meV is not None]
        return [x for x in usable if self._is_near(x) or self._is_hot_bcc(x)]

    @property
    def keeps_bcc(self) -> bool:
        """True if bcc is kept up to `BCC_MEV`; not if the user has asked for fewer phases."""
        is_lowered = self.file.settings.search.above_hull_meV < SearchTable.above_hull_meV
        return not (self.has_former_rules or is_lowered)

    def _is_near(self, crystal: Relaxed) -> bool:
        most_meV = self.file.settings.search.above_hull_meV + _ON_HULL_MEV
        return (crystal.above_hull_meV or 0.0) <= most_meV

    def _is_hot_bcc(self, crystal: Relaxed) -> bool:
        """Return whether a crystal is bcc above the hull, and may be stable when it is hot."""
        is_within = _ON_HULL_MEV < (crystal.above_hull_meV or 0.0) <= BCC_MEV
        return self.keeps_bcc and crystal.prototype == "bcc" and is_within

    @property
    def phases(self) -> dict[str, PhaseTable]:
        """The tables of these crystals, and that of their melt unless the user has named one."""
        settings = self.file.settings
        if not settings.search.formula:
            return {}
        counts, chosen, tables = elements_in(settings.search.formula), self.chosen, {}
        text = "".join(f"{x}{n}" if n > 1 else x for x, n in counts.items())
        is_binary = not any(counts.values())
        for x in chosen:
            path = str(Path(settings.output.folder, FOLDER, f"{x.name}.extxyz"))
            is_named = x.prototype in _OF_ONE_SITE
            may_mix = is_named or (x.prototype and not self.has_former_rules)
            ends = (1 - _TERMINAL, 1.0) if x.fraction else (0.0, _TERMINAL)
            alike = [y for y in chosen if y.prototype == x.prototype]
            is_optional = all(map(self._is_hot_bcc, alike))
            if not (is_binary and x.fraction in (0, 1) and may_mix):
                tables[x.name] = PhaseTable(file=path, optional=is_optional)
            elif is_named and len(alike) == 2 and self._may_mix_throughout():
                tables[x.prototype] = PhaseTable(
                    x.prototype, text, fractions=(0.0, 1.0), optional=is_optional
                )
            else:
                cell: dict[str, Any] = (
                    {"structure": x.prototype, "lattice_A": x.lattice_A}
                    if is_named
                    else {"file": path}
                )
                tables[x.name] = PhaseTable(
                    formula=text,
                    fractions=ends,
                    widen=not self.has_former_rules,
                    optional=self._is_hot_bcc(x),
                    **cell,
                )
        if not any(table.melt for table in settings.phases.values()):
            tables["melt"] = PhaseTable(melt=text, fractions=(0.0, 1.0) if is_binary else ())
        return tables

    def _may_mix_throughout(self) -> bool:
        """Return whether no compound is so stable that it parts the solutions of two elements."""
        compounds = [x for x in self.chosen if 0 < x.fraction < 1]
        if self.has_former_rules or not compounds:
            return not compounds
        ends_eV = [
            min(x.enthalpy_eV or 0.0 for x in self.chosen if x.fraction == k) for k in (0, 1)
        ]
        gains_eV = (
            np.interp(x.fraction, (0, 1), ends_eV) - (x.enthalpy_eV or 0.0) for x in compounds
        )
        return bool(max(gains_eV) < _WEAK_EV)

    @property
    def ways_to_omit(self) -> dict[str, str]:
        """Advice on how to do without each crystal that is taken although it is above the hull."""
        ways = {}
        for x in self.chosen:
            most_meV = math.ceil(above_meV := x.above_hull_meV or 0.0) - 1.0
            if self._is_hot_bcc(x):
                most_meV = min(most_meV, SearchTable.above_hull_meV - 1)
            key = (
                f"above_hull_meV = {most_meV:g}"
                if self._is_near(x)
                else f'leave_out = ["{x.name}"]'
            )
            if above_meV > _ON_HULL_MEV:
                ways[x.name] = f"repeat the rounds without it, by {key} in [search]"
        return ways

    def lines(self) -> list[str]:
        """A table of all candidates."""
        rows, chosen = [["crystal", "space group", "above the hull / meV", "verdict"]], self.chosen
        for x in self.relaxed:
            above = "–" if x.above_hull_meV is None else f"{x.above_hull_meV:.0f}"
            rows.append([x.name, x.space_group, above, x.remark or "a phase" * (x in chosen)])
        if len(self.pressures_GPa) > 1:
            column = ["near / GPa", *(f"{x.pressure_GPa:.3g}" for x in self.relaxed)]
            for row, cell in zip(rows, column, strict=True):
                row.insert(3, cell)
        lines = aligned(rows, n_left=2)
        return [lines[0].removesuffix("verdict").rstrip(), *lines[1:]]

    def numbers(self) -> list[dict[str, Any]]:
        """The candidates for JSON."""
        return [asdict(x) | {"is_phase": x in self.chosen} for x in self.relaxed]


def candidates_of(file: SearchFile) -> list[Candidate]:
    """The prototypes and the user's cells for the formula of a search; raises `QuorumError`."""
    table = file.settings.search
    counts, found = elements_in(table.formula), []
    for name in table.files:
        try:
            atoms = read_magnetic_cell(file, name) or sites_of(read_cell(file, name))
        except QuorumError as error:
            raise file.error("search", f"files: {error}") from error
        if not fits(atoms, counts):
            fact = f"{name} has {atoms.get_chemical_formula()}, expected {table.formula}"
            raise file.error("search", Problem(fact, "leave it out", "files"))
        stem = "".join(x if x.isascii() and x.isalnum() else "_" for x in Path(name).stem)
        found.append(Candidate(stem.strip("_")[:30] or "file", "", atoms))
    for prototype, atoms in prototypes_of(counts):
        name = prototype if any(counts.values()) else f"{_formula_of(atoms, counts)}-{prototype}"
        found.append(Candidate(name, prototype, atoms))
    if not found:
        advice = "give its cells in files, or for a random alloy structure and formula in [phases]"
        raise file.error("search", Problem(f"no prototype fits {table.formula}", advice, "formula"))
    seen = Counter[str](map(str.lower, ["melt", *file.settings.phases]))
    for k, x in enumerate(found):
        seen[x.name.lower()] += 1
        if (number := seen[x.name.lower()]) > 1:
            found[k] = x._replace(name=f"{x.name}-{number}")
    names = [x.name for x in found]
    if unknown := [name for name in table.leave_out if name not in names]:
        fact = f'got "{unknown[0]}", expected some of {", ".join(names)}'
        raise file.error("search", Problem(fact, "correct it", "leave_out"))
    if {*names} == {*table.leave_out}:
        raise file.error("search", Problem("leaves no candidate", "keep one", "leave_out"))
    return found


def list_pressures_GPa(file: SearchFile) -> list[float]:
    """Return the pressures at which the search of a run file relaxes its candidates."""
    ends_GPa = file.settings.state.pressure_GPa
    return sorted({*np.linspace(ends_GPa[0], ends_GPa[-1], _N_PRESSURES).round(6).tolist()})


def _formula_of(atoms: Atoms, order: Mapping[str, int]) -> str:
    counts = Counter(atoms.symbols)
    divisor = math.gcd(*counts.values())
    return "".join(f"{x}{n if n > 1 else ''}" for x in order if (n := counts[x] // divisor))


def _identity(file: SearchFile, candidates: Sequence[Candidate]) -> str:
    cells = [(x.name, digest_of(x.atoms)) for x in candidates]
    return _fingerprint([cells, file.settings.state.pressure_GPa[0]], 16)


def kept_search(file: SearchFile) -> Search | None:
    """The finished search of a run file, which is empty if it asks for none; else None."""
    if not file.settings.search.formula:
        return Search(file)
    path, advice = file.folder / FOLDER / FILE, "remove it"
    candidates = candidates_of(file)
    if not path.exists():
        return None
    content = FORMAT.read(path, advice)
    lowest_GPa = list_pressures_GPa(file)[0]  # version 1 has searched only there
    try:
        relaxed = [Relaxed(**{"pressure_GPa": lowest_GPa} | x) for x in content["crystals"]]
        pressures_GPa = content.get("pressures_GPa", [lowest_GPa])
        is_former = content.get("has_former_rules", True)
        search = Search(file, relaxed, content["settings"], pressures_GPa, is_former)
    except (KeyError, TypeError) as error:
        raise QuorumError(f"{path}: is damaged; {advice}") from error
    # a prototype that a later release has added does not void the search
    names = {x.name for x in relaxed}
    candidates = [x for x in candidates if x.name in names or not x.prototype]
    return search if content.get("of") == _identity(file, candidates) else None


def searched(
    file: SearchFile, reference: Reference, end: float, tell: Callable[[str], None]
) -> Search:
    """The search of a run file, which is made unless it has ended before.

    Other settings of DFT repeat it, unless they have results of the loop to be compared with.
    Raises `NeedsPerson` if DFT keeps failing for a crystal that may be near the hull.
    """
    search = kept_search(file)
    if search and search.doubts:
        tell(f"{search.doubts[0].fact}, so it continues")
        search = None
    store = Store(file.folder)
    if search and (not search.relaxed or (store.frames and not store.record.is_rejected)):
        return search
    folder = file.folder / FOLDER
    ignored = [file.folder, file.place(Path(file.path).name)]
    labeller = Labeller(reference, Store(folder), Budget(end=end), ignored, tell)
    candidates = candidates_of(file)
    with closing(labeller):
        starts = [Relaxation(x, 0.0, 0.0).prepare_step(reference) for x in candidates]
        settings = choose_calculations(labeller, starts, search.settings if search else "")
        if search and search.settings == settings:
            return search
        search = Search(
            file, _relax(file, candidates, labeller), settings, list_pressures_GPa(file)
        )
    content = {
        "of": _identity(file, candidates),
        "settings": settings,
        "pressures_GPa": search.pressures_GPa,
        "has_former_rules": search.has_former_rules,
        "crystals": [*map(asdict, search.relaxed)],
    }
    write_json(folder / FILE, FORMAT.stamped(content))
    tell("\n".join(search.lines()))
    return search


def _relax(file: SearchFile, candidates: Sequence[Candidate], labeller: Labeller) -> list[Relaxed]:
    """Relax the candidates and write their cells; returns them with rising x and enthalpy."""
    table = file.settings.search
    counts = elements_in(table.formula)
    pressures_GPa = list_pressures_GPa(file)
    results: dict[str, Relaxed] = {}
    series: list[list[Relaxation]] = []  # of each candidate, with rising pressure
    for candidate in candidates:
        name, prototype, atoms = candidate
        fraction = 0.0 if any(counts.values()) else atoms.symbols.count([*counts][1]) / len(atoms)
        results[name] = Relaxed(name, prototype, _formula_of(atoms, counts), fraction)
        if name in table.leave_out:
            results[name].remark = "left out"
        else:
            series.append([Relaxation(candidate, fraction, x) for x in pressures_GPa])
    where = ", ".join(f"{x:.3g}" for x in pressures_GPa)
    labeller.tell(f"DFT relaxes {len(series)} crystals of {table.formula} at {where} GPa")
    relaxations = [x for own in series for x in own]
    relax_all(relaxations, labeller)
    _check_failures(relaxations, labeller, table.above_hull_meV / 1e3)
    for relaxation, above_eV in _find_nearest_to_hull(series):
        result = results[relaxation.candidate.name]
        cell = relaxation.build_cell()
        result.enthalpy_eV = relaxation.enthalpy_eV
        result.pressure_GPa = relaxation.pressure_GPa
        result.above_hull_meV = 1e3 * above_eV
        result.space_group = symmetry_of(cell, 0.03).symbol
        result.lattice_A = round(float(cell.cell.lengths()[0]), 3)
        result.remark = "DFT has failed, far above the hull" if relaxation.failure else ""
        write_frames(labeller.store.folder / f"{result.name}.extxyz", [cell])
    _mark_duplicates([x for x in results.values() if not x.remark])
    if not any(counts.values()):
        _mark_polytypes([x for x in results.values() if x.above_hull_meV is not None])
    return sorted(
        results.values(),
        key=lambda x: (x.fraction, math.inf if x.above_hull_meV is None else x.above_hull_meV),
    )


def _check_failures(
    relaxations: Sequence[Relaxation], labeller: Labeller, margin_eV: float
) -> None:
    """Raise `NeedsPerson` if a crystal has failed that may come within `margin_eV` of the hull.

    The next start then repeats its calculation.
    """
    failed = [x for x in relaxations if x.failure and not x.is_hopeless(margin_eV)]
    if not failed:
        return
    calculations = [name_of(x.prepare_step(labeller.reference)) for x in failed]
    for name in calculations:
        labeller.store.forget(name)
    labeller.store.forget_failures()
    names = [*dict.fromkeys(x.candidate.name for x in failed)]
    advice = "fix it, and start again"
    if len(failed) < len(relaxations):
        advice += f", or if you can rule that out, add {json.dumps(names)} to leave_out in [search]"
    raise NeedsPerson(
        f"{labeller.store.calculations / calculations[0]}: DFT has failed for {few(names)}, which "
        f"may be stable: {failed[0].failure}; {advice}"
    )


def _find_nearest_to_hull(series: Sequence[Sequence[Relaxation]]) -> list[tuple[Relaxation, float]]:
    """Return each candidate's least distance from the hull in eV, after the relaxation next to it.

    Enthalpies are interpolated, so that a crystal which is stable between two pressures is found.
    """
    nodes = np.arange(len(series[0]))
    places = np.linspace(0, nodes[-1], nodes[-1] * _N_BETWEEN + 1)
    enthalpies_eV = [np.interp(places, nodes, [x.enthalpy_eV for x in own]) for own in series]
    fractions = [own[0].fraction for own in series]
    above_eV = [measure_above_hull_eV(fractions, x) for x in np.transpose(enthalpies_eV)]
    nearest = []
    for own, distances_eV in zip(series, np.transpose(above_eV), strict=True):
        # the lowest such pressure, so that twins get the same one
        first = np.argmax(distances_eV < distances_eV.min() + _SAME_MEV / 1e3)
        nearest.append((own[math.ceil(places[first])], float(distances_eV.min())))
    return nearest


def _mark_duplicates(crystals: Sequence[Relaxed]) -> None:
    """Keep the first of two crystals that have become the same, with their lower distance."""
    for k, own in enumerate(crystals):
        for other in (x for x in crystals[:k] if not x.remark):
            distances_meV = own.above_hull_meV or 0.0, other.above_hull_meV or 0.0
            first, second = ((x.fraction, x.space_group, x.pressure_GPa) for x in (own, other))
            if first == second and np.ptp(distances_meV) < _SAME_MEV:
                own.remark = f"the same as {other.name}"
                other.above_hull_meV = min(distances_meV)


def _mark_polytypes(crystals: Sequence[Relaxed]) -> None:
    """Keep only the lowest stacking of each composition of a binary system."""
    for family in POLYTYPES:
        members = sorted(
            (x for x in crystals if x.prototype in family), key=lambda x: x.above_hull_meV or 0.0
        )
        for k, own in enumerate(members):
            lower = next((x for x in members[:k] if x.fraction == own.fraction), None)
            is_hot_fcc = own.prototype == "fcc" and own.formula in _MELT_FROM_FCC
            if lower and not (own.remark or is_hot_fcc):
                own.remark = f"a polytype of {lower.name}"
