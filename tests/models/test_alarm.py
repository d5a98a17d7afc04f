"""The alarm of runs that leave the data: its rule, the ASE calculator, and derived files."""

import re
from pathlib import Path

import ase.io
import numpy as np
import pytest
from ase import Atoms, units
from ase.build import bulk, molecule
from ase.cluster import Icosahedron
from ase.md.langevin import Langevin
from ase.md.verlet import VelocityVerlet

from alarm_tools import alloy, range_of, with_free_atom, with_range
from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.models import load_potential
from quorum_md.models.alarm import History, Look, alarm_of
from quorum_md.models.committee import assemble
from quorum_md.models.data_range import DataRange, ElementRange
from quorum_md.models.load import load_quietly
from quorum_md.models.metatomic import MetatomicPotential

STORED = Path(__file__).parents[1] / "stored"


def look_without_data(atoms, cutoff_A=5.0):
    return alarm_of("m", DataRange(cutoff_A, {}), "warn").look(atoms, None)


def verdicts(counts, n_atoms):
    """The verdict of the rule after each look, which finds so many atoms a little outside."""
    history = History()
    looks = [Look(None, np.arange(n_atoms) < n, False, "atom" * bool(n)) for n in counts]
    return [history.is_outside(look) for look in looks]


def test_a_share_must_last_to_raise_the_alarm():
    assert not any(verdicts([8, 8, 8, 8] + [0] * 6 + [8, 8, 8, 8], 16))  # two fluctuations
    assert verdicts([1] * 6 + [0], 16) == [False] * 4 + [True, True, False]
    assert not any(verdicts([9] * 30, 1000))
    assert verdicts([11] * 11, 1000).index(True) == 9


def test_each_limit_has_its_margin_and_its_words():
    chain = Atoms("Mo3", [[0, 0, 0], [0, 0, 3], [0, 0, 6]])  # densities 0.262, 0.524, 0.262
    members_eV = np.array([[0.0, 0, 0], [-1, 0, 1], [-2, 0, 2]])

    def look(*limits):
        data_range = DataRange(5.0, {42: ElementRange(*limits)})
        result = alarm_of("m", data_range, "warn").look(chain, members_eV)
        return result.outside.tolist(), result.is_far, result.finding

    assert look(0.84, 1.7, 0.31, 0.44, 3.25) == ([False] * 3, False, "")
    assert look(0.8, 1.7, 0, 1, 1) == (
        [False, True, False],
        False,
        "atom 1 (Mo) has too large a spread (1 eV, expected at most 0.8), 1 of 3 atoms outside",
    )
    assert look(1, 0.39, 0, 1, 1)[:2] == ([False, False, True], True)  # it has one neighbour
    assert (
        "0 (Mo) has too few neighbours (density 0.262, expected at least 0.32), 2 of"
        in look(0, 0, 0.32, 1, 1)[2]
    )
    assert "1 (Mo) has too many neighbours (density 0.524, " in look(0, 0, 0, 0.43, 1)[2]
    assert "too close a neighbour (3 Å, expected at least 3.35), 3 of" in look(0, 0, 0, 1, 3.35)[2]
    assert not look(0, 0, 0, 1, 4.15)[1] and look(0, 0, 0, 1, 4.25)[1]


@pytest.mark.parametrize(
    "atoms",
    [
        *map(molecule, ["H2O", "H2", "CO", "N2", "CH4", "C6H6", "NaCl", "Na2", "Li2", "Si2"]),
        Atoms("Mo2", [[0, 0, 0], [0, 0, 1.93]]),
        Atoms("K2", [[0, 0, 0], [0, 0, 3.92]]),
        Atoms("Ar2", [[0, 0, 0], [0, 0, 9.0]]),
        Icosahedron("Au", 2),
        bulk("K"),
        with_free_atom()[:-1],
    ],
    ids=lambda atoms: atoms.get_chemical_formula(),
)
def test_usual_matter_is_inside_the_limits_without_data(atoms):
    assert look_without_data(atoms).finding == ""


def test_limits_without_data_find_a_free_atom_and_a_collapsed_pair():
    look = look_without_data(with_free_atom((5, 5, 5)))
    assert look.is_far and np.flatnonzero(look.outside).tolist() == [249]
    water = molecule("H2O") + molecule("H2O")
    water.positions[3:] = -water.positions[3:] + [0, 0, 2 * water.positions[0, 2] + 0.5]
    look = look_without_data(water)  # the limit is that of two O, not of O and H
    assert look.is_far and "0 (O) has too close a neighbour (0.5 Å, expected at least 0.792" in (
        look.finding
    )


def evaporating(**options):
    atoms = with_free_atom()
    atoms.set_velocities(np.zeros((len(atoms), 3)))
    atoms.calc = load_potential("nbmotaw").calculator(**options)
    return atoms


@pytest.mark.parametrize("langevin", [False, True])
def test_dynamics_of_ase_warns_once_with_step_atom_and_element(langevin):
    atoms = evaporating()
    dynamics = VelocityVerlet(atoms, units.fs)
    if langevin:
        bath = {"temperature_K": 300, "friction": 0.01, "rng": np.random.default_rng(0)}
        dynamics = Langevin(atoms, units.fs, fixcm=False, **bath)
    dynamics.run(99)
    with pytest.warns(QuorumWarning) as caught:
        dynamics.run(1)
    expected = "nbmotaw: the run extrapolated beyond the training data at step 100: "
    expected += rf"atom 15 \({atoms[15].symbol}"
    assert re.match(
        expected + r"\) has too few neighbours .*; fit the model", str(caught[0].message)
    )
    dynamics.run(110)  # a second warning would be an error


def test_stop_writes_the_frame_beside_a_file_of_that_name(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    Path("outside-100.extxyz").write_text("mine")
    atoms = evaporating(outside="stop")
    with pytest.raises(QuorumError, match=r"step 100: .*\(the frame is in outside-100-2.extxyz\)"):
        VelocityVerlet(atoms, units.fs).run(200)
    frame = ase.io.read("outside-100-2.extxyz")
    np.testing.assert_allclose(frame.positions, atoms.positions, atol=1e-7)
    assert np.flatnonzero(frame.arrays["outside"]).tolist() == [15] and frame.info["step"] == 100
    assert Path("outside-100.extxyz").read_text() == "mine"


def test_relaxations_swaps_and_ignore_raise_no_alarm():
    VelocityVerlet(evaporating(outside="ignore"), units.fs).run(110)
    rng = np.random.default_rng(0)
    moved, swapped = evaporating(outside="stop"), evaporating(outside="stop")
    for _ in range(210):  # both have momenta, as after dynamics
        moved.positions += 1e-3 * moved.get_forces()
        swapped.positions[:] = rng.permutation(swapped.positions)
        swapped.set_momenta(rng.normal(size=(16, 3)))
        swapped.get_potential_energy()


def test_only_the_built_in_potential_has_an_alarm(lj_file):
    potential = load_potential(lj_file)
    assert potential.data_range is None
    with pytest.raises(QuorumError, match="outside: .*lj.pt has no extrapolation warning"):
        potential.calculator(outside="stop")
    with pytest.raises(QuorumError, match='outside: got "stpo"; did you mean "stop"'):
        load_potential("nbmotaw").calculator(outside="stpo")


@pytest.mark.parametrize("name", ["fitted", "calibrated", "safe"])
def test_stored_files_have_the_limits_without_data(name):
    data_range = load_potential(STORED / "c219a29" / "models" / f"{name}.pt").data_range
    assert data_range.elements == {} and 3 < data_range.cutoff_A < 7


@pytest.mark.slow
def test_files_made_from_others_keep_what_still_holds(tmp_path, alloy_file):
    frames = [bulk("Cu", cubic=True) * 2, bulk("Ni", cubic=True) * 2]
    text = range_of(alloy_file, frames).text()
    path = with_range(alloy_file, tmp_path / "m.pt", text)
    own = load_potential(path).data_range
    assert own.text() == text == load_potential(path).data_range.text()  # also from the cache
    geometry = own.with_spread_times(0.0)

    scaled, one, safe, two = (tmp_path / f"{x}.pt" for x in ("scaled", "one", "safe", "two"))
    assemble([MetatomicPotential(path)], scaled, description="calibrated", alpha=3.0)
    expected = range_of(scaled, frames).elements[29]
    assert expected.spread_eV == pytest.approx(3 * own.elements[29].spread_eV, rel=1e-5)
    assert load_potential(scaled).data_range.elements[29] == pytest.approx(expected, rel=1e-5)
    main(["import", str(path), "--member", "1", "-o", str(one)])
    main(["baseline", str(path), str(one), "--sigma", "1", "-o", str(safe)])
    main(["import", str(path), str(scaled), "-o", str(two)])
    for source in (one, safe, two, [path, scaled]):
        assert load_quietly(source).data_range == geometry, source


def test_a_later_format_runs_with_the_limits_without_data(tmp_path):
    path = with_range("nbmotaw", tmp_path / "m.pt", "format 2\nsomething new")
    potential = load_potential(path)
    assert potential.data_range == DataRange(5.0, {})
    energies_eV = [x.evaluate(alloy())[0].energy_eV for x in (potential, load_potential("nbmotaw"))]
    assert energies_eV[0] == pytest.approx(energies_eV[1], abs=1e-3)
