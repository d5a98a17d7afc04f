"""A `Page` as one file of HTML, which loads nothing and has no script.

Every text passes `_element`, which escapes whatever is not `_Markup`.
"""

import base64
import html
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from ..._version import __version__
from ...base.reasons import VERDICTS
from ...figures import rendered
from .content import Page, Picture, Row, Table, checksums, count, versions
from .papers import SOFTWARE_BIBTEX, Paper

_POLICY = "default-src 'none'; img-src data:; style-src 'unsafe-inline'"
_PIXELS_PER_INCH = 150  # of a figure on the screen, at which its letters are as large as the text
_MOST_OPEN = 25  # rows; a longer table is folded, unless it has the main results
_OF_VERDICTS = (
    "A result is ok if it passes all tests of convergence and consistency. The errors of a "
    "doubtful one may be too small, and an invalid one must not be used."
)
_STYLE = """
body { font: 16px/1.5 system-ui, sans-serif; color: #1c1c1c; background: #fff; max-width: 66rem;
  margin: 0 auto; padding: 1rem 1rem 3rem; overflow-wrap: anywhere }
h1 { font-size: 1.6rem; line-height: 1.25; margin-bottom: .4rem }
h2 { font-size: 1.25rem; margin-top: 2.2rem; border-bottom: 1px solid #ccc }
h3, summary { font-size: 1rem; font-weight: 600; margin: 1.4rem 0 .3rem }
summary { cursor: pointer }
a { color: #1f5f99 } nav a { margin-right: 1em; display: inline-block }
p, li, figcaption { max-width: 50rem }
figure { margin: 1rem 0 } img { max-width: 100%; height: auto }
figcaption, .aside { color: #555; font-size: .9rem }
pre { background: #f4f4f4; padding: .7rem; font-size: .85rem; white-space: pre-wrap }
.scroll { overflow-x: auto }
table { border-collapse: collapse; font-variant-numeric: tabular-nums; overflow-wrap: normal }
th, td { padding: .25rem .6rem; text-align: right; vertical-align: baseline }
td { white-space: nowrap }
thead th { vertical-align: bottom; font-size: .9rem }
tbody { border-top: 1px solid #ddd } tbody th { font-weight: normal }
tr > :first-child { text-align: left; padding-left: 0; white-space: normal; min-width: 6em;
  overflow-wrap: anywhere }
tr.part > th { padding-left: 1.2rem }
tr.reasons > td { padding: 0 0 .4rem 1.2rem; font-size: .9rem; color: #444 }
.reasons ul { margin: 0; padding-left: 1rem }
#provenance td { font-family: monospace; text-align: left; white-space: normal;
  overflow-wrap: anywhere }
#provenance th { text-align: left }
.verdict { padding: .05em .5em; border-radius: .3em; font-weight: 600; white-space: nowrap }
.ok { background: #d9f0e3; color: #0b4d2c } .doubtful { background: #fdeec4; color: #5d3a00 }
.invalid { background: #f9d9d6; color: #86150c }
.shortfalls { border-left: 4px solid #e69f00; padding: .1rem 1rem; background: #fffaf0;
  margin-bottom: 1rem }
@media screen and (max-width: 44rem) {
  .wide, .wide tbody { display: block } .wide thead { display: none }
  .wide tr { display: flex; flex-wrap: wrap; gap: 0 1.1rem }
  .wide tr > th { flex: 1 0 100%; font-weight: 600; box-sizing: border-box }
  .wide td { padding: 0 0 .4rem; text-align: left } .wide td:empty { display: none }
  .wide td[data-label]::before { content: attr(data-label); display: block; font-size: .75rem;
    color: #555 }
}
@media print { nav { display: none } figure, tbody { break-inside: avoid }
  body { font-size: 10pt } }
"""


class _Markup(str):
    """Finished HTML, as opposed to text."""


def _element(tag: str, *children: str, **attributes: object) -> _Markup:
    """An element. `class_` stands for the attribute class, and `data_label` for data-label."""
    pairs = ((name.rstrip("_").replace("_", "-"), str(x)) for name, x in attributes.items())
    start = tag + "".join(f' {name}="{html.escape(text)}"' for name, text in pairs if text)
    if tag in ("meta", "img"):
        return _Markup(f"<{start}>")
    content = "".join(x if isinstance(x, _Markup) else html.escape(x) for x in children)
    return _Markup(f"<{start}>{content}</{tag}>" + ("\n" if tag not in ("a", "span") else ""))


def html_of(page: Page, path: str) -> str:
    """The document for the file `path`; raises `QuorumError` if a figure cannot be drawn."""
    papers = [*dict.fromkeys(paper for sentence in page.methods for paper in sentence.papers)]
    sections = {
        ("results", "Results"): _results(page, path),
        ("convergence", "Evidence of convergence"): _evidence(page, path),
        ("methods", "Methods"): [_methods(page, papers)],
        ("references", "References"): _references(papers),
        ("input", "Input"): _inputs(page),
        ("provenance", "Versions and checksums"): _tables([versions(), checksums(page)]),
    }
    head = _element(
        "head",
        _element("meta", charset="utf-8"),
        _element("meta", name="generator", content="quorum-md report"),
        _element("meta", http_equiv="Content-Security-Policy", content=_POLICY),
        _element("meta", name="viewport", content="width=device-width, initial-scale=1"),
        _element("title", page.title),
        _element("style", _Markup(_STYLE)),
    )
    body = _element(
        "body",
        _element("h1", page.title),
        *_summary(page),
        _element("nav", *(_element("a", title, href=f"#{name}") for name, title in sections)),
        *(
            _element("section", _element("h2", title), *parts, id=name)
            for (name, title), parts in sections.items()
        ),
    )
    document = f"<!doctype html>\n{_element('html', head, body, lang='en')}"
    return document.encode(errors="replace").decode()  # a file name need not be UTF-8


def _summary(page: Page) -> Iterator[_Markup]:
    """How many results have each verdict, and what was not reached."""
    counts = Counter(row.verdict for table in page.results for row in table.rows if row.verdict)
    parts = [x for name in VERDICTS if counts[name] for x in (" ", _badge(name, counts[name]))]
    start = f"{count(counts.total(), 'result')}:" if counts else "There is no result."
    yield _element("p", start, *parts)
    if page.shortfalls:
        heading = _element("h3", "Not reached")
        yield _element("div", heading, _list(page.shortfalls), class_="shortfalls")


def _results(page: Page, path: str) -> Iterator[_Markup]:
    yield from (_figure(picture, path) for picture in page.pictures)
    counts = Counter(
        x for table in page.results for row in table.rows for x in dict.fromkeys(row.reasons)
    )
    shared = [reason for reason, n in counts.items() if n > 1]
    yield from _tables(page.results, n_open=1, shared=shared)
    yield _element("p", _OF_VERDICTS, class_="aside")
    if shared:
        items = (_element("li", x, id=f"reason-{n}") for n, x in enumerate(shared, 1))
        yield from (_element("h3", "Reasons that several results share"), _element("ol", *items))
    if page.notes:
        yield from (_element("h3", "Notes"), _list(page.notes))


def _evidence(page: Page, path: str) -> list[_Markup]:
    parts = [*(_figure(x, path) for x in page.evidence_pictures), *_tables(page.evidence)]
    return parts or [_element("p", "Nothing has been measured yet.")]


def _methods(page: Page, papers: Sequence[Paper]) -> _Markup:
    parts: list[str] = []
    for text, cited in page.methods:
        numbers = sorted(papers.index(paper) + 1 for paper in cited)
        links = [x for n in numbers for x in (", ", _element("a", str(n), href=f"#paper-{n}"))]
        parts += [text, *(["\u00a0[", *links[1:], "]"] if links else []), ". "]
    return _element("p", *parts, f"The analysis was done with quorum-md {__version__}.")


def _references(papers: Sequence[Paper]) -> Iterator[_Markup]:
    def item(number: int, paper: Paper) -> _Markup:
        link = _element("a", f"doi:{paper.doi}", href=f"https://doi.org/{paper.doi}")
        return _element("li", f"{paper.text}, ", link, id=f"paper-{number}")

    yield _element("ol", *(item(*pair) for pair in enumerate(papers, 1)))
    yield _element("p", "Also cite the potential or the DFT code that was used.", class_="aside")
    entries = "\n\n".join([SOFTWARE_BIBTEX, *(paper.bibtex for paper in papers)])
    yield _element("details", _element("summary", "BibTeX"), _element("pre", entries))


def _inputs(page: Page) -> Iterator[_Markup]:
    for title, text in [("Command", page.command_line), *page.inputs.items()]:
        if text:
            yield from (_element("h3", title), _element("pre", text.strip("\n")))


def _figure(picture: Picture, path: str) -> _Markup:
    source = base64.b64encode(rendered(picture.figure, "png", path)).decode()
    width = round(_PIXELS_PER_INCH * picture.figure.get_figwidth())
    image = _element("img", src=f"data:image/png;base64,{source}", alt=picture.caption, width=width)
    return _element("figure", image, _element("figcaption", picture.caption))


def _tables(
    tables: Iterable[Table], n_open: int = 0, shared: Sequence[str] = ()
) -> Iterator[_Markup]:
    """The tables that have rows. An explanation that several share is given once."""
    explained = {""}
    for number, table in enumerate(x for x in tables if x.rows):
        parts = [_element("div", _table(table, shared), class_="scroll")]
        if table.explanation not in explained:
            parts.append(_element("p", table.explanation, class_="aside"))
        if number < n_open or len(table.rows) <= _MOST_OPEN:
            explained.add(table.explanation)
            yield from (_element("h3", table.title), *parts)
        else:
            title = f"{table.title} ({count(len(table.rows), 'row')})"
            yield _element("details", _element("summary", title), *parts)


def _table(table: Table, shared: Sequence[str]) -> _Markup:
    is_judged = any(row.verdict for row in table.rows)
    titles = [*table.head, *(["verdict"] if is_judged else [])]
    head = _element("thead", _element("tr", *(_element("th", x, scope="col") for x in titles)))
    bodies = (_body(row, table.head, is_judged, shared) for row in table.rows)
    return _element("table", head, *bodies, class_="wide" if len(titles) > 2 else "")


def _body(row: Row, head: Sequence[str], is_judged: bool, shared: Sequence[str]) -> _Markup:
    """A row with its own reasons below it, and links to the `shared` ones beside its verdict."""
    numbers = [n for n, reason in enumerate(shared, 1) if reason in row.reasons]
    links = [x for n in numbers for x in (" ", _element("a", f"({n})", href=f"#reason-{n}"))]
    pairs = zip(head[1:], row.cells[1:], strict=True)
    cells = [_element("td", text, data_label=label) for label, text in pairs]
    if is_judged:
        cells.append(
            _element("td", row.verdict and _badge(row.verdict), *links, data_label="verdict")
        )
    name = _element("th", row.cells[0], scope="row")
    lines = [_element("tr", name, *cells, class_="part" if is_judged and not row.verdict else "")]
    if own := [reason for reason in row.reasons if reason not in shared]:
        reasons = _element("td", _list(own), colspan=len(cells) + 1)
        lines.append(_element("tr", reasons, class_="reasons"))
    return _element("tbody", *lines)


def _badge(verdict: str, n: int | None = None) -> _Markup:
    return _element("span", f"{n} {verdict}" if n else verdict, class_=f"verdict {verdict}")


def _list(sentences: Iterable[str]) -> _Markup:
    return _element("ul", *(_element("li", x) for x in dict.fromkeys(sentences)))
