"""``quorum reweight`` and ``plot``: averages of runs with both errors, as text and figures."""

import argparse
import contextlib
import os
import sys
from collections.abc import Sequence
from copy import copy
from dataclasses import replace
from functools import cache
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from ..averages.explain import explain
from ..averages.reweighting import Reweighted
from ..checks import expect
from ..errors import QuorumError, warn
from ..exchange.records import read_exchange
from ..exchange.report import figure as exchange_figure
from ..figures import draw, save, series
from ..figures.average import figure, unit_symbol
from ..observables import RECIPES, Trajectory, load_function
from ..outputs import FigureFile, TableFile
from ..runs.colvar import own_timestep_fs, read_bias
from ..runs.find import find_run
from ..runs.lammps.selection import LeftOutRuns
from ..runs.pool import TrajectoryObservables, pooled, without_bias
from ..runs.potentials import PotentialSource, potential_sources
from ..runs.read import Request, kind_of, read_pool
from ..runs.records import read_records, write_records
from ..runs.run import Observable, Run
from ..tables import energy_unit_eV
from . import as_json, write_report
from .table import Section, columns, footer, notes_on, table


class _Options(argparse.Namespace):
    """The options of `quorum reweight` that `_sections` and `_report` read, with defaults."""

    observable = trajectory = at_temperature = each = order = units = None
    input = timestep = elements = lammps_units = cell = every = None
    direct, committee_unit = False, "hartree"


def run_reweight(args: argparse.Namespace) -> int:
    """Read and average runs, and only then print or write; returns the exit code."""
    good = args.require is None or args.require > 0
    expect(good, "--require", args.require, "an error in the unit of the table")
    figures = _figures(args.plot, [f"{kelvin:g}K" for kelvin in args.at_temperature or ()])
    function = None if args.function is None else load_function(args.function)
    runs = runs_of(args)
    if args.each:
        expect(not args.at_temperature, "--at-temperature", args.at_temperature, "no --each")
        if args.trajectory:
            args.trajectory = _trajectory_of_each(runs, args.trajectory)
    sections = _sections(runs, args, function)
    if args.each:
        figures = _figures(args.plot, [section.name.replace(" ", "") for section in sections])
    if args.record is not None:
        if args.trajectory:
            pairs = zip(runs, args.trajectory, strict=True)
            runs = [replace(run, trajectories=tuple(files)) for run, files in pairs]
        write_records(args.record, runs)
    if args.table is not None:
        TableFile(args.table).write(columns(sections))
    for path, section in zip(figures, sections, strict=False):
        save(figure(section.parts, section.results), path)
    missed = [] if args.require is None else _missed(sections, args.require)
    if write_report(args.json, _report(sections, args)):
        return int(bool(missed))
    lines = table(sections) + footer(sections, default=not args.observable)
    if args.explain:
        lines += ["", _START] * (args.discard == "auto") + _explained(sections)
    print("\n".join(lines))
    if args.require is not None:
        text = f"not reached by {'; '.join(missed)}" if missed else "reached"
        print(f"required ± {args.require:g}: {text}")
    return int(bool(missed))


_START = (
    "Frames at the start are left out if their energy, their volume or what the members differ by\n"
    "is more than four standard errors from that of the others (--discard auto)."
)


def _explained(sections: list[Section]) -> list[str]:
    """Explanations of the numbers. Those that hold for a whole run are given once."""
    lines: list[str] = []
    for section in sections:
        for run, (observable, result) in zip(section.parts, section.results, strict=True):
            name = observable.name + f" at {section.name}" * (len(sections) > 1)
            about: dict[str, Any] = {"reference": run.reference_name, "weights": run.frame_weights}
            about |= {"unit": unit_symbol(observable), "again": bool(lines)}
            lines += ["", explain(result, name, **about)]
    return lines


class _Group(NamedTuple):
    """Runs that are averaged together."""

    runs: list[Run]
    along: TrajectoryObservables | None  # observables that are computed from their positions
    potential: PotentialSource | None = None


def _sections(runs: list[Run], args: argparse.Namespace, function: Any = None) -> list[Section]:
    """Averages of the runs, or a function of them, at each temperature or for each potential."""
    if args.each:
        return [_section(group, None, args, function) for group in _groups(runs, args)]
    group = _Group(runs, along_trajectories(runs, args))
    if args.trajectory and group.along is None:
        raise QuorumError("--trajectory: no observable needs it; name one with --observable")
    return [_section(group, kelvin, args, function) for kelvin in args.at_temperature or [None]]


def _section(
    group: _Group, temperature_K: float | None, args: argparse.Namespace, function: Any
) -> Section:
    """Averages over one group of runs, at one temperature."""
    frames, along, potential = pooled(group.runs, temperature_K), group.along, group.potential
    options: dict[str, Any] = {"method": _method(args), "order": args.order or 1}
    if potential is not None:
        frames, along = potential.alone(frames), along and along.changed(potential.observable)
        if frames.energies_eV.shape[1] == 1:  # the expansion needs differences between members
            options["method"] = "direct"
    chosen = observables_of(frames, along, temperature_K, args)
    results = []
    for part, observable in chosen:
        if function is None:
            shown, result = observable, part.average(observable, **options)
        else:
            shown, result = part.function(function, observable, **options)
        if potential is not None:
            result = potential.judged(part, observable, result)
        results.append((shown, result))
    parts = [part for part, _ in chosen]
    return Section(frames, parts, results, potential.name if potential else "")


def _method(args: argparse.Namespace) -> str:
    return "direct" if args.direct else "auto" if args.order is None else "cumulant"


def _trajectory_of_each(runs: list[Run], files: list[list[str]]) -> list[list[str]]:
    """The trajectory files of each run, from the values of --trajectory."""
    if len(files) == 1 < len(files[0]) and all(run.n_beads == 1 for run in runs):
        files = [[file] for file in files[0]]  # the shell expanded dump.*
    if len(files) not in (1, len(runs)):
        raise QuorumError(
            f"--trajectory: got {len(files)} for {len(runs)} runs; give one for each, or one of all"
        )
    return files * len(runs) if len(files) == 1 else files


def _groups(runs: list[Run], args: argparse.Namespace) -> list[_Group]:
    """The groups of --each: the runs at each temperature, or the best run for each potential."""

    @cache
    def group(*numbers: int) -> _Group:
        options, chosen = copy(args), [runs[k] for k in numbers]
        options.trajectory = [args.trajectory[k] for k in numbers if args.trajectory]
        return _Group(chosen, along_trajectories(chosen, options))

    if args.each == "potential":
        number = {id(run): k for k, run in enumerate(runs)}
        return [group(number[id(x.run)])._replace(potential=x) for x in potential_sources(runs)]
    kelvins = sorted({run.temperature_K for run in runs})
    return [group(*(k for k, run in enumerate(runs) if run.temperature_K == T)) for T in kelvins]


def _missed(sections: list[Section], largest: float) -> list[str]:
    """Averages that are not ok, or have an error above `largest` (in their unit), with reasons."""
    missed = []
    for section in sections:
        for observable, result in section.results:
            resolved = np.asarray(result.model_error) != 0
            model = np.where(resolved, result.model_error, result.model_error_bound)
            errors = {"sampling": result.statistical_error, "model": model}
            reasons = [f"{name} error" for name, x in errors.items() if np.max(x) > largest]
            reasons += [result.verdict] * (result.verdict != "ok")
            if reasons:
                where = f"{observable.name} at {section.name}"
                missed.append(f"{where} ({', '.join(reasons)})")
    return missed


def _figures(path: str | None, names: Sequence[str]) -> list[FigureFile]:
    """The figure files to write. With several sections, each file name ends with its section."""
    if path is None:
        return []
    if len(names) < 2:
        return [FigureFile(path)]
    stem, suffix = os.path.splitext(path)
    figures = [FigureFile(f"{stem}-{name.replace('/', '-')}{suffix}") for name in names]
    for file in figures:
        file.check()
    return figures


def runs_of(args: argparse.Namespace) -> list[Run]:
    """Read the run that the command line names, and the runs to pool with it."""
    numbers = [] if args.runs is None else args.runs.replace(" ", "").split(",")
    expect(all(map(str.isdecimal, numbers)), "--runs", args.runs, "numbers such as 2,3")
    names = [args.members] if isinstance(args.members, str) else args.members or []
    # --member-column also takes the files that follow it
    n_names = len(names)
    while n_names > 1 and not args.files and Path(names[n_names - 1]).is_file():
        n_names -= 1
    each, files = getattr(args, "each", None), tuple(args.files or names[n_names:])
    if not files and args.input is None:
        files = (find_run(),)
        print(f"run: {files[0]}", file=sys.stderr)
    first = Request(
        files=files,
        members=",".join(names[:n_names]) or None,
        committee=tuple(args.committee or ()),
        input_path=args.input,
        temperature_K=args.temperature,
        runs=tuple(map(int, numbers)) or None,
        all_replicas=not args.trajectory,
        each=each,
        reference=args.reference,
        discard=args.discard,
        committee_unit=args.committee_unit,
        lammps_units=args.lammps_units,
        every=args.every,
    )
    runs = read_pool(
        first, args.also or (), every_state=bool(each) or args.at_temperature is not None
    )
    if args.bias is None:
        return runs
    exchange = runs[0].exchange
    if len(runs) > 1 and (":" in args.bias or {run.exchange for run in runs} != {exchange or None}):
        raise QuorumError(
            f"--bias: expected one run, or a column of one replica exchange, got {len(runs)} runs; "
            "average them one by one"
        )
    return [_without_bias(run, args) for run in runs]


def _without_bias(frames: Run, args: argparse.Namespace) -> Run:
    path, colon, names = args.bias.rpartition(":")
    stated, _, time_unit = (args.bias_unit or "").partition(",")
    if colon:
        own_fs = own_timestep_fs(frames)
        step_fs = own_fs if args.timestep is None else args.timestep
        if step_fs is None:
            raise QuorumError(f"{path}: the time step is not known; give --timestep in fs")
        if own_fs is None and frames.stride == 1 and args.every is None:
            where = frames.table.path
            raise QuorumError(f"{where}: the steps between frames are not known; give --stride")
        unit, time_unit = "", time_unit or "ps"
        frames, values = read_bias(frames, path, names, timestep_fs=step_fs, time_unit=time_unit)
    else:
        column = frames.table.column(args.bias)
        unit, values = column.unit, column.values
    unit_eV = energy_unit_eV(stated or unit)
    if stated and unit and unit_eV != energy_unit_eV(unit):
        raise QuorumError(f"--bias-unit: got {stated}, but {args.bias} is in {unit}; leave it out")
    if unit_eV is None:
        raise QuorumError(
            f"--bias {args.bias}: got {stated or unit or 'no unit'}, expected a unit of energy; "
            "give --bias-unit (PLUMED: kj/mol, unless its UNITS say otherwise; LAMMPS: as pe)"
        )
    return without_bias(frames, values * unit_eV, args.bias)


def along_trajectories(
    runs: Sequence[Run], args: argparse.Namespace
) -> TrajectoryObservables | None:
    """The observables that must be computed from positions, for all runs; None if there are
    none."""
    names = []
    for name in dict.fromkeys(args.observable or ()):
        recipe = name.partition(":")[0]
        known = recipe in RECIPES or "." in recipe
        positions = args.trajectory or runs[0].trajectories or ":" in name
        if known and positions and not runs[0].table.has(name):
            names.append(name)
    if not names:
        return None
    files = args.trajectory or [run.trajectories for run in runs]  # a record may name them
    if not all(files):
        raise QuorumError(f"--observable {names[0]}: needs positions, but there is no --trajectory")
    trajectories = [[open_trajectory(path, args) for path in paths] for paths in files]
    return TrajectoryObservables(runs, names, trajectories, args.timestep)


def open_trajectory(path: str, args: argparse.Namespace) -> Trajectory:
    """Open a file of --trajectory, or one that a record names."""
    options: dict[str, Any] = {"units": args.lammps_units, "cell": stated_cell(args.cell)}
    return Trajectory(path, elements=args.elements, every=args.every, **options)


def stated_cell(texts: Sequence[str] | None) -> list[float] | None:
    """The numbers of --cell; empty for "none", None if it is not given."""
    if texts is None:
        return None
    words = " ".join(texts).replace(",", " ").split()
    cell = None
    with contextlib.suppress(ValueError):
        cell = [] if words == ["none"] else [float(word) for word in words]
    good = cell is not None and len(cell) in (0, 3, 6, 9)
    expect(good, "--cell", " ".join(texts), "A B C in Å, A B C α β γ, or none")
    return cell


def observables_of(
    frames: Run, along: TrajectoryObservables | None, target: float | None, args: argparse.Namespace
) -> list[tuple[Run, Observable]]:
    """The observables that were asked for, each with the frames in which it is known."""
    if not args.observable:
        names = frames.names()
        if not names:
            add = frames.table.how_to_add.format(f"{frames.roles.driving} or others")
            raise QuorumError(f"{frames.table.path}: no observable in it fluctuates; {add}")
        return [(frames, frames.observable(name, args.units)) for name in names]
    chosen = []
    for name in dict.fromkeys(args.observable):
        if along is not None and name in along:
            chosen.append(along.pooled(name, target))
        else:
            chosen += [(frames, frames.observable(x, args.units)) for x in frames.expand(name)]
    return chosen


def _report(sections: list[Section], args: argparse.Namespace) -> dict[str, Any]:
    """The content of --json."""
    reports = [
        {"inputs": _inputs(section, args), "observables": [_numbers(*x) for x in section.results]}
        for section in sections
    ]
    several = {f"{args.each or 'temperature'}s": reports}
    return several if args.each or len(reports) > 1 else reports[0]


def _inputs(section: Section, args: argparse.Namespace) -> dict[str, Any]:
    """Files, frames and settings behind the averages of a section."""
    frames = section.frames
    own = "temperature_K constant_volume kT_eV n_discarded stride n_beads n_atoms".split()
    return {name: getattr(frames, name) for name in own} | {
        "properties": ", ".join(frames.table.files),
        "committee": frames.committee_paths,
        "input": args.input,
        "models": [{"file": v, "sha256": k} for k, v in frames.table.models.items()],
        "reference": frames.reference_name,
        "reference_checked": frames.checked,
        "method": _method(args),
        "order": args.order or 1,
        "n_frames": len(frames.steps),
        "first_step": frames.steps[0],
        "last_step": frames.steps[-1],
        "n_members": frames.energies_eV.shape[1],
        "members": frames.potentials,
        "committee_unit": args.committee_unit,
        "notes": notes_on(frames),
        "outside_data": [departure.numbers() for departure in frames.departures],
        "potential": section.potential or None,
    }


_OF_MEMBERS = (
    *("model_error", "model_error_bound", "model_error_uncorrected", "model_error_noise"),
    *("members", "members_sampling_error", "sigma_h", "second_to_first_order"),
)


def _numbers(observable: Observable, result: Reweighted) -> dict[str, Any]:
    """One observable for --json. An unresolved model error is 0, and has a bound."""
    resolved = np.asarray(result.model_error) > 0
    numbers = {
        "name": observable.name,
        "unit": observable.unit,
        "paired": observable.committee == "paired",
        "axes": [vars(axis) for axis in observable.axes],
        "names": observable.names,
        **{k.replace("statistical_error", "sampling_error"): v for k, v in vars(result).items()},
        "members": result.every_member,
        "model_error_bound": np.where(resolved, None, result.model_error_bound),
        "notes": result.notes + observable.note.splitlines(),
    }
    alone = bool(np.isnan(result.model_error).all())
    return numbers | (dict.fromkeys(_OF_MEMBERS) if alone else {})


def run_plot(args: argparse.Namespace) -> None:
    """Draw averages. For a replica exchange without --observable, draw how its replicas mixed."""
    first, alone = args.files[0], len(args.files) == 1 and not args.observable
    if alone and (Path(first).is_dir() or kind_of(first) == "record"):
        header, rows = read_exchange(first)
        if not len(rows):
            raise QuorumError(f"{first}: has no attempt yet; wait for the first one")
        save(exchange_figure(header, rows, title=args.title), args.plot)
        print(args.plot)
        return
    table = TableFile(f"{args.plot}.dat")
    table.check()
    good = args.per_atom or args.atoms >= args.with_momenta
    expect(good, "--atoms", args.atoms, "their number (--with-momenta needs it)")
    atoms = None if args.per_atom and not args.atoms else args.atoms
    reports = {
        file: _report_of_run(file, args.observable)
        for file in args.files
        if not file.endswith(".json")
    }
    choices = args.observable or (), args.at or (), atoms, args.with_momenta, args.label
    averages = series.read_series(args.files, *choices, computed=reports, parts=args.part)
    words: dict[str, Any] = {"labels": args.ylabel, "title": args.title, "place": args.legend}
    width = None if args.width is None else args.width / 25.4
    save(draw.figure(averages, args.against, width=width, **words), args.plot)
    table.write(series.as_text(averages, args.against))
    for sentence in series.doubts(averages, args.against):
        warn(sentence)
    print(args.plot, table, sep="\n")


def _report_of_run(file: str, observables: list[str] | None) -> dict[str, Any]:
    """Averages at every temperature of a run, as `quorum reweight --json` reports them."""
    kind = kind_of(file)
    if kind == "record":
        runs = read_records(file)
        kelvins = sorted({run.temperature_K for run in runs})
        options = _Options(observable=observables, at_temperature=kelvins)
    elif kind == "LAMMPS" or file.endswith(".xml"):
        runs = read_pool(Request((file,), each="temperature"), (), every_state=True)
        options = _Options(observable=observables, each="temperature")
    else:
        raise QuorumError(f"{file}: expected a log, i-PI input, record or averages in JSON")
    sections = _sections(runs, options)
    for note in sections[0].frames.notes:
        if isinstance(note, LeftOutRuns):
            warn(f"{file}: {note} (an option of `quorum reweight`; plot its --json file)")
    return as_json(_report(sections, options))
