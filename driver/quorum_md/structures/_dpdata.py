"""Data of DeePMD-kit, CP2K and ABACUS, which the optional package dpdata reads."""

from __future__ import annotations

import io
import re
from collections.abc import Sequence
from contextlib import redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .._remedies import Remedy
from ..elements import symbol
from ..errors import QuorumError, warn
from ..text import PathLike, lines_of, plain_file, read_text
from ._deepmd_tensors import TENSORS, add_tensors, files_of

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

_PROGRAMS = {"deepmd": "DeePMD-kit", "cp2k": "CP2K", "abacus": "ABACUS"}
_CP2K = re.compile(r"^ (CP2K\| version string|DBCSR\| )", re.M)
_ABACUS_LOG = re.compile(r"running_(scf|md|relax|cell-relax)\.log")
_CALCULATION = re.compile(r"^\s*calculation\s+(?:cell-)?(md|relax)\b", re.M)
_DEPTHS = ("", "*/", "*/*/", "*/*/*/")  # of the systems within a folder of DeePMD-kit


def dpdata_format(path: PathLike, head: str = "") -> str:
    """Name that dpdata has for the format of a folder, or of a file that begins with `head`.

    It is "" for all other formats.
    """
    place = Path(path)
    if not place.is_dir():
        if _ABACUS_LOG.fullmatch(place.name):
            raise QuorumError(f"{path}: is a log of ABACUS; give the folder with INPUT and STRU")
        return "cp2k/output" if _CP2K.search(head) else ""
    if (place / "INPUT").is_file() and any(place.glob("OUT.*")):
        calculation = _CALCULATION.search(read_text(place / "INPUT", "an input of ABACUS"))
        return f"abacus/{calculation[1] if calculation else 'scf'}"
    if any(place.glob("*-pos-*.xyz")):
        return "cp2k/aimd_output"
    return "deepmd" if _deepmd_systems(place) else ""


def read_with_dpdata(path: PathLike, kind: str, elements: Sequence[str] | None) -> list[Atoms]:
    """Read structures with their results, in eV and Å.

    Args:
        kind: `dpdata_format` of the path
        elements: element of each type, for systems of DeePMD-kit without type_map.raw
    """
    program, place = _PROGRAMS[kind.partition("/")[0]], Path(path)
    try:
        import dpdata
    except ImportError:
        raise QuorumError(
            f"{path}: holds data of {program}, which need dpdata; run `pip install dpdata`, or "
            "convert them to extended XYZ where it is installed"
        ) from None
    if program == "CP2K":
        for log in sorted(place.glob("*.log"))[:1] if place.is_dir() else [place]:
            _check_cp2k(log, is_single=log == place)
    try:
        with redirect_stdout(io.StringIO()):  # its remarks would spoil `--json -`
            if kind == "deepmd":
                folders = _deepmd_systems(place)
                return [x for folder in folders for x in _deepmd(dpdata, folder, elements)]
            if kind == "cp2k/output":
                with plain_file(path) as plain:
                    systems = [dpdata.LabeledSystem(plain, fmt=kind)]
            else:
                systems = [dpdata.LabeledSystem(str(place), fmt=kind)]
            frames = _structures(systems)
    except QuorumError:
        raise
    # readers of dpdata raise almost anything on a malformed file
    except Exception as error:
        reason = str(error).strip().partition("\n")[0] or type(error).__name__
        raise QuorumError(
            f"{path}: dpdata cannot read it as {kind} ({reason}); expected complete data of "
            f"{program} with energies and forces"
        ) from error
    if not frames:
        raise QuorumError(f"{path}: dpdata finds no converged result of {program}; compute it anew")
    return frames


def _structures(systems: Sequence[Any]) -> list[Atoms]:
    """The frames of systems of dpdata."""
    for system in systems:  # kinds of atoms may have names such as Fe1
        system.data["atom_names"] = [symbol(str(x)) for x in system.data["atom_names"]]
    return [atoms for system in systems if len(system) for atoms in system.to("ase/structure")]


def _deepmd_systems(folder: Path) -> list[Path]:
    """Folders with a system of DeePMD-kit, at or below a folder."""
    return sorted(file.parent for depth in _DEPTHS for file in folder.glob(f"{depth}type.raw"))


def _deepmd(dpdata: Any, folder: Path, elements: Sequence[str] | None) -> list[Atoms]:
    """Structures of one folder of DeePMD-kit."""
    is_named = (folder / "type_map.raw").is_file()
    if not is_named and elements is None:
        raise QuorumError(f"{folder}: has no type_map.raw; {Remedy.ELEMENTS}")
    if any(folder.glob("set.*/real_atom_types.npy")):
        mixed = dpdata.MultiSystems().load_systems_from_file(str(folder), "deepmd/npy/mixed")
        return _structures(list(mixed))
    kind = "deepmd/npy" if any(folder.glob("set.*")) else "deepmd/raw"
    names = None if is_named else [symbol(name) for name in elements or ()]
    is_labelled = files_of(folder, "energy") or not any(files_of(folder, x) for x in TENSORS)
    system = dpdata.LabeledSystem if is_labelled else dpdata.System
    frames = _structures([system(str(folder), fmt=kind, type_map=names)])
    add_tensors(frames, folder)
    return frames


def _check_cp2k(log: Path, is_single: bool) -> None:
    """Count the steps in a log of CP2K: dpdata joins those of a file, and takes unconverged ones.

    Args:
        is_single: True if the log was read as the calculation of one structure
    """
    n_energies = n_failed = 0
    for line in lines_of(log, "an output of CP2K"):
        n_energies += line.startswith(" ENERGY| Total")
        n_failed += "SCF run NOT converged" in line
        if "Multiplication driver" in line:  # the start of a run; dpdata reads the last
            n_energies = n_failed = 0
    if is_single and n_energies > 1:
        raise QuorumError(
            f"{log}: has {n_energies} steps, expected one; give the folder that has the "
            "trajectory (*-pos-1.xyz) and this output as *.log"
        )
    if n_failed and is_single:
        raise QuorumError(f"{log}: the electronic steps have not converged; raise MAX_SCF")
    if n_failed:
        warn(f"{log}: {n_failed} steps have not converged, and are among the data; remove them")
