"""The inputs for Spirit: their text, and what Spirit itself makes of them."""

from dataclasses import replace
from pathlib import Path

import numpy as np
import pytest
from ase import Atoms
from ase.build import bulk
from ase.io import read, write

from quorum_md.cli import main
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.magnetism import Couplings, magnons, read_couplings, write_spirit

TB2J = Path(__file__).with_name("tb2j")
HBAR_MEV_PS, G_OF_SPIRIT = 0.6582119569, 2.00231930436


def rows_after(heading, path):
    lines = path.read_text().splitlines()
    start = next(k for k, line in enumerate(lines) if line.startswith(heading))
    return np.loadtxt(lines[start + 2 :][: int(lines[start].split()[1])], ndmin=2)


def test_couplings_of_tb2j(tmp_path):
    """Each pair once, with twice its J and D."""
    couplings = read_couplings([str(TB2J / "0.9.22-merged-k1.out")])
    with pytest.warns(QuorumWarning, match="up to 0.3 meV is left out"):
        (path,) = write_spirit(couplings, tmp_path)
    pairs = rows_after("n_interaction_pairs", path)
    assert pairs[:, :6].tolist() == [[0, 1, -1, 0, 0, -4], [0, 1, 0, 0, 0, 20.6]]
    assert pairs[:, 6:7] * pairs[:, 7:] == pytest.approx(np.array([[0, -1, 0.2], [0.2, 0.4, 0.6]]))
    exact = np.array([[0, 5, 0, 0.6, 0.8], [1, 2, 0, 0.6, 0.8]])
    assert abs(rows_after("n_anisotropy", path)) == pytest.approx(exact)
    assert {"mu_s 3.1 3", "boundary_conditions 1 0 0"} < {*path.read_text().splitlines()}


def test_only_unchanged_files_are_replaced(tmp_path):
    """Members of an earlier committee go, unless somebody has edited them."""
    pairs = np.array([[0, 0, 5, 0, 0]])
    three = Couplings(Atoms("Fe", cell=[3, 3, 3]), pairs, np.tile(np.eye(3), (3, 1, 1, 1)))
    two = replace(three, tensors_eV=three.tensors_eV[:2], anisotropy_eV=np.zeros((3, 3)))
    one = replace(two, tensors_eV=two.tensors_eV[:1], anisotropy_eV=np.zeros((3, 3)), moments_muB=2)
    write_spirit(three, tmp_path, moments_muB=2)[1].unlink()  # the later ones go too
    assert write_spirit(one, tmp_path, moments_muB=2) == list(tmp_path.iterdir())
    write_spirit(three, tmp_path, moments_muB=2)
    paths = write_spirit(two, tmp_path, moments_muB=2, n_spins=4)
    assert [x.stem for x in paths] == ["mean", "member-0", "member-1"]
    assert sorted(tmp_path.iterdir()) == paths
    assert "n_basis_cells 12 1 1" in paths[0].read_text()  # Spirit would drop the pair
    paths[2].write_text(paths[2].read_text() + "llg_damping 0.1\n")
    before = [x.read_text() for x in paths]
    with pytest.raises(QuorumError, match=r"member-1\.cfg: already holds"):
        write_spirit(three, tmp_path, moments_muB=3)
    assert [x.read_text() for x in paths] == before


def energies_by_spirit_meV(path, directions, wave_per_A, n_steps=3000):
    """Start a small wave about `directions` (N, 3), and run undamped dynamics in Spirit.

    Returns the positive ħω of the motion exp(i q·r − iωt), from a linear fit of each frame's
    amplitudes to those of the frame before.
    """
    from spirit import geometry, parameters, simulation, state, system

    with state.State(str(path), quiet=True) as run:
        parameters.llg.set_damping(run, 0)
        parameters.llg.set_convergence(run, 0)
        parameters.llg.set_output_general(run, any=False)
        spins, phases = system.get_spin_directions(run), geometry.get_positions(run) @ wave_per_A
        n = len(directions)
        phases = np.exp(1j * phases).reshape(-1, n, 1)
        frames = np.array([np.linalg.svd(x[None])[2][1:] for x in directions])  # across each spin
        sizes = np.random.default_rng(0).normal(size=(n, 2, 2)) @ [1, 1j]
        start = directions + 1e-5 * (phases * np.einsum("is,isa->ia", sizes, frames)).real
        spins[:] = (start / np.linalg.norm(start, axis=2, keepdims=True)).reshape(-1, 3)
        amplitudes, stride = [], 20
        for _ in range(n_steps // stride):
            waves = (spins.reshape(-1, n, 3) / phases).mean(axis=0)
            amplitudes.append(np.einsum("ia,isa->is", waves, frames).ravel())
            method = simulation.METHOD_LLG, simulation.SOLVER_RK4
            simulation.start(run, *method, n_iterations=stride, n_iterations_log=stride)
        step_ps = stride * parameters.llg.get_timestep(run)
    factors = np.linalg.eigvals(np.linalg.lstsq(amplitudes[:-1], amplitudes[1:], rcond=None)[0])
    assert abs(factors) == pytest.approx(1, abs=1e-4)
    return np.sort(-np.angle(factors))[n:] * HBAR_MEV_PS / step_ps


@pytest.fixture
def spirit(tmp_path, monkeypatch):
    pytest.importorskip("spirit")
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
def test_spirit_finds_the_energy_of_each_member(spirit):
    """The files of the command, for bcc iron with two shells."""
    write("fe.cif", bulk("Fe", a=2.87))
    Path("j.dat").write_text("2.485 16 19\n2.87 11 10\n")
    words = "curie j.dat --structure fe.cif --moments 2.2 --spins 216 --spirit out"
    assert main(words.split()) == 0
    cell = read("fe.cif")
    wave = 2 * np.pi * np.array([1, 2, 0]) / 6 @ cell.cell.reciprocal()
    couplings = read_couplings(["j.dat"], cell)
    ours = magnons(couplings, moments_muB=2.2, g_factor=G_OF_SPIRIT, path=wave).energies_meV
    assert ours.model_error > 0.03 * ours.mean
    for name, energy in zip(
        ("mean", "member-0", "member-1"), [ours.mean, *ours.members], strict=True
    ):
        theirs = energies_by_spirit_meV(f"out/{name}.cfg", np.array([[0, 0, 1.0]]), wave)
        assert theirs == pytest.approx(energy[0], rel=1e-5)


@pytest.mark.slow
@pytest.mark.parametrize("between_meV", [8, -8])
def test_spirit_finds_the_energies_with_dm_vectors(spirit, between_meV):
    """A ferro- and a ferrimagnet without any symmetry: canted, and unlike to the left and right."""
    rng = np.random.default_rng(1)
    atoms = Atoms("FeCo", [[0, 0, 0], [1.4, 1.7, 1.2]], cell=[3, 3.2, 3.4, 80, 95, 100], pbc=True)
    pairs = np.array([[0, 1, 0, 0, 0], [0, 1, -1, 0, 0], [1, 0, 0, 1, 1], [0, 0, 0, 0, 1]])
    twists = np.cross(rng.normal(size=(4, 1, 3)), np.eye(3))
    tensors = np.array([between_meV] * 3 + [5])[:, None, None] * np.eye(3) + twists
    single = 0.3 * rng.normal(size=(2, 3, 3)) + 2 * np.outer([0, 0.6, 0.8], [0, 0.6, 0.8])
    moments_muB = np.array([3.0, 1.5 * np.sign(between_meV)])
    couplings = Couplings(atoms, pairs, 1e-3 * tensors[None], 1e-3 * single, moments_muB)
    (path,) = write_spirit(couplings, "out", n_spins=128)
    wave = 2 * np.pi * np.array([1, 0, 1]) / 4 @ atoms.cell.reciprocal()
    ours = magnons(couplings, g_factor=G_OF_SPIRIT, path=np.array([wave, -wave]))
    spins = ours.moments_muB / [[3.0], [1.5]]
    assert ours.energies_meV.verdict == "ok" and abs(spins[0] @ spins[1]) < 0.9999
    assert abs(np.diff(ours.energies_meV.mean, axis=0)).max() > 0.1
    for sign, energies in zip((1, -1), ours.energies_meV.mean, strict=True):
        theirs = energies_by_spirit_meV(path, spins, sign * wave)
        assert theirs == pytest.approx(energies, rel=1e-5)
