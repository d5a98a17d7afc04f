"""Read runs of LAMMPS from their logs."""

import os
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from itertools import pairwise, takewhile
from pathlib import Path
from typing import Any

import numpy as np

from ...averages.canonical import barostat_doubt
from ...base.arrays import Array
from ...base.join import Rows, join_rows
from ...base.reasons import Reason
from ...base.tables import Column, PathLike, Table, check_finite
from ...errors import QuorumError, few, warn
from ...structures.beside import find_facts, masses_of
from ...units import LAMMPS_UNITS, thermal_energy_eV
from ..assembly import add_motions, assemble
from ..bias_actions import add_biases
from ..conditions import Trait
from ..run import ALLOWED_KT, Run, positive_temperature
from ..steps import Stages
from .columns import roles_of, swap_trials, traits_of
from .driving import with_driving_potential
from .dumps import find_dump_paths, find_dump_steps, find_stages
from .fixes import damping_time_fs, damps, describe_sampling, find_biases, find_changing_colvars
from .held_atoms import add_held_atoms, add_momenta
from .log import ThermoTable, read_log, read_logs, with_scripts
from .members import (
    fixes_in_energy,
    last_digit_eV,
    member_energies_eV,
    names_of,
    potential_energy,
    with_members,
)
from .script import Script, number_of
from .selection import LostColumns, select, table_groups
from .swaps import list_swaps, mark_cycles, with_swaps, with_swaps_in_turn
from .temper import Ladders, judge_exchanges
from .thermo_names import ALIASES, DRIVING, unit_of


def load_run(
    logs: PathLike | Sequence[PathLike],
    *,
    committee: Sequence[PathLike] = (),
    members: str | None = None,
    temperature_K: float | None = None,
    units: str | None = None,
    reference: str | int | None = None,
    runs: Sequence[int] | None = None,
    discard: str | float = "auto",
) -> Run:
    """Read the thermo output of one LAMMPS run, with its restarts.

    Args:
        logs: logs of the run and its restarts; where steps overlap, the later log counts.
        committee: logs of `rerun` with the member energies, if `logs` do not have them.
        members: columns of the member energies, "c_members" or "c_m1,c_m2"; None: search the log.
        temperature_K: needed if the log does not state it, or to choose among its runs.
        units: "metal" or "real", if the log does not state it.
        reference: the driving potential: "mean", the index of a member from 0, or a column with
            its energy; None: found by comparison with PotEng.
        runs: the `run` commands to use, counted from 1; None: the last, and those before it back to
            the last change of the state.
        discard: frames to leave out at the start: "auto", a number, or a fraction below 1.

    Raises:
        QuorumError: unreadable logs, no canonical ensemble, or settings that are
            neither in the log nor given.
    """
    contents = _Logs([logs] if isinstance(logs, str | os.PathLike) else logs)
    return _assemble_run(
        contents, temperature_K, runs, committee, members, units, reference, discard
    )


def load_runs(
    logs: Sequence[PathLike],
    each: str = "temperature",
    *,
    temperature_K: float | None = None,
    runs: Sequence[int] | None = None,
    committee: Sequence[PathLike] = (),
    members: str | None = None,
    **options: Any,
) -> list[Run]:
    """Read one run for each temperature, pressure or potential, in the order of the logs.

    Thermo tables that differ from the last table in any other setting are left out with a note.
    Runs that cannot be averaged are left out with a warning.

    Args:
        each: "temperature", "pressure" or "potential"; or "state", which gives a separate run for
            every visit to a pair of temperature and pressure.
        logs, temperature_K, runs, committee, members, options: as for `load_run`.

    Raises:
        QuorumError: no run is left.
    """
    contents = _Logs(logs)
    exchanged = contents.ladders.list_temperatures_K() if temperature_K is None else []
    if each in ("temperature", "state") and exchanged:
        return [_assemble_run(contents, T, runs, committee, members, **options) for T in exchanged]
    groups = table_groups(with_scripts(contents.logs), each, temperature_K, runs, contents.notes)
    loaded, problems = list[Run](), list[QuorumError]()
    for numbers in groups:
        try:
            chosen = contents, temperature_K, numbers, committee, members
            loaded.append(_assemble_run(*chosen, named=bool(runs), **options))
        except QuorumError as error:
            problems.append(error)
    if not loaded:
        raise problems[-1]
    for problem in problems:
        warn(f"left out: {problem}")
    return loaded


class _Logs:
    """The tables of several logs, and notes from reading them."""

    def __init__(self, paths: Sequence[PathLike]) -> None:
        """Read the logs at `paths`, and group those that belong to a job with `temper`."""
        self.paths, self.notes = paths, list[str]()
        self.logs = read_logs(paths, self.notes)
        self.ladders = Ladders(self.logs)


def _assemble_run(
    contents: _Logs,
    temperature_K: float | None,
    runs: Sequence[int] | None,
    committee: Sequence[PathLike],
    members: str | None,
    units: str | None = None,
    reference: str | int | None = None,
    discard: str | float = "auto",
    named: bool = True,
) -> Run:
    """Build one `Run` from the logs in `contents`, with its members, biases and doubts.

    The last thermo table is joined with the others that sample the same state. `named` says that
    the user chose the `runs`, which are then joined unless their systems certainly differ. The
    other arguments and the errors are those of `load_run`.
    """
    if temperature_K is not None:
        temperature_K = positive_temperature(temperature_K)
    logs, notes, exchange = contents.ladders.gather(temperature_K)
    notes = contents.notes + notes
    tables = mark_cycles(with_scripts(logs))
    if not committee:
        tables = with_members(tables, members, runs)
    log = select(tables, notes, temperature_K=temperature_K, numbers=runs, named=named)
    ensemble = log.script.ensemble
    if ensemble.problem:
        raise QuorumError(
            f"{log.where}: {ensemble.problem}; {log.how_to_proceed}choose canonical runs at one "
            "temperature by --runs"
        )
    kelvin = temperature_K or ensemble.temperature_K
    if kelvin is None:
        raise QuorumError(f"{log.where}: echoes no thermostat; give --temperature in K")
    kT_eV = thermal_energy_eV(positive_temperature(kelvin))
    notes += ensemble.notes
    log = _with_totals(log, units, notes)
    script = log.script
    pressure = ensemble.pressure
    timestep = script.timestep
    traits = traits_of(script)
    if log.is_integrated_twice:
        traits |= {Trait.INTEGRATED_TWICE}
    if committee:
        log, energies_eV = _read_reruns(log, committee, members, notes)
    elif not script.member_columns and reference is None and potential_energy(log) is None:
        energies_eV = np.zeros((len(log.steps), 1))
        traits |= {Trait.NO_ENERGY}
    else:
        energies_eV = member_energies_eV(log)
        names = script.member_columns
        digit_eV = last_digit_eV(log, names[0]) if names else 0.0
        if digit_eV > ALLOWED_KT * kT_eV:
            notes.append(
                f"member energies are printed to {digit_eV:.2g} eV ({digit_eV / kT_eV:.2g} kT), "
                "which adds noise: use thermo_modify format float %.15g"
            )
    check_finite(log.path, log.steps, energies_eV)
    is_single_potential = not script.member_columns and not committee
    commands = [words for x in tables if x.number <= log.number for words in x.commands]
    sampling = describe_sampling(script, log.steps, log.names)
    parts = [x for x in tables if x.number in log.numbers]
    recorded = tuple(x for part in parts for x in part.displacements)
    sampling = replace(sampling, replica_files=contents.ladders.dumps, displacements=recorded)
    sampling = sampling.add_unsupported(find_changing_colvars(script, Path(log.path).parent))
    # The log states when the swaps stopped learning, also after a restart or if learning is the
    # default.
    sampling = replace(sampling, learned_at=max(part.learned_at for part in parts))
    if committee:  # a rerun has the atoms of the dump
        sampling = replace(sampling, moves_after_energies="")
    run = Run(
        _build_table(log, tuple(dict.fromkeys(table.path for table in tables)), notes),
        log.steps,
        energies_eV,
        kelvin,
        roles_of(script),
        committee_paths=()
        if is_single_potential
        else tuple(str(path) for path in (committee or contents.paths)),
        pressure_bar=None if pressure is None else pressure * script.factors.pressure_bar,
        constant_volume=ensemble.constant_volume,
        n_atoms=log.n_atoms,
        notes=tuple(notes),
        timestep_fs=None if timestep is None else timestep * script.factors.time_fs,
        exchange=exchange,
        damped=any(map(damps, script.fixes.values())),
        damping_time_fs=damping_time_fs(script),
        traits=traits,
        sampling=sampling,
        swap_trials=swap_trials(script),
        potentials=() if committee else names_of(script, script.member_columns),
        departures=log.departures,
        first_step=int(log.steps[0]),
        masses=partial(masses_of, commands, Path(contents.paths[0]).absolute()),
        stages=Stages(() if exchange else find_stages(tables, log)),
        dump_steps=find_dump_steps(() if exchange else tables, log),
        named_trajectories=find_dump_paths(() if exchange else tables, log),
    )
    if Trait.NO_ENERGY not in traits:
        run = with_driving_potential(run, reference, log, rerun=bool(committee))
    has_fix_energies = is_single_potential or run.energies_eV is not energies_eV
    included_fixes = fixes_in_energy(log) if has_fix_energies else []
    run = add_biases(run, find_biases(script, included_fixes))
    name = DRIVING if is_single_potential and run.reference_name == "mean" else run.reference_name
    doubts = _check_nph_barostat(tables, run, script)
    doubts += tuple(judge_exchanges(script, commands)) if exchange else ()
    if script.one_seed:
        doubts += (script.one_seed,)
    starts = tuple(int(x.column("Step")[0]) for x in tables if "Step" in x.names and len(x.values))
    run = replace(run, reference_name=name, doubts=doubts, starts=starts)
    run = add_momenta(add_held_atoms(with_swaps(run, script), script), script)
    if len({list_swaps(x.script) for x in parts}) > 1:
        columns = (_build_table(_with_totals(x, script.units, []), (x.path,), ()) for x in parts)
        pairs = zip(parts, columns, strict=True)
        run = with_swaps_in_turn(
            run, [(replace(run, table=own, steps=x.steps), x.script) for x, own in pairs]
        )
    if any(words[0] in ("create_box", "read_data") for words in commands):
        run = replace(run, dump_facts=partial(find_facts, commands, Path(contents.paths[0])))
    run = assemble(run, discard, log.returns)
    return run if exchange else add_motions(run, _recover_displacements_A2(parts, run))


def _recover_displacements_A2(parts: Sequence[ThermoTable], run: Run) -> dict[str, Array]:
    """Return the mean square displacements that joining has dropped, if most rows have them.

    Their compute is usually defined after the equilibration, which is joined with the production.
    `parts` are the thermo tables that were joined into `run`. The result maps column names to
    values, and is empty if there is nothing to recover.
    """
    names = [name for name in run.roles.displacements if name in parts[-1].names]
    if not names or any(map(run.table.has, names)):
        return {}
    moving = [*takewhile(lambda part: {*names} <= {*part.names}, reversed(parts))][::-1]
    if len(moving) == len(parts) or sum(len(part.steps) for part in moving) < len(run.steps) / 2:
        return {}
    return {name: np.concatenate([part.column(name) for part in moving]) for name in names}


def _check_nph_barostat(
    tables: Sequence[ThermoTable], run: Run, script: Script
) -> tuple[Reason, ...]:
    """Return a doubt if the barostat of `fix nph` is at another temperature than the run.

    The barostat keeps the temperature given by `ptemp`, or else the initial temperature. The first
    frame after the fix shows the initial temperature, even if a later run is averaged. `tables` are
    all thermo tables. The result is empty if the two agree or cannot be compared.
    """
    for fix in script.fixes.values():
        if fix.style != "nph" or not run.n_atoms:
            continue
        options = dict(pairwise(fix.args))
        if "ptemp" in options:
            # without a thermostat of its own, it only sets the mass of the barostat
            is_kept = options.get("pchain") != "0" and not run.exchange
            stated_K = number_of(options["ptemp"], {}) if is_kept else None
            doubt = barostat_doubt(stated_K / run.temperature_K, 0.0) if stated_K else None
            return (doubt,) if doubt else ()
        begun = [x for x in tables if any(w[:2] == ("fix", fix.identity) for w in x.commands)]
        if begun and "Temp" in begun[-1].names:
            start_K = float(begun[-1].values[0, begun[-1].names.index("Temp")])
            doubt = barostat_doubt(start_K / run.temperature_K, (1.5 * run.n_atoms) ** -0.5)
            return (doubt,) if doubt else ()
    return ()


def _build_table(log: ThermoTable, files: tuple[str, ...], notes: Sequence[str]) -> Table:
    """Build the `Table` of all columns except the members; add PotEng if it can be computed.

    `files` are the logs that messages name. If the `notes` report columns that only some runs have,
    the advice for a missing column mentions --runs.
    """
    members = log.script.member_columns
    values = {name: log.column(name) for name in log.names if name not in members}
    potential = potential_energy(log)
    if potential is not None:
        values.setdefault(DRIVING, potential)
    # a view would keep the whole log in memory
    columns = [Column(name, unit_of(name, log.script), x.copy()) for name, x in values.items()]
    aliases = {**ALIASES, **log.aliases}
    advice = "add {} to thermo_style custom"
    if any(isinstance(note, LostColumns) for note in notes):
        advice += ", or if only some runs have it, choose these by --runs"
    return Table(files, columns, advice, aliases, log.script.models)


def _with_totals(log: ThermoTable, units: str | None, notes: list[str]) -> ThermoTable:
    """Return the table with its unit style set, and with energies per atom converted to totals.

    `units` is the style that the user gave, or None. Energies are per atom after `thermo_modify
    norm yes`; their conversion appends a remark to `notes`. Raise `QuorumError` unless the style is
    metal or real and agrees with the log, or if the conversion lacks the number of atoms.
    """
    system = log.script.units or units
    if system not in LAMMPS_UNITS or units not in (None, system):
        stated = f"`units {log.script.units}`" if log.script.units else "no command `units`"
        raise QuorumError(
            f"{log.path}: has {stated}; expected metal or real, stated with --lammps-units only if "
            "the log has none, as after a restart"
        )
    log = replace(log, script=replace(log.script, units=system))
    if not log.script.norm:
        return log
    if log.n_atoms is None:
        raise QuorumError(
            f"{log.path}: has energies per atom, but does not say how many atoms there are; run "
            "with thermo_modify norm no"
        )
    notes.append(f"energies are of {log.n_atoms} atoms; the log has them per atom")
    energy = log.script.factors.energy
    # variables are never divided by the number of atoms
    energies = [unit_of(name, log.script) == energy and name[:2] != "v_" for name in log.names]
    scale = [log.n_atoms if is_energy else 1 for is_energy in energies]
    return replace(log, values=log.values * scale)


def _read_reruns(
    log: ThermoTable, committee: Sequence[PathLike], members: str | None, notes: list[str]
) -> tuple[ThermoTable, Array]:
    """Match the rows of a run with the member energies in logs of `rerun`.

    `committee` has the paths of these logs. `members` names their member columns; with None they
    are sought. A remark on how many steps match is appended to `notes`.

    Returns:
        The rows at the steps that all logs have, and their member energies in eV, shape (n_rows,
            n_members).
    """
    logs = [read_log(path) for path in committee]
    tables = with_members(with_scripts(logs), members)
    vector = tables[0].script.member_columns
    if not vector and len(logs) < 2:
        raise QuorumError(
            f"{committee[0]}: has no energies of members; give --member-column, or a log for each"
        )
    reruns = []
    for group in [tables] if vector else [with_scripts([part]) for part in logs]:
        rerun = select(group, [], commands=("rerun", "run", ""))
        if not vector and (fixes := fixes_in_energy(rerun)):
            raise QuorumError(
                f"{rerun.path}: PotEng holds the energy of {fixes[0].name}; rerun the dump without"
            )
        reruns.append(_with_totals(rerun, log.script.units, notes))
    rows, *places = join_rows(*(Rows.at(part.path, part.steps) for part in (log, *reruns)))
    what = "members" if vector else "members, one potential each,"
    names = few(rerun.path for rerun in reruns)
    notes.append(f"{what} from {names}: {len(rows)} of {len(log.steps)} steps")
    models = log.script.models | {k: v for part in reruns for k, v in part.script.models.items()}
    log = replace(log, values=log.values[rows], script=replace(log.script, models=models))
    energies = [member_energies_eV(part)[place] for part, place in zip(reruns, places, strict=True)]
    return log, np.hstack(energies)
