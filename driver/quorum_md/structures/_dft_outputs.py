"""Outputs of DFT codes, as structures that say whether their electronic steps have converged."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ..text import PathLike
from ._convergence import CONVERGED_KEY, converged_steps

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

DFT_FORMATS = ("vasp-out", "vasp-xml")  # ASE's names


def read_without_ase(path: PathLike, head: str) -> list[Atoms]:
    """Read a file that begins with `head`, or a folder; empty if it is of no code known here."""
    return []


def read_dft_output(plain: str, kind: str, path: PathLike) -> list[Atoms]:
    """Read `plain`, the uncompressed form of `path`, in one of `DFT_FORMATS`."""
    from ase.io import read

    frames: list[Atoms] = read(plain, ":", kind, parallel=False, do_not_split_by_at_sign=True)
    for atoms, has_converged in zip(frames, converged_steps(plain, kind), strict=False):
        if not has_converged:
            atoms.info[CONVERGED_KEY] = False
    return frames
