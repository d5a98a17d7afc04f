"""Processor time per atom and step of the shipped committees, beside other potentials.

    python tests/benchmarks/peers.py [--nep FILE --nep-python PYTHON] [--ace-lmp PROGRAM]

All are timed in turns on one thread, so that a busy machine disturbs them alike. A time is the
minimum over the turns. SNAP and EAM are those of the LAMMPS wheel. ACE needs a LAMMPS with the
package ML-PACE, such as that of conda-forge. NEP needs a potential file that knows Mo, Ta and W,
and an environment of its own:

    python -m venv nep && nep/bin/pip install nep-adapters ase

With QUORUM_KERNEL=avx2, the committees and the peak use no more than AVX2.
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
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

# lammps.py beside this file has the name of the package; the tests' tools are one folder up
# ruff: noqa: E402
HERE = Path(__file__).resolve().parent
sys.path = [str(HERE.parent), *(entry for entry in sys.path if Path(entry).resolve() != HERE)]
os.environ["OMP_NUM_THREADS"] = "1"

import ase.io
import ase.parallel
import numpy as np
from ase import Atoms, units
from ase.build import bulk
from ase.md.verlet import VelocityVerlet
from ipi.scripting import InteractiveSimulation

ase.parallel.world.size  # noqa: B018  # ASE decides that it is serial before MPI is there

# the real LAMMPS in this process needs MPI first
from mpi4py import MPI  # noqa: F401  isort: skip

import lammps
from ipi_tools import direct, simulation, system
from quorum_md.ipi.patches import use_main_thread
from quorum_md.lammps import plugin
from quorum_md.models import load_potential
from quorum_md.models.compiled import parameters_of_shipped, sizes_of
from quorum_md.neighbours import NeighborList

POTENTIALS = Path(lammps.__file__).parent / "share" / "lammps" / "potentials"
TURN_S = 0.3  # least time of one potential in a turn
Timer = Callable[[], float]  # returns processor seconds per step

# Forces by an ASE calculator in a process of its own; it prints a time for each line that it reads.
IN_ASE = """
import sys, time, ase.io
{imports}
atoms = ase.io.read(sys.argv[1])
atoms.calc = {calculator}
for number, _ in enumerate(sys.stdin):
    times = []
    for k in range(5):
        atoms.rattle(0.003, seed=5 * number + k)
        start = time.process_time()
        atoms.get_forces()
        times.append(time.process_time() - start)
    print(min(times), flush=True)
"""


class Row(NamedTuple):
    """A potential and its structure. Times are compared with the first row of a table."""

    name: str
    atoms: Atoms
    cutoff_A: float
    timer: Timer
    model: str = ""  # name of a shipped committee whose operations are counted


def alloy(lattice: str, a_A: float, repeats: tuple[int, int, int], elements: list[str]) -> Atoms:
    """A random solid solution whose atoms are a little displaced."""
    atoms = bulk("W", lattice, a=a_A, cubic=True) * repeats
    atoms.symbols = np.random.default_rng(0).permutation(np.resize(elements, len(atoms)))
    atoms.rattle(0.03)
    return atoms


def by_steps(advance: Callable[[int], object], steps: int) -> Timer:
    """Timer of a function that runs a number of steps in this process."""

    def timer() -> float:
        start, n_steps = time.process_time(), 0
        while time.process_time() - start < TURN_S:
            advance(steps)
            n_steps += steps
        return (time.process_time() - start) / n_steps

    return timer


def script(atoms: Atoms, style: str, coefficients: str = "") -> str:
    """A script of LAMMPS for dynamics at constant energy, without a run."""
    elements, data = sorted(set(atoms.symbols)), f"{atoms.get_chemical_formula()}.data"
    ase.io.write(data, atoms, format="lammps-data", specorder=elements, masses=True)
    return f"""units metal
read_data {data}
pair_style {style}
pair_coeff * * {coefficients} {" ".join(elements)}
velocity all create 300 1
fix nve all nve
timestep 0.001
"""


def in_lammps(text: str) -> Timer:
    """Timer of a script in the LAMMPS of this environment."""
    lmp = lammps.lammps(cmdargs=["-screen", "none", "-log", "none"])
    lmp.commands_string(f"{text}\nrun 2 post no")
    steps = max(2, 10_000 // lmp.get_natoms())
    return by_steps(lambda n: lmp.command(f"run {n} pre no post no"), steps)


def in_program(program: str, text: str) -> Timer:
    """Timer of a script in another LAMMPS, by what it says of its loop."""

    def timer() -> float:
        words = [program, "-log", "none"]
        environment = os.environ | {"LAMMPS_PLUGIN_PATH": ""}  # ours is not made for it
        output = subprocess.check_output(
            words, input=f"{text}\nrun 2\n", text=True, env=environment
        )
        loop = re.search(r"Loop time of (\S+).*?([\d.]+)% CPU use", output, re.S)
        assert loop, output
        return float(loop[1]) * float(loop[2]) / 100 / 2

    return timer


def in_ase(python: str, atoms: Atoms, imports: str, calculator: str) -> Timer:
    """Timer of forces by an ASE calculator, with its neighbour list."""
    atoms.write("ase.xyz")
    words = [python, "-c", IN_ASE.format(imports=imports, calculator=calculator), "ase.xyz"]
    process = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True)

    def timer() -> float:
        assert process.stdin and process.stdout
        print(file=process.stdin, flush=True)
        return float(process.stdout.readline())

    timer()  # it has read its file
    return timer


def large_cells(ace_lmp: str | None) -> list[Row]:
    """Potentials in LAMMPS, with about 2000 atoms."""
    bcc = alloy("bcc", 3.24, (10, 10, 10), ["Nb", "Mo", "Ta", "W"])
    tungsten, copper = (
        alloy("bcc", 3.18, (10, 10, 10), ["W"]),
        alloy("fcc", 3.63, (8, 8, 8), ["Cu"]),
    )
    cantor = alloy("fcc", 3.55, (8, 8, 8), ["Cr", "Mn", "Fe", "Co", "Ni"])
    metals = alloy("fcc", 3.9, (8, 8, 8), [*load_potential("hea25").species])
    snap = " ".join(str(POTENTIALS / f"W_2940_2017_2.snap{x}") for x in ("coeff", "param"))
    cases = [
        ("nbmotaw2, 32 members", bcc, 5.0, "quorum nbmotaw2", ""),
        ("hea25, 32 members, 5 elements", cantor, 5.0, "quorum hea25", ""),
        ("hea25, 32 members, 25 elements", metals, 5.0, "quorum hea25", ""),
        ("EAM, W_zhou", tungsten, 7.85, "eam/alloy", POTENTIALS / "W_zhou.eam.alloy"),
        ("SNAP, W_2940_2017_2", tungsten, 4.73, "snap", snap),
    ]
    rows = [Row(*case[:3], in_lammps(script(case[1], *map(str, case[3:])))) for case in cases]
    rows[:3] = [row._replace(model=row.name.partition(",")[0]) for row in rows[:3]]
    if ace_lmp:
        text = script(copper, "pace", str(POTENTIALS / "Cu-PBE-core-rep.ace"))
        rows.append(Row("ACE, Cu-PBE-core-rep", copper, 7.4, in_program(ace_lmp, text)))
    return rows


def beside_nep(path: Path, python: str) -> list[Row]:
    """The committee and a NEP as calculators of ASE, for the same 2000 atoms."""
    atoms = alloy("bcc", 3.22, (10, 10, 10), ["Mo", "Ta", "W"])
    cutoff = re.search(r"^cutoff +(\S+)", path.read_text(), re.M)
    assert cutoff, f"{path}: expected a potential file of NEP"
    ours = "from quorum_md.models import load_potential", "load_potential('nbmotaw2').calculator()"
    nep = "from nep_adapters.ase import NepAseCalculator", f"NepAseCalculator({str(path)!r})"
    return [
        Row("nbmotaw2, 32 members", atoms, 5.0, in_ase(sys.executable, atoms, *ours)),
        Row(f"NEP, {path.stem[:24]}", atoms, float(cutoff[1]), in_ase(python, atoms, *nep)),
    ]


def small_cell() -> list[Row]:
    """Dynamics of 64 atoms with nbmotaw2 in each engine."""
    atoms = alloy("bcc", 3.24, (4, 4, 2), ["Nb", "Mo", "Ta", "W"])
    atoms.write("start.xyz")
    moving = atoms.copy()
    moving.calc = load_potential("nbmotaw2").calculator()
    options = {"steps": 10**8, "stride": 10, "flush": 100, "safe_stride": 1000}
    text = simulation(
        force_field=direct(attributes="threaded='false'", model="nbmotaw2"),
        systems=system(),
        **options,
    )
    with contextlib.redirect_stdout(io.StringIO()):
        ipi = InteractiveSimulation(text)
    use_main_thread(ipi)  # as `quorum i-pi` does
    timers = {
        "LAMMPS": in_lammps(script(atoms, "quorum nbmotaw2")),
        "ASE": by_steps(VelocityVerlet(moving, units.fs).run, 50),
        "i-PI": by_steps(ipi.run, 1000),  # each call ends with a checkpoint: as often as by default
    }
    return [Row(name, atoms, 5.0, timer) for name, timer in timers.items()]


def operations(model: str, n_elements: int, n_neighbours: float) -> float:
    """Additions and multiplications per atom, for the energies of all members and the forces."""
    sizes = sizes_of(parameters_of_shipped(load_potential(model).path))
    channels, hidden, last, radial = (sizes[letter] for letter in "qhgn")
    densities = min(n_elements, sizes["a"]) * radial
    pairs = sum(channels - partner for partner in range(sizes["t"]))
    # each weight is used in a multiplication and an addition, forwards and backwards
    weights = (4 * pairs + channels) * hidden + hidden * last + 16 * densities * channels
    weights += 16 * densities * n_elements if n_elements > sizes["a"] else 0
    per_neighbour = 96 * radial + 800  # densities; radial functions and harmonics
    others = 96 * pairs + 2 * last * sizes["k"] + 30 * (hidden + last)  # products, heads, SiLU
    return 4 * weights + n_neighbours * per_neighbour + others


def peak_per_s() -> float:
    """The most operations per second that one core does in single precision."""
    is_avx2 = os.environ.get("QUORUM_KERNEL") == "avx2"
    kind = ["-mavx2", "-mfma"] if is_avx2 else ["-march=native"]
    subprocess.run(["g++", "-O2", *kind, HERE / "peak.cpp", "-o", "peak"], check=True)
    return 1e9 * max(float(subprocess.check_output("./peak")) for _ in range(5))


def report(title: str, rows: list[Row], n_turns: int) -> None:
    """Time the rows in turns, and print their table."""
    steps_s = np.min([[row.timer() for row in rows] for _ in range(n_turns)], axis=0)
    times_us = 1e6 * steps_s / [len(row.atoms) for row in rows]
    peak = peak_per_s() if any(row.model for row in rows) else 0.0
    share = f"   of {1e-9 * peak:.0f} GFlop/s" if peak else ""
    print(f"\n{title:34} neighbours   ms/step   µs/atom   / first row{share}")
    for row, step_s, time_us in zip(rows, steps_s, times_us, strict=True):
        finder = NeighborList(cutoff=row.cutoff_A, full_list=True)
        (first,) = finder.compute(row.atoms.positions, row.atoms.cell.array, True, "i")
        n_neighbours = len(first) / len(row.atoms)
        line = f"{row.name:34} {n_neighbours:10.0f} {1e3 * step_s:9.2f} {time_us:9.1f}"
        line += f" {time_us / times_us[0]:13.2f}"
        if row.model:
            count = operations(row.model, len(set(row.atoms.numbers)), n_neighbours)
            line += f" {100 * count / (1e-6 * time_us * peak):14.0f} %"
        print(line, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("--nep", type=lambda name: Path(name).resolve(), help="file of a NEP")
    parser.add_argument("--nep-python", type=os.path.abspath, default=sys.executable)
    parser.add_argument("--ace-lmp", type=os.path.abspath, help="a LAMMPS with pair_style pace")
    parser.add_argument("--turns", type=int, default=7)
    args = parser.parse_args()
    os.environ["LAMMPS_PLUGIN_PATH"] = str(plugin.build())
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        report("in LAMMPS, 2000 atoms", large_cells(args.ace_lmp), args.turns)
        if args.nep:
            report("in ASE, 2000 atoms", beside_nep(args.nep, args.nep_python), args.turns)
        report("nbmotaw2, 64 atoms", small_cell(), args.turns)


if __name__ == "__main__":
    main()
