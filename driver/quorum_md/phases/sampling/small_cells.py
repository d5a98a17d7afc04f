"""Short runs of the potential in small cells, and its results for their frames."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path

import numpy as np
from ase import Atoms

from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.plain_run import integrator
from ...lammps.stability import PhaseChanged
from ..system.grid import State
from .box import Box, JobContext
from .evaluator import make_upright_A
from .start import ANGLE, relax_volume, square_forces, stiffness_of, warm_up
from .turns import list_turn_commands

_STRIDE = 20  # steps between two frames
_VOLUMES = 0.6, 2.0  # over that of its start, between which a cell is still condensed matter


def make_atoms(context: JobContext, frame: Frame) -> Atoms:
    """Return a frame with the elements of its atom types."""
    symbols = context.symbols_of(frame.types)
    return Atoms(symbols, scaled_positions=frame.scaled, cell=frame.cell_A, pbc=True)


def run_cell(
    context: JobContext,
    log: Path,
    cell: Atoms,
    states: Sequence[State],
    n_frames: int,
    generator: np.random.Generator,
    stiffness_eV_A2: float = 0.0,
    keeps_volume: bool = False,
) -> Iterator[list[Atoms]]:
    """Yield some frames for each state in turn, until the run fails.

    A crystal begins at rest. A melt needs the stiffness of the crystals, which their frames have
    in `info`. Separate members of a committee take turns at the steps.
    """
    phase = context.store.phase
    types = context.types_of([*cell.symbols])
    frame = Frame(make_upright_A(cell), cell.get_scaled_positions(), types)
    freedom = "edges" if phase.freedom == "all" else phase.freedom  # so small a cell shears away
    freedom = "fixed" if keeps_volume else freedom
    with Box(context, phase.name, log, frame) as box, suppress(PhaseChanged, QuorumError):
        box.do(*list_turn_commands(context))
        box.set_up()
        if not phase.is_melt:
            relax_volume(box, states[0])
            stiffness_eV_A2 = warm_up(box, states[0], generator)
        least_A3, most_A3 = np.linalg.det(box.cell_A) * np.array(_VOLUMES)
        for kelvin, pressure_GPa, _ in states:
            box.set_timestep(stiffness_eV_A2, ANGLE)
            pressure = pressure_GPa / box.units.pressure_GPa
            move = integrator(freedom, pressure, "$(100*dt)", kelvin, "flip no")
            box.start_langevin(move, kelvin, generator)
            box.set_up()
            frames = []
            for _ in range(n_frames):
                box.steps(_STRIDE)
                box.check_collapse()
                frame, forces = box.look()
                if not least_A3 < np.linalg.det(frame.cell_A) < most_A3:
                    return
                squares = square_forces(forces, frame.types, len(box.masses_Da))
                frames.append(make_atoms(context, frame))
                frames[-1].info = {
                    "config_type": phase.name,
                    "temperature_K": round(kelvin, 1),
                    "stiffness_eV_A2": stiffness_of(squares, frame.types, kelvin),
                }
            box.do("unfix quorum_move", "unfix quorum_bath")
            yield frames
