"""The options of reading, which are `elements`, `units` and `cell`, beside what a file says.

An option is used, agrees with the file, or is for another file that is read with it. Any other
option is refused, except that a cell yields to that of the file, with a warning.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import numpy as np

from ..base.arrays import Array
from ..base.elements import ISOTOPES_DA, element_of_mass
from ..base.remedies import Remedy
from ..base.text import PathLike
from ..errors import QuorumError, warn
from ..units import BOHR_A, HARTREE_EV, LAMMPS_UNITS
from .foreign import options_of, read_with_ase
from .formats import FrameHeader, stated_cell
from .label_units import STATEMENT, label_unit
from .scan import frame_format, scan

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

VACUUM = "has no cell, so its atoms are taken to be in vacuum"
# energy in eV and length in Å of each system of units
_UNITS = {name: (units.energy_eV, 1.0) for name, units in LAMMPS_UNITS.items()}
_UNITS["atomic"] = HARTREE_EV, BOHR_A
_ON_TOP_A = 0.2
_SAME = 1e-3  # relative difference of cells and units, from the digits that people type


@dataclass(frozen=True)
class Stated:
    """The options with which a file is read; None for those that are not given."""

    path: str
    elements: tuple[str, ...] | None
    units: str | None
    cell: Sequence[float] | None
    together: Sequence[PathLike] = ()  # all files that are read with these options
    _needed: dict[str, bool] = field(default_factory=dict)
    _overruled: set[str] = field(default_factory=set)  # options that have had their warning

    def is_needed(self, option: str) -> bool:
        """Return whether another file lacks what an option states, or another frame its cell."""
        if option not in self._needed:
            others = [path for path in map(str, self.together) if path != self.path]
            paths = [self.path, *others] if option == "cell" else others
            self._needed[option] = any(self._lacks(path, option) for path in paths)
        return self._needed[option]

    def _lacks(self, path: str, option: str) -> bool:
        if (kind := frame_format(path)) == "dump":
            return option != "cell"
        if not kind and option != "cell":
            return option in options_of(path)
        if not kind:
            return not all(x.cell.any() for x in read_with_ase(path, self.elements, self.units))
        for frame in scan(path, lambda _: None, grows=False):
            if option == "units":
                return frame.header.lacks_unit or frame.header.is_of_lammps
            if option == "elements":
                return frame.rows.split(None, 1)[0].isdecimal()
            if not any(frame.header.cell):
                return True
        return False

    def periodic(self, cells_A: Array, pbc: Any) -> Any:
        """Periodic directions (3,) of frames that have the cells (F, 3, 3) and `pbc` in a file."""
        from ase.geometry import cell_to_cellpar

        if self.cell is None:
            return pbc
        if not len(self.cell):
            return pbc if not pbc.any() or self.is_needed("cell") else np.zeros(3, dtype=bool)
        if "cell" in self._overruled:
            return pbc
        stated = cell_to_cellpar(stated_cell(self.cell))
        for own in map(cell_to_cellpar, np.unique(cells_A, axis=0)):
            if not (pbc.any() and np.allclose(own, stated, _SAME)) and not self.is_needed("cell"):
                found = _words(own) if pbc.any() else "atoms in vacuum"
                self._overruled.add("cell")
                warn(
                    f"{self.path}: cell: got {_words(stated)}, which is not used, as the file has "
                    f"{found}; leave the option out, or correct the file"
                )
                break
        return pbc

    def check_room(self, positions_A: Array) -> None:
        """Refuse a stated cell that puts atoms (N, 3) on top of each other."""
        from ..neighbours import NeighborList

        if self.cell is None or not len(self.cell) or not np.isfinite(positions_A).all():
            return
        neighbours = NeighborList(cutoff=_ON_TOP_A, full_list=False, n_threads=1)
        (shifts,) = neighbours.compute(positions_A, stated_cell(self.cell), np.ones(3, bool), "S")
        if shifts.any():
            raise QuorumError(
                f"{self.path}: cell: {_words(np.ravel(self.cell))} puts atoms on the images of "
                "others; give the cell of the whole structure, in Å"
            )

    def order(self, names: Iterable[str]) -> tuple[str, ...]:
        """The stated elements, for a file with these names; empty if they are not for this file."""
        if self.elements is None:
            return ()
        if not (others := {*names} - {*self.elements}):
            return self.elements
        if self.is_needed("elements"):
            return ()
        raise QuorumError(
            f"{self.path}: has {', '.join(sorted(others))} in a later frame, or not as stated, "
            f"beside {', '.join(self.elements)}; {Remedy.ELEMENTS}, or state none"
        )

    def check_header(self, header: FrameHeader, atoms: Atoms | None = None) -> None:
        """Refuse units that are not those of a frame of xyz, or of the results of its `atoms`."""
        is_used = header.is_of_lammps and self.units in LAMMPS_UNITS
        self._check_units(header.length_A, None if is_used else atoms)

    def _check_units(self, length_A: float, atoms: Atoms | None) -> None:
        if self.units is None:
            return
        if self.units not in _UNITS:
            raise QuorumError(f"{self.path}: units: got {self.units}, expected {', '.join(_UNITS)}")
        stated_eV, stated_A = _UNITS[self.units]
        energy_eV = atoms and _energy_unit_eV(atoms)
        if atoms and str(atoms.info.get("length_unit")).lower() == "bohr":
            length_A = BOHR_A
        pairs = (stated_eV, energy_eV or stated_eV), (stated_A, length_A)
        if all(math.isclose(x, y, rel_tol=_SAME) for x, y in pairs) or self.is_needed("units"):
            return
        raise QuorumError(
            f"{self.path}: units: got {self.units}, but its format has others; leave the option "
            "out, and state other units in extended XYZ, as in energy_unit=hartree length_unit=bohr"
        )

    def apply(self, images: Sequence[Atoms]) -> None:
        """Give the structures of `read_with_ase` their cell, and refuse options that disagree."""
        used = options_of(self.path)
        if "elements" not in used:
            self.order({name for atoms in images for name in _names(atoms, self.elements or ())})
        for atoms in images:
            if "units" not in used:
                self._check_units(1.0, atoms)
            if atoms.cell.any():
                atoms.pbc = self.periodic(atoms.cell.array[None], atoms.pbc)
            elif self.cell is not None:
                atoms.cell = stated_cell(self.cell)
                atoms.pbc = atoms.cell.any()
                if atoms is images[0]:
                    self.check_room(atoms.positions)
            if self.cell is not None and atoms.calc:  # ASE drops results once a structure changes
                atoms.calc.atoms = atoms.copy()


def _words(numbers: Iterable[float]) -> str:
    return " ".join(f"{number:.5g}" for number in numbers)


def _names(atoms: Atoms, stated: Sequence[str]) -> set[str]:
    """Symbols of a structure; D and T for hydrogen of such masses, if they are `stated`."""
    names = {*atoms.symbols.species()}
    isotopes = {element_of_mass(mass) for mass in {*atoms.get_masses()[atoms.numbers == 1]}}
    if isotopes & {*stated} & {*ISOTOPES_DA}:
        return names - {"H"} | {name or "H" for name in isotopes}
    return names


def _energy_unit_eV(atoms: Atoms) -> float | None:
    """Unit of the energies of a structure; None if it has no energies and no forces."""
    info: Mapping[str, Any] = atoms.info
    for key in info:
        if STATEMENT.match(key) and key.lower().startswith("energy"):
            return label_unit(str(info[key]), "energy").size
    keys = " ".join(map(str, (*info, *atoms.arrays))).lower()
    return 1.0 if atoms.calc is not None or "energ" in keys or "force" in keys else None
