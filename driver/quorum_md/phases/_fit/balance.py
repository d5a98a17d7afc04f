"""Weighted sums of free energies, of one phase or of several, with both errors."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

import numpy as np

from ..._reasons import Kind, Reason, verdict_of
from ...arrays import Array
from ...averages._origin import Origin
from ...averages._result import PlainResult, from_members
from ...averages.verdict import SECOND_TO_FIRST_DOUBTFUL, SECOND_TO_FIRST_INVALID
from .._nuclei.term import doubts_on_order
from .free_energy import FreeEnergy
from .surface import Stencil, differentiated, value_at


class Balance:
    """m sums per atom, such as the difference of two phases at m states."""

    def __init__(self, parts: Iterable[tuple[FreeEnergy, Stencil]]) -> None:
        merged: dict[str, tuple[FreeEnergy, Stencil]] = {}
        for phase, stencil in parts:
            known = merged.get(phase.name)
            merged[phase.name] = phase, known[1].plus(stencil) if known else stencil
        self.parts = [*merged.values()]

    @classmethod
    def between(cls, first: FreeEnergy, second: FreeEnergy, states: Any) -> Balance:
        """g of the second phase less that of the first."""
        return cls([(first, value_at(states).times(-1)), (second, value_at(states))])

    def times(self, factors: Any) -> Balance:
        return Balance((phase, stencil.times(factors)) for phase, stencil in self.parts)

    def plus(self, other: Balance) -> Balance:
        return Balance([*self.parts, *other.parts])

    def moved(self, step: Array) -> Balance:
        """The same sums at states that lie a step (3,) away."""
        return Balance((phase, x._replace(states=x.states + step)) for phase, x in self.parts)

    def derivative(self, axis: int) -> Balance:
        """The derivatives of the sums along the temperature or the pressure."""
        return Balance((phase, differentiated(x, axis)) for phase, x in self.parts)

    def slope(self, axis: int) -> Array:
        """(m,) value of the `derivative`."""
        return self.derivative(axis).value

    @property
    def value(self) -> Array:
        """(m,) for the driving potential."""
        return np.asarray(sum(stencil.of(phase) for phase, stencil in self.parts))

    @property
    def run_variance(self) -> Array:
        """(m,) the part of the squared sampling error that more steps lower."""
        return np.asarray(sum(phase.fit.variance(stencil) for phase, stencil in self.parts))

    def term_variance(self, name: str = "") -> Array:
        """(m,) the part that comes from one of the `terms` of the phases, or from all."""
        terms = [
            (x, s) for phase, s in self.parts for n, x in phase.terms.items() if name in ("", n)
        ]
        return np.asarray(sum(term.variance(stencil) for term, stencil in terms))

    @property
    def sampling_error(self) -> Array:
        return np.sqrt(self.run_variance + self.term_variance())

    def of_members(self, kind: str = "shifts") -> tuple[Array, Array]:
        """The "shifts" or the "third" terms (K, m) of the members, and their noise (m,)."""
        surfaces = [(getattr(phase, kind), stencil) for phase, stencil in self.parts]
        if surfaces[0][0] is None:
            return np.empty((0, len(self.value))), 0 * self.value
        values = sum(stencil.of(surface) for surface, stencil in surfaces)
        noise = np.sqrt(sum(surface.variance(stencil) for surface, stencil in surfaces))
        return np.transpose(values), noise

    def doubts(self) -> list[Reason]:
        """Reasons against any of the sums."""
        doubts: dict[tuple[object, ...], Reason] = {}  # of each kind, that of the first state
        for phase, stencil in self.parts:
            # the states of a derivative are the middle of its differences
            places = (
                stencil.states if np.ptp(stencil.states[..., 2]) > 1e-3 else stencil.states[:, :1]
            )
            for state in np.unique(places.reshape(-1, 3).round(4), axis=0):
                for source, part in (("phase", phase), ("nuclei", phase.nuclei)):
                    for reason in part.doubts_at(state):
                        doubts.setdefault((phase.name, source, reason.kind, reason.level), reason)
        return [
            *doubts.values(),
            *doubts_on_cumulants(self.of_members()[0], *self.of_members("third")),
            *doubts_on_order([(x.nuclei, y) for x, y in self.parts], self.sampling_error),
        ]

    def result(
        self, origin: Origin, mean: Any = None, members: Any = None, judged: bool = True
    ) -> PlainResult:
        """The sums as a result of the shape of `mean`, which replaces their values if it is given.

        `members` (K, …) replace the members' values, which else are `mean` plus their shifts.
        """
        mean = self.value if mean is None else np.asarray(mean, dtype=float)
        shifts, noise = self.of_members()
        if members is None:
            members = mean + shifts.reshape(-1, *mean.shape)
        doubts = self.doubts() if judged else []
        return from_members(
            mean[()],
            self.sampling_error.reshape(mean.shape)[()],
            members,
            noise.reshape(mean.shape),
            verdict=verdict_of(doubts),
            reasons=doubts,
            origin=origin,
        )


def doubts_on_cumulants(shifts: Array, thirds: Array, noise: Array) -> list[Reason]:
    """The reason against shifts (K, m) whose third cumulants, with their noise (m,), are large."""
    if not len(shifts):
        return []
    size = np.sqrt(np.maximum((thirds**2).mean(axis=0) - 3 * noise**2, 0.0))
    ratio = (size / np.maximum(shifts.std(axis=0, ddof=1), 1e-9)).max()
    if ratio < SECOND_TO_FIRST_DOUBTFUL:
        return []
    text = (
        f"the third cumulant, which is left out, is {ratio:.2g} times the spread of the "
        "members: they differ too much for one run to tell of all"
    )
    level = "invalid" if ratio > SECOND_TO_FIRST_INVALID else "doubtful"
    return [Reason(Kind.HIGHER_ORDERS, text, "fit them to more data", level)]
