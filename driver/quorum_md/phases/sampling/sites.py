"""The test of whether a crystal is still itself, by its mean sites.

The mean sites may lie elsewhere in the cell than the given ones. Like atoms may change places, and
whole layers may shift a little. A frame is freed of all three before its density waves are judged.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from scipy.optimize import linear_sum_assignment
from scipy.sparse import coo_array
from scipy.sparse.csgraph import connected_components

from ...base.arrays import Array, Integers
from ...lammps.box import Frame
from ...lammps.stability import STRAY, Change, Watch
from ...neighbours import NeighborList
from ...structures.symmetry import Symmetry, symmetry_of
from ..blocks.store import Block
from ..system.phase import Phase

MOST_REPEATS = 20  # of a stretch of steps that ends away from the sites
_LEAST_CELLS = 8  # for a mean over the cells of a box
# The largest mean fraction of atoms away from all sites. A thermodynamic integration leaves such
# frames out, which raises g by this part of kT: as much as the error of the time step.
_FEW = 1e-3
_BOND = 1.3  # longest bond of an atom over its shortest one
SHIFT = 0.1  # in ρ^(−1/3): the largest shift of a layer, and the tolerance of a space group


class _Motion(NamedTuple):
    """The scaled displacements (N, 3) of atoms from the given sites, in three parts."""

    of_layers: Array
    of_sites: Array
    of_atoms: Array


class SiteWatch(Watch):
    """The watch of a crystal of atoms. Without `sites`, each frame gives its own mean sites."""

    def __init__(self, phase: Phase, cell_A: Array, sites: Array | None = None) -> None:
        super().__init__(phase.atoms, False, cell_A)
        self._n_sites = len(phase.unit)
        self._layers = find_layers(phase)
        self._offsets = None if sites is None else _wrap(sites - self.sites)
        if sites is None and phase.n_atoms < _LEAST_CELLS * self._n_sites:
            self._offsets = np.zeros_like(self.sites)
        self._order_of_atoms = np.arange(phase.n_atoms)
        self._stray_fractions: list[float] = []

    def _split(self, scaled: Array) -> _Motion:
        steps = self.find_steps(scaled)
        offsets = self._offsets
        of_layers = _average_by_layer(steps if offsets is None else steps - offsets, self._layers)
        if offsets is None:
            by_cell = (steps - of_layers).reshape(-1, self._n_sites, 3)
            offsets = np.tile(np.median(by_cell, axis=0), (len(by_cell), 1))
        return _Motion(of_layers, offsets, steps - of_layers - offsets)

    def _measure(self, steps: Array, cell_A: Array) -> Array:
        """Return the lengths of scaled displacements, in ρ^(−1/3)."""
        return np.asarray(np.linalg.norm(steps @ cell_A, axis=-1) / self.spacing_A(cell_A))

    def displacements(self, scaled: Array, cell_A: Array) -> Array:
        return self.find_steps(scaled)

    def sort_atoms(self, frame: Frame) -> Integers:
        """Return the atom on each site, and count the atoms that are away from theirs."""
        order = self._order_of_atoms
        steps = self._split(frame.scaled[order]).of_atoms
        distances = self._measure(steps, frame.cell_A)
        self._stray_fractions.append(float(np.mean(distances > STRAY)))
        self.has_strays = bool(np.mean(self._stray_fractions) > _FEW)
        for kind in np.unique(frame.types[order][distances > STRAY]):
            loose = np.flatnonzero((distances > STRAY / 2) & (frame.types[order] == kind))
            scaled = frame.scaled[order[loose]]
            gaps = _wrap(scaled - (scaled - steps[loose])[:, None])
            _, nearest = linear_sum_assignment(self._measure(gaps, frame.cell_A) ** 2)
            order[loose] = order[loose[nearest]]
        return order

    def has_slid(self, scaled: Array, cell_A: Array) -> bool:
        if not self._layers:
            return False
        shifts = self._split(scaled[self._order_of_atoms]).of_layers
        has_slid = bool(self._measure(shifts, cell_A).max() > SHIFT)
        self.has_sliding_layers |= has_slid
        return has_slid

    def has_hopped(self, scaled: Array, cell_A: Array) -> bool:
        return bool(self._measure(self._split(scaled).of_atoms, cell_A).max() > STRAY)

    def of_frame(self, scaled: Array, cell_A: Array, marks: Any = None) -> Change:
        motion = self._split(scaled[self._order_of_atoms])
        on_given_sites = scaled.copy()
        on_given_sites[self._order_of_atoms] -= motion.of_layers + motion.of_sites
        return super().of_frame(on_given_sites, cell_A, marks)


def _wrap(steps: Array) -> Array:
    return np.asarray(steps - steps.round())


def _average_by_layer(steps: Array, layers: Sequence[Integers]) -> Array:
    means = np.zeros_like(steps)
    for layer in layers:
        means[layer] = steps[layer].mean(axis=0)
    return means


@lru_cache(maxsize=16)
def find_layers(phase: Phase) -> list[Integers]:
    """Return the atoms of each endless layer or chain in the box, if it has several."""
    atoms = phase.atoms
    spacing_A = (atoms.get_volume() / len(atoms)) ** (1 / 3)
    finder = NeighborList(cutoff=_BOND * spacing_A, full_list=True, n_threads=1)
    first, second, lengths_A = finder.compute(atoms.positions, atoms.cell.array, True, "ijd")
    shortest_A = np.full(len(atoms), np.inf)
    np.minimum.at(shortest_A, first, lengths_A)
    is_bond = lengths_A < _BOND * shortest_A[first]
    bonds = coo_array((lengths_A[is_bond], (first[is_bond], second[is_bond])), 2 * (len(atoms),))
    n_parts, labels = connected_components(bonds, directed=False)
    parts = [np.flatnonzero(labels == k) for k in range(n_parts)]
    # unlike a molecule, a layer has atoms on the same site of several cells
    layers = [part for part in parts if len({*part % len(phase.unit)}) < len(part)]
    return layers if len(layers) > 1 else []


def build_mean_cell(phase: Phase, blocks: Sequence[Block]) -> Atoms | None:
    """Return the cell of a crystal with the mean sites and shape of a state, if these are known."""
    given = phase.lattice
    n_cells = phase.n_atoms // max(len(phase.unit), 1)
    if "offsets" not in blocks[0] or phase.molecule or n_cells < _LEAST_CELLS:
        return None
    offsets = np.tile(np.mean([block["offsets"] for block in blocks], axis=0), (n_cells, 1))
    offsets -= _average_by_layer(offsets, find_layers(phase))
    box_A = phase.atoms.cell.array
    stretch = np.linalg.solve(box_A, np.mean([block["mean_cell_A"] for block in blocks], axis=0))
    mean = given.copy()
    mean.positions += offsets[: len(given)] @ box_A
    mean.set_cell(given.cell.array @ stretch / np.cbrt(np.linalg.det(stretch)), scale_atoms=True)
    return mean


def find_new_symmetry(phase: Phase, blocks: Sequence[Block]) -> Symmetry | None:
    """Return the space group of the mean sites of a state, if it is clearly not the given one."""
    mean = build_mean_cell(phase, blocks)
    if mean is None:
        return None
    given = phase.lattice
    tolerance_A = SHIFT * (given.get_volume() / len(given)) ** (1 / 3)
    numbers = fine, coarse = [symmetry_of(given, part * tolerance_A).number for part in (0.5, 1)]
    # The small distortion of a candidate is no flaw of its file, so it counts if it vanishes.
    if phase.table.candidate and fine != coarse:
        if (found := symmetry_of(mean, tolerance_A / 4)).number == coarse:
            return found
    for part in (0.5, 1):
        if (found := symmetry_of(mean, part * tolerance_A)).number in numbers:
            return None
    return found
