"""``quorum phases``: free energies and phase diagrams."""

import argparse
import time
from typing import Any

from .._io.files import STOPPED
from .._parsing.toml_input import _has_teacher
from .._processes.mpi import run_on_all
from .._report.phases import phases_page
from ..diagram._output.binary_figure import check_view
from ..diagram._output.files import write_anchored_tables, write_tables
from ..diagram._output.view import View
from ..errors import QuorumError, warn
from ..phases import analyse, run
from ..phases._inner import (
    describe_input,
    find_phases,
    lines,
    numbers,
    read_landscape,
    read_phases,
    status,
)
from . import write_report
from ._page_option import asks_for_page, write_page
from ._view_option import NAMES, collect_view_options
from .simulations import tell


def run_phases(args: argparse.Namespace) -> int:
    """Check, run or analyse phases.toml; 1 if it asks for something that was not reached."""
    began, path = time.monotonic(), args.input
    if (args.check or args.status or args.only) and (args.json or args.plot or asks_for_page(args)):
        raise QuorumError(
            "--json, --plot and --report: are for results; leave out --check, --status, --only"
        )
    if args.dft and not args.check:
        raise QuorumError("--dft: is a part of --check; give both")
    view_options = collect_view_options(args)
    if view_options and not args.plot:
        raise QuorumError(f"{NAMES}: are for the figure; give --plot too")

    if _has_teacher(path):
        from ._phases_from_dft import run_from_dft

        return run_from_dft(args)
    if args.dft or args.submit:
        option = "--dft" if args.dft else "--submit"
        raise QuorumError(f"{option}: is for a run file with [dft], which {path} lacks; remove it")

    def look(world: Any) -> int:
        for line in describe_input(path, world):
            print(line)
        return 0

    def work(world: Any) -> int:
        news = tell if args.json != "-" else lambda _: None
        if view_options:
            find_phases(read_phases(path), world, news)
            check_view(View.from_options(**view_options), read_landscape(path).domain)
        code = run(path, world, only=args.only, report=news, began=began)
        if world.rank == 0 and code == STOPPED:
            news("stopped; resume with the same command")
        elif world.rank == 0 and args.only is None:
            code = _show(args)
        return int(world.bcast(code))

    if args.status:
        print(*status(read_landscape(path)), sep="\n")
        return 0
    if args.analyse:
        return _show(args)
    return run_on_all("phases", args.debug, look if args.check else work)


def _show(args: argparse.Namespace) -> int:
    diagram = analyse(args.input)
    runs = diagram._landscape
    check_view(View.from_options(**collect_view_options(args)), runs.domain)
    write_tables(runs, runs.system.file.folder)
    write_anchored_tables(runs, runs.system.file.folder)
    if not (args.json and write_report(args.json, numbers(runs) | diagram._pack(args.json))):
        print(*lines(runs), sep="\n", flush=True)
    if args.plot is not None and diagram.phases:
        diagram._shown.plot(args.plot, **collect_view_options(args))
    elif args.plot is not None:
        warn(f"{args.plot}: is not drawn, as no phase has a free energy")
    if asks_for_page(args):
        write_page(args, phases_page(diagram))
    return int(bool(diagram.shortfalls))
