"""A message in place of a crash in a library that this process has loaded, and a new start.

A process cannot go on after a crash, as its memory may be damaged. A command that has its work on
disk is started again: by the process that has launched it, or in place if it has one rank.
"""

from __future__ import annotations

import ctypes
import os
import signal
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from typing import Any, NoReturn

from ..errors import QuorumError
from .mpi import has_launcher
from .reasons import Problem

_LIBC = ctypes.CDLL(None)
_SIGNALS = signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT, signal.SIGFPE
_BAD_INPUT = 2  # exit code
_START_AGAIN = 65  # exit code for a parent that does so
_ACTION_BYTES = 256  # more than any system's struct sigaction
_ABORT_S = 10  # after which a rank ends, even if MPI has not ended the others
# environment variables of a command that may be started again
FIRST_START, _PARENT_RESTARTS = "QUORUM_FIRST_START", "QUORUM_PARENT_RESTARTS"
_OF_RANK = "PMI_RANK", "PMIX_RANK"  # MPI cannot start twice in a process that has one of these


class _OwnCommand:
    """The command line of this process, in a form that can be run without allocating memory."""

    def __init__(self, words: Sequence[str]) -> None:
        variables = {FIRST_START: repr(time.time()), **os.environ}
        self._words = _to_c_strings(words)
        self._variables = _to_c_strings([f"{name}={x}" for name, x in variables.items()])
        self._folder = os.getcwdb()
        self._execve = _LIBC.execve

    def replace_process(self) -> None:
        """Run the command in place of this process; return only if that has failed."""
        with suppress(OSError):
            os.chdir(self._folder)
            self._execve(self._words[0], self._words, self._variables)


_own_command: _OwnCommand | None = None


def _to_c_strings(texts: Sequence[str]) -> ctypes.Array[ctypes.c_char_p]:
    return (ctypes.c_char_p * (len(texts) + 1))(*map(os.fsencode, texts), None)


def allow_restart(arguments: Sequence[str]) -> None:
    """Declare that this process is `quorum ARGUMENTS`, and no other program that calls it."""
    global _own_command
    signal.pthread_sigmask(signal.SIG_UNBLOCK, _SIGNALS)  # a restart inherits its handler's mask
    if not (has_launcher() or any(name in os.environ for name in _OF_RANK)):
        with suppress(OSError):  # the working folder may have been removed
            _own_command = _OwnCommand([sys.executable, "-P", "-m", "quorum_md.cli", *arguments])


def repeat_after_crashes(run: Callable[[dict[str, str]], int]) -> int:
    """Run a child until it ends without asking for a new start, and return its exit code.

    `run` starts the child with further environment variables, and waits for it.
    """
    variables = {FIRST_START: repr(time.time()), _PARENT_RESTARTS: "yes"}
    while (code := run(variables)) == _START_AGAIN:
        pass
    return code


def find_first_start() -> float:
    """Return when this command began before any new start, by `time.monotonic`."""
    now = time.time()
    return time.monotonic() - max(now - float(os.environ.get(FIRST_START, now)), 0.0)


def crash_as_error(error: QuorumError) -> AbstractContextManager[None]:
    """Let a crash within the block print an error, and end all ranks with the exit code 2."""
    text = f"error: {error}\n".encode(errors="replace")
    return _handle_crash(lambda: _end(text, _BAD_INPUT))


def restart_after_crash(problem: Problem, mark: Path) -> AbstractContextManager[None]:
    """Let a crash within the block create the empty file `mark`, and start the command again.

    The caller must count these files, so that the starts come to an end. A command that cannot
    be started again ends as with `crash_as_error`, with the advice of the problem.
    """
    error = f"error: {problem.fact}; {problem.advice}\n".encode(errors="replace")
    warning = f"warning: {problem.fact}; the run continues\n".encode(errors="replace")
    path = os.fsencode(mark.absolute())
    is_parent_waiting = _PARENT_RESTARTS in os.environ

    def restart() -> NoReturn:
        with suppress(OSError):
            os.close(os.open(path, os.O_CREAT | os.O_WRONLY, 0o666))
            if is_parent_waiting:
                _end(warning, _START_AGAIN)
            if _own_command:
                os.write(2, warning)
                _own_command.replace_process()
        _end(error, _BAD_INPUT)

    return _handle_crash(restart)


def _end(text: bytes, code: int) -> NoReturn:
    """Print a text, and end this process and the other ranks, which may be waiting for it."""
    try:
        os.write(2, text)
        mpi: Any = sys.modules.get("mpi4py.MPI")
        if mpi and mpi.Is_initialized() and mpi.COMM_WORLD.size > 1:
            signal.alarm(_ABORT_S)
            time.sleep(0.3)  # launchers lose output that is printed just before the end
            mpi.COMM_WORLD.Abort(code)
    finally:
        os._exit(code)


@contextmanager
def _handle_crash(end: Callable[[], NoReturn]) -> Iterator[None]:
    """Call a function if this process crashes within the block.

    Python's own handlers run only once the library returns, which it never does after a crash.
    """
    handler = ctypes.CFUNCTYPE(None, ctypes.c_int)(lambda _: end())
    before = {number: ctypes.create_string_buffer(_ACTION_BYTES) for number in _SIGNALS}
    for number, action in before.items():
        _LIBC.sigaction(int(number), None, action)
        _LIBC.signal(int(number), handler)
    try:
        yield
    finally:
        for number, action in before.items():
            _LIBC.sigaction(int(number), action, None)
