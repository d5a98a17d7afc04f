"""The melting of the elements and compounds of a T–x diagram, which runs before all else.

It gives the first results and the range of temperatures. Its runs remain a part of the diagram.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np

from ...averages.result_rows import rounded
from ...base.reasons import Kind
from ...diagram.boundaries.continuation import continue_phase
from ...diagram.combination import LinearCombination
from ...diagram.experiment import name_substance
from ...diagram.measurements import is_ambient, look_up
from ...diagram.surface import TEMPERATURE, make_states
from ..fit.columns import Column
from ..fit.free_energy import PhaseFit
from ..fit.phase_runs import LONGEST_SEARCH, PhaseRuns
from ..system.grid import State

# Most rungs between two states of a column. Those at an end are cheap, and give a latent heat.
_STRIDE_AT_END = 4
_STRIDE_OF_MELT = 6
_STRIDE_OF_CRYSTAL = 8
ROOM = 1.05  # factor by which a column or a new range passes a transition
_BESIDE = 0.06  # relative distance from it; the nearest rung is always closer


class Step(NamedTuple):
    """A new state of a phase."""

    runs: PhaseRuns
    state: State
    start: State | None = None  # whose last frame it begins with


class Melting(NamedTuple):
    """The temperature at which a crystal has the free energy of the melt of its composition."""

    temperature_K: float
    fraction: float
    crystal: PhaseFit
    melt: PhaseFit

    @property
    def columns(self) -> list[tuple[PhaseRuns, Column]]:
        """The runs of both phases, each with its column that is nearest to this composition."""
        all_runs = self.crystal.runs, self.melt.runs
        return [(runs, runs.find_column(self.fraction)) for runs in all_runs]


def step_towards(
    runs: PhaseRuns, column: Column, kelvin: float, may_bisect: bool = True
) -> Iterator[Step]:
    """Yield the next state on the way of a column to a temperature, if there is one."""
    stride = _STRIDE_OF_MELT if runs.phase.is_melt else _STRIDE_OF_CRYSTAL
    if not runs.phase.has_swaps_at(column.fraction):
        stride = _STRIDE_AT_END
    if state := column.find_next(kelvin, stride, may_bisect):
        nearest = column.held[0 if state < column.held[0] else -1]
        yield Step(runs, state, nearest if runs.phase.is_melt else None)


def list_steps_at_ends(all_runs: Sequence[PhaseRuns], fits: Sequence[PhaseFit]) -> list[Step]:
    """Return the next states towards a reference state at each end, and then to its melting."""
    for seek in (_seek_references, _seek_mixed_reference):
        if steps := [step for runs in all_runs for step in seek(runs)]:
            return steps
    for melting in estimate_meltings(fits):
        kelvin = melting.temperature_K
        for runs, column in melting.columns:
            if not column.holds_at(kelvin):
                room = ROOM if kelvin > column.held[-1].temperature_K else 1 / ROOM
                steps += step_towards(runs, column, room * kelvin)
            elif not runs.phase.has_swaps_at(column.fraction):
                steps += _step_beside(runs, column, kelvin)
    return [*dict.fromkeys(steps)]


def _step_beside(runs: PhaseRuns, column: Column, kelvin: float) -> Iterator[Step]:
    """Yield the state next to a melting point, for its latent heat, unless one near it has run."""
    if all(
        abs(state.temperature_K / kelvin - 1) > _BESIDE for state in (*column.held, *column.changes)
    ):
        state = min(column.states, key=lambda other: abs(other.temperature_K - kelvin))
        warmer = min(other for other in column.held if other > state)
        yield Step(runs, state, warmer if runs.phase.is_melt else None)


def has_only_ends(all_runs: Sequence[PhaseRuns]) -> bool:
    """Return whether no state between the ends has held so far."""
    return all(state.fraction in runs.end_fractions for runs in all_runs for state in runs.states)


def _seek_references(runs: PhaseRuns) -> Iterator[Step]:
    """Yield another temperature for each end that has no reference free energy so far."""
    is_melt = runs.phase.is_melt
    for column in map(runs.find_column, runs.end_fractions):
        if not runs.anchors.keys().isdisjoint(column.held):
            continue
        if column.held:  # the atoms of a hot crystal hop, and a cold melt is slow
            yield from step_towards(runs, column, np.inf if is_melt else 0.0, may_bisect=False)
            continue
        if column.find_onset_K(Kind.DISORDERS) <= runs.rungs_K[0]:  # in the whole range
            continue
        first_K = runs.rungs_K[-1 if is_melt else 0]
        kelvins = sorted(
            (state[0] for state in column.states), key=lambda kelvin: abs(np.log(kelvin / first_K))
        )
        if state := column.find_open(kelvins):
            yield Step(runs, state)


def _seek_mixed_reference(runs: PhaseRuns) -> Iterator[Step]:
    """Yield states between the elements for a lattice that has no reference free energy at them."""
    if runs.anchors or runs.lacking_anchors:
        return
    for column in (
        column for column in runs.middle_columns if not column.held and len(column.changes) < 2
    ):
        if state := column.find_open(runs.rungs_K):
            yield Step(runs, state)


def estimate_meltings(fits: Sequence[PhaseFit]) -> list[Melting]:
    """Return the highest melting point at each end, as far as the states may reach it.

    A compound that melts below both outer ends is left to the hull. It is usually metastable there,
    and would draw the whole range down.
    """
    found = []
    crystals = [fit for fit in fits if not fit.free_energy.is_melt]
    for melt in (fit for fit in fits if fit.free_energy.is_melt):
        low, high = melt.free_energy.fractions
        for crystal in crystals:
            ends = (x for x in crystal.runs.end_fractions if low - 1e-9 <= x <= high + 1e-9)
            found += [_estimate_melting(Melting(np.nan, x, crystal, melt)) for x in ends]
    rising = sorted(
        filter(None, found), key=lambda melting: (melting.fraction, melting.temperature_K)
    )
    highest = [*{melting.fraction: melting for melting in rising}.values()]
    outer_K = [melting.temperature_K for melting in (*highest[:1], *highest[-1:])]
    return [melting for melting in highest if melting.temperature_K >= min(outer_K)]


def _estimate_melting(melting: Melting) -> Melting | None:
    if any(runs.anchors.keys().isdisjoint(column.held) for runs, column in melting.columns):
        return None
    states = melting.columns[0][1].states
    reach = LONGEST_SEARCH if melting.melt.runs.system.finds_range else 1.0
    kelvins = np.geomspace(states[0].temperature_K / reach, states[-1].temperature_K, 200)
    gaps_eV = _measure_gap(melting, kelvins).value
    crossings = np.flatnonzero((gaps_eV[:-1] < 0) & (gaps_eV[1:] >= 0))
    if not crossings.size:
        return None
    around = slice(crossings[0], crossings[0] + 2)
    return melting._replace(temperature_K=float(np.interp(0, gaps_eV[around], kelvins[around])))


def _measure_gap(melting: Melting, kelvins: object) -> LinearCombination:
    """Return g of the crystal less that of the melt."""
    states = make_states(kelvins, melting.melt.runs.system.pressures_GPa[0], melting.fraction)
    phases = melting.crystal.free_energy, melting.melt.free_energy
    crystal, melt = (
        LinearCombination.at(continue_phase(phase, phase.fractions), states) for phase in phases
    )
    return crystal.plus(melt.times(-1))


def describe_melting(melting: Melting) -> str:
    """Return a line with a melting point, its errors, and the measured value if that is known."""
    crystal = melting.crystal.free_energy
    gap = _measure_gap(melting, melting.temperature_K)
    gap = gap.times(1 / gap.slope(TEMPERATURE))
    kelvin, error, *_ = rounded(melting.temperature_K, gap.sampling_error[0], np.nan, 0.0)
    composition = crystal.analytic.composition(np.array(melting.fraction))
    amounts = {element: float(amount) for element, amount in composition.items()}
    formula = name_substance(amounts)
    name = formula if formula == crystal.name else f"{formula} ({crystal.name})"
    line = f"first estimate: {name} melts at {kelvin} ± {error} K"
    if gap.has_members:
        line += f", with a model error of {gap.spread[0]:.0f} K"
    if not all(column.holds_at(melting.temperature_K) for _, column in melting.columns):
        line += ", by extrapolation"
    measured = look_up(amounts) if is_ambient(crystal.domain) else None
    return f"{line}; measured: {measured.temperature_K:.0f} K" if measured else line
