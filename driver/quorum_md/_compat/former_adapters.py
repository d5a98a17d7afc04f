"""Functions and classes of released versions that the package itself no longer uses.

`former.NAMES` leads their former names here. No module of the package imports this one.
"""

from collections.abc import Callable, Sequence
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

import numpy as np

from .._io.outputs import ModelFile, check_outputs
from ..analysis.transport import measure
from ..averages import function_of_average
from ..errors import warn
from ..runs.lammps import log
from ..runs.lammps.log import ThermoTable


def read_log(path: Any) -> SimpleNamespace:
    """Read a LAMMPS log into an object with the attribute `tables`, instead of a list."""
    return SimpleNamespace(tables=log.read_log(path))


def read_with_ase(path: Any, index: str) -> Any:
    """Read the structures that `index` selects: one for "0" or "-1", a list for ":" or "::10"."""
    from ase.io.formats import string2index

    from ..structures import foreign

    return foreign.read_with_ase(path)[string2index(index)]


class Limits(NamedTuple):
    """Limits beyond which a pinned run is refused; now an argument of `pinning.analyse`."""

    lateral_GPa: float | None = None


def function_of_averages(
    function: Callable[..., float],
    series: Sequence[Any],
    member_energies_eV: Any,
    *,
    averaged: Callable[..., Sequence[Any]] | None = None,
    **options: Any,
) -> Any:
    """f(⟨x_1⟩, ⟨x_2⟩, …): `function_of_average` of one observable with these components."""
    columns, committee = [np.asarray(values, dtype=float) for values in series], None
    if any(values.ndim == 2 for values in columns):
        committee, n = "paired", np.shape(member_energies_eV)[1]
        columns = [x if x.ndim == 2 else np.tile(x[:, None], n) for x in columns]
    observable = np.stack(averaged(*columns) if averaged else columns, axis=-1)
    options = {"committee": committee, "method": "cumulant", **options}
    return function_of_average(lambda x: function(*x), observable, member_energies_eV, **options)[0]


def coefficient(
    runs: Sequence[ThermoTable], name: str, flux: str | None, timestep_fs: float | None
) -> list[tuple[float, float]] | None:
    """The values of a transport coefficient (see `measure`), or None; notes become warnings."""
    measured = measure(runs, name, flux, timestep_fs)
    for note in measured.notes:
        warn(note)
    return measured.values or None


def check_output(out: Path, sources: Sequence[Path] = ()) -> None:
    """Raise QuorumError if ``out`` cannot be written or is one of the ``sources``."""
    check_outputs({"output": ModelFile(out), "sources": [str(path) for path in sources]})


def lammps_potential(model: Path, folder: Path, elements: Sequence[str], timestep_fs: float) -> str:
    """Commands of LAMMPS, in a script in `folder`, for a committee, masses and time step."""
    from .._material.potential import force_field_of_model

    return force_field_of_model(Path(model), Path(folder), elements, timestep_fs).text.rstrip()


def _load_calculator(model: str) -> Any:
    """Return the calculator of a model. The pickles of searches of 0.4.0 name this function."""
    from ..models import load_potential

    return load_potential(model).calculator()
