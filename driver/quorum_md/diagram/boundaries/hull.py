"""The stable phases of two elements: lower convex hulls of g(x), for one potential at a time."""

from __future__ import annotations

import copy
import itertools
import math
from collections.abc import Sequence
from functools import cache, cached_property, lru_cache
from typing import Any, NamedTuple

import numpy as np
from scipy.interpolate import CubicSpline
from scipy.optimize import isotonic_regression
from scipy.special import expit, logit

from ...base.arrays import Array, Integers
from ..bases import Function
from ..domain import Domain
from ..free_energy import FreeEnergy
from ..parent import Minimum
from ..surface import FRACTION, TEMPERATURE, make_states

_N_KELVINS = 81
_STEP = 0.005  # largest step of the grid in x
_DILUTE_STEP = 0.2  # and in ln[x/(1 − x)]
_KINK_WIDTH = 0.001  # in x, which is less than one antisite in a box
_ORDER_WIDTH = 0.06  # in x, of the false gap that a quarter more energy of ordering opens
_MOST_DILUTE = 1e-7
_LEAST_REACH = 2e-5  # in x, beyond the first node beside a stoichiometry
_BESIDE = np.linspace(-1, 1, 45)
_NEAREST_K = 1e-5  # of the range: temperatures between which a change is left


@cache
def _make_fraction_grid() -> Array:
    """Return a grid from 0 to 1 whose steps shrink smoothly towards both ends."""
    logits = np.linspace(1, -1, 4001) * logit(_MOST_DILUTE)
    counts = expit(logits) / _STEP + logits / _DILUTE_STEP
    even = np.linspace(counts[0], counts[-1], 2 * round(np.ptp(counts) / 2) + 1)
    return np.r_[0, expit(np.interp(even, counts, logits)), 1]


def _fit_slopes(x: Array, energies_eV: Array) -> Any:
    """Return the slopes of the lower hull: the rising fit to those between the points."""
    steps = x[1:] - x[:-1]
    return isotonic_regression((energies_eV[1:] - energies_eV[:-1]) / steps, weights=steps)


def find_corners(x: Array, energies_eV: Array) -> Integers:
    """Return the indices of the lower convex hull of the finite energies, where x rises."""
    places = np.flatnonzero(np.isfinite(energies_eV))
    return places[_fit_slopes(x[places], energies_eV[places]).blocks] if len(places) > 1 else places


def mix_on_hull(x: Array, energies_eV: Array, values: Array, places: Array) -> Array:
    """Return the values (places, k) of the lowest mixtures of some points; infinite without one.

    Args:
        x: (n,) the compositions of the points, which rise.
        energies_eV: (n,) the energies that give the hull; those that are not finite are unknown.
        values: (n, k) the properties of the points that are mixed by the lever rule.
        places: the compositions of the mixtures.
    """
    corners = find_corners(x, energies_eV)
    if not corners.size:
        return np.full((len(places), values.shape[1]), np.inf)
    columns = values[corners].T
    return np.transpose([np.interp(places, x[corners], own, np.inf, np.inf) for own in columns])


def interpolate_hull_eV(fractions: Any, energies_eV: Any, places: Any) -> Array:
    """Return the lowest mixture of points in any order at some x; infinite where they form none."""
    x, numbers = np.unique(np.asarray(fractions, float), return_inverse=True)
    lowest_eV = np.full(len(x), np.inf)
    np.minimum.at(lowest_eV, numbers, np.where(np.isfinite(energies_eV), energies_eV, np.inf))
    return mix_on_hull(x, lowest_eV, lowest_eV[:, None], places)[:, 0]


class Field(NamedTuple):
    """A stretch of compositions in which one phase alone is stable."""

    phase: int  # its number
    low: float
    high: float


class Change(NamedTuple):
    """A temperature at which the row of stable phases changes."""

    temperature_K: float
    below: list[Field]
    above: list[Field]

    @property
    def ends(self) -> tuple[int, int]:
        """Numbers of fields at the start and at the end that are the same on both sides."""

        def count_alike(first: Sequence[Field], second: Sequence[Field], side: int) -> int:
            alike = [
                a.phase == b.phase and abs(a[side] - b[side]) < 0.01
                for a, b in zip(first, second, strict=False)
            ]
            return [*alike, False].index(False)

        start = count_alike(self.below, self.above, 1)
        end = count_alike(self.below[::-1], self.above[::-1], 2)
        return start, min(end, min(len(self.below), len(self.above)) - start)


class Hulls:
    """Free energies of all phases on a grid of temperatures and fractions.

    The `fractions` of the grid may be those of other hulls.
    """

    def __init__(
        self, domain: Domain, phases: Sequence[FreeEnergy], fractions: Array | None = None
    ) -> None:
        self.phases = phases
        self.kelvins = np.linspace(*domain.temperatures_K, _N_KELVINS)
        self.pressure_GPa = domain.pressures_GPa[0]
        ends = [x for phase in phases for x in phase.nodes]
        own = np.unique(np.r_[_make_fraction_grid(), ends].round(12))
        self.fractions = own if fractions is None else fractions
        self._places = []  # of each phase in `fractions`
        for phase in phases:
            low, high = phase.fractions
            is_inside = (self.fractions > low - 1e-11) & (self.fractions < high + 1e-11)
            self._places.append(np.flatnonzero(is_inside))
        self._admitted: Sequence[Any] = ()
        self._are_open: dict[tuple[float, int, float], bool] = {}
        self._fields: dict[float, list[Field]] = {}
        # the places of all phases in a flat table (phases, fractions)
        self._cells = np.hstack([k * len(self.fractions) + x for k, x in enumerate(self._places)])
        self._energies_eV = self.tabulate(phases)
        self._shifted_eV = self._energies_eV

    @cached_property
    def _spline(self) -> Any:
        """The free energies in all `_cells`, as a function of the temperature."""
        return CubicSpline(self.kelvins, np.hstack(self._shifted_eV))

    @cached_property
    def _known_limits_K(self) -> Array:
        """(2, cells) the temperatures between which the phases are known."""
        grids = (self.make_grid(k, self.kelvins[0]) for k in range(len(self.phases)))
        pairs = zip(self.phases, grids, strict=True)
        return np.hstack([phase.sampled.find_limits_K(grid)[2:] for phase, grid in pairs])

    def make_grid(self, number: int, kelvins: Array) -> Array:
        """Return the states (…, fractions, 3) of a phase at some temperatures."""
        fractions = self.fractions[self._places[number]]
        return make_states(kelvins[..., None], self.pressure_GPa, fractions)

    def _is_known(self, number: int, states: Array) -> Any:
        """Return True for the states (n, 3) at which a phase is known or admitted."""
        is_known = self.phases[number].is_known(states)
        if not self._admitted:
            return is_known
        row = self._admitted[number][np.abs(self.kelvins - states[0, TEMPERATURE]).argmin()]
        own = self.fractions[self._places[number]]
        return is_known | (np.interp(states[:, FRACTION].round(12), own, row, 0, 0) > 0.5)

    def admit(self, tables: Sequence[Any]) -> Hulls:
        """Return the hulls in which each phase also has the marked states of its grid."""
        other = self.shift([np.zeros(1)] * len(tables))
        other._admitted = tables
        other._are_open = {}
        return other

    def is_open(self, kelvin: float, number: int, x: float) -> bool:
        """Return whether a solution ends at this fraction only as it is not known beyond."""
        if (key := (float(kelvin), number, float(x))) not in self._are_open:
            self._are_open[key] = self.phases[number].is_solution and self._borders_unknown(*key)
        return self._are_open[key]

    def _borders_unknown(self, kelvin: float, number: int, x: float) -> bool:
        phase = self.phases[number]
        dilution = min(x, 1 - x, abs(x - (phase.stoichiometry or 0)))  # the grid is finer there
        reach = min(1.1 * _STEP, dilution + _LEAST_REACH)
        fractions = (x + reach * _BESIDE).clip(0, 1)
        beside = make_states(kelvin, self.pressure_GPa, fractions)
        return not self._is_known(number, beside).all()

    def is_open_between(self, kelvin: float, left: Field, right: Field) -> bool:
        """Return whether the piece between two fields is no tie line, as one of them is open."""
        ends = (left.phase, left.high), (right.phase, right.low)
        return any(self.is_open(kelvin, *end) for end in ends)

    def tabulate(self, functions: Sequence[Function]) -> list[Array]:
        """Evaluate a function for each phase on its grid (temperatures, fractions)."""
        return [function(self.make_grid(k, self.kelvins)) for k, function in enumerate(functions)]

    def shift(self, shifts_eV: Sequence[Array]) -> Hulls:
        """Return the hulls of another potential, whose free energies differ by these tables."""
        other = copy.copy(self)
        vars(other).pop("rows", None)
        vars(other).pop("_spline", None)
        other._fields = {}
        other._shifted_eV = [a + b for a, b in zip(self._energies_eV, shifts_eV, strict=True)]
        return other

    def _tabulate_known_eV(self, kelvin: float) -> Array:
        """Return g (phases, fractions) at a temperature; it is infinite where it is not known."""
        table_eV = np.full((len(self.phases), len(self.fractions)), np.inf)
        lowest_K, highest_K = self._known_limits_K
        is_known = (kelvin > lowest_K) & (kelvin < highest_K)
        if self._admitted:
            row = np.abs(self.kelvins - kelvin).argmin()
            is_known |= np.concatenate([table[row] for table in self._admitted]) > 0.5
        table_eV.put(self._cells[is_known], self._spline(kelvin)[is_known])
        return table_eV

    def measure_heights_eV(self, other: Hulls) -> list[Array]:
        """Return g of each phase on its grid, above other hulls that have the same grid."""
        rows_eV = (other._tabulate_known_eV(kelvin).min(axis=0) for kelvin in self.kelvins)
        x = self.fractions
        hull_eV = np.array([interpolate_hull_eV(x, row_eV, x) for row_eV in rows_eV])
        return [g - hull_eV[:, own] for g, own in zip(self._energies_eV, self._places, strict=True)]

    @cached_property
    def rows(self) -> list[list[Field]]:
        """The stable phases at each of the `kelvins`."""
        return [self.find_fields(kelvin) for kelvin in self.kelvins]

    def find_fields(self, kelvin: float) -> list[Field]:
        """Return the stable phases at a temperature, with rising x."""
        if (kelvin := float(kelvin)) not in self._fields:
            self._fields[kelvin] = self._compute_fields(kelvin)
        return self._fields[kelvin]

    def _compute_fields(self, kelvin: float) -> list[Field]:
        table_eV = self._tabulate_known_eV(kelvin)
        places = np.flatnonzero(np.isfinite(table_eV).any(axis=0))
        lowest = table_eV.argmin(axis=0)[places]
        energies_eV = table_eV.min(axis=0)[places]
        x = self.fractions[places]
        if len(x) < 2:
            return [Field(int(k), float(at), float(at)) for k, at in zip(lowest, x, strict=True)]
        hull = _fit_slopes(x, energies_eV)
        corners = places[hull.blocks].tolist()
        owners = lowest[hull.blocks].tolist()
        ends = [float(x[0])]
        is_tie = (np.diff(places[hull.blocks]) > 1) | (np.diff(lowest[hull.blocks]) != 0)
        ties = np.flatnonzero(is_tie).tolist()
        ties = [k for k in ties if not self._is_kink(kelvin, owners[k : k + 2], corners[k : k + 2])]
        for tie in ties:
            slope_eV = hull.x[hull.blocks[tie]]
            for k in (tie, tie + 1):
                ends.append(self._find_tangent_point(table_eV[owners[k]], corners[k], slope_eV))
        ends = np.maximum.accumulate([*ends, x[-1]]).tolist()
        stable = [owners[k] for k in (*ties, -1)]
        return [Field(*field) for field in zip(stable, ends[::2], ends[1::2], strict=True)]

    def _is_kink(self, kelvin: float, owners: list[int], corners: list[int]) -> bool:
        """Return whether a tie line only bridges a kink that an approximation leaves in one phase.

        An extrapolation in T does not round the stoichiometry as the antisites do. And a correction
        keeps the model's table of the order, so that it has a kink where that order sets in, and
        ripples beyond.
        """
        phase = self.phases[owners[0]]
        if phase.stoichiometry is None or owners[0] != owners[1]:
            return False
        ends = self.fractions[corners]
        order = phase.analytic.antisites
        if isinstance(order, Minimum) and np.ptp(ends) < _ORDER_WIDTH:
            return bool(order.compute_order(make_states(kelvin, self.pressure_GPa, ends)).any())
        return bool(np.abs(ends - phase.stoichiometry).max() < _KINK_WIDTH)

    def _find_tangent_point(self, energies_eV: Array, place: int, slope_eV: float) -> float:
        """Return the x near a grid point at which a phase has this slope; at a limit, that."""
        around = slice(max(place - 1, 0), place + 2)
        x = self.fractions[around].tolist()
        g = energies_eV[around].tolist()
        if len(x) < 3 or math.inf in g:
            return float(self.fractions[place])
        left_eV, right_eV = ((g[k + 1] - g[k]) / (x[k + 1] - x[k]) for k in (0, 1))
        share = min(max((slope_eV - left_eV) / max(right_eV - left_eV, 1e-12), 0.0), 1.0)
        return float(x[0] + x[1] + share * (x[2] - x[0])) / 2

    def find_changes(self) -> list[Change]:
        """Return all changes of the row of stable phases, with rising temperature."""
        nearest_K = _NEAREST_K * np.ptp(self.kelvins)

        def bisect(
            low_K: float, below: list[Field], high_K: float, above: list[Field]
        ) -> list[Change]:
            if [x.phase for x in below] == [x.phase for x in above]:
                return []
            middle_K = 0.5 * (low_K + high_K)
            if high_K - low_K < nearest_K:
                return [Change(middle_K, below, above)]
            middle = self.find_fields(middle_K)
            return bisect(low_K, below, middle_K, middle) + bisect(middle_K, middle, high_K, above)

        rows = zip(self.kelvins.tolist(), self.rows, strict=True)
        return [change for low, high in itertools.pairwise(rows) for change in bisect(*low, *high)]


@lru_cache(2)
def make_hulls(domain: Domain, *phases: FreeEnergy) -> Hulls:
    """Return the hulls of some phases. The plan of a round and its results share them."""
    return Hulls(domain, phases)


def measure_above_hull_eV(fractions: Sequence[float], enthalpies_eV: Sequence[float]) -> Array:
    """Return the enthalpy of each crystal above the lowest mixture; infinite if it is unknown."""
    hull_eV = interpolate_hull_eV(fractions, enthalpies_eV, fractions)
    is_known = np.isfinite(enthalpies_eV)
    return np.asarray(np.where(is_known, enthalpies_eV, np.inf) - np.where(is_known, hull_eV, 0.0))
