"""Choose the crossing or the peak in a scan, and judge how well it is sampled."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

import numpy as np

from ...averages import positions
from ...averages.expansion import spread, upper_bound
from ...averages.positions import RESOLVED, Root, Shifts, Table, refined, shifts_of
from ...averages.result import added_model_errors
from ...averages.reweighting import Reweighted
from ...averages.verdict import DRIFT, INDEPENDENT_DOUBTFUL, Evidence, Order, expansion
from ...base.arrays import Array
from ...base.reasons import CURED_BY_LENGTH, Kind, Reason
from ...base.values import convert, match_name
from ...errors import QuorumError
from ...runs.curves import PooledCurve
from ...runs.overlaps import OverlapGraph
from .scan import LEAST_OVERLAP, Gap, Scan, tidy

# --------------------------------------------------------------------------------------------------
# Choose the crossing or the peak in a scan, and find what speaks against that choice.

_FLANK = 3.0  # errors by which a curve must fall on both sides of a peak, or pass a level
_SEEN = 3.0  # least resolution of a root that may be more than noise
_WORDS = {"peak": "peak", "dip": "dip", "steepest": "steepest change"}
_LISTED = 3  # most gaps and other transitions in a sentence


class Feature(NamedTuple):
    """The feature of a curve that marks the transition."""

    kind: str  # "peak", "dip", "steepest" or "crossing"
    level: float | None = None  # of a crossing

    @classmethod
    def of(cls, what: str | float) -> Feature:
        """The meaning of --locate."""
        if kind := match_name(str(what), _WORDS):
            return cls(kind)
        try:
            level = convert(float, what)
        except QuorumError:
            level = np.nan
        if not np.isfinite(level):
            raise QuorumError(
                f"--locate: got {what!r}, expected peak, dip, steepest, or the number that the "
                "observable crosses"
            )
        return cls("crossing", level)

    @property
    def words(self) -> str:
        """A noun for it."""
        return _WORDS.get(self.kind) or f"crossing of {self.level:g}"


@dataclass
class Finding:
    """The outcome of a search. Without a root, `x` and `error` may still bracket the transition."""

    scan: Scan
    stretch: int = 0
    root: Root | None = None
    x: float = np.nan
    error: float = np.nan
    reasons: list[Reason] = field(default_factory=list)
    next_states: list[float] = field(default_factory=list)

    def listed(self, places: Sequence[float]) -> str:
        """Temperatures or pressures as text."""
        return f"{', '.join(f'{x:g}' for x in places)} {self.scan.scanned.unit}"

    def near(self, x: float) -> float:
        """A round number near x."""
        return tidy([x], np.diff(self.scan.states).min())[0]

    def doubt(
        self, kind: Kind, fact: str, advice: str, at: Sequence[float] = (), level: str = "doubtful"
    ) -> None:
        """Add a reason. In its advice, {} stands for the states `at` which to run."""
        self.reasons.append(Reason(kind, fact, advice.format(self.listed(at)), level))
        self.next_states += at

    def states_around(self, x: float, half_width: float = 0.0) -> list[float]:
        """The sampled states within a window, and the next ones on both sides."""
        states = self.scan.states
        first, last = np.searchsorted(states, [x - half_width, x + half_width])
        return [*map(float, states[max(first - 1, 0) : last + 1])]


def search(scan: Scan, tables: Sequence[Table], feature: Feature) -> Finding:
    """Look for a feature on the curves of all stretches of a scan."""
    found = Finding(scan)
    if feature.level is None:
        _extremum(found, tables, feature)
    else:
        _crossing(found, tables, feature.level)
    if root := found.root:
        found.x, found.error = root.x, root.sampling_error
    return found


def _crossing(found: Finding, tables: Sequence[Table], level: float) -> None:
    scan = found.scan
    roots = [(k, root) for k, table in enumerate(tables) for root in table.crossings(level)]
    ends = [(a.values[-1], b.values[0]) for a, b in zip(tables, tables[1:], strict=False)]
    jumps = {
        gap: gap.low + (gap.high - gap.low) * (level - before) / (after - before)
        for gap, (before, after) in zip(scan.gaps, ends, strict=True)
        if (before > level) != (after > level)
    }
    places = sorted([*(root.x for _, root in roots), *jumps.values()])
    sigmas = np.concatenate([x.significance(x.factors(x.curve.states), level) for x in tables])
    if not places:
        values = np.concatenate([table.values for table in tables])
        is_above = abs(values[-1] - level) < abs(values[0] - level)
        fact = f"it stays between {values.min():.6g} and {values.max():.6g} in {_range(found)}"
        advice = "choose a level between these, or run also at {}"
        found.doubt(Kind.NO_TRANSITION, fact, advice, scan.beyond(is_above), "invalid")
        return
    if not roots:
        gap, found.x = next(iter(jumps.items()))
        found.error = (gap.high - gap.low) / 2
        _doubt_of_gaps(found, [gap], "it is only known to lie", "invalid")
    else:
        found.stretch, root = max(roots, key=lambda pair: pair[1].resolution)
        found.root = root = refined(tables[found.stretch].curve, root)
        if root.resolution < RESOLVED:
            _doubt_of_noise(found, root, "its slope")
        for is_above in (False, True):
            side = sigmas[(scan.states > root.x) == is_above] * np.sign(root.slope)
            if not np.any(side * (1 if is_above else -1) > _FLANK):
                fact = f"no state {'above' if is_above else 'below'} it is clearly past the level"
                advice = "run also at {}, or choose a level nearer to the middle of the change"
                found.doubt(Kind.UNRESOLVED_TRANSITION, fact, advice, scan.beyond(is_above))
    if len(places) > 1:
        listed = found.listed([*dict.fromkeys(map(found.near, places))])
        fact = f"the level is crossed {len(places)} times, near {listed}"
        found.doubt(Kind.SEVERAL_TRANSITIONS, fact, "choose one with --between, or run longer")


class _Peak(NamedTuple):
    """A maximum of a profile, which is the curve, minus the curve, or its slope."""

    stretch: int
    root: Root
    height: float
    flank: float  # errors by which the profile falls, on the side where it falls less
    higher: float | None  # the state at which it is clearly higher still, if there is one

    @property
    def is_clear(self) -> bool:
        return self.root.resolution >= RESOLVED and self.flank >= _FLANK


def _extremum(found: Finding, tables: Sequence[Table], feature: Feature) -> None:
    scan, order = found.scan, int(feature.kind == "steepest")
    sign = -1.0 if feature.kind == "dip" else 1.0
    if order and tables[-1].values[-1] < tables[0].values[0]:
        sign = -1.0
    peaks = [x for k, table in enumerate(tables) for x in _peaks(k, table, order, sign)]
    if not peaks:
        rows = [(table, sign * table.factors(table.curve.states, order)) for table in tables]
        heights = np.concatenate([x @ table.values - 2 * table.errors(x) for table, x in rows])
        _doubt_of_absence(found, feature, heights)
        return
    clear = [peak for peak in peaks if peak.is_clear]
    peak = max(clear or peaks, key=lambda x: x.height if clear else x.root.resolution)
    found.stretch, found.root = peak.stretch, refined(tables[peak.stretch].curve, peak.root)
    if not peak.is_clear:
        _doubt_of_noise(found, peak.root, "its curvature", peak.flank)
    if others := [found.near(x.root.x) for x in clear if x is not peak]:
        fact = f"there is another {feature.words} near {found.listed(sorted(others)[:_LISTED])}"
        found.doubt(Kind.SEVERAL_TRANSITIONS, fact, "choose one with --between")
    elif peak.higher is not None:
        word = {"peak": "higher", "dip": "lower", "steepest": "steeper"}[feature.kind]
        fact = f"the curve is {word} still at {found.listed([peak.higher])}"
        advice, states = "leave that state out with --between", tuple[float, ...]()
        if peak.higher in scan.states[[0, -1]]:
            advice, states = (
                f"{advice}, or run also at {{}}",
                scan.beyond(peak.higher > found.root.x),
            )
        found.doubt(Kind.SEVERAL_TRANSITIONS, fact, advice, states)
    if scan.gaps:
        _doubt_of_gaps(found, scan.gaps, f"another {feature.words} may hide", "doubtful")


def _peaks(stretch: int, table: Table, order: int, sign: float) -> list[_Peak]:
    """The maxima of a profile that may be more than noise, each in its best window."""
    roots = [root for root in table.extrema(order + 1, sign) if root.resolution >= _SEEN / 2]
    # the narrowest window that resolves a peak comes first, and then the best of the others
    roots.sort(key=lambda root: -min(root.resolution, RESOLVED))
    peaks: list[_Peak] = []
    for root in roots:
        if any(root.covers(x.root.x) or x.root.covers(root.x) for x in peaks):
            continue
        states, half_width = table.curve.states, root.condition.half_width
        others = np.append(states, [root.x - half_width, root.x + half_width])
        top = sign * table.factors(root.x, order)
        falls = table.significance(top - sign * table.factors(others, order))
        flank = min(falls[others < root.x].max(), falls[others > root.x].max())
        least = int(falls[: len(states)].argmin())
        higher = float(states[least]) if falls[least] < -_FLANK else None
        # a polynomial also has a maximum beside a step, where the profile does not fall
        if flank >= (1 if root.resolution >= _SEEN else _FLANK):
            peaks.append(_Peak(stretch, root, float(top @ table.values), float(flank), higher))
    return peaks


def _doubt_of_absence(found: Finding, feature: Feature, heights: Array) -> None:
    """Say where to run if no peak stands out; the profile has at least `heights` (S,)."""
    scan, best = found.scan, int(heights.argmax())
    x = float(scan.states[best])
    fact = f"no {feature.words} stands out of the noise in {_range(found)}"
    is_edge = best in (0, len(heights) - 1)
    if is_edge:
        fact += f", and the likeliest place is its end at {found.listed([x])}"
    states = scan.beyond(best > 0) if is_edge else found.states_around(x, 1e-9 * abs(x) + 1e-12)
    advice = "run also at {}" if is_edge else "run longer at {}, or locate the crossing of a level"
    found.doubt(Kind.NO_TRANSITION, fact, advice, states, "invalid")
    if scan.gaps:
        gaps = sorted(scan.gaps, key=lambda gap: abs(gap.low + gap.high - 2 * x))
        _doubt_of_gaps(found, gaps, "it may hide", "invalid")


def _doubt_of_noise(found: Finding, root: Root, what: str, flank: float = np.inf) -> None:
    fact = f"{what} is only {root.resolution:.1f} times its error (limit {RESOLVED:g})"
    if root.resolution >= RESOLVED:
        fact = (
            f"on one side the curve turns back by only {flank:.1f} standard errors "
            f"(limit {_FLANK:g})"
        )
    states = found.states_around(root.x, root.condition.half_width)
    level = "invalid" if root.resolution < _SEEN and not root.condition.order else "doubtful"
    found.doubt(
        Kind.UNRESOLVED_TRANSITION, f"it may be noise: {fact}", "run longer at {}", states, level
    )


def _doubt_of_gaps(found: Finding, gaps: Sequence[Gap], words: str, level: str) -> None:
    shown = sorted(gaps[:_LISTED])
    places = ", ".join(f"{gap.low:g} and {gap.high:g}" for gap in shown)
    more = f" (and in {len(gaps) - len(shown)} more gaps)" if len(gaps) > len(shown) else ""
    fact = (
        f"{words} between {places} {found.scan.scanned.unit}{more}, which overlap by at most "
        f"{100 * max(gap.overlap for gap in shown):.1f} % (limit {100 * LEAST_OVERLAP:.0f} %)"
    )
    advice = "run also at {}" + (", or narrow --between" if found.root else "")
    states = [x for gap in shown for x in gap.between]
    found.doubt(Kind.DISTANT_STATES, fact, advice, states, level)


def _range(found: Finding) -> str:
    states = found.scan.states
    return f"the range from {states[0]:g} to {found.listed([states[-1]])}"


# --------------------------------------------------------------------------------------------------
# Judge how well a transition that was found is sampled, and find its model error.

PASSES, _FEWEST_PASSES = 20, 3  # in each direction, for "ok" and for "doubtful"
_HYSTERESIS = 3.5  # errors between one run and the pool
_CLEAR_HYSTERESIS = 10.0  # the same for "invalid", if passes are few too
_BEARS = 0.02  # least weight at the transition of a run that is tested for hysteresis
_USE_PHASES = "find this transition from free energies, with `quorum phases`"
# Reasons against the average at the transition that say nothing about its position. A member may
# move a sharp transition by more than its width, and the overlap of states has a test of its own.
_OF_AVERAGE_ONLY = (
    Kind.HIGHER_ORDERS,
    Kind.UNRESOLVED_ORDER,
    Kind.FAR_MEMBERS,
    Kind.FEW_WEIGHTED_FRAMES,
)


class Members(NamedTuple):
    """The positions under the members of the committees."""

    model_error: float = np.nan
    noise: float = np.nan
    positions: Array = np.empty(0)  # (K,), or (K, J) if the observable has a committee too


def judge_sampling(
    found: Finding, root: Root, curve: PooledCurve, average: Reweighted
) -> tuple[int, int] | None:
    """Add the reasons against the sampling at a root, where the observable has this `average`.

    Returns the passes in both directions.
    """
    found.reasons += [x for x in average.reason_details if x.kind not in _OF_AVERAGE_ONLY]
    weights, pool = curve.weights(root.x), curve.pool
    around = found.states_around(root.x)
    # a plain run passes most often at the transition itself
    more = around if pool.exchanges else [found.near(root.x)]
    advice = "run longer at {}" if pool.exchanges else "add a long run at {}"
    quantities = curve.order, curve.scanned.conjugate(curve.frames)
    misfits = np.max([positions.misfits(x, pool) for x in quantities], axis=0)
    counts = positions.passes(curve.order, weights, pool, np.flatnonzero(misfits > _HYSTERESIS))
    if counts is None:
        fact = "the files do not say which replica is in each state, so passes are not counted"
        found.doubt(Kind.FEW_PASSES, fact, "give the record of `quorum remd`, or an i-PI input")
    elif min(counts) < PASSES:
        fact = (
            f"it was passed {counts[0]} times in one direction and {counts[1]} in the other (limit "
            f"{PASSES} each)"
        )
        level = "invalid" if min(counts) < _FEWEST_PASSES else "doubtful"
        found.doubt(Kind.FEW_PASSES, fact, f"{advice}, or take a smaller box", more, level)
    elif root.relaxations < INDEPENDENT_DOUBTFUL:
        fact = (
            f"the error of the position rests on only {root.relaxations:.1f} slow relaxations "
            f"(limit {INDEPENDENT_DOUBTFUL:.0f})"
        )
        found.doubt(Kind.SHORT_RUN, fact, "run longer at {}", around)
    shares = np.add.reduceat(weights, np.cumsum([0, *pool.lengths[:-1]]))
    misfits = np.where(shares < _BEARS, 0.0, misfits)
    run = int(misfits.argmax())
    sigmas = misfits[run]
    if sigmas > _HYSTERESIS:
        x = curve.scanned.of(found.scan.stretches[found.stretch].runs[run])
        fact = (
            f"a run at {found.listed([x])} is {sigmas:.1f} standard errors from what all runs "
            f"give there (limit {_HYSTERESIS:g}), as if it stayed in the phase that it began in"
        )
        if sigmas > _CLEAR_HYSTERESIS and min(counts or [0]) < PASSES:
            found.doubt(Kind.HYSTERESIS, fact, _USE_PHASES, level="invalid")
        else:
            found.doubt(Kind.HYSTERESIS, fact, "run longer at {}", sorted({x, *around}))
    if (drift := positions.exchange_drift(curve.order, weights, pool)) > DRIFT:
        found.reasons = [x for x in found.reasons if x.kind != Kind.DRIFT]  # of the average
        fact = f"the replicas still drift there, by {drift:.1f} times the error of this change"
        found.doubt(Kind.DRIFT, fact, "discard more of the start, or run longer at {}", around)
    if not found.next_states and any(x.kind in CURED_BY_LENGTH for x in found.reasons):
        found.next_states += around
    return counts


def judge_phases(found: Finding) -> None:
    """Add a reason if runs at one state do not overlap, beside the root or where none was found."""
    scan = found.scan
    places = [*map(scan.scanned.of, OverlapGraph(scan.runs).states_with_two_phases())]
    near = scan.states if np.isnan(found.x) else found.states_around(found.x)
    if any(x in near for x in places):
        fact = f"runs at the same state stay in different phases, at {found.listed(places)}"
        found.doubt(Kind.HYSTERESIS, fact, _USE_PHASES, level="invalid")


def members_at(found: Finding, root: Root, curve: PooledCurve, average: Reweighted) -> Members:
    """The members' positions to first order; adds the reasons against that order."""
    members = Members()
    if curve.n_members > 1:
        shifts = shifts_of(curve, root, curve.n_members)
        members = _spread(root, shifts)
        _judge_order(found, root, curve, average, shifts)
    if curve.n_own < 2:
        return members
    own = _spread(root, shifts_of(curve, root, curve.n_own, is_own=True))
    if curve.n_members < 2:
        return own._replace(positions=own.positions[None])
    bound = upper_bound(members.positions.std(ddof=1), members.noise, curve.n_members)
    return Members(
        float(added_model_errors(own.model_error, members.model_error, bound)),
        float(np.hypot(own.noise, members.noise)),
        members.positions[:, None] + own.positions - root.x,
    )


def _spread(root: Root, shifts: Shifts) -> Members:
    model, _, noise = spread(root.x + shifts.first, shifts.first_noise)
    return Members(float(model), float(noise), root.x + shifts.first)


def _judge_order(
    found: Finding, root: Root, curve: PooledCurve, average: Reweighted, shifts: Shifts
) -> None:
    is_linear = curve.frames.committee_run().is_linear
    # a shift that all linear members share is no part of their spread
    second = shifts.second - shifts.second.mean() if is_linear else shifts.second
    noise2 = float(shifts.second_noise.mean())
    size = max(0.0, float(np.mean(second**2)) - noise2) ** 0.5
    evidence = Evidence(
        "cumulant",
        average.n_frames,
        average.n_frames,
        average.independent_frames,
        average.n_frames / average.independent_frames,
        average.effective_samples,
        average.sigma_h,
        first=float(np.sqrt(np.mean(shifts.first**2))),
        higher=(Order("second", size, noise2**0.5),),
        sampling=root.sampling_error,
        is_linear=is_linear,
    )
    found.reasons += filter(None, [expansion(evidence)])
