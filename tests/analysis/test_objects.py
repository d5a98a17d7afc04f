"""Lists of Atoms, functions and arrays in place of files and names; and results in notebooks.

The frames are of eight atoms on springs, whose members differ in their stiffness.
"""

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.singlepoint import SinglePointCalculator

from quorum_md import QuorumError, average, averages_of, load_runs
from quorum_md.cli.table import footer
from quorum_md.units import thermal_energy_eV

SITES = bulk("NiAl", "cesiumchloride", a=2.9) * (2, 2, 1)
STIFFNESSES_EV_A2 = np.array([4.8, 5.0, 5.2])
KELVINS = 300, 320, 340


def sum_squares(atoms):
    return np.square(atoms.positions - SITES.positions).sum()


def draw_frames(kelvin, n_frames=600):
    rng = np.random.default_rng(kelvin)
    frames = [SITES.copy() for _ in range(n_frames)]
    for atoms in frames:
        atoms.positions += rng.normal(0, np.sqrt(thermal_energy_eV(kelvin) / 5), (len(atoms), 3))
        energies_eV = STIFFNESSES_EV_A2 / 2 * sum_squares(atoms)
        atoms.calc = SinglePointCalculator(atoms, energy=energies_eV.mean())
        atoms.info["energy_ensemble"] = energies_eV
    return frames


@pytest.fixture(scope="module")
def frames():
    return draw_frames(300)


@pytest.fixture(scope="module")
def ladder():
    runs = [load_runs(draw_frames(x), temperature_K=x, discard=0)[0] for x in KELVINS]
    return averages_of(runs, {"u²": sum_squares, "energy": "pe"}, each="temperature")


def test_a_function_and_an_array_give_the_exact_members(frames):
    def sum_in_plane(atoms):
        return np.square(atoms.positions - SITES.positions)[:, :2].sum()

    exact_A2 = 2 * len(SITES) * thermal_energy_eV(300) / STIFFNESSES_EV_A2
    results = [
        average(frames, observable, temperature_K=300)
        for observable in (sum_in_plane, [*map(sum_in_plane, frames)])
    ]
    for result in results:
        assert np.abs(result.members - exact_A2).max() < 3.5 * result.sampling_error < 0.01
        assert result.model_error == pytest.approx(exact_A2.std(ddof=1), rel=0.2)
    assert results[0].mean == pytest.approx(results[1].mean, rel=1e-6)


def test_frames_without_steps_give_structure_but_no_dynamics(frames):
    rdf = average(frames, "rdf:Ni-Al,cutoff_A=2.8", temperature_K=300)
    r_A = rdf.origin.axes[0]["values"]
    assert r_A[rdf.mean.argmax()] == pytest.approx(2.9 * np.sqrt(0.75), abs=0.06)
    with pytest.raises(QuorumError, match="step"):
        average(frames, "diffusion", temperature_K=300, timestep_fs=1)


@pytest.mark.parametrize(
    ("observable", "said"),
    [
        (np.ones(7), "got 7 values, expected a value for each"),
        (None, "expected a name, a function"),
    ],
)
def test_other_observables_are_refused(frames, observable, said):
    with pytest.raises(QuorumError, match=said):
        average(frames, observable, temperature_K=300)


def test_one_calculator_of_all_frames_has_the_energy_of_none(frames):
    shared = [atoms.copy() for atoms in frames[:50]]
    for atoms in shared:
        del atoms.info["energy_ensemble"]
        atoms.calc = frames[0].calc
    with pytest.raises(QuorumError, match="has neither"):
        load_runs(shared, temperature_K=300)


def test_results_are_short_and_have_tables(ladder):
    assert repr(ladder).startswith("<u², energy at 300 K, 320 K, 340 K: ")
    assert max(len(repr(x)) for x in (ladder[0], ladder[0].frames, ladder[0].result("pe"))) < 130
    assert all(f"{x} K</th>" in ladder._repr_html_() for x in KELVINS)
    table = ladder.to_pandas().query("observable == 'u²'")
    assert table["temperature_K"].tolist() == [*KELVINS]
    assert table["model_error"].tolist() == [x.result("u²").model_error for x in ladder]


def test_results_are_drawn_against_the_temperature(ladder, tmp_path):
    figure = ladder.plot(tmp_path / "ladder.png")
    assert figure._repr_png_().startswith(b"\x89PNG") and (tmp_path / "ladder.png").exists()
    drawn = [line.get_xydata() for ax in figure.axes for line in ax.lines]
    expected = [[x.frames.temperature_K, x.result("u²").mean] for x in ladder]
    assert any(np.shape(x) == (3, 2) and np.allclose(x, expected) for x in drawn)
    assert ladder[0].result("pe").plot().axes


def test_a_ladder_has_one_line_for_each_note(ladder):
    brief = " ".join(footer(ladder, default=False, verbose=False))
    assert brief.count("members by") == brief.count("distance of the members") == 1
    assert "T = 300 … 340 K" in " ".join(brief.split())
    assert " ".join(footer(ladder, default=False)).count("members by") == 3
