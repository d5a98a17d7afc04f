"""The potential as the teacher of its surrogate: its perfect crystals, and its labels."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...base.team import Team
from ...errors import QuorumError
from ...lammps.box import Frame
from ...lammps.stability import PhaseChanged
from ...phases.sampling.box import Box, JobContext
from ...phases.sampling.checks import measure_bulk_energy_eV
from ...phases.sampling.evaluator import make_upright_A
from ...phases.sampling.link_run import BACKWARD, LINK
from ...phases.sampling.start import relax_volume
from ...phases.search.by_potential import label_frames
from ...phases.system.grid import State
from ...phases.system.system import System
from ...verification.cells import with_volume
from ...verification.phase_cells import small_starts
from ..common.cells import USUAL_ATOMS, arranged, neighbour_distances_A
from ..common.phase_cells import Static, list_static_fractions

_MOST_BOXES = 10  # that a refit gets from the runs
_FRAMES_OF_TASK = 16


def name_phase(atoms: Atoms) -> str:
    """Return the name of the phase for which a structure was made."""
    return str(atoms.info["config_type"]).partition(":")[0]


@dataclass(frozen=True)
class Teacher:
    """The potential on one rank."""

    contexts: Mapping[str, JobContext]  # by the name of the phase
    log: Path  # for the output of LAMMPS

    def label(self, frames: Sequence[Atoms]) -> list[Atoms]:
        """Return the results for frames of one phase and size, but for those that lie in a hole."""
        results: list[Atoms] = []
        while frames:
            sound = label_frames(self.contexts[name_phase(frames[0])], self.log, frames)
            results += sound
            frames = frames[len(sound) + 1 :]
        return results

    def relax(self, cell: Atoms) -> tuple[list[float], float]:
        """Return a crystal's volume per atom in Å³ at both pressures, and B v in eV at the first.

        A candidate that has no volume of least enthalpy keeps its own.
        """
        context = self.contexts[name_phase(cell)]
        types = context.types_of([*cell.symbols])
        frame = Frame(make_upright_A(cell), cell.get_scaled_positions(), types)
        volumes_A3: list[float] = []
        with Box(context, name_phase(cell), self.log, frame) as box:
            box.set_up()
            for pressure_GPa in reversed(context.system.pressures_GPa):
                with contextlib.suppress(PhaseChanged, QuorumError):
                    relax_volume(box, State(0.0, pressure_GPa, cell.info["fraction"]))
                volumes_A3.insert(0, float(np.linalg.det(box.cell_A)) / len(cell))
            return volumes_A3, measure_bulk_energy_eV(box)


def relax_crystals(team: Team[Teacher], system: System) -> list[Static]:
    """Return each perfect crystal, and both ends of a solution, at the potential's volume."""
    starts = small_starts(system, USUAL_ATOMS, is_tight=True)
    solids = [phase for phase in system.phases if not phase.is_melt]
    crystals = [(phase, x) for phase in solids for x in list_static_fractions(phase)]
    cells = []
    for phase, fraction in crystals:
        cells.append(arranged(phase, starts[phase.name], fraction, np.random.default_rng(0)))
        cells[-1].info = {"config_type": phase.name, "fraction": fraction}
    statics = []
    for crystal, cell, outcome in zip(
        crystals, cells, team.share(Teacher.relax, cells), strict=True
    ):
        volumes_A3, bulk_energy_eV = outcome
        distances_A = neighbour_distances_A(with_volume(cell, volumes_A3[0], is_melt=False))
        statics.append(Static(*crystal, volumes_A3, abs(bulk_energy_eV), distances_A))
    return statics


def label_structures(team: Team[Teacher], structures: Sequence[Atoms]) -> list[Atoms]:
    """Let all ranks label structures. The results do not depend on the number of ranks."""
    groups = [
        [*own] for _, own in groupby(structures, lambda atoms: (name_phase(atoms), len(atoms)))
    ]
    size = _FRAMES_OF_TASK
    tasks = [group[k : k + size] for group in groups for k in range(0, len(group), size)]
    outcomes = team.share(
        Teacher.label, tasks, lambda task: sum(map(len, task)), "labels", "batches"
    )
    return [atoms for results in outcomes for atoms in results]


def draw_boxes(
    teacher: Teacher, faults: Mapping[str, Sequence[State]], rng: Generator
) -> list[Atoms]:
    """Return whole boxes from the links, beginning with those at the states of `faults`."""
    first: list[Atoms] = []
    others: list[Atoms] = []
    for name, context in teacher.contexts.items():
        store = context.store
        failed = [block for state in faults.get(name, ()) for block in store.blocks(LINK, state)]
        for block in store.all_blocks(LINK):
            boxes = first if any(block is other for other in failed) else others
            for side in (prefix for prefix in ("", BACKWARD) if f"{prefix}types" in block):
                cell_A, scaled, types = (block[side + key] for key in Frame._fields)
                box = Atoms(context.symbols_of(types), cell=cell_A, pbc=True)
                box.set_scaled_positions(scaled)
                box.info["config_type"] = name
                boxes.append(box)
    shuffled = [group[k] for group in (first, others) for k in rng.permutation(len(group))]
    return shuffled[:_MOST_BOXES]
