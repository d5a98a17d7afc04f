"""Checked input of the averages: energies, temperatures and weights of frames."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property
from itertools import pairwise
from numbers import Real
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from ..base.arrays import Array
from ..base.checks import expect, one_of
from ..errors import QuorumError
from ..migrations.pickles import Restorable
from .mbar import solve_mbar
from .members import are_linear

FrameRows = slice | NDArray[np.intp]  # frames by their numbers

METHODS = ("auto", "cumulant", "direct")
CHUNK_FRAMES = 8192  # frames worked on at a time: a few MB for runs of any length
ALIKE = (
    "member_energies_eV: the members are identical in every frame, so that there is no model error "
    "to find; use a committee whose members differ"
)
CLOSER = "choose a closer temperature or pressure, or a weaker bias, or pool runs in between"


def finite(name: str, values: ArrayLike, *shape: int | str) -> Array:
    """Convert `values` to an array of finite numbers, or raise `QuorumError` with their `name`.

    Args:
        shape: for each axis its length, or its name if any length will do; a last "…" allows
            further axes.
    """
    expected = f"({', '.join(map(str, shape))}{',' if len(shape) == 1 else ''})"
    try:
        array = np.asarray(values, dtype=float)
    except (TypeError, ValueError) as error:
        raise QuorumError(f"{name}: got {values!r:.60}, expected numbers {expected}") from error
    more = shape[-1:] == ("…",)
    wrong = [n for n, m in zip(shape, array.shape, strict=False) if isinstance(n, int) and n != m]
    if wrong or array.ndim < len(shape) - more or (array.ndim > len(shape) and not more):
        raise QuorumError(f"{name}: got shape {array.shape}, expected {expected}")
    good = np.isfinite(array)
    if not good.all():
        first = np.argwhere(~good)[0].tolist()
        number = (~good).sum()
        raise QuorumError(
            f"{name}: {number} value(s) are not finite, first at index {first}; leave these out"
        )
    return array


def thermal_energy(kT_eV: float) -> float:
    """Return `kT_eV` as a float, or raise `QuorumError` if it cannot be a thermal energy in eV.

    The range is 1 mK to 116 000 K. Numbers outside it are mostly in K or meV.
    """
    if not isinstance(kT_eV, Real) or not 1e-7 <= kT_eV <= 10.0:
        raise QuorumError(f"kT_eV: got {kT_eV!r}, expected a thermal energy in eV (0.026 at 300 K)")
    return float(kT_eV)


# --- Weights of frames ----------------------------------------------------------------------------


@dataclass(frozen=True)
class ExchangeFrames(Restorable):
    """Frames of one replica exchange.

    Its states are not independent runs: a replica carries its memory from state to state. So
    correlation is followed along the replicas.
    """

    runs: tuple[int, ...]  # (S,) numbers of the runs that are its states
    frames: NDArray[np.intp]  # (T, R) frame of each replica at each time; −1 where it has none
    # True: the columns of `frames` are replicas. False: they are states, because it is not known
    # where each replica was; frames of one time are then taken as correlated
    followed: bool


def exchanges_of(
    names: Sequence[str], steps: Sequence[NDArray[Any]], replicas: Sequence[Array | None]
) -> tuple[ExchangeFrames, ...]:
    """Find the replica exchanges among runs that are pooled one after another.

    Args:
        names: name of the exchange of which each run is a state, or "".
        steps: increasing step numbers (n,) of the frames of each run.
        replicas: replica in each frame (n,) of each run, or None if it is not known.
    """
    run_of = np.repeat(np.arange(len(names)), [len(numbers) for numbers in steps])
    exchanges = []
    for name in dict.fromkeys(filter(None, names)):
        runs = [k for k, exchange in enumerate(names) if exchange == name]
        numbers = np.flatnonzero(np.isin(run_of, runs))
        times, rows = np.unique(np.concatenate(steps)[numbers], return_inverse=True)
        column = np.searchsorted(runs, run_of[numbers])
        labels = [known for k in runs if (known := replicas[k]) is not None]
        followed = len(labels) == len(runs)
        if followed:
            different, replica = np.unique(np.concatenate(labels), return_inverse=True)
            # a replica cannot be in two states at a time: such labels are wrong, and not used
            followed = len(np.unique(rows * len(different) + replica)) == len(rows)
            column = replica if followed else column
        frames = np.full((len(times), column.max() + 1), -1, dtype=np.intp)
        frames[rows, column] = numbers
        if len(runs) > 1 or followed:
            exchanges.append(ExchangeFrames(tuple(runs), frames, followed))
    return tuple(exchanges)


@dataclass(frozen=True)
class FrameWeights(Restorable):
    """Weights of n frames, from one run or several.

    Weights from MBAR are noisy, as they are estimated from the frames. `states` and `counts` hold
    what the errors of averages need to include this noise.
    """

    values: Array  # (n,) non-negative, on any scale
    lengths: tuple[int, ...]  # frames of each uninterrupted run, in order; their sum is n
    # (n, S) MBAR weights of the frames in the S states that were sampled; each column sums to one.
    # S = 0 if the weights are known functions of the frame
    states: Array
    counts: Array  # (S,) frames sampled in each state
    exchanges: tuple[ExchangeFrames, ...] = ()  # runs that are states of one replica exchange
    one_state: bool = False  # all runs sampled one state, so that their averages differ by chance
    # the weights lead to another state and undo no bias, so that a run must relax as it stands
    changes_state: bool = False
    advice: str = CLOSER  # if the weights leave too few frames
    is_bounded: bool = False  # many frames have the largest weight, so that none can be missing

    def sources(self) -> list[tuple[list[slice], ExchangeFrames | None]]:
        """Return the independent sources of frames, each as its runs (slices) and its exchange.

        A replica exchange is one source, whose runs are its states. Any other run is a source of
        its own, with None in place of an exchange.
        """
        ends = np.cumsum([0, *self.lengths]).tolist()
        runs = [slice(*both) for both in pairwise(ends)]
        sources: list[tuple[list[slice], ExchangeFrames | None]] = [
            ([runs[k] for k in exchange.runs], exchange) for exchange in self.exchanges
        ]
        exchanged = {k for exchange in self.exchanges for k in exchange.runs}
        return sources + [([run], None) for k, run in enumerate(runs) if k not in exchanged]

    def part(self, rows: NDArray[np.intp]) -> FrameWeights:
        """Return the weights of the frames with the increasing indices `rows`.

        The MBAR counts are scaled to the size of this subset.
        """
        ends = np.cumsum(self.lengths)
        share = len(rows) / len(self.values)
        lengths = np.bincount(np.searchsorted(ends, rows, "right"), minlength=len(ends))
        number = np.full(len(self.values) + 1, -1)
        number[rows] = np.arange(len(rows))
        frames = [number[exchange.frames] for exchange in self.exchanges]
        return replace(
            self,
            values=self.values[rows],
            lengths=tuple(lengths.tolist()),
            states=self.states[rows] / share,
            counts=self.counts * share,
            exchanges=tuple(
                replace(exchange, frames=rows_of[(rows_of >= 0).any(axis=1)])
                for exchange, rows_of in zip(self.exchanges, frames, strict=True)
            ),
        )

    def response(self) -> Array:
        """Return the matrix (S, S) by which the MBAR free energies respond to noise.

        If the weights of each state sum to 1 + δ, the reduced free energies f of the S states
        change by minus this matrix times δ.
        """
        n_states = len(self.counts)
        overlap = self.states.T @ self.states * self.counts
        return np.asarray(np.linalg.pinv(np.eye(n_states) - overlap, rcond=1e-10))


def known_weights(values: Array, lengths: Sequence[int] | None = None) -> FrameWeights:
    """Make `FrameWeights` from weights (n,) that are known functions of the frame.

    Args:
        lengths: frames of each run, if several were put one after another.
    """
    runs = (len(values),) if lengths is None else tuple(lengths)
    return FrameWeights(values, runs, np.empty((len(values), 0)), np.empty(0))


def _of_one_state(exponent: Array, lengths: Sequence[int] | None) -> FrameWeights:
    """Return weights proportional to e^exponent for frames that were all sampled in one state.

    Args:
        exponent: (n,) logarithm of the weight of each frame.
        lengths: number of frames in each run; None for a single run.

    Raises:
        QuorumError: the lengths do not sum to n, or a run has fewer than two frames.
    """
    weights = known_weights(np.exp(exponent - exponent.max(initial=-np.inf)), lengths)
    if sum(weights.lengths) != len(exponent) or min(weights.lengths) < 2:
        raise QuorumError(
            f"lengths: got {list(weights.lengths)!r:.60}, expected 2 or more that sum to the frames"
        )
    return replace(weights, one_state=True)


def bias_weights(
    bias_eV: ArrayLike, *, kT_eV: float, lengths: Sequence[int] | None = None
) -> FrameWeights:
    """Return the weights e^{+V_bias/kT} that undo a bias.

    Args:
        bias_eV: (n,) energy of the bias in each frame (PLUMED's column ``….bias``). It must be a
            function of the configuration alone: give a bias that grew during the run in its final
            form.
        kT_eV: thermal energy of the run.
        lengths: frames of each run, if several were put one after another.

    Raises:
        QuorumError: values that are not numbers, or lengths whose sum is not n.
    """
    return _of_one_state(finite("bias_eV", bias_eV, "frames") / thermal_energy(kT_eV), lengths)


def temperature_weights(
    reference_energies_eV: ArrayLike,
    *,
    kT_eV: float,
    target_kT_eV: float,
    lengths: Sequence[int] | None = None,
) -> FrameWeights:
    """Return the weights that carry frames from one temperature to another.

    Args:
        reference_energies_eV: (n,) energies V of the potential that drove the run; at constant
            pressure V + pΩ, with the volume Ω.
        kT_eV, target_kT_eV: thermal energies of the run and of the wanted average.
        lengths: frames of each run, if several were put one after another.
    """
    energy = finite("reference_energies_eV", reference_energies_eV, "frames")
    change = 1 / thermal_energy(target_kT_eV) - 1 / thermal_energy(kT_eV)
    return replace(_of_one_state(-change * energy, lengths), changes_state=True)


def mbar_weights(
    reduced_energies: ArrayLike, counts: Sequence[int], target: ArrayLike
) -> FrameWeights:
    """Compute MBAR weights of frames pooled from several states (temperatures, pressures, biases).

    The states count as independent runs. If they exchanged configurations, errors come out too
    small: then use `replace(weights, exchanges=exchanges_of(…))`.

    Args:
        reduced_energies: (S, n) u = (V_ref + V_bias + pΩ)/kT of every frame in every state. The
            frames are in the order of the states that sampled them.
        counts: (S,) numbers of frames from each state; 0 for a state that was not sampled.
        target: state of the wanted average, by its number, or by u (n,) of every frame in it.

    Raises:
        QuorumError: arrays whose shapes do not fit, or states without overlap.

    Source: Shirts & Chodera, J. Chem. Phys. 129, 124105 (2008), doi:10.1063/1.2978177.
    """
    u = finite("reduced_energies", reduced_energies, "states", "frames")
    number = np.asarray(counts, dtype=int)
    if number.shape != u.shape[:1] or number.min() < 0 or number.sum() != u.shape[1]:
        raise QuorumError(
            f"counts: got {list(counts)!r:.60}, expected {len(u)} numbers that sum to {u.shape[1]}"
        )
    state = np.ndim(target) == 0 and target in range(len(u))
    target_u = finite("target", u[int(np.asarray(target))] if state else target, u.shape[1])
    sampled = number > 0
    u = u[sampled]
    counted = number[sampled].astype(float)
    # Shifting a frame changes nothing, and shifting a state changes its free energy alone. Both
    # shifts avoid free energies that are small differences of large numbers.
    shift = u.min(axis=0)
    target_u = target_u - shift
    u -= shift
    u -= u.mean(axis=1, keepdims=True)
    states, log_mixture = solve_mbar(u, counted)
    exponent = -target_u - log_mixture
    weights = np.exp(exponent - exponent.max())
    lengths = tuple(int(n) for n in number if n)
    return FrameWeights(weights, lengths, states, counted, changes_state=True)


# --- A run and its committee ----------------------------------------------------------------------


@dataclass(frozen=True)
class CommitteeRun:
    """Energies of a committee in the frames of a run, with the weights of these frames."""

    energies_eV: Array  # (n, K) of the members; K = 1 for a potential without a committee
    driving_eV: Array  # (n,) energies V_ref of the potential that drove the run
    offset_eV: Array  # (K + 1,) weighted mean of V − V_ref of the members and, last, of their mean
    weights: FrameWeights  # normalised
    kT_eV: float
    driven_by_mean: bool  # V_ref is the mean of the members
    own_runs: tuple[int, ...] = ()  # members whose averages are taken from runs of their own

    @property
    def n_members(self) -> int:
        """The number K of members; 1 without a committee."""
        return self.energies_eV.shape[1]

    @property
    def n_frames(self) -> int:
        """The number n of frames."""
        return self.energies_eV.shape[0]

    @cached_property
    def is_linear(self) -> bool:
        """True if the members are a linear response of one model, and their mean drove the run.

        Such members count to first order only; see the module `members`.
        """
        if not are_linear(self.energies_eV):
            return False
        # the energies of the mean may also be given as numbers, which are rounded
        return bool(np.std(self.energies_eV.mean(axis=1) - self.driving_eV) < 0.05 * self.kT_eV)

    def reduced(self, rows: FrameRows) -> Array:
        """Return h = (V − V_ref)/kT in the c frames `rows`.

        The weighted mean over all frames is subtracted: a constant in an energy changes no average.

        Returns:
            (c, K + 1) h of the K members and, last, of their mean.
        """
        h = differences(self.energies_eV[rows], self.driving_eV[rows])
        h -= self.offset_eV
        if self.driven_by_mean:
            h[:, -1] = 0.0  # exactly
        h /= self.kT_eV
        return h


def ensemble(
    member_energies_eV: ArrayLike,
    kT_eV: float,
    reference: str | int | ArrayLike,
    weights: ArrayLike | FrameWeights | None,
) -> CommitteeRun:
    """Check the arguments that `reweight` and others share, and make a `CommitteeRun` of them.

    Args:
        member_energies_eV: (n, K) energies of the members in n frames.
        reference: the potential that drove the run, as in `reference_energies`.
        weights: (n,) weights of the frames, on any scale; equal if None.

    Raises:
        QuorumError: wrong shapes, NaN, fewer than two frames, identical members, negative weights,
            or a kT that is not in eV.
    """
    kT = thermal_energy(kT_eV)
    energies = finite("member_energies_eV", member_energies_eV, "frames", "members")
    n_frames, n_members = energies.shape
    if n_frames < 2 or n_members < 1:
        raise QuorumError(f"member_energies_eV: got shape {energies.shape}, expected 2 frames")
    if n_members > 1 and not np.ptp(energies, axis=1).any():
        raise QuorumError(ALIKE)
    driving = reference_energies(energies, reference)
    if not isinstance(weights, FrameWeights):
        weights = known_weights(np.asarray(np.ones(n_frames) if weights is None else weights))
    w = finite("weights", weights.values, n_frames)
    if (w < 0).any() or not w.any():
        raise QuorumError(f"weights: {w.min():g} … {w.max():g}, expected non-negative, not all 0")
    w = w / w.max()
    w = w / w.sum()
    pilot = differences(energies[:1], driving[:1])[0]
    offset = sum(
        w[rows] @ (differences(energies[rows], driving[rows]) - pilot)
        for rows in chunks(n_frames, CHUNK_FRAMES)
    )
    weights = replace(weights, values=w)
    return CommitteeRun(energies, driving, pilot + offset, weights, kT, isinstance(reference, str))


def differences(energies: Array, driving: Array) -> Array:
    """Subtract the driving energies (n,) from the energies (n, K) of the members.

    The mean is taken after the subtraction, so that large energies cause no rounding error.

    Returns:
        (n, K + 1) V − V_ref of the members and, last, of their mean.
    """
    result = np.empty((len(energies), energies.shape[1] + 1))
    np.subtract(energies, driving[:, None], out=result[:, :-1])
    result[:, -1] = result[:, :-1].mean(axis=1)
    return result


def chunks(end: int, size: int, begin: int = 0) -> Iterator[slice]:
    """Yield consecutive slices of at most `size` frames that cover `range(begin, end)`."""
    for start in range(begin, end, size):
        yield slice(start, min(start + size, end))


def check_method(method: str, order: int, methods: Sequence[str] = METHODS) -> str:
    """Check that `method` is one of `methods` and `order` is 1 or 2, and return the method to use.

    "auto" with the order 2 becomes "cumulant", since direct reweighting has no orders.
    """
    one_of("method", method, methods)
    expect(order in (1, 2), "order", order, "1 or 2")
    return "cumulant" if method == "auto" and order == 2 else method


def reference_energies(energies: Array, reference: str | int | ArrayLike) -> Array:
    """Return the energies (n,) of the potential that drove the run.

    Args:
        energies: (n, K) energies of the members in eV.
        reference: "mean" of the members, the index of a member, or the energies (n,) themselves.
    """
    if isinstance(reference, str) and reference == "mean":
        return np.asarray(energies.mean(axis=1))
    if isinstance(reference, str) or np.ndim(reference) == 0:
        members = range(energies.shape[1])
        if reference not in members:
            raise QuorumError(
                f'reference: got {reference!r}, expected "mean", the number of a member below '
                f"{len(members)}, or the driving energies in eV (frames,); commands take it from "
                "--driven-by"
            )
        return energies[:, int(np.asarray(reference))]
    return finite("reference", reference, len(energies))
