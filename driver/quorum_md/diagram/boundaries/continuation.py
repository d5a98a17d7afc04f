"""The free energy of a phase of a T–x diagram beyond its sampled states, with a growing error.

Polynomials of high degree say nothing far from their data. So G leaves the rectangle around those
states along its tangents, and bends away from them as thermodynamics demands: it is concave in T
by its heat capacity, and convex in x. The error of the bend along x is half its size, so that two
standard errors reach down to the tangent, which is the lower bound of a convex function.

A crystal bends at least so much that it does not end below the crystals of the pure element. Two
parts of one solution are never extrapolated into each other.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, fields, replace
from functools import cached_property, lru_cache, partial
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...migrations.pickles import Restorable
from ...units import BOLTZMANN_EV_K
from ..bases import Function, ThermalEnergy, combine
from ..combination import LinearCombination
from ..correction import Term, make_independent_terms
from ..free_energy import FreeEnergy
from ..parent import Minimum
from ..surface import FRACTION, PRESSURE, TEMPERATURE, Stencil, Surface, make_states
from .ordering import get_minimum

EXTRAPOLATION = "extrapolation"  # the name of the term, and of its part of an error budget
_HEAT_CAPACITY_ERROR_K = 0.5  # per atom, in k
_STEPS = {TEMPERATURE: 0.01, FRACTION: 1e-5}  # of the slope at an edge
_ABOVE_FLOOR_EV = 1e-3  # so that the two do not coincide
_BEYOND_ORDER = 0.04  # in x: how far a crystal that disorders continuously is extrapolated
_AT_END = 0.006  # distance in x within which a solution has reached the end of its fractions


@dataclass(frozen=True)
class _Tangents(Restorable):
    """A function within limits along an axis, and its tangents beyond them."""

    function: Function
    axis: int
    limits: tuple[float, float]

    def __call__(self, states: Array) -> Array:
        flat = states.reshape(-1, 3)
        places = flat[:, self.axis]
        distances = places - np.minimum(np.maximum(places, self.limits[0]), self.limits[1])
        (beyond,) = np.nonzero(np.abs(distances) > 1e-9)
        if not beyond.size:
            return self.function(states)
        step = _STEPS[self.axis]
        # one call evaluates the edges, and a step inside of those that states lie beyond
        both = np.concatenate([flat, flat[beyond]])
        both[:, self.axis] = both[:, self.axis].clip(*self.limits)
        both[len(flat) :, self.axis] -= step * np.sign(distances[beyond])
        every = np.require(self.function(both), requirements="W")
        values = every[: len(flat)]
        rises = values[beyond] - every[len(flat) :]
        values[beyond] += (rises.T * (np.abs(distances[beyond]) / step)).T
        return values.reshape(states.shape[:-1] + values.shape[1:])

    def combine(self, coefficients: Array, states: Array) -> Array:
        """Continue the sum of the functions, which is cheaper than to continue each of them."""
        total = partial(combine, self.function, coefficients)
        return _Tangents(total, self.axis, self.limits)(states)


def compute_thermal_bend_eV(kelvins: Array, limits_K: tuple[float, float]) -> Array:
    """Return the free energy that a heat capacity of k adds beyond two temperatures."""
    edges_K = np.clip(kelvins, *limits_K)
    return np.asarray(BOLTZMANN_EV_K * (kelvins - edges_K - kelvins * np.log(kelvins / edges_K)))


@dataclass(frozen=True)
class _Bends(Restorable):
    """Three functions in eV that vanish within a rectangle of states.

    They are the bend along T for a heat capacity of k, and those along x of the analytic part and
    of the rest.
    """

    analytic: Function
    limits_K: tuple[float, float]
    limits: tuple[float, float]
    curvatures_eV: tuple[float, float]  # of the rest, beyond each of the `limits`
    tangents: Sequence[Surface]  # of that rest
    floors: tuple[Sequence[FreeEnergy], Sequence[FreeEnergy]]  # crystals of each pure element

    def __call__(self, states: Array) -> Array:
        thermal_eV = compute_thermal_bend_eV(states[..., TEMPERATURE], self.limits_K)
        ideal_eV = np.zeros_like(thermal_eV)
        x = states[..., FRACTION]
        if (is_beyond := (x < self.limits[0]) | (x > self.limits[1])).any():
            tangents = _Tangents(self.analytic, FRACTION, self.limits)
            ideal_eV[is_beyond] = self.analytic(states[is_beyond]) - tangents(states[is_beyond])
        return np.stack([thermal_eV, ideal_eV, self._bend_rest_eV(states)], axis=-1)

    def combine(self, coefficients: Array, states: Array) -> Array:
        """Return the sum of the functions. The second one usually has an error, but no value."""
        heat_capacity_k, of_analytic, of_rest = coefficients
        if of_analytic:
            return self(states) @ coefficients
        thermal_eV = compute_thermal_bend_eV(states[..., TEMPERATURE], self.limits_K)
        return np.asarray(heat_capacity_k * thermal_eV + of_rest * self._bend_rest_eV(states))

    def _bend_rest_eV(self, states: Array) -> Array:
        distances = states[..., FRACTION] - states[..., FRACTION].clip(*self.limits)
        if not distances.any():
            return distances
        curvatures_eV = np.where(distances < 0, *self.curvatures_eV)
        for side, is_beyond in enumerate((distances < 0, distances > 0)):
            if self.floors[side] and is_beyond.any():
                least_eV = self._find_least_curvatures_eV(states[is_beyond], side)
                curvatures_eV[is_beyond] = np.maximum(self.curvatures_eV[side], least_eV)
        return np.asarray(curvatures_eV * distances**2 / 2)

    def _find_least_curvatures_eV(self, states: Array, side: int) -> Array:
        """Return those with which the phase ends just above the lowest crystal of an element."""
        kelvins, rows = np.unique(states[:, TEMPERATURE], return_inverse=True)
        pure = make_states(kelvins, states[0, PRESSURE], side)
        own_eV = self.analytic(pure) + sum(tangent(pure) for tangent in self.tangents)
        depths_eV = np.min([floor(pure) for floor in self.floors[side]], axis=0) - own_eV
        return np.asarray(2 * (depths_eV[rows] + _ABOVE_FLOOR_EV) / (side - self.limits[side]) ** 2)


@dataclass(frozen=True, eq=False)
class ContinuedFreeEnergy(FreeEnergy):
    """A free energy that equals its `original` wherever that is known, and goes on beyond."""

    original: FreeEnergy | None = None
    others: tuple[FreeEnergy, ...] = ()  # the other phases of its diagram

    @cached_property
    def terms(self) -> list[Term]:
        assert self.original is not None
        phase = self.original
        terms = [x._replace(surface=_continue_surface(x.surface, phase)) for x in phase.terms]
        bends = _fit_bends(phase, [x.surface for x in terms], self.others)
        return [*terms, *make_independent_terms(self.name, {EXTRAPOLATION: bends})]

    def judge(self, state: Array) -> list[Reason]:
        """As for any free energy; but no state is invalid, since the error covers the distance."""
        assert self.original is not None
        reasons = self.original.judge(state)
        if self.is_known(state):
            return reasons
        advice = advise_on_end(self.original, state[FRACTION])
        return [
            x.but(level="doubtful", advice=advice) if x.kind == Kind.EXTRAPOLATED else x
            for x in reasons
        ]


def continue_phase(
    phase: FreeEnergy, span: tuple[float, float], beside: Sequence[FreeEnergy] = ()
) -> ContinuedFreeEnergy:
    """Return a free energy for all temperatures; that of a solution also for a span of x.

    `beside` are the phases of its diagram, whose crystals bound it.
    """
    return _continue_once(phase, (span[0], span[1]), tuple(beside))


@lru_cache(32)
def _continue_once(
    phase: FreeEnergy, span: tuple[float, float], beside: tuple[FreeEnergy, ...]
) -> ContinuedFreeEnergy:
    given = {field.name: getattr(phase, field.name) for field in fields(FreeEnergy)}
    for kind in (x for x in ("shifts", "third") if given[x] is not None):
        given[kind] = _continue_surface(given[kind], phase)
    others = tuple(x for x in beside if x is not phase)
    given["fractions"] = span if phase.is_solution else phase.fractions
    if (x := phase.stoichiometry) is not None:
        # far from its stoichiometry, or beyond a column that has failed, it has no order left
        has_failed = np.isnan(phase.sampled.limits_K[[0, -1], 0])
        widest = np.clip([x / 2, (1 + x) / 2], *span)
        if get_minimum(phase):  # the solutions that it has not taken in are phases of their own
            widest = np.add(phase.fractions, [-_BEYOND_ORDER, _BEYOND_ORDER]).clip(*span)
        ends = np.where(has_failed | mark_ends_in_solution(phase, others), phase.fractions, widest)
        given["fractions"] = tuple(ends.tolist())
    if phase.sampled.has_ordered:
        given["fractions"] = _end_at_compounds(given["fractions"], phase, others)
    given["fractions"] = _end_before_other_parts(given["fractions"], phase, others)
    return ContinuedFreeEnergy(**given, original=phase, others=others)


def _end_before_other_parts(
    span: tuple[float, float], phase: FreeEnergy, others: Sequence[FreeEnergy]
) -> tuple[float, float]:
    """Return the span of a part of a solution: it ends halfway to the next part on its lattice.

    Both have one free energy, of which the nearer runs tell more.
    """
    low, high = span
    own = phase.held_states[:, FRACTION]
    for other in filter(phase.shares_lattice, others):
        held = other.held_states[:, FRACTION]
        if held.min() > own.min() and held.max() > own.max():
            high = min(high, max(float(own.max() + held.min()) / 2, phase.fractions[1]))
        elif held.min() < own.min() and held.max() < own.max():
            low = max(low, min(float(own.min() + held.max()) / 2, phase.fractions[0]))
    return low, high


def mark_ends_in_solution(phase: FreeEnergy, others: Sequence[FreeEnergy]) -> Any:
    """Return True for the ends of a superstructure that the solution on its parent lattice covers.

    Its order fades there, which no tangent can follow.
    """
    ends = np.array(phase.fractions)
    is_covered = np.zeros(2, dtype=bool)
    for other in others if isinstance(phase.analytic.antisites, Minimum) else ():
        if other.stoichiometry is None and other.own_terms[0].source == phase.own_terms[0].source:
            is_covered |= (ends >= other.fractions[0]) & (ends <= other.fractions[1])
    return is_covered


def mark_replaced(phase: FreeEnergy, others: Sequence[FreeEnergy], states: Array) -> Any:
    """Return True where a crystal was seen to melt or disorder into a solution among some phases.

    That solution is then the lower one, whatever an extrapolation says.
    """
    x = states[..., FRACTION]
    is_replaced = np.zeros(x.shape, dtype=bool)
    for other in (y for y in others if y.is_solution and y.stoichiometry is None):
        has_turned = phase.sampled.has_melted if other.is_melt else phase.sampled.has_disordered
        is_replaced |= (x >= other.fractions[0]) & (x <= other.fractions[1]) & has_turned(states)
    return is_replaced


def locate_lasting_compounds(phases: Sequence[FreeEnergy]) -> list[float]:
    """Return x of the compounds that keep their order. The others need a solution when hot."""
    places = []
    for phase in (x for x in phases if not x.is_melt):
        place = phase.stoichiometry if phase.is_solution else phase.fractions[0]
        if place is not None and 0 < place < 1:
            highest_K, pressure_GPa = phase.domain.ranges[:, 1]
            if not phase.sampled.has_disordered(make_states(highest_K, pressure_GPa, place)):
                places.append(place)
    return places


def _end_at_compounds(
    span: tuple[float, float], phase: FreeEnergy, others: Sequence[FreeEnergy]
) -> tuple[float, float]:
    """Return the span of a solution that orders: it ends at the next compounds beyond its own x.

    What its lattice becomes beyond those is no longer this phase.
    """
    compounds = locate_lasting_compounds(others)
    low, high = phase.fractions
    return (
        max([span[0], *(x for x in compounds if x <= low)]),
        min([span[1], *(x for x in compounds if x >= high)]),
    )


def find_passed_end(phase: FreeEnergy, fraction: float) -> int | None:
    """Return 0 or 1 if x is at or beyond that end of the fractions of a solution; else None."""
    low, high = phase.fractions
    if phase.is_solution and low > 0 and fraction < low + _AT_END:
        return 0
    return 1 if phase.is_solution and high < 1 and fraction > high - _AT_END else None


def advise_on_end(phase: FreeEnergy, fraction: float) -> str:
    """Return the remedy for a phase that is needed at this x, where it is not known."""
    end = find_passed_end(phase, fraction)
    if end is None or np.isnan(phase.sampled.limits_K[-end, 0]):  # it ends before its fractions do
        return f"add the phase that {phase.name} turns into there, or {phase.how_to_keep}"
    return f"give {phase.name} wider fractions, or widen = true"


def find_limits(phase: FreeEnergy) -> tuple[tuple[float, float], tuple[float, float]]:
    """Return the least and largest temperature, and the same fractions, at which it is known."""
    sampled = phase.sampled
    limits_K = float(np.nanmin(sampled.limits_K)), float(np.nanmax(sampled.limits_K))
    if not phase.is_solution:
        return limits_K, (0.0, 1.0)
    held = np.flatnonzero(np.isfinite(sampled.limits_K[:, 0]))[[0, -1]]
    low, high = np.interp(held + [-0.5, 0.5], np.arange(len(sampled.places)), sampled.places)
    # derivatives at a pure element reach a little beyond it
    return limits_K, (float(low) or -1.0, float(high) if high < 1 else 2.0)


def _continue_surface(surface: Surface, phase: FreeEnergy) -> Surface:
    if isinstance(surface.basis, ThermalEnergy):  # it is its own tangent
        return surface
    limits_K, limits = find_limits(phase)
    along_T = _Tangents(surface.basis, TEMPERATURE, limits_K)
    return replace(surface, basis=_Tangents(along_T, FRACTION, limits))


def _fit_bends(
    phase: FreeEnergy, tangents: Sequence[Surface], others: Sequence[FreeEnergy]
) -> Surface:
    """Return the bends, with the heat capacity and the curvatures that the runs have resolved."""
    limits_K, limits = find_limits(phase)
    held = phase.held_states
    middle = phase.find_middle_state()
    column = held[held[:, FRACTION] == min(held[:, FRACTION], key=lambda x: abs(x - middle[2]))]
    ends = column[column[:, TEMPERATURE].argsort()[[0, -1]]]
    curvature_eV_K2 = _measure_curvature(phase, ends, TEMPERATURE)
    heat_capacity_k = -curvature_eV_K2 * ends[:, TEMPERATURE].mean() / BOLTZMANN_EV_K
    curvatures_eV = []
    for end in (held[:, FRACTION].min(), held[:, FRACTION].max()):
        kelvin = np.median(held[held[:, FRACTION] == end, TEMPERATURE])
        inner = end + (np.median(held[:, FRACTION]) - end) / 2
        states = make_states(kelvin, middle[1], [end, inner])
        curvatures_eV.append(max(_measure_curvature(phase, states, FRACTION), 0.0))
    crystals = [x for x in others if not (x.is_melt or phase.is_melt)]
    first, second = (
        [continue_phase(x, x.fractions) for x in crystals if side in x.held_states[:, FRACTION]]
        for side in (0, 1)
    )
    low_eV, high_eV = curvatures_eV
    bends = _Bends(phase.analytic, limits_K, limits, (low_eV, high_eV), tangents, (first, second))
    root = np.array([[_HEAT_CAPACITY_ERROR_K, 0], [0, 0.5], [0, 0.5]])
    return Surface(bends, np.array([heat_capacity_k, 0.0, 1.0]), root)


def _measure_curvature(phase: FreeEnergy, ends: Array, axis: int) -> float:
    """Return the mean second derivative of the terms between two states, less its error."""
    first, second = ends
    half = (second - first)[axis] / 2
    if not half:
        return 0.0
    states = np.array([[first, (first + second) / 2, second]])
    stencil = Stencil(states, np.array([[1, -2, 1]]) / half**2)
    whole = LinearCombination([(phase, stencil)])
    (value,) = whole.value - stencil.apply(phase.analytic)
    return float(np.sign(value) * max(abs(value) - whole.sampling_error[0], 0.0))
