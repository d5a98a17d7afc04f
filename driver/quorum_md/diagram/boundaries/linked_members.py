"""The transitions of members that have run by themselves, also beyond the sampled states."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ...averages.distance import name_members
from ...averages.result import Result
from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ..combination import LinearCombination, list_states
from ..distances import LINK_REACH, MemberLink
from ..surface import PRESSURE, TEMPERATURE

_N_ITERATIONS = 3
_FARTHEST = 2.5  # factor between the transition temperatures of a member and of the mean
_MOST_NOISE = 0.15  # standard error of a model error, over that model error


def find_sampled_steps(gap: LinearCombination, state: Array, axis: int) -> tuple[float, float]:
    """Return the least and the largest step along an axis within the sampled states of a sum."""
    if axis == PRESSURE:
        low, high = gap.parts[0][0].domain.ranges[PRESSURE] - state[PRESSURE]
    else:
        limits_K = [phase.sampled.find_limits_K(list_states(own))[:2] for phase, own in gap.parts]
        lows, highs = np.nan_to_num(np.hstack(limits_K) - state[TEMPERATURE])
        low = lows.max()
        high = highs.min()
    return min(float(low), 0.0), max(float(high), 0.0)


def continue_roots(gap: LinearCombination, state: Array, axis: int, roots: Array) -> Array:
    """Return the roots (K,) of the members, with those that are NaN found by their own tangents.

    A tangent is taken where the sampled states end. The root stays NaN if it leads nowhere.
    """
    limits = find_sampled_steps(gap, state, axis)
    n_members = len(gap.sum_members()[0])
    roots = np.array(np.broadcast_to(roots, n_members))
    sign = np.sign(gap.slope(axis)[0])
    for member in np.flatnonzero(np.isnan(roots)):
        step = 0.0
        for _ in range(_N_ITERATIONS):
            step = float(np.clip(step, *limits))
            moved = gap.move(step * np.eye(3)[axis])
            value, slope = (
                own.value[0] + own.sum_members()[0][member, 0]
                for own in (moved, moved.differentiate(axis))
            )
            if sign * slope <= 0:
                break
            step -= value / slope
        else:
            root = state[axis] + step
            if axis == PRESSURE or 1 / _FARTHEST < root / state[axis] < _FARTHEST:
                roots[member] = root
    return roots


def measure_miss(links: Sequence[MemberLink], kelvin: float) -> float:
    """Return the distance in ln T of a temperature from the nearest sound link; 0 without any."""
    ratios = (link.temperature_K / max(kelvin, 1e-9) for link in links if not link.fault)
    return float(min((abs(np.log(ratio)) for ratio in ratios), default=0.0))


def measure_misses(response: LinearCombination, kelvins: Array) -> Array:
    """Return the largest `measure_miss` (K,) of each member's result among the phases of a sum."""
    return np.array(
        [
            max(measure_miss(links, kelvin) for _, links in response.list_links(member))
            for member, kelvin in enumerate(kelvins)
        ]
    )


def estimate_noise(result: Result) -> float:
    """Return the standard error that sampling gives to the model error of a number."""
    return float(result.model_error_noise / np.sqrt(len(result.members) - 1))


def find_most_noise(result: Result) -> float:
    """Return the `estimate_noise` beyond which a model error is in doubt."""
    return float(max(_MOST_NOISE * result.members.std(ddof=1), result.sampling_error))


def judge_linked_roots(
    response: LinearCombination, result: Result, axis: int, roots: Array
) -> list[Reason]:
    """Return a reason against a model error that the links of its members do not determine."""
    far = response.find_far_members(counts_links=False)
    if not far or response.find_far_members():
        return []
    advice = next(phase.distances.advice for phase, _ in response.parts if phase.distances)
    if lost := np.flatnonzero(np.isnan(roots)).tolist():
        fact = f"no such transition was found for {name_members(lost)}"
        return [Reason(Kind.FAR_MEMBERS, fact, advice)]
    misses = measure_misses(response, roots)
    if axis == TEMPERATURE and (strays := [k for k in far if misses[k] > LINK_REACH]):
        fact = (
            f"the result of {name_members(strays)} lies far from the temperatures of its own runs"
        )
        return [Reason(Kind.FAR_MEMBERS, fact, advice)]
    noise = estimate_noise(result)
    if noise <= find_most_noise(result):
        return []
    fact = (
        f"the own runs of {name_members(far)} leave the model error uncertain by {noise:.2g} "
        f"{result.unit}"
    )
    return [Reason(Kind.FAR_MEMBERS, fact, advice)]
