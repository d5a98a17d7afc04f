"""Select frames whose DFT results would reduce the model error of an average most."""

from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from numpy.typing import NDArray

from ..averages.reliability import frames_to_label
from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array
from ..base.tables import PathLike
from ..errors import QuorumError
from ..observables import Trajectory
from ..runs.extxyz import MEMBERS
from ..runs.pool import pooled
from ..runs.run import Run
from ..structures.read import read_without_options
from .sections import as_runs, files_by_run, observables_of
from .trajectories import TrajectoryFiles, along_trajectories, open_files, paths_in


class _Candidates(NamedTuple):
    """Frames of one run or file from which to select."""

    energies_eV: Array  # (n, K) member energies
    structures: Callable[[Sequence[int]], list[Atoms]]  # reads the frames with these indices


class Selection(NamedTuple):
    """Frames to compute with DFT: the result of `select_frames`."""

    frames: list[Atoms]  # best first; ``info["part_of_squared_error"]`` is what each removes
    n_candidates: int  # frames from which they were chosen
    observables: list[str]  # those on which the members disagree
    remaining: float  # expected model error with their results, as a fraction of today's


def select_frames(
    runs: PathLike | Run | Sequence[Run],
    n: int,
    observables: Sequence[str] = (),
    *,
    at_K: float | None = None,
    trajectories: PathLike | Trajectory | TrajectoryFiles = (),
    candidates: Sequence[PathLike] = (),
    timestep_fs: float | None = None,
    reading: Mapping[str, Any] | None = None,
) -> Selection:
    """Choose `n` frames whose DFT results would reduce the model error of averages most.

    Args:
        runs, observables, at_K, trajectories, timestep_fs, reading: as in `averages_of`.
        candidates: files of `score` to choose from, in place of the frames of the runs.

    Raises:
        QuorumError: as `averages_of`; no committee; no positions; the members agree.
    """
    files = files_by_run(trajectories)
    runs = as_runs(runs, every_state=at_K is not None, all_replicas=not files)
    if runs[0].energies_eV.shape[1] < 2:
        raise QuorumError(f"{runs[0].table.path}: has one potential, expected a committee")
    along = along_trajectories(runs, observables, files, reading, timestep_fs)
    averages, names = [], []
    for part, observable in observables_of(pooled(runs, at_K), along, at_K, observables):
        # the expansion keeps the members' averages smooth, even if the members differ much
        result = part.average(observable, method="cumulant")
        members = result.members.reshape(part.energies_eV.shape[1], -1)
        size = float(np.sqrt(members.var(axis=0).sum()))
        if size > 0:
            averages.append(members / size)
            names.append(observable.name)
    if not averages:
        raise QuorumError("the members agree on these averages: there is no model error to reduce")
    if candidates:
        sources = [_of_file(path, runs[0].energies_eV.shape[1]) for path in candidates]
    else:
        sources = of_runs(runs, files, reading)
    blocks = [_correlated(source.energies_eV) for source in sources]
    first = np.cumsum([0, *(block[-1] + 1 for block in blocks)])
    labels = np.concatenate([block + k for block, k in zip(blocks, first, strict=False)])
    energies_eV = np.concatenate([source.energies_eV for source in sources])
    rows, remaining = frames_to_label(np.hstack(averages), energies_eV, n, alike=labels)

    starts = np.cumsum([0, *(len(source.energies_eV) for source in sources)])
    chosen: dict[int, Atoms] = {}
    for source, start, end in zip(sources, starts, starts[1:], strict=False):
        inside = [int(row) for row in rows if start <= row < end]
        frames = source.structures([row - int(start) for row in inside])
        chosen |= dict(zip(inside, frames, strict=True))
    for row, share in zip(rows, remaining[:-1] ** 2 - remaining[1:] ** 2, strict=True):
        atoms = chosen[int(row)]
        atoms.info |= {"config_type": "selected", "part_of_squared_error": round(float(share), 4)}
    best_first = [chosen[int(row)] for row in rows]
    return Selection(best_first, len(energies_eV), names, float(remaining[-1]))


def _correlated(energies_eV: Array) -> NDArray[np.intp]:
    """(n,) block of each frame. A block lasts one correlation time of the members' differences."""
    n_frames, deviations = len(energies_eV), energies_eV - energies_eV.mean(axis=1, keepdims=True)
    variance = float(deviations.var(axis=0).sum())
    if n_frames < 2 or variance == 0:
        return np.zeros(n_frames, dtype=np.intp)
    length = n_frames * float(np.sum(variance_of_mean(deviations))) / variance
    return np.arange(n_frames) // max(1, round(length))


def _of_file(path: PathLike, n_members: int) -> _Candidates:
    """Candidates from a file that `quorum score` has written."""
    frames = read_without_options(path)
    energies_eV = [np.ravel(atoms.info.get(MEMBERS, ())) for atoms in frames]
    if wrong := [len(energies) for energies in energies_eV if len(energies) != n_members]:
        raise QuorumError(
            f"{path}: got {wrong[0]} member energies in a frame, expected {n_members}; first run "
            "`quorum score` on it with the models of the run"
        )

    def structures(rows: Sequence[int]) -> list[Atoms]:
        chosen = [frames[row] for row in rows]
        for atoms in chosen:
            del atoms.info[MEMBERS]
            atoms.calc = None
        return chosen

    return _Candidates(np.array(energies_eV), structures)


def of_runs(
    runs: Sequence[Run], trajectories: TrajectoryFiles, reading: Mapping[str, Any] | None
) -> list[_Candidates]:
    """Candidates from runs: the frames whose positions are known."""
    # a path integral gives the positions of its first bead
    files = [files for files in trajectories or [run.trajectories for run in runs] if files]
    if len(files) != len(runs):
        raise QuorumError("the run does not say where its positions are; give --trajectory")
    candidates, reading = [], {**(reading or {}), "together": paths_in(files)}
    for run, paths in zip(runs, files, strict=True):
        trajectory = open_files(run, paths, reading)[0]
        stored = np.concatenate([frames.steps for frames in trajectory.chunks()])
        common = np.isin(run.steps, stored)
        if common.any():
            steps = run.steps[common]
            candidates.append(_Candidates(run.energies_eV[common], _at(trajectory, steps)))
    if not candidates:
        raise QuorumError("--trajectory: has no step in common with the energies; see --stride")
    return candidates


def _at(trajectory: Trajectory, steps: NDArray[np.int64]) -> Callable[[Sequence[int]], list[Atoms]]:
    """A function that reads frames of a trajectory, by their indices in `steps`."""

    def structures(rows: Sequence[int]) -> list[Atoms]:
        chosen_steps = [int(steps[row]) for row in rows]
        by_step = {}
        for frames in trajectory.chunks() if chosen_steps else ():
            for row in np.flatnonzero(np.isin(frames.steps, chosen_steps)):
                # a step that a restart repeats: the last one counts
                by_step[int(frames.steps[row])] = frames.atoms(int(row))
        return [by_step[step] for step in chosen_steps]

    return structures
