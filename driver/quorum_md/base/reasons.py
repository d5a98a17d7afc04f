"""Reasons against a result, as data. Code decides by the kind of a reason, never by its text."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from enum import StrEnum, auto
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


class Reason(Problem):
    """A sentence against a result. Its `level` is the verdict that it gives by itself."""

    kind: Kind
    level: str
    shortfall: float  # of a run that is too short: larger the more steps it needs
    phase: str = ""  # of a diagram: the name of the phase that it is about, if there is one
    state: tuple[float, ...] = ()  # T, P and x of that phase, if it is about one state

    def __new__(
        cls, kind: Kind, fact: str, advice: str = "", level: str = "doubtful", shortfall: float = 1
    ) -> Self:
        self = super().__new__(cls, fact, advice)
        self.kind, self.level, self.shortfall = kind, level, shortfall
        return self

    def __getnewargs__(self) -> tuple[Any, ...]:
        return self.kind, self.fact, self.advice, self.level

    def about(self, subject: str) -> Reason:
        """The same reason, whose fact begins with the file, phase or result that it is about."""
        return self.but(fact=f"{subject}: {self.fact}") if subject else self

    def but(self, **parts: str) -> Reason:
        """A reason of the same kind with another `fact`, `advice` or `level`."""
        own = {"fact": self.fact, "advice": self.advice, "level": self.level}
        other = Reason(self.kind, **own | parts, shortfall=self.shortfall)
        other.phase = self.phase
        other.state = self.state
        return other

    def locate(self, phase: str, state: Iterable[float] = ()) -> Reason:
        """Return the same sentence, with the phase and the state that it is about as data."""
        other = self.but()
        other.phase = phase
        other.state = tuple(map(float, state))
        return other


Sentences = tuple[str, ...]  # of subclasses of str, such as `Reason` and `Detail`
_TEXT_FIELDS = ("reasons", "notes", "doubts", "fault", "undefined")


class PlainText(Restorable):
    """Base of a public dataclass whose sentences have the exact type `str`, as h5py and YAML need.

    Its `_TEXT_FIELDS` accept a `Reason`, `Problem` or `Detail`, and keep only the text. Read them
    with `full_reasons` or `full_sentences` to decide by a kind, or to pass them to another object.

    The dataclass declares ``_sentences: InitVar[Sentences] = field(default=(), kw_only=True)``.
    `dataclasses.replace` passes such an argument on, whereas `asdict`, `repr` and `==` omit it.
    """

    def __post_init__(self, _sentences: Sentences = ()) -> None:
        vars(self)["_sentences"] = _sentences
        self.make_plain()

    def __setstate__(self, state: dict[str, Any]) -> None:
        super().__setstate__(state)
        self.make_plain()  # pickles of 0.3.0 have the full sentences in the fields

    def derive_fields(self) -> None:
        self.__post_init__(vars(self).get("_sentences", ()))

    def make_plain(self) -> None:
        """Move the full sentences out of the fields; needed again after a change in place."""
        state = vars(self)
        kept = []
        for name in filter(state.get, _TEXT_FIELDS):
            given = state[name]
            sentences = full_sentences(self, [given] if isinstance(given, str) else given)
            kept += [x for x in sentences if type(x) is not str]
            state[name] = str(given) if isinstance(given, str) else type(given)(map(str, given))
        state["_sentences"] = tuple(kept)


class WithReasons(PlainText):
    """Base of a public dataclass with the field `reasons`."""

    if TYPE_CHECKING:

        @property
        def reasons(self) -> list[str]: ...

    @property
    def reason_kinds(self) -> list[str]:
        """The kind of each of the `reasons`, as in JSON."""
        return [reason.kind.value for reason in self.reason_details]

    @property
    def reason_details(self) -> list[Reason]:
        """The `reasons`, each with the attributes `kind`, `level`, `fact` and `advice`."""
        return [as_reason(x, getattr(self, "verdict", "doubtful")) for x in full_reasons(self)]


def full_sentences(owner: PlainText, texts: Iterable[str]) -> list[str]:
    """Texts from a field of an object, each as the `Reason`, `Problem` or `Detail` that it was."""
    known = {sentence: sentence for sentence in getattr(owner, "_sentences", ())}
    return [x if type(x) is not str else known.get(x, x) for x in texts]


def full_reasons(result: WithReasons) -> list[str]:
    """The reasons of a result with their kinds. A sentence from a user's program stays plain."""
    return full_sentences(result, result.reasons)


def problem_in(source: str | BaseException) -> Problem:
    """The parts of a message or of an exception's. A plain message is all fact."""
    message = source if isinstance(source, str) else next(iter(source.args), "")
    return message if isinstance(message, Problem) else Problem(str(source))


def as_reason(text: str, level: str = "doubtful") -> Reason:
    """A reason as it is. A plain sentence, which a user's program may give, gets this level."""
    return text if isinstance(text, Reason) else Reason(Kind.OTHER, text, level=level)


def kind_of(reason: str) -> Kind:
    """The kind of a reason; `Kind.OTHER` for any other text."""
    return as_reason(reason).kind


def without_advice(reasons: Iterable[str]) -> list[str]:
    """The same reasons for a command that acts by itself."""
    return [as_reason(reason).but(advice="") for reason in reasons]


def verdict_of(reasons: Iterable[str], at_least: str = "ok") -> str:
    """The most severe level among some reasons and a verdict."""
    return max([at_least, *(as_reason(x).level for x in reasons)], key=VERDICTS.index)


def doubted(result: T, *reasons: str) -> T:
    """A result with further reasons before its own, and with the verdict that they give."""
    own: Any = result
    further = full_sentences(own, reasons)
    every = [*dict.fromkeys([*further, *own.reasons])]
    return replace(own, verdict=verdict_of(further, own.verdict), reasons=every)


def overruled(result: T, reason: str) -> T:
    """A result that is invalid for one reason, beside which its own would mislead."""
    own: Any = result
    return replace(own, verdict="invalid", reasons=[reason])


def reasons_for_json(reasons: Iterable[str]) -> dict[str, list[str]]:
    """The keys of JSON that hold the reasons of a result."""
    texts = [*reasons]
    return {"reasons": [*map(str, texts)], "reason_kinds": [kind_of(text).value for text in texts]}
