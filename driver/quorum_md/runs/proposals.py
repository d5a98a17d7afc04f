"""Runs in which a surrogate proposed each frame, and a rejection repeated the former one.

A chain sticks at frames whose energy the surrogate overrates. If it meets few of them, its averages
are off and its errors are too small. The limits are from chains with Gaussian errors of the
surrogate, for an observable that is this error itself (tests/benchmarks/sticking.py).
"""

from __future__ import annotations

import numpy as np

from ..base.reasons import Kind, Reason
from .run import Run

ACCEPTED = "accepted_stretches"  # their column, which counts from the start
LEAST_ACCEPTANCE = 0.25
LEAST_FRAMES = 25.0  # different ones, each weighted by its repetitions


def count_different(energies_eV: np.ndarray) -> float:
    """Return Kish's effective number of distinct frames, from their energies (n,)."""
    _, repetitions = np.unique(energies_eV, return_counts=True)
    return float(len(energies_eV) ** 2 / np.sum(repetitions**2))


def judge_proposals(run: Run) -> Reason | None:
    """Return a reason if too few of a surrogate's proposals were accepted in a run."""
    column = run.table.get(ACCEPTED)
    if column is None or len(run.steps) < 2:
        return None
    state = f"at {run.temperature_K:g} K"
    acceptance = float(np.ptp(column.values)) / (len(run.steps) - 1)
    if acceptance < LEAST_ACCEPTANCE:
        fact = (
            f"{state}, only {100 * acceptance:.0f} % of the surrogate's stretches were accepted "
            f"(limit {100 * LEAST_ACCEPTANCE:.0f} %), so that the chain sticks"
        )
        return Reason(Kind.POOR_SURROGATE, fact, "take fewer atoms, or leave out `surrogate`")
    n_different = count_different(run.energies_eV[:, 0])
    if n_different < LEAST_FRAMES:
        fact = (
            f"{state}, rejections leave {n_different:.0f} different frames (limit {LEAST_FRAMES:g})"
        )
        return Reason(Kind.SHORT_RUN, fact, "raise attempts, and resume")
    return None
