"""The lattices that elements have in nature at ambient pressure, at any temperature.

Source: H. W. King, "Crystal structures and lattice parameters of allotropes of the elements", in
the CRC Handbook of Chemistry and Physics. ASE has those of room temperature.
"""

from collections.abc import Mapping, Sequence

from ase.data import atomic_numbers, reference_states

from ...structures.symmetry import LATTICES, symmetry_of
from .phase import Phase
from .prototypes import PROTOTYPES

AMBIENT_GPA = 1.0  # the highest pressure at which they are expected
FALSE_MEV = 50.0  # depth below them from which a ground state counts as false
_FURTHER = {
    "bcc": "Be Ca Sr Sc Y Ti Zr Hf Mn Tl La Ce Pr Nd Sm Gd Tb Dy Yb Th Pa U Np Pu Am",
    "fcc": "Mn Fe Co La Pu Am",
    "diamond": "Sn",
    "beta-Sn": "Sn",
    "alpha-As": "As Sb Bi",
    "alpha-Ga": "Ga",
}


def is_observed(prototype: str, formula: str) -> bool:
    """Return whether an element has this prototype in nature; False for a compound."""
    cold = (reference_states[atomic_numbers.get(formula, 0)] or {}).get("symmetry")
    return prototype == cold or formula in _FURTHER.get(prototype, "").split()


def has_observed_lattice(phase: Phase) -> bool:
    """Return whether a phase is an element with a space group that it has in nature."""
    group = 0 if phase.is_melt else symmetry_of(phase.lattice).number
    return any(
        prototype.group == group and is_observed(prototype.name, phase.formula)
        for prototype in PROTOTYPES
    )


def list_lattices(counts: Mapping[str, int], of_crystals: Sequence[str]) -> list[str]:
    """Return the lattices of some ordered crystals, and those of the elements if all have one."""
    natural = [
        {lattice for lattice in LATTICES if is_observed(lattice, element)} for element in counts
    ]
    wanted = {*of_crystals}.union(*natural if all(natural) else ())
    return [lattice for lattice in LATTICES if lattice in wanted]
