"""Analysis of a folder of pinned runs: `analyse`, and its text, JSON and figure."""

from __future__ import annotations

import math
import re
import textwrap
from collections import defaultdict
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from .. import former
from ..averages.expansion import upper_bound
from ..averages.explain import rounded
from ..averages.free_energy import MeltingPoint, for_json
from ..checks import expect
from ..errors import QuorumError
from ..figures import BLUE, DARK, GREY, legend, new_panels, save, style
from ..figures.draw import draw_across, draw_errors
from ..units import BOLTZMANN_EV_K
from . import melting
from .bulk import SAME, bulk, first_fraction, fusion
from .checks import check_bulk
from .jobs import Job, read_jobs
from .melting import Branch, JudgedRun, Liquidus, Point

if TYPE_CHECKING:
    from matplotlib.axes import Axes

# steps to the next temperature, as parts of it: at most, and where only the direction is known
_TRUST, _STEP = 0.05, 0.03


@dataclass(frozen=True)
class Report:
    """Analysis of a folder of jobs."""

    folder: str
    branches: list[Branch]  # one for each melt; a melting point has one, a phase diagram several
    n_members: int  # of the committee; 0 without
    elements: tuple[str, ...]  # of the system; fractions are those of the first
    solid_fraction: float  # composition of the crystal
    liquidus: Liquidus | None  # from three or more melts
    controls: list[tuple[Point, float | None]]  # with another κ, and `compare` with the usual one

    @property
    def points(self) -> list[Point]:
        return [p for one in self.branches for p in one.points]

    @property
    def melting(self) -> MeltingPoint | None:
        """Melting point of the crystal in its own melt; None if there is none."""
        own = [b for b in self.branches if _of_crystal(b, self.solid_fraction)]
        return own[0].melting if own else None

    @property
    def refused(self) -> list[str]:
        """A sentence for each reason of each refused run, controls too."""
        return [s for p in (*self.points, *(p for p, _ in self.controls)) for s in p.refused]

    def next_temperature_K(self) -> float | None:
        """Where to run next: the root by Newton, no further than 5 % from what was run.

        Where every run was refused, 3 % up if boxes froze, down if they melted; None for neither.
        """
        one = next((b for b in self.branches if b.liquid_fraction is None), None)
        if one is None:
            return None
        if not one.used:
            return _away_from_refused(one.points)
        nearest = min(one.used, key=lambda p: abs(p.delta_mu_eV or 0.0))
        T, mu = nearest.temperature_K, nearest.delta_mu_eV or 0.0
        if one.melting is not None:
            wanted = one.melting.temperature_K
        elif nearest.fusion is not None and nearest.fusion.enthalpy_eV.value > max(0.0, -mu):
            wanted = T - mu / ((nearest.fusion.enthalpy_eV.value + mu) / T)
        else:
            return None
        kelvin = [p.temperature_K for p in one.used]
        return min(max(wanted, min(kelvin) * (1 - _TRUST)), max(kelvin) * (1 + _TRUST))


def _away_from_refused(points: list[Point]) -> float | None:
    """Up from boxes that froze, down from those that melted, between the two."""
    kinds = {p.temperature_K: {one.kind for r in p.runs for one in r.refused} for p in points}
    froze = max((T for T, k in kinds.items() if k & {"froze", "registry"}), default=0.0)
    melted = min((T for T, k in kinds.items() if "melted" in k), default=math.inf)
    if melted == math.inf:
        return froze * (1 + _STEP) or None
    between = (froze + melted) / 2 if froze < melted else None
    return between if froze else melted * (1 - _STEP)


def _of_crystal(one: Branch, x_s: float) -> bool:
    """Whether the melt has the crystal's composition, asked for or as it comes."""
    return one.liquid_fraction is None or abs(one.liquid_fraction - x_s) < SAME


@former.arguments(lambda limits: {"stress_GPa": limits and limits.lateral_GPa})
def analyse(
    folder: str | Path, *, discard: str | float = "auto", stress_GPa: float | None = None
) -> Report:
    """Analyse the output folder of pinned runs and of their bulk phases.

    Args:
        discard: "auto", or rows (a fraction of them) to leave out at the start of every run.
        stress_GPa: largest lateral stress of a pinned run; by default what shifts T_m by 1/400.

    Raises:
        QuorumError: no jobs, or none that is pinned.
    """
    good = stress_GPa is None or 0 < stress_GPa < np.inf
    expect(good, "lateral stress", stress_GPa, "a positive finite number of GPa")
    jobs = read_jobs(folder)
    pinned = [job for job in jobs if job.kind == "pinned"]
    if not pinned:
        raise QuorumError(f"{folder}: holds no pinned run, only bulk ones; run `quorum pin run`")
    kelvins = {job.temperature_K for job in pinned}
    bulks = {
        (job.kind, job.temperature_K, job.liquid_fraction): bulk(job, discard)
        for job in jobs
        if job.kind != "pinned" and job.temperature_K in kelvins and job.n_frames > 1
    }
    # by composition of the melt, temperature and control
    groups: dict[tuple[float | None, float, str], list[Job]] = defaultdict(list)
    for job in pinned:
        groups[job.liquid_fraction, job.temperature_K, job.control].append(job)
    every = {}
    for key in sorted(groups, key=lambda key: (-1.0 if key[0] is None else key[0], *key[1:])):
        x, T, _ = key
        melts = [one for (kind, t, _), one in bulks.items() if (kind, t) == ("liquid", T)]
        solid, liquid = bulks.get(("solid", T, None)), bulks.get(("liquid", T, x))
        how: dict[str, Any] = {"discard": discard, "stress_GPa": stress_GPa}
        every[key] = melting.point(groups[key], solid, liquid, melts, **how)
    common = melting.scatter(p for (_, _, control), p in every.items() if not control)
    every = {key: melting.widened(p, common) for key, p in every.items()}
    usual = {(x, T): p for (x, T, control), p in every.items() if not control}
    branches = [
        melting.branch([p for (x, _), p in usual.items() if x == melt])
        for melt in dict.fromkeys(x for x, _ in usual)
    ]
    x_s = first_fraction(next((job for job in jobs if job.kind == "solid"), pinned[0]))
    # of the crystal in its own melt, where that is not pinned
    known = {p.temperature_K for b in branches if _of_crystal(b, x_s) for p in b.points}
    fusions = []
    for (kind, T, _), melt in bulks.items():
        solid = bulks.get(("solid", T, None))
        own = kind == "liquid" and abs(first_fraction(melt.job) - x_s) < SAME
        if own and solid and T not in known and not check_bulk(solid, melt):
            fusions.append(fusion(solid, [(melt, 1.0)]))
            known.add(T)
    n_members = max(job.n_members for job in pinned)
    return Report(
        folder=str(folder),
        branches=branches,
        n_members=n_members if n_members > 1 else 0,
        elements=pinned[0].elements,
        solid_fraction=x_s,
        liquidus=melting.liquidus(branches, x_s, fusions),
        controls=[(p, melting.compare(p, usual.get(k[:2]))) for k, p in every.items() if k[2]],
    )


# --- Text -----------------------------------------------------------------------------------------

_NEAR = 0.005  # relative distance of a melting point from the runs that is no extrapolation
_FEW_ATOMS = 2000  # of which the size of the box may show in a melting point
_AGREES = 2.5  # standard errors between slopes of the points and the enthalpies
_EVERY = 6  # points of the liquidus, of which so many are one in table and figure
_NUMBER = re.compile(r"\d+(?:\.\d+)?")


def lines(report: Report) -> list[str]:
    """The text of `quorum pin analyse`."""
    found: list[str] = []
    for one in report.branches:
        found += [*_table(report, one), *_melting_lines(report, one), ""]
    if report.liquidus is not None:
        found += [*_liquidus_lines(report, report.liquidus), ""]
    if report.controls:
        head = "# controls: T/K    κ/eV    Δμ/meV per atom  ± sampling   against the usual runs"
        found.append(head)
        for p, z in report.controls:
            against = "" if z is None else f"   {z:+.1f} standard errors"
            kappa = p.runs[0].job.kappa_eV
            found.append(f"{p.temperature_K:16.1f} {kappa:10.4g} {_delta_mu(p)}{against}")
        found.append("")
    for sentence in report.refused:
        found += _wrapped(sentence, "", "  ")
    running = [r.job.name for p in report.points for r in p.runs if r.job.status == "running"]
    if running:
        found.append(f"still running: {', '.join(running)}")
    return found[:-1] if found and not found[-1] else found


def _wrapped(text: str, first: str = "  ", others: str = "    ") -> list[str]:
    return textwrap.wrap(text, 98, initial_indent=first, subsequent_indent=others)


def _with_error(value: float, error: float) -> str:
    return " ± ".join(rounded(value, error, math.nan, 0.0)[:2])


def _delta_mu(p: Point) -> str:
    """Two columns, in meV."""
    if p.delta_mu_eV is None or p.error_eV is None:
        return f"{'refused':>14}"
    mu, error, _ = rounded(1e3 * p.delta_mu_eV, 1e3 * p.error_eV, math.nan, 0.0)
    return f"{mu:>14} {error:>12}"


def _table(report: Report, one: Branch) -> list[str]:
    rows = ["# T/K    Δμ/meV per atom  ± sampling   by bulk runs   runs   independent values of Q"]
    if one.liquid_fraction is not None:
        melt = f"# melt: {one.melt_fraction:.3f} {report.elements[0]}"
        rows.insert(0, f"{melt} (crystal: {report.solid_fraction:.3f})")
    for p, by_bulk in zip(one.points, one.by_bulk_eV, strict=True):
        bulk = f"{1e3 * by_bulk:.3f}" if np.isfinite(by_bulk) else "-"
        count = f"{len(p.good)} of {len(p.runs)}"
        row = f"{p.temperature_K:8.1f} {_delta_mu(p):27} {bulk:>12} {count:>9}"
        if p.delta_mu_eV is not None:
            row += f" {sum(m.q.independent for m in p.good):12.0f}"
        rows.append(row)
    return rows


def _melting_lines(report: Report, one: Branch) -> list[str]:
    found, at = one.melting, one.at_melting
    if found is None:
        return _wrapped(f"no melting point: {one.reason}", "", "  ")
    name = "T_m" if one.liquid_fraction is None else "T_liquidus"
    text = [f"{name} = {both_errors(found)}"]
    if at is not None:
        known = (at.enthalpy_eV, at.volume_A3, at.dT_dP_K_GPa)
        h, v, steep = (_with_error(x.value, x.error) for x in known)
        text[0] += f"     Δh = {h} eV/atom   Δs = {at.entropy_eV_K.value / BOLTZMANN_EV_K:.2f} k_B"
        text.append(f"  Δv = {v} Å³/atom   dT/dP = {steep} K/GPa")
    if len(found.members_K):
        text.append(f"  members {found.members_K.min():.5g} … {found.members_K.max():.5g} K")
    if one.slope_z is not None:
        word = "agrees with" if abs(one.slope_z) <= _AGREES else "differs from"
        how = f"{word} the enthalpies of the bulk runs: {one.slope_z:+.1f} standard errors"
        text.append(f"  slope of the points {how}")
    for sentence in _unsaid(one, found):
        text += _wrapped(sentence, "  ")
    if found.verdict != "ok" or found.reasons:
        text.append(f"  {found.verdict}:")
    return text + [line for reason in _collapsed(found.reasons) for line in _wrapped(reason)]


def _unsaid(one: Branch, found: MeltingPoint) -> list[str]:
    """What no error bar holds: the way to other temperatures, and the size of the box."""
    said, kelvins, T = [], [p.temperature_K for p in one.used], found.temperature_K
    low, high = min(kelvins), max(kelvins)
    if max(low - T, T - high) > max(2 * found.statistical_error_K, _NEAR * T):
        at = f"{low:g} K" if low == high else f"{low:g} to {high:g} K"
        said.append(f"extrapolated from pinned runs at {at}; add one at {T:.0f} K")
    n_atoms = one.used[0].runs[0].job.n_atoms
    if n_atoms < _FEW_ATOMS:
        said.append(
            f"from {n_atoms} atoms: T_m still depends on the size of the box (the shift falls as "
            "1/N), which none of these errors includes; repeat it in a larger box and folder"
        )
    return said


def _collapsed(reasons: list[str]) -> list[str]:
    """Of sentences that differ by numbers only, as of several melts, the one of the largest."""
    alike: dict[str, list[str]] = {}
    for one in reasons:
        alike.setdefault(_NUMBER.sub("#", one), []).append(one)
    found = []
    for same in alike.values():
        worst = max(same, key=lambda one: [float(x) for x in _NUMBER.findall(one)])
        found.append(worst + (f" ({len(same)} of this kind)" if len(same) > 1 else ""))
    return found


def both_errors(found: MeltingPoint) -> str:
    """ "1941 ± 12 (sampling) ± 38 (model) K", or without a model error, and why."""
    if not len(found.members_K):
        value = _with_error(found.temperature_K, found.statistical_error_K)
        return f"{value} (sampling) K, no committee: no model error"
    bound = upper_bound(found.model_error_uncorrected_K, found.noise_K, len(found.members_K))
    numbers = found.temperature_K, found.statistical_error_K, found.model_error_K, float(bound)
    value, error, model = rounded(*numbers)
    return f"{value} ± {error} (sampling) ± {model} (model) K"


def _liquidus_lines(report: Report, fit: Liquidus) -> list[str]:
    curve = fit.fractions, fit.temperatures_K, fit.statistical_errors_K, fit.model_errors_K
    crystal = f"{report.elements[0]} {report.solid_fraction:.3f}"
    return [
        f"# liquidus of {crystal}: melt, T/K, ± sampling, ± model",
        *(
            f"{x:8.3f} {T:10.1f} {a:10.1f} {f'{b:.1f}' if math.isfinite(b) else '-':>10}"
            for x, T, a, b in zip(*(one[::_EVERY] for one in curve), strict=True)
        ),
        f"regular solution: Ω = {_with_error(fit.omega_eV, fit.omega_error_eV)} eV per atom, "
        f"χ² = {fit.chi2:.1f} for {fit.freedom} degrees of freedom",
        *(line for reason in fit.reasons for line in _wrapped(reason)),
    ]


def numbers(report: Report) -> dict[str, Any]:
    """All results, for `write_report`; energies per atom, Δμ = μ_solid − μ_liquid."""
    return _named(report, "folder elements solid_fraction n_members refused") | {
        "melting": report.melting and for_json(report.melting),
        "branches": [_branch(one) for one in report.branches],
        "liquidus": report.liquidus and asdict(report.liquidus),
        "controls": [{"z": z, "point": _point(p)} for p, z in report.controls],
    }


def _named(one: Any, names: str) -> dict[str, Any]:
    return {name: getattr(one, name) for name in names.split()}


def _branch(one: Branch) -> dict[str, Any]:
    points = zip(one.points, one.by_bulk_eV, strict=True)
    return _named(one, "liquid_fraction melt_fraction slope_z") | {
        "melting": one.melting and for_json(one.melting),
        "no_melting_point": one.reason,
        "at_melting": one.at_melting and asdict(one.at_melting),
        "points": [_point(p) | {"delta_mu_by_bulk_eV": by_bulk} for p, by_bulk in points],
    }


def _point(p: Point) -> dict[str, Any]:
    names = "temperature_K liquid_fraction melt_fraction delta_mu_eV error_eV verdict reasons"
    return _named(p, names) | {
        "fusion": p.fusion and asdict(p.fusion),
        "members": p.shift and asdict(p.shift),
        "members_by_covariance": p.covariance and asdict(p.covariance),
        "runs": [_run(one) for one in p.runs],
    }


def _run(one: JudgedRun) -> dict[str, Any]:
    job, m = one.job, one.mean
    content = _named(job, "name seed status kappa_eV center n_atoms n_frames interval_fs")
    content["refused"] = [asdict(refusal) for refusal in one.refused]
    if m is not None:
        content |= {
            "n_discarded": m.run.start,
            "q": m.q.value,
            "q_error": m.q.error,
            "q_independent": m.q.independent,
            "q_tau_fs": m.run.n_frames / (2 * m.q.independent) * job.interval_fs,
            "q_variance_over_kT_kappa": m.variance_ratio,
            "q_solid_minus_liquid": m.delta_q,
            "q_solid_minus_liquid_error": m.delta_q_error,
            "solid_fraction_q": m.solid_fraction,
            "delta_mu_eV": None if one.refused else m.delta_mu_eV,
            "delta_mu_if_believed_eV": m.delta_mu_eV,
            "error_eV": m.error_eV,
        }
    return content


def draw(report: Report, path: str | Path) -> None:
    """Draw a panel for each melt, and the liquidus, as .png, .pdf or .svg."""
    melts = report.branches
    with style():
        figure, panels = new_panels(max(1, len(melts) + (len(melts) > 1)))
        for ax, one in zip(panels, melts, strict=False):
            _draw_branch(ax, report, one)
        if len(melts) > 1:
            _draw_liquidus(panels[-1], report)
        legend(figure, panels)
        save(figure, path)


def _draw_branch(ax: Axes, report: Report, one: Branch) -> None:
    ax.axhline(0.0, color=GREY, lw=0.6, ls=":")
    T, mu, error = melting.columns(one.points, "temperature_K", "delta_mu_eV", "error_eV")
    ax.errorbar(T, 1e3 * mu, 1e3 * error, fmt="s", color=DARK, label="pinned runs ± sampling")
    refused = T[np.isnan(mu)]
    if len(refused):
        ax.plot(refused, 0 * refused, "x", color=DARK, ms=5, label="refused")
    if found := one.melting:
        T_m, slope, members = found.temperature_K, found.slope_eV_K, found.members_K
        t = np.array([min(*T, T_m, *members), max(*T, T_m, *members)])
        for member in members:
            ax.plot(t, 1e3 * slope * (t - member), color=GREY, lw=0.5, alpha=0.6, zorder=1)
        ax.plot([], [], color=GREY, lw=0.5, label="members" if len(members) else None)
        ax.plot(t, 1e3 * slope * (t - T_m), color=BLUE)
        both = [found.statistical_error_K], [_model_error(found)]
        name = r"$T_\mathrm{m}$ ± sampling"
        bound = not found.model_error_K > 0
        draw_across(ax, [T_m], [0.0], *both, label=name, verdicts=[found.verdict], at_most=bound)
    if one.liquid_fraction is not None:
        ax.set_title(f"melt with {one.melt_fraction:.3g} {report.elements[0]}")
    ax.set(xlabel="$T$ / K", ylabel=r"$\mu_\mathrm{s}-\mu_\mathrm{l}$ / meV per atom")


def _model_error(found: MeltingPoint) -> float:
    """In K, or its upper bound where the runs do not resolve it; NaN without a committee."""
    n = len(found.members_K)
    if found.model_error_K > 0 or not n:
        return found.model_error_K if n else math.nan
    return float(upper_bound(found.model_error_uncorrected_K, found.noise_K, n))


def _draw_liquidus(ax: Axes, report: Report) -> None:
    fit = report.liquidus
    if fit is not None:
        curve = fit.fractions, fit.temperatures_K, fit.statistical_errors_K, fit.model_errors_K
        x, T, sampling, model = (one[::_EVERY] for one in curve)
        members = fit.members_K.T[::_EVERY] if len(fit.members_K) else None
        draw_errors(ax, x, T, sampling, model, members, label="regular solution ± sampling")
    for one in report.branches:
        if found := one.melting:
            at = [one.melt_fraction], [found.temperature_K], [found.statistical_error_K]
            how: dict[str, Any] = {"color": DARK, "label": "one melt ± sampling"}
            own = None if fit else [_model_error(found)]  # which the curve shows
            draw_errors(ax, *at, own, verdicts=[found.verdict], **how)
    ax.axvline(report.solid_fraction, color=GREY, ls=":", label="crystal")
    ax.set(xlabel=f"fraction of {report.elements[0]} in the melt", ylabel="$T$ / K")
