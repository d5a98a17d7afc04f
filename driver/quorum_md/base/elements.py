"""Symbols, formulas and masses of chemical elements, in any common spelling."""

import math
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache
from typing import Any, SupportsFloat

from ..errors import QuorumError

ISOTOPES_DA = {"D": 2.014101778, "T": 3.016049281}  # isotopes of hydrogen
OF_IPI_DA = {  # i-PI's names of other particles; elsewhere such a number is that of a site
    "H2": 2.016,
    "Z": 1.382943,
    "C13": 13.00335,
    "C14": 14.003241,
    "O17": 16.9991315,
    "O18": 17.999161,
    "Cl37": 36.96590259,
    "Br81": 80.9163,
}
_LONGEST = 20  # characters of the longest formula whose capitals are guessed
_URANIUM, _EINSTEINIUM = 92, 99  # the last elements that occur in nature, and that can be weighed
# a symbol with a charge, site or number: Nb5+, Mo_a, Fe2, H*, but not Nb-Mo
_MARKED = re.compile(r"([A-Za-z]{1,2})(?:(?:[\d+*'._]|-(?![A-Za-z])).*)?$")


def atomic_number(name: str) -> int:
    """Atomic number of a symbol, D and T included; 0 for other names."""
    from ase.data import atomic_numbers  # averages alone start without ASE

    return 1 if name in ISOTOPES_DA else atomic_numbers.get(name, 0)


@cache
def symbol(text: str) -> str:
    """The element symbol that a text stands for; raises `QuorumError` if there is none.

    The text may be a symbol in any letter case, an atomic number, or a label such as "Nb5+".
    """
    from ase.data import chemical_symbols

    word = text.strip()
    if word.isdecimal() and 0 < int(word) < len(chemical_symbols):
        return str(chemical_symbols[int(word)])
    match = _MARKED.match(word)
    name = match[1].capitalize() if match else ""
    if atomic_number(name):
        return name
    raise QuorumError(f"{text!r:.40} is not an element; expected symbols such as Nb Mo")


@cache
def spelled(name: str) -> str:
    """A symbol in any letter case or an atomic number as a symbol; other names are unchanged."""
    if name.isdecimal() or (name.isalpha() and len(name) <= 2):
        with suppress(QuorumError):
            return symbol(name)
    return name


def symbols(name: str, texts: Sequence[str]) -> tuple[str, ...]:
    """Apply `symbol` to each text. Errors begin with `name`, the option or key of the texts."""
    try:
        return tuple(symbol(text) for text in texts)
    except QuorumError as error:
        raise QuorumError(f"{name}: {error}") from None


def formula(text: str, single: bool = False) -> str:
    """A chemical formula in any letter case: "GaAs" for "gaas".

    A formula with valid capitals is kept, unless `single` asks for one element. Otherwise the
    reading with the fewest elements wins that keeps all correctly typed symbols: "si" is silicon.
    Raises `QuorumError` if there is none.
    """
    from ase.data import atomic_numbers

    if single and text.isalpha() and symbol(text) not in ISOTOPES_DA:
        return symbol(text)
    parts = re.findall(r"([A-Z][a-z]?)(\d*)", text)
    if text == "".join(map("".join, parts)) and all(atomic_numbers.get(name) for name, _ in parts):
        return text

    # a symbol that is typed correctly is never cut: "Nal" is a misspelt NaI, and not NAl
    typed = re.finditer("[A-Z][a-z]", text[:_LONGEST])
    uncut = {x.start() + 1 for x in typed if 0 < atomic_numbers.get(x[0], 0) <= _URANIUM}

    def readings(rest: str) -> Iterator[tuple[str, ...]]:
        if not rest:
            yield ()
        if len(text[:_LONGEST]) - len(rest) in uncut:
            return
        for match in (re.match(rf"([A-Za-z]{{{n}}})(\d*)", rest) for n in (1, 2)):
            if match and atomic_numbers.get(match[1].capitalize()):
                for more in readings(rest[match.end() :]):
                    yield match[1].capitalize() + match[2], *more

    def unlikely(names: tuple[str, ...]) -> tuple[int, int, int]:
        numbers = [atomic_numbers[x.rstrip("0123456789")] for x in names]
        return (
            sum(z > _EINSTEINIUM for z in numbers),
            len(names),
            sum(z > _URANIUM for z in numbers),
        )

    candidates = sorted(readings(text[:_LONGEST]), key=unlikely)
    is_whole = text == "".join(map("".join, parts)) and all(atomic_number(x) for x, _ in parts)
    # ND3 is ammonia, not three atoms of neodymium
    if is_whole and (not candidates or (len(candidates[0]) == 1 and text[-1].isdecimal())):
        light = re.sub("[DT](?![a-z])", "H", text)
        raise QuorumError(
            f"{text!r:.40} has an isotope, expected elements; write {light}, and give the mass as "
            "masses_Da in [potential]"
        )
    if not candidates or len(text) > _LONGEST:
        raise QuorumError(f"{text!r:.40} is not a chemical formula; expected one such as GaAs")
    return "".join(candidates[0])


def split_system(text: str) -> list[str]:
    """Split a system such as "Cu-Ni" at any kind of dash; a formula is a single part."""
    return re.split(r"\s*[-\u2010-\u2015\u2212]\s*", text)


def counts_of(text: str) -> dict[str, int]:
    """Number of atoms of each element in a formula, in the order in which they are written."""
    counts: dict[str, int] = {}
    for element, number in re.findall(r"([A-Z][a-z]?)(\d*)", text):
        counts[element] = counts.get(element, 0) + int(number or 1)
    return counts


def format_formula(amounts: Mapping[str, SupportsFloat]) -> str:
    """Write a formula such as Al0.3CoNi2, with at most five decimals."""
    numbers = {x: f"{float(n):.5f}".rstrip("0").rstrip(".") for x, n in amounts.items()}
    return "".join(x if number == "1" else x + number for x, number in numbers.items())


@cache
def mass_Da(element: str) -> float:
    """Standard atomic weight of an element; raises QuorumError for anything else."""
    from ase.data import atomic_masses, atomic_numbers

    name = symbol(element)
    return ISOTOPES_DA.get(name) or float(atomic_masses[atomic_numbers[name]])


def look_up_mass_Da(name: str) -> float:
    """As `mass_Da`, but NaN for a name that is not an element."""
    with suppress(QuorumError):
        return mass_Da(name)
    return math.nan


def ipi_isotopes_Da(names: Sequence[str]) -> dict[str, float]:
    """Masses of i-PI's isotopes among names; none if others, such as O1, show numbered sites."""
    others = {name for name in names if not name.isalpha() or name in OF_IPI_DA}
    return {name: OF_IPI_DA[name] for name in others} if others <= {*OF_IPI_DA} else {}


def has_natural_mass(masses_Da: Any, natural_Da: Any) -> Any:
    """True for masses that differ from the natural ones no more than tables of elements do."""
    return abs(masses_Da - natural_Da) <= 1e-3 * natural_Da


def set_isotopes(atoms: Any, names: Sequence[str]) -> None:
    """Give those `ase.Atoms` whose names are D or T the masses of these isotopes."""
    if not {*names}.isdisjoint(ISOTOPES_DA):
        pairs = zip(names, atoms.get_masses(), strict=True)
        atoms.set_masses([ISOTOPES_DA.get(name, mass) for name, mass in pairs])


def element_of_mass(mass_Da: float) -> str | None:
    """The element or hydrogen isotope whose atomic weight is within 0.1 Da of a mass.

    Returns None unless exactly one fits, and for a mass of exactly 1, as in most model systems.
    """
    from ase.data import atomic_masses, chemical_symbols

    weights = dict(zip(chemical_symbols[1:], atomic_masses[1:].tolist(), strict=True)) | ISOTOPES_DA
    if mass_Da == 1.0:
        return None
    near = [name for name, weight in weights.items() if abs(weight - mass_Da) < 0.1]
    return near[0] if len(near) == 1 else None
