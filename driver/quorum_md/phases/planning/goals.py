"""The results whose sampling errors have a goal, and these goals."""

from __future__ import annotations

import itertools
import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from ...averages.result import Result
from ...base.arrays import Array
from ...diagram import TieLine, Transition
from ...diagram.boundaries.rivals import OTHER_CRYSTALS, RESOLVED, find_rivals
from ...diagram.combination import LinearCombination, list_states
from ...diagram.surface import TEMPERATURE
from ...units import BOLTZMANN_EV_K
from ..fit.fitted_diagram import FittedDiagram
from ..fit.free_energy import UNEVEN
from .doubts import double_short_states

_DEFAULT_PART, _DEFAULT_FRACTION = 0.005, 0.01  # default goals: of a temperature; of a tie line's x
_LEAST_ENTROPY_K = 0.25  # of a reaction, as far as it widens the default goal
_RIVAL_PART = 0.7  # of a goal that the user has set, for the error by other crystals
_ORDERING_PART = 0.01  # the goal of a continuous transition, over its temperature
_ORDERING_STEP = 0.1  # in x
_N_TIE_LINES, _NARROW_GAP = 9, 0.3
COMPOSITION_PART = 0.25  # of the variance of a liquidus, for its chemical potentials


class ErrorTarget(NamedTuple):
    """Numbers whose sampling errors are to be lowered."""

    name: str
    unit: str
    balance: LinearCombination
    goal: float
    is_asked: bool  # the run file names this goal

    @property
    def error(self) -> float:
        return float(self.balance.sampling_error.max())

    @property
    def allowed(self) -> Array:
        """(m,) variance of the runs; less than a quarter of the fixed one would waste steps."""
        fixed = self.balance.fixed_variance
        return np.maximum(self.goal**2 - fixed, fixed / 4)


def stack_responses(targets: Sequence[ErrorTarget], source: str, size: int) -> Array:
    """Return the derivatives (results, size) of all targets by the errors of one fit."""
    rows = (
        target.balance.error_rows.get(source, np.zeros((len(target.allowed), size)))
        for target in targets
    )
    return np.vstack([*rows])


def list_error_targets(diagram: FittedDiagram) -> list[ErrorTarget]:
    """The stable transitions, tie lines and free energies for which the run file has a goal."""
    goal = diagram.system.file.settings.goal
    melts = {phase.name for phase in diagram.free_energies if phase.is_melt}
    sought = melts if diagram.system.seeks_only_melting else {*diagram.phases}
    targets = [
        ErrorTarget(
            point.origin.name,
            point.unit,
            point.balance,
            _goal_of_runs(diagram, point),
            bool(goal.error_K or (point.unit == "GPa" and goal.error_GPa)),
        )
        for point in diagram.transitions
        if point.is_stable or (diagram.seeks_observed_melting and point is diagram.observed_melting)
        if point.kind != "critical" and not point.is_extrapolated and sought & {*point.phases}
        if not _is_beyond_steps(diagram, point.balance)
    ]
    orderings = [] if diagram.system.seeks_only_melting else diagram.trace_orderings(_ORDERING_STEP)
    for own in itertools.chain(*orderings):  # the box limits these more than their runs do
        goal_K = max(_ORDERING_PART * own.mean, _half_model_error(own))
        targets.append(ErrorTarget(own.title, "K", own.balance, goal_K, False))
    for metastable in diagram.metastable_phases:
        # as for a rival, with a difference in entropy of k
        goal_eV = BOLTZMANN_EV_K * (goal.error_K or _DEFAULT_PART * metastable.temperature_K)
        if not goal.error_K:
            goal_eV = max(goal_eV, _half_model_error(metastable.distance))
        goal_meV = 1e3 * max(goal_eV, metastable.distance.mean / 2.5)
        targets.append(
            ErrorTarget(
                metastable.distance.origin.name,
                "meV",
                metastable.response.times(1e3),
                goal_meV,
                False,
            )
        )
    for rival in find_rivals(diagram.competing, diagram.transitions):
        point = rival.transition
        if OTHER_CRYSTALS in point.error_budget:  # only the error of the melting point counts
            if point.sampling_error < _goal_of(diagram, point):
                continue
            allowed = _goal_of(diagram, point) * (_RIVAL_PART if goal.error_K else RESOLVED)
            goal_eV = rival.gap.sampling_error[0] * allowed / (rival.melting_error or allowed)
        elif _is_about_melting(diagram):
            continue
        else:  # as well known as a transition to it would have to be, or until it lies above
            goal_eV = max(_goal_of(diagram, point) * rival.slope, rival.gap.value[0] / 2.5)
        name = f"{rival.name} above {point.origin.name}"
        is_asked = bool(goal.error_K) and OTHER_CRYSTALS in point.error_budget
        goal_meV = max(1e3 * goal_eV, goal.resolution_meV)
        targets.append(ErrorTarget(name, "meV", rival.gap.times(1e3), goal_meV, is_asked))
    for end in (
        end for partition in diagram.partitions for end in partition.ends if not end.is_vague
    ):
        goal_K = (1 - COMPOSITION_PART) ** 0.5 * goal_of_temperature(diagram, end.temperature)
        targets.append(ErrorTarget(end.temperature.origin.name, "K", end.balance, goal_K, False))
    for kelvin in np.linspace(
        *diagram.system.temperatures_K, _N_TIE_LINES if diagram.binary else 0
    ):
        lines = (line for line in diagram.tie_lines(kelvin) if sought & {*line.phases})
        for line in (line for line in lines if not _is_critical(line, diagram)):
            # in a diagram of melting, the other boundaries have far less of a latent heat
            is_aside = (
                diagram.system.is_near_hull
                and sum(phase_name in melts for phase_name in line.phases) != 1
            )
            part = _DEFAULT_PART / (_LEAST_ENTROPY_K if is_aside else 1)
            for response, result in zip(line.responses, line.fractions, strict=True):
                # the line may be off along either axis
                slope = response.slope(TEMPERATURE)[0]
                error = math.hypot(_DEFAULT_FRACTION, slope * (goal.error_K or part * kelvin))
                error = error if goal.error_K else max(error, _half_model_error(result))
                name = f"{result.origin.name} at {kelvin:.0f} K"
                if not _is_beyond_steps(diagram, response):
                    targets.append(ErrorTarget(name, "", response, error, False))
    for phase in diagram.fits if goal.error_meV else ():
        states = np.array([means.state for means in phase.runs.states.values()])
        states[:, 0] = np.clip(states[:, 0], *diagram.system.temperatures_K)
        balance = LinearCombination.at(diagram.phase(phase.name), states).times(
            1e3 * diagram.system.size
        )
        targets.append(ErrorTarget(f"G of {phase.name}", "meV", balance, goal.error_meV, True))
    return targets


def _is_beyond_steps(diagram: FittedDiagram, response: LinearCombination) -> bool:
    """Return whether a result with a default goal stays doubtful, however small its error.

    That is so in a T–x diagram if the runs of a phase disagree there, even after they were doubled.
    """
    if not diagram.system.is_near_hull or diagram.system.file.settings.goal.error_K:
        return False
    uneven = {fit.name for fit in diagram.fits if fit.is_uneven and not double_short_states(fit)}
    parts = (
        (phase, list_states(stencil)) for phase, stencil in response.parts if phase.name in uneven
    )
    return any(
        reason.kind in UNEVEN
        for phase, states in parts
        for state in states
        for reason in phase.judge(state)
    )


def _is_critical(line: TieLine, diagram: FittedDiagram) -> bool:
    """True for a tie line that is as hard to place as the critical point beside it."""
    low, high = (float(end.mean) for end in line.fractions)
    return high - low < _NARROW_GAP and any(
        point.kind == "critical"
        and line.phases == 2 * point.phases
        and abs(point.mean - line.temperature_K) < 2 * point.sampling_error
        for point in diagram.transitions
    )


def _half_model_error(result: Result) -> float:
    return float(np.nan_to_num(result.model_error / 2))


def goal_of_temperature(diagram: FittedDiagram, found: Result) -> float:
    """The error that a solidus or a liquidus is to have."""
    default_K = max(_DEFAULT_PART * float(found.mean), _half_model_error(found))
    return diagram.system.file.settings.goal.error_K or default_K


def _is_about_melting(diagram: FittedDiagram) -> bool:
    """Return whether a diagram has a melt, and no other range than that of temperature."""
    has_melt = any(phase.is_melt for phase in diagram.free_energies)
    return has_melt and [*diagram.domain.axes] == [TEMPERATURE]


def _goal_of_runs(diagram: FittedDiagram, transition: Transition) -> float:
    """The goal of a transition, less the error by other crystals if the user has set that goal."""
    goal = _goal_of(diagram, transition)
    if not diagram.system.file.settings.goal.error_K:
        return goal
    taken = min(transition.error_budget.get(OTHER_CRYSTALS, 0.0), _RIVAL_PART * goal)
    return math.sqrt(goal**2 - taken**2)


def _goal_of(diagram: FittedDiagram, transition: Transition) -> float:
    """The error that a transition is to have; a pressure has the same part of its range."""
    system = diagram.system
    given_K, given_GPa = system.file.settings.goal.error_K, system.file.settings.goal.error_GPa
    if transition.unit == "GPa" and given_GPa:
        return given_GPa
    # a figure of a wide range resolves no more at its cold end than at its middle
    least_K = np.ptp(system.temperatures_K) / 2 if system.is_near_hull else 0.0
    goal = given_K or _DEFAULT_PART * max(transition.temperature_K, least_K)
    melts = {phase.name for phase in diagram.free_energies if phase.is_melt}
    is_aside = _is_about_melting(diagram) and melts.isdisjoint(transition.phases)
    if (diagram.binary or is_aside) and not given_K:
        # its free energy is then known as well as that of melting, whose entropy is about k
        goal /= np.clip(transition.entropy_k, _LEAST_ENTROPY_K, 1.0)
    if transition.unit == "GPa":
        goal *= np.ptp(system.pressures_GPa) / (
            np.ptp(system.temperatures_K) or transition.temperature_K
        )
    goal = max(goal, diagram.find_resolution_K(transition))
    if given_K:
        return float(goal)
    goal = max(goal, _half_model_error(transition))
    return math.hypot(goal, *_list_open_melt_errors(diagram, transition))


def _list_open_melt_errors(diagram: FittedDiagram, transition: Transition) -> list[float]:
    """Return the allowances for open melts in a transition, which alone may exceed its goal."""
    kT_eV = BOLTZMANN_EV_K * transition.temperature_K
    stencils = transition.balance.stencils
    return [
        stencils[fit.name].weights.sum() * kT_eV * fit.runs.estimate_open_melt_error_kT()
        for fit in diagram.fits
        if fit.name in stencils
    ]
