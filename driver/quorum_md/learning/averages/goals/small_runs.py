"""The verification of averages: runs of the same states, in cells that are small enough for DFT."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import NamedTuple

import numpy as np

from ....base.reasons import problem_in
from ....errors import QuorumError
from ....observables import RECIPES
from ....runs.lammps.thermo_names import ALIASES
from ....verification.averages import scaled_miss
from ....verification.small_run import Judged, SmallRun
from ..runs.averaged import AveragedRun, Left
from ..state.rounds import Value
from ..state.verified import Correction
from .study import NotCovered, correction_of, size_error

_SHORTEST, _SETTLING = 10_000, 1000  # steps; those of the second are left out
_MOST_PARTS = 4  # each doubles the length


class Term(NamedTuple):
    """An observable at one temperature: its numbers in the large and in the small runs."""

    large: list[Value]
    small: list[Value]
    scale: float  # of its shift, from the small to the large run
    shift: Callable[[], Judged]  # in the small runs

    def corrections(self) -> list[Correction]:
        """A correction for each number, by the single points that are there."""
        judged, pairs = self.shift().times(self.scale), zip(self.large, self.small, strict=True)
        return [
            correction_of(large, judged, k, size_error(large, small, self.scale))
            for k, (large, small) in enumerate(pairs)
        ]


def opened(
    run: AveragedRun, observables: Sequence[str], go_on: Callable[[AveragedRun, int, str], None]
) -> SmallRun:
    """Make a small run, as long as its averages ask for; raises `NotCovered` if it is of no use."""
    if not run.n_parts and not run.has_left:
        go_on(run, max(_SHORTEST, run.dynamics.steps), "")
    while True:
        try:
            first, *later = run.usable()
        except Left as error:
            raise NotCovered(f"in a cell of {len(run.crystal)} atoms {error}") from error
        runs = [first.part(np.flatnonzero(first.steps >= _SETTLING)), *later]
        small = SmallRun(f"the run of {run.title}", runs, run.trajectories(), run.model)
        if run.n_parts >= _MOST_PARTS or not any(_is_short(small, x) for x in observables):
            return small
        go_on(run, run.n_steps, "the verification")


def _is_short(run: SmallRun, observable: str) -> bool:
    try:
        return run.average(observable).verdict != "ok"
    except QuorumError:  # `check_covered` tells the reason
        return False


def check_covered(run: SmallRun, observable: str) -> None:
    """Raise `NotCovered` unless a small run can verify an observable."""
    where = f"in a cell of {run.sample.n_atoms} atoms"
    try:
        average = run.average(observable)
    except QuorumError as error:
        raise NotCovered(problem_in(error).fact) from error
    if average.verdict != "ok":
        raise NotCovered(f"{where}: {problem_in(average.reason_details[0]).fact}")


def scale_of(observable: str, large: Value, small: Value, run: AveragedRun, ratio: float) -> float:
    """1 for an observable that is independent of the size, or else the `ratio` of the sizes."""
    head = observable.partition(":")[0]
    column = ALIASES.get(observable, observable).partition("{")[0]
    if column in (*run.ENERGY_AND_VOLUME, "volume"):
        return ratio
    if head in RECIPES and head not in ("volume", "cell"):
        return 1.0
    misses = [scaled_miss(small, large, scale) for scale in (1.0, ratio)]
    if min(misses) > 1:
        raise NotCovered(
            f"it is {small.mean:.4g} in a cell of {len(run.crystal)} atoms, which is neither the "
            "value of the run nor that per atom"
        )
    return (1.0, ratio)[int(np.argmin(misses))]
