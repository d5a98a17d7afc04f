"""``quorum verify``: the result that the user's own DFT would have given."""

import argparse
import sys
from typing import Any

from ..analysis import load_runs
from ..base.files import STOPPED
from ..base.run_file import command_of
from ..diagram.output.experiment import format_experiment
from ..errors import QuorumError
from ..figures import save
from ..structures.write import write_frames
from ..verification import (
    Dft,
    frames_of_both_phases,
    frames_of_phases,
    frames_to_verify,
    verify,
    verify_melting_point,
    verify_transitions,
)
from ..verification.output import figure, table_of
from ..verification.single_points import check_request, is_code, write_inputs
from . import write_report
from .html.verify import verify_page
from .learn import signals_as_ctrl_c
from .output_options import asks_for_page, write_page
from .reweight import reading, runs_of

_OF_RUNS = (
    *("observable", "trajectory", "model", "at_temperature", "add_to", "pool", "temperature"),
    *("per_atom", "per_molecule"),
)
_FOR_RUNS: tuple[Any, Any] = frames_to_verify, verify


def tell(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def run_verify(args: argparse.Namespace) -> int:
    """Write frames for DFT, or correct results by DFT; 1 if --error is not reached."""
    code, files = _dft(args)
    is_run_file = len(args.files) == 1 and args.files[0].endswith(".toml")
    inputs, options = _of_run_file(args) if is_run_file else _of_run(args)
    choose, correct = _functions_for(args.files[0]) if is_run_file else _FOR_RUNS
    if args.no_tie_lines and correct is not verify_transitions:
        raise QuorumError("--no-tie-lines: is for phases.toml; leave it out")
    try:
        with signals_as_ctrl_c():
            if args.output is not None:
                check_request(code, args.n)
                frames = choose(*inputs, args.n, results=files, k_points=args.k_points, **options)
                _write(args, frames, code, files)
                return 0
            options |= {"n": args.n, "error": args.error, "most": args.most, "tell": tell}
            options["no_spin"] = args.no_spin
            verification = correct(*inputs, code or files, **options)
    except KeyboardInterrupt:
        tell("interrupted; resume with the same command")
        return STOPPED
    if args.plot is not None:
        save(figure(verification), args.plot)
    packed = verification.diagram.pack(args.json) if verification.diagram and args.json else {}
    if not write_report(args.json, verification.report() | packed):
        print(*table_of(verification), sep="\n")
        for line in (
            format_experiment(verification.diagram.equilibria) if verification.diagram else ()
        ):
            print(line)
    if asks_for_page(args):
        run_file = args.files[0] if is_run_file else None
        write_page(args, verify_page(verification, args.dft, run_file, bool(args.add_to)))
    return int(not verification.is_met)


def _dft(args: argparse.Namespace) -> tuple[Dft | None, list[str]]:
    """The code and the files of results that --dft names."""
    if not args.dft and args.output is None:
        raise QuorumError(
            "verify: give -o to write frames for DFT, or --dft with results or a code"
        )
    shows_results = args.json or args.plot or asks_for_page(args)
    if args.output is not None and (args.error is not None or shows_results):
        raise QuorumError(
            "-o: only writes frames; leave out --error, --json, --plot and --report, or -o"
        )
    codes, files = [*filter(is_code, args.dft)], [x for x in args.dft if not is_code(x)]
    if not codes:
        return None, files
    if len(codes) > 1 or (files and args.output is None):
        raise QuorumError("--dft: a code must stand alone, in quotes")
    if args.output is not None and "{input}" in codes[0]:
        raise QuorumError("-o: a command writes no inputs; give dft.py:calculator, or leave out -o")
    options = args.folder, args.at_once, args.k_points, args.python
    return Dft(codes[0], *options, reuse_process=args.reuse_process), files


def _functions_for(path: str) -> tuple[Any, Any]:
    """The functions that choose frames and that correct, by the tables of a run file."""
    if (command := command_of(path)) == "phases":
        return frames_of_phases, verify_transitions
    if command == "pin":
        return frames_of_both_phases, verify_melting_point
    found = f"is for `quorum {command}`" if command else "has no table [phases]"
    raise QuorumError(f"{path}: {found}; give the run file of `quorum phases` or `quorum pin`")


def _of_run_file(args: argparse.Namespace) -> tuple[list[Any], dict[str, Any]]:
    for name in _OF_RUNS:
        if getattr(args, name, None) is not None and getattr(args, name) is not False:
            raise QuorumError(
                f"--{name.replace('_', '-')}: is not for {args.files[0]}; leave it out"
            )
    n_atoms = 32 if args.atoms is None else args.atoms
    options = {"n_atoms": n_atoms, "folder": args.folder, "tell": tell}
    return args.files, options | ({"tie_lines": False} if args.no_tie_lines else {})


def _of_run(args: argparse.Namespace) -> tuple[list[Any], dict[str, Any]]:
    if args.atoms is not None:
        advice = "for a large run, verify a small one: --add-to"
        raise QuorumError(f"--atoms: is for pin.toml and phases.toml; {advice}")
    kelvin, *more = args.at_temperature or [None]
    if more:
        raise QuorumError("--at-temperature: got several, expected one; verify each by itself")
    options = {"trajectories": args.trajectory or (), "model": args.model, "at_K": kelvin}
    options |= {"per_atom": args.per_atom, "per_molecule": args.per_molecule}
    options["reading"] = reading(args)
    if args.add_to is not None:
        large, *positions = args.add_to
        options["add_to"] = load_runs(large, every_state=True, temperature_K=args.temperature)
        options["add_to_trajectories"] = positions
    return [runs_of(args), args.observable or ()], options


def _write(args: argparse.Namespace, frames: list[Any], code: Dft | None, files: list[str]) -> None:
    if not frames:
        raise QuorumError(f"-n: got {args.n}, but --dft has as many results; give more, or no -o")
    write_frames(args.output, frames)
    sizes = " or ".join(map(str, sorted({len(atoms) for atoms in frames})))
    print(f"{args.output}: {len(frames)} frames of {sizes} atoms")
    task, place = "compute their energies, forces and stress", "RESULTS"
    if code is not None:
        place = str(write_inputs(code, frames))
        print(f"{place}: {len(frames)} folders with their inputs")
        task = "run your code in each folder that has no output"
    results = " ".join(dict.fromkeys([*files, place]))
    print(f"next: {task}; then give --dft {results} in place of -o")
