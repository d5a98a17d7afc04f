"""Lines as bytes, which the parsers of `formats` took in released versions.

A program that gives bytes gets the results of those versions: lines as bytes, and a header whose
columns are numbered.
"""

import functools
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from typing import Any, TypeVar

F = TypeVar("F", bound=Callable[..., Any])
_KEEP = "surrogateescape"  # any byte comes back as it was


@dataclass(frozen=True)
class Columns:
    """Columns in the lines of atoms, by their numbers; `ColumnLayout` has them by their names."""

    count: int
    position: tuple[int, int, int]
    scaled: bool = False
    unwrapped: bool = False
    image: tuple[int, ...] = ()
    symbol: int | None = None
    kind: int | None = None
    identity: int | None = None
    tracked: bool = True
    centroid: bool = False


def _numbered(layout: Any) -> Columns:
    """Convert a `ColumnLayout`."""
    first: dict[str, int] = {}
    places: dict[str, range] = {}
    count = 0
    for name, _, width in layout.fields:
        first[name], places[name] = count, range(count, count + width)
        count += width
    x, y, z = (k for name in layout.position for k in places[name])
    image = tuple(first[name] for name in layout.image)
    symbol, kind, identity = map(first.get, ("species", "lammps_type", "lammps_id"))
    flags = {name: getattr(layout, name) for name in ("scaled", "unwrapped", "tracked", "centroid")}
    return Columns(
        count, (x, y, z), image=image, symbol=symbol, kind=kind, identity=identity, **flags
    )


def as_text(line: str | bytes) -> str:
    """Decode a line, if it is bytes."""
    return line.decode(errors=_KEEP) if isinstance(line, bytes) else line


def lines_of_bytes(header_lines: F) -> F:
    """Let the method `header_lines` return bytes where it gets bytes."""

    @functools.wraps(header_lines)
    def call(self: Any, first: Any, lines: Iterator[Any]) -> Any:
        if not isinstance(first, bytes):
            return header_lines(self, first, lines)
        texts = header_lines(self, as_text(first), map(as_text, lines))
        return [text.encode(errors=_KEEP) for text in texts]

    return call  # type: ignore[return-value]


def header_of_bytes(header: F) -> F:
    """Let the method `header` take bytes; the columns of its result are then `Columns`."""

    @functools.wraps(header)
    def call(self: Any, lines: list[Any]) -> Any:
        if not lines or not isinstance(lines[0], bytes):
            return header(self, lines)
        result = header(self, [*map(as_text, lines)])
        return replace(result, columns=_numbered(result.columns))

    return call  # type: ignore[return-value]
