"""The temperatures and fractions that a T–x diagram needs, by its extrapolated phases."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from .._reasons import Reason
from ..diagram._boundaries.continuation import continue_phase, find_passed_end
from ..diagram._boundaries.hull import Hulls
from ._fit.survey import Survey
from ._grid import State, find_next_fraction
from ._landscape import Landscape
from ._phase import Phase

_BELOW_SOLIDUS = 0.93  # the lower end of a new range, over the lowest temperature of the melt


def estimate_melting_limits_K(diagram: Landscape, factor: float) -> list[float]:
    """Return the temperatures that a range needs for all melting; none if this one has it.

    They lie at most a `factor` beyond its ends.
    """
    low_K, high_K = diagram.system.temperatures_K
    kinds = {phase.is_melt for phase in diagram.free_energies}
    if diagram.binary is None or len(kinds) < 2:
        return [low_K / factor, high_K] if True in kinds else [low_K, high_K * factor]
    cut = diagram.binary.find_cut_ends()
    if not cut:
        return []
    domain = replace(diagram.domain, temperatures_K=(low_K / factor, high_K * factor))
    hulls = Hulls(domain, [continue_phase(x, x.fractions) for x in diagram.free_energies])
    hulls = hulls.admit(hulls.tabulate([lambda at: np.ones(at.shape[:-1])] * len(hulls.phases)))
    are_melts = [[hulls.phases[field.phase].is_melt for field in row] for row in hulls.rows]
    solidus_K = min(hulls.kelvins[[*map(any, are_melts)]], default=high_K * factor)
    liquidus_K = max(hulls.kelvins[[not all(row) for row in are_melts]], default=low_K / factor)
    is_sampled = any(hulls.phases[field.phase].is_melt for field in diagram.binary.hulls.rows[0])
    if solidus_K == hulls.kelvins[0] and not is_sampled:  # no named crystal would replace the melt
        return [low_K, float(liquidus_K)] if 1 in cut else []
    return [float(_BELOW_SOLIDUS * solidus_K), float(liquidus_K)]


def widen_fractions(diagram: Landscape) -> dict[str, tuple[float, ...]]:
    """Return one more step for the `fractions` of each solution that may be stable beyond them."""
    wider: dict[str, tuple[float, ...]] = {}
    for number, phase in enumerate(fit.survey.phase for fit in diagram.fits):
        if phase.table.widen and diagram.binary:
            ends = [*phase.fractions]
            for end in diagram.binary.extrapolation.find_reached_ends(number):
                ends[end] = _step_outwards(phase, end, diagram, wider)
            if (*ends,) != phase.fractions:
                wider[phase.name] = (*ends,)
    return wider


def _step_outwards(
    phase: Phase, end: int, diagram: Landscape, wider: dict[str, tuple[float, ...]]
) -> float:
    """Return the next x beyond an end. It stays clear of a solution on the same lattice."""
    sign = 2 * end - 1
    place = find_next_fraction(phase, end)
    for twin in (x for x in diagram.system.phases if _name_lattice(x) == _name_lattice(phase)):
        ends = wider.get(twin.name, twin.fractions)
        if sign * phase.fractions[end] <= sign * ends[1 - end] <= sign * place:
            return phase.fractions[end]
    return place


def _name_lattice(phase: Phase) -> tuple[object, ...]:
    return phase.is_melt, phase.table.structure, phase.table.file, phase.reference_fractions


def find_fatal_changes(diagram: Landscape) -> Iterator[tuple[Survey, State, Reason]]:
    """Yield, for each phase that an extrapolated point needs, the nearest change that has ended it.

    A solution that is needed beyond its fractions has none.
    """
    seen = set()
    for point in (x for x in diagram.transitions if x.is_extrapolated):
        for name, x in zip(point.phases, point.fractions, strict=True):
            phase = diagram.phase(name)
            survey = diagram.get_survey(name)
            state = np.array([point.temperature_K, point.pressure_GPa, x])
            changes = {k: v for own in survey.columns.values() for k, v in own.changes.items()}
            is_ended = not phase.is_known(state) and find_passed_end(phase, x) is None
            if changes and is_ended and name not in seen:
                seen.add(name)
                nearest = min(changes, key=lambda at: np.abs((at - state) / [state[0], 1, 1]).sum())
                yield survey, nearest, changes[nearest]
