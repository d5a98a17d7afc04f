"""An order parameter for any crystal: atoms that have the neighbours of its sites."""

from __future__ import annotations

from pathlib import Path

import numpy as np
from ase import Atoms

from ..arrays import Array
from ..files import write_atomically
from ..neighbours import NeighborList, periodic_box
from .crystal import nearest_distance

INPUT = "crystal.dat"
_SHELL = 1.2  # longest distance of the neighbours of a site over the shortest
_SIGMA = 0.17  # width of a neighbour's place, over the shortest distance in the crystal


def sites(atoms: Atoms) -> list[Array]:
    """Vectors (n, 3) to the nearest neighbours, in Å, of each site that differs from the others."""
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
    """Write an input of PLUMED that counts the atoms with surroundings as in this perfect crystal,
    in a box with the same axes, and the files that it names."""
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
