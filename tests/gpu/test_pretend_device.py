"""The path of a GPU, on a pretend device. It is not in slow_tests.tsv, so every CI runs it."""

import sys
from pathlib import Path

import pytest

import hangs


@pytest.mark.slow
def test_models_on_a_pretend_device():
    tests = Path(__file__).with_name("on_pretend_device.py")
    words = [sys.executable, "-m", "pytest", "-q", "-p", "no:cacheprovider", tests]
    done = hangs.run(words, timeout=600, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr
