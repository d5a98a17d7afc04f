"""A member from all weights as one network, which any engine runs like a fitted potential.

The member V + δ·∂V/∂θ is a finite difference of two networks,

    a V(θ + ε₁δ) + (1 − a) V(θ + ε₂δ),   ε₂ = −ε₁/(1 − ε₁),   a = (1 − ε₂)/(ε₁ − ε₂),

which has no error of second order in δ. Both stand side by side in one of twice the width.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import numpy as np
import torch
from scipy.linalg import block_diag

from ...base.arrays import Array
from ..weight_layout import remainder_head, with_changed_weights
from . import L_MAX, DensityNet

_STEP = 0.03  # ε₁. The third order grows with its square, and rounding errors with its reciprocal.


def whole_member(
    parameters: Mapping[str, Any], member: int, scale: float = 1.0, widening: float = 1.0
) -> tuple[DensityNet, torch.Tensor, torch.Tensor]:
    """Network, head (H,) and shifts in eV (S,) of a member, from the parameters of its kernel.

    Its deviation from the mean is multiplied by `scale`. If it is then `widening` times as large as
    the fit made it, the step is as much smaller, which keeps both errors the same part of it.
    """
    changes = np.array(parameters["remainder_weights"][member], dtype=float)
    head = [parameters[name][:, member] for name in ("deviation_weight", "deviation_shift")]
    changes[-sum(map(len, head)) :] += np.concatenate(head)
    forward = _STEP / widening
    steps = forward, -forward / (1 - forward)
    share = (1 - steps[1]) / (steps[0] - steps[1])
    first, second = (with_changed_weights(parameters, step * scale * changes) for step in steps)
    weight = np.concatenate([share * first["mean_weight"], (1 - share) * second["mean_weight"]])
    # a tuning belongs to the mean, whose hidden units lie between those of the two networks
    between = np.array([-steps[1], steps[0]]) / (steps[0] - steps[1])
    weight += np.outer(between, parameters["mean_weight"] - remainder_head(parameters)).ravel()
    shift_eV = share * first["mean_shift"] + (1 - share) * second["mean_shift"]
    return _side_by_side(first, second), torch.as_tensor(weight), torch.as_tensor(shift_eV)


def _side_by_side(*nets: Mapping[str, Any]) -> DensityNet:
    """A network whose last hidden layer has those of two. Their channels take turns in it."""
    n_species, n_mixed = nets[0]["net.shift"].shape
    n_partners = int(nets[0]["n_partners"])
    weights: dict[str, Array] = {"embedding": np.eye(n_species)}
    for name in ("mixing", "scale", "shift"):
        both = np.stack([net[f"net.{name}"] for net in nets], axis=-1)
        weights[name] = both.reshape(*both.shape[:-2], -1)
    for name in ("gate", "bias_1", "bias_2"):
        weights[name] = np.concatenate([net[f"net.{name}"] for net in nets], axis=-1)
    weights["weight_2"] = block_diag(*(net["net.weight_2"] for net in nets))
    n_hidden = nets[0]["net.weight_1"].shape[1]
    of_channels = np.zeros((n_mixed, 2, 2, n_hidden))
    of_products = np.zeros((L_MAX + 1, n_mixed, 2, n_partners, 2, 2, n_hidden))
    for k, net in enumerate(nets):
        of_channels[:, k, k], rows = np.split(net["net.weight_1"], [n_mixed])
        of_products[:, :, k, :, k, k] = rows.reshape(L_MAX + 1, n_mixed, n_partners, n_hidden)
    weights["weight_1"] = np.vstack(
        [x.reshape(-1, 2 * n_hidden) for x in (of_channels, of_products)]
    )
    n_radial = weights["mixing"].shape[1] // n_species
    sizes = n_species, n_radial, n_species, 2 * n_mixed, 2 * n_partners
    result = DensityNet(*sizes, weights["weight_2"].shape).double().requires_grad_(False)
    result.load_state_dict({name: torch.as_tensor(x) for name, x in weights.items()})
    return result
