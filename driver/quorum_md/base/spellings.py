"""The spellings of phases.toml in the other run files, whose dataclasses keep their layout.

A dataclass with the attribute `SPELLINGS` says where each of the common keys belongs in it. A file
may mix both spellings, and an error names a key as the file has it.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field, fields, is_dataclass
from difflib import get_close_matches
from typing import Any, NamedTuple, cast, get_args, get_origin, get_type_hints

from ..errors import QuorumError
from .checks import nearest
from .values import match_name

Key = tuple[str, str]  # a table and a key in it; the key "" stands for the whole table
Tables = dict[str, dict[str, Any]]
_MISSPELT = 0.85  # likeness to a key of its own table from which a key is taken for a misspelling


def no_such_key(written: str, known: Collection[str], tables: Mapping[str, Iterable[str]]) -> str:
    """The complaint about a key that is not `known`, with those `tables` that have it, if any."""
    homes = " or ".join(f"[{table}]" for table, keys in tables.items() if match_name(written, keys))
    if homes and not get_close_matches(written, known, 1, _MISSPELT):
        return f"there is no such key here; move it to {homes}"
    return f"there is no such key; {nearest(written, known)}"


def keys_of_tables(kind: Any) -> dict[str, list[str]]:
    """The keys of each table of the dataclass of a run file."""
    hints = {name: kind_of_named_tables(x) or x for name, x in get_type_hints(kind).items()}
    tables = ((name, hint) for name, hint in hints.items() if is_dataclass(hint))
    return {name: [x.name for x in fields(hint) if x.name[0] != "_"] for name, hint in tables}


def kind_of_named_tables(hint: Any) -> type | None:
    """The dataclass of a `dict[str, dataclass]`; None for any other type."""
    inner = get_args(hint)[1] if get_origin(hint) is dict else None
    return cast(type, inner) if is_dataclass(inner) else None


class Spellings(NamedTuple):
    """The common spellings of a run file."""

    moved: Mapping[Key, Key]  # the place in the dataclasses of each common table or key
    of_phases: Callable[[Layout, Tables], None] | None = None  # puts the entries of [phases]


@dataclass
class Layout:
    """The content of a run file in the layout of its dataclass `kind`."""

    path: str
    kind: Any
    tables: Tables = field(default_factory=dict)
    # the words for the table and the key of each place, as the file has them or would have
    names: dict[Key, Key] = field(default_factory=dict)

    def keys_of(self, table: str) -> dict[str, Key]:
        """The keys of a table of the dataclass, each with its place."""
        return {key: (table, key) for key in keys_of_tables(self.kind).get(table, ())}

    def places_of(self, table: str) -> dict[str, Key]:
        """The keys that a table of the file may have, each with its place."""
        moved = self.kind.SPELLINGS.moved
        own, _ = moved.get((table, ""), (table, ""))
        common = {key: place for (name, key), place in moved.items() if name == table and key}
        return self.keys_of(own) | common

    def current_tables(self) -> dict[str, list[str]]:
        """The keys of each table, without those that have a common spelling elsewhere."""
        moved = self.kind.SPELLINGS.moved
        names = [*(table for table, _ in moved), *(x.name for x in fields(self.kind))]
        return {
            name: [
                key
                for key, place in self.places_of(name).items()
                if (name, key) in moved or place not in moved.values()
            ]
            for name in names
            if (name, "") not in moved.values()
        }

    def put(self, title: str, content: Mapping[str, Any], places: Mapping[str, Key]) -> None:
        """Put the keys of the table `title` into their places; raises `QuorumError` for others."""
        for written, value in content.items():
            where = f"{self.path}: {title}: {written}"
            if (key := match_name(written, places)) is None:
                raise QuorumError(f"{where}: {no_such_key(written, places, self.current_tables())}")
            table, own = places[key]
            if own in self.tables.setdefault(table, {}):
                other_title, other = self.names[table, own]
                also = (
                    "" if (other_title, other) == (title, key) else f", as {other} in {other_title}"
                )
                raise QuorumError(f"{where}: {key} is there twice{also}; remove one")
            self.tables[table][own], self.names[table, own] = value, (title, key)

    def put_phase(
        self, name: str, content: Mapping[str, Any], table: str, places: Mapping[str, Key]
    ) -> None:
        """Put an entry of [phases] that stands for a table of the dataclass."""
        self.names[table, ""] = f"[phases]: {name}", ""
        self.tables.setdefault(table, {})
        self.put(f"[phases]: {name}", content, places)

    def crystals_among(self, phases: Tables, most: int, melt: Key) -> Tables:
        """The crystals of [phases], one to `most`. The formula of a melt is put at `melt`."""
        crystals = {name: x for name, x in phases.items() if not match_name("melt", x)}
        if not 1 <= len(crystals) <= most:
            raise QuorumError(
                f"{self.path}: [phases]: got {len(crystals)} crystals, expected "
                f"{'one' if most == 1 else 'one or two'}, as in "
                'fcc = { structure = "fcc", formula = "Cu" }; a melt is made from its crystal'
            )
        for name in (name for name in phases if name not in crystals):
            self.put(f"[phases]: {name}", phases[name], {"melt": melt})
        return crystals


def name_of(names: Mapping[Key, Key], table: str, key: str = "") -> Key:
    """The words for the table and for the key of a place, by the `names` of a `Layout`."""
    return names.get((table, key)) or (names.get((table, ""), (f"[{table}]",))[0], key)


def named_tables(content: Any) -> Tables:
    """The entries of a table such as [phases]; raises `QuorumError` unless each is a table."""
    tables: Iterable[Any] = (
        content.items() if isinstance(content, dict) else [("its content", content)]
    )
    for name, table in tables:
        if not isinstance(table, dict):
            raise QuorumError(f"{name}: got {table!r}, expected NAME = {{ key = … }}")
    return dict(tables)


def layout_of(path: str, kind: Any, content: Mapping[str, Any]) -> Layout:
    """Sort the content of a run file into the tables of `kind`; raises `QuorumError`."""
    (moved, of_phases), layout = kind.SPELLINGS, Layout(path, kind)
    layout.names = {own: (f"[{table}]", key) for (table, key), own in moved.items()}
    known = [*(table for table, _ in moved), *(x.name for x in fields(kind))]
    for written, keys in content.items():
        if (table := match_name(written, known)) is None:
            current = layout.current_tables()
            raise QuorumError(f"{path}: {written}: {no_such_key(written, current, current)}")
        if table == "phases":
            try:
                phases = named_tables(keys)
            except QuorumError as error:
                raise QuorumError(f"{path}: [phases]: {error}") from None
            of_phases(layout, phases)
            continue
        if not isinstance(keys, dict):
            raise QuorumError(f"{path}: {table}: got {keys!r}, expected a table [{table}]")
        own, _ = moved.get((table, ""), (table, ""))
        if layout.keys_of(own):
            layout.tables.setdefault(own, {})
            layout.names[own, ""] = f"[{table}]", ""
        layout.put(f"[{table}]", keys, layout.places_of(table))
    return layout
