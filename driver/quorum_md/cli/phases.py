"""``quorum phases``: free energies and phase diagrams."""

import argparse
import shlex
import sys
import warnings
from contextlib import redirect_stdout, suppress
from functools import partial
from typing import Any

from ..base import early_signal
from ..base.crashes import find_first_start
from ..base.files import STOPPED, OutOfTime
from ..base.launch import launch_command
from ..base.mpi import has_launcher, run_on_all
from ..base.progress_log import listening
from ..base.run_file import has_only_model, has_teacher, read_gpu_use
from ..diagram import Diagram
from ..diagram.output.binary_figure import check_view
from ..diagram.output.files import write_anchored_tables, write_tables
from ..diagram.output.view import View
from ..errors import QuorumError, warn
from ..learning.common.tables import name_teacher_of, naming_teacher
from ..learning.diagrams import report
from ..learning.diagrams.input import read_diagram
from ..learning.diagrams.start import opened_and_run
from ..learning.surrogate.start import run_with_potential
from ..phases import analyse
from ..phases.execution.preparation import describe_input, find_phases
from ..phases.execution.ranks import choose_ranks, describe_idle_cores
from ..phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ..phases.output.report import numbers, status, write_results
from ..phases.system.input import read_phases, read_ranks
from . import write_report
from .html.content import name_reference
from .html.phases import phases_page
from .html.phases_from_dft import verified_phases_page
from .learn import signals_as_ctrl_c
from .output_options import NAMES, asks_for_page, collect_view_options, write_page
from .simulations import tell

# --------------------------------------------------------------------------------------------------
# ``quorum phases`` for a run file with [dft].


def run_from_dft(args: argparse.Namespace) -> int:
    """Check, run or analyse it; the exit codes are those of `quorum learn`, and 1 as without."""
    path = args.input
    for option in (x for x in ("only", "ranks") if getattr(args, x) is not None):
        raise QuorumError(f"--{option}: is not for a run file with [dft]; give ranks in [run]")
    if collect_view_options(args) and not args.analyse:
        raise QuorumError(
            f"{NAMES}: with [dft] they need the phases of the run; give --analyse too"
        )
    if args.status:
        with listening(tell), naming_teacher(read_diagram(path)):
            return report.status(path)
    try:
        stream = sys.stderr if args.json == "-" else sys.stdout
        listener = None if args.analyse and not args.check else tell
        with signals_as_ctrl_c(), redirect_stdout(stream), listening(listener):
            if early_signal.noted:
                raise KeyboardInterrupt
            if args.check:
                with naming_teacher(read_diagram(path)):
                    return report.check(path, args.dft)
            code, loop = (
                (0, report.opened(path))
                if args.analyse
                else opened_and_run(path, None, args.submit)
            )
            verified = loop.result() if loop else None
    except KeyboardInterrupt:
        print("interrupted; resume with the same command", file=sys.stderr)
        return STOPPED
    if not (loop and verified):
        if args.analyse and loop:
            print(loop.sentence(), file=sys.stderr)
            code = 1
        is_waiting = args.submit and code == STOPPED
        if (args.json or args.plot or asks_for_page(args)) and not is_waiting:
            warn("--json, --plot and --report: nothing is written, as no diagram is verified")
        return code
    lines, is_lacking = report.lines(loop, verified, args.plot)
    diagram = report.make_diagram(loop, verified)
    write_anchored_tables(verified.compared, loop.file.folder)
    numbers = args.json and report.numbers(loop, verified) | diagram.pack(args.json)
    if not write_report(args.json, numbers):
        print(*([] if args.analyse else [""]), *lines, sep="\n", flush=True)
    if args.plot is not None:
        diagram.shown.plot(args.plot, **collect_view_options(args))
    if asks_for_page(args):
        page = verified_phases_page(loop, verified)
        write_page(args, name_reference(page, name_teacher_of(loop.file)))
    return code or int(is_lacking)


# --------------------------------------------------------------------------------------------------
# ``quorum phases``: free energies and phase diagrams.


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

    if has_teacher(path):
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

    @listening(news)
    def work(world: Any) -> int:
        with suppress(OutOfTime):  # the run then stops too
            if view_options:
                find_phases(read_phases(path), world, began)
                check_view(View.from_options(**view_options), read_fitted_diagram(path).domain)
        code = run_with_potential(
            path,
            world,
            only=args.only,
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
        with listening(news):
            n_ranks = choose_ranks(path, ranks)
        if n_ranks > 1:
            return _launch(args, n_ranks)
        if not (ranks or args.only) and (sentence := describe_idle_cores(read_phases(path))):
            news(sentence)
    task = look if args.check else work
    return run_on_all(
        "phases",
        args.debug,
        task,
        gpu_use=read_gpu_use(path),
        has_script=not has_only_model(path),
    )


def _launch(args: argparse.Namespace, n_ranks: int) -> int:
    with suppress(KeyboardInterrupt), signals_as_ctrl_c():
        if not early_signal.noted:
            return launch_command(shlex.split(args.command_line)[1:], n_ranks)
    return STOPPED


def _keep_so_far(args: argparse.Namespace, runs: FittedDiagram) -> None:
    """Write table and figure of an unfinished run. Their faults are reported at its end."""
    with suppress(QuorumError), warnings.catch_warnings(action="ignore"):
        write_results(runs, is_running=True, figure=args.plot)
        if args.plot is not None:
            Diagram(runs).shown.plot(args.plot, **collect_view_options(args))


def _show(args: argparse.Namespace) -> int:
    diagram = analyse(args.input)
    runs = diagram.fitted
    check_view(View.from_options(**collect_view_options(args)), runs.domain)
    write_tables(runs, runs.system.file.folder)
    write_anchored_tables(runs, runs.system.file.folder)
    text = write_results(runs, figure=args.plot)
    if not (args.json and write_report(args.json, numbers(runs) | diagram.pack(args.json))):
        print(text, flush=True)
    if args.plot is not None and diagram.phases:
        diagram.shown.plot(args.plot, **collect_view_options(args))
    elif args.plot is not None:
        warn(f"{args.plot}: is not drawn, as no phase has a free energy")
    if asks_for_page(args):
        write_page(args, phases_page(diagram))
    return int(bool(diagram.shortfalls))
