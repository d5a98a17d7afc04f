"""Cells, their periodic images, and neighbour lists."""

from __future__ import annotations

import importlib
import math
import sys
import threading
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from .base.arrays import Array, Integers
from .base.native import n_threads

if TYPE_CHECKING:
    import vesin
    from ase import Atoms


# --- Cells ----------------------------------------------------------------------------------------


def complete_cells(cells: Array) -> Array:
    """Cells whose missing (zero) vectors are replaced by unit vectors normal to the others."""
    if cells.any(axis=2).all():
        return cells
    from ase.geometry import complete_cell

    whole = np.array([complete_cell(cell) for cell in cells])
    return np.where(cells.any(axis=2, keepdims=True), cells, whole)


def perpendicular_widths(cells: Array) -> Array:
    """(F, 3, 3) -> (F, 3): distances between opposite faces, Å."""
    return 1 / np.linalg.norm(np.linalg.inv(cells), axis=1)


def periodic_box(atoms: Atoms) -> Array:
    """The cell with zero vectors along the directions that are not periodic."""
    return np.where(atoms.pbc[:, None], atoms.cell.array, 0.0)


# --- Neighbour lists ------------------------------------------------------------------------------

_MOST_CELLS = 1e5  # of vesin


def _import_vesin() -> Any:
    """vesin without torch, cupy and ASE, which take seconds; later imports bring them again."""
    missing = [name for name in ("torch", "ase", "cupy") if name not in sys.modules]
    sys.modules |= dict.fromkeys(missing)  # type: ignore[arg-type]
    try:
        return importlib.import_module("vesin")
    finally:
        for name in [*sys.modules]:
            if name.split(".")[0] in (*missing, "vesin"):
                del sys.modules[name]


if not TYPE_CHECKING:
    vesin = _import_vesin()


class NeighborList(vesin.NeighborList):
    """`vesin.NeighborList` for every box.

    Its grid has at most 1e5 cells. In a box that is wide in two directions and narrow in the third
    it divides by zero cells, which ends the process: there ASE finds the pairs.
    """

    def compute(
        self, points: Any, box: Any, periodic: Any, quantities: str = "ij", copy: bool = True
    ) -> Any:
        """See `vesin.NeighborList.compute`."""
        x, h = np.asarray(points, dtype=float), np.asarray(box, dtype=float)
        pbc = np.full(3, periodic, dtype=bool)
        extent = 0.0 if pbc.all() or not len(x) else float(np.linalg.norm(np.ptp(x, axis=0)))
        edges = zip(h.tolist(), pbc.tolist(), strict=True)
        lengths = [math.hypot(*edge) if is_periodic else extent for edge, is_periodic in edges]
        # no direction has more cells than these
        if math.prod(max(length / self.cutoff, 1.0) for length in lengths) < _MOST_CELLS:
            return super().compute(points, box, periodic, quantities, copy)
        cell = complete_cells(np.where(pbc[:, None], h, 0.0)[None])[0]
        spans = np.where(pbc, 1.0, np.ptp(x @ np.linalg.inv(cell), axis=0))
        cells = np.maximum(spans * perpendicular_widths(cell[None])[0] / self.cutoff, 1.0)
        if cells.min() * min(1.0, np.cbrt(_MOST_CELLS / cells.prod())) > 1.5:
            return super().compute(points, box, periodic, quantities, copy)
        return self._by_ase(x, cell * np.where(pbc, 1.0, spans + 1.0)[:, None], pbc, quantities)

    def _by_ase(self, x: Array, cell: Array, pbc: NDArray[np.bool_], quantities: str) -> Any:
        from ase.neighborlist import primitive_neighbor_list

        most = max(len(x), 27)  # cells of its grid, which take time even if they are empty
        i, j, shifts, vectors, distances = primitive_neighbor_list(
            "ijSDd", pbc, cell, x, self.cutoff, max_nbins=most
        )
        keep = np.full(len(i), self.full_list)
        if not self.full_list:
            keep = (i < j) | ((i == j) & (shifts @ [1 << 40, 1 << 20, 1] > 0))
        columns = {"i": i, "j": j, "P": np.column_stack([i, j]), "S": shifts.astype(np.int32)}
        columns |= {"D": vectors, "d": distances}
        return [columns[letter][keep] for letter in quantities]


class Neighbours:
    """Neighbour lists, kept between calls for the first structures of a batch.

    In dynamics a structure is that of the last call, moved a little: a list with a skin needs no
    new search, which would cost a tenth of a step. vesin checks whether a list still holds.
    `requests` are cutoffs in Å, and whether each pair is there in both directions.
    """

    SKIN_A = 1.0
    KEPT = 64  # replicas; others are searched anew

    def __init__(self, requests: Sequence[tuple[float, bool]]):
        self._requests = requests
        self._kept: dict[tuple[int, int], NeighborList] = {}
        self._lock = threading.Lock()  # the lists have a state

    def compute(self, slot: int, number: int, atoms: Atoms, quantities: str = "PSD") -> Any:
        """Neighbours of the structure in a slot of the batch, for request ``number``.

        *quantities* has a letter for each array: P for pairs (n, 2), S for cell shifts (n, 3), and
        D for vectors (n, 3) in Å.
        """
        with self._lock:
            finder = self._kept.get((slot, number))
            if finder is None:
                cutoff_A, full = self._requests[number]
                skin_A = self.SKIN_A if slot < self.KEPT else 0.0
                options = {"full_list": full, "skin": skin_A, "n_threads": n_threads()}
                finder = NeighborList(cutoff=cutoff_A, **options)
                if slot < self.KEPT:
                    self._kept[slot, number] = finder
            return finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, quantities)


def find_pairs(atoms: Atoms, cutoff_A: float) -> tuple[Integers, Integers, Array]:
    """Return both atoms and the distance in Å of each pair within a cutoff, shape (n_pairs,).

    Each pair comes in both orders, and periodic images count.
    """
    finder = NeighborList(cutoff=cutoff_A, full_list=True, n_threads=1)
    first, second, distances_A = finder.compute(
        atoms.positions, periodic_box(atoms), atoms.pbc, "ijd"
    )
    return first, second, distances_A
