"""Averages of every member from one run, with both errors."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from ..arrays import Array
from ..averages.ensemble import solve_mbar
from ..averages.expansion import spread
from ..errors import progress
from ..units import BOLTZMANN_EV_K
from .spins import Sampled

_BLOCKS = 16  # that are left out one by one


@dataclass(frozen=True)
class Estimate:
    """A result with both errors; "…" is its shape.

    Attributes:
        value: (…) of the mean of the members.
        sampling_error, model_error: (…) the latter NaN for one member.
        members: (K, …).
    """

    value: Array
    sampling_error: Array
    model_error: Array
    members: Array


def with_errors(estimate: Callable[[NDArray[np.bool_]], Array], n: int) -> Estimate:
    """Errors of `estimate`: measurements to use (n,) -> (K + 1, …) of members and their mean."""
    whole = estimate(np.ones(n, dtype=bool))
    block = np.arange(n) * _BLOCKS // n
    left_out = []
    with progress(_BLOCKS, "sampling errors", "blocks") as bar:
        for k in range(_BLOCKS):
            left_out.append(estimate(block != k))
            bar.update(1)
    parts = np.array(left_out)
    off = (parts - parts.mean(axis=0)) * np.sqrt(1 - 1 / _BLOCKS)
    members, apart = whole[:-1], off[:, :-1] - off[:, :-1].mean(axis=1, keepdims=True)
    model, *_ = spread(members, (apart**2).sum(axis=0))
    return Estimate(whole[-1], np.sqrt((off[:, -1] ** 2).sum(axis=0)), model, members)


class Pooled:
    """Measurements `kept` (n,) at all temperatures, with weights for every member at any other."""

    def __init__(self, run: Sampled, kept: slice | NDArray[np.bool_] = slice(None)) -> None:
        energies = run.energies_eV[kept].transpose(1, 0, 2)  # (S, n, K)
        n_states, n_frames, _ = energies.shape
        self.n_spins = run.n_spins
        mean = energies.mean(axis=2, keepdims=True)
        self.energies_eV = np.concatenate([energies, mean], axis=2).reshape(n_states * n_frames, -1)
        self.energies_eV -= mean.mean()
        self.order2 = run.order2[kept].T.ravel()
        u = self.energies_eV[:, -1] / (BOLTZMANN_EV_K * run.temperatures_K[:, None])
        self._shift = u.min(axis=0)
        u -= self._shift
        # free energies to start from: thermodynamic integration by trapezoids
        means = u.reshape(n_states, n_states, n_frames).mean(axis=2)  # of a state, in frames of one
        steps = np.diff(means, axis=0)
        steps = (np.diagonal(steps) + np.diagonal(steps, offset=1)) / 2
        free = np.append(0.0, np.cumsum(steps))
        _, self._mixture = solve_mbar(u, np.full(n_states, float(n_frames)), free)

    def weights(self, member: int, temperature_K: float) -> Array:
        """Of all measurements, with sum 1; member −1 is the mean."""
        u = self.energies_eV[:, member] / (BOLTZMANN_EV_K * temperature_K)
        exponent = self._shift - u - self._mixture
        weights = np.exp(exponent - exponent.max())
        return np.asarray(weights / weights.sum())

    def moments(self, member: int, temperature_K: float) -> tuple[float, float]:
        """⟨m²⟩, and ⟨m⁴⟩/⟨m²⟩²: 1 in perfect order; 5/3 without any, if m has three components."""
        weights = self.weights(member, temperature_K)
        second = float(weights @ self.order2)
        return second, float(weights @ self.order2**2) / second**2

    def curves(self, member: int, temperatures_K: Array) -> Array:
        """(T, 3): order m, susceptibility N var(m)/kT in 1/eV, heat capacity in k_B a spin."""
        found = np.empty((len(temperatures_K), 3))
        order = np.sqrt(self.order2)
        for t, temperature_K in enumerate(temperatures_K):
            kT = BOLTZMANN_EV_K * temperature_K
            weights, energy = self.weights(member, temperature_K), self.energies_eV[:, member] / kT
            mean, energy = weights @ order, energy - weights @ energy
            variance = weights @ self.order2 - mean**2
            found[t] = mean, self.n_spins * variance / kT, weights @ energy**2 / self.n_spins
        return found
