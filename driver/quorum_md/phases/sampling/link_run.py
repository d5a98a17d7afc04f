"""A block of a link: both potentials run, and each evaluates the frames of the other.

Separate members take turns at the steps of the potential, and all of them score its recorded
frames. A block without such steps only scores frames of the surrogate, for the model error.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import combinations
from pathlib import Path
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, kind_of
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.stability import PhaseChanged, change_by
from ...neighbours import NeighborList
from ..blocks.store import Block, has_fixed_fraction
from ..system.grid import State
from .box import ROW_STEPS, Box, JobContext
from .evaluator import Evaluator
from .restraint import OrderRestraint
from .state_dynamics import StateDynamics
from .turns import list_turn_commands

LINK = "link"  # the kind of these blocks
FORWARD = "forward_"  # begins the keys of the rows that the surrogate has sampled
BACKWARD = "backward_"
LEAST_STEPS = 100  # that the potential records in a block
_SETTLING_ROWS = 4  # after the change of the potential; about one period of the vibrations
_FORWARD_FRAMES = 3  # for each backward one, as each takes only one evaluation of the potential
_FORWARD_STRIDE = 3  # rows between them
_SHELLS = (1.3, 1.8)  # ends of two shells of neighbours, in ρ^(−1/3)
_SHELL_EDGE = 0.06


def count_evaluations(n_steps: int) -> int:
    """Return how often a block with these recorded steps evaluates the potential, or a member."""
    return _count_forward_frames(n_steps) + (n_steps and n_steps + _SETTLING_ROWS * ROW_STEPS)


def count_scored_frames(n_steps: int) -> int:
    """Return how many of the evaluations of `count_evaluations` need all members."""
    return _count_forward_frames(n_steps) + n_steps // ROW_STEPS


def _count_forward_frames(n_steps: int) -> int:
    return _FORWARD_FRAMES * max(n_steps, LEAST_STEPS) // ROW_STEPS


def run_link(
    context: JobContext,
    surrogate: JobContext,
    state: State,
    number: int,
    n_steps: int,
    start: Block,
) -> Block:
    """Run a block from the end of `start`, in which the true potential records `n_steps`.

    Only the surrogate swaps atoms. A block that has left its phase "is_refuted" if the potential
    has caused that.
    """
    generator = context.generator(LINK, state, number)
    log = context.store.folder(LINK, state) / f"log-{number}.lammps"
    block: dict[str, Any] = {"change": "", "steps": count_evaluations(n_steps)}
    block["recorded_steps"] = n_steps
    if context.failure:
        return block | {"change": context.failure, "is_refuted": False}
    frames: list[Frame] = []
    try:
        with Box(surrogate, "the surrogate", log, Frame.last_of(start)) as box:
            run = StateDynamics(box, state, generator, start, has_fixed_fraction(start))
            run.begin(start)
            if start.get("is_restrained") and run.swaps:
                run.restraint = OrderRestraint(box, run.swaps)
            _settle(run)
            frames, sampled_eV = _sample(run, _count_forward_frames(n_steps), _FORWARD_STRIDE)
        block |= frames[-1]._asdict()
        energies_eV, block["gaps_eV"] = _evaluate(context, log, frames, counts_steps=True)
        block |= _tabulate(FORWARD, context, frames, energies_eV, sampled_eV)
        if n_steps:
            with Box(context, context.potential.name, log, frames[-1]) as box:
                is_fixed = context.store.phase.has_swaps_at(state.fraction)
                run = StateDynamics(box, state, generator, start, is_fixed)
                run.begin(start)
                _settle(run)
                gaps_eV = box.gaps_eV()  # in a turn, all members have the energy of one
                block["has_turns"] = len(gaps_eV) > 1 and not np.ptp(gaps_eV)
                frames, sampled_eV = _sample(run, n_steps // ROW_STEPS, 1)
                block |= box.outside(box.step - n_steps)
            energies_eV = _evaluate(surrogate, log, frames, counts_steps=False)[0]
            block |= _tabulate(BACKWARD, context, frames, sampled_eV, energies_eV)
            block |= {BACKWARD + key: value for key, value in frames[-1]._asdict().items()}
    except (PhaseChanged, QuorumError) as error:
        block |= {"change": change_by(error), "is_refuted": bool(frames)}
    if context.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS:
        log.unlink()
    return block


def _settle(run: StateDynamics) -> None:
    run.box.do(*list_turn_commands(run.box.context))
    for number in range(-_SETTLING_ROWS, 0):
        run.row(number)


def _sample(run: StateDynamics, n_frames: int, stride: int) -> tuple[list[Frame], Array]:
    """Return frames that lie `stride` rows apart, and their energies in eV."""
    frames = []
    energies_eV = []
    for number in range(n_frames * stride):
        is_recorded = (number + 1) % stride == 0
        run.box.do(*list_turn_commands(run.box.context, is_recorded))
        frame = run.row(number)[0]
        if is_recorded:
            frames.append(frame)
            of_swaps_eV = run.swaps.own_energy_eV() if run.swaps else 0.0
            energies_eV.append(run.box.energy_eV() - of_swaps_eV)
    return frames, np.array(energies_eV)


def _evaluate(
    context: JobContext, log: Path, frames: Sequence[Frame], counts_steps: bool
) -> tuple[Array, Array]:
    """Return the energies (n,) of frames in eV, and those of the members (n, K) less these."""
    energies_eV = []
    gaps_eV = []
    with Evaluator(context, context.potential.name, log, frames[0]) as box:
        for frame in frames:
            box.set_types(frame.types)
            energies_eV.append(box.evaluate(frame.cell_A, frame.scaled @ frame.cell_A)[0])
            box.check_collapse()
            gaps_eV.append(box.gaps_eV())
            context.after_steps(int(counts_steps))
    return np.array(energies_eV), np.array(gaps_eV)


def _tabulate(
    side: str,
    context: JobContext,
    frames: Sequence[Frame],
    potential_eV: Array,
    surrogate_eV: Array,
) -> dict[str, Array]:
    """Return the rows of one side as keys of a block."""
    phase = context.store.phase
    types = context.types_of(phase.axis if phase.is_solution else sorted(phase.counts))
    rows: dict[str, Any] = defaultdict(list, potential_eV=potential_eV, surrogate_eV=surrogate_eV)
    for frame in frames:
        rows["volume_A3"].append(np.linalg.det(frame.cell_A))
        fraction = np.mean(frame.types[np.isin(frame.types, types)] == types[-1])
        rows["fraction"].append(fraction if phase.is_solution else phase.fractions[0])
        can_order = phase.is_solution or (phase.is_melt and len(types) > 1)
        rows["unlike_pairs"].append(count_unlike_pairs(frame, [*types]) if can_order else [])
    return {side + key: np.array(values) for key, values in rows.items()}


def count_unlike_pairs(frame: Frame, types: Sequence[int]) -> list[float]:
    """Return the share of each unlike pair among neighbours; for a binary, within two distances."""
    spacing_A = np.cbrt(np.linalg.det(frame.cell_A) / len(frame.types))
    shells = _SHELLS if len(types) == 2 else _SHELLS[:1]
    reach_A = spacing_A * (shells[-1] + 3 * _SHELL_EDGE)
    finder = NeighborList(cutoff=reach_A, full_list=True, n_threads=1)
    i, j, distances_A = finder.compute(frame.scaled @ frame.cell_A, frame.cell_A, True, "ijd")
    weights = [1 - np.tanh((distances_A / spacing_A - end) / _SHELL_EDGE) for end in shells]
    return [
        float(np.average((frame.types[i] == a) & (frame.types[j] == b), weights=of_shell))
        for a, b in combinations(types, 2)
        for of_shell in weights
    ]
