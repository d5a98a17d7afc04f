"""The rules for the range of temperatures, on elements with exact melting points."""

import re

import numpy as np
import pytest

from quorum_md.diagram.output.experiment import tabulate_comparisons
from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram

from . import report
from .elements import make_element
from .runner import do_without_frames
from .survey import run_system


def run_with_guess(number, factor, folder):
    """Run an element whose first guess is a factor times its melting point."""
    element = make_element(number)
    element.guess_K[0] = factor * element.find_melting_K(element.sought[0])
    return element, run_system(element, folder)


def list_moves(row):
    return [name.removeprefix("move_range_") for name in row["rules"] if "move_range" in name]


def check_meltings(element, row, names):
    """Check that the range holds the melting of some crystals, and that these are right and ok."""
    assert report.is_ok(row) and [point["phases"][0] for point in row["points"]] == names
    for name, point in zip(names, row["points"], strict=True):
        exact_K = element.find_melting_K(name)
        (value,) = point["values"]
        assert row["range_K"][0] < exact_K < row["range_K"][1]
        assert abs(value["mean"] - exact_K) < 3 * value["sampling_error"] < 0.02 * exact_K


@pytest.mark.parametrize(
    ("factor", "moves"),
    [
        (1.0, []),
        (0.8, ["to_estimate"]),
        (1.2, ["to_estimate"]),
        (1.4, ["by_failures"]),
        (1.9, ["by_failures", "to_transition"]),
        (0.45, ["by_failures", "to_transition"]),
    ],
)
def test_the_range_moves_from_any_guess_to_the_melting_point(factor, moves, tmp_path):
    element, row = run_with_guess(5, factor, tmp_path)
    assert list_moves(row) == moves
    assert row["range_K"][1] < 1.5 * row["range_K"][0]
    check_meltings(element, row, ["fcc"])


@pytest.mark.parametrize("factor", [0.75, 1.2])
def test_one_state_of_each_phase_predicts_the_melting_point(factor, tmp_path):
    element, row = run_with_guess(5, factor, tmp_path)
    (kelvin,) = re.findall(r"should lie near (\d+) K", str(row["messages"]))
    assert float(kelvin) == pytest.approx(element.find_melting_K("fcc"), rel=0.03)


def test_a_crystal_that_is_stable_only_when_hot_is_the_one_that_melts(tmp_path):
    element, row = run_with_guess(14, 0.7, tmp_path)
    assert element.observed[0] == {"hcp", "bcc"}
    check_meltings(element, row, ["bcc"])


def test_the_range_holds_a_metastable_observed_crystal_and_the_stable_one(tmp_path):
    element = make_element(40, n_members=4)
    row = run_system(element, tmp_path)
    check_meltings(element, row, ["fcc", "hcp"])
    assert element.observed[0] == {"hcp"}
    assert report.compute_model_ratios([row], "points") == pytest.approx(1, abs=0.1)


def test_a_kept_candidate_may_return_to_a_range_that_was_left_without_it(tmp_path):
    """The guess is right for the false ground state, but the observed crystal melts far below."""
    element = make_element(52)
    check_meltings(element, run_system(element, tmp_path), ["fcc"])


@pytest.mark.slow
def test_both_errors_hold_in_a_population_of_elements(tmp_path):
    rows = [run_system(make_element(k, n_members=8), tmp_path / str(k)) for k in range(40)]
    assert all(map(report.is_right, rows))
    assert not report.count_wrong(rows)
    scores = report.compute_z_scores(rows, "points")
    assert len(scores) > 40 and np.abs(scores).max() < 3
    assert 0.5 < np.mean(scores**2) ** 0.5 < 1.2
    assert report.compute_model_ratios(rows, "points") == pytest.approx(1, abs=0.15)


def test_the_observed_crystal_gets_its_melting_point_if_it_is_only_just_metastable(tmp_path):
    """It lies 26 meV per atom above the ground state, and melts below the range of that one."""
    element = make_element(40)
    element.observed[0] = {"fcc"}
    element._raise_observed(300.0, 0.8)
    element.guess_K[0] = 1.05 * element.find_melting_K("fcc")
    check_meltings(element, run_system(element, tmp_path), ["fcc", "hcp"])
    pytest.importorskip("chemicals")
    with do_without_frames():
        diagram = read_fitted_diagram(str(tmp_path / "phases.toml"))
    assert "are of hcp, and the computed ones of fcc" in tabulate_comparisons(diagram)[1][-1]
