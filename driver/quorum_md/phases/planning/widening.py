"""The temperatures and fractions that a T–x diagram needs, by its extrapolated phases."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Reason
from ...diagram.boundaries.binary import Binary
from ...diagram.boundaries.continuation import (
    continue_phase,
    find_passed_end,
    locate_lasting_compounds,
    mark_replaced,
)
from ...diagram.boundaries.hull import Field, Hulls
from ...diagram.domain import RUNG
from ...diagram.free_energy import FreeEnergy
from ...diagram.surface import FRACTION, TEMPERATURE, make_states
from ..fit.columns import Column
from ..fit.fitted_diagram import FittedDiagram
from ..fit.phase_runs import PhaseRuns
from ..system.grid import State, find_next_fraction
from ..system.phase import Phase
from .ends import Step
from .near_hull import OpenEnd, step_to_reach

_BELOW_SOLIDUS = 0.93  # the lower end of a new range, over the lowest temperature of the melt
_ROOM_FOR_MEMBERS = 0.03  # relative distance of a committee's melting from the ends of its range
_WIDEST_ORDERING_GAP = 0.07  # in x
_WIDEST_UNSWAPPED_GAP = 0.08  # in x
_SLOPE_REACH = 0.05  # in x: the slope at a boundary depends on the gaps within this distance
_DETOURS = 0, 1, -1, 2, -2, 3, -3  # in rungs from a wanted temperature, the best first
_THREAT_STRIDE = 10  # over the temperatures of the hulls; it gives those of the printed tie lines


def find_tight_ends(diagram: FittedDiagram) -> set[int]:
    """Return 0 and 1 if the lowest and the highest temperature cut off the melting.

    A committee also needs room there for its members, and for a correction to DFT.
    """
    assert diagram.binary is not None
    ends = {*diagram.binary.find_cut_ends()}
    melts = {phase.name for phase in diagram.free_energies if phase.is_melt and phase.shifts}
    for point in diagram.transitions if melts and diagram.system.is_near_hull else ():
        if melts & {*point.phases} and {*point.phases} - melts:
            distances = np.abs(np.divide(diagram.system.temperatures_K, point.temperature_K) - 1)
            ends.update(np.flatnonzero(distances < _ROOM_FOR_MEMBERS).tolist())
    return ends


def estimate_melting_limits_K(diagram: FittedDiagram, factor: float) -> list[float]:
    """Return the temperatures that a range needs for all melting; none if this one has it.

    They lie at most a `factor` beyond its ends.
    """
    low_K, high_K = diagram.system.temperatures_K
    kinds = {phase.is_melt for phase in diagram.free_energies}
    if diagram.binary is None or len(kinds) < 2:
        return [low_K / factor, high_K] if True in kinds else [low_K, high_K * factor]
    cut = find_tight_ends(diagram)
    if not cut:
        return []
    domain = replace(diagram.domain, temperatures_K=(low_K / factor, high_K * factor))
    hulls = Hulls(
        domain, [continue_phase(phase, phase.fractions) for phase in diagram.free_energies]
    )
    replaced = hulls.tabulate(
        [partial(mark_replaced, phase, hulls.phases) for phase in hulls.phases]
    )
    hulls = hulls.admit([*map(np.logical_not, replaced)])
    are_melts = [[hulls.phases[field.phase].is_melt for field in row] for row in hulls.rows]
    solidus_K = min(hulls.kelvins[[*map(any, are_melts)]], default=high_K * factor)
    # no crystal returns above a temperature at which all is molten
    molten_K = min(hulls.kelvins[[*map(all, are_melts)]], default=np.inf)
    liquidus_K = max(hulls.kelvins[hulls.kelvins < molten_K], default=low_K / factor)
    is_sampled = any(hulls.phases[field.phase].is_melt for field in diagram.binary.hulls.rows[0])
    if solidus_K == hulls.kelvins[0] and not is_sampled:  # no named crystal would replace the melt
        return [low_K, float(liquidus_K)] if 1 in cut else []
    return [float(_BELOW_SOLIDUS * solidus_K), float(liquidus_K)]


def find_open_ends(diagram: FittedDiagram) -> list[OpenEnd]:
    """Return the ends that may widen, and beyond which an extrapolation may be stable."""
    return [
        OpenEnd(fit.runs, end)
        for number, fit in enumerate(diagram.fits)
        if fit.runs.phase.table.widen and diagram.binary
        for end in diagram.binary.extrapolation.find_reached_ends(number)
    ]


def widen_fractions(
    open_ends: Sequence[OpenEnd], phases: Sequence[FreeEnergy]
) -> dict[str, tuple[float, ...]]:
    """Return the `fractions` of some solutions with one more step at their open ends."""
    wider: dict[str, tuple[float, ...]] = {}
    for runs, end in open_ends:
        phase = runs.phase
        ends = [*wider.get(phase.name, phase.fractions)]
        ends[end] = step_outwards(runs, end, phases, wider)
        if (*ends,) != phase.fractions:
            wider[phase.name] = (*ends,)
    return wider


def step_outwards(
    runs: PhaseRuns, end: int, phases: Sequence[FreeEnergy], wider: dict[str, tuple[float, ...]]
) -> float:
    """Return the next x beyond an end. A solution on the same lattice is absorbed or avoided.

    If the solution had to be kept from ordering, it passes only compounds that disorder.
    """
    phase = runs.phase
    sign = 2 * end - 1
    place = find_next_fraction(phase, end)
    compounds = locate_lasting_compounds(phases)
    if runs.restrained_states and any(
        sign * phase.fractions[end] < sign * x <= sign * place for x in compounds
    ):
        return phase.fractions[end]
    for twin in (
        other for other in runs.system.phases if _name_lattice(other) == _name_lattice(phase)
    ):
        ends = wider.get(twin.name, twin.fractions)
        if sign * phase.fractions[end] <= sign * ends[1 - end] <= sign * place:
            return float(end) if runs.system.may_absorb(phase, twin) else phase.fractions[end]
    return place


def _name_lattice(phase: Phase) -> tuple[object, ...]:
    return phase.is_melt, phase.table.structure, phase.table.file, phase.reference_fractions


def find_states_in_gaps(diagram: FittedDiagram) -> list[tuple[PhaseRuns, State]]:
    """Return further states for the solid solutions that end near one of their boundaries."""
    crystals = [runs for runs in diagram.all_runs if not runs.phase.is_melt]
    has_changes = any(column.changes for crystal in crystals for column in crystal.columns.values())
    if diagram.binary is None or not (
        has_changes or any(crystal.restrained_states for crystal in crystals)
    ):
        return []
    extrapolation = diagram.binary.extrapolation
    hulls = extrapolation.sampled
    wanted: dict[tuple[PhaseRuns, State], None] = {}
    for kelvin, row in zip(hulls.kelvins, hulls.rows, strict=True):
        places = [(field.phase, x) for field in row for x in (field.low, field.high)]
        places += [(need.phase, need.fraction) for need in extrapolation.find_needs(kelvin)]
        for number, x in places:
            runs = diagram.get_runs(hulls.phases[number].name)
            has_held = hulls.phases[number].has_held(np.array([kelvin, hulls.pressure_GPa, x]))
            has_order = runs.phase.is_ordered or runs.restrained_states
            is_aside = has_order and (has_held or is_solid(hulls, row, x))
            if is_aside and diagram.system.seeks_only_melting:
                continue
            for low, high in pairwise(runs.columns.values()):
                if low.states[0].fraction <= x <= high.states[0].fraction:
                    states = _refine_gap(runs, low, high, kelvin, has_held)
                    wanted |= {(runs, state): None for state in states}
    if diagram.system.is_near_hull:  # a new column grows from one state
        return [*{(runs, state.fraction): (runs, state) for runs, state in wanted}.values()]
    return [*wanted]


def list_steps_between_unswapped(diagram: FittedDiagram) -> list[Step]:
    """Return the first states of further columns for a melt without swaps, along its boundaries.

    Its chemical potentials come from the differences between its free energies at the columns.
    """
    if diagram.binary is None:
        return []
    hulls = diagram.binary.hulls
    steps = []
    for number, phase in enumerate(hulls.phases):
        runs = diagram.get_runs(phase.name)
        fields = (field for row in hulls.rows for field in row if field.phase == number)
        first, last = phase.fractions
        ends = [x for field in fields for x in (field.low, field.high) if first < x < last]
        for low, high in pairwise(runs.columns.values() if phase.is_melt else ()):
            is_wide = high.fraction - low.fraction > _WIDEST_UNSWAPPED_GAP
            is_near = any(
                low.fraction - _SLOPE_REACH < x < high.fraction + _SLOPE_REACH for x in ends
            )
            if is_wide and is_near and (middle := runs.make_column_between(low, high)):
                hottest_K = min(column.held[-1].temperature_K for column in (low, high))
                steps += [Step(runs, state) for state in _begin_column(runs, middle, hottest_K)]
    return steps


def is_solid(hulls: Hulls, row: Sequence[Field], fraction: float) -> bool:
    """Return whether a composition lies clear of all fields and tie lines of a melt."""
    below = [field for field in row if field.low < fraction - 1e-9][-1:]
    above = [field for field in row if field.high > fraction + 1e-9][:1]
    return not any(hulls.phases[field.phase].is_melt for field in (*below, *above))


def _refine_gap(
    runs: PhaseRuns, low: Column, high: Column, kelvin: float, has_held: bool
) -> list[State]:
    """Return the states that a boundary between two columns needs at a temperature.

    These are the temperatures that the columns have skipped at their ends, or else a column halfway
    if only one of them holds. A solution that tends to order bends sharply, and gets one too.
    """
    if has_held:
        is_wide = high.states[0].fraction - low.states[0].fraction > _WIDEST_ORDERING_GAP
        is_wanted = is_wide and not {*low.held, *high.held}.isdisjoint(runs.restrained_states)
    else:
        ended = [column for column in (low, high) if not column.holds_at(kelvin)]
        if skipped := [state for column in ended for state in runs.list_skipped(column)]:
            return skipped
        is_wanted = len(ended) == 1
    if is_wanted and not runs.phase.is_melt and (middle := runs.make_column_between(low, high)):
        return _begin_column(runs, middle, kelvin)
    return []


def _begin_column(runs: PhaseRuns, column: Column, kelvin: float) -> list[State]:
    """Return the first states of a new column; near the hull, it grows from one temperature."""
    if runs.is_near_hull:
        return [*filter(None, [column.find_open([kelvin])])]
    return [state for state, _ in column.lacking]


def _list_decisive_states(
    diagram: FittedDiagram, binary: Binary
) -> Iterator[tuple[FreeEnergy, Array]]:
    """Yield the states of all equilibria, and those of phases that may replace one."""
    hulls = binary.hulls
    for point in diagram.transitions:
        for name, x in zip(point.phases, point.fractions, strict=True):
            yield diagram.phase(name), make_states(point.mean, hulls.pressure_GPa, x)
    for kelvin, row in zip(hulls.kelvins, hulls.rows, strict=True):
        for number, *ends in row:
            for state in make_states(kelvin, hulls.pressure_GPa, ends):
                yield hulls.phases[number], state
    kelvins = [*hulls.kelvins[::_THREAT_STRIDE], *(point.mean for point in diagram.transitions)]
    for kelvin in np.clip(kelvins, *diagram.system.temperatures_K):
        for left, right in pairwise(hulls.find_fields(kelvin)):
            states = make_states(kelvin, hulls.pressure_GPa, [left.high, right.low])
            for threat in binary.extrapolation.find_threats((left.phase, right.phase), states):
                yield threat.phase, threat.state


def list_steps_to_threats(diagram: FittedDiagram) -> list[Step]:
    """Return states of the phases that decide an equilibrium where they were not sampled."""
    if diagram.binary is None or not diagram.system.is_near_hull:
        return []
    wanted_K: dict[tuple[str, float], list[float]] = defaultdict(list)  # by phase and column
    for phase, state in _list_decisive_states(diagram, diagram.binary):
        x = state[FRACTION]
        if diagram.get_runs(phase.name).phase.table.widen:  # it widens where its end has held
            x = np.clip(x, *phase.fractions)
            state = np.r_[state[:FRACTION], x]
        if phase.fractions[0] <= x <= phase.fractions[1] and not phase.has_held(state):
            places = phase.sampled.places
            for place in (*places[places <= x + 1e-9][-1:], *places[places > x - 1e-9][:1]):
                wanted_K[phase.name, place].append(state[TEMPERATURE])
    steps: list[Step] = []
    for (name, place), own_K in wanted_K.items():
        runs = diagram.get_runs(name)
        column = runs.find_column(place)
        if not column.held:  # its failures may rule out these very temperatures
            own_K = [kelvin * RUNG**step for step in _DETOURS for kelvin in own_K]
        if not runs.left_out:  # else those states have run
            steps += step_to_reach(runs, column, np.array(own_K))
    return [*dict.fromkeys(steps)]


def find_fatal_changes(diagram: FittedDiagram) -> Iterator[tuple[PhaseRuns, State, Reason]]:
    """Yield, for each phase that an extrapolated point needs, the nearest change that has ended it.

    A solution that is needed beyond its fractions has none.
    """
    seen = set()
    for point in (point for point in diagram.transitions if point.is_extrapolated):
        for name, x in zip(point.phases, point.fractions, strict=True):
            phase = diagram.phase(name)
            runs = diagram.get_runs(name)
            state = np.array([point.temperature_K, point.pressure_GPa, x])
            changes = {k: v for own in runs.columns.values() for k, v in own.changes.items()}
            is_ended = not phase.is_known(state) and find_passed_end(phase, x) is None
            if changes and is_ended and name not in seen:
                seen.add(name)
                nearest = min(changes, key=lambda at: np.abs((at - state) / [state[0], 1, 1]).sum())
                yield runs, nearest, changes[nearest]
