"""The graph of overlaps between runs, and the connected group of runs that serves a state.

MBAR cannot weigh runs against each other that have no configurations in common, such as a crystal
and its melt: it would put a transition midway between them. The nodes are runs and not states,
because heating and cooling may give two phases at one state.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import combinations
from typing import NamedTuple

import numpy as np

from ..averages.ensemble import reference_energies
from ..averages.positions import overlap_of
from ..base.arrays import Array
from ..base.reasons import Kind, Reason
from ..units import BAR_GPA, EV_A3_BAR, thermal_energy_eV
from .run import Run, volumes_A3

State = tuple[float, float]  # temperature in K, and pressure in bar or 0
LEAST_LINK = 0.01  # least overlap that links two runs; see tests/benchmarks/pools.py
_ROUNDING = 1e-3  # error of a target that the user types, over the range of all states


def state_of(run: Run) -> State:
    """Return the temperature in K and the pressure in bar of a run (0 without a pressure)."""
    return run.temperature_K, run.pressure_bar or 0.0


def state_in_words(*runs: Run) -> str:
    """Describe the state of a run, or the range of several, as "300 to 350 K and 1 GPa"."""

    def span(values: Sequence[float]) -> str:
        """Format the range of values as "300 to 350", or as one number if they are equal."""
        return " to ".join(dict.fromkeys(f"{x:g}" for x in (min(values), max(values))))

    words = f"{span([run.temperature_K for run in runs])} K"
    if runs[0].pressure_bar is None:
        return words
    return f"{words} and {span([state_of(run)[1] * BAR_GPA for run in runs])} GPa"


class Group(NamedTuple):
    """The runs that are pooled at a state, with a note on the others and a reason for doubt."""

    numbers: Sequence[int]
    notes: tuple[str, ...] = ()
    doubts: tuple[Reason, ...] = ()


class OverlapGraph:
    """Runs of one system, linked where their states are neighbours and their frames overlap.

    Attributes:
        links: pairs of numbers of runs, as few as connect each group; the lower state is first.
        groups: the numbers of the runs of each connected group, that of run 0 first.
    """

    def __init__(self, runs: Sequence[Run]) -> None:
        """Link the runs that are neighbours and overlap, nearest first, and find their groups."""
        self._runs = runs
        self._states = np.array([state_of(run) for run in runs])
        self._mean_eV = [run.energies_eV.mean(axis=1) for run in runs]
        self._sampled_eV = [
            reference_energies(x.energies_eV, x.reference) + (0 if x.bias_eV is None else x.bias_eV)
            for x in runs
        ]
        self._volumes_A3 = [np.zeros(1) if x.pressure_bar is None else volumes_A3(x) for x in runs]
        self.links: list[tuple[int, int]] = []
        labels = np.arange(len(runs))
        for a, b in self._pairs_by_distance():
            if labels[a] != labels[b] and self._are_neighbours(a, b) and self.overlap(a, b):
                labels[labels == labels[b]] = labels[a]
                self.links.append((a, b))
        self.groups: list[list[int]] = [
            np.flatnonzero(labels == x).tolist() for x in dict.fromkeys(labels)
        ]

    def _pairs_by_distance(self) -> list[tuple[int, int]]:
        """List all pairs of runs, first those with the fewest sampled states between them."""
        ranks = np.transpose([np.unique(x, return_inverse=True)[1] for x in self._states.T])
        distances = np.abs(ranks[:, None] - ranks).sum(axis=2)
        order = sorted(range(len(ranks)), key=lambda k: state_of(self._runs[k]))
        return sorted(combinations(order, 2), key=lambda pair: distances[pair])

    def _are_neighbours(self, a: int, b: int) -> bool:
        """Return whether no sampled state lies between those of the runs with the indices `a`, `b`.

        Other overlaps prove nothing: a supercooled melt has the energy of a much hotter crystal.
        """
        low, high = np.sort(self._states[[a, b]], axis=0)
        is_inside = (low < self._states) & (self._states < high)
        is_between = np.where(low == high, self._states == low, is_inside).all(axis=1)
        return bool((low == high).all() or not is_between.any())

    def reduced_differences(self, a: int, b: int) -> list[Array]:
        """Compute (U + bias + PV)/kT in the state of run `a` minus that in the state of run `b`.

        Returns:
            Two arrays, for the frames of run `a` and for those of run `b`.
        """

        def reduced(k: int, state: Array) -> Array:
            """Return (U + bias + PV)/kT of the frames of run `k`, at a `state` in K and bar."""
            work_eV = state[1] / EV_A3_BAR * self._volumes_A3[k]
            return np.asarray((self._sampled_eV[k] + work_eV) / thermal_energy_eV(state[0]))

        return [reduced(k, self._states[a]) - reduced(k, self._states[b]) for k in (a, b)]

    def overlap(self, a: int, b: int) -> bool:
        """Return whether runs `a` and `b` overlap in `reduced_differences`, energy and volume.

        The first alone cannot tell phases apart at one state, or along a line of coexistence.
        """
        quantities = [self.reduced_differences(a, b)]
        quantities += [[x[a], x[b]] for x in (self._mean_eV, self._volumes_A3)]
        return all(overlap_of(*pair) >= LEAST_LINK for pair in quantities)

    def states_with_two_phases(self) -> list[Run]:
        """Return one run for each state at which two runs do not overlap."""
        found = {
            state_of(self._runs[a]): self._runs[a]
            for a, b in combinations(range(len(self._runs)), 2)
            if state_of(self._runs[a]) == state_of(self._runs[b]) and not self.overlap(a, b)
        }
        return [*found.values()]

    def group_at(self, target: State) -> Group:
        """Choose the group whose states surround `target` (K, bar), or else the nearest group.

        The first group wins a tie. The result has a doubt if another group is equally near, or if
        the target lies in the gap between two groups.
        """
        ranges = np.ptp(self._states, axis=0)
        places = (self._states - target) / np.where(ranges > 0, ranges, np.inf)
        nearest = np.array([_nearest_in_hull(places[group]) for group in self.groups])
        distances = np.maximum(np.linalg.norm(nearest, axis=1), _ROUNDING)
        best, *others = np.argsort(distances.round(9), kind="stable")
        own = self._in_words(best)
        notes = tuple(f"left out: {self._in_words(k)}, without overlap with {own}" for k in others)
        advice = "give the runs of one phase alone; `quorum phases` finds the stable one"
        for k in others:
            both = f"{own}, which gave this value, and {self._in_words(k)}"
            if np.linalg.norm(nearest[k] - nearest[best]) <= 2 * _ROUNDING:
                fact = f"there seem to be two phases at this state: {both} do not overlap"
                return Group(self.groups[best], notes, (Reason(Kind.HYSTERESIS, fact, advice),))
            if distances[best] > _ROUNDING and (nearest[k] - nearest[best]) @ nearest[best] < 0:
                fact = f"this state lies in a gap without overlap between {both}"
                reason = Reason(Kind.DISTANT_STATES, fact, f"pool runs in between, or {advice}")
                return Group(self.groups[best], notes, (reason,))
        return Group(self.groups[best], notes)

    def _in_words(self, group: int) -> str:
        """Describe the group with this index in words: "the runs at 300 to 350 K (FILE, …)"."""
        runs = [self._runs[k] for k in self.groups[group]]
        paths = [*dict.fromkeys(run.table.path for run in runs)]
        files = paths[0] if len(paths) == 1 else f"{paths[0]}, …"
        return f"the {'run' if len(runs) == 1 else 'runs'} at {state_in_words(*runs)} ({files})"


def _nearest_in_hull(points: Array) -> Array:
    """Return the point (2,) of the convex hull of points (n, 2) that is nearest to the origin."""
    from scipy.optimize import nnls

    shares = nnls(np.vstack([points.T, np.ones(len(points))]), np.array([0.0, 0.0, 1.0]))[0]
    return np.asarray(shares @ points / shares.sum())
