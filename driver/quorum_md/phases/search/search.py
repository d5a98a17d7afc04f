"""The search for crystals: a method relaxes prototypes and the user's cells.

phases/search/search.json   the candidates with their enthalpies
phases/search/NAME.extxyz   each relaxed cell; dft-…/ has the calculations
"""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, replace
from difflib import get_close_matches
from pathlib import Path
from typing import Protocol

import numpy as np
from ase import Atoms

from ...base.files import Format, fingerprint, write_json
from ...base.progress_log import logger
from ...base.reasons import Problem
from ...diagram.boundaries.hull import measure_above_hull_eV
from ...errors import QuorumError
from ...lammps.cells import IS_ORDERED, read_cell, read_magnetic_cell, sites_of
from ...lammps.superheating import guess_of_melting_K
from ...migrations.phases import restore_search
from ...structures.labels import digest_of
from ...structures.read import read_frames
from ...structures.symmetry import LATTICES, name_lattice, symmetry_of
from ...structures.write import write_frames
from ...units import BOLTZMANN_EV_K, EV_A3_GPA
from ..system.choices import read_choices
from ..system.input import PhasesFile, SearchTable, read_phases
from ..system.observed import AMBIENT_GPA, is_observed
from ..system.prototypes import elements_in, fits, prototypes_of
from ..system.selection import FOLDER, Relaxed, Search, SearchFile, list_pressures_GPa
from ..system.system import System, system_with
from .alloys import build_alloy
from .library import WITHDRAWN, Entry, list_entries, prepare_screening
from .relaxation import SCREENED_EV, Candidate, Relaxation

# Version 1 has one pressure. Up to version 3, only bcc was kept for its entropy. Up to
# version 4, a false ground state was a phase from the start. Version 5 lacks library and alloys.
FILE = "search.json"
FORMAT = Format("quorum-md search", 6)
_STRAIN = 0.01  # of the lengths, for a bulk modulus
_ALIKE_NAMES = 0.85  # least similarity of a misspelt name
_N_BETWEEN = 8  # steps from one of these to the next, at which the hull is interpolated
SAME_MEV = 1.5  # two relaxed crystals of one space group and composition are the same within this


class Method(Protocol):
    """The source of the energies of a search."""

    @property
    def name(self) -> str: ...

    def relax(self, relaxations: Sequence[Relaxation]) -> None:
        """Bring each crystal to rest, or note its failure."""

    def calculate(self, relaxations: Sequence[Relaxation]) -> list[Atoms]:
        """Return the results for the present cells."""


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
        stem = "".join(
            letter if letter.isascii() and letter.isalnum() else "_" for letter in Path(name).stem
        )
        found.append(Candidate(stem.strip("_")[:30] or "file", "", atoms))
    for prototype, atoms in prototypes_of(counts):
        name = name_crystal(prototype, Counter(atoms.symbols), counts)
        found.append(Candidate(name, prototype, atoms))
    if not found:
        advice = "give its cells in files, or for a random alloy structure and formula in [phases]"
        raise file.error("search", Problem(f"no prototype fits {table.formula}", advice, "formula"))
    names = _number_twins(file, [candidate.name for candidate in found])
    found = [candidate._replace(name=name) for candidate, name in zip(found, names, strict=True)]
    further = {
        *list_library(file, names),
        *(f"random-{lattice}" for lattice in LATTICES if len(counts) > 1),
    }
    further |= {name for name in table.leave_out if name.rpartition("-")[2] in WITHDRAWN}
    further |= {*read_choices(file.folder).adopted} if table.leave_out else set()
    if unknown := [name for name in table.leave_out if name not in {*names, *further}]:
        fact = f'got "{unknown[0]}", expected some of {", ".join(names)}'
        fact += ", or a name that the search prints" if further else ""
        if close := get_close_matches(unknown[0], [*names, *sorted(further)], 1, _ALIKE_NAMES):
            fact = f'got "{unknown[0]}", expected a crystal of the search, such as "{close[0]}"'
        raise file.error("search", Problem(fact, "correct it", "leave_out"))
    if {*names} <= {*table.leave_out}:
        raise file.error("search", Problem("leaves no candidate", "keep one", "leave_out"))
    return found


def _number_twins(file: SearchFile, names: Sequence[str], taken: Sequence[str] = ()) -> list[str]:
    """Return names that differ from each other, from some that are taken, and from the phases."""
    seen = Counter[str](map(str.lower, ["melt", *file.settings.phases, *taken]))
    numbered = []
    for name in names:
        seen[name.lower()] += 1
        numbered.append(f"{name}-{number}" if (number := seen[name.lower()]) > 1 else name)
    return numbered


def list_library(file: SearchFile, taken: Sequence[str]) -> dict[str, Entry]:
    """Return the crystals of the library by name. DFT has none, unless a `start` stands in."""
    dft = getattr(file.settings, "dft", None)
    counts = elements_in(file.settings.search.formula)
    entries = (
        [*list_entries(counts)] if dft is None or dft.start or hasattr(dft, "is_start") else []
    )
    names = [name_crystal(entry.prototype.name, entry.counts, counts) for entry in entries]
    return dict(zip(_number_twins(file, names, taken), entries, strict=True))


def name_crystal(prototype: str, own: Mapping[str, int], counts: Mapping[str, int]) -> str:
    """Return the name of a crystal with its `own` atoms, in a search for these `counts`."""
    return prototype if any(counts.values()) else f"{_formula_of(own, counts)}-{prototype}"


def _formula_of(own: Mapping[str, int], order: Mapping[str, int]) -> str:
    counts = Counter(own)
    divisor = math.gcd(*counts.values())
    return "".join(
        f"{element}{n if n > 1 else ''}" for element in order if (n := counts[element] // divisor)
    )


def _identity(file: SearchFile, candidates: Sequence[Candidate]) -> str:
    cells = [(candidate.name, digest_of(candidate.atoms)) for candidate in candidates]
    return fingerprint([cells, file.settings.state.pressure_GPa[0]], 16)


def kept_search(file: SearchFile) -> Search | None:
    """The finished search of a run file, which is empty if it asks for none; else None."""
    if not file.settings.search.formula:
        return Search(file)
    path, advice = file.folder / FOLDER / FILE, "remove it"
    candidates = candidates_of(file)
    if not path.exists():
        return None
    content = FORMAT.read(path, advice)
    try:
        content = restore_search(content, list_pressures_GPa(file)[0])
        relaxed = [Relaxed(**crystal) for crystal in content["crystals"]]
        keys = "settings", "pressures_GPa", "rules", "has_reaches", "n_of_library"
        search = Search(file, relaxed, **{key: content[key] for key in keys})
    except (KeyError, TypeError) as error:
        raise QuorumError(f"{path}: is damaged; {advice}") from error
    _check_formula(file, candidates, relaxed)
    # a prototype that a later release has added does not void the search
    names = {crystal.name for crystal in relaxed}
    candidates = [
        candidate for candidate in candidates if candidate.name in names or not candidate.prototype
    ]
    return search if content.get("of") == _identity(file, candidates) else None


def _check_formula(
    file: SearchFile, candidates: Sequence[Candidate], stored: Sequence[Relaxed]
) -> None:
    """Raise `QuorumError` if a new search would replace that of runs with another formula."""

    def list_ends(crystals: Iterable[Relaxed]) -> list[str]:
        ends = {crystal.fraction: crystal.formula for crystal in crystals}
        return [ends[fraction] for fraction in (0, 1) if fraction in ends]

    former = list_ends(crystal for crystal in stored if not crystal.is_random)
    present = list_ends(_begin_result(file, candidate) for candidate in candidates)
    names = "melt", *(candidate.name for candidate in candidates)
    has_runs = any(any((file.folder / name).glob("*/*.npz")) for name in names)
    if has_runs and former and [*map(elements_in, former)] != [*map(elements_in, present)]:
        fact = f'got "{file.settings.search.formula}", but {file.folder} has runs of '
        advice = "change it back, or give another [output] folder"
        raise file.error("search", Problem(fact + "-".join(former), advice, "formula"))


def add_found_phases(search: Search) -> PhasesFile:
    """Return the run file of a search with a potential, with the phases in place of its formula."""
    settings = search.file.settings
    try:
        finished = SearchTable(leave_out=settings.search.leave_out)  # no run may adopt these
        settings = replace(settings, phases=search.phases | settings.phases, search=finished)
    except QuorumError as error:
        raise QuorumError(f"{search.file.path}: {error}") from error
    return replace(search.file, settings=settings)


def read_finished_search(path: str) -> Search:
    """Return the search of a run file with a potential; raises `QuorumError` before its end."""
    search = kept_search(read_phases(path))
    if search is None or search.doubts:
        advice = f"run `quorum phases {path}`, which keeps any finished runs"
        raise QuorumError(f"{path}: its search for crystals has not ended for this input; {advice}")
    return search


def run_search(file: SearchFile, method: Method, settings: str) -> Search:
    """Relax all crystals of a run file, and store the search with the digest of its method."""
    candidates = candidates_of(file)
    search = Search(file, [], settings, list_pressures_GPa(file))
    search.has_reaches = search.is_wide
    table = file.settings.search
    library = list_library(file, [candidate.name for candidate in candidates])
    search.n_of_library = sum(name not in table.leave_out for name in library)
    n_crystals = (
        sum(candidate.name not in table.leave_out for candidate in candidates) + search.n_of_library
    )
    where = ", ".join(f"{pressure_GPa:.3g}" for pressure_GPa in search.pressures_GPa)
    logger.info(f"{method.name} relaxes {n_crystals} crystals of {table.formula} at {where} GPa")
    search.relaxed = _relax(search, candidates, library, method)
    content = {
        "of": _identity(file, candidates),
        "settings": settings,
        "pressures_GPa": search.pressures_GPa,
        "rules": search.rules,
        "has_reaches": search.has_reaches,
        "n_of_library": search.n_of_library,
        "crystals": [*map(asdict, search.relaxed)],
    }
    write_json(file.folder / FOLDER / FILE, FORMAT.stamped(content))
    logger.info("\n".join(search.lines()))
    return search


def _relax(
    search: Search, candidates: Sequence[Candidate], library: Mapping[str, Entry], method: Method
) -> list[Relaxed]:
    """Relax the crystals and write their cells; returns them with rising x and enthalpy.

    Those of the library are returned only if they come near the hull.
    """
    file = search.file
    left_out = file.settings.search.leave_out
    further = [
        Candidate(name, entry.prototype.name, entry.prototype.built([*entry.counts]))
        for name, entry in library.items()
    ]
    in_use = _read_cells_in_use(
        file, [candidate for candidate in further if candidate.name not in left_out]
    )
    further = [
        candidate._replace(atoms=in_use.get(candidate.name, candidate.atoms))
        for candidate in further
    ]
    results = {
        candidate.name: _begin_result(file, candidate, candidate.name in library)
        for candidate in (*candidates, *further)
    }
    series = [
        [Relaxation(candidate, results[candidate.name].fraction, at) for at in search.pressures_GPa]
        for candidate in candidates
        if candidate.name not in left_out
    ]
    relaxations = [relaxation for own in series for relaxation in own]
    method.relax(relaxations)
    if all(relaxation.failure for relaxation in relaxations):
        advice = "check the potential and its units"
        raise QuorumError(f"no crystal can be relaxed ({relaxations[0].failure}); {advice}")
    needs_reaches = search.has_reaches or search.is_of_alloy
    reaches_meV = _measure_reaches_meV(relaxations, method) if needs_reaches else {}
    wanted = [
        (candidate, results[candidate.name].fraction)
        for candidate in further
        if candidate.name not in left_out
    ]
    screened = [prepare_screening(wanted, known) for known in zip(*series, strict=True)]
    if wanted:
        method.relax([relaxation for own in screened for relaxation in own])
        series += map(list, zip(*screened, strict=True))
    for relaxation, above_eV in find_nearest_to_hull(series):
        result = results[relaxation.candidate.name]
        result.reach_meV = reaches_meV.get((result.fraction, relaxation.pressure_GPa), 0.0)
        if above_eV < SCREENED_EV or not result.is_from_library:
            _fill_in(result, relaxation, above_eV, search, keeps_cell=result.name in in_use)
    tried = [
        candidate for candidate in (*candidates, *further) if _is_listed(results[candidate.name])
    ]
    results = {candidate.name: results[candidate.name] for candidate in tried}
    _mark_twins_of_left_out(tried, results, [name for name in left_out if name in results])
    _mark_duplicates([crystal for crystal in results.values() if not crystal.remark])
    _sort_out_library([crystal for crystal in results.values() if not crystal.remark])
    search.relaxed = [*results.values()]
    alloys = _try_alloys(search, series, method)
    return sorted(
        [*results.values(), *alloys],
        key=lambda crystal: (
            crystal.fraction,
            math.inf if crystal.above_hull_meV is None else crystal.height_meV,
        ),
    )


def _read_cells_in_use(file: SearchFile, crystals: Sequence[Candidate]) -> dict[str, Atoms]:
    """Return the stored cells of the crystals that have runs, as these refuse any other cell.

    The library of another release may have led to them.
    """
    cells = {}
    for name, _, atoms in crystals:
        path = file.folder / FOLDER / f"{name}.extxyz"
        folders = (
            other for other in file.folder.glob(f"{name}*") if other.name.partition(".")[0] == name
        )
        if path.exists() and any(any(other.glob("*/*.npz")) for other in folders):
            cell = sites_of(read_frames(path)[0])
            if fits(cell, Counter(atoms.symbols)):
                cells[name] = cell
    return cells


def _begin_result(file: SearchFile, candidate: Candidate, is_from_library: bool = False) -> Relaxed:
    name, prototype, atoms = candidate
    table = file.settings.search
    counts = elements_in(table.formula)
    fraction = 0.0 if any(counts.values()) else atoms.symbols.count([*counts][1]) / len(atoms)
    formula = _formula_of(Counter(atoms.symbols), counts)
    remark = "left out" if name in table.leave_out else ""
    return Relaxed(
        name, prototype, formula, fraction, remark=remark, is_from_library=is_from_library
    )


def _fill_in(
    result: Relaxed,
    relaxation: Relaxation,
    above_eV: float,
    search: Search,
    keeps_cell: bool = False,
) -> None:
    """Give a result the values of its relaxation nearest to the hull, and write its cell."""
    is_ambient = search.pressures_GPa[0] <= AMBIENT_GPA
    result.is_observed = is_ambient and is_observed(result.prototype, result.formula)
    if not math.isfinite(above_eV):
        result.has_no_minimum = True
        result.remark = "collapses or flies apart"
        return
    cell = relaxation.build_cell()
    result.enthalpy_eV = relaxation.enthalpy_eV
    result.pressure_GPa = relaxation.pressure_GPa
    result.above_hull_meV = 1e3 * above_eV
    result.space_group = symmetry_of(cell, 0.03).symbol
    result.lattice_A = round(float(cell.cell.lengths()[0]), 3)
    result.lattice = name_lattice(relaxation.atoms)
    result.remark = "DFT has failed, far above the hull" if relaxation.failure else ""
    cell.info[IS_ORDERED] = bool(result.prototype) and not result.is_random
    if not keeps_cell:
        write_frames(search.file.folder / FOLDER / f"{result.name}.extxyz", [cell])


def _is_listed(crystal: Relaxed) -> bool:
    return bool(not crystal.is_from_library or crystal.remark or crystal.enthalpy_eV is not None)


def _sort_out_library(crystals: Sequence[Relaxed]) -> None:
    """Mark the crystals of the library that are not worth their runs, and the leading compounds.

    Superstructures of one lattice have nearly the same vibrations, so only those on the hull count.
    """
    for own in (crystal for crystal in crystals if crystal.is_from_library):
        alike = [crystal for crystal in crystals if crystal.fraction == own.fraction]
        lowest = min(
            alike, key=lambda crystal: crystal.height_meV + SAME_MEV * crystal.is_from_library
        )
        if lowest is not own:
            own.remark = f"no lower than {lowest.name}"
        elif own.lattice and own.height_meV:
            own.remark = f"a superstructure of {own.lattice} above the hull"
    usable = [
        crystal
        for crystal in crystals
        if not (crystal.remark or crystal.is_from_library and crystal.lattice)
    ]
    enthalpies_eV = [crystal.enthalpy_eV or 0.0 for crystal in usable]
    above_eV = measure_above_hull_eV([crystal.fraction for crystal in usable], enthalpies_eV)
    for crystal, height_eV in zip(usable, above_eV, strict=True):
        crystal.leads = bool(0 < crystal.fraction < 1 and height_eV < 1e-9)


def _try_alloys(
    search: Search, series: Sequence[Sequence[Relaxation]], method: Method
) -> list[Relaxed]:
    """Return the random alloys of one composition, each after a calculation on its ideal sites."""
    file = search.file
    counts = elements_in(file.settings.search.formula)
    ordered = sorted(search.chosen, key=lambda crystal: crystal.height_meV)
    cells = {
        (relaxation.candidate.name, relaxation.pressure_GPa): relaxation.atoms
        for own in series
        for relaxation in own
    }
    results = []
    for lattice in search.list_alloy_lattices():
        like = min(ordered, key=lambda crystal: crystal.lattice != lattice)
        cell = cells[like.name, like.pressure_GPa]
        for candidate in build_alloy(counts, lattice, cell.get_volume() / len(cell)):
            result = replace(_begin_result(file, candidate), is_random=True)
            results.append(result)
            if result.remark:
                continue
            relaxation = Relaxation(candidate, 0.0, like.pressure_GPa)
            relaxation.take(method.calculate([relaxation])[0], is_last=True)
            hull_eV = (like.enthalpy_eV or 0.0) - 1e-3 * like.height_meV
            _fill_in(result, relaxation, relaxation.enthalpy_eV - hull_eV, search)
            result.reach_meV = like.reach_meV
            result.space_group = ""
    return results


def _measure_reaches_meV(
    relaxations: Sequence[Relaxation], method: Method
) -> dict[tuple[float, float], float]:
    """Return kT at a guess of the melting point, for the ends of the axis at each pressure.

    A compound between them gets none; `Search` derives a smaller reach for it from these.
    """
    usable = [
        relaxation
        for relaxation in relaxations
        if relaxation.fraction in (0, 1) and not relaxation.failure
    ]
    lowest = {
        (other.fraction, other.pressure_GPa): other
        for other in sorted(usable, key=lambda relaxation: -relaxation.enthalpy_eV)
    }
    results = method.calculate([relaxation.scale(1 - _STRAIN) for relaxation in lowest.values()])
    reaches_meV = {}
    for (fraction, pressure_GPa), result in zip(lowest, results, strict=True):
        rise_eV_A3 = -result.get_stress()[:3].mean() - pressure_GPa / EV_A3_GPA
        kelvin = guess_of_melting_K(rise_eV_A3 / (3 * _STRAIN) * result.get_volume() / len(result))
        reaches_meV[fraction, pressure_GPa] = float(1e3 * BOLTZMANN_EV_K * kelvin)
    return reaches_meV


def find_nearest_to_hull(series: Sequence[Sequence[Relaxation]]) -> list[tuple[Relaxation, float]]:
    """Return each candidate's least distance from the hull in eV, after the relaxation next to it.

    Enthalpies are interpolated, so that a crystal which is stable between two pressures is found.
    """
    nodes = np.arange(len(series[0]))
    places = np.linspace(0, nodes[-1], nodes[-1] * _N_BETWEEN + 1)
    enthalpies_eV = [
        np.interp(places, nodes, [relaxation.enthalpy_eV for relaxation in own]) for own in series
    ]
    fractions = [own[0].fraction for own in series]
    above_eV = [
        measure_above_hull_eV(fractions, column_eV) for column_eV in np.transpose(enthalpies_eV)
    ]
    nearest = []
    for own, distances_eV in zip(series, np.transpose(above_eV), strict=True):
        # the lowest such pressure, so that twins get the same one
        first = np.argmax(distances_eV < distances_eV.min() + SAME_MEV / 1e3)
        nearest.append((own[math.ceil(places[first])], float(distances_eV.min())))
    return nearest


def _mark_duplicates(crystals: Sequence[Relaxed]) -> None:
    """Keep the first of two crystals that have become the same, with their lower distance."""
    for k, own in enumerate(crystals):
        for other in (crystal for crystal in crystals[:k] if not crystal.remark):
            distances_meV = own.above_hull_meV or 0.0, other.above_hull_meV or 0.0
            first, second = (
                (crystal.fraction, crystal.space_group, crystal.pressure_GPa)
                for crystal in (own, other)
            )
            if first == second and np.ptp(distances_meV) < SAME_MEV:
                own.remark = f"the same as {other.name}"
                other.above_hull_meV = min(distances_meV)
                other.is_observed |= own.is_observed


def _mark_twins_of_left_out(
    candidates: Sequence[Candidate], results: Mapping[str, Relaxed], left_out: Sequence[str]
) -> None:
    """Leave out the crystals that have relaxed into the space group of one that is left out."""
    given = {
        candidate.name: symmetry_of(candidate.atoms, 0.03).symbol
        for candidate in candidates
        if left_out
    }
    for name in left_out:
        for crystal in (
            crystal for crystal in results.values() if crystal.fraction == results[name].fraction
        ):
            if given[crystal.name] != crystal.space_group == given[name]:
                crystal.remark = f"the same as {name}"


def read_system(path: str) -> System:
    """Read phases.toml and build its phases; raises `QuorumError`."""
    search = read_finished_search(path)
    system = system_with(add_found_phases(search), read_choices(search.file.folder))
    return replace(system, search=search)
