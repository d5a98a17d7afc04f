"""Locate a transition in runs, from their files to the result and its JSON."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from ...averages.expansion import upper_bound
from ...averages.origin import joined_origin
from ...averages.positions import Table
from ...averages.result import PlainResult
from ...base.arrays import Array
from ...base.checks import expect
from ...base.reasons import Detail, Kind, Reason, separate_details, verdict_of
from ...base.tables import PathLike
from ...base.unit_symbols import symbol
from ...errors import QuorumError
from ...observables import Trajectory
from ...runs.curves import PRESSURE, TEMPERATURE, PooledCurve
from ...runs.departures import reason_of
from ...runs.pool import check_pressure
from ...runs.run import Run
from ..per import Per
from ..reports import as_json, joined
from ..sections import as_runs, files_by_run, notes_on, trajectory_of_each
from ..trajectories import TrajectoryFiles
from .scan import Scan, only_part, scanned_in
from .search import Feature, Members, judge_phases, judge_sampling, members_at, search

# --------------------------------------------------------------------------------------------------
# A transition as a result, and its JSON.


@dataclass(frozen=True, eq=False)
class Transition(PlainResult):
    """The temperature in K or the pressure in GPa of a transition in one box.

    `mean` is NaN if the runs show none. Without overlap of the states around it, there is no model
    error.

    Attributes:
        n_atoms: size of the box, on which the position depends; None if the runs do not say it.
        next_states: temperatures or pressures at which the reasons advise to run, or to run longer.
        passes: how often runs or replicas went through the transition, towards larger values of the
            observable and back; None if they were not counted.
        half_width: of the window over which a peak was smoothed; 0 for a crossing.
        observable, observable_unit: the quantity whose curve has the transition.
        feature, level: "peak", "dip", "steepest", or "crossing" with its level.
        states: (S,) temperatures or pressures that were sampled.
        overlaps: (S − 1,) share of the exchanges with the next state that would be accepted.
        curve: (G, 3) temperature or pressure, the observable, and its sampling error. It has all
            `states`, and points between those that overlap.
        temperature_K, pressure_GPa: that of the two which all states share; else None.
        notes: remarks that do not change the verdict.
    """

    n_atoms: int | None
    next_states: tuple[float, ...]
    passes: tuple[int, int] | None
    half_width: float
    observable: str
    observable_unit: str
    feature: str
    level: float | None
    states: Array = field(repr=False)
    overlaps: Array = field(repr=False)
    curve: Array = field(repr=False)
    temperature_K: float | None
    pressure_GPa: float | None
    notes: list[str] = field(repr=False)
    details: tuple[str, ...] = field(default=(), repr=False)  # notes that only --verbose prints

    def __post_init__(self) -> None:
        super().__post_init__()
        separate_details(self)

    @property
    def model_error_bound(self) -> Any:
        """Upper bound of a model error that the runs do not resolve; right in 9 of 10 scans."""
        if not self.committee_size:
            return np.nan
        n_members = min(n for n in self.members.shape if n > 1)
        return upper_bound(np.std(self.members, ddof=1), self.model_error_noise, n_members)

    def __str__(self) -> str:
        box = f"a box of {self.n_atoms} atoms" if self.n_atoms else "this box"
        value = "not found" if np.isnan(self.mean) else self.with_errors()
        return f"{value}, {self.verdict} for {box}"


def report_of_transitions(transitions: Sequence[Transition], each: str | None) -> dict[str, Any]:
    """The content of `quorum reweight --locate --json`, which has the form of other averages."""
    by_state: dict[object, list[Transition]] = {}
    for transition in transitions:
        by_state.setdefault((transition.temperature_K, transition.pressure_GPa), []).append(
            transition
        )
    shared = "temperature_K", "pressure_GPa", "n_atoms", "states", "overlaps"
    reports = [
        {
            "inputs": {name: getattr(own[0], name) for name in shared},
            "observables": [*map(_numbers, own)],
        }
        for own in by_state.values()
    ]
    return dict(as_json(joined(reports, each)))


def _numbers(transition: Transition) -> dict[str, Any]:
    own = "feature level observable observable_unit passes half_width next_states notes".split()
    return {
        **transition.numbers(),
        **{name: getattr(transition, name) for name in own},
        "n_members": max(1, len(transition.members)),
        "curve": dict(zip(("at", "mean", "sampling_error"), transition.curve.T, strict=True)),
        "paired": False,
        "axes": (),
        "names": (),
    }


# --------------------------------------------------------------------------------------------------
# Locate a transition in runs, from their files to the result.

_OF_RUNS = Kind.OUTSIDE_DATA, Kind.BRIEFLY_OUTSIDE_DATA, Kind.RUNNING_AVERAGE  # hide all others


def locate(
    runs: PathLike | Sequence[Run],
    observable: str,
    what: str | float,
    *,
    part: str | int | None = None,
    **options: Any,
) -> Transition:
    """The temperature in K or the pressure in GPa of a transition that runs cross by themselves.

    Args:
        runs: a log or a record with runs at several temperatures or several pressures, or what
            `load_runs` returns with ``each="state"``.
        observable: as in `averages_of`.
        what: "peak", "dip", "steepest", or the level that the observable crosses, in its unit.
        part: for an observable with several numbers, the name or the place of one.
        options: `between`, the range of the runs to use, in K or in GPa;
            `trajectories`, `units`, `timestep_fs`, `reading`, `per_atom` and `per_molecule` of
            `averages_of`.

    Raises:
        QuorumError: as `averages_of`; also if the runs differ in both temperature and pressure or
            in neither, are biased, or were driven by a potential far from the members' mean.
    """
    parts = () if part is None else (part,)
    return transitions_of(runs, [observable], what, parts=parts, each=None, **options)[0]


def transitions_of(
    runs: PathLike | Sequence[Run],
    observables: Sequence[str],
    what: str | float,
    *,
    parts: Sequence[str | int] = (),
    each: str | None = None,
    between: Sequence[float] | None = None,
    trajectories: PathLike | Trajectory | TrajectoryFiles | Sequence[PathLike] = (),
    units: str | None = None,
    timestep_fs: float | None = None,
    reading: Mapping[str, Any] | None = None,
    per_atom: bool = False,
    per_molecule: str | int | None = None,
) -> list[Transition]:
    """`locate` for several observables and parts, and at `each` "pressure" or "temperature"."""
    feature, per = Feature.of(what), Per.of(per_atom, per_molecule)
    expect(each != "potential", "--each", each, "temperature or pressure beside --locate")
    if not observables:
        raise QuorumError("--locate: got no quantity to look at; name it with --observable")
    files, names = files_by_run(trajectories), [*dict.fromkeys(observables)]
    runs = as_runs(runs, each="state", all_replicas=not files)
    files = trajectory_of_each(runs, files)
    fixed = {"temperature": TEMPERATURE, "pressure": PRESSURE}.get(each or "")
    lines: dict[float, list[int]] = {}
    for k, run in enumerate(runs):
        if fixed is PRESSURE:
            check_pressure(run)
        lines.setdefault(fixed.of(run) if fixed else 0.0, []).append(k)
    transitions = []
    for _, numbers in sorted(lines.items()):
        numbers = _between(runs, numbers, between)
        own = [runs[k] for k in numbers], names, [files[k] for k in numbers] if files else ()
        scan = Scan(*own, units, per, {"reading": reading, "timestep_fs": timestep_fs})
        chosen: Sequence[str | int | None] = parts or [None]
        transitions += [_transition(scan, name, x, feature) for name in names for x in chosen]
    return transitions


def _between(runs: Sequence[Run], numbers: list[int], ends: Sequence[float] | None) -> list[int]:
    """The numbers of the runs whose temperature or pressure lies in a range."""
    if ends is None:
        return numbers
    expect(np.shape(ends) == (2,), "--between", ends, "two temperatures or two pressures")
    scanned = scanned_in([runs[k] for k in numbers])
    places = {k: scanned.of(runs[k]) for k in numbers}
    slack = 1e-4 * np.ptp([*places.values()])  # states are typed with fewer digits than they have
    inside = [k for k, x in places.items() if min(ends) - slack <= x <= max(ends) + slack]
    if len({places[k] for k in inside}) < 2:
        raise QuorumError(
            f"--between: got {min(ends):g} to {max(ends):g} {scanned.unit}, expected a range with "
            f"two or more of the states from {min(places.values()):g} to "
            f"{max(places.values()):g} {scanned.unit}"
        )
    return inside


def _transition(scan: Scan, name: str, part: str | int | None, feature: Feature) -> Transition:
    curves, scanned, first = scan.curves(name, part), scan.scanned, scan.runs[0]
    tables = [Table(curve) for curve in curves]
    found = search(scan, tables, feature)
    curve, root, members, passes = curves[found.stretch], found.root, Members(), None
    if root is not None:
        frames, observable = scan.observed(scan.stretches[found.stretch], name, root.x)
        average = frames.average(only_part(frames, observable, curve.part), method="cumulant")
        passes = judge_sampling(found, root, curve, average)
        members = members_at(found, root, curve, average)
    else:  # a run that left the data of its model may be the cause
        found.reasons += [*filter(None, (reason_of(x.departures, x.steps) for x in scan.runs))][:1]
    judge_phases(found)
    overruling = [reason for reason in found.reasons if reason.kind in _OF_RUNS]
    if not overruling and not min(passes or [0]):  # the advice to run longer would mislead
        overruling = [x for x in found.reasons if (x.kind, x.level) == (Kind.HYSTERESIS, "invalid")]
    reasons: list[Reason] = [*dict.fromkeys(overruling or found.reasons)]
    label = _label(curve, part)
    title = f"{feature.words} of {label}"
    if feature.level is not None:
        title = f"{label} crosses {feature.level:g}"
    origin = joined_origin([run.origin("", "") for run in scan.runs], title, scanned.unit)
    return Transition(
        found.x,
        found.error,
        *members,
        verdict_of(reasons),
        reasons,
        replace(origin, own_committee=members.positions.ndim > 1),
        n_atoms=first.n_atoms,
        next_states=() if overruling else tuple(sorted({*found.next_states})),
        passes=passes,
        half_width=root.condition.half_width if root else 0.0,
        observable=label,
        observable_unit=_unit(curve),
        feature=feature.kind,
        level=feature.level,
        states=scan.states,
        overlaps=scan.overlaps,
        curve=np.concatenate([*map(_points, tables)]),
        temperature_K=None if scanned is TEMPERATURE else first.temperature_K,
        pressure_GPa=None if scanned is PRESSURE else first.pressure_GPa,
        notes=_notes(scan, curve),
    )


def _label(curve: PooledCurve, part: str | int | None) -> str:
    """The name of the observable, with that of its part."""
    name, names = curve.observable.name, curve.observable.names
    return name if part is None else f"{name}[{names[curve.part] if names else curve.part}]"


def _unit(curve: PooledCurve) -> str:
    observable = curve.observable
    if units := next((axis.units for axis in observable.axes if axis.units), None):
        return units[curve.part]
    return symbol(observable.unit, paired=observable.committee == "paired")


def _points(table: Table) -> Array:
    """(G, 3) every other point of a table, with its sampling error."""
    errors = table.errors(np.eye(len(table.x))[::2])
    return np.column_stack([table.x[::2], table.values[::2], errors])


def _notes(scan: Scan, curve: PooledCurve) -> list[str]:
    observable = curve.observable
    own = [Detail(x) if x in observable.details else x for x in observable.note.splitlines()]
    of_runs = [
        note for run in scan.runs for note in notes_on(run) if note not in map(str, run.doubts)
    ]
    return [*dict.fromkeys([*own, *of_runs])]
