"""Measured points of a T–x diagram, from a CSV file."""

from __future__ import annotations

import csv
import re
import unicodedata
from collections import defaultdict
from pathlib import Path
from typing import NamedTuple

import numpy as np

from ...base.arrays import Array
from ...base.checks import expect
from ...base.text import read_text
from ...base.values import convert
from ...errors import QuorumError
from ..domain import Domain
from .view import ZERO_CELSIUS_K, convert_fractions, name_components

_TEMPERATURE = re.compile(
    "t(?:emp|emperature)?(?: in| deg| degrees)* (?:(k|kelvin)|c|degc|celsius)"
)
_OF_MASS = {"w", "wt", "weight", "mass"}
_OF_MOLES = {"x", "at", "atomic", "mol", "mole"}
_PERCENT = {"%", "percent", "cent", "pct"}
_LABELS = {"label", "source", "series", "reference"}
_PUNCTUATION = r"[\s_.,:/()\[\]{}$\"'°-]"  # any other character of a heading must be understood
_OVERSHOOT = 0.005  # by which a digitised point may lie beside the axis of the composition
_LONGEST_LINE = 2000
_LONGEST_LABEL = 60


class _Columns(NamedTuple):
    """The places of the columns, and their units."""

    temperature: int
    zero_K: float
    fraction: int
    whole: float  # 1, or 100 for per cent
    is_mass: bool
    is_of_first: bool  # it is the fraction of the first component
    label: int | None


def read_points(path: str, domain: Domain) -> dict[str, Array]:
    """Return the points (n, 2) of x and T in a file by their label, or by the name of the file."""
    lines = read_text(path, "a CSV file of measured points").splitlines()
    start, delimiter, columns = _find_head(path, lines, name_components(domain))
    points = defaultdict(list)
    (head,) = csv.reader([lines[start].lstrip("# ")], delimiter=delimiter)
    rows = {}
    for line_number, line in enumerate(lines[start + 1 :], start + 2):
        where = f"{path}: line {line_number}"
        if len(line) > _LONGEST_LINE:
            raise QuorumError(
                f"{where}: has {len(line)} characters, expected one point; shorten it"
            )
        (cells,) = csv.reader([line], delimiter=delimiter, skipinitialspace=True)
        cells = [unicodedata.normalize("NFKC", cell).strip() for cell in cells]
        if not any(cells) or re.match("#(?![A-Z][A-Z0/]+[!?]?$)", cells[0]):  # #N/A is no comment
            continue
        expect(not any(cells[len(head) :]), where, line, f"{len(head)} cells, as the heading has")
        rows[where] = cells + [""] * len(head)
    numbers = [x[k] for x in rows.values() for k in (columns.temperature, columns.fraction)]
    compositions = [x[columns.fraction] for x in rows.values()]
    # no composition reaches a thousand, and thousands have three digits
    has_decimal_comma = not any("." in x for x in numbers) and (
        any("," in x for x in compositions) or any(re.search(r",(?!\d{3}\b)", x) for x in numbers)
    )
    has_comma = any("," in x for x in numbers)
    for where, cells in rows.items():
        is_ambiguous = has_comma and re.fullmatch(r"\d\.\d{3}", cells[columns.temperature])
        expect(not is_ambiguous, where, cells[columns.temperature], "no point between thousands")
        for k in (columns.temperature, columns.fraction) if has_decimal_comma else ():
            if k == columns.fraction or not re.fullmatch(r"\d,\d{3}", cells[k]):  # as 1,050 K
                cells[k] = cells[k].replace(",", ".")
        kelvin = _read_number(where, cells[columns.temperature]) + columns.zero_K
        fraction = _read_number(where, cells[columns.fraction]) / columns.whole
        expect(kelvin > 0, where, cells[columns.temperature], "a temperature above 0 K")
        expected = f"a composition of 0 to {columns.whole:g}, by the heading of its column"
        expect(-_OVERSHOOT <= fraction <= 1 + _OVERSHOOT, where, cells[columns.fraction], expected)
        fraction = min(max(fraction, 0.0), 1.0)
        fraction = 1 - fraction if columns.is_of_first else fraction
        if columns.is_mass:
            fraction = float(convert_fractions(domain, fraction, to_mass=False))
        label = "" if columns.label is None else cells[columns.label]
        label = label if len(label) <= _LONGEST_LABEL else f"{label[:_LONGEST_LABEL]}…"
        points[label or Path(path).stem].append((fraction, kelvin))
    if not points:
        raise QuorumError(f"{path}: has no row below its heading; expected a row for each point")
    return {label: np.array(rows) for label, rows in points.items()}


def _read_number(where: str, cell: str) -> float:
    try:
        return float(convert(float, cell))
    except QuorumError as error:
        raise QuorumError(f"{where}: {error}") from error


def _find_head(
    path: str, lines: list[str], components: tuple[str, ...]
) -> tuple[int, str, _Columns]:
    """Return the number of the line with the headings, its delimiter, and their meaning."""
    for start, line in enumerate(lines[:50]):
        for delimiter in "\t;,|":
            (cells,) = csv.reader([line[:_LONGEST_LINE].lstrip("# ")], delimiter=delimiter)
            if columns := _read_head(f"{path}: line {start + 1}", cells, components):
                return start, delimiter, columns
    second = components[1]
    raise QuorumError(
        f"{path}: has no heading with a temperature and a composition; expected two columns with "
        f"their unit and one of {' and '.join(components)}, such "
        f'as "T_K" or "T_C", and "x_{second}", "at% {second}" or "wt% {second}"'
    )


def _read_head(where: str, cells: list[str], components: tuple[str, ...]) -> _Columns | None:
    temperatures = []
    fractions = []
    labels = []
    for place, cell in enumerate(cells):
        text = re.sub(_PUNCTUATION, " ", unicodedata.normalize("NFKC", cell).lower())
        words = re.findall(r"\w+|\S", text)
        if unit := _TEMPERATURE.fullmatch(" ".join(words)):
            temperatures.append((place, 0.0 if unit[1] else ZERO_CELSIUS_K))
        elif meaning := _read_composition(words, components):
            fractions.append((place, *meaning))
        elif " ".join(words) in _LABELS:
            labels.append(place)
    if not (temperatures and fractions):
        return None
    if len(temperatures) + len(fractions) > 2:
        names = ", ".join(cells[x[0]].strip() for kind in (temperatures, fractions) for x in kind)
        raise QuorumError(
            f"{where}: got the columns {names}, expected one temperature and one composition; "
            "rename the others"
        )
    return _Columns._make([*temperatures[0], *fractions[0], next(iter(labels), None)])


def _read_composition(
    words: list[str], components: tuple[str, ...]
) -> tuple[float, bool, bool] | None:
    """Return `whole`, `is_mass` and `is_of_first` of a heading; None if it is no composition."""
    if words == ["x"]:
        return 1.0, False, False
    for number, name in enumerate(map(str.lower, components)):
        if name in words:
            place = words.index(name)
            rest = {*words[:place], *words[place + 1 :]} - {"of", "per", "fraction"}
            if words[0] == "100" and not rest & _PERCENT:  # "100 x_Ag"
                rest = rest - {"100", "*", "×", "·"} | {"%"}
            kinds = rest - _PERCENT
            if kinds and (kinds <= _OF_MASS or kinds <= _OF_MOLES):
                return 100.0 if rest & _PERCENT else 1.0, kinds <= _OF_MASS, not number
    return None
