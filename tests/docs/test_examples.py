"""An example has results that are ok, or says in its first line and in the index why not."""

import re
from pathlib import Path

import pytest

from quorum_md._io.outputs import FigureFile

EXAMPLES = Path(__file__).parents[2] / "examples"
ROW = r"^\| \[.+\]\((.+)\) \|(.+)\|(.+)\|(.*)\|$"
INDEX = (EXAMPLES / "README.md").read_text(encoding="utf-8")
ROWS = {page: cells for page, *cells in re.findall(ROW, INDEX, flags=re.M)}
# a verdict at the end of a printed row, in a cell of a table, or in bold or italics
NOT_OK = r"  (doubtful|invalid)$|\| (doubtful|invalid) \||\*(doubtful|invalid)\*"


@pytest.mark.parametrize("page", ROWS)
def test_a_limit_is_named_first(page):
    minutes, programs, limit = map(str.strip, ROWS[page])
    _, first, rest = (EXAMPLES / page).read_text(encoding="utf-8").split("\n\n", 2)
    assert minutes and programs
    assert first.startswith("**This example shows a limit:**") == bool(limit)
    assert limit or not re.search(NOT_OK, f"{first}\n{rest}", flags=re.M)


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
