"""The examples with real DFT give the numbers of their pages again, from what they keep."""

import math
import re
import shutil
import tarfile
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.calculators.calculator import Calculator

from quorum_md import Diagram, verify
from quorum_md.cli import main
from quorum_md.pinning.input import read_pin
from quorum_md.verification import verify_melting_point

EXAMPLES = Path(__file__).parents[2] / "examples"
LEARNT_A, LEARNT_ERROR_A = 3.9812, math.hypot(0.0013, 0.0062)  # by `quorum learn`, the same DFT


class Kept(Calculator):
    """A potential that knows only the structures of a file."""

    implemented_properties = ("energy", "forces", "stress")

    def __init__(self, path):
        super().__init__()
        self.frames = ase.io.read(path, ":")

    def calculate(self, atoms, *_):
        (same,) = (x for x in self.frames if np.allclose(x.positions, atoms.positions, atol=1e-6))
        self.atoms, self.results = atoms.copy(), dict(same.calc.results)


def row_of(text, name):
    """The words in the row of an observable, in the output of `quorum verify`."""
    return re.search(rf"^{name}/.*", text, re.MULTILINE)[0].split()


def test_sevennet_corrected_to_dft_meets_a_committee_of_that_dft(tmp_path, monkeypatch):
    example, name = EXAMPLES / "13-verify", "lattice_parameter:fcc"
    for path in (*example.glob("kept/*"), *example.glob("*.xml"), *example.glob("*.xyz")):
        shutil.copy(path, tmp_path)
    monkeypatch.chdir(tmp_path)
    options = {"add_to": "large.xml", "add_to_trajectories": "large.pos_0.xyz"}
    options |= {"trajectories": "small.pos_0.xyz", "model": Kept("sevennet.extxyz")}
    result = verify("small.xml", name, "single_points.extxyz", **options).results[name]
    miss_A = abs(result.mean - LEARNT_A)
    assert miss_A < math.hypot(result.sampling_error, LEARNT_ERROR_A)
    assert miss_A < abs(result.of_model.mean - LEARNT_A) / 4
    assert result.reason_kinds == ["far_from_dft"]  # no frame has the volume of DFT

    _, *printed, verdict = row_of((example / "README.md").read_text(), name)
    numbers = result.of_model.mean, result.mean, result.single_point_error, result.run_error
    digits = len(printed[0].partition(".")[2])
    assert [f"{x:.{digits}f}" for x in numbers] == printed and result.verdict == verdict


@pytest.mark.slow
def test_the_melting_point_of_silicon_is_that_of_its_page(tmp_path, monkeypatch, capsys):
    example = EXAMPLES / "11-from-dft"
    shutil.copytree(example / "melting", tmp_path / "si", ignore=shutil.ignore_patterns("run"))
    monkeypatch.chdir(tmp_path / "si")
    with tarfile.open("runs.tar.xz") as archive:
        archive.extractall(filter="data")
    page = (example / "README.md").read_text()
    command = re.search(r"quorum (verify .* single_points\.extxyz)", page)[1]
    assert main(command.split()) == 0
    printed = capsys.readouterr()
    assert row_of(printed.out, "melting_point") == row_of(page, "melting_point")
    assert "kept" not in printed.err and "supercell" not in printed.err  # no run was made
    assert read_pin("large.toml").folder != read_pin("pin.toml").folder


@pytest.mark.slow
def test_silicon_with_pbe_replays_without_its_dft(tmp_path, monkeypatch, capsys):
    example = EXAMPLES / "22-silicon-with-pbe"
    for name in ("dft.py", "phases.toml"):
        shutil.copy(example / name, tmp_path)
    monkeypatch.chdir(tmp_path)
    with tarfile.open(example / "phases.tar.xz") as archive:
        archive.extractall(filter="data")
    page = (EXAMPLES.parent / "docs" / "how-to" / "phases-from-dft.md").read_text()
    assert main(["phases", "phases.toml", "--analyse"]) == 0
    printed = capsys.readouterr().out
    assert re.search(r"(?s)```\n(observable.*?)```", page)[1] in printed, printed
    assert "has changed" not in printed and "not reached" not in printed


def test_the_saved_diagram_of_silicon_opens_by_itself():
    example = EXAMPLES / "22-silicon-with-pbe"
    (point,) = Diagram.load(example / "phases.json").transitions
    words = f"{point.mean:.0f} ± {point.sampling_error:.0f} K is *{point.verdict}*"
    assert words in (example / "README.md").read_text()
    assert point.verdict == "ok" and point.sampling_error < 0.02 * point.mean


@pytest.mark.slow
@pytest.mark.parametrize("factor", [1.4, 0.7])
def test_a_multiple_of_dft_melts_at_that_multiple(tmp_path, monkeypatch, factor):
    shutil.copytree(EXAMPLES / "11-from-dft/melting", tmp_path / "si", ignore=lambda *_: ["run"])
    monkeypatch.chdir(tmp_path / "si")
    with tarfile.open("runs.tar.xz") as archive:
        archive.extractall(filter="data")
    frames = ase.io.read("single_points.extxyz", ":")
    for atoms in frames:
        atoms.calc.results = {key: factor * x for key, x in atoms.calc.results.items()}
    found = verify_melting_point("pin.toml", frames, n_atoms=64, folder="run/verify", n=10)
    (result,) = found.results.values()
    assert (result.mean / factor, result.sampling_error / factor) == pytest.approx(
        (1437, 15), abs=3
    )
    assert result.reason_kinds == ["few_single_points"]
