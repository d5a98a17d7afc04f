"""Elapsed time of a step with nbmotaw on a GPU, beside the compiled kernel on the CPU.

    python tests/benchmarks/gpu.py [--device cuda:0] [--repeats 10 22 46]

i-PI moves 30 beads of 54 atoms, in one batch and one after the other. LAMMPS moves about 2 000,
20 000 and 200 000 atoms, on one rank and on two ranks that share the GPU.
"""

import argparse
import contextlib
import io
import re
import sys
import tempfile
import time
from pathlib import Path

# lammps.py beside this file has the name of the package; the tests' tools are one folder up
# ruff: noqa: E402
HERE = Path(__file__).resolve().parent
sys.path = [str(HERE.parent), *(entry for entry in sys.path if Path(entry).resolve() != HERE)]

from ase.build import bulk
from ipi.scripting import InteractiveSimulation

from ipi_tools import direct, simulation, system
from lammps_tools import run_lammps
from quorum_md.errors import QuorumError
from quorum_md.models.potential import check_gpu

SCRIPT = """units metal
lattice bcc 3.17
region box block 0 {repeats} 0 {repeats} 0 {repeats}
create_box 1 box
create_atoms 1 box
mass 1 183.84
pair_style quorum nbmotaw {keywords}
pair_coeff * * W
velocity all create 300 1
fix nve all nve
run 3
run {steps}
"""


def ipi_step_ms(device: str, batch: int) -> float:
    """Time of a step of all beads."""
    field = direct(batch, model="nbmotaw", device=device)
    text = simulation(force_field=field, systems=system(beads=30), stride=1000, members=False)
    with contextlib.redirect_stdout(io.StringIO()):
        run = InteractiveSimulation(text)
        run.run(3)
        start = time.perf_counter()
        run.run(20)
    return 1e3 * (time.perf_counter() - start) / 20


def lammps_atom_us(keywords: str, repeats: int, ranks: int) -> float:
    """Time of a step per atom."""
    n_atoms = 2 * repeats**3
    steps = max(3, 40_000 // n_atoms)
    script = SCRIPT.format(repeats=repeats, keywords=keywords, steps=steps)
    output = run_lammps(script, Path.cwd(), ranks, timeout_s=300).output
    return 1e6 * float(re.findall(r"Loop time of (\S+)", output)[-1]) / steps / n_atoms


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--device", default="cuda:0")
    parser.add_argument("--repeats", type=int, nargs="+", default=[10, 22, 46])
    args = parser.parse_args()
    try:
        check_gpu(args.device)
    except QuorumError as error:
        print(f"nothing is measured: {error}")
        return
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        (bulk("W", cubic=True) * 3).write("start.xyz")
        single_ms, batch_ms = (ipi_step_ms(args.device, batch) for batch in (1, 30))
        print(
            f"i-PI, 30 beads: {single_ms:.1f} ms a step one by one, {batch_ms:.1f} ms in one batch "
            f"({single_ms / batch_ms:.1f} times as fast), {ipi_step_ms('cpu', 1):.1f} ms on the CPU"
        )
        print(f"LAMMPS, µs per atom and step\n   atoms   ranks {args.device:>8}      CPU")
        for repeats in args.repeats:
            for ranks in (1, 2):
                styles = f"device {args.device} kernel off", ""
                gpu_us, cpu_us = (lammps_atom_us(words, repeats, ranks) for words in styles)
                print(f"{2 * repeats**3:8d} {ranks:7d} {gpu_us:8.2f} {cpu_us:8.2f}", flush=True)


if __name__ == "__main__":
    main()
