"""The short estimate of a candidate's free energy, which decides whether it becomes a phase.

A candidate runs once the other phases have their range. It gets one state just below the melting
at each pressure and fraction, and one thermodynamic integration. Its enthalpy carries that free
energy across the range, with the heat capacity of the stable crystal. In a T–x diagram, further
states follow where that leaves its stability open.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from ...averages.result_rows import rounded
from ...base.arrays import Array
from ...base.reasons import Kind
from ...diagram.boundaries.continuation import continue_phase, mark_replaced
from ...diagram.boundaries.hull import interpolate_hull_eV
from ...diagram.boundaries.rivals import RESOLVED
from ...diagram.combination import LinearCombination
from ...diagram.free_energy import FreeEnergy
from ...diagram.surface import FRACTION, TEMPERATURE, make_states
from ...structures.symmetry import symmetry_of
from ...units import BOLTZMANN_EV_K
from ..blocks.store import Store
from ..fit.columns import Column
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import fit_phase
from ..fit.phase_runs import MIDDLE, USUAL_RANGE, PhaseRuns
from ..system.choices import Estimate
from ..system.grid import State
from .jobs import Job, complete_short_states, first_anchor_job, first_state_job
from .ranges import Change, other_range

_N_POINTS = 15  # temperatures of a comparison, and fractions of a solution in the hull
_TIE_KT = 0.02  # a candidate that may lie farther below the hull is no tie
_BCC = 229  # its space group
_MOST_STATES = 4  # of one composition
_HEAT_CAPACITY_ERROR = 0.1  # relative difference between two crystals


def is_time_for_candidates(diagram: FittedDiagram) -> bool:
    """Return whether the range is found, or all crystals so far turn into something else.

    A successor cannot wait either, as the hull lacks the compound that it replaces.
    """
    choices = diagram.system.choices
    if choices.successors.keys() - choices.estimates.keys():
        return True
    crystals = [runs for runs in diagram.all_runs if not runs.phase.is_melt]
    kinds = {
        change.kind
        for crystal in crystals
        for column in crystal.columns.values()
        for change in column.changes.values()
    }
    have_transformed = Kind.TRANSFORMS in kinds and not any(crystal.states for crystal in crystals)
    return have_transformed or other_range(diagram) is None


def plan_candidate(diagram: FittedDiagram, runs: PhaseRuns) -> list[Job]:
    """Return the next jobs of an estimate: states, an anchor at one of them, then other states.

    The anchor is that of a pure crystal. A lattice that has none is tried between the elements.
    """
    if not _list_crystals(diagram):
        return []
    columns = [*runs.columns.values()]
    pure = [column for column in columns if not runs.phase.has_swaps_at(column.fraction)]
    if jobs := _plan_states(diagram, runs, pure):
        return jobs
    if runs.anchors:
        return _plan_states(diagram, runs, columns) or _plan_nearer_states(diagram, runs)
    states = [state for column in pure for state in column.held if _is_sound(runs, state)]
    if not (states or runs.phase.table.structure):  # only a simple lattice gains so much by mixing
        return []
    if not states and (jobs := _plan_states(diagram, runs, runs.middle_columns)):
        return jobs
    states += [state for state in runs.list_mixed_references() if _is_sound(runs, state)]
    return [first_anchor_job(runs, state) for state in states[:1]]


def _plan_states(diagram: FittedDiagram, runs: PhaseRuns, columns: Sequence[Column]) -> list[Job]:
    """Return the next state of each column that has no sound one."""
    lacking = (
        column for column in columns if not any(_is_sound(runs, state) for state in column.held)
    )
    states = (state for column in lacking for state in _list_untried(diagram, runs, column)[:1])
    return [first_state_job(runs, state, None) for state in states]


def _plan_nearer_states(diagram: FittedDiagram, runs: PhaseRuns) -> list[Job]:
    """Return states near the temperatures at which a candidate of a T–x diagram is not resolved.

    If it has these, its short states get their full length. Both cost far less than a whole phase.
    """
    fit = fit_phase(runs, runs.store.facts({})["masses_Da"]) if diagram.binary else None
    if fit is None:
        return []
    wanted = []
    is_open = False
    for state in runs.states:
        kelvins, gaps_eV, errors_eV = estimate_heights_eV(diagram, runs, fit.free_energy, state)
        if (gaps_eV < -RESOLVED * errors_eV).any():
            return []
        column = runs.columns[state.pressure_GPa, state.fraction]
        leads_eV = gaps_eV - _find_least_gaps_eV(diagram, kelvins, errors_eV)
        if (leads_eV >= 0).all():
            continue
        is_open = True
        if len(column.held) + len(column.changes) < _MOST_STATES:
            # the error of an extrapolation grows with the square of its length
            aim_K = (state.temperature_K + 2 * kelvins[leads_eV.argmin()]) / 3
            wanted.append(min(column.states, key=lambda other: abs(other.temperature_K - aim_K)))
    untried = (state for state in dict.fromkeys(wanted) if not runs.store.blocks("state", state))
    jobs = [first_state_job(runs, state, None) for state in untried]
    return jobs or (complete_short_states(runs) if is_open else [])


def _find_least_gaps_eV(diagram: FittedDiagram, kelvins: Array, errors_eV: Array) -> Array:
    """Return the heights above the hull below which a candidate becomes a phase."""
    # Two equal solutions would fill a T–x diagram with noise, so there a close tie is lost.
    tie_eV = _TIE_KT * BOLTZMANN_EV_K * kelvins if diagram.binary else 0.0
    return np.maximum(RESOLVED * errors_eV - tie_eV, -RESOLVED * errors_eV)


def _list_crystals(diagram: FittedDiagram) -> list[FreeEnergy]:
    return [phase for phase in diagram.competing if not phase.is_melt]


def _is_sound(runs: PhaseRuns, state: State) -> bool:
    return runs.may_anchor(state) and not find_twin(runs, state)


def find_twin(runs: PhaseRuns, state: State) -> str:
    """Return the name of another crystal that a candidate has turned into, or ""."""
    symmetry = runs.states[state].new_symmetry
    for other in (*runs.system.phases, *runs.system.candidates):
        low, high = other.fractions
        if symmetry and not other.is_melt and low <= state.fraction <= high:
            if symmetry_of(other.lattice).number == symmetry.number:
                return other.name
            if other.aliases and symmetry.number == _BCC:  # B2 has taken over a bcc solution
                return other.aliases[0][0]
    return ""


def _list_untried(diagram: FittedDiagram, runs: PhaseRuns, column: Column) -> list[State]:
    """Return the hottest state without a melt, and in a wide range the coldest, unless run.

    An ordered phase may lose its order within any range. A crystal that holds without a free energy
    may have one when cold, or may melt at the next state.
    """
    crystals = _list_crystals(diagram)
    solid = (
        state
        for state in sorted(column.states, reverse=True)
        if any(
            state.temperature_K < np.nanmax(crystal.sampled.limits_K) + 1e-6 for crystal in crystals
        )
        and _compute_hull_eV(crystals, state) < _compute_hull_eV(diagram.competing, state) + 1e-9
    )
    coldest = column.states[0]
    states = [next(solid, coldest)]
    if runs.phase.is_ordered or coldest.temperature_K < USUAL_RANGE * states[0].temperature_K:
        states.append(coldest)
    if not (runs.anchors or all(find_twin(runs, state) for state in column.held)):
        states += [coldest, *(state for state in column.states if state > states[0])][:2]
    return [state for state in states if not runs.store.blocks("state", state)]


def _compute_hull_eV(phases: Sequence[FreeEnergy], state: Sequence[float]) -> float:
    """Return g of the lowest mixture of some phases at a state; infinite if they have none."""
    fractions: list[float] = []
    energies_eV: list[float] = []
    for phase in phases:
        own = np.unique(np.clip([*np.linspace(0, 1, _N_POINTS), state[FRACTION]], *phase.fractions))
        states = make_states(state[0], state[1], own)
        if (is_known := phase.is_known(states)).any():
            fractions += [*own[is_known]]
            energies_eV += [*phase(states)[is_known]]
    return float(interpolate_hull_eV(fractions, energies_eV, [state[FRACTION]])[0])


def _compute_stable_eV(diagram: FittedDiagram, state: Sequence[float]) -> float:
    """Return g of the stable phases at a state. A T–x diagram includes its extrapolated ones."""
    known_eV = _compute_hull_eV(diagram.competing, state)
    if not diagram.binary:
        return known_eV
    kelvin, pressure_GPa, x = state
    hulls = diagram.binary.extrapolated
    fractions: list[float] = []
    energies_eV: list[float] = []
    for number, low, high in hulls.find_fields(np.clip(kelvin, *hulls.kelvins[[0, -1]])):
        own = np.unique(np.clip([0, x, 1], low, high))
        fractions += [*own]
        energies_eV += [*hulls.phases[number](make_states(kelvin, pressure_GPa, own))]
    return min(known_eV, float(interpolate_hull_eV(fractions, energies_eV, [x])[0]))


def judge_candidates(diagram: FittedDiagram, all_runs: Sequence[PhaseRuns]) -> Change:
    """Return the choices with the finished estimates of some candidates, and a sentence."""
    system = diagram.system
    new = {
        runs.phase.name: Estimate(
            system.identify(runs.phase), *_judge(diagram, runs), is_proven=True
        )
        for runs in all_runs
    }
    # an estimate belongs to its fractions, so a lattice that is widened is tried again
    dropped = (runs for runs in all_runs if not new[runs.phase.name].is_kept)
    wider = {runs.phase.name: ends for runs in dropped if (ends := _widen_across_middle(runs))}
    choices = replace(
        system.choices,
        estimates=system.choices.estimates | new,
        fractions=system.choices.fractions | wider,
    )
    kept = " and ".join(name for name, estimate in new.items() if estimate.is_kept)
    if kept and not system.axis:  # a range that was left without this crystal may be right for it
        choices = replace(choices, middles_K=choices.middles_K[-1:])
    return choices, f"continuing with {kept}, which may be stable" if kept else ""


def _widen_across_middle(runs: PhaseRuns) -> tuple[float, float] | None:
    """Return the fractions with which a lattice is tried between the elements, if it lacks them.

    It may be stable only far from its element, as bcc is in brass. If the other element has the
    same lattice as a candidate, each covers its own half. As a phase, that one widens by itself.
    """
    phase = runs.phase
    if phase.has_own_sites or not (phase.table.widen and phase.table.structure):
        return None
    system = runs.system
    others = (other for other in (*system.phases, *system.candidates) if other.name != phase.name)
    lattice = phase.table.structure
    twins = {other.name for other in others if other.table.structure == lattice}
    if any(other.name in twins for other in system.phases):
        return None
    reach = 0.0 if twins else MIDDLE
    low, high = phase.fractions
    ends = min(low, round(0.5 - reach, 2)), max(high, round(0.5 + reach, 2))
    return ends if ends != (low, high) else None


def reopen_candidates(diagram: FittedDiagram) -> Change | None:
    """Return the choices of a T–x diagram without the earlier estimates that exclude nothing."""
    system = diagram.system
    estimates = dict(system.choices.estimates)
    names = []
    for phase in (phase for phase in system.candidates if phase not in system.untried):
        if system.axis and not estimates[phase.name].is_proven:
            runs = PhaseRuns(system, Store(system, phase))
            if plan_candidate(diagram, runs) or _judge(diagram, runs)[0]:
                names.append(phase.name)
                del estimates[phase.name]
    why = f"the runs so far do not exclude {' and '.join(names)}"
    return (replace(system.choices, estimates=estimates), why) if names else None


def _judge(diagram: FittedDiagram, runs: PhaseRuns) -> tuple[bool, str]:
    """Return whether a candidate becomes a phase, and else the evidence that excludes it."""
    if not _list_crystals(diagram):
        return True, ""
    fit = fit_phase(runs, runs.store.facts({})["masses_Da"])
    if fit is None:
        return _judge_failures(runs)
    heights = [estimate_heights_eV(diagram, runs, fit.free_energy, state) for state in runs.states]
    kelvins, gaps_eV, errors_eV = np.hstack(heights)
    if (gaps_eV < _find_least_gaps_eV(diagram, kelvins, errors_eV)).any():
        return True, ""
    gap_meV, error_meV = (1e3 * values_eV[gaps_eV.argmin()] for values_eV in (gaps_eV, errors_eV))
    gap, error, *_ = rounded(gap_meV, error_meV, np.nan, 0.0)
    tie = ", which is not resolved" if gap_meV < RESOLVED * error_meV else ""
    return False, f"G stays {gap} ± {error} meV per atom above that of the stable phases{tie}"


def _judge_failures(runs: PhaseRuns) -> tuple[bool, str]:
    """Return the verdict of `_judge` on a candidate that has no free energy.

    It is kept if it lasts as itself, up to the temperatures at which other crystals have melted.
    """
    twins = {state: find_twin(runs, state) for state in runs.states}
    lasting = [column for column in runs.columns.values() if not all(map(twins.get, column.held))]
    has_lasted = any(np.isinf(column.find_onset_K(Kind.MELTS)) for column in lasting)
    if has_lasted or runs.lasts_without_swaps:
        return True, ""
    changes = [
        change for column in lasting or runs.columns.values() for change in column.changes.values()
    ]
    turns = [f"it turns into {name}" for name in twins.values() if name and not lasting]
    return False, str([*turns, *changes][0])


def estimate_heights_eV(
    diagram: FittedDiagram, runs: PhaseRuns, candidate: FreeEnergy, state: State
) -> Array:
    """Return the temperatures nearest to a state, the heights above the hull, and their errors.

    These (3, n) end where the candidate or the crystal that lends its heat capacity has failed.
    """
    kelvin, pressure_GPa, x = state

    def rank(phase: FreeEnergy) -> tuple[float, ...]:
        own = make_states(kelvin, pressure_GPa, np.clip(x, *phase.fractions))
        return not phase.is_known(own), abs(own[FRACTION] - x), float(phase(own))

    crystal = min(_list_crystals(diagram), key=rank)
    if diagram.binary:  # it may have been sampled in only a small part of the range
        crystal = continue_phase(crystal, crystal.fractions)
    kelvins = np.unique(np.linspace(*diagram.system.temperatures_K, _N_POINTS))
    place = np.clip(x, *crystal.fractions)
    for phase, fraction in (crystal, place), (candidate, x):
        states = make_states(kelvins, pressure_GPa, fraction)
        is_replaced = mark_replaced(phase, diagram.competing, states)
        kelvins = np.unique(np.where(is_replaced, kelvin, kelvins))
    held_K = [own.temperature_K for own in runs.columns[pressure_GPa, x].held]
    is_nearest = np.abs(kelvins - kelvin) <= np.abs(kelvins[:, None] - held_K).min(axis=1)
    if not len(kelvins := kelvins[is_nearest]):
        return np.empty((3, 0))
    same_K = np.full_like(kelvins, kelvin)
    stable = LinearCombination.at(crystal, make_states(same_K, pressure_GPa, place))
    gap = LinearCombination.at(candidate, make_states(same_K, pressure_GPa, x))
    gap = gap.plus(stable.times(-1))
    tangent = gap.follow_tangent(TEMPERATURE, kelvins - kelvin)
    stable_eV = crystal(make_states(kelvins, pressure_GPa, place))
    bends_eV = stable_eV - stable.follow_tangent(TEMPERATURE, kelvins - kelvin).value
    hull_eV = [_compute_stable_eV(diagram, (own_K, pressure_GPa, x)) for own_K in kelvins]
    errors_eV = np.hypot(tangent.sampling_error, _HEAT_CAPACITY_ERROR * bends_eV)
    if not diagram.binary:
        errors_eV = np.hypot(errors_eV, gap.spread)
    return np.array([kelvins, stable_eV + tangent.value - hull_eV, errors_eV])
