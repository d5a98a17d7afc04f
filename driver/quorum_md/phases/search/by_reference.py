"""The search for crystals with DFT or another reference method."""

from __future__ import annotations

import json
import math
from collections.abc import Sequence
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path

from ase import Atoms

from ...base.progress_log import logger
from ...errors import few
from ...models.dft.inputs import name_of
from ...models.dft.labeller import Budget, Labeller, NeedsUser
from ...models.dft.reference import Reference
from ...models.dft.store import Store
from ..system.selection import FOLDER, Search, SearchFile
from .calculations import choose_calculations
from .relaxation import Relaxation, calculate_step, relax_all
from .search import candidates_of, kept_search, run_search


def searched(file: SearchFile, reference: Reference, end: float) -> Search:
    """The search of a run file, which is made unless it has ended before.

    Other settings of DFT repeat it, unless they have results of the loop to be compared with.
    Raises `NeedsUser` if DFT keeps failing for a crystal that may be near the hull.
    """
    search = kept_search(file)
    if search and search.doubts:
        logger.info(f"{search.doubts[0].fact}, so it continues")
        search = None
    store = Store(file.folder)
    if search and (not search.relaxed or (store.frames and not store.record.is_rejected)):
        return search
    folder = file.folder / FOLDER
    ignored = [file.folder, file.place(Path(file.path).name)]
    labeller = Labeller(reference, Store(folder), Budget(end=end), ignored)
    candidates = candidates_of(file)
    with closing(labeller):
        starts = [
            Relaxation(candidate, 0.0, 0.0).prepare_step(reference) for candidate in candidates
        ]
        settings = choose_calculations(labeller, starts, search.settings if search else "")
        if search and search.settings == settings:
            return search
        method = _Reference(labeller, file.settings.search.above_hull_meV / 1e3)
        return run_search(file, method, settings)


@dataclass(frozen=True)
class _Reference:
    """The `Method` of a search with a reference. Crystals within the margin must not fail."""

    labeller: Labeller
    margin_eV: float
    name: str = "DFT"

    def relax(self, relaxations: Sequence[Relaxation]) -> None:
        relax_all(relaxations, self.labeller)
        _check_failures(relaxations, self.labeller, self.margin_eV)

    def calculate(self, relaxations: Sequence[Relaxation]) -> list[Atoms]:
        structures = [
            relaxation.prepare_step(self.labeller.reference) for relaxation in relaxations
        ]
        results = calculate_step(structures, self.labeller)
        for relaxation, result in zip(relaxations, results, strict=True):
            relaxation.failure = result if isinstance(result, str) else ""
        _check_failures(relaxations, self.labeller, math.inf)
        return [result for result in results if isinstance(result, Atoms)]


def _check_failures(
    relaxations: Sequence[Relaxation], labeller: Labeller, margin_eV: float
) -> None:
    """Raise `NeedsUser` if a crystal has failed that may come within `margin_eV` of the hull.

    The next start then repeats its calculation.
    """
    # a cheap model that only screens a crystal may well fail for it
    needed = (relaxation for relaxation in relaxations if not relaxation.is_screened)
    failed = [
        relaxation
        for relaxation in needed
        if relaxation.failure and not relaxation.is_hopeless(margin_eV)
    ]
    if not failed:
        return
    calculations = [name_of(relaxation.prepare_step(labeller.reference)) for relaxation in failed]
    for name in calculations:
        labeller.store.forget(name)
    labeller.store.forget_failures()
    names = [*dict.fromkeys(relaxation.candidate.name for relaxation in failed)]
    advice = "fix it, and start again"
    if len(failed) < len(relaxations):
        advice += f", or if you can rule that out, add {json.dumps(names)} to leave_out in [search]"
    raise NeedsUser(
        f"{labeller.store.calculations / calculations[0]}: DFT has failed for {few(names)}, which "
        f"may be stable: {failed[0].failure}; {advice}"
    )
