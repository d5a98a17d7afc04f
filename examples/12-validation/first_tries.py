"""Twenty materials by `quorum phases`, each run once and unattended.

A plain run of crystal and melt side by side checks some of the melting points.
"""

from __future__ import annotations

import json
import os
import subprocess
import tomllib
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.formula import Formula
from ase.spacegroup import crystal
from measure import BIN, HERE, QUORUM, call, launcher

JOBS = tomllib.loads((HERE / "first_tries" / "jobs.toml").read_text(encoding="utf-8"))
HEADER = "system", "quantity", "result", "verdict", "coexistence", "minutes", "version"
OFFSET = 1.04  # start of a coexistence, over the melting point that it is to check


def write_files(work: Path, job: Mapping[str, Any]) -> None:
    """The run file of a job, and the other files that it names."""
    script = 'script = "in.potential"\n' * ("script" in job)
    (work / "phases.toml").write_text(f"[potential]\n{script}{job['input']}")
    (work / "in.potential").write_text(job.get("script", "") + "\n")
    skew = bulk("CdTe", "zincblende", 6.48)
    skew.cell[2] += skew.cell[0] + 2 * skew.cell[1]
    quartz = [(0.4697, 0, 2 / 3), (0.4135, 0.2669, 0.7858)]
    cells = {
        "cdte.vasp": skew,
        "quartz.cif": crystal(
            "SiO", quartz, spacegroup=154, cellpar=[4.916, 4.916, 5.405, 90, 90, 120]
        ),
        "cristobalite.cif": crystal(
            "SiO", [(0, 0, 0), (0.125,) * 3], spacegroup=227, cellpar=[7.4]
        ),
    }
    for name in (x for x in cells if x in job["input"]):
        cells[name].write(work / name)
    if "kr.table" in job.get("script", ""):
        r_A = np.linspace(1, 9.1, 1000)
        x = (3.64 / r_A) ** 6
        rows = np.c_[1:1001, r_A, 0.056528 * (x * x - x), 0.339168 * (2 * x * x - x) / r_A]
        np.savetxt(
            work / "kr.table", rows, "%d %.10g %.10g %.10g", header="KR\nN 1000\n", comments=""
        )


def result_of(numbers: Mapping[str, Any]) -> tuple[str, Mapping[str, Any]] | None:
    """The stable transition at the highest temperature; at one temperature, a free energy."""
    if stable := [x for x in numbers["transitions"] if x["is_stable"]]:
        found = stable[-1]
        return f"{'T₀ of ' * found['is_t0']}{' → '.join(found['phases'])} / K", found
    if len(set(numbers["temperatures_K"])) > 1:
        return None
    if numbers["stability"]:
        first, second = numbers["stability"][0]["phases"]
        return f"G of {second} − {first} / eV", numbers["stability"][0]["lead"]
    found = next(iter(numbers["phases"].values()))["free_energy"]
    return found and ("G / eV", found)


def crystal_box(check: Mapping[str, Any]) -> Atoms:
    """The crystal of a coexistence. The elements `alloy` take the sites of its first in turn."""
    formula, structure, a_A = check["lattice"].split()
    is_hexagonal = structure in ("hcp", "wurtzite")
    cell = bulk(formula, structure, float(a_A), cubic=not is_hexagonal, orthorhombic=is_hexagonal)
    box = cell.repeat(check["repeats"])
    if "alloy" in check:
        sites = np.random.default_rng(1).permutation(np.flatnonzero(box.numbers == box.numbers[0]))
        box.symbols[sites] = np.resize([*Formula(check["alloy"])], len(sites)).tolist()
    return box


def coexistence(work: Path, job: Mapping[str, Any], kelvin: float) -> list[float]:
    """The temperature at which a crystal and its melt settle, and how far it wanders."""
    settings, check = tomllib.loads((work / "phases.toml").read_text()), job["check"]
    table, pressure_GPa = settings["potential"], settings.get("state", {}).get("pressure_GPa", 0)
    units, atom_style = table.get("units", "metal"), table.get("atom_style", "atomic")
    values = {"units": units, "atom_style": atom_style}
    crystal_box(check).write(
        work / "coexistence.data",
        "lammps-data",
        specorder=table.get("elements"),
        masses=True,
        **values,
    )
    values |= {"kelvin": OFFSET * kelvin, "steps": check.get("steps", 30_000)}
    values["timestep"] = check["timestep_ps"] * (1e3 if units == "real" else 1)
    values["pressure"] = 1e4 * pressure_GPa / (1.01325 if units == "real" else 1)
    variables = [word for pair in values.items() for word in ("-var", *pair)]
    call(
        work,
        BIN / "lmp",
        "-in",
        HERE / "first_tries" / "in.coexistence",
        "-screen",
        "none",
        *variables,
    )
    kelvins = np.loadtxt(work / "coexistence.txt")[:, 1]
    late_K = kelvins[len(kelvins) // 3 :]
    return [late_K.mean(), late_K.std(ddof=1)]


def lacks_its_file(job: Mapping[str, Any]) -> bool:
    """True if a potential that LAMMPS does not bring is missing, which is then said."""
    folders = os.environ.get("LAMMPS_POTENTIALS", "").split(os.pathsep)
    if is_missing := "needs" in job and not any(Path(x, job["needs"]).exists() for x in folders):
        print(f"left out: {job['needs']} is missing; README.md says where it is")
    return is_missing


def first_try(job: Mapping[str, Any], work: Path, ranks: int) -> dict[str, Any]:
    """The outcome of a job, with the processor time of `quorum phases` alone."""
    if lacks_its_file(job):
        return {}
    write_files(work, job)
    words, before_s = (*launcher(ranks), *QUORUM, "phases", "phases.toml"), sum(os.times()[2:4])
    code = subprocess.run([*map(str, words), "--json", "numbers.json"], cwd=work).returncode
    outcome: dict[str, Any] = {"code": code, "own_seconds": round(sum(os.times()[2:4]) - before_s)}
    if code < 2 and (found := result_of(json.loads((work / "numbers.json").read_text()))):
        quantity, result = found
        numbers = [np.ravel(result[x])[0] for x in ("mean", "sampling_error", "model_error")]
        outcome |= {"quantity": quantity, "result": numbers, "verdict": result["verdict"]}
        if "check" in job:
            outcome["coexistence"] = coexistence(work, job, numbers[0])
    return outcome


RUNS: dict[str, Callable[[Path, int], Any]] = {
    f"try-{name}": partial(first_try, job) for name, job in JOBS.items()
}
