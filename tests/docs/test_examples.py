"""An example has results that are ok, or says in its last section and in the index why not."""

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
