"""Power of a current at frequency zero, from which a transport coefficient follows."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..errors import QuorumError
from .ensemble import finite
from .timeseries import block_means

_FEWEST_FRAMES, _FEWEST_BLOCKS_OF_RUN = 100, 20
# Blocks into which a run is divided. With more and shorter ones, a slow part of the current that
# has 2 % of the mean square but half of S(0) would be overlooked.
_BLOCKS = 500
# Orders of the autoregressive models. Chance often favours orders below 6, which make S(0) too
# small by more than its error.
_FEWEST_ORDERS, _MOST_ORDERS = 6, 60
# Blocks are shortened while they are longer than the memory of the current. That is so while the
# logarithms of their mean square and of S(0) differ by less than this.
_LONG_BLOCKS = 0.3


def zero_frequency(runs: Sequence[ArrayLike]) -> tuple[float, float, float]:
    """Estimate S(0) = Σ_t ⟨x_0 x_t⟩ over all lags, the power at frequency 0 of a current x.

    The frames are first averaged over blocks, which removes fast vibrations. Means over a block,
    times the root of its length, have the same S(0) as the frames. Autoregressive models are fitted
    to them: x_t = Σ_k a_k x_{t−k} + noise of variance σ², for which S(0) = σ²/(1 − Σ a_k)².

    The current must have the mean 0.

    Args:
        runs: arrays (n, R) of R equivalent components, such as x, y and z, equally spaced in time.

    Returns:
        S(0) per frame, its relative error, and the number of relaxation times in the runs. With
        fewer than 50 of these, S(0) may be too small by more than the error.

    Source: orders are weighted by Akaike's criterion, doi:10.1109/TAC.1974.1100705.
    """
    series = [finite("current", run, "frames", "components") for run in runs]
    n_frames = sum(map(len, series))
    shortest = min(map(len, series), default=0)
    if n_frames < _FEWEST_FRAMES or shortest < _FEWEST_BLOCKS_OF_RUN:
        raise QuorumError(f"current: {n_frames} frames are too few, expected {_FEWEST_FRAMES}")
    if not any(run.any() for run in series):
        raise QuorumError("current: is 0 in all frames")

    def fit(length: int) -> tuple[float, float, float, int]:
        """Fit the current after averaging it over blocks of `length` frames.

        Returns:
            ln S(0), its variance, the logarithm of the mean square of the scaled block means, and
            the number of blocks.
        """
        blocks = [np.sqrt(length) * block_means(run, length) for run in series]
        square = sum(float((x**2).sum()) for x in blocks) / sum(x.size for x in blocks)
        return *_fit_autoregressive(blocks), float(np.log(square)), sum(map(len, blocks))

    length = max(1, min(n_frames // _BLOCKS, shortest // _FEWEST_BLOCKS_OF_RUN))
    level, variance, square, n_blocks = fit(length)
    while length > 1:
        length = max(1, 2 * length // 3)
        finer = fit(length)
        if abs(finer[0] - finer[2]) > _LONG_BLOCKS:
            break
        level, variance, square, n_blocks = finer
    # without vibrations, S(0) over the mean square is twice the relaxation time
    times = n_blocks / max(1.0, np.exp(level - square) / 2)
    return float(np.exp(level)), float(np.sqrt(variance)), float(times)


def _fit_autoregressive(runs: Sequence[Array]) -> tuple[float, float]:
    """Estimate ln S(0) of a current from its runs (n, R), and the variance of ln S(0).

    The models are fitted by Burg's recursion. A fit to autocovariances would fail for a smooth
    current: the ends of a run disturb them by more than the noise of the model.
    """
    shortest = min(map(len, runs))
    count = sum(run.size for run in runs)
    most = min(_MOST_ORDERS, sum(map(len, runs)) // 10, shortest // 2)
    noise = sum(float((run**2).sum()) for run in runs) / count
    rest, precision = 1.0, 0.0  # 1 − Σ a_k; the sum of the inverse covariance matrix of p frames
    residuals = [(run, run) for run in runs]  # of predictions forwards and backwards
    models = [(count * np.log(noise), np.log(noise), 2 / count)]  # fits of order 0, 1, …
    for p in range(1, most + 1):
        pairs = [(forward[1:], backward[:-1]) for forward, backward in residuals]
        product = sum(float((forward * backward).sum()) for forward, backward in pairs)
        squares = sum(float((x**2).sum()) for pair in pairs for x in pair)
        if not 2 * abs(product) < squares:  # the current is predicted exactly
            break
        last = 2 * product / squares  # a_p
        residuals = [(x - last * y, y - last * x) for x, y in pairs]
        precision += rest**2 / noise
        noise = noise * (1 - last**2)
        rest = rest * (1 - last)
        variance = (2 + 4 * noise * precision / rest**2) / count
        models.append((count * np.log(noise) + 2 * p, np.log(noise / rest**2), variance))
    criterion, levels, variances = np.array(models[min(_FEWEST_ORDERS, len(models) - 1) :]).T
    weights = np.exp((criterion.min() - criterion) / 2)
    weights /= weights.sum()
    level = float(weights @ levels)
    return level, float(weights @ (variances + (levels - level) ** 2))
