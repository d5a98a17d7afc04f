"""The steps from a DFT code to its phase diagram.

A round fits a committee to all results. While its errors on held-out structures are large, short
runs of small cells give the next round more. Then come its free energies, and single points that
correct them. These have not been fitted to. The loop ends when the error meets the goal, and until
then takes the step that lowers the largest part of that error (`steps`).

    phases/diagram.json           what each round found
    phases/labels.extxyz          all DFT results; dft/ has the calculations
    phases/round-03/model.pt      the committee of a round; phases.toml and runs/ have its diagram
    phases/free_energy.csv, .tdb  the corrected free energies
"""

from __future__ import annotations

import math
from collections.abc import Callable
from dataclasses import replace
from functools import cached_property
from itertools import pairwise
from typing import TYPE_CHECKING

import numpy as np
from ase import Atoms

from ...base.checks import duration_words
from ...base.files import CONTINUE, writing
from ...base.launch import settle_ranks
from ...base.reasons import Kind, Reason, Sentence, problem_in
from ...diagram import Transition
from ...diagram.output.files import CSV_NAME, TDB_NAME, write_tables
from ...models import load_potential
from ...models.dft.code import name_method
from ...models.dft.labeller import OutOfTime
from ...models.dft.reference import LEAST_TRAINING_K, PERFECT, Reference, describe_spin
from ...phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ...phases.output.report import list_box_warnings
from ...phases.system.grid import nearest_rung_K
from ...phases.system.guess import guess_of_melting_K
from ...phases.system.selection import Search
from ...structures.read import read_frames
from ...structures.write import write_frames
from ...verification.cells import UselessCells
from ...verification.results import MOST_DISTANCE
from ...verification.single_points import BatchPlan
from ..common.cells import COLLIDING, HALTED, MIXED, USUAL_ATOMS, has_order
from ..common.committee import KNOWN
from ..common.fitter import Fitter, judges
from ..common.loop import FILE, Loop, largest_spread_eV, model_of, set_aside
from ..common.tables import describe_coverage
from .cell_runs import ShortRuns, n_runs_of
from .cells import Cells, DiagramLabels, atoms_by_time, n_first_of, stiffness_eV_A2
from .crystals import (
    Static,
    check_shapes,
    list_static_fractions,
    read_file_moments,
    static_crystals,
    submit_volumes,
)
from .fits import GAIN, excess_of, fits_of
from .free_energies import (
    FreeEnergies,
    NoDiagram,
    find_goal,
    goals_of,
    read_widened_fractions,
    stable_transitions,
)
from .input import DiagramFile, system_for, with_phases
from .state import (
    ENDED,
    NEEDS_DATA,
    READY,
    DiagramRounds,
    Round,
    find_changed_dft,
    ignores_file_moments,
)
from .steps import Step, choose_step, count_points
from .verified import VerifiedDiagram
from .words import describe_outcome, lines_of, value_lines

if TYPE_CHECKING:
    from ...models import Potential

Tell = Callable[[str], None]
WANTED = "wanted.extxyz"
_HALTED_PART = 0.2  # of the short runs, beyond which a committee gets no diagram
_MOST_POOR, _MOST_DIAGRAMS = 5, 4  # rounds in a row without a diagram; diagrams with one goal
_AROUND = 0.87, 1.13  # range of the short runs, over a melting point that is guessed or found
_OF_BINARY = 0.72, 1.15  # range of a T–x diagram, over its lowest and highest guess
# Factor by which a guess may differ from one for which data were made. Both are uncertain by 15 %.
_MOST_MOVED = 1.21
_OF_STATIC, _OF_UNITS = 7, 4  # calculations for the volume of a crystal, and for the units
_OF_SHAPES = 2  # calculations for the test of the k-points by two cells of a crystal
_SPARE_PART = (
    0.12  # of the structures of a round, that may be lost without a second wait in a queue
)
_CELLS_OF_SOLUTION = 10  # small cells of the verification, as a rule
_MORE_POINTS = 3, 8  # largest factor on the single points of a costly and of a cheap reference
_MORE_ATOMS = 1.6  # factor on the atoms of small cells, for the larger ones
_AFTER_FAILURES = "try another seed in [run], or a longer cutoff_A in [committee]"


class DiagramLoop(Loop):
    """The loop for a phases.toml whose phases are all known."""

    FIRST_WITH_RUNS = 2  # the first round whose structures are frames of runs

    def __init__(
        self,
        search: Search,
        reference: Reference,
        tell: Tell,
        end: float = math.inf,
        file: DiagramFile | None = None,
    ) -> None:
        self.search = search
        file = with_phases(file or search.file, search.phases)
        super().__init__(file, tell, end)
        self.settings, self.system = file.settings, system_for(file)
        self.state = DiagramRounds(file, self.system)
        if not ignores_file_moments(file):
            reference = read_file_moments(file).add_to(reference)
        self._labels = self._open_labels(reference)
        self._verified: dict[int, VerifiedDiagram] = {}  # by the number of the round

    def _open_labels(self, reference: Reference) -> DiagramLabels:
        labels = DiagramLabels(self.file, reference.executor, self.end, self.tell, reference)
        labels.default_moments.of_files = [x.name for x in self.search.relaxed if not x.prototype]
        return labels

    @property
    def labels(self) -> DiagramLabels:
        return self._labels

    @property
    def reference(self) -> Reference:
        """The reference method, with the magnetic moments of the phases."""
        return self.labels.labeller.reference

    @property
    def method(self) -> str:
        """The common name of the reference method, such as "SevenNet-0"."""
        return name_method(self.reference.calculator_name, self.labels.frames)

    @property
    def is_done(self) -> bool:
        return bool(self.state.rounds) and self.state.last.stage == ENDED

    @property
    def code_of_end(self) -> int:
        """The exit code of a loop that has ended: 1 if it lacks something that was asked for."""
        return int(bool(self.state.last.problem))

    def take_over(self) -> None:
        is_rejected = self.labels.labeller.replaces_rejected()
        # other k-points or moments are allowed while only perfect crystals have results
        if is_rejected or (find_changed_dft(self.file) and self.labels.frames):
            kept = [self.labels.store.path, self.labels.folder]
            former = set_aside(self.file.folder, kept, self.state.path)
            self.tell(f"the input has changed: the results so far are now in {former}")
            self._labels = self._open_labels(self.reference)
        self.labels.confirm()
        if difference := self.labels.default_moments.adopt():
            self._set_aside_default_moments(difference)
        self.labels.compute([])
        if sentence := self.state.take_over(
            [self.file.folder / name for name in (CSV_NAME, TDB_NAME)]
        ):
            self.tell(sentence)

    def _set_aside_default_moments(self, difference: str) -> None:
        """Set aside the results with these moments, and the committees that have learned them."""
        moments = self.labels.default_moments
        if any(moments.correct(x) is not x for x in self.labels.given):
            advice = "remove the structures that have them, or give them as magnetic_moments"
            raise self.file.error("dft", f"results: {difference}; {advice}")
        store = self.labels.store
        former = self.state.discard([self.file.folder / x for x in (CSV_NAME, TDB_NAME)])
        write_frames(former / store.path.name, moments.affected)
        self.tell(
            f"{difference}: those {len(moments.affected)} results and the rounds are now in "
            f"{former}; new rounds use all other results"
        )
        store.replace([x for x in store.frames if moments.correct(x) is x])

    def describe_reference(self) -> list[str]:
        """Return sentences on how the reference method treats spin and hot electrons."""
        elements = self.system.file.settings.potential.elements
        return [describe_spin(self.reference, elements), *describe_coverage(self.reference)]

    def sentence(self) -> str:
        return describe_outcome(self.state, self.labels.n_done, self.n_usual, self.method)

    @property
    def n_usual(self) -> int:
        """About as many calculations as two rounds and a verification take."""
        return int(round(sum(self.count_calculations()), -1))

    def list_warnings(self) -> list[str]:
        """Return sentences on input that should keep a run without rounds from a sound result."""
        if self.state.rounds and not self.state.changes:
            return []
        warnings = list_box_warnings(self.system)
        n_needed = self.n_usual + (self.labels.n_done if self.state.changes else 0)
        if self.settings.dft.budget < n_needed:
            advice = f"give calculations = {n_needed} or more in [dft]"
            warnings.append(f"warning: the budget is probably too small; {advice}")
        return warnings

    def count_calculations(self) -> tuple[int, int, int]:
        """Return those of `n_usual`: perfect crystals, small cells, and cells on a finer mesh."""
        system = self.system
        plan = BatchPlan.choose(self.reference, bool(self.reference.k_length_A))
        n_pressures = len({*system.pressures_GPa})
        n_static = _OF_SHAPES
        n_small = _OF_UNITS
        n_finer = 0
        for phase in system.phases:
            n_cells = _CELLS_OF_SOLUTION if phase.is_solution else 2 * n_pressures - 1
            n_cells *= not phase.table.candidate
            n_static += (
                0 if phase.is_melt else _OF_STATIC * len(list_static_fractions(phase)) * n_pressures
            )
            n_small += n_first_of(phase) + n_cells * (
                self.settings.dft.single_points + plan.n_spare
            )
            n_small += 2 * n_runs_of(phase, system.pressures_GPa, self.state.is_quick)
            n_finer += n_cells * plan.n_finer
        return n_static, n_small, n_finer

    @cached_property
    def statics(self) -> list[Static]:
        """The perfect crystals at the volumes of DFT."""
        return static_crystals(self.system, self.labels)

    def cells(self, n_atoms: int = 0) -> Cells:
        """The small cells with some number of atoms; by default those for the fits."""
        dft = self.settings.dft
        return Cells(
            self.system, self.reference, self.statics, n_atoms or dft.atoms or self.state.n_atoms
        )

    def begin(self) -> None:
        self.prepare(needs_lammps=True)
        for sentence in self.describe_reference():
            self.tell(sentence)
        self.find_volumes()
        guesses_K = [guess_of_melting_K(x.bulk_energy_eV) for x in self.statics]
        kelvin = round(float(np.mean(self.settings.state.temperatures_K or guesses_K)), -1)
        self.labels.labeller.reference = replace(
            self.reference, electronic_temperature_K=max(LEAST_TRAINING_K, kelvin)
        )
        if not self.state.n_atoms:
            self._choose_size()

    def find_volumes(self) -> None:
        """Begin the calculations of the `statics`, unless they have ended."""
        if not self.state.n_atoms:
            names = ", ".join(self.settings.phases)
            self.tell(f"DFT of the perfect crystals, for the diagram of {names}")
            submit_volumes(self.system, self.labels)
            check_shapes(self.system, self.labels)

    def _choose_size(self) -> None:
        """Choose the size of the small cells by the time of a few calculations.

        A code with k-points in a queue is slow in any case, and gets these with the first round.
        """
        results = []
        if not (self.reference.is_queued and self.reference.k_length_A):
            results = self.labels.compute_all(self.build_near_structures())
        n_atoms, seconds = atoms_by_time(results, self.labels)
        self.state.n_atoms = n_atoms
        self.state.is_quick = n_atoms > USUAL_ATOMS
        self.state.save()
        if results and math.isfinite(seconds):
            sizes = sorted({len(x.atoms) for x in self.cells().starts.values()})
            self.tell(
                f"a calculation of {len(results[0])} atoms takes {duration_words(seconds)}; "
                f"the cells have {' or '.join(map(str, sizes))}"
            )

    def build_near_structures(self) -> list[Atoms]:
        return self.cells(self.settings.dft.atoms or USUAL_ATOMS).near_structures(self.rng(0))

    def step(self) -> list[str]:
        state = self.state
        if state.rounds and state.last.stage == READY:
            self._diagram(state.last, len(state.rounds))
            state.save()
            return [*state.last.lines, *filter(None, [self._what_follows(state.last)])]
        state.rounds.append(self._round(len(state.rounds) + 1))
        state.save()
        return lines_of(state, len(state.rounds))

    def _what_follows(self, entry: Round) -> str:
        return f"  another fit follows, as {entry.problem}" if entry.stage == NEEDS_DATA else ""

    # --- A round ----------------------------------------------------------------------------------

    def frames(self) -> list[Atoms]:
        """The results that a committee of these elements may learn from."""
        elements = {*self.system.file.settings.potential.elements}
        return [
            x
            for x in self.labels.labeller.training_frames
            if {*x.symbols} <= elements and not x.info.get("config_type", "").endswith(PERFECT)
        ]

    def _short_runs(self, number: int, potential: Potential) -> ShortRuns:
        frames, model = self.frames(), model_of(self.file.folder, number)
        usual = [
            x for x in frames if not x.info.get("config_type", "").endswith((MIXED, COLLIDING))
        ]
        limits = potential.n_members, largest_spread_eV(potential, usual), stiffness_eV_A2(frames)
        cells = self.cells()
        for earlier in range(1, number + 1):
            cells.widened |= read_widened_fractions(model_of(self.file.folder, earlier).parent)
        n_ranks = settle_ranks(self.settings.run.ranks, self.tell)
        return ShortRuns(cells, model, *limits, n_ranks, self.in_time)

    def wanted(self, number: int) -> list[Atoms]:
        """The new structures of a round. After a verification costly DFT has given enough,
        unless those single points have another electronic temperature than the training data."""
        state, rng = self.state, self.rng(number)
        if number == 1:
            near = [] if self.frames() else self.build_near_structures()
            return [*near, *self.cells().first_structures(rng), *self.cells().mixed_structures(rng)]
        if state.last.n_points and not state.is_quick and self._fits_single_points:
            return []
        range_K = self._choose_range_of_runs_K(state.last)
        self.tell("  short runs of small cells from {:.0f} to {:.0f} K".format(*range_K))
        runs = self._short_runs(number - 1, load_potential(model_of(self.file.folder, number - 1)))
        structures = runs.structures(range_K, self.frames(), state.is_quick, rng)
        for atoms in structures:
            atoms.info["round"] = number
        has_failed = state.last.has_diagram and not state.last.n_points
        return structures + (self.cells().mixed_structures(rng, COLLIDING) if has_failed else [])

    def _choose_range_of_runs_K(self, entry: Round) -> list[float]:
        """Return the range of the short runs that follow a round."""
        if entry.found_K and not (self.system.axis or np.ptp(self.system.pressures_GPa)):
            return [_AROUND[0] * min(entry.found_K), _AROUND[1] * max(entry.found_K)]
        return entry.range_K

    @property
    def _fits_single_points(self) -> bool:
        """False if the single points of a verification have their own electronic temperature."""
        return not self.labels.labeller.follows_electronic_temperature

    def wanted_in(self, number: int) -> list[Atoms]:
        """The structures that a round has asked for."""
        path = model_of(self.file.folder, number).with_name(WANTED)
        frames = read_frames(path) if path.stat().st_size else []
        return [*map(self.labels.default_moments.correct, frames)]

    def _round(self, number: int) -> Round:
        """New structures for DFT, a committee fitted to all of them, and its errors."""
        state, model = self.state, model_of(self.file.folder, number)
        if not (path := model.with_name(WANTED)).exists():
            if self.labels.n_left <= 0:
                raise OutOfTime
            with writing(model.parent, CONTINUE):
                model.parent.mkdir(exist_ok=True)
            write_frames(path, self.wanted(number))
        wanted = self.wanted_in(number)
        n_spare = int(_SPARE_PART * len(wanted)) if self.reference.is_queued else 0
        self.label_round(number, wanted, n_spare)
        potential = self.make_fitter().fit_round(number, self.frames())
        guesses_K, range_K = self._temperatures(number, potential)
        n_halted = sum(x.info["config_type"].endswith(HALTED) for x in wanted)
        halted_part = 2 * n_halted / max(len(wanted) + n_halted, 1)
        held_out = [x for x in self.frames() if judges(x, number)]
        fits = fits_of(potential, held_out, [*self.settings.phases])
        entry = Round(self.labels.n_done, range_K, guesses_K, fits, halted_part)
        entry.found_K = state.last.found_K if state.rounds else []
        entry.check_atoms = state.last.check_atoms if state.rounds else 0
        entry.stage = READY if self.is_ready(entry) else NEEDS_DATA
        return entry

    def label_round(self, number: int, wanted: list[Atoms], n_spare: int) -> None:
        """Calculate the structures of a round, of which `n_spare` may be lost."""
        if self.labels.labeller.missing(wanted):
            self.tell(f"  DFT of {len(wanted)} structures")
        self.labels.compute_all(wanted, n_spare)

    def make_fitter(self) -> Fitter:
        """Return the fitter of the next round."""
        return Fitter(
            self.file,
            self.fit_to,
            self.tell,
            volume_A3=min(x.volumes_A3[0] for x in self.statics),
            may_have_charges=self._may_have_charges,
            has_diagram=any(x.has_diagram for x in self.state.rounds),
        )

    @property
    def _may_have_charges(self) -> bool:
        """True for a compound of one composition; swaps would leave charges behind."""
        is_ordered = any(has_order(x.distances_A) for x in self.statics)
        return is_ordered and not self.system.axis

    def _temperatures(self, number: int, potential: Potential) -> tuple[list[float], list[float]]:
        """The guesses of the melting points by a committee, and the range that follows."""
        rounds = self.state.rounds
        if self.settings.state.temperatures_K:
            return [], [*self.system.temperatures_K]
        if rounds and rounds[-1].found_K:
            middle_K = float(np.mean(rounds[-1].found_K))
            own_K = rounds[-1].range_K if self.system.axis else np.multiply(middle_K, _AROUND)
            return rounds[-1].guesses_K, [*map(float, own_K)]
        before_K = rounds[-1].guesses_K if rounds else []
        runs = self._short_runs(number, potential)
        guesses_K = runs.melting_guesses_K(before_K, self.rng(number, 1))
        highest_K: dict[float, float] = {}  # of the crystals of each composition
        for static, kelvin in zip(self.statics, guesses_K, strict=True):
            if not static.phase.has_swaps_at(static.fraction):
                highest_K[static.fraction] = max(kelvin, highest_K.get(static.fraction, 0.0))
        ends_K = min(highest_K.values()), max(highest_K.values())
        if self.system.axis:
            return guesses_K, [*map(nearest_rung_K, np.multiply(ends_K, _OF_BINARY))]
        return guesses_K, [float(f"{kelvin:.3g}") for kelvin in np.multiply(ends_K, _AROUND)]

    def is_ready(self, entry: Round) -> bool:
        """True if the errors of a new round are small, or if further data will not lower them."""
        rounds, phases = self.state.rounds, self.system.phases
        if not rounds:
            return False
        poor = rounds[max((k for k, x in enumerate(rounds) if x.has_diagram), default=0) :]
        n_round = sum(
            2 * n_runs_of(x, self.system.pressures_GPa, self.state.is_quick) for x in phases
        )
        is_last = self.labels.n_left < n_round + 2 * self.settings.dft.single_points
        if is_last or len(poor) >= _MOST_POOR:
            return True
        is_too_far = any(x.force_part > MOST_DISTANCE for x in entry.fits.values())
        if is_too_far and not self._fits_single_points:  # a verification would be wasted
            return False
        if rounds[-1].n_points:
            return True
        if not (self.has_sound_runs(entry) and self._has_data_in_range(entry)):
            return False
        now, before = excess_of(entry.fits), excess_of(rounds[-1].fits)
        return now <= 1 or (entry.fits.keys() == rounds[-1].fits.keys() and now > GAIN * before)

    def has_sound_runs(self, entry: Round) -> bool:
        """Return whether few short runs of a round were halted, and each melt has frames."""
        melts = {x.name for x in self.system.phases if x.is_melt}
        return entry.halted_part <= _HALTED_PART and melts <= {*entry.fits}

    def _has_data_in_range(self, entry: Round) -> bool:
        """Return whether any round has had short runs at about the temperatures of a new one."""
        range_K = self._choose_range_of_runs_K(entry)
        ratios = (
            np.divide(range_K, self._choose_range_of_runs_K(before))
            for before, after in pairwise([*self.state.rounds, entry])
            if self.has_sound_runs(after)
        )
        return any(np.abs(np.log(x)).max() < np.log(_MOST_MOVED) for x in ratios)

    # --- The diagram of a round -------------------------------------------------------------------

    def _diagram(self, entry: Round, number: int) -> None:
        """Run and verify the diagram of the last round, and note in it what is next."""
        folder, state = model_of(self.file.folder, number).parent, self.state
        runs = FreeEnergies(self.file, folder, self.statics, self.end, self.tell, entry.fits)
        self.tell(f"  free energies of round {number}, in {folder}")
        try:
            rough = runs.rough(entry.range_K, bool(self.system.axis))
            if self.system.axis:
                entry.range_K = [*rough.system.temperatures_K]
            entry.n_points = 0  # further steps may ask for other cells
            state.save()
            if earlier := [k for k, x in enumerate(state.rounds[:-1], 1) if x.has_diagram]:
                runs.inherit(rough, model_of(self.file.folder, earlier[-1]))
            diagram = runs.refined(rough)
            known = [x for x in stable_transitions(diagram) if x.unit == "K"]
            entry.found_K = [float(x.mean) for x in known if x.model_error < KNOWN * x.mean]
            verified, fault_of_fit = self._verify(runs, diagram, entry)
        except NoDiagram as error:
            entry.asked, entry.excess, entry.lines = state.asked, None, []
            entry.found_K = entry.found_K or [*error.expected_K]
            advice = f"; {_AFTER_FAILURES}" if error.needs_data else ""
            self._conclude(entry, str(error) * error.needs_data, f"{error}{advice}")
            return
        goals = goals_of(self.file, verified.diagram)
        entry.adds_nothing = False
        if (before := state.n_verified) and state.rounds[before - 1].verdict == "ok":
            entry.adds_nothing = verified.adds_nothing_to(self._verified_in(before))
        self._verified[number] = verified
        entry.n_points, entry.asked = verified.n_points, state.asked
        entry.force_error = verified.verification.force_error
        is_ok = all(x.verdict == "ok" for x in verified.results)
        entry.excess, entry.lines = verified.excess(goals) if is_ok else None, value_lines(verified)
        results = verified.verification.results.values()
        transitions = [x for x in results if isinstance(x.of_model, Transition)]
        valid = [x for x in transitions if x.unit == "K" and x.verdict != "invalid"]
        entry.found_K = [float(x.mean) for x in valid] or entry.found_K
        entry.verdict = verified.verdict
        write_tables(verified.corrected, self.file.folder)
        shortfalls = self.shortfalls_of(verified)
        self._conclude(entry, fault_of_fit, str(shortfalls[0]) if shortfalls else "")

    def _conclude(self, entry: Round, fault_of_fit: str, shortfall: str) -> None:
        """Note in the last round what is next. If it has failed, an earlier result may remain."""
        number, rounds = self.state.n_verified, self.state.rounds
        if not (0 < number < len(rounds) and rounds[number - 1].verdict == "ok"):
            self._end_or_refit(entry, fault_of_fit, shortfall)
            return
        earlier = self._verified_in(number)
        write_tables(earlier.corrected, self.file.folder)
        lacking = str(next(iter(self.shortfalls_of(earlier)), ""))
        self._end_or_refit(entry, fault_of_fit if lacking else "", lacking)
        if entry.stage == ENDED:
            failure = (
                "this one has a larger error" if entry.adds_nothing else fault_of_fit or shortfall
            )
            entry.lines.append(f"  round {number} remains the result, as {failure}")

    def shortfalls_of(self, verified: VerifiedDiagram) -> list[Sentence]:
        """Sentences on what a verified diagram lacks."""
        goals, asked = goals_of(self.file, verified.diagram), self.settings.goal
        is_asked = bool(asked.error_K or asked.error_GPa)
        return verified.shortfalls(goals, is_asked, self.search.ways_to_omit)

    def _end_or_refit(self, entry: Round, fault_of_fit: str, shortfall: str) -> None:
        """Let another fit follow if it should mend a fault, unless the last ones have not."""
        before = [x for x in self.state.rounds[:-1] if x.asked == entry.asked]
        best = min((x.standing for x in before), default=math.inf)
        is_flat = entry.n_points and math.isfinite(best) and entry.standing > GAIN * best
        if before and entry.force_error > max(MOST_DISTANCE, GAIN * before[-1].force_error):
            is_flat = before[-1].force_error > MOST_DISTANCE
            shortfall += f"; {_AFTER_FAILURES}" if is_flat and shortfall else ""
        goes_on = fault_of_fit and not is_flat and len(before) + 1 < _MOST_DIAGRAMS
        entry.stage, entry.problem = (NEEDS_DATA, fault_of_fit) if goes_on else (ENDED, shortfall)

    def _verify(
        self, runs: FreeEnergies, diagram: FittedDiagram, entry: Round
    ) -> tuple[VerifiedDiagram, str]:
        """Take the steps that keep the committee; return the result, and any reason to refit."""
        dft = self.settings.dft
        plan = BatchPlan.choose(self.reference, tests_mesh=True)
        entry.n_spare, entry.tests_mesh = plan
        finer = f", {plan.n_finer} of them also on a finer mesh" if dft.k_length_A else ""
        verified = self._small_runs(diagram, entry)
        n = dft.single_points
        while True:
            cells = f"each of {verified.n_cells} small cells{finer}"
            self.tell(f"  DFT of {n + plan.n_spare} frames from {cells}")
            verified.measure(n, self.labels, plan)
            self.tell("  thermodynamic perturbation from the committee to DFT")
            goals = goals_of(self.file, verified.diagram)
            if (fault := verified.fault_of_fit(goals)) or not verified.excess(goals) > 1:
                return verified, fault
            n_most = (dft.budget - entry.n_calculations) // verified.n_cells
            n_most -= plan.count_extra(bool(dft.k_length_A))
            has_larger = entry.check_atoms < self._cell_sizes[-1]
            is_possible = {
                Step.RUNS: verified.diagram is diagram,  # once for each committee
                Step.POINTS: n < min(n_most, _MORE_POINTS[self.state.is_quick] * dft.single_points),
                Step.CELLS: has_larger and n + 2 * dft.single_points <= n_most,
            }
            worst = verified.find_worst(goals)
            goal = find_goal(verified.diagram, worst, goals)
            step = choose_step(worst, goal, [x for x in is_possible if is_possible[x]])
            error = f"{worst.sampling_error:.3g} {worst.unit}, and the goal is {goal:.3g}"
            fact = f"{worst.origin.name} has the error {error} {worst.unit}"
            if step is None or step is Step.FIT:
                return verified, fact if step else ""
            self.tell(f"  {step.value} follow, as {fact}")
            if step is Step.POINTS:
                n = min(n_most, count_points(worst, goal, n))
            elif step is Step.RUNS:
                verified = self._small_runs(runs.refined(diagram, length=2), entry)
            else:
                entry.check_atoms = self._cell_sizes[-1]
                entry.n_calculations = self.labels.n_done
                self.state.save()
                verified = self._small_runs(verified.diagram, entry)
                n = dft.single_points

    @property
    def _cell_sizes(self) -> list[int]:
        """The numbers of atoms that the cells of a verification may have."""
        dft = self.settings.dft
        usual = dft.atoms or self.state.n_atoms
        return [dft.check_atoms] if dft.check_atoms else [usual, round(_MORE_ATOMS * usual)]

    def _small_runs(self, diagram: FittedDiagram, entry: Round) -> VerifiedDiagram:
        """The runs of the verification; in larger cells if these leave their phase."""
        sizes = self._cell_sizes
        for n_atoms in (x for x in sizes if x >= min(entry.check_atoms, sizes[-1])):
            entry.check_atoms = n_atoms
            self.tell(f"  verification: runs of cells of {n_atoms} atoms or a few more")
            try:
                verified = self.verified_diagram(diagram, n_atoms, len(self.state.rounds))
            except UselessCells as error:
                problem = problem_in(error).fact
                self.tell(f"    {problem}")
            else:
                if n_atoms == sizes[-1] or verified.has_all_transitions:
                    return verified
        raise NoDiagram(f"{problem}; give more check_atoms in [dft]", needs_data=True)

    def verified_diagram(
        self, diagram: FittedDiagram, n_atoms: int, number: int
    ) -> VerifiedDiagram:
        """The diagram of a round with its small cells, which are run unless they are there."""
        place = model_of(self.file.folder, number).resolve().with_name(f"verify-{n_atoms}")
        frames = [x for k in range(self.FIRST_WITH_RUNS, number + 1) for x in self.wanted_in(k)]
        verified = VerifiedDiagram(
            diagram,
            self.cells(n_atoms),
            frames,
            place,
            lambda _: self.in_time(),
            self.method,
            self.system.measurements,
            runs_supercells=not self.labels.only_kept,
        )
        of_search = [*self.search.doubts, *self.search.untried_alloys.values()]
        verified.doubt([*of_search, *self.labels.default_moments.doubts])
        if ignores_file_moments(self.file):
            fact = "the DFT results of this folder lack the magnetic moments of the crystals' files"
            verified.doubt(
                [Reason(Kind.MAGNETIC_DISORDER, fact, "give another folder in [output]")]
            )
        return verified

    def result(self) -> VerifiedDiagram | None:
        """The verified diagram, from the files; it needs no calculation."""
        return self._verified_in(number) if (number := self.state.n_verified) else None

    def _verified_in(self, number: int) -> VerifiedDiagram:
        if number not in self._verified:
            entry, folder = self.state.rounds[number - 1], model_of(self.file.folder, number).parent
            self.labels.only_kept = True
            self.tell(f"evaluating the stored runs and DFT results of round {number}")
            diagram = read_fitted_diagram(str(folder / FILE))
            self._verified[number] = self.verified_diagram(diagram, entry.check_atoms, number)
            plan = BatchPlan(entry.n_spare, entry.tests_mesh)
            self._verified[number].measure(entry.n_points, self.labels, plan)
            self.labels.only_kept = False
        return self._verified[number]
