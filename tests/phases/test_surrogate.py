"""`quorum phases` with a surrogate that is really fitted, against the direct route."""

import html
import re
import shutil
from dataclasses import replace

import numpy as np
import pytest
from mpi4py import MPI
from test_phases_lammps import FCC, SIGMA_A, write

import quorum_md
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.learning.surrogate import labels, loop
from quorum_md.learning.surrogate.start import run_with_potential
from quorum_md.phases import analyse
from quorum_md.phases.fit.link import estimate
from quorum_md.phases.search.search import read_system
from quorum_md.phases.system.surrogate_rounds import SurrogateRounds

# Temperatures scale with the depth of the well, so the members melt at these factors exactly.
# The wall is so steep that the first surrogate collapses while its melt is made.
FACTORS = np.array([0.97, 1.0, 1.03])
MEMBERS = f"pair_style hybrid/scaled{' $(1/3) lj/smooth/linear 7.5' * 3}\n" + "".join(
    f"pair_coeff * * lj/smooth/linear {k} {0.2 * factor} {SIGMA_A}\n"
    for k, factor in enumerate(FACTORS, 1)
)
PHASES = f'{FCC}\nmelt = {{ melt = "Ar" }}'


def write_input(folder, has_surrogate=True, more=""):
    key = "surrogate = true" * has_surrogate
    goal = f"[goal]\nerror_K = 30\n{more}"
    return write(folder, MEMBERS, "temperatures_K = [1100, 1280]", PHASES, goal, key)


@pytest.fixture(scope="module")
def finished(tmp_path_factory):
    folder = tmp_path_factory.mktemp("surrogate")
    assert main(["phases", write_input(folder, more='[output]\ntime_limit = "0:00:00"')]) == 3
    return folder, quorum_md.phase_diagram(write_input(folder), ranks=2, tell=None)


@pytest.mark.slow
def test_both_routes_give_one_melting_point_and_the_exact_members(finished, tmp_path):
    assert main(["phases", path := write_input(tmp_path, False, "[run]\nseed = 2")]) == 0
    (direct,), (linked,) = analyse(path).transitions, finished[1].transitions
    assert linked.verdict == "ok" and linked.error_budget["link"] > 0
    error_K = np.hypot(linked.sampling_error, direct.sampling_error)
    assert abs(linked.mean - direct.mean) < 3 * error_K < 0.03 * direct.mean
    assert linked.members / linked.mean == pytest.approx(FACTORS, abs=0.005)


@pytest.mark.slow
def test_a_finished_folder_runs_nothing_and_keeps_its_input(finished, tmp_path, capsys):
    shutil.copytree(finished[0], tmp_path, dirs_exist_ok=True)
    blocks = {*tmp_path.rglob("*.npz")}
    assert main(["phases", path := write_input(tmp_path)]) == 0
    assert {*tmp_path.rglob("*.npz")} == blocks
    (tmp_path / "in.potential").write_text(MEMBERS.replace("7.5", "7.6"))
    assert main(["phases", path]) == 2 and "another potential" in capsys.readouterr().err
    with pytest.raises(QuorumError, match="surrogate: .* was run with one"):
        analyse(write_input(tmp_path, has_surrogate=False))
    max(tmp_path.glob("phases/surrogate/*/model.pt")).unlink()
    assert main(["phases", write_input(tmp_path)]) == 2
    assert "model.pt: is missing" in capsys.readouterr().err


@pytest.mark.slow
def test_the_report_tells_the_steps_of_the_surrogate_from_those_of_the_potential(finished, capsys):
    page = finished[0] / "report.html"
    assert main(["phases", write_input(finished[0]), "--analyse", "--report", str(page)]) == 0
    said = " ".join(capsys.readouterr().out.split())
    steps = re.search(r"by (\d+) steps of its own and (\d+) of its surrogate", said).groups()
    text = "".join(html.unescape(page.read_text()).split())
    assert re.findall(r"(\d+)stepsofthepotential", text) == [steps[0]]
    assert f"{steps[1]}stepsofthesurrogateinall" in text and "Linksofthesurrogate" in text


@pytest.mark.slow
def test_a_failed_check_gets_one_refit_with_whole_boxes(finished, tmp_path, monkeypatch):
    shutil.copytree(finished[0], tmp_path, dirs_exist_ok=True)
    rounds = tmp_path / "phases/surrogate"
    sizes = []
    # the melt has more atoms if the first surrogate has lost it
    box_sizes = [phase.n_atoms for phase in read_system(write_input(tmp_path)).phases]
    before = replace(SurrogateRounds.read(rounds.parent), n_refits=0)
    before.write(rounds.parent)
    last = rounds / f"round-0{before.n_fitted}"

    def fit_again(_, number, frames):
        sizes.extend(map(len, frames))
        shutil.copy(last / "model.pt", rounds / f"round-0{number}")

    monkeypatch.setattr(loop.Fitter, "fit_round", fit_again)
    monkeypatch.setattr(estimate, "WIDEST_KT", 0.0)
    assert run_with_potential(path := write_input(tmp_path), MPI.COMM_WORLD) == 0
    assert SurrogateRounds.read(rounds.parent).n_fitted == before.n_fitted + 1
    assert {32, *box_sizes} <= {*sizes}
    assert (last / "runs/fcc/phase.json").exists()
    (found,) = analyse(path).transitions
    assert found.verdict == "doubtful" and "remove surrogate" in found.reasons[0]


def write_hole(folder):
    script = "pair_style hybrid/overlay morse 4.5 cosine/squared 2.3\npair_modify shift yes\n"
    script += "pair_coeff * * morse 0.3 1.2 3.0\npair_coeff * * cosine/squared 30 0.8\n"
    phases = PHASES.replace("Ar", "Au")
    return write(folder, script, "temperatures_K = [100, 6000]", phases, "", "surrogate = true")


@pytest.mark.slow
def test_a_melt_that_falls_into_a_hole_gets_no_melting_point(tmp_path, capsys):
    """The short runs of its first surrogate explode, and so could crash LAMMPS in this process."""
    assert main(["phases", path := write_hole(tmp_path)]) == 1
    assert "repulsive core" in " ".join(capsys.readouterr().out.split())
    assert not analyse(path).transitions


def test_a_potential_without_a_sound_melt_gets_no_surrogate(tmp_path, capsys, monkeypatch):
    def label_crystals(teacher, frames):
        return [] if labels.name_phase(frames[0]) == "melt" else label(teacher, frames)

    label = labels.Teacher.label
    monkeypatch.setattr(labels.Teacher, "label", label_crystals)
    assert main(["phases", write_hole(tmp_path)]) == 2
    assert "all small cells of melt" in capsys.readouterr().err
