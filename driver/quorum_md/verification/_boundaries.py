"""The boundaries of a phase diagram, the small cells that tell their shifts, and these shifts.

A boundary is where a weighted sum of free energies vanishes. DFT changes the sum by a constant that
small cells measure, and the model's free energies tell where the changed sum vanishes. Each phase
of a sum has its cells at the same temperature and pressure, so that what they share cancels.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import NamedTuple

import numpy as np
from scipy.interpolate import barycentric_interpolate

from .._reasons import Kind, Reason
from ..arrays import Array
from ..averages._result import PlainResult
from ..averages.free_energy import SHIFT_DOUBTFUL
from ..phases import Transition, TriplePoint
from ..phases._inner import PRESSURE, TEMPERATURE, Balance, State, responses_of, title_of
from ..units import BOLTZMANN_EV_K, EV_A3_GPA, thermal_energy_eV
from ._phase_cells import Place, SmallCells
from ._reference_terms import (
    Terms,
    estimate_k_point_error,
    estimate_mesh_remainder,
    judge_electrons,
    sum_electronic_coefficients,
)
from ._sample import Sample
from ._shifts import Shift
from ._small_run import Judged, added, error_of_size, per_atom

_N_NODES = 3  # states of a line that get cells
_NEXT_DEGREE = 1 / 3  # the error of a parabola along a line, over its distance from the chords
_REACH = 0.13  # a line ends in a triple point within this part of the range: a step of its points
# For forces that are off by the part ε, the change of entropy or volume in a transition is off by ε
# times half of itself, or by ε times these if that is more.
ENTROPY_K, _VOLUME_PART = 0.6, 0.03
_MOST_STEPS = 30

_Node = tuple[float, float]  # temperature in K and pressure in GPa


@dataclass(frozen=True)
class Boundary:
    """A transition, or a triple point, which has two numbers."""

    names: Sequence[str]
    of_model: Sequence[PlainResult]
    responses: Sequence[Balance]  # how each number follows the free energies
    nodes: Sequence[_Node]  # states of its cells
    weights: Array  # (nodes,) that give a smooth function at the boundary
    doubtful: Array  # (nodes,) weights that give the error of this
    line: str = ""  # name of the line of which it is a point

    @property
    def axes(self) -> list[int]:
        return [TEMPERATURE if x.unit == "K" else PRESSURE for x in self.of_model]

    @property
    def latent_eV(self) -> float:
        """The heat of the transition per atom; 0 for a triple point."""
        first = self.of_model[0]
        if not isinstance(first, Transition):
            return 0.0
        return first.entropy_k * thermal_energy_eV(first.temperature_K)

    def has(self, phase: str) -> bool:
        """True if a phase of this name takes part in it."""
        return any(x.name == phase for x, _ in self.responses[0].parts)

    def places(self, cells: SmallCells) -> list[Place]:
        """The cells that it needs."""
        return [*self.factors(cells)]

    def factors(self, cells: SmallCells) -> dict[Place, float]:
        """The derivative of its first number by the free energy per atom of each cell, per eV."""
        return _factors(self.responses[0], self.nodes, self.weights, cells)


def boundaries_of(cells: SmallCells) -> list[Boundary]:
    """The stable transitions and the triple points of a diagram, without critical points."""
    diagram, system = cells.diagram, cells.system
    triples = [_of_triple_point(point, cells) for point in diagram.triple_points]
    stable = [x for x in diagram.transitions if x.is_stable and x.kind != "critical"]
    if not (np.ptp(system.temperatures_K) and np.ptp(system.pressures_GPa)):
        found = [alone(x, title_of(x), cells) for x in stable]
    else:
        lines = defaultdict(list)
        for x in stable:
            lines[x.phases, x.unit].append(x)
        found = [x for points in lines.values() for x in _of_line(points, cells)]
    return [*_named_apart([*found, *triples])]


def _named_apart(boundaries: Sequence[Boundary]) -> Iterator[Boundary]:
    seen: dict[str, int] = defaultdict(int)
    for boundary in boundaries:
        seen[boundary.names[0]] += 1
        number = seen[boundary.names[0]]
        yield replace(
            boundary, names=[x if number == 1 else f"{x} ({number})" for x in boundary.names]
        )


def alone(transition: Transition, name: str, cells: SmallCells) -> Boundary:
    """A transition with cells at its own state."""
    node = cells.state_near(transition.temperature_K, transition.pressure_GPa)
    return Boundary(
        [name], [transition], [responses_of(transition)[0]], [node], np.ones(1), np.zeros(1)
    )


def _of_triple_point(point: TriplePoint, cells: SmallCells) -> Boundary:
    results = point.temperature, point.pressure
    names = [f"{' + '.join(point.phases)}, {symbol}" for symbol in "TP"]
    node = cells.state_near(*(float(x.mean) for x in results))
    return Boundary(names, results, responses_of(point), [node], np.ones(1), np.zeros(1))


def _of_line(points: Sequence[Transition], cells: SmallCells) -> Iterator[Boundary]:
    """The points of a line. Its ends and its middle get cells; a triple point lends its own."""
    along = PRESSURE if points[0].unit == "K" else TEMPERATURE
    states = [(x.temperature_K, x.pressure_GPa) for x in points]
    places = np.array(states)[:, along]
    reach = _REACH * np.ptp((cells.system.temperatures_K, cells.system.pressures_GPa)[along])
    ends = [
        (float(x.temperature.mean), float(x.pressure.mean))
        for x in cells.diagram.triple_points
        if set(points[0].phases) < set(x.phases)
    ]
    every = sorted(
        states + [x for x in ends if np.abs(places - x[along]).min() < reach],
        key=lambda x: x[along],
    )
    wanted = np.linspace(every[0][along], every[-1][along], _N_NODES)
    chosen = [min(every, key=lambda x: abs(x[along] - place)) for place in wanted]
    nodes = [*{node[along]: node for node in (cells.state_near(*x) for x in chosen)}.values()]
    at, units = np.array(nodes)[:, along], np.eye(len(nodes))
    for point, place in zip(points, places, strict=True):
        unit = "GPa" if along == PRESSURE else "K"
        name, line = f"{title_of(point)} at {place:.4g} {unit}", f"{title_of(point)} {unit}"
        if np.count_nonzero(places == place) > 1 or len(nodes) == 1:  # a line that turns back
            yield replace(alone(point, name, cells), line=line)
            continue
        smooth = np.asarray(barycentric_interpolate(at, units, place))
        chords = np.array([np.interp(place, at, row) for row in units])
        doubtful = _NEXT_DEGREE * (smooth - chords)
        yield Boundary([name], [point], [responses_of(point)[0]], nodes, smooth, doubtful, line)


def _factors(
    response: Balance, nodes: Sequence[_Node], weights: Array, cells: SmallCells
) -> dict[Place, float]:
    """The factor on the shift of the free energy of each cell, in the shift of a response.

    A solution has cells on both sides of its composition. So the energy zeros of the two elements,
    which are others in DFT, cancel exactly.
    """
    factors: dict[Place, float] = defaultdict(float)
    for phase, stencil in response.parts:
        n_atoms = len(cells.starts[phase.name].atoms)
        for x, factor in zip(stencil.states[0, :, 2], stencil.weights[0], strict=True):
            count = round(x * n_atoms, 9) if phase.survey.phase.is_solution else 0
            for n in {math.floor(count), math.ceil(count)}:
                for node, weight in zip(nodes, weights, strict=True):
                    place = Place(phase.name, State(*node, n / n_atoms))
                    factors[place] += factor * weight * (1 - abs(count - n))
    return dict(sorted(factors.items()))


class Moved(NamedTuple):
    """A number of a boundary at the level of DFT."""

    of_driving: PlainResult  # its value in the model, with the error and verdict of the new state
    judged: Judged
    k_point_error: float


def moved(
    boundary: Boundary, samples: Mapping[Place, Sample], n: int | None, cells: SmallCells
) -> list[Moved]:
    """The numbers of a boundary, by the first n single points of each cell or by all."""
    shifts = {place: per_atom(samples[place], n) for place in boundary.places(cells)}
    force_error = max(samples[place].difference(n).force_error for place in shifts)

    def summed(response: Balance, weights: Array) -> Judged:
        factors = _factors(response, boundary.nodes, weights, cells)
        return added([shifts[x].times(factor) for x, factor in factors.items()], is_one_run=False)

    def list_terms(response: Balance) -> Terms:
        factors = _factors(response, boundary.nodes, boundary.weights, cells)
        return [(samples[place], factor) for place, factor in factors.items()]

    axes, responses = boundary.axes, boundary.responses
    linear = np.array([summed(x, boundary.weights).shift.value[0] for x in responses])
    electronic = np.array([sum_electronic_coefficients(list_terms(x)) for x in responses])
    step, gains, doubts = _root(boundary, linear, electronic)
    found = []
    for axis, of_model, row, own in zip(axes, boundary.of_model, gains, responses, strict=True):
        response = Balance(
            x for r, gain in zip(responses, row, strict=True) for x in r.times(gain).parts
        )
        (_, parts, run_error), of_cells = summed(response, boundary.weights)
        errors = [run_error[0], summed(response, boundary.doubtful).shift.value[0]]
        errors.append(step[axis] * _error_of_slope(boundary, force_error, step))
        kelvin = float(boundary.weights @ np.array(boundary.nodes)[:, TEMPERATURE])
        size_error, of_size = error_of_size(
            list_terms(own), n, kelvin if axis == TEMPERATURE else None
        )
        terms = list_terms(response)
        errors += [size_error, estimate_mesh_remainder(terms)]
        there = response.moved(step)
        of_driving = there.result(of_model.origin, of_model.mean)
        shift = Shift(step[[axis]], parts, np.array([math.hypot(*errors)]))
        of_step = _doubts_on_step(boundary, step, of_driving, cells)
        whole_error = math.hypot(*errors, shift.point_error[0], of_driving.sampling_error)
        of_electrons = judge_electrons(terms, whole_error, of_model.unit)
        judged = Judged(shift, [*of_cells, *of_size, *doubts, *of_step, *of_electrons])
        found.append(Moved(of_driving, judged, estimate_k_point_error(terms)))
    return found


def _root(
    boundary: Boundary, linear: Array, electronic: Array
) -> tuple[Array, Array, list[Reason]]:
    """The step (3,) to where the shifted sums vanish, by Newton's method; the derivatives of its
    numbers by the `linear` shifts; and a doubt if there is no such state.

    Away from the temperature of the cells, the shifts change as `electronic` times T².
    """
    axes, step = boundary.axes, np.zeros(3)
    offsets = linear - [x.value[0] for x in boundary.responses]
    kelvin = boundary.nodes[0][TEMPERATURE]
    cells_K = boundary.weights @ np.array(boundary.nodes)[:, TEMPERATURE]
    model_K = boundary.responses[0].parts[0][1].states[0, 0, TEMPERATURE]
    for _ in range(_MOST_STEPS):
        there = [x.moved(step) for x in boundary.responses]
        there_K = model_K + step[TEMPERATURE]
        slopes = np.array([[x.slope(axis)[0] for axis in axes] for x in there])
        slopes += np.outer(2 * electronic * there_K, np.equal(axes, TEMPERATURE))
        gains = -np.linalg.pinv(slopes)
        of_electrons = electronic * (there_K**2 - cells_K**2)
        change = gains @ (offsets + of_electrons + [x.value[0] for x in there])
        step[axes] += change
        lowest_K = min(x.states[..., 0].min() for _, x in boundary.responses[0].parts)
        if not (np.linalg.det(gains) > 0 and -lowest_K < step[TEMPERATURE] < 3 * kelvin):
            break
        if np.allclose(change, 0, atol=1e-4):
            return step, gains, []
    step[axes] = linear
    step[TEMPERATURE] = max(step[TEMPERATURE], -0.99 * lowest_K)
    reason = Reason(
        Kind.NO_TRANSITION,
        "DFT may not have this transition, as the shifted free energies do not cross near it",
        "fit the model to these single points, and run again",
        level="invalid",
    )
    return step, np.eye(len(axes)), [reason]


def _error_of_slope(boundary: Boundary, force_error: float, step: Array) -> float:
    """The relative error of a step, as the entropies and volumes of DFT are not the model's."""
    first, response = boundary.of_model[0], boundary.responses[0]
    per_eV = max(abs(float(x.weights.sum())) for _, x in response.parts)  # 1/Δs or 1/Δv
    least_eV = ENTROPY_K * BOLTZMANN_EV_K
    if first.unit == "GPa":
        states = response.parts[0][0].survey.states.values()
        least_eV = _VOLUME_PART * float(np.mean([x.volume_A3 for x in states])) / EV_A3_GPA
    error = force_error * max(0.5, least_eV * per_eV)
    if isinstance(first, Transition) and len(set(first.fractions)) > 1:
        # the compositions of three phases move too, which changes the step in second order
        return math.hypot(error, step[TEMPERATURE] / first.temperature_K)
    return error


def _doubts_on_step(
    boundary: Boundary, step: Array, there: PlainResult, cells: SmallCells
) -> list[Reason]:
    doubts, ranges = [], (cells.system.temperatures_K, cells.system.pressures_GPa)
    for axis, of_model in zip(boundary.axes, boundary.of_model, strict=True):
        (low, high), value = ranges[axis], of_model.mean + step[axis]
        if axis == TEMPERATURE and abs(step[axis]) > SHIFT_DOUBTFUL * of_model.mean:
            reason = Reason(
                Kind.FAR_FROM_DFT,
                f"DFT moves a transition by more than {SHIFT_DOUBTFUL:.0%} of its temperature, too "
                "far for the entropies of the model",
                "fit it to these single points, and run again",
            )
            doubts.append(reason)
        if there.verdict != "ok" and not low <= value <= high:
            key, path = ("temperatures_K", "pressure_GPa")[axis], cells.system.file.path
            reason = Reason(
                Kind.EXTRAPOLATED,
                f"DFT's value lies beyond {key}",
                f"widen it, and run `quorum phases {path}` again",
                level=there.verdict,
            )
            doubts.append(reason)
    return doubts
