"""`subprocess.run` for Python and LAMMPS, in forks of a server that has loaded torch and the like.

Loading these takes most of a short run. A stand-in (forks.cpp) takes the place of the program, also
under mpiexec, and the fork gets its folder, environment and open files. It is no child of its
caller, and all forks have one seed of Python's hashes. So tests of kills, of imports and of the
start itself use `subprocess`. With QUORUM_TESTS_FORK=no, all tests do.
"""

import atexit
import functools
import importlib.util
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

import hangs

HERE = Path(__file__).parent
BIN = Path(sys.executable).parent
SCRIPTS = [str(BIN / name) for name in ("quorum", "i-pi", "i-pi-driver-py")]
COMPILER = shlex.split(os.environ.get("CXX", "g++"))
# beginnings of the names of variables that are read while the server starts
READ_EARLY = ("LD_", "PYTHON", "MPL", "LANG", "LC_")
# variables that may bring a library which must come before all others
LOADED_FIRST = ("LD_PRELOAD", "PLUMED_KERNEL", "CONDA_PREFIX")
servers = {}  # process and socket, by the command and those variables


@functools.cache
def tools():
    """A private folder with the stand-in and the library of the servers."""
    folder = Path(tempfile.mkdtemp(prefix="quorum-forks-"))
    atexit.register(stop, folder)
    common = [*COMPILER, "-std=c++17", "-Wl,--as-needed", HERE / "forks.cpp", "-o"]
    subprocess.run([*common, folder / "stand-in", "-DSTAND_IN"], check=True)
    subprocess.run([*common, folder / "server.so", "-shared", "-fPIC", "-ldl"], check=True)
    return folder


def stop(folder):
    for process, _ in servers.values():
        process.stdin.close()
        process.wait()
    shutil.rmtree(folder)


def cpu_s():
    """Processor time of the servers and their forks, which is not yet that of our children."""
    rows = [Path(f"/proc/{process.pid}/stat").read_text() for process, _ in servers.values()]
    ticks = sum(int(x) for row in rows for x in row.rpartition(")")[2].split()[11:15])
    return ticks / os.sysconf("SC_CLK_TCK")


def stand_in(env, before, after=()):
    """Words that start a fork of the server `BEFORE SOCKET AFTER`, which starts if it has not."""
    key = (*before, *after, *sorted(x for x in env.items() if x[0].startswith(READ_EARLY)))
    if key not in servers:
        socket = tools() / f"{len(servers)}.socket"
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
        process = subprocess.Popen([*before, socket, *after], env=env, cwd=tools(), **pipes)
        with process.stdout:
            said = process.stdout.read().decode()
        assert socket.exists(), said
        servers[key] = process, socket
    return [str(tools() / "stand-in"), str(servers[key][1]), str(before[0])]


def python(env):
    """One server serves, however often the folder of MPI was added to LD_LIBRARY_PATH."""
    folders = map(os.path.realpath, filter(None, env.get("LD_LIBRARY_PATH", "").split(":")))
    env = env | {"LD_LIBRARY_PATH": ":".join(dict.fromkeys(folders))}
    return stand_in(env, [sys.executable, "-P", HERE / "fork_server.py", tools() / "server.so"])


@functools.cache
def lmp():
    """The program in the wheel of LAMMPS."""
    spec = importlib.util.find_spec("lammps")
    return spec and spec.origin and str(Path(spec.origin).with_name("lmp"))


def replaced(word, env):
    """The words that take the place of one word of a command."""
    if word in (sys.executable, str(BIN / "python")):
        return python(env)
    if word in SCRIPTS:
        return [*python(env), word]
    library = Path(env.get("LAMMPS_PLUGIN_PATH", ""), "libquorum_torch.so")
    if word == lmp() and library.is_file():
        return stand_in(env | {"LD_PRELOAD": str(tools() / "server.so")}, [word], [library])
    return [word]


def command(words, env=None):
    """A command in which stand-ins replace this Python, `SCRIPTS` and the LAMMPS of the wheel."""
    env = dict(os.environ if env is None else env)
    words = [str(word) for word in words]
    is_wanted = sys.platform == "linux" and env.get("QUORUM_TESTS_FORK") != "no"
    # a fork inherits no pool of threads
    pools = ("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS", "MKL_NUM_THREADS")
    has_threads = "OMP_NUM_THREADS" not in env or any(env.get(x, "1") != "1" for x in pools)
    if not is_wanted or has_threads or any(name in env for name in LOADED_FIRST):
        return words
    return [new for word in words for new in replaced(word, env)]


def run(words, **options):
    """As `hangs.run`."""
    return hangs.run(command(words, options.get("env")), **options)
