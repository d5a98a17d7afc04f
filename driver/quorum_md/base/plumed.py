"""Find, load and describe PLUMED's kernel.

This module imports the standard library only. It must run before numpy or LAMMPS loads the C++
runtime of the system, which is too old for some kernels.
"""

from __future__ import annotations

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from ..errors import QuorumError

if TYPE_CHECKING:
    import ctypes

LIBRARY = "libplumedKernel.so"
RUNTIME = "libstdc++.so.6"
# the actions of the native backend, and the biases that `quorum reweight` knows best
ACTIONS = """FCCUBIC Q4 Q6 LOCAL_Q4 LOCAL_Q6 LOCAL_AVERAGE ENVIRONMENTSIMILARITY COORDINATIONNUMBER
COORDINATION DISTANCE VOLUME CELL COMBINE RESTRAINT UPPER_WALLS LOWER_WALLS
METAD OPES_METAD""".split()
_CURE = f"set PLUMED_KERNEL to the path of {LIBRARY}"


def named_kernel() -> str | None:
    """PLUMED_KERNEL, or the kernel in this Python's environment or in conda's active one."""
    if given := os.environ.get("PLUMED_KERNEL"):
        return given
    prefixes = filter(None, (sys.prefix, os.environ.get("CONDA_PREFIX")))
    paths = (os.path.join(prefix, "lib", LIBRARY) for prefix in prefixes)
    return next(filter(os.path.exists, paths), None)


def find_kernel() -> str | None:
    """PLUMED_KERNEL, or the kernel of the environment or of the system's loader; else None."""
    if named := named_kernel():
        return named
    try:
        load(LIBRARY)
    except QuorumError as error:
        if f"{LIBRARY}: cannot open shared object" in str(error) or sys.platform != "linux":
            return None
    return LIBRARY


def load(kernel: str) -> ctypes.CDLL:
    """Load a kernel as PLUMED does, with its own MPI and BLAS; raises `QuorumError`."""
    import ctypes

    try:
        return ctypes.CDLL(kernel, os.RTLD_LOCAL | getattr(os, "RTLD_DEEPBIND", 0))
    except OSError as error:
        cure = _CURE
        if "libstdc++" in str(error):
            runtime = Path(kernel).with_name(RUNTIME)
            cure = "load the module of the compiler that built it"
            if runtime.exists():
                cure = f"export LD_PRELOAD={runtime}"
        raise QuorumError(f"PLUMED_KERNEL: {kernel} cannot be loaded ({error}); {cure}") from error


def needed_runtime(library: str | None) -> str | None:
    """The C++ runtime beside a library, if the one that programs get is too old for it."""
    if library is None or os.sep not in library:
        return None
    runtime = Path(library).absolute().with_name(RUNTIME)
    given = os.environ.get("LD_PRELOAD", "")
    if str(runtime) in given or not runtime.exists():
        return None
    # the loader lists what it would load, and runs nothing
    trial = {"LD_PRELOAD": f"{given} {RUNTIME} {library}", "LD_TRACE_LOADED_OBJECTS": "1"}
    done = subprocess.run(["/bin/sh"], env=os.environ | trial, input=b"", capture_output=True)
    is_old = re.search(rb"libstdc\+\+.*version .* not found", done.stdout + done.stderr)
    return str(runtime) if is_old else None


def load_runtime() -> None:
    """Load the C++ runtime that the kernel needs, unless this process has one already."""
    if named_kernel() is None:
        return
    import ctypes

    try:
        ctypes.CDLL(RUNTIME, os.RTLD_NOLOAD)
    except OSError:
        if runtime := needed_runtime(named_kernel()):
            ctypes.CDLL(runtime)


def describe(kernel: str, actions: Sequence[str] = ACTIONS) -> tuple[str, list[str]]:
    """The version of a kernel, and those of `actions` that it lacks; raises `QuorumError`.

    Another process asks the kernel, since a bad one may end it.
    """
    code = f"import sys, {__name__} as m; m.answer(*sys.argv[1:])"
    command = [sys.executable, "-Pc", code, kernel, *actions]
    done = subprocess.run(command, capture_output=True, text=True, timeout=120)
    if done.returncode != 0:
        last_line = done.stderr.strip().rpartition("\n")[2] or f"exit code {done.returncode}"
        raise QuorumError(f"PLUMED_KERNEL: {kernel} fails at its start ({last_line}); {_CURE}")
    facts = json.loads(done.stdout.splitlines()[-1])
    if "error" in facts:
        raise QuorumError(facts["error"])
    return facts["version"], facts["lacking"]


def answer(kernel: str, *actions: str) -> None:
    """Write one line of JSON for `describe`."""
    try:
        facts = _ask(kernel, actions)
    except QuorumError as error:
        facts = {"error": str(error)}
    sys.stdout.write(f"\n{json.dumps(facts)}\n")


def _ask(kernel: str, actions: Sequence[str]) -> dict[str, object]:
    import ctypes

    import numpy  # noqa: F401 - loads the runtime that a run would have

    library = load(kernel)
    if not hasattr(library, "plumed_plumedmain_create"):
        raise QuorumError(f"PLUMED_KERNEL: {kernel} is not a kernel of PLUMED; {_CURE}")
    library.plumed_plumedmain_create.restype = ctypes.c_void_p
    instance = ctypes.c_void_p(library.plumed_plumedmain_create())

    def number(command: str, given: int = 0) -> int:
        value = ctypes.c_int(given)
        library.plumed_plumedmain_cmd(instance, command.encode(), ctypes.byref(value))
        return value.value

    with tempfile.TemporaryDirectory() as folder:
        log = Path(folder, "log")
        number("setNatoms", 1)
        library.plumed_plumedmain_cmd(instance, b"setLogFile", bytes(log))
        library.plumed_plumedmain_cmd(instance, b"init", None)
        lacking = [action for action in actions if not number(f"checkAction {action}")]
        library.plumed_plumedmain_finalize(instance)
        version = re.search(r"Version: (\S+)", log.read_text(errors="replace"))
    return {"version": version[1] if version else "unknown", "lacking": lacking}
