"""A member by itself has the energy, forces and virial that it has in its committee."""

import numpy as np
import pytest
from ase.build import bulk
from ase.calculators.lj import LennardJones

import toy_models
from baseline_tools import with_baseline
from quorum_md.cli import main
from quorum_md.models import Calibrated, load_potential
from quorum_md.models.load import load_quietly
from quorum_md.models.one_member import Member


def make_calculators():
    return [LennardJones(sigma=2.3 + 0.02 * k, epsilon=0.1 + 0.01 * k, rc=4.0) for k in range(3)]


def make_aligned(_):
    committee = load_potential(make_calculators())
    committee.aligns = True
    return committee


def make_heads(folder):
    model = toy_models.LennardJones(2.3, 0.1, 4.0, [0.9, 1.0, 1.2])
    return toy_models.export(model, folder / "heads.pt", [29], 4.0)


def make_imported(folder):
    files = [str(folder / f"seed{k}.pt") for k in range(3)]
    for k, file in enumerate(files):
        model = toy_models.LennardJones(2.3 + 0.02 * k, 0.1, 4.0 + 0.1 * k, [1.0])
        toy_models.export(model, folder / file, [29], 4.0 + 0.1 * k, ensemble=False)
    assert main(["import", *files, "-o", str(folder / "all.pt")]) == 0
    return folder / "all.pt"


def make_corrections(_):
    baseline = LennardJones(sigma=2.3, epsilon=0.05, rc=4.0)
    return with_baseline(make_calculators(), baseline, 1.0, correction=True)


@pytest.mark.parametrize(
    ("make_source", "is_separate"),
    [
        (lambda _: make_calculators(), True),
        (make_aligned, True),
        (make_imported, True),
        (lambda _: Calibrated(make_calculators(), 1.7), False),
        (make_heads, False),
        (make_corrections, False),
    ],
)
def test_a_member_is_the_same_as_in_its_committee(make_source, is_separate, tmp_path):
    atoms = bulk("Cu", cubic=True) * (2, 1, 1)
    atoms.rattle(0.1)
    source = make_source(tmp_path)
    (whole,) = load_quietly(source).evaluate(atoms, member_forces=True, member_virials=True)
    alone = load_quietly(Member(source, 2))
    (own,) = alone.evaluate(atoms, virial=True)
    assert own.energy_eV == pytest.approx(whole.member_energies_eV[2], abs=1e-9)
    assert np.allclose(own.forces_eV_A, whole.member_forces_eV_A[2])
    assert np.allclose(own.virial_eV, whole.member_virials_eV[2])
    assert (alone._model is not None) == is_separate
