"""`quorum verify` on real runs of argon, against the exact answers of corresponding states."""

import json
import math
from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from types import SimpleNamespace

import ase.io
import numpy as np
import pytest
from ase.calculators.singlepoint import SinglePointCalculator

from argon_tools import KELVIN, argon, run_argon, write_python
from quorum_md import QuorumError, combine, load_runs, verify
from quorum_md.cli import main
from quorum_md.figures import new_panels, style
from quorum_md.models.dft.calculate import calculate
from quorum_md.structures.labels import digest_of
from quorum_md.units import thermal_energy_eV
from quorum_md.verification import averages, frames_to_verify
from quorum_md.verification.output import draw_fit

LENGTH = 1.005  # of DFT's argon; at 0 bar its volume is larger by the cube, its energy the same
RUN = "log.small", "--trajectory", "small.dump"
NAMES = "vol", "pe", "free_energy"
OF_SMALL = {"trajectories": "small.dump", "model": argon()}


@pytest.fixture(scope="module")
def runs(tmp_path_factory):
    folder = tmp_path_factory.mktemp("argon")
    run_argon(folder, "small", steps=10_000)
    run_argon(folder, "large", cells=3, steps=5000)
    write_python(folder / "model.py")
    write_python(folder / "dft.py", LENGTH)
    frames = frames_to_verify(folder / "log.small", NAMES, trajectories=folder / "small.dump")
    ase.io.write(folder / "done.extxyz", [calculate(atoms, argon(LENGTH)) for atoms in frames])
    return folder


@pytest.fixture
def here(runs, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for file in runs.iterdir():
        if file.is_file():
            Path(file.name).write_bytes(file.read_bytes())


def quorum(capsys, *words, code=0):
    assert main(["verify", *map(str, words)]) == code
    captured = capsys.readouterr()
    return " ".join((captured.err if code == 2 else captured.out).split())


def z_scores(results, n_atoms=32):
    """Misses of the shifts, over their errors without that of the model's own average."""
    exact = {
        "Volume": (LENGTH**3 - 1) * results["Volume"].of_model.mean,
        "PotEng": 0.0,
        "free_energy": -3 * n_atoms * math.log(LENGTH) * thermal_energy_eV(KELVIN),
    }
    return [
        (x.shift - exact[name]) / math.sqrt(x.sampling_error**2 - x.of_model.sampling_error**2)
        for name, x in results.items()
    ]


def test_volume_energy_and_free_energy(here):
    verification = verify("log.small", NAMES, "done.extxyz", **OF_SMALL)
    plain = verify("log.small", NAMES, "done.extxyz", trajectories="small.dump")
    assert np.abs([z_scores(x.results) for x in (verification, plain)]).max() < 3
    volume, _, free_energy = verification.results.values()
    assert volume.shift > 6 * volume.sampling_error and volume.verdict == "ok"
    assert -free_energy.shift > 6 * free_energy.sampling_error
    for name, result in verification.results.items():  # the gain of the fit
        assert result.single_point_error < plain.results[name].single_point_error / 4
    assert 0.5 < plain.force_error / verification.force_error < 2
    assert "--model" in " ".join(plain.notes)


@pytest.mark.parametrize("name", ["forces", "energy", "stress"])
def test_one_absurd_single_point_is_left_out(here, name):
    frames = ase.io.read("done.extxyz", ":")
    results = frames[7].calc.results
    if name == "forces":
        results[name][:2, 0] += 1, -1
    elif name == "stress":
        results[name][:3] += 0.01
    else:
        results["energy"] = results["free_energy"] = results["energy"] + 1
    verification = verify("log.small", NAMES, frames, **OF_SMALL)
    assert {x.verdict for x in verification.results.values()} == {"ok"}
    assert np.abs(z_scores(verification.results)).max() < 3
    assert f"step {frames[7].info['step']} is left out" in " ".join(verification.notes)
    sound = verify("log.small", NAMES, "done.extxyz", **OF_SMALL)
    assert "left out" not in " ".join(sound.notes)
    for key, result in verification.results.items():
        assert result.single_point_error < 1.3 * sound.results[key].single_point_error


def test_results_per_molecule(here, capsys):
    options = {"trajectories": "small.dump", "add_to": "log.large"}
    whole = verify("log.small", NAMES, "done.extxyz", **options).results
    each = verify("log.small", NAMES, "done.extxyz", per_molecule="Ar2", **options).results
    for name, result in each.items():
        assert result.unit == f"{whole[name].unit}/molecule"
        for key in ("mean", "shift", "single_point_error", "run_error"):
            assert 54 * getattr(result, key) == pytest.approx(getattr(whole[name], key))
        assert 54 * result.of_model.mean == pytest.approx(whole[name].of_model.mean)
    words = *RUN, "--observable", "vol", "--dft", "done.extxyz"
    assert "Volume/Å³ per atom" in quorum(capsys, *words, "--per-atom")
    assert "has Ar32, expected" in quorum(capsys, *words, "--per-molecule", "N2", code=2)


@pytest.mark.slow
def test_errors_are_true(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    z = []
    for seed in range(1, 17):
        run_argon(tmp_path, "small", seed=seed, steps=10_000)
        z.append(z_scores(verify("log.small", NAMES, argon(LENGTH), **OF_SMALL).results))
    assert np.abs(np.mean(z, axis=0)).max() < 1
    assert (0.4 < np.sqrt(np.mean(np.square(z), axis=0))).all() and np.std(z) < 1.3


def test_the_stress_lowers_the_error_of_a_volume(here):
    """Without forces there is no fit, so that the whole shift rests on the pressure identity."""
    frames = ase.io.read("done.extxyz", ":")
    for atoms in frames:
        del atoms.calc.results["forces"]
    with_stress = verify("log.small", "vol", frames, **OF_SMALL).results["Volume"]
    for atoms in frames:
        del atoms.calc.results["stress"]
    without = verify("log.small", "vol", frames, **OF_SMALL).results["Volume"]
    assert with_stress.single_point_error < 0.8 * without.single_point_error
    exact = (LENGTH**3 - 1) * without.of_model.mean
    assert abs(with_stress.shift - exact) < 3 * with_stress.single_point_error


@pytest.mark.slow
def test_the_zero_of_the_model_file_does_not_count(here):
    class Shifted(type(argon())):
        def calculate(self, *arguments, **options):
            super().calculate(*arguments, **options)
            self.results["energy"] = self.results["free_energy"] = self.results["energy"] + 71.0

    models = argon(), Shifted(**argon().parameters)
    first, second = (
        verify("log.small", NAMES, "done.extxyz", trajectories="small.dump", model=x)
        for x in models
    )
    assert str(first) == str(second) and "PotEng = -1.8" in str(first)


@pytest.mark.slow
def test_results_may_be_wrapped_sorted_and_turned(here):
    rng, changed = np.random.default_rng(0), []
    for atoms in ase.io.read("done.extxyz", "::-1"):
        other = atoms[rng.permutation(len(atoms))]
        other.positions += rng.integers(-1, 2, (len(atoms), 3)) @ atoms.cell
        other.rotate(40, (1, 2, 3), rotate_cell=True)
        other.info.clear()
        changed.append(calculate(other, argon(LENGTH)))
    first, second = (
        verify("log.small", "vol", x, **OF_SMALL).results["Volume"]
        for x in ("done.extxyz", changed)
    )
    assert second.mean == pytest.approx(first.mean, abs=1e-3)


def test_two_steps_on_the_command_line(here, capsys):
    words = *RUN, "--observable", "vol", "--model", "model.py"
    assert "20 frames of 32 atoms" in quorum(capsys, *words, "-o", "check.extxyz")
    done = ase.io.read("done.extxyz", ":")
    assert [*map(digest_of, ase.io.read("check.extxyz", ":"))] == [*map(digest_of, done)]
    more = "--dft", "done.extxyz", "-n", 26, "--k-points", 2, 2, 1
    assert "6 frames" in quorum(capsys, *words, *more, "-o", "check.extxyz")
    assert ase.io.read("check.extxyz").info["k_mesh"].tolist() == [2, 2, 1]
    assert "already holds" in quorum(
        capsys, *RUN, "--observable", "vol", "-o", "done.extxyz", code=2
    )

    outputs = "--json", "dft.json", "--plot", "dft.png"
    text = quorum(capsys, *words, "--dft", "done.extxyz", *outputs, "--error", 0.01, code=1)
    assert "± single points" in text and "the error of the run alone is larger" in text
    (entry,) = json.loads(Path("dft.json").read_text())["observables"]
    assert entry["sampling_error"] == pytest.approx(
        np.hypot(entry["single_point_error"], entry["run_error"])
    )
    assert entry["model_error"] is None and Path("dft.png").stat().st_size > 20_000
    assert combine("dft / 32", {"dft": "dft.json"}).mean == pytest.approx(entry["mean"] / 32)


@pytest.mark.parametrize("scale", [0.003, 0.03, 0.3, 1, 3])
def test_the_numbers_below_the_fit_do_not_overlap(scale):
    energies_eV = scale * np.linspace(-0.07, 0.09, 20)
    difference = SimpleNamespace(
        **dict.fromkeys(("fit_eV", "held_out_eV", "energies_eV"), energies_eV), rest_eV=np.zeros(1)
    )
    with style():
        figure, panels = new_panels(3)
        verification = SimpleNamespace(differences={"run": difference}, lines=(), phases={})
        draw_fit(panels[-1], verification)
        figure.canvas.draw()
        boxes = [label.get_window_extent() for label in panels[-1].get_xticklabels()]
    assert len(boxes) >= 3 and all(b.x0 - a.x1 > 2 for a, b in pairwise(boxes))


def test_few_single_points_do_not_blame_the_run(here):
    """With 8 of them the error of the run is vague, so the advice is the usual number."""
    frames = ase.io.read("done.extxyz", ":8")
    found = verify("log.small", "vol", frames, error=0.01, **OF_SMALL)
    assert not found.is_met and found.n_needed == 20
    assert "that takes about 20 single points" in " ".join(found.notes)


@pytest.mark.slow
def test_a_larger_run_gets_the_shifts(here):
    names = "vol", "density", "free_energy"
    large = {"add_to": "log.large", "add_to_trajectories": "large.dump"}
    small = verify("log.small", names, "done.extxyz", **OF_SMALL).results
    results = verify("log.small", names, "done.extxyz", **OF_SMALL, **large).results
    assert [x.shift / small[name].shift for name, x in results.items()] == pytest.approx(
        [108 / 32, 1, 108 / 32]
    )
    volume = results["Volume"]
    assert abs(volume.mean - LENGTH**3 * volume.of_model.mean) < 3 * volume.sampling_error
    with pytest.raises(QuorumError, match="the same per atom"):
        verify("log.small", "cell", "done.extxyz", **OF_SMALL, **large)


def test_a_larger_run_needs_its_trajectory_only_for_positions(here):
    options = OF_SMALL | {"add_to": "log.large"}
    assert len(frames_to_verify("log.small", ["vol", "volume", "free_energy"], **options)) == 20
    with pytest.raises(QuorumError, match="--add-to: lattice_parameter:fcc needs the positions of"):
        frames_to_verify("log.small", "lattice_parameter:fcc", **options)


def test_the_structure_that_a_run_began_with_is_no_single_point(here):
    runs = load_runs("log.small", discard=0)
    frames = frames_to_verify(runs, "vol", 100, trajectories="small.dump")
    assert runs[0].steps[0] == 0 and all(atoms.info["step"] for atoms in frames)


def test_more_single_points_until_an_error_is_met(here):
    first = verify("log.small", "free_energy", "done.extxyz", trajectories="small.dump")
    target, lines = 0.75 * first.results["free_energy"].sampling_error, []
    options = {"trajectories": "small.dump", "error": target, "tell": lines.append}
    more = verify("log.small", "free_energy", argon(LENGTH), **options)
    assert more.is_met and more.results["free_energy"].sampling_error <= target
    assert more.n_single_points > 20 and lines[0].startswith("20 single points")
    few = verify("log.small", "free_energy", argon(LENGTH), **options, most=21)
    assert not few.is_met and few.n_single_points == 21 < few.n_needed


@pytest.mark.slow
def test_a_code_in_processes_keeps_its_results(here, capsys):
    words = *RUN, "--observable", "vol", "--dft", "dft.py:calculator", "-n", 3, "--at-once", 2
    first = quorum(capsys, *words)
    assert "invalid" in first and "3 single points" in first
    outputs = {
        path: path.stat().st_mtime_ns for path in Path("verify").glob("dft/c*/output.extxyz")
    }
    assert quorum(capsys, *words) == first and len(outputs) == 3
    assert all(path.stat().st_mtime_ns == time for path, time in outputs.items())
    assert "--folder" in quorum(capsys, *words, "--k-points", 2, 2, 2, code=2)


def test_a_calculator_can_be_loaded_once(here, capsys):
    count = f"with open({str(Path('loads').resolve())!r}, 'a') as file:\n    file.write('x')\n"
    Path("counted.py").write_text(Path("dft.py").read_text() + "\n" + count)
    words = *RUN, "--observable", "vol", "-n", 4, "--folder", "once", "--reuse-process", "--dft"
    assert "4 single points" in quorum(capsys, *words, "counted.py:calculator")
    assert Path("loads").read_text() == "xx"  # the first checks that it can be loaded
    assert "not a command" in quorum(capsys, *words, "cp {input} {output}", code=2)


@pytest.mark.slow
def test_verdicts(here):
    def judged(dft, name="vol"):
        verification = verify("log.small", name, dft, **OF_SMALL)
        (result,) = verification.results.values()
        return result.verdict, " ".join(result.reasons + verification.notes)

    done = ase.io.read("done.extxyz", ":")
    assert [judged(done[:n])[0] for n in (9, 10, 19)] == ["invalid", "doubtful", "doubtful"]
    for energy, verdict in ((1.4, "doubtful"), (1.7, "invalid")):  # forces are off by as much
        found, text = judged(argon(energy=energy))
        assert found == verdict and f"off by {energy - 1:.1%}" in text and "fine-tune" in text
    results = done[7].calc.results
    for miss_eV, expected in (0.025, "doubtful"), (0.15, "ok"):  # the second one is absurd
        results["energy"] = results["free_energy"] = results["energy"] + miss_eV
        verdict, text = judged(done, "free_energy")
        assert verdict == expected and f"step {done[7].info['step']} " in text
        assert ("is left out" in text) == (verdict == "ok")


@pytest.mark.slow
def test_extremes_serve_their_own_observable_only(here):
    Path("my.py").write_text(
        "def distance(atoms):\n    return atoms.get_distance(0, 1, mic=True)\n"
    )
    frames = frames_to_verify("log.small", "my.py:distance", **OF_SMALL)
    distances = np.array([atoms.get_distance(0, 1, mic=True) for atoms in frames])
    assert distances[1::2].min() - distances[::2].max() > 0.5  # 3 standard deviations
    done = [calculate(atoms, argon(LENGTH)) for atoms in frames]
    (own,) = verify("log.small", "my.py:distance", done, **OF_SMALL).results.values()
    assert own.verdict == "ok"
    assert abs(own.mean - LENGTH * own.of_model.mean) < 3 * own.sampling_error
    (other,) = verify("log.small", "free_energy", done, **OF_SMALL).results.values()
    assert other.verdict == "doubtful" and other.reason_kinds[0] == "biased_frames"


def test_frames_of_the_training_data_are_refused(here, monkeypatch):
    done, real = ase.io.read("done.extxyz", ":"), averages.driving_model
    seen = frozenset([digest_of(done[2])])
    monkeypatch.setattr(averages, "driving_model", lambda *x: real(*x)._replace(fitted_to=seen))
    with pytest.raises(QuorumError, match=f"fitted to the frame at step {done[2].info['step']}"):
        verify("log.small", "vol", done, **OF_SMALL)
    assert seen.isdisjoint(map(digest_of, frames_to_verify("log.small", "vol", **OF_SMALL)))


@pytest.mark.parametrize(
    "words, message",
    [
        ("--observable press", "from forces"),
        ("--observable temp", "is no function of the positions"),
        ("--observable heat_capacity", "fluctuations cannot"),
        ("--observable diffusion:Ar", "dynamics cannot"),
        ("", "--observable"),
        ("--observable free_enrgy", 'did you mean "free_energy"'),
        ("--observable vol --model dft.py", "give the potential that drove"),
        ("--observable vol --discard 0.5", "none of the frames"),
        ("--observable vol --at-temperature 60", "has runs at 50 K"),
        ("--observable vol --atoms 32", "--add-to"),
        ("--observable vol --error -1", "--error"),
        ("--observable vol dft.py:calculator", "stand alone"),
    ],
)
def test_refusals(here, capsys, words, message):
    last, *others = (words.split() or [""])[::-1]
    extra = [last] if last.endswith(":calculator") else []
    words = others[::-1] if extra else words.split()
    assert message in quorum(capsys, *RUN, *words, "--dft", "done.extxyz", *extra, code=2)
    assert not Path("verify").exists()


def test_runs_and_results_that_cannot_serve(here):
    (run,), done = load_runs("log.small"), ase.io.read("done.extxyz", ":")
    twice = done[0].copy()
    twice.calc = SinglePointCalculator(twice, energy=0.0)
    for runs, trajectory, dft, message in (
        (replace(run, n_beads=4), "small.dump", done, "that of each bead"),
        (run, "large.dump", done, "108 atoms, not 32"),
        (run, (), done, "--trajectory"),
        (run, "small.dump", [*done, twice], "given twice"),
        (run, "small.dump", [atoms.copy() for atoms in done], "no energy"),
        (run, "small.dump", done[:2], "has 2 results"),
    ):
        with pytest.raises(QuorumError, match=message):
            verify(runs, "vol", dft, trajectories=trajectory)
