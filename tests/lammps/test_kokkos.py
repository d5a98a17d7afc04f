"""Runs with KOKKOS on a CPU equal those without it. The LAMMPS of pip has no KOKKOS."""

from types import SimpleNamespace

import numpy as np
import pytest

import pin_tools
from lammps import lammps
from quorum_md.cli import main
from quorum_md.lammps.replica import Replica
from quorum_md.units import BOLTZMANN_EV_K
from remd_tools import CUNI, THERMOSTATS, box, remd, rows, write_run

KOKKOS = ["-k", "on", "-sf", "kk"]
DYNAMICS = {
    "nvt": THERMOSTATS["nvt"],
    "npt": "fix move all npt temp ${temperature} ${temperature} 0.1 iso ${pressure} ${pressure} 1",
}


@pytest.fixture
def kokkos():
    with lammps(cmdargs=["-log", "none", "-screen", "none"]) as instance:
        if not instance.has_package("KOKKOS"):
            pytest.skip("this LAMMPS has no KOKKOS")


@pytest.mark.parametrize(
    ("precision", "n_gpus", "is_accepted"),
    [("double", 0, True), ("double", 1, False), ("mixed", 0, False)],
)
def test_only_a_build_with_one_copy_of_the_atoms_is_accepted(precision, n_gpus, is_accepted):
    replica = Replica(None, "", None, {})
    replica.lmp = SimpleNamespace(
        accelerator_config={"KOKKOS": {"precision": [precision]}},
        extract_setting={"kokkos_ngpus": n_gpus}.get,
    )
    assert replica._shares_memory_with_kokkos() == is_accepted


@pytest.mark.usefixtures("kokkos")
@pytest.mark.parametrize(("dynamics", "n_ranks"), [("nvt", 1), ("npt", 2)])
def test_an_exchange_has_the_same_energies_and_decisions(dynamics, n_ranks, tmp_path):
    script = f"{CUNI}\ntimestep 0.002\n{DYNAMICS[dynamics]}\n"
    states = {"pressure_GPa": 1.0} if dynamics == "npt" else {}
    journals = []
    for name, arguments in ("plain", []), ("kokkos", KOKKOS):
        table = {"arguments": arguments, "ranks_per_replica": n_ranks}
        remd(write_run(tmp_path / name, box(), script, lammps=table, states=states), n_ranks)
        journals.append(rows(tmp_path / name))
    plain, accelerated = journals
    assert "eam/kk" in next((tmp_path / "kokkos").rglob("*.lammps")).read_text()
    assert (plain["replicas"] != plain["after"]).any()
    np.testing.assert_array_equal(accelerated["after"], plain["after"])
    np.testing.assert_allclose(accelerated["energy_eV"], plain["energy_eV"], rtol=0, atol=1e-6)


@pytest.mark.usefixtures("kokkos")
def test_the_noise_of_its_own_thermostat_keeps_the_temperatures(tmp_path):
    """An exchange after every other step would cool a gas whose forces did not travel with it."""
    kelvins = np.array([600, 620])
    script = "pair_style lj/cut 2\npair_coeff * * 0 1\ntimestep 0.002\nfix move all nve\n"
    script += "fix bath all langevin ${temperature} ${temperature} 0.01 ${seed}\n"
    tables = {
        "lammps": {"arguments": KOKKOS},
        "states": {"temperatures_K": kelvins.tolist()},
        "exchange": {"attempts": 1000, "steps": 2},
        "checkpoint": {"every": 1000},
    }
    remd(write_run(tmp_path, box(), script, **tables), 1)
    assert rows(tmp_path)["kinetic_K"][50:].mean(axis=0) == pytest.approx(kelvins, rel=0.02)


@pytest.mark.usefixtures("kokkos")
def test_pinning_has_the_same_crystal_and_holds_its_bias(tmp_path):
    steps = dict.fromkeys(("equilibration_steps", "bulk_equilibration_steps", "melt_steps"), 150)
    run = {"thermostat": "nose-hoover", "bulk_steps": 200, "block_steps": 100, **steps}
    run |= {"melt_K": 300.0, "attempts": 1}
    crystals = []
    for name, arguments in ("plain", []), ("kokkos", KOKKOS):
        tables = {"potential": {"arguments": arguments}, "state": {"temperatures_K": [100.0]}}
        folder = pin_tools.write_run(tmp_path / name, run=run, **tables)
        pin_tools.pin(folder, "run", "run.toml")
        crystals.append(pin_tools.series(folder / "pin" / "solid-0100.0K"))
    for column in ("potential_eV", "volume_A3", "q"):
        np.testing.assert_allclose(crystals[1][column], crystals[0][column], rtol=1e-6)
    pinned = pin_tools.series(folder / "pin" / "pinned-0100.0K-0")
    assert 0 < pinned["bias_eV"].mean() < 5 * BOLTZMANN_EV_K * 100


@pytest.mark.usefixtures("kokkos")
def test_free_energies_refuse_it(tmp_path, capsys):
    (tmp_path / "in.lj").write_text(pin_tools.LJ)
    text = f'[potential]\nscript = "in.lj"\nelements = ["Ar"]\narguments = {KOKKOS}\n'
    (tmp_path / "phases.toml").write_text(f'{text}[search]\nformula = "Ar"\n')
    assert main(["phases", str(tmp_path / "phases.toml")]) == 2
    assert "cannot use KOKKOS" in capsys.readouterr().err
