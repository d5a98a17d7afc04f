"""The antisites that swaps make in a phase whose elements have sites of their own."""

from __future__ import annotations

import numpy as np
from scipy.special import logit

from ....base.arrays import Array, Integers
from ....lammps.stability import Change, judge_order
from ....structures.symmetry import find_equivalent_sites
from ....units import thermal_energy_eV
from ...system.grid import State
from ..box import Box
from .swaps import KAPPA_KT, changes_eV

_N_CHANGED = 8  # atoms whose element is changed on trial, in each direction
_MOST_STEP_KT = 2.0  # of μ, for the ideal mixing of the antisites
_WIDTHS_IN_EXCESS = 8.0  # the excess, in standard deviations of x that the constraint allows


class Occupancies:
    """Counts the atoms of the second element on the sites of the first, and on its own.

    A pure element has only one of these sublattices.
    """

    def __init__(self, box: Box, state: State) -> None:
        phase = box.context.store.phase
        self.box = box
        self._kT_eV = thermal_energy_eV(state.temperature_K)
        self._types = box.context.types_of(phase.axis).tolist()
        self._sites = [np.flatnonzero(phase.atoms.symbols == element) for element in phase.axis]
        self._stoichiometry = phase.stoichiometry
        self._excess = state.fraction - phase.stoichiometry
        self.is_compound = all(map(len, self._sites)) and not phase.is_melt
        if self.is_compound:
            self._kinds = np.resize(find_equivalent_sites(phase.unit), phase.n_atoms)
        self.loss_eV = 0.0  # half the energy that `guess_mu_eV` has lost there and back

    def count(self, types: Integers) -> Array:
        """Return (2,) the fraction of the second element on each sublattice."""
        return np.array(
            [np.sum(types[sites] == self._types[1]) / max(len(sites), 1) for sites in self._sites]
        )

    def judge(self, types: Integers) -> Change:
        """Return the change of a compound whose sublattices have become alike."""
        sites = np.concatenate(self._sites)
        is_own_site = np.isin(sites, self._sites[1])
        return judge_order(is_own_site, types[sites] == self._types[1]) if self.is_compound else ""

    def split_marks(self, marks: Array) -> Array:
        """Return `Swaps.marks` for each kind of site, so that the crystal's order is no pattern."""
        if not self.is_compound:
            return marks
        kinds = np.unique(self._kinds[np.concatenate(self._sites)])
        return np.array([np.where(self._kinds == kind, marks[1], np.nan) for kind in kinds])

    def guess_mu_eV(self) -> Array:
        """Return μ for the target, from the energies of making and of removing single antisites."""
        side = int(self._excess < 0)
        host, guest = self._types[side], self._types[1 - side]
        there_eV, back_eV = (
            changes_eV(self.box, *pair, _N_CHANGED, self._sites[side])
            for pair in ((host, guest), (guest, host))
        )
        if not self._excess:  # halfway between the two kinds
            back_eV = changes_eV(self.box, guest, host, _N_CHANGED, self._sites[1])
        self.loss_eV = float(there_eV.mean() + back_eV.mean()) / 2
        mu_eV = np.sign(0.5 - side) * (there_eV.mean() - self.loss_eV)
        return np.array([0.0, mu_eV + self._compute_ideal_eV(self._excess)])

    def list_kappas_kT(self) -> list[float]:
        """Return the κ with which μ is tuned in turn. The last one stays.

        The guess of μ may be 10 kT off, and so many antisites would destroy the order. With the
        first κ, each kT adds only one. The last one keeps a small excess from gathering more.
        """
        n_atoms = sum(map(len, self._sites))
        first_kT = max(n_atoms / 2, KAPPA_KT)
        last_kT = (_WIDTHS_IN_EXCESS / self._excess) ** 2 / (2 * n_atoms) if self._excess else 0.0
        return sorted({first_kT, float(np.clip(last_kT, KAPPA_KT, first_kT))}, reverse=True)

    def _compute_ideal_eV(self, excess: float) -> float:
        """Return the part of μ that is due to the ideal mixing of these antisites alone."""
        sites = 1 - self._stoichiometry if excess > 0 else self._stoichiometry
        y = min(abs(excess) / sites, 0.9)
        return float(np.sign(excess) * self._kT_eV * logit(y)) if excess else 0.0

    def find_step_eV(self, fraction: float) -> Array:
        """Return the change of μ that ideal antisites need to come from this x to the target."""
        part = (fraction - self._stoichiometry) / self._excess if self._excess else 1.0
        step_kT = -np.log(max(part, np.exp(-_MOST_STEP_KT)))
        return np.array([0.0, np.sign(self._excess) * self._kT_eV * step_kT])

    @property
    def tolerance(self) -> float:
        """The distance from the target in x that still leaves enough antisites."""
        return 0.4 * abs(self._excess) or 1.0
