"""The spread of the members without its sampling noise, or an upper bound of it."""

from __future__ import annotations

from typing import Any

import numpy as np

from ..arrays import Array

_CHANCE = 0.1  # probability that sampling noise alone passes for a model error


def spread(members: Array, sampling_centred: Array) -> tuple[Any, Any, Any]:
    """Model error from the averages of the members (K, …).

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


def without_noise(whole: Array, noise: Array, n_members: int) -> Array:
    """Variance over the members less that of sampling noise.

    It is 0 if noise alone would give as large a variance in one of ten runs.
    """
    from scipy.special import chdtri

    freedom = n_members - 1
    return np.where(whole > noise * chdtri(freedom, _CHANCE) / freedom, whole - noise, 0.0)


def upper_bound(uncorrected: Any, noise: Any, n_members: int) -> Any:
    """Upper bound of a model error that sampling noise hides; it holds in nine of ten runs.

    Args:
        uncorrected, noise: the second and the third result of `spread`.
    """
    from scipy.special import chdtri

    freedom = max(n_members - 1, 1)
    largest = np.square(uncorrected) * freedom / chdtri(freedom, 1 - _CHANCE) - np.square(noise)
    return np.sqrt(np.maximum(largest, np.square(noise)))
