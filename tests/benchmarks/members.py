"""Cost of members from all weights: python tests/benchmarks/members.py (two minutes).

nbmotaw3 and nbmotaw2 have the same mean. The table has the ratio of their processor times, as the
median of runs that take turns, for members that are written every 100, 20 and 1 steps.
"""

import os
import sys
import tempfile
import time
from pathlib import Path

sys.path.pop(0)  # lammps.py of this folder would hide LAMMPS
sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

import numpy as np
from ase import units
from ase.build import bulk
from ase.md.verlet import VelocityVerlet
from ipi.scripting import InteractiveSimulation

from ipi_tools import direct, simulation, system
from lammps_tools import write_data
from quorum_md import load_potential
from quorum_md.ipi.lookout import skip_unused_members

ELEMENTS, STEPS = ["Nb", "Mo", "Ta", "W"], 200


def in_lammps(atoms, model, every):
    from mpi4py import MPI  # noqa: F401  # LAMMPS needs its library

    from lammps import lammps

    write_data(Path("a.data"), atoms, ELEMENTS)
    lmp = lammps(cmdargs=["-screen", "none", "-log", "none"])
    lmp.commands_string(
        f"units metal\nread_data a.data\npair_style quorum {model}\npair_coeff * * Nb Mo Ta W\n"
        f"compute m all pair quorum\nthermo_style custom c_m[*]\nthermo {every}\nfix 1 all "
        "nve\nrun 0"
    )
    return lambda: lmp.command(f"run {STEPS} pre no post no")


def in_ase(atoms, model, every):
    atoms.calc = load_potential(model).calculator(members=every == 1)
    dynamics = VelocityVerlet(atoms, units.fs)
    dynamics.attach(lambda: atoms.calc.get_property("energy_ensemble", atoms), every)
    return lambda: dynamics.run(STEPS)


def in_ipi(atoms, model, every):
    atoms.write("start.xyz")
    field = direct(attributes="threaded='false'", model=model)
    run = InteractiveSimulation(simulation(force_field=field, systems=system(), stride=every))
    skip_unused_members(run)
    return lambda: run.run(STEPS)


def seconds(run):
    start = time.process_time()
    run()
    return time.process_time() - start


def main():
    for engine, n_cells in ((in_ase, 4), (in_ipi, 4), (in_lammps, 4), (in_lammps, 8)):
        atoms, ratios = bulk("Mo", a=3.25, cubic=True) * n_cells, []
        atoms.symbols = np.random.default_rng(0).choice(ELEMENTS, len(atoms))
        for every in (100, 20, 1):
            new, old = (engine(atoms.copy(), name, every) for name in ("nbmotaw3", "nbmotaw2"))
            ratios.append(np.median([seconds(new) / seconds(old) for _ in range(7)]))
        print(f"{engine.__name__[3:]:7}{len(atoms):5} atoms", *(f"{x:6.2f}" for x in ratios))


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        main()
