"""The forces of the last step, which a restart file of LAMMPS lacks."""

from pathlib import Path

import numpy as np

from ..base.arrays import Array
from ..base.files import CONTINUE, reading, writing


def write_forces(restart: Path, forces: Array) -> None:
    """Write the forces (n, 3) of the last step beside a restart file, in the unit of LAMMPS."""
    path = restart.with_suffix(".forces")
    with writing(path, CONTINUE):
        path.write_bytes(forces.tobytes())


def read_forces(restart: Path) -> Array:
    """Read the forces (n, 3) that `write_forces` has written; `QuorumError` if they are missing."""
    path = restart.with_suffix(".forces")
    with reading(path, "all machines of a job need the folder"):
        return np.frombuffer(path.read_bytes()).reshape(-1, 3)
