"""The test of a potential's forces tells a jump of the energy from a steep part of a table."""

from types import SimpleNamespace

import numpy as np
import pytest

from quorum_md.phases.sampling import checks
from quorum_md.units import EV_A3_GPA


class Box:
    """One atom, whose energy rises steeply at the largest strain, or jumps at a smaller one."""

    n_atoms = 1
    units = SimpleNamespace(pressure_GPa=EV_A3_GPA)
    cell_A = np.eye(3)

    def __init__(self, wall_eV, jump_eV):
        self.wall_eV = wall_eV
        self.jump_eV = jump_eV

    def set_cell(self, cell_A):
        self.cell_A = cell_A
        self.strain = np.log(cell_A[0, 0])
        self.smooth_eV = self.wall_eV * np.exp(3000 * (self.strain - 0.12))

    def set_up(self):
        return self.smooth_eV + self.jump_eV * (self.strain > 0.01)

    def thermo(self, _):
        return -1000 * self.smooth_eV / np.linalg.det(self.cell_A)


def test_only_a_jump_counts():
    strains = np.linspace(-0.04, 0.12, 513)
    assert checks.missed_work_eV(Box(10, 0), strains) <= 0
    assert checks.missed_work_eV(Box(0, 0.048), strains) == pytest.approx(0.1)
