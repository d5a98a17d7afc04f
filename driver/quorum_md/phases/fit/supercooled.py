"""States of a melt far below its liquidus that do not fit the others.

A T–x diagram cools every composition to the end of its range. A melt may change its structure on
the way, as silicon does. That tells nothing of the diagram, but would roughen the whole fit.
"""

from __future__ import annotations

from collections.abc import Sequence

from ...diagram.boundaries.hull import Hulls, make_hulls
from ..system.grid import State
from ..system.system import System
from .free_energy import PhaseFit, fit_phase, misfit_of

_FAR_BELOW, _BELOW = 0.82, 0.93  # over the liquidus: a state that may go, and one that must stay
_LEAST_KEPT, _MISFIT = 3, 4.0  # states of each composition; standard errors


def without_changed_melts(system: System, phases: Sequence[PhaseFit]) -> list[PhaseFit]:
    """The free energies of a T–x diagram, with a new fit for each melt that has such states."""
    has_melt = any(fit.free_energy.is_melt for fit in phases)
    if not system.axis or not has_melt or system.file.settings.state.nuclei != "classical":
        return [*phases]
    hulls = make_hulls(system.domain, *(fit.free_energy for fit in phases))
    return [_refitted(fit, hulls) if fit.free_energy.is_melt else fit for fit in phases]


def _refitted(melt: PhaseFit, hulls: Hulls) -> PhaseFit:
    runs, far = melt.runs, list[State]()
    columns = [*runs.columns.values()]
    for number, held in enumerate(column.held for column in columns):
        beside = [column.fraction for column in columns[max(number - 1, 0) : number + 2]]
        for state, warmer in zip(held[:-_LEAST_KEPT], held[1:], strict=False):
            if not (_is_below(state, _FAR_BELOW, hulls) and _is_below(warmer, _BELOW, hulls)):
                break
            if _has_melt_between(beside[0], beside[-1], warmer.temperature_K, hulls):
                break  # a deep eutectic between two columns needs both of them
            far.append(state)
    if not far:
        return melt
    other = fit_phase(runs.without(far), runs.store.facts({})["masses_Da"])
    return other if other and misfit_of(other.free_energy, runs, far) > _MISFIT else melt


def _has_melt_between(low: float, high: float, kelvin: float, hulls: Hulls) -> bool:
    """Return whether a melt is stable anywhere between two fractions at a temperature."""
    fields = hulls.find_fields(kelvin) if kelvin > hulls.kelvins[0] else []
    return any(
        hulls.phases[field.phase].is_melt and field.low < high and field.high > low
        for field in fields
    )


def _is_below(state: State, part: float, hulls: Hulls) -> bool:
    """True if the temperature of a state is less than this part of that of the liquidus."""
    if (kelvin := state.temperature_K / part) > hulls.kelvins[-1]:
        return False
    fields = hulls.find_fields(max(kelvin, hulls.kelvins[0]))
    left = [field for field in fields if field.low <= state.fraction][-1:]
    right = [field for field in fields if field.high >= state.fraction][:1]
    return any(not hulls.phases[field.phase].is_melt for field in (*left, *right))
