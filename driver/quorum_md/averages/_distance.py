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

from .._messages.reasons import Kind, Reason
from ..arrays import Array

HARMONIC_HEAT_KB = 1.5  # configurational heat capacity of an atom
DISTANCE_LIMIT = 0.33  # reweighting holds at 0.3, and a run measures ε to about 5 %
DISTANCE_IN_WORDS = (
    "The distance ε of a member is the standard deviation of its energy difference from the "
    "sampled potential, over kT √(1.5 N) for N atoms"
)
_MOST_LISTED, _MOST_NAMED = 8, 4  # members with a number of their own in a line, and in a reason


def compute_distances(sigma_h: ArrayLike, n_atoms: int) -> Array:
    """Return ε of each member, from the standard deviations (K,) of h = ΔV/kT."""
    return np.asarray(sigma_h, dtype=float) / np.sqrt(HARMONIC_HEAT_KB * n_atoms)


def measure_distances(gaps_eV: Array, kT_eV: float, n_atoms: int) -> Array:
    """Return ε of each member, from their energies (n, K) less the sampled one."""
    return compute_distances(gaps_eV.std(axis=0, ddof=1) / kT_eV, n_atoms)


def describe_distances(distances: Array, *, has_limit: bool = True) -> str:
    """Return "distance of the members: ε = 0.12, 0.08 (limit 0.33)", with a range for many."""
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
    """Return "member 2 (b.eam)" or "members 2, 0 and 1"; of many, the first few and a count."""
    *others, last = (f"{k} ({names[k]})" if names else str(k) for k in members[:_MOST_NAMED])
    if len(members) > _MOST_NAMED:
        return f"members {', '.join([*others, last])} and {len(members) - _MOST_NAMED} more"
    return f"members {', '.join(others)} and {last}" if others else f"member {last}"


def judge_distances(
    distances: Array,
    advice: str,
    *,
    where: str = "",
    limit: float = DISTANCE_LIMIT,
    names: Sequence[str] = (),
) -> list[Reason]:
    """Return a reason that names the members beyond the limit, if there are any.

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
    return f"{distance:.1g}" if 0 < distance < 0.01 else f"{distance:.2f}"
