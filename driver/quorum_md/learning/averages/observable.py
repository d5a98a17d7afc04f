"""The observables of a loop, tried on the perfect crystal before anything is calculated."""

from __future__ import annotations

import difflib
import os
import re
import tempfile
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path

import numpy as np
from ase import Atoms

from ...analysis import check_observable
from ...base.files import sha256_of
from ...base.reasons import Problem, problem_in
from ...errors import QuorumError
from ...models.dft.inputs import bare
from ...observables import MOVING, RECIPES, compute
from ...observables.unit_cell import UNITS
from ...runs.lammps.thermo_names import ALIASES
from ...structures.write import write_frames
from .input import MELTING_POINT, MIXING_ENTHALPY, TRANSITION, LearnFile, StructureTable

_COLUMNS = {  # that the runs of each engine write
    "lammps": ["Temp", "PotEng", "Volume", "Press", "Lx", "Ly", "Lz"],
    "i-pi": ["temperature", "potential", "volume", "pressure_md"],
}
_ORDER = "short_range_order"  # each of its numbers is a goal
_EDGES = ("lx", "ly", "lz")
# observables that are a power of lengths, and that power
_POWERS = dict.fromkeys(("lattice_parameter", "a", "b", "c", *_EDGES), 1) | {
    "volume": 3,
    "density": 3,
}


def resolved_observable(file: LearnFile, name: str, crystal: Atoms) -> str:
    """An observable as `analysis.average` takes it in the folder of learn.toml; raises
    `QuorumError` unless the runs of this crystal give it."""
    engine, structure = file.settings.run.engine, file.settings.structure
    columns, head = _COLUMNS[engine], name.partition(":")[0]
    if (ALIASES.get(name, name) if engine == "lammps" else name.partition("{")[0]) in columns:
        return name
    if problem := _unfit(name, structure):
        raise file.error("average", f"observable: {problem}")
    if name == MIXING_ENTHALPY:
        return name
    try:
        with _as_file(crystal) as path, chdir(file.root):
            tried = check_observable(
                name, columns=columns, unit_cell=path, one_number=head != _ORDER
            )
        if tried == name:
            return name
        # it is one of the unit cell, which is that of the user
        if structure.structure:
            return check_observable(f"{name}:{structure.structure}")
        return check_observable(name, unit_cell=file.place(structure.file))
    except QuorumError as error:
        found = problem_in(error)
        if found.subject != "observable":
            found = Problem(found, subject="observable")
        raise file.error("average", found) from error


def _unfit(name: str, structure: StructureTable) -> str:
    """The reason why a name is no goal for this phase and formula; "" if it may be one."""
    head, goals = name.partition(":")[0], [MELTING_POINT, TRANSITION, MIXING_ENTHALPY]
    if name not in goals and (near := difflib.get_close_matches(name.lower(), goals, cutoff=0.8)):
        return f'got "{name}"; did you mean "{near[0]}"?'
    if head in (MIXING_ENTHALPY, _ORDER) and not structure.formula:
        return f"{head} needs an alloy, whose atoms swap their sites; give the crystal its formula"
    if structure.phase == "melt":
        is_of_sites = head in (*UNITS, "unit_cell", "lattice_parameter") or (
            head == _ORDER and "windows" not in name
        )
        return f"a melt has no {name}; ask for density, or remove phase" if is_of_sites else ""
    if structure.formula and follows_atoms(name):
        return f"{name} follows atoms in time, which swaps do not allow; remove it, or formula"
    return ""


def follows_atoms(observable: str) -> bool:
    """True if an observable follows atoms in time, which needs a global thermostat."""
    return RECIPES.get(observable.partition(":")[0]) in MOVING


def digests_of(file: LearnFile) -> dict[str, str]:
    """SHA-256 of each file of a function or model that an observable names."""
    words = (x for name in file.settings.average.names for x in re.split("[:,=]", name))
    paths = {x: file.place(os.path.expanduser(x)) for x in words if x.endswith((".py", ".pt"))}
    return {name: sha256_of(path) for name, path in paths.items() if path.is_file()}


def allowed_strain(observable: str, error: float, crystal: Atoms) -> float | None:
    """Relative error of lengths that an error of the observable allows; None if it is no length."""
    head, colon, options = observable.partition(":")
    if (name := ALIASES.get(head, head).lower()) not in _POWERS:
        return None
    if name in _EDGES:
        value = np.diag(crystal.cell.standard_form()[0])[_EDGES.index(name)]
    else:
        with _as_file(crystal) as path:
            value = np.ravel(compute(f"{name}{colon}{options}", path).values)[0]
    return float(error / abs(value) / _POWERS[name])


@contextmanager
def _as_file(crystal: Atoms) -> Iterator[Path]:
    with tempfile.TemporaryDirectory() as folder:
        write_frames(path := Path(folder, "crystal.extxyz"), [bare(crystal, step=0)])
        yield path
