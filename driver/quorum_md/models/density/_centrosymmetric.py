"""The dipole of formal charges in the centrosymmetric crystal of which a structure is a distortion.

Inversion about c takes atom i to atom i′ in another cell: r_i + r_i′ = 2c + L_i. In a neutral cell
Σ q r is therefore ½ Σ q L, which is zero or half a quantum along each cell vector. A distortion
leaves the lattice vectors L as they are.
"""

from collections.abc import Sequence

import numpy as np
from ase import Atoms
from scipy.optimize import linear_sum_assignment

from ...arrays import Array

_MOST_CENTRES = 8  # that are tried: an atom, and the points halfway to the nearest of its element
_MOST_MISMATCH = 0.5  # rms distance of atoms from inverted ones, over (volume per atom)^⅓


def find_reference_quanta(frames: Sequence[Atoms], charges_e: Array) -> Array:
    """(n, 3) that dipole, as 0 or ½, for charges by atomic number; 0 if there is no such crystal.

    The first structure with some atoms and about some cell stands for all like it.
    """
    keys = [(x.get_chemical_formula(), *np.rint(x.cell.array).ravel(), *x.pbc) for x in frames]
    firsts = dict(zip(keys[::-1], frames[::-1], strict=True))
    quanta = {key: _find_quanta(atoms, charges_e) for key, atoms in firsts.items()}
    return np.array([quanta[key] for key in keys])


def _find_quanta(atoms: Atoms, charges_e: Array) -> Array:
    if not atoms.pbc.all():
        return np.zeros(3)
    numbers, counts = np.unique(atoms.numbers, return_counts=True)
    rarest = atoms.get_scaled_positions()[atoms.numbers == numbers[counts.argmin()]]
    nearest = np.argsort(_squares_A2(rarest - rarest[0], atoms))[:_MOST_CENTRES]
    inversions = (_invert(atoms, (rarest[0] + other) / 2) for other in rarest[nearest])
    mismatch_A, cells = min(inversions, key=lambda inversion: inversion[0])
    if mismatch_A > _MOST_MISMATCH * np.cbrt(atoms.get_volume() / len(atoms)):
        return np.zeros(3)
    return np.asarray(charges_e[atoms.numbers] @ cells / 2 % 1)


def _invert(atoms: Atoms, centre: Array) -> tuple[float, Array]:
    """The rms mismatch in Å of an inversion near a fractional point (3,), and the L (N, 3)."""
    places = atoms.get_scaled_positions() - centre
    sums = np.zeros_like(places)
    for number in np.unique(atoms.numbers):
        is_own = atoms.numbers == number
        of_pairs = places[is_own, None] + places[is_own]
        sums[is_own] = of_pairs[linear_sum_assignment(_squares_A2(of_pairs, atoms))]
    cells = np.rint(sums)
    mismatches_A = (sums - cells) @ atoms.cell.array
    return float(np.sqrt(mismatches_A.var(axis=0).sum())), cells


def _squares_A2(steps: Array, atoms: Atoms) -> Array:
    """(…) squared lengths of fractional vectors (…, 3), without whole cell vectors."""
    return np.asarray((((steps - np.rint(steps)) @ atoms.cell.array) ** 2).sum(axis=-1))
