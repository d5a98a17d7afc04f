"""Committees of ASE calculators or of several files, with their spread scaled.

They cannot be exported as one metatomic file, so `calibrate` writes a Python file of members.
"""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from ..base.arrays import Array, Integers
from ..base.checks import expect
from ..base.outputs import CALIBRATED, CalibratedFile
from .calculators import JoinedPotential
from .frozen import JoinedFrozen
from .potential import Evaluation, Frozen, Potential, Question


@dataclass(frozen=True)
class Calibrated:
    """A committee whose members lie `alpha` times as far from their mean; the mean is unchanged.

    Give it to `load_potential`, or as `members` of a Python file.

    Attributes:
        source: the committee, as `load_potential` takes it.
        alpha: factor on the spread.
    """

    source: Any
    alpha: float

    def __post_init__(self) -> None:
        expect(0 <= self.alpha < np.inf, "alpha", self.alpha, "a factor of 0 or more")


class ScaledPotential(JoinedPotential):
    """The potential of a `Calibrated`. Its members have no names, as they are no longer those."""

    def __init__(self, potential: Potential, calibrated: Calibrated) -> None:
        is_plain = type(potential) is JoinedPotential and potential.weighting is None
        super().__init__(potential.parts if is_plain else [potential])  # type: ignore[attr-defined]
        self.files = potential.files
        self.aligns, self.calibrated = potential.aligns, calibrated

    @property
    def member_names(self) -> tuple[str, ...]:
        return ()

    def scaled(self, columns: Array) -> Array:
        """Columns (…, K) scaled about their mean. The map is symmetric, so it serves gradients."""
        mean = columns.mean(axis=-1, keepdims=True)
        return mean + self.calibrated.alpha * (columns - mean)

    def join(self, structures: Sequence[Atoms], parts: Sequence[Evaluation]) -> Evaluation:
        return self._scaled_evaluation(super().join(structures, parts))

    def remainders(self, structures: Sequence[Atoms], gradients: bool) -> Evaluation:
        return self._scaled_evaluation(super().remainders(structures, gradients))

    def _scaled_evaluation(self, plain: Evaluation) -> Evaluation:
        tables = plain.atom_energies_eV
        return Evaluation(
            self.scaled(plain.energies_eV),
            None if tables is None else [self.scaled(table) for table in tables],
            lambda cotangents: plain.gradient(self.scaled(cotangents)),
        )

    def frozen(self, atoms: Atoms) -> Frozen:
        plain = super().frozen(atoms)
        return _ScaledFrozen(self, plain) if isinstance(plain, JoinedFrozen) else plain


class _ScaledFrozen(JoinedFrozen):
    """Local energies of joined potentials, scaled."""

    def __init__(self, potential: ScaledPotential, plain: JoinedFrozen) -> None:
        vars(self).update(vars(plain))
        self._scaled = potential.scaled

    def totals(self, numbers: Integers) -> Array:
        return self._scaled(super().totals(numbers))

    def answers(self, numbers: Integers, questions: Sequence[Question]) -> list[Array]:
        return [self._scaled(rows) for rows in super().answers(numbers, questions)]


def write_members(
    out: Path, files: Sequence[Path], potential: Potential, alpha: float, remark: str
) -> None:
    """Write a Python file of members: those of `potential`, from `files`, scaled by `alpha`.

    If these were calibrated before, the file names their own files, so that it may replace one.
    """
    if isinstance(potential, ScaledPotential) and CalibratedFile(files[0]).is_ours():
        files, alpha = potential.calibrated.source, alpha * potential.calibrated.alpha
    names = [os.path.relpath(Path(file).resolve(), out.resolve().parent) for file in files]
    CalibratedFile(out).write(
        f"{CALIBRATED}: {remark}\n"
        "from pathlib import Path\n\n"
        "from quorum_md.models import Calibrated\n\n"
        "here = Path(__file__).resolve().parent\n"
        f"members = Calibrated([{', '.join(f'here / {x!r}' for x in names)}], alpha={alpha!r})\n"
    )
