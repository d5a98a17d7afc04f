"""The base of all goals, with the choices that suit a crystal."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.filters import UnitCellFilter
from ase.optimize import LBFGS
from numpy.random import Generator

from ....models.dft.inputs import bare
from ....models.dft.labeller import OutOfTime
from ....models.dft.reference import describe_spin
from ....verification.single_points import BatchPlan
from ...common.cells import (
    STRAINS,
    deformed,
    disordered,
    large_cell,
    near_structures,
    neighbour_distances_A,
    packed_melts,
)
from ...common.committee import CRYSTAL, MELT, STRAINED_MELT, Conditions, lenient
from ...common.labels import is_held_out
from ...common.tables import describe_coverage, name_teacher_of
from ..plan import Plan
from ..runs.snapshots import FROZEN, snapshot
from ..state.folder import Folder
from ..state.rounds import Value
from ..state.verified import n_points_of
from ..volume import compare_shapes, relaxed
from .study import NotCovered, Study, as_cell

if TYPE_CHECKING:
    from ....models import Potential

HELD_OUT = 16  # structures by which the spread of the members is judged, at least
N_NEAR = 5  # first disordered cells, by which units are checked
N_FIRST = 9  # further cells for the first fit
HOTTER = 1.2  # highest temperature of small cells over that of the runs
_ROUNDS = 16  # that the budget is to last for
_MOST_RESHAPED = 0.1  # strain by which a committee may change the shape of the user's cell


class Wanted(NamedTuple):
    """A structure for DFT that a short run is to give."""

    kind: str  # as in `snapshots`
    is_held_out: bool = False
    element: str = ""  # of an end member of an alloy


def reshaped(plan: Plan, potential: Potential) -> list[Atoms]:
    """The cells for DFT in the shape that the committee gives the crystal, such as its c/a."""
    if plan.barostat == "iso":
        return plan.cells
    crystal = plan.crystal.copy()
    crystal.calc = potential.calculator(outside="ignore", members=False)
    LBFGS(UnitCellFilter(crystal, constant_volume=True), logfile=None).run(0.002, 60)
    strain = np.linalg.solve(plan.crystal.cell.array, crystal.cell.array) - np.eye(3)
    if not np.abs(strain).max() < _MOST_RESHAPED:
        return plan.cells
    return [deformed(cell, strain) for cell in plan.cells]


class Goal(ABC):
    """The choices of a loop that depend on what it is to find."""

    phases: tuple[str, ...] = (CRYSTAL,)  # of the structures that judge the fits
    n_first_melts = 0  # melts of random densities, from which the first fit learns their volume
    network_sizes: dict[str, Any] = {}
    energy_weight = 200.0  # with it that of the stress, which decides the volume of a crystal

    def __init__(self, plan: Plan, folder: Folder) -> None:
        self.plan, self.folder, self.settings = plan, folder, folder.file.settings

    @property
    def method_lines(self) -> list[str]:
        """Sentences on the method, where the goal has a choice."""
        return []

    def in_time(self) -> None:
        """Raise `OutOfTime` once the time limit has come."""
        if time.monotonic() > self.folder.labels.end:
            raise OutOfTime

    # --- Structures for DFT -----------------------------------------------------------------------

    def plan_of(self, kind: str) -> Plan:
        """The cells for the structures of a kind."""
        return self.plan

    def relax(self) -> None:
        """Scale the plan to the volume by DFT; raises `NeedsUser` if DFT seems to be wrong."""
        self.plan = relaxed(self.plan, self.folder, self.plan.cells[0])

    def calculate_first(self, rng: Generator) -> None:
        """Calculate the structures of the first fit, which need no committee."""
        cells, labels = self.plan.cells, self.folder.labels
        n_compared = compare_shapes(cells, self.folder)
        labels.compute_all(near_structures(cells[0], N_NEAR, rng))
        labels.compute_all(disordered(cells, N_FIRST - n_compared, rng))

    def first_melts(self, rng: Generator) -> list[Atoms]:
        """Melts for the first fit, which need no committee."""
        cells, alloy = self.plan.cells, self.plan.alloy
        starts = [cells[k % len(cells)] for k in range(self.n_first_melts)]
        starts = [alloy.arranged(x, rng) for x in starts] if alloy else starts
        melts = packed_melts(starts, [neighbour_distances_A(x) for x in starts], rng)
        return [bare(x, **x.info | {"config_type": STRAINED_MELT}) for x in melts]

    @property
    def n_first(self) -> int:
        """Calculations of the first round, if there are no earlier ones."""
        n_perfect = len(STRAINS) + N_NEAR + N_FIRST
        return n_perfect + self.n_first_melts + len(self.first_wanted([]))

    def is_alike(self, atoms: Atoms) -> bool:
        """True if an earlier result has the elements of this goal."""
        return set(atoms.numbers) == set(self.plan.crystal.numbers)

    def is_judge(self, atoms: Atoms) -> bool:
        """True if a result is held out of the fits for this goal."""
        is_melt = atoms.info.get("config_type") in (MELT, STRAINED_MELT, FROZEN)
        return is_held_out(atoms) and (MELT in self.phases or not is_melt)

    def first_wanted(self, earlier: Sequence[Atoms]) -> list[Wanted]:
        """Structures of the first round, as far as earlier results are not enough."""
        n_missing = HELD_OUT - sum(self.is_alike(x) and self.is_judge(x) for x in earlier)
        if n_missing <= 0:
            return []
        held_out = [Wanted(self.phases[k % len(self.phases)], True) for k in range(n_missing)]
        return held_out + [x._replace(is_held_out=False) for x in self.next_wanted()]

    def next_wanted(self) -> list[Wanted]:
        """New structures of each further round."""
        return [Wanted(CRYSTAL, k % 4 == 0) for k in range(12)]

    def list_round(self) -> list[Wanted]:
        """Return `next_wanted` as often as the cost of a label and the budget allow."""
        wanted = self.next_wanted()
        affordable = min(self.folder.labels.n_per_round, self.settings.dft.calculations // _ROUNDS)
        return wanted * max(affordable // len(wanted), 1)

    def checked(self, number: int) -> Wanted:
        """A structure of the last check, counted from 0."""
        return Wanted(self.phases[0], True)

    def hottest(self, wanted: Wanted) -> float:
        """Highest temperature of the run of a small cell, over that of the averages."""
        return HOTTER

    def small_cells(self, potential: Potential, kind: str) -> list[Atoms]:
        """The cells with which short runs of a kind begin."""
        return self.plan.cells

    def snapshot(
        self, potential: Potential, cell: Atoms, state: Conditions, wanted: Wanted, rng: Generator
    ) -> Atoms:
        """The last frame of a short run of a small cell."""
        return snapshot(
            potential,
            cell,
            lenient(state, wanted.kind),
            self.settings.run.timestep_fs,
            rng,
            kind=wanted.kind,
            barostat=wanted.kind != STRAINED_MELT,  # the data must expand as the runs do
            swapped=self.plan.alloy.elements if self.plan.alloy else (),
            is_short=MELT not in self.phases,
        )

    # --- Runs -------------------------------------------------------------------------------------

    def temperatures_K(self) -> list[float]:
        """Temperatures of the runs."""
        return [*self.settings.average.temperatures_K]

    @abstractmethod
    def values(
        self, model: Path, potential: Potential, states: Sequence[Conditions]
    ) -> list[Value]:
        """The values by a committee. Its runs are begun, and continued where that decides."""

    # --- The verification -------------------------------------------------------------------------
    # A goal with a verification has `n_samples`, `study` and `lengthen` of its own. The loop
    # computes the single points, and adds the corrections to the values.

    @property
    def n_samples(self) -> int:
        """Small runs whose frames get single points."""
        return 0

    @property
    def n_verifying(self) -> int:
        """Calculations of a verification, at least."""
        is_on = self.folder.rounds.verifies
        return self.n_samples * (n_points_of(self.settings.dft) + self.n_extra) if is_on else 0

    @property
    def batch_plan(self) -> BatchPlan:
        """The spare frames of the verification; a transition also tests its k-points."""
        is_transition = bool(self.settings.average.transition)
        return BatchPlan.choose(self.folder.labeller.reference, is_transition)

    @property
    def n_extra(self) -> int:
        """Calculations of each small run beyond its single points."""
        return self.batch_plan.count_extra(bool(self.settings.dft.k_points))

    def describe_reference(self) -> list[str]:
        """Return sentences on spin, and on the electrons and the magnetism of a transition."""
        reference = self.folder.labeller.reference
        cell = self.plan.checked
        spin = describe_spin(reference, cell.symbols, cell)
        if not self.settings.average.transition:
            return [spin]
        return [spin, *describe_coverage(reference, cell)]

    @property
    def is_last_chance(self) -> bool:
        """True if the budget has a verification now, but not after another round."""
        n_spare = self.folder.labels.n_left - self.n_verifying
        return bool(self.n_verifying) and 0 <= n_spare < len(self.list_round())

    def study(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> Study:
        """Make the small runs that verify these values; raises `NotCovered` if none can be."""
        raise NotCovered("this kind of goal has no verification")

    def enlarge_check(self) -> bool:
        """Verify with as many atoms as the runs have, if a potential teaches; else return False."""
        dft, plan = self.settings.dft, self.plan
        is_potential = dft.reuse_process or name_teacher_of(self.folder.file) != "DFT"
        if not is_potential or dft.k_points or dft.check_atoms or self.settings.average.transition:
            return False
        self.plan = replace(plan, checked=large_cell(plan.cell, len(plan.crystal)))
        return len(self.plan.checked) > len(plan.checked)

    def for_dft(self, frame: Atoms, kind: str) -> Atoms:
        """A frame of a small run, with the k-points and magnetic moments that DFT needs."""
        return as_cell(frame, self.plan_of(kind).checked)

    def lengthen(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> bool:
        """Double the runs of these values; False if all of them are as long as they may be."""
        return False

    @property
    def small_barostat(self) -> str:
        """Barostat of a small crystal, whose edges need not be the axes of the crystal."""
        return "iso" if self.plan.barostat == "iso" else "tri"
