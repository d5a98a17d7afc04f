"""The labels of a round of a surrogate: structures that need no model, or frames of its runs."""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...base.team import Team
from ...errors import QuorumError
from ...lammps.collapse import AGAINST_HOLES
from ...models import load_potential
from ...models.dft.reference import Reference
from ...phases.system.system import System
from ..common.cells import COLLIDING, FIRST, USUAL_ATOMS, has_order
from ..common.label_counts import keep_label_count, read_label_count
from ..common.phase_cells import Cells
from ..common.short_runs import AROUND, OF_BINARY, RoundSize, ShortRuns, find_outer_meltings_K
from .labels import Teacher, label_structures, name_phase, relax_crystals

_BEYOND_FRACTIONS = {False: 0.3, True: 0.08}  # of a solution that may widen, by `is_ordered`


def is_first(atoms: Atoms) -> bool:
    """Return whether a label is of a structure that was made without a model."""
    return bool(atoms.info["config_type"].endswith(FIRST))


@dataclass
class Sampler:
    """Makes structures on the first rank, and lets all ranks label them.

    Args:
        system: has the candidates among its phases.
        folder: that of the surrogate.
        known: the labels of the earlier rounds.
        comm: the MPI communicator of the first rank alone.
        in_time: raises `OutOfTime` at the time limit.
    """

    team: Team[Teacher]
    system: System
    folder: Path
    known: Sequence[Atoms]
    comm: Any
    in_time: Callable[[], None]

    def __post_init__(self) -> None:
        statics = relax_crystals(self.team, self.system)
        self._cells = Cells(self.system, Reference(), statics, USUAL_ATOMS)
        for phase in (one for one in self.system.phases if one.is_solution and not one.is_melt):
            margin = _BEYOND_FRACTIONS[phase.is_ordered] * phase.table.widen
            ends = np.clip(np.add(phase.fractions, [-margin, margin]), *phase.widest_fractions)
            self._cells.widened[phase.name] = (*ends.tolist(),)

    @property
    def has_order(self) -> bool:
        """True if a crystal keeps some pairs of elements apart, as a salt does."""
        return any(has_order(static.distances_A) for static in self._cells.statics)

    @property
    def new_phases(self) -> set[str]:
        """The names of the phases that lack their first structures."""
        labelled = {*map(name_phase, filter(is_first, self.known))}
        return {phase.name for phase in self.system.phases} - labelled

    def label_first(self, rng: Generator) -> list[Atoms]:
        """Return labels of displaced crystals and packed melts, for the `new_phases`."""
        names = self.new_phases
        every = *self._cells.first_structures(rng), *self._cells.mixed_structures(rng)
        structures = [atoms for atoms in every if name_phase(atoms) in names]
        began = time.monotonic()
        results = label_structures(self.team, structures)
        keep_label_count(self.folder, (time.monotonic() - began) / len(structures), USUAL_ATOMS)
        if lost := names - {*map(name_phase, filter(is_first, results))}:
            raise QuorumError(
                f"all small cells of {' and '.join(sorted(lost))} lie in a hole of the potential, "
                f"so no surrogate can be fitted; {AGAINST_HOLES}"
            )
        return results

    def guess_meltings_K(self, model: Path, rng: Generator) -> list[float]:
        """Return the lowest and the highest rough melting point of a surrogate."""
        statics = [static for static in self._cells.statics if not static.phase.table.candidate]
        guesses_K = self._open_runs(model).melting_guesses_K((), rng, statics)
        return find_outer_meltings_K(statics, guesses_K)

    def surround(self, meltings_K: Sequence[float]) -> list[float]:
        """Return the range of the runs around the lowest and the highest melting point."""
        return [*np.multiply(meltings_K, OF_BINARY if self.system.axis else AROUND)]

    def label_runs(
        self, model: Path, range_K: Sequence[float], has_collapsed: bool, rng: Generator
    ) -> list[Atoms]:
        """Return labels of short runs of a surrogate across a range of temperatures.

        A surrogate that `has_collapsed` also gets melts in which atoms collide.
        """
        size = RoundSize(self.system, True, read_label_count(self.folder))
        structures = self._open_runs(model).structures(range_K, self.known, size, rng)
        for atoms in structures:
            atoms.info.pop("held_out", None)  # the links judge a surrogate
        if has_collapsed:
            structures += self._cells.mixed_structures(rng, COLLIDING)
        return label_structures(self.team, structures)

    def _open_runs(self, model: Path) -> ShortRuns:
        fit = model, load_potential(model), self.known
        return ShortRuns.from_fit(self._cells, *fit, in_time=self.in_time, comm=self.comm)
