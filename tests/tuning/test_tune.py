"""`quorum tune` with real models, judged by new runs of LAMMPS."""

import json
import os
import shutil
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms
from mpi4py import MPI

import quorum_md
from described_keys import undescribed
from lammps_tools import run_lammps
from quorum_md.base.model_notes import notes_in, targets_in
from quorum_md.cli import main
from quorum_md.models import load_potential
from quorum_md.phases import run
from quorum_md.tuning import trial

SILICON = Path(__file__).parents[2] / "examples" / "11-from-dft" / "melting"
SCRIPT = """\
log {name}.log
units metal
lattice {lattice}
region box block 0 {cells} 0 {cells} 0 {cells}
create_box 1 box
create_atoms 1 box
mass 1 60
pair_style quorum {model}
pair_coeff * * {element}
compute members all pair quorum
timestep 0.005
velocity all create 600 1 mom yes
fix move all nph iso 0 0 0.4 ptemp 300
fix bath all langevin 300 300 0.2 1 zero yes
thermo_style custom step temp pe vol c_members[*]
thermo_modify norm no format float %.15g
thermo 20
dump atoms all custom 20 {name}.dump id element x y z
dump_modify atoms element {element} sort id units yes
run 6000
"""
TUNGSTEN = {"lattice": "bcc 3.19", "cells": 3, "element": "W"}
RUN = "old.log --trajectory old.dump"


def simulate(folder, name, model, crystal=TUNGSTEN):
    run_lammps(SCRIPT.format(name=name, model=model, **crystal), folder)
    return quorum_md.average(folder / f"{name}.log", "vol")


@pytest.fixture(scope="module")
def tungsten(tmp_path_factory):
    """A folder with a run of `nbmotaw3`, and that model tuned to a smaller volume."""
    folder = tmp_path_factory.mktemp("tungsten")
    simulate(folder, "old", "nbmotaw3")
    arguments = folder / "old.log", {"volume": "16.1 A3/atom"}, folder / "tuned.pt"
    return folder, quorum_md.tune("nbmotaw3", *arguments, trajectories=folder / "old.dump")


@pytest.fixture
def in_tungsten(tungsten, monkeypatch):
    monkeypatch.chdir(tungsten[0])


def tune(text):
    return main(["tune", *text.split()])


@pytest.mark.slow
def test_a_new_run_has_the_volume_and_says_that_it_is_no_prediction(tungsten, capsys):
    folder, tuning = tungsten
    (volume,) = tuning.targets
    move = volume.target - volume.before.mean
    assert volume.target == pytest.approx(54 * 16.1) and move < -10
    new = simulate(folder, "new", "tuned.pt")
    assert abs(new.mean - volume.target) < 2 * volume.expected_error < -0.3 * move
    assert not undescribed(tuning.report() | {"targets": []}, "json.md", "quorum-tune")
    assert new.model_error == pytest.approx(volume.before.model_error, rel=0.3)
    assert "runs in kernel" in (folder / "new.log").read_text()
    assert main(["reweight", str(folder / "new.log"), "--observable", "vol"]) == 0
    printed = " ".join(capsys.readouterr().out.split())
    assert "tuned.pt was tuned to volume of 54 atoms at 300 K = 869.4 Å³" in printed
    assert "are not predictions" in printed
    assert tuning.forces[-1].name.endswith("with all elements of the model")
    assert "quorum reweight" in tuning.notes[-1] and tuning.is_met


@pytest.mark.slow
def test_the_cost_is_that_of_the_file_and_the_members_stay(tungsten):
    folder, tuning = tungsten
    frames = ase.io.read(folder / "old.dump", "50::10", "lammps-dump-text")
    old, new = (load_potential(x).evaluate(frames) for x in ("nbmotaw3", folder / "tuned.pt"))
    changes = [a.forces_eV_A - b.forces_eV_A for a, b in zip(old, new, strict=True)]
    assert np.std(changes) == pytest.approx(tuning.forces[0].change_eV_A, rel=0.15)
    deviations = [np.array([x.member_energies_eV - x.energy_eV for x in y]) for y in (old, new)]
    assert np.std(deviations[1] - deviations[0]) < 0.02 * np.std(deviations[0])
    free = [load_potential(x).evaluate(Atoms("W"))[0] for x in ("nbmotaw3", folder / "tuned.pt")]
    assert free[1].energy_eV == pytest.approx(free[0].energy_eV, abs=0.3)
    assert abs(old[0].energy_eV - new[0].energy_eV) < 54 * 0.1  # the zero of energy stays


@pytest.mark.slow
@pytest.mark.usefixtures("in_tungsten")
def test_models_that_are_made_from_a_tuned_one_keep_its_record(capsys):
    for words in ("tuned.pt --member 1", "tuned.pt nbmotaw3"):
        assert main(["import", *words.split(), "-o", "derived.pt"]) == 0
        assert [x["value"] for x in targets_in(notes_in(Path("derived.pt")))] == [54 * 16.1]
    main(["check", "tuned.pt", "--elements", "W", "--seconds", "0.1"])
    assert "volume of 54 atoms at 300 K = 869.4 Å³" in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.usefixtures("in_tungsten")
@pytest.mark.parametrize(
    ("words", "message"),
    [
        (f"nbmotaw3 {RUN} --target volume=15.855", "check values and units"),
        (f"nbmotaw3 {RUN} --target volume=856", "would change the forces in the same, with all"),
        (f"nbmotaw3 {RUN} --target volume=875 --target density=18.6", "contradict each other"),
        (f"tuned.pt {RUN} --target volume=860", "was run with"),
        (f"nbmotaw3 {RUN} --target pe=-690", "is an energy"),
        (f"nbmotaw3 {RUN} --target cell=9.5", "has several numbers"),
        (f"nbmotaw3 {RUN} --target melting_point=3695", "add the phases.toml"),
        (f"nbmotaw3 {RUN} --target volume@other.log=860", "is not among the sources"),
        (f"nbmotaw3 {RUN} --target volume@500K=860", "has runs at 300 K; name one"),
        ("nbmotaw3 old.log --target volume=860", "give --trajectory"),
        ("nbmotaw3 old.log other.log --target volume=860", "name one, as in volume@old.log"),
    ],
)
def test_a_refused_request_writes_nothing(words, message, capsys):
    before = sorted(os.listdir())
    assert tune(f"{words} -o refused.pt") == 2
    assert message in capsys.readouterr().err
    assert sorted(os.listdir()) == before


@pytest.mark.slow
def test_a_cold_crystal_is_tuned_without_ruining_the_melt(tmp_path, monkeypatch):
    """Without heated copies the cheapest change is large in the melt, which the run lacks."""
    monkeypatch.chdir(tmp_path)
    shutil.copy(SILICON / "si.pt", ".")
    simulate(tmp_path, "old", "si.pt", {"lattice": "diamond 5.45", "cells": 2, "element": "Si"})
    frames = ase.io.read(SILICON / "single_points.extxyz", ":")

    def error_eV_A():
        assert tune(f"si.pt {RUN} --target volume=1281.5 -o tuned.pt") == 0
        pairs = zip(load_potential("tuned.pt").evaluate(frames), frames, strict=True)
        return np.std([own.forces_eV_A - atoms.get_forces() for own, atoms in pairs])

    assert error_eV_A() < 0.14  # from 0.130
    monkeypatch.setattr(trial, "heated", lambda *_: [])
    assert error_eV_A() > 0.16


@pytest.mark.slow
def test_two_temperatures_of_one_log_set_the_expansion(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    shutil.copy(SILICON / "si.pt", ".")
    hotter = "unfix move\nfix move all nph iso 0 0 0.4 ptemp 900\n"
    hotter += "fix bath all langevin 900 900 0.2 2 zero yes\nrun 6000\n"
    crystal = {"lattice": "diamond 5.48", "cells": 2, "element": "Si"}

    def volumes(name, model):
        run_lammps(SCRIPT.format(name=name, model=model, **crystal) + hotter, tmp_path)
        sections = quorum_md.averages_of(f"{name}.log", ["vol"], each="temperature")
        return [section.results[0][1] for section in sections]

    cold, hot = volumes("old", "si.pt")
    assert tune(f"si.pt {RUN} --target vol=1310 -o tuned.pt") == 2
    assert "has runs at 300, 900 K; name one, as in vol@300K=" in capsys.readouterr().err
    targets = f"--target vol@300K=keep --target vol@900K={hot.mean + 4:.2f}"
    assert tune(f"si.pt {RUN} {targets} -o tuned.pt") == 0
    assert "--each temperature" in " ".join(capsys.readouterr().out.split())
    new_cold, new_hot = volumes("new", "tuned.pt")
    assert new_cold.mean == pytest.approx(cold.mean, abs=0.5)
    assert new_hot.mean == pytest.approx(hot.mean + 4, abs=1)


@pytest.mark.slow
def test_silicon_gets_its_measured_melting_point(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("si.pt", "../../21-measured-values/phases.toml"):
        shutil.copy(SILICON / name, ".")
    assert run("phases.toml", MPI.COMM_WORLD) == 0
    command = "si.pt phases.toml --target melting_point=1687 -o tuned.pt --json"
    assert tune(f"{command} first.json") == 0
    (melting,) = json.loads(Path("first.json").read_text())["targets"]
    assert melting["before"]["mean"] < 1420
    report = {"targets": [melting | {"before": None}]}
    assert not undescribed(report, "json.md", "quorum-tune")
    assert (
        abs(melting["confirmed"]["mean"] - 1687) < 2 * melting["confirmed"]["sampling_error"] < 17
    )
    # the same command finds its runs again
    blocks = sorted(Path("tune").rglob("*.npz"))
    assert tune(f"{command} again.json") == 0
    assert Path("again.json").read_text() == Path("first.json").read_text()
    assert sorted(Path("tune").rglob("*.npz")) == blocks
