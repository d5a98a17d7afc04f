"""Names of quantities as physicists write them: "$a$ / Å" for the column `v_lattice_A`."""

import re

from ..base.unit_symbols import split_per, symbol
from ..base.values import unit_of
from . import plain

# Symbols by the lower-case name of a column or observable. {} takes the elements or the number
# after the name, as in steinhardt:6.
_SYMBOLS = {
    **dict.fromkeys(("poteng", "pe", "potential", "potential_energy"), r"E_\mathrm{pot}"),
    **dict.fromkeys(("toteng", "etotal", "total_energy"), "E"),
    **dict.fromkeys(("volume", "vol"), "V"),
    **dict.fromkeys(("temperature", "temp"), "T"),
    **dict.fromkeys(("pressure", "press", "pressure_md"), "p"),
    **dict.fromkeys(("lattice", "lattice_parameter", "lattice_constant", "a"), "a"),
    **{"enthalpy": "H", "density": r"\rho", "lx": "L_x", "ly": "L_y", "lz": "L_z"},
    **{"heat_capacity": "C", "susceptibility": r"\chi", "magnetisation": "M/M_0"},
    **{"b": "b", "c": "c", "b/a": "b/a", "c/a": "c/a"},
    **{"alpha": r"\alpha", "beta": r"\beta", "gamma": r"\gamma"},
    **{"bulk_modulus": "B_T", "compressibility": r"\kappa_T", "thermal_expansion": r"\alpha_V"},
    **{"elastic_constants": "C_{ij}", "infrared": r"n\,\alpha"},
    "polarisation": "P",
    "molecular_fraction": r"x_\mathrm{mol}",
    "raman": r"\mathrm{Raman\ activity}",
    **{"dielectric_constant": r"\varepsilon", "dielectric_tensor": r"\varepsilon_{ij}"},
    **{
        "rdf": "g_{}(r)",
        "short_range_order": r"\alpha",
        "long_range_order": r"\eta",
        "steinhardt": "Q_{}",
    },
    **{"thermal conductivity": r"\kappa", "viscosity (of a liquid)": r"\eta"},
    **{"msd": r"\langle\Delta r^2\rangle_{}", "diffusion": "D_{}", "coordination": "n_{}"},
}
_UNITS = {"A": "Å", "A3": "Å³"}  # at the end of a name
_COUNTS = {"": "", "atom": "N", "molecule": r"N_\mathrm{molec}"}
_ELEMENTS = re.compile(r"(?:[A-Z][a-z]?-?)+|\d+")


def quantity(name: str, unit: str = "", per: str = "", fixed: str = "") -> str:
    """The label of an axis: symbol and unit, as "$C_p/Nk_\\mathrm{B}$" of a heat capacity.

    Args:
        name: name of a column or an observable, with or without its options.
        unit: as in `tables.Column`, or a symbol.
        per: "atom" or "molecule" for a quantity per one of these; a unit may say that too.
        fixed: "p" or "V", whichever is constant for a heat capacity.
    """
    unit, per = (unit, per) if per else split_per(unit)
    base, _, argument = name.partition(":")
    base = re.sub("^[vcf]_", "", base)
    unit = symbol(unit, paired=False) or unit_in(base)
    base = base.removesuffix(f"_{unit_of(base)}")
    argument = argument.partition(",")[0]
    known = _ELEMENTS.fullmatch(argument)
    subscript = rf"_\mathrm{{{argument.replace('-', '')}}}" if known else ""
    text = _SYMBOLS.get(base.lower())
    text = plain(base.replace("_", " ")) if text is None else text.replace("_{}", subscript)
    if base == "heat_capacity" and unit:
        text = f"{text}_{fixed}" if fixed else text
        return rf"${text}/{_COUNTS[per]}k_\mathrm{{B}}$"
    if base.lower() in _SYMBOLS:
        text = f"${text}$"
    return " / ".join(filter(None, [text, " per ".join(filter(None, [typeset(unit), per]))]))


def unit_in(name: str) -> str:
    """The unit at the end of the name of a column: "Å" of `v_lattice_A`."""
    return _UNITS.get(unit_of(name), unit_of(name))


def typeset(unit: str) -> str:
    """A unit as it is written after the slash of an axis label."""
    if unit == "W/(m K)":
        return "W m⁻¹ K⁻¹"
    if unit.startswith("1/") and unit[2:].isalpha():
        return f"{unit[2:]}⁻¹"
    return f"({unit})" if "/" in unit else unit.replace("k_B", r"$k_\mathrm{B}$")
