"""Model errors of melting points, against runs of each member alone.

The members are published EAMs and seeds of `quorum fit`. The farthest committees join the EAMs of
different metals. A job is one member or a committee, and adds a row to far_members.csv.
"""

from __future__ import annotations

import argparse
import subprocess
from itertools import chain, combinations
from pathlib import Path
from typing import Any

import ase.io
import numpy as np
from ase.build import bulk
from ase.calculators.lammpslib import LAMMPSlib
from binaries import run_phases
from measure import HERE, QUORUM
from survey import append_row, hash_name, read_rows

from quorum_md.phases import analyse
from quorum_md.phases.fit.link.member_term import sum_member_costs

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
LATTICES_A = {"Al-Jacobsen": 4.05}  # by itself, it would relax to a far denser crystal
SEEDS = {"Cu-seed1": 12, "Cu-seed2": 8, "Cu-seed3": 8}  # frames, which Cu-Mishin labels
FIT = "--members 4 --cutoff 4.5 --radial 6 --channels 6 --partners 4 --hidden 16 --alchemical 1"
SURROGATE = "+surrogate"
CHOSEN = (  # these have served to develop the method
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
FAMILIES = (  # of members with about the same volume
    [name for name in (*EAMS, *SEEDS) if name[:2] in ("Cu", "Ni")],
    [name for name in EAMS if name[:2] == "Al"],
    ["Al-Mendelev", *(f"{x}-Foiles" for x in ("Ag", "Au", "Pd", "Pt"))],
)
DISTANCES = 0.1, 0.8  # the range of ε of the drawn committees that count
N_COUNTED = 20


def draw_committees() -> list[str]:
    """Return the pairs and triples of each family in turn, in the order of a hash."""
    chosen = [{*job.removesuffix(SURROGATE).split("+")} for job in CHOSEN]
    by_family = []
    for family in FAMILIES:
        groups = (*combinations(family, 2), *combinations(family, 3))
        jobs = ("+".join(group) for group in groups if {*group} not in chosen)
        by_family.append(sorted(jobs, key=hash_name))
    return [*chain(*zip(*by_family, strict=False))]


DRAWN = draw_committees()
COMMITTEES = (*CHOSEN, *DRAWN)
# Further seeds of two members that melt so close together that one run of each tells no spread.
REPEATS = [f"{name}@{k}" for k in (2, 3, 4) for name in ("Cu-Foiles", "Cu-seed2")]
JOBS = (*EAMS, *SEEDS, *REPEATS, *COMMITTEES)


def list_members(job: str) -> list[str]:
    """Return the names of the members of a job."""
    return job.partition("@")[0].removesuffix(SURROGATE).split("+")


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
            styles.append(f"quorum ../{fit_seed(name).name}")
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
    lattice = f", lattice_A = {LATTICES_A[job]}" if job in LATTICES_A else ""
    lines += ["[phases]", f'fcc = {{ structure = "fcc", formula = "{element}"{lattice} }}']
    lines += [f'melt = {{ melt = "{element}" }}']
    if len(members) == 1:
        lines += ["[goal]", f"most_steps = {MOST_STEPS}"]
        lines += [f"error_K = {COPPER_ERROR_K}"] if element == "Cu" else []
    lines += ["[run]", f"seed = {int.from_bytes(hash_name(job)[:3])}", "ranks = 1"]
    (work / "phases.toml").write_text("\n".join([*lines, ""]))


def read_result(job: str, work: Path) -> dict[str, Any]:
    """Return the melting point in a folder, with its members and the cost of their own runs."""
    diagram = analyse(str(work / "phases.toml"))
    if not diagram.transitions:
        return {"job": job, "verdict": "none"}
    found = diagram.transitions[0]
    row = {"job": job, "T_K": f"{found.mean:.1f}", "error_K": f"{found.sampling_error:.1f}"}
    row |= {"verdict": found.verdict, "reasons": " ".join(found.reason_kinds)}
    if job not in COMMITTEES or not len(found.members):
        return row
    all_runs = diagram.fitted.all_runs
    share = sum(map(sum_member_costs, all_runs)) / sum(runs.steps for runs in all_runs)
    return row | {
        "distance": f"{found.balance.distances.max():.2f}",
        "members_K": " ".join(f"{kelvin:.0f}" for kelvin in found.members),
        "model_error_K": f"{found.model_error_or_bound:.1f}",
        "linked": " ".join(map(str, diagram.fitted.linked_members)),
        "cost_of_links": f"{share:.2f}",
    }


def list_counted() -> list[str]:
    """Return the drawn committees that have run, unless their distance is out of range."""
    rows = (row for row in read_rows(STORED) if row["job"] in DRAWN)
    low, high = DISTANCES
    return [row["job"] for row in rows if low <= float(row["distance"] or low) <= high]


def print_summary(jobs: list[str]) -> None:
    """Compare the model error of each committee with the spread of its members alone."""
    rows = {row["job"]: row for row in read_rows(STORED)}
    misses = []
    for job in (job for job in jobs if job in rows):
        row = rows[job]
        kelvins = [
            np.mean(
                [float(own["T_K"]) for own in rows.values() if list_members(own["job"]) == [name]]
            )
            for name in list_members(job)
        ]
        true_K = np.std(kelvins, ddof=1)
        miss = float(row["model_error_K"] or "nan") / true_K - 1
        print(
            f"{job:40} ε = {row['distance']:4}  {row['model_error_K']:>6} K for {true_K:5.1f} K  "
            f"{miss:+5.0%}  {row['verdict']}"
        )
        misses += [miss] if row["verdict"] == "ok" and row["model_error_K"] else []
    n_wrong = sum(not abs(miss) <= MOST_MISS for miss in misses)
    print(
        f"{len(misses)} model errors are ok, of which {n_wrong} miss by more than {MOST_MISS:.0%}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("jobs", nargs="*", default=JOBS, help="by default all without a row")
    for job in parser.parse_args().jobs:
        if job not in JOBS:
            parser.error(f"got the job {job}, expected one of {', '.join(JOBS)}")
        is_surplus = job in DRAWN and len(list_counted()) >= N_COUNTED
        if is_surplus or any(row["job"] == job for row in read_rows(STORED)):
            continue
        print(f"\n# {job}", flush=True)
        write_input(job, WORK / job)
        code, _ = run_phases(WORK / job, 1)
        if code not in (0, 1):
            raise SystemExit(f"{job} has not finished; repeat the command to resume it")
        append_row(STORED, read_result(job, WORK / job))
    print_summary([*CHOSEN])
    print_summary(list_counted())


if __name__ == "__main__":
    main()
