"""The term for the phonons that a box lacks, against exact harmonic crystals."""

from functools import partial
from types import SimpleNamespace

import numpy as np
import pytest
from ase.build import bulk
from scipy.special import erfc

from quorum_md.lammps.box import Frame
from quorum_md.neighbours import NeighborList
from quorum_md.phases.blocks.reference import SIZE_ERROR_KT, of_springs_eV
from quorum_md.phases.blocks.store import pack_frames
from quorum_md.phases.fit import phonons
from quorum_md.phases.fit.phonons import UNKNOWN_TERM, compute_phonon_term, measure_phonon_term
from quorum_md.phases.system.grid import State
from quorum_md.phases.system.phase import Phase
from quorum_md.units import thermal_energy_eV

STIFFNESS = 400.0  # in kT/Å², for bonds of about 1 Å


def make_matrices(atoms, reach_A, law, waves):
    """Dynamical matrices; `law` gives the springs along and across the bond of two elements."""
    finder = NeighborList(cutoff=reach_A, full_list=True)
    i, j, shifts, bonds, r = finder.compute(atoms.positions, atoms.cell.array, True, "ijSDd")
    along, across = (x[:, None, None] for x in law(r, atoms.numbers[i], atoms.numbers[j]))
    blocks = (along - across) * bonds[:, None] * bonds[..., None] / r[:, None, None] ** 2
    blocks = STIFFNESS * (blocks + across * np.eye(3))
    for wave in waves:
        matrix = np.zeros((len(atoms), len(atoms), 3, 3), complex)
        np.add.at(matrix, (i, i), blocks)
        np.add.at(matrix, (i, j), -blocks * np.exp(2j * np.pi * shifts @ wave)[:, None, None])
        yield matrix.swapaxes(1, 2).reshape(3 * len(atoms), -1)


def integrate_modes_kT(matrices_at, n_waves):
    """f of the infinite crystal, from two shifted meshes. Half of each is enough, by symmetry."""
    means = []
    for n in n_waves:
        waves = (np.indices((n // 2, n, n)).reshape(3, -1).T + 0.5) / n
        means.append(np.mean([np.linalg.slogdet(x)[1] / len(x) for x in matrices_at(waves)]))
    return 1.5 * (np.polyfit(np.power(n_waves, -3.0), means, 1)[1] - np.log(2 * np.pi))


class Crystal:
    """A harmonic box, with the free energy that an exact integration to springs would miss."""

    def __init__(self, unit, repeats, reach_A, law, is_random=False):
        self.generator = np.random.default_rng(0)
        self.unit = unit
        self.box = box = unit * repeats
        if is_random:
            box.numbers = self.generator.permutation(len(box)) % 2 + 1
        (hessian,) = make_matrices(box, reach_A, law, np.zeros((1, 3)))
        values, vectors = np.linalg.eigh(hessian.real)
        # the symmetric root, as the vectors of equal modes differ between processors
        self.modes_A = (vectors[:, 3:] / np.sqrt(values[3:])) @ vectors[:, 3:].T
        # the atoms of an alloy rest as far from their sites as they vibrate
        self.static_A = is_random * self.generator.normal(size=len(values)) @ self.modes_A
        self.spring = len(values) / (np.sum(self.modes_A**2) + np.sum(self.static_A**2))
        cell, n_waves = (box, (2, 4)) if is_random else (unit, (6, 10))
        exact_kT = integrate_modes_kT(partial(make_matrices, cell, reach_A, law), n_waves)
        work_kT = np.log(values[3:] / self.spring).sum() / 2
        self.missing_kT = len(box) * (exact_kT - of_springs_eV(self.spring, 1, len(box))) - work_kT

    def draw_frames(self, n_frames):
        box = self.box
        steps_A = self.generator.normal(size=(n_frames, len(self.modes_A))) @ self.modes_A
        positions_A = box.positions + (steps_A + self.static_A).reshape(n_frames, -1, 3)
        scaled = (positions_A @ np.linalg.inv(box.cell) + 0.5) % 1  # with a drift
        return [Frame(box.cell.array, x, box.numbers) for x in scaled]

    def compute_term(self, n_frames=20, is_random=False):
        frames = self.draw_frames(n_frames)
        return compute_phonon_term(self.unit, self.box, frames, self.spring, is_random)


def soft_shear(r, *_):
    return np.where(r < 0.9, 1, 0.04), 0 * r


def covalent(r, first, second):
    return np.where(first != second, 1, 0.03 * first), 0.05 * (first != second)


def ionic(r, first, second):
    """Screened charges, which reach farther than the fitted springs, and a repulsion."""
    charges = np.where(first == second, 1, -1)
    gauss = 2 * 0.6 / np.pi**0.5 * np.exp(-((0.6 * r) ** 2))
    across = -charges * (erfc(0.6 * r) / r + gauss) / r**2
    along = -2 * across + 2 * 0.6**2 * charges * gauss
    return along + 2.7 * (r < 1.1), across - 0.29 * (r < 1.1)


def unlike_bonds(r, first, second):
    return first * second * np.where(r < 0.9, 1, 0.1), 0 * r


BCC = bulk("H", "bcc", a=1, cubic=True)
CRYSTALS = {
    "fcc": (bulk("H", "fcc", a=1.2, cubic=True), 4, 0.9, soft_shear),
    "soft bcc": (BCC, 5, 1.1, soft_shear),
    "soft B2": (bulk("HLi", "cesiumchloride", a=1), (4, 4, 6), 1.1, unlike_bonds),
    "wurtzite": (bulk("HLi", "wurtzite", a=1.63, orthorhombic=True), (4, 2, 3), 1.65, covalent),
    "rock salt": (bulk("HLi", "rocksalt", a=2, cubic=True), 3, 4.4, ionic),
}


@pytest.mark.parametrize("name", CRYSTALS)
def test_the_term_takes_a_box_to_infinite_size(name):
    crystal = Crystal(*CRYSTALS[name])
    assert crystal.compute_term(1000).value_kT == pytest.approx(crystal.missing_kT, abs=0.12)


def test_the_static_displacements_of_an_alloy_are_no_vibrations():
    alloy = Crystal(BCC, 4, 1.1, unlike_bonds, is_random=True)
    assert alloy.missing_kT > 3 * SIZE_ERROR_KT
    assert alloy.compute_term(200, True).value_kT == pytest.approx(alloy.missing_kT, abs=0.2)
    assert alloy.compute_term(1, True) is None


@pytest.mark.parametrize("n_frames", [1, 20])
@pytest.mark.parametrize("given", [(BCC, 4, 1.1, soft_shear), CRYSTALS["soft B2"]])
def test_the_noise_of_a_term_is_the_stated_one(given, n_frames):
    crystal = Crystal(*given)
    values_kT, noises_kT = np.transpose([crystal.compute_term(n_frames) for _ in range(20)])
    assert 0.6 < np.sqrt(np.mean(((values_kT - crystal.missing_kT) / noises_kT) ** 2)) < 1.4


def make_runs(crystal, block):
    """Return a store whose states have this block, and one anchor."""
    phase = Phase("bcc", None, crystal.box, crystal.unit, "volume", {"H": 1})
    spring_eV_A2 = crystal.spring * thermal_energy_eV(300)
    anchor = SimpleNamespace(planned=State(300, 0, 0), spring_eV_A2=spring_eV_A2)
    return SimpleNamespace(phase=phase, blocks=lambda *_: [block]), [anchor]


def test_the_error_grows_as_frames_are_lacking():
    crystal = Crystal(BCC, 4, 1.1, soft_shear)
    frames = crystal.draw_frames(20)
    blocks = pack_frames(frames), frames[0]._asdict(), {}
    kept, last, none = (measure_phonon_term(*make_runs(crystal, x)) for x in blocks)
    assert SIZE_ERROR_KT < kept.error_kT < min(last.error_kT, none.error_kT) / 1.5
    assert all(abs(x.value_kT - crystal.missing_kT) < 2 * x.error_kT for x in (kept, last))
    assert none == UNKNOWN_TERM
    crystal.unit = crystal.box
    assert measure_phonon_term(*make_runs(crystal, blocks[0])) == UNKNOWN_TERM


def test_a_box_too_thin_for_any_spring_has_no_term():
    assert Crystal(BCC, (1, 3, 3), 1.1, soft_shear).compute_term() is None


def test_the_term_of_an_anchor_is_computed_once(monkeypatch):
    crystal = Crystal(BCC, 3, 1.1, soft_shear)
    runs = make_runs(crystal, pack_frames(crystal.draw_frames(20)))
    term = measure_phonon_term(*runs)
    monkeypatch.delattr(phonons, "compute_phonon_term")
    assert measure_phonon_term(*runs) == term != UNKNOWN_TERM
