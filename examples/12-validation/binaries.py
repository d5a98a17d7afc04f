"""Eight binary diagrams by `quorum phases`, each run once and unattended, with default boxes.

pycalphad checks each TDB file. Where no published value could be read, a run of crystal and melt
side by side checks one tie line. A run that was stopped resumes; one that is done is not repeated.
"""

from __future__ import annotations

import argparse
import importlib.util
import json
import math
import os
import sys
import tomllib
from collections.abc import Iterator, Mapping
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Any

import numpy as np
import psutil
from ase.build import bulk
from measure import HERE, QUORUM, launcher, read_version
from tdb_check import Comparison
from tie_line import run_coexistence, run_partition
from validate import line_of

from quorum_md.base.files import write_atomically
from quorum_md.diagram import Diagram, TieLine

JOBS = tomllib.loads((HERE / "binaries" / "jobs.toml").read_text(encoding="utf-8"))
STORED = HERE / "binaries" / "measured.json"
HEADER = (
    *("system", "result", "T / K", "x", "verdict", "independent", "pycalphad"),
    *("minutes", "version"),
)
N_DISTANCES = 1000
MOST_STEPS = 350_000  # of a diagram, unless its first pass takes more
STEPS = 30_000  # of a coexistence


def read_kim_table(name: str) -> bytes:
    """Return the thinned table of an EAM of OpenKIM, which is the longest text in its library."""
    pattern = f"*/kim-api/portable-models/{name}__MO_*/libkim-api-portable-model.so"
    library = next(Path("/usr/lib").glob(pattern), None)
    if library is None:
        sys.exit(f"error: {name} is missing; install Debian's package openkim-models")
    return thin_table(max(library.read_bytes().split(b"\0"), key=len))


def thin_table(table: bytes) -> bytes:
    """Return a setfl table with every n-th distance, of which at least `N_DISTANCES` remain.

    One of 10 000 does not fit into a processor's cache, and takes up to twice the time.
    """
    lines = table.decode(errors="replace").splitlines()
    n_elements = int(lines[3].split()[0])
    n_densities, density_step, n_distances, step_A, cutoff_A = lines[4].split()[:5]
    stride = max(int(n_distances) // N_DISTANCES, 1)
    words = iter(" ".join(lines[5:]).split())
    body = []
    for number in range(n_elements * (n_elements + 3) // 2):
        if number < n_elements:
            body += [" ".join(islice(words, 4)), *islice(words, int(n_densities))]
        radial = [*islice(words, int(n_distances))]
        radial = [*radial[::stride], radial[-1]]
        body += radial
    grids = f"{n_densities} {density_step} {len(radial)} {stride * float(step_A)} {cutoff_A}"
    return "\n".join([*lines[:4], grids, *body, ""]).encode() if stride > 1 else table


def write_files(work: Path, job: Mapping[str, Any], goal: str) -> None:
    """Write the run file of a job, and the other files that it names."""
    work.mkdir(parents=True, exist_ok=True)
    script = job.get("script")
    if script is None:
        (work / "table.eam.alloy").write_bytes(read_kim_table(job["kim"]))
        script = (
            f"pair_style eam/alloy\npair_coeff * * table.eam.alloy {' '.join(job['elements'])}\n"
        )
    (work / "in.potential").write_text(script)
    head = f'[potential]\nscript = "in.potential"\nelements = {json.dumps(job["elements"])}\n'
    (work / "phases.toml").write_text(head + job["input"] + goal, encoding="utf-8")
    if "ni3al.cif" in job["input"]:
        cell = bulk("Ni", "fcc", 3.57, cubic=True)
        cell.symbols[0] = "Al"
        cell.write(work / "ni3al.cif")


def wait_within(process: psutil.Popen, most_s: float) -> int:
    """Return the exit code of a process, which is asked to stop after so many processor seconds."""
    while True:
        with suppress(psutil.TimeoutExpired):
            return int(process.wait(1))
        with suppress(psutil.NoSuchProcess):  # a child has just ended
            family = process, *process.children(recursive=True)
            if sum(sum(x.cpu_times()[:4]) for x in family) > most_s:
                process.terminate()
                return int(process.wait())


def run_phases(
    work: Path, ranks: int, *options: str, most_minutes: float = math.inf
) -> tuple[int, float]:
    """Return the exit code of `quorum phases`, and the processor seconds of all its starts.

    It is stopped when these starts together have taken `most_minutes`.
    """
    clock = work / "seconds"
    spent_s = float(clock.read_text()) if clock.exists() else 0.0
    before_s = spent_s - sum(os.times()[2:4])
    words = *launcher(ranks), *QUORUM, "phases", "phases.toml", *options
    try:
        code = wait_within(psutil.Popen([*map(str, words)], cwd=work), 60 * most_minutes - spent_s)
    finally:
        seconds = before_s + sum(os.times()[2:4])
        write_atomically(clock, f"{seconds:.0f}\n")
    return code, round(seconds)


def check_tie_line(work: Path, job: Mapping[str, Any], steps: int) -> dict[str, Any] | None:
    """Return the middle one of the tie lines that a job names, with x by coexistence."""
    diagram = Diagram.load(work / "numbers.json")
    names = tuple(job["check"]["phases"])
    kelvins = np.linspace(*diagram.temperatures_K, 61)
    lines = [x for kelvin in kelvins for x in diagram.tie_lines(kelvin) if x.phases == names]
    if not lines:
        return None
    return compare_tie_line(work, job, lines[len(lines) // 2], steps)


def compare_tie_line(
    work: Path, job: Mapping[str, Any], line: TieLine, steps: int = STEPS
) -> dict[str, Any]:
    """Return the ends of a tie line with a melt, beside those by coexistence."""
    order = 1 if line.phases[1] in ("liquid", "melt") else -1  # the crystal first
    ends = line.fractions[::order]
    found = run_coexistence(work, job, line.temperature_K, [x.mean for x in ends], steps)
    crystal = [np.nan, np.nan]
    if np.isfinite(found).all():
        crystal = run_partition(work, job, line.temperature_K, found[1], found[0][0])
    return {
        "temperature_K": line.temperature_K,
        "phases": line.phases[::order],
        "ours": [[x.mean, x.sampling_error, x.verdict] for x in ends],
        "coexistence": [crystal, found[1]],
        "thin_crystal": found[0],
    }


def try_binary(work: Path, job: Mapping[str, Any], ranks: int) -> dict[str, Any]:
    """Return the outcome of a job, with the processor time of `quorum phases` alone."""
    outputs = "--json", "numbers.json", "--plot", "diagram.png", "--report", "report.html"
    code, seconds = run_phases(work, ranks, *outputs)
    if code == 3:
        sys.exit("stopped; resume with the same command")
    outcome: dict[str, Any] = {"code": code, "seconds": seconds, "points": []}
    outcome["version"] = read_version()
    if code > 1 or not (work / "phases" / "free_energy.tdb").exists():
        return outcome
    diagram = Diagram.load(work / "numbers.json")
    numbers = json.loads((work / "numbers.json").read_text(encoding="utf-8"))
    held = [state["fraction"] for x in numbers["phases"].values() for state in x["held"]]
    tdb = work / "phases" / "free_energy.tdb"
    comparison = Comparison(diagram, tdb, numbers["elements"], (min(held), max(held)))
    for x in diagram.transitions:
        places = [*x.reactants, *x.products] if len(x.phases) == 3 else [0]
        outcome["points"].append(
            {
                "reaction": x.reaction,
                "equation": x.title if x.kind == "transition" else x.equation or x.phases[0],
                "kelvins": [x.mean, x.sampling_error],
                "fractions": [x.fractions[k] for k in places],
                "verdict": x.verdict,
                "pycalphad_K": comparison.locate(x),
            }
        )
    outcome["differences"] = [*comparison.find_differences()]
    outcome["unknown_fields"] = [field.sentence for field in diagram.unknown_fields]
    outcome["shortfalls"] = diagram.shortfalls
    return outcome


def list_rows(job: Mapping[str, Any], outcome: Mapping[str, Any]) -> Iterator[list[str]]:
    """Yield the cells of `HEADER` for each result, from "result" to "pycalphad"."""
    for point in outcome["points"]:
        kelvin, error_K = point["kelvins"]
        published_K = job.get("published", {}).get(point["reaction"])
        name = f"{point['reaction']}: {point['equation']}".removeprefix("transition: ")
        yield [
            name,
            f"{kelvin:.0f} ± {error_K:.0f}",
            ", ".join(f"{x:.3f}" for x in point["fractions"]),
            point["verdict"],
            f"published: {published_K} K" if published_K else "",
            "missed" if np.isnan(point["pycalphad_K"]) else f"{point['pycalphad_K']:.0f}",
        ]
    if line := outcome.get("tie_line"):
        ours, other = (
            ", ".join(
                "vanished" if np.isnan(x[0]) else f"{x[0]:.3f} ± {x[1]:.3f}" for x in line[key]
            )
            for key in ("ours", "coexistence")
        )
        verdicts = ", ".join(dict.fromkeys(x[2] for x in line["ours"]))
        name = f"tie line: {' + '.join(line['phases'])}"
        yield [name, f"{line['temperature_K']:.0f}", ours, verdicts, f"coexistence: {other}", ""]
    failures = [f"exit code {outcome['code']}"] if outcome["code"] else []
    if n_unknown := len(outcome.get("unknown_fields", ())):
        failures.append(f"grey fields: {n_unknown}")
    differences = "; ".join(outcome.get("differences", ()))
    if failures or differences or not outcome["points"]:
        yield ["; ".join(failures) or "tie lines", "", "", "", "", differences]


def format_table(measured: Mapping[str, Any]) -> str:
    """Return the outcomes as a table in Markdown."""
    lines = [line_of(*HEADER), "|---" * len(HEADER) + "|"]
    for name in (x for x in JOBS if x in measured):
        outcome = measured[name]
        ends = JOBS[name]["system"], f"{outcome['seconds'] / 60:.0f}", outcome["version"]
        for cells in list_rows(JOBS[name], outcome):
            lines.append(line_of(ends[0], *cells, *ends[1:]))
            ends = "", "", ""
    return "\n".join(lines) + "\n"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("runs", nargs="*", metavar="RUN", help=f"of {', '.join(JOBS)} [all]")
    add("--ranks", type=int, default=1, help="cores for `quorum phases`")
    add("--folder", type=Path, default=HERE / "run", help="where the runs are kept [run]")
    add("--check", action="store_true", help="only try each input, without a run")
    add("--steps", type=int, help="a trial with so few steps; it has a folder of its own")
    add("--later", action="store_true", help="leave the runs of coexistence to a later start")
    add("--store", action="store_true", help=f"add the outcomes to binaries/{STORED.name}")
    args = parser.parse_args()
    if unknown := set(args.runs) - set(JOBS):
        parser.error(f"got the run {unknown.pop()}; expected one of {', '.join(JOBS)}")
    if args.store and (args.steps or args.check):
        parser.error("--store: is for whole runs; leave out --steps and --check")
    if importlib.util.find_spec("pycalphad") is None:
        sys.exit("error: pycalphad is not installed; run `make env`")
    os.environ.setdefault("OMP_NUM_THREADS", "1")
    measured = {}
    for name in args.runs or JOBS:
        print(f"\n# {name}", flush=True)
        work = args.folder.resolve() / f"{'trial' if args.steps or args.check else 'binary'}-{name}"
        done = work / "results.json"
        if args.check or not done.exists():
            write_files(work, JOBS[name], f"[goal]\nmost_steps = {args.steps or MOST_STEPS}\n")
            if args.check:
                run_phases(work, 1, "--check")
                continue
            write_atomically(done, json.dumps(try_binary(work, JOBS[name], args.ranks)))
        outcome = measured[name] = json.loads(done.read_text())
        if (
            "check" in JOBS[name]
            and outcome["points"]
            and not (args.later or "tie_line" in outcome)
        ):
            outcome["tie_line"] = check_tie_line(work, JOBS[name], min(args.steps or STEPS, STEPS))
            write_atomically(done, json.dumps(outcome))
    if args.store:
        measured = (json.loads(STORED.read_text()) if STORED.exists() else {}) | measured
        write_atomically(STORED, json.dumps(measured, indent=1) + "\n")
    if measured:
        print("", format_table(measured), sep="\n")


if __name__ == "__main__":
    main()
