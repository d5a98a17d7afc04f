"""Single points, dynamics and relaxations of CP2K, from version 6 on.

The log has energies, convergence and stress, and the positions of the first step. Those of later
steps are in PROJECT-pos-1.xyz, beside PROJECT-frc-1.xyz and PROJECT-1.cell. A frame finds its step
in the log by its energy, so that restarts and strides do not matter.

PROJECT-1.stress is not read: in dynamics it holds the kinetic pressure too.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.geometry import cellpar_to_cell

from ..base.arrays import VOIGT, Array
from ..base.elements import symbol
from ..base.text import lines_of
from ..errors import QuorumError, warn
from ..units import BOHR_A, EV_A3_BAR, HARTREE_EV
from .dft_steps import (
    CONVERGED_KEY,
    CP2K_START,
    SETTINGS_KEY,
    format_of_file,
    settings_in,
    steps_of,
)

_FORCE_EV_A = HARTREE_EV / BOHR_A
_UNITS = {  # by their names in a log, in small letters
    "positions": {"angstrom": 1.0, "bohr": BOHR_A},
    "energies": {"a.u.": HARTREE_EV, "hartree": HARTREE_EV, "ev": 1.0},
    "forces": {"a.u.": _FORCE_EV_A, "hartree/bohr": _FORCE_EV_A, "ev/angstrom": 1.0},
    "stresses": {"gpa": 1e4 / EV_A3_BAR, "kbar": 1e3 / EV_A3_BAR, "bar": 1 / EV_A3_BAR},
}
_ENERGY = re.compile(r"ENERGY\| Total FORCE_EVAL.*energy [\[(](\S+)[\])]:? +(\S+)")
# tables: the unit, and the rows that follow a line of titles
_ATOMS = re.compile(
    r"(?:ATOMIC COORDINATES IN (\w+)\s*)?\n +Atom +Kind.*\s*\n((?: *\d+ +\d+ +[A-Z].*\n)+)"
)
_FORCES = re.compile(
    r"(?:(?:ATOMIC FORCES in|FORCES\| Atomic forces) \[(\S+)\]\s*)?"
    r"\n (?:# Atom +Kind +Element +X|FORCES\| +Atom +x).*\s*\n"
    r"((?:(?: FORCES\|)? *\d+ .*\n\n?)+)"
)
_STRESS = re.compile(
    r"(?:STRESS TENSOR|STRESS\| \w+ stress tensor) \[(\S+)\]\s+.*[Zz] *\n((?:.*\d *\n){3})"
)
_VECTOR = re.compile(r" CELL\| Vector [abc] \[angstrom\]:(.*?)(?:\|.\| = *(\S+))? *\n")
_ANGLE = re.compile(r" CELL\| Angle .*: *(\S+)")
_MD_LENGTHS = re.compile(
    r"^ (?:MD\w*\| Cell lengths |(?:INITIAL )?CELL LNTHS)\[bohr\][ =]*(.*)", re.M
)
_MD_ANGLES = re.compile(r"^ (?:MD\w*\| Cell angles |(?:INITIAL )?CELL ANGLS)\[deg\][ =]*(.*)", re.M)
_CHANGING_CELL = re.compile(r"Ensemble [Tt]ype +(NP|MSST|REFTRAJ)|Run type +CELL_OPT")
_PERIODIC = re.compile(r"(?:CELL|POISSON)\| Periodicity +(\w+)")
_COMMENT = re.compile(r"\s*i = *(\d+),.*E = *(\S+)")


@dataclass
class _Step:
    """A step in a log, in eV and Å."""

    cell: Array | None = None
    pbc: Sequence[bool] = (True, True, True)
    info: dict[str, Any] = field(default_factory=dict)
    results: dict[str, float | Array] = field(default_factory=dict)


@dataclass
class _Log:
    steps: dict[str, _Step] = field(default_factory=dict)  # of all its runs, by `_key`
    # the last run
    header: str = ""
    last: _Step = field(default_factory=_Step)
    n_steps: int = 0


def trajectories_in(folder: Path, what: str = "pos") -> list[Path]:
    """CP2K's files of positions in a folder, or with "frc" those of forces."""
    return sorted(folder.glob(f"*-{what}-*.xyz*"))


def read_cp2k(path: Path) -> list[Atoms]:
    """Read a log of CP2K, or a folder with trajectories and their logs; raises `QuorumError`."""
    try:
        return _of_folder(path) if path.is_dir() else _of_log(path)
    except QuorumError:
        raise
    except (ValueError, IndexError) as error:
        raise QuorumError(
            f"{path}: has a damaged table ({error}), expected files as CP2K writes them; compute "
            "it again"
        ) from error


def _of_log(path: Path) -> list[Atoms]:
    log = _read_log(path)
    if log.n_steps > 1:
        if frames := _trajectories(path.parent, log.steps, may_lack=False):
            return frames
        raise QuorumError(
            f"{path}: has {log.n_steps} steps, expected one; put its trajectory (*-pos-1.xyz) "
            "beside it"
        )
    table = _ATOMS.search(log.header)
    if not table or table.end() == len(log.header) or log.last.cell is None:
        advice = "run it with PRINT_LEVEL MEDIUM" if log.n_steps else "compute it again"
        raise QuorumError(f"{path}: lacks positions or cell, expected both; {advice}")
    rows = [line.split() for line in table[2].splitlines()]
    unit_A = _unit("positions", table[1] or "angstrom", path)
    positions_A = unit_A * np.array([row[4:7] for row in rows], float)
    return [_structure([row[2] for row in rows], positions_A, log.last)]


def _of_folder(folder: Path) -> list[Atoms]:
    logs = [path for path in sorted(folder.iterdir()) if format_of_file(path) == "cp2k"]
    steps = {key: step for path in logs for key, step in _read_log(path).steps.items()}
    if frames := _trajectories(folder, steps, may_lack=True):
        return frames
    raise QuorumError(f"{folder}: has no complete frame of CP2K in *-pos-*.xyz; run it again")


def _structure(elements: Sequence[str], positions_A: Array, step: _Step) -> Atoms:
    atoms = Atoms([*map(symbol, elements)], positions_A, cell=step.cell, pbc=step.pbc)
    atoms.info, results = dict(step.info), dict(step.results)
    if np.shape(results.get("forces", ())) != positions_A.shape:  # a kill has cut the table
        results.pop("forces", None)
    if results:
        atoms.calc = SinglePointCalculator(atoms, **results)
    return atoms


# --- The log --------------------------------------------------------------------------------------


def _key(energy_eV: float) -> str:
    """An energy with the digits that a trajectory has."""
    return f"{energy_eV / HARTREE_EV:.10f}"


def _logged(steps: Mapping[str, _Step], energy_eV: float) -> _Step | None:
    """The step that has an energy, whose last digit may be rounded the other way."""
    keys = (_key(energy_eV + last * 1e-10 * HARTREE_EV) for last in (0, 1, -1))
    return next((steps[key] for key in keys if key in steps), None)


def _unit(quantity: str, name: str, path: Path) -> float:
    if name.lower() not in (units := _UNITS[quantity]):
        raise QuorumError(f"{path}: {quantity} are in {name}; print them in {next(iter(units))}")
    return units[name.lower()]


def _read_log(path: Path) -> _Log:
    log, cell, is_changing, angles_deg = _Log(), None, False, np.empty(0)
    for text, has_converged in steps_of(path, "cp2k"):
        if CP2K_START.match(text) or not log.header:  # CP2K appends a run to an earlier log
            log.header, log.n_steps = text, 0
            cell, is_changing = _first_cell(text), _CHANGING_CELL.search(text) is not None
            periodic = _PERIODIC.findall(text) or ["XYZ"]
            info: dict[str, Any] = {SETTINGS_KEY: settings_in(text, "cp2k")}
            log.last = _Step(
                cell, [x in periodic[-1] for x in "XYZ"], info | {CONVERGED_KEY: False}
            )
        if has_converged is None:
            continue
        lengths, angles = _MD_LENGTHS.search(text), _MD_ANGLES.search(text)
        if angles:  # an isotropic barostat prints them once
            angles_deg = np.array(angles[1].split(), float)
        if cell is None and lengths and np.allclose(angles_deg, 90):  # a short log has no vectors
            cell = np.eye(3)
        if cell is not None and lengths:
            shape = [*BOHR_A * np.array(lengths[1].split(), float), *angles_deg]
            cell = _strained(cell, shape, is_rounded=not log.n_steps)
        is_known = lengths or not (is_changing and log.n_steps)
        log.last = _Step(cell if is_known else None, log.last.pbc, dict(info), _results(text, path))
        if not has_converged:
            log.last.info[CONVERGED_KEY] = False
        log.steps[_key(float(log.last.results["energy"]))] = log.last
        log.n_steps += 1
    return log


def _results(text: str, path: Path) -> dict[str, float | Array]:
    """Energy, forces and stress in the text of a step. The energy has the entropy of smearing."""
    unit, energy = _ENERGY.findall(text)[0]
    results: dict[str, float | Array] = {"energy": float(energy) * _unit("energies", unit, path)}
    if table := _FORCES.search(text):
        rows = [line.split() for line in table[2].splitlines() if line]
        forces = np.array([row[2:5] if row[0] == "FORCES|" else row[-3:] for row in rows], float)
        results["forces"] = forces * _unit("forces", table[1] or "a.u.", path)
    if table := _STRESS.search(text):
        pressures = np.array([line.split()[-3:] for line in table[2].splitlines()], float)
        results["stress"] = -pressures.ravel()[VOIGT] * _unit("stresses", table[1], path)
    return results


def _first_cell(header: str) -> Array | None:
    """The cell of a run. Its vectors have three decimals; newer logs have more in the lengths."""
    vectors, angles = _VECTOR.findall(header)[:3], _ANGLE.findall(header)[:3]
    if len(vectors) < 3:
        return None
    cell = np.array([numbers.split() for numbers, _ in vectors], float)
    lengths = [length for _, length in vectors]
    if len(angles) < 3 or len(lengths[0].partition(".")[2]) <= 3:
        return cell
    return _strained(cell, [*map(float, lengths + angles)], is_rounded=True)


def _strained(cell: Array, shape: Sequence[float], is_rounded: bool) -> Array:
    """The cell with these lengths and angles that follows from another without a rotation.

    CP2K's barostat changes a cell in this way. A cell that `is_rounded` keeps the usual
    orientation if it has it: a along x, and b in the xy plane.
    """
    usual: Array = cellpar_to_cell(shape)
    if is_rounded and not np.triu(cell, 1).any() and (cell.diagonal() > 0).all():
        return usual
    vectors, stretches, _ = np.linalg.svd(np.linalg.solve(cell, usual))
    return np.asarray(cell @ (vectors * stretches) @ vectors.T)


# --- Trajectories ---------------------------------------------------------------------------------


def _trajectories(folder: Path, steps: Mapping[str, _Step], may_lack: bool) -> list[Atoms]:
    """The frames in a folder with these steps of logs; with `may_lack` also the other frames."""
    frames = []
    files = trajectories_in(folder, "frc")
    forces = {(i, _key(eV)): rows for path in files for i, eV, _, rows in _frames(path)}
    known = [*steps.values()]
    is_fixed = len({np.asarray(x.cell).tobytes() for x in known}) == 1
    unlogged = _Step(known[0].cell if is_fixed else None, known[0].pbc if known else (True,) * 3)
    for path in trajectories_in(folder):
        cells, n_unlogged = _cells(path), 0
        # of a step that a restart repeats, the last counts
        own = {frame[0]: frame for frame in _frames(path) if may_lack or _logged(steps, frame[1])}
        for i, energy_eV, elements, positions_A in own.values():
            step = _logged(steps, energy_eV) or unlogged
            results = step.results | {"energy": energy_eV}
            if (rows := forces.get((i, _key(energy_eV)))) is not None:
                results["forces"] = rows * _FORCE_EV_A
            if (cell := cells.get(i, step.cell)) is None:
                if i == max(own) and len(own) > 1:  # the run was killed
                    continue
                raise QuorumError(
                    f"{path}: step {i} has no cell in a log or a .cell file beside it; put them "
                    "there, or run it with MOTION/PRINT/CELL"
                )
            n_unlogged += step is unlogged
            step = replace(step, cell=cell, results=results, info=step.info | {"step": i})
            frames.append(_structure(elements, positions_A, step))
        if n_unlogged:
            warn(
                f"{path}: {n_unlogged} of {len(own)} steps are in no log beside it, so that their "
                "convergence and stress are not known"
            )
    if any(folder.glob("*.stress")) and known and not any("stress" in x.results for x in known):
        warn(
            f"{folder}: the stress is left out, as *.stress may hold the kinetic pressure too; "
            "print it in the log, by FORCE_EVAL/PRINT/STRESS_TENSOR"
        )
    return frames


def _whole_lines(path: Path) -> Iterator[str]:
    """The lines of a table, without empty ones, and without a last one that a kill has cut."""
    return (x for x in lines_of(path, "a table of CP2K") if x.endswith("\n") and x.strip())


def _frames(path: Path) -> Iterator[tuple[int, float, list[str], Array]]:
    """Step, energy in eV, elements and numbers (N, 3) of each complete frame of an xyz file."""
    lines = _whole_lines(path)
    for count in lines:
        comment, rows = next(lines, ""), [x.split() for x in islice(lines, int(count))]
        if len(rows) < int(count):
            return
        if not (match := _COMMENT.match(comment)):
            raise QuorumError(
                f"{path}: got the comment {comment.strip()!r:.60}, expected CP2K's i = …, E = …; "
                "write it with FORMAT XYZ"
            )
        numbers = np.array([row[1:4] for row in rows], float)
        yield int(match[1]), float(match[2]) * HARTREE_EV, [row[0] for row in rows], numbers


def _cells(trajectory: Path) -> dict[int, Array]:
    """The cells in the .cell file of a trajectory, by step."""
    name = re.sub(r"-pos(-.*)\.xyz.*", r"\1.cell", trajectory.name)
    files = [path for path in trajectory.parent.glob("*.cell*") if path.name.startswith(name)]
    if not files and len(trajectories_in(trajectory.parent)) == 1:  # it has a name of its own
        files = [*trajectory.parent.glob("*.cell")]
    rows = [x.split() for x in _whole_lines(files[0]) if "#" not in x] if len(files) == 1 else []
    return {int(row[0]): np.array(row[2:11], float).reshape(3, 3) for row in rows}
