"""The boundaries of the fields of a T–x diagram, as far as they are known."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np

from ...base.arrays import Array
from ..boundaries.compositions import make_end_response
from ..boundaries.fields import Region
from ..boundaries.hull import Hulls
from ..results import Transition
from ..surface import TEMPERATURE, make_states

SHORTEST = 1e-4  # in x, of a tie line whose errors are computed


class Boundary(NamedTuple):
    """The ends of some tie lines on one side."""

    phases: tuple[int, ...]
    side: int
    kelvins: Array
    ends: Array  # (n, 2) of both sides

    @property
    def points(self) -> Array:
        """(n, 2) x and T."""
        return np.column_stack([self.ends[:, self.side], self.kelvins])


def mark_vague(hulls: Hulls, regions: list[Region], kelvins: Array, fractions: Array) -> Any:
    """Return True (temperatures, fractions) in two-phase fields whose errors span the diagram."""
    is_vague = np.zeros((len(kelvins), len(fractions)), dtype=bool)
    for numbers, side, own_K, ends in list_boundaries(hulls, regions):
        middle = len(own_K) // 2
        states = make_states(own_K[middle], hulls.pressure_GPa, ends[middle])
        if np.ptp(ends[middle]) < SHORTEST:
            continue
        response = make_end_response([hulls.phases[k] for k in numbers], states, side)
        # a flat boundary has a large error in x, and is well placed all the same
        run = response.slope(TEMPERATURE)[0] * np.ptp(hulls.kelvins)
        if response.sampling_error[0] > np.hypot(1, run) / 2:
            first, last = np.searchsorted(kelvins, own_K[[0, -1]])
            rows = slice(first, last + 1)
            lows, highs = (np.interp(kelvins[rows, None], own_K, x) for x in ends.T)
            step = 2 * np.diff(fractions).max()
            is_vague[rows] |= (fractions > lows - step) & (fractions < highs + step)
    return is_vague


def keep_known(
    regions: list[Region], kelvins: Array, fractions: Array, is_unknown: Any
) -> list[Region]:
    """Return regions whose cuts are open where a mask (temperatures, fractions) covers them."""
    kept = []
    for region in regions:
        rows = np.searchsorted(kelvins[:-1], region.kelvins)
        reaches = np.maximum(0.45 * np.diff(region.ends), np.diff(fractions).max())
        is_beside = np.abs(fractions - region.ends.mean(axis=1, keepdims=True)) > reaches
        is_open = region.is_open | (is_beside | is_unknown[rows]).all(axis=1)
        if not is_open.all():
            kept.append(region._replace(is_open=is_open))
    return kept


def list_boundaries(hulls: Hulls, regions: list[Region]) -> Iterator[Boundary]:
    """Yield the boundaries of the solutions, as far as their tie lines are known."""
    for region in (x for x in regions if len(x.phases) == 2):
        for rows in region.list_known_rows():
            for side, number in enumerate(region.phases):
                if hulls.phases[number].is_solution:
                    yield Boundary(region.phases, side, region.kelvins[rows], region.ends[rows])


def list_points(point: Transition) -> Array:
    """Return x and T (n, 2) of each phase of an invariant point."""
    return np.column_stack(np.broadcast_arrays(point.fractions, point.mean))


def locate_point(point: Transition) -> Array:
    """Return x and T of the middle phase of an invariant point."""
    return np.array([point.fractions[len(point.fractions) // 2], point.mean])
