"""Read the runs of GPUMD by its run.in, from the files that lie beside it."""

from __future__ import annotations

import math
import re
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import count, takewhile
from pathlib import Path

import numpy as np

from ...base import tables
from ...base.arrays import Array, Integers
from ...base.tables import Column, PathLike, Table
from ...errors import QuorumError
from ...units import BAR_GPA, thermal_energy_eV
from ..assembly import assemble
from ..bias import Bias
from ..conditions import Trait, is_made_of_cubes
from ..extxyz import WORDS
from ..lammps.selection import LeftOutRuns
from ..momenta import FREE
from ..run import REPLICA, Run
from ..sampling import Sampling
from . import outputs
from .script import EDGES, Stage, read_stages

INPUT = "run.in"
_SWAPS = "accepted_swaps"
_ROLES = replace(
    WORDS,
    positions=(*WORDS.positions, "Lx", "Ly", "Lz"),
    no_observable=(*WORDS.no_observable, _SWAPS),
    pressures=outputs.PRESSURES[:3],
    accepted_swaps=(_SWAPS,),
)
_SEMI_GRAND = Bias("the chemical potential of `mc`", "", False)


def find_input(path: PathLike) -> Path | None:
    """Return the run.in beside a thermo or observer file, or `path` if it is run.in; else None."""
    own = Path(path).with_name(INPUT)
    is_own = re.fullmatch(r"run\.in|(observer\d*|(remd_(npt_)?)?thermo)\.out", Path(path).name)
    return own if is_own and own.is_file() else None


def load_runs(
    path: Path,
    *,
    each: str | None = None,
    temperature_K: float | None = None,
    numbers: Sequence[int] | None = None,
    discard: str | float = "auto",
) -> list[Run]:
    """Read the last canonical run of a run.in, or all states of its replica exchange.

    Args:
        path: the run.in, beside which the outputs lie.
        each: "temperature" or "pressure" gives the last run at each, and "state" gives every run.
        temperature_K: keeps only the runs at this temperature.
        numbers: keeps only these `run` commands, counted from 1.
        discard: frames to leave out at the start: "auto", a number, or a fraction below 1.
    """
    stages = read_stages(path)
    if stages[-1].find("multi_replica"):
        runs = _read_exchange(path, stages[-1])
        runs = [x for x in runs if _is_at(x.temperature_K, temperature_K)]
        if not runs:
            raise QuorumError(f"{path}: has no state at {temperature_K:g} K; choose another")
        return [assemble(run, discard) for run in runs]
    rows = _read_rows(path, stages)
    groups: list[list[Stage]] = []
    left_out = {}
    for stage in (x for x in stages if not numbers or x.number in numbers):
        ensemble = stage.ensemble
        if ensemble.problem or len(rows[stage.number][0]) < 2:
            left_out[stage.number] = ensemble.problem or "thermo.out has no rows of it"
        elif not _is_at(ensemble.temperature_K, temperature_K):
            left_out[stage.number] = f"it is at {ensemble.temperature_K:g} K"
        elif groups and _continues(stage, groups[-1][-1]):
            groups[-1].append(stage)
        else:
            groups.append([stage])
    if not groups:
        reasons = "; ".join(f"run {k}: {text}" for k, text in left_out.items()) or "no such run"
        raise QuorumError(f"{path}: {reasons}; expected dump_thermo in a run such as nvt_bdp")
    keys = {"temperature": "temperature_K", "pressure": "pressure_GPa"}
    chosen = groups if each == "state" else groups[-1:]
    if each in keys:
        chosen = [*{getattr(x[0].ensemble, keys[each]): x for x in groups}.values()]
    for stage in (x for group in groups if group not in chosen for x in group):
        left_out[stage.number] = "it has other settings; --runs or --each takes others"
    notes = tuple(LeftOutRuns(f"left out: run {k}, as {left_out[k]}") for k in sorted(left_out))
    runs = [_make_run(path, group, rows, stages) for group in chosen]
    return [assemble(replace(run, notes=notes), discard) for run in runs]


def _is_at(kelvin: float, wanted_K: float | None) -> bool:
    """Return whether a temperature is within 0.1 % of `wanted_K`; None accepts any temperature."""
    return wanted_K is None or math.isclose(kelvin, wanted_K, rel_tol=1e-3)


def _continues(stage: Stage, before: Stage) -> bool:
    """Return whether `stage` directly follows the run `before`, with the same settings.

    A `change_box` or `minimize` between the two makes it a new run.
    """
    is_next = stage.number == before.number + 1 and not stage.starts_anew
    return is_next and stage.settings == before.settings


def _count_observer_steps(stage: Stage) -> int:
    """Return the steps between the rows that `dump_observer` writes in a stage; 0 without it."""
    words = stage.find("dump_observer") or ("0",)
    return int(words[1] if words[0] in ("observe", "average") else words[0])


def _count_thermo_steps(stage: Stage) -> int:
    """Return the steps between the rows that `dump_thermo` writes in a stage; 0 without it."""
    return int((stage.find("dump_thermo") or ("0",))[0])


def _read_rows(path: Path, stages: Sequence[Stage]) -> dict[int, tuple[Integers, Array]]:
    """Read the thermo rows of each stage from the files beside the run.in at `path`.

    The files of observers, one for each potential, take precedence over thermo.out. The result maps
    each stage's number to its steps, shape (n_rows,), and its rows, shape (n_rows, n_potentials,
    n_columns). Both are empty for a stage without output.
    """
    found = {x.number: (np.empty(0, np.int64), np.empty((0, 1, 18))) for x in stages}
    observers = [*takewhile(Path.is_file, (path.with_name(f"observer{k}.out") for k in count()))]
    for files, interval in (
        ([path.with_name("thermo.out")], _count_thermo_steps),
        (observers or [path.with_name("observer.out")], _count_observer_steps),
    ):
        if not (any(map(interval, stages)) and files[0].is_file()):
            continue
        read = [outputs.read_stage_rows(file, stages, interval) for file in files]
        for stage in filter(interval, stages):
            steps, rows = zip(*(x[stage.number] for x in read), strict=True)
            n_rows = min(map(len, rows))  # a running job may be writing the last one
            found[stage.number] = steps[0][:n_rows], np.stack([x[:n_rows] for x in rows], axis=1)
    return found


def _make_run(
    path: Path,
    group: Sequence[Stage],
    rows: dict[int, tuple[Integers, Array]],
    stages: Sequence[Stage],
) -> Run:
    """Join the consecutive stages `group` of one state into a `Run`.

    Stages before the last change in the number of potentials or columns are dropped. `path` is the
    run.in, `rows` is the result of `_read_rows`, and `stages` has all its `run` commands.
    """
    last = group[-1]
    shape = rows[last.number][1].shape[1:]
    group = [*takewhile(lambda x: rows[x.number][1].shape[1:] == shape, group[::-1])][::-1]
    steps = np.concatenate([rows[x.number][0] for x in group])
    values = np.concatenate([rows[x.number][1] for x in group])
    cells_A = outputs.split_cells(values[:, 0], path)
    columns = [*outputs.list_columns(values[:, 0], path), *outputs.list_edges(cells_A)]
    tables.check_finite(path, steps, values[:, :, 2], "an energy")
    run = _build_run(path, last, columns, steps, values[:, :, 2])
    if not run.n_atoms:
        kinetic_eV = values[0, 0, 1]
        temperature_K = values[0, 0, 0]
        run = replace(run, n_atoms=round(kinetic_eV / thermal_energy_eV(1.5 * temperature_K)))
    if last.ensemble.is_isotropic and not is_made_of_cubes(cells_A[-1]):
        run = replace(run, traits=run.traits | {Trait.FIXED_SHAPE})
    if values.shape[1] > 1:
        members = (str(path.with_name("observer0.out")),)
        run = replace(run, reference=0, reference_name="0", checked=True, committee_paths=members)
    run = replace(run, named_trajectories=_list_trajectories(path, last))
    return _add_swaps(run, path, group, stages) if last.find("mc") else run


def _build_run(
    path: Path, stage: Stage, columns: list[Column], steps: Integers, energies_eV: Array
) -> Run:
    """Build a run from its columns and energies, with the settings of their stage."""
    ensemble = stage.ensemble
    n_atoms, is_open = _read_model(path.with_name("model.xyz"), stage)
    is_held = stage.find("fix") is not None
    traits = {Trait.TIMED_FRAMES: True, Trait.HELD_ATOMS: is_held, Trait.OPEN_BOUNDARY: is_open}
    fixed_edges = "".join(x for x in EDGES if ensemble.free_edges and x not in ensemble.free_edges)
    return Run(
        Table((str(path),), columns, "compute {} from the trajectory"),
        steps,
        energies_eV,
        ensemble.temperature_K,
        _ROLES,
        reference_name=_ROLES.driving,
        pressure_bar=None if ensemble.pressure_GPa is None else ensemble.pressure_GPa / BAR_GPA,
        constant_volume=not ensemble.free_edges,
        n_atoms=n_atoms,
        timestep_fs=stage.timestep_fs,
        damped=bool(ensemble.damping_steps),
        damping_time_fs=ensemble.damping_steps and ensemble.damping_steps * stage.timestep_fs,
        first_step=outputs.count_step(stage),
        traits=frozenset(filter(traits.get, traits)),
        momenta=None if is_held else FREE,
        sampling=Sampling(fixed_edges, unsupported=(*stage.list_unsupported(),)),
    )


def _read_model(path: Path, stage: Stage) -> tuple[int | None, bool]:
    """Read the number of atoms, and whether a boundary is open, from the model.xyz at `path`.

    The number includes any `replicate` of the stage. An unreadable file gives (None, False).
    """
    with suppress(QuorumError, ValueError, StopIteration):
        lines = tables.text_lines(path, "GPUMD")
        n_atoms = int(next(lines)) * math.prod(map(int, stage.find("replicate") or ()))
        return n_atoms, bool(re.search(r'(?i)\bpbc\s*=\s*"[t\s]*f', next(lines)))
    return None, False


def _list_trajectories(path: Path, stage: Stage) -> tuple[str, ...]:
    """Return the paths of the extended XYZ files that a stage may write beside run.in, `path`."""
    names = ["dump.xyz"] if stage.find("dump_exyz") else []
    for keyword, *words in stage.commands:
        if keyword == "dump_xyz":  # its file is the first word that is no number
            names += [x for x in words if not x.lstrip("-").isdecimal()][:1]
        elif keyword == "dump_observer":
            names += ["observer0.xyz", "observer.xyz"]
    return tuple(str(path.parent / name) for name in names)


def _add_swaps(run: Run, path: Path, group: Sequence[Stage], stages: Sequence[Stage]) -> Run:
    """Add to a run what its `mc` command does, and the accepted swaps if mcmd.out has them.

    Moves other than canonical swaps add their chemical potential as a bias instead of these counts.
    `path` is the run.in, `group` has the stages joined in the run, and `stages` has all stages.
    """
    style, n_steps, n_trials, *_ = group[-1].find("mc") or ()
    run = replace(run, traits=run.traits | {Trait.SWAPS}, swap_trials=int(n_trials) / int(n_steps))
    if run.energies_eV.shape[1] == 1:  # observers evaluate the atoms anew
        run = replace(run, sampling=replace(run.sampling, moves_after_energies="mc"))
    if style != "canonical":
        return replace(run, biases=(_SEMI_GRAND,))

    def count_steps(stage: Stage) -> int:
        """Return the steps between the Monte Carlo cycles of a stage; 0 without `mc`."""
        return int((stage.find("mc") or ("", "0"))[1])

    with suppress(QuorumError):  # the trajectory may show them
        found = outputs.read_stage_rows(path.with_name("mcmd.out"), stages, count_steps)
        steps, rows = (np.concatenate([found[x.number][k] for x in group]) for k in (0, 1))
        totals = np.cumsum([0, *np.rint(int(n_trials) * rows[:, 1])])
        return run.with_column(
            Column(_SWAPS, "", totals[np.searchsorted(steps, run.steps, "right")])
        )
    return run


def _read_exchange(path: Path, stage: Stage) -> list[Run]:
    """Read a stage with `multi_replica remd` into one run for each thermodynamic state.

    GPUMD's table and frames follow the replicas, so the rows are sorted by state here. `path` is
    the run.in. Raise `QuorumError` for another mode, or for a table that lacks states.
    """
    mode, *words = stage.find("multi_replica") or ()
    ensemble = stage.ensemble
    if mode != "remd" or ensemble.problem or "exchange" not in words[:-1]:
        found = ensemble.problem or f"has multi_replica {mode}"
        raise QuorumError(f"{path}: {found}, expected multi_replica remd with exchange STEPS")
    file = path.with_name("remd_npt_thermo.out" if ensemble.free_edges else "remd_thermo.out")
    rows = tables.read_rows(file, "GPUMD")[1]
    rows = rows[tables.current_branch(rows[:, 0], file)]
    if rows.shape[1] % 3 != 1:
        raise QuorumError(f"{file}: expected the step, and three columns for each replica")
    # other rows come at irregular steps
    stride = int(words[words.index("exchange") + 1])
    dump = stage.find("dump_xyz")
    if dump and int(dump[2]) % stride:
        stride = int(dump[2])
    rows = rows[(rows[:, 0] % stride == 0) & (rows[:, 0] > 0)]
    steps = tables.whole_numbers(file, "step", rows[:, 0])
    labels, energies_eV, volumes_A3 = (rows[:, k::3] for k in (1, 2, 3))
    tables.check_finite(file, steps, energies_eV, "an energy")
    states = {kelvin: (kelvin, None) for kelvin in np.unique(labels).tolist()}
    if ensemble.free_edges:
        table = tables.read_rows(path.with_name("remd_npt_conditions.out"), "GPUMD")[1]
        states = {row[0]: (row[3], row[4] / BAR_GPA) for row in table.tolist()}
    files = {}
    for name in (path.parent / x for x in (dump or ())[3:4]):
        stems = (f"{name.stem}_replica_{k}" for k in range(labels.shape[1]))
        files = {str(name.with_stem(stem)): [k] for k, stem in enumerate(stems)}
    runs = []
    for label, (kelvin, pressure_bar) in states.items():
        own, replicas = np.nonzero(labels == label)
        if len(own) < 2 or not np.array_equal(own, np.arange(len(steps))):
            raise QuorumError(f"{file}: expected two rows or more, each with all states once")
        columns = [
            Column(_ROLES.driving, "electronvolt", energies_eV[own, replicas]),
            Column(_ROLES.volume, "angstrom3", volumes_A3[own, replicas]),
            Column(REPLICA, "", replicas.astype(float)),
        ]
        run = _build_run(path, stage, columns, steps, columns[0].values[:, None])
        runs.append(
            replace(
                run,
                temperature_K=kelvin,
                pressure_bar=pressure_bar,
                exchange=str(path),
                traits=run.traits - {Trait.TIMED_FRAMES},
                trajectories=tuple(x for x in files if Path(x).is_file()),
                sampling=replace(run.sampling, replica_files=files),
            )
        )
    return runs
