"""--report FILE.html: its numbers are those of JSON, its methods those of the run, and users' text
stays text."""

import base64
import hashlib
import json
import os
import re
import sys
import tarfile
from dataclasses import replace
from html.parser import HTMLParser
from pathlib import Path

import numpy as np
import pytest
from test_view import CHROMIUM, QUIET

import hangs
from exact_transitions import ThreeSpins, isobar, log_of
from ipi_like import harmonic_run, write_run
from quorum_md import locate
from quorum_md.averages.origin import Origin
from quorum_md.averages.result import PlainResult
from quorum_md.cli import main
from quorum_md.cli.html import papers
from quorum_md.cli.html.content import Page, Picture, Row, Sentence, Table
from quorum_md.cli.html.phases_from_dft import verified_phases_page
from quorum_md.cli.html.results import results_table
from quorum_md.cli.html.reweight import positions_page
from quorum_md.cli.html.template import html_of
from quorum_md.figures import new_figure
from quorum_md.lammps.box_probe import ProbedFrame, read_probed_frame
from quorum_md.learning.averages.input import read_learn
from quorum_md.learning.averages.state.folder import Folder
from quorum_md.learning.averages.state.verified import ENDED, Correction
from quorum_md.learning.diagrams import report

STORED = Path(__file__).parents[1] / "stored"
HOSTILE = '"><script>document.title=1</script><img src=x>&amp;'
REWEIGHT = "reweight --input input.xml --observable volume"


class Document(HTMLParser):
    """The elements of a page, the text of each section, and the cells of each row."""

    def __init__(self, source):
        super().__init__()
        self.elements, self.text, self.rows = [], {"": ""}, []
        self._section, self._is_cell = "", False
        self.feed(source)

    def handle_starttag(self, tag, attributes):
        self.elements.append((tag, dict(attributes)))
        if tag == "section":
            self._section = dict(attributes)["id"]
            self.text[self._section] = ""
        elif tag == "tr":
            self.rows.append([])
        elif tag in ("td", "th"):
            self.rows[-1].append("")
            self._is_cell = True

    def handle_endtag(self, tag):
        self._is_cell &= tag not in ("td", "th")

    def handle_data(self, data):
        self.text[self._section] += data
        if self._is_cell:
            self.rows[-1][-1] += data.strip()

    def row(self, start):
        """The other cells of the first row whose name begins so."""
        return next(row[1:] for row in self.rows if row[0].startswith(start))

    def all(self, name):
        return [attributes for tag, attributes in self.elements if tag == name]


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def enter(kind, release="0.2.0"):
    """Make a stored folder the working one."""
    with tarfile.open(STORED / release / "workflows" / f"{kind}.tar.xz") as content:
        content.extractall(filter="data")
    os.chdir(kind)


def reported(command, *more, code=0):
    """The page and the JSON of a command. Every page is complete, and needs no other file."""
    assert main([*command.split(), *more, "--report", "r.html", "--json", "r.json"]) == code
    page = Document(Path("r.html").read_text("utf-8"))
    assert not page.all("script") and not page.all("link")
    sources = [x["src"].removeprefix("data:image/png;base64,") for x in page.all("img")]
    assert sources and all(base64.b64decode(x).startswith(b"\x89PNG") for x in sources)
    names = {f"#{x['id']}" for _, x in page.elements if "id" in x}
    links = {x["href"] for x in page.all("a")}
    dois = {x.removeprefix("https://doi.org/") for x in links - names}
    assert dois == {*re.findall(r"doi = {(10\..*)}", page.text["references"])} != set()
    assert f"quorum {command}" in page.text["input"]
    return page, json.loads(Path("r.json").read_text())


def assert_same(cells, result, *keys):
    """The cells have these numbers of a result, to their last digit, and its verdict."""
    for cell, key in zip(cells, keys, strict=False):
        assert abs(float(cell) - result[key]) <= 0.51 * 10.0 ** -len(cell.partition(".")[2]), key
    assert cells[-1] == result["verdict"]


def digest(path):
    return [hashlib.sha256(Path(path).read_bytes()).hexdigest()]


def test_the_weights_that_a_probe_has_found_get_their_checksum():
    enter("phases_driven", "0.6.0")
    for path in Path().rglob("probe.json"):
        frame, probe = read_probed_frame(path.parent)
        ProbedFrame(frame, replace(probe, files={"weights.pb": "5e" * 32})).write(path.parent)
    assert main(["phases", "phases.toml", "--analyse", "--report", "r.html"]) != 2
    page = Document(Path("r.html").read_text("utf-8"))
    assert page.row("weights.pb (as the run used it)") == ["5e" * 32]


def test_phases():
    enter("phases_vacancy")
    with open("phases.toml", "a") as file:
        file.write(f"# {HOSTILE}\n")
    page, numbers = reported("phases phases.toml --analyse")
    vacancy = numbers["vacancies"]["fcc"]["free_energy"]
    vacancy |= {key: vacancy[key][0] for key in ("mean", "sampling_error")}
    assert_same(page.row("free energy of formation in fcc"), vacancy, "mean", "sampling_error")
    methods, steps = page.text["methods"], numbers["phases"]["fcc"]["steps"]
    for words in ("fcc (32 atoms)", "40 K", "Einstein crystal", f"{steps} steps", "a vacancy"):
        assert words in methods
    assert "barostat acted on the volume of fcc" in methods and "Shinoda" in page.text["references"]
    assert "Uhlenbeck" not in methods + page.text["references"] and "committee" not in methods
    assert Path("phases.toml").read_text().strip() in page.text["input"]
    assert page.row("in.potential") == digest("in.potential")


def test_phases_gives_the_distances_and_the_interval_of_few_members():
    enter("phases_far_members", "0.7.0")
    main("phases phases.toml --analyse --report r.html".split())
    page = Document(Path("r.html").read_text("utf-8"))
    text = " ".join(page.text.values())
    assert "largest distance of the members: ε = " in text and "the 68 % interval is ±" in text
    assert "The distance ε of a member is" in page.text["methods"]


@pytest.mark.slow
def test_a_phase_has_one_colour_in_both_figures_of_a_verified_diagram():
    enter("phases_dft", "0.3.0")
    loop = report.opened("phases.toml")
    page, names = verified_phases_page(loop, loop.result()), [*loop.settings.phases]
    first, second = (
        {x.get_label(): x.get_color() for ax in picture.figure.axes for x in ax.lines}
        for picture in (*page.pictures, *page.evidence_pictures)
    )
    assert [first[x] for x in names] == [second[x] for x in names]
    assert len({first[x] for x in names}) == len(names) > 1


def test_learn_before_and_after_its_verification():
    enter("learn_alloy")
    page, numbers = reported("learn learn.toml --status", code=3)
    (value,) = numbers["temperatures"][0]["observables"]
    assert_same(page.row("lattice_parameter"), value, "mean", "sampling_error", "model_error")
    for words in ("16 machine", "4.2 Å", "2 rounds", "32 atoms at 700 K", "5 fs", "not corrected"):
        assert words in page.text["methods"]
    assert "Not reached" in page.text[""]
    assert page.row("learn/round-02/model.pt") == digest(numbers["model"])

    rounds = Folder(read_learn("learn.toml")).rounds
    rounds.begin_verification(61, ENDED)
    rounds.record.corrections = [Correction(value["name"], 700.0, 0.01, 0.003, 0.002)]
    rounds.record.n_single_points, rounds.record.n_atoms, rounds.record.force_error = 20, 8, 0.05
    rounds.save()
    page, numbers = reported("learn learn.toml --status")
    dft = numbers["temperatures"][0]["observables"][0]["dft"]
    assert_same(page.row("lattice_parameter"), dft, "mean", "sampling_error", "single_point_error")
    assert "20 single-point calculations of cells with 8 atoms" in page.text["methods"]


def test_verify():
    enter("verify_average")
    run = "log.argon --trajectory argon.dump --model model.py --observable vol"
    page, numbers = reported(f"verify {run} --dft dft.py:calculator -n 4")
    (value,) = numbers["observables"]
    keys = "mean", "sampling_error", "single_point_error", "run_error"
    assert_same(page.row("Volume"), value, *keys)
    assert value["reasons"] and all(x in page.text["results"] for x in value["reasons"])
    assert "1 invalid" in page.text[""] and "from 4 single-point" in page.text["methods"]
    assert page.row("dft.py") == digest("dft.py")


@pytest.mark.parametrize(
    "option, words, other", [("--direct", "direct", "cumulant"), ("--order=2", "second", "direct")]
)
def test_reweight_names_the_method_that_was_used(tmp_path, option, words, other):
    write_run(tmp_path, harmonic_run(2000))
    Path("r.html").write_text(html_of(Page("an earlier report", [], []), "r.html"))
    page, numbers = reported(REWEIGHT, option)
    (value,) = numbers["observables"]
    assert_same(page.row("volume"), value, "mean", "sampling_error", "model_error")
    assert f"by {words}" in page.text["methods"] and other not in page.text["methods"]
    assert page.row("input.xml") == digest("input.xml")


@pytest.mark.parametrize("has_committee", [True, False])
def test_a_transition_that_is_not_found_does_not_deny_the_committee(has_committee):
    model = ThreeSpins(n_sites=40, moves=4000)
    runs = (model.with_members(4, 0.03, 0.03) if has_committee else model).runs(
        isobar(930, 1060, 2), 100, 1
    )
    (table,) = positions_page([locate(runs, "q", 2.0)], runs).results
    assert ("Without a committee" in table.explanation) != has_committee


def test_a_located_transition_in_a_file_of_any_name():
    runs = ThreeSpins(n_sites=40, moves=400).runs(isobar(880, 1120, 4), 200, 1, discard=0)
    Path(name := "<script>&amp;.log").write_text(log_of(runs))
    page, numbers = reported("reweight --observable heat_capacity --locate peak", name)
    assert_same(page.row(numbers["observables"][0]["name"]), numbers["observables"][0], "mean")
    assert "MBAR" in page.text["methods"] and [name, *digest(name)] in page.rows


@pytest.mark.parametrize(
    "size, names", [(2, ["r = 0 Å", "r = 1 Å"]), (50, [])], ids=["few", "many"]
)
def test_rows_of_a_curve(size, names):
    axis = {"name": "r", "unit": "Å", "values": np.arange(size)}
    ones, origin = np.ones(size), Origin("g", axes=(axis,))
    curve = PlainResult(ones, np.inf * ones, 0 * ones, ones, np.ones((4, size)), "ok", [], origin)
    first, *parts = results_table("", [("g", curve)]).rows
    assert first.verdict == "ok" and [row.cells[0] for row in parts] == names
    assert all(row.cells[2] == "–" and row.cells[3].startswith("< ") for row in parts)


def hostile_page():
    """The HTML of a page on which every text is `HOSTILE`."""
    x = HOSTILE
    tables, pictures = (
        [Table(x, [x, x], [Row([x, x], "ok", [x])], x)],
        [Picture(new_figure(1, 1), x)],
    )
    page = Page(
        x, tables, [Sentence(x)], pictures, [x], [x], tables, pictures, x, {x: x}, [], {x: x}
    )
    return html_of(page, "r.html")


def assert_is_text(page):
    assert not page.all("script") and [x["alt"] for x in page.all("img")] == [HOSTILE] * 2
    assert page.row(HOSTILE) == [HOSTILE, "verdict"]
    assert all(HOSTILE in text for name, text in page.text.items() if name != "references")


def test_all_text_stays_text():
    assert_is_text(Document(hostile_page()))


@pytest.mark.skipif(CHROMIUM is None, reason="no browser to open the page with")
def test_all_text_stays_text_in_a_browser(tmp_path):
    (path := tmp_path / "r.html").write_text(hostile_page(), "utf-8")
    command = [CHROMIUM, *QUIET.split(), f"--user-data-dir={tmp_path / 'profile'}", "--dump-dom"]
    command += ["--no-sandbox"] * (os.geteuid() == 0)  # it does not start as root with one
    done = hangs.run([*command, path.as_uri()], capture_output=True, text=True, timeout=400)
    assert_is_text(Document(done.stdout))


@pytest.mark.parametrize(
    "command, message",
    [
        ("phases p.toml --check --report r.html", "are for results"),
        ("phases p.toml --status --report r.html", "are for results"),
        ("learn p.toml --check --report r.html", "--report: --check has no values"),
        ("verify log -o frames.xyz --report r.html", "only writes frames"),
        ("reweight log --report r.pdf", "ends in .html"),
        ("reweight log --report -", "ends in .html"),
        ("reweight log --report mine.html", "already holds something other than a report"),
        ("reweight mine.html --report mine.html", "is also an input"),
        ("reweight log --report r.html --json r.html", "is named for two outputs"),
    ],
)
def test_refusals(command, message, capsys):
    Path("p.toml").write_text("[average]\n")
    Path("mine.html").write_text("<!doctype html>\n<p>my own page")
    assert main(command.split()) == 2
    assert message in capsys.readouterr().err
    assert sorted(os.listdir()) == ["mine.html", "p.toml"]


def test_matplotlib_is_asked_for_before_any_work(monkeypatch, capsys):
    monkeypatch.setitem(sys.modules, "matplotlib", None)
    assert main(["phases", "none.toml", "--report", "r.html"]) == 2
    assert "r.html: needs matplotlib" in capsys.readouterr().err


def test_every_paper_has_the_fields_that_bibtex_requires():
    assert all(all(x) for x in vars(papers).values() if isinstance(x, papers.Paper))
    assert "title = {{Direct calculation of the solid-liquid" in papers.PINNING.bibtex
