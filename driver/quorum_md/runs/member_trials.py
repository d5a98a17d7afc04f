"""The few members that are to be run alone, if reweighting does not reach a wide committee.

Higher orders are largest for the farthest members, and a crystal melts first under the softest
ones. If their own runs confirm the reweighting, it holds for the others too.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain, zip_longest

import numpy as np

from ..averages.distance import N_TRIAL_MEMBERS, find_far_members, name_members
from ..averages.reweighting import RUN_FAR_MEMBERS, Reweighted
from ..averages.verdict import WITH_RUNS
from ..base.reasons import Kind


def rank_members(result: Reweighted, soft: Sequence[int]) -> list[int]:
    """Order all members for trial runs, alternating between the farthest and the `soft` ones."""
    far = np.argsort(-result.sigma_h, kind="stable").tolist()
    turns = chain.from_iterable(zip_longest(far, soft))
    return [*dict.fromkeys(member for member in turns if member is not None)]


def advise_trials(
    result: Reweighted, soft: Sequence[int], own_runs: Sequence[int], is_of_mean: bool
) -> Reweighted:
    """Make the advice of a result name the next few members to run alone, if many are left.

    Args:
        soft: Members under which a crystal may soften or melt, the softest first.
        own_runs: Members that already have a run of their own.
        is_of_mean: True if the mean of separately trained members drove the run.
    """
    left = [member for member in rank_members(result, soft) if member not in own_runs]
    if len(left) <= N_TRIAL_MEMBERS:
        return result
    advice = RUN_FAR_MEMBERS.format(members=name_members(left[:N_TRIAL_MEMBERS]))
    far = find_far_members(result.distances) if result.distances is not None else []
    is_wide = len({*far, *soft} - {*own_runs}) > N_TRIAL_MEMBERS
    advices = {Kind.FAR_MEMBERS: advice} if is_wide else {}
    if is_of_mean:
        advices |= {kind: text.format(advice) for kind, text in WITH_RUNS.items()}
    reasons = [x.but(advice=advices.get(x.kind, x.advice)) for x in result.reason_details]
    return replace(result, reason_details=reasons)


def has_trials(result: Reweighted, soft: Sequence[int], own_runs: Sequence[int]) -> bool:
    """Return whether enough members have their own runs, among them the farthest and the softest.

    The arguments are as in `advise_trials`.
    """
    needed = {int(np.argmax(result.sigma_h)), *soft[:1]}
    return len(own_runs) >= N_TRIAL_MEMBERS and needed <= {*own_runs}
