"""Small cells and melts, to which a first committee or a surrogate is fitted."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import product

import numpy as np
from ase import Atoms
from ase.build import make_supercell
from ase.data import covalent_radii
from ase.geometry import minkowski_reduce
from numpy.random import Generator
from numpy.typing import NDArray
from scipy.optimize import minimize

from ...base.arrays import Array
from ...neighbours import NeighborList, periodic_box
from ...phases.system.phase import Phase
from ...structures.supercells import nearly_cubic
from ...verification.cells import shuffled
from ...verification.phase_cells import Start, filled

# --------------------------------------------------------------------------------------------------
# Structures for the first fit: cells of many shapes, strained and with displaced atoms.

_MOST_SHAPES = 16
_MOST_EDGE_RATIO = (
    2.0  # longest over shortest edge: atoms of thinner cells move in step with their images
)
STRAINS = (-0.03, -0.02, -0.01, 0.0, 0.01, 0.02, 0.03)  # of lengths, in perfect crystals
_STRAIN = 0.02  # standard deviation of the strains of disordered cells
_DISPLACEMENTS = (0.01, 0.04)  # of atoms in disordered cells, over the distance of neighbours
MELT_STRAINS = (-0.1, 0.17)  # range of strains of melts: nobody knows their density at first


def _hermite(n: int) -> Iterator[NDArray[np.int64]]:
    """Matrices of all superlattices with n times the volume, in Hermite normal form."""
    for a in range(1, n + 1):
        for b in range(1, n // a + 1):
            if n % (a * b) == 0:
                c = n // (a * b)
                for x, y, z in np.ndindex(b, c, c):
                    yield np.array([[a, x, y], [0, b, z], [0, 0, c]])


def small_cells(cell: Atoms, n_atoms: int) -> list[Atoms]:
    """Compact supercells of different shapes with at most `n_atoms` atoms, the nearest to a cube
    first."""
    shapes: dict[tuple[float, ...], tuple[float, NDArray[np.int64]]] = {}
    for matrix in _hermite(max(1, n_atoms // len(cell))):
        reduced, steps = minkowski_reduce(matrix @ cell.cell.array)
        lengths = np.linalg.norm(reduced, axis=1)
        gram = reduced @ reduced.T  # the same for rotated copies, but for signs
        key = tuple(np.round(np.sort(np.abs(gram).ravel()), 3))
        shapes.setdefault(key, (float(lengths.max() / lengths.min()), steps @ matrix))
    chosen = sorted(shapes.values(), key=lambda shape: shape[0])
    most = max(_MOST_EDGE_RATIO, chosen[0][0])
    chosen = [shape for shape in chosen if shape[0] <= most][:_MOST_SHAPES]
    cells = []
    for _, matrix in chosen:
        flip = -1 if np.linalg.det(matrix) < 0 else 1
        cells.append(make_supercell(cell, flip * matrix))
    return cells


def large_cell(cell: Atoms, n_atoms: int) -> Atoms:
    """The supercell with at least `n_atoms` atoms that is nearly a cube."""
    return nearly_cubic(cell, n_atoms)


def k_points(cell: Atoms, mesh: Sequence[int], supercell: Atoms) -> Array | None:
    """The k-points of a supercell (n, 3), in units of its reciprocal vectors, that are those of a
    mesh of the cell; None if no supercell of this shape has the same ones.

    Total energies of both then agree to rounding, however coarse the mesh. It has the point Γ: all
    other meshes of fcc and hexagonal crystals lack their symmetry, which the potential has.
    """
    matrix = np.round(supercell.cell.array @ np.linalg.inv(cell.cell.array))
    points = np.array([*np.ndindex(*mesh)]) / mesh
    folded = np.unique(np.round(points @ matrix.T % 1, 9) % 1, axis=0)
    if len(folded) * round(abs(np.linalg.det(matrix))) != len(points):
        return None
    return folded - np.round(folded - 1e-6)


def deformed(atoms: Atoms, strain: Array) -> Atoms:
    """A copy whose cell and positions are multiplied by 1 + strain (3, 3)."""
    copy = atoms.copy()
    copy.set_cell(atoms.cell.array @ (np.eye(3) + strain), scale_atoms=True)
    return copy


def scaled(atoms: Atoms, factor: float) -> Atoms:
    """A copy whose lengths are multiplied by a factor."""
    return deformed(atoms, (factor - 1) * np.eye(3))


def near_structures(cell: Atoms, n_wanted: int, rng: np.random.Generator) -> list[Atoms]:
    """A cell with atoms that are displaced step by step: energies and forces tell each other."""
    spacing_A = (cell.get_volume() / len(cell)) ** (1 / 3)
    steps = rng.normal(0, _DISPLACEMENTS[0] * spacing_A, (n_wanted, len(cell), 3))
    structures = [cell.copy() for _ in range(n_wanted)]
    for atoms, moved in zip(structures, np.cumsum(steps, axis=0), strict=True):
        atoms.positions += moved
    return structures


def disordered(
    cells: list[Atoms], n_wanted: int, rng: np.random.Generator, reach: float = 1.0
) -> list[Atoms]:
    """Strained cells of all shapes, with displaced atoms; `reach` multiplies the displacements."""
    structures = []
    for k in range(n_wanted):
        cell = cells[k % len(cells)]
        noise = rng.normal(0, _STRAIN, (3, 3))
        atoms = deformed(cell, (noise + noise.T) / 2)
        spacing_A = reach * (atoms.get_volume() / len(atoms)) ** (1 / 3)
        atoms.positions += rng.normal(0, rng.uniform(*_DISPLACEMENTS) * spacing_A, (len(atoms), 3))
        structures.append(atoms)
    return structures


# --------------------------------------------------------------------------------------------------
# Melts that need no potential: random packings of soft spheres.
#
# Each pair of elements keeps about the distance that it has in a crystal. So like ions stay apart,
# which a model that knows only crystals cannot tell, and the energies are near those of a real
# melt.

Distances = Mapping[tuple[int, int], float]  # in Å, by the atomic numbers of a pair in any order
_VOLUMES = 0.95, 1.45  # of the melts, over that of the crystal: silicon shrinks, and salts swell
_DIAMETERS = 0.8, 1.0  # of the spheres, over the distances in the crystal
_MOST_DISTANCE_RATIO = (
    1.45  # distance of a pair that the spheres keep at most, over the shortest of any pair
)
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
        kept_A = {
            pair: min(x, _MOST_DISTANCE_RATIO * shortest_A) for pair, x in distances_A.items()
        }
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


# --------------------------------------------------------------------------------------------------
# The small cells of the phases of a diagram, to which a committee or a surrogate is fitted.

USUAL_ATOMS = 32  # of a cell
# `config_type` is the name of the phase for a frame of a run; others have one of these after it,
# or `PERFECT`
FIRST = ":first"
MIXED = ":mixed"
HALTED = ":halted"
COLLIDING = ":colliding"
N_MIXED = 6  # structures of a melt without its chemical order


def arranged(phase: Phase, start: Start, fraction: float, rng: Generator) -> Atoms:
    """The sites of a small cell, which the elements of a solution or an alloy take at random."""
    atoms = filled(phase, start, fraction)
    sublattices = start.atoms.numbers if phase.is_ordered else None
    return shuffled(atoms, [phase.axis] if phase.is_solution else start.mixed, rng, sublattices)
