"""The parts of a T–x diagram whose stable phases are not known, and the points that they hide."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Problem
from ..free_energy import FreeEnergy
from ..results import Transition, UnknownField
from ..surface import FRACTION
from .continuation import advise_on_end

MOST_ERROR = 0.1  # of an extrapolated point that can be placed: relative in T, and absolute in x


class GreyField(NamedTuple):
    """An `UnknownField` with the data behind its sentence."""

    temperatures_K: tuple[float, float]
    fractions: tuple[float, float]
    needs: tuple[tuple[FreeEnergy, Array], ...]  # phases, and states at which they are not known
    hidden: tuple[Transition, ...] = ()  # the invariant points that cannot be placed within it

    @property
    def phases(self) -> tuple[str, ...]:
        """Names of those that would be stable in it."""
        return tuple(dict.fromkeys(phase.name for phase, _ in self.needs))

    @property
    def sentence(self) -> Problem:
        """Its place, its cause and all remedies."""
        place = describe_limits(self.temperatures_K, self.fractions)
        fact = f"the stable phases at {place} are not known, as "
        if not self.needs:
            return Problem(f"{fact}no phase was sampled as (meta)stable there", "add one that is")
        fact += f"{' and '.join(self.phases)} would be stable beyond the states that were sampled"
        if self.hidden:
            names = (f"{x.reaction} {x.equation}".strip() for x in self.hidden)
            fact += f"; these points may lie there, but cannot be placed: {', '.join(names)}"
        needs = sorted(self.needs, key=lambda need: self.phases.index(need[0].name))
        advice = dict.fromkeys(advise_on_end(phase, state[FRACTION]) for phase, state in needs)
        return Problem(fact, "; ".join(advice))

    def publish(self) -> UnknownField:
        """Return the field as users get it."""
        return UnknownField(self.temperatures_K, self.fractions, self.phases, str(self.sentence))


def describe_limits(limits_K: Sequence[float], limits: Sequence[float]) -> str:
    """Return a range of temperatures and one of fractions in words."""
    kelvins = " to ".join(dict.fromkeys(f"{kelvin:.0f}" for kelvin in limits_K))
    fractions = " to ".join(dict.fromkeys(f"{x:.2f}" for x in limits))
    return f"{kelvins} K and x = {fractions}"


def is_vague(point: Transition) -> bool:
    """Return whether the error of T or of any x is too large to give a point a place."""
    errors = [point.sampling_error / point.mean, *(x.sampling_error for x in point.compositions)]
    return not np.max(errors) <= MOST_ERROR


def find_nearest_field(fields: Sequence[GreyField], kelvin: float, fraction: float) -> int:
    """Return the index of the field that is nearest to a place."""
    distances = [
        np.hypot(
            np.clip(kelvin, *field.temperatures_K) / kelvin - 1,
            np.clip(fraction, *field.fractions) - fraction,
        )
        for field in fields
    ]
    return int(np.argmin(distances))


def hide_points(fields: Sequence[GreyField], points: Sequence[Transition]) -> list[GreyField]:
    """Return the fields, with each point in the nearest one that is due to an extrapolation."""
    fields = [*fields]
    open_places = [k for k, field in enumerate(fields) if field.needs]
    for point in points if open_places else ():
        place = float(point.mean), float(np.mean(point.fractions))
        k = open_places[find_nearest_field([fields[k] for k in open_places], *place)]
        fields[k] = fields[k]._replace(hidden=(*fields[k].hidden, point))
    return fields
