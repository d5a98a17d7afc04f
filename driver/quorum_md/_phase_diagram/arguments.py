"""The run file that stands for the arguments of `phase_diagram`."""

from __future__ import annotations

import io
import json
import os
import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import ase.io
import numpy as np
from ase import Atoms

from .._dft.inputs import MOMENTS
from .._io.files import CONTINUE, write_atomically, writing
from .._io.outputs import OutputFile
from .._material.cells import PHASE_NAME, sites_of
from ..errors import QuorumError
from ..phases._inner import PhaseTable, entries_of

Tables = dict[str, dict[str, Any]]  # of a run file, by title
_HEADING = "# Written by quorum_md.phase_diagram, which replaces it with each call."
_CELLS = "quorum_cells"  # folder of the crystals that were given as `Atoms`
_PATH_KEYS = ("file", "files", "molecule", "model", "script", "results")


class _GeneratedRunFile(OutputFile):
    """A run file that no user has written."""

    holds = "a run file that phase_diagram wrote"
    pattern = re.escape(_HEADING).encode()


def merge_tables(given: Tables, settings: Any) -> Tables:
    """Return the tables of the arguments that are not None, with further `settings`."""
    if not isinstance(settings, Mapping) or not all(
        isinstance(x, Mapping) for x in settings.values()
    ):
        raise QuorumError(
            f"settings: got {settings!r:.60}, expected keys by their table; write it like "
            '{"run": {"atoms": 500}}'
        )
    tables: Tables = {}
    for title, table in (*given.items(), *settings.items()):
        for key, value in ((key, x) for key, x in table.items() if x is not None):
            if key in tables.setdefault(title, {}):
                raise QuorumError(f"settings: [{title}] {key} is an argument too; give it once")
            tables[title][key] = _make_absolute(key, value)
    return tables


def _make_absolute(key: str, value: Any) -> Any:
    """Return a value whose files are found from any folder."""
    if isinstance(value, Mapping):
        return {name: _make_absolute(name, x) for name, x in value.items()}
    if key in _PATH_KEYS and isinstance(value, list | tuple):
        return [_make_absolute(key, x) for x in value]
    is_file = key in _PATH_KEYS and isinstance(value, str | os.PathLike) and os.path.isfile(value)
    return os.path.abspath(value) if is_file else value


def convert_phases(phases: Any, with_melt: bool) -> tuple[dict[str, Any], dict[str, bytes]]:
    """Return the table [phases] for the argument `phases`, and the files that it names.

    If all phases are `Atoms`, `with_melt` adds their melt.
    """
    named = _name_phases(phases)
    table: dict[str, Any] = {}
    files = {}
    for name, phase in named.items():
        if not (isinstance(name, str) and re.fullmatch(PHASE_NAME, name)):
            raise QuorumError(f"phases: got the name {name!r}, expected letters, digits, - and _")
        if isinstance(phase, Atoms):
            table[name] = {"file": f"{_CELLS}/{name}.extxyz"}
            files[table[name]["file"]] = _format_cell(name, phase)
        elif isinstance(phase, Mapping):
            table[name] = phase
        else:
            raise QuorumError(
                f"phases: {name} is {phase!r:.40}, expected Atoms or keys of [phases]; write it "
                'like {"structure": "fcc", "formula": "Cu"}'
            )
    if with_melt and named and len(files) == len(named):
        if "melt" in named:
            raise QuorumError("phases: melt is given as Atoms, which are crystals; leave it out")
        formulas = {cell.get_chemical_formula(empirical=True) for cell in named.values()}
        elements = "".join(dict.fromkeys(x for cell in named.values() for x in cell.symbols))
        table["melt"] = {"melt": min(formulas)}
        if len(formulas) > 1:
            table["melt"] = {"melt": elements, "fractions": [0, 1]}
    return table, files


def _name_phases(phases: Any) -> Mapping[str, Any]:
    if isinstance(phases, Mapping):
        return phases
    cells = [phases] if isinstance(phases, Atoms) else phases
    if isinstance(cells, Sequence) and all(isinstance(cell, Atoms) for cell in cells):
        named = {cell.get_chemical_formula(empirical=True): cell for cell in cells}
        if len(named) == len(cells):
            return named
    raise QuorumError(
        "phases: expected Atoms of different formulas, or phases by name; write it like "
        '{"fcc": bulk("Cu"), "bcc": bulk("Cu", "bcc", a=2.9)}'
    )


def _format_cell(name: str, atoms: Atoms) -> bytes:
    """Return a crystal as extended XYZ, with its masses and magnetic moments."""
    if atoms.cell.rank < 3 or not len(atoms):
        raise QuorumError(f"phases: {name} lacks atoms or a cell with three edges; give a crystal")
    if any(len(x) > 1 or min(x.values()) < 0.99 for x in atoms.info.get("occupancy", {}).values()):
        raise QuorumError(
            f"phases: {name} has partial occupancies, expected one element on each site; give "
            '{"file": its CIF, "formula": its formula}'
        )
    cell = sites_of(atoms)
    for key in filter(atoms.has, ("masses", MOMENTS)):
        cell.set_array(key, atoms.arrays[key])
    text = io.StringIO()
    ase.io.write(text, cell, format="extxyz")
    return text.getvalue().encode()


def write_run_file(path: Path, tables: Tables, files: Mapping[str, bytes]) -> None:
    """Write a run file, and beside it the `files` that it names. A user's own is not replaced."""
    lines = [_HEADING]
    for title, table in tables.items():
        lines += ["", f"[{title}]", *_format_entries(table)]
    _GeneratedRunFile(path).write("\n".join([*lines, ""]))
    for name, content in files.items():
        place = path.parent / name
        with writing(place, CONTINUE):
            place.parent.mkdir(exist_ok=True)
        write_atomically(place, content)


def _format_entries(table: Mapping[str, Any]) -> list[str]:
    return [f"{key} = {_format_value(key, value)}" for key, value in table.items()]


def _format_value(key: str, value: Any) -> str:
    """Return a value as TOML."""
    if isinstance(value, np.ndarray | np.generic):
        value = value.tolist()
    if isinstance(value, PhaseTable | Mapping):
        entries = entries_of(value) if isinstance(value, PhaseTable) else _format_entries(value)
        return f"{{ {', '.join(entries)} }}"
    if isinstance(value, list | tuple):
        return f"[{', '.join(_format_value(key, x) for x in value)}]"
    if isinstance(value, str | os.PathLike):
        return json.dumps(os.fspath(value), ensure_ascii=False)
    if not isinstance(value, int | float):
        raise QuorumError(f"{key}: got {value!r:.40}, expected a number, a text, a path or a list")
    return str(value).lower()
