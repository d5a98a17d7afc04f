"""The temperature at which magnetic order ends."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray
from scipy.optimize import brentq

from ..averages.equilibration import transient
from ..averages.ladders import plan
from ..averages.origin import Origin
from ..averages.timeseries import variance_of_mean
from ..averages.verdict import INDEPENDENT_DOUBTFUL, INDEPENDENT_INVALID
from ..base import checks
from ..base.arrays import Array, Integers
from ..base.checks import MAGNON_SPINS, at_most
from ..base.reasons import Kind, Reason, verdict_of
from ..errors import QuorumError, progress
from ..migrations.pickles import Restorable
from .couplings import Couplings, average_members, symmetrised, with_easy_axis
from .estimates import Estimate, Pooled, with_errors
from .ground_state import collinear_order
from .magnon_verdict import of_moments
from .moments import has_moments
from .order import highest_K, refuse_disorder, repeats_for
from .spins import Lattice, Sampled, Spins, directions

# --------------------------------------------------------------------------------------------------
# The verdict on a Curie temperature.

_MOST_SIZE_ERROR = 0.02  # of the Curie temperature; it was measured on lattices with less
_LONGEST_START = 0.2  # part of the measurements in which the order may still relax


def judge(large: Sampled, curie_K: float, size_error_K: float) -> tuple[str, list[Reason]]:
    """Verdict and reasons, from the order of the large lattice at the transition."""
    order2 = large.order2[:, np.abs(large.temperatures_K - curie_K).argmin()]
    n_independent = float(order2.var() / variance_of_mean(order2))
    reasons: list[Reason] = []
    if n_independent < INDEPENDENT_DOUBTFUL:
        reasons.append(
            Reason(
                Kind.SHORT_RUN,
                f"only {int(n_independent)} independent measurements at the transition, expected "
                f"{INDEPENDENT_DOUBTFUL:.0f}",
                "take more --measurements",
                level="invalid" if n_independent < INDEPENDENT_INVALID else "doubtful",
            )
        )
    if (n_start := transient(order2)) > _LONGEST_START * len(order2):
        reasons.append(
            Reason(
                Kind.DRIFT,
                f"the order still relaxes in the first {n_start} of {len(order2)} measurements",
                "take more --measurements",
            )
        )
    if size_error_K > _MOST_SIZE_ERROR * curie_K:
        reasons.append(
            Reason(
                Kind.FINITE_SIZE,
                f"the size of the lattices changes the result by {size_error_K / curie_K:.1%}, "
                f"expected at most {_MOST_SIZE_ERROR:.0%}",
                "take more --spins",
            )
        )
    return verdict_of(reasons), reasons


def judge_order(couplings: Couplings) -> list[Reason]:
    """A reason if the best collinear order contradicts the moments of the files."""
    if not has_moments(couplings) or len(couplings.atoms) > MAGNON_SPINS:  # the search is dense
        return []
    mean = symmetrised(average_members(couplings, range(couplings.n_members)))
    flips, signs = collinear_order(mean)
    in_next_cell = -signs if flips.any() else signs
    return of_moments(np.tile(mean.moments_muB[0], 2), np.append(signs, in_next_cell))


# --------------------------------------------------------------------------------------------------
# The temperature at which magnetic order ends.

_RANGE = 0.5, 1.2  # lowest and highest temperature, in Curie temperatures
_SEARCH = 24  # number of temperatures in the short runs that find the range
_SHORT = 100  # measurements at each of them
_LOWEST = 0.1  # the lowest of them, in units of the mean-field Curie temperature
_ACCEPTANCE = 0.3
_CURVE_POINTS = 40
_LEAST_SAMPLES = 0.1  # a member's effective samples at any temperature, relative to the mean's
# At the Curie temperature, ⟨m²⟩ falls as L^(2 − d − η) with the length L of d-dimensional lattices.
# For d = 3, η hardly depends on the number of components of a spin (arXiv:cond-mat/0110336).
_ETA = {2: 0.25, 3: 0.0375}
# The crossings of ⟨m²⟩ and of ⟨m⁴⟩/⟨m²⟩² differ on finite lattices. For d = 3 they err to opposite
# sides, and the result is their mean; for d = 2 it is the first, which errs less. The error is
# about this fraction of their difference, as measured for the Heisenberg model (sc, bcc, fcc), the
# Ising model (sc, square), layers with a weak easy axis, and weakly coupled layers.
_SIZE_ERROR = {2: 0.5, 3: 0.25}


@dataclass(frozen=True)
class Magnet(Restorable):
    """Magnetic order against temperature: the result of `curie_temperature`.

    Attributes:
        curie_K: Curie temperature, or Néel temperature of an antiferromagnet. Its sampling error
            includes `size_error_K`.
        mean_field_K: (K,) mean-field Curie temperatures; upper bounds if there is no anisotropy.
        temperatures_K: (T,) temperatures of the curves.
        curves: (T, 3) order m, susceptibility N var(m)/kT in 1/eV, heat capacity in k_B per spin.
        alone: members too far from the mean to be reweighted, which had runs of their own.
        n_spins: sizes of the small and the large lattice. The mean comes from the large one, the
            members' differences from the mean come from the small one.
        size_error_K: error of the Curie temperature because the lattices are finite.
    """

    curie_K: Estimate
    mean_field_K: Array
    temperatures_K: Array
    curves: Estimate
    alone: tuple[int, ...]
    n_spins: tuple[int, int]
    size_error_K: float = 0.0


def curie_temperature(
    couplings: Couplings,
    *,
    n_spins: int = 1000,
    n: int = 1000,
    range_K: tuple[float, float] | None = None,
    easy_axis_eV: Array | None = None,
    seed: int = 0,
) -> Magnet:
    """Curie temperature, magnetisation, susceptibility and heat capacity, with both errors.

    Args:
        n_spins: approximate size of the larger of two lattices; the other has half its edges.
        n: measurements at each temperature, each after three sweeps.
        range_K: lowest and highest temperature; by default found by short runs of both lattices.
        easy_axis_eV: (3, 3) K e eᵀ, for couplings without a single-ion anisotropy of their own.

    Raises:
        QuorumError: the spins do not order, or the transition is outside the range.
    """
    at_most("--spins", n_spins, checks.SPINS)
    at_most("--measurements", n, checks.MEASUREMENTS)
    couplings = with_easy_axis(couplings, easy_axis_eV)
    repeats = repeats_for(couplings, n_spins)
    n_pairs = len(couplings.pairs) * int(np.prod(repeats)) * 2 ** len(directions(couplings))
    advice = "take fewer --spins, or leave out the farthest couplings"
    at_most("lattice", n_pairs, checks.LATTICE_PAIRS, "pairs of spins", advice)
    small = Lattice(couplings, repeats)
    refuse_disorder(couplings, small)
    runs = _sample(couplings, small, repeats, range_K, n, seed)
    curie = with_errors(runs.curie_K, n)
    first, second = runs.crossings_K(Pooled(runs.small), Pooled(runs.large))
    size_error = _SIZE_ERROR[runs.d] * abs(second - first)
    _, reasons = judge(runs.large, float(curie.value), size_error)
    reasons += judge_order(couplings)
    judged: dict[str, Any] = {"verdict": verdict_of(reasons), "reason_details": reasons}
    error_K, origin = np.hypot(curie.sampling_error, size_error), Origin("Curie temperature", "K")
    return Magnet(
        replace(curie, sampling_error=error_K, origin=origin, **judged),
        small.mean_field_K,
        runs.grid_K,
        replace(with_errors(lambda kept: runs.curves(kept, curie), n), **judged),
        tuple(runs.alone),
        (runs.small.n_spins, runs.large.n_spins),
        size_error,
    )


@dataclass(frozen=True)
class _Runs:
    """The runs behind one Curie temperature.

    Attributes:
        small, large: runs of the two lattices, driven by the mean; `small` has member energies.
        alone: runs of the small lattice driven by one member, for members far from the mean.
        grid_K: temperatures of the curves.
        d: number of dimensions.
    """

    small: Sampled
    large: Sampled
    alone: dict[int, Sampled]
    grid_K: Array
    d: int

    def far_members(self) -> list[int]:
        """Members that have few effective samples in the run of the mean."""
        pool, everyone = Pooled(self.small), range(-1, self.small.energies_eV.shape[2])
        n_eff = np.array(
            [[1 / np.sum(pool.weights(k, T) ** 2) for T in self.grid_K] for k in everyone]
        )
        return np.flatnonzero((n_eff[1:] < _LEAST_SAMPLES * n_eff[0]).any(axis=1)).tolist()

    def _members(self, kept: NDArray[np.bool_]) -> tuple[Pooled, list[tuple[int, Pooled]]]:
        """The pool of the small lattice, and for every member its index in a pool and that pool."""
        shared = Pooled(self.small, kept)
        own = {k: (0, Pooled(run, kept)) for k, run in self.alone.items()}
        return shared, [own.get(k, (k, shared)) for k in range(self.small.energies_eV.shape[2])]

    def crossings_K(self, small: Pooled, large: Pooled) -> tuple[float, float]:
        """Curie temperatures of the mean, by ⟨m²⟩ and by ⟨m⁴⟩/⟨m²⟩² of both lattices."""

        def second(T: float) -> float:
            return _growth(self.d) * large.moments(-1, T)[0] / small.moments(-1, T)[0]

        def fourth(T: float) -> float:
            return small.moments(-1, T)[1] / large.moments(-1, T)[1]

        return self._end(second), self._end(fourth)

    def curie_K(self, kept: NDArray[np.bool_]) -> Array:
        """Curie temperatures (K + 1,) of the members and their mean, from the measurements `kept`.

        A member's is where its ⟨m⁴⟩/⟨m²⟩² on the small lattice equals the mean's at its transition.
        """
        small, members = self._members(kept)
        crossings = self.crossings_K(small, Pooled(self.large, kept))
        mean = float(np.mean(crossings[: self.d - 1]))
        level = small.moments(-1, mean)[1]

        def end(k: int, pool: Pooled) -> float:
            return self._end(lambda T: level / pool.moments(k, T)[1])

        ends = np.array([*(end(k, pool) for k, pool in members), *crossings[: self.d - 1]])
        outside = np.flatnonzero((ends <= self.grid_K[0]) | (ends >= self.grid_K[-1]))
        if len(outside):
            which = f"member {outside[0]}" if outside[0] < len(members) else "the mean"
            raise QuorumError(
                f"Curie temperature: by {which}, the order does not end between "
                f"{self.grid_K[0]:.0f} and {self.grid_K[-1]:.0f} K; state another --range, or take "
                "more --measurements"
            )
        return np.array([*ends[: len(members)], mean])

    def _end(self, order: Callable[[float], float]) -> float:
        """Temperature where the noisy ratio `order` falls below 1, or else an end of the grid."""
        k = _above_1(np.array([order(T) for T in self.grid_K]))
        if k in (0, len(self.grid_K)):
            return float(self.grid_K[min(k, len(self.grid_K) - 1)])
        return float(brentq(lambda T: order(T) - 1, self.grid_K[k - 1], self.grid_K[k]))

    def curves(self, kept: NDArray[np.bool_], curie: Estimate) -> Array:
        """Curves (K + 1, T, 3) of the members and their mean, from the measurements `kept`."""
        (small, members), large = self._members(kept), Pooled(self.large, kept)
        # temperatures at which the mean is as far from its transition as a member is from its own
        scaled_K = np.outer(curie.value / curie.members, self.grid_K)
        scaled_K = np.clip(scaled_K, self.grid_K[0], self.grid_K[-1])
        curves = [
            pool.curves(k, self.grid_K) + large.curves(-1, T) - small.curves(-1, T)
            for (k, pool), T in zip(members, scaled_K, strict=True)
        ]
        return np.array([*curves, large.curves(-1, self.grid_K)])


def _above_1(ratios: Array) -> int:
    """Count the noisy ratios before they fall below 1, as the count with the largest product."""
    return int(np.cumsum([0.0, *np.log(np.maximum(ratios, 1e-3))]).argmax())


def _growth(d: int) -> float:
    """⟨m²⟩ of a lattice over that of one with twice its edges, at the Curie temperature."""
    return float(2 ** (d - 2 + _ETA[d]))


def _ladder(lattice: Lattice, range_K: tuple[float, float]) -> Array:
    return plan(*range_K, 2.0 * lattice.n, acceptance=_ACCEPTANCE).temperatures_K


def _sample(
    couplings: Couplings,
    small: Lattice,
    repeats: Integers,
    range_K: tuple[float, float] | None,
    n: int,
    seed: int,
) -> _Runs:
    """Run the small lattice, one with twice its edges, and members that are far from the mean."""
    along = directions(couplings)
    twice = np.where(np.isin(range(3), along), 2 * repeats, repeats)
    large = Lattice(average_members(couplings, range(couplings.n_members)), twice)

    def moves(range_K: tuple[float, float], *lattices: Lattice) -> float:
        return sum((1.2 * n * x.n * len(_ladder(x, range_K)) for x in lattices), 0.0)

    with progress(100, "Curie temperature", "%") as bar:
        work = _Work(bar)
        if range_K is None:
            search = 1.2 * _SHORT * _SEARCH * (small.n + large.n)
            work.plan(search + moves(_RANGE, small, large))
            range_K = _search(small, large, len(along), seed, work.add)
        limits_K = range_K

        def run(lattice: Lattice, number: int) -> Sampled:
            return Spins(lattice, _ladder(lattice, limits_K), seed + number).run(n, done=work.add)

        work.plan(moves(limits_K, small, large))
        grid_K = np.linspace(*limits_K, _CURVE_POINTS)
        runs = _Runs(run(small, 1), run(large, 2), {}, grid_K, len(along))
        alone = {k: Lattice(average_members(couplings, [k]), repeats) for k in runs.far_members()}
        work.plan(moves(limits_K, *alone.values()))
        for k, lattice in alone.items():
            runs.alone[k] = run(lattice, 3 + k)
    return runs


class _Work:
    """Progress of several runs, in percent of the moves of all spins."""

    def __init__(self, bar: Any) -> None:
        self._bar, self._done, self._planned = bar, 0.0, 0.0

    def plan(self, moves: float) -> None:
        """State how many moves are still to come."""
        self._planned = self._done + moves

    def add(self, moves: int) -> None:
        """Count moves that were made."""
        self._done += moves
        self._bar.update(max(0, int(100 * self._done / self._planned) - self._bar.n))


def _search(
    small: Lattice,
    large: Lattice,
    d: int,
    seed: int,
    done: Callable[[int], None],
) -> tuple[float, float]:
    """Range of temperatures around the Curie temperatures of all members, from short runs."""
    bound = float(small.mean_field_K.mean())
    kelvin = np.geomspace(_LOWEST * bound, highest_K(small), _SEARCH)
    m2_small, m2_large = (
        Spins(lattice, kelvin, seed).run(_SHORT, done=done).order2.mean(axis=0)
        for lattice in (small, large)
    )
    ratios = _growth(d) * m2_large / m2_small
    k = _above_1(ratios)
    if k in (0, _SEARCH):
        raise QuorumError(
            f"Curie temperature: no order ends between {kelvin[0]:.0f} and {kelvin[-1]:.0f} K; "
            "state a --range"
        )
    above, below = np.log(ratios[[k - 1, k]])
    mean = kelvin[k - 1] * (kelvin[k] / kelvin[k - 1]) ** (above / (above - below))
    members = mean * small.mean_field_K / bound
    return float(_RANGE[0] * members.min()), float(_RANGE[1] * members.max())
