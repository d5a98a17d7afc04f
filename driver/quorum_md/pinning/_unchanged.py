"""Refuse input that differs from that with which the jobs of a folder were begun."""

from typing import Any

from ..errors import QuorumError
from .jobs import JobFolder, Planned, _check_former_sites, planned_jobs
from .prepare import Ready


def fixed_settings(ready: Ready, job: Planned) -> dict[str, Any]:
    """Settings that must not change during a job."""
    if job.kind != "pinned":
        return ready.fixed
    pin = ready.file.settings.pin
    given = {"kappa_eV": pin.kappa_eV and job.factor * pin.kappa_eV, "center": pin.center}
    return ready.fixed | {name: x for name, x in given.items() if x is not None}


def check_folder(ready: Ready) -> None:
    """Check all jobs before any of them runs, so that no folder gets jobs of two inputs."""
    for job in planned_jobs(ready.file):
        check_unchanged(ready, JobFolder(ready.file.folder, job))


def check_unchanged(ready: Ready, folder: JobFolder) -> None:
    """Raise `QuorumError` if a job was begun with other input.

    A job of 0.2.0 or earlier has only digests of whole scripts, and none of their commands.
    """
    content, fixed, path = folder.content(), fixed_settings(ready, folder.job), ready.file.path
    _check_former_sites(folder.path, content)
    has_same_commands = content.get("force_field", "") == fixed.get("force_field")
    for key, current in fixed.items() if content else ():
        stored = content.get(key, [] if key == "masses_Da" else current)
        if isinstance(stored, dict) and isinstance(current, dict):
            current = {name: current.get(name) for name in stored}  # job.json may list fewer
        if stored == current or (has_same_commands and key in ("potential", "potential_files")):
            continue
        was = f"{key} {stored}, but {path} says {current}"
        if key == "force_field":
            was = f"another time step or other units than [potential] of {path} has"
        raise QuorumError(
            f"{folder.path}: was run with {was}; change it back, or give another folder in [output]"
        )
