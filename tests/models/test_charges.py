"""The built-in potential with charges: exact sums, its files, and what takes them."""

import numpy as np
import pytest
import torch
from ase import Atoms
from ase.build import bulk
from metatensor.torch import Labels

from charged_models import CHARGES_E, cluster, salt, write_charged
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.models import load_potential
from quorum_md.models.checks.curves import Curves
from quorum_md.models.checks.derivatives import finite_difference_forces, finite_difference_virial
from quorum_md.models.committee import assemble
from quorum_md.models.compiled import CompiledPotential, needs_kspace
from quorum_md.models.ewald import Ewald
from quorum_md.models.frozen import LocalEnergies, freeze
from quorum_md.models.load import load_quietly
from quorum_md.models.metatomic import MetatomicPotential
from quorum_md.units import COULOMB_EV_A

Q = CHARGES_E["Na"]


@pytest.fixture(scope="module")
def charged(tmp_path_factory):
    return write_charged(tmp_path_factory.mktemp("charges") / "charged.pt")


@pytest.fixture(scope="module")
def in_torch(charged):
    return MetatomicPotential(charged)


@pytest.mark.parametrize(
    ("formula", "lattice", "charges_e", "constant"),
    [
        ("NaCl", "rocksalt", [1, -1], 1.7475645946),
        ("CsCl", "cesiumchloride", [1, -1], 1.7626747731),
        ("ZnS", "zincblende", [1, -1], 1.6380550534),
        ("CaF2", "fluorite", [2, -1, -1], 5.0387848799),
        ("H", "sc", [1], 2.8372974795 / 2),  # in a uniform background
    ],
)
@pytest.mark.parametrize("repeats", [1, (5, 6, 5)])
def test_madelung_constants(formula, lattice, charges_e, constant, repeats):
    """The energy is −M/d for each formula unit, and the trace of the virial is the energy."""
    unit = bulk(formula, lattice, a=5.0)
    nearest_A = (unit * 2).get_all_distances(mic=True)[0, 1:].min()
    atoms = unit * repeats
    n_units = len(atoms) // len(unit)
    energies, forces, virial = Ewald(2.0)(atoms, np.tile(charges_e, n_units).astype(float))
    assert -energies.sum() * nearest_A / n_units / COULOMB_EV_A == pytest.approx(constant, 1e-5)
    assert np.trace(virial) == pytest.approx(energies.sum(), rel=2e-4)
    assert np.abs(forces).max() < 1e-6  # by symmetry, up to the ends of the sums


@pytest.mark.filterwarnings("ignore:.*uniform background")
@pytest.mark.parametrize("atoms", [salt(), salt()[:-1], cluster()], ids=["cell", "ion", "cluster"])
def test_kernel_and_torch_agree_and_have_the_gradients_of_their_energy(charged, in_torch, atoms):
    kernel = load_potential(charged)
    assert isinstance(kernel, CompiledPotential) and kernel.interaction_range_A == np.inf
    asked = {"virial": True, "member_forces": True}
    ours, exact = (potential.evaluate(atoms, **asked)[0] for potential in (kernel, in_torch))
    for name in ("atom_member_energies_eV", "forces_eV_A", "member_forces_eV_A"):
        np.testing.assert_allclose(getattr(ours, name), getattr(exact, name), atol=5e-5, rtol=0)
    np.testing.assert_allclose(ours.virial_eV, exact.virial_eV, atol=2e-3, rtol=0)
    numeric = finite_difference_forces(kernel, atoms, [0, 5], 1e-3)
    np.testing.assert_allclose(ours.forces_eV_A[[0, 5]], numeric, atol=1e-4, rtol=0)
    numeric = finite_difference_virial(kernel, atoms, 1e-3)
    np.testing.assert_allclose(ours.virial_eV, numeric, atol=2e-3, rtol=0)


def test_two_ions_beyond_the_cutoff_obey_coulomb(charged, in_torch):
    for potential in (load_potential(charged), in_torch):
        curve = Curves(potential).dimer(("Na", "Cl"))
        far = curve.distances_A > 4.5
        exact_eV = -COULOMB_EV_A * Q * Q / curve.distances_A[far]
        np.testing.assert_allclose(curve.energies_eV[far], exact_eV, rtol=1e-10)


def test_a_plain_metatomic_engine_has_the_whole_energy(charged, in_torch):
    from metatomic_ase import MetatomicCalculator

    atoms = salt()
    (ours,) = load_potential(charged).evaluate(atoms, virial=True)
    atoms.calc = MetatomicCalculator(
        in_torch.model, check_consistency=True, uncertainty_threshold=None
    )
    stress = atoms.get_stress(voigt=False)
    np.testing.assert_allclose(-stress * atoms.get_volume(), ours.virial_eV, atol=2e-3)
    np.testing.assert_allclose(atoms.get_forces(), ours.forces_eV_A, atol=5e-5)
    assert atoms.get_potential_energy() == pytest.approx(ours.energy_eV, abs=2e-4)


def test_an_engine_with_ghost_atoms_is_refused(in_torch):
    systems = in_torch.batch([salt()], False).systems
    some = Labels(["system", "atom"], torch.tensor([[0, 0], [0, 1]], dtype=torch.int32))
    with pytest.raises(torch.jit.Error, match="no ghost atoms"):
        in_torch.run(systems, ["energy"], True, some)


def test_a_slab_is_refused_and_a_background_is_named(charged):
    potential, slab = load_potential(charged), salt()
    slab.pbc = [True, True, False]
    with pytest.raises(QuorumError, match="TTF, but charges need TTT or FFF"):
        potential.evaluate(slab)
    potential.evaluate([cluster(), Atoms("Na")])
    with pytest.warns(UserWarning, match=r"charge \+0.812 e, and gets a uniform background"):
        potential.evaluate(salt()[:-1])


def test_a_swap_has_the_long_range(charged):
    potential, atoms = load_potential(charged), salt((4, 2, 2))
    energies = LocalEnergies(freeze(potential, atoms), atoms.numbers)
    swapped = atoms.copy()
    swapped.numbers[[0, 65]] = 17, 11
    before, after = (x.member_energies_eV for x in potential.evaluate([atoms, swapped]))
    np.testing.assert_allclose(energies.difference_eV(((0, 17), (65, 11))), after - before)


def test_a_calibrated_file_and_a_member_keep_the_charges(charged, in_torch, tmp_path):
    members = in_torch.evaluate(salt())[0].member_energies_eV
    assemble([in_torch], tmp_path / "scaled.pt", description="scaled", alpha=2.0)
    scaled = load_potential(tmp_path / "scaled.pt")
    assert isinstance(scaled, CompiledPotential) and needs_kspace(tmp_path / "scaled.pt")
    found = scaled.evaluate(salt())[0].member_energies_eV
    np.testing.assert_allclose(found, 2 * members - members.mean(), atol=2e-4, rtol=0)
    assert main(["import", str(charged), "--member", "2", "-o", str(tmp_path / "one.pt")]) == 0
    (one,) = load_quietly(tmp_path / "one.pt").evaluate(salt())
    assert one.energy_eV == pytest.approx(members[2], abs=3e-4)


@pytest.mark.slow
def test_files_with_other_charges_or_a_baseline_compute_their_own(in_torch, tmp_path):
    other = write_charged(tmp_path / "other.pt", {"Na": 0.7, "Cl": -0.7}, n_members=1)
    files = [str(in_torch.path), str(other)]
    parts = [load_quietly(path).evaluate(salt())[0].member_energies_eV for path in files]
    assemble([in_torch, MetatomicPotential(other)], tmp_path / "both.pt", description="both")
    assert main(["baseline", *files, "--sigma", "0.1", "-o", str(tmp_path / "based.pt")]) == 0
    both, based = (
        load_potential(tmp_path / x).evaluate(salt())[0] for x in ("both.pt", "based.pt")
    )
    np.testing.assert_allclose(both.member_energies_eV, np.concatenate(parts), atol=2e-4, rtol=0)
    assert based.baseline_energy_eV == pytest.approx(parts[1][0], abs=2e-4)
    assert not needs_kspace(tmp_path / "both.pt") and not needs_kspace(tmp_path / "based.pt")


def test_the_kernel_leaves_a_later_format_to_its_own_code(tmp_path, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr("quorum_md.models.density._charged.CHARGED_FORMAT", 3)
        later = write_charged(tmp_path / "later.pt")
    assert isinstance(load_potential(later), MetatomicPotential)
