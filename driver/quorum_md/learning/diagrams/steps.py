"""The rule of the loop: take the step that lowers the largest part of an error above its goal."""

from __future__ import annotations

from collections.abc import Collection
from enum import Enum

import numpy as np

from ...verification import Verified


class Step(Enum):
    """A way to lower the error of a verified value."""

    RUNS = "longer runs"
    POINTS = "more single points"
    CELLS = "larger cells"
    FIT = "another fit"


def choose_step(result: Verified, goal: float, possible: Collection[Step]) -> Step | None:
    """Return the next step; None if the goal is met, or if the `possible` steps cannot meet it.

    Another fit is always possible. It also lowers the errors of single points and small cells.
    """
    variances = {Step.RUNS: result.of_model.sampling_error**2}
    variances[Step.POINTS] = result.single_point_error**2 * (Step.POINTS in possible)
    variances[Step.CELLS] = result.cell_error**2 * (Step.CELLS in possible)
    lasting = np.nan_to_num(result.k_point_error) ** 2
    variances[Step.FIT] = result.sampling_error**2 - lasting - sum(variances.values())
    if Step.RUNS not in possible:
        lasting += variances.pop(Step.RUNS)
    if not lasting < goal**2 < result.sampling_error**2:
        return None
    return max(variances, key=variances.__getitem__)


def count_points(result: Verified, goal: float, n_points: int) -> int:
    """Return the single points that should meet a goal, at most twice the present `n_points`."""
    variance = 1.1 * result.single_point_error**2
    room = max(goal**2 - result.run_error**2, variance / 2)
    return max(n_points + 5, round(n_points * variance / room))
