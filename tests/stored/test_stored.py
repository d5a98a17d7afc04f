"""What released versions stored opens whole with the code of today, and runs go on.

A folder has small data of every kind, made by the version that names it, and the numbers that this
version found in them; since 4b1093a the data are packed in data.tar.xz.
`make.py` adds a folder for a later format; none is ever changed.
"""

import contextlib
import functools
import io
import json
import re
import shutil
import tarfile
from pathlib import Path

import ase.io
import h5py
import numpy as np
import pytest

from ipi_tools import run
from quorum_md.cli import main
from quorum_md.lammps.plugin import build
from quorum_md.models import load_potential
from quorum_md.structures.read import read_frames
from quorum_md.swaps.chain import SwapMonteCarlo

HERE = Path(__file__).parent
EXPECTED = {
    path.parent.name: json.loads(path.read_text()) for path in sorted(HERE.glob("*/expected.json"))
}
# 0.4.0 has corrected the verification for the size of its cells, so these 92.73 K no longer hold.
# The reference is the model times 1.0268. Corresponding states then give the exact value from the
# stored 91.35 K at 0.0915 GPa, and the slope of the melting line, 227 K/GPa.
for _version in ("0.2.0", "0.3.0"):
    _exact_K = 1.0268 * (91.35 - 227 * 0.0915 * (1 - 1 / 1.0268))
    EXPECTED[_version]["phases"]["verified"]["values"] = [_exact_K]
EARLY = ("c219a29", "ba2aae3")
SMALL = "--members 4 --radial 4 --alchemical 2 --channels 6 --partners 2 --hidden 8"
FIT = f"fit data.extxyz -o mine.pt --cutoff 4.0 --epochs 12 --threads 1 {SMALL}"
LEARNING_TRIALS = 1000
N_SINGLE_POINTS, N_CHECKED = 20, 3  # the verification of `quorum learn`, and its last check
VERIFY = "verify phases.toml --dft dft.py:calculator -n 8"


def near(values, atol):
    """Numbers, and how near later versions come to them: a run that goes on may differ a little
    where something was corrected."""
    return {"values": np.round(np.ravel(values).astype(float), 10).tolist(), "atol": atol}


def change(path, old, new):
    text = path.read_text()
    assert old in text
    path.write_text(text.replace(old, new))


def quorum(*words):
    assert main([*words]) == 0


def mean_of(path):
    quorum("reweight", path, "--observable", "potential", "--discard", "0", "--json", "out.json")
    return json.loads(Path("out.json").read_text())["observables"][0]


def models():
    """Energies, forces and virial of each file."""
    start, found = ase.io.read("start.extxyz"), {}
    for path in sorted(Path().glob("*.pt")):
        one = load_potential(path).evaluate([start], virial=True)[0]
        numbers = [one.energy_eV, *one.member_energies_eV, *one.forces_eV_A[0], *one.virial_eV[0]]
        found[path.stem] = near(numbers, 1e-4)
    return found


def remd():
    """Replica exchange of a committee with a spring goes on from its checkpoint."""
    found = {"average": near(mean_of("remd/records.h5")["mean"], 0.02)}
    change(Path("run.toml"), "attempts = 4", "attempts = 6")
    quorum("remd", "run.toml", "--resume")
    with h5py.File("remd/records.h5") as file:
        energies = file["runs/0/driving_energy"][()]
        members = file["runs/0/member_energies"][()]
    # the spring is in the members too: c219a29 left it out, and a migration adds it
    np.testing.assert_allclose(members.mean(axis=1), energies, rtol=1e-10)
    found["energies"] = near(energies[:4], 1e-6)
    found["members"] = near(members[:4].mean(axis=1), 1e-6)
    return found | {"after": near([len(energies), *energies[4:]], 0.5)}


def pin():
    """Interface pinning: the difference of chemical potential, and again after more steps."""

    def delta_mu_meV():
        quorum("pin", "analyse", "pin.toml", "--json", "out.json")
        point = json.loads(Path("out.json").read_text())["branches"][0]["points"][0]
        return point["delta_mu_eV"] * 1000, point["error_eV"] * 1000

    value, error = delta_mu_meV()
    change(Path("pin.toml"), "production_steps = 2000", "production_steps = 2500")
    quorum("pin", "run", "pin.toml")
    return {
        "delta_mu": near(value, 0.5 * error),
        "delta_mu_after": near(delta_mu_meV()[0], 3 * error),
    }


def swaps():
    """A chain of swaps goes on."""
    start = ase.io.read("../models/start.extxyz")
    learn = LEARNING_TRIALS if "learned" in json.loads(Path("chain.json").read_text()) else 0
    chain = SwapMonteCarlo(start, "../models/fitted.pt", temperature_K=2000, seed=7, learn=learn)
    chain.restore("chain.json")
    found = {"before": near([chain.attempts, chain.accepted, chain.energy_eV], 1e-4)}
    chain.run(100)
    return found | {"after": near([chain.attempts, chain.accepted], 0)}


def score():
    """Scored frames, their HDF5 record, and averages in JSON."""
    # early versions always expanded to first order
    found, method = {}, ["--order", "1"] if Path.cwd().parent.name in EARLY else []
    for name, how in (("scored.extxyz", ["--temperature", "3000"]), ("record.h5", [])):
        quorum(
            "reweight",
            name,
            *how,
            "--observable",
            "energy",
            *method,
            "--discard",
            "0",
            "--json",
            "out.json",
        )
        one = json.loads(Path("out.json").read_text())["observables"][0]
        found[name] = near([one["mean"], *one["members"]], 0.01)
    quorum("plot", "results.json", "--observable", "energy", "-o", "out.png")
    results = json.loads(Path("results.json").read_text())["observables"]
    return found | {"results": near(results[0]["mean"], 0)}


def restart():
    """LAMMPS goes on from a restart file, with the counts of fix quorum/swap."""
    from mpi4py import MPI  # noqa: F401 - before LAMMPS

    import lammps

    lines = Path("in.first").read_text().splitlines()
    lmp = lammps.lammps(cmdargs=["-screen", "none", "-log", "log.lammps"])
    own = [
        one for one in lines if one.startswith(("pair", "neighbor", "timestep", "fix", "thermo"))
    ]
    lmp.commands_list(["read_restart first.restart", *own, "run 20"])
    lmp.close()
    rows = [x.split() for x in Path("log.lammps").read_text().splitlines()]
    first, last = ([float(y) for y in x] for x in rows if x[:1] in (["20"], ["40"]) and len(x) == 4)
    return {"before": near(first, 1e-4), "after": near(last[2:], 0), "energy": near(last[1], 0.05)}


def ipi():
    """i-PI goes on from RESTART, with its chain of swaps."""
    change(Path("RESTART"), "<total_steps>10<", "<total_steps>20<")
    code, out, err = run(Path(), "quorum", "i-pi", "RESTART")
    assert code == 0, out + err
    rows = np.loadtxt("simulation.out", ndmin=2)
    chain = np.loadtxt("simulation.swaps", ndmin=2)
    found = {"before": near(rows[rows[:, 0] <= 10], 1e-6), "after": near(rows[-1], 0.05)}
    return found | {"swaps": near(chain[-1, :3], 0)}


def fit():
    """A fit that was killed resumes after the epochs that it had done."""
    with contextlib.redirect_stderr(io.StringIO()) as said:
        quorum(*FIT.split())
    done = re.search(r"after (\d+) epochs", said.getvalue())
    (first,) = load_potential("mine.pt").evaluate([ase.io.read("data.extxyz", 0)])
    return {"epochs": near(int(done[1]) if done else 0, 0), "energy": near(first.energy_eV, 0.05)}


def learn_on():
    """Let `quorum learn` go on. Returns its rounds before and after, and the numbers of results of
    DFT: before, after, and among the first those that were written again."""

    def rounds():
        return json.loads(Path("learn/rounds.json").read_text())["rounds"]

    def results():
        return {path: path.stat().st_mtime_ns for path in Path().glob("learn/dft/c*/output.extxyz")}

    before, known = rounds(), results()
    quorum("learn", "learn.toml")
    quorum("learn", "learn.toml", "--status")
    now = results()
    return before, rounds(), (len(known), len(now), sum(now.get(x) != known[x] for x in known))


def average_of(entry):
    return [entry["values"][0][key] for key in ("mean", "sampling_error", "model_error")]


def count_saved_single_points(entry):
    """Return the calculations that a last round has saved, if it could not be verified.

    The run of four atoms comes close to the limit of its data, and the processor's rounding in the
    fit decides whether it is halted. The last check must then take the place of the single points.
    """
    record = entry.get("verification")
    if not record or not record["uncovered"]:
        return 0
    (mark,) = Path().glob("learn/round-*/verify-4-300K/left.txt")
    assert mark.read_text().split()[-1] == "outside_data"
    assert entry["n_calculations"] == record["n_before"] + N_CHECKED and entry["check"] > 0
    return N_SINGLE_POINTS - N_CHECKED


def half():
    """A loop that was killed in the DFT of its second round ends, and computes nothing twice."""
    before, after, (n_known, n_now, n_again) = learn_on()
    return {
        "first_round": near(average_of(after[0]), 1e-9),
        "kept": near([len(before), n_known, n_again], 0),
        "calculations": near(n_now + count_saved_single_points(after[-1]), 12),
        "result": near(average_of(after[-1])[0], 0.02),
    }


def finished():
    """A finished loop says so without new work; its committee, labels and run can be used."""
    before, after, (n_known, n_now, n_again) = learn_on()
    last, frames = Path(f"learn/round-{len(after):02d}"), read_frames("learn/labels.extxyz")
    (result,) = load_potential(last / "model.pt").evaluate(frames[-1:])
    words = ["--observable", "Volume", "--discard", "20", "--json", "out.json"]
    quorum("reweight", str(last / "300K" / "part-01.log"), *words)
    return {
        "result": near([*average_of(after[-1]), after[-1]["check"]], 1e-9),
        "new_work": near([len(after) - len(before), n_now - n_known, n_again], 0),
        "labels": near([len(frames), frames[-1].get_potential_energy()], 1e-9),
        "members": near(result.member_energies_eV, 1e-4),
        "volume": near(json.loads(Path("out.json").read_text())["observables"][0]["mean"], 0.05),
    }


def phases():
    """Free energies give their melting point, its verification needs no new DFT, and they go on."""

    def melting_K(*options):
        quorum("phases", "phases.toml", *options, "--json", "out.json")
        (found,) = json.loads(Path("out.json").read_text())["transitions"]
        return found["mean"], found["sampling_error"]

    def results():
        return {path: path.stat().st_mtime_ns for path in Path().glob("verify/**/c*/output.extxyz")}

    (value, error), known = melting_K("--analyse"), results()
    quorum(*VERIFY.split(), "--json", "dft.json")
    (verified,) = json.loads(Path("dft.json").read_text())["observables"]
    assert len([*Path().glob("verify/**/again-*/output.extxyz")]) == 1  # the test of the calculator
    n_again = sum(known.get(path) != time for path, time in results().items())
    change(Path("phases.toml"), "error_K = 5", f"error_K = {0.9 * error}")
    after, error_after = melting_K()
    return {
        "melting_point": near(value, 0.5 * error),
        "verified": near(verified["mean"], 0.5 * verified["sampling_error"]),
        "single_points": near([len(known), n_again], 0),
        "after": near(after, 3 * error),
        "goal_is_met": near(error_after <= 0.9 * error, 0),
    }


KINDS = {
    kind.__name__: kind
    for kind in (models, remd, pin, swaps, score, restart, ipi, fit, half, finished, phases)
}
# Kinds whose runs take long, with a command that only opens them, and words that it must print.
# The data of the early versions are continued in every test run.
LONG = {
    "remd": ("remd run.toml --status", "4 attempts"),
    "pin": ("pin analyse pin.toml", "97.0"),
    "ipi": ("i-pi RESTART --check", "16 atoms"),
    "half": ("learn learn.toml --status", "round 1"),
    "phases": ("phases phases.toml --analyse", "fcc → melt"),
}


def copy_of(version, parent):
    """Copy and unpack all data of a version; returns their folder."""
    folder = shutil.copytree(HERE / version, parent / version)
    if (folder / "data.tar.xz").exists():
        with tarfile.open(folder / "data.tar.xz") as archive:
            archive.extractall(folder, filter="data")
    return folder


def read(name, folder):
    """What a kind of data gives in a folder, which is changed."""
    with pytest.MonkeyPatch.context() as patch:
        patch.chdir(folder / name)
        patch.setenv("LAMMPS_PLUGIN_PATH", str(build()))
        return KINDS[name]()


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory):
    """A function that gives the data of a version, unpacked once. Tests change only copies."""
    return functools.cache(lambda version: copy_of(version, tmp_path_factory.mktemp("stored")))


@pytest.mark.parametrize(
    ("version", "name"),
    [
        pytest.param(version, name, marks=[pytest.mark.slow] if is_long else [])
        for version, kinds in EXPECTED.items()
        for name in kinds
        for is_long in [name in (*LONG, "fit") and version not in EARLY]
    ],
)
def test_stored_data_open(version, name, unpacked, tmp_path):
    found = read(name, shutil.copytree(unpacked(version), tmp_path / version))
    for key, one in EXPECTED[version][name].items():
        assert len(found[key]["values"]) == len(one["values"]), key
        np.testing.assert_allclose(found[key]["values"], one["values"], 1e-9, one["atol"], key)


@pytest.mark.slow
def test_a_stored_loop_ends_with_its_check_if_the_small_run_is_halted(unpacked, tmp_path):
    folder = shutil.copytree(unpacked("0.3.0"), tmp_path / "0.3.0")
    small = folder / "half/learn/round-02/verify-4-300K"
    small.mkdir()
    (small / "left.txt").write_text("the run reached structures far from the data\noutside_data\n")
    found, expected = read("half", folder), EXPECTED["0.3.0"]["half"]
    rounds = json.loads((small.parents[1] / "rounds.json").read_text())["rounds"]
    assert rounds[-1]["verification"]["uncovered"]
    for key, one in expected.items():
        np.testing.assert_allclose(found[key]["values"], one["values"], 1e-9, one["atol"], key)


@pytest.mark.parametrize(
    ("version", "name"),
    [(x, name) for x in EXPECTED if x not in EARLY for name in LONG if name in EXPECTED[x]],
)
def test_long_runs_open(version, name, unpacked, tmp_path, monkeypatch, capsys):
    command, words = LONG[name]
    monkeypatch.chdir(shutil.copytree(unpacked(version), tmp_path / version) / name)
    if name == "ipi":
        change(Path("RESTART"), "<total_steps>10<", "<total_steps>20<")
    code = main(command.split())
    printed = capsys.readouterr()
    assert code == (3 if name == "half" else 0), printed.err  # 3: the loop has not ended
    assert words in printed.out


def test_members_of_a_baseline_without_their_spring_are_refused(tmp_path, monkeypatch, capsys):
    shutil.copytree(HERE / "c219a29" / "remd", tmp_path / "remd")
    shutil.copytree(HERE / "ba2aae3" / "models", tmp_path / "models")
    change(tmp_path / "remd" / "in.remd", "fitted.pt", "safe.pt")
    manifest = tmp_path / "remd" / "remd" / "checkpoints" / "000004" / "manifest.json"
    manifest.write_text(json.dumps(json.loads(manifest.read_text()) | {"scripts": {}}))
    monkeypatch.setenv("LAMMPS_PLUGIN_PATH", str(build()))
    monkeypatch.chdir(tmp_path / "remd")
    before = Path("remd/journal.bin").read_bytes()
    change(Path("run.toml"), "attempts = 4", "attempts = 6")
    assert main(["remd", "run.toml", "--resume"]) == 2
    assert "lack the energy of fix tie (spring/self)" in capsys.readouterr().err
    assert Path("remd/journal.bin").read_bytes() == before


@pytest.mark.slow
def test_a_fit_that_was_killed_before_the_fence_ends_as_it_began(tmp_path, monkeypatch, capsys):
    """Its state has format 1. The energy is that of the version which wrote it."""
    monkeypatch.chdir(shutil.copytree(HERE / "4b1093a" / "fit", tmp_path / "fit"))
    quorum(*FIT.split())
    said = capsys.readouterr().err
    assert "resumes after 5 epochs" in said and "so it has no physical prior" in said
    (first,) = load_potential("mine.pt").evaluate([ase.io.read("data.extxyz", 0)])
    assert first.energy_eV == pytest.approx(-39.8668554159, abs=0.05)
