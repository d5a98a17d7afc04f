"""The data of a diagram, and the equilibria that follow from them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property, reduce
from typing import Any, TypeVar

import numpy as np

from ..averages.origin import Origin
from ..averages.result import Result
from ..base.arrays import Array
from ..base.checks import nearest
from ..base.reasons import Kind, Problem, Reason, doubted
from ..errors import QuorumError, few
from ..migrations.pickles import Restorable
from .anchoring import ANCHORING, MEASURED, Anchoring, anchor_phases
from .boundaries.binary import Binary
from .boundaries.compositions import add_compositions
from .boundaries.corrected import CorrectedBoundaries
from .boundaries.grey_fields import GreyField, hide_points, is_vague
from .boundaries.lines import judge_point, judge_tie_line
from .boundaries.ordering import get_minimum, is_within_field, locate_ordering, trace_orderings
from .boundaries.transitions import find_transitions, find_triple_points
from .combination import LinearCombination
from .correction import Correction
from .domain import Domain
from .free_energy import FreeEnergy
from .measurements import Measurement
from .parent import Minimum
from .reference import ReferenceCorrection
from .results import MeltingRange, MetastablePhase, TieLine, Transition, TriplePoint, UnknownField
from .surface import FRACTION, TEMPERATURE, make_states
from .vacancy import VacancyEnergy

AnyResult = TypeVar("AnyResult", bound=Result)


@dataclass(frozen=True)
class DiagramData(Restorable):
    """All that the results of a diagram are computed from."""

    formula: str  # "Cu", or "Ag–Cu" for a T–x diagram
    domain: Domain
    origin: Origin
    phases: tuple[FreeEnergy, ...]  # without corrections
    corrections: tuple[Correction, ...] = ()
    vacancies: Mapping[str, VacancyEnergy] = field(default_factory=dict)
    melting_ranges: tuple[MeltingRange, ...] = ()  # these hold only for the given corrections
    measurements: tuple[Measurement, ...] = ()
    # least and largest x of the phases that may be stable, but have no free energy
    missing_phases: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    # the temperatures above which some of these cannot be stable, as they melt or transform
    missing_limits_K: Mapping[str, float] = field(default_factory=dict)
    is_calibrated: bool | None = None  # the spread of the members; None if no file tells
    # least and largest x of the candidates that a stopped run has not tried yet
    untried_phases: Mapping[str, tuple[float, float]] = field(default_factory=dict)
    observed_crystals: tuple[
        str, ...
    ] = ()  # whose lattice an element has in nature at its pressure


class Equilibria:
    """Corrected free energies and the boundaries between them. Users get it as a `Diagram`.

    If it `is_rough`, it is for planning: see `Binary`. An anchored diagram may be given its
    `computed` one, to save time.
    """

    def __init__(
        self, data: DiagramData, is_rough: bool = False, computed: Equilibria | None = None
    ) -> None:
        self._data = data
        self._is_rough = is_rough
        self.formula = data.formula
        self.observed_crystals = data.observed_crystals
        self.domain = data.domain
        self.is_calibrated = data.is_calibrated
        self.corrections = data.corrections
        self.free_energies = [reduce(FreeEnergy.correct, data.corrections, x) for x in data.phases]
        references = (x for x in data.corrections if isinstance(x, ReferenceCorrection))
        self.reference = next(references, None)
        self.origin = data.origin
        if self.reference:
            self.origin = replace(data.origin, models={}, potentials=("DFT",))
        self._tie_lines: dict[float, list[TieLine]] = {}
        self.measurements = data.measurements
        self.computed = self  # the diagram without its anchoring
        if any(isinstance(x, Anchoring) for x in data.corrections):
            self.computed = computed or self.remove_correction(MEASURED)
            before = self.computed.free_energies, self.computed.transitions
            self.free_energies = anchor_phases(*before, data.measurements)
            self.domain = self.free_energies[0].domain
            self.reference = None  # its terms and doubts are now those of the phases

    @property
    def data(self) -> DiagramData:
        """The data from which an equal diagram can be made."""
        return replace(self._data, melting_ranges=tuple(self.melting_ranges))

    def __reduce__(self) -> tuple[Any, ...]:
        return Equilibria, (self.data,)

    # --- Corrections ------------------------------------------------------------------------------

    def add_correction(self, correction: Correction) -> Equilibria:
        """Return the diagram with one more correction, which must have a name of its own."""
        if any(other.name == correction.name for other in self.corrections):
            raise QuorumError(f'correction: "{correction.name}" is there already; remove it first')
        corrected = self._replace_corrections(*self.corrections, correction)
        if corrected.reference is correction:
            corrected.of_model = self
        return corrected

    def remove_correction(self, name: str) -> Equilibria:
        """Return the diagram without one of its corrections."""
        names = [correction.name for correction in self.corrections]
        if name not in names:
            advice = nearest(name, names) if names else "it has none at all"
            raise QuorumError(f'correction: the diagram has no "{name}"; {advice}')
        return self._replace_corrections(*(x for x in self.corrections if x.name != name))

    def _replace_corrections(self, *corrections: Correction) -> Equilibria:
        return Equilibria(replace(self._data, corrections=corrections, melting_ranges=()))

    @cached_property
    def _anchoring(self) -> tuple[Equilibria | None, str]:
        if self.computed is not self:
            return self, ""
        if not (self.binary and any(x.is_target for x in self.measurements)):
            return None, ""
        try:
            data = replace(self._data, corrections=(*self.corrections, ANCHORING))
            return Equilibria(data, computed=self), ""
        except QuorumError as error:
            return None, str(error)

    @property
    def anchored(self) -> Equilibria | None:
        """The diagram that is anchored to the `measurements`; None without targets."""
        return self._anchoring[0]

    @property
    def anchoring_failure(self) -> str:
        """A sentence on why there is no `anchored` diagram in spite of targets; else ""."""
        return self._anchoring[1]

    def with_measurements(self, measurements: tuple[Measurement, ...]) -> Equilibria:
        """Return the computed diagram with other measured values."""
        if not (measurements or self.measurements):
            return self
        return Equilibria(replace(self.computed.data, measurements=measurements))

    @cached_property
    def of_model(self) -> Equilibria:
        """The diagram without its correction to a reference method."""
        return self.remove_correction(self.reference.name) if self.reference else self

    @cached_property
    def _corrected(self) -> CorrectedBoundaries:
        assert self.reference is not None
        phases = self.free_energies, self.of_model.free_energies
        return CorrectedBoundaries(self.domain, self.reference, *phases)

    def follow_transition(self, of_model: Transition) -> Transition | None:
        """Return what a transition of `of_model` has become; None for a lost critical point."""
        for point in self.transitions:
            if point.of_model is not None and point.of_model.balance is of_model.balance:
                return point
        return None if of_model.kind == "critical" else self._corrected.follow_transition(of_model)

    def follow_triple_point(self, of_model: TriplePoint) -> TriplePoint:
        """Return what a triple point of `of_model` has become."""
        alike = (point for point in self.triple_points if point.phases == of_model.phases)
        return next(alike, None) or self._corrected.follow_triple_point(of_model)

    # --- Boundaries -------------------------------------------------------------------------------

    @property
    def competing(self) -> list[FreeEnergy]:
        """The free energies of the phases that may be stable."""
        return [phase for phase in self.free_energies if not phase.is_metastable]

    @cached_property
    def binary(self) -> Binary | None:
        """The construction of a T–x diagram; None for other diagrams."""
        if not self.domain.elements or not self.free_energies:
            return None
        return Binary(self.domain, self.free_energies, self.origin, self._is_rough)

    @cached_property
    def transitions_in_range(self) -> list[Transition]:
        """The crossings of the free energies, before any comparison with the model."""
        if self.binary:
            return self.binary.find_invariant_points()
        return find_transitions(self.domain, self.free_energies, self.origin)

    @cached_property
    def transitions(self) -> list[Transition]:
        """See `Diagram.transitions`."""
        points = self.transitions_in_range
        if self.reference:
            points = self._corrected.pair_transitions(points, self.of_model.transitions)
        if self._is_rough:
            return points
        points = [
            self.doubt_by_missing(x, x.temperature_K, x.fractions) if x.is_stable else x
            for x in points
        ]
        if not self.binary:
            return points
        points = [judge_point(point, self.free_energies) for point in points]
        # a point beyond the range has the fractions of the model, which have no errors here
        in_range = [point.balance for point in self.transitions_in_range]
        return [add_compositions(x) if x.balance in in_range else x for x in points]

    def doubt_by_missing(
        self, result: AnyResult, kelvin: float, fractions: Sequence[float] = ()
    ) -> AnyResult:
        """Doubt an equilibrium among these x that a phase without a free energy may replace."""
        is_pure = {*fractions} in ({0}, {1})

        def list_rivals(phases: Mapping[str, tuple[float, float]]) -> list[str]:
            return [name for name, ends in phases.items() if not is_pure or fractions[0] in ends]

        for name in list_rivals(self._data.missing_phases):
            if kelvin < self._data.missing_limits_K.get(name, np.inf):
                fact = f"{name} has no free energy, and may replace this equilibrium"
                reason = Reason(Kind.MISSING_PHASE, fact, "see the advice on it")
                result = doubted(result, reason.locate(name))
        if names := list_rivals(self._data.untried_phases):
            fact = f"the run has not yet tried {few(names)}, which may replace this equilibrium"
            result = doubted(result, Reason(Kind.UNFINISHED_RUN, fact, "resume it"))
        return result

    def _judge_tie_line(self, line: TieLine) -> TieLine:
        line = judge_tie_line(line, self.free_energies)
        fractions = [float(end.mean) for end in line.fractions]
        first, second = (
            self.doubt_by_missing(end, line.temperature_K, fractions) for end in line.fractions
        )
        return replace(line, fractions=(first, second))

    def trace_orderings(self, step: float) -> list[list[Transition]]:
        """Return the points of each continuous transition, at the multiples of a step in x."""
        lines = trace_orderings(self.binary.hulls, self.origin, step) if self.binary else ()
        return [[*map(self._judge_ordering, line)] for line in lines]

    def _judge_ordering(self, point: Transition) -> Transition:
        if self.reference:
            (point,) = self._corrected.pair_transitions([point], [])
        return self.doubt_by_missing(point, point.mean, point.fractions)

    def ordering_temperature(self, phase: str, fraction: float) -> Transition:
        """See `Diagram.ordering_temperature`."""
        own = self.phase(phase)
        if not get_minimum(own):
            advice = "only B2 beside bcc has one, so see `transitions` and `tie_lines`"
            raise QuorumError(f"phase: {phase} has no continuous transition; {advice}")
        self._check_states(phase, 1.0, None, fraction)
        point = locate_ordering(own, float(fraction), self.origin)
        if point is None or self.binary is None:
            fact = f"{phase} does not order at x = {fraction:g} within its sampled temperatures"
            raise QuorumError(f"fraction: {fact}; take another one, or widen temperatures_K")
        is_stable = is_within_field(self.binary.hulls, point)
        return replace(self._judge_ordering(point), is_stable=is_stable)

    @cached_property
    def triple_points(self) -> list[TriplePoint]:
        """The stable triple points in the ranges of temperature and pressure."""
        points = find_triple_points(self.domain, self.competing, self.origin)
        if self.reference:
            points = [*map(self._corrected.judge_triple_point, points)]
        return [*map(self._doubt_triple_point, points)]

    def _doubt_triple_point(self, point: TriplePoint) -> TriplePoint:
        kelvin = float(point.temperature.mean)
        temperature = self.doubt_by_missing(point.temperature, kelvin)
        pressure = self.doubt_by_missing(point.pressure, kelvin)
        return replace(point, temperature=temperature, pressure=pressure)

    @property
    def melting_ranges(self) -> list[MeltingRange]:
        """See `Diagram.melting_ranges`."""
        return [*self._data.melting_ranges]

    @cached_property
    def metastable_phases(self) -> list[MetastablePhase]:
        """See `Diagram.metastable_phases`."""
        return self.binary.find_metastable_phases() if self.binary else []

    @cached_property
    def grey_fields(self) -> list[GreyField]:
        """The `unknown_fields`, with the invariant points that cannot be placed within them."""
        if not self.binary:
            return []
        vague = (x for x in self.transitions if x.compositions and is_vague(x))
        hidden = [x for x in vague if not self.binary.is_determined(x)]
        return hide_points(self.binary.extrapolation.find_grey_fields(), hidden)

    @property
    def placed_transitions(self) -> list[Transition]:
        """The `transitions` that tables show: all but those that a grey field hides."""
        hidden = [point for field in self.grey_fields for point in field.hidden]
        return [point for point in self.transitions if point not in hidden]

    @cached_property
    def unknown_fields(self) -> list[UnknownField]:
        """See `Diagram.unknown_fields`."""
        return [field.publish() for field in self.grey_fields]

    @property
    def range_notes(self) -> list[Problem]:
        """Sentences on the melting or ordering that the temperatures of a T–x diagram cut off."""
        cut = self.binary.find_cut_ends() if self.binary else {}
        low_K = self.domain.temperatures_K[0]
        advice = "temperatures_K in the same folder keeps what has run"
        notes = [
            Problem(
                f"{x.phase} is nearest to the hull at {low_K:g} K, and may order below the range",
                f"a lower {advice}",
            )
            for x in self.metastable_phases
            if x.temperature_K == low_K
            and isinstance(self.phase(x.phase).analytic.antisites, Minimum)
        ]
        return notes + [
            Problem(
                f"{name} is still stable at {self.domain.temperatures_K[end]:g} K, so that "
                f"invariant points may lie {('below', 'above')[end]} the range",
                f"a wider {advice}",
            )
            for end, name in cut.items()
        ]

    def tie_lines(self, temperature_K: float) -> list[TieLine]:
        """Return the pairs of phases of a T–x diagram that are in equilibrium at a temperature."""
        low_K, high_K = self.domain.temperatures_K
        kelvin = float(temperature_K)
        if not low_K <= kelvin <= high_K:
            raise QuorumError(f"temperature_K: got {kelvin:g}, expected {low_K:g} to {high_K:g}")
        if kelvin not in self._tie_lines:
            lines = self.binary.find_tie_lines(kelvin) if self.binary else []
            if self.reference:
                lines = [*map(self._corrected.judge_tie_line, lines)]
            if not self._is_rough:
                lines = [*map(self._judge_tie_line, lines)]
            self._tie_lines[kelvin] = lines
        return [*self._tie_lines[kelvin]]

    def name_transition(self, transition: Transition) -> str:
        """Return the title of a transition; that of a point on a P–T line has its state."""
        if not self.domain.is_plane:
            return transition.title
        if transition.axis == TEMPERATURE:
            return f"{transition.title} at {transition.pressure_GPa:.4g} GPa"
        return f"{transition.title} at {transition.temperature_K:.4g} K"

    # --- Free energies ----------------------------------------------------------------------------

    @property
    def phases(self) -> tuple[str, ...]:
        """Names of the phases that have a free energy."""
        return tuple(phase.name for phase in self.free_energies)

    @property
    def linked_members(self) -> list[int]:
        """The members that have run by themselves, with success in each phase that was tried."""
        links = [(x.name, y) for x in self.free_energies if x.distances for y in x.distances.links]
        tried = {(name, link.member) for name, link in links}
        sound = {(name, link.member) for name, link in links if not link.fault}
        return sorted({member for _, member in sound} - {member for _, member in tried - sound})

    @property
    def hosts(self) -> dict[str, str]:
        """The phase that includes each solution which has no free energy of its own."""
        pairs = ((alias, x.name) for x in self.free_energies for alias, _ in x.aliases)
        return {alias: host for alias, host in pairs if alias != host}

    def phase(self, name: str) -> FreeEnergy:
        """Return the corrected free energy of a phase."""
        names = self.phases
        name = self.hosts.get(name, name)
        if name not in names:
            advice = nearest(name, names) if names else "none has one yet: run `quorum phases`"
            raise QuorumError(f'phase: "{name}" has no free energy; {advice}')
        return self.free_energies[names.index(name)]

    def free_energy(
        self, phase: str, temperature_K: Any, pressure_GPa: Any = None, fraction: Any = None
    ) -> Result:
        """See `Diagram.free_energy`."""
        states = self._check_states(phase, temperature_K, pressure_GPa, fraction)
        energy = LinearCombination.at(self.phase(phase), states)
        return self._make_result(energy, states, f"G of {phase}")

    def difference(
        self,
        first: str,
        second: str,
        temperature_K: Any,
        pressure_GPa: Any = None,
        fraction: Any = None,
    ) -> Result:
        """See `Diagram.difference`."""
        states = self._check_states(first, temperature_K, pressure_GPa, fraction)
        others = self._check_states(second, temperature_K, pressure_GPa, fraction)
        if not np.array_equal(states, others):
            raise QuorumError(f"{first} and {second} differ in composition; expected the same")
        gap = LinearCombination.between(self.phase(first), self.phase(second), states)
        return self._make_result(gap, states, f"G of {second} − {first}")

    @property
    def vacancy_energies(self) -> Mapping[str, VacancyEnergy]:
        """The vacancies by the name of their crystal; none after a correction to DFT."""
        return {} if self.reference or self.computed is not self else self._data.vacancies

    def vacancy(self, phase: str, temperature_K: Any, pressure_GPa: Any = None) -> Result:
        """See `Diagram.vacancy`."""
        if self.phase(phase).name not in self.vacancy_energies:
            advice = "give it vacancy = true, and run `quorum phases`"
            if self.reference:
                advice = "only the diagram of a model can have one"
            raise QuorumError(f"{phase}: has no vacancy; {advice}")
        states = self._check_states(phase, temperature_K, pressure_GPa, None)
        return self.vacancy_energies[phase].make_result(states, self.origin)

    def _check_states(self, phase: str, kelvin: Any, pressure_GPa: Any, fraction: Any) -> Array:
        """Return the states that a user has asked for; raises `QuorumError` beyond the ranges."""
        given = {"temperature_K": kelvin, "pressure_GPa": pressure_GPa, "fraction": fraction}
        for key, value in given.items():
            if isinstance(value, str | Result):
                advice = "give a plain number, and of a result its mean"
                raise QuorumError(f"{key}: got {type(value).__name__}, expected numbers; {advice}")
        values = []
        # an ordered phase is run on both sides of its stoichiometry, also beyond its fractions
        known = np.r_[self.phase(phase).fractions, self.phase(phase).held_states[:, FRACTION]]
        for key, value, (low, high) in (
            ("pressure_GPa", pressure_GPa, self.domain.pressures_GPa),
            ("fraction", fraction, (known.min(), known.max())),
        ):
            value = low if value is None and low == high else value
            if value is None or not low - 1e-9 <= np.min(value) <= np.max(value) <= high + 1e-9:
                expected = f"{low:g}" if low == high else f"{low:g} to {high:g}"
                raise QuorumError(f"{key}: got {value}, expected {expected} for {phase}")
            values.append(value)
        if not np.min(kelvin) > 0:
            raise QuorumError(f"temperature_K: got {kelvin}, expected positive numbers")
        return make_states(kelvin, *values)

    def _make_result(self, per_atom: LinearCombination, states: Array, name: str) -> Result:
        size = self.domain.atoms_per_unit
        origin = replace(self.origin, name=name, unit="eV/molecule" if size > 1 else "eV")
        energy = per_atom.times(size)
        return energy.make_result(origin, energy.value.reshape(states.shape[:-1]))
