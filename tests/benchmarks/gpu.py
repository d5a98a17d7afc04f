"""Elapsed time of a step on a GPU, beside that of the alternatives.

    python tests/benchmarks/gpu.py [lammps] [ipi] [remd] [--models pet.pt ...] [--ranks 1 16]

lammps: nbmotaw3 moves 2 000 to 1 000 000 atoms on one rank, which prints its members every 1000
    steps.
ipi: it moves 30 beads of 54 atoms.
remd: 16 states of 128 atoms of NbMoTaW, with an attempt every 20 steps, in batches and with a copy
    of the model for each rank. The default models are nbmotaw3, and a MACE with random weights and
    the sizes of MACE-MP-0 medium. The bare model has its inputs ready on the GPU.
"""

import argparse
import contextlib
import io
import os
import re
import subprocess
import sys
import tempfile
import time
import warnings
from importlib.util import find_spec
from pathlib import Path

# lammps.py beside this file has the name of the package; the tests' tools are one folder up
# ruff: noqa: E402
HERE = Path(__file__).resolve().parent
sys.path = [str(HERE.parent), *(entry for entry in sys.path if Path(entry).resolve() != HERE)]

import numpy as np
import torch
from ase.build import bulk
from ipi.scripting import InteractiveSimulation

import remd_tools
from ipi_tools import direct, simulation, system
from lammps_tools import run_lammps
from quorum_md.errors import QuorumError
from quorum_md.models.devices import check_gpu
from quorum_md.models.load import load_quietly
from random_mace import write_mace

BOX = """units metal
lattice bcc 3.24
region box block 0 {repeats} 0 {repeats} 0 {repeats}
create_box 4 box
create_atoms 1 box
set type 1 type/ratio 2 0.25 1
set type 1 type/ratio 3 0.3333 2
set type 1 type/ratio 4 0.5 3
mass 1 92.906
mass 2 95.95
mass 3 180.95
mass 4 183.84
velocity all create 2000 1
"""
STYLE = "pair_style quorum {}\npair_coeff * * Nb Mo Ta W\nneighbor 1.0 bin\ntimestep 0.002\n"
RUN = """fix nve all nve
compute members all pair quorum
thermo_style custom step pe c_members[*]
thermo 1000
run {n_steps}
"""
N_STATES, N_STEPS = 16, 20


def time_lammps_ns(keywords: str, repeats: int, n_steps: int) -> float:
    """Return the time of a step per atom."""
    script = BOX.format(repeats=repeats) + STYLE.format(f"nbmotaw3 {keywords}")
    output = run_lammps(script + RUN.format(n_steps=n_steps), Path.cwd(), timeout_s=300).output
    return 1e9 * float(re.findall(r"Loop time of (\S+)", output)[-1]) / n_steps / (2 * repeats**3)


def compare_lammps(device: str) -> None:
    print(f"LAMMPS, ns per atom and step: one core {time_lammps_ns('', 20, 20):.0f}")
    for repeats, n_steps in (10, 2000), (20, 2000), (40, 500), (80, 100):
        step_ns, blind_ns = (
            time_lammps_ns(f"device {device} kernel on{alarm}", repeats, n_steps)
            for alarm in ("", " outside ignore")
        )
        line = f"{2 * repeats**3:8d} atoms on the GPU {step_ns:6.1f}, without alarm {blind_ns:6.1f}"
        print(f"  {line}", flush=True)


def time_ipi_ms(device: str, batch: int) -> float:
    """Return the time of a step of all beads."""
    field = direct(batch, model="nbmotaw3", device=device)
    text = simulation(force_field=field, systems=system(beads=30), stride=1000, members=False)
    with contextlib.redirect_stdout(io.StringIO()):
        run = InteractiveSimulation(text)
        run.run(3)
        start = time.perf_counter()
        run.run(30)
    return 1e3 * (time.perf_counter() - start) / 30


def compare_ipi(device: str) -> None:
    (bulk("W", cubic=True) * 3).write("start.xyz")
    cpu_ms, single_ms, batch_ms = (
        time_ipi_ms(*x) for x in (("cpu", 30), (device, 1), (device, 30))
    )
    print(
        f"i-PI, 30 beads, ms per step: one core {cpu_ms:.1f}, GPU one by one {single_ms:.1f}, "
        f"in one batch {batch_ms:.1f}"
    )


def time_ladder_ms(words: str, n_ranks: int, batches: str, seconds: float = 3.0) -> float:
    """Return the time of a step of all states, exchanges included, by the journal."""
    tables = {
        "states": {"temperatures_K": np.geomspace(1000, 2000, N_STATES).tolist()},
        "lammps": {"elements": ["Nb", "Mo", "Ta", "W"]},
        "exchange": {"attempts": 10**6, "steps": N_STEPS},
        "checkpoint": {"every": 10**6},
    }
    script = STYLE.format(words) + remd_tools.THERMOSTATS["langevin"]
    folder = Path(tempfile.mkdtemp(dir="."))
    remd_tools.write_run(folder, BOX.format(repeats=4), script, **tables)
    variables = remd_tools.environment() | {"QUORUM_BATCHES": batches}
    marks: dict[int, float] = {}  # the time at which an attempt was seen
    with subprocess.Popen(remd_tools.command(n_ranks), cwd=folder, env=variables) as process:
        while len(marks) < 2 or np.ptp([*marks.values()]) < seconds:
            assert process.poll() is None
            time.sleep(0.005)
            with contextlib.suppress(QuorumError, OSError):
                if n_attempts := len(remd_tools.rows(folder)):
                    marks.setdefault(n_attempts, time.perf_counter())
        process.kill()
    return 1e3 * np.ptp([*marks.values()]) / np.ptp([*marks]) / N_STEPS


def time_bare_ms(model: str, device: str) -> float:
    """Return the time of forces and stress for all states, without any other work."""
    potential = load_quietly(model, device)
    structures = [bulk("W", a=3.24, cubic=True) * 4 for _ in range(N_STATES)]
    for seed, atoms in enumerate(structures):
        atoms.rattle(0.1, seed)
    if model.endswith(".model"):
        graph = potential._source._make_graph(structures)

        def call() -> None:
            potential.calculator_.models[0]({**graph}, compute_stress=True)
    else:
        batch = potential.batch(structures, True)

        def call() -> None:
            total = torch.cat([*potential.columns(batch.systems)]).sum()
            torch.autograd.grad(total, batch._leaf, retain_graph=True)

    times_s = []
    for _ in range(15):
        call()
        torch.get_device_module(device).synchronize()
        times_s.append(time.perf_counter())
    return 1e3 * np.median(np.diff(times_s)[5:])


def compare_ladders(device: str, models: list[str], ranks: list[int]) -> None:
    if not models and find_spec("mace"):
        sizes = {"max_ell": 3, "correlation": 3, "num_bessel": 10, "avg_num_neighbors": 60}
        sizes["atomic_inter_scale"] = 0.01  # so that the crystal holds for the time of the run
        mace = write_mace("mace.model", (41, 42, 73, 74), 128, 6.0, torch.float32, **sizes)
        models = [os.path.abspath(mace)]
    for model in ["nbmotaw3", *models]:
        name = f"remd, {Path(model).name}, ms per step of all states:"
        if model != "nbmotaw3":
            print(f"{name} bare model {time_bare_ms(model, device):.1f}", flush=True)
        for n_ranks in ranks:
            for batches, how in ("auto", "together"), ("off", "in turn"):
                step_ms = time_ladder_ms(f"{model} device {device}", n_ranks, batches)
                print(f"{name} {n_ranks} ranks, {how} {step_ms:.2f}", flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("parts", nargs="*", default=["lammps", "ipi", "remd"])
    parser.add_argument("--device", default="cuda")
    parser.add_argument("--models", nargs="+", type=os.path.abspath, default=[])
    parser.add_argument("--ranks", type=int, nargs="+", default=[1])
    args = parser.parse_args()
    try:
        check_gpu(args.device)
    except QuorumError as error:
        print(f"nothing is measured: {error}")
        return
    warnings.simplefilter("ignore")
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        if "lammps" in args.parts:
            compare_lammps(args.device)
        if "ipi" in args.parts:
            compare_ipi(args.device)
        if "remd" in args.parts:
            compare_ladders(args.device, args.models, args.ranks)


if __name__ == "__main__":
    main()
