"""Averages of observables with a sampling error and, from reweighting to members, a model error."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from numpy.typing import ArrayLike, NDArray

from ..base.arrays import Array
from ..base.checks import expect
from ..base.reasons import Detail, Kind, Reason, separate_details, verdict_of
from ..errors import QuorumError
from .centring import judge_average
from .distance import (
    FEWEST_ATOMS,
    compute_distances,
    estimate_second_orders,
    harmonic_size,
    judge_distances,
    nonlinearity,
    thermal_share,
)
from .ensemble import CommitteeRun, FrameWeights, check_method, ensemble, finite
from .equilibration import MEAN_OF_RELAXATION
from .expansion import (
    MemberAverages,
    Overlap,
    estimate,
    overlap,
    relaxations_of_runs,
    spread,
    upper_bound,
    without_noise,
)
from .melting import excess_scatter
from .model_error import widen_skewed_noise
from .origin import Origin
from .result import Result, added_model_errors
from .timeseries import block_length
from .verdict import (
    Evidence,
    Heaviest,
    Order,
    allow_for_drift,
    allow_for_slow_relaxations,
    judge,
    severity,
)

_OWN_SHARE = 1e-3  # least difference between members' own observables, over their fluctuation
_MINOR_SHIFT = 0.5  # reweighting is minor if it moves members by less than this times their spread
RUN_FAR_MEMBERS = "run {members} alone in this state, and add each such run with --pool"
OF_DRIFT = Detail("most of the sampling error allows for a possible drift; run longer to lower it")


@dataclass(frozen=True)
class Reweighted(Result):
    """An average with its two errors; "…" is the shape of the observable in one frame.

    Attributes:
        mean: (…) average under the mean of the members.
        members: (K, …) average under each member; (K, K_a, …) for an independent committee of
            observables.
        model_error: (…) standard deviation over the members, without the part due to sampling
            noise. It is 0 if the run does not resolve it, see `model_error_bound`. Like the next
            two, it is NaN without a committee.
        model_error_uncorrected: (…) standard deviation over the members, with sampling noise.
        model_error_noise: (…) part of the uncorrected error that is due to sampling noise.
        statistical_error: (…) sampling error of `mean`; it includes the correlation of frames.
        members_statistical_error: (K, …) sampling error of each member's average.
        reference_mean: (…) average under the potential that drove the run.
        effective_samples: (K,) number of frames left by reweighting to each member, (Σw)²/Σw².
        sigma_h: (K,) standard deviation of (V_i − V_ref)/kT.
        second_to_first_order: (…) second over first order of the cumulant expansion, rms over the
            members. The noise of the second order is taken out.
        statistical_inefficiency: (…) frames per independent frame.
        verdict: "ok", "doubtful" or "invalid".
        reasons: sentences on each doubt, with numbers and remedies; empty if ok.
        notes: further remarks, e.g. that the model error is too small for this run.
        n_frames, n_members, kT_eV, method, order: size of the input, and the options used.
        independent_frames: number of independent frames, from all components together.
        origin: name, unit, committee and runs, as far as they are known.
        distances: (K,) distance ε = sigma_h/√(1.5 N) of each member from the driving potential;
            None without a committee, or if the number of atoms is not known.
        own_runs: the members whose averages are from runs of their own.
    """

    mean: Any
    members: Array
    model_error: Any
    model_error_uncorrected: Any
    model_error_noise: Any
    statistical_error: Any
    members_statistical_error: Array
    reference_mean: Any
    effective_samples: Array
    sigma_h: Array
    second_to_first_order: Any
    statistical_inefficiency: Any
    verdict: str
    reason_details: list[Reason]
    notes: list[str]
    n_frames: int
    n_members: int
    kT_eV: float
    method: str
    order: int
    independent_frames: float = np.nan
    origin: Origin = field(default=Origin(), repr=False, compare=False)
    distances: Array | None = None
    own_runs: tuple[int, ...] = ()
    details: tuple[str, ...] = field(default=(), repr=False)  # notes that only --verbose prints

    def __post_init__(self) -> None:
        """Finish as every result does, and list the notes meant for --verbose in `details`."""
        super().__post_init__()
        separate_details(self)

    @property
    def sampling_error(self) -> Any:
        """(…) `statistical_error`, under the name that every result has."""
        return self.statistical_error

    @property
    def model_error_bound(self) -> Any:
        """(…) upper bound of a model error that the run does not resolve; right in 9 of 10 runs."""
        sizes = self.members.shape[: self.members.ndim - np.ndim(self.mean)]
        n_members = min((n for n in sizes if n > 1), default=1)
        return upper_bound(self.model_error_uncorrected, self.model_error_noise, n_members)


def reweight(
    observable: ArrayLike,
    member_energies_eV: ArrayLike,
    *,
    kT_eV: float,
    reference: str | int | ArrayLike = "mean",
    method: str = "auto",
    weights: ArrayLike | FrameWeights | None = None,
    order: int = 1,
    committee: str | None = None,
    n_atoms: int | None = None,
    own_runs: tuple[int, ...] = (),
    liquid_volumes: Array | None = None,
) -> Reweighted:
    """Average an observable, and give it a sampling error, a model error and a verdict.

    Args:
        observable: (n,) or (n, …); with `committee`, (n, K) or (n, K, …).
        member_energies_eV: (n, K) energies of the members in the same frames; (n, 1) for one
            potential without a committee.
        kT_eV: thermal energy of the run.
        reference: the potential that drove the run: "mean" of the members, the index of one of
            them, or its energies in eV (n,), e.g. of a weighted baseline.
        method: "direct" reweighting is exact, but leaves only n e^{−var h} effective samples. The
            "cumulant" expansion suits large systems. "auto" takes direct reweighting if it is
            reliable for all members, else the method with the better verdict. The members of
            `quorum fit` are a linear response, and for them it takes the first order.
        weights: (n,) weights of the frames; equal if None. `FrameWeights` also describe several
            runs, and weights that were estimated from the frames: see `bias_weights`,
            `temperature_weights` and `mbar_weights`. kT_eV is that of the weighted frames.
        order: order of the cumulant expansion, 1 or 2.
        committee: None for one observable. "paired": observable[:, i] belongs to member i, as its
            energy does. "independent": observable[:, j] is member j of another committee, and the
            squares of the two model errors are added.
        n_atoms: number of atoms, if all of them contribute alike to the observable, as to an energy
            or a volume. The verdict on a large box needs it. From 30 atoms on, paired energies are
            expanded about their mean, which is exact for harmonic crystals.

    Raises:
        QuorumError: arrays of different lengths, NaN, fewer than two frames, or a kT not in eV.

    Source: G. Imbalzano et al., J. Chem. Phys. 154, 074102 (2021), doi:10.1063/5.0036522.
    """
    method = check_method(method, order)
    run = replace(ensemble(member_energies_eV, kT_eV, reference, weights), own_runs=own_runs)
    axes: Any = {None: [], "paired": [run.n_members], "independent": ["members"]}
    expect(committee in axes, "committee", committee, 'None, "paired" or "independent"')
    values = finite("observable", observable, run.n_frames, *axes[committee], "…")
    overlaps = overlap(run)
    if n_atoms and run.n_members > 1:
        share = 1.0 if committee else thermal_share(values.reshape(len(values), -1), run)
        size = harmonic_size(run, n_atoms, liquid_volumes)
        overlaps = replace(overlaps, harmonic_size=size, thermal_share=share)
    if committee == "paired":
        source = with_mean(values)
        shape = values.shape[2:]
    else:
        source = values.reshape(len(values), -1)
        shape = values.shape[1:]

    method = "cumulant" if method == "auto" and run.is_linear else method
    is_bulk = (n_atoms or 0) >= FEWEST_ATOMS
    is_energy = is_bulk and committee == "paired" and _follows_member_energies(source, run)
    of_mean = values.mean(axis=1) if committee else values
    relaxations = relaxations_of_runs(of_mean.reshape(len(values), -1), run)

    def average(method: str) -> Reweighted:
        """Compute the result by one method, "direct" or "cumulant".

        If the expansion of a bulk system is otherwise "ok" and the members' mean did not drive the
        run, the reweighting to that mean is judged too.
        """
        if committee == "independent":
            return _average_independent_committee(values, run, overlaps, method, order, relaxations)
        result = estimate(
            source, run, method=method, order=order, about_mean=is_energy or run.is_linear
        )
        about = run.kT_eV, run.n_frames, method, order, shape
        summary = summarise(result, overlaps, *about, relaxations=relaxations)
        if method == "direct" or run.driven_by_mean or not is_bulk or summary.verdict != "ok":
            return summary
        width = overlaps.thermal_share * np.sqrt(result.variance.mean())
        squares = summary.sampling_error**2 + np.nan_to_num(summary.model_error) ** 2
        doubts = judge_average(run, n_atoms or 0, order, width, np.sqrt(np.mean(squares)))
        return replace(
            summary, verdict=verdict_of(doubts), reason_details=summary.reason_details + doubts
        )

    return add_distances(by_method(method, average), run, n_atoms)


def add_distances(
    result: Reweighted, run: CommitteeRun, n_atoms: int | None, names: Sequence[str] = ()
) -> Reweighted:
    """Add the members' distances ε to an average, and a reason that names those too far away.

    No reason is added for direct reweighting with enough samples, for members that are a linear
    response, for a few atoms, whose higher orders the run resolves, or for a spread that hardly
    rests on reweighting.

    Args:
        n_atoms: number of atoms; with None, the result is returned unchanged.
        names: names of the members, for the reason.
    """
    if not n_atoms or run.n_members < 2:
        return result
    distances = compute_distances(result.sigma_h, n_atoms)
    if is_exact(result) or run.is_linear or n_atoms < FEWEST_ATOMS or is_spread_static(result):
        return replace(result, distances=distances)
    reweighted = np.where(np.isin(range(run.n_members), run.own_runs), 0.0, distances)
    doubts = judge_distances(reweighted, RUN_FAR_MEMBERS, names=names)
    reasons = [*doubts, *(x for x in result.reason_details if x.kind != Kind.FAR_MEMBERS)]
    verdict = verdict_of(doubts, result.verdict)
    return replace(result, distances=distances, verdict=verdict, reason_details=reasons)


def is_exact(result: Reweighted) -> bool:
    """Return whether a result is from direct reweighting that leaves enough effective samples."""
    return result.method == "direct" and Kind.FEW_EFFECTIVE_SAMPLES not in result.reason_kinds


def is_spread_static(result: Reweighted) -> bool:
    """Return whether the model error is mainly due to the members' own values, not to reweighting.

    Reweighting moves an average by at most about σ_a σ_h, the product of the standard deviations of
    the observable and of h. Own values, such as the members' energies, may differ by far more. It
    is False unless the method is the cumulant expansion.
    """
    variance = np.mean(np.square(result.sampling_error)) * result.independent_frames
    shift2 = variance * np.mean(result.sigma_h**2)
    is_large = shift2 < _MINOR_SHIFT**2 * np.mean(np.square(result.model_error))
    return bool(is_large and result.method == "cumulant")


def _follows_member_energies(values: Array, run: CommitteeRun) -> bool:
    """Return whether the members' observables (n, K + 1, m) differ as their energies do.

    This recognises energies and enthalpies: the deviations of the members from their mean must have
    a correlation above 0.999 with those of their energies.
    """
    rows = slice(None, None, block_length(run.n_frames))
    own, h = (x[:, :-1] - x[:, -1:] for x in (values[rows], run.reduced(rows)[..., None]))
    own, h = ((x - x.mean(axis=0)).reshape(-1, x.shape[-1]) for x in (own, h))
    return bool(np.linalg.norm(h.T @ own) > 0.999 * np.linalg.norm(h) * np.linalg.norm(own))


def by_method(method: str, average: Callable[[str], Reweighted]) -> Reweighted:
    """Return `average(method)`; for "auto", choose the method as described in `reweight`."""
    first = average("direct" if method == "auto" else method)
    if method != "auto" or first.verdict == "ok":
        return first
    both = [first, average("cumulant")]
    both.sort(key=lambda result: (severity(result.verdict), len(result.reasons)))
    better, other = both
    if better.method == "direct":
        return replace(
            better, reason_details=list(dict.fromkeys(better.reason_details + other.reason_details))
        )
    return better


def with_mean(values: Array) -> Array:
    """Add the mean over the members: (n, K, …) -> (n, K + 1, m), with the mean last."""
    flat = values.reshape(*values.shape[:2], -1)
    return np.concatenate([flat, flat.mean(axis=1, keepdims=True)], axis=1)


def summarise(
    result: MemberAverages,
    overlap: Overlap,
    kT_eV: float,
    n_frames: int,
    method: str,
    order: int,
    shape: tuple[int, ...],
    *,
    least_error2: float | Array | None = None,
    inefficiency: float = 1.0,
    relaxations: float = np.inf,
) -> Reweighted:
    """Turn the averages under all members into a result with both errors and a verdict.

    Args:
        overlap: how well the frames of the run cover each member.
        method, order: the options with which `result` was estimated.
        shape: shape of the observable in a frame.
        least_error2: least squared error that independent frames can have, if more is known about
            it than `_allow_for_rare_frames` assumes.
        inefficiency, relaxations: as in `Evidence`, of another average on which this one depends.
    """
    correlation = float(_ratio(result.sampling_reference.sum(), result.uncorrelated.sum()))
    result = _allow_for_rare_frames(result, overlap, least_error2)
    first2 = (result.first**2).mean(axis=0)
    is_judged = _select_judged(overlap, method)
    sigma_h = np.where(is_judged, overlap.sigma_h, 0.0)
    higher, of_higher = np.where(is_judged[:, None], result.higher, 0.0).swapaxes(0, 1)
    if overlap.is_linear:  # a shift that all members share is no part of their spread
        higher = higher - higher.mean(axis=1, keepdims=True)
    # noise is taken out of each component separately
    higher2 = np.maximum(0.0, (higher**2 - of_higher).mean(axis=1))
    sizes, noises = (np.sqrt(x.mean(axis=1)) for x in (higher2, of_higher.mean(axis=1)))
    of_each = _ratio(n_frames * result.sampling_reference, result.variance)
    inefficiency = max(1.0, correlation, inefficiency)
    squared_error = result.sampling_reference.sum()
    error_variance = result.error_variance.sum()
    slow = (
        float((result.sampling_reference**2).sum() / error_variance) if error_variance else np.inf
    )
    independent = float(result.variance.sum() / squared_error) if squared_error else np.inf
    fewest = min(n_frames / inefficiency, independent)
    centred = widen_skewed_noise(result.values[:-1], result.sampling_centred, fewest)
    model, uncorrected, noise = spread(result.values[:-1], centred)
    disagreement = float(result.disagreement.mean())
    freedom = overlap.n_runs - 1 if overlap.one_state else 0
    scatter = excess_scatter(freedom * disagreement, freedom)
    widening, relaxations = allow_for_slow_relaxations(
        n_frames / inefficiency, min(relaxations, slow)
    )
    scatter = max(scatter, widening)
    bias2, drift = _estimate_drift(result.trend, n_frames / inefficiency)
    errors = np.sqrt(scatter**2 * result.sampling + bias2)
    notes: list[str] = [OF_DRIFT] if bias2 > result.sampling[-1].mean() else []
    sigma_a = overlap.thermal_share * float(np.sqrt(result.variance.mean()))
    harmonic = overlap.harmonic_size, sigma_h, sigma_a
    shared_order = float(np.sqrt(np.mean(estimate_second_orders(*harmonic) ** 2)))
    evidence = Evidence(
        method=method,
        n_frames=n_frames,
        weighted_frames=min(overlap.frames, float(overlap.expected[-1])),
        independent_frames=independent,
        inefficiency=inefficiency,
        effective_samples=np.where(
            is_judged, np.minimum(overlap.samples, overlap.expected[:-1]), n_frames
        ),
        sigma_h=sigma_h,
        first=float(np.sqrt(first2.mean())),
        higher=tuple(map(Order, ("second", "third", "third"), sizes.tolist(), noises.tolist())),
        sampling=float(np.sqrt(result.sampling[-1].mean())),
        relaxations=relaxations,
        n_runs=overlap.n_runs,
        disagreement=disagreement,
        drift=drift,
        average=_heaviest(result.heaviest[0], result.sampling_reference),
        members=_heaviest(result.heaviest[1], np.nan_to_num(uncorrected) ** 2),
        noise=float(np.sqrt(np.mean(np.square(noise)))),
        is_linear=overlap.is_linear,
        has_constant_gaps=_has_only_constant_gaps(result, overlap),
        advice_on_weights=overlap.advice_on_weights,
        nonlinearity=nonlinearity(*harmonic, float(np.sqrt(np.mean(model**2)))),
        shared_order=shared_order if overlap.is_driven_by_mean else None,
    )
    verdict, reasons = judge(evidence)

    def shaped(values: Array) -> Any:
        """Give the last axis (m,) the shape of the observable in a frame."""
        return values.reshape((*values.shape[:-1], *shape))[()]  # a plain number without axes

    return Reweighted(
        mean=shaped(result.values[-1]),
        members=shaped(result.values[:-1]),
        model_error=shaped(model),
        model_error_uncorrected=shaped(uncorrected),
        model_error_noise=shaped(noise),
        statistical_error=shaped(errors[-1]),
        members_statistical_error=shaped(errors[:-1]),
        reference_mean=shaped(result.reference),
        effective_samples=overlap.samples,
        sigma_h=overlap.sigma_h,
        second_to_first_order=shaped(np.sqrt(_ratio(higher2[0], first2))),
        statistical_inefficiency=shaped(np.where(result.variance > 0, of_each, 1.0)),
        independent_frames=n_frames / inefficiency,
        verdict=verdict,
        reason_details=reasons,
        notes=unresolved(model, noise) + notes,
        n_frames=n_frames,
        n_members=len(overlap.samples),
        kT_eV=kT_eV,
        method=method,
        order=order,
    )


def _estimate_drift(trend: Array, n_independent: float) -> tuple[float, float]:
    """Estimate how a drift from the start to the end of the runs affects an average.

    A drift that may be due to chance widens the error of a single number. That of a curve is not
    widened, as its many points do not drift together by chance.

    Args:
        trend: (2, m) squared change of each component, and the squared error of this change.
        n_independent: number of independent frames.

    Returns:
        The term to add to the squared sampling error, and the drift in standard errors that the
        verdict is to use.
    """
    change2, error2 = trend.sum(axis=1)
    drift = float(np.sqrt(_ratio(change2, error2)))
    if trend.shape[1] != 1:
        return 0.0, drift
    share, drift = allow_for_drift(n_independent, drift)
    return float((share * MEAN_OF_RELAXATION) ** 2 * change2), drift


def _select_judged(overlap: Overlap, method: str) -> NDArray[np.bool_]:
    """Return a mask (K,) of the members whose reweighting the verdict must judge.

    Members with runs of their own are left out, unless the mean is reweighted too and
    `judge_average` does not judge it. The overlap of all members then stands for that of the mean.
    """
    has_sound_mean = overlap.is_driven_by_mean or (method == "cumulant" and overlap.harmonic_size)
    return ~np.isin(range(len(overlap.sigma_h)), overlap.own_runs if has_sound_mean else ())


def _has_only_constant_gaps(result: MemberAverages, overlap: Overlap) -> bool:
    """Return whether the members' energies differ only by constants, which hides the model error.

    It is False if the observable is a constant itself. It is also False if the members' own values
    of the observable, such as energies, differ: they give a model error.
    """
    if overlap.sigma_gap > overlap.rounding:
        return False
    # rounding moves an average by σ_a σ_gap at most
    of_rounding = np.sqrt(result.variance.mean()) * max(2 * overlap.sigma_gap, _OWN_SHARE)
    return bool(np.sqrt(np.mean(result.first**2)) < of_rounding)


def _heaviest(shares: Array, weights: Array) -> Heaviest:
    """Summarise, over m components, the block of frames that dominates a sum of squares.

    Args:
        shares: (2, m) that block's part of the sum, and its place in the run from 0 to 1.
        weights: (m,) squared errors of the components.

    Returns:
        The weighted mean of the parts, and the place for the component with the largest weight.
        Both are 0 if `shares` is empty or all weights are 0.
    """
    share, place = shares
    total = float(weights.sum())
    if not total or not len(share):
        return Heaviest()
    return Heaviest(float(share @ weights) / total, float(place[weights.argmax()]))


def unresolved(model_error: Any, noise: Any) -> list[str]:
    """Return a note if sampling noise hides the model error of all components, else no notes."""
    if np.any(model_error) or not np.any(noise):
        return []
    size = np.sqrt(np.mean(np.square(noise)))
    text = f"the model error is hidden below the sampling noise of {size:.2g}; run longer to see it"
    return [Detail(text)]


def _allow_for_rare_frames(
    result: MemberAverages, overlap: Overlap, least_error2: float | Array | None
) -> MemberAverages:
    """Raise sampling errors to what the distribution of the frames' weights implies.

    Rare frames with large weights decide about an average and its error. Without them, the mean of
    a run is too close to that of the sampled state, and its error is too small.
    With equal weights, `result` is returned unchanged.

    Args:
        least_error2: a further lower limit (m,) of the squared error that independent frames would
            have; None if none is known.
    """
    if overlap.frames > 0.999 * overlap.expected[-1] and abs(overlap.drift) < 1e-6:
        return result  # equal weights
    # part of the observable that follows ln w: squared weights move both
    variance = np.where(result.variance > 0, result.variance, 1.0)
    follows = np.minimum(1.0, result.drift**2 / (variance * max(overlap.drift**2, 1e-12)))
    least = variance * (1 + follows * (overlap.excess - 1)) / max(overlap.expected[-1], 1.0)
    if overlap.is_bounded:
        least = np.zeros_like(least)
    if least_error2 is not None:
        least = np.maximum(least, least_error2)
    claimed = result.sampling_reference
    growth = least / np.where(result.uncorrelated > 0, result.uncorrelated, least)
    missing = np.maximum(0.0, np.minimum(growth * claimed, result.variance) - claimed)
    return replace(result, sampling=result.sampling + missing, sampling_reference=claimed + missing)


def _ratio(above: Any, below: Any) -> Array:
    """Return above/below, and 0 where `below` is not positive."""
    return np.where(below > 0, above / np.where(below > 0, below, 1.0), 0.0)


def _average_independent_committee(
    values: Array, run: CommitteeRun, overlap: Overlap, method: str, order: int, relaxations: float
) -> Reweighted:
    """Average an observable that has a committee of its own. The variances of both committees add.

    It is taken over all pairs of members, as in doi:10.1063/5.0036522, equations 26–28. The
    variances there are smaller by a factor of 1 − 1/K for each committee, which treats the pairs
    as independent.

    Args:
        values: (n, K_a, …) the observable in each frame, from each of its K_a ≥ 2 members.
        method, order: as in `evaluate`.
        relaxations: number of slow relaxation times in the runs, for the verdict.
    """
    n_frames, n_a, *shape = values.shape
    n_V = run.n_members
    grid = (n_a, -1)
    if n_a < 2:
        raise QuorumError("observable: got 1 member, expected at least 2; leave out committee=")

    def averages(part: Array) -> MemberAverages:
        """Average an array (n, …), flattened, under every member of the potential's committee."""
        return estimate(part.reshape(n_frames, -1), run, method=method, order=order)

    mean = values.mean(axis=1)
    about = run.kT_eV, n_frames, method, order, tuple(shape)
    summary = summarise(averages(mean), overlap, *about, relaxations=relaxations)
    every = averages(values)
    _, whole_V, noise_V = (
        (part**2).reshape(grid).mean(axis=0)
        for part in spread(every.values[:-1], every.sampling_centred)
    )
    if n_V == 1:  # one potential has no spread: only that of the observables remains
        noise_V = np.zeros_like(noise_V)
        whole_V = np.zeros_like(whole_V)
    noise_a = averages(values - mean[:, None]).sampling_reference
    noise_a = noise_a.reshape(grid).sum(axis=0) / (n_a - 1)
    whole_a = every.reference.reshape(grid).var(axis=0, ddof=1)
    whole_a[whole_a < (1e-12 * np.abs(every.reference).max()) ** 2] = 0.0  # rounding

    def combine(error_a: Array, error_V: Array) -> Any:
        """Return the root of the sum of two variances, one from each committee."""
        return np.sqrt(error_a + error_V).reshape(shape)[()]

    model_V = without_noise(whole_V, noise_V, n_V) if n_V > 1 else whole_V
    own = without_noise(whole_a, noise_a, n_a)
    bound = upper_bound(whole_V**0.5, noise_V**0.5, n_V)
    model = added_model_errors(own**0.5, model_V**0.5, bound).reshape(shape)[()]
    noise = combine(noise_a, noise_V)
    return replace(
        summary,
        members=every.values[:-1].reshape(n_V, n_a, *shape),
        members_statistical_error=np.sqrt(every.sampling[:-1]).reshape(n_V, n_a, *shape),
        model_error=model,
        model_error_uncorrected=combine(whole_a, whole_V),
        model_error_noise=noise,
        notes=unresolved(model, noise),
    )


# --- Functions of averages ------------------------------------------------------------------------


def function_of_average(
    function: Callable[[Any], ArrayLike],
    observable: ArrayLike,
    member_energies_eV: ArrayLike,
    *,
    committee: str | None = None,
    **options: Any,
) -> tuple[Reweighted, Array]:
    """Compute a function f(⟨a⟩) of the average of an observable, with its errors.

    Errors are those of f to first order. The values of the members are exactly f of their averages;
    for an independent committee, which has many pairs, they are of first order too.

    Args:
        function: takes an average, in the shape of the observable in a frame, and returns a number
            or an array.
        observable, member_energies_eV, committee, options: as in `reweight`.

    Returns:
        The result, and the linearised function in every frame, whose average has these errors.

    Raises:
        QuorumError: as `reweight`; also if the function fails or is not finite at an average.
    """

    def f(average: Array) -> Array:
        """Call the user's function; raise `QuorumError` if it fails or is not finite."""
        try:
            value = function(average)
        except Exception as error:
            raise QuorumError(
                f"function: failed on an average of shape {np.shape(average)} with "
                f"{type(error).__name__}: {error}"
            ) from error
        return finite("function", value, "…")

    values = np.asarray(observable, dtype=float)
    several = committee == "independent"
    if several:
        average = reweight(values.mean(axis=1), member_energies_eV, committee=None, **options)
    else:
        average = reweight(values, member_energies_eV, committee=committee, **options)
    point = np.asarray(average.mean)
    steps = np.asarray(average.statistical_error)
    value = f(point)
    linear = np.zeros((*values.shape[: values.ndim - point.ndim], *value.shape)) + value
    for index in np.ndindex(point.shape):
        if steps[index] > 0:  # central differences over one standard error
            step = np.zeros(point.shape)
            step[index] = steps[index]
            slope = (f(point + step) - f(point - step)) / (2 * steps[index])
            linear += np.multiply.outer(values[(..., *index)] - point[index], slope)
    result = reweight(linear, member_energies_eV, committee=committee, **options)
    if not several:
        result = replace(result, members=np.array([f(member) for member in average.members]))
    return result, linear
