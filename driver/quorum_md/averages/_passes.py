"""Signs that runs have sampled both sides of a transition in equilibrium."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise

import numpy as np

from ..arrays import Array, Integers
from .ensemble import FrameWeights
from .equilibration import drift
from .timeseries import variance_of_mean


def expected_acceptance(lower: Array, upper: Array) -> float:
    """The share of exchanges that two states would accept, a measure of their overlap.

    The arguments (n,) and (m,) are their enthalpies, or minus their volumes. In equilibrium as many
    exchanges are accepted against the order of these as along it.
    """
    n_reversed = np.searchsorted(np.sort(upper), lower).sum()
    return min(1.0, 2 * float(n_reversed) / (len(lower) * len(upper)))


def overlap_of(first: Array, second: Array) -> float:
    """`expected_acceptance` for a quantity in two runs, whichever has the larger values.

    It is 1 for a quantity that has the same constant value in both.
    """
    if first.min() == first.max() == second.min() == second.max():
        return 1.0
    return min(expected_acceptance(first, second), expected_acceptance(second, first))


def passes(
    order: Array, weights: Array, pool: FrameWeights, stuck: Iterable[int] = ()
) -> tuple[int, int] | None:
    """How often runs and replicas went from low values of a quantity to high ones, and back.

    A side begins at the typical deviation from the mean towards it: at 1.25 σ of a Gaussian, and in
    the middle of each of two phases, however rare one of them is.

    Args:
        order: (n,) the quantity.
        weights: (n,) weights of the frames at the transition; their sum is 1.
        stuck: numbers of runs that stay in one phase. They reach both sides only by vibrations,
            which are not counted.

    Returns:
        None if the replicas of an exchange are not known.
    """
    deviations = order - weights @ order
    sides = np.zeros(len(order), dtype=int)
    for sign in (-1, 1):
        own = np.maximum(sign * deviations, 0.0)
        sides += sign * (own * (weights @ own) > (1 - 1e-9) * (weights @ own**2))
    of_runs = np.split(sides, np.cumsum(pool.lengths)[:-1])
    for k in stuck:
        of_runs[k][:] = 0
    paths: list[Integers] = []
    for runs, exchange in pool.sources():
        if exchange is None:
            paths.append(sides[runs[0]])
        elif exchange.followed:
            paths += [sides[frames[frames >= 0]] for frames in exchange.frames.T]
        else:
            return None
    changes = np.concatenate([np.diff(path[path != 0]) for path in paths])
    return int((changes > 0).sum()), int((changes < 0).sum())


def misfits(values: Array, pool: FrameWeights) -> Array:
    """(runs,) standard errors between each run's average of a quantity (n,) and that of the pool.

    A run that stays in a phase beyond the transition lacks frames that its neighbours predict at
    its state. States of a replica exchange get 0.
    """
    exchanged = {k for exchange in pool.exchanges for k in exchange.runs}
    values = values - values[0]
    sigmas = np.zeros(len(pool.lengths))
    for k, (start, end) in enumerate(pairwise(np.cumsum([0, *pool.lengths]))):
        if k in exchanged:
            continue
        state = np.searchsorted(np.cumsum(pool.counts), start, side="right")
        change = abs(values[start:end].mean() - pool.states[:, state] @ values)
        error = float(np.sqrt(variance_of_mean(values[start:end])))
        sigmas[k] = change / error if error else 0.0
    return sigmas


def exchange_drift(order: Array, weights: Array, pool: FrameWeights) -> float:
    """Change of a weighted average from the start of replica exchanges to their end, in errors.

    Replicas that all began in one phase agree with each other while they relax.
    """
    values, series = weights * (order - weights @ order), []
    for runs, exchange in pool.sources():
        if exchange is not None:
            for run in runs:
                values[run] -= values[run].mean()
            series.append(np.append(values, 0.0)[exchange.frames].sum(axis=1, keepdims=True))
    change2, error2 = drift(series)[:, 0] if series else (0.0, 0.0)
    return float(np.sqrt(change2 / error2)) if error2 else 0.0
