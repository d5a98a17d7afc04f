"""The free energy of the potential less that of its surrogate, at one state.

With the gap Δ = U − U(surrogate), it lies between the means of Δ in the runs of both, and their
middle is exact up to the third cumulant. The potential's run is too short to relax the volume and
the chemical order. The part of Δ that follows these is therefore found by regression in the
surrogate's run, and gets its second cumulant there.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np

from ....averages.centring import centre_series
from ....base.arrays import Array
from ....units import EV_A3_GPA, thermal_energy_eV
from ...blocks.store import Block
from ...sampling.link_run import BACKWARD, FORWARD
from ...system.grid import State
from ..measurements import MemberMeans, cumulant_rows, measure_members, without

WIDEST_KT = 0.1  # half the distance of the two means per atom, up to which their middle serves
_SKEW_BIAS = 0.05  # of the middle, over that half distance
_MISMATCH_ERRORS = 2.0  # a mismatch adds to the error beyond so many of its own errors
_MOST_MISMATCH_KT = 0.01  # per atom; a larger one fails the check if it has so many errors:
_FAILING_ERRORS = 4.0
_N_BATCHES = 10, 5  # of the jackknife, forward and backward
_LEAST_INEFFICIENCIES = 1.1, 1.4  # so few rows may hide their correlation


class Rows(NamedTuple):
    """The frames of one side. Energies are those of the box, in kT."""

    gaps: Array
    enthalpies: Array  # by the potential that has sampled them
    fractions: Array
    slow: Array  # (n, p) ln V, and the shares of unlike pairs


class Measured(NamedTuple):
    """A value with its standard error."""

    value: float
    error: float


@dataclass(frozen=True)
class Link:
    """The potential less the surrogate at one state, per atom."""

    state: State  # with the mean fraction of its run
    steps: int  # that the potential has recorded
    free_energy_kT: Measured
    entropy_k: Measured
    log_volume: Measured
    variance_kT2: float  # of the gap of the box, over its atoms
    mismatch_kT: Measured  # the effect of a response that the gap's fluctuations do not explain
    ordering_kT: float  # what the potential gains by its own chemical order, to second order

    @property
    def bias_kT(self) -> float:
        """The likely size of the higher cumulants' terms.

        The order is seen from the surrogate's side alone. Near an ordering transition, the whole
        gain is several times that of second order.
        """
        return float(np.hypot(_SKEW_BIAS * self.variance_kT2 / 2, self.ordering_kT))

    @property
    def fault(self) -> str:
        """The words for a failed check, or ""."""
        if self.variance_kT2 / 2 > WIDEST_KT:
            return f"their two bounds lie {self.variance_kT2:.2g} kT per atom apart"
        mismatch_kT = abs(self.mismatch_kT.value)
        if mismatch_kT > max(_MOST_MISMATCH_KT, _FAILING_ERRORS * self.mismatch_kT.error):
            return f"the runs of the two disagree by {mismatch_kT:.2g} kT per atom"
        return ""


def estimate_link(state: State, n_atoms: int, blocks: Sequence[Block]) -> Link:
    """Sum up the blocks of a link. None has left its phase, and the potential has run in some."""
    sides = [_read_rows(state, blocks, side) for side in (FORWARD, BACKWARD)]
    forward = sides[0]
    values, variances = _jackknife(_compute_differences, sides)
    variance = values[-1]
    weight = sum(
        least / len(side.gaps) for least, side in zip(_LEAST_INEFFICIENCIES, sides, strict=True)
    )
    of_entropy = weight / 4 * forward.enthalpies.var()
    of_volume = forward.slow[:, 0].var() / len(forward.gaps)
    # a variance that is low by chance would give a mismatch, and too small an error for it
    pooled = variance + max(values[-2], 0.0) / 2
    of_mismatch = pooled * (weight + 2 * pooled / sum(len(side.gaps) for side in sides))
    least = np.r_[variance * np.array([weight / 4, of_entropy, of_volume]), of_mismatch, 0.0]
    scales = np.array([n_atoms, n_atoms, 1, 2 * n_atoms, n_atoms])
    errors = np.sqrt(np.maximum(variances, least)) / scales + 1e-9
    free_energy, entropy, volume, mismatch, width = map(Measured, values / scales, errors)
    excess_kT = np.sqrt(max(mismatch.value**2 - (_MISMATCH_ERRORS * mismatch.error) ** 2, 0.0))
    return Link(
        state._replace(fraction=float(forward.fractions.mean())),
        sum(int(block["recorded_steps"]) for block in blocks),
        Measured(free_energy.value, np.hypot(free_energy.error, excess_kT)),
        entropy,
        volume,
        width.value,
        mismatch,
        _measure_ordering(_remove_composition(*sides)[0]) / n_atoms,
    )


def _measure_ordering(forward: Rows) -> float:
    """Return half the variance of the gap that follows the unlike pairs, less that by chance."""
    n_rows, n_slow = forward.slow.shape
    variances = [
        without(forward.gaps, [*forward.slow.T[:n]])[0].var() * n_rows / (n_rows - n - 1)
        for n in (1, n_slow)
    ]
    return float(max(variances[0] - variances[1], 0.0) / 2)


def _read_rows(state: State, blocks: Sequence[Block], side: str) -> Rows:
    def join(key: str) -> Array:
        return np.concatenate([block[side + key] for block in blocks if side + key in block])

    kT_eV = thermal_energy_eV(state.temperature_K)
    energies_eV = join("surrogate_eV" if side == FORWARD else "potential_eV")
    return Rows(
        (join("potential_eV") - join("surrogate_eV")) / kT_eV,
        (energies_eV + state.pressure_GPa / EV_A3_GPA * join("volume_A3")) / kT_eV,
        join("fraction"),
        np.column_stack([np.log(join("volume_A3")), join("unlike_pairs")]),
    )


def _compute_differences(forward: Rows, backward: Rows) -> Array:
    """Return the differences of G, S and ln V, the mismatch, and the variance of the gap.

    The mismatch is the distance of the two means less the variance, which should equal it.
    """
    forward, backward = _remove_composition(forward, backward)
    rest, slopes = without(forward.gaps, [*forward.slow.T])
    back_rest = backward.gaps - (backward.slow - forward.slow.mean(axis=0)) @ slopes
    slow_variance = np.var(forward.gaps - rest)
    fast_variance = np.average([rest.var(), back_rest.var()], weights=[len(rest), len(back_rest)])
    fast_entropy = _covary(rest, forward.enthalpies) + _covary(back_rest, backward.enthalpies)
    return np.array(
        [
            (rest.mean() + back_rest.mean() - slow_variance) / 2,
            -fast_entropy / 2 - _covary(forward.gaps - rest, forward.enthalpies + forward.gaps / 2),
            -_covary(forward.gaps, forward.slow[:, 0]),
            rest.mean() - back_rest.mean() - fast_variance,
            fast_variance + slow_variance,
        ]
    )


def _remove_composition(forward: Rows, backward: Rows) -> tuple[Rows, Rows]:
    """Return both sides as they would be at the mean composition of the forward one."""
    if not np.ptp(forward.fractions):
        return forward, backward
    slopes = [without(series, [forward.fractions])[1][0] for series in forward]

    def move(side: Rows) -> Rows:
        offsets = side.fractions - forward.fractions.mean()
        return Rows(
            *(
                values - np.multiply.outer(offsets, slope)
                for values, slope in zip(side, slopes, strict=True)
            )
        )

    return move(forward), move(backward)


def _covary(first: Array, second: Array) -> float:
    return float(np.mean((first - first.mean()) * (second - second.mean())))


def _jackknife(compute: Callable[..., Array], sides: Sequence[Rows]) -> tuple[Array, Array]:
    """Return a function of two independent series without its bias, and its variance."""
    whole = compute(*sides)
    values = whole.copy()
    variances = np.zeros_like(whole)
    for side, n_batches in zip(sides, _N_BATCHES, strict=True):
        results = []
        for batch in np.array_split(np.arange(len(side.gaps)), n_batches):
            rest = Rows(*(np.delete(series, batch, axis=0) for series in side))
            results.append(compute(*(rest if rows is side else rows for rows in sides)))
        values -= (n_batches - 1) * (np.mean(results, axis=0) - whole)
        variances += (n_batches - 1) * np.var(results, axis=0)
    values[-1] = max(values[-1], whole[-1])
    return values, variances


def estimate_members(
    state: State, n_atoms: int, blocks: Sequence[Block]
) -> tuple[State, MemberMeans | None]:
    """Return the state with its mean fraction, and the members there; None without a committee.

    They have g_k − g by two cumulants in the surrogate's frames, and their distances from the mean.
    """
    forward = _read_rows(state, blocks, FORWARD)
    state = state._replace(fraction=float(forward.fractions.mean()))
    members_eV = np.concatenate([block["gaps_eV"] for block in blocks])
    if members_eV.shape[1] < 2:
        return state, None
    fractions = [forward.fractions] if np.ptp(forward.fractions) else []
    members_eV = without(members_eV, fractions)[0]
    gaps = without(forward.gaps, fractions)[0]
    kT_eV = thermal_energy_eV(state.temperature_K)
    shifts_eV = cumulant_rows(members_eV, kT_eV)[0]
    # from the ensemble of the surrogate to that of the potential
    shifts_eV = shifts_eV + centre_series(members_eV, gaps[:, None], 1.0) - members_eV
    return state, measure_members(members_eV, members_eV, shifts_eV, kT_eV, n_atoms)
