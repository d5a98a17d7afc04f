"""The names of the fields of a phase that includes other solutions on its lattice.

A connected field has one name. Only a continuous ordering divides it, as B2 divides that of bcc.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import cached_property
from typing import Any

import numpy as np

from ...base.arrays import Array
from ..free_energy import FreeEnergy
from ..parent import Minimum
from ..surface import FRACTION, TEMPERATURE, make_states
from .fields import Region, trace_regions
from .hull import Hulls


class FieldNames:
    """The names that tables and figures give to the states of the phases of some hulls."""

    def __init__(self, hulls: Hulls) -> None:
        self._hulls = hulls

    @cached_property
    def _parts(self) -> list[tuple[int, str, Array]]:
        """The number of the phase, the name, and the cuts (n, 3) of each disordered field."""
        parts = []
        for region in (x for x in trace_regions(self._hulls) if len(x.phases) == 1):
            (number,) = region.phases
            phase = self._hulls.phases[number]
            for cuts in _divide_at_order(phase, region) if phase.aliases else ():
                parts.append((number, _name_span(phase, cuts[:, 1].min(), cuts[:, 2].max()), cuts))
        return parts

    def name_state(self, number: int, state: Array) -> str:
        """Return the name of the field of a phase that is nearest to a state (3,)."""
        phase = self._hulls.phases[number]
        if not phase.aliases or _mark_ordered(phase, state):
            return phase.name
        x = float(state[FRACTION])
        if len(phase.aliases) == 1:
            return _name_span(phase, x, x)
        distances: list[tuple[float, str]] = []
        for _, name, cuts in (part for part in self._parts if part[0] == number):
            kelvins, lows, highs = cuts.T
            along_T = (kelvins - state[TEMPERATURE]) / np.ptp(self._hulls.kelvins)
            distances.append((np.hypot(along_T, np.clip(x, lows, highs) - x).min(), name))
        return min(distances)[1] if distances else _name_span(phase, x, x)

    def name_element(self, number: int, fraction: float) -> str:
        """Return the name of a phase as a pure element, whatever field that belongs to."""
        phase = self._hulls.phases[number]
        return _name_span(phase, fraction, fraction) if phase.aliases else phase.name

    def divide_field(self, number: int, states: Array, mask: Any) -> dict[str, Any]:
        """Return the parts of one field, which a mask marks among some states, by their names."""
        phase = self._hulls.phases[number]
        is_ordered = _mark_ordered(phase, states)
        is_left = states[..., FRACTION] < (phase.stoichiometry or 0.0)
        parts: dict[str, Any] = {}
        for part in mask & is_ordered, mask & ~is_ordered & is_left, mask & ~is_ordered & ~is_left:
            if part.any():
                name = self.name_state(number, states[part][part.sum() // 2])
                parts[name] = parts.get(name, False) | part
        return parts


def _mark_ordered(phase: FreeEnergy, states: Array) -> Any:
    """Return True for the states (…, 3) at which a phase is a superstructure of its lattice."""
    order = phase.analytic.antisites
    if isinstance(order, Minimum):
        return order.is_ordered(states)
    return np.zeros(states.shape[:-1], dtype=bool)


def _divide_at_order(phase: FreeEnergy, region: Region) -> Iterator[Array]:
    """Yield T, least and largest x (n, 3) of the connected disordered parts of a field.

    Order is strongest at the stoichiometry, so that the two sides can only meet there.
    """
    cuts = np.column_stack([region.kelvins, region.ends])
    middle = phase.stoichiometry
    if middle is None:
        yield cuts
        return
    is_across = (cuts[:, 1] <= middle) & (cuts[:, 2] >= middle)
    states = make_states(region.kelvins, phase.domain.pressures_GPa[0], middle)
    if (is_across & ~_mark_ordered(phase, states)).any():
        yield cuts
        return
    left = np.minimum(cuts[cuts[:, 1] < middle], [np.inf, middle, middle])
    right = np.maximum(cuts[cuts[:, 2] > middle], [0.0, middle, middle])
    yield from (side for side in (left, right) if len(side))


def _name_span(phase: FreeEnergy, low: float, high: float) -> str:
    """Return the name of a disordered field with this least and largest x.

    One that joins both elements is named after the lattice, such as "bcc" for Mo-bcc and Ti-bcc.
    """
    elements = [x for x in (low, high) if x in (0, 1)]
    places = elements or [(low + high) / 2]
    names = [min(phase.aliases, key=lambda alias: abs(alias[1] - x))[0] for x in places]
    if len({*names}) == 1:
        return names[0]
    lattices = {name.rpartition("-")[2] for name in names}
    return lattices.pop() if len(lattices) == 1 else "/".join(names)
