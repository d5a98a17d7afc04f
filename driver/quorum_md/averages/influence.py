"""Sampling errors of estimates, from the autocorrelation of their influence series."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass

import numpy as np

from ..base.arrays import Array
from .ensemble import CommitteeRun, FrameWeights
from .moments import SeriesSums, Sums, concat_blocks
from .timeseries import Variance, variance_of_sum


@dataclass(frozen=True)
class Moments:
    """Sums over frames from which the averages of an observable follow."""

    series: Sequence[SeriesSums]  # one for every uninterrupted run, and one for every exchange
    origin: Array  # (1 or K + 1, m) number that was subtracted from the observable
    weights: FrameWeights | None = None
    # (S,) sums over all frames, with their MBAR weights in each of S pooled states; None if the
    # weights are known functions of the frame
    by_state: Sums | None = None

    @property
    def n_frames(self) -> int:
        """Frames of all series, counted as in `SeriesSums`; a common factor changes no result."""
        return sum(series.n_frames for series in self.series)

    @property
    def total(self) -> Sums:
        """Sums over all frames."""
        return concat_blocks([series.total for series in self.series]).total()


# Means over blocks of the influence series of several estimates. The arguments are sums over the
# blocks and the number of frames in a block.
Influence = Callable[[Sums, int], tuple[Array, ...]]


def squared_errors(moments: Moments, influence: Influence) -> list[Variance]:
    """Return the squared sampling errors of each estimate that `influence` describes.

    Args:
        influence: gives what each block of frames contributes to the estimates, from the block sums
            and the frames per block. It must be linear in the sums.
    """
    n_frames = moments.n_frames
    influence = _add_mbar_noise(moments, influence)
    runs = [series for series in moments.series if series.sampled is None]
    one_state = moments.weights is not None and moments.weights.one_state
    alike = len(runs) > 1 and one_state and len({run.length for run in runs}) == 1
    squared = _squared_errors_of_one_state(runs, influence, n_frames) if alike else []
    for series in moments.series:
        if alike and series.sampled is None:
            continue
        parts = [influence(series.blocks, series.length)]
        if series.sampled is not None:
            parts.append(influence(series.sampled, 1))
        # a series counts by its part of the frames
        share = (series.n_frames / n_frames) ** 2
        new = [variance(series, *arrays).scaled(share) for arrays in zip(*parts, strict=True)]
        squared = [a + b for a, b in zip(squared, new, strict=True)] if squared else new
    return squared


def _squared_errors_of_one_state(
    runs: Sequence[SeriesSums], influence: Influence, n_frames: int
) -> list[Variance]:
    """Return what independent runs of one state add to the squared error of each estimate.

    They are treated as series with one spectrum; zeros fill up the shorter ones.

    Args:
        runs: block sums of the runs, all with the same block length.
        influence: as in `squared_errors`.
        n_frames: number of frames in the whole average, also those of other series.
    """
    length = runs[0].length
    n_blocks = [len(run.blocks) for run in runs]
    share = (max(n_blocks) * length / n_frames) ** 2
    # frames of an unfinished block count like the others
    share *= sum(run.n_frames for run in runs) / (length * sum(n_blocks))
    variances = []
    for arrays in zip(*(influence(run.blocks, length) for run in runs), strict=True):
        series = np.zeros((max(n_blocks), len(runs), *arrays[0].shape[1:]))
        for k, array in enumerate(arrays):
            series[: len(array), k] = array
        variances.append(variance_of_sum(series, independent=True).scaled(share))
    return variances


def variance(series: SeriesSums, blocks: Array, states: Array | None = None) -> Variance:
    """Estimate the variance of the mean over a series, from means (B, …) over its blocks.

    Args:
        states: (S, …) sums over the frames of each state, if the series is an exchange. The mean of
            the state that a replica is in is subtracted: its changes from state to state are not
            noise.
    """
    replicas = by_replica(series, blocks, states)
    if not series.followed:
        replicas = replicas.sum(axis=1, keepdims=True)
    # frames of an unfinished block count like the others
    covered = len(blocks) * series.length / series.n_frames
    return variance_of_sum(replicas).scaled(covered / series.n_replicas**2)


def by_replica(series: SeriesSums, blocks: Array, states: Array | None) -> Array:
    """Arrange block means (B, …) as (B/R, R, …) for R replicas.

    The arguments are those of `variance`. With `states`, the means of the states are subtracted.
    """
    R = series.n_replicas
    if states is not None:
        means = states / series.counts.reshape(-1, *[1] * (states.ndim - 1))
        blocks = blocks - np.tensordot(series.visits, means, axes=1)
    return blocks.reshape(R, len(blocks) // R, *blocks.shape[1:]).swapaxes(0, 1)


def _add_mbar_noise(moments: Moments, influence: Influence) -> Influence:
    """Add the noise of MBAR weights to an influence: every frame changes the weights of all others.

    The reduced free energies f of the pooled states k solve Σ_n W_nk = 1. Noise in these sums moves
    f by −P Σ_n W_n, with P = `FrameWeights.response`. A change δf changes the logarithm of the
    weight of frame n by −Σ_k N_k W_nk δf_k.

    Without MBAR weights, `influence` is returned unchanged.
    """
    if moments.weights is None or moments.by_state is None:
        return influence
    n_frames = moments.n_frames
    noise = moments.weights.response().T * moments.weights.counts
    by_state = influence(moments.by_state, n_frames)
    slopes = [np.tensordot(noise, estimate, axes=1) for estimate in by_state]

    def whole(sums: Sums, length: int) -> tuple[Array, ...]:
        """Return what each block contributes, both directly and through the MBAR weights."""
        states = sums.states * (n_frames / length)
        through = (np.tensordot(states, slope, axes=1) for slope in slopes)
        return tuple(a + b for a, b in zip(influence(sums, length), through, strict=True))

    return whole


def frame_influence(
    a: Array, run: CommitteeRun, *, method: str, order: int = 1, starts: Sequence[int] = (0,)
) -> tuple[Array, Array]:
    """Compute what every frame contributes to the differences between the members' averages.

    The average of member i, less ⟨a⟩, is a sum over the frames t: in the cumulant expansion of
    w_t [a_t − ⟨a⟩ − δa_t δh_ti (+ ½ δa_t (δh²_ti − ⟨δh²_i⟩))], and in direct reweighting of
    w_t e^{−h_ti} (a_t − ⟨a⟩)/Σ w e^{−h_i}.

    Args:
        a: observable, as in `estimate`.
        starts: the first frame of each of B stretches.

    Returns:
        (n,) standard deviation over the members of the contributions of a frame, rms over the
        components of the observable; and (B, K, m) the sums over each stretch. These add up to the
        averages of the members less their mean.
    """
    h = run.reduced(slice(None))[:, :-1]
    w = run.weights.values[:, None]
    if method == "direct":
        factors = w * np.exp(h.min(axis=0) - h)
        factors /= factors.sum(axis=0)
    else:
        dh = h - (w * h).sum(axis=0)
        factors = -dh
        if order == 2:
            factors += 0.5 * (dh**2 - (w * dh**2).sum(axis=0))
        factors *= w / (1 - (w**2).sum())
    mean = np.tensordot(w[:, 0], a, axes=1)
    if a.ndim == 2:  # one observable for all members: its deviation times theirs
        da = a - mean
        factors -= factors.mean(axis=1, keepdims=True)
        stretches = zip(np.split(factors, starts[1:]), np.split(da, starts[1:]), strict=True)
        sums = np.array([x.T @ y for x, y in stretches])
        return factors.std(axis=1, ddof=1) * np.sqrt((da**2).mean(axis=1)), sums
    common = a[:, :-1] - mean[-1]
    if method == "direct":
        parts = factors[:, :, None] * common
    else:
        parts = factors[:, :, None] * (a[:, :-1] - mean[:-1]) + w[:, :, None] * common
    parts -= parts.mean(axis=1, keepdims=True)
    return np.sqrt(parts.var(axis=1, ddof=1).mean(axis=-1)), np.add.reduceat(parts, starts)
