"""Members of a committee as linear heads: their spread against errors that are known."""

from concurrent.futures import ThreadPoolExecutor

import numpy as np
import numpy.typing as npt
import pytest
import torch

from quorum_md.averages.reliability import alpha_squared
from quorum_md.models.density import DensityNet
from quorum_md.models.density.batches import TrainingBatch, TrainingStructure
from quorum_md.models.density.heads import (
    energies_to_judge,
    energy_features,
    likeliest,
    refit,
    trained_head,
)
from quorum_md.models.density.training import Trainee

Array = npt.NDArray[np.float64]


def rms(values: Array) -> float:
    return float(np.sqrt(np.mean(values**2)))


@pytest.mark.parametrize("n_members", [6, 8, 32])
def test_spread_is_that_of_the_errors(n_members: int) -> None:
    """Errors with variances xᵀ C x: the members have this C, as far as 20 000 errors tell it, and
    calibration leaves them as they are, however few."""
    rng = np.random.default_rng(0)
    root = rng.normal(size=(5, 5)) * [1.0, 0.5, 0.3, 0.2, 0.1]
    x = rng.normal(size=(20_000, 5))
    error = np.linalg.norm(x @ root, axis=1) * rng.normal(size=len(x))
    found = likeliest(x, error, np.ones(len(x)), n_members, rng)
    np.testing.assert_allclose(found.sum(axis=1), 0.0, atol=1e-9)
    new = rng.normal(size=(1000, 5))
    ratio = (new @ found).std(axis=1, ddof=1) / np.linalg.norm(new @ root, axis=1)
    assert abs(ratio.mean() - 1) < 0.02 and ratio.std() < 0.04
    error = np.linalg.norm(new @ root, axis=1) * rng.normal(size=len(new))
    assert alpha_squared(error, new @ found, fitted=True) == pytest.approx(1.0, abs=0.15)


@pytest.mark.parametrize("n_members", [4, 8, 16, 32])
def test_calibrated_spread_is_that_of_the_errors(n_members: int) -> None:
    """Of 64 weights, of which few members span a part: their spread scatters about the errors."""
    rng = np.random.default_rng(0)
    root = rng.normal(size=(64, 64)) * np.exp(-np.arange(64) / 10)

    def data(n: int) -> tuple[Array, Array, Array]:
        x = rng.normal(size=(n, 64))
        width = np.linalg.norm(x @ root, axis=1)
        return x, width, width * rng.normal(size=n)

    x, _, error = data(1000)
    members = likeliest(x, error, np.ones(len(x)), n_members, rng)
    x, _, error = data(500)
    alpha = np.sqrt(alpha_squared(error, x @ members, fitted=True))
    x, width, _ = data(20_000)
    assert alpha * rms((x @ members).std(axis=1, ddof=1)) / rms(width) == pytest.approx(1, abs=0.15)


def test_spread_is_right_in_every_group() -> None:
    """Three groups, large to small, that a linear form misses by 300, 30 and 100 meV: on new data
    the members are right in all of them. Heads on random subsets are not, whatever α is."""
    width = {"alloy": 0.3, "strained": 0.03, "melt": 0.1}
    sizes = {"alloy": 6000, "strained": 1000, "melt": 1800}
    n_weights, names = 20, list(sizes)

    def data(sizes: dict[str, int], seed: int) -> tuple[Array, Array, npt.NDArray[np.int64]]:
        rng = np.random.default_rng(seed)
        group = np.repeat(np.arange(3), list(sizes.values()))
        x = rng.normal(size=(len(group), n_weights))
        # each group in its part of the space for the most part
        x[group[:, None] != np.arange(n_weights) * 3 // n_weights] *= 0.05
        return x, np.array([width[g] for g in names])[group] * rng.normal(size=len(x)), group

    x, error, group = data(sizes, 1)
    new_x, new_error, new_group = data(dict.fromkeys(names, 2000), 2)

    def scores(deviation: Array) -> Array:
        z = new_error / (new_x @ deviation).std(axis=1, ddof=1)
        return np.array([rms(z[new_group == g]) for g in range(3)])

    rng = np.random.default_rng(3)
    judged = zip(*energies_to_judge(x, error, group, 1, rng), strict=True)
    good = scores(likeliest(*(np.concatenate(parts) for parts in judged), 32, rng))
    assert np.all((good > 0.85) & (good < 1.2)), good
    some = []
    for _ in range(32):
        chosen = rng.permutation(len(x))[: len(x) // 5]
        some.append(np.linalg.lstsq(x[chosen], error[chosen], rcond=None)[0])
    subset = scores((np.array(some) - np.mean(some, axis=0)).T)
    assert subset.max() / subset.min() > 1.8


def test_energies_that_the_spread_has_to_fit() -> None:
    """Structures, some of one group together, and differences at the same composition, as sums of
    the same structures; each kind weighs as much in every large group."""
    rng = np.random.default_rng(0)
    group = np.repeat([0, 1], [100, 60])
    x = rng.normal(size=(160, 4))
    x[:, 2:] = rng.integers(1, 3, size=(160, 2))  # numbers of atoms of two elements
    kinds = list(energies_to_judge(x, np.arange(160.0), group, 2, rng))
    assert [len(error) for _, error, _ in kinds] == [160, 80, 40, 19, 156]
    assert [weight.sum() for _, _, weight in kinds] == pytest.approx([0.25] * 4 + [1.0])
    for rows, error, _ in kinds[:4]:
        n = round(160 / len(error))
        assert error.sum() <= 160 * 159 / 2 and rows[:, 2:].min() >= n
    rows, error, _ = kinds[4]
    assert np.all(rows[:, 2:] == 0) and np.all(error != 0)
    weight = kinds[0][2]
    assert weight[group == 0].sum() == pytest.approx(weight[group == 1].sum())


def test_structures_of_one_element_weigh_more_the_more_elements_there_are() -> None:
    """A group of pure elements is small in an alloy of many, but each element errs in its own way:
    their spread was 1.5 times their errors."""
    rng = np.random.default_rng(0)
    for n_species, times in ((2, 1.0), (12, 6.0)):
        x = np.full((200, 1 + n_species), 1.0)
        x[:100, 2:] = 0.0
        group = np.repeat([0, 1], 100)
        *sums, _ = energies_to_judge(x, np.ones(200), group, n_species, rng)
        for rows, _, weight in sums:
            pure = rows[:, 2] == 0
            assert weight[pure].mean() / weight[~pure].mean() == pytest.approx(times)


def test_members_lie_around_the_trained_head() -> None:
    """Whatever the order of the batches, and for a handful of structures as well."""
    rng = np.random.default_rng(1)
    one = np.array([0, 1]), np.array([1, 0])
    structures = []
    for _ in range(30):
        species, r = rng.integers(2, size=2), np.array([rng.uniform(2.0, 3.0), 0.0, 0.0])
        forces = np.zeros((2, 3))
        structures.append(
            TrainingStructure(species, rng.normal(), forces, np.zeros(6), *one, np.array([r, -r]))
        )
    model = Trainee(DensityNet(2, 6, 2, 10, 4, (16, 16)))
    batches = [
        TrainingBatch(structures, k, np.ones(30), 4.5) for k in ([4, 0, 5, 1], list(range(6, 30)))
    ]
    model.initialise(batches, torch.Generator().manual_seed(0))
    batch = batches[0]
    energy = model(batch, training=False)[0].detach().numpy()
    np.testing.assert_allclose(energy_features(model, batch) @ trained_head(model), energy, 1e-4)
    groups = ["a"] * 20 + ["b"] * 10
    with ThreadPoolExecutor(1) as team:
        some, same = (
            refit(model, data, groups, 8, np.random.default_rng(0), team)
            for data in (batches, batches[::-1])
        )
    assert some.shape == (8, 16 + 2)
    np.testing.assert_allclose(some.mean(axis=0), trained_head(model), atol=1e-9)
    np.testing.assert_allclose(some, same, atol=1e-6)
