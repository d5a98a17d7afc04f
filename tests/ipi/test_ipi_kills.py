"""Clients of i-PI, killed (SIGKILL) or frozen (SIGSTOP) at random: nothing hangs, nothing is lost.

A run with such clients must write what the same run writes with clients that nobody disturbs.
"""

import multiprocessing
import os
import signal
import socket
import time

import numpy as np
import pytest

import hangs
from ipi_tools import finish, simulation, start
from quorum_md.errors import QuorumError
from quorum_md.ipi.client import Client
from quorum_md.ipi.driver import Clients
from swap_tools import OURS, dynamics, remd, swaps, system, write_start

N_ATOMS = 8
SIDE = 6.0  # Bohr, of the wells
DEPTH = 0.01 * np.repeat([1.0, 1.5], N_ATOMS // 2)[:, None]  # Hartree, by kind of atom
TIME_LIMIT_S = 60

# name: mode, clients, options of <ffsocket>, systems
RUNS = {
    "unix": ("unix", 1, "", system(dynamics(2, 50), kelvin=300)),
    "unix, beads": ("unix", 4, "", system(dynamics(1, 50), kelvin=300, beads=4)),
    "inet": ("inet", 1, "", system(dynamics(2, 50), kelvin=300)),
    "inet, beads": ("inet", 3, "", system(dynamics(1, 50), kelvin=300, beads=4)),
    "shm": ("shm", 1, "", system(dynamics(2, 50), kelvin=300)),
    "shm, batches": (
        "shm",
        2,
        "<batch_size>2</batch_size>",
        system(dynamics(1, 50), kelvin=300, beads=4),
    ),
    "inet, batches": (
        "inet",
        2,
        "<batch_size>3</batch_size>",
        system(dynamics(1, 50), kelvin=300, beads=4),
    ),
    "exchange": (
        "unix",
        2,
        "",
        remd(5) + "".join(system(dynamics(2, 50), kelvin=k, prefix=f"T{k}") for k in (300, 330)),
    ),
    "swaps": ("shm", 1, "", system(dynamics(2, 50), swaps(["Cu", "Ni"]), kelvin=2000)),
    "one by one": (
        "inet",
        2,
        "<consolidate_messages>False</consolidate_messages>",
        system(dynamics(2, 50), kelvin=300),
    ),
}


def evaluate(cells, positions):
    """Wells on a lattice, deeper for the second half of the atoms."""
    replies = []
    for x in positions:
        phase = 2 * np.pi * x / SIDE
        energy = float((DEPTH * (1 - np.cos(phase))).sum())
        forces = -DEPTH * 2 * np.pi / SIDE * np.sin(phase)
        replies.append((energy, forces, np.zeros((3, 3)), "{}"))
    return replies


def serve(address, at_work):
    def busy(*structures):
        at_work.value = True
        return evaluate(*structures)

    signal.signal(signal.SIGINT, signal.SIG_DFL)
    Client(busy).run(address, wait_s=60)


class Flock:
    """Clients, of which the dead and the frozen are replaced at once.

    Pairs of a process and whether it has had work; before that i-PI may not know of it.
    """

    def __init__(self, address, size):
        self.address, self.hatched = address, []
        self.clients = [self.hatch() for _ in range(size)]

    def hatch(self):
        context = multiprocessing.get_context("fork")
        at_work = context.RawValue("b", False)
        client = context.Process(target=serve, args=(self.address, at_work))
        client.start()
        self.hatched.append(client)
        return client, at_work

    def tend(self):
        self.clients = [c if c[0].is_alive() else self.hatch() for c in self.clients]

    def at_work(self):
        return [k for k, (c, at_work) in enumerate(self.clients) if at_work.value and c.is_alive()]

    def strike(self, number, signum):
        os.kill(self.clients[number][0].pid, signum)
        self.clients[number] = self.hatch()

    def close(self):
        for client in self.hatched:
            client.kill()
            client.join()


def run(folder, name, port, events=(), steps=800, program=OURS):
    """Files that i-PI wrote, by name, and how many of the *events* (signals) came in time."""
    mode, size, options, systems = RUNS[name]
    folder.mkdir()
    spots = np.indices((2, 2, 2)).reshape(3, -1).T * SIDE * 0.529177
    write_start(folder, ["Cu"] * 4 + ["Ni"] * 4, spots, 4 * SIDE * 0.529177)
    address = f"quorum_kills_{os.getpid()}_{port}"
    where = f"<address>localhost</address> <port>{port}</port>"
    if mode != "inet":
        where = f"<address>{address}</address>"
    field = f"""<ffsocket name='ff' mode='{mode}'> {where} <timeout>0.5</timeout> {options}
      </ffsocket>"""
    properties = "step, conserved, potential, kinetic_md"
    text = simulation(
        force_field=field,
        systems=systems,
        steps=steps,
        properties=properties,
        flush=100,
        members=False,
    )
    (folder / "input.xml").write_text(text)
    server = start(folder, *program, "input.xml", fork=False)
    where = ("localhost", port) if mode == "inet" else f"/tmp/ipi_{address}"
    flock = Flock(where, size)
    rng = np.random.default_rng(port)
    came = 0
    try:
        while not any(folder.glob("*simulation.out")) and server.poll() is None:
            time.sleep(0.01)
        guard = hangs.Guard(TIME_LIMIT_S)
        for event in rng.permutation(events):
            while not flock.at_work() and server.poll() is None and not guard.has_expired():
                flock.tend()
                time.sleep(0.001)
            time.sleep(rng.exponential(0.01))
            if server.poll() is not None or not flock.at_work():
                break
            flock.strike(rng.choice(flock.at_work()), event)
            came += 1
        guard = hangs.Guard(TIME_LIMIT_S)
        while server.poll() is None and not guard.has_expired():
            flock.tend()
            time.sleep(0.01)
        code, out, err = finish(server, 1)
    finally:
        flock.close()
    assert code == 0, f"{out}\n{err}"
    return {path.name: path.read_text() for path in folder.glob("*simulation.*")}, came


def test_a_run_without_clients_ends(tmp_path):
    """And the socket of a run that was killed is no obstacle, but that of a living one is."""
    write_start(tmp_path, ["Cu"], [(0, 0, 0)])
    address = f"quorum_alone_{os.getpid()}"
    field = f"<ffsocket name='ff' mode='unix'> <address>{address}</address> </ffsocket>"
    text = simulation(force_field=field, systems=system(dynamics(2, 50), kelvin=300), members=False)
    (tmp_path / "input.xml").write_text(text)
    path = f"/tmp/ipi_{address}"
    with socket.socket(socket.AF_UNIX) as other:
        other.bind(path)
        other.listen()
        with pytest.raises(QuorumError, match="another i-PI listens there"):
            Clients(address=address).open()
    code, out, err = finish(start(tmp_path, "quorum", "i-pi", "input.xml", "--wait", "1"))
    assert code == 2 and "Traceback" not in err, f"{out}\n{err}"
    assert f"error: <ffsocket> {address}: no client for 0.0167 minutes; " in err
    assert "<total_steps>" in (tmp_path / "RESTART").read_text()
    assert not os.path.exists(path)


@pytest.mark.slow
def test_a_few_kills(tmp_path):
    quiet, _ = run(tmp_path / "quiet", "inet, batches", 31500, steps=100, program=("i-pi",))
    events = [signal.SIGKILL] * 4 + [signal.SIGSTOP]
    disturbed, came = run(tmp_path / "disturbed", "inet, batches", 31500, events, steps=100)
    assert came == len(events)
    notice = '# quorum: notice 1: {"subject": "state", "state": "300 K", "step": "0"}\n'
    assert quiet and {name: x.replace(notice, "") for name, x in disturbed.items()} == quiet


@pytest.mark.slow
@pytest.mark.parametrize("name", RUNS)
def test_many_kills(tmp_path, name):
    """200 kills and 50 freezes in all."""
    port = 31501 + list(RUNS).index(name)
    quiet, _ = run(tmp_path / "quiet", name, port)
    events = [signal.SIGKILL] * 20 + [signal.SIGSTOP] * 5
    disturbed, came = run(tmp_path / "disturbed", name, port, events)
    assert came == len(events)
    assert quiet and disturbed == quiet
