"""Averages of every member from one run, with both errors."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from ..averages.expansion import spread
from ..averages.mbar import solve_mbar
from ..averages.origin import Origin
from ..averages.result import Result
from ..base.arrays import Array
from ..base.reasons import Reason, take_sentences
from ..errors import progress
from ..units import BOLTZMANN_EV_K
from .spins import Sampled

_BLOCKS = 16  # number of jackknife blocks


@take_sentences
@dataclass(frozen=True)
class Estimate(Result):
    """A result with both errors; "…" is its shape.

    Attributes:
        value: (…) the result for the mean of the members.
        sampling_error, model_error: (…) standard errors; the model error is NaN for one member.
        members: (K, …) the result for each member.
        model_error_noise: (…) the members' standard deviation that sampling alone would give.
        verdict, reasons, origin: as in `Result`.
    """

    value: Array
    sampling_error: Array
    model_error: Array
    members: Array
    model_error_noise: Array | float = 0.0
    verdict: str = "ok"
    reason_details: list[Reason] = field(default_factory=list)
    origin: Origin = field(default=Origin(), repr=False, compare=False)

    @property
    def mean(self) -> Array:
        """(…) `value`, under the name that every result has."""
        return self.value


def with_errors(estimate: Callable[[NDArray[np.bool_]], Array], n: int) -> Estimate:
    """Jackknife errors of `estimate`, which maps a mask (n,) to (K + 1, …): members, then mean."""
    whole = estimate(np.ones(n, dtype=bool))
    block = np.arange(n) * _BLOCKS // n
    left_out = []
    with progress(_BLOCKS, "sampling errors", "blocks") as bar:
        for k in range(_BLOCKS):
            left_out.append(estimate(block != k))
            bar.update(1)
    parts = np.array(left_out)
    off = (parts - parts.mean(axis=0)) * np.sqrt(1 - 1 / _BLOCKS)
    members, centred = whole[:-1], off[:, :-1] - off[:, :-1].mean(axis=1, keepdims=True)
    model, _, noise = spread(members, (centred**2).sum(axis=0))
    return Estimate(whole[-1], np.sqrt((off[:, -1] ** 2).sum(axis=0)), model, members, noise)


class Pooled:
    """The measurements `kept` (n,) of all temperatures, pooled by MBAR for reweighting."""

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
        means = u.reshape(n_states, n_states, n_frames).mean(axis=2)  # (state, sampled state)
        steps = np.diff(means, axis=0)
        steps = (np.diagonal(steps) + np.diagonal(steps, offset=1)) / 2
        free = np.append(0.0, np.cumsum(steps))
        _, self._mixture = solve_mbar(u, np.full(n_states, float(n_frames)), free)

    def weights(self, member: int, temperature_K: float) -> Array:
        """Normalised weights of all measurements; member −1 is the mean."""
        u = self.energies_eV[:, member] / (BOLTZMANN_EV_K * temperature_K)
        exponent = self._shift - u - self._mixture
        weights = np.exp(exponent - exponent.max())
        return np.asarray(weights / weights.sum())

    def moments(self, member: int, temperature_K: float) -> tuple[float, float]:
        """⟨m²⟩, and ⟨m⁴⟩/⟨m²⟩²: 1 in perfect order; 5/3 without any, if m has three components."""
        weights = self.weights(member, temperature_K)
        second = float(weights @ self.order2)
        return second, float(weights @ self.order2**2) / second**2

    def ratio(self, member: int, temperature_K: float) -> float:
        """⟨m⁴⟩/⟨m²⟩² of a member at a temperature, see `moments`."""
        return self.moments(member, temperature_K)[1]

    def curves(self, member: int, temperatures_K: Array) -> Array:
        """(T, 3): order m, susceptibility N var(m)/kT in 1/eV, heat capacity in k_B per spin."""
        curves = np.empty((len(temperatures_K), 3))
        order = np.sqrt(self.order2)
        for t, temperature_K in enumerate(temperatures_K):
            kT = BOLTZMANN_EV_K * temperature_K
            weights, energy = self.weights(member, temperature_K), self.energies_eV[:, member] / kT
            mean, energy = weights @ order, energy - weights @ energy
            variance = weights @ self.order2 - mean**2
            curves[t] = mean, self.n_spins * variance / kT, weights @ energy**2 / self.n_spins
        return curves
