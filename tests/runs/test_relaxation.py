"""A run is judged by its slowest column, by the flow of its atoms, and by its swaps."""

import re
from dataclasses import replace

import ase.io
import numpy as np
import pytest
from ase.build import bulk
from scipy.signal import lfilter

from quorum_md import average, load_runs
from quorum_md.analysis.free_energy import free_energies_of
from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.cli import main
from quorum_md.runs.pool import pooled
from quorum_md.runs.records import read_records, write_records
from quorum_md.runs.relaxation import independent_frames, motion_of

N_ATOMS, SPACING_A, SWAP = 108, 2.5, "fix mc all atom/swap 10 1 1 300 types 1 2"


def noise(n, memory=0.0, seed=0):
    """A series of variance 1, of which (1 + memory)/(1 − memory) rows are one independent one."""
    white = np.random.default_rng(seed).normal(size=n + 2000)
    return lfilter([np.sqrt(1 - memory**2)], [1, -memory], white)[-n:]


def log(path, n=400, commands="", types=1, seed=0, **given):
    columns = {"Step": 10 * np.arange(n), "PotEng": 0.3 * noise(n, seed=seed)}
    columns["Volume"] = np.full(n, N_ATOMS * SPACING_A**3)
    columns |= {re.sub(r"(\d)$", r"[\1]", name): x for name, x in given.items()}
    head = f"LAMMPS (22 Jul 2025)\nunits metal\ncreate_box {types} b\ncompute a A msd\n"
    head += f"compute b B msd\nfix 1 all nvt temp 300 300 1\n{commands}\nrun 1\n{' '.join(columns)}"
    end = f"Loop time of 1 on 1 procs for {10 * n - 10} steps with {N_ATOMS} atoms"
    np.savetxt(path, np.transpose([*columns.values()]), "%.12g", " ", "\n", head, end, "")
    return path


def squares_A2(growth, n=400):
    return SPACING_A**2 * (0.02 + 0.001 * noise(n, seed=9) + np.linspace(0, growth, n))


def kinds(run, name="pe", **options):
    return average(run, name, **options).reason_kinds


def test_a_slow_part_is_found_below_what_follows_the_temperature():
    fast, slow = noise(4000), noise(4000, 0.9, seed=1)
    (found,) = independent_frames((10 * fast + slow)[:, None], fast[:, None])
    assert found == pytest.approx(4000 / 19, rel=0.25)


def test_another_column_shows_the_run_too_short_and_the_advice_cures_it(tmp_path):
    assert not kinds(log(tmp_path / "log"))
    (reason,) = average(log(tmp_path / "log", v_size=noise(400, 0.95, 1)), "pe").reason_details
    assert reason.kind == "short_run" and "v_size" in reason.fact
    n = int(re.search(r"(\d+) steps", reason.advice)[1]) // 10
    assert 800 <= n <= 4000 and not kinds(log(tmp_path / "log", n, v_size=noise(n, 0.95, 1)))


@pytest.mark.parametrize(("n_rows", "expected"), [(60, []), (180, ["short_run"])])
def test_a_run_that_changes_its_state_half_way_is_too_short(tmp_path, n_rows, expected):
    path = log(tmp_path / "log", PotEng=0.3 * noise(400) - 2.0 * (np.arange(400) < n_rows))
    assert kinds(path) == expected and not kinds(load_runs(path, discard=n_rows))


def test_seeds_do_not_add_up_to_a_long_run(tmp_path):
    logs = [log(tmp_path / f"log.{k}", seed=k, v_size=noise(400, 0.97, 9 + k)) for k in range(6)]
    (reason,) = average(load_runs(logs[0], pool=logs[1:]), "pe").reason_details
    assert reason.kind == "short_run" and reason.advice.endswith("in each run")


def at(kelvin, path, seed, **columns):
    """A run whose energies are canonical, with a standard deviation of 0.3 eV."""
    energies_eV = 0.3 * noise(400, seed=seed) - 0.09 / 8.617333e-5 * (1 / kelvin - 1 / 300)
    (run,) = load_runs(log(path / f"log.{seed}", PotEng=energies_eV, **columns), discard=0)
    return replace(run, temperature_K=kelvin)


@pytest.mark.parametrize(
    ("target_K", "is_ok"), [(300, True), (319, False), (350, False), (290, True)]
)
def test_each_state_that_carries_weight_must_have_flowed(tmp_path, target_K, is_ok):
    """At 319 K the run at 300 K has most of the weight, but not nearly all."""
    runs = at(300, tmp_path, 1, c_a4=squares_A2(3)), at(350, tmp_path, 2, c_a4=squares_A2(0.2))
    reasons = pooled(runs, target_K).reweight("PotEng").reason_details
    assert [x.kind for x in reasons] == ([] if is_ok else ["slow_diffusion"])
    assert all("steps at 350 K" in x.advice for x in reasons)


def test_the_advice_names_the_temperatures_of_the_runs(tmp_path):
    runs = at(300, tmp_path, 1), at(350, tmp_path, 2)
    (reason,) = pooled(runs, 450).reweight("PotEng").reason_details
    assert "a closer temperature (the runs have 300 to 350 K), or pool" in reason.advice


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        (0, 0, []),
        (3, 2, []),
        (0, 3, []),
        (0.2, 0.2, ["slow_diffusion"]),
        (3, 0.2, ["slow_diffusion"]),
    ],
)
def test_each_element_vibrates_or_has_flowed(tmp_path, first, second, expected):
    path = log(tmp_path / "log", types=2, c_a4=squares_A2(first), c_b4=squares_A2(second))
    write_records(tmp_path / "r.h5", load_runs(path))
    assert kinds(path) == kinds(read_records(tmp_path / "r.h5")) == expected
    path.write_text(path.read_text().replace("c_a", "c_motion").replace(" a A", " motion A"))
    assert load_runs(path)[0].names() == ["PotEng", "c_b[4]"]


def test_rare_trials_show_too_few_swaps_without_their_column(tmp_path):
    assert kinds(log(tmp_path / "log", commands=SWAP)) == ["uncounted_swaps"]
    assert kinds(log(tmp_path / "log", commands=SWAP.replace("10", "500"))) == ["few_swaps"]


def test_displacements_add_up_over_restarts():
    motion = motion_of("", np.tile(np.linspace(0, 0.6, 100), 2) * SPACING_A**2, SPACING_A**3)
    assert motion.state == "flows" and motion.moved == pytest.approx(1.2, rel=0.05)


def test_the_noise_of_one_bound_atom_is_not_taken_for_diffusion():
    states = []
    for seed in range(100):
        path = 0.15 * np.array([noise(400, 0.7, 3 * seed + axis) for axis in range(3)])
        squares = ((path - path[:, :1]) ** 2).sum(axis=0) + 0.05
        states.append(motion_of("", squares, 1.0).state)
        squares[250:] += 0.5  # a single hop
        assert motion_of("", squares, 1.0).state == "creeps"
    assert states.count("creeps") <= 1


@pytest.mark.parametrize(("jump", "expected"), [(0.3, ["slow_diffusion"]), (0.48, [])])
def test_frames_too_far_apart_to_follow_an_atom_show_no_diffusion(tmp_path, jump, expected):
    """A jump of half a cell in a wrapped trajectory may also have led to another image."""
    rng, frames = np.random.default_rng(0), []
    sites = bulk("Cu", a=SPACING_A * 4 ** (1 / 3), cubic=True) * 3
    sites.set_scaled_positions(rng.random((N_ATOMS, 3)))
    for step in range(0, 4000, 80):
        if step == 2000:
            sites.positions[0] += jump * sites.cell.array.sum(axis=0)
        frames.append(atoms := sites.copy())
        atoms.rattle(0.05, rng=rng)
        atoms.wrap()
        atoms.info["step"] = step
    ase.io.write(tmp_path / "run.extxyz", frames)
    assert kinds(log(tmp_path / "log"), trajectories=tmp_path / "run.extxyz") == expected


@pytest.mark.parametrize(("types", "growth", "is_ok"), [(1, 3, True), (2, 0, True), (2, 3, False)])
def test_a_run_that_does_not_show_its_motion_needs_more_frames(tmp_path, types, growth, is_ok):
    assert kinds(log(tmp_path / "log", 45, seed=1)) == ["short_run"]
    path = log(tmp_path / "log", 45, types=types, seed=1, c_a4=squares_A2(growth, 45))
    assert (not kinds(path)) == is_ok


@pytest.mark.parametrize(
    ("n_accepted", "expected"), [(0, ["few_swaps"]), (40, ["few_swaps"]), (70, [])]
)
def test_atoms_must_have_been_swapped(tmp_path, n_accepted, expected):
    counts = np.linspace(500, 500 + n_accepted, 400).round()
    assert kinds(log(tmp_path / "log", commands=SWAP, f_mc2=counts)) == expected


@pytest.mark.parametrize(
    ("phase", "expected"), [("liquid", []), ("glass", ["slow_diffusion"]), ("defects", [])]
)
def test_a_trajectory_shows_the_motion(tmp_path, phase, expected):
    """Silver is ten times slower than copper. Defects let a few atoms of the crystal hop."""
    rng, frames = np.random.default_rng(0), []
    sites = bulk("Cu", a=SPACING_A * 4 ** (1 / 3), cubic=True) * 3
    sites.symbols[::2] = "Ag"
    if phase != "defects":
        sites.set_scaled_positions(rng.random((N_ATOMS, 3)))
    hop_A = {"liquid": 1.0, "glass": 0.25, "defects": 0.0}[phase]
    for step in range(0, 4000, 80):
        sites.positions += rng.normal(0, hop_A, (N_ATOMS, 3)) * np.tile([[0.3], [1]], (54, 1))
        if phase == "defects" and step % 400 == 0:
            sites.positions[rng.integers(N_ATOMS)] += sites.cell[:2].sum(axis=0) / 6
        frames.append(atoms := sites.copy())
        atoms.rattle(0.1, rng=rng)
        atoms.wrap()
        atoms.info["step"] = step
    ase.io.write(tmp_path / "run.extxyz", frames)
    reasons = average(
        log(tmp_path / "log"), "pe", trajectories=tmp_path / "run.extxyz"
    ).reason_details
    assert [x.kind for x in reasons] == expected and all("(Ag)" in x.fact for x in reasons)


@pytest.mark.parametrize(("is_shuffled", "expected"), [(False, ["few_swaps"]), (True, [])])
def test_the_order_of_a_solid_without_swaps_is_only_its_start(tmp_path, is_shuffled, expected):
    rng, frames = np.random.default_rng(0), []
    sites = bulk("Cu", a=SPACING_A * 4 ** (1 / 3), cubic=True) * 3
    sites.symbols[rng.permutation(N_ATOMS)[::2]] = "Ag"
    for step in range(0, 4000, 20):
        sites.numbers = rng.permutation(sites.numbers) if is_shuffled else sites.numbers
        frames.append(atoms := sites.copy())
        atoms.rattle(0.05, rng=rng)
        atoms.info["step"] = step
    ase.io.write(tmp_path / "run.extxyz", frames)
    run, options = log(tmp_path / "log"), {"trajectories": tmp_path / "run.extxyz"}
    assert kinds(run, "short_range_order:fcc,shells=1", **options) == expected
    assert not kinds(run, **options)


@pytest.mark.parametrize(("growth", "expected"), [(3, []), (0.2, ["slow_diffusion"])])
def test_free_energies_need_a_liquid_that_has_flowed(tmp_path, growth, expected):
    energies, gaps = 0.3 * noise(400), 0.1 + 0.01 * noise(400, seed=1)
    path = log(
        tmp_path / "log", c_a4=squares_A2(growth), c_m1=energies + gaps, c_m2=energies - gaps
    )
    assert free_energies_of([path], member_columns=["c_m"]).reason_kinds == expected


def test_a_doubt_on_the_members_leaves_the_mean_standing(tmp_path, capsys):
    energies, gaps = 0.3 * noise(400), 0.01 * noise(400, seed=1)
    path = log(
        tmp_path / "log", Press=noise(400, seed=2), c_m1=energies + gaps, c_m2=energies - gaps
    )
    assert main(["reweight", str(path), "--member-column", "c_m", "--observable", "press"]) == 0
    assert "Press: the mean and its sampling error stand" in capsys.readouterr().out


def test_a_reason_of_all_rows_is_printed_once_below_the_table(tmp_path, capsys):
    path = log(tmp_path / "log", v_size=noise(400, 0.97, 1), v_shape=noise(400, 0.95, 2))
    assert main(["reweight", str(path)]) == 0
    table, reasons, notes = capsys.readouterr().out.split("\n\n")
    assert len(table.splitlines()) == 5 and len(notes.splitlines()) == 1
    assert reasons.startswith("all rows") and " ".join(reasons.split()).count("run longer") == 1
    assert main(["reweight", str(path), "--verbose"]) == 0
    assert "left out: Volume" in capsys.readouterr().out


@pytest.mark.parametrize(("memory", "factor"), [(0.5, 1.0), (0.98, 1.15), (0.999, 1.4)])
def test_errors_are_widened_only_if_a_column_has_few_independent_frames(tmp_path, memory, factor):
    """The column has 1300, 40 or 2 of them."""
    (run,) = load_runs(log(tmp_path / "log", 4000, v_size=noise(4000, memory, 1)), discard=0)
    plain = np.sqrt(variance_of_mean(run.energies_eV[:, 0]))
    allowed = 0.07 if 1 < factor < 1.4 else 1e-6
    assert average(run, "pe").sampling_error / plain == pytest.approx(factor, abs=allowed)
