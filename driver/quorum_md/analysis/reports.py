"""Results in JSON: write those of `averages_of`, and read those of any command."""

import math
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import numpy as np

from ..averages.members import interval_for_json
from ..averages.origin import Origin
from ..averages.result import PlainResult
from ..averages.reweighting import Reweighted
from ..base.files import from_json
from ..base.reasons import Reason
from ..base.tables import PathLike
from ..base.text import COMPRESSION_SUFFIX, read_text
from ..base.unit_symbols import split_per, symbol
from ..errors import QuorumError, warn
from ..migrations.stored_reasons import with_reasons
from ..runs.columns import Observable
from ..runs.lammps.selection import LeftOutRuns
from ..runs.momenta import FREE
from ..runs.read import kind_of
from ..runs.records import read_records
from .section_list import Section
from .sections import averages_of, find_calibration, notes_on

SOURCE = "give what `quorum reweight --json` wrote"
BY_PRESSURE = "by_pressure"  # `sections_in` adds it to the inputs of a list of pressures
_OWN = (  # fields of `Reweighted` that other results lack
    *("model_error_uncorrected", "reference_mean", "effective_samples", "sigma_h"),
    *("second_to_first_order", "statistical_inefficiency", "n_frames", "n_members", "kT_eV"),
    *("method", "order", "independent_frames", "distances", "own_runs"),
)
_OF_MEMBERS = (
    "model_error_uncorrected",
    "members_sampling_error",
    "sigma_h",
    "second_to_first_order",
)


def as_json(report: Any) -> Any:
    """A report in the types of JSON: arrays become lists, NaN and infinity None."""
    if isinstance(report, np.ndarray | np.generic):
        report = report.tolist()
    if isinstance(report, Mapping):
        return {key: as_json(value) for key, value in report.items()}
    if isinstance(report, list | tuple):
        return [as_json(value) for value in report]
    if isinstance(report, Reason):
        return str(report)
    return None if isinstance(report, float) and not math.isfinite(report) else report


def report_of(
    sections: Sequence[Section],
    *,
    each: str | None = None,
    method: str = "auto",
    input_path: PathLike | None = None,
    committee_unit: str = "hartree",
) -> dict[str, Any]:
    """The content of `quorum reweight --json`, in the types of JSON.

    The keywords are those that `load_runs` and `averages_of` were given.
    """
    reports = [
        {
            "inputs": _inputs(section, method, input_path, committee_unit),
            "observables": [_numbers(*pair, calibrated) for pair in section.results],
        }
        for section in sections
        for calibrated in [find_calibration(section.frames)]
    ]
    if len(sections) > 1 and sections[0].pressure_GPa is not None:
        each = "pressure"
    return dict(as_json(joined(reports, each)))


def joined(reports: Sequence[dict[str, Any]], each: str | None) -> dict[str, Any]:
    """One report of all sections. A single section stands alone, unless `each` was asked for."""
    return {f"{each or 'temperature'}s": reports} if each or len(reports) > 1 else reports[0]


def _inputs(
    section: Section, method: str, input_path: PathLike | None, committee_unit: str
) -> dict[str, Any]:
    """Files, frames and settings behind the averages of a section."""
    frames = section.frames
    own = "temperature_K constant_volume kT_eV n_discarded stride n_beads n_atoms".split()
    counts = (x.divisor for x, _ in section.results if split_per(x.unit)[1] == "molecule")
    return {name: getattr(frames, name) for name in own} | {
        "pressure_GPa": frames.pressure_GPa,
        "n_molecules": next(counts, None),
        "kinetic_heat_capacity": frames.momenta or FREE,
        "properties": ", ".join(frames.table.files),
        "committee": frames.committee_paths,
        "input": input_path and str(input_path),
        "models": [{"file": v, "sha256": k} for k, v in frames.table.models.items()],
        "reference": frames.reference_name,
        "reference_checked": frames.checked,
        "method": method,
        "order": section.results[0][1].order,
        "n_frames": len(frames.steps),
        "first_step": frames.steps[0],
        "last_step": frames.steps[-1],
        "n_members": frames.energies_eV.shape[1],
        "members": frames.potentials,
        "committee_unit": committee_unit,
        "notes": notes_on(frames),
        "outside_data": [departure.numbers() for departure in frames.departures],
        "potential": section.potential or None,
    }


def _numbers(observable: Observable, result: Reweighted, calibrated: bool | None) -> dict[str, Any]:
    """All numbers of one average."""
    # the spread over two committees has no Student distribution
    n_members = 0 if observable.committee == "independent" else result.n_members
    numbers = {
        **result.numbers(),
        **{name: getattr(result, name) for name in _OWN},
        **interval_for_json(result.model_error, n_members, calibrated),
        "members_sampling_error": result.members_statistical_error,
        "unit": observable.unit,
        "paired": observable.committee == "paired",
        "axes": result.origin.axes,
        "names": observable.names,
        "notes": result.notes + observable.note.splitlines(),
    }
    return numbers | (dict.fromkeys(_OF_MEMBERS) if numbers["members"] is None else {})


def report_of_every_state(file: str, observables: Sequence[str]) -> dict[str, Any]:
    """Averages at every temperature of a log, an i-PI input or a record."""
    kind = kind_of(file)
    if kind == "record":
        runs = read_records(file)
        kelvins = sorted({run.temperature_K for run in runs})
        return report_of(averages_of(runs, observables, at_K=kelvins))
    if kind not in ("LAMMPS", "GPUMD") and Path(file).suffix != ".xml":
        raise QuorumError(f"{file}: expected a log, i-PI input, record or averages in JSON")
    sections = averages_of(file, observables, each="temperature")
    notes = (note for x in sections for note in x.frames.notes)
    for note in dict.fromkeys(notes):
        if isinstance(note, LeftOutRuns):
            warn(f"{file}: {note} (an option of `quorum reweight`; plot its --json file)")
    return report_of(sections, each="temperature")


def is_report(path: PathLike) -> bool:
    """True for the name of a JSON file, also of a packed one."""
    return COMPRESSION_SUFFIX.sub("", str(path).lower()).endswith(".json")


def read_report(
    path: PathLike, expected: str = "what `quorum reweight --json` wrote", advice: str = SOURCE
) -> dict[str, Any]:
    """The JSON of a command, from a file in any encoding or compression."""
    try:
        return from_json(read_text(path, expected))
    except ValueError as error:
        if isinstance(error, QuorumError):
            raise
        raise QuorumError(f"{path}: is damaged ({error}); {advice}") from error


def sections_in(content: dict[str, Any], path: PathLike) -> list[dict[str, Any]]:
    """The sections in the JSON of any command, each with "inputs" and "observables"."""
    if content.get("temperatures") == [] and "reached" in content:
        raise QuorumError(f"{path}: holds no averages yet; resume `quorum learn`")
    content = _as_averages(content)
    if is_diagram(content):
        raise QuorumError(f"{path}: its diagram has no stable transition; give one that has")
    lists = (content.get(key) for key in ("temperatures", "pressures", "potentials"))
    sections = next(filter(None, lists), [content])
    is_list = isinstance(sections, list) and all(isinstance(x, dict) for x in sections)
    if not is_list or not all({"inputs", "observables"} <= x.keys() for x in sections):
        raise QuorumError(f"{path}: holds no averages; {SOURCE}")
    for number, entry in (pair for x in sections for pair in enumerate(x["observables"], 1)):
        if not isinstance(entry, dict) or not isinstance(entry.get("name"), str):
            raise QuorumError(f'{path}: average {number} has no "name"; {SOURCE}')
        if isinstance(mean := entry.get("mean"), str):
            raise QuorumError(f'{path}: "mean" is the text "{mean}", expected a number; {SOURCE}')
    if content.get("pressures"):
        return [x | {"inputs": x["inputs"] | {BY_PRESSURE: True}} for x in sections]
    return list(sections)


def _as_averages(content: dict[str, Any]) -> dict[str, Any]:
    """Give the JSON of another command the form of `quorum reweight`; keep that form."""

    def is_result(entry: Any) -> bool:
        return isinstance(entry, dict) and "sampling_error" in entry

    if is_diagram(content):
        entries = _list_transitions(content)
    elif is_result(content):  # of free-energy and curie
        entries = [content]
    else:  # of transport, whose released versions wrote "value" alone, and of pin
        entries = [
            {"name": name, "mean": entry.get("value"), **entry}
            for name, entry in content.items()
            if is_result(entry)
        ]
    if not entries:
        return content
    # the "temperature_K" of a melting point is no condition of it
    kelvin = entries[0].get("temperature_K") if "value" in entries[0] else None
    observables = [{"paired": False, **x, "members": x["members"] or None} for x in entries]
    return {"inputs": {"temperature_K": kelvin}, "observables": observables}


def is_diagram(content: Mapping[str, Any]) -> bool:
    """True for the JSON of `quorum phases`, and for a saved diagram."""
    return {"phases", "transitions"} <= content.keys()


def _list_transitions(content: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the stable transitions of a diagram; if it is verified, those at the level of DFT.

    Each is named by its two phases or by its kind, or by its whole title if that is not unique.
    """
    stable = [x for x in content["transitions"] if x["is_stable"] and x.get("dft", x)]
    names = [x["name"] if len(x["phases"]) == 2 else x["kind"] for x in stable]
    titles = [x.get("title") for x in stable]
    entries = []
    for k, entry in enumerate(stable):
        name = names[k]
        if names.count(name) > 1:
            numbered = f"{name} ({names[: k + 1].count(name)})"
            name = titles[k] if titles.count(titles[k]) == 1 else numbered
        entries.append(entry.get("dft", entry) | {"name": name})
    return entries


def result_in(section: Mapping[str, Any], entry: Mapping[str, Any], name: str) -> PlainResult:
    """A result from its entry in a section of JSON, under a new name."""
    inputs, mean = section["inputs"], np.array(entry["mean"], dtype=float)
    members = np.array(entry["members"] or [], dtype=float).reshape(-1, *mean.shape)
    # releases before `quorum combine` named the committee among the inputs only
    sources = entry.get("origin") or {
        "models": {model["sha256"]: model["file"] for model in inputs.get("models", ())},
        "potentials": inputs.get("members") or (),
        "runs": (),
    }
    origin = Origin(
        name,
        symbol(entry["unit"], paired=entry["paired"]),
        sources["models"],
        tuple(sources["potentials"]),
        tuple(sources["runs"]),
        tuple(entry.get("names", ())),
        tuple(entry.get("axes", ())),
        own_committee=len(members) not in (0, entry.get("n_members", len(members))),
    )
    keys = "sampling_error", "model_error", "model_error_noise"
    sampling, model, noise = (np.array(entry[key], dtype=float)[()] for key in keys)
    verdict, reasons = entry.get("verdict", "ok"), with_reasons(entry)["reason_details"]
    return PlainResult(mean[()], sampling, model, noise, members, verdict, reasons, origin)
