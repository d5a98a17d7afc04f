"""The written-out gradients of a training step, and the prior of the training."""

import copy
from functools import partial

import numpy as np
import pytest
import torch
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator

from fit_tools import CUTOFF_A, alloys, fitted_trainee
from quorum_md.models.density import batches, radial_basis
from quorum_md.models.density.batches import TrainingBatch, structure
from quorum_md.models.density.fence import soften
from quorum_md.models.density.gradient import Step, measure_data_loss
from quorum_md.models.density.prior import (
    Prior,
    compute_radial_root,
    measure_contrast,
    whiten_mixing,
)


@pytest.fixture(scope="module")
def make_batch():
    frames = alloys()[:4]
    types = sorted({int(z) for atoms in frames for z in atoms.numbers})
    data = [structure(atoms, types, np.zeros(2), CUTOFF_A) for atoms in frames]
    return partial(TrainingBatch, data, range(4), np.arange(1.0, 5), CUTOFF_A)


@pytest.mark.parametrize("has_kernel", [True, False])
def test_a_step_has_the_gradient_of_autograd(make_batch, monkeypatch, has_kernel):
    batch = make_batch(torch.float64)
    model = fitted_trainee(batch)
    parameters = [*model.parameters()]
    monkeypatch.setattr(batches, "has_kernel", lambda: False)
    energy, forces, virial = model(batch)
    squares = 7 * (energy - batch.energy) ** 2 + 3 * (virial - batch.virial).square().mean(1)
    exact = (batch.weight * squares / batch.n_atoms**2).mean()
    exact += (batch.weight[batch.owner] * (forces - batch.forces) ** 2).mean()
    monkeypatch.setattr(batches, "has_kernel", lambda: has_kernel)
    step = Step(model, parameters)
    value, gradient = step.differentiate(batch, partial(measure_data_loss, batch, [batch], 7, 3))
    assert value == pytest.approx(exact.item())
    found = step.combine([gradient, gradient], [1.0, 0.5])
    torch.testing.assert_close(found, torch.autograd.grad(1.5 * exact, parameters))


def test_the_loss_of_the_fence_has_its_derivative():
    errors, direction = np.random.default_rng(0).normal(size=(2, 3, 5))
    doubts = np.linspace(0.5, 2, 5)
    low, high = (soften(errors + x * direction, doubts)[0] for x in (-1e-6, 1e-6))
    assert np.vdot(soften(errors, doubts)[1], direction) == pytest.approx((high - low) / 2e-6)


def test_radial_functions_of_the_prior_are_smooth_and_fade(make_batch):
    r_A = CUTOFF_A * torch.tensor([0.6, 0.62, 0.8])
    values = radial_basis(r_A[None], CUTOFF_A, 12)[0].T @ compute_radial_root(12, [make_batch()])
    sizes = values.norm(dim=1)
    expected = (0.6 / 0.8) ** 2 * ((1 - 0.8**6) / (1 - 0.6**6)) ** 2
    assert float(sizes[2] / sizes[0]) == pytest.approx(expected, rel=0.1)
    assert values[0] @ values[1] > 0.97 * sizes[0] * sizes[1]


def test_the_prior_of_molecules_has_unlike_elements_and_reaches_their_neighbours(make_batch):
    water = Atoms("OH2", [(0, 0, 0), (0.96, 0, 0), (-0.24, 0.93, 0)], cell=[3] * 3, pbc=True)
    water.calc = SinglePointCalculator(water, energy=0.0, forces=np.zeros((3, 3)))
    sample = [TrainingBatch([structure(water, [1, 8], np.zeros(2), 6.0)], [0], np.ones(1), 6.0)]
    assert measure_contrast(sample) == 1 and measure_contrast([make_batch()]) < 0.5
    basis = radial_basis(torch.tensor([[1.5, 2.8]]), 6.0, 16)[0]
    near, far = (basis.T @ compute_radial_root(16, sample)).norm(dim=1)
    assert float(far / near) == pytest.approx(1, abs=0.1)


def test_a_fitted_network_keeps_its_mixing_and_is_the_centre_of_its_prior(make_batch):
    model = fitted_trainee(make_batch()).float()
    before = copy.deepcopy(model.folded().mixing)
    whiten_mixing(model.net, [make_batch()], is_fitted=True)
    torch.testing.assert_close(model.net.mixing, before, atol=1e-4, rtol=1e-4)
    weights = dict(model.named_parameters())
    prior = Prior(model.net, weights, is_fitted=True)
    model.head.data += 1
    slopes = {name: torch.zeros_like(x) for name, x in weights.items()}
    prior.add_gradient(slopes, 0.1, 100)
    assert (slopes.pop("head") > 0).all() and not any(x.any() for x in slopes.values())
