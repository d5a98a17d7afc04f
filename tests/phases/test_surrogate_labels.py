"""The labels of a surrogate for Foiles's platinum, whose stiffness suggests 3900 K for 1530 K."""

import sys
from pathlib import Path

import pytest

import forked
from quorum_md.base.programs import environment
from quorum_md.phases.system.choices import read_choices
from quorum_md.structures.read import read_frames

MELTING_K = 1530
INPUT = """[potential]
script = "in.potential"
elements = ["Pt"]
surrogate = true
[phases]
fcc = { structure = "fcc", formula = "Pt" }
melt = { melt = "Pt" }
"""
PROGRAM = """import sys
from quorum_md.learning.surrogate.loop import SurrogateLoop
from quorum_md.cli import main

def label_only(loop):
    while loop.rounds.n_fitted < 1:
        loop._label()
        loop._on_first(loop._fit_round)
    loop._label()
    loop._has_ended = True

SurrogateLoop.step = label_only
sys.modules["quorum_md.cli.phases"]._show = lambda _: 0
sys.exit(main(["phases", "phases.toml"]))
"""
LABELS = "phases/surrogate/round-02/labels.extxyz"
pytestmark = pytest.mark.slow


def label(folder, n_ranks):
    """Run the command up to its second fit, and return its output."""
    (folder / "in.potential").write_text("pair_style eam\npair_coeff * * Pt_u3.eam\n")
    (folder / "phases.toml").write_text(INPUT)
    (folder / "label.py").write_text(f"import quorum_md.cli.phases\n{PROGRAM}")
    launcher = [Path(sys.executable).with_name("mpiexec"), "-n", str(n_ranks)]
    options = {"cwd": folder, "env": environment(), "capture_output": True, "text": True}
    done = forked.run([*launcher, sys.executable, "label.py"], **options)
    assert done.returncode == 0, done.stderr
    return done.stdout


@pytest.fixture(scope="module")
def labelled(tmp_path_factory):
    folder = tmp_path_factory.mktemp("labels")
    assert "resuming" not in label(folder, 1)
    return folder


def test_a_crystal_is_labelled_below_its_melting_point_and_corrects_the_first_range(labelled):
    frames = read_frames(labelled / LABELS)
    crystals_K, melts_K = (
        [atoms.info["temperature_K"] for atoms in frames if atoms.info["config_type"] == name]
        for name in ("fcc", "melt")
    )
    choices = read_choices(labelled / "phases")
    (guess_K,) = choices.middles_K
    assert guess_K == pytest.approx(MELTING_K, rel=0.15)  # as a superheating limit gives it
    assert min(crystals_K) < MELTING_K < max(crystals_K)
    assert min(melts_K) < 1.1 * guess_K < max(melts_K)
    low_K, high_K = choices.temperatures_K
    assert low_K < MELTING_K < high_K


def test_three_ranks_make_the_labels_of_one(labelled, tmp_path):
    label(tmp_path, 3)
    assert (tmp_path / LABELS).read_bytes() == (labelled / LABELS).read_bytes()


def test_a_resumed_run_says_so_first_and_keeps_its_labels(labelled):
    output = label(labelled, 1)
    assert output.startswith("resuming the run in phases\n") and "small cells" not in output
