"""The free energy of a member that has run by itself, relative to a state of the sampled potential.

Let H and H_k be their enthalpies of one frame, where the strain between their mean cells has
multiplied the member's volume by r. With h = H_k/kT_k − H/kT − N ln r,

    G_k/kT_k − G/kT = (⟨h⟩ + ⟨h⟩_k)/2 + (var_k h − var h)/12,

which is exact up to the fourth cumulant. The two means should differ by the mean variance.
"""

from __future__ import annotations

from typing import NamedTuple

import numpy as np

from ....averages.distance import compute_distances
from ....averages.timeseries import variance_of_mean
from ....base.arrays import Array
from ....units import EV_A3_GPA, thermal_energy_eV
from ...blocks.store import Block
from ...sampling.link_run import BACKWARD, FORWARD
from ...system.grid import State
from .estimate import Measured

_WIDEST_DISTANCE = 0.7  # ε of h
_MISMATCH_ERRORS = 2.0  # a mismatch adds to the error beyond so many of its own errors
_FAILING_ERRORS = 4.0
_LEAST_MISMATCH_KT = 0.02  # per atom, that fails the check
_LEAST_INEFFICIENCIES = 1.1, 1.4  # so few rows may hide their correlation


class MemberEstimate(NamedTuple):
    """The result of a link of a member, per atom."""

    difference: Measured  # G_k/kT_k − G/kT of the positions
    distance: float  # ε of h, which is what the scaling of temperature and volume leaves
    mismatch: Measured  # the distance of the two means, less the mean variance

    @property
    def fault(self) -> str:
        """The words for a failed check, or ""."""
        if self.distance > _WIDEST_DISTANCE:
            return (
                f"its frames lie at ε = {self.distance:.2f} from the sampled ones, even after the "
                f"scaling of temperature and volume (limit {_WIDEST_DISTANCE:g})"
            )
        size = abs(self.mismatch.value)
        if size > max(_LEAST_MISMATCH_KT, _FAILING_ERRORS * self.mismatch.error):
            return f"its frames and the sampled ones disagree by {size:.2g} kT per atom"
        return ""


def estimate_member(block: Block, n_atoms: int) -> MemberEstimate:
    """Sum up the block of a member that has kept its phase."""
    sides = [_read_gaps(block, side, n_atoms) for side in (FORWARD, BACKWARD)]
    squares = [(gaps - gaps.mean()) ** 2 + variance_of_mean(gaps) for gaps in sides]
    variance = float(np.mean([own.mean() for own in squares]))
    weight = sum(least / len(own) for least, own in zip(_LEAST_INEFFICIENCIES, sides, strict=True))

    def combine(of_means: Array, of_variances: Array, variance: float) -> Measured:
        """Return a sum of both means and both variances, with at least the error of Gaussians."""
        terms = zip(of_means, sides, of_variances, squares, strict=True)
        rows = [a * gaps + b * own for a, gaps, b, own in terms]
        least = weight * (variance * of_means[0] ** 2 + 2 * (variance * of_variances[0]) ** 2)
        error = np.sqrt(max(sum(map(variance_of_mean, rows)), least))
        return Measured(float(sum(map(np.mean, rows))) / n_atoms, float(error) / n_atoms + 1e-9)

    difference = combine(np.array([1, 1]) / 2, np.array([-1, 1]) / 12, variance)
    # a variance that is low by chance would give a mismatch, and too small an error for it
    pooled = (variance + max(sides[0].mean() - sides[1].mean(), variance)) / 2
    mismatch = combine(np.array([1, -1]), np.array([-1, -1]) / 2, pooled)
    excess = np.sqrt(max(mismatch.value**2 - (_MISMATCH_ERRORS * mismatch.error) ** 2, 0.0))
    return MemberEstimate(
        difference._replace(error=float(np.hypot(difference.error, excess / 2))),
        float(compute_distances(np.sqrt(variance), n_atoms)),
        mismatch,
    )


def _read_gaps(block: Block, side: str, n_atoms: int) -> Array:
    """Return h of the frames of one side."""
    state = State(*block["state"])
    ratio = block["volume_ratio"]
    work_eV = state.pressure_GPa / EV_A3_GPA * block[side + "volume_A3"]
    own = (block[side + "member_eV"] + ratio * work_eV) / thermal_energy_eV(block["member_K"])
    sampled = (block[side + "sampled_eV"] + work_eV) / thermal_energy_eV(state.temperature_K)
    return np.asarray(own - sampled - n_atoms * np.log(ratio))
