"""Dipoles and polarisabilities in folders of DeePMD-kit, which dpdata does not read.

Each has a row for every frame. Those of atoms have numbers for all atoms, or only for those of the
types in the ``sel_type`` of the training.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from numpy.typing import NDArray

from ..base.arrays import Array
from ..base.text import read_text
from ..errors import QuorumError, warn

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

TENSORS = {"dipole": 3, "polarizability": 9, "atomic_dipole": 3, "atomic_polarizability": 9}
_MOST_SELECTED = 3  # elements that are tried together as those with labels


def files_of(folder: Path, name: str) -> list[Path]:
    """The files of a label in the sets of a system, or else its raw file."""
    return sorted(folder.glob(f"set.*/{name}.npy" if any(folder.glob("set.*")) else f"{name}.raw"))


def add_tensors(frames: Sequence[Atoms], folder: Path) -> None:
    """Put the `TENSORS` of a system into ``info`` or ``arrays`` of its frames, by their names.

    Atoms without a label get 0. Labels of atoms also give that of the structure, which is their
    sum. A label that does not fit the frames is left out with a warning, as energies may be wanted.
    """
    for name, width in TENSORS.items():
        if not (files := files_of(folder, name)):
            continue
        try:
            values = np.concatenate([_numbers(file) for file in files])
            if not values.size or values.size % (len(frames) * width):
                raise QuorumError(
                    f"has {values.size} numbers, expected a multiple of {width} for each of "
                    f"{len(frames)} frames"
                )
            rows = values.reshape(len(frames), -1, width)
            is_whole = rows.shape[1] == 1 and not name.startswith("atomic_")
            chosen = None if is_whole else _selected(frames[0], rows.shape[1])
        except (ValueError, EOFError) as error:  # `QuorumError` is one
            warn(f"{folder}: {name} is left out: {error}")
            continue
        for atoms, own in zip(frames, rows, strict=True):
            whole = name.removeprefix("atomic_")
            atoms.info.setdefault(whole, own.sum(axis=0))
            if chosen is not None:
                atoms.arrays[f"atomic_{whole}"] = np.zeros((len(atoms), width))
                atoms.arrays[f"atomic_{whole}"][chosen] = own


def _numbers(file: Path) -> Array:
    """All numbers of a file, in one row."""
    if file.suffix == ".npy":
        return np.asarray(np.load(file), dtype=float).ravel()
    return np.loadtxt(read_text(file, "a raw file of DeePMD-kit").splitlines(), ndmin=1).ravel()


def _selected(atoms: Atoms, n_labels: int) -> NDArray[np.bool_]:
    """Mask of the atoms of the only choice of elements that has so many atoms."""
    elements = np.unique(atoms.numbers)
    sizes = {*range(1, _MOST_SELECTED + 1), len(elements)}
    masks = (np.isin(atoms.numbers, some) for n in sizes for some in combinations(elements, n))
    fitting = [mask for mask in masks if mask.sum() == n_labels]
    if len(fitting) != 1:
        raise QuorumError(
            f"has numbers for {n_labels} atoms of {atoms.symbols.formula:hill}, which does not "
            "tell their elements; write them for all atoms, with 0 for the others"
        )
    return fitting[0]
