"""Scripts in a process that stays end as they would in `lmp`."""

import os
import signal
import subprocess

import pytest

from lammps_tools import NIOBIUM, ODD_NAME
from quorum_md.lammps import process
from quorum_md.lammps.process import end, first_error, is_from_outside

pytestmark = pytest.mark.skipif(not process.can_serve(), reason="lmp is not that of pip")
SCRIPT = f"{NIOBIUM}pair_style zero 3.0\npair_coeff * *\nfix 1 all nve\n"


def started(folder, name, script):
    (folder / f"{name}.in").write_text(script)
    return process.ServedRun(folder, *(folder / f"{name}.{x}" for x in ("in", "log", "txt")))


def test_runs_share_a_process_until_one_fails(tmp_path, monkeypatch):
    (folder := tmp_path / ODD_NAME).mkdir()
    first = started(folder, "first", f"{SCRIPT}variable own index 1\nrun 3\nwrite_data end.data")
    assert first.wait() == 0 and (folder / "end.data").exists()
    assert all("Total wall time" in (folder / f"first.{x}").read_text() for x in ("log", "txt"))
    second = started(tmp_path, "second", "print ${own}")
    assert second._server is first._server and second.wait() == 1
    assert "illegal variable own" in first_error(tmp_path / "second.txt")
    third = started(tmp_path, "third", "print done")
    assert third.wait() == 0 and "variable" not in (tmp_path / "third.txt").read_text()
    monkeypatch.setenv("QUORUM_WORD", "changed")
    assert not started(tmp_path, "fourth", 'variable x getenv QUORUM_WORD\nprint "${x}"').wait()
    assert "changed" in (tmp_path / "fourth.txt").read_text().splitlines()


def test_a_run_that_is_ended_leaves_no_process(tmp_path):
    run = started(tmp_path, "long", f"{SCRIPT}run 2000000000")
    with pytest.raises(subprocess.TimeoutExpired):
        run.wait(0.2)
    end(run, signal.SIGTERM)
    assert is_from_outside(run.wait(), tmp_path / "long.txt")
    with pytest.raises(ProcessLookupError):
        os.kill(run._server.pid, 0)
