"""The few members that are to be run alone, if reweighting does not reach a wide committee.

Higher orders are largest for the farthest members, and a crystal melts first under the softest
ones. If their own runs confirm the reweighting, it holds for the others too.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from itertools import chain, zip_longest

import numpy as np

from ..averages.distance import N_TRIAL_MEMBERS, name_members
from ..averages.reweighting import RUN_FAR_MEMBERS, Reweighted
from ..averages.verdict import OWN_RUNS
from ..base.reasons import Kind


def rank_members(result: Reweighted, soft: Sequence[int]) -> list[int]:
    """Return all members: in turn the farthest and the `soft` ones, the softest first."""
    far = np.argsort(-result.sigma_h, kind="stable").tolist()
    turns = chain.from_iterable(zip_longest(far, soft))
    return [*dict.fromkeys(member for member in turns if member is not None)]


def advise_trials(result: Reweighted, soft: Sequence[int], own_runs: Sequence[int]) -> Reweighted:
    """Return an average whose reasons name the next few members to run, if there are more."""
    left = [member for member in rank_members(result, soft) if member not in own_runs]
    if len(left) <= N_TRIAL_MEMBERS:
        return result
    advice = RUN_FAR_MEMBERS.format(members=name_members(left[:N_TRIAL_MEMBERS]))
    reasons = []
    for reason in result.reason_details:
        if reason.kind == Kind.FAR_MEMBERS and " more alone" in reason.advice:
            reason = reason.but(advice=advice + reason.advice.partition("--pool")[2])
        reasons.append(reason.but(advice=reason.advice.replace(OWN_RUNS, advice)))
    return replace(result, reason_details=reasons)


def has_trials(result: Reweighted, soft: Sequence[int], own_runs: Sequence[int]) -> bool:
    """Return whether enough members have runs, among them the farthest and the softest."""
    needed = {int(np.argmax(result.sigma_h)), *soft[:1]}
    return len(own_runs) >= N_TRIAL_MEMBERS and needed <= {*own_runs}
