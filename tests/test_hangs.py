"""The guard against hangs, on a clock that the tests move."""

import subprocess
from types import SimpleNamespace

import pytest

import hangs


@pytest.mark.parametrize(
    ("share", "last_written_s", "expires_s"),
    [(1, -1, 10), (0.25, -1, 40), (1, 35, 50), (1, 1e9, 210)],
)
def test_progress_and_load_extend_the_limit(monkeypatch, share, last_written_s, expires_s):
    now_s = 0
    monkeypatch.setattr(hangs, "time", SimpleNamespace(time=lambda: now_s))
    monkeypatch.setattr(hangs, "share_of_core", lambda: share)
    monkeypatch.setattr(hangs, "has_changed", lambda since: min(now_s, last_written_s) > since)
    guard = hangs.Guard(10)
    while not guard.has_expired():
        now_s += 1
    assert now_s == expires_s


def test_a_written_file_is_progress_and_a_silent_program_is_ended(monkeypatch, tmp_path):
    monkeypatch.setattr(hangs, "folders", [tmp_path])
    with pytest.raises(subprocess.TimeoutExpired):
        hangs.run(["sleep", "1000"], timeout=0.05)
    (tmp_path / "log").touch()
    written = (tmp_path / "log").stat().st_ctime
    assert hangs.has_changed(written - 1) and not hangs.has_changed(written)
