"""Data of a fit: held-out structures, weights, missing labels, and input that is refused."""

import numpy as np
import pytest
import torch
from ase import Atoms
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator

from fit_tools import CUTOFF_A, SMALL, alloys, fitted_trainee, labelled, rms
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models.density.batches import TrainingBatch, check_frames, split, structure
from quorum_md.models.density.fit import fit_potential, group_weights
from quorum_md.models.density.training import Training, loss

# most fits here keep a handful of structures apart, some of them hardly train
pytestmark = pytest.mark.filterwarnings("ignore:fit. α rests on")


@pytest.fixture(scope="module")
def frames() -> list[Atoms]:
    return alloys()


def test_split_keeps_part_of_each_group_apart() -> None:
    groups = ["a"] * 100 + ["b"] * 8 + ["c"] * 4 + ["d"] * 3
    train, kept = split(groups, 0.1, np.random.default_rng(0))
    assert sorted(train + kept) == list(range(115)) and not set(train) & set(kept)
    names = [groups[k] for k in kept]
    assert [names.count(g) for g in "abcd"] == [10, 2, 1, 0]
    assert split(groups, 0.0, np.random.default_rng(0))[1] == []


def test_rare_groups_weigh_more() -> None:
    groups = ["a"] * 100 + ["b"] * 25 + ["c"] * 4
    weights = group_weights(groups, range(129), 0.5)
    assert weights[0] == 1.0 and weights[110] == 1.0
    assert weights[-1] == pytest.approx(2.5)


@pytest.mark.slow
def test_free_atoms_are_not_kept_apart(frames: list[Atoms]) -> None:
    """Electron volts off where they are not fitted, two of them made α 47 in place of 2."""
    free = [labelled(Atoms("Cu", cell=[20] * 3, pbc=k % 2), "hot") for k in range(20)]
    result = fit_potential([*frames[:20], *free], training=Training(epochs=1), threads=1, **SMALL)
    assert result.n_train + result.n_held_out == 40 and result.n_held_out > 0
    assert len(result.forces_eV_A) >= 3 * 4 * result.n_held_out


@pytest.mark.slow
def test_separate_held_out_structures(frames: list[Atoms]) -> None:
    result = fit_potential(
        frames[:30],
        held_out=[*frames[30:40], labelled(Atoms("Cu"), "hot")],
        training=Training(epochs=1),
        threads=1,
        **SMALL,
    )
    assert (result.n_train, result.n_held_out) == (30, 10)
    assert result.report[0].n == 10


@pytest.mark.slow
def test_data_without_stress_and_open_boundaries(frames: list[Atoms]) -> None:
    some = []
    for atoms in frames[:60]:
        cluster = Atoms(atoms.numbers, atoms.positions)
        some.append(labelled(cluster, "clusters"))
    # codes write zero stress for clusters, which must not be taken for a virial
    some[0].calc.results["stress"] = np.zeros(6)
    assert np.isnan(structure(some[0], [29, 79], np.zeros(2), CUTOFF_A).virial_eV).all()
    result = fit_potential(some, training=Training(epochs=2), threads=1, **SMALL)
    assert np.isfinite(result.report[0].energy_rmse_meV)


def without_forces(frames: list[Atoms], *indices: int) -> list[Atoms]:
    for index in indices:
        frames = changed(frames, index, forces=None)
    return frames


def test_structures_without_forces_teach_their_energies_only(frames: list[Atoms]) -> None:
    """The loss is that of all errors without the forces of these atoms."""
    some = without_forces(frames[:4], 1, 3)
    data = [structure(a, [29, 79], np.zeros(2), CUTOFF_A) for a in some]
    batch = TrainingBatch(data, range(4), np.ones(4), CUTOFF_A, dtype=torch.float64)
    trainee = fitted_trainee(batch)
    energy, forces, _ = trainee(batch, training=False)
    n_atoms = np.array([len(a) for a in some])
    error = forces.detach().numpy().T - np.concatenate([a.get_forces() for a in frames[:4]])
    error = error[np.repeat([True, False, True, False], n_atoms)]
    off = (energy - batch.energy).detach().numpy() / n_atoms
    expected = (error**2).sum() / (3 * n_atoms.sum()) + 5.0 * (off**2).mean()
    assert float(loss(trainee, batch, [batch], 5.0, 0.0).detach()) == pytest.approx(expected)


def test_an_atom_alone_has_no_force(frames: list[Atoms]) -> None:
    for atoms in (Atoms("Cu"), bulk("Cu", "fcc", a=3.6)):
        atoms.calc = SinglePointCalculator(atoms, energy=-3.5)
        assert (structure(atoms, [29, 79], np.zeros(2), CUTOFF_A).forces_eV_A == 0).all()
    (first,) = without_forces(frames[:1], 0)
    assert np.isnan(structure(first, [29, 79], np.zeros(2), CUTOFF_A).forces_eV_A).all()


@pytest.mark.slow
def test_errors_of_forces_are_of_those_that_are_given(frames: list[Atoms]) -> None:
    """Structures with energies alone in all three lists, and a free atom at the end."""
    free = labelled(Atoms("Cu"), "free")
    del free.calc.results["forces"]
    held_out = without_forces([*frames[30:40]], 2, 3, 4)
    result = fit_potential(
        [*without_forces(frames[:30], 5, 6), free],
        held_out=held_out,
        added=without_forces(frames[40:42], 0),
        training=Training(epochs=1),
        threads=1,
        **SMALL,
    )
    assert (result.n_train, result.n_held_out) == (33, 10)
    given = [a.get_forces().ravel() for a in held_out if "forces" in a.calc.results]
    np.testing.assert_allclose(np.sort(result.forces_eV_A[:, 0]), np.sort(np.concatenate(given)))
    off = rms(result.forces_eV_A[:, 1] - result.forces_eV_A[:, 0])
    assert result.report[0].force_rmse_eV_A == pytest.approx(off)
    assert "Forces are off by" in result.table()


@pytest.mark.slow
def test_an_element_that_is_there_as_a_free_atom_only(frames: list[Atoms]) -> None:
    """Published data have such: its weights have no gradient, for more than 25 steps."""
    free = Atoms("N")
    free.calc = SinglePointCalculator(free, energy=-1479.1)
    how: dict = {"training": Training(epochs=2), "threads": 1, **SMALL}
    result = fit_potential([*frames[:39], free], **how)
    assert result.atomic_types == [7, 29, 79] and np.isfinite(result.alpha)


@pytest.mark.slow
def test_data_without_any_forces(frames: list[Atoms]) -> None:
    how: dict = {"training": Training(epochs=1), "threads": 1, **SMALL}
    with pytest.warns(QuorumWarning, match="no structure has forces"):
        result = fit_potential(without_forces(frames[:20], *range(20)), **how)
    assert result.forces_eV_A.shape == (0, 2) and np.isnan(result.report[0].force_rmse_eV_A)
    assert "have no forces to compare with" in result.table()


def changed(frames: list[Atoms], index: int, **results: object) -> list[Atoms]:
    """The frames with some results of one of them replaced, or removed where None."""
    copies = list(frames)
    atoms = frames[index].copy()
    stored = {**frames[index].calc.results, **results}
    atoms.calc = SinglePointCalculator(atoms, **{k: v for k, v in stored.items() if v is not None})
    copies[index] = atoms
    return copies


def test_data_that_cannot_be_fitted(frames: list[Atoms]) -> None:
    few = frames[:20]
    n = len(few[3])
    with pytest.raises(QuorumError, match="structure 3 .* has no energy"):
        check_frames(changed(few, 3, energy=None), 4)
    with pytest.raises(QuorumError, match="its forces are not finite"):
        check_frames(changed(few, 3, forces=np.full((n, 3), np.nan)), 4)
    with pytest.raises(QuorumError, match="its energy is not finite"):
        check_frames(changed(few, 3, energy=np.inf), 4)
    moved = [a.copy() for a in few]
    for new, old in zip(moved, few, strict=True):
        new.calc = old.calc
    moved[5].positions[0, 0] = np.nan
    with pytest.raises(QuorumError, match="structure 5 .* position is not finite"):
        check_frames(moved, 4)
    with pytest.raises(QuorumError, match="got 1 structure"):
        check_frames(few[:1], 4)
    with pytest.raises(QuorumError, match="got 20 structures, expected at least 64"):
        check_frames(few, 32)
    flat = few[0].copy()
    flat.set_cell([3, 3, 0])
    flat.calc = few[0].calc
    with pytest.raises(QuorumError, match="cell is flat or shorter"):
        check_frames([flat, *few], 4)


@pytest.mark.parametrize(
    ("change", "message"),
    [
        ({"n_members": 3}, "members: got 3"),
        ({"cutoff_A": -1.0}, "cutoff: got -1"),
        ({"held_out_fraction": 1.5}, "held-out fraction"),
        ({"n_hidden": 0}, "n_hidden"),
        ({"n_mixed": 4, "n_partners": 8}, "n_partners"),
        ({"training": Training(epochs=0)}, "epochs"),
    ],
)
def test_options_out_of_range(frames: list[Atoms], change: dict, message: str) -> None:
    with pytest.raises(QuorumError, match=message):
        fit_potential(frames, **change)


def test_element_only_in_held_out_structures(frames: list[Atoms]) -> None:
    silver = labelled(bulk("Ag", "fcc", a=4.1, cubic=True), "silver")
    with pytest.raises(QuorumError, match="Ag occurs only in held-out structures"):
        fit_potential(frames[:40], held_out=[silver, silver], **SMALL)
