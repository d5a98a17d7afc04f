"""Detect holes of a potential, in which the energy falls as atoms approach each other.

The test uses the repulsion of screened nuclei, as in `pair_style zbl`. It is below 20 eV for the
shortest chemical bonds, and needs no radii, which fail for hydrogen and at high pressure.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers, chemical_symbols
from numpy.typing import ArrayLike

from ..base.arrays import Array, Integers
from ..errors import QuorumError
from ..neighbours import NeighborList
from ..units import COULOMB_EV_A, EV_A3_GPA

HALT = "quorum_collapse"  # the ID of the fix that ends a run at the limits of the volume
AGAINST_HOLES = "give the potential a repulsive core, or fit it to hot and compressed structures"
GUARD_STEPS = 100  # between two checks of a run for overlapping atoms
_SCREENING = ((0.18175, 3.19980), (0.50986, 0.94229), (0.28022, 0.40290), (0.02817, 0.20162))
_DISTANCES_A = np.geomspace(0.02, 3.0, 500)
_PACKED_EV = 100.0  # largest repulsion of an atom by 12 neighbours at zero pressure; osmium has 22
_PER_WORK = 3.0  # its rise with PV per atom, of which the virial theorem gives about 1
_LEAST_SHRINKAGE = 3.0  # of a collapse, as a model system may have any scale of length
_MOST_GROWTH = 1000.0  # of the volume, as the heat from a hole blows up a box
_PAIR_EV = 30.0  # least repulsion of two nuclei in a hole
_PAIR_SPACINGS = 0.65  # their largest distance, in ρ^(−1/3)
_PULL_EV_A = 1.0  # their least attraction, as soft or decoupled atoms may overlap without harm
_MOST_FORCE_EV_A = 1e4


class CollapseError(QuorumError):
    """Atoms have fallen into a hole of their potential."""

    def __init__(self, finding: str) -> None:
        """Build the message from the symptom `finding`, such as "the forces diverge"."""
        super().__init__(f"{finding}, which suggests a hole in the potential")


def _compute_repulsion_eV(first: ArrayLike, second: ArrayLike, distances_A: Array) -> Array:
    """Return the ZBL repulsion of two nuclei with the atomic numbers `first` and `second`."""
    reduced = distances_A * (np.power(first, 0.23) + np.power(second, 0.23)) / 0.4685
    screening = sum(weight * np.exp(-rate * reduced) for weight, rate in _SCREENING)
    return np.asarray(COULOMB_EV_A * np.multiply(first, second) * screening / distances_A)


def _find_overlaps(atoms: Atoms) -> tuple[Integers, Array, Array]:
    """Find the pairs of atoms that are closer than in any chemical bond.

    These are much closer than the mean spacing, and their ZBL repulsion exceeds `_PAIR_EV`.

    Returns:
        Their indices (n, 2), vectors (n, 3) and distances (n,) in Å; n is 0 if there are none.
    """
    reach_A = _PAIR_SPACINGS * np.cbrt(atoms.get_volume() / len(atoms))
    finder = NeighborList(cutoff=reach_A, full_list=False, n_threads=1)
    pairs, vectors_A, distances_A = finder.compute(atoms.positions, atoms.cell.array, True, "PDd")
    distances_A = np.maximum(distances_A, _DISTANCES_A[0])
    first, second = atoms.numbers[pairs.T]
    is_close = _compute_repulsion_eV(first, second, distances_A) > _PAIR_EV
    return pairs[is_close], vectors_A[is_close], distances_A[is_close]


def has_overlap(atoms: Atoms) -> bool:
    """Return whether two atoms are closer than in any chemical bond."""
    return bool(len(_find_overlaps(atoms)[0]))


def check_forces(forces_eV_A: Array) -> None:
    """Raise `CollapseError` if the last forces (N, 3) of a failed run are huge or not finite."""
    if not np.abs(forces_eV_A).max(initial=0.0) < _MOST_FORCE_EV_A:
        raise CollapseError("the forces diverge")


class CollapseGuard:
    """Detects the collapse or explosion of one box, given its atoms and initial volume.

    Attributes:
        least_volume_A3: the volume below which the box has collapsed.
    """

    def __init__(self, symbols: Sequence[str], volume_A3: float, pressure_GPa: float) -> None:
        numbers, counts = np.unique([atomic_numbers[x] for x in symbols], return_counts=True)
        shares = counts / len(symbols)
        pairs_eV = _compute_repulsion_eV(numbers[:, None], numbers, _DISTANCES_A[:, None, None])
        volumes_A3 = _DISTANCES_A**3 / 2**0.5
        allowed_eV = _PACKED_EV + _PER_WORK * max(pressure_GPa, 0) / EV_A3_GPA * volumes_A3
        packed_A3 = volumes_A3[np.argmax(12 * pairs_eV @ shares @ shares < allowed_eV)]
        self.least_volume_A3 = float(min(len(symbols) * packed_A3, volume_A3 / _LEAST_SHRINKAGE))
        self._most_volume_A3 = float(_MOST_GROWTH * volume_A3)
        self._n_atoms = len(symbols)

    def list_halt_commands(self, n_steps: int, action: str = "continue") -> list[str]:
        """Return commands that end a run at the limits of the volume, where it would stall.

        Args:
            n_steps: Interval of the test. In a run with `pre no`, LAMMPS then evaluates all
                energies and members, so choose steps that are recorded anyway.
            action: Value of the keyword `error` of fix halt.
        """
        return [
            f"variable {HALT} equal (vol<{self.least_volume_A3!r})||(vol>{self._most_volume_A3!r})",
            f"fix {HALT} all halt {n_steps} v_{HALT} > 0.5 error {action}",
        ]

    def check_volume(self, volume_A3: float) -> None:
        """Raise `CollapseError` if the box has collapsed or exploded."""
        if not volume_A3 <= self._most_volume_A3:
            raise CollapseError("the box explodes")
        if volume_A3 < self.least_volume_A3:
            least_A3 = self.least_volume_A3 / self._n_atoms
            raise CollapseError(f"the volume falls below {least_A3:.2g} Å³ per atom")

    def check(self, atoms: Atoms, forces_eV_A: Array, atoms_per_molecule: int = 1) -> None:
        """Raise `CollapseError` as `check_volume` does, or if overlapping atoms attract.

        Args:
            forces_eV_A: Forces (N, 3) on the atoms.
            atoms_per_molecule: Number of consecutive atoms that form a molecule. Pairs within a
                molecule are exempt, as a model may have very short bonds.
        """
        self.check_volume(atoms.get_volume())
        pairs, vectors_A, distances_A = _find_overlaps(atoms)
        first, second = pairs.T
        relative_eV_A = (forces_eV_A[first] - forces_eV_A[second]) / 2
        has_fallen = (relative_eV_A * vectors_A).sum(axis=1) / distances_A > _PULL_EV_A
        has_fallen &= first // atoms_per_molecule != second // atoms_per_molecule
        if has_fallen.any():
            place = has_fallen.argmax()
            names = " and ".join(chemical_symbols[z] for z in atoms.numbers[pairs[place]])
            raise CollapseError(f"{names} attract each other at {distances_A[place]:.2g} Å")
