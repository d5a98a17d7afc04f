"""The loop of `quorum learn`: fit, run, decide what is needed next, until the average is known.

All that is done is in files, and is not done again: a loop that was stopped or killed goes on.

    learn/rounds.json         what each round found; errors.png shows it
    learn/labels.extxyz       all DFT results; dft/ has the calculations
    learn/round-03/model.pt   the committee of a round, and a folder for each of its runs

`state.folder` says what each of these depends on.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...base.files import CONTINUE, lock, writing
from ...base.progress_log import listening, logger
from ...base.remedies import override_advice
from ...base.run_file import has_teacher
from ...errors import QuorumError, progress
from ...models import Potential, load_potential
from ...models.dft.labeller import NeedsUser, OutOfTime
from ...structures.read import read_frames
from ...structures.write import write_frames
from ..common.cells import STRAINS
from ..common.committee import HALTED, MELT, STRAINED_MELT, Conditions
from ..common.loop import CONVERGED as CONVERGED
from ..common.loop import LOCK, Loop, end_of, largest_spread_eV, model_of
from ..common.loop import NEEDS_USER as NEEDS_USER
from ..common.tables import naming_teacher
from ..diagrams.start import run_diagram
from .goals import Goal, Wanted, goal_of
from .goals.goal import HELD_OUT, N_FIRST, N_NEAR
from .goals.study import NotCovered, Study
from .input import REMEDIES, LearnFile, read_learn
from .labels import Labels
from .observable import follows_atoms
from .plan import Plan, check_programs, describe_alloy, make_plan
from .state.folder import Folder
from .state.rounds import Round, Value
from .state.verified import BEGUN, ENDED, MEASURED, OUTDATED, OVER_BUDGET, Record
from .verifying import measure

WANTED, MELTS, CHECKED = "wanted.extxyz", "melts.extxyz", "checked.extxyz"
N_CHECKED = 3  # structures of the last check
_MOST_LEFT = 3  # rounds in a row whose runs all leave the data; twice as many if some do
_GAIN = 3.0  # factor by which a verification may be hoped to beat the model error
_FIRST_EPOCHS = 40  # at most, of a committee that only makes the first structures


@override_advice(REMEDIES)
def learn(
    path: str, *, executor: Executor | None = None, tell: Callable[[str], None] = print
) -> int:
    """Run the loop of learn.toml to its end; returns the exit code.

    Args:
        path: path of learn.toml, or of a phases.toml with [dft].
        executor: runs the DFT calculations, in place of ``at_once`` threads on this machine.
        tell: prints a line.

    Returns:
        0 if the average is known as well as asked for, 3 if the budget is spent before, 4 if a
        person is needed. Starting again goes on.
    """
    with listening(tell):
        if has_teacher(path):
            return run_diagram(path, executor)
        file = read_learn(path)
        plan = make_plan(file)
        if not Folder(file).is_done:
            check_programs(file)
        with writing(file.folder, CONTINUE):
            file.folder.mkdir(parents=True, exist_ok=True)
        with lock(file.folder / LOCK), naming_teacher(file):
            return AverageLoop(file, plan, executor).run()


def least_calculations(goal: Goal) -> int:
    """Further calculations that a loop needs at least: for two rounds and the last check."""
    folder, rounds, n_round = goal.folder, goal.folder.rounds, len(goal.next_wanted())
    if rounds.is_met:
        return 0 if rounds.is_done else N_CHECKED
    if len(rounds.rounds) > 1 and not rounds.rounds[-1].values:  # a new observable may need none
        return 0
    n_kept = 0 if folder.begins_anew else len(folder.labels.frames)
    n_known = rounds.rounds[-1].n_calculations if rounds.rounds else max(goal.n_first, n_kept)
    return max(0, n_known + n_round - n_kept) + N_CHECKED


class AverageLoop(Loop):
    """The loop for the averages and temperatures of learn.toml."""

    def __init__(self, file: LearnFile, plan: Plan, executor: Executor | None) -> None:
        super().__init__(file, end_of(file))
        self.settings = file.settings
        self.folder = Folder(file, executor, self.end)
        self.state, self.goal = self.folder.rounds, goal_of(plan, self.folder)

    @property
    def labels(self) -> Labels:
        return self.folder.labels

    @property
    def is_done(self) -> bool:
        return self.state.is_done

    def take_over(self) -> None:
        self.folder.take_over()

    def leave(self) -> None:
        if any(entry.values for entry in self.state.rounds):
            self.state.draw()

    def sentence(self) -> str:
        return self.folder.sentence()

    def step(self) -> list[str]:
        """Do what is next, and return the lines on what it has found."""
        state, numbers = self.state, list[int]()
        while number := self._incomplete():
            self._complete(number)
            numbers.insert(0, number)
        if numbers:
            return [line for number in numbers for line in state.lines(number - 1)]
        self._decide_on_verification()
        if (record := state.record) and record.stage in (BEGUN, MEASURED):
            return self._verify(record)
        if state.is_done:  # by an earlier check, as the budget lacks a verification
            return []
        if record and (doubts := record.doubts_on_reference):
            raise NeedsUser(f"{self.file.folder}: the value is doubtful, as {doubts[0]}")
        if state.is_stuck:
            raise NeedsUser(self.folder.sentence())
        if state.awaits_budget:
            raise OutOfTime
        is_verified = record is not None and bool(record.corrections)
        if state.is_met and math.isnan(state.rounds[-1].check) and not is_verified:
            self._check(len(state.rounds))
            return state.last_lines(state.rounds[-1])[-1:]
        state.add(self._round(len(state.rounds)))
        return state.lines(len(state.rounds) - 1)

    def begin(self) -> None:
        """Make ready for rounds: the engine, earlier results, and the volume of the crystal."""
        self.prepare(self.settings.run.engine == "lammps")
        logger.info(f"{self.settings.average.aim}; {self.goal.plan.runs_in_words}")
        for line in [
            *describe_alloy(self.file),
            *self.goal.method_lines,
            *self.goal.describe_reference(),
        ]:
            logger.info(line)
        self.goal.relax()

    # --- A round ----------------------------------------------------------------------------------

    def _round(self, number: int) -> Round:
        """New structures for DFT, a committee fitted to all of them, and its averages."""
        model = model_of(self.file.folder, number + 1)
        folder = model.parent
        n_before = self.state.rounds[-1].n_calculations if number else 0
        has_begun = (folder / WANTED).exists() and self.labels.n_done > n_before
        if number and self.labels.n_left <= 0 and not has_begun:
            raise OutOfTime
        with writing(folder, CONTINUE):
            folder.mkdir(exist_ok=True)
        if number == 0:
            self._first_structures(folder)
        else:
            before, rng = model_of(self.file.folder, number), self.rng(1000 + number)
            wanted = self._wanted(folder / WANTED, before, self.goal.list_round(), rng)
            # a round that may be the last leaves calculations for the check
            is_last = self.state.rounds[-1].is_met(self.settings.average)
            n_spared = N_CHECKED if is_last and (has_begun or self.labels.n_left > N_CHECKED) else 0
            if not model.with_suffix(".json").exists():
                self.labels.compute(wanted, -n_spared)
        fit = self._fit(model, number)["held_out"][0]
        potential = load_potential(model)
        entry = Round(
            n_calculations=self.labels.n_done,
            n_failed=self.labels.n_failed,
            n_members=potential.n_members,
            rms_z=fit["rms_z"],
            energy_rmse_meV=fit["energy_rmse_meV"],
            force_rmse_eV_A=fit["force_rmse_eV_A"],
            values=self.values(model, potential),
        )
        _check_leaving([*self.state.rounds, entry], folder)
        return entry

    def values(self, model: Path, potential: Potential) -> list[Value]:
        """The averages by a committee at all temperatures of the input."""
        return self.goal.values(model, potential, self._conditions(potential))

    def _incomplete(self) -> int:
        """Number of a round that counts for the end, but lacks an average; 0 if none does."""
        average, rounds = self.settings.average, self.state.rounds
        for number in range(len(rounds), 0, -1)[:2]:
            entry = rounds[number - 1]
            if set(average.temperatures_K) - {value.temperature_K for value in entry.values}:
                return number
            if not entry.is_met(average):
                break
        return 0

    def _complete(self, number: int) -> None:
        """Take a new observable, or new temperatures, with the committee of a round."""
        model, entry = model_of(self.file.folder, number), self.state.rounds[number - 1]
        kelvins = self.settings.average.temperatures_K
        if not all(any(model.parent.glob(f"{kelvin:g}K*")) for kelvin in kelvins):
            entry.check = math.nan  # it was made at other temperatures
            (model.parent / CHECKED).unlink(missing_ok=True)
            self.state.save()
        entry.values = self.values(model, load_potential(model))
        self.state.save()

    def _first_structures(self, folder: Path) -> None:
        """DFT results for the first round, as far as earlier ones are not enough."""
        goal, rng = self.goal, self.rng(0)
        earlier = [*self.labels.frames[: self.state.n_earlier], *self.labels.given]
        earlier = [*{atoms.info["calculation"]: atoms for atoms in earlier}.values()]
        alike = [*filter(goal.is_alike, earlier)]
        if len(alike) < len(STRAINS) + N_NEAR + N_FIRST:
            goal.calculate_first(rng)
        kinds = {atoms.info.get("config_type") for atoms in alike}
        if goal.n_first_melts and not kinds & {MELT, STRAINED_MELT}:
            if not (path := folder / MELTS).exists():
                write_frames(path, goal.first_melts(rng))
            self.labels.compute_all(read_frames(path))
        if wanted := goal.first_wanted(earlier):
            self._first_batch(folder / WANTED, "start.pt", wanted, self.rng(1000))

    def _first_batch(self, path: Path, name: str, wanted: Sequence[Wanted], rng: Generator) -> None:
        """Fit a committee of this name to what is there, and calculate structures of its runs."""
        if not path.exists() and self.labels.n_left <= 0:
            raise OutOfTime
        self._fit(model := path.with_name(name), 0, _FIRST_EPOCHS)
        self.labels.compute_all(self._wanted(path, model, wanted, rng))

    def _conditions(self, potential: Potential) -> list[Conditions]:
        """State of the run at each temperature, with the largest spread that the data allow."""
        pressure_GPa = self.settings.average.pressure_GPa
        spread_eV = largest_spread_eV(potential, self.labels.frames)
        return [
            Conditions(kelvin, pressure_GPa, spread_eV, potential.n_members)
            for kelvin in self.goal.temperatures_K()
        ]

    def _snapshot(
        self, potential: Potential, cell: Atoms, state: Conditions, wanted: Wanted, rng: Generator
    ) -> Atoms:
        """A structure from a short run, with the k-points of its cell."""
        atoms = self.goal.snapshot(potential, cell, state, wanted, rng)
        atoms.info = cell.info | atoms.info | {"held_out": wanted.is_held_out}
        return atoms

    def _wanted(
        self, path: Path, model: Path, all_wanted: Sequence[Wanted], rng: Generator
    ) -> list[Atoms]:
        """Structures for DFT from short runs of small cells; `path` keeps them."""
        if not path.exists():
            logger.info(f"  making {len(all_wanted)} structures for DFT, by short runs")
            potential, structures = load_potential(model), []
            conditions, kinds = self._conditions(potential), {x.kind for x in all_wanted}
            by_kind = {kind: self.goal.small_cells(potential, kind) for kind in kinds}
            with progress(len(all_wanted), "small cells", "runs") as bar:
                for wanted in all_wanted:
                    self.goal.in_time()
                    state = conditions[int(rng.integers(len(conditions)))]
                    kelvin = state.temperature_K * rng.uniform(1.0, self.goal.hottest(wanted))
                    cells = by_kind[wanted.kind]
                    cell = cells[int(rng.integers(len(cells)))]
                    state = replace(state, temperature_K=kelvin)
                    structures.append(self._snapshot(potential, cell, state, wanted, rng))
                    bar.update()
            write_frames(path, structures)
        return read_frames(path)

    def _fit(self, path: Path, number: int, most_epochs: float = math.inf) -> dict[str, Any]:
        """Fit a committee with the choices of the goal; returns the report of the fit."""
        frames, goal = self.folder.labeller.training_frames, self.goal
        held_out = [k for k, atoms in enumerate(frames) if goal.is_judge(atoms)]
        # frames of halted runs teach most; they judge the fit only as long as others are too few
        usual = [k for k in held_out if frames[k].info.get("config_type") != HALTED]
        held_out = usual if len(usual) >= HELD_OUT else held_out
        return self.fit_to(
            [atoms for k, atoms in enumerate(frames) if k not in held_out],
            [frames[k] for k in held_out],
            path,
            number,
            int(min(self.settings.committee.epochs, most_epochs)),
            goal.energy_weight,
            **goal.network_sizes,
        )

    # --- The verification -------------------------------------------------------------------------

    def _decide_on_verification(self) -> None:
        """Begin to verify the last round if its errors are met, or if no later one will be."""
        state, values, n_done = self.state, self.state.newest(), self.labels.n_done
        if state.record and state.record.stage == OUTDATED:
            n_done, state.rounds[-1].verification = state.record.n_before, None
        if state.record or not values or not state.verifies:
            return
        is_flat, is_usable = state.is_flat_with(), all(math.isfinite(x.mean) for x in values)
        is_near = len(state.rounds) > 1 and state.excess(values) <= _GAIN
        is_hopeful = is_near and all(x.verdict != "invalid" for x in values)
        is_begun = is_usable and n_done < state.rounds[-1].n_calculations  # for another input
        is_due = state.is_met or is_flat or (is_hopeful and self.goal.is_last_chance)
        if not (is_due or is_begun):
            return
        n_needed = self.goal.n_verifying
        if not is_usable:
            state.begin_verification(n_done, ENDED)
        elif n_needed <= max(0, self.settings.dft.calculations - n_done):
            state.begin_verification(n_done)
        else:
            is_checked = state.is_met and math.isnan(state.rounds[-1].check)
            is_checked &= not any(map(state.is_contradicted, state.rounds))
            n_checked = N_CHECKED if is_checked else 0
            state.begin_verification(n_done + n_checked + n_needed, OVER_BUDGET)

    def _verify(self, record: Record) -> list[str]:
        """Correct the values of the last round to DFT; returns the lines on it."""
        state, entry = self.state, self.state.rounds[-1]
        model = model_of(self.file.folder, len(state.rounds))
        given = model, (potential := load_potential(model)), self._conditions(potential)
        if record.stage == BEGUN:
            logger.info(f"verifying round {len(state.rounds)}")
            study = self._study(*given)
            if any(not follows_atoms(x) for x in study.uncovered) and self.goal.enlarge_check():
                logger.info("  the small cell cannot verify; taking the atoms of the run instead")
                study = self._study(*given)
            record.uncovered = study.uncovered
            if study.samples:
                results = measure(self.goal, study, record)
                entry.check = deviation(potential, results) if study.uncovered else math.nan
            entry.n_calculations, entry.n_failed = self.labels.n_done, self.labels.n_failed
            record.stage = MEASURED
            state.save()
        else:  # a run may have become longer before the loop was stopped
            entry.values = self.goal.values(*given)
        while noisy := self._noisy(entry):
            if not self.goal.lengthen(*given, noisy):
                break
            entry.values = self.goal.values(*given)
        record.stage = ENDED
        state.save()
        lines = state.last_lines(entry)
        if state.is_contradicted(entry) and not record.doubts_on_reference:
            lines.append("  DFT contradicts the committee; another round follows")
        return lines

    def _study(self, model: Path, potential: Potential, states: Sequence[Conditions]) -> Study:
        try:
            return self.goal.study(model, potential, states, self.state.newest())
        except NotCovered as error:
            return Study([], list, dict.fromkeys(self.goal.plan.observables, str(error)))

    def _noisy(self, entry: Round) -> list[Value]:
        """The values that longer runs would bring to their error, if that ends the loop."""
        compared = self.state.compared(entry)
        unmet = [x for x in compared if not (x[1] or x[0]).is_met(x[2])]
        is_enough = all(dft and dft.needs_longer_run(error) for _, dft, error in unmet)
        return [value for value, _, _ in unmet] if is_enough else []

    # --- The last check ---------------------------------------------------------------------------

    def _check(self, number: int) -> None:
        """Compare the last committee with DFT of structures that it has led to.

        What counts for averages is compared: differences of energy between them, and pressures.
        """
        model = model_of(self.file.folder, number)
        potential, path = load_potential(model), model.parent / CHECKED
        if not path.exists():
            rng, conditions, structures = self.rng(2000 + number), self._conditions(potential), []
            for k in range(N_CHECKED):
                state, wanted = conditions[k % len(conditions)], self.goal.checked(k)
                cell = self.goal.plan_of(wanted.kind).checked
                structures.append(self._snapshot(potential, cell, state, wanted, rng))
            write_frames(path, structures)
        results = self.labels.compute_all(read_frames(path))
        entry = self.state.rounds[-1]
        # a check whose calculations have failed is not passed: another round follows
        entry.check = deviation(potential, results) if len(results) > 1 else math.inf
        entry.n_calculations = self.labels.n_done
        self.state.save()


def deviation(potential: Potential, labelled: Sequence[Atoms]) -> float:
    """Rms error over spread: energies against their mean over the structures, and pressures."""
    has_stress = all("stress" in atoms.calc.results for atoms in labelled)
    results = potential.evaluate(labelled, forces=False, member_virials=has_stress)
    errors, spreads = [], []

    def compare(true: Sequence[float], members: Sequence[Any]) -> None:
        apart = np.array(members)
        errors.extend(np.array(true) - apart.mean(axis=1))
        spreads.extend(apart.std(axis=1, ddof=1))

    energies = np.array([atoms.get_potential_energy() for atoms in labelled])
    members = np.array([result.member_energies_eV for result in results])
    if len(labelled) > 1:
        compare(energies - energies.mean(), members - members.mean(axis=0))
    if has_stress:
        virials = [np.asarray(result.member_virials_eV) for result in results]
        volumes = [atoms.get_volume() for atoms in labelled]
        compare(
            [-atoms.get_stress(voigt=False).trace() for atoms in labelled],
            [np.trace(x, axis1=1, axis2=2) / v for x, v in zip(virials, volumes, strict=True)],
        )
    if not errors:
        raise QuorumError("the last check needs two structures with energies, or their stress")
    return float(np.sqrt(np.mean(np.square(np.divide(errors, spreads)))))


def _check_leaving(rounds: Sequence[Round], folder: Path) -> None:
    """Raise `NeedsUser` if the runs keep leaving the data or their phase, round after round."""
    for n_rounds, which in ((_MOST_LEFT, all), (2 * _MOST_LEFT, any)):
        left = [[value.is_unknown for value in entry.values] for entry in rounds[-n_rounds:]]
        if len(left) == n_rounds and all(flags and which(flags) for flags in left):
            value = next(value for value in rounds[-1].values[::-1] if value.is_unknown)
            raise NeedsUser(
                f"{folder}: at {value.temperature_K:g} K {value.reason_details[0].fact}, and "
                "the "
                f"{n_rounds - 1} rounds before had no value either; is this phase stable at that "
                "temperature, with this time step?"
            )
