"""Files that the processes of one test run make once, and then share."""

import atexit
import fcntl
import os
import shutil
import tempfile
from pathlib import Path

# the first process makes the folder, and its workers inherit the name
if "QUORUM_TESTS_SHARED" not in os.environ:
    os.environ["QUORUM_TESTS_SHARED"] = tempfile.mkdtemp(prefix="quorum-shared-")
    atexit.register(shutil.rmtree, os.environ["QUORUM_TESTS_SHARED"], ignore_errors=True)
FOLDER = Path(os.environ["QUORUM_TESTS_SHARED"])


def share_file(name, write):
    """Return the path of a file, which `write(path)` makes unless another process has."""
    with open(FOLDER / f"{name}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not (FOLDER / name).exists():
            write(FOLDER / name)
    return FOLDER / name
