"""Read runs of LAMMPS from their logs.

The settings of the last run in a log decide: tables with others are left out, with a note.
"""

import os
import re
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Any, NamedTuple

import numpy as np

from ..arrays import Array
from ..averages.canonical import barostat_doubt
from ..averages.ensemble import reference_energies
from ..errors import QuorumError, few, warn
from ..tables import Column, PathLike, Table, check_finite, current_branch, match_steps
from ..units import LAMMPS_UNITS, thermal_energy_eV
from .lammps_log import (
    ThermoTable,
    at_one_temperature,
    exchanged_K,
    read_log,
    read_logs,
    with_scripts,
)
from .lammps_members import (
    averaging_fix,
    columns_named,
    names_of,
    separate_columns,
    shares,
    vectors_in,
)
from .lammps_script import ALIASES, DAMPING, DRIVING, Fix, Script, Words, unit_of, vocabulary
from .run import ALLOWED_KT, Bias, Run, assemble, most_common_stride, positive_temperature, rms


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
        logs: of the run and its restarts; where steps overlap, the later one counts.
        committee: logs of `rerun` with the member energies, if `logs` do not have them.
        members: vector of the member energies, "c_members", if there are several.
        temperature_K: if the log does not state it, or to choose among its runs.
        units: "metal" or "real", if the log does not state it.
        reference: what drove the run: "mean", the index of a member from 0, or a column with its
            energy; None: found by comparison with PotEng.
        runs: tables to use, counted from 1.
        discard: frames to leave out at the start: "auto", a number, or a fraction below 1.

    Raises:
        QuorumError: unreadable logs, no energies, no canonical ensemble, or settings that are
            neither in the log nor given.
    """
    options: dict[str, Any] = {"units": units, "reference": reference, "discard": discard}
    read = _read([logs] if isinstance(logs, str | os.PathLike) else logs)
    return _run_in(read, temperature_K, runs, committee, members, **options)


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
    """Read a run at each temperature in LAMMPS logs, or with each potential, in their order.

    `each` is "temperature" or "potential", in which alone the runs may differ from the last one.
    What else is in the logs is left out with a note, and a run that cannot be averaged with a
    warning. All other arguments are those of `load_run`; raises `QuorumError` as that if no run is
    left.
    """
    read = _read(logs)
    exchanged = exchanged_K(read.logs) if temperature_K is None else []
    if each == "temperature" and exchanged:
        return [_run_in(read, kelvin, runs, committee, members, **options) for kelvin in exchanged]
    groups = _groups(with_scripts(read.logs), each, temperature_K, runs, read.notes)
    found, problems = list[Run](), list[QuorumError]()
    for numbers in groups:
        try:
            found.append(_run_in(read, temperature_K, numbers, committee, members, **options))
        except QuorumError as error:
            problems.append(error)
    if not found:
        raise problems[-1]
    for problem in problems:
        warn(f"left out: {problem}")
    return found


class _Read(NamedTuple):
    """Logs, and what they hold."""

    paths: Sequence[PathLike]
    logs: list[list[ThermoTable]]
    notes: list[str]


def _read(paths: Sequence[PathLike]) -> _Read:
    notes = list[str]()
    return _Read(paths, read_logs(paths, notes), notes)


def _groups(
    tables: Sequence[ThermoTable],
    each: str,
    temperature_K: float | None,
    numbers: Sequence[int] | None,
    notes: list[str],
) -> list[Sequence[int] | None]:
    """Numbers of the tables of each run, or those given if there are no canonical runs; adds what
    belongs to none to `notes`."""

    def settings(one: ThermoTable) -> tuple[object, object]:
        """What the runs may differ in, and what they must have in common."""
        script = one.script
        potential = script.pair, tuple(script.models)
        state = replace(script.ensemble, notes=(), problem="")
        others = one.n_atoms, script.units, [fix for fix in script.fixes.values() if fix.is_bias]
        if each == "potential":
            return potential, (state, *others)
        return state.temperature_K, (replace(state, temperature_K=None), potential, *others)

    dynamics = [
        one
        for one in tables
        if one.command in ("run", "")
        and one.script.echoed
        and not one.script.ensemble.problem
        and (not numbers or one.number in numbers)
        and (temperature_K is None or one.script.ensemble.temperature_K == temperature_K)
    ]
    if not dynamics:
        return [numbers]
    last = ([one for one in dynamics if len(one.values) > 1] or dynamics)[-1]
    groups: dict[object, list[int]] = {}
    for one in dynamics:
        own, common = settings(one)
        if common == settings(last)[1]:
            groups.setdefault(own, []).append(one.number)
    used = {number for group in groups.values() for number in group}
    if not numbers and (others := [one for one in tables if one.number not in used]):
        what = f"differ from the last one in more than the {each}; --runs chooses others"
        notes += _listed({what: others})
    return [*groups.values()]


def _run_in(
    read: _Read,
    temperature_K: float | None,
    runs: Sequence[int] | None,
    committee: Sequence[PathLike],
    members: str | None,
    *,
    units: str | None = None,
    reference: str | int | None = None,
    discard: str | float = "auto",
) -> Run:
    """The run in some logs; arguments are those of `load_run`."""
    if temperature_K is not None:
        temperature_K = positive_temperature(temperature_K)
    logs, notes, exchange = at_one_temperature(read.logs, temperature_K)
    notes = read.notes + notes
    tables = with_scripts(logs)
    if not committee:
        tables = with_members(tables, members, runs)
    log = select(tables, notes, temperature_K=temperature_K, numbers=runs)
    ensemble = log.script.ensemble
    if ensemble.problem:
        raise QuorumError(
            f"{log.where}: {ensemble.problem}; choose canonical runs at one temperature by --runs"
        )
    kelvin = temperature_K or ensemble.temperature_K
    if kelvin is None:
        raise QuorumError(f"{log.where}: echoes no thermostat; give --temperature in K")
    kT_eV = thermal_energy_eV(positive_temperature(kelvin))
    notes += ensemble.notes
    log = _with_totals(log, units, notes)
    script, pressure, timestep = log.script, ensemble.pressure, log.script.timestep
    if committee:
        log, energies_eV = _rerun(log, committee, members, notes)
    else:
        energies_eV = member_energies_eV(log)
        names = script.member_columns
        digit_eV = _last_digit_eV(log, names[0]) if names else 0.0
        if digit_eV > ALLOWED_KT * kT_eV:
            notes.append(
                f"member energies are printed to {digit_eV:.2g} eV ({digit_eV / kT_eV:.2g} kT), "
                "which adds noise: use thermo_modify format float %.15g"
            )
    check_finite(log.path, log.steps, energies_eV)
    alone = not script.member_columns and not committee
    run = Run(
        _table(log, tuple(dict.fromkeys(table.path for table in tables))),
        log.steps,
        energies_eV,
        kelvin,
        vocabulary(script),
        committee_paths=() if alone else tuple(str(path) for path in (committee or read.paths)),
        pressure_bar=None if pressure is None else pressure * script.factors.pressure_bar,
        constant_volume=ensemble.constant_volume,
        n_atoms=log.n_atoms,
        notes=tuple(notes),
        timestep_fs=None if timestep is None else timestep * script.factors.time_fs,
        exchange=exchange,
        damped=any(fix.style in DAMPING for fix in script.fixes.values()),
    )
    if not committee:
        run = replace(run, potentials=names_of(script, script.member_columns))
    run = _with_reference(run, reference, log, rerun=bool(committee))
    held = fixes_in_energy(log) if alone or run.energies_eV is not energies_eV else []
    biases = [
        Bias(fix.name, f"f_{k}" if fix.adds_energy else "", fix in held, " ".join(fix.args))
        for k, fix in script.fixes.items()
        if fix.is_bias and f"f_{k}" != script.members
    ]
    name = DRIVING if alone and run.reference_name == "mean" else run.reference_name
    doubts = _barostat_doubts(tables, run, script)
    run = replace(run, reference_name=name, biases=tuple(biases), doubts=doubts)
    return assemble(run, discard, log.returns)


def _barostat_doubts(tables: Sequence[ThermoTable], run: Run, script: Script) -> tuple[str, ...]:
    """Doubt of `fix nph` without ptemp: its barostat keeps the temperature at which it started.

    The first frame after the command shows it, also if the averages are of a later run.
    """
    for fix in script.fixes.values():
        if fix.style != "nph" or "ptemp" in fix.args or not run.n_atoms:
            continue
        begun = [x for x in tables if any(w[:2] == ("fix", fix.identity) for w in x.commands)]
        if begun and "Temp" in begun[-1].names:
            start_K = float(begun[-1].values[0, begun[-1].names.index("Temp")])
            doubt = barostat_doubt(start_K / run.temperature_K, (1.5 * run.n_atoms) ** -0.5)
            return (doubt,) if doubt else ()
    return ()


def _table(log: ThermoTable, files: tuple[str, ...]) -> Table:
    """All columns but the members, with their units, and PotEng if it can be computed."""
    members = log.script.member_columns
    values = {name: log.column(name) for name in log.names if name not in members}
    potential = potential_energy(log)
    if potential is not None:
        values.setdefault(DRIVING, potential)
    # a view would keep the whole log in memory
    columns = [Column(name, unit_of(name, log.script), x.copy()) for name, x in values.items()]
    aliases = {**ALIASES, **log.aliases}
    return Table(files, columns, "add {} to thermo_style custom", aliases, log.script.models)


def _with_totals(log: ThermoTable, units: str | None, notes: list[str]) -> ThermoTable:
    """Set the units, and convert energies per atom (`thermo_modify norm yes`) to totals."""
    known = log.script.units or units
    if known not in LAMMPS_UNITS or units not in (None, known):
        said = f"`units {log.script.units}`" if log.script.units else "no command `units`"
        raise QuorumError(
            f"{log.path}: has {said}; expected metal or real, stated with --lammps-units only if "
            "the log has none, as after a restart"
        )
    log = replace(log, script=replace(log.script, units=known))
    if not log.script.norm:
        return log
    if log.n_atoms is None:
        raise QuorumError(
            f"{log.path}: has energies per atom, but does not say how many atoms there are; run "
            "with thermo_modify norm no"
        )
    notes.append(f"energies are of {log.n_atoms} atoms; the log has them per atom")
    energy = log.script.factors.energy
    # variables are as the script computes them
    energies = [unit_of(name, log.script) == energy and name[:2] != "v_" for name in log.names]
    scale = [log.n_atoms if is_energy else 1 for is_energy in energies]
    return replace(log, values=log.values * scale)


# --- Selection of tables --------------------------------------------------------------------------
# A log may hold minimisations, equilibration, several temperatures, restarts.


def select(
    tables: Sequence[ThermoTable],
    notes: list[str],
    *,
    temperature_K: float | None = None,
    numbers: Sequence[int] | None = None,
    commands: Sequence[str] = ("run", ""),
) -> ThermoTable:
    """Rows of one run: the last at this temperature, with these numbers and commands.

    Adds what was left out to `notes`; raises `QuorumError` if nothing remains, or independent runs.
    """
    path = few(table.path for table in tables)
    if numbers and not 1 <= min(numbers) <= max(numbers) <= len(tables):
        raise QuorumError(f"{path}: has no run {max(numbers)}, expected 1 to {len(tables)}")
    known, tables = tables, [one for one in tables if not numbers or one.number in numbers]
    members = tables[0].script.member_columns
    left_out: dict[str, list[ThermoTable]] = {}  # by the reason
    chosen, same = list[ThermoTable](), list[ThermoTable]()
    for one in tables:
        kelvin, reason = one.script.ensemble.temperature_K, ""
        if not one.script.echoed:
            reason = "without commands, as on the screen: give the log"
        elif one.command not in commands:
            reason = f"no molecular dynamics: {one.command}"
        elif lacking := [name for name in members if name not in one.names]:
            reason = f"without {lacking[0]}: {_print_members(one.script)}"
        elif temperature_K and kelvin and abs(kelvin / temperature_K - 1) > 1e-3:
            reason = f"at {kelvin:g} K"
        if reason:
            left_out.setdefault(reason, []).append(one)
        else:
            chosen.append(one)
    if not chosen:
        raise QuorumError(f"{path}: {'; '.join(_listed(left_out))}; nothing is left to average")
    # a last `run 0` is an evaluation, not a run
    last = ([one for one in chosen if len(one.values) > 1] or chosen)[-1]
    for one in chosen:
        models = [table.script.models.keys() for table in (one, last)]
        one_model = models[0] == models[1] or not all(models)
        if one_model and one.script.settings() == last.script.settings():
            same.append(one)
        else:
            own, others = _describe(one), _describe(last)
            reason = f"with other settings ({own}) than the last one ({others})"
            reason = "in a box that was made or changed later" if own == others else reason
            left_out.setdefault(
                f"{reason}; --runs, --temperature or --each takes others", []
            ).append(one)
    notes += _listed(left_out)
    later = [t for t in known if t.number > last.number and t.path == last.path]
    if again := [str(t.number) for t in later if t.steps[0] < min(last.steps[-1], t.steps[-1])]:
        notes.append(f"run {again[-1]} has the same steps: give a --trajectory without its frames")
    if len({one.script.timestep for one in same}) > 1:
        notes.append("the time step changes between the runs; for motion choose one by --runs")
        last = replace(last, script=replace(last.script, timestep=None))
    return _join(path, same, last, notes)


def _listed(left_out: dict[str, list[ThermoTable]]) -> list[str]:
    return [
        f"left out: run{'s' if len(those) > 1 else ''} {', '.join(str(t.number) for t in those)} "
        f"({sum(len(t.values) for t in those)} rows), {reason}"
        for reason, those in left_out.items()
    ]


def _describe(table: ThermoTable) -> str:
    """Settings of a table, for messages."""
    script, one = table.script, table.script.ensemble
    words = ["no thermostat" if one.temperature_K is None else f"{one.temperature_K:g} K"]
    words.append("constant volume" if one.constant_volume else f"pressure {one.pressure}")
    words += [fix.name for fix in script.fixes.values() if fix.is_bias]
    words += [one.problem, " ".join(("pair_style", *script.pair_style[:2]))]
    words += ["energies per atom"] * bool(script.norm)
    words += [f"SHA-256 {digest[:12]}" for digest in script.models]
    return ", ".join(filter(None, words))


def _join(path: str, same: list[ThermoTable], last: ThermoTable, notes: list[str]) -> ThermoTable:
    """Concatenate the tables of a run and its restarts."""
    for before, after in pairwise(same):
        apart = before.script.process != after.script.process
        overlap = after.steps[0] <= before.steps[-1]
        if apart and overlap and after.script.echoed and not after.script.continues:
            raise QuorumError(
                f"{after.where} starts without read_restart at a step that {before.where} has, "
                "too; average independent runs one by one"
            )
    steps = np.concatenate([table.steps for table in same])
    keep = current_branch(steps)
    # `run` prints the last step of the run before it again
    repeated = sum(int(after.steps[0] == before.steps[-1]) for before, after in pairwise(same))
    abandoned = int((~keep).sum()) - repeated
    if abandoned > 0:
        notes.append(f"left out: {abandoned} rows whose steps a later run or restart repeated")
    found = dict.fromkeys(name for table in same for name in table.names)
    if lost := [name for name in found if any(name not in table.names for table in same)]:
        notes.append(
            f"left out: {', '.join(lost)}, not in all runs; --runs chooses those that have it"
        )
    # thermo output is at multiples of the interval, and at the first and last step of a run
    stride = max((most_common_stride(one.steps) for one in same if len(one.steps) > 2), default=1)
    phases, counts = np.unique(steps % stride, return_counts=True)
    off = keep & (steps % stride != phases[counts.argmax()])
    if off.any() and (keep & ~off).sum() >= 2:
        keep &= ~off
        notes.append(f"left out: {off.sum()} rows between the regular output every {stride} steps")
    if keep.sum() < 2:
        raise QuorumError(f"{last.where} has {keep.sum()} row(s) of thermo output; see --runs")
    parts = np.split(keep, np.cumsum([len(table.steps) for table in same])[:-1])
    pairs = pairwise(same)
    returns = tuple(int(b.steps[0]) for a, b in pairs if b.number > a.number + 1)
    return replace(last.joined(same, parts), path=path, returns=returns)


# --- Energies -------------------------------------------------------------------------------------


def potential_energy(log: ThermoTable) -> Array | None:
    """(n,) in the unit of the log; None if no columns give it."""
    if "PotEng" in log.names:
        return log.column("PotEng")
    if {"TotEng", "KinEng"} <= {*log.names}:
        return log.column("TotEng") - log.column("KinEng")
    if {"E_pair", "E_mol"} <= {*log.names}:
        return log.column("E_pair") + log.column("E_mol")
    return None


def fixes_in_energy(log: ThermoTable) -> list[Fix]:
    """Fixes whose energy is part of `potential_energy`, other than that of the members."""
    total = "PotEng" in log.names or {"TotEng", "KinEng"} <= {*log.names}
    fixes = log.script.fixes.values() if total else ()
    return [fix for fix in fixes if fix.in_energy and f"f_{fix.identity}" != log.script.members]


def with_members(
    tables: Sequence[ThermoTable], wanted: str | None, numbers: Sequence[int] | None = None
) -> list[ThermoTable]:
    """Find the energies of the members, and set their names as `Script.members` and
    `Script.member_columns`.

    They are those that the user names: a vector "c_members", or columns "c_m1,c_m2"; otherwise
    those of `compute … pair quorum`; or the only vector, or columns of the last run, whose mean is
    the potential energy. There may be none. Only the tables with certain `numbers` are searched, if
    any are given. Raises `QuorumError` for names that the log does not have, and for several
    vectors.
    """
    searched = [one for one in tables if not numbers or one.number in numbers][::-1]
    names = list(dict.fromkeys(name for table in searched for name in table.names))
    vectors = vectors_in(names)
    found = list(vectors.items())
    if wanted is not None:
        named = columns_named(wanted, names)
        likely = [named] if named else []
    else:
        likely = [x for x in found if any(_is_ours(table, x[0]) for table in searched)]
        likely = likely or [x for x in found if any(_drive(table, x[1]) for table in searched)]
        if not likely:
            groups = ((table, group) for table in searched for group in separate_columns(table))
            likely = [("", group) for table, group in groups if _drive(table, group)][:1]
    if len(likely) > 1 or (wanted is not None and not likely):
        path = few(table.path for table in tables)
        known = [*vectors, *(name for name in names if re.fullmatch(r"[cfv]_\w+", name))]
        lacking = f"no {wanted}, but " if wanted else ""
        raise QuorumError(
            f"{path}: has {lacking}{', '.join(known) or 'no energies of members'}; choose the "
            "members with --member-column"
        )
    vector, columns = likely[0] if likely else ("", ())
    return [
        replace(one, script=replace(one.script, members=vector, member_columns=columns))
        for one in tables
    ]


def member_energies_eV(log: ThermoTable) -> Array:
    """(n, K) energies of the members; (n, 1) potential energies without a committee."""
    names, unit_eV = log.script.member_columns, log.script.factors.energy_eV
    if not names:
        potential = potential_energy(log)
        if potential is None:
            raise QuorumError(
                f"{log.path}: has neither energies of members nor PotEng; add pe to thermo_style "
                "custom and, of a committee, c_members[*] of `compute members all pair quorum`"
            )
        return unit_eV * potential[:, None]
    if lacking := [name for name in names if name not in log.names]:
        raise QuorumError(f"{log.path}: lacks {lacking[0]}; {_print_members(log.script)}")
    if fix := averaging_fix(log.script):
        raise QuorumError(
            f"{log.path}: {fix.name} averages the energies of members over {fix.args[1]} steps; "
            f"expected those of one step: fix {fix.identity} all ave/time N 1 N"
        )
    energies: Array = np.take(log.values, [log.names.index(name) for name in names], axis=1)
    energies *= unit_eV
    return energies


def _print_members(script: Script) -> str:
    """What to write where members are missing."""
    vector, columns = script.members, script.member_columns
    return f"write {f'{vector}[*]' if vector else ' '.join(columns)} in thermo_style"


def _is_ours(table: ThermoTable, vector: str) -> bool:
    """Whether a vector is from `pair_style quorum` or `fix external`."""
    compute = table.script.computes.get(vector[2:], ())
    ours = vector.startswith("c_") and compute[:2] == ("pair", "quorum")
    return ours or table.script.is_external(vector)


def _drive(table: ThermoTable, columns: Words) -> bool:
    """Whether the potential energy is a mean of some columns."""
    return shares(table, columns, potential_energy(table)) is not None


def _last_digit_eV(log: ThermoTable, name: str) -> float:
    """Last digit with which an energy was printed."""
    decimals = max(len(repr(x).partition(".")[2]) for x in log.column(name)[:40].tolist())
    return log.script.factors.energy_eV * 10.0**-decimals


def _rerun(
    log: ThermoTable, committee: Sequence[PathLike], members: str | None, notes: list[str]
) -> tuple[ThermoTable, Array]:
    """Rows of the run at the steps of logs of `rerun`, and their member energies in eV."""
    logs = [read_log(path) for path in committee]
    tables = with_members(with_scripts(logs), members)
    vector = tables[0].script.member_columns
    if not vector and len(logs) < 2:
        raise QuorumError(
            f"{committee[0]}: has no energies of members; give --member-column, or a log for each"
        )
    reruns = []
    for several in [tables] if vector else [with_scripts([one]) for one in logs]:
        rerun = select(several, [], commands=("rerun", "run", ""))
        if not vector and (fixes := fixes_in_energy(rerun)):
            raise QuorumError(
                f"{rerun.path}: PotEng holds the energy of {fixes[0].name}; rerun the dump without"
            )
        reruns.append(_with_totals(rerun, log.script.units, notes))
    rows, *places = match_steps(*((one.path, one.steps) for one in (log, *reruns)))
    what = "members" if vector else "members, one potential each,"
    names = few(rerun.path for rerun in reruns)
    notes.append(f"{what} from {names}: {len(rows)} of {len(log.steps)} steps")
    models = log.script.models | {k: v for one in reruns for k, v in one.script.models.items()}
    log = replace(log, values=log.values[rows], script=replace(log.script, models=models))
    energies = [member_energies_eV(one)[place] for one, place in zip(reruns, places, strict=True)]
    return log, np.hstack(energies)


def _with_reference(run: Run, wanted: str | int | None, log: ThermoTable, *, rerun: bool) -> Run:
    """Find what drove a run, and add the energy of other styles and fixes to every member.

    PotEng is the sum over all styles and some fixes. The members' style adds their mean or, with a
    weighted baseline, another energy; the others add the same to every member. `wanted` is the
    `reference` of `load_run`; of a `rerun` the members are from other logs.
    """
    table, script, members = run.table, log.script, log.script.members
    columns = script.member_columns
    # own: of the members' styles alone
    potential_eV, own_eV = (
        table.energy_eV(x) if table.has(x) else None for x in (DRIVING, members)
    )
    column = table.column(wanted).name if isinstance(wanted, str) and wanted != "mean" else None
    chosen = "mean" if wanted is None or column else wanted
    run = replace(run, reference=chosen, reference_name=str(chosen))
    driving = reference_energies(run.energies_eV, chosen)
    digits = [_last_digit_eV(log, name) for name in {DRIVING, *columns[:1]} & {*log.names}]

    def same(energy_eV: Array, known_eV: Array) -> bool:
        allowed = ALLOWED_KT * run.kT_eV + 2 * sum(digits) + 1e-9 * np.abs(known_eV).max()
        return rms(known_eV - energy_eV) <= allowed

    if not column and potential_eV is not None and same(driving, potential_eV):
        return replace(run, checked=True)
    # members other than those of `pair_style quorum` and `fix external` are whole potentials
    whole = bool(columns) and not _is_ours(log, members)
    weights = shares(log, columns, potential_energy(log)) if whole else None
    if weights is not None:
        own_eV = run.energies_eV @ weights
    scaled = "".join(script.pair_style[:1]).startswith("hybrid/scaled")
    if whole and weights is None and potential_eV is not None:
        if column == DRIVING or (scaled and wanted is None):
            return _driven_by_another(run, potential_eV, log)
        if wanted is None:
            raise QuorumError(
                f"{log.path}: PotEng is no mean of {', '.join(columns)}; name all members, or give "
                "--driven-by PotEng if each of these is the whole energy of another potential"
            )
    elif scaled and weights is None and not (rerun or script.is_external(members)):
        raise QuorumError(
            f"{log.path}: pair_style hybrid/scaled multiplies PotEng by a factor, but not the "
            "energies of the members; run with `fix adapt 0 pair quorum scale * * v_lambda`"
        )
    if column and (column not in (DRIVING, members) or not (columns or rerun)):
        return replace(run, reference=table.energy_eV(column), reference_name=column)
    if potential_eV is None and not column and wanted is not None:
        return run
    potential_eV = own_eV if potential_eV is None else potential_eV
    if potential_eV is None:
        raise QuorumError(
            f"{log.path}: has no PotEng, so it is not known what drove the run; add pe to "
            "thermo_style, or give --driven-by mean if the model has no baseline"
        )
    styles = script.others if whole else script.other_styles()
    others = ", ".join([*styles, *(fix.name for fix in fixes_in_energy(log))])
    compared = wanted is None or rerun or column is not None or weights is not None
    other_eV = np.zeros(1)
    if compared:
        other_eV = _energy_of_fixes(log, rerun) if own_eV is None else potential_eV - own_eV
    elif others:  # all that the reference does not explain
        other_eV = potential_eV - driving
    if not same(other_eV, np.zeros(1)):
        note = (
            f"PotEng holds {other_eV.mean():.6g} eV besides the energy of the members' style "
            f"({others or 'another contribution'}); it cancels in the weights"
        )
        run = replace(run, notes=(*run.notes, note))
    run = replace(run, energies_eV=run.energies_eV + other_eV[:, None])
    if column:
        return replace(run, reference=potential_eV, reference_name=column)
    driving = reference_energies(run.energies_eV, chosen)
    if same(driving, potential_eV):
        return replace(run, checked=compared)
    off = rms(potential_eV - driving)
    if wanted is not None:
        raise QuorumError(
            f"{log.path}: the energy of --driven-by {wanted} differs from PotEng by {off:.3g} eV "
            "(rms), and nothing else adds to it; leave it out, or name the column that drove"
        )
    # frames of another run have uncorrelated energies
    varies = np.ptp(driving) > 0 and np.ptp(potential_eV) > 0
    correlation = float(np.corrcoef(driving, potential_eV)[0, 1]) if varies else 0.0
    if rerun and len(driving) > 10 and correlation < 0.5:
        raise QuorumError(
            f"{log.path}: PotEng and the mean of the rerun have a correlation of "
            f"{correlation:.2f}, expected over 0.5; rerun its own dump"
        )
    if weights is not None:
        pairs = zip(weights, columns, strict=True)
        parts = " + ".join(f"{x:.3g} {name}" for x, name in pairs if x)
        notes = *run.notes, f"{DRIVING} drove the run: {parts}"
        return replace(
            run, reference=potential_eV, reference_name=DRIVING, checked=True, notes=notes
        )
    name = DRIVING if own_eV is None else members
    note = (
        f"the mean of the members differs from what drove the run by {off:.3g} eV (rms): a "
        f"weighted baseline or another potential did, or members are missing; reference: {name}"
    )
    notes = *run.notes, note
    return replace(run, reference=potential_eV, reference_name=name, checked=True, notes=notes)


def _driven_by_another(run: Run, potential_eV: Array, log: ThermoTable) -> Run:
    """A run that PotEng drove, which is no mean of the members."""
    columns = ", ".join(log.script.member_columns)
    others = [*log.script.others, *(fix.name for fix in fixes_in_energy(log))]
    if others:
        raise QuorumError(
            f"{log.path}: PotEng is no mean of {columns}, and holds {', '.join(others)} as well; "
            "print the energy of every part of pair_style, and name all by --member-column"
        )
    note = f"{DRIVING} drove the run; it is no mean of the members {columns}"
    notes = *run.notes, note
    return replace(run, reference=potential_eV, reference_name=DRIVING, notes=notes)


def _energy_of_fixes(log: ThermoTable, rerun: bool) -> Array:
    """(n,) energy in eV of the fixes in PotEng; raises `QuorumError` if other styles add to it."""
    fixes = fixes_in_energy(log)
    absent = [fix for fix in fixes if f"f_{fix.identity}" not in log.names]
    styles = () if rerun else log.script.other_styles()
    if styles or absent:
        add = log.script.members if styles else " ".join(f"f_{fix.identity}" for fix in absent)
        raise QuorumError(
            f"{log.path}: PotEng is not the mean of the members ("
            f"{', '.join([*styles, *(fix.name for fix in absent)])}); add {add} to thermo_style, "
            "or give --driven-by mean if the model has no baseline"
        )
    columns = [log.column(f"f_{fix.identity}") for fix in fixes]
    return log.script.factors.energy_eV * sum(columns, np.zeros(len(log.steps)))
