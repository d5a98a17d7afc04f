"""Series of averages for a figure, read from the output of `quorum reweight --json`."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from ..analysis.per import Per
from ..analysis.reports import BY_PRESSURE, read_report, sections_in
from ..analysis.section_list import name_among
from ..averages.result import error_or_bound, is_bound
from ..base.arrays import Array
from ..base.unit_symbols import split_per, symbol
from ..errors import QuorumError, few, warn
from ..observables import Axis
from ..runs.lammps.thermo_names import ALIASES
from ..runs.momenta import ADVICE, FREE
from ..runs.run import check_atoms
from . import plain
from .plotted import Averages, axes_of, by_unit, select_number
from .quantities import quantity

_LONGEST = 30  # most characters of a file name in a legend
_SITES = re.compile(",sites=[^,]*")  # an option of short-range order
_LISTED = 20  # most names in a message


def read_series(
    paths: Sequence[str],
    names: Sequence[str] = (),
    at: Sequence[float] = (),
    n_atoms: int | None = 0,
    momenta: bool = False,
    labels: Sequence[str] = (),
    computed: Mapping[str, dict[str, Any]] | None = None,
    parts: Sequence[str] = (),
    per_molecule: str | int | None = None,
) -> dict[str, Averages]:
    """Averages from what `quorum reweight --json` wrote, by "name / unit".

    Args:
        paths: files; each may hold several temperatures.
        names: observables to read; by default all that the files share.
        at: x of each average, in place of its temperature, or its pressure if a file has several.
        n_atoms: divisor of energies, volumes and heat capacities. 0 does not divide, and None takes
            the number of atoms of each run.
        momenta: add classical momenta to heat capacities: k_B/2 for each degree of freedom.
        labels: a label for each file, such as its potential. By default all files form one line;
            if two have the same x, their names tell them apart.
        computed: reports that take the place of the content of some of the files, by path.
        parts: named numbers that become single numbers, such as "Mo-Ta" or "Mo-Ta, shell 1".
        per_molecule: in place of `n_atoms`, the formula of the molecules or their number.
    """
    reports, owners = _read(paths, computed or {})
    is_divided = all(_is_per_atom(x) for x in reports)
    if momenta and not (n_atoms != 0 or per_molecule or is_divided):
        raise QuorumError("--atoms: got 0, expected their number (--with-momenta needs it)")
    if n_atoms != 0:
        reports = [_with_atoms(n_atoms, report) for report in reports]
    if divisor := Per.of(n_atoms != 0, per_molecule):
        reports = divisor.sections([(paths[k], x) for k, x in zip(owners, reports, strict=True)])
    inputs = [report["inputs"] for report in reports]
    if at and len(at) != len(reports):
        raise QuorumError(f"--at: got {len(at)} numbers for {len(reports)} averages")
    if labels and len(labels) != len(paths):
        raise QuorumError(f"--label: got {len(labels)} for {len(paths)} files, one for each")
    by_pressure = not at and any(run.get(BY_PRESSURE) for run in inputs)
    key = "pressure_GPa" if by_pressure else "temperature_K"
    places = np.array(at or [run.get(key) for run in inputs], dtype=float)
    if np.isnan(places).any():
        path = paths[owners[int(np.isnan(places).argmax())]]
        state = "pressure" if by_pressure else "temperature"
        raise QuorumError(f"{path}: its result is not at one {state}; give its x with --at")
    tags = [labels[k] for k in owners] if labels else _told_apart(places, owners, paths, inputs)
    order = np.argsort(places, kind="stable")
    places, sorted_tags = places[order], tuple(tags[k] for k in order)
    constant = {run.get("constant_volume") for run in inputs}
    fixed = {(True,): "V", (False,): "p"}.get(tuple(constant), "")
    tables = [{x["name"]: x for x in reports[k]["observables"]} for k in order]
    shared = set.intersection(*map(set, tables))  # each run may have its own file of sites
    tables = [{n if n in shared else _SITES.sub("", n): x for n, x in t.items()} for t in tables]
    if not set.intersection(*map(set, tables)):  # of several programs, which name them otherwise
        tables = [{ALIASES.get(name, name): x for name, x in table.items()} for table in tables]
    series: dict[str, Averages] = {}
    for name in _chosen(names, tables):
        data = _averages(name, [table[name] for table in tables], places, sorted_tags)
        entry, label = tables[0][name], name
        unit, per = split_per(symbol(entry["unit"], paired=entry["paired"]))
        if momenta and per and unit.startswith("k_B"):
            label = f"{name} with momenta"
            data = _add_momenta(data, [inputs[k] for k in order], _size(per, inputs))
        # a reader expects 3 k_B per atom of a crystal: say that the kinetic half is left out
        part = fixed if label != name else rf"{fixed or '{}'}^\mathrm{{pot}}"
        data = replace(data, label=quantity(name, unit, per, part), by_pressure=by_pressure)
        unit = f"{unit} per {per}" if per else unit
        if data.axes and data.axes[-1].units and not parts:
            series |= {f"{label}: {key}": number for key, number in by_unit(data).items()}
        else:
            series[f"{label} / {unit}" if unit else label] = data
    return _picked(series, parts) if parts else series


def _picked(series: dict[str, Averages], parts: Sequence[str]) -> dict[str, Averages]:
    """The series with a single number for each of `parts`, in place of all named numbers."""
    picked = {key: data for key, data in series.items() if not data.names}
    named = [(key, data, k) for key, data in series.items() for k in range(len(data.names))]
    for part in parts:
        wanted = {word.strip() for word in part.split(",")}
        reverse = {"-".join(word.split("-")[::-1]) for word in wanted}  # Nb-Mo for Mo-Nb
        for words in (wanted, reverse):
            if matches := [
                (key, x, k) for key, x, k in named if words <= {*x.names[k].split(", ")}
            ]:
                break
        else:
            names = dict.fromkeys(word for _, x, k in named for word in x.names[k].split(", "))
            if not names:
                raise QuorumError(f"--part: got {part}, but no observable has parts; leave it out")
            listed = ", ".join([*names][:_LISTED]) + (", …" if len(names) > _LISTED else "")
            raise QuorumError(f"--part: got {part}, expected names among {listed}")
        picked |= {f"{key}: {data.names[k]}": select_number(data, k) for key, data, k in matches}
    return picked


def _read(
    paths: Sequence[str], computed: Mapping[str, dict[str, Any]]
) -> tuple[list[dict[str, Any]], list[int]]:
    """All reports in the files, and for each the index of its file."""
    reports: list[dict[str, Any]] = []
    owners: list[int] = []
    for number, path in enumerate(paths):
        reports += sections_in(computed.get(path) or read_report(path), path)
        owners += [number] * (len(reports) - len(owners))
    return reports, owners


def _is_per_atom(report: dict[str, Any]) -> bool:
    """Return whether the averages of a report are per atom or per molecule already."""
    return any(split_per(entry["unit"])[1] for entry in report["observables"])


def _with_atoms(given: int | None, report: dict[str, Any]) -> dict[str, Any]:
    """A report that says its number of atoms; None takes that of its run."""
    run = report["inputs"]
    known, path = run.get("n_atoms"), run.get("properties", "").partition(",")[0]
    if given is not None:
        check_atoms(given, known, path)
    elif known is None:
        raise QuorumError(f"{path}: does not say how many atoms it has; give --atoms")
    return report | {"inputs": run | {"n_atoms": given or known}}


def _add_momenta(data: Averages, inputs: Sequence[dict[str, Any]], n_atoms: float) -> Averages:
    """Add the momenta of each run to the heat capacity of `n_atoms` of its atoms."""
    momenta_kB = np.array([run.get("kinetic_heat_capacity", FREE) for run in inputs], dtype=float)
    added_kB, errors_kB = n_atoms * momenta_kB.T
    if np.isnan(added_kB).any():
        path = inputs[int(np.isnan(added_kB).argmax())]["properties"]
        raise QuorumError(
            f"--with-momenta: {path} does not show the degrees of freedom of its atoms, which are "
            f"not free points; leave it out, or {ADVICE}"
        )
    return replace(
        data,
        mean=data.mean + added_kB,
        sampling=np.hypot(data.sampling, errors_kB),
        members=data.members + added_kB[:, None],
    )


def _size(per: str, inputs: Sequence[dict[str, Any]]) -> float:
    """The number of atoms whose momenta belong to a heat capacity per atom or per molecule."""
    if per == "atom":
        return 1.0
    sizes = {(run.get("n_atoms") or 0) / (run.get("n_molecules") or np.inf) for run in inputs}
    if len(sizes) > 1 or 0 in sizes:
        raise QuorumError(
            "--with-momenta: the runs do not say one number of atoms for each molecule; leave it "
            "out, or give --atoms in place of --per-molecule"
        )
    return float(sizes.pop())


def _chosen(names: Sequence[str], tables: Sequence[dict[str, Any]]) -> list[str]:
    """Names of the observables to draw: those asked for, or all shared ones."""
    common = {n: x for n, x in tables[0].items() if all(n in table for table in tables)}
    chosen = [name for asked in names if (name := name_among(asked, [*common]))]
    for asked in names:
        if name_among(asked, [*common]) is None:
            raise QuorumError(f"{asked}: not in all files; there are {', '.join(common)}")
    if not common:
        raise QuorumError("the files have no observable in common; choose one with --observable")
    if not names and (lacking := {x for table in tables for x in table} - common.keys()):
        warn(f"left out: {few(sorted(lacking))}, which some of the files lack")
    return chosen or [x for x in common if " along " not in x]  # these are of `quorum transport`


def _told_apart(
    places: Array, owners: Sequence[int], paths: Sequence[str], inputs: Sequence[dict[str, Any]]
) -> list[str]:
    """A label for each average: its potential, or its file if two files have the same x."""
    if any(run.get("potential") for run in inputs):
        return [plain(run.get("potential") or "") for run in inputs]
    if len({*zip(places, owners, strict=True)}) == len({*places}):
        return [""] * len(places)
    runs = [run.get("properties", "") for run in inputs]
    files = runs if len({*runs}) == len({*owners}) else [paths[k] for k in owners]
    parts = [Path(file).parts for file in files]
    while all(parts) and len({path[0] for path in parts}) == 1:
        parts = [path[1:] for path in parts]
    while all(parts) and len({path[-1] for path in parts}) == 1:
        parts = [path[:-1] for path in parts]
    names = ["/".join(path) for path in parts]
    half = _LONGEST // 2
    short = [x if len(x) <= _LONGEST else f"{x[:half]}…{x[-half:]}" for x in names]
    return [plain(name) for name in short]


def _averages(
    name: str, entries: Sequence[dict[str, Any]], places: Array, labels: tuple[str, ...]
) -> Averages:
    def column(key: str) -> Array:
        rows = [np.nan if entry[key] is None else entry[key] for entry in entries]
        return np.array([np.broadcast_to(np.array(x, float), shape) for x in rows])  # null is NaN

    kinds = [(entry["unit"], entry.get("axes"), np.shape(entry["mean"])) for entry in entries]
    if any(kind != kinds[0] for kind in kinds):
        raise QuorumError(f"{name}: has other units or names in one of the files; draw them apart")
    shape = kinds[0][2]
    mean = column("mean")
    model, bounds = np.full_like(mean, np.nan), None
    if any(entry["members"] is not None for entry in entries):
        model = column("model_error")
        known = "model_error_bound" in entries[0]
        bound = column("model_error_bound" if known else "model_error_noise")
        model = np.where(np.isnan(model) & np.isfinite(bound), 0.0, model)  # null beside a bound
        bounds, model = is_bound(model), error_or_bound(model, bound)
    counts = [len(entry["members"] or ()) for entry in entries]
    sizes = {pair for pair in zip(labels, counts, strict=True) if pair[1]}  # others are gaps
    if len(sizes) > len({label for label, _ in sizes}):
        raise QuorumError(
            f"{name}: has another number of members in one of the files; give each committee its "
            "own --label"
        )
    members = np.full((len(mean), max(counts), *mean.shape[1:]), np.nan)
    for row, entry, count in zip(members, entries, counts, strict=True):
        row[:count] = entry["members"] or row[:0]
    return Averages(
        places,
        mean,
        column("sampling_error"),
        model,
        members,
        axes_of([Axis(**axis) for axis in entries[0].get("axes", ())], shape),
        tuple(entries[0].get("names", ())),
        verdicts=tuple(entry.get("verdict", "") for entry in entries),
        labels=labels,
        bounds=bounds,
    )


def doubts(series: dict[str, Averages], against: str) -> list[str]:
    """A sentence for each observable with averages that are not ok; its parts share one."""
    name, _, unit = against.partition(" / ")
    sentences = []
    for label, data in series.items():
        where: dict[str, list[str]] = {}
        owners = data.labels if len({*data.labels}) > 1 else [""] * len(data.x)
        for x, verdict, owner in zip(data.x, data.verdicts, owners, strict=False):
            if verdict not in ("", "ok"):
                words = f"{verdict} for {owner}" if owner else verdict
                where.setdefault(words, []).append(f"{x:g}")
        texts = [f"{verdict} at {name} = {', '.join(x)} {unit}" for verdict, x in where.items()]
        if texts:
            text = "; ".join(map(str.rstrip, texts))
            sentences.append(f"{label.partition(': ')[0]}: {text}; `quorum reweight` says why")
    return list(dict.fromkeys(sentences))


def as_text(series: dict[str, Averages], against: str) -> str:
    """The numbers of a figure as a table; a comment above a row holds its label and verdict."""
    lines = []
    for label, data in series.items():
        n, size = len(data.x), data.mean[0].size
        numbers = [x.reshape(n, size) for x in (data.mean, data.sampling, data.model)]
        numbers += [x.reshape(n, size) for x in np.moveaxis(data.members, 1, 0)]
        columns = np.stack(numbers, axis=-1)  # (n, size, columns)
        pairs = zip(data.labels or [""] * n, data.verdicts or [""] * n, strict=True)
        remarks = [", ".join(filter(None, pair)) for pair in pairs]
        if data.is_curve:
            along = data.axes[-1]
            places = np.array(along.values, dtype=float)
            unit = f" / {along.unit}" if along.unit else ""
            for x, rows, remark in zip(data.x, columns, remarks, strict=True):
                for title, part in zip(data.titles, np.split(rows, len(data.titles)), strict=True):
                    head = [label, title, f"{against} = {x:g}" if against else "", remark]
                    lines += _block(head, f"{along.name}{unit}", places, part, [""] * len(part))
            continue
        for k, name in enumerate(data.names or [""]):
            head = [": ".join(filter(None, [label, name]))]
            lines += _block(head, against, data.x, columns[:, k], remarks)
    return "\n".join(lines)


def _block(
    head: Sequence[str], against: str, x: Array, columns: Array, remarks: Sequence[str]
) -> list[str]:
    """The lines of one table, ending with an empty line."""
    lines = ["# " + ", ".join(filter(None, head))]
    lines.append(f"# {against}, mean, ± sampling, ± model (or its bound), members")
    for row, remark in zip(np.column_stack([x, columns]), remarks, strict=True):
        if remark:
            lines.append(f"# next row: {remark}")
        lines.append(" ".join(f"{x:.8g}" for x in row))
    return [*lines, ""]
