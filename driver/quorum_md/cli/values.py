"""Converters that let options take values as people type them.

A shell does not expand ~ and $VARIABLE in single quotes, nor ~ in ``--model=~/a.pt``.
"""

import argparse
import math
import re
from collections.abc import Callable
from functools import partial
from typing import Any

from ..elements import symbol, symbols
from ..errors import QuorumError
from ..values import convert, meant, path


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


def _by_element(text: str) -> str:
    """Normalise numbers by element: "nb=-9,1 W=2" becomes "Nb=-9.1,W=2.0"."""
    numbers: dict[str, float] = {}
    for part in re.split(r"\s*[,;]\s*(?=[A-Za-z])|\s+(?=[A-Za-z])", text.strip()):
        name, equals, value = part.partition("=")
        if not equals or (element := symbol(name)) in numbers:
            raise QuorumError(f"got {part!r}, expected SYMBOL=NUMBER, each element once")
        numbers[element] = convert(float, value, "eV")
    return ",".join(f"{name}={value!r}" for name, value in numbers.items())


def _observable(text: str) -> str:
    """Correct the spelling of an observable such as "RDF:Nb-Mo"; leave names of columns alone."""
    name, colon, options = text.partition(":")
    if not colon or "." in name:
        return text
    from ..observables import RECIPES

    return f"{meant(name, RECIPES) or name}:{options}"


def _discarded(text: str) -> str:
    """Normalise the value of --discard: "0,1" becomes "0.1"."""
    return text.lower() if text.lower() == "auto" else f"{convert(float, text):.15g}"


def _seconds(text: str) -> float:
    return math.inf if text == "inf" else convert(float, text, "s")


# units of numbers, and converters of texts, by the metavar of an option
_UNITS: dict[Any, str] = {"K": "K", "FS": "fs", "Å": "A", "GPA": "GPa", "EV": "eV"}
_UNITS["LOW", "HIGH"] = "K"
_KINDS: dict[Any, Callable[[str], Any]] = {"auto|N|FRACTION": _discarded, "S": _seconds}
_KINDS |= {"Nb=E,…": _by_element, "Nb=11,…": _by_element, "LABEL": str, "FORMULA": str}


def take_clear_values(parser: argparse.ArgumentParser) -> None:
    """Let the options of a parser take values as people type them, as `values` does."""
    for action in parser._actions:
        if isinstance(action, argparse._SubParsersAction):
            for inner in action.choices.values():
                take_clear_values(inner)
        elif action.nargs != 0:
            kind: Any = action.type or str
            first: Callable[[str], Any] = _observable if action.dest == "observable" else path
            if kind in (int, float):
                first = partial(convert, kind, unit=_UNITS.get(action.metavar, ""))
            name = action.option_strings[0] if action.option_strings else str(action.metavar)
            action.type = _reader(_KINDS.get(action.metavar, first), kind, name)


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
