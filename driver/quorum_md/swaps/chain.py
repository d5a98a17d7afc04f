"""The Metropolis chain of swap Monte Carlo, with batched energy evaluations.

Positions stay fixed, and atoms change their elements. The chain samples the same distribution as
this plain Metropolis step::

    i, j = two random atoms of different elements
    before = energy(atoms)
    swap(atoms, i, j)
    if random() >= exp(-(energy(atoms) - before) / kT):
        swap(atoms, i, j)  # rejected

`SwapMonteCarlo` makes the step cheaper in three ways. It evaluates only the atoms near a change,
where the potential allows that. It rejects most hopeless trials by an estimate (`log_largest`). And
it evaluates several coming trials in one call. The random numbers of a trial depend only on the
seed and the trial's number, so the chain does not depend on the size of that batch.
"""

import logging
from collections import defaultdict
from collections.abc import Callable, Sequence
from math import exp
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.data import atomic_masses, atomic_numbers, chemical_symbols

from ..base.arrays import Array, Integers
from ..base.files import read_json, write_json
from ..base.rounding import judge_rounding, measure_rounding_eV
from ..errors import QuorumError
from ..models.frozen import Ahead, Change, CheaperEnergies, LocalEnergies, freeze
from ..models.load import load_potential, load_quietly
from ..models.potential import Potential
from ..units import BOLTZMANN_EV_K
from .learned import CALL_WORK, Engine, LearnedSwaps
from .moves import CanonicalSwap, Flip, Move, Trial

# bias(atomic numbers, change): the change in the bias energy, in eV
BiasChange = Callable[[Integers, Change], float]

_TRIALS_PER_DRAW = 4096  # number of trials whose random numbers are drawn at once


def log_largest(s: float) -> float:
    """Return ln g(s), where g(s) bounds the acceptance of a trial of estimated cost s kT.

    A trial of true cost d kT is accepted with probability min(g(s), g(−s) exp(−d)). If its random
    number is above g(s), it is rejected without the expensive d. The reverse trial has −s and −d,
    so detailed balance holds for any estimate and any g (delayed acceptance: Christen and Fox, J.
    Comput. Graph. Stat. 14, 795 (2005), doi:10.1198/106186005X76983). The floor of e⁻⁴ has one
    trial in 55 evaluated, so that a poor estimate (surface against bulk) cannot block a swap.
    """
    return max(-4.0, min(0.0, 1.5 - s))


def check_rounding(potential: Potential, atoms: Atoms, kT_eV: float) -> None:
    """Raise `QuorumError` if the energy of `atoms` is too coarsely rounded compared with kT."""
    evaluation = potential.forward([atoms], False)
    rows_eV = evaluation.energies_eV[:1]
    if evaluation.atom_energies_eV and np.isfinite(potential.interaction_range_A):
        rows_eV = evaluation.atom_energies_eV[0]
    if kT_eV > 0 and (reason := judge_rounding(measure_rounding_eV(rows_eV[:, 0]), kT_eV)):
        raise QuorumError(f"{potential.name}: {reason}")


def count_work(energies: LocalEnergies, change: Change) -> float:
    """Estimate the cost of evaluating a change, in units of one per-atom energy."""
    return CALL_WORK + len(energies.touched(change) if energies.local else energies.numbers)


class PairCount(NamedTuple):
    """Trials of a pair of elements, and how many of them were accepted."""

    attempts: int
    accepted: int


def momenta_of_masses(momenta: Array, before: Array, after: Array) -> Array:
    """Adapt momenta to new masses, keeping the kinetic energy and the Maxwell distribution.

    u = p/√m has the same distribution for all atoms, and is orthogonal to √m if the total momentum
    is 0. Axis by axis, u gets the rotation that takes the unit vector along √m to that along √m′.
    So the total momentum stays 0, which thermostats with 3N − 3 degrees of freedom need.

    Args:
        momenta: (N, 3); a component of 0 belongs to a fixed atom, and stays 0.
        before, after: (N,) masses, in one unit.
    """
    result = np.zeros_like(momenta)
    for axis in range(momenta.shape[1]):
        free = momenta[:, axis] != 0.0
        u = momenta[free, axis] / np.sqrt(before[free])
        s, t = (np.sqrt(m[free] / m[free].sum()) for m in (before, after))
        u = u - (s + t) * ((s + t) @ u) / (1.0 + s @ t) + 2.0 * t * (s @ u)
        result[free, axis] = u * np.sqrt(after[free])
    return result


class SwapMonteCarlo:
    """A chain of trial moves at frozen positions.

    Args:
        atoms: structure; a copy is taken
        potential: anything `quorum_md.models.load_potential` takes
        temperature_K: T > 0; may be set between runs
        seed: 0 to 2¹²⁸ − 1
        species: symbols that take part, in the order of drawing; by default all, by atomic number
        batch: energy differences evaluated in one call, or "auto"; the chain does not depend on it
        move: `CanonicalSwap` (default), `NeighborSwap` or `Flip`
        sites: indices of the atoms that may change; by default all
        bias: ``bias(numbers, change)``, the change of a further energy in eV
        estimate: a cheaper potential for the same elements. Most trials that it finds hopeless are
            not evaluated. The chain still samples ``potential`` exactly.
        learn: number of first trials in which a surrogate energy is fitted; discard their states.
            Chains of swaps on it then replace the trials if they do more for the same work, and
            still sample ``potential`` exactly. It needs the default move, and no bias.

    Raises:
        QuorumError: the system cannot be sampled, for example because it has a single species.

    Momenta, where the structure has them, change with the masses: see `momenta_of_masses`.
    """

    CHECK_EVERY = 1000  # accepted moves between two full evaluations

    def __init__(
        self,
        atoms: Atoms,
        potential: Any,
        *,
        temperature_K: float,
        seed: int,
        species: Sequence[str] | None = None,
        batch: int | str = "auto",
        move: Move | None = None,
        sites: Sequence[int] | None = None,
        bias: BiasChange | None = None,
        estimate: Any = None,
        learn: int = 0,
    ):
        self._cheap = None if estimate is None else load_quietly(estimate)
        self.potential = load_potential(potential)
        self.temperature_K = temperature_K
        if not 0 <= int(seed) < 2**128:
            raise QuorumError(f"seed: got {seed}; expected an integer from 0 to 2^128 - 1")
        self.seed = int(seed)
        self.move = CanonicalSwap() if move is None else move
        self._bias, self._sites = bias, sites
        # by default the species of the first structure: one that has died out may come back
        self._species: tuple[int, ...] | None = None
        if species is not None:
            for known in (p.species for p in (self.potential, self._cheap) if p is not None):
                repeated = len(set(species)) < len(species)
                if repeated or not set(species) <= set(known or atomic_numbers):
                    got, names = " ".join(species), " ".join(known or ["any"])
                    raise QuorumError(f"species: got {got}; expected some of {names}, once")
            self._species = tuple(atomic_numbers[s] for s in species)
        self._ahead = Ahead(batch)
        self.attempts = self.accepted = 0
        self._counts: dict[tuple[int, int], list[int]] = defaultdict(lambda: [0, 0])
        self._drift = 0.0
        self._work = 0.0  # of the evaluated trials, for `learn`
        self.set_atoms(atoms)
        check_rounding(self.potential, self._atoms, BOLTZMANN_EV_K * temperature_K)
        self._learned = self._start_learning(learn) if learn else None

    def _start_learning(self, n_trials: int) -> LearnedSwaps:
        """Return the sampler of learned swaps, which fits its surrogate in the first `n_trials`.

        This also numbers the elements for it in `_kind_of`, with those that swap first. Raises
        `QuorumError` if `n_trials` is no count, or if the chain has a bias, listed pairs or another
        move than `CanonicalSwap`.
        """
        if isinstance(n_trials, bool) or not isinstance(n_trials, int | np.integer) or n_trials < 0:
            raise QuorumError(f"learn: got {n_trials!r}; expected a number of trials, as 10000")
        if type(self.move) is not CanonicalSwap or self.move._given or self._bias:
            raise QuorumError(
                "learn: chains exchange any two atoms by their energy alone; leave it out with "
                "pairs, another move or a bias"
            )
        assert self._species is not None
        elements = list(dict.fromkeys([*self._species, *np.unique(self._start).tolist()]))
        self._kind_of = np.full(len(chemical_symbols), len(elements) - 1)  # by atomic number
        self._kind_of[elements] = range(len(elements))
        return LearnedSwaps(len(self._species), len(elements), n_trials, self.seed)

    @property
    def how(self) -> str:
        """A sentence that says how energy differences are computed."""
        if self._learned is not None:
            return f"{self.energies.how}; {self._learned.describe()}"
        return self.energies.how

    def set_atoms(self, atoms: Atoms) -> None:
        """Continue the chain with another structure, such as after molecular dynamics."""
        self._atoms = atoms.copy()
        self._start = self._atoms.numbers.astype(np.int64)
        n = len(self._start)
        sites = np.arange(n) if self._sites is None else np.unique(self._sites)
        # a mask of booleans would be the atoms 0 and 1
        if sites.dtype.kind not in "iu" or not len(sites) or sites[0] < 0 or sites[-1] >= n:
            raise QuorumError(f"sites: expected indices from 0 to {n - 1}, at least one")
        if self._species is None:
            self._species = tuple(sorted(set(self._start[sites].tolist())))
        self._symbols = [chemical_symbols[z] for z in self._species]
        sites = sites[np.isin(self._start[sites], self._species)]
        self._eligible = sites
        self.move.start(self._atoms, sites, self._species)
        previous = getattr(self, "energies", None)
        frozen = freeze(self.potential, self._atoms)
        charges = self._atoms.get_initial_charges()[sites]
        if frozen.near is None and np.ptp(charges) > 0:  # a calculator may use them
            raise QuorumError(
                "swaps: the charges of the sites differ, and would not follow the elements; remove "
                "them with atoms.set_initial_charges(), or give all sites the same"
            )
        verify = previous is None or not previous.local
        self.energies = self._estimating = LocalEnergies(frozen, self._start, verify)
        if self._cheap is not None:
            frozen = freeze(self._cheap, self._atoms)
            self._estimating = CheaperEnergies(frozen, self._start, verify)
        if previous is not None:
            self._drift = max(self._drift, previous.largest_drift_eV)
        elif not self.energies.local:
            logging.getLogger(__name__).warning("%s", self.energies.how)

    def run(self, n_trials: int) -> None:
        """Run trials; raises QuorumError if the temperature is not positive."""
        if not 0 < self.temperature_K < np.inf:
            raise QuorumError(f"temperature_K = {self.temperature_K}; expected a positive number")
        if self._learned is None or self._learned.is_plain:
            self._run_plain(n_trials)
        elif self._learned.add_trials(max(n_trials, 0)):
            engine = Engine(
                self._atoms,
                self._eligible,
                BOLTZMANN_EV_K * self.temperature_K,
                self.energies.frozen.one_hop,
                lambda: self._kind_of[self.energies.numbers],
                self._run_plain,
                self._evaluate_chain,
                self._conclude_chain,
            )
            self._learned.run(engine)

    def _evaluate_chain(self, sites: list[int], origins: list[int]) -> tuple[float, float]:
        """Evaluate the proposal that each of `sites` gets the atom now at its entry of `origins`.

        Returns the true energy difference in eV, and its cost by `count_work`. The proposal is
        stored for `_conclude_chain`, and not yet applied.
        """
        energies = self.energies
        arriving = zip(sites, energies.numbers[origins].tolist(), strict=True)
        self._proposed = tuple(sorted((i, z) for i, z in arriving if z != energies.numbers[i]))
        energies.learn(energies.missing(self._proposed))
        difference_eV = energies.driving_difference_eV(self._proposed)
        assert difference_eV is not None
        return difference_eV, count_work(energies, self._proposed)

    def _conclude_chain(self, is_accepted: bool, swaps: list[list[int]]) -> None:
        """Count the swaps of the last `_evaluate_chain`, and apply them if they were accepted.

        `swaps` has a pair of indices into the species for each net swap of that proposal.
        """
        assert self._species is not None
        for a, b in swaps:
            count = self._counts[self._species[a], self._species[b]]
            count[0] += 1
            count[1] += is_accepted
        self.attempts += len(swaps)
        if is_accepted:
            self._apply(self._proposed, len(swaps))
            self.move.start(Atoms(self.energies.numbers), self._eligible, self._species)

    def _apply(self, change: Change, n_moves: int = 1) -> None:
        """Apply an accepted change to the elements and energies, and count it as `n_moves` moves.

        After every `CHECK_EVERY` accepted moves, the running energies are compared with a full
        evaluation.
        """
        self.accepted += n_moves
        self.energies.apply(change)
        if self._cheap is not None:
            self._estimating.apply(change)
        if self.accepted % self.CHECK_EVERY < n_moves:
            self.energies.check()

    def _run_plain(self, n_trials: int) -> float:
        """Make `n_trials` ordinary Metropolis trials, one move at a time.

        Returns the cost of their evaluations by `count_work` if the chain was made with `learn`,
        and otherwise 0.
        """
        self._work = 0.0
        for start in range(0, n_trials, _TRIALS_PER_DRAW):
            n = min(_TRIALS_PER_DRAW, n_trials - start)
            # Philox4x64-10 by a counter: trial t gets the same numbers in every engine and after a
            # restart (Salmon, Moraes, Dror and Shaw, SC'11, doi:10.1145/2063384.2063405)
            source = np.random.Philox(key=self.seed, counter=self.attempts)
            drawn = np.random.Generator(source).random((n, 4)).tolist()
            for k, u in enumerate(drawn):
                trial = self.move.propose(u)
                accept = bool(trial.change) and self._accepts(trial, drawn, k)
                count = self._counts[trial.pair]
                count[0] += 1
                self.attempts += 1
                if accept:
                    count[1] += 1
                    self._apply(trial.change)
                    self.move.accepted(trial)
        return self._work

    def _accepts(self, trial: Trial, drawn: Sequence[Sequence[float]], k: int) -> bool:
        """Return whether a trial is accepted, by the rule of `log_largest`; it is not applied.

        `drawn` has four uniform random numbers for each trial of a block, and `drawn[k]` are those
        of this trial. The later rows serve to evaluate coming trials in the same batch.
        """
        s = self._estimate(trial)
        if s is None:
            coming = (self.move.propose(u).change for u in drawn[k : k + 4 * self._ahead.size])
            self._estimating.learn_estimates(list(coming))
            s = self._estimate(trial)
        assert s is not None
        if drawn[k][3] >= exp(log_largest(s)):
            return False
        if self._learned is not None:
            self._work += count_work(self.energies, trial.change)
        difference = self.energies.driving_difference_eV(trial.change)
        if difference is None:
            self._look_ahead(drawn[k:])
            difference = self.energies.driving_difference_eV(trial.change)
            assert difference is not None
        difference += trial.work_eV
        if self._bias is not None:
            difference += self._bias(self.energies.numbers, trial.change)
        kT = BOLTZMANN_EV_K * self.temperature_K
        # min() keeps a NaN in its first argument, so a NaN difference is never accepted
        return drawn[k][3] < exp(min(log_largest(-s) - difference / kT, log_largest(s)))

    def _estimate(self, trial: Trial) -> float | None:
        """Return the estimated cost of a trial in kT; None if it has not been computed yet."""
        estimate_eV = self._estimating.estimate_eV(trial.change)
        if estimate_eV is None:
            return None
        # chemical potentials help only beside the energies of a cheaper potential
        work = 0.0 if self._cheap is None else trial.work_eV
        return (estimate_eV + work) / (BOLTZMANN_EV_K * self.temperature_K)

    def _look_ahead(self, coming: Sequence[Sequence[float]]) -> None:
        """Evaluate and cache in one batch the energies that the next trials will need.

        `coming` has four uniform random numbers for each trial, beginning with the current one. The
        trials are predicted on the assumption that none is accepted.
        """
        needed: dict[Change, None] = {}
        for u in coming[: 4 * self._ahead.size]:
            trial = self.move.propose(u)
            s = self._estimate(trial) if trial.change else None
            if s is not None and u[3] < exp(log_largest(s)):
                needed |= dict.fromkeys(self.energies.missing(trial.change))
            if len(needed) >= self._ahead.size:
                break
        self._ahead.adapt(len(needed), self.energies.learn(list(needed)))

    @property
    def atoms(self) -> Atoms:
        """A copy of the structure in its current state, momenta included."""
        return self._with_numbers(self.energies.numbers)

    def _with_numbers(self, numbers: Integers) -> Atoms:
        """Return a copy of the structure with these atomic numbers (N,) on its sites.

        Custom masses move with the elements, and any momenta are adapted by `momenta_of_masses`.
        """
        atoms = self._atoms.copy()
        old_masses = atoms.get_masses()
        if atoms.has("masses"):  # custom masses, such as of isotopes, move with the atoms
            masses = old_masses.copy()
            for z in np.unique(numbers[numbers != self._start]):
                was, arrived = self._start == z, (numbers == z) & (self._start != z)
                freed = [*old_masses[was & (numbers != z)], *old_masses[was]] or [atomic_masses[z]]
                masses[arrived] = np.resize(freed, arrived.sum())
            atoms.set_masses(masses)
        atoms.numbers = numbers
        if atoms.has("momenta"):
            masses = old_masses, atoms.get_masses()
            atoms.set_momenta(momenta_of_masses(atoms.get_momenta(), *masses))
        return atoms

    @property
    def energy_eV(self) -> float:
        """Energy of the current state."""
        return float(self.potential.driving_eV(self.energies.totals_eV[None])[0])

    @property
    def member_energies_eV(self) -> Array:
        """(K,) energies of the members in the current state."""
        members_eV = self.potential.members_eV(self.energies.totals_eV)
        if not self.potential.has_remainders:
            return members_eV
        return np.asarray(
            members_eV + self.potential.remainders([self.atoms], False).energies_eV[0]
        )

    @property
    def pair_statistics(self) -> dict[tuple[str, str], PairCount]:
        """Trials and acceptances by pair of symbols (for flips: from, to)."""
        return {
            (chemical_symbols[a], chemical_symbols[b]): PairCount(*count)
            for (a, b), count in sorted(self._counts.items())
            if a != b
        }

    @property
    def changes_by_element(self) -> dict[str, int]:
        """Accepted trials in which each of the species took part."""
        counts = self.pair_statistics.items()
        return {x: sum(n.accepted for pair, n in counts if x in pair) for x in self._symbols}

    @property
    def energy_drift_eV(self) -> float:
        """Largest difference of a running total from a full evaluation, which is made now."""
        self.energies.check()
        return max(self._drift, self.energies.largest_drift_eV)

    def save(self, path: str | Path) -> None:
        """Write the state for `restore`, whole or not at all. Positions are not included."""
        record = {
            "quorum_swaps": 1,
            "seed": self.seed,
            "species": self._symbols,
            "attempts": self.attempts,
            "accepted": self.accepted,
            "since_check": self.accepted % self.CHECK_EVERY,
            "numbers": self.energies.numbers.tolist(),
            "totals_eV": self.energies.totals_eV.tolist(),
            "counts": [[*pair, *count] for pair, count in self._counts.items()],
            "move": self.move.state(),
        }
        if self._learned is not None:
            record["learned"] = self._learned.state()
        write_json(path, record)

    def restore(self, path: str | Path) -> None:
        """Continue a chain that `save` wrote, on the same positions with the same settings.

        Raises:
            QuorumError: the file cannot be read, or belongs to another chain.
        """
        record = read_json(path, "start a new chain")
        numbers = np.array(record.get("numbers", ()), dtype=np.int64)
        seed, species = record.get("seed"), record.get("species", self._symbols)
        same_atoms = len(numbers) == len(self._start)
        if not isinstance(self.move, Flip):
            same_atoms = np.array_equal(np.sort(numbers), np.sort(self._start))
        if not same_atoms or (seed, species) != (self.seed, self._symbols):
            raise QuorumError(
                f"{path}: is of another chain, with {len(numbers)} atoms, seed {seed} and species "
                f"{' '.join(species)}; expected the same structure, seed and species"
            )
        if self._learned and "learned" in record and not self._learned.restore(record["learned"]):
            raise QuorumError(f"{path}: learned: is damaged, or of another version; start anew")
        self.set_atoms(self._with_numbers(numbers))
        self.move.restore(record["move"])
        self.attempts, self.accepted = record["attempts"], record["accepted"]
        self._counts.clear()
        self._counts.update({(a, b): [n, k] for a, b, n, k in record["counts"]})
        self.energies.totals_eV = np.array(record["totals_eV"])
