"""The tutorials run as they are written, and give the numbers and verdicts that they show."""

import json
import math
import re
import subprocess
import sys
from pathlib import Path

import pytest
from test_guides import VERDICT
from test_readme import environment as with_commands

from lammps_tools import environment

DOCS = Path(__file__).parents[2] / "docs"
pytestmark = pytest.mark.slow


def run(page, language, command, folder):
    """Run the blocks of a page in order; returns the page and the output."""
    text = (DOCS / page).read_text()
    script = "".join(re.findall(rf"^```{language}\n(.*?)^```", text, re.M | re.S))
    env = environment() | {"PATH": with_commands()["PATH"]}
    done = subprocess.run([*command, script], cwd=folder, env=env, capture_output=True, text=True)
    assert done.returncode == 0, f"{done.stdout[-3000:]}\n{done.stderr[-3000:]}"
    for picture in re.findall(r"^!\[.+\]\((.+)\)", text, re.M):
        assert (folder / picture).stat().st_size > 5_000
    return text, done.stdout


def z_scores(pattern, page, output):
    """Differences of the page and the output, for a pattern with a value and its error."""
    pairs = zip(re.findall(pattern, page), re.findall(pattern, output), strict=True)
    return [(float(a) - float(b)) / math.hypot(float(x), float(y)) for (a, x), (b, y) in pairs]


def test_in_the_shell(tmp_path):
    page, output = run("tutorial.md", "sh", ["bash", "-e", "-c"], tmp_path)
    assert VERDICT.findall(output) == VERDICT.findall(page) == ["doubtful", "ok", "ok"]
    z = z_scores(r"bcc/Å +(\S+) +(\S+) .*\d … \d", page, output)
    assert len(z) == 2 and max(map(abs, z)) < 4
    (verified,) = json.loads((tmp_path / "verified.json").read_text())["observables"]
    truth_A = float(re.search(r"step 1 gives\s+(\S+)", page)[1])
    assert abs(verified["mean"] - truth_A) < 3 * verified["sampling_error"] < 0.01


def test_in_python(tmp_path):
    command = [sys.executable, "-c"]
    page, output = run("tutorial-python.md", "py", command, tmp_path)
    assert VERDICT.findall(output) == VERDICT.findall(page) == ["ok"] * 3
    z = z_scores(r"(\S+) ± (\S+) \(sampling\)", page, output)
    assert len(z) == 3 and max(map(abs, z)) < 4


def test_from_a_calculator_to_a_diagram(tmp_path):
    page, output = run("tutorial-diagram.md", "sh", ["bash", "-e", "-c"], tmp_path)
    assert {*VERDICT.findall(output)} == {*VERDICT.findall(page)} == {"ok"}
    (tmp_path / "output.txt").write_text(output)
    z = z_scores(r"of Ag / \S+ +(\S+) ± (\S+)", page, output)
    assert len(z) == 3 and max(map(abs, z[:2])) < 4  # the volume is that of another committee
    _, printed = run("tutorial-diagram.md", "py", [sys.executable, "-c"], tmp_path)
    assert re.search(r"of Ag / K +(\S+ ± \S+)", output)[1] in printed
