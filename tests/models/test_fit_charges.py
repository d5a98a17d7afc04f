"""`quorum fit --charges`: charges that are known come back, and neutrality is explicit."""

import json

import numpy as np
import pytest
from ase import Atoms
from ase.calculators.singlepoint import SinglePointCalculator
from ase.io import write

from charged_models import CHARGES_E, cluster, salt, write_charged
from quorum_md.cli import main
from quorum_md.cli.values import GIVEN_CHARGES
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models import load_potential
from quorum_md.models.density import training
from quorum_md.models.density.charge_fit import Charges
from quorum_md.models.density.fit import fit_potential
from quorum_md.models.density.training import Training
from quorum_md.models.ewald import Ewald

pytestmark = pytest.mark.filterwarnings("ignore:.*(rests on|uniform background)")
SMALL = {"n_members": 4, "cutoff_A": 4.5, "n_radial": 4, "n_mixed": 6, "n_partners": 3}
SMALL |= {"n_hidden": 12, "threads": 1}
TOSI_FUMI = """units metal
atom_style charge
atom_modify map yes
read_data {data}
set type 1 charge 1
set type 2 charge -1
pair_style born/coul/long 8.5
pair_coeff 1 1 0.2637  0.317 2.340 1.0486 -0.4993
pair_coeff 1 2 0.21096 0.317 2.755 6.9905 -8.676
pair_coeff 2 2 0.15822 0.317 3.170 72.40  -145.43
kspace_style ewald 1e-5
mass * 30
velocity all create 4000 1
fix move all nvt temp 2500 2500 0.1
timestep 0.005
"""


def with_results(atoms, **results):
    atoms.calc = SinglePointCalculator(atoms, **results)
    return atoms


def labelled_by(potential, frames):
    for atoms, x in zip(frames, potential.evaluate(frames, virial=True), strict=True):
        stress = {"stress": -x.virial_eV / atoms.get_volume()} if atoms.pbc.all() else {}
        with_results(atoms, energy=x.energy_eV, forces=x.forces_eV_A, **stress)
    return frames


def gas(symbols, seed, charges_e=None, **info):
    """Atoms at random in a cell, with the forces of their charges."""
    rng = np.random.default_rng(seed)
    atoms = Atoms(symbols, cell=[9, 10, 11], pbc=True, info=info)
    atoms.set_scaled_positions(rng.random((len(atoms), 3)))
    q = np.array([(charges_e or {}).get(name, 0.0) for name in atoms.symbols])
    energies, forces, _ = Ewald(2.5)(atoms, q)
    return with_results(atoms, energy=energies.sum(), forces=forces)


def charges_of(frames, given=None):
    numbers = sorted({z for atoms in frames for z in atoms.numbers})
    return Charges(frames, range(len(frames)), numbers, 4.0, given)


def test_three_charges_and_their_sign_come_back():
    true = {"O": -1.1, "Ti": 1.9, "Ba": 1.4}
    found = charges_of([gas("Ba4Ti4O12", seed, true) for seed in range(12)]).by_element
    assert found == pytest.approx(true, abs=5e-3)
    assert found["Ba"] + found["Ti"] + 3 * found["O"] == pytest.approx(0, abs=1e-12)


def test_data_that_cannot_be_neutral_are_refused_unless_they_state_a_charge():
    true = {"Na": 0.9, "Cl": -0.9}
    frames = [gas("Na8Cl8", seed, true) for seed in range(8)]
    with pytest.raises(QuorumError, match=r"only charges of 0 make structure 8 \(Cl7Na8\)"):
        charges_of([*frames, gas("Na8Cl7", 9, true)])
    with pytest.raises(QuorumError, match=r"structure 8 \(Cl7Na8\) gets \+0.9 e, expected 0"):
        charges_of([*frames, gas("Na8Cl7", 9, true)], true)
    others = [gas("Na8Cl7", 9, true, charge=1), gas("Na", 0)]
    assert charges_of([*frames, *others]).by_element == pytest.approx(true, abs=5e-3)


@pytest.mark.parametrize(
    "given", [{}, {"Na": 1}, {"Na": 1, "Cl": -1, "K": 1}, {"Na": np.nan, "Cl": -1}]
)
def test_given_charges_are_those_of_the_elements(given):
    with pytest.raises(QuorumError, match="for each element of the data, Na Cl"):
        charges_of([gas("NaCl", 0)], given)


def test_charges_as_they_are_printed_are_made_neutral():
    frames = [gas("Ca4F8", 0), gas("Ca8F16", 1)]
    found = charges_of(frames, {"Ca": 1.333, "F": -0.667}).by_element
    assert found == pytest.approx({"Ca": 4 / 3, "F": -2 / 3}, abs=5e-4)
    assert found["Ca"] + 2 * found["F"] == pytest.approx(0, abs=1e-12)
    assert charges_of(frames, {"Ca": 1.4, "F": -0.7}).by_element == {"Ca": 1.4, "F": -0.7}
    with pytest.raises(QuorumError, match=r"gets \+0.04 e, expected 0"):
        charges_of(frames, {"Ca": 1.41, "F": -0.7})


def test_a_vacancy_in_a_large_cell_is_no_rounding():
    atoms = with_results(salt((6, 6, 6))[1:], energy=0.0)
    with pytest.raises(QuorumError, match="gets -1 e, expected 0"):
        charges_of([atoms], {"Na": 1, "Cl": -1})


@pytest.mark.parametrize("given", [None, {"Cu": 1}])
def test_one_element_has_no_charge(given):
    with pytest.raises(QuorumError, match=r"only Cu, whose charge must be 0; leave out --charges"):
        charges_of([gas("Cu4", 0)], given)


@pytest.mark.parametrize("given", [None, 1, "Na=1,Cl=-1"])
def test_python_takes_a_truth_value_or_a_table(given):
    with pytest.raises(QuorumError, match="expected True, False, or such as"):
        fit_potential([], charges=given)


@pytest.mark.parametrize("text", ["Ca=1.6,F=-0.8", "ca=+1,6, f=−0,8", "Ca=1.6 F=-0.8"])
def test_charges_may_be_typed_in_any_way(text):
    assert GIVEN_CHARGES(text) == "Ca=1.6,F=-0.8"


@pytest.mark.parametrize(
    ("words", "said"),
    [
        ("a.xyz --charges Ca=2,F=-1,Ca=3", "each element once"),
        ("--charges a.xyz", "to fit them, put --charges last"),
    ],
)
def test_unclear_charges_are_refused(words, said, capsys, tmp_path):
    assert main(["fit", *words.split(), "-o", str(tmp_path / "a.pt")]) == 2
    assert said in capsys.readouterr().err


@pytest.mark.slow
def test_data_without_charges_give_a_model_without(tmp_path):
    """The kspace of LAMMPS refuses charges that are all 0."""
    frames = labelled_by(
        load_potential(write_charged(tmp_path / "truth.pt", None, strength=0.0)),
        [salt(seed=seed) for seed in range(8)],
    )
    with pytest.warns(QuorumWarning, match="the forces show no charges"):
        result = fit_potential(frames, charges=True, training=Training(1, fence=False), **SMALL)
    result.save(tmp_path / "fitted.pt")
    assert result.charges_e is None and load_potential(tmp_path / "fitted.pt").charges_e is None


def test_slabs_and_energies_alone_are_refused():
    slab = gas("NaCl", 0)
    slab.pbc = [True, True, False]
    with pytest.raises(QuorumError, match=r"structure 0 \(ClNa\): periodic directions TTF"):
        charges_of([slab])
    with pytest.raises(QuorumError, match="are fitted to forces"):
        charges_of([with_results(salt(), energy=0.0)])


@pytest.fixture(scope="module")
def many_body(tmp_path_factory):
    """Cells and a cluster by a network with charges."""
    truth = load_potential(write_charged(tmp_path_factory.mktemp("truth") / "a.pt", strength=1.0))
    frames = [salt((2, 2, 1), seed) for seed in range(40)]
    return labelled_by(truth, [*frames, cluster()[:6]])


@pytest.mark.slow
def test_the_file_has_the_errors_that_the_fit_reports(many_body, tmp_path):
    """The truth is no pair potential, so that the charges change during the training."""
    options = {"held_out": many_body[:6], "training": Training(fence=False), **SMALL}
    result = fit_potential(many_body[6:], charges=True, **options)
    first = Charges(many_body[6:], range(35), [11, 17], 4.5, None).by_element
    off = [abs(x["Na"] - CHARGES_E["Na"]) for x in (first, result.charges_e)]
    assert off[1] < min(0.5 * off[0], 0.02)
    result.save(tmp_path / "fitted.pt")
    found = load_potential(tmp_path / "fitted.pt").evaluate(many_body[:6])
    forces = np.ravel([x.forces_eV_A for x in found])
    np.testing.assert_allclose(result.forces_eV_A[:, 1], forces, atol=2e-4)
    off_eV = [
        x.energy_eV - a.get_potential_energy() for x, a in zip(found, many_body, strict=False)
    ]
    np.testing.assert_allclose(np.diff(result.energies_eV).ravel() * 32, off_eV, atol=1e-3)

    options["training"] = Training(epochs=1, fence=False)
    tuned = fit_potential(many_body[6:], fine_tune=tmp_path / "fitted.pt", **options)
    assert tuned.charges_e == result.charges_e
    assert tuned.report[0].force_rmse_eV_A < 1.5 * result.report[0].force_rmse_eV_A


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:.*resumes after")
def test_a_fit_that_goes_on_has_the_same_charges(many_body, tmp_path, monkeypatch):
    options = {"charges": True, "training": Training(epochs=4, fence=False), **SMALL}
    monkeypatch.setattr(training, "_KEEP_S", 0.0)
    whole = fit_potential(many_body, kept_state=tmp_path / "state", **options)
    again = fit_potential(many_body, kept_state=tmp_path / "state", **options)
    assert again.charges_e == whole.charges_e and again.alpha == whole.alpha


@pytest.mark.slow
def test_the_charges_of_tosi_and_fumi_come_back(tmp_path, capsys):
    from lammps import lammps

    start, frames, data = salt((2, 2, 2)), [], tmp_path / "start.data"
    start.set_cell([13, 13, 13], scale_atoms=True)
    write(data, start, format="lammps-data", specorder=["Na", "Cl"], atom_style="charge")
    with lammps(cmdargs=["-screen", "none", "-log", "none"]) as lmp:
        lmp.commands_string(TOSI_FUMI.format(data=data))
        for _ in range(20):
            lmp.command("run 25")
            x, f = (np.reshape(lmp.gather_atoms(name, 1, 3), (-1, 3)) for name in "xf")
            atoms = Atoms(start.numbers, x, cell=start.cell, pbc=True)
            frames.append(with_results(atoms, energy=lmp.get_thermo("pe"), forces=f))
    write(tmp_path / "melt.extxyz", frames, parallel=False)
    words = f"fit {tmp_path}/melt.extxyz -o {tmp_path}/m.pt --members 4 --epochs 4 --threads 1"
    assert main([*words.split(), "--hidden", "8", "--json", "-", "--charges"]) == 0
    said = capsys.readouterr()
    assert json.loads(said.out)["charges_e"] == pytest.approx({"Na": 1, "Cl": -1}, abs=5e-3)
    assert "Charges in e: Na +" in said.err
    assert main([*words.split(), "--charges", "Na=1,Cl=-0.9"]) == 2
    assert "gets +3.2 e, expected 0" in capsys.readouterr().err
