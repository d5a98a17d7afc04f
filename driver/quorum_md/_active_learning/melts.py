"""Melts that need no potential: random packings of soft spheres.

Each pair of elements keeps about the distance that it has in a crystal. So like ions stay apart,
which a model that knows only crystals cannot tell, and the energies are near those of a real melt.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from itertools import product

import numpy as np
from ase import Atoms
from ase.data import covalent_radii
from numpy.random import Generator
from scipy.optimize import minimize

from ..arrays import Array
from ..neighbours import NeighborList, periodic_box
from .cells import scaled

Distances = Mapping[tuple[int, int], float]  # in Å, by the atomic numbers of a pair in any order
_VOLUMES = 0.95, 1.45  # of the melts, over that of the crystal: silicon shrinks, and salts swell
_DIAMETERS = 0.8, 1.0  # of the spheres, over the distances in the crystal
_MOST_DISTANCE_RATIO = 1.45  # distance of a pair that the spheres keep at most, over the shortest of any pair
_RATTLES = 0.02, 0.05  # thermal displacements along each axis, over that shortest distance
_LIKENESS = 0.5, 1.2  # 1 gives all pairs the shortest distance, and more brings like ions closer
_ORDERED = 1.25  # ratio of two distances in a crystal from which its melt has chemical order
_N_COLLISIONS, _COLLIDING = 2, (0.78, 1.0)  # of each element; their distance over that of a bond
_MOST_STEPS = 150


def neighbour_distances_A(crystal: Atoms) -> Distances:
    """The shortest distance of each pair of elements in a crystal."""
    reach_A = 3 * (crystal.get_volume() / len(crystal)) ** (1 / 3)
    first, second, lengths_A = NeighborList(cutoff=reach_A, full_list=True).compute(
        crystal.positions, periodic_box(crystal), crystal.pbc, "ijd"
    )
    numbers = crystal.numbers[first], crystal.numbers[second]
    return {
        (a, b): float(lengths_A[(numbers[0] == a) & (numbers[1] == b)].min(initial=reach_A))
        for a, b in product(np.unique(crystal.numbers).tolist(), repeat=2)
    }


def packed_melts(
    cells: Sequence[Atoms], distances_A: Sequence[Distances], rng: Generator
) -> list[Atoms]:
    """A melt of the atoms of each cell. Their volumes span the range that a melt may have."""
    volumes = rng.permutation(np.linspace(*_VOLUMES, len(cells)))
    rattles = rng.permutation(np.linspace(*_RATTLES, len(cells)))
    return [
        pack_melt(scaled(cell, volume ** (1 / 3)), own, rattle, rng)
        for cell, own, volume, rattle in zip(cells, distances_A, volumes, rattles, strict=True)
    ]


def mixed_melts(cells: Sequence[Atoms], distances_A: Distances, rng: Generator) -> list[Atoms]:
    """Packings in which like ions touch too, as they do in the reference fluid of a free energy.

    The spheres go from nearly their own sizes in the first to one size in the last.
    """
    shortest_A, melts = min(distances_A.values()), []
    for cell, part in zip(cells, np.linspace(*_LIKENESS, len(cells)), strict=True):
        kept_A = {pair: min(x, _MOST_DISTANCE_RATIO * shortest_A) for pair, x in distances_A.items()}
        own_A = {pair: x + part * (shortest_A - x) for pair, x in kept_A.items()}
        swollen = scaled(cell, rng.uniform(1.1, _VOLUMES[1]) ** (1 / 3))
        melts.append(pack_melt(swollen, own_A, rng.uniform(*_RATTLES), rng))
    return melts


def with_collisions(atoms: Atoms, distances_A: Distances, rng: Generator) -> Atoms:
    """A copy in which the closest pairs of each element are pushed into their repulsion.

    Two anions can bind, as in Br₂. A model that has not seen the wall behind that bond lets them
    fall into each other.
    """
    atoms = atoms.copy()
    for number in np.unique(atoms.numbers):
        own = np.flatnonzero(atoms.numbers == number)
        contact_A = min(2 * covalent_radii[number], *distances_A.values())
        apart_A = atoms[own].get_all_distances(mic=True) + np.diag([np.inf] * len(own))
        for _ in range(min(_N_COLLISIONS, len(own) // 2)):
            pair = [*np.unravel_index(apart_A.argmin(), apart_A.shape)]
            wanted_A = min(rng.uniform(*_COLLIDING) * contact_A, apart_A.min())
            atoms.set_distance(*own[pair], wanted_A, mic=True)
            apart_A[pair] = apart_A[:, pair] = np.inf
    atoms.wrap()
    return atoms


def has_order(distances_A: Distances) -> bool:
    """True if some pairs of elements stay much further apart than others."""
    return max(distances_A.values()) > _ORDERED * min(distances_A.values())


def pack_melt(atoms: Atoms, distances_A: Distances, rattle: float, rng: Generator) -> Atoms:
    """The atoms at random places, from which they have pushed each other apart."""
    contact_A = np.array([[distances_A[a, b] for a in atoms.numbers] for b in atoms.numbers])
    shortest_A = contact_A.min()
    contact_A = np.minimum(contact_A, _MOST_DISTANCE_RATIO * shortest_A) * rng.uniform(*_DIAMETERS)
    finder, box = NeighborList(cutoff=contact_A.max(), full_list=True), periodic_box(atoms)

    def overlap(flat_A: Array) -> tuple[float, Array]:
        first, second, lengths_A, vectors_A = finder.compute(
            flat_A.reshape(-1, 3), box, atoms.pbc, "ijdD"
        )
        excess = np.maximum(contact_A[first, second] / lengths_A - 1, 0)
        slopes = excess * contact_A[first, second] / lengths_A**3
        gradient = np.zeros((len(atoms), 3))
        np.add.at(gradient, first, slopes[:, None] * vectors_A)
        return float(excess @ excess) / 4, gradient.ravel()

    start_A = rng.random((len(atoms), 3)) @ atoms.cell.array
    options = {"maxiter": _MOST_STEPS}
    found = minimize(overlap, start_A.ravel(), method="L-BFGS-B", jac=True, options=options)
    atoms.positions = found.x.reshape(-1, 3) + rng.normal(0, rattle * shortest_A, start_A.shape)
    atoms.wrap()
    return atoms
