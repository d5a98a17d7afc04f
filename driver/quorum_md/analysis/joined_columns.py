"""Observables that are columns of other files, or arrays, joined with the rows of runs."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import combinations
from pathlib import Path

import numpy as np

from ..base.electric import names_model
from ..base.join import Rows
from ..base.tables import Column
from ..errors import QuorumError
from ..observables import RECIPES
from ..runs.colvar import read_latest_rows
from ..runs.join import add_column
from ..runs.other_files import join_column
from ..runs.read import kind_of
from ..runs.run import Run
from .objects import NamedArray, NamedFunction

_COLVAR = "COLVAR"  # the usual file of PLUMED's PRINT


def is_joined(runs: Sequence[Run], name: str) -> bool:
    """Return whether an observable is an array, a column FILE:COLUMN, or a variable in COLVAR."""
    if isinstance(name, NamedArray | NamedFunction):
        return isinstance(name, NamedArray)
    first = runs[0]
    if first.table.has(name) or first.fluctuation(name) or name.partition(":")[0] in RECIPES:
        return False
    file, colon, column = name.rpartition(":")
    if file.endswith(".py") or names_model(name):
        return False
    path = _locate(first, file or _COLVAR, len(runs) > 1)
    return path.is_file() and bool(colon or _has_variable(path, column))


def join_observable(runs: Sequence[Run], name: str, timestep_fs: float | None) -> Sequence[Run]:
    """Return the frames of runs in which an observable that `is_joined` is known, with it."""
    if isinstance(name, NamedArray):
        return [_add_array(runs, name)]
    file, _, column = name.rpartition(":")
    file = file or _COLVAR
    paths = [_locate(run, file, len(runs) > 1) for run in runs]
    for (one, path), (other, other_path) in combinations(zip(runs, paths, strict=True), 2):
        if path == other_path and len(np.intersect1d(one.steps, other.steps)) > 1:
            raise QuorumError(
                f"{name}: {one.table.path} and {other.table.path} have the same steps, so {file} "
                "is of one of them only; give each run a folder with its own file"
            )
    return [
        join_column(run, path, kind_of(path) == "extxyz", column, name, timestep_fs)
        for run, path in zip(runs, paths, strict=True)
    ]


def _locate(run: Run, file: str, is_one_of_several: bool) -> Path:
    """Return a file by its path, or else beside its run. Several runs prefer their own files."""
    places = [Path(file), Path(run.table.files[0]).parent / file]
    places = places[::-1] if is_one_of_several or file == _COLVAR else places
    return next(filter(Path.is_file, places), places[0])


def _has_variable(path: Path, name: str) -> bool:
    with suppress(QuorumError):
        return read_latest_rows(path)[0].has(name)
    return False


def _add_array(runs: Sequence[Run], name: NamedArray) -> Run:
    run, *others = runs
    n_kept = len(run.steps)
    if others or len(name.values) not in (n_kept, n_kept + run.n_discarded):
        got = f"{len(runs)} runs" if others else f"{len(name.values)} values"
        raise QuorumError(
            f"{name}: got {got}, expected a value for each of the {n_kept + run.n_discarded} rows "
            f"of {run.table.path}; or give a function of the atoms"
        )
    column = Column(f"{name}", "", name.values)
    if len(name.values) > n_kept:
        return add_column(run, Rows(column.name, len(name.values)), column)
    return run.with_column(column)
