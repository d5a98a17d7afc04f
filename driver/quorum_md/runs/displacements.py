"""The mean square displacements that our engines write beside their rows.

`pair_style quorum` writes a line for each atom type into the log, and `quorum i-pi` a comment for
each element into the properties files. They count from the last frame, so that discarding the start
of a run leaves their origin in the averaged steps.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import groupby
from typing import NamedTuple

import numpy as np

from ..base.arrays import Array, Integers
from ..base.tables import PathLike, text_blocks
from .relaxation import Motion, motion_of

MARK = "quorum: displacements 1: "  # with the version of the format
_LINE = re.compile(
    rf"{MARK}type (\S+) at (\S+) A\^3/atom, from step (\d+) every (\d+), in A\^2:(.* 0)\s*$"
)
MOST_OF_BULK_A3 = 200.0  # for each atom; in a larger box, a cluster that rotates seems to flow
_LEAST_SHARE = 0.4  # of the averaged steps that a job must cover to show that atoms do not flow


class Displacements(NamedTuple):
    """The displacements of the atoms of one type during one job."""

    name: str  # of the type: "2", or "Mo"
    volume_A3: float  # of the box, for each atom
    first_step: int
    interval: int  # steps between two values
    squares_A2: Sequence[float]  # from the last frame, whose own value is 0

    def format_line(self) -> str:
        """Return the text that `parse_line` reads, in ASCII."""
        values = "".join(f" {square_A2:.3g}" for square_A2 in self.squares_A2)
        return (
            f"{MARK}type {self.name} at {self.volume_A3:.4g} A^3/atom, from step {self.first_step} "
            f"every {self.interval}, in A^2:{values}"
        )

    def select(self, steps: Integers) -> Array:
        """Return the mean square displacements in Å² within the range of `steps`, latest first."""
        own_steps = self.first_step + self.interval * np.arange(len(self.squares_A2))
        is_within = (steps.min() <= own_steps) & (own_steps <= steps.max())
        return np.array(self.squares_A2)[is_within][::-1]


def parse_line(line: str) -> Iterator[Displacements]:
    """Yield the displacements in a line; nothing if it is cut short or damaged."""
    with suppress(ValueError):
        if match := _LINE.search(line):
            squares_A2 = tuple(map(float, match[5].split()))
            if np.isfinite(squares_A2).all() and float(match[2]) > 0:
                yield Displacements(
                    match[1], float(match[2]), int(match[3]), int(match[4]), squares_A2
                )


def read_comments(paths: Iterable[PathLike]) -> tuple[Displacements, ...]:
    """Read the mean square displacements from the comments in properties files of i-PI."""
    blocks = (text for path in paths for _, text in text_blocks(path, "i-PI") if MARK in text)
    lines = (line for text in blocks for line in text.split("\n") if MARK in line)
    return tuple(found for line in lines for found in parse_line(line))


def judge_displacements(recorded: Sequence[Displacements], steps: Integers) -> tuple[Motion, ...]:
    """Classify the motion of each atom type, from the job that covers most of the averaged steps.

    Args:
        recorded: The displacements that the engine wrote, for all types and jobs, in order.
        steps: The averaged steps, shape (n,).

    Returns:
        A motion for each type; none if that job is too short, or its box is mostly vacuum.
    """
    jobs = [[*job] for _, job in groupby(recorded, lambda x: (x.first_step, x.interval))]
    jobs = [job for job in jobs if job[0].volume_A3 < MOST_OF_BULK_A3]
    if not jobs:
        return ()

    def count_steps(job: list[Displacements]) -> int:
        """Count the averaged steps that a job's displacements span; at most 0 if they span none."""
        return job[0].interval * (len(job[0].select(steps)) - 1)

    longest = max(reversed(jobs), key=count_steps)
    if count_steps(longest) <= 0:
        return ()
    latest = {part.name: part for part in longest}  # a restart may repeat a job
    motions = tuple(
        motion_of(f"type {name}", part.select(steps), part.volume_A3)
        for name, part in latest.items()
    )
    is_whole = count_steps(longest) >= _LEAST_SHARE * np.ptp(steps)
    return motions if is_whole or all(x.state == "flows" for x in motions) else ()
