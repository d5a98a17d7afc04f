"""The composition of an alloy in atomic and weight per cent: as typed, and as results show it.

Both directions use the standard atomic weights, whatever masses the runs have.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import Any

from ase.data import atomic_numbers

from ..base.elements import format_formula, mass_Da
from ..errors import QuorumError, warn

_UNIT = re.compile(r"(?i)\(?\s*(?:(wt|weight|mass)|at|atomic|mol)\.?[ -]?%\s*\)?")
_DASH = re.compile("[-‐‑–−]")
_ELEMENT = "(?P<element>[A-Z][a-z]?)"
_NUMBER = r"(?P<number>\d{1,3}(?:\.\d{1,9})?)?"
_SUM_TOLERANCE_PERCENT = 0.101  # as for three times 33.3
_PARTS = 100_000  # a formula has five decimals
INTERSTITIAL = {"H", "B", "C", "N", "O"}
_EXAMPLES = '"Ti-6Al-4V wt%" or "Ti90Al6V4 wt%"'


def is_in_percent(text: str) -> bool:
    """True for the name of an alloy in per cent, such as "Ti-6Al-4V", with or without its unit."""
    return "%" in text or bool(re.search(rf"{_DASH.pattern}\s*\d", text))


def to_atomic_formula(text: str) -> str:
    """Convert an alloy in wt% or at% to a formula of atomic fractions; other text is unchanged.

    Raises `QuorumError` if the unit or the numbers are ambiguous, as in "Ti-6Al-4V".
    """
    return format_formula(read_atomic_fractions(text)) if is_in_percent(text) else text


def read_atomic_fractions(text: str) -> dict[str, float]:
    """Read an alloy in wt% or at%, to five decimals that add up to 1; raises `QuorumError`."""
    by_weight = {bool(unit[1]) for unit in _UNIT.finditer(text)}
    if len(by_weight) != 1:
        raise QuorumError(
            f'"{text:.60}" may be in weight or in atomic per cent; give either wt% or at%, as in '
            '"Ti-6Al-4V wt%"'
        )
    amounts = _read_percentages(text)
    if by_weight.pop():
        amounts = {x: percent / mass_Da(x) for x, percent in amounts.items()}
    parts = {x: round(_PARTS * n / sum(amounts.values())) for x, n in amounts.items()}
    parts[max(sorted(parts), key=parts.__getitem__)] += _PARTS - sum(parts.values())
    rarest = min(parts, key=parts.__getitem__)
    if not parts[rarest]:
        raise QuorumError(f'"{text:.60}" has less than 0.001 at% of {rarest}; leave it out')
    return {x: n / _PARTS for x, n in parts.items()}


def _read_percentages(text: str) -> dict[str, float]:
    """Read the per cent of each element. The first one is the balance if it has no number."""
    name = "".join(_UNIT.sub("", text).split())
    if _DASH.search(name) or name[:1].isdecimal():
        matches = [re.fullmatch(_NUMBER + _ELEMENT, x) for x in _DASH.split(name)]
    else:
        matches = [re.fullmatch(_ELEMENT + _NUMBER, x) for x in re.split("(?<=.)(?=[A-Z])", name)]
    numbers = {x["element"]: x["number"] for x in matches if x and atomic_numbers.get(x["element"])}
    if not len(numbers) == len(matches) > 1 or None in [*numbers.values()][1:]:
        raise QuorumError(
            f'got "{text:.60}", expected each element once, and a number for all but the first; '
            f"write it like {_EXAMPLES}"
        )
    total = sum(float(number or 0) for number in numbers.values())
    has_balance = None in numbers.values()
    if total >= 100 if has_balance else abs(total - 100) > _SUM_TOLERANCE_PERCENT:
        raise QuorumError(
            f'the numbers of "{text:.60}" add up to {total:g}, expected 100 with the balance; '
            f"write it like {_EXAMPLES}"
        )
    return {x: float(number) if number else 100 - total for x, number in numbers.items()}


def warn_of_interstitials(structure: str, elements: Iterable[str]) -> None:
    """Warn if a metallic lattice is to have elements on its sites that usually lie between them."""
    names = {*elements}
    small = sorted(names & INTERSTITIAL)
    if structure in ("fcc", "bcc", "hcp") and 0 < len(small) < len(names):
        warn(
            f"formula: puts {' and '.join(small)} on the sites of {structure}, although such atoms "
            "are usually interstitial; for that, give a cell with them as a file"
        )


@dataclass(frozen=True)
class Composition:
    """The elements of an alloy, and the sites that they share."""

    sites: Sequence[Mapping[str, float | Fraction]]  # atoms on each sublattice, in any common unit
    has_sites: bool = True  # False for a melt, or if the sublattices are not known

    @property
    def atomic_percent(self) -> dict[str, float]:
        """The share of each element in the atoms."""
        amounts: Counter[str] = Counter()
        for site in self.sites:
            amounts.update(site)
        return _to_percent(amounts)

    @property
    def weight_percent(self) -> dict[str, float]:
        """The share of each element in the mass."""
        return _to_percent({x: n * mass_Da(x) for x, n in self.atomic_percent.items()})

    def numbers(self) -> dict[str, Any]:
        """The composition for JSON."""
        return {
            "elements": [*self.atomic_percent],
            "atomic_percent": [*self.atomic_percent.values()],
            "weight_percent": [*self.weight_percent.values()],
            "site_percent": self._site_percent if self.has_sites else None,
            "occupancy_percent": self._occupancy_percent if self.has_sites else None,
        }

    @property
    def _site_percent(self) -> list[float]:
        sizes = [float(sum(site.values())) for site in self.sites]
        return [100 * size / sum(sizes) for size in sizes]

    @property
    def _occupancy_percent(self) -> list[list[float]]:
        return [[_to_percent(site).get(x, 0.0) for x in self.atomic_percent] for site in self.sites]

    def describe(self, name: str) -> str:
        """Write a sentence on the composition and the sites of the phase `name`."""
        parts = [f"{name} has {_list(self.atomic_percent)} at% ({_list(self.weight_percent)} wt%)"]
        if self.has_sites and len(self.sites) == 1:
            parts.append("all elements share all sites")
        elif self.has_sites:
            for site, percent in zip(self.sites, self._site_percent, strict=True):
                owners = f"{_list(_to_percent(site))} at% share"
                if len(site) == 1:
                    owners = f"{min(site)} alone has"
                parts.append(f"{owners} {percent:.3g} % of the sites")
        return "; ".join(parts)


def _to_percent(amounts: Mapping[str, float | Fraction]) -> dict[str, float]:
    return {x: float(100 * n / sum(amounts.values())) for x, n in amounts.items()}


def _list(percentages: Mapping[str, float]) -> str:
    """Write "Ti 86.2, Al 10.2, V 3.6"; a trace element gives all numbers more decimals."""
    decimals = 1 if min(percentages.values()) >= 1 else 3
    return ", ".join(f"{x} {round(percent, decimals):g}" for x, percent in percentages.items())
