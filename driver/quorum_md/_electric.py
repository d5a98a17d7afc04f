"""Units of dipoles and polarisabilities, and the names of the models that predict them."""

import re
from pathlib import Path

from .errors import QuorumError
from .units import BOHR_A

DIPOLE, POLARISABILITY = "dipole", "polarisability"
UNITS = {DIPOLE: "e Å", POLARISABILITY: "Å³"}  # a polarisability is a volume: α/4πε₀
SHAPES = {DIPOLE: (3,), POLARISABILITY: (3, 3)}
VOIGT = (0, 1, 2, 1, 0, 0), (0, 1, 2, 2, 2, 1)  # rows and columns of xx yy zz yz xz xy
CHARGES = "charges"  # the dipole of the charges in a trajectory
SHIPPED = Path(__file__).parent / "data" / "properties"

_DEBYE_E_A = 0.2081943327  # 10⁻²¹ C m²/s over the speed of light
_SIZES = {  # by names without blanks and signs; "eang" and "ase" are i-PI's
    DIPOLE: {
        **dict.fromkeys(("eå", "ea", "eang", "eangstrom", "ase"), 1.0),
        **dict.fromkeys(("debye", "d"), _DEBYE_E_A),
        **dict.fromkeys(("ebohr", "atomic", "atomicunit", "au"), BOHR_A),
    },
    POLARISABILITY: {
        **dict.fromkeys(("å³", "å3", "a3", "angstrom3"), 1.0),
        **dict.fromkeys(("bohr³", "bohr3", "atomic", "atomicunit", "au"), BOHR_A**3),
    },
}
_EXPECTED = {DIPOLE: "e*angstrom, debye or atomic", POLARISABILITY: "angstrom^3 or atomic"}


def unit_size(quantity: str, unit: str, where: str) -> float:
    """Size of a unit in that of `UNITS`; 1 for "". Raises `QuorumError` for an unknown one."""
    size = _SIZES[quantity].get(re.sub(r"[\s*·^_.]", "", unit.lower())) if unit else 1.0
    if size is None:
        raise QuorumError(f"{where}: got a {quantity} in {unit}, expected {_EXPECTED[quantity]}")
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
