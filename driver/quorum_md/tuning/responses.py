"""How averages and transitions follow the weights of the last layer; β = 1/kT.

d⟨a⟩/dw = −β cov(a, h)        dG/dw = ⟨h⟩
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from ..averages import Result
from ..base.arrays import Array
from ..base.checks import nearest
from ..base.reasons import OF_MEMBERS, Reason, verdict_of
from ..diagram import Transition
from ..errors import QuorumError, warn
from ..phases.fit.fitted_diagram import FittedDiagram
from ..runs.run import Run
from ..verification.averages import Study, study_of
from ..verification.boundaries import make_boundary
from ..verification.phase_cells import SmallCells
from ..verification.sample import Sample
from .layer import LastLayer
from .least_change import block_means
from .targets import Target

MELTING_POINT = "melting_point"
_STRAIN = 1e-5  # of the finite difference that gives pressures


@dataclass(frozen=True)
class Response:
    """A quantity of the model, with the value that it is to have."""

    name: str  # with its state
    source: str  # the file of its run
    before: Result
    value: float
    error: float
    derivatives: Array  # (blocks, H)
    observable: str = ""  # of an average, as `quorum reweight` takes it
    transition: Transition | None = None


class Ensemble(NamedTuple):
    """M frames of one state, with the hidden units."""

    name: str
    structures: list[Atoms]
    kT_eV: float
    hidden: Array  # (M, H), of a path integral the mean over its beads
    # at constant pressure, (M, 1 + H) pressures in eV/Å³ of the model and of the hidden units
    pressures: Array | None = None

    @property
    def covariance(self) -> Array:
        """(H, H) of the hidden units, per atom."""
        return np.asarray(np.cov(self.hidden.T) / len(self.structures[0]))


def ensemble_of(layer: LastLayer, sample: Sample, with_pressures: bool = False) -> Ensemble:
    """Evaluate the frames of a sample; `with_pressures` if all lengths of its box are free."""
    structures = sample.frames.structures
    beads = [atoms for row in range(len(structures)) for atoms in sample.ring(row)]
    table = layer.energies_eV(beads).reshape(len(structures), sample.n_beads, -1).mean(axis=1)
    pressures = None
    if with_pressures:
        work_eV = (table - layer.energies_eV(structures, _STRAIN)) / (3 * _STRAIN)
        work_eV[:, 0] += sample.n_atoms * sample.kT_eV
        pressures = work_eV / sample.volumes_A3[:, None]
    return Ensemble(sample.name, structures, sample.kT_eV, table[:, 1:], pressures)


def derivatives_of_average(
    values: Array, hidden: Array, kT_eV: float, pressures: Array | None
) -> Array:
    """(blocks, H) derivatives of the average of values (M,); the arguments are of an `Ensemble`.

    At constant pressure, β cov(P, h) is the mean pressure that h causes, which has little noise.
    It serves for the part of the values that follows the model's pressure P.
    """
    values, of_pressure = values - values.mean(), 0.0
    if pressures is not None:
        own = pressures[:, 0] - pressures[:, 0].mean()
        lever = -(own @ values) / (own @ own)
        values, of_pressure = values + lever * own, lever * pressures[:, 1:]
    return block_means(of_pressure - values[:, None] * (hidden - hidden.mean(axis=0)) / kT_eV)


# --- Averages -------------------------------------------------------------------------------------


def split_part(name: str) -> tuple[str, str]:
    """An observable, and the name of one of its numbers, from "unit_cell[c]"; c_x[1] is whole."""
    match = re.fullmatch(r"(?![cfv]_)(.+?)\[(.+)\]", name)
    return (match[1], match[2].strip("'\"")) if match else (name, "")


def of_averages(
    layer: LastLayer, source: str, runs: Sequence[Run], targets: Sequence[Target], **options: Any
) -> tuple[list[Response], Ensemble]:
    """The responses of averages of one state, with its frames; `options` are for `study_of`."""
    names = [*dict.fromkeys(split_part(x.name)[0] for x in targets)]
    study = study_of(runs, names, model=layer.file.path, **options)
    if len(study.targets) < len(names):
        raise targets[0].refusal(f"two of {', '.join(names)} are the same; give one")
    run = runs[0]
    if run.reference_name != "mean" and run.energies_eV.shape[1] > 1:
        fact = f"{source}: was driven by {run.reference_name}, expected the mean of the members"
        raise QuorumError(f"{fact}; repeat it with that")
    state = f"{study.sample.n_atoms} atoms at {study.temperature_K:g} K"
    state += f" and {run.pressure_bar:g} bar" if run.pressure_bar else ""
    keys = dict(zip(names, study.targets, strict=True))
    chosen = [_chosen_average(x, source, study, keys[split_part(x.name)[0]]) for x in targets]
    lengths_A = np.array([atoms.cell.lengths() for atoms in study.sample.frames.structures])
    is_free = run.n_beads == 1 and (np.ptp(lengths_A, axis=0) > 1e-5 * lengths_A.mean()).all()
    ensemble = ensemble_of(layer, study.sample, bool(is_free))
    responses = [
        Response(
            f"{target.name} of {state}",
            source,
            before,
            *wanted,
            derivatives_of_average(values, ensemble.hidden, run.kT_eV, ensemble.pressures),
            split_part(target.name)[0],
        )
        for target, (before, wanted, values) in zip(targets, chosen, strict=True)
    ]
    return responses, ensemble._replace(name=f"{source} at {study.temperature_K:g} K")


def _chosen_average(
    target: Target, source: str, study: Study, key: str
) -> tuple[Result, tuple[float, float], Array]:
    """The model's result, the wanted value with its error, and the values (M,) in the frames."""
    own, (observable, part) = study.targets[key], split_part(target.name)
    if own.values is None or own.share or own.atoms is not None:
        raise target.refusal(
            "is an energy, whose zero is arbitrary; give a volume, a structure or a transition"
        )
    before, column = own.of_model, 0
    if part:
        names = before.origin.parts
        place = int(part) if part.isdecimal() and part not in names else part
        before = before.part(place)
        column = names.index(place) if isinstance(place, str) else place
    if np.size(before.mean) > 1:
        first = (*before.origin.parts, "0")[0]
        raise target.refusal(f"has several numbers; name one, as in '{observable}[{first}]'")
    _check_verdict(target, source, own.of_driving.reason_details)
    if not np.ptp(values := own.values[:, column]) > 1e-7 * np.abs(values).max():
        raise target.refusal(f"is constant in {source}; give a run in which it is free to change")
    return before, target.wanted(before, study.sample.n_atoms), values


def _check_verdict(target: Target, source: str, reasons: Sequence[Reason]) -> None:
    """Refuse a quantity that is invalid for the mean of the members, and warn of a doubtful one."""
    reasons = [x for x in reasons if x.kind not in OF_MEMBERS]
    verdict = verdict_of(reasons)
    for reason in (x for x in reasons if x.level == verdict):
        if verdict == "invalid":
            raise target.refusal(f"is invalid in {source}: {reason}")
        warn(f"--target {target.name}: is doubtful in {source}: {reason}")


# --- Transitions ----------------------------------------------------------------------------------


def _plain(name: str) -> str:
    return re.sub(r"[\s_]|\(metastable\)", "", name.replace("->", "→")).lower()


def transitions_named(name: str, diagram: FittedDiagram) -> list[Transition]:
    """The transitions with this name or kind, or whose name begins with these phases."""
    wanted, (phases, at, state) = _plain(name), name.partition(" at ")
    every = [x for x in diagram.transitions if x.kind != "critical"]
    if exact := [x for x in every if _plain(diagram.name_transition(x)) == wanted]:
        return exact

    def has_words(x: Transition) -> bool:
        melts = [diagram.phase(own).is_melt for own in x.phases] == [False, True]
        words = (
            "→".join(x.phases),
            x.kind,
            x.reaction,
            MELTING_POINT if melts and x.is_stable else "",
        )
        is_there = _plain(diagram.name_transition(x)).endswith(_plain(at + state))
        return _plain(phases) in map(_plain, words) and is_there

    return [*filter(has_words, every)]


def chosen_transition(target: Target, source: str, diagram: FittedDiagram) -> Transition:
    """The one transition that a target names; raises `QuorumError`."""
    found = transitions_named(target.name, diagram)
    if len(found) > 1:
        listed = "; ".join(diagram.name_transition(x) for x in found)
        raise target.refusal(f"{source} has several of these; name one of: {listed}")
    if not found:
        names = [diagram.name_transition(x) for x in diagram.transitions if x.kind != "critical"]
        advice = nearest(target.name, [*names, MELTING_POINT]) if names else "widen its range"
        raise target.refusal(f"{source} has no such transition; {advice}")
    _check_verdict(target, source, found[0].reason_details)
    value, _ = target.wanted(found[0])
    if found[0].unit == "K" and value <= 0:
        raise target.refusal(f"got {value:g} K, expected a temperature above 0")
    return found[0]


class PhaseEnsembles:
    """The small cells of a diagram with their hidden units. Each is run when it is needed."""

    def __init__(self, layer: LastLayer, cells: SmallCells, source: str) -> None:
        self._layer, self.cells, self.source = layer, cells, source
        self.ensembles: dict[object, Ensemble] = {}

    def response(self, target: Target, transition: Transition) -> Response:
        """The response of a transition of this diagram."""
        name = self.cells.diagram.name_transition(transition)
        boundary = make_boundary(transition, self.cells)
        terms = []
        for place, factor in boundary.weigh_places(self.cells, boundary.nodes[0]).items():
            if place not in self.ensembles:
                sample = self.cells.sample(place, boundary.latent_eV)
                self.ensembles[place] = ensemble_of(self._layer, sample)
            own = self.ensembles[place]
            terms.append(factor * block_means(own.hidden) / len(own.structures[0]))
        value, error = target.wanted(transition)
        return Response(
            name, self.source, transition, value, error, np.sum(terms, axis=0), "", transition
        )
