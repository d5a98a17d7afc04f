"""Records: frames and member energies of runs in one HDF5 file.

docs/reference/records.md has the layout.

If the attribute checksum is set, a line with the SHA-256 follows the HDF5 data (`files.seal`).
Other programs ignore that line.
"""

from __future__ import annotations

import io
import json
import os
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from numpy.typing import NDArray

from ..averages.ensemble import reference_energies
from ..averages.exchange_condition import EDGES, list_cell_constants
from ..base.arrays import Array
from ..base.files import add_seal, check_seal, write_atomically
from ..base.outputs import RECORD_FORMAT, RecordFile
from ..base.reasons import Kind, Reason, as_reason
from ..base.tables import Column, PathLike, Table
from ..errors import QuorumError
from ..migrations.stored_reasons import restored
from ..structures.masses import Masses
from ..units import LAMMPS_UNITS
from .assembly import assemble
from .bias import decode_biases, encode_biases
from .columns import ColumnRoles
from .conditions import Trait
from .departures import Departure
from .lammps.barostats import describe_cell_motion, list_pressures
from .lammps.columns import traits_of
from .lammps.fixes import add_bias_units, describe_sampling
from .lammps.held_atoms import add_held_atoms, add_momenta
from .lammps.log import read_script_of_state
from .lammps.script import Script, names_of_types
from .lammps.swaps import count_swaps, find_swapping
from .lammps.thermo_names import ALIASES
from .momenta import Momenta
from .proposals import ACCEPTED
from .run import Run
from .sampling import Sampling
from .steps import DumpSteps, Stages
from .swaps import SwapHistory, make_history, read_end_of_learning

if TYPE_CHECKING:
    import h5py


# --------------------------------------------------------------------------------------------------
# The swaps, held atoms and barostats of the states of `quorum remd`, by its columns and logs.

LOG = "logs/state-{:03d}.lammps"  # in the folder of the record
SWAPS_PER_ATOM = "swaps_per_atom_"  # with an element: the column of its accepted swaps so far


def add_logged_facts(states: Sequence[Run], folder: Path) -> list[Run]:
    """Complete the states of a replica exchange with what only their LAMMPS logs show.

    This adds the swaps, fixed atoms, barostat settings and units of biases.

    Args:
        states: All states of the exchange, in order, before any rows are discarded.
        folder: The folder of the record, which contains logs/.
    """
    script = _read_script(folder, 0)
    if script.fixes:
        # the record states its temperatures itself
        sampling = replace(describe_sampling(script), states_temperature=True)
        if states[0].table.has(ACCEPTED):  # the script's swaps have made no trials
            sampling = replace(sampling, learned_at=0, heating_moves="")
        elif Trait.SWAPS in traits_of(script) and not sampling.learned_at:
            sampling = replace(sampling, learned_at=read_end_of_learning(folder / LOG.format(0)))
        if states[0].pressure_bar is not None:
            scripts = [script, *(_read_script(folder, k) for k in range(1, len(states)))]
            sampling = replace(
                sampling,
                cell_constants=_list_cell_constants(scripts),
                stresses_bar=_list_stresses_bar(scripts, states),
            )
        states = [
            replace(run, sampling=sampling.add_unsupported(run.sampling.unsupported))
            for run in states
        ]
    states = [add_momenta(add_held_atoms(run, script), script) for run in states]
    states = [add_bias_units(run, script) for run in states]
    shape = traits_of(script) & {Trait.FIXED_SHAPE}
    states = [replace(run, traits=run.traits | shape) for run in states]
    history = make_history(
        (run.steps, run.replicas, _get_swap_counts(run) or count_swaps(run, script))
        for run in states
    )
    if not history and Trait.SWAPS not in traits_of(script):
        return [*states]
    swapping = find_swapping(script)
    return [
        replace(run, traits=run.traits | {Trait.SWAPS}, swapping=swapping, swaps=history)
        for run in states
    ]


def _doubt_unchecked_replicas(states: list[Run], folder: Path) -> list[Run]:
    """Add a doubt to all states of an exchange, if it is of an alloy without swaps.

    This is for records whose replicas were never checked for equal chemical order. `folder` is that
    of the record; its logs give the number of elements.
    """
    script = _read_script(folder, 0)
    n_types = max(script.n_types, len({*names_of_types(script)}))
    if n_types < 2 or Trait.SWAPS in states[0].traits:
        return states
    doubt = Reason(
        Kind.UNEQUAL_REPLICAS,
        "the replicas may have different arrangements of their elements, as nothing compared them",
        "give its run file to `quorum remd --resume`, which does",
    )
    return [replace(run, doubts=(*run.doubts, doubt)) for run in states]


def _read_script(folder: Path, state: int) -> Script:
    """Read the LAMMPS settings of the state with this index from its log in a record's `folder`.

    The script is empty if the log cannot be read, as when it was removed.
    """
    try:
        return read_script_of_state(folder / LOG.format(state))
    except QuorumError:  # the logs were removed
        return Script()


def _list_cell_constants(scripts: Sequence[Script]) -> dict[str, list[float]]:
    """Return each cell property that the barostats conserve, with its value in each state.

    `scripts` are the LAMMPS settings of the states. The result is empty if no barostat moves the
    cell, if the states move it differently, or if no log states the cell.
    """
    motions = [describe_cell_motion(x) for x in scripts]
    cells_A = [np.array(x.cell_A) for x in scripts if x.cell_A]
    if not motions[0].free or any(x != motions[0] for x in motions):
        return {}
    constants = [list_cell_constants(motions[0], cell_A) for cell_A in cells_A]
    if not constants:
        return {}
    return {name: [x[name] for x in constants] for name in constants[0]}


def _list_stresses_bar(scripts: Sequence[Script], states: Sequence[Run]) -> dict[str, list[float]]:
    """Return the stress that each barostat keeps and the stress that the exchanges assume.

    The pairs are keyed by their place, as "on x in state 1". `scripts` are the LAMMPS settings of
    the `states`. A log that begins with a restart file has no units, so the units that agree best
    are assumed.
    """
    stresses_bar = {}
    for state, (script, run) in enumerate(zip(scripts, states, strict=True)):
        for fix in script.fixes.values():
            for component, stress in list_pressures(fix, script).items():
                expected_bar = (run.pressure_bar or 0.0) if component in EDGES else 0.0
                readings_bar = stress * np.array([x.pressure_bar for x in LAMMPS_UNITS.values()])
                kept_bar = float(readings_bar[np.abs(readings_bar - expected_bar).argmin()])
                stresses_bar[f"on {component} in state {state}"] = [kept_bar, expected_bar]
    return stresses_bar


def _get_swap_counts(run: Run) -> dict[str, Array]:
    """Return the running counts (n,) of accepted swaps per atom in a record, by element."""
    columns = (x for x in run.table.columns if x.name.startswith(SWAPS_PER_ATOM))
    return {x.name.removeprefix(SWAPS_PER_ATOM): x.values for x in columns}


# --------------------------------------------------------------------------------------------------
# Records: frames and member energies of runs in one HDF5 file.

FORMAT = RECORD_FORMAT
VERSION = 1
# fields of `ColumnRoles` that are stored as lists
_LISTED_ROLES = (
    "positions with_driving with_members no_observable momenta forces energies pressures "
    "accumulated displacements accepted_swaps point_dipoles wandering inherited block_averages"
)


def write_records(
    path: PathLike, runs: Sequence[Run], more: Callable[[h5py.File], None] | None = None
) -> None:
    """Write runs to a record atomically, without their discarded frames.

    `more` writes other groups, which `read_records` ignores. Raises `QuorumError` for runs that
    are pooled or freed of a bias, and if the file cannot be written or holds other data.
    """
    import h5py

    for run in runs:
        run.require_energy("a record")
        if run.weights is not None:
            raise QuorumError(f"{run.table.path}: its frames are weighted; write runs as sampled")
    content = io.BytesIO()
    with h5py.File(content, "w") as file:
        file.attrs["format"], file.attrs["version"] = FORMAT, VERSION
        file.attrs["checksum"] = "SHA-256 behind the end of the file"
        for number, run in enumerate(runs):
            group = file.create_group(f"runs/{number}")
            group.attrs["folder"] = os.path.dirname(os.path.abspath(path))
            _write_run(group, run)
        if more is not None:
            more(file)
    add_seal(content)
    # a record with `more` belongs to a simulation, which overwrites it as it goes on
    write = RecordFile(path).write if more is None else partial(write_atomically, path)
    write(content.getvalue())


def read_records(path: PathLike, *, discard: str | float = "auto") -> list[Run]:
    """Read the runs of a record; raises `QuorumError` if the file is not a record, or is damaged.

    `discard`: frames to leave out at the start of each: "auto", a number, or a fraction below 1.
    """
    with open_record(path) as file:
        groups = sorted(file["runs"], key=int)
        runs = [_read(path, file["runs"][name], name) for name in groups]
        if "exchange" in file:
            runs = add_logged_facts(
                [replace(run, exchange=str(path)) for run in runs], Path(path).parent
            )
            if "sampling" not in file["runs"][groups[0]].attrs:
                runs = _doubt_unchecked_replicas(runs, Path(path).parent)
    return [assemble(run, discard) for run in runs]


@contextmanager
def open_record(path: PathLike) -> Iterator[h5py.File]:
    """Open a record for reading; raises `QuorumError` if it is not a record, or is damaged."""
    import h5py

    sealed = False
    try:
        sealed = check_seal(path)
        with h5py.File(path, "r") as file:
            stated = file.attrs.get("format"), file.attrs.get("version")
            if stated != (FORMAT, VERSION):
                raise QuorumError(
                    f"{path}: is not a record of quorum-md in version {VERSION}, but has the "
                    f"format {stated[0]}, version {stated[1]}"
                )
            if "checksum" in file.attrs and not sealed:
                raise ValueError("its last line, the checksum, is missing")
            yield file
    except QuorumError:
        raise
    except Exception as error:  # h5py raises another type for each kind of damage
        if sealed and not isinstance(error, OSError):
            raise  # the file is intact, so this is a bug
        raise QuorumError(
            f"{path}: cannot be read as a record ({error}); write it again from its run"
        ) from error


def _write_run(group: h5py.Group, run: Run) -> None:
    """Write the settings of a run as attributes of an HDF5 group, and its frames as datasets.

    Columns with a "/" in their name are left out.
    """
    for name in ("temperature_K", "n_beads", "checked", "exchange", "damped"):
        group.attrs[name] = getattr(run, name)
    group.attrs["pressure_bar"] = np.nan if run.pressure_bar is None else run.pressure_bar
    if run.constant_volume is not None:
        group.attrs["constant_volume"] = run.constant_volume
    if run.first_step is not None:
        group.attrs["first_step"] = run.first_step
    group.attrs["timestep_fs"] = np.nan if run.timestep_fs is None else run.timestep_fs
    if run.damping_time_fs is not None:
        group.attrs["damping_time_fs"] = run.damping_time_fs
    if run.stages.stages:
        group.attrs["stages"] = run.stages.as_json()
    if run.dump_steps.by_file:
        group.attrs["dump_steps"] = run.dump_steps.as_json()
    if run.momenta:
        group.attrs["kinetic_heat_capacity"] = list(run.momenta)
    if run.n_held:
        group.attrs["n_held"] = run.n_held
    if run.moving_part < 1:
        group.attrs["moving_part"] = run.moving_part
    if run.swapping:
        group.attrs["swapping"] = list(run.swapping)
    if swaps := run.swaps:
        table = np.column_stack([swaps.steps, swaps.replicas, swaps.per_atom])
        write_dataset(group, "swaps", table, "")
        group["swaps"].attrs["elements"] = list(swaps.elements)
    group.attrs["sampling"] = run.sampling.as_json()
    group.attrs["traits"] = sorted(trait.value for trait in run.traits)
    doubts = map(as_reason, run.doubts)
    group.attrs["doubts"] = json.dumps([[x.kind.value, x.fact, x.advice, x.level] for x in doubts])
    if Trait.SHARED_KICKS in run.traits:
        group.attrs["shares_kicks"] = True
    group.attrs["n_atoms"] = run.n_atoms or 0
    if masses := run.masses and run.masses():
        group.attrs["masses"] = masses.as_json()
    group.attrs["driven_by"] = run.reference_name
    group.attrs["notes"] = [*map(str, run.notes)]
    group.attrs["trajectories"] = [os.path.abspath(file) for file in run.trajectories]
    group.attrs["potentials"] = list(run.potentials)
    group.attrs.update(encode_biases(run.biases))
    if run.window is not None:
        group.attrs["window"] = run.window
    group.attrs["departures"] = json.dumps([asdict(departure) for departure in run.departures])
    group.attrs["models"] = json.dumps(run.table.models)
    group.attrs["driving_column"] = run.roles.driving
    group.attrs["volume_column"] = run.roles.volume
    group.attrs["temperature_column"] = run.roles.temperature
    for name in _LISTED_ROLES.split():
        group.attrs[name] = list(getattr(run.roles, name))
    write_dataset(group, "step", run.steps, "")
    write_dataset(group, "member_energies", run.energies_eV, "eV")
    write_dataset(group, "driving_energy", reference_energies(run.energies_eV, run.reference), "eV")
    for column in run.table.columns:
        if "/" not in column.name:
            write_dataset(group, f"columns/{column.name}", column.values, column.unit)


def write_dataset(group: h5py.Group, name: str, values: NDArray[Any], unit: str) -> None:
    """Write a compressed HDF5 dataset into a group, with the attribute "unit"."""
    created = group.create_dataset(name, data=values, compression=1, shuffle=True)  # gzip
    created.attrs["unit"] = unit


def _read_swaps(table: h5py.Dataset) -> SwapHistory:
    """Read a history of swaps from a dataset with the columns step, replica and one per element."""
    steps, replicas = table[:, :2].T.astype(np.int64)
    return SwapHistory(tuple(map(str, table.attrs["elements"])), steps, replicas, table[:, 2:])


def _read(path: PathLike, group: h5py.Group, name: str) -> Run:
    """Read one run from its HDF5 group in the record `path`, without discarding any frames.

    `name` is the name of the group, such as "0", for messages. Raises `QuorumError` if the energies
    are not finite, or differ in length from the steps.
    """
    steps = group["step"][()].astype(np.int64)
    energies = group["member_energies"][()].astype(float)
    driving = group["driving_energy"][()].astype(float)
    for key, array in {"member_energies": energies, "driving_energy": driving}.items():
        if len(array) != len(steps) or not np.isfinite(array).all():
            raise QuorumError(f"{path}: runs/{name}/{key} is not finite, or not as long as step")
    columns = [
        Column(key, str(data.attrs.get("unit", "")), data[()].astype(float))
        for key, data in group.get("columns", {}).items()
    ]
    attributes = group.attrs

    def texts(key: str) -> tuple[str, ...]:
        """Return the strings in an attribute of the group; none if it is missing."""
        return tuple(map(str, attributes.get(key, ())))

    roles: Any = {key: texts(key) for key in _LISTED_ROLES.split()}
    traits = {trait for trait in Trait if trait in texts("traits")}
    if attributes.get("shares_kicks"):
        traits.add(Trait.SHARED_KICKS)
    doubts = json.loads(attributes.get("doubts", "[]"))
    pressure, timestep = (float(attributes[key]) for key in ("pressure_bar", "timestep_fs"))
    momenta = attributes.get("kinetic_heat_capacity")
    constant = attributes.get("constant_volume")
    # trajectories may have been moved together with the record
    origin = str(attributes.get("folder", "."))
    folder = Path(path).parent
    trajectories = tuple(
        file if os.path.exists(file) else os.path.normpath(folder / os.path.relpath(file, origin))
        for file in texts("trajectories")
    )
    driven_by = str(attributes["driven_by"])
    deviation_eV = np.abs(energies.mean(axis=1) - driving).max()
    by_mean = driven_by == "mean" and deviation_eV <= 1e-12 * np.abs(driving).max()
    where = f"{path}" if name == "0" else f"{path} (run {name})"
    models = json.loads(attributes.get("models", "{}"))
    driving_column, temperature, volume = (
        str(attributes.get(f"{x}_column", "")) for x in ("driving", "temperature", "volume")
    )
    return Run(
        Table((where,), columns, "record {} with the run", ALIASES, models),
        steps,
        energies,
        float(attributes["temperature_K"]),
        ColumnRoles(driving_column, temperature, volume, **roles),
        reference="mean" if by_mean else driving,
        reference_name=driven_by,
        checked=True,
        committee_paths=(str(path),),
        pressure_bar=None if np.isnan(pressure) else pressure,
        constant_volume=None if constant is None else bool(constant),
        n_beads=int(attributes["n_beads"]),
        n_atoms=int(attributes.get("n_atoms", 0)) or None,
        notes=texts("notes"),
        potentials=texts("potentials"),
        timestep_fs=None if np.isnan(timestep) else timestep,
        exchange=str(attributes.get("exchange", "")),
        damped=bool(attributes.get("damped", False)),
        damping_time_fs=float(attributes.get("damping_time_fs", 0.0)) or None,
        stages=Stages.from_json(attributes.get("stages", "{}")),
        dump_steps=DumpSteps.from_json(attributes.get("dump_steps", "{}")),
        momenta=None if momenta is None else Momenta(*map(float, momenta)),
        traits=frozenset(traits),
        sampling=Sampling.from_json(attributes.get("sampling", "{}")),
        swapping=texts("swapping"),
        swaps=_read_swaps(group["swaps"]) if "swaps" in group else None,
        moving_part=float(attributes.get("moving_part", 1.0)),
        n_held=float(attributes.get("n_held", 0.0)),
        doubts=tuple(restored(x, level, kind).but(advice=cure) for kind, x, cure, level in doubts),
        biases=decode_biases(attributes, path),
        window=int(attributes["window"]) if "window" in attributes else None,
        trajectories=trajectories,
        masses=partial(Masses.from_json, str(attributes.get("masses", "{}"))),
        first_step=int(attributes["first_step"]) if "first_step" in attributes else None,
        departures=tuple(Departure(**x) for x in json.loads(attributes.get("departures", "[]"))),
    )
