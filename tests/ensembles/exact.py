"""Exact averages of a model, from a list of its cells and arrangements with their weights."""

from __future__ import annotations

from collections.abc import Mapping
from itertools import product
from typing import NamedTuple

import numpy as np

from quorum_md.base.arrays import Array

# These constants are not those of the product, so that a wrong one there would show.
BOLTZMANN_EV_K = 8.617333262e-5
EV_A3_GPA = 160.2176634
N_SITES = 8  # atoms whose element may change
_SPACING = 1.3  # of the grid of an edge, in standard deviations; the error of a variance is 4e-4


class State(NamedTuple):
    """The thermodynamic state of a run."""

    temperature_K: float
    pressure_GPa: float = 0.0
    edges: str = ""  # those that are free: "z", "xy" or "xyz"; "iso" if all three are tied
    arrangements: str = "one"  # or "canonical", or "semi-grand"
    chemical_potential_eV: float = 0.0  # of the second element
    scale: float = 1.0  # a factor on the whole potential, in a Hamiltonian ladder
    volume_power: float = 2.0  # a barostat samples this power of each free edge, times d ln(edge)

    @property
    def kT_eV(self) -> float:
        return BOLTZMANN_EV_K * self.temperature_K


class Terms(NamedTuple):
    """The terms of a partition function. All arrays broadcast to (cells, arrangements)."""

    log_weight: Array  # without the pressure and the chemical potential
    energy_eV: Array
    energy_variance_eV2: Array | float  # of the positions in one cell and arrangement
    geometry: Mapping[str, Array | float]  # means of further quantities


def list_arrangements(state: State) -> Array:
    """Return (A, sites) zeros and ones, where 1 is the second element."""
    if state.arrangements == "one":
        return np.arange(N_SITES)[None] % 2
    every = np.array(list(product((0, 1), repeat=N_SITES)))
    return every if state.arrangements == "semi-grand" else every[every.sum(axis=1) == N_SITES // 2]


def list_cells(state: State, length_A: float, stiffness_eV_A2: float) -> tuple[Array, Array]:
    """Return (C, 3) edges in Å and the logarithm of their measure, for a spring on each edge."""
    if not state.edges:
        return np.full((1, 3), length_A), np.zeros(1)
    is_tied = state.edges == "iso"
    width_A = np.sqrt(state.kT_eV / stiffness_eV_A2 / (3 if is_tied else 1))
    centre_A = length_A - state.pressure_GPa / EV_A3_GPA * length_A**2 / stiffness_eV_A2
    grid_A = centre_A + _SPACING * width_A * np.arange(-4, 5)
    if is_tied:
        return np.outer(grid_A, np.ones(3)), (3 * state.volume_power - 1) * np.log(grid_A)
    cells_A = np.array(list(product(*(grid_A if x in state.edges else [length_A] for x in "xyz"))))
    return cells_A, (state.volume_power - 1) * np.log(cells_A).sum(axis=1)


def sum_terms(terms: Terms, cells_A: Array, state: State) -> dict[str, float]:
    """Return the averages and the fluctuation quantities, in eV, Å, GPa, K and k_B."""
    volumes_A3 = cells_A.prod(axis=1)[:, None]
    n_second = list_arrangements(state).sum(axis=1)
    work_eV = state.pressure_GPa / EV_A3_GPA * volumes_A3 - state.chemical_potential_eV * n_second
    logarithms = terms.log_weight - work_eV / state.kT_eV
    weights = np.exp(logarithms - logarithms.max())
    weights /= weights.sum()

    def average(values: Array | float) -> float:
        return float((weights * values).sum())

    def covary(first: Array, second: Array) -> float:
        return average((first - average(first)) * (second - average(second)))

    enthalpies_eV = terms.energy_eV + work_eV
    variance_eV2 = covary(enthalpies_eV, enthalpies_eV) + average(terms.energy_variance_eV2)
    means = {name: average(values) for name, values in terms.geometry.items()} | {
        "energy": average(terms.energy_eV),
        "volume": average(volumes_A3),
        "concentration": average(n_second / N_SITES),
        "heat_capacity": variance_eV2 / state.kT_eV**2,
    }
    if state.edges:
        scale = state.kT_eV * means["volume"]
        means["bulk_modulus"] = EV_A3_GPA * scale / covary(volumes_A3, volumes_A3)
        means["thermal_expansion"] = covary(volumes_A3, enthalpies_eV) / scale / state.temperature_K
    return means
