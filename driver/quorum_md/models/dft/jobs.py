"""Processes of DFT calculations, each in a folder of its own.

A `Job` may run in any thread, process or machine, so all that others know of it is in its folder:

    .lock               held as long as its command runs, so that a folder never has two
    .stop               asks it to end its command, and to cancel its batch jobs
    .detach             asks it to end its command, and to leave its batch jobs
    .begun              marks an attempt whose outcome is not known yet
    .exit               exit code of the command
    .settings           the settings with which the command began
    attempts.txt        the reason for each attempt that has failed
    output.txt          what the command prints
    unfinished.extxyz   what the command writes; it becomes output.extxyz once that has ended well

The command of a job that was killed goes on. The next job in this folder adopts it.
An attempt at a batch job counts only if Slurm has accepted that job, and has ended it.
"""

from __future__ import annotations

import fcntl
import os
import re
import signal
import socket
import subprocess
import time
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor, as_completed, wait
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from ...base.programs import signal_group
from ...errors import QuorumError
from . import slurm
from .slurm import SUBMITTED
from .workers import Workers

# --------------------------------------------------------------------------------------------------
# Files that a DFT code leaves in its folder: its last words, and its wave functions.

# of Quantum ESPRESSO, VASP, GPAW, CP2K, FHI-aims, ABINIT, CASTEP and SIESTA
_WAVE_FUNCTIONS = re.compile(
    r".+\.wfc\d*|wfc(up|dw)?\d+\.(dat|hdf5)|WAVECAR|WAVEDER|vaspwave\.h5|.+\.gpw|"
    r".+\.(wfn|kp)(\.bak-\d+)?|.+\.csc|.+_WFK(\.nc)?|.+\.(check|check_bak|orbitals|WFSX)"
)
_LOG = re.compile(r".+\.(out|err|log|txt|pwo|abo)|OUTCAR|CRASH")
_N_LINES, _N_LOGS, _WIDTH, _END_BYTES = 3, 2, 300, 8000
_ERROR = re.compile(r"error|abort|not achieved|not converged", re.IGNORECASE)


def remove_wave_functions(folder: Path, since_s: float) -> None:
    """Remove the wave functions that were written in or below a folder since a time of its files.

    Older files and links are the user's. Links to folders are not followed.
    """
    for place, _, names in os.walk(folder):
        for name in filter(_WAVE_FUNCTIONS.fullmatch, names):
            path = Path(place, name)
            with suppress(OSError):
                if not path.is_symlink() and path.stat().st_mtime >= since_s:
                    path.unlink()


def end_of(path: Path) -> str:
    """The last lines of a file that have words, as one line; or its last error, if it has one."""
    try:
        with open(path, "rb") as file:
            file.seek(max(0, path.stat().st_size - _END_BYTES))
            text = SUBMITTED.sub("", file.read().decode(errors="replace"))
    except OSError:
        return ""
    lines = [" ".join(line.split()) for line in text.splitlines() if re.search("[A-Za-z]", line)]
    errors = [k for k, line in enumerate(lines) if _ERROR.search(line)]
    first = min(errors[-1], len(lines) - _N_LINES) if errors else len(lines) - _N_LINES
    shown = lines[max(0, first) :][:_N_LINES]
    return " | ".join(line[:_WIDTH] for line in shown)


def last_words(folder: Path, of_job: Sequence[Path], known: Sequence[str]) -> list[str]:
    """The end of a batch job's output and of the newest logs in a folder, each with its name.

    Files whose names are `known` are left out.
    """
    logs = [x for x in folder.iterdir() if _LOG.fullmatch(x.name) and x.name not in known]
    logs = sorted(filter(Path.is_file, logs), key=lambda path: -path.stat().st_mtime_ns)
    ends = {path.name: end for path in (*of_job, *logs) if (end := end_of(path))}
    return [f"{name} ends with: {end}" for name, end in ends.items()][: len(of_job) + _N_LOGS]


# --------------------------------------------------------------------------------------------------
# Processes of DFT calculations, each in a folder of its own.

INPUT, UNFINISHED, OUTPUT, STAMP = "input.extxyz", "unfinished.extxyz", "output.extxyz", ".settings"
_LOCK, _STOP, _EXIT, PRINTED = ".lock", ".stop", ".exit", "output.txt"
ATTEMPTS = "attempts.txt"
_DETACH = ".detach"
_BEGUN = ".begun"
# the shell holds the lock as its standard input, and outlives a job that is killed
_SHELL = ["/bin/sh", "-c", f'"$@" < /dev/null; echo $? > {_EXIT}', "sh"]
_LOOK_S, _QUEUE_S = 0.1, (1.0, 30.0)  # between two looks at a folder; least and most at the queue
_GRACE_S = 10.0  # for a command to end, and for a file of another machine to appear
_STOPPING_S = 90.0  # for all jobs to end


class Suspended(KeyboardInterrupt):
    """A signal of the batch system ends this process. Unlike Ctrl-C, it cancels no batch job."""


class InQueue(str):
    """The outcome of a job that does not wait: the numbers of its active batch jobs."""


class Refused(str):
    """The outcome of a job that Slurm will never accept: the words of sbatch."""


class Deferred(str):
    """The outcome of a job that Slurm may accept later: the words of sbatch."""


class _Stopped(Exception):
    """The job was asked to stop."""


class _Detached(Exception):
    """The job leaves its batch jobs, whose numbers are the arguments, to a later one."""


def read_failed_attempts(folder: Path) -> list[str]:
    """Return the reason for each failed attempt at the calculation in a folder."""
    path = folder / ATTEMPTS
    return path.read_text("utf-8", "replace").splitlines() if path.exists() else []


def find_unfinished(folder: Path) -> list[tuple[float, Path]]:
    """Return age in s and folder of each calculation in `folder` that waits or runs, oldest first.

    Those of a run that was killed count too, unless they have written their result.
    """
    found = []
    for mark in folder.glob(f"*/{_BEGUN}"):
        with suppress(FileNotFoundError):  # it has just ended
            if not any(mark.with_name(name).exists() for name in (UNFINISHED, OUTPUT)):
                found.append((time.time() - mark.stat().st_mtime, mark.parent))
    return sorted(found, reverse=True)


@dataclass(frozen=True)
class Job:
    """A command that writes `UNFINISHED` in its folder."""

    words: Sequence[str]
    folder: Path
    stamp: str = ""  # is written to `STAMP`
    keep_wave_functions: bool = False
    workers: Workers | None = None  # calculate in place of the command
    n_attempts: int = 0  # in all, with those of earlier jobs; 0 for one, whatever came before
    submits_only: bool = False  # return `InQueue` in place of waiting for a batch job

    def run(self) -> str:
        """Bring about `OUTPUT`, unless it is there; returns why that failed, or nothing."""
        with open(self.folder / _LOCK, "a+") as lock:
            first = STAMP if (self.folder / STAMP).exists() else _LOCK  # of an earlier job, or new
            since_s = (self.folder / first).stat().st_mtime
            try:
                self._acquire(lock)
                problem = "" if self._adopt() else self._attempt(lock)
            except _Detached as detached:
                return InQueue(" ".join(detached.args))
            except (_Stopped, KeyboardInterrupt):
                if (self.folder / _DETACH).exists() and self._batch_jobs():
                    return "stopped"
                slurm.cancel(self._batch_jobs(), self._text(PRINTED))
                (self.folder / _BEGUN).unlink(missing_ok=True)
                return "stopped"
            (self.folder / _BEGUN).unlink(missing_ok=True)
            if not self.keep_wave_functions:
                remove_wave_functions(self.folder, since_s)
            return problem

    def read_submitted(self) -> list[str]:
        """Return the numbers of the batch jobs of the last attempt."""
        return slurm.find_submitted(self._text(PRINTED))

    def withdraw(self) -> bool:
        """Cancel the batch job without counting an attempt; return whether Slurm has done so."""
        slurm.cancel(self._batch_jobs(), self._text(PRINTED))
        jobs = self._batch_jobs()
        if any(jobs[number] != "COMPLETING" for number in slurm.active(jobs)):
            return False
        (self.folder / _BEGUN).unlink(missing_ok=True)
        return True

    def _attempt(self, lock: IO[str]) -> str:
        """Calculate until there is a result or no attempt is left; returns the last problem."""
        if not self.n_attempts:
            return self._calculate(lock)
        if self._text(STAMP) != self.stamp:  # the script that failed has been edited
            (self.folder / ATTEMPTS).unlink(missing_ok=True)
        while len(read_failed_attempts(self.folder)) < self.n_attempts:
            problem = self._calculate(lock)
            if not problem or isinstance(problem, Refused | Deferred):
                return problem
            self._pause(0)  # the signal that ended the command may be stopping the whole run
            self._record_failure(problem)
        return read_failed_attempts(self.folder)[-1]

    def _record_failure(self, problem: str) -> None:
        with open(self.folder / ATTEMPTS, "a", encoding="utf-8") as file:
            print(*problem.split(), file=file)
        (self.folder / _BEGUN).unlink(missing_ok=True)

    def _text(self, name: str) -> str:
        path = self.folder / name
        return path.read_text(errors="replace") if path.exists() else ""

    def _pause(self, seconds: float) -> None:
        """Wait; raises `_Stopped` if the job is asked to stop."""
        end = time.monotonic() + seconds
        while not any((self.folder / name).exists() for name in (_STOP, _DETACH)):
            if time.monotonic() >= end:
                return
            time.sleep(_LOOK_S)
        raise _Stopped

    def _acquire(self, lock: IO[str]) -> None:
        """Lock the folder, once the command of an earlier job has ended."""
        while True:
            try:
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                return
            except BlockingIOError:
                pass
            except OSError:  # no locks on this file system
                return
            self._detach_if_queued()
            try:
                self._pause(_LOOK_S)
            except _Stopped:
                host, _, leader = self._text(_LOCK).partition(" ")
                if leader and host == socket.gethostname():
                    signal_group(int(leader), signal.SIGTERM)
                raise

    def _adopt(self) -> bool:
        """Wait for the batch jobs of an earlier job; True if it has left a result."""
        if not (self.folder / OUTPUT).exists() and (self.folder / PRINTED).exists():
            code = self._text(_EXIT).strip()
            jobs, has_waited = self._await_batch_jobs()
            is_submitted = bool(jobs or self.read_submitted())
            is_pending = is_submitted and (self.folder / _BEGUN).exists()
            if jobs:
                has_succeeded = [*jobs.values()][-1] == slurm.COMPLETED
            else:  # Slurm forgets a job some minutes after its end
                has_succeeded = is_pending and not code and self._text(UNFINISHED).endswith("\n")
            if code == "0" or has_succeeded:
                self._keep(_GRACE_S if has_waited and has_succeeded else 0.0)
            if is_pending and not (self.folder / OUTPUT).exists():
                self._record_failure(self._explain(code or "unknown", jobs))
        return (self.folder / OUTPUT).exists()

    def _calculate(self, lock: IO[str]) -> str:
        self._pause(0)
        for name in (UNFINISHED, _EXIT):
            (self.folder / name).unlink(missing_ok=True)
        (self.folder / STAMP).write_text(self.stamp)
        (self.folder / _BEGUN).touch()
        self._run_command(lock)
        code = self._text(_EXIT).strip() or "unknown"
        if code == "0" and self._keep():
            return ""
        jobs, has_waited = self._await_batch_jobs()  # sbatch may not have waited
        state = [*jobs.values()][-1] if jobs else ""
        if state == slurm.COMPLETED and (code == "0" or has_waited) and self._keep(_GRACE_S):
            return ""
        if not has_waited and (refusal := slurm.find_refusal(self._text(PRINTED))):
            return Deferred(refusal) if slurm.PASSING.search(refusal) else Refused(refusal)
        return self._explain(code, jobs)

    def _explain(self, code: str, jobs: dict[str, str]) -> str:
        """Return why a command with this exit code and these batch jobs has given no result."""
        number, state = [*jobs.items()][-1] if jobs else ("", "")
        said = end_of(self.folder / PRINTED)
        if code == "0" and state in ("", slurm.COMPLETED):
            said = "; ".join(filter(None, ["the command has not written {output}", said]))
        reason = f"{said or 'no message'} (exit code {code})"
        if jobs:
            reason = "; ".join(filter(None, [f"job {number} ended as {state}", said]))
        of_job = slurm.output_files(number, self._text(PRINTED)) if jobs else []
        return "; ".join([reason, *last_words(self.folder, of_job, [PRINTED, ATTEMPTS])])

    def _run_command(self, lock: IO[str]) -> None:
        """Run the command in a process group of its own, which is ended if the job is stopped."""
        lock.truncate(0)
        if self.workers:
            (self.folder / PRINTED).write_text("")
            code = self.workers.calculate(self.folder, self.stamp, lambda: self._pause(0))
            (self.folder / _EXIT).write_text(f"{code}\n")
            return
        with open(self.folder / PRINTED, "wb") as log:
            process = subprocess.Popen(
                [*_SHELL, *self.words], cwd=self.folder, stdin=lock, stdout=log, stderr=log,
                start_new_session=True,
            )  # fmt: skip
        try:
            lock.write(f"{socket.gethostname()} {process.pid}")
            lock.flush()
            while process.poll() is None:
                with suppress(subprocess.TimeoutExpired):
                    process.wait(_LOOK_S)
                    return
                self._pause(0)
                self._detach_if_queued()
        except BaseException:
            _end(process)
            raise

    def _detach_if_queued(self) -> None:
        """Raise `_Detached` if the job only submits, and its command has named a batch job."""
        if self.submits_only and (numbers := self.read_submitted()):
            raise _Detached(*numbers)

    def _batch_jobs(self) -> dict[str, str]:
        if not (self.folder / PRINTED).exists():
            return {}
        return slurm.jobs_of(self.folder, self._text(PRINTED))

    def _await_batch_jobs(self) -> tuple[dict[str, str], bool]:
        """The batch jobs of the folder once all have ended, and whether some had not yet."""
        pause_s, has_waited = _QUEUE_S[0], False
        while slurm.active(jobs := self._batch_jobs()):
            if self.submits_only:
                raise _Detached(*slurm.active(jobs))
            self._pause(pause_s)
            pause_s, has_waited = min(1.3 * pause_s, _QUEUE_S[1]), True
        return jobs, has_waited

    def _keep(self, wait_s: float = 0.0) -> bool:
        """Make `OUTPUT` of what the command has written; False if that is nothing."""
        end = time.monotonic() + wait_s
        while UNFINISHED not in os.listdir(self.folder):  # a network's cache is renewed by this
            if time.monotonic() >= end:
                return False
            self._pause(_LOOK_S)
        os.replace(self.folder / UNFINISHED, self.folder / OUTPUT)
        return True


def _end(process: subprocess.Popen[bytes]) -> None:
    """End a process group: politely, and by force if some of it is left after a while."""
    signal_group(process.pid, signal.SIGTERM)
    process.wait()
    end = time.monotonic() + _GRACE_S
    with suppress(ProcessLookupError, PermissionError):
        while time.monotonic() < end:
            os.killpg(process.pid, 0)
            time.sleep(_LOOK_S)
        os.killpg(process.pid, signal.SIGKILL)


def side_by_side(
    jobs: Sequence[Job], executor: Executor | None, at_once: int, left_s: Callable[[], float | None]
) -> Generator[tuple[Job, str], None, None]:
    """Run jobs, and yield each with its problem as it ends. Closing this stops the others.

    Without an executor, `at_once` threads run them. Raises TimeoutError after `left_s()` seconds.
    That, and `Suspended`, leave batch jobs in the queue. Jobs of `Workers` are yielded in their
    own order, so that no fit depends on which of them was faster.
    """
    pool = executor or ThreadPoolExecutor(at_once)
    running: dict[Future[str], Job] = {}
    request = _STOP
    try:
        for job in jobs:
            for name in (_STOP, _DETACH):
                (job.folder / name).unlink(missing_ok=True)
            running[pool.submit(job.run)] = job
        is_in_order = all(job.workers for job in jobs)
        for future in [*running] if is_in_order else as_completed(running, left_s()):
            if error := future.exception(left_s() if is_in_order else None):
                advice = "its executor needs quorum-md, and this folder to write to"
                if executor is None:
                    advice = "see that this folder can be written to, and that its disk has room"
                raise QuorumError(
                    f"{running[future].folder}: cannot be calculated ({error!r}); {advice}"
                ) from error
            yield running[future], future.result()
    except BaseException as interruption:
        request = _DETACH if _is_time_limit(interruption) else _STOP
        raise
    finally:
        begun = [future for future in running if not future.cancel() and not future.done()]
        for future in begun:
            with suppress(OSError):
                (running[future].folder / request).touch()
        wait(begun, _STOPPING_S)
        if executor is None:
            pool.shutdown(wait=False)


def _is_time_limit(error: BaseException | None) -> bool:
    """Return whether an exception, or one that has led to it, is a time limit of this process."""
    if error is None:
        return False
    return isinstance(error, TimeoutError | Suspended) or _is_time_limit(error.__context__)
