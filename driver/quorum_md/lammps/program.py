"""Query a LAMMPS executable that is not pip's, and find the headers that match it."""

from __future__ import annotations

import os
import re
import shlex
import shutil
import subprocess
import sys
import tempfile
import zipfile
from dataclasses import dataclass
from pathlib import Path

from ..base import native
from ..base.files import writing
from ..errors import QuorumError

MONTHS = "Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec".split()
_OLDEST = (2024, 8, 29)  # the first release that was tried
_LAUNCHER = ("PMI_", "PMIX_", "OMPI_COMM_", "OMPI_MCA_ess", "SLURM_")  # variables of an MPI job


@dataclass(frozen=True)
class Program:
    """The facts in `lmp -help` on which a plugin depends."""

    path: Path
    date: str  # "22 Jul 2025"
    update: str  # "Update 5"; empty for the first release of a date
    sizes: str  # of integers, as in LAMMPS's option LAMMPS_SIZES
    cxx_standard: int
    has_open_mpi: bool  # else an MPI with the interface of MPICH

    @property
    def release(self) -> str:
        """Date and update, for messages."""
        return f"{self.date} {self.update}".strip()

    @property
    def day(self) -> tuple[int, int, int]:
        """Year, month and day of the release."""
        day, month, year = self.date.split()
        return int(year), MONTHS.index(month[:3]) + 1, int(day)

    @property
    def source_advice(self) -> str:
        """The advice that ends an error message: how to give the exact headers with --source."""
        if not re.fullmatch(r"(Update \d+)?", self.update):
            return "give the source tree that it was built from, with --source DIR"
        tag = f"{self.date.replace(' ', '')}_{self.update.replace(' ', '').lower()}"
        tag = f"stable_{tag}" if self.update else f"patch_{tag.rstrip('_')}"
        return f"give its source tree (LAMMPS's git tag {tag}) with --source DIR"


def alone() -> dict[str, str]:
    """Return the environment variables for a single-process LAMMPS, even inside an MPI job."""
    kept = {name: x for name, x in os.environ.items() if not name.startswith(_LAUNCHER)}
    return {"OMP_NUM_THREADS": "1", **kept}


def ask(path: Path) -> Program:
    """Parse `-help` of the LAMMPS at `path`; raise `QuorumError` if it cannot load the plugin."""
    cure = "give the program of LAMMPS with --lmp"
    try:
        done = subprocess.run(
            [path, "-help"], env=alone(), stdin=subprocess.DEVNULL, capture_output=True, timeout=120
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise QuorumError(f"{path}: cannot be run ({error}); {cure}") from error
    text = done.stdout.decode(errors="replace")
    date = rf"\d+ (?:{'|'.join(MONTHS)})\w* \d+"
    release = re.search(rf"Massively Parallel Simulator - ({date})(?: - (.*))?", text)
    if not release:
        said = done.stderr.decode(errors="replace").strip().rpartition("\n")[2] or "no message"
        raise QuorumError(f"{path} -help: names no release of LAMMPS ({said}); {cure}")
    standard = re.search(r"C\+\+ standard: (newer than )?C\+\+(\d+)", text)
    sizes = re.search(r"-DLAMMPS_(BIGBIG|SMALLSMALL)", text)
    program = Program(
        path,
        release[1],
        (release[2] or "").strip(),
        sizes[1] if sizes else "SMALLBIG",
        20 if standard and int(standard[2]) >= 20 else 17,
        bool(re.search(r"^MPI v.*Open MPI", text, re.M)),
    )
    if program.day < _OLDEST:
        raise QuorumError(f"{path}: is LAMMPS {program.release}; take 29 Aug 2024 or a later one")
    if "MPI STUBS" in text:
        raise QuorumError(f"{path}: was built without MPI; take a LAMMPS with BUILD_MPI=on")
    if not re.search(r"\bPLUGIN\b", text.partition("Installed packages")[2]):
        raise QuorumError(f"{path}: cannot load plugins; take a LAMMPS with PKG_PLUGIN=on")
    return program


def mpi_headers(program: Program) -> Path:
    """Find the folder of the mpi.h that matches a program: beside it, or through `mpicxx`.

    Raises `QuorumError` if no header is of the program's kind of MPI (Open MPI or MPICH).
    """
    folders = [program.path.resolve().parents[1] / "include"]
    if wrapper := shutil.which("mpicxx"):
        shown = subprocess.run([wrapper, "-show"], capture_output=True, text=True).stdout
        folders += [Path(word[2:]) for word in shlex.split(shown) if word.startswith("-I")]
    for folder in folders:
        header = folder / "mpi.h"
        if header.is_file() and (b"OPEN_MPI" in header.read_bytes()) == program.has_open_mpi:
            return folder
    kind = "Open MPI" if program.has_open_mpi else "MPICH or its relatives"
    raise QuorumError(
        f"LAMMPS plugin: no mpi.h of {kind}, which {program.path} uses; put the mpicxx of that MPI "
        "first on PATH (module load)"
    )


def given_headers(program: Program, source: Path) -> Path:
    """Find the headers in a source tree; raise `QuorumError` unless they match the program."""
    folders = (source / "src", source, source / "include" / "lammps")
    folder = next(filter(_has_headers, folders), None)
    if folder is None:
        raise QuorumError(f"--source: {source} has no src/pair.h; {program.source_advice}")
    if (release := _release_of(folder)) not in (None, program.release):
        raise QuorumError(
            f"--source: {source} is LAMMPS {release}, but {program.path} is {program.release}; "
            "give the tree of that program, or the program of this tree with --lmp"
        )
    return folder.resolve()


def own_headers(program: Program) -> Path | None:
    """Find the headers installed with a program, or those of its build tree; None if neither."""
    above = program.path.resolve().parents[1]
    if _has_headers(above / "include" / "lammps"):
        return above / "include" / "lammps"
    tree = above / "src"
    return tree if _has_headers(tree) and _release_of(tree) == program.release else None


def _has_headers(folder: Path) -> bool:
    """Return whether a folder has LAMMPS's headers lammps.h and pair.h."""
    return all((folder / name).is_file() for name in ("lammps.h", "pair.h"))


def _release_of(headers: Path) -> str | None:
    """Read the LAMMPS release, such as "22 Jul 2025 Update 5", from version.h in `headers`.

    Returns None if that file is missing, as it is among installed headers.
    """
    if not (headers / "version.h").is_file():
        return None
    text = (headers / "version.h").read_text(errors="replace")
    return " ".join(re.findall(r'^#define LAMMPS_(?:VERSION|UPDATE) "(.*)"', text, re.M)).strip()


def wheel_folder(program: Program) -> Path:
    """Return the cache folder of `fetch_headers`; raise `QuorumError` if no wheel fits."""
    if not re.fullmatch(r"(Update \d+)?", program.update):
        raise QuorumError(
            f"{program.path}: LAMMPS {program.release} has no headers; {program.source_advice}"
        )
    return native.cache_folder() / f"headers-{program.release.replace(' ', '-')}"


def fetch_headers(program: Program) -> str:
    """Extract the headers from pip's wheel of the program's release; return its version.

    The wheel is that of the same update, or else the newest of the release. It is not installed.
    """
    target = wheel_folder(program)
    if (target / "wheel.txt").is_file():
        return (target / "wheel.txt").read_text()
    day, update = ".".join(map(str, program.day)), program.update.removeprefix("Update ") or "0"
    with writing(target.parent, "set XDG_CACHE_HOME to another folder"):
        native.make_folder(target.parent)
        with tempfile.TemporaryDirectory(dir=target.parent) as scratch:
            pip = [sys.executable, "-m", "pip", "download", "--no-deps", "--only-binary", ":all:"]
            for wish in (f"lammps=={day}.{update}.*", f"lammps=={day}.*"):
                done = subprocess.run([*pip, "-d", scratch, wish], capture_output=True, text=True)
                if done.returncode == 0:
                    break
            else:
                said = done.stderr.strip().rpartition("\n")[2]
                raise QuorumError(
                    f"{program.path}: has no headers, and pip gets none ({said}); "
                    f"{program.source_advice}"
                )
            (wheel,) = Path(scratch).glob("*.whl")
            with zipfile.ZipFile(wheel) as archive:
                names = [x for x in archive.namelist() if x.startswith("lammps/include/lammps/")]
                archive.extractall(scratch, names)
            headers, version = Path(scratch, "lammps/include/lammps"), wheel.name.split("-")[1]
            if not _has_headers(headers):
                raise QuorumError(f"{wheel.name}: has no headers; {program.source_advice}")
            (headers / "wheel.txt").write_text(version)
            shutil.rmtree(target, ignore_errors=True)
            headers.replace(target)
    return version
