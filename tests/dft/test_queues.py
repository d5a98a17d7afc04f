"""An attempt counts only if Slurm has accepted its job and has ended it."""

import pytest
from ase.build import bulk
from ase.io import read
from dft_tools import labelled

from made_up_slurm import MadeUpSlurm
from quorum_md.models.dft import jobs, labeller
from quorum_md.models.dft.code import Code
from quorum_md.models.dft.labeller import Labeller, NeedsUser, Submitted
from quorum_md.models.dft.reference import Reference
from quorum_md.models.dft.store import Store

STRUCTURES = [bulk("Cu", a=3.5 + 0.02 * k) for k in range(5)]


def calculate(folder):
    labelled(read(folder / jobs.INPUT)).write(folder / jobs.UNFINISHED)


@pytest.fixture
def make_slurm(tmp_path, monkeypatch):
    def make(**options):
        slurm = MadeUpSlurm(tmp_path / "slurm", **options)
        monkeypatch.setenv("PATH", slurm.path)
        return slurm

    yield make
    assert not [*tmp_path.rglob("failed.txt"), *tmp_path.rglob("attempts.txt")]


def label(folder, options="", submits_only=True, structures=STRUCTURES):
    code = Code(folder, f"sbatch {options} dft.sh {{input}} {{output}}")
    reference = Reference(code, submits_only=submits_only)
    return Labeller(reference, Store(folder / "run")).label(structures)


def submit(folder, options=""):
    with pytest.raises(Submitted) as raised:
        label(folder, options)
    return [*raised.value.args]


def test_a_limit_gives_portions_and_leaves_a_place(tmp_path, make_slurm):
    slurm = make_slurm(limit=3)
    for _ in range(2):
        assert submit(tmp_path) == [*slurm.pending] == ["100", "101"]
    slurm.end_jobs(calculate)
    assert len(submit(tmp_path)) == 3
    slurm.end_jobs(calculate)
    assert len(label(tmp_path)) == 5


@pytest.mark.parametrize("options", ["--wait", "--parsable"])
def test_jobs_are_followed_on_another_cluster(tmp_path, make_slurm, options):
    slurm = make_slurm(cluster="second")
    assert submit(tmp_path, options) == submit(tmp_path, options)
    slurm.end_jobs(calculate)
    assert len(label(tmp_path, options)) == len(slurm.jobs) == 5


def test_a_controller_that_does_not_answer_loses_no_job(tmp_path, make_slurm):
    busy = make_slurm().folder / "busy"
    busy.touch()
    assert submit(tmp_path) == []
    busy.unlink()
    numbers = submit(tmp_path)
    busy.touch()
    assert submit(tmp_path) == numbers != []


def test_a_run_waits_for_a_place(tmp_path, make_slurm, monkeypatch):
    slurm = make_slurm(limit=0)
    monkeypatch.setattr(labeller, "sleep", lambda _: (slurm.folder / "limit").write_text("1"))
    monkeypatch.setattr(
        jobs.Job, "_pause", lambda _, pause_s: pause_s and slurm.end_jobs(calculate)
    )
    assert len(label(tmp_path, submits_only=False)) == len(slurm.jobs) == 5


def test_a_lasting_refusal_is_told(tmp_path, make_slurm):
    program = make_slurm().folder / "slurm"
    program.write_text("#!/bin/sh\necho 'sbatch: error: invalid partition specified'; exit 1\n")
    with pytest.raises(NeedsUser, match="invalid partition"):
        label(tmp_path)


def test_a_later_start_submits_one_control_with_its_batch(tmp_path, make_slurm):
    slurm = make_slurm()
    more = [bulk("Cu", a=3.7), bulk("Cu", a=3.72)]
    submit(tmp_path)
    slurm.end_jobs(calculate)
    label(tmp_path)
    for _ in range(2):
        with pytest.raises(Submitted):
            label(tmp_path, structures=more)
        assert len(slurm.pending) == 3
    slurm.end_jobs(calculate)
    assert len(label(tmp_path, structures=more)) == 2 and len(slurm.jobs) == 8
