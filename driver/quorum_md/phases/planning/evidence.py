"""All that the rules of the planner may read, and the decision that they return."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property

from ...lammps.potential import ForceField
from ..fit.fitted_diagram import FittedDiagram, KnownFits, fit_phases
from ..fit.free_energy import PhaseFit
from ..fit.phase_runs import PhaseRuns
from ..system.choices import Choices
from ..system.system import System
from .budget import has_spent
from .ends import Melting, Step, estimate_meltings, has_only_ends, list_steps_at_ends
from .goals import ErrorTarget, list_error_targets
from .jobs import Job
from .near_hull import OpenEnd, plan_near_hull
from .ranges import describe_glass


@dataclass(frozen=True)
class Decision:
    """The next round of a run: some jobs, or a new start with other ranges, boxes or phases.

    A decision with neither ends the run, unless it opens the candidates.
    """

    jobs: Sequence[Job] = ()
    choices: Choices | None = None
    message: str = ""  # tells why
    opens_candidates: bool = False  # the run is to read their folders, and to ask again


@dataclass
class Evidence:
    """The runs of all phases after a round. Each costly part is computed when a rule needs it."""

    system: System
    potential: ForceField
    all_runs: list[PhaseRuns]
    known_fits: KnownFits = field(default_factory=dict)
    n_groups: int = 1  # of ranks
    is_partial: bool = False  # the command runs only one of the phases
    candidates: list[PhaseRuns] = field(default_factory=list)  # once their folders are open
    idle_rules: set[object] = field(default_factory=set)  # these have found no work in it

    @classmethod
    def from_diagram(cls, diagram: FittedDiagram) -> Evidence:
        """Return the evidence of a diagram that has been fitted already."""
        evidence = cls(diagram.system, diagram.potential, diagram.all_runs)
        vars(evidence).update(diagram=diagram, fits=diagram.whole_fits)
        return evidence

    @cached_property
    def has_budget(self) -> bool:
        """True while `most_steps` are not spent."""
        return not has_spent(self.all_runs)

    @cached_property
    def fits(self) -> list[PhaseFit]:
        """The free energies of the phases that have one."""
        return fit_phases(self.system, self.potential, self.all_runs, self.known_fits)

    @cached_property
    def first_meltings(self) -> list[Melting] | None:
        """The melting at the ends of a T–x diagram, when these have run and nothing else has."""
        if has_only_ends(self.all_runs) and not list_steps_at_ends(self.all_runs, self.fits):
            return estimate_meltings(self.fits)
        return None

    @cached_property
    def near_hull(self) -> tuple[list[Step], list[OpenEnd]]:
        """The next states of a T–x diagram, and the solutions that should be widened first."""
        return plan_near_hull(self.all_runs, self.fits)

    @cached_property
    def diagram(self) -> FittedDiagram:
        """The equilibria of all phases."""
        return FittedDiagram(self.system, self.potential, self.all_runs, True, self.known_fits)

    @cached_property
    def has_glass(self) -> bool:
        """True if the melt stops flowing above its melting point, which no other box cures."""
        return bool(describe_glass(self.diagram))

    @cached_property
    def targets(self) -> list[ErrorTarget]:
        """The results whose sampling errors have a goal."""
        return list_error_targets(self.diagram)
