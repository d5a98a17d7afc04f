"""The plugin compiles with few of torch's headers, which saves a sixth of the time of a build."""

import shlex
import subprocess

import pytest

from quorum_md.base import native
from quorum_md.lammps import plugin


@pytest.mark.slow
def test_the_first_attempt_at_torch_cpp_succeeds(tmp_path):
    (shell,) = (x for x in plugin.commands(plugin.toolchain(), tmp_path) if x[0] == "/bin/sh")
    first_attempt = shlex.split(shell[2].partition(" || ")[0])
    assert "-Inarrow" in first_attempt
    command = [*first_attempt, "-fsyntax-only"]
    done = subprocess.run(command, cwd=native.source_folder(), capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
