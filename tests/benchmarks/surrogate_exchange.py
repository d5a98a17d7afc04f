"""Replica exchange with `surrogate = true`, against direct runs of the same potential.

    python tests/benchmarks/surrogate_exchange.py FOLDER [--systems CoCrNi ...] [--nep unep.txt]

Finished runs in FOLDER are kept. VMoTaW, CuPdAu and Ag need the package nep-adapters and the file
of UNEP-v1 (Song et al. 2024, doi:10.1038/s41467-024-54554-x). The direct runs of the crystals have
learned chains of swaps. A call is one evaluation of the whole box, labels included.
"""

import argparse
import subprocess
import sys
from pathlib import Path
from typing import NamedTuple

# lammps.py beside this file has the name of the package; the tests' tools are one folder up
# ruff: noqa: E402
HERE = Path(__file__).resolve().parent
sys.path = [str(HERE.parent), *(entry for entry in sys.path if Path(entry).resolve() != HERE)]


import numpy as np

import quorum_md
import remd_tools
from quorum_md.averages.reweighting import Reweighted
from quorum_md.base.elements import mass_Da
from quorum_md.exchange.surrogate_plan import has_plan, load_plan
from remd_tools import POTENTIALS

MEAM = "Mo Co Ni V Fe Al Cr"
CALCULATORS = {
    "nep": "from nep_adapters.ase import NepAseCalculator\nmodel = NepAseCalculator('{nep}')",
    "meam": "from ase.calculators.lammpslib import LAMMPSlib\n"
    f"files = '{POTENTIALS}/library_2nn.meam {MEAM} {POTENTIALS}/MoCoNiVFeAlCr_2nn.meam'\n"
    "commands = ['pair_style meam', f'pair_coeff * * {{files}} Co Cr Ni']\n"
    "model = LAMMPSlib(lmpcmds=commands, atom_types=dict(Co=1, Cr=2, Ni=3), keep_alive=True)",
}
COUNTER = """
calculate, calls = model.calculate, open("calls", "ab", buffering=0)
model.calculate = lambda *args, **options: (calls.write(b"."), calculate(*args, **options))[1]
members = [model]
"""
SNAP = f"""pair_style hybrid/overlay zbl 4 4.8 snap
pair_coeff 1 1 zbl 73 73
pair_coeff * * snap {POTENTIALS}/Ta06A.snapcoeff {POTENTIALS}/Ta06A.snapparam Ta
"""
SILVER = f"pair_style eam\npair_coeff 1 1 {POTENTIALS}/Ag_u3.eam\n"  # only melts the first box
MELTING = """fix heat all nvt temp 7000 4000 0.1
timestep 0.003
run 1000
unfix heat
"""
N_STEPS = 20  # between the exchanges of a direct run


class System(NamedTuple):
    elements: tuple[str, ...]
    lattice: str
    n_cells: int
    potential: str
    temperatures_K: tuple[float, ...]
    has_barostat: bool
    n_direct: int  # attempts of the direct run
    n_proposed: int  # attempts of the run with a surrogate


SYSTEMS = {
    "VMoTaW": System(("V", "Mo", "Ta", "W"), "bcc 3.17", 4, "nep", (800, 900), False, 700, 600),
    "CoCrNi": System(("Co", "Cr", "Ni"), "fcc 3.58", 3, "meam", (1000, 1120), True, 1200, 600),
    "CuPdAu": System(("Cu", "Pd", "Au"), "fcc 3.95", 3, "nep", (600, 675), True, 800, 600),
    "Ta": System(("Ta",), "fcc 4.35", 3, "snap", (3600, 4000), True, 1200, 900),
    "Ag": System(("Ag",), "fcc 4.35", 3, "nep", (1400, 1550), True, 1000, 600),
}


def write_structure(system: System) -> str:
    n_types, n = len(system.elements), system.n_cells
    n_each = (2 if "bcc" in system.lattice else 4) * n**3 // n_types
    lines = ["units metal", f"lattice {system.lattice}", f"region box block 0 {n} 0 {n} 0 {n}"]
    lines += [f"create_box {n_types} box", "create_atoms 1 box"]
    lines += [f"set type 1 type/subset {k} {n_each} {k}" for k in range(2, n_types + 1)]
    lines += [f"mass {k} {mass_Da(x)}" for k, x in enumerate(system.elements, 1)]
    lines += ["velocity all create ${temperature} ${seed} mom yes", ""]
    melting = {"snap": SNAP, "nep": SILVER}[system.potential] + MELTING if n_types == 1 else ""
    return "\n".join(lines) + melting


def write_dynamics(system: System) -> str:
    kelvin = "${temperature} ${temperature}"
    lines = ["timestep 0.003", f"fix bath all langevin {kelvin} 0.3 ${{seed}} zero yes"]
    barostat = "nph iso ${pressure} ${pressure} 1.0 ptemp ${temperature}"
    lines.append(f"fix move all {barostat if system.has_barostat else 'nve'}")
    if len(system.elements) > 1:
        lines.append("fix mc all quorum/swap 10 15 ${chain_seed} ${temperature} learn 1500")
    return "\n".join([*lines, ""])


def run(folder: Path, system: System, has_surrogate: bool, nep: Path, seed: int) -> None:
    """Make one run, or finish it."""
    is_script = system.potential == "snap"
    potential = {"script": "in.snap"} if is_script else {"model": "members.py"}
    exchange = {"attempts": system.n_direct, "steps": N_STEPS, "seed": seed}
    states = {"temperatures_K": [*system.temperatures_K]}
    if has_surrogate:
        potential["surrogate"] = True
        exchange |= {"attempts": system.n_proposed, "steps": 0}
    tables = {
        "states": states | ({"pressure_GPa": 0.0} if system.has_barostat else {}),
        "lammps": {"elements": [*system.elements]},
        "potential": potential,
        "exchange": exchange,
        "output": {"trajectory": 1},
        "checkpoint": {"every": 100},
    }
    remd_tools.write_run(folder, write_structure(system), write_dynamics(system), **tables)
    if is_script:
        (folder / "in.snap").write_text(SNAP)
    else:
        (folder / "members.py").write_text(CALCULATORS[system.potential].format(nep=nep) + COUNTER)
    resume = ["--resume"] if (folder / "remd").exists() else []
    subprocess.run(remd_tools.command(1, *resume), cwd=folder, check=True)


def count_calls(folder: Path) -> tuple[int, int]:
    """Return the calls of a finished run, and those of them in which its surrogate learned."""
    n_learning = load_plan(folder / "remd").n_calls if has_plan(folder / "remd") else 0
    if (folder / "calls").exists():
        return (folder / "calls").stat().st_size, n_learning
    n_rows = remd_tools.rows(folder)["energy_eV"].size
    return n_learning + n_rows * (1 if n_learning else N_STEPS), n_learning


def average(folder: Path, system: System, name: str) -> list[Reweighted]:
    """Return an average at each temperature, from the pooled states."""
    record = folder / "remd/records.h5"
    return [quorum_md.average(record, name, at_K=[x]) for x in system.temperatures_K]


def compare(folder: Path, system: System) -> list[float]:
    """Print both runs of a system, and return their differences in units of the joint error."""
    routes = folder / "direct", folder / "surrogate"
    names = ["potential", *["volume"] * system.has_barostat]
    if len(system.elements) > 1:
        names.append(f"short_range_order:{system.lattice.split()[0]},shells=1")
    misses = []
    for name in names:
        direct, proposed = (average(x, system, name) for x in routes)
        z = [
            (x.mean - y.mean) / np.hypot(x.sampling_error, y.sampling_error)
            for x, y in zip(proposed, direct, strict=True)
        ]
        misses += np.ravel(z).tolist()
        verdicts = " and ".join("/".join(x.verdict for x in own) for own in (direct, proposed))
        print(f"{folder.name}, {name}: {verdicts}; rms z {np.sqrt(np.mean(np.square(z))):.2f}")
    # the last of the names is the order, or the volume of a melt; its largest error counts
    errors = [max(np.max(x.sampling_error) for x in own) for own in (direct, proposed)]
    goal = 0.01 if len(system.elements) > 1 else 5e-4 * float(direct[0].mean)
    for route, error in zip(routes, errors, strict=True):
        n_calls, n_learning = count_calls(route)
        n_needed = n_learning + (n_calls - n_learning) * (error / goal) ** 2
        print(
            f"  {route.name}: ± {error:.2g} by {n_calls} calls, {n_learning} of them labels; "
            f"± {goal:.2g} takes {n_needed:.0f}"
        )
    return misses


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("folder", type=Path)
    parser.add_argument("--systems", nargs="+", choices=SYSTEMS, default=[*SYSTEMS])
    parser.add_argument("--routes", nargs="*", default=["direct", "surrogate"])
    parser.add_argument("--nep", type=Path, default="unep.txt")
    parser.add_argument("--seed", type=int, default=1)
    args = parser.parse_args()
    for name in args.systems:
        for route in args.routes:
            folder = args.folder / name / route
            run(folder, SYSTEMS[name], route == "surrogate", args.nep.resolve(), args.seed)
    folders = [args.folder / name for name in args.systems]
    done = [x for x in folders if len([*x.glob("*/remd/records.h5")]) == 2]
    if misses := [z for x in done for z in compare(x, SYSTEMS[x.name])]:
        rms, largest = np.sqrt(np.mean(np.square(misses))), np.abs(misses).max()
        print(f"{len(misses)} values: rms z {rms:.2f}, largest {largest:.1f}")


if __name__ == "__main__":
    main()
