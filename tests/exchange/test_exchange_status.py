"""Status and figure of replica exchange: the numbers are those of the run."""

import json
import os
import re
from dataclasses import replace
from itertools import pairwise

import numpy as np
import pytest

from exchange_rows import FREEDOM, KELVIN, harmonic_rows, mixing_of, write_journal
from quorum_md.averages.ladders import acceptance
from quorum_md.cli import main
from quorum_md.exchange.records import JournalHeader, read_rows
from quorum_md.exchange.report import (
    conclusion,
    count_exchanges,
    figure,
    probabilities,
    status,
    write_summary,
)
from quorum_md.figures import style
from quorum_md.units import BOLTZMANN_EV_K


@pytest.fixture(scope="module")
def run():
    return harmonic_rows()


def test_counted_again(run):
    """Decisions follow from the journal: all of it, or what came after a checkpoint."""
    header, rows, exchange = run
    again, mixing = count_exchanges(header, rows)
    np.testing.assert_array_equal(again.accepted, exchange.accepted)
    half, half_mixing = count_exchanges(header, rows[:900])
    state = {"exchange": half.state(), "mixing": half_mixing.state()}
    rest, rest_mixing = count_exchanges(header, rows, json.loads(json.dumps(state)))
    np.testing.assert_array_equal(rest.proposed, exchange.proposed)
    np.testing.assert_array_equal(rest_mixing.transitions, mixing.transitions)
    whole = mixing_of(np.vstack([np.arange(4), rows["after"]]))
    np.testing.assert_array_equal(rest_mixing.round_trips, whole.round_trips)


def test_probabilities_of_springs(run):
    """Mean of min(1, exp((β_s − β_t)(E_s − E_t))) by drawing from the law, for every pair."""
    header, rows, _ = run
    found = probabilities(header, rows)
    rng = np.random.default_rng(8)
    beta = 1 / (BOLTZMANN_EV_K * np.array(KELVIN))
    for s, t in ((0, 1), (0, 3), (2, 1)):
        energies = rng.gamma(FREEDOM / 2, 1 / beta[[s, t]], (200_000, 2))
        ratio = (beta[s] - beta[t]) * (energies[:, 0] - energies[:, 1])
        exact = np.exp(np.minimum(0.0, ratio)).mean()
        assert found[s, t] == found[t, s] == pytest.approx(exact, abs=0.02)


def test_tables(run, tmp_path):
    header, rows, exchange = run
    write_journal(tmp_path, header, rows)
    write_summary(tmp_path, 5000)
    states = np.loadtxt(tmp_path / "states.dat")
    np.testing.assert_allclose(states[:, 1], KELVIN)
    np.testing.assert_allclose(states[:, 4], rows["energy_eV"][1000:].mean(axis=0), rtol=1e-6)
    exact = FREEDOM / 2 * BOLTZMANN_EV_K * np.array(KELVIN)
    assert (np.abs(states[:, 4] - exact) < 4 * states[:, 5]).all()
    ladder = np.loadtxt(tmp_path / "ladder.dat")
    up = acceptance(exchange.proposed, exchange.accepted)
    np.testing.assert_allclose(ladder[:-1, 5], up, atol=1e-4)
    trips = count_exchanges(*read_rows(tmp_path))[1].round_trips
    np.testing.assert_array_equal(ladder[:, 8], trips)
    text = status(tmp_path, attempts=5000)
    assert "# 2000 attempts of 5000, 10 steps before each" in (tmp_path / "states.dat").read_text()
    assert "momenta" not in text and "nan" not in text and trips.sum() > 20
    words = [line.split() for line in text.splitlines()[1:5]]
    np.testing.assert_allclose([float(row[1]) for row in words], KELVIN, atol=0.05)
    np.testing.assert_allclose([float(row[3]) for row in words], states[:, 4], atol=1e-3)
    np.testing.assert_allclose(
        [float(row[6]) for row in words[:-1]], 100 * ladder[:-1, 6], atol=0.51
    )


@pytest.mark.slow
def test_status_ends_with_sentences(run, tmp_path):
    """Does it work, what to change, how long still."""
    header, rows, _ = run

    def said(header, rows, attempts=5000):
        write_journal(tmp_path, header, rows)
        return status(tmp_path, attempts).splitlines()[-2:]

    works, left = said(header, rows)
    assert re.match(r"The ladder works: [5-9]\d % or more .* made \d\d+ round trips", works)
    assert left == "2000 of 5000 attempts are done."
    (tmp_path / "checkpoints" / "1000").mkdir(parents=True)
    manifest = tmp_path / "checkpoints" / "1000" / "manifest.json"
    manifest.write_text("{}")
    last = (tmp_path / "journal.bin").stat().st_mtime
    os.utime(manifest, (last - 7200, last - 7200))  # 1000 attempts in 2 h
    assert said(header, rows)[1] == "2000 of 5000 attempts are done; the others take about 6.0 h."
    (tmp_path / "checkpoints" / "900").mkdir()  # before the run stood still for some days
    old = tmp_path / "checkpoints" / "900" / "manifest.json"
    old.write_text("{}")
    os.utime(old, (last - 300000, last - 300000))
    assert said(header, rows)[1].endswith("the others take about 6.0 h.")
    os.utime(tmp_path / "journal.bin", (last - 3600, last - 3600))
    assert ", the last one 60 min ago; continue" in status(tmp_path, 5000).splitlines()[-1]
    assert said(header, rows, 2000)[1] == "All 2000 attempts are done."
    assert "it is too early to say" in said(header, rows[:20])[0]
    write_journal(tmp_path, header, rows[:3])
    assert "±" not in status(tmp_path, 5000)  # too few rows for an error
    assert "have tried an exchange yet" in said(header, rows[:0])[1]
    # a gap, and replicas that two halves of the ladder keep
    _, far, _ = harmonic_rows(gap_eV=1.0)
    assert re.match("The ladder hardly mixes: only .* between states 1 and 2", said(header, far)[0])
    counted = count_exchanges(header, rows)
    counted[1].round_trips[:] = 0
    counted[1].from_top[:], counted[1].from_bottom[:] = [0, 1, 9, 10], [10, 9, 1, 0]
    held = conclusion(tmp_path, header, *counted)
    assert "made 0 round trips where" in held and "between states 1 and 2." in held
    # with another scheme it is not known how many were possible
    all_pairs = replace(header, scheme="all_pairs")
    assert "They made 0 round trips; run until" in conclusion(tmp_path, all_pairs, *counted)
    assert "ladder works" in conclusion(tmp_path, all_pairs, *count_exchanges(header, rows))


def test_a_ladder_from_its_statistics(run, tmp_path, capsys):
    header, rows, _ = run
    write_journal(tmp_path, header, rows)
    write_summary(tmp_path, 2000)
    assert main(["remd", "--plan", str(tmp_path / "ladder.dat"), "--replicas", "6"]) == 0
    assert "temperatures_K = [300.0, " in capsys.readouterr().out
    assert main(["remd", "one.toml", "two.toml"]) == 2
    assert "got 2 files, expected one: run.toml" in capsys.readouterr().err


def test_a_wrong_temperature_is_pointed_at(run, tmp_path):
    header, rows, _ = run
    wrong = rows.copy()
    wrong["kinetic_K"][:, 2] *= 1.1
    write_journal(tmp_path, header, wrong)
    assert "state 2: momenta have 401" in status(tmp_path, 2000)
    write_journal(tmp_path, header, rows[:0])
    assert "no attempt yet" in status(tmp_path, 2000)


@pytest.mark.parametrize("n", [4, 6, 8, 12])
def test_the_matrix_of_a_long_ladder_can_be_read(n):
    """Its temperatures do not overlap, and its colours have numbers or a scale."""
    kelvin = np.geomspace(300, 1500, n)
    header = JournalHeader(tuple(kelvin), (None,) * n, 0, (), 10, 1.0, 1, "neighbors", 1, "mean")
    rows = np.zeros(20, dtype=header.dtype())
    rows["energy_eV"] = np.random.default_rng(0).gamma(20, BOLTZMANN_EV_K * kelvin, (20, n))
    rows["replicas"] = rows["after"] = np.arange(n)
    fig = figure(header, rows)
    with style():
        fig.draw_without_rendering()
    matrix = fig.axes[2]
    boxes = [label.get_window_extent() for label in matrix.get_xticklabels()]
    assert all(left.x1 < right.x0 for left, right in pairwise(boxes))
    assert matrix.texts or matrix.images[0].colorbar


def test_figure(run, tmp_path, capsys):
    header, rows, _ = run
    axes = figure(header, rows, title="springs").axes
    energies, mean, matrix, paths, top, trips = axes
    assert len(energies.patches) == 4
    np.testing.assert_allclose(
        matrix.images[0].get_array().data[0, 1], probabilities(header, rows)[0, 1]
    )
    np.testing.assert_allclose(mean.lines[0].get_ydata(), rows["energy_eV"][1000:].mean(axis=0))
    path = paths.lines[0].get_ydata()
    states = np.argsort(rows["after"], axis=1)[-len(path) :, 0]
    np.testing.assert_array_equal(path, np.array(KELVIN)[states])
    assert 100 <= len(path) < 500
    found = mixing_of(np.vstack([np.arange(4), rows["after"]]))
    heights = [bar.get_height() for bar in trips.patches]
    np.testing.assert_array_equal(heights, found.round_trips)
    np.testing.assert_allclose(top.lines[1].get_ydata(), found.fraction_from_top)
    write_journal(tmp_path, header, rows)
    assert main(["plot", str(tmp_path), "-o", str(tmp_path / "remd.png")]) == 0
    assert (tmp_path / "remd.png").stat().st_size > 20_000
    assert main(["plot", str(tmp_path), "-o", str(tmp_path / "remd.doc")]) == 2
    assert "ends in .png" in capsys.readouterr().err
    write_journal(tmp_path, header, rows[:0])
    assert main(["plot", str(tmp_path), "-o", str(tmp_path / "remd.png")]) == 2
    assert "has no attempt yet" in capsys.readouterr().err
