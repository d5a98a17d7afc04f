"""Logs of `temper`: gather the rows that all replicas wrote at one temperature.

Every replica writes its own log, which states only its first temperature. The main log has the
temperature of each replica after every exchange ("Step T0 T1 …"). A `run` after `temper`
continues at the last temperature.
"""

from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np

from ..._io.tables import number
from ...errors import QuorumError
from .. import _departures
from .._departures import Departure
from ..run import REPLICA, positive_temperature
from .log import ThermoTable, read_log
from .script import MODEL, Words

_TEMPERS = ("temper", "temper/npt")


def at_one_temperature(
    logs: Sequence[list[ThermoTable]], temperature_K: float | None
) -> tuple[list[list[ThermoTable]], list[str], str]:
    """Replace logs of replicas that exchanged temperatures by their rows at one temperature.

    The other replicas are found beside the one given, whose first temperature is the default.
    Returns the logs, notes, and the path of the main log ("" if there was no `temper`).
    """
    replicas: dict[Path, set[int]] = {}  # numbers of the replicas given, by their main log
    plain = []
    for log in logs:
        path = Path(log[0].path)
        if _is_main_log(log):
            replicas.setdefault(path, set())
        elif any(words[0] in _TEMPERS for table in log for words in table.commands):
            main, number = path.with_suffix(""), path.suffix[1:]
            if not number.isdecimal() or not main.is_file() or not _is_main_log(read_log(main)):
                raise QuorumError(
                    f"{path}: holds no molecular dynamics at one temperature; put the log of all "
                    f"replicas ({main.name}) beside it"
                )
            replicas.setdefault(main, set()).add(int(number))
        else:
            plain.append(log)
    notes: list[str] = []
    merged = [_merged(path, numbers, temperature_K, notes) for path, numbers in replicas.items()]
    return plain + merged, notes, " ".join(map(str, replicas))


def exchanged_K(logs: Sequence[list[ThermoTable]]) -> list[float]:
    """Temperatures that replicas exchanged; empty unless the first log is a main log of
    `temper`."""
    if not _is_main_log(logs[0]):
        return []
    path, n_replicas = logs[0][0].path, len(logs[0][0].names) - 1
    return [_first_temperature(read_log(f"{path}.{k}")) for k in range(n_replicas)]


def _is_main_log(log: list[ThermoTable]) -> bool:
    names = log[0].names
    return len(names) > 2 and names == ("Step", *(f"T{k}" for k in range(len(names) - 1)))


def _merged(
    path: Path, numbers: set[int], temperature_K: float | None, notes: list[str]
) -> list[ThermoTable]:
    """Rows of all replicas at one temperature."""
    exchanges = read_log(path)
    parts = [read_log(f"{path}.{k}") for k in range(len(exchanges[0].names) - 1)]
    models = [{c[1] for table in log for c in table.commands if c[0] == MODEL} for log in parts]
    for log, digests in zip(parts, models, strict=True):
        if digests != models[0]:
            raise QuorumError(f"{log[0].path}: has another model file than {path}.0; use one")
    kelvins = [_first_temperature(log) for log in parts]
    listed = ", ".join(f"{value:g}" for value in kelvins)
    states = [k for k in numbers if k < len(parts)]
    if temperature_K is not None:
        states = [k for k, T in enumerate(kelvins) if abs(T / temperature_K - 1) <= 1e-6][:1]
    if len(states) != 1:
        raise QuorumError(f"{path}: `temper` ran at {listed} K; choose one with --temperature")
    (state,) = states
    tables, commands, thermostat = list[ThermoTable](), tuple[Words, ...](), Words()
    remaining, current = iter(exchanges), None
    for k, table in enumerate(parts[state]):
        commands += table.commands  # since the last table that has rows at this temperature
        for words in table.commands:
            thermostat = words[4:5] if words[0] in _TEMPERS else thermostat
        if table.command in _TEMPERS:
            current = next(remaining, None)
            if current is None:
                raise QuorumError(f"{path}: lacks a `temper` of {table.path}; give logs of one job")
        elif any(words[:2] == ("fix", *thermostat) for words in table.commands):
            current = None  # the thermostat was defined again, with its own temperature
        rows = _rows_of(state, [log[k] for log in parts if k < len(log)], current)
        if len(rows.values):
            tables.append(replace(rows, commands=commands))
            commands = ()
    if not tables:
        raise QuorumError(f"{path}: no replica has rows at {kelvins[state]:g} K; run longer")
    notes.append(
        f"rows at {kelvins[state]:g} K of {len(parts)} replicas that exchanged temperatures "
        f"({listed} K), by {path.name}; --temperature chooses another"
    )
    return tables


def _first_temperature(log: list[ThermoTable]) -> float:
    tempers = (words for table in log for words in table.commands if words[0] in _TEMPERS)
    try:
        return positive_temperature(number(next(tempers)[3]))
    except (StopIteration, IndexError, ValueError) as error:
        raise QuorumError(f"{log[0].path}: has no `temper`; give the logs of one run") from error


def _rows_of(state: int, tables: list[ThermoTable], exchanges: ThermoTable | None) -> ThermoTable:
    """Rows that replicas wrote in a state, with a column `REPLICA`.

    The row at the step of an exchange is written before it, and belongs to the state before.
    """
    rows, departures = [], list[Departure]()
    for replica, table in enumerate(tables):
        here = np.full(len(table.steps), replica == state)
        if exchanges is not None:
            since = np.full(len(table.steps), len(exchanges.steps) - 1)
            if table.command in _TEMPERS:
                since = np.searchsorted(exchanges.steps, table.steps, side="left") - 1
            here = exchanges.values[np.maximum(since, 0), 1 + replica] == state
            if table.command in _TEMPERS and len(exchanges.steps) > 1:
                # a killed job may lack the last exchanges
                here &= table.steps <= exchanges.steps[-1] + np.diff(exchanges.steps).max()
        rows.append(here)
        departures += _departures.in_rows(table.departures, table.steps, here)
    merged = tables[state].joined(tables, rows)
    replicas = np.repeat(np.arange(float(len(tables))), [here.sum() for here in rows])
    order = np.argsort(merged.column("Step"), kind="stable")
    return replace(
        merged,
        command="run" if exchanges is not None else merged.command,
        names=(*merged.names, REPLICA),
        values=np.column_stack([merged.values, replicas])[order],
        departures=tuple(sorted(departures, key=lambda x: x.step)),
    )
