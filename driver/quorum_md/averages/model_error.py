"""The spread of the members without its sampling noise, or an upper bound of it."""

from __future__ import annotations

from typing import Any

import numpy as np

from ..base.arrays import Array

_CHANCE = 0.1  # probability that sampling noise alone passes for a model error
_SKEW = 10.0  # see `widen_skewed_noise`; it leaves one miss of four times the noise in 5000
_FEWEST_SAMPLES = 100.0  # so that the wider noise takes at most 3 % from a model error


def spread(members: Array, sampling_centred: Array) -> tuple[Any, Any, Any]:
    """Compute the model error from the averages (K, …) of the members.

    Args:
        sampling_centred: (K, …) squared sampling errors of each member against the mean over the
            members. Noise that all members share does not spread them, and is not in it.

    Returns:
        Three standard deviations over the members, NaN for fewer than two of them: without sampling
        noise, which is the model error; with it; and that of sampling noise alone.
    """
    if len(members) < 2:
        return (np.full(members.shape[1:], np.nan),) * 3
    noise = sampling_centred.sum(axis=0) / (len(members) - 1)
    whole = (members - members[0]).var(axis=0, ddof=1)  # exactly 0 if all are equal
    return np.sqrt(without_noise(whole, noise, len(members))), np.sqrt(whole), np.sqrt(noise)


def widen_skewed_noise(members: Array, sampling_centred: Array, n_independent: float) -> Array:
    """Return `sampling_centred` (K, …) of `spread`, widened for the noise that follows the spread.

    Members differ by a mean of products of two fluctuations. With n Gaussian samples, a part
    s √(2/n) of its noise is proportional to the spread s itself, so a run that finds too small a
    spread also finds too small a noise. The noise is at least that part times 1 + 10/√n.
    """
    if len(members) < 2:
        return sampling_centred
    n_samples = max(n_independent, _FEWEST_SAMPLES)
    _, whole, noise = spread(members, sampling_centred)
    following = 2 * np.maximum(whole**2 - noise**2, 0.0) / n_samples
    share = np.minimum(following, noise**2) / np.where(noise > 0, noise**2, 1.0)
    growth = share * (1 + _SKEW / n_samples**0.5) ** 2
    return np.asarray(np.maximum(growth, 1.0) * sampling_centred)


def without_noise(whole: Array, noise: Array, n_members: int) -> Array:
    """Subtract the variance due to sampling `noise` from the `whole` variance over the members.

    It is 0 if noise alone would give as large a variance in one of ten runs.
    """
    from scipy.special import chdtri

    freedom = n_members - 1
    return np.where(whole > noise * chdtri(freedom, _CHANCE) / freedom, whole - noise, 0.0)


def upper_bound(uncorrected: Any, noise: Any, n_members: int) -> Any:
    """Return an upper bound of a model error that sampling noise hides; right in 9 of 10 runs.

    Args:
        uncorrected: standard deviation over the members, with sampling noise.
        noise: standard deviation that sampling noise alone would give. `spread` returns both.
    """
    from scipy.special import chdtri

    freedom = max(n_members - 1, 1)
    largest = np.square(uncorrected) * freedom / chdtri(freedom, 1 - _CHANCE) - np.square(noise)
    return np.sqrt(np.maximum(largest, np.square(noise)))
