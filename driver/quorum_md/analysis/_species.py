"""Count the species in a LAMMPS run: the types that have atoms, and differ in forces or mass."""

import re
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import NamedTuple

from .._io.text import plain_file
from .._parsing.lammps_words import _covers
from ..runs.lammps.log import ThermoTable
from ..runs.lammps.script import Words, _elements, number_of

_ALL_ATOMS = (("group", "all"), ("atom", "*"), ("type", "*"))  # selections of `set`
_CHANGING = ("atom/swap", "quorum/swap", "sgcmc", "gcmc", "deposit", "evaporate")  # fixes


class Species(NamedTuple):
    """The number of species in a run."""

    most: int
    is_certain: bool  # otherwise some of them may have no atoms


def species_in(table: ThermoTable) -> Species:
    """Count the species of a run, given with all commands since the start of LAMMPS.

    Atoms that bonds join into molecules count as one species.
    """
    if any(style.startswith("bond_style") for style in table.script.others):
        return Species(1, True)
    coefficients = table.script.pair[1:]
    masses = [words[1:] for words in table.commands if words[0] == "mass" and len(words) > 2]
    files = [words[1] for words in table.commands if words[0] == "read_data" and words[1:]]
    data = _masses_in_data(Path(table.path).parent / files[0], table.n_atoms) if files else {}
    named = {1, *(k for words in coefficients for k in range(1, len(_elements(words)) + 1))}
    for words in (*coefficients, *masses):
        named |= {int(x) for x in re.findall(r"\b\d{1,9}\b", "".join(words[:1]))}
    types, is_certain = _types_with_atoms(table.commands, named | {*data}, {*data})

    def mass(kind: int) -> float | None:
        stated = (number_of(words[1], {}) for words in reversed(masses) if _covers(words[0], kind))
        return next(stated, data.get(kind))

    kinds = {(_forces(k, coefficients), mass(k)) for k in types}
    return Species(max(1, len(kinds)), is_certain or len(kinds) < 2)


def _types_with_atoms(
    commands: Sequence[Words], named: set[int], of_data: set[int]
) -> tuple[set[int], bool]:
    """Types that may have atoms after some commands, and True if all of them do.

    `named` are all types of the log, `of_data` those with atoms in its first data file.
    """
    types, is_certain = set(named), False
    for command in commands:
        match command:
            case [_, "CPU", *_]:  # the report of a command
                pass
            case ["create_box", *_]:
                types, is_certain = set(), True
            case ["read_data", _, *options]:
                is_certain = bool(of_data) and "add" not in options
                types = set(of_data if is_certain else named)
            case ["create_atoms", kind, *options]:
                bases = [options[k + 2] for k, x in enumerate(options[:-2]) if x == "basis"]
                is_plain = "mol" not in options and all(map(str.isdecimal, (kind, *bases)))
                types |= {*map(int, (kind, *bases))} if is_plain else named
                is_certain = is_certain and is_plain
            case ["set", selection, which, *options] if "type" in " ".join(options):
                after = _after_set(types, (selection, which), options)
                types = types | named if after is None else after
                is_certain = is_certain and after is not None
            case ["delete_atoms", *_]:
                is_certain = False
            case ["read_restart" | "read_dump", *_]:
                types, is_certain = types | named, False
            case ["fix", _, _, style, *_] if style in _CHANGING:
                types, is_certain = types | named, False
    return types, is_certain


def _after_set(types: set[int], selection: Words, options: Sequence[str]) -> set[int] | None:
    """Types with atoms after a command `set`; None if it names a type by its label."""
    place = next(k for k, word in enumerate(options) if "type" in word)
    keyword, kind, amount = [*options[place:], "", ""][:3]
    if not kind.isdecimal():
        return None
    part = 1.0 if keyword == "type" else number_of(amount, {})
    if part == 0:
        return types
    if part == 1 and keyword != "type/subset":  # all selected atoms change
        if selection in _ALL_ATOMS:
            return {int(kind)}
        if selection[0] == "type":
            types = {k for k in types if not _covers(selection[1], k)}
    return types | {int(kind)}


def _masses_in_data(path: Path, n_atoms: int | None) -> dict[int, float]:
    """Mass of each type that has atoms in a data file; empty if it is not the file of the run."""
    from ase.io.lammpsdata import read_lammps_data

    try:
        with plain_file(path) as plain:
            atoms = read_lammps_data(plain, Z_of_type=defaultdict(lambda: 1))
    except Exception:  # noqa: BLE001  readers of ASE raise almost anything
        return {}
    if not (n_atoms and len(atoms)) or n_atoms % len(atoms):  # it may be replicated
        return {}
    return dict(zip(atoms.arrays["type"].tolist(), atoms.get_masses().tolist(), strict=True))


def _forces(kind: int, coefficients: Sequence[Words]) -> tuple[Words, ...]:
    """All that pair_coeff says about two atoms of one type."""
    return tuple(
        _elements(words)[kind - 1 : kind] or words[2:]
        for words in coefficients
        if len(words) > 2 and all(_covers(word, kind) for word in words[:2])
    )
