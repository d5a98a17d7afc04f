"""The text of a T–x diagram ends with one screen, and a connected field has one name."""

import lzma
import re
from dataclasses import replace
from pathlib import Path

import pytest
from made_up_binaries import Alone, make_diagram, run, write_system

from quorum_md import Diagram, combine
from quorum_md.base.reasons import Kind, Reason
from quorum_md.cli import main
from quorum_md.diagram.equilibria import Equilibria
from quorum_md.diagram.output.doubts import list_doubts
from quorum_md.diagram.output.summary import format_summary

SURVEY = Path(__file__).parents[2] / "examples" / "12-validation" / "binary_survey"


def load_surveyed(pair, folder):
    (path,) = SURVEY.glob(f"*-{pair}.json.xz")
    (folder / "diagram.json").write_bytes(lzma.decompress(path.read_bytes()))
    return Diagram.load(folder / "diagram.json")


def cut_summary(text):
    lines = text.splitlines()
    (start,) = (k for k, line in enumerate(lines) if line.startswith("Summary of"))
    return lines[start:]


def change_phases(diagram, **changes):
    """Return the equilibria of a diagram, with other fields for some of its phases."""
    data = diagram.equilibria.data
    phases = tuple(replace(phase, **changes.get(phase.name, {})) for phase in data.phases)
    return Equilibria(replace(data, phases=phases))


def count_left_out(lines, noun):
    return sum(map(int, re.findall(rf"and (\d+) further {noun}", "\n".join(lines))))


def test_the_command_ends_with_the_points_and_the_figure(monkeypatch, tmp_path, capsys):
    path = write_system(monkeypatch, tmp_path, "narrowed")
    assert run(path, Alone()) == 0
    main(["phases", path, "--analyse", "--plot", str(tmp_path / "figure.png")])
    text = capsys.readouterr().out
    _, head, *rows, last = cut_summary(text)
    assert head.split()[0] == "transition" and rows[0].startswith("eutectic: liquid → alpha + beta")
    assert last == f"figure: {tmp_path / 'figure.png'}" and "tie line at" in text
    assert (tmp_path / "phases" / "results.txt").read_text() == text
    main(["phases", path, "--analyse"])
    assert capsys.readouterr().out.endswith(f"quorum phases {path} --analyse --plot phases.png\n")


def test_doubts_are_one_by_their_kind_and_phase_whatever_their_text():
    same = Reason(Kind.IRREVERSIBLE, "one text", "do this")
    other = Reason(Kind.STRAINED, "another text", "do that")
    diagram = make_diagram("narrowed")
    changed = change_phases(diagram, alpha={"reasons": (same, other)}, beta={"reasons": (same,)})
    doubts = list_doubts(changed, ())
    assert sorted(doubt.action for doubt in doubts) == ["do that", "do this", "do this"]
    silver, copper = cut_summary("\n".join(format_summary(changed, ())))[3:5]
    assert [row.partition("doubtful (")[2].count(",") for row in (silver, copper)] == [0, 1]
    frozen = make_diagram("frozen").equilibria
    ends = (end for kelvin in (850, 900, 950) for end in frozen.tie_lines(kelvin)[0].fractions)
    assert len({reason for end in ends for reason in end.reasons}) > 1
    (doubt,) = list_doubts(frozen, make_diagram("frozen").remarks.shortfalls)
    assert "grey field" in doubt.fact and "it freezes" in doubt.fact


def test_the_only_thing_to_do_for_an_unfinished_run_is_to_resume_it():
    unfinished = Reason(Kind.UNFINISHED_RUN, "not finished", "resume")
    doubts = list_doubts(make_diagram("frozen").equilibria, [unfinished])
    assert [doubt.action for doubt in doubts] == ["resume", ""]


def test_a_missing_phase_is_one_doubt_with_the_advice_of_its_shortfall():
    data = replace(make_diagram("narrowed").equilibria.data, missing_phases={"omega": (0, 0.2)})
    shortfall = Reason(Kind.TRANSFORMS, "omega: has no free energy", "cool it").locate("omega")
    (doubt,) = list_doubts(Equilibria(data), [shortfall])
    assert (doubt.fact, doubt.action, len(doubt.points)) == (shortfall.fact, "cool it", 2)


@pytest.mark.parametrize("n_points", [0, 3, 22, 23, 60])
@pytest.mark.parametrize("n_doubts", [0, 1, 4, 40])
@pytest.mark.parametrize("n_words", [1, 400])
def test_any_summary_has_25_lines_at_most_and_counts_the_rest(n_points, n_doubts, n_words):
    diagram = Equilibria(make_diagram("narrowed").equilibria.data)
    point = make_diagram("narrowed").transitions[0]
    vars(diagram)["transitions"] = [replace(point) for _ in range(n_points)]
    vars(diagram)["_tie_lines"] = make_diagram("narrowed").equilibria._tie_lines
    words = "long\n" * n_words
    shortfalls = [Reason(Kind.OTHER, words, words).locate(f"{k}") for k in range(n_doubts)]
    lines = cut_summary("\n".join(format_summary(diagram, shortfalls, "figure: a.png")))
    assert len(lines) <= 25 and lines[-1] == "figure: a.png"
    n_rows = sum(line.startswith("eutectic") for line in lines)
    n_shown = sum(line.startswith("(") for line in lines)
    assert n_rows + count_left_out(lines, "point") == n_points and n_rows >= min(n_points, 9)
    assert n_shown + count_left_out(lines, "doubt") == n_doubts and n_shown >= min(n_doubts, 2)


def test_the_most_crowded_diagram_of_the_survey_keeps_its_melting(tmp_path):
    diagram = load_surveyed("Cu-Zr", tmp_path)
    lines = cut_summary(str(diagram))
    n_melting = sum("melt" in point.phases for point in diagram.transitions)
    assert len(lines) <= 25 and count_left_out(lines, "point") and count_left_out(lines, "doubt")
    assert sum("→" in line and "melt" in line for line in lines) == n_melting


@pytest.mark.parametrize(
    ("name", "labels"), [("lens", {"fcc"}), ("eutectic", {"Cu-fcc", "Ag-fcc"})]
)
def test_a_connected_field_has_one_name(name, labels, tmp_path):
    """The gap of the lens closes below its solidus, and that of the eutectic does not."""
    aliases = ("Cu-fcc", 0.0), ("Ag-fcc", 1.0)
    diagram = Diagram(change_phases(make_diagram(name), fcc={"aliases": aliases}))
    lines = (line for kelvin in range(800, 1450, 50) for line in diagram.tie_lines(kelvin))
    found = {label for result in (*diagram.transitions, *lines) for label in result.labels}
    assert found - {"liquid"} == labels
    texts = {text.get_text() for text in diagram.plot(tmp_path / "figure.png").texts}
    assert texts & {"fcc", "Cu-fcc", "Ag-fcc"} == labels
    diagram.save(tmp_path / "diagram.json")
    (copper,) = (x for x in diagram.transitions if x.fractions == (0, 0))
    assert combine("x['Cu-fcc->liquid']", {"x": tmp_path / "diagram.json"}).mean == copper.mean


def test_a_field_between_the_elements_keeps_its_name_across_the_middle():
    """The melt above a eutectic stands for such a field."""
    diagram = make_diagram("eutectic").equilibria
    data = replace(diagram.data, domain=replace(diagram.domain, temperatures_K=(800, 1150)))
    aliases = ("first", 0.0), ("second", 1.0)
    cold = change_phases(Diagram(Equilibria(data)), liquid={"aliases": aliases})
    ends = [
        (label, end.mean)
        for line in cold.tie_lines(1140)
        for name, label, end in zip(line.phases, line.labels, line.fractions, strict=True)
        if name == "liquid"
    ]
    assert ends[0][1] < 0.5 < ends[1][1] and ends[0][0] == ends[1][0]
