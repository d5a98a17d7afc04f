"""The solubility, by Henry's law, in a phase that is given at one composition."""

from __future__ import annotations

from typing import NamedTuple

import numpy as np
from scipy.special import expit, xlogy

from ..base.arrays import Array
from ..base.reasons import Reason
from ..units import thermal_energy_eV

MOST_DISSOLVED = 0.1  # site fraction up to which the law is used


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
