"""Linear heads of the committee members, which spread as much as the trained head errs.

Heads trained from random starts, or on random parts of the data, do not spread as they err: errors
come from the form of the potential, and differ between groups of structures. Here the mean is the
trained head w, and the members w + δ_k are those under which its errors are most likely:

    minimise Σ_s a_s (ln v_s + ε_s²/v_s),   v_s = Σ_k (x_s·δ_k)² / (K − 1),   Σ_k δ_k = 0,

with x_s the derivative of an energy with respect to the head, and ε_s its error. The energies are
those of structures; of several together, as a larger cell would have them; and differences at the
same composition, on which averages depend. Held-out structures play no part in it.

Source: shared features with linear heads, trained for their likelihood, Kellner and Ceriotti,
Mach. Learn.: Sci. Technol. 5, 035006 (2024), doi:10.1088/2632-2153/ad594a.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from concurrent.futures import Executor

import numpy as np
import torch

from ...averages.reliability import same_composition
from ...base.arrays import Array, Integers
from .batches import TrainingBatch
from .training import Trainee

# size from which groups have equal weight: the shared features learn smaller ones by heart
GROUP_MIN = 50
TOGETHER = 1, 2, 4, 8  # structures of a group whose energies are added
# variance of the features, relative to the mean, below which a direction is not known
KNOWN_MIN = 1e-3
SPREAD_MIN = 0.01  # least spread, as a part of the rms error
_STEPS = 200


def atom_features(model: Trainee, batch: TrainingBatch) -> torch.Tensor:
    """(N, P) derivatives of the energies of the atoms with respect to a head's P = H + S weights:
    hidden units, then shifts per element."""
    with torch.no_grad():
        hidden, _ = model.hidden(batch)
    shift = torch.nn.functional.one_hot(batch.centers, len(model.shift)).to(hidden.dtype)
    return torch.cat([hidden, shift], dim=1).double()


def energy_features(model: Trainee, batch: TrainingBatch) -> Array:
    """(B, P) derivatives of the energies of the structures with respect to a head's weights. Those
    of the shifts are the numbers of atoms."""
    return batch.sum(atom_features(model, batch)).numpy()


def trained_head(model: Trainee) -> Array:
    """(P,) weights of the model's head: hidden units, then shifts per element."""
    return torch.cat([model.head, model.shift]).detach().double().numpy()


def energies_to_judge(
    x: Array, error: Array, group: Integers, n_species: int, rng: np.random.Generator
) -> Iterator[tuple[Array, Array, Array]]:
    """Yield derivatives, errors and weights of the energies whose errors the spread must fit. These
    are single structures, with ``x`` (n, P) and ``error`` (n,); sums over some of one group; and
    differences between successive structures of one composition.

    Structures of one element weigh more the more elements there are, as each has errors of its own.
    """

    def weights(group: Integers) -> Array:
        result = 1 / np.maximum(np.bincount(group), GROUP_MIN)[group]
        return result / result.sum() / len(TOGETHER)

    order = rng.permutation(len(x))
    order = order[np.argsort(group[order], kind="stable")]
    for n in TOGETHER:
        sets = order[: len(x) // n * n].reshape(-1, n)
        sets = sets[group[sets[:, 0]] == group[sets[:, -1]]]
        if len(sets):
            added = x[sets].sum(axis=1)
            pure = np.count_nonzero(added[:, -n_species:], axis=1) == 1
            weight = weights(group[sets[:, 0]]) * np.where(pure, max(1.0, n_species / 2), 1.0)
            yield added, error[sets].sum(axis=1), weight
    i, j = same_composition(x[:, -n_species:]).T
    if len(i):
        yield x[j] - x[i], error[j] - error[i], np.full(len(i), 1 / len(i))


def likeliest(
    x: Array, error: Array, weight: Array, n_members: int, rng: np.random.Generator
) -> Array:
    """(P, K) deviations of the members from their mean, under which the errors (n,) of energies
    with the derivatives ``x`` (n, P) are most likely."""
    unit = max(float(np.sqrt(np.average(error**2, weights=weight))), 1e-12)
    variance = (x * weight[:, None]).T @ x / weight.sum()
    n_weights = len(variance)
    variance += KNOWN_MIN * np.trace(variance) / n_weights * np.eye(n_weights)
    values, vectors = np.linalg.eigh(variance)
    basis = vectors / np.sqrt(values)
    rows, squares, weights = (
        torch.as_tensor(a, dtype=torch.float32)
        for a in (x @ basis, (error / unit) ** 2, weight / weight.sum())
    )
    start = 0.1 * rng.normal(size=(n_weights, n_members)) / n_members**0.5
    free = torch.tensor(start, dtype=torch.float32, requires_grad=True)
    search = torch.optim.LBFGS(
        [free], max_iter=_STEPS, history_size=20, line_search_fn="strong_wolfe"
    )

    def unlikelihood() -> torch.Tensor:
        search.zero_grad()
        members = rows @ (free - free.mean(dim=1, keepdim=True))
        spread = members.square().sum(dim=1) / (n_members - 1) + SPREAD_MIN**2
        value = (weights * (spread.log() + squares / spread)).sum()
        value.backward()
        return value

    search.step(unlikelihood)
    result = unit * basis @ free.detach().double().numpy()
    return result - result.mean(axis=1, keepdims=True)


def refit(
    model: Trainee,
    data: Sequence[TrainingBatch],
    groups: Sequence[str],
    n_members: int,
    rng: np.random.Generator,
    team: Executor,
) -> Array:
    """(K, P) weights of K heads around the trained one, which is their mean.

    ``groups`` has the group of each structure, in the numbering of the batches' indices.
    """
    used = np.array([k for batch in data for k in batch.indices])
    order = np.argsort(used)
    order = order[np.concatenate([batch.has_energy.numpy() for batch in data])[order] > 0]
    x = np.concatenate(list(team.map(lambda batch: energy_features(model, batch), data)))[order]
    energy = np.concatenate([batch.energy.double().numpy() for batch in data])[order]
    error = x @ trained_head(model) - energy
    group = np.unique([groups[k] for k in used[order]], return_inverse=True)[1]
    judged = zip(*energies_to_judge(x, error, group, len(model.shift), rng), strict=True)
    x, error, weight = (np.concatenate(parts) for parts in judged)
    return trained_head(model) + likeliest(x, error, weight, n_members, rng).T
