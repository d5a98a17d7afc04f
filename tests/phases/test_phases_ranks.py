"""Jobs that are cut for many groups of ranks: less waiting, and results that are as true."""

import os
from collections import Counter

import numpy as np
import pytest
from made_up_phases import Alone, K, Model, as_groups, diagram_of, rms, use, write
from test_phases_binary import use_in_memory

from quorum_md.base import rank_groups
from quorum_md.base.rank_groups import choose_ranks_per_job, dealt, list_layouts
from quorum_md.cli import main
from quorum_md.lammps.stability import FREEZES
from quorum_md.phases import run
from quorum_md.phases.execution import runner, workflow
from quorum_md.phases.sampling.checks import COLDEST_K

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
    of_runs = [np.sqrt(x.sampling_error**2 - x.balance.fixed_variance[0]) for x in found]
    assert (
        0.6 < rms([(x.mean - 1250) / error for x, error in zip(found, of_runs, strict=True)]) < 1.4
    )
    assert all(x.verdict == "ok" and x.sampling_error < 2.01 for x in found)


def test_check_names_the_ranks_that_are_worth_it(monkeypatch, tmp_path, capsys):
    use(monkeypatch, MODELS)
    diagram_of(tmp_path, PHASES, RANGE, "[goal]\nerror_K = 50")
    assert main(["phases", str(tmp_path / "phases.toml"), "--check"]) == 0
    assert "up to 18 MPI ranks" in capsys.readouterr().out


def test_no_group_spans_two_machines():
    layouts = list_layouts([[0, 2, 4, 6, 7], [1, 3, 5]], most_ranks=16)
    assert layouts[2] == [[0, 2], [4, 6], [1, 3]] and layouts[4] == [[0, 2, 4, 6]]
    assert [*layouts] == [1, 2, 3, 4]


@pytest.mark.parametrize(("n_jobs", "expected"), [(1, 16), (2, 16), (5, 6), (32, 1), (64, 1)])
def test_equal_jobs_get_the_ranks_that_would_be_idle(n_jobs, expected):
    assert choose_ranks_per_job(list_layouts([range(32)], 16), n_jobs) == expected


def write_for_style(folder, style, keys="", more=""):
    path = write(folder, PHASES, RANGE, f"[goal]\nerror_K = 8\n{more}")
    (folder / "in.potential").write_text(f"pair_style {style}\npair_coeff * *\n")
    text = (folder / "phases.toml").read_text()
    (folder / "phases.toml").write_text(text.replace("[state]", f"{keys}\n[state]"))
    return path


@pytest.mark.parametrize(
    ("style", "keys", "more", "most_ranks"),
    [
        ("snap", "", "", 16),
        ("hybrid/overlay zbl 4 4.8 pace", "", "", 16),
        ("pod", "", "[run]\natoms = 108", 8),
        ("snap", "ranks_per_job = 1", "", 1),
        ("mliap unified in.potential 0", "", "", 1),
        ("eam/alloy", "", "", 1),
    ],
)
def test_only_expensive_local_potentials_get_several_ranks(
    monkeypatch, tmp_path, style, keys, more, most_ranks
):
    use_in_memory(monkeypatch, MODELS)
    monkeypatch.setattr(rank_groups, "list_machines", lambda _: [range(128)])
    sizes = []

    def run_round(flow, hands):
        sizes.append(flow.ranks_per_job)
        assert len(hands) == len(flow.layouts[flow.ranks_per_job])
        return all(flow._run_job(job) for hand in hands for job in hand)

    monkeypatch.setattr(workflow.Workflow, "_run_round", run_round)
    assert run(write_for_style(tmp_path, style, keys, more), Alone()) == 0
    assert max(sizes) == most_ranks


def test_auto_starts_more_ranks_for_an_expensive_potential(monkeypatch, tmp_path, capsys):
    use(monkeypatch, MODELS)
    assert main(["phases", write_for_style(tmp_path, "snap"), "--check"]) == 0
    assert f"up to {16 * 18} MPI ranks" in capsys.readouterr().out


def test_a_folder_is_listed_once_for_each_of_its_jobs(monkeypatch, tmp_path):
    use(monkeypatch, MODELS)
    rounds = as_groups(monkeypatch, 1)
    listed, listdir = Counter(), os.listdir
    monkeypatch.setattr(os, "listdir", lambda x: listed.update([str(x)]) or listdir(x))
    assert run(write(tmp_path, PHASES, RANGE, "[goal]\nerror_K = 4"), Alone()) == 0
    n_jobs = sum(len(hands[0]) for hands in rounds)
    assert len(rounds) > 8 and listed.total() == n_jobs + 2


@pytest.mark.parametrize(("coldest_K", "n_checks"), [(10.0, 2), (2000.0, 4)])
def test_a_new_range_repeats_only_the_checks_that_may_fail_there(
    monkeypatch, tmp_path, coldest_K, n_checks
):
    use(monkeypatch, MODELS)
    facts, tried = runner.checked_facts(None) | {COLDEST_K: coldest_K}, []
    monkeypatch.setattr(runner, "checked_facts", lambda x: tried.append(x) or facts)
    assert main(["phases", write(tmp_path, PHASES, ""), "--check"]) == 0
    assert len(tried) == n_checks
