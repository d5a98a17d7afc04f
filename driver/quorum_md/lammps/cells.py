"""The cell of a crystal: read from a file or built from a lattice, checked, and fingerprinted."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.data import covalent_radii, vdw_radii
from ase.symbols import string2symbols

from ..base import elements
from ..base.elements import counts_of, format_formula
from ..base.reasons import Problem
from ..base.run_file import InputFile
from ..errors import QuorumError, warn
from ..models.dft.moments import read_initial_moments
from ..neighbours import NeighborList, find_pairs, periodic_box
from ..structures.composition import read_atomic_fractions
from ..structures.read import read_sites

LEAST_MOMENT = 0.05  # in μB; a file with smaller ones is an output of a non-magnetic crystal
# lattices of two elements
COMPOUNDS = ("zincblende", "rocksalt", "cesiumchloride", "fluorite", "wurtzite")
_OF_ONE_ELEMENT = ("fcc", "bcc", "hcp", "sc", "diamond", "bct")
IS_ORDERED = "is_ordered"  # key in the file of a prototype, whose long period is no disorder
PHASE_NAME = r"[A-Za-z0-9][\w-]{0,39}"  # it names a folder too
FORMER_ANTIFLUORITE = "up to 0.3.0, an antifluorite had its atoms on the wrong sites"
_CLOSEST_A = 0.5  # less than any bond
_NOBLE_GASES = (2, 10, 18, 36, 54)  # they touch at their van der Waals radii
_LOOSE = 1.1  # first guess of a bond, in sums of covalent radii: the search comes from outside


def read_cell(file: InputFile[Any], name: str, is_alloy: bool = False, index: str = "-1") -> Atoms:
    """Read a crystal from the file `name`; raise `QuorumError` about the key `file`.

    Args:
        file: The run file, from whose folder `name` is resolved.
        is_alloy: The run file gives the occupation of the sites, so elements may share sites.
        index: The frame to read; by default the last, which is the end of a relaxation.
    """
    (atoms,) = read_sites(file.place(name), index, is_alloy)
    atoms.pbc = True
    if atoms.cell.rank < 3 or not abs(np.linalg.det(atoms.cell.array)) > 1e-3:
        fact, advice = "has no cell of three vectors", "give one, as Lattice= in extended XYZ"
    elif atoms.get_volume() / len(atoms) < _CLOSEST_A**3 or nearest_distance(atoms) < _CLOSEST_A:
        fact = f"has atoms that are less than {_CLOSEST_A} Å apart"
        advice = "give each once, with lengths in Å"
    else:
        return atoms
    raise QuorumError(Problem(f"{name}: {fact}", advice, "file"))


_WITH_C = ("hcp", "wurtzite", "bct", "tetragonal", "orthorhombic", "mcl")


def named_cell(
    structure: str, formula: str, a_A: float = 0.0, c_A: float = 0.0, shapes: Sequence[str] = ()
) -> Atoms:
    """Build a unit cell with `ase.build.bulk`; raise `QuorumError` about the key `structure`.

    Args:
        structure: Name of the lattice, such as "fcc" or "rocksalt".
        a_A, c_A: Lattice parameters. By default the bonds are a little longer than the sum of the
            atomic radii, and c/a is ideal.
        shapes: Preferred cells, "cubic" or "orthorhombic". The first that the lattice has is built,
            or else the primitive cell.
    """
    if c_A and structure not in _WITH_C:
        warn(f"c_A: is not used, as {structure} has one lattice parameter; remove it")
    by_site = _order_for_fluorite(formula) if structure == "fluorite" else formula
    for shape in [*({name: True} for name in shapes), {}]:
        try:
            unit = bulk(by_site, structure, a=a_A or 4.0, c=c_A or None, **shape)
        except Exception as error:  # noqa: BLE001  # ase raises several kinds
            reason = error
        else:
            unit = sites_of(unit)  # ASE gives Fe, Co and Ni magnetic moments
            return unit if a_A else with_loose_bonds(unit)
    fact = f'"{structure}" of "{formula}" cannot be built ({reason})'
    advice = "correct it, or give a file"
    if structure not in (*_OF_ONE_ELEMENT, *COMPOUNDS):
        names = ", ".join((*_OF_ONE_ELEMENT, *COMPOUNDS))
        fact = f'"{structure}" is not a known lattice'
        advice = f"take one of {names} (B2 is cesiumchloride), or give a file"
    raise QuorumError(Problem(fact, advice, "structure"))


def _order_for_fluorite(formula: str) -> str:
    """Reorder a formula to begin with its rarer element, which ASE puts on the fcc sites.

    In the other lattices of `COMPOUNDS` both sites are alike, so that the order does not matter.
    """
    try:
        symbols = string2symbols(formula)
    except ValueError:  # the caller refuses it
        return formula
    counts = Counter(symbols)
    if len(symbols) == len(counts) == 3:
        warn(
            f'formula: "{formula}" has three elements for the two kinds of site of fluorite, and '
            f"{symbols[0]} gets those with eight neighbours; if another is meant, write it first"
        )
    return "".join(sorted(symbols, key=counts.__getitem__))


def correct_former_formula(structure: str, formula: str) -> str:
    """Return an antifluorite formula with its rarer element first, as SiMg2 for Mg2Si.

    Returns "" unless `structure` is "fluorite" and the formula has the form A2B. Old folders may
    have such a crystal with its atoms on the wrong sites; see `FORMER_ANTIFLUORITE`.
    """
    counts = counts_of(formula)
    if structure != "fluorite" or [*counts.values()] != [2, 1]:
        return ""
    return format_formula(dict(reversed(counts.items())))


def sites_of(atoms: Atoms) -> Atoms:
    """Return a periodic copy that has only the elements, the positions and the cell."""
    return Atoms(atoms.numbers, atoms.positions, cell=atoms.cell, pbc=True)


def with_loose_bonds(atoms: Atoms) -> Atoms:
    """Scale a structure in place until its tightest bond slightly exceeds the sum of radii."""
    finder = NeighborList(cutoff=1.5 * nearest_distance(atoms), full_list=False)
    first, second, lengths_A = finder.compute(
        atoms.positions, periodic_box(atoms), atoms.pbc, "ijd"
    )
    is_noble = np.isin(atoms.numbers, _NOBLE_GASES)
    radii_A = np.where(is_noble, vdw_radii[atoms.numbers * is_noble], covalent_radii[atoms.numbers])
    factor = _LOOSE * ((radii_A[first] + radii_A[second]) / lengths_A).max()
    atoms.set_cell(atoms.cell * factor, scale_atoms=True)
    return atoms


def nearest_distance(atoms: Atoms) -> float:
    """Return the shortest distance between two atoms in Å, periodic images included."""
    reach = 2.0 * (atoms.get_volume() / len(atoms)) ** (1 / 3)
    return float(find_pairs(atoms, reach)[2].min())


def on_grid(values: Any, n_per_unit: float) -> list[Any]:
    """Round `values` times `n_per_unit` to integers, so that a fingerprint ignores tiny errors."""
    # the odd offset keeps the simple fractions of a lattice away from rounding boundaries
    return [*np.rint(n_per_unit * np.array(values) + 0.2137).astype(np.int64).tolist()]


def check_melt(file: InputFile[Any], table: str, crystal: Atoms) -> None:
    """Raise `QuorumError` unless a melt has the composition of the crystal, within one atom.

    `table` names the crystal's table in the run file `file`. That table's `_melt` is the formula of
    the melt in [phases]; if there is none, nothing is checked.
    """
    if not (formula := getattr(file.settings, table)._melt):
        return
    own = Counter(crystal.symbols)
    with suppress(QuorumError):
        counts: Mapping[str, float]
        if "%" in formula:
            counts = read_atomic_fractions(formula)
        else:
            counts = counts_of(elements.formula(formula, len(own) == 1))
        wanted = {x: len(crystal) * n / max(1, sum(counts.values())) for x, n in counts.items()}
        if own.keys() == wanted.keys() and all(abs(own[x] - wanted[x]) < 1 for x in own):
            return
    fact = (
        f'got "{formula}", expected {crystal.get_chemical_formula(empirical=True)} as in the '
        "crystal"
    )
    raise file.error(table, Problem(fact, "correct it, or leave the melt out", "_melt"))


def read_magnetic_cell(file: InputFile[Any], name: str, is_alloy: bool = False) -> Atoms | None:
    """Read a cell as `read_cell` does, with its initial moments; None if it is not magnetic."""
    cell = read_cell(file, name, is_alloy)
    moments = read_initial_moments(cell)
    if not np.isfinite(moments).all():
        raise QuorumError(f"{name}: has magnetic moments that are not finite; correct them")
    if np.abs(moments).max() < LEAST_MOMENT:
        return None
    return Atoms(cell.numbers, cell.positions, cell=cell.cell, pbc=True, magmoms=moments)
