"""Combine results of several runs by a formula, member by member."""

import os
import unicodedata
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np

from ..averages import Result
from ..averages.result import notes_of, renamed
from ..base.checks import nearest
from ..base.tables import PathLike
from ..errors import QuorumError
from ..units import thermal_energy_eV
from .formula import Formula, Quantity, Reference, in_unit
from .per import Per
from .reports import (
    BY_PRESSURE,
    SOURCE,
    as_json,
    is_report,
    joined,
    read_report,
    report_of,
    result_in,
    sections_in,
)
from .section_list import name_among
from .sections import averages_of

_FACTS = {"n_atoms": "", "n_molecules": "", "temperature_K": "K", "kT_eV": "eV"}  # with units
_Section = dict[str, Any]  # "inputs" and "observables", as in JSON


class Combination(NamedTuple):
    """The value of a formula at one temperature or pressure, or for one potential."""

    result: Result
    temperature_K: float | None  # None if its terms are at several, or at none
    potential: str | None
    notes: list[str]
    pressure_GPa: float | None = None  # if the files have several


def combine(
    formula: str,
    terms: Mapping[str, Result | PathLike],
    *,
    observable: str | None = None,
    unit: str | None = None,
    per_atom: bool = False,
    per_molecule: str | int | None = None,
) -> Result:
    """Compute a formula over results, with both errors; see `Result` for how they combine.

    Args:
        formula: numbers, names, ``+ - * / ^``, and sqrt, exp, log, abs and bare, which drops a
            unit. Of a file, ``bulk.pe`` or ``bulk["rdf:Nb-Mo"]`` is an observable, and
            ``bulk.n_atoms``, ``bulk.temperature_K`` and ``bulk.kT_eV`` are numbers. A further
            ``["Mo-Ta, shell 1"]`` picks one of several numbers. It may begin with "TITLE =".
        terms: for each name a result, the JSON of a command, or a run as `average` takes it.
        observable: the observable of a file that the formula names alone.
        unit: the unit of the value. It is converted, unless factors in the formula may have.
        per_atom, per_molecule: as in `averages_of`; each file is divided by its own number.

    Raises:
        QuorumError: a formula that cannot be read, results of different committees, a sum of
            units that cannot be converted, or files with several temperatures.
    """
    first, *more = combinations(
        formula,
        terms,
        observable=observable,
        unit=unit,
        per_atom=per_atom,
        per_molecule=per_molecule,
    )
    if more:
        raise QuorumError(
            f"formula: its files have {len(more) + 1} temperatures or potentials, expected one; "
            "call `quorum combine`, or give the results of one"
        )
    return first.result


def combinations(
    text: str,
    terms: Mapping[str, Result | PathLike],
    *,
    observable: str | None = None,
    unit: str | None = None,
    per_atom: bool = False,
    per_molecule: str | int | None = None,
) -> list[Combination]:
    """A formula at every temperature, or for every potential, that its files have; see `combine`.

    A file with a single section serves for all.
    """
    formula, per = Formula(text), Per.of(per_atom, per_molecule)
    # Python's parser has normalised the names in the formula in the same way
    terms = {unicodedata.normalize("NFKC", name): term for name, term in terms.items()}
    used = dict.fromkeys(reference.name for reference in formula.references)
    for name in used:
        if name not in terms:
            raise QuorumError(f"formula: no result is named {name}; {nearest(name, terms)}")
    for name in terms:
        if name not in used:
            raise QuorumError(f"{name}: is not in the formula; use it, or leave it out")
    files = {name: term for name, term in terms.items() if not isinstance(term, Result)}
    sections = {
        name: _read(name, file, _asked(formula, name, observable)) for name, file in files.items()
    }
    if per:
        divided = iter(per.sections([(str(files[k]), x) for k in files for x in sections[k]]))
        sections = {name: [next(divided) for _ in own] for name, own in sections.items()}
    found = []
    for chosen, place in _rows(sections):
        results: list[Result] = []

        def value_of(reference: Reference, chosen: Any = chosen, results: Any = results) -> Any:
            value = _value(reference, chosen.get(reference.name, terms[reference.name]), observable)
            results += [value] if isinstance(value, Result) else []
            return value

        result = formula.compute(value_of)
        result, remarks = (result, []) if unit is None else in_unit(result, unit, formula.factors)
        result = renamed(result, formula.title or "result", result.unit)
        kelvins = {name: x["inputs"].get("temperature_K") for name, x in chosen.items()}
        common = {*kelvins.values()} if place is None else {place.get("temperature_K")}
        notes = [*remarks, *notes_of(result), *_notes(chosen, kelvins, results)]
        kelvin = common.pop() if len(common) == 1 else None
        where = place or {}
        pressure_GPa = where["pressure_GPa"] if where.get(BY_PRESSURE) else None
        found.append(Combination(result, kelvin, where.get("potential"), notes, pressure_GPa))
    return found


def combined_report(
    formula: str, files: Mapping[str, PathLike], rows: Sequence[Combination]
) -> dict[str, Any]:
    """The content of `quorum combine --json`, which has the form of `quorum reweight`."""
    reports = []
    for result, kelvin, potential, notes, pressure_GPa in rows:
        inputs = {"formula": formula, "files": {name: str(file) for name, file in files.items()}}
        own = {"paired": False, "axes": result.origin.axes, "names": result.origin.parts}
        state = {"temperature_K": kelvin, "pressure_GPa": pressure_GPa, "potential": potential}
        reports.append(
            {
                "inputs": inputs | state,
                "observables": [result.numbers() | own | {"notes": notes}],
            }
        )
    each = None if rows[0].pressure_GPa is None else "pressure"
    return dict(as_json(joined(reports, "potential" if rows[0].potential else each)))


def _asked(formula: Formula, name: str, observable: str | None) -> list[str | None]:
    """The observables that a formula needs of one run; None where it names none."""
    keys = [x.keys[0] if x.keys else observable for x in formula.references if x.name == name]
    return [key if isinstance(key, str) else observable for key in keys if key not in _FACTS]


def _read(name: str, file: PathLike, observables: Sequence[str | None]) -> list[_Section]:
    """The sections of a JSON file, or of a run that is averaged now."""
    if not isinstance(file, str | os.PathLike):
        raise QuorumError(f"{name}: got {type(file).__name__}, expected a result or a file")
    if is_report(file):
        sections = sections_in(read_report(file), file)
        for key, value in (pair for section in sections for pair in section["inputs"].items()):
            if key in _FACTS and not isinstance(value, int | float | None):
                raise QuorumError(f'{file}: "{key}" is {value!r:.40}, expected a number; {SOURCE}')
        return sections
    if None in observables:
        raise QuorumError(f"{name}: which average of {file}? Write {name}.pe, or give --observable")
    return sections_in(report_of(averages_of(file, [x for x in observables if x])), file)


def _rows(
    sections: Mapping[str, Sequence[_Section]],
) -> list[tuple[dict[str, _Section], dict[str, Any] | None]]:
    """The sections that go together, by name; and the inputs that say where, if there are several.

    Raises `QuorumError` unless all files with several sections have the same ones.
    """

    def place(section: _Section) -> str:
        inputs = section["inputs"]
        if inputs.get(BY_PRESSURE):
            return f"{inputs['pressure_GPa']:g} GPa"
        return str(inputs.get("potential") or f"{inputs['temperature_K']:g} K")

    single = {name: own[0] for name, own in sections.items() if len(own) == 1}
    several = {name: {place(x): x for x in own} for name, own in sections.items() if len(own) > 1}
    if not several:
        return [(single, None)]
    first, places = next(iter(several.items()))
    for name, own in several.items():
        if own.keys() != places.keys():
            varied = "pressure" if sections[first][0]["inputs"].get(BY_PRESSURE) else "temperature"
            raise QuorumError(
                f"{name} has {', '.join(own)}, but {first} has {', '.join(places)}; average both "
                f"at the same ones (--at-{varied} of `quorum reweight`)"
            )
    return [
        (single | {name: own[key] for name, own in several.items()}, section["inputs"])
        for key, section in places.items()
    ]


def _value(reference: Reference, term: _Section | Result, observable: str | None) -> Any:
    """The result or the number that a name in the formula stands for."""
    name, keys = reference
    if isinstance(term, Result):
        result = renamed(term, name, term.unit)
    elif len(keys) == 1 and isinstance(keys[0], str) and keys[0] in _FACTS:
        facts = dict(term["inputs"])
        if kelvin := facts.get("temperature_K"):
            facts.setdefault("kT_eV", thermal_energy_eV(kelvin))
        if facts.get(keys[0]) is None:
            other = ", or give --per-molecule" if keys[0] == "n_molecules" else ""
            raise QuorumError(f"{name}: does not say its {keys[0]}; write the number itself{other}")
        return Quantity(np.float64(facts[keys[0]]), _FACTS[keys[0]], f"{name}.{keys[0]}")
    else:
        entries = {entry["name"]: entry for entry in term["observables"]}
        asked, label = observable, name
        if keys and isinstance(keys[0], str):
            asked, label, keys = keys[0], f"{name}.{keys[0]}", keys[1:]
        elif len(entries) == 1 and (asked is None or "formula" in term["inputs"]):
            (asked,) = entries
        if asked is None:
            raise QuorumError(
                f"{name}: has {', '.join(entries)}; write {name}['{next(iter(entries))}'], or give "
                "--observable"
            )
        if (known := name_among(asked, [*entries])) is None:
            stated = [key for key in _FACTS if term["inputs"].get(key) is not None]
            raise QuorumError(f"{name}: has no {asked}; {nearest(asked, [*entries, *stated])}")
        result = result_in(term, entries[known], label)
    for key in keys:
        result = result.part(key)
    return result


def _notes(
    sections: Mapping[str, _Section], kelvins: Mapping[str, float | None], results: Sequence[Result]
) -> list[str]:
    """Remarks on the runs behind a formula, and on what could not be compared."""
    notes = [
        f"{name}: {x}" for name, own in sections.items() for x in own["inputs"].get("notes", ())
    ]
    known = {name: kelvin for name, kelvin in kelvins.items() if kelvin is not None}
    if len({*known.values()}) > 1:
        listed = ", ".join(f"{name} at {kelvin:g} K" for name, kelvin in known.items())
        notes.append(f"the runs are at different temperatures: {listed}")
    unnamed = [x.origin.name for x in results if x.committee_size and not x.origin.names_committee]
    if unnamed and len({x.origin.name.partition(".")[0] for x in results}) > 1:
        notes.append(
            f"not checked: the files of {', '.join(dict.fromkeys(unnamed))} do not name their "
            "committee; the model error holds only if all have the same members in the same order"
        )
    return notes
