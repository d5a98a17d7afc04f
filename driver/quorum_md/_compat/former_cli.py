"""Released functions that take the parsed arguments of `quorum reweight`; see `analysis`."""

import argparse
from collections.abc import Sequence

from ..analysis import _sections, _trajectories
from ..analysis._trajectories import TrajectoryObservables
from ..cli.reweight import _reading
from ..observables import Trajectory
from ..runs.run import Observable, Run


def along_trajectories(
    runs: Sequence[Run], args: argparse.Namespace
) -> TrajectoryObservables | None:
    """The observables that must be computed from positions; None if there are none."""
    asked = args.observable or (), args.trajectory or ()
    return _trajectories.along_trajectories(runs, *asked, _reading(args), args.timestep)


def open_trajectory(path: str, args: argparse.Namespace) -> Trajectory:
    """Open a file of --trajectory, or one that a record names."""
    return Trajectory(path, **_reading(args))


def observables_of(
    frames: Run, along: TrajectoryObservables | None, target: float | None, args: argparse.Namespace
) -> list[tuple[Run, Observable]]:
    """The observables that were asked for, each with the frames in which it is known."""
    return _sections.observables_of(frames, along, target, args.observable or (), args.units)
