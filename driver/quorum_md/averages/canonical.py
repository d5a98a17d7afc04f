"""Exact relations that show whether a thermostat and a barostat sample the ensemble they claim.

They hold for every potential:

- Constant pressure: −cov(V, P) = kT, with the total pressure P along the edges that move. The
  slope of ln p(V) is (⟨P⟩_V − P_0)/kT, and integration by parts gives the relation. Coupled edges,
  or one momentum more or less, change it by a part of var V/⟨V⟩², which is negligible.
- Constant temperature: cov(K, K + U) = ⟨K⟩ kT, because K and U are independent, also if atoms are
  held. The covariance is 0 without a flow of heat, and with thermostats that only look at the
  kinetic temperature (Berendsen, rescaled velocities).
- Two temperatures: the distributions of the enthalpy H have the ratio
  p_hot/p_cold ∝ e^{H/kT_cold − H/kT_hot}.
"""

from __future__ import annotations

import numpy as np

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from .timeseries import variance_of_mean
from .verdict import INDEPENDENT_DOUBTFUL

_ALLOWED = 0.1  # accepted relative deviation: a long time step causes as much
# standard errors; fewer than 1 in 100 correct runs deviate by more, short ones included
_SIGMAS = 3.5


def barostat_doubt(ratio: float, error: float) -> Reason | None:
    """Return a reason if −cov(V, P)/kT, given as `ratio` ± `error`, differs from 1; else None."""
    if not _is_off(ratio, error):
        return None
    return Reason(
        Kind.WRONG_ENSEMBLE,
        f"the barostat samples another ensemble: −cov(V, P) is {ratio:.2g} kT, expected 1",
        "take fix npt, or fix nph with ptemp (LAMMPS), or give the <barostat> a <thermostat> "
        "(i-PI)",
    )


def thermostat_doubt(ratio: float, error: float) -> Reason | None:
    """Return a reason if cov(K, K + U)/(⟨K⟩ kT), given as `ratio` ± `error`, is below 1; or None.

    Ratios above 1 give no warning: K may count momenta that constraints remove.
    """
    if ratio > 1 or not _is_off(ratio, error):
        return None
    return Reason(
        Kind.WRONG_ENSEMBLE,
        f"the thermostat samples another ensemble: cov(K, K + U) is {ratio:.2g} ⟨K⟩kT, expected 1",
        "take fix nvt, langevin or temp/csvr (LAMMPS), or <thermostat mode='svr'> (i-PI)",
    )


def fluctuation_doubt(growth: float, error: float) -> Reason | None:
    """Return a reason if energies rise with T by more or less than their fluctuations imply.

    The result is None if the two agree, as they must in the canonical ensemble.

    Args:
        growth, error: the ratio from `growth_ratio`, which should be 1, and its standard error.
    """
    if not _is_off(growth, error):
        return None
    return Reason(
        Kind.WRONG_ENSEMBLE,
        f"energies grow {growth:.2g} times as much with temperature as they fluctuate, expected 1",
        "take a canonical thermostat, and discard more of the start, or pool each phase alone",
    )


def covariance_ratio(slow: Array, fast: Array, expected: float) -> tuple[float, float]:
    """Return cov(slow, fast)/expected of two series (n,), and its standard error if 1 is right.

    The squared error is the mean of two estimates. The first adds up independent frequencies, and
    is too large for a volume that rings with a steady amplitude. The second is that of the mean
    product, and is too small for a volume that rings as long as the run.

    Both estimates grow with the covariance itself, so that they are too small for a ratio below 1.
    Two terms are added there: the uncertainty of the variance of `slow`, which is large if few
    frequencies hold its power, and twice the part of this variance that a short run lacks.

    Args:
        slow, fast: the volume and minus the pressure, or the total and the kinetic energy.
        expected: their covariance in the correct ensemble.
    """
    n = len(slow)
    slow = slow - slow.mean()
    fast = fast - fast.mean()
    power, other = (np.abs(np.fft.rfft(series)[1:]) ** 2 for series in (slow, fast))
    ratio = float(np.mean(slow * fast)) / expected
    by_frequency = 2 * float((power * other).sum()) / n**4
    squared_error = (by_frequency + float(variance_of_mean(slow * fast))) / 2
    error = squared_error**0.5 / expected
    if ratio > 1:
        return ratio, error
    share = float((power**2).sum() / power.sum() ** 2)
    missing = 2 * float(variance_of_mean(slow) / slow.var())
    return ratio, float(np.linalg.norm([error, np.sqrt(share / (2 - share)), missing]))


def growth_ratio(cold: Array, hot: Array, kT_cold: float, kT_hot: float) -> tuple[float, float]:
    """Test whether the enthalpies of two states differ as much as their fluctuations imply.

    Logistic regression gives the logarithm of the ratio of their distributions as a + b H, and b is
    compared with 1/kT_cold − 1/kT_hot. The standard error is infinite if the states hardly overlap,
    or if one has too few independent enthalpies to show how much they fluctuate.

    Args:
        cold, hot: (n,) and (m,) enthalpies in the two states.
        kT_cold, kT_hot: thermal energies of the states, in the unit of the enthalpies.

    Returns:
        The measured slope b over the expected one, and the standard error of this ratio.
    """
    states = cold, hot
    if min(state.var() / float(variance_of_mean(state)) for state in states) < INDEPENDENT_DOUBTFUL:
        return 1.0, np.inf
    enthalpy = np.concatenate(states)
    scale = float(enthalpy.std())
    terms = np.stack([np.ones(len(enthalpy)), (enthalpy - enthalpy.mean()) / scale])
    is_hot = np.repeat([0.0, 1.0], [len(cold), len(hot)])
    fit = np.array([np.log(len(hot) / len(cold)), 0.0])
    step = np.ones(2)
    while np.abs(step).max() > 1e-6:  # Newton's method, for a convex function
        chance = 1 / (1 + np.exp(-fit @ terms))
        curvature = (chance * (1 - chance) * terms) @ terms.T
        if np.linalg.eigvalsh(curvature)[0] < 1:  # too few frames that could be of either state
            return 1.0, np.inf
        step = np.linalg.solve(curvature, terms @ (is_hot - chance))
        fit += step
    pulls = np.linalg.solve(curvature, (is_hot - chance) * terms)[1]  # frames' pulls on the slope
    expected = scale * (1 / kT_cold - 1 / kT_hot)
    ratio = float(fit[1]) / expected
    parts = np.split(pulls, [len(cold)])
    squared_error = sum(len(part) ** 2 * float(variance_of_mean(part)) for part in parts)
    return ratio, squared_error**0.5 / expected


def _is_off(ratio: float, error: float) -> bool:
    """Return whether a ratio differs from 1 by more than both 0.1 and 3.5 standard errors."""
    return abs(ratio - 1) > max(_ALLOWED, _SIGMAS * error)
