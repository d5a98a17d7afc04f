"""Find the stages of a LAMMPS log, and the dump files that have their frames."""

import os
from collections.abc import Sequence
from itertools import pairwise

from .._stages import Stage
from .log import ThermoTable
from .script import _ON, Words


class _Dumps:
    """Follows the commands of a log that open, close and rename dump files."""

    def __init__(self) -> None:
        self.runs_in: dict[str, set[int]] = {}  # numbers of the runs in each file
        self.dumped: set[int] = set()  # numbers of the runs that wrote to any file
        self._files: dict[str, str] = {}  # by the ID of the dump
        self._replacing: set[str] = set()  # IDs of dumps that empty their file in the next run
        self._folder = ""

    def follow(self, words: Words) -> None:
        """Take one command into account."""
        match words:
            case ["LAMMPS"]:
                self._files = {}
                self._folder = ""
            case ["clear"]:
                self._files = {}
            case ["dump", name, _, _, _, file, *_]:
                self._files[name] = self._path(file)
                self._replacing.add(name)
            case ["dump_modify", name, *args] if dict(pairwise(args)).get("append") in _ON:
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
        """Add a run to all open files."""
        for name, file in self._files.items():
            if name in self._replacing or "*" in file:
                self.runs_in.pop(file, None)
            self.runs_in.setdefault(file, set()).add(number)
            self.dumped.add(number)
        self._replacing = set()

    def _path(self, name: str) -> str:
        return os.path.normpath(os.path.join(self._folder, name))


def find_stages(tables: Sequence[ThermoTable], averaged: ThermoTable) -> tuple[Stage, ...]:
    """The stages of all tables of a log; none unless another stage has the averaged steps."""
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
        own = numbers & {*averaged._numbers}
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
