"""Members that take turns at the steps of links and small cells, against runs of their mean."""

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.lj import LennardJones
from mpi4py import MPI

from morse_members import format_mean, read_counts, write_members
from quorum_md.lammps import plugin
from quorum_md.models import load_potential
from quorum_md.models.one_member import evaluate_in_turn
from quorum_md.phases.blocks.store import Store
from quorum_md.phases.fit.link.estimate import estimate_link
from quorum_md.phases.sampling import link_run
from quorum_md.phases.sampling.box import JobContext
from quorum_md.phases.sampling.potential import read_potential
from quorum_md.phases.sampling.state_run import run_state
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.grid import State

MEAN = np.array([0.35, 1.9, 2.6, 4.8])
# the members lie at ε = 0.44, 0.25 and 0.21, and differ in their pressures
ROWS = MEAN * (1 + np.array([[0.2, 0.04, 0.004, 0], [-0.2, 0, -0.004, 0], [0, -0.04, 0, 0]]))
STATE = State(1200.0, 0.0, 0.0)
INPUT = """[potential]
{}
[state]
temperatures_K = 1200
[phases]
fcc = {{ structure = "fcc", formula = "Cu", lattice_A = 3.65 }}
[run]
atoms = 108
"""


@pytest.mark.parametrize(("n_members", "n_due"), [(2, 1), (3, 1), (4, 1), (5, 2), (9, 3)])
def test_the_turns_add_up_to_the_forces_and_the_virial_of_the_mean(n_members, n_due):
    members = [LennardJones(sigma=2.3, epsilon=0.1 + 0.01 * k, rc=4.0) for k in range(n_members)]
    committee = load_potential(members)
    atoms = bulk("Cu", cubic=True)
    atoms.rattle(0.1)
    shares = np.full((1, n_members), 1 / n_members)
    turns = [evaluate_in_turn(committee, [atoms], 0).gradient(shares)]
    assert sum(bool(member.results) for member in members) == n_due
    turns += [evaluate_in_turn(committee, [atoms], k).gradient(shares) for k in range(1, n_members)]
    whole = committee.forward([atoms], True).gradient(shares)
    for of_turns, of_mean in zip(zip(*turns, strict=True), whole, strict=True):
        assert np.mean(of_turns, axis=0) == pytest.approx(np.array(of_mean))


def open_context(folder, name, key, more=""):
    (folder / f"{name}.toml").write_text(INPUT.format(key) + more)
    system = read_system(str(folder / f"{name}.toml"))
    store = Store(system, system.phases[0])
    return JobContext(system, read_potential(system.file), store, MPI.COMM_SELF)


@pytest.mark.parametrize(("factor", "has_turns"), [(0.5, True), (1, True), (1.5, False)])
def test_the_mean_makes_all_longer_time_steps(factor, has_turns, tmp_path):
    (tmp_path / "in.mean").write_text(format_mean(ROWS))
    context = open_context(tmp_path, "long", 'script = "in.mean"', f"timestep_factor = {factor}")
    assert bool(link_run.list_turn_commands(context)) == has_turns


def count_calls(folder):
    return sum(read_counts(folder)[member] for member in "012")


@pytest.mark.slow
def test_a_link_in_turns_is_that_of_the_mean_at_half_the_cost(tmp_path, monkeypatch):
    """With the same random numbers, both runs of a crystal follow nearly the same trajectory."""
    plugin.build()
    monkeypatch.chdir(tmp_path)
    write_members(tmp_path, ROWS)
    (tmp_path / "in.surrogate").write_text(format_mean([MEAN * [1.1, 1, 1, 1]] * 2))
    surrogate = open_context(tmp_path, "surrogate", 'script = "in.surrogate"')
    committee = open_context(tmp_path, "committee", 'model = "members.py"')
    start = run_state(surrogate, STATE, 0, 100, None)
    blocks = {"turns": link_run.run_link(committee, surrogate, STATE, 0, 100, start)}
    n_in_turns = count_calls(tmp_path)
    monkeypatch.setattr(link_run, "list_turn_commands", lambda *_: [])
    blocks["mean"] = link_run.run_link(committee, surrogate, STATE, 0, 100, start)
    assert n_in_turns < (count_calls(tmp_path) - n_in_turns) / 2
    assert [block["has_turns"] for block in blocks.values()] == [True, False]
    turns, mean = (estimate_link(STATE, 108, [block]) for block in blocks.values())
    # the first member alone, at ε = 0.44, would miss the free energy by some 0.03 kT
    for key, tolerance in ("free_energy_kT", 5e-4), ("entropy_k", 0.01):
        found, expected = getattr(turns, key), getattr(mean, key)
        assert found.value == pytest.approx(expected.value, abs=tolerance)
        assert found.error == pytest.approx(expected.error, rel=0.05)
    found_A3, expected_A3 = (block[f"{link_run.BACKWARD}volume_A3"] for block in blocks.values())
    assert found_A3 == pytest.approx(expected_A3, rel=2e-3)
