"""Structures in formats that ASE reads, with checks of their elements and sites."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from .._limits import ATOM_TYPES, at_most
from ..elements import atomic_number, element_of_mass, spelled, symbol
from ..errors import QuorumError
from ..text import PathLike, open_text, plain_file

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

_HEAD_CHARACTERS = 1 << 14
_DATA = re.compile(r"^\s*(\S+\s+\S+\s+xlo\s+xhi|(\S+\s+){3}avec)\b", re.M)  # the box of a data file


def read_with_ase(path: PathLike, elements: Sequence[str] | None = None) -> list[Atoms]:
    """Read all structures of a file with ASE. It may be compressed, and text in any encoding.

    Args:
        elements: element of each atom type, for LAMMPS data files without elements.

    Raises:
        QuorumError: ASE cannot read the file, or the elements of its atoms are not known.
    """
    is_data = False
    try:
        with suppress(QuorumError), open_text(path, "") as text:  # a binary file
            is_data = _DATA.search(text.read(_HEAD_CHARACTERS)) is not None
        try:
            frames = _read(path, is_data, elements)
        except UnicodeDecodeError:  # another encoding, which the start of the file did not show
            frames = _read(path, is_data, elements, recode=True)
    except QuorumError:
        raise
    # readers of ASE raise almost anything on a malformed file
    except Exception as error:
        if type(error).__name__ == "UnknownFileTypeError":
            raise QuorumError(
                f"{path}: holds no structures in a known format; expected extended XYZ, CIF, a "
                "LAMMPS dump, or another file that ASE reads"
            ) from error
        reason = str(error).splitlines()[0] if str(error) else type(error).__name__
        raise QuorumError(f"{path}: ASE cannot read it ({reason})") from error
    for atoms in frames:
        _check_sites(atoms, path)
    return frames


def _read(
    path: PathLike, is_data: bool, elements: Sequence[str] | None, recode: bool = False
) -> list[Atoms]:
    from ase.io import read  # slow to import, and not always needed

    options: dict[str, Any] = {}
    if is_data:
        types = types_of_data(path)
        if elements is not None:
            types = dict(enumerate(map(symbol, elements), 1))
        options = {"format": "lammps-data", "Z_of_type": _numbers(path, types), "units": "metal"}
    with plain_file(path, recode) as plain:
        frames: list[Atoms] = read(plain, ":", parallel=False, **options)
        return frames


def _check_sites(atoms: Atoms, path: PathLike) -> None:
    """Raise QuorumError if a site has several elements, or is partly empty.

    ASE would put the last element there.
    """
    for parts in atoms.info.get("occupancy", {}).values():
        if len(parts) > 1 or abs(sum(parts.values()) - 1) > 0.01:
            shares = ", ".join(f"{name} {share:g}" for name, share in parts.items())
            raise QuorumError(
                f"{path}: a site has the occupancy {shares}, expected one element at each site; "
                "make an ordered or random structure of it (`composition` in pin.toml)"
            )


# --- LAMMPS data files (https://docs.lammps.org/read_data.html) -----------------------------------


def types_of_data(path: PathLike) -> dict[int, str | None]:
    """Element of each atom type in a LAMMPS data file; None if it is not known.

    It follows from the label of the type, from a comment behind its mass ("1 92.9 # Nb"), or from
    the mass.
    """
    labels: dict[int, str] = {}
    masses: dict[int, str | None] = {}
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
                kind = labels.get(int(words[0])) or words[0]
                masses[int(words[0])] = element_of_mass(float(words[1]))
                labels.setdefault(int(words[0]), comment or kind)
    # labels need not be symbols of elements
    names = {k: spelled(label) for k, label in labels.items() if label.isalpha()}
    return {
        k: names[k] if atomic_number(names.get(k, "")) else masses.get(k)
        for k in range(1, n_types + 1)
    }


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
            f"{path}: does not say the elements of the atom types {listed}; give "
            "--elements, one for each type"
        )
    return {k: atomic_number(str(name)) for k, name in types.items()}
