"""The boundaries of a phase diagram, and the small cells that measure how DFT moves them.

All phases of a boundary have their cells at the same temperature and pressure, so that what they
share cancels.
"""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product

import numpy as np

from ..diagram import TieLine, Transition, TriplePoint
from ..diagram.boundaries.binary import Binary
from ..diagram.boundaries.rivals import RESOLVED, list_third_phases
from ..diagram.results import ORDERING
from ..diagram.surface import FRACTION, make_states
from ..phases.system.grid import State
from ..units import thermal_energy_eV
from .cells import CELLS
from .phase_cells import Place, SmallCells

_N_NODES = 3  # states of a line that get cells
_REACH = 0.13  # a line ends in a triple point within this part of the range: a step of its points
_SHIFT = 0.02  # of a melting point, that the reference is expected to make

_Node = tuple[float, float]  # temperature in K and pressure in GPa


@dataclass(frozen=True)
class Boundary:
    """A transition or a triple point of the model, with the states of its cells."""

    of_model: Transition | TriplePoint
    nodes: Sequence[_Node]

    @property
    def name(self) -> str:
        """Its phases in words."""
        point = self.of_model
        return (point if isinstance(point, Transition) else point.temperature).origin.name

    @property
    def latent_eV(self) -> float:
        """The heat of the transition per atom; 0 for a triple point."""
        point = self.of_model
        if not isinstance(point, Transition):
            return 0.0
        return point.entropy_k * thermal_energy_eV(point.temperature_K)

    def list_places(self, cells: SmallCells) -> list[Place]:
        """Return the cells that it needs."""
        return sorted(place for node in self.nodes for place in self.weigh_places(cells, node))

    def weigh_places(self, cells: SmallCells, node: _Node) -> dict[Place, float]:
        """Return the derivative of its first number by g of each cell at a node, per eV.

        A solution has cells on both sides of its composition. So the zeros of energy of the two
        elements, which are others in DFT, cancel exactly.
        """
        point = self.of_model
        response = point.balance if isinstance(point, Transition) else point.responses[0]
        weights: dict[Place, float] = defaultdict(float)
        for phase, stencil in response.parts:
            n_atoms = cells.count_mixing_sites(phase.name)
            for x, weight in zip(stencil.states[0, :, FRACTION], stencil.weights[0], strict=True):
                count = round(x * n_atoms, 9) if phase.is_solution else 0
                for n in {math.floor(count), math.ceil(count)}:
                    place = Place(phase.name, State(*node, n / n_atoms))
                    weights[place] += weight * (1 - abs(count - n))
        return dict(sorted(weights.items()))


def list_boundaries(cells: SmallCells) -> list[Boundary]:
    """Return the stable transitions and the triple points of a diagram, but no critical points."""
    diagram = cells.diagram
    triples = [Boundary(x, [cells.state_near(*_get_node(x))]) for x in diagram.triple_points]
    stable = [x for x in diagram.transitions if x.is_stable and x.kind != "critical"]
    if not diagram.domain.is_plane:  # a small cell would not last where a large one has not
        return [make_boundary(x, cells) for x in stable if not x.is_extrapolated]
    lines = defaultdict(list)
    for point in stable:
        lines[point.phases, point.unit].append(point)
    return [*(x for points in lines.values() for x in _place_on_line(points, cells)), *triples]


def list_rival_places(cells: SmallCells, boundaries: Sequence[Boundary]) -> list[Place]:
    """Return the cells of other crystals that the reference may make stable at a melting point.

    They run first. So a folder that has only other cells was verified without them, and stays so.
    """
    places = []
    diagram = cells.diagram
    for boundary in () if diagram.domain.is_plane or diagram.binary else boundaries:
        point = boundary.of_model
        assert isinstance(point, Transition)
        for rival in list_third_phases(diagram.competing, point):
            errors_eV = *rival.gap.sampling_error, *rival.gap.spread, _SHIFT * boundary.latent_eV
            if rival.melting_slope and rival.gap.value[0] < RESOLVED * math.hypot(*errors_eV):
                places.append(Place(rival.name, State(*boundary.nodes[0], 0.0)))
    stored = {path.parent.name for path in cells.folder.glob(f"*/*/{CELLS}")}
    return places if not stored or stored & {cells.folder_of(x).name for x in places} else []


def make_boundary(transition: Transition, cells: SmallCells) -> Boundary:
    """Return a transition with cells at its own state."""
    node = cells.state_near(transition.temperature_K, transition.pressure_GPa)
    return Boundary(transition, [node])


def _get_node(point: TriplePoint) -> _Node:
    return float(point.temperature.mean), float(point.pressure.mean)


def _place_on_line(points: Sequence[Transition], cells: SmallCells) -> Iterator[Boundary]:
    """Yield the points of a line. Its ends and middle get cells; a triple point lends its own."""
    along = 1 - points[0].axis
    states = [(point.temperature_K, point.pressure_GPa) for point in points]
    places = np.array(states)[:, along]
    reach = _REACH * np.ptp(cells.diagram.domain.ranges[along])
    ends = [_get_node(x) for x in cells.diagram.triple_points if {*points[0].phases} < {*x.phases}]
    states += [end for end in ends if np.abs(places - end[along]).min() < reach]
    states.sort(key=lambda state: state[along])
    wanted = np.linspace(states[0][along], states[-1][along], _N_NODES)
    chosen = [min(states, key=lambda state: abs(state[along] - place)) for place in wanted]
    nodes = [*{node[along]: node for node in (cells.state_near(*x) for x in chosen)}.values()]
    for point, place in zip(points, places, strict=True):
        turns_back = np.count_nonzero(places == place) > 1
        yield (
            make_boundary(point, cells) if turns_back or len(nodes) == 1 else Boundary(point, nodes)
        )


# --------------------------------------------------------------------------------------------------
# The small cells that a T–x diagram needs for its tie lines and critical points.
#
# They lie on the boundaries, where their phases last. Invariant points have cells of their own.

_BESIDE = 1 / 16  # the cells on both sides of the end of a tie line, which tell the slope there
_AROUND = -0.25, 0.0, 0.25  # cells of a critical point, which tell the curvature


def places_of_tie_lines(cells: SmallCells) -> list[Place]:
    """Cells for each field of two phases, and for each critical point.

    A field has them where it leaves the range of temperatures, or else in its middle.
    """
    diagram, places = cells.diagram, list[Place]()
    if diagram.binary is None:
        return places
    binary = diagram.binary.make_rough()
    limits_K = binary.hulls.kelvins[[0, -1]]
    for field in _fields(binary):
        if any(diagram.phase(name).is_solution for name in field[0].phases):
            at_limits = [line for line in field if line.temperature_K in limits_K]
            for line in at_limits or [field[len(field) // 2]]:
                places += _of_tie_line(line, cells)
    for point in (x for x in diagram.transitions if x.kind == "critical"):
        node = cells.state_near(point.temperature_K, point.pressure_GPa)
        if point.reaction == ORDERING:  # the cells with order and without tell its energy
            for kelvin in limits_K:
                edge = cells.state_near(kelvin, point.pressure_GPa)
                if diagram.phase(point.phases[0]).has_held(make_states(*edge, point.fractions[0])):
                    places.append(_place(point.phases[0], edge, point.fractions[0], cells))
        fractions = np.add(point.fractions[0], _AROUND)
        places += [_place(point.phases[0], node, x, cells) for x in fractions]
    return [*dict.fromkeys(places)]


def is_like(first: TieLine, second: TieLine) -> bool:
    """True if two tie lines join the same phases, and are not far apart for their lengths."""
    ends = np.array([[end.mean for end in line.fractions] for line in (first, second)])
    gap = ends[:, 0].max() - ends[:, 1].min()
    return first.phases == second.phases and gap < 0.1 + np.ptp(ends, axis=1).min()


def _fields(binary: Binary) -> list[list[TieLine]]:
    """The tie lines of each field of two phases, with rising temperature."""
    fields, going = list[list[TieLine]](), list[list[TieLine]]()
    for kelvin in binary.hulls.kelvins:
        before, going = going, []
        for line in binary.find_tie_lines(float(kelvin)):
            field = next((x for x in before if is_like(x[-1], line)), None)
            if field is None:
                fields.append(field := [])
            before = [x for x in before if x is not field]
            field.append(line)
            going.append(field)
    return fields


def _of_tie_line(line: TieLine, cells: SmallCells) -> Iterator[Place]:
    """Cells on both sides of each end; nearer to it where the phase has not held."""
    node = cells.state_near(line.temperature_K, cells.system.pressures_GPa[0])
    for (name, end), side in product(zip(line.phases, line.fractions, strict=True), (-1, 1)):
        phase = cells.diagram.phase(name)
        tried = np.clip(end.mean + side * _BESIDE * np.array([1, 0.5]), *phase.fractions)
        held = tried[phase.has_held(make_states(*node, tried))]
        yield _place(name, node, [*held, end.mean][0], cells)
        if phase.stoichiometry is not None:  # the slope jumps there
            yield _place(name, node, phase.stoichiometry, cells)


def _place(name: str, node: tuple[float, float], fraction: float, cells: SmallCells) -> Place:
    """A phase's cell with the composition nearest to a fraction, or an earlier one beside it."""
    phase, n_atoms = cells.diagram.phase(name), cells.count_mixing_sites(name)
    count = round(float(np.clip(fraction, *phase.fractions)) * n_atoms) if phase.is_solution else 0
    counts = [n for n in (count, count - 1, count + 1) if 0 <= n <= n_atoms]
    counts = counts if phase.stoichiometry is None else [count]  # each antisite matters
    places = [Place(name, State(*node, n / n_atoms)) for n in counts]
    return next((x for x in places if cells.folder_of(x).exists()), places[0])
