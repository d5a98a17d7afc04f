"""Formulas of phases with `fractions`: two elements, or two that share a sublattice, as (NaK)Cl."""

from __future__ import annotations

import re

from ....base.elements import counts_of
from .formula import merged, sites_in

Shared = tuple[tuple[str, float], ...]  # elements that do not mix, with their atomic fractions
NOT_COVERED = (
    'expected two elements, as in "CuAg", or two ions of equal charge on one sublattice, as in '
    '"(NaK)Cl"; no other mixture of three or more elements is covered'
)
_WHOLE = r"(?:[A-Z][a-z]?(?:[1-9]\d?)?)*"
_PSEUDO_BINARY = re.compile(
    rf"({_WHOLE})\(([A-Z][a-z]?)(?:, ?)?([A-Z][a-z]?)\)((?:[1-9]\d?)?)({_WHOLE})"
)


def list_components(text: str) -> tuple[str, ...]:
    """Return NaCl and KCl for (NaK)Cl; nothing for a formula that is no pseudo-binary."""
    match = _PSEUDO_BINARY.fullmatch(text)
    if not match or not (match[1] or match[5]):
        return ()
    return tuple(match[1] + element + match[4] + match[5] for element in match.group(2, 3))


def find_mixing_pair(text: str) -> tuple[str, ...]:
    """Return the two elements that replace each other, in their order in a formula."""
    match = _PSEUDO_BINARY.fullmatch(text)
    return match.group(2, 3) if match else tuple(counts_of(text))


def find_shared(text: str) -> Shared:
    """Return the other elements of a formula in alphabetical order, with their fractions."""
    if not list_components(text):
        return ()
    amounts = merged(sites_in(text))
    others = sorted(amounts.keys() - {*find_mixing_pair(text)})
    return tuple((element, float(amounts[element] / sum(amounts.values()))) for element in others)
