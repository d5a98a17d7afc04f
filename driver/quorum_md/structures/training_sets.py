"""Training sets that ASE does not read: of DeePMD-kit, ABACUS, MTP (MLIP) and VASP."""

from __future__ import annotations

import io
import re
from collections.abc import Callable, Iterator, Sequence
from contextlib import redirect_stdout
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ..base.arrays import Array
from ..base.elements import symbol
from ..base.remedies import Remedy
from ..base.text import PathLike, read_text
from ..errors import QuorumError
from ..units import EV_A3_GPA
from .deepmd_tensors import TENSORS, add_tensors, files_of

if TYPE_CHECKING:
    from ase import Atoms


# --------------------------------------------------------------------------------------------------
# Data of DeePMD-kit and ABACUS, which the optional package dpdata reads.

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


# --------------------------------------------------------------------------------------------------
# Training sets that neither ASE nor dpdata reads: .cfg of MTP (MLIP), and ML_AB of VASP.

IS_MTP = re.compile(r"^\s*BEGIN_CFG\b", re.M)
IS_ML_AB = re.compile(r"\A.*Version\s+\*{5,}\s+The number of configurations")
COMPONENTS = ("xx", "yy", "zz", "yz", "xz", "xy")  # of a stress, in ASE's order


def read_mtp(path: PathLike, elements: Sequence[str] | None) -> list[Atoms]:
    """Read a .cfg file, whose types 0, 1, … are the `elements`."""
    if elements is None:
        raise QuorumError(f"{path}: has MTP's types 0, 1, …; {Remedy.ELEMENTS}")
    blocks = IS_MTP.split(read_text(path, "a .cfg file of MTP"))[1:]
    return list(_parsed(path, blocks, partial(_mtp, [symbol(name) for name in elements])))


def read_ml_ab(path: PathLike) -> list[Atoms]:
    """Read an ML_AB or ML_ABN file (https://vasp.at/wiki/index.php/ML_AB)."""
    header, *blocks = re.split(r"Configuration num\.\s*\d+", read_text(path, "an ML_AB of VASP"))
    stated = re.search(r"configurations\s+-+\s+(\d+)", header)
    if stated and int(stated[1]) > len(blocks):
        raise QuorumError(
            f"{path}: has {len(blocks)} structures, expected {stated[1]} as in its header; copy "
            "the whole file"
        )
    return list(_parsed(path, blocks, _ml_ab))


def _parsed(path: PathLike, blocks: list[str], parse: Callable[[str], Atoms]) -> Iterator[Atoms]:
    for k, block in enumerate(blocks):
        try:
            yield parse(block)
        except QuorumError as error:
            raise QuorumError(f"{path}: structure {k} {error}") from error
        except (ValueError, LookupError) as error:
            raise QuorumError(
                f"{path}: structure {k} is incomplete or damaged ({error}); repair or remove it"
            ) from error


def _labelled(atoms: Atoms, results: dict[str, Any]) -> Atoms:
    from ase.calculators.singlepoint import SinglePointCalculator

    atoms.calc = SinglePointCalculator(atoms, **results)
    return atoms


def _mtp(elements: Sequence[str], block: str) -> Atoms:
    """Parse the text behind BEGIN_CFG. Its PlusStress is the virial in eV."""
    from ase import Atoms

    titles: dict[str, list[str]] = {}  # words behind each keyword
    rows: dict[str, list[list[str]]] = {}  # lines of numbers below it
    for words in filter(None, map(str.split, block[: block.index("END_CFG")].splitlines())):
        if words[0][0].isalpha():
            keyword = words[0].lower().rstrip(":").replace("atomic_data", "atomdata")
            titles[keyword], rows[keyword] = words[1:], []
        else:
            rows[[*rows][-1]].append(words)
    table = np.array(rows["atomdata"], float).reshape(int(rows["size"][0][0]), -1)
    columns = dict(zip(titles["atomdata"], table.T, strict=True))

    def vectors(prefix: str) -> Array:
        return np.column_stack([columns[prefix + axis] for axis in "xyz"])

    types, edges = columns["type"].astype(int), rows.get("supercell", [])
    if types.min() < 0 or types.max() >= len(elements):
        raise QuorumError(f"has types from {types.min()} to {types.max()}; {Remedy.ELEMENTS}")
    cell = np.zeros((3, 3))
    cell[: len(edges)] = np.array(edges, float).reshape(len(edges), 3)
    positions = vectors("cartes_") if "cartes_x" in columns else vectors("direct_") @ cell
    atoms = Atoms([elements[k] for k in types], positions, cell=cell, pbc=cell.any(axis=1))
    results: dict[str, Any] = {"forces": vectors("f")} if "fx" in columns else {}
    if "energy" in rows:
        results["energy"] = float((titles["energy"] or rows["energy"][0])[0])
    if "stress" in rows:
        raise QuorumError("has Stress, whose sign is not known; expected the virial as PlusStress")
    if "plusstress" in rows and atoms.pbc.all():
        virial_eV = dict(zip(titles["plusstress"], rows["plusstress"][0], strict=True))
        results["stress"] = -np.array([virial_eV[x] for x in COMPONENTS], float) / atoms.cell.volume
    return _labelled(atoms, results)


def _ml_ab(block: str) -> Atoms:
    """Parse the text of one configuration. Its stress is in kbar, with the sign of a pressure."""
    from ase import Atoms

    parts = [part.strip() for part in re.split(r"(?m)^\s*(?:\*{5,}|={5,}|-{5,})\s*$", block)]
    below = {title.partition(" (")[0]: text for title, text in zip(parts, parts[1:], strict=False)}

    def numbers(title: str, *shape: int) -> Array:
        return np.array(below[title].split(), float).reshape(shape)

    words = below["Atom types and atom numbers"].split()
    names = np.repeat([symbol(name) for name in words[::2]], np.array(words[1::2], int)).tolist()
    cell = numbers("Primitive lattice vectors", 3, 3)
    atoms = Atoms(names, numbers("Atomic positions", len(names), 3), cell=cell, pbc=True)
    stress_kbar = np.concatenate([numbers("XX YY ZZ", 3), numbers("XY YZ ZX", 3)[[1, 2, 0]]])
    results = {"energy": float(numbers("Total energy")), "forces": numbers("Forces", len(names), 3)}
    return _labelled(atoms, results | {"stress": -0.1 * stress_kbar / EV_A3_GPA})
