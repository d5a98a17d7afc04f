"""A block of path-integral dynamics of one phase at one state, with all masses divided by y².

i-PI moves the ring polymers, and LAMMPS gives the forces. Every rank of a job runs the same i-PI.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, kind_of
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.stability import Watch, change_by
from ..blocks.store import Block
from ..system.grid import State
from .box import JobContext
from .evaluator import Evaluator
from .molecular.watch import watch_of

_LOOK_ROWS = 25  # rows between two looks at the density waves
_BAROSTATS = {"fixed": "", "volume": "volume", "axis": "edges", "edges": "edges", "all": "all"}
_OF_START = ("scale", "masses_Da", "quantum_eV", "stiffness_eV_A2", "types")
ROW_STEPS, SETTLING_STEPS = 4, 200


def run_paths(
    context: JobContext, state: State, number: int, n: int, start: Block, kind: str
) -> Block:
    """Run a block of n steps from `start`, which is the last block or a `paths_start`.

    A block of number 0 settles first. What goes wrong in the dynamics is the block's "change".
    """
    from ...ipi.ring_polymers import Conditions, RingPolymers

    phase, generator = context.store.phase, context.generator(kind, state, number)
    cell_A, beads_A, scale = start["cell_A"], start["beads_A"], float(start["scale"])
    slower = context.system.file.settings.run.timestep_factor
    conditions = Conditions(
        state.temperature_K,
        state.pressure_GPa,
        _BAROSTATS[phase.freedom],
        start["masses_Da"][start["types"] - 1] / scale**2,
        float(start["quantum_eV"]) * scale / slower,
        float(start["stiffness_eV_A2"]),
    )
    frame = Frame(cell_A, beads_A[0] @ np.linalg.inv(cell_A), start["types"])
    log = context.store.folder(kind, state) / "log.lammps"
    label = f"the path integrals of {phase.name} at {state.words(phase, context.system)}"
    block: dict[str, Any] = {key: start[key] for key in _OF_START}
    if context.failure:
        return block | {"change": context.failure, "steps": 0, "recorded_steps": n}
    with Evaluator(context, label, log, frame) as box:

        def evaluate(cell_A: Array, positions_A: Array) -> tuple[float, Array, Array]:
            return *box.evaluate(cell_A, positions_A), box.virial_eV()

        polymers = RingPolymers(conditions, cell_A, beads_A, evaluate, generator)

        def advance() -> tuple[Array, Array, Array]:
            row = polymers.advance(ROW_STEPS)
            context.after_steps(ROW_STEPS * len(beads_A))
            return row

        n_settling = SETTLING_STEPS if not number else SETTLING_STEPS // 10
        try:
            for _ in range(n_settling // ROW_STEPS):
                advance()
            settled = box.step
            block |= _record(box, advance, watch_of(phase, cell_A), n // ROW_STEPS, block)
            block |= box.outside(settled)
        except QuorumError as error:
            block["change"] = change_by(error)
    if context.comm.rank == 0 and kind_of(block["change"]) != Kind.RUN_FAILS:
        log.unlink()
    return block | {"steps": (n + n_settling) * len(beads_A), "recorded_steps": n}


def _record(
    box: Evaluator,
    advance: Callable[[], tuple[Array, Array, Array]],
    watch: Watch,
    n_rows: int,
    start: Block,
) -> dict[str, Any]:
    rows: dict[str, list[Any]] = defaultdict(list)
    masses_Da = start["masses_Da"][start["types"] - 1, None]
    has_members = start["scale"] == 1 and len(box.gaps_eV()) > 1
    for number in range(n_rows):
        cell_A, beads_A, forces = advance()
        centroids_A = beads_A.mean(axis=0)
        change = watch.of_volume(cell_A)
        if not change and (number + 1) % _LOOK_ROWS == 0:
            change = watch.of_frame(centroids_A @ np.linalg.inv(cell_A), cell_A)
        if change:
            return {"change": change}
        # the centroid-virial estimator of the kinetic energy, less its classical part
        rows["kinetic_eV"].append(-0.5 * ((beads_A - centroids_A) * forces).sum() / len(beads_A))
        rows["square_forces_per_Da"].append((forces**2 / masses_Da).sum() / len(beads_A))
        rows["volume_A3"].append(np.linalg.det(cell_A))
        if has_members and number % 2:
            gaps_eV = []
            for bead_A in beads_A:
                box.evaluate(cell_A, bead_A)
                gaps_eV.append(box.gaps_eV())
            rows["gaps_eV"].append(np.mean(gaps_eV, axis=0))
    last = {"cell_A": cell_A, "beads_A": beads_A, "change": ""}
    return {key: np.array(values) for key, values in rows.items()} | last
