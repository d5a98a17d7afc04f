"""``quorum combine``: a formula over the results of several runs."""

import argparse
import re
import textwrap
from pathlib import Path

import numpy as np

from ..analysis.combination import Combination, combinations, combined_report
from ..base.outputs import check_outputs
from ..base.values import path
from ..errors import QuorumError
from . import write_report

_MOST_PARTS = 120  # named numbers that are printed
_WRAP = textwrap.TextWrapper(98, subsequent_indent="    ", break_on_hyphens=False)


def run_combine(args: argparse.Namespace) -> None:
    """Compute the formula; print its value, or write it."""
    files = _named(args.files)
    check_outputs({"files": [*files.values()], "json": args.json})
    options = {
        key: getattr(args, key) for key in ("observable", "unit", "per_atom", "per_molecule")
    }
    rows = combinations(args.formula, files, **options)
    if write_report(args.json, combined_report(args.formula, files, rows)):
        return
    for row in rows:
        print(*_lines(row, several=len(rows) > 1), sep="\n")
    if notes := dict.fromkeys(note for row in rows for note in row.notes):
        print("", *map(_WRAP.fill, notes), sep="\n")


def _named(words: list[str]) -> dict[str, str]:
    """Files by name, from "NAME=FILE". A file alone is named as bulk.json or log.bulk are."""
    files: dict[str, str] = {}
    for word in words:
        name, equals, file = word.partition("=")
        if not (equals and name.isidentifier()):
            name, file = re.sub(r"^log\.", "", Path(word).name).partition(".")[0], word
        if not name.isidentifier() or name in files:
            raise QuorumError(f"{word}: needs a name of its own for the formula; write NAME={file}")
        files[name] = path(file)
    return files


def _lines(row: Combination, several: bool) -> list[str]:
    result, title = row.result, row.result.origin.name
    if row.pressure_GPa is not None:
        title += f" at {row.pressure_GPa:g} GPa"
    elif several:
        title += f" for {row.potential}" if row.potential else f" at {row.temperature_K:g} K"
    lines, parts = [f"{title} = {result}"], result.origin.parts
    if np.ndim(result.mean):
        shown = parts if len(parts) <= _MOST_PARTS else ()
        lines = [f"{title}: {result}" + ("" if shown else "; write them with --json")]
        lines += [f"  {name} = {result.part(name).with_errors()}" for name in shown]
    return lines + [_WRAP.fill(f"  {reason}") for reason in result.reasons]
