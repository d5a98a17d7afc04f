"""Read the extrapolation warnings of engines: intervals in which a run left the training data.

``pair_style quorum`` writes a line into the log when the model begins to extrapolate, and another
when it stops. Every `run` command repeats the warning. The driver of i-PI writes a comment into the
properties file at every check that finds extrapolation. The ASE calculator and `quorum score` mark
the frames.

`outside_data` is the rule by which every command judges such intervals.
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
_OPEN_END = 2**62  # provisional end of an interval that no line has closed yet
_MAX_BRIEF_FRACTION = (
    0.25  # largest fraction of the steps of a run that counts as a brief departure
)


@dataclass(frozen=True)
class Departure(Restorable):
    """An interval of steps in which a run was outside the training data of its model."""

    step: int  # at which the warning was raised
    end_step: int  # first step that no longer belongs to it
    finding: str  # which atom was outside at `step`, and how

    @property
    def sentence(self) -> Reason:
        """When and how the run extrapolated, and what to do."""
        return left_at(self.step, self.finding)

    def moved(self, n_steps: int) -> Departure:
        """Return the interval with `n_steps` added to both of its ends."""
        return replace(self, step=self.step + n_steps, end_step=self.end_step + n_steps)

    def numbers(self) -> dict[str, object]:
        """Return the fields, the atom (in the engine's numbering) and its element, for JSON."""
        _, atom, element, *_ = self.finding.split()
        return vars(self) | {"atom": int(atom), "element": element.strip("()")}


def outside_data(fact: str, share: float, advice: str = ADVICE) -> Reason:
    """Build the reason that makes a result invalid because its model extrapolated.

    Args:
        fact: The sentence that says when and how the model extrapolated.
        share: Fraction of the sampled steps that were outside the training data. NaN stands for an
            older trace that does not tell whether the warning came before the sampled steps; the
            result is then only doubtful.
    """
    kind = Kind.BRIEFLY_OUTSIDE_DATA if share <= _MAX_BRIEF_FRACTION else Kind.OUTSIDE_DATA
    return Reason(kind, fact, advice, "doubtful" if np.isnan(share) else "invalid")


class Outside(NamedTuple):
    """Summary of the extrapolation in the sampled steps of a run; empty if there was none."""

    finding: str = ""  # text of the first warning that counts
    share: float = 0.0  # fraction of these steps

    @classmethod
    def at(cls, departures: Iterable[Departure], steps: Integers) -> Outside:
        """Summarise the extrapolation at the sampled `steps` (n,), ignoring earlier intervals."""
        late = [x for x in departures if len(steps) and x.end_step > steps.min()]
        is_outside = np.zeros(len(steps), dtype=bool)
        for stretch in late:
            is_outside |= (stretch.step <= steps) & (steps < stretch.end_step)
        return cls(late[0].finding, float(is_outside.mean())) if late else cls()

    @classmethod
    def joined(cls, parts: Sequence[Outside], lengths: Sequence[int]) -> Outside:
        """Return the first warning of a run's parts, and their mean share of extrapolated steps.

        `lengths` are the numbers of steps of the parts, and weight that mean.
        """
        findings = [part.finding for part in parts if part.finding]
        if not findings:
            return cls()
        return cls(findings[0], float(np.average([x.share for x in parts], weights=lengths)))

    def reasons(self, subject: str, where: str = "", advice: str = ADVICE) -> list[Reason]:
        """List the reason "`subject` extrapolated beyond the training data `where`: …", if any."""
        event = " ".join(filter(None, [subject, EXTRAPOLATED, where]))
        return (
            [outside_data(f"{event}: {self.finding}", self.share, advice)] if self.finding else []
        )


def reason_of(departures: Sequence[Departure], steps: Integers) -> Reason | None:
    """Return the reason against a run that extrapolated; None without `departures`.

    The sampled `steps` (n,) give the fraction of the run that is affected.
    """
    if not departures:
        return None
    return outside_data(departures[0].sentence.fact, Outside.at(departures, steps).share)


def line_of(step: int, finding: str) -> str:
    """Format the extrapolation warning of a step; `finding` says which atom is outside, and how."""
    return f"quorum: the run is outside{MARK}at step {step}: {finding}"


def of_lammps_run(lines: Iterable[str], last_step: int) -> tuple[Departure, ...]:
    """Parse the intervals of extrapolation in the log lines of one LAMMPS `run` command.

    An interval that no line closes ends after `last_step`, the step of the last row.
    """
    found: list[Departure] = []
    for line in lines:
        if match := _OUTSIDE.match(line):
            found.append(Departure(int(match[1]), _OPEN_END, match[2].strip()))
        elif found and (match := _INSIDE.match(line)):
            found[-1] = replace(found[-1], end_step=int(match[1]))
    return tuple(replace(x, end_step=min(x.end_step, max(x.step, last_step) + 1)) for x in found)


def merge_warnings(lines: Iterable[str], n_steps: int = EVERY) -> tuple[Departure, ...]:
    """Merge the warnings of periodic checks into intervals of extrapolation.

    Each warning covers the next `n_steps` steps. A line with an earlier step shows a restart, which
    undoes what came later.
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
    """Merge consecutive frames with an extrapolation warning into intervals.

    Args:
        steps: Step of each frame, shape (n,).
        findings: Text of each frame's warning; empty for a frame inside the training data.
    """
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
    """Read the intervals of extrapolation in a properties file of i-PI.

    Args:
        step_column: Index of the column of steps, if there is one. It serves to drop the warnings
            of steps that a restart has repeated.
    """
    lines: list[tuple[int, str]] = []
    for _, text in text_blocks(path, "i-PI"):
        for line in text.split("\n") if lines or MARK in text else ():
            if match := _OUTSIDE.match(line):
                lines.append((int(match[1]), line))
            elif step_column is not None and line.strip()[:1] not in ("", "#"):
                # a row follows the comment of its step
                while lines and lines[-1][0] > float(line.split()[step_column]):
                    lines.pop()
    return merge_warnings(line for _, line in lines)


def up_to(departures: Iterable[Departure], step: int) -> tuple[Departure, ...]:
    """Cut the intervals off after `step`, from which the run was restarted."""
    return tuple(
        replace(x, end_step=min(x.end_step, step + 1)) for x in departures if x.step <= step
    )


def in_rows(
    departures: Sequence[Departure], steps: Integers, chosen: NDArray[np.bool_]
) -> tuple[Departure, ...]:
    """Select the intervals of a replica that touch the rows which it spent in one state.

    Args:
        steps: Rising steps of all rows of the replica, shape (n,).
        chosen: True for the rows in that state, shape (n,).
    """
    kept = []
    for departure in departures:
        first, end = np.searchsorted(steps, [departure.step, departure.end_step])
        if chosen[min(first, len(steps) - 1) : max(end, first + 1)].any():
            kept.append(departure)
    return tuple(kept)
