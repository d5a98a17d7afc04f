"""The states that a T–x diagram still lacks near its convex hull.

A column begins with one state, and grows as far as its extrapolation comes near the hull. Like all
plans, this one follows from the blocks in the folder alone.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from ...base.arrays import Array
from ...diagram.boundaries.continuation import continue_phase
from ...diagram.boundaries.hull import mix_on_hull
from ...diagram.combination import LinearCombination
from ...diagram.surface import FRACTION, TEMPERATURE, make_states
from ...units import BOLTZMANN_EV_K
from ..fit.columns import TOO_HOT, Column
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import PhaseFit
from ..fit.phase_runs import PhaseRuns
from ..system.system import wants_all_states
from .ends import Step, list_steps_at_ends, step_towards

_N_KELVINS = 31
_DILUTE = np.geomspace(1e-4, 0.015, 6)
_FRACTIONS = np.r_[np.linspace(0, 1, 81), _DILUTE, 1 - _DILUTE]
_MARGIN_KT = 0.03  # for a correction to DFT; twice the sampling error adds to it
_SPARE_KT = 0.02  # a column that grows goes so much farther, lest noise ask for a further state
# The error of a long extrapolation along T falls with the next state, so it counts only up to this.
_MOST_ERROR_KT = 0.015
_MOST_TRIES = 3  # of a column with swaps that has held nowhere
_COLUMNS_AT_ONCE = 2  # next to one that has held


class OpenEnd(NamedTuple):
    """An end of the fractions of a solution, beyond which it may be stable."""

    runs: PhaseRuns
    end: int  # 0 for the lower one, 1 for the upper one


@dataclass(frozen=True)
class _Heights:
    """A phase above the hull, in kT on a grid (temperatures, fractions)."""

    fit: PhaseFit
    states: Array
    mean_kT: Array
    error_kT: Array
    is_solid: Any  # the hull has no melt there

    def mark_near(self, spare_kT: float = 0.0) -> Any:
        """Return True where the phase may be stable, also after a correction."""
        if wants_all_states(self.fit.runs.system.file):  # since the folder was begun
            spare_kT = np.inf
        return self.mean_kT < _MARGIN_KT + 2 * self.error_kT.clip(max=_MOST_ERROR_KT) + spare_kT

    def mark_missed(self) -> Any:
        """Return True where the phase has not held, though it may be stable or nearest to that."""
        least_kT = self.mean_kT[_mark_usable(self.fit.runs, self.states)].min(initial=np.inf)
        is_needed = self.mean_kT <= np.maximum(2 * self.error_kT.clip(max=_MOST_ERROR_KT), least_kT)
        return is_needed & ~self.fit.free_energy.has_held(self.states)

    def list_stable_ends(self) -> Iterator[tuple[int, Array]]:
        """Yield each end of its fractions that may widen and is on the hull, with those states."""
        runs = self.fit.runs
        phase = runs.phase
        for end in (0, 1) if phase.table.widen else ():
            states = self.states[:, -end]
            is_stable = (self.mean_kT[:, -end] < 1e-6) & _mark_usable(runs, states)
            if is_stable.any() and phase.fractions[end] != phase.widest_fractions[end]:
                yield end, states[is_stable]

    def list_columns(self) -> Iterator[tuple[Column, Array]]:
        """Yield each column, and how many columns away from it each fraction lies."""
        places = _locate(self.fit.runs, self.states[0, :, FRACTION])
        for number, column in enumerate(self.fit.runs.columns.values()):
            yield column, np.abs(places - number)

    def list_kelvins(self, is_chosen: Any) -> Array:
        """Return the temperatures of some states, beginning with the one nearest to the hull."""
        return np.asarray(self.states[is_chosen, TEMPERATURE][self.mean_kT[is_chosen].argsort()])


def has_first_pass(diagram: FittedDiagram) -> bool:
    """Return whether all states and thermodynamic integrations of a diagram have run once."""
    is_lacking = any(runs.lacking_states or runs.lacking_anchors for runs in diagram.all_runs)
    if is_lacking or diagram.system.untried:
        return False
    return not plan_near_hull(diagram.all_runs, diagram.whole_fits)[0]


def plan_near_hull(
    all_runs: Sequence[PhaseRuns], fits: Sequence[PhaseFit]
) -> tuple[list[Step], list[OpenEnd]]:
    """Return the next states, and the ends of solutions that should be widened before these.

    A solution that is too narrow leaves a gap in the hull, into which the melt would be cooled.
    """
    if not all_runs[0].is_near_hull:
        return [], []
    steps = list_steps_at_ends(all_runs, fits)
    steps = steps or [step for runs in all_runs if runs.phase.is_melt for step in _begin_melt(runs)]
    if steps or not fits:
        return steps, []
    every = _measure_heights(fits)

    def apply(rule: Callable[[_Heights], Iterator[Step]]) -> list[Step]:
        return [*dict.fromkeys(step for heights in every for step in rule(heights))]

    if steps := apply(_begin_columns) or apply(_heat_open_ends):
        return steps, []
    open_ends = [
        OpenEnd(heights.fit.runs, end)
        for heights in every
        for end, states in heights.list_stable_ends()
        if heights.fit.free_energy.is_known(states).any()
    ]
    return apply(_extend_columns) or apply(_close_gaps), open_ends


def _heat_open_ends(heights: _Heights) -> Iterator[Step]:
    """Yield states that take the last column of a solution up to where it ceases to be stable.

    The next column begins there, where it is least likely to order.
    """
    runs = heights.fit.runs
    for end, states in heights.list_stable_ends():
        column = runs.find_column(runs.phase.fractions[end])
        hottest = states[-1]
        if column.held and not heights.fit.free_energy.is_known(hottest):
            yield from step_towards(runs, column, hottest[TEMPERATURE], may_bisect=False)


def _begin_melt(runs: PhaseRuns) -> Iterator[Step]:
    """Yield the hottest open state of each column that has held nowhere.

    A melt that has failed for any reason but heat would also fail when colder.
    """
    for column in (column for column in runs.columns.values() if not column.held):
        cold_K = [
            state.temperature_K for state, why in column.changes.items() if why.kind not in TOO_HOT
        ]
        kelvins = [kelvin for kelvin in runs.rungs_K[::-1] if kelvin > max(cold_K, default=0.0)]
        if state := column.find_open(kelvins):
            yield Step(runs, state)


def _begin_columns(heights: _Heights) -> Iterator[Step]:
    """Yield a state below the solidus for the next columns that the errors cannot rule out."""
    runs = heights.fit.runs
    held = {k: column for k, column in enumerate(runs.columns.values()) if column.held}
    kelvins = heights.states[:, 0, TEMPERATURE]
    gaps = {}
    for number, (column, distances) in enumerate(heights.list_columns()):
        if column.held or column.changes:
            continue
        nearest = min(held, key=lambda k: abs(k - number))
        place = distances.argmin()
        if runs.phase.is_ordered:  # the solidus beside a compound may be too cold for swaps
            place = np.abs(heights.states[0, :, FRACTION] - held[nearest].fraction).argmin()
        solidus_K = kelvins[heights.is_solid[:, place]].max(initial=kelvins[0])
        low_K, high_K, *_ = held[nearest].limits_K()
        kelvin = np.clip(solidus_K, low_K, high_K)
        bounds_kT = (heights.mean_kT - 2 * heights.error_kT)[np.abs(kelvins - kelvin).argmin()]
        is_near = heights.mark_near().any(axis=0) | (bounds_kT < _MARGIN_KT)
        is_dilute = abs(nearest - number) == 1 and held[nearest].fraction in runs.end_fractions
        if is_dilute or is_near[distances <= 0.5].any():
            state = max(
                (other for other in column.states if other[0] <= kelvin), default=column.states[0]
            )
            gaps[state] = abs(nearest - number)
    reach = max(min(gaps.values(), default=0), _COLUMNS_AT_ONCE)
    yield from (Step(runs, state) for state, gap in gaps.items() if gap <= reach)


def _extend_columns(heights: _Heights) -> Iterator[Step]:
    """Yield states that take the columns through the margin of the hull, unless they end there."""
    is_near = heights.mark_near()
    is_wanted = heights.mark_near(_SPARE_KT)
    for column, distances in heights.list_columns():
        near_K, wanted_K = (
            heights.list_kelvins(mask & (distances <= 0.5)) for mask in (is_near, is_wanted)
        )
        for end in _list_passed_ends(column, near_K):
            yield from step_towards(heights.fit.runs, column, end(wanted_K), may_bisect=False)


def _list_passed_ends(column: Column, kelvins: Array) -> Iterator[Callable[[Array], float]]:
    """Yield `min` if some temperatures lie below those that have held, and `max` if above."""
    low_K, high_K, *_ = column.limits_K()
    if (kelvins < low_K).any():
        yield min
    if (kelvins > high_K).any():
        yield max


def _close_gaps(heights: _Heights) -> Iterator[Step]:
    """Yield states for both columns around the places that the diagram itself depends on."""
    runs = heights.fit.runs
    is_missed = heights.mark_missed()
    for column, distances in heights.list_columns():
        kelvins = heights.list_kelvins(is_missed & (distances < 1 - 1e-9))
        yield from step_to_reach(runs, column, kelvins)


def step_to_reach(runs: PhaseRuns, column: Column, kelvins: Array) -> Iterator[Step]:
    """Yield the next states of a column towards some temperatures, the most urgent one first."""
    if column.held:
        for end in _list_passed_ends(column, kelvins):
            yield from step_towards(runs, column, end(kelvins))
    elif len(column.changes) < _MOST_TRIES and (state := column.find_open(kelvins)):
        yield Step(runs, state)


def _locate(runs: PhaseRuns, fractions: Array) -> Array:
    """Return the places of some fractions, counted in columns."""
    places = [column.fraction for column in runs.columns.values()]
    return np.asarray(np.interp(fractions, places, range(len(places)))).round(9)


def _mark_usable(runs: PhaseRuns, states: Array) -> Any:
    """Return True for the states between columns that have held, and have not ended before."""
    places = _locate(runs, states[..., FRACTION])
    limits_K = np.array([column.find_barriers_K() for column in runs.columns.values()])
    left_K, right_K = (limits_K[side(places).astype(int)] for side in (np.floor, np.ceil))
    is_above = states[..., TEMPERATURE] > np.minimum(left_K, right_K)[..., 0]
    return is_above & (states[..., TEMPERATURE] < np.maximum(left_K, right_K)[..., 1])


def _measure_heights(fits: Sequence[PhaseFit]) -> list[_Heights]:
    """Return the heights of all phases above the hull of their extrapolations along T."""
    system = fits[0].runs.system
    phases = [continue_phase(fit.free_energy, fit.free_energy.fractions) for fit in fits]
    kelvins = np.linspace(*system.temperatures_K, _N_KELVINS)[:, None]
    nodes = [np.r_[phase.nodes, phase.sampled.places] for phase in phases]
    fractions = np.unique(np.concatenate([_FRACTIONS, *nodes]).round(12))
    grid = make_states(kelvins, system.pressures_GPa[0], fractions)
    masks = [np.abs(np.clip(fractions, *phase.fractions) - fractions) < 1e-11 for phase in phases]
    tables = np.zeros((len(fits), *grid.shape[:2], 2))  # g, and whether it is that of a melt
    is_usable = np.zeros(tables.shape[:-1], dtype=bool)
    for number, (phase, mask) in enumerate(zip(phases, masks, strict=True)):
        energies_eV = phase(grid[:, mask])
        tables[number][:, mask] = np.dstack([energies_eV, 0 * energies_eV + phase.is_melt])
        is_usable[number] = mask & _mark_usable(fits[number].runs, grid)
    hull = _interpolate_hull(fractions, tables, is_usable)
    kT_eV = BOLTZMANN_EV_K * kelvins
    every = []
    for fit, phase, mask, gaps in zip(fits, phases, masks, tables - hull, strict=True):
        states = grid[:, mask]
        errors_eV = LinearCombination.at(phase, states).sampling_error.reshape(states.shape[:2])
        mean_kT = gaps[:, mask, 0] / kT_eV
        error_kT = 2**0.5 * errors_eV / kT_eV
        is_solid = hull[:, mask, 1] == 0
        every.append(_Heights(fit, states, mean_kT, error_kT, is_solid))
    return every


def _interpolate_hull(fractions: Array, tables: Array, is_usable: Any) -> Array:
    """Return the values of the stable mixtures, from tables (phases, temperatures, x, values).

    The first value is g, which is infinite where no mixture of usable states has the composition.
    """
    energies_eV = np.where(is_usable, tables[..., 0], np.inf)
    lowest = np.take_along_axis(tables, energies_eV.argmin(axis=0)[None, ..., None], axis=0)[0]
    rows = zip(energies_eV.min(axis=0), lowest, strict=True)
    hull = np.array([mix_on_hull(fractions, *row, fractions) for row in rows])
    hull[np.isinf(hull[..., 0]), 1:] = 0.0
    return hull
