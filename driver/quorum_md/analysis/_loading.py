"""Read runs from the files of any engine, and take a bias off them."""

import os
from collections.abc import Sequence

from ..errors import QuorumError
from ..runs.colvar import own_timestep_fs, read_bias
from ..runs.pool import without_bias
from ..runs.read import Request, read_pool
from ..runs.run import Run
from ..tables import PathLike, energy_unit_eV


def load_runs(
    *files: PathLike,
    pool: Sequence[PathLike | Sequence[PathLike]] = (),
    each: str | None = None,
    every_state: bool = False,
    temperature_K: float | None = None,
    discard: str | float = "auto",
    driven_by: str | int | None = None,
    bias: str | None = None,
    bias_unit: str | None = None,
    input_path: PathLike | None = None,
    committee: Sequence[PathLike] = (),
    committee_unit: str = "hartree",
    member_columns: Sequence[str] = (),
    run_numbers: Sequence[int] = (),
    all_replicas: bool = True,
    lammps_units: str | None = None,
    timestep_fs: float | None = None,
    stride: int | None = None,
) -> list[Run]:
    """Read runs as `quorum reweight` does; the kind of each file is recognised.

    Args:
        files: one run with its restarts: LAMMPS logs, an i-PI input or its properties, extended
            XYZ, or a record, which may hold several runs.
        pool: further runs, each as a file or as a list of files.
        each: "temperature" or "potential": make a run of each that the files hold.
        every_state: read all systems of an i-PI input, not only the first.
        temperature_K: temperature, if the files do not say it.
        discard: frames to drop at the start: "auto", a number, or a fraction.
        driven_by: the driving potential: "mean", a member (from 0), or a column.
        bias: energy of a bias to take off: a column of the run, or "COLVAR:COLUMN".
        bias_unit: units of a COLVAR file: "kj/mol,ps", say.
        input_path: the i-PI input that belongs to a file of properties.
        committee: files with the members' energies: extras of i-PI, or logs of a rerun.
        committee_unit: unit of those extras.
        member_columns: columns or keys of the members' energies, if they are not found.
        run_numbers: the `run` commands of a LAMMPS log to use, from 1.
        all_replicas: use every replica of an i-PI input that samples the same state.
        lammps_units, timestep_fs, stride: units, time step and steps between frames, if the files
            do not say them.

    Raises:
        QuorumError: a file cannot be read, lacks a fact, or does not belong to the others.
    """
    if not files and input_path is None:
        raise QuorumError("load_runs: got no file, expected a log, an i-PI input or a record")
    first = Request(
        files=files,
        members=",".join(member_columns) or None,
        committee=tuple(committee),
        input_path=input_path,
        temperature_K=temperature_K,
        runs=tuple(run_numbers) or None,
        all_replicas=all_replicas,
        each=each,
        reference=driven_by,
        discard=discard,
        committee_unit=committee_unit,
        lammps_units=lammps_units,
        every=stride,
    )
    others = [[run] if isinstance(run, str | os.PathLike) else run for run in pool]
    runs = read_pool(first, others, every_state=every_state or bool(each))
    if bias is None:
        return runs
    exchange = runs[0].exchange
    if len(runs) > 1 and (":" in bias or {run.exchange for run in runs} != {exchange or None}):
        raise QuorumError(
            f"--bias: expected one run, or a column of one replica exchange, got {len(runs)} runs; "
            "average them one by one"
        )
    return [_without_bias(run, bias, bias_unit, timestep_fs, stride) for run in runs]


def _without_bias(
    frames: Run, bias: str, bias_unit: str | None, timestep_fs: float | None, stride: int | None
) -> Run:
    path, colon, names = bias.rpartition(":")
    stated, _, time_unit = (bias_unit or "").partition(",")
    if colon:
        own_fs = own_timestep_fs(frames)
        step_fs = own_fs if timestep_fs is None else timestep_fs
        if step_fs is None:
            raise QuorumError(f"{path}: the time step is not known; give --timestep in fs")
        if own_fs is None and frames.stride == 1 and stride is None:
            where = frames.table.path
            raise QuorumError(f"{where}: the steps between frames are not known; give --stride")
        unit, time_unit = "", time_unit or "ps"
        frames, values = read_bias(frames, path, names, timestep_fs=step_fs, time_unit=time_unit)
    else:
        column = frames.table.column(bias)
        unit, values = column.unit, column.values
    unit_eV = energy_unit_eV(stated or unit)
    if stated and unit and unit_eV != energy_unit_eV(unit):
        raise QuorumError(f"--bias-unit: got {stated}, but {bias} is in {unit}; leave it out")
    if unit_eV is None:
        raise QuorumError(
            f"--bias {bias}: got {stated or unit or 'no unit'}, expected a unit of energy; "
            "give --bias-unit (PLUMED: kj/mol, unless its UNITS say otherwise; LAMMPS: as pe)"
        )
    return without_bias(frames, values * unit_eV, bias)
