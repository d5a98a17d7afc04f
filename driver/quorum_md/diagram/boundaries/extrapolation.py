"""Phases that would be stable beyond their sampled states, and so are missing from the hull.

A phase is followed away from its sampled states as long as it approaches that hull or lies below
it. If it came down again elsewhere, that would be another phase, which the diagram does not name.
"""

from __future__ import annotations

import itertools
from collections.abc import Iterator, Sequence
from functools import cached_property
from typing import Any, NamedTuple

import numpy as np
from scipy import ndimage

from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ..combination import LinearCombination
from ..free_energy import FreeEnergy
from ..reference import ReferenceCorrection
from ..surface import FRACTION, TEMPERATURE, make_states
from .compositions import SMALLER_ERROR
from .continuation import advise_on_end, continue_phase, mark_replaced
from .grey_fields import GreyField
from .hull import Hulls

_MARGIN = 0.015  # in x, around the followed states, so that a tangent can be found at their edge
_ROUNDING_EV = 1e-6
_CLOSE_EV = 1e-3  # a known state so near to the hull gets that margin too
_FAR_EV = 0.05  # a phase that has risen so far above the hull is not followed uphill
_N_FRACTIONS = 401  # of the map on which unknown fields are told apart


class Need(NamedTuple):
    """A stretch of x at one temperature that depends on a state at which a phase is not known."""

    low: float
    high: float
    phase: int  # its number
    fraction: float  # of that state


class Threat(NamedTuple):
    """The state of a phase that is most likely to lie below an equilibrium of others."""

    phase: FreeEnergy
    state: Array
    height_eV: float
    error_eV: float

    @property
    def reason(self) -> Reason:
        name = self.phase.name
        side = "below" if self.height_eV < 0 else "above"
        height = f"{1e3 * abs(self.height_eV):.1f} ± {1e3 * self.error_eV:.1f} meV per atom {side}"
        if self.phase.has_held(self.state):
            fact = f"{name} lies only {height} this equilibrium, and may replace it"
            return Reason(Kind.UNRESOLVED_CROSSING, fact, SMALLER_ERROR).locate(name, self.state)
        fact = (
            f"{name} was not sampled as (meta)stable at {self.phase.describe(self.state)}, but by "
            f"extrapolation lies {height} this equilibrium, and may replace it"
        )
        advice = advise_on_end(self.phase, self.state[FRACTION])
        return Reason(Kind.EXTRAPOLATED, fact, advice).locate(name, self.state)


def measure_height(
    phase: FreeEnergy, tried: Array, ends: Sequence[FreeEnergy], states: Array
) -> LinearCombination:
    """Return g of a phase at states (m, 3) above the line between two phases at states (2, 3)."""
    low, high = states[:, FRACTION]
    shares = (tried[:, FRACTION] - low) / (high - low or 1.0)
    height = LinearCombination.at(phase, tried)
    for end, state, weights in zip(ends, states, (shares - 1, -shares), strict=True):
        height = height.plus(LinearCombination.at(end, [state] * len(tried)).times(weights))
    return height


class Extrapolation:
    """The continued phases of a diagram, beside the `sampled` hulls.

    Attributes:
        span: the least and the largest x of any phase.
        heights_eV: of each phase above the sampled hulls, on its grid (temperatures, fractions);
            −∞ where no phase is known.
    """

    def __init__(self, sampled: Hulls) -> None:
        self.sampled = sampled
        ends = [x for phase in sampled.phases for x in phase.fractions]
        self.span = min(ends), max(ends)
        self.phases = [continue_phase(x, self.span, sampled.phases) for x in sampled.phases]
        self._whole = whole = Hulls(sampled.phases[0].domain, self.phases, sampled.fractions)
        self._grids = [whole.make_grid(k, whole.kelvins) for k in range(len(self.phases))]
        self.heights_eV = whole.measure_heights_eV(sampled)
        self._known = [x.is_known(grid) for x, grid in zip(self.phases, self._grids, strict=True)]
        self._followed = [*map(self._follow, range(len(self.phases)))]

    def _estimate_errors_eV(self, number: int, is_wanted: Any) -> Array:
        """Return the errors of some heights of a phase. The hull has about the same error as it."""
        energy = LinearCombination.at(self.phases[number], self._grids[number][is_wanted])
        return np.asarray(2**0.5 * energy.sampling_error)

    def _mark_possible(self, number: int) -> Any:
        """Return False for the states of a phase that its melting or disordering has ruled out.

        A compound that was seen to disorder still reaches its transition, if it lies below the
        hull by less than two errors up to there. Then both findings agree.
        """
        phase = self.phases[number]
        grid = self._grids[number]
        heights_eV = self.heights_eV[number]
        is_possible = ~mark_replaced(phase, self.sampled.phases, grid)
        is_open = ~is_possible & ~phase.sampled.has_melted(grid)
        is_open &= (heights_eV < 0) & (heights_eV > -_FAR_EV)
        if is_open.any():
            errors_eV = self._estimate_errors_eV(number, is_open)
            is_possible[is_open] = heights_eV[is_open] > -2 * errors_eV
        return is_possible

    def _follow(self, number: int) -> Any:
        """Return True for the unknown states of a phase that are reached from its known ones.

        Steps lead downhill or below the hull; along T also to within two errors above it.
        """
        heights_eV = self.heights_eV[number]
        is_known = self._known[number]
        is_low = heights_eV < _ROUNDING_EV
        is_close = is_low.copy()
        is_open = ~is_known & ~is_low & (heights_eV < _FAR_EV)
        if is_open.any():
            is_close[is_open] = heights_eV[is_open] < 2 * self._estimate_errors_eV(number, is_open)
        is_possible = self._mark_possible(number)
        moves = []
        for at, to in itertools.permutations((np.s_[:-1], np.s_[1:])):
            for is_free, a, b in (is_close, at, to), (is_low, np.s_[:, at], np.s_[:, to]):
                moves.append(
                    (a, b, is_possible[b] & (is_free[b] | (heights_eV[b] < heights_eV[a])))
                )
        is_reached = is_known.copy()
        n_reached = -1
        while n_reached < (n_reached := is_reached.sum()):
            for a, b, is_allowed in moves:
                is_reached[b] |= is_reached[a] & is_allowed
        return is_reached & ~is_known

    @cached_property
    def hulls(self) -> Hulls:
        """The hulls with the followed states; the sampled ones if these change nothing."""
        sampled = self.sampled
        is_open = any(
            sampled.is_open_between(kelvin, *pair)
            for kelvin, row in zip(sampled.kelvins, sampled.rows, strict=True)
            for pair in itertools.pairwise(row)
        )
        for heights_eV, is_known in zip(self.heights_eV, self._known, strict=True):
            # a phase that ends while it is stable has its transition beyond its last row
            is_open |= (is_known[:-1] & ~is_known[1:] & (heights_eV[:-1] < _ROUNDING_EV)).any()
        pairs = zip(self.heights_eV, self._followed, strict=True)
        if not (is_open or any((own[where] < -_ROUNDING_EV).any() for own, where in pairs)):
            return sampled
        tables = []
        for k, grid in enumerate(self._grids):
            x = grid[0, :, FRACTION]
            is_used = self._followed[k] | (self._known[k] & (self.heights_eV[k] < _CLOSE_EV))
            is_beside = np.abs(x[:, None] - x) < _MARGIN
            tables.append(ndimage.maximum_filter1d(1.0 * is_used @ is_beside > 0, 3, axis=0))
        return self._whole.admit(tables)

    @cached_property
    def stable_nowhere(self) -> list[int]:
        """The numbers of the phases that are on neither of the hulls at any temperature."""
        rows = (row for hulls in {self.sampled, self.hulls} for row in hulls.rows)
        stable = {field.phase for row in rows for field in row}
        return [k for k, known in enumerate(self._known) if k not in stable and known.any()]

    def find_nearest_state(self, number: int) -> Array:
        """Return the known state at which a phase is nearest to the hull; a held one, if any."""
        grid = self._grids[number]
        is_held = self.phases[number].has_held(grid)
        is_tried = is_held if is_held.any() else self._known[number]
        return np.asarray(grid[is_tried][self.heights_eV[number][is_tried].argmin()])

    def find_reached_ends(self, number: int) -> Iterator[int]:
        """Yield 0 or 1 for each end of a solution at or beyond which it may be stable."""
        grid = self._grids[number]
        for end, edge in enumerate(self.sampled.phases[number].fractions):
            outwards = (grid[0, :, FRACTION] - edge) * (1 if end else -1)
            is_known = self._known[number][:, np.abs(outwards).argmin(), None]
            is_tried = (
                is_known & (self._known[number] | self._followed[number]) & (outwards > -1e-9)
            )
            if edge != end and is_tried.any():
                errors_eV = self._estimate_errors_eV(number, is_tried)
                if (self.heights_eV[number][is_tried] < 2 * errors_eV).any():
                    yield end

    def find_threats(self, numbers: Sequence[int], states: Array) -> Iterator[Threat]:
        """Yield the phases that may lie below an equilibrium, within two standard errors.

        These are extrapolated ones, and those that are stable nowhere.

        Args:
            numbers: the phases of the equilibrium, with rising x.
            states: (2, 3) those of the first and of the last.
        """
        kelvin = states[0, TEMPERATURE]
        for number, phase in enumerate(self.phases):
            tried = self._whole.make_grid(number, np.array(kelvin))
            is_rival = ~phase.has_held(tried) | (number in self.stable_nowhere)
            is_rival &= self._may_compete(number, numbers)
            is_followed = self._followed[number][self._mark_rows(kelvin)].any(axis=0)
            is_tried = np.where(phase.is_known(tried), is_rival, is_followed)
            yield from self._find_threat(number, is_tried, numbers, states)

    def find_ties(self, numbers: Sequence[int], states: Array) -> Iterator[Threat]:
        """Yield the phases that are stable elsewhere, and tie with an equilibrium where sampled.

        A phase is no rival in and around its own field at that temperature, since the errors of
        its boundaries cover that. The arguments are those of `find_threats`.
        """
        kelvin = states[0, TEMPERATURE]
        fields = self.sampled.find_fields(kelvin)
        for number, phase in enumerate(self.phases):
            if number in self.stable_nowhere or not self._may_compete(number, numbers):
                continue
            if any(phase.shares_lattice(self.phases[k]) for k in numbers):
                continue
            tried = self._whole.make_grid(number, np.array(kelvin))
            x = tried[:, FRACTION]
            is_tried = phase.has_held(tried)
            for field in (field for field in fields if field.phase == number):
                low, high = states[:, FRACTION]
                is_tried &= x < high + 1e-9 if field.high > high else x > low - 1e-9
            yield from self._find_threat(number, is_tried, numbers, states)

    def _may_compete(self, number: int, numbers: Sequence[int]) -> bool:
        return number not in numbers and not _lacks_single_points(self.phases[number])

    def _mark_rows(self, kelvin: float) -> Any:
        """Return True for the temperatures of the grid on both sides of a temperature."""
        kelvins = self.sampled.kelvins
        return np.abs(kelvins - kelvin) < 0.999 * (kelvins[1] - kelvins[0])

    def _find_threat(
        self, number: int, is_tried: Any, numbers: Sequence[int], states: Array
    ) -> Iterator[Threat]:
        """Yield the worst of some fractions of a phase, if it may lie below an equilibrium."""
        kelvin = states[0, TEMPERATURE]
        rows = self._mark_rows(kelvin)
        tried = self._whole.make_grid(number, np.array(kelvin))
        x = tried[:, FRACTION]
        if not np.ptp(states[:, FRACTION]):  # one composition has no common tangent
            is_tried &= np.abs(x - states[0, FRACTION]) < 1e-9
        # The slope of a short tie line is vague. But a phase beside it that lies well above the
        # hull of its own composition lies above every tangent.
        is_beside = is_tried & (np.abs(x.clip(*states[:, FRACTION]) - x) > 1e-9)
        if is_beside.any() and rows.any():
            is_wanted = np.outer(rows, is_beside)
            errors_eV = self._estimate_errors_eV(number, is_wanted)
            is_close = self.heights_eV[number][is_wanted] < 2 * errors_eV
            is_tried[is_beside] = is_close.reshape(rows.sum(), -1).any(axis=0)
        if not is_tried.any():
            return
        ends = self.phases[numbers[0]], self.phases[numbers[-1]]
        height = measure_height(self.phases[number], tried[is_tried], ends, states)
        heights_eV = height.value
        errors_eV = height.sampling_error + _ROUNDING_EV
        k = (heights_eV / errors_eV).argmin()
        if heights_eV[k] < 2 * errors_eV[k]:
            original = self.sampled.phases[number]
            yield Threat(original, tried[is_tried][k], heights_eV[k], errors_eV[k])

    def find_needs(self, kelvin: float) -> Iterator[Need]:
        """Yield the stretches of x in which the stable phases at a temperature are not known."""
        for hulls in {self.sampled: None, self.hulls: None}:
            fields = hulls.find_fields(kelvin)
            for left, right in itertools.pairwise(fields):
                for number, x in (left.phase, left.high), (right.phase, right.low):
                    is_known = self.phases[number].is_known(self._make_states(kelvin, x))
                    if not is_known or self.sampled.is_open(kelvin, number, x):
                        yield Need(left.high, right.low, number, x)
            for number, low, high in () if hulls is self.sampled else fields:
                own = np.linspace(low, high, 2 + int((high - low) * _N_FRACTIONS))
                is_unknown = ~self.phases[number].is_known(self._make_states(kelvin, own))
                for (part,) in ndimage.find_objects(ndimage.label(is_unknown)[0]):
                    yield Need(own[part][0], own[part][-1], number, own[part].mean())

    def _make_states(self, kelvin: float, fractions: Any) -> Array:
        return make_states(kelvin, self.sampled.pressure_GPa, fractions)

    def mark_unknown(self, kelvins: Array, fractions: Array) -> Any:
        """Return True (temperatures, fractions) where the stable phases are not known."""
        is_unknown = np.ones((len(kelvins), len(fractions)), dtype=bool)
        for row, kelvin in zip(is_unknown, kelvins, strict=True):
            if fields := self.sampled.find_fields(kelvin):
                row[:] = (fractions < fields[0].low - 1e-9) | (fractions > fields[-1].high + 1e-9)
            for need in self.find_needs(kelvin):
                row |= (fractions >= need.low) & (fractions <= need.high)
        return is_unknown

    def find_grey_fields(self) -> list[GreyField]:
        """Return the connected parts of the `span` in which the stable phases are not known."""
        kelvins = self.sampled.kelvins
        fractions = np.linspace(*self.span, _N_FRACTIONS)
        labels, _ = ndimage.label(self.mark_unknown(kelvins, fractions), np.ones((3, 3)))
        fields = []
        for label, (rows, columns) in enumerate(ndimage.find_objects(labels), 1):
            needs = []
            for kelvin, row in zip(kelvins[rows], labels[rows], strict=True):
                own = fractions[row == label]
                for low, high, number, x in self.find_needs(kelvin):
                    if ((own >= low) & (own <= high)).any():
                        needs.append((self.sampled.phases[number], self._make_states(kelvin, x)))
            limits_K = float(kelvins[rows][0]), float(kelvins[rows][-1])
            limits = float(fractions[columns][0]), float(fractions[columns][-1])
            fields.append(GreyField(limits_K, limits, tuple(needs)))
        return fields


def _lacks_single_points(phase: FreeEnergy) -> bool:
    """Return True if DFT has not seen a phase. `CorrectedBoundaries` judges such a rival."""
    references = (x for x in phase.corrections if isinstance(x, ReferenceCorrection))
    return any(phase.name not in x.measured_phases for x in references)
