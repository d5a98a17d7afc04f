"""Checks of the survey's melting points by coexistence of about 3500 atoms.

They are its first five bcc metals and its first ten other elements. MEAM potentials are
passed over, for their cost. A job with a row in large_boxes.csv is not repeated.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import time
from pathlib import Path

from ase.data import atomic_numbers, reference_states
from coexistence import run_coexistence
from measure import HERE
from survey import Job, append_row, list_jobs, read_first_tries, read_rows

STORED = HERE / "large_boxes.csv"
GOAL = 0.0065  # relative standard error


def draw_checks(jobs: list[Job]) -> list[Job]:
    """Return the jobs to check, in their order."""
    verdicts = {name: row["verdict"] for name, row in read_first_tries().items()}
    jobs = [x for x in jobs if verdicts.get(x.name) == "ok" and x.potential.kind != "meam"]
    jobs = [x for x in jobs if x.formula in atomic_numbers]
    bcc = [x for x in jobs if reference_states[atomic_numbers[x.formula]]["symmetry"] == "bcc"]
    others = [x for x in jobs if x not in bcc]
    return [x for x in jobs if x in bcc[:5] + others[:10]]


def read_own_result(name: str, lattice: str) -> dict[str, str]:
    """Return the melting point of a lattice in the last attempt of a job, even if metastable."""
    paths = sorted(HERE.glob(f"run/survey-*/{name}/numbers.json"))
    if not paths:
        raise SystemExit(f"{name} has no folder; run it by survey.py with a new --attempt")
    transitions = json.loads(paths[-1].read_text())["transitions"]
    (found,) = (x for x in transitions if x["phases"] == [lattice, "melt"])
    return {"ours_K": f"{found['mean']:.1f}", "ours_error_K": f"{found['sampling_error']:.1f}"}


def check_job(job: Job, seed: int) -> dict[str, str]:
    """Run the coexistence of the crystal that melts in the survey, and return its row."""
    found = read_first_tries()[job.name]
    work = HERE / "run" / f"large-boxes-{seed}" / job.name
    work.mkdir(parents=True, exist_ok=True)
    job.potential.write(work, [job.formula])
    lattice = found["transition"].split()[0]
    own = read_own_result(job.name, lattice)
    began_s = time.process_time()
    with contextlib.chdir(work):
        result = run_coexistence(job.formula, lattice, float(found["T_K"]), GOAL, seed)
    return {
        "job": job.name,
        "seed": f"{seed}",
        "lattice": lattice,
        **own,
        "T_K": f"{result.kelvin:.1f}",
        "error_K": f"{result.error_K:.1f}",
        "atoms": f"{result.n_atoms}",
        "time_ps": f"{result.time_ps:.0f}",
        "crystal_fraction": f"{result.crystal_fraction:.2f}",
        "seconds": f"{time.process_time() - began_s:.0f}",
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("first", type=int, help="number of the first check, from 0")
    parser.add_argument("end", type=int, help="number after the last check")
    parser.add_argument("--root", type=Path, default="/usr/lib", help="of openkim-models")
    parser.add_argument("--seed", type=int, default=1, help="another one adds a further run")
    options = parser.parse_args()
    if not (jobs := list_jobs(options.root)):
        parser.error(f"{options.root} has no potentials; install Debian's package openkim-models")
    for job in draw_checks(jobs)[options.first : options.end]:
        if all(
            (row["job"], int(row["seed"])) != (job.name, options.seed) for row in read_rows(STORED)
        ):
            print(f"\n# {job.name}", flush=True)
            append_row(STORED, check_job(job, options.seed))


if __name__ == "__main__":
    main()
