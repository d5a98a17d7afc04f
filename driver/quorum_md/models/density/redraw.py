"""New members from all weights for a fitted potential, whose mean stays as it is."""

from __future__ import annotations

import json
from collections.abc import Sequence

import numpy as np
import torch
from ase import Atoms
from metatomic.torch import AtomisticModel, ModelMetadata

from ...base.model_notes import FIT_KEY
from ...errors import QuorumError, warn
from ...structures.labels import digest_of, groups_of, without_placeholders
from ..built_in import SEEN_KEY
from ..compiled import compiled
from ..data_range import RANGE_KEY
from ..metatomic import ALPHA_ERROR_KEY, ALPHA_KEY, MetatomicPotential, quiet_metatomic
from . import DensityNet, DensityPotential
from ._charged import export_with_charges
from .batches import check_frames, structure
from .charge_fit import Charges, given_charges
from .fit import REPORT_KEY, SEEN_MAX, FitOptions, divide_into_steps, one_thread
from .held_out import data_range
from .posterior import draw_members
from .prior import whiten_mixing
from .properties import potential_of
from .training import Trainee

_POOR_FIT_MEV = 20.0  # per atom; smaller errors pass, as few held-out structures may not show them
_SAMPLE_BATCHES = 20  # whose structures standardise the features


def training_and_held_out(
    model: MetatomicPotential, data: Sequence[Atoms], held_out: Sequence[Atoms]
) -> tuple[list[Atoms], list[Atoms]]:
    """The structures of `data` that a model was fitted to, and the other ones of `held_out`."""
    extra = model.metadata.extra
    if FIT_KEY not in extra:
        raise QuorumError(f"--data: {model.name} is not from `quorum fit`; leave this option out")
    n_fitted = json.loads(extra[FIT_KEY])["structures_train"]
    seen = {*json.loads(extra.get(SEEN_KEY, "[]"))}
    if not seen or n_fitted >= SEEN_MAX:  # the file does not list them all
        seen |= {*map(digest_of, data)} - {*map(digest_of, held_out)}
    training = [atoms for atoms in data if digest_of(atoms) in seen]
    if len(training) < n_fitted:
        fact = f"--data: has {len(training)} of the {n_fitted} training structures of {model.name}"
        if len(training) < n_fitted / 2:
            raise QuorumError(f"{fact}; give the files of its fit")
        warn(f"{fact}, so that model errors may be too large; give all files of its fit")
    _check_energies(model, training)
    if not (others := [atoms for atoms in held_out if digest_of(atoms) not in seen]):
        raise QuorumError(f"{model.name}: was fitted to all held-out structures; give others")
    return training, others


def _check_energies(model: MetatomicPotential, training: Sequence[Atoms]) -> None:
    """Refuse energies that a model misses by far more than those that its fit held out."""
    report = json.loads(model.metadata.extra.get(REPORT_KEY, "[]"))
    limit_meV = max(3 * report[0]["energy_rmse_meV"] if report else 0, _POOR_FIT_MEV)
    known = [x for x in map(without_placeholders, training) if "energy" in x.calc.results]
    known = known[:: 1 + len(known) // 200]
    own = compiled(model).evaluate(known, forces=False, member_energies=False)
    errors = [
        abs(x.energy_eV - a.calc.results["energy"]) / len(a)
        for x, a in zip(own, known, strict=True)
    ]
    if errors and (error_meV := 1e3 * np.median(errors)) > limit_meV:
        raise QuorumError(
            f"--data: {model.name} misses their energies by {error_meV:.3g} meV/atom, expected "
            f"{limit_meV:.3g} or less; give the energies that it was fitted to"
        )


@one_thread()
def with_new_members(file: MetatomicPotential, frames: Sequence[Atoms]) -> AtomisticModel:
    """A file of `quorum fit` with members that are drawn for its training data, not calibrated."""
    fitted, types = potential_of(file.path)
    frames, every = [without_placeholders(atoms) for atoms in frames], [*range(len(frames))]
    check_frames(frames, 1)
    groups, reference_eV = groups_of(frames), np.array(fitted.reference_eV)
    if missing := sorted({*file.species} - {name for atoms in frames for name in atoms.symbols}):
        raise QuorumError(f"--data: has no {missing[0]}; give all files of the fit")
    if file.charges_e is not None:
        coulomb = Charges(frames, every, types, fitted.cutoff_A, given_charges(file, frames))
        frames, reference_eV = coulomb.rest, reference_eV - coulomb.own_eV
    structures = [structure(x, types, reference_eV, fitted.cutoff_A, fitted.reach) for x in frames]
    rng, options = np.random.default_rng(0), FitOptions(cutoff_A=fitted.cutoff_A)
    steps = divide_into_steps(
        structures, rng.permutation(every).tolist(), np.ones(len(frames)), options
    )
    data, net = [batch for (batch,) in steps], fitted.net
    sizes = net.n_radial, net.embedding.shape[1], net.n_mixed, net.n_partners
    model = Trainee(DensityNet(len(types), *sizes, (len(net.weight_2), len(net.bias_2))))
    model.start_from(fitted, range(len(types)), data[:_SAMPLE_BATCHES])
    model.shift.data.copy_(fitted.mean_shift)
    whiten_mixing(model.net, data[:_SAMPLE_BATCHES], is_fitted=True)
    drawn = draw_members(model, data, groups, file.n_members, rng, shown=True)

    heads, n = torch.as_tensor(drawn.heads.T.copy()), len(model.head)
    mean = types, fitted.reference_eV, fitted.cutoff_A, fitted.mean_weight, fitted.mean_shift
    members = heads[:n], heads[n:], fitted.reach, drawn.remainder_weights()
    old, outdated = file.metadata, (ALPHA_KEY, ALPHA_ERROR_KEY)
    extra = {key: text for key, text in old.extra.items() if key not in outdated}
    extra[RANGE_KEY] = data_range(model, drawn.heads, data, types, fitted.cutoff_A).text()
    metadata = ModelMetadata(authors=old.authors, references=old.references, extra=extra)
    potential = DensityPotential(net, *mean, *members)
    with quiet_metatomic():
        return export_with_charges(potential, types, metadata, file.dtype, file.charges_e)
