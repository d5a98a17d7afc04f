"""Doubts on invariant points between which a field of two phases is too thin to be sure of."""

from __future__ import annotations

import itertools
from collections.abc import Sequence

from ...base.reasons import Kind, Reason, doubted
from ..results import Transition
from .compositions import SMALLER_ERROR
from .rivals import RESOLVED

_OF_SIZE_ERROR = 0.25  # relative error of the shift by which a box raises the top of a gap


def judge_thin_fields(points: Sequence[Transition]) -> list[Transition]:
    """Return the points, with a doubt on each two that may come in the other order."""
    judged = [*points]
    for (i, first), (j, second) in itertools.permutations(enumerate(points), 2):
        of_gap = _describe_hidden_gap(first, second)
        if fact := of_gap or (i < j and _describe_thin_field(first, second)):
            advice = f"give [run] more atoms, and {SMALLER_ERROR}" if of_gap else SMALLER_ERROR
            words = f"{fact}, so that the diagram may lack this point"
            for k in i, j:
                judged[k] = doubted(judged[k], Reason(Kind.UNRESOLVED_CROSSING, words, advice))
    return judged


def _describe_hidden_gap(top: Transition, foot: Transition) -> str:
    """Return words if a miscibility gap hardly rises above a third phase, or else ""."""
    if top.kind != "critical" or len(foot.phases) != 3:
        return ""
    ends = [x for x, y in zip(foot.fractions, foot.phases, strict=True) if y in top.phases]
    is_above = len(ends) > 1 and ends[0] < top.fractions[0] < ends[-1]
    # a box only widens a gap, by about `size_error`
    height_K = abs(top.mean - foot.mean) - top.size_error
    variance_K2 = top.sampling_error**2 - (1 - _OF_SIZE_ERROR**2) * top.size_error**2
    if not is_above or height_K >= RESOLVED * variance_K2**0.5:
        return ""
    return (
        f"the miscibility gap of {top.phases[0]} rises by less than two standard errors above a "
        "third phase"
    )


def _describe_thin_field(first: Transition, second: Transition) -> str:
    """Return words if two reactions of three phases hardly enclose a field, or else "".

    Their temperatures share most of their errors, so the error of the difference decides.
    """
    if len(first.phases) != 3 or len(second.phases) != 3:
        return ""
    pairs = [*itertools.combinations(range(3), 2)]
    for (a, b), (c, d) in itertools.product(pairs, pairs):
        is_same = (first.phases[a], first.phases[b]) == (second.phases[c], second.phases[d])
        low = max(first.fractions[a], second.fractions[c])
        if is_same and low < min(first.fractions[b], second.fractions[d]):
            (error_K,) = first.balance.plus(second.balance.times(-1.0)).sampling_error
            height_K = abs(first.mean - second.mean)
            if height_K < RESOLVED * error_K:
                names = f"{first.labels[a]} + {first.labels[b]}"
                return f"the field of {names} is only {height_K:.1f} ± {error_K:.1f} K high"
    return ""
