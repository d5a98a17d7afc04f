"""The momenta and elements in extended XYZ show its ensemble; frames of GPUMD find their rows."""

import numpy as np
import pytest

from quorum_md.analysis import averages_of, load_runs
from quorum_md.errors import QuorumError, QuorumWarning
from quorum_md.runs import frame_evidence
from quorum_md.runs.pool import pooled
from quorum_md.units import BOLTZMANN_EV_K

N_ATOMS = 8
N_FRAMES = 800
KELVIN = 600.0
KT_EV = BOLTZMANN_EV_K * KELVIN
COPPER_DA = 63.546


def write_frames(path, energies_eV, momenta=None, species=None):
    columns = "species:S:1:pos:R:3" + (":momenta:R:3" if momenta is not None else "")
    with open(path, "w") as file:
        for k, energy_eV in enumerate(energies_eV):
            file.write(f'{N_ATOMS}\nLattice="5 0 0 0 5 0 0 0 5" Properties={columns} ')
            file.write(f"energy={energy_eV:.8f}\n")
            for atom in range(N_ATOMS):
                numbers = [atom / 2, 1, 1, *(() if momenta is None else momenta[k, atom])]
                print("Cu" if species is None else species[k][atom], *numbers, file=file)
    return path


def draw_canonical(n_moving=N_ATOMS):
    """Independent potential energies of 24 springs, and Maxwell's momenta of the moving atoms."""
    rng = np.random.default_rng(3)
    momenta = rng.normal(0, np.sqrt(COPPER_DA * KT_EV), (N_FRAMES, N_ATOMS, 3))
    momenta[:, n_moving:] = 0
    return rng.gamma(12, KT_EV, N_FRAMES), momenta


@pytest.mark.parametrize("n_moving", [N_ATOMS, 5])
def test_canonical_momenta_give_no_doubt(tmp_path, n_moving):
    path = write_frames(tmp_path / "md.extxyz", *draw_canonical(n_moving))
    (run,) = load_runs(path, temperature_K=KELVIN)
    result = run.reweight("heat_capacity")
    assert result.verdict == "ok" and abs(result.mean - 12) < 3 * result.sampling_error
    assert run.momenta.capacity_kB == pytest.approx(1.5 * n_moving / N_ATOMS, rel=0.04)


def test_a_centre_of_mass_at_rest_gives_no_doubt(tmp_path):
    energies_eV, momenta = draw_canonical()
    momenta -= momenta.mean(axis=1, keepdims=True)
    (run,) = load_runs(
        write_frames(tmp_path / "md.extxyz", energies_eV, momenta), temperature_K=KELVIN
    )
    assert run.table.column("temperature").values.mean() == pytest.approx(KELVIN, rel=0.025)
    assert run.reweight("energy").verdict == "ok"


@pytest.mark.parametrize("given_K", [300, 530, 700])
def test_a_wrong_temperature(tmp_path, given_K):
    path = write_frames(tmp_path / "md.extxyz", *draw_canonical())
    with pytest.warns(QuorumWarning, match=r"averages to (59|60)\d ±"):
        (run,) = load_runs(path, temperature_K=given_K)
    assert run.reweight("energy").reason_kinds == ["wrong_ensemble"]


def test_momenta_at_constant_total_energy(tmp_path):
    momenta = draw_canonical()[1]
    energies_eV = -(momenta**2).sum(axis=(1, 2)) / (2 * COPPER_DA)
    (run,) = load_runs(
        write_frames(tmp_path / "md.extxyz", energies_eV, momenta), temperature_K=600
    )
    assert run.reweight("heat_capacity").reason_kinds == ["wrong_ensemble"]


def test_momenta_that_monte_carlo_leaves_alone_say_nothing(tmp_path):
    energies_eV, momenta = draw_canonical()
    path = write_frames(tmp_path / "mc.extxyz", energies_eV, 3 * momenta[np.zeros(N_FRAMES, int)])
    assert load_runs(path, temperature_K=KELVIN)[0].reweight("energy").verdict == "ok"


@pytest.mark.parametrize("chunk_bytes", [300, 1 << 24])
def test_a_changing_composition_has_a_chemical_potential(tmp_path, monkeypatch, chunk_bytes):
    monkeypatch.setattr(frame_evidence, "CHUNK_BYTES", chunk_bytes)
    is_gold = np.random.default_rng(4).random((N_FRAMES, N_ATOMS)) < 0.3
    is_gold[:5] = False
    species = np.where(is_gold, "Au", "Cu")
    path = write_frames(tmp_path / "mc.extxyz", 0.3 * is_gold.sum(axis=1), species=species)
    (run,) = load_runs(path, temperature_K=KELVIN, discard=5)
    result = run.reweight("energy")
    assert result.verdict == "ok" and abs(result.mean - 0.72) < 3 * result.sampling_error
    assert run.relaxation.rarest == (pytest.approx(0.3 * N_FRAMES, rel=0.06), "Cu")
    with pytest.raises(QuorumError, match="composition"):
        run.reweight("heat_capacity")
    with pytest.raises(QuorumError, match="composition"):
        pooled([run], 640.0)


def test_few_swaps_at_a_fixed_composition(tmp_path):
    species = np.tile(["Au", "Cu"], (N_FRAMES, N_ATOMS // 2))
    species[N_FRAMES // 2 :, :2] = "Cu", "Au"
    path = write_frames(tmp_path / "mc.extxyz", draw_canonical()[0], species=species)
    (run,) = load_runs(path, temperature_K=KELVIN)
    assert not run.biases and run.reweight("heat_capacity").reason_kinds == ["few_swaps"]


@pytest.mark.parametrize(
    ("row_steps", "frame_steps", "stride"),
    [(100, 400, None), (100, 400, 400), (300, 100, None), (300, 100, 100), (100, 100, 100)],
)
def test_frames_of_gpumd_at_another_interval(tmp_path, row_steps, frame_steps, stride):
    """Each frame has its own step as the position of its atom, so that a wrong row shows."""
    steps = np.arange(100, 24001, 100)
    energies_eV = dict(
        zip(steps, np.random.default_rng(5).gamma(12, KT_EV, len(steps)), strict=True)
    )
    row_energies_eV = np.array([energies_eV[x] for x in steps if x % row_steps == 0])
    for k in range(2):
        rows = np.zeros((len(row_energies_eV), 12))
        rows[:] = KELVIN, 1, *[0] * 7, 5, 5, 5
        rows[:, 2] = (1 + 0.01 * k) * row_energies_eV
        np.savetxt(tmp_path / f"observer{k}.out", rows)
    head = 'Lattice="5 0 0 0 5 0 0 0 5" Properties=species:S:1:pos:R:3'
    frames = (
        f"1\n{head} energy={x}\nCu {x} 0 0\n"
        for k, x in energies_eV.items()
        if k % frame_steps == 0
    )
    (tmp_path / "observer0.xyz").write_text("".join(frames))
    (tmp_path / "x.py").write_text("def x(atoms):\n    return atoms.positions[0, 0]\n")
    runs = load_runs(tmp_path / "observer0.out", temperature_K=KELVIN, stride=stride, discard=0)
    (section,) = averages_of(
        runs,
        [f"{tmp_path / 'x.py'}:x"],
        trajectories=[[tmp_path / "observer0.xyz"]],
        reading={"every": stride},
    )
    (part,), ((observable, _),) = section.parts, section.results
    assert len(part.steps) == 24000 // max(row_steps, frame_steps)
    assert runs[0].stride == (row_steps if stride else 1)
    np.testing.assert_allclose(observable.values, part.energies_eV[:, 0])
