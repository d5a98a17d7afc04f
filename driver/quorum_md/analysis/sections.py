"""Averages of runs by the names of observables: at each state, or for each potential."""

import inspect
import os
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..averages.distance import describe_distances, name_members
from ..averages.ensemble import reference_energies
from ..averages.members import describe_interval, read_calibration
from ..averages.reweighting import Reweighted
from ..base.checks import expect, nearest
from ..base.model_notes import notes_on_tuning
from ..base.reasons import Kind, Reason, overruled
from ..base.tables import PathLike, fluctuates
from ..errors import QuorumError, few
from ..observables import Trajectory
from ..runs.columns import Observable
from ..runs.dielectric import CONSTANT, TENSOR
from ..runs.pool import check_pressure, pooled
from ..runs.run import ALLOWED_KT, Run, name_function
from ..units import BAR_GPA
from .joined_columns import is_joined, join_observable
from .loading import load_runs
from .member_runs import OwnAverage, sort_by_driver, take_own_averages
from .named_frames import add_named_motions, add_named_positions
from .names import check_known
from .objects import ObservableLike, ObservablesLike, as_file, is_frames, name_observables
from .per import Per
from .section_list import Section, Sections
from .trajectories import TrajectoryFiles, TrajectoryObservables, along_trajectories, assign_files

# --------------------------------------------------------------------------------------------------
# Choose, for each of several potentials, the run that gives its averages best.


class PotentialSource(NamedTuple):
    """One potential, and the run from which its averages are computed."""

    name: str
    run: Run  # with all of its members
    member: int | None  # index of the potential; None for a whole committee of unnamed members
    is_own: bool  # this potential drove the run

    def alone(self, run: Run) -> Run:
        """The frames of `run`, with the energies of this potential only."""
        if self.member is None:
            return run
        return replace(
            run,
            energies_eV=run.energies_eV[:, [self.member]],
            reference=reference_energies(run.energies_eV, run.reference),
            potentials=(self.name,),
        )

    def judged(self, run: Run, observable: Observable, result: Reweighted) -> Reweighted:
        """Mark an average invalid if its observable is computed from another potential's forces."""
        column = run.table.get(observable.name)
        if self.is_own or not column or not run.is_of_driving(column):
            return result
        reason = Reason(
            Kind.OTHER_POTENTIAL,
            "it is computed from forces of what drove the run",
            "run this potential by itself",
            level="invalid",
        )
        return overruled(result, reason)

    def observable(self, run: Run, observable: Observable) -> tuple[Run, Observable]:
        """The frames and the values of an observable, for this potential only."""
        if observable.committee == "paired" and self.member is not None:
            observable = replace(observable, values=observable.values[:, [self.member]])
        return self.alone(run), observable


def potential_sources(runs: Sequence[Run]) -> list[PotentialSource]:
    """Every potential in some runs, each with the run whose driving potential is nearest to it.

    That is its own run, if it has one. Unnamed members count singly if there is only one run, and
    otherwise as one committee. Raises `QuorumError` for runs at several temperatures.
    """
    kelvins = sorted({run.temperature_K for run in runs})
    if len(kelvins) > 1:
        listed = ", ".join(f"{kelvin:g}" for kelvin in kelvins)
        raise QuorumError(f"--each potential: got runs at {listed} K, expected one temperature")
    nearest: dict[str, tuple[float, PotentialSource]] = {}
    for run in runs:
        n_members = run.energies_eV.shape[1]
        names = [*run.potentials]
        if not names and len(runs) == 1 < n_members:
            names = [f"member {k}" for k in range(n_members)]
        if not names:
            name = ", ".join(run.table.models.values()) or run.table.path
            nearest.setdefault(name, (0.0, PotentialSource(name, run, None, True)))
        driving = reference_energies(run.energies_eV, run.reference)
        for k, name in enumerate(names):
            spread_eV = float(np.std(run.energies_eV[:, k] - driving))
            if name not in nearest or spread_eV < nearest[name][0]:
                is_own = spread_eV <= ALLOWED_KT * run.kT_eV
                nearest[name] = spread_eV, PotentialSource(name, run, k, is_own)
    return [source for _, source in nearest.values()]


# --------------------------------------------------------------------------------------------------
# Averages of runs by the names of observables: at each state, or for each potential.

RunsLike = PathLike | Run | Sequence[Run] | Sequence[Atoms]


class _Group(NamedTuple):
    """Runs that are averaged together."""

    runs: Sequence[Run]
    along: TrajectoryObservables | None  # observables that are computed from their positions
    potential: PotentialSource | None = None
    of_members: tuple[tuple[int, "_Group"], ...] = ()  # runs that single members drove
    joined: Mapping[str, Sequence[Run]] | None = None  # the runs with a further column, by its name


def average(run: RunsLike, observable: ObservableLike, **options: Any) -> Reweighted:
    """The average of one observable, with both errors and a verdict.

    Args:
        run, observable: as in `averages_of`.
        options: keywords of `averages_of`. With `at_K` or `at_GPa` give one number.

    Raises:
        QuorumError: as `averages_of`; also if that gives several averages.
    """
    sections = averages_of(run, [observable], **options)
    names = [f"{x.name} at {section.name}" for section in sections for x, _ in section.results]
    if len(names) > 1:
        raise QuorumError(
            f"{observable!s:.60}: gives {len(names)} averages ({names[0]}, …), expected one; "
            "name one, or call averages_of"
        )
    return sections[0].results[0][1]


def averages_of(
    runs: RunsLike,
    observables: ObservablesLike = (),
    *,
    at_K: float | Sequence[float] = (),
    at_GPa: float | Sequence[float] = (),
    each: str | None = None,
    trajectories: PathLike | Trajectory | TrajectoryFiles | Sequence[PathLike | Atoms] = (),
    temperature_K: float | None = None,
    function: Callable[[Any], Any] | None = None,
    method: str = "auto",
    order: int = 1,
    units: str | None = None,
    timestep_fs: float | None = None,
    reading: Mapping[str, Any] | None = None,
    per_atom: bool = False,
    per_molecule: str | int | None = None,
    **loading: Any,
) -> Sections:
    """Average observables over runs, as `quorum reweight` does.

    Args:
        runs: a file that `quorum reweight` reads, a list of `Atoms` with their energies, or what
            `load_runs` returns. Runs are pooled. A member that drove one of them takes its averages
            from that run.
        observables: columns, names such as "bulk_modulus", "rdf:Nb-Mo" or "COLVAR:cv", functions of
            `Atoms`, or arrays with a value for each row. A dictionary gives the last two their
            names. By default all columns that depend on positions and fluctuate.
        at_K: temperatures to reweight to; by default that of the first run.
        at_GPa: pressures to reweight to; by default that of the first run. With these, `at_K` is
            one temperature at most, and the runs at all pressures of a log are pooled.
        each: "temperature", "pressure" or "potential": average the runs of each apart.
        trajectories: the file with the positions, or a list of `Atoms`; for several runs or beads,
            a list that has a list of files for each run. They also show whether atoms have flowed,
            and lower the noise of the members' volumes, energies and moduli.
        temperature_K: that of a file or of `Atoms`, which do not state it.
        function: applied to each average; see `averages.function_of_average`.
        method, order: as in `averages.reweight`.
        units: unit of energies, such as "kj/mol"; by default that of the run.
        timestep_fs: time step, if the runs do not say it.
        reading: keywords of `observables.Trajectory` for what those files do not say.
        per_atom: divide energies, volumes and heat capacities by the number of atoms.
        per_molecule: divide them by the number of molecules. Give that number, or their formula if
            all atoms are in such molecules: "H2O".
        loading: keywords of `load_runs` for a file or for `Atoms`: `committee`, `discard`, ….

    Returns:
        A section for each temperature, pressure or potential.

    Raises:
        QuorumError: an unknown observable, or runs and trajectories that do not belong together.
    """
    kinds = None, "temperature", "pressure", "potential"
    expect(each in kinds, "each", each, "temperature, pressure or potential")
    kelvins: list[float | None] = [float(kelvin) for kelvin in np.atleast_1d(at_K)]
    expect(not (each and kelvins), "--at-temperature", kelvins, "no --each")
    pressures_GPa = [float(pressure) for pressure in np.atleast_1d(at_GPa)]
    expect(not (each and pressures_GPa), "--at-pressure", pressures_GPa, "no --each")
    expect(np.isfinite(pressures_GPa).all(), "--at-pressure", pressures_GPa, "numbers of GPa")
    is_one = len(kelvins) < 2 or not pressures_GPa
    expect(is_one, "--at-temperature", kelvins, "one temperature beside --at-pressure")
    names = name_observables(observables)
    files, per = files_by_run(trajectories), Per.of(per_atom, per_molecule)
    split = "pressure" if pressures_GPa else each
    options = {"each": split, "every_state": bool(kelvins), "all_replicas": not files}
    _check_loading(runs, loading)
    runs = as_runs(runs, temperature_K=temperature_K, **options | loading)
    if split == "pressure":
        for run in runs:
            check_pressure(run)
    if pressures_GPa:
        files = trajectory_of_each(runs, files)
    if per:  # refuse before any trajectory is read
        per.counts([(run.table.path, run.n_atoms) for run in runs])

    def follow(numbers: Sequence[int], own: TrajectoryFiles, like: _Group | None = None) -> _Group:
        chosen = [runs[k] for k in numbers]
        joined = {x for x in names if is_joined(chosen, x)}
        others = [name for name in names if name not in joined]
        chosen = add_named_positions(chosen, others) if not own else chosen
        along = along_trajectories(chosen, others, own, reading, timestep_fs, like and like.along)
        chosen = along.runs if along else [*map(add_named_motions, chosen)]
        columns = {x: join_observable(chosen, x, timestep_fs) for x in names if x in joined}
        return _Group(chosen, along, joined=columns)

    @cache
    def group(*numbers: int) -> _Group:
        own = [files[k] for k in numbers] if each and files else files
        if each == "potential":
            return follow(numbers, own)
        shared, of_members = sort_by_driver([runs[k] for k in numbers])
        if not of_members:
            return follow(numbers, own)
        if len(own) not in (0, len(numbers)):
            raise QuorumError(
                f"--trajectory: got {len(own)} for {len(numbers)} runs; give one for each"
            )

        def select(places: list[int], like: _Group | None = None) -> _Group:
            chosen_files = [own[k] for k in places] if own else []
            return follow([numbers[k] for k in places], chosen_files, like)

        of_committee = select(shared)
        members = ((member, select(places, of_committee)) for member, places in of_members.items())
        return of_committee._replace(of_members=(*members,))

    def section(
        group: _Group, temperature_K: float | None = None, pressure_GPa: float | None = None
    ) -> Section:
        state = temperature_K, None if pressure_GPa is None else pressure_GPa / BAR_GPA
        found = _section(group, state, names, units, function, method, order, per)
        return found._replace(pressure_GPa=found.frames.pressure_GPa) if by_pressure else found

    by_pressure = split == "pressure"
    if by_pressure and not kelvins:
        _check_one_temperature(runs)
    if each is None:
        whole = group(*range(len(runs)))
        if pressures_GPa:
            return Sections(section(whole, (*kelvins, None)[0], x) for x in pressures_GPa)
        return Sections(section(whole, kelvin) for kelvin in kelvins or [None])
    files = trajectory_of_each(runs, files)
    if each == "potential":
        number = {id(run): k for k, run in enumerate(runs)}
        groups = [group(number[id(x.run)])._replace(potential=x) for x in potential_sources(runs)]
    else:
        places = [(run.pressure_bar or 0.0) if by_pressure else run.temperature_K for run in runs]
        groups = [
            group(*(k for k, own in enumerate(places) if own == place))
            for place in sorted({*places})
        ]
    return Sections(map(section, groups))


def _check_one_temperature(runs: Sequence[Run]) -> None:
    """Raise `QuorumError` if rows for several pressures could be at several temperatures."""
    kelvins = sorted({run.temperature_K for run in runs})
    if len(kelvins) > 1:
        raise QuorumError(
            f"{runs[0].table.path}: its runs are at {kelvins[0]:g} to {kelvins[-1]:g} K, expected "
            "one temperature for all pressures; give --at-temperature with --at-pressure"
        )


def _check_loading(runs: Any, loading: Mapping[str, Any]) -> None:
    """Raise `QuorumError` unless `load_runs` can read these runs with some keywords."""
    known = [*inspect.signature(averages_of).parameters, *inspect.signature(load_runs).parameters]
    for keyword in loading:
        if keyword not in known:
            raise QuorumError(f"{keyword}: is no argument; {nearest(keyword, known)}")
        if not (isinstance(runs, str | os.PathLike) or is_frames(runs)):
            raise QuorumError(f"{keyword}: these runs are read already; give it to load_runs")


def as_runs(runs: Any, **options: Any) -> Sequence[Run]:
    """Runs as a list. A file or a list of `Atoms` is read, with `options` for `load_runs`."""
    if isinstance(runs, str | os.PathLike) or is_frames(runs):
        return load_runs(runs, **options)
    runs = [runs] if isinstance(runs, Run) else runs
    if not (isinstance(runs, Sequence) and runs and all(isinstance(run, Run) for run in runs)):
        raise QuorumError(
            "runs: expected one file, a list of Atoms, or runs; read several files with load_runs, "
            "and give arrays of energies to reweight"
        )
    if options.get("temperature_K") is not None:
        raise QuorumError("temperature_K: these runs have theirs; reweight to another by at_K")
    return runs


def files_by_run(trajectories: Any) -> TrajectoryFiles:
    """Trajectories as a list of files for each run; a list of `Atoms` stands for a file."""

    def list_files(given: Any) -> list[Any]:
        given = as_file(given)
        return [given] if isinstance(given, single) else [*map(as_file, given)]

    single = str | os.PathLike | Trajectory
    with suppress(TypeError):
        files = [*map(list_files, list_files(trajectories))]
        if all(isinstance(file, single) for own in files for file in own):
            return files
    raise QuorumError(f"trajectories: got {trajectories!r:.60}, expected files or lists of Atoms")


def trajectory_of_each(runs: Sequence[Run], files: TrajectoryFiles) -> TrajectoryFiles:
    """The trajectory files of runs that are averaged apart; they may share one."""
    files = assign_files(runs, files)
    if len(runs) == 1 < len(files):
        files = [[file for own in files for file in own]]
    if len(files) == 1 < len(files[0]) == len(runs) and all(run.n_beads == 1 for run in runs):
        files = [[file] for file in files[0]]  # the shell expanded dump.*
    if len(files) not in (0, 1, len(runs)):
        raise QuorumError(
            f"--trajectory: got {len(files)} for {len(runs)} runs; give one for each, or one of all"
        )
    for file in files[0] if len(files) == 1 < len(runs) else ():
        for run in runs:
            run.stages.check_shared(file.path if isinstance(file, Trajectory) else str(file))
    return [*files] * len(runs) if len(files) == 1 else files


def _section(
    group: _Group,
    state: tuple[float | None, float | None],
    names: Sequence[str],
    units: str | None,
    function: Callable[[Any], Any] | None,
    method: str,
    order: int,
    per: Per | None,
) -> Section:
    """Averages over one group of runs, at one temperature in K and one pressure in bar."""
    frames, along, potential = pooled(group.runs, *state), group.along, group.potential
    if potential is not None:
        frames, along = potential.alone(frames), along and along.changed(potential.observable)
        if frames.energies_eV.shape[1] == 1:  # the expansion needs differences between members
            method = "direct"
    joined = {name: pooled(runs, *state) for name, runs in (group.joined or {}).items()}
    if potential is not None:
        joined = {name: potential.alone(run) for name, run in joined.items()}
    chosen = observables_of(frames, along, state[0], names, units, state[1], joined)
    if per:
        (count,) = per.counts([(frames.table.path, frames.n_atoms)])
        chosen = [(part, per.observable(observable, count)) for part, observable in chosen]
    of_members = {
        member: _section(
            _alone(own, member), _state_of(frames), names, units, function, method, order, per
        )
        for member, own in group.of_members
    }
    results = []
    for part, observable in chosen:
        if averages := _find_own_averages(of_members, observable, function):
            part = replace(part, own_runs=(*averages,))
        if function is None:
            shown, result = observable, part.average(observable, method=method, order=order)
            if along and along.controls and potential is None and not averages:
                result = along.controls.sharpened(part, observable, result, method)
                shown = replace(shown, sharpened=along.controls.sharpened)
            if observable.on_lattice and potential is None and method == "auto" and not averages:
                result = observable.on_lattice(part, observable, result)
        else:
            shown, result = part.function(function, observable, method=method, order=order)
        if potential is not None:
            result = potential.judged(part, observable, result)
        if averages:
            expanded = _expand(part, observable, function, result)
            result = take_own_averages(part, result, averages, expanded)
        if others := [member for member in of_members if member not in averages]:
            note = f"it is reweighted to {name_members(others)}, whose own run cannot give it"
            result = replace(result, notes=[*result.notes, note])
        results.append((shown, result))
    parts = [part for part, _ in chosen]
    for note in dict.fromkeys(x for run in joined.values() for x in run.notes):
        frames = frames if note in frames.notes else frames.with_note(note)
    for member, own in of_members.items():
        files = ", ".join(own.frames.table.files)
        frames = frames.with_note(f"member {member} takes its averages from its own run, {files}")
        if len(own.frames.table.files) > 1:  # its notes tell if one of them was left out
            rule = "the files of one --pool are parts of one run; repeat the option for each run"
            for note in (*own.frames.notes, rule):
                frames = frames.with_note(f"member {member}: {note}")
    return Section(frames, parts, results, potential.name if potential else "")


def _expand(
    run: Run, observable: Observable, function: Callable[[Any], Any] | None, result: Reweighted
) -> Reweighted:
    """Return a result, which is an average or a function of it, by the cumulant expansion."""
    if result.method == "cumulant":
        return result
    if function is None:
        return run.average(observable, method="cumulant")
    try:
        return run.function(function, observable, method="cumulant")[1]
    except QuorumError:  # the first order may leave the domain of the function
        return result


def _state_of(frames: Run) -> tuple[float, float | None]:
    """Return the temperature in K and the pressure in bar to which frames are weighted."""
    return frames.temperature_K, frames.pressure_bar


def _alone(group: _Group, member: int) -> _Group:
    """Return the runs that a member drove as those of a single potential."""
    column = member if group.runs[0].energies_eV.shape[1] > 1 else None
    return group._replace(potential=PotentialSource("", group.runs[0], column, True))


def _find_own_averages(
    sections: Mapping[int, Section], observable: Observable, function: Callable[[Any], Any] | None
) -> dict[int, OwnAverage]:
    """Return the averages of an observable in the runs of those members that have it."""
    if observable.committee == "independent" or observable.name.startswith((CONSTANT, TENSOR)):
        return {}  # a committee of the observable may add to its model error
    name = observable.name if function is None else name_function(function, observable.name)
    return {
        member: OwnAverage(part, result)
        for member, section in sections.items()
        for part, (shown, result) in zip(section.parts, section.results, strict=True)
        if shown.name == name
    }


def observables_of(
    frames: Run,
    along: TrajectoryObservables | None,
    temperature_K: float | None,
    names: Sequence[str],
    units: str | None = None,
    pressure_bar: float | None = None,
    joined: Mapping[str, Run] | None = None,
) -> list[tuple[Run, Observable]]:
    """Observables by their names, each with the frames in which it is known.

    `joined` has these frames for the columns of other files.
    """
    if not names:
        names = frames.names()
        if not names:
            if frames.energy_problem:
                frames.require_energy("its only average")
            add = frames.table.how_to_add.format(f"{frames.roles.driving} or others")
            if others := [x for x in frames.left_out() if fluctuates(frames.table.column(x))]:
                raise QuorumError(
                    f"{frames.table.path}: no column that is averaged by default fluctuates; name "
                    f"one of {few(others)} by --observable, or {add}"
                )
            raise QuorumError(f"{frames.table.path}: no observable in it fluctuates; {add}")
        return [(frames, frames.observable(name, units)) for name in names]
    chosen = []
    for name in dict.fromkeys(names):
        if along is not None and name in along:
            chosen.append(along.pooled(name, temperature_K, pressure_bar))
        else:
            own = (joined or {}).get(name, frames)
            check_known(name, own)
            chosen += [(own, own.observable(f"{x}", units)) for x in own.expand(name)]
    return chosen


def misses(sections: Sequence[Section], largest: float) -> list[str]:
    """Averages that are not ok, or have an error above `largest` (in their unit), with reasons."""
    missed = []
    for section in sections:
        for observable, result in section.results:
            errors = {"sampling": result.sampling_error, "model": result.model_error_or_bound}
            reasons = [f"{name} error" for name, x in errors.items() if np.max(x) > largest]
            if result.verdict != "ok":
                reasons.append(result.verdict)
            if reasons:
                missed.append(f"{observable.name} at {section.name} ({', '.join(reasons)})")
    return missed


def _find_folder(frames: Run) -> Path:
    return Path(frames.table.files[0]).parent if frames.table.files else Path()


def describe_members(*sections: Section) -> list[str]:
    """Return lines on the distances of the members, and on the interval that a few of them give."""
    averages = [[result for _, result in section.results] for section in sections]
    fullest = [max(own, key=lambda result: result.n_frames) for own in averages]
    frames = sections[0].frames
    if fullest[0].n_members < 2:
        return []
    lines = [describe_interval(fullest[0].n_members, find_calibration(frames))]
    if distances := [x.distances for x in fullest if x.distances is not None]:
        is_expanded = any(result.method == "cumulant" for own in averages for result in own)
        has_limit = is_expanded and not frames.committee_run().is_linear
        lines.insert(0, describe_distances(np.max(distances, axis=0), has_limit=has_limit))
    return [*filter(None, lines)]


def find_calibration(frames: Run) -> bool | None:
    """Return whether the spread of a run's committee is calibrated; None if no file tells."""
    return read_calibration(frames.origin("", ""), _find_folder(frames))


def notes_on(frames: Run) -> list[str]:
    """Notes on a run, and on the biases that its averages include."""
    notes = [*frames.notes, *notes_on_tuning(frames.table.models, _find_folder(frames))]
    return notes + [
        f"{bias.name} acted: averages are those with it"
        + (f"; --bias {bias.option} takes it off" if bias.column else "")
        for bias in frames.biases
    ]
