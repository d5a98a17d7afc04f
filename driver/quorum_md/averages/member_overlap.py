"""How well the frames of a run cover the ensemble of each member."""

from __future__ import annotations

from dataclasses import dataclass, replace

import numpy as np

from ..base.arrays import Array
from ..errors import QuorumError
from .distance import has_gaussian_energies
from .ensemble import CHUNK_FRAMES, CLOSER, CommitteeRun, chunks
from .members import rounding_kT

_ONE_FRAME = 1e-9  # least 1 − Σw²/(Σw)²; it is 0 if one frame has all the weight


@dataclass(frozen=True)
class Overlap:
    """How many frames of a run are likely under each member."""

    # (K,) effective samples (Σw)²/Σw² with the weights w e^{−h}; n e^{−var h} for a Gaussian h
    samples: Array
    sigma_h: Array  # (K,) standard deviation of h
    frames: float  # (Σw)²/Σw² with the frames' own weights w; n if they are equal
    # (K + 1,) (Σw)²/Σw² of the members and, last, of the own weights, as it follows from a
    # distribution fitted to ln w. It is less than `samples` if rare, heavy frames are missing
    expected: Array
    # The other fields are about the frames' own weights. `excess` and `moments` follow from the
    # fitted distribution.
    excess: float  # squared error of an observable linear in ln w over that of an independent one
    drift: float  # change of ⟨ln w⟩ if the weights are squared, in standard deviations of ln w
    # ⟨xᵖ⟩, p = 1 … 4, of x = ln w − ⟨ln w⟩, with the weights w and with w²
    moments: tuple[Array, Array]
    n_runs: int = 1  # independent runs
    one_state: bool = False  # all runs sampled one state
    harmonic_size: float = 0.0  # of a uniform phase, for a sum over its atoms; see `distance`
    thermal_share: float = 1.0  # of that sum
    is_linear: bool = False  # the members are a linear response, and their energies Gaussian
    sigma_gap: float = np.inf  # largest standard deviation of h less that of the first member
    rounding: float = 0.0  # the part of it that may be rounding; see `members`
    advice_on_weights: str = CLOSER
    is_bounded: bool = False  # as in `FrameWeights`
    own_runs: tuple[int, ...] = ()  # as in `CommitteeRun`, like the next
    is_driven_by_mean: bool = True


def overlap(run: CommitteeRun) -> Overlap:
    """Compute the `Overlap` of a run with its members."""
    sums = OverlapSums()
    for rows in chunks(run.n_frames, CHUNK_FRAMES):
        sums.add(run.weights.values[rows], run.reduced(rows)[:, :-1])
    weights = run.weights
    return replace(
        sums.result(weights.advice),
        rounding=rounding_kT(run.energies_eV, run.kT_eV),
        n_runs=len(weights.sources()),
        one_state=weights.one_state,
        is_bounded=weights.is_bounded,
        own_runs=run.own_runs,
        is_driven_by_mean=run.driven_by_mean,
        is_linear=run.is_linear and has_gaussian_energies(run),
    )


class OverlapSums:
    """Sums over chunks of frames, from which `Overlap` follows.

    They have a column for each member, with the weights w e^{−h}, and a last one for the frames'
    own weights.
    """

    def __init__(self) -> None:
        """Start with empty sums; the first frames that are added set the number of members."""
        self._top: Array = np.array(-np.inf)  # largest l = ln w − h
        self._origin: Array = np.empty(0)  # subtracted from l
        self._plain: Array = np.zeros((4, 1))  # Σ w, Σ w², Σ w h and Σ w h²
        self._gaps: Array = np.zeros((2, 1))  # Σ w g and Σ w g², of g = h less the first member's
        # Σ lᵖ, p = 0 … 3, with the roots of the weights, with the weights and with their squares;
        # scaled so that the largest weight is 1
        self._tilted: list[Array] = [np.zeros((4, 1))] * 3

    def add(self, w: Array, h: Array) -> None:
        """Add c frames, with their weights w (c,) and the members' h = (V − V_ref)/kT (c, K)."""
        h = np.column_stack([h, np.zeros(len(w))])
        w, h = w[w > 0, None], h[w > 0]
        if not len(w):
            return
        gaps = h[:, :-1] - h[:, :1]
        self._gaps = self._gaps + np.array([w[:, 0] @ gaps, w[:, 0] @ gaps**2])
        logarithm = np.log(w) - h
        if not self._origin.size:
            self._origin = logarithm.mean(axis=0)
        top = logarithm.max(axis=0)
        highest = np.maximum(top, self._top)
        root = np.exp((logarithm - top) / 2)
        logarithm -= self._origin
        square = logarithm**2
        powers = [np.ones_like(h), logarithm, square, square * logarithm]
        for k, (p, weights) in enumerate([(0.5, root), (1, root**2), (2, (root**2) ** 2)]):
            new = np.array([np.einsum("cr,cr->r", weights, power) for power in powers])
            old = self._tilted[k] * np.exp(p * (self._top - highest))
            self._tilted[k] = old + new * np.exp(p * (top - highest))
        sums = np.broadcast_arrays(w, w**2, w * h, w * h**2)
        self._plain = self._plain + np.sum(sums, axis=1)
        self._top = highest

    def result(self, advice: str = CLOSER) -> Overlap:
        """Return the `Overlap` of all frames so far.

        Args:
            advice: the remedy to suggest if the weights leave too few frames.

        Raises:
            QuorumError: one frame has all the weight.
        """
        w, ww, wh, whh = self._plain
        if not ww[0] < (1 - _ONE_FRAME) * w[0] ** 2:
            raise QuorumError(f"weights: one frame carries all the weight; {advice}")
        gap, gap2 = self._gaps / w[0]
        sigma_gap = float(np.sqrt((gap2 - gap**2).max(initial=0.0) / (1 - ww[0] / w[0] ** 2)))
        with_root, with_w, with_square = self._tilted
        variance = (whh / w - (wh / w) ** 2) / (1 - ww / w**2)
        samples = with_w[0] ** 2 / with_square[0]
        expected, k, theta = _fit_distribution(with_root, self._origin - self._top)
        moments = _tilted_moments(float(k[-1]), float(theta[-1]))
        mean, square = with_w[1:3, -1] / with_w[0, -1]
        width = np.sqrt(max(0.0, square - mean**2))
        drift = (with_square[1, -1] / with_square[0, -1] - mean) / width if width > 1e-9 else 0.0
        return Overlap(
            samples[:-1], np.sqrt(np.maximum(variance[:-1], 0.0)), float(samples[-1]),
            expected, float(moments[1][1] / moments[0][1]), float(drift), moments,
            sigma_gap=sigma_gap if len(gap) > 1 else np.inf, advice_on_weights=advice,
        )  # fmt: skip


def _fit_distribution(sums: Array, origin: Array) -> tuple[Array, Array, Array]:
    """Fit a distribution to ln w, and extrapolate it to an infinitely long run.

    A shifted Gamma distribution is fitted to the first three moments of ln w with the weights √w,
    for which a run has enough frames. Its cumulant generating function K(λ) = −k ln(1 − λθ) gives
    the sums with the weights w and w². Energies of harmonic solids and of harmonic restraints have
    this distribution. Without skewness it is a Gaussian.

    Args:
        sums: (4, R) Σ √w lᵖ, p = 0 … 3, with l = ln w − origin, for R sets of frame weights w.
        origin: (R,) the constant that was subtracted from ln w.

    Returns:
        The effective samples (Σw)²/Σw² that the fit implies (`Overlap.expected`), and the shape k
        and the scale θ of the distributions, each (R,).
    """
    zeroth, (mean, square, cube) = sums[0], sums[1:] / sums[0]
    variance = np.maximum(square - mean**2, 1e-12)
    third = cube - 3 * mean * square + 2 * mean**3
    theta = third / (2 * variance)
    theta = np.where(np.abs(theta) < 1e-6, 1e-6, theta)
    k = variance / theta**2
    finite = theta < 2 / 3  # else Σw² grows without bound
    theta = np.minimum(theta, 0.66)
    log_left = k * (theta / 2 + np.log1p(-1.5 * theta) - 2 * np.log1p(-0.5 * theta))
    expected = np.where(finite, zeroth * np.exp(log_left - (origin + mean) / 2), 0.0)
    return expected, k, theta


def _tilted_moments(k: float, theta: float) -> tuple[Array, Array]:
    """Return the moments ⟨xᵖ⟩, p = 1 … 4, of x = ln w − ⟨ln w⟩, with the weights w and with w².

    `k` and `theta` are the shape and the scale θ of the Gamma distribution that was fitted to ln w
    with the weights √w. A further weight wᵗ turns θ into θ/(1 − tθ): t = ½ for w, t = 3/2 for w².
    """
    result = []
    mean = k * theta / (1 - 0.5 * theta)
    for t in (0.5, 1.5):
        scale = theta / (1 - t * theta)
        d = k * scale - mean
        m2 = k * scale**2
        m3 = 2 * k * scale**3
        m4 = 3 * k * (k + 2) * scale**4
        result.append(
            np.array([d, d**2 + m2, d**3 + 3 * d * m2 + m3,
                      d**4 + 6 * d**2 * m2 + 4 * d * m3 + m4])
        )  # fmt: skip
    return result[0], result[1]
