"""The prior of a fit: radial functions are smooth and fade with distance, and weights are small.

Each mixed radial function is a Gaussian process in ln r, with a Matérn 5/2 covariance and an
amplitude that falls as 1/r². The training finds the most probable weights. The prior weighs as much
as the recent loss over the number of force components, so it fades as data grow or are fitted well.
In a fine-tuning, it applies to the change of the weights.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import torch
from torch.nn.utils import parametrize

from . import L_MAX, DensityNet, radial_basis
from .batches import TrainingBatch

WHITE = "net.parametrizations.mixing.original"  # the weights of the mixing during a training
# variances of densities below this part of their sum do not count in a projection onto the prior
PCA_FLOOR = 3e-3
_CORRELATION_LENGTH = 0.25  # in ln r
_LEAST_CONTRAST = 0.25  # between the radial functions of elements, over what these have in common
_WHITE_PRECISION = 10.0
_STRENGTH = 4.0
_LARGEST_LOSS = 0.2  # a greater one, as in the first steps, adds no strength


class _SmoothMixing(torch.nn.Module):
    """The mixing as an affine function of weights whose prior is white noise."""

    root: torch.Tensor
    offset: torch.Tensor

    def __init__(self, root: torch.Tensor, offset: torch.Tensor) -> None:
        super().__init__()
        self.register_buffer("root", root)
        self.register_buffer("offset", offset)

    def forward(self, white: torch.Tensor) -> torch.Tensor:
        return torch.baddbmm(self.offset, self.root, white)


def _find_approaches_A(sample: Sequence[TrainingBatch]) -> torch.Tensor:
    """Return, for each pair of neighbours, the least distance between atoms of their elements."""
    n_species = 1 + max(int(x.centers.max()) for x in sample)
    pairs = torch.cat([x.centers[x.first] * n_species + x.neighbor for x in sample]).long()
    if not len(pairs):
        return torch.ones(1)
    lengths_A = torch.cat([x.vectors.norm(dim=1) for x in sample])
    closest_A = lengths_A.new_full([n_species**2], torch.inf)
    return closest_A.scatter_reduce(0, pairs, lengths_A, "amin")[pairs]


def compute_radial_root(n_radial: int, sample: Sequence[TrainingBatch]) -> torch.Tensor:
    """Return a root (n, n) of the prior covariance of the coefficients of a radial function."""
    cutoff_A = sample[0].cutoff_A
    lengths_A = torch.cat([batch.vectors.norm(dim=1) for batch in sample]).sort()[0]
    bonds_A = lengths_A[: 2 * sum(len(batch.owner) for batch in sample) + 1]  # two for each atom
    bond_A = float(bonds_A[-1]) if len(bonds_A) else cutoff_A / 2
    r_A = torch.linspace(0.6 * bond_A, cutoff_A, 200, dtype=torch.float64)
    # it fades only where all but rare pairs of elements meet, as the oxygen atoms of water
    plateau = max(0.9, float(_find_approaches_A(sample).quantile(0.95)) / bond_A)
    amplitude = (r_A / bond_A).clamp(min=plateau) ** -2 * (1 - (r_A / cutoff_A) ** 6) ** 2
    x = 5**0.5 * (r_A.log()[:, None] - r_A.log()).abs() / _CORRELATION_LENGTH
    covariance = amplitude[:, None] * amplitude * (1 + x + x * x / 3) * (-x).exp()
    basis = radial_basis(r_A[None], cutoff_A, n_radial)[0]
    gram = basis @ basis.T
    ridge = 1e-6 * gram.diagonal().mean() * torch.eye(n_radial)
    projection = torch.linalg.solve(gram + ridge, basis)
    values, vectors = torch.linalg.eigh(projection @ covariance @ projection.T)
    return (vectors * values.clamp(min=0).sqrt()).float().contiguous()


def measure_contrast(sample: Sequence[TrainingBatch]) -> float:
    """Return the rms difference in closest approach between pairs of elements, from 0 to 1.

    It is in correlation lengths, since radial functions that are shifted by one have little in
    common. Alloys have about 0, and molecules 1.
    """
    spread = float(_find_approaches_A(sample).log().std(correction=0))
    return min(1.0, 2**0.5 * spread / _CORRELATION_LENGTH)


def _compute_element_root(embedding: torch.Tensor, sample: Sequence[TrainingBatch]) -> torch.Tensor:
    """Return a root (A, A) of the prior covariance of the channels of the elements."""
    n_channels = embedding.shape[1]
    common = torch.linalg.pinv(embedding).sum(dim=1)  # gives every element the weight 1
    common = common / common.norm()
    contrast = max(1 / n_channels, _LEAST_CONTRAST, measure_contrast(sample))
    return contrast * torch.eye(n_channels) + (1 - contrast) * torch.outer(common, common)


@torch.no_grad()
def whiten_mixing(net: DensityNet, sample: Sequence[TrainingBatch], is_fitted: bool) -> None:
    """Express the mixing of a network in the coordinates of its prior.

    A fitted mixing keeps its value. Any other is taken for the white weights, which then give
    channels of about unit variance in the structures of `sample`.
    """
    root = torch.kron(
        _compute_element_root(net.embedding, sample), compute_radial_root(net.n_radial, sample)
    )
    density = torch.cat([batch.density(net) for batch in sample], dim=1)
    by_degree = [x.flatten(0, 1) for x in density.split([*range(1, 2 * L_MAX + 2, 2)])]
    sizes = torch.stack([(x @ root).var(0).sum().sqrt() for x in by_degree])
    root = root / sizes.clamp(min=0.01 * sizes.max() + 1e-6)[:, None, None]
    offset = torch.zeros_like(net.mixing)
    if is_fitted:
        overlap = root.mT @ torch.stack([torch.atleast_2d(x.T.cov()) for x in by_degree])
        ridge = PCA_FLOOR * torch.eye(root.shape[-1])
        white = torch.linalg.solve(overlap @ root + ridge, overlap @ net.mixing)
        offset = net.mixing - root @ white
        net.mixing.copy_(white)
    parametrize.register_parametrization(net, "mixing", _SmoothMixing(root, offset))


class Prior:
    """Independent Gaussians for the weights of a `Trainee`, about zero or their present values."""

    def __init__(
        self, net: DensityNet, weights: Mapping[str, torch.Tensor], is_fitted: bool
    ) -> None:
        n_repeated = (L_MAX + 1) * net.n_partners * (net.n_partners - 1) // 2
        precisions = {
            WHITE: _WHITE_PRECISION,
            "net.weight_1": net.n_features - n_repeated,
            "net.weight_2": len(net.weight_2) / 2,
            "head": len(net.bias_2),
            "shift": 0.0,
        }
        self._terms = {
            name: (precisions.get(name, 1.0), x.detach(), x.detach() * is_fitted)
            for name, x in weights.items()
        }
        self._has_channel_per_element = len(net.embedding) <= net.embedding.shape[1]

    def add_gradient(self, slopes: dict[str, torch.Tensor], loss: float, n_labels: int) -> None:
        """Add the gradient of the prior to `slopes`, which has that of the loss by name."""
        strength = _STRENGTH * min(loss, _LARGEST_LOSS) / n_labels
        for name, (precision, weights, centre) in self._terms.items():
            slopes[name] = slopes[name].add(weights - centre, alpha=strength * precision)
        if self._has_channel_per_element:  # a change of it would only undo the prior
            del slopes["net.embedding"]
