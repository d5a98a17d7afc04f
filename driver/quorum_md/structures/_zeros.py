"""Offsets between parts of the data, in a quantity that a short fit predicts: energy or pressure.

The differences r between given and predicted values have noise, and the error of the fit, which is
the same for like structures. An offset of one part is estimated from both by generalised least
squares. So it is well known only where the rest of the data has like structures, or where forces
lead from the one to the other.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from ..arrays import Array, Integers

Mask = NDArray[np.bool_]

DOUBT = 0.3  # error of the weights of a short fit, in units of its `freedom`
_SIGNIFICANCE = 6.0  # standard errors from which an offset counts
_ABOVE_NOISE = 2.0  # it must also be so many times the noise of one structure
_MOST_OFFSETS = 5
_N_PASSES = 4  # of the estimate of the noise
_FEWEST_FOR_OWN_ZERO = 3  # structures from which a cell has a zero of its own in that estimate
_LEAST_FREEDOM = 6  # degrees of freedom that it needs


class Part(NamedTuple):
    """Structures of a sample that have a file, a kind, or both in common."""

    name: str
    rows: Mask  # (n,) mask
    size: int  # number of such structures in all the data


def smallest_first(parts: Sequence[Part]) -> list[Part]:
    """All parts but the first, which is the whole. Of two that disagree, the smaller or later one
    comes first, and so is named as the outlier."""
    return sorted(parts[:0:-1], key=lambda part: part.size)


class Offset(NamedTuple):
    """Offset of one part of the data from the rest."""

    part: int  # index among the parts
    value: float
    error: float


class Residuals:
    """Differences between given and predicted values of n structures, with their covariance.

    Args:
        values: (n,) the differences
        changes: (n, P) independent errors of the predictions
        free: (n, S) columns whose factors are not known, such as the share of each element
        cells: (n,) number of the combination of file and kind that a structure belongs to
        least_noise: lower limit of the noise of one value
    """

    def __init__(
        self, values: Array, changes: Array, free: Array, cells: Integers, least_noise: float
    ):
        # total energies may be a million times their differences
        values = values - free @ np.linalg.lstsq(free, values, rcond=1e-8)[0]
        self._values, self._free, self._changes = values, free, changes
        cells = np.unique(cells, return_inverse=True)[1]
        own_zeros = (cells[:, None] == np.flatnonzero(np.bincount(cells) >= _FEWEST_FOR_OWN_ZERO)).astype(float)
        self._apart = np.hstack([free, own_zeros])
        self.noise = np.full(len(values), 10 * least_noise)
        self._is_known = False
        for _ in range(_N_PASSES):
            precision = self._solved(self._apart)[0]
            squares = (self.noise**2 * (precision @ values)) ** 2
            freedom = np.maximum(self.noise**2 * np.diag(precision), 0.0)
            self._is_known = freedom.sum() >= _LEAST_FREEDOM
            pooled = squares.sum() / max(freedom.sum(), 1e-6)
            # a cell with few structures has the noise of all, and a wild value a noise of its own
            of_cells = (np.bincount(cells, squares) + pooled) / (np.bincount(cells, freedom) + 1)
            variances = np.maximum(of_cells[cells], squares / (4 * freedom + 1e-6))
            self.noise = np.sqrt(variances + least_noise**2)

    def _solved(self, free: Array) -> tuple[Array, Array]:
        """Inverse covariance (n, n) of the values without the directions of the free columns, and
        the matrix (P, n) that gives the likeliest factors of the changes."""
        vectors, sizes, _ = np.linalg.svd(free / self.noise[:, None], full_matrices=False)
        basis = vectors[:, sizes > 1e-8 * sizes[0]]
        rest = (np.eye(len(basis)) - basis @ basis.T) / self.noise
        changes = rest @ self._changes
        solution = np.linalg.solve(np.eye(len(basis)) + changes @ changes.T, rest)
        return rest.T @ solution, changes.T @ solution

    def correction(self) -> Array:
        """(P,) factors of the `changes` that explain the values best, whatever the cells' zeros."""
        return self._solved(self._apart)[1] @ self._values

    def offsets(
        self, parts: Sequence[Mask], least: float, doubts: Sequence[float]
    ) -> Iterator[Offset]:
        """Find the parts with an offset of `least` or more, the most significant first.

        Args:
            parts: (n,) masks. Of two that say the same, the first is named.
            doubts: systematic error of the offset of each part
        """
        columns, free = np.array(parts, dtype=float).T, self._free
        for _ in range(_MOST_OFFSETS if self._is_known and len(parts) else 0):
            weighted = self._solved(free)[0] @ columns
            information = np.einsum("nk,nk->k", columns, weighted)
            # a part that alone has an element has no offset apart from that element's energy
            is_told = information > 1e-7 * (self.noise**-2 @ columns)
            errors = np.where(is_told, information, 1e-30) ** -0.5
            values = np.where(is_told, self._values @ weighted * errors**2, 0.0)
            noise = np.sqrt(self.noise**2 @ columns / np.maximum(columns.sum(axis=0), 1))
            is_large = abs(values) > np.maximum(least, _ABOVE_NOISE * noise)
            scores = abs(values) / errors * is_large
            if scores.max() < _SIGNIFICANCE:
                return
            k = int(np.argmax(scores > 0.999 * scores.max()))
            error = float(np.hypot(errors[k], doubts[k]))
            if abs(values[k]) > _SIGNIFICANCE * error:
                yield Offset(k, float(values[k]), error)
            free = np.column_stack([free, columns[:, k]])
