"""The melting point of each member, from chemical potentials and enthalpies of fusion."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field
from operator import attrgetter

import numpy as np
from numpy.typing import ArrayLike

from ..base.arrays import Array
from ..base.checks import expect
from ..base.reasons import (
    Kind,
    Reason,
    take_sentences,
    verdict_of,
)
from ..errors import QuorumError
from .ensemble import finite
from .expansion import spread
from .free_energy import FreeEnergies, join_distances, join_reasons
from .member_lines import MemberLines, Shifts, fit_member_lines
from .origin import Origin, joined_origin
from .result import Result
from .verdict import worst

SHIFT_DOUBTFUL = 0.1  # largest relative shift of T_m for which Δh counts as constant
# part of T by which Δμ(T) is trusted beyond the temperatures, if enthalpies of fusion are known
BEYOND = 0.05
# Δμ(T) does not fit the polynomial if chance alone gives as large a χ² with less probability
_CHI2_CHANCE = 0.01


def least_squares(rows: Array, weight: Array) -> tuple[Array, Array]:
    """Solve a weighted linear least-squares problem, in a form that applies to any n values.

    Args:
        rows: (n, c) derivatives of the values with respect to c coefficients.
        weight: (n,) 1/error² of the values.

    Returns:
        The matrix (c, n) that turns values into coefficients, and the covariance (c, c) of these.
    """
    covariance = np.asarray(np.linalg.inv(rows.T * weight @ rows))
    return covariance @ (rows.T * weight), covariance


def excess_scatter(chi2: float, freedom: int) -> float:
    """Return the factor √(χ²/freedom) by which errors are too small for the observed scatter.

    `freedom` is the number of degrees of freedom. The factor is 1 if chance gives as large a χ²
    with a probability of 1 % or more.
    """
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
        """Fit the polynomial to chemical potentials and enthalpies of fusion.

        Args:
            T: (n_T,) temperatures in K.
            mu, variance: (n_T,) Δμ per atom in eV, and its squared errors.
            degree: degree of the polynomial, 1 or 2.
            fusion: (n_h, 3) temperature in K, enthalpy of fusion per atom in eV, and its error.
        """
        self.center = float(T.mean())
        self.degree = degree
        at, h, h_error = fusion.T
        beyond = BEYOND if len(at) else 0.0
        self.range_K = T.min() * (1 - beyond), T.max() * (1 + beyond)
        # Members have no enthalpies of their own. If enthalpies determine the curvature of Δμ, the
        # polynomial through the members' δμ is a straight line.
        first = degree - min(1 if len(at) else degree, len(np.unique(T)) - 1)
        self.of_shifts = np.zeros((degree + 1, len(T)))
        self.of_shifts[first:] = least_squares(self.rows(T)[:, first:], 1 / variance)[0]
        rows = np.vstack([self.rows(T), at[:, None] * self.slopes(at) - self.rows(at)])
        values = np.append(mu, h)
        weight = 1 / np.append(variance, h_error**2)
        fit, self.covariance = least_squares(rows, weight)
        self.coefficients: Array = fit @ values
        self.chi2 = float(weight @ (values - rows @ self.coefficients) ** 2)
        self.freedom = len(values) - degree - 1
        # a slope from enthalpies holds as far as these are constant, even for close temperatures
        least = SHIFT_DOUBTFUL * self.center
        span_K = float(np.ptp(T))
        self.width_K = max(span_K, least) if len(at) else (span_K or least)

    def rows(self, T: Array | float) -> Array:
        """Return the derivatives (n, degree + 1) of Δμ(T) with respect to the coefficients."""
        return np.vander(np.atleast_1d(T) - self.center, self.degree + 1)

    def slopes(self, T: Array | float) -> Array:
        """Return the derivatives (n, degree + 1) of dΔμ/dT with respect to the coefficients.

        The central difference is exact for a parabola.
        """
        return (self.rows(T + 1) - self.rows(T - 1)) / 2

    def root(self, coefficients: Array) -> tuple[float, float] | None:
        """Find the root with rising Δμ that is nearest to `center`.

        Args:
            coefficients: (degree + 1,) of a polynomial in T − center, the highest power first.

        Returns:
            The temperature in K and the slope there in eV/K; None if no such root is near.
        """
        steep = np.polyder(coefficients)
        roots = [float(r.real) for r in np.roots(coefficients) if abs(r.imag) < 1e-9]
        near = [r for r in roots if np.polyval(steep, r) > 0 and abs(r) < 3 * self.width_K]
        if not near:
            return None
        best = min(near, key=abs)
        return best + self.center, float(np.polyval(steep, best))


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
    has_limit: bool = field(default=False, repr=False)  # as in `FreeEnergies`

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
    """Compute the melting points of the members from the known one of the driving potential.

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
    members = temperature_K - shift.members_eV / slope
    moved = shift.mean_eV / slope
    # noise that all members share moves the melting point; the other noise is in their spread
    common = shift.sampling_error**2
    by_enthalpy = moved * enthalpy_error_eV / enthalpy_of_fusion_eV
    largest = float(np.abs(members - temperature_K).max())
    doubts = list[Reason]()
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
        **join_distances([shift]),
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
    """Find the melting point of every member from chemical potentials at several temperatures.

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
        enthalpy_shifts: δh of the members at each temperature. With these, members whose distance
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
    least_eV = float(error.min(initial=np.inf))
    expect(least_eV > 0, "delta_mu_errors_eV", least_eV, "positive numbers")
    least_eV = float(fusion[:, 2].min(initial=np.inf))
    expect(least_eV > 0, "enthalpies", least_eV, "positive errors")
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
    reasons = list(dict.fromkeys(join_reasons(shifts)))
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
        **join_distances(shifts),
    )


def _fit_lines(
    T: Array, curve: Curve, shifts: Sequence[FreeEnergies], enthalpies: Sequence[Shifts]
) -> MemberLines | None:
    """Fit a straight line to each member's shift δμ(T), with the help of its enthalpy of fusion.

    Args:
        T: (n_T,) temperatures in K.
        curve: Δμ(T) of the driving potential; the lines are given about its central temperature.
        shifts, enthalpies: δμ and δh per atom of the members, at each temperature.

    Returns:
        The lines; None without enthalpies, or unless the members' distances ε are known and their
        limit applies.
    """
    joined = join_distances(shifts)
    if not (enthalpies and joined["has_limit"]):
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
    """Return the reasons against a fitted melting point: missing roots, poor fit, extrapolation.

    Args:
        scatter: the result of `excess_scatter` for the curve.
        root, members: melting points in K of the mean, and (K,) of the members.
        n_without: number of members whose curve has no root.
        has_lines: the members have their own enthalpies, and may melt outside the temperatures.
    """
    doubts = list[Reason]()
    where = f"{T.min():g} … {T.max():g} K"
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
