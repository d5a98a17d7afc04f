"""Saved diagrams, pickles, and folders of a queue and of `phase_diagram` keep their values.

`make_results.py` made the archives. Each has the numbers that its release found, in expected.json.
"""

import json
import pickle
import runpy
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.emt import EMT
from test_stored_workflows import PHASES, analyse_as_released, results_in, results_of, unpacked

from made_up_slurm import MadeUpSlurm
from quorum_md import Diagram, UnfinishedError, phase_diagram
from quorum_md.analysis.reports import as_json
from quorum_md.cli import main
from quorum_md.verification import cells, frames

HERE = Path(__file__).parent
SPARSE_STRIDE = 250  # between the frames of stored small cells, to keep their archive small
LARGEST_BYTES = 1_500_000
# archives above that size, which were released before it was set
LARGE = ("0.2.0/*", "0.2.0/workflows/*", "0.3.0/*", "0.3.0/workflows/*", "phases_dft_start.*")


def for_each_release(kind):
    archives = sorted(HERE.glob(f"*/results/{kind}.tar.xz"))
    return pytest.mark.parametrize("archive", archives, ids=lambda path: path.parents[1].name)


@pytest.fixture
def expected(archive, tmp_path, monkeypatch):
    """The expected numbers of an archive, whose folder becomes the working one."""
    analyse_as_released(archive, monkeypatch)
    monkeypatch.chdir(unpacked(archive, tmp_path))
    return json.loads(Path("expected.json").read_text())


def check_results(found, expected):
    assert found.keys() == expected.keys() and expected
    for name, result in expected.items():
        assert found[name]["verdict"] == result["verdict"], name
        for key in result.keys() - {"verdict"}:
            now, before = (np.array(x[key], float) for x in (found[name], result))
            np.testing.assert_allclose(now, before, 1e-5, 1e-9, err_msg=f"{name}: {key}")


def evaluate_diagram(path):
    """Return all results that follow from the free energies in a file."""
    Diagram.load(path).save("again.json")
    return dict(results_in(json.loads(Path("again.json").read_text()), path.stem))


def evaluate_pickle(path):
    """Return the results in a pickle, or the energy that a calculator in it gives."""
    thing = pickle.loads(path.read_bytes())
    if callable(thing):
        thing = thing()
    if hasattr(thing, "get_potential_energy"):
        return {path.stem: {"mean": thing.get_potential_energy(bulk("Mo")), "verdict": "ok"}}
    if hasattr(thing, "solidus"):
        thing = [thing.solidus, thing.liquidus]
    thing = getattr(thing, "transitions", thing)
    numbers = [x.numbers() for x in thing] if isinstance(thing, list) else thing.numbers()
    return dict(results_in(as_json(numbers), path.stem))


def evaluate_files(evaluate, pattern):
    return {name: x for path in sorted(Path().glob(pattern)) for name, x in evaluate(path).items()}


def call_phase_diagram(n_calculations):
    """Run silver until a budget is spent, and return the energies by calculation."""
    with pytest.raises(UnfinishedError):
        settings = {"dft": {"calculations": n_calculations, "atoms": 32}}
        phase_diagram(calculator=EMT(), formula="Ag", structure="fcc", settings=settings)
    frames = ase.io.read("phase_diagram/phases/labels.extxyz", ":")
    return {x.info["calculation"]: x.get_potential_energy() for x in frames}


def test_new_archives_are_small():
    new = [x for x in HERE.rglob("*.tar.xz") if not any(map(x.match, LARGE))]
    assert new and not [x for x in new if x.stat().st_size > LARGEST_BYTES]


@for_each_release("diagrams")
def test_saved_diagrams_keep_their_values(expected):
    check_results(evaluate_files(evaluate_diagram, "saved/*.json"), expected)


def read_liquidus(command):
    """Return x of the melt and its error at the lowest temperature, and the exit code."""
    code = main([*command.split(), "--json", "out.json"])
    melt = json.loads(Path("out.json").read_text())["tie_lines"][0]["fractions"][1]
    return melt["mean"], melt["sampling_error"], code


@pytest.fixture
def melt_without_swaps(tmp_path, monkeypatch):
    """A finished Kob–Andersen binary of 0.6.0, whose liquidus was 0.189 ± 0.006."""
    monkeypatch.chdir(unpacked(HERE / "0.6.0/results/melt_without_swaps.tar.xz", tmp_path))


def test_a_melt_without_swaps_opens_as_unfinished(melt_without_swaps, capsys):
    fraction, error, code = read_liquidus(PHASES[0])
    assert (fraction, error, code) == pytest.approx((0.18514, 0.01235, 1), abs=1e-4)
    assert "a melt without swaps needs more compositions" in capsys.readouterr().out


@pytest.mark.slow
def test_a_melt_without_swaps_resumes_with_all_its_blocks(melt_without_swaps):
    blocks = {path: path.read_bytes() for path in Path().rglob("*.npz")}
    fraction, error, code = read_liquidus(PHASES[1])
    assert len(blocks) == 27 and all(path.read_bytes() == x for path, x in blocks.items())
    assert code == 0 and error < 0.01
    assert fraction == pytest.approx(0.189, abs=3 * np.hypot(error, 0.006))


@for_each_release("pickles")
def test_pickles_keep_their_values(expected):
    check_results(evaluate_files(evaluate_pickle, "*.pkl"), expected)


@for_each_release("function")
def test_a_folder_of_phase_diagram_resumes(expected):
    script = runpy.run_path("phase_diagram/quorum_calculator.py")
    assert isinstance(script["calculator"](bulk("Ag")), EMT)
    times = {x: x.stat().st_mtime_ns for x in Path().rglob("output.extxyz")}
    assert call_phase_diagram(len(expected) + 4).items() > expected.items()
    assert all(path.stat().st_mtime_ns == time for path, time in times.items())


@for_each_release("queue")
def test_a_finished_folder_of_a_queue_keeps_its_values(expected, monkeypatch):
    monkeypatch.setattr(cells, "_STRIDE", SPARSE_STRIDE)
    monkeypatch.setattr(frames, "_FEWEST_FRAMES", 1)
    monkeypatch.chdir("finished")
    check_results(results_of(PHASES[0]), expected)


@pytest.mark.slow
@for_each_release("queue")
def test_submitted_jobs_are_collected(expected, monkeypatch):
    slurm = MadeUpSlurm("slurm")
    monkeypatch.setenv("PATH", slurm.path)
    monkeypatch.setattr(cells, "_STRIDE", SPARSE_STRIDE)
    monkeypatch.setattr(frames, "_FEWEST_FRAMES", 1)
    monkeypatch.chdir("submitted")
    for number in sorted(Path("phases/queued.txt").read_text().split()):
        (printed,) = (
            x for x in Path().rglob("dft/*/output.txt") if f"job {number}\n" in x.read_text()
        )
        with open(slurm.folder / "jobs", "a") as file:
            file.write(f"{number}|PENDING|{printed.parent.resolve()}\n")
    n_jobs = len(slurm.jobs)
    slurm.end_jobs(runpy.run_path("label.py")["calculate"], 1)  # one is lost, as it was then
    assert main([*PHASES[1].split(), "--submit"]) == 1  # the melt is small
    assert len(slurm.jobs) == n_jobs > 0
    check_results(results_of(PHASES[0]), expected)
