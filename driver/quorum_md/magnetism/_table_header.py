"""The units and meanings of the columns in a table of couplings, from the comments above it."""

import re
from collections.abc import Mapping
from itertools import takewhile
from typing import NamedTuple

import numpy as np

from ..arrays import Array
from ..errors import QuorumError, warn
from ..units import BOHR_A, BOLTZMANN_EV_K, HARTREE_EV

ENERGIES_MEV = {  # by names in lower case
    "mev": 1.0,
    "ev": 1e3,
    **dict.fromkeys(("uev", "µev", "μev"), 1e-3),
    **dict.fromkeys(("ry", "ryd", "rydberg"), 1e3 * HARTREE_EV / 2),
    **dict.fromkeys(("mry", "mryd"), HARTREE_EV / 2),
    **dict.fromkeys(("ha", "hartree"), 1e3 * HARTREE_EV),
    "mha": HARTREE_EV,
    **dict.fromkeys(("k", "kelvin"), 1e3 * BOLTZMANN_EV_K),
    **dict.fromkeys(("cm-1", "cm^-1", "cm⁻¹", "1/cm"), 0.1239841984),
    "thz": 4.135667697,
}
_LENGTHS_A = {"å": 1.0, "ang": 1.0, "angstrom": 1.0, "nm": 10.0, "pm": 0.01, "bohr": BOHR_A}
_COUPLING = r"(?:J(?:ij|iso|\d+|_\w+|_\{\w+\})?(?:\(r\)|/k_?B?)?|couplings?|exchange|units?)"
_DISTANCE = r"(?:[rd](?:_?ij)?|dist|distances?)"
_JOINT = r"(?:\s*[(\[{/_:=]\s*|\s+(?:(?:is|are|given|values)\s+)*(?:in\s+(?:units of\s+)?)?)"
_COUNT = re.compile(r"[nz](_?[rn])?|mult\w*\.?|count|neighbou?rs|degeneracy|shell", re.IGNORECASE)
_LABEL = re.compile(r"[^\s,;|(\[/]+(?:\s*(?:\([^)]*\)|\[[^]]*\]|/\s*[^\s,;|]+)|\s+in\s+[^\s,]+)*")


class Columns(NamedTuple):
    """The n rows of a table."""

    distances_A: Array  # (n,)
    couplings_meV: Array  # (n, K)
    unlabelled: Array  # (n, U) as written: those of several members that no label calls J


def convert_columns(path: str, text: str, table: Array) -> Columns:
    """Distances and couplings from the text of a table and its numbers (n, columns).

    The label of a column takes precedence over other comments.

    Raises:
        QuorumError: the comments give several units for one column, or no column has couplings.
    """
    lines = takewhile(lambda line: line[:1] in ("", "#"), map(str.strip, text.splitlines()))
    comments = [line.lstrip("# ") for line in lines if re.search(r"\w", line)]
    header = "\n".join(comments)
    labels = _find_labels(comments, table.shape[1])
    members = [k for k in range(1, len(labels)) if not _COUNT.fullmatch(labels[k])]
    if not members:
        raise QuorumError(f"{path}: has the columns {' '.join(labels)}, expected J too; add it")
    length_A = _find_size(path, labels[0], header, _DISTANCE, _LENGTHS_A)
    sizes_meV = [_find_size(path, labels[k], header, _COUPLING, ENERGIES_MEV) for k in members]
    if None in sizes_meV:
        named = _find_units(header, r"(?<![\w.])(?<!\d )", ENERGIES_MEV)
        if others := [unit for size_meV, unit in named.items() if size_meV != 1]:
            warn(
                f"{path}: names {others[0]} in its header, but the couplings are read in meV; "
                f'state their unit in a line such as "# J in {others[0]}"'
            )
    unlabelled = [k for k in members if len(members) > 1 and not labels[k].startswith("J")]
    couplings_meV = table[:, members] * [size_meV or 1.0 for size_meV in sizes_meV]
    return Columns(table[:, 0] * (length_A or 1.0), couplings_meV, table[:, unlabelled])


def _find_labels(comments: list[str], n_columns: int) -> list[str]:
    """The last comment that begins with a distance and has a label for each column, or blanks."""
    for labels in map(_LABEL.findall, reversed(comments)):
        if len(labels) == n_columns and (
            re.match(rf"({_DISTANCE}|A)(\b|_)", labels[0], re.IGNORECASE)
            or labels[0].strip(")]").lower() in _LENGTHS_A
        ):
            return labels
    return [""] * n_columns


def _find_size(
    path: str, label: str, header: str, quantity: str, sizes: Mapping[str, float]
) -> float | None:
    """Size of the unit in the label of a column, or else of that after a quantity's name."""
    units = _find_units(label, r"(?<![^\W_])", sizes)
    units = units or _find_units(header, rf"\b{quantity}{_JOINT}", sizes)
    if len(units) > 1:
        raise QuorumError(
            f"{path}: has the units {' and '.join(units.values())} in its header, expected one; "
            'label each column, as in "# r/Å J/meV"'
        )
    return next(iter(units), None)


def _find_units(text: str, before: str, sizes: Mapping[str, float]) -> dict[float, str]:
    """The units that follow a pattern, by their sizes. A small k is Boltzmann's constant."""
    names = "|".join(map(re.escape, sizes))
    found = re.findall(rf"{before}({names})(?![\w-]|\s*=)", text, re.IGNORECASE)
    return {sizes[unit.lower()]: unit for unit in found if unit != "k" and unit.lower() in sizes}


def check_members(path: str, values: Array, n_neighbours: Array) -> None:
    """Refuse columns (n, K) that are taken for couplings, but are the sizes (n,) of the shells."""
    if not np.isclose(values.T, n_neighbours).all(axis=1).any():
        return
    sentence = (
        f"{path}: has a column with the numbers of neighbours ({n_neighbours[0]:g} in the first "
        'row), expected couplings; remove it, or label the columns, as in "# r N J"'
    )
    if len(values) > 1:
        raise QuorumError(sentence)
    warn(sentence)  # one number may be equal by chance
