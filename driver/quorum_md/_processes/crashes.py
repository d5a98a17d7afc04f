"""A message in place of a segmentation fault in a library that this process has loaded."""

import ctypes
import os
import signal
from collections.abc import Iterator
from contextlib import contextmanager

from ..errors import QuorumError

_SIGNALS = signal.SIGSEGV, signal.SIGBUS, signal.SIGABRT
_BAD_INPUT = 2  # exit code
_ACTION_BYTES = 256  # more than any system's struct sigaction


@contextmanager
def crash_as_error(error: QuorumError) -> Iterator[None]:
    """Let a crash within the block print an error, and end the process with the exit code 2.

    Python's own handlers run only once the library returns, which it never does after a crash.
    """
    libc, text = ctypes.CDLL(None), f"error: {error}\n".encode()

    @ctypes.CFUNCTYPE(None, ctypes.c_int)
    def handler(_: int) -> None:
        os.write(2, text)
        os._exit(_BAD_INPUT)

    before = {number: ctypes.create_string_buffer(_ACTION_BYTES) for number in _SIGNALS}
    for number, action in before.items():
        libc.sigaction(int(number), None, action)
        libc.signal(int(number), handler)
    try:
        yield
    finally:
        for number, action in before.items():
            libc.sigaction(int(number), action, None)
