"""The heat capacity of classical momenta: ½k for each degree of freedom that can move."""

from __future__ import annotations

import math
from typing import NamedTuple

from ..averages.timeseries import variance_of_mean
from ..base.arrays import Array

_ALLOWED_FRACTION = 0.03  # a long time step changes the mean kinetic energy by this part
_SIGMAS = 4.0
ADVICE = "print the kinetic energy of all atoms (LAMMPS: ke; i-PI: kinetic_md and positions)"


class Momenta(NamedTuple):
    """The heat capacity of the momenta in k_B per atom, and its standard error; NaN if unknown."""

    capacity_kB: float
    error_kB: float = 0.0

    def agrees_with(self, counted: Momenta, n_atoms: int) -> bool:
        """Return whether this measured value fits the one `counted` from degrees of freedom.

        The tolerance includes 1.5/`n_atoms`, as the centre of mass may or may not move.
        """
        allowed_kB = (
            _ALLOWED_FRACTION * counted.capacity_kB + _SIGMAS * self.error_kB + 1.5 / n_atoms
        )
        return abs(self.capacity_kB - counted.capacity_kB) <= allowed_kB


FREE = Momenta(1.5)
UNKNOWN = Momenta(math.nan, math.nan)


def measure_momenta(kinetic_kT: Array, n_atoms: int) -> Momenta:
    """Estimate the heat capacity of the momenta per atom by equipartition.

    Args:
        kinetic_kT: Total kinetic energy of each frame over kT, shape (n,). The first tenth is
            discarded.
    """
    settled = kinetic_kT[len(kinetic_kT) // 10 :] / n_atoms
    if len(settled) < 2 or not 0 < settled.mean() < math.inf:
        return UNKNOWN
    return Momenta(float(settled.mean()), math.sqrt(variance_of_mean(settled)))


def describe_momenta(momenta: Momenta | None) -> str:
    """Say for a note what the momenta add to a heat capacity; None assumes free atoms."""
    if momenta is None:
        return "classical momenta add 1.5 per atom, unless atoms are fixed or constrained"
    if math.isnan(momenta.capacity_kB):
        return "what the momenta add is not known, as the atoms are not free points"
    if not momenta.capacity_kB:
        return "no atom moves, so momenta add nothing"
    if momenta.error_kB:
        return f"classical momenta add {momenta.capacity_kB:.3f} ± {momenta.error_kB:.3f} per atom"
    return f"classical momenta add {momenta.capacity_kB:.4g} per atom, exactly"
