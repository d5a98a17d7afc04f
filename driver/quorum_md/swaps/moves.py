"""Trial moves of swap Monte Carlo: swaps of two atoms, and changes of one."""

from abc import ABC, abstractmethod
from bisect import bisect_right
from collections.abc import Mapping, Sequence
from itertools import accumulate, combinations
from typing import NamedTuple

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers, chemical_symbols

from ..base.arrays import Integers
from ..errors import QuorumError
from ..models.frozen import Change, near_rows


class Trial(NamedTuple):
    """A proposed change."""

    change: Change  # empty for a null move (like atoms)
    pair: tuple[int, int]  # atomic numbers: of a swap in the order of species, of a flip (from, to)
    work_eV: float = 0.0  # added to the energy difference: chemical potentials
    token: tuple[int, ...] = ()  # private data of the move, for `Move.accepted`


class Move(ABC):
    """A kind of trial move. Each trial has four uniform numbers; the last decides on acceptance.

    The reverse of a trial must be proposed as often as the trial.
    """

    @abstractmethod
    def start(self, atoms: Atoms, sites: Integers, species: tuple[int, ...]) -> None:
        """Begin with a structure; raises QuorumError if the move can change nothing in it.

        Args:
            sites: indices of the atoms that may change, ascending; all are of the `species`.
            species: atomic numbers that take part.
        """

    @abstractmethod
    def propose(self, u: Sequence[float]) -> Trial:
        """Return the trial that four uniform numbers `u` in [0, 1) give in the current state."""

    @abstractmethod
    def accepted(self, trial: Trial) -> None:
        """Update the state after a trial was accepted."""

    def state(self) -> dict[str, list[int]]:
        """Return the state of the move that a restart needs besides the structure."""
        return {}

    def restore(self, state: dict[str, list[int]]) -> None:  # noqa: B027 - most have no state
        """Continue from `state`, after `start` with the structure."""


def _check_species(numbers: Integers) -> None:
    """Raise `QuorumError` if the eligible sites' atomic `numbers` have fewer than two elements."""
    present = np.unique(numbers)
    if len(present) < 2:
        names = ", ".join(chemical_symbols[z] for z in present) or "none"
        raise QuorumError(f"swaps: the eligible sites hold {names}; expected at least two species")


class CanonicalSwap(Move):
    """Swap of two atoms: a pair of elements by weight, then a random site of each.

    Args:
        pairs: pairs of symbols with relative weights, as {("Nb", "W"): 1.0}, or a list of pairs of
            equal weight; by default all pairs, weighted by the number of pairs of atoms n_a n_b
    """

    def __init__(
        self, pairs: Mapping[tuple[str, str], float] | Sequence[tuple[str, str]] | None = None
    ):
        if pairs is not None and not isinstance(pairs, Mapping):
            pairs = dict.fromkeys(pairs, 1.0)
        self._given = pairs
        for pair, weight in (pairs or {}).items():
            two_elements = len(set(pair)) == len(pair) == 2 and set(pair) <= set(atomic_numbers)
            if not two_elements or not 0 < weight < np.inf:
                raise QuorumError(
                    f"swaps: got the pair {pair} with weight {weight}; expected two symbols, as "
                    "(Nb, W), and a positive weight"
                )

    def start(self, atoms: Atoms, sites: Integers, species: tuple[int, ...]) -> None:
        """List the sites of each species and weight the pairs; arguments as in `Move.start`."""
        numbers = atoms.numbers[sites]
        _check_species(numbers)
        self._species = species
        self._slots = [sites[numbers == z].tolist() for z in species]
        sizes = [len(slots) for slots in self._slots]
        chosen = [(a, b, float(sizes[a] * sizes[b])) for a, b in combinations(range(len(sizes)), 2)]
        if self._given is not None:
            chosen = []
            for pair, weight in self._given.items():
                if not {atomic_numbers[name] for name in pair} <= set(species):
                    raise QuorumError(f"swaps: pair {'-'.join(pair)} is not among the species")
                a, b = sorted(species.index(atomic_numbers[name]) for name in pair)
                chosen.append((a, b, float(weight) if sizes[a] and sizes[b] else 0.0))
        self._pairs = [(a, b) for a, b, weight in chosen if weight > 0]
        if not self._pairs:
            raise QuorumError("swaps: none of the listed pairs has atoms of both elements")
        weights = [weight for *_, weight in chosen if weight > 0]
        total = sum(weights)
        self._cumulative = [weight / total for weight in accumulate(weights)]

    def propose(self, u: Sequence[float]) -> Trial:
        """Choose a pair of species by u[0], and one site of each by u[1] and u[2]."""
        a, b = self._pairs[min(bisect_right(self._cumulative, u[0]), len(self._pairs) - 1)]
        p, q = int(u[1] * len(self._slots[a])), int(u[2] * len(self._slots[b]))
        i, j = self._slots[a][p], self._slots[b][q]
        x, y = self._species[a], self._species[b]
        change = ((i, y), (j, x)) if i < j else ((j, x), (i, y))
        return Trial(change, (x, y), token=(a, p, b, q))

    def accepted(self, trial: Trial) -> None:
        """Exchange the two sites between the lists of their species."""
        a, p, b, q = trial.token
        slots_a, slots_b = self._slots[a], self._slots[b]
        slots_a[p], slots_b[q] = slots_b[q], slots_a[p]

    def state(self) -> dict[str, list[int]]:
        """Return the sites of each atomic number, in the order on which later trials depend."""
        return {str(z): list(s) for z, s in zip(self._species, self._slots, strict=True)}

    def restore(self, state: dict[str, list[int]]) -> None:
        """Restore the lists of sites from the result of `state`."""
        self._slots = [list(state[str(z)]) for z in self._species]


class NeighborSwap(Move):
    """Swap of neighbours: a random site, then one of its neighbours; like pairs are null moves.

    Exchanges follow diffusion, and in strongly ordered alloys more of them are accepted.

    Args:
        distance_A: largest distance between neighbours, Å
    """

    def __init__(self, distance_A: float):
        if not 0 < distance_A < np.inf:
            raise QuorumError(f"swaps: distance_A = {distance_A}; expected a positive length in Å")
        self.distance_A = float(distance_A)

    def start(self, atoms: Atoms, sites: Integers, species: tuple[int, ...]) -> None:
        """Find the eligible neighbours of each site; arguments as in `Move.start`."""
        _check_species(atoms.numbers[sites])
        rows = near_rows(atoms, self.distance_A)
        self._sites = sites.tolist()
        allowed = set(self._sites)
        self._near = [[j for j in rows[i].tolist() if j != i and j in allowed] for i in self._sites]
        if not any(self._near):
            raise QuorumError(f"swaps: no two eligible atoms are within {self.distance_A:g} Å")
        self._numbers = atoms.numbers.tolist()
        self._order = {z: k for k, z in enumerate(species)}

    def propose(self, u: Sequence[float]) -> Trial:
        """Choose a site by u[0], and one of its neighbours by u[1]."""
        k = int(u[0] * len(self._sites))
        i, others = self._sites[k], self._near[k]
        j = others[int(u[1] * len(others))] if others else i
        x, y = self._numbers[i], self._numbers[j]
        if x == y:
            return Trial((), (x, x))
        change = ((i, y), (j, x)) if i < j else ((j, x), (i, y))
        return Trial(change, (x, y) if self._order[x] < self._order[y] else (y, x))

    def accepted(self, trial: Trial) -> None:
        """Record the new elements of the two sites."""
        for site, element in trial.change:
            self._numbers[site] = element


class Flip(Move):
    """A random site takes another random element.

    States have the weight exp(−(U − Σ_s μ_s N_s + W)/kT), with W = κ N Σ_s (c_s − c0_s)² and
    c_s = N_s/N. κ > 0 is the variance-constrained ensemble of Sadigh et al., Phys. Rev. B 85,
    184203 (2012), doi:10.1103/PhysRevB.85.184203, which reaches compositions inside a miscibility
    gap. Only differences of the μ_s matter.

    Args:
        chemical_potentials_eV: μ per symbol; absent ones are zero
        kappa_eV: κ, not negative; 0 is the semi-grand canonical ensemble
        concentrations: c0 per symbol, adding up to 1; needed where κ > 0
    """

    def __init__(
        self,
        chemical_potentials_eV: Mapping[str, float] | None = None,
        kappa_eV: float = 0.0,
        concentrations: Mapping[str, float] | None = None,
    ):
        self._mu = dict(chemical_potentials_eV or {})
        self._kappa = float(kappa_eV)
        self._target = dict(concentrations or {})
        total = sum(self._target.values())
        if not np.isfinite([total, sum(self._mu.values())]).all() or not 0 <= kappa_eV < np.inf:
            raise QuorumError(
                f"flips: kappa_eV = {kappa_eV}, chemical potentials {self._mu}, concentrations "
                f"{self._target}; expected finite numbers and no negative kappa_eV"
            )
        if self._target and not self._kappa:
            raise QuorumError("flips: concentrations act only with kappa_eV; give it, or neither")
        if self._kappa > 0 and abs(total - 1.0) > 1e-6:
            raise QuorumError(f"flips: concentrations add up to {total:g}; expected 1")

    def start(self, atoms: Atoms, sites: Integers, species: tuple[int, ...]) -> None:
        """Record the species of each site, and count them; arguments as in `Move.start`."""
        self._species = species
        names = [chemical_symbols[z] for z in species]
        for name in (*self._mu, *self._target):
            if name not in names:
                raise QuorumError(f"flips: {name} has a chemical potential; add it to species")
        if len(names) < 2 or not len(sites):
            raise QuorumError(
                f"flips: {len(sites)} eligible sites hold one of the species {', '.join(names)}; "
                "expected a site, and two species"
            )
        self._sites = sites.tolist()
        self._at = {site: species.index(atoms.numbers[site]) for site in self._sites}
        self._potential = [float(self._mu.get(name, 0.0)) for name in names]
        self._goal = [float(self._target.get(name, 0.0)) for name in names]
        self._count = [list(self._at.values()).count(k) for k in range(len(names))]

    def propose(self, u: Sequence[float]) -> Trial:
        """Choose a site by u[0], and its new element by u[1]."""
        site = self._sites[int(u[0] * len(self._sites))]
        old = self._at[site]
        new = int(u[1] * (len(self._species) - 1))
        new += new >= old
        work = self._potential[old] - self._potential[new]
        if self._kappa:
            # N Σ (c − c0)² after minus before, with one atom more and one less
            n = len(self._sites)
            excess_new = self._count[new] / n - self._goal[new]
            excess_old = self._count[old] / n - self._goal[old]
            work += self._kappa * 2.0 * (excess_new - excess_old + 1.0 / n)
        x, y = self._species[old], self._species[new]
        return Trial(((site, y),), (x, y), work_eV=work)

    def accepted(self, trial: Trial) -> None:
        """Record the new element of the site, and update the composition."""
        ((site, element),) = trial.change
        new = self._species.index(element)
        self._count[self._at[site]] -= 1
        self._count[new] += 1
        self._at[site] = new
