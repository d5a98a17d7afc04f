"""Libraries that are compiled where they run: found, loaded, mended."""

import os
import signal
import subprocess
import sys
import time
from pathlib import Path

import pytest

import hangs
from quorum_md.base import native
from quorum_md.errors import QuorumError

SOURCE = """
#include <stdexcept>
extern "C" int three() { try { throw std::runtime_error("3"); } catch (...) { return 3; } }
"""


@pytest.fixture
def sources(tmp_path, monkeypatch):
    """A folder of sources and a cache of their own."""
    (tmp_path / "three.cpp").write_text(SOURCE)
    monkeypatch.setattr(native, "source_folder", lambda: tmp_path)
    monkeypatch.setenv("XDG_CACHE_HOME", str(tmp_path / "cache"))
    return tmp_path


def three():
    return native.open_library("a library", "three", ["three.cpp"], ["three*"], []).three()


def test_a_library_that_cannot_be_loaded_is_compiled_again(sources):
    folder = native.kept_folder("three", ["three*"])
    folder.mkdir(parents=True)
    (folder / "libquorum_three.so").write_bytes(b"of another machine")
    assert three() == 3
    assert [path.name for path in folder.iterdir()] == ["libquorum_three.so"]


def test_a_folder_that_lost_its_library_is_filled_again(sources):
    """A cleaner of old files may leave the folder without its library."""
    folder = native.kept_folder("three", ["three*"])
    folder.mkdir(parents=True)
    (folder / "what-is-left").write_text("")
    assert three() == 3


def test_libraries_bring_the_runtime_of_their_compiler(sources):
    """The C++ runtime is linked statically, so a library loads without the compiler's module."""
    assert three() == 3
    (library,) = native.cache_folder().glob("three-*/*.so")
    needed = subprocess.run(["ldd", library], capture_output=True, text=True, check=True).stdout
    assert "libc.so" in needed and "libstdc++" not in needed and "libgcc_s" not in needed


def test_compilers_with_arguments(sources, monkeypatch):
    monkeypatch.setenv("CXX", "env LC_ALL=C g++")
    assert Path(native.find_compiler()[0]).name == "env"
    assert three() == 3


def test_without_a_home(monkeypatch, tmp_path):
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.delenv("HOME")
    monkeypatch.setattr(native.tempfile, "gettempdir", lambda: str(tmp_path))
    folder = native.cache_folder()
    assert folder == tmp_path / ".cache" / "quorum-md"
    folder.mkdir(parents=True)
    folder.chmod(0o777)
    with pytest.raises(QuorumError, match="others may write to it; set XDG_CACHE_HOME"):
        native.cache_folder()


def test_a_cache_that_others_can_write(sources, monkeypatch):
    """An unsafe cache is refused, with the cure, before any library in it is opened."""
    assert three() == 3
    (library,) = native.cache_folder().glob("three-*/*.so")
    folder, cure = sources / "cache", "set XDG_CACHE_HOME to a folder of your own"
    folder.chmod(0o777)
    with pytest.raises(QuorumError, match=f"others may write to it; {cure}"):
        three()
    folder.chmod(0o1777)  # as /tmp: what is in it is safe if it is one's own
    assert three() == 3
    library.unlink()  # it is in use
    library.write_bytes(b"of somebody else")
    library.chmod(0o775)
    assert three() == 3 and library.read_bytes()[:4] == b"\x7fELF"
    if os.geteuid() == 0:
        os.chown(library, 1234, 1234)
        assert not native.is_sound(library)
        assert three() == 3 and native.is_sound(library)  # compiled again
        os.chown(native.cache_folder(), 1234, 1234)
        with pytest.raises(QuorumError, match=f"belongs to somebody else .user 1234.; {cure}"):
            three()


def test_a_generous_umask_opens_no_folder(sources):
    before = os.umask(0)
    try:
        assert three() == 3
    finally:
        os.umask(before)
    for folder in (sources / "cache", sources / "cache" / "quorum-md"):
        assert folder.stat().st_mode & 0o777 == 0o700


@pytest.mark.parametrize("damage", ["cut", "flip"])
def test_a_damaged_library_is_compiled_again(sources, damage):
    """A damaged library is detected; loading it would crash the process."""
    assert three() == 3
    (library,) = native.cache_folder().glob("three-*/*.so")
    content = bytearray(library.read_bytes())
    if damage == "cut":
        content = content[: len(content) // 2]
    else:
        content[len(content) // 2] ^= 1
    library.unlink()  # it is in use
    library.write_bytes(content)
    library.chmod(0o755)
    assert not native.is_sound(library)
    assert three() == 3 and native.is_sound(library)


def test_a_relative_cache_is_ignored(monkeypatch, tmp_path):
    """A relative cache would follow the working folder, which may hold others' libraries."""
    monkeypatch.setenv("XDG_CACHE_HOME", "cache")
    monkeypatch.setenv("HOME", str(tmp_path))
    assert native.cache_folder() == tmp_path / ".cache" / "quorum-md"


START = """
import fcntl, sys
from pathlib import Path
from quorum_md.base import native
native.source_folder = lambda: Path(sys.argv[1])
if sys.argv[2] == "no locks":
    def flock(*_): raise OSError(37, "No locks available")
    fcntl.flock = flock
print(native.open_library("a library", "three", ["three.cpp"], ["three*"], []).three())
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("locks", "processes"),
    [
        ("locks", 6),
        ("no locks", 6),
        ("locks", 100),
        ("no locks", 100),
    ],
)
def test_jobs_that_start_at_once(sources, locks, processes, monkeypatch):
    """All jobs get the library, even if the first builder is killed while it compiles."""
    compiler, calls = sources / "slow-g++", sources / "calls"
    compiler.write_text(f'#!/bin/sh\necho >> "{calls}"\nsleep 0.5\nexec g++ "$@"\n')
    compiler.chmod(0o755)
    monkeypatch.setenv("CXX", str(compiler))
    command = [sys.executable, "-c", START, str(sources), locks]
    killed = subprocess.Popen(command, start_new_session=True)
    while not list((sources / "cache").glob("quorum-md/*-building-*")):
        time.sleep(0.01)
    several = [
        subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
        for _ in range(processes)
    ]
    os.killpg(killed.pid, signal.SIGKILL)
    killed.wait()
    assert [hangs.communicate(job, timeout=500)[0] for job in several] == ["3\n"] * processes
    if locks == "locks":  # each build calls it twice: for its runtime, and to compile
        assert len(calls.read_text()) <= 4


def test_objects_are_linked_after_all_are_compiled(tmp_path):
    def commands(folder):
        slow = ["/bin/sh", "-c", f"sleep 0.3; echo slow > {folder}/slow.o"]
        return [["cp", f"{folder}/slow.o", f"{folder}/library"], slow]

    native.compile_once("two steps", tmp_path / "cache" / "built", lambda: False, commands)
    assert (tmp_path / "cache" / "built" / "library").read_bytes().startswith(b"slow")
