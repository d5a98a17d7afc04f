"""Rough melting points: from the stiffness of a crystal, and from its limit of superheating."""

from __future__ import annotations

import math
from collections.abc import Callable

from ..units import BOLTZMANN_EV_K

# kT of melting over bulk modulus times volume: 0.006 for lead, 0.011 for copper, 0.03 for salts
_MELTING_RATIO = 0.012
_SUPERHEATING = 1.28  # temperature at which a small crystal melts, over its melting point
_STRIDE = 1.3  # largest factor between successive temperatures of the search
_RESOLUTION = 1.08  # ratio of the bracketing temperatures at which the search ends
_MOST_RUNS = 8


def guess_of_melting_K(bulk_energy_eV: float) -> float:
    """Estimate a melting point within a factor of two, from bulk modulus × volume per atom."""
    return _MELTING_RATIO * bulk_energy_eV / BOLTZMANN_EV_K


def guess_by_superheating_K(has_held: Callable[[float], bool], guess_K: float) -> float:
    """Estimate a melting point within about 15 %, by bisection for the limit of superheating.

    Args:
        has_held: Runs the crystal briefly at a temperature in K, and returns whether it stayed
            solid.
        guess_K: A rougher estimate of the melting point, from which the search starts.
    """
    held_K = 0.0
    lost_K = math.inf
    kelvin = _SUPERHEATING * guess_K / math.sqrt(_STRIDE)
    for _ in range(_MOST_RUNS):
        if has_held(kelvin):
            held_K = kelvin
        else:
            lost_K = kelvin
        kelvin = min(math.sqrt(held_K * lost_K), held_K * _STRIDE) if held_K else lost_K / _STRIDE
        if lost_K < _RESOLUTION * held_K:
            break
    return float(f"{kelvin / _SUPERHEATING:.3g}")
