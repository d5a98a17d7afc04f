"""The sublattices of a cell: the sets of sites that have the same occupancy."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from fractions import Fraction
from typing import TYPE_CHECKING

from ..base.elements import format_formula

if TYPE_CHECKING:  # some commands do not need ASE
    from ase import Atoms

_ROUNDING = 0.0051  # of an atomic fraction with two decimals
_RELATIVE_ROUNDING = 0.05  # limits that for a rare element


@dataclass(frozen=True)
class Sublattices:
    """The occupancies of a cell. An ordered cell has one sublattice for each element."""

    occupancies: tuple[dict[str, Fraction], ...]  # of each sublattice; they add up to 1
    of_atoms: tuple[int, ...]  # the sublattice of each atom

    @property
    def is_ordered(self) -> bool:
        """True if no elements share a site."""
        return all(len(occupancy) == 1 for occupancy in self.occupancies)

    @property
    def sizes(self) -> list[int]:
        """The sites of each sublattice in one formula unit."""
        counts = [self.of_atoms.count(k) for k in range(len(self.occupancies))]
        return [n // math.gcd(*counts) for n in counts]

    @property
    def sites(self) -> list[dict[str, Fraction]]:
        """The atoms of each element on each sublattice, in one formula unit."""
        pairs = zip(self.occupancies, self.sizes, strict=True)
        return [{x: size * share for x, share in shares.items()} for shares, size in pairs]

    @property
    def amounts(self) -> dict[str, Fraction]:
        """The atoms of each element in one formula unit."""
        amounts: dict[str, Fraction] = {}
        for site in self.sites:
            amounts |= {x: amounts.get(x, 0) + n for x, n in site.items()}
        return amounts

    def has_composition(self, amounts: Mapping[str, float | Fraction]) -> bool:
        """True if a formula has the atomic fractions of the cell, within their rounding."""
        own = {x: float(n) / sum(self.sizes) for x, n in self.amounts.items()}
        total = float(sum(amounts.values()))
        return own.keys() == amounts.keys() and all(
            abs(float(amounts[x]) / total - fraction)
            < min(_ROUNDING, _RELATIVE_ROUNDING * fraction)
            for x, fraction in own.items()
        )

    def __str__(self) -> str:
        """The formula by sublattices, such as (Al0.88Ni0.12)Ni3."""
        names = [f"({format_formula(x)})" if len(x) > 1 else min(x) for x in self.occupancies]
        return format_formula(dict(zip(names, self.sizes, strict=True)))


def find_sublattices(cell: Atoms) -> Sublattices:
    """Group the atoms of a cell by the occupancies of its CIF, or else by their elements."""
    stated = cell.info.get("occupancy")
    by_kind = stated if isinstance(stated, dict) else {}
    kinds = cell.arrays.get("spacegroup_kinds", [None] * len(cell))
    occupancies: list[dict[str, Fraction]] = []
    of_atoms = []
    for element, kind in zip(cell.symbols, kinds, strict=True):
        written = by_kind.get(str(kind), {})
        shares = {x: Fraction(f"{share:.5g}") for x, share in written.items() if share > 0}
        if element not in shares:  # also if it was substituted after the CIF had been read
            shares = {element: Fraction(1)}
        occupancy = {x: share / sum(shares.values()) for x, share in shares.items()}
        if occupancy not in occupancies:
            occupancies.append(occupancy)
        of_atoms.append(occupancies.index(occupancy))
    return Sublattices(tuple(occupancies), tuple(of_atoms))
