"""An alloy: elements that share sites of the user's cell, and their arrangements."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache
from typing import Any

import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.data import atomic_numbers
from numpy.random import Generator

from ...base.arrays import Integers
from ...errors import QuorumError, warn
from ...models.dft.inputs import MOMENTS, STATED, stated
from ...structures.composition import Composition, to_atomic_formula
from ...structures.sublattices import Sublattices
from ..common.cells import scaled

_TERM = r"([A-Z][a-z]?)\s*(\d+\.?\d*|\.\d+)?\s*"
_SAME = 2e-3  # largest difference of two fractions that are the same


def fractions_of(formula: str) -> dict[str, float]:
    """Atomic fractions of a formula such as Cu3Au or "Cu-30Ni wt%"; raises `QuorumError`."""
    try:
        formula = to_atomic_formula(formula)
    except QuorumError as error:
        raise QuorumError(f"formula: {error}") from None
    terms = re.findall(_TERM, formula) if re.fullmatch(rf"\s*({_TERM})+", formula) else []
    amounts = {element: float(amount or 1) for element, amount in terms}
    is_sound = all(atomic_numbers.get(x) and 0 < amount < np.inf for x, amount in amounts.items())
    if not (is_sound and len(amounts) == len(terms) > 1):
        raise QuorumError(
            f'formula: got "{formula:.40}", expected two elements or more, each once with a '
            'positive amount, as in "Cu0.75Au0.25"'
        )
    return {element: amounts[element] / sum(amounts.values()) for element in sorted(amounts)}


@dataclass(frozen=True)
class Alloy:
    """Elements that mix on all sites but those of the `fixed` elements."""

    fractions: dict[str, float]  # of the sites on which they mix
    fixed: tuple[str, ...]
    stated: dict[str, dict[str, Any]]  # initial moments and charges of the elements that mix

    @property
    def elements(self) -> tuple[str, ...]:
        """The elements that mix."""
        return (*self.fractions,)

    def sites(self, atoms: Atoms) -> Integers:
        """Indices of the sites on which elements mix."""
        return np.flatnonzero([symbol not in self.fixed for symbol in atoms.symbols])

    def counts(self, n_sites: int, rng: Generator | None = None) -> Integers:
        """Atoms of each element, at least one: nearest to the formula, or drawn site by site."""
        wanted = n_sites * np.array([*self.fractions.values()])
        first = (
            np.floor(wanted + 1e-9) if rng is None else rng.multinomial(n_sites, wanted / n_sites)
        )
        counts = np.maximum(first, 1).astype(int)
        while counts.sum() < n_sites:
            counts[np.argmax(wanted - counts)] += 1
        while counts.sum() > n_sites:
            counts[np.argmax(np.where(counts > 1, counts - wanted, -np.inf))] -= 1
        return counts

    def fractions_in(self, atoms: Atoms) -> dict[str, float]:
        """The part of the mixed sites of a structure that each element has."""
        symbols = atoms.symbols[self.sites(atoms)]
        return {element: symbols.count(element) / max(1, len(symbols)) for element in self.elements}

    def measure_composition(self, atoms: Atoms, is_melt: bool) -> Composition:
        """Count the atoms of a structure on the mixed sites, and on each of the others."""
        counts = Counter(atoms.symbols)
        groups = [self.elements, *((x,) for x in self.fixed)]
        return Composition([{x: counts[x] for x in group} for group in groups], not is_melt)

    def off_by(self, atoms: Atoms) -> float:
        """Largest difference between the fractions of a structure and those of the formula."""
        return max(abs(x - self.fractions[name]) for name, x in self.fractions_in(atoms).items())

    def arranged(self, atoms: Atoms, rng: Generator, *, is_exact: bool = True) -> Atoms:
        """A copy in a random arrangement. Unless `is_exact`, its composition is random too, as that
        of a small part of the alloy is."""
        n_sites = len(self.sites(atoms))
        symbols = np.repeat(self.elements, self.counts(n_sites, None if is_exact else rng))
        return self.filled(atoms, rng.permutation(symbols).tolist())

    def end_member(self, atoms: Atoms, element: str) -> Atoms:
        """A copy with one element on all mixed sites."""
        return self.filled(atoms, [element] * len(self.sites(atoms)))

    def filled(self, atoms: Atoms, symbols: Sequence[str]) -> Atoms:
        copy, sites = atoms.copy(), self.sites(atoms)
        copy.symbols[sites] = symbols
        for name, by_element in self.stated.items():
            values = np.array([by_element[symbol] for symbol in symbols], float)
            if not copy.has(name):
                copy.set_array(name, np.zeros((len(copy), *values.shape[1:])))
            copy.arrays[name][sites] = values
        return copy

    def resized(self, atoms: Atoms) -> Atoms:
        """A structure with the alloy's volume, scaled to a guess of that of its own composition."""
        volumes_A3 = np.array([atomic_volume_A3(element) for element in self.elements])
        if self.fixed or np.isnan(volumes_A3).any():
            return atoms
        own, usual = (
            [*x.values()] @ volumes_A3 for x in (self.fractions_in(atoms), self.fractions)
        )
        return scaled(atoms, (own / usual) ** (1 / 3))


@cache
def atomic_volume_A3(element: str) -> float:
    """Measured volume of an atom in its element's crystal; NaN if ASE has none."""
    try:
        crystal = bulk(element)
    except (ValueError, RuntimeError):
        return np.nan
    return float(crystal.get_volume() / len(crystal))


def _keep_sublattices(formula: str, sublattices: Sublattices, fixed: list[str]) -> list[str]:
    """Return the elements that keep their sites, by the occupancies of a CIF or else as `fixed`.

    The others are swapped among all remaining sites. That gets a warning if it joins sublattices,
    and raises `QuorumError` if the occupancies keep some of these elements apart.
    """
    shared = {x for site in sublattices.occupancies if len(site) > 1 for x in site}
    if shared and sublattices.has_composition(fractions_of(formula)):
        fixed = sorted(sublattices.amounts.keys() - shared)
    joined = [site for site in sublattices.occupancies if not site.keys() <= {*fixed}]
    if len(joined) > 1:
        fact = f'formula: "{formula}" mixes {len(joined)} sublattices of the cell {sublattices}'
        if shared and any(site.keys() != joined[0].keys() for site in joined):
            raise QuorumError(
                f"{fact}, expected one whose elements have no other; correct it, or give a cell "
                "with one element on all sites that are to mix"
            )
        warn(
            f"{fact}, so that the runs begin without its order; for the ordered crystal give no "
            "formula, and to keep an element on its sites give it the fraction that the cell has"
        )
    return fixed


def alloy_of(
    formula: str, cell: Atoms, moments: dict[str, float], sublattices: Sublattices | None = None
) -> Alloy:
    """The alloy of a formula on the sites of a cell; raises `QuorumError`.

    An element with the same fraction in both keeps its sites, if two others or more are left.
    `sublattices` are those of the file of a crystal, whose order is not lost in silence.
    """
    fractions, counts = fractions_of(formula), Counter(cell.get_chemical_symbols())
    fixed = [x for x, part in fractions.items() if abs(counts[x] / len(cell) - part) < _SAME]
    if len(fractions) - len(fixed) < 2 or sum(counts[x] for x in fixed) == len(cell):
        fixed = []
    if sublattices:
        fixed = _keep_sublattices(formula, sublattices, fixed)
    mixed = {element: part for element, part in fractions.items() if element not in fixed}
    if others := moments.keys() - mixed.keys():
        raise QuorumError(f"magnetic_moments: got {min(others)}, expected {', '.join(mixed)}")
    given: dict[str, dict[str, Any]] = {}
    is_mixed = np.array([symbol not in fixed for symbol in cell.symbols])
    for name in STATED:
        values = stated(cell).get(name, np.zeros(len(cell)))
        known: dict[str, Any] = dict(moments) if name == MOMENTS else {}
        if not (np.any(values[is_mixed]) or known):
            continue
        if known and values.ndim > 1:
            raise QuorumError("magnetic_moments: those of the cell are vectors; make them numbers")
        for element in (element for element in mixed if element not in known):
            own = np.unique(values[cell.symbols == element], axis=0)
            if len(own) != 1:
                example = ", ".join(f"{x} = …" for x in mixed)
                cure = f"give magnetic_moments = {{ {example} }}"
                raise QuorumError(
                    f"formula: the cell has no single value of {name} for {element}; "
                    + (cure if name == MOMENTS else "give a cell that has, or none")
                )
            known[element] = own[0].tolist()
        given[name] = known
    total = sum(mixed.values())
    return Alloy({element: part / total for element, part in mixed.items()}, (*fixed,), given)
