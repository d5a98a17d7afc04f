"""Short runs of LAMMPS in processes that stay: starting one takes as long as such a run."""

from __future__ import annotations

import atexit
import importlib.util
import json
import select
import shutil
import subprocess
import sys
from contextlib import suppress
from pathlib import Path

from .._io.files import CONTINUE, writing
from .._processes.programs import ProcessGroup, environment
from .plugin import _announce, _has_wheel

_SERVER = Path(__file__).with_name("_script_server.py")
_idle: list[tuple[ProcessGroup, dict[str, str]]] = []  # with the environment of each


def can_serve() -> bool:
    """True if the program `lmp` is that of pip, and so the same LAMMPS as the Python module."""
    program = shutil.which("lmp", path=environment()["PATH"])
    has_module = _has_wheel() and importlib.util.find_spec("mpi4py") is not None
    return has_module and program == f"{sys.prefix}/bin/lmp"


class ServedRun:
    """A script that runs in a folder and prints into `output`. It is waited for as a process is."""

    def __init__(self, folder: Path, script: Path, log: Path, output: Path) -> None:
        _announce()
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
        """The exit code that `lmp` would have; raises `subprocess.TimeoutExpired`."""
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
    """An idle server with this environment, or a new one."""
    with suppress(IndexError):
        while True:
            server, its_environment = _idle.pop()
            if its_environment == wanted and server.poll() is None:
                return server
            _close(server)
    pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
    return ProcessGroup([sys.executable, "-P", str(_SERVER)], env=wanted, bufsize=0, **pipes)


def _close(server: ProcessGroup) -> None:
    server.end()
    for pipe in filter(None, (server.stdin, server.stdout)):
        pipe.close()


@atexit.register
def _close_all() -> None:
    while _idle:
        _close(_idle.pop()[0])
