"""The masses that the files of a run file's structures have, as masses of its [potential]."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import replace
from typing import Any

from ase import Atoms

from .._parsing.elements import ISOTOPES_DA, _is_natural, mass_Da
from .._parsing.toml_input import InputFile
from ..lammps import scripts
from ..structures.beside import _masses_of_types
from .potential import PotentialTable, with_elements

_ROUNDED = 0.02  # relative difference up to which the mass in a script is that in a file
_GIVE = "give masses_Da, with one mass for each of elements"


def with_isotopes(
    file: InputFile[Any], table: PotentialTable, names: list[str], structures: Iterable[Atoms]
) -> PotentialTable:
    """As `with_elements`, and with the masses of some structures unless the table has its own.

    D or T among the elements of the table stands for hydrogen of that mass. Raises `QuorumError`
    if an element has several masses, as LAMMPS gets one type for it.
    """
    found: dict[str, set[float]] = {}
    if "H" not in table.elements and len(heavy := {*table.elements} & {*ISOTOPES_DA}) == 1:
        found["H"] = {ISOTOPES_DA[name] for name in heavy}
        table = replace(table, elements=tuple("H" if x in heavy else x for x in table.elements))
    table = with_elements(file, table, names)
    for atoms in structures:
        for name, mass in zip(atoms.symbols, atoms.arrays.get("masses", ()), strict=False):
            found.setdefault(name, set()).add(float(mass))
    own = {x: y for x, y in found.items() if not all(_is_natural(m, mass_Da(x)) for m in y)}
    if table.masses_Da or not own:
        return table
    masses_Da, of_script = [], _read_script_masses_Da(file, table)
    for kind, name in enumerate(table.elements, 1):
        low, *_, high = sorted([*own.get(name, [of_script.get(kind, mass_Da(name))])] * 2)
        if not _is_natural(low, high):
            fact = f"{name} has {low:g} and {high:g} Da in the structures, expected one mass"
            raise file.error("potential", f"{fact}; {_GIVE}")
        if not math.isclose(of_script.get(kind, low), low, rel_tol=_ROUNDED):
            fact = (
                f"{name} has {low:g} Da in a structure, but {of_script[kind]:g} in {table.script}"
            )
            raise file.error("potential", f"{fact}; {_GIVE}")
        masses_Da.append(of_script.get(kind, low))
    is_stated = masses_Da == [of_script.get(kind) for kind in range(1, len(masses_Da) + 1)]
    return table if is_stated else replace(table, masses_Da=tuple(masses_Da))


def _read_script_masses_Da(file: InputFile[Any], table: PotentialTable) -> dict[int, float]:
    """The masses that the script of a table gives to its types."""
    if not table.script:
        return {}
    lines = scripts.read_script(file.place, table.script, f"{file.path}: [potential]: script")
    commands = [("create_box", str(len(table.elements))), *(line.words for line in lines)]
    return _masses_of_types(commands, file.root)
