"""Properties fitted to the features of a potential, and hot electrons."""

import numpy as np
import pytest
from ase.build import bulk

from quorum_md.errors import QuorumError
from quorum_md.models import load_potential
from quorum_md.models.committee import save
from quorum_md.models.density.properties import fit_property
from quorum_md.models.electrons import electronic_free_energy, with_hot_electrons
from quorum_md.models.metatomic import FileOutput
from quorum_md.neighbours import NeighborList
from quorum_md.units import BOLTZMANN_EV_K

GRID = np.linspace(-6, 10, 81)


def test_electrons_of_a_flat_band():
    """(π²/6) g (kT)², exact but for what the ends of the band feel."""
    grid = np.linspace(0, 20, 401)
    for kelvin in (1000, 5000, 10_000):
        kT = BOLTZMANN_EV_K * kelvin
        found = electronic_free_energy(np.full(401, 1.7), grid, 17.0, kelvin)
        assert found == pytest.approx(-1.7 * np.pi**2 / 6 * kT**2, rel=2e-3)


def test_free_electrons():
    """g ∝ √ε: Sommerfeld's expansion to fourth order."""
    grid = np.linspace(0, 30, 3001)
    g = np.sqrt(grid)
    fermi = 10.0
    for kelvin in (2000, 8000):
        t = np.pi * BOLTZMANN_EV_K * kelvin / fermi
        n = 2 / 3 * fermi**1.5
        # F/N = (3/5) E_F [1 − (5/12) t² + t⁴/48 …], with t = π kT/E_F
        expected = 3 / 5 * fermi * n * (-5 / 12 * t**2 + t**4 / 48)
        assert electronic_free_energy(g, grid, n, kelvin) == pytest.approx(expected, rel=3e-3)


def density(atoms):
    """A density of states that follows the atoms' neighbours, with room for 4 electrons each."""
    distance = atoms.get_all_distances(mic=True)
    crowd = (np.exp(-((distance / 2.6) ** 4)).sum(axis=1) - 1)[:, None]
    centre, width = 1.0 + 0.3 * (crowd - 5), 2.0
    peaks = np.exp(-0.5 * ((GRID - centre) / width) ** 2) / (np.sqrt(2 * np.pi) * width)
    return 4 * peaks.sum(axis=0)


@pytest.fixture(scope="module")
def frames():
    rng = np.random.default_rng(4)
    found = []
    for _ in range(560):
        atoms = bulk("Nb", "bcc", 3.24 * rng.uniform(0.96, 1.04), cubic=True) * 2
        atoms.symbols[rng.permutation(16)[: rng.integers(4, 12)]] = "W"
        atoms.rattle(rng.uniform(0.02, 0.15), rng=rng)
        atoms.info |= {"dos": density(atoms), "grid": GRID}
        found.append(atoms)
    return found


@pytest.mark.slow
def test_density_of_states_and_what_it_adds_to_a_potential(frames, lj_atomic_units_file, tmp_path):
    """Errors have the size of the spread; forces are derivatives of the energy."""
    fit = fit_property("nbmotaw", frames[:500], "dos", axis="grid")
    save(fit.model, tmp_path / "dos.pt")
    dos = FileOutput(tmp_path / "dos.pt", "dos")
    assert dos.committee == "independent"
    found = np.array([dos(atoms) for atoms in frames[500:]])
    exact = np.array([atoms.info["dos"] for atoms in frames[500:]])
    off = found.mean(axis=1) - exact
    assert np.sqrt((off**2).mean()) < 0.4 * exact.std(axis=0).mean()
    z = off.std() / np.sqrt(found.var(axis=1, ddof=1).mean())
    assert 0.6 < z < 1.5

    valence = dict.fromkeys(["Nb", "Mo", "Ta", "W"], 2)
    with pytest.raises(QuorumError, match="is written in bohr"):
        with_hot_electrons(lj_atomic_units_file, tmp_path / "dos.pt", 8000, valence)
    model = with_hot_electrons("nbmotaw", tmp_path / "dos.pt", 8000, valence)
    save(model, tmp_path / "hot.pt")
    hot, cold = load_potential(tmp_path / "hot.pt"), load_potential("nbmotaw")
    assert hot.data_range is not None and hot.data_range == cold.data_range  # it keeps the alarm
    atoms = frames[510]
    one, other = (p.evaluate([atoms], virial=True)[0] for p in (hot, cold))
    added = electronic_free_energy(dos(atoms), GRID, 32, 8000)
    assert one.energy_eV - other.energy_eV == pytest.approx(added.mean(), abs=1e-3)
    assert one.spread_eV > 0
    for axis in range(3):
        energies = []
        for step in (1e-3, -1e-3):
            moved = atoms.copy()
            moved.positions[3, axis] += step
            energies.append(hot.evaluate([moved])[0].energy_eV)
        slope = -(energies[0] - energies[1]) / 2e-3
        assert one.forces_eV_A[3, axis] == pytest.approx(slope, abs=2e-3)


def couplings(atoms):
    """Pairs within 4.5 Å, and a coupling that follows distance, elements and neighbours."""
    finder = NeighborList(cutoff=4.5, full_list=True)
    i, j, shift, d = finder.compute(atoms.positions, atoms.cell.array, True, "ijSd")
    i, j = i.astype(int), j.astype(int)
    size = np.where(atoms.symbols == "W", 0.6, 1.0)
    crowd = np.bincount(i, np.exp(-((d / 2.9) ** 4)), minlength=len(atoms)) - 5
    values = 20 * size[i] * size[j] * np.cos(2 * d) * (1 + 0.03 * (crowd[i] + crowd[j]))
    return np.column_stack([i, j, shift]).astype(int), values


@pytest.mark.slow
def test_property_of_pairs(frames, tmp_path):
    """Both directions of a pair are alike, and errors have the size of the spread."""
    for atoms in frames[:60]:
        atoms.info["exchange_pairs"], atoms.info["exchange"] = couplings(atoms)
    fit = fit_property("nbmotaw", frames[:40], "exchange", n_members=16)
    save(fit.model, tmp_path / "exchange.pt")
    model = FileOutput(tmp_path / "exchange.pt", "exchange")
    off, spread = [], []
    for atoms in frames[40:60]:
        pairs, values = model.of_pairs(atoms)
        known = dict(zip(map(tuple, pairs.tolist()), values.T, strict=True))
        for (i, j, *cell), right in zip(*couplings(atoms), strict=True):
            members = known[i, j, *cell]
            assert members == pytest.approx(known[j, i, *(-c for c in cell)], abs=1e-6)
            off.append(members.mean() - right)
            spread.append(members.std(ddof=1))
    assert np.std(off) < 0.06 * frames[0].info["exchange"].std()
    assert 0.5 < np.std(off) / np.sqrt(np.mean(np.square(spread))) < 1.5
