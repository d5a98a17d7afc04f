"""The processor time that a run file should take, directly and with a surrogate."""

from __future__ import annotations

import time
from collections.abc import Mapping
from typing import Any, NamedTuple

import numpy as np

from ...lammps.box import trial_log
from ...lammps.potential import ForceField
from ..planning.job_kinds import SWAP_COSTS
from ..sampling.box import Box, JobContext
from ..sampling.link_run import LEAST_STEPS, count_evaluations, count_scored_frames
from ..sampling.probe import choose_trial_state
from ..sampling.start import ideal_frame
from ..system.grid import expect_n_states
from ..system.input import find_obstacle_to_surrogate
from ..system.phase import Phase
from ..system.system import System

# Facts of a phase, which folders do not keep: the processor time of a step, and that of a step at
# which separate members take turns.
STEP_S = "step_s"
TURN_S = "turn_s"
_TIMED_STEPS = 4
_TIMED_MOVE_A = 0.001  # at most, in a step
# Steps of a state, with its share of the switches and of the further runs for a default goal:
_OF_STATE = 2400
_OF_CANDIDATE = 2000
_SHORT_PART = 0.75  # of these, if the first states are short
_OVERHEAD_S = 4e-6  # per atom and step, of the pair potential and the analysis, at 2 GHz
_SURROGATE_S = 5e-6  # per atom and step, at 2 GHz
_FIT_S = 60.0  # for each element: two fits, and the short runs between them
_BLOCKS = {False: 1.4, True: 12.0}  # usual number of shortest links of a phase, by `is_solution`
_CANDIDATE_BLOCKS = {False: 1.0, True: 3.0}
_LABELS = {False: 100, True: 150}  # of the small cells of a phase, by `is_solution`
_LABEL_ATOMS = 33
_LONG_S = 600.0
_WORTHWHILE = 2.0  # least gain for which the other route is named

Facts = Mapping[str, Mapping[str, Any]]


class Cost(NamedTuple):
    """Processor times, which may be off by a factor of two."""

    direct_s: float
    surrogate_s: float  # infinite if the run file cannot have one


def time_step_s(context: JobContext, facts: Mapping[str, Any], *commands: str) -> float:
    """Return the processor time of one step of a phase's box at rest, after further commands."""
    phase = context.store.phase
    generator = np.random.default_rng(0)
    state = choose_trial_state(context)
    frame = ideal_frame(context, state, generator)
    factor = np.cbrt(phase.n_atoms * facts["volume_at_rest_A3"] / np.linalg.det(frame.cell_A))
    frame = frame._replace(cell_A=factor * frame.cell_A)
    with trial_log(context.system.file) as log, Box(context, phase.name, log, frame) as box:
        # a calculator of ASE returns its last result at once, unless the atoms have moved
        box.draw_velocities(state.temperature_K, generator)
        box.do(f"fix quorum_move all nve/limit {_TIMED_MOVE_A}", *commands)
        box.set_up()
        began_s = _read_processor_s(box)
        box.advance(_TIMED_STEPS)
        return (_read_processor_s(box) - began_s) / _TIMED_STEPS


def _read_processor_s(box: Box) -> float:
    """Return the processor time of this process, and of that which runs a model in Python."""
    remote_s = box.lmp.extract_pair("quorum_remote_s") if box.potential.has_model else 0.0
    return time.process_time() + float(remote_s or 0.0)


def estimate_atom_times_s(system: System, facts: Facts) -> tuple[float, float]:
    """Return the potential's time for one atom: with all members, and with members in turns."""
    times_s = []
    for phase in system.phases:
        step_s = facts[phase.name].get(STEP_S, 0.0)
        times_s.append(np.array([step_s, facts[phase.name].get(TURN_S, step_s)]) / phase.n_atoms)
    whole_s, turn_s = np.mean(times_s, axis=0)
    return float(whole_s), float(turn_s)


def estimate_link_s(phase: Phase, n_steps: int, atom_times_s: tuple[float, float]) -> float:
    """Return the potential's time in a block of a link that records so many steps."""
    whole_s, turn_s = atom_times_s
    n_scored = count_scored_frames(n_steps)
    return phase.n_atoms * (n_scored * whole_s + (count_evaluations(n_steps) - n_scored) * turn_s)


def estimate_cost(system: System, potential: ForceField, facts: Facts) -> Cost:
    """Return the times for the default goals, from the facts of the phases."""
    whole_s, turn_s = atom_times_s = estimate_atom_times_s(system, facts)
    has_local_swaps = potential.is_model_alone or any(
        phase_facts.get("is_eam") for phase_facts in facts.values()
    )
    has_members = any(phase_facts.get("n_members", 0) > 1 for phase_facts in facts.values())
    direct_s = 0.0
    surrogate_s = _FIT_S * len({element for phase in system.phases for element in phase.counts})
    for phase in (*system.phases, *system.untried):
        is_candidate = phase not in system.phases
        n_steps = _OF_STATE * expect_n_states(phase, system) * phase.slowness("state")
        n_steps = _OF_CANDIDATE if is_candidate else n_steps
        n_steps = round(n_steps * (_SHORT_PART if phase.has_short_states else 1))
        has_swaps = phase.is_solution or phase.finds_order
        own, local = (
            SWAP_COSTS[is_local] if has_swaps else 1.0 for is_local in (has_local_swaps, True)
        )
        direct_s += phase.n_atoms * n_steps * (own * whole_s + _OVERHEAD_S)
        surrogate_s += phase.n_atoms * n_steps * (local * _SURROGATE_S + _OVERHEAD_S)
        n_blocks = (_CANDIDATE_BLOCKS if is_candidate else _BLOCKS)[phase.is_solution]
        surrogate_s += n_blocks * estimate_link_s(phase, LEAST_STEPS, atom_times_s)
        if has_members and not is_candidate:
            surrogate_s += estimate_link_s(phase, 0, atom_times_s)
        surrogate_s += _LABEL_ATOMS * _LABELS[phase.is_solution] * whole_s
    has_obstacle = find_obstacle_to_surrogate(system.file.settings)
    return Cost(direct_s, np.inf if has_obstacle else surrogate_s)


def describe_cost(cost: Cost) -> str:
    """Return a sentence on the time of both routes."""
    direct = f"free energies with the default goals take about {_round_time(cost.direct_s)}"
    if np.isinf(cost.surrogate_s):
        return f"{direct} of one core"
    return f"{direct} of one core directly, and {_round_time(cost.surrogate_s)} with a surrogate"


def advise_surrogate(cost: Cost) -> list[str]:
    """Return a sentence if a direct run is long, and a surrogate much faster."""
    if cost.direct_s < max(_LONG_S, _WORTHWHILE * cost.surrogate_s):
        return []
    return [f"{describe_cost(cost)}: surrogate = true in [potential], with another [output] folder"]


def _round_time(seconds: float) -> str:
    if seconds < 115:
        return f"{max(round(seconds, -1), 10):.0f} s"
    size_s, unit = (3600, "h") if seconds > 2 * 3600 else (60, "min")
    return f"{float(f'{seconds / size_s:.2g}'):.0f} {unit}"
