"""The finite-size term of a melt whose box has a fixed composition.

The box lacks the fluctuations of the composition that a part of the infinite melt has. So does its
reference fluid, but that mixes at random. The difference is −(kT/2N) ln det(S_cc / S_cc,random),
with the matrix of the concentration structure factors at the longest waves.
"""

from __future__ import annotations

import itertools
from collections.abc import Sequence

import numpy as np

from ...base.arrays import Array, Integers
from ...lammps.box import Frame

_N_LONGEST = 3
_LEAST_WAVES, _WAVES_PER_ELEMENT = 13, 3
_SUPPRESSED = 0.1  # S over that of random atoms
_N_SHUFFLES = 12


def compute_composition_term_kT(frames: Sequence[Frame]) -> float:
    """Return the term per atom, from frames of a melt; 0 for one element.

    A run has few independent samples of a long wave, so the logarithm of its mean is too low. The
    same frames with shuffled elements measure that bias.
    """
    elements = np.unique([frame.types for frame in frames])
    if len(elements) < 2:
        return 0.0
    numbers = _find_longest_waves(frames[0], max(_LEAST_WAVES, _WAVES_PER_ELEMENT * len(elements)))
    waves = np.exp(2j * np.pi * numbers @ np.array([frame.scaled.T for frame in frames]))
    marks = np.array([frame.types[:, None] == elements[1:] for frame in frames], dtype=float)
    marks -= marks.mean(axis=1, keepdims=True)
    n_atoms = marks.shape[1]
    # combinations of the elements for which random atoms have the unit matrix
    covariance = np.einsum("fia,fib->ab", marks, marks) / len(frames)
    marks = marks @ np.linalg.inv(np.linalg.cholesky(covariance)).T
    generator = np.random.default_rng(0)
    orders = (generator.permutation(n_atoms) for _ in range(_N_SHUFFLES))
    of_random = np.mean([_compute_log_determinant(waves @ marks[:, order]) for order in orders])
    return float(-(_compute_log_determinant(waves @ marks) - of_random) / (2 * n_atoms))


def _find_longest_waves(frame: Frame, n_waves: int) -> Integers:
    """Return Miller indices (waves, 3) by falling wavelength, with one of each pair ±k."""
    numbers = np.array(
        [indices for indices in itertools.product(range(-4, 5), repeat=3) if indices > (0, 0, 0)]
    )
    lengths = np.linalg.norm(numbers @ np.linalg.inv(frame.cell_A).T, axis=1)
    return np.asarray(numbers[np.argsort(lengths, kind="stable")[:n_waves]])


def _compute_log_determinant(amplitudes: Array) -> float:
    """Return ln det S from complex amplitudes (frames, waves, combinations of elements).

    Waves of charge are suppressed as k², and relax quickly; they are taken at the longest waves.
    Others depend little on k, and are so slow that all waves are needed.
    """
    samples = amplitudes.reshape(-1, amplitudes.shape[2])
    factors, modes = np.linalg.eigh((samples.conj().T @ samples).real / len(samples))
    of_longest = (np.abs(amplitudes[:, :_N_LONGEST] @ modes) ** 2).mean(axis=(0, 1))
    return float(np.log(np.where(factors < _SUPPRESSED, of_longest, factors)).sum())
