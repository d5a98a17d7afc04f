"""Parse LAMMPS logs with thermo output of any style.

A command with variables is echoed twice; it is kept with their values filled in.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from ..._lammps_words import words_of
from ...arrays import Array, Integers
from ...errors import QuorumError, warn
from ...files import read_digests
from ...tables import NumberRows, PathLike, number, taken, text_blocks, text_lines, whole_numbers
from .. import _departures
from .._departures import Departure
from ..run import REPLICA, most_common_stride, positive_temperature
from .headings import Headings
from .script import MODEL, Script, Words, after, another_process

# commands whose echo is kept
_COMMANDS = frozenset(
    "units clear read_restart read_data create_box create_atoms delete_atoms change_box replicate "
    "read_dump set pair_style pair_coeff bond_style angle_style dihedral_style improper_style "
    "kspace_style fix unfix fix_modify compute uncompute thermo thermo_style thermo_modify "
    "variable timestep log".split()
)
# commands that write a table
_RUNS = set("run minimize rerun temper temper/npt temper/grem neb neb/spin prd tad hyper".split())
# remains of a damaged row: a number at its start, two at its end, or the zeros of a full disk
_PART_OF_ROW = re.compile(r"[-+.\s]*\d\S*(?<!%)(\s|$)|.*\s[-+.]*\d\S*\s+[-+.]*\d\S*\s*$|\s*\x00")
# thermo_modify line multi: "------------ Step  10 ----- CPU = 0.1 (sec) ------", "Name = number …"
_MULTI = re.compile(r"-+ Step\s+(\d+) -+ CPU =\s*(\S+) \(sec\)")
_YAML_ROW = re.compile(r"\s*- \[(.*)\]\s*$")  # thermo_modify line yaml: "  - [10, 300.1, …, ]"
_LOOP = re.compile(r"Loop time of .* steps with (\d+) atoms")
_ATOMS = re.compile(r"(?:(?:\s+|Created )(?=\d+ atoms$)|Deleted \d+ atoms, new total = )(\d+)")
_SETUP = "Per MPI rank memory", "Memory usage per processor"  # stands before the header
# the start of LAMMPS may follow the unfinished row of a killed run
_START = re.compile(r"[-+.\de\s]*LAMMPS \(")


@dataclass(frozen=True, eq=False)
class ThermoTable:
    """Thermo output of one `run`, `minimize`, …, or rows selected from several."""

    path: str
    line: int  # line of the header
    command: str  # command that wrote it, "run", "minimize", …; "" if it is not echoed
    # commands since the last table; also ("LAMMPS",) for a start, and (`MODEL`, digest, name)
    commands: tuple[Words, ...]
    names: tuple[str, ...]  # names of the columns, as in the header
    values: Array  # (n, m)
    n_atoms: int | None = None
    number: int = 0  # position among the tables of all logs of a run, from 1
    script: Script = Script()  # settings, from `with_scripts`
    aliases: dict[str, str] = field(default_factory=dict)  # names by `thermo_modify colname`
    returns: tuple[int, ...] = ()  # steps at which it resumes after a run with other settings
    departures: tuple[Departure, ...] = ()  # stretches outside the data of the model

    def column(self, name: str) -> Array:
        """(n,) values of the first column with that name."""
        return self.values[:, self.names.index(name)]

    @cached_property
    def steps(self) -> Integers:
        """(n,) steps."""
        return whole_numbers(f"{self.path}, line {self.line}", "Step", self.column("Step"))

    @property
    def where(self) -> str:
        """The run's number, file and line, for messages."""
        return f"run {self.number} ({self.path}, line {self.line})"

    def joined(self, tables: Sequence[ThermoTable], rows: list[NDArray[np.bool_]]) -> ThermoTable:
        """This table with selected rows of several tables, in the columns that all have."""
        if len(tables) == 1:
            return replace(self, values=taken(tables[0].values, rows[0]))
        names = [n for n in dict.fromkeys(self.names) if all(n in table.names for table in tables)]
        parts = [
            np.column_stack([table.column(name)[chosen] for name in names])
            for table, chosen in zip(tables, rows, strict=True)
        ]
        return replace(self, names=tuple(names), values=np.concatenate(parts))


def read_log(path: PathLike) -> list[ThermoTable]:
    """Read the tables in a log; raises `QuorumError` if it is not text, or has no rows."""
    reader = _Reader()
    reader.read(path)
    return _tables_of(reader)


def read_logs(paths: Sequence[PathLike], notes: list[str]) -> list[list[ThermoTable]]:
    """Read the tables in several logs, and add remarks to `notes`.

    After the command `log FILE`, LAMMPS continues in a file that lacks the settings. Such files are
    read as one log. If the earlier file is not given, but lies in the same folder, its settings are
    used and its rows are not.
    """
    readers, unread = list[_Reader](), [*paths]
    while unread:
        before = {reader.next_file: reader for reader in readers}
        path = next((p for p in unread if Path(p).name in before or _is_start(p)), unread[0])
        unread.remove(path)
        reader = None if _is_start(path) else before.get(Path(path).name)
        if reader is None:
            reader = _after_log_before(path, notes)
            readers.append(reader)
        reader.read(path)
    return [_tables_of(reader) for reader in readers]


def _tables_of(reader: _Reader) -> list[ThermoTable]:
    if not reader.tables:
        raise QuorumError(
            f"{reader.path}: no thermo table with a column Step, or no rows in it yet; give "
            "another log"
        )
    return reader.tables


def _is_start(path: PathLike) -> bool:
    """True if a log begins with the start of LAMMPS."""
    return next(text_lines(path, "LAMMPS"), "").startswith("LAMMPS (")


def _after_log_before(path: PathLike, notes: list[str], later: tuple[Path, ...] = ()) -> _Reader:
    """A reader with the settings of the log that this one continues, if that lies beside it.

    `later` are the logs that continue this one.
    """
    reader, file = _Reader(), Path(path)
    for other in () if _is_start(path) else sorted(file.parent.glob("*log*")):
        if other not in (file, *later) and other.is_file() and _next_file(other) == file.name:
            reader = _after_log_before(other, notes, (file, *later))
            reader.read(other)
            if reader.forget_rows():
                notes.append(f"{path} continues the script of {other}, whose settings are used")
            break
    return reader


def _next_file(path: Path) -> str:
    """Name of the file in which a log continues, by a command `log` in its last line; or ""."""
    try:
        with open(path, "rb") as file:
            file.seek(max(0, path.stat().st_size - 1000))
            words = words_of(file.read().splitlines()[-1].decode(errors="replace"))
    except (OSError, IndexError):
        return ""
    return Path(words[1]).name if words[:1] == ["log"] and len(words) > 1 else ""


class _Reader:
    """Collects the tables from the lines of a log, which may lie in several files.

    A table is a header and rows with as many numbers, up to the line "Loop time" or, after a crash,
    up to the next run.
    """

    def __init__(self) -> None:
        self.path = ""
        self.tables: list[ThermoTable] = []
        self.commands: list[Words] = []  # commands since the last row
        self.next_file = ""  # file named by the last command `log`
        self.n_atoms: int | None = None
        self.headings = Headings()
        self.interval: int | None = None  # steps between rows, by the command `thermo`
        self.interval_now: int | None = None  # the same for the current table
        self.record: list[str] = []  # words of a row that spans several lines, "Temp = 300.1"
        self.record_line = 0  # first line of that row
        self.table: ThermoTable | None = None  # the current table
        self.rows = NumberRows("", "")
        # for each line that may be a damaged row: the number of rows before it, and its line number
        self.others = array("q")
        self.alarms: list[str] = []  # lines of the alarm during the current table

    def read(self, path: PathLike) -> None:
        """Read a file, which may continue the script of the previous file."""
        self.path, self.next_file = str(path), ""
        for first, text in text_blocks(path, "LAMMPS"):
            if self.table is not None and self.rows.add_lines(text):
                self.commands = []
                continue
            for place, line in enumerate(text[:-1].split("\n"), first):
                if words := line.split():
                    self._take(place, line, words)
        self._close()

    def forget_rows(self) -> bool:
        """Drop the tables and keep their commands; returns True if these set up a system."""
        self.commands = [words for table in self.tables for words in table.commands] + self.commands
        self.tables = []
        return any(words[0] == "units" for words in self.commands)

    def _take(self, place: int, line: str, words: list[str]) -> None:
        """Read one line, given with its line number and its words."""
        if "LAMMPS (" in line and _START.match(line):
            self._close()
            self.n_atoms, self.interval, self.headings = None, None, Headings()
            self.commands.append(("LAMMPS",))
        elif _departures.MARK in line:
            self.alarms.append(line)
        elif self._is_row(place, line):
            return
        elif match := _LOOP.match(line):
            self.n_atoms = int(match[1])
            self._close(at_last_step=True)
        elif match := _ATOMS.match(line):
            self.n_atoms = int(match[1]) + (self.n_atoms or 0) * (line[0] == "C")
        elif words[0] in _COMMANDS or words[0] in _RUNS:
            command = tuple(words_of(line))
            # in a message the name of a command is followed by a colon
            if "$" not in "".join(command) and not "".join(command[1:2]).endswith(":"):
                self.commands.append(command)
                self._set_output(command, line)
        elif models := read_digests(line.strip()):
            self.commands += [(MODEL, *model) for model in models.items()]
        elif line.startswith(_SETUP):
            self._close()
        elif not len(self.rows) and (header := self.headings.columns_in(line))[0]:
            self._open(*header, place)

    def _set_output(self, command: Words, line: str) -> None:
        """Follow the commands that say where, when and under which names rows are printed."""
        match command:
            case ["thermo", interval, *_]:
                self.interval = int(interval) if interval.isdecimal() else None
            case ["log", file, *_]:
                self.next_file = Path(file).name
            case ["thermo_style" | "thermo_modify" | "clear", *_]:
                self.headings = self.headings.after(line)

    def _is_row(self, place: int, line: str) -> bool:
        """Keep a line and return True if it is a row of a table, or part of one."""
        if match := _MULTI.match(line):
            self._end_record()
            self.record, self.record_line = ["Step", "=", match[1], "CPU", "=", match[2]], place
            return True
        if self.record:
            words = self.headings.with_whole_names(line).split()
            is_part = 3 * words[1::3].count("=") == len(words)
            self.record += words if is_part else ()
            return is_part
        return self.table is not None and self._keep(_YAML_ROW.sub(r"\1", line), place)

    def _keep(self, row: str, place: int) -> bool:
        """Keep a text and return True if it is a row of numbers."""
        if self.rows.add_row(row.replace(",", " ")):
            self.commands = []  # apparent commands between rows were text of a `fix print`
            return True
        if _PART_OF_ROW.match(row):
            self.others.extend((len(self.rows), place))
        return False

    def _end_record(self) -> None:
        """Keep the collected lines of `thermo_modify line multi` as one row."""
        record, self.record = self.record, []
        if not record:
            return
        names, shown = self.headings.names_of(record[6::3])
        if self.table is None:
            self._open(("Step", "CPU", *names), ("Step", "CPU", *shown), self.record_line)
        self._keep(" ".join(record[2::3]), self.record_line)

    def _open(self, names: Words, shown: Words, place: int) -> None:
        """Begin a table with the header at a line."""
        run = next((words[0] for words in reversed(self.commands) if words[0] in _RUNS), "")
        aliases = {new: name for name, new in zip(names, shown, strict=True) if new not in names}
        self.table = ThermoTable(
            self.path, place, run, tuple(self.commands), names, np.empty(0), aliases=aliases
        )
        self.rows, self.others = NumberRows(self.path, "", len(names)), array("q")
        self.interval_now = self.interval

    def _close(self, *, at_last_step: bool = False) -> None:
        """End the table that is being read; LAMMPS prints a row at the last step of a run."""
        self._end_record()
        table, rows, self.table, self.rows = self.table, self.rows, None, NumberRows("", "")
        alarms, self.alarms = self.alarms, []
        if table is not None and len(rows):
            values = rows.finish()
            steps = values[:, table.names.index("Step")]
            chosen = _rows_of_thermo(steps, self.interval_now, at_last_step)
            self._refuse_damaged(table, steps, chosen, at_last_step)
            if alarms:
                departures = _departures.of_lammps_run(alarms, int(steps[chosen][-1]))
                table = replace(table, departures=departures)
            self.tables.append(replace(table, values=taken(values, chosen), n_atoms=self.n_atoms))
        elif table is not None and at_last_step and table.command == "run":
            raise QuorumError(
                f"{self.path}, line {table.line}: expected rows of {len(table.names)} numbers "
                "below this header, got none; delete the words that thermo_modify format has put "
                "into them"
            )

    def _refuse_damaged(
        self, table: ThermoTable, steps: Array, chosen: NDArray[np.bool_], at_last_step: bool
    ) -> None:
        """Raise `QuorumError` for a line with numbers in the place of a missing row.

        Other such lines are from `fix print`. Those after the last row of a killed run are left out
        with a warning.
        """
        n_before, lines = np.array(self.others).reshape(-1, 2).T
        stride = self.interval_now or most_common_stride(steps[chosen].astype(np.int64))
        missing = np.diff(steps[chosen]) > stride
        missing &= missing.mean() <= 0.5 if len(missing) else True  # otherwise the stride varies
        place = np.searchsorted(np.flatnonzero(chosen), n_before)
        damaged = np.concatenate([[True], missing, [at_last_step]])[place]
        if damaged.any():
            raise QuorumError(
                f"{self.path}, line {lines[damaged][0]}: a row is damaged, expected "
                f"{len(table.names)} numbers as in the header at line {table.line}; delete this "
                "line, or repair it"
            )
        if n_left_out := int((place == chosen.sum()).sum()):
            warn(f"{self.path}: left out: {n_left_out} line(s) at its end, which are incomplete")


def _rows_of_thermo(steps: Array, interval: int | None, at_last_step: bool) -> NDArray[np.bool_]:
    """Rows that LAMMPS printed as thermo output, among lines with as many numbers.

    `fix print` may write others between them. Thermo output is at the first step, at multiples of
    the interval and, at the end of a run, at its last step. At the same step, `fix print`
    writes first.
    """
    rising = bool((np.diff(steps) > 0).all())
    if interval is None:
        if rising:
            return np.ones(len(steps), dtype=bool)
        interval = most_common_stride(steps[1:][np.diff(steps) == 0].astype(np.int64))
    regular = steps % interval == 0 if interval else np.zeros(len(steps), dtype=bool)
    regular[0], regular[-1] = True, regular[-1] or at_last_step
    if rising and regular.all():
        return regular
    last_place = {step: place for place, step in enumerate(steps.tolist())}
    rows, current = [0], steps[0]
    for place in (np.flatnonzero(regular[1:]) + 1).tolist():
        step, following = steps[place], (current // interval + 1) * interval if interval else np.inf
        if step == current and len(rows) > 1:
            rows[-1] = place
        elif step == following or (step > current and last_place.get(following, -1) < place):
            rows.append(place)
            current = step
    return np.isin(np.arange(len(steps)), rows)


# --- Tables with their scripts --------------------------------------------------------------------


def with_scripts(logs: Sequence[list[ThermoTable]]) -> list[ThermoTable]:
    """Tables of several logs, sorted by their first steps, with their settings."""
    tables: list[ThermoTable] = []
    state = Script()
    for log in sorted(logs, key=lambda log: int(log[0].steps[0])):
        state = another_process(state)
        for table in log:
            for words in table.commands:
                state = after(state, words, seen_table=table is not log[0])
            columns = {n: table.column(n) for n in table.names if n[:2] == "v_" and n[-1] != "]"}
            variables = state.variables | {
                n: f"changes from {x.min():g} to {x.max():g}" if np.ptp(x) else float(f"{x[0]:.5g}")
                for n, x in columns.items()
            }
            formulas = {name: str(state.variables.get(name, "")) for name in columns}
            script = replace(state, variables=variables, formulas=formulas)
            tables.append(replace(table, number=len(tables) + 1, script=script))
    return tables


# --- Logs of `temper` -----------------------------------------------------------------------------
# Every replica writes its own log, which states only its first temperature. The main log has the
# temperature of each replica after every exchange ("Step T0 T1 …"). A `run` after `temper`
# continues at the last temperature.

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
