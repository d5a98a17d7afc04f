"""Find the stages of a LAMMPS log, and the dump files that have their frames."""

import os
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

from ..steps import DumpSteps, Stage
from .log import ThermoTable, step_count
from .script import ON, Words


@dataclass
class _Schedule:
    """The steps at which a dump writes, and whether it leaves earlier frames."""

    interval: int  # 1 if it may write at any step
    keeps_earlier: bool
    delay: int = 0
    writes_first: bool = False

    def modify(self, args: Sequence[str]) -> None:
        """Update the schedule from `args`, the words of a `dump_modify` after the dump's ID."""
        for keyword, value in pairwise(args):
            if keyword == "every":
                self.interval = step_count(value) or 1
            elif keyword == "every/time":
                self.interval = 1
            elif keyword == "delay":
                self.delay = step_count(value) or 0
            elif keyword == "first":
                self.writes_first = value in ON
            elif keyword == "append":
                self.keeps_earlier |= value in ON

    def list_steps(self, first: int, last: int) -> list[range]:
        """Return the ranges of steps at which the dump writes in a run from `first` to `last`."""
        start = max(first, self.delay)
        regular = range(start + -start % self.interval, last + 1, self.interval)
        return [range(first, first + 1), regular] if self.writes_first else [regular]


class _Dumps:
    """Follows the commands of a log that open, close and rename dump files."""

    def __init__(self) -> None:
        """Start with no open dumps and no known files."""
        self.runs_in: dict[str, set[int]] = {}  # numbers of the runs in each file
        self.dumped: set[int] = set()  # numbers of the runs that wrote to any file
        self._files: dict[str, str] = {}  # by the ID of the dump
        self._schedules: dict[str, _Schedule] = {}  # by the ID of the dump
        self._replacing: set[str] = set()  # IDs of dumps that empty their file in the next run
        self._folder = ""

    def follow(self, words: Words) -> None:
        """Update the open dumps and the file names after the echoed command `words`.

        The shell commands cd, mv and cp are followed too. Commands that affect no dump are ignored.
        """
        match words:
            case ["LAMMPS"]:
                self._files = {}
                self._folder = ""
            case ["clear"]:
                self._files = {}
            case ["dump", name, _, _, interval, file, *_]:
                self._schedules[name] = _Schedule(step_count(interval) or 1, "*" in file)
                self._files[name] = self._path(file)
                self._replacing.add(name)
            case ["dump_modify", name, *args] if name in self._files:
                self._schedules[name].modify(args)
                if self._schedules[name].keeps_earlier:
                    self._replacing.discard(name)
            case ["undump", name]:
                self._files.pop(name, None)
            case ["shell", "cd", folder]:
                self._folder = self._path(folder)
            case ["shell", "mv" | "cp" as action, old, new] if self._path(old) in self.runs_in:
                runs = self.runs_in.pop(self._path(old))
                # the target is a file or a folder
                targets = [new, os.path.join(new, os.path.basename(old))]
                for file in [*targets, old] if action == "cp" else targets:
                    self.runs_in[self._path(file)] = {*runs}

    def add_run(self, number: int) -> None:
        """Record that the run with this number, from 1, wrote frames to all open dump files.

        A file that this run overwrites, or that stands for one file per step, loses its earlier
        runs.
        """
        for name, file in self._files.items():
            if name in self._replacing or "*" in file:
                self.runs_in.pop(file, None)
            self.runs_in.setdefault(file, set()).add(number)
            self.dumped.add(number)
        self._replacing = set()

    def list_open(self) -> list[tuple[str, _Schedule]]:
        """Return the file and the schedule of each open dump."""
        return [(file, self._schedules[name]) for name, file in self._files.items()]

    def _path(self, name: str) -> str:
        """Return the path of `name` from the folder in which LAMMPS began, after any `shell cd`."""
        return os.path.normpath(os.path.join(self._folder, name))


def find_dump_steps(tables: Sequence[ThermoTable], averaged: ThermoTable) -> DumpSteps:
    """Find the steps that the averaged runs wrote to dumps that may also have earlier frames.

    These are dumps with `append yes`, or with a file for each step.

    Args:
        tables: all thermo tables of the logs, in order.
        averaged: the joined table from `select`.
    """
    dumps = _Dumps()
    written: dict[str, list[range]] = {}
    keeping = set()
    for table in tables:
        for words in table.commands:
            dumps.follow(words)
        for file, schedule in dumps.list_open():
            spans = written.setdefault(file, [])
            if table.number in averaged.numbers:
                spans += schedule.list_steps(int(table.steps[0]), int(table.steps[-1]))
            if schedule.keeps_earlier:
                keeping.add(file)
    return DumpSteps({file: spans for file, spans in written.items() if file in keeping})


def _follow_all(tables: Sequence[ThermoTable]) -> _Dumps:
    """Replay the commands before all thermo tables, to learn which runs each dump file has."""
    dumps = _Dumps()
    for table in tables:
        for words in table.commands:
            dumps.follow(words)
        dumps.add_run(table.number)
    return dumps


def list_dump_files(tables: Sequence[ThermoTable]) -> list[str]:
    """Return the names of the dump files that have frames of the runs in `tables`."""
    return [*_follow_all(tables).runs_in]


def find_dump_paths(tables: Sequence[ThermoTable], averaged: ThermoTable) -> tuple[str, ...]:
    """Return the paths of the dumps with frames of the last averaged run.

    Args:
        tables: all thermo tables, in order. Dumps are taken to lie beside the log of the last.
        averaged: the joined table from `select`.
    """
    folder = os.path.dirname(tables[-1].path) if tables else ""
    files = _follow_all(tables).runs_in.items()
    return tuple(os.path.join(folder, file) for file, runs in files if averaged.number in runs)


def find_stages(tables: Sequence[ThermoTable], averaged: ThermoTable) -> tuple[Stage, ...]:
    """Split the runs of a log into stages; a new stage begins where the step number goes back.

    Args:
        tables: all thermo tables of the logs, in order.
        averaged: the joined table from `select`.

    Returns:
        All stages if another stage can be confused with the averaged steps, or else none.
    """
    dumps = _Dumps()
    groups: list[list[ThermoTable]] = []
    for table in tables:
        for words in table.commands:
            dumps.follow(words)
        dumps.add_run(table.number)
        if table.unread:
            continue
        if not groups or table.steps[0] < groups[-1][-1].steps[-1]:
            groups.append([])
        groups[-1].append(table)
    stages = []
    for group in groups:
        numbers = {table.number for table in group}
        own = numbers & {*averaged.numbers}
        stage = Stage(
            last_run=max(own or numbers),
            first_step=int(group[0].steps[0]),
            last_step=int(group[-1].steps[-1]),
            is_averaged=bool(own),
            has_dump=bool(numbers & dumps.dumped),
            files=tuple(file for file, runs in dumps.runs_in.items() if runs & numbers),
        )
        stages.append(stage)
    # readers drop all frames whose steps are above those of a later stage
    is_repeated = any(
        stage.first_step < averaged.steps[-1]
        and (stage.last_step > averaged.steps[0] or stage.last_run > averaged.number)
        for stage in stages
        if not stage.is_averaged
    )
    return tuple(stages) if is_repeated else ()
