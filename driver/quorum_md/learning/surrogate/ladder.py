"""The learning of the surrogate of a replica exchange, which ends before its first attempt.

Every round starts from the structure of the run file, so that a poor fit leaves no trace.
"""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from functools import partial
from itertools import combinations

import numpy as np
from ase import Atoms
from numpy.random import Generator
from scipy.special import erfc, erfcinv

from ...averages.timeseries import variance_of_mean
from ...base.files import CONTINUE, OutOfTime, Stop, writing
from ...base.progress_log import logger
from ...base.rank_groups import wait_for_all
from ...errors import QuorumError, progress
from ...exchange.proposals import ProposingStates
from ...exchange.surrogate_limits import check_potential
from ...exchange.surrogate_plan import LABELS, MODEL, STRETCHES
from ...lammps.stretches import CYCLE_STEPS
from ...neighbours import find_pairs
from ...runs.proposals import LEAST_ACCEPTANCE
from ...structures.read import read_frames
from ...structures.write import write_frames
from ..common.label_counts import count_labels
from .ladder_fit import fit_surrogate
from .ladder_labels import Frames, StateLabels, Trial, label_in_turn

_MOST_FITS = 5
_GOOD_ACCEPTANCE = 0.5  # no further fit follows
_WANTED_ACCEPTANCE = 0.42  # of stretches that move only some atoms
_LEAST_SHARE, _FEWEST_ATOMS = 0.08, 14  # that a stretch moves
# A run may well miss LEAST_ACCEPTANCE below the first, and will below the second.
_SAFE_ACCEPTANCE, _HOPELESS_ACCEPTANCE = 0.32, 0.15
_LEAST_PROGRESS = 0.85  # factor on the scatter by a fit, above which no further one follows
_FIRST_CYCLES = 3  # of a stretch with the first fit
_MOST_CYCLES = 20
_PILOT_CYCLES = 120  # in which the surrogate's correlation time is measured
_LOST_KT = 100.0  # scatter of a state whose proposals have no energies
_CONTACT = 1.35  # distance of neighbours, in atomic spacings


def learn_ladder(states: ProposingStates, stop: Stop) -> bool:
    """Fit the surrogate of built states, and finish their `plan`. Call it on all ranks.

    Returns:
        False if a signal or the time limit came first. The finished rounds are kept.

    Raises:
        QuorumError: too few stretches are accepted even with the best fit.
    """
    try:
        _Learning(states, stop).run()
    except OutOfTime:
        return False
    return True


class _Learning:
    def __init__(self, states: ProposingStates, stop: Stop) -> None:
        self._states = states
        self._stop = stop
        self._world = states.world
        self._folder = states.file.folder
        self._plan = states.plan
        self._n_states = len(self._plan.temperatures_K)
        check_potential(states.file, next(iter(states.replicas.values())))
        self._labels = {s: StateLabels(states, s) for s in states.replicas}
        self._n_parts = 0  # of this round that have been labelled
        self._first = next(iter(self._labels.values()))

    def run(self) -> None:
        plan = self._plan
        if not plan.n_labels:
            self._log("surrogate: labelling rattled copies of the structure")
            self._size_rounds()
            self._label("rattled frames", 0.2, StateLabels.rattle)
            self._keep_labels()
        while True:
            if (plan.locate_round(self._folder, 1) / LABELS).exists():
                self._fit()
            n_cycles = self._start_chains()
            acceptance, scatter_kT = self._try_stretches(n_cycles)
            # the first fit is tried on shorter stretches, which hide a part of its error
            former_kT = plan.scatters_kT[-1] if plan.scatters_kT[1:] else math.inf
            plan.acceptances += (acceptance,)
            plan.scatters_kT += (scatter_kT,)
            has_stalled = scatter_kT > _LEAST_PROGRESS * former_kT or plan.n_fitted == _MOST_FITS
            # the first fit has seen no frames that are too ordered
            if plan.n_fitted > 1 and (acceptance >= _GOOD_ACCEPTANCE or has_stalled):
                break
            if self._first.stretches.system.swaps:
                self._label("ordered frames", 0.25, partial(StateLabels.order, n_cycles=n_cycles))
            self._keep_labels()
        self._choose_share(n_cycles, acceptance, scatter_kT)
        self._finish(n_cycles)

    def _log(self, line: str) -> None:
        if self._world.rank == 0:
            logger.info(line)

    def _size_rounds(self) -> None:
        began = time.monotonic()
        self._first.label(self._first.start)
        call_s = self._world.bcast(time.monotonic() - began)
        self._first.results.clear()
        self._first.n_calls = 0  # so that the count does not depend on the ranks
        self._plan.n_labels = count_labels(call_s, len(self._first.start.rows))

    def _label(
        self, what: str, part: float, make: Callable[[StateLabels, int, Generator], Frames]
    ) -> None:
        """Label a part of a round; `make` gets a state, its number of frames and a generator."""
        plan = self._plan
        part /= 2 if plan.n_fitted == 1 else 1  # a first fit makes poor frames
        n_frames = max(math.ceil(part * plan.n_labels / self._n_states), 3)
        self._n_parts += 1
        frames = {
            s: make(labels, n_frames, self._states.make_rng(s, plan.n_fitted, self._n_parts))
            for s, labels in self._labels.items()
        }
        with progress(n_frames, f"  {what}", "per state", hidden=self._world.rank > 0) as bar:

            def after_turn() -> None:
                bar.update(bar.n < n_frames)
                self._check_time()

            label_in_turn(self._states, self._labels, frames, after_turn)

    def _check_time(self) -> None:
        if self._stop.due(self._world, 0.0):
            raise OutOfTime

    def _take_labels(self) -> list[Atoms]:
        """Return the new labels of all states, and count their calls."""
        own = {s: (labels.results, labels.n_calls) for s, labels in self._labels.items()}
        parts = self._states.gather(own)
        for labels in self._labels.values():
            labels.results = []
            labels.n_calls = 0
        self._plan.n_calls += sum(n_calls for _, n_calls in parts)
        return [atoms for results, _ in parts for atoms in results]

    def _keep_labels(self) -> None:
        """Write the labels for the next fit, and then the plan."""
        frames = self._take_labels()
        folder = self._plan.locate_round(self._folder, 1)
        if not frames:
            raise self._make_refusal("the atoms of all its frames overlap", "leave it out")
        if self._world.rank == 0:
            with writing(folder, CONTINUE):
                folder.mkdir(parents=True, exist_ok=True)
            write_frames(folder / LABELS, frames)
            self._plan.write(self._folder)
        self._world.Barrier()

    def _fit(self) -> None:
        plan = self._plan
        plan.n_fitted += 1
        if self._world.rank == 0:
            rounds = (plan.locate_round(self._folder, -k) for k in reversed(range(plan.n_fitted)))
            frames = [atoms for folder in rounds for atoms in read_frames(folder / LABELS)]
            self._log(f"surrogate: fit {plan.n_fitted}, to {len(frames)} frames")
            former = plan.locate_round(self._folder, -1) / MODEL if plan.n_fitted > 1 else None
            seed = self._states.settings.exchange.seed + plan.n_fitted
            fit_surrogate(frames, plan.locate_model(self._folder), former, seed)
            plan.write(self._folder)
        wait_for_all(self._world)
        self._check_time()

    def _start_chains(self) -> int:
        """Bring all states to the last fit's equilibrium, and return the cycles of a stretch."""
        states = self._states
        self._n_parts = 0
        n_types = len(states.settings.lammps.elements)
        for s, labels in self._labels.items():
            potential = states.write_potential(s, self._plan.locate_model(self._folder))
            labels.stretches.start(potential, labels.start, n_types, states.make_swap_seed(s))
        self._label("equilibration", 0.2, StateLabels.approach)
        if n_steps := states.settings.exchange.steps:
            return math.ceil(n_steps / CYCLE_STEPS)
        if self._plan.n_fitted == 1:
            return _FIRST_CYCLES
        times: dict[int, float] = {}
        states.for_each(self._labels, lambda s: times.update({s: self._measure_memory(s)}))
        # half as many give nearly independent frames, and the longest time is overestimated
        return min(math.ceil(max(states.gather(times)) / 2), _MOST_CYCLES)

    def _measure_memory(self, s: int) -> float:
        """Return the cycles per independent sample of the energy, the volume and the contacts."""
        stretches = self._labels[s].stretches
        start = stretches.configuration
        rng = self._states.make_rng(s, self._plan.n_fitted, 0)
        rows = []
        for _ in range(_PILOT_CYCLES):
            stretches.run(1, rng)
            atoms = self._states.make_atoms(stretches.configuration)
            rows.append([stretches.energy_eV, atoms.get_volume(), *_count_contacts(atoms)])
        stretches.move_to(start)
        series = np.array(rows)
        series = series[:, series.std(axis=0) > 1e-9 * np.abs(series).max(axis=0)]
        return float(np.max(len(series) * variance_of_mean(series) / series.var(axis=0), initial=1))

    def _try_stretches(self, n_cycles: int, part: float = 0.55) -> tuple[float, float]:
        """Label proposals, and return their acceptance and scatter as `_summarise` does."""
        self._label("proposals", part, partial(StateLabels.propose, n_cycles=n_cycles))
        trials = {s: labels.trial for s, labels in self._labels.items()}
        acceptance, scatter_kT = _summarise(self._states.gather(trials))
        subject = f"  stretches of {n_cycles * CYCLE_STEPS} steps"
        result = f"{100 * acceptance:.0f} % are accepted"
        if self._plan.share < 1:
            self._log(f"{subject} for {100 * self._plan.share:.0f} % of the atoms: {result}")
        else:
            self._log(f"{subject}: {result}, and the fit errs by {scatter_kT:.1f} kT")
        return acceptance, scatter_kT

    def _choose_share(self, n_cycles: int, acceptance: float, scatter_kT: float) -> None:
        """Let stretches move so few atoms that many are accepted; `QuorumError` if it fails.

        A Gaussian gap of width σ gives the acceptance erfc(σ/2), and σ² grows like the atoms.
        """
        plan = self._plan
        n_atoms = len(self._first.start.rows)
        wanted_kT = 2 * float(erfcinv(_WANTED_ACCEPTANCE))
        least = max(_LEAST_SHARE, _FEWEST_ATOMS / n_atoms)
        while acceptance < _SAFE_ACCEPTANCE and plan.share > least:
            plan.share = max(min((wanted_kT / scatter_kT) ** 2, 0.6 * plan.share), least)
            acceptance, _ = self._try_stretches(n_cycles, 0.3)
        if acceptance >= _SAFE_ACCEPTANCE:
            return
        fact = (
            f"only {100 * acceptance:.0f} % of the stretches are accepted, expected well over "
            f"{100 * LEAST_ACCEPTANCE:.0f} %: the fit errs by {scatter_kT:.1f} kT for {n_atoms} "
            "atoms"
        )
        n_working = int(n_atoms * min((wanted_kT / scatter_kT) ** 2 / _LEAST_SHARE, 0.6))
        advice = f"take a box of at most {n_working} atoms, in a new folder"
        if least > _LEAST_SHARE:  # a smaller box would move as many atoms
            advice = "run this potential without a surrogate, in a new folder"
        # a short trial has not yet met the frames at which the chain sticks
        lasting = float(erfc(scatter_kT * math.sqrt(plan.share) / 2))
        if min(acceptance, lasting) < _HOPELESS_ACCEPTANCE:
            raise self._make_refusal(fact, advice)
        self._log(f"warning: the results may be doubtful, as {fact}; {advice}")

    def _make_refusal(self, fact: str, advice: str) -> QuorumError:
        return self._states.file.error("potential", f"surrogate: {fact}; {advice}")

    def _finish(self, n_cycles: int) -> None:
        plan = self._plan
        self._take_labels()
        for s, labels in self._labels.items():
            labels.stretches.save(plan.locate_round(self._folder) / STRETCHES.format(s))
        self._world.Barrier()
        plan.n_cycles = n_cycles
        if self._world.rank == 0:
            plan.write(self._folder)
        self._log(f"the surrogate is learned, after {plan.n_calls} evaluations of the potential")


def _count_contacts(atoms: Atoms) -> list[int]:
    """Return the number of neighbouring pairs for each two different elements."""
    first, second, _ = find_pairs(atoms, _CONTACT * math.cbrt(atoms.get_volume() / len(atoms)))
    numbers = atoms.numbers
    pairs = combinations(np.unique(numbers), 2)
    return [int(np.sum((numbers[first] == a) & (numbers[second] == b))) for a, b in pairs]


def _summarise(trials: Sequence[Trial]) -> tuple[float, float]:
    """Return the acceptance and the scatter in kT of the worse half of the states."""
    n_worse = math.ceil(len(trials) / 2)
    gaps_kT = (np.array(trial.gaps_kT) for trial in trials)
    finite = [gaps[np.isfinite(gaps)] for gaps in gaps_kT]
    variances = np.array([gaps.var(ddof=1) if len(gaps) > 1 else _LOST_KT**2 for gaps in finite])
    worse = np.argsort(-variances, kind="stable")[:n_worse]
    acceptance = np.mean([np.mean(trials[s].chances) for s in worse])
    return float(acceptance), math.sqrt(variances[worse].mean())
