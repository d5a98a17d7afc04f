"""The times of runs for light atoms.

Classical dynamics keep their path if all masses are multiplied by x and all times by √x. The times
of a loop are chosen for atoms as heavy as oxygen or heavier, and shrink in this way for others.
"""

from __future__ import annotations

import math

from ase import Atoms
from ase.data import atomic_masses

_HEAVY_DA = 15.99


def time_scale(atoms: Atoms) -> float:
    """The factor on lengths of runs and on relaxation times, which the heaviest element sets."""
    return min(1.0, math.sqrt(atomic_masses[atoms.numbers].max() / _HEAVY_DA))
