"""A process loads a model once, and again only if its files have changed."""

from contextlib import chdir

import pytest
from ase.calculators.emt import EMT

from lammps_tools import NIOBIUM, run_lammps
from morse_members import read_counts, write_members
from quorum_md.errors import QuorumWarning
from quorum_md.models import load_potential
from quorum_md.models.loaded import LoadedModel, load_once
from toy_models import LennardJones, export

SINGLE = "from ase.calculators.emt import EMT\nmembers = EMT()\n"


def format_box(model):
    commands = f"pair_style quorum {model}\npair_coeff * * Nb\nthermo_style custom step pe\nrun 0\n"
    return f"clear\n{NIOBIUM}{commands}"


@pytest.mark.parametrize("ranks", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_lammps_loads_python_members_again_only_after_a_change(tmp_path, ranks):
    write_members(tmp_path, [[0.1, 1, 3, 4]])
    box = format_box("members.py")
    run = run_lammps(f"{box * 2}print '0.2 1 3 4' file weights.txt\n{box * 2}", tmp_path, ranks)
    first_eV, *others_eV = (x["PotEng"][0] for x in run.tables())
    assert others_eV == pytest.approx([first_eV, 2 * first_eV, 2 * first_eV])
    assert read_counts(tmp_path)["L"] == 2
    assert "files of the members: weights.txt" in run.output
    assert "Communication cutoff" not in run.output


def test_a_kept_torch_model_gives_way_to_a_new_file(tmp_path):
    for name, depth_eV in ("a", 0.1), ("b", 0.2):
        export(LennardJones(2.6, depth_eV, 4.0, [1.0, 1.1]), tmp_path / f"{name}.pt", [41], 4.0)
    box = format_box("a.pt")
    run = run_lammps(f"{box * 2}shell mv b.pt a.pt\n{box}", tmp_path)
    first_eV, *others_eV = (x["PotEng"][0] for x in run.tables())
    assert others_eV == pytest.approx([first_eV, 2 * first_eV])


@pytest.mark.parametrize(
    ("model", "line", "changed"),
    [
        ("m1.py", "", "m1.py"),
        ("m*.py", "", "m2.py"),
        ("m1.py", "len('weights')", "weights"),  # as a library in C would get it
        ("m1.py", "(Path() / 'weights').read_text()", "weights"),
        ("m1.py", "[*Path().glob('*.pb')]", "new.pb"),
        ("m1.py", "import helper_of_members", "helper_of_members.py"),
    ],
)
def test_changes_that_make_a_model_stale(tmp_path, model, line, changed):
    (tmp_path / "m1.py").write_text(f"{SINGLE}from pathlib import Path\n{line}\n")
    if changed.removesuffix(".py") in line:
        (tmp_path / changed).write_text("1")
    with chdir(tmp_path):
        loaded = LoadedModel(model, "cpu", None, None)
        (tmp_path / "log.lammps").write_text("")
        assert loaded.is_current()
        (tmp_path / changed).write_text(SINGLE)
        assert not loaded.is_current()


def test_python_keeps_a_model_until_it_changes(tmp_path):
    write_members(tmp_path, [[0.1, 1, 3, 4]])
    name = str(tmp_path / "members.py")
    assert load_once(name) is load_once(name)
    (tmp_path / "weights.txt").write_text("0.1 1 3 4\n0.2 1 3 4")
    assert load_once(name).n_members == 2


@pytest.mark.parametrize(("key", "value"), [("device", "cuda"), ("dtype", "float32")])
def test_a_device_or_dtype_that_calculators_lack_gives_a_warning(key, value):
    members = [EMT(), EMT()]
    for source in (members, load_potential(members)):
        with pytest.warns(QuorumWarning, match=f"{key}: got {value}"):
            assert load_potential(source, **{key: value}).n_members == 2
    for member in members:
        setattr(member, key, value)
    assert load_potential(members, **{key: value}).n_members == 2
