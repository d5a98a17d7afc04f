"""A finished folder of version 4b1093a opens, and serves other questions with its results.

It is the lattice parameter of copper at 300 K, with EMT in place of DFT.
"""

import re
import shutil
import tarfile
from pathlib import Path

import numpy as np
import pytest
from dft_tools import change

from quorum_md.base.files import read_json
from quorum_md.cli import main


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory):
    folder = tmp_path_factory.mktemp("stored")
    with tarfile.open(Path(__file__).parents[1] / "stored" / "4b1093a" / "data.tar.xz") as archive:
        wanted = [member for member in archive if "finished" in Path(member.name).parts]
        archive.extractall(folder, wanted, filter="data")
    return folder / "finished"


@pytest.fixture(autouse=True)
def finished(unpacked, tmp_path, monkeypatch):
    monkeypatch.chdir(shutil.copytree(unpacked, tmp_path / "finished"))


def content(folder="learn"):
    return read_json(Path(folder, "rounds.json"), "")


def n_calculations():
    """Count them, without the check of the calculator at each start."""
    return len(list(Path("learn/dft").glob("c*/output.extxyz")))


def test_it_opens_without_new_work():
    before, n_before = content(), n_calculations()
    assert "version" not in before
    for options in (["--status"], [], ["--status"]):
        assert main(["learn", "learn.toml", *options]) == 0
    assert content()["version"] == 5 and n_calculations() == n_before
    for now, then in zip(content()["rounds"], before["rounds"], strict=True):
        (value,), (former,) = now.pop("values"), then.pop("values")
        np.testing.assert_equal([now, {key: value[key] for key in former}], [then, former])


def test_other_settings_are_measured(capsys):
    change("dft.py", "EMT()", "EMT(asap_cutoff=True)")
    assert main(["learn", "learn.toml"]) == 2
    assert "dft.py: has changed since the first results, and with it" in capsys.readouterr().err
    assert main(["learn", "learn.toml", "--status"]) == 3


def test_another_observable_needs_no_dft(capsys):
    lattice, n_before = content()["rounds"][-1]["values"][0], n_calculations()
    change("learn.toml", "lattice_parameter:fcc", "volume")
    change("learn.toml", "error = 0.02", "error = 6")
    assert main(["learn", "learn.toml", "--status"]) == 3
    capsys.readouterr()
    assert main(["learn", "learn.toml"]) == 0 and n_calculations() == n_before
    assert re.findall(r"(?m)^round (\d)", capsys.readouterr().out) == ["1", "2"]
    volume = content()["rounds"][-1]["values"][0]
    assert abs((volume["mean"] / 8) ** (1 / 3) - lattice["mean"]) < 3 * lattice["sampling_error"]
    assert content("learn/former-01")["average"]["observable"] == "lattice_parameter:fcc"


def test_the_rounds_of_another_pressure_do_not_count(capsys):
    change("learn.toml", "error = 0.02", "error = 0.02\npressure_GPa = 1")
    assert main(["learn", "learn.toml", "--status"]) == 3
    assert "round" not in capsys.readouterr().out


@pytest.mark.slow
def test_another_temperature_needs_only_the_last_check():
    n_before = n_calculations()
    change("learn.toml", "[300]", "[150, 300]")
    assert main(["learn", "learn.toml"]) == 0 and 0 < n_calculations() - n_before <= 3
    cold, hot = content()["rounds"][-1]["values"]
    assert 0.003 < hot["mean"] - cold["mean"] < 0.02


@pytest.mark.slow
def test_another_pressure_begins_new_rounds_with_all_results():
    """With no calculation left, there is one round. 3 GPa compress by 0.027 Å at 134 GPa."""
    before, n_before = content()["rounds"][-1]["values"][0], n_calculations()
    change("learn.toml", "[300]", "[300]\npressure_GPa = 3")
    change("learn.toml", "atoms = 4", f"atoms = 4\ncalculations = {n_before}")
    assert main(["learn", "learn.toml"]) == 3 and n_calculations() == n_before
    (entry,) = content()["rounds"]
    assert entry["values"][0]["mean"] - before["mean"] == pytest.approx(-0.027, abs=0.006)
    assert Path("learn/former-01/round-02/model.pt").exists()
