"""The jobs of states and anchors, and their lengths."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from ..blocks.store import PAIR_TRIAL
from ..fit.measurements import MOST_DISSIPATED_KT, Anchor
from ..fit.phase_runs import PhaseRuns
from ..sampling.anchor_run import CHUNK, SETTLING_STEPS
from ..sampling.lengths import count_first_steps, count_full_steps, count_settling_steps
from ..sampling.pairs import cycle as pair_cycle
from ..sampling.pairs.trial import TRIAL_STEPS
from ..sampling.start import HOTTER
from ..system.grid import State
from ..system.phase import Phase

_NEAR_MELT = 0.2  # distance in x up to which a melt begins with the frame of another column
_LEGS = {False: 500, True: 1000}  # steps of the shortest legs, of a crystal and of a melt
_LONGEST_LEG = 10_000
_MIXED_LEGS = 3  # factor for a solid solution, whose atoms must forget their arrangement
_FIRST_PERIODS = 2
# In a melt without swaps, the differences between anchors are the chemical potentials. Two periods
# may understate the error of one anchor threefold, and no other datum would correct that.
_UNSWAPPED_PERIODS = 4
_PAIR_LEGS = (100, 2000)  # steps of the shortest and the longest leg to a pair potential
_LEG_MARGIN = 1.8  # on the steps that 1/L asks for, as a large dissipation falls more slowly
BLOCK_STEPS = 3000  # of the longest block of a state


@dataclass(frozen=True)
class Job:
    """Blocks that one group of ranks runs in a row."""

    phase: str
    kind: str  # see `JOB_KINDS`
    state: State
    number: int  # of its first block
    lengths: tuple[int, ...]  # recorded steps of each block of a state; steps of a leg of an anchor
    steps: int  # in all
    start: State | None = None  # the first block begins with the last frame of this state
    # of an alloy at another composition: its fractions, and their chemical potentials if known
    targets: tuple[float, ...] = ()
    mu_eV: tuple[float, ...] = ()
    is_branch: bool = False  # it settles first, as another job begins with the same frame
    is_by_pairs: bool = False  # an anchor that goes by way of a pair potential
    member: int | None = None  # one that runs by itself, at the temperature `member_K`
    member_K: float = 0.0


def least_steps(phase: Phase, kind: str) -> int:
    """Steps of the first block of a state, or of the shortest leg of an anchor."""
    if kind == "anchor":
        return _LEGS[phase.is_melt] * phase.slowness(kind)
    return count_first_steps(phase)


def leg_range(runs: PhaseRuns, state: State) -> tuple[int, int]:
    """Steps of the shortest and of the longest leg of an anchor."""
    if state in runs.step_ratios:
        return _PAIR_LEGS
    phase = runs.phase
    factor = _MIXED_LEGS if phase.is_solution and phase.needs_exchanges_at(state.fraction) else 1
    return factor * least_steps(phase, "anchor"), _LONGEST_LEG * phase.slowness("anchor")


def first_jobs(runs: PhaseRuns) -> list[Job]:
    """The states and anchors that a phase lacks, as far as they can run now."""
    retries = [pair for column in runs.columns.values() for pair in column.retries]
    jobs = [first_state_job(runs, *pair) for pair in (*runs.lacking_states, *retries)]
    return jobs or [first_anchor_job(runs, state) for state in runs.lacking_anchors]


def first_anchor_job(runs: PhaseRuns, state: State) -> Job:
    """The trial of a pair potential for an anchor, or after that its first periods."""
    store = runs.store
    if store.needs_pair_trial(state):
        return Job(runs.phase.name, PAIR_TRIAL, state, 0, (TRIAL_STEPS,), TRIAL_STEPS)
    n_periods = _UNSWAPPED_PERIODS if runs.lacks_slope_at(state) else _FIRST_PERIODS
    legs = leg_range(runs, state)[:1] * (n_periods - len(store.read_cycles(state)))
    return anchor_job(runs, state, store.next_number("anchor", state), legs)


def first_state_job(runs: PhaseRuns, state: State, start: State | None) -> Job:
    """The first block of a state."""
    phase, steps = runs.phase, least_steps(runs.phase, "state")
    start = start or _choose_molten_start(runs, state)
    return Job(phase.name, "state", state, 0, (steps,), steps + count_settling_steps(phase), start)


def _choose_molten_start(runs: PhaseRuns, state: State) -> State | None:
    """Return the nearest state of a binary melt that is no colder; melting a lattice is slower."""
    phase = runs.phase
    if not (phase.is_melt and phase.has_short_states) or phase.shared:
        return None
    distances = {
        other: abs(other.fraction - state.fraction) + math.log(ratio) / 2
        for other in runs.states
        if abs(other.fraction - state.fraction) < _NEAR_MELT
        and 1 <= (ratio := other.temperature_K / state.temperature_K) < HOTTER
    }
    return min(distances, key=distances.__getitem__, default=None)


def extend_state(runs: PhaseRuns, state: State, n_steps: int) -> Job:
    """Return the job that adds one block to the run of a state."""
    number = runs.store.next_number("state", state)
    return Job(runs.phase.name, "state", state, number, (n_steps,), n_steps, state)


def complete_short_states(runs: PhaseRuns) -> list[Job]:
    """Return the blocks that give all states of a phase the steps of a full one."""
    return [
        extend_state(runs, state, n)
        for state, means in runs.states.items()
        if (n := whole_steps(count_full_steps(runs.phase) - means.steps)) > 0
    ]


def least_leg(runs: PhaseRuns, anchor: Anchor) -> int:
    """Steps of the shortest leg that is not too fast for an anchor."""
    steps = _LEG_MARGIN * anchor.longest_leg * anchor.dissipated_kT / MOST_DISSIPATED_KT
    return int(np.clip(whole_steps(steps), *leg_range(runs, anchor.planned)))


def slower_jobs(runs: PhaseRuns) -> list[Job]:
    """Two periods with longer legs for each anchor that dissipates too much."""
    return [
        anchor_job(runs, state, runs.store.next_number("anchor", state) + k, (leg,))
        for state, anchor in runs.anchors.items()
        if anchor.is_too_fast
        and not anchor.has_failed
        and (leg := least_leg(runs, anchor)) > anchor.longest_leg
        for k in range(2)
    ]


def anchor_job(runs: PhaseRuns, state: State, number: int, legs: tuple[int, ...]) -> Job:
    """Periods with legs of these steps."""
    is_by_pairs = state in runs.step_ratios
    settling = pair_cycle.SETTLING_STEPS if is_by_pairs else SETTLING_STEPS
    steps = 2 * sum(legs) + settling * len(legs)
    return Job(runs.phase.name, "anchor", state, number, legs, steps, is_by_pairs=is_by_pairs)


def whole_steps(steps: float) -> int:
    """A number of steps, rounded up to that between two looks."""
    return CHUNK * math.ceil(steps / CHUNK)
