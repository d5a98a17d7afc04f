"""The gradient of the built-in potential's energy by all of its weights, for TorchScript.

It is written out because engines call a model without autograd. The weights are in the order of
the kernel: the mixing by element ε V (4, S·n, Q), scale, shift, the rows of the first layer for
distinct features, gate, its bias, the second layer, its bias, the head, and the shifts of elements.
"""

import torch
from torch import Tensor


def _silu(z: Tensor) -> tuple[Tensor, Tensor]:
    """The activation and its derivative."""
    sigmoid = torch.sigmoid(z)
    return z * sigmoid, sigmoid * (1.0 + z * (1.0 - sigmoid))


def weight_gradient(
    weights: list[Tensor], density: Tensor, features: Tensor, species: Tensor, distinct: Tensor
) -> Tensor:
    """(P,) gradient of the energy of N atoms.

    Args:
        weights: the first nine tensors, with all rows of the first layer
        density, features: (16, N, S·n) resolved by element, and (N, F)
        species: (N,) element of each atom
        distinct: the result of `distinct_features`
    """
    mixing, scale, shift, weight_1, gate, bias_1, weight_2, bias_2, head = weights
    kinds = torch.nn.functional.one_hot(species, scale.shape[0]).to(head.dtype).T
    sum_1 = features @ weight_1
    hidden_1, slope_1 = _silu(bias_1[species] + gate[species] * sum_1)
    hidden_2, slope_2 = _silu(hidden_1 @ weight_2 + bias_2)
    of_sum_2 = slope_2 * head
    of_bias_1 = slope_1 * (of_sum_2 @ weight_2.T)
    of_sum_1 = of_bias_1 * gate[species]
    of_features, n_mixed = of_sum_1 @ weight_1.T, shift.shape[1]
    of_products = of_features[:, n_mixed:].unflatten(1, [4, n_mixed, -1])
    n_partners, of_shift = of_products.shape[3], of_features[:, :n_mixed]
    of_mixing: list[Tensor] = []
    of_scale: list[Tensor] = []
    for degree, part in enumerate(torch.split(density.transpose(0, 1), [1, 3, 5, 7], dim=1)):
        unscaled, factor = part @ mixing[degree], scale[:, degree][species].unsqueeze(1)
        mixed, slopes = unscaled * factor, of_products[:, degree]
        if degree == 0:
            mixed = mixed + shift[species].unsqueeze(1)
        of_mixed = mixed[:, :, :n_partners] @ slopes.transpose(1, 2)
        of_mixed = of_mixed + torch.nn.functional.pad(mixed @ slopes, [0, n_mixed - n_partners])
        if degree == 0:
            of_shift = of_shift + of_mixed[:, 0]
            of_mixed = of_shift.unsqueeze(1)
        of_scale.append(kinds @ (of_mixed * unscaled).sum(dim=1))
        of_mixing.append(part.flatten(0, 1).T @ (of_mixed * factor).flatten(0, 1))
    parts = [
        torch.stack(of_mixing),
        torch.stack(of_scale, dim=1),
        kinds @ of_shift,
        features[:, distinct].T @ of_sum_1,
        kinds @ (of_bias_1 * sum_1),
        kinds @ of_bias_1,
        hidden_1.T @ of_sum_2,
        of_sum_2.sum(dim=0),
        hidden_2.sum(dim=0),
        kinds.sum(dim=1),
    ]
    return torch.cat([x.flatten() for x in parts])
