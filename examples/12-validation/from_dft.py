"""Melting points and diagrams by `quorum phases` with [dft], each run once and with the defaults.

A classical potential takes the place of DFT, so that `quorum phases` can give its truth directly.
"""

from __future__ import annotations

import importlib.util
import json
import os
import shutil
import subprocess
import sys
import tomllib
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import first_tries
from measure import HERE, QUORUM, call, launcher

JOBS = tomllib.loads((HERE / "from_dft" / "jobs.toml").read_text(encoding="utf-8"))
HEADER = (
    *("system", "truth / K", "verified / K", "verdict", "miss / %", "z"),
    *("calls", "minutes", "version"),
)
DIAGRAMS = "line", "cuag", "gaas"  # the others are melting points
EXPLORED = (
    "pd",
    "al",
    "fe",
    "mg",
    "cuzr",
    "cdte",
    "gan",
    "nacl",
)  # also run with SevenNet-0 as start


def script_of(job: Mapping[str, Any]) -> str:
    """The commands of the potential of a job."""
    return (first_tries.JOBS[job["like"]] if "like" in job else job)["script"].strip() + "\n"


def write_files(work: Path, job: Mapping[str, Any], ranks: int) -> None:
    """The run file of a job, and its teacher."""
    (work / "in.potential").write_text(script_of(job))
    (work / "elements.txt").write_text(job["elements"])
    shutil.copy(HERE / "from_dft" / "teacher.py", work)
    run = f"[run]\nranks = {ranks}\n" * (ranks > 1)
    text = f'[dft]\ncalculator = "teacher.py:calculator"\n{job["input"]}{run}'
    (work / "phases.toml").write_text(text)
    if "CuAg" in job.get("script", ""):
        call(work, sys.executable, HERE.parent / "15-phase-diagrams" / "binary" / "join_eam.py")


def values_of(numbers: Mapping[str, Any]) -> dict[str, list[Any]]:
    """Value, error and verdict of each stable transition and each end of a tie line, by its name.

    Where the numbers have those of DFT, these are taken.
    """
    values = {}
    for x in (x for x in numbers["transitions"] if x["is_stable"]):
        name = f"{x['kind']}: {' + '.join(x['phases'])}"
        name += (
            f" at x = {x['fractions'][0]:g}" if x["kind"] == "transition" and x["fractions"] else ""
        )
        name += f" at {x['pressure_GPa']:g} GPa" * (
            len(numbers["transitions"]) > 1 and not x["fractions"]
        )
        if own := x.get("dft", x):
            values[name] = [own["mean"], own["sampling_error"], own["verdict"]]
    for line in numbers.get("tie_lines_of_dft", numbers["tie_lines"]):
        for side, x in enumerate(line["fractions"]):
            name = f"x{side} of {' + '.join(line['phases'])} at {line['temperature_K']:g} K"
            number = sum(key.startswith(name) for key in values)
            values[f"{name} ({number})"] = [x["mean"], x["sampling_error"], x["verdict"]]
    return values


def truth_of(job: Mapping[str, Any], work: Path, ranks: int) -> dict[str, list[Any]]:
    """The values of the teacher itself."""
    table = f'script = "in.potential"\nelements = {json.dumps(job["elements"].split())}\n'
    table += 'atom_style = "charge"\n' * ("charge" in job["script"])
    goal = f'[goal]\nerror_K = {job["truth_K"]}\n[output]\nfolder = "truth"\n'
    (work / "truth.toml").write_text(f"[potential]\n{table}{job['input']}{goal}")
    words = *launcher(ranks), *QUORUM, "phases", "truth.toml", "--json", "truth.json"
    subprocess.run([*map(str, words)], cwd=work)
    return values_of(json.loads((work / "truth.json").read_text()))


def outcome_of(work: Path, code: int, seconds: float) -> dict[str, Any]:
    """The results and costs of a finished run."""
    outcome: dict[str, Any] = {"code": code, "own_seconds": round(seconds)}
    if (path := work / "numbers.json").exists():
        numbers = json.loads(path.read_text())
        outcome |= {key: numbers[key] for key in ("n_calculations", "n_rounds", "force_error")}
        outcome["values"] = values_of(numbers)
    return outcome


def from_dft(job: Mapping[str, Any], work: Path, ranks: int) -> dict[str, Any]:
    """The outcome of a job, with the processor time of the command alone."""
    if "like" in job and first_tries.lacks_its_file(first_tries.JOBS[job["like"]]):
        return {}
    write_files(work, job, ranks)
    words = *QUORUM, "phases", "phases.toml", "--json", "numbers.json", "--plot", "phases.png"
    before_s = sum(os.times()[2:4])
    code = subprocess.run(words, cwd=work).returncode
    outcome = outcome_of(work, code, sum(os.times()[2:4]) - before_s)
    truth = truth_of(job, work, ranks) if "truth_K" in job else job.get("truth")
    return outcome | ({"truth": truth} if truth else {})


def run_explored(job: Mapping[str, Any], work: Path, ranks: int) -> dict[str, Any]:
    """Return the outcome of a job whose first rounds SevenNet-0 does, without its truth."""
    if importlib.util.find_spec("sevenn") is None:
        print("left out: SevenNet is missing; `pip install -c constraints.txt sevenn`")
        return {}
    shutil.copy(HERE.parent / "20-from-a-foundation-model" / "dft.py", work / "sevennet.py")
    own = {key: value for key, value in job.items() if key != "truth_K"}
    own["input"] = f'start = "sevennet.py:calculator"\n{job["input"]}'
    return from_dft(own, work, ranks)


RUNS: dict[str, Callable[[Path, int], Any]] = {
    f"dft-{name}": partial(from_dft, job) for name, job in JOBS.items()
}
RUNS |= {f"start-{name}": partial(run_explored, JOBS[name]) for name in EXPLORED}
