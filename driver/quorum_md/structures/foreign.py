"""Structures in the formats of other programs, with checks of their elements and sites."""

from __future__ import annotations

import io
import os
import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np

from ..base.checks import ATOM_TYPES, at_most
from ..base.elements import (
    ISOTOPES_DA,
    atomic_number,
    element_of_mass,
    format_formula,
    ipi_isotopes_Da,
    set_isotopes,
    spelled,
    symbol,
)
from ..base.remedies import Remedy
from ..base.text import PathLike, lines_of, open_text, plain_file
from ..errors import QuorumError, warn
from ..units import LAMMPS_UNITS
from .cif import read_cif
from .dft_outputs import DFT_FORMATS, read_dft_output, read_without_ase
from .formats import STEP, Unusable, found, ipi_quantities, ipi_units
from .sublattices import find_sublattices
from .torch_sim import is_of_torch_sim, read_torch_sim
from .training_sets import IS_ML_AB, IS_MTP, dpdata_format, read_ml_ab, read_mtp, read_with_dpdata

if TYPE_CHECKING:
    from ase import Atoms


# --------------------------------------------------------------------------------------------------
# PDB files, with what ASE leaves out: i-PI's units and steps, isotopes, a cell for all frames.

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
            set_isotopes(atoms, isotopes)
            if quantities := ipi_quantities(title):
                length_A, cell_A = ipi_units((("cell", "angstrom"), *quantities), "angstrom")
                _set_ipi_isotopes(atoms)
                atoms.positions *= length_A
                atoms.cell.array *= cell_A
                if (step := found(STEP, title)) is not None:
                    atoms.info["step"] = step
            frames.append(atoms)
            lines, isotopes = [x for x in lines if x.startswith("ORIGX")][:3], []
    return frames


def _set_ipi_isotopes(atoms: Atoms) -> None:
    """Give atoms with names such as O18 the masses that they have in i-PI."""
    names = atoms.arrays["atomtypes"].tolist()
    if isotopes_Da := ipi_isotopes_Da(names):
        atoms.set_masses([*map(isotopes_Da.get, names, atoms.get_masses())])


# --------------------------------------------------------------------------------------------------
# Structures in the formats of other programs, with checks of their elements and sites.

_HEAD_CHARACTERS = 1 << 14
_DATA = re.compile(r"^\s*(\S+\s+\S+\s+xlo\s+xhi|(\S+\s+){3}avec)\b", re.M)  # the box of a data file
_N2P2 = re.compile(r"^\s*begin\b(?s:.*)^\s*atom\s", re.M)


def read_with_ase(
    path: PathLike, elements: Sequence[str] | None = None, units: str | None = None
) -> list[Atoms]:
    """Read all structures of a file with ASE. It may be compressed, and text in any encoding.

    Training data that ASE does not know are read too: see `training_sets`.

    Args:
        elements: element of each atom type, for files that have only types.
        units: units of an input.data of n2p2 or RuNNer: "metal" (eV, Å) or "atomic".

    Raises:
        QuorumError: ASE cannot read the file, or the elements of its atoms are not known.
    """
    frames = read_unchecked(path, elements, units)
    for atoms in frames:
        check_sites(atoms, path)
    return frames


def _head_of(path: PathLike) -> str:
    """The start of a text file; "" for a binary file or a folder."""
    with suppress(QuorumError), open_text(path, "") as text:
        return text.read(_HEAD_CHARACTERS)
    return ""


def options_of(path: PathLike) -> tuple[str, ...]:
    """The options of `read_with_ase` that it uses for a file."""
    head, types = _head_of(path), Path(path).rglob("type.raw") if os.path.isdir(path) else ()
    if IS_MTP.search(head) or any(not x.with_name("type_map.raw").exists() for x in types):
        return ("elements",)
    return ("elements", "units") if _DATA.search(head) else ("units",) if _N2P2.search(head) else ()


def read_unchecked(
    path: PathLike, elements: Sequence[str] | None, units: str | None
) -> list[Atoms]:
    """As `read_with_ase`, whatever the occupancies of the sites are."""
    head = _head_of(path)
    if not head and is_of_torch_sim(path):
        return read_torch_sim(path)
    if frames := read_without_ase(path, head):
        return frames
    if kind := dpdata_format(path):
        return read_with_dpdata(path, kind, elements)
    if IS_MTP.search(head):
        return read_mtp(path, elements)
    if IS_ML_AB.search(head):
        return read_ml_ab(path)
    is_data = _DATA.search(head) is not None
    try:
        try:
            frames = _read(path, is_data, elements, units)
        except UnicodeDecodeError:  # another encoding, which the start of the file did not show
            frames = _read(path, is_data, elements, units, recode=True)
    except QuorumError:
        raise
    except Unusable as error:
        raise QuorumError(f"{path}: {error}") from error
    # readers of ASE raise almost anything on a malformed file
    except Exception as error:
        if type(error).__name__ == "UnknownFileTypeError":
            raise QuorumError(
                f"{path}: holds no structures in a known format; expected extended XYZ, CIF, a "
                "LAMMPS dump, or another file that ASE reads"
            ) from error
        reason = str(error).splitlines()[0] if str(error) else type(error).__name__
        raise QuorumError(f"{path}: ASE cannot read it ({reason})") from error
    return frames


def _read(
    path: PathLike,
    is_data: bool,
    elements: Sequence[str] | None,
    units: str | None,
    recode: bool = False,
) -> list[Atoms]:
    from ase.io import read  # slow to import, and not always needed
    from ase.io.formats import filetype

    with plain_file(path, recode) as plain:
        plain = os.path.abspath(plain)  # ASE takes a name such as mysql.cif for a server's
        if is_data:
            return [_read_data(plain, path, elements, units)]
        kind = filetype(plain)
        if kind == "cif":
            with plain_file(path, recode=True) as text:  # ASE reads a CIF as bytes
                return read_cif(text, path)
        if kind == "proteindatabank":
            return read_pdb(path)
        if kind in ("db", "json", "aselmdb") and plain.endswith(f".{kind}"):
            return _read_database(plain)
        if kind == "runnerdata":
            return _read_n2p2(plain, path, units)
        if kind in DFT_FORMATS:
            return read_dft_output(plain, kind, path)
        frames: list[Atoms] = read(plain, ":", kind, parallel=False, do_not_split_by_at_sign=True)
        return frames


def _read_database(path: str) -> list[Atoms]:
    """Read the rows of an ASE database, with their keys and data in ``info`` and ``arrays``."""
    from ase.db import connect

    frames = []
    with connect(path, serial=True) as database:
        for row in database.select():
            atoms = row.toatoms()
            for key, value in {**row.data, **row.key_value_pairs}.items():
                if isinstance(value, list):
                    with suppress(ValueError):  # rows of several lengths
                        value = np.array(value)
                # three rows may as well be a tensor of the whole structure
                is_tensor = len(atoms) == 3 and "force" not in key.lower()
                of_atoms = getattr(value, "shape", ()) == (len(atoms), 3) and not is_tensor
                (atoms.arrays if of_atoms and not atoms.has(key) else atoms.info)[key] = value
            frames.append(atoms)
    return frames


def _read_n2p2(plain: str, path: PathLike, units: str | None) -> list[Atoms]:
    """Read an input.data of n2p2 or RuNNer. It is in the units that its author chose."""
    from ase.io.runner.reader import Units, read_runnerdata

    from .lengths import CLOSE, usual_distance

    known = {None: Units.ATOMIC, "atomic": Units.ATOMIC, "metal": Units.ASE}
    if units not in known:
        raise QuorumError(f"{path}: units: got {units}; {Remedy.N2P2_UNITS}")
    with open(plain, encoding="utf-8") as text:
        frames = list(read_runnerdata(text, slice(None), input_units=known[units]))
    if units is None and (distance := usual_distance(frames)) < CLOSE:
        raise QuorumError(
            f"{path}: states no units, and in bohr its atoms would be too close ({distance:.2g} "
            f"times their covalent distance); {Remedy.N2P2_UNITS}"
        )
    if units is None:
        warn(f"{path}: states no units, and is read in hartree and bohr; {Remedy.N2P2_UNITS}")
    return frames


def check_sites(atoms: Atoms, path: PathLike, may_mix: bool = False) -> None:
    """Raise QuorumError if a site is partly empty, or has several elements unless they `may_mix`.

    ASE puts one of the elements there.
    """
    sites = atoms.info.get("occupancy")
    for written in sites.values() if isinstance(sites, dict) else ():
        parts = {name: share for name, share in written.items() if share} or written
        is_full = abs(sum(parts.values()) - 1) <= 0.0101
        if not is_full or (len(parts) > 1 and not may_mix):
            shares = ", ".join(f"{name} {share:g}" for name, share in parts.items())
            advice = Remedy.MIXED_SITES if is_full else "give a cell with its vacancies in place"
            if is_full:
                shares += f" (the cell is {format_formula(find_sublattices(atoms).amounts)})"
            raise QuorumError(
                f"{path}: a site has the occupancy {shares}, expected one element at each site; "
                f"{advice}"
            )


# --- LAMMPS data files (https://docs.lammps.org/read_data.html) -----------------------------------


def _read_data(
    plain: str, path: PathLike, elements: Sequence[str] | None, units: str | None
) -> Atoms:
    """Read `plain`, the uncompressed form of the data file `path`."""
    from ase.io.lammpsdata import read_lammps_data

    if units not in (None, *LAMMPS_UNITS):
        raise QuorumError(f"{path}: units: got {units}, expected metal or real")
    types = types_of_data(path)
    if elements is not None:
        types = dict(enumerate(map(symbol, elements), 1))
    atoms: Atoms = read_lammps_data(plain, Z_of_type=_numbers(path, types), units=units or "metal")
    if not types_and_masses(path)[1]:
        set_isotopes(atoms, [str(types[kind]) for kind in atoms.arrays["type"]])
    return atoms


def types_of_data(path: PathLike) -> dict[int, str | None]:
    """Element of each atom type in a LAMMPS data file; None if it is not known.

    It follows from the label of the type, from a comment behind its mass ("1 92.9 # Nb"), or from
    the mass.
    """
    return types_and_masses(path)[0]


def types_and_masses(path: PathLike) -> tuple[dict[int, str | None], dict[int, float]]:
    """`types_of_data`, and the masses in Da that the file has for its types."""
    labels: dict[int, str] = {}
    masses: dict[int, float] = {}
    section, n_types, n_atoms = "", 0, 0
    with open_text(path, "a LAMMPS data file") as text:
        for line in text:
            content, _, comment = (part.strip() for part in line.partition("#"))
            words = content.split()
            if words[1:] == ["atom", "types"]:
                n_types = int(words[0])
                at_most(str(path), n_types, ATOM_TYPES, "atom types", "correct its header")
            elif words[1:] == ["atoms"] and words[0].isdecimal():
                n_atoms = int(words[0])
            elif words and words[0][0].isalpha():
                section = " ".join(words)
                if section == "Atoms":  # only atoms follow
                    _check_length(path, text, n_atoms)
                    break
            elif section == "Atom Type Labels" and len(words) == 2:
                labels[int(words[0])] = words[1]
            elif section == "Masses" and len(words) == 2:
                kind = next((k for k in labels if labels[k] == words[0]), 0) or int(words[0])
                masses[kind] = float(words[1])
                labels.setdefault(kind, comment)
    # labels need not be symbols of elements
    names = {k: spelled(label) for k, label in labels.items() if label.isalpha()}
    types = {
        k: names[k] if atomic_number(names.get(k, "")) else element_of_mass(masses.get(k, 0.0))
        for k in range(1, n_types + 1)
    }
    return types, masses


def _check_length(path: PathLike, lines: Iterable[str], n_atoms: int) -> None:
    """QuorumError if a header claims millions of atoms, which ASE would allocate, without lines."""
    if n_atoms > 1_000_000 and (n_lines := sum(1 for _ in lines)) < n_atoms:
        raise QuorumError(
            f"{path}: its header says {n_atoms} atoms, but {n_lines} lines follow Atoms; correct it"
        )


def _numbers(path: PathLike, types: Mapping[int, str | None]) -> dict[int, int]:
    """Atomic number of each type; QuorumError if an element is not known."""
    if unknown := [str(k) for k, name in types.items() if name is None]:
        listed = " ".join(unknown) if len(unknown) <= 20 else f"{unknown[0]} … {unknown[-1]}"
        raise QuorumError(
            f"{path}: does not say the elements of the atom types {listed}; {Remedy.ELEMENTS}"
        )
    return {k: atomic_number(str(name)) for k, name in types.items()}
