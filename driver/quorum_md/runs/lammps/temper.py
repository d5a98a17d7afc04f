"""Logs of `temper`: gather the rows that all replicas wrote at one temperature.

Every replica writes its own log, which states only its first temperature. The main log has the
temperature of each replica after every exchange ("Step T0 T1 …"). A `run` after `temper`
continues at the last temperature.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace
from functools import cached_property
from pathlib import Path

import numpy as np

from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...base.tables import PathLike, number
from ...base.text import decode_head, read_head
from ...errors import QuorumError
from .. import departures as runs_departures
from ..run import REPLICA, positive_temperature
from .dumps import list_dump_files
from .log import ThermoTable, read_log, with_scripts
from .script import MODEL, Script, Words, number_of

_TEMPERS = ("temper", "temper/npt")
_NEGLIGIBLE_PRESSURE = 2.0  # in bar or atm


class Ladders:
    """Some logs, with those of all replicas that exchanged temperatures with them.

    The other replicas are found beside the logs that are given, and each is read once.
    """

    def __init__(self, logs: Sequence[list[ThermoTable]]) -> None:
        """Sort `logs`, each a list of thermo tables, into plain logs and jobs with `temper`."""
        self._begins_with_main_log = bool(logs) and _is_main_log(logs[0])
        self._plain: list[list[ThermoTable]] = []
        self._ladders: dict[Path, _Ladder] = {}  # by the path of the main log
        for log in logs:
            path = Path(log[0].path)
            if _is_main_log(log):
                self._ladders.setdefault(path, _Ladder(path, log))
            elif any(words[0] in _TEMPERS for table in log for words in table.commands):
                self._add_replica(path)
            else:
                self._plain.append(log)

    def _add_replica(self, path: Path) -> None:
        """Register the log of one replica, "log.lammps.N", with the job of its main log.

        Raise `QuorumError` unless its name ends in a number and the main log lies beside it.
        """
        main = path.with_suffix("")
        number = path.suffix[1:]
        if main not in self._ladders and number.isdecimal() and main.is_file():
            if _is_main_log(exchanges := read_log(main)):
                self._ladders[main] = _Ladder(main, exchanges)
        if main not in self._ladders or not number.isdecimal():
            raise QuorumError(
                f"{path}: holds no molecular dynamics at one temperature; put the log of all "
                f"replicas ({main.name}) beside it"
            )
        self._ladders[main].given.add(int(number))

    def gather(self, temperature_K: float | None) -> tuple[list[list[ThermoTable]], list[str], str]:
        """Replace the logs of replicas by their rows at one temperature.

        Args:
            temperature_K: with None, the initial temperature of the replica whose log was given.

        Returns:
            The tables of each log, notes, and the path of the main log ("" without `temper`).
        """
        notes: list[str] = []
        merged = [ladder.merge(temperature_K, notes) for ladder in self._ladders.values()]
        return self._plain + merged, notes, " ".join(map(str, self._ladders))

    def list_temperatures_K(self) -> list[float]:
        """Return the temperatures that were exchanged; none unless the first log is a main log."""
        return next(iter(self._ladders.values())).kelvins if self._begins_with_main_log else []

    @cached_property
    def dumps(self) -> dict[str, list[int]]:
        """The replicas that wrote each dump file, as `Sampling.replica_files`."""
        replicas: dict[str, list[int]] = {}
        for ladder in self._ladders.values():
            for replica, log in enumerate(ladder.logs):
                # a name that fits no file keeps the mapping from being empty
                for file in list_dump_files(log) or [""]:
                    replicas.setdefault(file, []).append(replica)
        return replicas


def judge_exchanges(script: Script, commands: Sequence[Words]) -> Iterator[Reason]:
    """Yield a reason for each part of the ensemble that the exchanges of `temper` ignore.

    `temper` changes the temperature of only one fix, and decides by PotEng alone; `temper/npt` adds
    PV.

    Args:
        script: settings of the averaged run.
        commands: all commands up to that run; the last `temper` among them is checked.
    """
    command = next((x for x in reversed(commands) if x[0] in _TEMPERS and len(x) > 4), None)
    if command is None:
        return
    for fix in script.fixes.values():
        follows = fix.style == "quorum/swap" and "temperature" in fix.args
        has_temperature = fix.row.temperature is not None or fix.has_langevin
        if has_temperature and fix.identity != command[4] and not follows:
            fact = (
                f"`{command[0]}` changes the temperature of fix {command[4]}, but not of {fix.name}"
            )
            advice = "run it with `quorum remd`, or swap with `fix quorum/swap … temperature ID`"
            yield Reason(Kind.WRONG_ENSEMBLE, fact, advice, "invalid")
        elif fix.adds_energy and not fix.in_energy:
            fact = f"`{command[0]}` decides without the energy of {fix.name}"
            yield Reason(Kind.WRONG_ENSEMBLE, fact, f"add `fix_modify {fix.identity} energy yes`")
    pressure = script.ensemble.pressure
    used = number_of("".join(command[7:8]), {}) if command[0] == "temper/npt" else 0.0
    # at ambient pressure, the work is negligible
    if pressure is not None and used is not None and abs(pressure - used) > _NEGLIGIBLE_PRESSURE:
        fact = (
            f"`{command[0]}` decides with the pressure {used:g}, but the barostat has {pressure:g}"
        )
        yield Reason(Kind.WRONG_ENSEMBLE, fact, "use `temper/npt` with the barostat's pressure")


def is_main_log(path: PathLike) -> bool:
    """Return whether a file is the log in which `temper` lists the states of its replicas."""
    head = decode_head(read_head(path, "the output of a run"))
    return bool(re.search(r"^Step\s+T0\s+T1\s", head, re.MULTILINE))


def _is_main_log(log: list[ThermoTable]) -> bool:
    """Return whether the first table has the columns "Step T0 T1 …" of `temper`'s main log."""
    names = log[0].names
    return len(names) > 2 and names == ("Step", *(f"T{k}" for k in range(len(names) - 1)))


class _Ladder:
    """The logs of one job with `temper`."""

    def __init__(self, path: Path, exchanges: list[ThermoTable]) -> None:
        """Keep the `path` of the main log and its tables, `exchanges`, one for each `temper`."""
        self.path = path
        self.given: set[int] = set()  # numbers of the replicas whose logs the user named
        self._exchanges = exchanges
        self._sorted: dict[tuple[int, int], _SortedRows] = {}  # by the places of their tables

    @cached_property
    def logs(self) -> list[list[ThermoTable]]:
        """The log of each replica; raises `QuorumError` if they differ in more than temperature."""
        logs = [read_log(f"{self.path}.{k}") for k in range(len(self._exchanges[0].names) - 1)]
        for table in (x for log in logs for x in log if x.damage):
            raise QuorumError(table.damage)
        models = [{c[1] for table in log for c in table.commands if c[0] == MODEL} for log in logs]
        for log, digests in zip(logs, models, strict=True):
            if digests != models[0]:
                raise QuorumError(
                    f"{log[0].path}: has another model file than {self.path}.0; use one"
                )
        first, *others = map(_describe_conditions, logs)
        for log, own in zip(logs[1:], others, strict=True):
            for key in (key for key in own.keys() & first.keys() if own[key] != first[key]):
                raise QuorumError(
                    f"{log[0].path}: has the {key} {own[key]}, but {self.path}.0 has {first[key]}; "
                    "`temper` exchanges only temperatures, so give all replicas the same"
                )
        return logs

    @cached_property
    def kelvins(self) -> list[float]:
        """The temperature of each state."""
        return [_first_temperature(log) for log in self.logs]

    def merge(self, temperature_K: float | None, notes: list[str]) -> list[ThermoTable]:
        """Return the thermo tables with the rows that any replica wrote at one temperature.

        With None for `temperature_K`, take the initial temperature of the replica whose log the
        user gave. A remark on the choice is appended to `notes`. Raise `QuorumError` if this
        selects no single temperature, if there are no rows at it, or if the logs are not of one
        job.
        """
        path = self.path
        kelvins = self.kelvins
        listed = ", ".join(f"{value:g}" for value in kelvins)
        states = [k for k in self.given if k < len(kelvins)]
        if temperature_K is not None:
            states = [k for k, T in enumerate(kelvins) if abs(T / temperature_K - 1) <= 1e-6][:1]
        if len(states) != 1:
            raise QuorumError(f"{path}: `temper` ran at {listed} K; choose one with --temperature")
        (state,) = states
        tables: list[ThermoTable] = []
        commands: tuple[Words, ...] = ()  # since the last table that has rows at this temperature
        thermostat: Words = ()
        n_tempers = 0
        is_exchanged = False
        for k, table in enumerate(self.logs[state]):
            commands += table.commands
            for words in table.commands:
                thermostat = words[4:5] if words[0] in _TEMPERS else thermostat
            if table.command in _TEMPERS:
                n_tempers += 1
                is_exchanged = True
                if n_tempers > len(self._exchanges):
                    raise QuorumError(
                        f"{path}: lacks a `temper` of {table.path}; give logs of one job"
                    )
            elif any(words[:2] == ("fix", *thermostat) for words in table.commands):
                is_exchanged = False  # the thermostat was defined again, with its own temperature
            rows = self._sort(k, n_tempers if is_exchanged else 0).select(state, table)
            if len(rows.values):
                tables.append(replace(rows, commands=commands))
                commands = ()
        if not tables:
            raise QuorumError(f"{path}: no replica has rows at {kelvins[state]:g} K; run longer")
        notes.append(
            f"rows at {kelvins[state]:g} K of {len(kelvins)} replicas that exchanged temperatures "
            f"({listed} K), by {path.name}; --temperature chooses another"
        )
        return tables

    def _sort(self, place: int, n_tempers: int) -> "_SortedRows":
        """Sort by state the rows of the table at index `place` in the logs of all replicas.

        The states follow from `temper` command number `n_tempers`, from 1; 0 means no exchanges.
        """
        if (place, n_tempers) not in self._sorted:
            tables = {k: log[place] for k, log in enumerate(self.logs) if place < len(log)}
            exchanges = self._exchanges[n_tempers - 1] if n_tempers else None
            self._sorted[place, n_tempers] = _SortedRows(tables, exchanges)
        return self._sorted[place, n_tempers]


def _describe_conditions(log: list[ThermoTable]) -> dict[str, str]:
    """Return a replica's pressure and potential under its last `temper`, as texts to compare.

    All replicas must share them. The result is empty if the log has no table of `temper`.
    """
    scripts = [x.script for x in with_scripts([log]) if x.command in _TEMPERS]
    if not scripts:
        return {}
    pressure = scripts[-1].ensemble.pressure
    return {
        "pressure": "none" if pressure is None else f"{pressure:g}",
        "potential": f"`{', '.join(map(' '.join, scripts[-1].pair))}`",
    }


def _first_temperature(log: list[ThermoTable]) -> float:
    """Return the temperature in K of a replica's first `temper`, or raise `QuorumError`."""
    tempers = (words for table in log for words in table.commands if words[0] in _TEMPERS)
    try:
        return positive_temperature(number(next(tempers)[3]))
    except (StopIteration, IndexError, ValueError) as error:
        raise QuorumError(f"{log[0].path}: has no `temper`; give the logs of one run") from error


class _SortedRows:
    """The rows that all replicas wrote in one run, in the order of their states and steps."""

    def __init__(self, tables: dict[int, ThermoTable], exchanges: ThermoTable | None) -> None:
        """Join the `tables` of one run, given by replica number, and sort the rows by state.

        `exchanges` is the main log's table of states; with None, each replica stays in its own
        state.
        """
        self._tables = tables
        self._has_exchanges = exchanges is not None
        self._states = {k: _find_states(k, table, exchanges) for k, table in tables.items()}
        parts = [*tables.values()]
        joined = parts[0].joined(parts, [np.ones(len(x.values), dtype=bool) for x in parts])
        replicas = np.repeat([*tables], [len(x.values) for x in parts])
        states = np.concatenate([*self._states.values()])
        order = np.lexsort([joined.column("Step"), states])
        self._names = (*joined.names, REPLICA)
        self.values = np.column_stack([joined.values, replicas])[order]
        self._sorted_states = states[order]

    def select(self, state: int, own: ThermoTable) -> ThermoTable:
        """Return a copy of the table `own` with the rows that any replica wrote in `state`.

        States are the temperatures, numbered from 0. A column `REPLICA` names the writer of each
        row.
        """
        start, end = np.searchsorted(self._sorted_states, [state, state + 1])
        departures = [
            departure
            for k, table in self._tables.items()
            if table.departures
            for departure in runs_departures.in_rows(
                table.departures, table.steps, self._states[k] == state
            )
        ]
        return replace(
            own,
            command="run" if self._has_exchanges else own.command,
            names=self._names,
            values=self.values[start:end],
            departures=tuple(sorted(departures, key=lambda x: x.step)),
        )


def _find_states(replica: int, table: ThermoTable, exchanges: ThermoTable | None) -> Array:
    """Return the index of the temperature at which a replica wrote each row; -1 if unknown.

    The row at the step of an exchange is written before it, and belongs to the state before.
    `exchanges` is the main log's table of states; with None, the replica stays in its own state.
    """
    if exchanges is None:
        return np.full(len(table.steps), float(replica))
    if table.command not in _TEMPERS:
        return np.full(len(table.steps), exchanges.values[-1, 1 + replica])
    since = np.searchsorted(exchanges.steps, table.steps, side="left") - 1
    states = exchanges.values[np.maximum(since, 0), 1 + replica]
    if len(exchanges.steps) > 1:  # a killed job may lack the last exchanges
        states[table.steps > exchanges.steps[-1] + np.diff(exchanges.steps).max()] = -1
    return states
