"""The least change δw of H weights that moves T quantities by given amounts.

It minimises δw·C·δw + Σ (a·δw − b)²/σ², where C is the cost, and each quantity has its derivatives
a, its wanted change b and the error σ of that. The derivatives are noisy. A step along them seems
to achieve more than it does, by the square of that noise. So what a step achieves is measured on
other blocks of frames than those that gave its direction.
"""

from typing import NamedTuple

import numpy as np
from scipy.linalg import eigh

from ..base.arrays import Array

N_BLOCKS = 16
_LEAST_SIGNAL = 0.2  # part of the apparent gain of a direction that is not noise


class Step(NamedTuple):
    """A change of the weights, and what it is expected to do."""

    weights: Array  # (H,)
    changes: Array  # (T,) of the quantities, to first order
    errors: Array  # (T,) standard errors of these


def block_means(series: Array) -> Array:
    """(`N_BLOCKS`, …) means over consecutive parts of a series (n, …)."""
    return np.array([part.mean(axis=0) for part in np.array_split(series, N_BLOCKS)])


class LeastChange:
    """Derivatives (J, T, H) from J independent blocks of frames, with a cost (H, H)."""

    def __init__(self, derivatives: Array, cost: Array) -> None:
        n = len(derivatives)
        others = (derivatives.sum(axis=0) - derivatives) / (n - 1)
        inverse = np.linalg.inv(cost)
        self._directions = derivatives.mean(axis=0) @ inverse  # (T, H)
        self._costs = self._directions @ derivatives.mean(axis=0).T  # (T, T) of these
        # (J, T, T) change of each quantity in a block, along the directions of the other blocks
        self._gains = np.einsum("jth,jsh->jts", derivatives, others @ inverse)

    @property
    def resolutions(self) -> Array:
        """(T,) the change of each quantity along its own direction, over its standard error."""
        own = np.diagonal(self._gains, axis1=1, axis2=2)
        return np.asarray(own.mean(axis=0) / np.maximum(_standard_errors(own), 1e-300))

    def step(self, changes: Array, errors: Array) -> Step:
        """The step to wanted changes (T,) that have these errors (T,)."""
        gains = self._gains.mean(axis=0)
        # the difference of two similar quantities may be all noise, and is then left alone
        signals, basis = eigh(gains, self._costs + 1e-10 * np.diag(np.diag(self._costs)))
        basis = basis[:, signals >= min(_LEAST_SIGNAL, signals.max())]
        effects = gains @ basis / errors[:, None]
        normal = effects.T @ effects + basis.T @ gains @ basis
        amounts = basis @ np.linalg.solve(normal, effects.T @ (changes / errors))
        noise = _standard_errors(self._gains @ amounts)
        return Step(amounts @ self._directions, gains @ amounts, noise)


def _standard_errors(blocks: Array) -> Array:
    """Errors of a mean gain. A block is missing from its own direction, which hides some noise."""
    n = len(blocks)
    return np.asarray(blocks.std(axis=0, ddof=1) / np.sqrt(n) * (n - 1) / (n - 2))
