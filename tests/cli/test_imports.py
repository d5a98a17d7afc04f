"""Commands that people type first do not wait seconds for the import of torch."""

import subprocess
import sys

from quorum_md.models import load_potential

COMMANDS = [
    "new i-pi-npt",
    "check nbmotaw start.xyz",
    "i-pi npt.xml --check",
    "score start.xyz --models nbmotaw -o scored.extxyz",
    "new learn",
    "learn learn.toml --check",
    "new pin",
    "pin prepare pin.toml --check",
]
PROGRAM = """
import sys
from quorum_md.cli import main

for command in sys.argv[1:]:
    assert main(command.split()) == 0, command
    assert "torch" not in sys.modules, command
"""


def test_first_commands_need_no_torch(tmp_path):
    for dtype in (None, "float64"):  # the first use of a model compares the kernel with torch
        for name in ("nbmotaw", "nbmotaw2", "nbmotaw3"):
            load_potential(name, dtype=dtype)
    words = [sys.executable, "-c", PROGRAM, *COMMANDS]
    done = subprocess.run(words, cwd=tmp_path, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
