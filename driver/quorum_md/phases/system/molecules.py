"""Molecules of two or three atoms: found in a cell, or placed as the start of a melt.

In the box of a molecular phase, the atoms of each molecule follow each other in one order.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property

import numpy as np
from ase import Atoms
from ase.data import covalent_radii, vdw_radii
from ase.geometry import find_mic
from scipy.sparse.csgraph import connected_components
from scipy.spatial.transform import Rotation

from ...base.arrays import Array, Integers
from ...errors import QuorumError

_BOND = 1.25  # longest bond, in sums of covalent radii
_PACKING = 0.55  # part of a melt that the van der Waals spheres fill at its start
_CLEARANCE_A = 1.6  # least distance of two atoms of different molecules at that start
_USUAL_RADIUS_A = 2.0  # for elements without a van der Waals radius


@dataclass(frozen=True, eq=False)
class Molecule:
    """The kind of molecule of a phase. Its first atom is bonded to the others."""

    symbols: tuple[str, ...]
    positions_A: Array  # (n, 3)

    @property
    def size(self) -> int:
        return len(self.symbols)

    @property
    def symmetry_number(self) -> int:
        """2 if the last two atoms can be exchanged, else 1."""
        return 2 if self.symbols[-1] == self.symbols[-2] else 1

    @cached_property
    def weights(self) -> Array:
        """(n,) parts of the atoms in the centre: the first atom, or the middle of two like ones."""
        is_middle = self.size == self.symmetry_number == 2
        return np.array([0.5, 0.5]) if is_middle else np.eye(self.size)[0]

    @cached_property
    def pairs(self) -> tuple[Integers, Integers]:
        """The atoms of all distances within a molecule; the bonds come first."""
        first, second = np.triu_indices(self.size, 1)
        return first, second

    def whole(self, scaled: Array) -> Array:
        """(M, n, 3) scaled positions of whole molecules, from those (N, 3) of the atoms."""
        atoms = scaled.reshape(-1, self.size, 3)
        return np.asarray(atoms - (atoms - atoms[:, :1]).round())

    def centres(self, molecules: Array) -> Array:
        """(…, 3) centres of whole molecules (…, n, 3)."""
        return np.asarray(self.weights @ molecules)

    def arms(self, molecules: Array) -> Array:
        """(…, n, 3) vectors from the centres to the atoms."""
        return np.asarray(molecules - self.centres(molecules)[..., None, :])

    def distances(self, molecules: Array) -> Array:
        """(…, pairs) distances within whole molecules (…, n, 3)."""
        first, second = (molecules[..., atoms, :] for atoms in self.pairs)
        return np.asarray(np.linalg.norm(first - second, axis=-1))

    def order_like(self, arms: Array, others: Array) -> Integers:
        """(N,) the order of the atoms in which like ones lie nearest to the other arms."""
        order = np.arange(arms.size // 3).reshape(-1, self.size)
        if self.symmetry_number == 2:
            own, theirs = (vectors[:, -1] - vectors[:, -2] for vectors in (arms, others))
            is_turned = np.einsum("mx,mx->m", own, theirs) < 0
            order[is_turned, -2:] = order[is_turned, :-3:-1]
        return order.ravel()

    def in_cell(self, molecules_A: Array, cell_A: Array, new_cell_A: Array) -> Array:
        """Whole molecules whose centres follow a change of the cell, and whose shapes stay."""
        centres_A = self.centres(molecules_A) @ np.linalg.solve(cell_A, new_cell_A)
        return np.asarray(centres_A[..., None, :] + self.arms(molecules_A))


def sorted_into_molecules(atoms: Atoms) -> tuple[Molecule, Atoms]:
    """The molecule of a structure, and the structure with whole molecules in their order.

    Raises `QuorumError` unless all its molecules are alike, and have two or three atoms.
    """
    gaps_A = (atoms.positions[None] - atoms.positions[:, None]).reshape(-1, 3)
    gaps_A, lengths_A = find_mic(gaps_A, atoms.cell, atoms.pbc)
    n, radii_A = len(atoms), covalent_radii[atoms.numbers]
    reaches = lengths_A.reshape(n, n) / (radii_A[:, None] + radii_A)
    n_molecules, labels = connected_components(reaches < _BOND, directed=False)
    rows = []
    for label in range(n_molecules):
        own = np.flatnonzero(labels == label)
        if len(own) not in (2, 3):
            raise QuorumError(
                f"molecular: got a molecule {atoms[own].get_chemical_formula()}, expected two or "
                "three atoms; check the lengths, and for larger molecules take `quorum pin`"
            )
        own = own[np.argsort(-atoms.numbers[own], kind="stable")]
        if len(own) == 3:  # the middle atom lies opposite the longest distance
            middle = int(lengths_A.reshape(n, n)[own[[1, 0, 0]], own[[2, 2, 1]]].argmax())
            own = np.r_[own[middle], np.delete(own, middle)]
        rows.append(own)
    kinds = sorted({"".join(atoms.symbols[own]) for own in rows})
    if len(kinds) > 1:
        raise QuorumError(f"molecular: got molecules {kinds[0]} and {kinds[1]}, expected one kind")
    order = np.array(rows)
    positions_A = atoms.positions[order[:, :1]] + gaps_A.reshape(n, n, 3)[order[:, :1], order]
    whole = atoms[order.ravel()]
    whole.positions = positions_A.reshape(-1, 3)
    return Molecule(tuple(atoms.symbols[order[0]]), positions_A[0]), whole


def known_molecule(counts: Mapping[str, int]) -> Atoms:
    """The molecule with these atoms in ASE's G2 set; raises `QuorumError` unless it has one."""
    from ase.collections import g2

    found = [atoms for atoms in g2 if Counter(atoms.symbols) == counts]
    if len(found) != 1:
        raise QuorumError('the shape of this molecule is not known; add molecule = "FILE" with one')
    return found[0]


def scaled_to(molecule: Molecule, atoms: Atoms, volume_A3: float) -> Atoms:
    """A box of whole molecules with this volume per atom, and with the same bonds."""
    cell_A = atoms.cell.array * (volume_A3 * len(atoms) / atoms.get_volume()) ** (1 / 3)
    molecules_A = atoms.positions.reshape(-1, molecule.size, 3)
    positions_A = molecule.in_cell(molecules_A, atoms.cell.array, cell_A).reshape(-1, 3)
    return Atoms(atoms.symbols, positions_A, cell=cell_A, pbc=True)


def molecules_on(molecule: Molecule, sites: Atoms, spacing_A: float) -> Atoms:
    """Molecules in random orientations on sites whose nearest ones are `spacing_A` apart.

    The box is scaled to a loose melt, in which no orientation makes two molecules overlap.
    """
    arms_A, generator = molecule.arms(molecule.positions_A), np.random.default_rng(0)
    volume_A3 = _volume_A3(molecule, generator) / _PACKING
    factor = max(
        (volume_A3 * len(sites) / sites.get_volume()) ** (1 / 3),
        (2 * np.linalg.norm(arms_A, axis=1).max() + _CLEARANCE_A) / spacing_A,
    )
    turns = Rotation.from_quat(generator.normal(size=(len(sites), 4))).as_matrix()
    positions_A = (factor * sites.positions[:, None] + arms_A @ turns).reshape(-1, 3)
    return Atoms(molecule.symbols * len(sites), positions_A, cell=factor * sites.cell, pbc=True)


def _volume_A3(molecule: Molecule, generator: np.random.Generator) -> float:
    """The volume within the van der Waals spheres of a molecule, to a few percent."""
    numbers = Atoms(molecule.symbols).numbers
    radii_A = np.nan_to_num(vdw_radii[numbers], nan=_USUAL_RADIUS_A)
    arms_A = molecule.arms(molecule.positions_A)
    half_A = (np.linalg.norm(arms_A, axis=1) + radii_A).max()
    points_A = generator.uniform(-half_A, half_A, (8000, 1, 3))
    is_inside = (np.linalg.norm(points_A - arms_A, axis=2) < radii_A).any(axis=1)
    return float(is_inside.mean() * (2 * half_A) ** 3)
