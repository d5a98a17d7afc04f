"""The diagram of one committee, by `quorum phases` in a process of its own."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache
from pathlib import Path

import numpy as np
from ase import Atoms

from ...base.arrays import Array
from ...base.files import STOPPED, write_atomically
from ...base.progress_log import logger
from ...base.reasons import Kind
from ...diagram import Transition
from ...diagram.boundaries.missed import extrapolate_crossing
from ...errors import QuorumError
from ...lammps.process import first_error, is_from_outside
from ...models import load_potential
from ...models.dft.labeller import OutOfTime
from ...phases.execution.child import OUTPUT, run_as_child
from ...phases.fit.carry import carry_free_energies
from ...phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ...phases.output.report import missing_phases, why_none
from ...phases.planning.near_hull import has_first_pass
from ...phases.planning.ranges import begin_search_at
from ...phases.system.choices import read_choices
from ...phases.system.input import PhaseTable
from ...units import BOLTZMANN_EV_K
from ...verification import Verified
from ..common.committee import OF_COMMITTEE
from ..common.loop import FILE
from ..common.phase_cells import Static
from ..common.programs import time_limit
from .input import DiagramFile, text_for_committee
from .state import Fit

_RUNS = "runs"
# default error of the verified values: of a temperature, also in a T–x diagram; of the pressures
_PART, _PART_OF_BINARY = 0.01, 0.02
_OF_RUNS = 0.65  # part of it that the runs of the committee aim at; the verification adds to it
_STEPS_OF_DEFAULT = 100_000  # that a default goal may take after the first pass, or as many again


class NoDiagram(Exception):
    """A committee has no transition to verify. `needs_data` is false if DFT should have none.

    `expected_K` holds the temperature at which a transition is expected, if there is one.
    """

    def __init__(self, sentence: str, needs_data: bool, expected_K: Sequence[float] = ()) -> None:
        super().__init__(sentence)
        self.needs_data = needs_data
        self.expected_K = expected_K


def stable_transitions(diagram: FittedDiagram) -> list[Transition]:
    """The stable transitions that have a temperature or a pressure as their goal."""
    return [x for x in diagram.transitions if x.is_stable and x.kind != "critical"]


def find_goal(diagram: FittedDiagram, result: Verified, goals: dict[str, float]) -> float:
    """Return the error that a verified value is to have; `goals` are those of `goals_of`."""
    point = result.of_model
    resolution_K = diagram.find_resolution_K(point) if isinstance(point, Transition) else 0.0
    return max(goals[result.unit], resolution_K / _OF_RUNS)


def goals_of(file: DiagramFile, diagram: FittedDiagram) -> dict[str, float]:
    """The error that verified values are to have, by their unit."""
    goal, system = file.settings.goal, diagram.system
    kelvins = [x.temperature_K for x in stable_transitions(diagram)] or system.temperatures_K
    goal_K = goal.error_K or (_PART_OF_BINARY if system.axis else _PART) * float(np.mean(kelvins))
    part = goal_K / float(np.ptp(system.temperatures_K) or system.temperatures_K[0])
    return {"K": goal_K, "GPa": goal.error_GPa or part * float(np.ptp(system.pressures_GPa))}


@dataclass(frozen=True)
class FreeEnergies:
    """The runs of `quorum phases` in the folder of a round."""

    file: DiagramFile
    folder: Path
    statics: Sequence[Static]
    end: float  # time limit, on the clock `time.monotonic`
    fits: Mapping[str, Fit]  # of the committee, by phase

    def rough(self, range_K: Sequence[float], is_binary: bool) -> FittedDiagram:
        """Run every state once, in a range that has the transitions; raises `NoDiagram`."""
        is_given = bool(self.file.settings.state.temperatures_K)
        # without a molten solution, a T–x diagram has no melting to look for
        is_given |= is_binary and not any(
            x.melt and x.fractions for x in self.file.settings.phases.values()
        )
        if not is_given:
            first_K = range_K if is_binary else [float(np.sqrt(np.prod(range_K)))]
            begin_search_at(self.folder / _RUNS, *first_K)
        diagram = self._run(range_K if is_given else (), {"K": max(range_K), "GPa": 1e4})
        check_transitions(diagram)
        return diagram

    def inherit(self, rough: FittedDiagram, earlier_model: Path) -> None:
        """Take over the reference free energies of an earlier round, so that fewer steps follow."""
        try:
            earlier = read_fitted_diagram(str(earlier_model.with_name(FILE)))
        except QuorumError:  # its runs have failed, or were removed
            return
        load = cache(load_potential)

        def compute_gaps_eV(structures: Sequence[Atoms]) -> Array:
            new, old = (
                load(path).evaluate(structures, forces=False, member_energies=False)
                for path in (self.folder / earlier_model.name, earlier_model)
            )
            return np.array([x.energy_eV - y.energy_eV for x, y in zip(new, old, strict=True)])

        if n_carried := carry_free_energies(earlier, rough, compute_gaps_eV):
            logger.info(
                f"  reference free energies carried over from the last diagram: {n_carried}"
            )

    def refined(self, rough: FittedDiagram, length: int = 1) -> FittedDiagram:
        """Go on until the errors leave room for the verification, or `length` times as long."""
        goals = {unit: _OF_RUNS * x / length**0.5 for unit, x in goals_of(self.file, rough).items()}
        system, goal = rough.system, self.file.settings.goal
        spent = sum(runs.steps for runs in rough.all_runs)
        most = math.inf if goal.error_K or goal.error_GPa else spent + max(spent, _STEPS_OF_DEFAULT)
        diagram = self._run(() if system.finds_range else system.temperatures_K, goals, most)
        check_transitions(diagram)
        return diagram

    def _run(
        self, kelvins: Sequence[float], errors: dict[str, float], most_steps: float = math.inf
    ) -> FittedDiagram:
        self._write(kelvins, errors, most_steps)
        output = self.folder / OUTPUT
        code = run_as_child(self.folder / FILE, self.file.settings.run.ranks)
        if code == STOPPED:
            raise OutOfTime
        if code and is_from_outside(code, output):
            raise QuorumError(f"{self.folder}: {first_error(output)}")
        diagram = read_fitted_diagram(str(self.folder / FILE))
        if code or not has_first_pass(diagram):
            raise NoDiagram(f"{self.folder}: {first_error(output)}", needs_data=True)
        return diagram

    def _choose_resolution_meV(self, error_K: float) -> float:
        """Return the committee's error for crystals, as far as the goal of melting allows it."""
        phases, goal = self.file.settings.phases, self.file.settings.goal
        if goal.error_K or goal.error_GPa or not any(x.melt for x in phases.values()):
            return 0.0
        errors_meV = (x.energy_meV for name, x in self.fits.items() if not phases[name].melt)
        # the entropy of melting is at least about k
        return round(min(max(errors_meV, default=0.0), 1e3 * BOLTZMANN_EV_K * error_K), 3)

    def _write(self, kelvins: Sequence[float], errors: dict[str, float], most_steps: float) -> None:
        settings = self.file.settings
        state = replace(settings.state, temperatures_K=tuple(sorted({*kelvins})))
        goal = replace(
            settings.goal,
            error_K=float(f"{errors['K']:.3g}") * (len(state.temperatures_K) != 1),
            error_GPa=float(f"{errors['GPa']:.3g}") * (len(state.pressure_GPa) > 1),
            resolution_meV=settings.goal.resolution_meV or self._choose_resolution_meV(errors["K"]),
            most_steps=int(min(most_steps, settings.goal.most_steps)),
        )
        output = replace(settings.output, folder=_RUNS, time_limit=time_limit(self.end))
        phases = settings.phases | {x.phase.name: _with_lattice(x) for x in self.statics[::-1]}
        tables = {"state": state, "goal": goal, "output": output, "phases": phases}
        write_atomically(self.folder / FILE, text_for_committee(self.file, self.folder, **tables))


def _with_lattice(static: Static) -> PhaseTable:
    """The table of a crystal with the lattice parameters of DFT, if it is a lattice by name."""
    table, unit = static.phase.table, static.phase.unit
    if not table.structure:
        return table
    factor = (static.volumes_A3[0] * len(unit) / unit.get_volume()) ** (1 / 3)
    a_A = factor * (table.lattice_A or unit.cell.lengths()[0])
    if table.c_A:  # the ratio stays exactly, and with it the identity of the phase
        return table
    return replace(table, lattice_A=round(float(a_A), 3))


def read_widened_fractions(folder: Path) -> dict[str, tuple[float, ...]]:
    """Return the fractions to which the diagram in the folder of a round has widened solutions."""
    return read_choices(folder / _RUNS).fractions


def check_transitions(diagram: FittedDiagram) -> None:
    """Raise `NoDiagram` if a phase is lost by a fault of the committee, or no boundary is left."""
    lacking = [
        why_none(x).about(x.phase.name)
        for x in diagram.all_runs
        if x.phase.name not in diagram.phases
    ]
    if faults := [x for x in lacking if x.kind in (*OF_COMMITTEE, Kind.STICKS)]:
        raise NoDiagram(faults[0].fact, needs_data=True)
    kelvins = np.linspace(*diagram.system.temperatures_K, 9)
    if any(x.is_stable for x in diagram.transitions) or any(map(diagram.tie_lines, kelvins)):
        return
    if missing := missing_phases(diagram):
        raise NoDiagram(str(missing[0]), needs_data=True)
    crossing = extrapolate_crossing(diagram.domain, diagram.competing)
    where = f": by their slopes, {crossing.words}" if crossing else ""
    # Every crystal melts, so only a fault of the committee keeps a free search from finding that.
    if diagram.system.finds_range and any(x.is_melt for x in diagram.system.phases):
        expected_K = [crossing.place] if crossing and crossing.unit == "K" else []
        raise NoDiagram(f"the committee's runs do not reach melting{where}", True, expected_K)
    raise NoDiagram(f"no transition lies in the range{where}; give another range in [state]", False)
