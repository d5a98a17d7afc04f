"""Read the HDF5 trajectories of torch-sim, which need not be installed.

Each array is /data/NAME, and has its own steps in /steps/NAME. Units are eV, Å and Da, and so a
velocity is in those of ASE. The columns of a cell are its vectors.
"""

from __future__ import annotations

import os
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ..base.arrays import Integers
from ..base.tables import PathLike, current_branch
from ..errors import QuorumError

ENERGY = "potential_energy"


class Recorded(NamedTuple):
    """One array of a trajectory."""

    steps: Integers  # (n,) rising
    values: Any  # (n, …)

    def select(self, steps: Integers) -> Any:
        """Return the values (m, …) at some steps; None unless it has all of them."""
        if not np.isin(steps, self.steps).all():
            return None
        return self.values[np.searchsorted(self.steps, steps)]

    def hold(self, steps: Integers) -> Any:
        """Return `select`; an array that was written once holds for all steps."""
        if len(self.values) > 1:
            return self.select(steps)
        return np.broadcast_to(self.values, (len(steps), *self.values.shape[1:]))


def is_of_torch_sim(path: PathLike) -> bool:
    """Return whether a file is a trajectory of torch-sim."""
    import h5py

    if not (os.path.isfile(path) and h5py.is_hdf5(path)):
        return False
    try:
        with h5py.File(path, "r", locking=False) as file:
            return all(name in file for name in ("header", "data", "steps"))
    except (OSError, RuntimeError):  # the reader of records names the damage
        return False


def read_arrays(path: PathLike, without: tuple[str, ...] = ()) -> dict[str, Recorded]:
    """Return all arrays but some, by their names; raises `QuorumError` for a damaged file."""
    import h5py

    arrays = {}
    try:
        with h5py.File(path, "r", locking=False) as file:
            for name in (x for x in file["data"] if x not in without):
                steps = np.ravel(file["steps"][name][()]).astype(np.int64)
                values = file["data"][name][()]
                if name == "pbc":  # one flag, or one for each axis
                    steps, values = steps[:1], np.broadcast_to(values.ravel(), (1, 3))
                n_whole = min(len(steps), len(values))
                is_kept = current_branch(steps[:n_whole])
                if n_whole:
                    arrays[name] = Recorded(steps[:n_whole][is_kept], values[:n_whole][is_kept])
    except (OSError, RuntimeError, KeyError, ValueError) as error:
        raise QuorumError(
            f"{path}: cannot be read as a trajectory of torch-sim ({error}); give a whole copy"
        ) from error
    return arrays


def read_torch_sim(path: PathLike) -> list[Atoms]:
    """Return the frames of a trajectory, with their steps, and with their energies and momenta."""
    arrays = read_arrays(path)
    if missing := [x for x in ("positions", "cell", "atomic_numbers") if x not in arrays]:
        raise QuorumError(f"{path}: has no {missing[0]}; let torch-sim record its states")
    steps, positions_A = arrays["positions"]
    names = "cell", "atomic_numbers", "masses", "pbc"
    held = {name: arrays[name].hold(steps) for name in names if name in arrays}
    if missing := [name for name, values in held.items() if values is None]:
        raise QuorumError(f"{path}: has {missing[0]} at other steps than the positions")
    found = {name: x.select(steps) for name, x in arrays.items() if name not in names}
    frames = []
    for row, step in enumerate(steps.tolist()):
        atoms = Atoms(held["atomic_numbers"][row], positions_A[row], info={"step": step})
        atoms.cell = held["cell"][row].reshape(3, 3).T
        atoms.pbc = held["pbc"][row] if "pbc" in held else True
        if "masses" in held:
            atoms.set_masses(held["masses"][row])
        if found.get("velocities") is not None:
            atoms.set_velocities(found["velocities"][row])
        if found.get(ENERGY) is not None:
            atoms.calc = SinglePointCalculator(atoms, energy=found[ENERGY][row].item())
        frames.append(atoms)
    return frames
