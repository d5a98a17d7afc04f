"""Melting points in default boxes, for the potentials that have a precise independent value.

Each job names its crystal and a range, and has default settings otherwise. It adds a row to
default_boxes.csv, unless that has one with its seed.
"""

from __future__ import annotations

import argparse
import math
from collections import defaultdict
from pathlib import Path
from typing import Any, NamedTuple

import large_boxes
import numpy as np
from binaries import run_phases
from kim_potentials import list_potentials
from measure import HERE
from survey import Job, append_row, hash_name, read_rows

from quorum_md.phases import analyse

STORED = HERE / "default_boxes.csv"
# Melting points of fcc by L. Hale, in bin/melt_commander of github.com/lmhale99/iprPy (ca8a6b7e).
# Each is the mean of ten runs of 8000 atoms.
PUBLISHED = HERE / "published_melting.csv"
RANGE = 0.9, 1.08  # over the independent value


class Reference(NamedTuple):
    """A melting point by coexistence."""

    lattice: str
    kelvin: float
    error_K: float
    source: str = "own"


# The values of Zhu et al., doi:10.1016/j.commatsci.2020.110065, are those of the examples of their
# code. They state no error, and their last two iterations agree within 1 K.
FURTHER_REFERENCES = {
    "eam-SunMendelevBecker_2006_Mg-Mg": Reference("hcp", 911.6, 1, "Zhu"),
    "sw-StillingerWeber_1985_Si-Si": Reference("diamond", 1671.4, 1, "Zhu"),
}


def read_references() -> dict[str, Reference]:
    """Return the independent value of each job, which is the published one if there is one."""
    runs = defaultdict(list)
    for row in read_rows(large_boxes.STORED):
        runs[row["job"], row["lattice"]].append([float(row["T_K"]), float(row["error_K"])])
    references = {}
    for (name, lattice), own in runs.items():
        kelvin, error_K = np.mean(own, axis=0)
        references[name] = Reference(lattice, kelvin, error_K / math.sqrt(len(own)))
    published = {
        row["job"]: Reference("fcc", float(row["T_K"]), float(row["error_K"]), "Hale")
        for row in read_rows(PUBLISHED)
    }
    return references | FURTHER_REFERENCES | published


def write_input(job: Job, reference: Reference, seed: int, work: Path) -> None:
    """Write the run file and the potential of a job."""
    work.mkdir(parents=True, exist_ok=True)
    job.potential.write(work, [job.formula])
    lines = ["[potential]", 'script = "in.potential"', f'elements = ["{job.formula}"]']
    lines += ['arguments = ["-sf", "opt"]']  # the same forces, sooner
    lines += ["[state]", f"temperatures_K = {[round(x * reference.kelvin) for x in RANGE]}"]
    lines += ["[phases]"]
    lines += [f'crystal = {{ structure = "{reference.lattice}", formula = "{job.formula}" }}']
    lines += [f'melt = {{ melt = "{job.formula}" }}']
    lines += ["[run]", f"seed = {int.from_bytes(hash_name(job.name)[:3]) + seed}", "ranks = 1"]
    (work / "phases.toml").write_text("\n".join([*lines, ""]))


def read_result(work: Path) -> dict[str, Any]:
    """Return the melting point in a folder, and the term for the phonons of its whole box."""
    diagram = analyse(str(work / "phases.toml"))
    if not diagram.transitions:
        return {"verdict": "none"}
    (found,) = diagram.transitions
    crystal = diagram.fitted.get_runs("crystal")
    phonons_kT = crystal.phase.n_atoms * crystal.measure_phonon_term_kT(min(crystal.anchors))
    return {
        "verdict": found.verdict,
        "T_K": f"{found.mean:.1f}",
        "error_K": f"{found.sampling_error:.1f}",
        "shared_error_K": f"{math.hypot(found.size_error, found.timestep_error):.1f}",
        "phonons_kT": f"{phonons_kT:.2f}",
    }


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("first", type=int, help="number of the first job, from 0")
    parser.add_argument("end", type=int, help="number after the last job")
    parser.add_argument("--root", type=Path, default="/usr/lib", help="of openkim-models")
    parser.add_argument("--seed", type=int, default=1, help="another one adds a further run")
    options = parser.parse_args()
    if not (potentials := {f"{x.kind}-{x.name}": x for x in list_potentials(options.root)}):
        parser.error(f"{options.root} has no potentials; install Debian's package openkim-models")
    for name, reference in [*read_references().items()][options.first : options.end]:
        if any((x["job"], int(x["seed"])) == (name, options.seed) for x in read_rows(STORED)):
            continue
        print(f"\n# {name}", flush=True)
        potential, element = name.rsplit("-", 1)
        work = HERE / "run" / f"default-boxes-{options.seed}" / name
        write_input(Job(potentials[potential], element), reference, options.seed, work)
        code, seconds = run_phases(work, 1)
        if code not in (0, 1):
            raise SystemExit(f"{name} has not finished; repeat the command to resume it")
        row = {"job": name, "seed": options.seed, "seconds": seconds}
        append_row(STORED, row | read_result(work))


if __name__ == "__main__":
    main()
