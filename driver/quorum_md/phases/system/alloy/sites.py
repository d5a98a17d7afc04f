"""The sites of an alloy: the lattice under its formula, and the atoms that occupy a box of it."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from fractions import Fraction
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ....base.arrays import Array, Integers
from ....base.elements import format_formula
from ....errors import QuorumError, warn
from ....lammps.cells import COMPOUNDS, named_cell
from ....structures.composition import warn_of_interstitials
from ....structures.sublattices import Sublattices
from ....structures.symmetry import is_disordered
from .formula import Site, apportioned, is_one_parenthesis, merged, sites_in, total_of
from .occupancies import distribute
from .quasirandom import Quasirandom


@dataclass(frozen=True)
class Alloy:
    """The elements of a phase that share sites, or that replace each other in a melt."""

    sites: tuple[Site, ...]
    is_quenched: bool = False  # a crystal whose atoms are never exchanged
    # the index into `sites` of each atom of the cell; only if an element has several sublattices
    sites_of_cell: tuple[int, ...] = ()

    @property
    def groups(self) -> list[tuple[str, ...]]:
        """The elements of each sublattice that has several."""
        return [tuple(site) for site in self.sites if len(site) > 1]

    def mixing_k(self, composition: dict[str, float]) -> float:
        """The ideal entropy of mixing of a crystal, in k per atom."""
        groups = [np.array([*site.values()]) for site in self.split(composition)]
        return float(-sum(c @ np.log(c / c.sum()) for c in groups))

    def split(self, composition: dict[str, float]) -> list[dict[str, float]]:
        """Divide the fraction of each element among its sublattices."""
        amounts = merged(self.sites)
        return [
            {
                element: composition[element] * float(n / amounts[element])
                for element, n in site.items()
            }
            for site in self.sites
        ]

    def index_sites(self, box: Atoms) -> Integers:
        """Return (N,) the index into `sites` of each atom in a box of whole cells."""
        if self.sites_of_cell:
            return np.tile(self.sites_of_cell, len(box) // len(self.sites_of_cell))
        by_element = {element: k for k, site in enumerate(self.sites) for element in site}
        return np.array([by_element[symbol] for symbol in box.symbols])

    def marks(self, symbols: Sequence[str]) -> Array:
        """(elements, N) 1 for the atoms of an element, 0 for others on its sublattice, else NaN."""
        names = np.asarray(symbols)
        return np.array([
            np.where(np.isin(names, group), names == element, np.nan)
            for group in self.groups for element in group
        ])  # fmt: skip


def on_lattice(structure: str, formula: str, a_A: float, c_A: float) -> tuple[Atoms, list[Site]]:
    """The cell of a named lattice with one element for each site of a formula, and those sites."""
    sites = sites_in(formula)
    if structure not in COMPOUNDS:
        sites = [merged(sites)]
        warn_of_interstitials(structure, sites[0])
    elif len(sites) != 2:
        raise QuorumError(
            f'formula: "{formula}" has {len(sites)} kinds of site, but {structure} has two; put '
            'the elements that share one into parentheses, as in "(TiZr)C"'
        )
    least = min(map(total_of, sites))
    host = "".join(f"{_host_of(site)}{total_of(site) / least}" for site in sites)
    if "/" in host:
        raise QuorumError(f'formula: "{formula}" leaves sites of {structure} empty; correct it')
    return named_cell(structure, host, a_A, c_A, ("cubic", "orthorhombic")), sites


def on_cell(
    unit: Atoms, sublattices: Sublattices, formula: str, is_quenched: bool
) -> tuple[Atoms, Alloy]:
    """The cell of a file with the main element on each site, and the alloy of a formula on it.

    Raises `QuorumError` if the formula does not fit the sublattices.
    """
    sites = sites_in(formula)
    amounts = merged(sites)
    if _mixes_everywhere(unit, sublattices, formula):
        return _with_hosts(unit, [amounts] * len(unit)), Alloy((amounts,), is_quenched)
    distributed = [] if sublattices.is_ordered else distribute(amounts, sublattices)
    overlaps = sum(map(len, distributed)) > len(amounts)
    if distributed and (is_quenched or not overlaps):
        unit = _with_hosts(unit, [distributed[k] for k in sublattices.of_atoms])
        if overlaps:
            return unit, Alloy(tuple(distributed), is_quenched, sublattices.of_atoms)
        # the arrangements of a stored folder depend on the order of the formula
        distributed.sort(key=lambda site: min(map([*amounts].index, site)))
        return unit, Alloy(tuple(distributed), is_quenched)
    by_element = _match_elements(unit, sites)
    if not by_element and distributed:
        raise QuorumError(
            f"order: the cell {sublattices} has an element on several sublattices, which swaps do "
            'not keep apart; take order = "random"'
        )
    if not by_element:
        raise QuorumError(_describe_misfit(formula, sublattices))
    if not sublattices.is_ordered:
        warn(f'formula: the sites of "{formula}" replace the occupancies {sublattices} of its file')
    unit = _with_hosts(unit, [by_element[symbol] for symbol in unit.symbols])
    return unit, Alloy(tuple(sites), is_quenched)


def _mixes_everywhere(unit: Atoms, sublattices: Sublattices, formula: str) -> bool:
    """True if a cell has no order to lose, or the formula asks for its loss."""
    if len(sublattices.occupancies) == 1 or is_one_parenthesis(formula):
        return True
    if len(sites_in(formula)) > 1 or not sublattices.is_ordered or not is_disordered(unit):
        return False
    warn(
        f'formula: "{formula}" mixes on all sites of the cell {sublattices}, which is taken for '
        "one arrangement of an alloy; put the whole formula into parentheses to confirm that"
    )
    return True


def _match_elements(unit: Atoms, sites: list[Site]) -> dict[str, Site]:
    """Find the site of a formula for each element of a compound; empty if they do not fit.

    A site replaces the element that it names, or else the only one that is left.
    """
    counts = Counter(unit.symbols)
    left = [element for element in counts if element not in merged(sites)]
    replaced = [[element for element in site if element in counts] or left for site in sites]
    if len(sites) == 1 or sorted(replaced) != sorted([element] for element in counts):
        return {}
    by_element = {element: site for (element,), site in zip(replaced, sites, strict=True)}
    n_formulas = {
        Fraction(counts[element]) / total_of(site) for element, site in by_element.items()
    }
    return by_element if len(n_formulas) == 1 else {}


def _describe_misfit(formula: str, sublattices: Sublattices) -> str:
    """Write the message for a formula that cannot occupy the sublattices of its file."""
    advice = 'give the elements and the number of each kind of site, as in "Ba(TiZr)O3"'
    if not sublattices.is_ordered:
        advice = f'give "{format_formula(sublattices.amounts)}" for these occupancies'
    return (
        f'formula: "{formula}" does not fit the sublattices of the cell {sublattices}; {advice}, '
        f'or "({format_formula(merged(sites_in(formula)))})" to mix all elements on all sites'
    )


def _with_hosts(unit: Atoms, sites: Sequence[Site]) -> Atoms:
    """A copy of a cell in which each atom is the host of its site."""
    unit = unit.copy()
    unit.set_chemical_symbols([*map(_host_of, sites)])
    return unit


def _host_of(site: Site) -> str:
    """The element that stands for a site in the cell of the lattice."""
    return max(sorted(site), key=lambda element: site[element])


def occupied(box: Atoms, alloy: Alloy) -> Atoms:
    """A box whose hosts have made room for the other elements, in no particular arrangement."""
    symbols, box = np.array(box.get_chemical_symbols(), dtype=object), box.copy()
    indices = alloy.index_sites(box)
    for k, site in enumerate(alloy.sites):
        own = np.flatnonzero(indices == k)
        symbols[own] = symbols_of(site, len(own))
    box.set_chemical_symbols(symbols.tolist())
    return box


def symbols_of(site: Site, n_sites: int) -> list[str]:
    """The elements of so many sites; raises `QuorumError` if one gets none."""
    counts = apportioned(site, n_sites)
    if rare := [element for element, n in counts.items() if not n]:
        factor = math.ceil(total_of(site) / (site[rare[0]] * n_sites))
        raise QuorumError(
            f"atoms: {n_sites} sites are too few for one atom of {rare[0]}; give at least "
            f"{factor} times the atoms"
        )
    return [element for element in sorted(counts) for _ in range(counts[element])]


def arrangements(box: Atoms, alloy: Alloy, seed: int) -> Iterator[Atoms]:
    """Ever new quasirandom arrangements of the atoms of a box."""
    symbols = np.array(box.get_chemical_symbols(), dtype=object)
    indices = alloy.index_sites(box)
    shared = np.flatnonzero([len(alloy.sites[k]) > 1 for k in indices])
    names, kinds = np.unique(symbols[shared], return_inverse=True)
    search = Quasirandom(box[shared], indices[shared])
    generator = np.random.default_rng(seed)
    while True:
        symbols[shared], atoms = names[search.arranged(kinds, generator)], box.copy()
        atoms.set_chemical_symbols(symbols.tolist())
        yield atoms


class Transmutation(NamedTuple):
    """A change of element on one sublattice."""

    old: str
    new: str
    atoms: Integers  # indices of the atoms of that sublattice
    fraction: float  # of all atoms of the box


def transmutations(box: Atoms, alloy: Alloy, composition: dict[str, float]) -> list[Transmutation]:
    """The changes that would give a box this composition."""
    changes = []
    indices = alloy.index_sites(box)
    for k, fractions in enumerate(alloy.split(composition)):
        own = np.flatnonzero(indices == k)
        counts = Counter(box.symbols[own])
        lack = {
            element: fractions[element] - counts[element] / len(box)
            for element in sorted(fractions)
        }
        while len(lack) > 1 and max(lack.values()) > 1e-9:
            new = max(lack, key=lack.__getitem__)
            old = min(lack, key=lack.__getitem__)
            part = min(lack[new], -lack[old])
            changes.append(Transmutation(old, new, own, part))
            lack[old] += part
            lack[new] -= part
    return changes
