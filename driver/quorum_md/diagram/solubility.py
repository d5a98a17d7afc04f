"""The antisites, vacancies and interstitials that the runs of a phase lack, by Henry's law."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from scipy.special import expit, xlogy

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..units import thermal_energy_eV

MOST_DISSOLVED = 0.1  # site fraction up to which the law is used
_DEFECT_ENTROPY_K = 1.0  # of the vibrations, which a static energy lacks


class Solute(NamedTuple):
    """An element on the sites of the other one, as runs with swaps have measured it."""

    element: str
    reach: float  # change of x if it took all those sites; negative for the first element
    mixing_share: float  # of the atoms that x refers to, among all
    kelvins: Array  # (m,) rising
    energies_eV: Array  # (m,) free energy of one such atom, less two errors, without ideal mixing
    failure: Reason | None = None  # why nothing is known from `failed_K` on
    failed_K: float = 0.0

    def dissolve(self, kelvin: float, slope_eV: float) -> tuple[float, float]:
        """Return the site fraction at a slope ∂g/∂x, and the fall of g − slope × x in eV."""
        if not len(self.kelvins):
            return 0.0, 0.0
        kT_eV = thermal_energy_eV(kelvin)
        energy_eV = np.interp(kelvin, self.kelvins, self.energies_eV)
        gain_eV = np.sign(self.reach) * slope_eV / self.mixing_share - energy_eV
        y = min(float(expit(gain_eV / kT_eV)), MOST_DISSOLVED)
        per_site_eV = y * gain_eV - kT_eV * (xlogy(y, y) + (1 - y) * np.log1p(-y))
        return y, float(self.mixing_share * abs(self.reach) * per_site_eV)


class Defect(NamedTuple):
    """A kind of vacancy or interstitial in a crystal of a T–x diagram."""

    element: str
    n_added: int  # −1 for a vacancy, and 1 for an interstitial
    share: float  # of its places, per atom
    stoichiometry: float  # x of the perfect crystal
    energy_eV: float  # static, if all atoms have one chemical potential; NaN if it is not known

    @staticmethod
    def make_untested_reason(phase: str) -> Reason:
        """Return the doubt on a phase whose folder has no energies of defects."""
        fact = f"the vacancies and interstitials of {phase} are not tested yet"
        advice = "resume the run, which tests them without further steps, or says why it cannot"
        return Reason(Kind.POINT_DEFECTS, fact, advice)

    def dissolve(
        self, kelvin: float, slope_eV: float, fraction: float, elements: tuple[str, ...]
    ) -> tuple[float, float]:
        """Return the change of x at a slope ∂g/∂x, and the fall of g − slope × x in eV.

        Args:
            slope_eV: without the part of the momenta.
            fraction: x of the phase without these defects.
            elements: both of the diagram.
        """
        kT_eV = thermal_energy_eV(kelvin)
        end = elements.index(self.element)
        excess = self.n_added * (end - self.stoichiometry)
        y = expit((excess * slope_eV - self.energy_eV) / kT_eV + _DEFECT_ENTROPY_K)
        if self.n_added < 0:  # antisites have taken some of its places
            y *= min((1 - end - fraction) / (1 - end - self.stoichiometry), 1)
        per_atom = self.share * min(float(y), MOST_DISSOLVED)
        return per_atom * excess, per_atom * kT_eV
