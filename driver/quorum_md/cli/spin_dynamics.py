"""``quorum curie --magnons`` and ``--spirit``."""

from __future__ import annotations

import argparse
import sys
from typing import Any

from ..base.arrays import Array
from ..base.outputs import TableFile
from ..errors import QuorumError
from ..figures import save
from ..magnetism import Couplings, magnon_report, magnons, write_spirit
from . import write_report


def is_asked_for(args: argparse.Namespace) -> bool:
    """True with --magnons or --spirit; raises `QuorumError` for an option that would do nothing."""
    given = {name for name, value in vars(args).items() if value is not None and value is not False}
    dynamics = given & {"magnons", "spirit"}
    if dynamics and "range" in given:
        raise QuorumError(
            f"--range: is for the Curie temperature, which --{min(dynamics)} does not compute; "
            "leave it out"
        )
    of_magnons = {"g_factor", "path", "complete"}
    of_magnons |= {"plot", "table", "json"} if dynamics else {"moments"}
    if "magnons" not in given and (idle := given & of_magnons):
        name = min(idle).replace("_", "-")
        raise QuorumError(f"--{name}: has no effect here; add --magnons, or leave it out")
    return bool(dynamics)


def run(args: argparse.Namespace, couplings: Couplings, easy_axis_eV: Array | None) -> None:
    """Write the inputs of Spirit, and report the magnons."""
    shared: dict[str, Any] = {"moments_muB": _moments(args.moments), "easy_axis_eV": easy_axis_eV}
    if args.spirit is not None:
        paths = write_spirit(couplings, args.spirit, n_spins=args.spins, **shared)
        members = f" and {len(paths) - 1} members" if len(paths) > 1 else ""
        stream = sys.stderr if args.json == "-" else sys.stdout
        print(f"for Spirit: {paths[0]}{members}", file=stream)
    if not args.magnons:
        return
    if args.g_factor is not None:
        shared["g_factor"] = args.g_factor
    found = magnons(couplings, path=args.path, complete=args.complete, **shared)
    if args.plot is not None:
        save(magnon_report.figure(found), args.plot)
    if args.table is not None:
        TableFile(args.table).write(magnon_report.columns(found))
    if not write_report(args.json, magnon_report.numbers(found)):
        print("\n".join(magnon_report.lines(found)))


def _moments(text: str | None) -> float | dict[str, float] | None:
    if text is None or "=" not in text:
        return None if text is None else float(text)
    return {name: float(size) for name, size in (part.split("=") for part in text.split(","))}
