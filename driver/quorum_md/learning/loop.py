"""The loop of `quorum learn`: fit, run, decide what is needed next, until the average is known.

All that is done is in files, and is not done again: a loop that was stopped or killed goes on.

    learn/rounds.json         what each round found; errors.png shows it
    learn/labels.extxyz       all DFT results; dft/ has the calculations
    learn/round-03/model.pt   the committee of a round, and a folder for each of its runs

`_folder` says what each of these depends on.
"""

from __future__ import annotations

import math
import time
import warnings
from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ..checks import duration_s
from ..errors import QuorumError, QuorumWarning, progress
from ..files import CONTINUE, STOPPED, lock, read_json, write_json, writing
from ..lammps import plugin
from ..models import Potential, load_potential
from ..structures._write import write_frames
from ..structures.read import read_frames
from ._dft.labeller import OtherSettings
from ._folder import Folder
from ._plan import BOX_ATOMS, Plan, check_programs, make_plan
from ._volume import relaxed
from .averaged import ENGINES, AveragedRun
from .cells import STRAINS, disordered, near_structures
from .input import LearnFile, read_learn
from .labels import Labels, NeedsPerson, OutOfTime, is_held_out
from .melting import MeltingRun, early_melting_point, shift_by_dft
from .rounds import Round, Value, model_of
from .snapshots import CRYSTAL, HALTED, MELT, STRAINED_MELT, Conditions, snapshot

WANTED, MELTS, CHECKED = "wanted.extxyz", "melts.extxyz", "checked.extxyz"
MET, PERSON = 0, 4  # exit codes, beside STOPPED for a budget that is spent
_N_NEAR = 5  # first disordered cells, by which units are checked
_N_FIRST = 9  # further ones for the first fit
_N_STRAINED = 16  # melts of random densities, from which the second fit learns their volume
# A melting point is run once its model error is at most so many times the one that is wanted: for
# the first time, which tells the temperature for the data, and then again.
_FIRST_RUN, _NEXT_RUN = 3.0, 1.2
_SPREAD_MAX = 3.0  # largest spread of the members in a run, over the largest one in the data
_HELD_OUT = 16  # structures by which the spread of the members is judged, at least
# new structures of a round: their kind, and whether they are held out of the fits
_KINDS = [(CRYSTAL, k % 4 == 0) for k in range(12)]
_MELTING_KINDS = [
    *[(CRYSTAL, k < 2) for k in range(5)],
    *[(MELT, k < 3) for k in range(13)],
    *[(STRAINED_MELT, False)] * 2,
]
# Sizes of the fits for a melting point. With those of `quorum fit`, a network learns the energies
# of a few melts by heart, and is twice as far off for other melts.
_N_HIDDEN, _MELT_ENERGY_WEIGHT = 32, 20.0
_CRYSTAL_ENERGY_WEIGHT = 200.0  # with it that of the stress, which decides the volume of a crystal
_N_CHECKED = 3  # structures of the last check
_MOST_PARTS = 5  # continuations of a run, each of which doubles its length
_MOST_LEFT = 3  # rounds in a row whose runs leave the known region
_HOTTER = 1.2  # highest temperature of small cells over that of the runs


def learn(
    path: str, *, executor: Executor | None = None, tell: Callable[[str], None] = print
) -> int:
    """Run the loop of learn.toml to its end; returns the exit code.

    Args:
        path: path of learn.toml.
        executor: runs the DFT calculations, in place of ``at_once`` threads on this machine.
        tell: prints a line.

    Returns:
        0 if the average is known as well as asked for, 3 if the budget is spent before, 4 if a
        person is needed. Starting again goes on.
    """
    file = read_learn(path)
    plan = make_plan(file)
    if not Folder(file).is_done:
        check_programs(file)
    with writing(file.folder, CONTINUE):
        file.folder.mkdir(parents=True, exist_ok=True)
    with lock(file.folder / ".lock"):
        return _Loop(file, plan, executor, tell).run()


def _least_calculations(folder: Folder) -> int:
    """Further calculations that a loop needs at least: for two rounds and the last check."""
    rounds, is_melting_point = folder.rounds, folder.file.settings.average.is_melting_point
    n_round = len(_MELTING_KINDS if is_melting_point else _KINDS)
    if rounds.is_met:
        return 0 if rounds.is_done else _N_CHECKED
    if len(rounds.rounds) > 1 and not rounds.rounds[-1].values:  # a new observable may need none
        return 0
    n_first = len(STRAINS) + _N_NEAR + _N_FIRST + _HELD_OUT + n_round
    n_first += _N_STRAINED if is_melting_point else 0
    n_kept = 0 if folder.begins_anew else len(folder.labels.frames)
    n_known = rounds.rounds[-1].n_calculations if rounds.rounds else max(n_first, n_kept)
    return max(0, n_known + n_round - n_kept) + _N_CHECKED


class _Loop:
    def __init__(
        self, file: LearnFile, plan: Plan, executor: Executor | None, tell: Callable[[str], None]
    ) -> None:
        self.file, self.settings, self.tell = file, file.settings, tell
        self.plan = plan  # at the volume of DFT, once it is known
        self.end = time.monotonic() + duration_s("time_limit", file.settings.output.time_limit)
        self.folder = Folder(file, executor, self.end, tell)
        self.state = self.folder.rounds

    @property
    def labels(self) -> Labels:
        return self.folder.labels

    def run(self) -> int:
        """Rounds until the average is known twice running and checked, or no more can be done."""
        code = MET
        try:
            self.folder.take_over()
            if not self.state.is_done:
                self._begin()
            while not self.state.is_done:
                number = len(self.state.rounds)
                if incomplete := self._incomplete():
                    self._complete(number := incomplete)
                elif self.state.is_met and math.isnan(self.state.rounds[-1].check):
                    self._check(number)
                else:
                    self.state.add(self._round(number))
                    number += 1
                self.tell("\n".join(self.state.lines(number - 1)))
        except OutOfTime:
            code = STOPPED
        except NeedsPerson as error:
            self.tell(f"needs a person: {error}")
            return PERSON
        finally:
            if any(entry.values for entry in self.state.rounds):
                self.state.draw()
        self.tell(self.folder.sentence())
        return code

    def _begin(self) -> None:
        """Make ready for rounds: the engine, earlier results, and the volume of the crystal."""
        if self.settings.run.engine == "lammps" and not plugin.is_built():
            self.tell("building pair_style quorum for LAMMPS, once per machine")
            plugin.build()
        if self.labels.n_left > 0:  # new results will stand beside the earlier ones
            try:
                name = f"results: {self.settings.dft.results}"
                self.folder.labeller.confirm_earlier(self.labels.given, name)
            except OtherSettings as error:
                raise self.file.error("dft", str(error)) from error
        self.plan = relaxed(self.plan, self.folder)

    # --- A round ----------------------------------------------------------------------------------

    def _rng(self, *numbers: int) -> Generator:
        return np.random.default_rng([self.settings.run.seed, *numbers])

    def _in_time(self) -> None:
        """Raise `OutOfTime` once the time limit has come."""
        if time.monotonic() > self.end:
            raise OutOfTime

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
            before, rng = model_of(self.file.folder, number), self._rng(1000 + number)
            wanted = self._wanted(folder / WANTED, before, self._next_kinds(), rng)
            # a round that may be the last leaves calculations for the check
            is_last = self.state.rounds[-1].is_met(self.settings.average)
            n_spared = (
                _N_CHECKED if is_last and (has_begun or self.labels.n_left > _N_CHECKED) else 0
            )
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
            values=self._values(model, potential),
        )
        last = [*self.state.rounds, entry][-_MOST_LEFT:]
        if len(last) == _MOST_LEFT and all(map(_has_left, last)):
            raise NeedsPerson(
                f"{folder}: {entry.values[-1].reasons[0]}, as in the {_MOST_LEFT - 1} rounds "
                "before; is the crystal stable at these temperatures, with this time step?"
            )
        return entry

    def _values(self, model: Path, potential: Potential) -> list[Value]:
        """The averages by a committee at all temperatures of the input."""
        conditions, given = self._conditions(potential), self.settings.average.temperatures_K
        return [
            replace(self._value(model, potential, state), temperature_K=given_K)
            for given_K, state in zip(given, conditions, strict=True)
        ]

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
        if not all((model.parent / f"{kelvin:g}K").exists() for kelvin in kelvins):
            entry.check = math.nan  # it was made at other temperatures
            (model.parent / CHECKED).unlink(missing_ok=True)
            self.state.save()
        entry.values = self._values(model, load_potential(model))
        self.state.save()

    def _first_structures(self, folder: Path) -> None:
        """DFT results for the first round, as far as earlier ones are not enough."""
        earlier = [*self.labels.frames[: self.state._n_earlier], *self.labels.given]
        alike = (x for x in earlier if set(x.numbers) == set(self.plan.cell.numbers))
        given = [*{atoms.info["calculation"]: atoms for atoms in alike}.values()]
        is_melting_point, cells = self.settings.average.is_melting_point, self.plan.cells
        rng = self._rng(0)
        if len(given) < len(STRAINS) + _N_NEAR + _N_FIRST:
            self.labels._compute_all(near_structures(cells[0], _N_NEAR, rng))
            self.labels._compute_all(disordered(cells, _N_FIRST, rng))
        kinds = {atoms.info.get("config_type") for atoms in given}
        if is_melting_point and not kinds & {MELT, STRAINED_MELT}:
            # the melts of this fit are those of its fence
            self._first_batch(
                folder / MELTS, "crystals.pt", [(STRAINED_MELT, False)] * _N_STRAINED, rng
            )
        n_missing = _HELD_OUT - sum(map(is_held_out, given))
        if n_missing > 0:
            phases = (CRYSTAL, MELT) if is_melting_point else (CRYSTAL,)
            held_out = [(phases[k % len(phases)], True) for k in range(n_missing)]
            wanted = held_out + self._next_kinds(False)
            self._first_batch(folder / WANTED, "start.pt", wanted, self._rng(1000))

    def _first_batch(
        self, path: Path, name: str, kinds: Sequence[tuple[str, bool]], rng: Generator
    ) -> None:
        """Fit a committee of this name to what is there, and calculate structures of its runs."""
        if not path.exists() and self.labels.n_left <= 0:
            raise OutOfTime
        self._fit(model := path.with_name(name), 0)
        self.labels._compute_all(self._wanted(path, model, kinds, rng))

    def _next_kinds(self, held_out: bool = True) -> list[tuple[str, bool]]:
        """Kind of each new structure of a round, and whether it is held out of the fits."""
        kinds = _MELTING_KINDS if self.settings.average.is_melting_point else _KINDS
        return [(kind, held_out and is_held) for kind, is_held in kinds]

    def _conditions(self, potential: Potential) -> list[Conditions]:
        """State of the run at each temperature, with the largest spread that the data allow."""
        frames, pressure_GPa = self.labels.frames, self.settings.average.pressure_GPa
        results = potential.evaluate(frames, forces=False)
        spreads_eV = [x.spread_eV / len(atoms) for atoms, x in zip(frames, results, strict=True)]
        return [
            Conditions(kelvin, pressure_GPa, _SPREAD_MAX * max(spreads_eV), potential.n_members)
            for kelvin in self._temperatures_K()
        ]

    def _snapshot(
        self, potential: Potential, cell: Atoms, state: Conditions, kind: str, rng: Generator
    ) -> Atoms:
        """A structure of this kind from a short run, with the k-points of its cell."""
        # nobody knows the volumes of a melt and of a crystal about to melt: the committee says
        barostat = self.settings.average.is_melting_point and kind != STRAINED_MELT
        timestep_fs = self.settings.run.timestep_fs
        atoms = snapshot(potential, cell, state, timestep_fs, rng, kind=kind, barostat=barostat)
        atoms.info = cell.info | atoms.info
        return atoms

    def _wanted(
        self, path: Path, model: Path, kinds: Sequence[tuple[str, bool]], rng: Generator
    ) -> list[Atoms]:
        """Structures for DFT from short runs of small cells; `path` keeps them.

        `kinds` has the kind of each structure, and whether it is held out of the fits.
        """
        if not path.exists():
            potential, structures = load_potential(model), []
            conditions = self._conditions(potential)
            with progress(len(kinds), "small cells", "runs") as bar:
                for kind, held_out in kinds:
                    self._in_time()
                    state = conditions[int(rng.integers(len(conditions)))]
                    kelvin = state.temperature_K * rng.uniform(1.0, _HOTTER)
                    cell = self.plan.cells[int(rng.integers(len(self.plan.cells)))]
                    state = replace(state, temperature_K=kelvin)
                    structures.append(self._snapshot(potential, cell, state, kind, rng))
                    structures[-1].info["held_out"] = held_out
                    bar.update()
            write_frames(path, structures)
        return read_frames(path)

    def _melting_points_K(self) -> list[float]:
        """The melting points that the rounds have found so far."""
        means = [entry.values[0].mean for entry in self.state.rounds]
        return [kelvin for kelvin in means if not math.isnan(kelvin)]

    def _temperatures_K(self) -> list[float]:
        """Temperatures of the runs; for a melting point its newest value."""
        average = self.settings.average
        known = self._melting_points_K() if average.is_melting_point else []
        return known[-1:] or [*average.temperatures_K]

    def _fit(self, path: Path, number: int) -> dict[str, Any]:
        """Fit a committee to all results, unless it is there; returns the report of the fit."""
        report = path.with_suffix(".json")
        if report.exists():
            return read_json(report, f"remove {report}")
        # with torch, for which `quorum learn --status` should not wait
        from ..models.density.fit import FitOptions, fit_potential
        from ..models.density.training import Training

        self._in_time()
        frames = self.labels.frames
        held_out = [k for k, atoms in enumerate(frames) if is_held_out(atoms)]
        # frames of halted runs teach most; they judge the fit only as long as others are too few
        usual = [k for k in held_out if frames[k].info.get("config_type") != HALTED]
        held_out = usual if len(usual) >= _HELD_OUT else held_out
        training = [atoms for k, atoms in enumerate(frames) if k not in held_out]
        committee = self.settings.committee
        is_melting_point = self.settings.average.is_melting_point
        weight = _MELT_ENERGY_WEIGHT if is_melting_point else _CRYSTAL_ENERGY_WEIGHT
        with warnings.catch_warnings():
            warnings.simplefilter("ignore", QuorumWarning)  # of few data
            result = fit_potential(
                training,
                held_out=[frames[k] for k in held_out] or None,
                held_out_fraction=0.0,
                n_members=min(committee.members, len(training) // 2),
                cutoff_A=committee.cutoff_A,
                seed=self.settings.run.seed + number,
                shown=True,
                kept_state=path.with_suffix(".training"),
                n_hidden=_N_HIDDEN if is_melting_point else FitOptions.n_hidden,
                training=Training(epochs=committee.epochs, final_energy_weight=weight),
            )
        result.save(path)
        write_json(report, result.numbers())
        path.with_suffix(".training").unlink(missing_ok=True)
        return result.numbers()

    def _value(self, model: Path, potential: Potential, state: Conditions) -> Value:
        """The average at a temperature, or the melting point if it is worth its runs."""
        average, dynamics, folder = self.settings.average, self.settings.run, model.parent
        if not average.is_melting_point:
            place, kind = folder / f"{state.temperature_K:g}K", ENGINES[dynamics.engine]
            return self._converged(
                kind(place, model, self.plan.crystal, state, dynamics, self.plan.observable)
            )
        frames, structure = self.labels.frames, self.settings.structure
        early = early_melting_point(frames, potential, state.temperature_K)
        most = _NEXT_RUN if self._melting_points_K() else _FIRST_RUN
        if early.model_error > most * average.error and self.labels.n_left > 0:
            return early
        run = MeltingRun(
            folder / "melting",
            model,
            self.plan.cell,
            state,
            dynamics,
            n_atoms=structure.atoms or BOX_ATOMS,
            interface=structure.interface,
            end=self.end,
            shift_eV=shift_by_dft(frames, potential, state.temperature_K),
        )
        return self._converged(run)

    def _converged(self, averaged: AveragedRun | MeltingRun) -> Value:
        """The value of a run, which is continued while it is too short."""
        average, run = self.settings.average, self.settings.run
        if not averaged.n_parts and not averaged.has_left:
            self._in_time()
            averaged.go_on(run.steps)
        while not averaged.has_left:
            with warnings.catch_warnings():
                warnings.simplefilter("ignore", QuorumWarning)  # the verdict says what matters
                value = averaged.value()
            # where the potential has to become better, half of its error is enough
            goal, known = max(average.error, value.model_error / 2), value.verdict == "ok"
            n_parts = averaged.n_parts
            if value.sampling_error <= goal and (known or value.model_error > average.error):
                return value
            if n_parts > _MOST_PARTS or averaged.has_left:
                return value
            self._in_time()
            averaged.go_on(run.steps * 2 ** (n_parts - 1))  # as long as all before
        return averaged.value()

    # --- The last check ---------------------------------------------------------------------------

    def _check(self, number: int) -> None:
        """Compare the last committee with DFT of structures that it has led to.

        What counts for averages is compared: differences of energy between them, and pressures.
        """
        model = model_of(self.file.folder, number)
        potential, path = load_potential(model), model.parent / CHECKED
        if not path.exists():
            rng, conditions, structures = self._rng(2000 + number), self._conditions(potential), []
            for k in range(_N_CHECKED):
                kind = MELT if self.settings.average.is_melting_point and k else CRYSTAL
                state = conditions[k % len(conditions)]
                structures.append(self._snapshot(potential, self.plan.checked, state, kind, rng))
                structures[-1].info["held_out"] = True
            write_frames(path, structures)
        results = self.labels._compute_all(read_frames(path))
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


def _has_left(entry: Round) -> bool:
    """True if all runs of a round have left what its committee knows."""
    return bool(entry.values) and all(value.is_unknown for value in entry.values)
