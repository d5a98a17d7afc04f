"""The unlike pairs of a potential that relies on mixing, written out.

LAMMPS mixes no pair beside a second part of a hybrid style, such as the reference fluid of a melt.
"""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import numpy as np

from ....lammps.members import list_pairs
from ....lammps.potential import ForceField
from ....lammps.scripts import Line, path_word
from ..box import Box
from .swap_tables import SwapTables, tabulate_funcfl

_STRIDE = 8  # between the written values of an embedding energy


def relies_on_mixing(potential: ForceField) -> bool:
    """Return whether a script of one pair style leaves out some pairs of atom types."""
    n_types = len(potential.table.elements)
    lines = [line.words for line in potential.lines]
    pairs = {
        pair for words in lines if words[0] == "pair_coeff" for pair in list_pairs(words, n_types)
    }
    is_hybrid = any(words[0] == "pair_style" and words[1].startswith("hybrid") for words in lines)
    has_like = all((k, k) in pairs for k in range(1, n_types + 1))
    return has_like and not is_hybrid and len(pairs) < n_types * (n_types + 1) // 2


def write_out_mixing(box: Box, path: Path) -> ForceField:
    """Return the potential of a box with all pairs. Its commands may name the file `path`."""
    potential = box.potential
    lines = [*potential.lines]
    if tables := tabulate_funcfl(box):
        names = " ".join(f"type{k}" for k in range(len(box.masses_Da)))
        _write_setfl(path, tables, names)
        lines = [line for line in lines if line.words[0] not in ("pair_style", "pair_coeff")]
        added = ["pair_style eam/alloy", f"pair_coeff * * {path_word(path)} {names}"]
    else:
        box.do(f"write_coeff {path_word(path)}")
        written = box.comm.bcast(path.read_text() if box.comm.rank == 0 else "").splitlines()
        added = [
            command
            for command in written
            if command.startswith("pair_coeff") and len({*command.split()[1:3]}) > 1
        ]
    return replace(
        potential, lines=(*lines, *(Line(potential.name, 0, command) for command in added))
    )


def _write_setfl(path: Path, tables: SwapTables, names: str) -> None:
    embedding_eV = tables.embedding_eV[:, ::_STRIDE]
    n_types, n_densities = embedding_eV.shape
    distances_A = np.linspace(0, tables.cutoff_A, len(tables.radial))
    grids = n_densities, _STRIDE * tables.density_step, len(distances_A), *distances_A[[1, -1]]
    rows = ["#", "#", "#", f"{n_types} {names}", " ".join(map(str, grids))]
    for k in range(n_types):
        rows += ["1 1.0 1.0 none", *embedding_eV[k], *tables.radial[:, k, k, 1]]
    for a, b in zip(*np.tril_indices(n_types), strict=True):
        rows += [*tables.radial[:, a, b, 0] * np.maximum(distances_A, distances_A[1])]
    path.write_text("\n".join(map(str, [*rows, ""])))
