"""Δμ at each temperature, and the melting temperatures."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from ..averages import free_energy
from ..averages.centring import measure_centring
from ..averages.free_energy import FreeEnergies, free_energies
from ..averages.melting import MeltingPoint, excess_scatter
from ..averages.melting import melting_point as fit_melting_point
from ..averages.member_lines import Shifts, add_shifts, measure_enthalpy_shifts
from ..base.arrays import Array
from ..base.reasons import (
    Kind,
    Reason,
    WithReasons,
    verdict_of,
)
from ..errors import QuorumError
from ..migrations.pickles import Restorable
from . import checks
from .bulk import (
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
from .links import sum_links
from .mobility import has_both_sides, judge_mobility, measure_lag_eV

# Standard error of Δμ that the size of the box leaves, in kT of the whole box. Lennard-Jones boxes
# of 768 and 2304 atoms melt 0.65 and 0.24 % above the published value, which is 7 and 8 kT.
SIZE_ERROR_KT = 6.0
# Beyond this entropy of fusion per atom, that error grows with its square. CdTe has 3 k, and melts
# 30 to 45 kT too high in 512 atoms.
_ENTROPY_OF_METALS_KB = 1.5


@dataclass(frozen=True)
class JudgedRun(Restorable):
    """One pinned run: its Δμ, or why there is none."""

    job: Job
    mean: PinnedRun | None  # kept for a refused run too, if it can be computed
    refused: list[checks.Refusal]


@dataclass(frozen=True)
class Scatter(Restorable):
    """χ² of Δμ about its mean over runs that differ by seed, given their sampling errors."""

    chi2: float = 0.0
    freedom: int = 0

    @property
    def factor(self) -> float:
        """Factor by which the errors of the runs are too small; 1 unless χ² is significant."""
        return excess_scatter(self.chi2, self.freedom)


@dataclass
class Point(WithReasons):
    """Δμ = μ_solid − μ_liquid per atom at one temperature, seeds combined."""

    temperature_K: float
    liquid_fraction: float | None  # first element's share as requested; None: as in the crystal
    melt_fraction: float  # first element's share in the melt that remains beside the crystal
    delta_mu_eV: float | None  # None where every run was refused
    error_eV: float | None  # sampling error
    runs: list[JudgedRun]
    fusion: Fusion | None = None  # from the bulk runs; None if these are refused or too few
    shift: FreeEnergies | None = None  # δμ of the members; None without `fusion` or a committee
    covariance: FreeEnergies | None = None  # the same to first order, from the pinned runs
    # by folder of each bulk run: its part (K,) in the sampling error of the members about their
    # mean, with the sign of its share. Different points share bulk runs
    shift_noise_eV: dict[str, Array] = field(default_factory=dict)
    seeds: Scatter = Scatter()
    reason_details: list[Reason] = field(default_factory=list)  # reasons for doubt
    _enthalpy_shifts: Shifts | None = None  # δh of the members on melting; known if `shift` is
    is_scout: bool = False  # a goal has only used it to find the temperature
    size_error_eV: float = 0.0  # of Δμ by the size of the box; `error_eV` lacks it
    link_shift_eV: float = 0.0  # the part of Δμ that the links of a surrogate have added
    link_error_eV: float = 0.0  # the part of `error_eV` from the links of a surrogate

    @property
    def verdict(self) -> str:
        """The verdict that follows from `all_reasons`, such as "ok" or "invalid"."""
        return verdict_of(self.all_reasons)

    @property
    def all_reasons(self) -> list[Reason]:
        """The reasons for doubt, including the refusals of the runs if no Δμ is left."""
        refused = self.refused if self.delta_mu_eV is None else []
        return [
            *self.reason_details,
            *(Reason(Kind.REFUSED_RUN, x, level="invalid") for x in refused),
        ]

    @property
    def refused(self) -> list[str]:
        """A sentence for each reason of each refused run."""
        return [f"{r.job.name}: refused: {x.evidence}" for r in self.runs for x in r.refused]

    @property
    def good(self) -> list[PinnedRun]:
        """The results of the pinned runs that were not refused."""
        return [run.mean for run in self.runs if run.mean is not None and not run.refused]


def columns(points: Sequence[Any], *names: str) -> list[Array]:
    """Return an array (n_points,) for each named attribute of points or runs; None gives NaN."""
    return [np.array([getattr(p, name) for p in points], dtype=float) for name in names]


def point(
    jobs: Sequence[Job], solid: Bulk | None, liquid: Bulk | None, melts: Sequence[Bulk], *,
    discard: str | float = "auto", stress_GPa: float | None = None,
) -> Point:  # fmt: skip
    """Check the pinned `jobs` of one temperature and one melt, and combine them into one Δμ.

    `solid` and `liquid` are the bulk crystal and the bulk melt of the nominal composition. If
    either is None, all jobs are refused. `melts` are the bulk melts of all compositions at this
    temperature. See `equilibrated` for `discard`, and `refusals` for `stress_GPa`.
    """
    first = jobs[0]
    T, x = first.temperature_K, first.liquid_fraction
    result = Point(T, x, first_fraction(first) if x is None else x, None, None, [])
    result.size_error_eV = SIZE_ERROR_KT * first.kT_eV / first.n_atoms
    if solid is None or liquid is None:
        which = "solid" if solid is None else "liquid"
        missing = f"there is no bulk {which} at {T:g} K to compare with"
        result.runs = [JudgedRun(job, None, [checks.Refusal("failed", missing)]) for job in jobs]
        return result
    melts, left_out = checks.usable_melts(solid, melts)
    both = phases_in_box(first, solid, liquid, melts)
    bulk_refusal = checks.check_bulk(*both)
    for job in jobs:
        run = equilibrated(job, discard)
        refusal = bulk_refusal or checks.check_job(run, solid.job) or checks.check_bias(run, solid)
        if refusal:
            result.runs.append(JudgedRun(job, None, [refusal]))
        else:
            box = pinned_run(run, *both)
            result.runs.append(JudgedRun(job, box, checks.refusals(box, stress_GPa)))
    good = result.good
    refused = [x for run in result.runs for x in run.refused]
    fraction = float(np.mean([m.solid_fraction for m in good])) if good else 0.5
    result.melt_fraction = melt_fraction(first, solid.job, fraction)
    # if no run matches the bulk runs, these may be of another potential than all the rest
    if bulk_refusal or (not good and any(x.kind == "mixed" for x in refused)):
        return result
    x_s = first_fraction(solid.job)
    parts = [(liquid, 1.0)]  # bulk melts and their shares in the tangent, taken at x_s
    if not alike(solid.job, liquid.job):
        x = result.melt_fraction
        tangent = [x**2 + 2 * x * (x_s - x), x_s, 1.0]
        shares = parabola([first_fraction(melt.job) for melt in melts], tangent)
        parts = [] if shares is None else list(zip(melts, map(float, shares), strict=True))
        result.reason_details = [
            Reason(Kind.REFUSED_RUN, f"{T:g} K: a melt is left out: {text}") for text in left_out
        ]
    sampled: list[Bulk | PinnedRun] = [solid, liquid, *(melt for melt, _ in parts), *good]
    result.reason_details += dict.fromkeys(
        reason for x in sampled for reason in x.run.list_extrapolations()
    )
    shifts: list[tuple[FreeEnergies, float]] = []
    phases = [(solid, 1.0), *((phase, -share) for phase, share in parts)] if parts else []
    if parts:
        result.fusion = fusion(solid, parts)
        entropy_kB = result.fusion.enthalpy_eV.value / first.kT_eV
        result.size_error_eV *= max(1.0, entropy_kB / _ENTROPY_OF_METALS_KB) ** 2
        for phase, share in phases if first.n_members > 1 else []:
            mu = _compute_shifts(phase.run)
            result.shift_noise_eV[phase.job.folder] = share * mu.centred_errors_eV
            shifts.append((mu, share))
        if shifts:
            result.shift = free_energy.combined(shifts)
            enthalpies = [(_compute_enthalpy_shifts(phase.run), -share) for phase, share in phases]
            result._enthalpy_shifts = add_shifts(enthalpies)
    if good:
        _add_delta_mu(result, good)
    result.reason_details += _judge_walls(good or [run.mean for run in result.runs if run.mean])
    if good and first.needs_centring:
        _centre_delta_mu(result, phases)
    if first.is_surrogate:
        _add_links(result, phases)
    return result


def point_without_run(solid: Bulk, liquid: Bulk) -> Point | None:
    """Return a refused point if these bulk runs rule out any pinned run, or else None."""
    refusal = checks.check_bulk(*phases_in_box(liquid.job, solid, liquid, ()))
    if refusal is None:
        return None
    job = liquid.job
    state = job.temperature_K, job.liquid_fraction, first_fraction(job)
    return Point(*state, None, None, [JudgedRun(job, None, [refusal])])


def _judge_walls(runs: list[PinnedRun]) -> list[Reason]:
    """Return a doubt per run whose walls press too hard, else a note; nothing without walls."""
    effects = [(run, run.walls) for run in runs if run.walls]
    doubts = [
        Reason(
            Kind.WALL,
            f"{run.run.name}: a wall acts in {100 * effect.touched_fraction:.0f} % of the frames, "
            f"with {effect.energy_kT:.2g} kT on average, and shifts Δμ by an unknown amount",
            "move it further out, or pin at a higher temperature if it holds a second crystal back",
        )
        for run, effect in effects
        if not effect.is_corrected
    ]
    if doubts or not effects:
        return doubts
    weights = [run.weight for run in runs]
    touched = np.average([effect.touched_fraction for _, effect in effects], weights=weights)
    shifts_eV = [
        x.run.kappa_eV * x.delta_q / x.run.n_atoms * y.corrections.mean() for x, y in effects
    ]
    fact = "no wall acts in any frame"
    if touched:
        shift_meV = 1e3 * np.average(shifts_eV, weights=weights)
        fact = (
            f"a wall acts in {100 * touched:.3g} % of the frames, and shifts Δμ by "
            f"{shift_meV:+.2g} meV, which is taken off"
        )
    return [Reason(Kind.WALL, f"{runs[0].run.temperature_K:g} K: {fact}", level="ok")]


def _compute_shifts(run: Job) -> FreeEnergies:
    """Reweight a bulk run to each member's free energy per atom, minus that of their mean."""
    driving = run["potential_eV"] if run.needs_centring else "mean"
    whole = free_energies(run.members_eV, kT_eV=run.kT_eV, reference=driving, n_atoms=run.n_atoms)
    mu = whole.per(run.n_atoms)
    reasons = [_advise_on_bulk(x, run) for x in mu.reason_details]
    return replace(
        mu, members_eV=mu.members_eV - mu.mean_eV, mean_eV=0.0, reason_details=[*reasons]
    )


def _advise_on_bulk(reason: Reason, run: Job) -> Reason:
    """Return `reason`, with the job's name and advice added if it says the run is too short."""
    if reason.kind != Kind.SHORT_RUN:
        return reason
    fact = f"in {run.name}, {reason.fact}"
    return reason.but(fact=fact, advice="raise bulk_steps in [run]")


def _compute_enthalpy_shifts(run: Job) -> Shifts:
    """Return each member's enthalpy per atom in a bulk run, minus that of their mean."""
    work_eV = run.enthalpy_eV - run["potential_eV"]
    return measure_enthalpy_shifts(run.members_eV, work_eV, run.kT_eV, run.n_atoms)


def _centre_delta_mu(result: Point, phases: list[tuple[Bulk, float]]) -> None:
    """Correct Δμ in place to the committee's mean by (bulk run, share) pairs; doubt it if none."""
    assert result.delta_mu_eV is not None and result.error_eV is not None
    if not phases:
        fact = f"{result.temperature_K:g} K: Δμ is that of the driving potential, not the committee"
        advice = "give melts of three compositions, or leave out driven_by"
        result.reason_details.append(Reason(Kind.HIGHER_ORDERS, fact, advice))
    variance_eV2 = result.error_eV**2
    for phase, share in phases:
        centring = measure_centring(phase.run.gaps_eV, phase.run.kT_eV, phase.job.n_atoms)
        result.delta_mu_eV += share * centring.value_eV
        variance_eV2 += share**2 * (centring.variance_eV2 + centring.omitted_eV**2)
        result.reason_details += centring.judge(phase.job.name)
    result.error_eV = variance_eV2**0.5


def _add_links(result: Point, phases: list[tuple[Bulk, float]]) -> None:
    """Correct a point in place from surrogate to potential; `phases` are as in `sum_links`."""
    change, reasons = sum_links(phases, result.temperature_K)
    result.reason_details += reasons
    if change is None:
        return
    result.link_shift_eV = change.delta_mu_eV.value
    result.link_error_eV = change.delta_mu_eV.error
    if result.delta_mu_eV is not None and result.error_eV is not None:
        result.delta_mu_eV += result.link_shift_eV
        result.error_eV = float(np.hypot(result.error_eV, result.link_error_eV))
    result.fusion = result.fusion and result.fusion.moved(change.enthalpy_eV, change.volume_A3)
    if change.members:
        result.shift = free_energy.combined(change.members)
        for (phase, _), (mu, share) in zip(phases, change.members, strict=True):
            result.shift_noise_eV[phase.job.folder] = share * mu.centred_errors_eV


def _add_delta_mu(result: Point, good: list[PinnedRun]) -> None:
    """Set a point's Δμ, error, scatter and doubts in place from its unrefused runs, `good`."""
    # weights come from length and κ of the runs, not from their own errors, which are noisy
    weights, mus, sigmas = columns(good, "weight", "delta_mu_eV", "own_error_eV")
    weights = weights / weights.sum()
    result.delta_mu_eV = mu = float(weights @ mus)
    common = mu * good[0].delta_q_error / good[0].delta_q
    result.error_eV = float(np.sqrt(weights**2 @ sigmas**2 + common**2))
    known = sigmas > 0
    result.seeds = Scatter(float((((mus - mu)[known] / sigmas[known]) ** 2).sum()), len(good) - 1)
    if has_both_sides(good):  # their difference is in the error already
        result.seeds = Scatter()
    # a side whose run is refused as too short still bounds the result
    bounds = [
        run.mean
        for run in result.runs
        if run.mean and {refusal.kind for refusal in run.refused} <= checks.TOO_SHORT
    ]
    sides = bounds if has_both_sides(bounds) else good
    result.error_eV = float(np.hypot(result.error_eV, measure_lag_eV(sides)))
    result.reason_details += judge_mobility(sides)
    if good[0].run.n_members > 1:
        shifts, errors = (np.array(x) for x in zip(*map(member_shifts, good), strict=True))
        error = np.sqrt(weights**2 @ errors**2)
        result.covariance = free_energy.shifts_with_errors(weights @ shifts, error)


# --- Scatter of runs that differ by seed ----------------------------------------------------------
# Processes slower than a run (grown-in defects, facets) do not show in its autocorrelation, so its
# error is too small. Only other seeds reveal that. Each temperature has few seeds, but all runs of
# a folder are alike: together they give the factor by which the errors are too small.


def scatter(points: Iterable[Point]) -> Scatter:
    """Pool the scatter between seeds over all points, except those that scatter much more."""
    scatters = [p.seeds for p in points if p.seeds.freedom]
    while True:
        pooled = Scatter(sum(x.chi2 for x in scatters), sum(x.freedom for x in scatters))
        rest = [x for x in scatters if not _scatters_more(x, pooled)]
        if len(rest) == len(scatters):
            return pooled
        scatters = rest


def _scatters_more(own: Scatter, common: Scatter) -> bool:
    """Return whether one point's seeds scatter significantly more than the pooled ones do."""
    return excess_scatter(own.chi2 / common.factor**2, own.freedom) > 1


def widened(point: Point, common: Scatter) -> Point:
    """Return a point with its error scaled by the pooled scatter factor, or its own if larger."""
    seeds = point.seeds if _scatters_more(point.seeds, common) else common
    if point.error_eV is None or seeds.factor == 1:
        return point
    reason = Reason(
        Kind.RUNS_DISAGREE,
        f"{point.temperature_K:g} K: runs of different seeds scatter by {seeds.factor:.1f} times "
        f"their sampling errors (χ² = {seeds.chi2:.1f} for {seeds.freedom} degrees of freedom), by "
        "which the error is multiplied",
        "run longer",
    )
    error = point.error_eV * seeds.factor
    return replace(point, error_eV=error, reason_details=[*point.reason_details, reason])


def compare(control: Point, usual: Point | None) -> float | None:
    """Return Δμ of a control minus the usual Δμ, in standard errors; None if either has none."""
    if usual is None or usual.delta_mu_eV is None or control.delta_mu_eV is None:
        return None
    squared = (control.error_eV or 0.0) ** 2 + (usual.error_eV or 0.0) ** 2
    # both share the error of Q_s − Q_l, which comes from the same bulk runs
    part = usual.good[0].delta_q_error / usual.good[0].delta_q
    squared -= 2 * part**2 * control.delta_mu_eV * usual.delta_mu_eV
    return (control.delta_mu_eV - usual.delta_mu_eV) / squared**0.5


# --- Melting temperature --------------------------------------------------------------------------
# The slope of the points must agree with the enthalpies: d(Δμ/T)/dT = Δh/T² (Gibbs and Helmholtz).


@dataclass(frozen=True)
class AtMelting(Restorable):
    """Changes on melting at T_m, per atom, from the bulk runs."""

    enthalpy_eV: Mean
    entropy_eV_K: Mean  # Δh/T_m
    volume_A3: Mean
    dT_dP_K_GPa: Mean  # T_m Δv/Δh (Clausius and Clapeyron)


@dataclass
class Branch(Restorable):
    """Melting of the crystal in one melt."""

    points: list[Point]  # by temperature
    by_bulk_eV: Array  # (n,) Δμ at the points from the enthalpies and the fitted T_m, or NaN
    melting: MeltingPoint | None = None
    reason: str | None = None  # explains a missing melting point: no Δμ, or no root
    at_melting: AtMelting | None = None  # None if bulk runs are missing
    # slope of the points minus that from the enthalpies, in standard errors; needs two temperatures
    slope_z: float | None = None
    size_error_K: float = 0.0  # the part of the sampling error of `melting` that the box leaves
    shortfall: str = ""  # why a run with a goal has not reached it

    @property
    def liquid_fraction(self) -> float | None:
        """Requested composition of the melt; None for that of the crystal."""
        return self.points[0].liquid_fraction

    @property
    def used(self) -> list[Point]:
        """The points that have a Δμ and did not merely serve to find the temperature."""
        return [p for p in self.points if p.delta_mu_eV is not None and not p.is_scout]

    @property
    def melt_fraction(self) -> float:
        """Fraction of the first element in the melt, averaged over the points that are used."""
        return float(np.mean([p.melt_fraction for p in self.used or self.points]))


def branch(points: list[Point]) -> Branch:
    """Fit the melting temperature to the points of one melt, which are sorted by temperature.

    If no fit is possible, `melting` of the result is None, and `reason` says why.
    """
    result = Branch(points, np.full(len(points), np.nan))
    used = [p for p in result.used if p.error_eV]
    if not used:
        result.reason = "every pinned run is refused, so that there is no Δμ"
        if all(run.job.kind != "pinned" for p in points for run in p.runs):
            result.reason = "no pinned run has begun beside this melt"
        return result
    try:
        result.melting = _melting(used, points)
    except QuorumError as error:
        result.reason = str(error)
        return result
    fit = result.melting
    _add_bulk(result, used, fit)
    result.size_error_K = float(np.mean([p.size_error_eV for p in used])) / fit.slope_eV_K
    error_K = float(np.hypot(fit.statistical_error_K, result.size_error_K))
    result.melting = replace(fit, statistical_error_K=error_K)
    return result


def _melting(used: list[Point], points: list[Point]) -> MeltingPoint:
    """Fit T_m to Δμ of the `used` points and Δh of all `points`, or raise `QuorumError`."""
    shifts = [p.shift for p in used if p.shift is not None]
    by_covariance = len(shifts) < len(used)
    if by_covariance:
        shifts = [p.covariance for p in used if p.covariance is not None]
    T, mu, error = columns(used, "temperature_K", "delta_mu_eV", "error_eV")
    fusion = [p.fusion for p in points if p.fusion is not None and p.fusion.enthalpy_eV.error > 0]
    if not fusion and len(np.unique(T)) < 2:
        raise QuorumError(f"Δμ is known at {T[0]:g} K only; run another temperature")
    of_members = [p._enthalpy_shifts for p in used if p._enthalpy_shifts]
    fit = fit_melting_point(
        T, mu, error, shifts or None,
        degree=2 if len({h.temperature_K for h in fusion}) > 1 else 1,
        enthalpies=[(h.temperature_K, h.enthalpy_eV.value, h.enthalpy_eV.error) for h in fusion],
        enthalpy_shifts=of_members if len(of_members) == len(used) else (),
    )  # fmt: skip
    doubts = [*list_model_doubts(points), *(x for p in used for x in p.reason_details)]
    doubts = list(dict.fromkeys(doubts))  # without repetitions
    if shifts and by_covariance:
        doubts += [
            Reason(
                Kind.MEMBERS_BY_COVARIANCE,
                "members by covariance alone: the tangent to melts needs three compositions",
                level="ok",
            )
        ]
    return replace(
        fit, verdict=verdict_of(doubts, fit.verdict), reason_details=[*fit.reason_details, *doubts]
    )


def list_model_doubts(points: Iterable[Point]) -> list[Reason]:
    """List the points' reasons that concern extrapolation, or the correction to the mean."""
    kinds = Kind.OUTSIDE_DATA, Kind.BRIEFLY_OUTSIDE_DATA, Kind.HIGHER_ORDERS
    return [*dict.fromkeys(x for p in points for x in p.reason_details if x.kind in kinds)]


def _add_bulk(result: Branch, used: list[Point], melting: MeltingPoint) -> None:
    """Set `at_melting`, `by_bulk_eV` and `slope_z` of a branch from its bulk runs, if any."""
    fusions = [p.fusion for p in result.points if p.fusion is not None]
    if not fusions:
        return
    T_m, T = melting.temperature_K, np.array([x.temperature_K for x in fusions])

    def at_melting(name: str) -> Mean:
        """Return the field `name` of `Fusion` at T_m, from a line fitted over temperature."""
        line, covariance = _line(T, [getattr(x, name) for x in fusions])
        at = np.vander([T_m - T.mean()], len(line))[0]
        return Mean(float(at @ line), float(at @ covariance @ at) ** 0.5)

    h, v, ratio = map(at_melting, ("enthalpy_eV", "volume_A3", "dT_over_T_dP"))
    s, dT_dP = Mean(h.value / T_m, h.error / T_m), T_m * ratio.value
    slope_error = np.hypot(T_m * ratio.error, ratio.value * melting.statistical_error_K)
    result.at_melting = AtMelting(h, s, v, Mean(dT_dP, float(slope_error)))
    B = _line(T, [x.enthalpy_eV for x in fusions])[0][:-1].sum()  # in Δh = A + B T; 0 for one T

    def by_bulk(T: Array) -> Array:
        """Return Δμ in eV per atom at T, by Gibbs–Helmholtz integration of Δh from T_m."""
        return (h.value - B * T_m) * (T / T_m - 1) + B * T * np.log(T / T_m)

    result.by_bulk_eV = by_bulk(*columns(result.points, "temperature_K"))
    T, mu, error = columns(used, "temperature_K", "delta_mu_eV", "error_eV")
    if len(np.unique(T)) > 1:
        (tilt, _), covariance = _line(T, list(map(Mean, mu - by_bulk(T), error)))
        result.slope_z = float(tilt / np.hypot(covariance[0, 0] ** 0.5, s.error))


def _line(T: Array, values: list[Mean]) -> tuple[Array, Array]:
    """Fit a line in T − T̄ (a constant for one T); return (slope, intercept) and covariance."""
    weights = [1 / max(mean.error, 1e-12) for mean in values]
    degree = min(1, len(np.unique(T)) - 1)
    y = [mean.value for mean in values]
    line, covariance = np.polyfit(T - T.mean(), y, degree, w=weights, cov="unscaled")
    return line, covariance


@dataclass(frozen=True)
class Liquidus(WithReasons):
    """The liquidus of a regular solution fitted to all points, over the range of their melts."""

    solid_fraction: float
    omega_eV: float  # interaction parameter Ω per atom; positive if the elements tend to separate
    omega_error_eV: float  # sampling error
    fractions: Array  # (n,) compositions along the curve
    temperatures_K: Array
    statistical_errors_K: Array
    model_errors_K: Array  # NaN without members
    members_K: Array  # (K, n)
    chi2: float  # of the fit
    freedom: int
    reason_details: list[Reason]  # reasons for doubt
