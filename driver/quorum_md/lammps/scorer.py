"""A model that gives the members' energies for the frames of a LAMMPS that a script drives."""

from __future__ import annotations

from contextlib import chdir
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..errors import QuorumError
from ..models.potential import Potential
from ..models.serving.client import ServedModel, load_shared
from .external import own_blas
from .replica import TYPE, Replica, X


@dataclass(frozen=True)
class Scorer:
    """A model that the first rank of a LAMMPS instance evaluates. It needs no plugin."""

    model: str  # its paths lead from `root`
    root: Path
    elements: tuple[str, ...]  # of the atom types
    device: str

    @cached_property
    def potential(self) -> Potential | ServedModel:
        """The model, which is loaded at its first use."""
        with chdir(self.root), own_blas():
            return load_shared(self.model, self.device)

    def __call__(self, replica: Replica) -> Array:
        """Return the members' energies (K,) in eV for the current frame of `replica`.

        All its ranks must call this. All get the result, or a `QuorumError` if the model fails.
        """
        frame = replica.configuration()
        x, y, z, xy, xz, yz = *replica.lengths, *frame.box[6:]
        answer: Array | str = ""
        if replica.comm.rank == 0:
            symbols = [self.elements[int(k) - 1] for k in frame.rows[:, TYPE]]
            cell_A = [[x, 0, 0], [xy, y, 0], [xz, yz, z]]
            atoms = Atoms(symbols, frame.rows[:, X] - frame.box[:3], cell=cell_A, pbc=True)
            try:
                answer = self.potential.evaluate(atoms, forces=False)[0].member_energies_eV
            except QuorumError as error:
                answer = f"model: {error}"
        if isinstance(answer := replica.comm.bcast(answer), str):
            raise QuorumError(answer)
        return np.asarray(answer)
