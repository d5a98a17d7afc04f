"""One process evaluates a model for a whole job. QUORUM_BATCHES=on does so on a CPU."""

import os
import runpy
import signal
import subprocess
import time
import warnings
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import numpy as np
import pytest
import torch
from ase import Atoms
from ase.build import bulk

import pin_tools
import remd_tools
from quorum_md.base.gpus import JOB, has_gpu
from quorum_md.cli import main
from quorum_md.errors import QuorumError
from quorum_md.lammps import plugin
from quorum_md.models import load_potential
from quorum_md.models.dft.code import Code
from quorum_md.models.dft.in_process import InProcessLabeller
from quorum_md.models.dft.labeller import Labeller
from quorum_md.models.dft.reference import Reference
from quorum_md.models.dft.store import Store
from quorum_md.models.load import load_quietly
from quorum_md.models.mace_batches import MaceBatches
from quorum_md.models.serving.client import ServedModel, load_shared
from random_mace import write_mace
from remd_tools import THERMOSTATS, box, remd, rows, write_run

# Morse potentials. The first notes its process, and the size of each call that has not failed.
MEMBERS = """import os, time
import numpy as np
from vesin import NeighborList
from quorum_md.models.member_files import ManyAtOnce

class Morse(ManyAtOnce):
    implemented_properties = ["energy", "forces", "stress"]
    depth_eV = 0.3

    def calculate_many(self, structures, properties):
        if sum(map(len, structures)) > {most_atoms}:
            raise RuntimeError("CUDA out of memory. Tried to allocate 2.00 GiB")
        if any("Au" in atoms.symbols for atoms in structures):
            raise KeyError("Au")
        if self is members[0]:
            with open("calls", "a") as file:
                print(os.getpid(), len(structures), file=file)
            time.sleep({call_s})
        return [self.compute(atoms) for atoms in structures]

    def compute(self, atoms):
        lists = NeighborList(cutoff=3.4, full_list=True, sorted=True, n_threads=1)
        i, j, r, d = lists.compute(atoms.positions, atoms.cell.array, True, "ijDd")
        depths = self.depth_eV * np.where(atoms.numbers[i] == atoms.numbers[j], 1.0, 1.02)
        x = (3.4 - d) / 0.85
        slopes = (depths * 6 * (x**2 - x) / -0.85 / d)[:, None] * r
        forces = np.transpose([np.bincount(i, g, len(atoms)) for g in slopes.T])
        stress = r.T @ slopes / 2 / atoms.get_volume()
        return dict(energy=depths @ (2 * x**3 - 3 * x**2) / 2, forces=forces, stress=stress)

members = [Morse(), Morse()]
members[1].depth_eV = 0.301
"""
PAIR = "pair_style quorum members.py\npair_coeff * * Cu Ni\ntimestep 0.004\n"
SWAPS = "fix mc all quorum/swap 10 3 ${chain_seed} ${temperature}\n"
BAROSTAT = "fix move all npt temp ${temperature} ${temperature} 0.1 iso ${pressure} ${pressure} 1\n"


@pytest.fixture(autouse=True)
def batches(monkeypatch):
    monkeypatch.setenv("QUORUM_BATCHES", "on")


def write_members(folder, call_s=0.0, most_atoms=10**6):
    folder.mkdir(exist_ok=True)
    (folder / "members.py").write_text(MEMBERS.format(call_s=call_s, most_atoms=most_atoms))
    return folder


def read_calls(folder):
    """Return the processes that have evaluated the model, and the size of each call."""
    processes, sizes = np.loadtxt(folder / "calls", dtype=int, ndmin=2).T
    return {*processes.tolist()}, sizes


def write_ladder(folder, script, n_states, n_attempts, n_steps=10, **states):
    plugin.build()
    states["temperatures_K"] = np.geomspace(600, 900, n_states).tolist()
    tables = {"exchange": {"attempts": n_attempts, "steps": n_steps}, "states": states}
    return write_run(folder, box("2 2 2"), script, **tables)


def assert_same_run(first, second, error_eV=1e-8):
    assert (first["replicas"] != first["after"]).any()
    np.testing.assert_array_equal(first["after"], second["after"])
    for name in ("energy_eV", "members_eV", "volume_A3"):
        np.testing.assert_allclose(first[name], second[name], rtol=0, atol=error_eV)


@pytest.mark.parametrize("n_ranks", [1, pytest.param(2, marks=pytest.mark.slow)])
def test_sixteen_states_take_an_eighth_of_the_calls(tmp_path, monkeypatch, n_ranks):
    script = PAIR + THERMOSTATS["langevin"] + "\n" + SWAPS
    shared = write_ladder(write_members(tmp_path / "on", 0.04), script, 16, 5, 20)
    output = remd(shared, n_ranks)
    processes, sizes = read_calls(shared)
    assert len(processes) == 1 and len(sizes) <= sizes.sum() / 8
    assert "structures in a batch" in output
    monkeypatch.setenv("QUORUM_BATCHES", "off")
    separate = write_ladder(write_members(tmp_path / "off"), script, 16, 5, 20)
    remd(separate, n_ranks)
    processes, sizes = read_calls(separate)
    assert len(processes) == n_ranks and sizes.max() == 1
    assert_same_run(rows(shared), rows(separate))


@pytest.mark.parametrize("device", ["cpu", pytest.param("cuda", marks=pytest.mark.gpu)])
def test_a_metatomic_file_at_constant_pressure(tmp_path, monkeypatch, device):
    from toy_models import LennardJones, export

    if device == "cuda" and not has_gpu():
        pytest.skip("this machine has no GPU")
    model = export(LennardJones(2.3, 0.3, 4.0, [0.99, 1.01]), tmp_path / "lj.pt", [28, 29], 4.0)
    journals = []
    for name, where in ("on" if device == "cpu" else "auto", device), ("off", "cpu"):
        monkeypatch.setenv("QUORUM_BATCHES", name)
        script = PAIR.replace("members.py", f"{model} device {where}") + BAROSTAT
        remd(folder := write_ladder(tmp_path / name, script, 4, 4, pressure_GPa=1.0), 2)
        log = next(folder.rglob("state-003.lammps")).read_text()
        assert ("in batches" in log) == (name != "off")
        journals.append(rows(folder))
    assert_same_run(*journals, error_eV=1e-6)


def test_the_states_of_a_rank_share_the_cuda_kernel_in_threads(gpu, tmp_path, monkeypatch):
    monkeypatch.delenv("QUORUM_BATCHES")
    journals = []
    for device in ("cuda", "cpu"):
        script = PAIR.replace("members.py", f"hea25 device {device}") + THERMOSTATS["langevin"]
        folder = write_ladder(tmp_path / device, f"{script}\n{SWAPS}", 3, 3, 2)
        assert ("GPU 0 for rank 0" in remd(folder, 1)) == (device == "cuda")
        journals.append(rows(folder))
    assert_same_run(*journals, error_eV=1e-3)


def test_a_run_whose_server_dies_stops_and_resumes(tmp_path):
    script = PAIR + THERMOSTATS["nvt"]
    whole, killed = (
        write_ladder(write_members(tmp_path / name, 0.005), script, 4, 20, 10) for name in "ab"
    )
    remd(whole, 2)
    pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
    with subprocess.Popen(remd_tools.command(2), cwd=killed, **pipes) as process:
        checkpoint = killed / "remd/checkpoints/000010"
        while process.poll() is None and not (checkpoint.exists() and len(rows(killed)) > 11):
            time.sleep(0.01)
        (server,) = read_calls(killed)[0]
        os.kill(server, signal.SIGKILL)
        output = process.communicate(timeout=60)[0]
    assert process.returncode and "the process that serves the GPU has ended" in output
    assert "resume the run" in output
    remd(killed, 2, "--resume")
    assert_same_run(rows(whole), rows(killed))


@pytest.fixture
def job(tmp_path, monkeypatch):
    """A folder in which all models are those of one job."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(JOB, str(tmp_path))
    return tmp_path


def rattled(symbol, seed):
    atoms = bulk(symbol, cubic=True)
    atoms.rattle(0.1, seed)
    return atoms


def test_a_batch_shrinks_until_it_fits(job):
    structures = [rattled("Cu", seed) for seed in range(16)]
    small = load_potential(write_members(job, most_atoms=20) / "members.py")
    energies_eV = [x.energy_eV for x in small.evaluate(structures)]
    assert read_calls(job)[1].tolist() == [4] * 4
    assert energies_eV == [small.evaluate(atoms)[0].energy_eV for atoms in structures]
    with pytest.raises(QuorumError, match="out of memory"):
        small.evaluate(structures[0] * 2)


@pytest.mark.slow
def test_the_batches_of_lammps_shrink_too(tmp_path):
    folder = write_ladder(write_members(tmp_path, 0.02, 100), PAIR + THERMOSTATS["nvt"], 8, 2)
    remd(folder, 1)
    assert 1 < read_calls(folder)[1].max() <= 3


def test_clients_share_one_copy_and_none_suffers_from_the_fault_of_another(job):
    write_members(job, 0.05)
    clients = [load_shared("members.py", "cpu") for _ in range(4)]
    assert all(isinstance(client, ServedModel) for client in clients)
    beads = [
        [rattled(x, 2 * k), rattled(x, 2 * k + 1)] for k, x in enumerate("Cu Ni Cu Au".split())
    ]

    def ask(client, own):
        return [client.evaluate(own, virial=True) for _ in range(4)][-1]

    with ThreadPoolExecutor(4) as pool:
        *sound, failing = map(pool.submit, [ask] * 4, clients, beads)
    processes, sizes = read_calls(job)
    assert len(processes) == 1 and sizes.max() == 6
    assert "failed on" in str(failing.exception())
    own = load_potential("members.py")
    for task, structures in zip(sound, beads, strict=False):
        for served, direct in zip(
            task.result(), own.evaluate(structures, virial=True), strict=True
        ):
            np.testing.assert_array_equal(served.member_energies_eV, direct.member_energies_eV)
            np.testing.assert_array_equal(served.virial_eV, direct.virial_eV)


def is_running(process):
    status = Path(f"/proc/{process}/stat")
    return status.exists() and status.read_text().rpartition(")")[2].split()[0] != "Z"


def test_a_server_is_of_one_job_gpu_and_version_and_ends_with_its_last_client(job, monkeypatch):
    write_members(job)
    clients = []

    def count_servers():
        clients.append(load_shared("members.py", "cpu"))
        clients[-1].evaluate(bulk("Cu"))
        return len(read_calls(job)[0])

    assert [count_servers(), count_servers()] == [1, 1]
    write_members(job, 0.001)
    assert [count_servers(), count_servers()] == [2, 2]
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "GPU-another")
    assert count_servers() == 3
    monkeypatch.setenv(JOB, "another")
    assert count_servers() == 4
    clients.clear()
    deadline = time.monotonic() + 30
    while any(map(is_running, read_calls(job)[0])):
        assert time.monotonic() < deadline
        time.sleep(0.05)


def test_a_model_on_the_cpu_of_a_machine_with_a_gpu_has_a_copy_for_each_core(job, monkeypatch):
    monkeypatch.delenv("QUORUM_BATCHES")
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", "0")
    write_members(job)
    clients = [load_shared("members.py", "cpu") for _ in range(2)]
    for client in clients:
        client.evaluate(bulk("Cu"))
    assert len(read_calls(job)[0]) == 2


@pytest.mark.slow
def test_the_jobs_of_pinning_share_one_copy(tmp_path):
    plugin.build()
    steps = ("equilibration_steps", "bulk_equilibration_steps", "melt_steps", "bulk_steps")
    folder = write_members(tmp_path)
    tables = {
        "crystal": {"structure": "fcc", "formula": "Cu", "lattice_A": 3.65},
        "box": {"repeats": [3, 3, 8]},
        "state": {"temperatures_K": [1500.0], "pressure_GPa": 0.0},
        "potential": {
            "script": None,
            "model": "members.py",
            "elements": ["Cu"],
            "timestep_fs": 4.0,
        },
        "run": dict.fromkeys(steps, 200) | {"melt_K": 6000.0, "block_steps": 100, "attempts": 1},
    }
    command = pin_tools.command(2, "run", "run.toml")
    subprocess.run(command, cwd=pin_tools.write_run(folder, **tables), timeout=600)
    assert len(pin_tools.series(folder / "pin" / "solid-1500.0K")["volume_A3"]) >= 20
    processes, sizes = read_calls(folder)
    assert len(processes) == 1 and sizes.max() == 2


@pytest.mark.parametrize("device", ["cpu", pytest.param("cuda", marks=pytest.mark.gpu)])
@pytest.mark.parametrize(("dtype", "reference_eV"), [("float64", -1.0), ("float32", -45000.0)])
def test_a_batch_of_mace_has_the_results_of_its_calculator(
    job, monkeypatch, device, dtype, reference_eV
):
    pytest.importorskip("mace", reason="needs the extra [train]")
    if device == "cuda" and not has_gpu():
        pytest.skip("this machine has no GPU")
    slab = rattled("Au", 1) * (1, 1, 2)
    slab.pbc = True, True, False
    cluster = Atoms("CuAu", [[0, 0, 0], [2.2, 0.3, 0]])
    structures = [rattled("Cu", 0), slab, cluster]
    with warnings.catch_warnings(action="ignore"):
        references_eV = np.array([reference_eV, -2.0])
        write_mace("m.model", dtype=getattr(torch, dtype), atomic_energies=references_eV)
        in_batches = load_quietly("m.model", device)
        monkeypatch.setenv("QUORUM_BATCHES", "off")
        one_by_one = load_quietly("m.model")
        results = [x.evaluate(structures, virial=True) for x in (in_batches, one_by_one)]
        energies_eV = [x.energy_eV for x in in_batches.evaluate(structures, forces=False)]
    assert (
        isinstance(in_batches._source, MaceBatches) and one_by_one._source is one_by_one.calculator_
    )
    error = 1e-4 if dtype == "float32" else 1e-10
    assert energies_eV == pytest.approx([x.energy_eV for x in results[1]], abs=error, rel=0)
    for found, expected in zip(*results, strict=True):
        assert np.abs(expected.forces_eV_A).max() > 10 * error
        for name in ("energy_eV", "atom_energies_eV", "forces_eV_A", "virial_eV"):
            np.testing.assert_allclose(getattr(found, name), getattr(expected, name), 0, error)


def test_an_unknown_choice_of_batches_starts_no_run(tmp_path, monkeypatch, capsys):
    monkeypatch.setenv("QUORUM_BATCHES", "yes")
    assert main(["remd", str(write_ladder(tmp_path, PAIR, 2, 1) / "run.toml")]) == 2
    assert "QUORUM_BATCHES: got" in capsys.readouterr().err


LABELS = """from members import members
def calculator(atoms):
    return members[0]
"""


@pytest.mark.parametrize("is_in_process", [False, True])
def test_labels_are_computed_in_batches_and_a_fault_stays_with_its_structure(job, is_in_process):
    write_members(job, 0)
    (job / "members.py").write_text(
        (job / "members.py").read_text().replace("calls", f"{job}/calls")
    )
    (job / "dft.py").write_text(LABELS)
    members = runpy.run_path("members.py")["members"]
    if is_in_process:
        labeller = InProcessLabeller(Reference(calculator=members[0]))
    else:
        labeller = Labeller(
            Reference(Code(job, calculator="dft.py:calculator", reuse_process=True)),
            Store(job / "learn"),
        )
    structures = [rattled("Au" if k == 21 else "Cu", k) for k in range(24)]
    for step, atoms in enumerate(structures):
        atoms.info["step"] = step
    results = labeller.label(structures[:16])
    assert read_calls(job)[1].sum() == 16 and len(read_calls(job)[1]) == 1
    with warnings.catch_warnings(action="ignore"):
        results += labeller.label(structures[16:])
    del structures[21]
    for atoms, result in zip(structures, results, strict=True):
        exact = members[0].compute(atoms)
        assert result.get_potential_energy() == pytest.approx(exact["energy"], abs=1e-6)
        np.testing.assert_allclose(result.get_forces(), exact["forces"], atol=1e-6)
        np.testing.assert_allclose(result.get_stress(voigt=False), exact["stress"], atol=1e-6)


@pytest.mark.parametrize("device", ["cpu", pytest.param("cuda", marks=pytest.mark.gpu)])
def test_labels_of_a_metatomic_calculator_in_one_call(job, monkeypatch, device):
    from metatomic_ase import MetatomicCalculator

    from toy_models import LennardJones, export

    if device == "cuda" and not has_gpu():
        pytest.skip("this machine has no GPU")
    model = export(LennardJones(2.3, 0.3, 4.0, [0.99, 1.01]), job / "lj.pt", [28, 29], 4.0)
    calculator = MetatomicCalculator(model, device=device)
    structures = [rattled("Cu", k) for k in range(5)]
    with monkeypatch.context() as patch:
        patch.setattr(calculator, "calculate", None)
        results = InProcessLabeller(Reference(calculator=calculator)).label(structures)
    for atoms, result in zip(structures, results, strict=True):
        atoms.calc = calculator
        assert result.get_potential_energy() == pytest.approx(atoms.get_potential_energy())
        np.testing.assert_allclose(result.get_forces(), atoms.get_forces(), atol=1e-5)
        np.testing.assert_allclose(result.get_stress(), atoms.get_stress(), atol=1e-6)
