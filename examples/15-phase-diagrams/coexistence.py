"""Check the triple point of silicon without free energies.

At its pressure, each crystal lies beside its melt in a box without a thermostat. So it melts or
grows until the box is at its melting point.
"""

import tempfile
from pathlib import Path

import ase.io
import numpy as np
from ase.build import bulk
from mpi4py import MPI
from scipy.stats import sem

from lammps import lammps

HERE = Path(__file__).resolve().parent
PRESSURE_BAR, START_K = 72_200, 1270
CRYSTALS = {
    "diamond": bulk("Si", a=5.33, cubic=True) * (3, 3, 10),
    "sc16": ase.io.read(HERE / "sc16.xyz") * (3, 3, 6),
}
SCRIPT = """
units metal
read_data {data}
include {potential}
neighbor 0.6 bin
timestep 0.003
velocity all create {kelvin} 1 mom yes
fix move all npt temp {kelvin} {kelvin} 0.1 iso {bar} {bar} 1
run 500
variable edge equal lx
fix edge all ave/time 1 1000 1500 v_edge
run 1000
change_box all x scale $(f_edge / lx) y scale $(f_edge / ly) remap
unfix edge
unfix move
region upper block INF INF INF INF $(zlo + lz / 2) INF
group upper region upper
fix melt upper nvt temp 4000 2500 0.1
run 1000
unfix melt
fix move all npt temp {kelvin} {kelvin} 0.1 z {bar} {bar} 1
run 1500
unfix move
fix move all nph z {bar} {bar} 1 ptemp {kelvin}
"""

for name, atoms in CRYSTALS.items():
    engine, kelvins = lammps(comm=MPI.COMM_SELF, cmdargs=["-screen", "none", "-log", "none"]), []
    with tempfile.NamedTemporaryFile("w") as data:
        ase.io.write(data.name, atoms, format="lammps-data", masses=True)
        values = {"data": data.name, "potential": HERE / "in.silicon"}
        engine.commands_string(SCRIPT.format(**values, kelvin=START_K, bar=PRESSURE_BAR))
    for _ in range(500):
        engine.command("run 100 post no")
        kelvins.append(engine.get_thermo("temp"))
    blocks_K = np.reshape(kelvins, (10, -1)).mean(axis=1)[2:]
    print(f"{name} melts at {blocks_K.mean():.0f} ± {sem(blocks_K):.0f} K", flush=True)
