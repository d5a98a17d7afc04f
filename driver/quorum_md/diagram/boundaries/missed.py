"""Transitions that a diagram misses, as they lie beyond its range or where a phase has not held."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Sequence
from typing import NamedTuple

import numpy as np
from scipy.ndimage import binary_dilation

from ...base.arrays import Array
from ..combination import LinearCombination
from ..domain import UNITS, Domain
from ..free_energy import FreeEnergy
from ..surface import PRESSURE
from .transitions import LEAST_SLOPE, N_STEPS, evaluate_where_known


def mark_open_edges(energies_eV: Array) -> Array:
    """Return True where the lowest phase ends and another goes on, so that their line is unseen.

    The argument and the result have the shape (phases, temperatures, pressures).
    """
    is_known = np.isfinite(energies_eV)
    edges = []
    for number, is_own in enumerate(is_known):
        is_lowest = is_own & (energies_eV.argmin(axis=0) == number)
        edges.append(is_lowest & binary_dilation(~is_own & is_known.any(axis=0)))
    return np.array(edges)


def find_cut_off_phases(
    domain: Domain, phases: Sequence[FreeEnergy]
) -> Iterator[tuple[FreeEnergy, Array]]:
    """Yield the phases of a P–T diagram that end while they are stable, with a state there."""
    if phases and domain.is_plane:
        states = domain.make_grid(41)
        edges = mark_open_edges(evaluate_where_known(phases, states))
        for phase, edge in zip(phases, edges, strict=True):
            if edge.any():
                yield phase, np.median(states[edge], axis=0)


def _has_one_range(domain: Domain) -> bool:
    return not domain.elements and len(domain.axes) == 1


class Crossing(NamedTuple):
    """The place at which the tangent to the difference of two free energies vanishes."""

    names: tuple[str, str]
    place: float
    unit: str

    @property
    def words(self) -> str:
        place = float(f"{self.place:.3g}")
        return f"{' and '.join(self.names)} would cross near {place:g} {self.unit}"


def extrapolate_crossing(
    domain: Domain, phases: Sequence[FreeEnergy], among: Collection[str] = ()
) -> Crossing | None:
    """Return the nearest crossing of the lowest phase beyond the states of a single range.

    Its slope must be resolved, and one of its phases must be `among` some, if these are given.
    """
    if not _has_one_range(domain) or len(phases) < 2:
        return None
    (axis,) = domain.axes
    states = domain.make_path(N_STEPS)
    energies_eV = evaluate_where_known(phases, states)
    candidates = []
    for pair in itertools.combinations(range(len(phases)), 2):
        first, second = (phases[k] for k in pair)
        names = first.name, second.name
        known = [np.flatnonzero(np.isfinite(energies_eV[k])) for k in pair]
        if not all(map(len, known)) or (among and {*names}.isdisjoint(among)):
            continue
        # the ends of what they share, or else of the gap between them
        low = max(indices[0] for indices in known)
        high = min(indices[-1] for indices in known)
        for end, sign in ((low, -1), (high, 1)):
            gap = LinearCombination.between(first, second, states[end])
            (slope,) = gap.slope(axis)
            (slope_error,) = gap.differentiate(axis).sampling_error
            step = -gap.value[0] / slope
            place = float(states[end, axis] + step)
            is_real = abs(slope) > LEAST_SLOPE * slope_error and (axis == PRESSURE or place > 0)
            is_lowest = energies_eV[:, end].argmin() in pair
            if is_real and is_lowest and (step * sign > 0 or low > high):
                candidates.append((abs(step), Crossing(names, place, UNITS[axis])))
    return min(candidates)[1] if candidates else None


class UnseenTransition(NamedTuple):
    """A transition within the range that is missed, as a phase does not hold up to it."""

    lowest: FreeEnergy  # beyond the end of the other one
    lost: FreeEnergy
    place: float | None  # by the tangent; None if no two phases hold at a common state
    unit: str


def find_unseen_transitions(
    domain: Domain, phases: Sequence[FreeEnergy]
) -> Iterator[UnseenTransition]:
    """Yield the transitions along a single range that lie where a phase has not held."""
    if not _has_one_range(domain) or len(phases) < 2:
        return
    (axis,) = domain.axes
    states = domain.make_path(N_STEPS)
    energies_eV = evaluate_where_known(phases, states)
    is_known = np.isfinite(energies_eV)
    lowest = energies_eV.argmin(axis=0)
    if is_known.sum(axis=0).max() < 2:
        first, second = sorted(phases[:2], key=lambda phase: phase.is_melt)
        yield UnseenTransition(first, second, None, UNITS[axis])
        return
    low, high = domain.ranges[axis]
    for number, lost in enumerate(phases):
        for edge in np.flatnonzero(np.diff(is_known[number])):
            inner, outer = (edge, edge + 1) if is_known[number, edge] else (edge + 1, edge)
            if not is_known[lowest[outer], [inner, outer]].all():
                continue
            gap = LinearCombination.between(phases[lowest[outer]], lost, states[inner])
            step = -gap.value[0] / gap.slope(axis)[0]
            place = float(states[inner, axis] + step)
            if step * (outer - inner) > 0 and low <= place <= high:
                yield UnseenTransition(phases[lowest[outer]], lost, place, UNITS[axis])
