"""The z-scores of `quorum verify` against the distance from DFT, for docs/theory/perturbation.md.

Foiles's copper drives 32 atoms, a crystal at 900 K and a melt at 2200 K. DFT is played by mixtures
of that potential with another one. The truth is a run of each mixture.

    python tests/benchmarks/verification.py [--seeds 3]
"""

import argparse
import contextlib
import importlib
import sys
import tempfile
from collections import defaultdict
from pathlib import Path

import numpy as np
from ase.calculators.lammpslib import LAMMPSlib
from mpi4py import MPI  # noqa: F401  # LAMMPS needs its library

from quorum_md import average
from quorum_md.verification import averages, single_points

sys.path.remove(str(Path(__file__).resolve().parent))  # it has a lammps.py
lammps = importlib.import_module("lammps")

FILES = Path(lammps.__file__).parent / "share" / "lammps" / "potentials"
OTHERS = {  # pair style and arguments of pair_coeff, and the weights in the mixtures
    ("eam/alloy/opt", "Cu_mishin1.eam.alloy Cu"): (1.0, 2.0, 3.0),
    ("eam/alloy/opt", "Cu_zhou.eam.alloy Cu"): (0.5, 1.5, 2.5),
    ("eam/fs/opt", "Fe_mm.eam.fs Fe"): (0.25,),
    ("eam", "Ni_u3.eam"): (0.25, 1.0),
    ("eam", "Pd_u3.eam"): (0.1, 0.2, 0.3),
}
PHASES = {"crystal": 900, "melt": 2200}
LIMITS = 0.2, 0.35, np.inf
SCRIPT = """\
units metal
lattice fcc 3.7
region box block 0 2 0 2 0 2
create_box 1 box
create_atoms 1 box
{potential}
mass 1 63.546
timestep 0.005
velocity all create {start_K} {seed} mom yes
fix move all nve
fix bath all langevin {start_K} {start_K} 0.2 {seed} zero yes
run 2000
fix bath all langevin {kelvin} {kelvin} 0.2 {seed} zero yes
run 1000
unfix move
fix move all nph iso 0 0 0.7 ptemp {kelvin} pchain 1
thermo_style custom step temp pe vol press
thermo_modify norm no format float %.12g
thermo 20
dump positions all custom 20 run.dump id element x y z
dump_modify positions element Cu sort id units yes format float %.8g
run 20000
"""


def potential(other=None, weight=0.0):
    """Commands of LAMMPS for copper, mixed with another potential."""
    if other is None:
        return ["pair_style eam/opt", f"pair_coeff 1 1 {FILES}/Cu_u3.eam"]
    style, arguments = other
    return [
        f"pair_style hybrid/scaled {1 - weight} eam/opt {weight} {style}",
        f"pair_coeff 1 1 eam/opt {FILES}/Cu_u3.eam",
        f"pair_coeff * * {style} {FILES}/{arguments}",
    ]


def run(commands, phase, seed):
    """Write run.log and run.dump."""
    kelvin = PHASES[phase]
    values = {"kelvin": kelvin, "start_K": 5000 if phase == "melt" else kelvin, "seed": seed}
    Path("in.run").write_text(SCRIPT.format(potential="\n".join(commands), **values))
    with contextlib.closing(lammps.lammps(cmdargs=["-screen", "none", "-log", "run.log"])) as lmp:
        lmp.file("in.run")


def calculator(commands):
    return LAMMPSlib(lmpcmds=commands, atom_types={"Cu": 1}, keep_alive=True)


def measure(phase, n_seeds):
    """Yield the distance, and for volume and energy the result and its z-score."""
    studies = []
    for seed in range(1, n_seeds + 1):
        run(potential(), phase, seed)
        studies.append(
            averages.study_of("run.log", ["vol", "pe"], "run.dump", calculator(potential()))
        )
    for other, weights in OTHERS.items():
        for weight in weights:
            commands = potential(other, weight)
            run(commands, phase, 99)
            truths, dft = [average("run.log", name) for name in ("vol", "pe")], calculator(commands)
            for study in studies:  # its features serve all mixtures
                study.sample.points.clear()
                arguments = lambda study=study: averages.judged(study), dft, 20, None, 20, None
                verification = single_points.verified([study.sample], *arguments)
                for result, truth in zip(verification.results.values(), truths, strict=True):
                    error = np.hypot(result.sampling_error, truth.sampling_error)
                    yield verification.distance, result, (result.mean - truth.mean) / error


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=3)
    parser.add_argument("--all", action="store_true", help="print every result")
    args, by_limit, by_verdict = parser.parse_args(), defaultdict(list), defaultdict(list)
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        for phase in PHASES:
            for error, result, z in measure(phase, args.seeds):
                name = result.origin.name
                by_limit[next(x for x in LIMITS if error < x), name].append(z)
                by_verdict[result.verdict, name].append(z)
                if args.all:
                    numbers = error, result.shift, result.sampling_error, z
                    print(phase, name, *(f"{x:.3f}" for x in numbers), result.verdict, flush=True)
    for title, groups in (("distance below", by_limit), ("verdict", by_verdict)):
        print(f"{title:24} observable  results  rms z  largest")
        for (key, name), z in sorted(groups.items()):
            rms = np.sqrt(np.mean(np.square(z)))
            print(f"{key!s:24} {name:10} {len(z):8d} {rms:6.2f} {np.abs(z).max():8.1f}")


if __name__ == "__main__":
    main()
