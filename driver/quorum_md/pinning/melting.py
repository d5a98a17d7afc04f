"""Δμ at each temperature, the melting temperature, and the liquidus."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from scipy.special import xlogy

from ..arrays import Array
from ..averages import free_energy
from ..averages.free_energy import FreeEnergies, MeltingPoint, free_energies
from ..averages.verdict import INDEPENDENT_DOUBTFUL
from ..errors import QuorumError
from ..units import BOLTZMANN_EV_K
from . import checks
from .bulk import (
    SAME,
    Bulk,
    Fusion,
    Mean,
    PinnedRun,
    alike,
    equilibrated,
    first_fraction,
    fusion,
    melt_fraction,
    member_shifts,
    parabola,
    phases_in_box,
    pinned_run,
)
from .jobs import Job


@dataclass(frozen=True)
class JudgedRun:
    """One pinned run: its Δμ, or why there is none."""

    job: Job
    mean: PinnedRun | None  # also of a refused run, what it would have said, if that can be known
    refused: list[checks.Refusal]


@dataclass(frozen=True)
class Scatter:
    """χ² of Δμ of runs that differ by seed about their mean, by their own sampling errors."""

    chi2: float = 0.0
    freedom: int = 0

    @property
    def factor(self) -> float:
        """By which the errors of the runs are too small; 1 unless beyond chance."""
        return free_energy.excess_scatter(self.chi2, self.freedom)


@dataclass
class Point:
    """Δμ = μ_solid − μ_liquid per atom at one temperature, seeds combined."""

    temperature_K: float
    liquid_fraction: float | None  # of the first element, as asked for; None: that of the crystal
    melt_fraction: float  # of the first element, as left in the melt by the crystal
    delta_mu_eV: float | None  # None where every run was refused
    error_eV: float | None  # of sampling
    runs: list[JudgedRun]
    fusion: Fusion | None = None  # from the bulk runs; None if these are refused or too few
    shift: FreeEnergies | None = None  # δμ of the members; None as `fusion`, or without a committee
    covariance: FreeEnergies | None = None  # the same to first order, from the pinned runs
    # (K,) of each bulk run, by its folder: the sampling error that it gives to the members about
    # their mean, with the sign of its share. Points have runs in common
    shift_noise_eV: dict[str, Array] = field(default_factory=dict)
    seeds: Scatter = Scatter()
    reasons: list[str] = field(default_factory=list)  # for doubts

    @property
    def verdict(self) -> str:
        return "doubtful" if self.reasons else "ok"

    @property
    def refused(self) -> list[str]:
        """A sentence for each reason of each refused run."""
        return [f"{r.job.name}: refused: {one.evidence}" for r in self.runs for one in r.refused]

    @property
    def good(self) -> list[PinnedRun]:
        return [run.mean for run in self.runs if run.mean is not None and not run.refused]


def columns(points: Sequence[Any], *names: str) -> list[Array]:
    """(n,) each of some numbers of points, or of runs; NaN for None."""
    return [np.array([getattr(p, name) for p in points], dtype=float) for name in names]


def point(
    jobs: Sequence[Job], solid: Bulk | None, liquid: Bulk | None, melts: Sequence[Bulk], *,
    discard: str | float = "auto", stress_GPa: float | None = None,
) -> Point:  # fmt: skip
    """Combine the pinned runs of one temperature and one melt.

    The bulk liquid has the melt's nominal composition, `melts` are those of all compositions at
    this temperature. `discard` is that of `equilibrated`, `stress_GPa` that of `refusals`.
    """
    first, T, x = jobs[0], jobs[0].temperature_K, jobs[0].liquid_fraction
    found = Point(T, x, first_fraction(first) if x is None else x, None, None, [])
    if solid is None or liquid is None:
        which = "solid" if solid is None else "liquid"
        missing = f"there is no bulk {which} at {T:g} K to compare with"
        found.runs = [JudgedRun(job, None, [checks.Refusal("failed", missing)]) for job in jobs]
        return found
    melts, left = checks.usable_melts(solid, melts)
    both = phases_in_box(first, solid, liquid, melts)
    wrong = checks.check_bulk(*both)
    for job in jobs:
        run = equilibrated(job, discard)
        why = wrong or checks.check_job(run, solid.job) or checks.check_bias(run, solid)
        if why:
            found.runs.append(JudgedRun(job, None, [why]))
        else:
            box = pinned_run(run, *both)
            found.runs.append(JudgedRun(job, box, checks.refusals(box, stress_GPa)))
    good, refused = found.good, [one for run in found.runs for one in run.refused]
    fraction = float(np.mean([m.solid_fraction for m in good])) if good else 0.5
    found.melt_fraction = melt_fraction(first, solid.job, fraction)
    # where no run belongs to the bulk runs, these may be of another potential than all the rest
    if wrong or (not good and any(one.kind == "mixed" for one in refused)):
        return found
    x_s = first_fraction(solid.job)
    parts = [(liquid, 1.0)]  # bulk melts that make up this one at the crystal's composition
    if not alike(solid.job, liquid.job):
        x = found.melt_fraction
        of_tangent = [x**2 + 2 * x * (x_s - x), x_s, 1.0]
        shares = parabola([first_fraction(one.job) for one in melts], of_tangent)
        parts = [] if shares is None else list(zip(melts, map(float, shares), strict=True))
        found.reasons = [f"{T:g} K: a melt is left out: {one}" for one in left]
    shifts: list[tuple[FreeEnergies, float]] = []
    if parts:
        found.fusion = fusion(solid, parts)
        members = [(solid, 1.0), *((one, -share) for one, share in parts)]
        for one, share in members if first.n_members > 1 else []:
            own = free_energies(one.run.members_eV, kT_eV=one.run.kT_eV).per(one.job.n_atoms)
            found.shift_noise_eV[one.job.folder] = share * own.centred_errors_eV
            shifts.append((own, share))
        found.shift = free_energy.combined(shifts) if shifts else None
    if good:
        _add_delta_mu(found, good)
    return found


def _add_delta_mu(found: Point, good: list[PinnedRun]) -> None:
    # from lengths and κ of the runs, not from their own errors, which are estimates
    weights, each, own = columns(good, "weight", "delta_mu_eV", "own_error_eV")
    weights = weights / weights.sum()
    found.delta_mu_eV = mu = float(weights @ each)
    common = mu * good[0].delta_q_error / good[0].delta_q
    found.error_eV = float(np.sqrt(weights**2 @ own**2 + common**2))
    known = own > 0
    found.seeds = Scatter(float((((each - mu)[known] / own[known]) ** 2).sum()), len(good) - 1)
    independent = sum(m.q.independent for m in good)
    if independent < INDEPENDENT_DOUBTFUL:
        found.reasons.append(
            f"{found.temperature_K:g} K: only {independent:.1f} independent values of Q in all "
            f"runs (limit {INDEPENDENT_DOUBTFUL:.0f}), so that the error is uncertain; run longer"
        )
    if good[0].run.n_members > 1:
        shifts, errors = (np.array(one) for one in zip(*map(member_shifts, good), strict=True))
        error = np.sqrt(weights**2 @ errors**2)
        found.covariance = free_energy.shifts_with_errors(weights @ shifts, error)


# --- Scatter of runs that differ by seed ----------------------------------------------------------
# What is slower than a run (defects that grew in, facets) is not in its autocorrelation: its error
# is too small, and only other seeds show it. There are few at each temperature, but all runs of a
# folder are alike: taken together they say how much too small.


def scatter(points: Iterable[Point]) -> Scatter:
    """Scatter over all points but those whose own seeds disagree by more than the others do."""
    every = [p.seeds for p in points if p.seeds.freedom]
    while True:
        found = Scatter(sum(one.chi2 for one in every), sum(one.freedom for one in every))
        rest = [one for one in every if not _apart(one, found)]
        if len(rest) == len(every):
            return found
        every = rest


def _apart(one: Scatter, common: Scatter) -> bool:
    return free_energy.excess_scatter(one.chi2 / common.factor**2, one.freedom) > 1


def widened(point: Point, common: Scatter) -> Point:
    """Multiply the error by the scatter of all seeds, or of its own where these scatter by more."""
    found = point.seeds if _apart(point.seeds, common) else common
    if point.error_eV is None or found.factor == 1:
        return point
    reason = (
        f"{point.temperature_K:g} K: runs of different seeds scatter by {found.factor:.1f} times "
        f"their sampling errors (χ² = {found.chi2:.1f} for {found.freedom} degrees of freedom), by "
        "which the error is multiplied; run longer"
    )
    error = point.error_eV * found.factor
    return replace(point, error_eV=error, reasons=[*point.reasons, reason])


def compare(control: Point, usual: Point | None) -> float | None:
    """Δμ with another κ less the usual one, over the error; None where one is refused."""
    if usual is None or usual.delta_mu_eV is None or control.delta_mu_eV is None:
        return None
    squared = (control.error_eV or 0.0) ** 2 + (usual.error_eV or 0.0) ** 2
    # the error of Q_s − Q_l is that of the same bulk runs
    part = usual.good[0].delta_q_error / usual.good[0].delta_q
    squared -= 2 * part**2 * control.delta_mu_eV * usual.delta_mu_eV
    return (control.delta_mu_eV - usual.delta_mu_eV) / squared**0.5


# --- Melting temperature --------------------------------------------------------------------------
# The slope of the points must agree with the enthalpies: d(Δμ/T)/dT = Δh/T² (Gibbs and Helmholtz).


@dataclass(frozen=True)
class AtMelting:
    """Changes on melting at T_m, per atom, from the bulk runs."""

    enthalpy_eV: Mean
    entropy_eV_K: Mean  # Δh/T_m
    volume_A3: Mean
    dT_dP_K_GPa: Mean  # T_m Δv/Δh (Clausius and Clapeyron)


@dataclass
class Branch:
    """Melting of the crystal in one melt."""

    points: list[Point]  # by temperature
    by_bulk_eV: Array  # (n,) Δμ there from the enthalpies alone, with the root as fitted; else NaN
    melting: MeltingPoint | None = None
    reason: str | None = None  # why there is none: no Δμ, or no root
    at_melting: AtMelting | None = None  # None if bulk runs are missing
    # slope of the pinned points less that of the enthalpies over their error, for two temperatures
    slope_z: float | None = None

    @property
    def liquid_fraction(self) -> float | None:
        """Composition of the melt as asked for; None for that of the crystal."""
        return self.points[0].liquid_fraction

    @property
    def used(self) -> list[Point]:
        return [p for p in self.points if p.delta_mu_eV is not None]

    @property
    def melt_fraction(self) -> float:
        """Fraction of the first element in the melt, over the points that count."""
        return float(np.mean([p.melt_fraction for p in self.used or self.points]))


def branch(points: list[Point]) -> Branch:
    found = Branch(points, np.full(len(points), np.nan))
    used = [p for p in found.used if p.error_eV]
    if not used:
        found.reason = "every pinned run is refused, so that there is no Δμ"
        return found
    try:
        found.melting = _melting(used, points)
    except QuorumError as error:
        found.reason = str(error)
        return found
    _add_bulk(found, used, found.melting)
    return found


def _melting(used: list[Point], points: list[Point]) -> MeltingPoint:
    """Fit T_m; bulk runs count also where the pinned runs beside them are refused."""
    shifts = [p.shift for p in used if p.shift is not None]
    if alone := len(shifts) < len(used):
        shifts = [p.covariance for p in used if p.covariance is not None]
    T, mu, error = columns(used, "temperature_K", "delta_mu_eV", "error_eV")
    fusion = [p.fusion for p in points if p.fusion is not None and p.fusion.enthalpy_eV.error > 0]
    if not fusion and len(np.unique(T)) < 2:
        raise QuorumError(f"Δμ is known at {T[0]:g} K only; run another temperature")
    found = free_energy.melting_point(
        T, mu, error, shifts or None,
        degree=2 if len({one.temperature_K for one in fusion}) > 1 else 1,
        enthalpies=[(h.temperature_K, h.enthalpy_eV.value, h.enthalpy_eV.error) for h in fusion],
    )  # fmt: skip
    doubts = [reason for p in used for reason in p.reasons]
    verdict = "doubtful" if found.verdict == "ok" and doubts else found.verdict
    if shifts and alone:
        doubts += ["members by covariance alone: the tangent to melts needs three compositions"]
    return replace(found, verdict=verdict, reasons=[*found.reasons, *doubts])


def _add_bulk(found: Branch, used: list[Point], melting: MeltingPoint) -> None:
    """Add what the bulk runs say at the melting point, and of the slope of the points."""
    known = [p.fusion for p in found.points if p.fusion is not None]
    if not known:
        return
    T_m, T = melting.temperature_K, np.array([one.temperature_K for one in known])

    def at_melting(name: str) -> Mean:
        line, covariance = _line(T, [getattr(one, name) for one in known])
        at = np.vander([T_m - T.mean()], len(line))[0]
        return Mean(float(at @ line), float(at @ covariance @ at) ** 0.5)

    h, v, ratio = map(at_melting, ("enthalpy_eV", "volume_A3", "dT_over_T_dP"))
    s, steep = Mean(h.value / T_m, h.error / T_m), T_m * ratio.value
    slope_error = np.hypot(T_m * ratio.error, ratio.value * melting.statistical_error_K)
    found.at_melting = AtMelting(h, s, v, Mean(steep, float(slope_error)))
    B = _line(T, [one.enthalpy_eV for one in known])[0][:-1].sum()  # of Δh = A + B T; 0 for one T

    def by_bulk(T: Array) -> Array:
        return (h.value - B * T_m) * (T / T_m - 1) + B * T * np.log(T / T_m)

    found.by_bulk_eV = by_bulk(*columns(found.points, "temperature_K"))
    T, mu, error = columns(used, "temperature_K", "delta_mu_eV", "error_eV")
    if len(np.unique(T)) > 1:
        (tilt, _), covariance = _line(T, list(map(Mean, mu - by_bulk(T), error)))
        found.slope_z = float(tilt / np.hypot(covariance[0, 0] ** 0.5, s.error))


def _line(T: Array, values: list[Mean]) -> tuple[Array, Array]:
    """Line in T − T̄ (a constant for one temperature), highest power first, and its covariance."""
    weights = [1 / max(one.error, 1e-12) for one in values]
    degree = min(1, len(np.unique(T)) - 1)
    y = [one.value for one in values]
    line, covariance = np.polyfit(T - T.mean(), y, degree, w=weights, cov="unscaled")
    return line, covariance


# --- Liquidus -------------------------------------------------------------------------------------
# Every melt has a root of its own (`branch`), with no model of the melt. Between them, Δμ of a
# regular solution is fitted to all points at once,
#
#     Δμ(x, T) = p(T) − kT [x_s ln(x/x_s) + (1 − x_s) ln((1 − x)/(1 − x_s))] − Ω (x − x_s)² ,
#
# p(T) = Δμ of the crystal in a melt of its own composition x_s, a parabola in T where there are two
# enthalpies. inputs/runs/README.md lists what is assumed.

_GRID = 61


@dataclass(frozen=True)
class Liquidus:
    """A regular solution through all points, as a curve over the melts that were run."""

    solid_fraction: float
    omega_eV: float  # per atom; positive for unlike elements that shun each other
    omega_error_eV: float  # of sampling
    fractions: Array  # (n,) of the curve
    temperatures_K: Array
    statistical_errors_K: Array
    model_errors_K: Array  # NaN without members
    members_K: Array  # (K, n)
    chi2: float  # of the fit
    freedom: int
    reasons: list[str]  # what speaks against it


def ideal(x: Array, x_s: float) -> Array:
    """x_s ln(x/x_s) + (1 − x_s) ln((1 − x)/(1 − x_s)), never positive."""
    own = xlogy(x_s, x_s) + xlogy(1 - x_s, 1 - x_s)
    return xlogy(x_s, x) + xlogy(1 - x_s, 1 - x) - own


def liquidus(
    branches: Sequence[Branch], x_s: float, fusions: Sequence[Fusion] = ()
) -> Liquidus | None:
    """Fit of a regular solution; None for fewer than three melts or too few points. `fusions`: of
    the crystal in a melt of its own composition, where that is not pinned."""
    points = [p for b in branches for p in b.used]
    if len({p.liquid_fraction for p in points}) < 3:
        return None
    names = ("melt_fraction", "temperature_K", "delta_mu_eV", "error_eV")
    melts, T, mu, error = columns(points, *names)
    own = [p.fusion for p in points if abs(p.melt_fraction - x_s) < SAME and p.fusion]
    own += fusions
    center, at = float(T.mean()), np.array([one.temperature_K for one in own])
    # coefficients: those of p, the square first, which is 0 unless enthalpies tell it, and Ω
    known = slice(0 if len(np.unique(at)) > 1 else 1, 4)

    def rows(x: Array | float, T: Array) -> Array:
        """(n, 4) what each coefficient adds to Δμ."""
        t = T - center
        return np.stack([t**2, t, np.ones(len(t)), np.zeros(len(t)) - (x - x_s) ** 2], axis=1)

    def curve(x: Array, coefficients: Array) -> tuple[Array, Array]:
        """(n,) temperatures where Δμ rises through 0, and the slopes there; NaN where none is."""
        entropy = BOLTZMANN_EV_K * ideal(x, x_s)
        a, b, c, omega = coefficients
        b, c = b - entropy, c - omega * (x - x_s) ** 2 - entropy * center
        with np.errstate(invalid="ignore", divide="ignore"):
            slope = np.sqrt(b**2 - 4 * a * c)
            t = -2 * c / (b + slope)
            return np.where((t > -center / 2) & (t < center), center + t, np.nan), slope

    # Δh = T dΔμ/dT − Δμ; the difference is exact for a parabola
    of_h = at[:, None] * (rows(x_s, at + 1) - rows(x_s, at - 1)) / 2 - rows(x_s, at)
    fitted = np.vstack([rows(melts, T), of_h])[:, known]
    values = np.append(mu + BOLTZMANN_EV_K * T * ideal(melts, x_s),
                       [one.enthalpy_eV.value for one in own])  # fmt: skip
    weight = np.append(error, [one.enthalpy_eV.error for one in own]) ** -2.0
    freedom = len(values) - fitted.shape[1]
    if freedom < 0 or np.linalg.matrix_rank(fitted / abs(fitted).max(axis=0)) < fitted.shape[1]:
        return None
    fit, covariance = free_energy.least_squares(fitted, weight)
    coefficients = np.zeros(4)
    coefficients[known] = fit @ values
    chi2 = float(weight @ (values - fitted @ coefficients[known]) ** 2)
    scatter = free_energy.excess_scatter(chi2, freedom)
    x = np.linspace(min(melts), max(melts), _GRID)
    x = np.unique(np.append(x, x_s)) if x.min() < x_s < x.max() else x
    kelvin, slope = curve(x, coefficients)
    at_root = rows(x, kelvin)
    variance = np.einsum("nc,cd,nd->n", at_root[:, known], covariance, at_root[:, known])
    members, model = np.empty((0, len(x))), np.full(len(x), np.nan)
    shifts = [p.shift.members_eV for p in points if p.shift is not None]
    if len(shifts) == len(points):
        # members have no enthalpies of their own: a line through their δμ
        root = np.sqrt(weight[: len(T)])
        shares = np.linalg.pinv(rows(melts, T)[:, 1:] * root[:, None]) * root
        moved = coefficients + np.pad(np.transpose(shifts) @ shares.T, ((0, 0), (1, 0)))
        members = np.array([curve(x, one)[0] for one in moved])
        # what a bulk run gives to several points is added up before it is squared
        of_runs: dict[str, Any] = defaultdict(float)
        for share, p in zip((at_root[:, 1:] @ shares).T, points, strict=True):
            for run, noise in p.shift_noise_eV.items():
                of_runs[run] = of_runs[run] + share[:, None] * noise
        noise2 = sum((one**2).sum(axis=1) for one in of_runs.values())
        noise2 = noise2 / (len(members) - 1) / slope**2
        model = np.sqrt(np.maximum(members.var(axis=0, ddof=1) - noise2, 0.0))
    reasons = []
    if scatter > 1:
        reasons.append(
            f"the melt is not a regular solution within the errors (χ² = {chi2:.1f} for {freedom} "
            f"degrees of freedom), so that the sampling errors are multiplied by {scatter:.1f}; "
            "trust the melts that were run, not the curve"
        )
    omega, omega_error = float(coefficients[-1]), scatter * float(covariance[-1, -1]) ** 0.5
    return Liquidus(
        x_s, omega, omega_error, x, kelvin, scatter * np.sqrt(variance) / slope, model, members,
        chi2, freedom, reasons,
    )  # fmt: skip
