"""The observable of a loop, tried on the perfect crystal before anything is calculated."""

from __future__ import annotations

import difflib
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import numpy as np
from ase import Atoms

from ..analysis import check_observable
from ..errors import QuorumError
from ..observables import compute
from ..runs.lammps.script import ALIASES
from ..structures._write import write_frames
from ._dft.inputs import bare
from .input import MELTING_POINT, LearnFile

_COLUMNS = {  # that the runs of each engine write
    "lammps": ["Temp", "PotEng", "Volume", "Press", "Lx", "Ly", "Lz"],
    "i-pi": ["temperature", "potential", "volume", "pressure_md"],
}
_EDGES = ("lx", "ly", "lz")
# observables that are a power of lengths, and that power
_POWERS = dict.fromkeys(("lattice_parameter", "a", "b", "c", *_EDGES), 1) | {
    "volume": 3,
    "density": 3,
}


def resolved_observable(file: LearnFile, crystal: Atoms) -> str:
    """The observable as `analysis.average` takes it; raises `QuorumError` unless the runs of this
    crystal give it as one number."""
    name, engine = file.settings.average.observable, file.settings.run.engine
    columns = _COLUMNS[engine]
    if (ALIASES.get(name, name) if engine == "lammps" else name.partition("{")[0]) in columns:
        return name
    if difflib.get_close_matches(name.lower(), [MELTING_POINT], cutoff=0.8):
        raise file.error("average", f'observable: got "{name}"; did you mean "{MELTING_POINT}"?')
    try:
        with _as_file(crystal) as path:
            if check_observable(name, columns=columns, unit_cell=path, one_number=True) == name:
                return name
        # it is one of the unit cell, which is that of the user
        return check_observable(name, unit_cell=file.place(file.settings.structure.file))
    except QuorumError as error:
        problem = str(error).removeprefix("observable: ")
        raise file.error("average", f"observable: {problem}") from error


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
