"""Transitions between phases of one composition: points, lines in the P–T plane, triple points."""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

import numpy as np

from ...averages.origin import Origin
from ...base.arrays import Array
from ...base.reasons import Kind, Reason, doubted
from ...units import BOLTZMANN_EV_K, EV_A3_GPA
from ..combination import LinearCombination
from ..correction import SIZE, TIMESTEP
from ..domain import UNITS, Domain
from ..free_energy import FreeEnergy
from ..results import Transition, TriplePoint
from ..surface import PRESSURE, TEMPERATURE
from .linked_members import continue_roots, judge_linked_roots
from .rivals import settle_ties

N_STEPS = 201  # along which a root is looked for
_N_POINTS = 9  # of a line, along each axis
LEAST_SLOPE = 2.0  # of the difference of two free energies at a transition, in its errors
_MOST_NARROWING = 1.25  # of the members' own transitions, in a diagram that was stored without ε
_UNRESOLVED = Reason(
    Kind.UNRESOLVED_CROSSING,
    "the free energies are parallel within their errors, so that the phases may come in the other "
    "order",
    "widen the range, or ask for a smaller error",
)


def make_transition(
    gap: LinearCombination, state: Array, axis: int, origin: Origin, roots: Array, **fields: Any
) -> Transition:
    """Return the transition at which a sum of free energies vanishes.

    Args:
        gap: that sum (m = 1), in eV per atom.
        state: (3,) at which it vanishes.
        axis: the part of the state that is the result.
        origin: the sources of the diagram.
        roots: (K,) the results of the members, with NaN where one has none.
        fields: the `kind`, `phases`, `fractions` and other fields that the sum does not tell.
    """
    domain = gap.parts[0][0].domain
    (slope,) = gap.slope(axis)
    (entropy_eV_K,) = -gap.slope(TEMPERATURE)
    volume_A3 = EV_A3_GPA * gap.slope(PRESSURE)[0] if PRESSURE in domain.axes else np.nan
    response = gap.times(-1 / slope)
    names = fields.get("labels") or fields["phases"]
    name = " → ".join(names) if len(names) == 2 else f"{fields['kind']} ({', '.join(names)})"
    origin = replace(origin, name=name, unit=UNITS[axis])
    if not gap.has_members or _is_narrowed_in_storage(roots, response):
        roots = np.full_like(roots, np.nan)
    if gap.has_members and gap.has_links:
        roots = continue_roots(gap, state, axis, roots)
        members = np.where(np.isnan(roots), state[axis] + response.sum_members()[0][:, 0], roots)
        result = response.make_result(origin, state[axis], members)
        result = doubted(result, *judge_linked_roots(response, result, axis, roots))
    else:
        result = response.make_result(origin, state[axis], None if np.isnan(roots).any() else roots)
    if abs(slope) < LEAST_SLOPE * gap.differentiate(axis).sampling_error[0]:
        result = doubted(result, _UNRESOLVED)
    sign = np.sign(entropy_eV_K) if axis == TEMPERATURE else 1.0
    budget = {term: float(variance[0] ** 0.5) for term, variance in response.variances.items()}
    return Transition(
        **vars(result),
        temperature_K=float(state[TEMPERATURE]),
        pressure_GPa=float(state[PRESSURE]),
        entropy_k=float(domain.atoms_per_unit * sign * entropy_eV_K / BOLTZMANN_EV_K),
        volume_A3=float(domain.atoms_per_unit * sign * volume_A3),
        size_error=budget[SIZE],
        timestep_error=budget[TIMESTEP],
        error_budget=budget,
        n_crossing=int(np.isfinite(roots).sum()),
        balance=response,
        **fields,
    )


def _is_narrowed_in_storage(roots: Array, response: LinearCombination) -> bool:
    """Return whether the members of a diagram without ε must get their shifts of first order.

    The slopes of its second cumulants are free, and their noise can draw the roots together.
    """
    if len(roots) < 2 or any(phase.distances for phase, _ in response.parts):
        return False
    rounding = 1e-6 * abs(roots.mean())  # all members meet the target of an anchored diagram
    return bool(_MOST_NARROWING * roots.std(ddof=1) + rounding < response.spread[0])


def add_error(point: Transition, term: str, error: float) -> Transition:
    """Return a transition with an error that is not linear in the free energies."""
    budget = {**point.error_budget, term: math.hypot(point.error_budget[term], error)}
    return replace(point, sampling_error=np.hypot(point.sampling_error, error), error_budget=budget)


def evaluate_where_known(phases: Sequence[FreeEnergy], states: Array) -> Array:
    """Return free energies (phases, …), which are infinite where a phase is outside its range."""
    return np.array([np.where(phase.is_known(states), phase(states), np.inf) for phase in phases])


def find_transitions(
    domain: Domain, phases: Sequence[FreeEnergy], origin: Origin
) -> list[Transition]:
    """Find the transitions along one range, or points of the stable lines of a P–T diagram.

    A steep line has temperatures at given pressures; a line that rises by more than the whole range
    of temperatures within half the range of pressures has pressures at given temperatures.
    """
    transitions = []
    for axis in domain.axes:
        for fixed in np.unique(domain.make_path(_N_POINTS)[:, 1 - axis]):
            states = domain.make_path(N_STEPS)
            states[:, 1 - axis] = fixed
            transitions += _scan_path(phases, states, axis, origin)
    if not domain.is_plane:
        return transitions
    steep_K_GPa = 2 * np.ptp(domain.temperatures_K) / np.ptp(domain.pressures_GPa)
    points = [
        point
        for point in transitions
        if point.is_stable and (abs(point.slope_K_GPa) > steep_K_GPa) == (point.axis == PRESSURE)
    ]
    return sort_transitions(points, domain)


def sort_transitions(transitions: Sequence[Transition], domain: Domain) -> list[Transition]:
    """Sort points of P–T lines along these, and others by value with the stable ones first."""
    if domain.is_plane:
        return sorted(transitions, key=lambda x: (sorted(x.phases), x.unit, x.state[1 - x.axis]))
    return sorted(transitions, key=lambda x: (not x.is_stable, x.mean))


def _scan_path(
    phases: Sequence[FreeEnergy], states: Array, axis: int, origin: Origin
) -> list[Transition]:
    """Find all transitions on a straight path of states (n, 3) that runs along an axis."""
    places = states[:, axis]
    competing = [phase for phase in phases if not phase.is_metastable]
    transitions = []
    for first, second in itertools.combinations(phases, 2):
        if first.alloy_lattice and first.alloy_lattice == second.alloy_lattice:
            continue  # one crystal with and without order, whose lines cross only by noise
        is_known = first.is_known(states) & second.is_known(states)
        gaps_eV = np.where(is_known, second(states) - first(states), np.nan)
        for root, rises in zip(*_find_roots(places, gaps_eV), strict=True):
            state = states[0].copy()
            state[axis] = root
            shifts_eV = LinearCombination.between(first, second, states).sum_members()[0]
            roots = [_find_nearest_root(places, gaps_eV + x, root, rises) for x in shifts_eV]
            pair = (second, first) if rises else (first, second)
            is_stable = {*pair} <= {*competing} and (
                competing[evaluate_where_known(competing, state).argmin()] in pair
            )
            transition = make_transition(
                LinearCombination.between(*pair, state),
                state,
                axis,
                origin,
                np.array(roots),
                kind="transition",
                phases=tuple(phase.name for phase in pair),
                fractions=(),
                is_t0=first.is_alloy or second.is_alloy,
                is_stable=is_stable,
            )
            transitions.append(transition)
    if phases and not phases[0].domain.is_plane:  # its lines have to meet in triple points
        transitions = settle_ties(competing, transitions, states)
    return sorted(transitions, key=lambda x: (not x.is_stable, x.mean))


def _find_roots(places: Array, values: Array) -> tuple[Array, Array]:
    """Return where values change their sign, by linear interpolation, and if they rise there."""
    at = np.flatnonzero(values[:-1] * values[1:] <= 0)
    at = at[values[at] != 0]
    shares = values[at] / (values[at] - values[at + 1])
    return places[at] + shares * (places[at + 1] - places[at]), values[at] < 0


def _find_nearest_root(places: Array, values: Array, near: float, rises: bool) -> float:
    """Return the root with a given direction that is nearest to a place; NaN if there is none."""
    roots, rising = _find_roots(places, values)
    alike = roots[rising == rises]
    return float(alike[np.abs(alike - near).argmin()]) if len(alike) else np.nan


def solve_linearised(
    gaps: Sequence[LinearCombination], axes: Sequence[int]
) -> list[LinearCombination]:
    """Return, for each axis, the step that makes all gaps vanish to first order."""
    slopes = [[gap.slope(axis)[0] for axis in axes] for gap in gaps]
    return [
        LinearCombination(
            part for gap, gain in zip(gaps, gains, strict=True) for part in gap.times(gain).parts
        )
        for gains in -np.linalg.pinv(slopes)
    ]


def make_triple_point(
    names: tuple[str, ...], state: Array, responses: Sequence[LinearCombination], origin: Origin
) -> TriplePoint:
    """Return a triple point from its state and the responses of its temperature and pressure."""
    temperature, pressure = (
        response.make_result(replace(origin, name=" + ".join(names), unit=UNITS[axis]), state[axis])
        for axis, response in enumerate(responses)
    )
    return TriplePoint(names, temperature, pressure, responses)


def find_triple_points(
    domain: Domain, phases: Sequence[FreeEnergy], origin: Origin
) -> list[TriplePoint]:
    """Find the stable triple points within the ranges, by Newton's method from a grid."""
    if not domain.is_plane:
        return []
    grid = domain.make_grid(41).reshape(-1, 3)
    energies_eV = evaluate_where_known(phases, grid)
    points = []
    for three in map(list, itertools.combinations(range(len(phases)), 3)):
        is_known = np.isfinite(energies_eV[three]).all(axis=0)
        if not is_known.any():
            continue
        state = grid[is_known][np.ptp(energies_eV[three][:, is_known], axis=0).argmin()].copy()
        first, *others = (phases[k] for k in three)
        for _ in range(20):
            gaps = [LinearCombination.between(first, other, state) for other in others]
            responses = solve_linearised(gaps, domain.axes)
            steps = np.array([response.value[0] for response in responses])
            state[:2] = np.clip(state[:2] + steps, *domain.ranges.T)
        at_point_eV = evaluate_where_known(phases, state)
        has_converged = (np.abs(steps) < 1e-6 * np.ptp(domain.ranges, axis=1)).all()
        is_stable = np.isfinite(at_point_eV[three]).all() and at_point_eV.argmin() in three
        if has_converged and is_stable:
            names = tuple(phases[k].name for k in three)
            points.append(make_triple_point(names, state, responses, origin))
    return points
