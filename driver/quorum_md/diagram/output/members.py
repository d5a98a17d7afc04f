"""The distances of the members and the interval that a few of them give, as text and for JSON."""

from __future__ import annotations

from typing import Any

import numpy as np

from ...averages.distance import describe_distances
from ...averages.members import compute_interval_factor, describe_interval, interval_for_json
from ...averages.result_rows import rounded
from ...base.arrays import Array
from ..equilibria import Equilibria
from ..free_energy import FreeEnergy
from ..results import Transition


def describe_members(diagram: Equilibria) -> list[str]:
    """Return a line on the largest distances in all phases, and one on the 68 % interval."""
    lines = []
    known = [phase for phase in diagram.free_energies if phase.distances and phase.has_members]
    if known:
        distances = np.array([*map(_find_largest_distances, known)]).max(axis=0)
        limits = [limit for phase in known if (limit := _get_limit(phase))]
        words = f" (limit {limits[0]:g})" if len(limits) == len(known) else ""
        lines.append(f"largest {describe_distances(distances, has_limit=False)}{words}")
    n_members = _count_members(diagram)
    factor = compute_interval_factor(n_members)
    if factor is None:
        return lines
    stable = [point for point in diagram.transitions if point.is_stable]
    half_width = ""
    if len(stable) == 1 and (point := stable[0]).model_error > 0:
        width = rounded(point.mean, point.sampling_error, factor * point.model_error, 0.0)[2]
        half_width = f"{width} {point.unit} for {point.title} ({factor:.2f} model errors)"
    return [*lines, describe_interval(n_members, diagram.is_calibrated, half_width)]


def collect_members(diagram: Equilibria, point: Transition) -> dict[str, Any]:
    """Return the keys of JSON on the members of a transition."""
    interval = interval_for_json(point.model_error, len(point.members), diagram.is_calibrated)
    return {"distances": point.balance.distances, **interval}


def collect_interval(diagram: Equilibria) -> dict[str, Any]:
    """Return the keys of JSON that give the 68 % interval of any result of a diagram."""
    interval = interval_for_json(np.nan, _count_members(diagram), diagram.is_calibrated)
    return {key: interval[key] for key in ("model_interval_factor", "is_calibrated")}


def collect_distances(phase: FreeEnergy) -> dict[str, Any]:
    """Return the keys of JSON on the distances of the members in a phase."""
    return {"distances": _find_largest_distances(phase), "distance_limit": _get_limit(phase)}


def _count_members(diagram: Equilibria) -> int:
    """Return the number of members; 0 if no phase has any that are known."""
    shifts = (phase.shifts for phase in diagram.free_energies if phase.has_members)
    return max((own.coefficients.shape[1] for own in shifts if own), default=0)


def _find_largest_distances(phase: FreeEnergy) -> Array | None:
    """Return the largest ε of each member among the states of a phase; None if it is not known."""
    if phase.distances is None or not phase.has_members:
        return None
    return np.asarray(phase.distances.interpolate(phase.held_states, phase.domain).max(axis=0))


def _get_limit(phase: FreeEnergy) -> float | None:
    if phase.distances is None or np.isinf(phase.distances.limit):
        return None
    return float(phase.distances.limit)
