"""The search for crystals with a LAMMPS script, against the lattice sums of Lennard-Jones."""

import shutil
import signal
import sys
from collections import Counter
from pathlib import Path

import pytest
from ase.build import bulk
from dft_tools import change
from mpi4py import MPI

import forked
from quorum_md import phase_diagram
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.phases import analyse, run
from quorum_md.phases.execution.preparation import describe_input, find_phases
from quorum_md.phases.search import by_potential
from quorum_md.phases.search.search import read_finished_search
from quorum_md.phases.search.unfinished import UnfinishedSearch
from quorum_md.phases.system.input import read_phases

SCRIPT = "pair_style lj/cut 20\npair_coeff 1 1 0.01 3.4\npair_modify shift yes\n"
SUMS = {"fcc": (14.45392, 12.13188), "bcc": (12.25367, 9.11418), "sc": (8.40192, 6.20215)}
OTHERS = ["diamond", "beta-Sn", "omega", "alpha-Ga"]


@pytest.fixture(autouse=True)
def run_file(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("in.lj").write_text(SCRIPT)
    Path("phases.toml").write_text(
        f'[potential]\nscript = "in.lj"\n[search]\nformula = "Ar"\nleave_out = {OTHERS}\n'
    )


def search():
    find_phases(read_phases("phases.toml"), MPI.COMM_SELF)
    return {x.name: x for x in read_finished_search("phases.toml").relaxed}


def test_the_crystals_have_their_exact_energies():
    with pytest.raises(QuorumError, match="search for crystals has not ended"):
        analyse("phases.toml")
    found = search()
    for name, (sixth, twelfth) in SUMS.items():  # the cutoff takes 1 %
        assert found[name].enthalpy_eV == pytest.approx(-0.005 * sixth**2 / twelfth, rel=0.015)
    assert found["bcc"].above_hull_meV == pytest.approx(3.73, abs=0.15)
    assert found["fcc"].is_observed and analyse("phases.toml").shortfalls
    change("in.lj", "0.01", "0.02")
    assert search()["fcc"].enthalpy_eV == pytest.approx(2 * found["fcc"].enthalpy_eV, rel=0.003)


def test_a_cell_that_relaxes_into_a_left_out_crystal_is_left_out():
    Path("in.lj").write_text("pair_style eam/fs\npair_coeff * * Al_mm.eam.fs Al\n")
    strained = bulk("Al", cubic=True)
    strained.set_cell([4.0, 4.0, 4.3], scale_atoms=True)
    strained.write("strained.extxyz")
    change("phases.toml", '"Ar"', '"Al"\nfiles = ["strained.extxyz"]')
    change("phases.toml", "'diamond'", "'diamond', 'fcc'")
    assert search()["strained"].remark == "the same as fcc"


def test_a_check_and_a_faulty_script_write_nothing():
    change("in.lj", "20", "7.5")
    text = "\n".join(describe_input("phases.toml", MPI.COMM_SELF))
    assert "as it occurs in nature" in text and "the run will begin with the range" in text
    change("in.lj", "lj/cut", "lj/cat")
    with pytest.raises(QuorumError, match=r"\[potential\].*lj/cat"):
        search()
    assert not Path("phases").exists()


@pytest.mark.parametrize("formula", ["Kr", "Ar-Kr", "ArKr"])
def test_another_formula_leaves_the_search_of_a_folder_with_runs(formula):
    change("in.lj", "20", "7.5")
    search()
    Path("phases/melt/states").mkdir(parents=True)
    Path("phases/melt/states/0.npz").touch()
    before = {path: path.read_bytes() for path in Path("phases/search").iterdir()}
    change("phases.toml", f'"Ar"\nleave_out = {OTHERS}', f'"{formula}"')
    for start in (search, lambda: describe_input("phases.toml", MPI.COMM_SELF)):
        with pytest.raises(QuorumError, match=f'formula: got "{formula}", but .* has runs of Ar;'):
            start()
    assert {path: path.read_bytes() for path in Path("phases/search").iterdir()} == before


def test_ranks_that_do_not_fit_the_jobs_are_refused_before_the_search(capsys):
    change("in.lj", "20", "7.5")
    change("phases.toml", "[search]", "ranks_per_job = 2\n[search]")
    for options in (["--check", "--ranks", "3"], ["--ranks", "3"], []):
        assert main(["phases", "phases.toml", *options]) == 2
        assert "ranks_per_job: 2 does not divide" in capsys.readouterr().err
    assert not Path("phases").exists()
    assert main(["phases", "phases.toml", "--check"]) == 0
    assert "needs a multiple of 2 ranks" in capsys.readouterr().out


def run_on_two_ranks(*words):
    programs = Path(sys.executable).parent
    return forked.run([programs / "mpiexec", "-n", "2", *words], capture_output=True, text=True)


@pytest.mark.parametrize(("options", "code", "n_tables"), [(["--check"], 0, 1), ([], 3, 0)])
def test_the_time_limit_ends_a_search_but_no_check(options, code, n_tables):
    change("in.lj", "20", "7.5")
    change("phases.toml", "[search]", '[output]\ntime_limit = "00:00:01"\n[search]')
    late = "from quorum_md import cli; from quorum_md.cli import phases; "
    late += "phases.find_first_start = lambda: -9.0; raise SystemExit(cli.main())"
    done = run_on_two_ranks(sys.executable, "-c", late, "phases", "phases.toml", *options)
    assert done.returncode == code, done.stderr
    assert done.stdout.count("as it occurs in nature") == n_tables


def test_two_ranks_find_the_crystals_of_one():
    change("in.lj", "20", "7.5")
    alone = search()
    shutil.rmtree("phases")
    module = "quorum_md.learning.surrogate.alone"
    done = run_on_two_ranks(sys.executable, "-m", module, "phases.toml", "search")
    assert done.returncode == 0 and done.stdout.count("as it occurs in nature") == 1, done.stderr
    assert {x.name: x for x in read_finished_search("phases.toml").relaxed} == alone


def test_a_stopped_search_keeps_its_crystals(monkeypatch):
    change("in.lj", "20", "7.5")
    whole = search()
    shutil.rmtree("phases")
    names, descend = [], by_potential.descend

    def descend_and_signal(box, relaxation):
        names.append(relaxation.candidate.name)
        if len(names) == 3:
            signal.raise_signal(signal.SIGUSR1)
        return descend(box, relaxation)

    monkeypatch.setattr(by_potential, "descend", descend_and_signal)
    assert run("phases.toml", MPI.COMM_SELF) == 3
    with open("phases/search/unfinished/0.jsonl", "a") as stream:
        stream.write('\n{"format": "quorum-md unfini')  # as after a kill
    assert search() == whole and not Path("phases/search/unfinished").exists()
    assert Counter(names) == Counter([*{*names}, names[2]]) and len(names) == 6


def test_a_stopped_search_of_another_potential_is_void(monkeypatch):
    change("in.lj", "20", "7.5")
    with monkeypatch.context() as own:
        own.setattr(UnfinishedSearch, "remove", lambda _: None)
        before = search()["fcc"]
    change("in.lj", "0.01", "0.02")
    assert search()["fcc"].enthalpy_eV == pytest.approx(2 * before.enthalpy_eV, rel=0.003)


@pytest.mark.slow
def test_a_formula_and_a_script_give_the_melting_point():
    """Mendelev et al., Philos. Mag. 88, 1723 (2008), have 926 K by coexistence."""
    Path("in.al").write_text("pair_style eam/fs/opt\npair_coeff * * Al_mm.eam.fs Al\n")
    diagram = phase_diagram(script="in.al", formula="Al", ranks=2)
    (point,) = diagram.transitions
    assert point.title == "fcc → melt" and point.verdict == "ok" and not diagram.shortfalls
    assert abs(point.mean - 926) < 3 * point.sampling_error < 15
    assert any(note.startswith("hcp is left out") for note in diagram.notes)
