"""The choice of slow tests for CI, tried on a small suite."""

import os
import shutil
import subprocess
import sys

import rotation

SUITE = """
import pytest

@pytest.fixture
def bad_end():
    yield
    raise OSError

def test_quick(): pass

@pytest.mark.slow
def test_passes(): pass

@pytest.mark.slow
def test_fails(): assert False

@pytest.mark.slow
def test_fails_at_its_end(bad_end): pass

@pytest.mark.slow
def test_skips(): pytest.skip()
"""


def test_parts_are_even_and_hold_every_file_once():
    unit_s = rotation.LONGEST_PART_S / 720  # all together fill 3.4 parts
    seconds = {f"{k}.py::test[{j}]": unit_s * k for k in range(50) for j in range(2)}
    parts = rotation.parts_of(seconds)
    assert sorted(file for part in parts for file in part) == sorted(f"{k}.py" for k in range(50))
    totals = [part.total() for part in parts]
    assert len(parts) == 4 and max(totals) < 1.02 * min(totals)


def test_a_split_file_is_shared_out_by_its_tests():
    (file,) = rotation.SPLIT_FILES
    seconds = {f"{file}::test[{k}]": 10.0 for k in range(30)}
    parts = rotation.parts_of(seconds | {"other.py::test[0]": 30.0, "other.py::test[1]": 30.0})
    assert sorted(group for part in parts for group in part) == ["other.py", *sorted(seconds)]
    assert [rotation.files_of(part)[file] for part in parts] == [60, 120, 120]


def test_no_part_of_our_table_is_too_long():
    for part in rotation.parts_of(rotation.read_table()):
        assert 0 < part.total() < 1.1 * rotation.LONGEST_PART_S
        longest_s = max(rotation.files_of(part).values())
        assert longest_s < rotation.LONGEST_PART_S / 2  # a file has one of the two cores


def test_only_tests_that_passed_are_in_the_rotation(tmp_path):
    tests = tmp_path / "tests"
    tests.mkdir()
    for module in (rotation, rotation.forked, rotation.forked.hangs):
        shutil.copy(module.__file__, tests)
    (tmp_path / "pytest.ini").write_text("[pytest]\ntestpaths = tests\nmarkers = slow\n")
    (tests / "conftest.py").write_text('pytest_plugins = ["rotation"]\n')
    for name in "abc":
        (tests / f"test_{name}.py").write_text(SUITE)
    table = tests / rotation.TABLE.name
    rotation.write_table({"tests/test_a.py::test_of_former_times": 1.0}, table)

    def run(*options):
        env = os.environ | {"PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-m", "pytest", "-rA", *options]
        done = subprocess.run(command, cwd=tmp_path, env=env, capture_output=True, text=True)
        passed = [x.split()[1] for x in done.stdout.splitlines() if x.startswith("PASSED")]
        return done.returncode, passed

    passing = [f"tests/test_{name}.py::test_passes" for name in "abc"]
    assert run("--slow-new")[0] == 1 and list(rotation.read_table(table)) == passing
    rotation.write_table(dict.fromkeys(passing, 1.0), table)
    for commit, test in zip(("c", "d", "e"), passing, strict=True):
        assert run(f"--slow-part={commit}") == (0, [test])
    assert run("--slow-part=c", "--slow-until=0") == (0, [])
    # with a worker, as the Makefile has them
    workers = "-p xdist.plugin -n 1 --dist loadfile --no-loadscope-reorder".split()
    assert run("--slow-part", "d", "--slow-until", "inf", *workers) == (0, [passing[1]])
    (tests / "test_readme.py").write_text(SUITE)
    times = tests / rotation.QUICK_TABLE.name
    rotation.write_table({"tests/test_readme.py::test_long": 9, "tests/gone.py::test": 1}, times)
    quick = [f"tests/test_{name}.py::test_quick" for name in ("readme", *"abc")]
    assert run("-m", "not slow", "--times", *workers) == (0, quick)
    assert [*rotation.read_table(times)] == sorted(quick)
