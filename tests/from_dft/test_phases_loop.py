"""The whole of `quorum phases` with [dft] finds the exact diagram of a made-up DFT."""

import re
from pathlib import Path

import made_up_phases
import numpy as np
import pytest
import test_phases_ordered as ordered
from ase.build import bulk
from ase.io import read
from made_up_dft import MadeUpDft, install, run_phases
from made_up_ordered import B2, use_ordered
from made_up_phases import K, rms
from scipy.optimize import brentq
from test_phases_binary import molten, potentials, regular
from test_phases_dft import FCC, MELT, MODELS, ZEROS_EV, gap
from test_phases_pseudo_binary import MELT as MOLTEN_SALT
from test_phases_pseudo_binary import SALT, make_salts, use_salts

from described_keys import undescribed
from quorum_md.cli import main
from quorum_md.learning.common.short_runs import ShortRuns
from quorum_md.learning.diagrams.free_energies import NoDiagram, check_transitions
from quorum_md.phases import run
from quorum_md.phases.fit.fitted_diagram import read_fitted_diagram

pytestmark = pytest.mark.filterwarnings("default::quorum_md.errors.QuorumWarning")
METAL = {"fcc": 0.3, "melt": 0.8}  # states per eV and atom
QUEUE = "k_length_A = 12\nat_once = 40"


@pytest.fixture
def prepare(tmp_path, monkeypatch):
    """Write phases.toml for a made-up DFT, in a new working folder."""

    def write(dft, keys="", phases=FCC + MELT, models=MODELS, more="[goal]\nerror_K = 20"):
        folder = tmp_path / str(dft.seed)
        folder.mkdir()
        monkeypatch.chdir(folder)
        install(monkeypatch, models, dft)
        Path("phases.toml").write_text(
            f'[dft]\ncalculator = "dft.py:calculator"\n{keys}\n[phases]\n{phases}\n{more}\n'
            f"[run]\natoms = 2000\ntimestep_factor = 0.1\nseed = {1 + dft.seed}\n"
        )

    return write


@pytest.mark.parametrize("finds_range", [False, True])
def test_a_range_without_melting_is_the_fault_of_whoever_chose_it(
    monkeypatch, tmp_path, finds_range
):
    """A hole in the committee's melt can turn a search back from the melting point at 1250 K."""
    made_up_phases.use_in_memory(monkeypatch, MODELS)
    path = made_up_phases.write(tmp_path, FCC + MELT, "temperatures_K = [800, 1000]")
    run(path, made_up_phases.Alone())
    fitted = read_fitted_diagram(path)
    object.__setattr__(fitted.system, "finds_range", finds_range)
    with pytest.raises(NoDiagram, match="would cross near") as caught:
        check_transitions(fitted)
    assert caught.value.needs_data == finds_range
    assert [*caught.value.expected_K] == pytest.approx([1250] * finds_range, abs=50)


def find_melting_point_K(dft):
    return brentq(gap(dft.make_truths(MODELS), "fcc", "melt"), 900, 1600)


def test_the_melting_point_has_the_free_energy_and_the_entropy_of_the_electrons(prepare):
    """They lower it by 81 K. Their free energy at 1250 K alone would give 92 K."""
    dft = MadeUpDft(states_per_eV=METAL)
    prepare(dft, "single_points = 40", more="[goal]\nerror_K = 5")
    code, numbers = run_phases("--plot", "phases.png", "--report", "report.html")
    (transition,) = numbers["transitions"]
    result = transition["dft"]
    assert (code, result["verdict"]) == (0, "ok") and Path("phases.png").exists()
    assert abs(result["mean"] - find_melting_point_K(dft)) < 2 * result["sampling_error"] < 9
    for cell, states_per_eV in zip(numbers["cells"], METAL.values(), strict=True):
        assert cell["smearing_eV"] == pytest.approx(K * transition["mean"], rel=0.02)
        exact_k = np.pi**2 / 3 * states_per_eV * cell["smearing_eV"]
        assert cell["electronic_entropy_k"] == pytest.approx(exact_k, rel=1e-3)
    rows = np.genfromtxt("phases/free_energy.csv", delimiter=",", names=True, dtype=None)
    fcc_eV, melt_eV = (
        np.interp(result["mean"], own["temperature_K"], own["free_energy_eV"])
        for own in (rows[rows["phase"] == name] for name in METAL)
    )
    assert fcc_eV == pytest.approx(melt_eV, abs=1e-4)
    assert "electronic free energy was included" in Path("report.html").read_text()
    assert not undescribed(numbers, "json.md", "quorum-phases-with-dft")


@pytest.mark.parametrize(
    ("guesses_K", "n_rounds"),
    [((1100, 1300, 1100, 1130), 2), ((1200, 1600, 1200, 1230), 3), ((600, 850, 1200, 1230), 4)],
    ids=["noise", "back to earlier data", "drift"],
)
def test_a_new_guess_costs_a_round_only_if_it_has_no_data(
    prepare, monkeypatch, guesses_K, n_rounds
):
    dft = MadeUpDft()
    prepare(dft)
    monkeypatch.setattr(ShortRuns, "melting_guesses_K", lambda *_: [guesses_K[len(dft.fits) - 1]])
    code, numbers = run_phases()
    result = numbers["transitions"][0]["dft"]
    assert (code, numbers["n_rounds"]) == (0, n_rounds)
    assert abs(result["mean"] - find_melting_point_K(dft)) < 3 * result["sampling_error"]


def test_a_crystal_gets_all_its_short_runs_in_a_range_far_above_its_melting(prepare):
    dft = MadeUpDft()
    prepare(dft, "calculations = 60", more="[state]\ntemperatures_K = [1000, 6000]")
    main(["phases", "phases.toml"])
    wanted = read("phases/round-02/wanted.extxyz", ":")
    kelvins = [x.info["temperature_K"] for x in wanted if x.info["config_type"] == "fcc"]
    assert len(kelvins) == 6 and max(kelvins) < 1600


def test_a_tight_goal_is_met_by_steps_that_keep_the_committee(prepare, capsys):
    dft = MadeUpDft()
    prepare(dft, more="[goal]\nerror_K = 2.5")
    code, numbers = run_phases()
    result = numbers["transitions"][0]["dft"]
    assert (code, numbers["n_rounds"]) == (0, 2)
    assert "more single points follow" in capsys.readouterr().out
    assert abs(result["mean"] - find_melting_point_K(dft)) < 3 * result["sampling_error"] <= 7.5
    stored = run_phases("--analyse")[1]["transitions"][0]["dft"]
    assert stored["sampling_error"] == pytest.approx(result["sampling_error"])


def test_a_fit_after_a_verification_has_one_electronic_temperature(prepare):
    dft = MadeUpDft(offsets_eV={"melt": 0.03}, states_per_eV=METAL)  # too far for a correction
    prepare(dft, "k_length_A = 12\ncalculations = 112")
    run_phases()
    assert len(dft.fits) == 3 and len(dft.fits[2]) > len(dft.fits[1])
    for frames in (dft.fits[2], read("phases/training.extxyz", ":")):
        assert len({atoms.info["fermi_dirac_eV"] for atoms in frames}) == 1
    assert len({atoms.info["fermi_dirac_eV"] for atoms in dft.inputs}) > 2


@pytest.mark.parametrize(("of_melt", "kinds"), [(0.8, ["electronic_temperature"]), (0.305, [])])
def test_cold_electrons_are_doubtful_if_they_matter(prepare, capsys, of_melt, kinds):
    dft = MadeUpDft(states_per_eV={"fcc": 0.3, "melt": of_melt}, fixed_kT_eV=0.02)
    prepare(dft)
    code, numbers = run_phases()
    result = numbers["transitions"][0]["dft"]
    assert (code, result["reason_kinds"], numbers["n_rounds"]) == (len(kinds), kinds, 2)
    assert "smearing of 0.02 eV" in capsys.readouterr().out
    for reason in result["reasons"]:
        missing_K = result["mean"] - find_melting_point_K(dft)
        assert float(re.search(r"about (\d+) K", reason)[1]) == pytest.approx(missing_K, rel=0.25)


def test_the_k_points_are_corrected_in_four_waits_for_a_queue(prepare):
    """The coarse mesh would put the melting point 29 K too high."""
    dft = MadeUpDft(mesh_errors_eV={"melt": 0.003})
    prepare(dft, QUEUE)
    code, numbers = run_phases()
    result = numbers["transitions"][0]["dft"]
    melt = numbers["cells"][1]
    assert (code, dft.n_batches, melt["k_points"], melt["finer_k_points"]) == (
        0,
        4,
        "2x2x2",
        "3x3x3",
    )
    assert melt["k_correction_meV"] == pytest.approx(-3 * (1 - (8 / 27) ** 2), abs=0.4)
    left_K = 29 * (8 / 27) ** 2  # on the finer mesh
    assert abs(result["shift"] - left_K) < 3 * result["single_point_error"] < 10
    assert result["k_point_error"] == pytest.approx(0.42 * (29 - left_K), rel=0.15)
    assert result["k_point_error"] < result["run_error"] < 15
    text = Path("phases.toml").read_text()
    Path("phases.toml").write_text(text.replace("error_K = 20", "error_K = 8"))
    code, numbers = run_phases()  # no fit can meet this goal; a start only checks the calculator
    assert (code, dft.n_batches) == (1, 5) and "raise k_length_A" in numbers["shortfalls"][0]


def test_single_points_of_an_earlier_release_have_an_unknown_smearing(prepare):
    prepare(MadeUpDft(mesh_errors_eV={"melt": 0.0003}, fixed_kT_eV=0.02), "k_length_A = 12")
    assert run_phases()[0] == 0  # an insulator
    labels = Path("phases/labels.extxyz")
    labels.write_text(re.sub(r" (electronic_|fermi_|dft_k)\S+", "", labels.read_text()))
    assert run_phases("--analyse")[0] == 0  # the outputs tell it
    for path in Path().glob("phases/dft/*/output.extxyz"):
        path.unlink()
    code, numbers = run_phases("--analyse")
    (reason,) = numbers["transitions"][0]["dft"]["reasons"]
    assert code == 1 and re.search(r"an unknown smearing.* about 7\d K", reason)


def score_with_lost_jobs(prepare, seed):
    """Return the z-score of a run that loses 5 % of its jobs, in a queue if the seed is even."""
    dft = MadeUpDft({"melt": 0.008}, METAL, {"fcc": 0.0002, "melt": -0.0003}, loss=0.05, seed=seed)
    prepare(dft, "k_length_A = 12" if seed % 2 else QUEUE)
    code, numbers = run_phases()
    result = numbers["transitions"][0]["dft"]
    assert (code, result["verdict"]) == (0, "ok") and dft.attempts.total() > len(dft.inputs)
    assert run_phases("--analyse")[1]["transitions"][0]["dft"]["mean"] == pytest.approx(
        result["mean"]
    )
    return (result["mean"] - find_melting_point_K(dft)) / result["sampling_error"]


def test_a_run_that_loses_jobs_ends_by_itself(prepare):
    assert abs(score_with_lost_jobs(prepare, 0)) < 2.5


@pytest.mark.slow
def test_the_errors_of_runs_that_lose_jobs(prepare):
    scores = [score_with_lost_jobs(prepare, seed) for seed in range(12)]
    assert 0.6 < rms(scores) < 1.4 and abs(np.mean(scores)) < 0.7


def test_an_antiferromagnet_keeps_its_order_and_is_not_known_to_melt(prepare):
    dft = MadeUpDft()
    prepare(dft, "magnetic_moments = { Cu = 0.5 }", 'fcc = { file = "cell.extxyz" }\n' + MELT)
    cell = bulk("Cu", cubic=True)
    cell.set_initial_magnetic_moments(np.where(cell.positions[:, 2] > 0, -1.0, 1.0))
    cell.write("cell.extxyz")
    code, numbers = run_phases()
    assert (code, numbers["transitions"][0]["dft"]["reason_kinds"]) == (1, ["magnetic_disorder"])
    for atoms in dft.inputs:
        moments = atoms.get_initial_magnetic_moments()
        if atoms.info["config_type"].startswith("melt"):
            assert {*moments} == {0.5}
        elif atoms.info.get("purpose") == "verification":  # their positions are random
            assert moments.tolist() == cell.get_initial_magnetic_moments().tolist() * 8
        else:
            layers = atoms.get_scaled_positions()[:, 2] * (4 if len(atoms) == 32 else 2)
            assert moments.tolist() == ((-1) ** np.rint(layers)).tolist()
    text = Path("phases.toml").read_text()
    Path("phases.toml").write_text(text.replace("[phases]", "ordered_below_K = 1400\n[phases]"))
    assert run_phases()[0] == 0


def test_a_eutectic_and_its_liquidus(prepare, capsys):
    models = {"Cu": regular(0.0), "Ag": regular(0.0), "melt": molten(0.05, 1350, 1230)}
    dft = MadeUpDft({"Ag": -0.002}, {"Cu": 0.2, "Ag": 0.3, "melt": 0.9})
    phases = "".join(f'{x} = {{ structure = "fcc", formula = "{x}" }}\n' for x in ("Cu", "Ag"))
    phases += 'melt = { melt = "CuAg", fractions = [0, 1] }'
    prepare(dft, "", phases, models, "[state]\ntemperatures_K = [800, 950]")
    truths = dft.make_truths(models)

    def find_liquidus(name, kelvin):
        side = int(name == "Ag")
        crystal_eV = truths[name].excess(kelvin, 0, side)
        return brentq(
            lambda x: potentials(truths["melt"], kelvin, x)[side] - crystal_eV, 0.01, 0.99
        )

    code, numbers = run_phases("--plot", "phases.png", "--report", "report.html")
    assert "mixing of melt at 950 K" in Path("report.html").read_text()
    _, head, row, *_, last = capsys.readouterr().out.partition("Summary of")[2].splitlines()
    assert "± total" in head and row.startswith("eutectic") and last == "figure: phases.png"
    (eutectic,) = (x["dft"] for x in numbers["transitions"])
    exact_K = brentq(lambda T: find_liquidus("Cu", T) - find_liquidus("Ag", T), 750, 950)
    assert code == 0 and Path("phases/free_energy.tdb").exists()
    assert abs(eutectic["mean"] - exact_K) < 2.5 * eutectic["sampling_error"] < -eutectic["shift"]
    scores = []
    for line in (x for x in numbers["tie_lines_of_dft"] if "melt" in x["phases"]):
        side = line["phases"].index("melt")
        exact = find_liquidus(line["phases"][1 - side], line["temperature_K"])
        end = line["fractions"][side]
        scores.append((end["mean"] - exact) / end["sampling_error"])
    assert len(scores) > 5 and rms(scores) < 2


@pytest.mark.slow
def test_the_range_of_an_ordered_phase(prepare, monkeypatch):
    """DFT lowers the compound by 10 meV, which widens its range."""
    models = {"Cu": regular(0.0), "Ag": regular(0.0), "B2": ordered.COMPOUND}
    use_ordered(monkeypatch, models)
    dft = MadeUpDft({"B2": -0.01})
    prepare(dft, "", ordered.PURE + B2, models, f"[state]\n{ordered.RANGE}")
    code, numbers = run_phases()
    monkeypatch.setattr(ordered, "FORMATION_EV", ordered.FORMATION_EV - 0.01)
    scores = []
    for line in numbers["tie_lines_of_dft"]:
        end = line["fractions"][line["phases"].index("B2")]
        exact = ordered.find_end(line["temperature_K"]) - 0.5
        scores.append((abs(end["mean"] - 0.5) - exact) / end["sampling_error"])
    assert code == 0 and len(scores) >= 18 and rms(scores) < 2
    counts = {x.symbols.count("Ag") / len(x) for x in dft.fits[0] if "B2" in x.info["config_type"]}
    assert min(counts) < 0.45 and max(counts) > 0.55


@pytest.mark.slow
def test_the_minimum_of_a_pseudo_binary(prepare, monkeypatch):
    """DFT raises the melt by 4 meV, and so its melting points by 31 K."""
    use_salts(monkeypatch, models := make_salts(), made_up_phases.use)
    monkeypatch.setitem(ZEROS_EV, "Au", -3100.0)
    monkeypatch.setattr(made_up_phases, "MASSES", {"Cu": 63.5, "Ag": 107.9, "Au": 197.0})
    phases = (SALT + MOLTEN_SALT).replace("(NaK)Cl", "(CuAg)Au")
    prepare(
        dft := MadeUpDft({"melt": 0.004}),
        "",
        phases,
        models,
        "[state]\ntemperatures_K = [900, 1150]",
    )
    code, numbers = run_phases()
    found = [x["dft"] for x in numbers["transitions"]]
    exact_K = np.array([961.7, 1044, 1074]) + 0.004 / (1.5 * K)
    assert code == 0
    assert (
        rms([(x["mean"] - y) / x["sampling_error"] for x, y in zip(found, exact_K, strict=True)])
        < 2
    )
    assert {x.symbols.count("Au") / len(x) for x in dft.inputs} == {0.5}
