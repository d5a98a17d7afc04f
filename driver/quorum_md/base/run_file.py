"""Read a run file in TOML into dataclasses, one for each table, and write one.

An unknown or missing key and a value of another type is a `QuorumError` with file, table and key.
It has a line for each wrong key. `schema` has the validation.
"""

import dataclasses
import os
import re
import tomllib
import typing
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, TypeVar

import tomli_w

from ..errors import QuorumError, warn
from .gpus import GpuUse
from .reasons import Problem, Reason, problem_in
from .spellings import (
    Key,
    layout_of,
    name_of,
)
from .text import read_text
from .values import check_commas, match_name, unit_of

T = TypeVar("T")
_OF_LEARN = "average", "structure"  # tables that only a learn.toml has beside [dft]
_MOST_SCRIPT_LETTERS = 100_000  # that are searched for the name of a GPU
_PLAIN = str.maketrans("“”„‘’\u00a0", '"""\'\' ')
# parts of a TOML text: a comment, a key with its "=", a text in quotes, or a list without lists
_PARTS = re.compile(
    r"""\#.* | (?P<key>[\w-]+|"[^"\n]*"|'[^'\n]*')[ \t]*=
    | \"{3}[\s\S]*?\"{3} | '{3}[\s\S]*?'{3} | "(?:\\.|[^"\\\n])*" | '[^'\n]*'
    | \[(?P<numbers>(?:[-+.,_eE0-9\s]|\#.*\n)*+)\]""",
    re.VERBOSE,
)


class TableError(QuorumError):
    """An error that names its run file and table already, as the subject of its message."""


@dataclasses.dataclass(frozen=True)
class InputFile(typing.Generic[T]):
    """A parsed input file: its path, its tables, and the folder that its paths are relative to."""

    path: str
    settings: T
    root: Path
    names: Mapping[Key, Key] = dataclasses.field(default_factory=dict, repr=False, compare=False)

    @property
    def folder(self) -> Path:
        """The folder of the output."""
        return self.place(typing.cast(Any, self.settings).output.folder)

    def place(self, name: str) -> Path:
        """Resolve a path that the input names."""
        return self.root / name

    def error(self, table: str, text: str | Reason) -> QuorumError:
        """An error about a table of this file, or about the key that is the subject of `text`."""
        return _error(self.path, self.names, table, text)

    def title_of(self, table: str, key: str) -> str:
        """The table in which this file has a key of its settings, or would have it: "[run]"."""
        return name_of(self.names, table, key)[0]

    def warn_if_given(self, table: str, keys: Iterable[str], why: str) -> None:
        """Warn of keys that have no effect, unless they have their default.

        Released run files may have them, and must keep working.
        """
        values = getattr(self.settings, table)
        for field in dataclasses.fields(values):
            if field.name in keys and getattr(values, field.name) != field.default:
                problem = Problem(f"is not used, as {why}", "remove it", field.name)
                warn(str(self.error(table, problem)))


def _error(where: str, names: Mapping[Key, Key], table: str, text: str | Reason) -> QuorumError:
    """An error that names its table and key as the file has them."""
    problem = problem_in(text)
    place = name_of(names, table, problem.subject) if table else (problem.subject,)
    return TableError(problem.about(": ".join(filter(None, [where, *place]))))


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
        elif part["numbers"] and not match_name(key, others):
            unit = "K" if match_name(key, ["temperatures_K"]) else unit_of(key)
            try:
                check_commas(re.sub("#.*", "", part["numbers"]), unit)
            except QuorumError as error:
                line = text.count("\n", 0, part.start()) + 1
                raise QuorumError(f"{path}: line {line}: {key}: {error}") from None


def read(path: str) -> tuple[str, dict[str, Any]]:
    """The text of a TOML file, and its tables; raises `QuorumError`."""
    text = read_text(path, "a TOML file")
    try:
        return text, _parsed(text)
    except RecursionError:
        raise QuorumError(
            f"{path}: its lists or tables are nested too deeply; flatten them"
        ) from None
    except ValueError as error:
        advice = "correct it there; numbers have a decimal point, and texts quotes"
        raise QuorumError(f"{path}: is not valid TOML ({error}): {advice}") from error


def has_teacher(path: str) -> bool:
    """True for a phases.toml with [dft]. Unlike a learn.toml, it asks for no [average]."""
    content = read(path)[1]
    return bool(match_name("dft", content)) and not any(match_name(x, content) for x in _OF_LEARN)


def read_gpu_use(path: str) -> GpuUse:
    """Return what a run file, and the scripts and Python files that it names, say about GPUs."""
    text, content = read(path)
    tables = [table for table in content.values() if isinstance(table, dict)]
    values = [(key, value) for table in tables for key, value in table.items()]
    files = (os.path.join(os.path.dirname(path), x) for _, x in values if isinstance(x, str))
    for file in filter(os.path.isfile, files):
        with suppress(OSError), open(file, encoding="utf-8", errors="replace") as lines:
            text += "\n" + lines.read(_MOST_SCRIPT_LETTERS).partition("\0")[0]
    code = re.sub("#.*", "", text)
    # "cuda:0" in a script is the usual word for any GPU
    is_numbered = any(match_name("device", {key: x}) and ":" in str(x) for key, x in values)
    sizes = [x for key, x in values if key.startswith("ranks_per") and isinstance(x, int)]
    return GpuUse(
        is_asked=bool(re.search(r"\b(cuda|gpu)\b|[\"']-k(okkos)?[\"']", code)),
        is_numbered=is_numbered or bool(re.search("cuda:0*[1-9]", code)),
        ranks_per_job=max([1, *sizes]),
    )


def has_only_model(path: str) -> bool:
    """True if the table [potential] of a run file has a model, and no script."""
    content = read(path)[1]
    table = content.get(match_name("potential", content) or "")
    if not isinstance(table, dict):
        return False
    model, script = (table.get(match_name(key, table) or "") for key in ("model", "script"))
    return bool(model) and not script


def command_of(path: str) -> str:
    """The command of a run file, by its tables; "" if it has none of them."""
    content = read(path)[1]
    run = content.get(match_name("run", content) or "")
    if isinstance(run, dict) and match_name("production_steps", run):
        return "pin"
    of_pin = "liquid", "box", "order_parameter", "pin"
    if has_teacher(path):
        return "phases"
    if not match_name("dft", content) and (
        any(match_name(table, content) for table in of_pin) or Path(path).stem == "pin"
    ):
        return "pin"
    tables = {"dft": "learn", "exchange": "remd", "crystal": "pin", "phases": "phases"}
    tables["search"] = "phases"
    return next((command for table, command in tables.items() if match_name(table, content)), "")


def read_file(path: str, kind: type[T]) -> InputFile[T]:
    """Read a TOML file into the dataclass `kind`, a field for each table; raises `QuorumError`."""
    text, content = read(path)
    _check_lists(path, text.translate(_PLAIN), kind)
    settings, names = _validate(path, kind, content, lists_all=True)
    return InputFile(path, settings, Path(path).absolute().parent, names)


def from_table(where: str, kind: type[T], content: Mapping[str, Any]) -> T:
    """Build the dataclass `kind` from a table of TOML or JSON. Errors begin with `where`.

    Raises QuorumError for unknown or missing keys, and values of another type.
    """
    return _validate(where, kind, content)[0]


def _validate(
    where: str, kind: type[T], content: Mapping[str, Any], *, lists_all: bool = False
) -> tuple[T, dict[Key, Key]]:
    """As `from_table`, and the names that the content has for the keys of the dataclass.

    With `lists_all`, the error has all wrong keys, for a file that somebody is to correct.
    """
    from .schema import MISSING_TABLE, validate  # pydantic takes a tenth of a second to import

    names: dict[Key, Key] = {}
    if hasattr(kind, "SPELLINGS"):
        layout = layout_of(where, kind, content)
        content = layout.tables
        names = layout.names
    settings, mistakes = validate(kind, content)
    errors = []
    for tables, problem in mistakes:
        if problem.fact == MISSING_TABLE:
            problem = problem.about(name_of(names, problem.subject)[0].strip("[]"))
        if len(tables) > 1:  # an entry of a table such as [phases]
            errors.append(_error(f"{where}: [{tables[0]}]: {tables[1]}", {}, "", problem))
        else:
            errors.append(_error(where, names, "".join(tables), problem))
    if len(errors) > 1 and lists_all:
        lines = [f"{where}: has {len(errors)} wrong keys:", *map(str, errors)]
        raise TableError("\n  ".join(lines))
    if errors:
        raise errors[0]
    return settings, names


def format_run_file(comment: str, tables: Mapping[str, Any]) -> str:
    """Return the text of a run file. A table may be a dataclass, whose defaults are left out.

    Raises:
        QuorumError: for a value that TOML cannot hold.
    """
    return f"# {comment}\n\n{tomli_w.dumps(_as_toml('', tables))}"


def _as_toml(key: str, value: Any) -> Any:
    """Return the value of a key in the types that tomli-w writes."""
    if dataclasses.is_dataclass(value):
        pairs = ((field, getattr(value, field.name)) for field in dataclasses.fields(value))
        value = {field.name: x for field, x in pairs if x != field.default}
    elif hasattr(value, "tolist"):  # arrays and numbers of numpy
        value = value.tolist()
    if isinstance(value, Mapping):
        return {name: _as_toml(name, x) for name, x in value.items()}
    if isinstance(value, list | tuple):
        return [_as_toml(key, x) for x in value]
    if not isinstance(value, str | os.PathLike | int | float):
        raise QuorumError(f"{key}: got {value!r:.40}, expected a number, a text, a path or a list")
    return os.fspath(value) if isinstance(value, os.PathLike) else value
