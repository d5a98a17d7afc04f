"""The user's crystal: its cell, and its identity."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import numpy as np
from ase import Atoms
from ase.build import make_supercell

from ...base.elements import has_natural_mass
from ...base.files import fingerprint
from ...base.reasons import problem_in
from ...base.remedies import Remedy, override_advice
from ...errors import QuorumError
from ...lammps import cells
from ...models.dft.inputs import K_POINTS, STATED, bare, stated
from ...models.dft.moments import read_initial_moments
from ...models.dft.store import SAME_A, nearest_atoms
from ...structures.composition import warn_of_interstitials
from ...structures.sublattices import Sublattices, find_sublattices
from ...structures.symmetry import freedom_of
from ..common.cells import k_points, scaled
from ..common.loop import ROUNDS
from .alloy import atomic_volume_A3, fractions_of
from .input import LearnFile, StructureTable
from .state.formats import ROUNDS_FORMAT

_MOST_STRAIN = 0.25  # of a structure against the supercell that it comes from


def read_cell(file: LearnFile, table: str = "structure") -> Atoms:
    """The cell that a table names, with its magnetic moments and charges; raises `QuorumError`."""
    name, is_alloy = getattr(file.settings, table).file, bool(file.settings.structure.formula)
    try:
        if not name:
            return bare(_named_cell(getattr(file.settings, table), file.settings.structure.formula))
        with override_advice({Remedy.MIXED_SITES: "give the alloy as `formula`"}):
            atoms = cells.read_cell(file, name, is_alloy, frame_of_cells(file))
    except QuorumError as error:
        raise file.error(table, problem_in(error)) from error
    if np.any(atoms.info.get("charge", 0)):
        text = "has a charge of the whole cell; give it as initial_charges of the atoms"
        raise file.error(table, f"file: {name}: {text}")
    if cells.nearest_distance(atoms) > (cutoff_A := file.settings.committee.cutoff_A):
        text = f"has no atoms within cutoff_A = {cutoff_A:g} of each other; give lengths in Å"
        raise file.error(table, f"file: {name}: {text}")
    is_natural = has_natural_mass(atoms.get_masses(), Atoms(atoms.numbers).get_masses()).all()
    if "density" in file.settings.average.names and not is_natural:
        text = "has isotopes, but the runs take natural masses; average volume in place of density"
        raise file.error(table, f"file: {name}: {text}")
    atoms.set_initial_magnetic_moments(read_initial_moments(atoms))
    if not all(np.isfinite(values).all() for values in stated(atoms).values()):
        raise file.error(table, f"file: {name}: has moments or charges that are not finite")
    return bare(atoms)


def read_sublattices(file: LearnFile) -> Sublattices | None:
    """Read the sublattices in the file of a solid alloy; None for a melt or a named lattice."""
    table = file.settings.structure
    if not table.file or table.phase == "melt":
        return None
    return find_sublattices(cells.read_cell(file, table.file, True, frame_of_cells(file)))


def _named_cell(table: StructureTable, alloy: str) -> Atoms:
    """The primitive cell of a lattice, by default with the measured volumes of its elements."""
    cell = cells.named_cell(table.structure, table._of_lattice, table.lattice_A, table.c_A)
    warn_of_interstitials(table.structure, fractions_of(alloy) if alloy else ())
    if table.lattice_A:
        return cell
    volume_A3 = np.nan
    if table.structure not in cells.COMPOUNDS:
        fractions = fractions_of(alloy) if alloy else {table._of_lattice: 1.0}
        volume_A3 = sum(part * atomic_volume_A3(element) for element, part in fractions.items())
    if np.isnan(volume_A3):  # a search from the radii of the atoms would waste DFT
        raise QuorumError("lattice_A: this key is missing; give a guess of it in Å")
    return cells.sites_of(scaled(cell, (len(cell) * volume_A3 / cell.get_volume()) ** (1 / 3)))


def frame_of_cells(file: LearnFile) -> str:
    """The frame that counts in the files of crystals: the last, but the first up to 0.2.0."""
    if not (path := file.folder / ROUNDS).is_file():
        return "-1"
    return str(ROUNDS_FORMAT.read(path, "put it back, or give another folder").get("frame", "0"))


def barostat_of(crystal: Atoms, cell: Atoms | None = None) -> str:
    """The barostat of a crystal's box, in LAMMPS's words; `cell` is the one that the box repeats.

    A cubic crystal keeps its shape ("iso"), and one with its axes along the edges of the box its
    right angles ("aniso"). i-PI cannot couple two edges.
    """
    freedom = freedom_of(crystal if cell is None else cell, crystal)
    if freedom == "volume":
        return "iso"
    return "aniso" if freedom != "all" and np.allclose(crystal.cell.angles(), 90) else "tri"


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
    return fingerprint({key: cells.on_grid(x, 1e3) for key, x in table.items()}, 12)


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
