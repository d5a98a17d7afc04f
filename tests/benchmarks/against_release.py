"""Processor times of this checkout over those of a release, in one run.

    python tests/benchmarks/against_release.py steps copper binary [--commit dffe8a8f]

steps      a step of LAMMPS with each kind of processor: a crystal, and melts as in a free energy
structure  g(r), coordination and bond order, with their memory; beside freud if it is installed
copper     the melting point of Mishin's copper to 5 K
hea25      the same with that committee
mgo        the melting point of MgO with rigid ions to 1 %, without a given range
silicon    that of Stillinger and Weber's silicon to 0.5 %, likewise
cuag       the diagram of Cu-Ag to 6 K, of examples/15-phase-diagrams/binary
agpd       that of Ag-Pd to 15 K with hea25v2, in boxes of 108 atoms
alsi       that of Al-Si from SevenNet-0, of examples/20-from-a-foundation-model; needs sevenn
pd, nacl   verified melting points, with the classical potentials of the validation as DFT
binary     the eutectic diagram of two kinds of spheres, of examples/15-phase-diagrams/binary
cdte       the melting point of CdTe to 1 %, with CdTe.sw as DFT; 0.2.0 takes `quorum learn`

The release is exported to build/, and compiles its own plugin once.
"""

import argparse
import ctypes
import importlib.util
import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any

HERE = Path(__file__).resolve().parent
sys.path = [entry for entry in sys.path if Path(entry).resolve() != HERE]  # it has a lammps.py
ROOT, QUORUM = HERE.parents[1], [sys.executable, "-m", "quorum_md.cli"]
EXAMPLES = ROOT / "examples"
N_TURNS = 3

# name, model, elements, lattice and its parameter in Å, cells along each edge, temperature in K
BOXES = (
    ("nbmotaw2, 2000 atoms", "nbmotaw2", "Nb Mo Ta W", "bcc 3.24", 10, 0),
    ("Si melt, 216 atoms", EXAMPLES / "11-from-dft/melting/si.pt", "Si", "diamond 5.3", 3, 2500),
    ("GaAs melt, 216 atoms", EXAMPLES / "06-gaas/gaas.pt", "Ga As", "diamond 5.6", 3, 2500),
)
BY_SCRIPT = '[potential]\nscript = "in.potential"\n'
BY_TEACHER = '[dft]\ncalculator = "teacher.py:calculator"\n'
CDTE = BY_TEACHER + "atoms = 64\n"
BY_PHASES = """[phases]
zincblende = { structure = "zincblende", formula = "CdTe" }
melt = { melt = "CdTe" }
"""
AGPD = """[potential]
model = "hea25v2"
[state]
temperatures_K = [800, 1700]
[phases]
fcc = { structure = "fcc", formula = "AgPd", fractions = [0, 1] }
melt = { melt = "AgPd", fractions = [0, 1] }
[goal]
error_K = 15
[run]
atoms = 108
"""
BY_LEARN = """[structure]
file = "cdte.xyz"
[average]
observable = "melting_point"
temperatures_K = [1300]
error = 13
"""


def least_s(work: Callable[[], object], n: int = 5) -> float:
    times = []
    for _ in range(n):
        began = time.process_time()
        work()
        times.append(time.process_time() - began)
    return min(times)


def script_of(model: Any, elements: str, lattice: str, n_cells: int, kelvin: float) -> str:
    """A crystal at rest; with a temperature, a melt halfway to its reference fluid."""
    n_types = len(elements.split())
    lines = ["units metal", f"lattice {lattice}", f"region box block{f' 0 {n_cells}' * 3}"]
    lines += [f"create_box {n_types} box", "create_atoms 1 box", "mass * 60", "neighbor 1.0 bin"]
    lines += [f"set group all type/ratio {k} {1 / k} {k}" for k in range(n_types, 1, -1)]
    lines += ["neigh_modify every 1 delay 0 check yes", "fix move all nve", "timestep 0.003"]
    if not kelvin:
        own = f"pair_style quorum {model}", f"pair_coeff * * {elements}"
        return "\n".join([*lines, *own, "velocity all create 300 1", "run 2 post no"])
    lines += [
        f"pair_style hybrid/scaled 0.5 quorum {model} outside ignore 0.5 ufm 7.0",
        f"pair_coeff * * quorum {elements}",
        "pair_coeff * * ufm 10.0 1.75",
        f"velocity all create {3 * kelvin} 1",
        f"fix bath all langevin {kelvin} {kelvin} 0.03 1",
        "fix work all ave/time 2 10 20 c_thermo_pe",
    ]
    return "\n".join([*lines, "run 200 post no"])


def steps() -> dict[str, float]:
    """µs per atom and step."""
    from mpi4py import MPI  # noqa: F401 - before LAMMPS

    from lammps import lammps

    flags, found = Path("/proc/cpuinfo").read_text().split(), {}
    for kind in (x for x, flag in (("avx2", "avx2"), ("avx512", "avx512dq")) if flag in flags):
        os.environ["QUORUM_KERNEL"] = kind
        for name, *box in BOXES:
            lmp = lammps(cmdargs=["-screen", "none", "-log", "none"])
            lmp.commands_string(script_of(*box))
            n_atoms = lmp.get_natoms()
            n_steps = 9000 // n_atoms
            seconds = least_s(lambda x=lmp, n=n_steps: x.command(f"run {n} pre no post no"), 8)
            found[f"{name}, {kind} / µs"] = 1e6 * seconds / (n_atoms * n_steps)
    return found


def crystals() -> list[Any]:
    from ase.build import bulk

    cells = [bulk("Nb", "bcc", a=3.24, cubic=True).repeat(n) for n in (8, 17)]
    for atoms in cells:
        atoms.symbols[::2] = "Mo"
        atoms.rattle(0.15)
    return cells


def structure() -> dict[str, float]:
    """ms and MB for one frame."""
    sys.path.append(str(HERE.parent / "observables"))
    from observable_tools import frames_of

    from quorum_md.observables.order import steinhardt
    from quorum_md.observables.structure import coordination, rdf

    found = {}
    for atoms in crystals():
        frames = frames_of(atoms)
        for name, observable in (
            ("g(r) to 10 Å", rdf(frames)),
            ("coordination", coordination(frames, cutoff_A=3.8)),
            ("q̄4 and q̄6", steinhardt(frames, neighbours=12, averaged=True)),
        ):
            seconds = least_s(lambda x=observable, y=frames: x.evaluate(y), 3)
            found[f"{name}, {len(atoms)} atoms / ms"] = 1e3 * seconds
            found[f"{name}, {len(atoms)} atoms / MB"] = peak_MB(observable.evaluate, frames)
    return found


def peak_MB(work: Callable[..., object], *arguments: Any) -> float:
    """The rise of the resident memory while a fork does some work."""

    def status_MB(key: str) -> float:
        return int(Path("/proc/self/status").read_text().partition(key)[2].split()[0]) / 1e3

    reader, writer = os.pipe()
    if not os.fork():
        ctypes.CDLL(None).malloc_trim(0)
        Path("/proc/self/clear_refs").write_text("5")  # the peak begins anew
        before_MB = status_MB("VmRSS:")
        work(*arguments)
        os.write(writer, str(status_MB("VmHWM:") - before_MB).encode())
        os._exit(0)
    os.wait()
    return float(os.read(reader, 100))


def by_freud() -> dict[str, float]:
    import freud

    freud.parallel.set_num_threads(1)
    found = {}
    for atoms in crystals():
        box = freud.Box.from_matrix(atoms.cell.array.T)
        system = box, box.wrap(atoms.positions)
        for name, peer, options in (
            ("g(r) to 10 Å", freud.density.RDF(200, 10.0), {}),
            ("coordination", freud.density.RDF(1, 3.8), {}),
            ("q̄4 and q̄6", freud.order.Steinhardt([4, 6], average=True), {"num_neighbors": 12}),
        ):
            work = partial(peer.compute, system, options or None)
            found[f"{name}, {len(atoms)} atoms / ms"] = 1e3 * least_s(work, 3)
            found[f"{name}, {len(atoms)} atoms / MB"] = peak_MB(work)
    return found


def minutes_of(*words: str) -> float:
    before = sum(os.times()[2:4])
    subprocess.run([*QUORUM, *words], stdout=sys.stderr)
    return (sum(os.times()[2:4]) - before) / 60


def melting_costs(name: str, text: str) -> dict[str, float]:
    """Run `quorum phases` with this run file; return its seconds, and the error of its result."""
    Path("run.toml").write_text(text)
    seconds = 60 * minutes_of("phases", "run.toml", "--json", "run.json")
    found = json.loads(Path("run.json").read_text())["transitions"]
    error_K = max(x.get("dft", x)["sampling_error"] for x in found if x["kind"] != "critical")
    return {f"{name} / s": seconds, "  its error / K": error_K}


def copper_input() -> str:
    text = (EXAMPLES / "12-validation/phases/copper.toml").read_text()
    return text.replace("../melting/", "").replace("../run/", "")


def copper() -> dict[str, float]:
    shutil.copy(EXAMPLES / "12-validation/melting/in.cu", ".")
    return melting_costs("copper to 5 K", copper_input())


def hea25() -> dict[str, float]:
    text = copper_input().replace('script = "in.cu"', 'model = "hea25"')
    return melting_costs("copper to 5 K, hea25", text.replace("1200, 1450", "1100, 1350"))


def validation_job(table: str, name: str) -> dict[str, Any]:
    return tomllib.loads((EXAMPLES / "12-validation" / table / "jobs.toml").read_text())[name]


def mgo() -> dict[str, float]:
    job = validation_job("first_tries", "mgo")
    Path("in.potential").write_text(job["script"])
    return melting_costs("MgO to 1 %", BY_SCRIPT + job["input"].replace("= 60", "= 31"))


def silicon() -> dict[str, float]:
    Path("in.potential").write_text("pair_style sw\npair_coeff * * Si.sw Si\n")
    phases = BY_PHASES.replace("zincblende", "diamond").replace("CdTe", "Si")
    return melting_costs("silicon to 0.5 %", BY_SCRIPT + phases)


def cuag() -> dict[str, float]:
    folder = EXAMPLES / "15-phase-diagrams/binary"
    shutil.copy(folder / "in.cuag", ".")
    subprocess.run([sys.executable, folder / "join_eam.py"], check=True, stdout=sys.stderr)
    text = (folder / "cuag.toml").read_text()
    # a looser goal would be met by the first pass, at unequal errors
    return melting_costs("diagram of Cu-Ag to 6 K", text.replace("error_K = 15", "error_K = 6"))


def agpd() -> dict[str, float]:
    return melting_costs("diagram of Ag-Pd to 15 K, hea25v2", AGPD)


def alsi() -> dict[str, float]:
    folder = EXAMPLES / "20-from-a-foundation-model"
    shutil.copy(folder / "dft.py", ".")
    return melting_costs("diagram of Al-Si from SevenNet-0", (folder / "alsi.toml").read_text())


def verified(name: str) -> dict[str, float]:
    job = validation_job("from_dft", name)
    script = job.get("script") or validation_job("first_tries", job["like"])["script"]
    shutil.copy(EXAMPLES / "12-validation/from_dft/teacher.py", ".")
    Path("in.potential").write_text(script + "\n")
    Path("elements.txt").write_text(job["elements"])
    return melting_costs(f"{job['elements'].replace(' ', '')}, verified", BY_TEACHER + job["input"])


def binary() -> dict[str, float]:
    for name in ("eutectic.toml", "in.spheres"):
        shutil.copy(EXAMPLES / "15-phase-diagrams/binary" / name, ".")
    return {"a T–x diagram / min": minutes_of("phases", "eutectic.toml")}


def cdte() -> dict[str, float]:
    from ase.build import bulk

    shutil.copy(EXAMPLES / "12-validation/from_dft/teacher.py", ".")
    Path("in.potential").write_text("pair_style sw\npair_coeff * * CdTe.sw Cd Te\n")
    Path("elements.txt").write_text("Cd Te")
    bulk("CdTe", "zincblende", a=6.5, cubic=True).write("cdte.xyz")
    has_route = importlib.util.find_spec("quorum_md.learning._diagram") is not None
    Path("run.toml").write_text(CDTE + (BY_PHASES if has_route else BY_LEARN))
    return {"CdTe, verified / min": minutes_of("phases" if has_route else "learn", "run.toml")}


MEASURES = {x.__name__: x for x in (steps, structure, copper, hea25, mgo, silicon, cdte)}
MEASURES |= {x.__name__: x for x in (cuag, agpd, alsi, binary)}
MEASURES |= {name: partial(verified, name) for name in ("pd", "nacl")}


def exported(commit: str) -> Path:
    """The sources of a commit."""
    if not (folder := ROOT / "build" / "releases" / commit).is_dir():
        folder.mkdir(parents=True)
        words = ["git", "archive", commit, "driver", "lammps_plugin"]
        subprocess.run(["tar", "-x"], cwd=folder, input=subprocess.check_output(words, cwd=ROOT))
    return folder


def measured(name: str, sources: Path) -> dict[str, float]:
    """The numbers of a measure, from a process that has these sources."""
    environment = os.environ | {"PYTHONPATH": str(sources / "driver"), "OMP_NUM_THREADS": "1"}
    if name != "structure":
        subprocess.check_output([*QUORUM, "lammps", "build"], env=environment)
    with tempfile.TemporaryDirectory() as folder:
        words = [sys.executable, Path(__file__).resolve(), name, "--here"]
        return json.loads(subprocess.check_output(words, cwd=folder, env=environment))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("names", nargs="+", choices=MEASURES)
    parser.add_argument("--commit", default="dffe8a8f")
    parser.add_argument("--here", action="store_true", help="only print this process's numbers")
    args = parser.parse_args()
    if args.here:
        from quorum_md.lammps.plugin import use_shipped_potentials

        use_shipped_potentials()
        print(json.dumps(MEASURES[args.names[0]]()))
        return
    print(f"{'':42}{'release':>9}{'now':>9}{'ratio':>7}{'freud':>9}{'ratio':>7}")
    for name in args.names:
        versions, n_turns = (exported(args.commit), ROOT), N_TURNS if name == "steps" else 1
        turns = [[measured(name, x) for x in versions] for _ in range(n_turns)]
        peer = by_freud() if name == "structure" and importlib.util.find_spec("freud") else {}
        for key in turns[0][0]:
            before, now = (min(turn[k][key] for turn in turns) for k in (0, 1))
            beside = f"{peer[key]:9.1f}{now / max(peer[key], 0.1):7.2f}" if key in peer else ""
            print(f"{key:42}{before:9.1f}{now:9.1f}{now / before:7.2f}{beside}", flush=True)


if __name__ == "__main__":
    main()
