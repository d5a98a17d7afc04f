"""A trajectory that torch-sim has written, of eight atoms on springs: see torch_sim/make.py."""

from pathlib import Path

import numpy as np
import pytest
from ase.build import bulk

from quorum_md import QuorumError, average, load_runs
from quorum_md.cli import main
from quorum_md.structures.torch_sim import read_torch_sim
from quorum_md.units import thermal_energy_eV

FILE = Path(__file__).with_name("torch_sim") / "springs.h5"
KT_EV = thermal_energy_eV(300)


@pytest.mark.parametrize(
    ("name", "exact", "largest_error"),
    [("pe", 12 * KT_EV, 0.005), ("heat_capacity", 12, 0.8), ("temperature", 300, 5)],
)
def test_averages_are_those_of_springs(name, exact, largest_error):
    result = average(FILE, name, temperature_K=300)
    assert abs(result.mean - exact) < 3 * result.sampling_error < 3 * largest_error
    assert result.verdict == "ok"


def test_frames_have_their_cell_their_energies_and_their_momenta():
    frames = read_torch_sim(FILE)
    sites = bulk("Cu", a=3.6) * (2, 2, 2)
    sites.set_cell(sites.cell @ [[1, 0.2, 0], [0, 1, 0], [0, 0, 1.1]], scale_atoms=True)
    sites.positions += sites.cell.sum(axis=0) / 4
    atoms = frames[-1]
    np.testing.assert_allclose(atoms.cell, sites.cell, atol=1e-5)
    energy_eV = np.square(atoms.positions - sites.positions).sum()
    assert atoms.get_potential_energy() == pytest.approx(energy_eV, rel=1e-4)
    (run,) = load_runs(FILE, temperature_K=300, discard=0)
    kinetic_eV = run.table.column("kinetic_energy").values[-1]
    assert atoms.info["step"] == run.steps[-1] == 10_000
    assert atoms.get_kinetic_energy() == pytest.approx(kinetic_eV, rel=1e-4)


def test_the_temperature_must_be_given_and_a_cut_file_is_refused(tmp_path):
    with pytest.raises(QuorumError, match="give --temperature"):
        load_runs(FILE)
    (tmp_path / "cut.h5").write_bytes(FILE.read_bytes()[:50_000])
    with pytest.raises(QuorumError, match="cut.h5"):
        load_runs(tmp_path / "cut.h5", temperature_K=300)


def test_a_wrong_temperature_is_named_once(capsys, recwarn):
    assert main(["reweight", str(FILE), "--temperature", "400"]) == 0
    printed = capsys.readouterr()
    assert " ".join((printed.out + printed.err).split()).count("but 400 K is used") == 1
    assert "doubtful" in printed.out and not recwarn
