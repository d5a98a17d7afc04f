"""The results of a diagram as tables for the terminal."""

from __future__ import annotations

import math
import textwrap
from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence

import numpy as np

from ...averages.result import Result
from ...averages.result_rows import format_rows
from ...averages.verdict import worst
from ...base.reasons import Reason, Sentence
from ...base.text_table import aligned
from ...units import BOLTZMANN_EV_K
from ..anchoring import ANCHORED
from ..equilibria import Equilibria
from ..results import MeltingRange
from ..surface import PRESSURE, TEMPERATURE
from .members import describe_members
from .names import format_fractions, name_reaction
from .selection import (
    list_orderings,
    list_remarks,
    list_table_temperatures_K,
    name_compositions,
    name_melting_range,
    rank_phases,
)

Table = tuple[list[list[str]], Sequence[Sequence[Sentence]]]  # head and rows, and their reasons
_ERRORS = "± sampling", "± model"


def format_result(result: Result, factor: float = 1.0) -> list[str]:
    """Return a number and its two errors, rounded."""
    return format_rows(result, factor)[0]


def format_diagram(
    diagram: Equilibria,
    notes: Iterable[str],
    further: Sequence[Table] = (),
    gives_advice: bool = True,
) -> list[str]:
    """Return the lines of all tables that have rows, with `further` ones, and then the notes."""
    tables = [
        _tabulate_transitions(diagram, TEMPERATURE),
        _tabulate_transitions(diagram, PRESSURE),
        _tabulate_compositions(diagram),
        _tabulate_triple_points(diagram),
        _tabulate_ranking(diagram),
        tabulate_tie_lines(diagram),
        _tabulate_orderings(diagram),
        _tabulate_metastable_phases(diagram),
        *(table for x in diagram.melting_ranges for table in _tabulate_melting_range(x)),
        _tabulate_phases(diagram),
        *further,
        _tabulate_vacancies(diagram),
    ]
    return _format_tables(diagram, tables, [*describe_members(diagram), *notes], gives_advice)[1:]


def format_boundaries(diagram: Equilibria) -> list[str]:
    """Return the invariant points and tie lines of a T–x diagram, each after an empty line."""
    points = _tabulate_transitions(diagram, TEMPERATURE)
    return _format_tables(diagram, [points, tabulate_tie_lines(diagram)], ())


def tabulate_invariant_points(diagram: Equilibria) -> list[list[str]]:
    """Return a head, and name, T with its errors, x and verdict of each placed transition."""
    rows, _ = _tabulate_transitions(diagram, TEMPERATURE)
    if diagram.computed.reference:
        rows = _keep_total_errors(rows)
    is_filled = [any(cell != "–" for cell in column[1:]) for column in zip(*rows, strict=True)]
    pairs = zip(rows[0], is_filled, strict=True)
    return _select_columns(rows, [y and x not in ("Δs / k", "members") for x, y in pairs])


def _format_tables(
    diagram: Equilibria, tables: list[Table], notes: Iterable[str], gives_advice: bool = True
) -> list[str]:
    if diagram.computed.reference:
        tables = [(_keep_total_errors(rows), reasons) for rows, reasons in tables]
    if diagram.computed is not diagram:  # all rows have this reason
        tables = [(rows, [[x for x in own if x != ANCHORED] for own in y]) for rows, y in tables]
        notes = [f"no anchored value is ok, as {ANCHORED}", *notes]
    tables = [*_drop_repeated_advice(tables, gives_advice)]
    remarks = [remark if gives_advice else remark.fact for remark in list_remarks(diagram)]
    blocks = [aligned(rows, reasons) for rows, reasons in tables if reasons]
    wrapper = textwrap.TextWrapper(98, subsequent_indent="  ", break_on_hyphens=False)
    blocks.append([*map(wrapper.fill, [*remarks, *notes])])
    return [line for block in blocks if block for line in ("", *block)]


def _drop_repeated_advice(tables: Sequence[Table], gives_advice: bool) -> Iterator[Table]:
    """Yield tables in which only the first reason with a piece of advice has it."""
    given = set()
    for rows, reasons in tables:
        shown: dict[Sentence, Sentence] = {}
        for reason in (x for own in reasons for x in own if isinstance(x, Reason)):
            is_new = gives_advice and reason.advice not in given
            shown.setdefault(reason, reason if is_new else reason.fact)
            given.add(reason.advice)
        yield rows, [[shown.get(reason, reason) for reason in own] for own in reasons]


def _keep_total_errors(rows: list[list[str]]) -> list[list[str]]:
    """Return a table without its model errors, which a correction to DFT has replaced."""
    head = ["± total" if heading == _ERRORS[0] else heading for heading in rows[0]]
    return _select_columns([head, *rows[1:]], [heading != _ERRORS[1] for heading in head])


def _select_columns(rows: list[list[str]], are_shown: Sequence[bool]) -> list[list[str]]:
    return [[x for x, is_shown in zip(row, are_shown, strict=True) if is_shown] for row in rows]


def _tabulate_phases(diagram: Equilibria) -> Table:
    energy = f"{diagram.domain.energy_symbol} / eV"
    rows = [["phase", "atoms", "(meta)stable / K", "at", energy, *_ERRORS, "verdict"]]
    reasons = []
    for phase in diagram.free_energies:
        state = phase.find_middle_state()
        kelvins = phase.held_states[:, TEMPERATURE]
        result = diagram.free_energy(phase.name, *state)
        where = [f"{kelvins.min():g} … {kelvins.max():g}", phase.describe(state)]
        rows.append(
            [phase.name, str(phase.n_atoms), *where, *format_result(result), result.verdict]
        )
        reasons.append(result.reason_details)
    return rows, reasons


def _tabulate_transitions(diagram: Equilibria, axis: int) -> Table:
    domain = diagram.domain
    points = [point for point in diagram.placed_transitions if point.axis == axis]
    headings = "T / K", "P / GPa"
    head = ["transition", headings[1 - axis], headings[axis], *_ERRORS]
    rows = [[*head, "x", "Δs / k", "Δv / Å³", "members", "verdict"]]
    for point in points:
        row = [name_reaction(point), f"{point.state[1 - axis]:.4g}", *format_result(point)]
        if point.is_target:
            row[2:] = f"{point.mean:.1f}", "target", "–"
        row.append(format_fractions(point))
        entropy = "" if point.kind == "critical" else f"{point.entropy_k:.3g}"
        members = f"{point.n_crossing} of {len(point.members)}" if len(point.members) else "–"
        rows.append([*row, entropy, f"{point.volume_A3:.3g}", members, point.verdict])
    optional = {
        headings[1 - axis]: domain.is_plane,
        "x": bool(domain.elements),
        "Δs / k": TEMPERATURE in domain.axes,
        "Δv / Å³": PRESSURE in domain.axes,
        "members": any(len(point.members) for point in points),
    }
    are_shown = [optional.get(heading, True) for heading in rows[0]]
    return _select_columns(rows, are_shown), [point.reason_details for point in points]


def _tabulate_compositions(diagram: Equilibria) -> Table:
    points = diagram.placed_transitions
    named = [pair for x in points for pair in name_compositions(x, x.compositions)]
    rows = [[name, *_format_fraction(result), result.verdict] for name, result in named]
    return [["composition", "x", *_ERRORS, "verdict"], *rows], [x.reason_details for _, x in named]


def _tabulate_orderings(diagram: Equilibria) -> Table:
    points = list_orderings(diagram)
    rows = [[x.phases[0], f"{x.fractions[0]:.2f}", *format_result(x), x.verdict] for x in points]
    head = ["continuous ordering of", "x", "T / K", *_ERRORS, "verdict"]
    return [head, *rows], [point.reason_details for point in points]


def _tabulate_triple_points(diagram: Equilibria) -> Table:
    rows = [["triple point", "T / K", *_ERRORS, "P / GPa", *_ERRORS, "verdict"]]
    for point in diagram.triple_points:
        cells = [*format_result(point.temperature), *format_result(point.pressure)]
        rows.append([" + ".join(point.phases), *cells, point.temperature.verdict])
    return rows, [point.temperature.reason_details for point in diagram.triple_points]


def _tabulate_ranking(diagram: Equilibria) -> Table:
    """Return the lowest phase at some states, unless all members have the stable transitions."""
    stable = [point for point in diagram.transitions if point.is_stable]
    is_clear = stable and all(point.n_crossing == len(point.members) for point in stable)
    rankings = [] if is_clear else rank_phases(diagram)
    rows = [["at", "lowest", "next", "above it / meV", *_ERRORS, "lowest for members"]]
    for kelvin, pressure_GPa, phases, lead, shares in rankings:
        at = f"{pressure_GPa:.4g} GPa" if PRESSURE in diagram.domain.axes else f"{kelvin:.4g} K"
        votes = ", ".join(f"{name} {share:.0%}" for name, share in (shares or {}).items() if share)
        rows.append([at, *phases[:2], *format_result(lead, 1e3), votes or "–"])
    return rows, [ranking.lead.reason_details for ranking in rankings]


def _tabulate_metastable_phases(diagram: Equilibria) -> Table:
    rows = [["stable nowhere", "nearest at", "above the hull / meV", *_ERRORS, "verdict"]]
    for x in diagram.metastable_phases:
        where = diagram.phase(x.phase).describe([x.temperature_K, 0, x.fraction])
        rows.append([x.phase, where, *format_result(x.distance, 1e3), x.distance.verdict])
    return rows, [x.distance.reason_details for x in diagram.metastable_phases]


def tabulate_tie_lines(diagram: Equilibria) -> Table:
    """Return a row for each tie line at some temperatures, with the verdict last."""
    lines_by_row = defaultdict(list)  # a line between compounds is the same at many temperatures
    for kelvin in list_table_temperatures_K(diagram.domain):
        for line in diagram.tie_lines(kelvin):
            ends = zip(line.labels, line.fractions, strict=True)
            cells = [cell for name, end in ends for cell in (name, *_format_fraction(end))]
            lines_by_row[(*cells, worst(*(end.verdict for end in line.fractions)))].append(line)
    rows = [["tie line at", *["phase", "x", *_ERRORS] * 2, "verdict"]]
    reasons = []
    for row, lines in lines_by_row.items():
        limits_K = dict.fromkeys(f"{lines[k].temperature_K:.4g}" for k in (0, -1))
        rows.append([f"{' … '.join(limits_K)} K", *row])
        results = (end for line in lines for end in line.fractions)
        reasons.append([*dict.fromkeys(reason for end in results for reason in end.reason_details)])
    return rows, reasons


def _format_fraction(result: Result) -> list[str]:
    numbers = result.mean, result.sampling_error, result.model_error_or_bound
    rarer = min(result.mean, 1 - result.mean)
    digits = min(max(1 - math.floor(math.log10(rarer)), 3), 7) if rarer > 0 else 3
    return ["–" if np.isnan(x) else f"{x:.{digits}f}" for x in numbers]


def _tabulate_melting_range(melting: MeltingRange) -> Iterator[Table]:
    """Yield a table of its ends, and one of its partition coefficients."""
    ends = name_melting_range(melting)
    rows = [[name, *format_result(end), end.verdict] for name, end in ends.items()]
    head = [f"melting range of {melting.phases[0]}", "T / K", *_ERRORS, "verdict"]
    yield [head, *rows], [end.reason_details for end in ends.values()]
    both = melting.partition_at_solidus, melting.partition_at_liquidus
    verdict = worst(*(x.verdict for x in both if np.isfinite(x.mean).all()))
    rows = [
        [element, *(cell for x in both for cell in format_result(x.part(element))), verdict]
        for element in melting.elements
    ]
    head = ["partition coefficient", "at solidus", *_ERRORS, "at liquidus", *_ERRORS, "verdict"]
    yield [head, *rows], [[] for _ in rows]


def _tabulate_vacancies(diagram: Equilibria) -> Table:
    rows = [["vacancy in", "at", "G_f / eV", *_ERRORS, "concentration", "× or ÷", "verdict"]]
    reasons = []
    for name, vacancy in diagram.vacancy_energies.items():
        for state in vacancy.states:
            result = diagram.vacancy(name, *state[:2])
            kT_eV = BOLTZMANN_EV_K * state[TEMPERATURE]
            error_eV = np.hypot(result.sampling_error, np.nan_to_num(result.model_error_or_bound))
            powers = map(_format_exponential, (-result.mean / kT_eV, error_eV / kT_eV))
            where = diagram.domain.describe(state)
            rows.append([name, where, *format_result(result), *powers, result.verdict])
            reasons.append(result.reason_details)
    return rows, reasons


def _format_exponential(logarithm: float) -> str:
    """Return exp of a number as text, also beyond the range of floats."""
    if -2 < logarithm < 6:
        return f"{np.exp(logarithm):.3g}"
    exponent, rest = divmod(round(logarithm / np.log(10), 2), 1)
    return f"{10**rest:.1f}e{exponent:.0f}"
