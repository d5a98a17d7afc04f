"""Folders of the workflows that a release wrote give its results, and resume.

`make_workflows.py` made them, with the numbers that the release found before and after resuming.
"""

import json
import tarfile
from collections import Counter
from dataclasses import replace
from pathlib import Path

import ase.io
import numpy as np
import pytest

from ipi_tools import finish, run, start
from quorum_md import Diagram
from quorum_md.analysis.reports import as_json
from quorum_md.averages import equilibration, melting, reweighting
from quorum_md.base.model_notes import notes_in, targets_in
from quorum_md.cli import main
from quorum_md.diagram.boundaries import compositions
from quorum_md.diagram.output.selection import collect_numbers
from quorum_md.lammps.plugin import build
from quorum_md.learning.diagrams import report
from quorum_md.models import load_potential
from quorum_md.models.load import output_named
from quorum_md.phases import analyse
from quorum_md.phases.blocks import reference
from quorum_md.phases.fit import free_energy, measurements, members, phase_runs, phonons, shells
from quorum_md.phases.fit.link import estimate
from quorum_md.phases.fit.phase_runs import PhaseRuns
from quorum_md.runs import assembly
from quorum_md.units import thermal_energy_eV
from quorum_md.verification import results, shifts
from quorum_md.verification.difference import Difference

ARCHIVES = sorted(Path(__file__).parent.glob("*/workflows/*.tar.xz"))
LEARN = "learn learn.toml --status", "learn learn.toml"
PHASES = "phases phases.toml --analyse", "phases phases.toml"
PIN = "pin analyse pin.toml", "pin run pin.toml"
REMD = "reweight remd/records.h5 --observable potential", "remd run.toml --resume"
DFT = "--dft dft.py:calculator -n 8"
VERIFY_STATE = "verify remd/records.h5 --model model.py --observable potential --at-temperature"
UNFINISHED = [f"phases_dft_{x}" for x in ("search", "searched", "verification", "charges")]
# for each kind, the command that only reads its folder and the one that resumes its work
COMMANDS = {
    **{f"learn_{x}": LEARN for x in ("melting", "pinning", "transition", "alloy")},
    **{f"phases_{x}": PHASES for x in ("committee", "solution", "molecules", "vacancy")},
    **{f"phases_{x}": PHASES for x in ("path_integrals", "killed", "chosen", "alloy", "dft")},
    **{f"phases_{x}": PHASES for x in ("equilibrium", "melting_range", "box", "dft_binary")},
    **{f"phases_{x}": PHASES for x in ("ordered", "dft_start", "search", "binary")},
    **{f"phases_{x}": PHASES for x in ("first_pass", "members", "surrogate", "parent")},
    **{f"phases_{x}": PHASES for x in ("before_links", "driven", "included", "l12")},
    **{f"phases_{x}": PHASES for x in ("search_binary", "search_alloy", "far_members")},
    "phases_search_killed": ("", PHASES[1]),
    **{f"pin_{x}": PIN for x in ("members", "ipi", "driven", "walls")},
    **{f"remd_{x}": REMD for x in ("members", "driven")},
    "remd_windows": (f"{REMD[0]} --bias f_pull", REMD[1]),
    "ipi_clients": ("reweight input.xml --observable potential --each temperature", ""),
    **dict.fromkeys(UNFINISHED, ("", PHASES[1])),
    "verify_phases": (PHASES[0], f"verify phases.toml {DFT}"),
    "verify_pinning": ("pin analyse pin.toml", f"verify pin.toml --atoms 100 {DFT}"),
    "verify_average": (
        "",
        f"verify log.argon --trajectory argon.dump --model model.py --observable vol {DFT}",
    ),
    "verify_states": (f"{VERIFY_STATE} 50 --dft dft.py:calculator", ""),
    "tensors": ("", ""),
    "tuned": ("", ""),
    "tune_killed": (
        PHASES[0],
        "tune model.pt phases.toml --target melting_point=1300 --confirmations 1 -o tuned.pt",
    ),
    "transport_scaled": ("transport log.mean --member log.0 --member log.1 --member log.2", ""),
}
# kinds that take long even to open
LONG = ("phases_dft", "phases_dft_binary", "phases_dft_charges", "phases_dft_start")
FINISHED_WORK = ("output.extxyz", "[0-9]*.npz", "model.pt", "part-*.json", "series.dat")
# a new folder of these means that stored work was not recognised
FRESH_STARTS = ("phases/former-*", "phases/search/dft-*")
BEFORE_CORRECTIONS = "0.2.0", "0.3.0"
MOVED_PART = 0.3  # of its error: 0.3.0 corrected tie lines to DFT with other priors
MOST_CHECKS = 8  # stored structures that a later release may compute again, to check its DFT


def unpacked(archive, parent):
    with tarfile.open(archive) as content:
        content.extractall(parent, filter="data")
    return parent / kind_of(archive)


def kind_of(archive):
    return archive.name.partition(".")[0]


def results_in(content, place=""):
    """The values, errors and verdict of every result in a report, by its place there."""
    if isinstance(content, dict) and "included_in" in content:  # it repeats another phase
        return
    if isinstance(content, dict) and {"mean", "verdict"} <= content.keys():
        yield place, {x: content[x] for x in ("mean", "sampling_error", "model_error", "verdict")}
    if isinstance(content, dict | list):
        for key, part in content.items() if isinstance(content, dict) else enumerate(content):
            if key not in ("compositions", "comparisons"):  # releases up to 0.3.0 lack them
                yield from results_in(part, f"{place}/{key}")


def results_of(command):
    """The results of a command. Its exit code is in their names."""
    if not command:
        return {}
    (report := Path("out.json")).unlink(missing_ok=True)
    code = main([*command.split(), "--json", report.name])
    assert code in (0, 1, 3)
    if code == 3 and not report.exists():
        return {f"{command}: stopped": {"mean": code, "sampling_error": 0}}
    return dict(results_in(json.loads(report.read_text()), f"{command}: {code}: "))


def read_progress():
    """The search and the rounds of a phases.toml with [dft], as the loop reads them."""
    if not Path("phases/diagram.json").exists():
        return {}
    loop = report.opened("phases.toml")
    found = {f"crystal {x.name}": x.enthalpy_eV for x in loop.search.chosen}
    for number, entry in enumerate(loop.state.rounds, 1):
        found[f"round {number}"] = [x.force_part for x in entry.fits.values()]
    return {name: {"mean": x, "sampling_error": 1e-4} for name, x in found.items()}


def open_unfinished():
    """The progress of an unfinished phases.toml with [dft], and the results of its committees."""
    assert main(["phases", "phases.toml", "--status"]) == 3
    found = {name: {"mean": x["mean"]} for name, x in read_progress().items()}
    for path in sorted(Path().glob("phases/round-*/model.pt")):
        (result,) = load_potential(path).evaluate([ase.io.read("phases/labels.extxyz")])
        found[str(path)] = {"mean": np.linalg.norm(result.forces_eV_A).item()}
    for path in sorted(Path().glob("phases/round-*/phases.toml")):
        found |= results_of(f"phases {path} --analyse")
    return found


def count_calculations():
    """How often DFT has computed each structure of a phases.toml."""
    frames = map(ase.io.read, Path().glob("phases/**/output.extxyz"))
    return Counter((*x.numbers, *np.vstack([x.cell, x.positions]).round(5).flat) for x in frames)


def list_starts():
    return {path for pattern in FRESH_STARTS for path in Path().glob(pattern)}


def opened(kind):
    """The results in the working folder, with those of the workflows that `learn` has run."""
    if kind in UNFINISHED:
        return open_unfinished()
    found = results_of(COMMANDS[kind][0])
    if Path("diagram.json").exists():
        numbers = collect_numbers(Diagram.load("diagram.json").equilibria)
        found |= dict(results_in(as_json(numbers), "diagram.json: "))
    if kind == "transport_scaled":  # noise hides the model error, but the members show the scales
        report = json.loads(Path("out.json").read_text())
        found["members"] = {"mean": report["thermal conductivity"]["members"]}
    for path in sorted(Path().glob("learn/**/phases.toml")):
        found |= results_of(f"phases {path} --analyse")
    for path in sorted(Path().glob("learn/**/pin.toml")):
        if any(path.parent.glob("pin/pinned*/series.dat")):
            found |= results_of(f"pin analyse {path}")
    for path in sorted(Path().glob("*.pt")) if Path("frames.extxyz").exists() else ():
        atoms = ase.io.read("frames.extxyz")
        if targets := targets_in(notes_in(path)):
            (result,) = load_potential(path).evaluate([atoms])
            values = [*result.member_energies_eV, *(x["value"] for x in targets)]
        else:
            values = output_named(path.name)(atoms)
        found[path.stem] = {"mean": np.ravel(values).tolist()}
    return found


def check_growth(tables):
    """Check that each file begins with its former rows, and has further ones."""
    assert tables
    for path, before in tables.items():
        now = np.loadtxt(path)
        assert len(now) > len(before)
        np.testing.assert_array_equal(now[: len(before)], before)


def extend_tables(kind):
    """Resume a pinning or a replica exchange, whose tables must keep their rows and grow."""
    paths = [*Path().glob("pin/pinned*/series.dat"), *Path().glob("remd/tables/state-*.dat")]
    tables = {path: np.loadtxt(path) for path in paths}
    assert main(COMMANDS[kind][1].split()) == 0
    check_growth(tables)
    return opened(kind)


def serve_ipi(path):
    """Run i-PI to its end, with one client of members.py."""
    words = "--unix", "argon", "--prefix", "./", "--model", "members.py", "--template", "start.xyz"
    client = start(Path.cwd(), "quorum", "client", *words)
    for code, out, err in run(Path.cwd(), "quorum", "i-pi", path), finish(client):
        assert code == 0, out + err


def extend_ipi(kind):
    """Resume i-PI, whose properties must keep their rows and grow."""
    tables = {path: np.loadtxt(path) for path in Path().glob("*simulation.out")}
    serve_ipi("RESTART")
    check_growth(tables)
    return opened(kind)


def continued(kind):
    """The results after resuming, which must repeat no finished work."""
    if kind == "ipi_clients":
        return extend_ipi(kind)
    if kind.startswith(("pin_", "remd_")):
        return extend_tables(kind)
    times = {x: x.stat().st_mtime_ns for name in FINISHED_WORK for x in Path().rglob(name)}
    starts = list_starts()
    counts = count_calculations()
    # The name of a trial depends on rounding, so `tune` may begin a new one on another processor.
    for path in Path().glob("tune/trial-*/*/phases.toml"):
        build()
        assert main(["phases", str(path)]) == 0
    found = results_of(COMMANDS[kind][1])
    if kind in UNFINISHED:
        found |= read_progress()
    assert list_starts() == starts
    assert len((count_calculations() - counts).keys() & counts.keys()) <= MOST_CHECKS
    for path in Path().glob("**/pin.toml"):
        assert main(["pin", "run", str(path), "--only", "0"]) == 0
    assert [path for path, time in times.items() if path.stat().st_mtime_ns != time] == []
    return found


def analyse_as_0_6_0(monkeypatch):
    """Analyse as releases up to 0.6.0 did.

    The first two cumulants of the members were fitted together, and the third decided the verdict
    in place of their distance. In a pinning, their slopes did not follow from their enthalpies.
    A drift never widened an error, and the noise of a model error had no lower limit. Single
    outlying frames near the start were kept.
    """

    def measure_members(gaps_eV, first_eV, shifts_eV, kT_eV, n_atoms):
        third_eV = measurements.cumulant_rows(first_eV, kT_eV)[1]
        return [measurements.cumulant_of(x / n_atoms) for x in (shifts_eV, third_eV)]

    def add_members(phase, _, states, means, orders):
        if not (known := [*filter(None, means)]):
            return replace(phase, shifts=None)
        shifts, third = (
            members.fit_cumulant(states, terms, phase.analytic.antisites, orders)
            for terms in zip(*known, strict=True)
        )
        return replace(phase, shifts=shifts, third=third)

    monkeypatch.setattr(measurements, "measure_members", measure_members)
    monkeypatch.setattr(estimate, "measure_members", measure_members)
    monkeypatch.setattr(free_energy, "add_members", add_members)
    monkeypatch.setattr(melting, "_fit_lines", lambda *_: None)
    monkeypatch.setattr(assembly, "count_outlying_start", lambda _: 0)
    monkeypatch.setattr(equilibration, "_measure_early_scatter", lambda *_: 1.0)
    monkeypatch.setattr(reweighting, "allow_for_drift", lambda _, drift: (0.0, drift))
    monkeypatch.setattr(reweighting, "widen_skewed_noise", lambda _, noise, __: noise)


def analyse_as_0_5_0(monkeypatch):
    """Analyse as releases up to 0.5.0 did.

    The reference fluid had its published free energy, and its shells were also removed from a melt
    that was switched to the gas. Crystals lacked the term of their phonons, and melts an error.
    The fits of a T–x diagram had other priors along x, and no dip in a melt. A vague solubility was
    doubted, however small.
    """
    monkeypatch.setattr(compositions, "_widen_relative_error", lambda _: np.inf)
    monkeypatch.setattr(free_energy, "_count_rates_along_x", lambda _: None)
    monkeypatch.setattr(free_energy, "_level_curvature", lambda *_: 1.0)
    monkeypatch.setattr(free_energy, "_DIP_KT", (0.0,))
    monkeypatch.setattr(reference, "_FLUID_EXCESS_KT", reference.PUBLISHED_EXCESS_KT)
    monkeypatch.setattr(
        phase_runs, "compute_shell_term_kT", lambda x, _: shells.compute_shell_term_kT(x)
    )
    monkeypatch.setattr(phase_runs, "measure_phonon_term", lambda *_: phonons.PhononTerm(0.0, 0.5))
    monkeypatch.setattr(phase_runs, "MELT_SIZE_ERROR_KT", 0.0)


def analyse_as_0_4_0(monkeypatch):
    """Analyse as releases up to 0.4.0 did.

    The errors and limits of a verification followed the forces alone, and a melt lacked the
    finite-size term of its shells of neighbours. Only very fast switches had a bias in their error.
    Short states of a melt had smaller errors.
    """
    analyse_as_0_5_0(monkeypatch)
    monkeypatch.setattr(measurements, "_mean_of_melt", measurements.mean_of)
    monkeypatch.setattr(free_energy, "find_widenings", lambda *_: {})
    monkeypatch.setattr(measurements, "_estimate_biases_kT", lambda x: (x**2 - 0.04).clip(0) / 10)
    monkeypatch.setattr(PhaseRuns, "measure_shell_term_kT", lambda *_: 0.0)
    monkeypatch.setattr(Difference, "distance", property(lambda self: self.force_error))
    monkeypatch.setattr(shifts, "_ORDER_AFTER", 0.0)
    monkeypatch.setattr(results, "MOST_DISTANCE", 0.2)
    monkeypatch.setattr(results, "_DISTANCE_INVALID", 0.35)


def undo_corrections(monkeypatch):
    """Analyse as releases up to 0.3.0 did.

    They fitted narrow fractions with the prior of the whole axis. They lacked the finite-size term
    of a mixed melt, the bias of a molecular one, and the error of small cells.
    """
    monkeypatch.setattr(free_energy, "_shrink_with_fractions", lambda _: 1.0)
    monkeypatch.setattr(measurements, "_GAS_BIAS", 0.0)
    monkeypatch.setattr(shifts, "_RESIDUAL_PART", 0.0)
    monkeypatch.setattr(shifts, "_SECOND_ORDER_PART", 0.0)
    monkeypatch.setattr(PhaseRuns, "_compute_composition_term_eV", lambda *_: 0.0)


def analyse_as_released(archive, monkeypatch):
    """Undo the corrections that came after the release of an archive."""
    release = archive.parents[1].name
    for constant in ("_IMAGES_KT", "_IMAGES_PART"):  # the error of a vacancy lacked its images
        monkeypatch.setattr(f"quorum_md.diagram.vacancy.{constant}", 0.0)
    # so did those of a miscibility gap and of pinning lack their box, and nothing judged the
    # motion of interfaces or the shear of a crystal
    monkeypatch.setattr("quorum_md.diagram.boundaries.gap_size._SHIFT", 1e-12)
    monkeypatch.setattr("quorum_md.pinning.melting.SIZE_ERROR_KT", 0.0)
    monkeypatch.setattr("quorum_md.pinning.checks.check_shear", lambda _: None)
    monkeypatch.setattr("quorum_md.pinning.mobility._INDEPENDENT_FROM_ONE_SIDE", 20.0)
    for name in ("_describe_energy", "_describe_variance"):
        monkeypatch.setattr(f"quorum_md.pinning.mobility.{name}", lambda _: "")
    if release not in ("0.7.0", "3fce7431"):
        analyse_as_0_6_0(monkeypatch)
    if release == "0.5.0":
        analyse_as_0_5_0(monkeypatch)
    if release in (*BEFORE_CORRECTIONS, "0.4.0"):
        analyse_as_0_4_0(monkeypatch)
    if release in BEFORE_CORRECTIONS:
        undo_corrections(monkeypatch)


@pytest.fixture(
    params=[pytest.param(x, marks=[pytest.mark.slow] * (kind_of(x) in LONG)) for x in ARCHIVES],
    ids=lambda path: f"{path.parents[1].name}-{kind_of(path)}",
)
def stored(request, tmp_path, monkeypatch):
    """The kind of a folder, which becomes the working one, and its expected results."""
    analyse_as_released(request.param, monkeypatch)
    monkeypatch.chdir(unpacked(request.param, tmp_path))
    kind = kind_of(request.param)
    return kind, json.loads(request.param.with_name(f"{kind}.json").read_text())


def test_a_mixed_melt_gets_the_term_of_its_composition(tmp_path, monkeypatch):
    """The last frames of its states are enough. That of Co-Ni is nearly ideal, with 64 atoms."""
    archive = Path(__file__).parent / "0.3.0/workflows/phases_melting_range.tar.xz"
    monkeypatch.chdir(unpacked(archive, tmp_path))
    analyse_as_0_5_0(monkeypatch)
    stored = json.loads(archive.with_name("phases_melting_range.json").read_text())["opened"]
    name = f"{PHASES[0]}: 0: /phases/melt/free_energy"
    shift_eV = results_of(PHASES[0])[name]["mean"][0] - stored[name]["mean"][0]
    assert 0.01 < abs(64 * shift_eV / thermal_energy_eV(1390)) < 0.5


@pytest.mark.parametrize("name", ["0.3.0/phases_melting_range", "0.5.0/phases_binary"])
def test_stored_runs_get_the_constant_of_the_fluid_and_the_phonons(name, tmp_path, monkeypatch):
    release, kind = name.split("/")
    monkeypatch.chdir(
        unpacked(Path(__file__).parent / release / f"workflows/{kind}.tar.xz", tmp_path)
    )
    all_runs = analyse("phases.toml").fitted.all_runs
    errors_kT = [x.estimate_size_error_kT() for x in all_runs]
    analyse_as_0_5_0(monkeypatch)
    former = analyse("phases.toml").fitted.all_runs
    assert {x.phase.is_melt for x in all_runs} == {False, True}
    for now, before, error_kT in zip(all_runs, former, errors_kT, strict=True):
        shifts_kT = np.array([
            (now.anchors[state].value_eV - anchor.value_eV) / thermal_energy_eV(state[0])
            for state, anchor in before.anchors.items()
        ])  # fmt: skip
        if now.phase.is_melt:
            assert shifts_kT == pytest.approx(0.0019)
        else:
            assert before.estimate_size_error_kT() < error_kT
            assert shifts_kT.all() and np.abs(shifts_kT).max() < 2 * error_kT


def test_a_stored_vacancy_gets_its_images_in_its_error(tmp_path, monkeypatch):
    archive = Path(__file__).parent / "0.3.0/workflows/phases_vacancy.tar.xz"
    monkeypatch.chdir(unpacked(archive, tmp_path))
    name = f"{PHASES[0]}: 0: /vacancies/fcc/free_energy"
    before = json.loads(archive.with_name("phases_vacancy.json").read_text())["opened"][name]
    now = results_of(PHASES[0])[name]
    assert now["mean"] == pytest.approx(before["mean"], abs=before["sampling_error"][0])
    assert 2 < np.divide(now["sampling_error"], before["sampling_error"]) < 4


def test_a_molecular_melt_has_the_bias_of_its_switches_in_its_error(tmp_path, monkeypatch):
    archive = Path(__file__).parent / "0.3.0/workflows/phases_molecules.tar.xz"
    monkeypatch.chdir(unpacked(archive, tmp_path))
    (before,) = json.loads(archive.with_name("phases_molecules.json").read_text())[
        "opened"
    ].values()
    (now,) = results_of(PHASES[0]).values()
    assert now["mean"] == pytest.approx(before["mean"])
    assert 1.2 < np.divide(now["sampling_error"], before["sampling_error"]) < 2


@pytest.mark.slow
def test_cells_without_a_supercell_get_a_wider_error_and_no_run(tmp_path, monkeypatch, capsys):
    archive = Path(__file__).parent / "0.3.0/workflows/phases_dft.tar.xz"
    monkeypatch.chdir(unpacked(archive, tmp_path))
    analyse_as_0_4_0(monkeypatch)
    name = f"{PHASES[0]}: 0: /transitions/0/dft"
    before = json.loads(archive.with_name("phases_dft.json").read_text())["opened"][name]
    now = results_of(PHASES[0])[name]
    assert now["mean"] == pytest.approx(before["mean"], rel=1e-5)
    assert now["sampling_error"] > 1.001 * before["sampling_error"]
    assert "supercell" in capsys.readouterr().out and not [*Path().rglob("supercell*")]


def test_narrow_fractions_get_no_false_miscibility_gap(tmp_path, monkeypatch):
    """Nb-Mo mixes with a gain of 0.1 eV, but 0.3.0 had tie lines from 0.04 to 0.16."""
    archive = Path(__file__).parent / "0.3.0/workflows/phases_solution.tar.xz"
    monkeypatch.chdir(unpacked(archive, tmp_path))
    assert [*results_of(PHASES[0])] == [f"{PHASES[0]}: 0: /phases/bcc/free_energy"]


def test_a_folder_gives_the_results_of_its_release(stored):
    kind, expected = stored
    found = opened(kind)
    assert found.keys() == expected["opened"].keys()
    for name, result in expected["opened"].items():
        assert found[name].get("verdict") == result.get("verdict"), name
        for key in result.keys() - {"verdict"}:
            now, before = (np.array(x[key], float) for x in (found[name], result))
            margin = 1e-9 if COMMANDS[kind][1] else 1e-5
            if "/tie_lines" in name and "dft/" in name and not name.endswith("/of_model"):
                margin = MOVED_PART * result["sampling_error"]
            np.testing.assert_allclose(now, before, 1e-5, margin, err_msg=name)
    if COMMANDS[kind][0] == PHASES[0]:
        check_saved_diagram()


@pytest.mark.parametrize(
    "name",
    ["0.2.0/verify_phases", "0.3.0/phases_chosen", "0.4.0/phases_chosen", "0.5.0/phases_members"],
)
def test_a_folder_resumes_with_all_corrections(name, tmp_path, monkeypatch):
    """This is what users get. test_stored.py does the same for the earlier releases."""
    release, kind = name.split("/")
    archive = Path(__file__).parent / release / "workflows" / f"{kind}.tar.xz"
    monkeypatch.chdir(unpacked(archive, tmp_path))
    stored = json.loads(archive.with_name(f"{kind}.json").read_text())
    results = stored["opened"] | stored["continued"]
    before = [x for key, x in results.items() if key.endswith("/transitions/0")][-1]
    now = continued("phases_chosen")[f"{PHASES[1]}: 0: /transitions/0"]
    assert now["verdict"] == before["verdict"]
    assert 0 < abs(now["mean"] - before["mean"]) < 3 * now["sampling_error"]
    assert 0.5 < now["sampling_error"] / before["sampling_error"] < 2
    assert (now["model_error"] or 0) == pytest.approx(before["model_error"] or 0, rel=0.1)


def test_an_included_phase_keeps_its_name(tmp_path, monkeypatch, capsys):
    archive = Path(__file__).parent / "0.6.0/workflows/phases_included.tar.xz"
    monkeypatch.chdir(unpacked(archive, tmp_path))
    results_of(PHASES[0])
    diagram = Diagram.load("diagram.json")
    diagram.save("saved.json")
    assert diagram.phases == ("B2", "bcc")
    for name in ("out.json", "saved.json"):
        phases = json.loads(Path(name).read_text())["phases"]
        assert phases["bcc"] == phases["B2"] | {"included_in": "B2"}
        assert phases["bcc"]["free_energy"]["mean"]
    capsys.readouterr()
    for only in ("bcc", "1"):
        assert main(["phases", "phases.toml", "--only", only]) == 0
        assert "B2 includes bcc" in capsys.readouterr().out
    assert not Path("phases/bcc").exists()


def check_saved_diagram():
    """The diagram in out.json has the results beside it, by itself."""
    diagram = Diagram.load("out.json")
    of_model = diagram.without("dft") if "dft" in diagram.corrections else diagram
    written = dict(results_in(json.loads(Path("out.json").read_text())))
    loaded = dict(results_in(as_json(collect_numbers(of_model.equilibria))))
    assert loaded.keys() == {name for name in written if "dft" not in name}
    for name, result in loaded.items():
        assert result.pop("verdict") == written[name]["verdict"], name
        for key, value in result.items():
            now, before = np.array([value, written[name][key]], float)
            np.testing.assert_allclose(now, before, 1e-5, 1e-9, err_msg=name)


@pytest.mark.slow
def test_a_folder_resumes(stored):
    """New dynamics differ from machine to machine, so results agree within their errors."""
    kind, expected = stored
    found = continued(kind)
    if kind == "phases_dft_search":  # an unfinished search ends by today's rules, with candidates
        del found["crystal bcc"], found["crystal omega"]
    if kind == "phases_first_pass":  # its range, and so its table of tie lines, is still open
        name = f"{PHASES[1]}: 0: /transitions/0"
        found = {name: found[name]}
        expected["continued"] = {name: expected["continued"][name]}
    assert found.keys() == expected["continued"].keys()
    for name, result in expected["continued"].items():
        means, errors = (
            np.array([x[key] for x in (found[name], result)], float)
            for key in ("mean", "sampling_error")
        )
        assert np.array_equal(*np.isnan(means)), name
        assert not np.any(np.ptp(means, axis=0) > 3 * np.hypot(*errors) + 1e-9), name
