"""Kinds of committee members: copies, constant gaps, linear responses, and small committees."""

from __future__ import annotations

import math
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np

from ..base.arrays import Array
from ..base.model_notes import find_model_file, is_calibrated, notes_in
from .origin import Origin

# --------------------------------------------------------------------------------------------------
# Members of a committee that are copies of each other.

_SINGLE_PRECISION = 3e-7  # rounding error, relative to the largest value
_OF_SPREAD = 1e-3  # largest difference of copies, relative to the range of all members
_EXACT = 1e-12


def find_originals(values: Array, rounding: float = _SINGLE_PRECISION) -> list[int]:
    """Find the members that are copies of an earlier member.

    Args:
        values: (n, K) predictions of the members, such as their energies in n frames.
        rounding: relative precision of the values.

    Returns:
        For each member, the index of the first member with the same values; this may be its own.
    """
    size = np.abs(values).max()
    limit = min(rounding * size, _OF_SPREAD * np.ptp(values, axis=1).max()) + _EXACT * size
    originals: list[int] = []
    for member, own in enumerate(values.T):
        equals = np.flatnonzero(np.abs(values[:, :member].T - own).max(axis=1) <= limit)
        originals.append(originals[equals[0]] if len(equals) else member)
    return originals


def describe_copies(originals: Sequence[int], names: Sequence[str] = ()) -> str:
    """Return a sentence on the members that are copies, or "" if there are none.

    Args:
        originals: the result of `find_originals`.
        names: names of the members; by default they are numbered.
    """
    names = names or [f"member {k}" for k in range(len(originals))]
    pairs = [f"{names[k]} equals {names[x]}" for k, x in enumerate(originals) if x != k]
    if not pairs:
        return ""
    listed = ", ".join(pairs if len(pairs) <= 4 else [*pairs[:3], "…"])
    counts = f"{len(originals)} members count as {len({*originals})}"
    return f"{listed}, so the {counts}; list each model once"


# --------------------------------------------------------------------------------------------------
# Members whose energies differ only by constants, so that they give all frames the same weights.
#
# Their averages then agree whatever the error of the model is, as for atoms beyond their cutoff.
# A gap is the difference between the energies of two members in one frame.

_LEAST_KT = 1e-4  # smaller fluctuations of a gap count as none; no model is that accurate
_STEPS = 3.0  # largest fluctuation by rounding, in steps of the last digit; sums gather several
_COARSEST = 1e-5  # largest such step over the energy: six printed digits
_OF_DOUBLES = 1e-14  # the same ratio, below which two gaps are one number in double precision
_FEWEST_FRAMES, _MOST_FRAMES = 20, 1000  # from which the step of the rounding is measured


def rounding_kT(member_energies_eV: Array, kT_eV: float) -> float:
    """Return the fluctuation, in kT, that rounding alone can give to differences between members.

    Differences of energies (n, K) in single precision, or with few printed digits, are multiples of
    one step. The step is measured from these differences: the size of the energies does not give
    it, as their zero may be far away. The result is a standard deviation, and at least 1e-4.
    """
    energies_eV = member_energies_eV[:: 1 + len(member_energies_eV) // _MOST_FRAMES]
    size_eV = np.abs(energies_eV).max()
    steps_eV = np.diff(np.sort(energies_eV - energies_eV[:, :1], axis=0), axis=0)
    step_eV = steps_eV[steps_eV > _OF_DOUBLES * size_eV].min(initial=np.inf)
    if len(energies_eV) < _FEWEST_FRAMES or step_eV > _COARSEST * size_eV:
        return _LEAST_KT
    return max(_LEAST_KT, float(_STEPS * step_eV / kT_eV))


# --------------------------------------------------------------------------------------------------
# The 68 % interval of a committee with few members, and the calibration of their spread.
#
# If the truth scatters like a further member, its distance from the mean of K members follows
# Student's distribution with K − 1 degrees of freedom and the scale s √(1 + 1/K). The model error s
# alone covers it in 44, 52 and 62 % of the cases for 2, 3 and 8 members.

MOST_MEMBERS = 8  # with more, the interval is at most 13 % wider than the model error
_UPPER_QUANTILE = (1 + math.erf(0.5**0.5)) / 2  # of one standard deviation of a Gaussian
_CALIBRATION = {
    True: "the spread is calibrated",
    False: "the spread is not calibrated",
    None: "its calibration is not known",
}


def compute_interval_factor(n_members: int) -> float | None:
    """Return the half width of the 68 % interval over the model error; None unless 2 ≤ K ≤ 8."""
    from scipy.special import stdtrit

    if not 2 <= n_members <= MOST_MEMBERS:
        return None
    return float(stdtrit(n_members - 1, _UPPER_QUANTILE)) * math.sqrt(1 + 1 / n_members)


def read_calibration(origin: Origin, folder: Path) -> bool | None:
    """Return whether the spread of a committee was fitted to its errors; None if no file tells.

    A committee of separately named potentials is used as it was trained, and so is not calibrated.
    A committee in one model file states its calibration in that file.

    Args:
        origin: the origin of a result, which names the committee.
        folder: the folder of the runs, where the search for the model files starts.
    """
    if len(origin.potentials) > 1:
        return False
    paths = [find_model_file(digest, name, folder) for digest, name in origin.models.items()]
    states = {is_calibrated(notes_in(path)) if path else None for path in paths}
    # several calibrated committees together have a spread that no calibration has seen
    return states.pop() if len(paths) == 1 or states == {False} else None


def describe_interval(n_members: int, calibrated: bool | None, half_width: str = "") -> str:
    """Return a line on the 68 % interval; it is empty unless there are two to eight members.

    Args:
        calibrated: the result of `read_calibration`.
        half_width: half width of the interval with its unit, such as "58 K". If it is empty, the
            width is given as a multiple of the model error.
    """
    factor = compute_interval_factor(n_members)
    if factor is None:
        return ""
    width = half_width or f"{factor:.2f} model errors"
    return f"{n_members} members: the 68 % interval is ± {width}; {_CALIBRATION[calibrated]}"


def interval_for_json(model_error: Any, n_members: int, calibrated: bool | None) -> dict[str, Any]:
    """Return the JSON entries on the 68 % interval and on the calibration of the committee.

    The half width has the shape of `model_error`, and is NaN where sampling noise hides the model
    error. `calibrated` is the result of `read_calibration`.
    """
    factor = compute_interval_factor(n_members)
    resolved = np.where(np.equal(model_error, 0), np.nan, model_error)[()]
    return {
        "model_interval_68": None if factor is None else factor * resolved,
        "model_interval_factor": factor,
        "is_calibrated": calibrated if n_members > 1 else None,
    }


# --------------------------------------------------------------------------------------------------
# Members that are a linear response of one model, as those of `quorum fit` are.
#
# Such a member is the first-order change of the energy under a change of the weights, so that only
# the first order of its averages is a prediction. Engines pass on nothing but energies. These
# therefore carry the mark themselves: the second member deviates from the mean by `MIRROR` times
# what the first does, which independent models never do.

MIRROR = -0.9  # not −1, which a symmetric committee may have by design
_MIRROR_TOLERANCE = 0.02  # largest deviation from this ratio, over the fluctuation of a member
_MOST_TESTED_FRAMES = 1000  # longer runs are thinned to about this many frames


def marked(samples: Array) -> Array:
    """Give independent samples (K, P) the mark of a linear response, and the mean 0; K ≥ 4.

    In the returned copy, the second sample is `MIRROR` times the first. The samples from the third
    on are shifted so that the mean over all K is 0.
    """
    result = samples.copy()
    result[1] = MIRROR * result[0]
    result[2:] -= result.sum(axis=0) / (len(result) - 2)
    return result


def are_linear(member_energies_eV: Array) -> bool:
    """Return whether energies (n, K) are those of members that are a linear response of one model.

    Such members are recognised by the mark that `marked` gives them.
    """
    n_frames, n_members = member_energies_eV.shape
    if n_members < 4 or n_frames < 4:
        return False
    energies_eV = member_energies_eV[:: 1 + n_frames // _MOST_TESTED_FRAMES]
    gaps_eV = energies_eV - energies_eV.mean(axis=1, keepdims=True)
    gaps_eV = gaps_eV - gaps_eV.mean(axis=0)
    first = gaps_eV[:, 0]
    # what does not follow the first member: if all do, any ratio may occur by chance
    others = gaps_eV - np.outer(first, first @ gaps_eV) / max(first @ first, 1e-300)
    miss = np.std(gaps_eV[:, 1] - MIRROR * first) + 1e-6 * first.std()
    return bool(miss < _MIRROR_TOLERANCE * min(first.std(), others.std()))
