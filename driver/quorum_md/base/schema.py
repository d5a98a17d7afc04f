"""Validate nested tables with pydantic, against the dataclasses that describe them.

pydantic finds all unknown, missing and wrong keys. `values.convert` reads the single values, as
people type them, and `__post_init__` of a dataclass checks how they fit together.
"""

from collections.abc import Mapping
from copy import deepcopy
from dataclasses import MISSING, Field, fields, is_dataclass
from functools import cache, partial
from typing import Annotated, Any, NamedTuple, get_type_hints

import pydantic

from ..errors import QuorumError
from .reasons import Problem, problem_in
from .spellings import keys_of_tables, kind_of_named_tables, named_tables, no_such_key
from .values import convert, match_name, unit_of

MISSING_TABLE = "this table is missing; add it"


class Mistake(NamedTuple):
    """One mistake in nested tables."""

    tables: tuple[str, ...]  # the path to the table that has it: (), ("run",) or ("phases", "fcc")
    problem: Problem  # its subject is the key, if it concerns one

    @property
    def location(self) -> tuple[str, ...]:
        """The path to its key."""
        return *self.tables, self.problem.subject


def validate(kind: type, content: Mapping[str, Any]) -> tuple[Any, list[Mistake]]:
    """Build a dataclass from a table. Returns it and no mistakes, or None and all mistakes.

    `__post_init__` sees only a table whose keys are right, and stops at its first complaint. So the
    wrong keys are removed, and the rest is tried again.
    """
    built, mistakes = _try_building(kind, content)
    rest = deepcopy(content) if mistakes else {}
    new = [x for x in mistakes if _remove_key(rest, x.location)]
    while new:
        # a complaint about a key that is not there may follow from the removals
        new = [x for x in _try_building(kind, rest)[1] if _remove_key(rest, x.location)]
        mistakes += new
    return built, sorted(mistakes, key=lambda x: _locate(content, x.tables or x.location))


def _try_building(kind: type, content: Mapping[str, Any]) -> tuple[Any, list[Mistake]]:
    try:
        return _make_adapter(kind).validate_python(content), []
    except pydantic.ValidationError as error:
        entries = error.errors()
    # a misspelt key is also missing, which needs no message of its own
    misspelt = {x["loc"][:-1] for x in entries if x["type"] == "extra_forbidden"}
    entries = [x for x in entries if x["type"] != "missing" or x["loc"][:-1] not in misspelt]
    entries.sort(key=lambda x: _locate(content, x["loc"]))
    return None, [_describe(kind, entry) for entry in entries]


def _remove_key(table: Any, location: tuple[str, ...]) -> bool:
    """Remove the key at a location in nested tables, and return whether it was there."""
    if not isinstance(table, dict) or (written := match_name(location[0], table)) is None:
        return False
    if location[1:]:
        return _remove_key(table[written], location[1:])
    del table[written]
    return True


@cache
def _make_adapter(kind: type) -> pydantic.TypeAdapter[Any]:
    return pydantic.TypeAdapter(_annotate_table(kind))


def _annotate_table(kind: type) -> Any:
    """Return the type with which pydantic makes a dataclass from a table."""
    hints = get_type_hints(kind, include_extras=True)
    keys: dict[str, Any] = {}
    for place, field in enumerate(fields(kind)):
        is_needed = field.default is MISSING and field.default_factory is MISSING
        # under an alias, since pydantic reserves names such as `copy` and `_hidden`
        settings = pydantic.Field(... if is_needed else None, alias=field.name)
        keys[f"key_{place}"] = (_annotate_value(hints[field.name], field), settings)
    strict = pydantic.ConfigDict(extra="forbid")
    return Annotated[
        pydantic.create_model(kind.__name__, __config__=strict, **keys),
        pydantic.BeforeValidator(partial(_correct_keys, [field.name for field in fields(kind)])),
        pydantic.AfterValidator(partial(_build, kind)),
    ]


def _annotate_value(hint: Any, field: Field[Any]) -> Any:
    """Return the type of a key: a table, named tables, or a single value."""
    if isinstance(hint, type) and is_dataclass(hint):
        return _annotate_table(hint)
    if inner := kind_of_named_tables(hint):
        entries = dict[str, _annotate_table(inner)]  # type: ignore[misc,valid-type]
        return Annotated[entries, pydantic.BeforeValidator(partial(_expand_entries, inner))]
    return Annotated[Any, pydantic.PlainValidator(partial(_read_value, hint, field))]


def _correct_keys(known: list[str], table: Any) -> Any:
    """Return a table whose keys have the case, hyphens and underscores of the known ones."""
    if not isinstance(table, Mapping):
        return table
    corrected = {}
    for written, value in table.items():
        key = match_name(written, known) or written
        if key in corrected:
            raise QuorumError(Problem(f"{key} is there twice", "remove one", written))
        corrected[key] = value
    return corrected


def _expand_entries(kind: Any, entries: Any) -> Any:
    """Return named tables with their short forms written out, if their dataclass has such."""
    if hasattr(kind, "expand") and isinstance(entries, dict):
        entries = {name: kind.expand(name, entry) for name, entry in entries.items()}
    return named_tables(entries)


def _read_value(hint: Any, field: Field[Any], value: Any) -> Any:
    if isinstance(field.default, float) and str(value) == str(field.default):
        return field.default  # which may be infinite
    return convert(hint, value, unit_of(field.name))


def _build(kind: type, table: pydantic.BaseModel) -> Any:
    """Make the dataclass from the given keys, so that it applies its own defaults."""
    keys = type(table).model_fields
    return kind(**{str(keys[key].alias): getattr(table, key) for key in table.model_fields_set})


def _locate(content: Any, location: tuple[Any, ...]) -> list[int]:
    """Return the places of a key and of its tables in their file; a missing key comes last."""
    if not location or not isinstance(content, Mapping):
        return []
    for place, (written, value) in enumerate(content.items()):
        if match_name(written, location[:1]):
            return [place, *_locate(value, location[1:])]
    return [len(content)]


def _find_type(kind: Any, location: tuple[str, ...]) -> Any:
    """Return the annotation of the key at a location."""
    for key in location:
        kind = kind_of_named_tables(kind) or get_type_hints(kind)[key]
    return kind


def _describe(kind: type, entry: Any) -> Mistake:
    """Turn one error of pydantic into a sentence."""
    location = entry["loc"]
    tables = location[:-1]
    key = location[-1] if location else ""
    if entry["type"] == "extra_forbidden":
        known = [field.name for field in fields(_find_type(kind, tables))]
        return Mistake(tables, Problem(no_such_key(key, known, keys_of_tables(kind)), subject=key))
    hint = _find_type(kind, location)
    is_table = is_dataclass(hint) or kind_of_named_tables(hint)
    if entry["type"] == "missing":
        fact = MISSING_TABLE if is_table else "this key is missing; add it"
    elif entry["type"] != "value_error":
        fact = f"got {entry['input']!r}, expected a table [{key}]"
    elif is_table:  # a check of the whole table, which names its key itself
        return Mistake(location, problem_in(entry["ctx"]["error"]))
    else:
        fact = str(entry["ctx"]["error"])
    return Mistake(tables, Problem(fact, subject=key))
