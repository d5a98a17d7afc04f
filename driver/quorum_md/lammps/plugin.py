"""Build and installation of the LAMMPS plugin.

The plugin depends on LAMMPS (pip's, or else the `lmp` on PATH), torch and metatomic. So it is
compiled where it runs, and cached under a hash of these and the sources.
LAMMPS loads ``quorumplugin.so`` at every start; that library uses neither torch nor LAMMPS's
classes. The other libraries are opened when a style is used.

Pip's LAMMPS calls `plugin_folder` at every start (entry point ``lammps.plugins``), so this module
imports the standard library only.
"""

from __future__ import annotations

import hashlib
import importlib.metadata
import importlib.util
import os
import re
import shlex
import shutil
import sys
import sysconfig
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ..base import native, plumed
from ..base.native import installed_version
from ..base.programs import how_to_install_lammps, search_path
from ..errors import QuorumError
from . import program as lammps_program

PLUGIN = "quorumplugin.so"
PAIR_PART = "libquorum_pair.so"
TORCH_PART = "libquorum_torch.so"
ORDER_PART = "order.o"  # linked into the pair library, and into the library that Python opens
NEEDED = ("lammps", "torch", "metatomic-torch", "metatensor-torch", "metatensor-core")
DATA = Path(__file__).resolve().parents[1] / "data"  # models that come with the package
MONTHS = lammps_program.MONTHS
_PORTABLE = (ORDER_PART, PAIR_PART, TORCH_PART)  # these contain no path of the package
_PARTS = (PLUGIN, *_PORTABLE)
_PATH = "LAMMPS_PLUGIN_PATH"
IN_COMMAND = "QUORUM_IN_COMMAND"  # set by `quorum`, which reports a plugin only where it needs one


def lammps_date(version: str) -> str:
    """Convert a wheel's version, 2025.7.22.4.0, to LAMMPS's release date, "22 Jul 2025"."""
    year, month, day = (int(x) for x in version.split(".")[:3])
    return f"{day} {MONTHS[month - 1]} {year}"


def package_folder(name: str) -> Path:
    """Find the folder of a Python package without importing it; `QuorumError` if it is missing."""
    spec = importlib.util.find_spec(name)
    if spec is None or not spec.submodule_search_locations:
        cure = how_to_install_lammps() if name == "lammps" else "run `pip install quorum-md`"
        raise QuorumError(f"{name} is not installed; {cure}")
    return Path(list(spec.submodule_search_locations)[0])


def _torch_folder() -> Path:
    """Return the folder with torch's include/ and lib/: the package, or conda's environment."""
    package = package_folder("torch")
    library = package / "lib" / "libtorch_cpu.so"
    return package if (package / "include" / "ATen").is_dir() else library.resolve().parents[1]


def has_wheel() -> bool:
    """Return whether pip's LAMMPS is installed: conda's module has no program and no headers."""
    with suppress(QuorumError):
        return bool(installed_version("lammps")) and (package_folder("lammps") / "lmp").is_file()
    return False


def own_program(lmp: str | Path | None = None) -> Path | None:
    """Find the LAMMPS executable, unless pip's LAMMPS is to be used.

    Args:
        lmp: Name or path of the executable; by default pip's LAMMPS, or else `lmp` on PATH.

    Returns:
        The absolute path, or None if pip's LAMMPS is used or no LAMMPS is found.
    """
    if lmp is None and has_wheel():
        return None
    found = shutil.which(lmp or "lmp", path=search_path())
    if lmp is not None and found is None:
        raise QuorumError(f"--lmp: {lmp} is no program; give the path of LAMMPS's executable")
    return Path(found).absolute() if found else None


def _folder_name(lmp: str | Path | None) -> str:
    """Return the name of the plugin's build folder, lammps-HASH-HASH; `lmp` is as in `build`.

    The first hash covers the sources, the versions of LAMMPS and the libraries, and the Python
    environment. The second covers the path of this package.
    """
    versions = [f"{name} {installed_version(name)}" for name in NEEDED]
    if program := own_program(lmp):  # to ask for its release would take a start of MPI
        status = program.stat()
        versions[0] = f"{program.resolve()} {status.st_size} {int(status.st_mtime)}"
    # run paths into the environment are part of the libraries
    versions += [sys.implementation.cache_tag, sysconfig.get_path("purelib")]
    places = hashlib.sha256(os.fsencode(DATA)).hexdigest()[:8]
    return f"{native.folder_name('lammps', ['**/*.*'], *versions)}-{places}"


def build_folder(lmp: str | Path | None = None) -> Path:
    """Return the plugin's folder for the installed versions, built or not; `lmp` as in `build`."""
    name = _folder_name(lmp)
    return (native.SHARED if _is_whole(native.SHARED / name) else native.cache_folder()) / name


def _is_whole(folder: Path) -> bool:
    """Return whether a build folder has all files of the plugin, each intact and safe to load."""
    return all(native.is_sound(folder / name) for name in _PARTS)


def usable_folder(lmp: str | Path | None = None) -> Path | None:
    """Return the folder of the built plugin, or else of one in LAMMPS_PLUGIN_PATH, or None.

    `lmp` is as in `build`. If it is given, LAMMPS_PLUGIN_PATH is not searched.
    """
    searched = os.environ.get(_PATH, "") if lmp is None else ""  # it may be of any LAMMPS
    given = [Path(name) for name in searched.split(os.pathsep) if name]
    own = next((folder.absolute() for folder in given if (folder / PLUGIN).is_file()), None)
    try:
        folder = build_folder(lmp)
    except QuorumError:  # an unsafe cache
        if own is None:
            raise
        return own
    return folder if _is_whole(folder) else own


def is_built() -> bool:
    """Return whether there is a plugin: for the installed versions, or in LAMMPS_PLUGIN_PATH."""
    return usable_folder() is not None


def export_plugin_path() -> None:
    """Add the folder of the plugin to LAMMPS_PLUGIN_PATH.

    Only pip's LAMMPS asks for the folder by itself, and only at its import, which may precede the
    build. All folders are made absolute, because jobs run in folders of their own.
    """
    given = [os.path.abspath(x) for x in os.environ.get(_PATH, "").split(os.pathsep) if x]
    if has_wheel():
        folder = ""
        if not any(Path(x, PLUGIN).is_file() for x in given):
            with suppress(QuorumError):  # an unsafe cache, which the import has reported
                folder = str(usable_folder() or "")
    else:
        folder = plugin_folder()
    if folder and folder not in given:
        given.insert(0, folder)
    if given:
        os.environ[_PATH] = os.pathsep.join(given)


def has_former_plugin() -> bool:
    """Return whether the cache has a plugin that this installation built, for any versions.

    Such a library is recognised by the path of this package's data folder, which is compiled in.
    """
    kept = native.cache_folder().glob("lammps-*/*.so")
    marks = os.fsencode(f"{DATA}/"), os.fsencode(f"{DATA}\0")
    for path in kept:
        with suppress(FileNotFoundError):  # of a build that another process has just finished
            content = path.read_bytes()
            if any(mark in content for mark in marks):
                return True
    return False


def describe_outdated() -> str:
    """Return why a plugin that was once built cannot be used; "" if one can, or none was built."""
    if is_built():
        return ""
    if (folder := build_folder()).exists():
        return f"{folder}: is damaged"
    if has_former_plugin():
        return "quorum-md, LAMMPS or torch was updated since it was built"
    return ""


def is_only_rank() -> bool:
    """Return whether this process is the only MPI rank, so that compiling delays no others."""
    mpi = sys.modules.get("mpi4py.MPI")
    if mpi and mpi.Is_initialized() and not mpi.Is_finalized():
        return bool(mpi.COMM_WORLD.size == 1)
    return all(os.environ.get(name, "1") == "1" for name in ("PMI_SIZE", "OMPI_COMM_WORLD_SIZE"))


def renew() -> None:
    """Rebuild an outdated plugin, if this is the only MPI rank and a compiler is available.

    Of several processes that do so at once, one compiles while the others wait.
    """
    if is_only_rank() and native.find_compiler() and (reason := describe_outdated()):
        news = f"building pair_style quorum again, in one to three minutes: {reason}"
        print(news, file=sys.stderr)  # noqa: T201
        build()


def use_shipped_potentials() -> None:
    """Let LAMMPS find the potentials in its wheel by name, unless LAMMPS_POTENTIALS says where."""
    folder = package_folder("lammps") / "share" / "lammps" / "potentials"
    if folder.is_dir():
        os.environ.setdefault("LAMMPS_POTENTIALS", str(folder))


def _load_libraries() -> None:
    """Give pip's LAMMPS the libraries that the loader misses: MPI, and a newer C++ runtime.

    In the `lmp` launcher script, the runtime is added to LD_PRELOAD for the program that it starts,
    if PLUMED or torch needs that. In any other process, the libraries are loaded directly.
    """
    if Path(sys.argv[0]).name == "lmp":  # the script that starts the program
        libraries = [plumed.named_kernel()]
        with suppress(QuorumError):
            libraries.append(str(_torch_folder() / "lib" / "libtorch_cpu.so"))
        if runtime := next(filter(None, map(plumed.needed_runtime, libraries)), None):
            os.environ["LD_PRELOAD"] = f"{os.environ.get('LD_PRELOAD', '')} {runtime}".strip()
        return
    import ctypes

    plumed.load_runtime()
    # the wheel has added MPICH's folder to LD_LIBRARY_PATH, which this process reads no more
    *earlier, added = (Path(x, "libmpi.so.12") for x in os.environ["LD_LIBRARY_PATH"].split(":"))
    if has_wheel() and "mpi4py.MPI" not in sys.modules and not any(map(Path.exists, earlier)):
        ctypes.CDLL(str(added))


def plugin_folder() -> str:
    """Return the plugin's folder, or "" if it is not built (entry point ``lammps.plugins``).

    Never raises: an error here would break LAMMPS for everybody who has this package installed.
    """
    for prepare in (use_shipped_potentials, _load_libraries):
        with suppress(Exception):
            prepare()
    with suppress(Exception):
        try:
            folder = build_folder()
            if _is_whole(folder):
                return str(folder)
            if IN_COMMAND not in os.environ and (reason := describe_outdated()):
                raise QuorumError(f"{reason}; run `quorum lammps build`")
        except QuorumError as error:  # an outdated plugin, or an unsafe cache folder
            if IN_COMMAND not in os.environ and native.is_first_rank():
                print(f"quorum-md: pair_style quorum is left out: {error}", file=sys.stderr)  # noqa: T201
    return ""


def loads_by_itself() -> bool:
    """Return whether LAMMPS finds the plugin through the entry point, as only pip's does."""
    points = importlib.metadata.entry_points(group="lammps.plugins")
    return has_wheel() and any(point.value.startswith("quorum_md.") for point in points)


@dataclass(frozen=True)
class Toolchain:
    """The compiler, headers and versions that a build needs."""

    compiler: tuple[str, ...]
    lammps_date: str
    lammps_includes: tuple[Path, ...]
    torch_folders: tuple[Path, ...]  # with headers and libraries below them
    lammps_update: str = ""  # "Update 4"
    lammps_sizes: str = "SMALLBIG"  # of integers, as in LAMMPS's option LAMMPS_SIZES
    cxx_standard: int = 17  # with 20, LAMMPS's functions have other names


def find_mpi_header() -> Path | None:
    """Find the folder of MPICH's mpi.h, whose ABI the LAMMPS wheel uses; None if missing."""
    files = importlib.metadata.files("mpich") if installed_version("mpich") else ()
    headers = [Path(str(file.locate())).resolve() for file in files or () if file.name == "mpi.h"]
    for header in (*headers, Path(sys.prefix, "include", "mpi.h")):
        if header.is_file() and "MPICH" in header.read_text(errors="replace"):
            return header.parent
    return None


def update_and_sizes(folder: Path) -> tuple[str, str]:
    """Read the update ("Update 4") and integer sizes ("SMALLBIG") of the wheel in `folder`."""
    # the plugin reads the update from the same text, that of `lmp -help`
    library = (folder / "liblammps.so").read_bytes()
    release = re.search(rb"Massively Parallel Simulator - ([^\n]*)", library)
    update = release[1].decode().partition(" - ")[2] if release else ""
    options = (folder / "pkgconfig" / "liblammps.pc").read_text()
    return update, "BIGBIG" if "-DLAMMPS_BIGBIG" in options else "SMALLBIG"


def toolchain(lmp: str | Path | None = None, source: str | Path | None = None) -> Toolchain:
    """Find the compiler and headers for a build; raise `QuorumError` if any is missing.

    `lmp` and `source` are as in `build`, which also fetches the headers that a LAMMPS lacks.
    """
    path = own_program(lmp)
    if path is None and not has_wheel():
        cure = f"{how_to_install_lammps()}, or give its program with --lmp"
        raise QuorumError(f"LAMMPS plugin: lammps is not installed; {cure}")
    for name in NEEDED[1:]:
        if installed_version(name) is None:
            cure = "pip install quorum-md"
            raise QuorumError(f"LAMMPS plugin: {name} is not installed; run `{cure}`")
    compiler = tuple(native.need_compiler("LAMMPS plugin"))
    minor = ".".join(str(installed_version("torch")).split(".")[:2])
    folders = (
        _torch_folder(),
        package_folder("metatomic") / "torch" / f"torch-{minor}",
        package_folder("metatensor_torch") / f"torch-{minor}",
        package_folder("metatensor"),
    )
    for folder in (part / "include" for part in folders):
        if not folder.is_dir():
            raise QuorumError(
                f"LAMMPS plugin: {folder} is missing; upgrade {', '.join(NEEDED[1:])}"
            )
    if path is None:
        wheel = package_folder("lammps")
        date = lammps_date(str(installed_version("lammps")))
        program = lammps_program.Program(wheel / "lmp", date, *update_and_sizes(wheel), 17, False)
        headers, mpi = wheel / "include" / "lammps", find_mpi_header()
        if mpi is None:
            is_conda = "conda install" in how_to_install_lammps()
            cure = "conda install -c conda-forge mpich" if is_conda else "pip install mpich"
            raise QuorumError(f"LAMMPS plugin: no mpi.h of MPICH; run `{cure}`")
    else:
        program = lammps_program.ask(path)
        mpi = lammps_program.mpi_headers(program)
    if source is not None:
        headers = lammps_program.given_headers(program, Path(source))
    elif path is not None:
        headers = lammps_program.own_headers(program) or lammps_program.wheel_folder(program)
    facts = program.update, program.sizes, program.cxx_standard
    return Toolchain(compiler, program.date, (headers, mpi), folders, *facts)


def commands(tools: Toolchain, folder: Path) -> list[list[str]]:
    """Return the compiler calls that build the libraries in `folder`; run them in the sources."""

    def unit(name: str, *options: str) -> list[str]:
        """Return the call that compiles NAME.cpp to an object file, with further `options`."""
        common = [*tools.compiler, "-std=c++17", "-fPIC", "-I.", *options]
        return [*common, "-c", f"{name}.cpp", "-o", f"{folder}/{name}.o"]

    def library(name: str, *parts: str) -> list[str]:
        """Return the call that links the object files `parts` into the shared library `name`."""
        objects = (f"{folder}/{part}" for part in parts)
        return [*tools.compiler, "-shared", *objects, "-o", f"{folder}/{name}"]

    lammps = [f"-DLAMMPS_{tools.lammps_sizes}", *(f"-I{path}" for path in tools.lammps_includes)]
    lammps += [f"-std=c++{tools.cxx_standard}", "-DOMPI_SKIP_MPICXX", "-DMPICH_SKIP_MPICXX"]
    places = [f'-DQUORUM_DATA_FOLDER="{DATA}"', f'-DQUORUM_PYTHON="{sys.executable}"']
    torch = [f"-I{path}/include" for path in tools.torch_folders]
    torch.append(f"-I{tools.torch_folders[0]}/include/torch/csrc/api/include")
    if [int(x) for x in re.findall(r"\d+", installed_version("torch") or "")[:2]] >= [2, 14]:
        torch.append("-std=c++20")
    # try few of torch's headers first, and all of them if this version of metatomic needs more
    narrow = unit("torch", "-O1", "-DAT_PER_OPERATOR_HEADERS", "-Inarrow", *torch)
    narrow_or_full = f"{shlex.join(narrow)} || {shlex.join(unit('torch', '-O1', *torch))}"
    return [
        # neither liblammps nor libmpi is linked: the process that loads the plugin has them
        [
            *(*tools.compiler, "-O2", "-fPIC", "-shared", "plugin.cpp", "-ldl", *places),
            *(f'-DQUORUM_LAMMPS_VERSION="{tools.lammps_date}"', *lammps),
            *(f'-DQUORUM_LAMMPS_UPDATE="{tools.lammps_update}"', "-o", str(folder / PLUGIN)),
        ],
        ["/bin/sh", "-c", narrow_or_full],  # the longest first
        unit("order", *native.ORDER_OPTIONS),
        unit("pair", "-O2", *lammps),
        unit("density", "-O2", "-pthread"),
        [*library(PAIR_PART, "pair.o", "order.o"), "-ldl"],
        [
            *library(TORCH_PART, "torch.o", "density.o"),
            *("-pthread", "-ldl"),
            *(f"-L{path}/lib" for path in tools.torch_folders),
            # metatomic's own run path names a folder that does not exist. Old dtags (RPATH) make
            # our run path apply to indirect dependencies too.
            "-Wl,--disable-new-dtags,--no-as-needed",
            *("-lmetatomic_torch", "-lmetatensor_torch", "-lmetatensor"),
            *("-ltorch", "-ltorch_cpu", "-lc10"),
            *(f"-Wl,-rpath,{path}/lib" for path in tools.torch_folders),
        ],
    ]


def build(
    force: bool = False,
    say: Callable[[str], None] = lambda _: None,
    *,
    lmp: str | Path | None = None,
    source: str | Path | None = None,
    shared: bool = False,
) -> Path:
    """Build the plugin and the libraries for Python, as far as they are missing.

    This takes a minute or two. Returns the folder of the plugin.

    Args:
        force: Compile the plugin even if it is already built.
        say: Receives progress messages.
        lmp: The LAMMPS executable; by default pip's, or else `lmp` on PATH.
        source: Its source tree. By default the headers that came with the executable are used, or
            else those of pip's wheel of the same release, which is downloaded.
        shared: Copy everything into the installation, for all its users.

    Raises:
        QuorumError: A tool is missing, the compiler fails, or the plugin fails its test run.
    """
    if shared:
        native.share([])  # fails before the work
    target = build_folder(lmp)
    if force or source is not None or not _is_whole(target):
        if not shared and target.parent == native.SHARED:
            raise QuorumError(f"{target}: is built for all users; its owner can give --shared")
        target = native.cache_folder() / target.name
        _compile(target, force or source is not None, say, lmp, source)
    libraries = build_for_python(target)
    if shared:
        native.share([*(target / name for name in _PARTS), *libraries])
    return build_folder(lmp) if shared else target


def build_for_python(objects: Path | None = None) -> list[Path]:
    """Build the libraries that Python loads, for jobs on machines without a compiler.

    Args:
        objects: Folder of the plugin. Object files found there are linked, not compiled again.

    Returns:
        The paths of the libraries, except those shipped inside the package.
    """
    files = []
    openers = {ORDER_PART: native.open_order_library, "density.o": native.open_kernel_library}
    for name, open_library in openers.items():
        compiled = objects / name if objects and native.is_sound(objects / name) else None
        files.append(Path(open_library(compiled)._name))
    files.append(Path(native.open_tables_library()._name))
    return [file for file in files if file.parent.name != "quorum_md"]


def _compile(
    target: Path,
    force: bool,
    say: Callable[[str], None],
    lmp: str | Path | None,
    source: str | Path | None,
) -> None:
    """Compile the plugin into the folder `target`; the other arguments are as in `build`.

    Unless `force` is set, a cached build of the same sources and versions supplies the files that
    contain no paths. With a LAMMPS that is not pip's, a test run of 10 steps follows. If that
    fails, `target` is removed and `QuorumError` is raised.
    """
    tools, path = toolchain(lmp, source), own_program(lmp)
    program = path and lammps_program.ask(path)
    headers = tools.lammps_includes[0]
    release = f"{tools.lammps_date} {tools.lammps_update}".strip()
    torch = installed_version("torch")
    which = path or "of pip"
    say(f"building for LAMMPS {release} ({which}) and torch {torch}: one to three minutes")
    if program and headers.parent == target.parent:
        say("this LAMMPS has no headers, and --source gives none: pip fetches its release's wheel")
        version = lammps_program.fetch_headers(program)
        say(f"headers from the wheel lammps {version}, kept in {headers}")
    else:
        say(f"headers from {headers}")
    # another copy of the same sources differs only in the small library that has the paths
    twins = target.parent.glob(f"{target.name.rpartition('-')[0]}-{'?' * 8}")
    twin = None if force else next(filter(_is_whole, twins), None)

    def calls(folder: Path) -> list[list[str]]:
        """Return the commands that build in `folder`, copying from a twin build if there is one."""
        if twin is None:
            return commands(tools, folder)
        copy = ["cp", *(str(twin / name) for name in _PORTABLE), str(folder)]
        return [commands(tools, folder)[0], copy]

    try:
        native.compile_once("LAMMPS plugin", target, lambda: _is_whole(target), calls, force)
    except native.CompilerError as error:
        if source is not None:
            raise
        advice = program.source_advice if program else "give its source tree with --source DIR"
        raise QuorumError(f"{error}; if they concern a header of LAMMPS, {advice}") from error
    if program:
        build_for_python(target)
        from .trial import try_plugin  # needs numpy

        try:
            try_plugin(program.path, str(target))
        except QuorumError as error:
            shutil.rmtree(target)
            raise QuorumError(
                f"LAMMPS plugin: fails with the headers of {headers} ({error}); "
                f"{program.source_advice}"
            ) from error
        say("10 steps give the energies, forces and pressure of Python")
