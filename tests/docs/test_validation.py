"""The validation page shows what was measured, and its runs can be repeated."""

import json
import os
import re
import runpy
import shutil
import subprocess
import sys
import tomllib
from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.eam import EAM
from PIL import Image
from scipy.signal import lfilter

from quorum_md.learning.diagrams.teachers import SURVEYED, describe_typical_miss
from quorum_md.phases.blocks.reference import of_fluid_eV
from quorum_md.pinning.input import read_pin

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "examples" / "12-validation"
MEASURED = json.loads((FOLDER / "measured.json").read_text())


@pytest.fixture
def script(monkeypatch):
    """The names of validate.py."""
    monkeypatch.syspath_prepend(FOLDER)
    yield runpy.run_path(str(FOLDER / "validate.py"))
    for name in ("measure", "model_errors", "verified", "water", "zhou"):
        del sys.modules[name]


def test_the_page_has_every_row_as_it_was_measured(script, tmp_path):
    rows, page = script["rows_of"](MEASURED), script["PAGE"].read_text()
    assert len(rows) == len(tomllib.loads((FOLDER / "published.toml").read_text())["row"])
    assert set(MEASURED) == set(script["RUNS"])
    assert script["with_tables"](page, MEASURED) == page
    assert all(row.line() in page for row in rows)
    script["draw"](rows, tmp_path / "validation.png")
    with Image.open(tmp_path / "validation.png") as new:
        with Image.open(ROOT / "docs" / "validation.png") as shown:
            assert new.size == shown.size


def test_the_summary_has_the_figures_of_the_table(script):
    rows = script["melting_from_dft"](MEASURED)
    misses = [abs(x.ours[0] / x.truth[0] - 1) for x in rows if x.ours and x.ours[2] == "ok"]
    cells = f"| {len(misses)} of {len(rows)} | {100 * max(misses):.1f} % |"
    assert cells in script["SUMMARY"].read_text()


def test_the_readme_has_the_ratios_of_the_comparison_with_calphy():
    page = (ROOT / "docs/reference/speed.md").read_text().partition("Comparison with calphy")[2]
    rows = re.findall(r"(?m)^\|.* (\d+) \| \d+ \|$", page.partition("\n## ")[0])
    ours, *others = map(float, rows)
    ratios = f"[{min(others) / ours:.0f} to {max(others) / ours:.0f} times less]"
    assert ratios in (ROOT / "README.md").read_text()


def test_the_page_has_the_numbers_of_the_survey(script, tmp_path):
    survey = runpy.run_path(str(FOLDER / "survey_page.py"))
    page, tables = (path.read_text() for path in survey["PAGES"])
    assert survey["fill_page"](page) == page and "<!-- checks -->" in page
    assert survey["fill_page"](tables) == tables and "<!-- binaries -->" in tables
    outcomes = [*map(survey["name_outcome"], survey["read_measured"](survey["binary_survey"]))]
    assert f"| {survey['ALL_OK']} | {outcomes.count(survey['ALL_OK'])} |" in page
    survey["draw_deviations"](tmp_path / "survey.png")
    assert (tmp_path / "survey.png").exists()


def test_the_guide_and_the_results_state_the_misses_of_the_surveyed_teachers(script, tmp_path):
    survey = runpy.run_path(str(FOLDER / "teachers_page.py"))
    page = survey["PAGE"].read_text()
    assert survey["fill_page"](page) == page and "<!-- teachers -->" in page
    codes = [x for x in survey["METHODS"] if survey["read_results"](x)]
    assert SURVEYED == {survey["METHODS"][x]: survey["summarise_misses"](x) for x in codes}
    for text in describe_typical_miss("DIEP")[0], page, (ROOT / "README.md").read_text():
        assert f"a median of {SURVEYED['DIEP'].median_size} %" in text
    survey["draw"](tmp_path / "teachers.png")


@pytest.mark.parametrize("seed", [1, 2])
def test_melting_points_in_default_boxes_lie_within_their_errors(script, seed):
    names, misses, errors = runpy.run_path(str(FOLDER / "survey_page.py"))["read_deviations"](seed)
    assert len(names) >= 10 and np.sqrt(np.mean((misses / errors) ** 2)) <= 1.3


def test_melting_points_in_default_boxes_have_little_bias(script):
    page = runpy.run_path(str(FOLDER / "survey_page.py"))
    names, misses, errors = page["read_deviations"](1, page["PRECISE"])
    assert len(names) >= 10 and abs(misses.mean()) <= 0.3
    assert np.sqrt(np.mean((misses / errors) ** 2)) <= 1.3


def test_ml_potentials_melt_alike_with_a_surrogate_and_without(script):
    pairs = runpy.run_path(str(FOLDER / "ml_potentials.py"))["read_comparisons"]()
    assert len(pairs) >= 5 and np.sqrt(np.mean([x.z_score**2 for x in pairs])) <= 1.5


def test_the_reference_fluid_has_its_measured_free_energy():
    rows = np.genfromtxt(FOLDER / "reference_fluid.csv", delimiter=",", names=True)
    assert len({*rows["atoms"]}) > 1 and rows["error_kT"].max() <= 0.0005
    measured_kT = np.average(rows["infinite_kT"], weights=rows["error_kT"] ** -2)
    assert of_fluid_eV(1.0, 1.0, 1000, 0.0) + 1 == pytest.approx(measured_kT, abs=1e-4)


@pytest.mark.slow
def test_the_switches_of_the_reference_fluid_give_its_virial_series(script):
    """At x = 0.03, the terms beyond B₃ are about 0.001 kT."""
    fluid = runpy.run_path(str(FOLDER / "reference_fluid.py"))
    kernel = fluid["compile_kernel"]()
    path = fluid["make_path"](200, 4000, 0.05, final_x=0.03)
    generator = np.random.default_rng(0)
    works = np.array([fluid["run_cycle"](kernel, 200, path, generator) for _ in range(20)])
    distances = 0.02 * np.arange(1, 400)
    waves = 0.05 * np.arange(1, 600)
    mayer = (1 - np.exp(-(distances**2))) ** 50 - 1
    transform = 4 * np.pi * 0.02 * np.sin(np.outer(waves, distances)) @ (mayer * distances) / waves
    second = -2 * np.pi * 0.02 * mayer @ distances**2
    third = -0.05 * transform**3 @ waves**2 / (6 * np.pi**2)
    density = 2 * 0.03 / np.pi**1.5
    exact = second * density * (1 - 1 / 200) + third * density**2 / 2
    assert abs(works.mean() - exact) < 3 * works.std() / works.size**0.5 < 0.01


def test_a_coexistence_has_true_errors_whatever_its_start():
    """The series relax to 0 from two standard deviations, within ten values."""
    estimate_limit = runpy.run_path(str(FOLDER / "coexistence.py"))["estimate_limit"]
    kicks, noise = np.random.default_rng(0).normal(size=(2, 300, 45))
    kicks *= np.sqrt(1 - 0.9**2)
    kicks[:, 0] = 2
    series = lfilter([1], [1, -0.9], kicks) + 0.2 * noise
    limits, errors = np.transpose([estimate_limit(x, 1.0) for x in series])
    assert abs(limits.mean()) < 0.25 and 0.8 < np.sqrt(np.mean((limits / errors) ** 2)) < 1.25


def test_the_page_states_the_measured_time(script):
    page = script["SUMMARY"].read_text()
    (hours,) = re.findall(r"<!-- time -->about (\S+) hours", page)
    assert abs(3600 * float(hours) - sum(run["seconds"] for run in MEASURED.values())) <= 900
    slower = {name: run | {"seconds": 36_000 / len(MEASURED)} for name, run in MEASURED.items()}
    assert "about 10 hours" in script["with_tables"](page, slower)


def test_the_copy_for_a_repetition_lacks_the_measured_rows(script, tmp_path):
    repeat = runpy.run_path(str(FOLDER / "repeat.py"))
    survey = repeat["survey"]
    repeat["make_copy"](tmp_path / "copy")
    copied = tmp_path / "copy" / repeat["SCRIPTS"]
    jobs = {row["job"] for row in survey.read_rows(copied / "survey.csv")}
    assert len(jobs) == survey.MEASURED.start < len(survey.read_first_tries())
    assert survey.read_rows(copied / "default_boxes.csv") == []


def test_a_repetition_resumes_with_the_commands_that_failed(script, tmp_path):
    run_commands = runpy.run_path(str(FOLDER / "repeat.py"))["run_commands"]
    commands = ["test -f flag", "touch flag && echo once >> count"]
    assert run_commands(commands, tmp_path) == commands[:1]
    assert run_commands(commands, tmp_path) == []
    assert (tmp_path / "count").read_text() == "once\n"


def test_z_has_all_three_errors(script):
    ours = script["Result"](126.0, 3.0, 4.0)
    row = script["Row"]("melting", "", "T", "X", "100 ± 12", "Y", ours, 90.0, "1.0")
    assert row.line() == "| T | X | 100 ± 12 | Y | 126.0 ± 3.0 ± 4.0 | +2.0 | 2 | 1.0 |"


def test_a_published_value_without_an_error_has_that_of_its_rounding(script):
    row = script["Row"]("order", "", "α", "X", "−0.50", "Y", script["Result"](-0.49, 0.0), 1.0, "")
    assert row.z == pytest.approx(12**0.5)


def test_committees_are_counted_by_their_errors(script):
    result = script["Result"]
    fitted = [result(13.0, 0.0, 3.0), result(2.0, 0.0, 3.0), result(22.0, 0.0, 0.0, "invalid")]
    line = script["Coverage"]("T", result(10.0, 4.0), fitted, 1).line()
    # misses of 3, −8 and 12, over errors of 5, 5 and 4
    numbers = "10.0 | 8.5 | 4.0 | 2.4 | 1 | 1 | 2 | 2.0"
    assert line == f"| T | 3, of which 1 *invalid*; 1 more failed | {numbers} |"


@pytest.mark.parametrize(
    ("symbol", "lattice", "a_A", "cohesion_eV"),
    [("Ni", "fcc", 3.52, 4.45), ("Mo", "bcc", 3.15, 6.81), ("Ta", "bcc", 3.303, 8.09)],
)
def test_tables_of_zhou_give_the_crystals_to_which_they_were_fitted(
    tmp_path, symbol, lattice, a_A, cohesion_eV
):
    path = tmp_path / "zhou.eam.alloy"
    runpy.run_path(str(FOLDER / "zhou.py"))["write_table"](path, "Nb", symbol)
    eam = EAM(potential=str(path))
    less, energy_eV, more = (
        eam.get_potential_energy(bulk(symbol, lattice, a=a_A * x)) for x in (0.998, 1, 1.002)
    )
    assert energy_eV == pytest.approx(-cohesion_eV, abs=0.002) and energy_eV < min(less, more)


def test_pinning_with_i_pi_and_the_kernel_agrees_with_free_energies():
    pinned, integrated = (MEASURED["nacl-kernel"][key] for key in ("pinning", "free energies"))
    assert abs(pinned[0] / integrated[0] - 1) < 0.015 and pinned[3] == integrated[3] == "ok"
    cells = " | ".join(f"{x[0]:.1f} ± {x[1]:.1f}" for x in (pinned, integrated))
    assert cells in (ROOT / "docs" / "validation.md").read_text()


def test_units_of_argon(script):
    """The factors that tables of the Lennard-Jones liquid give for argon."""
    names = vars(script["measure"])
    assert names["CONDUCTIVITY_W_M_K"] == pytest.approx(0.0188, rel=2e-3)
    assert names["VISCOSITY_MPA_S"] == pytest.approx(0.0904, rel=2e-3)


@pytest.mark.parametrize("path", sorted(FOLDER.glob("melting/*.toml")), ids=lambda path: path.stem)
def test_run_files_of_melting_points_can_be_read(path):
    assert path.stem in MEASURED
    assert read_pin(str(path)).folder.name == path.stem


@pytest.mark.slow
def test_short_runs_meet_the_published_values(tmp_path, script):
    """A melting point and a Curie temperature, from a copy; a second start repeats nothing."""
    copy = tmp_path / "examples" / FOLDER.name
    shutil.copytree(FOLDER, copy, ignore=shutil.ignore_patterns("run"))
    words = [sys.executable, copy / "validate.py", "al", "heisenberg"]
    environment = {k: v for k, v in os.environ.items() if k != "LAMMPS_POTENTIALS"}
    first = subprocess.check_output(words, text=True, env=environment)
    measured = {
        path.parent.name: json.loads(path.read_text()) for path in copy.glob("run/*/results.json")
    }
    rows = script["rows_of"](measured)
    assert len(rows) == 2
    for row in rows:
        assert row.line() in first
        assert abs(row.z) < 3 and row.ours.sampling < 0.01 * row.ours.value
    second = subprocess.check_output(words, text=True, env=environment)
    assert "# al" in first and "# al" not in second and rows[0].line() in second


def test_the_verified_compound_meets_the_truth_of_its_example(script):
    rows = script["corrections_of"]({"compound": MEASURED["compound"]})
    assert len(rows) == 4 and all(abs(row.z[0]) < 2 for row in rows)
    given, page = script["verified"], (ROOT / "examples" / "06-gaas" / "README.md").read_text()
    assert "| bond order (truth) | {:g} | {:g} |".format(*given.BOP_K) in page
    assert "| committee | {:g} | {:g} |".format(*given.COMMITTEE_K) in page
    assert MEASURED["compound"]["pinned"][1][0] == given.COMMITTEE_K.value
