"""A phase of a run file: its box of atoms, its composition, and what the runs may do to it."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ...base.arrays import Integers
from ...base.files import fingerprint
from ...base.text import spell_in_ascii
from ...diagram.free_energy import ElementFractions
from ...lammps.cells import on_grid
from ...structures import ice_crystals
from ...structures.symmetry import is_disordered
from .alloy.sites import Alloy, Transmutation, transmutations
from .alloy.solution import Shared
from .input import ICES, PhaseTable
from .molecules import Molecule

_SLOWNESS = {False: {"state": 2, "anchor": 2}, True: {"state": 10, "anchor": 4}}  # by `is_melt`
_OF_ORDER = {"state": 2, "anchor": 4}  # the same for a crystal that has to find its chemical order


class Parent(NamedTuple):
    """A lattice with equivalent sublattices, on which the two elements may order."""

    name: str
    shape: tuple[float, float, float]  # the ratios of the edges of its orthogonal cell
    sites: tuple[tuple[float, float, float], ...]  # scaled
    sublattices: tuple[int, ...]  # of each site; an ordered phase has its second element last
    mesh: tuple[int, int, int]  # of a grid in the cell that has all sites

    @property
    def n_sublattices(self) -> int:
        return max(self.sublattices) + 1

    @property
    def is_continuous(self) -> bool:
        """True if the symmetry of the order allows a continuous transition."""
        return self.n_sublattices == 2


@dataclass(frozen=True, eq=False)
class Phase:
    """A phase before anything has run."""

    name: str
    table: PhaseTable
    atoms: Atoms  # the box with its ideal sites, in LAMMPS's orientation; a melt begins as this
    unit: Atoms  # the cell that a crystal repeats: atom i is on its site i % len(unit)
    freedom: str  # a key of `FREEDOMS`
    counts: Mapping[str, int]  # atoms of each element in the formula
    axis: tuple[str, ...] = ()  # the two elements of a T–x diagram; x is the fraction of the second
    molecule: Molecule | None = None  # of a molecular phase
    of_file: Atoms | None = None  # the structure that a file gave, which may have masses
    alloy: Alloy | None = None  # of an alloy by formula, and of a melt whose box is rounded
    suffix: str = ""  # of the name of its folder, if the run has chosen another box
    is_metastable: bool = False  # a random alloy that is also there with its order in equilibrium
    is_ordered: bool = False  # a compound with fractions, whose antisites give it that range
    shared: Shared = ()  # the elements of a pseudo-binary that are not in `axis`
    parent: Parent | None = None  # the lattice whose sublattices its runs hold, and whose g it has
    aliases: tuple[tuple[str, float], ...] = ()  # see `FreeEnergy`
    has_short_states: bool = False  # their first blocks are short, and the goals decide on more

    @property
    def stem(self) -> str:
        """The name of the phase, as the names of folders have it."""
        return spell_in_ascii(self.name) + (".sites" if self.parent else "")

    @property
    def is_melt(self) -> bool:
        return bool(self.table.melt)

    @property
    def is_solution(self) -> bool:
        return bool(self.table.fractions)

    @property
    def is_quenched(self) -> bool:
        """True for a random alloy, whose atoms keep their quasirandom arrangement in a run."""
        return self.alloy is not None and self.alloy.is_quenched

    @property
    def finds_order(self) -> bool:
        """True for an alloy whose atoms are exchanged, to bring their order to equilibrium."""
        return self.table.order == "equilibrium"

    @property
    def has_split_element(self) -> bool:
        """True for an alloy that has an element on several sublattices."""
        return self.alloy is not None and bool(self.alloy.sites_of_cell)

    @cached_property
    def is_one_arrangement(self) -> bool:
        """True for a file of an alloy that is to stand for all its arrangements."""
        has_entropy = self.table.residual_entropy_k and len(self.counts) > 1 and not self.molecule
        return bool(has_entropy) and is_disordered(self.unit)

    @cached_property
    def transmutations(self) -> list[Transmutation]:
        """The changes that lead from the atoms of the box to the fractions of the formula."""
        return transmutations(self.atoms, self.alloy, self.composition) if self.alloy else []

    @property
    def n_atoms(self) -> int:
        return len(self.atoms)

    @property
    def size(self) -> int:
        """Atoms in a molecule; 1 if the phase is not molecular."""
        return self.molecule.size if self.molecule else 1

    def slowness(self, kind: str) -> int:
        """Factor on the steps of a "state" or an "anchor": stiff bonds make a step short."""
        if self.finds_order:
            return _OF_ORDER[kind]
        return _SLOWNESS[self.is_melt][kind] if self.molecule else 1

    @property
    def composition(self) -> dict[str, float]:
        """Fraction of each element; meaningless for a solution."""
        return {element: n / sum(self.counts.values()) for element, n in self.counts.items()}

    @property
    def formula(self) -> str:
        """The composition in whole numbers, with the elements in alphabetical order."""
        divisor = math.gcd(*self.counts.values())
        numbers = sorted((name, n // divisor) for name, n in self.counts.items())
        return "".join(f"{name}{n}" if n > 1 else name for name, n in numbers)

    @property
    def lattice_and_formula(self) -> tuple[str, str, str]:
        return self.table.structure, self.table.file, self.formula

    @property
    def solution_lattice(self) -> str:
        """The sites on which it is a disordered solution at some states; "" if it never is one."""
        if self.parent and (self.parent.is_continuous or not self.is_ordered):
            return self.parent.name
        if self.has_own_sites:
            return ""
        return "melt" if self.is_melt else self.table.structure or self.table.file

    @property
    def fractions(self) -> tuple[float, float]:
        """Least and largest x; 0 without a composition axis."""
        if self.is_solution:
            return self.table.fractions[0], self.table.fractions[1]
        return self.stoichiometry, self.stoichiometry

    @property
    def stoichiometry(self) -> float:
        """x of a line, or of the perfect crystal of an ordered phase."""
        amounts = [self.counts.get(element, 0) for element in self.axis]
        return amounts[1] / sum(amounts) if amounts else 0.0

    @property
    def has_own_sites(self) -> bool:
        """True for a line or an ordered phase, in which swaps make antisites."""
        return self.is_ordered or not self.is_solution

    @property
    def reference_fractions(self) -> tuple[float, ...]:
        """The x at which the phase runs without swaps; a crystal has its reference states there."""
        ends = (x for x in (0.0, 1.0) if self.is_ordered and x in self.fractions)
        return (self.stoichiometry, *ends) if self.has_own_sites else (0.0, 1.0)

    def has_swaps_at(self, fraction: float) -> bool:
        """Return whether the runs at this x change the elements of atoms."""
        return all(abs(fraction - x) > 1e-9 for x in self.reference_fractions)

    def needs_exchanges_at(self, fraction: float) -> bool:
        """Return whether an anchor at this x must exchange atoms, to sum over arrangements."""
        is_mixed = not (self.is_melt or self.has_own_sites) and self.has_swaps_at(fraction)
        return self.finds_order or is_mixed

    @property
    def widest_fractions(self) -> tuple[float, float]:
        """The limits of `fractions`; antisites may take half of a sublattice, except on bcc."""
        x = self.stoichiometry
        is_bound = self.is_ordered and not (self.parent and self.parent.is_continuous)
        return (x / 2, (1 + x) / 2) if is_bound else (0.0, 1.0)

    @property
    def mixing_share(self) -> float:
        """The fraction of the atoms that x refers to."""
        return ElementFractions(self.axis, (), self.shared).mixing_share

    @property
    def n_mixing(self) -> int:
        """The number of atoms in the box that x refers to."""
        return round(self.mixing_share * self.n_atoms)

    def find_mixing_sites(self, box: Atoms) -> Integers:
        """Return the indices of the atoms that x refers to, in any box of this phase."""
        return np.flatnonzero(~np.isin(box.get_chemical_symbols(), [*dict(self.shared)]))

    def occupy(self, box: Atoms, fraction: float, ranks: Integers | None = None) -> Atoms:
        """Return a copy of a box of this phase with the composition that is nearest to x.

        The mixing sites with the lowest `ranks` get the second element, or the antisites.
        """
        sites = self.find_mixing_sites(box)
        order = np.arange(len(sites)) if ranks is None else np.argsort(ranks)
        is_second = (box.symbols == self.axis[1])[sites] & self.has_own_sites
        n_more = round(fraction * len(sites)) - is_second.sum()
        is_second[order[is_second[order] == (n_more < 0)][: abs(n_more)]] = n_more > 0
        occupied = box.copy()
        occupied.numbers[sites] = Atoms(self.axis).numbers[is_second.astype(int)]
        return occupied

    @property
    def residual_entropy_k(self) -> float:
        """Entropy per atom of the arrangements that the dynamics do not reach.

        Exchanges of like atoms make no new arrangement, not even within a molecule.
        """
        if self.table.residual_entropy_k is not None:
            return self.table.residual_entropy_k
        if self.alloy and not self.is_melt:
            return self.alloy.mixing_k(self.composition)
        return ice_crystals.RESIDUAL_ENTROPY_K / 3 if self.table.structure in ICES else 0.0

    @property
    def how_to_keep(self) -> str:
        """Advice for a phase that changes too soon."""
        keys = f"atoms = {2 * self.n_atoms}"
        if not self.is_melt and self.freedom not in ("fixed", "volume"):
            keys += " or hold_shape = true"
        elif self.suffix and self.table.hold_shape:
            keys += " and hold_shape = true"
        return f"it may last longer with {keys} in its line, under a new name"

    @property
    def composition_at(self) -> ElementFractions:
        """A function that gives the fraction of each element at the fractions x."""
        if self.is_solution:
            return ElementFractions(self.axis, (), self.shared)
        return ElementFractions(tuple(self.composition), tuple(self.composition.values()))

    def identity(self) -> str:
        """A digest of sites and elements, and of what the runs may do to them."""
        places = on_grid(self.atoms.get_scaled_positions(wrap=False), 1e4)
        shape = self.atoms.cell.array / self.atoms.get_volume() ** (1 / 3)
        held = np.round(shape + 1e-6, 3).tolist() if self.freedom in ("fixed", "volume") else None
        symbols = self.axis if self.is_solution else self.atoms.get_chemical_symbols()
        alloy: list[object] = [self.finds_order, sorted(self.counts.items())] if self.alloy else []
        if self.is_ordered or (self.is_solution and self.shared):
            alloy.append(self.occupy(self.atoms, self.reference_fractions[0]).numbers.tolist())
        if self.alloy and self.alloy.sites_of_cell:
            alloy.append(
                [
                    (element, str(n))
                    for site in self.alloy.sites
                    for element, n in sorted(site.items())
                ]
            )
        return fingerprint((self.is_melt, symbols, places, self.freedom, held, *alloy), 12)

    @property
    def lattice(self) -> Atoms:
        """The atoms that give a crystal its symmetry: its cell, or the oxygens of ice.

        The cell of an alloy has one element for each kind of site.
        """
        if self.alloy and self.alloy.sites_of_cell:  # two sublattices may have one main element
            numbers = np.add(self.alloy.sites_of_cell, 1)
            return Atoms(numbers, self.unit.positions, cell=self.unit.cell, pbc=True)
        return self.unit[::3] if self.table.structure in ICES else self.unit
