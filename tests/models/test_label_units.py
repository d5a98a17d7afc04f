"""Units of labels: stated in a file, or wrong, with energies, forces and stress of known truth."""

import functools
import pickle

import ase.io
import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk, molecule
from ase.calculators.emt import EMT
from ase.calculators.singlepoint import SinglePointCalculator

from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.structures.consistency import check_label_units, near_structures, pair_potential
from quorum_md.structures.label_units import label_unit
from quorum_md.structures.labels import take_results
from quorum_md.structures.read import read_frames
from quorum_md.units import BOHR_A, EV_A3_GPA, HARTREE_EV, KCAL_MOL_EV

KINDS = ("crystal", "alloy", "strained", "clusters")


def labelled(kind, n=30, seed=0):
    """Structures with the results of ASE's EMT: displaced atoms of one crystal, which are near to
    each other; alloys that are not; a strained crystal without forces; open boundaries."""
    return pickle.loads(pickled(kind, n, seed))


@functools.cache
def pickled(kind, n, seed):
    rng, frames = np.random.default_rng(seed), []
    for k in range(n):
        atoms = bulk("Cu", a=3.6, cubic=True)
        if kind == "alloy":
            atoms = bulk("Cu", a=rng.uniform(3.6, 4.0), cubic=True) * (1, 1, 2)
            atoms.symbols = rng.permutation(["Cu"] * 5 + ["Au"] * 3)
        if kind == "strained":
            atoms.set_cell(atoms.cell * (0.97 + 0.002 * k), scale_atoms=True)
        elif kind == "clusters":
            atoms = Atoms("Cu7", bulk("Cu", a=3.6, cubic=True).repeat(2).positions[:7])
        if kind != "strained":
            atoms.rattle(0.2 if kind == "alloy" else 0.07, rng=rng)
        atoms.calc = EMT()
        results = {"energy": atoms.get_potential_energy()}
        if kind != "strained":
            results["forces"] = atoms.get_forces()
        if kind != "clusters":
            results["stress"] = atoms.get_stress()
        atoms.calc = SinglePointCalculator(atoms, **results)
        frames.append(atoms)
    return pickle.dumps(frames)


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.parametrize("n", [3, 6, 30])
def test_units_that_agree_are_silent(kind, n):
    for seed in range(5):
        check_label_units(labelled(kind, n, seed), "a")


def test_work_between_near_structures_is_the_difference_of_their_energies():
    """Its relative error is of second order in the displacement."""
    (stress,) = near_structures(labelled("strained"))
    assert stress.ratio() == pytest.approx(1.0, abs=1e-4)
    place, step = 0.1 * np.random.default_rng(1).normal(size=(2, 4, 3))
    errors = []
    for size in (1.0, 0.5):
        ends = []
        for sign in (-0.5, 0.5):
            atoms = bulk("Cu", a=3.6, cubic=True)
            atoms.positions += place + sign * size * step
            atoms.calc = EMT()
            results = {"energy": atoms.get_potential_energy(), "forces": atoms.get_forces()}
            atoms.calc = SinglePointCalculator(atoms, **results)
            ends.append(atoms)
        (work,) = near_structures(ends)
        errors.append(float((work.given / work.implied).item()) - 1)
    assert 1e-4 < abs(errors[0]) < 0.1
    assert errors[1] == pytest.approx(errors[0] / 4, rel=0.1)


def test_a_pair_potential_tells_the_size_of_energies_and_stress():
    """Of copper and its alloys with gold, which are no pair potentials."""
    for kind in ("crystal", "alloy"):
        energy, stress = pair_potential(labelled(kind))
        assert energy.ratio() == pytest.approx(1.0, abs=0.01)
        assert stress.ratio() == pytest.approx(1.0, abs=0.15)


MISTAKES = [  # what is wrong, as a factor or a function of the structure, and how it is called
    ({"energy": lambda a: 1 / len(a)}, "energies per atom", "energy_unit=eV/atom"),
    ({"energy": 1 / HARTREE_EV}, "energies in hartree", "energy_unit=hartree"),
    ({"energy": 1 / KCAL_MOL_EV}, "energies in kcal/mol", "energy_unit=kcal/mol"),
    ({"forces": -1.0}, "forces of the other sign", "forces_unit=-eV/Å"),
    ({"forces": BOHR_A / HARTREE_EV}, "forces in hartree/bohr", "forces_unit=hartree/bohr"),
    ({"forces": 2 * BOHR_A / HARTREE_EV}, "forces in rydberg/bohr", "forces_unit=rydberg/bohr"),
    ({"stress": EV_A3_GPA}, "stress in GPa", "stress_unit=GPa"),
    ({"stress": -10 * EV_A3_GPA}, "stress in kbar of the other sign", "stress_unit=-kbar"),
    ({"stress": -1.0}, "stress of the other sign", "stress_unit=-eV/Å^3"),
    ({"stress": lambda a: -a.get_volume()}, "a virial", "stress_unit=-eV"),
]


def spoiled(frames, factors):
    for atoms in frames:
        for name, factor in factors.items():
            if name in atoms.calc.results:
                number = factor(atoms) if callable(factor) else factor
                atoms.calc.results[name] = atoms.calc.results[name] * number
    return frames


@pytest.mark.parametrize(("factors", "words", "cure"), MISTAKES)
@pytest.mark.parametrize("kind", KINDS)
def test_wrong_units_are_named(kind, factors, words, cure):
    frames = labelled(kind)
    if not {*factors} & {*frames[0].calc.results}:
        return check_label_units(spoiled(frames, factors), "a")
    with pytest.raises(QuorumError, match="; state the right unit") as caught:
        check_label_units(spoiled(frames, factors), "a.xyz")
    assert words in str(caught.value)
    assert str(caught.value).startswith("a.xyz: ") and len(str(caught.value)) < 260


@pytest.mark.parametrize(("factors", "words", "cure"), MISTAKES)
def test_stated_units_are_converted(tmp_path, factors, words, cure):
    """As the message says to state them; numbers are then those of the truth, also read twice."""
    truth, path = labelled("crystal"), tmp_path / "a.extxyz"
    ase.io.write(path, spoiled(labelled("crystal"), factors))
    with pytest.raises(QuorumError, match="state the right unit in the file"):
        take_results(read_frames(path), path)
    path.write_text(path.read_text().replace("Properties=", f"{cure} Properties="))
    frames = read_frames(path)
    for _ in range(2):
        names = take_results(frames, path)
        for atoms, right in zip(frames, truth, strict=True):
            for name, value in right.calc.results.items():
                np.testing.assert_allclose(atoms.calc.results[name], value, rtol=1e-6, atol=1e-6)
    assert len(names) == 3
    assert f"{cure.partition('_')[0]} in {cure.partition('=')[2]}" in take_results(
        read_frames(path), path
    )


def test_the_usual_mistake_is_named_first():
    """Energies per atom of 16 atoms are as far off as some in rydberg, for a pair potential."""
    frames = [atoms * (2, 1, 1) for atoms in labelled("alloy")]
    for atoms, small in zip(frames, labelled("alloy"), strict=True):
        results = small.calc.results
        forces = np.tile(results["forces"], (2, 1))
        atoms.calc = SinglePointCalculator(atoms, energy=results["energy"] / 8, forces=forces)
        atoms.info["formula_units"] = 2  # which states no unit
    with pytest.raises(QuorumError, match=r"as with energies per atom.* as energy_unit=eV/atom"):
        check_label_units(frames, "a")


def test_units_that_are_stated_wrongly_are_pointed_out(tmp_path):
    """A statement is believed, as it may be the check that errs."""
    path = tmp_path / "a.extxyz"
    ase.io.write(path, spoiled(labelled("strained"), {"stress": -EV_A3_GPA}))
    path.write_text(path.read_text().replace(" energy=", " stress_unit=GPa energy="))
    with pytest.warns(QuorumWarning, match="stress of the other sign"):
        assert take_results(read_frames(path), path) == ("energy", "stress in GPa")
    assert take_results(read_frames(path), path, stress=False) == ("energy",)


@pytest.mark.parametrize("unit", ["hartree", "kcal/mol", "eV"])
def test_molecules_with_all_energies_in_another_unit(unit):
    """Hartree-Fock energies of all electrons, whose forces would be in the same unit."""
    energies = {"H2O": -76.07, "CH4": -40.22, "NH3": -56.22, "CO2": -187.72, "C2H4": -78.07}
    frames = []
    for name, energy in energies.items():
        atoms = molecule(name)
        results = {"energy": energy * HARTREE_EV / label_unit(unit, "energy").size}
        atoms.calc = SinglePointCalculator(atoms, **results)
        frames.append(atoms)
    if unit == "eV":
        return check_label_units(frames, "a")
    with pytest.raises(QuorumError, match=f"all electrons in {unit}, expected eV"):
        check_label_units(frames, "a")


@pytest.mark.parametrize(
    ("text", "quantity", "size"),
    [
        ("kcal/mol/Å", "forces", KCAL_MOL_EV),
        ("-Ha/Bohr", "forces", -HARTREE_EV / BOHR_A),
        ("a.u.", "forces", HARTREE_EV / BOHR_A),
        ("eV/Ang^3", "stress", 1.0),
        ("kbar", "stress", 0.1 / EV_A3_GPA),
        ("Ry/bohr**3", "stress", HARTREE_EV / 2 / BOHR_A**3),
    ],
)
def test_names_of_units(text, quantity, size):
    assert label_unit(text, quantity).size == pytest.approx(size)


@pytest.mark.parametrize(
    ("text", "quantity"), [("GPa", "forces"), ("eV/Å", "energy"), ("", "stress")]
)
def test_units_of_something_else(text, quantity):
    with pytest.raises(QuorumError, match=f"unit of {quantity}: got '{text}', expected one as"):
        label_unit(text, quantity)
