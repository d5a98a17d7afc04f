"""A kept result belongs to its input, and a loop keeps within its budget."""

import json
import shutil

import numpy as np
import pytest
from ase.build import bulk
from ase.io import read, write
from dft_tools import change, labelled, prepare, run_loop

from quorum_md.base.files import read_json, write_json
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.learning.common.cells import STRAINS, scaled
from quorum_md.models.dft.guards import disagreement
from quorum_md.units import EV_A3_GPA


@pytest.fixture
def folder(tmp_path):
    return prepare(tmp_path)


@pytest.fixture(scope="module")
def nine_results(tmp_path_factory):
    folder = prepare(tmp_path_factory.mktemp("begun"))
    assert run_loop(folder)[0] == 3
    change(folder / "learn.toml", "calculations = 9", "calculations = 11")
    return folder


@pytest.fixture
def begun(nine_results, tmp_path):
    """A folder with nine results, which may have two more."""
    return shutil.copytree(nine_results, tmp_path / "begun")


def n_results(folder):
    return len(read(folder / "learn" / "labels.extxyz", ":"))


@pytest.mark.parametrize("budget", [2, 7, 21])
def test_a_small_budget_ends_with_a_sentence(folder, budget):
    change(folder / "learn.toml", "calculations = 9", f"calculations = {budget}")
    code, said, inputs = run_loop(folder)
    assert (code, len(inputs)) == (3, budget) and f"all {budget} DFT calculations" in said


def test_comments_are_no_settings(begun):
    change(begun / "dft.sh", "01:00:00", "04:00:00")
    change(begun / "label.py", "import", '"""A docstring."""\n# a comment\nimport')
    assert "changed" not in run_loop(begun)[1] and n_results(begun) == 11


@pytest.mark.parametrize(
    "name, old, new",
    [("dft.sh", "python", "srun python"), ("INCAR", "400", "400\nNCORE = 4"),
     ("learn.toml", "sh dft.sh", "sh -e dft.sh")],
)  # fmt: skip
def test_a_harmless_change_costs_one_calculation(begun, name, old, new):
    change(begun / name, old, new)
    _, said, inputs = run_loop(begun)
    assert "the result is the same" in said and (len(inputs), n_results(begun)) == (2, 10)
    assert "changed" not in run_loop(begun)[1]


@pytest.mark.parametrize(
    "name, found", [("offset_eV", "energy by 1 meV per atom"), ("tension_eV_A3", "stress by 0.16")]
)
def test_other_settings_behind_a_job_script_are_refused(begun, name, found, capsys):
    change(begun / "settings.py", f"{name} = 0.0", f"{name} = 0.001")
    assert main(["learn", str(begun / "learn.toml"), "--status"]) == 3
    assert "not known: settings.py has changed" in capsys.readouterr().out
    with pytest.raises(QuorumError, match=rf"settings\.py: has changed.*{found}"):
        run_loop(begun)
    change(begun / "settings.py", "0.001", "0.0")
    assert run_loop(begun)[0] == 3 and n_results(begun) == 10


def test_settings_that_change_while_it_runs_are_not_mixed(folder):
    change(folder / "learn.toml", "calculations = 9", "calculations = 20")

    def edit(atoms):
        if atoms.get_forces().max() > 0.01:
            (folder / "settings.py").write_text("offset_eV = 0.05\n")
        return atoms

    with pytest.raises(QuorumError, match="energy by 50 meV"):
        run_loop(folder, after=edit)
    prepare(folder)
    change(folder / "learn.toml", "calculations = 9", "calculations = 13")
    run_loop(folder)
    for atoms in (frames := read(folder / "learn" / "labels.extxyz", ":")):
        assert abs(atoms.get_potential_energy() - labelled(atoms).get_potential_energy()) < 1e-6
    assert len(frames) == 12


def test_a_log_that_calculations_write_is_no_setting(folder):
    (folder / "label.py").write_text('open("../../../calls.txt", "a")\n')
    (log := folder / "calls.txt").write_text("earlier\n")

    def count(atoms):
        log.write_text(log.read_text() + "call\n")
        return atoms

    assert "changed" not in run_loop(folder, after=count)[1] and n_results(folder) == 9


def test_a_mended_script_repeats_the_failures(folder):
    def without_forces(atoms):
        del atoms.calc.results["forces"]
        return atoms

    code, said, _ = run_loop(folder, after=without_forces)
    assert code == 4 and "the output has no forces; fix it and start again" in said
    change(folder / "label.py", "settings", "settings, ase")
    assert run_loop(folder)[0] == 3 and n_results(folder) == 9
    assert not list(folder.glob("learn/dft/*/failed.txt"))


def magnetic():
    cell = bulk("Cu", a=3.62)
    cell.set_initial_magnetic_moments([1.0])
    return cell


@pytest.mark.parametrize("version", [0, 1])
@pytest.mark.parametrize("cell", [bulk("Al", a=3.62), bulk("Cu", "bcc", a=2.9), magnetic()])
def test_another_crystal_is_refused(begun, cell, version, capsys):
    if version == 0:
        content = read_json(path := begun / "learn" / "rounds.json", "")
        write_json(path, {key: content[key] for key in ("dft", "average", "rounds")})
        assert main(["learn", str(begun / "learn.toml"), "--status"]) == 3
    write(begun / "cell.xyz", cell, format="extxyz")
    change(begun / "learn.toml", "lattice_parameter:fcc", "volume")
    for options in ([], ["--status"], ["--check"]):
        assert main(["learn", str(begun / "learn.toml"), *options]) == 2
        assert "cell.xyz has another crystal" in capsys.readouterr().err


def test_another_guess_of_the_volume_is_the_same_crystal_but_other_k_points_are_not(begun):
    write(begun / "cell.xyz", bulk("Cu", a=3.65), format="extxyz")
    assert run_loop(begun)[0] == 3
    change(begun / "learn.toml", "atoms = 4", "atoms = 4\nk_points = [4, 4, 4]")
    with pytest.raises(QuorumError, match="k_points: has changed"):
        run_loop(begun)


def test_a_newer_format_is_refused(begun):
    content = read_json(path := begun / "learn" / "rounds.json", "")
    assert (content["format"], content["version"]) == ("quorum-md rounds", 5)
    write_json(path, content | {"version": 6})
    with pytest.raises(QuorumError, match="version 6.*update quorum-md"):
        run_loop(begun)


@pytest.mark.parametrize("offset_eV", [0.0, 0.01])
def test_earlier_results_of_other_names_are_compared_once(folder, offset_eV):
    atoms = bulk("Cu", a=3.62, cubic=True)
    atoms.rattle(0.05)
    results = labelled(atoms, offset_eV).calc.results
    atoms.info["REF_energy"], atoms.arrays["REF_forces"] = results["energy"], results["forces"]
    write(folder / "earlier.extxyz", atoms)
    change(folder / "learn.toml", "= 9", '= 4\nk_points = [4, 4, 4]\nresults = "earlier.extxyz"')
    if offset_eV:
        with pytest.raises(QuorumError, match="earlier.extxyz: .* energy by 10 meV"):
            run_loop(folder)
        return
    assert [len(x.info["kpts"]) for x in run_loop(folder)[2]] == [16] * 3
    change(folder / "learn.toml", "calculations = 4", "calculations = 6")
    assert len(run_loop(folder)[2]) == 3 and n_results(folder) == 5


def test_a_stress_of_zeros_is_none(folder):
    def zeros(atoms):
        atoms.calc.results["stress"] *= 0
        return atoms

    assert run_loop(folder, after=zeros)[0] == 3
    assert "stress" not in (folder / "learn" / "labels.extxyz").read_text()


@pytest.mark.parametrize("cure", ["cutoff", "stress"])
def test_a_low_cutoff_is_told_after_seven_results(folder, cure):
    change(folder / "settings.py", "A3 = 0.0", f"A3 = {2.8 / EV_A3_GPA}")
    code, said, inputs = run_loop(folder)
    assert (code, len(inputs)) == (4, 7) and "by 2.8 GPa" in said and "raise the cutoff" in said
    if cure == "cutoff":
        (folder / "settings.py").write_text("offset_eV = -0.1\n")
    else:
        change(folder / "learn.toml", "atoms = 4", "atoms = 4\nstress = false")
    code, said, inputs = run_loop(folder)
    assert code == 3 and len(inputs) == {"cutoff": 9, "stress": 3}[cure] and "GPa" not in said
    assert (folder / "learn" / "former-01" / "labels.extxyz").exists() == (cure == "cutoff")


def test_mended_units_begin_anew(folder):
    def in_kbar(atoms):
        atoms.calc.results["stress"] *= 10 * EV_A3_GPA
        return atoms

    code, said, _ = run_loop(folder, after=in_kbar)
    assert code == 4 and "kbar" in said
    change(folder / "label.py", "settings", "settings, ase")
    assert run_loop(folder)[0] == 3 and n_results(folder) == 9


def test_the_error_of_the_tension_is_true():
    """Energies scatter where the number of plane waves changes; that is no tension."""
    rng, cell, z = np.random.default_rng(0), bulk("Cu", a=3.62), []
    exact = [labelled(scaled(cell, 1 + strain), tension_eV_A3=0.01) for strain in STRAINS]
    energies_eV = [atoms.get_potential_energy() for atoms in exact]
    for _ in range(200):
        for atoms, energy_eV in zip(exact, energies_eV, strict=True):
            atoms.calc.results["energy"] = energy_eV + rng.normal(0, 0.002)
        found = disagreement(exact, cell.get_volume())
        z.append((found.tension_eV_A3 - 0.01) / found.error_eV_A3)
    assert abs(np.mean(z)) < 0.3 and 1.05 < np.std(z) < 1.55  # Student's t of 5 degrees has 1.29


def test_moments_and_charges_reach_every_calculation(folder):
    """Layers of opposite moments: each atom has that of its layer."""
    cell = bulk("Cu", a=3.62, orthorhombic=True)
    cell.set_initial_magnetic_moments([2.0, -2.0])
    cell.set_initial_charges([0.5, -0.5])
    write(folder / "cell.xyz", cell, format="extxyz")
    change(folder / "learn.toml", "calculations = 9", "calculations = 21")
    _, said, inputs = run_loop(folder)
    assert len(inputs) == 21 and said.count("the output has no magnetic moments") == 1
    for atoms in inputs:
        steps = np.rint(atoms.cell @ np.linalg.inv(cell.cell))
        layers = np.rint(2 * (atoms.get_scaled_positions(wrap=False) @ steps)[:, 2]) % 2
        assert atoms.get_initial_magnetic_moments().tolist() == (2 - 4 * layers).tolist()
        assert atoms.get_initial_charges().tolist() == (0.5 - layers).tolist()
    assert json.loads((folder / "learn" / "rounds.json").read_text())["crystal"]["initial_magmoms"]
    assert run_loop(folder)[::2] == (3, [])  # a second start reads them again
