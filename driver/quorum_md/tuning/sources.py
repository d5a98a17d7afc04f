"""The finished runs of a model, and the targets that belong to each."""

import os
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from ..analysis import load_runs
from ..analysis.reports import is_report
from ..base.progress_log import logger
from ..base.reasons import problem_in
from ..base.run_file import command_of
from ..diagram.file import read_diagram_file
from ..errors import QuorumError, few
from ..phases.fit.fitted_diagram import read_fitted_diagram
from ..runs.run import Run
from ..verification.cells import folder_of_cells
from ..verification.transitions import NoCells, small_cells
from .layer import LastLayer
from .responses import (
    MELTING_POINT,
    Ensemble,
    PhaseEnsembles,
    Response,
    chosen_transition,
    of_averages,
    transitions_named,
)
from .targets import Target


@dataclass
class Sources:
    """Runs and diagrams of one model.

    Attributes:
        trajectories: the files of each run that has some, by the file of the run.
        loading: options of `load_runs`.
        reading: options of `Trajectory`.
    """

    layer: LastLayer
    runs: Sequence[str]
    diagrams: Mapping[str, PhaseEnsembles]
    trajectories: Mapping[str, Any]
    loading: Mapping[str, Any]
    reading: Mapping[str, Any]
    ensembles: list[Ensemble] = field(default_factory=list)  # those that `responses` has used

    def responses(self, targets: Sequence[Target]) -> list[Response]:
        """Evaluate the targets. Small cells run only after all are known to be sound."""
        places = [self._source_of(target) for target in targets]
        if unused := [x for x in (*self.runs, *self.diagrams) if x not in places]:
            raise QuorumError(f"{unused[0]}: has no --target; give it one, or leave it out")
        states, transitions = defaultdict(list), []
        for target, source in zip(targets, places, strict=True):
            if own := self.diagrams.get(source):
                chosen = chosen_transition(target, source, own.cells.diagram)
                transitions.append((own, target, chosen))
            else:
                states[source, target.temperature_K].append(target)
        responses = []
        for (source, _), group in states.items():
            runs = self._runs_of(source, group[0])
            options = {"trajectories": self.trajectories.get(source, ()), "reading": self.reading}
            found, ensemble = of_averages(self.layer, source, runs, group, **options)
            responses += found
            self.ensembles.append(ensemble)
        responses += [own.response(target, chosen) for own, target, chosen in transitions]
        self.ensembles += [x for own in self.diagrams.values() for x in own.ensembles.values()]
        return responses

    def _runs_of(self, source: str, target: Target) -> list[Run]:
        """The runs of a file at the temperature of a target, which must be named among several."""
        runs = load_runs(source, each="temperature", all_replicas=False, **self.loading)
        kelvins, wanted_K = sorted({run.temperature_K for run in runs}), target.temperature_K
        near = [x for x in kelvins if wanted_K is None or abs(x - wanted_K) < 1e-3 * x]
        if len(near) != 1:
            fact = f"{source} has runs at {', '.join(f'{x:g}' for x in kelvins)} K"
            raise target.refusal(f"{fact}; name one, as in {target.name}@{kelvins[0]:g}K=…")
        runs = [run for run in runs if run.temperature_K in near]
        _check_model(self.layer, source, runs[0].table.models)
        return runs

    def _source_of(self, target: Target) -> str:
        every = [*self.runs, *self.diagrams]
        if target.source:
            same = (x for x in every if os.path.realpath(x) == os.path.realpath(target.source))
            if (source := next(same, None)) is None:
                raise target.refusal(f"@{target.source} is not among the sources; add it")
            return source
        diagrams = self.diagrams.items()
        fitting = [x for x, own in diagrams if transitions_named(target.name, own.cells.diagram)]
        is_transition = target.name == MELTING_POINT or "→" in target.name.replace("->", "→")
        if is_transition and not self.diagrams:
            raise target.refusal("is a transition; add the phases.toml that has it")
        fitting = fitting or [*(self.diagrams if is_transition else self.runs)] or every
        if len(fitting) > 1:
            example = f"{target.name}@{fitting[0]}=…"
            raise target.refusal(f"may be of {few(fitting)}; name one, as in {example}")
        return fitting[0]


def read_sources(
    layer: LastLayer,
    files: Sequence[str],
    trajectories: Sequence[Any],
    folder: Path,
    n_atoms: int,
    loading: Mapping[str, Any],
    reading: Mapping[str, Any],
) -> Sources:
    """Sort files into runs and diagrams; `loading` and `reading` are as in `Sources`."""
    runs = [x for x in dict.fromkeys(files) if not (x.endswith(".toml") or is_report(x))]
    if len(trajectories) not in (0, len(runs)):
        raise QuorumError(
            f"--trajectory: got {len(trajectories)} for {len(runs)} runs; give one for each log, "
            "i-PI input or record, in their order"
        )
    diagrams = {path: _diagram(layer, path, folder, n_atoms) for path in files if path not in runs}
    positions = {run: [own] for run, own in zip(runs, trajectories, strict=False)}
    return Sources(layer, runs, diagrams, positions, loading, reading)


def _diagram(layer: LastLayer, source: str, folder: Path, n_atoms: int) -> PhaseEnsembles:
    path = _find_run_file(layer, source) if is_report(source) else source
    if (command := command_of(path)) != "phases":
        found = f"is for `quorum {command}`" if command else "has no table [phases]"
        raise QuorumError(f"{path}: {found}; give the run file of `quorum phases`")
    own = folder_of_cells(folder / f"of-{layer.file.digest[:8]}" / Path(path).stem, n_atoms)
    try:
        cells = small_cells(path, own, n_atoms, logger.info, runs_supercells=False)
    except NoCells as error:
        fact = problem_in(error).fact
        raise QuorumError(f"{path}: {fact}; tune averages of runs of its phases") from None
    potential, state = cells.diagram.potential, cells.system.file.settings.state
    if potential.table.script and not (potential.is_model_alone and state.nuclei == "classical"):
        advice = f'run it with model = "{layer.file.name}" in [potential]'
        raise QuorumError(f"{path}: has a script, expected the model alone; {advice}")
    _check_model(layer, path, potential.models)
    return PhaseEnsembles(layer, cells, source)


def _find_run_file(layer: LastLayer, path: str) -> str:
    """Return the phases.toml of the model behind a saved diagram, whose runs a tuning needs."""
    data, remarks = read_diagram_file(path)
    _check_model(layer, path, data.origin.models)
    is_there = os.path.isfile(remarks.source)
    if not is_there or read_fitted_diagram(remarks.source).origin.runs != data.origin.runs:
        fact = "has changed" if is_there else "is not there"
        raise QuorumError(
            f"{path}: needs the runs of {os.path.relpath(remarks.source or '.')}, which {fact}; "
            "give the phases.toml of this model in its place"
        )
    return remarks.source


def _check_model(layer: LastLayer, source: str, models: Mapping[str, str]) -> None:
    """Refuse a source that names another model, even one that differs little."""
    if models and [*models] != [layer.file.digest]:
        names = few(f"{name} ({digest[:8]})" for digest, name in models.items())
        raise QuorumError(
            f"{source}: was run with {names}, expected {layer.file.name} "
            f"({layer.file.digest[:8]}); tune that model, or repeat the run with this one"
        )
