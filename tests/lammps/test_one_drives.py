"""A member or a script drives in every engine, and the results are those of the committee.

The members are multiples of one potential, so that their energies are known from the driver's.
"""

import shutil
from contextlib import chdir

import harmonic_crystal
import numpy as np
import pytest
from mpi4py import MPI

import ipi_tools
import pin_tools
import remd_tools
from lammps_tools import NIOBIUM, run_lammps
from morse_members import choose_keys, read_counts, write_members
from quorum_md import phases
from quorum_md.analysis import load_runs
from quorum_md.cli import main
from quorum_md.diagram.free_energy import compute_momentum_term_eV
from quorum_md.diagram.vacancy import estimate_images_eV
from quorum_md.errors import QuorumError
from quorum_md.lammps import plugin
from quorum_md.lammps.potential import PotentialTable, of_model
from quorum_md.models import Calibrated, load_potential
from quorum_md.models.one_member import choose_driver
from quorum_md.models.potential import Question
from quorum_md.pinning.jobs import read_job
from quorum_md.units import BOLTZMANN_EV_K as K
from toml_tools import to_toml
from toy_models import LocalAlloy, export

FACTORS = np.array([1.0, 1.1, 1.04, 1.14])
FCC = {"structure": "fcc", "formula": "Ar"}


@pytest.fixture(autouse=True)
def built():
    plugin.build()


def write_multiples(folder, depth_eV=0.3, *shape, factors=FACTORS):
    write_members(folder, [[depth_eV * x, *(shape or (1.4, 2.7, 4.0))] for x in factors])


def run_command(folder, words):
    with chdir(folder):
        return main(words.split())


# --- The potential --------------------------------------------------------------------------------


@pytest.mark.parametrize("kind", ["plain", "calibrated", "aligned"])
def test_forces_are_the_drivers_and_members_the_committees(tmp_path, kind):
    write_multiples(tmp_path)
    source = tmp_path / "members.py"
    committee = load_potential(Calibrated(source, 2.0) if kind == "calibrated" else source)
    committee.aligns = kind == "aligned"
    beads = [ipi_tools.argon(rattle_A=x) for x in (0.1, 0.2)]
    found = choose_driver(committee, 1).evaluate(beads, virial=True)
    for own, whole in zip(found, committee.evaluate(beads, virial=True), strict=True):
        factor = FACTORS[1] / FACTORS.mean()
        np.testing.assert_allclose(own.forces_eV_A, factor * whole.forces_eV_A)
        np.testing.assert_allclose(own.virial_eV, factor * whole.virial_eV)
        np.testing.assert_allclose(own.member_energies_eV, whole.member_energies_eV)
        assert kind == "calibrated" or np.isclose(own.energy_eV, whole.member_energies_eV[1])


def test_swaps_get_the_local_energies_of_the_driver(tmp_path):
    for k in (1, 2):
        module = LocalAlloy(3.6, [0.05, -0.3, 0.1, 0.4, 0.0], 36, [k / 2], "")
        export(module, tmp_path / f"{k}.pt", [18, 36], 3.6, ensemble=False)
    committee = load_potential(str(tmp_path / "*.pt"))
    atoms = ipi_tools.argon(rattle_A=0.1)
    whole, own = (x.frozen(atoms) for x in (committee, choose_driver(committee, 1)))
    asked = atoms.numbers, [Question(whole.near[0], [0], [36])]
    np.testing.assert_allclose(own.answers(*asked)[0], whole.answers(*asked)[0][:, [1, 1]])
    np.testing.assert_allclose(own.totals(atoms.numbers), whole.totals(atoms.numbers)[:, [1, 1]])


@pytest.mark.parametrize(
    "keys",
    [
        {"model": "m", "driven_by": "script"},
        {"model": "m", "driven_by": -1},
        {"script": "s", "driven_by": 0},
        {"model": "m", "script": "s", "driven_by": 0},
        {"script": "s", "device": "cuda"},
        {"model": "m", "device": "cuda 1"},
    ],
)
def test_keys_that_do_not_fit(keys):
    with pytest.raises(QuorumError, match=[*keys][-1]):
        PotentialTable(**keys)


def test_a_run_may_continue_on_another_device_but_not_with_another_driver(tmp_path):
    plain, placed, driven = (
        of_model(tmp_path, PotentialTable("m*.pt", elements=("Ar",), **keys))
        for keys in ({}, {"device": "cuda"}, {"driven_by": 0})
    )
    assert "device cuda" in placed.text and "device cuda" in placed.commands[0]
    assert placed.fingerprint() == plain.fingerprint() != driven.fingerprint()
    for name in ("m1.pt", "m2.pt"):
        (tmp_path / name).touch()
    assert plain.describe_files()[0].endswith(f"{tmp_path}/m1.pt, {tmp_path}/m2.pt")


# --- Engines --------------------------------------------------------------------------------------

DYNAMICS = """pair_coeff * * Nb
compute members all pair quorum
velocity all create 300 1
fix move all nvt temp 300 300 0.1
thermo_style custom step temp pe c_members[*]
thermo_modify format float %.15g
thermo 10
"""


@pytest.mark.parametrize("ranks", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_the_pair_style(tmp_path, ranks):
    write_multiples(tmp_path)
    script = f"{NIOBIUM}pair_style quorum members.py driven_by 1\n{DYNAMICS}run 100"
    run_lammps(script, tmp_path, ranks, "-log", "log.lammps")
    assert read_counts(tmp_path) == {"L": 1, "0": 11, "1": 101, "2": 11, "3": 11}
    (run,) = load_runs(tmp_path / "log.lammps", discard=0)
    np.testing.assert_allclose(run.energies_eV, np.outer(run.reference, FACTORS / FACTORS[1]))
    with pytest.raises(QuorumError, match="a member drove"):
        load_runs(tmp_path / "log.lammps", driven_by="mean")


def test_a_member_of_one_file_drives(tmp_path, lj_file):
    """A file with `energy_ensemble` gives the run of the file of that member alone."""
    assert main(["import", str(lj_file), "--member", "3", "-o", str(tmp_path / "one.pt")]) == 0
    runs = []
    for style in (f"{lj_file} driven_by 3", "one.pt"):
        dynamics = DYNAMICS if "driven_by" in style else DYNAMICS.replace(" c_members[*]", "")
        script = f"{NIOBIUM}pair_style quorum {style}\n{dynamics}run 40".replace(" Nb", " Ar")
        run_lammps(script, tmp_path, 1, "-log", "log.lammps")
        runs += load_runs(tmp_path / "log.lammps", discard=0)
    driven, alone = runs
    np.testing.assert_allclose(driven.energies_eV[:, 3], alone.energies_eV[:, 0], rtol=1e-8)
    np.testing.assert_allclose(driven.reference, alone.energies_eV[:, 0], rtol=1e-8)
    assert np.ptp(driven.energies_eV, axis=1).min() > 0.01 and np.ptp(driven.reference) > 0.01


@pytest.mark.parametrize(
    ("style", "more", "said"),
    [
        ("members.py driven_by 4", "", "from 0 to 3"),
        ("members.py driven_by first", "", "expected mean"),
        ("nbmotaw3 driven_by 0", "", "quorum import"),
        ("members.py driven_by 0 deviation 1 out", "", "forces of all members"),
        ("members.py driven_by 0", "fix s all pair 1 quorum spread 0", "needs all members"),
    ],
)
def test_refusals_of_the_pair_style(tmp_path, style, more, said):
    write_multiples(tmp_path)
    script = f"{NIOBIUM}pair_style quorum {style}\n{DYNAMICS}{more}\nrun 0"
    assert said in run_lammps(script, tmp_path, check=False).errors[0]


@pytest.mark.slow
def test_i_pi(tmp_path):
    write_multiples(tmp_path)
    ipi_tools.argon(a_A=3.8).write(tmp_path / "start.xyz")
    field = ipi_tools.direct(model="members.py", driven_by=1)
    text = ipi_tools.simulation(force_field=field, systems=ipi_tools.system(), steps=200, stride=20)
    ipi_tools.run_input(tmp_path, text)
    counts = read_counts(tmp_path)
    assert counts["L"] == 1 and counts["1"] > 200 and counts["0"] < 25
    (run,) = load_runs(tmp_path / "input.xml", discard=0)
    expected_eV = np.outer(run.reference, FACTORS / FACTORS[1])
    np.testing.assert_allclose(run.energies_eV, expected_eV, rtol=1e-6)


def test_a_client_evaluates_only_the_driver(tmp_path, capsys):
    write_multiples(tmp_path)
    ipi_tools.argon(a_A=3.8).write(tmp_path / "start.xyz")
    words = "client --unix none --prefix ./ --wait 0 --model members.py --template start.xyz"
    run_command(tmp_path, f"{words} --driven-by 2")
    assert "quorum score --driven-by 2" in capsys.readouterr().err
    assert {*read_counts(tmp_path)} == {"L", "2"}


@pytest.mark.parametrize(
    ("driver", "ranks"),
    [
        (0, 1),
        ("script", 1),
        *(pytest.param(*x, marks=pytest.mark.slow) for x in [("mean", 1), ("script", 2)]),
    ],
)
def test_replica_exchange_with_a_bias(tmp_path, driver, ranks):
    write_multiples(tmp_path)
    bias = "\nfix hold all spring/self 1\nfix_modify hold energy yes\n"
    remd_tools.write_run(
        tmp_path,
        remd_tools.box("2 2 2", more="change_box all triclinic xy final 0.4 remap units box"),
        remd_tools.THERMOSTATS["langevin"] + bias,
        potential=choose_keys(driver) | {"ranks_per_job": ranks},
        exchange={"attempts": 4, "steps": 20},
        checkpoint={"every": 2},
        output={"columns": ["f_hold"]},
    )
    assert "weights.txt" in remd_tools.remd(tmp_path, ranks)
    counts = read_counts(tmp_path)
    assert counts["L"] == 1
    assert counts["3"] > 320 if driver == "mean" else counts["3"] < 50
    rows = remd_tools.rows(tmp_path)
    factors = FACTORS / (FACTORS.mean() if driver == "mean" else 1)
    expected_eV = (rows["energy_eV"][..., None] - rows["columns"]) * factors + rows["columns"]
    np.testing.assert_allclose(rows["members_eV"], expected_eV)
    write_members(tmp_path / "new", [[0.3 * x**2, 1.4, 2.7, 4.0] for x in FACTORS])
    shutil.copy(tmp_path / "new" / "weights.txt", tmp_path)
    remd_tools.change(tmp_path, "attempts = 4", "attempts = 6")
    assert "change weights.txt back" in remd_tools.remd(tmp_path, ranks, "--resume", code=2)


def average_energy(folder, seed):
    """Return the energy of a harmonic crystal of 32 atoms at 50 K, from a replica exchange."""
    remd_tools.write_run(
        folder,
        remd_tools.box("2 2 2", 3 * 2**0.5),
        remd_tools.THERMOSTATS["langevin"] + "\ntimestep 0.002",
        potential=choose_keys("script"),
        states={"temperatures_K": [50, 55]},
        exchange={"attempts": 400, "steps": 50, "seed": seed},
        checkpoint={"every": 400},
    )
    assert run_command(folder, "remd run.toml") == 0
    run = load_runs(folder / "remd" / "records.h5")[0]
    return run.average(run.observable("potential"))


@pytest.mark.slow
def test_averages_of_the_committee_over_seeds(tmp_path):
    """The thermal energy of the driver's frames is 7 % too high."""
    exact_eV = 192 * harmonic_crystal.bond(3.0)[0] * FACTORS + 46.5 * K * 50
    scores = []
    for seed in range(10):
        write_multiples(tmp_path / str(seed), 8, 0.5, 3, 3.6)
        found = average_energy(tmp_path / str(seed), seed)
        assert {*found.reason_kinds} <= {"short_run"}  # the runs are near that limit
        assert found.model_error == pytest.approx(exact_eV.std(ddof=1), abs=0.004)
        scores.append((found.mean - exact_eV.mean()) / found.sampling_error)
    assert abs(np.mean(scores)) < 3 / 10**0.5 and 0.4 < np.std(scores, ddof=1) < 1.7


@pytest.mark.parametrize("engine", ["lammps", "i-pi"])
@pytest.mark.parametrize("driver", [0, "script"])
def test_a_job_of_pinning(tmp_path, engine, driver):
    write_multiples(tmp_path, 0.02, 1.5, 3.85, 5.0)
    keys = choose_keys(driver) | {"engine": engine, "timestep_fs": 10}
    lengths = {"bulk_steps": 200, "block_steps": 100, "interval_steps": 20}
    pin_tools.write_run(tmp_path, potential=keys, run=lengths)
    pin_tools.pin(tmp_path, "run", "run.toml", "--only", "1")
    counts = read_counts(tmp_path)
    assert counts["L"] == 1 and counts["3"] < 30
    job = read_job(next((tmp_path / "pin").glob("solid*")))
    np.testing.assert_allclose(job.members_eV, np.outer(job["potential_eV"], FACTORS))
    assert job.needs_centring


# --- Free energies --------------------------------------------------------------------------------


def write_phases(folder, potential, phase=FCC, **tables):
    tables = {"state": {"temperatures_K": [40, 60]}, "goal": {"error_meV": 1}} | tables
    tables = {"potential": potential, "phases.fcc": phase, "run": {"atoms": 32}} | tables
    (folder / "phases.toml").write_text(to_toml(tables))
    return str(folder / "phases.toml")


def compute_diagram(*arguments, **tables):
    path = write_phases(*arguments, **tables)
    assert phases.run(path, MPI.COMM_WORLD) == 0
    return phases.analyse(path)


def compute_exact_eV(factors, kelvin):
    """Return g of the harmonic crystal with its energy multiplied by some factors."""
    at_rest_eV = 6 * harmonic_crystal.bond(3.0)[0]
    own_eV = harmonic_crystal.g_of_atom_eV(kelvin, 0) + compute_momentum_term_eV(39.948, K * kelvin)
    return own_eV + (factors - 1) * at_rest_eV + 1.5 * K * kelvin * np.log(factors)


@pytest.mark.parametrize("driver", [pytest.param(0, marks=pytest.mark.slow), "script"])
def test_a_harmonic_crystal_has_the_free_energies_of_its_committee(tmp_path, driver):
    write_multiples(tmp_path, 8, 0.5, 3, 3.6)
    diagram = compute_diagram(tmp_path, choose_keys(driver))
    found = diagram.free_energy("fcc", 50)
    exact_eV = compute_exact_eV(FACTORS.mean(), 50)
    assert abs(found.mean - exact_eV) < 2.5 * found.sampling_error < 3e-4
    shifts_eV = compute_exact_eV(FACTORS, 50) - exact_eV
    shifts_eV -= K * 50 / 32 * np.log(FACTORS / FACTORS.mean())  # the box has 3N − 2 modes
    assert found.members - found.mean == pytest.approx(shifts_eV, abs=3 * found.model_error_noise)
    assert found.model_error_noise < 2e-5
    assert found.verdict == "ok"
    counts = read_counts(tmp_path)
    assert counts["L"] == 1 and counts["3"] < diagram.fitted.all_runs[0].steps / 10


@pytest.mark.slow
def test_a_single_model_that_is_far_from_the_script_is_not_ok(tmp_path):
    write_multiples(tmp_path, 8, 0.5, 3, 3.6)
    (tmp_path / "weights.txt").write_text("12 0.5 3 3.6")
    found = compute_diagram(tmp_path, choose_keys("script")).free_energy("fcc", 50)
    assert "higher_orders" in found.reason_kinds and found.verdict != "ok"
    assert abs(found.mean - compute_exact_eV(1.5, 50)) < 2.5 * found.sampling_error


@pytest.mark.slow
def test_a_vacancy_is_centred(tmp_path):
    write_multiples(tmp_path, 8, 0.5, 3, 3.6)
    tables = {"state": {"temperatures_K": 40}, "goal": {"vacancy_meV": 1}}
    diagram = compute_diagram(tmp_path, choose_keys("script"), FCC | {"vacancy": True}, **tables)
    found = diagram.vacancy("fcc", 40)
    *members_eV, exact_eV = (
        x * harmonic_crystal.vacancy_eV(40 / x, 0) for x in (*FACTORS, FACTORS.mean())
    )
    # the exact answer is that of this box, and so needs no allowance for the vacancy's images
    error_eV = np.sqrt(found.sampling_error**2 - estimate_images_eV(found.mean, 40, 32) ** 2)
    assert abs(found.mean - exact_eV) < 3 * error_eV < 0.003
    assert found.members == pytest.approx(members_eV, abs=0.003)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("phase", "x"),
    [({"formula": "ArKr", "fractions": [0, 0.5]}, 0.3), ({"formula": "Ar0.7Kr0.3"}, None)],
    ids=["solution", "rounded alloy"],
)
def test_an_ideal_mixture_whose_model_has_another_zero_of_energy(tmp_path, phase, x):
    write_members(tmp_path, [[8 * factor, 0.5, 3, 3.6, -3.0] for factor in FACTORS])
    keys = choose_keys("script") | {"elements": ["Ar", "Kr"], "masses_Da": [39.948] * 2}
    diagram = compute_diagram(tmp_path, keys, FCC | phase, run={"atoms": 108})
    found = diagram.free_energy("fcc", 50, fraction=x)
    exact_eV = compute_exact_eV(FACTORS.mean(), 50) - 0.9 + K * 50 * np.log(0.3**0.3 * 0.7**0.7)
    assert abs(found.mean - exact_eV) < 3 * found.sampling_error < 5e-4


def test_phases_refuse_what_they_cannot_honour(tmp_path, capfd):
    write_multiples(tmp_path)
    state = {"temperatures_K": 50, "nuclei": "path-integrals"}
    (tmp_path / "in.own").write_text("pair_style quorum members.py driven_by 1\npair_coeff * * Ar")
    write_phases(tmp_path, {"script": "in.own"}, state=state)
    assert run_command(tmp_path, "phases phases.toml --check") == 2
    assert "has driven_by" in capfd.readouterr().err
    write_phases(tmp_path, choose_keys(0) | {"device": "cuda:1"})
    assert run_command(tmp_path, "phases phases.toml --check") == 0
    assert "warning: device: got cuda:1" in capfd.readouterr().err
