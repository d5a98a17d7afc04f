"""The loss of a training step, and its gradient by the weights.

A step has few atoms, so that autograd would take longer than the kernel. The derivatives of a loss
by the predictions are therefore written out, and autograd runs once for all batches of a step.
"""

from __future__ import annotations

import ctypes
from collections.abc import Callable, Sequence
from functools import cache
from typing import Any, NamedTuple

import numpy as np
import torch

from ...base.arrays import Array
from ..compiled import call
from . import L_MAX, DensityNet, batches
from .batches import TrainingBatch

# --------------------------------------------------------------------------------------------------
# Predictions for a batch, and their derivatives by the weights, in compiled code.
#
# Torch would differentiate forces by a second pass through its own backward pass, which takes
# several times as long. The code is ``lammps_plugin/src/density/lesson.inl``.

_Tensors = tuple[torch.Tensor, ...]
_Pointers = ctypes.c_void_p * 9


class _Lesson(ctypes.Structure):
    """The struct QuorumLesson of density.cpp."""

    _fields_ = (
        ("sizes", ctypes.c_int * 8),
        ("single_precision", ctypes.c_int),
        ("cutoff_A", ctypes.c_double),
        *((name, ctypes.c_int64) for name in ("n_atoms", "n_bytes")),
        *((name, ctypes.c_void_p) for name in ("first_edge", "species", "owner", "second")),
        *((name, ctypes.c_void_p) for name in ("vectors_A", "memory")),
        *((name, ctypes.c_void_p) for name in ("energies", "forces", "virials")),
        *((name, _Pointers) for name in ("weights", "slopes")),
    )


def _addresses(tensors: _Tensors) -> tuple[int, ...]:
    return tuple(tensor.data_ptr() for tensor in tensors)


class TrainingKernel:
    """The kernel's passes over a batch, with `kernel_sizes` and `kernel_weights` of a network."""

    def __init__(
        self, batch: TrainingBatch, sizes: tuple[int, ...], weights: Sequence[torch.Tensor]
    ) -> None:
        self._batch = batch
        self._weights = tuple(weight.contiguous() for weight in weights)
        self._vectors_A = batch.vectors.to(weights[0].dtype)
        edges = batch.starts, batch.centers, batch.owner, batch.second, self._vectors_A
        is_single = self._vectors_A.dtype == torch.float32
        n_atoms = len(batch.centers)
        self._struct = _Lesson(sizes, is_single, batch.cutoff_A, n_atoms, 0, *_addresses(edges))
        self._struct.weights = _addresses(self._weights)
        call("lesson", ctypes.byref(self._struct))
        self._memory = torch.empty(self._struct.n_bytes, dtype=torch.uint8)  # aligned to 64 bytes
        self._struct.memory = self._memory.data_ptr()

    def _call(self, labels: _Tensors) -> None:
        self._struct.energies, self._struct.forces, self._struct.virials = _addresses(labels)
        call("lesson", ctypes.byref(self._struct))

    def predict(self) -> _Tensors:
        """Return energies (B,), forces (3, N) and virials (B, 6)."""
        n_structures = len(self._batch.indices)
        shapes = n_structures, (3, self._struct.n_atoms), (n_structures, 6)
        results = tuple(map(self._vectors_A.new_zeros, shapes))
        self._call(results)
        return results

    def differentiate(self, cotangents: Sequence[torch.Tensor]) -> _Tensors:
        """Return a gradient by the weights, from that by the results of `predict`."""
        slopes = tuple(map(torch.zeros_like, self._weights))
        self._struct.slopes = _addresses(slopes)
        self._call(tuple(cotangent.contiguous() for cotangent in cotangents))
        return slopes


class _Predicted(torch.autograd.Function):
    """Energies (B,), forces (3, N) and virials (B, 6), as functions of the nine weights."""

    @staticmethod
    def forward(ctx: Any, batch: TrainingBatch, sizes: tuple[int, ...], *given: Any) -> _Tensors:
        kernel = TrainingKernel(batch, sizes, given)
        ctx.kernel = kernel
        return kernel.predict()

    @staticmethod
    def backward(ctx: Any, *given: torch.Tensor) -> tuple[torch.Tensor | None, ...]:
        return None, None, *ctx.kernel.differentiate(given)


def kernel_sizes(net: DensityNet) -> tuple[int, ...]:
    """The sizes of a network as the kernel has them, with a channel for each element."""
    n_species = len(net.embedding)
    return n_species, net.n_radial, n_species, net.n_mixed, net.n_partners, *net.weight_2.shape, 1


@cache
def _kernel_rows(n_mixed: int, n_partners: int) -> torch.Tensor:
    """Row of each feature in the kernel, for which c_q c_q′ and c_q′ c_q are one feature."""
    pairs = [(q, partner) for partner in range(n_partners) for q in range(partner, n_mixed)]
    place = {pair: k for k, pair in enumerate(pairs)}
    products = [
        n_mixed + l * len(pairs) + place[max(q, partner), min(q, partner)]
        for l in range(L_MAX + 1)  # noqa: E741
        for q in range(n_mixed)
        for partner in range(n_partners)
    ]
    return torch.tensor([*range(n_mixed), *products])


def kernel_weights(
    net: DensityNet, weight_1: torch.Tensor, bias_1: torch.Tensor, head: torch.Tensor
) -> _Tensors:
    """The nine weights as the kernel has them, of a network with this first layer and this head."""
    mixing = net.embedding @ net.mixing.view(L_MAX + 1, net.embedding.shape[1], -1)
    rows = _kernel_rows(net.n_mixed, net.n_partners)
    merged = weight_1.new_zeros(int(rows.max()) + 1, weight_1.shape[1]).index_add(0, rows, weight_1)
    return mixing, net.scale, net.shift, merged, net.gate, bias_1, net.weight_2, net.bias_2, head


def predicted(
    net: DensityNet,
    weight_1: torch.Tensor,
    bias_1: torch.Tensor,
    head: torch.Tensor,
    batch: TrainingBatch,
) -> _Tensors:
    """Energies (B,) without the shifts of the elements, forces (3, N) and virials (B, 6) of a
    batch, in eV and Å, for a network with this first layer and this head."""
    return _Predicted.apply(batch, kernel_sizes(net), *kernel_weights(net, weight_1, bias_1, head))


# --------------------------------------------------------------------------------------------------
# The loss of a training step, and its gradient by the weights.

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
        kernel = TrainingKernel(batch, kernel_sizes(model.net), self._weights[:-1])
        shift = model.shift.detach()
        predictions = kernel.predict()
        predictions[0].index_add_(0, batch.owner, shift[batch.centers])
        if model._charges is not None:
            predictions = model._charges(batch, predictions)
        value, slopes = _measure(measure, predictions)
        of_shift = torch.zeros_like(shift).index_add_(0, batch.centers, slopes[0][batch.owner])
        return value, _join([*kernel.differentiate(slopes), of_shift])

    def combine(
        self, gradients: Sequence[torch.Tensor], factors: Sequence[float]
    ) -> Sequence[torch.Tensor]:
        """Return the gradient of a weighted sum of losses by the parameters."""
        total = gradients[0].new_tensor(factors) @ torch.stack([*gradients])
        return torch.autograd.grad(_join(self._weights) @ total, self._parameters)


def _join(tensors: Sequence[torch.Tensor]) -> torch.Tensor:
    return torch.cat([x.flatten() for x in tensors])
