"""Free energies of the members, and their differences between phases."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from operator import attrgetter
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..base.reasons import (
    Kind,
    Reason,
    doubted,
    take_sentences,
)
from ..errors import QuorumError
from ..migrations.moved_modules import find_moved_name
from .distance import FEWEST_ATOMS, compute_distances, judge_distances
from .ensemble import METHODS, CommitteeRun, FrameWeights, check_method, ensemble
from .expansion import overlap, spread, squared_errors, sum_over_blocks
from .members import are_linear
from .moments import Sums
from .origin import Origin, check_same_committee, joined_origin
from .result import Result
from .verdict import Evidence, Order, judge_free_energy, worst


@take_sentences
@dataclass(frozen=True)
class FreeEnergies(Result):
    """Free energies F_i − F_ref of the members, or their difference between two runs, in eV.

    Attributes:
        members_eV, statistical_errors_eV: (K,) free energy of each member and its sampling error.
        mean_eV: free energy of the mean of the members; 0 if this potential drove the run.
        model_error_eV: standard deviation over the members, without sampling noise.
        model_error_uncorrected_eV, noise_eV: standard deviation over the members with sampling
            noise, and that of the noise alone.
        centred_errors_eV: (K,) sampling error of each member minus the mean over the members.
        effective_samples, sigma_h, distances: (K,) as in `Reweighted`; the worst among the runs.
        verdict, reasons: as in `Reweighted`.
    """

    members_eV: Array
    mean_eV: float
    statistical_errors_eV: Array
    model_error_eV: float
    model_error_uncorrected_eV: float
    noise_eV: float
    centred_errors_eV: Array
    effective_samples: Array
    sigma_h: Array
    verdict: str
    reason_details: list[Reason]
    origin: Origin = field(default=Origin("free energy", "eV"), repr=False, compare=False)
    distances: Array | None = None
    has_limit: bool = field(default=False, repr=False)  # the limit of the distances applies

    mean = property(attrgetter("mean_eV"))
    members = property(attrgetter("members_eV"))
    model_error = property(attrgetter("model_error_eV"))
    model_error_noise = property(attrgetter("noise_eV"))

    @property
    def sampling_error(self) -> float:
        """Sampling error of `mean_eV`: 0 if that potential drove the run, else that of a member."""
        return float(np.sqrt(np.mean(self.statistical_errors_eV**2))) if self.mean_eV else 0.0

    def per(self, n: int) -> FreeEnergies:
        """Return the free energies divided by a number of atoms n."""
        if n < 1:
            raise QuorumError(f"n: got {n}, expected a positive number of atoms")
        return combined([(self, 1 / n)])

    def minus(self, other: FreeEnergies) -> FreeEnergies:
        """Subtract the free energies of another, independent run, member by member."""
        return combined([(self, 1.0), (other, -1.0)])


def join_distances(parts: Sequence[FreeEnergies]) -> dict[str, Any]:
    """Return the fields `distances` and `has_limit` for a result that combines several runs.

    Each member gets its largest distance ε among the runs. The distances are None unless every run
    has them.
    """
    known = [part.distances for part in parts if part.distances is not None]
    if not known or len(known) < len(parts):
        return {"distances": None, "has_limit": False}
    return {"distances": np.max(known, axis=0), "has_limit": any(x.has_limit for x in parts)}


def judge_far_members(parts: Sequence[FreeEnergies]) -> list[Reason]:
    """Return one reason that names the members that are too far away in any of several runs.

    Only runs to which the limit of the distance ε applies count. The list is empty if no member
    exceeds it.
    """
    limited = [part.distances for part in parts if part.has_limit and part.distances is not None]
    if not limited:
        return []
    return judge_distances(np.max(limited, axis=0), "run {members} alone, and compare the results")


def join_reasons(parts: Sequence[FreeEnergies]) -> list[Reason]:
    """Collect the reasons of several runs, merging those on members that are too far away."""
    others = (x for part in parts for x in part.reason_details if x.kind != Kind.FAR_MEMBERS)
    return [*judge_far_members(parts), *others]


def with_spread(members_eV: Array, centred_errors_eV: Array, **others: Any) -> FreeEnergies:
    """Make `FreeEnergies` whose model error is the spread of the members without sampling noise.

    Args:
        members_eV, centred_errors_eV: (K,) as in `FreeEnergies`.
        others: the remaining fields, except for the model errors and their noise.
    """
    model, uncorrected, noise = map(float, spread(members_eV, centred_errors_eV**2))
    return FreeEnergies(
        members_eV=members_eV,
        centred_errors_eV=centred_errors_eV,
        model_error_eV=model,
        model_error_uncorrected_eV=uncorrected,
        noise_eV=noise,
        **others,
    )


def combined(parts: Sequence[tuple[FreeEnergies, float]]) -> FreeEnergies:
    """Form a linear combination of free energies from independent runs, member by member.

    Args:
        parts: pairs of free energies and their factor.

    Raises:
        QuorumError: the parts are of different committees.
    """
    sizes = [len(part.members_eV) for part, _ in parts]
    if len(set(sizes)) > 1:
        raise QuorumError(f"free energies: got {' and '.join(map(str, sizes))} members")
    origins = [part.origin for part, _ in parts]
    for origin in origins[1:]:
        check_same_committee(origins[0], origin, (sizes[0], sizes[0]))

    def hypot(errors: str) -> Array:
        """Add in squares the errors (K,) of all parts, each times its factor.

        `errors` is the name of the field of `FreeEnergies` that holds them.
        """
        squares = [(factor * getattr(part, errors)) ** 2 for part, factor in parts]
        return np.sqrt(np.sum(squares, axis=0))

    return with_spread(
        np.sum([factor * part.members_eV for part, factor in parts], axis=0),
        hypot("centred_errors_eV"),
        mean_eV=sum(factor * part.mean_eV for part, factor in parts),
        statistical_errors_eV=hypot("statistical_errors_eV"),
        effective_samples=np.min([part.effective_samples for part, _ in parts], axis=0),
        sigma_h=np.max([part.sigma_h for part, _ in parts], axis=0),
        verdict=worst(*(part.verdict for part, _ in parts)),
        reason_details=join_reasons([part for part, _ in parts]),
        **join_distances([part for part, _ in parts]),
        origin=joined_origin(origins, origins[0].name, origins[0].unit),
    )


def shifts_with_errors(members_eV: Array, errors_eV: Array) -> FreeEnergies:
    """Make `FreeEnergies` from values that were not found by reweighting; the verdict is "ok".

    Args:
        members_eV: (K,) free energy of each member, relative to the mean of the members, which is
            taken to have driven the run.
        errors_eV: (K,) their sampling errors.
    """
    unknown = np.full(len(members_eV), np.nan)
    return with_spread(
        members_eV,
        errors_eV,
        mean_eV=0.0,
        statistical_errors_eV=errors_eV,
        effective_samples=unknown,
        sigma_h=unknown,
        verdict="ok",
        reason_details=[],
    )


def free_energies(
    member_energies_eV: ArrayLike,
    *,
    kT_eV: float,
    reference: str | int | ArrayLike = "mean",
    method: str = "cumulant",
    weights: ArrayLike | FrameWeights | None = None,
    order: int = 2,
    n_atoms: int | None = None,
) -> FreeEnergies:
    """Compute the free energies of all members from one run, relative to its driving potential.

    F_i − F_ref = −kT ln⟨e^{−ΔV_i/kT}⟩ ≈ ⟨ΔV_i⟩ − var ΔV_i/2kT, with ΔV_i = V_i − V_ref.

    Args:
        member_energies_eV: (n, K) energies of the whole system.
        kT_eV, reference, weights: as in `reweight`.
        method: "cumulant" expansion, or "direct", which is exact but needs effective samples.
        order: order of the cumulant expansion: 1 (⟨ΔV_i⟩) or 2 (exact if ΔV_i is Gaussian). The
            first order lacks −var ΔV_i/2kT. No error includes this term, which is similar for all
            members. Those of `quorum fit` are a linear response: they differ from their mean to
            first order only.
        n_atoms: number of atoms. It gives the `distances` of the members, and a doubt on those that
            are too far away.

    Raises:
        QuorumError: as `reweight`.

    Source: R. W. Zwanzig, J. Chem. Phys. 22, 1420 (1954), doi:10.1063/1.1740409.
    """
    check_method(method, order, METHODS[1:])
    run = ensemble(member_energies_eV, kT_eV, reference, weights)
    if run.n_members < 2:
        raise QuorumError("member_energies_eV: got 1 member; one potential has no model error")
    order = 2 if run.is_linear else order  # the same values; their second cumulant is no doubt
    no_observable = np.zeros((run.n_frames, 1))
    overlaps = overlap(run)
    moments = sum_over_blocks(no_observable, run, direct=method == "direct")
    total, n_frames = moments.total, moments.n_frames
    variance = total.h[0, 2] / total.w[0]
    mean_e = total.e[0] / total.w[0]
    # the first cumulants: weighted means of h, which `CommitteeRun.reduced` has subtracted
    values = run.offset_eV / run.kT_eV
    if method == "direct":
        values = values - np.log(mean_e)
    elif order == 2:
        values = values - 0.5 * total.unbias * variance
    is_linear = (method, order) == ("cumulant", 2) and are_linear(run.energies_eV)
    if is_linear:
        h = run.reduced(slice(None))
        values = values + 0.5 * total.unbias * run.weights.values @ (h - h[:, -1:]) ** 2

    def influence(s: Sums, length: int) -> tuple[Array, ...]:
        """Return what each block of `length` frames, with the sums `s`, adds to three estimates.

        These are the members' free energies, their deviations from their mean, and ⟨h⟩, all in kT.
        """
        unit = n_frames / (total.w[0] * length)
        linear = of_values = unit * s.h[:, 1]
        if method == "direct":
            of_values = -unit * (s.e / mean_e - s.w[:, None])
        elif order == 2:
            squares = s.h[:, 2] - variance * s.w[:, None]
            of_values = linear - 0.5 * unit * (squares[:, -1:] if is_linear else squares)
        members = of_values[:, :-1]
        return members, members - members.mean(axis=1, keepdims=True), linear[:, :-1]

    kT = run.kT_eV
    squared = squared_errors(moments, influence)
    own = kT * np.sqrt(squared[0].value)
    # frames per independent frame, from the series of ΔV
    ratios = squared[2].value / np.maximum(variance[:-1], 1e-300)
    inefficiency = max(1.0, float(ratios.max()) * overlaps.frames)
    weighted = min(overlaps.frames, float(overlaps.expected[-1]))
    evidence = Evidence(
        method=method,
        n_frames=n_frames,
        weighted_frames=weighted,
        # ΔV follows the energy, and ln w does too
        independent_frames=weighted / inefficiency / max(1.0, overlaps.excess),
        inefficiency=inefficiency,
        effective_samples=np.minimum(overlaps.samples, overlaps.expected[:-1]),
        sigma_h=overlaps.sigma_h,
        first=float(np.std(values[:-1], ddof=1)),
        higher=(_largest_omitted_order(run, order, variance[:-1], n_frames / inefficiency),),
        sampling=float(np.sqrt((own**2).mean())) / kT,
        advice_on_weights=overlaps.advice_on_weights,
    )
    verdict, reasons = judge_free_energy(evidence, order)
    result = with_spread(
        kT * values[:-1],
        kT * np.sqrt(squared[1].noise),
        mean_eV=0.0 if run.driven_by_mean else float(kT * values[-1]),
        statistical_errors_eV=own,
        effective_samples=overlaps.samples,
        sigma_h=overlaps.sigma_h,
        verdict=verdict,
        reason_details=reasons,
    )
    if not n_atoms:
        return result
    is_exact = method == "direct" and Kind.FEW_EFFECTIVE_SAMPLES not in result.reason_kinds
    has_limit = n_atoms >= FEWEST_ATOMS and not (is_exact or is_linear)
    distances = compute_distances(overlaps.sigma_h, n_atoms)
    result = replace(result, distances=distances, has_limit=has_limit)
    return doubted(result, *judge_far_members([result]))


def _largest_omitted_order(run: CommitteeRun, order: int, v: Array, independent: float) -> Order:
    """Return the larger of the first two terms that the expansion of the free energies omits.

    The terms from the second order on are −v/2 with v = ⟨h²⟩, ⟨h³⟩/6 and −(⟨h⁴⟩ − 3v²)/24. Two are
    compared, as odd ones vanish for a symmetric h. Sizes are in kT, as root mean squares over the
    members. A term within twice its noise counts as 0 in the comparison.

    Args:
        order: the last order that the expansion keeps, 1 or 2.
        v: (K,) variance of h of each member.
        independent: number of independent frames.
    """
    h = run.reduced(slice(None))[:, :-1]
    third = run.weights.values @ h**3
    fourth = run.weights.values @ h**4
    terms = [  # each with the noise that it has for a Gaussian h
        ("2", v / 2, 0 * v),
        ("3", third / 6, np.sqrt(6 * v**3) / 6),
        ("4", (fourth - 3 * v**2) / 24, np.sqrt(24) * v**2 / 24),
    ]
    orders = [
        Order(name, *(float(np.sqrt((x**2).mean())) for x in (term, noise / independent**0.5)))
        for name, term, noise in terms[order - 1 : order + 1]
    ]
    return max(orders, key=lambda term: term.size if term.size > 2 * term.noise else 0.0)


if not TYPE_CHECKING:  # for the names that pickles seek in this module
    __getattr__ = partial(find_moved_name, __name__)
