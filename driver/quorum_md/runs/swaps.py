"""How often the atoms of each element were swapped, along each replica.

A sum over the elements hides one that never moves, and a sum over the replicas one that is frozen.
"""

from __future__ import annotations

import math
import re
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

import numpy as np

from ..base.arrays import Array, Integers
from ..migrations.pickles import Restorable

_HEAD_BYTES = 1 << 20  # of a log, which hold its set-up
_T = TypeVar("_T")
LEARNED_UNTIL = "chains are learned until step"  # in the output of swaps that learn by default


def read_end_of_learning(path: Path) -> int:
    """Return the step until which a log or table says that swaps learn by default, or 0."""
    with suppress(OSError), open(path, "rb") as file:
        found = re.findall(LEARNED_UNTIL.encode() + rb" (\d{1,18})\b", file.read(_HEAD_BYTES))
        return max(map(int, found), default=0)
    return 0


class Turnover(NamedTuple):
    """The accepted swaps of the element that has the fewest."""

    per_atom: float = math.inf  # NaN if they are not counted
    element: str = ""


UNCOUNTED = Turnover(math.nan)


@dataclass(frozen=True)
class SwapHistory(Restorable):
    """Accepted swaps in n intervals of a run, or of all states of a replica exchange."""

    elements: tuple[str, ...]  # (E,) symbols, or names such as "type 2"
    steps: Integers  # (n,) at which the intervals end
    replicas: Integers  # (n,)
    per_atom: Array  # (n, E) swaps in the interval, over the atoms of the element

    def turnover(self, steps: Integers, replicas: Integers) -> Turnover:
        """Count the swaps per atom of the least swapped element, in a state's median replica.

        Args:
            steps: Steps of the state's rows, shape (m,). Only swaps in their range count.
            replicas: Replica number in each of these rows, shape (m,).
        """
        is_during = (steps.min() < self.steps) & (self.steps <= steps.max())

        def along(replica: int) -> Turnover:
            """Return one replica's least swapped element, with its swaps per atom."""
            sums = self.per_atom[is_during & (self.replicas == replica)].sum(axis=0)
            return min(map(Turnover, sums.tolist(), self.elements))

        return take_median_replica(replicas, along, rank_turnover)


def rank_turnover(turnover: Turnover) -> float:
    """Return the sort key of a turnover: its swaps per atom, or −1 if they were not counted."""
    return -1.0 if math.isnan(turnover.per_atom) else turnover.per_atom


def take_median_replica(
    replicas: Integers, along: Callable[[int], _T], key: Callable[[_T], Any]
) -> _T:
    """Return the median of a property over replicas, each weighted by its number of rows.

    Args:
        replicas: Replica number in each row of a state, shape (n,).
        along: Gives the property of the replica with a given number.
        key: Gives the sort key of a property.
    """
    numbers, n_rows = np.unique(replicas, return_counts=True)
    found = sorted(zip(map(along, numbers), n_rows, strict=True), key=lambda x: key(x[0]))
    cumulative_rows = np.cumsum([n for _, n in found])
    median = int(np.searchsorted(cumulative_rows, len(replicas) / 2))
    return found[median][0]


def make_history(
    chains: Iterable[tuple[Integers, Integers, Mapping[str, Array]]],
) -> SwapHistory | None:
    """Convert running counts of accepted swaps into a history; None if there are no counts.

    Args:
        chains: For each run or state, the steps (n,) and replicas (n,) of its rows, and the running
            counts per atom (n,) by element.
    """
    counted = [chain for chain in chains if chain[2]]
    if not counted:
        return None
    elements = tuple(dict.fromkeys(name for *_, counts in counted for name in counts))
    parts = []
    for steps, replicas, counts in counted:
        totals = np.column_stack([counts.get(name, np.zeros(len(steps))) for name in elements])
        changes = np.diff(np.where(np.isfinite(totals), totals, np.nan), axis=0)
        parts.append((steps[1:], replicas[1:], np.fmax(changes, 0)))  # a restart may count anew
    steps, replicas, per_atom = map(np.concatenate, zip(*parts, strict=True))
    return SwapHistory(elements, steps, replicas, per_atom)


def find_rarest(per_atom: Mapping[str, float], swapping: Sequence[str]) -> Turnover:
    """Find the least swapped element of a trajectory among those that may swap.

    Args:
        per_atom: Changes of element per atom, for each element of the trajectory.
        swapping: The elements that may swap, or empty for all. If the run has other names for them,
            they are taken to be the ones that changed most.
    """
    ranked = sorted((Turnover(n, name) for name, n in per_atom.items()), reverse=True)
    named = [x for x in ranked if x.element in swapping]
    return min(named or ranked[: len(swapping) or None])
