"""Phases that lie within their errors of a stable transition.

If two crystals are equal within their errors, the melting point is still known. It is named after
the one that comes first among the phases, and its error covers the other.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import NamedTuple

import numpy as np
from scipy.special import ndtr

from ...base.arrays import Array
from ..combination import LinearCombination
from ..free_energy import FreeEnergy
from ..reference import ReferenceCorrection
from ..results import Transition

RESOLVED = 2.0  # least difference of two free energies, in its errors
OTHER_CRYSTALS = "other crystals"  # name of their part in an error budget


class Rival(NamedTuple):
    """A third phase at a stable transition."""

    name: str
    transition: Transition
    gap: LinearCombination  # in eV, along the line of the transition
    slope: float  # of its difference from the more similar phase, by the unit of the transition
    melting_slope: float  # the same for the melt, if it is a crystal at a melting point; else 0

    @property
    def is_close(self) -> bool:
        """True if it may be stable at the transition."""
        return bool(self.gap.value[0] < RESOLVED * self.gap.sampling_error[0])

    @property
    def melting_error(self) -> float:
        """The rms distance by which it moves the melting point, if its gap is normal."""
        (error_eV,) = self.gap.sampling_error
        if not (self.melting_slope and error_eV):
            return 0.0
        z = -self.gap.value[0] / error_eV
        square = (1 + z**2) * ndtr(z) + z * math.exp(-(z**2) / 2) / math.sqrt(2 * math.pi)
        return float(error_eV * math.sqrt(max(square, 0.0)) / self.melting_slope)


def list_third_phases(phases: Sequence[FreeEnergy], transition: Transition) -> Iterator[Rival]:
    """Yield all other phases that are known at a transition of one composition."""
    state = transition.state
    pair = [phase for phase in phases if phase.name in transition.phases]
    pair.sort(key=lambda phase: phase.is_melt)
    for other in (x for x in phases if x not in pair and x.is_known(state)):
        references = (x for x in other.corrections if isinstance(x, ReferenceCorrection))
        if any(other.name not in x.measured_phases for x in references):
            continue  # `CorrectedBoundaries` judges a phase without single points
        gaps = [LinearCombination.between(phase, other, state) for phase in pair]
        slopes = [float(gap.slope(transition.axis)[0]) for gap in gaps]
        gap = gaps[0].plus(transition.balance.times(slopes[0]))
        melts = pair[1].is_melt and not (pair[0].is_melt or other.is_melt)
        yield Rival(other.name, transition, gap, min(map(abs, slopes)), melts * abs(slopes[1]))


def find_rivals(phases: Sequence[FreeEnergy], transitions: Sequence[Transition]) -> Iterator[Rival]:
    """Yield the phases of one composition that may be stable at a transition of two others."""
    for transition in (x for x in transitions if x.is_stable and not x.fractions):
        yield from (x for x in list_third_phases(phases, transition) if x.is_close)


def settle_ties(
    phases: Sequence[FreeEnergy], transitions: Sequence[Transition], path: Array
) -> list[Transition]:
    """Return the transitions on a path (n, 3) with a melting point, without those of noise."""
    by_name = {phase.name: phase for phase in phases}
    melts = {phase.name for phase in phases if phase.is_melt}
    melting = [x for x in transitions if len(melts & {*x.phases}) == 1]
    if not any(x.is_stable for x in melting):
        return [*transitions]

    def is_noise(point: Transition) -> bool:
        if not {*point.phases} <= by_name.keys() - melts:
            return False
        first, second = (by_name[name] for name in point.phases)
        states = path[first.is_known(path) & second.is_known(path)]
        (error_eV,) = LinearCombination.between(first, second, point.state).sampling_error
        return bool(np.ptp(second(states) - first(states)) < 2 * RESOLVED * error_eV)

    points = [x for x in transitions if not is_noise(x)]
    crossing = [{*x.phases} for x in points if x.is_stable]
    for point in (x for x in melting if x.is_stable):
        (crystal,) = {*point.phases} - melts
        equal = [x.name for x in find_rivals(phases, [point]) if {x.name, crystal} not in crossing]
        named = point
        for name in reversed([x for x in by_name if x in (*equal, crystal)]):
            pair = tuple(name if x == crystal else x for x in point.phases)
            alike = (x for x in melting if x.phases == pair and x in points)
            named = min(alike, key=lambda x: abs(x.mean - point.mean), default=named)
        points = [x for x in points if x is not point and x is not named]
        points.append(_cover_rivals(phases, replace(named, is_stable=True)))
        if named is not point:
            points.append(replace(point, is_stable=False))
    return points


def _cover_rivals(phases: Sequence[FreeEnergy], point: Transition) -> Transition:
    """Return a melting point with the error that another crystal may melt later."""
    error = max((x.melting_error for x in list_third_phases(phases, point)), default=0.0)
    total = np.hypot(point.sampling_error, error)
    if total == point.sampling_error:
        return point
    budget = {**point.error_budget, OTHER_CRYSTALS: error}
    return replace(point, sampling_error=total, error_budget=budget)
