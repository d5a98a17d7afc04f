"""Read runs from the files of any engine, and take a bias off them."""

import os
import warnings
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from ase import Atoms

from ..base.reasons import Kind, Reason
from ..base.tables import PathLike
from ..errors import QuorumError, QuorumWarning
from ..runs.bias_actions import ALL
from ..runs.bias_changes import doubt_of_change, frames_of_filling, frames_of_start
from ..runs.bias_energy import (
    StatedBias,
    choose_column_eV,
    choose_energy_eV,
    choose_time_fs,
    find_inputs,
    find_summed,
)
from ..runs.colvar import own_timestep_fs, parts, read_time_fs, stated_bias
from ..runs.ensemble_checks import vouch_for_settings
from ..runs.plumed import CONVERGING, TIMES_FS, PlumedFacts, look_up, read_number
from ..runs.pool import remove_bias
from ..runs.read import Request, read_pool
from ..runs.run import Bias, Run
from ..runs.windows import are_windows, select_complete
from .objects import as_file

# --------------------------------------------------------------------------------------------------
# The options --bias and --bias-unit: take a bias off runs.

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
    if are_windows(runs):
        runs = [select_complete(run) for run in runs]
    freed = [remove_bias(*_stated(run, options)) for run in runs]
    run, stated = freed[0]
    if len(runs) > 1 or not (stated.normalised or stated.is_opes):
        return [run for run, _ in freed]
    with warnings.catch_warnings():
        warnings.simplefilter("ignore", QuorumWarning)  # the first reading has given them
        (sampled,) = read(0) if run.n_discarded else runs
        whole, stated = remove_bias(*_stated(sampled, options))
        is_auto = discard == "auto"
        n_start = (
            frames_of_start(whole, stated) if is_auto else frames_of_filling(stated, run.kT_eV)
        )
        # the file of the bias may have fewer rows than the run
        n_frames = int(np.searchsorted(sampled.steps, whole.steps[n_start])) if n_start else 0
        if is_auto and n_frames != run.n_discarded:
            return [remove_bias(*_stated(read(n_frames)[0], options))[0]]
    if run.steps[0] >= whole.steps[n_start]:
        return [run]
    doubt = Reason(
        Kind.DRIFT,
        f"c(t) of the bias {options.bias} changes fast until step {whole.steps[n_start]}, so that "
        "earlier frames are not in equilibrium",
        f"give --discard auto, or at least {n_frames}",
    )
    return [_doubted(run, doubt)]


def _doubted(run: Run, doubt: Reason | None) -> Run:
    return replace(run, doubts=(doubt, *run.doubts)) if doubt else run


def _stated(run: Run, options: BiasOptions) -> tuple[Run, StatedBias]:
    """The frames for which the bias is known, and the bias."""
    path, colon, names = options.bias.rpartition(":")
    energy_unit, _, time_unit = (options.bias_unit or "").partition(",")
    if not colon:
        return run, _read_columns(run, names, energy_unit)
    own_fs = own_timestep_fs(run)
    step_fs = own_fs if options.timestep_fs is None else options.timestep_fs
    if step_fs is None:
        raise QuorumError(f"{path}: the time step is not known; give --timestep in fs")
    if own_fs is None and run.stride == 1 and options.stride is None:
        raise QuorumError(
            f"{run.table.path}: the steps between frames are not known; give --stride"
        )
    labels = [parts(name)[0] for name in names.split(",")]
    inputs = find_inputs(run, labels)
    unit_eV = choose_energy_eV(inputs, energy_unit, options.bias)
    unit_fs = choose_time_fs(inputs, read_time_fs(time_unit) if time_unit else None)
    unit_eV *= _find_weight(run, inputs, options.bias)
    opes = _list_opes(run.biases)
    return stated_bias(run, path, names, step_fs, unit_fs or TIMES_FS["ps"], unit_eV, opes)


def _read_columns(run: Run, name: str, given_unit: str) -> StatedBias:
    """Return the bias in a column of a run, or the sum of the columns of several biases."""
    biases = find_summed(run, name) or [bias for bias in run.biases if bias.column == name]
    columns = [run.table.column(x) for x in [bias.column for bias in biases] or [name]]
    bias_eV = np.sum([x.values * choose_column_eV(run, x, given_unit) for x in columns], axis=0)
    actions = [action for bias in biases for _, action in bias.list_actions()]
    for action in actions:
        # PLUMED reports no energy at the steps between
        if (stride := read_number(action, "STRIDE", 1)) > 1 and (run.steps % stride).any():
            raise QuorumError(
                f"--bias {name}: {action.name} has STRIDE={stride:g}, expected a bias at every "
                f"row; give --bias COLVAR:{action.label or 'LABEL'}.bias"
            )
    labels = tuple(action.label or "@" for action in actions) if biases else (ALL,)
    is_opes = bool(_list_opes(biases or run.biases))
    return StatedBias(name, bias_eV, bias_eV, is_opes=is_opes, labels=labels)


def _list_opes(biases: Sequence[Bias]) -> list[str]:
    """Return the labels of the actions of OPES among some biases."""
    actions = (action for bias in biases for _, action in bias.list_actions())
    return [action.label for action in actions if look_up(action.name) == CONVERGING]


def _find_weight(run: Run, inputs: Sequence[PlumedFacts], name: str) -> float:
    """Return the factor by which i-PI has multiplied the energies that COLVAR has."""
    inputs = inputs or [facts for bias in run.biases for facts in bias.inputs]
    weights = {facts.weight for facts in inputs} or {1.0}
    if len(weights) > 1 or any(facts.is_on_beads for facts in inputs):
        found = (
            "has several weights" if len(weights) > 1 else "acts on beads, not on their centroid"
        )
        raise QuorumError(
            f"--bias {name}: the bias {found}, so that COLVAR lacks its energy; give --bias "
            f"{run.biases[-1].column}"
        )
    return weights.pop()


# --------------------------------------------------------------------------------------------------
# Read runs from the files of any engine, and take a bias off them.

# options of a request that say nothing about the run of a member
_OF_FIRST_RUN: dict[str, Any] = {
    "committee": (),
    **dict.fromkeys(("members", "input_path", "runs", "reference")),
}


def load_runs(
    *files: PathLike | Sequence[Atoms],
    pool: Sequence[PathLike | Sequence[PathLike]] = (),
    each: str | None = None,
    every_state: bool = False,
    temperature_K: float | None = None,
    discard: str | float = "auto",
    driven_by: str | int | None = None,
    bias: str | None = None,
    bias_unit: str | None = None,
    input_path: PathLike | None = None,
    committee: Sequence[PathLike] | Sequence[Atoms] = (),
    committee_unit: str = "hartree",
    member_columns: Sequence[str] = (),
    run_numbers: Sequence[int] = (),
    all_replicas: bool = True,
    lammps_units: str | None = None,
    timestep_fs: float | None = None,
    stride: int | None = None,
    harmless: Sequence[str] = (),
    member_runs: Sequence[tuple[int, PathLike | Sequence[PathLike]]] = (),
) -> list[Run]:
    """Read runs as `quorum reweight` does; the kind of each file is recognised.

    Args:
        files: one run with its restarts: LAMMPS logs, an i-PI input or its properties, extended
            XYZ or a list of `Atoms`, GPUMD's run.in, a trajectory of torch-sim, or a record, which
            may hold several runs.
        pool: further runs, each as a file or as a list of files.
        each: "temperature", "pressure" or "potential": make a run of each that the files hold.
            "state" makes one of every stay at a temperature and a pressure, as `locate` needs.
        every_state: read all systems of an i-PI input, not only the first.
        temperature_K: temperature, if the files do not say it.
        discard: frames to drop at the start: "auto", a number, or a fraction.
        driven_by: the driving potential: "mean", a member (from 0), or a column.
        bias: energy of a bias to take off: a column of the run, or "COLVAR:COLUMN". That
            is "COLVAR:metad.rbias" for metadynamics, and "COLVAR:opes.bias" for OPES.
        bias_unit: units of a COLVAR file whose PLUMED input is missing: "kj/mol,ps", say.
        input_path: the i-PI input that belongs to a file of properties.
        committee: files with the members' energies: extras of i-PI, logs of a rerun, scored frames
            or a plain table.
        committee_unit: unit of those extras or of that table.
        member_columns: columns or keys of the members' energies, if they are not found.
        run_numbers: the `run` commands of a LAMMPS log to use, from 1.
        all_replicas: use every replica of an i-PI input that samples the same state.
        lammps_units, timestep_fs, stride: units, time step and steps between frames, if the files
            do not say them.
        harmless: unsupported settings of the runs that you know to leave the ensemble as it is,
            by the names that their reasons give.
        member_runs: runs of single members, each as the member (from 0) and its files. They come
            last. `pool` will do for a run whose energies or whose file names show its member.

    Raises:
        QuorumError: a file cannot be read, lacks a fact, or does not belong to the others.
    """
    if not files and input_path is None:
        raise QuorumError("load_runs: got no file, expected a log, an i-PI input or a record")
    first = Request(
        files=_list_files(files),
        members=",".join(member_columns) or None,
        committee=_list_files(committee),
        input_path=input_path,
        temperature_K=temperature_K,
        runs=tuple(run_numbers) or None,
        all_replicas=all_replicas,
        each=each,
        reference=driven_by,
        committee_unit=committee_unit,
        lammps_units=lammps_units,
        every=stride,
    )
    others = [*map(_list_files, pool)]

    def read(discard: str | float) -> list[Run]:
        request = replace(first, discard=discard)
        return read_pool(request, others, every_state=every_state or bool(each))

    if bias is None:
        runs = with_biases(read(discard))
    else:
        runs = without_biases(read, discard, BiasOptions(bias, bias_unit, timestep_fs, stride))
    for member, own in member_runs:
        request = replace(first, files=_list_files(own), discard=discard, **_OF_FIRST_RUN)
        runs = [*runs, *(replace(x, member=member) for x in with_biases(read_pool(request, [])))]
    return vouch_for_settings(runs, [harmless] if isinstance(harmless, str) else harmless)


def _list_files(given: Any) -> tuple[PathLike, ...]:
    """Return one file or several as a tuple; a list of `Atoms` stands for a file."""
    given = as_file(given)
    is_list = isinstance(given, Iterable) and not isinstance(given, str | Atoms)
    files = tuple(map(as_file, given)) if is_list else (given,)
    if wrong := [x for x in files if not isinstance(x, str | os.PathLike)]:
        raise QuorumError(f"load_runs: got {wrong[0]!r:.60}, expected a file or a list of Atoms")
    return files
