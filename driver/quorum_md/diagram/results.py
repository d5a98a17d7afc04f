"""The results of a diagram, as users get them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import numpy as np

from ..averages.result import PlainResult
from ..averages.result_rows import rounded
from ..base.arrays import Array
from ..base.reasons import take_sentences
from ..migrations.pickles import Restorable
from ..units import BOLTZMANN_EV_K, EV_A3_GPA
from .combination import LinearCombination
from .correction import MEASURED
from .reference import SINGLE_POINTS
from .surface import PRESSURE, TEMPERATURE

ORDERING = "ordering"  # the reaction of a continuous transition, whose kind is "critical"
_EXACT_K = 0.05  # in an anchored diagram, only a target has a smaller error


@take_sentences
@dataclass(frozen=True, eq=False, repr=False)
class Transition(PlainResult):
    """The temperature at which phases are in equilibrium; on a flat line, the pressure.

    `mean` is that of the driving potential. If some members have no transition in the range, the
    values of all are their free energies at `mean`, divided by the slope.

    After a correction to DFT, `sampling_error` is the whole error. It includes the measured error
    of that correction, which takes the place of `model_error`.

    Attributes:
        kind: "transition" of one phase into another; in a T–x diagram also "eutectic",
            "peritectic", "monotectic", "three phases", "congruent" or "critical".
        phases: names of the phases; of two, that of the lower temperature or pressure first.
        temperature_K, pressure_GPa: the state.
        fractions: x of each phase; empty without a composition axis.
        compositions: the same as results, with their errors.
        entropy_k, volume_A3: rise per atom, or per molecule, with the temperature; if `mean` is a
            pressure, with that; the volume needs a range of pressures, else it is NaN.
        error_budget: the parts of `sampling_error` by their source; they add in squares.
        size_error, timestep_error: the parts of `sampling_error` that are due to the finite box
            and to the time step. Further steps lower neither.
        n_crossing: number of members that have this transition within the range, or by their own
            runs. Without such runs, `members` are their own transitions only if all have one.
        is_stable: no other phase is lower there.
        is_t0: a phase is an alloy of one composition. Then this is T₀, at which both have the same
            G; in equilibrium their compositions differ, and the transition spans a range.
        of_model: the same transition before a correction to DFT, with its model error; else None.
        reaction: the name of an invariant reaction. It equals `kind`, but tells "three phases"
            apart: "eutectoid", "monotectoid", "peritectoid", "syntectic" or "metatectic".
            A critical point at which a crystal orders continuously has "ordering".
        reactants, products: the places in `phases` of those that vanish and that form on cooling;
            empty for a critical point and without a composition axis.
        is_extrapolated: it is found only if a phase is extrapolated beyond its sampled states.
        labels: the names of the `phases` at their states. They differ only for a phase that has
            taken in another solution on its lattice, as B2 does with disordered bcc.
    """

    kind: str
    phases: tuple[str, ...]
    temperature_K: float
    pressure_GPa: float
    fractions: tuple[float, ...]
    entropy_k: float
    volume_A3: float
    size_error: float
    timestep_error: float
    n_crossing: int
    is_stable: bool
    balance: LinearCombination  # the response of `mean`
    is_t0: bool = False
    compositions: tuple[PlainResult, ...] = ()
    error_budget: Mapping[str, float] = field(default_factory=dict)
    of_model: Transition | None = None
    composition_responses: tuple[LinearCombination, ...] = ()
    reaction: str = "transition"
    reactants: tuple[int, ...] = ()
    products: tuple[int, ...] = ()
    is_extrapolated: bool = False
    labels: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        super().__post_init__()
        object.__setattr__(self, "labels", self.labels or self.phases)

    @property
    def equation(self) -> str:
        """The reaction on cooling, such as "melt + fcc → bcc"; "" if it has no `reactants`."""
        return self.format_equation(self.labels)

    def format_equation(self, labels: Sequence[str]) -> str:
        """Return the `equation` with a label for each of the `phases`."""
        sides = (" + ".join(labels[k] for k in side) for side in (self.reactants, self.products))
        return " → ".join(sides) if self.reactants else ""

    @property
    def slope_K_GPa(self) -> float:
        """dT/dP of the line, by Clausius and Clapeyron."""
        return self.volume_A3 / EV_A3_GPA / (self.entropy_k * BOLTZMANN_EV_K or float("nan"))

    @property
    def title(self) -> str:
        """Its name in tables, such as "fcc → melt"."""
        if self.reaction == ORDERING:
            return f"ordering of {self.phases[0]} at x = {self.fractions[0]:.3g}"
        if self.kind not in ("transition", "congruent"):
            pairs = zip(self.labels, self.fractions, strict=True)
            return f"{self.kind}: {', '.join(f'{name} {x:.3f}' for name, x in pairs)}"
        title = " → ".join(self.labels)
        if self.is_t0:
            title = f"T₀ of {title}"
        if self.fractions:
            title += f" at x = {self.fractions[0]:.3g}"
        return title if self.is_stable else f"{title} (metastable)"

    @property
    def is_target(self) -> bool:
        """True if anchoring has fixed its temperature, so that its error is only rounding."""
        is_anchored = any(x.name == MEASURED for x in self.balance.parts[0][0].corrections)
        return is_anchored and self.sampling_error < _EXACT_K

    @property
    def axis(self) -> int:
        """The axis of the state that `mean` belongs to."""
        return TEMPERATURE if self.unit == "K" else PRESSURE

    @property
    def state(self) -> Array:
        """(3,) the state of its first phase."""
        return np.array([self.temperature_K, self.pressure_GPa, (*self.fractions, 0.0)[0]])

    def numbers(self) -> dict[str, Any]:
        keys = "kind phases temperature_K pressure_GPa fractions entropy_k volume_A3 slope_K_GPa"
        keys += " size_error timestep_error n_crossing is_stable is_t0 error_budget"
        keys += " reaction equation reactants products is_extrapolated labels"
        compositions = {"compositions": [result.numbers() for result in self.compositions]}
        return super().numbers() | {key: getattr(self, key) for key in keys.split()} | compositions

    def with_errors(self) -> str:
        if self.is_target:
            return f"{self.mean:.1f} {self.unit} (target)"
        if SINGLE_POINTS not in self.error_budget:
            return super().with_errors()
        value, error, _ = rounded(self.mean, self.sampling_error, np.nan, 0.0)
        text = f"{value} ± {error} {self.unit}"
        if self.of_model is None:
            return text
        return f"{text} (uncorrected: {self.of_model.with_errors()})"

    def __repr__(self) -> str:
        return f"<Transition {self.title}: {self}>"


@dataclass(frozen=True)
class TriplePoint(Restorable):
    """The state at which three phases are in equilibrium.

    Attributes:
        phases: their names.
        temperature, pressure: results in K and GPa; those of the members to first order.
    """

    phases: tuple[str, ...]
    temperature: PlainResult
    pressure: PlainResult
    responses: Sequence[LinearCombination] = field(repr=False)

    def numbers(self) -> dict[str, Any]:
        """The point for JSON."""
        results = {"temperature": self.temperature.numbers(), "pressure": self.pressure.numbers()}
        return {"phases": self.phases, **results}


@dataclass(frozen=True)
class TieLine(Restorable):
    """Two phases that are in equilibrium at a temperature.

    Attributes:
        temperature_K: that temperature.
        phases: their names, with rising x; the same twice for a miscibility gap.
        fractions: x of each, as results.
        labels: see `Transition`.
    """

    temperature_K: float
    phases: tuple[str, str]
    fractions: tuple[PlainResult, PlainResult]
    responses: tuple[LinearCombination, ...] = field(repr=False)
    labels: tuple[str, ...] = ()

    def __post_init__(self) -> None:
        object.__setattr__(self, "labels", self.labels or self.phases)

    def numbers(self) -> dict[str, Any]:
        """The tie line for JSON."""
        fractions = [result.numbers() for result in self.fractions]
        names = {"phases": self.phases, "labels": self.labels}
        return {"temperature_K": self.temperature_K, **names, "fractions": fractions}


@dataclass(frozen=True)
class MetastablePhase(Restorable):
    """A phase that is stable nowhere in a T–x diagram.

    Attributes:
        phase: its name.
        temperature_K, fraction: the sampled state at which it is nearest to the convex hull.
        distance: its G above the hull there, in eV per atom; doubtful within two standard errors.
    """

    phase: str
    temperature_K: float
    fraction: float
    distance: PlainResult
    response: LinearCombination = field(repr=False)

    def numbers(self) -> dict[str, Any]:
        """The phase for JSON."""
        state = {"temperature_K": self.temperature_K, "fraction": self.fraction}
        return {"phase": self.phase, **state, "distance": self.distance.numbers()}


@dataclass(frozen=True)
class UnknownField(Restorable):
    """A connected part of a T–x diagram whose stable phases are not known. Figures show it grey.

    Attributes:
        temperatures_K, fractions: its least and largest T and x.
        phases: names of those that would be stable there, beyond their sampled states.
        sentence: says this, with a remedy.
    """

    temperatures_K: tuple[float, float]
    fractions: tuple[float, float]
    phases: tuple[str, ...]
    sentence: str

    def numbers(self) -> dict[str, Any]:
        """The field for JSON."""
        return dict(vars(self))


@dataclass(frozen=True)
class MeltingRange(Restorable):
    """The temperatures between which an alloy is partly molten, and how its elements divide.

    Attributes:
        phases: names of the crystal and of the melt.
        elements: in the order of the partition coefficients.
        solidus, liquidus: results in K; NaN and invalid for an end that is not found.
        partition_at_solidus, partition_at_liquidus: for each element, its fraction in the crystal
            over that in the melt. At the liquidus the melt has the composition of the alloy.
            `part("Ni")` gives that of one element.
    """

    phases: tuple[str, str]
    elements: tuple[str, ...]
    solidus: PlainResult
    liquidus: PlainResult
    partition_at_solidus: PlainResult
    partition_at_liquidus: PlainResult

    def numbers(self) -> dict[str, Any]:
        """The range for JSON."""
        return {key: x if isinstance(x, tuple) else x.numbers() for key, x in vars(self).items()}


@dataclass(frozen=True)
class Comparison(Restorable):
    """A quantity as computed, as anchored to measured values, and as measured.

    Attributes:
        name, unit: such as "latent heat of Al" and "kJ/mol".
        computed, anchored: results; None where there is no such diagram, or it lacks the point.
        measured: NaN if it is not known.
        source: of the measured value.
        is_target: the anchored diagram was adjusted to it, so that their agreement shows nothing.
    """

    name: str
    unit: str
    computed: PlainResult | None
    anchored: PlainResult | None
    measured: float
    source: str
    is_target: bool

    def numbers(self) -> dict[str, Any]:
        """The comparison for JSON."""
        pairs = vars(self).items()
        return {k: PlainResult.numbers(x) if isinstance(x, PlainResult) else x for k, x in pairs}
