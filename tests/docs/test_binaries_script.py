"""The scripts behind the table of eight binaries, and behind the survey of melting points."""

import csv
import json
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk

import quorum_md
from quorum_md.cli import main
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.input import read_phases

FOLDER = Path(__file__).parents[2] / "examples" / "12-validation"
sys.path.append(str(Path(__file__).parents[1] / "diagram"))
from made_up_binaries import write_system  # noqa: E402


@pytest.fixture
def binaries(monkeypatch):
    monkeypatch.syspath_prepend(FOLDER)
    before = {*sys.modules}
    import binaries

    yield binaries
    for name in {*sys.modules} - before:
        if Path(getattr(sys.modules[name], "__file__", None) or "").parent == FOLDER:
            del sys.modules[name]


def test_every_job_is_a_valid_run_file_with_default_boxes(binaries, tmp_path, monkeypatch):
    monkeypatch.setattr(binaries, "read_kim_table", lambda _: b"table")
    assert len(binaries.JOBS) == 8
    for name, job in binaries.JOBS.items():
        binaries.write_files(tmp_path / name, job, "")
        system = read_system(str(tmp_path / name / "phases.toml"))
        assert list(system.axis) == job["elements"][:2]
        assert not any(word in job["input"] for word in ("atoms", "[goal]", "[run]"))
        assert "published" in job or {*job["check"]["phases"]} <= {x.name for x in system.phases}


def test_the_page_has_the_stored_outcomes(binaries):
    page = (FOLDER / "tables.md").read_text(encoding="utf-8")
    assert binaries.format_table(json.loads(binaries.STORED.read_text())) in page


def test_the_fractions_of_a_crystal_beside_its_melt(binaries):
    tie_line = sys.modules["tie_line"]
    box = bulk("H", "fcc", 3.6, cubic=True) * (4, 4, 16)  # a dump has types for atomic numbers
    is_melt = box.positions[:, 2] > 28
    tie_line.set_fraction(box, is_melt, ("H", "He"), 0.4)
    box.rattle(0.15)
    box.positions[is_melt, :2] = np.random.default_rng(0).uniform(0, 14.4, (is_melt.sum(), 2))
    crystal, melt = tie_line.measure_fractions(box, np.array([0, 8]))
    assert (crystal, melt) == (0, pytest.approx(0.4, abs=0.04))


@pytest.mark.slow
def test_isotopes_have_the_same_fraction_in_crystal_and_melt(binaries, tmp_path):
    """Only the zeros of energy of the two types differ."""
    (tmp_path / "in.potential").write_text(
        "pair_style morse/smooth/linear 4.2\npair_coeff * * 0.5 1.5 2.62\n"
        "variable offset atom 0.1*(type==2)\nvariable zero equal 0\n"
        "fix offset all addforce v_zero 0 0 energy v_offset\nfix_modify offset energy yes\n"
    )
    job = {"elements": ["Cu", "Ag"], "check": {"lattice": "Cu fcc 3.7", "repeats": [3]}}
    fraction, error = binaries.run_partition(tmp_path, job, 1000.0, [0.2, 0.0], guess=0.5)
    assert abs(fraction - 0.2) < 0.006 and 0.0004 < error < 0.004


@pytest.mark.slow
def test_a_run_gives_its_rows_and_is_not_repeated(binaries, tmp_path, monkeypatch, capsys):
    starts = []

    def run_made_up(work, ranks, *options):
        starts.append(work)
        monkeypatch.chdir(work)
        return main(["phases", write_system(monkeypatch, work, "narrowed"), *options]), 120

    monkeypatch.setattr(binaries, "read_kim_table", lambda _: b"table")
    monkeypatch.setattr(binaries, "run_phases", run_made_up)
    monkeypatch.setattr(binaries, "run_coexistence", lambda *_: [[0.05, 0.002], [0.2, 0.01]])
    monkeypatch.setattr(binaries, "run_partition", lambda *_: [0.03, 0.002])
    monkeypatch.setitem(binaries.JOBS["cu-ag"], "check", {"phases": ["alpha", "liquid"]})
    monkeypatch.setattr(binaries, "STORED", tmp_path / "measured.json")
    for option in ("--later", "--store"):
        monkeypatch.setattr(sys, "argv", ["", "cu-ag", "--folder", str(tmp_path), option])
        binaries.main()
    outcome = json.loads(binaries.STORED.read_text())["cu-ag"]
    assert (len(starts), outcome["code"], outcome["differences"]) == (1, 0, [])
    table = binaries.format_table({"cu-ag": outcome})
    assert table in capsys.readouterr().out
    assert "| eutectic: liquid → alpha + beta |" in table and "missed" not in table
    assert "coexistence: 0.030 ± 0.002, 0.200 ± 0.010" in table


def test_a_job_is_stopped_by_the_processor_time_of_all_its_starts(binaries, tmp_path, monkeypatch):
    """The job waits without work, and then has a child do the work."""
    script = "trap 'kill $!; wait $!; exit 3' TERM; sleep 1.2; yes > /dev/null & wait"
    monkeypatch.setattr(binaries, "QUORUM", ["bash", "-c", script])
    (tmp_path / "seconds").write_text("59.8\n")
    code, seconds = binaries.run_phases(tmp_path, 1, most_minutes=1)
    assert code == 3 and 60 <= seconds <= 62


SILICON = "1\nSi Si 15.284848 0.60222456 4 0 2.0951 45.5322 2.51412 -0.33333333 3.77118 # eV, A\n"


@pytest.fixture
def survey(binaries, tmp_path, monkeypatch):
    """The script, with eight copies of one potential, embedded as OpenKIM does."""
    import survey

    files = {"Si_params": SILICON, "kimspec_edn": '{"species" ["Si"]}'}
    source = "".join(
        f'extern "C" const char {name}[] = {{{",".join(map(str, text.encode()))}}};'
        for name, text in files.items()
    )
    library = tmp_path / "libkim-api-portable-model.so"
    words = ["g++", "-shared", "-xc++", "-", "-o", library]
    subprocess.run(words, input=source, text=True, check=True)
    for name in "ABCDEFGH":
        folder = tmp_path / "lib/kim-api/portable-models" / f"SW_{name}__MO_1"
        folder.mkdir(parents=True)
        (folder / library.name).symlink_to(library)
    (tmp_path / "survey.csv").write_text(survey.STORED.read_text().splitlines()[0] + "\n")
    monkeypatch.setattr(survey, "HERE", tmp_path)
    monkeypatch.setattr(survey, "STORED", tmp_path / "survey.csv")
    return survey


def test_the_survey_gives_lammps_the_parameters_of_stillinger_and_weber(survey, tmp_path):
    survey.write_input(survey.list_jobs(tmp_path)[0], tmp_path)
    epsilon_eV = 2.1682
    exact = 1, 2.0951, 1.8, 21 * epsilon_eV, 1.2, -1 / 3, 7.049556 * epsilon_eV, 0.6022246, 4, 0, 0
    assert [*map(float, (tmp_path / "table").read_text().split()[3:])] == pytest.approx(exact)
    assert read_phases(str(tmp_path / "phases.toml")).settings.search.formula == "Si"


def test_the_survey_resumes_keeps_failures_and_spares_the_reserve(survey, tmp_path, monkeypatch):
    codes = iter([1, 3, *[2] * 7])
    monkeypatch.setattr(survey, "run_phases", lambda *_, **__: (next(codes), 5))
    monkeypatch.setattr(sys, "argv", ["survey.py", "0", "8", "--root", str(tmp_path)])
    with pytest.raises(SystemExit, match="was stopped"):
        survey.main()
    survey.main()
    rows = [*csv.DictReader(survey.STORED.read_text().splitlines())]
    reserved = [job.name for job in survey.list_jobs(tmp_path, is_reserved=True)]
    assert all(row["version"].startswith(quorum_md.__version__) for row in rows)
    assert reserved and [row["code"] for row in rows[:2]] == ["1", "2"]
    assert sorted([row["job"] for row in rows] + reserved) == [f"sw-{x}-Si" for x in "ABCDEFGH"]
