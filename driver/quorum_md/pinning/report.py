"""Analysis of a folder of pinned runs: `analyse`, and its text, JSON and figure."""

from __future__ import annotations

import math
import re
import textwrap
from collections import defaultdict
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ..averages.free_energy_output import describe_members, for_json, members_for_json
from ..averages.melting import MeltingPoint
from ..averages.members import read_calibration
from ..averages.result_rows import rounded
from ..base.checks import expect
from ..base.model_notes import notes_on_tuning
from ..base.reasons import doubted, reasons_for_json
from ..errors import QuorumError
from ..figures import BLUE, DARK, GREY, legend, new_panels, save, style
from ..figures.draw import draw_across, draw_errors
from ..lammps.box_probe import read_probed_frame
from ..lammps.probe import judge_faults, read_warnings
from ..migrations.pickles import Restorable
from ..structures.composition import Composition
from ..units import BOLTZMANN_EV_K
from . import melting
from .bulk import SAME, Bulk, bulk, first_fraction, fusion
from .checks import Refusal, check_bulk
from .jobs import Job, read_jobs
from .links import BulkLink
from .liquidus import fit_liquidus
from .melting import Branch, JudgedRun, Liquidus, Point
from .plan import Plan

if TYPE_CHECKING:
    from matplotlib.axes import Axes

_MAX_RELATIVE_STEP = 0.05  # largest relative step beyond the temperatures so far
_STEP = 0.03  # relative step to the next temperature if only its direction is known


@dataclass(frozen=True)
class Report(Restorable):
    """Analysis of a folder of jobs."""

    folder: str
    branches: list[Branch]  # one for each melt; a melting point has one, a phase diagram several
    n_members: int  # size of the committee; 0 without one
    elements: tuple[str, ...]  # compositions are fractions of the first element
    solid_fraction: float  # composition of the crystal
    liquidus: Liquidus | None  # needs three or more melts
    controls: list[tuple[Point, float | None]]  # runs with another κ, and their `compare`
    _alloy: Composition | None = None  # of a crystal that is a random alloy
    n_evaluations: int = 0  # of the potential in the links of a surrogate, without its labels

    @property
    def points(self) -> list[Point]:
        """The points of all melts and temperatures, without the controls."""
        return [p for branch in self.branches for p in branch.points]

    @property
    def melting(self) -> MeltingPoint | None:
        """Melting point of the crystal in its own melt; None if there is none."""
        own = [b for b in self.branches if _has_crystal_composition(b, self.solid_fraction)]
        return own[0].melting if own else None

    @property
    def refused(self) -> list[str]:
        """A sentence for each reason of each refused run, controls too."""
        points = *self.points, *(p for p, _ in self.controls)
        return [sentence for p in points if not p.is_scout for sentence in p.refused]

    def next_temperature_K(self) -> float | None:
        """Return the temperature to run next: Newton's root, at most 5 % beyond those so far.

        If all runs were refused, it is 3 % higher if boxes froze, 3 % lower if they melted, and
        midway if they froze below and melted above. Otherwise the result is None.
        """
        branch = next((b for b in self.branches if b.liquid_fraction is None), None)
        return find_next_temperature_K(branch, _STEP) if branch else None


def find_next_temperature_K(branch: Branch, step: float) -> float | None:
    """Choose the next temperature of any melt, as `Report.next_temperature_K` does.

    Args:
        branch: the results of the melt so far.
        step: the relative change of temperature if all runs were refused.
    """
    if not branch.used:
        return _step_away_from_refused_K(branch.points, step)
    nearest = min(branch.used, key=lambda p: abs(p.delta_mu_eV or 0.0))
    T = nearest.temperature_K
    delta_mu_eV = nearest.delta_mu_eV or 0.0
    if branch.melting is not None:
        root_K = branch.melting.temperature_K
    elif nearest.fusion is not None and nearest.fusion.enthalpy_eV.value > max(0.0, -delta_mu_eV):
        root_K = T - delta_mu_eV / ((nearest.fusion.enthalpy_eV.value + delta_mu_eV) / T)
    else:
        return None
    used_K = [p.temperature_K for p in branch.used]
    lowest_K = min(used_K) * (1 - _MAX_RELATIVE_STEP)
    highest_K = max(used_K) * (1 + _MAX_RELATIVE_STEP)
    return min(max(root_K, lowest_K), highest_K)


def _step_away_from_refused_K(points: list[Point], step: float) -> float | None:
    """Choose the next temperature when no point has a Δμ, from how the boxes have failed.

    If boxes only froze, it lies above the hottest of them by the fraction `step`. If they only
    melted, it lies that much below the coldest. If they froze below and melted above, it lies
    midway. In any other case the result is None.
    """
    kinds = {p.temperature_K: {_name_event(x) for r in p.runs for x in r.refused} for p in points}
    froze_K = max((T for T, k in kinds.items() if k & {"froze", "registry"}), default=0.0)
    melted_K = min((T for T, k in kinds.items() if "melted" in k), default=math.inf)
    if melted_K == math.inf:
        return froze_K * (1 + step) or None
    if not froze_K:
        return melted_K * (1 - step)
    return (froze_K + melted_K) / 2 if froze_K < melted_K else None


def _name_event(refusal: Refusal) -> str:
    """Return "froze" or "melted" if a bulk run has done so, or else the kind of the refusal."""
    return next((x for x in ("froze", "melted") if refusal.numbers.get(x)), refusal.kind)


def _has_crystal_composition(branch: Branch, x_s: float) -> bool:
    """Return whether a melt has the crystal's fraction `x_s` of the first element."""
    return branch.liquid_fraction is None or abs(branch.liquid_fraction - x_s) < SAME


def analyse(
    folder: str | Path, *, discard: str | float = "auto", stress_GPa: float | None = None
) -> Report:
    """Analyse the output folder of pinned runs and of their bulk phases.

    Args:
        discard: "auto", or the number or fraction of rows to drop at the start of every run.
        stress_GPa: largest lateral stress of a pinned run; by default it may shift T_m by 1/400.

    Raises:
        QuorumError: the folder has no pinned run.
    """
    good = stress_GPa is None or 0 < stress_GPa < np.inf
    expect(good, "lateral stress", stress_GPa, "a positive finite number of GPa")
    jobs = read_jobs(folder)
    pinned = [job for job in jobs if job.kind == "pinned"]
    plan = Plan.read(Path(folder))
    if not (pinned or (plan.melts and jobs)):
        raise QuorumError(
            f"{folder}: has recorded no pinned run, only bulk ones; run `quorum pin run`"
        )
    bulks = {
        (job.kind, job.temperature_K, job.liquid_fraction): bulk(job, discard)
        for job in jobs
        if job.kind != "pinned" and job.n_frames > 1
    }
    # by composition of the melt, temperature and control
    groups: dict[tuple[float | None, float, str], list[Job]] = defaultdict(list)
    for job in pinned:
        groups[job.liquid_fraction, job.temperature_K, job.control].append(job)
    points = _list_melts_without_runs(bulks, {*groups}, plan)
    for key in groups:
        x, T, _ = key
        melts = [run for (kind, t, _), run in bulks.items() if (kind, t) == ("liquid", T)]
        solid, liquid = bulks.get(("solid", T, None)), bulks.get(("liquid", T, x))
        points[key] = melting.point(
            groups[key], solid, liquid, melts, discard=discard, stress_GPa=stress_GPa
        )
    order = sorted(points, key=lambda key: (-1.0 if key[0] is None else key[0], *key[1:]))
    points = {key: points[key] for key in order}
    for (x, T, _), p in points.items():
        search = plan.find(x)
        p.is_scout = search is not None and T != search.temperatures_K[-1]
    pooled_scatter = melting.scatter(p for key, p in points.items() if not (key[2] or p.is_scout))
    points = {key: melting.widened(p, pooled_scatter) for key, p in points.items()}
    usual = {(x, T): p for (x, T, control), p in points.items() if not control}
    branches = [
        melting.branch([p for (x, _), p in usual.items() if x == melt])
        for melt in dict.fromkeys(x for x, _ in usual)
    ]
    for branch in branches:
        search = plan.find(branch.liquid_fraction)
        branch.shortfall = search.ending if search else ""
    pinned = pinned or jobs
    probed = read_probed_frame(Path(folder))
    branches = [
        _with_models(branch, {} if pinned[0].is_surrogate else pinned[0].models)
        for branch in branches
    ]
    if faults := judge_faults(probed.probe.faults if probed else ()):
        branches = [replace(x, melting=x.melting and doubted(x.melting, *faults)) for x in branches]
    crystal = next((job for job in jobs if job.kind == "solid"), pinned[0])
    counts = {element: n for element, n in crystal.counts.items() if n}
    x_s = first_fraction(crystal)
    # Δh of the crystal in its own melt, at temperatures without a pinned run in that melt
    pinned_K = {job.temperature_K for job in pinned}
    known_K = {
        p.temperature_K for b in branches if _has_crystal_composition(b, x_s) for p in b.points
    }
    fusions = []
    for (kind, T, _), melt in bulks.items():
        solid = bulks.get(("solid", T, None))
        has_crystal_composition = kind == "liquid" and abs(first_fraction(melt.job) - x_s) < SAME
        if (
            has_crystal_composition
            and solid
            and T in pinned_K - known_K
            and not check_bulk(solid, melt)
        ):
            fusions.append(fusion(solid, [(melt, 1.0)]))
            known_K.add(T)
    links = [link for job in jobs if job.is_surrogate and (link := BulkLink.read(job.folder))]
    n_members = max([*(job.n_members for job in pinned), *(len(x.members_eV) for x in links)])
    return Report(
        folder=str(folder),
        branches=branches,
        n_members=n_members if n_members > 1 else 0,
        elements=pinned[0].elements,
        solid_fraction=x_s,
        liquidus=fit_liquidus(branches, x_s, fusions),
        controls=[(p, melting.compare(p, usual.get(k[:2]))) for k, p in points.items() if k[2]],
        _alloy=Composition([counts]) if crystal.is_alloy else None,
        n_evaluations=sum(link.n_evaluations for link in links),
    )


def _list_melts_without_runs(
    bulks: dict[tuple[str, float, float | None], Bulk],
    pinned: set[tuple[float | None, float, str]],
    plan: Plan,
) -> dict[tuple[float | None, float, str], Point]:
    """Return a refused point for each planned state whose bulk runs rule out a pinned run.

    Without a goal, only melts that have no pinned run at any temperature get such points.

    Args:
        bulks: the bulk runs, keyed by kind ("solid" or "liquid"), temperature and composition.
        pinned: the states that have pinned runs, as (composition of the melt, temperature, name of
            the control or ""). The keys of the result have the same form.
        plan: the plan of a run with a goal; it is empty for other runs.
    """
    points = {}
    for (kind, T, x), liquid in bulks.items():
        own = plan.find(x)
        has_others = any(key[0] == x for key in pinned)
        is_sought = bool(own and T in own.temperatures_K) if plan.melts else not has_others
        solid = bulks.get(("solid", T, None))
        if kind == "liquid" and solid and is_sought and (x, T, "") not in pinned:
            if point := melting.point_without_run(solid, liquid):
                points[x, T, ""] = point
    return points


def _with_models(branch: Branch, models: dict[str, str]) -> Branch:
    """Return a branch whose melting point records the model files of its committee.

    `models` maps digests to file names. A branch without a melting point is returned as it is.
    """
    if branch.melting is None:
        return branch
    origin = replace(branch.melting.origin, models=models)
    return replace(branch, melting=replace(branch.melting, origin=origin))


# --- Text -----------------------------------------------------------------------------------------

_NEAR = 0.005  # a T_m within this relative distance of the runs does not count as extrapolated
_MAX_SLOPE_ERRORS = 2.5  # standard errors between slopes of the points and the enthalpies
_LIQUIDUS_STRIDE = 6  # table and figure show every sixth point of the liquidus
_NUMBER = re.compile(r"\d+(?:\.\d+)?")


def lines(report: Report) -> list[str]:
    """Return the lines that `quorum pin analyse` prints."""
    text: list[str] = []
    for branch in report.branches:
        text += [*_table(report, branch), *melting_lines(report, branch)]
        text += _wrapped(branch.shortfall and f"the goal is not reached: {branch.shortfall}")
        text.append("")
    if report.liquidus is not None:
        text += [*_format_liquidus(report, report.liquidus), ""]
    if report.controls:
        head = "# controls: T/K    κ/eV    Δμ/meV per atom  ± sampling   against the usual runs"
        text.append(head)
        for p, z in report.controls:
            against = "" if z is None else f"   {z:+.1f} standard errors"
            kappa = p.runs[0].job.kappa_eV
            text.append(f"{p.temperature_K:16.1f} {kappa:10.4g} {_format_delta_mu(p)}{against}")
        text.append("")
    if report.n_evaluations:
        text.append(
            f"a surrogate has pinned; the results are those of the potential, by "
            f"{report.n_evaluations} of its steps in small boxes"
        )
    if report._alloy:
        text += _wrapped(report._alloy.describe("the crystal"), "", "  ")
    models = next((x.melting.origin.models for x in report.branches if x.melting), {})
    folder = Path(report.folder)
    notes = *notes_on_tuning(models, folder.parent), *read_warnings([folder])
    for sentence in [*report.refused, *notes]:
        text += _wrapped(sentence, "", "  ")
    running = [r.job.name for p in report.points for r in p.runs if r.job.status == "running"]
    if running:
        text.append(f"not finished: {', '.join(running)}")
    return text[:-1] if text and not text[-1] else text


def _wrapped(text: str, first: str = "  ", others: str = "    ") -> list[str]:
    """Wrap text into lines of 98 characters; `first` and `others` are the lines' indents."""
    return textwrap.wrap(text, 98, initial_indent=first, subsequent_indent=others)


def _with_error(value: float, error: float) -> str:
    """Format a number as "value ± error", rounded to two digits of the error."""
    return " ± ".join(rounded(value, error, math.nan, 0.0)[:2])


def _format_delta_mu(p: Point) -> str:
    """Format a point's Δμ and its error as two columns in meV, or as "refused" if it has none."""
    if p.delta_mu_eV is None or p.error_eV is None:
        return f"{'refused':>14}"
    mu, error, _ = rounded(1e3 * p.delta_mu_eV, 1e3 * p.error_eV, math.nan, 0.0)
    return f"{mu:>14} {error:>12}"


def _table(report: Report, branch: Branch) -> list[str]:
    """Return the lines of the table of Δμ for one melt: a header, and a row per temperature."""
    rows = ["# T/K    Δμ/meV per atom  ± sampling   ± box   by bulk runs   runs"]
    rows[0] += "   independent values of Q   verdict"
    if branch.liquid_fraction is not None:
        melt = f"# melt: {branch.melt_fraction:.3f} {report.elements[0]}"
        rows.insert(0, f"{melt} (crystal: {report.solid_fraction:.3f})")
    for p, by_bulk in zip(branch.points, branch.by_bulk_eV, strict=True):
        bulk = f"{1e3 * by_bulk:.3f}" if np.isfinite(by_bulk) else "-"
        count = f"{len(p.good)} of {len(p.runs)}"
        of_box = "" if p.delta_mu_eV is None else f"{1e3 * p.size_error_eV:.2g}"
        row = f"{p.temperature_K:8.1f} {_format_delta_mu(p):27} {of_box:>7} {bulk:>14} {count:>9}"
        if p.delta_mu_eV is not None:
            row += f" {sum(run.q.independent for run in p.good):12.0f}{'':16}"
            row += "search" if p.is_scout else p.verdict
        rows.append(row)
    return rows


def melting_lines(report: Report, branch: Branch) -> list[str]:
    """Return the lines on the melting point of one melt, with its errors and reasons for doubt."""
    fit, at = branch.melting, branch.at_melting
    if fit is None:
        return _wrapped(f"no melting point: {branch.reason}", "", "  ")
    name = "T_m" if branch.liquid_fraction is None else "T_liquidus"
    text = [f"{name} = {both_errors(fit)}"]
    if at is not None:
        means = (at.enthalpy_eV, at.volume_A3, at.dT_dP_K_GPa)
        h, v, dT_dP = (_with_error(x.value, x.error) for x in means)
        text[0] += f"     Δh = {h} eV/atom   Δs = {at.entropy_eV_K.value / BOLTZMANN_EV_K:.2f} k_B"
        text.append(f"  Δv = {v} Å³/atom   dT/dP = {dT_dP} K/GPa")
    if len(fit.members_K):
        text.append(f"  members {fit.members_K.min():.5g} … {fit.members_K.max():.5g} K")
    if fit.members_enthalpy_eV is not None and np.isfinite(fit.members_enthalpy_eV).all():
        span = f"{fit.members_enthalpy_eV.min():.3g} … {fit.members_enthalpy_eV.max():.3g}"
        text.append(f"  Δh of the members at their own melting points: {span} eV/atom")
    text += [f"  {line}" for line in describe_members(fit, _find_calibration(report, fit))]
    if branch.slope_z is not None:
        word = "agrees with" if abs(branch.slope_z) <= _MAX_SLOPE_ERRORS else "differs from"
        relation = f"{word} the enthalpies of the bulk runs: {branch.slope_z:+.1f} standard errors"
        text.append(f"  slope of the points {relation}")
    for sentence in caveats(branch, fit):
        text += _wrapped(sentence, "  ")
    if fit.verdict != "ok" or fit.reasons:
        text.append(f"  {fit.verdict}:")
    # Reasons that make the result invalid come first, as longer or further runs cannot fix them.
    reasons = sorted(fit.reason_details, key=lambda x: x.level != "invalid")
    return text + [line for reason in collapsed([*map(str, reasons)]) for line in _wrapped(reason)]


def _find_calibration(report: Report, fit: MeltingPoint) -> bool | None:
    """Return whether the spread of the committee behind `fit` was calibrated to its errors.

    The model files are sought from the parent of the output folder. None means that no file tells.
    """
    return read_calibration(fit.origin, Path(report.folder).parent)


def caveats(branch: Branch, fit: MeltingPoint) -> list[str]:
    """Return warnings if T_m lies outside the runs' temperatures, or the box limits its error."""
    caveats = []
    used_K = [p.temperature_K for p in branch.used]
    T = fit.temperature_K
    low_K, high_K = min(used_K), max(used_K)
    if max(low_K - T, T - high_K) > max(2 * fit.statistical_error_K, _NEAR * T):
        span = f"{low_K:g} K" if low_K == high_K else f"{low_K:g} to {high_K:g} K"
        caveats.append(f"extrapolated from pinned runs at {span}; add one at {T:.0f} K")
    if branch.size_error_K > fit.statistical_error_K / 2:
        n_atoms = branch.used[0].runs[0].job.n_atoms
        caveats.append(
            f"the error includes {branch.size_error_K:.2g} K for the size of the box, which falls "
            f"as one over its {n_atoms} atoms"
        )
    return caveats


def collapsed(reasons: list[str]) -> list[str]:
    """Merge sentences that differ only in their numbers into the one with the largest numbers."""
    alike: dict[str, list[str]] = {}
    for text in reasons:
        alike.setdefault(_NUMBER.sub("#", text), []).append(text)
    merged = []
    for same in alike.values():
        worst = max(same, key=lambda text: [float(x) for x in _NUMBER.findall(text)])
        merged.append(worst + (f" ({len(same)} of this kind)" if len(same) > 1 else ""))
    return merged


def both_errors(point: MeltingPoint) -> str:
    """Format T_m as in "1941 ± 12 (sampling) ± 38 (model) K", or say that no model error exists."""
    if not len(point.members_K):
        value = _with_error(point.temperature_K, point.statistical_error_K)
        return f"{value} (sampling) K, no committee: no model error"
    return point.with_errors()


def _format_liquidus(report: Report, fit: Liquidus) -> list[str]:
    """Return the lines of the table of the liquidus, then its Ω, χ² and reasons for doubt."""
    curve = fit.fractions, fit.temperatures_K, fit.statistical_errors_K, fit.model_errors_K
    crystal = f"{report.elements[0]} {report.solid_fraction:.3f}"
    return [
        f"# liquidus of {crystal}: melt, T/K, ± sampling, ± model",
        *(
            f"{x:8.3f} {T:10.1f} {a:10.1f} {f'{b:.1f}' if math.isfinite(b) else '-':>10}"
            for x, T, a, b in zip(*(column[::_LIQUIDUS_STRIDE] for column in curve), strict=True)
        ),
        f"regular solution: Ω = {_with_error(fit.omega_eV, fit.omega_error_eV)} eV per atom, "
        f"χ² = {fit.chi2:.1f} for {fit.freedom} degrees of freedom",
        *(line for reason in fit.reasons for line in _wrapped(reason)),
    ]


def numbers(report: Report) -> dict[str, Any]:
    """Return all results for `write_report`; energies are per atom, Δμ = μ_solid − μ_liquid."""
    return _named(report, "folder elements solid_fraction n_members n_evaluations refused") | {
        "melting": _melting_point_to_json(report, report.melting),
        "alloy": report._alloy and report._alloy.numbers(),
        "branches": [_branch(report, branch) for branch in report.branches],
        "liquidus": report.liquidus and _liquidus_to_json(report.liquidus),
        "controls": [{"z": z, "point": _point(p)} for p, z in report.controls],
    }


def _named(source: Any, names: str) -> dict[str, Any]:
    """Return a dictionary of those attributes of `source` that `names` lists between spaces."""
    return {name: getattr(source, name) for name in names.split()}


def _liquidus_to_json(fit: Liquidus) -> dict[str, Any]:
    """Return the fitted liquidus and its reasons for doubt as a dictionary for the JSON report."""
    content = asdict(fit) | reasons_for_json(fit.reason_details)
    del content["reason_details"]
    return content


def _melting_point_to_json(report: Report, fit: MeltingPoint | None) -> dict[str, Any] | None:
    """Return a melting point with its members' values for the JSON report; None if `fit` is."""
    return None if fit is None else members_for_json(fit, _find_calibration(report, fit))


def _branch(report: Report, branch: Branch) -> dict[str, Any]:
    """Return the results of one melt, with all its points, as a dictionary for the JSON report."""
    points = zip(branch.points, branch.by_bulk_eV, strict=True)
    return _named(branch, "liquid_fraction melt_fraction slope_z size_error_K shortfall") | {
        "melting": _melting_point_to_json(report, branch.melting),
        "no_melting_point": branch.reason,
        "at_melting": branch.at_melting and asdict(branch.at_melting),
        "points": [_point(p) | {"delta_mu_by_bulk_eV": by_bulk} for p, by_bulk in points],
    }


def _point(p: Point) -> dict[str, Any]:
    """Return the results at one temperature, with its runs, as a dictionary for the JSON report."""
    names = "temperature_K liquid_fraction melt_fraction delta_mu_eV error_eV size_error_eV"
    names += " verdict is_scout"
    return _named(p, names) | {
        **reasons_for_json(p.all_reasons),
        "fusion": p.fusion and asdict(p.fusion),
        "members": p.shift and for_json(p.shift),
        "members_by_covariance": p.covariance and for_json(p.covariance),
        "runs": [_run(run) for run in p.runs],
    }


def _run(run: JudgedRun) -> dict[str, Any]:
    """Return the settings, refusals and averages of one pinned run for the JSON report.

    The averages are left out if they could not be computed. For a refused run, "delta_mu_eV" is
    None, and "delta_mu_if_believed_eV" has the value that it would have given.
    """
    job, mean = run.job, run.mean
    content = _named(job, "name seed status kappa_eV center n_atoms n_frames interval_fs")
    content["refused"] = [asdict(refusal) for refusal in run.refused]
    if mean is not None:
        content |= {
            "n_discarded": mean.run.start,
            "q": mean.q.value,
            "q_error": mean.q.error,
            "q_independent": mean.q.independent,
            "q_tau_fs": mean.run.n_frames / (2 * mean.q.independent) * job.interval_fs,
            "q_variance_over_kT_kappa": mean.variance_ratio,
            "q_solid_minus_liquid": mean.delta_q,
            "q_solid_minus_liquid_error": mean.delta_q_error,
            "solid_fraction_q": mean.solid_fraction,
            "delta_mu_eV": None if run.refused else mean.delta_mu_eV,
            "delta_mu_if_believed_eV": mean.delta_mu_eV,
            "error_eV": mean.error_eV,
        }
    return content


def draw(report: Report, path: str | Path) -> None:
    """Draw Δμ(T) of each melt, and the liquidus if there are several, to a .png, .pdf or .svg."""
    melts = report.branches
    with style():
        figure, panels = new_panels(max(1, len(melts) + (len(melts) > 1)))
        for ax, branch in zip(panels, melts, strict=False):
            _draw_branch(ax, report, branch)
        if len(melts) > 1:
            _draw_liquidus(panels[-1], report)
        legend(figure, panels)
        save(figure, path)


def _draw_branch(ax: Axes, report: Report, branch: Branch) -> None:
    """Plot Δμ against T for one melt: its points and, if there is a fit, the lines and T_m."""
    ax.axhline(0.0, color=GREY, lw=0.6, ls=":")
    T, mu, error = melting.columns(branch.points, "temperature_K", "delta_mu_eV", "error_eV")
    is_scout = np.array([p.is_scout for p in branch.points], dtype=bool)
    kinds = (~is_scout, DARK, "pinned runs ± sampling"), (is_scout, GREY, "search, not fitted")
    for own, color, label in (x for x in kinds if x[0].any()):
        ax.errorbar(T[own], 1e3 * mu[own], 1e3 * error[own], fmt="s", color=color, label=label)
    refused = T[np.isnan(mu)]
    if len(refused):
        ax.plot(refused, 0 * refused, "x", color=DARK, ms=5, label="refused")
    if fit := branch.melting:
        T_m, slope, members = fit.temperature_K, fit.slope_eV_K, fit.members_K
        t = np.array([min(*T, T_m, *members), max(*T, T_m, *members)])
        for member in members:
            ax.plot(t, 1e3 * slope * (t - member), color=GREY, lw=0.5, alpha=0.6, zorder=1)
        ax.plot([], [], color=GREY, lw=0.5, label="members" if len(members) else None)
        ax.plot(t, 1e3 * slope * (t - T_m), color=BLUE)
        both = [fit.statistical_error_K], [fit.model_error_or_bound]
        name = r"$T_\mathrm{m}$ ± sampling"
        bound = not fit.model_error_K > 0
        draw_across(ax, [T_m], [0.0], *both, label=name, verdicts=[fit.verdict], at_most=bound)
    if branch.liquid_fraction is not None:
        ax.set_title(f"melt with {branch.melt_fraction:.3g} {report.elements[0]}")
    ax.set(xlabel="$T$ / K", ylabel=r"$\mu_\mathrm{s}-\mu_\mathrm{l}$ / meV per atom")


def _draw_liquidus(ax: Axes, report: Report) -> None:
    """Plot each melt's liquidus temperature against composition, and the fitted curve if any."""
    fit = report.liquidus
    if fit is not None:
        curve = fit.fractions, fit.temperatures_K, fit.statistical_errors_K, fit.model_errors_K
        x, T, sampling, model = (column[::_LIQUIDUS_STRIDE] for column in curve)
        members = fit.members_K.T[::_LIQUIDUS_STRIDE] if len(fit.members_K) else None
        draw_errors(ax, x, T, sampling, model, members, label="regular solution ± sampling")
    for branch in report.branches:
        if root := branch.melting:
            at = [branch.melt_fraction], [root.temperature_K], [root.statistical_error_K]
            look: dict[str, Any] = {"color": DARK, "label": "one melt ± sampling"}
            model_K = None if fit else [root.model_error_or_bound]  # otherwise the curve shows it
            draw_errors(ax, *at, model_K, verdicts=[root.verdict], **look)
        else:
            label = "melt without a result"
            ax.axvline(branch.melt_fraction, color=DARK, lw=0.6, ls="--", label=label)
    ax.axvline(report.solid_fraction, color=GREY, ls=":", label="crystal")
    ax.set(xlabel=f"fraction of {report.elements[0]} in the melt", ylabel="$T$ / K")
