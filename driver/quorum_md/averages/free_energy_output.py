"""Free energies and melting points as text and as JSON."""

from __future__ import annotations

import math
from dataclasses import fields
from typing import Any

from .distance import describe_distances
from .free_energy import FreeEnergies
from .melting import MeltingPoint
from .members import compute_interval_factor, describe_interval, interval_for_json
from .result_rows import rounded


def for_json(result: FreeEnergies | MeltingPoint) -> dict[str, Any]:
    """Return a result for JSON: the keys of `Result.numbers`, and its own fields with units."""
    common = result.numbers()
    unit = "K" if isinstance(result, MeltingPoint) else "eV"
    names = (
        x.name for x in fields(result) if x.name not in ("origin", "has_limit", "reason_details")
    )
    numbers = {name: getattr(result, name) for name in names}
    numbers[f"model_error_bound_{unit}"] = common["model_error_bound"]
    if not len(result.members):
        numbers |= {f"model_error_{unit}": None, f"model_error_uncorrected_{unit}": None}
    return numbers | common


def members_for_json(
    result: FreeEnergies | MeltingPoint, calibrated: bool | None
) -> dict[str, Any]:
    """Return the entries of `for_json`, and those on the 68 % interval of a small committee.

    `calibrated` is the result of `members.read_calibration`.
    """
    return for_json(result) | interval_for_json(result.model_error, len(result.members), calibrated)


def describe_members(result: FreeEnergies | MeltingPoint, calibrated: bool | None) -> list[str]:
    """Return lines on the members' distances ε, and on the 68 % interval of a small committee.

    `calibrated` is the result of `members.read_calibration`.
    """
    lines = []
    if result.distances is not None:
        lines.append(describe_distances(result.distances, has_limit=result.has_limit))
    words = ""
    if (factor := compute_interval_factor(len(result.members))) and result.model_error > 0:
        words = f"{rounded(0.0, factor * result.model_error, math.nan, 0.0)[1]} {result.unit}"
    lines.append(describe_interval(len(result.members), calibrated, words))
    return [*filter(None, lines)]
