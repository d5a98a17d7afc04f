"""Swap Monte Carlo in place of i-PI's ``<motion mode='atomswap'>``.

A swap exchanges the positions of two atoms, with all their beads; elements, masses and momenta
stay. The swaps sample i-PI's ensemble at that step, with its bias and springs. They form a Markov
chain as in `quorum_md.swaps`. The number of trials per step is that of i-PI: Poisson-distributed
with the mean ``nxc``.
"""

import math
import threading
from collections.abc import Iterable, Iterator, Sequence
from copy import copy
from dataclasses import dataclass
from itertools import combinations_with_replacement, islice
from typing import Annotated, Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.data import atomic_numbers
from ipi.utils.depend import dstrip
from ipi.utils.messages import info
from ipi.utils.units import Constants

from ..base.checks import at_least, expect, one_of
from ..base.values import FilePath, either, match_name
from ..errors import QuorumError
from ..models.frozen import Ahead, Change, CheaperEnergies, LocalEnergies, freeze
from ..models.load import load_quietly
from ..models.potential import Potential
from ..runs.swaps import LEARNED_UNTIL
from ..swaps.chain import count_work, log_largest
from ..swaps.learned import CALL_WORK, Engine, LearnedSwaps, plan_learning
from ..swaps.moves import CanonicalSwap, Move, NeighborSwap, Trial
from ..units import BOHR_A, HARTREE_EV
from . import patches
from .input import file_name, open_table
from .model import IpiModel, Models

# --- Energies of swaps ----------------------------------------------------------------------------
# For P beads, i-PI samples the probability p = exp(−(ΣV + Σbias + springs)/(P kT)), with sums over
# beads. Two classes compute ln(p(swapped)/p(current)) for a block of trials at fixed positions.
# Call `begin`, then `trial` and `accept` for each swap, and `end`, which updates the state of i-PI.


class Swap(NamedTuple):
    """Swap of the atoms a and b, which are at the sites i and j.

    Sites are the places of the atoms at the start of the block.
    """

    a: int
    b: int
    i: int
    j: int


Coming = tuple[Swap, float]  # a later swap, and the random number that decides on it
# energies of one bead: the lock for their evaluation, Hartree per eV times a weight, the energies
Weighted = tuple[Any, float, LocalEnergies]
_CHEAPER = threading.Lock()  # systems in threads share the cheaper model


def change_of(swap: Swap, numbers: np.ndarray) -> Change:
    """Return the (site, new atomic number) pairs of a swap; none for isotopes of one element."""
    x, y = int(numbers[swap.i]), int(numbers[swap.j])
    return () if x == y else tuple(sorted([(swap.i, y), (swap.j, x)]))


class FullLogRatio:
    """Probability ratios of swaps from i-PI's own evaluation of the swapped configuration.

    This is exact for every input, but slow. A cheaper potential, if there is one, gives the
    estimates of `quorum_md.swaps.chain.log_largest`.
    """

    def __init__(self, motion: Any, cheaper: Potential | None = None) -> None:
        self.motion, self.cheaper, self._ahead = motion, cheaper, Ahead("auto")
        self._estimating: list[Weighted] = []

    def begin(self) -> None:
        """Start a block of trials from i-PI's current configuration."""
        motion = self.motion
        self._before = motion.ensemble.econs
        self._current()
        self._kT = Constants.kb * motion.ensemble.temp * motion.beads.nbeads
        if self.cheaper is None:
            return
        verify = not (self._estimating and self._estimating[0][2].local)
        self._estimating = []
        for bead in dstrip(motion.beads.q):
            box = {"cell": dstrip(motion.cell.h).T * BOHR_A, "pbc": True}
            atoms = Atoms(list(motion.beads.names), bead.reshape(-1, 3) * BOHR_A, **box)
            with _CHEAPER:
                energies = CheaperEnergies(freeze(self.cheaper, atoms), atoms.numbers, verify)
            self._estimating.append((_CHEAPER, 1 / HARTREE_EV, energies))

    def _estimate(self, swap: Swap) -> float | None:
        """Return the estimated cost of a swap in kT, or None if it is not evaluated yet."""
        total = 0.0
        for _, factor, energies in self._estimating:
            estimate_eV = energies.estimate_eV(change_of(swap, energies.numbers))
            if estimate_eV is None:
                return None
            total += factor * estimate_eV
        return total / self._kT

    def estimate(self, swap: Swap, coming: Iterable[Coming]) -> float:
        """Estimate a swap's energy in kT (0 without an estimator), batched with *coming* swaps."""
        s = self._estimate(swap)
        if s is None:
            swaps = [swap, *(later for later, _ in islice(coming, 4 * self._ahead.size))]
            for lock, _, energies in self._estimating:
                changes = [change_of(each, energies.numbers) for each in swaps]
                with lock:
                    energies.learn_estimates(changes)
            s = self._estimate(swap)
        assert s is not None
        return s

    def _current(self) -> None:
        """Store i-PI's configuration and forces as the current state of the chain."""
        motion = self.motion
        self._log_p = motion.ensemble.lpens
        self._positions = dstrip(motion.beads.q).copy()
        self._state = patches.ForceState(motion.forces, motion.ensemble.bias)
        self._is_current = True  # whether i-PI has the state of the chain

    def trial(self, swap: Swap, coming: Iterable[Coming]) -> float:
        """Return ln(p(swapped)/p(current)) from a full evaluation; *coming* is not used."""
        return self._try_positions(swapped(self._positions, swap))

    def _try_positions(self, positions: np.ndarray) -> float:
        """Give i-PI the trial *positions* (beads, 3N), and return ln(p(trial)/p(current))."""
        self.motion.beads.q[:] = positions
        self._is_current = False
        return float(self.motion.ensemble.lpens - self._log_p)

    def _count_work(self, swap: Swap | None = None) -> float:
        """Return the cost of a trial, in atomic energies evaluated; forces cost twice as much."""
        return float(self.motion.beads.nbeads * 2 * (CALL_WORK + self.motion.beads.natoms))

    def accept(self, swap: Swap) -> None:
        """Make the swap of the last `trial` the current state of the chain."""
        self._apply(swap, self._estimating)
        self._current()

    def _apply(self, swap: Swap, everything: list[Weighted]) -> None:
        for lock, _, energies in everything:
            if change := change_of(swap, energies.numbers):
                with lock:
                    energies.apply(change)

    def end(self) -> float:
        """Update i-PI's state, and return the change of its conserved energy in Hartree."""
        if not self._is_current:
            self.motion.beads.q[:] = self._positions
            self._state.restore(self.motion.forces, self.motion.ensemble.bias)
        return float(self.motion.ensemble.econs - self._before)


def swapped(positions: np.ndarray, swap: Swap) -> np.ndarray:
    """Return a copy of *positions* (beads, 3N) with two atoms exchanged in every bead."""
    result = positions.reshape(len(positions), -1, 3).copy()
    result[:, [swap.a, swap.b]] = result[:, [swap.b, swap.a]]
    return result.reshape(positions.shape)


class LocalLogRatio(FullLogRatio):
    """Probability ratios of swaps from the `LocalEnergies` of each bead.

    All force components must use a driver of this package. At the end of a block, the sum of the
    energy changes is compared with i-PI's own evaluation.
    """

    def __init__(self, motion: Any, cheaper: Potential | None, models: list[IpiModel]) -> None:
        super().__init__(motion, cheaper)
        self.models, self._n_beads = models, motion.beads.nbeads
        self._verified, self.trusted = False, True
        self._freeze()
        energies = self._energies[0][2]
        self.how = energies.how
        self.is_dear = not (energies.local or energies.frozen.one_hop)  # a trial takes all atoms

    def _freeze(self) -> None:
        """Set up the local energies at i-PI's current positions."""
        motion = self.motion
        self._energies: list[Weighted] = []  # for each component and bead
        for component, model in zip(motion.forces.mforces, self.models, strict=True):
            lock = patches.lock_of(component)
            factor = float(component.weight * component.mts_weights.sum() / HARTREE_EV)
            for bead in dstrip(motion.beads.q):
                atoms = model.structure(dstrip(motion.cell.h), bead)
                with lock:  # threads may share the model
                    frozen = freeze(model.potential, atoms)
                    energies = LocalEnergies(frozen, atoms.numbers, verify=not self._verified)
                self._energies.append((lock, factor, energies))
                self._verified = True

    def begin(self) -> None:
        super().begin()
        motion = self.motion
        self._start_pot = motion.forces.pot
        self._bias = self._trial_bias = motion.ensemble.bias.pot if motion.ensemble.bcomp else 0.0
        # (N,) twice the spring energy per mass of each atom's ring polymer
        modes = dstrip(motion.nm.qnm).reshape(self._n_beads, -1, 3)
        self._rings = dstrip(motion.nm.omegak2) @ (modes**2).sum(axis=2)
        self._masses = dstrip(motion.beads.m).copy()
        self._sum, self._accepted = 0.0, False
        self._freeze()
        if self.cheaper is None and all(energies.frozen.one_hop for *_, energies in self._energies):
            self._estimating = self._energies

    def _change(self, swap: Swap) -> Change:
        return change_of(swap, self._energies[0][2].numbers)

    def trial(self, swap: Swap, coming: Iterable[Coming]) -> float:
        """Return ln(p(swapped)/p(current)); likely *coming* swaps are evaluated with it."""
        change, self._potential = self._change(swap), 0.0
        if change:
            self._learn(change, coming)
            for _, factor, energies in self._energies:
                difference_eV = energies.driving_difference_eV(change)
                assert difference_eV is not None  # `_learn` has evaluated it
                self._potential += factor * difference_eV
        springs = self._masses[swap.a] - self._masses[swap.b]
        springs *= 0.5 * (self._rings[swap.b] - self._rings[swap.a])
        if self.motion.ensemble.bcomp:
            self._is_current = False
            self.motion.beads.q[:] = swapped(self._positions, swap)
            self._trial_bias = self.motion.ensemble.bias.pot
        return -float(self._potential + springs + self._trial_bias - self._bias) / self._kT

    def _count_work(self, swap: Swap | None = None) -> float:
        if swap is None:  # a block begins and ends with all atoms
            return 2 * super()._count_work()
        return sum(count_work(x, self._change(swap)) for *_, x in self._energies)

    def _learn(self, change: Change, coming: Iterable[Coming]) -> None:
        """Evaluate the missing energies of a change, together with those of likely later ones."""
        if not any(energies.missing(change) for _, _, energies in self._energies):
            return
        changes = [change]
        for swap, u in islice(coming, 4 * self._ahead.size):
            later, s = self._change(swap), self._estimate(swap)
            if later and s is not None and u < math.exp(log_largest(s)):
                changes.append(later)
        learnt = wasted = 0
        for lock, _, energies in self._energies:
            missing = dict.fromkeys(part for each in changes for part in energies.missing(each))
            # the parts of the swap itself come first, and are at most two
            parts = list(missing)[: max(2, self._ahead.size)]
            with lock:
                wasted += energies.learn(parts)
            learnt += len(parts)
        self._ahead.adapt(learnt, wasted)

    def accept(self, swap: Swap) -> None:
        self._apply(swap, self._energies + (self._estimating if self.cheaper else []))
        self._positions = swapped(self._positions, swap)
        self._accepted = True
        self._sum += self._potential
        self._bias = self._trial_bias
        self._rings[[swap.a, swap.b]] = self._rings[[swap.b, swap.a]]

    def end(self) -> float:
        """End the block as the base class does; clear `trusted` if i-PI's energy disagrees."""
        if self._accepted:
            self.motion.beads.q[:] = self._positions
            self._is_current = True
            bead_eV = HARTREE_EV / self._n_beads
            expected = self.motion.forces.pot - self._start_pot
            error_eV = bead_eV * abs(self._sum - expected)
            size_eV = bead_eV * abs(self._start_pot)
            single = any(getattr(m.potential, "dtype", "") == "float32" for m in self.models)
            if error_eV > (1e-3 + 1e-5 * size_eV if single else 1e-6 + 1e-11 * size_eV):
                self.trusted = False
                info(
                    f" @quorum: local energies of a block of swaps miss the forces' energies by "
                    f"{error_eV:.2g} eV; trials are evaluated in full from now on"
                )
        return super().end()


BLOCK_COUNTERS = 1 << 20  # counters for the number of trials in a step: more than it needs
COUNTED = ("blocks", "trials", "attempted", "accepted")  # attributes of a chain in checkpoints


class SwapChain:
    """Chain of swaps by one motion of one system.

    *key* has the seed, the number of the system, and that of its motion.
    """

    _learned: LearnedSwaps | None = None
    n_default_learning = 0  # steps, if it has begun to learn by itself

    def __init__(
        self,
        system: Any,
        motion: Any,
        key: tuple[int, int, int],
        neighbors_A: float,
        cheaper: Potential | None = None,
    ) -> None:
        self.motion, self.key = motion, key
        self.local: LocalLogRatio | None = None
        self._full = FullLogRatio(motion, cheaper)
        # Labels of atoms need not be chemical symbols, and are numbered from 1. Atoms that do not
        # take part, or are in <fixatoms> of the motion, have the number 0.
        known = set(map(str, system.beads.names))
        self.names = list(dict.fromkeys(match_name(str(x), known) or str(x) for x in motion.names))
        numbers = {name: number for number, name in enumerate(self.names, start=1)}
        self.kinds = np.array([numbers.get(str(name), 0) for name in system.beads.names])
        self.kinds[patches.fixed_atoms(motion)] = 0
        near = neighbors_A < math.inf
        self._move: Move = NeighborSwap(neighbors_A) if near else CanonicalSwap()
        pairs = combinations_with_replacement(self.names, 2)
        self.attempted = {f"{a}-{b}": 0 for a, b in pairs if a != b or near}
        self.accepted = self.attempted.copy()
        self.blocks = self.trials = 0  # steps of the motion, and trials in them

    def _start_learning(self, system: Any, n_steps: int) -> None:
        """Let the first *n_steps* steps learn moves that combine several swaps in one trial."""
        labels = [str(name) for name in system.beads.names]
        kinds = list(dict.fromkeys([*self.names, *sorted(labels)]))
        self._learned_kinds = np.array([kinds.index(label) for label in labels])
        seed, index, number = self.key
        key = patches.stream_key(seed, index, 2 * number)
        self._learned = LearnedSwaps(len(self.names), len(kinds), n_steps * self.motion.nxc, key)

    def learn_by_default(self, system: Any, n_steps: int) -> None:
        """Learn combined swaps in the first *n_steps* steps, although the input does not ask."""
        self.n_default_learning = n_steps
        self._start_learning(system, n_steps)

    def check(self, system: Any) -> None:
        """Raise `QuorumError` for impossible names, numbers of trials, or fixed atoms."""
        names, nxc = self.names, self.motion.nxc
        if len(names) < 2 or not set(range(1, len(names) + 1)) <= set(self.kinds.tolist()):
            known = ", ".join(sorted({str(name) for name in system.beads.names}))
            raise QuorumError(
                f"names: got {', '.join(names) or 'none'}, expected two elements or more of "
                f"{known}, with atoms that are not in <fixatoms>"
            )
        expect(0 <= nxc < math.inf, "nxc", float(nxc), "a number of trials per step, 0 or more")
        for other in patches.motions(system.motion):
            fixed = np.intersect1d(patches.fixed_atoms(other), np.flatnonzero(self.kinds))
            if fixed.size:
                text = "which is held; repeat that <fixatoms> here"
                raise QuorumError(f"would move atom {fixed[0]}, {text}")
        self.place(system)

    def step(self, step: int | None = None) -> None:
        """Make the swap trials of one step; i-PI calls this method, and *step* is not used."""
        seed, system, number = self.key
        bits = np.random.Philox(key=patches.stream_key(seed, system, 2 * number + 1))
        bits.advance(self.blocks * BLOCK_COUNTERS)
        n_trials = int(np.random.Generator(bits).poisson(float(self.motion.nxc)))
        self.blocks += 1
        if n_trials == 0:
            return
        if self._learned is None or self._learned.is_plain:
            self._run_plain(n_trials)
        elif self._learned.add_trials(n_trials):
            before = self._learned.describe()
            self.place(self.motion)
            self._learned.run(_Rearrangements(self).make_engine(self._placed, self._learned_kinds))
            if (move := self._learned.describe()) != before:
                info(f" @quorum: atomswap of system {system}: {move}")

    def _run_plain(self, n_trials: int) -> tuple[float, list[int]]:
        """Try *n_trials* single swaps; return their computing cost, and the atom at each site."""
        seed, system, number = self.key
        key = patches.stream_key(seed, system, 2 * number)
        source = np.random.Philox(key=key, counter=self.trials)
        drawn = np.random.Generator(source).random((n_trials, 4)).tolist()
        # the weights of the Hamiltonian may change during a run
        plain = bool(np.all(dstrip(self.motion.ensemble.hweights) == 1))
        ratio = self.local if self.local and self.local.trusted and plain else self._full
        self.place(self.motion)
        ratio.begin()
        work = ratio._count_work() if ratio is self.local else 0.0
        for after, u in enumerate(drawn, start=1):
            trial = self._move.propose(u)
            pair = "-".join(self.names[kind - 1] for kind in trial.pair)
            self.attempted[pair] += 1
            self.trials += 1
            if not trial.change:
                continue
            swap = self._swap(trial)
            s = ratio.estimate(swap, self._coming(islice(drawn, after, None)))
            if u[3] >= math.exp(log_largest(s)):
                continue
            work += ratio._count_work(swap)
            log_ratio = ratio.trial(swap, self._coming(islice(drawn, after, None)))
            # in this order, a ratio that is NaN is never accepted
            if u[3] < math.exp(min(log_largest(-s) + log_ratio, log_largest(s))):
                ratio.accept(swap)
                self._move.accepted(trial)
                self._atom_at[swap.i], self._atom_at[swap.j] = swap.b, swap.a
                self.accepted[pair] += 1
        self.motion.ealc -= ratio.end()
        return work, self._atom_at

    def _coming(self, drawn: Iterable[Sequence[float]]) -> Iterator[Coming]:
        """Yield the swaps that the random numbers *drawn* propose if no trial is accepted."""
        for u in drawn:
            trial = self._move.propose(u)
            if trial.change:
                yield self._swap(trial), u[3]

    def place(self, system: Any) -> None:
        """Set the sites to the atoms' centroids; raises `QuorumError` if no pair can swap."""
        centroids = dstrip(system.beads.q).mean(axis=0).reshape(-1, 3)
        cell = dstrip(system.cell.h).T
        atoms = self._placed = Atoms(self.kinds, centroids * BOHR_A, cell=cell * BOHR_A, pbc=True)
        species = tuple(range(1, len(self.names) + 1))
        self._move.start(atoms, np.flatnonzero(self.kinds), species)
        self._atom_at = list(range(len(self.kinds)))

    def _swap(self, trial: Trial) -> Swap:
        (i, _), (j, _) = trial.change
        return Swap(self._atom_at[i], self._atom_at[j], i, j)


class _Rearrangements:
    """The learned chains of one step. i-PI evaluates each in full, with its bias and springs.

    Sites are the centroids of the atoms at the start of the step.
    """

    def __init__(self, chain: SwapChain) -> None:
        self._chain = chain
        self._ratio = FullLogRatio(chain.motion)
        self._kT_eV = Constants.kb * chain.motion.ensemble.temp * HARTREE_EV
        self._atom_at = np.arange(len(chain.kinds))

    def make_engine(self, centroids: Atoms, kinds: np.ndarray) -> Engine:
        return Engine(
            centroids,
            np.flatnonzero(self._chain.kinds),
            self._kT_eV,
            True,
            lambda: kinds[self._atom_at],
            self._run_plain,
            self._evaluate,
            self._conclude,
        )

    def _run_plain(self, n_trials: int) -> float:
        work, atom_at = self._chain._run_plain(n_trials)
        self._atom_at = np.array(atom_at)[self._atom_at]
        return work

    def _evaluate(self, sites: list[int], origins: list[int]) -> tuple[float, float]:
        """Try the atoms of *origins* at *sites*; return ΔU in eV and the computing cost."""
        self._ratio.begin()
        self._proposed = self._atom_at.copy()
        self._proposed[sites] = self._atom_at[origins]
        before = dstrip(self._chain.motion.beads.q).reshape(-1, len(self._atom_at), 3)
        after = np.empty_like(before)
        after[:, self._proposed] = before[:, self._atom_at]
        log_ratio = self._ratio._try_positions(after.reshape(len(after), -1))
        return -self._kT_eV * log_ratio, self._ratio._count_work()

    def _conclude(self, is_accepted: bool, swaps: list[list[int]]) -> None:
        """Keep or undo the last trial, and count its *swaps*, given as pairs of species indices."""
        chain = self._chain
        for a, b in swaps:
            pair = f"{chain.names[a]}-{chain.names[b]}"
            chain.attempted[pair] += 1
            chain.accepted[pair] += is_accepted
        chain.trials += len(swaps)
        if is_accepted:
            self._ratio._current()
            self._atom_at = self._proposed
        chain.motion.ealc -= self._ratio.end()


class SwapOutput:
    """Output of i-PI with the numbers of swaps and the energies of the members."""

    def __init__(
        self, path: str, stride: int, system: Any, chains: Sequence[SwapChain], resumed_at: int
    ) -> None:
        self.path, self.stride, self._resumed_at = path, stride, resumed_at
        self._system, self._chains = system, chains
        self._file: Any = None

    _reads_extras = True

    def active(self) -> bool:
        """Return whether a row is due at this step."""
        return (self._system.simul.step + 1) % self.stride == 0

    def write(self) -> None:
        """Append a row with the swap counts and the members' energies, if one is due."""
        if not self.active():
            return
        # the mean over beads, if exactly one component sends the energies of members
        committees = [
            np.reshape(component.extras["committee_pot"], (component.nbeads, -1))
            for component in patches.components_of(self._system.forces)
            if component.weight != 0 and "committee_pot" in component.extras
        ]
        members_eV = committees[0].mean(axis=0) * HARTREE_EV if len(committees) == 1 else []
        chains = self._chains
        row = {"step": self._system.simul.step + 1, "trials": sum(c.trials for c in chains)}
        row["accepted"] = sum(sum(c.accepted.values()) for c in chains)
        for pair in dict.fromkeys(pair for chain in chains for pair in chain.attempted):
            row[f"{pair}_trials"] = sum(c.attempted.get(pair, 0) for c in chains)
            row[f"{pair}_accepted"] = sum(c.accepted.get(pair, 0) for c in chains)
        if self._file is None:
            names = [*row, *(f"member_{k}_eV" for k in range(len(members_eV)))]
            header = (
                "# atom swaps counted from the start of the chain, in all and per pair of "
                "elements, and energies of the members for the state after the step\n"
            )
            if n_steps := max(chain.n_default_learning for chain in chains):
                header += f"# {LEARNED_UNTIL} {self._resumed_at + n_steps}\n"
            header += f"# {' '.join(names)}\n"
            self._file, _ = open_table(self.path, header, self._resumed_at)
        numbers = [f"{n:12d}" for n in row.values()] + [f"{e:23.15e}" for e in members_eV]
        self._file.write(" ".join(numbers) + "\n")
        self._file.flush()


ENERGIES = ("auto", "full")


@dataclass(eq=False)
class SwapRun:
    """All ``atomswap`` motions of an input, with the attributes of ``<?quorum-swaps …?>``."""

    name = "chains"  # key of their state in checkpoints
    stride: int | None = None  # steps between rows of the output; None for that of the properties
    filename: str = "swaps"  # name of the output file, without i-PI's prefixes
    neighbors_A: float = math.inf  # largest distance between the two atoms of a swap
    energies: Annotated[str, either(ENERGIES)] = "auto"  # "full" never uses local energies
    estimate: FilePath = ""  # a cheaper model, which recognises hopeless trials
    # first steps in which chains of swaps are learned; 0 for single trials. By default they are
    # learned if each trial evaluates the whole system
    learn: int | None = None

    def __post_init__(self) -> None:
        if self.stride is not None:
            at_least("stride", self.stride)
        expect(self.neighbors_A > 0, "neighbors_A", self.neighbors_A, "a length in Å")
        expect((self.learn or 0) >= 0, "learn", self.learn, "a number of steps")
        is_possible = not self.learn or self.neighbors_A == math.inf
        expect(is_possible, "learn", self.learn, "0 with neighbors_A, as chains swap any two atoms")
        one_of("energies", self.energies, ENERGIES)
        bare = self.filename.strip() and "/" not in self.filename
        expect(bare, "filename", self.filename, "a name without a folder")
        self._cheaper = load_quietly(self.estimate) if self.estimate else None

    def check(self, where: str, system: Any) -> bool:
        """Return whether *system* has swaps; impossible ones raise `QuorumError` with *where*."""
        motions = patches.motions(system.motion, "AtomSwap")
        for motion in motions:
            try:
                SwapChain(system, motion, (0, 0, 0), self.neighbors_A).check(system)
            except QuorumError as error:
                raise QuorumError(f"{where}: [atomswap] {error}") from error
        known = set(self._cheaper.species or atomic_numbers) if self._cheaper else None
        if motions and known and (others := set(map(str, system.beads.names)) - known):
            raise QuorumError(f"{where}: estimate: {self.estimate} does not know {min(others)}")
        return bool(motions)

    def take_over(self, path: str, simulation: Any, models: Models, seed: int, stored: Any) -> bool:
        """Take over any swaps, and return whether there are any; see `ExchangeRun.take_over`."""
        self._models = models
        self._chains = [
            SwapChain(system, motion, (seed, index, number), self.neighbors_A, self._cheaper)
            for index, system in enumerate(simulation.syslist)
            for number, motion in enumerate(patches.motions(system.motion, "AtomSwap"))
        ]
        for chain in self._chains:
            chain.motion.step = chain.step
            if self.learn:
                chain._start_learning(simulation.syslist[chain.key[1]], self.learn)
        self.begin = f"seed {seed}"
        self._is_new = stored is None
        if stored is not None:
            for chain, state in zip(self._chains, stored, strict=True):
                now = [*chain.key[1:], list(chain.attempted)]
                if now != [state["system"], state["number"], list(state["attempted"])]:
                    raise ValueError("other swaps")
                vars(chain).update({name: state[name] for name in COUNTED})
                if self.learn is None and (n_steps := state.get("default_learning")):
                    chain.learn_by_default(simulation.syslist[chain.key[1]], n_steps)
                learned = state.get("learned")
                if chain._learned and learned and not chain._learned.restore(learned):
                    raise ValueError("other chains")
            n_trials = sum(chain.trials for chain in self._chains)
            self.begin += f", continued after {n_trials} trials"
        elif simulation.step > 0:
            self.begin += f"; {path} holds no chain of quorum, so a new one begins"
        return bool(self._chains)

    def after_binding(self, simulation: Any) -> str:
        """Add the output files, and return a line that says what was taken over."""
        properties = patches.outputs_of(simulation, "PropertyOutput")
        stride = self.stride or int(min((output.stride for output in properties), default=100))
        systems = {chain.key[1]: simulation.syslist[chain.key[1]] for chain in self._chains}
        for index, system in systems.items():
            chains = [chain for chain in self._chains if chain.key[1] == index]
            name = file_name(simulation, self.filename, system)
            output = SwapOutput(name, stride, system, chains, simulation.step)
            simulation.outputs.append(output)
        methods = dict.fromkeys(self._choose_energies(systems[c.key[1]], c) for c in self._chains)
        for chain in self._chains:
            if n_steps := self._plan_learning(chain, simulation.tsteps - simulation.step):
                chain.learn_by_default(systems[chain.key[1]], n_steps)
                methods[f"{LEARNED_UNTIL} {simulation.step + n_steps}"] = None
        names = dict.fromkeys(name for chain in self._chains for name in chain.names)
        return (
            f" @quorum: atomswap of {', '.join(names)} in {len(systems)} system"
            f"{'s' if len(systems) > 1 else ''} taken over, {self.begin}; {'; '.join(methods)}"
        )

    def _plan_learning(self, chain: SwapChain, n_steps_left: int) -> int:
        """Return for how many steps a new chain learns its moves by default; 0 if it does not."""
        is_free = self.learn is None and self.energies == "auto" and self.neighbors_A == math.inf
        if not (self._is_new and is_free) or (chain.local and not chain.local.is_dear):
            return 0
        trials_per_step = float(chain.motion.nxc)
        n_trials = plan_learning(int(np.count_nonzero(chain.kinds)), trials_per_step * n_steps_left)
        return n_trials and math.ceil(n_trials / trials_per_step)

    def _choose_energies(self, system: Any, chain: SwapChain) -> str:
        """Let a chain use local energies if possible; return words on its method for the log."""
        full = "every trial is evaluated by i-PI, with forces"
        if self.energies == "full":
            return f"{full}: asked for"
        if not patches.is_sum_over_beads(system, self._models):
            return f"{full}: the potential is not only that of this package's driver"
        models = [self._models[component.ffield] for component in system.forces.mforces]
        chain.local = LocalLogRatio(chain.motion, self._cheaper, models)
        return chain.local.how

    def state(self) -> list[dict[str, Any]]:
        """Return the counters and learned moves of each chain, for a checkpoint."""
        return [
            {"system": chain.key[1], "number": chain.key[2]}
            | {name: copy(getattr(chain, name)) for name in COUNTED}
            | ({"learned": chain._learned.state()} if chain._learned else {})
            | ({"default_learning": chain.n_default_learning} if chain.n_default_learning else {})
            for chain in self._chains
        ]
