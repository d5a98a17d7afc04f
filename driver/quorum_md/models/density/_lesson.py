"""Predictions for a batch, and their derivatives by the weights, in compiled code.

Torch would differentiate forces by a second pass through its own backward pass, which takes several
times as long. The code is ``lammps_plugin/src/density/lesson.inl``.
"""

from __future__ import annotations

import ctypes
from functools import cache
from typing import Any

import torch

from ..compiled import call
from . import L_MAX, DensityNet
from .batches import TrainingBatch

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


class _Predicted(torch.autograd.Function):
    """Energies (B,), forces (3, N) and virials (B, 6), as functions of the nine weights."""

    @staticmethod
    def forward(ctx: Any, batch: TrainingBatch, sizes: tuple[int, ...], *given: Any) -> _Tensors:
        weights = tuple(weight.contiguous() for weight in given)
        n_atoms, n_structures = len(batch.centers), len(batch.n_atoms)
        vectors_A = batch._vectors.to(weights[0].dtype)
        edges = _addresses((batch._starts, batch.centers, batch.owner, batch._second, vectors_A))
        is_single = vectors_A.dtype == torch.float32
        lesson = _Lesson(sizes, is_single, batch._cutoff_A, n_atoms, 0, *edges)
        lesson.weights = _addresses(weights)
        call("lesson", ctypes.byref(lesson))
        memory = torch.empty(lesson.n_bytes, dtype=torch.uint8)  # torch aligns it to 64 bytes
        results = tuple(map(vectors_A.new_zeros, (n_structures, (3, n_atoms), (n_structures, 6))))
        lesson.memory = memory.data_ptr()
        lesson.energies, lesson.forces, lesson.virials = _addresses(results)
        call("lesson", ctypes.byref(lesson))
        ctx.save_for_backward(*weights)
        ctx.lesson, ctx.alive = lesson, (batch, vectors_A, memory)
        return results

    @staticmethod
    def backward(ctx: Any, *given: torch.Tensor) -> tuple[torch.Tensor | None, ...]:
        cotangents = tuple(cotangent.contiguous() for cotangent in given)
        lesson, slopes = ctx.lesson, tuple(map(torch.zeros_like, ctx.saved_tensors))
        lesson.energies, lesson.forces, lesson.virials = _addresses(cotangents)
        lesson.slopes = _addresses(slopes)
        call("lesson", ctypes.byref(lesson))
        return None, None, *slopes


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
    n_species = len(net.embedding)
    sizes = n_species, net.n_radial, n_species, net.n_mixed, net.n_partners, *net.weight_2.shape, 1
    return _Predicted.apply(batch, sizes, *kernel_weights(net, weight_1, bias_1, head))
