"""Formulas of alloys, with fractions and parentheses: Al0.3CoCrFeNi, (TiZr)C, Ti0.5Zr0.5C."""

from __future__ import annotations

import math
import re
from collections.abc import Iterable, Mapping
from fractions import Fraction

from ase.data import atomic_numbers

from ....errors import QuorumError

Site = dict[str, Fraction]  # atoms per formula of the elements that share one kind of site
_NUMBER = r"(?:\d{1,4}(?:\.\d{1,5})?)?"
_TERM = rf"[A-Z][a-z]?{_NUMBER}"
_PART = re.compile(rf"\(((?:{_TERM}(?:, ?)?)+)\)({_NUMBER})|({_TERM})")


def is_plain(text: str) -> bool:
    """True if a formula has neither decimals nor parentheses."""
    return not set(text) & set(".(),")


def is_one_parenthesis(text: str) -> bool:
    """True for a formula such as (Ni3Al), which states that all its elements share all sites."""
    return bool(re.fullmatch(rf"\([^()]+\){_NUMBER}", text))


def sites_in(text: str) -> list[Site]:
    """The kinds of sites of a formula; raises `QuorumError` if it is none.

    Elements share a site if they stand in parentheses, or if their decimals add up to a whole
    number. Within parentheses only the ratios count: (TiZr)C is Ti0.5Zr0.5C. But if all numbers
    add up to 100 or to 1, as in Ni50(Co30Cr20), they are shares of the whole.
    """
    parts = [*_PART.finditer(text)]
    if not parts or "".join(part[0] for part in parts) != text:
        expected = "one such as Al0.3CoCrFeNi or (TiZr)C, with its capitals"
        raise QuorumError(f"{text!r:.60} is not a chemical formula; expected {expected}")
    counts = (
        re.findall(rf"[A-Z][a-z]?({_NUMBER})", part[0]) if not part[2] else [part[2]]
        for part in parts
    )
    total = sum(float(count or 1) for own in counts for count in own)
    has_shares = len(parts) > 1 and any(
        math.isclose(total, whole, rel_tol=0.002) for whole in (1, 100)
    )
    sites: list[Site] = []
    seen: set[str] = set()
    for inner, number, single in (part.groups() for part in parts):
        site: Site = {}
        for element, count in re.findall(rf"([A-Z][a-z]?)({_NUMBER})", inner or single):
            if not atomic_numbers.get(element):
                raise QuorumError(f"{text!r:.60} has {element}, which is no element; correct it")
            if element in seen or not Fraction(count or 1) * Fraction(number or 1):
                found = f"{element} twice" if element in seen else f"no {element}"
                raise QuorumError(f"{text!r:.60} has {found}; give each element one number above 0")
            site[element] = Fraction(count or 1)
            seen.add(element)
        if inner and (number or not has_shares):
            site = {
                element: n / total_of(site) * Fraction(number or 1) for element, n in site.items()
            }
        if sites and total_of(sites[-1]).denominator > 1:
            sites[-1] |= site
        else:
            sites.append(site)
    return sites


def total_of(site: Site) -> Fraction:
    """The atoms of a site per formula."""
    return sum(site.values(), Fraction(0))


def merged(sites: Iterable[Site]) -> Site:
    """All elements on one kind of site."""
    amounts: Site = {}
    for site in sites:
        amounts |= {element: amounts.get(element, 0) + n for element, n in site.items()}
    return amounts


def whole_counts(sites: Iterable[Site]) -> dict[str, int]:
    """The least whole numbers of atoms that have the ratios of a formula."""
    every = merged(sites)
    factor = math.lcm(*(n.denominator for n in every.values()))
    divisor = math.gcd(*(int(n * factor) for n in every.values()))
    return {element: int(n * factor) // divisor for element, n in every.items()}


def apportioned(site: Mapping[str, Fraction], n_atoms: int) -> dict[str, int]:
    """Whole numbers that add up to `n_atoms`, and come nearest to the ratios of a site."""
    exact = {element: n * n_atoms / total_of(dict(site)) for element, n in site.items()}
    counts = {element: math.floor(n) for element, n in exact.items()}
    by_remainder = sorted(exact, key=lambda element: (counts[element] - exact[element], element))
    for element in by_remainder[: n_atoms - sum(counts.values())]:
        counts[element] += 1
    return counts
