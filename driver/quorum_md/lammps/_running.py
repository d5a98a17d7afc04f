"""LAMMPS, or another program of this environment, run in a folder and watched."""

from __future__ import annotations

import re
import signal
import subprocess
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path

from .._io.files import CONTINUE, writing
from .._processes.launcher import start_ranks
from .._processes.programs import ProcessGroup
from ..errors import progress
from ._served import ServedRun
from .plugin import _announce

WATCH_S = 3.0  # time between two looks at the output of a program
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
    """Start a program of this environment in a folder; it prints into the file `output` there."""
    _announce()
    with writing(folder / output, CONTINUE), open(folder / output, "wb") as file:
        return start_ranks(words, ranks, variables, cwd=folder, stdout=file, stderr=file)


def watch(
    process: subprocess.Popen[bytes] | ServedRun,
    total: int | None,
    what: str,
    unit: str,
    n_done: Callable[[], int],
    is_hidden: bool = False,
) -> int:
    """Wait for a program with a progress bar, and return its exit code.

    If the wait is interrupted, the program is ended. `n_done` is called even without a bar.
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
    """Steps that a growing table of an engine covers, with a row for every `row_steps`."""
    text = path.read_bytes() if path.exists() else b""
    return row_steps * max(0, len(re.findall(rb"(?m)^ *\d\S* +\d\S* +-?\d", text)) - 1)


def end(process: subprocess.Popen[bytes] | ServedRun, signum: int) -> None:
    """End a program with all that it has started, and wait for it."""
    if isinstance(process, ProcessGroup):
        process.end(signum)
    else:
        process.send_signal(signum)
        process.wait()


def is_from_outside(code: int, output: Path) -> bool:
    """True if a program has failed for its disk, or was killed."""
    return code in _FROM_OUTSIDE or bool(_OF_DISK.search(output.read_text(errors="replace")))


def first_error(path: Path) -> str:
    """The first error message in the output of LAMMPS or of a command of this package."""
    lines = path.read_text(errors="replace").splitlines()
    errors = (line.removeprefix("error: ") for line in lines if re.match("ERROR|error: ", line))
    return next(errors, f"see {path.name}")
