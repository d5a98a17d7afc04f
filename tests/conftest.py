"""Shared fixtures: toy models exported once per session, and a cache folder of our own."""

import gc
import os
import sys
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).parent))
# the made-up phases and DFT codes of these folders serve other folders too
sys.path += [str(Path(__file__).with_name(name)) for name in ("phases", "from_dft", "learning")]
pytest_plugins = ["rotation", "selection", "shared_runs"]


@pytest.hookimpl(wrapper=True)
def pytest_collection():
    """Modules are no garbage: looking for it among them would take a third of the collection."""
    gc.disable()
    try:
        return (yield)
    finally:
        gc.freeze()
        gc.enable()


@pytest.fixture(scope="session", autouse=True)
def own_cache():
    """Measured facts of models and the LAMMPS plugin go to a folder of the repository, not to the
    user's cache. Both are found there by the hash of what they come from, so that it serves all
    processes of a run, and the next run."""
    os.environ["XDG_CACHE_HOME"] = str(Path(__file__).parents[1] / "build" / "test-cache")
    # hundreds of processes would compile our modules anew where this is set, as in containers
    os.environ.pop("PYTHONDONTWRITEBYTECODE", None)


@pytest.fixture(scope="session", autouse=True)
def one_automatic_rank():
    """Results depend on the number of ranks, which must not depend on the machine."""
    os.environ["QUORUM_CORES"] = "1"


@pytest.fixture(scope="session", autouse=True)
def waiting_ranks_sleep():
    """Ranks of MPI that wait leave their core to other tests, which makes these several times
    faster; MPICH keeps the core otherwise. Collectives through shared memory never let go of it:
    sums over ranks go by messages."""
    os.environ["MPIR_CVAR_ENABLE_HEAVY_YIELD"] = "1"
    os.environ["MPIR_CVAR_POLLS_BEFORE_YIELD"] = "20"
    os.environ["MPIR_CVAR_DEVICE_COLLECTIVES"] = "none"


@pytest.fixture(scope="session", autouse=True)
def watched_for_progress(tmp_path_factory):
    import hangs

    hangs.folders.append(tmp_path_factory.getbasetemp())


@pytest.fixture
def said():
    """The lines on the progress that the package logs during a test."""
    from quorum_md.base.progress_log import listening

    lines = []
    with listening(lines.append):
        yield lines


@pytest.fixture(scope="session")
def lj_file(tmp_path_factory):
    """Lennard-Jones committee of 5 for Ar in (Å, eV): σ = 3 Å, ε = 0.1 eV, cutoff 6.5 Å."""
    from toy_models import LJ_SCALES, LennardJones, export

    path = tmp_path_factory.mktemp("models") / "lj.pt"
    return export(LennardJones(3.0, 0.1, 6.5, LJ_SCALES), path, [18], 6.5)


@pytest.fixture(scope="session")
def argon_file(tmp_path_factory):
    """Built-in potential with 5 members for Ar, its weights drawn at random. Processes start with
    it in a third of the time that torch needs, so it is the one for runs."""
    from density_models import random_potential, write_model

    potential = random_potential([18], 5, (3, 2, 4, 2, (8, 8)), 6.5, seed=3)
    return write_model(tmp_path_factory.mktemp("models") / "argon.pt", potential, [18])


@pytest.fixture(scope="session")
def alloy_file(tmp_path_factory):
    """As `argon_file`, for Cu and Ni: three members, a range of 3.5 Å, swaps that cost 0.1 eV."""
    from density_models import random_potential, write_model

    potential = random_potential([28, 29], 3, (3, 2, 4, 2, (8, 8)), 3.5, seed=1)
    potential.net.mixing.data *= 6
    return write_model(tmp_path_factory.mktemp("models") / "alloy.pt", potential, [28, 29])


@pytest.fixture(scope="session")
def lj_atomic_units_file(tmp_path_factory):
    """The same committee in (Bohr, Hartree)."""
    from quorum_md.units import BOHR_A, HARTREE_EV
    from toy_models import LJ_SCALES, LennardJones, export

    path = tmp_path_factory.mktemp("models") / "lj_au.pt"
    module = LennardJones(3.0 / BOHR_A, 0.1 / HARTREE_EV, 6.5 / BOHR_A, LJ_SCALES)
    return export(module, path, [18], 6.5 / BOHR_A, "bohr", "hartree")


@pytest.fixture(scope="session")
def kernel_files(tmp_path_factory):
    """Built-in potentials of other sizes than the shipped one: path and elements by name."""
    from density_models import kernel_files

    return kernel_files(tmp_path_factory.mktemp("kernels"))


@pytest.fixture(scope="module")
def slurm():
    """A real Slurm of one node, whose commands are on PATH."""
    from slurm_tools import one_node

    with one_node():
        yield
