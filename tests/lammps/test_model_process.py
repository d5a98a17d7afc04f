"""The start and the end of the processes of a run whose model is in Python."""

import os
import socket
import struct
import subprocess
import sys

import pytest

MEMBERS = "from ase.calculators.emt import EMT\nmembers = [EMT()]\n"


@pytest.mark.slow
@pytest.mark.parametrize("sent", [b"", b"\3", struct.pack("qd", 5, 1.0)])
def test_the_process_of_a_model_ends_quietly_when_lammps_is_killed(sent, tmp_path):
    (tmp_path / "members.py").write_text(MEMBERS)
    words = [sys.executable, "-m", "quorum_md.lammps.evaluate", "members.py", "cpu", "", "", "0"]
    ours, theirs = socket.socketpair()
    with ours, theirs:
        process = subprocess.Popen(words, cwd=tmp_path, stdin=theirs, stderr=subprocess.PIPE)
        ours.recv(1)  # the rest of its first answer stays unread
        ours.sendall(sent)
    assert process.communicate()[1] == b""


def test_the_routine_lines_of_tensorflow_are_hidden_but_not_the_words_of_a_crash(tmp_path):
    (tmp_path / "tensorflow.py").touch()
    lines = [
        "I0000 00:00:1.5 21462 port.cc:153] oneDNN custom operations are on.",
        "DeePMD-kit: Cannot find libcudart.so.12",
        "E0000 00:00:1.5 21462 op.cc:1] out of memory",
    ]
    program = "import os, sys; from quorum_md.lammps.chatter import hide_chatter; hide_chatter(); "
    program += "os.write(2, sys.argv[1].encode()); os._exit(1)"
    for gpus, shown in (("", lines[2:]), ("0", lines[1:])):
        variables = os.environ | {"CUDA_VISIBLE_DEVICES": gpus}
        words = [sys.executable, "-c", program, "\n".join(lines)]
        done = subprocess.run(words, cwd=tmp_path, env=variables, capture_output=True, text=True)
        assert done.stderr.splitlines() == shown


@pytest.mark.slow
@pytest.mark.parametrize(("key", "is_loaded"), [("model", False), ("script", True)])
def test_only_a_script_gets_the_lammps_plugins_of_other_packages(key, is_loaded, tmp_path):
    (info := tmp_path / "other-1.dist-info").mkdir()
    (info / "METADATA").write_text("Name: other\nVersion: 1\n")
    (info / "entry_points.txt").write_text("[lammps.plugins]\nother = other:find\n")
    (tmp_path / "other.py").write_text("print('other is loaded')\nfind = str\n")
    (tmp_path / "phases.toml").write_text(f'[potential]\n{key} = "missing"\n')
    paths = os.pathsep.join([str(tmp_path), os.environ.get("PYTHONPATH", "")])
    words = [sys.executable, "-m", "quorum_md.cli", "phases", "phases.toml", "--check"]
    options = {"cwd": tmp_path, "env": os.environ | {"PYTHONPATH": paths}, "capture_output": True}
    assert (b"other is loaded" in subprocess.run(words, **options).stdout) == is_loaded
