"""An example has results that are ok, or says in its last section and in the index why not."""

import json
import re
from pathlib import Path

import pytest

from quorum_md.base.outputs import FigureFile

EXAMPLES = Path(__file__).parents[2] / "examples"
ROW = r"^\| \[.+\]\((.+)\) \|(.+)\|(.+)\|(.*)\|$"
INDEX = (EXAMPLES / "README.md").read_text(encoding="utf-8")
ROWS = {page: cells for page, *cells in re.findall(ROW, INDEX, flags=re.M)}
# a verdict at the end of a printed row, in a cell of a table, or in bold or italics
NOT_OK = r"  (doubtful|invalid)$|\| (doubtful|invalid) \||\*(doubtful|invalid)\*"


@pytest.mark.parametrize("page", ROWS)
def test_an_example_ends_with_its_limit(page):
    minutes, programs, limit = map(str.strip, ROWS[page])
    text = (EXAMPLES / page).read_text(encoding="utf-8")
    assert minutes and programs
    if limit:
        assert re.findall(r"(?m)^## (.+)", text)[-1] == "Limitations"
    else:
        assert not re.search(NOT_OK, text, flags=re.M)


def test_commands_may_replace_the_pictures_that_they_draw():
    """A picture that has lost Matplotlib's signature, as by compression, would be refused."""
    drawn = [
        page.parent / name
        for page in EXAMPLES.rglob("README.md")
        for name in re.findall(r" (\w+\.png)\b", page.read_text(encoding="utf-8"))
    ]
    assert any(path.exists() for path in drawn)
    for path in drawn:
        FigureFile(path).check()


@pytest.mark.slow
def test_the_notebook_runs_with_fewer_attempts(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    cells = json.loads((EXAMPLES / "27-notebook/order.ipynb").read_text(encoding="utf-8"))["cells"]
    sources = ["".join(cell["source"]) for cell in cells if cell["cell_type"] == "code"]
    names = {}
    exec("\n".join(sources).replace("pressure_GPa=0", "pressure_GPa=0, attempts=30"), names)
    order = names["order"].to_pandas().query("part == 'Mo-Ta, shell 1'")
    assert len(order) == 6 and (order["mean"] < 0).all()
    assert names["edges"].to_pandas()["mean"].between(3.2, 3.3).all()
    outputs = [output for cell in cells for output in cell.get("outputs", ())]
    assert any("image/png" in output.get("data", ()) for output in outputs)
