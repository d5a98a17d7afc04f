"""The part that each result of DFT has in a fit, and the errors on those that are held out."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms

from ..._active_learning.labels import is_held_out
from ...units import thermal_energy_eV
from ..sampling.cells import COLLIDING, HALTED, MIXED
from ..state import Fit, Round

if TYPE_CHECKING:
    from ...models import Potential

_FORCE_PART, _ENERGY_KT = 0.15, 0.04  # errors of forces, and of energies per atom, that are good
_NEIGHBOURS, _LONGER = 40, 1.2  # within a longer cutoff; its least factor on the former one
GAIN = 0.85  # factor on the errors that makes a further round worth its while
_OVERFITTED = 1.4  # held-out over fitted force error
_WEIGHTS = {MIXED: 0.02, HALTED: 0.3, COLLIDING: 0.5}


def weighted(atoms: Atoms) -> Atoms:
    """A result with its weight in a fit. Those far from any phase need only be about right."""
    kind = atoms.info.get("config_type", "")
    if not (weight := next((x for end, x in _WEIGHTS.items() if kind.endswith(end)), 0.0)):
        return atoms
    copy = atoms.copy()
    copy.calc, copy.info["config_weight"] = atoms.calc, weight
    return copy


def judges(atoms: Atoms, number: int) -> bool:
    """True if a result is held out of the fit of a round.

    Frames that the first committee has made judge only the second. They are far from any phase
    where it was wrong, and so teach most.
    """
    return is_held_out(atoms) and (atoms.info.get("round") != 2 or number == 2)


def force_part(frames: Sequence[Atoms], potential: Potential) -> float:
    """The rms error of the forces in some results, over their size."""
    pairs = zip(frames, potential.evaluate(frames), strict=True)
    missed = sum(np.sum((x.get_forces() - y.forces_eV_A) ** 2) for x, y in pairs)
    return math.sqrt(missed / sum(np.sum(x.get_forces() ** 2) for x in frames))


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


def measure_worst_force_error(
    potential: Potential, frames: Sequence[Atoms], names: Sequence[str]
) -> float:
    """Return the largest relative force error among these phases, in frames of their runs."""
    return max((x.force_part for x in fits_of(potential, frames, names).values()), default=0.0)


def is_overfitted(
    potential: Potential, training: Sequence[Atoms], held_out: Sequence[Atoms], names: Sequence[str]
) -> bool:
    """Return whether the held-out forces are not good enough, and far worse than fitted ones."""
    error = measure_worst_force_error(potential, held_out, names)
    return error > _FORCE_PART and error > _OVERFITTED * measure_worst_force_error(
        potential, training, names
    )


def predict_lasting_force_error(
    fits: Mapping[str, Fit], before: Round, least_ratio: float = 1.0
) -> float:
    """Return the force error that a verification should find; 0 if more data may still lower it.

    Its frames may be harder than the held-out ones: by the ratio that the round `before` has
    measured, and at least by `least_ratio`.
    """
    name = max(fits, key=lambda x: fits[x].force_part, default="")
    if name not in before.fits:
        return 0.0
    former = max(x.force_part for x in before.fits.values())
    if fits[name].force_part <= GAIN * former:
        return 0.0
    return fits[name].force_part * max(least_ratio, before.force_error / former)


def find_radius_A(n_neighbours: int, volume_per_atom_A3: float) -> float:
    """Return the radius of a sphere that contains so many atoms."""
    return float(round((3 * n_neighbours * volume_per_atom_A3 / (4 * math.pi)) ** (1 / 3), 1))


def longer_cutoff_A(cutoff_A: float, volume_per_atom_A3: float) -> float:
    """A cutoff that holds some 40 neighbours, if `cutoff_A` holds far fewer; else 0."""
    longer_A = find_radius_A(_NEIGHBOURS, volume_per_atom_A3)
    return longer_A if longer_A > _LONGER * cutoff_A else 0.0


def excess_of(fits: Mapping[str, Fit]) -> float:
    """The largest held-out error of a round over that which is good enough."""
    ratios = (max(x.force_part / _FORCE_PART, x.energy_kT / _ENERGY_KT) for x in fits.values())
    return max(ratios, default=math.inf)
