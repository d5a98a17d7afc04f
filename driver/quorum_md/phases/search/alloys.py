"""The random alloys that compete with the ordered crystals of one composition."""

from __future__ import annotations

import math
from collections.abc import Iterator, Mapping
from fractions import Fraction
from itertools import product

import numpy as np
from ase import Atoms

from ...lammps.cells import named_cell
from ..system.alloy.sites import Alloy, arrangements, occupied
from .relaxation import Candidate

_ATOMS = range(16, 73)  # of the cell; DFT computes it once
_MOST_REPEATS = 4, 7  # along an edge; the second if no cell within the first fits the formula


def build_alloy(counts: Mapping[str, int], lattice: str, volume_A3: float) -> Iterator[Candidate]:
    """Yield a small quasirandom cell with this volume per atom, if one has the composition."""
    unit = named_cell(
        lattice, max(counts, key=counts.__getitem__), shapes=("cubic", "orthorhombic")
    )
    n_per_formula = sum(counts.values()) // math.gcd(*counts.values())
    sizes = {n // len(unit) for n in _ATOMS if n % math.lcm(n_per_formula, len(unit)) == 0}
    choices = (
        [
            repeats
            for repeats in product(range(1, most + 1), repeat=3)
            if math.prod(repeats) in sizes
        ]
        for most in _MOST_REPEATS
    )
    fitting = next(filter(None, choices), [])
    if not fitting:
        return
    # the widest cell for its number of atoms
    box: Atoms = unit * min(
        fitting, key=lambda repeats: np.prod(repeats) / min(repeats * unit.cell.lengths()) ** 2.5
    )
    box.set_cell(box.cell * np.cbrt(volume_A3 * len(box) / box.get_volume()), scale_atoms=True)
    alloy = Alloy(({element: Fraction(n) for element, n in counts.items()},))
    yield Candidate(
        f"random-{lattice}", lattice, next(arrangements(occupied(box, alloy), alloy, 0))
    )
