"""Sampling errors of time series, from their power spectrum at frequency zero.

The page "Sampling errors of time series" of the manual derives the formulas. An ordinate is the
squared Fourier component I_k of a series at one frequency k/n.
"""

from __future__ import annotations

import math
from dataclasses import astuple, dataclass
from functools import lru_cache

import numpy as np
from numpy.typing import ArrayLike, NDArray

from ..base.arrays import Array
from ..errors import QuorumError

MAX_BLOCKS = 4096  # most points in a spectrum; longer series are first averaged over blocks
_FEWEST = 6  # least number of ordinates in the first stretch of a spectrum, which includes zero
_SLOW = 0.015  # prior probability of a relaxation in an octave of relaxation times
_STEP = 0.05  # prior probability of a step of the spectrum between two bands of frequencies
_RATIO = 1.5  # ratio of the frequencies at which neighbouring bands end
# A band counts for this many ordinates at most. No spectrum is exactly a Lorentzian, and the many
# high frequencies must not decide about frequency zero.
_MOST = 8
# The model of a relaxation is 1 + strength/(1 + (k/width)²), with the relaxation time n/(2π width).
_STRENGTHS = 2.0 * 4.0 ** np.arange(5)
_NARROWEST = 0.7  # smallest width
_CHUNK = 128  # series worked on at a time, which fit into the cache


def block_length(n_frames: int, max_blocks: int = MAX_BLOCKS) -> int:
    """Return the frames per block that divide `n_frames` into at most `max_blocks` blocks."""
    return max(1, -(-n_frames // max_blocks))


def block_means(series: Array, length: int) -> Array:
    """Average a series (n, …) over consecutive blocks of `length` frames.

    Returns:
        (n // length, …) the means. An unfinished last block is left out.
    """
    if length == 1:
        return series
    n_blocks = len(series) // length
    return series[: n_blocks * length].reshape(n_blocks, length, *series.shape[1:]).mean(axis=1)


@dataclass(frozen=True)
class Variance:
    """Squared standard errors of means, and their uncertainty; "…" is any shape."""

    value: Array  # (…) squared errors
    slow: Array  # (…) expected part of `value` that is due to slow relaxations
    error_variance: Array  # (…) `slow`² over the number of these relaxations that the series holds

    def __add__(self, other: Variance) -> Variance:
        """Return the variance of the sum of two independent means."""
        return Variance(
            self.value + other.value,
            self.slow + other.slow,
            self.error_variance + other.error_variance,
        )

    @property
    def noise(self) -> Array:
        """(…) expected squared error, for subtracting sampling noise from a spread.

        `value` also allows for slow relaxations that are possible but unlikely. Here they are left
        out, unless they make more than half of `value`.
        """
        return np.where(self.slow > 0.5 * self.value, self.value, self.value - self.slow)

    def scaled(self, factor: float) -> Variance:
        """Return the variance of √factor times the mean."""
        return Variance(factor * self.value, factor * self.slow, factor**2 * self.error_variance)


def variance_of_mean(series: ArrayLike) -> Array:
    """Estimate the variance of the mean of a correlated series, from its spectrum at frequency 0.

    Near zero the spectrum is flat, or has the Lorentzian of one slow relaxation on top; Bayes'
    theorem weighs these cases. So volumes and energies may ring, and a slow part is seen that has
    2 % of the variance but most of the error.

    Errors come out 3 to 8 % too large for series without slow memory, as it can never be excluded
    (15 % for 20 frames). They are 20 % too small for a relaxation time of a 20th of the run.

    Args:
        series: (n, …), n ≥ 2. Every column is one series of values at equal time steps.

    Returns:
        (…): the squared standard error of the mean of each column; 0 for a constant column.

    Source: Whittle, J. R. Stat. Soc. B 15, 125 (1953), doi:10.1111/j.2517-6161.1953.tb00131.x. Long
    series are first averaged over blocks: Flyvbjerg & Petersen, J. Chem. Phys. 91, 461 (1989),
    doi:10.1063/1.457480.
    """
    return variance_of_sum(np.asarray(series, dtype=float)[:, None]).value


def variance_of_sum(series: Array, *, independent: bool = False) -> Variance:
    """Estimate the variance of the mean of Σ_r x_r(t), for R series of one spectrum and true mean.

    R independent series hold R times the information of one. The scatter of their means also shows
    changes that are slower than a run. If the series may depend on each other, the variance of
    their sum is estimated as well, and the larger result is returned.

    Args:
        series: (n, R, …) runs of one state, or replicas of one exchange. From replicas, subtract
            the mean of the state that they are in.
        independent: whether the series are independent. Runs are; replicas are nearly so.
    """
    n_series = series.shape[1]
    per_series = _variance(series).scaled(n_series)
    if independent or n_series == 1:
        return per_series
    of_sum = _variance(series.sum(axis=1, keepdims=True))
    larger = per_series.value > of_sum.value
    return Variance(*np.where(larger, astuple(per_series), astuple(of_sum)))


def _variance(values: Array) -> Variance:
    """Estimate the squared error of the mean of a single series, from R such series (n, R, …).

    All R are taken to have the same spectrum and the same true mean. Fewer than two frames raise
    `QuorumError`.
    """
    n_frames, n_series, *shape = values.shape
    if n_frames < 2:
        raise QuorumError(f"a series of {n_frames} frame(s) has no sampling error; give at least 2")
    values = block_means(values, block_length(n_frames))
    n = len(values)
    rows = np.ascontiguousarray(values.reshape(n, -1).T)  # (R …, n)
    means = rows.mean(axis=1, keepdims=True)
    rows = rows - means
    between = means.reshape(n_series, -1)
    between = ((between - between.mean(axis=0)) ** 2).sum(axis=0)
    if n < 8:  # too short for a spectrum; the mean of 1/χ² with f degrees of freedom is 1/(f − 2)
        within = (rows**2).reshape(n_series, -1, n).sum(axis=(0, 2))
        within /= n * max(n_series * (n - 1) - 2, 1)
        plain = np.maximum(within, between / max(n_series - 1, 1)).reshape(shape)
        return Variance(plain, np.zeros(shape), np.zeros(shape))
    bands = _bands((n - 1) // 2, n_series)
    power = np.abs(np.fft.rfft(rows, axis=1)[:, 1 : bands.edges[-1] + 1]) ** 2 / n**2
    power = np.add.reduceat(power, bands.edges[:-1], axis=1)
    power = power.reshape(n_series, -1, power.shape[1]).sum(axis=0)
    if n_series > 1:  # the scatter of R means counts as (R − 1)/2 ordinates at frequency zero
        power = np.column_stack([between / 2, power])
    power *= bands.weights
    with np.errstate(invalid="ignore"):  # columns of unknown values are NaN
        parts = [
            _estimate_power_at_zero(power[k : k + _CHUNK], bands)
            for k in range(0, len(power), _CHUNK)
        ]
    return Variance(*(field.reshape(shape) for field in np.concatenate(parts, axis=1)))


@dataclass(frozen=True)
class _Bands:
    """B bands of frequencies k/n, and the shapes s(k) of G possible spectra.

    The first shape is flat, the others have a relaxation. With several series, the first band is
    frequency zero.
    """

    edges: NDArray[np.intp]  # a band has the frequencies k = edges[b] + 1 … edges[b + 1]
    weights: Array  # (B,) part for which an ordinate of the band counts
    ends: Array  # (B,) number m of ordinates up to the end of each band, so weighted
    inverse: Array  # (G, B) 1/s in each band
    # (B, B) ln Γ(m) for the m ordinates between the ends of two bands, plus the logarithm of the
    # probability of a step
    steps: Array
    # (G, B) ln Γ(m) − Σ ln s for the ordinates up to the end of a band, plus the logarithm of the
    # prior probability of the shape
    logarithms: Array
    strengths: Array  # (G,) s(0) − 1
    periods: Array  # (G,) n/2τ: independent stretches in the series, for the relaxation time τ


@lru_cache(maxsize=64)
def _bands(n_ordinates: int, n_series: int) -> _Bands:
    """Divide `n_ordinates` frequencies into bands: single frequencies first, then ever wider.

    The result also tabulates the possible shapes of the spectrum in these bands. `n_series` is the
    number of series whose spectra are added; with several, frequency zero is a band too.
    """
    from scipy.special import gammaln  # slow to import, and many commands do not need it

    edges = [0]
    while edges[-1] < n_ordinates:
        edges.append(min(n_ordinates, max(edges[-1] + 1, round(_RATIO * edges[-1]))))
    sizes = np.diff(edges)
    octaves = _NARROWEST * 2.0 ** np.arange(max(1, math.log2(n_ordinates / _NARROWEST)))
    strengths, widths = (grid.ravel() for grid in np.meshgrid(_STRENGTHS, octaves))
    strengths, widths = np.append(0.0, strengths), np.append(1.0, widths)  # the flat shape
    k = np.arange(1, n_ordinates + 1)
    spectra = 1 + strengths[:, None] / (1 + (k / widths[:, None]) ** 2)
    spectra = np.add.reduceat(spectra, edges[:-1], axis=1) / sizes
    counts = np.minimum(n_series * sizes, max(_MOST, n_series))
    weights = counts / (n_series * sizes)
    if n_series > 1:
        spectra = np.column_stack([1 + strengths, spectra])
        counts = np.append((n_series - 1) / 2, counts)
        weights = np.append(1.0, weights)
    ends = np.cumsum(counts)
    prior = np.full(len(widths), np.log(_SLOW / len(_STRENGTHS)))
    prior[0] = np.log(1 - _SLOW * len(octaves))
    return _Bands(
        np.array(edges),
        weights,
        ends,
        1 / spectra,
        np.log(_STEP) + gammaln(np.maximum(ends - ends[:, None], 1.0)),
        prior[:, None] + gammaln(ends) - np.cumsum(counts * np.log(spectra), axis=1),
        strengths,
        n_series * np.pi * widths,
    )


def _estimate_power_at_zero(power: Array, bands: _Bands) -> Array:
    """Extrapolate power spectra to frequency zero, which gives the squared errors of the means.

    The spectrum is c s up to the end of some band, and flat in stretches beyond. All shapes s, all
    ends and all stretches are averaged with their probabilities. m ordinates I with the expectation
    c s and an unknown c have the probability Γ(m) (Σ I/s)^−m Π 1/s, and c is then Σ I/s /(m − 1).

    Args:
        power: (columns, B) weighted sums of each column's ordinates in the B `bands`.

    Returns:
        (3, columns) the fields `value`, `slow` and `error_variance` of `Variance`.
    """
    whole = power.sum(axis=1)
    flat = whole <= 0
    power = power / np.where(flat, 1.0, whole)[:, None] + 1e-12  # so that no ordinate is 0
    ends = bands.ends
    first = int(np.searchsorted(ends, min(_FEWEST, ends[-1])))
    # ln probability of the ordinates beyond each band, summed over all ways to cut them into flat
    # stretches; from the last band to the first
    below = np.cumsum(power, axis=1)
    beyond = np.zeros_like(power)
    for band in range(len(ends) - 2, first - 1, -1):
        stretches = np.log(below[:, band + 1 :] - below[:, band, None])
        stretches *= ends[band] - ends[band + 1 :]
        stretches += bands.steps[band, band + 1 :] + beyond[:, band + 1 :]
        np.logaddexp.reduce(stretches, axis=1, out=beyond[:, band])
    m = ends[first:]
    sums = np.cumsum(power[:, None] * bands.inverse, axis=2)[:, :, first:]  # (columns, G, ends)
    odds = np.log(sums)
    odds *= -m
    odds += bands.logarithms[:, first:]
    odds += beyond[:, None, first:]
    odds -= odds.max(axis=(1, 2), keepdims=True)
    np.exp(odds, out=odds)
    level = np.einsum("cge,cge,e->cg", odds, sums, 1 / np.maximum(m - 1, 1)) * (1 + bands.strengths)
    level *= np.where(flat, 0.0, whole / odds.sum(axis=(1, 2)))[:, None]
    shares = bands.strengths / (1 + bands.strengths)
    slow = level @ shares
    logarithm = level @ (shares * np.log(bands.periods))
    error_variance = slow**2 * np.exp(-logarithm / np.where(flat, 1.0, slow))
    return np.array([level.sum(axis=1), slow, error_variance])
