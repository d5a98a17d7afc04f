"""``quorum phases``: free energies and phase diagrams."""

import argparse
import shlex
import warnings
from contextlib import suppress
from functools import partial
from typing import Any

from .._from_potential._inner import run_with_potential
from .._io import early_signal
from .._io.files import STOPPED, OutOfTime
from .._parsing.toml_input import _has_only_model, _has_teacher, _names_one_gpu
from .._processes.crashes import find_first_start
from .._processes.launcher import launch_command
from .._processes.mpi import has_launcher, run_on_all
from .._report.phases import phases_page
from ..diagram import Diagram
from ..diagram._output.binary_figure import check_view
from ..diagram._output.files import write_anchored_tables, write_tables
from ..diagram._output.view import View
from ..errors import QuorumError, warn
from ..phases import analyse
from ..phases._inner import (
    FittedDiagram,
    choose_ranks,
    describe_idle_cores,
    describe_input,
    find_phases,
    numbers,
    read_fitted_diagram,
    read_phases,
    read_ranks,
    status,
    write_results,
)
from . import write_report
from ._page_option import asks_for_page, write_page
from ._view_option import NAMES, collect_view_options
from .learn import _signals_as_ctrl_c
from .simulations import tell


def run_phases(args: argparse.Namespace) -> int:
    """Check, run or analyse phases.toml; 1 if it asks for something that was not reached."""
    began = find_first_start()
    path = args.input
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

    ranks = None if args.ranks is None else read_ranks("--ranks", args.ranks)
    news = tell if args.json != "-" else lambda _: None

    def look(world: Any) -> int:
        for line in describe_input(path, world, ranks):
            print(line)
        return 0

    def work(world: Any) -> int:
        with suppress(OutOfTime):  # the run then stops too
            if view_options:
                find_phases(read_phases(path), world, news, began)
                check_view(View.from_options(**view_options), read_fitted_diagram(path).domain)
        code = run_with_potential(
            path,
            world,
            only=args.only,
            report=news,
            began=began,
            after_pass=partial(_keep_so_far, args),
        )
        if world.rank == 0 and code == STOPPED:
            news("stopped; resume with the same command")
        elif world.rank == 0 and args.only is None:
            code = _show(args)
        return int(world.bcast(code))

    if args.status:
        print(*status(read_fitted_diagram(path)), sep="\n")
        return 0
    if args.analyse:
        return _show(args)
    if not (args.check or has_launcher()):
        if (n_ranks := choose_ranks(path, ranks, news)) > 1:
            return _launch(args, n_ranks)
        if not (ranks or args.only) and (sentence := describe_idle_cores(read_phases(path))):
            news(sentence)
    task = look if args.check else work
    return run_on_all(
        "phases",
        args.debug,
        task,
        _keeps_gpus=_names_one_gpu(path),
        _has_script=not _has_only_model(path),
    )


def _launch(args: argparse.Namespace, n_ranks: int) -> int:
    with suppress(KeyboardInterrupt), _signals_as_ctrl_c():
        if not early_signal.noted:
            return launch_command(shlex.split(args.command_line)[1:], n_ranks)
    return STOPPED


def _keep_so_far(args: argparse.Namespace, runs: FittedDiagram) -> None:
    """Write table and figure of an unfinished run. Their faults are reported at its end."""
    with suppress(QuorumError), warnings.catch_warnings(action="ignore"):
        write_results(runs, is_running=True, figure=args.plot)
        if args.plot is not None:
            Diagram(runs)._shown.plot(args.plot, **collect_view_options(args))


def _show(args: argparse.Namespace) -> int:
    diagram = analyse(args.input)
    runs = diagram._fitted
    check_view(View.from_options(**collect_view_options(args)), runs.domain)
    write_tables(runs, runs.system.file.folder)
    write_anchored_tables(runs, runs.system.file.folder)
    text = write_results(runs, figure=args.plot)
    if not (args.json and write_report(args.json, numbers(runs) | diagram._pack(args.json))):
        print(text, flush=True)
    if args.plot is not None and diagram.phases:
        diagram._shown.plot(args.plot, **collect_view_options(args))
    elif args.plot is not None:
        warn(f"{args.plot}: is not drawn, as no phase has a free energy")
    if asks_for_page(args):
        write_page(args, phases_page(diagram))
    return int(bool(diagram.shortfalls))
