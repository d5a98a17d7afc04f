"""Repeat all that the validation claims, in a copy of the examples and of the manual.

The stored results stay as they are. A command that has succeeded is not repeated, and the others
resume. At the end, tables.md in the copy has the new rows.
"""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import sys
from pathlib import Path

import binary_checks
import binary_survey
import default_boxes
import far_members
import large_boxes
import ml_potentials
import recipes
import reference_fluid
import survey
from measure import BIN, HERE

ROOT = HERE.parents[1]
SCRIPTS = HERE.relative_to(ROOT)
REPEATED = (
    *(binary_checks, default_boxes, far_members, large_boxes),
    *(ml_potentials, recipes, reference_fluid),
)


def make_copy(folder: Path) -> None:
    """Copy examples, manual and tests, without the rows that are to be measured again."""
    unfinished = folder.with_name(f"{folder.name}.part")
    skipped = shutil.ignore_patterns("run", "__pycache__", "stored")
    for name in "examples", "docs", "tests", "inputs":
        shutil.copytree(ROOT / name, unfinished / name, ignore=skipped, dirs_exist_ok=True)
    for script in *REPEATED, survey, binary_survey:
        rows = survey.read_rows(script.STORED)
        jobs = [*dict.fromkeys(row.get("job") for row in rows)]
        kept = [] if script in REPEATED else jobs[: script.MEASURED.start]
        header, *lines = script.STORED.read_text(encoding="utf-8").splitlines(keepends=True)
        lines = [line for line, row in zip(lines, rows, strict=True) if row.get("job") in kept]
        path = unfinished / SCRIPTS / script.STORED.name
        path.write_text("".join([header, *lines]), encoding="utf-8")
    unfinished.rename(folder)


def list_tie_line_checks(root: Path) -> list[str]:
    """Return the commands that run each binary with a stored check, and check it again."""
    checked = {row["job"] for row in survey.read_rows(binary_checks.STORED)}
    attempts = [int(row["attempt"]) for row in survey.read_rows(binary_survey.STORED)]
    commands = []
    for number, job in enumerate(binary_survey.list_jobs(root)):
        attempt = 1 if number in binary_survey.MEASURED else max(attempts) + 1
        for script in ("binary_survey", "binary_checks") if job.name in checked else ():
            commands.append(f"python {SCRIPTS}/{script}.py {number} --attempt {attempt}")
    return commands


def list_commands(root: Path) -> list[str]:
    """Return all commands in their order, for the top folder of the copy."""
    ml_jobs = " ".join(dict.fromkeys(x["job"] for x in survey.read_rows(ml_potentials.STORED)))
    direct_jobs = " ".join(x.direct["job"] for x in ml_potentials.read_comparisons())
    return [
        "python tests/ensembles/survey.py ensembles 8000 8200",
        "python tests/ensembles/report.py ensembles",
        "python tests/ensembles/survey.py drivers 6000 6060 --drivers",
        "python tests/ensembles/report.py drivers",
        "python tests/simulated/survey.py simulated.jsonl $(seq 200 242)",
        "python tests/simulated/report.py simulated.jsonl",
        "python tests/simulated/survey.py brass.jsonl $(seq 40 49) --brass",
        "python tests/simulated/report.py brass.jsonl",
        f"python {SCRIPTS}/validate.py --page",
        f"python {SCRIPTS}/survey.py",
        f"python {SCRIPTS}/binary_survey.py",
        *list_tie_line_checks(root),
        f"python {SCRIPTS}/large_boxes.py 0 15",
        f"python {SCRIPTS}/default_boxes.py 0 {len(default_boxes.read_references())}",
        f"python {SCRIPTS}/default_boxes.py 0 19 --seed 2",
        f"python {SCRIPTS}/ml_potentials.py {ml_jobs}",
        f"python {SCRIPTS}/ml_potentials.py {direct_jobs} --direct",
        f"python {SCRIPTS}/recipes.py",
        f"python {SCRIPTS}/far_members.py",
        f"python {SCRIPTS}/reference_fluid.py 250 120",
        f"python {SCRIPTS}/reference_fluid.py 1000 30",
        f"python {SCRIPTS}/binaries.py --store",
        f"python {SCRIPTS}/scorecard.py scorecard",
        "python tests/benchmarks/anchoring.py",
        "python tests/benchmarks/melting_errors.py --folder melting-errors",
        "python tests/benchmarks/binary_errors.py binary-errors",
        "python tests/benchmarks/learned_swaps.py",
        f"cd {ROOT} && pytest -q tests/phases/test_parent_lattice.py",
        f"python {SCRIPTS}/survey_page.py",
    ]


def run_commands(commands: list[str], folder: Path) -> list[str]:
    """Run those commands that have not yet succeeded in a folder, and return those that fail."""
    record = folder / "done.txt"
    record.touch()
    environment = {"OMP_NUM_THREADS": "1", **os.environ}
    environment["PATH"] = f"{BIN}{os.pathsep}{os.environ['PATH']}"
    failed = []
    for number, command in enumerate(commands, 1):
        if command in record.read_text().splitlines():
            continue
        print(f"\n# {number} of {len(commands)}: {command}", flush=True)
        if subprocess.run(command, shell=True, cwd=folder, env=environment).returncode:
            failed.append(command)
            continue
        with record.open("a") as stream:
            print(command, file=stream)
    return failed


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("folder", type=Path, help="of the copy; it is made if it does not exist")
    parser.add_argument("--list", action="store_true", help="only print the commands")
    options = parser.parse_args()
    root = Path("/usr/lib")
    if not survey.list_jobs(root):
        print("warning: the surveys will fail; they need Debian's package openkim-models")
    if options.list:
        print(*list_commands(root), sep="\n")
        return
    if not options.folder.exists():
        make_copy(options.folder)
    if failed := run_commands(list_commands(root), options.folder):
        sys.exit("\n".join(["error: these commands failed; start again to resume them:", *failed]))
    print(f"the new rows are in {options.folder / SCRIPTS / 'tables.md'}")


if __name__ == "__main__":
    main()
