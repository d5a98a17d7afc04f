"""Read the COLVAR files that PLUMED's PRINT writes, and match their rows to the frames of a run.

The header is "#! FIELDS time q6 restraint.bias". A restarted run writes it again and repeats times;
the later rows count. The file does not state its units; PLUMED's defaults are ps and kJ/mol.
"""

import numpy as np
from numpy.typing import NDArray

from .. import tables
from ..arrays import Array, Integers
from ..errors import QuorumError, warn
from ..tables import Column, PathLike, Table
from ..units import _PLUMED_TIMES, ipi_unit
from .ipi import BIAS
from .run import Run


def read_colvar(path: PathLike) -> Table:
    """Columns of a COLVAR file, without units; raises `QuorumError` for another kind of file."""
    comments, values = tables.read_rows(path, "PLUMED")
    headers = [text.split()[2:] for text in comments if text.split()[:2] == ["#!", "FIELDS"]]
    names = headers[0] if headers else []
    if len(names) != values.shape[1] or any(header != names for header in headers):
        raise QuorumError(
            f"{path}: has no line '#! FIELDS time …' of PLUMED for {values.shape[1]} columns, or "
            "another after a restart; split the file there"
        )
    if "time" in names:
        values = values[tables.current_branch(values[:, names.index("time")])]
    columns = [Column(name, "", values[:, k]) for k, name in enumerate(names)]
    return Table((str(path),), columns, "add {} to ARG of PRINT")


def at_steps(
    table: Table, name: str, steps: Integers, *, timestep_fs: float, time_unit: str
) -> tuple[NDArray[np.intp], Array]:
    """Match a COLVAR column to `steps`: returns the indices of the steps found, and their values.

    `time_unit` is that of the file: fs, ps, ns, or as i-PI spells it. Raises `QuorumError` for a
    missing time, an unknown unit, times between steps, or too few common steps.
    """
    unit = time_unit.lower()
    unit_fs = ipi_unit("time", _PLUMED_TIMES.get(unit, unit))
    if unit_fs is None:
        known = ", ".join(_PLUMED_TIMES)
        raise QuorumError(f"time unit: got {time_unit!r}, expected one of {known}")
    ratio = table.column("time").values * unit_fs / timestep_fs
    clock = tables.whole_numbers(table.path, "time", np.rint(ratio))
    if np.abs(ratio - clock).max() > 0.05:
        raise QuorumError(
            f"{table.path}: column time is not a multiple of the time step of {timestep_fs:g} fs; "
            "give the unit of TIME in its PLUMED input, or ps (--bias-unit kj/mol,ps)"
        )
    least = max(2, (min(len(steps), len(clock)) + 1) // 2)
    frames, rows = tables.match_steps(("the run", steps), (table.path, clock), least=least)
    return frames, table.column(name).values[rows]


def own_timestep_fs(run: Run) -> float | None:
    """Time by which PLUMED's clock advances in one step of a run; None if it is not known."""
    # PLUMED in i-PI counts every step as 1 ps. Only i-PI has this column, also in records.
    return 1e3 if BIAS in run.roles.no_observable else run.timestep_fs


def read_bias(
    run: Run, path: str, names: str, *, timestep_fs: float, time_unit: str
) -> tuple[Run, Array]:
    """The frames of a run that a COLVAR file has, and their bias in the unit of the file.

    The bias is the sum of the columns `names`, "a.bias,b.bias". Warns if other biases acted too.
    """
    table = read_colvar(path)
    columns = [table.column(name).name for name in names.split(",")]
    parts = [
        at_steps(table, name, run.steps, timestep_fs=timestep_fs, time_unit=time_unit)
        for name in columns
    ]
    labels = {name.rpartition(".")[0] for name in columns}  # "" for a sum by COMBINE
    for column in table.columns:
        label, _, value = column.name.rpartition(".")
        if value == "bias" and labels.isdisjoint((label, "")) and column.values.any():
            both = f"{path}:{names},{column.name}"
            warn(f"{path}: {column.name} acted too; --bias {both} takes off both")
    return run.part(parts[0][0]), np.sum([values for _, values in parts], axis=0)
