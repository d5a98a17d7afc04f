"""The free energy of the antisite defects in an ordered crystal of two elements.

The crystal has a sublattice for each element. Without interactions, its antisites follow the model
of Wagner and Schottky. Interactions are a series in the site fractions of that model.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
from scipy.special import xlogy

from ..base.arrays import Array
from ..migrations.pickles import Restorable
from ..units import BOLTZMANN_EV_K
from .bases import Function
from .surface import FRACTION, TEMPERATURE

_PAIR_KT = 2.0, 80.0  # limits of the pair energy: no order is left below, and no antisite above


@dataclass(frozen=True, eq=False)
class TwoSublattices(Restorable, ABC):
    """The site fractions of a crystal as functions of the state. A call gives their mixing in eV.

    They follow from x and the *order*: the logit of the second element's fraction on its own sites,
    less that on the others. For antisites without interactions, this is their pair energy over kT.
    """

    stoichiometry: float  # x of the perfect crystal: the share of the second element's sites

    @abstractmethod
    def compute_order(self, states: Array) -> Array:
        """Return the order (…) at some states."""

    def compute_site_fractions(self, states: Array) -> tuple[Array, Array]:
        """Return the fractions (…) of antisites on the first element's sites, and on the others."""
        constant = np.exp(-np.minimum(self.compute_order(states), _PAIR_KT[1]))
        excess = np.clip(states[..., FRACTION], 0, 1) - self.stoichiometry
        # the law of mass action is a quadratic equation for the rarer kind
        rare_sites = np.where(excess > 0, self.stoichiometry, 1 - self.stoichiometry)
        linear = np.abs(excess) * (1 - constant) + constant
        absolute = constant * rare_sites * np.maximum(1 - rare_sites - np.abs(excess), 0)
        rare = 2 * absolute / (linear + np.sqrt(linear**2 + 4 * (1 - constant) * absolute))
        first = (rare + np.maximum(excess, 0)) / (1 - self.stoichiometry)
        second = (rare - np.minimum(excess, 0)) / self.stoichiometry
        return np.minimum(first, 1), np.minimum(second, 1)

    def compute_concentration(self, states: Array) -> Array:
        """Return the antisites of both kinds per atom."""
        first, second = self.compute_site_fractions(states)
        return (1 - self.stoichiometry) * first + self.stoichiometry * second

    def expand(self, states: Array, powers: Sequence[tuple[int, int]]) -> list[Array]:
        """Return the functions of an `AntisiteSeries`. They are even in the long-range order."""
        first, second = self.compute_site_fractions(states)
        excess = states[..., FRACTION] - self.stoichiometry
        disorder = (1 - (1 - first - second) ** 2) / 4
        pairs = 2 * self.stoichiometry * (1 - self.stoichiometry) * disorder
        return [excess, pairs, *(excess**i * disorder**j for i, j in powers)]

    def __call__(self, states: Array) -> Array:
        first, second = (
            xlogy(y, y) + xlogy(1 - y, 1 - y) for y in self.compute_site_fractions(states)
        )
        mixing = (1 - self.stoichiometry) * first + self.stoichiometry * second
        return np.asarray(BOLTZMANN_EV_K * states[..., TEMPERATURE] * mixing)


@dataclass(frozen=True, eq=False)
class FixedOrder(TwoSublattices):
    """Site fractions whose order is given: one number, or one for each of the states."""

    order: Any

    def compute_order(self, states: Array) -> Array:
        return np.asarray(self.order + np.zeros(states.shape[:-1]))


@dataclass(frozen=True)
class Antisites(TwoSublattices):
    """Antisites without interactions. A call gives their free energy per atom in eV.

    Each has half of the pair energy. The difference of the two kinds is linear in x, and is fitted.
    """

    pair_eV: float  # free energy of one antisite of each kind, extrapolated to 0 K
    pair_eV_K: float  # its slope
    # Diagrams up to version 3 were fitted with the upper limit on the energy too, which is a kink.
    has_capped_energy: bool = True

    def compute_pair_energy_eV(self, kelvins: Any) -> Array:
        """Return the free energy of one antisite of each kind, without the entropy of mixing."""
        least_eV, most_eV = (limit * BOLTZMANN_EV_K * kelvins for limit in _PAIR_KT)
        energy_eV = np.maximum(self.pair_eV + self.pair_eV_K * kelvins, least_eV)
        return np.asarray(np.minimum(energy_eV, most_eV) if self.has_capped_energy else energy_eV)

    def compute_order(self, states: Array) -> Array:
        kelvins = states[..., TEMPERATURE]
        return np.asarray(self.compute_pair_energy_eV(kelvins) / (BOLTZMANN_EV_K * kelvins))

    def expand(self, states: Array, powers: Sequence[tuple[int, int]]) -> list[Array]:
        """Return the functions of an `AntisiteSeries`, with powers of both kinds of antisites."""
        share = self.stoichiometry
        first, second = self.compute_site_fractions(states)
        terms = [states[..., FRACTION] - share, ((1 - share) * first + share * second) / 2]
        for i, j in powers:
            sites = min(1 - share if i else 1, share if j else 1)
            terms.append(sites * first**i * second**j)
        return terms

    def __call__(self, states: Array) -> Array:
        pair_eV = self.compute_pair_energy_eV(states[..., TEMPERATURE])
        return np.asarray(
            pair_eV * self.compute_concentration(states) / 2 + super().__call__(states)
        )


@dataclass(frozen=True)
class AntisiteSeries(Restorable):
    """Basis functions that vanish in the perfect crystal, each times those of the temperature.

    The first is the excess of the second element, and the next the number of antisite pairs per
    atom. Products of two small quantities follow, such as the two site fractions.
    """

    antisites: TwoSublattices
    of_temperature: Function
    degree: int

    @property
    def powers(self) -> list[tuple[int, int]]:
        """The powers of both site fractions in each product."""
        alone = [pair for k in range(2, self.degree + 1) for pair in ((k, 0), (0, k))]
        return [*alone, *(x for x in ((1, 1), (2, 1), (1, 2)) if sum(x) <= self.degree)]

    @property
    def degrees(self) -> Array:
        """The degree of each function of the site fractions."""
        return np.array([1, 1, *map(sum, self.powers)])

    def __call__(self, states: Array) -> Array:
        terms = self.antisites.expand(states, self.powers)
        products = np.stack(terms, -1)[..., None] * self.of_temperature(states)[..., None, :]
        return np.reshape(products, (*states.shape[:-1], -1))
