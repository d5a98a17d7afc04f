"""Averages of one or several runs, as `quorum reweight --json` wrote them, for a figure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace
from itertools import product
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ..arrays import Array
from ..errors import QuorumError
from ..files import read_json
from ..observables import Axis
from ..runs.lammps_script import ALIASES
from ..runs.run import check_atoms
from . import plain, symbol
from .quantities import quantity

_PER_ATOM = ("eV", "meV", "Ha", "kJ/mol", "kcal/mol", "Å³", "k_B")  # of what grows with the system
_MOMENTA_KB = 1.5  # heat capacity of an atom's momenta
_SOURCE = "give what `quorum reweight --json` wrote"
_LONGEST = 30  # letters of a file in the legend


@dataclass(frozen=True)
class Averages:
    """One observable at n temperatures, or whatever `x` is, in the order of `x`.

    Numbers with names, as the order of each pair of elements, and curves have further dimensions.
    """

    x: Array  # (n,)
    mean: Array  # (n, …)
    sampling: Array  # (n, …)
    model: Array  # (n, …) or its bound where the run does not resolve it; NaN if not known
    members: Array  # (n, K, …), K = 0 without a committee, NaN of fewer members than K
    axes: tuple[Axis, ...] = ()  # of the further dimensions
    names: tuple[str, ...] = ()  # of all numbers at one x; none of curves
    label: str = ""  # of the axis, with symbol and unit; the name of the observable if empty
    verdicts: tuple[str, ...] = ()  # at each x, if known
    labels: tuple[str, ...] = ()  # at each x, of the potential or run; those of one are joined
    bounds: NDArray[np.bool_] | None = (
        None  # (n, …) whether `model` is the bound; False if left out
    )

    @property
    def at_most(self) -> NDArray[np.bool_]:
        """`bounds`, of all numbers."""
        return np.zeros(self.mean.shape, dtype=bool) if self.bounds is None else self.bounds

    @property
    def is_curve(self) -> bool:
        """True if the last axis has numbers, as r in g(r)."""
        return bool(self.axes) and not self.names

    @property
    def titles(self) -> list[str]:
        """Titles of the panels, as "shell 2"; a single panel has none."""
        return [", ".join(one) for one in product(*(axis.labels for axis in self.axes[:-1]))]


def read_series(
    paths: Sequence[str],
    names: Sequence[str] = (),
    at: Sequence[float] = (),
    n_atoms: int | None = 0,
    momenta: bool = False,
    labels: Sequence[str] = (),
) -> dict[str, Averages]:
    """Averages from what `quorum reweight --json` wrote, by "name / unit".

    Args:
        paths: files; each may hold several temperatures.
        names: observables; if there are none, all single numbers, or else those with names, or else
            curves.
        at: what belongs to each average instead of its temperature.
        n_atoms: divide energies, volumes and heat capacities by this, unless it is 0; None stands
            for the number in each run.
        momenta: add the 3/2 k_B of an atom's classical momenta to heat capacities.
        labels: what each file stands for, as a potential. Without them all files are of one, unless
            two have the same x: then their names tell them apart.
    """
    reports, owners = _read(paths)
    inputs = [report["inputs"] for report in reports]
    if at and len(at) != len(reports):
        raise QuorumError(f"--at: got {len(at)} numbers for {len(reports)} averages")
    if labels and len(labels) != len(paths):
        raise QuorumError(f"--label: got {len(labels)} for {len(paths)} files, one for each")
    places = np.array(at or [one["temperature_K"] for one in inputs], dtype=float)
    owned = [labels[k] for k in owners] if labels else _told_apart(places, owners, paths, inputs)
    order = np.argsort(places, kind="stable")
    places, own = places[order], tuple(owned[k] for k in order)
    counts = _atoms(n_atoms, [inputs[k] for k in order])
    constant = {one.get("constant_volume") for one in inputs}
    fixed = {(True,): "V", (False,): "p"}.get(tuple(constant), "")
    tables = [{x["name"]: x for x in reports[k]["observables"]} for k in order]
    if not set.intersection(*map(set, tables)):  # of several programs, which name them otherwise
        tables = [{ALIASES.get(name, name): x for name, x in table.items()} for table in tables]
    found = {}
    for name in _chosen(names, tables):
        one = _averages(name, [table[name] for table in tables], places, own)
        about, label = tables[0][name], name
        unit = symbol(about["unit"], paired=about["paired"])
        grows = unit in _PER_ATOM or name == "volume"  # of i-PI in atomic units
        per = "atom" if counts is not None and grows and "per_atom" not in name else ""
        if per and counts is not None:
            one = _divided(one, counts)
        if per and momenta and unit.startswith("k_B"):
            label = f"{name} with momenta"
            one = replace(one, mean=one.mean + _MOMENTA_KB, members=one.members + _MOMENTA_KB)
        # a reader expects 3 k_B per atom of a crystal: say that the kinetic half is left out
        part = fixed if label != name else rf"{fixed or '{}'}^\mathrm{{pot}}"
        one = replace(one, label=quantity(name, unit, per, part))
        unit = f"{unit} per atom" if per else unit
        found[f"{label} / {unit}" if unit else label] = one
    return found


def _read(paths: Sequence[str]) -> tuple[list[dict[str, Any]], list[int]]:
    """All reports in the files, and the number of the file of each."""
    reports: list[dict[str, Any]] = []
    owners: list[int] = []
    for number, path in enumerate(paths):
        content = _averages_in(read_json(path, _SOURCE))
        parts = (content.get(name) for name in ("temperatures", "potentials"))
        reports += next(filter(None, parts), [content])
        owners += [number] * (len(reports) - len(owners))
        if not all("observables" in one for one in reports):
            raise QuorumError(f"{path}: holds no averages; {_SOURCE}")
    return reports, owners


def _atoms(given: int | None, inputs: Sequence[dict[str, Any]]) -> Array | None:
    """The number of atoms of each run; None where nothing is to be divided by it."""
    if given == 0:
        return None
    for one in inputs:
        known, path = one.get("n_atoms"), one.get("properties", "").partition(",")[0]
        if given is not None:
            check_atoms(given, known, path)
        elif known is None:
            raise QuorumError(f"{path}: does not say how many atoms it has; give --atoms")
    return np.array([given or one["n_atoms"] for one in inputs], dtype=float)


def _chosen(names: Sequence[str], tables: Sequence[dict[str, Any]]) -> list[str]:
    """Observables that all files have, by the names that were asked for or of one kind."""
    common = {n: x for n, x in tables[0].items() if all(n in table for table in tables)}
    chosen = [name if name in common else ALIASES.get(name, name) for name in names]
    for asked, name in zip(names, chosen, strict=True):
        if name not in common:
            raise QuorumError(f"{asked}: not in all files; there are {', '.join(common)}")
    if not common:
        raise QuorumError("the files have no observable in common; choose one with --observable")
    numbers = [name for name, one in common.items() if np.ndim(one["mean"]) == 0]
    return chosen or numbers or [n for n, x in common.items() if x.get("names")] or [*common]


def _divided(one: Averages, counts: Array) -> Averages:
    """Averages over a number for each x."""

    def over(values: Array) -> Array:
        return values / counts.reshape(-1, *[1] * (values.ndim - 1))

    return replace(
        one,
        mean=over(one.mean),
        sampling=over(one.sampling),
        model=over(one.model),
        members=over(one.members),
    )


def _averages_in(report: dict[str, Any]) -> dict[str, Any]:
    """A report of averages; one is made of what `quorum transport --json` wrote."""
    values = {k: x for k, x in report.items() if isinstance(x, dict) and "sampling_error" in x}
    if not values:
        return report
    return {
        "inputs": {"temperature_K": next(iter(values.values())).get("temperature_K")},
        "observables": [
            {"name": name, "paired": False, "mean": one["value"], **one}
            | {"members": one["members"] or None}
            for name, one in values.items()
            if " along " not in name
        ],
    }


def _told_apart(
    places: Array, owners: Sequence[int], paths: Sequence[str], inputs: Sequence[dict[str, Any]]
) -> list[str]:
    """The potential or, where two files have an average at one place, the file of each average."""
    if any(one.get("potential") for one in inputs):
        return [plain(one.get("potential") or "") for one in inputs]
    if len({*zip(places, owners, strict=True)}) == len({*places}):
        return [""] * len(places)
    runs = [one.get("properties", "") for one in inputs]
    files = runs if len({*runs}) == len({*owners}) else [paths[k] for k in owners]
    parts = [Path(file).parts for file in files]
    while all(parts) and len({one[0] for one in parts}) == 1:
        parts = [one[1:] for one in parts]
    while all(parts) and len({one[-1] for one in parts}) == 1:
        parts = [one[:-1] for one in parts]
    names = ["/".join(one) for one in parts]
    half = _LONGEST // 2
    short = [x if len(x) <= _LONGEST else f"{x[:half]}…{x[-half:]}" for x in names]
    return [plain(name) for name in short]


def _averages(
    name: str, entries: Sequence[dict[str, Any]], places: Array, labels: tuple[str, ...]
) -> Averages:
    def column(key: str) -> Array:
        rows = [np.nan if one[key] is None else one[key] for one in entries]
        return np.array([np.broadcast_to(np.array(x, float), shape) for x in rows])  # null is NaN

    kinds = [(one["unit"], one.get("axes"), np.shape(one["mean"])) for one in entries]
    if any(one != kinds[0] for one in kinds):
        raise QuorumError(f"{name}: has other units or names in one of the files; draw them apart")
    shape = kinds[0][2]
    mean = column("mean")
    model, bounds = np.full_like(mean, np.nan), None
    if any(one["members"] is not None for one in entries):
        model = column("model_error")
        known = "model_error_bound" in entries[0]
        bound = column("model_error_bound" if known else "model_error_noise")
        bounds = np.isfinite(bound) & ~(model > 0)
        model = np.where(bounds, bound, model)
    counts = [len(one["members"] or ()) for one in entries]
    sizes = {pair for pair in zip(labels, counts, strict=True) if pair[1]}  # others are gaps
    if len(sizes) > len({label for label, _ in sizes}):
        raise QuorumError(
            f"{name}: has another number of members in one of the files; give each committee its "
            "own --label"
        )
    members = np.full((len(mean), max(counts), *mean.shape[1:]), np.nan)
    for row, one, count in zip(members, entries, counts, strict=True):
        row[:count] = one["members"] or row[:0]
    return Averages(
        places,
        mean,
        column("sampling_error"),
        model,
        members,
        axes_of([Axis(**axis) for axis in entries[0].get("axes", ())], shape),
        tuple(entries[0].get("names", ())),
        verdicts=tuple(one.get("verdict", "") for one in entries),
        labels=labels,
        bounds=bounds,
    )


def doubts(series: dict[str, Averages], against: str) -> list[str]:
    """A sentence for each observable with averages that are not ok."""
    name, _, unit = against.partition(" / ")
    sentences = []
    for label, one in series.items():
        where: dict[str, list[str]] = {}
        for x, verdict in zip(one.x, one.verdicts, strict=False):
            if verdict not in ("", "ok"):
                where.setdefault(verdict, []).append(f"{x:g}")
        texts = [f"{verdict} at {name} = {', '.join(x)} {unit}" for verdict, x in where.items()]
        if texts:
            text = "; ".join(map(str.rstrip, texts))
            sentences.append(f"{label}: {text}; `quorum reweight` says why")
    return sentences


def axes_of(axes: Sequence[Axis], shape: Sequence[int]) -> tuple[Axis, ...]:
    """Axes of an array, or its components where it has none."""
    return tuple(axes) or tuple(Axis("component", "", (*range(1, n + 1),)) for n in shape)


def as_text(series: dict[str, Averages], against: str) -> str:
    """The numbers of a figure as columns; a verdict stands behind its row as a comment."""
    lines = []
    for label, one in series.items():
        n, size = len(one.x), one.mean[0].size
        numbers = [x.reshape(n, size) for x in (one.mean, one.sampling, one.model)]
        numbers += [x.reshape(n, size) for x in np.moveaxis(one.members, 1, 0)]
        columns = np.stack(numbers, axis=-1)  # (n, size, columns)
        pairs = zip(one.labels or [""] * n, one.verdicts or [""] * n, strict=True)
        remarks = [", ".join(filter(None, pair)) for pair in pairs]
        if one.is_curve:
            along = one.axes[-1]
            places, unit = (
                np.array(along.values, dtype=float),
                f" / {along.unit}" * bool(along.unit),
            )
            for x, rows, remark in zip(one.x, columns, remarks, strict=True):
                for title, part in zip(one.titles, np.split(rows, len(one.titles)), strict=True):
                    head = [label, title, f"{against} = {x:g}" * bool(against), remark]
                    lines += _block(head, f"{along.name}{unit}", places, part, [""] * len(part))
            continue
        for k, name in enumerate(one.names or [""]):
            head = [": ".join(filter(None, [label, name]))]
            lines += _block(head, against, one.x, columns[:, k], remarks)
    return "\n".join(lines)


def _block(
    head: Sequence[str], against: str, x: Array, columns: Array, remarks: Sequence[str]
) -> list[str]:
    """One table, and an empty line."""
    lines = ["# " + ", ".join(filter(None, head))]
    lines.append(f"# {against}, mean, ± sampling, ± model (or its bound), members")
    for row, remark in zip(np.column_stack([x, columns]), remarks, strict=True):
        lines.append(" ".join(f"{x:.8g}" for x in row) + f"  # {remark}" * bool(remark))
    return [*lines, ""]
