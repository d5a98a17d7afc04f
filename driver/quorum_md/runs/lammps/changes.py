"""Find what changed the state of the system between two runs with the same settings.

A log tells it in two independent ways: by its commands, and by its numbers. LAMMPS begins a run
with the row at which the last one ended, so the energy must be the same in both.
"""

from bisect import bisect
from collections.abc import Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

import numpy as np

from ...base.arrays import Array
from ...units import LAMMPS_UNITS, thermal_energy_eV
from ..run import ALLOWED_KT, REPLICA
from .fix_styles import FIX_STYLES, UNKNOWN_STYLE, Role
from .fixes import damping_time, damps
from .held_atoms import judge_thermostats
from .log import ThermoTable
from .members import fixes_in_energy, last_digit, potential_energy
from .script import FORCE_FIELD, PRESSURE_KEYWORDS, SYSTEM, Fix, Script, Words, number_of
from .swaps import is_canonical_swap, list_swaps


class Change(NamedTuple):
    """A change between two runs."""

    cause: str  # for messages
    is_certain: bool  # the system certainly differs; otherwise it may be in the same state again


def change_between(
    earlier: ThermoTable, later: ThermoTable, tables: Sequence[ThermoTable]
) -> Change | None:
    """Find what changed the state of the system between two runs.

    Args:
        earlier, later: the thermo tables of the two runs.
        tables: all tables, in the order of their numbers.

    Returns:
        A change that is certain if there is any, or else a possible change, or else None.
    """
    start, end = (bisect(tables, x.number, key=attrgetter("number")) for x in (earlier, later))
    between = [table for table in tables[start : end - 1] if _lies_between(table, earlier, later)]
    alike = [table for table in between if table.script.settings() == later.script.settings()]
    changes = [
        *_find_changes_by_runs(between, later),
        *_find_changes_by_commands(tables[:start], [*between, later]),
        *_find_changes_by_fixes(earlier.script, later.script),
        *(
            change
            for pair in pairwise([earlier, *alike, later])
            for change in _find_changes_by_rows(*pair)
        ),
    ]
    return max(changes, key=lambda change: change.is_certain, default=None)


def _lies_between(table: ThermoTable, earlier: ThermoTable, later: ThermoTable) -> bool:
    """Return whether the run of `table` took place between the runs `earlier` and `later`.

    It did if it shares a LAMMPS process with either, or else if it has steps in the gap between
    them.
    """
    if table.script.process in (earlier.script.process, later.script.process):
        return True
    return bool(((earlier.steps[-1] < table.steps) & (table.steps <= later.steps[0])).any())


def _find_changes_by_runs(between: Sequence[ThermoTable], later: ThermoTable) -> Iterator[Change]:
    """Yield the changes of state caused by the runs `between` an earlier run and `later`.

    Examples are a minimisation, or a melt at other settings. A change is certain only if the box
    was changed before a run at constant volume.
    """
    for table in between:
        if table.command in ("run", "") and len(table.values) == 1:  # `run 0` moves no atom
            continue
        for fix in table.script.fixes.values():
            is_free = fix.has_role(Role.BAROSTAT | Role.RESHAPING)
            if is_free and later.script.ensemble.constant_volume:
                yield Change(f"{fix.name} of run {table.number} changed the box", True)
        if table.command not in ("run", "", later.command):
            yield Change(f"`{table.command}` (run {table.number}) moved the atoms", False)
        elif table.is_integrated_twice and not later.is_integrated_twice:
            yield Change(f"run {table.number} integrated atoms twice", False)
        elif table.script.settings() != later.script.settings() or any(
            _find_changes_by_fixes(table.script, later.script)
        ):
            yield Change(f"run {table.number} had other settings", False)


def _find_changes_by_commands(
    before: Sequence[ThermoTable], since: Sequence[ThermoTable]
) -> Iterator[Change]:
    """Yield the changes of state by commands that affect atoms, box or force field.

    `before` has all tables up to and including the earlier run. The commands that precede each of
    the tables `since` are examined.
    """
    earlier = before[-1].script
    acting = [fix for fix in earlier.fixes.values() if _acts(fix)]
    process = earlier.process
    for table in since:
        is_new = table.script.process != process
        process = table.script.process
        if is_new and not table.script.continues:
            continue  # it builds its system anew, and only its rows tell which
        for words in table.commands:
            name = words[0]
            if name in SYSTEM:
                yield Change(f"`{name}` changed the box or its atoms", True)
            elif name == "neigh_modify" and not {"exclude", "include"} & {*words}:
                continue  # how often lists are built
            elif name in FORCE_FIELD and not _repeats(words, before):
                yield Change(f"`{' '.join(words[:4])}` changed the atoms or the potential", True)
            elif name == "displace_atoms":
                yield Change("`displace_atoms` moved the atoms", False)
            elif name == "velocity" and _changes_temperature(words, table.script):
                yield Change(f"`{' '.join(words[:4])}` set other velocities", False)
            elif name == "fix" and _is_anchored("".join(words[3:4])):
                if not is_new:  # a restart file has the anchors
                    yield Change(f"fix {words[1]} ({words[3]}) got new anchors", True)
            elif name == "group" and not is_new and words[1:2] in [(f.group,) for f in acting]:
                yield Change(f"`group {words[1]}` changed the atoms of a fix", True)
            elif name == "read_restart" and not is_new and not _shared_row(before[-1], table):
                yield Change("`read_restart` brought another configuration", False)


def _is_anchored(style: str) -> bool:
    """Return whether a style of fix refers to the positions at the time of its command."""
    return Role.ANCHORED in FIX_STYLES.get(style, UNKNOWN_STYLE).roles


def _repeats(words: Words, before: Sequence[ThermoTable]) -> bool:
    """Return whether the command `words` only repeats the last one that set the same thing.

    `words` is a command of `FORCE_FIELD`, such as `mass`. The tables `before` have the earlier
    ones.
    """
    subject = words[: FORCE_FIELD[words[0]]]
    commands = (command for table in reversed(before) for command in reversed(table.commands))
    return words == next((x for x in commands if x[: len(subject)] == subject), None)


def _changes_temperature(words: Words, script: Script) -> bool:
    """Return whether the `velocity` command `words` departs from the thermostat's temperature.

    The styles set and ramp always do; create and scale do if they name another temperature.
    """
    style, value = (*words[2:4], "", "")[:2]
    if style in ("create", "scale"):
        return number_of(value, {}) != script.ensemble.temperature_K
    return style in ("set", "ramp")


def _find_changes_by_fixes(earlier: Script, later: Script) -> Iterator[Change]:
    """Yield changes by fixes that act in only one of two runs, or with different arguments."""
    if len(judge_thermostats(earlier)) > len(judge_thermostats(later)):
        yield Change("the thermostat stopped counting held atoms", True)
    kinds = [(_list_ensemble_effects, True), (_list_friction_effects, False)]
    if not earlier.cycle or earlier.cycle != later.cycle:
        kinds.append((_list_swap_effects, not (list_swaps(earlier) and list_swaps(later))))
    for effects, is_certain in kinds:
        ours, theirs = (
            {
                effect: fix
                for fix in script.fixes.values()
                if _acts(fix)
                for effect in effects(fix, script)
            }
            for script in (earlier, later)
        )
        added = [fix for effect, fix in theirs.items() if effect not in ours]
        removed = [fix for effect, fix in ours.items() if effect not in theirs]
        if added:
            yield Change(f"{added[0].name} was added or changed", is_certain)
        elif removed:
            yield Change(f"{removed[0].name} was removed", is_certain)


def _acts(fix: Fix) -> bool:
    """Return whether a fix applies forces or moves atoms against each other."""
    return not fix.has_role(Role.IDLE)


def _list_ensemble_effects(fix: Fix, script: Script) -> Iterator[tuple[object, ...]]:
    """Yield the effects of a fix on the ensemble, without temperature, seeds, rates or damping.

    Each is a tuple that serves only to compare two runs. Canonical swaps yield nothing.
    """
    if is_canonical_swap(fix):
        return
    args = [_value(word, script) for word in fix.args]
    if fix.style.startswith("rigid"):
        yield "rigid", fix.group, *args[:1]
    elif fix.has_role(Role.INTEGRATOR) and (fix.is_thermostat or fix.has_role(Role.ISOLATED)):
        yield "moves", fix.group
    elif fix.has_role(Role.MONTE_CARLO):
        yield fix.style, fix.group, *(_value(word, script) for word in fix.moved_atoms)
    elif not fix.is_thermostat:
        yield fix.style, fix.group, *args
    for place, word in enumerate(fix.args) if fix.has_role(Role.BAROSTAT) else ():
        if word in (*PRESSURE_KEYWORDS, "xy", "xz", "yz", "couple"):
            yield word, *args[place + 1 : place + 2]


def _list_swap_effects(fix: Fix, script: Script) -> Iterator[tuple[object, ...]]:
    """Yield a tuple that tells what a canonical swap fix exchanges; nothing for other fixes.

    It has the style, group and arguments without rate and seed, and serves to compare two runs.
    """
    if is_canonical_swap(fix):
        yield fix.style, fix.group, *(_value(x, script) for x in fix.moved_atoms)


def _list_friction_effects(fix: Fix, script: Script) -> Iterator[tuple[object, ...]]:
    """Yield (style, group, damping time) for a thermostat with friction; nothing for other fixes.

    Friction changes the motion but not the ensemble.
    """
    if damps(fix):
        yield fix.style, fix.group, damping_time(fix, script)


def _value(word: str, script: Script) -> str:
    """Return the fix argument `word` as a text to compare, with a variable's value or formula."""
    value = number_of(word, script.variables)
    if value is None:
        return script.formulas.get(word) or str(script.variables.get(word, word))
    return f"{value:.5g}"  # as `with_scripts` keeps variables that are columns


def _find_changes_by_rows(earlier: ThermoTable, later: ThermoTable) -> Iterator[Change]:
    """Yield changes in the number of atoms, a constant volume, or the energy at a common step."""
    pair = earlier, later
    if not len(earlier.values) or not len(later.values):
        return
    if earlier.n_atoms != later.n_atoms and earlier.n_atoms and later.n_atoms:
        yield Change(f"the box went from {earlier.n_atoms} to {later.n_atoms} atoms", True)
    if later.script.ensemble.constant_volume and all("Volume" in table.names for table in pair):
        ours, theirs = (table.column("Volume") for table in pair)
        rounding = max(last_digit(ours), last_digit(theirs), 1e-6 * ours[-1])
        if not np.ptp(ours) and not np.ptp(theirs) and abs(ours[0] - theirs[0]) > rounding:
            yield Change(f"the volume went from {ours[0]:.7g} to {theirs[0]:.7g} Å³", True)
    before, after = map(potential_energy, pair)
    row, script = _shared_row(earlier, later), later.script
    if not row or before is None or after is None or script.units not in LAMMPS_UNITS:
        return
    replicas = [table.column(REPLICA) for table in pair if REPLICA in table.names]
    if len(replicas) == 2 and replicas[0][row[0]] != replicas[1][0]:  # an exchange lies between
        return
    if fixes_in_energy(earlier) != fixes_in_energy(later):
        return
    kT = thermal_energy_eV(script.ensemble.temperature_K or 0.0) / script.factors.energy_eV
    kT /= (later.n_atoms or 1) if script.norm else 1
    # a new run tunes kspace and solves constraints again, which shifts the energy a little
    allowed = max(ALLOWED_KT * kT, 0.1 * min(_spread(before), _spread(after)))
    if abs(before[row[0]] - after[0]) > allowed + last_digit(before) + last_digit(after):
        jump = f"from {before[row[0]]:.8g} to {after[0]:.8g}"
        yield Change(f"the potential energy jumped {jump} at step {later.steps[0]}", False)


def _spread(values: Array) -> float:
    """Return the standard deviation of the second half of a column."""
    with np.errstate(invalid="ignore", over="ignore"):  # a run that broke down is refused later
        return float(values[len(values) // 2 :].std())


def _shared_row(earlier: ThermoTable, later: ThermoTable) -> list[int]:
    """Return [index] of the row of `earlier` at whose step `later` begins, or [] without one.

    Only the last row counts, unless `later` follows a `read_restart`.
    """
    rows = np.flatnonzero(earlier.steps == later.steps[:1].sum()).tolist()
    is_restart = any(words[0] == "read_restart" for words in later.commands)
    # without a restart, an earlier step is the same number after `reset_timestep`
    return [row for row in rows[-1:] if is_restart or row == len(earlier.steps) - 1]
