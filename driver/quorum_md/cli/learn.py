"""``quorum learn``: from a DFT code to an average."""

import argparse
import signal
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, redirect_stdout
from typing import Any

from ..base.files import STOPPED
from ..base.outputs import check_outputs
from ..base.progress_log import listening
from ..base.run_file import has_teacher
from ..errors import QuorumError
from . import write_report
from .output_options import asks_for_page, write_page
from .simulations import tell


def run_learn(args: argparse.Namespace) -> int:
    """Run the loop, check its input, or show what it has found."""
    from ..learning import learn
    from ..learning.averages.input import read_learn
    from ..learning.averages.report import check, numbers, status
    from ..learning.common.tables import naming_teacher

    if has_teacher(args.input):
        raise QuorumError(
            f"{args.input}: has no [average]; add it, or run `quorum phases {args.input}`"
        )
    with_dft = args.dft
    report = args.json
    if with_dft and not args.check:
        raise QuorumError("--dft: is a part of --check; give both")
    if report and args.check:
        raise QuorumError("--json: --check has no values to write; give --status, or neither")
    if asks_for_page(args) and args.check:
        raise QuorumError("--report: --check has no values to write; give --status, or neither")
    check_outputs({"input": args.input, "json": report})
    with redirect_stdout(sys.stderr if report == "-" else sys.stdout):
        try:
            with signals_as_ctrl_c(), listening(tell):
                if args.check or args.status:
                    with naming_teacher(file := read_learn(args.input)):
                        code = check(file, with_dft) if args.check else status(file)
                    if args.check:
                        return code
                else:
                    code = learn(args.input, tell=tell)
        except KeyboardInterrupt:
            tell(f"interrupted; resume with `quorum learn {args.input}`")
            return STOPPED
    if report:
        write_report(report, numbers(read_learn(args.input)))
    if asks_for_page(args):
        from .html.learn import learn_page

        write_page(args, learn_page(read_learn(args.input)))
    return code


@contextmanager
def signals_as_ctrl_c() -> Iterator[None]:
    """Let the signals of a batch system raise KeyboardInterrupt, so that local DFT ends too."""
    from ..models.dft.jobs import Suspended

    def suspend(*_: Any) -> None:
        raise Suspended

    numbers = [signal.SIGTERM, signal.SIGUSR1]
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:  # as under nohup
        numbers.append(signal.SIGHUP)
    before = {number: signal.signal(number, suspend) for number in numbers}
    hook, main = sys.unraisablehook, threading.get_ident()

    def repeat(lost: Any) -> None:
        """Python drops an exception that is raised within a finaliser."""
        if not issubclass(lost.exc_type, KeyboardInterrupt):
            hook(lost)
            return
        number = signal.SIGTERM if lost.exc_type is Suspended else signal.SIGINT
        threading.Timer(0.05, signal.pthread_kill, (main, number)).start()

    sys.unraisablehook = repeat
    try:
        yield
    finally:
        sys.unraisablehook = hook
        for number, handler in before.items():
            signal.signal(number, handler)
