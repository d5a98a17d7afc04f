"""A phases.toml that another command writes, and runs in a process of its own."""

import os
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from ...base.crashes import repeat_after_crashes
from ...base.progress_log import logger, rewording
from ...base.run_file import InputFile, format_run_file
from ...lammps.process import start, watch
from ..system.input import PhaseTable, Ranks
from .ranks import choose_ranks

_ALONE = "quorum_md.learning.surrogate.alone"  # runs a phases.toml without showing its results
OUTPUT = "output.txt"  # of that process


def text_of(
    comment: str,
    tables: Mapping[str, Any],
    phases: Mapping[str, PhaseTable],
    source: InputFile[Any],
    folder: Path,
) -> str:
    """A phases.toml for a folder. The files of its phases are named as in the file `source`."""
    placed = {}
    for name, phase in phases.items():
        paths: dict[str, Any] = {
            key: os.path.relpath(source.place(given).resolve(), folder.resolve())
            for key in ("file", "molecule")
            if (given := getattr(phase, key))
        }
        placed[name] = replace(phase, **paths)
    return format_run_file(comment, {**tables, "phases": placed})


def run_as_child(
    path: Path,
    ranks: Ranks | None,
    output: Path | None = None,
    only_searches: bool = False,
) -> int:
    """Run a phases.toml, and return the exit code.

    Its progress is logged, and also goes to the file `output`, by default `OUTPUT` beside it.
    """
    output = (output or path.with_name(OUTPUT)).resolve()
    n_told = 0

    def relay() -> int:
        nonlocal n_told
        lines = output.read_text(errors="replace").split("\n")[:-1]
        for line in lines[n_told:]:
            logger.info(f"    {line}")
        n_told = len(lines)
        return 0

    words = [sys.executable, "-m", _ALONE, path.name, *(["search"] if only_searches else [])]
    with rewording(lambda line: f"    {line}"):
        n_ranks = choose_ranks(str(path), ranks)

    def run(variables: dict[str, str]) -> int:
        nonlocal n_told
        n_told = 0
        process = start(words, path.parent, str(output), n_ranks, variables)
        code = watch(process, None, "free energies", "s", relay, is_hidden=True)
        return code or relay()

    return repeat_after_crashes(run)
