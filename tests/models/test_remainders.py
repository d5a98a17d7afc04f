"""Members that differ in all weights are the same in every evaluator, and are what they claim."""

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT

from density_models import random_potential, with_remainders, write_model
from quorum_md import load_potential
from quorum_md.averages.members import are_linear
from quorum_md.cli import main
from quorum_md.models import Calibrated
from quorum_md.models.calculators import JoinedPotential
from quorum_md.models.committee import assemble
from quorum_md.models.compiled import CompiledPotential, DensityKernel, parameters_of_shipped
from quorum_md.models.metatomic import FileOutput, MetatomicPotential
from quorum_md.models.potential import WeightedBaseline, find_model
from quorum_md.models.weight_layout import with_changed_weights
from quorum_md.swaps.chain import SwapMonteCarlo
from quorum_md.tuning.layer import LastLayer

SPECIES = [79, 29, 47]


@pytest.fixture(scope="module")
def path(tmp_path_factory):
    """Sizes that are no multiples of registers, and more elements than pseudo-elements."""
    potential = with_remainders(random_potential(SPECIES, 5, (5, 2, 7, 3, (13, 10)), 4.5))
    return write_model(tmp_path_factory.mktemp("remainders") / "odd.pt", potential, SPECIES)


def alloy(n_cells=2, species=SPECIES, lattice=("fcc", 3.9)):
    atoms = (bulk("Cu", *lattice, cubic=True) * n_cells)[1:]
    atoms.numbers = np.random.default_rng(0).choice(species, len(atoms))
    atoms.rattle(0.08, seed=1)
    return atoms


def gaps_eV(potential, atoms):
    (result,) = potential.evaluate(atoms, forces=False)
    return result.member_energies_eV - result.energy_eV


@pytest.mark.parametrize("atoms", [alloy(), alloy(6, SPECIES[1:])], ids=["31", "863 of 2 elements"])
def test_a_remainder_is_the_derivative_along_its_weights(path, atoms):
    potential = load_potential(path)
    parameters = potential.parameters

    def energy_eV(changes):
        kernel = DensityKernel(with_changed_weights(parameters, changes))
        return kernel.of_atoms(atoms, 0)(None)[0].sum()

    exact = [(energy_eV(x) - energy_eV(-x)) / 2e-3 for x in 1e-3 * parameters["remainder_weights"]]
    (result,) = potential.evaluate(atoms)
    found = result.member_energies_eV - result.atom_member_energies_eV.sum(axis=0)
    assert np.std(exact) > 0.1 and found == pytest.approx(exact, rel=1e-5)


def test_kernel_and_torch_have_the_same_members_with_their_forces(path):
    structures, options = [alloy(), alloy(1)], {"member_forces": True, "member_virials": True}
    kernel, torch = load_potential(path), MetatomicPotential(path)
    assert isinstance(kernel, CompiledPotential)
    for ours, exact in zip(
        *(x.evaluate(structures, **options) for x in (kernel, torch)), strict=True
    ):
        assert ours.member_energies_eV == pytest.approx(exact.member_energies_eV, abs=1e-9)
        assert ours.member_forces_eV_A == pytest.approx(exact.member_forces_eV_A, abs=2e-5)
        assert ours.member_virials_eV == pytest.approx(exact.member_virials_eV, abs=2e-4)


def test_they_survive_calibration_joining_and_export(path, tmp_path):
    atoms, plain = alloy(), MetatomicPotential(path)
    gaps = gaps_eV(plain, atoms)
    assemble([plain], scaled := tmp_path / "scaled.pt", description="", alpha=1.7)
    for potential in (
        MetatomicPotential(scaled),
        *map(load_potential, (scaled, Calibrated(path, 1.7))),
    ):
        assert gaps_eV(potential, atoms) == pytest.approx(1.7 * gaps, abs=1e-8)
    assert gaps_eV(load_potential([path, scaled]), atoms) == pytest.approx([*gaps, *(1.7 * gaps)])
    for file, factor in ((path, 1), (scaled, 1.7)):  # as other engines ask for them
        members = FileOutput(file, "energy_ensemble")(atoms)
        assert members - members.mean() == pytest.approx(factor * gaps, abs=1e-8)


@pytest.mark.filterwarnings("ignore:.*zeros of energy", "ignore:.*single model")
def test_a_single_member_has_its_energy_and_forces_and_runs_in_the_kernel(tmp_path):
    atoms = alloy(2, [41, 42, 73, 74], ("bcc", 3.25))
    (whole,) = load_potential("nbmotaw3").evaluate(atoms, member_forces=True)
    assert main(["import", "nbmotaw3", "--member", "28", "-o", str(tmp_path / "one.pt")]) == 0
    member = load_potential(tmp_path / "one.pt")
    (own,) = member.evaluate(atoms)
    assert isinstance(member, CompiledPotential)
    assert abs(own.energy_eV - whole.member_energies_eV[28]) < 0.02 * whole.spread_eV
    miss_eV_A = np.std(own.forces_eV_A - whole.member_forces_eV_A[28])
    assert miss_eV_A < 0.02 * np.std(own.forces_eV_A - whole.forces_eV_A)


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*zeros of energy", "ignore:.*single model")
def test_a_member_that_calibration_has_widened_is_written_without_that_factor(tmp_path, capsys):
    atoms, wide = alloy(2, [41, 42, 73, 74], ("bcc", 3.25)), tmp_path / "wide.pt"
    assemble([MetatomicPotential(find_model("nbmotaw3"))], wide, description="", alpha=2.5)
    (whole,) = load_potential(wide).evaluate(atoms, member_forces=True)
    deviation_eV_A = whole.member_forces_eV_A[3] - whole.forces_eV_A
    for options, scale in (
        (["--scale", "0.2"], 0.2),
        (["--scale", "0.7"], 0.7),
        (["--scale", "1"], 1),
    ):
        one = tmp_path / f"{scale}.pt"
        assert main(["import", str(wide), "--member", "3", "-o", str(one), *options]) == 0
        assert (f"scaled by {scale};" in capsys.readouterr().out) == (scale < 1)
        own_eV_A = load_potential(one).evaluate(atoms)[0].forces_eV_A - whole.forces_eV_A
        assert np.std(own_eV_A - scale * deviation_eV_A) < 0.03 * np.std(own_eV_A)


@pytest.mark.filterwarnings("ignore:.*zeros of energy", "ignore:.*single model")
def test_a_baseline_takes_the_heads(path):
    parts = [load_potential(path), load_potential(EMT())]
    (result,) = JoinedPotential(parts, WeightedBaseline(1.0)).evaluate(alloy())
    assert result.member_energies_eV == pytest.approx(result.atom_member_energies_eV.sum(axis=0))


def test_a_calculator_gives_them_when_it_is_asked(path):
    atoms, potential = alloy(), load_potential(path)
    atoms.calc = potential.calculator("ignore", members=False)
    for _ in range(2):
        atoms.rattle(0.02)
        atoms.get_forces()
        assert "energy_ensemble" not in {*atoms.info, *atoms.calc.results}
        members = atoms.calc.get_property("energy_ensemble", atoms)
        assert members - members.mean() == pytest.approx(gaps_eV(potential, atoms))
        assert "forces" in atoms.calc.results


def test_a_chain_of_swaps_reports_them(path):
    chain = SwapMonteCarlo(alloy(), path, temperature_K=50_000, seed=1)
    chain.run(30)
    assert (chain.atoms.numbers != alloy().numbers).any()
    gaps = chain.member_energies_eV - chain.energy_eV
    assert gaps == pytest.approx(gaps_eV(load_potential(path), chain.atoms), abs=1e-7)


def test_nbmotaw3_has_the_mean_of_nbmotaw2_also_without_torch():
    atoms, file = alloy(4, [41, 42, 73, 74], ("bcc", 3.25)), find_model("nbmotaw3")
    alone = CompiledPotential(file, "", parameters_of_shipped(file))
    (new,), (old,) = alone.evaluate(atoms), load_potential("nbmotaw2").evaluate(atoms)
    assert new.energy_eV == pytest.approx(old.energy_eV, abs=1e-4)
    assert new.forces_eV_A == pytest.approx(old.forces_eV_A, abs=1e-5)
    exact = gaps_eV(load_potential("nbmotaw3", dtype="float64"), atoms)
    assert gaps_eV(alone, atoms) == pytest.approx(exact, abs=5e-4) and file.stat().st_size < 1e7


def test_hea25v2_has_the_mean_of_hea25_and_linear_members():
    cells = [alloy(3, [24, 27, 45, 74, 78], ("bcc", a_A)) for a_A in np.linspace(3.0, 3.2, 6)]
    new, old = (load_potential(name).evaluate(cells) for name in ("hea25v2", "hea25"))
    assert new[0].energy_eV == pytest.approx(old[0].energy_eV, abs=1e-4)
    assert new[0].forces_eV_A == pytest.approx(old[0].forces_eV_A, abs=1e-5)
    members_eV = [np.array([x.member_energies_eV for x in own]) for own in (new, old)]
    assert [*map(are_linear, members_eV)] == [True, False]


@pytest.mark.filterwarnings("ignore:.*zeros of energy", "ignore:.*single model")
def test_a_change_of_the_last_layer_leaves_the_deviations_of_the_members(path, tmp_path):
    """The remainders are derivatives of the former mean, in every evaluator and in one member."""
    layer, atoms, tuned = LastLayer(path), alloy(), tmp_path / "tuned.pt"
    change = np.random.default_rng(0).normal(size=10)
    layer.write(change, [layer.sensitivity("", [atoms])], [], tuned)
    (before,) = load_potential(path).evaluate(atoms, member_forces=True)
    for potential in (load_potential(tuned), MetatomicPotential(tuned)):
        (after,) = potential.evaluate(atoms, member_forces=True)
        assert after.energy_eV == pytest.approx(before.energy_eV, abs=1e-6)
        assert after.member_energies_eV == pytest.approx(before.member_energies_eV, abs=1e-6)
        moved_eV_A = after.forces_eV_A - before.forces_eV_A
        assert np.std(moved_eV_A) > 0.1 * np.std(before.forces_eV_A)
        expected = before.member_forces_eV_A + moved_eV_A
        assert after.member_forces_eV_A == pytest.approx(expected, abs=2e-5)
    assert main(["import", str(tuned), "--member", "2", "-o", str(tmp_path / "one.pt")]) == 0
    (own,) = load_potential(tmp_path / "one.pt").evaluate(atoms)
    assert np.std(own.forces_eV_A - expected[2]) < 0.02 * np.std(expected[2] - after.forces_eV_A)


@pytest.mark.filterwarnings("ignore:.*zeros of energy", "ignore:.*single model")
def test_a_wide_member_is_whole_by_default(path, tmp_path, capsys):
    atoms = alloy()
    wide = tmp_path / "wide.pt"
    one = tmp_path / "one.pt"
    assemble([MetatomicPotential(path)], wide, description="", alpha=30.0)
    assert main(["import", str(wide), "--member", "1", "-o", str(one)]) == 0
    assert "--scale 0.2" in capsys.readouterr().err
    (whole,) = load_potential(wide).evaluate(atoms, member_forces=True)
    miss_eV_A = load_potential(one).evaluate(atoms)[0].forces_eV_A - whole.member_forces_eV_A[1]
    assert np.std(miss_eV_A) < 0.03 * np.std(whole.member_forces_eV_A[1] - whole.forces_eV_A)
