"""Statements in ``info`` on the unit of lengths and on the order of the stress.

Each is carried out once, and then rewritten to say what the structure has now.
"""

import re

import numpy as np
from ase import Atoms

from ..arrays import VOIGT, Array
from ..errors import QuorumError
from ..units import _LABEL_LENGTHS_A
from ._training_sets import COMPONENTS

_ORDER = re.compile(r"(?:stress|virials?)_order", re.IGNORECASE)
_LENGTH = re.compile(r"lengths?_units?", re.IGNORECASE)
_LENGTHS_A = _LABEL_LENGTHS_A | {"nm": 10.0}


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
