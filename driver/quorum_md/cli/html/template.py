"""Write a `Page` as one file of HTML, by the Jinja template in data/report. It escapes all text."""

import base64
from collections import Counter
from typing import TYPE_CHECKING

import jinja2

from ..._version import __version__
from ...base.reasons import VERDICTS
from ...figures import rendered
from .content import Page, checksums, count, versions
from .papers import SOFTWARE_BIBTEX

if TYPE_CHECKING:
    from matplotlib.figure import Figure

_PIXELS_PER_INCH = 150  # of a figure on the screen, at which its letters are as large as the text


def html_of(page: Page, path: str) -> str:
    """The document for the file `path`; raises `QuorumError` if a figure cannot be drawn."""

    def embed(figure: "Figure") -> str:
        return f"data:image/png;base64,{base64.b64encode(rendered(figure, 'png', path)).decode()}"

    environment = jinja2.Environment(
        loader=jinja2.PackageLoader("quorum_md", "data/report"),
        autoescape=True,
        trim_blocks=True,
        extensions=["jinja2.ext.do"],
    )
    environment.filters["embed"] = embed
    environment.filters["width"] = lambda figure: round(_PIXELS_PER_INCH * figure.get_figwidth())
    rows = [row for table in page.results for row in table.rows]
    verdicts = Counter(row.verdict for row in rows)
    reasons = Counter(reason for row in rows for reason in dict.fromkeys(row.reasons))
    papers = [*dict.fromkeys(paper for sentence in page.methods for paper in sentence.papers)]
    document = environment.get_template("page.html").render(
        page=page,
        verdicts={name: verdicts[name] for name in VERDICTS if verdicts[name]},
        shared_reasons=[reason for reason, n_rows in reasons.items() if n_rows > 1],
        papers=papers,
        bibtex="\n\n".join([SOFTWARE_BIBTEX, *(paper.bibtex for paper in papers)]),
        provenance=[versions(), checksums(page)],
        version=__version__,
        count=count,
    )
    return document.lstrip().encode(errors="replace").decode()  # a file name need not be UTF-8
