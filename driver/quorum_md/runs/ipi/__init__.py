"""Read runs of i-PI.

After i-PI's own replica exchange each file follows a replica, so rows are sorted here by state.
"""

import os
import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import takewhile
from pathlib import Path

import numpy as np

from ...averages.ensemble import reference_energies
from ...base import tables
from ...base.arrays import Integers
from ...base.join import Rows, convert_times, join_rows
from ...base.model_notes import notes_in
from ...base.tables import Column, PathLike, Table
from ...errors import QuorumError
from ...units import HARTREE_EV, ipi_unit
from .. import departures
from ..assembly import assemble
from ..columns import ColumnRoles
from ..conditions import Trait
from ..displacements import read_comments
from ..driving_column import find_driving_column
from ..members import ALL_WEIGHTS, STATEMENT, restore_linear_relation
from ..momenta import FREE
from ..pool import interleaved
from ..run import ALLOWED_KT, REPLICA, Run, positive_temperature, rms
from ..support import Unsupported
from ..swaps import read_end_of_learning
from . import files as ipi_files
from . import outputs
from .clients import add_findings
from .files import Force, IpiInput, IpiSystem
from .settings import (
    RELATIVE_DIGITS,
    add_ipi_biases,
    average_orientations,
    count_all_atoms,
    find_owners,
    has_fixed_shape,
    masses_of_input,
    read_swaps,
)

DRIVING = "potential"
# all properties of i-PI 3.3
WORDS = ColumnRoles(
    driving=DRIVING,
    temperature="temperature",
    volume="volume",
    positions=tuple(
        "volume density cell_h cell_abcABC atom_x atom_x_path r_gyration spring kinetic_td "
        "isotope_zetatd exchange_distinct_prob exchange_all_prob fermionic_sign".split()
    ),
    with_driving=("conserved",),
    no_observable=(
        REPLICA,
        *"step time conserved Efield Eenvelope ensemble_lp ensemble_temperature".split(),
        *"ensemble_pressure ensemble_bias hweights_component bweights_component".split(),
    ),
    momenta=tuple(
        "temperature conserved kinetic_md kinetic_cv kstress_md kstress_cv stress_md stress_cv "
        "pressure_md pressure_cv atom_v atom_p vcom".split()
    ),
    forces=(
        *(x for x in outputs.PRESSURES if x not in ("ensemble_pressure", "kstress_md")),
        "potential",  # of a bead
        *"bead_potentials potential_opsc potential_tdsc pot_component pot_component_raw".split(),
        *"interaction_energy dipole kinetic_cv kinetic_prsc kinetic_tdsc kinetic_opsc".split(),
        *"kinetic_tens kinetic_ij virial_fq ti_pot forcemod atom_f atom_f_path".split(),
        *"displacedpath scaledcoords sc_op_scaledcoords sc_scaledcoords isotope_scfep".split(),
        *"isotope_tdfep isotope_zetasc isotope_zetatd_4th isotope_zetasc_4th".split(),
        *"chin_weight ti_weight".split(),
    ),
    energies=outputs.ENERGIES,
    pressures=("pressure_md",),
    wandering=("atom_x", "atom_x_path"),
)
_SAME_STATE = 1e-4  # relative difference of temperatures and pressures, from the digits printed
_TEMPERATURE, _PRESSURE, BIAS = "ensemble_temperature", "ensemble_pressure", "ensemble_bias"


def load_run(
    properties: PathLike | None,
    committee: PathLike | Sequence[PathLike] | None = (),
    *,
    temperature_K: float | None = None,
    input_path: PathLike | None = None,
    reference: str | int | None = None,
    discard: str | float = "auto",
    committee_unit: str = "hartree",
    all_replicas: bool = True,
    ratio: int | None = None,
) -> Run:
    """Read and match the files of one i-PI run.

    Args:
        properties: output of <properties>, or a plain table; None: the one that the input names.
        committee: output of <trajectory extra_type='committee_pot'>, a file per bead; empty: the
            files that `input_path` names; None: one potential, without a model error.
        temperature_K: needed without `input_path`, or to choose a state of a replica exchange.
        input_path: i-PI's input.
        reference: the driving potential: "mean" (default), a member's index, or an energy column.
        discard: frames to leave out at the start: "auto", a number, or a fraction below 1.
        committee_unit: unit of the member energies; i-PI's extras are in Hartree.
        all_replicas: after a replica exchange by i-PI itself, take the rows of one state from the
            files of all replicas beside this one; otherwise from this file only.
        ratio: rows of `committee` for each row of `properties`, if both are tables without steps.

    Raises:
        QuorumError: unreadable files, no common steps, a wrong driving potential, no
            temperature, no canonical ensemble.
    """
    inputs = IpiInput() if input_path is None else ipi_files.read_ipi_input(input_path)
    paths = [committee] if isinstance(committee, str | os.PathLike) else list(committee or ())
    if properties is None or committee is not None:
        properties, paths = _files(inputs, properties, paths)
    own = inputs.system_of(properties)
    own_name = Path(properties).name.removeprefix(f"{own.prefix}_")
    table = outputs.read_properties(properties, bool(paths) and own_name not in inputs.properties)
    if own.problem:
        raise QuorumError(f"{input_path}: {own.problem}, expected a canonical ensemble")
    _check_columns(table, inputs, own_name)
    state = _state(table, own, inputs, temperature_K)
    record = exchanges = None
    if inputs.exchange:
        record = Path(properties).with_name(Path(inputs.exchange).name)
        exchanges = outputs.read_states(record)
    runs: list[Run] = []
    n_rows = 0
    own_prefix = own.prefix
    # i-PI exchanges temperatures, pressures and weights, and leaves the forces
    alike = [x for x in inputs.systems if x.forces == own.forces and x.prefix != own_prefix]
    for system in (own, *alike):
        files, rows = [properties, *paths], table
        if runs:  # the files of another replica lie beside the first one's
            exchanged = record is not None and (exchanges or len(runs[0].steps) < n_rows)
            files = [
                p.with_name(system.prefix + p.name.removeprefix(own_prefix))
                for p in map(Path, files)
            ]
            if not (all_replicas and own_prefix and exchanged and all(map(os.path.exists, files))):
                continue
            rows = outputs.read_properties(files[0])
        run = _read(rows, files[1:], system, state, inputs, reference, committee_unit, ratio)
        runs.append(_select_state_frames(run, system, state, inputs, record, exchanges))
        n_rows += len(run.steps)
    notes = list(runs[0].notes)
    run = interleaved([run for run in runs if len(run.steps)] or runs[:1])
    if len(run.steps) < 2:
        raise QuorumError(
            f"{table.path}: has {len(run.steps)} row(s) at {run.temperature_K:g} K; choose others "
            "with --temperature"
        )
    if record is not None and not record.exists() and not table.has(_TEMPERATURE):
        notes.append(f"rows are of one state, as `quorum i-pi` writes them: no {record.name}")
    if len(run.steps) < n_rows:
        notes.append(f"{len(run.steps)} of {n_rows} rows are at {run.temperature_K:g} K and used")
    run = replace(run, notes=tuple(notes), exchange=str(record or ""))
    run = add_ipi_biases(run, state, inputs.path)
    if inputs.path:
        masses = partial(masses_of_input, os.path.abspath(inputs.path), own.prefix)
        run = replace(run, n_atoms=count_all_atoms(inputs, own), masses=masses)
        if has_fixed_shape(inputs.path, own.prefix):
            run = replace(run, traits=run.traits | {Trait.FIXED_SHAPE})
        swaps = read_swaps(inputs, own, Path(properties).parent)
        faults = _find_faults_of_plain_ipi(inputs, own, Path(properties).parent, bool(exchanges))
        sampling = run.sampling.add_unsupported(faults)
        if own.has_atomswap and not sampling.learned_at:
            of_swaps = Path(properties).parent / inputs.file(inputs.swaps, own).name
            sampling = replace(sampling, learned_at=read_end_of_learning(of_swaps))
        if own_prefix and len(runs) == 1:
            prefixes = dict.fromkeys((own_prefix, *(x.prefix for x in inputs.systems if x.prefix)))
            sampling = replace(sampling, prefixes=tuple(prefixes))
        run = replace(run, swapping=own.swapping, swaps=swaps, sampling=sampling)
        run = replace(run, named_trajectories=tuple(map(str, inputs.list_trajectories(own))))
    recorded = read_comments(run.table.files)
    run = replace(run, sampling=replace(run.sampling, displacements=recorded))
    return add_findings(assemble(run, discard), own.forces, committee_unit, inputs.systems)


def _find_faults_of_plain_ipi(
    inputs: IpiInput, own: IpiSystem, folder: Path, has_own_exchanges: bool
) -> Iterator[Unsupported]:
    """Yield a finding for each move that plain i-PI gets wrong and `quorum i-pi` gets right.

    Each casts doubt on the averages. `own` is the system whose run is read. A table of swaps in
    `folder` shows that `quorum i-pi` ran the swaps. `has_own_exchanges` says that i-PI itself
    recorded replica exchanges.
    """
    has_table = (folder / inputs.file(inputs.swaps, own).name).is_file()
    ignored = {
        "the springs of ring polymers": (own.n_beads or 1) > 1,
        "the bias of <ensemble>": bool(own.bias),
        "fixed atoms": Trait.HELD_ATOMS in own.traits,
    }
    if own.has_atomswap and not has_table and any(ignored.values()):
        parts = " and ".join(part for part, is_there in ignored.items() if is_there)
        yield Unsupported("atomswap", f"atomswap ignores {parts} unless `quorum i-pi` runs it")
    if has_own_exchanges and own.has_gle:
        fact = "remd heats a GLE thermostat unless `quorum i-pi` runs it"
        yield Unsupported("remd", fact)


def _check_columns(table: Table, inputs: IpiInput, name: str) -> None:
    """Raise `QuorumError` if the header, which i-PI writes once, is not that of the input.

    `name` is that of the properties file without its system's prefix. Only lists of equally many
    columns are compared.
    """
    listed = [re.split(r"[({]", word)[0].strip() for word in inputs.properties.get(name, ())]
    header = [column.name.split("(")[0] for column in table.columns]
    if len(listed) == len(header) and listed != header:
        raise QuorumError(
            f"{table.path}: its header has {', '.join(header)}, but {inputs.path} asks for "
            f"{', '.join(listed)}; give the input of this run"
        )


def _state(table: Table, own: IpiSystem, inputs: IpiInput, kelvin: float | None) -> IpiSystem:
    """Return the settings of the state to average: that at `kelvin`, or with None the file's own.

    `table` is the properties file and `own` the system that wrote it. If the input states no
    temperature, the column ensemble_temperature gives it. Raise `QuorumError` if `kelvin`
    contradicts the input, or if no single temperature is known.
    """
    stated = table.column(_TEMPERATURE).values if table.has(_TEMPERATURE) else np.zeros(0)
    if kelvin is not None:
        target_K = positive_temperature(kelvin)
        for state in (own, *(inputs.systems if inputs.exchange else ())):
            if state.temperature_K and abs(state.temperature_K / target_K - 1) <= 1e-3:
                return state
        if own.temperature_K is None or (np.abs(stated / target_K - 1) <= _SAME_STATE).any():
            return replace(own, temperature_K=target_K)
        raise QuorumError(f"got {target_K:g} K, but {inputs.path} has {own.temperature_K:g} K")
    if own.temperature_K is not None:
        return own
    if len(stated) and not _varies(stated):
        return replace(own, temperature_K=positive_temperature(stated[0]))
    kelvins = {x.temperature_K for x in inputs.systems if x.temperature_K} | {*stated.tolist()}
    known = f"{min(kelvins):g} to {max(kelvins):g} K" if kelvins else "none"
    raise QuorumError(
        f"temperature: got {known}, expected one temperature for {table.path}; give --input, or "
        "--temperature in K"
    )


def _varies(values: np.ndarray) -> bool:
    """Return whether set points, such as target temperatures, vary by more than rounding."""
    return bool(np.ptp(values) > _SAME_STATE * np.abs(values).max())


def _read(
    table: Table,
    committee: Sequence[PathLike],
    own: IpiSystem,
    state: IpiSystem,
    inputs: IpiInput,
    reference: str | int | None,
    committee_unit: str,
    ratio: int | None,
) -> Run:
    """Build a run from all rows of one properties file, in any state, and their member energies.

    `own` is the system that wrote the file, and `state` the state that will be averaged.
    `committee` has a file of member energies for each bead, or is empty for a single potential.
    `reference`, `committee_unit` and `ratio` are as in `load_run`.
    """
    assert state.temperature_K is not None
    paths = tuple(map(str, committee))
    stated = _find_steps(table, own.timestep_fs)
    steps = np.arange(len(table.columns[0].values)) if stated is None else stated
    traits = own.traits
    is_free = inputs.path and not traits & {Trait.HELD_ATOMS, Trait.CONSTRAINTS}
    if paths:
        at, energies_eV = outputs.read_orientations(committee, committee_unit)
        if own.n_beads not in (None, len(paths)):
            raise QuorumError(
                f"{paths[0]}: got {len(paths)} file(s) of member energies, but {inputs.path} has "
                f"nbeads={own.n_beads}; give one per bead"
            )
        files = Rows(table.path, len(steps), stated), Rows(paths[0], len(energies_eV), at)
        rows, frames = join_rows(*files, ratio=ratio)
        steps = steps[rows] if at is None else at[frames]
        table, energies_eV = table.take(rows), tables.taken(energies_eV, frames)
        energies_eV = average_orientations(energies_eV, table, own.forces)
        if states_linear_members(table.files[0]):
            energies_eV = restore_linear_relation(energies_eV, _LAST_DIGIT_EV)
    elif table.has(DRIVING) or reference is not None:
        energies_eV = table.energy_eV(DRIVING)[:, None]
    else:
        energies_eV = np.zeros((len(steps), 1))
        traits |= {Trait.NO_ENERGY}
    tables.check_finite(paths[0] if paths else table.path, steps, energies_eV)
    constant_volume, volume = state.constant_volume, table.get(WORDS.volume)
    if volume:
        constant_volume = not tables.fluctuates(volume)
    elif constant_volume is None:
        constant_volume = state.pressure_bar is None
    run = Run(
        table,
        steps,
        energies_eV,
        state.temperature_K,
        WORDS,
        committee_paths=paths,
        pressure_bar=None if constant_volume else state.pressure_bar,
        constant_volume=constant_volume if inputs.path else None,
        n_beads=len(paths) or own.n_beads or 1,
        timestep_fs=own.timestep_fs,
        damped=own.damped,
        traits=traits,
        sampling=replace(
            own.sampling,
            states_temperature=own.temperature_K is not None or table.has(_TEMPERATURE),
            states_thermostat=bool(inputs.path),
            is_replay=own.sampling.is_replay and reference is None,
        ),
        momenta=FREE if is_free and own.sampling.has_momenta else None,
        n_held=own.n_held,
        damping_time_fs=own.damping_time_fs,
        departures=departures.of_ipi_properties(table.path, _place_of_step(table)),
    )
    return _with_reference(run, reference, own.forces)


def states_linear_members(path: str) -> bool:
    """Return whether the header of a properties file states members of the kind `ALL_WEIGHTS`."""
    header = takewhile(lambda line: line.lstrip().startswith("#"), tables.text_lines(path, "i-PI"))
    return any(STATEMENT + ALL_WEIGHTS in line for line in header)


def _find_steps(table: Table, timestep_fs: float | None) -> Integers | None:
    """Return the steps (n,) that a table states or that its times give; None without either."""
    if step := table.get("step"):
        return tables.whole_numbers(table.path, "step", step.values)
    time = table.get("time")
    unit_fs = time and time.unit and ipi_unit("time", time.unit)
    if not (time and unit_fs and timestep_fs):
        return None
    return convert_times(table.path, unit_fs * time.values, timestep_fs)


def _place_of_step(table: Table) -> int | None:
    """Return how many numbers precede the step in a row of a properties file; None without one."""
    names = [column.name for column in table.columns]
    if "step" not in names:
        return None
    return sum(int(np.prod(x.values.shape[1:])) for x in table.columns[: names.index("step")])


def _select_state_frames(
    run: Run,
    own: IpiSystem,
    state: IpiSystem,
    inputs: IpiInput,
    record: Path | None,
    exchanges: tuple[list[str], Integers, Integers] | None,
) -> Run:
    """Keep the frames that were sampled in `state`, and add a column `REPLICA` if it is known.

    `own` is the system that wrote the file. `record` is the path of i-PI's history of exchanges, or
    None without replica exchange; `exchanges` is its content from `read_states`, or None. Raise
    `QuorumError` if a ramp lacks its column, or if the weights of forces or biases change.
    """
    table = run.table
    chosen = np.ones(len(run.steps), dtype=bool)
    replicas = None
    if record is not None and own in inputs.systems:
        index = inputs.systems.index(own)
        if exchanges:
            _, at, states = exchanges
            # the state after the exchanges before each step
            numbers = np.append(index, states[:, index])[np.searchsorted(at, run.steps)]
            same = [replace(x, prefix="") == replace(state, prefix="") for x in inputs.systems]
            chosen &= np.array(same)[numbers]
        if exchanges or (table.has(_TEMPERATURE) and _varies(table.column(_TEMPERATURE).values)):
            replicas = np.full(len(run.steps), float(index))
        else:  # `quorum i-pi` writes a file for each state
            history = outputs.read_states(record.with_name(inputs.replicas))
            if (known := outputs.replicas_at(history, own, index, run.steps)) is not None:
                replicas = known.astype(float)
    for name, set_point in ((_TEMPERATURE, state.temperature_K), (_PRESSURE, run.pressure_bar)):
        if table.has(name) and set_point is not None:
            column = table.column(name)
            unit = ipi_unit("pressure", column.unit) if name == _PRESSURE else 1.0
            deviation = np.abs(column.values * (unit or 1.0) - set_point)
            # a value that is not stated is NaN, and its frame stays
            chosen &= ~(deviation > _SAME_STATE * max(abs(set_point), 1.0))
    for quantity in own.ramps:
        if not table.has(f"ensemble_{quantity}"):
            add = table.how_to_add.format(f"ensemble_{quantity}")
            raise QuorumError(f"{table.path}: a '{quantity[0]}_ramp' changed the {quantity}; {add}")
    for column in table.columns:
        of_weights = column.name.startswith(("hweights_component", "bweights_component"))
        if of_weights and chosen.any() and _varies(column.values[chosen]):
            raise QuorumError(
                f"{table.path}: column {column.name} changes, so its rows are of several states; "
                "sort the files of the replicas with i-pi-remdsort"
            )
    if replicas is not None:
        column = Column(REPLICA, "", replicas)
        run = replace(run, table=replace(table, columns=[*table.columns, column]))
    run = replace(run, departures=departures.in_rows(run.departures, run.steps, chosen))
    return run.part(np.flatnonzero(chosen))


def _files(
    inputs: IpiInput, properties: PathLike | None, committee: list[PathLike]
) -> tuple[PathLike, list[PathLike]]:
    """Return the properties and committee files: those given, or those that the input names.

    None for `properties`, or an empty `committee`, asks for the input's files; the latter stays
    empty if the input writes no members. Raise `QuorumError` if a file is missing or ambiguous.
    """
    if properties is not None and committee:
        return properties, committee
    if not inputs.path:
        if properties is None:
            raise QuorumError("got no run; give its LAMMPS log, i-PI input, extended XYZ or record")
        raise QuorumError("--committee: got none; give it, or --input with the input of i-PI")
    if properties is None:
        if inputs.main is None or len(inputs.systems) != 1:
            raise QuorumError(
                f"{inputs.path}: has {len(inputs.properties)} <properties> and "
                f"{len(inputs.systems)} systems, expected one of each; name the file, give --each "
                "temperature, or pool all with --at-temperature"
            )
        properties = inputs.file(inputs.main, inputs.systems[0])
    if committee or not inputs.committee:
        return properties, committee
    # beside the properties, with the same prefix
    path, prefix = Path(properties), f"{inputs.system_of(properties).prefix}_"
    stem = Path(inputs.committee[0]).name  # <output prefix='folder/name'>
    if prefix != "_" and path.name.startswith(prefix):
        stem = prefix + stem
    beads = [x for x in path.parent.glob(f"{stem}_*") if x.name[len(stem) + 1 :].isdecimal()]
    if not beads or len(inputs.committee) > 1:
        what = "one of several; name it" if beads else "missing; run the input, or name others"
        raise QuorumError(f"{path.with_name(stem)}_0: is {what} with --committee")
    return properties, [*sorted(beads)]


_LAST_DIGIT_EV = 1e-8 * HARTREE_EV  # last printed digit of the extras files


def _with_reference(run: Run, wanted: str | int | None, forces: Sequence[Force]) -> Run:
    """Return the run with its driving potential set, and checked against the column potential.

    `wanted` is "mean", a member's index or an energy column. With None it is the mean, or the
    column potential if a member, a baseline or weighted forces drove the run. Raise `QuorumError`
    if the mean or member differs from that column, or if other `forces` act and the column is
    missing.
    """
    table, paths = run.table, run.committee_paths
    reference = "mean" if wanted is None else wanted
    if paths and wanted is None and any(force.is_driven_by_member for force in forces):
        reference = DRIVING
    if paths and table.has(DRIVING):
        run = _with_other_forces(run, forces)
        difference_eV = run.energies_eV.mean(axis=1) - table.energy_eV(DRIVING)
        weighted = len(forces) > 1 and rms(difference_eV) > ALLOWED_KT * run.kT_eV
        if reference == "mean" and (weighted or any(force.baseline_eV for force in forces)):
            reference = DRIVING
    elif paths and len(forces) > 1:
        raise QuorumError(
            f"{table.path}: has no column {DRIVING}, but other forces act than the committee's "
            f"({', '.join(force.name for force in forces)}); {table.how_to_add.format(DRIVING)}"
        )
    if isinstance(reference, str) and reference != "mean":
        driving_eV = table.energy_eV(find_driving_column(table, reference).name)
        return replace(run, reference=driving_eV, reference_name=reference)
    expected_eV, name = reference_energies(run.energies_eV, reference), str(reference)
    run = replace(run, reference=reference, reference_name=name if paths else DRIVING)
    if not table.has(DRIVING):
        return run
    potential_eV = table.energy_eV(DRIVING)
    error = rms(expected_eV - potential_eV)
    allowed = ALLOWED_KT * run.kT_eV + RELATIVE_DIGITS * np.abs(potential_eV).max()
    if error > allowed:
        raise QuorumError(
            f"{paths[0]}: the mean of the members differs from the column {DRIVING} of "
            f"{table.path} by {error:.3g} eV (rms); give the two files of one run (all beads of "
            "it), --input if forces other than the committee's act, --committee-unit electronvolt "
            "if the members are in eV, or --driven-by with the member or column that drove it"
        )
    return replace(run, checked=True)


def _has_baseline(model: Path, n_members: int) -> bool:
    """Return whether a model file's metadata state a weighted baseline and `n_members` members."""
    notes = notes_in(model)
    return "quorum:baseline_sigma_eV" in notes and notes.get("quorum:members") == str(n_members)


def _without_members(run: Run) -> Run:
    """Return the run with the potential energy in place of the members, and so no model error.

    This is needed when each bead has weighted the members differently against a baseline. The run
    gets a note that says so.
    """
    note = (
        "there is no model error, as each bead weighs the baseline by itself; give the <force> of "
        "the committee nbeads='1'"
    )
    potential_eV = run.table.energy_eV(DRIVING)[:, None]
    return replace(run, energies_eV=potential_eV, committee_paths=()).with_note(note)


def _with_other_forces(run: Run, forces: Sequence[Force]) -> Run:
    """Add the rest of the potential energy to every member's energy, with a note.

    That is the energy of other forces, a constant offset, or a baseline that the members correct
    (ffcommittee: Imbalzano et al., doi:10.1063/5.0036522).
    """
    path, potential_eV = run.committee_paths[0], run.table.energy_eV(DRIVING)
    owners = find_owners(run, forces)
    weight, baseline = (owners[0].weight, owners[0].baseline_eV) if owners else (1.0, None)
    members = run.energies_eV if weight == 1 else weight * run.energies_eV
    driving = members.mean(axis=1)
    if baseline is not None:
        if run.n_beads > 1 and not owners[0].is_on_centroid:
            return _without_members(run)
        driving = driving * baseline**2 / (baseline**2 + run.energies_eV.var(axis=1, ddof=1))
    allowed = 0.1 * ALLOWED_KT * run.kT_eV + RELATIVE_DIGITS * float(np.abs(potential_eV).max())
    # a weighted baseline adds another energy than the mean of its members
    folder = Path(path).parent
    n_members = members.shape[1]
    hint = ""
    weighted = [
        x for x in owners if x.is_driven_by_member or _has_baseline(folder / x.model, n_members)
    ]
    likely = weighted[:1] or owners
    parts = [run.table.energy_eV(force.part) for force in likely if run.table.has(force.part)]
    if likely and len(forces) > 1 and baseline is None:
        columns = ", ".join(force.part for force in likely)
        if len(parts) == len(likely):
            parts = [np.sum(parts, axis=0)] if all(force.summed for force in likely) else parts
            spreads = [float(np.std(part - driving)) for part in parts]
            driving = parts[int(np.argmin(spreads))] if min(spreads) > allowed else driving
        elif weighted:
            cause = "driven_by" if likely[0].is_driven_by_member else "a weighted baseline"
            raise QuorumError(
                f"{path}: {likely[0].model} has {cause}, and other forces act as well; "
                f"add {columns}, its own energy, to <properties>"
            )
        elif not all(force.model for force in likely):  # a client does not name its model
            hint = f"; if its model has a weighted baseline, add {columns} to <properties>"
    rest = potential_eV - driving
    if len(forces) > 1 or baseline is not None:
        if np.std(potential_eV - driving / HARTREE_EV) < 0.2 * np.std(rest):
            raise QuorumError(
                f"{path}: the member energies seem to be in eV: give --committee-unit electronvolt"
            )
        others = [force.name for force in forces if force not in owners] or ["others"]
        what = "their baseline" if baseline is not None else f"the forces {', '.join(others)}"
        note = f"members are taken with {what}: the potential minus what the committee adds to it"
        note += hint
        fields = dict.fromkeys(force.name for force in owners)
        if len(fields) > 1 and not all(force.summed for force in owners):
            note += (
                f"; they are of one of {', '.join(fields)} alone, for lack of interpolate_extras"
            )
        return replace(run, energies_eV=members + rest[:, None]).with_note(note)
    if np.std(rest) <= allowed < abs(rest.mean()):
        note = f"member energies have {rest.mean():.6g} eV added (<offset> of a force field)"
        return replace(run, energies_eV=members + rest.mean()).with_note(note)
    return replace(run, energies_eV=members)
