"""Outputs of DFT codes, as structures that say whether their electronic steps have converged.

A run that was killed gives its complete steps. If it has none, it gives the structure that it began
with, as one that has not converged: so `quorum verify` knows which frame has failed.
"""

from __future__ import annotations

import math
import re
import tempfile
from collections.abc import Iterable, Sequence
from contextlib import suppress
from importlib import import_module
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np

from ..base.text import PathLike, lines_of
from ..errors import QuorumError
from ..units import HARTREE_EV
from .dft_steps import (
    AIMS_FAILURE,
    CONVERGED_KEY,
    FORCE_FIELD,
    FORMATS,
    SETTINGS_KEY,
    check_newest_output,
    find_gpaw_log,
    format_of,
    settings_in,
    steps_of,
)

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

_READERS = {  # by ASE's name of the format: its module, and the functions that are used
    "vasp-out": ("vasp", "read_vasp_out"),
    "vasp-xml": ("vasp", "read_vasp_xml"),
    "espresso-out": ("espresso", "read_espresso_out", "parse_pwo_start"),
    "aims-output": ("aims", "get_header_chunk", "get_aims_out_chunks"),
}
DFT_FORMATS = tuple(_READERS)
_SAME = 1e-6  # relative difference of two energies, from the value of the rydberg


def is_cp2k_folder(path: PathLike) -> bool:
    """Return whether a path is a folder with a trajectory of CP2K."""
    return Path(path).is_dir() and any(Path(path).glob("*-pos-*.xyz*"))


def read_without_ase(path: PathLike, head: str) -> list[Atoms]:
    """Read a file that begins with `head`, or a folder; empty if it is of no code known here."""
    from .cp2k import read_cp2k

    kind = format_of(head)
    if kind == "cp2k" or is_cp2k_folder(path):
        return _complete(read_cp2k(Path(path)))
    try:  # ASE would go by the name, and take an OUTCAR named 01.out for an output of pw.x
        return read_dft_output(str(path), kind, path) if kind else []
    except QuorumError:
        raise
    except Exception as error:  # readers of ASE raise almost anything on a malformed file
        reason = str(error).partition("\n")[0] or type(error).__name__
        raise QuorumError(f"{path}: ASE cannot read it ({reason})") from error


def read_dft_output(plain: str, kind: str, path: PathLike) -> list[Atoms]:
    """Read `plain`, which is `path` or a copy of it, in one of `DFT_FORMATS`."""
    module = _module_of_ase(kind, path)
    header, frames = _of_aims(module, plain) if kind == "aims-output" else _of_steps(plain, kind)
    if not frames and FORCE_FIELD in header:
        raise QuorumError(
            f"{path}: has only steps of VASP's force field, expected some of DFT; give its ML_AB"
        )
    if not frames:
        with suppress(Exception):  # ASE raises almost anything on a header that is cut
            frames = [_first_structure(module, header, kind)]
            frames[0].info[CONVERGED_KEY] = False
    if not frames:
        raise QuorumError(
            f"{path}: has no complete step, expected an output of DFT; compute it again"
        )
    settings = settings_in(header, kind)
    for atoms in frames:
        atoms.info[SETTINGS_KEY] = settings
    return _complete(frames)


def check_calculation(result: Atoms, files: Iterable[Path], since_s: float) -> Path | None:
    """Compare a result with the newest output of DFT among some files; see `check_newest_output`.

    Of a hybrid functional in pw.x, ASE takes the energy from before the exact exchange is added.
    Such a result gets the final energy.

    Returns:
        That output, or a log of GPAW; None if there is neither.
    """
    files = [*files]
    path = check_newest_output(files, since_s)
    for outcar in (x for x in files if x.name == "OUTCAR" and x.stat().st_mtime >= since_s):
        if any("highest band is occupied" in line for line in lines_of(outcar, "an output")):
            raise QuorumError("OUTCAR: the highest band is occupied; raise NBANDS")
    if path is None or not any("EXX-fraction" in line for line in lines_of(path, "an output")):
        return path or find_gpaw_log(files, since_s)
    first = next(line for line in lines_of(path, "an output") if line.startswith("!"))
    first_eV = float(first.split()[-2]) * HARTREE_EV / 2
    final_eV = read_dft_output(str(path), "espresso-out", path)[-1].get_potential_energy()
    results = result.calc.results
    for name in ("energy", "free_energy"):
        if math.isclose(results.get(name, math.inf), first_eV, rel_tol=_SAME):
            results[name] = final_eV
    return path


def has_result(atoms: Atoms) -> bool:
    """Return whether a structure may be a label, as far as the convergence of DFT goes."""
    return bool(atoms.info.get(CONVERGED_KEY, True))


def failure_of(frames: Sequence[Atoms]) -> str:
    """The reason why no structure of a file may be a label; "" if some may."""
    if any(map(has_result, frames)):
        return ""
    if all(atoms.calc is None for atoms in frames):
        return "it ends without a converged energy"
    return "its electronic steps have not converged"


def _module_of_ase(kind: str, path: PathLike) -> Any:
    """The module of ASE that reads a format; raises `QuorumError` if it no longer does."""
    name, *functions = _READERS[kind]
    with suppress(ImportError):
        module = import_module(f"ase.io.{name}")
        if all(hasattr(module, function) for function in functions):
            return module
    raise QuorumError(
        f"{path}: is an output of {FORMATS[kind].code}, which this release of ASE no longer reads; "
        "run `pip install 'ase<3.31'`, or convert it to extended XYZ"
    )


def _complete(frames: list[Atoms]) -> list[Atoms]:
    """The steps of a run without the last, if it ends before its forces."""
    have_forces = [x.calc is not None and "forces" in x.calc.results for x in frames[-2:]]
    return frames[:-1] if have_forces == [True, False] else frames


def _of_steps(plain: str, kind: str) -> tuple[str, list[Atoms]]:
    """The header and the structures of a file. ASE gets a copy with only its complete steps."""
    from ase.io import read

    steps, verdicts = steps_of(plain, kind), []
    first = next(steps)
    with tempfile.TemporaryDirectory() as folder:
        with open(f"{folder}/steps", "w", encoding="ascii", errors="replace") as copy:
            for step in chain([first], steps):
                if step.has_converged is not None:
                    copy.write(step.text)
                    verdicts.append(step.has_converged)
        frames = read(copy.name, ":", kind, parallel=False) if verdicts else []
    frames = [atoms for atoms in frames if "energy" in atoms.calc.results]
    for atoms, has_converged in zip(frames, verdicts, strict=True):
        if not has_converged:
            atoms.info[CONVERGED_KEY] = False
    return first.text, frames


def _of_aims(aims: Any, plain: str) -> tuple[str, list[Atoms]]:
    """The header and the structures of an output of FHI-aims, which ASE divides into steps."""
    from ase.io import ParseError

    lines = lines_of(plain, "an output of FHI-aims")
    try:
        header = aims.get_header_chunk(lines)
    except ParseError:  # it ends before the first iteration
        return "", []
    chunks, frames = [*aims.get_aims_out_chunks(lines, header)], []
    # the last part of a relaxation is a summary; that of killed dynamics may lack its positions
    if chunks and (header.is_relaxation or not chunks[-1].converged):
        chunks.pop()
    for chunk in chunks:
        has_failed = any(map(AIMS_FAILURE.search, chunk.lines))
        if has_failed and not any("Total energy uncorrected" in line for line in chunk.lines):
            continue
        frames.append(chunk.atoms)
        if has_failed:
            frames[-1].info[CONVERGED_KEY] = False
    return "\n".join(header.lines), frames


def _first_structure(module: Any, header: str, kind: str) -> Atoms:
    """The structure in the header of an output; raises almost anything if it has none."""
    from io import StringIO

    from ase import Atoms

    atoms: Atoms
    if kind == "vasp-xml":
        atoms = next(module.read_vasp_xml(StringIO(header.partition("<calculation>")[0])))
    elif kind == "espresso-out":
        start = module.parse_pwo_start(header.splitlines())
        atoms = start["atoms"][[*range(start["nat"])]]  # IndexError if some are missing
    elif kind == "aims-output":
        atoms = module.get_header_chunk(StringIO(header)).initial_atoms
    else:
        counts = np.array(re.findall("ions per type =(.*)", header)[0].split(), int)
        elements = re.findall(r"POTCAR: +\S+ ([A-Z][a-z]?)", header)[: len(counts)]
        before, _, after = header.partition("position of ions in cartesian")
        cell = before.rpartition("direct lattice vectors")[2].splitlines()[1:4]
        rows = after.splitlines()[1:]
        atoms = Atoms(
            np.repeat(elements, counts),
            np.array([row.split() for row in rows[: counts.sum()]], float),
            cell=np.array([row.replace("-", " -").split()[:3] for row in cell], float),
            pbc=True,
        )
    return atoms
