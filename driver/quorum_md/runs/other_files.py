"""Read the files that add members or observables to a run: frames, COLVAR and plain tables."""

from __future__ import annotations

import re
import warnings
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np

from ..base import tables
from ..base.join import Rows, convert_times
from ..base.tables import Column, PathLike, Table
from ..base.text import read_head
from ..errors import QuorumError, QuorumWarning
from ..units import ipi_unit
from . import colvar, extxyz
from .bias_energy import choose_time_fs, find_inputs
from .conditions import Trait
from .ipi import outputs
from .join import Members, add_column
from .plumed import TIMES_FS
from .run import Run

_OF_AVE_TIME = re.compile(rb"# Time-averaged data for fix (\S+)")


def read_members(path: PathLike, is_frames: bool, run: Run, unit: str, **options: Any) -> Members:
    """Read the member energies in extended XYZ, in extras of i-PI or in a plain table.

    Args:
        is_frames: True if the file is extended XYZ.
        run: The run to which the energies belong; it gives the temperature and the time step.
        unit: Energy unit of the extras or the table.
        options: Keywords of `extxyz.load_run`.
    """
    if not is_frames:
        steps, energies_eV = outputs.read_orientations(path, unit)
        return Members(Rows(str(path), len(energies_eV), steps), energies_eV[:, 0])
    scored = _read_frames(path, run, **options)
    if scored.energies_eV.shape[1] < 2:
        raise QuorumError(f"{path}: has no {extxyz.MEMBERS}; add it with `quorum score`")
    return Members(_list_rows(scored, run), scored.energies_eV, scored)


def _read_frames(path: PathLike, run: Run, **options: Any) -> Run:
    """Read all frames of an extended XYZ file as a run, at the temperature of `run`.

    Its members are not compared with its energy, and another kinetic temperature gives no warning.
    `options` are further keywords of `extxyz.load_run`.
    """
    with warnings.catch_warnings():  # its frames may be of several states
        warnings.filterwarnings("ignore", ".* averages to ", QuorumWarning)
        options |= {"temperature_K": run.temperature_K, "discard": 0, "is_compared": False}
        return extxyz.load_run(path, **options)


def _list_rows(frames: Run, run: Run) -> Rows:
    """Return the path, length and steps of `frames`, a file read as a run, for a join with `run`.

    If the run's frames have times in place of steps, these are converted. The steps are None if the
    frames were only counted.
    """
    if Trait.TIMED_FRAMES in run.traits and run.timestep_fs and (time := frames.table.get("time")):
        steps = np.floor(time.values / run.timestep_fs + 0.4).astype(np.int64)
        return Rows(frames.table.path, len(steps), steps)
    is_counted = extxyz.COUNTED in frames.notes
    return Rows(frames.table.path, len(frames.steps), None if is_counted else frames.steps)


def join_column(
    run: Run, path: Path, is_frames: bool, column: str, name: str, timestep_fs: float | None
) -> Run:
    """Add a column of another file to a run, keeping only the frames that this file has.

    Args:
        path: Extended XYZ, a COLVAR file or a plain table.
        is_frames: True if the file is extended XYZ.
        column: Name of the column in the file.
        name: Its new name in the run.
        timestep_fs: Replaces the time step of the run, for a file with times.
    """
    head = read_head(path, "a table of numbers")
    if is_frames:
        frames = _read_frames(path, run)
        table, rows = frames.table, _list_rows(frames, run)
    elif b"#! FIELDS" in head:
        table, rows = _read_colvar(run, path, column, timestep_fs)
    else:
        table = outputs.read_properties(path, may_be_plain=True)
        rows = _find_steps(table, timestep_fs or run.timestep_fs)
        if rows.steps is None and _has_steps_first(table, run):
            rows = rows._replace(steps=table.columns[0].values.astype(np.int64))
    found: Column = table.column(column)
    ending = f"_{found.name.rpartition('_')[2]}" if found.committee and found.name != column else ""
    run = add_column(run, rows, replace(found, name=name + ending))
    match = _OF_AVE_TIME.match(head)
    return _add_role_of_fix(run, match[1].decode(), name) if match else run


def _read_colvar(run: Run, path: Path, column: str, given_fs: float | None) -> tuple[Table, Rows]:
    """Read those rows of a COLVAR file that are at the steps of a run.

    Args:
        column: The wanted column, whose label identifies the PLUMED input with the unit of time.
        given_fs: The time step that the user gave; None takes that of the run's PLUMED.

    Returns:
        The table of these rows, and their steps.

    Raises:
        QuorumError: the file mixes runs or does not fit this one, or the time step is not known.
    """
    table, mixture = colvar.read_latest_rows(path)
    if mixture:
        raise QuorumError(mixture)
    timestep_fs = given_fs or colvar.own_timestep_fs(run)
    if timestep_fs is None:
        raise QuorumError(f"{path}: the time step is not known; give --timestep in fs")
    unit_fs = choose_time_fs(find_inputs(run, [column.partition(".")[0]]), None) or TIMES_FS["ps"]
    frames, rows = colvar.pair_with_run(run, table, timestep_fs, unit_fs)
    return table.take(rows), Rows(str(path), len(rows), run.steps[frames])


def _find_steps(table: Table, timestep_fs: float | None) -> Rows:
    """Return the path, length and steps of a table; the steps are None without steps or times.

    Times are converted with `timestep_fs`. Raises `QuorumError` if they have no unit.
    """
    n_rows = len(table.columns[0].values)
    if step := table.get("step"):
        return Rows(table.path, n_rows, tables.whole_numbers(table.path, "step", step.values))
    if not (time := table.get("time")):
        return Rows(table.path, n_rows)
    if not (unit_fs := time.unit and ipi_unit("time", time.unit)):
        raise QuorumError(
            f"{table.path}: its time has no unit; name that column time{{picosecond}} or "
            "time{femtosecond}"
        )
    return Rows(table.path, n_rows, convert_times(table.path, unit_fs * time.values, timestep_fs))


def _has_steps_first(table: Table, run: Run) -> bool:
    """Return whether the first column of a table has no name, and holds rising steps of the run.

    LAMMPS's `fix print` is often used to write such a table.
    """
    first = table.columns[0]
    if first.name != "column1" or len(table.columns) < 2 or not (np.diff(first.values) > 0).all():
        return False
    own = first.values[(first.values >= run.steps[0]) & (first.values <= run.steps[-1])]
    return len(own) > 1 and bool(np.isin(own, run.steps).all())


def _add_role_of_fix(run: Run, identity: str, name: str) -> Run:
    """Mark a column of `fix ave/time` as a mean over steps, unless the log shows otherwise.

    A running or window average makes the average of the column invalid. A mean over a block of
    steps makes it doubtful if frames are reweighted.

    Args:
        identity: The ID of the fix, whose command is sought in the run's log.
        name: The name of the column in the run.
    """
    pattern = re.compile(rf"fix\s+{re.escape(identity)}\s+\S+\s+ave/time\s+\S+\s+(\S+)(.*)")
    logs = filter(lambda x: Path(x).is_file(), run.table.files) if run.dump_facts else ()
    lines = (line for log in logs for line in tables.text_lines(log, "LAMMPS") if "$" not in line)
    matches = [match for line in lines if (match := pattern.match(line))]
    roles = run.roles
    if any(re.search(r"\bave\s+(running|window)", match[2]) for match in matches):
        roles = replace(roles, accumulated=(*roles.accumulated, name))
    elif not matches or any(match[1] != "1" for match in matches):
        roles = replace(roles, block_averages=(*roles.block_averages, name))
    return replace(run, roles=roles)
