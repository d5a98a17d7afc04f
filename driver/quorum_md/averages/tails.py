"""Errors of fluctuations, such as heat capacities, in runs that lack their rare, large values.

Such a run finds too small a variance, and too small an error of it. What a Gamma distribution and
the memory of the variable imply is far less noisy, and serves as a lower limit.
"""

from __future__ import annotations

from dataclasses import replace

import numpy as np

from ..base.arrays import Array
from .expansion import MemberAverages

# Relative margins on the errors, for n independent frames:
_NOISE_MARGIN = 5.0  # divided by √n, on the noise between members if there are several variables
_ERROR_MARGIN = 20.0  # divided by n, on the error of the variance of a single Gaussian variable
_SKEWNESS_MARGIN = 25.0  # times the squared skewness over n, added to the previous margin
_FEWEST_FRAMES = 100.0  # the errors of shorter runs are widened as a whole
_MOST_SKEWNESS = 1.5
_HIDDEN_SKEWNESS = 6.0  # divided by √n, the largest skewness that noise can hide
# Largest factor by which chance makes an error too small. A larger one means that the distribution
# has no such tail, as for two phases or a few levels.
_MOST_SHORTFALL = 1.5


def allow_for_missed_tails(
    averages: MemberAverages, variables: Array, n_independent: float, is_heat: bool
) -> MemberAverages:
    """Widen the errors of a function of covariances, since a run may lack rare, large values.

    The noise between members rests on sixth moments, and suffers most. Between several variables,
    memory and tails can cancel, as in a slope of stress against strain, so only that noise grows.

    Args:
        averages: the function under each member, with the errors that the run shows.
        variables: (d, n) the d fluctuating variables in n frames.
        n_independent: number of independent frames.
        is_heat: the only variable is an energy or an enthalpy over kT.
    """
    n_independent = max(n_independent, 1.0)
    if len(variables) > 1 or not np.ptp(variables):
        factor = 1 + _NOISE_MARGIN / n_independent**0.5
        return replace(averages, sampling_centred=factor**2 * averages.sampling_centred)
    scaled = (variables[0] - variables.mean()) / variables.std()
    heat_kB = float(variables.var()) if is_heat else np.inf
    skewness = _estimate_skewness(scaled, n_independent, heat_kB)
    expected = 2 + 1.5 * skewness**2  # variance of the squares, for a Gamma distribution
    found = float(np.clip(np.var(scaled**2), expected / _MOST_SHORTFALL**2, expected))
    shortfall = (expected / found) ** 0.5
    margin = (_ERROR_MARGIN + _SKEWNESS_MARGIN * skewness**2) / max(n_independent, _FEWEST_FRAMES)
    factor = shortfall * (1 + margin)
    least = factor**2 * _measure_inefficiency_of_squares(scaled) * averages.uncorrelated
    return replace(
        averages,
        sampling=averages.sampling + np.maximum(0.0, least - averages.sampling_reference),
        sampling_centred=shortfall**6 * averages.sampling_centred,
    )


def _measure_inefficiency_of_squares(values: Array) -> float:
    """Return Σ ρ(t)², the statistical inefficiency of the squares of a Gaussian variable (n,).

    The whole spectrum gives this sum, also for a ringing volume, whose slow amplitude hardly shows
    in the spectrum of its square.
    """
    powers = np.abs(np.fft.rfft(values)[1:]) ** 2
    # an ordinate of a spectrum has an exponential distribution, so ⟨I²⟩ = 2⟨I⟩²
    return float(np.mean(powers**2) / (2 * np.mean(powers) ** 2))


def _estimate_skewness(scaled: Array, n_independent: float, heat_kB: float) -> float:
    """Estimate the absolute skewness of a variable (n,) with the mean 0 and the variance 1.

    A harmonic energy with the heat capacity C has the skewness 2/√C. A smaller measured skewness is
    raised towards this value, by no more than sampling noise could have hidden.

    Args:
        n_independent: number of independent frames.
        heat_kB: C in k_B; infinite if the variable is no energy, so that nothing is raised.
    """
    skewness = abs(float(np.mean(scaled**3)))
    most_hidden = _HIDDEN_SKEWNESS / n_independent**0.5
    skewness += float(np.clip(2 / heat_kB**0.5 - skewness, 0, most_hidden))
    return min(skewness, _MOST_SKEWNESS)
