"""Free energies of the members, their differences between phases, and melting points."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field, fields, replace
from operator import attrgetter
from typing import Any

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..base.checks import expect
from ..base.reasons import (
    Kind,
    Reason,
    doubted,
    take_sentences,
    verdict_of,
)
from ..errors import QuorumError
from .distance import FEWEST_ATOMS, compute_distances, describe_distances, judge_distances
from .ensemble import METHODS, CommitteeRun, FrameWeights, check_method, ensemble, finite
from .expansion import condense, overlap, spread, squared_errors
from .member_lines import MemberLines, Shifts, fit_member_lines
from .members import are_linear, compute_interval_factor, describe_interval, interval_for_json
from .moments import Sums
from .origin import Origin, check_same_committee, joined_origin
from .result import Result, rounded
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
    _has_limit: bool = field(default=False, repr=False)  # the limit of the distances applies

    mean = property(attrgetter("mean_eV"))
    members = property(attrgetter("members_eV"))
    model_error = property(attrgetter("model_error_eV"))
    model_error_noise = property(attrgetter("noise_eV"))

    @property
    def sampling_error(self) -> float:
        """Sampling error of `mean_eV`: 0 if that potential drove the run, else that of a member."""
        return float(np.sqrt(np.mean(self.statistical_errors_eV**2))) if self.mean_eV else 0.0

    def per(self, n: int) -> FreeEnergies:
        """Free energies divided by a number of atoms n."""
        if n < 1:
            raise QuorumError(f"n: got {n}, expected a positive number of atoms")
        return combined([(self, 1 / n)])

    def minus(self, other: FreeEnergies) -> FreeEnergies:
        """Difference to the free energies of another run, member by member."""
        return combined([(self, 1.0), (other, -1.0)])


def for_json(result: FreeEnergies | MeltingPoint) -> dict[str, Any]:
    """All numbers of a result by name: those of every result, and its own with their unit."""
    common, unit = result.numbers(), "K" if isinstance(result, MeltingPoint) else "eV"
    names = (x.name for x in fields(result) if x.name not in ("origin", "_has_limit"))
    numbers = {name: getattr(result, name) for name in names}
    numbers[f"model_error_bound_{unit}"] = common["model_error_bound"]
    if not len(result.members):
        numbers |= {f"model_error_{unit}": None, f"model_error_uncorrected_{unit}": None}
    return numbers | common


def members_for_json(
    result: FreeEnergies | MeltingPoint, calibrated: bool | None
) -> dict[str, Any]:
    """Return the keys of `for_json`, and those of the interval that a few members give."""
    return for_json(result) | interval_for_json(result.model_error, len(result.members), calibrated)


def describe_members(result: FreeEnergies | MeltingPoint, calibrated: bool | None) -> list[str]:
    """Return lines on the distances of the members, and on the interval that a few of them give."""
    lines = []
    if result.distances is not None:
        lines.append(describe_distances(result.distances, has_limit=result._has_limit))
    words = ""
    if (factor := compute_interval_factor(len(result.members))) and result.model_error > 0:
        words = f"{rounded(0.0, factor * result.model_error, math.nan, 0.0)[1]} {result.unit}"
    lines.append(describe_interval(len(result.members), calibrated, words))
    return [*filter(None, lines)]


def _join_distances(parts: Sequence[FreeEnergies]) -> dict[str, Any]:
    """Return `distances` and `_has_limit` of a result that rests on several runs."""
    known = [part.distances for part in parts if part.distances is not None]
    if not known or len(known) < len(parts):
        return {"distances": None, "_has_limit": False}
    return {"distances": np.max(known, axis=0), "_has_limit": any(x._has_limit for x in parts)}


def judge_far_members(parts: Sequence[FreeEnergies]) -> list[Reason]:
    """Return one reason that names the members that are too far away in any of several runs."""
    limited = [part.distances for part in parts if part._has_limit and part.distances is not None]
    if not limited:
        return []
    return judge_distances(np.max(limited, axis=0), "run {members} alone, and compare the results")


def _join_reasons(parts: Sequence[FreeEnergies]) -> list[Reason]:
    """Return the reasons of several runs, with a single one on their far members."""
    others = (x for part in parts for x in part.reason_details if x.kind != Kind.FAR_MEMBERS)
    return [*judge_far_members(parts), *others]


def with_spread(members_eV: Array, centred_errors_eV: Array, **others: Any) -> FreeEnergies:
    """Make `FreeEnergies`, with the model error from the members."""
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
    """Sum of free energies times factors, member by member, from independent runs."""
    sizes = [len(part.members_eV) for part, _ in parts]
    if len(set(sizes)) > 1:
        raise QuorumError(f"free energies: got {' and '.join(map(str, sizes))} members")
    origins = [part.origin for part, _ in parts]
    check_same_committee(origins[0], origins[-1], (sizes[0], sizes[-1]))

    def hypot(errors: str) -> Array:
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
        reason_details=_join_reasons([part for part, _ in parts]),
        **_join_distances([part for part, _ in parts]),
        origin=joined_origin(origins, origins[0].name, origins[0].unit),
    )


def shifts_with_errors(members_eV: Array, errors_eV: Array) -> FreeEnergies:
    """Make `FreeEnergies` from shifts (K,) and errors that were not found by reweighting.

    The mean of the members drove the run.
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
    """Free energies of all members from one run, against the potential that drove it.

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
    no_observable, overlaps = np.zeros((run.n_frames, 1)), overlap(run)
    moments = condense(no_observable, run, direct=method == "direct")
    total, n_frames = moments.total, moments.n_frames
    variance, mean_e = total.h[0, 2] / total.w[0], total.e[0] / total.w[0]
    # the first cumulants: weighted means of h, which `CommitteeRun.reduced` has subtracted
    values = run.offset_eV / run.kT_eV
    if method == "direct":
        values = values - np.log(mean_e)
    elif order == 2:
        values = values - 0.5 * total.unbias * variance
    if is_linear := (method, order) == ("cumulant", 2) and are_linear(run.energies_eV):
        h = run.reduced(slice(None))
        values = values + 0.5 * total.unbias * run.weights.values @ (h - h[:, -1:]) ** 2

    def influence(s: Sums, length: int) -> tuple[Array, ...]:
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
        higher=(_omitted(run, order, variance[:-1], n_frames / inefficiency),),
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
    result = replace(result, distances=distances, _has_limit=has_limit)
    return doubted(result, *judge_far_members([result]))


def _omitted(run: CommitteeRun, order: int, v: Array, independent: float) -> Order:
    """The larger of the first two terms that an expansion to `order` omits, rms over the members.

    The terms from the second order on are −v/2 with v = ⟨h²⟩, ⟨h³⟩/6 and −(⟨h⁴⟩ − 3v²)/24. Two are
    compared, as odd ones vanish for a symmetric h.
    """
    h = run.reduced(slice(None))[:, :-1]
    third, fourth = run.weights.values @ h**3, run.weights.values @ h**4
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


# --- Melting curve --------------------------------------------------------------------------------

SHIFT_DOUBTFUL = 0.1  # largest relative shift of T_m for which Δh counts as constant
# part of T by which Δμ(T) is trusted beyond the temperatures, if enthalpies of fusion are known
BEYOND = 0.05
# Δμ(T) does not fit the polynomial if chance alone gives as large a χ² with less probability
_CHI2_CHANCE = 0.01


def least_squares(rows: Array, weight: Array) -> tuple[Array, Array]:
    """Solve a linear least-squares problem for any n values.

    Args:
        rows: (n, c) derivatives of the values with respect to c coefficients.
        weight: (n,) 1/error² of the values.

    Returns:
        The matrix (c, n) that turns values into coefficients, and the covariance (c, c) of these.
    """
    covariance = np.asarray(np.linalg.inv(rows.T * weight @ rows))
    return covariance @ (rows.T * weight), covariance


def excess_scatter(chi2: float, freedom: int) -> float:
    """Factor √(χ²/freedom) by which errors are too small; 1 if chance explains the scatter."""
    from scipy.special import chdtrc

    chance = freedom <= 0 or chdtrc(freedom, chi2) >= _CHI2_CHANCE
    return 1.0 if chance else float((chi2 / freedom) ** 0.5)


class Curve:
    """Δμ(T) as a polynomial in T − center, by weighted least squares of Δμ and Δh.

    The matrix `of_shifts` (degree + 1, n_T) turns the shifts δμ of a member at the temperatures
    into changes of the coefficients. Roots outside `range_K` are doubtful. Beyond three times
    `width_K` from the center, none are accepted.
    """

    def __init__(self, T: Array, mu: Array, variance: Array, degree: int, fusion: Array) -> None:
        self.center, self.degree = float(T.mean()), degree
        at, h, h_error = fusion.T
        beyond = BEYOND if len(at) else 0.0
        self.range_K = T.min() * (1 - beyond), T.max() * (1 + beyond)
        # Members have no enthalpies of their own. If enthalpies determine the curvature of Δμ, the
        # polynomial through the members' δμ is a straight line.
        first = degree - min(1 if len(at) else degree, len(np.unique(T)) - 1)
        self.of_shifts = np.zeros((degree + 1, len(T)))
        self.of_shifts[first:] = least_squares(self.rows(T)[:, first:], 1 / variance)[0]
        rows = np.vstack([self.rows(T), at[:, None] * self.slopes(at) - self.rows(at)])
        values, weight = np.append(mu, h), 1 / np.append(variance, h_error**2)
        fit, self.covariance = least_squares(rows, weight)
        self.coefficients: Array = fit @ values
        self.chi2 = float(weight @ (values - rows @ self.coefficients) ** 2)
        self.freedom = len(values) - degree - 1
        # a slope from enthalpies holds as far as these are constant, even for close temperatures
        least = SHIFT_DOUBTFUL * self.center
        self.width_K = max(float(np.ptp(T)), least) if len(at) else float(np.ptp(T)) or least

    def rows(self, T: Array | float) -> Array:
        """(n, degree + 1) derivatives of Δμ(T) with respect to the coefficients."""
        return np.vander(np.atleast_1d(T) - self.center, self.degree + 1)

    def slopes(self, T: Array | float) -> Array:
        """(n, degree + 1) derivatives of dΔμ/dT; the difference is exact for a parabola."""
        return (self.rows(T + 1) - self.rows(T - 1)) / 2

    def root(self, coefficients: Array) -> tuple[float, float] | None:
        """The root with rising Δμ that is nearest to the temperatures, and the slope there."""
        steep = np.polyder(coefficients)
        roots = [float(r.real) for r in np.roots(coefficients) if abs(r.imag) < 1e-9]
        near = [r for r in roots if np.polyval(steep, r) > 0 and abs(r) < 3 * self.width_K]
        if not near:
            return None
        best = min(near, key=abs)
        return best + self.center, float(np.polyval(steep, best))


# --- Melting points -------------------------------------------------------------------------------

_MELTING_POINT = "melting point", "K"  # name and unit


@take_sentences
@dataclass(frozen=True)
class MeltingPoint(Result):
    """A melting point with both errors, in K.

    Attributes:
        temperature_K, members_K: melting point of the mean of the members, and (K,) of each member.
        statistical_error_K: sampling error of `temperature_K`. It is multiplied by √(χ²/freedom) if
            the points scatter about the curve more than their errors allow.
        model_error_K: standard deviation over the members, without sampling noise.
        model_error_uncorrected_K, noise_K: standard deviation over the members with sampling noise,
            and that of the noise alone.
        slope_eV_K, slope_error_eV_K: dΔμ/dT per atom at `temperature_K`, which is the entropy of
            fusion, and its sampling error.
        verdict, reasons: as in `Reweighted`.
        distances: (K,) as in `Reweighted`, the largest among the runs.
        members_enthalpy_eV: (K,) enthalpy of fusion per atom of each member at its own melting
            point; None unless `quorum pin` has measured it.
    """

    temperature_K: float
    members_K: Array
    statistical_error_K: float
    model_error_K: float
    model_error_uncorrected_K: float
    slope_eV_K: float
    slope_error_eV_K: float
    verdict: str
    reason_details: list[Reason]
    noise_K: float
    origin: Origin = field(default=Origin(*_MELTING_POINT), repr=False, compare=False)
    distances: Array | None = None
    members_enthalpy_eV: Array | None = None
    _has_limit: bool = field(default=False, repr=False)  # as in `FreeEnergies`

    mean = property(attrgetter("temperature_K"))
    members = property(attrgetter("members_K"))
    sampling_error = property(attrgetter("statistical_error_K"))
    model_error_noise = property(attrgetter("noise_K"))

    @property
    def model_error(self) -> float:
        """`model_error_K`; NaN without a committee."""
        return self.model_error_K if len(self.members_K) else math.nan


def shifted_melting_point(
    temperature_K: float,
    enthalpy_of_fusion_eV: float,
    shift: FreeEnergies,
    *,
    temperature_error_K: float = 0.0,
    enthalpy_error_eV: float = 0.0,
) -> MeltingPoint:
    """Melting points of the members from a known one of the driving potential.

    T_m^(i) = T_m (1 − δμ_i/Δh), with the enthalpy of fusion Δh.

    Args:
        temperature_K, temperature_error_K: T_m of the driving potential and its sampling error.
        enthalpy_of_fusion_eV, enthalpy_error_eV: h_liquid − h_solid per atom at T_m.
        shift: δμ per atom: `free_energies(solid).per(N).minus(free_energies(liquid).per(N))`.

    Raises:
        QuorumError: temperatures or enthalpies that are not positive.
    """
    given = {"temperature_K": temperature_K, "enthalpy_of_fusion_eV": enthalpy_of_fusion_eV}
    for name, value in given.items():
        expect(value > 0, name, value, "a positive number")
    slope = enthalpy_of_fusion_eV / temperature_K
    members, moved = temperature_K - shift.members_eV / slope, shift.mean_eV / slope
    # noise that all members share moves the melting point; the other noise is in their spread
    common = shift.sampling_error**2
    by_enthalpy = moved * enthalpy_error_eV / enthalpy_of_fusion_eV
    largest, doubts = float(np.abs(members - temperature_K).max()), list[Reason]()
    if largest > SHIFT_DOUBTFUL * temperature_K:
        doubts.append(
            Reason(
                Kind.MEMBERS_OUT_OF_RANGE,
                f"a member melts {largest:.0f} K away, too far for a constant enthalpy of fusion",
                "take runs at several temperatures",
            )
        )
    return MeltingPoint(
        temperature_K=temperature_K - moved,
        members_K=members,
        statistical_error_K=float(
            np.sqrt(temperature_error_K**2 + common / slope**2 + by_enthalpy**2)
        ),
        model_error_K=shift.model_error_eV / slope,
        model_error_uncorrected_K=shift.model_error_uncorrected_eV / slope,
        slope_eV_K=slope,
        slope_error_eV_K=math.hypot(enthalpy_error_eV, slope * temperature_error_K) / temperature_K,
        verdict=worst(shift.verdict, verdict_of(doubts)),
        reason_details=shift.reason_details + doubts,
        noise_K=shift.noise_eV / slope,
        origin=joined_origin([shift.origin], *_MELTING_POINT),
        **_join_distances([shift]),
    )


def melting_point(
    temperatures_K: ArrayLike,
    delta_mu_eV: ArrayLike,
    delta_mu_errors_eV: ArrayLike,
    shifts: Sequence[FreeEnergies] | None,
    *,
    degree: int = 1,
    enthalpies: Sequence[tuple[float, float, float]] = (),
    enthalpy_shifts: Sequence[Shifts] = (),
) -> MeltingPoint:
    """Melting point of every member from chemical potentials at several temperatures.

    It is the root of Δμ_ref(T) + δμ_i(T), where Δμ(T) is fitted by a polynomial. Enthalpies of
    fusion, Δh = T dΔμ/dT − Δμ, help to determine the slope if there are few temperatures.

    Args:
        temperatures_K: (n_T,) temperatures of the chemical potentials.
        delta_mu_eV, delta_mu_errors_eV: (n_T,) Δμ_ref = μ_solid − μ_liquid per atom of the driving
            potential, and its sampling errors.
        shifts: δμ per atom at each temperature. None without a committee: the result then has no
            members and no model error.
        degree: degree of the polynomial in T, 1 or 2.
        enthalpies: (n_h, 3) temperature in K, h_liquid − h_solid per atom of the driving potential
            in eV, and its error. One temperature is enough if there are `degree` enthalpies.
        _enthalpy_shifts: δh of the members at each temperature. With these, members whose distance
            is judged may melt anywhere, and get their own enthalpies of fusion.

    Raises:
        QuorumError: too few temperatures, errors that are not positive, or no melting point: Δμ
            does not rise with T, or has no root near the temperatures. If only some members have no
            root, the verdict is "doubtful".

    Source: G. Imbalzano and M. Ceriotti, Phys. Rev. Mater. 5, 063804 (2021),
    doi:10.1103/PhysRevMaterials.5.063804.
    """
    T = finite("temperatures_K", temperatures_K, "temperatures")
    mu = finite("delta_mu_eV", delta_mu_eV, len(T))
    error = finite("delta_mu_errors_eV", delta_mu_errors_eV, len(T))
    fusion = finite("enthalpies", np.reshape(enthalpies, (len(enthalpies), 3)), "temperatures", 3)
    least = min([*error, *fusion[:, 2]])
    expect(least > 0, "delta_mu_errors_eV", float(least), "positive numbers")
    n_temperatures = len(np.unique(T))
    known = n_temperatures + min(degree, len(np.unique(fusion[:, 0])))
    few = f"1 or 2, and fewer than temperatures ({n_temperatures})"
    expect(degree in (1, 2) and known > degree, "degree", degree, few)
    shifts = shifts or []
    expect(len(shifts) in (0, len(T)), "shifts", len(shifts), f"{len(T)}, one per temperature")
    own = np.array([shift.members_eV for shift in shifts]).reshape(len(T), -1)  # (n_T, K)
    mean_shift = np.array([shift.mean_eV for shift in shifts] or np.zeros(len(T)))
    shared = np.array([shift.sampling_error**2 for shift in shifts] or np.zeros(len(T)))
    curve = Curve(T, mu, error**2 + shared, degree, fusion)
    coefficients = curve.coefficients + curve.of_shifts @ mean_shift
    melting = curve.root(coefficients)
    if melting is None:
        raise QuorumError(
            f"delta_mu_eV: has no melting point near {T.min():g} … {T.max():g} K, where μ_solid − "
            "μ_liquid must rise through zero; take other temperatures, or check the sign"
        )
    root, slope = melting
    at_root = curve.rows(root)[0]
    # δμ at the root is a weighted sum of those at the temperatures, and so is its noise
    share = at_root @ curve.of_shifts
    changes = own.T @ curve.of_shifts.T  # (K, degree + 1) of the coefficients
    lines = _fit_lines(T, curve, shifts, enthalpy_shifts)
    if lines is not None:
        changes = np.pad(lines.coefficients, [(0, 0), (degree - 1, 0)])
        changes += curve.of_shifts @ mean_shift
    roots = [curve.root(curve.coefficients + change) for change in changes]
    # members without a root get a first-order estimate
    by_slope = root - share @ (own - mean_shift[:, None]) / slope
    members = np.array([pair[0] if pair else by_slope[k] for k, pair in enumerate(roots)])
    scatter = excess_scatter(curve.chi2, curve.freedom)
    reasons = list(dict.fromkeys(_join_reasons(shifts)))
    doubts = _doubts(T, curve, scatter, root, members, roots.count(None), lines is not None)
    verdict = worst(*(shift.verdict for shift in shifts), verdict_of(doubts))
    model = uncorrected = noise = 0.0
    enthalpies_eV = None
    if shifts:
        centred = np.array([shift.centred_errors_eV for shift in shifts])  # (n_T, K)
        noises_K2 = share**2 @ centred**2 / slope**2
        if lines is not None:
            slopes = np.array([pair[1] if pair else np.nan for pair in roots])
            enthalpies_eV = members * slopes
            at_members = curve.rows(members)[:, -2:] / np.nan_to_num(slopes, nan=slope)[:, None]
            noises_K2 = np.einsum("ki,kij,kj->k", at_members, lines.covariances, at_members)
        model, uncorrected, noise = map(float, spread(members, noises_K2))
    # derivatives of dΔμ/dT at the root, which moves with the coefficients
    bend = 2 * coefficients[0] if degree == 2 else 0.0
    steepness = curve.slopes(root)[0] - bend / slope * at_root
    return MeltingPoint(
        temperature_K=root,
        members_K=members,
        statistical_error_K=scatter * float(np.sqrt(at_root @ curve.covariance @ at_root) / slope),
        model_error_K=model,
        model_error_uncorrected_K=uncorrected,
        slope_eV_K=slope,
        slope_error_eV_K=scatter * float(np.sqrt(steepness @ curve.covariance @ steepness)),
        verdict=verdict,
        reason_details=reasons + doubts,
        noise_K=noise,
        origin=joined_origin([shift.origin for shift in shifts], *_MELTING_POINT),
        members_enthalpy_eV=enthalpies_eV,
        **_join_distances(shifts),
    )


def _fit_lines(
    T: Array, curve: Curve, shifts: Sequence[FreeEnergies], enthalpies: Sequence[Shifts]
) -> MemberLines | None:
    """Return δμ(T) of members with known enthalpies; None unless their distance is judged."""
    joined = _join_distances(shifts)
    if not (enthalpies and joined["_has_limit"]):
        return None
    potentials = [Shifts(x.members_eV - x.mean_eV, x.centred_errors_eV) for x in shifts]
    return fit_member_lines(T, curve.center, potentials, enthalpies, joined["distances"])


def _doubts(
    T: Array,
    curve: Curve,
    scatter: float,
    root: float,
    members: Array,
    n_without: int,
    has_lines: bool,
) -> list[Reason]:
    doubts, where = list[Reason](), f"{T.min():g} … {T.max():g} K"
    if n_without:
        doubts.append(
            Reason(
                Kind.MEMBERS_OUT_OF_RANGE,
                f"{n_without} of {len(members)} members have no melting point near {where}",
                f"theirs are estimated as T_m − δμ/Δs at {root:.0f} K: add runs, or longer ones",
            )
        )
    if scatter > 1:
        doubts.append(
            Reason(
                Kind.UNEVEN_STATES,
                f"Δμ(T) does not fit a polynomial of degree {len(curve.coefficients) - 1} within "
                f"its errors (χ² = {curve.chi2:.1f} for {curve.freedom} degrees of freedom): its "
                f"sampling error is multiplied by {scatter:.1f}",
                "run longer, or over a narrower range",
            )
        )
    low, high = curve.range_K
    judged_K = (root,) if has_lines else (root, *members)
    farthest = max(judged_K, key=lambda x: max(low - x, x - high))
    if not low <= farthest <= high:
        whose = "a" if farthest == root else "a member's"
        doubts.append(
            Reason(
                Kind.EXTRAPOLATED,
                f"{whose} melting point of {farthest:.0f} K lies outside the temperatures {where}",
                f"add runs near {farthest:.0f} K",
            )
        )
    return doubts
