"""``quorum reweight`` and ``plot``: averages of runs with both errors, as text and figures."""

import argparse
import contextlib
import os
import sys
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

from ..analysis import Section, averages_of, load_runs, report_of
from ..analysis.reports import as_json, is_diagram, is_report, read_report, report_of_every_state
from ..analysis.sections import misses, trajectory_of_each
from ..averages.explain import explain
from ..base.checks import FIGURE_WIDTH_MM, at_most, expect
from ..base.outputs import FigureFile, TableFile
from ..base.values import split_numbers
from ..errors import QuorumError, hold_warnings, warn
from ..exchange.records import read_exchange
from ..exchange.report import figure as exchange_figure
from ..figures import draw, save, series
from ..figures.average import figure, unit_symbol
from ..observables import load_function
from ..runs.read import find_run, kind_of
from ..runs.records import write_records
from ..runs.run import Run
from . import write_report
from .html.reweight import averages_page
from .locate import check_options, run_locate
from .output_options import NAMES, asks_for_page, collect_view_options, write_page
from .table import columns, footer, table


def run_reweight(args: argparse.Namespace) -> int:
    """Read and average runs, and only then print or write; returns the exit code."""
    good = args.require is None or args.require > 0
    expect(good, "--require", args.require, "an error in the unit of the table")
    check_options(args)
    if args.locate is not None:
        return run_locate(args, runs_of(args), reading(args))
    lines: list[str] = []
    with hold_warnings(lines):
        code = _average_and_write(args, lines)
    if lines:
        print("\n".join(lines))
    return code


def _average_and_write(args: argparse.Namespace, lines: list[str]) -> int:
    """Write the files that are asked for, add the text to `lines`, and return the exit code."""
    figures = _figures(args.plot, [f"{kelvin:g}K" for kelvin in args.at_temperature or ()])
    function = None if args.function is None else load_function(args.function)
    runs, files = runs_of(args), args.trajectory or ()
    method = "direct" if args.direct else "auto" if args.order is None else "cumulant"
    sections = averages_of(
        runs,
        args.observable or (),
        at_K=args.at_temperature or (),
        at_GPa=args.at_pressure or (),
        each=args.each,
        trajectories=files,
        function=function,
        method=method,
        order=args.order or 1,
        units=args.units,
        timestep_fs=args.timestep,
        reading=reading(args),
        per_atom=args.per_atom,
        per_molecule=args.per_molecule,
    )
    if args.each or args.at_pressure:
        figures = _figures(args.plot, [section.name.replace(" ", "") for section in sections])
    if args.record is not None:
        if files:
            is_split = args.each or args.at_pressure
            pairs = zip(runs, trajectory_of_each(runs, files) if is_split else files, strict=True)
            runs = [replace(run, trajectories=tuple(map(str, own))) for run, own in pairs]
        write_records(args.record, runs)
    if args.table is not None:
        TableFile(args.table).write(columns(sections))
    for path, section in zip(figures, sections, strict=False):
        save(figure(section.parts, section.results), path)
    if asks_for_page(args):
        write_page(args, averages_page(sections, runs))
    missed = [] if args.require is None else misses(sections, args.require)
    options = {"method": method, "input_path": args.input, "committee_unit": args.committee_unit}
    if args.json and write_report(args.json, report_of(sections, each=args.each, **options)):
        return int(bool(missed))
    is_verbose = args.explain or getattr(args, "verbose", False)
    lines += table(sections) + footer(sections, default=not args.observable, verbose=is_verbose)
    if args.explain:
        if args.discard == "auto":
            lines += ["", _START]
        lines += _explained(sections)
    if args.require is not None:
        text = f"not reached by {'; '.join(missed)}" if missed else "reached"
        lines.append(f"required ± {args.require:g}: {text}")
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
            name = observable.name + (f" at {section.name}" if len(sections) > 1 else "")
            about: dict[str, Any] = {"reference": run.reference_name, "weights": run.frame_weights}
            about |= {"unit": unit_symbol(observable), "again": bool(lines)}
            lines += ["", explain(result, name, **about)]
    return lines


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
    columns = args.member_column
    names = [columns] if isinstance(columns, str) else columns or []
    # --member-column also takes the files that follow it
    n_names = len(names)
    while n_names > 1 and not args.files and Path(names[n_names - 1]).is_file():
        n_names -= 1
    each, files = getattr(args, "each", None), tuple(args.files or names[n_names:])
    if getattr(args, "locate", None) is not None:  # `verify` and `select` lack both options
        each = "state"
    elif getattr(args, "at_pressure", None):
        each = "pressure"
    if not files and args.input is None:
        files = (find_run(),)
        print(f"run: {files[0]}", file=sys.stderr)
    return load_runs(
        *files,
        pool=args.pool or (),
        each=each,
        every_state=args.at_temperature is not None,
        temperature_K=args.temperature,
        discard=args.discard,
        driven_by=args.driven_by,
        bias=args.bias,
        bias_unit=args.bias_unit,
        input_path=args.input,
        committee=args.committee or (),
        committee_unit=args.committee_unit,
        member_columns=names[:n_names],
        run_numbers=[int(number) for number in numbers],
        all_replicas=not args.trajectory,
        lammps_units=args.lammps_units,
        timestep_fs=args.timestep,
        stride=args.stride,
        harmless=getattr(args, "harmless", ()),
        member_runs=[_split_member_run(x, args) for x in getattr(args, "member_run", None) or ()],
    )


def _split_member_run(words: Sequence[str], args: argparse.Namespace) -> tuple[int, Sequence[str]]:
    """Return the member and the files of one --member-run."""
    is_good = len(words) > 1 and words[0].isdecimal()
    expect(is_good, "--member-run", " ".join(words), "the index of a member, from 0, and its files")
    is_alone = args.locate is None and args.record is None
    expect(is_alone, "--member-run", " ".join(words), "neither --locate nor --record with it")
    return int(words[0]), words[1:]


def reading(args: argparse.Namespace) -> dict[str, Any]:
    """Keywords of `Trajectory` for what the files of --trajectory do not say."""
    cell = stated_cell(args.cell)
    return {
        "elements": args.elements,
        "units": args.lammps_units,
        "every": args.stride,
        "cell": cell,
    }


def stated_cell(texts: Sequence[str] | None) -> list[float] | None:
    """The numbers of --cell; empty for "none", None if it is not given."""
    if texts is None:
        return None
    words = split_numbers(" ".join(texts))
    cell = None
    with contextlib.suppress(ValueError):
        cell = [] if words == ["none"] else [float(word) for word in words]
    good = cell is not None and len(cell) in (0, 3, 6, 9)
    expect(good, "--cell", " ".join(texts), "A B C in Å, A B C α β γ, or none")
    if cell and len(cell) == 6 and texts[0].count(",") == 5:  # 3,6,3,6,3,6 has decimal commas
        expect(min(cell[3:]) >= 30, "--cell", texts[0], "blanks between its numbers")
    return cell


def _plot_diagram(args: argparse.Namespace) -> None:
    from ..diagram import Diagram
    from ..diagram.output.figure import make_figure
    from ..diagram.output.view import View

    for key in ("at", "part", "atoms", "per_atom", "per_molecule", "label", "ylabel"):
        if getattr(args, key):
            raise QuorumError(f"--{key.replace('_', '-')}: is not for a diagram; leave it out")
    diagram = Diagram.load(args.files[0])
    diagram.check_has_phases(args.files[0])
    view = View.from_options(**collect_view_options(args))
    width_in = args.width and args.width / 25.4
    figure = make_figure(diagram.shown.equilibria, width_in, view, args.legend)
    if args.title:
        figure.axes[0].set_title("", loc="left")
    if args.title != "none":
        figure.axes[0].set_title(args.title)
    save(figure, args.plot)
    print(args.plot)


def _read_diagrams(args: argparse.Namespace) -> dict[str, dict[str, Any]]:
    """Return the JSON of each diagram among the files, with the transitions of its own figure."""
    from ..diagram import Diagram
    from ..diagram.output.selection import collect_transitions

    contents = {file: read_report(file) for file in args.files if is_report(file)}
    contents = {file: content for file, content in contents.items() if is_diagram(content)}
    if len(contents) > 1 and not args.at:
        raise QuorumError(
            f"{args.files[1]}: a figure shows one diagram; plot each by itself, or give --at with "
            "a number for each file to compare their transition temperatures"
        )
    for file, content in contents.items():
        if "diagram" in content:  # early releases wrote only the numbers
            shown = Diagram.load(file).shown
            content["transitions"] = as_json(collect_transitions(shown.equilibria))
    return contents


def run_plot(args: argparse.Namespace) -> None:
    """Draw averages. For a replica exchange without --observable, draw how its replicas mixed."""
    expect(args.width is None or args.width > 0, "--width", args.width, "a width in mm")
    at_most("--width", args.width or 0, FIGURE_WIDTH_MM, "mm")
    first, alone = args.files[0], len(args.files) == 1 and not args.observable
    if alone and is_report(first) and is_diagram(read_report(first)):
        _plot_diagram(args)
        return
    if collect_view_options(args):
        raise QuorumError(f"{NAMES}: are for the JSON file of a T–x diagram; leave them out")
    if alone and (Path(first).is_dir() or kind_of(first) == "record"):
        header, rows = read_exchange(first)
        if not len(rows):
            raise QuorumError(f"{first}: has no attempt yet; wait for the first one")
        save(exchange_figure(header, rows, title=args.title), args.plot)
        print(args.plot)
        return
    table = TableFile(f"{args.plot}.dat")
    table.check()
    expect(args.atoms >= 0, "--atoms", args.atoms, "their number")
    atoms = None if args.per_atom and not args.atoms else args.atoms
    reports = {
        file: report_of_every_state(file, args.observable or ())
        for file in args.files
        if not is_report(file)
    }
    reports |= _read_diagrams(args)
    choices = args.observable or (), args.at or (), atoms, args.with_momenta, args.label
    averages = series.read_series(args.files, *choices, reports, args.part, args.per_molecule)
    words: dict[str, Any] = {"labels": args.ylabel, "title": args.title, "place": args.legend}
    width = None if args.width is None else args.width / 25.4
    by_pressure = args.against == "T / K" and any(x.by_pressure for x in averages.values())
    against = "P / GPa" if by_pressure else args.against
    save(draw.figure(averages, against, width=width, **words), args.plot)
    table.write(series.as_text(averages, against))
    for sentence in series.doubts(averages, against):
        warn(sentence)
    print(args.plot, table, sep="\n")
