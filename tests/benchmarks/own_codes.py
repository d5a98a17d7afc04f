"""Processor time of a step with a committee of MACE, DeePMD or NEP, beside one member in its code.

    python tests/benchmarks/own_codes.py mace Cu a.model b.model c.model d.model

The own code is `pair_style deepmd` for DeePMD, and else the package's calculator in ASE's dynamics.
All routes take turns in one run, and the time of child processes counts. It needs Linux.
"""

import argparse
import os
import sys
import tempfile
import time
from contextlib import ExitStack, chdir, suppress
from functools import partial
from pathlib import Path

import numpy as np
from ase import units
from ase.build import bulk
from ase.md.verlet import VelocityVerlet
from mpi4py import MPI

sys.path.remove(str(Path(__file__).resolve().parent))  # its lammps.py would hide LAMMPS
from quorum_md.lammps.box import FilledBox, Frame
from quorum_md.lammps.potential import ForceField, PotentialTable
from quorum_md.models.loaded import load_once

CALCULATORS = {
    "mace": "from mace.calculators import MACECalculator as make",
    "nep": "from calorine.calculators import CPUNEP as make",
    "deepmd": "from deepmd.calculator import DP as make",
}


def read_processor_s() -> float:
    """Return the processor time of this process and of its running children."""
    ticks = 0
    for path in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            words = path.read_text().rpartition(")")[2].split()
            ticks += int(words[11]) + int(words[12]) if int(words[1]) == os.getpid() else 0
    return time.process_time() + ticks / os.sysconf("SC_CLK_TCK")


def open_route(stack, atoms, commands, **keys):
    """Return a function that runs some steps in LAMMPS, and then reads the members."""
    table = PotentialTable("members.py", elements=(atoms.symbols[0],), **keys)
    frame = Frame(atoms.cell.array, atoms.get_scaled_positions(), np.ones(len(atoms), int))
    potential = ForceField(table, Path.cwd(), (), "", {})
    box = stack.enter_context(FilledBox(MPI.COMM_SELF, potential, "", Path("log"), frame, commands))
    box.find_members()
    box.do("fix move all nve")
    box.set_up()
    return lambda n_steps: (box.advance(n_steps), box.sample())


def open_routes(stack, kind, atoms, files):
    """Return the routes by their names, beginning with the own code."""
    Path("members.py").write_text(f"{CALCULATORS[kind]}\nmembers = [make(x) for x in {files}]\n")
    in_lammps = partial(open_route, stack, atoms)
    atoms.calc = load_once("members.py").parts[0].calculator()
    routes = {"its calculator": VelocityVerlet(atoms, units.fs).run}
    if kind == "deepmd":
        native = [f"pair_style deepmd {files[0]}", "pair_coeff * *"]
        routes = {"pair_style deepmd": in_lammps(native)} | routes
        routes["driven_by script"] = in_lammps(native, script="native", driven_by="script")
    for option in ("driven_by 0", "driven_by mean"):
        style = f"pair_style quorum members.py {option}"
        routes[option] = in_lammps([style, f"pair_coeff * * {atoms.symbols[0]}"])
    return routes


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=CALCULATORS)
    parser.add_argument("element")
    parser.add_argument("files", nargs="+", type=os.path.abspath)
    parser.add_argument("--cells", type=int, default=3, help="cubic cells along an edge")
    parser.add_argument("--every", type=int, default=50, help="steps between sampled frames")
    parser.add_argument("--turns", type=int, default=3)
    args = parser.parse_args()
    atoms = bulk(args.element, cubic=True) * args.cells
    atoms.rattle(0.05, seed=1)
    with tempfile.TemporaryDirectory() as folder, chdir(folder), ExitStack() as stack:
        routes = open_routes(stack, args.kind, atoms, args.files)
        for run in [*routes.values()] * 3:  # torch optimises a model in its first calls
            run(1)
        times_s = np.zeros((len(routes), args.turns))
        for turn in range(args.turns):
            for k, (name, run) in enumerate(routes.items()):
                n_steps = args.every // (len(args.files) if name == "driven_by mean" else 1)
                start_s = read_processor_s()
                run(n_steps)
                times_s[k, turn] = (read_processor_s() - start_s) / n_steps
    print(f"{len(atoms)} atoms, {len(args.files)} members: ms per step, and ratio with its range")
    for name, own_s in zip(routes, times_s, strict=True):
        low, middle, high = np.quantile(own_s / times_s[0], [0, 0.5, 1])
        print(f"{name:18} {1e3 * np.median(own_s):7.1f} {middle:6.2f} ({low:.2f} to {high:.2f})")


if __name__ == "__main__":
    main()
