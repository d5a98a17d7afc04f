"""Join molecules that the borders of a periodic cell have cut."""

import numpy as np
from ase import Atoms
from ase.data import covalent_radii

from ..base.arrays import Array, Integers
from ..neighbours import NeighborList

_BOND, _BOND_OF_HYDROGEN = 1.2, 1.6  # longest bonds, in sums of covalent radii
NEUTRAL_E = 1e-3  # a smaller charge is the rounding of a file


def whole_molecules(atoms: Atoms, charges_e: Array) -> Array | None:
    """Positions (N, 3) with every molecule in one piece, so that Σ q r does not depend on wrapping.

    A hydrogen atom belongs to its nearest atom. If that leaves ions, it joins all atoms that share
    it: a proton may be beyond the middle of a hydrogen bond for a moment. The result is None if the
    structure is periodic and still has ions, or an endless network of bonds.
    """
    if not atoms.pbc.any() or not charges_e.any():
        return np.array(atoms.positions)
    radii_A, is_hydrogen = covalent_radii[atoms.numbers], atoms.numbers == 1
    longest_A = radii_A.max() + covalent_radii[1]
    cutoff_A = max(2 * _BOND * radii_A.max(), _BOND_OF_HYDROGEN * longest_A)
    finder = NeighborList(cutoff=cutoff_A, full_list=True, n_threads=1)
    *pairs, d = finder.compute(atoms.positions, atoms.cell.array, atoms.pbc, "ijSd")
    i, j, shifts = (x.astype(np.int64) for x in pairs)
    lengths = d / (radii_A[i] + radii_A[j])
    others = np.flatnonzero(~is_hydrogen[i] & ~is_hydrogen[j] & (lengths < _BOND))
    near = np.flatnonzero(is_hydrogen[i] & (lengths < _BOND_OF_HYDROGEN))
    near = near[np.argsort(d[near])]
    for of_hydrogen in (near[np.unique(i[near], return_index=True)[1]], near):
        bonds = np.concatenate([of_hydrogen, others])
        if (images := _images(i[bonds], j[bonds], shifts[bonds], charges_e)) is not None:
            return np.asarray(atoms.positions + images @ atoms.cell.array)
    return None


def _images(i: Integers, j: Integers, shifts: Integers, charges_e: Array) -> Integers | None:
    """Cells (N, 3) of the atoms in which all bonds hold, given the cell (m, 3) of each j as i sees
    it. None if there are no such cells, or if a molecule is charged."""
    from scipy.sparse import coo_array
    from scipy.sparse.csgraph import connected_components

    n_atoms = len(charges_e)
    graph = coo_array((np.ones(len(i)), (i, j)), shape=(n_atoms, n_atoms))
    molecule = connected_components(graph, directed=False)[1]
    if np.abs(np.bincount(molecule, charges_e)).max() > NEUTRAL_E:
        return None
    i, j, shifts = np.concatenate([i, j]), np.concatenate([j, i]), np.concatenate([shifts, -shifts])
    images, placed = np.zeros((n_atoms, 3), dtype=np.int64), np.zeros(n_atoms, dtype=bool)
    placed[np.unique(molecule, return_index=True)[1]] = True
    while (onward := placed[i] & ~placed[j]).any():
        images[j[onward]] = images[i[onward]] + shifts[onward]
        placed[j[onward]] = True
    return None if (images[j] != images[i] + shifts).any() else images
