"""Units that files state for energies, forces and stress, such as ``energy_unit=hartree``."""

import re
from functools import lru_cache
from typing import Any, NamedTuple

from ..errors import QuorumError
from ..units import _LABEL_ENERGIES_EV, _LABEL_LENGTHS_A, _LABEL_STRESSES_GPA, EV_A3_GPA

# keys of ``info`` that state a unit
STATEMENT = re.compile(r"(?:energy|forces?|stress|virials?)[-_ ]?units?$", re.IGNORECASE)
_ATOMIC = {"energy": "ha", "virial": "ha", "forces": "ha/bohr", "stress": "ha/bohr3"}
_LENGTHS = {"energy": (0,), "virial": (0,), "forces": (1,), "stress": (3, 0)}
_EXAMPLES = {"energy": "eV", "virial": "eV", "forces": "eV/Å", "stress": "GPa"}


class Unit(NamedTuple):
    """Unit of energy, forces, stress or virial."""

    size: float  # its size in eV, eV/Å or eV/Å³; negative if the numbers have the other sign
    per_atom: bool = False
    per_volume: bool = True  # False for a stress that is multiplied with the volume

    def convert(self, values: Any, n_atoms: Any, volume_A3: Any) -> Any:
        """Convert numbers in this unit to eV and Å."""
        values = values * self.size * (n_atoms if self.per_atom else 1.0)
        return values if self.per_volume else values / volume_A3


@lru_cache(maxsize=256)
def label_unit(text: str, quantity: str) -> Unit:
    """Find a unit by its name, such as ``hartree/bohr``.

    A minus before the name stands for numbers of the other sign: the stress of VASP is in
    ``-kbar``. Numbers per atom have ``/atom`` behind it. A stress in a unit of energy is multiplied
    by the volume.

    Args:
        quantity: "energy", "forces", "stress" or "virial"
    """
    name = text.strip().lower()
    sign, name = (-1.0, name[1:]) if name[:1] in ("-", "−") else (1.0, name)
    name, per_atom = name.removesuffix("/atom"), name.endswith("/atom")
    name = _ATOMIC[quantity] if name in ("au", "a.u.", "atomic_unit") else name
    if quantity == "stress" and name in _LABEL_STRESSES_GPA:
        return Unit(sign * _LABEL_STRESSES_GPA[name] / EV_A3_GPA)
    energy, _, length = name.rpartition("/") if name not in _LABEL_ENERGIES_EV else (name, "", "")
    length, power = re.fullmatch(r"(.*?)(?:\^|\*\*)?([3³]?)", length).groups()  # type: ignore[union-attr]
    n_lengths = 0 if not length else 3 if power else 1
    known = energy in _LABEL_ENERGIES_EV and (not length or length in _LABEL_LENGTHS_A)
    if not known or n_lengths not in _LENGTHS[quantity]:
        raise QuorumError(
            f"unit of {quantity}: got {text!r}, expected one as {_EXAMPLES[quantity]}"
        )
    size = sign * _LABEL_ENERGIES_EV[energy] / _LABEL_LENGTHS_A.get(length, 1.0) ** n_lengths
    return Unit(size, per_atom, quantity != "stress" or n_lengths == 3)
