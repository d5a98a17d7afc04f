"""The fit: a batch against the exported model, known potentials, known spread, fine-tuning."""

import copy
import json
import subprocess
import sys
import warnings
from dataclasses import replace
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pytest
import torch
from ase import Atoms
from ase.build import bulk, molecule
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator

from fit_tools import CUTOFF_A, SMALL, alloys, fitted_trainee, labelled, rms
from quorum_md.averages.reliability import alpha_squared
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models import load_potential
from quorum_md.models.density import batches
from quorum_md.models.density import training as training_module
from quorum_md.models.density.batches import TrainingBatch, split, structure
from quorum_md.models.density.fit import FIT_KEY, FitResult, fit_potential
from quorum_md.models.density.properties import potential_of
from quorum_md.models.density.training import Trainee, Training, loss
from quorum_md.models.metatomic import ALPHA_ERROR_KEY, MetatomicPotential

Array = npt.NDArray[np.float64]

# most fits here keep a handful of structures apart, some of them hardly train
pytestmark = pytest.mark.filterwarnings("ignore:fit. α rests on")


@pytest.fixture(scope="module")
def frames() -> list[Atoms]:
    return alloys()


@pytest.fixture(scope="module")
def fitted(frames: list[Atoms]) -> FitResult:
    return fit_potential(frames, training=Training(epochs=60), threads=1, **SMALL)


def rounding_of_repulsion(atoms: Atoms, types: list[int], reach: list[float]) -> Array:
    """(3,) most that energy, a force and a virial move if the repulsion is in single precision.

    A file keeps its parameters so, each to 2⁻²⁴ of itself. The effects of all of them are added.
    1e-9 is for the arithmetic in double precision.
    """
    exact, zeros = batches.repulsion_tables(types, CUTOFF_A, reach), np.zeros(len(types))

    def labels(tables: torch.Tensor) -> list:
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(batches, "repulsion_tables", lambda *_: tables)
            data = structure(atoms, types, zeros, CUTOFF_A)
        return [data.energy_eV, data.forces_eV_A, data.virial_eV]

    bounds, unmoved = np.full(3, 1e-9), labels(exact)
    for parameter, i, j in np.argwhere(np.triu(exact.numpy())):
        moved = exact.clone()
        moved[parameter, i, j] = moved[parameter, j, i] = exact[parameter, i, j] * (1 + 2.0**-24)
        bounds += [np.abs(a - b).max() for a, b in zip(labels(moved), unmoved, strict=True)]
    return bounds


def test_a_batch_gives_what_the_exported_model_gives(
    frames: list[Atoms], fitted: FitResult, tmp_path: Path
) -> None:
    """Batches of a training and the neighbour lists of metatomic are two ways to one energy."""
    fitted.save(tmp_path / "m.pt")
    model = MetatomicPotential(tmp_path / "m.pt", dtype="float64")
    squeezed = bulk("Au", "fcc", a=2.2, cubic=True)  # close enough for the repulsion
    squeezed.positions[0] += [0.1, 0.05, 0.0]
    lone = Atoms("Cu", [[0, 0, 0]], cell=[20, 20, 20], pbc=True)
    chosen = [*frames[:3], labelled(squeezed, "a"), labelled(lone, "b")]
    potential = copy.deepcopy(fitted.potential).double()
    types = fitted.atomic_types
    reference = np.array(potential.reference_eV)
    data = [structure(a, types, reference, CUTOFF_A, potential.reach) for a in chosen]
    n = len(data)
    batch = TrainingBatch(data, range(n), np.ones(n), CUTOFF_A, dtype=torch.float64)
    trainee = Trainee(potential.net).double()
    with torch.no_grad():
        # in single precision, the deviations of the members do not quite add up to zero
        trainee.head.copy_(potential.mean_weight + potential.deviation_weight.mean(dim=1))
        trainee.shift.copy_(potential.mean_shift + potential.deviation_shift.mean(dim=1))
    energy, forces, virial = (x.detach().numpy() for x in trainee(batch, training=False))
    predictions = model.evaluate(chosen, virial=True)
    start = 0
    for k, (atoms, p) in enumerate(zip(chosen, predictions, strict=True)):
        results = atoms.calc.results
        energy_eV, force_eV_A, virial_eV = rounding_of_repulsion(atoms, types, potential.reach)
        # both as errors: references and repulsion drop out
        np.testing.assert_allclose(
            energy[k] - float(batch.energy[k]),
            p.energy_eV - results["energy"],
            rtol=1e-10,
            atol=energy_eV,
        )
        rows = slice(start, start + len(atoms))
        np.testing.assert_allclose(
            (forces - batch.forces.numpy())[:, rows].T,
            p.forces_eV_A - results["forces"],
            rtol=1e-10,
            atol=force_eV_A,
        )
        full = (virial[k] - batch.virial[k].numpy())[[0, 5, 4, 5, 1, 3, 4, 3, 2]].reshape(3, 3)
        stress = atoms.get_stress(voigt=False) * atoms.get_volume()
        np.testing.assert_allclose(full, p.virial_eV + stress, rtol=1e-10, atol=virial_eV)
        start += len(atoms)


def test_fit_reaches_a_known_potential(frames: list[Atoms], fitted: FitResult) -> None:
    """Two-element Morse potential, 136 small structures, seconds of training."""
    everything = fitted.report[0]
    assert everything.group == "all" and everything.n == fitted.n_held_out
    forces = np.concatenate([a.get_forces().ravel() for a in frames])
    assert forces.std() > 0.4
    assert everything.energy_rmse_meV < 8.0
    assert everything.force_rmse_eV_A < 0.15
    assert {r.group for r in fitted.report} == {"all", "hot", "cold"}


@pytest.mark.slow
def test_network_is_compiled_beside_torch_geometric(fitted: FitResult, tmp_path: Path) -> None:
    """SevenNet imports it, and it wraps this function in one that TorchScript cannot compile."""
    code = (
        "import sys, torch\n"
        "from quorum_md.models.density.properties import single_member\n"
        "plain = torch.index_select\n"
        "torch.index_select = lambda *words: plain(*words)\n"
        "single_member(sys.argv[1], 0).save(sys.argv[2])\n"
    )
    fitted.save(tmp_path / "model.pt")
    subprocess.run([sys.executable, "-c", code, "model.pt", "one.pt"], cwd=tmp_path, check=True)
    assert MetatomicPotential(tmp_path / "one.pt").n_members == 1


class Soap(torch.optim.Optimizer):
    """The method of the training as an optimiser of torch."""

    @torch.no_grad()
    def step(self) -> None:
        (group,) = self.param_groups
        (weight,) = group["params"]
        rate = group["lr"] * training_module.MATRIX_RATES.get("net.mixing", 1.0)
        weight.sub_(training_module.compute_move(weight.grad, self.state[weight]), alpha=rate)


def test_correlated_features_are_learnt() -> None:
    """Least squares with features that nearly agree, where Adam hardly moves."""
    generator = torch.Generator().manual_seed(0)
    common, own = (torch.randn(400, n, generator=generator) for n in (1, 30))
    x = common + 0.1 * own
    y = x @ torch.randn(30, 10, generator=generator)
    left = []
    for optimizer_of in (
        lambda weight: Soap([weight], {"lr": 0.1}),
        lambda weight: torch.optim.Adam([weight], 0.1, betas=(0.9, 0.99)),
    ):
        weight = torch.nn.Parameter(torch.zeros(30, 10))
        optimizer = optimizer_of(weight)
        for step in range(400):
            for group in optimizer.param_groups:
                group["lr"] = 0.1 * (1 - step / 400)
            optimizer.zero_grad()
            error = ((x @ weight - y) ** 2).mean()
            error.backward()
            optimizer.step()
        left.append(float(error.detach()))
    assert left[0] < 1e-5 < 0.01 < left[1]


def test_units_of_the_last_layer_tell_different_things(
    frames: list[Atoms], fitted: FitResult
) -> None:
    """Members are linear in them. Beside their two largest directions 2 % of the variance remain;
    0.4 % where the matrices learn at the full rate, and in long fits nothing."""
    known = fitted.atomic_types, np.array(fitted.potential.reference_eV), CUTOFF_A
    batch = TrainingBatch(
        [structure(a, *known) for a in frames], range(160), np.ones(160), CUTOFF_A
    )
    hidden = Trainee(fitted.potential.net).hidden(batch)[0].detach()
    copper = hidden[batch.centers == 0]
    variance = torch.linalg.svdvals(copper - copper.mean(0)) ** 2
    assert float(variance[2:].sum() / variance.sum()) > 0.01


def test_errors_one_by_one_are_those_of_the_report(frames: list[Atoms], fitted: FitResult) -> None:
    whole = fitted.report[0]
    (energies, forces) = fitted.energies_eV, fitted.forces_eV_A
    assert len(energies) == whole.n == fitted.n_held_out and len(forces) % 3 == 0
    assert 1e3 * rms(energies[:, 1] - energies[:, 0]) == pytest.approx(whole.energy_rmse_meV)
    assert rms(forces[:, 1] - forces[:, 0]) == pytest.approx(whole.force_rmse_eV_A, rel=1e-5)
    zeros = dict(zip(fitted.atomic_types, fitted.potential.reference_eV, strict=True))
    above = [(a.get_potential_energy() - sum(zeros[z] for z in a.numbers)) / len(a) for a in frames]
    assert np.abs(energies[:, :1] - above).min(axis=1).max() < 1e-6
    given = np.concatenate([a.get_forces().ravel() for a in frames])
    assert np.isin(forces[:, 0], given).all()


def test_forces_that_are_zero_have_no_share(fitted: FitResult) -> None:
    """Labels of perfect lattices have no forces that an error could be compared with."""
    assert "% of their size" in fitted.table()
    assert "%" not in replace(fitted, forces_eV_A=fitted.forces_eV_A * [0, 1]).table()


def test_the_report_is_true_of_the_file(
    frames: list[Atoms], fitted: FitResult, tmp_path: Path
) -> None:
    fitted.save(tmp_path / "m.pt")
    model = MetatomicPotential(tmp_path / "m.pt")
    notes = json.loads(model.metadata.extra[FIT_KEY])
    assert notes["options"]["seed"] == 0 and notes["alpha"] == fitted.alpha
    assert float(model.metadata.extra[ALPHA_ERROR_KEY]) == fitted.alpha_error > 0
    assert f"alpha = {fitted.alpha:.3f} ± {fitted.alpha_error:.2g};" in fitted.table()
    seeds = np.random.SeedSequence(0).spawn(3)
    groups = [a.info["config_type"] for a in frames]
    _, kept = split(groups, 0.15, np.random.default_rng(seeds[0]))
    apart = [frames[k] for k in kept]
    predictions = model.evaluate(apart)
    error = np.array(
        [(p.energy_eV - a.calc.results["energy"]) for p, a in zip(predictions, apart, strict=True)]
    )
    n = np.array([len(a) for a in apart])
    rmse = 1e3 * np.sqrt(np.mean((error / n) ** 2))
    assert rmse == pytest.approx(fitted.report[0].energy_rmse_meV, rel=1e-3)
    spread = np.array([p.spread_eV for p in predictions])
    z = np.sqrt(np.mean((error / spread) ** 2))
    assert z == pytest.approx(fitted.report[0].rms_z, rel=1e-3)
    members = np.array([p.member_energies_eV for p in predictions])
    truth = np.array([a.calc.results["energy"] for a in apart])
    kind = [a.get_chemical_formula() for a in apart]
    assert alpha_squared(truth, members, kind, fitted=True) == pytest.approx(1.0, rel=2e-3)
    force = np.concatenate(
        [
            (p.forces_eV_A - a.calc.results["forces"]).ravel()
            for p, a in zip(predictions, apart, strict=True)
        ]
    )
    assert np.sqrt(np.mean(force**2)) == pytest.approx(fitted.report[0].force_rmse_eV_A, rel=1e-3)


@pytest.mark.slow
def test_calibration_that_rests_on_little_says_so(frames: list[Atoms]) -> None:
    with pytest.warns(QuorumWarning, match="α rests on"):
        result = fit_potential(frames[:40], training=Training(epochs=2), threads=1, **SMALL)
    assert result.potential.deviation_weight.abs().max() > 0


@pytest.mark.slow
def test_large_atomic_energies_keep_their_digits(frames: list[Atoms], tmp_path: Path) -> None:
    """All-electron references of −45 000 eV per atom: single precision would lose 3 meV an atom."""
    files = []
    for shift in (0.0, -45000.0):
        shifted = []
        for atoms in frames[:40]:
            copied = atoms.copy()
            results = atoms.calc.results
            copied.calc = SinglePointCalculator(
                copied,
                energy=results["energy"] + shift * len(atoms),
                forces=results["forces"],
            )
            shifted.append(copied)
        result = fit_potential(
            shifted, training=Training(epochs=2, stress=False), threads=1, **SMALL
        )
        path = tmp_path / f"{-shift:.0f}.pt"
        result.save(path)
        files.append(MetatomicPotential(path))
    assert [f.dtype for f in files] == ["float32", "float64"]
    # a step of 2 mÅ changes the energy by what the force says, not by the last digit of the total
    left, right = frames[0].copy(), frames[0].copy()
    left.positions[0, 0] -= 0.002
    right.positions[0, 0] += 0.002
    for potential in files:
        change = [p.energy_eV for p in potential.evaluate([left, right], forces=False)]
        force = potential.evaluate([frames[0]])[0].forces_eV_A[0, 0]
        assert change[1] - change[0] == pytest.approx(-0.004 * force, abs=2e-5)


@pytest.mark.slow
def test_same_seed_same_result(frames: list[Atoms]) -> None:
    some = frames[:40]
    one, two, other = (
        fit_potential(some, training=Training(epochs=2), threads=2, seed=seed, **SMALL)
        for seed in (5, 5, 6)
    )
    for name, tensor in one.potential.state_dict().items():
        assert torch.equal(tensor, two.potential.state_dict()[name]), name
    assert one.report == two.report
    assert not torch.equal(one.potential.mean_weight, other.potential.mean_weight)


@pytest.mark.slow
def test_threads_share_the_steps(frames: list[Atoms]) -> None:
    """More threads than structures in a step, and one: as many steps, and the same fit but for
    rounding."""
    one, many = (
        fit_potential(frames[:40], training=Training(epochs=1), threads=threads, **SMALL)
        for threads in (1, 9)
    )
    for name, tensor in one.potential.net.named_parameters():
        other = many.potential.net.get_parameter(name)
        torch.testing.assert_close(tensor, other, rtol=1e-2, atol=1e-3)


@pytest.mark.slow
def test_a_killed_fit_goes_on(
    frames: list[Atoms], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It ends as if nothing had been; other data begin anew."""
    monkeypatch.setattr(training_module, "_KEEP_S", 0.0)
    frames = frames[:40]
    how: dict = {"threads": 1, "training": Training(epochs=6), **SMALL}
    whole = fit_potential(frames, **how)
    state = tmp_path / "state"
    save = training_module.Kept.save

    def killed(self: training_module.Kept, **state: object) -> None:
        save(self, **state)
        if state["epochs"] == 4:
            raise KeyboardInterrupt

    with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):
        patch.setattr(training_module.Kept, "save", killed)
        fit_potential(frames, kept_state=state, **how)
    with pytest.warns(QuorumWarning, match="resumes after 4 epochs"):
        again = fit_potential(frames, kept_state=state, **how)
    for one, other in zip(whole.potential.parameters(), again.potential.parameters(), strict=True):
        assert torch.equal(one, other)
    assert whole.report == again.report
    with warnings.catch_warnings():
        warnings.filterwarnings("error", ".*resumes.*")
        fit_potential(frames[1:], kept_state=state, **how)


@pytest.mark.slow
def test_fine_tuning_begins_with_the_model(frames: list[Atoms], tmp_path: Path) -> None:
    """Before any training it is `hea25`, but for an energy of each kind of atom; an element that
    `hea25` does not know begins as the mean of its elements."""
    how: dict = {"threads": 1, "n_members": 4, "fine_tune": "hea25"}
    still = Training(epochs=1, learning_rate=1e-12, fence=False)
    fit_potential(frames[:40], training=still, **how).save(tmp_path / "new.pt")
    new = MetatomicPotential(tmp_path / "new.pt").evaluate(frames[:40])
    old = load_potential("hea25").evaluate(frames[:40])
    for one, other in zip(new, old, strict=True):
        np.testing.assert_allclose(one.forces_eV_A, other.forces_eV_A, atol=1e-3)
    off = np.array([one.energy_eV - other.energy_eV for one, other in zip(new, old, strict=True)])
    counts = np.array([[(a.numbers == z).sum() for z in (29, 79)] for a in frames[:40]])
    assert abs(off - counts @ np.linalg.lstsq(counts, off, rcond=None)[0]).max() < 1e-3

    for atoms in (others := copy.deepcopy(frames[:40])):
        atoms.numbers[atoms.numbers == 79] = 13
        # the forces of `hea25` are then better than none
        atoms.calc.results = {name: 10 * value for name, value in atoms.calc.results.items()}
    net = fit_potential(others, training=still, **how).potential.net
    hea25, _ = potential_of("hea25")
    torch.testing.assert_close(net.scale[0], hea25.net.scale.mean(0).float())
    with pytest.raises(QuorumError, match="cutoff_A: got 6, expected 5 as in hea25; leave"):
        fit_potential(frames[:40], cutoff_A=6.0, **how)


@pytest.mark.slow
def test_fine_tuning_of_what_does_not_help_is_a_new_fit() -> None:
    """Forces of `hea25` in ethanol are off by several times their size."""
    rng, frames = np.random.default_rng(0), []
    for _ in range(20):
        atoms = molecule("CH3CH2OH", vacuum=5, pbc=True)
        atoms.rattle(0.05, rng=rng)
        atoms.calc = EMT()
        results = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
        atoms.calc = SinglePointCalculator(atoms, **results)
        frames.append(atoms)
    how: dict = {"threads": 1, "n_members": 4, "training": Training(epochs=1)}
    with pytest.warns(QuorumWarning, match="forces by hea25, which does not know all elements"):
        options = fit_potential(frames, fine_tune="hea25", **how).options
    assert options.fine_tune is None
    assert options.training.learning_rate == pytest.approx(Training().learning_rate)


@pytest.mark.slow
def test_fine_tuning_judges_by_structures_that_are_new(frames: list[Atoms], tmp_path: Path) -> None:
    """What the first fit had is not kept apart by the second, whose errors there are too small."""
    first = fit_potential(frames, threads=1, training=Training(epochs=2, fence=False), **SMALL)
    first.save(tmp_path / "first.pt")
    how: dict = {"threads": 1, "n_members": 8, "fine_tune": str(tmp_path / "first.pt")}
    how |= {"training": Training(epochs=1, fence=False), "held_out_fraction": 0.5}
    second = fit_potential(frames, seed=1, **how)
    assert 0 < second.n_held_out <= first.n_held_out
    assert second.n_train + second.n_held_out == len(frames)
    assert {*first.seen} <= {*second.seen}
    with pytest.warns(QuorumWarning, match="are training data too; they are left out"):
        third = fit_potential(
            frames[:80], held_out=frames[40:], threads=1, training=Training(epochs=1), **SMALL
        )
    assert third.n_held_out == len(frames) - 80


@pytest.mark.parametrize("processor", [None, "generic"])
@pytest.mark.parametrize(
    "sizes",
    [(6, 2, 10, 4, (16, 16)), (3, 1, 3, 3, (37, 5)), (5, 2, 35, 1, (7, 33))],
    ids=["usual", "one pseudo-element", "wider than the lanes"],
)
def test_compiled_gradients_are_those_of_torch(
    frames: list[Atoms], monkeypatch: pytest.MonkeyPatch, sizes: tuple, processor: str | None
) -> None:
    """Of the loss with respect to all weights, through forces and virials."""
    if processor:
        monkeypatch.setenv("QUORUM_KERNEL", processor)
    lone = labelled(Atoms("Au", cell=[20, 20, 20], pbc=True), "free")
    data = [structure(a, [29, 79], np.zeros(2), CUTOFF_A) for a in [*frames[:19], lone]]
    batch = TrainingBatch(data, range(20), np.ones(20), CUTOFF_A, dtype=torch.float64)
    trainee = fitted_trainee(batch, sizes)
    generator = torch.Generator().manual_seed(1)
    for weight in trainee.parameters():  # no factor is 1, and no shift 0
        weight.data += 0.02 * torch.randn(weight.shape, generator=generator)

    def gradients() -> tuple[torch.Tensor, ...]:
        value = loss(trainee, batch, [batch], 3.0, 2.0)
        return value, *torch.autograd.grad(value, trainee.parameters())

    compiled = gradients()
    monkeypatch.setattr(batches, "has_kernel", lambda: False)
    for ours, expected in zip(compiled, gradients(), strict=True):
        torch.testing.assert_close(ours, expected, rtol=1e-9, atol=1e-10)
