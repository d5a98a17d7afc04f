"""Ladders of thermodynamic states: exchanges between them, how replicas mix, and their spacing.

Decisions depend only on reduced energies u = (E + P V)/kT of the replicas in the states: minus the
logarithm of the probability of a configuration in a state. E includes a bias, a weighted baseline
and the springs of ring polymers.

An attempt has one round or several. A round proposes to exchange the configurations of disjoint
pairs of states, and the Metropolis criterion decides on each pair. So every round leaves the joint
distribution of all states unchanged.
"""

import math
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from typing import Any

import numpy as np
import numpy.typing as npt

from ..base import checks
from ..base.arrays import Array, Integers
from ..base.checks import at_least, at_most, expect, one_of
from ..errors import QuorumError
from ..units import BOLTZMANN_EV_K, EV_A3_GPA

SCHEMES = ("neighbors", "random_neighbors", "all_pairs", "gibbs")
RARE = 0.1  # acceptance below which replicas hardly mix
# counters of the random number generator that are reserved for an attempt: more than it needs
_ATTEMPT_COUNTERS = 1 << 40


def reduced_energies(
    energies_eV: npt.ArrayLike,
    temperatures_K: npt.ArrayLike,
    pressures_GPa: Sequence[float | None] | None = None,
    volumes_A3: npt.ArrayLike | None = None,
) -> Array:
    """Return the dimensionless energies u = (E + P V)/kT (R, S) of every replica in every state.

    Args:
        energies_eV: (R,) energies of the replicas if all states have the same potential, or (R, S)
            energies in every state; infinite if a state forbids a configuration.
        temperatures_K: (S,) temperatures, with S = R.
        pressures_GPa, volumes_A3: (S,) pressures and (R,) volumes, if volumes change.

    Raises:
        QuorumError: only some of the states have a pressure, or the volumes are missing.
    """
    kelvin = np.asarray(temperatures_K, dtype=float)
    energies = np.asarray(energies_eV, dtype=float).reshape(len(kelvin), -1)
    pressures = np.array(pressures_GPa, dtype=float)  # nan for None
    if not np.isnan(pressures).all():
        if np.isnan(pressures).any() or volumes_A3 is None:
            raise QuorumError("pressure_GPa: give all states one, and volumes_A3; or none")
        energies = energies + np.asarray(volumes_A3)[:, None] * (pressures / EV_A3_GPA)
    return np.asarray(energies / (BOLTZMANN_EV_K * kelvin))


class Counts:
    """Base class of counters that survive a restart. `_counted` names their attributes."""

    _counted: tuple[str, ...] = ()

    def state(self) -> dict[str, Any]:
        """Return the counters for a checkpoint in JSON."""
        return {name: np.asarray(getattr(self, name)).tolist() for name in self._counted}

    def restore(self, state: Mapping[str, Any]) -> None:
        """Restore the counters from `state()`; raise `QuorumError` for another number of states."""
        for name in self._counted:
            now = np.asarray(getattr(self, name))
            stored = np.asarray(state[name], dtype=now.dtype)
            if stored.shape != now.shape:
                raise QuorumError(f"checkpoint of the exchanges: {name}: it is of other states")
            setattr(self, name, stored if stored.ndim else stored.item())


@dataclass
class Exchange(Counts):
    """Exchanges between *n* states.

    Args:
        n: number of states, and of replicas.
        seed: seed of the random numbers, 0 to 2¹²⁸ − 1.
        scheme: "neighbors": pairs (0, 1), (2, 3), … in one round, (1, 2), (3, 4), … in the next.
            "random_neighbors": one of these two rounds by chance. "all_pairs": every pair once, in
            the rounds of a tournament with random places. "gibbs": n such tournaments, after which
            the permutation is nearly independent of the one before (Chodera & Shirts,
            doi:10.1063/1.3660669).
        per_attempt: number of times that the scheme is applied in one attempt.

    Attributes:
        permutation: (S,) the replica in each state.
        number: number of attempts so far.
        proposed, accepted: (S, S) numbers of exchanges between states s < t.
        probability: (S, S) sums of the probabilities of acceptance of the proposed exchanges.

    An attempt depends only on the seed, its number, u and the permutation. Attempt k uses the
    uniform random numbers of the counters k·2⁴⁰, k·2⁴⁰ + 1, … in this order. A round takes n of
    them, and each pair uses the one of its lower state.
    """

    n: int
    seed: int
    scheme: str = "neighbors"
    per_attempt: int = 1
    _counted = ("number", "permutation", "proposed", "accepted", "probability")

    def __post_init__(self) -> None:
        """Check the settings, put replica k into state k, and set all counters to 0."""
        at_least("states to exchange", self.n, 1)
        one_of("scheme", self.scheme, SCHEMES)
        check_size(self.n, self.scheme, self.per_attempt)
        self.number = 0
        self.permutation: Integers = np.arange(self.n)
        self.proposed: Integers = np.zeros((self.n, self.n), dtype=np.int64)
        self.accepted = self.proposed.copy()
        self.probability = np.zeros((self.n, self.n))

    def attempt(self, u: npt.ArrayLike) -> Integers:
        """Make the next attempt, from reduced energies u of every replica in every state.

        Args:
            u: (n, n) u[replica, state]. `decide` takes it in the order of the states.

        Returns:
            (n,) the replica in each state after the attempt.

        Raises:
            QuorumError: u has another shape, or is NaN somewhere.
        """
        matrix = np.asarray(u, dtype=float)
        if matrix.shape != (self.n, self.n) or np.isnan(matrix).any():
            bad = np.flatnonzero(np.isnan(matrix).any(axis=-1)).tolist()
            raise QuorumError(f"reduced energies: got shape {matrix.shape}, NaN for replicas {bad}")
        permutation = self.permutation.copy()
        for low, high, drawn in self._rounds():
            a = permutation[low]
            b = permutation[high]
            with np.errstate(invalid="ignore"):  # inf − inf is never accepted
                log_ratio = matrix[a, low] + matrix[b, high] - matrix[a, high] - matrix[b, low]
                p = np.exp(np.minimum(0.0, log_ratio))
            yes = drawn < p
            permutation[low] = np.where(yes, b, a)
            permutation[high] = np.where(yes, a, b)
            # pairs of one round are disjoint, so that no element is counted twice
            self.proposed[low, high] += 1
            self.accepted[low, high] += yes
            self.probability[low, high] += np.nan_to_num(p)
        self.permutation = permutation
        self.number += 1
        return permutation

    def decide(self, u: npt.ArrayLike) -> Integers:
        """Make the next attempt, with configurations indexed by their state instead of replica.

        Args:
            u: (S, S) reduced energy of the configuration of each state in every state.

        Returns:
            (S,) the state whose configuration each state receives.
        """
        place = np.argsort(self.permutation)  # state of each replica
        return np.asarray(place[self.attempt(np.asarray(u, dtype=float)[place])])

    def needed(self) -> npt.NDArray[np.bool_]:
        """Return a mask (S, S) of the elements of u that the next `decide` may read."""
        return np.asarray(self.wanted()[self.permutation])

    def wanted(self) -> npt.NDArray[np.bool_]:
        """Return a mask (R, S) of the elements of u that the next `attempt` may read."""
        rounds = list(self._rounds())
        result = np.full((self.n, self.n), len(rounds) > 1)
        for low, high, _ in rounds:
            for replicas in (self.permutation[low], self.permutation[high]):
                result[replicas, low] = result[replicas, high] = True
        return result

    def _rounds(self) -> Iterator[tuple[Integers, Integers, Array]]:
        """Yield, for each round of the next attempt, the pairs of states that may exchange.

        A round is three arrays: the lower state of each pair, its upper state, and the uniform
        random number for its Metropolis test.
        """
        if self.scheme in ("neighbors", "random_neighbors"):
            for index, row in enumerate(self._uniforms(self.per_attempt)):
                parity = (self.number * self.per_attempt + index) % 2
                if self.scheme == "random_neighbors":
                    parity = int(row[-1] < 0.5)  # no pair has the last state as its lower one
                # two states have only one pair, which is in every round
                low = np.arange(parity if self.n > 2 else 0, self.n - 1, 2)
                yield low, low + 1, row[low]
            return
        n_rounds = self.n - 1 + self.n % 2
        tournaments = self.per_attempt * (self.n if self.scheme == "gibbs" else 1)
        all_rows = self._uniforms(tournaments * (n_rounds + 1))
        for rows in all_rows.reshape(tournaments, n_rounds + 1, self.n):
            places = np.argsort(rows[0], kind="stable")
            for first, second, row in zip(*_tournament(self.n), rows[1:], strict=True):
                low = np.minimum(places[first], places[second])
                yield low, np.maximum(places[first], places[second]), row[low]

    def _uniforms(self, rows: int) -> Array:
        """Return the uniform random numbers (rows, n) of the next attempt."""
        source = np.random.Philox(key=self.seed, counter=self.number * _ATTEMPT_COUNTERS)
        return np.random.Generator(source).random((rows, self.n))


def check_size(n: int, scheme: str, per_attempt: int) -> None:
    """Raise `QuorumError` if n states are too many, or an attempt needs too many random numbers.

    The arguments are those of `Exchange`.
    """
    at_most("states to exchange", n, checks.STATES)
    n_numbers = per_attempt * n ** {"all_pairs": 2, "gibbs": 3}.get(scheme, 1)
    name = f'per_attempt = {per_attempt} with {n} states and the scheme "{scheme}"'
    advice = "lower it" if per_attempt > 1 else 'take the scheme "neighbors"'
    at_most(name, n_numbers, checks.RANDOM_NUMBERS, "random numbers for each attempt", advice)


@lru_cache(maxsize=8)
def _tournament(n: int) -> tuple[Integers, Integers]:
    """Return a round-robin tournament of n players, as two arrays (rounds, pairs) of opponents."""
    last = n - 1 + n % 2  # the last one keeps its seat at a table, and all others move on by one
    turns = np.arange(last)[:, None]
    table = np.hstack([(np.arange(last) + turns) % last, np.full_like(turns, last)])
    first = table[:, : last // 2 + 1]
    second = table[:, : last // 2 : -1]
    complete = (first < n) & (second < n)  # an odd n leaves one without a partner in each round
    return first[complete].reshape(last, -1), second[complete].reshape(last, -1)


_BOTTOM, _TOP = 1, 2  # the end of the ladder at which a replica was last; 0 for none yet


class Mixing(Counts):
    """How replicas move along the ladder, counted from the permutation after each attempt.

    The first permutation that `add` gets must be that before any attempt.

    Attributes:
        round_trips: (R,) number of times that each replica went from the lowest state to the
            highest and back.
        transitions: (S, S) number of times that a replica in state s was in state t `lag` attempts
            later, counted every `lag` attempts.
        from_top, from_bottom: (S,) visits of replicas that were last in the highest or in the
            lowest state.

    The default lag of 2 is one turn of even and odd pairs. Transitions from odd attempts are not
    counted: they belong to another Markov chain, with other eigenvalues.
    """

    _counted = (
        *("lag", "attempts", "round_trips", "transitions", "from_top", "from_bottom"),
        *("_last", "_turned", "_before"),
    )

    def __init__(self, n: int, lag: int = 2) -> None:
        """Start counting for `n` states, with transitions taken over `lag` attempts."""
        self.lag, self.attempts = lag, -1  # the first permutation is not an attempt
        self.transitions = np.zeros((n, n), dtype=np.int64)
        self.round_trips, self.from_top, self.from_bottom = np.zeros((3, n), dtype=np.int64)
        self._last, self._before = np.zeros((2, n), dtype=np.int64)
        self._turned = np.zeros(n, dtype=bool)

    def add(self, permutation: npt.ArrayLike) -> None:
        """Count the permutation (S,) after a further attempt: the replica in each state."""
        replicas = np.asarray(permutation, dtype=np.int64)
        self.attempts += 1
        bottom = replicas[0]
        top = replicas[-1]
        # a round trip began at the bottom, and was at the top since
        self.round_trips[bottom] += self._turned[bottom]
        self._turned[bottom] = False
        self._turned[top] |= self._last[top] == _BOTTOM
        self._last[bottom], self._last[top] = _BOTTOM, _TOP
        last = self._last[replicas]
        self.from_top += last == _TOP
        self.from_bottom += last == _BOTTOM
        if self.attempts % self.lag == 0:
            states = np.argsort(replicas)
            if self.attempts > 0:
                self.transitions[self._before, states] += 1
            self._before = states

    @property
    def fraction_from_top(self) -> Array:
        """(S,) part of the visits by replicas that were last at the top, f(T); NaN without visits.

        It is a straight line from 0 to 1 if no part of the ladder holds replicas back (Katzgraber
        et al., doi:10.1088/1742-5468/2006/03/P03018).
        """
        with np.errstate(invalid="ignore"):
            return np.asarray(self.from_top / (self.from_top + self.from_bottom))

    @property
    def eigenvalue(self) -> float:
        """Second largest modulus of the eigenvalues of the transition matrix over `lag` attempts.

        It is 1 if replicas never mix, 0 if they forget their state at once, and NaN before the
        first transition.
        """
        sums = self.transitions.sum(axis=1, keepdims=True)
        if not sums.all():
            return float("nan")
        sizes = np.sort(np.abs(np.linalg.eigvals(self.transitions / sums)))
        return float(sizes[:-1].max(initial=0.0))

    @property
    def relaxation_attempts(self) -> float:
        """Attempts after which the memory of a replica's state has fallen to 1/e, or infinity."""
        value = self.eigenvalue
        if value >= 1.0 - 1e-12:
            return float("inf")
        return float(-self.lag / np.log(value)) if value > 0 else value


def acceptance(proposed: npt.ArrayLike, accepted: npt.ArrayLike) -> Array:
    """Return the fraction (S − 1,) of proposed exchanges between neighbours that were accepted.

    The result has less noise if `accepted` is the sum of their probabilities. It is NaN for pairs
    without a proposal.

    Args:
        proposed, accepted: (S, S) the counters of an `Exchange`.
    """
    with np.errstate(invalid="ignore"):
        return np.asarray(np.diagonal(accepted, offset=1) / np.diagonal(proposed, offset=1))


def statistics_table(
    exchange: Exchange,
    mixing: Mixing,
    temperatures_K: Sequence[float],
    pressures_GPa: Sequence[float | None],
) -> str:
    """Format the acceptance and mixing of a replica exchange as a table with a row per state.

    The numbers of a pair are in the row of its lower state. A pressure of None means constant
    volume.
    """
    shares = [*acceptance(exchange.proposed, exchange.accepted), np.nan]
    means = [*acceptance(exchange.proposed, exchange.probability), np.nan]
    columns: dict[str, tuple[str, Any]] = {
        "state": ("13d", range(exchange.n)),
        "temperature_K": ("13.4f", temperatures_K),
        "pressure_GPa": ("13.6g", np.array(pressures_GPa, dtype=float)),
        "proposed": ("13d", [*np.diagonal(exchange.proposed, 1), 0]),
        "accepted": ("13d", [*np.diagonal(exchange.accepted, 1), 0]),
        "acceptance": ("13.4f", shares),
        "probability": ("13.4g", means),
        "from_top": ("13.4f", mixing.fraction_from_top),
        "round_trips": ("13d", mixing.round_trips),
    }
    lines = [
        f"# replica exchange of {exchange.n} states: {exchange.number} attempts, "
        f"{int(mixing.round_trips.sum())} round trips of all replicas",
        f"# mixing: a replica forgets its state in {mixing.relaxation_attempts:.4g} attempts "
        f"(eigenvalue {mixing.eigenvalue:.4f} of {mixing.lag} attempts)",
        "# proposed, accepted, acceptance: exchanges with the next state; probability: the mean "
        "with which they were accepted, the same with less noise; nan: there is no next state",
        "# pressure_GPa: nan at constant volume",
        "# from_top: share of the replicas here that were last in the highest state, 0 to 1 in "
        "even steps where nothing holds them back",
        "# round_trips: of the replica that started here, from the lowest state to the highest and "
        "back",
        "# " + " ".join(f"{name:>13}" for name in columns).removeprefix("  "),
    ]
    for row in zip(*(values for _, values in columns.values()), strict=True):
        cells = zip(row, columns.values(), strict=True)
        lines.append(" ".join(f"{value:{form}}" for value, (form, _) in cells))
    return "\n".join(lines) + "\n"


# --- Spacing of temperatures ----------------------------------------------------------------------
# The overlap of the energies at T₁ and T₂ depends on the length ℓ = ½ ∫ √(C/k) d ln T between them,
# with the heat capacity C = dE/dT (that of the enthalpy if the volume changes). Lengths add up
# along the ladder. For Gaussian energies, the mean acceptance of a pair is erfc ℓ. The time for a
# round trip is a lower bound: it assumes that energies are forgotten between attempts (Syed et al.,
# doi:10.1111/rssb.12464).


def geometric(low_K: float, high_K: float, n: int) -> Array:
    """Return n temperatures in K with equal ratios, from `low_K` to `high_K`."""
    if not (n >= 2 and 0 < low_K < high_K < math.inf):
        raise QuorumError(
            f"ladder: got {n} temperatures from {low_K} to {high_K} K; expected two or more, rising"
        )
    result: Array = low_K * (high_K / low_K) ** (np.arange(n) / (n - 1))
    result[-1] = high_K
    return result


@dataclass(frozen=True)
class Plan:
    """A ladder of temperatures, and how well it is expected to mix."""

    temperatures_K: Array  # (S,)
    acceptance: Array  # (S − 1,) mean acceptance of each pair of neighbours
    # least number of attempts for a round trip of one replica, with the default scheme
    round_trip_attempts: float

    @property
    def n(self) -> int:
        """The number of replicas."""
        return len(self.temperatures_K)


def round_trip_attempts(acceptance: npt.ArrayLike) -> float:
    """Return the mean number of attempts that a replica needs from bottom to top and back.

    Args:
        acceptance: (S − 1,) acceptance of neighbours, with the scheme "neighbors".
    """
    accepted = np.asarray(acceptance, dtype=float)
    if not (accepted > 0).all():
        return float("inf")
    if len(accepted) == 1:  # every attempt tries the only pair
        return float(2 / accepted[0])
    return float(2 * (len(accepted) + 1) * (1 + ((1 - accepted) / accepted).sum()))


def plan(
    low_K: float,
    high_K: float,
    heat_capacity_kB: float | Callable[[Array], Array],
    *,
    n: int | None = None,
    acceptance: float = 0.4,
) -> Plan:
    """Plan a ladder of temperatures whose neighbours all have the same acceptance.

    Args:
        heat_capacity_kB: heat capacity of the potential energy in units of Boltzmann's constant, a
            number or a function of temperatures in K; 3N/2 for a harmonic solid. If the volume
            changes, that of the enthalpy without its kinetic part.
        n: number of replicas. None: as few as give the `acceptance`.

    Raises:
        QuorumError: a range or a heat capacity that is not positive, or an acceptance outside
            (0, 1).
    """
    kelvin = geometric(low_K, high_K, 2001)
    given = heat_capacity_kB(kelvin) if callable(heat_capacity_kB) else heat_capacity_kB
    capacity = np.broadcast_to(np.asarray(given, dtype=float), kelvin.shape)
    if not (np.isfinite(capacity) & (capacity > 0)).all():
        raise QuorumError("heat_capacity_kB: expected a number above 0 at every temperature")
    slope = 0.5 * np.sqrt(capacity)
    lengths = 0.5 * (slope[1:] + slope[:-1]) * np.diff(np.log(kelvin))
    return _from_lengths(kelvin, lengths, n, acceptance)


def plan_from_acceptance(
    temperatures_K: npt.ArrayLike,
    measured: npt.ArrayLike,
    *,
    n: int | None = None,
    acceptance: float = 0.4,
) -> Plan:
    """Plan a ladder as `plan` does, from the acceptance that was measured with another ladder.

    Args:
        temperatures_K: (S,) rising temperatures of the ladder that was run.
        measured: (S − 1,) acceptance between its neighbours.
        n: number of replicas. None: as few as give the `acceptance`.
    """
    kelvin = np.asarray(temperatures_K, dtype=float)
    rising = len(kelvin) > 1 and kelvin[0] > 0 and (np.diff(kelvin) > 0).all()
    expect(rising, "temperatures_K", kelvin.tolist(), "two or more, rising")
    from scipy.special import erfcinv

    return _from_lengths(kelvin, erfcinv(np.clip(measured, 1e-12, 1.0)), n, acceptance)


def _from_lengths(kelvin: Array, lengths: Array, n: int | None, acceptance: float) -> Plan:
    """Plan a ladder of temperatures whose neighbours are equally far apart in the length ℓ.

    ℓ = ½ ∫ √(C/k) d ln T, with the heat capacity C. A pair has the acceptance erfc ℓ.

    Args:
        kelvin: (S,) rising temperatures; the first and the last are the ends of the ladder.
        lengths: (S − 1,) ℓ between successive ones of them.
        n: number of replicas. None: as few as give the `acceptance`, which is otherwise unused.
    """
    log_T = np.log(kelvin)
    total = np.cumsum([0.0, *lengths])
    if n is None:
        expect(0 < acceptance < 1, "acceptance", acceptance, "a number between 0 and 1")
        from scipy.special import erfcinv

        n = 1 + max(1, int(np.ceil(total[-1] / erfcinv(acceptance) - 1e-9)))
    at_least("replicas", n, 2)
    at_most("ladder", n, checks.PLANNED_STATES, "replicas", "plan for fewer, or for fewer atoms")
    accepted = np.full(n - 1, math.erfc(total[-1] / (n - 1)))
    if total[-1] == 0:  # nothing is ever rejected
        total = log_T - log_T[0]
    planned = np.exp(np.interp(np.linspace(0, total[-1], n), total, log_T))
    planned[[0, -1]] = kelvin[[0, -1]]
    return Plan(planned, accepted, round_trip_attempts(accepted))
