"""Averages and free energies of a run at the level of DFT."""

import difflib
from collections.abc import Callable, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..analysis import averages_of
from ..analysis.per import Per
from ..analysis.sections import as_runs, files_by_run, trajectory_of_each
from ..analysis.trajectories import TrajectoryFiles, along_trajectories, needs_positions, open_files
from ..averages import Result
from ..averages.ensemble import reference_energies
from ..averages.result import from_members
from ..base.arrays import Array, Integers
from ..base.reasons import Problem
from ..base.tables import PathLike
from ..errors import QuorumError, few
from ..observables import MOVING, RECIPES, Trajectory
from ..runs.columns import Observable, is_one_of
from ..runs.conditions import Trait
from ..runs.ensemble_checks import work_ratio
from ..runs.pool import check_models, pooled
from ..runs.read import kind_of
from ..runs.run import Run
from ..units import EV_A3_BAR, ipi_unit
from .beads import KINETIC, BeadSample, read_beads
from .frames import RunFrames, driving_model
from .order import judge_order
from .other_states import Ladder, judge_by_other_states, locate_beside
from .results import Verification, Verified, corrected, doubts_on, doubts_on_choice, notes_on
from .sample import Sample, at_frames, driving_energies_eV
from .shifts import Barostat, Shift, shift_of_average, shift_of_free_energy, shift_of_kinetic_energy
from .single_points import check_request, frames_wanted, verified

FREE_ENERGY = "free_energy"
_LIKE_VOLUME = 0.9  # correlation above which an observable gains more from stress than by extremes
_OTHER_SIZE = 0.02  # part by which cells of two sizes may differ, beyond their sampling errors
_Runs = PathLike | Run | Sequence[Run]
_Trajectories = PathLike | Trajectory | TrajectoryFiles


class Target(NamedTuple):
    """A quantity to verify."""

    of_model: Result  # with the committee's model error
    of_driving: Any  # of the potential that drove the run
    values: Array | None  # (M, m) in the frames of the sample; None for the free energy
    share: float = 0.0  # derivative by the potential energy, per eV
    scale: float = 1.0  # of the shift, if the results are those of a larger run
    atoms: Integers | None = None  # those of a centroid-virial kinetic energy; `values` are in eV

    def divided(self, per: Per, count: int) -> "Target":
        """The target per atom or per molecule, if it is extensive."""
        if (of_model := per.result(self.of_model, count)) is self.of_model:
            return self
        of_driving = per.result(replace(self.of_driving, origin=self.of_model.origin), count)
        return self._replace(of_model=of_model, of_driving=of_driving, scale=self.scale / count)


class Study(NamedTuple):
    """A run, and what is asked of it."""

    sample: Sample
    targets: dict[str, Target]
    barostat: Barostat | None
    temperature_K: float
    notes: list[str]
    ladders: Sequence[Ladder] = ()


def frames_to_verify(
    runs: _Runs,
    observables: str | Sequence[str],
    n: int = 20,
    *,
    results: Any = (),
    k_points: Sequence[int] = (),
    **options: Any,
) -> list[Atoms]:
    """Choose frames of a run, whose DFT results `verify` then takes.

    Args:
        runs, observables, n: as in `verify`.
        results: files, folders or structures with results that are there already. They count
            towards n, and other frames take the place of those that have failed.
        k_points: as in `Dft`.
        options: `trajectories`, `model`, `at_K`, `add_to` and the like, as in `verify`.
    """
    check_request(results, n, k_points=k_points)
    return frames_wanted([study_of(runs, observables, **options).sample], n, results, k_points)


def verify(
    runs: _Runs,
    observables: str | Sequence[str],
    dft: Any,
    *,
    trajectories: _Trajectories = (),
    n: int = 20,
    error: float | None = None,
    most: int = 200,
    model: Any = None,
    at_K: float | None = None,
    add_to: _Runs | None = None,
    add_to_trajectories: _Trajectories = (),
    reading: Mapping[str, Any] | None = None,
    per_atom: bool = False,
    per_molecule: str | int | None = None,
    no_spin: bool = False,
    tell: Callable[[str], None] | None = None,
) -> Verification:
    """The averages that DFT would have given for a run, from single points on some of its frames.

    Args:
        runs, trajectories, reading, per_atom, per_molecule: as in `averages_of`. Several runs must
            be of one state.
        observables: columns and functions of the positions, as in `averages_of`; the potential
            energy; or "free_energy", which gives that of DFT less that of the model.
        dft: results for the frames of `frames_to_verify`, as files, folders or structures. Or the
            code that computes them: a `Dft` or its text, an ASE calculator, or a function of the
            atoms that returns one. A calculation that has failed is left out, with a warning.
        n: number of single points that a code computes; for a path integral, of pairs of beads.
        error, most: a code goes on until each error is at most this, up to `most` single points.
        model: the potential that drove the run, as in `load_potential`, if the run does not name
            it. Without one, only the energies are compared.
        at_K: the temperature whose runs are verified, if there are several.
        add_to, add_to_trajectories: a larger run of the same state, whose averages get the shifts.
        no_spin: confirms that DFT is meant to have no spin, although there is Fe, Co or Ni.
        tell: takes a line on the progress.

    Raises:
        QuorumError: as `averages_of`; a bias, or an observable of motion, forces or fluctuations;
            results of other structures, or of frames that the model was fitted to.
    """
    check_request(dft, n, error, most)
    options = model, at_K, add_to, add_to_trajectories, reading, per_atom, per_molecule
    study = study_of(runs, observables, trajectories, *options)
    return verified(
        [study.sample], lambda: judged(study), dft, n, error, most, tell, no_spin=no_spin
    )


def judged(study: Study) -> Verification:
    sample, difference = study.sample, study.sample.difference()
    notes = [*notes_on(sample, difference), *study.notes]
    lacking = difference.rows[~np.isfinite(difference.rest_virials_eV)]
    if study.barostat and difference.has_forces and len(lacking):
        steps = few(map(str, sample.frames.steps[lacking]))
        where = f" at step {steps}" if len(lacking) < len(difference.rows) else ""
        notes.append(
            f"the stress is not known{where}; with it the error of a volume would be smaller"
        )
    verification = Verification(
        _results(study, None),
        study.temperature_K,
        len(difference.rows),
        difference.force_error,
        notes,
        differences={sample.name: difference},
        with_first=lambda n: _results(study, n),
    )
    return judge_by_other_states(verification, study.ladders)


def _results(study: Study, n: int | None) -> dict[str, Verified]:
    """The results from the first n single points, or from all."""
    sample, results = study.sample, {}
    difference = sample.difference(n)
    is_even = sample.extreme_in is None or sample.frames.are_even(sample.rows)
    doubts_on_order = judge_order(sample)
    for name, target in study.targets.items():
        if target.values is None:
            shift = shift_of_free_energy(difference, sample.kT_eV)
        elif target.atoms is not None and isinstance(sample, BeadSample):
            changes_eV = sample.kinetic_changes_eV(target.atoms, n)
            shift = shift_of_kinetic_energy(target.values, changes_eV, difference, sample.kT_eV)
        else:
            barostat = study.barostat if is_even else None
            shift = shift_of_average(
                target.values, difference, sample.kT_eV, target.share, barostat
            )
        doubts = doubts_on(
            sample, difference, shift, target.of_driving.sampling_error / target.scale
        )
        doubts += doubts_on_choice(sample) + doubts_on_order
        shift = Shift(*(target.scale * numbers for numbers in shift))
        origin = target.of_model.origin
        results[name] = corrected(target.of_model, target.of_driving, shift, doubts, origin)
    return results


# --- The run --------------------------------------------------------------------------------------


def study_of(
    runs: _Runs,
    observables: str | Sequence[str],
    trajectories: _Trajectories = (),
    model: Any = None,
    at_K: float | None = None,
    add_to: _Runs | None = None,
    add_to_trajectories: _Trajectories = (),
    reading: Mapping[str, Any] | None = None,
    per_atom: bool = False,
    per_molecule: str | int | None = None,
) -> Study:
    """Read a run, and check that it can be verified."""
    names = [*dict.fromkeys([observables] if isinstance(observables, str) else observables)]
    if not names:
        raise QuorumError("--observable: got none; name the average that you want to verify")
    per = Per.of(per_atom, per_molecule)
    runs = _read_states(runs, at_K)
    chosen, files = one_state(runs, trajectories, at_K, reading)
    ladders = [Ladder(chosen[0], runs)]
    if not files:
        raise QuorumError(
            f"{chosen[0].table.path}: does not say where its positions are; give --trajectory"
        )
    averages = compute_model_averages(chosen, names, files)
    sample, run = _sample(chosen, files, model), chosen[0]
    frames = sample.frames
    if Trait.SWAPS in run.traits or len({x.numbers.tobytes() for x in frames.structures}) > 1:
        sample.pushed_path = locate_beside(run, "pushed")
    targets = {name: target(frames, chosen, *average) for name, average in averages.items()}
    if isinstance(sample, BeadSample):
        for name in filter(KINETIC.fullmatch, averages):
            targets[name] = _kinetic_target(targets[name], sample, averages[name].part, name)
    sample.extreme_in = _extreme_in([*targets.values()], frames)
    barostat, notes = _barostat(frames, chosen) if run.n_beads == 1 else None, []
    if any(target.share for target in targets.values()):
        notes.append("energies are on the zero of DFT; subtract only those of the same settings")
    if run.reference_name != "mean" and run.energies_eV.shape[1] > 1:
        notes.append(
            f"the column `model` is of the committee, but {run.reference_name} drove the run: "
            "shifts and the free energy are from that potential"
        )
    sizes = [(sample.name, sample.n_atoms)]
    if add_to is not None:
        add_to = _read_states(add_to, run.temperature_K)
        large, files = one_state(add_to, add_to_trajectories, run.temperature_K, reading)
        ladders.append(Ladder(large[0], add_to))
        where = large[0].table.path
        if not files and (name := _first_of_positions(large[0], names)):
            raise QuorumError(
                f"--add-to: {name} needs the positions of {where}; give its trajectory after it"
            )
        targets = _of_larger_run(
            targets, run, sample.n_atoms, large, compute_model_averages(large, names, files)
        )
        notes.append(f"the shifts of this run are added to the averages of {where}")
        sizes.append((where, large[0].n_atoms or 0))
    if per:
        per.check_elements(sample.name, frames.structures[0].get_chemical_symbols())
        targets = {name: x.divided(per, per.counts(sizes)[-1]) for name, x in targets.items()}
    return Study(sample, targets, barostat, run.temperature_K, notes, ladders)


def _sample(runs: list[Run], files: list[list[Trajectory]], model: Any) -> Sample:
    """The frames of runs, with the model that drove them."""
    run = runs[0]
    frames, beads = read_beads(runs, files)
    energies_eV = driving_energies_eV(frames, runs)
    driving = driving_model(model, run, beads, energies_eV)
    if run.n_beads == 1:
        return Sample(run.table.path, frames, energies_eV, run.kT_eV, driving)
    if driving is None:
        raise QuorumError(
            f"{run.table.path}: a path integral needs the energies of single beads; give the "
            "potential that drove it as --model"
        )
    return BeadSample(run.table.path, frames, energies_eV, run.kT_eV, driving, beads=beads)


def _kinetic_target(target: Target, sample: BeadSample, run: Run, name: str) -> Target:
    """The target of a centroid-virial kinetic energy, with its atoms."""
    unit_eV = run.unit_eV(run.table.column(name))
    if unit_eV is None or target.values is None:
        raise QuorumError(f"{name}: has no unit of energy; print it in electronvolt")
    values_eV = unit_eV * target.values
    atoms = sample.kinetic_atoms(name, values_eV[:, 0])
    return target._replace(values=values_eV, scale=1 / unit_eV, atoms=atoms)


def _read_states(runs: _Runs, at_K: float | None) -> Sequence[Run]:
    return as_runs(runs, every_state=at_K is not None, all_replicas=False)


def one_state(
    runs: _Runs, trajectories: _Trajectories, at_K: float | None, reading: Mapping[str, Any] | None
) -> tuple[list[Run], list[list[Trajectory]]]:
    """The runs of one state, each with a trajectory for each bead; none if some are not known."""
    files = files_by_run(trajectories)
    runs = _read_states(runs, at_K)
    for run in runs:
        run.require_energy("a verification or a tuning")
        where = run.table.path
        if run.n_beads > 1 and {Trait.MODE_TEMPERATURES, Trait.COLD_INNER_MODES} & run.traits:
            text = (
                "its thermostat gives modes other temperatures, which cannot be verified or tuned"
            )
            raise QuorumError(f"{where}: {text}; run with pile_g or pile_l")
        if run.biases or run.weights is not None:
            raise QuorumError(f"{where}: biased runs cannot be verified or tuned; give another")
    files = trajectory_of_each(runs, files) or [_own_files(run) for run in runs]
    kelvins = sorted({run.temperature_K for run in runs})
    near = [kelvin for kelvin in kelvins if at_K is None or abs(kelvin - at_K) < 1e-3 * kelvin]
    if len(near) != 1:
        raise QuorumError(
            f"{runs[0].table.path}: has runs at {', '.join(f'{x:g}' for x in kelvins)} K; choose "
            "one of these with --at-temperature"
        )
    pairs = [(run, own) for run, own in zip(runs, files, strict=True) if run.temperature_K in near]
    if not share_pressure([run for run, _ in pairs]):
        raise QuorumError(f"{runs[0].table.path}: has runs at several pressures; give those of one")
    if len({run.n_beads for run, _ in pairs}) > 1:
        raise QuorumError(f"{runs[0].table.path}: got runs with other numbers of beads; give one")
    known = [open_files(run, own, reading) for run, own in pairs if all(x for _, x in pairs)]
    for (run, _), beads in zip(pairs, known, strict=False):
        if len(beads) != run.n_beads:
            text = f"got {len(beads)} files for a run of {run.n_beads} beads"
            raise QuorumError(f"--trajectory: {text}; give that of each bead")
    return [run for run, _ in pairs], known


def _own_files(run: Run) -> Sequence[PathLike]:
    """The trajectory that a record names, or the file of a run that has positions itself."""
    first = run.table.files[0]
    return run.trajectories or ([first] if kind_of(first) == "extxyz" else [])


class _Average(NamedTuple):
    """An observable in the frames of pooled runs that have it, with the model's average."""

    part: Run
    observable: Observable | None  # None for the free energy
    result: Result


def compute_model_averages(
    runs: list[Run], names: list[str], files: list[list[Trajectory]]
) -> dict[str, _Average]:
    """Averages of the model, by name; raises `QuorumError` for those that cannot be verified."""
    run, averages = runs[0], {}
    for name in names:
        if RECIPES.get(name.partition(":")[0]) in MOVING and not run.table.has(name):
            raise QuorumError(
                Problem(
                    "dynamics cannot be verified or tuned", "choose a static average", subject=name
                )
            )
        if name != FREE_ENERGY and difflib.get_close_matches(name.lower(), [FREE_ENERGY], 1, 0.85):
            if not run.table.has(name):
                raise QuorumError(f'--observable: got {name}; did you mean "{FREE_ENERGY}"?')
        if run.fluctuation(name):
            raise QuorumError(
                Problem(
                    "fluctuations cannot be verified or tuned",
                    "verify energy or volume in two states, and take their difference with "
                    "`quorum combine`",
                    subject=name,
                )
            )
    # the trajectories show the swaps and the motion
    if run.relaxation and (run.relaxation.lacks_counts or not run.relaxation.shows_motion):
        runs = along.runs if (along := along_trajectories(runs, (), files)) else runs
    if plain := [name for name in names if name != FREE_ENERGY]:
        positions = _first_of_positions(run, plain)
        (section,) = averages_of(runs, plain, trajectories=files if positions else ())
        for part, (observable, result) in zip(section.parts, section.results, strict=True):
            averages[observable.name] = _Average(part, observable, result)
    if FREE_ENERGY in names:
        part = pooled(runs)
        averages[FREE_ENERGY] = _Average(part, None, no_free_energy(part))
    return averages


def _first_of_positions(run: Run, names: Sequence[str]) -> str:
    """The first observable that needs the trajectory of a run; empty if there is none."""
    return next((name for name in names if needs_positions(name) and not run.table.has(name)), "")


def no_free_energy(run: Run) -> Result:
    """The model's free energy relative to itself, which is 0, with the verdict on its run."""
    alone = _alone(run)
    energy = alone.average(Observable("energy", "", alone.energies_eV[:, 0], None, ""))
    origin = run.origin(FREE_ENERGY, "eV")
    reasons = energy.reason_details
    return from_members(
        0.0, 0.0, np.empty(0), np.nan, verdict=energy.verdict, reason_details=reasons, origin=origin
    )


def _alone(run: Run) -> Run:
    """A run whose only member is the potential that drove it."""
    driving_eV = reference_energies(run.energies_eV, run.reference)
    return replace(run, energies_eV=driving_eV[:, None], reference="mean", potentials=())


def average_under_driving(part: Run, observable: Observable) -> tuple[Result, Array, float]:
    """Average and values (n, …) of an observable under the driving potential, and its `share`."""
    name, values, share = observable.name, observable.values, 0.0
    column = part.table.get(name)
    if part.n_beads > 1 and KINETIC.fullmatch(name):  # its change with the forces is measured
        return _alone(part).average(observable), values, share
    if column is not None and part.is_of_driving(column):
        raise QuorumError(
            Problem(
                "is computed from forces or parts of the potential, which cannot be verified or "
                "tuned",
                "in place of a pressure, take the volume of a run at constant pressure",
                subject=name,
            )
        )
    if column is not None and is_one_of(column.name, part.roles.momenta + part.roles.no_observable):
        raise QuorumError(
            Problem(
                "is no function of the positions",
                "choose another observable, such as the potential energy",
                subject=name,
            )
        )
    alone = _alone(part)
    if observable.committee is not None:
        if column is None or column.committee:
            raise QuorumError(
                Problem("is predicted by a committee", "DFT does not correct that", subject=name)
            )
        unit_eV = part.unit_eV(column)
        share = 1 / unit_eV if unit_eV and name == part.roles.driving else part.share(column)
        values = values[:, 0] + share * (alone.energies_eV - part.energies_eV)[:, 0]
    return alone.average(replace(observable, values=values, committee=None)), values, share


def target(
    frames: RunFrames, runs: list[Run], part: Run, observable: Observable | None, result: Result
) -> Target:
    if observable is None:
        return Target(result, result, None)
    of_driving, values, share = average_under_driving(part, observable)
    ends = np.cumsum(part.weights.lengths if part.weights and len(runs) > 1 else ())[:-1].astype(
        int
    )
    pieces = zip(np.split(part.steps, ends), np.split(values, ends), strict=True)
    in_frames = at_frames(frames, [*pieces])
    return Target(result, of_driving, in_frames.reshape(len(in_frames), -1), share)


def _extreme_in(targets: Sequence[Target], frames: RunFrames) -> Array | None:
    """The values whose extremes give the smallest error; None if frames must be spread evenly.

    Extremes serve one number, unless it holds energies or forces, or follows the volume.
    """
    first = targets[0]
    if len(targets) > 1 or first.values is None or first.values.shape[1] > 1 or first.share:
        return None
    if first.atoms is not None:
        return None
    values, volumes = first.values[:, 0], [atoms.cell.volume for atoms in frames.structures]
    covariance = np.cov(values, volumes)
    is_like_volume = covariance[0, 1] ** 2 > _LIKE_VOLUME**2 * covariance[0, 0] * covariance[1, 1]
    return None if is_like_volume and np.ptp(volumes) > 1e-6 * volumes[0] else values


def _barostat(frames: RunFrames, runs: Sequence[Run]) -> Barostat | None:
    """Pressures and volumes of the frames, if the runs print them and all three edges are free."""
    lengths_A = np.array([atoms.cell.lengths() for atoms in frames.structures])
    is_free = (np.ptp(lengths_A, axis=0) > 1e-5 * lengths_A.mean()).all()
    if not is_free or not all(np.isfinite(work_ratio(run)[1]) for run in runs):
        return None
    parts = []
    for run in runs:
        columns = [run.table.column(name) for name in run.roles.pressures]
        pressures_bar = [x.values * (ipi_unit("pressure", x.unit) or 0.0) for x in columns]
        parts.append((run.steps, np.mean(pressures_bar, axis=0) / EV_A3_BAR))
    volumes_A3 = np.array([atoms.cell.volume for atoms in frames.structures])
    return Barostat(at_frames(frames, parts), volumes_A3)


def share_pressure(runs: Sequence[Run]) -> bool:
    """Return whether runs have one pressure or none, apart from the conversion of its unit."""
    pressures_bar = np.array([run.pressure_bar for run in runs], dtype=float)
    return np.allclose(pressures_bar, pressures_bar[0], equal_nan=True)


def _of_larger_run(
    targets: dict[str, Target],
    small: Run,
    n_atoms: int,
    large: Sequence[Run],
    averages: dict[str, _Average],
) -> dict[str, Target]:
    """Targets whose averages are those of a larger run, which must agree with the small one."""
    where, moved = large[0].table.path, {}
    check_models([small, *large])
    if large[0].n_beads != small.n_beads:
        text = f"has {large[0].n_beads} bead(s), but {small.table.path} has {small.n_beads}"
        raise QuorumError(f"{where}: {text}; give runs with the same number")
    if not share_pressure([small, large[0]]) or not large[0].n_atoms:
        raise QuorumError(
            f"{where}: is at another pressure than {small.table.path}, or does not say its number "
            "of atoms; give runs of one state"
        )
    ratio = large[0].n_atoms / n_atoms
    for (name, target), (part, observable, result) in zip(
        targets.items(), averages.values(), strict=True
    ):
        if observable is None:
            moved[name] = Target(result, result, None, scale=ratio)
            continue
        ours, theirs = target.of_driving, average_under_driving(part, observable)[0]
        if np.shape(ours.mean) != np.shape(theirs.mean):
            raise QuorumError(
                f"{name}: has other parts in {where}; give options that suit both runs"
            )
        # a quantity is either independent of the size, or grows with the number of atoms
        misses = {scale: scaled_miss(ours, theirs, scale) for scale in (1.0, ratio)}
        scale = min(misses, key=misses.__getitem__)
        if misses[scale] > 1:
            raise QuorumError(
                f"{name}: is {theirs} in {where}, but {ours} in {small.table.path}; expected the "
                "same, or the same per atom: give runs of one state"
            )
        moved[name] = target._replace(
            of_model=result, of_driving=theirs, scale=scale * target.scale
        )
    return moved


def scaled_miss(small: Result, large: Result, scale: float) -> float:
    """The rms difference of two averages over what sampling and the size may explain."""
    errors = np.hypot(scale * small.sampling_error, large.sampling_error)
    allowed = 4 * np.linalg.norm(errors) + _OTHER_SIZE * np.linalg.norm(large.mean)
    return float(np.linalg.norm(scale * small.mean - large.mean) / max(allowed, 1e-300))
