"""A box in LAMMPS that only gives forces, for dynamics that are integrated elsewhere."""

from __future__ import annotations

import numpy as np
from ase import Atoms

from ...base.arrays import Array
from ...lammps.members import WITH_MEMBERS, WITHOUT_MEMBERS
from ...units import EV_A3_GPA
from .box import Box

_VOIGT = np.array([[0, 3, 4], [3, 1, 5], [4, 5, 2]])  # LAMMPS has xx yy zz xy xz yz


class Evaluator(Box):
    """Evaluates one configuration after the other. Every rank of the job gets the same numbers."""

    _cell_A: Array | None = None

    def evaluate(self, cell_A: Array, positions_A: Array) -> tuple[float, Array]:
        """Energy in eV and forces (N, 3) in eV/Å; raises `QuorumError` if they are not finite.

        The cell (3, 3) is a lower triangle. The positions (N, 3) need not lie in it.
        """
        is_new = self._cell_A is None or not np.array_equal(cell_A, self._cell_A)
        if is_new:
            if self._cell_A is None:
                self.do("echo none")
                self.do(WITHOUT_MEMBERS)  # each evaluation is the last step of a run
            self.set_cell(cell_A)
            self._cell_A, self._inverse = cell_A.copy(), np.linalg.inv(cell_A)
            self._places = self.local("id").ravel() - 1
        # the nearest images keep the neighbour lists valid
        own = self.local("x")
        steps = (positions_A[self._places] - own) @ self._inverse
        own += (steps - steps.round()) @ cell_A
        # no fix moves the atoms, so a step is one evaluation, without the cost of a set-up
        self.do("run 0 post no" if is_new or self.has_second_copy else "run 1 pre no post no")
        forces, self._places = np.zeros((self.n_atoms, 3)), self.local("id").ravel() - 1
        forces[self._places] = self.local("f") * self.units.energy_eV
        return self.energy_eV(), self.comm.allreduce(forces) if self.comm.size > 1 else forces

    def gaps_eV(self) -> Array:
        """The gaps of the last evaluation, which is repeated if it has left them out."""
        if np.isnan(gaps_eV := super().gaps_eV()).any():
            self.do(WITH_MEMBERS, "run 1 pre no post no", WITHOUT_MEMBERS)
            gaps_eV, self._places = super().gaps_eV(), self.local("id").ravel() - 1
        return gaps_eV

    def virial_eV(self) -> Array:
        """(3, 3) pressure of the last evaluation, times the volume."""
        assert self._cell_A is not None
        pressures = self.get(lambda: self.lmp.numpy.extract_compute("thermo_press", 0, 1))
        factor = self.units.pressure_GPa / EV_A3_GPA * self._cell_A.diagonal().prod()
        return np.asarray(pressures[_VOIGT] * factor)


def make_upright_A(atoms: Atoms) -> np.ndarray:
    """Return the cell as a lower triangle."""
    return np.linalg.cholesky(atoms.cell.array @ atoms.cell.array.T)
