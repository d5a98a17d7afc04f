"""``quorum reweight`` and ``plot``: averages of runs with both errors, as text and figures."""

import argparse
import contextlib
import io
import os
import sys
import tempfile
from collections.abc import Sequence
from dataclasses import replace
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
from ..files import read_json
from ..observables import RECIPES, Trajectory, load_function
from ..outputs import FigureFile, TableFile
from ..runs import read
from ..runs.find import find_run
from ..runs.pool import Along, pooled, without_bias
from ..runs.potentials import OfPotential, of_each_potential
from ..runs.run import Observable, Run
from ..tables import energy_unit_eV
from . import parser_of, write_report
from .table import Section, columns, footer, notes_on, table


def run_reweight(args: argparse.Namespace) -> int:
    """Read, reweight, and only then print or write; returns the exit code."""
    good = args.require is None or args.require > 0
    expect(good, "--require", args.require, "an error in the unit of the table")
    figures = _figures(args.plot, [f"{kelvin:g}K" for kelvin in args.at_temperature or ()])
    function = None if args.function is None else load_function(args.function)
    runs = runs_of(args)
    method = "direct" if args.direct else "auto" if args.order is None else "cumulant"

    def averages(of: _Asked, target: float | None = None) -> Section:
        """Average over pooled runs, at one temperature."""
        frames, along, how, name = pooled(of.runs, target), of.along, method, ""
        if of.potential is not None:
            name, frames = of.potential.name, of.potential.alone(frames)
            along = along and along.changed(of.potential.observable)
            # an expansion is one in differences between members
            how = "direct" if frames.energies_eV.shape[1] == 1 else method
        chosen = observables_of(frames, along, target, args)
        options: dict[str, Any] = {"method": how, "order": args.order or 1}
        results = []
        for part, one in chosen:
            if function is None:
                results.append((one, part.average(one, **options)))
            else:
                results.append(part.function(function, one, **options))
            if of.potential is not None:
                results[-1] = one, of.potential.judged(part, one, results[-1][1])
        return Section(frames, [part for part, _ in chosen], results, name)

    if args.each:
        expect(not args.at_temperature, "--at-temperature", args.at_temperature, "no --each")
        if args.trajectory:
            args.trajectory = _trajectory_of_each(runs, args.trajectory)
        sections = [averages(one) for one in _one_by_one(runs, args)]
        figures = _figures(args.plot, [one.name.replace(" ", "") for one in sections])
    else:
        along = along_trajectories(runs, args)
        if args.trajectory and along is None:
            raise QuorumError("--trajectory: no observable needs it; name one with --observable")
        asked = _Asked(runs, along)
        sections = [averages(asked, target) for target in args.at_temperature or [None]]
    if args.record is not None:
        if args.trajectory:
            pairs = zip(runs, args.trajectory, strict=True)
            runs = [replace(run, trajectories=tuple(files)) for run, files in pairs]
        read.write_records(args.record, runs)
    if args.table is not None:
        TableFile(args.table).write(columns(sections))
    for path, section in zip(figures, sections, strict=False):
        save(figure(section.parts, section.results), path)
    reports = [
        {
            "inputs": _inputs(one.frames, args, method) | {"potential": one.potential or None},
            "observables": [_numbers(*pair) for pair in one.results],
        }
        for one in sections
    ]
    missed = [] if args.require is None else _missed(sections, args.require)
    several = {f"{args.each or 'temperature'}s": reports}
    if write_report(args.json, several if args.each or len(reports) > 1 else reports[0]):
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
    """Explanations of the numbers; those that hold for a whole run stand once."""
    lines = []
    for one in sections:
        pairs = enumerate(zip(one.parts, one.results, strict=True))
        for k, (run, (observable, result)) in pairs:
            name = f"{observable.name} at {one.name}" if len(sections) > 1 else observable.name
            about: dict[str, Any] = {"reference": run.reference_name, "weights": run.frame_weights}
            about |= {"unit": unit_symbol(observable), "again": k > 0 or one is not sections[0]}
            lines += ["", explain(result, name, **about)]
    return lines


class _Asked(NamedTuple):
    """Runs that are averaged together."""

    runs: list[Run]
    along: Along | None  # what is computed from their positions
    potential: OfPotential | None = None


def _trajectory_of_each(runs: list[Run], given: list[list[str]]) -> list[list[str]]:
    """Files with the positions of each run, from those of --trajectory."""
    if len(given) == 1 < len(given[0]) and all(run.n_beads == 1 for run in runs):
        given = [[file] for file in given[0]]  # dump.* of a shell
    if len(given) not in (1, len(runs)):
        raise QuorumError(
            f"--trajectory: got {len(given)} for {len(runs)} runs; give one for each, or one of all"
        )
    return given * len(runs) if len(given) == 1 else given


def _one_by_one(runs: list[Run], args: argparse.Namespace) -> list[_Asked]:
    """What --each asks for: runs of each temperature, or those that tell of each potential."""

    def together(numbers: Sequence[int]) -> _Asked:
        own = argparse.Namespace(**vars(args))
        own.trajectory = [args.trajectory[k] for k in numbers if args.trajectory]
        those = [runs[k] for k in numbers]
        return _Asked(those, along_trajectories(those, own))

    if args.each == "potential":
        potentials = of_each_potential(runs)
        numbers = [next(k for k, run in enumerate(runs) if run is x.run) for x in potentials]
        asked = {k: together([k]) for k in dict.fromkeys(numbers)}
        pairs = zip(numbers, potentials, strict=True)
        return [asked[k]._replace(potential=one) for k, one in pairs]
    groups: dict[float, list[int]] = {}
    for number, run in enumerate(runs):
        groups.setdefault(run.temperature_K, []).append(number)
    return [together(numbers) for _, numbers in sorted(groups.items())]


def _missed(sections: list[Section], largest: float) -> list[str]:
    """Averages that are not ok, or not known to within `largest` in their own unit, and why."""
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
    """The figure to draw, or one for each of several sections, whose name then ends its name."""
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
    """The run of the command line, and those to pool with it."""
    numbers = [] if args.runs is None else args.runs.replace(" ", "").split(",")
    expect(all(map(str.isdecimal, numbers)), "--runs", args.runs, "numbers such as 2,3")
    same = ("reference", "discard", "committee_unit", "lammps_units", "every")
    names = [args.members] if isinstance(args.members, str) else args.members or []
    # files may stand behind the names
    n_names = len(names)
    while n_names > 1 and not args.files and Path(names[n_names - 1]).is_file():
        n_names -= 1
    each, files = getattr(args, "each", None), tuple(args.files or names[n_names:])
    if not files and args.input is None:
        files = (find_run(),)
        print(f"run: {files[0]}", file=sys.stderr)
    first = read.Request(
        files=files,
        members=",".join(names[:n_names]) or None,
        committee=tuple(args.committee or ()),
        input_path=args.input,
        temperature_K=args.temperature,
        runs=tuple(map(int, numbers)) or None,
        all_replicas=not args.trajectory,
        each=each,
        **{name: getattr(args, name) for name in same},
    )
    runs = read.read_pool(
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
    given, _, time_unit = (args.bias_unit or "").partition(",")
    if colon:
        # the clock of PLUMED in i-PI counts steps, as ps
        own_fs = 1e3 if "ensemble_bias" in frames.words.no_observable else frames.timestep_fs
        step_fs = own_fs if args.timestep is None else args.timestep
        if step_fs is None:
            raise QuorumError(f"{path}: the time step is not known; give --timestep in fs")
        if own_fs is None and frames.stride == 1 and args.every is None:
            where = frames.table.path
            raise QuorumError(f"{where}: the steps between frames are not known; give --stride")
        table, unit = read.read_colvar(path), ""
        time: dict[str, Any] = {"timestep_fs": step_fs, "time_unit": time_unit or "ps"}
        columns = [table.column(one).name for one in names.split(",")]
        found = [read.at_steps(table, one, frames.steps, **time) for one in columns]
        frames, values = frames.part(found[0][0]), np.sum([one for _, one in found], axis=0)
        taken = {one.rpartition(".")[0] for one in columns}  # labels; "" of a sum by COMBINE
        for one in table.columns:
            label, _, value = one.name.rpartition(".")
            if value == "bias" and taken.isdisjoint((label, "")) and one.values.any():
                warn(f"{path}: {one.name} acted too; --bias {args.bias},{one.name} takes off both")
    else:
        column = frames.table.column(args.bias)
        unit, values = column.unit, column.values
    unit_eV = energy_unit_eV(given or unit)
    if given and unit and unit_eV != energy_unit_eV(unit):
        raise QuorumError(f"--bias-unit: got {given}, but {args.bias} is in {unit}; leave it out")
    if unit_eV is None:
        raise QuorumError(
            f"--bias {args.bias}: got {given or unit or 'no unit'}, expected a unit of energy; "
            "give --bias-unit (PLUMED: kj/mol, unless its UNITS say otherwise; LAMMPS: as pe)"
        )
    return without_bias(frames, values * unit_eV, args.bias)


def along_trajectories(runs: Sequence[Run], args: argparse.Namespace) -> Along | None:
    """Observables that are computed from positions, in the frames of every run; None if none is."""
    names = []
    for name in dict.fromkeys(args.observable or ()):
        recipe = name.partition(":")[0]
        known = recipe in RECIPES or "." in recipe
        positions = args.trajectory or runs[0].trajectories or ":" in name
        if known and positions and not runs[0].table.has(name):
            names.append(name)
    if not names:
        return None
    files = args.trajectory or [run.trajectories for run in runs]  # that a record knows
    if not all(files):
        raise QuorumError(f"--observable {names[0]}: needs positions, but there is no --trajectory")
    trajectories = [[open_trajectory(path, args) for path in those] for those in files]
    return Along(runs, names, trajectories, args.timestep)


def open_trajectory(path: str, args: argparse.Namespace) -> Trajectory:
    """A file of --trajectory, or one that a record names."""
    how: dict[str, Any] = {"units": args.lammps_units, "cell": stated_cell(args.cell)}
    return Trajectory(path, elements=args.elements, every=args.every, **how)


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
    frames: Run, along: Along | None, target: float | None, args: argparse.Namespace
) -> list[tuple[Run, Observable]]:
    """Observables, each with the frames that it is known in."""
    if not args.observable:
        names = frames.names()
        if not names:
            add = frames.table.how_to_add.format(f"{frames.words.driving} or others")
            raise QuorumError(f"{frames.table.path}: no observable in it fluctuates; {add}")
        return [(frames, frames.observable(name, args.units)) for name in names]
    chosen = []
    for name in dict.fromkeys(args.observable):
        if along is not None and name in along:
            chosen.append(along.pooled(name, target))
        else:
            chosen += [(frames, frames.observable(one, args.units)) for one in frames.expand(name)]
    return chosen


def _inputs(frames: Run, args: argparse.Namespace, method: str) -> dict[str, Any]:
    """What the numbers were made from; `method` is the one asked for."""
    own = ["temperature_K", "constant_volume", "kT_eV", "n_discarded", "stride", "n_beads"]
    own.append("n_atoms")
    return {name: getattr(frames, name) for name in own} | {
        "properties": ", ".join(frames.table.files),
        "committee": frames.committee_paths,
        "input": args.input,
        "models": [{"file": v, "sha256": k} for k, v in frames.table.models.items()],
        "reference": frames.reference_name,
        "reference_checked": frames.checked,
        "method": method,
        "order": args.order or 1,
        "n_frames": len(frames.steps),
        "first_step": frames.steps[0],
        "last_step": frames.steps[-1],
        "n_members": frames.energies_eV.shape[1],
        "members": frames.potentials,
        "committee_unit": args.committee_unit,
        "notes": notes_on(frames),
    }


_OF_MEMBERS = (
    *("model_error", "model_error_bound", "model_error_uncorrected", "model_error_noise"),
    *("members", "members_sampling_error", "sigma_h", "second_to_first_order"),
)


def _numbers(observable: Observable, result: Reweighted) -> dict[str, Any]:
    """One observable. A model error that the run does not resolve is 0, and has a bound."""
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
    """Draw averages; of a record of replica exchange the ladder, unless an average is asked for."""
    first, alone = args.files[0], len(args.files) == 1 and not args.observable
    if alone and (Path(first).is_dir() or read.kind_of(first) == "record"):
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
    how = (args.observable or (), args.at or (), atoms, args.with_momenta, args.label)
    with tempfile.TemporaryDirectory() as folder:
        found = series.read_series(_averages(args, Path(folder)), *how)
    words: dict[str, Any] = {"labels": args.ylabel, "title": args.title, "place": args.legend}
    width = None if args.width is None else args.width / 25.4
    save(draw.figure(found, args.against, width=width, **words), args.plot)
    table.write(series.as_text(found, args.against))
    for sentence in series.doubts(found, args.against):
        warn(sentence)
    print(args.plot, table, sep="\n")


def _averages(args: argparse.Namespace, folder: Path) -> list[str]:
    """Files with averages: those given, and for runs what `quorum reweight` says of them."""
    found = []
    for number, file in enumerate(args.files):
        if file.endswith(".json"):
            found.append(file)
            continue
        kind = read.kind_of(file)
        if kind not in ("record", "LAMMPS") and not file.endswith(".xml"):
            raise QuorumError(f"{file}: expected a log, i-PI input, record or averages in JSON")
        found.append(str(folder / f"{number}.json"))
        words = [file, "--json", found[-1]]
        if kind == "record":  # all of its states
            kelvins = sorted({run.temperature_K for run in read.read_records(file)})
            words += ["--at-temperature", *map(str, kelvins)]
        else:
            words += ["--each", "temperature"]
        for name in args.observable or ():
            words += ["--observable", name]
        with contextlib.redirect_stdout(io.StringIO()):
            run_reweight(parser_of("reweight").parse_args(words))
        first = read_json(found[-1], "")
        for note in first.get("temperatures", [first])[0]["inputs"]["notes"]:
            if note.startswith("left out: run"):
                warn(f"{file}: {note} in quorum reweight --json")
    return found
