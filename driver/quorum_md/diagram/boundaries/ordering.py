"""The continuous transition of a crystal whose order vanishes, as that of β brass.

The runs hold the order in a small box. The transition lies where the ordered minimum of that box
has a universal depth. Corrections and members move it in first order, which is exact for a
Landau free energy.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, fields, replace
from functools import cached_property

import numpy as np

from ...averages.origin import Origin
from ...base.arrays import Array
from ...migrations.pickles import Restorable
from ...units import BOLTZMANN_EV_K
from ..bases import Function
from ..combination import LinearCombination
from ..correction import SIZE, Term
from ..free_energy import FreeEnergy
from ..parent import CRITICAL_DEPTH_KT, Minimum, fix_order
from ..results import ORDERING, Transition
from ..surface import TEMPERATURE, Surface, make_states
from .hull import Hulls
from .transitions import add_error, make_transition

_SIZE_ERROR = (
    0.03  # relative; a box of 250 to 500 sites misses the Ising model of bcc by up to this
)


@dataclass(frozen=True)
class _Gain(Restorable):
    """The functions of a basis without order, less those with some order."""

    disordered: Function
    ordered: Function

    def __call__(self, states: Array) -> Array:
        return self.disordered(states) - self.ordered(states)


def _make_gain(surface: Surface, order: float) -> Surface:
    return replace(surface, basis=_Gain(*(fix_order(surface.basis, x) for x in (0.0, order))))


@dataclass(frozen=True, eq=False)
class _Depth(FreeEnergy):
    """In place of g, what a phase gains by a fixed order, less the gain at the transition."""

    order: float = 0.0

    @cached_property
    def terms(self) -> list[Term]:
        every = FreeEnergy.terms.func(self)  # type: ignore[attr-defined]
        return [x._replace(surface=_make_gain(x.surface, self.order)) for x in every]

    def __call__(self, states: Array) -> Array:
        mixing = _Gain(*(fix_order(self.analytic, x) for x in (0.0, self.order)))
        least_eV = CRITICAL_DEPTH_KT * BOLTZMANN_EV_K * states[..., TEMPERATURE] / self.n_atoms
        return np.asarray(mixing(states) + sum(x.surface(states) for x in self.terms) - least_eV)


def get_minimum(phase: FreeEnergy) -> Minimum | None:
    """Return the order of a phase if it may vanish continuously, and else None."""
    order = phase.analytic.antisites
    return order if isinstance(order, Minimum) and order.is_continuous else None


def locate_ordering(phase: FreeEnergy, fraction: float, origin: Origin) -> Transition | None:
    """Return the transition of a phase at one x; None if it has none among its known states."""
    if (minimum := get_minimum(phase)) is None:
        return None
    has_limit = (minimum.limits_K > 0) & np.isfinite(minimum.limits_K)
    kelvin = np.interp(fraction, minimum.fractions, np.where(has_limit, minimum.limits_K, np.nan))
    state = make_states(kelvin, phase.domain.pressures_GPa[0], fraction)
    if not (np.isfinite(kelvin) and phase.is_known(state)):
        return None
    order = float(minimum.compute_order(state))
    given = {field.name: getattr(phase, field.name) for field in fields(FreeEnergy)}
    for kind in (x for x in ("shifts", "third") if given[x] is not None):
        given[kind] = _make_gain(given[kind], order)
    depth = _Depth(**given, order=order)
    gap = LinearCombination.at(depth, state)
    (slope_eV_K,) = gap.slope(TEMPERATURE)
    if not slope_eV_K < 0:
        return None
    state[TEMPERATURE] -= gap.value[0] / slope_eV_K
    roots_K = state[TEMPERATURE] - gap.sum_members()[0][:, 0] / slope_eV_K
    keys = {"kind": "critical", "reaction": ORDERING, "is_stable": True}
    point = make_transition(
        gap,
        state,
        TEMPERATURE,
        origin,
        roots_K,
        phases=(phase.name,),
        fractions=(fraction,),
        **keys,
    )
    point = add_error(point, SIZE, _SIZE_ERROR * kelvin)
    return replace(point, entropy_k=0.0, size_error=point.error_budget[SIZE])


def is_within_field(hulls: Hulls, point: Transition) -> bool:
    """Return whether the phase of an ordering is stable alone at it."""
    (x,) = point.fractions
    return hulls.kelvins[0] <= point.mean <= hulls.kelvins[-1] and any(
        hulls.phases[number].name in point.phases and low <= x <= high
        for number, low, high in hulls.find_fields(point.mean)
    )


def find_tops(hulls: Hulls, origin: Origin) -> Iterator[Transition]:
    """Yield the highest temperature at which each phase orders continuously, if that is stable."""
    for phase in hulls.phases:
        if (minimum := get_minimum(phase)) is None:
            continue
        is_inside = np.clip(minimum.fractions, *phase.fractions) == minimum.fractions
        fraction = float(minimum.fractions[np.where(is_inside, minimum.limits_K, 0).argmax()])
        point = locate_ordering(phase, fraction, origin)
        if point and is_within_field(hulls, point):
            yield point


def trace_orderings(hulls: Hulls, origin: Origin, step: float) -> Iterator[list[Transition]]:
    """Yield the stable points of each continuous transition, at the multiples of a step in x."""
    for phase in filter(get_minimum, hulls.phases):
        fractions = np.arange(0, 1, step).round(9).tolist()
        points = filter(None, (locate_ordering(phase, x, origin) for x in fractions))
        if stable := [point for point in points if is_within_field(hulls, point)]:
            yield stable
