"""The error of a miscibility gap that is due to the size of the box.

A box lacks the long waves of composition, so that its gap closes too late. The constants are those
of the Ising model of fcc in 256 sites, by tests/benchmarks/miscibility_gap.py.
"""

from __future__ import annotations

import math
from dataclasses import replace

from ...averages.result import PlainResult
from ..correction import SIZE
from ..results import Transition
from .transitions import add_error

_SHIFT = 0.06  # of the critical temperature, relative, in a box of
_N_ATOMS = 256
_EXPONENT = 0.53  # 1/3ν of the Ising class
_DECAY = 5.0  # the square of a gap's width, over the relative shift, within which its ends move


def _estimate_shift(n_atoms: int) -> float:
    return float(_SHIFT * (_N_ATOMS / n_atoms) ** _EXPONENT)


def widen_top(point: Transition, n_atoms: int) -> Transition:
    """Return a critical point with the error of a box of so many atoms."""
    point = add_error(point, SIZE, _estimate_shift(n_atoms) * point.mean)
    return replace(point, size_error=point.error_budget[SIZE])


def widen_end(end: PlainResult, width: float, n_atoms: int) -> PlainResult:
    """Return the fraction at one end of a gap, which has this `width` in x, with that error."""
    nearness = math.exp(-(width**2) / (_DECAY * _estimate_shift(n_atoms)))
    error = 2 * end.mean * (1 - end.mean) * width * nearness
    return replace(end, sampling_error=math.hypot(end.sampling_error, error))
