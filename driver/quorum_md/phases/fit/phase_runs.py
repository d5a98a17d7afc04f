"""The runs of one phase: the states at which it has held, and the states and anchors it lacks."""

from __future__ import annotations

import copy
import itertools
import math
from collections.abc import Sequence
from dataclasses import replace
from functools import cached_property
from typing import Any

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, Reason, kind_of
from ...diagram.domain import RUNG, SampledRange
from ...diagram.surface import FRACTION, PRESSURE
from ...lammps.stability import LEAVES_SITES, Change
from ...units import thermal_energy_eV
from ..blocks.reference import (
    LAYER_ERROR_KT,
    LEAST_MELT,
    MELT_SIZE_ERROR_KT,
    OPEN_MELT_ERROR_KT,
    SIZE_ERROR_KT,
    compute_fluid_correction_kT,
)
from ..blocks.store import (
    CARRIED,
    PAIR_TRIAL,
    Block,
    Store,
    has_fixed_fraction,
    has_frames,
    unpack_frames,
)
from ..sampling.chemistry.held_sites import ORDER_KINDS
from ..sampling.lengths import count_full_steps
from ..sampling.sites import find_layers, find_new_symmetry
from ..system.grid import State, first_columns, list_end_fractions, list_rungs_K, temperatures
from ..system.input import ICES
from ..system.system import System
from .columns import ODD, TOO_HOT, Column
from .fluctuations import compute_composition_term_kT
from .measurements import Anchor, StateMeans, anchor_of, state_means
from .phonons import PhononTerm, measure_phonon_term
from .shells import compute_shell_term_kT, measure_openness

_COMPRESSION = 1.07  # largest ratio of the volumes at two neighbouring pressures
_MOST_HALVINGS = 3
_MOST_MIXED_FAILURES = 2
USUAL_RANGE = 0.7  # the lowest state over the upper end, in a range that a run chooses at first
_NEAR_TEMPERATURE = 0.35  # in ln T: states with about the same structure factors
_LARGE_MELT = 2000  # atoms, whose shells of neighbours have faded within the box
LONGEST_SEARCH = 3.0  # factor from a chosen range to the melting points that a run looks for
_NEAR_ANCHOR = 0.4  # in ln T: an anchor serves states within this as well as one of their own
# A small perfect crystal may melt by this factor below its melting point. It then gets more atoms.
_EARLY_MELTING = RUNG**2
MIDDLE = 0.3  # distance from x = 0.5 within which a lattice is tried between the elements
_NARROWEST = 1 / 8  # gap between two pressures, over their range, that is not halved for a goal
_NARROWEST_X = 0.02  # gap between two fractions that is not halved


class PhaseRuns:
    """All that has run of one phase. `update` reads what is new."""

    left_out: tuple[State, ...] = ()

    def __init__(self, system: System, store: Store) -> None:
        self.system, self.store, self.phase = system, store, store.phase
        # its columns have all rungs, of which it runs those near the hull of a T–x diagram
        self.is_near_hull = system.is_near_hull and self.phase in system.phases
        self.end_fractions = list_end_fractions(self.phase, system) if self.is_near_hull else []
        self.rungs_K = list_rungs_K(*system.temperatures_K)
        self._means: dict[tuple[str, State, int], StateMeans] = {}
        self._composition_terms_kT: dict[tuple[State, ...], float] = {}
        self._openness: dict[State, float] = {}
        self._shell_terms_kT: dict[tuple[State, bool], float] = {}
        self.update()

    def update(self) -> None:
        # of a random alloy: the standard deviation of its energy per atom over arrangements
        self.scatter_eV = self.phase.is_quenched and self.store.facts({}).get("scatter_eV", 0.0)
        # of ice, likewise; its runs have only one arrangement
        facts = self.store.facts({}) if self.phase.table.structure in ICES else {}
        self._proton_scatter_eV = facts.get("proton_scatter_eV", 0.0)
        first = first_columns(self.phase, self.system)
        columns = {key: self._column(*key, kelvins) for key, kelvins in first.items()}
        for halving in range(_MOST_HALVINGS if len(set(self.system.pressures_GPa)) > 1 else 0):
            for (low, x), (high, _) in itertools.pairwise(sorted(columns)):
                middle = self._column((low + high) / 2, x, next(iter(first.values())))
                has_begun = middle.held or middle.changes
                if has_begun or self._is_far(columns[low, x], columns[high, x], halving):
                    columns[(low + high) / 2, x] = middle
        for pair in itertools.pairwise([*columns.values()]):
            columns |= self._read_columns_between(*pair)
        columns = {key: self._read_skipped(column) for key, column in columns.items()}
        self.columns = dict(sorted(columns.items()))
        self.states = {
            state: self._means_at(state) for column in columns.values() for state in column.held
        }
        # the runs at less than the order of equilibrium, by their kind and state
        self.bridges = {
            (kind, state): self._means_at(state, kind)
            for kind, state in self.list_bridge_jobs()
            if not any(block["change"] for block in self.store.blocks(kind, state))
        }
        self.anchors: dict[State, Anchor] = {}
        # of the states with a pair potential: its steps for each step of the potential
        self.step_ratios: dict[State, int] = {}
        for state in self.states:
            if start := self.store.read_pair_start(state):
                self.step_ratios[state] = int(start["step_ratio"])
            periods = self.store.read_cycles(state)
            if anchor := anchor_of(self.phase, state, periods, self.scatter_eV):
                self.anchors[state] = anchor
        for state, anchor in self.anchors.items():
            size_kT = self.measure_shell_term_kT(state) + self.measure_phonon_term_kT(state)
            value_eV = anchor.value_eV + self._compute_composition_term_eV(state)
            value_eV += thermal_energy_eV(state.temperature_K) * size_kT
            self.anchors[state] = replace(anchor, value_eV=value_eV)
        # free energies of the positions from the runs of an earlier model, with their variances
        self.carried = {
            state: (
                float(block["value_eV"]) + self.compute_uncarried_eV(state),
                float(block["variance_eV2"]),
            )
            for state in self.states
            for block in self.store.blocks(CARRIED, state)
        }

    def compute_uncarried_eV(self, state: State) -> float:
        """Return the part of a free energy that is left out where it is stored as a carried one."""
        kT_eV = thermal_energy_eV(state.temperature_K)
        if self.phase.is_melt:
            return kT_eV * compute_fluid_correction_kT()
        return kT_eV * self.measure_phonon_term_kT(state)

    def measure_phonon_term_kT(self, state: State) -> float:
        """Return the finite-size term per atom from the mesh of phonons, for a crystal."""
        if self.phase.is_melt:
            return 0.0
        return self._measure_phonons(state.fraction).value_kT / self.phase.n_atoms

    def _measure_phonons(self, fraction: float) -> PhononTerm:
        anchors = [anchor for state, anchor in self.anchors.items() if state.fraction == fraction]
        return measure_phonon_term(self.store, anchors)

    def measure_shell_term_kT(self, state: State) -> float:
        """Return the finite-size term from the main peak of S(k), for an anchor of a melt."""
        first = self.store.blocks("state", state)[0]
        is_needed = self.phase.is_melt and LEAST_MELT <= self.phase.n_atoms < _LARGE_MELT
        is_from_gas = self.anchors[state].is_from_gas
        key = state, is_from_gas
        if is_needed and has_frames(first) and key not in self._shell_terms_kT:
            self._shell_terms_kT[key] = compute_shell_term_kT(unpack_frames(first), is_from_gas)
        return self._shell_terms_kT.get(key, 0.0)

    def estimate_size_error_kT(self) -> float:
        """Return the standard error per atom that the finite-size terms leave."""
        phase = self.phase
        if not phase.is_melt:
            of_box_kT = max(
                self._measure_phonons(state.fraction).error_kT for state in self.anchors
            )
            of_box_kT += LAYER_ERROR_KT * self.n_held_layers
            kT_eV = thermal_energy_eV(min(state.temperature_K for state in self.anchors))
            return math.hypot(of_box_kT / phase.n_atoms, self._proton_scatter_eV / kT_eV)
        if len(phase.counts) > 1 or phase.molecule or phase.freedom == "fixed":
            return SIZE_ERROR_KT / phase.n_atoms
        of_shells_kT = (
            np.mean([abs(self.measure_shell_term_kT(state)) for state in self.anchors]) / 2
        )
        of_noise_kT = MELT_SIZE_ERROR_KT / phase.n_atoms
        return math.hypot(of_shells_kT, of_noise_kT, self.estimate_open_melt_error_kT())

    def estimate_open_melt_error_kT(self) -> float:
        """Return the part of that error that an element has if its melt is not densely packed.

        The coldest state tells this. A fluid without a crystal may only be far from freezing.
        """
        phase = self.phase
        is_plain = len(phase.counts) == 1 and not phase.molecule and phase.freedom != "fixed"
        has_crystal = not all(other.is_melt for other in self.system.phases)
        if not (phase.is_melt and is_plain and has_crystal and phase.n_atoms < _LARGE_MELT):
            return 0.0
        state = min(self.states)
        if state not in self._openness:
            first = self.store.blocks("state", state)[0]
            self._openness[state] = has_frames(first) and measure_openness(unpack_frames(first))
        return OPEN_MELT_ERROR_KT * self._openness[state] / phase.n_atoms

    def _compute_composition_term_eV(self, state: State) -> float:
        """Return the finite-size term of a mixed melt, from a state and those near it."""
        if not self.phase.is_melt or self.phase.molecule or len(self.phase.counts) < 2:
            return 0.0
        held = self.columns[state.pressure_GPa, state.fraction].held
        near = tuple(
            other for other in held if abs(np.log(other[0] / state[0])) < _NEAR_TEMPERATURE
        )
        if near not in self._composition_terms_kT:
            frames = [
                frame
                for other in near
                for frame in unpack_frames(self.store.blocks("state", other)[0])
            ]
            self._composition_terms_kT[near] = compute_composition_term_kT(frames)
        return thermal_energy_eV(state.temperature_K) * self._composition_terms_kT[near]

    def without(self, coldest: Sequence[State]) -> PhaseRuns:
        """A copy whose columns lack some states at their cold ends; these are its `left_out`."""
        other = copy.copy(self)
        other.left_out = tuple(coldest)
        other.columns = {
            key: replace(column, held=[state for state in column.held if state not in coldest])
            for key, column in self.columns.items()
        }
        other.states = {
            state: means for state, means in self.states.items() if state not in coldest
        }
        other.anchors = {
            state: anchor for state, anchor in self.anchors.items() if state not in coldest
        }
        other.carried = {
            state: value for state, value in self.carried.items() if state not in coldest
        }
        return other

    def _column(self, pressure_GPa: float, fraction: float, kelvins: list[float]) -> Column:
        """A crystal begins at every state from its sites. A melt is cooled until it changes.

        One odd state of a solution does not end a row; two in succession do.
        """
        if self.is_near_hull:
            low_K, high_K = self.system.temperatures_K
            may_search = self.system.has_chosen_range and fraction in self.end_fractions
            factor = LONGEST_SEARCH if may_search else 1.0
            kelvins = list_rungs_K(low_K / factor, high_K * factor)
        states = [State(kelvin, pressure_GPa, fraction) for kelvin in kelvins]
        column = Column(states, passes_odd=self.phase.is_solution)
        rows: list[list[State]] = [[]]
        warmer = None
        has_passed_odd = False
        is_candidate = bool(self.system.axis) and self.phase in self.system.candidates
        is_sparse = self.is_near_hull or is_candidate  # a state that has not run ends no row
        for state in reversed(column.states):
            blocks = self.store.blocks("state", state)
            change: Any = next((block["change"] for block in blocks if block["change"]), "")
            change = change or self._judge_succession(blocks)
            # a melt that has failed from its lattice may hold if it is cooled
            if blocks and rows[-1] and blocks[0].get("may_repeat"):
                blocks, change = [], ""
            if is_sparse and not blocks:
                continue
            follows_change = warmer in column.changes
            warmer = state
            if blocks and not change:
                rows[-1].insert(0, state)
                continue
            if blocks:
                column.changes[state] = change
            else:
                start = rows[-1][0] if self.phase.is_melt and rows[-1] else None
                is_retry = self.phase.is_melt and has_passed_odd
                (column.retries if is_retry else column.lacking).append((state, start))
            is_too_hot = not rows[-1] and kind_of(change) in TOO_HOT
            if column.passes_odd and kind_of(change) in ODD and not (follows_change or is_too_hot):
                has_passed_odd = True
                continue
            if self.phase.is_melt and not is_too_hot and (rows[-1] or not self.is_near_hull):
                break
            rows.append([])
        column.held = max(reversed(rows), key=len)
        if fraction in self.end_fractions and not (column.held or column.changes):
            kelvin = self.rungs_K[-1 if self.phase.is_melt else 0]
            column.lacking.append((State(kelvin, pressure_GPa, fraction), None))
        return column

    def _judge_succession(self, blocks: Sequence[Block]) -> Change:
        """Return a change if the mean sites of a state are those of the phase's successor."""
        successor = self.system.choices.successors.get(self.phase.name)
        if successor and blocks and find_new_symmetry(self.phase, blocks):
            return Reason(Kind.TRANSFORMS, f"it turns into {successor}", level="invalid")
        return ""

    def find_column(self, fraction: float) -> Column:
        """Return the column that is nearest to a fraction."""
        return min(self.columns.values(), key=lambda column: abs(column.fraction - fraction))

    def make_column_between(self, low: Column, high: Column) -> Column | None:
        """Return the column halfway between two fractions, unless they are close.

        A melt has one only if it lacks the slope of its free energy at both.
        """
        _, pressure_GPa, left = low.states[0]
        right = high.states[0].fraction
        lack_slopes = all(column.held and self._lacks_slope(column) for column in (low, high))
        if (self.phase.is_melt and not lack_slopes) or right - left < _NARROWEST_X:
            return None
        kelvins = temperatures(*self.system.temperatures_K)
        return self._column(pressure_GPa, round((left + right) / 2, 6), kelvins)

    def _read_columns_between(self, low: Column, high: Column) -> dict[tuple[float, float], Column]:
        """Return the columns that have begun between two fractions."""
        middle = self.make_column_between(low, high)
        if middle is None or not (middle.held or middle.changes):
            return {}
        others = self._read_columns_between(low, middle) | self._read_columns_between(middle, high)
        return others | {middle.states[0][1:]: middle}

    def list_skipped(self, column: Column) -> list[State]:
        """Return the states that a crystal's column leaves out between a held and a failed one."""
        if self.phase.is_melt or not column.held:
            return []
        low_K, high_K, lowest_K, highest_K = column.limits_K()
        return [
            column.held[0]._replace(temperature_K=kelvin)
            for kelvin in temperatures(*self.system.temperatures_K)
            if lowest_K < kelvin < low_K or high_K < kelvin < highest_K
        ]

    def _read_skipped(self, column: Column) -> Column:
        """Return a column with those of its skipped states that have run."""
        while added := [
            state for state in self.list_skipped(column) if self.store.blocks("state", state)
        ]:
            kelvins = sorted(state.temperature_K for state in (*column.states, *added))
            column = self._column(*column.states[0][1:], kelvins)
        return column

    @cached_property
    def is_eam(self) -> bool:
        """True if the potential is one EAM, whose jobs have other costs."""
        return bool(self.store.facts({}).get("is_eam"))

    @property
    def restrained_states(self) -> list[State]:
        """The states at which a solution had to be kept from ordering."""
        return [state for state, means in self.states.items() if means.is_restrained]

    @property
    def lacks_slopes(self) -> bool:
        """True for a molten solution that has run without swaps at all states of some column."""
        return any(self._lacks_slope(column) for column in self.columns.values() if column.held)

    def lacks_slope_at(self, state: State) -> bool:
        """Return whether a molten solution has run without swaps in the whole column of a state."""
        column = self.columns[state.pressure_GPa, state.fraction]
        return bool(column.held) and self._lacks_slope(column)

    def _lacks_slope(self, column: Column) -> bool:
        """One state with swaps is enough, as the enthalpies carry its slope to the others."""
        return all(has_fixed_fraction(self.store.blocks("state", x)[0]) for x in column.held)

    @property
    def n_held_layers(self) -> int:
        """The number of layers of a crystal, if its runs had to keep them from sliding; else 0."""
        jobs = itertools.product(("state", "anchor"), self.states)
        has_slid = any(
            block.get("has_sliding_layers") for job in jobs for block in self.store.blocks(*job)
        )
        return len(find_layers(self.phase)) if has_slid else 0

    def _is_far(self, low: Column, high: Column, halving: int) -> bool:
        """True if two neighbouring pressures need one between them."""
        if low.lacking or high.lacking:
            return False
        if bool(low.held) != bool(high.held):
            return halving < 2

        def volumes_A3(column: Column) -> dict[float, Any]:
            blocks = {
                state.temperature_K: self.store.blocks("state", state)[0] for state in column.held
            }
            return {kelvin: block["volume_A3"].mean() for kelvin, block in blocks.items()}

        larger, smaller = volumes_A3(low), volumes_A3(high)
        ratios = [larger[kelvin] / smaller[kelvin] for kelvin in larger.keys() & smaller.keys()]
        return bool(ratios) and min(ratios) > _COMPRESSION

    @property
    def between_pressures(self) -> list[State]:
        """The hottest states in the middle of the widest gaps between pressures, if wide."""
        columns = [*self.columns.values()]
        pressures = np.array([column.states[-1].pressure_GPa for column in columns])
        gaps = np.diff(pressures)
        if gaps.max(initial=0.0) <= 1.001 * _NARROWEST * np.ptp(pressures):
            return []
        middles = ((pressures[:-1] + pressures[1:]) / 2)[gaps > 0.999 * gaps.max()].tolist()
        return [columns[0].states[-1]._replace(pressure_GPa=pressure) for pressure in middles]

    def list_bridge_jobs(self) -> list[tuple[str, State]]:
        """Return the kind and state of each run with a part of the order that has blocks."""
        kinds = ORDER_KINDS if self.phase.parent and self.phase.is_ordered else ()
        states = (state for column in self.columns.values() for state in column.states)
        return [job for job in itertools.product(kinds, states) if self.store.blocks(*job)]

    @property
    def all_means(self) -> list[StateMeans]:
        """The means of the `states`, and then the means of the `bridges`."""
        return [*self.states.values(), *self.bridges.values()]

    def _means_at(self, state: State, kind: str = "state") -> StateMeans:
        blocks = self.store.blocks(kind, state)
        if (key := (kind, state, len(blocks))) not in self._means:
            by_pressure = len(set(self.system.pressures_GPa)) > 1
            self._means[key] = state_means(self.phase, state, blocks, by_pressure)
        return self._means[key]

    @property
    def is_dispensable(self) -> bool:
        """True if an optional crystal has transformed or melted at all its reference states.

        So is a compound with an open range that has disordered into a solution of the diagram.
        """
        phase = self.phase
        columns = [column for (_, at), column in self.columns.items() if not phase.has_swaps_at(at)]
        kinds = {change.kind for column in columns for change in column.changes.values()}
        is_unstable = bool(kinds) and kinds <= {Kind.TRANSFORMS, Kind.MELTS}
        solutions = (
            other for other in self.system.phases if not (other.is_melt or other.has_own_sites)
        )
        is_covered = any(
            other.fractions[0] <= phase.stoichiometry <= other.fractions[1] for other in solutions
        )
        is_replaced = phase.table.widen and is_covered and kinds - {Kind.MELTS} == {Kind.DISORDERS}
        has_held = any(column.held for column in (*columns, *self.middle_columns))
        has_held |= self.lasts_without_swaps
        return not has_held and (is_replaced or (phase.table.optional and is_unstable))

    @property
    def lacking_states(self) -> list[tuple[State, State | None]]:
        """States that can run now, each with the state whose last frame it begins with, if any."""
        return [pair for column in self.columns.values() for pair in column.lacking]

    @property
    def lacking_anchors(self) -> list[State]:
        """States that need the first periods of an anchor, once all states have run."""
        wanted = (
            []
            if self.lacking_states
            else [next(iter(states), None) for states in self._candidates()]
        )
        return list(
            dict.fromkeys(
                state for state in wanted if state is not None and state not in self.anchors
            )
        )

    def _candidates(self) -> list[list[State]]:
        """States for each anchor, the best first: the corners of the range, and then inwards."""
        columns = [column for column in self.columns.values() if column.held]
        if self.phase.is_solution and not self.phase.is_melt:
            columns = [
                column for column in columns if not self.phase.has_swaps_at(column.held[0].fraction)
            ]
        if not any(self.may_anchor(state) for column in columns for state in column.held):
            return [self.list_mixed_references()]
        corners = [(columns[0], 0), (columns[-1], -1)]
        if self.phase.is_solution:
            chosen = [columns[0], columns[len(columns) // 2], columns[-1]]
            if self.lacks_slopes:
                chosen = columns
            corners = [*((column, -1) for column in chosen), (columns[0], 0)]
        if self.is_near_hull and self.phase.is_melt:
            corners = [(column, 0) for column in self._choose_molten_references(columns)]
        every = []
        for column, end in corners:
            states = column.held[::-1] if end else column.held
            if column.neighbour(end) in column.changes:  # the last one may change at any time
                states = [*states[1:], states[0]]
            states = [state for state in states if self.may_anchor(state)]
            if self.is_near_hull:
                every.append(self._prefer_anchors(states))
            else:
                every.append([state for state in states if not self._is_too_cold(state)] or states)
        return every

    @property
    def middle_columns(self) -> list[Column]:
        """The columns of a disordered solid solution near x = 0.5, with rising distance from it."""
        if self.phase.is_melt or self.phase.has_own_sites:
            return []
        columns = (
            column for column in self.columns.values() if abs(column.fraction - 0.5) < MIDDLE + 1e-9
        )
        return sorted(columns, key=lambda column: abs(column.fraction - 0.5))

    @property
    def lasts_without_swaps(self) -> bool:
        """True if a lattice has lasted between the elements, but has accepted no swaps there."""
        changes = (change for column in self.middle_columns for change in column.changes.values())
        return any(change.kind == Kind.NO_SWAPS for change in changes)

    def list_mixed_references(self) -> list[State]:
        """Return the states for the anchor of a lattice that both elements lack, the best first."""
        return self.list_references([x for column in self.middle_columns for x in column.held])

    def list_references(self, states: Sequence[State]) -> list[State]:
        """Return those of some mixed states that may get an anchor; none after two failures."""
        cycles = (block for state in states for block in self.store.read_cycles(state))
        if sum(bool(block["change"]) for block in cycles) >= _MOST_MIXED_FAILURES:
            return []
        return sorted(filter(self.may_anchor, states), key=lambda state: state not in self.anchors)

    def _choose_molten_references(self, columns: list[Column]) -> list[Column]:
        """Return the columns of a melt near the hull that need an anchor: ends and a middle.

        So does a single column without swaps; if there are several, all others do too.
        """
        unswapped = [column for column in columns if self._lacks_slope(column)]
        if len(unswapped) > 1:
            return columns
        ends = [column for column in columns if column.fraction in self.end_fractions]
        middle = columns[len(columns) // 2]  # it waits until it is cooled towards the liquidus
        middles = [] if len(ends) > 2 or len(middle.held) < 2 else [middle]
        return [*ends, *middles, *unswapped]

    def _prefer_anchors(self, states: list[State]) -> list[State]:
        """Return states of a growing column, beginning with the anchors that serve the first one.

        A melt that needed further steps to flow would make slow switches, so it comes last. One
        that is still on its way down to the range gets no further anchor.
        """
        steps = {state: self.store.blocks("state", state)[0]["recorded_steps"] for state in states}
        states = sorted(states, key=lambda state: max(steps[state], count_full_steps(self.phase)))
        is_on_way = self.phase.is_melt and all(state[0] > self.rungs_K[-1] for state in states)
        near = (
            state
            for state in states
            if is_on_way or abs(np.log(state[0] / states[0][0])) < _NEAR_ANCHOR
        )
        return [*(state for state in near if state in self.anchors), *states]

    def _is_too_cold(self, state: State) -> bool:
        """True for a melt in the part of a range that a run has added for a crystal.

        A supercooled melt is so slow that its switches would need most of all steps.
        """
        is_added = state.temperature_K < USUAL_RANGE * self.system.temperatures_K[-1]
        is_new = state not in self.anchors
        return self.phase.is_melt and self.system.finds_range and is_added and is_new

    def may_anchor(self, state: State) -> bool:
        has_failed = any(block["change"] for block in self.store.read_cycles(state))
        return state in self.anchors or not (has_failed or self.states[state].has_strays)

    @property
    def steps(self) -> int:
        """Steps of all blocks within the range."""
        return self._count_steps(None)

    @property
    def first_steps(self) -> int:
        """The part of `steps` that the first block of each state and anchor has taken."""
        return self._count_steps(1)

    def _count_steps(self, n_blocks: int | None) -> int:
        states = [state for column in self.columns.values() for state in column.states]
        states = [state for state in states if self.store.blocks("state", state)]
        jobs = *itertools.product(("state", PAIR_TRIAL, "anchor"), states), *self.list_bridge_jobs()
        return sum(
            int(block["steps"]) for job in jobs for block in self.store.blocks(*job)[:n_blocks]
        )

    @property
    def change_of_anchors(self) -> Reason:
        """The first failure of an anchor, in a phase that has no good one."""
        periods = (block for state in self.states for block in self.store.read_cycles(state))
        return next((block["change"] for block in periods if block["change"]), LEAVES_SITES)

    def bound_stability_K(self) -> float:
        """Return a temperature above which a crystal melts or transforms, or infinity."""
        onsets_K = (
            min(column.find_onset_K(Kind.MELTS) / RUNG, column.find_onset_K(Kind.TRANSFORMS))
            for column in self.columns.values()
            if column.held
        )
        return max(onsets_K, default=np.inf)

    def _tabulate_limits_K(self, places: Array) -> Array:
        """Return the `limits_K` (columns, 4) of all columns.

        One that was only tried where it loses its order says nothing about colder states. Between
        columns that have held, it has their limits, up to the temperature of that loss.
        """
        columns = [*self.columns.values()]
        limits_K = np.array([column.limits_K() for column in columns])
        has_held = np.isfinite(limits_K[:, 0])
        for k, column in enumerate(columns if self.phase.is_ordered else ()):
            kinds = {change.kind for change in column.changes.values()}
            is_between = has_held[:k].any() and has_held[k + 1 :].any()
            if has_held[k] or not is_between or kinds != {Kind.DISORDERS}:
                continue
            beside_K = [np.interp(places[k], places[has_held], x) for x in limits_K[has_held].T]
            lost_K = column.find_onset_K(Kind.DISORDERS)
            colder_K = [state[0] for state in column.states if state[0] < lost_K]
            if colder_K and colder_K[-1] > beside_K[0]:
                limits_K[k] = np.minimum(beside_K, [np.inf, colder_K[-1], np.inf, lost_K])
        return limits_K

    @property
    def sampled_range(self) -> SampledRange:
        """The temperatures at which the phase has held."""
        axis = FRACTION if self.phase.is_solution else PRESSURE
        places = np.array([key[axis - 1] for key in self.columns])
        disorder_K, melting_K = (
            np.array([column.find_onset_K(kind) for column in self.columns.values()])
            for kind in (Kind.DISORDERS, Kind.MELTS)
        )
        melting_K[[not self.phase.has_swaps_at(x) for _, x in self.columns]] *= _EARLY_MELTING
        kinds = {
            kind_of(change)
            for column in self.columns.values()
            for change in column.changes.values()
        }
        is_solid_solution = self.phase.is_solution and not self.phase.is_melt
        return SampledRange(
            axis,
            places,
            self._tabulate_limits_K(places),
            disorder_K if self.phase.is_ordered else None,
            None if self.phase.is_melt else melting_K,
            is_solid_solution and bool(Kind.ORDERS in kinds or self.restrained_states),
        )
