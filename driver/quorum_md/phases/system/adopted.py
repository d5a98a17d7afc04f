"""The crystals that a run has adopted, because one of its phases has turned into them."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from ase import Atoms

from ...base.files import CONTINUE, writing
from ...errors import QuorumError
from ...lammps.cells import IS_ORDERED
from ...structures.write import write_frames
from .alloy.solution import find_mixing_pair
from .input import PhasesFile, PhaseTable
from .selection import FOLDER, OF_ONE_SITE, choose_first_fractions


@dataclass(frozen=True)
class AdoptedCrystal:
    """The conventional cell of a crystal that is tried as a candidate."""

    source: str  # the phase that has turned into it
    prototype: str  # "" if it has none
    symbols: tuple[str, ...]
    cell_A: tuple[tuple[float, ...], ...]
    scaled: tuple[tuple[float, ...], ...]

    def __post_init__(self) -> None:
        lengths = {len(row) for row in (*self.cell_A, *self.scaled)}
        if lengths != {3} or len(self.cell_A) != 3 or len(self.scaled) != len(self.symbols):
            raise QuorumError("expected a cell with a position for each atom")


def locate_cell(folder: Path, name: str) -> Path:
    """Return the file of an adopted crystal in an output folder."""
    return folder / FOLDER / "adopted" / f"{name}.extxyz"


def add_adopted(
    file: PhasesFile, adopted: Mapping[str, AdoptedCrystal], successors: Mapping[str, str]
) -> dict[str, PhaseTable]:
    """Return the phases of a run file and the adopted crystals, unless these are left out.

    A compound with a successor becomes a candidate, as it may exist only when it is cold.
    """
    settings = file.settings
    tables = dict(settings.phases)
    formula = next((table.melt for table in tables.values() if table.melt), "")
    for name, crystal in adopted.items():
        if name in tables or name in settings.search.leave_out:
            continue
        x = crystal.symbols.count(find_mixing_pair(formula)[1]) / len(crystal.symbols)
        cell: dict[str, Any] = {"file": str(locate_cell(Path(settings.output.folder), name))}
        if crystal.prototype in OF_ONE_SITE:
            cell = {"structure": crystal.prototype, "lattice_A": crystal.cell_A[0][0]}
        tables[name] = PhaseTable(
            formula=formula, fractions=choose_first_fractions(x), widen=True, candidate=True, **cell
        )
    for name, successor in successors.items():
        if name in tables and successor in tables:
            tables[name] = replace(tables[name], candidate=True)
    return tables


def write_adopted(folder: Path, adopted: Mapping[str, AdoptedCrystal]) -> None:
    """Write the cells that an output folder lacks."""
    for name, crystal in adopted.items():
        path = locate_cell(folder, name)
        if path.exists():
            continue
        with writing(path.parent, CONTINUE):
            path.parent.mkdir(exist_ok=True)
        cell = Atoms(crystal.symbols, cell=crystal.cell_A, pbc=True, info={IS_ORDERED: True})
        cell.set_scaled_positions(crystal.scaled)
        write_frames(path, [cell])
