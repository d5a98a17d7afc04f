"""Child programs: where they are found, and how they end."""

import os
import shutil
import signal
import subprocess
import sys
import threading
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any


def search_path() -> str:
    """PATH with this environment's programs first, so that mpiexec matches the MPI library.

    For the system's Python, PATH is unchanged: a cluster's programs should come before /usr/bin.
    """
    given = os.environ.get("PATH", os.defpath)
    return given if sys.prefix == "/usr" else f"{sys.prefix}/bin{os.pathsep}{given}"


def environment() -> dict[str, str]:
    """Environment for the programs that are installed beside this package."""
    return {"OMP_NUM_THREADS": "1", **os.environ, "PATH": search_path()}


def list_cores() -> frozenset[int]:
    """Return the cores that this process may use; all of them where the system does not tell."""
    if hasattr(os, "sched_getaffinity"):
        return frozenset(os.sched_getaffinity(0))
    return frozenset(range(os.cpu_count() or 1))


def n_cores() -> int:
    """Number of cores that this process may use."""
    return len(list_cores())


def how_to_install_lammps() -> str:
    """Advice for a missing LAMMPS or MPI that replaces no program which is installed."""
    packages = Path(sys.prefix, "conda-meta")
    if any(any(packages.glob(f"{name}-[0-9]*")) for name in ("lammps", "mpi")):
        return "run `conda install -c conda-forge 'lammps=*=cpu*mpi_*' mpi4py`"
    program = shutil.which("lmp", path=search_path())
    if program and not any(Path(program).parents[1].glob("lib/*/site-packages/lammps/lmp")):
        return f"install the Python module of {program} (make install-python), and mpi4py"
    return "run `pip install 'quorum-md[lammps,mpi]'`"


def signal_group(leader: int, signum: int) -> None:
    """Send a signal to the processes of a group, if there are some."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(leader, signum)


@contextmanager
def _defer_signals() -> Iterator[None]:
    """Run Python's handlers of stop signals only after a block. Children would inherit a mask."""
    numbers = signal.SIGINT, signal.SIGTERM, signal.SIGUSR1, signal.SIGHUP
    is_main = threading.current_thread() is threading.main_thread()
    noted: list[int] = []
    handlers = {
        number: signal.signal(number, lambda received, _: noted.append(received))
        for number in numbers
        if is_main and callable(signal.getsignal(number))
    }
    try:
        yield
    finally:
        for number, handler in handlers.items():
            signal.signal(number, handler)
        for received in noted:
            signal.raise_signal(received)


class ProcessGroup(subprocess.Popen[bytes]):
    """A program with all that it starts: pip's `lmp` and `mpiexec` are only starters.

    Signals reach the whole group. It also ends if this process is killed: a guard waits for the
    end of a pipe that only this process holds.
    """

    def __init__(self, words: Sequence[str], **options: Any) -> None:
        # an interruption between both starts would leave the program running without a guard
        with ExitStack() as on_failure:
            with _defer_signals():
                super().__init__(words, start_new_session=True, **options)
                guard = ["/bin/sh", "-c", f"read -r _; kill -s TERM -- -{self.pid}"]
                self._guard = subprocess.Popen(
                    guard, stdin=subprocess.PIPE, stderr=subprocess.DEVNULL, start_new_session=True
                )
                on_failure.callback(self.end)
            on_failure.pop_all()

    def send_signal(self, sig: int) -> None:
        """Send a signal to all processes of the group."""
        signal_group(self.pid, sig)

    def end(self, signum: int = signal.SIGTERM) -> None:
        """End what is left of the group, and wait for its first process."""
        self.send_signal(signum)
        self.wait()
        self._guard.kill()
        self._guard.communicate()
