"""The summary with which the text of a T–x diagram ends. It fits on one screen."""

from __future__ import annotations

import string
import textwrap
from collections.abc import Sequence

from ...base.reasons import Sentence
from ...base.text_table import aligned
from ..equilibria import Equilibria
from .doubts import Doubt, list_doubts
from .text import tabulate_invariant_points

MOST_LINES = 25
_LEAST_TABLE_LINES = 11  # that the invariant points keep, however many doubts there are
_WIDTH = 98
_MOST_FACT_LINES = 3
_MOST_ACTION_LINES = 2


def format_summary(
    diagram: Equilibria, shortfalls: Sequence[Sentence], ending: str = ""
) -> list[str]:
    """Return an empty line and the summary; nothing for a diagram without a composition axis.

    What does not fit into `MOST_LINES` is counted, and stands in the text above. `ending` is the
    last line, which tells of the figure.
    """
    if not diagram.domain.elements:
        return []
    domain = diagram.domain
    second = (domain.components or domain.elements)[1]
    title = "Summary of {} from {:g} to {:g} K".format(diagram.formula, *domain.temperatures_K)
    first = [f"{title}; x is the fraction of {second}"]
    last = [" ".join(ending.splitlines())] if ending else []
    doubts = list_doubts(diagram, shortfalls)
    room = MOST_LINES - len(first) - len(last)
    n_table_lines = len(_format_points(diagram, [], room))
    shown, doubt_lines = _fit_doubts(doubts, room - min(n_table_lines, _LEAST_TABLE_LINES))
    table = _format_points(diagram, shown, room - len(doubt_lines))
    return ["", *first, *table, *doubt_lines, *last]


def describe_figure(diagram: Equilibria, path: str | None, run_file: str) -> str:
    """Return the line with the path of the figure, or with the command that draws one."""
    if not diagram.phases:
        return "there is no figure, as no phase has a free energy"
    if path is None:
        return f"for a figure: quorum phases {run_file} --analyse --plot phases.png"
    return f"figure{', anchored to the measured values' if diagram.anchored else ''}: {path}"


def _count(n: int, noun: str) -> str:
    return f"{n} {noun}" if n == 1 else f"{n} {noun}s"


def _fit_doubts(doubts: Sequence[Doubt], room: int) -> tuple[Sequence[Doubt], list[str]]:
    """Return the first doubts that fit into some lines, and these lines."""
    blocks = [*map(_format_doubt, string.ascii_lowercase, doubts)]
    for n_shown in range(len(blocks), 0, -1):
        lines = [line for block in blocks[:n_shown] for line in block]
        if n_left := len(doubts) - n_shown:
            lines.append(f"and {_count(n_left, 'further doubt')}; see the tables and notes above")
        if len(lines) <= room:
            return doubts[:n_shown], lines
    return [], []


def _format_doubt(letter: str, doubt: Doubt) -> list[str]:
    def wrap(text: str, prefix: str, most_lines: int) -> list[str]:
        indents = prefix, " " * len(prefix)
        wrapper = textwrap.TextWrapper(_WIDTH, *indents, break_on_hyphens=False)
        wrapper.max_lines = most_lines
        wrapper.placeholder = " … (see above)"
        return wrapper.wrap(text)

    fact = wrap(doubt.fact, f"({letter}) ", _MOST_FACT_LINES)
    return fact + wrap(doubt.action, "    to do: ", _MOST_ACTION_LINES)


def _format_points(diagram: Equilibria, doubts: Sequence[Doubt], room: int) -> list[str]:
    """Return the invariant points with the letters of their doubts; those of a melt stay first."""
    points = diagram.placed_transitions
    remarks = []
    if n_hidden := len(diagram.transitions) - len(points):
        remarks.append(f"{_count(n_hidden, 'point')} in grey fields that cannot be placed")
    if not points:
        return [f"no invariant point, but {remarks[0]}" if remarks else "no invariant point"]
    head, *rows = tabulate_invariant_points(diagram)
    for row, point in zip(rows, points, strict=True):
        pairs = zip(string.ascii_lowercase, doubts, strict=False)
        if letters := [letter for letter, doubt in pairs if point in doubt.points]:
            row[-1] += f" ({', '.join(letters)})"
    if 1 + len(rows) + len(remarks) > room:
        melts = {phase.name for phase in diagram.free_energies if phase.is_melt}
        ranking = sorted(range(len(points)), key=lambda k: melts.isdisjoint(points[k].phases))
        rows = [rows[k] for k in sorted(ranking[: room - 2])]
        remarks.insert(0, f"{_count(len(points) - len(rows), 'further point')} in the table above")
    return aligned([head, *rows]) + ([f"and {', and '.join(remarks)}"] if remarks else [])
