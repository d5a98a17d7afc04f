"""The figure, the tables and the report of a T–x diagram."""

import html
import itertools
import re
import sys
import warnings
from pathlib import Path

import numpy as np
import pytest
from made_up_binaries import NAMES, make_diagram, write_system
from matplotlib.path import Path as Outline
from matplotlib.text import Text

from quorum_md import Diagram, QuorumError, figures
from quorum_md.cli import main
from quorum_md.diagram.domain import Domain
from quorum_md.diagram.output.assessed import read_database
from quorum_md.diagram.output.measured import read_points
from quorum_md.diagram.output.mixing import list_enthalpies, make_mixing_figure
from quorum_md.diagram.output.names import typeset
from quorum_md.errors import QuorumWarning

CU_AG = Domain((700, 1700), (0, 0), ("Cu", "Ag"))
KJ_MOL = 96.485332
EXAMPLES = Path(__file__).parents[2] / "examples"


@pytest.fixture(autouse=True)
def in_new_folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def read_labels(ax):
    """The texts of a figure in one line each, with subscripts as plain digits."""
    texts = (re.sub(r"\$\\mathregular{_{(\d+)}}\$", r"\1", x.get_text()) for x in ax.texts)
    return [x.replace("+\n", "+ ") for x in texts]


@pytest.fixture(scope="module")
def plain_axes(tmp_path_factory):
    return make_diagram("peritectic").plot(tmp_path_factory.mktemp("figure") / "a.png")


@pytest.mark.parametrize(
    ("name", "printed"),
    [
        *(("Ni3Al", "Ni₃Al"), ("Al12Mg17", "Al₁₂Mg₁₇"), ("L12", "L1₂"), ("D0_11", "D0₁₁")),
        *(("alpha2", "α₂"), ("gamma_prime", "γ′"), ("beta-Sn", "β-Sn"), ("theta-Al2Cu", "θ-Al₂Cu")),
        *((name, name) for name in ("B2", "C14", "sc16", "Pt", "spinel", "metal", "γ′")),
    ],
)
def test_names_get_subscripts_and_greek_letters(name, printed):
    assert typeset(name) == printed


def test_elements_fields_and_invariant_points_are_named(plain_axes):
    labels = read_labels(plain_axes)
    fields = "bcc", "fcc", "liquid", "bcc + fcc", "bcc + liquid"  # fcc + liquid has no room
    assert {"Cu", "Ag", *fields} <= {*labels}
    point = next(x for x in make_diagram("peritectic").transitions if len(x.phases) == 3)
    assert f"{point.mean:.0f} ± {point.sampling_error:.0f}" in labels
    tables = str(make_diagram("peritectic")).partition("Summary of")[0]
    (row,) = [x for x in tables.splitlines() if x.startswith("peritectic")]
    bcc, fcc, liquid = point.fractions
    assert "liquid + bcc → fcc" in row and f"{liquid:.3f}, {bcc:.3f}, {fcc:.3f}" in row
    assert {"liquid + bcc → fcc", f"{liquid:.3f}, {bcc:.3f}, {fcc:.3f}"} <= {*labels}


@pytest.mark.slow
@pytest.mark.parametrize("name", NAMES)
def test_every_phase_is_named_and_no_labels_overlap(name):
    diagram = make_diagram(name)
    ax = diagram.plot("a.png")
    labels = {*read_labels(ax)}
    plain = str.maketrans("₀₁₂₃₄₅₆₇₈₉", "0123456789")
    for kelvin in np.linspace(*diagram.temperatures_K, 15):
        for line in diagram.tie_lines(kelvin):
            assert {typeset(x).translate(plain) for x in line.phases} <= labels
    ax.figure.draw_without_rendering()
    boxes = [Text.get_window_extent(x).padded(-1) for x in ax.texts]
    assert not any(a.overlaps(b) for a, b in itertools.combinations(boxes, 2))
    assert ax.get_xlim() == diagram.equilibria.binary.span


def test_a_band_is_one_error_wide(plain_axes):
    (band,) = [x.get_path() for x in plain_axes.patches if x.get_gid() == "sampling error"]
    polygons = [Outline(x) for x in band.to_polygons()]
    for kelvin in (1100, 1300, 1450):
        for end in make_diagram("peritectic").tie_lines(kelvin)[0].fractions:
            for errors in (-1.2, -0.8, 0.8, 1.2):
                point = end.mean + errors * end.sampling_error, kelvin
                assert any(x.contains_point(point) for x in polygons) == (abs(errors) < 1)


def test_fields_of_one_phase_are_tinted_and_the_title_has_the_pressure(plain_axes):
    tints = [x.get_paths()[0] for x in plain_axes.collections if x.get_gid() == "one phase"]
    low, high = (x.mean for x in make_diagram("peritectic").tie_lines(1450)[0].fractions)
    for x, is_tinted in (low - 0.01, True), ((low + high) / 2, False), (high + 0.01, True):
        assert any(tint.contains_point((x, 1450)) for tint in tints) == is_tinted
    assert plain_axes.get_title("left") == "Cu–Ag at 0 GPa"


def test_wide_errors_are_bars_that_also_reach_above_a_melting_point():
    diagram = make_diagram("vague")
    ax = diagram.plot("a.png")
    assert [x.get_gid() for x in ax.patches] == ["sampling error"]
    bars = [x.get_xydata() for x in ax.lines if x.get_gid() == "model error"]
    point = next(x for x in diagram.transitions if x.fractions == (0, 0))
    ends_K = np.clip(point.mean + np.array([-1, 1]) * point.model_error, *ax.get_ylim())
    assert any(np.allclose(x, np.column_stack([[0, 0], ends_K])) for x in bars if len(x))
    assert len(bars) > 6


def test_crowded_points_get_a_table_but_not_in_the_axes_of_a_user():
    diagram = Diagram.load(EXAMPLES / "23-ga-as" / "phases.json")
    labels = read_labels(diagram.plot("a.png", celsius=True))
    row = labels.index("liquid → GaAs")
    assert labels[row - 1 : row + 3] == ["2", "liquid → GaAs", "0.500", "780 ± 2 ± 6"]
    assert labels.count("2") == 2 and "T / °C ± sampling ± model" in labels
    ax = diagram.plot(ax=figures.new_figure(4, 4).subplots())
    assert "1053 K" in read_labels(ax) and "on cooling" not in read_labels(ax)


def test_the_table_has_the_verdicts_of_the_results():
    diagram = Diagram.load(EXAMPLES / "23-ga-as" / "anchored.json")
    n_doubted = sum(x.verdict == "doubtful" for x in diagram.transitions)
    assert read_labels(diagram.plot("a.png")).count("doubtful") == n_doubted > 0


def test_the_axis_reaches_measured_points_far_above_the_diagram():
    overlay = EXAMPLES / "20-from-a-foundation-model" / "gaas-assessed.csv"
    ax = Diagram.load(EXAMPLES / "23-ga-as" / "phases.json").plot("a.png", overlay=overlay)
    assert 1500 < ax.get_ylim()[1] < 1600


def test_title_and_legend_can_be_removed():
    words = ["plot", str(EXAMPLES / "23-ga-as" / "phases.json"), "-o", "d.svg"]
    for options, is_shown in (([], True), (["--title", "none", "--legend", "none"], False)):
        assert main([*words, *options]) == 0
        text = Path("d.svg").read_text()
        assert ("at 0.1 GPa" in text) == (">model error<" in text) == is_shown


def test_several_diagrams_give_the_transitions_of_their_own_figures(capsys):
    """The numbers that release 0.5.0 wrote are not anchored, and have too small a model error."""
    files = [str(EXAMPLES / "23-ga-as" / f"{name}.json") for name in ("phases", "anchored")]
    assert main(["plot", *files, "-o", "two.png"]) == 2
    assert "a figure shows one diagram" in capsys.readouterr().err
    with warnings.catch_warnings(action="ignore", category=QuorumWarning):
        assert main(["plot", *files, "-o", "two.png", "--at", "0", "1"]) == 0
    computed, anchored = np.genfromtxt("two.png.dat", usecols=(1, 3), max_rows=2)
    assert computed == pytest.approx([139.5, 29.0], abs=0.1)
    assert anchored[0] == pytest.approx(302.9, abs=0.1)


def test_the_curves_of_a_lens_show_a_common_tangent():
    figure = make_mixing_figure(make_diagram("lens").equilibria)
    assert "common tangent" in {line.get_label() for line in figure.axes[2].lines}


def test_celsius_weight_percent_and_measured_points():
    diagram = make_diagram("peritectic")
    Path("dta.csv").write_text("T_K,x_Ag,source\n1273.15,0.5,DTA\n5000,0.5,DTA\n")
    with pytest.warns(QuorumWarning, match="1 of the points of DTA"):
        ax = diagram.plot("a.svg", celsius=True, weight_percent=True, overlay=Path("dta.csv"))
    (line,) = [x for x in ax.lines if x.get_label() == "DTA"]
    assert line.get_xydata()[0] == pytest.approx([62.93, 1000], abs=0.01)
    assert (*ax.get_xlim(), *ax.get_ylim()) == pytest.approx((0, 100, 426.85, 1426.85))
    point = next(x for x in diagram.transitions if len(x.phases) == 3)
    percent = 100 / (1 + 63.546 / 107.8682 * (1 / point.fractions[0] - 1))
    assert f", {percent:.1f}, " in " ".join(read_labels(ax))
    options = {"celsius": True, "weight_percent": True}
    ax = diagram.plot(ax=figures.new_figure(5, 4).subplots(), **options)
    assert {f"{point.mean - 273.15:.0f} °C", f"{percent:.1f}"} <= {*read_labels(ax)}


@pytest.mark.parametrize(
    "text",
    [
        "x,T_K\n0.25,1000\n",
        "100 x_Ag,T/K,ΔT (K),σ(x_Ag)\n25,1000,2,0.1\n",
        "at% Ag;T_C\n25,000;726,850\n",
        "Liquidus, table 2\n\nT (°C);at% Ag;note\r\n726,85;25;\r\n;;\r\n",
        "# T / K\tmole fraction of Cu\n1000\t0.75\n",
        '\ufeff"wt.% Ag", temperature in K, x error\n36.136, 1.0e3, 0.1\n',
    ],
)
def test_measured_points_in_any_spelling(text):
    Path("a.csv").write_text(text, encoding="utf-8")
    assert read_points("a.csv", CU_AG)["a"] == pytest.approx(np.array([[0.25, 1000]]), abs=1e-5)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("T,x\n1000,0.25\n", "no heading with a temperature"),
        ("T_K,x_Au\n1000,0.25\n", '"x_Ag"'),
        ("T_K,% Ag\n1000,25\n", '"wt% Ag"'),
        ("T_K,x\n1000,25\n", "line 2.*0 to 1"),
        ("T_K,x\n1000,0,25\n", "line 2.*2 cells"),
        ("T_K;x\n1,000;0,25\n", "line 2.*may be"),
        ("T_K,x\n1000,\n", "line 2"),
        ("T_K,x\n# a comment\n#DIV/0!,0.25\n", "line 3"),
        ("T_K,x,wt% Ag\n1000,0.25,36\n", "one composition"),
        ("T_K,x\n", "no row"),
        ("1000/T (K),x\n1,0.25\n", "no heading"),
        ("T_K,1-x_Ag\n1000,0.25\n", "no heading"),
        ("T_K,10³ x_Ag\n1000,0.25\n", "no heading"),
        pytest.param("T_K,x,label\n1000,0.2," + "a" * 200_000, "shorten", id="long"),
    ],
)
def test_unclear_points_are_refused(text, message):
    Path("a.csv").write_text(text)
    with pytest.raises(QuorumError, match=message):
        read_points("a.csv", CU_AG)


def test_a_point_just_beside_the_axis_lies_on_it():
    Path("a.csv").write_text("at% Ag,T_K\n-0.08,950\n100.2,960\n")
    assert read_points("a.csv", CU_AG)["a"].tolist() == [[0, 950], [1, 960]]


def test_a_database_without_the_pair_is_named():
    text = "".join(f"ELEMENT {x} FCC_A1 1 0 0 !\n" for x in ("AG", "AU", "CU"))
    text += "PHASE LIQUID % 1 1 !\nCONSTITUENT LIQUID :AG,AU,CU: !\n"
    text += "PARAMETER G(LIQUID,{};0) 1 100; 6000 N !\n"
    Path("a.tdb").write_text(text.format("AG,CU"))
    read_database("a.tdb", CU_AG)
    Path("a.tdb").write_text(text.format("AG,AU,CU"))
    with pytest.warns(QuorumWarning, match="a.tdb: has no parameter with both"):
        read_database("a.tdb", CU_AG)


def test_a_label_gets_a_font_that_has_its_letters():
    """STIX comes with matplotlib, and has the first letter. Hardly any font has Tangsa."""
    figure = figures.new_figure(1, 1)
    label = figure.text(0, 0, "\u306e\U00016a70")
    with pytest.warns(QuorumWarning, match="no installed font has \U00016a70;"):
        figures.save(figure, "a.png")
    assert len(label.get_fontfamily()) == 2


@pytest.mark.slow
def test_the_overlay_of_our_own_database_lies_on_our_boundaries():
    diagram = make_diagram("peritectic")
    diagram.to_tdb("own.tdb")
    ax = diagram.plot("a.png", overlay="own.tdb")
    (entry,) = [x for x in ax.lines if x.get_label() == "own.tdb"]
    lines = [x.get_xydata() for x in ax.lines if x.get_color() == entry.get_color()]
    for end in diagram.tie_lines(1200)[0].fractions:
        assert min(abs(x - end.mean) for x, T in np.vstack(lines) if T == 1200) < end.sampling_error


def test_a_database_that_cannot_serve_is_refused(monkeypatch):
    diagram = make_diagram("peritectic")
    for text, message in (("ELEMENT CU FCC 63.5 0 0 !", "lacks Ag"), ("PHASE !", "cannot read")):
        Path("a.tdb").write_text(text)
        with pytest.raises(QuorumError, match=message):
            diagram.plot("a.png", overlay="a.tdb")
    monkeypatch.setitem(sys.modules, "pycalphad", None)
    with pytest.raises(QuorumError, match=r"quorum-md\[calphad\]"):
        diagram.plot("a.png", overlay="a.tdb")


def test_the_commands_take_the_options_and_check_them_before_a_run(monkeypatch, capsys):
    make_diagram("peritectic").save("d.json")
    assert main(["plot", "d.json", "-o", "d.svg", "--celsius", "--weight-percent"]) == 0
    assert all(x in Path("d.svg").read_text() for x in ("°C", "weight per cent of Ag"))
    path = write_system(monkeypatch, Path(), "peritectic")
    Path("a.csv").write_text("T_K,x_Au\n1000,0.25\n")
    for words, message in (
        (["--celsius"], "--plot"),
        (["--plot=a.png", "--overlay=a.csv"], "x_Ag"),
    ):
        assert main(["phases", path, *words]) == 2
        assert message in capsys.readouterr().err
    assert not Path("phases").exists()


def test_enthalpies_are_those_of_the_models():
    diagram = make_diagram("peritectic").equilibria
    found = {x.phase.name: x for x in list_enthalpies(diagram)}
    exact_eV = {  # at x; the pure crystals are bcc Cu and fcc Ag
        ("liquid", "mixing", 0.5): 0.1 / 4,
        ("bcc", "formation", 0.2): 0.2 * 0.05 + 0.2 * 0.16,
        ("fcc", "formation", 0.75): 0.25 * 0.06 + 0.1 * 0.1875,
    }
    for (name, kind, x), value_eV in exact_eV.items():
        result = found[name].compute(diagram, x, is_judged=True)
        assert result.verdict != "invalid"  # that of the melt is at the end of the range
        assert found[name].kind == kind
        assert abs(result.mean - KJ_MOL * value_eV) < 3 * result.sampling_error < 1


@pytest.mark.slow
def test_the_report_has_curves_and_enthalpies_and_each_reason_once(monkeypatch):
    path = write_system(monkeypatch, Path(), "frozen")
    assert main(["phases", path, "--report", "a.html", "--plot", "a.svg", "--celsius"]) < 2
    page = Path("a.html").read_text()
    assert page.count("<img") == 2 and "°C" in Path("a.svg").read_text()
    assert "eutectic: liquid → Cu + Ag" in page and "mixing of liquid at 1400 K" in page
    assert html.unescape(page).count(make_diagram("frozen").unknown_fields[0].sentence) == 1
    assert page.count('href="#reason-1"') > 1
    reasons = re.findall(
        r"<li[^>]*>([^<]*)</li>", page.partition("Evidence of convergence</h2>")[0]
    )
    assert len(reasons) == len({*reasons})


def test_a_point_between_thousands_is_no_decimal_point(tmp_path):
    (path := tmp_path / "points.csv").write_text("T_K;x\n1.200;0,25\n")
    with pytest.raises(QuorumError, match="no point between thousands"):
        read_points(str(path), make_diagram("soft").equilibria.domain)
