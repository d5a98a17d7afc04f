"""Fourier components of the density, by which a crystal differs from a melt."""

from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers

REACH = 9.0  # of the wave vectors, in ρ^(1/3)
FROZEN = 45.0  # largest S of a melt in one frame; sound ones reach 30
_LEAST_FILLED = 0.02  # limits the number of wave vectors
_CERTAIN = 0.8  # amplitude that shows a crystal in a box too small for that S


def wave_numbers(atoms: Atoms, reach: float) -> Array:
    """Miller indices (n, 3) of all wave vectors up to |k| = reach ρ^(1/3), one of each pair ±k."""
    largest = reach * (len(atoms) / atoms.get_volume()) ** (1 / 3) / (2 * np.pi)
    limits = (largest * atoms.cell.lengths()).astype(int)
    numbers = np.indices(2 * limits + 1).reshape(3, -1).T - limits
    numbers = numbers[len(numbers) // 2 + 1 :]  # those after (0, 0, 0)
    return numbers[np.linalg.norm(numbers @ atoms.cell.reciprocal(), axis=1) < largest]


def amplitudes_of(numbers: Integers, scaled: Array, weights: Any = 1.0) -> Any:
    """Complex amplitudes of wave vectors (n, 3), as products of those along the three edges."""
    reach = np.abs(numbers).max(axis=0)
    x, y, z = (
        np.exp(2j * np.pi * np.outer(np.arange(-n, n + 1), column))
        for n, column in zip(reach, scaled.T, strict=True)
    )
    sums = np.array([(row * weights * y) @ z.T for row in x[reach[0] :]])
    return sums[tuple((numbers + reach * [0, 1, 1]).T)] / len(scaled)


def has_bragg_peaks(atoms: Atoms, filled: float = 1.0) -> bool:
    """True if the density has a wave that is stronger than any of a melt, or of a slab's shape.

    `filled` is the part of the box that is not vacuum.
    """
    numbers = wave_numbers(atoms, REACH / np.cbrt(max(filled, _LEAST_FILLED))).astype(int)
    numbers = numbers[np.linalg.norm(numbers @ atoms.cell.reciprocal(), axis=1) > 1 / 5.0]  # 1/Å
    if len(atoms) < 24 or not len(numbers):
        return False
    largest = np.abs(amplitudes_of(numbers, atoms.get_scaled_positions())).max()
    return bool(largest > min(_CERTAIN, np.sqrt(FROZEN / len(atoms))))
