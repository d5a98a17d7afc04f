"""The steps with which a state begins."""

from __future__ import annotations

from ..system.phase import Phase

FULL_STEPS = 1000  # of a first block, unless it is short; and of a short one that raises a doubt
_SHORT_STEPS = 300
_SHORT_SETTLING_STEPS = 100  # a melt goes on until it has flowed
_SETTLING_STEPS = {False: 300, True: 500}  # by `is_melt`


def count_full_steps(phase: Phase) -> int:
    """Return the recorded steps after which the tests of a state are trusted."""
    return FULL_STEPS * phase.slowness("state")


def count_first_steps(phase: Phase, lacks_swaps: bool = False) -> int:
    """Return the least recorded steps of the first block of a state.

    A molten solution that `lacks_swaps` orders or separates by diffusion, and is never short.
    """
    return _SHORT_STEPS if phase.has_short_states and not lacks_swaps else count_full_steps(phase)


def count_settling_steps(phase: Phase, lacks_swaps: bool = False) -> int:
    """Return the least steps before the first row of a state; see `count_first_steps`."""
    if phase.has_short_states and not lacks_swaps:
        return _SHORT_SETTLING_STEPS
    return _SETTLING_STEPS[phase.is_melt] * phase.slowness("state")
