"""Atomic writes, files that are cut back to a checkpoint, and the stopping of runs."""

import math
import os
import signal
import subprocess
import sys
import time

import pytest

from quorum_md import errors
from quorum_md.base.files import GrowingFile, Stop, replacing, write_atomically
from quorum_md.errors import QuorumError, progress


def test_progress_in_a_log(capsys, monkeypatch):
    """A log gets occasional lines instead of a bar, and nothing for short work."""
    monkeypatch.setattr(errors, "_LINE_S", 0.0)
    with progress(4, "fit", "epochs", done=1) as bar:
        bar.update(1)
        bar.set_postfix_str("forces off by 0.1 eV/Å", refresh=False)
        bar.update(1)
    lines = capsys.readouterr().err.splitlines()
    assert lines[-1].startswith("fit: 3 of 4 epochs after 00:00, ")
    assert lines[-1].endswith(" left, forces off by 0.1 eV/Å") and "\r" not in "".join(lines)
    monkeypatch.setattr(errors, "_LINE_S", 60.0)
    with progress(4, "fit", "epochs") as bar:
        bar.update(4)
    assert capsys.readouterr().err == ""


KILLED = """
import os, signal, sys
from quorum_md.base.files import replacing
with replacing(sys.argv[1]) as stream:
    stream.write(bytes(10**6))
    stream.flush()
    os.kill(os.getpid(), signal.SIGKILL)
"""


def test_a_killed_process_leaves_nothing(tmp_path):
    (tmp_path / "old").write_text("old")
    for name in ("old", "new"):
        done = subprocess.run([sys.executable, "-c", KILLED, tmp_path / name])
        assert done.returncode == -signal.SIGKILL
        assert os.listdir(tmp_path) == ["old"] and (tmp_path / "old").read_text() == "old"


def test_file_systems_without_nameless_files(tmp_path, monkeypatch):
    """A named temporary file is used instead, and is removed after a failure."""
    monkeypatch.setattr(os, "O_TMPFILE", os.O_DIRECTORY)  # which cannot be written
    path = tmp_path / "old"
    path.write_text("old")
    with pytest.raises(RuntimeError), replacing(path) as stream:
        stream.write(b"part")
        raise RuntimeError
    assert os.listdir(tmp_path) == ["old"] and path.read_text() == "old"
    write_atomically(path, "new")
    assert os.listdir(tmp_path) == ["old"] and path.read_text() == "new"


def test_pipes_and_devices_are_not_replaced(tmp_path):
    """A pipe is written into. A rename would replace it, or `/dev/null` for root."""
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    reader = os.open(pipe, os.O_RDONLY | os.O_NONBLOCK)
    write_atomically(pipe, "through")
    assert os.read(reader, 100) == b"through" and pipe.is_fifo()
    os.close(reader)


class OneRank:
    def allreduce(self, x):
        return x


def test_a_file_goes_on_where_the_checkpoint_was(tmp_path):
    file = GrowingFile(tmp_path / "rows.dat")
    assert not file.path.exists()
    file.append("first\n")
    size = file.sync()
    file.append(b"second\n")  # opened anew
    file.close()
    assert file.path.read_text() == "first\nsecond\n" and size == 6
    again = GrowingFile(file.path, size)
    again.append("third\n")
    assert again.sync() == 12 and file.path.read_text() == "first\nthird\n"
    with pytest.raises(QuorumError, match="rows.dat: has 12 bytes, but 13 at the checkpoint"):
        GrowingFile(file.path, 13)
    with pytest.raises(QuorumError, match="rows.dat: cannot be written"):
        GrowingFile(file.path / "rows.dat")  # the folder is a file
    new = GrowingFile(tmp_path / "new" / "rows.dat")
    new.append("first\n")
    new.close()


def test_signals_ask_a_run_to_stop():
    """The second Ctrl-C does not wait for a checkpoint."""
    for number in (signal.SIGTERM, signal.SIGUSR1, signal.SIGINT):
        before, stop = signal.getsignal(number), Stop(math.inf)
        with stop:
            assert not stop.due(OneRank(), 1e9)
            os.kill(os.getpid(), number)
            assert stop.due(OneRank(), 0.0)
            if number == signal.SIGINT:
                with pytest.raises(KeyboardInterrupt):
                    os.kill(os.getpid(), number)
        assert signal.getsignal(number) == before and stop.due(OneRank(), 0.0)


def test_the_time_limit_counts_from_the_beginning_of_the_job():
    stop = Stop(100.0, time.monotonic() - 50.0)
    assert not stop.due(OneRank(), 40.0) and stop.due(OneRank(), 60.0)


def test_nested_progress_in_a_log_is_plain_text(capsys, monkeypatch):
    monkeypatch.setattr(errors, "_LINE_S", 0.0)
    with progress(2, "outer", "runs") as outer, progress(2, "inner", "steps") as inner:
        inner.update(1)
        outer.update(1)
    lines = capsys.readouterr().err.splitlines()
    assert {line.partition(":")[0] for line in lines} == {"outer", "inner"}
    assert all(map(str.isprintable, lines))
