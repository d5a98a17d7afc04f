"""Units of dipoles and polarisabilities, and the names of the models that predict them."""

import re
import unicodedata
from pathlib import Path

from ..errors import QuorumError
from ..units import BOHR_A, COULOMB_EV_A, EV_A3_GPA

DIPOLE, POLARISABILITY = "dipole", "polarisability"
UNITS = {DIPOLE: "e Å", POLARISABILITY: "Å³"}  # a polarisability is a volume: α/4πε₀
SHAPES = {DIPOLE: (3,), POLARISABILITY: (3, 3)}
VOIGT = (0, 1, 2, 1, 0, 0), (0, 1, 2, 2, 2, 1)  # rows and columns of xx yy zz yz xz xy
CHARGES = "charges"  # the dipole of the charges in a trajectory
SHIPPED = Path(__file__).parents[1] / "data" / "properties"

DEBYE_E_A = 0.2081943327  # 10⁻²¹ C m²/s over the speed of light
E_A2_C_M2 = EV_A3_GPA / 10  # C/m² in a polarisation of 1 e/Å²
_SIZES = {  # by names in the form of `_plain`; "ase" is i-PI's
    DIPOLE: {
        **dict.fromkeys(("ea", "ase"), 1.0),
        **dict.fromkeys(("debye", "d"), DEBYE_E_A),
        **dict.fromkeys(("ebohr", "atomic", "atomicunit", "au"), BOHR_A),
    },
    POLARISABILITY: {
        "a3": 1.0,
        **dict.fromkeys(("bohr3", "atomic", "atomicunit", "au"), BOHR_A**3),
        "ea2/v": COULOMB_EV_A,
    },
}
_PER_VOLUME = {
    "e/a2": 1.0,
    "e/bohr2": BOHR_A**-2,
    "c/m2": 1 / E_A2_C_M2,
    "uc/cm2": 0.01 / E_A2_C_M2,
}
_EXPECTED = {
    DIPOLE: "e*angstrom, debye or atomic",
    POLARISABILITY: "angstrom^3, atomic or e*angstrom^2/V",
}


def _plain(unit: str) -> str:
    """The name of a unit in small ASCII letters and without signs: "ea2/v" for "e Å²/V"."""
    name = unicodedata.normalize("NFKC", unit).lower().replace("μ", "u")
    return re.sub("angstrom|ang|å", "a", re.sub(r"[\s*·^_.]", "", name))


def unit_size(quantity: str, unit: str, where: str, volume_A3: float | None = None) -> float:
    """Size of a unit in that of `UNITS`; 1 for "". Raises `QuorumError` for an unknown one.

    With the volume of a cell, a dipole may also be given as a polarisation, such as in C/m².
    """
    sizes, expected = _SIZES[quantity], _EXPECTED[quantity]
    if quantity == DIPOLE and volume_A3:
        sizes = sizes | {name: size * volume_A3 for name, size in _PER_VOLUME.items()}
        expected += ", or C/m^2, uC/cm^2, e/angstrom^2 or e/bohr^2"
    elif quantity == DIPOLE and _plain(unit) in _PER_VOLUME:
        expected += ": a unit per volume is only for labels of whole periodic cells"
    size = sizes.get(_plain(unit)) if unit else 1.0
    if size is None:
        raise QuorumError(f"{where}: got a {quantity} in {unit}, expected {expected}")
    return size


def shipped_names() -> list[str]:
    """Names of the models of properties that come with the package."""
    return sorted(path.stem for path in SHIPPED.glob("*.pt"))


def known_sources(quantity: str) -> str:
    """The models and functions that can give a quantity, such as the dipole, for a message."""
    names = [name for name in shipped_names() if quantity not in UNITS or name.endswith(quantity)]
    names += ["model.pt"] if quantity == POLARISABILITY else ["model.pt", CHARGES]
    return f"{', '.join(names)} or my.py:function"


def names_model(text: str) -> bool:
    """True for "dipole.pt:dipole", for "dipole.pt" and for a shipped name, also with options."""
    name = text.partition(",")[0]
    return ".pt:" in text or name.endswith(".pt") or name in shipped_names()
