"""Exact answers from runs with the real `fix plumed`; `make test-fix-plumed` installs it."""

import os

import pytest

from . import biases, lammps_runs, report, survey
from .table import TABLE, Combination, is_valid

pytestmark = pytest.mark.skipif(
    not os.environ.get(biases.LMP_WITH_PLUMED), reason="no LAMMPS with fix plumed"
)
EARLY = Combination(bias="colvar", bias_fix="plumed", bias_script="early")
ON_ENERGY = EARLY._replace(bias="energy")


def score(combination, folder):
    assert is_valid({feature: getattr(combination, feature) for feature in TABLE})
    survey.simulate(combination, folder)
    return [*report.score_result(str(folder), survey.analyse(folder))]


@pytest.mark.parametrize("combination", [EARLY, ON_ENERGY], ids=["restraint", "energy"])
def test_a_bias_before_the_time_step_and_without_its_column_is_taken_off(combination, tmp_path):
    scores = score(combination, tmp_path / "run")
    assert {x.outcome for x in scores if x.is_owed} == {report.Outcome.RIGHT}
    assert report.Outcome.WRONG not in {x.outcome for x in scores}


def test_an_energy_that_holds_its_own_bias_is_not_ok(tmp_path):
    scores = score(ON_ENERGY._replace(mistake="own-bias-in-energy"), tmp_path / "run")
    assert {x.outcome for x in scores} == {report.Outcome.RIGHTLY}
    assert any("energy no" in x.remark for x in scores)


def test_rows_that_are_paired_by_another_clock_are_refused(tmp_path):
    survey.simulate(EARLY, tmp_path / "run")
    question = lammps_runs.list_questions(EARLY)[0]
    wrong = question._replace(words=[*question.words, "--timestep", "0.5"])
    assert "does not follow PotEng" in survey.ask(wrong, tmp_path / "run")["refusal"]
