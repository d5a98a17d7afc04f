"""Converters that let options take values as people type them.

A shell does not expand ~ and $VARIABLE in single quotes, nor ~ in ``--model=~/a.pt``.
"""

import argparse
import math
import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from typing import Any

from ..base.elements import symbol, symbols
from ..base.values import convert, match_name, path
from ..errors import QuorumError

# --------------------------------------------------------------------------------------------------
# Types of options that are more than a plain number or a path: ``add(…, type=KELVIN)``.
#
# An option with ``type=int`` or ``type=float`` takes a number without a unit. Any other takes a
# path, in which ~ and $VARIABLE are expanded.


@dataclass(frozen=True)
class OptionType:
    """The `type` of an option: `read` turns its text into a value of the class `kind`."""

    kind: type
    read: Callable[[str], Any]

    def __call__(self, text: str) -> Any:
        return self.read(text)


def number_in(unit: str) -> OptionType:
    """The type of a number that may be typed with a unit, and is converted to `unit`."""
    return OptionType(float, partial(convert, float, unit=unit))


def _by_element(text: str, unit: str = "eV") -> str:
    """Normalise numbers by element: "nb=-9,1 W=2" becomes "Nb=-9.1,W=2.0"."""
    numbers: dict[str, float] = {}
    for part in re.split(r"\s*[,;]\s*(?=[A-Za-z])|\s+(?=[A-Za-z])", text.strip()):
        name, equals, value = part.partition("=")
        if not equals or (element := symbol(name)) in numbers:
            raise QuorumError(f"got {part!r}, expected SYMBOL=NUMBER, each element once")
        numbers[element] = convert(float, value, unit)
    return ",".join(f"{name}={value!r}" for name, value in numbers.items())


def _given_charges(text: str) -> str:
    """Normalise the value of --charges, which also takes a file that follows it for one."""
    if "=" not in text:
        raise QuorumError(
            f"got {text!r}, expected charges such as Na=1,Cl=-1; to fit them, put --charges last"
        )
    return _by_element(text, "")


def _moments(text: str) -> str:
    """Normalise the value of --moments: one number, or numbers by element."""
    return _by_element(text, "") if "=" in text else repr(convert(float, text))


def _observable(text: str) -> str:
    """Correct the spelling of an observable such as "RDF:Nb-Mo"; leave names of columns alone."""
    name, colon, options = text.partition(":")
    if not colon or "." in name:
        return text
    from ..observables import RECIPES

    return f"{match_name(name, RECIPES) or name}:{options}"


def _discarded(text: str) -> str:
    """Normalise the value of --discard: "0,1" becomes "0.1"."""
    if text.lower() == "auto":
        return "auto"
    if text.isalpha():
        raise QuorumError(f'got "{text}", expected "auto", a number of rows or a fraction')
    return f"{convert(float, text):.15g}"


def _seconds(text: str) -> float:
    return math.inf if text == "inf" else convert(float, text, "s")


KELVIN = number_in("K")
FEMTOSECONDS = number_in("fs")
ANGSTROM = number_in("A")
GIGAPASCAL = number_in("GPa")
ELECTRONVOLT = number_in("eV")
SECONDS = OptionType(float, _seconds)
BY_ELEMENT = OptionType(str, _by_element)
CHARGES = OptionType(str, partial(_by_element, unit=""))
GIVEN_CHARGES = OptionType(str, _given_charges)
MOMENTS = OptionType(str, _moments)
DISCARDED = OptionType(str, _discarded)
OBSERVABLE = OptionType(str, _observable)
TEXT = OptionType(str, str)  # a label or a formula, in which $ and ~ stay as they are


# --------------------------------------------------------------------------------------------------
# Converters that let options take values as people type them.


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


def check_units(parser: argparse.ArgumentParser, words: Sequence[str]) -> None:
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
