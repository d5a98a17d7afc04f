"""The transition temperature of a committee, by runs of `quorum phases`."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms
from ase.geometry.dimensionality import analyze_dimensionality

from ....base import checks
from ....base.crashes import repeat_after_crashes
from ....base.files import CONTINUE, STOPPED, write_atomically, write_json, writing
from ....base.reasons import Kind, Reason
from ....base.run_file import format_run_file
from ....diagram import Transition
from ....diagram.combination import LinearCombination
from ....diagram.surface import TEMPERATURE
from ....errors import QuorumError
from ....lammps.cells import sites_of
from ....lammps.process import first_error, is_from_outside, run_quorum
from ....migrations.stored_reasons import with_details, with_reasons
from ....models.dft.labeller import OutOfTime
from ....phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ....phases.fit.phase_runs import PhaseRuns
from ....phases.output.report import why_none
from ....phases.planning.near_hull import has_first_pass
from ....structures.symmetry import is_disordered
from ....structures.write import write_frames
from ...common.committee import MELT, OF_COMMITTEE, Conditions
from ...common.loop import FILE
from ...common.programs import has_fix_gjf, time_limit
from ..input import LearnInput
from ..state.formats import PHASES_PART_FORMAT
from ..state.round import Value, values_of, with_brief_departures_allowed
from .melting import with_held_out

_WIDTH = 1.13  # the range of the runs reaches by this factor below and above their temperature
_NEAR = 0.08  # a transition that is further from that temperature moves the runs
_FARTHEST, _MOST_MOVES = 1.25, 5  # factor on the temperature in one move
_ROUGH = 0.1  # error of the first part, and model error with which no move helps, over T
_MOST_PARTS = 5
_ATOMS = {True: 200, False: 400}  # with a melt, and of two crystals, whose entropies differ less
_COMMENT = "The transition of this round's committee; resume with `quorum phases phases.toml`"


class Part(NamedTuple):
    """The outcome of runs to some error."""

    value: Value  # with the middle of the range as its temperature
    obstacle: str = ""  # the reason why free energies cannot tell the transition, if any
    goal_K: float = math.inf  # the error that was asked for
    size_error_K: float = 0.0  # the part of the sampling error that is due to the box
    timestep_error_K: float = 0.0  # and to the time step


@dataclass(frozen=True)
class PhasesRun:
    """Free energies of two phases around a temperature, in parts whose errors fall.

    Each part leaves its outcome in part-NN.json. The range moves if the transition is far.
    """

    folder: Path
    model: Path
    crystals: Mapping[str, Atoms]  # one cell of each, by name; one alone stands against its melt
    conditions: Conditions  # its temperature is a guess of the transition
    settings: LearnInput
    end: float = math.inf  # time limit, on the clock `time.monotonic`
    shift_eV: tuple[float, float] = (math.nan, math.nan)  # as from `shift_by_dft`

    @property
    def names(self) -> list[str]:
        """The names of both phases."""
        return [*self.crystals, MELT][:2]

    @property
    def n_atoms(self) -> int:
        """Least number of atoms of a phase."""
        return self.settings.structure.atoms or _ATOMS[len(self.crystals) == 1]

    @property
    def n_parts(self) -> int:
        """Number of parts that have ended."""
        return len(list(self.folder.glob("part-*.json")))

    def part(self) -> Part:
        """The newest part."""
        path = self.folder / f"part-{self.n_parts:02d}.json"
        content = PHASES_PART_FORMAT.read(path, f"remove {self.folder}")
        try:
            return Part(Value(**with_reasons(content.pop("value"))), **content)
        except (KeyError, TypeError) as error:
            raise QuorumError(f"{path}: is damaged; remove it") from error

    @property
    def can_go_on(self) -> bool:
        """True if further steps would lower the error of a transition."""
        value, obstacle, goal_K, *_ = self.part()
        has_met = value.sampling_error < 1.02 * goal_K or self.n_parts == 1
        return (
            value.verdict != "invalid" and not obstacle and has_met and self.n_parts < _MOST_PARTS
        )

    def go_on(self, error_K: float = math.inf) -> None:
        """Run to this error, or begin; raises `OutOfTime` at the time limit."""
        n_parts, tried_K = self.n_parts, []
        kelvin = self.part().value.temperature_K if n_parts else self.conditions.temperature_K
        for _ in range(_MOST_MOVES + 1):
            tried_K.append(kelvin := round(kelvin))
            part, next_K = self._run(kelvin, min(error_K, _ROUGH * kelvin))
            kelvin = float(np.clip(next_K, kelvin / _FARTHEST, kelvin * _FARTHEST))
            if any(abs(kelvin - x) <= _NEAR * x for x in tried_K):
                break
        content = part._asdict() | {"value": with_details(part.value)}
        write_json(
            self.folder / f"part-{n_parts + 1:02d}.json", PHASES_PART_FORMAT.stamped(content)
        )

    def diagram(self) -> FittedDiagram:
        """The results of all that has run."""
        return read_fitted_diagram(str(self.folder / FILE))

    def _run(self, kelvin: float, error_K: float) -> tuple[Part, float]:
        """Run around a temperature; returns the outcome, and the temperature to run at."""
        self.prepare(kelvin, error_K)
        what = f"{' and '.join(self.names)} around {kelvin:g} K"
        run = partial(run_quorum, ["phases", FILE], self.folder, self.settings.run.ranks, what)
        code = repeat_after_crashes(run)
        if code == STOPPED:
            raise OutOfTime
        diagram, output = self.diagram(), self.folder / "output.txt"
        if code not in (0, 1) or not has_first_pass(diagram):
            if is_from_outside(code, output):
                raise QuorumError(f"{self.folder}: {first_error(output)}")
            failure = Reason(
                Kind.RUN_FAILS, f"{self.folder}: {first_error(output)}", level="invalid"
            )
            return Part(Value(kelvin, reason_details=[failure]), str(failure)), kelvin
        part, next_K = self.outcome(diagram, kelvin)
        return part._replace(goal_K=error_K), next_K

    def prepare(self, kelvin: float, error_K: float) -> None:
        """Write the files of `quorum phases`."""
        with writing(self.folder, CONTINUE):
            self.folder.mkdir(parents=True, exist_ok=True)
        held = {"hold_shape": True} if self.settings.transition.hold_shape else {}
        phases: dict[str, Any] = {}
        for name, cell in self.crystals.items():
            if not (path := self.folder / f"{name}.xyz").exists():
                write_frames(path, [sites_of(cell)])
            phases[name] = {"file": path.name, **held}
        if len(self.crystals) == 1:
            phases[MELT] = {"melt": cell.get_chemical_formula(empirical=True)}
        range_K = math.floor(kelvin / _WIDTH), math.ceil(kelvin * _WIDTH)
        pressure_GPa = float(f"{self.conditions.pressure_GPa:.10g}")
        tables = {
            "potential": {"model": f"../{self.model.name}"},
            "state": {"temperatures_K": range_K, "pressure_GPa": pressure_GPa},
            "phases": phases,
            "goal": {"error_K": float(f"{error_K:.3g}")},
            "run": {"atoms": self.n_atoms, "seed": self.settings.run.seed},
            "output": {"folder": "runs", "time_limit": time_limit(self.end)},
        }
        write_atomically(self.folder / FILE, format_run_file(_COMMENT, tables))

    def outcome(self, diagram: FittedDiagram, kelvin: float) -> tuple[Part, float]:
        """The outcome of runs around a temperature, and the temperature to run at."""

        def without_value(reason: Reason, is_obstacle: bool = True) -> Part:
            is_obstacle &= reason.kind not in OF_COMMITTEE
            obstacle = str(reason) if is_obstacle else ""
            return Part(Value(kelvin, unit="K", reason_details=[reason]), obstacle)

        for runs in diagram.all_runs:
            if not _spread_eV(runs) < self.conditions.spread_eV:
                fact = f"the members disagree on {runs.phase.name}"
                return without_value(
                    Reason(Kind.OUTSIDE_DATA, fact, level="invalid"), False
                ), kelvin
        for number, runs in enumerate(diagram.all_runs):
            if runs.phase.name not in diagram.phases:
                reason = why_none(runs)
                reason = reason.but(fact=f"{runs.phase.name} {reason.fact}", advice="")
                is_cold = runs.phase.is_melt or (number and not runs.states)
                is_cold = is_cold and reason.kind not in (Kind.MELTS, Kind.BOILS)
                return without_value(reason), kelvin * (_FARTHEST if is_cold else 1 / _FARTHEST)
        transition = nearest_transition(diagram, kelvin)
        found_K, model_error_K = _estimate(diagram, transition, kelvin)
        is_vague = model_error_K > max(_ROUGH * kelvin, abs(found_K - kelvin) / 2)
        lost = next(filter(None, (_lost(runs, found_K) for runs in diagram.all_runs)), None)
        next_K = kelvin if is_vague or lost else found_K
        if transition is not None:
            (value,) = values_of(transition, kelvin, self.settings.average.names[0])
            of_second = transition.balance.stencils[self.names[1]]
            value = with_held_out(value, self.shift_eV, 1 / float(of_second.weights.sum()))
            obstacle = without_value(lost).obstacle if lost else ""
            allowances_K = transition.size_error, transition.timestep_error
            return Part(value, obstacle, math.inf, *allowances_K), next_K
        low_K, high_K = diagram.system.temperatures_K
        reason = Reason(
            Kind.NO_TRANSITION,
            f"{' and '.join(self.names)} have no transition from {low_K:g} to {high_K:g} K",
            level="invalid",
        )
        if is_vague:  # more data may bring one
            return Part(
                Value(kelvin, model_error=model_error_K, unit="K", reason_details=[reason])
            ), kelvin
        return without_value(lost or reason, bool(lost)), next_K


def nearest_transition(diagram: FittedDiagram, kelvin: float) -> Transition | None:
    """The transition that is nearest to a temperature, if there is one."""
    nearest = min(diagram.transitions, key=lambda x: abs(x.mean - kelvin), default=None)
    return nearest and with_brief_departures_allowed(nearest)


def _spread_eV(runs: PhaseRuns) -> float:
    """The largest mean spread of the members at a held state, per atom."""
    blocks = [x for state in runs.states for x in runs.store.blocks("state", state)]
    spreads_eV = [block["gaps_eV"].std(axis=1, ddof=1).mean() for block in blocks]
    return float(max(spreads_eV, default=0.0)) / runs.phase.n_atoms


def _estimate(
    diagram: FittedDiagram, found: Transition | None, kelvin: float
) -> tuple[float, float]:
    """A transition's temperature and model error; without one, those by straight lines."""
    if found is not None:
        return float(found.mean), float(found.model_error)
    held_K = [[x.temperature_K for x in runs.states] for runs in diagram.all_runs]
    kelvin = float(np.median([kelvin, max(map(min, held_K)), min(map(max, held_K))]))
    first, second = diagram.free_energies
    gap = LinearCombination.between(first, second, [kelvin, diagram.system.pressures_GPa[0], 0.0])
    step = gap.times(-1 / gap.slope(TEMPERATURE))
    return kelvin + float(step.value[0]), float(step.sum_members()[0].std(ddof=1))


def _lost(runs: PhaseRuns, kelvin: float) -> Reason | None:
    """The change of a phase between its stable states and a temperature, if there is one."""
    (column,) = runs.columns.values()
    for end, sign in ((0, -1), (-1, 1)):
        state = column.neighbour(end)
        if sign * (kelvin - column.held[end].temperature_K) > 0 and state in column.changes:
            where = f"{runs.phase.name} is unstable at {state.temperature_K:g} K"
            return column.changes[state].about(where)
    return None


# --- Obstacles that are known before any run ------------------------------------------------------


def first_obstacle(settings: LearnInput, crystals: Mapping[str, Atoms]) -> str:
    """The reason why `quorum phases` cannot serve these crystals, or one and its melt; or ""."""
    if settings.run.engine != "lammps":
        return "free energies need LAMMPS as the engine"
    if not has_fix_gjf():
        return "free energies need fix gjf, which LAMMPS has since 22 Jul 2025"
    if len(crystals) == 1 and any(map(_has_molecules, crystals.values())):
        return "in active learning, free energies are for melts of atoms, not of molecules"
    if settings.average.temperatures_K[0] * _WIDTH > checks.PHASE_K:
        return f"free energies are for temperatures up to {checks.PHASE_K} K"
    if abs(settings.average.pressure_GPa) > checks.PHASE_GPA:
        return f"free energies are for pressures up to {checks.PHASE_GPA} GPa"
    if settings.structure.atoms > checks.PHASE_ATOMS:
        return f"free energies are for boxes of {checks.PHASE_ATOMS} atoms at most"
    for name, cell in crystals.items():
        if len(cell) > checks.CELL_ATOMS:
            return f"the cell of {name} has more than {checks.CELL_ATOMS} atoms"
        if is_disordered(cell):
            return f"{name} is disordered, and the dynamics keep this one arrangement"
    return ""


def _has_molecules(cell: Atoms) -> bool:
    """True if the bonds of a crystal join some atoms into finite groups."""
    bonds = analyze_dimensionality(cell, method="RDA")[0]
    return any(n == 0 and np.sum(bonds.components == k) > 1 for k, n in bonds.cdim.items())
