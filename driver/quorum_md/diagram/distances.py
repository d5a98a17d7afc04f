"""The distances ε of the members in one phase, which decide whether their free energies hold."""

from __future__ import annotations

from typing import Any, NamedTuple

import numpy as np

from ..base.arrays import Array
from .domain import Domain
from .surface import TEMPERATURE

# Widths of the average over neighbouring runs: in ln T, in parts of the range of P, and in x.
_WIDTHS = 0.15, 0.15, 0.05
LINK_REACH = 0.2  # in ln T, beyond the temperatures of the two sides of a link
_FRACTION_REACH = 0.16


class MemberLink(NamedTuple):
    """A run of one member by itself, which is linked to a state of the sampled potential."""

    member: int
    state: tuple[float, float, float]  # of the sampled potential
    temperature_K: float  # of the member
    reach_GPa: float  # the distance in pressure up to which the link serves
    fault: str = ""  # the words for its failure

    def reaches(self, states: Array) -> Any:
        """Return True for each of the states (…, 3) that this link serves, unless it has failed."""
        low, high = np.log(sorted([self.state[TEMPERATURE], self.temperature_K]))
        logs = np.log(states[..., TEMPERATURE])
        is_beside = np.abs(states - self.state)[..., 1:] <= [self.reach_GPa, _FRACTION_REACH]
        return is_beside.all(axis=-1) & (logs > low - LINK_REACH) & (logs < high + LINK_REACH)


class MemberDistances(NamedTuple):
    """ε of each member at the states of a phase; without states as long as no link has run."""

    states: Array  # (m, 3)
    values: Array  # (m, K)
    n_rows: Array  # (m,) of frames behind each row of `values`
    limit: float  # infinite for members that are a linear response
    advice: str  # how to run a member beyond the limit alone
    links: tuple[MemberLink, ...] = ()

    def mark_linked(self, states: Array) -> Any:
        """Return True (n, K) where a sound link of a member serves one of the states (n, 3)."""
        marks = np.zeros((len(states), self.values.shape[1]), dtype=bool)
        for link in (link for link in self.links if not link.fault):
            marks[:, link.member] |= link.reaches(states)
        return marks

    def list_links(self, member: int, states: Array) -> list[MemberLink]:
        """Return the sound and the failed links of a member near any of the states (n, 3)."""
        return [x for x in self.links if x.member == member and x.reaches(states).any()]

    def interpolate(self, states: Array, domain: Domain) -> Array:
        """Return ε (n, K) at states (n, 3). Nearby runs are pooled, since a short one is noisy."""
        gaps = states[:, None] - self.states
        gaps[..., TEMPERATURE] = np.log(states[:, None, TEMPERATURE] / self.states[:, TEMPERATURE])
        widths = np.multiply(_WIDTHS, [1, np.ptp(domain.pressures_GPa) + 1e-9, 1])
        squares = ((gaps / widths) ** 2).sum(axis=-1)
        weights = self.n_rows * np.exp((squares.min(axis=1, keepdims=True) - squares) / 2)
        return np.asarray(np.sqrt(weights @ self.values**2 / weights.sum(axis=1, keepdims=True)))


def weigh_distances(unlinked: Array, distances: Array) -> float:
    """Return the rms of ε (K,), with each member weighted by its likely part ε² of the variance.

    `unlinked` are the `distances` with 0 for the members that have run by themselves.
    """
    return float(np.sqrt(np.average(unlinked**2, weights=distances**2 + 1e-30)))
