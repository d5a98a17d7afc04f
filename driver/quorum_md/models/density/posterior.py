"""Members that differ in all weights: samples from a Laplace approximation of the network.

Member k is V + δ_k·∂V/∂θ, with the trained weights θ. The prior of each tensor is a Gaussian as
wide as `PRIOR` times its rms. The data are the rows of a matrix J, gradients by θ of energies and
of random combinations of forces and virials, each over its rms error. In units of the prior,

    δ_k = z_k − Jᵀ (J Jᵀ + 1)⁻¹ (J z_k + ε_k)

with standard normal z and ε is a sample of the posterior. Members so agree where the data fix the
potential, and differ where they do not. An error that a whole group of structures shares does not
average out, so ε also has the model's own errors, times one normal number for each group.

Source: Immer, Korzepa and Bauer, "Improving predictions of Bayesian neural nets via local
linearization", arXiv:2008.08400.
"""

from __future__ import annotations

import copy
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import torch
from scipy.linalg import solve
from torch.nn.utils import parameters_to_vector, vector_to_parameters

from ...averages.members import marked
from ...base.arrays import Array, Integers
from ...errors import progress
from .batches import TrainingBatch, TrainingStructure
from .gradient import kernel_weights
from .training import Trainee

PRIOR = 0.5
_ATOMS_PER_ROW, _MOST_FORCE_ROWS = 12, 12  # rows of forces for one structure
# These bound time and memory. Beyond them a row combines several structures, with random signs.
_MOST_ROWS, _MOST_NUMBERS, _MOST_IN_A_ROW = 3000, 250_000_000, 8
_LEAST_ERROR = 1e-4  # in eV per atom, and in eV/Å
_COLUMNS = 4096  # of J that are in double precision at a time
# structures on which the heads are projected: their number, displacements in Å, and strain
_PROBES, _RATTLE_A, _STRAIN = 150, 0.03, 0.01
_RIDGE = 1e-6  # of that projection, relative to the mean square of its features

_Pick = tuple[TrainingBatch, int]  # a structure, by its place in a batch


@dataclass(frozen=True)
class Members:
    """K members of a trained network, before their calibration."""

    model: Trainee
    changes: torch.Tensor  # (K, P) of `model.parameters()`, which begin with head and shifts
    heads: Array  # (K, H + S) changes of head and shifts alone that come nearest to them

    def deviations_eV(self, batch: TrainingBatch) -> Array:
        """(B, K) energies of the members less their mean."""
        singles = (_batch([batch.structure(k)], batch) for k in range(len(batch.indices)))
        rows = [_gradient(self.model, self.model(single)[0].sum()) for single in singles]
        return (torch.stack(rows) @ self.changes.T).double().numpy()

    def remainder_weights(self) -> torch.Tensor:
        """(K, P′) changes less those of the heads, in the order of `remainder_gradient`."""
        model = copy.deepcopy(self.model).double().requires_grad_(False)
        trained, changes = parameters_to_vector(model.parameters()), self.changes.double()
        changes[:, : self.heads.shape[1]] -= torch.as_tensor(self.heads)

        def at(weights: torch.Tensor) -> torch.Tensor:
            vector_to_parameters(weights, model.parameters())
            weight_1, bias_1 = model.first_layer()
            tensors = kernel_weights(model.net, weight_1, bias_1, model.head)
            return torch.cat([x.flatten() for x in (*tensors, model.shift)])

        # these are quadratic in the trained weights, so that a central difference is exact
        return torch.stack([(at(trained + x) - at(trained - x)) / 2 for x in changes]).float()


def draw_members(
    model: Trainee,
    data: Sequence[TrainingBatch],
    groups: Sequence[str],
    n_members: int,
    rng: np.random.Generator,
    shown: bool = False,
) -> Members:
    """Draw members whose mean is the model. `groups` is in the numbering of the batches."""
    order = np.argsort([k for batch in data for k in batch.indices])
    picks = [(batch, k) for batch in data for k in range(len(batch.indices))]
    picks = [picks[k] for k in order]
    group = np.unique([groups[batch.indices[k]] for batch, k in picks], return_inverse=True)[1]
    squares = np.concatenate([_squared_errors(model, batch) for batch in data])[order]
    prior = PRIOR * torch.cat([_rms(x.detach()).expand(x.numel()) for x in model.parameters()])
    samples = rng.standard_normal((n_members, len(prior)))
    rows, errors, kinds = _data_rows(model, picks, group, _precisions(squares, group), rng, shown)
    noise = rng.standard_normal((len(rows), n_members))
    noise += errors[:, None] * rng.standard_normal((kinds.max() + 1, n_members))[kinds]
    samples = posterior(rows.mul_(prior).numpy(), samples, noise) * prior.numpy()
    changes = torch.as_tensor(marked(samples), dtype=torch.float32)
    shares = 1 / np.bincount(group)[group] ** 0.5
    probes = [picks[k] for k in rng.choice(len(picks), _PROBES, p=shares / shares.sum())]
    return Members(model, changes, _projected(model, changes, probes, rng))


def posterior(rows: Array, samples: Array, noise: Array) -> Array:
    """The samples δ (K, P), from J (M, P), z (K, P) and ε (M, K)."""
    gram, misses = np.eye(len(rows)), noise.copy()
    parts = [slice(k, k + _COLUMNS) for k in range(0, rows.shape[1], _COLUMNS)]
    for columns in parts:
        part = rows[:, columns].astype(float)
        gram += part @ part.T
        misses += part @ samples[:, columns].T
    factors = solve(gram, misses, assume_a="pos", overwrite_a=True).T
    return np.asarray(samples - np.hstack([factors @ rows[:, columns] for columns in parts]))


def _rms(values: torch.Tensor) -> torch.Tensor:
    return values.square().mean().sqrt()


def _squared_errors(model: Trainee, batch: TrainingBatch) -> Array:
    """(B, 3) of energy per atom, force components and virial per atom; NaN without a label."""
    energy, forces, virial = (x.detach() for x in model(batch, training=False))
    n_atoms, n_forces = batch.n_atoms, batch.sum(batch.has_forces)
    squares = [
        ((energy - batch.energy) / n_atoms) ** 2,
        batch.sum(batch.has_forces * (forces - batch.forces).square().mean(dim=0)) / n_forces,
        (virial - batch.virial).square().mean(dim=1) / n_atoms**2,
    ]
    is_known = torch.stack([batch.has_energy, n_forces, batch.has_virial]) * batch.label_weights > 0
    return torch.stack(squares).where(is_known, torch.nan).T.double().numpy()


def _precisions(squares: Array, group: Integers) -> Array:
    """(n, 3) reciprocal of the rms error that a label has in its group; 0 without a label."""
    result = np.zeros_like(squares)
    for own, column in zip(result.T, squares.T, strict=True):
        kinds = group[is_known := np.isfinite(column)]
        means = np.bincount(kinds, column[is_known])[kinds] / np.bincount(kinds)[kinds]
        own[is_known] = 1 / (np.sqrt(means) + _LEAST_ERROR)
    return result


def bundles(
    group: Integers, n_rows: Integers, most_rows: int, rng: np.random.Generator
) -> list[Integers]:
    """Sets of structures that share the rows of their first one. Large groups are bundled first."""
    order = rng.permutation(len(group))
    members = [order[group[order] == kind] for kind in rng.permutation(group.max() + 1)]
    ranks = np.concatenate([np.arange(len(own)) for own in members])
    firsts = np.concatenate(members)[np.argsort(ranks, kind="stable")]
    counts = np.bincount(group[firsts[np.cumsum(n_rows[firsts]) <= most_rows]], None, len(members))
    return [
        own[k :: counts[group[own[0]]]][:_MOST_IN_A_ROW]
        for own in members
        for k in range(counts[group[own[0]]])
    ]


def _data_rows(
    model: Trainee,
    picks: Sequence[_Pick],
    group: Integers,
    precisions: Array,
    rng: np.random.Generator,
    shown: bool,
) -> tuple[torch.Tensor, Array, Integers]:
    """J (M, P) before the prior scales it, and the error and the group of each row."""
    n_weights = sum(x.numel() for x in model.parameters())
    n_atoms = np.array([int(batch.n_atoms[k]) for batch, k in picks])
    counts = (precisions > 0).astype(np.int64)
    counts[:, 1] *= np.clip(n_atoms // _ATOMS_PER_ROW, n_atoms > 2, _MOST_FORCE_ROWS)
    sets = bundles(group, counts.sum(axis=1), min(_MOST_ROWS, _MOST_NUMBERS // n_weights), rng)
    firsts = [own[0] for own in sets]
    kinds = np.repeat(group[firsts], counts[firsts].sum(axis=1))
    rows, errors = torch.empty(len(kinds), n_weights), list[float]()
    with progress(len(rows), "members", "rows", hidden=not shown) as bar:
        for own in sets:
            batch = _batch([picks[k][0].structure(picks[k][1]) for k in own], picks[0][0])
            for error in _random_errors(model, batch, precisions[own], counts[own[0]], rng):
                rows[len(errors)] = _gradient(model, error)
                errors.append(error.item())
                bar.update()
    return rows, np.array(errors), kinds


def _random_errors(
    model: Trainee,
    batch: TrainingBatch,
    precisions: Array,
    counts: Integers,
    rng: np.random.Generator,
) -> Iterator[torch.Tensor]:
    """Random combinations of the errors of energies, forces and virials; `counts` of each."""
    energy, forces, virial = model(batch)
    of_energy, of_forces, of_virial = torch.as_tensor(precisions.T, dtype=energy.dtype)
    labels = (
        (energy - batch.energy) * of_energy / batch.n_atoms,
        (forces - batch.forces) * of_forces[batch.owner],
        (virial - batch.virial).T * of_virial / batch.n_atoms,
    )
    for values, count in zip(labels, counts, strict=True):
        for signs in torch.as_tensor(2 * rng.integers(2, size=(count, *values.shape)) - 1):
            yield (signs * values).sum() / values.numel() ** 0.5


def _gradient(model: Trainee, value: torch.Tensor) -> torch.Tensor:
    weights = [*model.parameters()]
    parts = torch.autograd.grad(value, weights, retain_graph=True, materialize_grads=True)
    return torch.cat([part.flatten() for part in parts])


def _batch(structures: Sequence[TrainingStructure], like: TrainingBatch) -> TrainingBatch:
    n = len(structures)
    return TrainingBatch(structures, range(n), np.ones(n), like.cutoff_A)


def _projected(
    model: Trainee, changes: torch.Tensor, probes: Sequence[_Pick], rng: np.random.Generator
) -> Array:
    """`Members.heads`, by least squares over energies, forces and virials near the data."""
    n_last, features, targets = len(model.head) + len(model.shift), [], []
    for batch, place in probes:
        own = batch.structure(place)
        moves_A = rng.normal(0, _RATTLE_A, (len(own.species), 3))
        vectors_A = own.vectors_A + moves_A[own.second] - moves_A[own.first]
        own = replace(own, vectors_A=vectors_A @ rng.normal(np.eye(3), _STRAIN))
        once = np.ones((1, 3)), np.ones(3, dtype=np.int64)
        values = _random_errors(model, _batch([own], batch), *once, rng)
        rows = torch.stack([_gradient(model, value) for value in values])
        features.append(rows[:, :n_last].double().numpy())
        targets.append((rows @ changes.T).double().numpy())
    spreads = np.std(targets, axis=2, keepdims=True)
    spreads += np.median(spreads, axis=0) + _LEAST_ERROR
    x, y = (np.concatenate(np.array(part) / spreads) for part in (features, targets))
    gram = x.T @ x
    heads = np.linalg.solve(gram + _RIDGE * gram.trace() / n_last * np.eye(n_last), x.T @ y).T
    return heads - heads.mean(axis=0)  # rounding must not change the mean
