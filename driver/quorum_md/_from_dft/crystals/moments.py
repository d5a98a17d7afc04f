"""The initial magnetic moments that the files of crystals give to all phases of a diagram."""

from __future__ import annotations

from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np

from ..._dft.reference import Reference
from ..._material.cells import LEAST_MOMENT, read_magnetic_cell
from ..._messages.reasons import Problem
from ..input import DiagramFile


@dataclass(frozen=True)
class FileMoments:
    """Moments in μB from the files of a run file."""

    by_phase: dict[str, list[Any]] = field(default_factory=dict)  # on each site of its cell
    by_element: dict[str, float] = field(default_factory=dict)  # for all other phases

    def __bool__(self) -> bool:
        return bool(self.by_phase or self.by_element)

    def add_to(self, reference: Reference) -> Reference:
        """Return a reference method that gives these moments to its structures."""
        by_element = {**self.by_element, **reference.magnetic_moments}
        return replace(reference, magnetic_moments=by_element, site_moments=self.by_phase)

    def contradicts(self, stored: FileMoments) -> bool:
        """Return whether results with the `stored` moments are of another magnetic state."""
        sites = ((stored.by_phase.get(name, x), x) for name, x in self.by_phase.items())
        has_other_sites = any(before != now for before, now in sites)
        return has_other_sites or self.by_element != stored.by_element or bool(self) != bool(stored)


def read_file_moments(file: DiagramFile) -> FileMoments:
    """Collect the moments of all crystals; raises `QuorumError` if those of a phase are ambiguous.

    An ordered crystal keeps the moments of its file. In other phases an element has its entry in
    `magnetic_moments`, or else its mean in the first file, if the moments there are parallel.
    """
    settings = file.settings
    cells = [(path, read_magnetic_cell(file, path)) for path in settings.search.files]
    moments = FileMoments()
    for name, table in settings.phases.items():
        if table.file and (cell := read_magnetic_cell(file, table.file, bool(table.formula))):
            cells.append((table.file, cell))
            if not (table.is_alloy or table.fractions):
                moments.by_phase[name] = cell.get_initial_magnetic_moments().round(3).tolist()
    has_other_phases = bool(settings.search.formula) or len(moments.by_phase) < len(settings.phases)
    for path, cell in cells:
        if cell is None:
            continue
        if path in settings.search.files:  # so that a change is noticed before the search
            moments.by_phase[f"./{path}"] = cell.get_initial_magnetic_moments().round(3).tolist()
        for element in sorted({*cell.symbols} - settings.dft.magnetic_moments.keys()):
            values = cell.get_initial_magnetic_moments()[cell.symbols == element]
            if np.abs(values).max() < LEAST_MOMENT:
                continue
            if values.ndim == 1 and values.min() * values.max() >= 0:
                moments.by_element.setdefault(element, round(float(values.mean()), 3))
            elif has_other_phases:
                fact = f"{path} has moments of {element} that are not parallel"
                advice = f"give its moment in the other phases, as in {{ {element} = 2 }}, or 0"
                raise file.error("dft", Problem(fact, advice, "magnetic_moments"))
    return moments
