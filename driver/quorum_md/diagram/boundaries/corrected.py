"""The boundaries of a diagram corrected to a reference method, beside those of the model."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from ...averages.melting import SHIFT_DOUBTFUL
from ...base.arrays import Array
from ...base.reasons import Kind, Reason, doubted
from ...units import BOLTZMANN_EV_K
from ..combination import LinearCombination
from ..domain import Domain
from ..free_energy import FreeEnergy
from ..reference import INTERPOLATION, REFIT, SMALL_CELLS, ReferenceCorrection, judge_latent_part
from ..results import TieLine, Transition, TriplePoint
from ..surface import PRESSURE, TEMPERATURE, make_states
from .continuation import continue_phase
from .extrapolation import measure_height
from .transitions import (
    add_error,
    evaluate_where_known,
    make_transition,
    make_triple_point,
    solve_linearised,
    sort_transitions,
)

# relative error of the shift of a critical point, as small cells lack its fluctuations
_CRITICAL_ERROR = 1 / 3
_MOST_NEWTON_STEPS = 30
_N_FRACTIONS = 11  # at which a solution without single points is tried along a tie line
_NO_CROSSING = Reason(
    Kind.NO_TRANSITION,
    "DFT may not have this transition, as the shifted free energies do not cross near it",
    REFIT,
    "invalid",
)
_TOO_FAR = Reason(
    Kind.FAR_FROM_DFT,
    f"DFT moves a transition by more than {SHIFT_DOUBTFUL:.0%} of its temperature, too far for the "
    "entropies of the model",
    "fit it to these single points, and run again",
)


@dataclass(frozen=True)
class CorrectedBoundaries:
    """Pairs the boundaries of two diagrams, and judges the correction that lies between them."""

    domain: Domain
    correction: ReferenceCorrection
    phases: Sequence[FreeEnergy]  # with the correction
    model_phases: Sequence[FreeEnergy]  # without it

    def pair_transitions(
        self, transitions: Sequence[Transition], of_model: Sequence[Transition]
    ) -> list[Transition]:
        """Return the corrected transitions, each with its `of_model` and its whole verdict.

        Those that the correction has moved beyond the sampled range are added. Metastable ones
        of a phase without single points are left out.
        """
        paired = []
        measured = self.correction.measured_phases
        for point in (x for x in transitions if x.is_stable or {*x.phases} <= measured):
            before = _find_counterpart(point, of_model)
            is_mutual = before is not None and _find_counterpart(before, transitions) is point
            paired.append(self._judge(replace(point, of_model=before if is_mutual else None)))
        known = [point.of_model for point in paired]
        lost = [x for x in of_model if x.is_stable and x.kind != "critical" and x not in known]
        beyond = [point for point in map(self.follow_transition, lost) if point.is_stable]
        return sort_transitions([*paired, *beyond], self.domain)

    def follow_transition(self, of_model: Transition) -> Transition:
        """Return where the corrected free energies have a transition of the model.

        This is for one that the corrected diagram lacks. It keeps its compositions, and counts as
        stable only where that diagram does not tell otherwise.
        """
        phases = self.phases
        if of_model.is_extrapolated:
            phases = [continue_phase(phase, (0.0, 1.0)) for phase in phases]
        response = of_model.balance.substitute(phases)
        step, reasons = self._solve([response], [of_model.axis])
        largest_weight = max(np.abs(stencil.weights).max() for _, stencil in response.parts)
        gap = response.move(step).times(1 / largest_weight)
        state = of_model.state + step
        point = make_transition(
            gap,
            state,
            of_model.axis,
            of_model.origin,
            np.empty(0),
            kind=of_model.kind,
            reaction=of_model.reaction,
            reactants=of_model.reactants,
            products=of_model.products,
            is_extrapolated=of_model.is_extrapolated,
            phases=of_model.phases,
            labels=of_model.labels,
            fractions=of_model.fractions,
            is_t0=of_model.is_t0,
            is_stable=bool(reasons) or self._may_be_stable(gap, state),
            of_model=of_model,
        )
        if len({*point.fractions}) > 1:  # compositions move too, which is of second order
            point = add_error(point, INTERPOLATION, step[TEMPERATURE] ** 2 / of_model.mean)
        return doubted(self._judge(point), *reasons)

    def _may_be_stable(self, gap: LinearCombination, state: Array) -> bool:
        """Return whether a crossing lies where the corrected diagram cannot rule it out."""
        is_known = all(phase.is_known(stencil.states).all() for phase, stencil in gap.parts)
        if is_known and self.domain.contains(state):
            return False
        if self.domain.elements:
            return True
        edge = np.r_[np.clip(state[:2], *self.domain.ranges.T), 0.0]
        competing = [phase for phase in self.phases if not phase.is_metastable]
        return competing[evaluate_where_known(competing, edge).argmin()].name in gap.stencils

    def follow_triple_point(self, of_model: TriplePoint) -> TriplePoint:
        """Return where the corrected free energies have a triple point of the model."""
        gaps = [response.substitute(self.phases) for response in of_model.responses]
        step, reasons = self._solve(gaps, self.domain.axes)
        responses = solve_linearised([gap.move(step) for gap in gaps], self.domain.axes)
        state = make_states(of_model.temperature.mean, of_model.pressure.mean, 0.0) + step
        point = make_triple_point(of_model.phases, state, responses, of_model.temperature.origin)
        return self.judge_triple_point(point, *reasons)

    def _solve(
        self, responses: Sequence[LinearCombination], axes: list[int]
    ) -> tuple[Array, list[Reason]]:
        """Return the step (3,) to where some responses of the model vanish, by Newton's method.

        If there is no such state, return the step of first order, and a reason.
        """
        kelvin = responses[0].parts[0][1].states[..., TEMPERATURE].min()
        step = np.zeros(3)
        for _ in range(_MOST_NEWTON_STEPS):
            moved = [response.move(step) for response in responses]
            gains = -np.linalg.pinv([[gap.slope(axis)[0] for axis in axes] for gap in moved])
            change = gains @ [gap.value[0] for gap in moved]
            step[axes] += change
            if not (np.linalg.det(gains) > 0 and -kelvin < step[TEMPERATURE] < 3 * kelvin):
                break
            if np.allclose(change, 0, atol=1e-4):
                return step, []
        step[axes] = [response.value[0] for response in responses]
        step[TEMPERATURE] = max(step[TEMPERATURE], -0.99 * kelvin)
        return step, self.correction.adapt_advice([_NO_CROSSING])

    def _judge(self, point: Transition) -> Transition:
        """Return a transition with the reasons that depend on how far the correction moves it."""
        shift = float(point.balance.sum_correction(self.correction)[0])
        if point.of_model is not None:
            shift = point.mean - point.of_model.mean
        shift_eV = 0.0
        if point.kind == "critical":
            point = add_error(point, SMALL_CELLS, _CRITICAL_ERROR * shift)
        else:
            reasons = self._judge_shift(point.balance, point.axis, point.mean, shift)
            point = doubted(point, *reasons)
            if point.axis == TEMPERATURE:
                shift_eV = shift * point.entropy_k * BOLTZMANN_EV_K
        states = make_states(point.temperature_K, point.pressure_GPa, point.fractions or [0.0])
        if point.is_extrapolated:
            return point
        rivals = self._judge_unmeasured(point.phases, states, shift_eV)
        return doubted(point, *point.reason_details, *rivals)

    def judge_triple_point(self, point: TriplePoint, *others: Reason) -> TriplePoint:
        """Return a corrected triple point with the reasons against its shift, and with `others`."""
        reasons = [*others]
        for axis, result in enumerate((point.temperature, point.pressure)):
            response = point.responses[axis]
            shift = float(response.sum_correction(self.correction)[0])
            reasons += self._judge_shift(response, axis, result.mean, shift)
        temperature = doubted(point.temperature, *reasons)
        return replace(point, temperature=temperature, pressure=doubted(point.pressure, *reasons))

    def judge_tie_line(self, line: TieLine) -> TieLine:
        """Doubt a corrected tie line if a phase without single points lies close above it."""
        left, right = line.fractions
        pressure_GPa = self.domain.pressures_GPa[0]
        states = make_states(line.temperature_K, pressure_GPa, [left.mean, right.mean])
        reasons = [*self._judge_unmeasured(line.phases, states, 0.0)]
        return replace(line, fractions=(doubted(left, *reasons), doubted(right, *reasons)))

    def _judge_shift(
        self, response: LinearCombination, axis: int, value: float, shift: float
    ) -> list[Reason]:
        """Return the reasons against a corrected temperature or pressure."""
        cells = self.correction.cells
        (weights,) = self.correction.weigh_cells(response.stencils)
        deficit = weights @ [cell.deficits[axis] for cell in cells]
        # with these weights, the enthalpies of large cells give T, and their volumes give −1
        reasons = judge_latent_part(1 - deficit / (-1.0 if axis == PRESSURE else value - shift))
        if axis == TEMPERATURE and abs(shift) > SHIFT_DOUBTFUL * (value - shift):
            reasons.append(_TOO_FAR)
        elif axis == TEMPERATURE and not self.domain.is_plane:
            for name in response.stencils:
                gaps_K = [abs(x.state[TEMPERATURE] - value) for x in cells if x.phase == name]
                if min(gaps_K, default=0.0) > abs(shift) + SHIFT_DOUBTFUL * value:
                    fact = f"{name} has no single points near {value:.4g} K"
                    reasons.append(Reason(Kind.FEW_SINGLE_POINTS, fact, REFIT))
        return self.correction.adapt_advice(reasons)

    def _judge_unmeasured(
        self, names: Sequence[str], states: Array, shift_eV: float
    ) -> Iterator[Reason]:
        """Yield a reason for each phase without single points that may replace an equilibrium.

        Args:
            names: the phases of that equilibrium, with rising x.
            states: (n, 3) their states.
            shift_eV: the correction of their difference. That of another phase may be as large.
        """
        by_name = {phase.name: phase for phase in self.phases}
        kelvin, pressure_GPa, low = states[0]
        high = states[-1, 2]
        for rival in self.phases:
            ends = max(low, rival.fractions[0]), min(high, rival.fractions[1])
            is_measured = rival.name in (*names, *self.correction.measured_phases)
            if is_measured or rival.is_metastable or ends[0] > ends[1]:
                continue
            tried = make_states(kelvin, pressure_GPa, np.unique(np.linspace(*ends, _N_FRACTIONS)))
            tried = tried[rival.has_held(tried)]
            if not len(tried):
                continue
            gap = measure_height(
                rival, tried, [by_name[names[k]] for k in (0, -1)], states[[0, -1]]
            )
            model_gap = gap.substitute(self.model_phases)
            errors_eV = np.hypot(np.hypot(model_gap.sampling_error, model_gap.spread), shift_eV)
            nearest = (gap.value - 2 * errors_eV).argmin()
            gap_meV = 1e3 * gap.value[nearest]
            error_meV = 1e3 * errors_eV[nearest]
            if gap_meV < 2 * error_meV:
                fact = (
                    f"{rival.name} has no single points and lies only {gap_meV:.2g} ± "
                    f"{error_meV:.2g} meV per atom above, so that DFT may make it stable"
                )
                advice = (
                    "verify it in a run file without the phase that it would replace, and compare"
                )
                yield Reason(Kind.FEW_SINGLE_POINTS, fact, advice).locate(rival.name)


def _find_counterpart(point: Transition, others: Sequence[Transition]) -> Transition | None:
    """Return the transition of another diagram that corresponds to a point, if there is one."""
    fixed = 1 - point.axis
    alike = [
        other
        for other in others
        if (other.kind, other.phases, other.unit) == (point.kind, point.phases, point.unit)
        and np.isclose(other.state[fixed], point.state[fixed])
        and (point.kind != "transition" or other.fractions == point.fractions)
    ]

    def measure_distance(other: Transition) -> tuple[float, float]:
        along_x = np.abs(np.subtract(other.fractions, point.fractions)).sum()
        return along_x, abs(other.mean - point.mean)

    return min(alike, key=measure_distance, default=None)
