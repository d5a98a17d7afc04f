"""Tests of the length of a run against its slowest motion, which one observable may not show.

A short run sees only vibrations, and its sampling error is then too small. So the whole run is
judged by its slowest column, by how far its atoms have moved, and by how often they were swapped.
tests/benchmarks/short_runs measures how well these limits do on real runs.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Literal, NamedTuple, TypeVar

import numpy as np

from ..averages.free_energy import FreeEnergies
from ..averages.reweighting import Reweighted
from ..averages.timeseries import block_length, block_means
from ..averages.verdict import INDEPENDENT_DOUBTFUL
from ..base.arrays import Array, Integers
from ..base.elements import atomic_number
from ..base.reasons import Kind, Reason, doubted
from ..migrations.pickles import Restorable
from .swaps import Turnover, rank_turnover, take_median_replica

# Least numbers of independent frames
_MIN_FRAMES_OF_SOLID = 15.0  # in the slowest column of a solid, which mostly oscillates
_MIN_FRAMES_IF_MOTION_UNKNOWN = 50.0  # of an observable, if the run does not show how atoms move
_MIN_FRAMES_IF_GLASSY = 200.0  # the same for a run that may be a glass
_MAX_TRANSIENT_RATIO = 0.5  # length of the transient over that of the rest of the run
_WIDENING = 10.0  # an error grows by a fraction of about this over the number of independent frames
_LONG = 100.0  # independent frames from which errors are not widened
LEAST_SWAPS = 1.0  # accepted for each atom
_SWAPS_FOR_CELL = 0.2  # the cell depends less on the order
# mean square displacements, in squared atomic spacings
_PLATEAU = 0.15  # largest value that vibrations reach
_GROWTH = 0.25  # largest relative change of a plateau from the first to the last quarter of a run
_SIGNIFICANT = 4.0  # least such change, in standard errors; it is noisy for an element of few atoms
LARGEST_SPACING_A = 4.0  # a larger volume per atom is mostly vacuum
FEWEST_ROWS = 16
_UNCOUNTED = Reason(
    Kind.UNCOUNTED_SWAPS,
    "the run does not show whether each element was swapped, so its chemical order may be frozen",
    "give its trajectory, or print the counts (f_ID[8*] of fix quorum/swap, f_ID[2] of atom/swap, "
    "f_ID[*] of sgcmc)",
)
_Judged = TypeVar("_Judged", Reweighted, FreeEnergies)


class Motion(NamedTuple):
    """How the atoms of one element, or of one group, have moved in a run."""

    name: str
    state: Literal["vibrates", "creeps", "flows", "unknown"]
    moved: float  # growth of their mean square displacement, in squared atomic spacings
    amplitude2: float = 0.0  # that displacement early in the run; 0 if it is not known


def motion_of(name: str, displacements_A2: Array, volume_per_atom_A3: float) -> Motion:
    """Classify atoms as vibrating, creeping or flowing, by their mean square displacement.

    Args:
        name: The element or group of atoms, for messages.
        displacements_A2: Mean square displacement in time order, shape (n,). Its time origin may
            precede the series, or be reset within it.
        volume_per_atom_A3: Its cube root is the atomic spacing, up to `LARGEST_SPACING_A`.
    """
    squares = displacements_A2 / min(np.cbrt(volume_per_atom_A3), LARGEST_SPACING_A) ** 2
    parts = np.split(squares, 1 + np.flatnonzero(squares[1:] < 0.01 * squares[:-1]))
    moved = float(sum(part[-len(part) // 16 :].mean() - part[0] for part in parts))
    if moved >= 1:
        return Motion(name, "flows", moved)
    longest = max(parts, key=len)
    if (n := len(longest)) < FEWEST_ROWS:
        return Motion(name, "unknown", moved)
    early, late = longest[n // 16 : n // 4].mean(), longest[-n // 4 :].mean()
    if late - early > max(_GROWTH * min(early, _PLATEAU), _SIGNIFICANT * _measure_noise(longest)):
        return Motion(name, "creeps", max(moved, float(late - early)), float(early))
    return Motion(name, "vibrates" if late < _PLATEAU else "unknown", moved, float(early))


def _measure_noise(squares: Array) -> float:
    """Estimate the standard error of the growth of a mean square displacement, `squares` (n,).

    The growth is the difference between means over three and over four sixteenths of the series.
    Its error comes from the steps between neighbouring parts, to which a steady growth adds
    nothing.
    """
    steps = np.diff([part.mean() for part in np.array_split(squares, 16)])
    return float(np.sqrt(steps.var(ddof=1) / 2 * (1 / 3 + 1 / 4)))


def typical_motions(
    replicas: Integers, along: Callable[[int], tuple[Motion, ...]]
) -> tuple[Motion, ...]:
    """Return the motions of the median replica of a state, weighting replicas by their rows.

    Args:
        replicas: Replica number in each row of the state, shape (n,).
        along: Gives the motions of the replica with a given number.
    """

    def rank(motions: tuple[Motion, ...]) -> tuple[float, bool]:
        """Return a replica's sort key: its slowest creep, then whether its motions are known."""
        least = min((x.moved for x in motions if x.state == "creeps"), default=math.inf)
        return least, bool(motions) and all(x.state != "unknown" for x in motions)

    return take_median_replica(replicas, along, rank)


def independent_frames(slow: Array, fast: Array) -> Array:
    """Estimate the number of independent frames in each slow column.

    The autocorrelation is summed up to its first zero, so that an oscillation gains nothing.

    Args:
        slow: Time series to judge, shape (n, a).
        fast: Time series such as temperature and pressure, shape (n, b). The part of `slow` that is
            linear in them is removed first.

    Returns:
        The numbers of independent frames, shape (a,).
    """
    slow, fast = ((x - x.mean(axis=0)) / x.std(axis=0) for x in (slow, fast))
    rest = slow - fast @ np.linalg.lstsq(fast, slow, rcond=None)[0]
    rest = np.where(rest.std(axis=0) > 0.01, rest, slow)  # else only rounding errors are left
    rest = block_means(rest, block_length(len(rest)))
    n = len(rest)
    covariances = np.fft.irfft(np.abs(np.fft.rfft(rest, 2 * n, axis=0)) ** 2, axis=0)[:n]
    sums = [x[: np.argmax(x <= 0)].sum() / max(x[0], 1e-300) for x in covariances.T]
    return np.asarray(n / np.maximum(1.0, 2 * np.array(sums) - 1))


@dataclass(frozen=True)
class Relaxation(Restorable):
    """The slow motions of a run: its slowest column, diffusion and swaps."""

    n_rows: int  # that are averaged, in all pooled runs
    n_steps: int  # that these rows span in one run
    n_discarded_steps: int
    slowest: str = ""  # name of the column with the fewest independent frames
    independent: float = math.inf  # their number in one run
    motions: tuple[Motion, ...] = ()
    swaps: float = math.inf  # accepted for each atom; NaN if the run does not count them
    tried_swaps: float = math.inf  # for each atom
    n_runs: int = 1
    has_transient: bool = False  # the discarded steps were found to differ from the rest
    where: str = ""  # its state, if runs of several states are pooled: "300 K"
    rarest: Turnover = Turnover()
    is_exchange: bool = False  # motions and `rarest` are then those along a typical replica
    may_be_glass: bool = False  # it is plain dynamics of a bulk, whose positions would tell

    @property
    def lacks_counts(self) -> bool:
        """True if atoms may swap, but the run does not show how often those of each element did."""
        return math.isnan(self.rarest.per_atom)

    @property
    def shows_motion(self) -> bool:
        """True if the run shows of all atoms whether they vibrate, creep or flow."""
        return bool(self.motions) and all(motion.state != "unknown" for motion in self.motions)

    @property
    def is_solid(self) -> bool:
        """True if the run shows that all of its atoms only vibrate."""
        return {motion.state for motion in self.motions} == {"vibrates"}

    @property
    def is_liquid(self) -> bool:
        """True if the run shows that all of its atoms flow."""
        return {motion.state for motion in self.motions} == {"flows"}

    def judged(self, result: _Judged, is_of_cell: bool = False) -> _Judged:
        """Add to a result at most one reason on the length of the run, with the steps needed.

        The sampling error of an average is widened if the run has few independent frames. A
        separate reason is added if swaps were not counted.

        Args:
            is_of_cell: True if the observable is a function of the cell, which needs fewer swaps.
        """
        own: list[Reason] = [x for x in result.reason_details if x.kind == Kind.SHORT_RUN]
        frames: float = self.independent * self.n_runs
        if isinstance(result, Reweighted):  # it may be known in a part of the rows only
            frames = result.independent_frames * max(1.0, self.n_rows / result.n_frames)
        result = _widen_errors(result, np.fmin(frames, self.independent * self.n_runs))
        found = [*own, *self._shortfalls(is_of_cell)]
        # runs that disagree have few independent frames at any length
        is_average = (
            isinstance(result, Reweighted) and Kind.RUNS_DISAGREE not in result.reason_kinds
        )
        is_strict: bool = is_average and self.may_be_glass and not self.motions
        unseen = [
            *self._unseen(
                frames, _MIN_FRAMES_IF_GLASSY if is_strict else _MIN_FRAMES_IF_MOTION_UNKNOWN
            )
        ]
        if self.lacks_counts and all(x.kind != Kind.FEW_SWAPS for x in found):
            result = doubted(result, _UNCOUNTED)
        if not (found or unseen):
            return result
        reason = own[0] if own else max(found or unseen, key=lambda x: x.shortfall)
        # the estimate from a short run is noisy, and mostly too low
        worst = max(found + unseen, key=lambda x: x.shortfall)
        steps = 2 * worst.shortfall * self.n_steps
        advice = advice_in_steps(steps + self.n_discarded_steps)
        if self.n_runs > 1:
            advice += " in each run"
        if self.where and not (own or self.is_exchange):
            advice += f" at {self.where}"
        if worst in unseen:
            instead = worst.advice
        elif own:
            instead = ""
        else:
            instead = reason.advice
        if instead:
            advice += f" ({instead})"
        others = [x for x in result.reason_details if x not in own]
        reason = Reason(reason.kind, reason.fact, advice, reason.level, steps)
        return doubted(replace(result, reason_details=others), reason)

    def _shortfalls(self, is_of_cell: bool) -> Iterator[Reason]:
        """Yield a reason for each failed test: correlation, transient, diffusion and swaps.

        The `shortfall` of a reason is the factor by which the run misses that limit. `is_of_cell`
        is True for a function of the cell, which needs fewer swaps.
        """
        limit = _MIN_FRAMES_OF_SOLID if self.is_solid else INDEPENDENT_DOUBTFUL
        if self.independent < limit:
            fact = (
                f"the slowest column, {self.slowest}, has only {self.independent:.1f} independent "
                f"frames (limit {limit:.0f})"
            )
            yield Reason(Kind.SHORT_RUN, fact, shortfall=limit / self.independent)
        # it may also have left the right state, for one that it does not leave in time
        if (
            self.has_transient
            and (ratio := self.n_discarded_steps / self.n_steps) > _MAX_TRANSIENT_RATIO
        ):
            fact = f"the first {100 * ratio / (1 + ratio):.0f} % of the run differ from the rest"
            yield Reason(Kind.SHORT_RUN, fact, shortfall=ratio / _MAX_TRANSIENT_RATIO)
        for name, state, moved, _ in self.motions:
            if state == "creeps":
                fact = f"atoms diffuse, but only by {moved**0.5:.2f} of their spacing ({name})"
                unless = (
                    "" if atomic_number(name) else "or dump the atoms, which may show a crystal"
                )
                yield Reason(Kind.SLOW_DIFFUSION, fact, unless, shortfall=1 / moved)
        limit = _SWAPS_FOR_CELL if is_of_cell else LEAST_SWAPS
        swaps = np.fmin(self.swaps, self.tried_swaps)
        subject = f"an atom was swapped {'at most' if math.isnan(self.swaps) else 'only'}"
        if self.rarest.per_atom < swaps:
            swaps = self.rarest.per_atom
            subject = f"an atom of {self.rarest.element} was swapped only"
        if swaps < limit:
            along = " along a typical replica" if self.is_exchange else ""
            fact = f"{subject} {swaps:.2g} times{along} (limit {limit:g})"
            instead = "or add hotter states" if self.is_exchange else "or try more swaps in a step"
            yield Reason(Kind.FEW_SWAPS, fact, instead, shortfall=limit / max(swaps, 0.01 * limit))

    def _unseen(self, frames: float, limit: float) -> Iterator[Reason]:
        """Yield a reason if a run does not show how its atoms move, and is too short to be trusted.

        It is too short if `frames`, its number of independent frames, is below `limit`.
        """
        if not self.shows_motion and frames < limit:
            fact = (
                f"there are {frames:.0f} independent frames, and a run that does not show whether "
                f"atoms vibrate or flow needs {limit:.0f}"
            )
            instead = "or write a trajectory of all atoms" if not self.motions else ""
            yield Reason(Kind.SHORT_RUN, fact, instead, shortfall=limit / frames)


def _widen_errors(result: _Judged, n_independent: float) -> _Judged:
    """Widen the sampling errors of an average over a short run, by 40 % at most.

    The runs that pass the limits narrowly are those that underestimate their correlation time. Free
    energies are returned unchanged, and so is an average with `n_independent` of 100 frames or
    more.
    """
    if isinstance(result, FreeEnergies) or n_independent >= _LONG:
        return result
    factor = 1 + _WIDENING * (1 / max(n_independent, INDEPENDENT_DOUBTFUL) - 1 / _LONG)
    return replace(
        result,
        statistical_error=factor * result.statistical_error,
        members_statistical_error=factor * result.members_statistical_error,
    )


def of_pool(parts: Sequence[Relaxation]) -> Relaxation:
    """Combine the relaxations of runs at one state, taking the run of median length as typical.

    The median is weighted by rows. Runs that differ only in their seed share their transient, so
    that their lengths do not add.
    """
    parts = sorted(parts, key=lambda part: (part.n_steps, part.independent))
    rows = np.cumsum([part.n_rows for part in parts])
    typical = parts[np.searchsorted(rows, rows[-1] / 2)]
    rarest = take_median_replica(
        np.repeat(np.arange(len(parts)), [part.n_rows for part in parts]),
        lambda k: parts[k].rarest,
        rank_turnover,
    )
    return replace(typical, n_rows=int(rows[-1]), n_runs=len(parts), rarest=rarest)


def of_states(states: Sequence[tuple[float, Relaxation]]) -> Relaxation | None:
    """Choose the relaxation of a pool: that of the state which is furthest from relaxed.

    A run that has not relaxed passes its bias on, however long the others are.

    Args:
        states: Weight and relaxation of each state that contributes much to the pool.
    """

    def rank(state: tuple[float, Relaxation]) -> tuple[float, bool, float]:
        """Return a state's sort key: its largest shortfall, then uncounted swaps, then weight."""
        weight, own = state
        shortfall = max((x.shortfall for x in own._shortfalls(False)), default=0.0)
        return shortfall, own.lacks_counts, weight

    return max(states, key=rank)[1] if states else None


def advice_in_steps(n_steps: float) -> str:
    """Word the advice to run at least `n_steps` steps, rounded up to one significant digit."""
    unit = 10 ** int(math.log10(max(n_steps, 1.0)))
    return f"run longer, at least {math.ceil(n_steps / unit) * unit} steps"
