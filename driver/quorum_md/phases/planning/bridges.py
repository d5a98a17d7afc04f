"""The runs between order and disorder, which tell where an ordered phase of a parent ends."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from ...diagram.domain import RUNG
from ...diagram.parent import Minimum
from ...diagram.surface import make_states
from ..fit.free_energy import PhaseFit
from ..sampling.chemistry.held_sites import ORDER_KINDS
from ..sampling.lengths import count_settling_steps
from ..system.grid import State
from .jobs import Job, least_steps

_REACH = 0.025  # in x, within which a transition passes a column
_APART = 2.5 * np.log(RUNG)  # in ln T, between two bridges of a column


def plan_bridges(fit: PhaseFit) -> Iterator[Job]:
    """Yield the first runs at parts of the order, where the transition passes a phase's columns."""
    runs = fit.runs
    minimum = fit.free_energy.analytic.antisites
    if not isinstance(minimum, Minimum):
        return
    begun = runs.list_bridge_jobs()
    steps = least_steps(runs.phase, "state")
    in_all = steps + count_settling_steps(runs.phase)
    for column in (column for column in runs.columns.values() if 0 < column.fraction < 1):
        states = [state for _, state in begun if state.fraction == column.fraction]
        held = (state for state in column.states if column.holds_at(state.temperature_K))
        near = [state for state in held if _is_near_transition(minimum, state)]
        limit_K = np.interp(column.fraction, minimum.fractions, minimum.limits_K.clip(1, 1e9))
        for state in sorted(near, key=lambda other: abs(np.log(other.temperature_K / limit_K))):
            if all(abs(np.log(state[0] / other[0])) > _APART for other in states):
                states.append(state)
        for kind, state in (
            (kind, state) for state in dict.fromkeys(states) for kind in ORDER_KINDS
        ):
            if (kind, state) not in begun:
                yield Job(fit.name, kind, state, 0, (steps,), in_all)


def _is_near_transition(minimum: Minimum, state: State) -> bool:
    kelvins = state.temperature_K * RUNG ** np.array([[-0.75], [0.75]])
    corners = make_states(kelvins, state.pressure_GPa, state.fraction + np.array([-_REACH, _REACH]))
    return len({*minimum.is_ordered(corners).flat}) > 1
