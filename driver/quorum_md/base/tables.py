"""Tables of numbers with named columns and units.

A run that was restarted appends to its files and repeats the steps since the checkpoint, so rows of
the abandoned branch are dropped.
"""

from array import array
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from ..errors import QuorumError, few
from ..migrations.pickles import Restorable
from ..units import energy_unit_eV
from .arrays import Array, Integers
from .text import PathLike, open_text

_CLOCKS = {"step": "step", "timestep": "step", "time": "time"}  # by their names in a header
_ROUNDED = 12  # up to this many distinct values count as one number, rounded to six digits


@dataclass(frozen=True)
class Column(Restorable):
    """One column, or several that form a vector."""

    name: str  # as the program calls it, without the unit: "potential", "cell_h", "PotEng"
    unit: str  # as i-PI spells it; "atomic_unit" for its own, "" if it is not known
    values: Array  # (n,), or (n, m) for a vector

    @property
    def committee(self) -> str | None:
        """The `committee` argument of `reweight` for this column, by the end of its name.

        "dipole_ensemble" has members of its own, and "dipole_members" has those of the potential.
        """
        ending = self.name.rpartition("_")[2] if self.values.ndim > 1 else ""
        return {"ensemble": "independent", "members": "paired"}.get(ending)


@dataclass(frozen=True)
class Table(Restorable):
    """The rows of one run."""

    files: tuple[str, ...]
    columns: list[Column]  # in the order of the file
    how_to_add: str = ""  # advice for a missing column: "add {} to …"
    aliases: Mapping[str, str] = field(default_factory=dict)  # other names of columns
    models: dict[str, str] = field(default_factory=dict)  # names of the model files, by SHA-256

    @property
    def path(self) -> str:
        """Names of the files, for messages."""
        return few(self.files)

    def column(self, name: str) -> Column:
        """The column called `name`, with or without its unit; else raises `QuorumError`.

        Arguments may be left out where that is unambiguous: "atom_x" finds "atom_x(0)".
        """
        for ending in ("", "_ensemble", "_members"):  # see `Column.committee`
            if (exact := self.get(name + ending)) is not None:
                return exact
        similar = [column for column in self.columns if column.name.split("(")[0] == name]
        if len(similar) == 1:
            return similar[0]
        known = ", ".join(dict.fromkeys(column.name for column in self.columns))
        add = self.how_to_add.format("it")
        raise QuorumError(f"{self.path}: has no column {name!r}; it has {known}; {add}")

    def energy_eV(self, name: str) -> Array:
        """A column in eV, shape (n,); raises `QuorumError` if it is not an energy."""
        column = self.column(name)
        factor = energy_unit_eV(column.unit)
        if factor is None or column.values.ndim != 1:
            problem = f"column {name} is in {column.unit or 'no unit'}"
            raise QuorumError(f"{self.path}: {problem}, expected one energy per frame")
        return column.values * factor

    def take(self, rows: slice | NDArray[np.integer]) -> "Table":
        """A table of the given rows, in the given order."""
        return replace(self, columns=[replace(c, values=c.values[rows]) for c in self.columns])

    def has(self, name: str) -> bool:
        """Return whether there is a column called `name`."""
        return self.get(name) is not None

    def get(self, name: str) -> Column | None:
        """The column with exactly this name or alias; None if there is none."""
        wanted = {name, self.aliases.get(name, name)}
        for column in self.columns:
            if not wanted.isdisjoint((column.name, f"{column.name}{{{column.unit}}}")):
                return column
        return None


def fluctuates(column: Column) -> bool:
    """Return whether a column varies by more than the rounding of its digits, or holds NaN.

    A range below 10⁻⁵ of the values counts as rounding if there are few distinct values. Energies
    are exempt: their zero may be so far away that real fluctuations are smaller than that.
    """
    spread, largest = np.ptp(column.values, axis=0).max(), float(np.abs(column.values).max())
    if 1e-12 * largest < spread <= 1e-5 * largest:
        energy = column.unit not in ("atomic_unit", "kelvin") and energy_unit_eV(column.unit)
        return bool(energy) or len(np.unique(column.values)) > _ROUNDED * column.values[0].size
    return not spread <= 1e-12 * largest


def current_branch(clock: NDArray[np.generic], path: PathLike = "") -> NDArray[np.bool_]:
    """Mask of the rows that no restart repeated: their clock is below every later reading.

    If `path` is given, raises `QuorumError` for a file in which a second run begins from the start.
    """
    values = np.asarray(clock, dtype=float)
    start = np.flatnonzero(values <= values[:1]).max(initial=0) if path else 0
    if start > 1 and values[0] <= abs(values[1] - values[0]):
        raise QuorumError(
            f"{path}: begins anew at frame {start} (from 0), with step {values[start]:g}; split it "
            "there, and average the runs one by one"
        )
    least_later = np.minimum.accumulate(values[::-1])[::-1]
    keep = np.ones(len(values), dtype=bool)
    keep[:-1] = values[:-1] < least_later[1:]
    return keep


def in_order(steps: Integers) -> NDArray[np.intp]:
    """Rows in the order of their steps, without those that a later restart repeated.

    Files of one frame each are often joined as a shell lists them: 0, 100, 1000, 200. Steps then go
    back, but none is there twice.
    """
    if len(np.unique(steps)) == len(steps):
        return np.argsort(steps, kind="stable")
    return np.flatnonzero(current_branch(steps))


def check_finite(
    path: PathLike, steps: Integers, values: Array, what: str = "a member energy"
) -> None:
    """Raise `QuorumError` with the first step at which a value is NaN or infinite."""
    not_finite = ~np.isfinite(values.reshape(len(steps), -1)).all(axis=1)
    if not_finite.any():
        raise QuorumError(
            f"{path}: step {steps[not_finite][0]} holds {what} that is not finite; cut it there"
        )


def taken(values: Array, rows: NDArray[np.bool_] | NDArray[np.integer]) -> Array:
    """``values[rows]``, but no copy where these are all rows in order."""
    every = np.arange(len(values))
    return values if np.array_equal(every[rows], every) else values[rows]


# --- Rows of text files ---------------------------------------------------------------------------

_CHUNK_CHARACTERS = 1 << 18  # larger chunks need fresh memory every time, which is slow


def number(text: str) -> float:
    """Parse a number; raises ValueError also for forms that only Python reads, such as 1_000."""
    if "_" not in text and text.isascii():
        with suppress(ValueError):
            return float(text)
    raise ValueError(f"got {text!r:.40}, expected a number")


def whole_numbers(path: PathLike, name: str, values: Array) -> Integers:
    """A column as integers; raises `QuorumError` for fractions and for values beyond 2⁵³."""
    with np.errstate(invalid="ignore"):  # inf is refused below
        whole = (np.abs(values) < 2.0**53) & (np.abs(values - np.rint(values)) < 1e-6)
    if not whole.all():
        got = f"{values[~whole].flat[0]:g}"
        raise QuorumError(f"{path}: column {name} holds {got}, expected whole numbers")
    return np.rint(values).astype(np.int64)


def text_blocks(path: PathLike, writer: str) -> Iterator[tuple[int, str]]:
    """Yield blocks of whole lines of a file, each with the number of its first line.

    A last line without its end is left out, as it may be cut within a number and then look
    complete. `writer` is the program that should have written the file, for messages. Raises
    `QuorumError` as `text.open_text`.
    """
    line = 1
    with open_text(path, f"a file written by {writer}") as file:
        while text := file.read(_CHUNK_CHARACTERS):
            text += file.readline()
            if whole := text[: text.rfind("\n") + 1]:
                yield line, whole
                line += whole.count("\n")
            if len(whole) < len(text):
                return  # the rest of an unfinished line must not be read as a line


def text_lines(path: PathLike, writer: str) -> Iterator[str]:
    """Lines of a file, one by one, without their ends; see `text_blocks`."""
    for _, text in text_blocks(path, writer):
        yield from text[:-1].split("\n")


class NumberRows:
    """Rows of equally many numbers, given as text and kept as numbers.

    `meaning` explains the expected length of a row in messages: "columns as in its header".
    """

    def __init__(self, path: PathLike, meaning: str, width: int = 0) -> None:
        self._path, self._meaning, self._width = path, meaning, width
        self.values = array("d")

    def __len__(self) -> int:
        return len(self.values) // (self._width or 1)

    def add(self, row: str, line: int) -> None:
        """Add the row that stands in a line; raises `QuorumError` if it is invalid."""
        if not self.add_row(row):
            n_words = len(row.split())
            got = f"{row:.40s}" if n_words == self._width else f"{n_words} numbers"
            wanted = f"{self._width} numbers, {self._meaning}" if self._width else "a row of them"
            raise QuorumError(
                f"{self._path}, line {line}: got {got}, expected {wanted}; repair or cut the file "
                "there"
            )

    def add_many(self, rows: Mapping[int, str]) -> None:
        """Add rows, given by line number; raises `QuorumError` for an invalid row."""
        if len(rows) < 2 or not self.add_lines("\n".join(rows.values()) + "\n"):
            for line, row in rows.items():
                self.add(row, line)

    def add_row(self, row: str) -> bool:
        """Add one row if it is valid, and return whether it was."""
        words = row.split()
        self._width = self._width or len(words)
        if not words or len(words) != self._width or "_" in row or not row.isascii():
            return False
        try:
            self.values.extend([*map(float, words)])
        except ValueError:
            return False
        return True

    def add_lines(self, text: str) -> bool:
        """Add whole lines if all of them are valid rows, and return whether they were."""
        self._width = self._width or len(text[: text.find("\n")].split())
        with suppress(ValueError):
            if self._width and len(block := _numbers(text, self._width)):
                self.values.frombytes(block.tobytes())
                return True
        return False

    def finish(self) -> Array:
        """All rows, shape (n, width); raises `QuorumError` if there are none."""
        if not self.values:
            raise QuorumError(f"{self._path}: holds no rows of numbers")
        return np.frombuffer(self.values).reshape(-1, self._width)


def _numbers(text: str, width: int) -> Array:
    """Parse one row a line into shape (n, width). Bad text raises ValueError or gives no rows."""
    lines = text[:-1].split("\n")
    block = np.loadtxt(lines, comments=None, ndmin=2)
    return block if block.shape == (len(lines), width) else block[:0]


def name_columns(path: PathLike, comments: Sequence[str], values: Array) -> Table:
    """Return the rows (n, m) of a plain table, without those that a restart has repeated.

    The last comment with m words names the columns, as "step volume{angstrom3}". Without one they
    are "column1", "column2" and so on.
    """
    headers = [x for text in comments if len(x := text.lstrip("#").split()) == values.shape[1]]
    words = headers[-1] if headers else [f"column{k + 1}" for k in range(values.shape[1])]
    columns = []
    for word, numbers in zip(words, values.T, strict=True):
        name, _, unit = word.removesuffix("}").partition("{")
        columns.append(Column(_CLOCKS.get(name.lower(), name), unit, numbers))
    table = Table((str(path),), columns, "add {} to that table")
    clock = table.get("step") or table.get("time")
    return table.take(np.flatnonzero(current_branch(clock.values, path))) if clock else table


def read_rows(path: PathLike, writer: str) -> tuple[list[str], Array]:
    """The comment lines (#) of a file, and its other lines as numbers of shape (n, m).

    Raises `QuorumError` for rows that are not numbers, or differ in length.
    """
    comments, rows = list[str](), NumberRows(path, "as in its first row")
    for first, block in text_blocks(path, writer):
        lines = enumerate(map(str.strip, block.split("\n")), first)
        texts = {line: text for line, text in lines if text}
        comments += [text for text in texts.values() if text[0] == "#"]
        rows.add_many({line: text for line, text in texts.items() if text[0] != "#"})
    return comments, rows.finish()
