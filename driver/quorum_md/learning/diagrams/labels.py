"""The results of DFT for a phases.toml, and the size of cell that their time allows."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import cached_property

import numpy as np
from ase import Atoms

from ...errors import QuorumError
from ...migrations.default_moments import DefaultMoments
from ...models.dft.inputs import name_of
from ...models.dft.jobs import OUTPUT, STAMP
from ...models.dft.store import NAME
from ..common.cells import USUAL_ATOMS
from ..common.labels import BaseLabels

_QUICK_ATOMS = 64
_QUICK_S = 3.0


class DiagramLabels(BaseLabels):
    """The results of DFT for a phases.toml."""

    only_kept = False  # nothing is calculated, not even to compare changed settings

    @cached_property
    def default_moments(self) -> DefaultMoments:
        """The results to which an earlier release gave magnetic moments by mistake."""
        return DefaultMoments(self.labeller)

    def compute_all(self, structures: Sequence[Atoms], n_spare: int = 0) -> list[Atoms]:
        if not self.only_kept:
            return super().compute_all(structures, n_spare)
        self.store.describe_former(structures)
        kept = {atoms.info[NAME]: atoms for atoms in map(self.default_moments.correct, self.frames)}
        if {*self.labeller.missing(structures)} - kept.keys():
            path = self.store.path
            raise QuorumError(f"{path}: lacks results that were there; put it back from a copy")
        return [kept[name] for name in map(name_of, structures) if name in kept]

    def structures(self) -> tuple[list[str], Callable[[Atoms], Atoms | None]]:
        settings = self.file.settings
        files = [*(x.file for x in settings.phases.values()), *settings.search.files]
        return files, lambda atoms: self.labeller.reference.prepare(atoms, {})


def atoms_by_time(results: Sequence[Atoms], labels: BaseLabels) -> tuple[int, float]:
    """The size of cell that suits the time of some calculations, and the shortest of these in s."""
    folders = [labels.folder / atoms.info[NAME] for atoms in results]
    pairs = [[folder / name for name in (STAMP, OUTPUT)] for folder in folders]
    times_s = [b.stat().st_mtime - a.stat().st_mtime for a, b in pairs if a.exists() and b.exists()]
    seconds = min(times_s, default=np.inf)
    return _QUICK_ATOMS if seconds < _QUICK_S else USUAL_ATOMS, seconds
