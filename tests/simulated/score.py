"""The comparison of a computed diagram with the exact one of its material."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Any

import numpy as np
from scipy.ndimage import distance_transform_edt

from quorum_md.diagram import TieLine, Transition, UnknownField
from quorum_md.phases.fit.fitted_diagram import FittedDiagram

from .blocks import shorten_name
from .elements import Element
from .material import LATTICES, MELT, Field, Material, list_names, measure_molten_share

_PIXELS = np.r_[1e-9, np.arange(0.0099, 0.995, 0.01), 1 - 1e-9]
_DEFAULT_PART = 0.005  # the default goal of a temperature
_N_KELVINS = 21  # at which tie lines are compared
Rows = Sequence[Sequence[Field]]  # at the temperatures of `Material.rows`


def measure_misses(material: Material, rows: Rows) -> list[float]:
    """Return the largest distances of solidus and liquidus from the exact ones.

    Their unit is the default goal, which is 0.5 % of the temperature and 0.01 in x.
    """

    def mark_melt_and_crystal(own: Rows) -> tuple[Any, Any]:
        shares = np.array(
            [measure_molten_share(x, _PIXELS) if x else np.nan * _PIXELS for x in own]
        )
        return shares > 0, shares < 1

    misses = []
    pairs = zip(*map(mark_melt_and_crystal, ([*material.rows.values()], rows)), strict=True)
    for exact, found in pairs:
        distances = distance_transform_edt(exact) + distance_transform_edt(~exact)
        misses.append(float(distances[exact != found].max(initial=0)))
    return misses


def measure_height_kT(
    material: Material, kelvin: float, names: Sequence[str], fractions: Sequence[float]
) -> float:
    """Return how far the middle of a reported equilibrium lies above the exact hull."""
    own_K = sum(material.compute_g_K(names[k], kelvin, fractions[k]) for k in (0, -1)) / 2
    return (own_K - material.compute_hull_K(kelvin, (fractions[0] + fractions[-1]) / 2)) / kelvin


def _find_crossings_K(material: Material, kelvin: float, names: Sequence[str], x: float) -> Any:
    """Return the crossing of two phases at x, or for two solutions its extrema near x."""
    is_free = 0 < x < 1 and material.compounds.keys().isdisjoint(names)
    fractions = np.unique((x + is_free * np.linspace(-0.2, 0.2, 81)).clip(0, 1))

    def compute_gap_K(kelvins: Any) -> Any:
        return np.subtract(*(material.compute_g_K(name, kelvins, fractions) for name in names))

    roots_K = np.full_like(fractions, kelvin)
    for _ in range(6):
        roots_K -= compute_gap_K(roots_K) / (compute_gap_K(roots_K + 1) - compute_gap_K(roots_K))
    return roots_K[1:-1][np.diff(np.sign(np.diff(roots_K))) != 0] if is_free else roots_K


def _loses_middle(names: list[str], longer: list[str], shorter: list[str]) -> bool:
    """Return whether a row of phases becomes another by losing the middle one of three names."""
    return any(
        longer[k - 1 : k + 2] == names and longer[:k] + longer[k + 1 :] == shorter
        for k in range(1, len(longer))
    )


def find_exact_point_K(
    material: Material, kelvin: float, names: list[str], fractions: Sequence[float]
) -> float:
    """Return the temperature of the nearest exact reaction of two or three phases, or NaN."""
    if len(names) == 2:
        found_K = _find_crossings_K(material, kelvin, names, fractions[0])
    else:
        found_K = [
            at_K
            for at_K, *rows in material.changes
            if _loses_middle(names, *sorted(map(list_names, rows), key=len, reverse=True))
        ]
    return min(found_K, key=lambda x: abs(x - kelvin), default=np.nan)


def find_exact_ends(
    material: Material, kelvin: float, names: list[str], fractions: Sequence[float]
) -> Any:
    """Return both ends of the nearest exact tie line of two phases, or NaN."""
    pairs = (x for x in pairwise(material.find_fields(kelvin)) if list_names(x) == names)
    lines = [np.array([left.high, right.low]) for left, right in pairs]
    near = [line for line in lines if np.abs(line - fractions).max() < 0.3]
    return min(near, key=lambda line: np.abs(line - fractions).sum(), default=np.full(2, np.nan))


def list_missed_crystals(material: Material, rows: Rows) -> dict[str, float]:
    """Return the crystals that melt only in the exact diagram, with their stability in kT."""
    seen = {
        (name, round(x, 2))
        for row in rows
        for left, right in pairwise(row)
        for name, x in ((left.name, left.high), (right.name, right.low))
    }
    missed: dict[str, float] = {}
    for name, kelvin, x in material.melting_ends:
        if name != MELT and not any(other == name and abs(at - x) < 0.25 for other, at in seen):
            depth_K = material.compute_hull_K(kelvin, x, [name]) - material.compute_g_K(
                name, kelvin, x
            )
            missed[name] = max(missed.get(name, 0.0), depth_K / kelvin)
    return missed


def _reaches_melt(diagram: FittedDiagram, field: UnknownField) -> bool:
    """Return False if only crystals are stable just above a grey field."""
    lines = diagram.tie_lines(min(1.02 * field.temperatures_K[1], diagram.domain.temperatures_K[1]))
    names = [name for line in lines for name in line.phases]
    ends = [end.mean for line in lines for end in line.fractions]
    first, last = np.searchsorted(ends, field.fractions)
    return not names or MELT in (*names[max(first - 1, 0) : last + 1], *field.phases)


def _compare(result: Any, exact: float, exact_members: Sequence[float]) -> dict[str, float]:
    """Return a value and its errors beside the exact ones."""
    return {
        "mean": float(result.mean),
        "sampling_error": float(result.sampling_error),
        "model_error": float(result.model_error),
        "exact": exact,
        "exact_model_error": np.std(exact_members, ddof=1) if len(exact_members) else np.nan,
    }


def _score_point(material: Material, point: Transition) -> dict[str, Any]:
    where = point.mean, [*map(shorten_name, point.phases)], point.fractions
    exact_K, *members_K = (find_exact_point_K(x, *where) for x in (material, *material.members))
    return {
        "reaction": point.reaction,
        "phases": point.phases,
        "fractions": point.fractions,
        "doubts": [*map(str, point.reasons)],
        "height_kT": measure_height_kT(material, *where),
        "values": [_compare(point, exact_K, members_K)],
    }


def _score_line(material: Material, line: TieLine) -> dict[str, Any]:
    ends = line.fractions
    where = line.temperature_K, [*map(shorten_name, line.phases)], [float(x.mean) for x in ends]
    exact = np.array([find_exact_ends(x, *where) for x in (material, *material.members)])
    return {
        "temperature_K": line.temperature_K,
        "phases": line.phases,
        "doubts": sorted({str(reason) for end in ends for reason in end.reasons}),
        "height_kT": measure_height_kT(material, *where),
        "values": [_compare(end, exact[0, k], exact[1:, k]) for k, end in enumerate(ends)],
    }


def score_diagram(material: Material, diagram: FittedDiagram) -> dict[str, Any]:
    """Return all results with the melt beside the exact ones, and what the diagram lacks."""
    range_K = diagram.domain.temperatures_K
    hulls = diagram.binary.extrapolated
    names = [shorten_name(phase.name) for phase in hulls.phases]
    rows = [
        [Field(names[k], low, high) for k, low, high in hulls.find_fields(kelvin)]
        for kelvin in np.clip([*material.rows], *range_K)
    ]
    lines = [x for kelvin in np.linspace(*range_K, _N_KELVINS) for x in diagram.tie_lines(kelvin)]
    grey = [x for x in diagram.unknown_fields if _reaches_melt(diagram, x)]
    return {
        "range_K": range_K,
        "misses": measure_misses(material, rows),
        "missed_crystals_kT": list_missed_crystals(material, rows),
        "points": [_score_point(material, x) for x in diagram.transitions if MELT in x.phases],
        "lines": [_score_line(material, x) for x in lines if MELT in x.phases],
        "grey": [[x.temperatures_K, x.fractions, x.phases] for x in grey],
    }


def _score_melting(element: Element, point: Transition) -> dict[str, Any]:
    (name,) = {*point.phases} - {MELT}
    exact_K, *members_K = (x.find_melting_K(name) for x in (element, *element.members))
    energies_K = {x: element.compute_g_K(x, point.mean, 0.0) for x in LATTICES}
    height_K = energies_K[name] - min(energies_K.values())
    return {
        "reaction": point.reaction,
        "phases": point.phases,
        "doubts": [*map(str, point.reasons)],
        "height_kT": height_K / point.mean if point.is_stable else 0.0,
        "values": [_compare(point, exact_K, members_K)],
    }


def score_element(element: Element, diagram: FittedDiagram) -> dict[str, Any]:
    """Return the stable and the observed melting point beside the exact ones, as for a binary."""
    meltings = [x for x in diagram.transitions if MELT in x.phases]
    stable = [x for x in meltings if x.is_stable]
    points = [x for x in meltings if x.is_stable or x is diagram.observed_melting]
    misses = []
    for name in element.sought:
        found = stable if name == element.sought[0] else [x for x in points if name in x.phases]
        parts = (abs(x.mean / element.find_melting_K(name) - 1) for x in found)
        misses.append(min(parts, default=np.inf) / _DEFAULT_PART)
    return {
        "range_K": diagram.domain.temperatures_K,
        "misses": misses,
        "missed_crystals_kT": {},
        "points": [_score_melting(element, x) for x in points],
        "lines": [],
        "grey": [],
    }
