"""Results of DFT in a folder. Each is kept as soon as it is there, and is never computed twice.

labels.extxyz       all results
dft/NAME/           a calculation: input.extxyz, and output.extxyz or failed.txt with the reason
dft/settings.json   the settings of DFT to which the results belong
"""

from __future__ import annotations

import copy
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.stress import full_3x3_to_voigt_6_stress, voigt_6_to_full_3x3_stress

from ...base.arrays import Array, Integers
from ...base.files import CONTINUE, Format, write_atomically, write_json, writing
from ...errors import QuorumError
from ...structures.dft_outputs import check_calculation
from ...structures.labels import take_results
from ...structures.read import read_frames
from ...structures.write import format_frames, write_frames
from . import moments
from .electrons import RECORDED_KEYS, record_output, remove_misread
from .inputs import (
    ELECTRONIC_TEMPERATURE,
    PURPOSE,
    RELAX_AT,
    VERIFICATION,
    bare,
    describe_k_points,
    for_dft,
    name_of,
    without_k_points,
)
from .jobs import ATTEMPTS, INPUT, OUTPUT, STAMP, UNFINISHED, read_failed_attempts
from .settings import Settings

# --------------------------------------------------------------------------------------------------
# A result of DFT in the order and the cell of its input.
#
# Codes wrap atoms into the cell, sort them by element, and may turn the cell or take other edges.

SAME_A = 1e-3  # largest distance between two statements of one position
_OTHER = "the output has another structure than the input"


def matched(asked: Atoms, result: Atoms) -> Atoms:
    """A copy of `asked` with the results of `result`, which is the same structure in any form.

    Raises `QuorumError`, with what differs, if it is another structure.
    """
    if sorted(asked.numbers) != sorted(result.numbers):
        formulas = result.get_chemical_formula(), asked.get_chemical_formula()
        raise QuorumError(f"{_OTHER}: {formulas[0]} in place of {formulas[1]}")
    rotation = _rotation(asked, result)
    order, distances_A = nearest_atoms(asked, result.numbers, result.positions @ rotation)
    if not distances_A.max() <= SAME_A or len(set(order)) < len(order):
        atom = int(np.argmax(distances_A))
        raise QuorumError(f"{_OTHER}: atom {atom} has moved by {distances_A[atom]:.3g} Å")
    results = dict(result.calc.results if result.calc else {})
    for name in {"forces", "magmoms"} & results.keys():
        results[name] = np.asarray(results[name])[order]
    if "forces" in results:
        results["forces"] = results["forces"] @ rotation
    if "stress" in results:
        stress = rotation.T @ voigt_6_to_full_3x3_stress(results["stress"]) @ rotation
        results["stress"] = full_3x3_to_voigt_6_stress(stress)
    labelled = asked.copy()
    labelled.calc = SinglePointCalculator(labelled, **results)
    return labelled


def nearest_atoms(atoms: Atoms, numbers: Integers, positions_A: Array) -> tuple[Integers, Array]:
    """For each atom the nearest of these positions that has its element, and their distance in Å.

    Periodic images count. Only distances well below the size of the cell are exact.
    """
    cell = atoms.cell.complete().array
    inverse, order, distances_A = np.linalg.inv(cell), [], []
    for number, position_A in zip(atoms.numbers, atoms.positions, strict=True):
        steps = (positions_A - position_A) @ inverse
        lengths_A = np.linalg.norm((steps - np.rint(steps) * atoms.pbc) @ cell, axis=1)
        lengths_A[numbers != number] = np.inf
        order.append(np.argmin(lengths_A))
        distances_A.append(lengths_A[order[-1]])
    return np.array(order), np.array(distances_A)


def _rotation(asked: Atoms, result: Atoms) -> Array:
    """The matrix that turns vectors of the result into those of the input."""
    if result.cell.rank < 3 or not asked.pbc.all():  # the output does not repeat the cell
        return np.eye(3)
    own, other = asked.cell.array, result.cell.array
    steps = np.rint(other @ np.linalg.inv(own))
    if round(abs(np.linalg.det(steps))) == 1 and np.abs(steps @ own - other).max() <= SAME_A:
        return np.eye(3)
    left, _, right = np.linalg.svd(other.T @ own)
    if np.abs(other @ left @ right - own).max() <= SAME_A:
        return np.asarray(left @ right)
    raise QuorumError(f"{_OTHER}: its cell differs by {np.abs(other - own).max():.3g} Å")


# --------------------------------------------------------------------------------------------------
# Results of DFT in a folder. Each is kept as soon as it is there, and is never computed twice.

LABELS, CALCULATIONS, FAILED = "labels.extxyz", "dft", "failed.txt"
NAME = "calculation"  # key in `info`
_RECORD, _FORMAT = "settings.json", Format("quorum-md dft", 1)
_LABEL = re.compile("energ|force|stress|virial", re.IGNORECASE)


@dataclass
class Record:
    """The settings of DFT to which the results of a folder belong."""

    settings: Settings | None = None  # the newest ones
    digests: list[str] = field(default_factory=list)  # of all settings that give these results
    n_compared: int = 0  # calculations that were repeated to find that out
    compared: list[str] = field(default_factory=list)  # names of agreeing results of other runs
    is_rejected: bool = False  # the results are of no use: other settings begin anew


class Store:
    """All results and failures of a folder."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.calculations = folder, folder / CALCULATIONS
        self.path = folder / LABELS
        self.frames = _read_kept(self.path) if self.path.exists() else []  # the oldest first
        self._texts: list[str] = []  # of the first frames, so that each is formatted once
        self.record = Record()
        if (path := self.calculations / _RECORD).exists():
            content = _FORMAT.read(path, "remove it")
            settings = content.pop("settings")
            self.record = Record(settings and Settings(**settings), **content)
        for atoms in filter(remove_misread, self.frames):
            self._read_output_again(atoms)

    def save_record(self) -> None:
        """Write settings.json."""
        with writing(self.calculations, CONTINUE):
            self.calculations.mkdir(parents=True, exist_ok=True)
        write_json(self.calculations / _RECORD, _FORMAT.stamped(asdict(self.record)))

    @property
    def names(self) -> set[str]:
        """Names of the calculations with results."""
        return {atoms.info[NAME] for atoms in self.frames}

    @property
    def failures(self) -> list[str]:
        """Names of the calculations without a result."""
        return [path.parent.name for path in self.calculations.glob(f"c*/{FAILED}")]

    @property
    def n_done(self) -> int:
        """All calculations, with those that failed or were repeated."""
        return len(self.frames) + len(self.failures) + self.record.n_compared

    @property
    def own(self) -> list[Atoms]:
        """Results that were calculated in this folder, as far as their inputs are still there."""
        return [x for x in self.frames if (self.calculations / x.info[NAME] / INPUT).exists()]

    def prepare(self, name: str, atoms: Atoms) -> Path:
        """The folder of a calculation, with its input."""
        folder = self.calculations / name
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        write_frames(folder / INPUT, [for_dft(atoms)])
        return folder

    def input_of(self, name: str) -> Atoms:
        """The structure that a calculation got."""
        return read_frames(self.calculations / name / INPUT)[0]

    def stamp_of(self, name: str) -> list[str]:
        """Words that the job of a calculation has left about its settings; none if it has not."""
        path = self.calculations / name / STAMP
        return path.read_text().split() if path.exists() else []

    def result_of(self, name: str) -> Atoms:
        """The input of a calculation with its results; raises `QuorumError` if they are useless."""
        path, asked = self.calculations / name / OUTPUT, self.input_of(name)
        stamp = path.with_name(STAMP)  # it is written as the calculation begins
        since_s = stamp.stat().st_mtime if stamp.exists() else 0
        (written,) = read_frames(path, "-1")
        described = written.copy()  # it keeps both energies, which tell the electronic entropy
        described.calc = copy.deepcopy(written.calc)
        (result,) = _with_results([written], path)
        record_output(described, check_calculation(result, path.parent.rglob("*"), since_s))
        if "forces" not in result.calc.results:
            raise QuorumError("the output has no forces")
        if not all(np.isfinite(values).all() for values in result.calc.results.values()):
            raise QuorumError("the output has numbers that are not finite")
        if not np.any(result.calc.results.get("stress", 1)):  # zeros in place of none
            del result.calc.results["stress"]
        info = without_k_points(asked.info) | describe_k_points(asked) | {NAME: name}
        info |= {key: described.info[key] for key in RECORDED_KEYS if key in described.info}
        if RELAX_AT in info and np.array_equal(asked.numbers, result.numbers):
            asked.set_cell(result.cell)
            asked.positions = result.positions
        return matched(bare(asked, **info), result)

    def describe_former(self, structures: Sequence[Atoms]) -> None:
        """Give stored single points of releases up to 0.3.0 their k-points and their smearing."""
        asked = {name_of(x): x for x in structures if x.info.get(PURPOSE) == VERIFICATION}
        for atoms in self.frames:
            name = atoms.info[NAME]
            if name in asked and ELECTRONIC_TEMPERATURE not in atoms.info:
                atoms.info |= describe_k_points(asked[name])
                self._read_output_again(atoms)

    def _read_output_again(self, atoms: Atoms) -> None:
        with suppress(QuorumError, OSError):  # its folder may have been removed
            info = self.result_of(atoms.info[NAME]).info
            atoms.info |= {key: info[key] for key in RECORDED_KEYS if key in info}

    def replace(self, frames: Sequence[Atoms]) -> None:
        """Keep these results in place of all present ones."""
        self.frames = []
        self._texts = []
        if frames:
            self.add(frames)
        else:
            self.path.unlink(missing_ok=True)

    def add(self, frames: Sequence[Atoms]) -> None:
        """Keep results."""
        self.frames += frames
        self._texts += [format_frames([atoms]) for atoms in self.frames[len(self._texts) :]]
        write_atomically(self.path, "".join(self._texts))

    def fail(self, name: str, reason: str) -> None:
        """Keep the reason why a calculation has no result."""
        write_atomically(self.calculations / name / FAILED, f"{reason}\n")

    def can_repeat(self, name: str, n_attempts: int) -> bool:
        """Return whether a calculation has left no output, in fewer than `n_attempts` attempts."""
        folder = self.calculations / name
        n_failed = len(read_failed_attempts(folder))
        return 0 < n_failed < n_attempts and not (folder / OUTPUT).exists()

    def reopen(self, name: str) -> None:
        """Let a failed calculation have its remaining attempts."""
        (self.calculations / name / FAILED).unlink(missing_ok=True)

    def forget(self, name: str) -> None:
        """Forget the failure or the output of a calculation, so that it is made again."""
        folder = self.calculations / name
        with writing(folder, CONTINUE):
            for file in (OUTPUT, UNFINISHED, FAILED, ATTEMPTS):
                (folder / file).unlink(missing_ok=True)

    def forget_failures(self) -> None:
        """Give all calculations without a result their attempts anew."""
        for name in self.failures:
            self.forget(name)
        for path in self.calculations.glob(f"*/{ATTEMPTS}"):
            path.unlink()

    def distrust(self, name: str) -> None:
        """Note that the settings of a calculation are not known, so that it is made again."""
        write_atomically(self.calculations / name / STAMP, "unknown")


def read_results(path: Path) -> list[Atoms]:
    """Structures with DFT results by ASE's names alone, each with the name of its calculation."""
    return _named(_with_results(read_frames(path), path))


def _read_kept(path: Path) -> list[Atoms]:
    """The results of a store. Their units are not judged here: rejected ones must open too."""
    frames = read_frames(path)
    for k, atoms in enumerate(frames):
        if atoms.calc is None or not {"energy", "forces"} <= atoms.calc.results.keys():
            raise QuorumError(f"{path}: structure {k} has no energy or no forces; remove it")
    return _named(frames)


def _named(frames: list[Atoms]) -> list[Atoms]:
    """Structures with the name of their calculation, and without other names for results."""
    for atoms in frames:
        for place in (atoms.info, atoms.arrays):
            for key in [key for key in place if _LABEL.search(key) and not key.endswith("_unit")]:
                del place[key]
        atoms.info.setdefault(NAME, name_of(atoms))
    return frames


def _with_results(frames: list[Atoms], path: Path) -> list[Atoms]:
    """Structures whose results are energy, forces and stress in eV and Å, and magnetic moments."""
    before: dict[int, Any] = {id(x): x.calc.results if x.calc else {} for x in frames}
    take_results(frames, path)  # it removes unconverged structures
    for atoms in frames:
        results = before[id(atoms)]
        atoms.calc.results |= {name: results[name] for name in moments.RESULTS if name in results}
    return frames
