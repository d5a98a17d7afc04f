"""The term that takes a phase from its surrogate to the potential, fitted to all its links."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import numpy as np

from ....base.arrays import Array
from ....base.reasons import Kind, Reason
from ....diagram.antisites import AntisiteSeries, TwoSublattices
from ....diagram.bases import Function, Joined, ThermalEnergy
from ....diagram.correction import make_independent_terms
from ....diagram.domain import JudgedState
from ....diagram.free_energy import FreeEnergy
from ....diagram.parent import fix_order
from ....diagram.surface import PRESSURE, TEMPERATURE, Stencil, Surface, apply_each, fit_surface
from ....units import BOLTZMANN_EV_K, EV_A3_GPA, thermal_energy_eV
from ...blocks.store import outside_of
from ...sampling.link_run import LINK
from ...system.grid import State
from ..phase_runs import PhaseRuns
from ..smooth import basis_of
from .estimate import Link, estimate_link, estimate_members

LINK_BIAS = "link bias"  # the name of a term, beside `LINK`
RUN_DIRECTLY = "remove surrogate from [potential], and give another [output] folder"
_VOLUME_PART = 0.1  # expected change of ln V, over the standard deviation of an atom's gap in kT
_FRACTION_DEGREE = 8
_PER_ANTISITE = 4.0  # expected change of its energy, over that standard deviation
_SHARED_ERROR = 2.0  # factor on an error that the few states of a fitted volume have in common


class Links:
    """The links of a phase, by the states at which they were planned."""

    def __init__(self, runs: PhaseRuns) -> None:
        self.runs = runs
        self.blocks = {
            state: own for state in runs.states if (own := runs.store.blocks(LINK, state))
        }
        self.failed = {state: own[-1] for state, own in self.blocks.items() if own[-1]["change"]}
        sound = {state: own for state, own in self.blocks.items() if state not in self.failed}
        # the members also score frames at states where the potential does not run
        self.scored = {
            state: estimate_members(state, runs.phase.n_atoms, blocks)
            for state, blocks in sound.items()
        }
        self.measured = {
            state: estimate_link(state, runs.phase.n_atoms, blocks)
            for state, blocks in sound.items()
            if any(block["recorded_steps"] for block in blocks)
        }

    @property
    def n_evaluations(self) -> int:
        """The number of evaluations of the potential in the links."""
        return sum(int(block["steps"]) for blocks in self.blocks.values() for block in blocks)

    @property
    def has_turns(self) -> bool:
        """True if the members have taken turns at the steps of the potential."""
        return any(block.get("has_turns") for blocks in self.blocks.values() for block in blocks)

    def count_members(self) -> int:
        """Return the number of the potential's members."""
        return int(self.runs.store.facts({}).get("n_members", 0))

    def is_at_edge(self, state: State) -> bool:
        """Return whether the phase has failed at a neighbouring temperature."""
        column = self.runs.columns[state.pressure_GPa, state.fraction]
        return any(
            column.held[k] == state and column.neighbour(k) in column.changes for k in (0, -1)
        )

    @property
    def faults(self) -> dict[State, Reason]:
        """The failed checks, which a better surrogate may pass."""
        facts = {state: link.fault for state, link in self.measured.items() if link.fault}
        for state, block in self.failed.items():
            if block["is_refuted"] and not self.is_at_edge(state):
                facts[state] = f"with the potential, {block['change']}"
        phase = self.runs.phase
        return {
            state: Reason(
                Kind.POOR_SURROGATE,
                f"the surrogate is too far from the potential for {phase.name} at "
                f"{state.words(phase, self.runs.system)}: {fact}",
                RUN_DIRECTLY,
            )
            for state, fact in facts.items()
        }

    def correct(self, phase: FreeEnergy) -> FreeEnergy:
        """Return the potential's free energy from the surrogate's, without members."""
        if not self.measured:
            fact = f"{phase.name} has the free energy of the surrogate, without a link"
            advice = RUN_DIRECTLY if self.failed else "resume the run"
            lacking = Reason(Kind.NOT_RUN, fact, advice, "invalid")
            return replace(phase, reasons=(*phase.reasons, *self.faults.values(), lacking))
        bias_kT = np.mean([link.bias_kT for link in self.measured.values()])
        surfaces = {
            LINK: self._fit(phase.analytic.antisites),
            LINK_BIAS: Surface(ThermalEnergy(), np.zeros(1), np.array([[bias_kT]])),
        }
        doubts = [JudgedState(state, (fault,)) for state, fault in self.faults.items()]
        for state in self.measured:
            driven = [block for block in self.blocks[state] if block["recorded_steps"]]
            if (outside := outside_of(driven)).finding:
                reasons = outside.reasons(phase.name, f"at {phase.describe(state)}")
                doubts.append(JudgedState(state, (*reasons,)))
        if len(self.runs.columns) > 1:  # each link decides the term at all temperatures
            kelvins = {state.temperature_K for state in self.runs.states}
            local = (
                JudgedState(State(t, *place[1:]), own) for place, own, _ in doubts for t in kelvins
            )
            phase = replace(phase, local_reasons=(*phase.local_reasons, *local))
        else:
            phase = replace(phase, reasons=phase.reasons + sum((doubt[1] for doubt in doubts), ()))
        return replace(
            phase,
            own_terms=phase.own_terms + make_independent_terms(phase.name, surfaces),
            volumes_A3=self._correct_volumes_A3(phase),
        )

    def _correct_volumes_A3(self, phase: FreeEnergy) -> Array:
        """Return the volumes of the held states with their errors, by the links of their column."""
        assert phase.volumes_A3 is not None
        values, errors = np.transpose([link.log_volume for link in self.measured.values()])
        distances = np.abs(phase.held_states[:, None] - [*self.measured])[..., 1:].sum(axis=-1)
        weights = (distances == distances.min(axis=1, keepdims=True)) / errors**2
        volumes_A3 = phase.volumes_A3[:, 0] * np.exp(weights @ values / weights.sum(axis=1))
        added_A3 = _SHARED_ERROR * volumes_A3 / np.sqrt(weights.sum(axis=1))
        return np.column_stack([volumes_A3, np.hypot(phase.volumes_A3[:, 1], added_A3)])

    def _fit(self, antisites: TwoSublattices | None) -> Surface:
        basis, expect_sizes_eV = self._make_prior(antisites)
        data = []
        rows = []
        for planned, link in self.measured.items():
            means = self.runs.states[planned]
            data += (own := list_data(link, link.state, means.volume_A3, self.runs))
            rows.append(apply_each([stencil for stencil, *_ in own], fix_order(basis, means.order)))
        _, values, errors = zip(*data, strict=True)
        design = np.vstack(rows) / np.array(errors)[:, None]
        rates = [(0.5, 1.0, 2.0, 5.0), (0.25, 0.35, 0.5)]
        fit = fit_surface(basis, design, np.divide(values, errors), expect_sizes_eV, rates)
        return replace(fit.surface, root=fit.widening * fit.surface.root)

    def _make_prior(
        self, antisites: TwoSublattices | None
    ) -> tuple[Function, Callable[..., Array]]:
        """Return a basis, and a function for the expected sizes of its coefficients in eV.

        Derivatives of the term are covariances with the gap, so they scale with its fluctuations.
        """
        basis = basis_of(self.runs)
        of_fraction = _FRACTION_DEGREE if basis.degrees[2] and not antisites else 0
        basis = replace(basis, degrees=(3, basis.degrees[1], of_fraction))
        halves = np.subtract(basis.highs, basis.lows) / 2
        middle_K = basis.lows[0] + halves[0]
        kT_eV = thermal_energy_eV(middle_K)
        size_eV = kT_eV * np.sqrt(
            np.mean([link.variance_kT2 for link in self.measured.values()]) + 1e-12
        )
        volume_A3 = np.mean([means.volume_A3 for means in self.runs.states.values()])
        of_pressure = _VOLUME_PART * volume_A3 * halves[1] / EV_A3_GPA / kT_eV
        firsts = np.array([halves[0] / middle_K, of_pressure, 2 * halves[2]])
        orders = basis.orders
        series = antisites and AntisiteSeries(antisites, replace(basis, degrees=(1, 0, 0)), 3)

        def expect_sizes_eV(factor: float, rate: float) -> Array:
            rates = np.array([firsts[0] / 2, rate, rate * min(1.0, 4 * halves[2])])
            sizes = np.where(orders, firsts * rates ** np.maximum(orders - 1, 0), 1.0).prod(axis=1)
            if series:
                of_series = np.outer(series.degrees, [1.0, firsts[0]])
                sizes = np.r_[sizes, _PER_ANTISITE * of_series.ravel()]
            return np.r_[1e2, factor * size_eV * sizes[1:]]

        return Joined(basis, series) if series else basis, expect_sizes_eV


def list_data(
    link: Link, state: State, volume_A3: float, runs: PhaseRuns
) -> list[tuple[Stencil, float, float]]:
    """Return the value and the derivatives that a link gives at a state, with their errors."""
    value = Stencil.at(state)
    data = [
        (value, link.free_energy_kT, thermal_energy_eV(state.temperature_K)),
        (value.differentiate(TEMPERATURE).times(-1), link.entropy_k, BOLTZMANN_EV_K),
    ]
    if np.ptp(runs.system.pressures_GPa):
        data.append((value.differentiate(PRESSURE), link.log_volume, volume_A3 / EV_A3_GPA))
    return [
        (stencil, unit * measured.value, unit * measured.error) for stencil, measured, unit in data
    ]
