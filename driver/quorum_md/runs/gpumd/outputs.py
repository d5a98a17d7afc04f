"""Read the tables that GPUMD writes. It appends to them, and they have no steps."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from pathlib import Path

import numpy as np

from ...base import tables
from ...base.arrays import Array, Integers
from ...base.tables import Column, PathLike
from ...errors import QuorumError
from .script import EDGES, Stage

PRESSURES = tuple(f"pressure_{x}" for x in "xx yy zz yz xz xy".split())
_UNITS = {"temperature": "kelvin", "kinetic": "electronvolt", "energy": "electronvolt"}
_UNITS |= dict.fromkeys(PRESSURES, "gigapascal")

Interval = Callable[[Stage], int]  # the steps between the rows of a stage; 0 without any


def split_cells(rows: Array, path: PathLike) -> Array:
    """Extract the cells in Å, shape (n_rows, 3, 3), from the rows of thermo.out or an observer.

    Args:
        rows: shape (n_rows, 12) for an orthogonal cell, or (n_rows, 18).
        path: names the file in the `QuorumError` for any other number of columns.
    """
    if rows.shape[1] not in (12, 18):
        raise QuorumError(f"{path}: has {rows.shape[1]} columns, expected 12 or 18 as of GPUMD 3")
    return rows[:, 9:, None] * np.eye(3) if rows.shape[1] == 12 else rows[:, 9:].reshape(-1, 3, 3)


def list_columns(rows: Array, path: PathLike) -> list[Column]:
    """Return temperature, energies, pressures and volume; the arguments are as in `split_cells`.

    The units are K, eV, GPa and Å³.
    """
    volumes_A3 = np.abs(np.linalg.det(split_cells(rows, path)))
    columns = [Column(name, unit, rows[:, k]) for k, (name, unit) in enumerate(_UNITS.items())]
    return [*columns, Column("volume", "angstrom3", volumes_A3)]


def list_edges(cells_A: Array) -> list[Column]:
    """Return the columns Lx, Ly and Lz: the vector lengths of cells of shape (n_rows, 3, 3)."""
    lengths_A = np.linalg.norm(cells_A, axis=2).T
    return [Column(f"L{x}", "angstrom", y) for x, y in zip(EDGES, lengths_A, strict=True)]


def count_step(stage: Stage) -> int:
    """Return the step at which a stage begins: the time so far, in its own time steps."""
    return math.floor(stage.start_fs / stage.timestep_fs + 0.4)


def read_stage_rows(
    path: Path, stages: Sequence[Stage], interval: Interval
) -> dict[int, tuple[Integers, Array]]:
    """Read a table of GPUMD, and divide its rows among the stages that wrote them.

    Args:
        stages: all `run` commands of run.in.
        interval: gives the steps between the rows of a stage, or 0 if the stage writes none.

    Returns:
        By stage number, the steps, shape (n_rows,), and the rows, shape (n_rows, n_columns).

    Raises:
        QuorumError: the file has more rows than the stages write.
    """
    rows = tables.read_rows(path, "GPUMD")[1]
    counts = [stage.n_steps // interval(stage) if interval(stage) else 0 for stage in stages]
    if len(rows) > sum(counts):
        raise QuorumError(
            f"{path}: has {len(rows)} rows, expected {sum(counts)} by run.in; GPUMD appends, so "
            "delete those of earlier jobs, or give the run.in of this one"
        )
    found = {}
    for stage, own in zip(stages, np.split(rows, np.cumsum(counts)), strict=False):
        steps = count_step(stage) + interval(stage) * np.arange(1, len(own) + 1)
        found[stage.number] = steps, own
    return found
