"""Read the COLVAR files that PLUMED's PRINT writes, and match their rows to the frames of a run.

The header is "#! FIELDS time q6 restraint.bias". A restarted run writes it again and repeats times;
the later rows count. The file does not state its units; PLUMED's defaults are ps and kJ/mol.
"""

from collections.abc import Collection
from dataclasses import replace

import numpy as np
from numpy.typing import NDArray

from ..base import tables
from ..base.arrays import Array, Integers
from ..base.join import Rows, convert_times, join_rows
from ..base.tables import Column, PathLike, Table
from ..errors import QuorumError, warn
from ..units import ipi_unit
from .bias import ENSEMBLE_BIAS
from .bias_energy import StatedBias
from .plumed import TIMES_FS
from .run import Run

# killed runs and changes of the stride leave a few gaps, or lose a small part of the steps
_MOST_GAPS = 4
_MOST_LOST = 0.02
_FEWEST_ROWS = 20  # for a comparison with the rows of the run
_MOST_UNEXPLAINED = 0.5  # fraction of a column's changes; 0 for the same steps, 1 for others
_MOST_LATE_KT = 1.0  # by which a bias may differ from that of the next step on average
_LATE = (
    "has the steps after those of the run, as PRINT in i-PI is one step late; run with STRIDE=1 in "
    "PRINT"
)
_BIAS_COMPONENTS = ("bias", "rbias")
_OPES_COMPONENTS = ("zed", "neff", "nker")  # components that only OPES has
_OTHER_COMPONENTS = (*_OPES_COMPONENTS, "rct", "work", "force2", "acc", "maxbias", "transbias")


def read_latest_rows(path: PathLike) -> tuple[Table, str]:
    """Read a COLVAR file, keeping only the later rows where a restart has repeated times.

    Returns:
        The table, and an error message if the repeated times suggest that the file mixes several
        walkers or runs. Otherwise the message is "".
    """
    comments, values = tables.read_rows(path, "PLUMED")
    headers = [text.split()[2:] for text in comments if text.split()[:2] == ["#!", "FIELDS"]]
    names = headers[0] if headers else []
    if len(names) != values.shape[1] or any(header != names for header in headers):
        raise QuorumError(
            f"{path}: has no line '#! FIELDS time …' of PLUMED for {values.shape[1]} columns, or "
            "another after a restart; split the file there"
        )
    mixture = ""
    if "time" in names:
        time = values[:, names.index("time")]
        mixture = _mixture(path, time, values)
        values = values[tables.current_branch(time)]
    columns = [Column(name, "", values[:, k]) for k, name in enumerate(names)]
    return Table((str(path),), columns, "add {} to ARG of PRINT"), mixture


def _mixture(path: PathLike, time: Array, rows: Array) -> str:
    """Return an error message if a COLVAR file seems to mix several walkers or runs, or else "".

    The sign is that its times repeat in a way that no restart explains. `rows` (n, m) are all
    numbers of the file, and `time` (n,) is its column of times.
    """
    cure = "as for several walkers or runs; give each run with its own file"
    # a restart repeats a time once, and rows that are sorted by time repeat nearly all
    differs = (np.diff(time) == 0) & (rows[1:] != rows[:-1]).any(axis=1)
    if differs.sum() > max(2, 0.1 * len(time)):
        return f"{path}: has other rows for the same time {time[1:][differs][0]:g}, {cure}"
    anew = np.flatnonzero((np.diff(time) < 0) & (time[1:] <= time[0]))
    if len(anew):
        return f"{path}: begins anew in row {anew[0] + 2}, at time {time[anew[0] + 1]:g}, {cure}"
    return ""


def read_time_fs(time_unit: str) -> float:
    """Return the size in fs of a time unit of PLUMED or i-PI; raises `QuorumError` if unknown."""
    unit = time_unit.lower()
    unit_fs = TIMES_FS.get(unit) or ipi_unit("time", unit)
    if unit_fs is None:
        raise QuorumError(f"time unit: got {time_unit!r}, expected one of {', '.join(TIMES_FS)}")
    return unit_fs


def common_rows(
    table: Table, steps: Integers, timestep_fs: float, unit_fs: float
) -> list[NDArray[np.intp]]:
    """Match the rows of a COLVAR file to the `steps` (n,) of a run.

    Args:
        timestep_fs: Time by which PLUMED's clock advances in one step.
        unit_fs: Unit of the column "time".

    Returns:
        Indices into `steps`, and the indices of the rows of `table` at the same steps.
    """
    advice = "give the unit of TIME in its PLUMED input, or ps (--bias-unit kj/mol,ps)"
    clock = convert_times(table.path, table.column("time").values * unit_fs, timestep_fs, advice)
    _refuse_chosen_rows(table.path, clock)
    least = max(2, (min(len(steps), len(clock)) + 1) // 2)
    return join_rows(Rows.at("the run", steps), Rows.at(table.path, clock), least=least)


def _refuse_chosen_rows(path: str, steps: Integers) -> None:
    """Raise `QuorumError` if rows are often missing, since they may be chosen by their values."""
    lost = np.maximum(np.diff(steps, n=2), 0)  # steps by which an interval exceeds the one before
    n_gaps = np.count_nonzero(lost)
    if n_gaps > _MOST_GAPS and lost.sum() > _MOST_LOST * np.ptp(steps):
        raise QuorumError(
            f"{path}: has {n_gaps} gaps between its rows, the first after step "
            f"{steps[1 + np.flatnonzero(lost)[0]]}, expected a row at every stride; print the bias "
            "outside of UPDATE_IF, and keep all rows"
        )


def own_timestep_fs(run: Run) -> float | None:
    """Return the time by which PLUMED's clock advances in one step; None if it is not known."""
    if _is_of_i_pi(run):
        return 1e3  # i-PI counts every step as 1 ps
    return next((bias.clock_fs for bias in run.biases if bias.clock_fs), run.timestep_fs)


def _is_of_i_pi(run: Run) -> bool:
    """Return whether i-PI made the run, also if it was read from a record."""
    return ENSEMBLE_BIAS in run.roles.no_observable  # only i-PI has this column, also in records


def stated_bias(
    run: Run,
    path: str,
    names: str,
    timestep_fs: float,
    unit_fs: float,
    unit_eV: float,
    opes: Collection[str],
) -> tuple[Run, StatedBias]:
    """Read a bias from a COLVAR file, for those frames of a run that the file has.

    Args:
        names: Columns whose sum is the bias, separated by commas: "metad.rbias,wall.bias".
        timestep_fs: Time by which PLUMED's clock advances in one step.
        unit_fs: Unit of time in the file.
        unit_eV: Unit of energy in the file.
        opes: Labels of the actions that are known to be OPES.

    Returns:
        The run cut down to these frames, and the bias in each of them.
    """
    table, mixture = read_latest_rows(path)
    is_late = _is_late(run, table, timestep_fs / unit_fs) and run.table.has(ENSEMBLE_BIAS)
    if is_late:
        frames, rows = common_rows(table, run.steps + 1, timestep_fs, unit_fs)
    else:
        frames, rows = pair_with_run(run, table, timestep_fs, unit_fs)
    has_all_steps = np.array_equal(np.diff(rows), np.diff(run.steps[frames]))
    whole = table
    table = table.take(rows)
    present = [parts(column.name) for column in table.columns]
    opes = {*opes, *(label for label, component in present if component in _OPES_COMPONENTS)}
    named = [parts(name) for name in names.split(",")]
    labels = [label for label, _ in named]  # "" for a sum by COMBINE
    biases = [
        x if x and component in _BIAS_COMPONENTS else f"{x}.{component}".strip(".")
        for x, component in named
    ]
    if twice := [bias for bias in biases if biases.count(bias) > 1]:
        raise QuorumError(f"--bias {path}:{names}: has {twice[0]} twice; give it once")
    weighting, acted = zip(*(_energies(table, *name, opes) for name in named), strict=True)
    normalised = [x for x, w, a in zip(labels, weighting, acted, strict=True) if w is not a]

    unnamed = []
    for label, component in dict(x for x in present if x[0] and x[1] in _BIAS_COMPONENTS).items():
        other_weighting, other = _energies(table, label, component, ())
        if {label, ""}.isdisjoint(labels) and other_weighting.any():
            name = f"{label}.{component}"
            warn(f"{path}: {name} acted too; --bias {path}:{names},{name} takes off both")
            unnamed += [] if other is None else [other]

    def total_eV(parts: Collection[Array]) -> Array | None:
        """Sum energy columns of the file, and convert the sum to eV; None if there are none."""
        return unit_eV * np.sum([*parts], axis=0) if parts else None

    weighting_eV = unit_eV * np.sum(weighting, axis=0)
    acted_eV = None if any(x is None for x in acted) else total_eV(acted)
    of_opes = [table.get(f"{label}.rct") for label in labels if label in opes]
    rct_eV = total_eV([column.values for column in of_opes if column])
    if normalised and acted_eV is not None:
        rct_eV = acted_eV - weighting_eV
    before_eV = None
    if has_all_steps and acted_eV is not None:
        every = [_energies(whole, *name, opes)[1] for name in named]
        every_eV = unit_eV * np.sum([x for x in every if x is not None], axis=0)
        before_eV = np.append(0.0, every_eV)[rows]  # there is none before the first step
    stated = StatedBias(
        f"{path}:{names}",
        weighting_eV,
        acted_eV,
        total_eV(unnamed),
        rct_eV,
        tuple(normalised),
        bool(of_opes) or ("" in labels and bool(opes)),
        tuple(column for column in table.columns if column.name != "time"),
        mixture,
        before_eV,
        tuple(labels),
    )
    part = run.part(frames)
    return part, _take_own_bias(part, stated) if is_late else stated


def _take_own_bias(run: Run, late: StatedBias) -> StatedBias:
    """Replace a bias that PLUMED printed one step late by the one in the rows of an i-PI run.

    Only the offset c(t) is kept from `late`, the bias in the COLVAR file.

    Raises:
        QuorumError: other biases acted too, the file has rbias alone, or the two energies do not
            grow alike.
    """
    if late.acted_eV is None or late.unnamed_eV is not None or len(run.biases) != 1:
        raise QuorumError(f"--bias {late.name}: {_LATE}")
    own_eV = run.table.energy_eV(ENSEMBLE_BIAS)
    misses_eV = own_eV - late.acted_eV
    parts_eV = np.array_split(misses_eV, min(10, len(misses_eV)))
    noise_eV = np.diff(misses_eV).std() / np.sqrt(len(parts_eV[0]))
    if max(abs(part.mean()) for part in parts_eV) > _MOST_LATE_KT * run.kT_eV + 4 * noise_eV:
        raise QuorumError(
            f"--bias {late.name}: does not grow as {ENSEMBLE_BIAS} of {run.table.path}; give the "
            "file of this run, with all its biases"
        )
    weighting_eV = late.weighting_eV + misses_eV
    return replace(late, weighting_eV=weighting_eV, acted_eV=own_eV, columns=(), before_eV=None)


def pair_with_run(
    run: Run, table: Table, timestep_fs: float, unit_fs: float
) -> list[NDArray[np.intp]]:
    """Match the rows of a COLVAR `table` to a run, with the arguments of `common_rows`.

    Returns:
        Indices of the frames of the run, and of the rows of the table at the same steps.

    Raises:
        QuorumError: the file is one step late, or its volume or energy does not follow the run's.
    """
    if _is_late(run, table, timestep_fs / unit_fs):
        raise QuorumError(f"{table.path}: {_LATE}")
    frames, rows = common_rows(table, run.steps, timestep_fs, unit_fs)
    if not _is_of_i_pi(run):
        _confirm_steps(run.part(frames), table.take(rows), timestep_fs)
    return [frames, rows]


def _confirm_steps(run: Run, table: Table, timestep_fs: float) -> None:
    """Raise `QuorumError` if a volume or energy that PLUMED printed does not follow the run's.

    This tests the pairing of the COLVAR rows in `table` with the frames of `run`. Nothing is tested
    if the two share no such column, or have too few rows. `timestep_fs` is for the message.
    """
    own_names = {"VOLUME": run.roles.volume, "ENERGY": run.roles.driving}
    for label, name in (x for bias in run.biases for facts in bias.inputs for x in facts.shared):
        theirs = table.get(label)
        ours = run.table.get(own_names[name])
        if not (theirs and ours and len(run.steps) >= _FEWEST_ROWS and tables.fluctuates(ours)):
            continue
        changes = np.diff([theirs.values, ours.values])
        # a large bias in only one of the two energies hides their likeness
        biases = [np.diff(x.values) for x in table.columns if parts(x.name)[1] == "bias"]
        terms = np.column_stack([changes[0], *(biases if name == "ENERGY" else ())])
        if not np.isfinite(terms).all() or not np.isfinite(changes).all():
            continue
        rest = changes[1] - terms @ np.linalg.lstsq(terms, changes[1], rcond=None)[0]
        if rest.std() > _MOST_UNEXPLAINED * changes[1].std():
            raise QuorumError(
                f"{table.path}: its column {label} ({name}) does not follow {ours.name} of "
                f"{run.table.path}, if PLUMED counts {timestep_fs:g} fs for each step; give the "
                "file of this run, or PLUMED's time step in fs as --timestep"
            )


def _is_late(run: Run, table: Table, timestep: float) -> bool:
    """Return whether i-PI printed the steps 1, 11, 21, … for a run with 0, 10, 20, ….

    `timestep` is in the unit of the file.
    """
    if not _is_of_i_pi(run):
        return False
    time = np.round(table.column("time").values / timestep, 2)
    return not np.isin(time, run.steps).any() and bool(np.isin(time - 1, run.steps).any())


def parts(name: str) -> tuple[str, str]:
    """Split a column name "LABEL.COMPONENT" in two; the label is "" if the name has no dot."""
    label, _, component = name.rpartition(".")
    return label, component


def _energies(
    table: Table, label: str, component: str, opes: Collection[str]
) -> tuple[Array, Array | None]:
    """Return the bias for the weights and the bias that acted, for a column LABEL.COMPONENT.

    Both have the shape (n,) and the unit of the file. They are one array for a static bias. The
    second is None if the file has rbias alone.

    Args:
        table: The rows of a COLVAR file.
        opes: Labels of the actions that are OPES, whose rbias is refused.

    Raises:
        QuorumError: the column is missing, or is not the energy of a bias.
    """
    name = f"{label}.{component}" if label else component
    if (label and component in _OTHER_COMPONENTS) or (label in opes and component == "rbias"):
        raise QuorumError(f"{table.path}: {name} is not the energy of a bias; give {label}.bias")
    bias, rbias, rct = (table.get(f"{label}.{x}") for x in ("bias", "rbias", "rct"))
    if component in _BIAS_COMPONENTS and rbias and bias:
        return rbias.values, bias.values
    if component == "rbias" and rbias:
        return rbias.values, rbias.values + rct.values if rct else None
    if component == "rbias" and bias and rct:
        return bias.values - rct.values, bias.values
    values = table.column(name).values
    return values, values
