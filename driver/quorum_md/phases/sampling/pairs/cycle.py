"""A switching cycle by way of the pair potential.

The falling switch begins with a frame of the potential's own run, and the rising one with the
equilibrated pair potential. So a structure that is too slow to follow shows as dissipation. It
would stay hidden if the second switch began where the first had ended.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import numpy as np

from ....base.arrays import Array
from ....errors import QuorumError
from ....lammps.box import Frame
from ....lammps.stability import PhaseChanged, change_by
from ....units import thermal_energy_eV
from ...blocks.store import Block
from ...system.grid import State
from ..anchor_run import OF_START, choose_frame, draw_start_frame
from ..box import JobContext
from ..evaluator import Evaluator
from ..potential import without_alarm
from .fit import PairTables
from .switches import Switches

SETTLING_STEPS = 20  # of a frame of the state, in the mean box
EQUILIBRATION_STEPS = 600  # of the pair potential, at least
_ARRANGEMENT_STEPS = 80  # of the potential, for a new arrangement of a random alloy
_N_ATTEMPTS = 3
_MOST_INNER_CYCLES = 4  # of the second stage; several of them measure its dissipation better
_INNER_DISSIPATED_KT = 0.015  # beyond which they are fewer and longer


@contextmanager
def open_evaluator(
    context: JobContext, kind: str, state: State, number: int, frame: Frame
) -> Iterator[Evaluator]:
    """Open the box of a block, whose log is removed after it."""
    phase = context.store.phase
    log = context.store.folder(kind, state) / f"log-{number}.lammps"
    label = f"the thermodynamic integration of {phase.name} at {state.words(phase, context.system)}"
    with Evaluator(context, label, log, frame, without_alarm(context.potential)) as box:
        yield box
    if context.comm.rank == 0:
        log.unlink()


def run_pair_cycle(
    context: JobContext, state: State, number: int, leg_steps: int, start: Block
) -> Block:
    """Run a cycle from the block of a trial that has chosen the pair potential.

    Its "works_eV" (2,) are those of both stages together, with λ falling and rising, and
    "inner_works_eV" (cycles, 2) those of the second stage.
    """
    generator = context.generator("anchor", state, number)
    frame = draw_start_frame(context, start, generator)
    tables = PairTables(*(start[key] for key in PairTables._fields))
    kept = (*OF_START, "reference", "step_ratio", "expected_friction_eV")
    block: dict[str, Any] = {key: start[key] for key in kept if key in start}
    if context.failure:
        return block | {"change": context.failure, "leg_steps": leg_steps, "steps": 0}
    with open_evaluator(context, "anchor", state, number, frame) as box:
        # a superheated crystal or a supercooled melt may change in so many steps
        for attempt in range(_N_ATTEMPTS):
            switches = Switches(box, frame, start, tables, start["reference"], generator)
            try:
                block |= run_stages(context, switches, start, number + attempt, leg_steps)
                break
            except PhaseChanged as error:
                block["change"] = change_by(error)
            except QuorumError as error:
                block["change"] = change_by(error)
                break
        return block | {"leg_steps": leg_steps, "steps": box.step}


def switch_from_state(switches: Switches, start: Block, number: int, leg_steps: int) -> float:
    """Switch from a frame of the state to the pair potential, and return the work in kT."""
    switches.place(start["frames"][choose_frame(number, len(start["frames"]))])
    switches.run_mixture(np.ones(SETTLING_STEPS))
    return switches.switch_potential(leg_steps, is_rising=False)


def run_stages(
    context: JobContext, switches: Switches, start: Block, number: int, leg_steps: int
) -> Block:
    inner_steps = int(start["step_ratio"]) * leg_steps
    rest_steps = max(EQUILIBRATION_STEPS, inner_steps // 10)
    if context.store.phase.is_quenched:
        switches.equilibrate(EQUILIBRATION_STEPS)
        switches.run_mixture(np.ones(_ARRANGEMENT_STEPS))
        falling_kT = switches.switch_potential(leg_steps, is_rising=False)
    else:
        falling_kT = switch_from_state(switches, start, number, leg_steps)
    switches.equilibrate(rest_steps // 2)
    n_cycles = _INNER_DISSIPATED_KT * inner_steps / start["inner_friction_kT"]
    n_cycles = int(np.clip(n_cycles, 1, _MOST_INNER_CYCLES))
    inner_kT = [switches.cycle_to_reference(inner_steps // n_cycles) for _ in range(n_cycles)]
    switches.equilibrate(rest_steps)
    outer_kT: Array = np.array([falling_kT, switches.switch_potential(leg_steps, is_rising=True)])
    kT_eV = thermal_energy_eV(float(start["state"][0]))
    return {
        "works_eV": kT_eV * (outer_kT + np.mean(inner_kT, axis=0)),
        "inner_works_eV": kT_eV * np.array(inner_kT),
        "change": "",
    }
