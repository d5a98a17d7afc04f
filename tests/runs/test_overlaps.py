"""Runs are pooled only with those that they overlap with."""

from dataclasses import replace

import ase.io
import numpy as np
import pytest
from ase import Atoms

from exact_transitions import TwoStateLiquid, two_phases
from quorum_md.analysis import average
from quorum_md.runs.overlaps import OverlapGraph
from quorum_md.runs.pool import pooled
from run_tools import without_bias

STUCK = TwoStateLiquid(400, coupling=6.0, n_sites=30)  # no run leaves its phase
SMOOTH = TwoStateLiquid(n_sites=10, moves=400)


def at(*kelvins):
    return [(float(kelvin), None) for kelvin in kelvins]


@pytest.fixture(scope="module")
def runs():
    return two_phases(STUCK, at(950, 990), at(1010, 1050), 800)


@pytest.mark.parametrize(
    ("kelvin", "first", "kinds"),
    [
        (940, 0, []),
        (970, 0, []),
        (990, 0, []),
        (995, 0, ["distant_states"]),
        (1005, 2, ["distant_states"]),
        (1010, 2, []),
    ],
)
def test_each_phase_has_its_own_heat_capacity(runs, kelvin, first, kinds):
    found = average(runs, "heat_capacity", at_K=kelvin)
    assert found.mean == average(runs[first : first + 2], "heat_capacity", at_K=kelvin).mean
    assert found.mean == pytest.approx(STUCK.n_modes / 2, abs=3 * found.sampling_error + 5)
    assert found.reason_kinds == kinds
    assert (
        f"left out: the runs at {1010 if first == 0 else 950} to" in pooled(runs, kelvin).notes[-1]
    )


def test_the_default_state_is_that_of_the_first_run(runs):
    assert average([runs[2], runs[1]], "q").mean == average(runs[2], "q").mean


def test_two_phases_at_one_state_do_not_link_their_branches():
    runs = two_phases(STUCK, at(960, 1000), at(1000, 1040), 400)
    assert OverlapGraph(runs).groups == [[0, 1], [2, 3]]
    for given, fraction in ((runs, 0), (runs[::-1], 1)):
        found = average(given, "q", at_K=1000)
        assert found.mean == pytest.approx(fraction, abs=0.02)
        assert found.reason_kinds == ["hysteresis"]


def test_a_cold_melt_is_not_linked_to_a_hot_crystal_of_its_energy():
    states = at(800, 900, 1000, 1120, 1250)
    graph = OverlapGraph(two_phases(replace(STUCK, coupling=9.0), states, states, 300))
    assert graph.overlap(5, 4) and graph.groups == [[0, 1, 2, 3, 4], [5, 6, 7, 8, 9]]


def test_a_melting_line_divides_a_grid():
    cold = [(980.0, 0.0), (980.0, 1.0), (1020.0, 0.0)]
    runs = two_phases(STUCK, cold, [(1020.0, 1.0)], 500)
    inside = average(runs, "vol", at_K=990, at_GPa=0.3)
    assert (
        inside.verdict == "ok"
        and inside.mean == average(runs[:3], "vol", at_K=990, at_GPa=0.3).mean
    )
    assert average(runs, "vol", at_K=1010, at_GPa=0.7).reason_kinds == ["distant_states"]


def test_a_grid_of_one_phase_is_pooled_whole():
    """Neighbours in the order of the states, at the ends of two isotherms, do not overlap."""
    runs = SMOOTH.runs(
        [(T, P) for T in (960.0, 1040.0) for P in (0.0, 8.0, 16.0, 24.0, 32.0)], 400, 0
    )
    graph = OverlapGraph(runs)
    assert len(graph.groups) == 1 and not graph.overlap(4, 5)
    found = average(runs, "vol", at_K=1000, at_GPa=4)
    assert found.verdict == "ok"
    assert found.mean == pytest.approx(SMOOTH.exact("vol", (1000, 4)), abs=3 * found.sampling_error)


def test_a_small_jump_between_pressures_is_doubted():
    low, high = SMOOTH.runs([(1000.0, 0.0), (1000.0, 8.0)], 600, 0)
    assert "wrong_ensemble" in average([low, replace(high, pressure_bar=1e4)], "vol").reason_kinds


def test_a_bias_counts_in_the_overlap():
    runs = [replace(run, exchange="one") for run in SMOOTH.runs(at(980, 1020), 300, 0, discard=0)]
    for step_eV, n_frames in ((0.0, 600), (20.0, 300)):
        freed = [without_bias(run, np.full(300, k * step_eV), "b") for k, run in enumerate(runs)]
        assert len(pooled(freed).steps) == n_frames


def test_observables_of_trajectories_follow_the_group(tmp_path):
    runs = two_phases(STUCK, at(990), at(1010, 1030), 40)
    (tmp_path / "my.py").write_text("def x(atoms):\n    return atoms.positions[0, 0]\n")
    paths = [tmp_path / f"{k}.extxyz" for k in range(3)]
    rng = np.random.default_rng(0)
    for run, path, shift_A in zip(runs, paths, (1, 2, 2), strict=True):
        sites = 2.0 * np.array([*np.ndindex(2, 3, 5)]) + shift_A
        frames = [
            Atoms("Ar30", rng.normal(sites, 0.01), cell=[8, 10, 10], pbc=True, info={"step": step})
            for step in run.steps
        ]
        ase.io.write(path, frames)
    for kelvin, expected_A in ((990, 1), (1020, 2)):
        found = average(runs, f"{tmp_path}/my.py:x", trajectories=paths, at_K=kelvin)
        assert found.mean == pytest.approx(expected_A, abs=0.01)
