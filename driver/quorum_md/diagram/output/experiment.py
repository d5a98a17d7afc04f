"""The comparison with measured values, as text and for JSON."""

from __future__ import annotations

import math
import textwrap
from typing import Any

import numpy as np

from ...averages.result import Result
from ...base.text_table import aligned
from ..equilibria import Equilibria
from ..experiment import (
    compare_with_experiment,
    list_lost_points,
    list_measurements,
    name_measured_crystal,
)
from ..measurements import HANDBOOK, IN_HANDBOOK, MELTING
from ..results import Comparison
from .selection import collect_numbers
from .text import format_boundaries, format_result


def _format_value(result: Result | None) -> str:
    return "–" if result is None else " ± ".join(x for x in format_result(result) if x != "–")


def _format_miss(result: Result | None, row: Comparison) -> str:
    if result is None or math.isnan(row.measured):
        return ""
    if not row.unit:
        return f"{result.mean - row.measured:+.3f}"
    return f"{100 * (result.mean / row.measured - 1):+.1f} %"


def tabulate_comparisons(diagram: Equilibria) -> tuple[list[list[str]], list[str]]:
    """Return the rows with their head, and notes on them; both are empty if nothing melts."""
    comparisons = compare_with_experiment(diagram)
    if not comparisons:
        return [], []
    reference = diagram.computed.reference
    method = reference.method if reference else "computed"
    rows = [["quantity", method, "off by", "anchored", "off by", "measured"]]
    for x in comparisons:
        anchored = [_format_value(x.anchored), _format_miss(x.anchored, x)]
        if x.is_target and x.anchored is not None:
            is_met = math.isclose(x.anchored.mean, x.measured, rel_tol=1e-3)
            anchored = [f"{x.anchored.mean:.4g}", "target" if is_met else f"target {anchored[1]}"]
        computed = _format_value(x.computed), _format_miss(x.computed, x)
        measured = "–" if math.isnan(x.measured) else f"{x.measured:.4g}"
        rows.append([f"{x.name} / {x.unit}" if x.unit else x.name, *computed, *anchored, measured])
    is_shown = ~np.isin(rows[1:], ["", "–"]).all(axis=0)
    notes = []
    if sources := {x.source for x in comparisons if not math.isnan(x.measured)}:
        if entries := sorted(x for x in sources if x.endswith(IN_HANDBOOK)):
            substances = ", ".join(f'"{x.removesuffix(IN_HANDBOOK)}"' for x in entries)
            sources = sources - {*entries} | {substances + IN_HANDBOOK}
        names = " and ".join(f"the {x}" if x == HANDBOOK else x for x in sorted(sources)[::-1])
        notes.append(f"measured values are from {names}; no error covers the distance from them")
    for entry in list_measurements(diagram):
        if crystal := name_measured_crystal(diagram, entry):
            notes.append(
                f"the measured values are of {crystal}, and the computed ones of {entry.phase}"
            )
    if any(x.computed is None for x in comparisons):
        notes.append("a dash marks a point that a diagram lacks, or has twice without its fraction")
    if lost := list_lost_points(diagram):
        note = f"anchoring removes {', '.join(f'the {x.reaction} {x.equation}' for x in lost)}"
        if any(
            x.is_target and x.reaction == MELTING and 0 < x.fraction < 1
            for x in diagram.measurements
        ):
            note += (
                "; the entry of a compound shifts it against the other crystals, "
                "whereas congruent_K shifts only the melt"
            )
        notes.append(note)
    if reference and any(x.unit == "%" for x in comparisons):
        notes.append(f"a volume change is not corrected to {method}, and has no model error")
    return np.array(rows)[:, is_shown].tolist(), notes


def format_experiment(diagram: Equilibria) -> list[str]:
    """Return the lines that follow the tables of a diagram: its anchored form, the comparison."""
    rows, notes = tabulate_comparisons(diagram)
    lines = []
    if diagram.anchored and diagram.anchored is not diagram:
        lines += ["", "Anchored to the measured values:", *format_boundaries(diagram.anchored)]
    if rows:
        lines += [
            "",
            *aligned(rows),
            *(textwrap.fill(x, 98, subsequent_indent="  ") for x in notes),
        ]
    return lines


def collect_experiment(diagram: Equilibria) -> dict[str, Any]:
    """Return the keys of JSON on the reference method and on measured values."""
    reference = diagram.computed.reference
    anchored = diagram.anchored if diagram.anchored is not diagram else None
    return {
        "method": reference and reference.method,
        "comparisons": [row.numbers() for row in compare_with_experiment(diagram)],
        "anchored": anchored and collect_numbers(anchored),
    }
