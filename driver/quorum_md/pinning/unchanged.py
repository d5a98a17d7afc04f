"""Refuse input that differs from that with which the jobs of a folder were begun."""

from contextlib import suppress
from typing import Any

from ..errors import QuorumError, warn
from ..lammps.box_probe import ProbedFrame
from .input import PinFile
from .jobs import JobFolder, Planned, check_former_sites, planned_jobs
from .prepare import Ready, identify_conditions
from .probe import probe_potential


def fixed_settings(ready: Ready, job: Planned) -> dict[str, Any]:
    """Return the entries of job.json that must not change during a job, with any given bias."""
    if job.kind != "pinned":
        return ready.fixed
    pin = ready.file.settings.pin
    given = {"kappa_eV": pin.kappa_eV and job.factor * pin.kappa_eV, "center": pin.center}
    return ready.fixed | {name: x for name, x in given.items() if x is not None}


def check_folder(ready: Ready) -> ProbedFrame:
    """Check that no stored job has other input, so that a folder never mixes two inputs.

    Returns:
        The test structure and the results of the potential on it, from `probe_potential`.
    """
    for job in planned_jobs(ready.file):
        check_unchanged(ready, JobFolder(ready.file.folder, job))
    return probe_potential(ready.file, ready.box.atoms)


def check_unchanged(ready: Ready, folder: JobFolder) -> None:
    """Raise `QuorumError` if a job was begun with other input."""
    check_former_sites(folder.path, folder.content())
    if change := _describe_change(folder, fixed_settings(ready, folder.job), ready.file):
        raise QuorumError(f"{change}; change it back, or give another folder in [output]")


def warn_of_changes(file: PinFile) -> None:
    """Warn if the stored jobs have another potential or pressure than their input has now."""
    if file.settings.potential.surrogate:  # the jobs record the surrogate; the next run checks
        return
    with suppress(QuorumError):  # an analysis does not need the files of the potential
        fixed = identify_conditions(file)
        folders = (JobFolder(file.folder, job) for job in planned_jobs(file))
        for folder in folders:
            if change := _describe_change(folder, fixed, file):
                warn(f"{change}; the results are those of the former input")
                break


def _describe_change(folder: JobFolder, fixed: dict[str, Any], file: PinFile) -> str:
    """Return a sentence on the first setting in which a stored job differs from the input.

    The result is "" if none differs, or if the job has not begun. A job.json without "force_field"
    has only digests of whole scripts, and none of their commands.

    Args:
        fixed: the entries of job.json that must not change, as the present input gives them.
        file: the present input, whose path the sentence names.
    """
    content = folder.content()
    has_same_commands = content.get("force_field", "") == fixed.get("force_field")
    if not content:
        return ""
    for key, current in fixed.items():
        stored = content.get(key, [] if key == "masses_Da" else current)
        was = f"{key} {stored}, but {file.path} says {current}"
        if isinstance(stored, dict) and isinstance(current, dict):
            current = {name: current.get(name) for name in stored}  # job.json may list fewer
            names = ", ".join(name for name in stored if stored[name] != current[name])
            was = f"{key} {names}, which has been changed or replaced since"
        if stored == current or (has_same_commands and key in ("potential", "potential_files")):
            continue
        if key == "potential":
            was = f"{key} {stored.rsplit(' ', 1)[0]}, which has been changed or replaced since"
        if key == "force_field":
            was = f"another time step or other units or driven_by than [potential] of {file.path}"
        return f"{folder.path}: was run with {was}"
    return ""
