"""Dipoles of wrapped trajectories, and infrared and Raman spectra in absolute units."""

import json
import re

import ase.io
import numpy as np
import pytest
from ase import Atoms

import lammps_like
import quorum_md
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.models.metatomic import FileOutput
from quorum_md.observables import compute, compute_many
from quorum_md.observables.dipoles import Source
from quorum_md.structures.molecules import whole_molecules
from water_like import bonds_of, water

E_C, DA_KG, KT_J = 1.602176634e-19, 1.66053907e-27, 1.380649e-23 * 300


def written(path, frames):
    for step, atoms in enumerate(frames):
        atoms.info["step"] = step
        atoms.wrap()
    ase.io.write(path, frames)
    return path


def dipoles_of(path, source="charges"):
    return compute_many([Source(source, "dipole")], path)[0]


def log_of(folder, n, volume_A3):
    rng = np.random.default_rng(0)
    table = {"Temp": rng.normal(300, 9, n), "PotEng": rng.normal(0, 0.1, n)}
    table["Volume"] = np.full(n, volume_A3)
    script = "units metal\ntimestep 0.002\nthermo_style custom step temp pe vol\n"
    return lammps_like.write(folder, lammps_like.one(None, range(n), table=table), script=script)


@pytest.fixture(scope="module")
def liquid(tmp_path_factory):
    """Independent frames of wrapped water, their log, and the dipoles of their charges."""
    rng, folder = np.random.default_rng(0), tmp_path_factory.mktemp("liquid")
    frames = [water(rng) for _ in range(50)]
    for atoms in frames:
        atoms.set_initial_charges([-0.8, 0.4, 0.4] * 8)
    exact = np.array([0.4 * bonds_of(atoms).sum(axis=(0, 1)) for atoms in frames])
    log = log_of(folder, 50, frames[0].get_volume())
    return written(folder / "run.extxyz", frames), log, exact


def test_molecules_are_whole_in_every_frame(liquid):
    path, log, exact = liquid
    np.testing.assert_allclose(dipoles_of(path).values, exact, atol=1e-6)
    result = quorum_md.average(log, "dielectric_constant:charges", trajectories=path)
    # eight dipoles of 0.4 · 1.18 e Å that point anywhere
    variance = 8 * (0.4 * 1.18e-10 * E_C) ** 2 / 3
    expected = 1 + variance / (8.8541878128e-12 * 6.6e-10**3 * KT_J)
    assert abs(result.mean - expected) < 2.5 * result.sampling_error < 0.4 * expected


def test_chains_are_joined_and_networks_are_not():
    chain = Atoms("C6", [[1.4 * k, 0, 0] for k in (3, 0, 5, 1, 4, 2)], cell=[12, 5, 5], pbc=True)
    charges = np.array([0, 1.0, -1, 0, 0, 0])
    chain.translate([8, 0, 0])
    chain.wrap()
    assert charges @ whole_molecules(chain, charges) == pytest.approx([-7, 0, 0])
    chain.cell[0, 0], chain.positions[:, 0] = 8.4, 1.4 * np.array([3, 0, 5, 1, 4, 2])
    assert whole_molecules(chain, charges) is None


def test_a_proton_beyond_the_middle_of_a_hydrogen_bond():
    x = [[0, 0, 0], [-0.3, 0.9, 0], [1.35, 0, 0], [2.5, 0, 0], [2.9, 0.8, 0.4], [2.9, -0.8, 0.4]]
    dimer, charges = Atoms("OH2OH2", x, cell=[7, 7, 7], pbc=True), np.array([-2.0, 1, 1] * 2)
    dimer.translate([-1, 0, 0])
    dimer.wrap()
    assert charges @ whole_molecules(dimer, charges) == pytest.approx(charges @ x)


def test_a_function_that_jumps_is_refused(liquid):
    def of_positions(atoms):
        return atoms.get_initial_charges() @ atoms.positions

    with pytest.raises(QuorumError, match="jumps by .* dump unwrapped"):
        dipoles_of(liquid[0], of_positions)

    def of_bonds(atoms):
        return 4.803205 * 0.4 * bonds_of(atoms).sum(axis=(0, 1))

    of_bonds.unit = "Debye"
    np.testing.assert_allclose(dipoles_of(liquid[0], of_bonds).values, liquid[2], atol=1e-5)
    with pytest.raises(QuorumError, match="gives 72 numbers, expected 3"):
        dipoles_of(liquid[0], lambda atoms: atoms.positions)


def ions(positions, length_A=9.0):
    return Atoms("NaCl", positions, cell=[length_A] * 3, pbc=True, charges=[1, -1])


def test_ions_are_followed_through_the_borders(tmp_path):
    paths = np.random.default_rng(0).normal(0, 0.5, (60, 2, 3)).cumsum(axis=0)
    paths[:, 0] += np.linspace(0, 30, 60)[:, None] + [4, 4, 4]
    series = dipoles_of(written(tmp_path / "ions.extxyz", [ions(x) for x in paths]))
    exact = paths[:, 0] - paths[:, 1]
    np.testing.assert_allclose(series.values - series.values[0], exact - exact[0], atol=1e-6)
    assert "up to a constant" in series.notes[0]
    with pytest.raises(QuorumError, match="write frames more often"):
        dipoles_of(written(tmp_path / "rare.extxyz", [ions(x) for x in paths[::7]]))
    runs = quorum_md.load_runs(log_of(tmp_path, 60, 729.0)) * 2
    with pytest.raises(QuorumError, match="another constant in each run"):
        quorum_md.average(
            runs, "dielectric_tensor:charges", trajectories=[tmp_path / "ions.extxyz"] * 2
        )


def test_a_breathing_crystal_keeps_its_dipole(tmp_path):
    frames = [ions([[0, 0, 0], [x / 2] * 3], x) for x in (9.0, 9.2, 8.9)]
    assert np.ptp(dipoles_of(written(tmp_path / "npt.extxyz", frames)).values, axis=0).max() < 1e-6
    frames[0].set_initial_charges([1, 1])
    with pytest.raises(QuorumError, match="add up to 2 e"):
        dipoles_of(written(tmp_path / "npt.extxyz", frames))


def test_absolute_intensities_of_an_oscillator(tmp_path):
    """An ion of 23 Da on a spring, with kT in each direction, across the border of the cell."""
    mass_kg, omega, volume_m3 = 23 * DA_KG, 2 * np.pi * 2.99792458e10 * 1500, 9e-10**3
    amplitude_A = 1e10 * np.sqrt(2 * KT_J / mass_kg) / omega
    moves = amplitude_A * np.cos(omega * 2e-15 * np.arange(257)[:, None] + [0, 1, 2])
    path = written(tmp_path / "ion.extxyz", [ions([x, [4.5] * 3]) for x in moves])
    options = {"timestep_fs": 2.0, "temperature_K": 300, "resolution_cm": 131}

    def integral(series):
        wavenumbers, mean = np.array(series.axes[-1].values), series.values.mean(axis=0)
        assert (mean @ wavenumbers) / mean.sum(axis=-1) == pytest.approx(1500, rel=0.005)
        return mean.sum(axis=-1) * wavenumbers[1]

    # the sum rule ∫ nα dω = π q²/(2 ε₀ c m V), here in 1/cm²
    expected = E_C**2 / (4 * 8.8541878128e-12 * 2.99792458e8**2 * mass_kg * volume_m3) * 1e-4
    assert integral(compute("infrared:charges", path, **options)) == pytest.approx(
        expected, rel=0.01
    )

    def polarisability(atoms):
        x = (atoms.positions[0, 0] + 1) % 9 - 1
        return np.diag([3 * x, 0, 0])  # a′ = 1 Å²/√m and γ′ = 3 Å²/√m

    raman = compute("raman", path, of=polarisability, **options)
    assert integral(raman) * 9**3 == pytest.approx([1 / 23, 9 / 23], rel=0.01)
    with pytest.raises(QuorumError, match="state resolution_cm"):
        compute("infrared:charges", path, **options | {"resolution_cm": 1})


def test_shipped_models_give_a_model_error(liquid, tmp_path):
    path, log, _ = liquid
    names = [
        "dielectric_constant:water-dipole,polarisability=water-polarisability",
        "infrared:water-dipole,resolution_cm=1100",
    ]
    words = ["reweight", str(log), "--trajectory", str(path), "--discard", "0"]
    words += [word for name in names for word in ("--observable", name)]
    assert main([*words, "--json", str(tmp_path / "out.json")]) == 0
    report = json.dumps(json.loads((tmp_path / "out.json").read_text()))
    assert all(name in report for name in names)
    model = FileOutput("water-dipole")
    dipoles = np.array([model(atoms) for atoms in ase.io.read(path, ":")])
    np.testing.assert_allclose(dipoles_of(path, model).values, dipoles, atol=1e-9)


def test_a_dipole_is_computed_once_for_all_observables(liquid, monkeypatch):
    path, log, _ = liquid
    steps = []

    def count(self, atoms):
        steps.append(atoms.info["step"])
        return np.zeros((2, 3))

    monkeypatch.setattr(FileOutput, "_as_given", count)
    names = ["infrared:water-dipole,resolution_cm=1000", "dielectric_constant:water-dipole"]
    quorum_md.averages_of(log, names, trajectories=path)
    assert steps == list(range(50))


@pytest.mark.parametrize("stated", ["", ",resolution_cm=1", ",resolution_cm=5000"])
def test_the_resolutions_that_a_message_offers_are_taken(liquid, stated):
    options = {"timestep_fs": 2.0, "temperature_K": 300}
    with pytest.raises(QuorumError, match="state resolution_cm, from") as caught:
        compute(f"infrared:charges{stated}", liquid[0], **options)
    offered = re.findall(r"\((\S+) 1/cm\)", str(caught.value))
    spectra = [
        compute(f"infrared:charges,resolution_cm={x}", liquid[0], **options) for x in offered
    ]
    assert [series.span for series in spectra] == [24, 16]


@pytest.mark.parametrize(
    "name, message",
    [
        ("infrared", "needs a dipole after a colon: water-dipole, model.pt, charges or"),
        ("raman:alpha", "expected water-polarisability, model.pt or my.py"),
        ("infrared:none.pt", "no such model file; .* water-dipole"),
        ("infrered:charges", 'did you mean "infrared"'),
        ("dielectric_constant:water-dipol", "has no column 'water-dipol'"),
    ],
)
def test_misspelt_names(liquid, name, message):
    with pytest.raises(QuorumError, match=message):
        quorum_md.average(liquid[1], name, trajectories=liquid[0])


def test_other_elements_and_vacuum_are_refused_with_advice(tmp_path):
    salt = ions([[0, 0, 0], [2.5, 0, 0]])
    with pytest.raises(QuorumError, match="got the element Na, expected only H O"):
        FileOutput("water-dipole")(salt)
    salt.pbc, salt.cell = False, None
    path = written(tmp_path / "gas.extxyz", [salt.copy() for _ in range(3)])
    with pytest.raises(QuorumError, match="give a molecule a box: --cell"):
        compute("infrared:charges", path, timestep_fs=2.0, temperature_K=300)


def test_the_table_of_a_raman_spectrum_has_wavenumbers(liquid, tmp_path, capsys):
    path, log, _ = liquid
    (tmp_path / "my.py").write_text("def f(atoms):\n    return atoms.positions[:3]\n")
    name, table = f"raman:{tmp_path}/my.py:f,resolution_cm=1100", tmp_path / "raman.dat"
    words = f"reweight {log} --trajectory {path} --discard 0 --observable {name} --table {table}"
    assert main(words.split()) == 0
    wavenumbers = np.arange(9) / (16 * 2e-15 * 2.99792458e10)
    np.testing.assert_allclose(np.loadtxt(table)[:, 2], [*wavenumbers, *wavenumbers])
    assert table.read_text().count("# anisotropic") == 9
    printed = " ".join(capsys.readouterr().out.split())
    assert "segments of 0.032 ps" in printed and "members differ" not in printed
