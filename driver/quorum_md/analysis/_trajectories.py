"""Observables that are computed from the positions in the trajectories of runs."""

from __future__ import annotations

import inspect
import re
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from dataclasses import replace
from typing import Any

import numpy as np

from ..errors import QuorumError
from ..observables import (
    MOVING,
    RECIPES,
    ObservableRequest,
    Series,
    Trajectory,
    compute_many,
    parse,
)
from ..runs.pool import pooled, pooled_order
from ..runs.run import Observable, Run
from ..tables import PathLike
from ._same_run import Watched, check_same_run
from ._thermostats import slowed

TrajectoryFiles = Sequence[Sequence[PathLike | Trajectory]]  # for each run, a file per bead
_Adapter = Callable[[Run, Observable], tuple[Run, Observable]]


class TrajectoryObservables:
    """Observables that are computed from the trajectories of runs, in the frames with positions.

    `names` are keys of `observables.RECIPES`, or functions. Each run has one trajectory, with a
    file per bead. Raises `QuorumError` as `observables.compute_many` does, and for trajectories
    that do not fit the runs.
    """

    def __init__(
        self,
        runs: Sequence[Run],
        names: Sequence[str],
        trajectories: Sequence[Sequence[Trajectory]],
        timestep_fs: float | None = None,
    ) -> None:
        if len(trajectories) != len(runs):
            raise QuorumError(
                f"--trajectory: got {len(trajectories)} for {len(runs)} run(s); give one for each"
            )
        self._series: dict[str, list[tuple[Run, Series]]] = {name: [] for name in names}
        self._faults: dict[str, str] = {}  # by observable, see `Observable.fault`
        self._n_frames = sum(len(run.steps) for run in runs)
        for run, files in zip(runs, trajectories, strict=True):
            if len(files) not in (1, run.n_beads):
                raise QuorumError(
                    f"--trajectory: got {len(files)} files for a run of {run.n_beads} bead(s), "
                    "expected one for each; join those of restarts (cat a.dump b.dump > all.dump)"
                )
            step_fs = run.timestep_fs if timestep_fs is None else timestep_fs
            requests = [_request(name, step_fs) for name in names]
            moving = [x for x in names if RECIPES.get(x.partition(":")[0]) in MOVING]
            if moving and run.n_beads > 1 and not files[0].first().centroid:
                raise QuorumError(f"{moving[0]}: needs the trajectory of the centroid (x_centroid)")
            first = files[0].first()
            has_volume = bool(first.pbc.all() and (first.volumes_A3 > 0).all())
            watched = Watched(files[0])
            requests += ["volume"] if has_volume else []
            dynamics = None  # steps from --stride are checked by the end of the whole file
            if run.first_step is not None and files[0].every is None:
                dynamics = range(run.first_step, run.steps[-1] + run.stride)
            computed = compute_many(requests, [watched, *files[1:]], dynamics=dynamics)
            for name, series in zip(names, computed, strict=False):
                end, last, every = series.steps[-1] + series.span, run.steps[-1], files[0].every
                if every is not None and abs(end - last) > 0.1 * last + every + run.stride:
                    raise QuorumError(
                        f"--stride {every}: {files[0].path} then ends at step {end}, but the run "
                        f"at {last}; give the steps between its frames, and all from the first"
                    )
                if name in moving and (fault := slowed(run, series, step_fs)):
                    self._faults.setdefault(name, fault)
                # the trajectory may go on at another temperature
                inside = run.steps + series.span < run.steps[-1] + run.stride
                rows, values = series.match(run.steps[inside])
                self._series[name].append((run.part(rows), replace(series, values=values)))
            check_same_run(run, watched, computed[-1] if has_volume else None)
        for name, parts in self._series.items():
            _check_alike(name, parts, [files[0].path for files in trajectories])
        self._pooled: dict[tuple[float | None, bytes], Run] = {}
        self._change: _Adapter = lambda run, observable: (run, observable)

    def changed(self, change: _Adapter) -> TrajectoryObservables:
        """A copy whose `pooled` passes the frames and the observable through `change`."""
        other = copy(self)
        other._change = change
        return other

    def __contains__(self, name: str) -> bool:
        return name in self._series

    def pooled(self, name: str, temperature_K: float | None = None) -> tuple[Run, Observable]:
        """One observable, and the frames of all runs in which it is known; see `pool.pooled`."""
        parts = self._series[name]
        runs = [run for run, _ in parts]
        # the weights depend on the frames only
        key = temperature_K, b"|".join(run.steps.tobytes() for run in runs)
        if key not in self._pooled:
            self._pooled[key] = pooled(runs, temperature_K)
        recipe = RECIPES.get(name.partition(":")[0])
        if recipe in MOVING and (self._pooled[key].carried or runs[0].exchange):
            raise QuorumError(
                f"{name}: follows atoms in time, which no weights carry from one temperature to "
                "another; give runs of one temperature without exchanges"
            )
        ordered = [parts[k][1] for k in pooled_order(runs)]
        values = np.concatenate([series.values for series in ordered])
        alike: dict[str, list[str]] = {}  # notes that differ only in their numbers
        for note in dict.fromkeys(note for series in ordered for note in series.notes):
            alike.setdefault(re.sub(r"[\d.]+", "", note), []).append(note)
        notes = [
            f"{name}: {first}" + f" (in the first run, similar in {len(more)} more)" * bool(more)
            for first, *more in alike.values()
        ]
        if len(values) < self._n_frames and recipe not in MOVING:
            notes.append(f"{name}: {len(values)} of {self._n_frames} frames have positions")
        unit = "" if ordered[0].unit == "1" else ordered[0].unit
        committee, axes = ordered[0].committee, ordered[0].axes
        fault = self._faults.get(name, "")
        observable = Observable(name, unit, values, committee, "\n".join(notes), axes, fault)
        return self._change(self._pooled[key], observable)


def _request(name: str, timestep_fs: float | None) -> ObservableRequest:
    """An observable with its options, including the time step if it needs one."""
    recipe, stated = parse(name)
    options: dict[str, Any] = {}
    if ".pt:" in f"{recipe} {stated.get('of')}":
        from ..models.load import output_named

        output = output_named(name if ".pt:" in recipe else stated["of"])
        assert output is not None
        if ".pt:" in recipe:
            return output
        options["of"] = output
    parameters = inspect.signature(RECIPES[recipe]).parameters if recipe in RECIPES else {}
    needed = parameters.get("timestep_fs")
    if needed and "timestep_fs" not in stated:
        if timestep_fs is not None:
            options["timestep_fs"] = timestep_fs
        elif needed.default is inspect.Parameter.empty:
            raise QuorumError(f"{name}: the time step is not known; give --timestep in fs")
    return name, options


def _check_alike(name: str, parts: Sequence[tuple[Run, Series]], paths: Sequence[str]) -> None:
    """Raise `QuorumError` if an observable has different axes in different runs."""
    first = parts[0][1]
    for (_, series), path in zip(parts[1:], paths[1:], strict=True):
        same = series.unit == first.unit and series.values.shape[1:] == first.values.shape[1:]
        for axis, other in zip(first.axes, series.axes, strict=False):
            alike = np.array_equal if isinstance(axis.values[0], str) else np.allclose
            same = same and axis.unit == other.unit and alike(axis.values, other.values)
        if not same:
            raise QuorumError(
                f"{name}: has other units or axes in {path} than in {paths[0]}, expected the same "
                "in runs that are pooled"
            )


def opened(path: PathLike | Trajectory, reading: Mapping[str, Any] | None) -> Trajectory:
    """A trajectory, opened with the keywords `reading` unless it is open."""
    return path if isinstance(path, Trajectory) else Trajectory(path, **(reading or {}))


def needs_positions(name: str) -> bool:
    """True for a name of `observables.RECIPES` and for a function, unless a column has it."""
    recipe = name.partition(":")[0]
    return recipe in RECIPES or "." in recipe


def along_trajectories(
    runs: Sequence[Run],
    observables: Sequence[str],
    trajectories: TrajectoryFiles = (),
    reading: Mapping[str, Any] | None = None,
    timestep_fs: float | None = None,
) -> TrajectoryObservables | None:
    """Compute those of the observables that need positions; None if none does.

    A column of the run goes before an observable of the same name.
    """
    has_positions = bool(trajectories or runs[0].trajectories)
    names = [
        name
        for name in dict.fromkeys(observables)
        if needs_positions(name) and (has_positions or ":" in name) and not runs[0].table.has(name)
    ]
    if not names:
        return None
    files = trajectories or [run.trajectories for run in runs]  # a record may name them
    if not all(files):
        raise QuorumError(f"--observable {names[0]}: needs positions, but there is no --trajectory")
    beads = [[opened(path, reading) for path in paths] for paths in files]
    return TrajectoryObservables(runs, names, beads, timestep_fs)
