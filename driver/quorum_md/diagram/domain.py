"""The states that a diagram covers, and those at which each phase was sampled."""

from __future__ import annotations

import math
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np

from ..base.arrays import Array
from ..base.reasons import Reason
from ..migrations.pickles import Restorable
from .surface import PRESSURE, TEMPERATURE, make_states

RUNG = 1.08  # ratio of two neighbouring temperatures at which a phase is sampled
UNITS = {TEMPERATURE: "K", PRESSURE: "GPa"}
# The place of a state among those at which a phase has stayed (meta)stable:
HELD = 2  # between them
NEAR = 1  # up to the next states that were tried
OUTSIDE = 0
_ROUNDING_K = 1e-6 * np.array([-1, 1, -1, 1])


@dataclass(frozen=True)
class Domain(Restorable):
    """The ranges and axes of a diagram."""

    temperatures_K: tuple[float, float]
    pressures_GPa: tuple[float, float]
    elements: tuple[str, ...] = ()  # of a T–x diagram; x is the fraction of the second
    atoms_per_unit: int = 1  # results are per molecule of this size
    has_fixed_volume: bool = False
    components: tuple[str, ...] = ()  # of a pseudo-binary, as NaCl and KCl; its `elements` mix

    @property
    def ranges(self) -> Array:
        """(2, 2) the ends of the temperatures and of the pressures."""
        return np.array([self.temperatures_K, self.pressures_GPa], dtype=float)

    @property
    def axes(self) -> list[int]:
        """Those of `TEMPERATURE` and `PRESSURE` that have a range."""
        return [axis for axis in UNITS if np.ptp(self.ranges[axis])]

    @property
    def is_plane(self) -> bool:
        """True for a P–T diagram."""
        return len(self.axes) == 2

    @property
    def per(self) -> str:
        """The unit of matter that results refer to."""
        return "molecule" if self.atoms_per_unit > 1 else "atom"

    @property
    def energy_symbol(self) -> str:
        """The symbol of the free energy."""
        return "F" if self.has_fixed_volume else "G"

    def contains(self, state: Any) -> bool:
        """Return whether the temperature and the pressure of a state are within the ranges."""
        return bool(np.allclose(np.clip(state[:2], *self.ranges.T), state[:2], 0, 1e-6))

    def make_path(self, n: int) -> Array:
        """Return n states from the lower ends of the ranges to the upper ones."""
        kelvins = np.linspace(*self.temperatures_K, n)
        return make_states(kelvins, np.linspace(*self.pressures_GPa, n), 0.0)

    def make_grid(self, n: int) -> Array:
        """Return states (n temperatures, n pressures, 3) that span the ranges."""
        kelvins, pressures_GPa, _ = self.make_path(n).T
        return make_states(kelvins[:, None], pressures_GPa, 0.0)

    def describe(self, state: Any, with_fraction: bool = False) -> str:
        """Return a state in words, without the pressure if all states share it."""
        words = f"{state[0]:.4g} K"
        if PRESSURE in self.axes:
            words += f" and {state[1]:.3g} GPa"
        return f"{words} and x = {state[2]:.2g}" if with_fraction else words


class JudgedState(NamedTuple):
    """A state at which something was measured, with the reasons against that measurement."""

    state: tuple[float, float, float]
    reasons: tuple[Reason, ...]
    # distances in ln T and in x within which a free energy has these reasons
    reach: tuple[float, float] = (math.log(RUNG), 0.1)


def find_nearest(measured: tuple[JudgedState, ...], state: Array, domain: Domain) -> JudgedState:
    """Return the measurement that is nearest to a state."""
    scales = np.array([state[0], np.ptp(domain.pressures_GPa) + 1e-9, 1.0])
    return min(measured, key=lambda other: np.abs((other.state - state) / scales).sum())


@dataclass(frozen=True)
class SampledRange(Restorable):
    """The temperatures at which a phase has held, in columns of one pressure or fraction."""

    axis: int  # along which the columns differ
    places: Array  # (columns,) along that axis
    limits_K: Array  # (columns, 4) lowest and highest that held, then their neighbours; or NaN
    # (columns,) of an ordered phase: the lowest temperature at which it lost its order, or infinity
    disorder_K: Array | None = None
    melting_K: Array | None = None  # the same for a crystal that the melt surely replaces
    has_ordered: bool = False  # a solid solution has formed a superlattice, or has separated

    def has_disordered(self, states: Array) -> Any:
        """Return True for the states (…, 3) at and above those at which the order was lost."""
        return self._has_reached(states, self.disorder_K)

    def has_melted(self, states: Array) -> Any:
        """Return True for the states (…, 3) at and above those at which a crystal has melted."""
        return self._has_reached(states, self.melting_K)

    def _has_reached(self, states: Array, limits_K: Array | None) -> Any:
        if limits_K is None:
            return np.zeros(states.shape[:-1], dtype=bool)
        limits_per_K = np.interp(states[..., self.axis], self.places, 1 / limits_K)
        return states[..., TEMPERATURE] * limits_per_K > 1 - 1e-9

    def find_limits_K(self, states: Array) -> Array:
        """Return the open limits (4, …) of `HELD` and of `NEAR` at the places of some states.

        They are in the order of `limits_K`, and NaN where a place has no such temperatures.
        """
        places = states[..., self.axis]
        index = np.interp(places, self.places, np.arange(len(self.places)))
        left = (index + 1e-9).astype(int)
        right = np.ceil(index - 1e-9).astype(int)
        share = np.maximum(index - left, 0)
        table_K = (self.limits_K + _ROUNDING_K).T
        limits_K = (1 - share) * table_K.take(left, 1) + share * table_K.take(right, 1)
        if (lacks_one := np.isnan(limits_K[0])).any():
            nearest_K = table_K[2:].take(np.rint(index).astype(int), 1)
            limits_K[2:] = np.where(lacks_one, nearest_K, limits_K[2:])
        is_inside = (places > self.places[0] - 1e-9) & (places < self.places[-1] + 1e-9)
        return np.where(is_inside, limits_K, np.nan)

    def classify(self, states: Array) -> Any:
        """Return `HELD`, `NEAR` or `OUTSIDE` for each of the states (…, 3)."""
        low_K, high_K, lowest_K, highest_K = self.find_limits_K(states)
        kelvins = states[..., TEMPERATURE]
        is_held = (kelvins > low_K) & (kelvins < high_K)
        is_near = (kelvins > lowest_K) & (kelvins < highest_K)
        return np.where(is_near, np.where(is_held, HELD, NEAR), OUTSIDE)
