"""Melting points of published potentials, drawn in the order of a hash, with default settings.

Each job has its formula alone, and its own seed. A job that was stopped resumes, and one
that has a row in survey.csv is not repeated. A quarter of the potentials is reserved.
"""

from __future__ import annotations

import argparse
import csv
import hashlib
import json
from collections import defaultdict
from itertools import zip_longest
from pathlib import Path
from typing import Any, NamedTuple

from ase.data import atomic_numbers, reference_states
from ase.formula import Formula
from binaries import run_phases
from kim_potentials import Potential, list_potentials
from measure import HERE, read_version

STORED = HERE / "survey.csv"
MOST_MINUTES = 10  # of the processor for a job; one that needs more counts as a failure
MEASURED = range(112, 142)  # the jobs of the validation; earlier ones served development
STOPPED = 3, -2, -9, -15  # exit codes
REMARKS = {2: "refused", 3: "stopped by the time limit"}  # by exit code
COMPOUNDS = """SiC GaAs CdTe ZnTe ZnSe HgTe HgSe GaN AlN InN ZnO ZnS CdS CdSe TiC TiN NbC
NiAl CoAl PdAl NiTi CoTi""".split()


class Job(NamedTuple):
    """An element or a compound with one potential."""

    potential: Potential
    formula: str

    @property
    def name(self) -> str:
        return f"{self.potential.kind}-{self.potential.name}-{self.formula}"


def read_rows(path: Path) -> list[dict[str, str]]:
    """Return the rows of a CSV file."""
    return [*csv.DictReader(path.read_text(encoding="utf-8").splitlines())]


def append_row(path: Path, row: dict[str, Any]) -> None:
    """Add a row to a CSV file that has its header, with the version of the program."""
    columns = path.read_text(encoding="utf-8").partition("\n")[0].split(",")
    with path.open("a", encoding="utf-8") as file:
        csv.DictWriter(file, columns, lineterminator="\n").writerow(
            row | {"version": read_version()}
        )


def read_first_tries() -> dict[str, dict[str, str]]:
    """Return the row of the first attempt of each job that has run."""
    return {row["job"]: row for row in read_rows(STORED) if row["attempt"] == "1"}


def hash_name(name: str) -> bytes:
    """Return the SHA-256 of a name."""
    return hashlib.sha256(name.encode()).digest()


def list_materials(potential: Potential) -> list[Job]:
    """Return the metals of an EAM; of any other potential also semiconductors and compounds."""
    elements = potential.list_elements()
    is_eam = potential.kind == "eam"
    jobs = []
    for element in elements:
        cold = (reference_states[atomic_numbers.get(element, 0)] or {}).get("symmetry")
        if cold in ("fcc", "bcc", "hcp") or (cold == "diamond" and not is_eam):
            jobs.append(Job(potential, element))
    covered = [] if is_eam else [x for x in COMPOUNDS if {*Formula(x)} <= {*elements}]
    return jobs + [Job(potential, formula) for formula in covered]


def list_jobs(root: Path, is_reserved: bool = False) -> list[Job]:
    """Return the jobs in turn: EAM, MEAM, EAM, and Tersoff or Stillinger–Weber."""
    potentials = [
        x for x in list_potentials(root) if (hash_name(x.name)[0] % 4 == 0) == is_reserved
    ]
    jobs = [job for potential in potentials for job in list_materials(potential)]
    families = defaultdict(list)
    for job in sorted(jobs, key=lambda x: hash_name(f"{x.potential.name} {x.formula}")):
        families[job.potential.kind.replace("tersoff", "sw")].append(job)
    turns = zip_longest(
        families["eam"][::2], families["meam"], families["eam"][1::2], families["sw"]
    )
    return [job for turn in turns for job in turn if job]


def write_input(job: Job, work: Path) -> None:
    """Write the run file and the potential of a job."""
    work.mkdir(parents=True, exist_ok=True)
    elements = job.potential.write(work, [*Formula(job.formula)])
    lines = ["[potential]", 'script = "in.potential"', f"elements = {json.dumps(elements)}"]
    lines += ["[run]", f"seed = {int.from_bytes(hash_name(job.name)[:3])}"]
    lines += ["[search]", f'formula = "{job.formula}"']
    (work / "phases.toml").write_text("\n".join([*lines, ""]))


def run_job(job: Job, attempt: int) -> dict[str, Any]:
    """Run a job, and return its row with the stable melting point."""
    work = HERE / "run" / f"survey-{attempt}" / job.name
    write_input(job, work)
    code, seconds = run_phases(work, 1, "--json", "numbers.json", most_minutes=MOST_MINUTES)
    if code in STOPPED and seconds < 60 * MOST_MINUTES:
        raise SystemExit(f"{job.name} was stopped; repeat the command to resume it")
    row = {
        "job": job.name,
        "attempt": attempt,
        "input": "formula",
        "code": code,
        "seconds": seconds,
    }
    path = work / "numbers.json"
    numbers = json.loads(path.read_text()) if path.exists() else {}
    row["remark"] = "; ".join(numbers.get("shortfalls", [])[:1]) or REMARKS.get(code, "")
    stable = (x for x in numbers.get("transitions", []) if x["is_stable"])
    if found := next((x for x in stable if x["phases"][1] == "melt"), None):
        row |= {"transition": found["name"], "verdict": found["verdict"]}
        row |= {"T_K": f"{found['mean']:.1f}", "error_K": f"{found['sampling_error']:.1f}"}
    return row


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("first", type=int, nargs="?", default=MEASURED.start, help="from 0")
    parser.add_argument("end", type=int, nargs="?", default=MEASURED.stop, help="after the last")
    parser.add_argument("--attempt", type=int, default=1, help="2 or more repeats jobs after a fix")
    parser.add_argument("--root", type=Path, default="/usr/lib", help="of openkim-models")
    parser.add_argument("--reserved", action="store_true", help="for acceptance only")
    options = parser.parse_args()
    if not (jobs := list_jobs(options.root, options.reserved)):
        parser.error(f"{options.root} has no potentials; install Debian's package openkim-models")
    for job in jobs[options.first : options.end]:
        rows = read_rows(STORED)
        if not any((x["job"], int(x["attempt"])) == (job.name, options.attempt) for x in rows):
            print(f"\n# {job.name}", flush=True)
            append_row(STORED, run_job(job, options.attempt))


if __name__ == "__main__":
    main()
