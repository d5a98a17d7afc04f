"""All results in a folder have one calculator and one magnetic state."""

from dataclasses import dataclass
from pathlib import Path

import pytest
from ase.io import read
from made_up_dft import MadeUpDft, run_phases
from made_up_phases import MASSES
from test_phases_dft import FCC, MELT, ZEROS_EV
from test_phases_loop import prepare  # noqa: F401

from quorum_md.cli import main
from quorum_md.migrations import default_moments
from quorum_md.models.dft.reference import Reference

NICKEL = (FCC + MELT).replace("Cu", "Ni")
LABELS = Path("phases/labels.extxyz")


@dataclass
class SpinDft(MadeUpDft):
    gain_eV: float = 0.0  # of an atom with a moment

    def calculate(self, atoms):
        results = super().calculate(atoms).calc.results
        for key in ("energy", "free_energy"):
            results[key] -= self.gain_eV * (results["magmoms"] != 0).sum()
        return atoms


@pytest.fixture
def write_nickel(prepare, monkeypatch):  # noqa: F811
    monkeypatch.setitem(ZEROS_EV, "Ni", -100.0)
    monkeypatch.setitem(MASSES, "Ni", 58.69)
    return lambda dft, keys="": prepare(dft, keys, NICKEL, more="[goal]\nerror_K = 40")


def list_moments(frames):
    return {moment for atoms in frames for moment in atoms.get_initial_magnetic_moments()}


@pytest.mark.parametrize(
    ("keys", "moment", "words"),
    [("", 0, "\nwarning: spin: off"), ("Ni = 0", 0, "\nspin: off"), ("Ni = 1", 1, "\nspin: on")],
)
def test_only_given_moments_count(write_nickel, capsys, keys, moment, words):
    write_nickel(dft := SpinDft(), f"calculations = 16\nmagnetic_moments = {{ {keys} }}")
    assert main(["phases", "phases.toml"]) == 3
    assert list_moments(dft.inputs) == {moment} and words in capsys.readouterr().out


@pytest.mark.parametrize("gain_eV", [0.0, pytest.param(0.06, marks=pytest.mark.slow)])
def test_a_finished_folder_of_mixed_results(write_nickel, monkeypatch, capsys, gain_eV):
    def prepare_as_released(self, atoms, info, *others, plain=Reference.prepare, **options):
        prepared = plain(self, atoms, info, *others, **options)
        if ":" in info.get("config_type", ""):
            prepared.set_initial_magnetic_moments([0.6] * len(atoms))
        return prepared

    write_nickel(dft := SpinDft(gain_eV=gain_eV), "magnetic_moments = { Ni = 0 }")
    with monkeypatch.context() as released:
        released.setattr(Reference, "prepare", prepare_as_released)
        released.setattr(default_moments, "FERROMAGNETS", {})
        assert run_phases()[0] == 0
    sound = {x.info["calculation"] for x in read(LABELS, ":") if list_moments([x]) == {0}}
    dft.attempts.clear()

    code, numbers = run_phases("--analyse")
    assert code == 1 and numbers["transitions"][0]["dft"]["reason_kinds"] == ["mixed_settings"]
    assert main(["phases", "phases.toml", "--status"]) == 3 and not dft.attempts

    dft.offsets_eV = {"fcc": 0.01, "melt": 0.01}  # no file shows this change
    stored = LABELS.read_bytes()
    assert run_phases()[0] == 2 and "the energy by 10 meV" in capsys.readouterr().err
    assert LABELS.read_bytes() == stored

    dft.offsets_eV = {}
    dft.attempts.clear()
    assert run_phases()[0] == 0
    frames = read(LABELS, ":")
    assert list_moments(frames) == {0} and sound < {x.info["calculation"] for x in frames}
    assert not sound & dft.attempts.keys()
    if gain_eV:
        assert list_moments(read("phases/former-01/labels.extxyz", ":")) == {0.6}
    else:
        assert dft.attempts.total() == 2
