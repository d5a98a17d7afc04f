"""`quorum learn` with a potential in place of DFT."""

import json
import re

import pytest

from quorum_md.cli import main
from quorum_md.learning.averages.goals import one_phase
from quorum_md.learning.averages.loop import learn

TEACHER = """from ase.calculators.emt import EMT
METHOD_NAME = "SevenNet-mock"
def calculator(atoms):
    return EMT()
"""
MELT = """[phases.fcc]
structure = "fcc"
formula = "Al"
phase = "melt"
[dft]
calculator = "dft.py:calculator"
reuse_process = true
atoms = 16
calculations = 460
[state]
temperatures_K = [1100]
[average]
observable = "density"
error = 0.03
[committee]
members = 16
epochs = 20
"""


def test_the_template_for_a_foundation_model_has_a_large_budget(tmp_path):
    assert main(["new", "learn", str(tmp_path), "--code", "sevennet"]) == 0
    text = (tmp_path / "learn.toml").read_text()
    assert "calculations = 3200" in text and "computed at once" not in text


@pytest.mark.slow
def test_it_gets_larger_rounds_its_own_name_and_a_verification_of_the_whole_run(
    tmp_path, monkeypatch
):
    def take_large_cells_only(goal, *arguments):  # a small melt fails by chance, as by freezing
        if len(goal.plan.crystal) < 64:
            raise one_phase.NotCovered("its small cell has left the phase")
        return term(goal, *arguments)

    term = one_phase.Crystal.term
    monkeypatch.setattr(one_phase.Crystal, "term", take_large_cells_only)
    (tmp_path / "dft.py").write_text(TEACHER)
    (tmp_path / "learn.toml").write_text(MELT)
    lines = []
    assert learn(str(tmp_path / "learn.toml"), tell=lines.append) == 0
    said = "\n".join(lines)
    assert "making 28 structures for SevenNet-mock" in said and not re.search(r"\bDFT\b", said)
    assert "taking the atoms of the run" in said, said
    record = json.loads((tmp_path / "learn/rounds.json").read_text())["rounds"][-1]["verification"]
    assert record["n_atoms"] >= 64 and record["corrections"] and not record["uncovered"]
    page = tmp_path / "page.html"
    assert main(["learn", str(tmp_path / "learn.toml"), "--status", "--report", str(page)]) == 0
    assert "at the level of SevenNet-mock" in page.read_text()
