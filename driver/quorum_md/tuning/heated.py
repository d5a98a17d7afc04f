"""Hot, molten and strained copies of a structure, as far as they lie within the data of a model.

A change that is cheap in a cold crystal may ruin its melt. These structures keep it from that.
"""

import math
from contextlib import suppress
from itertools import cycle, islice

import numpy as np
from ase import Atoms

from ..errors import QuorumError, progress
from ..models import Potential
from ..models.alarm import alarm_of
from ..models.checks.hot_run import DALTON_EV_FS2_A2, dynamics, nearest_A

_STEPS, _STRIDE = 150, 50  # at each temperature, and between two frames
_HEATING, _MOST_STAGES = 1.5, 12
_COOLING = 0.75, 0.6, 0.5, 0.5  # parts of the temperature at which the atoms have left their places
_SCALES = 1.0, 1.05, 0.97, 1.0, 1.1  # of the lengths, from frame to frame
_FLIGHT = 0.01  # part of the nearest distance that an atom flies in a step
_MASS_DA = 40.0  # of all atoms, which does not change the structures
_MOST_OUTSIDE = 0.02  # part of the atoms of a frame


def scaled(atoms: Atoms, factor: float) -> Atoms:
    """A copy whose lengths are multiplied by a factor; it may lack a cell."""
    return Atoms(atoms.numbers, factor * atoms.positions, cell=factor * atoms.cell, pbc=atoms.pbc)


def heated(potential: Potential, atoms: Atoms, kT_eV: float) -> list[Atoms]:
    """Frames of a run at constant volume that melts a structure from this kT, and cools it."""
    atoms, frames, scales = scaled(atoms, 1.0), list[Atoms](), cycle(_SCALES)
    atoms.set_masses(np.full(len(atoms), _MASS_DA))
    distance_A = min(float(np.median(nearest_A(atoms)[0])), 6.0)
    alarm = alarm_of(potential.name, potential.data_range, "warn")
    assert alarm is not None

    def is_known(frame: Atoms) -> bool:
        (own,) = potential.evaluate(frame, forces=False)
        look = alarm.look(frame, own.atom_member_energies_eV)
        return not look.is_far and look.outside.mean() <= _MOST_OUTSIDE

    def is_molten_at(kT_eV: float) -> bool:
        step_fs = _FLIGHT * distance_A * math.sqrt(DALTON_EV_FS2_A2 * _MASS_DA / kT_eV)
        start, steps = atoms.get_positions(), dynamics(potential, atoms, kT_eV, step_fs, None)
        for _ in islice(steps, _STRIDE, _STEPS + 1, _STRIDE):
            copies = (scaled(atoms, factor) for factor in (next(scales), 1.0))
            frames.extend(islice(filter(is_known, copies), 1))
            bar.update(_STRIDE)
        return bool(np.linalg.norm((atoms.positions - start).std(axis=0)) > 0.5 * distance_A)

    # a model that explodes on the way has given the frames before
    with progress(None, "heated copies", "steps") as bar, suppress(QuorumError):
        for _ in range(_MOST_STAGES):
            if is_molten_at(kT_eV := _HEATING * kT_eV):
                break
        for part in _COOLING:
            is_molten_at(part * kT_eV)
    return frames
