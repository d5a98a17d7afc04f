"""The states at which a phase is run.

Temperatures are rungs of one ladder, whatever the range. So a changed range keeps what has run.
"""

from __future__ import annotations

import math
from typing import NamedTuple

import numpy as np

from ...diagram.domain import RUNG
from .phase import Phase
from .system import System

_FRACTIONS = (0.0, 0.03, 0.1, 0.2, 0.35, 0.5, 0.65, 0.8, 0.9, 0.97, 1.0)
_EXCESSES = (0.03, 0.06, 0.1, 0.15, 0.21, 0.28, 0.36)  # of an ordered phase, on either side
_DISORDERED_EXCESSES = (0.42, 0.47)  # further ones, for a phase that can lose its order
_NEAR_ORDER = (0.15, 0.27, 0.42, 0.58, 0.73, 0.85)  # further fractions, as such a solution bends
_STATES_OF_COLUMN = 2.3  # near the hull; an end has one more


class State(NamedTuple):
    """A point of the diagram."""

    temperature_K: float
    pressure_GPa: float
    fraction: float  # of the second element

    def name(self, phase: Phase) -> str:
        """The state as written in folder names."""
        name = f"{self.temperature_K:.8g}K-{self.pressure_GPa:.8g}GPa"
        return f"{name}-x{self.fraction:.6g}" if phase.is_solution else name

    def words(self, phase: Phase, system: System) -> str:
        """The state in a sentence, without what is the same in all states."""
        return system.domain.describe(self, phase.is_solution)


def _rung_K(number: int) -> float:
    return float(f"{RUNG**number:.3g}")


def nearest_rung_K(kelvin: float) -> float:
    """The temperature of the ladder that is nearest. A range that ends on it needs none beyond."""
    return _rung_K(round(math.log(kelvin, RUNG)))


def _enclose(low_K: float, high_K: float) -> tuple[int, int]:
    """Return the numbers of the first and the last of at least three rungs around a range."""
    first, last = (round(math.log(kelvin, RUNG)) for kelvin in (low_K, high_K))
    last += _rung_K(last) < high_K
    return min(first - (_rung_K(first) > low_K), last - 2), last


def list_rungs_K(low_K: float, high_K: float) -> list[float]:
    """Return all rungs that enclose a range."""
    first, last = _enclose(low_K, high_K)
    return [_rung_K(n) for n in range(first, last + 1)]


def temperatures(low_K: float, high_K: float) -> list[float]:
    """At least three rungs that enclose a range; far below its top, only some of them."""
    if low_K == high_K:
        return [low_K]
    first, last = _enclose(low_K, high_K)
    strides = {n: 2 ** min(3, (last - n) // 9) for n in range(first, last + 1)}
    return [_rung_K(n) for n, stride in strides.items() if n == first or n % stride == 0]


def find_dilute_fraction(phase: Phase, side: int) -> float:
    """Return x of a line or an ordered phase with a few antisites of the element 0 or 1."""
    reach = side - phase.stoichiometry
    excess = min(max(_EXCESSES[0], 1 / phase.n_mixing), abs(reach) / 4)
    return round(phase.stoichiometry + math.copysign(excess, reach), 6)


def _list_excesses(phase: Phase) -> tuple[float, ...]:
    return _EXCESSES + (_DISORDERED_EXCESSES if phase.widest_fractions == (0, 1) else ())


def _list_disordered_fractions(phase: Phase) -> list[float]:
    return sorted(_FRACTIONS + (_NEAR_ORDER if phase.parent else ()))


def _list_ordered_fractions(phase: Phase) -> list[float]:
    """Return the x with antisites. Both kinds are needed for their numbers at stoichiometry."""
    middle, fractions = phase.stoichiometry, []
    for side, end in enumerate(phase.fractions):
        last = max(end, find_dilute_fraction(phase, side), key=lambda x: abs(x - middle))
        excesses = [
            excess for excess in _list_excesses(phase) if excess < abs(last - middle) - 0.015
        ]
        fractions += [*(round(middle + (2 * side - 1) * excess, 6) for excess in excesses), last]
    return sorted(fractions)


def find_next_fraction(phase: Phase, side: int) -> float:
    """Return the x of the next column below (0) or above (1) the fractions of a solution."""
    sign = 2 * side - 1
    ladder = _list_disordered_fractions(phase)
    if phase.is_ordered:
        ladder = [phase.stoichiometry + sign * excess for excess in _list_excesses(phase)]
    beyond = [x for x in ladder if sign * (x - phase.fractions[side]) > 0.015]
    nearest = min([*beyond, phase.widest_fractions[side]], key=lambda x: sign * x)
    return nearest if nearest in phase.widest_fractions else round(nearest, 6)


def first_columns(phase: Phase, system: System) -> dict[tuple[float, float], list[float]]:
    """The rising temperatures at each pressure and fraction, before anything has run.

    Between the ends of a solution, neighbouring fractions take the temperatures in turns.
    """
    kelvins = temperatures(*system.temperatures_K)
    low, high = phase.fractions
    inner = [x for x in _list_disordered_fractions(phase) if low + 0.015 < x < high - 0.015]
    if phase.is_solution and len(inner) < 2:
        inner = np.linspace(low, high, 4)[1:-1].round(4).tolist()
    if phase.is_ordered:
        inner = _list_ordered_fractions(phase)
        inner = [x for x in inner if phase.has_swaps_at(x)]
        low = high = phase.stoichiometry
    first = 0
    if phase.table.widen and high in phase.reference_fractions:  # a new column shifts no other one
        first = -sum(x < high for x in inner)
    columns: dict[tuple[float, float], list[float]] = {}
    for pressure in np.unique(np.linspace(*system.pressures_GPa, 3)).tolist():
        columns |= {
            (pressure, x): kelvins
            for x in (low, high, *phase.reference_fractions[1:] * phase.is_ordered)
        }
        for k, x in enumerate(inner, first):
            some = {kelvins[0], *kelvins[k % 2 :: 2], kelvins[-1]}
            columns[pressure, x] = sorted(some)
    return dict(sorted(columns.items()))


def list_end_fractions(phase: Phase, system: System) -> list[float]:
    """Return the x of the columns with which a phase of a T–x diagram begins.

    A crystal has no swaps there. A melt has its own ends, and the columns nearest to the crystals.
    """
    places = [x for _, x in first_columns(phase, system)]
    if not phase.is_melt:
        return [x for x in places if not phase.has_swaps_at(x)]
    ends = [x for other in system.phases for x in other.reference_fractions]
    return sorted({min(places, key=lambda x: abs(x - end)) for end in ends})


def expect_n_states(phase: Phase, system: System) -> int:
    """Return the number of states of a first pass; near the hull, this is a usual one."""
    columns = first_columns(phase, system)
    if not system.is_near_hull:
        return sum(map(len, columns.values()))
    n_ends = len(list_end_fractions(phase, system))
    return round(_STATES_OF_COLUMN * len(columns) + n_ends)
