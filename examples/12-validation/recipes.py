"""Melting points of MACE and NEP models with a surrogate, by the recipes of the manual.

`mace FRAMES` trains three small MACE models on the molybdenum of Zuo et al. They run as a
committee, and then each runs alone. `nep FILE` runs the NEP of Pd-Cu-Ni-P from GPUMD's tutorials,
and needs calorine. Each job adds a row to recipes.csv, and one with a row is not repeated.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

import ase.io
from binaries import run_phases
from measure import HERE
from survey import append_row, hash_name, read_rows

from quorum_md import Diagram

STORED = HERE / "recipes.csv"
WORK = HERE / "run" / "recipes"
SEEDS = 1, 2, 3
TRAINING = (
    "--train_file frames.xyz --valid_fraction 0.1 --energy_key energy --forces_key forces "
    "--stress_key stress --loss stress --energy_weight 100 --forces_weight 10 --stress_weight 1000 "
    "--E0s average --hidden_irreps 8x0e --max_ell 3 --correlation 3 --r_max 4.8 "
    "--radial_MLP [16,16] --pair_repulsion --max_num_epochs 30 --batch_size 3 --ema "
    "--default_dtype float32 --device cpu --plot False"
)
MO_RANGE_K = [2300, 3300]  # the melts of these models do not last at the first guess, 5000 K
NEP_MEMBERS = "from calorine.calculators import CPUNEP\n\nmembers = [CPUNEP({!r})]\n"


class Job(NamedTuple):
    """A search of one element, and the crystal whose melting point is recorded."""

    name: str
    model: str
    element: str
    crystal: str


def train_mace(frames_path: Path) -> list[Job]:
    """Train the models that are missing, and return the committee and its members as jobs."""
    frames = [x for x in ase.io.iread(frames_path) if set(x.symbols) == {"Mo"}]
    if not frames:
        raise SystemExit(f"{frames_path} has no frames of pure molybdenum; see README.md")
    ase.io.write(WORK / "frames.xyz", frames)
    for seed in SEEDS:
        if not (WORK / f"mace_{seed}.model").exists():
            words = f"-m mace.cli.run_train --name mace_{seed} --seed {seed} {TRAINING}".split()
            subprocess.run([sys.executable, *words], cwd=WORK, check=True)
    members = [Job(f"mace-{seed}", f"../mace_{seed}.model", "Mo", "bcc") for seed in SEEDS]
    return [Job("mace", "../mace_?.model", "Mo", "bcc"), *members]


def list_nep_jobs(model_path: Path) -> list[Job]:
    """Return the jobs of the two metals whose melting points the authors of the NEP give."""
    (WORK / "members.py").write_text(NEP_MEMBERS.format(str(model_path.resolve())))
    return [Job(f"nep-{element}", "../members.py", element, "fcc") for element in ("Pd", "Cu")]


def run_job(job: Job) -> dict[str, Any]:
    """Run a job, and return its row."""
    work = WORK / job.name
    work.mkdir(exist_ok=True)
    lines = ["[potential]", f'model = "{job.model}"', "surrogate = true"]
    if job.element == "Mo":
        lines += ["[state]", f"temperatures_K = {MO_RANGE_K}"]
    lines += ["[search]", f'formula = "{job.element}"']
    lines += ["[run]", f"seed = {int.from_bytes(hash_name(job.name)[:3])}", "ranks = 1"]
    (work / "phases.toml").write_text("\n".join([*lines, ""]))
    code, seconds = run_phases(work, 1, "--json", "numbers.json")
    if code not in (0, 1):
        raise SystemExit(f"{job.name} has not finished; repeat the command to resume it")
    row = {"job": job.name, "exit_code": code, "seconds": seconds, "verdict": "none"}
    if not (work / "numbers.json").exists():
        return row
    for found in Diagram.load(work / "numbers.json").transitions:
        if tuple(found.phases) == (job.crystal, "melt"):
            row |= {"T_K": f"{found.mean:.1f}", "error_K": f"{found.sampling_error:.1f}"}
            row |= {"verdict": found.verdict, "is_stable": found.is_stable}
            row["members_K"] = " ".join(f"{kelvin:.0f}" for kelvin in found.members)
            if len(found.members) > 1:
                row["model_error_K"] = f"{found.model_error_or_bound:.1f}"
    return row


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kind", choices=["mace", "nep"])
    parser.add_argument("file", type=Path, help="the frames for MACE, or nep.txt")
    options = parser.parse_args()
    if not options.file.is_file():
        parser.error(f"{options.file} is no file; README.md says where to get it")
    WORK.mkdir(parents=True, exist_ok=True)
    list_jobs = train_mace if options.kind == "mace" else list_nep_jobs
    for job in list_jobs(options.file):
        if not any(row["job"] == job.name for row in read_rows(STORED)):
            print(f"\n# {job.name}", flush=True)
            append_row(STORED, run_job(job))


if __name__ == "__main__":
    main()
