"""The diagram of a committee, corrected to DFT by single points of small cells."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any

from ase import Atoms

from ...base.reasons import OF_REFERENCE, Kind, Reason, Sentence
from ...diagram.equilibria import Equilibria
from ...diagram.measurements import Measurement
from ...phases.fit.fitted_diagram import FittedDiagram
from ...phases.output.report import missing_phases
from ...verification import Verification, Verified
from ...verification.boundaries import list_boundaries, places_of_tie_lines
from ...verification.phase_cells import SmallCells
from ...verification.single_points import BatchPlan
from ...verification.transitions import DiagramStudy, other_points
from ..common.labels import BaseLabels, fill
from ..common.phase_cells import Cells
from .free_energies import find_goal

# doubts that a fit to the single points answers
_OF_FIT = frozenset({Kind.FAR_FROM_DFT, Kind.OUTSIDE_DATA, Kind.NO_TRANSITION, Kind.ONE_FRAME})


class VerifiedDiagram:
    """A diagram with the runs of its small cells; raises `UselessCells` if none lasts.

    Melts begin as one of `frames`, and `method` names the reference.
    The results are there once `measure` has been called.
    """

    def __init__(
        self,
        diagram: FittedDiagram,
        cells: Cells,
        frames: Sequence[Atoms],
        folder: Path,
        tell: Callable[[str], None],
        method: str,
        measurements: tuple[Measurement, ...] = (),
        runs_supercells: bool = True,
    ) -> None:
        self._measurements = measurements
        self.diagram, self._cells, self.n_points = diagram, cells, 0
        self._small = SmallCells(
            diagram, cells.molten_starts(frames), folder, tell, runs_supercells
        )
        self.study = DiagramStudy(
            self._small, list_boundaries(self._small), places_of_tie_lines(self._small), method
        )

    @property
    def n_cells(self) -> int:
        """The number of small cells, each of which gets `n_points` single points."""
        return len(self.study.samples)

    @property
    def n_single_points(self) -> int:
        """The number of single points of all cells, with the spare ones."""
        return sum(len(sample.points) for sample in self.study.samples.values())

    def doubt(self, reasons: Sequence[Reason]) -> None:
        """Add reasons against all results."""
        for sample in self.study.samples.values():
            sample.doubts += reasons

    @property
    def has_all_transitions(self) -> bool:
        """True if no transition is left out because its cells leave their phases."""
        return len(self.study.boundaries) == len(list_boundaries(self._small))

    def measure(self, n: int, labels: BaseLabels, plan: BatchPlan) -> None:
        """Give each cell n single points."""
        samples = [(sample, place.phase) for place, sample in self.study.samples.items()]
        fill(samples, self._cells.for_teacher, labels, n, plan)
        self.n_points = n
        vars(self).pop("verification", None)
        vars(self).pop("compared", None)

    @cached_property
    def verification(self) -> Verification:
        """The verified transitions and tie lines."""
        return self.study.judged()

    @property
    def corrected(self) -> Equilibria:
        """The diagram at the level of DFT, from which all `results` are taken."""
        assert self.verification.diagram is not None
        return self.verification.diagram.equilibria

    @cached_property
    def compared(self) -> Equilibria:
        """The `corrected` diagram with the measured values of the run file."""
        return self.corrected.with_measurements(self._measurements)

    @property
    def results(self) -> list[Verified]:
        """All verified numbers, with the ends of the tie lines."""
        ends: list[Any] = [x for line in self.verification.tie_lines for x in line.fractions]
        return [*self.verification.results.values(), *ends]

    @property
    def _aimed(self) -> list[Verified]:
        """The results that have a goal: all but tie lines and critical points."""
        every = self.verification.results.values()
        return [x for x in every if getattr(x.of_model, "kind", "") != "critical"]

    @property
    def other_topology(self) -> list[str]:
        """Sentences on the invariant points that only the committee or only DFT has."""
        if not self.diagram.binary:
            return []
        return other_points(self.diagram.transitions, self.corrected.transitions_in_range)

    def excess(self, goals: dict[str, float]) -> float:
        """The largest error over its goal, which `goals` has by unit."""
        return max((self._measure_excess(x, goals) for x in self._aimed), default=0.0)

    def _measure_excess(self, result: Verified, goals: dict[str, float]) -> float:
        return float(result.sampling_error / find_goal(self.diagram, result, goals))

    def find_worst(self, goals: dict[str, float]) -> Verified:
        """Return the result that has the `excess`."""
        return max(self._aimed, key=lambda x: self._measure_excess(x, goals))

    def adds_nothing_to(self, earlier: VerifiedDiagram) -> bool:
        """Return whether its values agree with earlier ones, and all have larger errors.

        A doubt on the reference method concerns both, and so is an addition.
        """
        new, old = self.verification.results, earlier.verification.results
        if not new or new.keys() != old.keys():
            return False
        if any(reason.kind in OF_REFERENCE for x in self.results for reason in x.reason_details):
            return False
        return all(
            x.sampling_error > max(old[name].sampling_error, abs(x.mean - old[name].mean) / 2)
            for name, x in new.items()
        )

    def fault_of_fit(self, goals: dict[str, float]) -> str:
        """The doubt that a fit to these single points should remove; "" if there is none."""
        reasons = [reason for x in self.results for reason in x.reason_details]
        if faults := [x.fact for x in reasons if x.kind in _OF_FIT]:
            return faults[0]
        if self.other_topology:
            return "DFT has other invariant points than the committee"
        for x in self._aimed:
            is_doubted = any(reason.kind not in OF_REFERENCE for reason in x.reason_details)
            is_moved = abs(x.shift) > find_goal(self.diagram, x, goals)
            if is_doubted and is_moved and x.of_model.verdict == "ok":
                return f"DFT moves {x.origin.name} by {x.shift:+.3g} {x.unit}"
        return ""

    def shortfalls(
        self, goals: dict[str, float], is_asked: bool, ways_to_omit: dict[str, str]
    ) -> list[Sentence]:
        """Sentences on what is not verified, not ok, or less exact than `is_asked` for."""
        missing = missing_phases(self.diagram, ways_to_omit)
        sentences = [*missing, *dict.fromkeys(self.study.left_out)]
        if self.other_topology:
            sentences.append("DFT has other invariant points than the committee, without errors")
        if doubted := [x for x in self.results if x.verdict != "ok"]:
            n_all, first = len(self.results), doubted[0]
            part = f"{len(doubted)} of {n_all} values are not ok, first " if n_all > 1 else ""
            sentences.append(first.reason_details[0].about(f"{part}{first.origin.name}"))
        if is_asked and self.excess(goals) > 1:
            x = self.find_worst(goals)
            goal = find_goal(self.diagram, x, goals)
            advice = "give more atoms or a smaller timestep_factor in [run], or raise most_steps"
            if x.sampling_error > 1.3 * x.of_model.sampling_error:
                advice = "raise single_points or check_atoms in [dft], or change [committee]"
            if _needs_k_points(x, goal):
                advice = (
                    f"the k-points make {x.k_point_error:.2g} {x.unit} of it, so raise k_length_A "
                    "in [dft], with another folder in [output]"
                )
            error = f"{x.sampling_error:.2g} {x.unit}, not {goal:.2g}"
            sentences.append(f"{x.origin.name}: has the error {error}; {advice}")
        return sentences

    @property
    def verdict(self) -> str:
        """The worst verdict of its values; "doubtful" also if a phase or a value is missing."""
        if any(x.verdict == "invalid" for x in self.results):
            return "invalid"
        return "doubtful" if self.shortfalls({}, False, {}) else "ok"


def _needs_k_points(result: Verified, goal: float) -> bool:
    """Return whether the error of the k-points leaves no room for that of the runs in a goal."""
    return bool(math.hypot(result.k_point_error, result.of_model.sampling_error) > goal)
