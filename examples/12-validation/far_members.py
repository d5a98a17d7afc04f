"""Model errors of melting points, against runs of each member alone.

The members are published EAMs and seeds of `quorum fit`. The farthest committees join the EAMs of
different metals. A job is one member or a committee, and adds a row to far_members.csv.
"""

from __future__ import annotations

import argparse
import subprocess
from pathlib import Path
from typing import Any

import ase.io
import numpy as np
from ase.build import bulk
from ase.calculators.lammpslib import LAMMPSlib
from binaries import run_phases
from measure import HERE, QUORUM
from survey import append_row, hash_name, read_rows

from quorum_md import Diagram

STORED = HERE / "far_members.csv"
WORK = HERE / "run" / "far-members"
COPPER_ERROR_K = 4  # of a copper alone, as these lie closest; other members have the default goal
MOST_STEPS = 40_000  # of a member alone
MOST_MISS = 0.25  # of a right model error, relative to the true one
# The pair style and the file of each member. A name begins with its element.
EAMS = {
    "Cu-Mishin": ("eam/alloy", "Cu_mishin1.eam.alloy"),
    "Cu-Zhou": ("eam/alloy", "Cu_zhou.eam.alloy"),
    "Cu-Mendelev": ("eam/fs", "CuZr_mm.eam.fs"),
    "Cu-Foiles": ("eam", "Cu_u3.eam"),
    "Cu-Cai": ("eam/alloy", "AlCu.eam.alloy"),
    "Al-Mendelev": ("eam/fs", "Al_mm.eam.fs"),
    "Al-Zhou": ("eam/alloy", "Al_zhou.eam.alloy"),
    "Al-Cai": ("eam/alloy", "AlCu.eam.alloy"),
    "Al-Angelo": ("eam/alloy", "NiAlH_jea.eam.alloy"),
    "Al-Jacobsen": ("eam", "Al_jnp.eam"),
    "Ni-Angelo": ("eam/alloy", "NiAlH_jea.eam.alloy"),
    **{f"{x}-Foiles": ("eam", f"{x}_u3.eam") for x in ("Ag", "Au", "Pd", "Pt")},
}
SEEDS = {"Cu-seed1": 12, "Cu-seed2": 8, "Cu-seed3": 8}  # frames, which Cu-Mishin labels
FIT = "--members 4 --cutoff 4.5 --radial 6 --channels 6 --partners 4 --hidden 16 --alchemical 1"
SURROGATE = "+surrogate"
COMMITTEES = (
    "Cu-Mishin+Cu-Cai",
    "Cu-Mishin+Cu-Zhou",
    "Cu-Mendelev+Cu-Cai",
    "Cu-Mendelev+Cu-Foiles+Cu-Zhou",
    "Al-Mendelev+Al-Angelo",
    "Al-Mendelev+Al-Cai+Al-Angelo",
    "Al-Mendelev+Al-Jacobsen+Al-Zhou",
    "Al-Jacobsen+Al-Cai",
    "Ni-Angelo+Cu-Mendelev",
    "Ag-Foiles+Pd-Foiles",
    "Cu-Zhou+Pd-Foiles",
    "Al-Mendelev+Pd-Foiles",
    "Ag-Foiles+Au-Foiles+Al-Mendelev",
    "Ag-Foiles+Pt-Foiles",
    "Cu-Zhou+Cu-Mendelev+Pd-Foiles",
    "Cu-seed1+Cu-seed2+Cu-seed3",
    "Cu-seed2+Cu-seed3" + SURROGATE,
    "Cu-Mendelev+Cu-Zhou+Cu-Cai" + SURROGATE,
    "Al-Mendelev+Al-Zhou+Al-Angelo" + SURROGATE,
    "Au-Foiles+Pd-Foiles" + SURROGATE,
)
JOBS = (*EAMS, *SEEDS, *COMMITTEES)


def list_members(job: str) -> list[str]:
    """Return the names of the members of a job."""
    return job.removesuffix(SURROGATE).split("+")


def label_frames(seed: int, n_frames: int, path: Path) -> None:
    """Write hot crystals and melts of 32 atoms, with the labels of Mishin's copper."""
    from mpi4py import MPI  # noqa: F401  # LAMMPS needs its library

    generator = np.random.default_rng(seed)
    commands = ["pair_style eam/alloy", "pair_coeff * * Cu_mishin1.eam.alloy Cu"]
    frames = []
    for number in range(n_frames):
        is_melt = number % 2
        lattice_A = generator.uniform(*((3.72, 3.84) if is_melt else (3.62, 3.74)))
        atoms = bulk("Cu", a=lattice_A, cubic=True) * 2
        eam = LAMMPSlib(lmpcmds=commands, keep_alive=True)
        eam.get_potential_energy(atoms)
        eam.lmp.commands_list(["timestep 0.005", "fix move all nve"])
        last_K = generator.uniform(*((1200, 3500) if is_melt else (900, 1400)))
        for kelvin in (4000, last_K) if is_melt else (last_K,):
            bath = f"fix bath all langevin {kelvin} {kelvin} 0.3 {generator.integers(1, 10**8)}"
            eam.lmp.commands_list([bath, "run 400"])
        eam.lmp.commands_list(["unfix bath", "unfix move"])
        atoms.positions = np.reshape(eam.lmp.gather_atoms("x", 1, 3), (-1, 3))
        atoms.calc = eam
        atoms.get_stress()
        frames.append(atoms)
    ase.io.write(path, frames, columns=["symbols", "positions", "forces"], parallel=False)


def fit_seed(name: str) -> Path:
    """Return the file of a seed, which is fitted if it is missing."""
    model = WORK / f"{name}.pt"
    if not model.exists():
        labels = model.with_suffix(".extxyz")
        label_frames(int(name[-1]), SEEDS[name], labels)
        options = "-o", model, "--seed", name[-1], "--threads", "1", *FIT.split()
        subprocess.run([*map(str, (*QUORUM, "fit", labels, *options))], check=True)
    return model


def write_script(members: list[str]) -> str:
    """Return the commands of one member, or of the mean of several."""
    styles = []
    arguments = []
    for name in members:
        if name in SEEDS:  # the mean of a fit is one member here
            styles.append(f"quorum ../{fit_seed(name).name} members no")
            arguments.append("Cu")
        else:
            style, file = EAMS[name]
            styles.append(style)
            arguments.append(file if style == "eam" else f"{file} {name[:2]}")
    if len(members) == 1:
        return f"pair_style {styles[0]}\npair_coeff * * {arguments[0]}\n"
    lines = ["pair_style hybrid/scaled" + "".join(f" $(1/{len(styles)}) {x}" for x in styles)]
    names = [style.split()[0] for style in styles]
    for k, (name, argument) in enumerate(zip(names, arguments, strict=True)):
        number = f" {names[: k + 1].count(name)}" if names.count(name) > 1 else ""
        lines.append(f"pair_coeff * * {name}{number} {argument}")
    return "\n".join([*lines, ""])


def write_input(job: str, work: Path) -> None:
    """Write the run file and the potential of a job. The run finds its range by itself."""
    work.mkdir(parents=True, exist_ok=True)
    members = list_members(job)
    element = job[:2]
    (work / "in.potential").write_text(write_script(members))
    lines = ["[potential]", 'script = "in.potential"', f'elements = ["{element}"]']
    if job.endswith(SURROGATE):
        lines += ["surrogate = true"]
    lines += ["[phases]", f'fcc = {{ structure = "fcc", formula = "{element}" }}']
    lines += [f'melt = {{ melt = "{element}" }}']
    if len(members) == 1:
        lines += ["[goal]", f"most_steps = {MOST_STEPS}"]
        lines += [f"error_K = {COPPER_ERROR_K}"] if element == "Cu" else []
    lines += ["[run]", f"seed = {int.from_bytes(hash_name(job)[:3])}", "ranks = 1"]
    (work / "phases.toml").write_text("\n".join([*lines, ""]))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("jobs", nargs="*", default=JOBS, help="by default all without a row")
    for job in parser.parse_args().jobs:
        print(f"\n# {job}", flush=True)
        write_input(job, WORK / job)
        print(run_phases(WORK / job, 1, "--json", "numbers.json"), flush=True)


if __name__ == "__main__":
    main()
