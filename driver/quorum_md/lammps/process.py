"""LAMMPS, or another program of this environment, run in a folder and watched."""

from __future__ import annotations

import atexit
import importlib.util
import json
import re
import select
import shutil
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from ..base.files import CONTINUE, writing
from ..base.launch import start_ranks
from ..base.programs import ProcessGroup, environment
from ..errors import progress
from .plugin import export_plugin_path, has_wheel

# --------------------------------------------------------------------------------------------------
# Short runs of LAMMPS reuse server processes, as starting one takes as long as such a run.

QUORUM = (sys.executable, "-m", "quorum_md.cli")
_SERVER = Path(__file__).with_name("script_server.py")
_idle: list[tuple[ProcessGroup, dict[str, str]]] = []  # with the environment of each


def can_serve() -> bool:
    """Return whether the `lmp` on PATH is pip's, and so the same LAMMPS as the Python module."""
    program = shutil.which("lmp", path=environment()["PATH"])
    has_module = has_wheel() and importlib.util.find_spec("mpi4py") is not None
    return has_module and program == f"{sys.prefix}/bin/lmp"


class ServedRun:
    """A LAMMPS script that runs in a reusable server process, and is awaited like a process."""

    def __init__(self, folder: Path, script: Path, log: Path, output: Path) -> None:
        """Start `script` in a server that works in `folder`, and return without waiting.

        `log` becomes LAMMPS's log file. The file `output` is emptied, and receives what LAMMPS
        prints.
        """
        export_plugin_path()
        with writing(output, CONTINUE):
            output.write_bytes(b"")
        self._code: int | None = None
        self._environment = environment()
        self._server = _server_for(self._environment)
        assert self._server.stdin is not None
        request = json.dumps([str(path.absolute()) for path in (folder, script, log, output)])
        with suppress(BrokenPipeError):  # `wait` tells how it has ended
            self._server.stdin.write(f"{request}\n".encode())

    def wait(self, timeout: float | None = None) -> int:
        """Wait for the run, and return the exit code that `lmp` would have.

        Raises `subprocess.TimeoutExpired` after `timeout` seconds.
        """
        if self._code is not None:
            return self._code
        assert self._server.stdout is not None
        if not select.select([self._server.stdout], [], [], timeout)[0]:
            raise subprocess.TimeoutExpired("lmp", timeout or 0.0)
        if self._server.stdout.readline():
            self._code = 0
            _idle.append((self._server, self._environment))
        else:
            self._code = self._server.wait() or 1
            _close(self._server)
        return self._code

    def send_signal(self, sig: int) -> None:
        """Send a signal to the run, unless it has ended."""
        if self._code is None:
            self._server.send_signal(sig)


def _server_for(wanted: dict[str, str]) -> ProcessGroup:
    """Return an idle server whose environment variables equal `wanted`, or start a new one.

    Idle servers that turn out to have ended, or to have another environment, are closed.
    """
    with suppress(IndexError):
        while True:
            server, its_environment = _idle.pop()
            if its_environment == wanted and server.poll() is None:
                return server
            _close(server)
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    return ProcessGroup([sys.executable, "-P", str(_SERVER)], env=wanted, bufsize=0, **pipes)


def _close(server: ProcessGroup) -> None:
    """End a server process, wait for it, and close its pipes."""
    server.end()
    for pipe in filter(None, (server.stdin, server.stdout)):
        pipe.close()


@atexit.register
def _close_all() -> None:
    """End all idle servers; this runs when Python exits."""
    while _idle:
        _close(_idle.pop()[0])


# --------------------------------------------------------------------------------------------------
# LAMMPS, or another program of this environment, run in a folder and watched.

WATCH_S = 3.0  # time between two checks of the output of a program
# failures that say nothing about the dynamics: of the disk, and by a signal from outside
_OF_DISK = re.compile("No space left|quota exceeded|Cannot open|[Ee]rror while writing|I/O error")
_FROM_OUTSIDE = {
    x for n in (signal.SIGKILL, signal.SIGTERM, signal.SIGINT) for x in (-n, 128 + n, 256 - n)
}


def start(
    words: Sequence[str],
    folder: Path,
    output: str,
    ranks: int = 1,
    variables: dict[str, str] | None = None,
) -> subprocess.Popen[bytes]:
    """Start a program of this environment in a folder, and return its process.

    Args:
        words: The command line.
        output: Name of the file in `folder` that receives standard output and errors.
        ranks: Number of MPI ranks.
        variables: Further environment variables.
    """
    export_plugin_path()
    with writing(folder / output, CONTINUE), open(folder / output, "wb") as file:
        return start_ranks(words, ranks, variables, cwd=folder, stdout=file, stderr=file)


def run_quorum(
    arguments: Sequence[str],
    folder: Path,
    ranks: int,
    what: str,
    variables: dict[str, str] | None = None,
) -> int:
    """Run `quorum ARGUMENTS` in a folder, and return its exit code.

    The output goes to output.txt there. `what` is the title of the progress bar; `ranks` and
    `variables` are as in `start`.
    """
    process = start([*QUORUM, *arguments], folder, "output.txt", ranks, variables)
    began = time.monotonic()
    return watch(process, None, what, "s", lambda: int(time.monotonic() - began))


def watch(
    process: subprocess.Popen[bytes] | ServedRun,
    total: int | None,
    what: str,
    unit: str,
    n_done: Callable[[], int],
    is_hidden: bool = False,
) -> int:
    """Wait for a program with a progress bar, and return its exit code.

    If the wait is interrupted, the program is terminated.

    Args:
        total: Length of the bar in `unit`, or None if it is unknown.
        what: Title of the bar.
        n_done: Returns the progress so far. It is called even if the bar `is_hidden`.
    """
    try:
        with progress(total, what, unit, hidden=is_hidden) as bar:
            while True:
                with suppress(subprocess.TimeoutExpired):
                    return process.wait(WATCH_S)
                bar.update(max(0, n_done() - bar.n))
    finally:
        end(process, signal.SIGTERM)  # and wait for its checkpoint


def steps_in(path: Path, row_steps: int = 10) -> int:
    """Count the steps so far in the log at `path`, which has a row every `row_steps` steps.

    The count is 0 if the file does not exist yet.
    """
    text = path.read_bytes() if path.exists() else b""
    return row_steps * max(0, len(re.findall(rb"(?m)^ *\d\S* +\d\S* +-?\d", text)) - 1)


def end(process: subprocess.Popen[bytes] | ServedRun, signum: int) -> None:
    """Send the signal `signum` to a program and all that it has started, and wait for it."""
    if isinstance(process, ProcessGroup):
        process.end(signum)
    else:
        process.send_signal(signum)
        process.wait()


def is_from_outside(code: int, output: Path) -> bool:
    """Return whether the exit `code` or the `output` file shows a kill or a disk failure."""
    return code in _FROM_OUTSIDE or bool(_OF_DISK.search(output.read_text(errors="replace")))


def first_error(path: Path) -> str:
    """Return the first error in an output file of LAMMPS or `quorum`, or else "see FILE"."""
    lines = path.read_text(errors="replace").splitlines()
    errors = (line.removeprefix("error: ") for line in lines if re.match("ERROR|error: ", line))
    return next(errors, f"see {path.name}")
