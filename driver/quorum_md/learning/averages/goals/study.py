"""The parts from which a goal builds its verification."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ....base.reasons import verdict_of
from ....lammps.stability import unflipped
from ....models.dft.inputs import bare, stated
from ....verification.sample import Sample
from ....verification.small_run import Judged
from ..state.rounds import Value
from ..state.verified import Correction


class NotCovered(Exception):
    """A goal cannot be verified, for the reason that is the message."""


class Study(NamedTuple):
    """Runs of small cells, and what their single points say about the values of a round."""

    samples: list[tuple[Sample, str]]  # each with the kind of its structures, as in `snapshots`
    corrections: Callable[[], list[Correction]]  # by the single points that the samples have
    uncovered: dict[str, str]  # observables without a correction, each with the reason


def correction_of(
    value: Value, judged: Judged, place: int = 0, size_error: float = 0.0
) -> Correction:
    """The correction of a value, which is the number at this place of a shift."""
    shift, doubts = judged
    return Correction(
        value.origin.name,
        value.temperature_K,
        float(shift.value[place]),
        float(shift.point_error[place]),
        float(np.hypot(shift.run_error[place], size_error)),
        verdict_of(doubts),
        [*dict.fromkeys(doubts)],
    )


def size_error(large: Value, small: Value, scale: float) -> float:
    """The error of taking the shift of a small cell, times `scale`, for that of the large run.

    The shift to each member is known in both. The error is the spread of the differences, less
    the part that sampling explains.
    """
    variance = np.var(np.subtract(large.members, scale * np.array(small.members)), ddof=1)
    noises = np.nan_to_num([large.model_error_noise, scale * small.model_error_noise])
    return float(np.sqrt(max(0.0, variance - noises @ noises)))


def upright(cell: Atoms) -> Atoms:
    """The atoms of a cell alone, turned as engines have them: right-handed, with a along x."""
    atoms = Atoms(cell.numbers, cell.positions, cell=cell.cell.handedness * cell.cell[:], pbc=True)
    atoms.set_cell(atoms.cell.standard_form()[0], scale_atoms=True)
    atoms.wrap()
    return atoms


def as_cell(frame: Atoms, cell: Atoms) -> Atoms:
    """A frame of a run that began with `upright(cell)`, with the cell's k-points and moments.

    The k-points belong to the edges of that cell, which LAMMPS may have flipped.
    """
    atoms = bare(frame, **cell.info)
    atoms.set_cell(unflipped(atoms.cell.array, upright(cell).cell.array))
    for name, values in stated(cell).items():
        atoms.set_array(name, values)
    return atoms
