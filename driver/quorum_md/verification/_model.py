"""Forces and virials of the potential that drove a run."""

import json
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms

from .._io.model_notes import notes_in
from ..analysis._same_run import _model_of
from ..arrays import Array
from ..errors import QuorumError
from ..models import Potential
from ..models._built_in import SEEN_KEY
from ..models.load import load_quietly
from ..models.potential import find_model
from ..runs.run import ALLOWED_KT, Run

_N_COMPARED = 6  # frames in which a model must give the energies of the run
_ALLOWED = 0.02  # scatter of its energies about those of the run, over the fluctuation of these


class ModelResult(NamedTuple):
    """The model's numbers in one frame."""

    forces_eV_A: Array
    virial_eV: float  # the trace; NaN if the model has none
    energy_eV: float = np.nan  # on the zero of the run


class Model(NamedTuple):
    """The potential that drove a run."""

    result_in: Callable[[int], ModelResult]  # takes the row of a frame
    name: str = ""  # of its file, for `quorum fit --fine-tune`; empty if that cannot take it
    fitted_to: frozenset[str] = frozenset()  # digests of its training data, as far as it says them


def driving_model(
    source: Any, run: Run, structures: Sequence[Atoms], energies_eV: Array
) -> Model | None:
    """The model `source`, or else the one that the run names; None if there is neither.

    `energies_eV` (M,) are those that drove the structures; of a path integral these are P · M, bead
    by bead. Raises `QuorumError` unless `source`, or one of its members, gives the energies up to a
    constant.
    """
    named = _model_of(run) if source is None else None
    if source is None and named is None:
        return None
    potential = load_quietly(named or source)
    n_frames = len(energies_eV)
    rows = np.linspace(0, n_frames - 1, _N_COMPARED).astype(int)
    candidates_eV = np.array([_energies_eV(potential, structures[row::n_frames]) for row in rows])
    scatters_eV = np.std(candidates_eV - energies_eV[rows, None], axis=0, ddof=1)
    best = int(scatters_eV.argmin()) if potential.n_members > 1 else 0
    if not scatters_eV[best] < max(_ALLOWED * energies_eV.std(), ALLOWED_KT * run.kT_eV):
        if named is not None:  # it was only a part of the potential
            return None
        beads = ", and the trajectory of each bead once" if run.n_beads > 1 else ""
        raise QuorumError(
            f"--model: {potential.name} differs by {scatters_eV[best]:.2g} eV from frame to frame "
            f"from the energies in {run.table.path}; give the potential that drove this run{beads}"
        )
    member, path = (best - 1 if best else None), _file_of(named or source)
    can_be_tuned = path is not None and potential._data_range is not None and member is None
    zero_eV = float(np.mean(candidates_eV[:, best] - energies_eV[rows]))
    return Model(
        lambda row: _result(potential, structures[row], member, zero_eV),
        _short(path) if path and can_be_tuned else "",
        _fitted_to(path),
    )


def _energies_eV(potential: Potential, beads: Sequence[Atoms]) -> Array:
    """(1 + K,) energies of the mean and of the members, averaged over the beads of a frame."""
    predictions = (potential.evaluate(atoms, forces=False)[0] for atoms in beads)
    return np.asarray(np.mean([[x.energy_eV, *x.member_energies_eV] for x in predictions], axis=0))


def _result(potential: Potential, atoms: Atoms, member: int | None, zero_eV: float) -> ModelResult:
    has_virial = potential.has_virial and bool(atoms.pbc.all())
    forces: Any
    virial: Any
    if member is None:
        (own,) = potential.evaluate(atoms, virial=has_virial)
        forces, virial = own.forces_eV_A, own.virial_eV
    else:
        (own,) = potential.evaluate(atoms, member_forces=True, member_virials=has_virial)
        every = own.member_forces_eV_A, own.member_virials_eV
        forces, virial = (None if values is None else values[member] for values in every)
    energy_eV = own.energy_eV if member is None else own.member_energies_eV[member]
    return ModelResult(forces, np.trace(virial) if has_virial else np.nan, energy_eV - zero_eV)


def _file_of(source: Any) -> Path | None:
    with suppress(QuorumError, TypeError):
        return find_model(source)
    return None


def _short(path: Path) -> str:
    """The name of a shipped model, or else the path."""
    return path.stem if _file_of(path.stem) == path else str(path)


def _fitted_to(path: Path | None) -> frozenset[str]:
    """Digests of the training data in the metadata of a metatomic file, read without torch."""
    return frozenset(json.loads(notes_in(path).get(SEEN_KEY, "[]")) if path else ())
