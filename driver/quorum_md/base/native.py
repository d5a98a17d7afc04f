"""Compile and cache C++ libraries.

Libraries are kept in ``$XDG_CACHE_HOME/quorum-md`` (default ~/.cache). Their names hold a hash of
all that they depend on. Copies for all users are in ``quorum_md.libs`` beside the package, and come
first. This module imports the standard library only, because LAMMPS asks for its plugin at every
start.
"""

from __future__ import annotations

import fcntl
import hashlib
import importlib.metadata
import os
import platform
import re
import shlex
import shutil
import stat
import subprocess
import sys
import sysconfig
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    import ctypes

from ..errors import QuorumError
from .files import check_seal, seal, writing
from .programs import n_cores

# the library of order parameters
ORDER_SOURCES, ORDER_OPTIONS = ("order.cpp",), ("-O3",)
_ORDER_MADE_OF = ("order.cpp", "order/*", "learned/*", "common/*")
# the compiled kernel of the built-in potential
_KERNEL_SOURCES = ("density.cpp",)
_KERNEL_OPTIONS = ("-O2", "-pthread")
KERNEL_MADE_OF = (
    "density.cpp",
    "density/*",
    "gpu/*",
    "common/cells.*",
    "common/processors.inl",
    "model/evaluator.h",
    "model/few_atoms.h",
)
# the kernels for pair potentials, as tables and on a lattice
TABLES_SOURCES = ("tables.cpp", "lattice.cpp", "transmutations.cpp")
_TABLES_MADE_OF = (*TABLES_SOURCES, "tables/*", "common/*", "learned/random.h")
# sources and options of the libraries that wheels include, for machines without a compiler
IN_WHEELS = {
    "order": (ORDER_SOURCES, ORDER_OPTIONS),
    "kernel": (_KERNEL_SOURCES, _KERNEL_OPTIONS),
    "tables": (TABLES_SOURCES, ORDER_OPTIONS),
}
_PACKAGE = Path(__file__).resolve().parents[1]
SHARED = _PACKAGE.parent / "quorum_md.libs"
_NOBODY = 65534  # the user ID that Linux shows for users who are unknown in a container


def source_folder() -> Path:
    """Folder of the C++ sources: in the package (wheel) or beside it (source tree)."""
    for folder in (_PACKAGE / "lammps/plugin_src", _PACKAGE.parents[1] / "lammps_plugin/src"):
        if (folder / "plugin.cpp").is_file():
            return folder
    raise QuorumError("the C++ sources are missing from this installation; reinstall quorum-md")


def cache_folder() -> Path:
    """Folder of compiled libraries; raises `QuorumError` if other users could write to it."""
    home = os.environ.get("HOME") or tempfile.gettempdir()
    given = os.environ.get("XDG_CACHE_HOME", "")
    parent = given if os.path.isabs(given) else f"{home}/.cache"  # XDG ignores relative paths
    folder = Path(parent, "quorum-md").resolve()  # check the same path that is opened later
    _check_folder(folder)
    return folder


def _check_folder(folder: Path) -> None:
    """Raise `QuorumError` if anybody may write to the folder, or replace it by one of their own."""
    cure = "set XDG_CACHE_HOME to a folder of your own for compiled code"
    for path in (*reversed(folder.parents), folder):
        if not os.path.exists(path):
            return  # made later, by this user
        status = path.stat()
        sticky = path != folder and status.st_mode & stat.S_ISVTX  # as /tmp
        if status.st_mode & 0o002 and not sticky:
            raise QuorumError(f"{path}: others may write to it; {cure}")
    if not _is_trusted(status, folder):
        raise QuorumError(f"{folder}: belongs to somebody else (user {status.st_uid}); {cure}")


def _is_trusted(status: os.stat_result, path: Path) -> bool:
    """Return whether a file belongs to this user, to root, or to the owner of this very code."""
    if status.st_uid in (os.geteuid(), 0, os.stat(__file__).st_uid):
        return True
    # in a single-user container, root's files belong to "nobody" and are read-only
    return status.st_uid == _NOBODY and bool(os.statvfs(path).f_flag & os.ST_RDONLY)


def is_sound(path: Path) -> bool:
    """Return whether a library is unchanged since its build, and writable by no other user."""
    try:
        status = path.lstat()
        safe = (
            stat.S_ISREG(status.st_mode)
            and not status.st_mode & 0o022
            and _is_trusted(status, path)
        )
        return safe and check_seal(path)
    except (OSError, ValueError):
        return False


def make_folder(folder: Path) -> None:
    """Make a folder and its parents, writable by this user only, whatever the umask."""
    for path in (*reversed(folder.parents), folder):
        path.mkdir(mode=0o700, exist_ok=True)


def is_first_rank() -> bool:
    """Return whether this process is MPI rank 0, or runs without an MPI launcher."""
    names = ("PMI_RANK", "PMIX_RANK", "OMPI_COMM_WORLD_RANK", "SLURM_PROCID")
    return all(os.environ.get(name, "0") == "0" for name in names)


def installed_version(distribution: str) -> str | None:
    """Version of a distribution, None if it is not installed."""
    try:
        found = importlib.metadata.distribution(distribution)
    except importlib.metadata.PackageNotFoundError:
        return None
    # `found.version` parses the whole description of the package, at every start of LAMMPS
    line = re.search(r"^Version: (\S+)$", found.read_text("METADATA") or "", re.MULTILINE)
    return line[1] if line else found.version


def n_threads() -> int:
    """Number of threads for compiled code: torch's if it is loaded, else OpenMP's default."""
    if "torch" in sys.modules:
        return int(sys.modules["torch"].get_num_threads())
    given = os.environ.get("OMP_NUM_THREADS", "").split(",")[0]
    return int(given) if given.isdecimal() and int(given) else n_cores()


def find_compiler() -> list[str] | None:
    """``$CXX``, which may have arguments (ccache g++), or g++; None if there is none."""
    program, *arguments = shlex.split(os.environ.get("CXX", "")) or ["g++"]
    executable = shutil.which(program)
    return None if executable is None else [executable, *arguments]


def need_compiler(what: str) -> list[str]:
    """The command of the C++ compiler; raises `QuorumError` about `what` if there is none."""
    if compiler := find_compiler():
        return compiler
    given = os.environ.get("CXX") or "g++"
    raise QuorumError(f"{what}: no C++ compiler ({given}); apt install g++, or set CXX")


def compile_once(
    what: str,
    target: Path,
    is_built: Callable[[], bool],
    commands: Callable[[Path], list[list[str]]],
    force: bool = False,
) -> None:
    """Compile libraries into the folder `target`, unless `is_built()` and not `force`.

    `commands(folder)` gives the compiler calls that put the libraries into a folder. One process
    compiles while the others wait; on a file system without locks each compiles. Raises
    `QuorumError` if the folder cannot be written, or the compiler fails.
    """
    if is_built() and not force:
        return
    cache = target.parent
    with writing(cache, "set XDG_CACHE_HOME to another folder"):
        make_folder(cache)
        _check_folder(cache)
        with open(target.with_suffix(".lock"), "w") as lock:
            with suppress(OSError):
                fcntl.flock(lock, fcntl.LOCK_EX)
            if is_built() and not force:
                return
            prefix = f"{target.name}-building-"
            with tempfile.TemporaryDirectory(prefix=prefix, dir=cache) as scratch:
                _compile_all(what, commands(Path(scratch)), cache)
                make_folder(target)
                for path in Path(scratch).iterdir():
                    seal(path)
                    path.chmod(0o755)
                    path.replace(target / path.name)  # atomic: readers get the old or the new file


class CompilerError(QuorumError):
    """The compiler has refused a source file."""


def _compile_all(what: str, commands: list[list[str]], cache: Path) -> None:
    """Run the calls that compile sources side by side, then those that link object files."""
    from concurrent.futures import ThreadPoolExecutor

    links = [x for x in commands if any(str(word).endswith(".o") for word in x[:-1])]
    with ThreadPoolExecutor(n_cores()) as pool:
        for calls in ([x for x in commands if x not in links], links):
            list(pool.map(lambda call: _compile(what, call, cache), calls))


def _compile(what: str, command: list[str], cache: Path) -> None:
    process = subprocess.run(command, cwd=source_folder(), capture_output=True, text=True)
    if process.returncode != 0:
        log = cache / f"{what.lower().replace(' ', '-')}-build.log"
        log.write_text(" ".join(command) + "\n" + process.stderr)
        raise CompilerError(f"{what}: g++ (9 or later) failed; its messages are in {log}")


def open_library(
    what: str, name: str, sources: Sequence[str], made_of: Sequence[str], options: Sequence[str]
) -> ctypes.CDLL:
    """A library of C functions: from the package, from the cache, or compiled now.

    `made_of` are patterns of all files that it depends on. Raises QuorumError if it cannot be
    compiled, and OSError if it cannot be loaded.
    """
    import ctypes

    file = f"libquorum_{name}.so"
    with suppress(OSError):
        return ctypes.CDLL(str(_PACKAGE / file))
    if is_sound(shared := SHARED / folder_name(name, made_of) / file):
        return ctypes.CDLL(str(shared))
    folder = kept_folder(name, made_of)

    def commands(target: Path) -> list[list[str]]:
        return [compile_command(need_compiler(what), sources, options, target / file)]

    compile_once(what, folder, lambda: is_sound(folder / file), commands)
    return ctypes.CDLL(str(folder / file))


def open_order_library(compiled: Path | None = None) -> ctypes.CDLL:
    """Open the C++ library for PLUMED inputs. `compiled` is an object file to link it from."""
    sources = ORDER_SOURCES if compiled is None else (str(compiled),)
    return open_library("PLUMED inputs", "order", sources, _ORDER_MADE_OF, ORDER_OPTIONS)


def open_kernel_library(compiled: Path | None = None) -> ctypes.CDLL:
    """Open the kernel of the built-in potential. `compiled` is an object file to link it from."""
    sources = _KERNEL_SOURCES if compiled is None else (str(compiled),)
    return open_library(
        "kernel of the built-in potential", "kernel", sources, KERNEL_MADE_OF, _KERNEL_OPTIONS
    )


def open_tables_library() -> ctypes.CDLL:
    """Open the kernels for pair potentials, as tables and on a lattice."""
    what = "kernel for pair potentials"
    return open_library(what, "tables", TABLES_SOURCES, _TABLES_MADE_OF, ORDER_OPTIONS)


def kept_folder(name: str, made_of: Sequence[str], *versions: str) -> Path:
    """Cache folder of a library, by this platform, `versions` and the sources (glob `made_of`)."""
    return cache_folder() / folder_name(name, made_of, *versions)


def folder_name(name: str, made_of: Sequence[str], *versions: str) -> str:
    tied_to = sysconfig.get_platform(), *platform.libc_ver(), *versions
    digest = hashlib.sha256(" ".join(tied_to).encode())
    for source in sorted(path for pattern in made_of for path in source_folder().glob(pattern)):
        digest.update(source.name.encode() + b"\0" + source.read_bytes())
    return f"{name}-{digest.hexdigest()[:24]}"


def share(files: Sequence[Path]) -> None:
    """Copy libraries from their folders of the cache into the installation, for all its users."""
    with writing(SHARED, "run this as the owner of the installation, or leave out --shared"):
        for folder in (SHARED, *(SHARED / file.parent.name for file in files)):
            folder.mkdir(exist_ok=True)
            folder.chmod(0o755)  # whatever the umask
        for file in files:
            target = SHARED / file.parent.name / file.name
            if target != file:
                part = shutil.copyfile(file, target.with_suffix(".part"))
                part.chmod(0o755)
                part.replace(target)  # jobs may have loaded the former file


def compile_command(
    compiler: list[str], sources: Sequence[str], options: Sequence[str], target: Path
) -> list[str]:
    """The compiler call for a library, to be run in the folder of the sources."""
    call = [*compiler, "-std=c++17", "-fPIC", "-shared", "-I.", *options, *sources]
    query = [*compiler, "-print-file-name=libstdc++.a"]
    runtime = subprocess.run(query, capture_output=True, text=True).stdout.strip()
    if os.path.isabs(runtime):  # else the library needs the environment module of the compiler
        # hide the C++ runtime's symbols, which would clash with those of other libraries
        call += ["-static-libstdc++", "-static-libgcc", "-Wl,--exclude-libs,ALL"]
    return [*call, "-o", str(target)]
