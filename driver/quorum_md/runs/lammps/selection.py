"""Choose the tables of a LAMMPS log that make up one run, and join them.

A log may hold minimisations, equilibration, several temperatures and restarts. The settings of its
last run decide: tables with other settings are left out, with a note.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

import numpy as np

from ...errors import QuorumError, few
from ...tables import current_branch
from .._departures import Departure, up_to
from ..run import most_common_stride
from .log import ThermoTable
from .members import how_to_print


class LeftOutRuns(str):
    """A note that names runs of a log which are not averaged."""


def select(
    tables: Sequence[ThermoTable],
    notes: list[str],
    *,
    temperature_K: float | None = None,
    numbers: Sequence[int] | None = None,
    commands: Sequence[str] = ("run", ""),
) -> ThermoTable:
    """Join the last table at a temperature with all tables that have the same settings.

    Only tables with these `numbers` and `commands` count. Notes on the others are added to `notes`.
    Raises `QuorumError` if no table is left, or if they are independent runs.
    """
    path = few(table.path for table in tables)
    if numbers and not 1 <= min(numbers) <= max(numbers) <= len(tables):
        raise QuorumError(f"{path}: has no run {max(numbers)}, expected 1 to {len(tables)}")
    every, tables = tables, [table for table in tables if not numbers or table.number in numbers]
    members = tables[0].script.member_columns
    left_out: dict[str, list[ThermoTable]] = {}  # by the reason
    chosen, same = list[ThermoTable](), list[ThermoTable]()
    for table in tables:
        kelvin, reason = table.script.ensemble.temperature_K, ""
        if not table.script.echoed:
            reason = "without commands, as on the screen: give the log"
        elif table.command not in commands:
            reason = f"no molecular dynamics: {table.command}"
        elif lacking := [name for name in members if name not in table.names]:
            reason = f"without {lacking[0]}: {how_to_print(table.script)}"
        elif temperature_K and kelvin and abs(kelvin / temperature_K - 1) > 1e-3:
            reason = f"at {kelvin:g} K"
        if reason:
            left_out.setdefault(reason, []).append(table)
        else:
            chosen.append(table)
    if not chosen:
        raise QuorumError(f"{path}: {'; '.join(_listed(left_out))}; nothing is left to average")
    # a last `run 0` is an evaluation, not a run
    last = ([table for table in chosen if len(table.values) > 1] or chosen)[-1]
    for table in chosen:
        models = [x.script.models.keys() for x in (table, last)]
        one_model = models[0] == models[1] or not all(models)
        if one_model and table.script.settings() == last.script.settings():
            same.append(table)
        else:
            own, others = _describe(table), _describe(last)
            reason = f"with other settings ({own}) than the last one ({others})"
            reason = "in a box that was made or changed later" if own == others else reason
            left_out.setdefault(
                f"{reason}; --runs, --temperature or --each takes others", []
            ).append(table)
    notes += _listed(left_out)
    if earlier := [t for t in every if t.departures and t.number < last.number and t not in same]:
        first = earlier[0].departures[0]
        notes.append(
            f"run {earlier[0].number}, which is not averaged, was outside the data of the model "
            f"from step {first.step} ({first.finding})"
        )
    later = [t for t in every if t.number > last.number and t.path == last.path]
    if again := [str(t.number) for t in later if t.steps[0] < min(last.steps[-1], t.steps[-1])]:
        notes.append(f"run {again[-1]} has the same steps: give a --trajectory without its frames")
    if len({table.script.timestep for table in same}) > 1:
        notes.append("the time step changes between the runs; for motion choose one by --runs")
        last = replace(last, script=replace(last.script, timestep=None))
    return _join(path, same, last, notes)


def _listed(left_out: dict[str, list[ThermoTable]]) -> list[str]:
    """A note for each reason to leave out tables."""
    notes: list[str] = []
    for reason, tables in left_out.items():
        runs = f"run{'s' * (len(tables) > 1)} {', '.join(str(table.number) for table in tables)}"
        n_rows = sum(len(table.values) for table in tables)
        notes.append(LeftOutRuns(f"left out: {runs} ({n_rows} rows), {reason}"))
    return notes


def _describe(table: ThermoTable) -> str:
    """Settings of a table, for messages."""
    script, ensemble = table.script, table.script.ensemble
    words = ["no thermostat" if ensemble.temperature_K is None else f"{ensemble.temperature_K:g} K"]
    words.append("constant volume" if ensemble.constant_volume else f"pressure {ensemble.pressure}")
    words += [fix.name for fix in script.fixes.values() if fix.is_bias]
    words += [ensemble.problem, " ".join(("pair_style", *script.pair_style[:2]))]
    words += ["energies per atom"] * bool(script.norm)
    words += [f"SHA-256 {digest[:12]}" for digest in script.models]
    return ", ".join(filter(None, words))


def _join(path: str, same: list[ThermoTable], last: ThermoTable, notes: list[str]) -> ThermoTable:
    """Concatenate the tables of a run and its restarts."""
    for before, after in pairwise(same):
        restarted = before.script.process != after.script.process
        overlap = after.steps[0] <= before.steps[-1]
        if restarted and overlap and after.script.echoed and not after.script.continues:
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
    names = dict.fromkeys(name for table in same for name in table.names)
    if lost := [name for name in names if any(name not in table.names for table in same)]:
        notes.append(
            f"left out: {', '.join(lost)}, not in all runs; --runs chooses those that have it"
        )
    # thermo output is at multiples of the interval, and at the first and last step of a run
    stride = max((most_common_stride(t.steps) for t in same if len(t.steps) > 2), default=1)
    phases, counts = np.unique(steps % stride, return_counts=True)
    odd = keep & (steps % stride != phases[counts.argmax()])
    if odd.any() and (keep & ~odd).sum() >= 2:
        keep &= ~odd
        notes.append(f"left out: {odd.sum()} rows between the regular output every {stride} steps")
    if keep.sum() < 2:
        raise QuorumError(f"{last.where} has {keep.sum()} row(s) of thermo output; see --runs")
    parts = np.split(keep, np.cumsum([len(table.steps) for table in same])[:-1])
    pairs = pairwise(same)
    returns = tuple(int(b.steps[0]) for a, b in pairs if b.number > a.number + 1)
    departures: tuple[Departure, ...] = ()
    for table in same:
        departures = *up_to(departures, int(table.steps[0])), *table.departures
    return replace(last.joined(same, parts), path=path, returns=returns, departures=departures)


def table_groups(
    tables: Sequence[ThermoTable],
    each: str,
    temperature_K: float | None,
    numbers: Sequence[int] | None,
    notes: list[str],
) -> list[Sequence[int] | None]:
    """Numbers of the tables in the run of each temperature or potential; `[numbers]` if no run is
    canonical. Notes on the other tables are added to `notes`."""

    def settings(table: ThermoTable) -> tuple[object, object]:
        """The setting in which the runs may differ, and those that they must share."""
        script = table.script
        potential = script.pair, tuple(script.models)
        state = replace(script.ensemble, notes=(), problem="")
        others = table.n_atoms, script.units, [fix for fix in script.fixes.values() if fix.is_bias]
        if each == "potential":
            return potential, (state, *others)
        return state.temperature_K, (replace(state, temperature_K=None), potential, *others)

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
    last = ([table for table in dynamics if len(table.values) > 1] or dynamics)[-1]
    groups: dict[object, list[int]] = {}
    for table in dynamics:
        own, common = settings(table)
        if common == settings(last)[1]:
            groups.setdefault(own, []).append(table.number)
    used = {number for group in groups.values() for number in group}
    if not numbers and (others := [table for table in tables if table.number not in used]):
        reason = f"differ from the last one in more than the {each}; --runs chooses others"
        notes += _listed({reason: others})
    return [*groups.values()]
