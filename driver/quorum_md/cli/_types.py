"""Types of options that are more than a plain number or a path: ``add(…, type=KELVIN)``.

An option with ``type=int`` or ``type=float`` takes a number without a unit. Any other takes a path,
in which ~ and $VARIABLE are expanded.
"""

import math
import re
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from .._parsing.elements import symbol
from .._parsing.values import convert, meant
from ..errors import QuorumError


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

    return f"{meant(name, RECIPES) or name}:{options}"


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
