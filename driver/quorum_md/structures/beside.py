"""Units and elements of a LAMMPS dump, from the log or script that belongs to it.

Most dumps have numbers of atom types in place of elements, and no units. The log has both, and is
usually in the same folder.
"""

import re
from contextlib import suppress
from fnmatch import fnmatch
from functools import lru_cache
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from .._lammps_words import commands_of, words_of
from ..elements import atomic_number, element_of_mass
from ..errors import QuorumError
from ..text import open_text
from .foreign import types_of_data

_NAMES = re.compile(r"(log|in|input)\b.*|.*\.(log|in|inp|lmp|lammps|lmps)(\.gz|\.xz|\.bz2)?")
_HEAD_CHARACTERS = 1 << 20  # part of a log that is read: its commands are at the start
_MOST_FILES = 50


class DumpFacts(NamedTuple):
    """Facts about a dump from its log or script."""

    units: str | None
    elements: tuple[str, ...]  # elements of types 1, 2, …; empty if they are not known
    source: str
    group: bool = False  # the dump has only some of the atoms


def facts_beside(dump: str) -> DumpFacts:
    """Find the units and elements of a dump in the logs and scripts of its folder.

    Only files with a command that writes the dump count. Facts that they do not have, or that
    differ between them, are left open.
    """
    return _facts_beside(dump, Path(dump).parent.stat().st_mtime_ns)


@lru_cache(maxsize=64)  # valid until the folder changes
def _facts_beside(dump: str, _: int) -> DumpFacts:
    path, facts = Path(dump), []
    files = sorted(file for file in path.parent.iterdir() if _NAMES.fullmatch(file.name))
    for file in files[:_MOST_FILES]:
        if file.is_file() and file != path:
            try:
                with open_text(file, "a log or script of LAMMPS") as text:
                    head = text.read(_HEAD_CHARACTERS)
            except QuorumError:  # another kind of file
                continue
            commands = [words_of(command) for _, command in commands_of(head)]
            if dumps := [words for words in commands if _writes(words, path.name)]:
                groups = {words[2 if words[0] == "dump" else 1] for words in dumps}
                units = dict(words[:2] for words in commands if len(words) > 1).get("units")
                elements = _elements(commands, path.parent)
                facts.append(DumpFacts(units, elements, str(file), groups != {"all"}))
    stated = {each.units for each in facts if each.units}
    known = {each.elements for each in facts if each.elements}
    return DumpFacts(
        stated.pop() if len(stated) == 1 else None,
        known.pop() if len(known) == 1 else (),
        facts[0].source if facts else "",
        any(each.group for each in facts),
    )


def _writes(words: list[str], name: str) -> bool:
    """Return whether a command writes the dump of this name."""
    place = {"dump": 5, "write_dump": 3}.get(words[0], len(words))
    file = Path("".join(words[place : place + 1])).name
    pattern = re.sub(r"\$\{.*?\}|\$\(.*?\)|\$\w", "*", file)
    plain = re.sub(r"\.(gz|xz|bz2)$", "", name)
    return bool(file) and (fnmatch(name, pattern) or fnmatch(plain, pattern))


def _elements(commands: list[list[str]], folder: Path) -> tuple[str, ...]:
    """Elements of the atom types, from the end of `pair_coeff * *`, or else from the masses."""
    names: dict[int, str | None] = {}
    masses: dict[int, str | None] = {}
    for words in commands:
        if words[:3] == ["pair_coeff", "*", "*"]:
            last = takewhile(
                lambda word: word == "NULL" or atomic_number(word), reversed(words[3:])
            )
            names |= {k: name for k, name in enumerate([*last][::-1], 1) if name != "NULL"}
        elif words[0] == "mass" and len(words) > 2 and words[1].isdecimal():
            with suppress(ValueError):  # the mass may be a variable
                masses[int(words[1])] = element_of_mass(float(words[2]))
        elif words[0] == "read_data" and len(words) > 1 and (folder / words[1]).is_file():
            with suppress(QuorumError, ValueError):  # another kind of file
                masses |= types_of_data(folder / words[1])
    types = names or masses
    if not types or None in types.values() or sorted(types) != list(range(1, len(types) + 1)):
        return ()
    return tuple(str(types[k]) for k in sorted(types))
