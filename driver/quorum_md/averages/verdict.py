"""Verdicts on averages and their errors: "ok", "doubtful" or "invalid", with the reasons."""

from __future__ import annotations

import math
from dataclasses import dataclass

import numpy as np

from ..base.arrays import Array
from ..base.reasons import VERDICTS, Kind, Reason, verdict_of
from .ensemble import CLOSER

# second over first order of the cumulant expansion
SECOND_TO_FIRST_DOUBTFUL = 0.3
SECOND_TO_FIRST_INVALID = 1.0
ADDS_A_QUARTER = 0.75  # the same ratio, if it would add 25 % to the model error in quadrature
# independent effective samples of a member in direct reweighting
EFFECTIVE_DOUBTFUL = 50.0
EFFECTIVE_INVALID = 10.0
# Independent frames that are left by the weights of another temperature or of a bias. With fewer, a
# run lacks some of the rare frames with large weights, which decide about the average.
WEIGHTED_DOUBTFUL = 70.0
MOST_FRAMES = 0.7  # if weights leave this part of the frames, only the length of the run matters
NEARLY_ALL = 0.9  # the same for reweighting to members
# independent frames of a run
INDEPENDENT_DOUBTFUL = 20.0
INDEPENDENT_INVALID = 5.0
# runs of one state disagree if sampling alone would make them differ as much with less probability
DISAGREEMENT_CHANCE = 1e-2
DRIFT = 2.75  # largest change of an average from the start of a run to its end, in standard errors
_CHANCE_DRIFTS = 2.25, 3.25, 3.75  # see `allow_for_drift`
MOST_OF_ALL = 0.7  # largest part of a sum of squares that one frame may contribute
# If the noise of the members' differences is below this fraction of the sampling error, one frame
# may dominate it.
_HARMLESS_NOISE = 0.5
_OUTLIER_SHARE = (
    0.98  # a frame with this part of that noise is no chance event, however small the noise
)
AT_THE_START = 0.1  # part of a run in which a frame that contributes more is one of its start
_OWN_RUNS = "run each member alone in this state, and add these runs with --pool"
_MORE_DATA = "fit the committee to more data of this state"
WITH_RUNS = {  # advice on members that are trained separately; {} says which of them to run
    Kind.HIGHER_ORDERS: f"{{}}, or {_MORE_DATA}",
    Kind.UNRESOLVED_ORDER: "run longer, take a smaller box, or {}",
}
_CONSTANT_GAPS = Reason(
    Kind.CONSTANT_GAPS,
    "the members' energies differ only by constants, up to rounding, so that this run says nothing "
    "about their error",
    "see if the atoms are beyond the cutoff of the model, or the energies have too few digits",
)


@dataclass(frozen=True)
class Order:
    """A higher order of the cumulant expansion, rms over members and components."""

    name: str
    size: float  # without sampling noise
    noise: float  # its sampling noise


@dataclass(frozen=True)
class Heaviest:
    """The frame that contributes most to a sum of squares; in long runs, a block of frames."""

    share: float = 0.0  # its part of the sum
    place: float = 0.0  # its place in the run, from 0 to 1


@dataclass(frozen=True)
class Evidence:
    """Numbers on which a verdict rests, as root mean squares over an observable's components."""

    method: str
    n_frames: int
    weighted_frames: float  # number of frames with equal weights that would tell as much
    independent_frames: float  # number of independent frames that would have this sampling error
    inefficiency: float  # frames per independent frame, without regard to their weights
    effective_samples: Array  # (K,) effective samples, found or expected, whichever is smaller
    sigma_h: Array  # (K,) standard deviation of h = (V_i − V_ref)/kT
    first: float  # first-order difference between the members' averages
    higher: tuple[Order, ...]  # higher orders, as in `MemberAverages.higher`
    sampling: float  # sampling error of the average
    relaxations: float = np.inf  # number of slow relaxation times on which the error rests
    n_runs: int = 1  # uninterrupted series
    disagreement: float = 0.0  # χ² per degree of freedom between runs of one state
    drift: float = 0.0  # change from the start of the runs to their end, over its error
    average: Heaviest = Heaviest()  # frame that contributes most to the sampling error
    members: Heaviest = Heaviest()  # the same for the differences between the members' averages

    nonlinearity: float = np.inf  # below 1 if higher orders are small; see `distance`

    is_linear: bool = False  # see `Overlap`
    has_constant_gaps: bool = False  # nothing but such gaps could set the members' averages apart
    advice_on_weights: str = CLOSER
    noise: float = np.inf  # sampling noise of the differences between the members' averages
    # the second order on which `nonlinearity` rests; None unless the members' mean drove the run
    shared_order: float | None = None

    def ratio(self, order: Order) -> float:
        """Return the size of a higher order over that of the first; 0 if the first vanishes."""
        return order.size / self.first if self.first > 0 else 0.0


def judge(e: Evidence) -> tuple[str, list[Reason]]:
    """Return the verdict on an average ("ok", "doubtful" or "invalid") and the reasons for it."""
    reweighting = expansion(e) if e.method == "cumulant" else _judge_direct_reweighting(e)
    length = _judge_run_length(e)
    weights = _weights(e)
    one_frame = None if length or weights else _judge_dominant_frame(e, reweighting is not None)
    gaps = _CONSTANT_GAPS if e.has_constant_gaps else None
    if one_frame:  # it may cause all other doubts
        return _verdict(one_frame.but(level=reweighting.level) if reweighting else one_frame, gaps)
    return _verdict(_judge_disagreement(e) or length or _drift(e), weights, reweighting, gaps)


def judge_free_energy(e: Evidence, order: int) -> tuple[str, list[Reason]]:
    """Return the verdict on the free energies of the members, and the reasons for it.

    Args:
        e: evidence in units of kT. Here `first` is the spread of the free energies over the
            members, and `higher` has the largest term that the expansion leaves out.
        order: order of the cumulant expansion.
    """
    reweighting = (
        _judge_omitted_order(e, order)
        if e.method == "cumulant"
        else _judge_direct_reweighting(e, always=True)
    )
    return _verdict(_judge_run_length(e), _weights(e), reweighting)


def severity(verdict: str) -> int:
    """Return the rank of a verdict: 0 for "ok", 1 for "doubtful", 2 for "invalid"."""
    return VERDICTS.index(verdict)


def worst(*verdicts: str) -> str:
    """Return the most severe of some verdicts."""
    return max(verdicts, key=severity)


def _verdict(*doubts: Reason | None) -> tuple[str, list[Reason]]:
    """Return the most severe level among some reasons ("ok" if none), and the reasons as a list.

    Arguments that are None stand for tests that passed, and are left out.
    """
    reasons: list[Reason] = [doubt for doubt in doubts if doubt is not None]
    return verdict_of(reasons), reasons


def allow_for_slow_relaxations(independent: float, relaxations: float) -> tuple[float, float]:
    """Widen a sampling error that rests on few slow relaxations, instead of doubting the run.

    By chance, one in a hundred series seems to relax slowly. If a run has many independent frames,
    its error is therefore widened, by a factor of 2 at most.

    Args:
        independent: number of independent frames.
        relaxations: number of slow relaxation times in the run.

    Returns:
        The factor on the sampling error, and the number of relaxations that the verdict is to use.
    """
    is_few = INDEPENDENT_INVALID <= relaxations < INDEPENDENT_DOUBTFUL
    if not is_few or independent < EFFECTIVE_DOUBTFUL:
        return 1.0, relaxations
    return (INDEPENDENT_DOUBTFUL / relaxations) ** 0.5, INDEPENDENT_DOUBTFUL


def allow_for_drift(independent: float, drift: float) -> tuple[float, float]:
    """Count a drift that may be due to chance as sampling error, instead of doubting the run.

    By chance, one in a hundred and fifty series drifts beyond `DRIFT`. If a run has many
    independent frames, its error is therefore widened, unless the drift is too large for chance.

    Args:
        independent: number of independent frames.
        drift: change of the average from start to end, in standard errors.

    Returns:
        The fraction of the drift's bias that counts as sampling error, and the drift that the
        verdict is to use.
    """
    harmless, whole, most = _CHANCE_DRIFTS
    if independent < EFFECTIVE_DOUBTFUL or drift > most:
        return 0.0, drift
    return float(np.interp(drift, (harmless, whole), (0, 1))), min(drift, DRIFT)


def _judge_run_length(e: Evidence) -> Reason | None:
    """Return a reason if the run has fewer than 20 independent frames or slow relaxations.

    With fewer than 5, its level is "invalid". The result is None if the run is long enough.
    """
    independent = e.n_frames / e.inefficiency
    fewest = min(independent, e.relaxations)
    if fewest >= INDEPENDENT_DOUBTFUL:
        return None
    text = f"the {e.n_frames} frames hold only {independent:.1f} independent ones for this quantity"
    if independent >= INDEPENDENT_DOUBTFUL:
        text = f"the sampling error rests on only {fewest:.1f} slow relaxations"
    return Reason(
        Kind.SHORT_RUN,
        f"{text} (limit {INDEPENDENT_DOUBTFUL:.0f})",
        "run longer",
        level="invalid" if fewest < INDEPENDENT_INVALID else "doubtful",
        shortfall=INDEPENDENT_DOUBTFUL / max(fewest, 1.0),
    )


def _drift(e: Evidence) -> Reason | None:
    """Return a reason if the average drifts by more than `DRIFT` standard errors, else None."""
    if e.drift <= DRIFT:
        return None
    return Reason(
        Kind.DRIFT,
        f"it still drifts: from start to end it changes by {e.drift:.1f} times the error of this "
        "change",
        "discard more of the start, or run longer",
    )


def _judge_dominant_frame(e: Evidence, fails_to_reweight: bool) -> Reason | None:
    """Return a reason if one frame dominates the sampling error or the members' differences.

    The result is None if no frame does. The members' differences are tested only if they matter: if
    `fails_to_reweight` says that the reweighting is already in doubt, if their noise exceeds half
    the sampling error, or if one frame makes nearly all of it.
    """
    sums = [(e.average, "the sampling error")]
    # The differences are products of fluctuations, so one frame often makes most of their noise.
    matters = fails_to_reweight or e.noise > _HARMLESS_NOISE * e.sampling
    if matters or e.members.share > _OUTLIER_SHARE:
        sums.append((e.members, "what members differ by"))
    for frame, quantity in sums:
        if frame.share > MOST_OF_ALL:
            kind, advice = Kind.BAD_START, "discard more of the start"
            if frame.place > AT_THE_START:
                kind, advice = Kind.ONE_FRAME, "see if its structure is right, or run longer"
            return Reason(
                kind,
                f"one frame, after {100 * frame.place:.0f} % of the run, makes "
                f"{100 * frame.share:.0f} % of {quantity}",
                advice,
            )
    return None


def _judge_disagreement(e: Evidence) -> Reason | None:
    """Return a reason if runs of one state differ by more than their errors allow, else None."""
    from scipy.special import chdtrc

    freedom = e.n_runs - 1
    if not freedom or chdtrc(freedom, freedom * e.disagreement) > DISAGREEMENT_CHANCE:
        return None
    return Reason(
        Kind.RUNS_DISAGREE,
        f"the {e.n_runs} runs disagree: their averages scatter by {np.sqrt(e.disagreement):.1f} "
        "times their sampling errors",
        "discard more of the start, or run longer",
    )


def _weights(e: Evidence) -> Reason | None:
    # an observable that follows the weights has fewer independent frames than others
    """Return a reason if the weights of the frames leave too few independent frames, else None.

    These are the weights that undo a bias or lead to another state, not those of the members.
    """
    independent = min(e.weighted_frames / e.inefficiency, e.independent_frames)
    # if the weights leave most frames, the length of the run is judged, not the weights
    if independent >= WEIGHTED_DOUBTFUL or e.weighted_frames > MOST_FRAMES * e.n_frames:
        return None
    return Reason(
        Kind.FEW_WEIGHTED_FRAMES,
        f"the weights of the frames leave {independent:.1f} independent ones (limit "
        f"{WEIGHTED_DOUBTFUL:.0f})",
        e.advice_on_weights,
        level="invalid" if independent < EFFECTIVE_INVALID else "doubtful",
    )


def expansion(e: Evidence) -> Reason | None:
    """Return a reason if higher orders of the cumulant expansion are too large or unresolved."""
    spread = f"members disagree by up to {e.sigma_h.max():.2g} kT"
    least = float(e.effective_samples.min())
    # an order counts if it is above its noise, and large enough beside the sampling error
    significant = [
        order
        for order in e.higher
        if order.size > 2 * order.noise
        and (order.size > 0.5 * e.sampling or e.ratio(order) > SECOND_TO_FIRST_INVALID)
    ]
    largest = max(significant, key=lambda order: order.size, default=None)
    # Only the spread must hold: the value of a single linear member is no prediction, and members
    # share most of the second order of a uniform phase, unless the run refutes its estimate.
    shared = e.shared_order
    is_shared = shared is not None and all(x.size <= shared + 2 * x.noise for x in significant)
    is_harmless = e.is_linear or (e.nonlinearity < 1 and is_shared)
    limit = ADDS_A_QUARTER if is_harmless else SECOND_TO_FIRST_DOUBTFUL
    if largest and e.ratio(largest) > limit:
        is_invalid = e.ratio(largest) > SECOND_TO_FIRST_INVALID and not e.is_linear
        return Reason(
            Kind.HIGHER_ORDERS,
            f"cumulant expansion: the {largest.name} order is {100 * e.ratio(largest):.0f} % of "
            f"the first (limit {100 * limit:.0f} %), {spread}",
            _MORE_DATA if e.is_linear else WITH_RUNS[Kind.HIGHER_ORDERS].format(_OWN_RUNS),
            level="invalid" if is_invalid else "doubtful",
        )
    if e.nonlinearity < 1 or e.is_linear:
        return None
    for order in e.higher[:2]:  # the last, third order of all of h, is always noisy
        if order.noise > max(0.5 * e.first, e.sampling) and least < EFFECTIVE_DOUBTFUL:
            return Reason(
                Kind.UNRESOLVED_ORDER,
                f"cumulant expansion: the run does not show how large the {order.name} order is, "
                f"{spread}",
                WITH_RUNS[Kind.UNRESOLVED_ORDER].format(_OWN_RUNS),
            )
    return None


def _judge_direct_reweighting(e: Evidence, *, always: bool = False) -> Reason | None:
    """Return a reason if direct reweighting leaves a member too few effective samples, else None.

    If reweighting leaves nearly all frames, the shortage is left to the test of the run's length,
    and the result is None unless `always` is set.
    """
    samples = float(e.effective_samples.min())
    least = samples / e.inefficiency
    # if reweighting leaves nearly all frames, the length of the run is judged, not the members
    nearly_all = samples > NEARLY_ALL * min(e.n_frames, e.weighted_frames)
    if least >= EFFECTIVE_DOUBTFUL or (nearly_all and not always):
        return None
    level = "invalid" if least < EFFECTIVE_INVALID else "doubtful"
    left = f"only {math.floor(least)} independent frames" if least >= 2 else "a single frame"
    if len(e.sigma_h) == 1:  # a single potential, which did not drive the run
        return Reason(
            Kind.OTHER_POTENTIAL,
            f"this potential differs by {e.sigma_h[0]:.2g} kT from the one that drove the run, "
            f"so that {left} would carry its average (limit {EFFECTIVE_DOUBTFUL:.0f})",
            "run it by itself",
            level=level,
        )
    return Reason(
        Kind.FEW_EFFECTIVE_SAMPLES,
        f"direct reweighting: {left} would carry the average of one member (limit "
        f"{EFFECTIVE_DOUBTFUL:.0f}), as members disagree by up to {e.sigma_h.max():.2g} kT",
        "run longer, or take a smaller box",
        level=level,
    )


def _judge_omitted_order(e: Evidence, order: int) -> Reason | None:
    """Return a reason if the expansion of the free energies omits a significant term, else None.

    A term is significant if it exceeds 30 % of the spread over the members, the sampling error, and
    twice its own noise. `order` is the last order that was kept; it only selects the advice.
    """
    (omitted,) = e.higher
    ratio = e.ratio(omitted)
    if ratio <= SECOND_TO_FIRST_DOUBTFUL or omitted.size <= max(e.sampling, 2 * omitted.noise):
        return None
    second = "use order=2, " if order == 1 else ""
    return Reason(
        Kind.HIGHER_ORDERS,
        f"free energies: the omitted term of order {omitted.name} is {100 * ratio:.0f} % of the "
        f"spread over the members (limit {100 * SECOND_TO_FIRST_DOUBTFUL:.0f} %), members disagree "
        f"by up to {e.sigma_h.max():.2g} kT",
        f"{second}try direct reweighting, calibrate the committee or take a smaller system",
        level="invalid" if ratio > SECOND_TO_FIRST_INVALID else "doubtful",
    )
