"""The start of a run is left out where it differs from the rest, and only there."""

import numpy as np
import pytest
from scipy.signal import lfilter

from exact_series import ar1
from quorum_md.averages.equilibration import count_outlying_start, frames_to_discard, transient
from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.errors import QuorumError
from quorum_md.runs.lammps import load_run


def test_an_outlier_near_the_start_is_discarded_but_chance_hardly_is():
    runs = np.random.default_rng(0).gamma(6.0, size=(1000, 300))
    assert np.count_nonzero([*map(count_outlying_start, runs)]) < 10
    ringing = runs[0] + 20 * np.cos(np.pi * np.arange(300)) * (np.arange(300) < 9)
    assert count_outlying_start(ringing) == 9


def test_transient_keeps_half_and_finds_a_drift():
    """A drift is cut, but never more than half, even of ringing series; errors stay right."""
    series = ar1(np.random.default_rng(3), 3, (3000, 1))[:, 0]
    drifting = series.copy()
    drifting[:300] += np.linspace(20, 0, 300)
    assert 200 <= transient(drifting) <= 400
    assert transient(np.ones(100)) == 0 and transient(series[:9]) == 0
    assert transient(np.arange(1000.0)) == 499
    z, cuts = [], []
    rng = np.random.default_rng(0)
    decay = np.exp(-1 / 40) * np.exp(2j * np.pi / 25)  # a barostat that rings
    for calm in ar1(np.random.default_rng(1), 5, (600, 200)).T:
        ringing = lfilter([1.0], [1, -2 * decay.real, abs(decay) ** 2], rng.normal(size=800))[200:]
        cuts += [transient(calm), transient(ringing)]
        kept = calm[cuts[-2] :]
        z.append(kept.mean() / np.sqrt(variance_of_mean(kept)))
    assert max(cuts) <= 300 and np.median(cuts) < 100
    assert 0.9 < np.std(z) < 1.2


def test_a_run_in_equilibrium_is_kept_whole():
    """Nothing is cut by chance, which would make errors too small; a warming crystal is cut."""
    series = ar1(np.random.default_rng(5), 50, (1000, 200)).T
    assert np.mean([transient(x) > 0 for x in series]) < 0.05
    assert transient(np.tile([0.0, 1.0, 2.0, 3.0, 4.0], 12)) == 0
    warming = 30 * np.exp(-np.arange(1000) / 20)  # standard deviations
    cuts = [transient(x + warming) for x in ar1(np.random.default_rng(6), 10, (1000, 50)).T]
    assert max(warming[cuts]) < 4 and np.median(cuts) < 200


def test_discard():
    assert frames_to_discard("0.25", n_frames=100) == 25
    assert frames_to_discard(7, n_frames=100) == 7
    assert (
        frames_to_discard("auto", ar1(np.random.default_rng(4), 1, (500, 1))[:, 0], n_frames=500)
        < 200
    )
    for wrong in ("-1", "some", "99", "1.5", "nan", "inf"):
        with pytest.raises(QuorumError, match="discard"):
            frames_to_discard(wrong, n_frames=100)


@pytest.mark.parametrize("start", [[9.0], [9.0, 3.0], [0.0, -12.0], [6.0] * 5])
def test_the_first_frames_of_a_short_run(start):
    """A few first frames that are far off, as from a perfect crystal, are cut from 100 frames."""
    cuts = []
    for seed in range(40):
        series = np.random.default_rng(seed).normal(size=100)
        series[: len(start)] = start
        cuts.append(transient(series))
    assert min(cuts) >= 1 and np.median(cuts) <= 2 * len(start)
    constant = np.append(1.0, np.zeros(50))
    assert transient(constant) in (1, 2)


def test_first_frames_in_which_members_differ(tmp_path):
    """First frames with very different member energies are cut: they would dominate the weights."""
    rng = np.random.default_rng(1)
    energy = rng.normal(size=200)
    members = energy[:, None] + 0.02 * rng.normal(size=(200, 6))
    members[0] += np.linspace(-1, 1, 6)
    rows = np.column_stack([10 * np.arange(200), members.mean(axis=1), members])
    names = "Step PotEng " + " ".join(f"c_members[{k + 1}]" for k in range(6))
    head = "LAMMPS (22 Jul 2025)\nunits metal\npair_style quorum m.pt\n"
    head += "compute members all pair quorum\nfix 1 all nvt temp 300 300 0.1\nrun 1990\n"
    with open(tmp_path / "log", "w") as file:
        np.savetxt(file, rows, "%d" + " %.10g" * 7, header=head + names, comments="")
        file.write("Loop time of 1 on 1 procs for 1990 steps with 100 atoms\n")
    assert 1 <= load_run(tmp_path / "log").n_discarded <= 3
