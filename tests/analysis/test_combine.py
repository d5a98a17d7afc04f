"""`quorum combine`, and the way from files to results in Python."""

import gzip
import json
import subprocess
import sys
from pathlib import Path

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

import lammps_like
import quorum_md
from ipi_like import harmonic_run
from quorum_md import QuorumError, average, averages_of, combine, load_runs
from quorum_md.analysis.formula import Formula
from quorum_md.cli import main
from quorum_md.figures.series import read_series

N_STEPS = 1500


def write_log(path, seed, shift_eV=0.0, members=6):
    run = harmonic_run(N_STEPS, seed, members=members)
    run |= {name: run[name] + shift_eV for name in ("potential", "energies")}
    text = lammps_like.SCRIPT + "fix npt all npt temp 300 300 0.1 iso 0 0 1\n" + f"run {N_STEPS}\n"
    Path(path).write_text("LAMMPS (22 Jul 2025)\n" + text + lammps_like.one(run, range(N_STEPS)))


@pytest.fixture(scope="module")
def logs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("combine")
    write_log(folder / "log.bulk", 0)
    write_log(folder / "log.defect", 1, 3.0)
    write_log(folder / "log.small", 2, members=4)
    return folder


@pytest.fixture
def here(logs, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for log in logs.iterdir():
        Path(log.name).symlink_to(log)


def quorum(capsys, *words, code=0):
    assert main([str(word) for word in words]) == code
    captured = capsys.readouterr()
    return captured.err if code else captured.out


def value(capsys, *words):
    (entry,) = json.loads(quorum(capsys, "combine", *words, "--json"))["observables"]
    return entry


def test_logs_json_and_python_agree(here, capsys):
    bulk, defect = average("log.bulk", "pe"), average("log.defect", "pe")
    exact = defect - bulk
    assert abs(exact.mean - 3) < 4 * exact.sampling_error and exact.unit == "eV"
    assert exact.sampling_error == pytest.approx(
        np.hypot(bulk.sampling_error, defect.sampling_error)
    )
    for name in ("bulk", "defect"):
        quorum(capsys, "reweight", f"log.{name}", "--json", f"{name}.json")
    for words in (
        ("defect - bulk", "log.defect", "log.bulk", "--observable", "pe"),
        ("defect.pe − bulk['PotEng']", "bulk.json", "defect.json"),
        ("-(b.pe - d.pe) × d.n_atoms / 6^3", "d=defect.json", "b=log.bulk"),
    ):
        entry = value(capsys, *words)
        for key in ("mean", "sampling_error", "model_error", "members"):
            assert entry[key] == pytest.approx(getattr(exact, key), rel=1e-7)
        assert (entry["verdict"], entry["unit"]) == (exact.verdict, "eV")
    assert combine("d - b.pe", {"d": defect, "b": "bulk.json"}).mean == pytest.approx(exact.mean)
    text = quorum(capsys, "combine", "E_f = defect.pe - bulk.pe", "defect.json", "bulk.json")
    assert text.startswith(f"E_f = {exact}\n") and "not checked" in text


def test_json_may_be_packed_or_from_powershell(here, capsys):
    quorum(capsys, "reweight", "log.bulk", "--json", "plain.json")
    text = Path("plain.json").read_text("utf-8")
    Path("packed.json.gz").write_bytes(gzip.compress(text.encode()))
    Path("wide.JSON").write_text(text, "utf-16")
    files = "plain.json", "packed.json.gz", "wide.JSON"
    assert len({value(capsys, "a.pe", f"a={file}")["mean"] for file in files}) == 1
    assert value(capsys, "packed.pe", "packed.json.gz") == value(
        capsys, "packed.pe", "packed=plain.json"
    )


@pytest.fixture
def in_units(here, capsys):
    """The energy of one run as e.json in eV, h.json in Ha, k.json in kJ/mol, p.json per atom."""
    report = json.loads(quorum(capsys, "reweight", "log.bulk", "--observable", "pe", "--json"))
    (entry,) = report["observables"]
    for name, (unit, size) in {
        "e": ("electronvolt", 1),
        "h": ("atomic_unit", 27.211386),
        "k": ("kj/mol", 0.01036427),
        "p": ("eV/atom", 1),
    }.items():
        keys = "mean", "members", "sampling_error", "model_error", "model_error_noise"
        own = {key: np.divide(entry[key], size).tolist() for key in keys} | {"unit": unit}
        Path(f"{name}.json").write_text(json.dumps(report | {"observables": [entry | own]}))
    return entry["mean"]


def test_units_are_converted_or_refused(in_units, capsys):
    energy, kT = in_units, 0.025852
    for formula, files, exact, unit in (
        ("h + 1.5 * h.kT_eV", "h", (energy + 1.5 * kT) / 27.211386, "Ha"),
        ("-k.kT_eV + k", "k", (energy - kT) / 0.01036427, "kJ/mol"),
        ("e + h", "eh", 2 * energy, "eV"),
        ("k / k.kT_eV", "k", energy / kT, ""),
        ("log(abs(h) / h.kT_eV)", "h", np.log(abs(energy) / kT), ""),
        ("h^2 / (h.kT_eV * h.temperature_K)", "h", energy**2 / kT / 300 / 27.211386, "Ha/K"),
        ("p + p.kT_eV", "p", energy + kT, "eV/atom"),
        ("e + 8.61733e-5 * e.temperature_K", "e", energy + kT, "eV"),
        ("k + 96.4853 * bare(k.kT_eV)", "k", (energy + kT) / 0.01036427, "kJ/mol"),
        ("k + 1.5 * 96.4853 * k.kT_eV", "k", (energy + 1.5 * kT) / 0.01036427, "kJ/mol"),
        ("h + h.kT_eV / 27.2114", "h", (energy + kT) / 27.211386, "Ha"),
    ):
        entry = value(capsys, f"Young's = {formula}", *(f"{x}.json" for x in files))
        assert (entry["mean"], entry["unit"]) == (pytest.approx(exact, rel=1e-5), unit), formula
        assert entry["name"] == "Young's"
    for formula, said in (
        ("h + 32 * h.kT_eV", "is in Ha, but a term in eV"),
        ("h + h.temperature_K", "but h.temperature_K in K"),
        ("exp(h / h.kT_eV / 1000)", "in Ha/eV is used as a pure number"),
        ("2^(h / h.kT_eV / 1000)", "in Ha/eV is used as a pure number"),
        ("1 + 32 * h / h.kT_eV", "in Ha/eV is used as a pure number"),
    ):
        assert said in quorum(capsys, "combine", formula, "h.json", code=2)
    assert value(capsys, "h", "h.json", "--unit", "meV")["mean"] == pytest.approx(1e3 * energy)
    assert "only renamed" in value(capsys, "e", "e.json", "--unit", "kJ/mole")["notes"][0]
    entry = value(capsys, "e / 32", "e.json", "--unit", "meV")
    assert entry["mean"] == pytest.approx(energy / 32) and "factor 1000" in entry["notes"][0]


def test_a_temperature_as_text_is_refused(in_units, capsys):
    content = json.loads(Path("e.json").read_text())
    content["inputs"]["temperature_K"] = "300"
    Path("e.json").write_text(json.dumps(content))
    said = quorum(capsys, "combine", "e + e.kT_eV", "e.json", code=2)
    assert "\"temperature_K\" is '300', expected a number" in said


@pytest.mark.parametrize(
    ("key", "edited", "said"), [("name", None, 'has no "name"'), ("mean", "1.5", "is the text")]
)
def test_edited_json_is_refused_in_a_sentence(here, capsys, key, edited, said):
    quorum(capsys, "reweight", "log.bulk", "--json", "a.json")
    content = json.loads(Path("a.json").read_text("utf-8"))
    content["observables"][0][key] = edited
    Path("a.json").write_text(json.dumps(content))
    assert main(["combine", "2 * a.pe", "a.json"]) == 2
    assert said in capsys.readouterr().err


def test_the_same_frames_are_known_in_any_file(here, capsys):
    quorum(capsys, "reweight", "log.bulk", "--observable", "vol", "--json", "a.json")
    quorum(
        capsys, "reweight", "log.bulk", "--observable", "vol", "--discard", 99, "--json", "b.json"
    )
    a, b = (value(capsys, name, f"{name}.json")["sampling_error"] for name in "ab")
    entry = value(capsys, "(a + b) / 2", "a.json", "b.json")
    assert entry["sampling_error"] == pytest.approx((a + b) / 2)
    assert "same frames" in entry["notes"][0]


def test_temperatures_go_into_a_figure(here, capsys):
    kelvins = "--at-temperature", 295, 300, 305
    for name in ("bulk", "defect"):
        quorum(
            capsys, "reweight", f"log.{name}", "--observable=pe", *kelvins, f"--json={name}.json"
        )
    words = "E_f = defect - bulk", "defect.json", "bulk.json"
    assert "E_f at 305 K = " in quorum(capsys, "combine", *words, "--json", "f.json")
    (series,) = read_series(["f.json"]).values()
    sections = [averages_of(f"log.{x}", "pe", at_K=[295, 300, 305]) for x in ("defect", "bulk")]
    exact = [d.result("pe") - b.result("pe") for d, b in zip(*sections, strict=True)]
    assert series.x.tolist() == [295, 300, 305]
    np.testing.assert_allclose(series.members, [x.members for x in exact])
    np.testing.assert_allclose(series.model, [x.model_error_or_bound for x in exact])
    quorum(capsys, "plot", "f.json", "-o", "f.png")
    again = json.loads(quorum(capsys, "combine", "1000 * f", "f.json", "--unit", "meV", "--json"))
    (entry,) = again["temperatures"][2]["observables"]
    assert (entry["mean"], entry["unit"]) == (pytest.approx(1e3 * exact[2].mean), "meV")
    quorum(capsys, "reweight", "log.bulk", "--at-temperature", 295, 301, "--json", "bulk.json")
    assert "295 K, 301 K" in quorum(capsys, "combine", *words, "--observable", "pe", code=2)


def test_json_of_a_former_release(here, capsys):
    """It names the committee among its inputs only."""
    for name, digest in (("bulk", "a"), ("defect", "a"), ("other", "b")):
        log = "log.bulk" if name == "bulk" else "log.defect"
        report = json.loads(quorum(capsys, "reweight", log, "--observable", "pe", "--json"))
        report["inputs"]["models"] = [{"file": f"{digest}.pt", "sha256": digest * 64}]
        del report["observables"][0]["origin"]
        Path(f"{name}.json").write_text(json.dumps(report))
    assert not value(capsys, "defect - bulk", "defect.json", "bulk.json")["notes"]
    assert "b.pt" in quorum(capsys, "combine", "other - bulk", "other.json", "bulk.json", code=2)


@pytest.mark.parametrize(
    "words, message",
    [
        (["bulk.pe - small.pe", "log.bulk", "log.small"], "6 members, but small.pe has 4"),
        (["bulk.pe - bulk.vol", "log.bulk"], "eV, but bulk.vol in Å³"),
        (["bluk.pe", "log.bulk"], 'did you mean "bulk"'),
        (["bulk.pe", "log.bulk", "log.small"], "small: is not in the formula"),
        (["bulk", "log.bulk"], "--observable"),
        (["bulk.pe", "log.bulk", "./log.bulk"], "a name of its own"),
        (["0,5 * bulk.pe", "log.bulk"], "decimal point"),
        (["2 bulk.pe", "log.bulk"], "cannot read"),
        (["sqr(bulk.pe)", "log.bulk"], 'did you mean "sqrt"'),
        (["bulk.n_atoms", "log.bulk"], "no result in it"),
        (["bulk.pe[3]", "log.bulk"], "single number"),
        (["9^9^9 * bulk.pe", "log.bulk"], "not finite"),
        (["open('made', 'w').close()", "log.bulk"], "expected numbers"),
        (["bulk.pe", "bulk=log.bulk", "--json", "log.bulk"], "log.bulk"),
    ],
)
def test_refusals(here, capsys, words, message):
    assert message in quorum(capsys, "combine", *words, code=2)
    assert not Path("made").exists() and Path("log.bulk").is_symlink()


@settings(max_examples=300, deadline=None, derandomize=True)
@given(st.lists(st.sampled_from([*"ab12.()[]'+-*/^=, \0", "sqrt", "1e999", "lambda", "_"])))
def test_any_text_is_a_formula_or_a_sentence(words):
    try:
        formula = Formula("".join(words))
    except QuorumError as error:
        assert str(error).startswith("formula: ")
    else:
        assert formula.references


def test_python_refuses_in_sentences(here):
    for call, message in (
        (lambda: average("log.bulk", "pe", at_K=[290, 310]), "2 averages"),
        (lambda: averages_of(["log.bulk", "log.defect"]), "load_runs"),
        (lambda: averages_of("log.bulk", each="member"), "temperature, pressure or potential"),
        (lambda: averages_of("log.bulk", "pe")[0].result("vol"), "was not averaged"),
        (lambda: combine("a", {"a": 3.0}), "expected a result or a file"),
        (load_runs, "no file"),
    ):
        with pytest.raises(QuorumError, match=message):
            call()


def test_the_top_level_is_lazy():
    code = "import sys, quorum_md.cli; sys.exit('numpy' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
    assert set(quorum_md.__all__) == set(quorum_md.MODULES) <= set(dir(quorum_md))
    assert all(callable(getattr(quorum_md, name)) for name in quorum_md.__all__)


TUNGSTEN = """\
log log.${name}
units metal
lattice bcc 3.185
region box block 0 3 0 3 0 3
create_box 1 box
create_atoms 1 box
group gone id 1
if "${name} == vacancy" then "delete_atoms group gone"
mass 1 183.84
pair_style quorum nbmotaw2
pair_coeff * * W
compute members all pair quorum
thermo_style custom step temp pe vol c_members[*]
thermo_modify norm no format float %.15g
minimize 0 1e-6 200 2000
variable relaxed vector c_members
print "${relaxed}" file ${name}.static
velocity all create 100 1 mom yes
fix move all nve
fix bath all langevin 50 50 0.1 1 zero yes
timestep 0.004
thermo 5
run 4000
"""


@pytest.mark.slow
def test_a_cold_vacancy_costs_each_member_its_static_energy(tmp_path, monkeypatch):
    """Real runs. In a harmonic crystal the thermal energies cancel in the formation energy."""
    from lammps_tools import run_lammps

    monkeypatch.chdir(tmp_path)
    static = {}
    for name in ("vacancy", "bulk"):
        run_lammps(TUNGSTEN, tmp_path, 1, "-var", "name", name)
        static[name] = np.array(json.loads(Path(f"{name}.static").read_text()))
    files = {name: f"log.{name}" for name in static}
    result = combine("vacancy - vacancy.n_atoms / bulk.n_atoms * bulk", files, observable="pe")
    exact = static["vacancy"] - 53 / 54 * static["bulk"]
    assert abs(result.mean - exact.mean()) < 4 * result.sampling_error < 0.03
    assert result.model_error == pytest.approx(exact.std(ddof=1), rel=0.1)
    assert np.corrcoef(result.members, exact)[0, 1] > 0.98
    assert result.verdict == "ok" and "nbmotaw2" in str(result.origin.models)
