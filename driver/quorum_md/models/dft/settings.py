"""The files on which results of DFT depend.

They are the files that the command names, and those that these scripts name or import in turn.
Comments of scripts, and so the lines #SBATCH, do not count.
"""

from __future__ import annotations

import ast
import hashlib
import json
import os
import re
from collections.abc import Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from ...base.files import sha256_of
from .code import Code

_SCRIPT_BYTES = 200_000  # larger files are data
_WORD = re.compile(r"[\w./~+@-]+")


@dataclass(frozen=True)
class Settings:
    """The command of DFT, and a digest of each of its files by name."""

    command: str
    scripts: dict[str, str]  # without comments
    data: dict[str, str]  # as "BYTES:SHA-256"
    comments: str = ""  # one digest of the scripts with their comments

    @property
    def digest(self) -> str:
        """One digest of all that may change a result."""
        return _digest(json.dumps([self.command, self.scripts, self.data], sort_keys=True))

    def changes(self, before: Settings) -> list[str]:
        """Names of the files that differ from those of other settings, and "command"."""
        now, then = self.scripts | self.data, before.scripts | before.data
        names = [name for name in then | now if now.get(name) != then.get(name)]
        return names if self.command == before.command else ["command", *names]


def read_settings(code: Code, folder: Path, ignored: Collection[Path] = ()) -> Settings:
    """The settings of a code whose calculations run in folders such as `folder`.

    `ignored` has files and folders that are no settings, although a script may name them.
    """
    scripts, data, whole = {}, {}, []
    # a word such as "cd x; python label.py" is a script by itself
    named = [*code.given_words, *_WORD.findall(code.command)]
    waiting, seen = [*_files(named, [code.root, folder])], set()
    for path in waiting:
        if path in seen or any(map(path.is_relative_to, ignored)):
            continue
        seen.add(path)
        name = str(path.relative_to(code.root) if path.is_relative_to(code.root) else path)
        if (text := _script(path, is_named=name in code.given_words)) is None:
            data[name] = _describe_data(path)
            continue
        scripts[name] = _digest(text)
        whole.append(sha256_of(path))
        waiting += _files(_names_in(text), [path.parent, code.root, folder])
    command = " ".join([*code.given_words, code.calculator, code.python]).strip()
    return Settings(command, scripts, data, _digest(" ".join([command, *whole])))


def has_grown(path: Path, before: str) -> bool:
    """True if a file has only been appended to, as a log is; `before` is from `Settings.data`."""
    size, _, digest = before.partition(":")
    with suppress(OSError), open(path, "rb") as file:
        return hashlib.sha256(file.read(int(size))).hexdigest() == digest
    return False


def _describe_data(path: Path) -> str:
    """Return "BYTES:SHA-256". A large file is read again only after it has been written to."""
    status = path.stat()
    if status.st_size <= _SCRIPT_BYTES:
        return f"{status.st_size}:{sha256_of(path)}"
    return f"{status.st_size}:{_hash_once(path, (status.st_ino, status.st_ctime_ns))}"


@cache
def _hash_once(path: Path, version: tuple[int, int]) -> str:
    return sha256_of(path)


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:16]


def _script(path: Path, is_named: bool) -> str | None:
    """The text of a script without its comments; None for any other file."""
    if path.stat().st_size > _SCRIPT_BYTES or b"\0" in (content := path.read_bytes()):
        return None
    if path.suffix == ".py":
        with suppress(SyntaxError, ValueError):
            return _without_docstrings(ast.parse(content))
    elif not (is_named or content.startswith(b"#!") or path.suffix in (".sh", ".bash", ".slurm")):
        return None
    lines = (line.strip() for line in content.decode(errors="replace").splitlines())
    return "\n".join(line for line in lines if line and not re.match("#(?!!)", line))


def _without_docstrings(tree: ast.Module) -> str:
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.FunctionDef | ast.ClassDef):
            node.body = node.body[1:] if ast.get_docstring(node) is not None else node.body
    return ast.unparse(tree)


def _names_in(text: str) -> list[str]:
    """Words of a script that may name a file: as they are, behind a variable, or as a module."""
    words = _WORD.findall(text)
    modules = re.findall(r"^\s*(?:from|import) (.+)|-m +([\w.]+)", text, re.MULTILINE)
    names = [name for line in modules for name in re.findall(r"[\w.]+", " ".join(line))]
    paths = [name.strip(".").replace(".", "/") for name in names]
    paths += [f"{first}/{last}" for first in paths[:50] for last in paths[:50]]  # from … import
    behind = re.findall(r"(?:\$\w+|[})])\"?/([\w./+@-]+)", text)
    return [*words, *behind, *(f"{path}{end}" for path in paths for end in (".py", "/__init__.py"))]


def _files(words: list[str], folders: list[Path]) -> Iterator[Path]:
    """Readable files that words name in these folders, or in a folder that another word names."""
    words = [os.path.expanduser(word) for word in dict.fromkeys(words)]

    def places(bases: list[Path]) -> list[Path]:
        names = (os.path.normpath(os.path.join(x, word)) for x in map(str, bases) for word in words)
        return [Path(name) for name in names if os.access(name, os.F_OK)]

    named = [path for path in dict.fromkeys(places(folders)) if os.path.isdir(path)]
    for path in dict.fromkeys(places([*folders, *named])):
        is_of_system = path.parts[1:2] in (("proc",), ("sys",), ("dev",))
        if not is_of_system and os.path.isfile(path) and os.access(path, os.R_OK):
            yield path
