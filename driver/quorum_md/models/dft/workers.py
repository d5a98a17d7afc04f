"""Processes that load the calculator once, and then calculate one structure after another."""

from __future__ import annotations

import os
import select
import subprocess
import sys
import threading
import weakref
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from ...base.programs import ProcessGroup, n_cores
from .calculate import SERVE, SERVE_AHEAD

_LOOK_S = 0.1


class Workers:
    """As many processes of `calculate.py` as calculations run at once. Threads may share it."""

    def __init__(self, loader: Sequence[str], n_parallel: int = 1) -> None:
        # else each of several processes would take a thread for every core
        self._threads = str(max(n_cores() // n_parallel, 1)) if n_parallel > 1 else ""
        # batches need this package, which another Python may lack
        is_alone = n_parallel == 1 and loader[0] == sys.executable
        self._words = [*loader, SERVE_AHEAD if is_alone else SERVE]
        self._lock = threading.Lock()
        self._idle: list[tuple[str, ProcessGroup]] = []  # with the settings that each has loaded
        weakref.finalize(self, _end_all, self._idle)

    def calculate(self, folder: Path, settings: str, look: Callable[[], None]) -> int:
        """Calculate the structure in a folder, and return an exit code as its command would.

        `look` is called meanwhile; what it raises ends the process.
        """
        process = self._taken(settings)
        assert process.stdin and process.stdout
        try:
            with suppress(BrokenPipeError):
                process.stdin.write(bytes(folder) + b"\0")
            while not select.select([process.stdout], [], [], _LOOK_S)[0]:
                look()
            if process.stdout.read(1):
                with self._lock:
                    self._idle.append((settings, process))
                return 0
        except BaseException:
            _end(process)
            raise
        with suppress(subprocess.TimeoutExpired):  # it has failed, and is writing the reason
            process.wait(100 * _LOOK_S)
        _end(process)
        return process.returncode or 1

    def _taken(self, settings: str) -> ProcessGroup:
        """An idle process that has loaded these settings, or a new one."""
        with self._lock:
            while self._idle:
                loaded, process = self._idle.pop()
                if loaded == settings and process.poll() is None:
                    return process
                _end(process)
        variables = {"OMP_NUM_THREADS": self._threads, **os.environ} if self._threads else None
        pipes = dict.fromkeys(("stdin", "stdout"), subprocess.PIPE)
        return ProcessGroup(self._words, env=variables, bufsize=0, **pipes)

    def close(self) -> None:
        """End the idle processes."""
        with self._lock:
            _end_all(self._idle)


def _end_all(idle: list[tuple[str, ProcessGroup]]) -> None:
    while idle:
        _end(idle.pop()[1])


def _end(process: ProcessGroup) -> None:
    for pipe in filter(None, (process.stdin, process.stdout)):
        pipe.close()
    process.end()
