"""The options --bias and --bias-unit: take a bias off runs."""

import warnings
from collections.abc import Callable
from dataclasses import dataclass, replace

import numpy as np

from .._io.tables import energy_unit_eV
from .._messages.reasons import Kind, Reason
from ..errors import QuorumError, QuorumWarning
from ..runs._bias_changes import (
    actions_of,
    doubt_of_change,
    frames_of_filling,
    frames_of_start,
    opes_labels,
)
from ..runs._bias_energy import StatedBias
from ..runs.colvar import _stated_bias, own_timestep_fs
from ..runs.pool import _freed
from ..runs.run import Run

Reader = Callable[[str | float], list[Run]]  # reads the runs with a value of --discard


@dataclass(frozen=True)
class BiasOptions:
    """The arguments of `load_runs` that say where a bias is."""

    bias: str
    bias_unit: str | None
    timestep_fs: float | None
    stride: int | None


def with_biases(runs: list[Run]) -> list[Run]:
    """Runs whose biases stay, with a doubt where one changes with time."""
    doubts = [doubt_of_change(run, None) for run in runs]
    return [_doubted(run, doubt) for run, doubt in zip(runs, doubts, strict=True)]


def without_biases(read: Reader, discard: str | float, options: BiasOptions) -> list[Run]:
    """Read runs and take a bias off them.

    The start of metadynamics and OPES is judged without the bias, which grows in the energies.
    """
    runs = read(discard)
    exchanges = {run.exchange for run in runs}
    if len(runs) > 1 and (":" in options.bias or exchanges != {runs[0].exchange or None}):
        raise QuorumError(
            f"--bias: expected one run, or a column of one replica exchange, got {len(runs)} runs; "
            "average them one by one"
        )
    freed = [_freed(*_stated(run, options)) for run in runs]
    run, stated = freed[0]
    if len(runs) > 1 or not (stated.normalised or stated.is_opes):
        return [run for run, _ in freed]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", QuorumWarning)  # the first reading has given them
        (sampled,) = read(0) if run.n_discarded else runs
        whole, stated = _freed(*_stated(sampled, options))
        is_auto = discard == "auto"
        n_start = (
            frames_of_start(whole, stated) if is_auto else frames_of_filling(stated, run.kT_eV)
        )
        # the file of the bias may have fewer rows than the run
        n_frames = int(np.searchsorted(sampled.steps, whole.steps[n_start])) if n_start else 0
        if is_auto and n_frames != run.n_discarded:
            return [_freed(*_stated(read(n_frames)[0], options))[0]]
    if run.steps[0] >= whole.steps[n_start]:
        return [run]
    doubt = Reason(
        Kind.DRIFT,
        f"c(t) of the bias {options.bias} changes fast until step {whole.steps[n_start]}, so that "
        "earlier frames are not in equilibrium",
        f"give --discard auto, or at least {n_frames}",
    )
    return [_doubted(run, doubt)]


def _doubted(run: Run, doubt: str) -> Run:
    return replace(run, doubts=(doubt, *run.doubts)) if doubt else run


def _stated(run: Run, options: BiasOptions) -> tuple[Run, StatedBias]:
    """The frames for which the bias is known, and the bias."""
    path, colon, names = options.bias.rpartition(":")
    opes = opes_labels(actions_of(run))
    if not colon:
        column = run.table.column(names)
        bias_eV = column.values * _unit_eV(options, column.unit)
        return run, StatedBias(options.bias, bias_eV, bias_eV, is_opes=bool(opes))
    own_fs = own_timestep_fs(run)
    step_fs = own_fs if options.timestep_fs is None else options.timestep_fs
    if step_fs is None:
        raise QuorumError(f"{path}: the time step is not known; give --timestep in fs")
    if own_fs is None and run.stride == 1 and options.stride is None:
        raise QuorumError(
            f"{run.table.path}: the steps between frames are not known; give --stride"
        )
    time_unit = (options.bias_unit or "").partition(",")[2] or "ps"
    return _stated_bias(run, path, names, step_fs, time_unit, _unit_eV(options, ""), opes)


def _unit_eV(options: BiasOptions, own: str) -> float:
    """Unit of the bias: that of --bias-unit, or the `own` one of its column."""
    given = (options.bias_unit or "").partition(",")[0]
    unit_eV = energy_unit_eV(given or own)
    if given and own and unit_eV != energy_unit_eV(own):
        raise QuorumError(f"--bias-unit: got {given}, but {options.bias} is in {own}; leave it out")
    if unit_eV is None:
        raise QuorumError(
            f"--bias {options.bias}: got {given or own or 'no unit'}, expected a unit of energy; "
            "give --bias-unit (PLUMED: kj/mol, unless its UNITS say otherwise; LAMMPS: as pe)"
        )
    return unit_eV
