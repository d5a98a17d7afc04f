"""The loss of a training step, and its gradient by the weights.

A step has few atoms, so that autograd would take longer than the kernel. The derivatives of a loss
by the predictions are therefore written out, and autograd runs once for all batches of a step.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, NamedTuple

import numpy as np
import torch

from ...arrays import Array
from . import batches
from ._lesson import Lesson, kernel_sizes, kernel_weights
from .batches import TrainingBatch

_Trainee = Any  # `training.Trainee`, whose module imports this one


class Loss(NamedTuple):
    """A loss, and its derivatives by energies (B,), forces (3, N) and virials (B, 6)."""

    value: float
    slopes: tuple[Array, Array, Array]


Measure = Callable[[Array, Array, Array], Loss]  # takes those predictions


def measure_data_loss(
    batch: TrainingBatch,
    whole: Sequence[TrainingBatch],
    energy_weight: float,
    virial_weight: float,
    *predictions: Array,
) -> Loss:
    """Return the part of a batch in the weighted mean of the squared errors of the `whole` step."""
    n_components = 3 * sum(x.owner.shape[0] for x in whole)
    per_atom2 = batch.n_atoms.numpy() ** -2 / sum(len(x.indices) for x in whole)
    of_energy, of_forces, of_virial = batch.weight.numpy() * batch.label_weights.numpy()
    weights = (
        energy_weight * of_energy * batch.has_energy.numpy() * per_atom2,
        of_forces[batch.owner.numpy()] * batch.has_forces.numpy() / n_components,
        (virial_weight / 6 * of_virial * batch.has_virial.numpy() * per_atom2)[:, None],
    )
    labels = batch.energy, batch.forces, batch.virial
    errors = [x - label.numpy() for x, label in zip(predictions, labels, strict=True)]
    slopes = tuple(2 * weight * error for weight, error in zip(weights, errors, strict=True))
    return Loss(float(sum(map(np.vdot, slopes, errors))) / 2, slopes)


def _measure(
    measure: Measure, predictions: Sequence[torch.Tensor]
) -> tuple[float, list[torch.Tensor]]:
    with np.errstate(all="ignore"):  # the fit reports a training that has diverged
        value, slopes = measure(*(x.detach().numpy() for x in predictions))
    return value, [torch.as_tensor(x, dtype=predictions[0].dtype) for x in slopes]


def attach_loss(measure: Measure, predictions: Sequence[torch.Tensor]) -> torch.Tensor:
    """Return a loss as a tensor whose gradient autograd can compute."""
    value, slopes = _measure(measure, predictions)
    linear = torch.stack([(x * y).sum() for x, y in zip(slopes, predictions, strict=True)]).sum()
    return linear - linear.detach() + value


class Step:
    """The gradients of several batches at the present weights of a model."""

    def __init__(self, model: _Trainee, parameters: Sequence[torch.Tensor]) -> None:
        self._model = model
        self._parameters = parameters
        self._weights = parameters  # by which a batch is differentiated
        if batches.has_kernel():
            weight_1, bias_1 = model.first_layer()
            of_kernel = kernel_weights(model.net, weight_1, bias_1, model.head)
            self._weights = *of_kernel, model.shift

    def differentiate(self, batch: TrainingBatch, measure: Measure) -> tuple[float, torch.Tensor]:
        """Return the loss of a batch, and its gradient for `combine`. Threads may call this."""
        model = self._model
        if not batches.has_kernel():
            loss = attach_loss(measure, model(batch))
            return loss.item(), _join(torch.autograd.grad(loss, self._weights))
        lesson = Lesson(batch, kernel_sizes(model.net), self._weights[:-1])
        shift = model.shift.detach()
        predictions = lesson.predict()
        predictions[0].index_add_(0, batch.owner, shift[batch.centers])
        if model._charges is not None:
            predictions = model._charges(batch, predictions)
        value, slopes = _measure(measure, predictions)
        of_shift = torch.zeros_like(shift).index_add_(0, batch.centers, slopes[0][batch.owner])
        return value, _join([*lesson.differentiate(slopes), of_shift])

    def combine(
        self, gradients: Sequence[torch.Tensor], factors: Sequence[float]
    ) -> Sequence[torch.Tensor]:
        """Return the gradient of a weighted sum of losses by the parameters."""
        total = gradients[0].new_tensor(factors) @ torch.stack([*gradients])
        return torch.autograd.grad(_join(self._weights) @ total, self._parameters)


def _join(tensors: Sequence[torch.Tensor]) -> torch.Tensor:
    return torch.cat([x.flatten() for x in tensors])
