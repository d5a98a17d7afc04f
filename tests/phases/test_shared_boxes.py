"""Real runs on several ranks: their timing changes nothing, and shared boxes no result."""

import pickle
import sys
from pathlib import Path

import made_up_phases
import numpy as np
import pytest
from mpi4py import MPI
from test_phases_lammps import ARGON, FCC, write

import forked
from quorum_md.cli import main
from quorum_md.phases import analyse, run
from quorum_md.phases.execution.workflow import Workflow
from small_snap import SMALL_SNAP, write_small_snap

MELT = 'melt = { melt = "Ar" }'
NOTING_SIZES = """
from pathlib import Path
from quorum_md import cli
from quorum_md.phases.sampling.box import Box

fill = Box.fill
Box.fill = lambda box: (Path(f"size-{box.comm.size}").touch(), fill(box))
raise SystemExit(cli.main())
"""
LONE_ERROR = """
from pathlib import Path
import numpy as np
from mpi4py import MPI
from quorum_md.lammps.box import Frame
from quorum_md.base.crashes import crash_as_error
from quorum_md.errors import QuorumError
from quorum_md.phases.search.by_potential import prepare_search
from quorum_md.phases.system.input import read_phases
from quorum_md.phases.sampling import box

box._LONE_ERROR_S = 0.5
context = prepare_search(read_phases("phases.toml"), MPI.COMM_WORLD)
line = Frame(np.diag([90.0, 20, 20]), np.outer(np.arange(3, 9), [0.03, 0, 0]), np.ones(6, int))
with crash_as_error(QuorumError("crash")), box.Box(context, "line", Path("log"), line) as own:
    own.do("neigh_modify one 1")  # which only the rank with atoms exceeds
    try:
        own.set_up()
    except QuorumError:
        MPI.COMM_WORLD.Barrier()
"""


def run_on_ranks(n_ranks, folder, *words):
    mpiexec = Path(sys.executable).with_name("mpiexec")
    words = [mpiexec, "-n", str(n_ranks), sys.executable, *words]
    return forked.run(words, cwd=folder, capture_output=True, text=True, timeout=600)


def read_blocks(folder):
    paths = sorted(folder.glob("phases/*/*/*.npz"))
    return {str(path.relative_to(folder)): dict(np.load(path)) for path in paths}


@pytest.mark.slow
def test_the_order_in_which_jobs_end_changes_no_block(monkeypatch, tmp_path):
    """A branch of a state began with its sibling's block, if that had ended."""
    found = []
    run_round = Workflow._run_round
    for order in 1, -1:

        def run_until_branches(workflow, hands, order=order):
            (jobs,) = hands
            return run_round(workflow, [jobs[::order]]) and not any(job.is_branch for job in jobs)

        with monkeypatch.context() as own:
            made_up_phases.as_groups(own, 16)
            own.setattr(Workflow, "_run_round", run_until_branches)
            state = "temperatures_K = [90, 130]\npressure_GPa = 0.1"
            more = "[goal]\nerror_meV = 0.03\n[run]\natoms = 108"
            assert run(write(tmp_path / str(order), ARGON, state, MELT, more), MPI.COMM_SELF) == 3
        found.append(read_blocks(tmp_path / str(order)))
    np.testing.assert_equal(*found)


@pytest.mark.slow
def test_ranks_share_the_box_of_a_snap_by_default(tmp_path):
    """Three ranks make groups of one, two and three, so that one rank may be left over."""
    energies_eV = []
    for n_ranks in 1, 3:
        folder = tmp_path / str(n_ranks)
        write(folder, SMALL_SNAP, "temperatures_K = [40]", FCC, "[run]\natoms = 108")
        write_small_snap(folder)
        done = run_on_ranks(n_ranks, folder, "-c", NOTING_SIZES, "phases", "phases.toml")
        assert done.returncode == 0, done.stderr
        assert (folder / f"size-{n_ranks}").exists()
        energies_eV.append(analyse(str(folder / "phases.toml")).free_energy("fcc", 40))
    one, three = energies_eV
    assert (
        abs(one.mean - three.mean) < 3 * np.hypot(one.sampling_error, three.sampling_error) < 2e-3
    )


def test_an_error_of_one_rank_of_a_box_ends_all(tmp_path):
    """The other rank would wait for it until the batch job ends."""
    (tmp_path / "in.lj").write_text(ARGON)
    (tmp_path / "phases.toml").write_text('[potential]\nscript = "in.lj"\n[search]\nformula = "Ar"')
    done = run_on_ranks(2, tmp_path, "-c", LONE_ERROR)
    assert done.returncode == 2 and "error: crash" in done.stderr, done.stderr


def test_a_jump_is_refused_in_the_range_that_a_run_chooses(tmp_path, capsys):
    """It is harmless at the 1000 K of the first check."""
    script = "pair_style lj/cut 19\npair_coeff * * 0.0103 3.405\n"
    path = write(tmp_path, script, "", f"{FCC}\n{MELT}", "[run]\natoms = 32")
    assert main(["phases", path, "--check"]) == 2
    assert "jumps at the cutoff by 0.5" in capsys.readouterr().err


@pytest.mark.slow
def test_two_ranks_share_the_boxes_of_links(tmp_path):
    """All energies are multiples of one, by the depths of the wells."""
    script = "pair_style hybrid/scaled 0.5 lj/smooth/linear 5.5 0.5 lj/smooth/linear 5.5\n"
    script += "pair_coeff * * lj/smooth/linear 1 0.008 3.405\n"
    script += "pair_coeff * * lj/smooth/linear 2 0.012 3.405\n"
    write(tmp_path, script, "temperatures_K = [40]", FCC, "[run]\natoms = 108")
    done = run_on_ranks(2, tmp_path, Path(__file__).with_name("links_on_ranks.py"))
    assert done.returncode == 0, done.stderr
    first, second = (pickle.loads((tmp_path / f"{k}.pickle").read_bytes()) for k in (0, 1))
    np.testing.assert_equal(first, second)
    link, member = first
    assert not (link["change"] or member["change"])
    np.testing.assert_allclose(link["gaps_eV"][:, 1], 0.2 * link["forward_potential_eV"])
    for side in "forward_", "backward_":
        ratios = link[f"{side}potential_eV"] / link[f"{side}surrogate_eV"]
        np.testing.assert_allclose(ratios, 0.01 / 0.0105)
        ratios = member[f"{side}member_eV"] / member[f"{side}sampled_eV"]  # after a small strain
        assert ratios.mean() == pytest.approx(0.012 / 0.0105, rel=0.01)


@pytest.mark.slow
def test_two_ranks_give_an_ideal_solution_its_binomial_law(tmp_path, monkeypatch):
    """With fix atom/swap, whose ranks share their random numbers, the variance is 1/4 too large."""
    for name in "ENABLE_HEAVY_YIELD", "POLLS_BEFORE_YIELD", "DEVICE_COLLECTIVES":
        monkeypatch.delenv(f"MPIR_CVAR_{name}")  # ranks that sleep take ten minutes for the trials
    script = "pair_style lj/smooth/linear 5.0\npair_coeff * * 0.02 3.405\n"
    phases = 'fcc = { structure = "fcc", formula = "ArKr", fractions = [0, 1], lattice_A = 5.3 }'
    state = "temperatures_K = [30, 32]"
    write(tmp_path, script, state, phases, "[run]\natoms = 32", 'elements = ["Ar", "Kr"]')
    done = run_on_ranks(2, tmp_path, Path(__file__).with_name("swaps_on_ranks.py"), "2400")
    assert done.returncode == 0, done.stderr
    rows = np.load(tmp_path / "rows.npz")
    assert rows["counts"].mean() == pytest.approx(32 * 0.1, abs=0.2)  # three standard errors
    assert rows["counts"].var() == pytest.approx(32 * 0.1 * 0.9, rel=0.11)
    np.testing.assert_allclose(rows["after"], rows["before"], atol=1e-12)  # with the bath's noise
