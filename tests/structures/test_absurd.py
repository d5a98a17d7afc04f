"""Single labels that cannot be right, among real results for silicon."""

from functools import cache
from pathlib import Path

import pytest
from ase.calculators.singlepoint import SinglePointCalculator

from quorum_md.models.dft.code import Code
from quorum_md.models.dft.labeller import Labeller
from quorum_md.models.dft.reference import Reference
from quorum_md.models.dft.store import NAME, Store
from quorum_md.structures.absurd_labels import find_absurd_labels
from quorum_md.structures.consistency import check_label_units
from quorum_md.structures.read import read_frames

SILICON = Path(__file__).parents[2] / "examples" / "11-from-dft" / "melting" / "labels.extxyz"
SPOILED = 50


@cache
def read_labels():
    return read_frames(SILICON)[:80]


def spoil(name):
    frames = [*read_labels()]
    atoms = frames[SPOILED].copy()
    results = {key: 1 * value for key, value in frames[SPOILED].calc.results.items()}
    if name == "force":
        results["forces"][3:5, 0] += 40, -40
    elif name == "energy":
        results |= {key: results[key] + 0.5 * len(atoms) for key in results if "energy" in key}
    else:
        results["stress"][:3] += 2
    atoms.calc = SinglePointCalculator(atoms, **results)
    frames[SPOILED] = atoms
    return frames


def test_real_labels_are_kept():
    assert find_absurd_labels(read_labels()) == {}


@pytest.mark.parametrize("name", ["force", "energy", "stress"])
def test_one_absurd_label_is_found_and_is_no_fault_of_the_units(name):
    frames = spoil(name)
    ((index, fault),) = find_absurd_labels(frames).items()
    assert index == SPOILED and name in fault
    check_label_units(frames, "labels")


def test_a_loop_leaves_it_out_of_its_fits_and_says_so_once(tmp_path, said):
    store = Store(tmp_path)
    frames = spoil("force")
    for number, atoms in enumerate(frames):
        atoms.info[NAME] = f"frame-{number}"
    store.add(frames)
    labeller = Labeller(Reference(Code(tmp_path, "dft.py:calculator")), store)
    for _ in range(2):
        names = {x.info[NAME] for x in labeller.training_frames}
        assert len(names) == len(frames) - 1 and f"frame-{SPOILED}" not in names
    assert len(said) == 1 and f"frame-{SPOILED}: is not fitted to" in said[0]
