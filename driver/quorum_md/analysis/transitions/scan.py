"""Runs along one line of temperature or pressure, in stretches whose states overlap."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np

from ...averages.ensemble import reference_energies
from ...averages.positions import overlap_of
from ...base.arrays import Array
from ...base.checks import nearest
from ...errors import QuorumError
from ...runs.columns import Observable
from ...runs.curves import PRESSURE, TEMPERATURE, PooledCurve, Scanned
from ...runs.overlaps import Group
from ...runs.pool import check_pool, pool_group, pooled_order
from ...runs.run import Run
from ..named_frames import add_named_motions
from ..per import Per
from ..sections import observables_of
from ..trajectories import TrajectoryFiles, TrajectoryObservables, along_trajectories

LEAST_OVERLAP = 0.05  # expected acceptance of exchanges between neighbours
_GOOD_DISTANCE = 1.5  # of the mean enthalpies of neighbours, in their σ: an overlap of 30 %
_MOST_NEW = 6  # states that are advised for one gap
_OTHER_DRIVER_KT = 1.0  # largest fluctuation of the members' mean against the driving potential


class Gap(NamedTuple):
    """Two neighbouring states that do not overlap."""

    low: float
    high: float
    overlap: float
    between: tuple[float, ...]  # states that would close it


@dataclass(frozen=True)
class Stretch:
    """Runs whose states overlap, in the order of `pool.pooled`."""

    runs: Sequence[Run]
    along: TrajectoryObservables | None
    states: Array  # (S,)


class Scan:
    """Runs of one system that differ in temperature or in pressure.

    Args:
        names: the observables, of which some may need the `files`, a list for each run.
        units, per: as in `averages_of`.
        options: `reading` and `timestep_fs` of `along_trajectories`.
    """

    def __init__(
        self,
        runs: Sequence[Run],
        names: Sequence[str],
        files: TrajectoryFiles,
        units: str | None,
        per: Per | None,
        options: Mapping[str, Any],
    ) -> None:
        self.scanned = scanned_in(runs)
        _check_runs(runs, self.scanned)
        order = pooled_order(runs)
        self.runs, self._units, self._per = [runs[k] for k in order], units, per
        places = np.array([self.scanned.of(run) for run in self.runs])
        self.states = np.unique(places)
        conjugates = [
            np.concatenate([self.scanned.conjugate(self.runs[k]) for k in np.where(places == x)[0]])
            for x in self.states
        ]
        self.overlaps = np.array([overlap_of(*pair) for pair in pairwise(conjugates)])
        cuts = np.flatnonzero(self.overlaps < LEAST_OVERLAP)
        self.gaps = [self._gap(k, *conjugates[k : k + 2]) for k in cuts.tolist()]
        self.stretches = []
        for states in np.split(self.states, cuts + 1):
            numbers = [order[k] for k in np.flatnonzero(np.isin(places, states))]
            own, paths = [runs[k] for k in numbers], [files[k] for k in numbers] if files else ()
            along = along_trajectories(own, names, paths, **options)
            own = along.runs if along else [*map(add_named_motions, own)]
            self.stretches.append(Stretch(own, along, states))

    def _gap(self, k: int, lower: Array, upper: Array) -> Gap:
        width = (lower.std() + upper.std()) / 2
        distance = (upper.mean() - lower.mean()) / width if width else 0.0
        n_new = int(np.clip(math.ceil(distance / _GOOD_DISTANCE) - 1, 1, _MOST_NEW))
        low, high = map(float, self.states[k : k + 2])
        spaced = np.geomspace if self.scanned is TEMPERATURE else np.linspace
        between = tidy(spaced(low, high, n_new + 2)[1:-1], (high - low) / (n_new + 1))
        return Gap(low, high, float(self.overlaps[k]), between)

    def beyond(self, is_above: bool) -> tuple[float, ...]:
        """Two more states above or below all others."""
        inner, last = self.states[-2:] if is_above else self.states[1::-1]
        if gap := next((x for x in self.gaps if {x.low, x.high} == {inner, last}), None):
            inner = gap.between[-1 if is_above else 0]
        steps = np.array([1, 2])
        if self.scanned is TEMPERATURE:
            return tidy(last * (last / inner) ** steps, abs(last - inner))
        return tidy(last + (last - inner) * steps, abs(last - inner))

    def observed(self, stretch: Stretch, name: str, x: float) -> tuple[Run, Observable]:
        """An observable with the frames of a stretch, weighted for a temperature or pressure."""
        kelvin, pressure_bar = self.scanned.state(x, self.runs[0])
        pressure_bar = pressure_bar if self.scanned is PRESSURE else None
        group = Group(range(len(stretch.runs)))  # two phases at a state are judged as hysteresis
        if stretch.along is not None and name in stretch.along:
            chosen = [stretch.along.pooled(name, kelvin, pressure_bar, group)]
        else:
            frames = pool_group(stretch.runs, group, kelvin, pressure_bar)
            chosen = observables_of(frames, None, kelvin, [name], self._units)
        if len(chosen) > 1:
            raise QuorumError(
                f"--observable {name}: has {len(chosen)} columns, expected one; name it, as "
                f"{chosen[0][1].name}"
            )
        ((frames, observable),) = chosen
        if self._per:
            (count,) = self._per.counts([(frames.table.path, frames.n_atoms)])
            observable = self._per.observable(observable, count)
        return frames, observable

    def curves(self, name: str, part: str | int | None) -> list[PooledCurve]:
        """One number of an observable in each stretch."""
        curves = []
        for stretch in self.stretches:
            frames, observable = self.observed(stretch, name, stretch.states[0])
            place = _place_of(part, frames, observable)
            curves.append(PooledCurve(frames, observable, place, self.scanned, stretch.states))
        return curves


def only_part(frames: Run, observable: Observable, place: int) -> Observable:
    """One number of an observable, unless all of them follow from the same fluctuations."""
    if frames.fluctuation(observable.name):
        return observable
    leading = observable.values.shape[: 2 if observable.committee else 1]
    return replace(observable, values=observable.values.reshape(*leading, -1)[..., place], axes=())


def scanned_in(runs: Sequence[Run]) -> Scanned:
    """The variable in which runs differ; raises `QuorumError` unless there is exactly one."""
    varied = [x for x in (TEMPERATURE, PRESSURE) if len({*map(x.of, runs)}) > 1]
    where = runs[0].table.path
    if len(varied) > 1:
        raise QuorumError(
            f"{where}: its runs differ in temperature and in pressure, expected one of the two; "
            "give --each pressure for a temperature at each pressure, or --each temperature"
        )
    if not varied:
        raise QuorumError(
            f"{where}: has one state to locate a transition in, expected several temperatures or "
            "pressures; add runs with --pool, or widen --between"
        )
    return varied[0]


def _check_runs(runs: Sequence[Run], scanned: Scanned) -> None:
    for run in runs:
        if run.weights is not None:
            raise QuorumError(
                f"{run.table.path}: its frames are weighted, expected plain runs to locate a "
                "transition in; leave out --bias"
            )
    check_pool(runs, scanned is PRESSURE)
    for run in runs:
        driving_eV = reference_energies(run.energies_eV, run.reference)
        distance = np.std(run.energies_eV.mean(axis=1) - driving_eV) / run.kT_eV
        if distance > _OTHER_DRIVER_KT:
            raise QuorumError(
                f"{run.table.path}: was driven by {run.reference_name}, {distance:.2g} kT from the "
                f"mean of the members, expected at most {_OTHER_DRIVER_KT:g} kT; run with the mean"
            )


def _place_of(part: str | int | None, frames: Run, observable: Observable) -> int:
    """The place of a number of an observable, from its name or its index."""
    names, size = observable.names, math.prod(len(axis.values) for axis in observable.axes)
    if not frames.fluctuation(observable.name):
        size = math.prod(observable.values.shape[2 if observable.committee else 1 :])
    if part is None and size == 1:
        return 0
    if part is None:
        raise QuorumError(
            f"--observable {observable.name}: has {size} numbers, expected one; choose it, as with "
            f"--part {names[0] if names else 0!r}"
        )
    if str(part) in names:
        return names.index(str(part))
    if str(part).isdecimal() and int(part) < size:
        return int(part)
    others = nearest(str(part), names) if names else f"expected 0 to {size - 1}"
    raise QuorumError(f"--part: {observable.name} has no part {part!r}; {others}")


def tidy(places: Array | Sequence[float], spacing: float) -> tuple[float, ...]:
    """Temperatures or pressures, rounded to a tenth of their spacing or less."""
    decimals = 1 - math.floor(math.log10(spacing))
    return tuple(round(float(x), decimals) for x in places)
