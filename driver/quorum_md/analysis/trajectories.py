"""Observables that are computed from the positions in the trajectories of runs."""

from __future__ import annotations

import glob
import inspect
import os
import re
from collections import Counter
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from dataclasses import replace
from functools import cache, partial
from typing import Any, TypeVar

import numpy as np

from ..base.electric import CHARGES, names_model
from ..base.reasons import Detail, Kind, Reason, Sentence
from ..base.tables import Column, PathLike
from ..errors import QuorumError, warn
from ..observables import (
    MOVING,
    RECIPES,
    ObservableRequest,
    Series,
    Trajectory,
    compute_many,
    parse,
)
from ..observables.diffusion import DYNAMICS
from ..observables.dipoles import OF_IONS, Source
from ..observables.structure import choose_rdf_cutoff_A
from ..runs.columns import Observable
from ..runs.conditions import Trait
from ..runs.dielectric import CONSTANT, TENSOR, column_of, sources_in, without_crystal
from ..runs.extxyz import COUNTED
from ..runs.fluctuations import fluctuation_named
from ..runs.frame_rows import (
    check_system,
    doubt_unsorted_frames,
    find_replica,
    find_system,
    number_frames,
    sort_by_state,
)
from ..runs.ipi.settings import masses_beside
from ..runs.overlaps import Group
from ..runs.pool import choose_group, pool_group, pooled_order
from ..runs.run import Run
from ..runs.thermostat import UNSEEN_FRICTION
from ..structures.frames import Frames
from ..structures.trajectory import join_files
from ..units import EV_DA
from .control_variates import ControlVariates
from .lattice_members import LatticeMembers
from .motion import MotionTracker, along_replicas
from .objects import NamedFunction
from .same_run import check_same_run

# --------------------------------------------------------------------------------------------------
# Judge an observable of motion by the thermostat of its runs.
#
# Friction on each atom, with the damping time τ, slows diffusion and widens the lines of spectra.
# It is harmless only if τ is long compared with the time over which the observable remembers
# velocities.

_LEAST_FS = 10_000.0  # flows around an atom of a liquid, and hops in a solid, last for picoseconds
# An atom keeps its velocity for the time mD/kT. Friction lowers D by about five times the ratio of
# this time to τ, as it also damps the flow around the atom.
_VELOCITY_TIMES = 200
_PS_FS = 1e3


def slowed(run: Run, series: Series, timestep_fs: float | None) -> Reason | None:
    """The reason why the thermostat of a run spoils an observable of motion, or None."""
    if not run.damped:
        return None
    remedy = "use a global one (temp/csvr or nvt in LAMMPS, svr in i-PI)"
    if run.damping_time_fs is None:
        return Reason(
            Kind.DISTURBED_DYNAMICS,
            "the thermostat damps every atom, which changes their motion, and no single damping "
            "time is known",
            remedy,
            level="invalid",
        )
    needed_fs = max(_LEAST_FS, _needed_fs(series, run.kT_eV, timestep_fs))
    if run.damping_time_fs >= needed_fs * (1 - 1e-6):
        return None
    return Reason(
        Kind.DISTURBED_DYNAMICS,
        f"the thermostat damps every atom within {run.damping_time_fs / _PS_FS:.3g} ps (limit here "
        f"{needed_fs / _PS_FS:.3g} ps), which changes their motion",
        remedy,
        level="invalid",
    )


def _needed_fs(series: Series, kT_eV: float, timestep_fs: float | None) -> float:
    """Shortest damping time that leaves an observable as it is; 0 without a time step."""
    span_fs = series.span * (timestep_fs or 0.0)
    if series.mass_Da is None:  # a spectrum: lines then widen by a sixth of its resolution
        return span_fs
    if series.values.ndim == 1:
        diffusion_A2_ps = float(series.values.mean())
    elif span_fs:  # displacements, the last of which is over the whole span
        diffusion_A2_ps = float(series.values[:, -1].mean()) / (6 * span_fs / _PS_FS)
    else:
        return 0.0
    return _VELOCITY_TIMES * _PS_FS * series.mass_Da * diffusion_A2_ps / (kT_eV * EV_DA)


# --------------------------------------------------------------------------------------------------
# Observables that are computed from the positions in the trajectories of runs.

TrajectoryFiles = Sequence[Sequence[PathLike | Trajectory]]  # for each run, a file per bead
OF_RUN = ("timestep_fs", "temperature_K")  # options of observables that a run supplies
_NOT_IN_TIME = (
    "follows atoms in time, which no weights carry from one temperature to another; give runs of "
    "one temperature without exchanges"
)
_SPECTRA = ("vibrations", "spectrum", "infrared", "raman")
_WITH_MASSES = ("density", "vibrations")
_ORDER = "short_range_order"
_CHEMICAL_ORDERS = (_ORDER, "long_range_order")
_SIMILAR_WIDTHS = 0.1  # relative difference between two boxes
_FROZEN_ORDER = Reason(
    Kind.FEW_SWAPS,
    "the atoms neither swap nor diffuse, so the chemical order is that of the first frame",
    "run with swaps for the order in equilibrium",
)
_T = TypeVar("_T")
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
        like: TrajectoryObservables | None = None,
    ) -> None:
        if len(runs) == 1 < len(trajectories):
            trajectories = [[file for files in trajectories for file in files]]
        trajectories = assign_files(runs, trajectories)
        if len(trajectories) != len(runs):
            raise QuorumError(
                f"--trajectory: got {len(trajectories)} for {len(runs)} run(s); give one for each"
            )
        self._faults: dict[str, Reason] = {}  # by observable, see `Observable.fault`
        self.runs: list[Run] = []  # with what their trajectories show
        # the runs of members follow that of their committee
        self._rdf_cutoff_A: float | None = like._rdf_cutoff_A if like else None
        self.controls: ControlVariates | None = None
        self._with_sources: dict[
            str, list[tuple[Run, tuple[Sentence, ...]]]
        ] = {}  # runs with notes
        plain = [name for name in names if not fluctuation_named(name)]
        self._series: dict[str, list[tuple[Run, Series]]] = {name: [] for name in plain}
        function = cache(_function)  # observables of one model share it
        samples, of_order = [], []
        keeps_elements = True
        has_order = any(name.partition(":")[0] in _CHEMICAL_ORDERS for name in names)
        for run, files in zip(runs, trajectories, strict=True):
            moving = [x for x in names if RECIPES.get(x.partition(":")[0]) in MOVING]
            if moving and run.exchange:
                raise QuorumError(f"{moving[0]}: {_NOT_IN_TIME}")
            files = open_files(run, files if moving else [_count_own(run, x) for x in files])
            run = doubt_unsorted_frames(run, files)
            step_fs = run.timestep_fs if timestep_fs is None else timestep_fs
            sources = _computed_sources(names, run)
            first = files[0].first()
            has_volume = bool(first.pbc.all() and (first.volumes_A3 > 0).all())
            rdf_cutoff_A = self._share_rdf_cutoff_A(first) if has_volume else None
            of_run = step_fs, run.temperature_K, rdf_cutoff_A
            requests = [_request(name, *of_run, function) for name in plain]
            for quantity, text in sources:
                of, crystal = without_crystal(text)
                requests.append(Source(function(of), quantity, crystal))
            if moving and run.n_beads > 1 and not files[0].first().centroid:
                raise QuorumError(f"{moving[0]}: needs the trajectory of the centroid (x_centroid)")
            watched = MotionTracker(files[0], run, for_lattice=has_order)
            requests += ["volume"] if has_volume else []
            dynamics = None  # steps from --stride are checked by the end of the whole file
            if run.first_step is not None and files[0].every is None:
                dynamics = range(run.first_step, run.steps[-1] + run.stride)
            computed = compute_many(requests, [watched, *files[1:]], dynamics=dynamics)
            run = watched.informed(len(files))
            self.runs.append(run)
            samples.append(watched.sample_of_state(len(runs)))
            if has_order:
                of_order.append(samples[-1] or watched.sample())
                keeps_elements &= watched.keeps_elements()
            if len(runs) == 1:
                self.controls = ControlVariates.of(run, watched.sample())
            of_source = dict(zip(sources, computed[len(plain) :], strict=False))
            for name in (name for name in names if name not in plain):
                own = {key: of_source[key] for key in _computed_sources([name], run)}
                volumes = computed[-1] if has_volume else None
                self._with_sources.setdefault(name, []).append(_with_columns(run, own, volumes))
            for series in computed[: len(plain) + len(sources)]:
                end, last, every = series.steps[-1] + series.span, run.steps[-1], files[0].every
                if every is not None and abs(end - last) > 0.1 * last + every + run.stride:
                    raise QuorumError(
                        f"--stride {every}: {files[0].path} then ends at step {end}, but the run "
                        f"at {last}; give the steps between its frames, and all from the first"
                    )
            for name, series in zip(plain, computed, strict=False):
                series = _add_missing_evidence(run, name, series, first)
                if name in moving and (fault := slowed(run, series, step_fs)):
                    self._faults.setdefault(name, fault)
                if name.partition(":")[0] in _SPECTRA:
                    if aliasing := watched.aliasing(step_fs):
                        self._faults.setdefault(name, aliasing)
                    self._series[name].append(_with_rows(run, series))
                    continue
                # the trajectory may go on at another temperature
                inside = run.steps + series.span < run.steps[-1] + run.stride
                rows, values = series.match(run.steps[inside])
                self._series[name].append((run.part(rows), replace(series, values=values)))
            check_same_run(run, watched, computed[-1] if has_volume else None)
        self.runs = along_replicas(self.runs, samples)
        is_solid = all(run.relaxation and run.relaxation.is_solid for run in self.runs)
        self._has_frozen_order = keeps_elements and is_solid
        self._lattice = LatticeMembers(of_order)
        self._series = {name: self._informed(x) for name, x in self._series.items()}
        self._with_sources = {name: self._informed(x) for name, x in self._with_sources.items()}
        for name, parts in self._series.items():
            _check_alike(name, parts, [files[0].path for files in trajectories])
        self._pooled: dict[tuple[float | None, float | None, bytes], Run] = {}
        self._change: _Adapter = lambda run, observable: (run, observable)

    def _informed(self, parts: Sequence[tuple[Run, _T]]) -> list[tuple[Run, _T]]:
        """Parts of the runs, with what the trajectories of all runs show of their relaxation."""
        pairs = zip(self.runs, parts, strict=True)
        return [(replace(part, relaxation=run.relaxation), x) for run, (part, x) in pairs]

    def changed(self, change: _Adapter) -> TrajectoryObservables:
        """A copy whose `pooled` passes the frames and the observable through `change`."""
        other = copy(self)
        other._change = change
        return other

    def __contains__(self, name: str) -> bool:
        return name in self._series or name in self._with_sources

    def _share_rdf_cutoff_A(self, first: Frames) -> float:
        """Return the default range of g(r): that of the first run, if the boxes are similar.

        A range far beyond half of a box would count the periodic images of its atoms.
        """
        own_A = choose_rdf_cutoff_A(first)
        self._rdf_cutoff_A = self._rdf_cutoff_A or own_A
        is_similar = abs(own_A / self._rdf_cutoff_A - 1) < _SIMILAR_WIDTHS
        return self._rdf_cutoff_A if is_similar else own_A

    def pooled(
        self,
        name: str,
        temperature_K: float | None = None,
        pressure_bar: float | None = None,
        _group: Group | None = None,
    ) -> tuple[Run, Observable]:
        """One observable, and the frames of the runs in which it is known; see `pool.pooled`."""
        state = temperature_K, pressure_bar
        group = _group or choose_group(self.runs, *state)  # by all rows, also without positions
        if name in self._with_sources:
            return self._change(*_dielectric(name, self._with_sources[name], group, *state))
        parts = self._series[name]
        runs = [run for run, _ in parts]
        # the weights depend on the frames only
        key = *state, b"|".join(runs[k].steps.tobytes() for k in group.numbers)
        if key not in self._pooled:
            self._pooled[key] = pool_group(runs, group, *state)
        recipe = RECIPES.get(name.partition(":")[0])
        if recipe in MOVING and self._pooled[key].carried:
            raise QuorumError(f"{name}: {_NOT_IN_TIME}")
        if recipe in MOVING and pressure_bar is not None:
            raise QuorumError(
                f"{name}: follows atoms in time, which no weights carry from one pressure to "
                "another; give --each pressure in place of --at-pressure"
            )
        numbers = [k for k in pooled_order(runs) if k in group.numbers]
        ordered = [parts[k][1] for k in numbers]
        values = np.concatenate([series.values for series in ordered])
        # the members of a property, such as a dipole, do not move the atoms
        needless = DYNAMICS if runs[0].energies_eV.shape[1] == 1 else None
        of_runs = [[note for note in series.notes if note != needless] for series in ordered]
        notes = [f"{name}: {note}" for note in merged(of_runs)]
        own = [note for of_run in of_runs for note in of_run]
        doubts = {note.kind: note for note in own if isinstance(note, Reason)}
        if name.partition(":")[0] in _CHEMICAL_ORDERS and self._has_frozen_order:
            doubts[_FROZEN_ORDER.kind] = _FROZEN_ORDER
        details = [f"{name}: {note}" for note in own if isinstance(note, Reason | Detail)]
        n_frames = sum(len(self.runs[k].steps) for k in group.numbers)
        if len(values) < n_frames and recipe not in MOVING:
            notes.append(f"{name}: {len(values)} of {n_frames} frames have positions")
        unit = "" if ordered[0].unit == "1" else ordered[0].unit
        committee, axes = ordered[0].committee, ordered[0].axes
        fault = self._faults.get(name)
        observable = Observable(f"{name}", unit, values, committee, "\n".join(notes), axes, fault)
        observable = replace(observable, doubts=(*doubts.values(),), details=(*details,))
        if name.partition(":")[0] == _ORDER:
            steps = {k: runs[k].steps for k in numbers}
            observable = replace(observable, on_lattice=partial(self._lattice.improve, steps))
        return self._change(self._pooled[key], observable)


def _add_missing_evidence(run: Run, name: str, series: Series, first: Frames) -> Series:
    """Return an observable with reasons for the facts that it needs, and that its run hides."""
    recipe = name.partition(":")[0]
    notes = series.notes
    if RECIPES.get(recipe) in MOVING and run.sampling.hides_thermostat:
        notes += (UNSEEN_FRICTION,)
    if recipe in _WITH_MASSES and run.masses and "masses" not in first.per_atom:
        if command := run.masses().hidden_by:
            fact = f"the masses of `{command}` cannot be read, and may not be the natural ones"
            advice = "add the column `mass` to the dump, or put the file it reads beside the log"
            notes += (Reason(Kind.WRONG_POSITIONS, fact, advice),)
    return replace(series, notes=notes)


def _with_rows(run: Run, series: Series) -> tuple[Run, Series]:
    """The segments of a spectrum within a run, each with the first row of the run inside it.

    A segment without such a row takes the next one, which is right for one potential.
    """
    starts, steps = series.steps, run.steps
    rows = np.minimum(np.searchsorted(steps, starts), len(steps) - 1)
    gaps = np.abs(steps[rows] - starts)
    # the trajectory may go on at another temperature
    chosen = (starts >= steps[0]) & (starts + series.span < steps[-1] + run.stride)
    chosen &= gaps < (run.stride if run.weights is None else min(run.stride, series.span))
    if chosen.sum() < 2:
        raise QuorumError(
            f"{series.name}: {chosen.sum()} of its {len(starts)} segments lie within the steps "
            f"{steps[0]} to {steps[-1]} of {run.table.path}, expected 2 or more; give the "
            "trajectory of these steps"
        )
    notes = series.notes
    if run.energies_eV.shape[1] > 1 and np.mean(gaps[chosen] >= series.span) > 0.1:
        fact = f"segments have {series.span} steps, but rows are {run.stride} steps apart"
        notes += (Reason(Kind.NO_REWEIGHTING, fact, f"print a row every {series.span} steps"),)
    part = replace(run.part(rows[chosen]), steps=starts[chosen])
    return part, replace(series, values=series.values[chosen], notes=notes)


def _function(text: str) -> Any:
    """The output of a model that a text names, or else the text."""
    if not names_model(text):
        return text
    from ..models.load import output_named

    return output_named(text)


def _request(
    name: str,
    timestep_fs: float | None,
    temperature_K: float,
    rdf_cutoff_A: float | None,
    function: Callable[[str], Any],
) -> ObservableRequest:
    """An observable with its options, including those of `OF_RUN` that it needs. `function` opens
    the output of a model."""
    if isinstance(name, NamedFunction):
        return name.function, {}
    if name.partition(":")[0] not in RECIPES and names_model(name):
        return function(name), {}
    recipe, stated = parse(name)
    options: dict[str, Any] = {}
    if names_model(str(stated.get("of"))):
        options["of"] = function(stated["of"])
    parameters = inspect.signature(RECIPES[recipe]).parameters if recipe in RECIPES else {}
    if "temperature_K" in parameters and "temperature_K" not in stated:
        options["temperature_K"] = temperature_K
    if recipe == "rdf" and "cutoff_A" not in stated:
        options["cutoff_A"] = rdf_cutoff_A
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


def _open_all(
    paths: Sequence[PathLike | Trajectory], reading: Mapping[str, Any] | None
) -> list[Trajectory]:
    """Open files with the keywords `reading`, unless they are open. A name may have a `*`."""
    files = []
    for path in paths:
        if isinstance(path, Trajectory):
            files.append(path)
        else:
            names = [] if os.path.exists(path) else sorted(glob.glob(os.fspath(path)))
            files += [Trajectory(name, **(reading or {})) for name in names or [os.fspath(path)]]
    return files


def open_files(
    run: Run, paths: Sequence[PathLike | Trajectory], reading: Mapping[str, Any] | None = None
) -> list[Trajectory]:
    """Return the trajectory of each bead of a run, or of one, with the facts of that run."""
    files = _open_all(paths, reading)
    check_system(run, files)
    facts = run.dump_facts(files[0].path) if run.dump_facts and files else None
    files = [run.stages.select_frames(x.with_run(facts)) for x in files]
    files = run.dump_steps.select_frames(files, run.steps)
    files = [number_frames(run, x) for x in sort_by_state(run, files)]
    if len(files) not in (1, run.n_beads):
        files = join_files(files)
    if len(files) not in (1, run.n_beads):
        raise QuorumError(
            f"--trajectory: got {len(files)} files for a run of {run.n_beads} bead(s), expected "
            "one for each; give those of all beads, and i-PI's --input"
        )
    return [with_masses(x, run) for x in files]


def _count_own(run: Run, file: Trajectory) -> Trajectory:
    """Return a trajectory whose frames are counted, if they are the counted rows of its run."""
    if COUNTED in run.notes and file.every is None and file.path in run.table.files:
        file = copy(file)
        file.every = 1
    return file


def assign_files(runs: Sequence[Run], files: Sequence[Sequence[_T]]) -> Sequence[Sequence[_T]]:
    """Give each run its files, if the names of the files tell which replica or system wrote them.

    Each state of an exchange gets all files that follow its replicas.
    """
    every = [*dict.fromkeys(file for own in files for file in own)]
    paths = [x.path if isinstance(x, Trajectory) else str(x) for x in every]
    is_one_exchange = len({run.exchange for run in runs}) == 1
    if paths and is_one_exchange and all(find_replica(runs[0], x) is not None for x in paths):
        return [every] * len(runs)
    prefixes = [x for run in runs for x in run.sampling.prefixes[:1]]
    systems = [find_system(runs[0], path) for path in paths]
    if len({*prefixes}) == len(runs) and {*prefixes} <= {*systems} and all(systems):
        return [[x for x, y in zip(every, systems, strict=True) if y == own] for own in prefixes]
    return files


def paths_in(files: TrajectoryFiles) -> list[PathLike]:
    """The files that are not open yet, which are read with the same options."""
    return [path for paths in files for path in paths if not isinstance(path, Trajectory)]


def with_masses(trajectory: Trajectory, run: Run) -> Trajectory:
    """A trajectory with the masses of its run, or else with those of an i-PI input beside it."""
    masses = run.masses and run.masses()
    if masses is None or not masses.source:
        masses = masses_beside(trajectory.path)
    return trajectory.with_masses(masses)


def needs_positions(name: str) -> bool:
    """True for a name of `observables.RECIPES` and for a function, unless a column has it."""
    if isinstance(name, NamedFunction):
        return True
    recipe = name.partition(":")[0]
    if recipe in (CONSTANT, TENSOR):
        return any(map(_is_computed, sources_in(name).values()))
    return recipe in RECIPES or "." in recipe or names_model(name)


# --- Dipoles and polarisabilities of dielectric constants -----------------------------------------


def _is_computed(source: str) -> bool:
    source = without_crystal(source)[0]
    return source == CHARGES or ":" in source or names_model(source)


def _computed_sources(names: Sequence[str], run: Run) -> list[tuple[str, str]]:
    """Quantity and name of the dipoles and polarisabilities that are needed, and are no columns."""
    needed = (x for name in names if (own := fluctuation_named(name)) for x in own.sources.items())
    return [
        x for x in dict.fromkeys(needed) if _is_computed(x[1]) and not column_of(run.table, x[1])
    ]


def _with_columns(
    run: Run, sources: Mapping[tuple[str, str], Series], volumes: Series | None
) -> tuple[Run, tuple[Sentence, ...]]:
    """The frames of a run that have positions, with columns for these series, and their notes."""
    endings = {"independent": "_ensemble", "paired": "_members", None: ""}
    named = {text + endings[series.committee]: series for (_, text), series in sources.items()}
    if volumes is not None and not run.table.has(run.roles.volume):
        named[run.roles.volume] = replace(volumes, unit="angstrom3")
    columns, rows = [], np.arange(len(run.steps))
    for name, series in named.items():
        rows, values = series.match(run.steps)
        columns.append(Column(name, series.unit, values))
    notes = tuple(note for series in sources.values() for note in series.notes)
    if len(rows) < len(run.steps):
        notes += (f"{len(rows)} of {len(run.steps)} frames have positions",)
    part = run.part(rows)
    return replace(part, table=replace(part.table, columns=[*part.table.columns, *columns])), notes


def _dielectric(
    name: str,
    parts: Sequence[tuple[Run, tuple[Sentence, ...]]],
    group: Group,
    temperature_K: float | None,
    pressure_bar: float | None,
) -> tuple[Run, Observable]:
    """A dielectric constant in the pooled runs that `_with_columns` gave."""
    notes = dict.fromkeys(note for k in group.numbers for note in parts[k][1])
    if len(group.numbers) > 1 and OF_IONS in notes:
        raise QuorumError(
            f"{name}: the dipole of ions has another constant in each run; add crystal=FILE "
            "with the unit cell, or average the runs one by one"
        )
    frames = pool_group([run for run, _ in parts], group, temperature_K, pressure_bar)
    if OF_IONS in notes:
        frames = replace(frames, traits=frames.traits | {Trait.IONS})
    observable = frames.observable(name)
    lines = observable.note, *(f"{name}: {note}" for note in notes)
    return frames, replace(observable, note="\n".join(lines))


def along_trajectories(
    runs: Sequence[Run],
    observables: Sequence[str],
    trajectories: TrajectoryFiles = (),
    reading: Mapping[str, Any] | None = None,
    timestep_fs: float | None = None,
    like: TrajectoryObservables | None = None,
) -> TrajectoryObservables | None:
    """Compute those of the observables that need positions; None without them and without files.

    A column of the run goes before an observable of the same name.
    """
    has_positions = bool(trajectories or runs[0].trajectories)
    names = [
        name
        for name in dict.fromkeys(observables)
        if needs_positions(name)
        and (has_positions or ":" in name or names_model(name) or isinstance(name, NamedFunction))
        and not runs[0].table.has(name)
    ]
    for option in ("cell", "elements") if not has_positions else ():
        if (reading or {}).get(option) is not None:
            warn(f"--{option}: is not used without --trajectory; leave it out")
    if not (names or trajectories):
        return None
    files = trajectories or [run.trajectories for run in runs]  # a record may name them
    if not all(files):
        name = "".join(names[:1])
        raise QuorumError(f"--observable {name}: needs positions, but there is no --trajectory")
    reading = {**(reading or {}), "together": paths_in(files)}
    beads = [_open_all(paths, reading) for paths in files]
    return TrajectoryObservables(runs, names, beads, timestep_fs, like)


def merged(notes_of_runs: Sequence[Sequence[Sentence]]) -> list[str]:
    """Notes of several runs; of those that differ between runs only in their numbers, the first."""
    alike: dict[tuple[str, int], dict[str, None]] = {}  # by their words, and place among their like
    for notes in notes_of_runs:
        seen: Counter[str] = Counter()
        for note in dict.fromkeys(map(str, notes)):
            words = re.sub(r"[\d.]+", "", note)
            alike.setdefault((words, seen[words]), {})[note] = None
            seen[words] += 1
    return [
        f"{first} (in the first run, similar in {len(more)} more)" if more else first
        for first, *more in alike.values()
    ]
