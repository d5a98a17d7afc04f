"""Reasons against a result, as data. Code decides by the kind of a reason, never by its text."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from functools import wraps
from inspect import signature
from typing import TYPE_CHECKING, Any, Self, TypeVar

from ..migrations.pickles import Restorable

T = TypeVar("T")
VERDICTS = ("ok", "doubtful", "invalid")


class Kind(StrEnum):
    """The kinds of reasons. Their values are in JSON, and docs/reference/reasons.md has each."""

    # sampling
    SHORT_RUN = auto()
    SLOW_DIFFUSION = auto()
    FEW_SWAPS = auto()
    UNCOUNTED_SWAPS = auto()
    DRIFT = auto()
    BAD_START = auto()
    ONE_FRAME = auto()
    RUNS_DISAGREE = auto()
    FEW_WEIGHTED_FRAMES = auto()
    RARE_FRAMES = auto()
    NONLINEAR_FORMULA = auto()
    FLUCTUATIONS_DISAGREE = auto()
    FINITE_SIZE = auto()
    # the members of a committee
    HIGHER_ORDERS = auto()
    UNRESOLVED_ORDER = auto()
    FAR_MEMBERS = auto()
    FEW_EFFECTIVE_SAMPLES = auto()
    CONSTANT_GAPS = auto()
    MEMBERS_OUT_OF_RANGE = auto()
    MEMBERS_BY_COVARIANCE = auto()
    MEMBERS_MISS_DFT = auto()
    NO_REWEIGHTING = auto()
    MEMBER_RUNS = auto()
    # the model
    OUTSIDE_DATA = auto()
    BRIEFLY_OUTSIDE_DATA = auto()
    OTHER_POTENTIAL = auto()
    # the set-up of a run
    WRONG_ENSEMBLE = auto()
    UNSUPPORTED = auto()
    DISTURBED_DYNAMICS = auto()
    CHANGING_BIAS = auto()
    OTHER_BIAS = auto()
    RUNNING_AVERAGE = auto()
    WRONG_SYMMETRY = auto()
    DIPOLE_JUMP = auto()
    TURNING_DIPOLE = auto()
    WRONG_POSITIONS = auto()
    WRONG_BOUNDARY = auto()
    CONDUCTOR = auto()
    WRONG_CURRENT = auto()
    UNEQUAL_REPLICAS = auto()
    # changes of a phase
    MELTS = auto()
    TRANSFORMS = auto()
    LEAVES_SITES = auto()
    FREEZES = auto()
    DOES_NOT_FLOW = auto()
    DOES_NOT_MELT = auto()
    BOILS = auto()
    COLLAPSES = auto()
    BREAKS_MOLECULE = auto()
    ORDERS = auto()
    DISORDERS = auto()
    NO_SWAPS = auto()
    STICKS = auto()
    RUN_FAILS = auto()
    # free energies and transitions
    EXTRAPOLATED = auto()
    OPEN_CYCLE = auto()
    UNEVEN_STATES = auto()
    IRREVERSIBLE = auto()
    STRAINED = auto()
    ONE_ARRANGEMENT = auto()
    HOMOGENEITY_RANGE = auto()
    POINT_DEFECTS = auto()
    UNRESOLVED_CROSSING = auto()
    NO_TRANSITION = auto()
    UNRESOLVED_TRANSITION = auto()
    SEVERAL_TRANSITIONS = auto()
    DISTANT_STATES = auto()
    FEW_PASSES = auto()
    HYSTERESIS = auto()
    REFUSED_RUN = auto()
    WALL = auto()
    UNBOUND_VACANCY = auto()
    QUANTUM_ORDERS = auto()
    NOT_RUN = auto()
    UNFINISHED_RUN = auto()
    MISSING_PHASE = auto()
    ANCHORED = auto()
    POOR_SURROGATE = auto()
    # verification by DFT
    FEW_SINGLE_POINTS = auto()
    BIASED_FRAMES = auto()
    FAR_FROM_DFT = auto()
    UNVISITED_ORDER = auto()
    UNTESTED_ORDER = auto()
    FAILED_SINGLE_POINTS = auto()
    MIXED_SETTINGS = auto()
    ELECTRONIC_TEMPERATURE = auto()
    K_POINTS = auto()
    MAGNETIC_DISORDER = auto()
    INCOMPLETE_SEARCH = auto()
    # magnons
    UNSTABLE_ORDER = auto()
    UNSTABLE_MEMBERS = auto()
    AMBIGUOUS_ORDER = auto()
    UNCONVERGED_SUM = auto()
    # others
    OTHER = auto()


# Kinds that concern only the members of a committee, and not the run or its mean.
OF_MEMBERS = frozenset(
    {
        Kind.HIGHER_ORDERS,
        Kind.UNRESOLVED_ORDER,
        Kind.FAR_MEMBERS,
        Kind.FEW_EFFECTIVE_SAMPLES,
        Kind.CONSTANT_GAPS,
        Kind.MEMBERS_OUT_OF_RANGE,
        Kind.MEMBERS_BY_COVARIANCE,
        Kind.MEMBERS_MISS_DFT,
        Kind.MEMBER_RUNS,
        Kind.NO_REWEIGHTING,
    }
)
# Kinds that concern the reference method, so that no further fit answers them.
OF_REFERENCE = frozenset(
    {Kind.ELECTRONIC_TEMPERATURE, Kind.K_POINTS, Kind.MAGNETIC_DISORDER, Kind.INCOMPLETE_SEARCH}
)
CURED_BY_LENGTH = frozenset(
    {
        Kind.SHORT_RUN,
        Kind.SLOW_DIFFUSION,
        Kind.FEW_SWAPS,
        Kind.DRIFT,
        Kind.ONE_FRAME,
        Kind.RUNS_DISAGREE,
        Kind.NONLINEAR_FORMULA,
        Kind.FLUCTUATIONS_DISAGREE,
        Kind.UNRESOLVED_ORDER,
        Kind.FEW_EFFECTIVE_SAMPLES,
    }
)


class Detail(str):
    """A note that changes nothing for the reader of a table. JSON and --verbose have it."""


class Problem(str):
    """The sentence "subject: fact; advice", whose parts a caller can use by themselves.

    It is the message of a `QuorumError` that another command reports in its own words.
    """

    fact: str
    advice: str
    subject: str  # the key, option or observable that the fact is about, or ""

    def __new__(cls, fact: str, advice: str = "", subject: str = "") -> Self:
        text = f"{fact}; {advice}" if advice else fact
        self = super().__new__(cls, f"{subject}: {text}" if subject else text)
        self.fact, self.advice, self.subject = str(fact), str(advice), subject
        return self

    def __getnewargs__(self) -> tuple[Any, ...]:  # for copies, and for other MPI ranks
        return self.fact, self.advice, self.subject

    def about(self, subject: str) -> Problem:
        """The same fact and advice with another subject."""
        return Problem(self.fact, self.advice, subject)


@dataclass(frozen=True, eq=False)
class Reason(Restorable):
    """One finding against a result. Two reasons are equal if their sentences are.

    Attributes:
        kind: what code decides by.
        fact, advice: the two parts of its sentence.
        level: the verdict that it gives by itself.
        shortfall: of a run that is too short; it is larger the more steps the run needs.
        phase: the phase of a diagram that it is about, if there is one.
        state: T in K, P in GPa and x of that phase, if it is about one state.
    """

    kind: Kind
    fact: str
    advice: str = ""
    level: str = "doubtful"
    shortfall: float = 1
    phase: str = ""
    state: tuple[float, ...] = ()

    def __post_init__(self) -> None:
        # a `Remedy` gets the words of the current command now, not when it is printed
        object.__setattr__(self, "advice", str(self.advice))

    def __str__(self) -> str:
        return f"{self.fact}; {self.advice}" if self.advice else self.fact

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Reason) and str(self) == str(other)

    def __hash__(self) -> int:
        return hash(str(self))

    def about(self, subject: str) -> Reason:
        """The same reason, whose fact begins with the file, phase or result that it is about."""
        return self.but(fact=f"{subject}: {self.fact}") if subject else self

    def but(self, **parts: Any) -> Reason:
        """A reason of the same kind with another `fact`, `advice` or `level`."""
        return replace(self, **parts)

    def locate(self, phase: str, state: Iterable[float] = ()) -> Reason:
        """Return the same sentence, with the phase and the state that it is about as data."""
        return replace(self, phase=phase, state=tuple(map(float, state)))


Sentence = str | Reason  # a remark for the user, which may have a kind


class WithReasons(Restorable):
    """Base of a dataclass with the field `reason_details`, from which its sentences follow."""

    if TYPE_CHECKING:

        @property
        def reason_details(self) -> list[Reason]: ...

    def __post_init__(self) -> None:
        level = getattr(self, "verdict", "doubtful")
        vars(self)["reason_details"] = [as_reason(x, level) for x in self.reason_details]

    @property
    def reasons(self) -> list[str]:
        """One plain sentence for each reason."""
        return [str(reason) for reason in self.reason_details]

    @property
    def reason_kinds(self) -> list[str]:
        """The kind of each of the `reasons`, as in JSON."""
        return [reason.kind.value for reason in self.reason_details]


def take_sentences(result_class: type[T]) -> type[T]:
    """Let users make a result with the argument `reasons`, a list of sentences of their own."""
    initialise = result_class.__init__

    @wraps(initialise)
    def initialise_with_sentences(self: T, *arguments: Any, **keywords: Any) -> None:
        if "reasons" in keywords:
            keywords["reason_details"] = keywords.pop("reasons")
        initialise(self, *arguments, **keywords)

    shown = signature(initialise)
    parameters = [
        x.replace(name="reasons", annotation="list[str]") if x.name == "reason_details" else x
        for x in shown.parameters.values()
    ]
    vars(initialise_with_sentences)["__signature__"] = shown.replace(parameters=parameters)
    result_class.__init__ = initialise_with_sentences  # type: ignore[method-assign,assignment]
    return result_class


def separate_details(result: Any) -> None:
    """Make the `notes` of a result plain `str`, and list each `Detail` among its `details`."""
    details = [str(note) for note in result.notes if isinstance(note, Detail)]
    vars(result)["details"] = (*result.details, *details)
    vars(result)["notes"] = type(result.notes)(map(str, result.notes))


def problem_in(source: Sentence | BaseException) -> Problem:
    """The parts of a message or of an exception's. A plain message is all fact."""
    message = next(iter(source.args), "") if isinstance(source, BaseException) else source
    if isinstance(message, Reason):
        return Problem(message.fact, message.advice)
    return message if isinstance(message, Problem) else Problem(str(source))


def as_reason(text: Sentence, level: str = "doubtful") -> Reason:
    """A reason as it is. A plain sentence, which a user's program may give, gets this level."""
    return text if isinstance(text, Reason) else Reason(Kind.OTHER, str(text), level=level)


def kind_of(message: object) -> Kind:
    """The kind of a reason; `Kind.OTHER` for anything else, such as None or a plain message."""
    return message.kind if isinstance(message, Reason) else Kind.OTHER


def without_advice(reasons: Iterable[Reason]) -> list[Reason]:
    """The same reasons for a command that acts by itself."""
    return [reason.but(advice="") for reason in reasons]


def verdict_of(reasons: Iterable[Reason], at_least: str = "ok") -> str:
    """The most severe level among some reasons and a verdict."""
    return max([at_least, *(reason.level for reason in reasons)], key=VERDICTS.index)


def doubted(result: T, *reasons: Reason) -> T:
    """A result with further reasons before its own, and with the verdict that they give."""
    own: Any = result
    every = [*dict.fromkeys([*reasons, *own.reason_details])]
    return replace(own, verdict=verdict_of(reasons, own.verdict), reason_details=every)


def overruled(result: T, reason: Reason) -> T:
    """A result that is invalid for one reason, beside which its own would mislead."""
    own: Any = result
    return replace(own, verdict="invalid", reason_details=[reason])


def reasons_for_json(reasons: Iterable[Reason]) -> dict[str, list[str]]:
    """The keys of JSON that hold the reasons of a result."""
    every = [*reasons]
    return {"reasons": [*map(str, every)], "reason_kinds": [x.kind.value for x in every]}
