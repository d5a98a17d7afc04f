"""Reasons against magnon energies and against the coefficients of long waves."""

import numpy as np

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..errors import few

_MOST_ERROR = 0.05  # of a coefficient, from the range of the couplings or from the arrangement
_MOST_CANTING_DEGREES = 30.0
_RELAX = "let Spirit find the order (--spirit)"


def check_mean_stability(
    unstable_per_A: Array | None, is_at_rest: bool, spiral_gain_eV: float, tolerance_eV: float
) -> list[Reason]:
    """Reasons if the order is no minimum of the mean's energy, or only a local one."""
    if not is_at_rest:
        fact = "the spins come to no rest near a collinear order"
        return [Reason(Kind.UNSTABLE_ORDER, fact, _RELAX, "invalid")]
    if unstable_per_A is not None:
        wave = " ".join(f"{x:.2g}" for x in np.round(unstable_per_A, 4) + 0.0)
        fact = (
            f"the best collinear order is unstable against a wave with q = ({wave}) Å⁻¹, as in a "
            "spiral or a frustrated magnet"
        )
        advice = f"give couplings of longer range if they are cut short, or {_RELAX}"
        return [Reason(Kind.UNSTABLE_ORDER, fact, advice, "invalid")]
    if spiral_gain_eV > tolerance_eV:
        gain = f"{1e3 * spiral_gain_eV:.2g} meV per spin"
        fact = f"the order is only metastable: the energy of a spiral is lower by {gain}"
        return [Reason(Kind.AMBIGUOUS_ORDER, fact, _RELAX)]
    return []


def of_members(unstable: list[int], n_members: int) -> list[Reason]:
    """A reason if the order of the mean is unstable for some members."""
    if not unstable:
        return []
    fact = (
        f"the order is unstable for {len(unstable)} of {n_members} members "
        f"({few(map(str, unstable))}, counted from 0)"
    )
    return [
        Reason(Kind.UNSTABLE_MEMBERS, fact, "give couplings of longer range or higher precision")
    ]


def of_moments(moments_muB: Array, signs: Array) -> list[Reason]:
    """A reason if the order `signs` (N,) is not that of the moments (N,), nor its reverse."""
    if abs(signs @ np.sign(moments_muB)) == len(signs):
        return []
    fact = "the couplings favour another order than the signs of the moments state"
    advice = "check their sign (positive: parallel), or compute them in the order that they favour"
    return [Reason(Kind.AMBIGUOUS_ORDER, fact, advice)]


def of_order(signs: Array, spins: Array, n_free: int) -> list[Reason]:
    """Reasons if the order `signs` (N,), relaxed to `spins` (N, 3), may not be the one meant."""
    reasons: list[Reason] = []
    if n_free > 1:
        fact = f"the exchange leaves {n_free} groups of spins free to turn against each other"
        advice = "give couplings of longer range, or a cell with one group"
        reasons.append(Reason(Kind.AMBIGUOUS_ORDER, fact, advice))
    axis = signs @ spins
    cosines = signs * (spins @ axis) / max(float(np.linalg.norm(axis)), 1e-12)
    if (degrees := np.degrees(np.arccos(cosines.min().clip(-1, 1)))) > _MOST_CANTING_DEGREES:
        fact = (
            f"spins are canted by {degrees:.0f}° from the collinear order, expected at most "
            f"{_MOST_CANTING_DEGREES:.0f}°"
        )
        reasons.append(Reason(Kind.AMBIGUOUS_ORDER, fact, _RELAX))
    return reasons


def of_sum(
    value: Array, range_error: Array, range_A: float, is_short: bool, scatter: float
) -> list[Reason]:
    """Reasons against a coefficient (…) with an error of the range, and a relative `scatter`."""
    reasons: list[Reason] = []
    change = float(np.max(range_error / np.maximum(np.abs(value), 1e-12)))
    advice = "give couplings of longer range, or --complete if there are no others"
    if change > _MOST_ERROR:
        size = f"{change:.1%}" if change < 1 else "more than 100%"
        fact = (
            f"the couplings end at {range_A:.1f} Å, which leaves an error of {size} in their sum, "
            f"expected at most {_MOST_ERROR:.0%}"
        )
        reasons.append(Reason(Kind.UNCONVERGED_SUM, fact, advice))
    elif is_short:
        fact = (
            f"the couplings end at {range_A:.1f} Å, too early to tell a decay from an oscillation, "
            "expected more than about three nearest distances"
        )
        reasons.append(Reason(Kind.UNCONVERGED_SUM, fact, advice))
    if scatter > _MOST_ERROR:
        fact = (
            f"another arrangement of the atoms may change the result by {scatter:.1%}, expected at "
            f"most {_MOST_ERROR:.0%}"
        )
        reasons.append(Reason(Kind.FINITE_SIZE, fact, "give a larger --structure"))
    return reasons


def of_sign(rho: Array) -> list[Reason]:
    """A reason if the order is stable, but its stiffness (…) is not positive."""
    if rho.min() > 0:
        return []
    fact = "the stiffness is not positive: only the anisotropy or the cutoff keeps the order"
    return [Reason(Kind.AMBIGUOUS_ORDER, fact, "check the farthest couplings")]
