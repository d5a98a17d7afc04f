"""Forecasts of a pinned run from its bulk runs, made before it begins."""

from __future__ import annotations

from collections.abc import Iterator

from ..order_parameters.pinned import PinnedVariable
from . import checks
from .bulk import Bulk, bulk, phases_in_box
from .input import PinFile
from .jobs import Job, JobFolder, is_of_earlier_release, name_wall_columns, planned_jobs

# Refusals of bulk runs that have not settled. They hide the other checks.
_TOO_FEW_ROWS, _OTHER_STATE = "short", "mixed"
# The width of Q that a run shows may be this part of √(kT/κ), and still pass.
_LEAST_WIDTH = 0.8


def _average(jobs: list[Job]) -> tuple[Bulk, Bulk]:
    """Average `jobs`, the bulk solid and the bulk liquid, as the analysis would.

    Melts of further compositions are not used, so energies and enthalpies are NaN if the two differ
    in composition.
    """
    solid, liquid = map(bulk, jobs)
    return phases_in_box(liquid.job, solid, liquid, ())


def _has_begun(file: PinFile, liquid: Job) -> bool:
    """Return whether a pinned job at the temperature and composition of `liquid` has begun.

    The result is also True for a folder whose job.json files have the older format.
    """
    return is_of_earlier_release(file.folder) or any(
        JobFolder(file.folder, job).content()
        for job in planned_jobs(file)
        if (job.kind, job.temperature_K, job.fraction)
        == ("pinned", liquid.temperature_K, liquid.liquid_fraction)
    )


def _find_fault(solid: Bulk, liquid: Bulk, kappa_eV: float) -> checks.Refusal | None:
    """Return the reason for which the analysis would refuse every pinned run, or else None.

    The bulk runs are checked, and then whether a half-solid box with the spring constant `kappa_eV`
    keeps enough of both phases.
    """
    refusal = checks.check_bulk(solid, liquid)
    if refusal and refusal.kind in (_TOO_FEW_ROWS, _OTHER_STATE):
        return checks.check_separation(solid, liquid) or refusal
    return refusal or _check_window(solid, liquid, 0.5, _LEAST_WIDTH**-2 * kappa_eV)


def _check_window(
    solid: Bulk, liquid: Bulk, fraction: float, kappa_eV: float
) -> checks.Refusal | None:
    """Predict from the bulk runs whether Q of a pinned run would come too near a pure phase.

    Args:
        fraction: the solid fraction at which the run would be pinned.
        kappa_eV: κ of the bias, which gives Q the width √(kT/κ).

    Returns:
        The refusal that the run would get, or None if both phases stay thick enough.
    """
    growth = liquid.volume_A3.value / solid.volume_A3.value
    length_A = float(solid.run["lz_A"].mean()) * (1 + growth) / 2
    width = (solid.job.kT_eV / kappa_eV) ** 0.5 / abs(solid.q.value - liquid.q.value)
    return checks.check_fraction(fraction, width, checks.find_least_fraction(solid, length_A))


def _advise(fault: checks.Refusal) -> str:
    """Return the sentence of a refusal, with advice added for the kinds that have a known cure.

    These are bulk runs with too few rows, in the wrong phase, or at the wrong temperature.
    """
    if fault.kind == _TOO_FEW_ROWS:
        return f"{fault.evidence}; raise bulk_steps in [run]"
    if fault.kind == "phase":
        return f"{fault.evidence}; take a temperature nearer the melting point"
    if "temperature_K" in fault.numbers:
        cure = "raise bulk_equilibration_steps or lower thermostat_steps"
        return f"{fault.evidence}; {cure}, and give another folder in [output]"
    return fault.evidence


def check_before_pinning(file: PinFile, jobs: list[Job], kappa_eV: float, *, starts: bool) -> None:
    """Raise `QuorumError` if the bulk runs show that the analysis would refuse any pinned run.

    Nothing is raised if a pinned run has already begun, or if the bulk runs only need more rows.

    Args:
        jobs: the bulk solid and the bulk liquid.
        kappa_eV: κ of the bias, in eV per square of Q.
        starts: whether the pinned run starts now. Only then does a wrong temperature or pressure of
            the bulk runs count.
    """
    fault = _find_fault(*_average(jobs), kappa_eV)
    passing = (_TOO_FEW_ROWS,) if starts else (_TOO_FEW_ROWS, _OTHER_STATE)
    if fault and fault.kind not in passing and not _has_begun(file, jobs[1]):
        where = f"no pinned run at {jobs[0].temperature_K:g} K can pass"
        raise file.error("state", f"{where}: {_advise(fault)}")


def list_warnings(
    variable: PinnedVariable, jobs: list[Job], kappa_eV: float, center: float
) -> Iterator[str]:
    """Yield a sentence for each finding in the bulk runs that may spoil a pinned run.

    Args:
        jobs: the bulk solid and the bulk liquid.
        kappa_eV: κ of the bias κ/2 (Q − a)², in eV per square of Q.
        center: the centre a of that bias.
    """
    solid, liquid = _average(jobs)
    fraction = (center - liquid.q.value) / (solid.q.value - liquid.q.value)
    if fault := _find_fault(solid, liquid, kappa_eV):
        yield f"this run cannot pass: {_advise(fault)}"
    elif fault := _check_window(solid, liquid, fraction, kappa_eV):
        yield f"this run may be refused: {fault.evidence}"
    for phase in (solid, liquid):
        yield from map(str, phase.run.list_extrapolations())
    walls = variable.walls
    for wall, column in zip(walls, name_wall_columns(len(walls))[::3], strict=True):
        in_solid, in_liquid = (float(phase.run[column].mean()) for phase in (solid, liquid))
        expected = in_liquid + fraction * (in_solid - in_liquid)
        if wall.side * (expected - wall.onset) > 0:
            yield (
                f"{wall} begins at {wall.onset:.4g}, and will press on a box near {expected:.4g}, "
                f"as the value is {in_solid:.4g} in {solid.job.name} and {in_liquid:.4g} in "
                f"{liquid.job.name}; move it, and give another folder in [output]"
            )
