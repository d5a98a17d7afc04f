"""Equilibration of a run: how many frames to leave out at the start, and what still drifts."""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..errors import QuorumError
from .timeseries import block_length, block_means, variance_of_mean, variance_of_sum

_FEWEST_BLOCKS = 16  # shorter runs are not searched for a drift
_RELAXATION = 1 / 3  # relaxation time of a drift, as a part of the run
# what a relaxation adds to the average of a run, over its size at the start
MEAN_OF_RELAXATION = _RELAXATION * (1 - math.exp(-1 / _RELAXATION))
_DIFFERENT = 4.0  # standard errors between the mean of a start and that of the rest, to drop it
_OUTLYING = 1.5  # deviation of a frame near the start, over the largest one of the rest
_FEWEST_FOR_OUTLIERS = 100  # frames


def transient(series: ArrayLike) -> int:
    """Return how many frames to leave out at the start of a series (n,), at most half of them.

    A cut after d frames is sought that makes the variance of the rest, divided by n − d, smallest:
    the squared error that uncorrelated frames would have. In a run in equilibrium this cut lies
    anywhere, and frames left out there would make errors too small. So a start is left out only if
    its mean is more than four standard errors from that of the rest. The start is all frames before
    the cut, or else the first 1, 2, 4, … of them.

    Source: White, Simulation 69, 323 (1997), doi:10.1177/003754979706900601.
    """
    values = np.asarray(series, dtype=float)
    length = block_length(len(values), 1000)
    coarse = block_means(values, length)
    n = len(coarse)
    start = 0
    if n < 10:
        return 0
    while new := _different_start(coarse[start:], (n - 1) // 2 - start):
        start += new
    return start * length


def _different_start(series: Array, most: int) -> int:
    """Return how many values at the start of a series (n,) are not yet in equilibrium.

    This is one pass of the search in `transient`. The result is at most `most`, and 0 if no start
    has a mean more than four standard errors from that of the rest.
    """
    remaining = len(series) - np.arange(most + 1)  # frames after each cut
    reverse = (series - series.mean())[::-1]
    sums = np.cumsum(reverse)[remaining - 1]
    squares = np.cumsum(reverse**2)[remaining - 1]
    cut = int(np.argmin((squares - sums**2 / remaining) / remaining**2))
    if cut == 0:
        return 0
    rest = series[cut:]
    error2 = float(variance_of_mean(rest))
    variance = float(rest.var(ddof=1))
    sums = np.cumsum(np.append(0.0, rest - rest.mean()))

    def difference(length: int) -> float:
        """Return by how many standard errors the first `length` frames differ from the rest."""
        # variance of such means as measured, and at least what the error of the rest implies
        scatter = float(np.mean((sums[length:] - sums[:-length]) ** 2)) / length**2
        scatter = max(scatter, min(variance, error2 * len(rest) / length))
        standard_error = max(error2 + scatter, 1e-300) ** 0.5
        return abs(float(series[:length].mean() - rest.mean())) / standard_error

    for lengths in ([cut], [2**k for k in range(cut.bit_length())]):
        differences = [difference(length) for length in lengths]
        if max(differences) > _DIFFERENT:
            return lengths[int(np.argmax(differences))]
    return 0


def count_outlying_start(series: Array) -> int:
    """Return how many frames to leave out so that no outlier remains at the start of a series (n,).

    A start that rings, or a replica that has not yet cooled, hardly moves the mean of the start.

    An outlier lies in the first tenth, and 1.5 times as far from the mean of the other frames as
    any of these.
    """
    if len(series) < _FEWEST_FOR_OUTLIERS:
        return 0
    start, rest = np.split(series, [len(series) // 10])
    is_outlying = np.abs(start - rest.mean()) > _OUTLYING * np.abs(rest - rest.mean()).max()
    return int(np.flatnonzero(is_outlying).max(initial=-1)) + 1


def frames_to_discard(discard: str | float, *series: ArrayLike, n_frames: int) -> int:
    """Return the number of frames to leave out at the start of a run.

    Args:
        discard: "auto" for the latest `transient` of all `series`, a number of frames, or a part of
            the run below 1.
        n_frames: length of the run. At least two frames must remain.
    """
    if discard == "auto":
        return max((transient(values) for values in series), default=0)
    try:
        number = float(discard)
    except ValueError:
        number = math.nan
    if not 0 <= number < math.inf or (number >= 1 and number != int(number)):
        raise QuorumError(f"discard: got {discard!r}, expected auto, a number or a part below 1")
    frames = int(number * n_frames) if number < 1 else int(number)
    if n_frames - frames < 2:
        raise QuorumError(f"discard: {discard!r} leaves {max(0, n_frames - frames)} of {n_frames}")
    return frames


def drift(runs: Sequence[Array]) -> Array:
    """Estimate the squared change of an average from start to end of its runs, with its error.

    A relaxation e^{−3t}, t = 0 … 1 over a run, is fitted by least squares. Faster relaxations are
    left to `transient`. Those that take as long as the run, or longer, are hardly seen.

    Args:
        runs: for each run (B, m) contributions of its B blocks of frames to an average with m
            components. The changes of all runs are added up, as in the average.

    Returns:
        (2, m): the squared change and the squared error of the change, for each component.
    """
    change, error2 = np.zeros((2, runs[0].shape[1]))
    for blocks in runs:
        n = len(blocks)
        if n < _FEWEST_BLOCKS:
            continue
        shape = np.exp(-(np.arange(n) + 0.5) / n / _RELAXATION)
        shape -= shape.mean()
        size = shape @ blocks / (shape @ shape)
        rest = blocks - shape[:, None] * size
        change += n * size
        excess = _measure_early_scatter(rest, shape)
        error2 += excess * n**3 * variance_of_sum(rest[:, None]).value / (shape @ shape)
    return np.array([change**2, error2])


def _measure_early_scatter(residuals: Array, shape: Array) -> Array:
    """Return the variance of the residuals where the relaxation is large, over that of all.

    The ratio is at least 1. The fit of a drift rests on the start, where a few large values may
    also raise the scatter.

    Args:
        residuals: (B, m) blocks of a run minus the fitted relaxation, for m components.
        shape: (B,) that relaxation minus its mean; its square weights the blocks.
    """
    scatter = np.maximum(np.mean(residuals**2, axis=0), 1e-300)
    return np.asarray(np.maximum(np.average(residuals**2, axis=0, weights=shape**2) / scatter, 1))


def heaviest(runs: Sequence[Array]) -> Array:
    """Find the block that contributes most to the sum of squares over all blocks (B, m) of runs.

    Returns:
        (2, m): its part of the sum, and its place in its run, from 0 to 1, for each component.
    """
    squares = np.concatenate(runs) ** 2
    places = np.concatenate([np.arange(len(blocks)) / len(blocks) for blocks in runs])
    total = np.maximum(squares.sum(axis=0), 1e-300)
    return np.array([squares.max(axis=0) / total, places[squares.argmax(axis=0)]])
