"""A saved diagram opens without its runs, and other commands take it."""

import copy
import gzip
import json
import pickle
import shutil
import sys
from pathlib import Path

import numpy as np
import pytest

from described_keys import undescribed
from quorum_md import Diagram, QuorumError, combine
from quorum_md.cli import main
from quorum_md.diagram.file import FORMAT, RECORDS, list_fields
from quorum_md.tuning.targets import read_targets

sys.path.append(str(Path(__file__).parents[1] / "phases"))
from made_up_phases import K, Model, diagram_of, use
from test_phases_dft import BCC, FCC, MELT

OFFSETS_EV = np.array([-0.002, -0.001, 0.001, 0.002])
MODELS = {
    "fcc": Model(lambda T, P, x: 0 * T, offsets=lambda *_: 0 * OFFSETS_EV),
    "bcc": Model(lambda T, P, x: K * (1150 - T), offsets=lambda *_: OFFSETS_EV),
    "melt": Model(lambda T, P, x: 2 * K * (1200 - T), offsets=lambda *_: 2 * OFFSETS_EV),
}


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    """A diagram whose runs are gone, and the folder with its files."""
    folder = tmp_path_factory.mktemp("saved")
    with pytest.MonkeyPatch.context() as patch:
        use(patch, MODELS)
        diagram = diagram_of(folder / "run", FCC + BCC + MELT, "temperatures_K = [1100, 1320]")
        diagram.save(folder / "saved.json")
        run_file = str(folder / "run" / "phases.toml")
        assert main(["phases", run_file, "--analyse", "--json", str(folder / "command.json")]) == 0
    shutil.rmtree(folder / "run")
    return diagram, folder


@pytest.fixture
def diagram(original, tmp_path, monkeypatch):
    shutil.copytree(original[1], tmp_path, dirs_exist_ok=True)
    monkeypatch.chdir(tmp_path)
    return original[0]


def test_files_and_pickles_give_the_same_diagram(diagram):
    text = Path("saved.json").read_text()
    Path("packed.json.gz").write_bytes(gzip.compress(text.replace("\n", "\r\n").encode("utf-16")))
    loaded = map(Diagram.load, ("saved.json", "command.json", "packed.json.gz"))
    expected = diagram.gibbs("melt", temperature_K=[1111, 1299])
    for other in (*loaded, pickle.loads(pickle.dumps(diagram)), copy.deepcopy(diagram)):
        assert (str(other), repr(other)) == (str(diagram), repr(diagram))
        found = other.gibbs("melt", temperature_K=[1111, 1299])
        assert found.members == pytest.approx(expected.members, abs=1e-12)
        assert found.sampling_error == pytest.approx(expected.sampling_error)
    assert repr(pickle.loads(pickle.dumps(diagram.transitions))) == repr(diagram.transitions)
    assert not undescribed(json.loads(text), "json.md", "quorum-phases")
    assert json.loads(text)["diagram"]["source"] == "run/phases.toml"


@pytest.mark.parametrize("name", ["saved.json", "command.json"])
def test_plot_combine_and_targets_take_a_diagram(diagram, name):
    assert main(["plot", name, "-o", "cu.svg", "--title", "Copper"]) == 0
    assert all(x in Path("cu.svg").read_text() for x in ("Copper", "bcc → melt: 12"))
    assert main(["plot", name, "-o", "cu.svg", "--per-atom"]) == 2
    width = combine("cu['bcc->melt'] - cu['fcc → bcc']", {"cu": name})
    assert width.mean == pytest.approx(diagram.transitions[1].mean - diagram.transitions[0].mean)
    # each member moves both transitions alike
    assert width.model_error < 2 < 15 < diagram.transitions[0].model_error
    (target,) = read_targets([f"bcc->melt={name}"])
    assert (target.value, target.unit) == (diagram.transitions[1].mean, "K")


def test_the_records_of_the_format_keep_their_fields():
    """After a release, other records or fields need a new version, and a conversion."""
    lines = [f"{name}: {' '.join(list_fields(record))}".strip() for name, record in RECORDS.items()]
    assert (
        lines == Path(__file__).with_name(f"format-{FORMAT.version}.txt").read_text().splitlines()
    )


def test_damage_is_refused(diagram):
    content = json.loads(Path("saved.json").read_text())
    data = content["diagram"]["data"]
    faults = [({"version": FORMAT.version + 1}, "update quorum-md"), ({"data": None}, "is damaged")]
    for place in np.random.default_rng(0).integers(len(data) - 4, size=20):
        other = "A" if data[place] != "A" else "B"
        faults += [({"data": data[:place] + other + data[place + 1 :]}, "is damaged")]
        faults += [({"data": data[:place]}, "is damaged")]
    for fault, message in faults:
        Path("bad.json").write_text(json.dumps({"diagram": content["diagram"] | fault}))
        with pytest.raises(QuorumError, match=message):
            Diagram.load("bad.json")
    del content["diagram"]  # as in 0.3.0
    Path("former.json").write_text(json.dumps(content))
    with pytest.raises(QuorumError, match="--analyse --json"):
        Diagram.load("former.json")
    assert combine("x['fcc->bcc']", {"x": "former.json"}).mean == diagram.transitions[0].mean


@pytest.mark.parametrize("method", ["save", "to_csv", "to_tdb", "plot"])
def test_only_a_file_of_the_same_kind_is_replaced(diagram, method):
    write = getattr(diagram, method)
    write("own.svg")
    write("own.svg")
    Path("other.svg").write_text("$ an assessment\n")
    with pytest.raises(QuorumError, match="holds something other"):
        write("other.svg")


def test_the_database_of_one_composition_has_its_free_energies(diagram):
    diagram.to_tdb("cu.tdb")
    text = " ".join(Path("cu.tdb").read_text(encoding="ascii").split())
    formula = text.partition("G(MELT,CU;0) 1100")[2].partition(";")[0]
    expected = diagram.gibbs("melt", 1234)
    found_eV = eval(formula, {"T": 1234.0, "LN": np.log}) / 96485.332
    assert abs(found_eV - expected.mean) < 0.2 * expected.sampling_error
