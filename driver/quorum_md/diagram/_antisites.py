"""The free energy of the antisite defects in an ordered crystal of two elements.

The crystal has a sublattice for each element. Without interactions, its antisites follow the model
of Wagner and Schottky. Interactions are a series in the site fractions of that model.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
from scipy.special import xlogy

from ..arrays import Array
from ..units import BOLTZMANN_EV_K
from ._bases import Function
from ._surface import FRACTION, TEMPERATURE

_PAIR_KT = 2.0, 80.0  # limits of the pair energy: no order is left below, and no antisite above


@dataclass(frozen=True)
class Antisites:
    """Antisites without interactions. A call gives their free energy per atom in eV.

    Each has half of the pair energy. The difference of the two kinds is linear in x, and is fitted.
    """

    stoichiometry: float  # x of the perfect crystal: the share of the second element's sites
    pair_eV: float  # free energy of one antisite of each kind, extrapolated to 0 K
    pair_eV_K: float  # its slope
    # Diagrams up to version 3 were fitted with the upper limit on the energy too, which is a kink.
    has_capped_energy: bool = True

    def compute_pair_energy_eV(self, kelvins: Any) -> Array:
        """Return the free energy of one antisite of each kind, without the entropy of mixing."""
        least_eV, most_eV = (limit * BOLTZMANN_EV_K * kelvins for limit in _PAIR_KT)
        energy_eV = np.maximum(self.pair_eV + self.pair_eV_K * kelvins, least_eV)
        return np.asarray(np.minimum(energy_eV, most_eV) if self.has_capped_energy else energy_eV)

    def compute_site_fractions(self, states: Array) -> tuple[Array, Array]:
        """Return the fractions (…) of antisites on the first element's sites, and on the others."""
        kelvins = states[..., TEMPERATURE]
        pair_kT = self.compute_pair_energy_eV(kelvins) / (BOLTZMANN_EV_K * kelvins)
        constant = np.exp(-np.minimum(pair_kT, _PAIR_KT[1]))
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

    def __call__(self, states: Array) -> Array:
        kelvins = states[..., TEMPERATURE]
        first, second = (
            xlogy(y, y) + xlogy(1 - y, 1 - y) for y in self.compute_site_fractions(states)
        )
        mixing = (1 - self.stoichiometry) * first + self.stoichiometry * second
        energy_eV = self.compute_pair_energy_eV(kelvins) * self.compute_concentration(states) / 2
        return np.asarray(energy_eV + BOLTZMANN_EV_K * kelvins * mixing)


@dataclass(frozen=True)
class AntisiteSeries:
    """Basis functions that vanish in the perfect crystal, each times those of the temperature.

    The first is the excess of the second element, and the next the number of antisite pairs per
    atom. Products of the two site fractions follow.
    """

    antisites: Antisites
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
        share = self.antisites.stoichiometry
        first, second = self.antisites.compute_site_fractions(states)
        terms = [states[..., FRACTION] - share, ((1 - share) * first + share * second) / 2]
        for i, j in self.powers:
            sites = min(1 - share if i else 1, share if j else 1)
            terms.append(sites * first**i * second**j)
        products = np.stack(terms, -1)[..., None] * self.of_temperature(states)[..., None, :]
        return np.reshape(products, (*states.shape[:-1], -1))
