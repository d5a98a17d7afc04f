"""Units that files state for energies, forces and stress, such as ``energy_unit=hartree``."""

import re
from functools import lru_cache
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..base.arrays import VOIGT, Array
from ..errors import QuorumError
from ..units import EV_A3_GPA, LABEL_ENERGIES_EV, LABEL_LENGTHS_A, LABEL_STRESSES_GPA
from .training_sets import COMPONENTS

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
    if quantity == "stress" and name in LABEL_STRESSES_GPA:
        return Unit(sign * LABEL_STRESSES_GPA[name] / EV_A3_GPA)
    energy, _, length = name.rpartition("/") if name not in LABEL_ENERGIES_EV else (name, "", "")
    length, power = re.fullmatch(r"(.*?)(?:\^|\*\*)?([3³]?)", length).groups()  # type: ignore[union-attr]
    n_lengths = 0 if not length else 3 if power else 1
    known = energy in LABEL_ENERGIES_EV and (not length or length in LABEL_LENGTHS_A)
    if not known or n_lengths not in _LENGTHS[quantity]:
        raise QuorumError(
            f"unit of {quantity}: got {text!r}, expected one as {_EXAMPLES[quantity]}"
        )
    size = sign * LABEL_ENERGIES_EV[energy] / LABEL_LENGTHS_A.get(length, 1.0) ** n_lengths
    return Unit(size, per_atom, quantity != "stress" or n_lengths == 3)


# --------------------------------------------------------------------------------------------------
# Statements in ``info`` on the unit of lengths and on the order of the stress.
#
# Each is carried out once, and then rewritten to say what the structure has now.

_ORDER = re.compile(r"(?:stress|virials?)_order", re.IGNORECASE)
_LENGTH = re.compile(r"lengths?_units?", re.IGNORECASE)
_LENGTHS_A = LABEL_LENGTHS_A | {"nm": 10.0}


def states_order(atoms: Atoms) -> bool:
    """Return whether a structure states the order of its stress."""
    return any(_ORDER.fullmatch(str(key)) for key in atoms.info)


def states_lengths(atoms: Atoms) -> bool:
    """Return whether a structure states the unit of its lengths."""
    return any(_LENGTH.fullmatch(str(key)) for key in atoms.info)


def convert_lengths(atoms: Atoms, where: str) -> None:
    """Convert positions and cell to Å if the structure has a statement as ``length_unit=bohr``."""
    for key in [key for key in atoms.info if _LENGTH.fullmatch(str(key))]:
        length_A = _LENGTHS_A.get(str(atoms.info[key]).lower())
        if length_A is None:
            raise QuorumError(f"{where}: {key}: got {atoms.info[key]}, expected Å, bohr or nm")
        atoms.positions *= length_A
        atoms.cell.array *= length_A
        atoms.info[key] = "angstrom"


def stated_order(atoms: Atoms) -> list[int]:
    """Places of xx yy zz yz xz xy among the six numbers of a stress; empty if none are stated.

    The statement, such as ``stress_order=xx,yy,zz,xy,yz,zx``, is rewritten to ASE's order.
    """
    order = []
    for key in [key for key in atoms.info if _ORDER.fullmatch(str(key))]:
        text = str(atoms.info[key])
        names = ["".join(sorted(name)) for name in re.findall("[a-z]+", text.lower())]
        if sorted(names) != sorted(COMPONENTS):
            raise QuorumError(f"{key}: got {text}, expected six components as xx,yy,zz,xy,yz,zx")
        order = [names.index(name) for name in COMPONENTS]
        atoms.info[key] = ",".join(COMPONENTS)
    return order


def reordered(stress: Array, order: list[int]) -> Array:
    """(6,) stress in ASE's order. Nine numbers count as the six from which ASE has made them."""
    return (stress.ravel()[VOIGT] if stress.size == 9 else stress)[np.array(order)]
