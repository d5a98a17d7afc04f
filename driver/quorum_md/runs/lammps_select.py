"""Choose the tables of a LAMMPS log that make up one run, and join them.

A log may hold minimisations, equilibration, several temperatures and restarts. The settings of its
last run decide: tables with other settings are left out, with a note.
"""

from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise

import numpy as np

from ..errors import QuorumError, few
from ..tables import current_branch
from .lammps_log import (
    ThermoTable,
)
from .lammps_members import how_to_print
from .run import most_common_stride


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
            reason = f"without {lacking[0]}: {how_to_print(one.script)}"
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
    """A note for each reason to leave out tables."""
    notes: list[str] = []
    for reason, tables in left_out.items():
        runs = f"run{'s' * (len(tables) > 1)} {', '.join(str(table.number) for table in tables)}"
        n_rows = sum(len(table.values) for table in tables)
        notes.append(LeftOutRuns(f"left out: {runs} ({n_rows} rows), {reason}"))
    return notes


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


def table_groups(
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
