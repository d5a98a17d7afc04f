"""`quorum i-pi` in batch jobs: its exit codes, its lock, and clients that are not its own."""

import re
import shlex
import signal
import threading
from pathlib import Path

import numpy as np
import pytest

import hangs
from ipi_tools import finish, read_properties, run, simulation, start, system
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.ipi.client import Client
from quorum_md.ipi.model import IpiModel
from swap_tools import OURS, write_start

WELLS = """
import numpy as np
from ase.calculators.calculator import Calculator

class Wells(Calculator):
    implemented_properties = ["energy", "forces", "stress"]

    def calculate(self, atoms, properties=None, system_changes=None):
        d = atoms.positions - 3 * np.rint(atoms.positions / 3)
        stress = np.array([1, 1, 1, 0, 0, 0]) * {stress}
        self.results = dict(energy={zero} + 2.5 * (d**2).sum(), forces=-5 * d, stress=stress)

members = [Wells()]
"""
SOCKET = "<ffsocket name='ff' mode='unix'> <address>wells</address> </ffsocket>"

pytestmark = pytest.mark.filterwarnings("ignore:.*is a single model")


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_start(tmp_path, ["Cu", "Ni"], [[0.1, 0.05, 0], [3, 0, 0.1]], 6.0)
    for name, zero, stress in (("own", 0, 0), ("other", 100, 0), ("hole", 0, -50)):
        Path(f"{name}.py").write_text(WELLS.format(zero=zero, stress=stress))
    return tmp_path


def start_server(steps, more="", **options):
    text = simulation(
        force_field=SOCKET + more,
        systems=system(**options),
        steps=steps,
        members=False,
        attributes="sockets_prefix='./'",
    )
    Path("input.xml").write_text(text)
    return start(Path.cwd(), *OURS, "input.xml")


def serve_in_thread(before_reply=lambda n_evaluations: None):
    """Start a client of own.py, which calls a function before each evaluation."""
    model = IpiModel("own.py", "start.xyz")

    def evaluate(*structures):
        before_reply(client.evaluations)
        return model.serve(*structures)

    client = Client(evaluate)
    thread = threading.Thread(target=client.run, args=("./wells", 60), daemon=True)
    thread.start()
    return thread


@pytest.mark.parametrize("cause", ["signal", "EXIT", "total_time"])
def test_a_stopped_run_has_code_3_and_resumes(cause):
    server = start_server(10**6, "<total_time> 0.5 </total_time>" if cause == "total_time" else "")

    def stop(n_evaluations):
        if n_evaluations == 5 and cause == "signal":
            server.send_signal(signal.SIGTERM)
        if n_evaluations == 5 and cause == "EXIT":
            Path("EXIT").touch()

    serve_in_thread(stop)
    code, out, err = finish(server)
    assert code == 3 and "resume with `quorum i-pi RESTART`" in out, out + err
    assert "complete" not in out

    Path("EXIT").unlink(missing_ok=True)
    text = re.sub("<total_time>.*</total_time>", "", Path("RESTART").read_text())
    step = re.search(r"<step>\s*(\d+)", text)  # a signal may take i-PI back to step 0
    last = (int(step[1]) if step else 0) + 3
    Path("RESTART").write_text(re.sub(r"<total_steps>\s*\d+", f"<total_steps>{last}", text))
    server = start(Path.cwd(), *OURS, "RESTART")
    serve_in_thread()
    code, out, err = finish(server)
    assert code == 0 and "the run is complete" in out, out + err
    assert read_properties(Path("simulation.out"))["step"][-1] == last
    assert not [*Path().glob(".*lock")]


def test_a_run_that_waits_for_its_first_client_is_not_complete():
    server = start_server(10)
    hangs.until(Path(".RESTART.room").exists)
    server.send_signal(signal.SIGTERM)
    code, out, _ = finish(server)
    assert code == 3 and "complete" not in out


def test_a_second_run_leaves_the_files_of_the_first(folder):
    server = start_server(10)
    hangs.until(Path(".RESTART.room").exists)
    Path("second.xml").write_text(Path("input.xml").read_text().replace("wells", "elsewhere"))
    code, _, err = run(folder, *OURS, "second.xml")
    assert code == 2 and "another run is writing the files simulation.*" in err
    assert not [*folder.glob("#*")]
    serve_in_thread()
    assert finish(server)[0] == 0


def test_the_client_of_another_job_is_turned_away():
    """With two beads, a second client gets work as soon as it has joined."""
    server = start_server(10**6, beads=2, thermostat="pile_l")
    is_under_way = threading.Event()
    serve_in_thread(lambda n_evaluations: n_evaluations > 6 and is_under_way.set())
    hangs.until(is_under_way.is_set)
    with pytest.raises(QuorumError, match="has turned this client away"):
        Client(IpiModel("other.py", "start.xyz").serve).run("./wells", 60, reconnect="always")
    size = Path("simulation.out").stat().st_size
    hangs.until(lambda: Path("simulation.out").stat().st_size > size + 500)
    server.send_signal(signal.SIGTERM)
    code, _, err = finish(server)
    assert code == 3 and "serves another model (other.py" in err
    assert np.max(read_properties(Path("simulation.out"))["potential"]) < 10


def test_the_server_ends_when_its_cell_has_blown_up():
    barostat = "<barostat mode='isotropic'> <tau units='femtosecond'> 50 </tau> </barostat>"
    pressure = "<pressure units='bar'> 1 </pressure>"
    server = start_server(100, mode="npt", timestep_fs=10, barostat=barostat, ensemble=pressure)
    with pytest.raises(QuorumError, match="blown up"):
        Client(IpiModel("hole.py", "start.xyz").serve).run("./wells", 60)
    code, _, err = finish(server)
    assert code == 2 and "the dynamics has blown up" in err


def test_two_jobs_of_the_socket_template_do_not_meet(folder, capsys):
    jobs = []
    for name in ("a", "b"):
        assert main(["new", "i-pi-socket", name]) == 0
        commands = re.findall(r"&& (quorum [^&\n]+)", capsys.readouterr().out)
        path = folder / name / "socket.xml"
        path.write_text(path.read_text().replace("> 10000 <", "> 20 <"))
        jobs.append([start(path.parent, *shlex.split(commands[0])), commands[1]])
        hangs.until((path.parent / ".RESTART.room").exists)
    for name, (server, client) in zip("ab", jobs, strict=True):
        assert run(folder / name, *shlex.split(client))[0] == 0
        assert finish(server)[0] == 0
        assert read_properties(folder / name / "simulation.out")["step"][-1] == 20
