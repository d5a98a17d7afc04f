"""Read TOML input into dataclasses, one for each table.

An unknown or missing key and a value of another type is a `QuorumError` with file, table and key.
"""

import dataclasses
import re
import tomllib
import typing
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

from ._commas import check_commas
from ._reasons import Problem, problem_in
from .checks import nearest
from .errors import QuorumError, warn
from .text import read_text
from .values import convert, meant, unit_of

T = TypeVar("T")
_PLAIN = str.maketrans("“”„‘’\u00a0", '"""\'\' ')
# parts of a TOML text: a comment, a key with its "=", a text in quotes, or a list without lists
_PARTS = re.compile(
    r"""\#.* | (?P<key>[\w-]+|"[^"\n]*"|'[^'\n]*')[ \t]*=
    | \"{3}[\s\S]*?\"{3} | '{3}[\s\S]*?'{3} | "(?:\\.|[^"\\\n])*" | '[^'\n]*'
    | \[(?P<numbers>(?:[-+.,_eE0-9\s]|\#.*\n)*+)\]""",
    re.VERBOSE,
)


class _TableError(QuorumError):
    """An error that names its run file and table already, as the subject of its message."""


@dataclasses.dataclass(frozen=True)
class InputFile(typing.Generic[T]):
    """A parsed input file: its path, its tables, and the folder that its paths are relative to."""

    path: str
    settings: T
    root: Path

    @property
    def folder(self) -> Path:
        """The folder of the output."""
        return self.place(typing.cast(Any, self.settings).output.folder)

    def place(self, name: str) -> Path:
        """Resolve a path that the input names."""
        return self.root / name

    def error(self, table: str, text: str) -> QuorumError:
        """An error about a table of this file."""
        problem, where = problem_in(text), f"{self.path}: [{table}]"
        return _TableError(
            problem.about(f"{where}: {problem.subject}" if problem.subject else where)
        )

    def _warn_if_given(self, table: str, keys: Iterable[str], why: str) -> None:
        """Warn of keys that have no effect, unless they have their default.

        Released run files may have them, and must keep working.
        """
        values = getattr(self.settings, table)
        for field in dataclasses.fields(values):
            if field.name in keys and getattr(values, field.name) != field.default:
                problem = Problem(f"is not used, as {why}", "remove it", field.name)
                warn(str(self.error(table, problem)))


def _parsed(text: str) -> dict[str, Any]:
    """Tables of a TOML text, also with the quotes and blanks of a word processor."""
    try:
        return tomllib.loads(text)
    except ValueError:
        plain = text.translate(_PLAIN)
        if plain == text:
            raise
        return tomllib.loads(plain)


def _keys_without_reals(kind: type) -> Iterator[str]:
    """Keys in all tables of a dataclass that take no real numbers, as `repeats` and `seeds`."""
    for key, hint in typing.get_type_hints(kind).items():
        if dataclasses.is_dataclass(hint):
            yield from _keys_without_reals(typing.cast(type, hint))
        elif "float" not in str(hint):
            yield key


def _check_lists(path: str, text: str, kind: type) -> None:
    """Raise `QuorumError` for a decimal comma in a list, which TOML takes for two numbers."""
    key, others = "", [*_keys_without_reals(kind)]
    for part in _PARTS.finditer(text):
        if part["key"]:
            key = part["key"].strip("\"'")
        elif part["numbers"] and not meant(key, others):
            unit = "K" if meant(key, ["temperatures_K"]) else unit_of(key)
            try:
                check_commas(re.sub("#.*", "", part["numbers"]), unit)
            except QuorumError as error:
                line = text.count("\n", 0, part.start()) + 1
                raise QuorumError(f"{path}: line {line}: {key}: {error}") from None


def _read(path: str) -> tuple[str, dict[str, Any]]:
    """The text of a TOML file, and its tables; raises `QuorumError`."""
    text = read_text(path, "a TOML file")
    try:
        return text, _parsed(text)
    except ValueError as error:
        advice = "correct it there; numbers have a decimal point, and texts quotes"
        raise QuorumError(f"{path}: is not valid TOML ({error}): {advice}") from error


def _tables_of(path: str) -> list[str]:
    """The names of the tables in a TOML file; raises `QuorumError`."""
    return [*_read(path)[1]]


def read_file(path: str, kind: type[T]) -> InputFile[T]:
    """Read a TOML file into the dataclass `kind`, a field for each table; raises `QuorumError`."""
    text, content = _read(path)
    _check_lists(path, text.translate(_PLAIN), kind)
    return InputFile(path, from_table(path, kind, content), Path(path).absolute().parent)


def _kind_of_named_tables(hint: Any) -> type | None:
    """The dataclass of a `dict[str, dataclass]`; None for any other type."""
    inner = typing.get_args(hint)[1] if typing.get_origin(hint) is dict else None
    return typing.cast(type, inner) if dataclasses.is_dataclass(inner) else None


def _named_tables(where: str, kind: type[T], content: Any) -> dict[str, T]:
    """A dataclass for each entry of a table, under the name that the user gave it."""
    tables = content.items() if isinstance(content, dict) else [("its content", content)]
    for name, table in tables:
        if not isinstance(table, dict):
            raise QuorumError(f"{where}: {name}: got {table!r}, expected NAME = {{ key = … }}")
    return {name: from_table(f"{where}: {name}", kind, table) for name, table in tables}


def from_table(where: str, kind: type[T], content: Mapping[str, Any]) -> T:
    """Build the dataclass `kind` from a table of TOML or JSON. Errors begin with `where`.

    Raises QuorumError for unknown or missing keys, and values of another type.
    """
    fields = {f.name: f for f in dataclasses.fields(typing.cast(Any, kind))}
    hints = typing.get_type_hints(kind, include_extras=True)
    arguments: dict[str, Any] = {}
    for written, value in content.items():
        key = meant(written, fields)
        if key is None:
            raise QuorumError(
                f"{where}: {written}: there is no such key; {nearest(written, fields)}"
            )
        if key in arguments:
            raise QuorumError(f"{where}: {written}: {key} is there twice; remove one")
        if dataclasses.is_dataclass(hints[key]):
            if not isinstance(value, dict):
                raise QuorumError(f"{where}: {key}: got {value!r}, expected a table [{key}]")
            arguments[key] = from_table(f"{where}: [{key}]", typing.cast(type, hints[key]), value)
        elif inner := _kind_of_named_tables(hints[key]):
            arguments[key] = _named_tables(f"{where}: [{key}]", inner, value)
        elif isinstance(fields[key].default, float) and str(value) == str(fields[key].default):
            arguments[key] = fields[key].default  # which may be infinite
        else:
            try:
                arguments[key] = convert(hints[key], value, unit_of(key))
            except QuorumError as error:
                raise QuorumError(f"{where}: {key}: {error}") from None
    for name, field in fields.items():
        needed = field.default is field.default_factory is dataclasses.MISSING
        if needed and name not in arguments:
            is_table = dataclasses.is_dataclass(hints[name]) or _kind_of_named_tables(hints[name])
            entry = "table" if is_table else "key"
            raise QuorumError(f"{where}: {name}: this {entry} is missing; add it")
    try:
        return kind(**arguments)
    except QuorumError as error:  # from __post_init__, begins with the key
        raise QuorumError(f"{where}: {error}") from error
