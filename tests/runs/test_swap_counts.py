"""Each element that may swap must have been swapped, along a typical replica."""

import shutil
from dataclasses import replace

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from test_relaxation import N_ATOMS, SPACING_A, kinds, log

from exchange_rows import harmonic_rows
from ipi_tools import direct, run_input, simulation
from quorum_md import average, averages_of, load_runs
from quorum_md.exchange.records import NAME, TRAJECTORY, write_exchange_records
from quorum_md.exchange.report import status
from quorum_md.runs.records import read_records, write_records
from quorum_md.verification.averages import compute_model_averages
from remd_tools import POTENTIALS, THERMOSTATS, remd, write_run
from swap_tools import OURS, swaps, system

ALLOY = "pair_style quorum hea25\npair_coeff * * Ni Ti Co\n"
FIX = ALLOY + "fix mc all quorum/swap 10 30 1 300"
PAIRS = ALLOY + "\n".join(f"fix s{k} all atom/swap 10 30 {k} 300 types 1 {k} ke no" for k in (2, 3))


def counted(path, commands, totals, atoms=()):
    """A log whose columns count up to some totals."""
    columns = {name: np.linspace(0, n, 400).round() + 500 for name, n in totals.items()}
    columns |= {f"f_mc[{8 + k}]": np.full(400, n) for k, n in enumerate(atoms)}
    return log(path / "log", commands=commands, types=3, **columns)


def of_types(*totals):
    return {f"f_mc[{8 + len(totals) + k}]": n for k, n in enumerate(totals)}


@pytest.mark.parametrize(
    ("commands", "totals", "atoms", "rarest"),
    [
        (FIX, of_types(3000, 4, 3000), (50, 8, 50), (0.5, "Ti")),
        (FIX, of_types(3000, 16, 3000), (50, 8, 50), (2.0, "Ti")),
        (FIX, of_types(300, 0, 300), (60, 0, 48), (5.0, "Ni")),
        (f"{FIX} pairs 1 3 1.0 1 2 0.0", of_types(300, 0, 300), (60, 8, 40), (5.0, "Ni")),
        (f"{FIX} types 3 1 learn 100", of_types(300, 300), (60, 40), (5.0, "Co")),
        (FIX, {"f_mc[1][4]": 3, "f_mc[2][4]": 3000, "f_mc[3][4]": 6}, (), (0.25, "Ti")),
        (PAIRS, {"f_s2[2]": 9, "f_s3[2]": 3000}, (), (0.25, "Ti")),
        (PAIRS, {"f_s2[2]": 72, "f_s3[2]": 3000}, (), (2.0, "Ti")),
    ],
)
def test_the_rarest_element_decides(tmp_path, commands, totals, atoms, rarest):
    runs = load_runs(counted(tmp_path, commands, totals, atoms), discard=0)
    write_records(tmp_path / "r.h5", runs)
    for (run,) in (runs, read_records(tmp_path / "r.h5", discard=0)):
        assert run.relaxation.rarest == pytest.approx(rarest)
        assert kinds(run) == ([] if rarest[0] >= 1 else ["few_swaps"])
        assert run.names() == ["PotEng"]
    (half,) = read_records(tmp_path / "r.h5", discard=0.5)
    assert half.relaxation.rarest.per_atom == pytest.approx(rarest[0] / 2, rel=0.15)


@pytest.mark.parametrize(("third", "expected"), [(0.0, []), (0.1, ["few_swaps"])])
def test_sgcmc_needs_no_moves_of_a_type_that_its_group_lacks(tmp_path, third, expected):
    first = np.random.default_rng(0).uniform(0.3, 0.6, 400)
    columns = {"f_mc[3]": first, "f_mc[4]": 1 - third - first, "f_mc[5]": np.full(400, third)}
    commands = ALLOY + "fix mc all sgcmc 10 0.5 300 0.1 1e9"
    (run,) = load_runs(log(tmp_path / "log", commands=commands, types=3, **columns), discard=0)
    assert kinds(run) == expected


def test_a_sum_over_three_elements_can_only_show_too_few(tmp_path):
    assert kinds(counted(tmp_path, FIX, {"f_mc[2]": 3000})) == ["uncounted_swaps"]
    assert kinds(counted(tmp_path, FIX, {"f_mc[2]": 30})) == ["few_swaps"]
    assert kinds(counted(tmp_path, PAIRS, {"f_s3[2]": 3000})) == ["uncounted_swaps"]


def test_the_trials_do_not_bound_the_swaps_of_learned_chains(tmp_path):
    rare, counts = FIX.replace("10 30", "500 1"), (of_types(72, 72, 72), (36, 36, 36))
    assert kinds(counted(tmp_path, rare, *counts)) == ["few_swaps"]
    assert not kinds(counted(tmp_path, f"{rare} learn 100", *counts))


def alloy(rng):
    atoms = bulk("Ni", a=SPACING_A * 4 ** (1 / 3), cubic=True) * 3
    atoms.symbols = rng.permutation(["Ni", "Ti", "Co"] * (N_ATOMS // 3))
    return atoms


def next_frame(atoms, step, mobile, rng, array="numbers"):
    """Shuffle some elements, as LAMMPS does (numbers) or i-PI (positions), and add vibrations."""
    own = np.isin(atoms.symbols, mobile.split())
    atoms.arrays[array][own] = rng.permutation(atoms.arrays[array][own])
    frame = atoms.copy()
    frame.rattle(0.1, rng=rng)
    frame.info["step"] = step
    return frame


@pytest.mark.parametrize(("array", "pbc"), [("numbers", 1), ("positions", 1), ("numbers", 0)])
@pytest.mark.parametrize(
    ("commands", "mobile", "expected"),
    [
        (FIX, "Ni Co", ["few_swaps"]),
        (FIX, "Ni Co Ti", []),
        (f"{FIX} types 1 3", "Ni Co", []),
        (f"{FIX} types 1 3".removeprefix(ALLOY), "Ni Co", []),
    ],
)
def test_a_trajectory_counts_each_element(tmp_path, commands, mobile, expected, array, pbc):
    atoms = alloy(rng := np.random.default_rng(0))
    atoms.pbc = pbc
    frames = [next_frame(atoms, step, mobile, rng, array) for step in range(0, 4000, 200)]
    ase.io.write(path := tmp_path / "run.extxyz", frames)
    runs = load_runs(counted(tmp_path, commands, {}))
    assert kinds(runs, trajectories=path) == expected
    assert compute_model_averages(runs, ["pe"], [[path]])["PotEng"].result.reason_kinds == expected


@pytest.mark.parametrize(("is_connected", "expected"), [(True, []), (False, ["few_swaps"])])
def test_swaps_in_a_hot_state_count_if_its_replicas_come_down(tmp_path, is_connected, expected):
    header, rows, _ = harmonic_rows(400, 0)
    header = replace(header, columns=("swaps_per_atom_Al",))
    rows["columns"][..., 0] = np.outer(np.arange(400), [0, 0, 0, 0.1])
    if not is_connected:
        rows["replicas"][:-5] = np.arange(4)
    write_exchange_records(tmp_path / NAME, header, rows)
    assert kinds(tmp_path / NAME, "potential", at_K=300) == expected


@pytest.mark.parametrize(
    ("mobile", "hop_A", "expected"),
    [
        ("Ni Co", 0.0, ["few_swaps"]),
        ("Ni Co Ti", 0.0, []),
        ("Ni Co Ti", 0.1, ["slow_diffusion"]),
        ("Ni Co Ti", 0.5, []),
    ],
)
def test_trajectories_of_states_are_followed_by_replica(tmp_path, mobile, hop_A, expected):
    """Replicas differ, so that all atoms of a state seem to move. The record has no counts."""
    header, rows, _ = harmonic_rows(400, 0)
    rng = np.random.default_rng(0)
    replicas, states = [alloy(rng) for _ in range(4)], [[], [], [], []]
    rows["volume_A3"] = replicas[0].get_volume()
    for atoms in replicas if hop_A else ():
        atoms.set_scaled_positions(rng.random((N_ATOMS, 3)))
    for row in rows[::10]:
        for frames, k in zip(states, row["replicas"], strict=True):
            replicas[k].rattle(hop_A, rng=rng)
            frames.append(next_frame(replicas[k], row["step"], mobile, rng))
    (tmp_path / "trajectories").mkdir()
    paths = [tmp_path / TRAJECTORY.format(state) for state in range(4)]
    for path, frames in zip(paths, states, strict=True):
        ase.io.write(path, frames)
    write_exchange_records(tmp_path / NAME, header, rows)
    (tmp_path / "logs").mkdir()
    (tmp_path / "logs/state-000.lammps").write_text(f"{FIX}\n")
    assert kinds(tmp_path / NAME, "potential") == ["uncounted_swaps"]
    assert kinds(tmp_path / NAME, "potential", trajectories=paths) == expected
    (section,) = averages_of(tmp_path / NAME, ["density"])
    assert set(expected) <= set(section.results[0][1].reason_kinds)
    write_exchange_records(tmp_path / NAME, header, rows)
    shutil.rmtree(tmp_path / "logs")
    assert kinds(tmp_path / NAME, "potential") == ["uncounted_swaps"]


D022 = """units metal
lattice fcc 3.58
region box block 0 2 0 2 0 2
create_box 2 box
create_atoms 1 box
mass * 50
variable k atom round(2*z/3.58)
variable D022 atom 1+(v_k%2==0)*((round(2*x/3.58)+v_k/2)%2==0)
set group all type v_D022
velocity all create ${temperature} ${seed}
"""


@pytest.mark.parametrize(("second", "is_frozen"), [("Al", True), ("Ni", False)])
def test_a_default_exchange_shows_that_ni3al_is_frozen(tmp_path, second, is_frozen):
    """Its stable order is L1₂. With the forces of Ni for both types, every swap is accepted."""
    script = f"pair_style eam/alloy\npair_coeff * * {POTENTIALS}/NiAlH_jea.eam.alloy Ni {second}\n"
    script += THERMOSTATS["langevin"]
    script += "\nfix mc all atom/swap 5 2 ${seed} ${temperature} types 1 2\n"
    tables = {"states": {"temperatures_K": [400, 450]}, "lammps": {"elements": ["Ni", "Al"]}}
    remd(write_run(tmp_path, D022, script, **tables), 1)
    run, _ = read_records(tmp_path / "remd" / NAME, discard=0)
    expected = (0.0, "Al") if is_frozen else (19 * 4 / 24, "Ni")
    assert run.relaxation.rarest == pytest.approx(expected)
    assert ("chemical order" in status(tmp_path / "remd", 20)) == is_frozen


@pytest.mark.parametrize("kelvins", [[9000], [9000, 12000]])
def test_the_tables_of_i_pi_count_the_swaps(tmp_path, alloy_file, kelvins):
    shutil.copy(alloy_file, tmp_path / "model.pt")
    atoms = bulk("Cu", "sc", a=2.6).repeat(2)
    atoms.symbols[:3] = "Ni"
    atoms.write(tmp_path / "start.xyz")
    systems = "".join(system(swaps(["Cu", "Ni"], 2), kelvin=T, prefix=f"T{T}") for T in kelvins)
    if len(kelvins) > 1:
        systems += "<smotion mode='remd'> <remd> <stride> 3 </stride> </remd> </smotion>"
    run_input(tmp_path, simulation(force_field=direct(), systems=systems, steps=30), OURS)
    (path,) = tmp_path.glob("*.xml")
    runs = load_runs(path, every_state=True, discard=0)
    tables = [tmp_path / f"T{T}_simulation.swaps" for T in kelvins]
    replicas = np.array([run.replicas for run in runs])
    accepted = np.diff([np.loadtxt(table)[:, 2] for table in tables])
    typical = np.bincount(replicas[0]).argmax()
    assert len(set(replicas[0])) == len(kelvins) and accepted.any()
    expected = accepted[replicas[:, :-1] == typical].sum() / 5
    assert runs[0].relaxation.rarest == pytest.approx((expected, "Cu"))
    for table in tables:  # as after a run of plain i-PI
        table.unlink()
    result = average(load_runs(path, every_state=True), "potential")
    assert "uncounted_swaps" in result.reason_kinds
