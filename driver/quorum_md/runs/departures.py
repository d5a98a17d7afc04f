"""Stretches in which a run was outside the data of its model, from the lines that engines write.

``pair_style quorum`` writes a line into the log when a run is outside, and one when it is back.
Every `run` command says so anew. The driver of i-PI writes a comment into the properties file at
every look that finds the run outside. The ASE calculator and `quorum score` mark the frames.

`outside_data` is the rule by which every command judges such stretches.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ..base.alarm_terms import ADVICE, EVERY, EXTRAPOLATED, LOOKS, left_at
from ..base.arrays import Integers
from ..base.reasons import Kind, Reason
from ..base.tables import PathLike, text_blocks
from ..migrations.pickles import Restorable

# The words of these lines are a file format: released versions write and read them.
MARK = " the data of the model "  # in all of them
_FINDING = r"atom \d+ \(\w+\).*"
_OUTSIDE = re.compile(rf"[#\s]*quorum: the run is outside{MARK}at step (\d+): ({_FINDING})")
_INSIDE = re.compile(rf"\s*quorum: the run is inside{MARK}since step (\d+)\s*$")
_OPEN = 2**62  # the end of a stretch, as long as no line has told it
_BRIEF = 0.25  # largest fraction of the steps of a run that counts as a brief departure


@dataclass(frozen=True)
class Departure(Restorable):
    """A stretch of a run outside the data of its model."""

    step: int  # at which the alarm was raised
    end_step: int  # first step that no longer belongs to it
    finding: str  # which atom was outside at `step`, and how

    @property
    def sentence(self) -> Reason:
        """When and how the run extrapolated, and what to do."""
        return left_at(self.step, self.finding)

    def moved(self, n_steps: int) -> Departure:
        """The same stretch where steps are counted from `n_steps` earlier."""
        return replace(self, step=self.step + n_steps, end_step=self.end_step + n_steps)

    def numbers(self) -> dict[str, object]:
        """The stretch for programs. Atoms have the numbers of the engine."""
        _, atom, element, *_ = self.finding.split()
        return vars(self) | {"atom": int(atom), "element": element.strip("()")}


def outside_data(fact: str, share: float, advice: str = ADVICE) -> Reason:
    """The reason against a result whose run was outside for this fraction of its sampled steps.

    The result is invalid. A `share` of NaN stands for a trace of 0.2.0 that does not tell whether
    the alarm came before the sampled steps; that makes it doubtful.
    """
    kind = Kind.BRIEFLY_OUTSIDE_DATA if share <= _BRIEF else Kind.OUTSIDE_DATA
    return Reason(kind, fact, advice, "doubtful" if np.isnan(share) else "invalid")


class Outside(NamedTuple):
    """How the sampled steps of a run were outside the data; all is empty if they were not."""

    finding: str = ""  # of the first alarm that counts
    share: float = 0.0  # fraction of these steps

    @classmethod
    def at(cls, departures: Iterable[Departure], steps: Integers) -> Outside:
        """Compare stretches with the steps that were sampled. Earlier stretches do not count."""
        late = [x for x in departures if len(steps) and x.end_step > steps.min()]
        is_outside = np.zeros(len(steps), dtype=bool)
        for stretch in late:
            is_outside |= (stretch.step <= steps) & (steps < stretch.end_step)
        return cls(late[0].finding, float(is_outside.mean())) if late else cls()

    @classmethod
    def joined(cls, parts: Sequence[Outside], lengths: Sequence[int]) -> Outside:
        """The sum over the parts of a run, which have these numbers of steps."""
        findings = [part.finding for part in parts if part.finding]
        if not findings:
            return cls()
        return cls(findings[0], float(np.average([x.share for x in parts], weights=lengths)))

    def reasons(self, subject: str, where: str = "", advice: str = ADVICE) -> list[Reason]:
        """The reason "`subject` extrapolated beyond the training data `where`: …", if it did."""
        event = " ".join(filter(None, [subject, EXTRAPOLATED, where]))
        return (
            [outside_data(f"{event}: {self.finding}", self.share, advice)] if self.finding else []
        )


def reason_of(departures: Sequence[Departure], steps: Integers) -> Reason | None:
    """The reason against a run that has these stretches within its sampled steps, if any."""
    if not departures:
        return None
    return outside_data(departures[0].sentence.fact, Outside.at(departures, steps).share)


def line_of(step: int, finding: str) -> str:
    """The line that says that a run is outside."""
    return f"quorum: the run is outside{MARK}at step {step}: {finding}"


def of_lammps_run(lines: Iterable[str], last_step: int) -> tuple[Departure, ...]:
    """Stretches of one `run` command, from lines of the log and the step of its last row."""
    found: list[Departure] = []
    for line in lines:
        if match := _OUTSIDE.match(line):
            found.append(Departure(int(match[1]), _OPEN, match[2].strip()))
        elif found and (match := _INSIDE.match(line)):
            found[-1] = replace(found[-1], end_step=int(match[1]))
    return tuple(replace(x, end_step=min(x.end_step, max(x.step, last_step) + 1)) for x in found)


def of_looks(lines: Iterable[str], n_steps: int = EVERY) -> tuple[Departure, ...]:
    """Stretches of a run whose lines each stand for the next `n_steps` steps.

    A line with an earlier step shows a restart, which undoes what came later.
    """
    found: list[Departure] = []
    for line in lines:
        match = _OUTSIDE.match(line) if MARK in line else None
        if not match:
            continue
        step = int(match[1])
        if found and found[-1].end_step > step + n_steps:
            found = [*up_to(found, step)]
        if found and step < found[-1].end_step + LOOKS * EVERY:  # too soon to have been back
            found[-1] = replace(found[-1], end_step=step + n_steps)
        else:
            found.append(Departure(step, step + n_steps, match[2].strip()))
    return tuple(found)


def of_frames(steps: Integers, findings: Sequence[str]) -> tuple[Departure, ...]:
    """Return the stretches of frames at `steps` (n,); a frame inside the data has no finding."""
    found: list[Departure] = []
    was_outside = False
    for step, finding in zip(steps.tolist(), findings, strict=True):
        is_outside = bool(re.match(_FINDING, finding))
        if is_outside and was_outside:
            found[-1] = replace(found[-1], end_step=step + 1)
        elif is_outside:
            found.append(Departure(step, step + 1, finding))
        was_outside = is_outside
    return tuple(found)


def of_ipi_properties(path: PathLike, step_column: int | None) -> tuple[Departure, ...]:
    """Stretches in a properties file of i-PI, without those that a restart has undone."""
    lines: list[tuple[int, str]] = []
    for _, text in text_blocks(path, "i-PI"):
        for line in text.split("\n") if lines or MARK in text else ():
            if match := _OUTSIDE.match(line):
                lines.append((int(match[1]), line))
            elif step_column is not None and line.strip()[:1] not in ("", "#"):
                # a row follows the comment of its step
                while lines and lines[-1][0] > float(line.split()[step_column]):
                    lines.pop()
    return of_looks(line for _, line in lines)


def up_to(departures: Iterable[Departure], step: int) -> tuple[Departure, ...]:
    """The stretches up to a step, from which the run was repeated."""
    return tuple(
        replace(x, end_step=min(x.end_step, step + 1)) for x in departures if x.step <= step
    )


def in_rows(
    departures: Sequence[Departure], steps: Integers, chosen: NDArray[np.bool_]
) -> tuple[Departure, ...]:
    """The stretches that touch chosen rows, of a replica that was in other states too."""
    kept = []
    for departure in departures:
        first, end = np.searchsorted(steps, [departure.step, departure.end_step])
        if chosen[min(first, len(steps) - 1) : max(end, first + 1)].any():
            kept.append(departure)
    return tuple(kept)
