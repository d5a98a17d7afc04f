"""Jobs that are cut for many groups of ranks: less waiting, and results that are as true."""

import numpy as np
import pytest
from made_up_phases import K, Model, as_groups, diagram_of, rms, use
from test_phases_binary import use_in_memory

from quorum_md._material.stability import FREEZES
from quorum_md._processes.groups import dealt
from quorum_md.cli import main

PHASES = 'fcc = { structure = "fcc", formula = "Cu" }\nmelt = { melt = "Cu" }'
MODELS = {
    "fcc": Model(lambda T, P, x: -3.5 + 0 * T),
    "melt": Model(
        lambda T, P, x: -3.5 + 1.2 * K * (1250 - T), lambda T, P, x: FREEZES if T < 1000 else ""
    ),
}
RANGE = "temperatures_K = [800, 1500]"


def melting(monkeypatch, folder, n_groups, seed=1):
    """The transition, and the steps of the busiest group in each round."""
    with monkeypatch.context() as own:
        use_in_memory(own, MODELS)
        rounds = as_groups(own, n_groups)
        more = f"[goal]\nerror_K = 2\n[run]\nseed = {seed}\natoms = 500\ntimestep_factor = 0.3"
        (found,) = diagram_of(folder, PHASES, RANGE, more).transitions
    jobs = [job for hands in rounds for hand in hands for job in hand]
    blocks = [(x.phase, x.kind, x.state, x.number + k) for x in jobs for k in range(len(x.lengths))]
    assert len(blocks) == len({*blocks})  # none overwrites another
    return found, [max(sum(job.steps for job in hand) for hand in hands) for hands in rounds[:-1]]


def test_the_dearest_jobs_are_dealt_first():
    hands = dealt([1, 5, 1, 3, 1, 1], float, 2)
    assert sorted(map(sum, hands)) == [6, 6] and [hand[0] for hand in hands] == [5, 3]
    assert dealt([2], float, 3) == [[2], [], []]


def test_many_groups_wait_less(monkeypatch, tmp_path):
    alone, many = (melting(monkeypatch, tmp_path / str(n), n)[1] for n in (1, 64))
    assert len(many) <= len(alone) - 4  # the melt is not cooled state by state
    assert sum(many) < sum(alone) / 12


@pytest.mark.slow
def test_errors_hold_with_short_legs_and_branches(monkeypatch, tmp_path):
    found = [melting(monkeypatch, tmp_path / str(seed), 64, seed)[0] for seed in range(16)]
    of_runs = [np.sqrt(x.sampling_error**2 - x._balance.fixed_variance[0]) for x in found]
    assert (
        0.6 < rms([(x.mean - 1250) / error for x, error in zip(found, of_runs, strict=True)]) < 1.4
    )
    assert all(x.verdict == "ok" and x.sampling_error < 2.01 for x in found)


def test_check_names_the_ranks_that_are_worth_it(monkeypatch, tmp_path, capsys):
    use(monkeypatch, MODELS)
    diagram_of(tmp_path, PHASES, RANGE, "[goal]\nerror_K = 50")
    assert main(["phases", str(tmp_path / "phases.toml"), "--check"]) == 0
    assert "up to 18 MPI ranks" in capsys.readouterr().out
