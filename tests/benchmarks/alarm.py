"""Cost of the alarm per step of LAMMPS, ASE, i-PI and a client, with and without a stored range.

    python tests/benchmarks/alarm.py [--quick]

Two equal runs, with `outside warn` and `outside ignore`, take their steps in turn. Steps with a
look and steps without are timed apart, as medians of the time of the processor. One thread.
"""

import argparse
import contextlib
import io
import os
import sys
import tempfile
import time
from pathlib import Path

sys.path.pop(0)  # lammps.py of this folder would hide LAMMPS
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import numpy as np
import torch
from ase import units
from ase.md.verlet import VelocityVerlet
from ipi.scripting import InteractiveSimulation

from alarm_tools import ELEMENTS, alloy, range_of, with_range
from ipi_tools import direct, simulation, system
from lammps_tools import write_data
from quorum_md.ipi.lookout import Lookout
from quorum_md.ipi.model import LOOK_EVERY, IpiModel
from quorum_md.lammps import plugin
from quorum_md.models import load_potential
from quorum_md.models.alarm import EVERY
from quorum_md.units import BOHR_A

SMALL, LARGE = (4, 4, 2), (10, 10, 10)  # cells of 64 and 2000 atoms


def lammps_step(model, outside):
    from mpi4py import MPI  # loads the library that LAMMPS needs

    from lammps import lammps

    write_data(Path("box.data"), alloy(LARGE), ELEMENTS)
    lmp = lammps(comm=MPI.COMM_SELF, cmdargs=["-screen", "none", "-log", "none"])
    lmp.commands_string(f"""units metal
        read_data box.data
        pair_style quorum {model} dtype float32 outside {outside}
        pair_coeff * * Nb Mo Ta W
        neighbor 1.0 bin
        fix move all nve
        run 0 post no""")
    return lambda: lmp.command("run 1 pre no post no")


def ase_step(model, outside):
    atoms = alloy(SMALL)
    atoms.set_momenta(np.zeros((len(atoms), 3)))
    atoms.calc = load_potential(model, dtype="float32").calculator(outside)
    atoms.get_forces()
    return VelocityVerlet(atoms, units.fs).step


def ipi_step(model, outside):
    field = direct(model=model, dtype="float32", outside=outside)
    text = simulation(force_field=field, systems=system(), steps=10**6, members=False)
    with contextlib.redirect_stdout(io.StringIO()):
        run = InteractiveSimulation(text.replace("<simulation", "<simulation threading='false'"))
    Lookout(run, sys.exit)  # as `quorum i-pi` does
    steps = iter(range(10**6))
    return lambda: run.run_step(next(steps))


def client_step(model, outside):
    served, rng = (
        IpiModel(model, "start.xyz", dtype="float32", outside=outside),
        np.random.default_rng(0),
    )
    cell, positions = served.atoms.cell.array.T / BOHR_A, served.atoms.positions / BOHR_A
    call = served.serve if outside == "warn" else served.compute
    return lambda: call([cell], [positions + 0.01 * rng.random()])


def cost(make, model, every, n_looks):
    """Milliseconds of a step without the alarm, of a look, and the alarm's part of a step."""
    steps = [make(model, outside) for outside in ("ignore", "warn")]
    times_ms = np.empty((n_looks * every, 2))
    for n, row in enumerate(times_ms):
        for k in (n % 2, 1 - n % 2):
            start = time.process_time()
            steps[k]()
            row[k] = 1e3 * (time.process_time() - start)
    added = np.diff(times_ms).reshape(n_looks, every)
    step_ms, look_ms = np.median(times_ms[:, 0]), np.median(added[:, -1])
    return step_ms, look_ms, (look_ms + (every - 1) * np.median(added[:, :-1])) / every / step_ms


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--quick", action="store_true", help="fewer steps")
    n_looks = 4 if parser.parse_args().quick else 15
    torch.set_num_threads(1)
    os.environ["LAMMPS_PLUGIN_PATH"] = str(plugin.build())
    engines = {
        "ASE, 64 atoms": (ase_step, EVERY, n_looks),
        "i-PI, 64 atoms": (ipi_step, EVERY, n_looks),
        "client alone, 64 atoms": (client_step, LOOK_EVERY, n_looks),
        "LAMMPS, 2000 atoms": (lammps_step, EVERY, max(3, n_looks // 5)),
    }
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        alloy(SMALL).write("start.xyz")
        data = [alloy(rattle_A=size) for size in (0.05, 0.2, 0.3)]
        with_range("nbmotaw", Path("range.pt"), range_of("nbmotaw", data).text())
        print(f"# {'engine':22} {'model':9} step/ms  look/ms  alarm/%")
        for name, (make, *counts) in engines.items():
            for model in ("nbmotaw", "range.pt"):
                step_ms, look_ms, part = cost(make, model, *counts)
                print(f"  {name:22} {model:9} {step_ms:7.3f} {look_ms:8.3f} {100 * part:8.1f}")


if __name__ == "__main__":
    main()
