"""The noise that single precision gives to energies with large atomic references.

A total of 10⁶ eV comes in steps of 0.06 eV, and Metropolis decisions take that noise for heat.
`lammps_plugin/src/model/rounding.h` has the same rule for LAMMPS.
"""

import numpy as np

from .arrays import Array
from .reasons import Kind, Reason

MOST_ROUNDING_KT = 0.2  # of a difference of energies; a Metropolis chain then seems 4 % hotter
_ATOMS_OF_SWAP = 64  # a swap changes the energies of about so many; those of the others cancel


def measure_rounding_eV(energies_eV: Array) -> float:
    """Return the noise of a difference of energies, from those of the atoms (N,) or the total (1,).

    A number that single precision holds exactly was computed in it.
    """
    with np.errstate(over="ignore", invalid="ignore"):
        single_eV = energies_eV.astype(np.float32)
        spacings_eV = np.where(single_eV == energies_eV, np.spacing(single_eV), 0.0).astype(float)
    return float(np.sqrt(min(len(energies_eV), _ATOMS_OF_SWAP) * np.mean(spacings_eV**2) / 6))


def judge_rounding(rounding_eV: float, kT_eV: float) -> Reason | None:
    """Return the reason against Monte Carlo decisions by energies with some noise, or None."""
    if not rounding_eV > MOST_ROUNDING_KT * kT_eV:
        return None
    fact = (
        f"single precision rounds differences of the energy by {rounding_eV:.2g} eV "
        f"({rounding_eV / kT_eV:.2g} kT; limit {MOST_ROUNDING_KT:g}), which spoils swaps and "
        "exchanges"
    )
    advice = "run the model in float64, or take the energies of free atoms out of it"
    return Reason(Kind.WRONG_ENSEMBLE, fact, advice, "invalid")
