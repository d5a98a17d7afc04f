"""One run has one model, whichever clients connect, and whichever i-PI serves them."""

import re
import threading
from pathlib import Path

import numpy as np
import pytest
from scipy.signal import lfilter

from ipi_tools import finish, simulation, start, system
from quorum_md.errors import QuorumError
from quorum_md.ipi.client import Client
from quorum_md.ipi.model import IpiModel
from quorum_md.ipi.run import SamplingRun
from quorum_md.runs.ipi import load_run
from quorum_md.runs.ipi.clients import are_unequal
from swap_tools import OURS, write_start

WELLS = """
import numpy as np
from ase.calculators.calculator import Calculator

class Wells(Calculator):
    implemented_properties = ["energy", "forces", "stress"]

    def __init__(self, stiffness, zero):
        super().__init__()
        self.stiffness, self.zero = stiffness, zero

    def calculate(self, atoms, properties=None, system_changes=None):
        d = atoms.positions - 3 * np.rint(atoms.positions / 3)
        energy = self.zero + 0.5 * self.stiffness * (d**2).sum()
        self.results = {{"energy": energy, "forces": -self.stiffness * d, "stress": np.zeros(6)}}

members = [Wells(k, zero) for k, zero in zip((4.9, 5.0, 5.1), {})]
"""
ZEROS_EV = {"new": (0, 0, 0), "twin": (0, 0, 0), "old": (-1, -1, -1), "refit": (-0.01, 0, 0.01)}
NAMED = "<trajectory filename='model' extra_type='quorum_model'> extras </trajectory>"
PLAIN = ("i-pi",)


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_start(tmp_path, ["Cu", "Ni"], [[0.1, 0.05, 0], [3, 0, 0.1]], 6.0)
    for name, zeros_eV in ZEROS_EV.items():
        Path(f"{name}.py").write_text(WELLS.format(zeros_eV))


def write(beads=1, outputs="", conserved=True, more=""):
    field = f"<ffsocket name='ff' mode='unix'> <address>wells</address> {more} </ffsocket>"
    text = simulation(
        force_field=field,
        systems=system(beads=beads, thermostat="pile_l", tau_fs=20, timestep_fs=4),
        steps=80,
        flush=100,
        properties="step, potential" + (", conserved" if conserved else ""),
        outputs=outputs,
        attributes="sockets_prefix='./'",
    )
    Path("input.xml").write_text(text)


def serve(program, *models, path="input.xml", **options):
    """Run i-PI with a client for each model, and return its exit code and errors.

    No client answers until all are connected, so that each gets a bead.
    """
    if path == "RESTART":
        text = Path(path).read_text()
        step = int(re.search(r"<step>\s*(\d+)", text)[1])
        Path(path).write_text(re.sub(r"<total_steps>\s*\d+", f"<total_steps>{step + 80}", text))
    served = [IpiModel(f"{x}.py", "start.xyz", **options).serve if x else foreign for x in models]
    server = start(Path.cwd(), *program, path)
    all_at_work = threading.Barrier(len(models), timeout=60)

    def work(evaluate):
        def wait_and_evaluate(*structures):
            if not client.evaluations:
                all_at_work.wait()
            return evaluate(*structures)

        client = Client(wait_and_evaluate)
        client.run("./wells", 60)

    threads = [threading.Thread(target=work, args=(x,)) for x in served]
    for thread in threads:
        thread.start()
    code, _, err = finish(server)
    for thread in threads:
        thread.join()
    return code, err


def foreign(cells, positions):
    """A client that does not name its model."""
    replies = IpiModel("new.py", "start.xyz").compute(cells, positions)
    return [(*x[:3], re.sub(r', "quorum_model": ".*"', "", x[3])) for x in replies]


def doubts(discard=0):
    """Return the levels of the reasons that say that several models have served."""
    result = load_run(None, input_path="input.xml", discard=discard).reweight("potential")
    return [x.level for x in result.reason_details if x.kind == "other_potential"]


def test_a_second_model_stops_the_run():
    write(beads=2)
    code, err = serve(OURS, "new", "old")
    assert code == 2 and "a client serves another model (" in err, err
    assert "new.py, SHA-256" in err and "old.py, SHA-256" in err


def test_copies_and_foreign_clients_share_a_run():
    write(beads=3)
    assert serve(OURS, "new", "twin", "")[0] == 0
    assert not doubts()
    (digest,) = load_run(None, input_path="input.xml").table.models
    assert digest == IpiModel("new.py", "start.xyz").potential.digest


@pytest.mark.parametrize(
    "more", ["", pytest.param("<batch_size>2</batch_size>", marks=pytest.mark.slow)]
)
def test_the_model_is_kept_over_restarts(more):
    write(more=more)
    assert serve(OURS, "new")[0] == 0
    before = np.loadtxt("simulation.out")
    for model, options in (("old", {}), ("new", {"driven_by": 1})):
        code, err = serve(OURS, model, path="RESTART", **options)
        assert code == 2 and "than the run so far (new.py" in err, err
    np.testing.assert_array_equal(np.loadtxt("simulation.out"), before)
    with pytest.raises(QuorumError, match=r"\[ffdirect\] ff: its model is not that of the run"):
        SamplingRun("RESTART", Path("RESTART").read_text(), {"ff": IpiModel("old.py", "start.xyz")})
    assert serve(OURS, "twin", path="RESTART")[0] == 0
    assert not doubts()
    Path("RESTART").write_text(re.sub(r"<\?quorum-clients .*\n", "", Path("RESTART").read_text()))
    assert serve(OURS, "refit", path="RESTART")[0] == 0
    assert doubts() == doubts(0.5) == ["invalid"]
    assert not doubts(0.7)


@pytest.mark.parametrize(
    ("second", "outputs", "levels"),
    [
        ("twin", "", []),
        ("old", "", ["doubtful"]),
        ("refit", "", ["doubtful"]),
        ("twin", NAMED, []),
        ("refit", NAMED, ["invalid"]),
    ],
)
def test_two_models_share_the_beads_of_plain_i_pi(second, outputs, levels):
    write(beads=2, outputs=outputs)
    assert serve(PLAIN, "new", second)[0] == 0
    assert doubts() == levels


@pytest.mark.parametrize(
    ("second", "options", "levels"),
    [
        ("twin", {}, []),
        ("old", {}, ["doubtful"]),
        ("twin", {"conserved": False}, []),
        ("old", {"conserved": False}, ["doubtful"]),
        ("refit", {}, ["doubtful"]),
        ("refit", {"outputs": NAMED}, ["invalid"]),
    ],
)
def test_another_model_continues_a_run_of_plain_i_pi(second, options, levels):
    write(**options)
    assert serve(PLAIN, "new")[0] == serve(PLAIN, second, path="RESTART")[0] == 0
    assert doubts() == levels


def test_beads_differ_by_a_small_offset_and_not_by_slow_noise():
    noise = np.random.default_rng(0).normal(size=(600, 200))
    assert are_unequal(noise[:, :1] + 0.5, 0.0)
    assert not are_unequal(noise, 0.0)
    assert not are_unequal(lfilter([1], [1, -0.9], noise, axis=0)[-40:], 0.0)


def test_a_model_that_writes_a_log_stays_the_same_model():
    with open("new.py", "a") as file:
        file.write("with open('loads.log', 'a') as log:\n    log.write('loaded')\n")
    write()
    assert serve(OURS, "new")[0] == serve(OURS, "new", path="RESTART")[0] == 0


def test_a_restart_at_another_temperature_is_not_averaged_with_the_first_part():
    write()
    assert serve(OURS, "new")[0] == 0
    text, n_changed = re.subn(
        r"<temperature>[^<]*", "<temperature>0.001", Path("RESTART").read_text()
    )
    Path("RESTART").write_text(text)
    assert n_changed == 1 and serve(OURS, "new", path="RESTART")[0] == 0

    def list_facts(discard):
        run = load_run(None, input_path="RESTART", discard=discard)
        reasons = run.reweight("potential").reason_details
        return [(x.level, x.fact) for x in reasons if x.kind == "wrong_ensemble"]

    assert list_facts(0) == [("invalid", "at step 80, a restart changes 300 K to 315.8 K")]
    assert list_facts(0.6) == []
