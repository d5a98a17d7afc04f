"""Batch jobs of a calculation. They outlive the `sbatch --wait` that has submitted them."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path

SUBMITTED = re.compile(r"^Submitted batch job (\d+).*", re.MULTILINE)
_CLUSTER = re.compile(r"^(?:Submitted batch job \d+ on cluster |\d+;)(\S+)$", re.MULTILINE)
# sbatch has one exit code for all refusals; these words mark those that pass by themselves
PASSING = re.compile(r"(Max|Grp)SubmitJob|timed out|Unable to contact|temporarily|standby mode")
COMPLETED = "COMPLETED"
_ENDED = {COMPLETED, "CANCELLED", "FAILED", "TIMEOUT", "NODE_FAIL", "OUT_OF_MEMORY", "BOOT_FAIL"}
_ENDED |= {"DEADLINE", "PREEMPTED", "REVOKED"}
_UNKNOWN = "UNKNOWN"  # Slurm does not answer: the job may still run
_ANSWER_S = 60.0


def _ask(*words: str) -> str | None:
    """Output of a command of Slurm; None if it fails."""
    # variables such as SQUEUE_PARTITION would hide jobs
    plain = {k: x for k, x in os.environ.items() if not k.startswith(("SQUEUE_", "SCANCEL_"))}
    with suppress(OSError, subprocess.SubprocessError):
        return subprocess.run(
            words, env=plain, stdin=subprocess.DEVNULL, capture_output=True, text=True,
            errors="replace", timeout=_ANSWER_S, check=True, start_new_session=True,
        ).stdout  # fmt: skip
    return None


def find_submitted(printed: str) -> list[str]:
    """Return the numbers of the jobs in the output of sbatch, also with its option --parsable."""
    printed = re.sub(r"(?m)^sbatch: .*\n", "", printed)
    alone = re.fullmatch(r"(\d+)(?:;\S+)?\n", printed) if shutil.which("sbatch") else None
    return [alone[1]] if alone else SUBMITTED.findall(printed)


def find_refusal(printed: str) -> str:
    """Return the errors in the output of sbatch if it has accepted no job; else ""."""
    errors = re.findall(r"(?m)^sbatch: error: (.+)", printed)
    return "" if find_submitted(printed) else ": ".join(errors)


def _choose_cluster(printed: str) -> list[str]:
    """Return the option for the cluster that the output of sbatch names, if it names one."""
    return [f"--clusters={name}" for name in _CLUSTER.findall(printed)[-1:]]


def jobs_of(folder: Path, printed: str) -> dict[str, str]:
    """State of the user's jobs that work in a folder or are named in a command's output, by their
    number, the newest last."""
    if not shutil.which("squeue"):
        return {}
    named = find_submitted(printed)
    cluster = _choose_cluster(printed)
    queue = _ask("squeue", *cluster, "-h", "-u", str(os.getuid()), "-t", "all", "-o", "%A|%T|%Z")
    if queue is None:
        return dict.fromkeys(named, _UNKNOWN)
    rows = [line.split("|", 2) for line in queue.splitlines() if line.count("|") >= 2]
    places = str(folder), os.path.realpath(folder)
    jobs = {number: state for number, state, place in rows if number in named or place in places}
    for number in set(named) - set(jobs):  # ended long ago; not every cluster keeps accounts
        account = _ask("sacct", *cluster, "-n", "-X", "-P", "-j", number, "-o", "State")
        if states := (account or "").split():
            jobs[number] = states[0]
    return {number: jobs[number] for number in sorted(jobs, key=int)}


def active(jobs: dict[str, str]) -> list[str]:
    """Numbers of the jobs that wait or run."""
    return [number for number, state in jobs.items() if state not in _ENDED]


def cancel(jobs: dict[str, str], printed: str) -> None:
    """Cancel the jobs that wait or run, on the cluster that the output of sbatch names."""
    if numbers := active(jobs):
        _ask("scancel", *_choose_cluster(printed), *numbers)


def output_files(number: str, printed: str) -> list[Path]:
    """Files with the output and the errors of a job, as long as Slurm remembers it."""
    text = _ask("scontrol", *_choose_cluster(printed), "show", "job", number) or ""
    names = re.findall(r"^\s*Std(?:Out|Err)=(.+)", text, re.MULTILINE)
    return [Path(name.replace("%j", number)) for name in dict.fromkeys(names)]


def read_usage(folder: Path, printed: str) -> tuple[float, float] | None:
    """Return run time and core time in s of the newest job in a folder, if Slurm remembers one."""
    jobs = jobs_of(folder, printed)
    cluster = _choose_cluster(printed)
    text = _ask("scontrol", *cluster, "show", "job", [*jobs][-1]) if jobs else None
    found = re.search(r"(?s)RunTime=(?:(\d+)-)?(\d+):(\d+):(\d+).*NumCPUs=(\d+)", text or "")
    if found is None:
        return None
    days, hours, minutes, seconds, n_cores = map(int, found.groups("0"))
    run_time_s = max(1, 60 * (60 * (24 * days + hours) + minutes) + seconds)
    return run_time_s, n_cores * run_time_s
