"""The end of a loop: single points on small runs of its committee give the values of DFT."""

from __future__ import annotations

import math

from ase import Atoms

from ...base.checks import SINGLE_POINTS
from ...base.progress_log import logger
from ..common.labels import fill
from .goals import Goal
from .goals.study import Study
from .state.verified import Record, n_points_of


def measure(goal: Goal, study: Study, record: Record) -> list[Atoms]:
    """Compute single points, and put their corrections into the record.

    More are added if the budget has enough to meet the errors. Nothing here depends on what is
    computed already, so that a loop which was stopped asks for the same structures again.

    Returns:
        The results for the first run.
    """
    dft, samples = goal.settings.dft, [sample for sample, _ in study.samples]
    n = n_points_of(dft)
    n_paid = (dft.calculations - record.n_before) // len(samples) - goal.n_extra
    n_most = min(SINGLE_POINTS, n_paid, *(len(sample.choice) for sample in samples))
    while True:
        logger.info(f"  DFT of {n} frames of {samples[0].n_atoms} atoms from each small run")
        fill(study.samples, goal.for_dft, goal.folder.labels, n, goal.batch_plan)
        record.corrections = study.corrections()
        record.n_single_points = sum(len(sample.points) for sample in samples)
        record.n_atoms = samples[0].n_atoms
        record.force_error = max(sample.difference().force_error for sample in samples)
        n_needed = _n_needed(goal, record, n)
        if not n < n_needed <= n_most:
            return [*samples[0].results.values()]
        n = min(n_most, 2 * n, max(n + 5, int(n_needed)))


def _n_needed(goal: Goal, record: Record, n: int) -> float:
    """Single points of each run that would meet all errors; infinite if none would."""
    rounds = goal.folder.rounds
    needs = [
        math.inf
        if dft.contradicts(error) or dft.correction.run_error > error
        else math.ceil(n * (dft.correction.single_point_error / error) ** 2)
        for _, dft, error in rounds.compared(rounds.rounds[-1])
        if dft is not None
    ]
    return max(needs, default=0)
