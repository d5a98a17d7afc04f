"""``quorum select``: frames whose DFT results would reduce the model error of an average most."""

import argparse
import io

import ase.io

from ..analysis.select import select_frames
from ..base.checks import expect
from ..base.outputs import SelectionFile
from .reweight import reading, runs_of


def run_select(args: argparse.Namespace) -> None:
    """Write the frames whose labels would most reduce the model error of some averages."""
    target, *more = args.at_temperature or [None]
    expect(not more, "--at-temperature", args.at_temperature, "one")
    frames, n_candidates, names, remaining = select_frames(
        runs_of(args),
        args.n,
        args.observable or (),
        at_K=target,
        trajectories=args.trajectory or (),
        candidates=args.candidates or (),
        timestep_fs=args.timestep,
        reading=reading(args),
    )
    text = io.StringIO()
    ase.io.write(text, frames, format="extxyz")
    SelectionFile(args.output).write(text.getvalue())
    print(f"{args.output}: {len(frames)} of {n_candidates} frames, for {', '.join(names)}")
    print(f"with their DFT results the model error should be {remaining:.0%} of today's")
