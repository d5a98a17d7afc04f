"""Weights of labels, as files for MACE (``config_energy_weight``) and NEP (``weight``) have them.

A weight of 0 says that a structure lacks this label: its numbers only fill the place.
"""

import math
import re
from functools import lru_cache
from typing import NamedTuple

from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ..errors import QuorumError

_KEY = re.compile(r"(?:config_)?(?:(energy|force|stress|virial)s?_)?weight", re.IGNORECASE)


class LabelWeights(NamedTuple):
    """Factors on the squared errors of a structure's labels."""

    energy: float = 1.0
    forces: float = 1.0
    stress: float = 1.0
    virial: float = 1.0


@lru_cache(maxsize=4096)
def weighted_label(key: str) -> str | None:
    """Label whose weight a key of ``info`` is: "" for all labels, None if it is no weight."""
    match = _KEY.fullmatch(key)
    return None if match is None else (match[1] or "").lower()


def weights_of(atoms: Atoms, where: str = "fit") -> LabelWeights:
    """Weights of a structure's labels, each times that of the whole structure.

    Stress and virial have the same weight unless the structure states both.
    """
    stated: dict[str, float] = {}
    for key, value in atoms.info.items():
        if (label := weighted_label(str(key))) is None:
            continue
        try:
            stated[label] = float(value)
        except (TypeError, ValueError):
            stated[label] = math.nan
        if not 0 <= stated[label] < math.inf:
            raise QuorumError(f"{where}: {key}: got {value}, expected 0 or more; correct it")
    stress = stated.get("stress", stated.get("virial", 1.0))
    own = stated.get("energy", 1.0), stated.get("force", 1.0), stress, stated.get("virial", stress)
    return LabelWeights(*(stated.get("", 1.0) * weight for weight in own))


def fitted_weights(atoms: Atoms) -> tuple[float, float, float]:
    """Weights of energy, forces and stress, which may have been computed from a virial."""
    energy, forces, stress, virial = weights_of(atoms)
    keys = " ".join(str(key).lower() for key in atoms.info if weighted_label(str(key)) is None)
    is_of_virial = virial > 0 and "virial" in keys and ("stress" not in keys or stress == 0)
    return energy, forces, virial if is_of_virial else stress


def without_placeholders(atoms: Atoms) -> Atoms:
    """The structure, or a copy of it without the results that have the weight 0."""
    weights = zip(("energy", "forces", "stress"), fitted_weights(atoms), strict=True)
    absent = {name for name, weight in weights if weight == 0}
    if atoms.calc is None or not absent:
        return atoms
    results = {name: x for name, x in atoms.calc.results.items() if name not in absent}
    atoms = atoms.copy()
    atoms.calc = SinglePointCalculator(atoms, **results)
    return atoms
