"""The rule for the length of runs: they are continued only where that decides something.

A round is lost if one of its values needs a better committee. None of its runs is continued then,
unless no DFT is left and its values are the last ones.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

from ....base.reasons import CURED_BY_LENGTH, OF_MEMBERS, problem_in
from ....models.dft.labeller import NeedsUser
from ..runs.averaged import AveragedRun
from ..state.rounds import Value

LONGEST = 32  # of a run, in units of [run] steps
_LONGEST_FOR_MEMBERS = 4  # the same for a doubt on the members, which more data cure better


class Sampled(NamedTuple):
    """A value, and the runs that it comes from."""

    value: Value
    runs: Sequence[AveragedRun]


def _is_too_short(value: Value) -> bool:
    return value.verdict != "ok" and any(
        reason.kind in CURED_BY_LENGTH - OF_MEMBERS for reason in value.reason_details
    )


def need_of(value: Value, error: float, length: float) -> str | None:
    """The reason why a longer run may meet an error; "" if it is met, and None if none can.

    `length` is that of the run so far, in units of [run] steps.
    """
    if value.is_unknown:
        return None
    if value.verdict == "invalid" and _is_too_short(value):  # its errors mean nothing yet
        return "it is too short"
    if value.model_error > error and not value.model_error_is_bound:
        return None
    if value.sampling_error > error:
        return f"its sampling error is {value.sampling_error:.2g}"
    if _is_too_short(value):
        return "it is too short"
    if value.model_error > error:
        return "sampling noise hides its model error" if length < LONGEST else None
    if value.verdict == "ok":
        return ""
    is_curable = all(reason.kind in CURED_BY_LENGTH for reason in value.reason_details)
    return "its model error is in doubt" if is_curable and length < _LONGEST_FOR_MEMBERS else None


def continued(
    measure: Callable[[], Sequence[Sampled]],
    errors: Mapping[str, float],
    go_on: Callable[[AveragedRun, int, str], None],
    steps: int,
    is_last: bool,
) -> list[Value]:
    """Values of a round, whose runs are doubled as long as that decides something.

    Args:
        measure: gives the values by the runs as they are.
        errors: the error that is asked for, by observable.
        go_on: continues a run by some steps, for a reason.
        steps: [run] steps.
        is_last: no DFT is left.

    Raises:
        NeedsUser: the committee is good enough, but the longest runs are not.
    """
    while True:
        found = measure()
        n_steps = [0 if x.value.is_unknown else x.runs[0].n_steps for x in found]
        needs = [
            need_of(x.value, errors[x.value.observable], n / steps)
            for x, n in zip(found, n_steps, strict=True)
        ]
        longer: dict[str, tuple[AveragedRun, str]] = {}
        for (value, runs), n, need in zip(found, n_steps, needs, strict=True):
            error = errors[value.observable]
            if None in needs:  # half of the model error is then enough
                is_noisy = value.sampling_error > max(error, value.model_error / 2)
                is_worth = is_last and is_noisy and n < LONGEST * steps
                need = f"its sampling error is {value.sampling_error:.2g}" if is_worth else ""
            elif need:
                _check_within_reach(value, error, n, steps)
            for run in runs if need else ():
                longer.setdefault(str(run.folder), (run, f"{value.origin.name}: {need}"))
        if not longer:
            return [x.value for x in found]
        for run, reason in longer.values():
            go_on(run, max(steps, run.n_steps), reason)


def _check_within_reach(value: Value, error: float, n_steps: int, steps: int) -> None:
    """Raise `NeedsUser` if the longest run will not be enough; more DFT would not help."""
    needed = n_steps * (value.sampling_error / error) ** 2 if value.verdict != "invalid" else 0
    if n_steps < LONGEST * steps and needed < 2 * LONGEST * steps:
        return
    where = f"{value.origin.name} at {value.temperature_K:g} K is {value} after {n_steps} steps"
    why = (
        f"± {error:g} needs about {_rough(needed)}" if needed > n_steps else value.reason_details[0]
    )
    more = _rough(max(needed, 2 * n_steps) / (LONGEST / 4))
    raise NeedsUser(
        f"{where}, and {problem_in(why).fact}; set steps = {more} in [run], or allow a larger error"
    )


def _rough(number: float) -> int:
    """A number with one significant digit."""
    return int(float(f"{number:.1g}"))
