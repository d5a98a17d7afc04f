"""Run combinations of the table, analyse each by `quorum reweight`, and keep all in a folder.

A combination that was run before is not run again, so the same command resumes a stopped survey.
"""

from __future__ import annotations

import argparse
import contextlib
import io
import json
import os
import shutil
import sys
import traceback
import warnings
from pathlib import Path
from typing import Any

from tqdm import tqdm

if __name__ == "__main__":
    sys.path[0] = str(Path(__file__).resolve().parents[1])

from ensembles import ase_runs, biases, ipi_runs, lammps_runs, plan, remd_runs
from ensembles.table import IN_IPI, Combination, draw_combination, list_expected_kinds
from quorum_md import cli
from quorum_md.base.files import write_atomically
from quorum_md.base.plumed import find_kernel

_PROGRAMS = {
    "lammps": lammps_runs,
    "i-pi": ipi_runs,
    "ase": ase_runs,
    "remd": remd_runs,
    "quorum-i-pi": ipi_runs,
    "client": ipi_runs,
}
_KEYS = (
    *("name", "unit", "mean", "sampling_error", "verdict", "reasons", "reason_kinds", "method"),
    *("model_error", "model_error_noise", "model_error_uncorrected", "model_error_bound"),
    "independent_frames",
)


def _measure_cpu_s() -> float:
    return sum(os.times()[:4])


def find_lacking_program(combination: Combination) -> str:
    """Return the name of what a combination needs and this machine lacks, if anything."""
    if combination.bias_fix == "plumed":
        return "" if os.environ.get(biases.LMP_WITH_PLUMED) else "a LAMMPS with fix plumed"
    in_ipi = combination.program in IN_IPI and combination.bias not in ("none", "force")
    if (in_ipi or combination.bias in biases.NEEDS_KERNEL) and find_kernel() is None:
        return "PLUMED's kernel"
    return ""


def simulate(combination: Combination, folder: Path) -> None:
    """Run a combination in a new folder. Its file run.json, which is written last, describes it."""
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    start_s = _measure_cpu_s()
    _PROGRAMS[combination.program].simulate(combination, folder)
    run = {"combination": combination._asdict(), "cpu_s": _measure_cpu_s() - start_s}
    write_atomically(folder / "run.json", json.dumps(run))


def ask(question: plan.Question, folder: Path) -> dict[str, Any]:
    """Return a question with its answer: the results for each state, a refusal, or a crash."""
    answer: dict[str, Any] = question._asdict()
    output, said = folder.resolve() / "answer.json", io.StringIO()
    output.unlink(missing_ok=True)
    with (
        contextlib.chdir(folder),
        contextlib.redirect_stdout(io.StringIO()),
        contextlib.redirect_stderr(said),
        warnings.catch_warnings(),
    ):
        try:
            code = cli.main(["reweight", *question.words, "--json", output.name])
        except Exception:  # noqa: BLE001 (a crash of the product is a result of the survey)
            return answer | {"crash": traceback.format_exc()}
    if code:
        return answer | {"refusal": said.getvalue().strip().splitlines()[-1]}
    found = json.loads(output.read_text())
    states = next(
        (found[x] for x in ("temperatures", "pressures", "potentials") if x in found), None
    )
    results = [state["observables"] for state in states or [found]]
    return answer | {"found": [[{x: one.get(x) for x in _KEYS} for one in row] for row in results]}


def _describe(combination: Combination) -> dict[str, Any]:
    return {
        "description": combination.describe(),
        "expected_kinds": list_expected_kinds(combination),
        "is_long_enough": plan.count_samples(combination) >= plan.LONG_ENOUGH,
    }


def analyse(folder: Path) -> dict[str, Any]:
    """Ask the questions of a finished run, and return its result."""
    run = json.loads((folder / "run.json").read_text())
    combination, start_s = Combination(**run["combination"]), _measure_cpu_s()
    questions = _PROGRAMS[combination.program].list_questions(combination)
    answers = [ask(question, folder) for question in questions]
    cpu_s = run["cpu_s"] + _measure_cpu_s() - start_s
    return _describe(combination) | {"answers": answers, "cpu_s": cpu_s}


def _simulate_and_analyse(combination: Combination, folder: Path) -> dict[str, Any]:
    if lacking := find_lacking_program(combination):
        return _describe(combination) | {"skipped": lacking}
    start_s = _measure_cpu_s()
    try:
        simulate(combination, folder)
    except plan.Refusal as refusal:
        questions = _PROGRAMS[combination.program].list_questions(combination)
        answers = [question._asdict() | {"refusal": str(refusal)} for question in questions]
        return _describe(combination) | {"answers": answers, "cpu_s": _measure_cpu_s() - start_s}
    except RuntimeError as error:
        return _describe(combination) | {"failure": str(error)}
    return analyse(folder)


def survey_combination(combination: Combination, folder: Path, again: bool = False) -> None:
    """Write the result.json that a combination lacks; with `again`, also replace an earlier one.

    A run is made anew if it was skipped, refused or stopped, or is of an earlier table.
    """
    path = folder / "run.json"
    if not path.exists() or json.loads(path.read_text())["combination"] != combination._asdict():
        result = _simulate_and_analyse(combination, folder)
    elif again or not (folder / "result.json").exists():
        result = analyse(folder)
    else:
        return
    folder.mkdir(parents=True, exist_ok=True)
    write_atomically(folder / "result.json", json.dumps(result))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    add = parser.add_argument
    add("output", type=Path, metavar="OUT", help="a folder, which report.py reads")
    add("first", type=int, metavar="FIRST", help="the first index, from 0")
    add("end", type=int, metavar="END", help="the index after the last")
    add("--again", action="store_true", help="analyse finished runs again, without simulating")
    add("--drivers", action="store_true", help="take quorum remd, quorum i-pi and quorum client")
    add("--reserved", action="store_true", help="take the quarter that developers must not run")
    options = parser.parse_args()
    if not 0 <= options.first < options.end:
        parser.error(f"got {options.first} and {options.end}, expected 0 <= FIRST < END")
    marks = [x for x in ("drivers", "reserved") if getattr(options, x)]
    for index in tqdm(range(options.first, options.end), unit="run", disable=None):
        combination = draw_combination(index, options.drivers, options.reserved)
        folder = options.output / "-".join([*marks, f"{index:04d}"])
        survey_combination(combination, folder, options.again)


if __name__ == "__main__":
    main()
