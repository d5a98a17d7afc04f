"""Binary diagrams from the two elements alone, drawn in the order of a hash, with default settings.

Jobs with an even number have an EAM of survey.py that is not reserved, and the others have
hea25v2. Other potentials lack local swaps, and take hours.

A job that was stopped resumes, and one with a row in binary_survey.csv is not repeated.
"""

from __future__ import annotations

import argparse
import json
import lzma
from collections import defaultdict
from itertools import chain, combinations
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
import survey
from binaries import run_phases
from kim_potentials import Potential

from quorum_md import Diagram
from quorum_md.diagram import UnknownField
from quorum_md.models import load_potential

STORED = survey.HERE / "binary_survey.csv"
DIAGRAMS = survey.HERE / "binary_survey"  # the compressed JSON of the last attempt of each job
MODEL = "hea25v2"
MOST_MINUTES = 15  # of the processor for a job; one that needs more counts as a failure
MEASURED = range(32, 44)  # the jobs of the validation; earlier ones served development
OUTPUTS = "--json", "numbers.json", "--plot", "diagram.png"
N_KELVINS = 21  # at which the tie lines are judged


class Job(NamedTuple):
    """Two elements, with a published potential or else with the `MODEL`."""

    elements: tuple[str, str]
    potential: Potential | None = None

    @property
    def name(self) -> str:
        source = f"{self.potential.kind}-{self.potential.name}" if self.potential else MODEL
        return "-".join([source, *self.elements])


def list_jobs(root: Path) -> list[Job]:
    """Return the pairs of published potentials and those of the model in turn."""
    elements = defaultdict(list)
    for job in (x for x in survey.list_jobs(root) if x.potential.kind == "eam"):
        elements[job.potential].append(job.formula)
    elements[None] = [*load_potential(MODEL).species]
    jobs = [Job(pair, x) for x, own in elements.items() for pair in combinations(sorted(own), 2)]
    jobs.sort(key=lambda job: survey.hash_name(job.name))
    published = [job for job in jobs if job.potential]
    return [*chain(*zip(published, (job for job in jobs if not job.potential), strict=False))]


def write_input(job: Job, work: Path) -> None:
    """Write the run file and the potential of a job."""
    work.mkdir(parents=True, exist_ok=True)
    lines = ["[potential]", f'model = "{MODEL}"']
    if job.potential:
        elements = job.potential.write(work, [*job.elements])
        lines[1:] = ['script = "in.potential"', f"elements = {json.dumps(elements)}"]
    lines += ["[run]", f"seed = {int.from_bytes(survey.hash_name(job.name)[:3])}"]
    lines += ["[search]", f'formula = "{"-".join(job.elements)}"']
    (work / "phases.toml").write_text("\n".join([*lines, ""]))


def reaches_melt(diagram: Diagram, field: UnknownField) -> bool:
    """Return False if only crystals are stable just above a grey field."""
    kelvin = min(1.02 * field.temperatures_K[1], diagram.temperatures_K[1])
    lines = diagram.tie_lines(kelvin)
    names = [name for line in lines for name in line.phases]
    first, last = np.searchsorted(
        [x.mean for line in lines for x in line.fractions], field.fractions
    )
    return not names or "melt" in (*names[max(first - 1, 0) : last + 1], *field.phases)


def judge_melting(diagram: Diagram) -> dict[str, Any]:
    """Return how many of the points and tie lines with the melt are *ok*, and the grey fields."""
    points = [x.verdict for x in diagram.transitions if "melt" in x.phases]
    kelvins = np.linspace(*diagram.temperatures_K, N_KELVINS)
    lines = [x for kelvin in kelvins for x in diagram.tie_lines(kelvin) if "melt" in x.phases]
    return {
        "points": len(points),
        "ok_points": points.count("ok"),
        "tie_lines": len(lines),
        "ok_tie_lines": sum(all(end.verdict == "ok" for end in x.fractions) for x in lines),
        "unknown_fields": len(diagram.unknown_fields),
        "unknown_melting": sum(reaches_melt(diagram, x) for x in diagram.unknown_fields),
        "remark": "; ".join(diagram.shortfalls[:1]),
    }


def find_folder(job: Job, attempt: int) -> Path:
    """Return the folder in which a job runs."""
    return survey.HERE / "run" / f"binary-survey-{attempt}" / job.name


def run_job(job: Job, attempt: int) -> dict[str, Any]:
    """Run a job, and return its row."""
    work = find_folder(job, attempt)
    write_input(job, work)
    code, seconds = run_phases(work, 1, *OUTPUTS, most_minutes=MOST_MINUTES)
    if code in survey.STOPPED:
        if seconds < 60 * MOST_MINUTES:
            raise SystemExit(f"{job.name} was stopped; repeat the command to resume it")
        run_phases(work, 1, "--analyse", *OUTPUTS)
    return record_job(job, attempt, code, seconds)


def record_job(job: Job, attempt: int, code: int, seconds: int) -> dict[str, Any]:
    """Keep the diagram of a job, and return its row."""
    row = {"job": job.name, "attempt": attempt, "code": code, "seconds": seconds}
    path = find_folder(job, attempt) / "numbers.json"
    if not path.exists():
        return row | {"remark": survey.REMARKS.get(code, "no diagram")}
    DIAGRAMS.mkdir(exist_ok=True)
    (DIAGRAMS / f"{job.name}.json.xz").write_bytes(lzma.compress(path.read_bytes()))
    return row | judge_melting(Diagram.load(path))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("numbers", type=int, nargs="*", default=MEASURED, help="of jobs, from 0")
    parser.add_argument("--attempt", type=int, default=1, help="2 or more repeats jobs after a fix")
    parser.add_argument("--root", type=Path, default="/usr/lib", help="of openkim-models")
    options = parser.parse_args()
    if not (jobs := list_jobs(options.root)):
        parser.error(f"{options.root} has no potentials; install Debian's package openkim-models")
    for job in (jobs[number] for number in options.numbers):
        rows = survey.read_rows(STORED)
        if not any((x["job"], int(x["attempt"])) == (job.name, options.attempt) for x in rows):
            print(f"\n# {job.name}", flush=True)
            survey.append_row(STORED, run_job(job, options.attempt))


if __name__ == "__main__":
    main()
