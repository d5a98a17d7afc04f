"""The symmetry of a crystal, by spglib: its space group, free strains and kinds of sites."""

from __future__ import annotations

import os
import warnings
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from scipy.special import eval_legendre

from ..base.arrays import Array, Integers
from ..neighbours import NeighborList

# The degrees of freedom of a box, from the fewest to the most, each with its number of variables.
# "axis" has one for the edges along x and y, and one for that along z.
FREEDOMS = {"fixed": 0, "volume": 1, "axis": 2, "edges": 3, "all": 6}
_TOLERANCE_A = 0.01  # covers sites of three digits, and the noise of a relaxation
_ALIKE_SITES_A = 0.05
_FIRST_CUBIC = 195  # number of a space group
# a strain without any symmetry; what is left of its components after averaging is 0, or far more
_ANY_STRAIN, _ZERO = np.array([[1.0, 0.31, 0.57], [0.31, 2.3, 0.83], [0.57, 0.83, 4.1]]), 0.02
_SAME_SITE_A = 0.3
_RELAXED = 0.2  # rms distance of two relaxed atoms of one site, in ρ^(−1/3)
_DISORDERED = 8  # ratio of the numbers of translations; L1_2, DO_22 and Heusler alloys have 4


class Symmetry(NamedTuple):
    """The space group of a crystal."""

    symbol: str  # of Hermann and Mauguin
    number: int
    rotations: Array  # (n, 3, 3) in the Cartesian axes of the cell
    n_sites: int  # kinds of equivalent sites

    def __str__(self) -> str:
        return f"{self.symbol} ({self.number})"


def symmetry_of(unit: Atoms, tolerance_A: float = _TOLERANCE_A) -> Symmetry:
    """The symmetry of the crystal that a cell repeats; P1 if none can be found."""
    cell_A, scaled = (tuple(map(tuple, x)) for x in (unit.cell.array, unit.get_scaled_positions()))
    return _symmetry((cell_A, scaled, tuple(unit.numbers)), tolerance_A)


@lru_cache(maxsize=1024)  # crystals and mean sites are examined whenever a folder is read
def _symmetry(given: Any, tolerance_A: float) -> Symmetry:
    """The symmetry of a cell, given as the tuples of spglib."""
    import spglib

    with _quiet_spglib():
        # a cell that is not primitive may lack rotations of its crystal
        primitive = spglib.standardize_cell(given, True, no_idealize=True, symprec=tolerance_A)
        if primitive and (data := spglib.get_symmetry_dataset(primitive, tolerance_A)):
            axes = np.transpose(primitive[0])
            rotations = axes @ data.rotations @ np.linalg.inv(axes)
            return Symmetry(
                data.international, data.number, rotations, len({*data.equivalent_atoms})
            )
    return Symmetry("P1", 1, np.eye(3)[None], len(given[2]))


def primitive_of(unit: Atoms) -> Atoms:
    """A primitive cell of a crystal, in the same orientation."""
    return _standardise(unit, to_primitive=True, no_idealize=True, symprec=1e-3)


def idealise(cell: Atoms, tolerance_A: float) -> Atoms:
    """Return the conventional cell with the exact symmetry that a crystal nearly has."""
    return _standardise(cell, symprec=tolerance_A)


def _standardise(cell: Atoms, **options: Any) -> Atoms:
    """Return the cell of spglib's `standardize_cell`, or the given one if that fails."""
    import spglib

    given: Any = cell.cell.array, cell.get_scaled_positions(), cell.numbers
    with _quiet_spglib():
        vectors_A, scaled, numbers = spglib.standardize_cell(given, **options) or given
    return Atoms(numbers, scaled_positions=scaled, cell=vectors_A, pbc=True)


def list_orbits(unit: Atoms) -> list[tuple[int, str]]:
    """Return the element and the site symmetry of the atoms of a primitive cell, sorted."""
    import spglib

    cell = primitive_of(idealise(unit, _TOLERANCE_A))
    given: Any = cell.cell.array, cell.get_scaled_positions(), cell.numbers
    symbols = ["1"] * len(cell)
    with _quiet_spglib():
        if data := spglib.get_symmetry_dataset(given, _TOLERANCE_A):
            symbols = ["".join(sorted(symbol)) for symbol in data.site_symmetry_symbols]
    return sorted(zip(cell.numbers.tolist(), symbols, strict=True))


def find_equivalent_sites(unit: Atoms) -> Integers:
    """Return a number for each atom of a cell, which is the same for atoms that symmetry joins."""
    import spglib

    given: Any = unit.cell.array, unit.get_scaled_positions(), unit.numbers
    with _quiet_spglib():
        if data := spglib.get_symmetry_dataset(given, _ALIKE_SITES_A):
            return np.asarray(data.crystallographic_orbits)
    return np.arange(len(unit))


@contextmanager
def _quiet_spglib() -> Iterator[None]:
    """spglib returns None on failure, and warns that later releases will raise an error instead."""
    import spglib

    os.environ.setdefault("SPGLIB_WARNING", "OFF")  # its C library would print every failed attempt
    with warnings.catch_warnings(), suppress(spglib.SpglibError):
        warnings.simplefilter("ignore", DeprecationWarning)
        yield


def freedom_of(unit: Atoms, box: Atoms | None = None, tolerance_A: float = _TOLERANCE_A) -> str:
    """The key of `FREEDOMS` that leaves free all strains which the symmetry of a crystal allows.

    `box` is the supercell that LAMMPS gets, if its edges are not along those of the cell.
    """
    symmetry = symmetry_of(unit, tolerance_A)
    if symmetry.number >= _FIRST_CUBIC:
        return "volume"
    upright, turn = (unit if box is None else box).cell.standard_form()
    rotations, is_tilted = turn @ symmetry.rotations @ turn.T, np.abs(np.tril(upright, -1)) > 1e-8
    strain = np.mean(rotations @ _ANY_STRAIN @ rotations.transpose(0, 2, 1), axis=0)
    if np.abs(np.tril(strain, -1)).max() > _ZERO:
        return "all"
    # fix nph scales a tilt with the edge that it tilts, which is right only if both scale alike
    if abs(strain[0, 0] - strain[1, 1]) < _ZERO and not is_tilted[2].any():
        return "axis"
    return "all" if is_tilted.any() else "edges"


def has_one_kind_of_site(unit: Atoms) -> bool:
    """True if the symmetry of a crystal turns each of its atoms into any other."""
    return symmetry_of(unit, _ALIKE_SITES_A).n_sites == 1


def is_disordered(unit: Atoms) -> bool:
    """True if a part of the atoms, or the sites without their elements, repeat far more often than
    the whole: as in a random alloy, or in ice."""
    everything = np.ones(len(unit), dtype=bool)
    parts = [everything, *(unit.numbers == z for z in np.unique(unit.numbers))]
    most = max(_n_translations(unit[part], False) for part in parts)
    if most >= _DISORDERED * _n_translations(unit, True):
        return True
    # the atoms of a relaxed alloy are far from their sites, which leaves it no symmetry
    if len(parts) < 3 or symmetry_of(unit).number > 1:
        return False
    return _n_translations(unit, False, True) >= _DISORDERED * _n_translations(unit, True, True)


def _n_translations(atoms: Atoms, by_element: bool, is_relaxed: bool = False) -> int:
    """The number of translations that move each atom onto another; if `is_relaxed`, on average."""
    fractions, numbers = atoms.get_scaled_positions(), atoms.numbers * by_element
    unlike = np.where(numbers[:, None] == numbers, 0.0, np.inf)
    count, spacing_A = 0, (atoms.get_volume() / len(atoms)) ** (1 / 3)
    for shift in fractions[numbers == numbers[0]] - fractions[0]:
        gaps = (fractions + shift)[:, None] - fractions
        gaps_A = (gaps - gaps.round()) @ atoms.cell.array
        distances_A = np.linalg.norm(gaps_A, axis=2) + unlike
        if is_relaxed:
            nearest_A = gaps_A[np.arange(len(atoms)), distances_A.argmin(axis=1)]
            count += nearest_A.var(axis=0).sum() ** 0.5 < _RELAXED * spacing_A
        else:
            count += distances_A.min(axis=1).max() < _SAME_SITE_A
    return int(count)


# --------------------------------------------------------------------------------------------------
# The lattice of an element on which the sites of a crystal lie, whatever occupies them.

# The number of neighbours, and their q₄ and q₆: Steinhardt et al., Phys. Rev. B 28, 784 (1983)
_BOND_ORDERS = {
    "fcc": (12, 0.191, 0.575),
    "hcp": (12, 0.097, 0.485),
    "bcc": (14, 0.036, 0.511),
    "diamond": (4, 0.509, 0.629),
}
_TOLERANCE = 0.05  # of these; atoms of unlike size shift their sites
_LEAST_GAP = 1.1  # the distance of the next neighbour, over that of the last
_REACH = 2.2  # in ρ^(−1/3)
LATTICES = (*_BOND_ORDERS,)


def name_lattice(cell: Atoms) -> str:
    """Return the name of the lattice that all sites of a cell resemble, or "" if there is none."""
    spacing_A = np.cbrt(cell.get_volume() / len(cell))
    finder = NeighborList(cutoff=_REACH * spacing_A, full_list=True, n_threads=1)
    first, bonds_A = finder.compute(cell.positions, cell.cell.array, True, "iD")
    names = {*LATTICES}
    for atom in range(len(cell)):
        own_A = bonds_A[first == atom]
        own_A = own_A[np.linalg.norm(own_A, axis=1).argsort()]
        names = {name for name in names if _resembles(own_A, *_BOND_ORDERS[name])}
    return min(names, default="")


def _resembles(bonds_A: np.ndarray, n_bonds: int, *orders: float) -> bool:
    """Return whether the shortest of some sorted bonds form a shell with this q₄ and q₆."""
    lengths_A = np.linalg.norm(bonds_A, axis=1)
    if len(bonds_A) <= n_bonds or lengths_A[n_bonds] < _LEAST_GAP * lengths_A[n_bonds - 1]:
        return False
    directions = bonds_A[:n_bonds] / lengths_A[:n_bonds, None]
    squares = [eval_legendre(n, directions @ directions.T).mean() for n in (4, 6)]
    return bool(np.abs(np.sqrt(np.abs(squares)) - orders).max() < _TOLERANCE)
