"""The part that each result of DFT has in a fit, and the errors on those that are held out."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms

from ...units import thermal_energy_eV
from ...verification.results import MOST_DISTANCE
from ..common.fitter import force_part
from .state import Fit

if TYPE_CHECKING:
    from ...models import Potential

_ENERGY_KT = 0.04  # an error of energies per atom that is good
GAIN = 0.85  # factor on the errors that makes a further round worth its while


def fits_of(
    potential: Potential, held_out: Sequence[Atoms], names: Sequence[str]
) -> dict[str, Fit]:
    """The errors of each of these phases that has held-out frames of short runs."""
    fits, kelvins = {}, [x.info["temperature_K"] for x in held_out if "temperature_K" in x.info]
    for name in names if kelvins else ():
        if own := [x for x in held_out if x.info.get("config_type") == name]:
            pairs = zip(own, potential.evaluate(own, forces=False), strict=True)
            errors_eV = [(x.get_potential_energy() - y.energy_eV) / len(x) for x, y in pairs]
            error_eV = math.sqrt(np.mean(np.square(errors_eV)))
            in_kT = error_eV / thermal_energy_eV(float(np.mean(kelvins)))
            fits[name] = Fit(force_part(own, potential), 1e3 * error_eV, in_kT)
    return fits


def excess_of(fits: Mapping[str, Fit]) -> float:
    """The largest held-out error of a round over that which is good enough."""
    ratios = (
        max(x.force_part / (GAIN * MOST_DISTANCE), x.energy_kT / _ENERGY_KT) for x in fits.values()
    )
    return max(ratios, default=math.inf)
