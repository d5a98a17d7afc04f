"""Choose the tables of a LAMMPS log that make up one run, and join them.

A log may hold minimisations, equilibration, several temperatures and restarts. The settings of its
last run decide. Earlier runs with these settings are joined with it, back to the last change of
the state. All other tables are left out, with a note.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import groupby, pairwise, takewhile

import numpy as np

from ...base.alarm_terms import EXTRAPOLATED
from ...base.tables import current_branch
from ...errors import QuorumError, few
from ..departures import Departure, up_to
from ..run import most_common_stride
from .changes import change_between
from .columns import redefined
from .log import ThermoTable
from .members import fixes_in_energy, how_to_print, potential_energy
from .script import list_set_points
from .thermo_names import DRIVING

_LeftOut = dict[str, list[ThermoTable]]  # tables that are not averaged, by the reason


class LostColumns(str):
    """A note that names columns which only some of the joined runs have."""


class LeftOutRuns(str):
    """A note that names runs of a log which are not averaged."""


def select(
    tables: Sequence[ThermoTable],
    notes: list[str],
    *,
    temperature_K: float | None = None,
    numbers: Sequence[int] | None = None,
    commands: Sequence[str] = ("run", ""),
    named: bool = True,
) -> ThermoTable:
    """Join the last thermo table with the other tables that sample the same state.

    Args:
        tables: all tables, from `with_scripts`.
        notes: receives remarks, such as which tables are left out.
        temperature_K: leaves out tables whose thermostat is at another temperature.
        numbers: the tables that count, from 1; None for all.
        commands: the commands whose tables count; "" stands for a command that is not echoed.
        named: whether the user chose the `numbers`. If so, these tables are joined unless their
            systems certainly differ.

    Raises:
        QuorumError: no table is left, a table is damaged, or the tables are independent runs.
    """
    path = few(table.path for table in tables)
    if numbers and not 1 <= min(numbers) <= max(numbers) <= len(tables):
        raise QuorumError(f"{path}: has no run {max(numbers)}, expected 1 to {len(tables)}")
    every = tables
    tables = [table for table in every if not numbers or table.number in numbers]
    members = tables[0].script.member_columns
    left_out: _LeftOut = {}
    chosen, same = list[ThermoTable](), list[ThermoTable]()
    for table in tables:
        kelvin = table.script.ensemble.temperature_K
        reason = ""
        lacking = [name for name in members if name not in table.names]
        if not table.script.echoed:
            reason = "without commands, as on the screen: give the log"
        elif table.command not in commands:
            reason = f"no molecular dynamics: {table.command}"
        elif lacking and not table.unread and len(table.values) <= 2 and table is not tables[-1]:
            reason = "a preparation without rows of the members"
        elif lacking and not table.unread:
            reason = f"without {lacking[0]}: {how_to_print(table.script)}"
        elif temperature_K and kelvin and abs(kelvin / temperature_K - 1) > 1e-3:
            reason = f"at {kelvin:g} K"
        if reason:
            left_out.setdefault(reason, []).append(table)
        else:
            chosen.append(table)
    if not chosen:
        raise QuorumError(
            f"{path}: {'; '.join(_describe_left_out(left_out))}; nothing is left to average"
        )
    last = _last_run(chosen)
    if last.unread:
        raise QuorumError(f"{last.where} is {last.unread}, or choose an earlier run by --runs")
    for table in chosen:
        models = [x.script.models.keys() for x in (table, last)]
        one_model = models[0] == models[1] or not all(models)
        if table.unread:
            left_out.setdefault(table.unread, []).append(table)
        elif table.is_integrated_twice and not last.is_integrated_twice:
            left_out.setdefault("with atoms that two fixes integrate", []).append(table)
        elif one_model and table.script.settings() == last.script.settings():
            same.append(table)
        else:
            reason = f"{_difference(table, last)}; --runs, --temperature or --each takes others"
            left_out.setdefault(reason, []).append(table)
    _refuse_independent(same)
    same = _with_energy(same, last, left_out)
    same = _keep_one_state(same, last, every, left_out, named and bool(numbers))
    same = _with_regular_rows(same, left_out)
    for table in (x for x in same if x.damage):
        raise QuorumError(table.damage)
    notes += _describe_left_out(left_out)
    notes += [
        f"run {x.number}, which is not averaged, has a damaged row" for x in every if x.damage
    ]
    if earlier := [t for t in every if t.departures and t.number < last.number and t not in same]:
        first = earlier[0].departures[0]
        notes.append(
            f"run {earlier[0].number}, which is not averaged, {EXTRAPOLATED} "
            f"from step {first.step} ({first.finding})"
        )
    later = [t for t in every if t.number > last.number and t.path == last.path and not t.unread]
    if again := [str(t.number) for t in later if t.steps[0] < min(last.steps[-1], t.steps[-1])]:
        notes.append(f"run {again[-1]} has the same steps: its frames do not belong to these rows")
    if len({table.script.timestep for table in same if len(table.values) > 1}) > 1:
        notes.append("the time step changes between the runs; for motion choose one by --runs")
        same = [replace(table, script=replace(table.script, timestep=None)) for table in same]
    same = _with_common_columns(same, last, notes)
    return _join(path, same, next(x for x in same if x.number == last.number), notes)


def _last_run(tables: Sequence[ThermoTable]) -> ThermoTable:
    """Return the last table with dynamics, skipping any `run 0`; without one, the last table."""
    with_dynamics = [
        table for table in tables if len(table.values) > 1 or _is_unread_dynamics(table)
    ]
    return (with_dynamics or tables)[-1]


def _is_unread_dynamics(table: ThermoTable) -> bool:
    """Return whether a table is of a run whose rows cannot be read, other than a `run 0`."""
    return bool(table.unread) and ("run", "0") not in [words[:2] for words in table.commands[-1:]]


def _refuse_independent(tables: Sequence[ThermoTable]) -> None:
    """Raise `QuorumError` if tables with the same settings are not one run with its restarts."""
    for before, after in pairwise(tables):
        restarted = before.script.process != after.script.process
        overlap = after.steps[0] <= before.steps[-1]
        if restarted and overlap and after.script.echoed and not after.script.continues:
            raise QuorumError(
                f"{after.where} starts without read_restart at a step that {before.where} has, "
                "too; average independent runs one by one"
            )


def _keep_one_state(
    tables: list[ThermoTable],
    last: ThermoTable,
    every: Sequence[ThermoTable],
    left_out: _LeftOut,
    named: bool,
) -> list[ThermoTable]:
    """Keep the tables that no change of state separates from `last`; add the rest to `left_out`.

    `last` is the run whose settings decide. `every` has all tables of the logs, in which changes
    are sought. `left_out` lists tables by the reason for leaving them out. With `named`, the user
    chose the tables, and only a certain change separates them.
    """
    place = tables.index(last)
    kept = [last]
    for word, others in (("before", tables[:place][::-1]), ("after", tables[place + 1 :])):
        for k, (inner, outer) in enumerate(pairwise([last, *others])):
            earlier, later = sorted((inner, outer), key=_number)
            change = change_between(earlier, later, every)
            if change and (change.is_certain or not named):
                advice = "takes others" if change.is_certain else "joins the runs that it names"
                reason = f"{word} a change of the state: {change.cause}; --runs {advice}"
                left_out.setdefault(reason, []).extend(sorted(others[k:], key=_number))
                break
            kept.append(outer)
    return sorted(kept, key=_number)


def _number(table: ThermoTable) -> int:
    """Return the position of a table among all tables, from 1, as a key for sorting."""
    return table.number


def _with_energy(
    tables: list[ThermoTable], last: ThermoTable, left_out: _LeftOut
) -> list[ThermoTable]:
    """Return the tables whose potential energy is known and includes the same fixes as `last`.

    The others are added to `left_out`, under the reason. If `last` has no energy, all are kept.
    """
    if potential_energy(last) is None:
        return tables
    fixes = fixes_in_energy(last)
    kept = []
    for table in tables:
        if potential_energy(table) is not None and fixes_in_energy(table) == fixes:
            kept.append(table)
        else:
            left_out.setdefault("without the potential energy of the last run", []).append(table)
    return kept


def _with_regular_rows(tables: list[ThermoTable], left_out: _LeftOut) -> list[ThermoTable]:
    """Return the tables without the leading ones that have only two rows, far apart.

    These are added to `left_out`, under the reason. If no table has over two rows, all are kept.
    """
    stride = _stride(tables)
    sparse = [*takewhile(lambda x: len(x.steps) == 2 and np.ptp(x.steps) > 2 * stride, tables)]
    if not sparse or max(len(table.steps) for table in tables) <= 2:
        return tables
    left_out.setdefault("printed only at the first and the last step", []).extend(sparse)
    return tables[len(sparse) :]


def _stride(tables: Sequence[ThermoTable]) -> int:
    """Return the longest regular output interval, in steps, of tables with over two rows, or 1."""
    return max((most_common_stride(t.steps) for t in tables if len(t.steps) > 2), default=1)


def _with_common_columns(
    tables: list[ThermoTable], last: ThermoTable, notes: list[str]
) -> list[ThermoTable]:
    """Return the tables prepared for joining; append the columns that some lack to `notes`.

    Runs that give the potential energy by different columns all get PotEng. A column is removed
    from runs that define it differently from `last`.
    """
    shared = tuple(name for name in last.names if all(name in table.names for table in tables))
    lacks_energy = potential_energy(_with_columns(last, shared)) is None
    prepared = []
    for table in tables:
        changed = {*redefined(table.names, table.script, last.script)}
        changed -= {*last.script.member_columns}
        energy = potential_energy(table) if lacks_energy and DRIVING not in table.names else None
        if changed:
            table = _with_columns(table, tuple(x for x in table.names if x not in changed))
        if energy is not None:
            values = np.column_stack([table.values, energy])
            table = replace(table, names=(*table.names, DRIVING), values=values)
        prepared.append(table)
    names = dict.fromkeys(name for table in prepared for name in table.names)
    if lost := [name for name in names if any(name not in table.names for table in prepared)]:
        notes.append(
            LostColumns(
                f"left out: {', '.join(lost)}, not in all runs; --runs chooses those that have it"
            )
        )
    return prepared


def _with_columns(table: ThermoTable, names: tuple[str, ...]) -> ThermoTable:
    """Return the table with only the columns `names`, in that order."""
    if names == table.names:
        return table
    return replace(table, names=names, values=table.values[:, [*map(table.names.index, names)]])


def _describe_left_out(left_out: _LeftOut) -> list[str]:
    """Return a note for each reason in `left_out`, which names the runs left out for it."""
    notes: list[str] = []
    for reason, tables in left_out.items():
        n_rows = sum(len(table.values) for table in tables)
        size = f"{n_rows} rows" if n_rows else f"line {tables[0].line}"
        notes.append(LeftOutRuns(f"left out: {_name_runs(tables)} ({size}), {reason}"))
    return notes


def _name_runs(tables: Sequence[ThermoTable]) -> str:
    """Name the numbers of tables for a message: "run 1", "runs 1, 3", or "runs 1 to 50"."""
    numbers = ", ".join(str(table.number) for table in tables)
    if tables[-1].number - tables[0].number + 1 == len(tables) > 5:
        numbers = f"{tables[0].number} to {tables[-1].number}"
    return f"runs {numbers}" if len(tables) > 1 else f"run {numbers}"


def _difference(table: ThermoTable, last: ThermoTable) -> str:
    """Return a phrase that says how the settings of `table` differ from those of `last`."""
    own, others = _describe(table), _describe(last)
    if own != others:
        return f"with other settings ({own}) than the last one ({others})"
    if table.script.system != last.script.system:
        return "in a box that was made or changed later"
    if lines := [words for words in last.script.pair[1:] if words not in table.script.pair]:
        return f"before `pair_coeff {' '.join(lines[0])}` changed the potential"
    return "with other parameters of the potential or of a bias"


def _describe(table: ThermoTable) -> str:
    """Return a table's temperature, pressure, biases and potential as a phrase for messages."""
    script, ensemble = table.script, table.script.ensemble
    words = ["" if ensemble.problem else "no thermostat"]  # a ramp has no temperature either
    if ensemble.temperature_K is not None:
        words = [f"{ensemble.temperature_K:g} K"]
    words.append("constant volume" if ensemble.constant_volume else f"pressure {ensemble.pressure}")
    words += [fix.name for fix in script.fixes.values() if fix.is_bias]
    words += [ensemble.problem, " ".join(("pair_style", *script.pair_style[:2]))]
    words.append("energies per atom" if script.norm else "")
    words += [f"SHA-256 {digest[:12]}" for digest in script.models]
    return ", ".join(filter(None, words))


def _join(path: str, same: list[ThermoTable], last: ThermoTable, notes: list[str]) -> ThermoTable:
    """Concatenate the tables `same` of a run and its restarts, with the settings of `last`.

    Rows that a later run repeated, or that lie between the regular output, are dropped with a
    remark in `notes`. `path` names the logs in messages. Raise `QuorumError` if fewer than two rows
    remain.
    """
    steps = np.concatenate([table.steps for table in same])
    keep = current_branch(steps)
    ends = np.cumsum([len(table.steps) for table in same])[:-1]
    # `run` prints the last step of the run before it again
    repeated = sum(int(after.steps[0] == before.steps[-1]) for before, after in pairwise(same))
    abandoned = int((~keep).sum()) - repeated
    if abandoned > 0:
        masks = zip(same, np.split(keep, ends), strict=True)
        runs = _name_runs([table for table, mask in masks if not mask[:-1].all()] or same[:-1])
        notes.append(
            f"left out: {abandoned} rows whose steps a later run or restart repeated ({runs})"
        )
    # thermo output is at multiples of the interval, and at the first and last step of a run
    stride = _stride(same)
    phases, counts = np.unique(steps % stride, return_counts=True)
    odd = keep & (steps % stride != phases[counts.argmax()])
    if odd.any() and (keep & ~odd).sum() >= 2:
        keep &= ~odd
        notes.append(f"left out: {odd.sum()} rows between the regular output every {stride} steps")
    if keep.sum() < 2:
        raise QuorumError(
            f"{last.where} has {keep.sum()} row(s) of thermo output, expected at least 2; "
            f"{last.how_to_proceed}choose another run by --runs"
        )
    if last.is_cut_off:
        notes.append(f"the log ends within run {last.number}, after step {last.steps[-1]}")
    parts = np.split(keep, ends)
    pairs = pairwise(same)
    returns = tuple(int(b.steps[0]) for a, b in pairs if b.number > a.number + 1)
    departures: tuple[Departure, ...] = ()
    for table in same:
        departures = *up_to(departures, int(table.steps[0])), *table.departures
    numbers = tuple(table.number for table, rows in zip(same, parts, strict=True) if rows.any())
    joined = replace(last.joined(same, parts), path=path, numbers=numbers)
    return replace(joined, returns=returns, departures=departures)


def table_groups(
    tables: Sequence[ThermoTable],
    each: str,
    temperature_K: float | None,
    numbers: Sequence[int] | None,
    notes: list[str],
) -> list[Sequence[int] | None]:
    """Group the thermo tables into one run for each temperature, pressure or potential.

    Args:
        each: "temperature", "pressure", "potential" or "state". A state is a temperature with a
            pressure, and every return to it is a run of its own.
        temperature_K: if given, only tables at this temperature count.
        numbers: the tables that count, from 1; None for all.
        notes: receives remarks on the tables that are left out.

    Returns:
        The table numbers of each run, or `[numbers]` if no run is canonical.
    """

    def settings(table: ThermoTable) -> tuple[object, object]:
        """Split the settings of a table: the one that `each` varies, and all others."""
        script = table.script
        potential = script.pair, tuple(script.models)
        state = replace(script.ensemble, notes=(), problem="")
        others = table.n_atoms, script.units, [fix for fix in script.fixes.values() if fix.is_bias]
        if each == "potential":
            return potential, (state, *others)
        if each == "temperature":
            return state.temperature_K, (replace(state, temperature_K=None), potential, *others)
        common = state.pressure is None, state.constant_volume, potential, *others
        if each == "pressure":
            return state.pressure, (state.temperature_K, *common)
        return (state.temperature_K, state.pressure), common

    dynamics = [
        table
        for table in tables
        if table.command in ("run", "")
        and table.script.echoed
        and not table.script.ensemble.problem
        and (not numbers or table.number in numbers)
        and (temperature_K is None or table.script.ensemble.temperature_K == temperature_K)
    ]
    if not dynamics:
        return [numbers]
    last = _last_run(dynamics)
    groups: dict[object, list[int]] = {}
    for visit, ((own, common), alike) in enumerate(groupby(dynamics, settings)):
        if common == settings(last)[1]:
            groups.setdefault(visit if each == "state" else own, []).extend(map(_number, alike))
    used = {number for group in groups.values() for number in group}
    left_out: _LeftOut = {}
    for table in tables:
        if not numbers and table.number not in used:
            left_out.setdefault(_explain_omission(table, each), []).append(table)
    notes += _describe_left_out(left_out)
    return [*groups.values()]


def _explain_omission(table: ThermoTable, each: str) -> str:
    """Return a phrase that says why a table is in none of the runs of `table_groups`.

    `each` is the setting in which those runs may differ, such as "temperature".
    """
    script = table.script
    if table.command not in ("run", ""):
        return f"no molecular dynamics: {table.command}"
    ranges = (x for fix in script.fixes.values() for x in list_set_points(fix, script.variables))
    ramped = dict.fromkeys(quantity for quantity, start, stop in ranges if start != stop)
    if ramped:
        return f"on a ramp of the {' and the '.join(ramped)}, and so not in equilibrium"
    other = f"differ from the last one in more than the {each}; --runs chooses others"
    return script.ensemble.problem or other
