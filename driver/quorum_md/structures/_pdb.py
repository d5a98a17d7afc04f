"""PDB files, with what ASE leaves out: i-PI's units and steps, isotopes, a cell for all frames."""

from __future__ import annotations

import io
import re
from typing import TYPE_CHECKING

from .._io.text import PathLike, lines_of
from .._parsing.elements import ISOTOPES_DA, _ipi_isotopes_Da, _set_isotopes
from .formats import _STEP, _found, _ipi_quantities, _ipi_units

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

_ISOTOPE = re.compile(r"([DT])\d*")  # as the name of an atom


def read_pdb(path: PathLike) -> list[Atoms]:
    """Read all frames; raises `Unusable` for other quantities of i-PI than positions."""
    from ase.io.proteindatabank import read_proteindatabank

    frames, lines, isotopes = [], list[str](), list[str]()
    title = cell = ""
    for line in (*lines_of(path, "a PDB file"), "END"):
        if line.startswith("TITLE"):
            title = line
        elif line.startswith("CRYST1"):  # a cube of 1 Å stands for no cell
            cell = "" if line[6:33].split() == ["1.000"] * 3 else line
        elif line.startswith(("ATOM", "HETATM")):
            match = _ISOTOPE.fullmatch(line[76:78].strip() or line[12:16].strip())
            isotopes.append(match[1] if match else "")
            lines.append(f"{line.rstrip():76.76} H\n" if isotopes[-1] in ISOTOPES_DA else line)
        elif line.startswith("ORIGX"):
            lines.append(line)
        elif line.startswith("END") and isotopes:
            atoms = read_proteindatabank(io.StringIO("".join([cell, *lines])))
            _set_isotopes(atoms, isotopes)
            if quantities := _ipi_quantities(title):
                length_A, cell_A = _ipi_units((("cell", "angstrom"), *quantities), "angstrom")
                _set_ipi_isotopes(atoms)
                atoms.positions *= length_A
                atoms.cell.array *= cell_A
                if (step := _found(_STEP, title)) is not None:
                    atoms.info["step"] = step
            frames.append(atoms)
            lines, isotopes = [x for x in lines if x.startswith("ORIGX")][:3], []
    return frames


def _set_ipi_isotopes(atoms: Atoms) -> None:
    """Give atoms with names such as O18 the masses that they have in i-PI."""
    names = atoms.arrays["atomtypes"].tolist()
    if isotopes_Da := _ipi_isotopes_Da(names):
        atoms.set_masses([*map(isotopes_Da.get, names, atoms.get_masses())])
