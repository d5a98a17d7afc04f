"""The melting point of Mishin's copper by calphy and by `quorum phases`, as time × variance.

    python -m venv peer && peer/bin/pip install calphy==2.0.1 'pyscal3<4'
    python tests/benchmarks/against_calphy.py peer/bin/python

Both use the same LAMMPS. Only the Python interface of calphy 2.0.1 is used, which has the BSD
licence; its command and its later releases are for academic use alone.

calphy is given the known melting point, five times its default time step, short equilibration and
the best of some springs, whose search is not timed. It makes no sweep in temperature.
"""

import argparse
import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

HERE = Path(__file__).resolve()
sys.path = [x for x in sys.path if Path(x).resolve() != HERE.parent]  # it has a lammps.py
KELVIN = 1320.0
KT_EV = 8.617333e-5 * KELVIN
N_CELLS = 4
N_ATOMS = 4 * N_CELLS**3
N_CYCLES = 12
SPRINGS_EV_A2 = (None, 1.0, 2.0, 4.0)  # None is calphy's own
RUN_FILE = """[potential]
script = "in.cu"
[state]
temperatures_K = [1200, 1450]
[phases]
fcc = {{ structure = "fcc", formula = "Cu" }}
melt = {{ melt = "Cu" }}
[goal]
error_K = 5
[run]
seed = {0}
[output]
folder = "copper-{0}"
"""


class Phase(NamedTuple):
    """The results of calphy for one phase, per atom, and their processor times."""

    free_energy_eV: float
    enthalpy_eV: float
    scatter_eV: float  # of one cycle
    dissipation_eV: float
    preparation_s: float
    cycle_s: float


def read_clock_s() -> float:
    """Return the processor time of this process and of its children."""
    return sum(os.times()[:4])


def run_phase(table: str, name: str, n_cycles: int, spring_eV_A2: float | None = None) -> Phase:
    """Run calphy for the "solid" or the "liquid"."""
    from calphy import Calculation, Liquid, Solid
    from calphy.integrators import integrate_path

    calculation = Calculation(
        element="Cu", mass=63.546, lattice="fcc", lattice_constant=3.70, repeat=[N_CELLS] * 3,
        mode="fe", reference_phase=name, temperature=KELVIN, temperature_high=2600, pressure=0,
        pair_style="eam/alloy/opt", pair_coeff=f"* * {table} Cu",
        n_switching_steps=2000, n_equilibration_steps=200, n_iterations=n_cycles,
        equilibration_control="nose-hoover", tolerance={"pressure": 500},
        nose_hoover={"thermostat_damping": 0.1, "barostat_damping": 1.0},
        md={"timestep": 0.005, "n_small_steps": 800, "seed": 1},
        spring_constants=spring_eV_A2 and [spring_eV_A2],
    )  # fmt: skip
    folder = Path(tempfile.mkdtemp(dir=Path.cwd()))
    began_s = read_clock_s()
    job = (Solid if name == "solid" else Liquid)(calculation=calculation, simfolder=str(folder))
    job.run_averaging()
    prepared_s = read_clock_s()
    rows = []
    for cycle in range(1, n_cycles + 1):
        job.run_integration(iteration=cycle)
        paths = (str(folder / f"{way}_{cycle}.dat") for way in ("forward", "backward"))
        rows.append(integrate_path(calculation, *paths, solid=name == "solid")[:2])
    job.thermodynamic_integration()
    works_eV, losses_eV = np.transpose(rows)
    lines = [line for path in folder.glob("avg.dat*") for line in path.read_text().splitlines()]
    found = Phase(
        float(job.fe),
        float(np.loadtxt(lines)[:, 5].mean()),
        float(works_eV.std(ddof=1)),
        float(abs(losses_eV.mean())),
        prepared_s - began_s,
        (read_clock_s() - prepared_s) / n_cycles,
    )
    print(name, job.k, found, file=sys.stderr)
    return found


def measure_calphy(table: str) -> dict[str, float]:
    """Return time × variance in K² s, by three ways of counting."""
    spring_eV_A2 = min(SPRINGS_EV_A2, key=lambda x: run_phase(table, "solid", 3, x).dissipation_eV)
    crystal = run_phase(table, "solid", N_CYCLES, spring_eV_A2)
    melt = run_phase(table, "liquid", N_CYCLES)
    both = Phase(*np.transpose([crystal, melt]))
    (entropy_eV_K,) = np.diff(both.enthalpy_eV - both.free_energy_eV) / KELVIN
    seconds = np.sum(both.preparation_s + N_CYCLES * both.cycle_s)
    seen_K2 = (both.scatter_eV / entropy_eV_K) ** 2
    expected_K2 = both.dissipation_eV * KT_EV / N_ATOMS / entropy_eV_K**2
    return {
        "by the scatter of its cycles": seconds * seen_K2.sum() / N_CYCLES,
        "by its dissipation": seconds * expected_K2.sum() / N_CYCLES,
        "the same, best divided and without preparation": np.sqrt(expected_K2 * both.cycle_s).sum()
        ** 2,
    }


def measure_quorum(seed: int) -> float:
    """Return time × variance in K² s, without the errors of box and time step."""
    Path("run.toml").write_text(RUN_FILE.format(seed))
    began_s = read_clock_s()
    words = "phases", "run.toml", "--json", "run.json"
    subprocess.run([sys.executable, "-m", "quorum_md.cli", *words], check=True, capture_output=True)
    seconds = read_clock_s() - began_s
    found: Any = json.loads(Path("run.json").read_text())["transitions"][0]
    shared_K = np.hypot(found["size_error"], found["timestep_error"])
    return float(seconds * (found["sampling_error"] ** 2 - shared_K**2))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("python", type=os.path.abspath, help="an interpreter that has calphy")
    parser.add_argument("--table", help=argparse.SUPPRESS)  # given to that interpreter
    options = parser.parse_args()
    if options.table:
        Path("calphy.json").write_text(json.dumps(measure_calphy(options.table)))
        return
    import lammps

    package = Path(lammps.__file__).parent
    table = package / "share/lammps/potentials/Cu_mishin1.eam.alloy"
    # the program itself, as its launcher would add the start of Python to each cycle
    environment = os.environ | {"PATH": f"{package}:{os.environ['PATH']}"}
    environment["LD_LIBRARY_PATH"] = f"{sys.prefix}/lib"
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        words = [options.python, HERE, options.python, "--table", table]
        subprocess.run(words, check=True, env=environment)
        Path("in.cu").write_text(f"pair_style eam/alloy/opt\npair_coeff * * {table} Cu\n")
        ours = np.mean([measure_quorum(seed) for seed in (1, 2)])
        print(f"quorum phases: {ours:.0f} K² s")
        for name, cost in json.loads(Path("calphy.json").read_text()).items():
            print(f"calphy, {name}: {cost:.0f} K² s, ratio {cost / ours:.1f}")


if __name__ == "__main__":
    main()
