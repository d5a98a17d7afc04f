"""Data of DeePMD-kit and ABACUS, which the optional package dpdata reads."""

from __future__ import annotations

import io
import re
from collections.abc import Sequence
from contextlib import redirect_stdout
from pathlib import Path
from typing import TYPE_CHECKING, Any

from .._io.text import PathLike, read_text
from .._messages.remedies import Remedy
from .._parsing.elements import symbol
from ..errors import QuorumError
from ._deepmd_tensors import TENSORS, add_tensors, files_of

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

_PROGRAMS = {"deepmd": "DeePMD-kit", "abacus": "ABACUS"}
_ABACUS_LOG = re.compile(r"running_(scf|md|relax|cell-relax)\.log")
_CALCULATION = re.compile(r"^\s*calculation\s+(?:cell-)?(md|relax)\b", re.M)
_DEPTHS = ("", "*/", "*/*/", "*/*/*/")  # of the systems within a folder of DeePMD-kit


def dpdata_format(path: PathLike) -> str:
    """Name that dpdata has for the format of a folder; "" for all other formats."""
    place = Path(path)
    if not place.is_dir():
        if _ABACUS_LOG.fullmatch(place.name):
            raise QuorumError(f"{path}: is a log of ABACUS; give the folder with INPUT and STRU")
        return ""
    if (place / "INPUT").is_file() and any(place.glob("OUT.*")):
        calculation = _CALCULATION.search(read_text(place / "INPUT", "an input of ABACUS"))
        return f"abacus/{calculation[1] if calculation else 'scf'}"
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
    try:
        with redirect_stdout(io.StringIO()):  # its remarks would spoil `--json -`
            if kind == "deepmd":
                folders = _deepmd_systems(place)
                return [x for folder in folders for x in _deepmd(dpdata, folder, elements)]
            frames = _structures([dpdata.LabeledSystem(str(place), fmt=kind)])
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
