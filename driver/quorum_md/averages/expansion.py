"""Reweighting of a run to every committee member, with sampling errors.

With h_i = (V_i − V_ref)/kT, V_ref the potential that drove the run:

- direct      ⟨a⟩_i = ⟨a e^{−h_i}⟩/⟨e^{−h_i}⟩; Torrie & Valleau, J. Comput. Phys. 23, 187 (1977),
  doi:10.1016/0021-9991(77)90121-8
- cumulant    ⟨a⟩_i ≈ ⟨a⟩ − cov(a, h_i) [+ ½ cov(a, δh_i²)]; Ceriotti et al., Proc. R. Soc. A 468, 2
  (2012), doi:10.1098/rspa.2011.0413; Imbalzano et al., J. Chem. Phys. 154, 074102 (2021),
  doi:10.1063/5.0036522

To first order in the noise, every estimate is a mean over the frames of an influence series: what
each frame contributes to it. The autocorrelation of this series gives the sampling error.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields, replace

import numpy as np

from ..base.arrays import Array
from .ensemble import CHUNK_FRAMES, CommitteeRun, FrameRows, chunks, ensemble
from .equilibration import drift, heaviest
from .influence import Influence as Influence
from .influence import Moments as Moments
from .influence import by_replica, variance
from .influence import frame_influence as frame_influence
from .influence import squared_errors as squared_errors
from .member_overlap import Overlap as Overlap
from .member_overlap import OverlapSums as OverlapSums
from .member_overlap import overlap as overlap
from .model_error import spread as spread
from .model_error import upper_bound as upper_bound
from .model_error import without_noise as without_noise
from .moments import Chunk, Summation, Sums
from .timeseries import MAX_BLOCKS, Variance

_CHUNK = 1 << 22  # numbers per influence array: 32 MB
_MANY_COMPONENTS, _FEWER_BLOCKS = 32, 512  # a histogram needs no finer series


@dataclass(frozen=True)
class MemberAverages:
    """Averages of m components under K members and, last, under their mean.

    All errors are variances. If every member has its own observable, `reference` and the fields
    after it refer to their mean.
    """

    values: Array  # (K + 1, m) averages under each potential
    sampling: Array  # (K + 1, m) sampling errors of `values`
    sampling_centred: Array  # (K, m) those of each member minus the mean over the members
    # (K, m) first-order change of a member's average against that of the mean. It is −cov(a, h),
    # and more if members have their own observables; the parts may then nearly cancel
    first: Array
    # (3, 2, K, m) changes of higher order and their errors:
    # - second order, ½ cov(a, δh²)
    # - third order of the part of h that is linear in a, −⅙ b³ ⟨⟨a⁴⟩⟩ with b = cov(a, h)/var a; it
    #   is less noisy than the next if members differ in much else
    # - third order of all of h, −⅙ [⟨δa δh³⟩ − 3 ⟨δa δh⟩⟨δh²⟩]
    higher: Array
    reference: Array  # (m,) average under the potential that drove the run
    sampling_reference: Array  # (m,) its sampling error
    error_variance: Array  # (m,) uncertainty of this error, see `timeseries.Variance`
    variance: Array  # (m,) variance of the observable over the frames
    uncorrelated: Array  # (m,) error that `reference` would have with independent frames
    drift: Array  # (m,) change of the average if the frames' weights are squared
    disagreement: Array  # (m,) χ² per degree of freedom between runs of one state; 0 for one run
    # (2, m) change from the start to the end of the runs, see `equilibration.drift`; empty if it is
    # not known, like the next
    trend: Array = field(default_factory=lambda: np.empty((2, 0)))
    # (2, 2, m) the block of frames that contributes most to `reference`, and to the differences
    # between members; see `equilibration.heaviest`
    heaviest: Array = field(default_factory=lambda: np.empty((2, 2, 0)))


def sum_over_blocks(values: Array, run: CommitteeRun, *, direct: bool) -> Moments:
    """Sum an observable and its products with the members' energies over blocks of frames.

    Args:
        values: (n, m) observable with m components, or (n, K + 1, m) as in `estimate`.
        direct: also make the sums that direct reweighting needs.
    """
    weights = run.weights
    origin = values[0]
    n_components = origin.shape[-1]
    many = n_components >= _MANY_COMPONENTS
    blocks = max(16, (_FEWER_BLOCKS if many else MAX_BLOCKS) // len(weights.lengths))
    # few components leave room for more frames at a time
    size = max(256, min(CHUNK_FRAMES, _CHUNK // max(n_components, run.n_members)))

    def frames(rows: FrameRows) -> Chunk:
        """Return the weights, h, shifted observable and MBAR weights of the frames `rows`."""
        return weights.values[rows], run.reduced(rows), values[rows] - origin, weights.states[rows]

    sums = Summation(frames, size, blocks, direct)
    series = [
        sums.of_exchange(exchange, runs) if exchange else sums.of_run(runs[0])
        for runs, exchange in weights.sources()
    ]
    by_state = sums.by_state(run.n_frames) if len(weights.counts) else None
    return Moments(series, np.atleast_2d(origin), weights, by_state)


def estimate(
    values: Array, run: CommitteeRun, *, method: str, order: int, about_mean: bool = False
) -> MemberAverages:
    """Estimate the average of an observable under every member, with sampling errors.

    Args:
        values: (n, m) observable with m components. If every member has its own observable, (n, K +
            1, m): those of the members and, last, their mean.
        method, order: as in `evaluate`.
        about_mean: count the difference of a member's own observable from the mean as first order,
            like h. Energies need this: their two terms of second order cancel in a harmonic
            crystal, so keeping only one of them is a bias.
    """
    n_components = values.shape[-1]
    about_mean = about_mean and values.ndim == 3 and method == "cumulant"
    n_blocks = _FEWER_BLOCKS if n_components >= _MANY_COMPONENTS else MAX_BLOCKS
    size = max(1, _CHUNK // ((run.n_members + 1) * min(n_blocks, run.n_frames)))
    parts = []
    for start in range(0, n_components, size):
        own = values[..., start : start + size]
        both = np.concatenate(np.broadcast_arrays(own, own[:, -1:]), -1) if about_mean else own
        moments = sum_over_blocks(both, run, direct=method == "direct")
        part = evaluate(
            moments, method=method, order=order, about_mean=about_mean, own_runs=run.own_runs
        )
        parts.append([getattr(part, x.name)[..., : own.shape[-1]] for x in fields(part)])
    return MemberAverages(*(np.concatenate(x, axis=-1) for x in zip(*parts, strict=True)))


def _sort_by_joint_order(*orders: Array) -> list[Array]:
    """Regroup the terms of a cumulant expansion for an observable that differs between members.

    The difference between a member's own observable and the mean one counts as one order, like h.
    Its part of each term therefore moves to the next order.

    Args:
        orders: the first, second, … order in h alone, each (…, 2m): m components for the member's
            own observable, then m for the mean one.

    Returns:
        The regrouped terms (…, 2m), whose two halves are equal.
    """
    carried = np.zeros(1)
    terms = []
    for own, mean in (np.split(order, 2, axis=-1) for order in orders):
        terms.append(np.tile(mean + carried, 2))
        carried = own - mean
    return terms


def evaluate(
    moments: Moments,
    *,
    method: str,
    order: int,
    curvature: Array | float = 0.0,
    third_order: Array | float = 0.0,
    about_mean: bool = False,
    own_runs: tuple[int, ...] = (),
) -> MemberAverages:
    """Compute the averages under all members, with their errors, from `sum_over_blocks`.

    Args:
        method: "cumulant" or "direct".
        order: order of the cumulant expansion, 1 or 2.
        curvature: (K + 1, m) term to add to the second order, if the observable is a linearised
            function of averages: the second order of the function itself.
        third_order: the same for the third order.
        about_mean: as in `estimate`; the second half of the components is the mean observable.
        own_runs: members whose values will be replaced, and so add nothing to `sampling_centred`.
    """
    whole, n_frames = moments.total, moments.n_frames
    mean_w = whole.w[0] / n_frames
    scale = whole.unbias
    mean_a = whole.ah[0, 0] / whole.w[0]
    mean_h = whole.h[0, 1] / whole.w[0]
    tilt = whole.ae[0] / whole.e[0, :, None] if method == "direct" else 0.0
    total = whole.about(mean_a, mean_h)
    _, _, square_h, cube_h = total.h[0, :, :, None] / total.w[0]
    # covariances of a with h, h² and h³
    _, ah, ah2, ah3 = total.ah[0] / total.w[0]
    ah3 = ah3 - 3 * square_h * ah
    first = -scale * ah
    second = 0.5 * scale * ah2 + curvature
    third = -scale * ah3 / 6 + third_order

    def influence(s: Sums, length: int) -> tuple[Array, ...]:
        """Return what each block of `length` frames, with the sums `s`, adds to five estimates.

        These are the averages under all potentials, the differences between members, the second
        order, the third order, and the average under the driving potential.
        """
        unit = 1 / (mean_w * length)
        s = s.about(mean_a, mean_h)
        w, linear, square, _ = s.h.swapaxes(0, 1)[..., None]
        zeroth, sum_ah, sum_ah2, sum_ah3 = s.ah.swapaxes(0, 1)
        of_second = 0.5 * scale * unit * (sum_ah2 - square_h * zeroth - ah2 * w)
        of_second += unit * linear * first
        if method == "direct":
            of_third = np.zeros((len(s), 2, 1))  # not used
            of_values = (s.ae - tilt * s.e[:, :, None]) * (
                n_frames / (whole.e[0, :, None] * length)
            )
        else:
            of_third = sum_ah3 - 3 * square_h * sum_ah - ah3 * w - cube_h * zeroth
            of_third -= 3 * (ah2 * linear + ah * (square - square_h * w))
            of_third *= -scale * unit / 6
            of_first = -unit * scale * (sum_ah - ah * w)
            if about_mean:
                of_first, of_second, of_third = _sort_by_joint_order(of_first, of_second, of_third)
            of_values = unit * zeroth + of_first
            if order == 2:
                of_values = of_values + of_second
        members = of_values[:, :-1]
        if own_runs:
            members = members.copy()
            members[:, own_runs] = 0.0
        against = members - members.mean(axis=1, keepdims=True)
        return of_values, against, of_second[:, :-1], of_third[:, :-1], unit * zeroth[:, -1]

    sampling, centred, of_second, of_third, of_mean = squared_errors(moments, influence)
    if about_mean:
        first, second, third = _sort_by_joint_order(first, second, third)
    plain = moments.origin + mean_a
    values = plain + first + (second if order == 2 else 0.0)
    if method == "direct":
        values = moments.origin + tilt
    _, _, variance, _, fourth = total.a[0] / total.w[0]
    variance = np.maximum(variance, 0.0)
    # the square of a tiny variance may be 0, as of events in frames with nearly no weight
    fluctuating = np.where(variance**2 > np.finfo(float).tiny, variance, 1.0)
    # (K, m) −⅙ b³ times a fourth cumulant of variance², and the kurtosis of Gaussian noise
    cube = first[:-1] ** 3 / (6 * fluctuating)
    of_kurtosis = 24 * np.minimum(1.0, of_mean.value / fluctuating)
    higher = [
        (second[:-1], of_second.value),
        (cube * (fourth / fluctuating**2 - 3), cube**2 * of_kurtosis),
        (third[:-1], np.broadcast_to(of_third.value, third[:-1].shape)),
    ]
    return MemberAverages(
        reference=plain[-1],
        values=values,
        first=(plain + first)[:-1] - (plain + first)[-1],
        higher=np.array(higher),
        sampling=sampling.value,
        sampling_centred=centred.noise,
        sampling_reference=of_mean.value,
        error_variance=of_mean.error_variance,
        variance=scale * variance,
        uncorrelated=np.maximum(total.ww[0, 2], 0.0) / total.w[0] ** 2,
        drift=total.ww[0, 1] / total.ww[0, 0],
        disagreement=_measure_disagreement(moments, mean_a[-1], mean_w),
        **_measure_stationarity(moments, mean_a[-1], mean_h[:-1]),
    )


def memory(moments: Moments) -> dict[str, float]:
    """Measure the autocorrelation of an observable that is one number, from its block sums.

    Returns:
        "inefficiency", the frames per independent frame, and "relaxations", the number of slow
        relaxation times in the run, as in `Evidence`. Both refer to the average under the potential
        that drove the run.
    """
    total = moments.total
    error2 = _error_of_reference(moments)
    _, _, independent = total.about(total.ah[0, 0] / total.w[0], 0 * total.h[0, 1]).ww[0]
    value = error2.value.item()
    error_variance = error2.error_variance.item()
    return {
        "inefficiency": value * total.w[0] ** 2 / max(independent.item(), 1e-300),
        "relaxations": value**2 / error_variance if error_variance else np.inf,
    }


def _error_of_reference(moments: Moments) -> Variance:
    """Return the squared errors (m,) of the average under the potential that drove the run."""
    total = moments.total
    mean = total.ah[0, 0, -1] / total.w[0]
    mean_w = total.w[0] / moments.n_frames

    def influence(s: Sums, length: int) -> tuple[Array, ...]:
        """Return what each block of `length` frames, with the sums `s`, adds to the average."""
        return ((s.a[:, 1] - mean * s.w[:, None]) / (mean_w * length),)

    return squared_errors(moments, influence)[0]


def relaxations_of_runs(values: Array, run: CommitteeRun) -> float:
    """Count the slow relaxation times of an observable (n, m) in the runs that carry the weight.

    The weights of another state add fast noise to a series, which hides its slow part. So all
    frames of a run get their mean weight here. With the shares p of the runs, their squared errors
    v and their relaxations r, the result is (Σ p²v)²/Σ (p²v)²/r.

    It is infinite for weights that undo a bias, and for a replica exchange.

    Source: Satterthwaite, Biometrics Bull. 2, 110 (1946), doi:10.2307/3002019.
    """
    weights = run.weights
    is_exchange = all(exchange for _, exchange in weights.sources())
    if not weights.changes_state or is_exchange or not np.ptp(weights.values):
        return np.inf
    level: Array = np.ones(run.n_frames)
    if not weights.one_state:
        run_of = np.repeat(np.arange(len(weights.lengths)), weights.lengths)
        level = np.bincount(run_of, weights.values)[run_of] / np.array(weights.lengths)[run_of]
    even = replace(weights, values=level, states=weights.states[:, :0], counts=np.empty(0))
    plain = ensemble(np.zeros((run.n_frames, 1)), run.kT_eV, "mean", even)
    size = _CHUNK // MAX_BLOCKS
    errors = [
        _error_of_reference(sum_over_blocks(values[:, part], plain, direct=False))
        for part in chunks(values.shape[1], size)
    ]
    uncertainty = sum(x.error_variance.sum() for x in errors)
    return float(sum((x.value**2).sum() for x in errors) / uncertainty) if uncertainty else np.inf


def _measure_stationarity(moments: Moments, mean_a: Array, mean_h: Array) -> dict[str, Array]:
    """Measure the drift of an average, and find the block of frames that dominates its errors.

    The replicas of an exchange are taken to drift together.

    Args:
        mean_a: (m,) average of the observable, minus the origin of `moments`.
        mean_h: (K,) average of h = (V − V_ref)/kT of each member.

    Returns:
        The fields `trend` and `heaviest` of `MemberAverages`, by name.
    """
    of_mean, of_members, in_time = list[Array](), list[Array](), list[Array]()
    whole_weight = moments.total.w[0]  # not 1 for a run that is still going on
    for series in moments.series:
        w, linear, square, _ = series.blocks.h[:, :, :-1].swapaxes(0, 1)
        blocks = series.blocks.a[:, 1] - mean_a * series.blocks.w[:, None]
        spread2 = (square - 2 * mean_h * linear + mean_h**2 * w).sum(axis=1)
        of_mean += np.split(blocks, series.n_replicas)
        weighted = blocks * np.sqrt(np.maximum(spread2, 0.0))[:, None]
        of_members += np.split(weighted, series.n_replicas)
        if (sampled := series.sampled) is not None:
            states = series.length * (sampled.a[:, 1] - mean_a * sampled.w[:, None])
            blocks = by_replica(series, blocks, states).sum(axis=1)
        in_time.append(blocks / whole_weight)
    return {
        "trend": drift(in_time),
        "heaviest": np.array([heaviest(of_mean), heaviest(of_members)]),
    }


def _measure_disagreement(moments: Moments, mean: Array, mean_w: float) -> Array:
    """Return χ² per degree of freedom (m,) between the averages of pooled runs of one state.

    It is 0 for a single run, and for runs that MBAR pools.

    Args:
        mean: (m,) average over all runs, minus the origin of `moments`.
        mean_w: mean weight of a frame.
    """
    if len(moments.series) < 2 or moments.by_state is not None:
        return np.zeros(len(mean))

    def contribution(sums: Sums, length: int) -> Array:
        """Return the weighted deviation from the pooled mean, for blocks of `length` frames."""
        return (sums.a[:, 1] - mean * sums.w[:, None]) / (mean_w * length)

    between, within = np.zeros(len(mean)), np.zeros(len(mean))
    for series in moments.series:
        deviation = contribution(series.total, series.n_frames)[0]
        states = None if series.sampled is None else contribution(series.sampled, 1)
        error2 = variance(series, contribution(series.blocks, series.length), states).value
        between += series.n_frames * deviation**2
        # runs of one state share one variance, which a short run alone hardly shows
        within += series.n_frames**2 * error2 / moments.n_frames
    chi2 = np.where(within > 0, between / np.where(within > 0, within, 1.0), 0.0)
    return np.asarray(chi2 / (len(moments.series) - 1))
