"""An order parameter for any crystal: the count of atoms with crystal-like neighbours."""

from __future__ import annotations

from pathlib import Path

import numpy as np
from ase import Atoms

from ..base.arrays import Array
from ..base.files import write_atomically
from ..lammps.cells import nearest_distance
from ..neighbours import NeighborList, periodic_box

INPUT = "crystal.dat"
_SHELL = 1.2  # neighbours of a site lie within this multiple of its shortest distance
_SIGMA = 0.17  # Gaussian width of a neighbour's position, in nearest-neighbour distances


def sites(atoms: Atoms) -> list[Array]:
    """Return the vectors (n_neighbours, 3) in Å to the nearest neighbours of each distinct site."""
    reach_A = 2.0 * (atoms.get_volume() / len(atoms)) ** (1 / 3)
    finder = NeighborList(cutoff=reach_A, full_list=True)
    first, vectors = finder.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "iD")
    distances_A = np.linalg.norm(vectors, axis=1)
    different: dict[tuple[tuple[float, ...], ...], Array] = {}
    for i in range(len(atoms)):
        own, length_A = vectors[first == i], distances_A[first == i]
        near = own[length_A < _SHELL * length_A.min()]
        key = tuple(sorted(tuple(x) for x in np.round(near + 1e-6, 2).tolist()))
        different.setdefault(key, near)
    return list(different.values())


def write_input(atoms: Atoms, folder: Path) -> Path:
    """Write a PLUMED input that counts the atoms whose neighbours lie as in a perfect crystal.

    Args:
        atoms: the perfect crystal. The simulated box must have the same axes.
        folder: where the input and its reference files are written.

    Returns:
        The path of the input, whose count is the value "cv.morethan".
    """
    references = []
    for number, vectors_A in enumerate(sites(atoms), 1):
        name = f"site-{number}.pdb"
        rows = [
            f"ATOM  {k:5d}  X   UNK     1    {x:8.3f}{y:8.3f}{z:8.3f}  1.00  1.00\n"
            for k, (x, y, z) in enumerate(vectors_A, 1)
        ]
        write_atomically(folder / name, "".join([*rows, "END\n"]))
        references.append(f"REFERENCE_{number}={name}")
    sigma_A = _SIGMA * nearest_distance(atoms)
    path = folder / INPUT
    write_atomically(
        path,
        "# atoms with the surroundings of the crystal: about 1 in it and 0 in the melt\n"
        "UNITS LENGTH=A ENERGY=eV\n"
        f"cv: ENVIRONMENTSIMILARITY SPECIES=@mdatoms CRYSTAL_STRUCTURE=CUSTOM "
        f"{' '.join(references)} SIGMA={sigma_A:.4f} "
        "MORE_THAN={RATIONAL R_0=0.5 NN=12 MM=24}\n",
    )
    return path
