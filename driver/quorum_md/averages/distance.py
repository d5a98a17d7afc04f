"""The distance ε of a member from the sampled potential, on which all reweighting depends.

    ε = σ(ΔV)/(kT √(1.5 N))

It compares the fluctuation of the energy difference ΔV with that of the energy of a harmonic
crystal of N atoms, and so does not grow with the box. A member that is stiffer by the fraction ε
has this distance, and each order of its cumulant expansion is ε times the one before.
"""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from .ensemble import CommitteeRun
from .timeseries import block_length, variance_of_mean
from .verdict import ADDS_A_QUARTER

HARMONIC_HEAT_KB = 1.5  # configurational heat capacity of an atom
DISTANCE_LIMIT = 0.33  # reweighting holds at 0.3, and a run measures ε to about 5 %
DISTANCE_IN_WORDS = (
    "The distance ε of a member is the standard deviation of its energy difference from the "
    "sampled potential, over kT √(1.5 N) for N atoms"
)
N_TRIAL_MEMBERS = 3  # most members that a reason names
_MOST_LISTED = 8  # members with a number of their own in a line


def compute_distances(sigma_h: ArrayLike, n_atoms: int) -> Array:
    """Return ε of each member, from the standard deviations (K,) of h = ΔV/kT."""
    return np.asarray(sigma_h, dtype=float) / np.sqrt(HARMONIC_HEAT_KB * n_atoms)


def measure_distances(gaps_eV: Array, kT_eV: float, n_atoms: int) -> Array:
    """Return ε (K,) of each member, from its energies minus the sampled potential's (n, K)."""
    return compute_distances(gaps_eV.std(axis=0, ddof=1) / kT_eV, n_atoms)


def describe_distances(distances: Array, *, has_limit: bool = True) -> str:
    """Return a line such as "distance of the members: ε = 0.12, 0.08 (limit 0.33)".

    More than eight members are given as a range. The limit is shown only with `has_limit`.
    """
    numbers = ", ".join(map(_format_distance, distances))
    if len(distances) > _MOST_LISTED:
        numbers = " … ".join(map(_format_distance, (distances.min(), distances.max())))
    limit = f" (limit {DISTANCE_LIMIT:g})" if has_limit else ""
    return f"distance of the members: ε = {numbers}{limit}"


def find_far_members(distances: Array, limit: float = DISTANCE_LIMIT) -> list[int]:
    """Return the members whose ε, as it is printed, exceeds the limit; the farthest comes first."""
    order = np.argsort(-distances, kind="stable")
    return [int(k) for k in order if round(float(distances[k]), 2) > limit]


def name_members(members: Sequence[int], names: Sequence[str] = ()) -> str:
    """Return "member 2 (b.eam)" or "members 2, 0 and 1"; of many, the first few and a count.

    Args:
        members: indices of the members to list; at least one.
        names: names of all members of the committee, if they have any.
    """
    *others, last = (f"{k} ({names[k]})" if names else str(k) for k in members[:N_TRIAL_MEMBERS])
    if len(members) > N_TRIAL_MEMBERS:
        return f"members {', '.join([*others, last])} and {len(members) - N_TRIAL_MEMBERS} more"
    return f"members {', '.join(others)} and {last}" if others else f"member {last}"


def judge_distances(
    distances: Array,
    advice: str,
    *,
    where: str = "",
    limit: float = DISTANCE_LIMIT,
    names: Sequence[str] = (),
) -> list[Reason]:
    """Return one reason that names the members whose ε exceeds `limit`, or an empty list.

    Args:
        distances: (K,) ε of each member; NaN if it is not known.
        advice: what to do; "{members}" in it stands for the far members.
        where: the run or the phase that the distances were measured in.
        names: names of all members, if they have any.
    """
    far = find_far_members(distances, limit)
    if not far:
        return []
    verb, extent = ("are", "up to ") if far[1:] else ("is", "")
    fact = (
        f"{name_members(far, names)} {verb} too far from the sampled potential for reweighting "
        f"(ε = {extent}{distances[far[0]]:.2f}, limit {limit:g})"
    )
    fact = f"in {where}, {fact}" if where else fact
    return [Reason(Kind.FAR_MEMBERS, fact, advice.replace("{members}", name_members(far)))]


def _format_distance(distance: float) -> str:
    """Format a distance ε with two decimals, or with one significant digit if it is below 0.01."""
    return f"{distance:.1g}" if 0 < distance < 0.01 else f"{distance:.2f}"


# --------------------------------------------------------------------------------------------------
# The higher orders of the cumulant expansion in a large box, where noise hides them.
#
# Their sampling noise grows with the number of atoms, but the orders themselves do not. If the
# members change the stiffness of 3N harmonic modes by the fractions ε, then var h = 1.5 N ⟨ε²⟩,
# and the second order of the energy a is exactly σ_a var h/√(1.5 N). Both serve as estimates for
# any sum over the atoms of a uniform phase.

# Configurational heat capacities per atom in k_B; liquids have 2 to 3.5.
_MOST_HEAT_KB = 4.5  # beyond this, a transition is near
_USUAL_HEAT_KB = 3.0  # up to this, `DISTANCE_LIMIT` applies without a correction
FEWEST_ATOMS = 30  # smaller systems do not count as bulk
_FEWEST_BINS = 50  # an observable with so many components counts as a curve
_SHAPE, _SIGMAS = 0.5, 4.0  # skewness and kurtosis count beyond this size, and these errors


def thermal_share(values: Array, run: CommitteeRun) -> float:
    """Estimate the second order of an observable (n, m), as a fraction of that of the energy.

    Both are in units of their standard deviation. The estimate is the correlation of the observable
    with the energy, but at least 0.5, or 0.25 for a curve. A volume hardly follows the energy, and
    was measured to have a third of its second order. The bins of g(r), which fluctuate mostly by
    their counts, have less than a fifth.
    """
    least = 0.25 if values.shape[1] >= _FEWEST_BINS else 0.5
    energies_eV = run.driving_eV - run.driving_eV.mean()
    values = values - values.mean(axis=0)
    scale = np.linalg.norm(energies_eV) * np.linalg.norm(values)
    return max(least, float(np.linalg.norm(energies_eV @ values) / scale)) if scale else 1.0


def harmonic_size(run: CommitteeRun, n_atoms: int, liquid_volumes: Array | None = None) -> float:
    """Return 1.5 N for the harmonic crystal of N atoms that fluctuates as this system does.

    The result is 0 if the system is no uniform bulk phase, or if runs of several states are pooled.

    The result serves `estimate_second_orders`. Sums over many independent atoms are Gaussian,
    unlike energies that a defect or two phases dominate. Atoms that fluctuate together, as they do
    near a transition, raise the heat capacity, and count as fewer atoms.

    Args:
        liquid_volumes: (n,) volumes, if the system is a liquid. Its thermal expansion also raises
            the heat capacity, and the volumes tell this part from collective fluctuations.
    """
    if n_atoms < FEWEST_ATOMS or not run.weights.one_state and len(run.weights.lengths) > 1:
        return 0.0
    rows = slice(None, None, block_length(run.n_frames))
    heat = (run.driving_eV[rows] / run.kT_eV).var() / n_atoms
    if heat > _MOST_HEAT_KB or not has_gaussian_energies(run):
        return 0.0
    size = float(HARMONIC_HEAT_KB * n_atoms * HARMONIC_HEAT_KB / max(heat, HARMONIC_HEAT_KB))
    if heat > _USUAL_HEAT_KB and liquid_volumes is not None and 0 < np.ptp(liquid_volumes[rows]):
        heat *= 1 - np.corrcoef(run.driving_eV[rows], liquid_volumes[rows])[0, 1] ** 2
    if heat > _USUAL_HEAT_KB:  # domains may fluctuate together, and count as fewer atoms
        h = run.reduced(rows)
        if np.delete(h, run.own_runs, axis=1).std(axis=0).max() > DISTANCE_LIMIT * np.sqrt(size):
            return 0.0
    return size


def select_heaviest_run(run: CommitteeRun) -> slice:
    """Return the slice of frames of the pooled run that has the largest total weight.

    If all runs sampled the same state, the slice covers all frames.
    """
    if run.weights.one_state:
        return slice(0, run.n_frames)
    ends = np.cumsum([0, *run.weights.lengths])
    heaviest = np.add.reduceat(run.weights.values, ends[:-1]).argmax()
    return slice(ends[heaviest], ends[heaviest + 1])


def has_gaussian_energies(run: CommitteeRun) -> bool:
    """Return whether the driving energy and each member's difference from it are Gaussian.

    Of pooled states, only the run with most weight is tested. A series whose standard deviation is
    at most kT passes without a test.
    """
    rows = select_heaviest_run(run)
    rows = slice(rows.start, rows.stop, block_length(rows.stop - rows.start))
    series = np.column_stack([run.driving_eV[rows] / run.kT_eV, run.reduced(rows)[:, :-1]])
    widths = series.std(axis=0)
    # the expansion is harmless for members that differ by less than kT
    scaled = (series - series.mean(axis=0))[:, widths > 1] / widths[widths > 1]
    return not scaled.size or _is_gaussian(scaled)


def _is_gaussian(scaled: Array) -> bool:
    """Return whether no column of `scaled` (n, m) has a significant skewness or excess kurtosis.

    Each column is a time series that was scaled to the mean 0 and the variance 1.
    """
    error2 = np.maximum(variance_of_mean(scaled), 1 / len(scaled))
    skewness = (scaled**3).mean(axis=0)
    kurtosis = (scaled**4).mean(axis=0) - 3
    # the sample kurtosis of a Gaussian has a long tail towards large values
    shapes = np.array([np.abs(skewness), np.maximum(-kurtosis, kurtosis / 3)])
    return bool((shapes < np.maximum(_SHAPE, _SIGMAS * np.sqrt(np.outer([6, 24], error2)))).all())


def estimate_second_orders(size: float, sigma_h: Array, sigma_a: float) -> Array:
    """Estimate the second order (K,) of each member's cumulant expansion, in a uniform phase.

    The arguments are those of `nonlinearity`. The result is 0 if `size` is 0.
    """
    return np.asarray(sigma_a * sigma_h**2 / np.sqrt(size or np.inf))


def nonlinearity(size: float, sigma_h: Array, sigma_a: float, model_error: float) -> float:
    """Estimate the spread of the higher orders over the members, relative to its limit.

    The second order has one sign, so that only its differences between members count. The third
    has the sign of each member's deviation, and is all that two members at one distance differ by.

    A defect gives a model error that falls as 1/N, and so does the estimate of the second order.
    A larger box around it therefore lowers nothing.

    The limit is `ADDS_A_QUARTER` times the model error, so a result below 1 is harmless. It is
    infinite if the system is not uniform or the model error is not resolved.

    Args:
        size: the result of `harmonic_size`.
        sigma_h, sigma_a: standard deviations of the members' h (K,), and of the observable; the
            latter times its `thermal_share`.
        model_error: without sampling noise.
    """
    if not (size and model_error > 0):
        return np.inf
    second = estimate_second_orders(size, sigma_h, sigma_a)
    third = second * sigma_h / np.sqrt(size)
    hidden2 = second.var() + (third**2).sum() / (len(third) - 1)
    return float(np.sqrt(hidden2) / model_error / ADDS_A_QUARTER)
