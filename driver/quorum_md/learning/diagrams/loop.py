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
from functools import cached_property
from itertools import pairwise
from typing import TYPE_CHECKING

import numpy as np

from ...base.files import CONTINUE, writing
from ...base.progress_log import logger
from ...base.reasons import Kind, Reason, Sentence, problem_in
from ...diagram import Transition
from ...diagram.output.files import CSV_NAME, TDB_NAME, write_tables
from ...models.dft.labeller import OutOfTime
from ...phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ...phases.system.grid import nearest_rung_K
from ...structures.write import write_frames
from ...verification.cells import UselessCells
from ...verification.results import MOST_DISTANCE
from ...verification.single_points import BatchPlan
from ..common.cells import HALTED
from ..common.committee import KNOWN
from ..common.fitter import judges
from ..common.loop import FILE, model_of, set_aside
from ..common.short_runs import AROUND, OF_BINARY, find_outer_meltings_K
from .cell_loop import WANTED, CellLoop
from .fits import GAIN, excess_of, fits_of
from .free_energies import (
    FreeEnergies,
    NoDiagram,
    find_goal,
    goals_of,
    stable_transitions,
)
from .state import (
    ENDED,
    NEEDS_DATA,
    READY,
    Round,
    find_changed_dft,
    ignores_file_moments,
)
from .steps import Step, choose_step, count_points
from .verified import VerifiedDiagram
from .words import describe_outcome, lines_of, value_lines

if TYPE_CHECKING:
    from ...models import Potential
_HALTED_PART = 0.2  # of the short runs, beyond which a committee gets no diagram
_MOST_POOR, _MOST_DIAGRAMS = 5, 4  # rounds in a row without a diagram; diagrams with one goal
# Factor by which a guess may differ from one for which data were made. Both are uncertain by 15 %.
_MOST_MOVED = 1.21
_SPARE_PART = (
    0.12  # of the structures of a round, that may be lost without a second wait in a queue
)
_MORE_POINTS = 3, 8  # largest factor on the single points of a costly and of a cheap reference
_MORE_ATOMS = 1.6  # factor on the atoms of small cells, for the larger ones
_AFTER_FAILURES = "try another seed in [run], or a longer cutoff_A in [committee]"


class DiagramLoop(CellLoop):
    """The loop for a phases.toml whose phases are all known."""

    @cached_property
    def _verified(self) -> dict[int, VerifiedDiagram]:
        """The verified diagrams that are known, by the number of their round."""
        return {}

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
            logger.info(f"the input has changed: the results so far are now in {former}")
            self.open_labels(self.reference)
        self.labels.confirm()
        if difference := self.labels.default_moments.adopt():
            self._set_aside_default_moments(difference)
        self.labels.compute([])
        if sentence := self.state.take_over(
            [self.file.folder / name for name in (CSV_NAME, TDB_NAME)]
        ):
            logger.info(sentence)

    def _set_aside_default_moments(self, difference: str) -> None:
        """Set aside the results with these moments, and the committees that have learned them."""
        moments = self.labels.default_moments
        if any(moments.correct(x) is not x for x in self.labels.given):
            advice = "remove the structures that have them, or give them as magnetic_moments"
            raise self.file.error("dft", f"results: {difference}; {advice}")
        store = self.labels.store
        former = self.state.discard([self.file.folder / x for x in (CSV_NAME, TDB_NAME)])
        write_frames(former / store.path.name, moments.affected)
        logger.info(
            f"{difference}: those {len(moments.affected)} results and the rounds are now in "
            f"{former}; new rounds use all other results"
        )
        store.replace([x for x in store.frames if moments.correct(x) is x])

    def sentence(self) -> str:
        return describe_outcome(self.state, self.labels.n_done, self.n_usual, self.method)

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
        halted_part = n_halted / max(
            n_halted + (len(wanted) - n_halted) / self.round_size.n_frames, 1
        )
        held_out = [x for x in self.frames() if judges(x, number)]
        fits = fits_of(potential, held_out, [*self.settings.phases])
        entry = Round(self.labels.n_done, range_K, guesses_K, fits, halted_part)
        entry.found_K = state.last.found_K if state.rounds else []
        entry.check_atoms = state.last.check_atoms if state.rounds else 0
        entry.stage = READY if self.is_ready(entry) else NEEDS_DATA
        return entry

    def _temperatures(self, number: int, potential: Potential) -> tuple[list[float], list[float]]:
        """The guesses of the melting points by a committee, and the range that follows."""
        rounds = self.state.rounds
        if self.settings.state.temperatures_K:
            return [], [*self.system.temperatures_K]
        if rounds and rounds[-1].found_K:
            middle_K = float(np.mean(rounds[-1].found_K))
            own_K = rounds[-1].range_K if self.system.axis else np.multiply(middle_K, AROUND)
            return rounds[-1].guesses_K, [*map(float, own_K)]
        before_K = rounds[-1].guesses_K if rounds else []
        runs = self.short_runs(number, potential)
        guesses_K = runs.melting_guesses_K(before_K, self.rng(number, 1))
        ends_K = find_outer_meltings_K(self.statics, guesses_K)
        if self.system.axis:
            return guesses_K, [*map(nearest_rung_K, np.multiply(ends_K, OF_BINARY))]
        return guesses_K, [float(f"{kelvin:.3g}") for kelvin in np.multiply(ends_K, AROUND)]

    def is_ready(self, entry: Round) -> bool:
        """True if the errors of a new round are small, or if further data will not lower them."""
        rounds, phases = self.state.rounds, self.system.phases
        if not rounds:
            return False
        poor = rounds[max((k for k, x in enumerate(rounds) if x.has_diagram), default=0) :]
        n_round = sum(map(self.round_size.count_labels, phases))
        is_last = self.labels.n_left < n_round + 2 * self.settings.dft.single_points
        if is_last or len(poor) >= _MOST_POOR:
            return True
        is_too_far = any(x.force_part > MOST_DISTANCE for x in entry.fits.values())
        if is_too_far and not self.fits_single_points:  # a verification would be wasted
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
        range_K = self.choose_range_of_runs_K(entry)
        ratios = (
            np.divide(range_K, self.choose_range_of_runs_K(before))
            for before, after in pairwise([*self.state.rounds, entry])
            if self.has_sound_runs(after)
        )
        return any(np.abs(np.log(x)).max() < np.log(_MOST_MOVED) for x in ratios)

    # --- The diagram of a round -------------------------------------------------------------------

    def _diagram(self, entry: Round, number: int) -> None:
        """Run and verify the diagram of the last round, and note in it what is next."""
        folder, state = model_of(self.file.folder, number).parent, self.state
        runs = FreeEnergies(self.file, folder, self.statics, self.end, entry.fits)
        logger.info(f"  free energies of round {number}, in {folder}")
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
            logger.info(f"  DFT of {n + plan.n_spare} frames from {cells}")
            verified.measure(n, self.labels, plan)
            logger.info("  thermodynamic perturbation from the committee to DFT")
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
            logger.info(f"  {step.value} follow, as {fact}")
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
            logger.info(f"  verification: runs of cells of {n_atoms} atoms or a few more")
            try:
                verified = self.verified_diagram(diagram, n_atoms, len(self.state.rounds))
            except UselessCells as error:
                problem = problem_in(error).fact
                logger.info(f"    {problem}")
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
            logger.info(f"evaluating the stored runs and DFT results of round {number}")
            diagram = read_fitted_diagram(str(folder / FILE))
            self._verified[number] = self.verified_diagram(diagram, entry.check_atoms, number)
            plan = BatchPlan(entry.n_spare, entry.tests_mesh)
            self._verified[number].measure(entry.n_points, self.labels, plan)
            self.labels.only_kept = False
        return self._verified[number]
