"""Melting points of MACE and NEP models with a surrogate, by the recipes of the manual.

Three small MACE models are trained on the labels of Mishin's copper. They run as a committee, and
then each runs alone. With --nep, the NEP of Pd-Cu-Ni-P from GPUMD's tutorials runs in their place.
Each job adds a row to recipes.csv, and one with a row is not repeated.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
from pathlib import Path
from typing import Any, NamedTuple

from binaries import run_phases
from far_members import label_frames
from measure import HERE
from survey import append_row, hash_name, read_rows

from quorum_md import Diagram

STORED = HERE / "recipes.csv"
WORK = HERE / "run" / "recipes"
SEEDS = 1, 2, 3
N_FRAMES = 80
# With `--E0s average`, free atoms would have the energy of bound ones, and the melts would boil.
TRAINING = (
    "--train_file frames.xyz --valid_fraction 0.1 --energy_key energy --forces_key forces "
    "--stress_key stress --loss stress --energy_weight 1000 --forces_weight 10 "
    "--stress_weight 1000 --E0s {29:0.0} --hidden_irreps 8x0e --max_ell 3 --correlation 3 "
    "--r_max 4.2 --radial_MLP [16,16] --pair_repulsion --max_num_epochs 50 --batch_size 2 "
    "--lr 0.02 --ema --default_dtype float32 --device cpu --plot False"
)
NEP_MEMBERS = "from calorine.calculators import CPUNEP\n\nmembers = [CPUNEP({!r})]\n"


class Job(NamedTuple):
    """A search of one element, whose melting point of fcc is recorded."""

    name: str
    model: str
    element: str


def train_mace() -> list[Job]:
    """Train the models that are missing, and return the committee and its members as jobs."""
    if not (WORK / "frames.xyz").exists():
        label_frames(0, N_FRAMES, WORK / "frames.xyz")
    for seed in SEEDS:
        if not (WORK / f"mace_{seed}.model").exists():
            words = f"-m mace.cli.run_train --name mace_{seed} --seed {seed} {TRAINING}".split()
            subprocess.run([sys.executable, *words], cwd=WORK, check=True)
    members = [Job(f"mace-{seed}", f"../mace_{seed}.model", "Cu") for seed in SEEDS]
    return [Job("mace", "../mace_?.model", "Cu"), *members]


def list_nep_jobs(model_path: Path) -> list[Job]:
    """Return the jobs of the two metals whose melting points the authors of the NEP give."""
    (WORK / "members.py").write_text(NEP_MEMBERS.format(str(model_path.resolve())))
    return [Job(f"nep-{element}", "../members.py", element) for element in ("Pd", "Cu")]


def run_job(job: Job) -> dict[str, Any]:
    """Run a job from its formula alone, and return its row."""
    work = WORK / job.name
    work.mkdir(exist_ok=True)
    lines = ["[potential]", f'model = "{job.model}"', "surrogate = true"]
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
        if tuple(found.phases) == ("fcc", "melt"):
            row |= {"T_K": f"{found.mean:.1f}", "error_K": f"{found.sampling_error:.1f}"}
            row |= {"verdict": found.verdict, "is_stable": found.is_stable}
            row["members_K"] = " ".join(f"{kelvin:.0f}" for kelvin in found.members)
            if len(found.members) > 1:
                row["model_error_K"] = f"{found.model_error_or_bound:.1f}"
    return row


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--nep", type=Path, metavar="FILE", help="nep.txt; it needs calorine")
    options = parser.parse_args()
    if options.nep and not options.nep.is_file():
        parser.error(f"{options.nep} is no file; README.md says where to get it")
    WORK.mkdir(parents=True, exist_ok=True)
    for job in list_nep_jobs(options.nep) if options.nep else train_mace():
        if not any(row["job"] == job.name for row in read_rows(STORED)):
            print(f"\n# {job.name}", flush=True)
            append_row(STORED, run_job(job))


if __name__ == "__main__":
    main()
