"""Build and installation of the LAMMPS plugin.

The plugin depends on the versions of LAMMPS, torch and metatomic. So it is compiled where it runs,
and cached under a hash of these versions and the sources. LAMMPS loads ``quorumplugin.so`` at every
start; it uses neither torch nor LAMMPS's classes. The other libraries are opened when a style is
used.

LAMMPS calls `plugin_folder` at every start (entry point ``lammps.plugins``), so this module imports
the standard library only.
"""

from __future__ import annotations

import importlib.metadata
import importlib.util
import os
import re
import shlex
import sys
import sysconfig
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from .. import native
from ..errors import QuorumError
from ..native import installed_version

PLUGIN = "quorumplugin.so"
PAIR_PART = "libquorum_pair.so"
TORCH_PART = "libquorum_torch.so"
ORDER_PART = "order.o"  # linked into the pair library, and into the library that Python opens
NEEDED = ("lammps", "torch", "metatomic-torch", "metatensor-torch", "metatensor-core")
DATA = Path(__file__).resolve().parents[1] / "data"  # models that come with the package
MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split()


def lammps_date(version: str) -> str:
    """The date that LAMMPS gives itself, "22 Jul 2025", from a wheel's version 2025.7.22.4.0."""
    year, month, day = (int(x) for x in version.split(".")[:3])
    return f"{day} {MONTHS[month - 1]} {year}"


def package_folder(name: str) -> Path:
    """Folder of a package, found without importing it."""
    spec = importlib.util.find_spec(name)
    if spec is None or not spec.submodule_search_locations:
        raise QuorumError(f"{name} is not installed; pip install 'quorum-md[lammps]'")
    return Path(list(spec.submodule_search_locations)[0])


def build_folder() -> Path:
    """Cache folder of the plugin for the installed versions, built or not."""
    versions = [f"{name} {installed_version(name)}" for name in NEEDED]
    # run paths into the environment are part of the libraries
    places = sys.implementation.cache_tag, sysconfig.get_path("purelib"), DATA
    return native.kept_folder("lammps", ["**/*.*"], *versions, *map(str, places))


def is_built() -> bool:
    """Return whether the plugin is built for the installed versions."""
    folder = build_folder()
    return all(native.is_sound(folder / x) for x in (PLUGIN, ORDER_PART, PAIR_PART, TORCH_PART))


def has_former_plugin() -> bool:
    """Return whether the cache holds a plugin of this installation, found by its data path."""
    kept = native.cache_folder().glob(f"lammps-*/{PAIR_PART}")
    return any(f"{DATA}/".encode() in path.read_bytes() for path in kept)


def use_shipped_potentials() -> None:
    """Let LAMMPS find the potentials in its wheel by name, unless LAMMPS_POTENTIALS says where."""
    folder = package_folder("lammps") / "share" / "lammps" / "potentials"
    if folder.is_dir():
        os.environ.setdefault("LAMMPS_POTENTIALS", str(folder))


def plugin_folder() -> str:
    """Entry point ``lammps.plugins``: the folder LAMMPS searches, empty if nothing is built.

    Never raises: an error here would break LAMMPS for everybody who has this package installed.
    """
    with suppress(Exception):
        use_shipped_potentials()
    with suppress(Exception):
        try:
            folder = build_folder()
            if is_built():
                return str(folder)
            if folder.exists():
                raise QuorumError(f"{folder}: is damaged; run `quorum lammps build`")
            if has_former_plugin():
                reason = "quorum-md, LAMMPS or torch was updated since it was built"
                raise QuorumError(f"{reason}; run `quorum lammps build`")
        except QuorumError as error:  # one of the two above, or an unsafe cache folder
            if native.is_first_rank():
                print(f"quorum-md: pair_style quorum is left out: {error}", file=sys.stderr)  # noqa: T201
    return ""


def loads_by_itself() -> bool:
    """Return whether the entry point is installed through which LAMMPS finds the plugin."""
    points = importlib.metadata.entry_points(group="lammps.plugins")
    return any(point.value.startswith("quorum_md.") for point in points)


@dataclass(frozen=True)
class Toolchain:
    """The compiler, headers and versions that a build needs."""

    compiler: tuple[str, ...]
    lammps_date: str
    lammps_includes: tuple[Path, ...]
    torch_folders: tuple[Path, ...]  # with headers and libraries below them
    lammps_update: str = ""  # "Update 4"
    lammps_sizes: str = "SMALLBIG"  # of integers, as in LAMMPS's option LAMMPS_SIZES


def find_mpi_header() -> Path | None:
    """Folder of MPICH's mpi.h, whose binary interface the LAMMPS wheel has; None if missing."""
    files = importlib.metadata.files("mpich") if installed_version("mpich") else ()
    headers = [Path(str(file.locate())).resolve() for file in files or () if file.name == "mpi.h"]
    for header in (*headers, Path(sys.prefix, "include", "mpi.h")):
        if header.is_file() and "MPICH" in header.read_text(errors="replace"):
            return header.parent
    return None


def update_and_sizes(folder: Path) -> tuple[str, str]:
    """The update ("Update 4") and the integer sizes ("SMALLBIG") of a LAMMPS package."""
    # the plugin reads the update from the same text, that of `lmp -help`
    library = (folder / "liblammps.so").read_bytes()
    release = re.search(rb"Massively Parallel Simulator - ([^\n]*)", library)
    update = release[1].decode().partition(" - ")[2] if release else ""
    options = (folder / "pkgconfig" / "liblammps.pc").read_text()
    return update, "BIGBIG" if "-DLAMMPS_BIGBIG" in options else "SMALLBIG"


def toolchain() -> Toolchain:
    """Find the tools for a build; raises `QuorumError`, with the cure, if one is missing."""
    for name in NEEDED:
        if installed_version(name) is None:
            cure = "pip install 'quorum-md[lammps]'"
            raise QuorumError(f"LAMMPS plugin: {name} is not installed; run `{cure}`")
    compiler = native.need_compiler("LAMMPS plugin")
    mpi = find_mpi_header()
    if mpi is None:
        raise QuorumError("LAMMPS plugin: no mpi.h of MPICH; run `pip install mpich`")
    minor = ".".join(str(installed_version("torch")).split(".")[:2])
    folders = (
        package_folder("torch"),
        package_folder("metatomic") / "torch" / f"torch-{minor}",
        package_folder("metatensor_torch") / f"torch-{minor}",
        package_folder("metatensor"),
    )
    lammps = package_folder("lammps")
    headers = lammps / "include" / "lammps"
    for folder in (headers, *(part / "include" for part in folders)):
        if not folder.is_dir():
            raise QuorumError(
                f"LAMMPS plugin: {folder} is missing; upgrade {', '.join(NEEDED)}, or build with "
                "CMake for a LAMMPS of your own"
            )
    date = lammps_date(str(installed_version("lammps")))
    return Toolchain(tuple(compiler), date, (headers, mpi), folders, *update_and_sizes(lammps))


def commands(tools: Toolchain, folder: Path) -> list[list[str]]:
    """Compiler calls, to be run in the folder of the sources, that put the libraries in folder."""

    def unit(name: str, *options: str) -> list[str]:
        common = [*tools.compiler, "-std=c++17", "-fPIC", "-I.", *options]
        return [*common, "-c", f"{name}.cpp", "-o", f"{folder}/{name}.o"]

    def library(name: str, *parts: str) -> list[str]:
        objects = (f"{folder}/{part}" for part in parts)
        return [*tools.compiler, "-shared", *objects, "-o", f"{folder}/{name}"]

    lammps = [f"-DLAMMPS_{tools.lammps_sizes}", *(f"-I{path}" for path in tools.lammps_includes)]
    places = [f'-DQUORUM_DATA_FOLDER="{DATA}"', f'-DQUORUM_PYTHON="{sys.executable}"']
    torch = [f"-I{path}/include" for path in tools.torch_folders]
    torch.append(f"-I{tools.torch_folders[0]}/include/torch/csrc/api/include")
    # try few of torch's headers first, and all of them if this version of metatomic needs more
    narrow = unit("torch", "-O1", "-DAT_PER_OPERATOR_HEADERS", "-Inarrow", *torch)
    narrow_or_full = f"{shlex.join(narrow)} || {shlex.join(unit('torch', '-O1', *torch))}"
    return [
        # neither liblammps nor libmpi is linked: the process that loads the plugin has them
        [
            *(*tools.compiler, "-std=c++17", "-O2", "-fPIC", "-shared", "plugin.cpp", "-ldl"),
            *(f'-DQUORUM_LAMMPS_VERSION="{tools.lammps_date}"', *lammps),
            *(f'-DQUORUM_LAMMPS_UPDATE="{tools.lammps_update}"', "-o", str(folder / PLUGIN)),
        ],
        unit("order", *native.ORDER_OPTIONS),
        unit("pair", "-O2", *places, *lammps),
        unit("density", "-O2", "-pthread"),
        ["/bin/sh", "-c", narrow_or_full],
        [*library(PAIR_PART, "pair.o", "order.o"), "-ldl"],
        [
            *library(TORCH_PART, "torch.o", "density.o"),
            "-pthread",
            *(f"-L{path}/lib" for path in tools.torch_folders),
            # metatomic's own run path names a folder that does not exist. Old dtags (RPATH) make
            # our run path apply to indirect dependencies too.
            "-Wl,--disable-new-dtags,--no-as-needed",
            *("-lmetatomic_torch", "-lmetatensor_torch", "-lmetatensor"),
            *("-ltorch", "-ltorch_cpu", "-lc10"),
            *(f"-Wl,-rpath,{path}/lib" for path in tools.torch_folders),
        ],
    ]


def build(force: bool = False, say: Callable[[str], None] = lambda _: None) -> Path:
    """Build the plugin if there is none for the present versions; returns its folder.

    Takes a minute. Raises `QuorumError` if something is missing, or the compiler fails.
    """
    target = build_folder()
    if not is_built() or force:
        tools = toolchain()
        release = f"{tools.lammps_date} {tools.lammps_update}".strip()
        torch = installed_version("torch")
        say(f"building for LAMMPS {release} and torch {torch}: one to three minutes")
        native.compile_once("LAMMPS plugin", target, is_built, lambda x: commands(tools, x), force)
    # link this library now too: jobs may read PLUMED inputs on machines without a compiler
    native.open_order_library(target / ORDER_PART)
    return target
