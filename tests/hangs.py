"""Guards against tests that hang. They look for lack of progress, so a busy machine passes them.

Progress is a change of any file in the temporary folders of this process of pytest. Time without
it counts only with the share of a core that a process can get.
"""

import os
import subprocess
import time
from contextlib import suppress

folders = []  # where progress shows; conftest.py sets it
MOST_EXTENSIONS = 20  # an endless loop may write files too


def share_of_core():
    return min(1.0, os.cpu_count() / max(os.getloadavg()[0], 1.0))


def has_changed(since):
    """True if a file of `folders` was written after a moment of `time.time`."""
    for folder in folders:
        for parent, _, names in os.walk(folder):
            for name in names:
                with suppress(OSError):
                    if os.lstat(os.path.join(parent, name)).st_ctime > since:
                        return True
    return False


class Guard:
    """Expires after a period of `limit_s` in which nothing was written."""

    def __init__(self, limit_s):
        self.limit_s = self.left_s = limit_s
        self.began = self.asked = time.time()
        self.extensions = 0

    def has_expired(self):
        now = time.time()
        self.left_s -= (now - self.asked) * share_of_core()
        self.asked = now
        if self.left_s <= 0 and self.extensions < MOST_EXTENSIONS and has_changed(self.began):
            self.began, self.left_s = now, self.limit_s
            self.extensions += 1
        return self.left_s <= 0


def until(condition, timeout_s=180):
    """Wait for `condition()` to be true, and return it."""
    guard = Guard(timeout_s)
    while not (found := condition()):
        assert not guard.has_expired(), f"no progress for {timeout_s} s"
        time.sleep(0.05)
    return found


def communicate(process, timeout, input=None):
    """As `process.communicate`, with a `Guard` in place of a limit on wall time."""
    guard = Guard(timeout)
    while True:
        try:
            return process.communicate(input, guard.left_s + 0.1)
        except subprocess.TimeoutExpired:
            input = None
            if guard.has_expired():
                raise


def run(words, *, timeout=None, input=None, capture_output=False, check=False, **options):
    """As `subprocess.run`, with a `Guard` in place of a limit on wall time."""
    if capture_output:
        options |= {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    if timeout is None:
        return subprocess.run(words, input=input, check=check, **options)
    if input is not None:
        options["stdin"] = subprocess.PIPE
    with subprocess.Popen(words, **options) as process:
        try:
            output = communicate(process, timeout, input)
        except BaseException:
            process.kill()
            raise
    done = subprocess.CompletedProcess(words, process.returncode, *output)
    if check:
        done.check_returncode()
    return done
