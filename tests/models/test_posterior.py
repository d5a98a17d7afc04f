"""Members are drawn from the posterior of all weights, at a bounded cost."""

from dataclasses import replace

import ase.io
import numpy as np
import pytest
from ase.build import bulk, fcc100
from ase.calculators.emt import EMT

from quorum_md import QuorumError, load_potential
from quorum_md.averages.members import are_linear
from quorum_md.errors import QuorumWarning
from quorum_md.models.calibrate import calibrate
from quorum_md.models.checks.accuracy import compare
from quorum_md.models.density.fit import fit_potential
from quorum_md.models.density.posterior import bundles, posterior
from quorum_md.models.density.redraw import training_and_held_out
from quorum_md.models.density.training import Training
from quorum_md.models.metatomic import MetatomicPotential

OPTIONS = {"n_members": 16, "n_hidden": 24, "cutoff_A": 4.5, "held_out_fraction": 0.3, "threads": 1}


def test_samples_have_the_covariance_of_bayesian_regression():
    rng = np.random.default_rng(0)
    rows = rng.normal(size=(4, 6)) * [[0.3], [1], [10], [1000]]
    samples = posterior(rows, rng.normal(size=(40_000, 6)), rng.normal(size=(4, 40_000)))
    whitened = samples @ np.linalg.cholesky(rows.T @ rows + np.eye(6))
    assert np.cov(whitened.T) == pytest.approx(np.eye(6), abs=0.025)


@pytest.mark.parametrize("n_common", [100, 3000, 500_000])
def test_the_cost_is_bounded_and_rare_structures_keep_their_own_rows(n_common):
    group = np.repeat([0, 1], [n_common, 5])
    sets = bundles(group, np.full(len(group), 4), 3000, np.random.default_rng(0))
    used = np.concatenate(sets)
    assert len(sets) == min(len(group), 750) and len({*used}) == len(used) == min(len(group), 5965)
    assert [len(own) for own in sets if group[own].any()] == [1] * 5


@pytest.fixture(scope="module")
def folder(tmp_path_factory):
    """Hot crystals of copper, and one fit to them with each kind of members."""
    folder, rng, frames = tmp_path_factory.mktemp("posterior"), np.random.default_rng(0), []
    for _ in range(90):
        frames.append(atoms := bulk("Cu", a=rng.uniform(3.55, 3.7), cubic=True) * (2, 2, 1))
        atoms.rattle(rng.uniform(0.03, 0.12), rng=rng)
        atoms.calc = EMT()
        atoms.get_stress()
    ase.io.write(folder / "data.extxyz", frames)
    frames, training = ase.io.read(folder / "data.extxyz", ":"), Training(10, fence=False)
    for name in ("last", "all"):
        result = fit_potential(frames, last_layer=name == "last", training=training, **OPTIONS)
        result.save(folder / f"{name}.pt")
    (folder / "spread_meV").write_text(repr(result.report[0].spread_meV))
    calibrate(folder / "last.pt", data := folder / "data.extxyz", folder / "new.pt", data=[data])
    return folder


def members_eV(path, frames):
    return np.array([x.member_energies_eV for x in load_potential(path).evaluate(frames)])


@pytest.mark.parametrize("name", ["all.pt", "new.pt"])
def test_the_mean_stays_and_a_surface_that_the_data_lack_is_within_its_error(folder, name):
    frames, slab = ase.io.read(folder / "data.extxyz", ":"), fcc100("Cu", (2, 2, 4), vacuum=6)
    old, new = (members_eV(folder / x, [*frames, slab]) for x in ("last.pt", name))
    assert new.mean(axis=1) == pytest.approx(old.mean(axis=1), abs=1e-4)
    assert are_linear(new[:-1]) and not are_linear(old[:-1])
    assert abs(new[-1].mean() - EMT().get_potential_energy(slab)) < 3 * new[-1].std()
    assert new[-1].std() > 10 * np.median(new.std(axis=1))
    accuracy = compare(load_potential(folder / name), frames, "")
    spread_eV_A = accuracy.force_spread_ratio * accuracy.groups[0].force_rmse_eV_A
    assert (
        accuracy.force_spread_ratio > 0.5 and spread_eV_A < 0.2 * accuracy.groups[0].force_rms_eV_A
    )
    assert "unstable" not in accuracy.table()
    assert "unstable" in replace(accuracy, force_spread_ratio=6.0).table()


def test_the_file_has_the_members_that_the_fit_calibrated(folder):
    frames = ase.io.read(folder / "data.extxyz", ":")
    training, others = training_and_held_out(MetatomicPotential(folder / "all.pt"), frames, frames)
    assert (len(training), len(others)) == (63, 27)
    spread_meV = 1e3 / 16 * np.sqrt(members_eV(folder / "all.pt", others).var(1, ddof=1).mean())
    assert spread_meV == pytest.approx(float((folder / "spread_meV").read_text()), rel=0.01)


@pytest.mark.slow
def test_the_spread_does_not_depend_on_the_digits_of_the_data(folder):
    frames = ase.io.read(folder / "data.extxyz", ":")
    for atoms in frames:
        atoms.calc.results = {name: np.round(x, 6) for name, x in atoms.calc.results.items()}
    ase.io.write(data := folder / "data.traj", frames)
    calibrate(folder / "last.pt", data, folder / "other.pt", data=[data])
    first, second = (members_eV(folder / x, frames).std(axis=1) for x in ("new.pt", "other.pt"))
    assert second == pytest.approx(first, rel=0.02)


@pytest.mark.slow
def test_the_spread_of_a_small_fit_does_not_depend_on_the_digits_of_its_data(folder):
    frames, spreads_eV = ase.io.read(folder / "data.extxyz", ":60"), []
    for decimals in (8, 5):  # of extended XYZ, and of an OUTCAR
        for atoms in frames:
            atoms.positions = atoms.positions.round(decimals)
            atoms.calc.results = {
                name: np.round(x, decimals) for name, x in atoms.calc.results.items()
            }
        options = {"n_members": 4, "threads": 1, "held_out_fraction": 0.4}
        result = fit_potential(frames, training=Training(1, fence=False), **options)
        result.save(folder / "few.pt")
        spreads_eV.append(members_eV(folder / "few.pt", frames).std(axis=1).mean())
    # half of the 41 % by which the spread of four members is uncertain
    assert spreads_eV[0] != spreads_eV[1] == pytest.approx(spreads_eV[0], rel=0.2)


def test_other_data_than_those_of_the_fit_are_refused(folder):
    ase.io.write(few := folder / "few.extxyz", ase.io.read(data := folder / "data.extxyz", ":20"))
    with pytest.raises(QuorumError, match="of the 63 training structures"):
        calibrate(folder / "last.pt", data, folder / "never.pt", data=[few])
    frames = ase.io.read(data, ":")
    with pytest.warns(QuorumWarning, match="model errors may be too large"):
        training_and_held_out(MetatomicPotential(folder / "last.pt"), frames[3:], frames)
    for atoms in frames:
        for name in ("energy", "free_energy"):
            atoms.calc.results[name] += 0.1 * len(atoms)
    ase.io.write(shifted := folder / "shifted.extxyz", frames)
    with pytest.raises(QuorumError, match="misses their energies"):
        calibrate(folder / "last.pt", data, folder / "never.pt", data=[shifted])
    assert not (folder / "never.pt").exists()
