"""Converters that let options take values as people type them.

A shell does not expand ~ and $VARIABLE in single quotes, nor ~ in ``--model=~/a.pt``.
"""

import argparse
import os
import re
from collections.abc import Callable, Sequence
from functools import partial
from itertools import pairwise
from typing import Any

from .._parsing.elements import symbols
from .._parsing.values import convert, path
from ..errors import QuorumError
from ._types import OptionType


class BadValue(Exception):
    """An invalid value of an option. It is not a ValueError, whose message argparse would hide."""


class Elements(argparse.Action):
    """An option with symbols of elements, in any letter case."""

    def __call__(
        self, parser: argparse.ArgumentParser, args: Any, values: Any, option: Any = None
    ) -> None:
        words = [word for text in values for word in re.split(r"[\s,;]+", text) if word]
        try:
            setattr(args, self.dest, [*symbols(option, words)])
        except QuorumError as error:
            raise BadValue(str(error)) from None


class Rising(argparse.Action):
    """An option with two ends of a range, in any order."""

    def __call__(
        self, parser: argparse.ArgumentParser, args: Any, values: Any, option: Any = None
    ) -> None:
        if min(values) == max(values):
            raise BadValue(f"{option}: got {min(values):g} twice, expected two different numbers")
        setattr(args, self.dest, sorted(values))


class Once(argparse.Action):
    """An option whose second value would silently replace the first."""

    def __call__(
        self, parser: argparse.ArgumentParser, args: Any, values: Any, option: Any = None
    ) -> None:
        if getattr(args, self.dest) is not None:
            parser.error(f"{option}: got it twice; run the command for each")
        setattr(args, self.dest, values)


def take_clear_values(parser: argparse.ArgumentParser) -> None:
    """Let the options of a parser take values as people type them, as `values` does."""
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for inner in action.choices.values():
                take_clear_values(inner)
        elif action.nargs != 0:
            kind: Any = action.type or str
            first: Callable[[str], Any] = partial(convert, kind) if kind in (int, float) else path
            if isinstance(kind, OptionType):
                first, kind = kind.read, kind.kind
            name = action.option_strings[0] if action.option_strings else str(action.metavar)
            action.type = _reader(first, kind, name)


def _check_units(parser: argparse.ArgumentParser, words: Sequence[str]) -> None:
    """Raise `BadValue` if the unit of an option's number is a word of its own: 1100 bar."""
    read: Any = None
    for number, unit in pairwise(words):
        option, equals, value = number.partition("=")
        if option.startswith("--"):
            action = parser._option_string_actions.get(option)
            read, name, number = action and action.type, option, value if equals else ""
        if getattr(read, "kind", None) is not float or not unit.isalpha() or os.path.exists(unit):
            continue
        try:
            read(number), read(number + unit)
        except BadValue:
            continue
        before = f"{name}=" if number.startswith("-") else ""  # argparse takes -5bar for an option
        word = f"{before}{number}{unit}"
        raise BadValue(f'{name}: got "{number} {unit}", expected one word; write {word}')


def _reader(
    first: Callable[[str], Any], kind: Callable[[Any], Any], name: str
) -> Callable[[str], Any]:
    """The `type` of the option `name`: it returns ``kind(first(text))``, or raises `BadValue`.

    The original type stays available as its attribute `kind`.
    """

    def read(text: str) -> Any:
        try:
            return kind(first(text))
        except QuorumError as error:
            raise BadValue(f"{name}: {error}") from None

    vars(read)["kind"] = kind
    return read
