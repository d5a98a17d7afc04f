"""Signs that a run has left a molecular phase: those of its centres, and broken molecules."""

from __future__ import annotations

from typing import Any

import numpy as np
from ase import Atoms

from ....base.arrays import Array, Integers
from ....lammps.stability import BREAKS, Change, Watch
from ...system.molecules import Molecule
from ...system.phase import Phase
from ..sites import SiteWatch

_BROKEN = 1.5  # longest bond, over its length at the start
_MEMORY = 0.95  # of the mean displacement of an arm, from one row to the next
_TURNED = 0.8  # largest such displacement, over the longest arm; a proton's next bond is at 1.6


def watch_of(phase: Phase, cell_A: Array, sites: Array | None = None) -> Watch:
    """The watch of a run of any phase; see `Watch`."""
    if phase.molecule:
        return MoleculeWatch(phase, phase.molecule, cell_A, sites)
    return Watch(phase.atoms, True, cell_A) if phase.is_melt else SiteWatch(phase, cell_A, sites)


class MoleculeWatch(Watch):
    """Takes frames of all atoms, and judges order and flow by the centres of the molecules.

    In a crystal, like atoms of a molecule may change places: that is the same arrangement.
    """

    def __init__(
        self, phase: Phase, molecule: Molecule, cell_A: Array, sites: Array | None = None
    ) -> None:
        ideal = molecule.whole(phase.atoms.get_scaled_positions(wrap=False))
        centres = Atoms(scaled_positions=molecule.centres(ideal), cell=phase.atoms.cell, pbc=True)
        own = ideal if sites is None else molecule.whole(sites)
        super().__init__(centres, phase.is_melt, cell_A, molecule.centres(own))
        self._molecule, self._arms = molecule, molecule.arms(own)
        self._mean_steps = np.zeros_like(own)
        self._longest_A = _BROKEN * molecule.distances(molecule.positions_A)[: molecule.size - 1]
        self._turned_A = _TURNED * np.linalg.norm(self._arms @ cell_A, axis=2).max()

    def of_bonds(self, scaled: Array, cell_A: Array) -> Change:
        distances_A = self._molecule.distances(self._molecule.whole(scaled) @ cell_A)
        return BREAKS if (distances_A[:, : len(self._longest_A)] > self._longest_A).any() else ""

    def order_of(self, scaled: Array, cell_A: Array) -> Integers | slice:
        if self.is_melt:
            return slice(None)
        arms_A = self._molecule.arms(self._molecule.whole(scaled)) @ cell_A
        return self._molecule.order_like(arms_A, self._arms @ cell_A)

    def displacements(self, scaled: Array, cell_A: Array) -> Array:
        """The atoms must be in the order of `order_of`. A brief swing of an arm is no stray."""
        molecules = self._molecule.whole(scaled)
        of_centres = super().displacements(self._molecule.centres(molecules), cell_A)
        of_arms = self._molecule.arms(molecules) - self._arms
        self._mean_steps += (1 - _MEMORY) * (of_arms - self._mean_steps)
        farthest_A = np.linalg.norm(self._mean_steps @ cell_A, axis=2).max()
        self.has_strays |= bool(farthest_A > self._turned_A)
        return np.reshape(of_centres[:, None] + of_arms, (-1, 3))

    def of_frame(self, scaled: Array, cell_A: Array, marks: Any = None) -> Change:
        centres = self._molecule.centres(self._molecule.whole(scaled))
        return self.of_bonds(scaled, cell_A) or super().of_frame(centres, cell_A)

    def of_flow(self, travelled: Array, cell_A: Array) -> Change:
        molecules = travelled.reshape(-1, self._molecule.size, 3)
        return super().of_flow(self._molecule.centres(molecules), cell_A)
