"""The part of a PLUMED input that interface pinning runs: the pinned value, and the walls.

Published inputs also write files, print further quantities, and have a restraint of their own.
"""

from __future__ import annotations

import math
import re
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from ..base.files import write_atomically
from ..errors import QuorumError
from . import PlumedInput, Statement, find_kernel
from .actions import is_bias, only_writes

SIDES = {"UPPER_WALLS": 1, "LOWER_WALLS": -1}
# actions that others may rely on without naming them
_OF_MOLECULES = ("MOLINFO", "WHOLEMOLECULES")
_SETTING_UP = ("UNITS", "LOAD", "WRAPAROUND", "FIT_TO_TEMPLATE", "RESET_CELL", *_OF_MOLECULES)
_WALL_DEFAULTS = {"AT": None, "KAPPA": None, "OFFSET": "0", "EXP": "2", "EPS": "1"}
_WALL_TUNING = ("STRIDE", "NUMERICAL_DERIVATIVES")  # keywords that leave its energy as it is


def read_keywords(statement: Statement) -> dict[str, str]:
    """Return the values of a statement by their keywords, in capitals; a flag has an empty one."""
    pairs = (word.partition("=") for word in statement.words)
    return {key.upper(): value for key, _, value in pairs}


def _split_list(text: str) -> list[str]:
    return text.replace(",", " ").split()


def list_arguments(statement: Statement) -> list[str]:
    return _split_list(read_keywords(statement).get("ARG", ""))


@dataclass(frozen=True)
class Wall:
    """A wall on a single value, in the units of its input."""

    origin: Statement
    label: str  # in the input that an engine gets
    argument: str
    numbers: dict[str, float]  # by the keywords of `_WALL_DEFAULTS`

    @property
    def side(self) -> int:
        """1 for a wall that acts above its onset, and -1 for one that acts below it."""
        return SIDES[self.origin.action]

    @property
    def onset(self) -> float:
        return self.numbers["AT"] - self.side * self.numbers["OFFSET"]

    @property
    def names(self) -> tuple[str, str, str]:
        """The names of its argument, of its squared force, and of its energy."""
        return self.argument, f"{self.label}.force2", f"{self.label}.bias"

    def __str__(self) -> str:
        return f"the wall on {self.argument} ({Path(self.origin.place).name})"

    def make_statement(self, acts: bool) -> Statement:
        """Return the wall as an action. One that does not act still has its argument computed."""
        numbers = self.numbers if acts else self.numbers | {"KAPPA": 0.0}
        words = [f"ARG={self.argument}", *(f"{key}={x:.17g}" for key, x in numbers.items())]
        return replace(self.origin, label=self.label, words=words)


def read_walls(statements: Sequence[Statement]) -> list[Wall]:
    """Return a wall for each argument of each UPPER_WALLS and LOWER_WALLS."""
    walls: list[Wall] = []
    for line in (line for line in statements if line.action in SIDES):
        arguments = list_arguments(line)
        if not arguments or any("*" in name for name in arguments):
            raise _refuse(line, "ARG", "the names of values, without wildcards")
        for key in read_keywords(line).keys() - {"ARG", *_WALL_DEFAULTS, *_WALL_TUNING}:
            raise _refuse(line, key, f"only the keywords ARG, {', '.join(_WALL_DEFAULTS)}")
        columns = {key: _read_wall_numbers(line, key, len(arguments)) for key in _WALL_DEFAULTS}
        for k, argument in enumerate(arguments):
            numbers = {key: column[k] for key, column in columns.items()}
            walls.append(Wall(line, f"quorum_wall{len(walls) + 1}", argument, numbers))
    return walls


def _read_wall_numbers(line: Statement, key: str, count: int) -> list[float]:
    text = read_keywords(line).get(key)
    try:
        words = [_WALL_DEFAULTS[key] or ""] * count if text is None else _split_list(text)
        numbers = [float(word) for word in words]
    except ValueError:
        numbers = []
    if len(numbers) != count or not all(map(math.isfinite, numbers)):
        raise _refuse(line, key, f"{count} number(s), one for each argument")
    if (key == "KAPPA" and min(numbers) < 0) or (key == "EPS" and min(numbers) <= 0):
        raise _refuse(line, key, "positive numbers")
    if key == "EXP" and min(numbers) < 1:
        raise _refuse(line, key, "at least 1, as the force is infinite otherwise")
    return numbers


def _refuse(line: Statement, key: str, expected: str) -> QuorumError:
    given = read_keywords(line).get(key)
    got = "nothing" if given is None else f"'{given or key}'"
    return QuorumError(f"{line.place}: [{line.action}] {key}: got {got}, expected {expected}")


def list_definitions(statements: Sequence[Statement]) -> list[Statement]:
    """Return the statements that are neither output nor a bias."""
    return [
        line
        for line in statements
        if not (only_writes(line.action) or is_bias(line.action) or line.action == "RESTART")
    ]


def select_needed(statements: Sequence[Statement], names: Iterable[str]) -> list[Statement]:
    """Return the statements on which some values depend, in their order."""
    wanted = {*names}
    needed = []
    for line in reversed(list_definitions(statements)):
        if line.action in _SETTING_UP or any(_may_name(word, line) for word in wanted):
            needed.append(line)
            wanted |= _list_references(line)
    return needed[::-1]


def _list_references(line: Statement) -> set[str]:
    """Return the words of a statement that may name another action."""
    words = set()
    for key, value in read_keywords(line).items():
        if key.startswith("ARG") and "(" in value:  # a regular expression
            words.add("*")
        elif key not in ("FUNC", "VAR"):
            words |= {*re.split(r"[\s,{}=:]+", value)}
    return words


def _may_name(word: str, line: Statement) -> bool:
    """Return whether a word may name an action, or one of its values."""
    if word.startswith("*") or re.match(r"@\d", word):  # all actions, or one by its number
        return True
    # PLUMED 2.10 calls label.mean label_mean as well
    return bool(line.label) and f"{word}.".startswith((f"{line.label}.", f"{line.label}_"))


def leave_out_molecules(statements: list[Statement], folder: Path) -> list[Statement]:
    """Drop the actions that make molecules whole, if all others take nearest images anyway."""
    rest = [line for line in statements if line.action not in _OF_MOLECULES]
    if len(rest) == len(statements) or any("NOPBC" in read_keywords(line) for line in rest):
        return statements
    try:
        needs_kernel = parse(rest, folder).needs_kernel
    except QuorumError:
        if any(line.action == "MOLINFO" for line in statements):  # it has its own names of atoms
            return statements
        raise
    # without a kernel, the error that follows should name the action that needs one
    return statements if needs_kernel and find_kernel() else rest


def format_input(statements: Iterable[Statement], folder: Path) -> str:
    """Return an input that works in any folder, and whose errors cite the original lines."""
    return "".join(f"#! ORIGIN {x.line} {x.file}\n{x.text(folder)}\n" for x in statements)


@contextmanager
def write_temporarily(text: str) -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as folder:
        write_atomically(Path(folder, "plumed.dat"), text)
        yield Path(folder, "plumed.dat")


def parse(statements: Iterable[Statement], folder: Path) -> PlumedInput:
    """Check some statements of the input in a folder, as an input of their own."""
    with write_temporarily(format_input(statements, folder)) as path:
        return PlumedInput(path)
