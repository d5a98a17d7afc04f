"""Check one tie line of a job of binary_survey.py by coexistence, without free energies.

A rule picks it: the solution of an element that has the most *ok* tie lines with the melt, and the
middle one of these. A line that is shorter than two of its errors does not count, as one phase
may vanish. Only jobs with an EAM are fast enough.
"""

from __future__ import annotations

import argparse
import json
import tomllib
from collections import defaultdict
from pathlib import Path
from typing import Any

import binary_survey
import numpy as np
import survey
from binaries import STEPS, compare_tie_line
from first_tries import crystal_box

from quorum_md import Diagram
from quorum_md.diagram import TieLine

STORED = survey.HERE / "binary_checks.csv"
REPEATS = {"fcc": [4, 4, 16], "bcc": [5, 5, 22], "hcp": [6, 3, 14]}  # about a thousand atoms
EXPANSION = 1.02  # of the lattice, up to its melting
LONGER = 1.25  # factor on the length of a box with a thick melt
WIDER = 1.75  # factor on both short edges of a wide box, which also runs twice as long
N_KELVINS = 61


def choose_line(diagram: Diagram) -> tuple[str, TieLine] | None:
    """Return the tie line to check, with the name of its crystal."""
    lines = defaultdict(list)
    for kelvin in np.linspace(*diagram.temperatures_K, N_KELVINS):
        for line in diagram.tie_lines(kelvin):
            length = line.fractions[1].mean - line.fractions[0].mean
            is_sound = all(
                x.verdict == "ok" and 2 * x.sampling_error < length for x in line.fractions
            )
            if line.phases.count("melt") == 1 and is_sound:
                lines[line.phases].append(line)
    for names in sorted(lines, key=lambda x: -len(lines[x])):
        crystal = names[1 - names.index("melt")]
        if crystal.split("-")[-1] in REPEATS:
            return crystal, lines[names][len(lines[names]) // 2]
    return None


def check_job(
    job: binary_survey.Job, attempt: int, has_thick_melt: bool = False, is_wide: bool = False
) -> dict[str, Any] | None:
    """Return the row of a check; None if the job has no such tie line."""
    work = binary_survey.find_folder(job, attempt)
    if not (chosen := choose_line(Diagram.load(work / "numbers.json"))):
        return None
    crystal, line = chosen
    lattice = crystal.split("-")[-1]
    fraction = line.fractions[line.phases.index(crystal)].mean
    relaxed = json.loads((work / "phases" / "search" / "search.json").read_text())["crystals"]
    host = next(x for x in relaxed if x["name"] == f"{job.elements[round(fraction)]}-{lattice}")
    cell = f"{host['formula']} {lattice} {EXPANSION * host['lattice_A']}"
    elements = tomllib.loads((work / "phases.toml").read_text())["potential"]["elements"]
    factors = np.where([is_wide, is_wide, has_thick_melt], [WIDER, WIDER, LONGER], 1)
    repeats = np.rint(factors * REPEATS[lattice]).astype(int).tolist()
    check = {"lattice": cell, "repeats": repeats, "dissolves": has_thick_melt}
    steps = 2 * STEPS if is_wide else STEPS
    found = compare_tie_line(work, {"elements": elements, "check": check}, line, steps)
    row = {"job": job.name, "attempt": attempt, "crystal": crystal, "T_K": line.temperature_K}
    for source in ("ours", "coexistence"):
        for end, (value, error, *_) in zip(("crystal", "melt"), found[source], strict=True):
            row |= {f"{source}_{end}": value, f"{source}_{end}_error": error}
    row["atoms"] = len(crystal_box(check))
    return {key: f"{x:.4g}" if isinstance(x, float) else x for key, x in row.items()}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("number", type=int, help="of a job that has run; an even one")
    parser.add_argument("--attempt", type=int, default=1, help="of that job")
    parser.add_argument("--root", type=Path, default="/usr/lib", help="of openkim-models")
    parser.add_argument("--thick-melt", action="store_true", help="if the usual melt has frozen")
    parser.add_argument("--wide", action="store_true", help="three times the cross-section")
    options = parser.parse_args()
    job = binary_survey.list_jobs(options.root)[options.number]
    if not job.potential:
        parser.error(f"job {options.number} has no EAM; give an even number")
    if not (row := check_job(job, options.attempt, options.thick_melt, options.wide)):
        parser.error(f"{job.name} has no long ok tie line between melt and an element's crystal")
    survey.append_row(STORED, row)


if __name__ == "__main__":
    main()
