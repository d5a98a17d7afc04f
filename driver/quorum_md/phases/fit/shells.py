"""The finite-size term of a melt whose shells of neighbours reach its periodic images.

Density waves add −(kT/2) Σ ln S(k) to F. A box has this sum over its own wave vectors in place of
the integral, and the main peak of S is too sharp for that mesh. By Poisson's formula, a pole
z = k₀ + iκ of S gives the difference −(kT V/2π) Σ Im[(z + i/R) exp(izR)]/R² over all images R.
Lengths are in cube roots of the volume per atom.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np

from ...base.arrays import Array
from ...lammps.box import Frame

FLUID_POLE = 6.75 + 0.80j  # of the reference fluid, by `fit_pole` with 1000 atoms
_PEAKS = np.arange(4.0, 8.3, 0.05)  # wave numbers at which the main peak is sought
_SMOOTHING = 0.2
_HALF_WIDTH = 1.2  # of the fit around the peak
_DEGREE = 4  # of 1/S, which is smooth as the direct correlation has a short range
_N_ITERATIONS = 30
_OPEN_HEIGHTS = 1.6, 1.9  # of the peak; silicon has 1.0 to 1.4 as it melts, and metals 2.1 to 3
_LEAST_DECAY = 0.35  # κ of a deeply supercooled melt; a sharper peak is beyond the first order


def compute_shell_term_kT(frames: Sequence[Frame], is_from_gas: bool = False) -> float:
    """Return the term per atom that takes a melt and its reference to infinite size.

    That is the Uhlenbeck–Ford fluid, or else the ideal gas, which has no shells.
    """
    cell = _reduce_cell(frames[0])
    excess_kT = sum_images_kT(fit_pole(frames), cell)
    if not is_from_gas:
        excess_kT -= sum_images_kT(FLUID_POLE, cell)
    return -excess_kT / len(frames[0].types)


def sum_images_kT(pole: complex, cell: Array) -> float:
    """Return the free energy of a whole box, less that of as much of the infinite fluid."""
    distances = np.linalg.norm((np.indices((5, 5, 5)).reshape(3, -1).T - 2) @ cell, axis=1)
    distances = distances[distances > 0]
    waves = (pole + 1j / distances) * np.exp(1j * pole * distances) / distances**2
    return float(-np.linalg.det(cell) / (2 * np.pi) * waves.imag.sum())


def fit_pole(frames: Sequence[Frame]) -> complex:
    """Return the pole of S at its main peak; that of the reference fluid if there is none."""
    lengths, factors = _measure_structure_factors(frames)
    peak = _PEAKS[_smooth(lengths, factors).argmax()]
    is_near = np.abs(lengths - peak) < _HALF_WIDTH
    design = np.vander(lengths[is_near] - peak, _DEGREE + 1)
    coefficients = np.eye(_DEGREE + 1)[-1] / factors[is_near].max()
    for _ in range(_N_ITERATIONS):  # Newton's method on the likelihood of exponential intensities
        fitted = 1 / (design @ coefficients)
        step = np.linalg.lstsq(fitted[:, None] * design, 1 - factors[is_near] / fitted, rcond=None)[
            0
        ]
        coefficients += step / max(1.0, -2 * (fitted * (design @ step)).min())  # 1/S stays positive
    roots = (root for root in np.roots(coefficients) if root.imag > 0)
    nearest = min(roots, key=abs, default=FLUID_POLE - peak)
    return complex(peak + nearest.real, max(nearest.imag, _LEAST_DECAY))


def measure_openness(frames: Sequence[Frame]) -> float:
    """Return 1 for a melt with directed bonds, whose S has no high peak, and 0 for a dense one."""
    height = _smooth(*_measure_structure_factors(frames)).max()
    return float(np.interp(height, _OPEN_HEIGHTS, (1.0, 0.0)))


def _smooth(lengths: Array, factors: Array) -> Array:
    """Return S at the wave numbers `_PEAKS`."""
    weights = np.exp(-(((lengths - _PEAKS[:, None]) / _SMOOTHING) ** 2))
    return np.asarray(weights @ factors / weights.sum(axis=1))


def _reduce_cell(frame: Frame) -> Array:
    return np.asarray(frame.cell_A / np.cbrt(np.linalg.det(frame.cell_A) / len(frame.types)))


def _measure_structure_factors(frames: Sequence[Frame]) -> tuple[Array, Array]:
    """Return |k| and the mean S(k) of the wave vectors of a box, in one half space."""
    cell = _reduce_cell(frames[0])
    ends = (_PEAKS[-1] + _HALF_WIDTH) * np.linalg.norm(cell, axis=1) // (2 * np.pi)
    numbers = [np.arange(-end * bool(axis), end + 1) for axis, end in enumerate(ends)]
    factors = []
    for frame in frames:
        x, y, z = (
            np.exp(2j * np.pi * np.outer(n, s))
            for n, s in zip(numbers, frame.scaled.T, strict=True)
        )
        factors.append(np.abs((x[:, None] * y) @ z.T) ** 2 / len(frame.types))
    vectors = np.stack(np.meshgrid(*numbers, indexing="ij"), axis=-1) @ np.linalg.inv(cell).T
    return 2 * np.pi * np.linalg.norm(vectors, axis=-1).ravel(), np.mean(factors, axis=0).ravel()
