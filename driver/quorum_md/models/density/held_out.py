"""Measurements after a training: errors on held-out structures, and the range of the data."""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np
import torch

from ...averages.reliability import (
    Score,
    alpha_error,
    alpha_squared,
    element_offsets,
    rescaled,
    scores,
)
from ...base.arrays import Array
from ...base.reasons import Kind, Reason
from ...errors import warn
from ..data_range import DataRange, measure
from .batches import TrainingBatch
from .heads import atom_features, energy_features
from .posterior import Members
from .training import Trainee

CALIBRATION_MIN = 20  # held-out structures below which α is a rough figure


def force_errors(model: Trainee, batch: TrainingBatch) -> torch.Tensor:
    """(3, n) errors in eV/Å of the forces on the atoms whose forces are given."""
    _, forces, _ = model(batch, training=False)
    return (forces - batch.forces).detach().double()[:, batch.has_forces > 0]


def is_worse_than_nothing(model: Trainee, sample: Sequence[TrainingBatch]) -> bool:
    """True if forces of 0 are nearer to those of the sample than the model's forces are."""
    errors = torch.cat([force_errors(model, batch) for batch in sample], dim=1)
    forces = torch.cat([batch.forces[:, batch.has_forces > 0] for batch in sample], dim=1)
    return bool(errors.norm() > forces.norm())


def judge(
    model: Trainee,
    members: Array,
    apart: Sequence[TrainingBatch],
    groups: Sequence[str],
    other_source: bool,
    drawn: Members | None = None,
) -> tuple[float, float | None, list[Score], Array, Array]:
    """Calibrate the members on held-out structures, which may have other zeros of energy if they
    are from another source. Returns α, its standard error, the scores of the groups, and the errors
    of all energies (n,) and forces (m,). The members are `drawn`, or else the heads (K, P)."""
    if not apart:
        warn(
            Reason(
                Kind.FEW_SINGLE_POINTS,
                "no held-out structures: the spread is not calibrated",
                "see `quorum calibrate`",
            )
        )
        return 1.0, None, [], np.zeros(0), np.zeros(0)
    squares, off = [], []
    for batch in apart:
        error = force_errors(model, batch)
        off.append(error.T.numpy().ravel())
        of_atoms = torch.full((len(batch.owner),), torch.nan, dtype=torch.float64)
        of_atoms[batch.has_forces > 0] = (error**2).sum(0)
        squares.append(batch.sum(of_atoms).numpy())
    y = np.concatenate([batch.energy.double().numpy() for batch in apart])
    x = np.concatenate([energy_features(model, batch) for batch in apart])
    v = x @ members.T
    if drawn:
        v = v.mean(axis=1, keepdims=True) + np.concatenate([*map(drawn.deviations_eV, apart)])
    n_atoms = np.concatenate([batch.n_atoms.double().numpy() for batch in apart])
    labels = [groups[k] for batch in apart for k in batch.indices]
    composition = x[:, -len(model.shift) :]
    offsets = element_offsets(composition, y, v, fitted=True) if other_source else None
    if offsets is not None and offsets.differ and offsets.kept.all():
        warn("fit: the free atoms of the held-out data have other energies, which are not errors")
        y, v = offsets.reference_eV, offsets.member_energies_eV
    alpha = math.sqrt(alpha_squared(y, v, composition, fitted=True))
    error_of_alpha = alpha_error(alpha, v, fitted=True)
    if len(y) < CALIBRATION_MIN:
        warn(
            Reason(
                Kind.FEW_SINGLE_POINTS,
                f"fit: α rests on {len(y)} held-out structures",
                "give more, or run `quorum calibrate` with others",
            )
        )
    table = scores(y, rescaled(v, alpha), n_atoms, labels, np.concatenate(squares))
    report = [table[0], *sorted(table[1:], key=lambda score: score.group)]
    return alpha, error_of_alpha, report, v.mean(axis=1) - y, np.concatenate(off)


def data_range(
    model: Trainee,
    members: Array,
    data: Sequence[TrainingBatch],
    atomic_types: Sequence[int],
    cutoff_A: float,
) -> DataRange:
    """The extremes among the training atoms, for the calibrated heads ``members`` (K, P)."""
    deviations = torch.as_tensor(members - members.mean(axis=0)).T
    spreads_eV = [(atom_features(model, batch) @ deviations).std(dim=1) for batch in data]
    starts = np.cumsum([0, *(len(batch.centers) for batch in data)]).tolist()
    return measure(
        np.array(atomic_types)[torch.cat([batch.centers for batch in data]).numpy()],
        torch.cat(spreads_eV).numpy(),
        torch.cat([batch.first + n for batch, n in zip(data, starts, strict=False)]).numpy(),
        torch.cat([batch.vectors.norm(dim=1) for batch in data]).numpy(),
        cutoff_A,
    )
