"""The run files that stand for the arguments of a Python function."""

import os
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ..errors import QuorumError
from .files import CONTINUE, write_atomically, writing
from .outputs import OutputFile
from .run_file import format_run_file

Tables = dict[str, dict[str, Any]]  # of a run file, by title
_PATH_KEYS = ("file", "files", "molecule", "model", "script", "results")


class _GeneratedRunFile(OutputFile):
    """A run file that no user has written."""

    holds = "a run file that a function of quorum_md wrote"
    pattern = rb"# Written by quorum_md\.\w+, which replaces it with each call\."


def merge_tables(given: Tables, settings: Any) -> Tables:
    """Return the tables of the arguments that are not None, with further `settings`."""
    if not isinstance(settings, Mapping) or not all(
        isinstance(x, Mapping) for x in settings.values()
    ):
        raise QuorumError(
            f"settings: got {settings!r:.60}, expected keys by their table; write it like "
            '{"run": {"atoms": 500}}'
        )
    tables: Tables = {}
    for title, table in (*given.items(), *settings.items()):
        for key, value in ((key, x) for key, x in table.items() if x is not None):
            if key in tables.setdefault(title, {}):
                raise QuorumError(f"settings: [{title}] {key} is an argument too; give it once")
            tables[title][key] = _make_absolute(key, value)
    return tables


def _make_absolute(key: str, value: Any) -> Any:
    """Return a value whose files are found from any folder."""
    if isinstance(value, Mapping):
        return {name: _make_absolute(name, x) for name, x in value.items()}
    if key in _PATH_KEYS and isinstance(value, list | tuple):
        return [_make_absolute(key, x) for x in value]
    is_file = key in _PATH_KEYS and isinstance(value, str | os.PathLike) and os.path.isfile(value)
    return os.path.abspath(value) if is_file else value


def write_run_file(path: Path, function: str, tables: Tables, files: Mapping[str, bytes]) -> None:
    """Write the run file of a function, and the `files` that it names. A user's own is kept."""
    heading = f"Written by quorum_md.{function}, which replaces it with each call."
    _GeneratedRunFile(path).write(format_run_file(heading, tables))
    for name, content in files.items():
        place = path.parent / name
        with writing(place, CONTINUE):
            place.parent.mkdir(exist_ok=True)
        write_atomically(place, content)
