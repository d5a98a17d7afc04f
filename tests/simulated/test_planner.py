"""The planner of binary diagrams on the first systems of the simulated population."""

from collections import Counter

import numpy as np
import pytest

from quorum_md.base.files import STOPPED
from quorum_md.diagram.output import files
from quorum_md.phases.fit import fitted_diagram as _fitted
from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram

from . import report
from .material import MELT, list_seeds, make_material
from .runner import SimulatedRunner, do_without_frames, write_run_file
from .score import list_missed_crystals, measure_misses
from .survey import run_system


def test_a_committee_gets_the_exact_diagram_with_both_errors(tmp_path):
    row = run_system(make_material(1, n_members=4), tmp_path)
    assert report.is_ok(row) and report.is_right(row) and not report.count_wrong([row])
    for kind in ("points", "lines"):
        assert 0.2 < np.abs(report.compute_z_scores([row], kind)).max() < 3
        assert np.median(report.compute_model_ratios([row], kind)) == pytest.approx(1, abs=0.05)
    assert (
        report.describe([row | {"number": 0, "obstacles": []}])["right (without obstacles)"]
        == "1 (1)"
    )


@pytest.mark.parametrize("number", [2, 5])
def test_a_diagram_is_whole_and_right(number, tmp_path):
    row = run_system(make_material(number), tmp_path)
    assert report.is_whole(row) and report.is_right(row) and not report.count_wrong([row])
    assert np.abs(report.compute_z_scores([row], "points")).max() < 3


@pytest.mark.slow
@pytest.mark.parametrize(
    ("number", "is_brass"),
    [(42, False), (17, False), (102, False), (0, True), (1, True)],
    ids=["associated melt", "hot compound", "unlike elements", "brass", "second brass"],
)
def test_a_difficult_system_has_no_wrong_result_that_is_ok(number, is_brass, tmp_path):
    row = run_system(make_material(number, is_brass), tmp_path)
    assert not report.count_wrong([row]) and not row["missed_crystals_kT"]
    for kind in ("points", "lines"):
        assert np.abs(report.compute_z_scores([row], kind)).max() < 3.5


@pytest.mark.slow
@pytest.mark.parametrize("number", [28, 37], ids=["fails there", "is metastable there"])
def test_a_lattice_that_is_stable_only_beyond_its_first_fractions_is_found(number, tmp_path):
    """Only one element has bcc as a candidate, up to 0.35 from it."""
    row = run_system(make_material(number, is_brass=True), tmp_path)
    assert not report.count_wrong([row]) and not row["missed_crystals_kT"]


@pytest.mark.slow
def test_a_lattice_between_the_elements_that_accepts_no_swaps_casts_doubt(tmp_path):
    row = run_system(make_material(204, is_brass=True), tmp_path)
    assert row["missed_crystals_kT"] and row["shortfalls"] and not report.count_wrong([row])


@pytest.mark.slow
def test_a_column_whose_failures_rule_out_the_wanted_states_is_tried_beside_them(tmp_path):
    """Its bcc fails at 693 and 1020 K for x = 0.35, and a state at 1280 K excludes it."""
    assert report.is_ok(run_system(make_material(4), tmp_path))


def test_a_compound_that_the_search_has_missed_is_adopted(tmp_path):
    material = make_material(17)
    material.hide_compound()
    row = run_system(material, tmp_path)
    assert "adopt_products" in row["rules"] and not row["missed_crystals_kT"]
    assert report.is_whole(row) and report.is_right(row) and not report.count_wrong([row])
    assert any("CuAg3-L1_2" in point["phases"] for point in report.list_ok([row], "points"))
    assert np.abs(report.compute_z_scores([row], "points")).max() < 3


@pytest.mark.slow
def test_the_errors_hold_in_a_population(tmp_path):
    rows = [run_system(make_material(number), tmp_path / str(number)) for number in range(3, 11)]
    assert not report.count_wrong(rows)
    assert all(report.is_right(row) for row in rows if report.is_whole(row))
    for kind in ("points", "lines"):
        scores = report.compute_z_scores(rows, kind)
        assert len(scores) > 20 and 0.5 < np.mean(scores**2) ** 0.5 < 1.3


def test_a_stopped_run_has_its_database_and_resumes_with_the_same_jobs(tmp_path, monkeypatch):
    """A resumed run reads everything anew, so it also shows that no kept fit was out of date."""
    fits = Counter()
    databases = []
    fit_phase = _fitted.fit_phase

    def count_fit(runs, masses_Da):
        fits[runs, sum(map(len, runs.store.listing.values()))] += 1
        return fit_phase(runs, masses_Da)

    monkeypatch.setattr(_fitted, "fit_phase", count_fit)
    monkeypatch.setattr(files, "format_tdb", lambda diagram: databases.append(diagram) or "")
    material = make_material(1)
    with do_without_frames():
        whole = SimulatedRunner(material)
        assert whole.run(write_run_file(material, tmp_path / "whole")) == 0
        assert len(databases) == 1 and max(fits.values()) == 1
        path = write_run_file(material, tmp_path / "stopped")
        stopped = SimulatedRunner(material)
        assert stopped.run(path, after_pass=lambda _: setattr(stopped, "limit_s", 0)) == STOPPED
        assert len(databases) == 2
        stopped.limit_s = np.inf
        assert stopped.run(path) == 0 and stopped.ledger == whole.ledger
        exact_K = [point.mean for point in read_fitted_diagram(path).transitions]
    assert [point.mean for point in databases[0].transitions] == pytest.approx(exact_K)


def test_the_scores_notice_a_shifted_liquidus_and_a_missing_crystal():
    material = make_material(0, is_brass=True)
    rows = [*material.rows.values()]
    assert measure_misses(material, rows) == [0, 0] and not list_missed_crystals(material, rows)
    assert max(measure_misses(material, rows[6:] + rows[-6:])) == pytest.approx(6, abs=1)
    lacking = [material.find_fields(kelvin, without=["bcc"]) for kelvin in material.rows]
    assert list_missed_crystals(material, lacking)["bcc"] > 0.02


def test_the_population_is_fixed_and_apart_from_its_reserved_quarter():
    assert {*list_seeds()[:200]}.isdisjoint(list_seeds(is_reserved=True))
    material = make_material(5)
    assert material.compute_g_K(MELT, 1000, 0.3) == pytest.approx(-1874.91433)
