"""Units, elements and masses of a LAMMPS dump, from the log or script that belongs to it.

Most dumps have numbers of atom types in place of elements, and no units. The log has both, and is
usually in the same folder.
"""

import math
import re
import struct
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from fnmatch import fnmatch
from functools import lru_cache, partial
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from ..base.checks import ATOM_TYPES
from ..base.elements import atomic_number, element_of_mass
from ..base.lammps_words import commands_of, covers, words_of
from ..base.text import COMPRESSION_SUFFIX, open_text, read_head
from ..errors import QuorumError
from ..migrations.moved_modules import find_moved_name
from .foreign import types_and_masses, types_of_data
from .masses import Masses
from .pair_masses import SETS_MASSES, read_pair_masses

_NAMES = re.compile(r"(log|in|input)\b.*|.*\.(log|in|inp|lmp|lammps|lmps)(\.gz|\.xz|\.bz2|\.zst)?")
_HEAD_CHARACTERS = 1 << 20  # part of a log that is read: its commands are at the start
_OF_LOG = re.compile(r"^(LAMMPS \(|Per MPI rank memory)", re.MULTILINE)
# In the head of a binary restart file, fields 17 and 38 have the number of types and the masses.
_RESTART_TYPES = re.compile(rb"LammpS RestartT.*?\x11\0\0\0(..\0\0)\x12\0\0\0.*?\x26\0\0\0\1", re.S)
_Commands = Sequence[Sequence[str]]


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
    return search_folder(dump, may_guess=True)[0]


def search_folder(dump: str, may_guess: bool) -> tuple[DumpFacts, Masses]:
    """The facts and masses on which the files that write a dump agree.

    A name with a variable may be that of any run. So it counts only with `may_guess`.
    """
    return _beside(dump, may_guess, Path(dump).parent.stat().st_mtime_ns)


def find_writing_logs(dump: str) -> list[Path]:
    """Return the logs beside a dump that name it as their output."""
    path = Path(dump)
    logs = []
    for file in sorted(
        x for x in path.parent.iterdir() if _NAMES.fullmatch(x.name) and x.is_file()
    ):
        status = file.stat()
        writers = _find_dump_commands(file.absolute(), (status.st_mtime_ns, status.st_size))
        is_named = any(_writes(words, path.name, with_variables=False) for words in writers)
        if is_named and _OF_LOG.search(_read_head(file)):
            logs.append(file)
    return logs


def find_facts(commands: _Commands, file: Path, dump: str) -> DumpFacts:
    """The facts of a dump by the commands of one log or script."""
    dumps = (words for words in commands if _writes(words, Path(dump).name))
    groups = {words[2 if words[0] == "dump" else 1] for words in dumps}
    units = {words[0]: words[1] for words in commands if len(words) > 1}.get("units")
    return DumpFacts(units, _elements(commands, file.parent), str(file), bool(groups - {"all"}))


@lru_cache(maxsize=64)  # valid until the folder changes
def _beside(dump: str, with_variables: bool, _: int) -> tuple[DumpFacts, Masses]:
    path, facts, masses = Path(dump), [], list[Masses]()
    files = sorted(file for file in path.parent.iterdir() if _NAMES.fullmatch(file.name))
    for file in files:
        if file.is_file() and file != path:
            status = file.stat()
            writers = _find_dump_commands(file.absolute(), (status.st_mtime_ns, status.st_size))
            if not any(_writes(words, path.name, with_variables) for words in writers):
                continue
            commands = [words_of(command) for _, command in commands_of(_read_head(file))]
            if dumps := [words for words in commands if _writes(words, path.name)]:
                facts.append(find_facts(commands, file, dump))
                start = commands.index(dumps[-1])
                runs = (k for k, words in enumerate(commands) if k > start and words[0] == "run")
                end = next(runs, len(commands)) if dumps[-1][0] == "dump" else start
                masses.append(masses_of(commands[:end], file))
    stated = {each.units for each in facts if each.units}
    known = {each.elements for each in facts if each.elements}
    agreed = DumpFacts(
        stated.pop() if len(stated) == 1 else None,
        known.pop() if len(known) == 1 else (),
        facts[0].source if facts else "",
        any(each.group for each in facts),
    )
    # a script lacks the masses that are variables
    most = max(masses, key=lambda each: len(each.of_types), default=Masses())
    agree = all(each.of_types.items() <= most.of_types.items() for each in masses)
    return agreed, most if agree else Masses()


def _read_head(file: Path) -> str:
    """The start of a log or script; empty for another kind of file."""
    with suppress(QuorumError), open_text(file, "a log or script of LAMMPS") as text:
        return text.read(_HEAD_CHARACTERS)
    return ""


@lru_cache(maxsize=4096)  # valid until the file changes
def _find_dump_commands(file: Path, _: tuple[int, int]) -> list[list[str]]:
    """The commands of a file that may write a dump. Its other lines are not parsed, for speed."""
    lines = re.sub(r"&[ \t\r]*\n", " ", _read_head(file)).split("\n")
    commands = (text for line in lines if "dump" in line for _, text in commands_of(line))
    return [*map(words_of, commands)]


def _writes(words: Sequence[str], name: str, with_variables: bool = True) -> bool:
    """Return whether a command writes the dump of this name."""
    place = {"dump": 5, "write_dump": 3}.get(words[0], len(words))
    file = Path("".join(words[place : place + 1])).name
    pattern = re.sub(r"\$\{.*?\}|\$\(.*?\)|\$\w", "*", file) if with_variables else file
    plain = COMPRESSION_SUFFIX.sub("", name)
    return bool(file) and (fnmatch(name, pattern) or fnmatch(plain, pattern))


def _elements(commands: _Commands, folder: Path) -> tuple[str, ...]:
    """Elements of the atom types, from the end of `pair_coeff * *`, or else from the masses."""
    names: dict[int, str | None] = {}
    masses: dict[int, str | None] = {}
    for words in commands:
        if [*words[:3]] == ["pair_coeff", "*", "*"]:
            last = takewhile(_is_element, reversed(words[3:]))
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


def masses_of(commands: _Commands, file: Path) -> Masses:
    """The masses after the commands of a log or script, with the names that its dumps have."""
    names: Sequence[str] = _elements(commands, file.parent)
    for words in commands:
        if words[0] == "dump_modify" and "element" in words:
            names = [*takewhile(atomic_number, words[words.index("element") + 1 :])] or names
    found_Da = masses_of_types(commands, file.parent, with_pair_files=True)
    known_Da = {kind: mass_Da for kind, mass_Da in found_Da.items() if not math.isnan(mass_Da)}
    hidden_by = _name_hidden_masses(commands, bool(found_Da))
    if len(known_Da) < len(found_Da):
        hidden_by = hidden_by or "pair_coeff"
    return replace(Masses.by_type(str(file), known_Da, names), hidden_by=hidden_by)


def _name_hidden_masses(commands: _Commands, are_any_known: bool) -> str:
    """Return the command that sets masses which cannot be read, or ""."""
    if any(words[0] == "set" and "mass" in words[3:] for words in commands):
        return "set … mass"
    styles = (word for words in commands if words[0] == "pair_style" for word in words[1:])
    is_restart = any(words[0] == "read_restart" for words in commands)
    is_hidden = is_restart and not (are_any_known or any(map(SETS_MASSES.match, styles)))
    return "read_restart" if is_hidden else ""


def _read_restart_masses(path: Path) -> dict[int, float]:
    """Return the mass in Da of each type in a restart file of LAMMPS; none for another file."""
    with suppress(QuorumError, struct.error):
        head = read_head(path, "a restart file") if path.is_file() else b""
        if match := _RESTART_TYPES.match(head):
            n_types = int.from_bytes(match[1], "little")
            return dict(enumerate(struct.unpack_from(f"<{n_types}d", head, match.end()), 1))
    return {}


def masses_of_types(
    commands: _Commands, folder: Path, *, with_pair_files: bool = False
) -> dict[int, float]:
    """Mass in Da of each atom type that some commands, or their data files, give one.

    A type whose mass a pair style sets is left out, unless `with_pair_files` is true. It then has
    the mass in that style's file, or NaN if that cannot be read.
    """
    masses: dict[int, float] = {}
    labels: dict[str, str] = {}
    n_types, style = 0, ""
    for words in commands:
        match words:
            case ["create_box", number, *_] if number.isdecimal():
                masses, n_types = {}, min(int(number), ATOM_TYPES)
            case ["read_data", name, *options]:
                masses = masses if "add" in options else {}
                with suppress(QuorumError, ValueError):  # another kind of file, or none
                    types, own = types_and_masses(folder / name)
                    masses, n_types = masses | own, max(n_types, len(types))
            case ["read_restart", name, *_]:
                masses = _read_restart_masses(folder / name) or masses
                n_types = max(n_types, len(masses))
            case ["labelmap", "atom", *pairs]:
                labels |= dict(zip(pairs[1::2], pairs[::2], strict=False))
            case ["mass", word, value]:
                word = labels.get(word, word)
                n_types = max(n_types, int(word) if word.isdecimal() else 1)
                for kind in (k for k in range(1, min(n_types, ATOM_TYPES) + 1) if covers(word, k)):
                    masses.pop(kind, None)
                    with suppress(ValueError):  # a variable
                        masses[kind] = float(value)
            case ["pair_style", name, *_]:
                style = name
            case ["pair_coeff", word, _, *rest] if rest:
                substyle = rest.pop(0) if style.startswith("hybrid") else style
                rest = rest[1:] if "".join(rest[:1]).isdecimal() else rest  # which use of it
                if SETS_MASSES.match(substyle) and rest:
                    # the style `eam` names no elements
                    n_named = n_types or len([*takewhile(_is_element, reversed(rest[1:]))])
                    names = rest[1:][-n_named:] or [
                        "" for _ in range(min(n_types or 1, ATOM_TYPES))
                    ]
                    by_type = dict(enumerate(names, 1))
                    by_type = {k: x for k, x in by_type.items() if x != "NULL" and covers(word, k)}
                    masses = {k: x for k, x in masses.items() if k not in by_type}
                    if with_pair_files and "spline" not in substyle:
                        of_file = read_pair_masses(substyle, rest, [*by_type.values()], folder)
                        masses |= zip(by_type, of_file, strict=True)
    return masses


def _is_element(word: str) -> bool:
    return word == "NULL" or bool(atomic_number(word))


if not TYPE_CHECKING:  # for the names that pickles seek in this module
    __getattr__ = partial(find_moved_name, __name__)
