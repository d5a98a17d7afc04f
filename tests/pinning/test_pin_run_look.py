"""A restarted job continues from its checkpoint, and only with its original settings."""

import json

import pytest

from pin_tools import LJ, PLUMED, read
from quorum_md.errors import QuorumError
from quorum_md.pinning.jobs import Checkpoint, JobFolder, Planned
from quorum_md.pinning.prepare import prepare_input
from quorum_md.pinning.unchanged import warn_of_changes
from quorum_md.pinning.workflow import Workflow

JOB = Planned("solid", 90.0)


class OneRank:
    rank, size = 0, 1

    def bcast(self, x):
        return x


def workflow_of(folder, script=None, **tables):
    file = read(folder, **{"box": {"repeats": [3, 3, 4]}} | tables)
    if script:
        (folder / "in.lj").write_text(script)
    return Workflow(prepare_input(file), OneRank())


def left(tasks, status="done", steps=100, rows=10):
    """The folder of a job that has ended, with so many rows."""
    folder = JobFolder(tasks.file.folder, JOB)
    folder.lock().close()
    folder.write({**tasks.fixed(JOB), "status": status, "steps": steps})
    (folder.path / "state-000009.restart").write_text("state")
    at = Checkpoint(stage=2, block=9, state="state-000009.restart")
    folder.finish_block(at, [f"{k} 1.0\n" for k in range(rows)], "# head\n# time_fs q\n")
    return folder


@pytest.mark.parametrize(("status", "steps"), [("done", 100), ("running", 500), ("failed", 500)])
def test_an_extension_is_done_whatever_became_of_its_beginning(status, steps, tmp_path):
    """An extension killed in its first block has the new steps in job.json, but has not run
    them."""
    folder = left(workflow_of(tmp_path), status, steps)
    longer = workflow_of(tmp_path, run={"bulk_steps": 500})
    assert longer._look(folder)[0] == "running"
    at = longer._look(folder)[1]
    assert (at.stage, at.done, at.state) == (1, 100, "state-000009.restart")
    status_now, at = workflow_of(tmp_path)._look(folder)  # not longer: nothing is left but to judge
    assert (status_now, at.stage) == (status, 2)
    assert json.loads((folder.path / "checkpoint.json").read_text())["stage"] == 2


def refused(folder, tasks):
    with pytest.raises(QuorumError, match="was run with") as error:
        tasks._look(folder)
    return str(error.value)


def test_another_crystal_in_the_same_folder(tmp_path):
    """The same atoms on other sites are refused; another lattice constant is only another guess."""
    kinds = {"potential": {"elements": ["Ar", "Kr"]}}
    alloy = {"composition": {"Ar": 0.5, "Kr": 0.5}}
    folder = left(workflow_of(tmp_path, crystal=alloy, **kinds))
    assert workflow_of(tmp_path, crystal=alloy | {"lattice_A": 5.5}, **kinds)._look(folder)
    other = {"composition": {"Ar": 0.9, "Kr": 0.1}}
    said = refused(folder, workflow_of(tmp_path, crystal=other, **kinds))
    assert "was run with crystal fcc Ar, interface (100)" in said
    shuffled = workflow_of(tmp_path, crystal=alloy, run={"seeds": [2]}, **kinds)
    assert "was run with crystal" in refused(folder, shuffled)


def test_another_potential_under_the_same_name(tmp_path):
    """A change is noticed in a file that the script includes, or that its commands name."""
    script = "include pair.inc\npair_modify tail no table model.pt\n" + LJ
    (tmp_path / "pair.inc").write_text("pair_style zero 5.0\n")
    (tmp_path / "model.pt").write_bytes(b"weights")
    folder = left(workflow_of(tmp_path, script))
    assert workflow_of(tmp_path, script)._look(folder)[0] == "done"
    (tmp_path / "model.pt").write_bytes(b"others")
    assert "potential_files" in refused(folder, workflow_of(tmp_path, script))
    (tmp_path / "model.pt").write_bytes(b"weights")
    (tmp_path / "pair.inc").write_text("pair_style zero 6.0\n")
    assert "potential_files" in refused(folder, workflow_of(tmp_path, script))


def test_an_analysis_warns_of_a_changed_potential_but_not_of_a_missing_one(tmp_path, recwarn):
    tasks = workflow_of(tmp_path)
    left(tasks)
    script = tasks.ready.file.place(tasks.ready.file.settings.potential.script)
    warn_of_changes(tasks.ready.file)
    script.unlink()
    warn_of_changes(tasks.ready.file)
    assert not recwarn
    script.write_text(LJ + "pair_modify shift no\n")
    with pytest.warns(match=f"{script.name}, which has been changed .* former input"):
        warn_of_changes(tasks.ready.file)


def test_another_time_step_of_i_pi(tmp_path):
    (tmp_path / "ar.pt").write_bytes(b"weights")
    ipi = {"engine": "i-pi", "model": "ar.pt", "script": None, "timestep_fs": 2.0}
    folder = left(workflow_of(tmp_path, potential=ipi))
    assert "timestep_fs 2.0" in refused(folder, workflow_of(tmp_path, potential=ipi | {
        "timestep_fs": 4.0}))  # fmt: skip


def test_another_order_parameter_under_the_same_name(tmp_path, monkeypatch):
    """Spaces, comments and what is printed do not matter."""
    monkeypatch.setattr("quorum_md.pinning.workflow.check_plugin", lambda _: None)
    order = {"order_parameter": {"plumed": "plumed.dat"}}
    path, good = tmp_path / "plumed.dat", PLUMED.replace("1-500", "1-144")
    path.write_text(good)
    folder = left(workflow_of(tmp_path, **order))
    path.write_text("# the same\n" + good + "PRINT ARG=cv.mean FILE=COLVAR\n")
    assert workflow_of(tmp_path, **order)._look(folder)[0] == "done"
    path.write_text(good.replace("ALPHA=27", "ALPHA=9"))
    assert "was run with plumed" in refused(folder, workflow_of(tmp_path, **order))
