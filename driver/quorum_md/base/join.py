"""The one join of files: their rows belong together if they have the same step.

Each file has its own stride. Its time serves where it has no step, and its order where it has
neither. Logs, reruns, extras of i-PI, COLVAR, trajectories and plain tables are all joined here.
"""

from __future__ import annotations

from functools import reduce
from typing import NamedTuple

import numpy as np

from ..errors import QuorumError
from .arrays import Array, Integers
from .tables import whole_numbers


class Rows(NamedTuple):
    """The rows of a file. `path` names it in messages."""

    path: str
    n_rows: int
    steps: Integers | None = None  # (n,), in any order; None if the rows are only counted

    @classmethod
    def at(cls, path: str, steps: Integers) -> Rows:
        """Return rows that have these steps (n,)."""
        return cls(path, len(steps), steps)


def convert_times(
    path: str,
    times_fs: Array,
    timestep_fs: float | None,
    advice: str = "give the file of this run, or add the step to it",
) -> Integers:
    """Return the steps (n,) at some times (n,); raises `QuorumError` if they lie between steps."""
    if timestep_fs is None:
        raise QuorumError(f"{path}: has times but no steps; give --timestep in fs")
    ratios = times_fs / timestep_fs
    steps = whole_numbers(path, "time", np.rint(ratios))
    if np.abs(ratios - steps).max() > 0.05:
        raise QuorumError(
            f"{path}: column time is not a multiple of the time step of {timestep_fs:g} fs; "
            + advice
        )
    return steps


def join_rows(*files: Rows, least: int = 2, ratio: int | None = None) -> list[Integers]:
    """Return the indices (m,) of the rows of each file that belong together, in the order of steps.

    Args:
        files: any number that have steps, or two of which at least one has none. Those two must
            begin at the same step, and without `ratio` also end at the same one.
        least: the fewest shared steps that are accepted.
        ratio: for files without steps, the rows of the second for each row of the first.

    Raises:
        QuorumError: too few steps are shared, or the numbers of counted rows do not fit.
    """
    all_steps = [file.steps for file in files if file.steps is not None]
    if len(all_steps) < len(files):
        return _join_counted(files[0], files[1], ratio)
    known = [np.unique(steps, return_index=True) for steps in all_steps]
    shared = reduce(np.intersect1d, [steps for steps, _ in known])
    if len(shared) < least:
        firsts = [", ".join([*map(str, steps[:3]), "…"][: len(steps)]) for steps in all_steps]
        ranges = [f"{x.path} (steps {k or 'none'})" for x, k in zip(files, firsts, strict=True)]
        raise QuorumError(
            f"{' and '.join(ranges)} have {len(shared)} step(s) in common, expected at least "
            f"{least}; give files of one run, with strides that share steps"
        )
    return [rows[np.isin(steps, shared)] for steps, rows in known]


def _join_counted(first: Rows, second: Rows, ratio: int | None) -> list[Integers]:
    sizes = first.n_rows, second.n_rows
    if ratio:
        rows = np.arange(min(sizes[0], 1 + (sizes[1] - 1) // ratio))
        return [rows, ratio * rows]
    if min(sizes) > 1 and not (max(sizes) - 1) % (min(sizes) - 1):
        return [np.linspace(0, size - 1, min(sizes)).round().astype(np.int64) for size in sizes]
    raise QuorumError(
        f"{second.path}: has {sizes[1]} rows, but {first.path} has {sizes[0]}, and no steps pair "
        "them; name the columns in a first line such as `# step x`, or cut the files to the same "
        "steps. A last row without a line break is taken for unfinished"
    )
