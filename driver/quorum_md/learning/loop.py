"""The loop of `quorum learn`: fit, run, decide what is needed next, until the average is known.

All that is done is in files, and is not done again: a loop that was stopped or killed goes on.

    learn/rounds.json         what each round found; errors.png shows it
    learn/labels.extxyz       all DFT results; dft/ has the calculations
    learn/round-03/model.pt   the committee of a round, and a folder for each of its runs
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

import ase.io
import numpy as np
from ase import Atoms
from numpy.random import Generator

from ..checks import duration_s
from ..errors import QuorumError, QuorumWarning, progress
from ..files import CONTINUE, STOPPED, lock, read_json, write_json, writing
from ..lammps import plugin
from ..models import Potential, load_potential
from ..structures.read import read_frames
from ..units import EV_A3_GPA
from .averaged import ENGINES, AveragedRun
from .cells import (
    STRAINS,
    disordered,
    k_points,
    large_cell,
    near_structures,
    scaled,
    small_cells,
)
from .input import LearnFile, read_learn
from .labels import K_POINTS, Labels, NeedsPerson, OutOfTime, is_held_out, settings_of
from .melting import MeltingRun, early_melting_point, shift_by_dft
from .rounds import Round, Rounds, Value, model_of
from .snapshots import CRYSTAL, HALTED, MELT, STRAINED_MELT, Conditions, snapshot

WANTED, MELTS, CHECKED = "wanted.extxyz", "melts.extxyz", "checked.extxyz"
MET, PERSON = 0, 4  # exit codes, beside STOPPED for a budget that is spent
_MOST_SCALED = 5  # times that the crystal is sought at other volumes
_N_NEAR = 5  # first disordered cells, by which units are checked
_N_FIRST = 9  # further ones for the first fit
_N_STRAINED = 16  # melts of random densities, from which the second fit learns their volume
_RUN_ATOMS, _BOX_ATOMS = 64, 500  # smallest numbers in runs of a crystal, and beside its melt
# A melting point is run once its model error is at most so many times the one that is wanted: for
# the first time, which tells the temperature for the data, and then again.
_FIRST_RUN, _NEXT_RUN = 3.0, 1.2
_SPREAD_MAX = 3.0  # largest spread of the members in a run, over the largest one in the data
_MELT_ATOMS = 16  # smallest number in a cell of a melt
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
    with writing(file.folder, CONTINUE):
        file.folder.mkdir(parents=True, exist_ok=True)
    with lock(file.folder / ".lock"):
        return _Loop(file, executor, tell).run()


class _Loop:
    def __init__(
        self, file: LearnFile, executor: Executor | None, tell: Callable[[str], None]
    ) -> None:
        self.file, self.settings, self.tell = file, file.settings, tell
        self.end = time.monotonic() + duration_s("time_limit", file.settings.output.time_limit)
        self.state = Rounds(file, settings_of(file))
        self.labels = Labels(file, executor, self.end)
        cell = read_frames(file.place(self.settings.structure.file))[0]
        cell = Atoms(cell.numbers, cell.positions, cell=cell.cell, pbc=True)
        most = self.settings.dft.atoms
        if len(cell) > most:
            raise file.error(
                "dft", f"atoms: got {most}, but the cell has {len(cell)}; give as many"
            )
        self.cells = self._sampled(cell, small_cells(cell, most))
        self.crystal = large_cell(cell, self.settings.structure.atoms or _RUN_ATOMS)
        if self.settings.average.is_melting_point and len(self.cells[0]) < _MELT_ATOMS:
            problem = f"atoms: got {most}, but a melt needs cells of {_MELT_ATOMS} atoms or more"
            raise file.error("dft", problem)
        self.cell = cell  # at the volume of DFT, once it is known
        checked = self.settings.dft.check_atoms
        self.checked = self.cells[0]
        if checked:
            (self.checked,) = self._sampled(cell, [large_cell(cell, checked)])

    def _sampled(self, cell: Atoms, supercells: list[Atoms]) -> list[Atoms]:
        """Supercells that can have the k-points of the input, with these in `info`."""
        mesh = self.settings.dft.k_points
        if not mesh:
            return supercells
        fitting = []
        for supercell in supercells:
            if (points := k_points(cell, mesh, supercell)) is not None:
                supercell.info[K_POINTS] = points
                fitting.append(supercell)
        if not fitting:
            problem = f"k_points: no cell of {len(supercells[0])} atoms can have those of {[*mesh]}"
            raise self.file.error("dft", f"{problem}; give multiples of 4")
        return fitting

    def run(self) -> int:
        """Rounds until the average is known twice running and checked, or no more can be done."""
        if self.settings.run.engine == "lammps" and not plugin.is_built():
            self.tell("building pair_style quorum for LAMMPS, once per machine")
            plugin.build()
        self.state.save()
        code = MET
        try:
            self._relax()
            while not self.state.is_done:
                number = len(self.state.rounds)
                if self.state.is_met and math.isnan(self.state.rounds[-1].check):
                    self._check(number)
                elif number and self.labels.n_left <= 0:  # earlier results are enough for a round
                    raise OutOfTime
                else:
                    self.state.add(self._round(number))
                self.tell("\n".join(self.state.lines(len(self.state.rounds) - 1)))
        except OutOfTime:
            code = STOPPED
        except NeedsPerson as error:
            self.tell(f"needs a person: {error}")
            return PERSON
        finally:
            if self.state.rounds:
                self.state.draw()
        self.tell(self.state.sentence())
        return code

    def _relax(self) -> None:
        """Scale all cells to the volume that DFT gives the perfect crystal at this pressure."""
        crystal, pressure_eV_A3 = self.cells[0], self.settings.average.pressure_GPa / EV_A3_GPA
        factor = 1.0  # of lengths
        for _ in range(_MOST_SCALED):
            wanted = [scaled(crystal, factor * (1 + strain)) for strain in STRAINS]
            results = sorted(self.labels.compute(wanted), key=Atoms.get_volume)
            volumes_A3 = np.array([atoms.get_volume() for atoms in results])
            energies_eV = np.array([atoms.get_potential_energy() for atoms in results])
            factors = (volumes_A3 / crystal.get_volume()) ** (1 / 3)
            enthalpies_eV = energies_eV + pressure_eV_A3 * volumes_A3
            lowest = int(np.argmin(enthalpies_eV))
            factor = factors[lowest]
            if 0 < lowest < len(results) - 1:
                near = slice(lowest - 1, lowest + 2)
                curvature, slope, _ = np.polyfit(factors[near] - factor, enthalpies_eV[near], 2)
                factor -= slope / (2 * curvature)
                self.cells = [scaled(cell, factor) for cell in self.cells]
                self.crystal, self.cell = (scaled(x, factor) for x in (self.crystal, self.cell))
                self.checked = scaled(self.checked, factor)
                return
        raise NeedsPerson(
            f"{self.file.folder}: DFT gives the crystal no volume of lowest energy between lengths "
            f"{factors[0] - 1:+.0%} and {factors[-1] - 1:+.0%}; check the cell and its units"
        )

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
        with writing(folder, CONTINUE):
            folder.mkdir(exist_ok=True)
        if number == 0:
            self._first_structures(folder)
        else:
            before = model_of(self.file.folder, number)
            self._label(folder / WANTED, before, self._next_kinds(), self._rng(1000 + number))
        fit = self._fit(model, number)["held_out"][0]
        potential = load_potential(model)
        conditions, given = self._conditions(potential), self.settings.average.temperatures_K
        values = [
            replace(self._value(model, potential, state), temperature_K=given_K)
            for given_K, state in zip(given, conditions, strict=True)
        ]
        entry = Round(
            n_calculations=self.labels.n_done,
            n_failed=self.labels.n_failed,
            n_members=potential.n_members,
            rms_z=fit["rms_z"],
            energy_rmse_meV=fit["energy_rmse_meV"],
            force_rmse_eV_A=fit["force_rmse_eV_A"],
            values=values,
        )
        last = [*self.state.rounds, entry][-_MOST_LEFT:]
        if len(last) == _MOST_LEFT and all(v.is_unknown for x in last for v in x.values):
            raise NeedsPerson(
                f"{folder}: {values[-1].reasons[0]}, as in the {_MOST_LEFT - 1} rounds before; is "
                "the crystal stable at these temperatures, with this time step?"
            )
        return entry

    def _first_structures(self, folder: Path) -> None:
        """DFT results for the first round, as far as those of an earlier run are not enough."""
        given, is_melting_point = self.labels.given, self.settings.average.is_melting_point
        rng = self._rng(0)
        if len(given) < len(STRAINS) + _N_NEAR + _N_FIRST:
            self.labels.compute(near_structures(self.cells[0], _N_NEAR, rng))
            self.labels.compute(disordered(self.cells, _N_FIRST, rng))
        kinds = {atoms.info.get("config_type") for atoms in given}
        if is_melting_point and not kinds & {MELT, STRAINED_MELT}:
            self._fit(first := folder / "crystals.pt", 0)  # whose melts are those of its fence
            self._label(folder / MELTS, first, [(STRAINED_MELT, False)] * _N_STRAINED, rng)
        n_missing = _HELD_OUT - sum(map(is_held_out, given))
        if n_missing > 0:
            self._fit(start := folder / "start.pt", 0)
            phases = (CRYSTAL, MELT) if is_melting_point else (CRYSTAL,)
            held_out = [(phases[k % len(phases)], True) for k in range(n_missing)]
            self._label(folder / WANTED, start, held_out + self._next_kinds(False), self._rng(1000))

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

    def _label(
        self, path: Path, model: Path, kinds: Sequence[tuple[str, bool]], rng: Generator
    ) -> None:
        """Compute DFT results of structures from short runs of small cells; `path` keeps these.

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
                    cell = self.cells[int(rng.integers(len(self.cells)))]
                    state = replace(state, temperature_K=kelvin)
                    structures.append(self._snapshot(potential, cell, state, kind, rng))
                    structures[-1].info["held_out"] = held_out
                    bar.update()
            _write(path, structures)
        self.labels.compute(read_frames(path))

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
                kind(place, model, self.crystal, state, dynamics, average.observable)
            )
        frames, structure = self.labels.frames, self.settings.structure
        early = early_melting_point(frames, potential, state.temperature_K)
        most = _NEXT_RUN if self._melting_points_K() else _FIRST_RUN
        if early.model_error > most * average.error and self.labels.n_left > 0:
            return early
        run = MeltingRun(
            folder / "melting",
            model,
            self.cell,
            state,
            dynamics,
            n_atoms=structure.atoms or _BOX_ATOMS,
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
                structures.append(self._snapshot(potential, self.checked, state, kind, rng))
                structures[-1].info["held_out"] = True
            _write(path, structures)
        results = self.labels.compute(read_frames(path), extra=_N_CHECKED)
        entry = self.state.rounds[-1]
        entry.check = deviation(potential, results)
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


def _write(path: Path, structures: Sequence[Atoms]) -> None:
    """Write structures, all of them or none."""
    with writing(path, CONTINUE):
        part = path.with_name(f".{path.name}")
        ase.io.write(part, list(structures), format="extxyz")
        part.replace(path)
