"""Stored results that have the default magnetic moments of ASE, which nobody asked for.

Up to 0.4.0, a named lattice of Fe, Co or Ni gave these to its perfect crystals and first
structures, but not to the frames of runs. One calculation shows whether that has mattered.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

import numpy as np
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from ..base.progress_log import logger
from ..base.reasons import Kind, Reason
from ..lammps.cells import sites_of
from ..models.dft.inputs import MOMENTS, name_of
from ..models.dft.labeller import Labeller
from ..models.dft.reference import FERROMAGNETS
from ..models.dft.store import NAME

_HARMLESS = "default moments"  # among the compared results of a store, if they change nothing


@dataclass
class DefaultMoments:
    """The results of a labeller that have such moments."""

    labeller: Labeller
    of_files: Collection[str] = ()  # names of searched crystals whose files may have moments

    def correct(self, atoms: Atoms) -> Atoms:
        """Return a copy with the moments that the input gives; the same object if it has them."""
        moments = atoms.get_initial_magnetic_moments()
        phase = atoms.info.get("config_type", "").partition(":")[0]
        if (
            phase in self.of_files
            or np.ptp(moments)
            or moments.flat[0] not in FERROMAGNETS.values()
        ):
            return atoms
        right = self.labeller.reference.prepare(sites_of(atoms), {}, phase=phase)
        if np.array_equal(right.get_initial_magnetic_moments(), moments):
            return atoms
        copy = atoms.copy()
        copy.set_initial_magnetic_moments(None)
        copy.set_initial_magnetic_moments(right.arrays.get(MOMENTS))
        if atoms.calc is not None:
            copy.calc = SinglePointCalculator(copy, **atoms.calc.results)
            copy.info[NAME] = name_of(copy)
        return copy

    @property
    def affected(self) -> list[Atoms]:
        """The results with default moments."""
        return [x for x in self.labeller.store.frames if self.correct(x) is not x]

    @property
    def doubts(self) -> list[Reason]:
        """The reason against all values of the folder, unless the moments proved harmless."""
        if not self.affected or _HARMLESS in self.labeller.store.record.compared:
            return []
        fact = (
            f"{len(self.affected)} DFT results have the default magnetic moments of ASE, and not "
            "those of the run file"
        )
        advice = "resume the run, which tests one of them, and repeats them if it matters"
        return [Reason(Kind.MIXED_SETTINGS, fact, advice)]

    def adopt(self) -> str:
        """Keep the results under the right moments if that changes nothing; else say what does."""
        store = self.labeller.store
        for doubt in self.doubts:
            logger.info(f"{doubt.fact}; computing one again, to compare")
            if differences := self.labeller.compare(self.affected, self.correct):
                return f"the default magnetic moments of ASE change {differences}"
            store.record.compared.append(_HARMLESS)
            store.save_record()
        if self.affected:
            store.replace([*{x.info[NAME]: x for x in map(self.correct, store.frames)}.values()])
        return ""
