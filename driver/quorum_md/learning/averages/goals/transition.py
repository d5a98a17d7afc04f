"""The temperature of a transition as the goal, by the free energies of its two phases."""

from __future__ import annotations

import math
from abc import abstractmethod
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ....base.progress_log import logger
from ....base.reasons import problem_in, verdict_of
from ....models.dft.labeller import NeedsUser
from ....verification.boundaries import make_boundary
from ....verification.cells import UselessCells
from ....verification.phase_cells import SmallCells, Start
from ....verification.transitions import DiagramStudy
from ...common.cells import STRAINS, disordered
from ...common.committee import CRYSTAL, HALTED, KNOWN, MELT, Conditions
from ..plan import Plan
from ..runs.by_phases import PhasesRun, nearest_transition
from ..runs.melting import shift_by_dft
from ..runs.snapshots import SECOND_CRYSTAL
from ..state.round import with_brief_departures_allowed
from ..state.rounds import Value
from ..state.verified import Correction
from ..volume import compare_shapes, relaxed
from .goal import N_FIRST, Goal, Wanted, reshaped
from .study import NotCovered, Study, upright

if TYPE_CHECKING:
    from ....models import Potential

_ROOM = 0.8  # part of the allowed error that the runs aim at; the verification adds to it


class Transition(Goal):
    """The temperature at which the two `phases` have one free energy."""

    @property
    @abstractmethod
    def crystals(self) -> dict[str, Atoms]:
        """One cell of each crystal, by its name."""

    def checked(self, number: int) -> Wanted:
        return Wanted(self.phases[min(number, 1)], True)

    def temperatures_K(self) -> list[float]:
        """The newest transition temperature, or else the guess."""
        return self.found_K()[-1:] or super().temperatures_K()

    def found_K(self) -> list[float]:
        values = [value for entry in self.folder.rounds.rounds for value in entry.values]
        return [value.mean for value in values if self._is_found(value)]

    def _is_found(self, value: Value) -> bool:
        """A few meV between two phases are hundreds of K, so that vague values lead astray."""
        return value.model_error < KNOWN * value.mean

    @property
    def error_K(self) -> float:
        """The error that is asked for."""
        return next(iter(self.settings.average.errors.values()))

    def values(
        self, model: Path, potential: Potential, states: Sequence[Conditions]
    ) -> list[Value]:
        (name,), (guess_K,) = self.settings.average.names, self.settings.average.temperatures_K
        value = self.value(model, potential, states[0])
        origin = replace(value.origin, name=name)
        return [replace(value, temperature_K=guess_K, observable=name, origin=origin)]

    def value(self, model: Path, potential: Potential, state: Conditions) -> Value:
        """The temperature by free energies, whose runs go on while they are too short."""
        run = self.by_phases(model, potential, state)
        if not run.n_parts:
            self._run_phases(run, math.inf)
        while True:
            value, _, _, size_K, step_K = run.part()
            # where the potential has to become better, half of its error is enough
            aim_K = max(self.error_K, value.model_error / 2)
            if not (value.sampling_error > aim_K and run.can_go_on):
                break
            self._run_phases(run, _ROOM * aim_K)
        least_K = math.hypot(size_K, step_K)
        if value.model_error <= self.error_K < min(value.sampling_error, least_K / _ROOM):
            advice = f"allow an error of {1.5 * least_K:.2g} K"
            if step_K < self.error_K / 2:
                n_atoms = 100 * math.ceil(run.n_atoms * size_K / (self.error_K / 2) / 100)
                where = self.folder.file.title_of("structure", "atoms")
                advice = f"give atoms = {n_atoms} in {where}, or {advice}"
            raise NeedsUser(
                f"{run.folder}: the transition is at {value.with_errors()}, and the size of the "
                f"box and the time step alone leave {least_K:.2g} K; {advice}"
            )
        return value

    def shift_eV(self, potential: Potential, state: Conditions) -> tuple[float, float]:
        """The shift by the held-out structures, which serves where no verification will."""
        if self.n_verifying:
            return math.nan, math.nan
        frames = self.folder.labeller.training_frames
        return shift_by_dft(frames, potential, state.temperature_K, self.phases)

    def by_phases(self, model: Path, potential: Potential, state: Conditions) -> PhasesRun:
        limits = self.folder.labels.end, self.shift_eV(potential, state)
        return PhasesRun(
            model.parent / "phases", model, self.crystals, state, self.settings, *limits
        )

    def _run_phases(self, run: PhasesRun, error_K: float) -> None:
        self.in_time()
        aim = f": to ± {error_K:.2g} K" if math.isfinite(error_K) else ""
        logger.info(f"  running free energies of {' and '.join(run.names)} in {run.folder}{aim}")
        run.go_on(error_K)

    # --- The verification -------------------------------------------------------------------------

    @property
    def n_samples(self) -> int:
        return len(self.phases)

    def tell_running(self, text: str) -> None:
        self.in_time()
        logger.info(f"  running {text}")

    def study(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> Study:
        run = self.by_phases(model, potential, states[0])
        diagram, kinds = run.diagram(), dict(zip(run.names, self.phases, strict=True))
        transition = nearest_transition(diagram, values[0].mean)
        assert transition is not None  # as the value has a mean
        starts = {name: _start_of(self.plan_of(kind), kind) for name, kind in kinds.items()}
        folder = model.with_name(f"verify-{len(self.plan.checked)}")
        cells = SmallCells(diagram, starts, folder, self.tell_running)
        try:
            study = DiagramStudy(cells, [make_boundary(transition, cells)])
        except UselessCells as error:
            raise NotCovered(problem_in(error).fact) from error

        def corrections() -> list[Correction]:
            (result,) = study.compare(study.correct()).values()
            reasons = with_brief_departures_allowed(result).reason_details
            reasons = [reason for reason in reasons if reason not in transition.reason_details]
            # the value has the error and the reasons of the runs already
            added_variance = max(0.0, result.run_error**2 - transition.sampling_error**2)
            numbers = (
                float(result.shift),
                float(result.single_point_error),
                math.sqrt(added_variance),
            )
            subject = values[0].origin.name, values[0].temperature_K
            return [Correction(*subject, *numbers, verdict_of(reasons), reasons)]

        return Study(
            [(x, kinds[place.phase]) for place, x in study.samples.items()], corrections, {}
        )

    def lengthen(
        self, model: Path, potential: Potential, states: Sequence[Conditions], values: list[Value]
    ) -> bool:
        run = self.by_phases(model, potential, states[0])
        if not run.can_go_on:
            return False
        self._run_phases(run, run.part().value.sampling_error / math.sqrt(2))
        return True


def _start_of(plan: Plan, kind: str) -> Start:
    """The cell of the verification. A crystal holds the shape that it has in the large run."""
    edges_A, unit_A = (x.cell.handedness * x.cell.array for x in (plan.checked, plan.cell))
    repeats = None if kind == MELT else np.rint(edges_A @ np.linalg.inv(unit_A))
    return Start(upright(plan.checked), "volume", repeats)


class CrystalTransition(Transition):
    """The temperature at which one crystal turns into another."""

    phases = (CRYSTAL, SECOND_CRYSTAL)

    @property
    def crystals(self) -> dict[str, Atoms]:
        cells = (self.plan_of(kind).cell for kind in self.phases)
        return dict(zip(self.settings.transition.names, cells, strict=True))

    def plan_of(self, kind: str) -> Plan:
        assert self.plan.second is not None
        return self.plan.second if kind == SECOND_CRYSTAL else self.plan

    # --- Structures for DFT -----------------------------------------------------------------------

    def relax(self) -> None:
        super().relax()
        second = self.plan_of(SECOND_CRYSTAL)
        self.plan = replace(self.plan, second=relaxed(second, self.folder, second.cells[0]))

    def calculate_first(self, rng: Generator) -> None:
        super().calculate_first(rng)
        cells = self.plan_of(SECOND_CRYSTAL).cells
        n_compared = compare_shapes(cells, self.folder)
        self.folder.labels.compute_all(disordered(cells, N_FIRST - n_compared, rng))

    @property
    def n_first(self) -> int:
        return super().n_first + len(STRAINS) + N_FIRST

    def first_wanted(self, earlier: Sequence[Atoms]) -> list[Wanted]:
        has_second = any(atoms.info.get("config_type") == SECOND_CRYSTAL for atoms in earlier)
        return super().first_wanted(earlier if has_second else [])

    def next_wanted(self) -> list[Wanted]:
        return [Wanted(kind, k < 2) for k in range(8) for kind in self.phases]

    def small_cells(self, potential: Potential, kind: str) -> list[Atoms]:
        return reshaped(self.plan_of(kind), potential)

    def snapshot(
        self, potential: Potential, cell: Atoms, state: Conditions, wanted: Wanted, rng: Generator
    ) -> Atoms:
        atoms = super().snapshot(potential, cell, state, wanted._replace(kind=CRYSTAL), rng)
        if atoms.info["config_type"] != HALTED:
            atoms.info["config_type"] = wanted.kind
        return atoms
