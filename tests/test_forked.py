"""A fork of tests/forked.py behaves as the process that it stands for."""

import os
import signal
import subprocess
import sys

import pytest

import forked
import hangs

STATE = """
import os, sys
print(os.getcwd(), os.environ["MARK"], sys.argv, repr(sys.path[0]), __name__, input())
print([name for name in ("torch", "mpi4py", "pytest") if name in sys.modules], file=sys.stderr)
unclosed = open("left", "w")
unclosed.write(os.environ["MARK"])
sys.exit(7)
"""


def environment(**more):
    return os.environ | {"OMP_NUM_THREADS": "1"} | more


@pytest.mark.parametrize(
    "start", [["-c", STATE], ["-m", "state"], ["state.py"]], ids=["code", "module", "script"]
)
def test_a_fork_is_like_a_process(start, tmp_path):
    (tmp_path / "state.py").write_text(STATE)
    options = {"cwd": tmp_path, "input": "typed", "capture_output": True, "text": True}
    results = []
    for run in (subprocess.run, forked.run):
        done = run([sys.executable, *start, "", "a b"], env=environment(MARK="é=1"), **options)
        results.append((done.returncode, done.stdout, done.stderr, (tmp_path / "left").read_text()))
        (tmp_path / "left").unlink()
    assert results[0] == results[1] and results[0][0] == 7


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGKILL])
def test_a_signal_ends_the_fork(number):
    """The output ends only with the fork."""
    words = [sys.executable, "-c", "import time; print(flush=True); time.sleep(99)"]
    env = environment()
    with subprocess.Popen(forked.command(words, env), env=env, stdout=subprocess.PIPE) as process:
        process.stdout.readline()
        process.send_signal(number)
        hangs.communicate(process, timeout=60)
    assert process.returncode == -number


def test_threads_need_a_process():
    words = [sys.executable, "-c", ""]
    assert forked.command(words, environment(OMP_NUM_THREADS="2")) == words
