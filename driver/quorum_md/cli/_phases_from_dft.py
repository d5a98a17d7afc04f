"""``quorum phases`` for a run file with [dft]."""

import argparse
import sys
from contextlib import redirect_stdout

from .._from_dft._inner import diagram_report as report
from .._from_dft._inner import opened_and_run
from .._io import early_signal
from .._io.files import STOPPED
from .._report.phases_from_dft import verified_phases_page
from ..diagram._output.files import write_anchored_tables
from ..errors import QuorumError, warn
from . import write_report
from ._page_option import asks_for_page, write_page
from ._view_option import NAMES, collect_view_options
from .learn import _signals_as_ctrl_c
from .simulations import tell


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
        return report.status(path, tell)
    try:
        with _signals_as_ctrl_c(), redirect_stdout(sys.stderr if args.json == "-" else sys.stdout):
            if early_signal.noted:
                raise KeyboardInterrupt
            if args.check:
                return report.check(path, tell, args.dft)
            code, loop = (
                (0, report.opened(path))
                if args.analyse
                else opened_and_run(path, None, tell, args.submit)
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
    numbers = args.json and report.numbers(loop, verified) | diagram._pack(args.json)
    if not write_report(args.json, numbers):
        print(*([] if args.analyse else [""]), *lines, sep="\n", flush=True)
    if args.plot is not None:
        diagram._shown.plot(args.plot, **collect_view_options(args))
    if asks_for_page(args):
        write_page(args, verified_phases_page(loop, verified))
    return code or int(is_lacking)
