"""Averages as text: a table for the terminal, and columns for a file."""

import math
import re
import textwrap
from collections.abc import Sequence

import numpy as np

from ..analysis.section_list import Section
from ..analysis.sections import describe_members, notes_on
from ..averages.explain import second_order
from ..averages.result import is_bound
from ..averages.result_rows import format_rows, name_rows, rounded
from ..averages.reweighting import Reweighted
from ..averages.verdict import severity
from ..base.arrays import Array
from ..base.files import with_digests
from ..base.reasons import (
    CURED_BY_LENGTH,
    OF_MEMBERS,
    Detail,
    Kind,
    Reason,
)
from ..base.text_table import aligned
from ..base.unit_symbols import split_per
from ..figures.average import label
from ..runs.columns import Observable
from ..runs.run import HEAT_CAPACITY

_WIDTH = 98
_MOST_APART = 2  # sections that have their own lines under the table
_NUMBER = re.compile(r"((?<![\w.])-?\d+(?:\.\d+)?(?:e[-+]\d+)?)")
_TOO_SHORT = Kind.SHORT_RUN, Kind.SLOW_DIFFUSION, Kind.FEW_SWAPS
_IMPLIED_BY = {  # reasons that say nothing new beside these others; JSON has them
    Kind.DRIFT: _TOO_SHORT,
    Kind.UNRESOLVED_ORDER: (*_TOO_SHORT, Kind.NO_REWEIGHTING, Kind.FAR_MEMBERS),
    Kind.FEW_EFFECTIVE_SAMPLES: (
        *_TOO_SHORT,
        Kind.UNRESOLVED_ORDER,
        Kind.HIGHER_ORDERS,
        Kind.FAR_MEMBERS,
    ),
    Kind.HIGHER_ORDERS: (Kind.FAR_MEMBERS,),
}


def table(sections: Sequence[Section]) -> list[str]:
    """Lines of the table: one for each number in each section, and then the reasons."""
    head = ["observable", "mean", "± sampling", "± model", "eff. samples", "verdict"]
    by_pressure = sections[0].pressure_GPa is not None
    several = len(sections) > 1 or bool(sections[0].potential) or by_pressure
    if several:
        head.insert(1, "potential" if sections[0].potential else "P/GPa" if by_pressure else "T/K")
    rows = [head]
    names = dict.fromkeys(x.name for section in sections for x, _ in section.results)
    for name in names:
        blocks = []
        for section in sections:
            place = section.potential or f"{_place(section):g}"
            for observable, result in section.results:
                if observable.name == name:
                    lines = _lines(observable, result, section.frames.n_atoms)
                    blocks.append((place, lines))
        for k in range(max(len(lines) for _, lines in blocks)):
            title = ""
            for place, lines in blocks:
                if k < len(lines):
                    first, *cells = lines[k]
                    # print a title only for the first section
                    cells = ["" if first == title else first, place, *cells]
                    rows.append(cells if several else [first, *cells[2:]])
                    title = first
    text = []
    results = [result for section in sections for _, result in section.results]
    # with --each potential no model error is expected
    if not sections[0].potential and all(np.isnan(result.model_error).all() for result in results):
        text.append("no committee, hence no model error (–); the sampling errors are valid")
    return text + aligned(rows, n_left=2 if sections[0].potential else 1) + _reasons(sections)


def _place(section: Section) -> float:
    """The pressure in GPa if that differs between sections, else the temperature in K."""
    return section.frames.temperature_K if section.pressure_GPa is None else section.pressure_GPa


def _reasons(sections: Sequence[Section]) -> list[str]:
    """Each reason once, with the rows that it is about. Of several alike, the worst is shown."""
    alike: dict[object, list[tuple[Reason, str, str]]] = {}
    standing = []  # rows whose only doubts are on the members
    for section in sections:
        for observable, result in section.results:
            row, kinds = (observable.name, section.name), {x.kind for x in result.reason_details}
            if kinds and kinds <= OF_MEMBERS and result.n_members > 1:
                standing += [row] if section.frames.reference_name == "mean" else []
            for reason in select_reasons(result):
                key = reason.kind if reason.kind in CURED_BY_LENGTH | OF_MEMBERS else reason
                alike.setdefault(key, []).append((reason, *row))
    lines = []
    for entries in alike.values():
        reason, *row_of_reason = max(entries, key=lambda x: (severity(x[0].level), x[0].shortfall))
        rows = _named([entry[1:] for entry in entries], sections)
        if len({entry[0].fact for entry in entries}) > 1:
            rows += f" (shown for {_named([row_of_reason], sections)})"
        lines.append(f"{rows}: {reason}")
    if standing:
        text = "the mean and its sampling error stand; only the model error is in doubt"
        lines.append(f"{_named(standing, sections)}: {text}")
    return wrapped(["", *lines]) if lines else []


def select_reasons(result: Reweighted) -> list[Reason]:
    """Return the reasons that others do not imply; at least one of them explains the verdict."""
    reasons = result.reason_details
    kinds = {x.kind for x in reasons}
    shown = [x for x in reasons if kinds.isdisjoint(_IMPLIED_BY.get(x.kind, ()))]
    if any(x.level == result.verdict for x in shown):
        return shown
    return shown + [x for x in reasons if x.level == result.verdict][:1]


def _named(rows: Sequence[Sequence[str]], sections: Sequence[Section]) -> str:
    """Words for some rows, each given by its observable and its section."""
    if 1 < len(rows) == sum(len(section.results) for section in sections):
        return "all rows"
    names, places = (", ".join(dict.fromkeys(column)) for column in zip(*rows, strict=True))
    return f"{names} at {places}" if len(sections) > 1 else names


def _lines(observable: Observable, result: Reweighted, n_atoms: int | None) -> list[list[str]]:
    """Cells of one observable in one section."""
    samples = result.effective_samples
    least = f"{samples.min():.0f} … " if result.n_members > 1 else ""
    first, *others = _cells(observable, result)
    if observable.name == HEAT_CAPACITY and n_atoms and not split_per(observable.unit)[1]:
        each = [float(row) / n_atoms for row in _rows_of(result)[0]]
        others.append(["  per atom", *rounded(*each)])
    first += [f"{least}{samples.max():.0f}", result.verdict]
    return [first, *([*cells, "", ""] for cells in others)]


def _rows_of(result: Reweighted) -> Array:
    """(n, 4) mean, sampling error, model error and its upper bound, of every number."""
    fields = (result.mean, result.statistical_error, result.model_error, result.model_error_bound)
    return np.stack([np.ravel(field) for field in fields], axis=1)


def _cells(observable: Observable, result: Reweighted) -> list[list[str]]:
    """Label and rounded numbers; several numbers have a line each below the first."""
    rows = format_rows(result)
    title = label(observable).replace(" / ", "/")  # "volume/Å³"
    if len(rows) == 1:
        return [[" ".join([title, *observable.names]), *rows[0]]]
    if not (names := name_rows(result)):
        axes = " × ".join(f"{len(axis.values)} {axis.name}" for axis in observable.axes)
        return [[f"{title} ({axes or len(rows)})", "see --table", "", ""]]
    lines = [[f"  {name}", *row] for name, row in zip(names, rows, strict=True)]
    return [[title, "", "", ""], *lines]


def columns(sections: Sequence[Section]) -> str:
    """Text for `numpy.loadtxt`, with names as comments.

    An unresolved model error is nan, and the next column has its bound. Without a committee both
    are nan.
    """
    models = {k: v for section in sections for k, v in section.frames.table.models.items()}
    head = [f"# model: {with_digests(models)}"] if models else []
    state = "temperature_K" if sections[0].pressure_GPa is None else "pressure_GPa"
    head.append(f"# observable {state} position mean sampling_error model_error model_error_bound")
    lines: list[str] = []
    averages = [(section, *pair) for section in sections for pair in section.results]
    for number, (section, observable, result) in enumerate(averages):
        axes, names = observable.axes, observable.names
        against = ", ".join(f"{axis.name}/{axis.unit or 1}" for axis in axes)
        title = f"{label(observable).replace(' / ', '/')} {section.potential}".rstrip()
        head.append(f"# {number}: {title}" + (f" against {against}" if axes else ""))
        curve = len(axes) == 1 and not names
        for k, (mean, sampling, model, bound) in enumerate(_rows_of(result)):
            place, name = float(axes[0].values[k]) if curve else k, names[k] if names else ""
            if len(axes) == 2 and axes[1].name == "wavenumber":  # a curve for each part
                part, column = divmod(k, len(axes[1].values))
                place, name = float(axes[1].values[column]), axes[0].labels[part]
            errors = (math.nan, bound) if is_bound(model) else (model, math.nan)
            cells = [f"{x:.10g}" for x in (_place(section), place, mean, sampling, *errors)]
            lines.append(" ".join([str(number), *cells]) + (f"  # {name}" if name else ""))
    return "\n".join([*head, *lines]) + "\n"


def footer(sections: Sequence[Section], *, default: bool, verbose: bool = True) -> list[str]:
    """Lines on the method, assumptions and omissions.

    Args:
        default: no observable was named.
        verbose: also the notes that change nothing for the reader.
    """
    is_brief = len(sections) > _MOST_APART and not verbose
    alike: dict[object, dict[str, str]] = {}  # the versions of a line, by their sections
    for section in sections:
        described = sections if is_brief else [section]
        for line in [*_describe_method(described), *_facts(section, default)]:
            key = (*_NUMBER.split(line)[::2],) if is_brief else line
            if verbose or not isinstance(line, Detail):
                is_taken = alike.get(key, {}).get(section.name, line) != line
                alike.setdefault(line if is_taken else key, {})[section.name] = line
    lines = [""]
    for versions in alike.values():
        line = _give_ranges([*versions.values()])
        lines.append(line if len(versions) == len(sections) else f"{', '.join(versions)}: {line}")
    return wrapped(lines)


def _give_ranges(lines: Sequence[str]) -> str:
    """Return one line for several that differ in their numbers only: "491 … 864 frames"."""
    pieces = []
    for versions in zip(*map(_NUMBER.split, lines), strict=True):
        ends = sorted({*versions}, key=float) if len({*versions}) > 1 else versions[:1]
        pieces.append("\u00a0…\u00a0".join(dict.fromkeys([ends[0], ends[-1]])))
    return "".join(pieces)


def wrapped(lines: Sequence[str]) -> list[str]:
    wrap = textwrap.TextWrapper(_WIDTH, subsequent_indent="  ")
    wrap.break_long_words = wrap.break_on_hyphens = False
    wrapped = [part for line in lines for part in wrap.wrap(line) or [""]]
    return [part.replace("\u00a0", " ") for part in wrapped]


def _describe_method(sections: Sequence[Section]) -> list[str]:
    """Return a line on the method and the frames of some sections, and lines on their members."""
    averages = [result for section in sections for _, result in section.results]
    method = "one potential"
    if averages[0].n_members > 1:
        names = {"direct": "direct reweighting", "cumulant": "cumulant expansion"}
        names["lattice"] = "a lattice model"
        reweighted = [x for x in averages if len(x.own_runs) < x.n_members]
        method = " or ".join(dict.fromkeys(names[x.method] for x in reweighted)) or "their own runs"
        method = ", ".join(filter(None, [f"members by {method}", second_order(reweighted)]))
    extents = [
        f"{results[0][1].n_frames} frames, steps {frames.steps[0]} to {frames.steps[-1]} every "
        f"{frames.stride}, {frames.n_discarded}\u00a0discarded; T = {frames.temperature_K:g} K"
        for _, (frames, *_), results, *_ in sections
    ]
    return [f"{method}; {_give_ranges(extents)}", *describe_members(*sections)]


def _facts(section: Section, default: bool) -> list[str]:
    frames, results = section.frames, section.results
    first = results[0][1]
    lines: list[str] = []
    if frames.table.models:
        lines.append(Detail(f"model: {with_digests(frames.table.models)}"))
    if first.n_members > 1:
        error = 100 / math.sqrt(2 * (first.n_members - 1))
        text = f"{first.n_members} members: the model error is itself known to {error:.0f} %"
        lines.append(Detail(text))
    for observable, result in results:
        lines += [Detail(x) if x in observable.details else x for x in observable.note.splitlines()]
        for note in result.notes:
            text = f"{observable.name}: {note}"
            lines.append(Detail(text) if note in result.details else text)
    driving = frames.roles.driving
    is_compared = frames.checked or frames.table.has(driving)
    if frames.committee_paths and isinstance(frames.reference, str) and not is_compared:
        lines.append(f"not checked: no column {driving} to compare the members with")
    lines += [note for note in notes_on(frames) if note not in map(str, frames.doubts)]
    left_out = frames.left_out() if default else []
    if left_out:
        why = "constant, not finite, or not a function of positions and cell alone"
        lines.append(Detail(f"left out: {', '.join(left_out)} ({why}; --observable takes them)"))
    return lines
