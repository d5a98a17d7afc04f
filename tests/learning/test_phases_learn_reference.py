"""`quorum learn` corrects a melting point to finer k-points, and stops at doubts on its DFT."""

from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk
from made_up_dft import Committee, MadeUpDft, install
from made_up_phases import K
from test_phases_learn import CRYSTAL, INPUT, MELT, phases, use  # noqa: F401  fixtures

from quorum_md.learning import learn
from quorum_md.learning.averages import loop
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.report import numbers
from quorum_md.learning.averages.state.rounds import Round
from quorum_md.learning.common.loop import model_of

ENTROPY_OF_FUSION_EV_K = 1.2 * K


@pytest.fixture
def run_learn(phases, monkeypatch):  # noqa: F811
    """Run the loop with rounds that need no data; return its exit code and the value of DFT."""

    def run_round(self, number):
        assert number < 2, "further rounds cannot help"
        model = model_of(self.file.folder, number + 1)
        model.parent.mkdir()
        model.touch()
        values = self.values(model, Committee())
        return Round(0, 0, 16, 1.0, 1.0, 0.1, values)

    def run(dft, keys=""):
        install(monkeypatch, {"crystal": CRYSTAL, "melt": MELT}, dft)
        keys = f'calculator = "dft.py:calculator"\nk_points = [4, 4, 4]\nstress = false\n{keys}'
        keys += "\nsingle_points = 20\nreuse_process = false"
        text = INPUT.format("melting_point", 1250, 20, "")
        Path("learn.toml").write_text(text.replace('command = "true {input} {output}"', keys))
        code = learn("learn.toml")
        (section,) = numbers(read_learn("learn.toml"))["temperatures"]
        return code, section["observables"][0]

    monkeypatch.setattr(loop, "check_programs", lambda _: None)
    monkeypatch.setattr(loop, "load_potential", lambda _: Committee())
    monkeypatch.setattr(loop, "largest_spread_eV", lambda *_: 1.0)
    monkeypatch.setattr(loop.AverageLoop, "begin", lambda _: None)
    monkeypatch.setattr(loop.AverageLoop, "leave", lambda _: None)
    monkeypatch.setattr(loop.AverageLoop, "_round", run_round)
    monkeypatch.setattr("made_up_dft.NOISE_KT", 0.01)
    return run


def test_the_melting_point_is_that_of_the_finer_mesh(run_learn):
    """The 16 k-points of a cell raise the melt by 3 meV, and the melting point by 29 K."""
    dft = MadeUpDft(mesh_errors_eV={"melt": 0.012})
    code, value = run_learn(dft)
    n_points = np.sort([len(x.info["kpts"]) for x in dft.inputs if x.info["config_type"] == "melt"])
    assert [*n_points[:-3]] == [16] * 20 and n_points[-3] > 3 * 16
    exact_K = 0.012 * np.mean((8 / n_points[-3:]) ** 2) / ENTROPY_OF_FUSION_EV_K
    assert value["dft_shift"] == pytest.approx(exact_K, abs=5)  # 3 frames that scatter by 2.9 K
    assert (code, value["dft"]["verdict"]) == (0, "ok")


def test_cold_electrons_end_the_loop_with_code_4(run_learn, capsys):
    dft = MadeUpDft(states_per_eV={"melt": 0.4}, fixed_kT_eV=0.01)
    code, value = run_learn(dft)
    assert (code, value["dft"]["reason_kinds"]) == (4, ["electronic_temperature"])
    exact_K = np.pi**2 / 6 * 0.4 * ((K * 1250) ** 2 - 0.01**2) / ENTROPY_OF_FUSION_EV_K
    stated_K = float(capsys.readouterr().out.rpartition("by about ")[2].split()[0])
    assert stated_K == pytest.approx(exact_K, rel=0.05)
    n_calculations = len(dft.inputs) + 1  # a start checks the calculator
    assert learn("learn.toml") == 4 and len(dft.inputs) == n_calculations


def test_a_magnet_ends_with_code_4_until_its_order_is_stated(run_learn):
    cell = bulk("Cu", a=3.6, cubic=True)
    cell.set_initial_magnetic_moments([2.0] * 4)
    cell.write("fcc.xyz", format="extxyz")
    dft = MadeUpDft()
    code, value = run_learn(dft)
    assert (code, {*value["dft"]["reason_kinds"]}) == (4, {"magnetic_disorder"})
    n_calculations = len(dft.inputs) + 1  # a start checks the calculator
    code, value = run_learn(dft, "ordered_below_K = 1400")
    assert (code, value["dft"]["verdict"], len(dft.inputs)) == (0, "ok", n_calculations)
