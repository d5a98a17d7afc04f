"""The user's crystal: its cell, and its identity."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from itertools import product
from typing import Any

import numpy as np
from ase import Atoms
from ase.build import make_supercell

from .._dft.inputs import K_POINTS, MOMENTS, STATED, bare, stated
from .._dft.match import SAME_A, nearest_atoms
from ..neighbours import NeighborList
from ..structures.read import _read_without_options
from .cells import k_points, scaled
from .input import LearnFile

_CLOSEST_A = 0.5  # less than any bond
_OTHER_MOMENTS = ("magmoms", "magmom", "initial_magmom", "magnetic_moments")  # names of columns
_MOST_STRAIN = 0.25  # of a structure against the supercell that it comes from
_REACH, _SYMMETRIC = 2.0, 1e-3  # of pairs, in spacings of the atoms; largest relative asymmetry


def read_cell(file: LearnFile, table: str = "structure") -> Atoms:
    """The cell that a table names, with its magnetic moments and charges; raises `QuorumError`."""
    name = getattr(file.settings, table).file
    atoms = _read_without_options(file.place(name))[0]
    if file.settings.structure.formula:  # it says who occupies the sites
        atoms.info.pop("occupancy", None)
    if problem := _problem(atoms, file.settings.committee.cutoff_A):
        raise file.error(table, f"file: {name}: {problem}")
    columns = atoms.arrays | (atoms.calc.results if atoms.calc else {})
    others = [x for key, x in columns.items() if key.lower() in _OTHER_MOMENTS and np.ndim(x)]
    if others and not atoms.has(MOMENTS):  # the file is an output of DFT
        atoms.set_initial_magnetic_moments(others[0])
    if not all(np.isfinite(values).all() for values in stated(atoms).values()):
        raise file.error(table, f"file: {name}: has moments or charges that are not finite")
    atoms.pbc = True
    return bare(atoms)


def _problem(atoms: Atoms, cutoff_A: float) -> str:
    """The reason why a structure is not the cell of a crystal; "" if it is one."""
    if atoms.cell.rank < 3 or not abs(np.linalg.det(atoms.cell.array)) > 1e-3:
        return "has no cell of three vectors; give one, as Lattice= in extended XYZ"
    occupancies = atoms.info.get("occupancy")
    sites = occupancies.values() if isinstance(occupancies, dict) else ()
    if any(abs(part - 1) > 1e-3 for site in sites for part in site.values()):
        return "has sites that are partly occupied; give the alloy as `formula`"
    if np.any(atoms.info.get("charge", 0)):
        return "has a charge of the whole cell; give it as initial_charges of the atoms"
    too_close = f"has atoms that are less than {_CLOSEST_A} Å apart; give each once, in Å"
    if atoms.get_volume() / len(atoms) < _CLOSEST_A**3:
        return too_close
    finder = NeighborList(cutoff=cutoff_A, full_list=False)
    (distances_A,) = finder.compute(atoms.positions, atoms.cell.array, np.ones(3, bool), "d")
    if not len(distances_A):
        return f"has no atoms within cutoff_A = {cutoff_A:g} of each other; give lengths in Å"
    return too_close if distances_A.min() < _CLOSEST_A else ""


def barostat_of(crystal: Atoms) -> str:
    """Changes that the box of a crystal may make, in LAMMPS's words.

    A cubic crystal keeps its shape ("iso"), and one with its axes along a box's edges the right
    angles ("aniso"). Sums of r ⊗ r over the pairs of each kind have the symmetry of the stress.
    """
    spacing_A = (crystal.get_volume() / len(crystal)) ** (1 / 3)
    finder = NeighborList(cutoff=_REACH * spacing_A, full_list=True)
    i, j, vectors = finder.compute(crystal.positions, crystal.cell.array, np.ones(3, bool), "ijD")
    vectors = vectors @ crystal.cell.standard_form()[1].T / spacing_A
    lengths, kinds = np.linalg.norm(vectors, axis=1), 1000 * crystal.numbers[i] + crystal.numbers[j]
    sums = []
    for kind, power in product(np.unique(kinds), (1, 4)):
        weights = np.where(kinds == kind, np.maximum(_REACH - lengths, 0) ** power, 0)
        total = np.einsum("n,na,nb->ab", weights, vectors, vectors)
        sums.append(3 * total / total.trace())
    is_cubic = crystal.cell.get_bravais_lattice().crystal_family == "cubic"
    if is_cubic and np.allclose(sums, np.eye(3), atol=_SYMMETRIC):
        return "iso"
    is_upright = np.allclose(sums * (1 - np.eye(3)), 0, atol=_SYMMETRIC)
    return "aniso" if is_upright and np.allclose(crystal.cell.angles(), 90) else "tri"


def as_table(cell: Atoms) -> dict[str, Any]:
    """A cell as lists, for JSON."""
    arrays = {"numbers": cell.numbers, "positions": cell.positions, "cell": cell.cell.array}
    return {name: values.tolist() for name, values in (arrays | stated(cell)).items()}


def from_table(table: dict[str, Any]) -> Atoms:
    """The cell that `as_table` describes."""
    cell = Atoms(table["numbers"], table["positions"], cell=table["cell"], pbc=True)
    for name in table.keys() & STATED:
        cell.set_array(name, np.array(table[name]))
    return cell


def digest_of_crystal(cell: Atoms) -> str:
    """A digest of a cell with its moments and charges, which scaling does not change."""
    table = as_table(scaled(cell, cell.get_volume() ** (-1 / 3)))
    # the odd offset keeps the simple fractions of a lattice away from rounding boundaries
    rounded = {
        key: np.rint(1e3 * np.array(x) + 0.2137).astype(int).tolist() for key, x in table.items()
    }
    return hashlib.sha256(repr(rounded).encode()).hexdigest()[:12]


def is_crystal_of(atoms: Atoms, cell: Atoms) -> bool:
    """True if a structure is a perfect supercell of a cell, at any volume and with the same
    moments and charges."""
    factor = (atoms.get_volume() / len(atoms) / cell.get_volume() * len(cell)) ** (1 / 3)
    cell = scaled(cell, factor)
    matrix = _repeats(atoms, cell)
    if matrix is None or np.abs(matrix @ cell.cell.array - atoms.cell.array).max() > SAME_A:
        return False
    other = make_supercell(cell, matrix * round(np.sign(np.linalg.det(matrix))))
    order, distances_A = nearest_atoms(atoms, other.numbers, other.positions)
    own, others = stated(atoms), stated(other[order])
    is_alike = own.keys() == others.keys() and all(
        own[name].shape == others[name].shape and np.allclose(own[name], others[name], atol=1e-3)
        for name in own
    )
    return bool(distances_A.max() <= SAME_A and is_alike)


def _repeats(atoms: Atoms, cell: Atoms) -> Any:
    """The matrix of the supercell from which a strained structure comes; None if there is none."""
    matrix = np.rint(atoms.cell.array @ np.linalg.inv(cell.cell.array)).astype(int)
    if round(abs(np.linalg.det(matrix))) * len(cell) != len(atoms):
        return None
    strain = np.linalg.solve(matrix @ cell.cell.array, atoms.cell.array) - np.eye(3)
    return matrix if np.abs(strain).max() < _MOST_STRAIN else None


def as_input(atoms: Atoms, cell: Atoms, mesh: Sequence[int]) -> Atoms | None:
    """A result of another run as DFT would get it for this cell; None if that cannot be known.

    Its k-points need a supercell of the cell. Moments and charges that it lacks need one value for
    each element.
    """
    asked = bare(atoms)
    if not atoms.pbc.all():
        return None
    for name in stated(cell).keys() - stated(atoms).keys():
        by_element = dict(zip(cell.numbers, cell.arrays[name], strict=True))
        is_unique = np.array_equal([by_element[z] for z in cell.numbers], cell.arrays[name])
        if not is_unique or not set(atoms.numbers) <= set(by_element):
            return None
        asked.set_array(name, np.array([by_element[z] for z in atoms.numbers]))
    if mesh:
        if _repeats(atoms, cell) is None or (points := k_points(cell, mesh, atoms)) is None:
            return None
        asked.info[K_POINTS] = points
    return asked
