"""Symbols of units, such as "Å³": their products and powers, and their conversion."""

import re
from fractions import Fraction

from ..units import HARTREE_EV, KCAL_MOL_EV, KJ_MOL_EV, TYPED_UNITS

# units whose name in a file is not their symbol
_SYMBOLS = {
    "electronvolt": "eV",
    "ev": "eV",
    "mev": "meV",
    "millielectronvolt": "meV",
    "kelvin": "K",
    "angstrom": "Å",
    "angstrom3": "Å³",
    "hartree": "Ha",
    "g/cm3": "g/cm³",
    "megapascal": "MPa",
    "gigapascal": "GPa",
    "kj/mol": "kJ/mol",
    "atmosphere": "atm",
    "1": "",
}
_KINDS = (  # sizes of the units that can be converted to each other
    TYPED_UNITS["eV"] | {"Ha": HARTREE_EV, "kJ/mol": KJ_MOL_EV, "kcal/mol": KCAL_MOL_EV},
    *(TYPED_UNITS[unit] for unit in ("A", "GPa", "fs")),
)
_DIGITS, _RAISED = "-0123456789", "⁻⁰¹²³⁴⁵⁶⁷⁸⁹"
_FACTOR = re.compile(rf"(.+?)(?:([{_RAISED}]+)|\^(-?[\d.]+))?")


def symbol(unit: str, *, paired: bool) -> str:
    """The symbol of a unit, such as "Å³". With `paired` (member energies), atomic units are Ha."""
    if unit == "atomic_unit":
        return "Ha" if paired else "a.u."
    return _SYMBOLS.get(unit.lower(), unit)


def split_per(unit: str) -> tuple[str, str]:
    """("eV", "molecule") for "eV/molecule", the same per atom, and else the unit with ""."""
    above, _, below = unit.rpartition("/")
    return (above, below) if below in ("atom", "molecule") and above else (unit, "")


def _exponents(*factors: tuple[str, float]) -> dict[str, Fraction]:
    """The exponent of each name in a product of units."""
    exponents: dict[str, float] = {}
    for unit, power in factors:
        for number, side in enumerate(unit.split("/")):
            for word in re.findall(r"[^\s()]+", side):
                name, exponent = _split(word)
                exponent *= -power if number else power
                exponents[name] = exponents.get(name, 0.0) + exponent
    exponents.pop("1", None)
    return {name: Fraction(x).limit_denominator(100) for name, x in exponents.items()}


def unit_product(*factors: tuple[str, float]) -> str:
    """The symbol of a product of units, each with its exponent: eV and Å³ give "eV/Å³"."""
    exact = _exponents(*factors)
    above = [_power(name, x) for name, x in exact.items() if x > 0]
    below = [_power(name, -x) for name, x in exact.items() if x < 0]
    if not below:
        return " ".join(above)
    divisor = below[0] if len(below) == 1 else f"({' '.join(below)})"
    return f"{' '.join(above) or 1}/{divisor}"


def same_unit(first: str, second: str) -> bool:
    """True if two symbols differ at most by the order of their factors."""
    return not unit_product((first, 1), (second, -1))


def _of_kind(unit: str, sizes: dict[str, float]) -> dict[str, float]:
    """Exponents of the factors of a unit that are among `sizes`; that of kJ counts for kJ/mol."""
    exponents = _exponents((unit, 1))
    return {name: float(x) for name in sizes if (x := exponents.get(name.partition("/")[0]))}


def converted_like(unit: str, other: str) -> tuple[float, str]:
    """The factor and the symbol of a unit in the energies, lengths, pressures and times of another.

    "Ha/Å" like "eV" gives 27.2 and "eV/Å".
    """
    factor = 1.0
    for sizes in _KINDS:
        for target in [*_of_kind(other, sizes)][:1]:
            for name, power in _of_kind(unit, sizes).items():
                if name != target:
                    factor *= (sizes[name] / sizes[target]) ** power
                    unit = unit_product((unit, 1), (name, -power), (target, power))
    return factor, unit


def is_mixed(unit: str) -> bool:
    """True if factors of a unit may cancel after a conversion, as in Ha/eV or bar Å³/eV."""
    counts = [len(_of_kind(unit, sizes)) for sizes in _KINDS]
    energies, _, pressures, _ = counts
    return max(counts) > 1 or bool(energies and pressures) or ("a.u." in unit and any(counts))


def _split(word: str) -> tuple[str, float]:
    """Name and exponent of a factor such as "Å³" or "ps^0.5"."""
    match = _FACTOR.fullmatch(word)
    assert match is not None
    try:
        return match[1], float(
            match[3] or (match[2] or "1").translate(str.maketrans(_RAISED, _DIGITS))
        )
    except ValueError:
        return word, 1.0


def _power(name: str, exponent: Fraction) -> str:
    if exponent.denominator > 1:
        return f"{name}^{float(exponent):.6g}"
    if exponent == 1:
        return name
    return name + str(exponent).translate(str.maketrans(_DIGITS, _RAISED))
