"""A finished folder of version 4b1093a opens, and serves other questions with its results.

It is the lattice parameter of copper at 300 K, with EMT in place of DFT.
"""

import tarfile
from pathlib import Path

import numpy as np
import pytest
from dft_tools import change

from quorum_md.cli import main
from quorum_md.files import read_json


@pytest.fixture(autouse=True)
def finished(tmp_path, monkeypatch):
    with tarfile.open(Path(__file__).with_name("finished-4b1093a.tar.xz")) as archive:
        archive.extractall(tmp_path, filter="data")
    monkeypatch.chdir(tmp_path / "finished")


def content(folder="learn"):
    return read_json(Path(folder, "rounds.json"), "")


def n_calculations():
    return len(list(Path("learn/dft").glob("*/output.extxyz")))


def test_it_opens_without_new_work():
    before, n_before = content(), n_calculations()
    assert "version" not in before
    for options in (["--status"], [], ["--status"]):
        assert main(["learn", "learn.toml", *options]) == 0
    assert content()["version"] == 1 and n_calculations() == n_before
    np.testing.assert_equal(content()["rounds"], before["rounds"])


def test_other_settings_are_measured(capsys):
    change("dft.py", "EMT()", "EMT(asap_cutoff=True)")
    assert main(["learn", "learn.toml"]) == 2
    assert "dft.py: has changed since the first results, and with it" in capsys.readouterr().err
    assert main(["learn", "learn.toml", "--status"]) == 3


def test_another_observable_needs_no_dft():
    lattice, n_before = content()["rounds"][-1]["values"][0], n_calculations()
    change("learn.toml", "lattice_parameter:fcc", "volume")
    change("learn.toml", "error = 0.02", "error = 6")
    assert main(["learn", "learn.toml", "--status"]) == 3
    assert main(["learn", "learn.toml"]) == 0 and n_calculations() == n_before
    volume = content()["rounds"][-1]["values"][0]
    assert abs((volume["mean"] / 8) ** (1 / 3) - lattice["mean"]) < 3 * lattice["sampling_error"]
    assert content("learn/former-01")["average"]["observable"] == "lattice_parameter:fcc"


def test_the_rounds_of_another_pressure_do_not_count(capsys):
    change("learn.toml", "error = 0.02", "error = 0.02\npressure_GPa = 1")
    assert main(["learn", "learn.toml", "--status"]) == 3
    assert "round" not in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize(
    "new, n_more", [("[300, 400]", 3), ("[300]\npressure_GPa = 3", 15)], ids=["hotter", "pressed"]
)
def test_another_state_reuses_all_results(new, n_more):
    """Another temperature needs the last check again, another pressure a second round too."""
    cold, n_before = content()["rounds"][-1]["values"][0], n_calculations()
    change("learn.toml", "[300]", new)
    assert main(["learn", "learn.toml"]) == 0 and n_calculations() == n_before + n_more
    change_A = content()["rounds"][-1]["values"][-1]["mean"] - cold["mean"]
    assert 0 < change_A < 0.02 if n_more == 3 else -0.045 < change_A < -0.01
