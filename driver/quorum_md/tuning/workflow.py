"""The course of a tuning: responses, a step, and new runs that confirm or correct it."""

import os
import shlex
from collections.abc import Callable, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import numpy as np
from ase import Atoms

from ..analysis.sections import files_by_run
from ..base.arrays import Array
from ..base.checks import WORKERS, at_least, at_most
from ..base.files import CONTINUE, STOPPED, fingerprint, write_atomically, writing
from ..base.model_notes import listed, targets_in
from ..base.outputs import DerivedModelFile, check_outputs
from ..base.progress_log import listening, logger
from ..base.tables import PathLike
from ..diagram import Transition
from ..errors import QuorumError
from ..lammps.process import first_error
from ..phases.execution.child import OUTPUT, run_as_child, text_of
from ..phases.fit.fitted_diagram import FittedDiagram, read_fitted_diagram
from ..phases.search.search import add_found_phases, read_finished_search
from ..phases.system.input import OutputTable
from ..structures.labels import is_free_atom, take_results
from ..structures.read import read_frames
from .layer import LastLayer
from .least_change import Step
from .responses import Response
from .results import Tuned, Tuning
from .sources import Sources, read_sources
from .targets import Targets, read_targets
from .trial import Trials

# --------------------------------------------------------------------------------------------------
# The diagram of a tuned model, by a new run of `quorum phases`.

_MARGIN = 0.25  # least distance of a target from the ends of the new range, in its width


def confirmed(
    diagram: FittedDiagram,
    responses: Sequence[Response],
    model: Path,
    path: Path,
    ranks: int,
) -> list[Transition]:
    """Run a diagram again with another model, by the run file `path`; returns these transitions.

    Raises:
        QuorumError: the run fails, or lacks one of them.
        KeyboardInterrupt: it was stopped.
    """
    with writing(path.parent, CONTINUE):
        path.parent.mkdir(exist_ok=True)
    write_atomically(path, _write_run_file(diagram, responses, model, path.parent))
    code = run_as_child(path, ranks)
    if code == STOPPED:
        raise KeyboardInterrupt
    if code:
        raise QuorumError(f"{path.parent}: {first_error(path.with_name(OUTPUT))}")
    new, found = read_fitted_diagram(str(path)), []
    for response in responses:
        alike = [x for x in new.transitions if _is_same(x, response.transition)]
        if not alike:
            raise QuorumError(
                f"--target {response.name}: the tuned model lacks this transition near "
                f"{response.value:g} {response.before.unit}; see `quorum phases {path} --analyse`, "
                "and ask for a smaller change"
            )
        found.append(alike[np.argmin([abs(x.mean - response.value) for x in alike])])
    return found


def _is_same(new: Transition, old: Transition | None) -> bool:
    assert old is not None
    given = "pressure_GPa" if old.unit == "K" else "temperature_K"
    return (
        (new.kind, {*new.phases}, new.unit) == (old.kind, {*old.phases}, old.unit)
        and bool(np.isclose(getattr(new, given), getattr(old, given)))
        and (old.kind != "transition" or new.fractions == old.fractions)
    )


def _write_run_file(
    diagram: FittedDiagram, responses: Sequence[Response], model: Path, folder: Path
) -> str:
    system = diagram.system
    file = add_found_phases(read_finished_search(system.file.path))
    settings = file.settings
    state = replace(
        settings.state,
        temperatures_K=_moved(system.temperatures_K, responses, "K"),
        pressure_GPa=_moved(system.pressures_GPa, responses, "GPa"),
    )
    potential = replace(
        system.file.settings.potential,
        model=os.path.relpath(model, folder),
        script="",
        units="metal",
    )
    tables = {"potential": potential, "state": state, "goal": settings.goal, "run": settings.run}
    comment = f"{Path(file.path).name} with the tuned model"
    return text_of(comment, tables | {"output": OutputTable("runs")}, settings.phases, file, folder)


def _moved(
    ends: tuple[float, float], responses: Sequence[Response], unit: str
) -> tuple[float, ...]:
    """A range that has moved with the targets of a unit, and has room around each."""
    own = [x for x in responses if x.before.unit == unit]
    if not own:
        return tuple(sorted({*ends}))
    values, margin = np.array([x.value for x in own]), _MARGIN * np.ptp(ends)
    before = np.array([x.before.mean for x in own])
    if unit == "K":
        low, high = np.multiply(ends, np.mean(values / before))
    else:
        low, high = np.add(ends, np.mean(values - before))
    low = min(low, max(values.min() - margin, values.min() / 2 if unit == "K" else -np.inf))
    return float(f"{low:.4g}"), float(f"{max(high, values.max() + margin):.4g}")


# --------------------------------------------------------------------------------------------------
# The course of a tuning: responses, a step, and new runs that confirm or correct it.

_MODEL = "tuned.pt"  # in the folder of a trial
_RATIOS = 0.5, 2.0  # limits on the confirmed over the expected change, in a correction


def tune(
    model: PathLike,
    sources: PathLike | Sequence[PathLike],
    targets: Targets,
    out: PathLike,
    *,
    trajectories: Any = (),
    data: PathLike | Sequence[PathLike] = (),
    n_confirmations: int = 3,
    ranks: int = 1,
    folder: PathLike = "tune",
    n_atoms: int = 64,
    discard: str | float = "auto",
    temperature_K: float | None = None,
    reading: Mapping[str, Any] | None = None,
    tell: Callable[[str], None] | None = None,
) -> Tuning:
    """Write a committee that meets given values, by the least change of its forces.

    Args:
        model: a file of `quorum fit`, or the name of a model of this package.
        sources: finished runs of the model, each as one file, and inputs or JSON files of
            `quorum phases`.
        targets: texts as `quorum tune --target` takes them; or by name a number, a text such as
            "1687 ± 2 K", or a `Result`.
        out: the file to write.
        trajectories: the positions of each run, as in `averages_of`.
        data: files of DFT data, whose forces are protected and compared.
        n_confirmations: most runs of each diagram with a tuned model. After one that misses a
            target, the change is corrected.
        ranks: MPI ranks of these runs.
        folder, n_atoms: place of these runs and of small cells, and the least atoms in a cell.
        discard, temperature_K: as in `load_runs`.
        reading: as in `averages_of`.
        tell: takes a line on the progress.

    Raises:
        QuorumError: bad input; a source of another model, or too short; a change that ruins the
            model. No model is then written.
    """
    at_least("--confirmations", n_confirmations, 0)
    at_least("--ranks", ranks)
    at_most("--ranks", ranks, WORKERS, advice="give the number of cores")
    check_outputs({"model": str(model), "out": (file := DerivedModelFile(out))})
    wanted = read_targets(targets)
    layer, labelled = LastLayer(model), {x: _labelled(x) for x in _as_list(data)}
    for frames in labelled.values():
        layer.file.check(frames)
    loading = {"discard": discard, "temperature_K": temperature_K}
    own = _as_list(sources), files_by_run(trajectories), Path(folder), n_atoms
    with listening(tell):
        known = read_sources(layer, *own, loading, reading or {})
    responses = known.responses(wanted)
    trials = Trials(layer, responses, known.ensembles, labelled)
    n_runs = n_confirmations if known.diagrams else 0
    with listening(tell), ExitStack() as stack:
        root = Path(folder if n_runs else stack.enter_context(TemporaryDirectory()))
        changes = np.array([x.value - x.before.mean for x in responses])
        for number in range(1, max(n_runs, 1) + 1):
            step = trials.step(changes)
            path = _written(trials, step, root)
            notes = trials.check_stability(path)
            tuned = _expected(responses, step)
            if not n_runs:
                break
            logger.info(
                f"{path.parent}: confirming with the tuned model, run {number} of {n_runs} at most"
            )
            tuned = _with_new_runs(known, responses, tuned, path, ranks)
            if all(x.is_reached for x in tuned if x.confirmed):
                break
            changes = corrected(changes, tuned)
        forces = trials.force_changes(step.weights, path)
        file.write(path.read_bytes())
    notes += _notes(known, responses, tuned, file, path.parent if n_runs else None)
    is_met = all(x.is_reached and x.confirmed.verdict == "ok" for x in tuned if x.confirmed)
    return Tuning(str(out), tuned, forces, notes, is_met)


def _as_list(paths: PathLike | Sequence[PathLike]) -> list[str]:
    return [*map(str, [paths] if isinstance(paths, str | os.PathLike) else paths)]


def _labelled(path: str) -> list[Atoms]:
    frames = read_frames(path)
    take_results(frames, path, None, None, stress=False)
    if not (frames := [x for x in frames if not is_free_atom(x)]):
        raise QuorumError(f"--data: {path} has only free atoms; give molecules or solids")
    return frames


def _record(response: Response) -> dict[str, Any]:
    before = response.before
    return {
        **{"name": response.name, "value": response.value, "error": response.error},
        **{"unit": before.unit, "before": float(f"{before.mean:.8g}")},
    }


def _written(trials: Trials, step: Step, root: Path) -> Path:
    """The model of a step. It has a folder of its own, which a resumed command finds again."""
    records = [*map(_record, trials.responses)]
    rounded = np.rint(1e4 * step.weights / max(np.abs(step.weights).max(), 1e-300)).tolist()
    facts = trials.layer.file.digest, records, rounded, [f"{x:.4g}" for x in step.changes]
    path = root / f"trial-{fingerprint(facts, 8)}" / _MODEL
    if not path.exists():
        with writing(path.parent, CONTINUE):
            path.parent.mkdir(parents=True, exist_ok=True)
        trials.layer.write(step.weights, trials.sets, records, path)
    return path


def _expected(responses: Sequence[Response], step: Step) -> list[Tuned]:
    return [
        Tuned(
            x.name,
            x.value,
            x.error,
            x.before,
            float(x.before.mean + change),
            float(np.hypot(error, x.before.sampling_error)),
        )
        for x, change, error in zip(responses, step.changes, step.errors, strict=True)
    ]


def _run_file(trial: Path, known: Sources, source: str) -> Path:
    """The run file that confirms the transitions of a source."""
    number = [*known.diagrams].index(source) + 1
    return trial / f"diagram-{number}" / "phases.toml"


def _with_new_runs(
    known: Sources,
    responses: Sequence[Response],
    tuned: Sequence[Tuned],
    model: Path,
    ranks: int,
) -> list[Tuned]:
    tuned = [*tuned]
    for source, own in known.diagrams.items():
        rows = [k for k, x in enumerate(responses) if x.source == source]
        path, chosen = _run_file(model.parent, known, source), [responses[k] for k in rows]
        found = confirmed(own.cells.diagram, chosen, model, path, ranks)
        for k, transition in zip(rows, found, strict=True):
            tuned[k] = replace(tuned[k], confirmed=transition)
            logger.info(f"{tuned[k].name}: {transition}; the target is {tuned[k].target:g}")
    return tuned


def corrected(changes: Array, tuned: Sequence[Tuned]) -> Array:
    """The changes to ask for after new runs, by the secant through the original model."""
    changes = changes.copy()
    for k, x in enumerate(tuned):
        if x.confirmed is not None:
            asked, ratio = x.expected - x.before.mean, 1.0
            if abs(asked) > 4 * np.hypot(x.before.sampling_error, x.confirmed.sampling_error):
                ratio = np.clip((x.confirmed.mean - x.before.mean) / asked, *_RATIOS)
            changes[k] += (x.target - x.confirmed.mean) / ratio
    return changes


def _notes(
    known: Sources,
    responses: Sequence[Response],
    tuned: Sequence[Tuned],
    out: str,
    trial: Path | None,
) -> list[str]:
    """Notes on the tuned file, with the commands that show or confirm its values."""
    notes = [f"{out}: is written; it records its targets, which are no longer predictions"]
    if trial:
        notes[0] += f"; {trial} keeps a copy"
    names = {x.name for x in responses}
    if former := [x for x in targets_in(known.layer.file.metadata.extra) if x["name"] not in names]:
        notes.append(f"earlier targets may have moved: {listed(former)}; NAME=keep keeps one")
    for x in tuned:
        if x.confirmed is not None and not x.is_reached:
            notes.append(f"{x.name}: is not reached; raise --confirmations")
        if not getattr(x.confirmed, "is_stable", True):
            notes.append(f"{x.name}: is metastable, as the tuned model favours another phase there")
    for source in known.diagrams:
        if trial:
            command = f"quorum phases {_run_file(trial, known, source)} --analyse"
            notes.append(f"the diagram of the tuned model: {command}")
        else:
            advice = "a new [output] folder, and a range around the targets"
            notes.append(f"to confirm: run `quorum phases {source}` with {out}, {advice}")
    for source in known.runs:
        observables = dict.fromkeys(x.observable for x in responses if x.source == source)
        words = ["quorum", "reweight", *(["--input"] if source.endswith(".xml") else []), "NEW"]
        words += ["--trajectory", "POSITIONS"] if source in known.trajectories else []
        words += ["--each", "temperature"]
        words += [word for name in observables for word in ("--observable", name)]
        notes.append(f"to confirm: repeat {source} with {out} as NEW; then {shlex.join(words)}")
    return notes
