"""Runs with KOKKOS equal those without it.

The LAMMPS of pip has none, so that it is also imitated. A build for CPUs in mixed precision keeps
a second copy of the atoms, as one for a GPU does.
"""

import numpy as np
import pytest

import pin_tools
from lammps import lammps
from quorum_md.cli import main
from quorum_md.lammps.replica import Replica
from quorum_md.phases import analyse
from quorum_md.units import BOLTZMANN_EV_K
from remd_tools import CUNI, THERMOSTATS, box, remd, rows, write_run

GAS_K = [600, 620]
SOLUTION = """[potential]
script = "in.eam"
elements = ["Cu", "Ni"]
arguments = {arguments}
[state]
temperatures_K = [950, 1050]
[phases]
fcc = {{ structure = "fcc", formula = "CuNi", fractions = [0, 0.5] }}
[goal]
error_meV = 2
[run]
atoms = 108
"""
DYNAMICS = {
    "nvt": THERMOSTATS["nvt"],
    "npt": "fix move all npt temp ${temperature} ${temperature} 0.1 iso ${pressure} ${pressure} 1",
}


@pytest.fixture
def kokkos():
    """The arguments that switch KOKKOS on, with a GPU if it was built for one."""
    with lammps(cmdargs=["-log", "none", "-screen", "none"]) as instance:
        if not instance.has_package("KOKKOS"):
            pytest.skip("this LAMMPS has no KOKKOS")
        is_for_gpus = "cuda" in instance.accelerator_config["KOKKOS"]["api"]
    return ["-k", "on", *(["g", "1"] if is_for_gpus else []), "-sf", "kk"]


@pytest.fixture
def imitated(monkeypatch):
    """The drivers of this process take LAMMPS for one with KOKKOS, and must lose no write."""
    execute = Replica.execute

    def read_atoms(replica):
        return [replica.local(name).tobytes() for name in ("x", "v", "f", "type")]

    def watch(replica, command):
        if command.startswith("run") and "pre no" in command:
            assert read_atoms(replica) == replica.on_device, "a GPU would not see a write"
        execute(replica, command)
        if command.startswith("run"):
            replica.on_device = read_atoms(replica)

    has_style = lammps.has_style
    monkeypatch.setattr(Replica, "uses_kokkos", True)
    monkeypatch.setattr(Replica, "has_second_copy", True)
    monkeypatch.setattr(Replica, "execute", watch)
    monkeypatch.setattr(
        lammps, "has_style", lambda x, *y: has_style(x, y[0], y[1].removesuffix("/kk"))
    )


def write_gas(folder, **tables):
    """An exchange after every other step would cool a gas whose forces did not travel with it."""
    script = "pair_style lj/cut 2\npair_coeff * * 0 1\ntimestep 0.002\nfix move all nve\n"
    script += "fix bath all langevin ${temperature} ${temperature} 0.05 ${seed}\n"
    tables["states"] = {"temperatures_K": GAS_K}
    tables["exchange"] = {"attempts": 1000, "steps": 2}
    return write_run(folder, box("5 5 5"), script, checkpoint={"every": 1000}, **tables)


def assert_keeps_temperatures(folder):
    """New noise after every exchange would make them a fifth too low."""
    assert rows(folder)["kinetic_K"][100:].mean(axis=0) == pytest.approx(GAS_K, rel=0.02)


def test_kicks_in_place_of_written_forces_keep_the_temperatures(imitated, tmp_path):
    assert main(["remd", str(write_gas(tmp_path) / "run.toml")]) == 0
    assert_keeps_temperatures(tmp_path)


@pytest.mark.parametrize(("lost", "name"), [("x", "positions"), ("type", "types")])
def test_a_lammps_that_loses_writes_is_refused(imitated, monkeypatch, tmp_path, capsys, lost, name):
    local = Replica.local
    monkeypatch.setattr(
        Replica, "local", lambda x, y: local(x, y).copy() if y == lost else local(x, y)
    )
    folder = write_run(tmp_path, box(), f"{CUNI}\n{THERMOSTATS['nvt']}")
    assert main(["remd", str(folder / "run.toml")]) == 2
    assert f"KOKKOS does not take the {name}" in capsys.readouterr().err


def compute_solution(folder, arguments=()):
    """Return G in eV per atom of a solution with local swaps, and its error."""
    folder.mkdir()
    (folder / "in.eam").write_text(CUNI)
    (folder / "phases.toml").write_text(SOLUTION.format(arguments=[*arguments]))
    assert main(["phases", str(folder / "phases.toml")]) in (0, 1)
    found = analyse(folder / "phases.toml").free_energy("fcc", 1000, fraction=0.4)
    return found.mean, found.sampling_error


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["imitated", "kokkos"])
def test_the_free_energy_of_a_solution(kind, request, tmp_path):
    if kind == "kokkos":
        request.getfixturevalue(kind)
    plain_eV, error_eV = compute_solution(tmp_path / "plain")
    found_eV, own_eV = compute_solution(tmp_path / kind, request.getfixturevalue(kind) or ())
    assert abs(found_eV - plain_eV) < 3 * np.hypot(error_eV, own_eV) < 0.005


@pytest.mark.parametrize(("dynamics", "n_ranks"), [("nvt", 1), ("npt", 2)])
def test_an_exchange_has_the_same_energies_and_decisions(dynamics, n_ranks, kokkos, tmp_path):
    script = f"{CUNI}\ntimestep 0.002\n{DYNAMICS[dynamics]}\n"
    states = {"pressure_GPa": 1.0} if dynamics == "npt" else {}
    journals = []
    for name, arguments in ("plain", []), ("kokkos", kokkos):
        table = {"arguments": arguments, "ranks_per_replica": n_ranks}
        remd(write_run(tmp_path / name, box(), script, lammps=table, states=states), n_ranks)
        journals.append(rows(tmp_path / name))
    plain, accelerated = journals
    assert "eam/kk" in next((tmp_path / "kokkos").rglob("*.lammps")).read_text()
    assert (plain["replicas"] != plain["after"]).any()
    np.testing.assert_array_equal(accelerated["after"], plain["after"])
    np.testing.assert_allclose(accelerated["energy_eV"], plain["energy_eV"], rtol=0, atol=2e-3)


def test_the_noise_of_its_own_thermostat_keeps_the_temperatures(kokkos, tmp_path):
    remd(write_gas(tmp_path, lammps={"arguments": kokkos}), 1)
    assert_keeps_temperatures(tmp_path)


def test_pinning_has_the_same_crystal_and_holds_its_bias(kokkos, tmp_path):
    steps = dict.fromkeys(("equilibration_steps", "bulk_equilibration_steps", "melt_steps"), 150)
    run = {"thermostat": "nose-hoover", "bulk_steps": 200, "block_steps": 100, **steps}
    run |= {"melt_K": 300.0, "attempts": 1}
    crystals = []
    for name, arguments in ("plain", []), ("kokkos", kokkos):
        tables = {"potential": {"arguments": arguments}, "state": {"temperatures_K": [100.0]}}
        folder = pin_tools.write_run(tmp_path / name, run=run, **tables)
        pin_tools.pin(folder, "run", "run.toml")
        crystals.append(pin_tools.series(folder / "pin" / "solid-0100.0K"))
    for column in ("potential_eV", "volume_A3", "q"):
        np.testing.assert_allclose(crystals[1][column], crystals[0][column], rtol=1e-6)
    pinned = pin_tools.series(folder / "pin" / "pinned-0100.0K-0")
    assert 0 < pinned["bias_eV"].mean() < 5 * BOLTZMANN_EV_K * 100


def test_free_energies_need_a_kokkos_that_can_scale_pair_styles(tmp_path, capsys, monkeypatch):
    monkeypatch.setattr(Replica, "uses_kokkos", True)
    monkeypatch.setattr(lammps, "has_style", lambda *_: False)
    (tmp_path / "in.eam").write_text(CUNI)
    (tmp_path / "phases.toml").write_text(SOLUTION.format(arguments=[]))
    assert main(["phases", str(tmp_path / "phases.toml")]) == 2
    assert "has no hybrid/scaled for KOKKOS" in capsys.readouterr().err
