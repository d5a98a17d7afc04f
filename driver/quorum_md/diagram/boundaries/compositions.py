"""The errors of compositions in a T–x diagram: at the ends of tie lines and at invariant points."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from ...averages.result import PlainResult
from ...base.arrays import Array
from ...base.reasons import Kind, Reason, doubted
from ..combination import LinearCombination
from ..free_energy import FreeEnergy
from ..results import Transition
from ..surface import FRACTION, TEMPERATURE, make_states

FRACTION_STEP = 1e-2  # relative step of derivatives along x
SMALLER_ERROR = "give [goal] a smaller error_meV, or with [dft] a smaller error_K"
_MORE_STATES = (
    'give [goal] a smaller error_meV, or with [dft] more single_points and states = "all" in [run]'
)
_DILUTE = 0.1  # a solubility below this part of the length of its tie line
_VAGUE = 0.5  # relative error
_COVERED = 3.0  # standard deviations of ln x that as many widened errors cover


def make_end_response(phases: Sequence[FreeEnergy], states: Array, side: int) -> LinearCombination:
    """Return δx = (δ slope of the common tangent − δg′) / g″ at one end of a tie line.

    Args:
        phases: those of both ends, with rising x.
        states: (2, 3) of both ends.
        side: 0 or 1.
    """
    ends = [*map(LinearCombination.at, phases, states)]
    rise = ends[0].times(-1).plus(ends[1])
    fractions = states[:, FRACTION]
    if not phases[side].is_solution or fractions[side] in (0, 1):
        return rise.times(0)
    step = FRACTION_STEP * phases[side].find_smoothness(states[side])
    slope = ends[side].differentiate(FRACTION, step)
    (curvature_eV,) = slope.differentiate(FRACTION, step).value
    mismatch = rise.times(1 / np.ptp(fractions)).plus(slope.times(-1))
    return mismatch.times(1 / max(curvature_eV, 1e-6))


def judge_solubility(
    end: PlainResult, length: float, responses: Sequence[LinearCombination] = ()
) -> PlainResult:
    """Widen the error of a dilute and vague end of a tie line of this length.

    The end is doubted instead if its error allows that it is not dilute.
    The error of a small solubility is normal in ln x. That does not hold for the part that moves
    the other end in proportion, as the error of a melting point does. The `responses` of this end
    and of the other one tell that part.
    """
    solubility = min(end.mean, 1 - end.mean)
    if not 0 < solubility < min(_DILUTE * length, end.sampling_error / _VAGUE):
        return end
    if responses:
        own, other = responses
        of_ratio = own.plus(other.times(-solubility / (solubility + length)))
        if of_ratio.sampling_error[0] < _VAGUE * solubility:
            return end
    error = _widen_relative_error(end.sampling_error / solubility) * solubility
    if solubility + _COVERED * error < _DILUTE * length:
        return replace(end, sampling_error=error)
    fact = "a solubility with an error of half its size may be off by a large factor"
    return doubted(end, Reason(Kind.NONLINEAR_FORMULA, fact, _MORE_STATES))


def _widen_relative_error(error_of_ln: float) -> float:
    """Return a relative error that covers the upper tail of a log-normal distribution."""
    # With (exp 3s − 1)/3 in place of s, three errors reach three standard deviations of ln x.
    return float(np.expm1(min(_COVERED * error_of_ln, 700.0)) / _COVERED)


def add_compositions(point: Transition) -> Transition:
    """Return an invariant point with the fraction of each phase as a result.

    These share its verdict. Their errors include that of its temperature, and the values of their
    members are of first order.
    """
    responses = []
    results = []
    for number, fraction in enumerate(point.fractions):
        isothermal = _make_isothermal_response(point, number)
        response = isothermal.plus(point.balance.times(isothermal.slope(TEMPERATURE)))
        origin = replace(point.origin, name=f"x of {point.phases[number]}", unit="")
        result = response.make_result(origin, fraction, is_judged=False)
        result = replace(result, verdict=point.verdict, reason_details=point.reason_details)
        results.append(judge_solubility(result, float(np.ptp(point.fractions))))
        responses.append(response)
    return replace(point, compositions=tuple(results), composition_responses=tuple(responses))


def _make_isothermal_response(point: Transition, number: int) -> LinearCombination:
    """Return the response of one fraction of an invariant point at a fixed temperature."""
    by_name = {phase.name: phase for phase, _ in point.balance.parts}
    phases = [by_name[name] for name in point.phases]
    fractions = np.array(point.fractions)
    if len(phases) == 3:  # an end of the tie line to the farthest phase
        pair = sorted([number, int(np.abs(fractions - fractions[number]).argmax())])
        states = make_states(point.temperature_K, point.pressure_GPa, fractions[pair])
        return make_end_response([phases[k] for k in pair], states, pair.index(number))
    if point.kind == "transition" or not all(phase.is_solution for phase in phases):
        return point.balance.times(0)
    # a congruent or a critical point is an extremum of the temperature along x
    slope = point.balance.differentiate(FRACTION, FRACTION_STEP)
    return slope.times(-1 / slope.differentiate(FRACTION, FRACTION_STEP).value)
