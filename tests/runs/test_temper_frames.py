"""Dumps and fixes of `temper` stay with their replica, whereas averages are of one temperature."""

import shutil

import numpy as np
import pytest

from quorum_md.analysis import averages_of, load_runs
from quorum_md.errors import QuorumError
from quorum_md.runs.lammps import temper
from quorum_md.runs.records import write_records
from quorum_md.units import BOLTZMANN_EV_K
from temper_like import SPRING_EV_A2, write_ladder

KELVINS = [300.0, 400.0, 530.0]
FUNCTION = """
import numpy as np

def squared(atoms):
    return float(np.mean((atoms.positions % 2 - 1) ** 2))
"""


@pytest.fixture(scope="module")
def ladder(tmp_path_factory):
    folder = tmp_path_factory.mktemp("ladder")
    (folder / "shift.py").write_text(FUNCTION)
    return write_ladder(folder, KELVINS, 600, has_dumps=True)


def average(log, runs, dumps, **options):
    name = f"{log.with_name('shift.py')}:squared"
    sections = averages_of(runs, [name], trajectories=[dumps], **options)
    return [section.results[0][1] for section in sections]


def check_exact(result, kelvin):
    exact_A2 = BOLTZMANN_EV_K * kelvin / SPRING_EV_A2
    assert abs(result.mean - exact_A2) < 3.5 * result.sampling_error
    expected_error_A2 = exact_A2 * np.sqrt(2 / 24 / result.n_frames)
    assert 0.7 < result.sampling_error / expected_error_A2 < 1.6


@pytest.mark.parametrize("order", [(0, 1, 2), (2, 0, 1)])
def test_frames_are_sorted_by_temperature(ladder, order):
    dumps = [ladder.with_name(f"dump.{k}") for k in order]
    results = average(ladder, load_runs(ladder, each="temperature"), dumps, each="temperature")
    for result, kelvin in zip(results, KELVINS, strict=True):
        check_exact(result, kelvin)
        assert result.n_frames > 580 and result.verdict == "ok"


def test_one_dump_gives_the_frames_of_its_replica_at_that_temperature(ladder):
    (result,) = average(ladder, load_runs(ladder, temperature_K=300), [ladder.with_name("dump.2")])
    check_exact(result, 300)
    assert 100 < result.n_frames < 300


def test_a_record_keeps_the_replicas_of_its_dumps(ladder, tmp_path):
    write_records(tmp_path / "run.h5", load_runs(ladder, temperature_K=530))
    (result,) = average(ladder, load_runs(tmp_path / "run.h5"), [*ladder.parent.glob("dump.*")])
    check_exact(result, 530)


def test_a_renamed_dump_is_doubtful_unless_the_user_vouches(ladder, tmp_path):
    renamed = shutil.copy(ladder.with_name("dump.0"), tmp_path / "sorted.lammpstrj")
    (result,) = average(ladder, load_runs(ladder, temperature_K=300), [renamed])
    assert "unsupported" in result.reason_kinds
    runs = load_runs(ladder, temperature_K=300, harmless=["trajectory"])
    assert "unsupported" not in average(ladder, runs, [renamed])[0].reason_kinds


def test_a_dump_that_all_replicas_wrote_is_refused(tmp_path):
    log = write_ladder(tmp_path, KELVINS, 30, has_dumps=True, dump="all.dump")
    with pytest.raises(QuorumError, match="replicas 0, 1, 2, expected one"):
        averages_of(
            load_runs(log, temperature_K=300), ["rdf"], trajectories=[[tmp_path / "all.dump"]]
        )


def test_all_temperatures_are_pooled(ladder):
    (section,) = averages_of(ladder, ["PotEng"], at_K=[460])
    result = section.results[0][1]
    assert result.n_frames > 1750 and result.verdict == "ok"
    assert abs(result.mean - 12 * BOLTZMANN_EV_K * 460) < 3 * result.sampling_error


def test_each_log_is_read_once(ladder, monkeypatch):
    paths = []
    read_log = temper.read_log
    monkeypatch.setattr(temper, "read_log", lambda path: paths.append(path) or read_log(path))
    assert len(load_runs(ladder, each="temperature")) == len(paths) == len(KELVINS)


NVT = "fix md all nvt temp {T} {T} 0.1\n"
NPT = "fix md all npt temp {T} {T} 0.1 iso 5000 5000 1"
TEMPER = "temper 1000 10 {T} md 0 4711"


@pytest.mark.parametrize(
    ("fixes", "command", "verdict"),
    [
        (NVT + "fix mc all atom/swap 1 8 29 {T} types 1 2", TEMPER, "invalid"),
        (NVT + "fix mc all quorum/swap 1 8 29 {T}", TEMPER, "invalid"),
        (NVT + "fix mc all quorum/swap 1 8 29 {T} temperature md", TEMPER, None),
        (NVT + "fix pull all spring/self 1.0", TEMPER, "doubtful"),
        (NPT, TEMPER, "doubtful"),
        (NPT, "temper/npt 1000 10 {T} md 0 4711 1.0", "doubtful"),
        (NPT, "temper/npt 1000 10 {T} md 0 4711 5000", None),
    ],
)
def test_what_temper_leaves_out_of_an_exchange(tmp_path, fixes, command, verdict):
    log = write_ladder(tmp_path, KELVINS, 200, fixes=fixes, command=command)
    reasons = load_runs(log, temperature_K=400)[0].reweight("PotEng").reason_details
    assert [x.level for x in reasons if x.kind == "wrong_ensemble"] == [verdict][: bool(verdict)]


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("5000 5000", "6000 6000", "has the pressure 6000, but .* has 5000"),
        ("\nfix md", "\npair_style morse 5\nfix md", "has the potential `morse 5`"),
    ],
)
def test_replicas_may_differ_only_in_temperature(tmp_path, old, new, words):
    log = write_ladder(
        tmp_path, KELVINS, 200, fixes=NPT, command="temper/npt 1000 10 {T} md 0 1 5000"
    )
    replica = log.with_name(f"{log.name}.1")
    replica.write_text(replica.read_text().replace(old, new))
    with pytest.raises(QuorumError, match=words):
        load_runs(log, temperature_K=300)
