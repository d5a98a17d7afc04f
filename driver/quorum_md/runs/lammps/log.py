"""Parse LAMMPS logs with thermo output of any style.

A command with variables is echoed twice; it is kept with their values filled in.
"""

from __future__ import annotations

import re
from array import array
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import pairwise, takewhile
from pathlib import Path

import numpy as np
from numpy.typing import NDArray

from ...base.arrays import Array, Integers
from ...base.files import read_digests
from ...base.lammps_words import words_of
from ...base.tables import NumberRows, PathLike, taken, text_blocks, text_lines, whole_numbers
from ...errors import QuorumError, warn
from .. import departures, displacements
from ..departures import Departure
from ..displacements import Displacements
from ..members import STATEMENT
from ..run import most_common_stride
from .fixes import read_plumed_fixes
from .groups import SIZE, SIZE_LINE
from .headings import Headings
from .releases import read_release_or_ranks
from .script import (
    AFTER_MOVES,
    CELL,
    CHARGES,
    FORCE_FIELD,
    MODEL,
    ON,
    SCALED,
    SYSTEM,
    Script,
    Words,
    after,
    another_process,
)

# --------------------------------------------------------------------------------------------------
# Count the steps of a thermo table that has no column Step.

_CLOCKS = ("Time", "Elapsed", "Elaplong")  # columns that grow in proportion to the step


def counted_steps(
    names: Words, values: Array, first: int | None, interval: int | None, n_steps: int | None
) -> Array | None:
    """Infer the step of each row from the commands, for a table without the column Step.

    LAMMPS prints the first step, the multiples of the interval, and the last step. The number of
    rows must fit the length of the run, and a column of time must fit the steps. At least one of
    these two checks must be possible.

    Args:
        names, values: column names and rows of the table, shape (n_rows, n_columns).
        first: step at which the run began; None if unknown.
        interval: steps between rows, from the command `thermo`.
        n_steps: length of the run; None if it was killed.

    Returns:
        The steps, shape (n_rows,), or None unless the table confirms them.
    """
    clocks = [values[:, names.index(name)] for name in _CLOCKS if name in names]
    if first is None or (n_steps is None and not (clocks and interval)):
        return None
    steps = np.array([first])
    if interval:
        steps = np.append(steps, (first // interval + np.arange(1, len(values) + 1)) * interval)
    if n_steps is None:
        steps = steps[: len(values)]
    else:
        steps = np.append(steps[steps < first + n_steps], first + n_steps)
    if len(steps) != len(values):
        return None
    for clock in clocks[:1] if len(steps) > 2 else ():
        places = np.interp(clock, clock[[0, -1]], steps[[0, -1]])
        if not np.abs(places - steps).max() < 0.5 * (interval or 1):
            return None
    return steps.astype(float)


# --------------------------------------------------------------------------------------------------
# Parse LAMMPS logs with thermo output of any style.

# commands whose echo is kept
_COMMANDS = frozenset(
    "units clear read_restart write_restart displace_atoms velocity group pair_style pair_coeff "
    "fix unfix fix_modify compute uncompute thermo thermo_style thermo_modify variable timestep "
    "reset_timestep log boundary dump dump_modify undump shell compute_modify region "
    "newton".split()
).union(SYSTEM, FORCE_FIELD)
# commands that write a table
RUNS = set("run minimize rerun temper temper/npt temper/grem neb neb/spin prd tad hyper".split())
# remains of a damaged row: a number at its start, two at its end, or the zeros of a full disk
_PART_OF_ROW = re.compile(r"[-+.\s]*\d\S*(?<!%)(\s|$)|.*\s[-+.]*\d\S*\s+[-+.]*\d\S*\s*$|\s*\x00")
# thermo_modify line multi: "------------ Step  10 ----- CPU = 0.1 (sec) ------", "Name = number …"
_MULTI = re.compile(r"-+ Step\s+(\d+) -+ CPU =\s*(\S+) \(sec\)")
_YAML_ROW = re.compile(r"\s*- \[(.*)\]\s*$")  # thermo_modify line yaml: "  - [10, 300.1, …, ]"
_LOOP = re.compile(r"Loop time of .* (\d{1,15}) steps with (\d+) atoms")
_ATOMS = re.compile(r"(?:(?:\s+|Created )(?=\d+ atoms$)|Deleted \d+ atoms, new total = )(\d+)")
_BOX = re.compile(
    r"\s*(?:Created )?(?:orthogonal|triclinic) box = \((.*)\) to \((.*?)\)"
    r"(?: with tilt \((.*)\))?\s*$"
)
_MOVE_OF_SWAPS = tuple(f"  fix quorum/swap: {x}" for x in ("learn", "plain swaps"))
_FIRST_CHECKPOINT = re.compile(r"checkpoints/0+/")  # of `quorum remd`
_SETUP = "Per MPI rank memory", "Memory usage per processor"  # stands before the header
_INTEGRATED_TWICE = "WARNING: One or more atoms are time integrated more than once"
# the start of LAMMPS may follow the unfinished row of a killed run
_START = re.compile(r"[-+.\de\s]*LAMMPS \(")


@dataclass(frozen=True, eq=False)
class ThermoTable:
    """Thermo output of one `run`, `minimize`, …, or rows selected from several."""

    path: str
    line: int  # line of the header
    command: str  # command that wrote it, "run", "minimize", …; "" if it is not echoed
    # commands since the last table; also ("LAMMPS",) for a start, (`MODEL`, digest, name), and
    # the entries of `read_release_or_ranks`
    commands: tuple[Words, ...]
    names: tuple[str, ...]  # names of the columns, as in the header
    values: Array  # (n, m)
    n_atoms: int | None = None
    number: int = 0  # position among the tables of all logs of a run, from 1
    script: Script = Script()  # settings, from `with_scripts`
    aliases: dict[str, str] = field(default_factory=dict)  # names by `thermo_modify colname`
    returns: tuple[int, ...] = ()  # steps at which it resumes after a run with other settings
    departures: tuple[Departure, ...] = ()  # stretches of steps in which the model extrapolated
    displacements: tuple[Displacements, ...] = ()  # that pair_style quorum has recorded
    learned_at: int = 0  # step of the first row after fix quorum/swap has learned its chains
    unread: str = ""  # the reason why it has no rows, with advice
    damage: str = ""  # a sentence on a damaged row, which refuses the table if it is used
    numbers: tuple[int, ...] = ()  # of the tables whose rows were joined in it
    is_integrated_twice: bool = False  # by a warning of LAMMPS
    is_cut_off: bool = False  # the log ends within it, as LAMMPS still runs or was stopped

    def column(self, name: str) -> Array:
        """Return the values of the first column with this name, shape (n_rows,)."""
        return self.values[:, self.names.index(name)]

    @cached_property
    def steps(self) -> Integers:
        """The step of each row, shape (n_rows,)."""
        return whole_numbers(f"{self.path}, line {self.line}", "Step", self.column("Step"))

    @property
    def where(self) -> str:
        """The run's number, file and line, for messages."""
        return f"run {self.number} ({self.path}, line {self.line})"

    @property
    def how_to_proceed(self) -> str:
        """The first advice if the run cannot be averaged; "" unless the log ends within it."""
        return "the log ends within this run, so let LAMMPS go on, or " if self.is_cut_off else ""

    def joined(self, tables: Sequence[ThermoTable], rows: list[NDArray[np.bool_]]) -> ThermoTable:
        """Return a copy of this table with rows from several tables, in their common columns.

        `rows` has a mask of the rows to keep for each of the `tables`.
        """
        if len(tables) == 1:
            return replace(self, values=taken(tables[0].values, rows[0]))
        names = [n for n in dict.fromkeys(self.names) if all(n in table.names for table in tables)]
        parts = [
            np.column_stack([table.column(name)[chosen] for name in names])
            for table, chosen in zip(tables, rows, strict=True)
        ]
        return replace(self, names=tuple(names), values=np.concatenate(parts))


def read_log(path: PathLike) -> list[ThermoTable]:
    """Read the thermo tables of one log; raise `QuorumError` if it is not text or has no rows.

    Runs whose rows cannot be read are left out with a warning. `with_scripts` adds the settings.
    """
    reader = _Reader()
    reader.read(path)
    tables, commands = list[ThermoTable](), tuple[Words, ...]()
    for table in _require_tables(reader):
        commands += table.commands
        if table.unread:
            warn(f"left out: the run at {table.path}, line {table.line}, {table.unread}")
        else:
            tables.append(replace(table, commands=commands))
            commands = ()
    return tables


def read_logs(paths: Sequence[PathLike], notes: list[str]) -> list[list[ThermoTable]]:
    """Read the thermo tables of several logs, and append remarks to `notes`.

    After the command `log FILE`, LAMMPS continues in a file that lacks the settings. Such files are
    read as one log. If the earlier file is not given, but lies in the same folder, its settings are
    used and its rows are not.

    Returns:
        A list of tables for each log. A run whose rows cannot be read has an empty table, see
            `ThermoTable.unread`.
    """
    readers, unread = list[_Reader](), [*paths]
    while unread:
        before = {reader.next_file: reader for reader in readers}
        path = next((p for p in unread if Path(p).name in before or _is_start(p)), unread[0])
        unread.remove(path)
        reader = None if _is_start(path) else before.get(Path(path).name)
        if reader is None:
            reader = _create_reader(path, notes)
            readers.append(reader)
        reader.read(path)
    return [_require_tables(reader) for reader in readers]


def _count_starts(path: PathLike) -> int:
    """Count the starts from checkpoint 0 in a `quorum remd` state's log, failed ones included."""
    restarts = (x for x in text_lines(path, "LAMMPS") if x.startswith('read_restart "'))
    return sum(1 for _ in takewhile(_FIRST_CHECKPOINT.search, restarts))


def read_script_of_state(path: PathLike) -> Script:
    """Read the settings of a state of `quorum remd` from the last start in its LAMMPS log."""
    script, n_starts_left = Script(), _count_starts(path)
    for line in text_lines(path, "LAMMPS"):
        words = tuple(words_of(line)) or ("",)
        if words == ("run", "0", "post", "no") and script.continues and n_starts_left <= 0:
            break
        if words[0] == "read_restart":  # an earlier start may have failed
            script = replace(script, fixes={})
            n_starts_left -= bool(_FIRST_CHECKPOINT.search(line))
        if words[1:2] == ("style:",):  # the report on a fix in a restart file is no command
            continue
        if entries := read_release_or_ranks(line):
            script = after(script, entries[0], seen_table=False)
        elif match := SIZE_LINE.match(line):
            script = after(script, (SIZE, *match.groups()), seen_table=False)
        elif script.continues and (match := _ATOMS.match(line)):
            script = replace(script, groups=script.groups.with_size("all", int(match[1])))
        elif match := _BOX.match(line):
            script = after(script, (CELL, *match.groups("0 0 0")), seen_table=False)
        elif words[0] in _COMMANDS and "$" not in "".join(words):
            script = after(script, words, seen_table=False)
    return script


def _require_tables(reader: _Reader) -> list[ThermoTable]:
    """Return the tables that a reader has collected; raise `QuorumError` if none has rows."""
    if all(table.unread for table in reader.tables):
        if reader.error:
            raise QuorumError(
                f"{reader.path}: has no rows, but `{reader.error}`; correct the script"
            )
        raise QuorumError(
            f"{reader.path}: no thermo table with a column Step, or no rows in it yet; add step "
            "to thermo_style custom, or give another log"
        )
    return reader.tables


def _is_start(path: PathLike) -> bool:
    """Return whether a log begins with the banner "LAMMPS (…)", and so continues no other file."""
    return next(text_lines(path, "LAMMPS"), "").startswith("LAMMPS (")


def _create_reader(path: PathLike, notes: list[str], later: tuple[Path, ...] = ()) -> _Reader:
    """Create a reader for `path`, with the settings of the log that `path` continues.

    The earlier log is sought in the same folder. `later` lists the logs that continue `path`, which
    the search skips.
    """
    reader, file = _Reader(), Path(path)
    for other in () if _is_start(path) else sorted(file.parent.glob("*log*")):
        if (
            other not in (file, *later)
            and other.is_file()
            and _read_next_file_name(other) == file.name
        ):
            reader = _create_reader(other, notes, (file, *later))
            reader.read(other)
            if reader.forget_rows():
                notes.append(f"{path} continues the script of {other}, whose settings are used")
            break
    return reader


def _read_next_file_name(path: Path) -> str:
    """Return the file name in a command `log` in the last line of a log, or ""."""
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
        """Start with no tables, no commands and no knowledge of the current step."""
        self.path = ""
        self.tables: list[ThermoTable] = []
        self.commands: list[Words] = []  # commands since the last row
        self.next_file = ""  # file named by the last command `log`
        self.n_atoms: int | None = None
        self.headings = Headings()
        self.interval: int | None = None  # steps between rows, by the command `thermo`
        self.interval_now: int | None = None  # the same for the current table
        self.step: int | None = None  # step at which the next run begins, if it is known
        self.first_step: int | None = None  # the same for the current table
        self.setup_line = 0  # line at which a run without a known header has begun
        self.has_numbers = False  # rows of numbers have followed that line
        self.record: list[str] = []  # words of a row that spans several lines, "Temp = 300.1"
        self.record_line = 0  # first line of that row
        self.table: ThermoTable | None = None  # the current table
        self.rows = NumberRows("", "")
        # for each line that may be a damaged row: the number of rows before it, and its line number
        self.others = array("q")
        self.alarms: list[str] = []  # extrapolation warnings during the current table
        self.is_learning = False  # the last report of fix quorum/swap was that it learns chains
        self.n_learning_rows = 0  # rows of the current table written while that fix learned
        self.error = ""  # the line with which LAMMPS has given up
        self.is_integrated_twice = False  # LAMMPS has warned of this in its last set-up

    def read(self, path: PathLike) -> None:
        """Add the tables of a log file to `tables`; it may continue the previous file's script."""
        self.path, self.next_file = str(path), ""
        for first, text in text_blocks(path, "LAMMPS"):
            if self.table is not None and self.rows.add_lines(text):
                self.commands = []
                continue
            for place, line in enumerate(text[:-1].split("\n"), first):
                if words := line.split():
                    self._take(place, line, words)
        n_ended = len(self.tables)
        self._close()
        self.tables[n_ended:] = [replace(x, is_cut_off=True) for x in self.tables[n_ended:]]

    def forget_rows(self) -> bool:
        """Drop the tables but keep their commands; return whether `units` is among these."""
        self.commands = [words for table in self.tables for words in table.commands] + self.commands
        self.tables = []
        return any(words[0] == "units" for words in self.commands)

    def _take(self, place: int, line: str, words: list[str]) -> None:
        """Record line number `place`, split into `words`, as a row, header, command or message."""
        if words[0] in ("ERROR:", "ERROR"):
            self.error = line.strip()
        if "LAMMPS (" in line and _START.match(line):
            self._close()
            self._clear()
            self.commands += [("LAMMPS",), *read_release_or_ranks(line)]
        elif AFTER_MOVES in line:
            self.commands.append((AFTER_MOVES,))
        elif CHARGES in line:
            self.commands.append((CHARGES,))
        elif line.lstrip().startswith(STATEMENT):
            self.commands.append((STATEMENT, line.partition(STATEMENT)[2].strip()))
        elif SCALED in line:
            self.commands.append((SCALED, line.split()[-1]))
        elif line.startswith(_INTEGRATED_TWICE):
            self.is_integrated_twice = True
        elif departures.MARK in line:
            self.alarms.append(line)
        elif line.startswith(displacements.MARK) and self.tables:
            recorded = (*self.tables[-1].displacements, *displacements.parse_line(line))
            self.tables[-1] = replace(self.tables[-1], displacements=recorded)
        elif line.startswith(_MOVE_OF_SWAPS):
            self.is_learning = "learning chains" in line
            self.n_learning_rows = len(self.rows) if self.n_learning_rows or self.is_learning else 0
            self.n_learning_rows += self.is_learning
        elif self._is_row(place, line):
            return
        elif match := _LOOP.match(line):
            self.n_atoms, self.setup_line = int(match[2]), self.setup_line or place
            if self.table is not None:  # a log that `log` has begun names its ranks only here
                commands = (*read_release_or_ranks(line), *self.table.commands)
                self.table = replace(self.table, commands=commands)
            self._close(n_steps=int(match[1]))
        elif "processor grid" in line:
            self.commands += read_release_or_ranks(line)
        elif match := _BOX.match(line):
            self.commands.append((CELL, *match.groups("0 0 0")))
        elif match := _ATOMS.match(line):
            self.n_atoms = int(match[1]) + (self.n_atoms or 0) * (line[0] == "C")
        elif match := SIZE_LINE.match(line):
            self.commands.append((SIZE, *match.groups()))
        elif words[0] in _COMMANDS or words[0] in RUNS:
            command = tuple(words_of(line))
            # in a message the name of a command is followed by a colon
            if "$" not in "".join(command) and not "".join(command[1:2]).endswith(":"):
                self.commands.append(command)
                self._set_output(command, line)
                if words[0] in RUNS and dict(pairwise(command)).get("pre", "yes") in ON:
                    self.is_integrated_twice = False  # the set-up of this run would warn again
        elif models := read_digests(line.strip()):
            self.commands += [(MODEL, *model) for model in models.items()]
        elif line.startswith(_SETUP):
            self._close()
            self.setup_line = place
        elif not len(self.rows) and (header := self.headings.columns_in(line))[0]:
            self.open(*header, place)
        elif self.setup_line and _PART_OF_ROW.match(line):
            self.has_numbers = True

    def _clear(self) -> None:
        """Reset the atom count, step and thermo settings to those with which LAMMPS starts."""
        self.n_atoms = None
        self.interval = None
        self.step = 0
        self.headings = Headings()
        self.is_learning = False

    def _set_output(self, command: Words, line: str) -> None:
        """Update the log file, step, thermo interval or headings after the `command` in `line`."""
        match command:
            case ["thermo", interval, *_]:
                self.interval = step_count(interval)
            case ["log", file, *_]:
                self.next_file = Path(file).name
            case ["clear"]:
                self._clear()
            case ["reset_timestep", step, *_]:
                self.step = step_count(step)
            case ["read_restart" | "read_dump" | "rerun", *_]:
                self.step = None
            case ["thermo_style" | "thermo_modify", *_]:
                self.headings = self.headings.after(line)

    def _is_row(self, place: int, line: str) -> bool:
        """Store line number `place` and return True if it is a thermo row or a part of one."""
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
        """Store `row` and return True if it is numbers; note its line `place` if it looks cut."""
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
            self.open(("Step", "CPU", *names), ("Step", "CPU", *shown), self.record_line)
        self._keep(" ".join(record[2::3]), self.record_line)

    def open(self, names: Words, shown: Words, place: int) -> None:
        """Begin a table at line `place`, with standard column `names` that print as `shown`."""
        aliases = {new: name for name, new in zip(names, shown, strict=True) if new not in names}
        self.table = ThermoTable(
            self.path,
            place,
            self._run(),
            (*self.commands,),
            names,
            np.empty(0),
            aliases=aliases,
            is_integrated_twice=self.is_integrated_twice,
        )
        self.rows, self.others = NumberRows(self.path, "", len(names)), array("q")
        self.interval_now, self.first_step = self.interval, self.step
        self.n_learning_rows = int(self.is_learning)

    def _run(self) -> str:
        """Return the name of the last command since the last row that writes a table, or ""."""
        return next((words[0] for words in reversed(self.commands) if words[0] in RUNS), "")

    def _close(self, n_steps: int | None = None) -> None:
        """Finish and store the current table; `n_steps` is the run's length, None if unfinished."""
        self._end_record()
        table, self.table = self.table, None
        rows, self.rows = self.rows, NumberRows("", "")
        alarms, self.alarms = self.alarms, []
        line, has_numbers = self.setup_line, self.has_numbers
        self.setup_line, self.has_numbers = 0, False
        if table is not None and len(rows):
            self._add(replace(table, values=rows.finish()), alarms, n_steps)
        elif table is not None and n_steps is not None and table.command == "run":
            raise QuorumError(
                f"{self.path}, line {table.line}: expected rows of {len(table.names)} numbers "
                "below this header, got none; delete the words that thermo_modify format has put "
                "into them"
            )
        elif n_steps or (self._run() and (n_steps == 0 or has_numbers)):
            unknown = ThermoTable(self.path, line, self._run(), (*self.commands,), (), np.empty(0))
            reason = "without a header that has Step or fits thermo_style"
            self._add_unread(unknown, reason, n_steps)
            self.commands = []

    def _add(self, table: ThermoTable, alarms: list[str], n_steps: int | None) -> None:
        """Store a table with its steps, true thermo rows and extrapolation warnings (`alarms`)."""
        if "Step" not in table.names:
            start, interval = self.first_step, self.interval_now
            counted = counted_steps(table.names, table.values, start, interval, n_steps)
            if counted is None:
                reason = "without a column Step, and its steps cannot be counted"
                self._add_unread(table, reason, n_steps)
                return
            values = np.column_stack([counted, table.values])
            table = replace(table, names=("Step", *table.names), values=values)
        steps, finished = table.column("Step"), n_steps is not None
        n_rows = len(steps) if self.is_learning else min(self.n_learning_rows, len(steps))
        if n_rows:
            table = replace(table, learned_at=int(np.nan_to_num(steps[n_rows - 1])) + 1)
        with np.errstate(invalid="ignore"):  # a line of `fix print` may begin with inf
            chosen = _find_thermo_rows(steps, self.interval_now, finished)
        table = replace(table, damage=self._find_damage(table, steps, chosen, finished))
        table = replace(table, values=taken(table.values, chosen), n_atoms=self.n_atoms)
        last = float(table.column("Step")[-1])
        self.step = int(last) if finished and last.is_integer() else None
        if alarms:
            table = replace(table, departures=departures.of_lammps_run(alarms, int(last)))
        self.tables.append(table)

    def _add_unread(self, table: ThermoTable, reason: str, n_steps: int | None) -> None:
        """Store an empty table for a run unreadable for `reason`, so that it keeps its number."""
        unread = f"{reason}: add step to thermo_style custom"
        table = replace(table, names=("Step",), values=np.empty((0, 1)), n_atoms=self.n_atoms)
        self.tables.append(replace(table, unread=unread))
        self.step = None if self.step is None or n_steps is None else self.step + n_steps

    def _find_damage(
        self, table: ThermoTable, steps: Array, chosen: NDArray[np.bool_], at_last_step: bool
    ) -> str:
        """Return an error message if a broken line stands in place of a thermo row, or else "".

        `chosen` masks the thermo rows among `steps`; `at_last_step` says that the run finished.
        Other lines with numbers are from `fix print`. Those after the last row of a killed run are
        left out with a warning.
        """
        n_before, lines = np.array(self.others).reshape(-1, 2).T
        stride = self.interval_now or most_common_stride(steps[chosen].astype(np.int64))
        missing = np.diff(steps[chosen]) > stride
        missing &= missing.mean() <= 0.5 if len(missing) else True  # otherwise the stride varies
        place = np.searchsorted(np.flatnonzero(chosen), n_before)
        damaged = np.concatenate([[True], missing, [at_last_step]])[place]
        if damaged.any():
            return (
                f"{self.path}, line {lines[damaged][0]}: a row is damaged, expected "
                f"{len(table.names)} numbers as in the header at line {table.line}; delete this "
                "line, or repair it"
            )
        if n_left_out := int((place == chosen.sum()).sum()):
            warn(f"{self.path}: left out: {n_left_out} line(s) at its end, which are incomplete")
        return ""


def step_count(word: str) -> int | None:
    """Parse a number of steps; None for a variable, or for more digits than a float keeps."""
    return int(word) if word.isdecimal() and len(word) <= 15 else None


def _find_thermo_rows(steps: Array, interval: int | None, at_last_step: bool) -> NDArray[np.bool_]:
    """Return a mask of the rows that are thermo output, among lines with as many numbers.

    `fix print` may write others between them. Thermo output is at the first step, at multiples of
    the interval and, at the end of a run, at its last step. At the same step, `fix print` writes
    first. `interval` is None if unknown; `at_last_step` says that the run finished.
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
        step = steps[place]
        following = (current // interval + 1) * interval if interval else np.inf
        if step == current and len(rows) > 1:
            rows[-1] = place
        elif step == following or (step > current and last_place.get(following, -1) < place):
            rows.append(place)
            current = step
    return np.isin(np.arange(len(steps)), rows)


# --- Tables with their scripts --------------------------------------------------------------------


def with_scripts(logs: Sequence[list[ThermoTable]]) -> list[ThermoTable]:
    """Number the tables of several logs, and attach to each the settings then in force.

    `logs` is as from `read_logs`. The result is one list, with the logs sorted by their first step.
    """
    tables: list[ThermoTable] = []
    state = Script()
    for log in sorted(logs, key=lambda log: next(int(x.steps[0]) for x in log if not x.unread)):
        state = another_process(state)
        for table in log:
            for words in table.commands:
                state = after(state, words, seen_table=table is not log[0])
            columns = {n: table.column(n) for n in table.names if n[:2] == "v_" and n[-1] != "]"}
            variables = dict(state.variables)
            for name, values in columns.items():
                if np.ptp(values):
                    variables[name] = f"changes from {values.min():g} to {values.max():g}"
                else:
                    variables[name] = float(f"{values[0]:.5g}")
            formulas = {name: str(state.variables.get(name, "")) for name in columns}
            groups = state.groups.with_size("all", table.n_atoms)
            script = replace(state, variables=variables, formulas=formulas, groups=groups)
            script = read_plumed_fixes(script, table.path)
            if not _agrees_with_timestep(table, script.timestep):
                script = replace(script, timestep=None)
            tables.append(replace(table, number=len(tables) + 1, script=script))
    return tables


def _agrees_with_timestep(table: ThermoTable, timestep: float | None) -> bool:
    """Return whether a time step is consistent with the column Time, if the run has that column."""
    if timestep is None or table.command != "run" or "Time" not in table.names:
        return True
    times, steps = table.column("Time").tolist(), table.steps
    expected = timestep * (steps[-1] - steps[0])
    return bool(abs(times[-1] - times[0] - expected) <= 0.01 * expected + 1e-4 * abs(times[-1]))
