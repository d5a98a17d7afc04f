"""Keys that the commands write with --json, a line for each: ``json CASE PATH KIND``.

Every case runs a command on small data. In a path, `[]` stands for the items of a list. The kind is
number, text, truth, list, table, or null where the case has no value.
"""

import contextlib
import io
import json
import re
import shutil
import sys
import tarfile
import tempfile
import warnings
from pathlib import Path

import numpy as np
from ase.build import bulk

TESTS = Path(__file__).parents[1]
sys.path += [str(TESTS), str(TESTS / "pinning"), str(TESTS / "phases")]
STORED = TESTS / "stored" / "ba2aae3"
SMALL = "--members 4 --epochs 1 --radial 4 --alchemical 2 --channels 6 --partners 2 --hidden 8"


def phases():
    """Runs of i-PI in the folders solid and liquid."""
    from ipi_like import INPUT, harmonic_run, write_run

    for seed, name in enumerate(("solid", "liquid")):
        Path(name).mkdir()
        run = harmonic_run(500, seed=seed, temperature_K=300.0, spread_eV=0.004)
        write_run(Path(name), run, stride=1, committee_stride=1)
        Path(name, "input.xml").write_text(INPUT)


def staircase():
    """A log with runs at temperatures around a transition."""
    from exact_transitions import ThreeSpins, isobar, log_of

    model = ThreeSpins(n_sites=40, moves=4000).with_members(4, 0.03, 0.03)
    Path("log.lammps").write_text(log_of(model.runs(isobar(930, 1060, 2), 500, 0)))


def frames():
    """Scored frames, the same at constant volume, their first one, a model, and a PLUMED input."""
    for name in ("score/scored.extxyz", "models/start.extxyz", "models/fitted.pt"):
        shutil.copy(STORED / name, ".")
    cube = 'Lattice="6.5 0 0 0 6.5 0 0 0 6.5"'
    text = re.sub('Lattice="[^"]*"', cube, Path("scored.extxyz").read_text())
    Path("fixed-scored.extxyz").write_text(text)
    Path("plumed.dat").write_text("d: DISTANCE ATOMS=1,2\nRESTRAINT ARG=d AT=0.2 KAPPA=10\n")


def labelled():
    """Structures with the energies and forces of Lennard-Jones."""
    import ase.io
    from ase.calculators.lj import LennardJones

    rng = np.random.default_rng(0)
    for _ in range(20):
        atoms = bulk("Nb", "bcc", rng.uniform(3.1, 3.4), cubic=True) * (2, 1, 1)
        atoms.rattle(0.1, rng=rng)
        atoms.calc = LennardJones(sigma=2.6, epsilon=0.4, rc=4.0, smooth=True)
        atoms.get_stress()
        ase.io.write("data.extxyz", atoms, append=True)


def currents():
    """Logs of LAMMPS at constant energy, log.0 to log.2, whose currents relax."""
    from scipy.signal import lfilter

    n, names = 4000, "Step Temp Volume c_flux[1] c_flux[2] c_flux[3] Pxy Pxz Pyz"
    head = f"LAMMPS (22 Jul 2025)\nunits metal\ntimestep 0.002\nfix 1 all nve\nrun {5 * n - 5}\n"
    for seed in range(3):
        values = lfilter([1], [1, -0.8], np.random.default_rng(seed).normal(size=(n, 6)), axis=0)
        rows = np.column_stack([np.arange(n) * 5, np.full((n, 2), (300.0, 1000.0)), values])
        end = f"Loop time of 1 on 1 procs for {5 * n - 5} steps with 100 atoms"
        form = "%d" + " %.8g" * 8
        np.savetxt(f"log.{seed}", rows, form, header=head + names, footer=end, comments="")


def magnet():
    """Couplings of two members for bcc iron."""
    bulk("Fe", "bcc", 2.866, cubic=True).write("fe.xyz")
    Path("fe.dat").write_text("2.482 16 16.2\n")


def melts():
    """Interface pinning of a crystal against three melts; the first melts too low to be ok."""
    from regular_melt_data import Melt, bulk_melt, pinned_melt
    from two_phase_data import write

    melt = Melt(members=((0.01, 0.5, -0.3, 0.0), (-0.01, -0.5, 0.3, 0.0)))
    for kelvin in (1450.0, 1500.0):
        write(bulk_melt(melt, None, kelvin, 0), Path("pin"))
        for fraction in (0.2, 0.5, 0.7):
            write(bulk_melt(melt, fraction, kelvin, 0), Path("pin"))
            write(pinned_melt(melt, fraction, kelvin, 0), Path("pin"))


def pinned():
    """Interface pinning at three temperatures, and a control with a stiffer bias."""
    from two_phase_data import Model, bulk_job, pinned_job, write

    model = Model(members=(0.004, -0.003, 0.002, -0.003), noise=(0.08, 0.12))
    for kelvin in (980.0, 1000.0, 1020.0):
        for kind in ("solid", "liquid"):
            write(bulk_job(model, kind, kelvin, 0), Path("pin"))
        write(pinned_job(model, kelvin, 0), Path("pin"))
    stiff = pinned_job(model, 1000.0, 4, kappa=2 * model.kappa(1000.0), control="kappa2x")
    write(stiff, Path("pin"))


def free_energies():
    """A finished folder of `quorum phases`."""
    import pytest
    from made_up_phases import Model, diagram_of, use

    members = {"offsets": lambda *_: np.array([0.001, -0.001])}
    models = {
        "fcc": Model(lambda *_: 0.0, **members),
        "melt": Model(lambda T, *_: 0.1 - 1e-4 * T, **members),
    }
    with pytest.MonkeyPatch.context() as patch:
        use(patch, models)
        tables = 'fcc = { structure = "fcc", formula = "Cu" }\nmelt = { melt = "Cu" }'
        diagram_of(Path(), tables, "temperatures_K = [900, 1100]\n[goal]\nerror_K = 20")


def single_points():
    """A run of argon, and the results of another potential for ten of its frames."""
    import ase.io

    from argon_tools import argon, run_argon
    from quorum_md.models.dft.calculate import calculate
    from quorum_md.verification import frames_to_verify

    run_argon(Path.cwd(), "small", steps=2000)
    frames = frames_to_verify("log.small", "vol", 10, trajectories="small.dump")
    ase.io.write("done.extxyz", [calculate(atoms, argon(1.005)) for atoms in frames])


def silicon():
    """A short run of a committee for silicon."""
    from lammps_tools import run_lammps

    examples = TESTS.parent / "examples"
    shutil.copy(examples / "11-from-dft" / "melting" / "si.pt", ".")
    script = (examples / "21-measured-values" / "in.cold").read_text()
    run_lammps("log log.cold\n" + script.replace("15000", "8000"), Path.cwd())


def learnt():
    """A finished folder of `quorum learn`."""
    with tarfile.open(TESTS / "stored" / "4b1093a" / "data.tar.xz") as archive:
        archive.extractall(".", [x for x in archive if "finished/" in x.name], filter="data")


ARGON = "log.small --trajectory small.dump"
BOTH = "solid/input.xml --minus liquid/input.xml --atoms 20"
SCORED = "scored.extxyz --temperature 3000 --discard 0"
CASES = {  # name: the function that writes its data, and its command
    "reweight": (phases, "reweight solid/input.xml --json -"),
    "reweight-at": (frames, f"reweight fixed-{SCORED} --at-temperature 2900 3100 --json -"),
    "reweight-each": (frames, f"reweight {SCORED} --each temperature --json -"),
    "reweight-locate": (staircase, "reweight log.lammps --observable v_q --locate 0.5 --json -"),
    "reweight-curve": (
        frames,
        f"reweight {SCORED} --trajectory scored.extxyz --observable rdf:Nb-Mo --json -",
    ),
    "free-energy": (phases, f"free-energy {BOTH} --json -"),
    "free-energy-melting": (
        phases,
        f"free-energy {BOTH} --melting-point 300 4 --enthalpy 0.1 0.01 --json -",
    ),
    "combine": (
        phases,
        "combine a-b a=solid/input.xml b=liquid/input.xml --observable volume --json -",
    ),
    "transport": (currents, "transport log.0 --member log.1 --member log.2 --json -"),
    "curie": (magnet, "curie fe.dat --structure fe.xyz --spins 128 --measurements 200 --json -"),
    "pin-analyse": (pinned, "pin analyse pin --json -"),
    "pin-liquidus": (melts, "pin analyse pin --discard 0 --json -"),
    "phases": (free_energies, "phases phases.toml --analyse --json"),
    "verify": (single_points, f"verify {ARGON} --observable vol --dft done.extxyz --json"),
    "tune": (
        silicon,
        "tune si.pt log.cold --trajectory run.dump --target vol=1310 -o tuned.pt --json out.json",
    ),
    "learn": (learnt, "learn finished/learn.toml --status --json out.json"),
    "cv": (frames, "cv plumed.dat start.extxyz --json"),
    "check": (frames, "check fitted.pt start.extxyz --json"),
    "fit": (labelled, f"fit data.extxyz -o new.pt --cutoff 4 --threads 1 {SMALL} --json out.json"),
}
KINDS = {bool: "truth", int: "number", float: "number", str: "text", list: "list", dict: "table"}


def paths(value, path=""):
    """The path and the kind of a value, and those of everything within it."""
    yield f"{path or '.'} {KINDS.get(type(value), 'null')}"
    if isinstance(value, dict):
        for key, inner in value.items():
            yield from paths(inner, f"{path}.{key}")
    elif isinstance(value, list):
        for inner in value:
            yield from paths(inner, f"{path}[]")


def of_case(name):
    """Run a case in a new folder, and return its lines."""
    from quorum_md.cli import main

    write, command = CASES[name]
    printed = io.StringIO()
    with tempfile.TemporaryDirectory() as folder, contextlib.chdir(folder):
        write()
        with warnings.catch_warnings(), contextlib.redirect_stdout(printed):
            assert main(command.split()) == 0, command
        text = Path("out.json").read_text() if "out.json" in command else printed.getvalue()
    return {f"json {name} {line}" for line in paths(json.loads(text))}


if __name__ == "__main__":
    lines = sorted(line for name in CASES for line in of_case(name))
    target = Path(__file__).with_name("released") / "json_keys.txt"
    target.write_text("".join(f"{line}\n" for line in lines), "utf-8")
