"""The atoms of a formula, distributed over the sublattices that the occupancies of a CIF give."""

from __future__ import annotations

from collections import Counter

from ....structures.sublattices import Sublattices
from .formula import Site, total_of


def distribute(amounts: Site, sublattices: Sublattices) -> list[Site]:
    """Put each element on the sublattices where the cell has it; empty if that is not possible.

    The formula sets the occupancies if only one way fills all sites. Otherwise those of the cell
    are kept, provided that the formula is their rounded composition.
    """
    if amounts.keys() != sublattices.amounts.keys():
        return []
    sites = _solve_occupancies(amounts, sublattices)
    if not sites and sublattices.has_composition(amounts):
        sites = sublattices.sites
    return [{element: site[element] for element in amounts if site.get(element)} for site in sites]


def _solve_occupancies(amounts: Site, sublattices: Sublattices) -> list[Site]:
    """Find the one distribution that fills all sites exactly; empty if there are none or many."""
    sizes = sublattices.sizes
    unplaced = {element: n * sum(sizes) / total_of(amounts) for element, n in amounts.items()}
    sites: list[Site] = [{} for _ in sizes]
    unknown = [
        (k, element) for k, occupancy in enumerate(sublattices.occupancies) for element in occupancy
    ]
    while unknown:
        n_elements = Counter(k for k, _ in unknown)
        n_sublattices = Counter(element for _, element in unknown)
        determined = [
            (k, element) for k, element in unknown if 1 in (n_elements[k], n_sublattices[element])
        ]
        if not determined:
            return []
        k, element = determined[0]
        amount = sizes[k] - total_of(sites[k]) if n_elements[k] == 1 else unplaced[element]
        if amount < 0:
            return []
        sites[k][element] = amount
        unplaced[element] -= amount
        unknown.remove((k, element))
    return sites if [*map(total_of, sites)] == sizes and not any(unplaced.values()) else []
