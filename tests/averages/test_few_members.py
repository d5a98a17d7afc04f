"""The 68 % interval of a few members, and the calibration of their spread."""

import json
import zipfile
from pathlib import Path

import numpy as np
import pytest

import quorum_md
from quorum_md.averages.members import (
    compute_interval_factor,
    describe_interval,
    interval_for_json,
    read_calibration,
)
from quorum_md.averages.origin import Origin
from quorum_md.base.files import sha256_of


@pytest.mark.parametrize("n_members", range(2, 9))
def test_the_interval_covers_a_further_member_in_68_percent(n_members):
    truth, *members = np.random.default_rng(n_members).normal(3, 2, (n_members + 1, 100_000))
    misses, errors = np.abs(truth - np.mean(members, axis=0)), np.std(members, axis=0, ddof=1)
    half_widths = interval_for_json(errors, n_members, None)["model_interval_68"]
    assert np.mean(misses < half_widths) == pytest.approx(0.6827, abs=0.005)
    assert np.mean(misses < errors) < 0.63


def test_only_two_to_eight_members_with_a_resolved_spread_have_an_interval():
    for n_members in (0, 1, 9):
        assert compute_interval_factor(n_members) is None and not describe_interval(n_members, True)
        assert interval_for_json(1.0, n_members, None)["model_interval_68"] is None
    assert np.isnan(interval_for_json(0.0, 3, None)["model_interval_68"])


def test_the_words_give_the_width_and_the_calibration():
    assert describe_interval(3, False).endswith("± 1.53 model errors; the spread is not calibrated")
    assert describe_interval(2, True, "58 K").endswith("± 58 K; the spread is calibrated")
    assert describe_interval(2, None).endswith("not known")


def write_model(path, **notes):
    with zipfile.ZipFile(path, "w") as archive:
        extra = {f"quorum:{key}": value for key, value in notes.items()}
        archive.writestr("model/extra/model-metadata", json.dumps({"extra": extra}))
    return {sha256_of(path): path.name}


@pytest.mark.parametrize(
    ("notes", "expected"),
    [
        ({"alpha": "1.0", "alpha_error": "0.1"}, True),
        ({"alpha": "1.17"}, True),
        ({"alpha": "1.0"}, False),
        ({"other": "code"}, None),
    ],
)
def test_a_model_file_states_its_calibration(tmp_path, notes, expected):
    origin = Origin(models=write_model(tmp_path / "committee.pt", **notes))
    assert read_calibration(origin, tmp_path) is expected
    write_model(tmp_path / "committee.pt", alpha="2.0", alpha_error="0.3")  # another committee
    assert read_calibration(origin, tmp_path) is None


def test_calibration_without_a_file_beside_the_run(tmp_path):
    shipped = Path(quorum_md.__file__).parent / "data" / "nbmotaw3.pt"
    assert read_calibration(Origin(models={sha256_of(shipped)[:16]: "nbmotaw3"}), tmp_path) is True
    assert read_calibration(Origin(potentials=("a.eam", "b.eam")), tmp_path) is False
    assert read_calibration(Origin(), tmp_path) is None
