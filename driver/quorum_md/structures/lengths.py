"""Check of the unit of lengths: distances of nearest neighbours against the sizes of the atoms."""

from collections.abc import Sequence

import numpy as np
from ase import Atoms
from ase.data import covalent_radii

from ..base.arrays import Array
from ..neighbours import NeighborList, periodic_box

# Usual distance of nearest neighbours in sums of covalent radii. It is 0.8 to 1.3 in molecules and
# condensed matter, and so below 0.69 or above 1.5 if Å and bohr are mixed up.
CLOSE, FAR = 0.65, 1.55
COLLAPSED = 0.25  # as with lengths in nm
MOST_GROWTH = 1.6  # factor on the volume beyond which condensed matter has boiled, or collapsed
_N_STRUCTURES, _REACHES_A = 12, (0.6, 3.5, 8.0)
_CRYSTAL_A3 = 250.0  # a smaller cell with one or two atoms is of a crystal
_OF_HYDROGEN = 1.39  # factor on its radius as an element: 0.74 Å in molecules, to 1.3 Å as a metal
_NOBLE_GASES = (2, 10, 18, 36, 54, 86)  # their covalent radii say nothing of their distances


def nearest(atoms: Atoms) -> tuple[Array, Array]:
    """Distances of the atoms from their nearest neighbours, in Å and in sums of covalent radii.

    Some atoms that are far from all others may be left out.
    """
    for reach_A in _REACHES_A:  # with lengths in nm, the last would find millions of neighbours
        neighbours = NeighborList(cutoff=reach_A, full_list=True, n_threads=1)
        i, j, d = neighbours.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijd")
        if len(np.unique(i)) > 0.9 * len(atoms):
            break
    order = np.argsort(d, kind="stable")
    first = order[np.unique(i[order], return_index=True)[1]]
    radii_A = covalent_radii[atoms.numbers]
    return d[first], d[first] / (radii_A[i[first]] + radii_A[j[first]])


def usual_distance(frames: Sequence[Atoms]) -> float:
    """Median distance of nearest neighbours in sums of covalent radii; 1 if no structure tells.

    Dimers do not count, as data have them at any distance.
    """
    telling = [
        atoms
        for atoms in frames
        if (len(atoms) > 2 or atoms.pbc.all() and atoms.cell.volume < _CRYSTAL_A3)
        and np.isfinite(np.vstack([atoms.positions, atoms.cell.array])).all()
        and (not atoms.pbc.any() or atoms.cell.volume > 1e-3)
        and not np.isin(atoms.numbers, _NOBLE_GASES).all()
    ]
    ratios = [
        nearest(atoms)[1] / (_OF_HYDROGEN if (atoms.numbers == 1).all() else 1.0)
        for atoms in telling[:: 1 + len(telling) // _N_STRUCTURES]
    ]
    medians = [np.median(ratio) for ratio in ratios if ratio.any()]
    return float(np.median(medians)) if medians else 1.0


def length_mistake(distance: float) -> str:
    """Message for a `usual_distance` that suggests another unit of lengths; "" if it does not."""
    if CLOSE < distance < FAR:
        return ""
    found = f"nearest neighbours are {distance:.2g} covalent distances apart, expected about 1"
    if COLLAPSED < distance <= CLOSE:
        return f"{found}; see that lengths were not converted from bohr twice"
    unit = "bohr" if distance > 1 else "nm"
    return f"{found}; if lengths are in {unit}, state length_unit={unit} in the file"
