"""The command ``quorum``.

The options of its subcommands are in `options` and `analysis_options`. ``quorum i-pi`` is run by
``run_i_pi``, and so on. Their modules are imported on demand, since they may load torch.
"""

import argparse
import atexit
import gc
import importlib
import io
import json
import os
import re
import shlex
import sys
import warnings
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any, NoReturn

from .._version import __version__
from ..base import early_signal
from ..base.checks import nearest
from ..base.crashes import allow_restart
from ..base.mpi import limit_threads
from ..base.outputs import ReportFile, check_outputs
from ..base.remedies import override_advice
from ..base.text import PLAIN
from ..errors import QuorumError, QuorumWarning, as_sentence, show_warnings_plainly
from ..figures import check_figure_path, style
from ..lammps.plugin import IN_COMMAND
from . import analysis_options, options
from .advice import remedies_of
from .output_options import asks_for_page, check_page_path, naming_files
from .values import BadValue, check_units, take_clear_values

_WAYS_IN = {
    "a run of LAMMPS, i-PI or ASE": "quorum reweight log.lammps",
    "a potential": "quorum new phases && quorum phases phases.toml",
    "DFT or a foundation model": "quorum new phases --formula MgO --code diep",
}
_GROUPS = {
    "first steps": {"new": "write input files to start from", "doctor": "test this installation"},
    "models": {
        "check": "validate a potential: stability tests, speed, and errors against DFT",
        "learn": "compute an average or a transition by active learning with your DFT code",
        "fit": "fit a committee of machine-learning interatomic potentials to DFT data",
        "import": "combine MACE, metatrain or metatomic models in one committee",
        "calibrate": "calibrate the uncertainty of a committee on held-out structures",
        "tune": "adjust a committee to measured values, such as a melting point or a density",
        "baseline": "add a baseline potential that takes over where the committee is uncertain",
        "electrons": "add the free energy of hot electrons to a committee",
    },
    "simulations": {
        "phases": "get melting points and phase diagrams of a potential, DFT or a foundation model",
        "lammps": "build the LAMMPS plugin (pair_style quorum)",
        "i-pi": "check and run an i-PI input, for classical or path-integral dynamics",
        "client": "serve a model to a running i-PI over a socket",
        "remd": "run replica exchange (parallel tempering) with LAMMPS",
        "pin": "compute melting points by interface pinning (`phases` is usually cheaper)",
    },
    "analysis": {
        "reweight": "compute averages of a run with uncertainty quantification, by reweighting",
        "verify": "correct an average or a melting point by thermodynamic perturbation to DFT",
        "combine": "propagate sampling and model errors through a formula of several results",
        "score": "compute the energies of a committee for the frames of a finished run",
        "plot": "draw a phase diagram, averages against temperature, or the exchange of replicas",
        "free-energy": "compute free energies and melting points of all members by reweighting",
        "transport": "compute thermal conductivity and viscosity by the Green–Kubo relations",
        "curie": "compute Curie temperatures by Monte Carlo, and magnons by spin-wave theory",
        "cv": "evaluate PLUMED order parameters (collective variables) and their biases",
        "view": "show structures in a web page, coloured by the uncertainty of each atom",
        "select": "choose frames for active learning: those that reduce the model error most",
    },
}
COMMANDS = {name: text for group in _GROUPS.values() for name, text in group.items()}
# modules and their commands; any other command has a module of its own name
_MODULES = {
    "start": ("new", "doctor", "lammps"),
    "structures": ("cv", "score", "view"),
    "committees": ("fit", "import", "calibrate", "baseline", "electrons"),
    "simulations": ("i-pi", "client", "remd", "pin"),
    "reweight": ("plot",),
    "properties": ("free-energy", "transport", "curie"),
}


def write_report(path: str | None, report: Any) -> bool:
    """Write a report as JSON to a file, or print it for "-". Returns whether it was printed."""
    if not path:
        return False
    from ..analysis.reports import as_json  # imports numpy, which --help does not wait for

    text = json.dumps(as_json(report), indent=1, ensure_ascii=False)
    if path in ("-", True):  # True: from a program that was written for the flag
        print(text)
        return True
    ReportFile(path).write(text + "\n")
    return False


def leave_working_folder() -> None:
    """Remove the working folder from the import path: a stranger's numpy.py there would run.

    `python -m` puts that folder first. So does an empty entry in PYTHONPATH, also for child
    processes. The folder stays if PYTHONPATH names it.
    """
    here = os.path.realpath(os.curdir)
    words = [word for word in os.environ.get("PYTHONPATH", "").split(os.pathsep) if word]
    os.environ["PYTHONPATH"] = os.pathsep.join(words)
    if not any(os.path.realpath(word) == here for word in words):
        sys.path[:] = [entry for entry in sys.path if os.path.realpath(entry or os.curdir) != here]


def _spare_the_collector() -> None:
    """Search all objects for garbage less often, and not at the end.

    Imports make most of them: with torch, these searches take a quarter of a short command.
    """
    gc.set_threshold(*gc.get_threshold()[:2], 100)
    atexit.register(gc.freeze)


def _help() -> str:
    lines = [
        "usage: quorum COMMAND [options]; `quorum COMMAND --help` shows the options",
        "Phase diagrams and averages from machine-learning potentials, with their uncertainty.",
        "",
        "three ways in, each with an example:",
        *(f"  from {start:31}{example}" for start, example in _WAYS_IN.items()),
        "",
    ]
    for title, group in _GROUPS.items():
        lines += [f"{title}:", *(f"  {name:13}{brief}" for name, brief in group.items())]
    return "\n".join(lines)


class _Parser(argparse.ArgumentParser):
    """Parser whose optional positional arguments may also follow an option.

    argparse takes STRUCTURE as left out in ``quorum check MODEL --seconds 5 STRUCTURE``.
    """

    def parse_known_args(self, args: Any = None, namespace: Any = None) -> Any:
        words = sys.argv[1:] if args is None else args
        check_units(self, words)
        found, rest = super().parse_known_args(words, namespace)
        if asks_for_page(found) or hasattr(found, "ranks"):  # new ranks repeat the command
            found.command_line = shlex.join([*self.prog.split(), *words])
        for action in self._get_positional_actions():
            is_missing = action.nargs == "?" and getattr(found, action.dest) is action.default
            if is_missing and action.default not in words and rest and not rest[0].startswith("-"):
                self._check_value(action, rest[0])
                setattr(found, action.dest, rest.pop(0))
        return found, rest

    def error(self, message: str) -> NoReturn:
        """Stop with a message; for a misspelt option it names the nearest one."""
        start, _, words = message.partition(": ")
        if start == "unrecognized arguments":
            for name in re.findall(r"(?<!\S)--[\w-]+", words):
                if (advice := nearest(name, _options_of(self))).endswith("?"):
                    super().error(f"{start}: {name}; {advice}")
        super().error(message)


def _options_of(parser: argparse.ArgumentParser) -> Iterator[str]:
    """Options of a command and of its subcommands."""
    for action in parser._actions:
        if action.help != argparse.SUPPRESS:
            yield from action.option_strings
        if isinstance(action, argparse._SubParsersAction):
            for step in action.choices.values():
                yield from _options_of(step)


def parser_of(command: str, all_options: bool = False) -> argparse.ArgumentParser:
    """The parser of a subcommand. Its help shows the option groups only with `all_options`."""
    module = analysis_options if command in _GROUPS["analysis"] else options
    add = getattr(module, f"add_{command.replace('-', '_')}")
    texts = options.texts(COMMANDS[command], add)
    parser = _Parser(prog=f"quorum {command}", **texts)
    parser.add_argument("--debug", action="store_true", help="show the traceback of an error")
    add(parser, parser.add_argument)
    take_clear_values(parser)
    if len(parser._action_groups) > 2 and not all_options:
        parser.add_argument("--help-all", action="store_true", help="show all options and exit")
        del parser._action_groups[2:]
    return parser


def run(command: str, args: argparse.Namespace) -> int:
    """Run a subcommand with parsed arguments, and return its exit code."""
    check_outputs(naming_files(args))
    look: AbstractContextManager[None] = nullcontext()
    if getattr(args, "plot", None) is not None:
        check_figure_path(args.plot)
        look = style(args.style)
    if asks_for_page(args):
        check_page_path(args.report)
        look = style(getattr(args, "style", None))
    name = command.replace("-", "_")
    shared = (module for module, commands in _MODULES.items() if command in commands)
    module = importlib.import_module(f".{next(shared, name)}", __name__)
    with look, override_advice(remedies_of(args)):
        return getattr(module, f"run_{name}")(args) or 0


def main(argv: Sequence[str] | None = None) -> int:
    """Run one subcommand; returns the exit code (0 done, 2 input that cannot be used)."""
    if argv is None:  # a process of its own
        leave_working_folder()
        _spare_the_collector()
        limit_threads()
        os.environ[IN_COMMAND] = "yes"
    for stream in (sys.stdout, sys.stderr):  # a terminal may lack characters such as Å
        if isinstance(stream, io.TextIOWrapper):
            stream.reconfigure(errors=PLAIN)
    command, *arguments = (sys.argv[1:] if argv is None else argv) or ["--help"]
    if command in ("-h", "--help", "--version"):
        print(f"quorum-md {__version__}" if command == "--version" else _help())
        return 0
    if command not in COMMANDS:
        print(f"error: {command}: no such command; {nearest(command, COMMANDS)}", file=sys.stderr)
        return 2
    if argv is None and command in ("remd", "pin", "phases"):  # before their slow imports
        early_signal.note_from_now_on()
        allow_restart(sys.argv[1:])
    if "--help-all" in arguments:
        parser_of(command, all_options=True).print_help()
        return 0
    try:
        args = parser_of(command).parse_args(arguments)
    except BadValue as error:
        print(f"error: {error}", file=sys.stderr)
        return 2
    show_warnings_plainly()
    warnings.simplefilter("always", QuorumWarning)
    # ASE warns once mpi4py is imported; here every rank reads its own files
    warnings.filterwarnings("ignore", "MPI was initialized in ase.parallel", FutureWarning)
    try:
        return run(command, args)
    except BrokenPipeError:
        return 0
    except (QuorumError, OSError, MemoryError, ModuleNotFoundError) as error:
        sentence = as_sentence(error)
        if args.debug or sentence is None:
            raise
        print(f"error: {sentence}", file=sys.stderr)
        return 2
    except KeyboardInterrupt:
        print("interrupted", file=sys.stderr)
        return 130
