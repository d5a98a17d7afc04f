"""A few combinations with their exact answers, and the generator and report of the survey."""

import json
import shutil
from collections import Counter

import numpy as np
import pytest

from quorum_md.base.reasons import Kind

from . import cluster, ipi_runs, plan, report, springs, survey
from .exact import State
from .table import DRIVERS, TABLE, Combination, draw_combination, is_reserved, is_valid

SOUND = {
    "LAMMPS at constant pressure": Combination(
        barostat="aniso", thermostat="nose-hoover", forces="sum", stages="restart", units="real"
    ),
    "LAMMPS with a spring": Combination(bias="spring", forces="member"),
    "LAMMPS, semi-grand": Combination(moves="semi-grand", fixed="layer"),
    "i-PI with beads": Combination("i-pi", beads="2", files="positions"),
    "quorum remd": Combination("remd", exchange="windows", bias="spring"),
    "i-PI, scored": Combination("i-pi", files="scored"),
    "learned chains": Combination("quorum-i-pi", moves="learned"),
    "ASE with swaps": Combination("ase", moves="swaps", thermostat="svr", files="positions"),
}
UNSOUND = {
    "temp/berendsen": Combination(thermostat="berendsen"),
    "rotation": Combination(mistake="stopped-rotation", thermostat="svr"),
    "cov(K, K + U)": Combination("ase", thermostat="nve", temperature="420", seed=628209),
    "viscous": Combination(mistake="viscous"),
    "single precision": Combination("ase", "single-precision", moves="swaps", forces="single"),
    "different models": Combination("client", "two-models-for-two-systems", "systems"),
}


def score(combination, folder):
    command = {"lammps": "lmp", "remd": "lmp", "i-pi": "i-pi"}.get(combination.program)
    if command and not shutil.which(command, path=plan.SEARCH_PATH):
        pytest.skip(f"no {command}")
    survey.simulate(combination, folder)
    return [*report.score_result(str(folder), survey.analyse(folder))]


@pytest.mark.parametrize("name", SOUND)
def test_a_sound_run_gives_the_exact_values_and_model_errors(name, tmp_path):
    assert is_valid({feature: getattr(SOUND[name], feature) for feature in TABLE})
    scores = score(SOUND[name], tmp_path / "run")
    assert {x.is_model_error for x in scores if x.is_owed} == {False, True}
    assert [x for x in scores if x.is_owed and x.outcome != report.Outcome.RIGHT] == []
    assert [x for x in scores if x.outcome == report.Outcome.WRONG] == []


def test_the_trajectories_of_two_states_are_not_taken_for_two_beads(tmp_path):
    pytest.importorskip("ipi")
    combination = Combination("quorum-i-pi", exchange="temperatures", beads="2", files="positions")
    folder = tmp_path / "run"
    scores = [x for x in score(combination, folder) if x.quantity == "spread"]
    assert len(scores) == 4 and all(abs(x.z) < 3 for x in scores)
    question = ipi_runs.list_questions(combination)[1]
    first, second = (x for x in question.words if x.endswith(".xyz"))
    swapped = [{first: second, second: first}.get(x, x) for x in question.words]
    answers = [survey.ask(x, folder) for x in (question, question._replace(words=swapped))]
    assert answers[0]["found"] == answers[1]["found"]
    alone = question._replace(words=[x for x in question.words if x != second])
    assert "is of the system s0, expected one of s1" in survey.ask(alone, folder)["refusal"]


@pytest.mark.parametrize("name", UNSOUND)
def test_an_unsound_run_is_refused_or_doubted_for_its_cause(name, tmp_path):
    scores = score(UNSOUND[name], tmp_path / "run")
    assert {x.outcome for x in scores} == {report.Outcome.RIGHTLY}
    assert all(name in x.remark for x in scores)


def test_the_report_exits_with_1_if_a_value_or_a_model_error_is_wrong(tmp_path, capsys):
    folder = tmp_path / "0000"
    survey.survey_combination(Combination("ase", stride="sparse"), folder)
    assert report.main([str(tmp_path)]) == 0
    right = (folder / "result.json").read_text()
    for key, error in (("mean", "sampling_error"), ("model_error", "model_error_noise")):
        result = json.loads(right)
        found = result["answers"][0]["found"][0][0]
        found[key] += 8 * found[error]
        (folder / "result.json").write_text(json.dumps(result))
        assert report.main([str(tmp_path)]) == 1
        assert "quorum reweight run.extxyz --temperature 500" in capsys.readouterr().out
        found["verdict"], found["reasons"] = "doubtful", ["a doubt"]
        (folder / "result.json").write_text(json.dumps(result))
        assert report.main([str(tmp_path)]) == 0
        assert "needlessly doubted or refused: program=ase" in capsys.readouterr().out
    # a finished run is kept, and is analysed again only on request
    written_ns = (folder / "run.extxyz").stat().st_mtime_ns
    survey.survey_combination(Combination("ase", stride="sparse"), folder)
    assert "a doubt" in (folder / "result.json").read_text()
    survey.survey_combination(Combination("ase", stride="sparse"), folder, again=True)
    assert "a doubt" not in (folder / "result.json").read_text()
    assert (folder / "run.extxyz").stat().st_mtime_ns == written_ns
    survey.survey_combination(Combination("ase", stride="sparse", seed=2), folder)
    assert (folder / "run.extxyz").stat().st_mtime_ns != written_ns


def test_the_populations_have_every_choice_and_none_of_the_reserved_quarter():
    drawn = [draw_combination(k, drivers) for k in range(1500) for drivers in (False, True)]
    assert not any(map(is_reserved, drawn))
    assert all(is_reserved(draw_combination(k, reserved=True)) for k in range(20))
    assert [x.program in DRIVERS for x in drawn] == [False, True] * 1500
    for feature, choices in TABLE.items():
        assert Counter(getattr(x, feature) for x in drawn).keys() == choices.keys()
        for choice in choices.values():
            assert {*(choice.kinds or ())} <= {*Kind}
            assert all({*names} <= TABLE[other].keys() for other, names in choice.needs.items())


@pytest.mark.parametrize("model", [cluster, springs])
def test_the_exact_fluctuations_are_the_slopes_of_the_exact_averages(model):
    def solve(temperature_K=500, pressure_GPa=0.5):
        state = State(temperature_K, pressure_GPa, "xyz", "canonical")
        means = model.compute_averages(model.MEMBERS[0], state)
        return means | {"enthalpy": means["energy"] + pressure_GPa / 160.21766 * means["volume"]}

    middle, cold, hot = solve(), solve(499), solve(501)
    low, high = solve(pressure_GPa=0.49), solve(pressure_GPa=0.51)
    slopes = {
        "heat_capacity": (hot["enthalpy"] - cold["enthalpy"]) / 2 / 8.617333e-5,
        "thermal_expansion": np.log(hot["volume"] / cold["volume"]) / 2,
        "bulk_modulus": 0.02 / np.log(low["volume"] / high["volume"]),
    }
    # the expansion is a small difference, whose sampling error in a run exceeds 2e-6/K
    assert slopes == pytest.approx({name: middle[name] for name in slopes}, rel=3e-3, abs=1e-7)


def test_many_beads_give_the_energy_of_quantum_oscillators():
    member, state = springs.MEMBERS.mean(axis=0), State(300)
    quantum_eV = 0.6582119569 * springs.FREQUENCY_PER_FS  # ħω
    excess_eV = 21 * (quantum_eV / 4 / np.tanh(quantum_eV / 2 / state.kT_eV) - state.kT_eV / 2)
    energies_eV = [springs.compute_averages(member, state, n)["energy"] for n in (1, 256)]
    assert energies_eV[1] - energies_eV[0] == pytest.approx(excess_eV, rel=3e-3)
