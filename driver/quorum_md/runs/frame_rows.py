"""Pair the frames of a trajectory with the rows of a run, where equal steps do not suffice.

The files of a replica exchange may follow replicas instead of states, and GPUMD writes no steps.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from copy import copy
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from ..base.arrays import Array, Integers
from ..base.tables import number
from ..errors import QuorumError, few
from ..structures.scan import frame_format
from .conditions import Trait
from .ensemble_checks import check_ensemble
from .sampling import UNSORTED
from .steps import find_names
from .support import Unsupported

if TYPE_CHECKING:
    from ..structures.trajectory import Trajectory
    from .run import Run

_ENERGY_TOLERANCE = (
    0.1  # largest median difference of equal energies, over their standard deviation
)


def find_replica(run: Run, path: str) -> int | None:
    """Return the number of the replica that wrote a trajectory; None if no input names the file.

    Raises `QuorumError` if the name fits the files of several replicas.
    """
    files = run.sampling.replica_files
    replicas = {replica for name in find_names(path, files) for replica in files[name]}
    if len(replicas) > 1:
        raise QuorumError(
            f"{path}: is the dump of the replicas {few(map(str, sorted(replicas)))}, expected one; "
            "give each replica a dump of its own, and keep the names and folders of the files"
        )
    return replicas.pop() if replicas else None


def find_system(run: Run, path: str) -> str:
    """Return the prefix of the system of i-PI that wrote a file; "" if its name does not tell."""
    fitting = [x for x in run.sampling.prefixes if Path(path).name.startswith(f"{x}_")]
    return max(fitting, key=len, default="")


def check_system(run: Run, files: Sequence[Trajectory]) -> None:
    """Raise `QuorumError` for a file that another system of the same i-PI input has written."""
    for file in files:
        prefix = find_system(run, file.path)
        if prefix and prefix != (own := run.sampling.prefixes[0]):
            raise QuorumError(
                f"--trajectory: {file.path} is of the system {prefix}, expected one of {own} for "
                f"{run.table.path}; give the files of all systems that are averaged"
            )


def sort_by_state(run: Run, files: Sequence[Trajectory]) -> list[Trajectory]:
    """Join the frames that replicas wrote while they were in the state of a run.

    Files that follow no known replica are returned as they are.
    """
    replicas = [find_replica(run, file.path) for file in files]
    if not files or None in replicas:
        return [*files]
    whole = copy(files[0])
    whole.first_frames = None
    whole.parts = [
        file.with_steps(run.steps[run.replicas == replica])
        for file, replica in zip(files, replicas, strict=True)
    ]
    if next(whole.scan(), None) is None:
        raise QuorumError(
            f"--trajectory: {few(x.path for x in files)} has no frame while its replica was at "
            f"{run.temperature_K:g} K; give the dumps of all replicas"
        )
    return [whole]


def doubt_unsorted_frames(run: Run, files: Sequence[Trajectory]) -> Run:
    """Add a doubt if a trajectory of a replica exchange cannot be assigned to a replica.

    No log names such a file, so that it may mix frames of all temperatures.
    """
    parts = [part for file in files for part in file.parts or [file]]
    if not run.sampling.replica_files or all(x.steps is not None for x in parts):
        return run
    path = next(x.path for x in parts if find_replica(run, x.path) is None)
    fact = f"no replica's log names {path}, which may hold frames of all temperatures"
    remedy = "give the dumps under their first names"
    sampling = run.sampling.add_unsupported([Unsupported(UNSORTED, fact, remedy)])
    return check_ensemble(replace(run, sampling=sampling))


def match_intervals(trajectory: Trajectory, rows: Integers, energies_eV: Array) -> tuple[int, int]:
    """Find the first frame and the first row that belong together, in files without steps.

    Rows and frames must both be written at the end of equal intervals, as GPUMD does. The ratio of
    the two intervals follows from the lengths of the files.

    Args:
        rows: Row index of each energy, from 0 up to the last row, shape (n,).
        energies_eV: Potential energy in these rows, shape (n,).

    Returns:
        The frame and the row, counted from 1; (1, 1) unless the energies confirm another pair.
    """
    frames_eV = _read_energies_eV(trajectory)
    if not len(frames_eV):
        return 1, 1
    ratio = (rows[-1] + 1) / len(frames_eV)
    first_frame = max(round(1 / ratio), 1)
    first_row = max(round(ratio), 1)
    frames = (rows + 1) // first_row * first_frame - 1
    is_paired = ((rows + 1) % first_row == 0) & (frames < len(frames_eV))
    misses_eV = np.abs(frames_eV[frames[is_paired]] - energies_eV[is_paired])
    is_confirmed = (
        len(misses_eV) > 2 and np.median(misses_eV) < _ENERGY_TOLERANCE * energies_eV.std()
    )
    return (first_frame, first_row) if is_confirmed else (1, 1)


def number_frames(run: Run, trajectory: Trajectory) -> Trajectory:
    """Give the frames of GPUMD the steps of their rows; other files are returned as they are."""
    if Trait.TIMED_FRAMES in run.traits:
        timed = copy(trajectory)
        timed.timestep_fs = run.timestep_fs
        timed.every = None
        timed.first_frames = None
        return timed
    if run.sampling.has_steps or trajectory.places is not None or trajectory.first_step:
        return trajectory
    stride = run.stride
    first_frame, first_row = match_intervals(trajectory, run.steps // stride, run.energies_eV[:, 0])
    if (first_frame, first_row) == (1, 1):
        return trajectory
    if trajectory.every not in (None, stride * first_row / first_frame):
        raise QuorumError(
            f"{trajectory.path}: has {first_frame} frame(s) for {first_row} row(s), so --stride "
            f"does not number the rows; leave it out, or put the file beside {run.table.path} as "
            "observer0.xyz"
        )
    n_frames = first_frame * (int(run.steps[-1]) // stride + 1)
    numbered = trajectory.with_places([range(first_frame - 1, n_frames, first_frame)])
    numbered.every = stride * first_row
    numbered.first_step = stride * (first_row - 1)
    return numbered


def _read_energies_eV(trajectory: Trajectory) -> Array:
    """Return the energy in each frame of extended XYZ without steps; none for other files."""
    energies_eV = []
    with suppress(KeyError, ValueError):
        for frame in trajectory.scan() if frame_format(trajectory.path) == "xyz" else ():
            if frame.header.step is not None:
                break
            energies_eV.append(number(frame.header.pairs["energy"]))
        return np.array(energies_eV)
    return np.empty(0)
