"""The alarm in real runs of i-PI, and its trace for `quorum reweight`."""

import json
import os
import re

import ase.io
import numpy as np
import pytest

from alarm_tools import with_free_atom
from ipi_tools import direct, finish, run, simulation, start, system
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.ipi.model import IpiModel
from quorum_md.runs.ipi import load_run
from quorum_md.units import BOHR_A

ATOMS = with_free_atom()
LEFT = (
    r"the run extrapolated beyond the training data at step (\d+): "
    rf"atom 15 \({ATOMS[15].symbol}\) has too few"
)


@pytest.fixture
def folder(tmp_path):
    ase.io.write(tmp_path / "start.xyz", ATOMS)
    return tmp_path


def stretches(folder, name=None):
    loaded = load_run(name and folder / name, input_path=folder / "input.xml", discard=0)
    return [(x.step, x.end_step) for x in loaded.departures]


def test_plain_i_pi_warns_once_and_the_trace_survives_a_restart(folder):
    field, beads = direct(batch=2, model="nbmotaw"), system(beads=2, thermostat="pile_l")
    checkpoint = "<checkpoint filename='at' stride='80' overwrite='false'/>"
    text = simulation(force_field=field, systems=beads, steps=210, stride=5, outputs=checkpoint)
    (folder / "input.xml").write_text(text)
    code, _, err = run(folder, "i-pi", "input.xml")
    assert code == 0 and re.findall(LEFT, err) == ["100"], err
    assert stretches(folder) == [(100, 300)]

    # back to step 160, and on without an alarm: what was found at step 200 is undone
    restart = (folder / "simulation.at_2").read_text()
    (folder / "again.xml").write_text(restart.replace("nbmotaw", "nbmotaw, outside: ignore"))
    code, _, err = run(folder, "quorum", "i-pi", "again.xml")
    assert code == 0 and "the data" not in err, err
    assert stretches(folder) == [(100, 200)]
    result = load_run(None, input_path=folder / "input.xml", discard=0).reweight("potential")
    assert result.verdict == "invalid" and re.findall(LEFT, "".join(result.reasons)) == ["100"]


def test_stop_ends_i_pi_at_the_system_that_left(folder):
    inside = ATOMS.copy()
    inside.positions[-1, 2] -= 12.0
    ase.io.write(folder / "inside.xyz", inside)
    systems = system(prefix="A").replace("start.xyz", "inside.xyz") + system(prefix="B")
    field = direct(model="nbmotaw", outside="stop")
    (folder / "input.xml").write_text(simulation(force_field=field, systems=systems, steps=200))
    code, _, err = run(folder, "quorum", "i-pi", "input.xml")
    assert code == 2 and re.findall(f"error: nbmotaw: {LEFT}", err) == ["100"], err
    frame = ase.io.read(folder / "outside-100.extxyz")
    assert np.flatnonzero(frame.arrays["outside"]).tolist() == [15]
    assert stretches(folder, "A_simulation.out") == []
    assert stretches(folder, "B_simulation.out") == [(100, 200)]
    assert (folder / "RESTART").exists()


@pytest.mark.parametrize("outside", ["warn", "stop"])
def test_a_client_tells_i_pi(folder, outside):
    address = f"alarm{os.getpid()}{outside}"
    field = f"<ffsocket name='ff' mode='unix'> <address> {address} </address> </ffsocket>"
    beads = system(beads=2, thermostat="pile_l")
    (folder / "input.xml").write_text(simulation(force_field=field, systems=beads, steps=110))
    server = start(folder, "quorum", "i-pi", "input.xml")
    words = "--model", "nbmotaw", "--template", "start.xyz", "--unix", address, "--outside", outside
    of_client = finish(start(folder, "quorum", "client", *words))
    of_server = finish(server, 20)
    assert of_client[0] == of_server[0] == (2 if outside == "stop" else 0), (of_client, of_server)
    assert len(re.findall(LEFT.replace("step", "evaluation"), of_client[2])) == 1
    assert re.findall(LEFT, of_server[2]) == ["50"]  # the 101st structure, with two in each step
    assert stretches(folder) == [(50, 150 if outside == "stop" else 200)]
    assert (folder / "outside-101.extxyz").exists() == (outside == "stop")


def test_a_client_of_plain_i_pi_leaves_its_finding_with_its_model(folder):
    address = f"alarm{os.getpid()}plain"
    field = f"<ffsocket name='ff' mode='unix'> <address> {address} </address> </ffsocket>"
    model = "<trajectory filename='model' stride='10' extra_type='quorum_model'>extras</trajectory>"
    text = simulation(force_field=field, systems=system(), steps=150, stride=5, outputs=model)
    (folder / "input.xml").write_text(text)
    server = start(folder, "i-pi", "input.xml")
    words = "--model", "nbmotaw", "--template", "start.xyz", "--unix", address
    assert finish(start(folder, "quorum", "client", *words))[0] == finish(server, 20)[0] == 0
    assert stretches(folder) == [(100, 151)]
    result = load_run(None, input_path=folder / "input.xml", discard=0).reweight("potential")
    assert result.verdict == "invalid" and "other_potential" not in result.reason_kinds
    assert re.findall(LEFT, "".join(result.reasons)) == ["100"]


def test_a_client_does_not_look_at_the_trials_of_swaps(folder):
    model, rng = IpiModel("nbmotaw", str(folder / "start.xyz")), np.random.default_rng(0)
    cell, positions = ATOMS.cell.array.T / BOHR_A, ATOMS.positions / BOHR_A
    model.serve([cell], [positions])
    for _ in range(109):
        ((*_, extras),) = model.serve([cell], [rng.permutation(positions)])
        assert json.loads(extras)["outside_data"] == ""
    with pytest.warns(
        QuorumWarning, match="extrapolated beyond the training data at evaluation 111"
    ):
        ((*_, extras),) = model.serve([cell], [positions + 0.01])
    assert json.loads(extras)["outside_data"].startswith("atom 15 ")
    with pytest.raises(QuorumError, match='outside: got "halt"'):
        IpiModel("nbmotaw", str(folder / "start.xyz"), outside="halt")
