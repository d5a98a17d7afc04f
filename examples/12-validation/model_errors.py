"""Committees with a known truth. Each is fitted to data of its own, and has its own runs."""

from __future__ import annotations

import json
import math
import string
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from measure import (
    HERE,
    QUORUM,
    Result,
    Results,
    average,
    call,
    coefficient,
    curie,
    lammps,
    numbers,
    pinned,
    resume,
)

INPUTS = HERE / "committees"
N_COMMITTEES = 12
N_DEAR = 8  # committees that also run the cluster and the liquid, which take most of the time
LONGER = 6  # length of the runs of the truth, over those of a committee
QUANTITIES = {
    "melting": "T_m of Cu / K",
    "order": "α of Cu50Ni50 at 700 K",
    "segregation": "Cu in the (100) surface of Cu25Ni75 at 1000 K",
    "cluster": "C_V / k of 38 Cu atoms at 550 K, without momenta",
    "conductivity": "κ of liquid Cu at 1500 K / (W/(m K))",
    "viscosity": "η of liquid Cu / (mPa s)",
    "curie": "T_C of an Fe-Co-Ni alloy / K",
}
Truths = dict[str, list[Result | None]]  # by quantity: the truth, then each committee


def is_truth(work: Path) -> bool:
    """True for the folder of the EAM itself."""
    return work.name == "truth"


def simulate(work: Path, script: str, log: str, steps: int, **variables: object) -> None:
    """Run a script with the potential of a folder."""
    potential, seed = ("truth", 999) if is_truth(work) else ("committee", int(work.name))
    given = {"here": INPUTS, "potential": potential, "model": "model.pt", "seed": seed}
    given |= {"steps": steps * (LONGER if is_truth(work) else 1), **variables}
    words = [word for name, value in given.items() for word in ("-var", name, value)]
    lammps(work, f"committees/{script}", log, *words)


def swaps(work: Path, name: str) -> Results:
    """The average of a script with swaps."""
    simulate(work, f"in.{name}", f"log.{name}", 8000)
    report = numbers(work, "reweight", f"log.{name}", "--observable", "v_result")
    return {name: average(report["observables"][0])}


def order(work: Path) -> Results:
    """Warren-Cowley parameter of nearest neighbours."""
    return swaps(work, "order")


def segregation(work: Path) -> Results:
    """Fraction of copper in a surface."""
    return swaps(work, "segregation")


def melting(work: Path) -> Results:
    """Melting point in K: that of the truth by pinning, and the shift of each committee.

    The shift is the difference of the free energies of crystal and melt, from frames of the truth.
    The error of the pinning is thus in no difference, and is left out.
    """
    truth = work.with_name("truth")
    if is_truth(work):
        point = pinned(work, INPUTS / "copper.toml", 1)
        (work / "point.json").write_text(json.dumps(point))
        kelvin = round(point["temperature_K"], 1)
        for phase, first_K in (("crystal", kelvin), ("melt", 3000)):
            variables = {"phase": phase, "first": first_K, "temperature": kelvin}
            simulate(work, "in.phase", f"log.{phase}", 10_000, **variables)
        return {"melting": Result(kelvin, 0.0)}
    point = json.loads((truth / "point.json").read_text())
    kelvin = round(point["temperature_K"], 1)
    for phase in ("crystal", "melt"):
        if not (work / f"{phase}.extxyz").exists():
            frames = truth / f"{phase}.extxyz", "--units", "metal"
            call(work, *QUORUM, "score", *frames, "--models", "model.pt", "-o", f"{phase}.extxyz")
    phases = "crystal.extxyz", "--minus", "melt.extxyz", "--atoms", 256, "--temperature", kelvin
    fusion = "--melting-point", kelvin, "--enthalpy", point["slope_eV_K"] * kelvin
    report = numbers(work, "free-energy", *phases, *fusion)
    keys = "temperature_K", "statistical_error_K", "model_error_K", "verdict"
    return {"melting": Result(*(report[key] for key in keys))}


def cluster(work: Path) -> Results:
    """Heat capacity of the positions of 38 atoms at 550 K, in k_B, by replica exchange."""
    potential, attempts = ("truth", 1500 * LONGER) if is_truth(work) else ("committee", 1500)
    template = string.Template((INPUTS / "cluster.toml").read_text())
    given = {"here": INPUTS, "potential": potential, "model": work / "model.pt"}
    (work / "cluster.toml").write_text(template.substitute(given, attempts=attempts))
    call(work, *QUORUM, "remd", "cluster.toml", *resume(work / "cluster"))
    words = "cluster/records.h5", "--observable", "heat_capacity", "--at-temperature", 550
    report = numbers(work, "reweight", *words)
    return {"cluster": average(report.get("temperatures", [report])[0]["observables"][0])}


def liquid(work: Path) -> Results:
    """Thermal conductivity and viscosity. Runs this short resolve no difference between members."""
    simulate(work, "in.liquid", "log.liquid", 30_000)
    report = numbers(work, "transport", "log.liquid")
    heat, shear = report["thermal conductivity"], report["viscosity (of a liquid)"]
    return {"conductivity": coefficient(heat), "viscosity": coefficient(shear)}


def magnet(work: Path) -> Results:
    """Curie temperature in K of one Fe-Co-Ni alloy, whose couplings are a known function."""
    structure = work.with_name("truth") / "alloy.extxyz"
    couplings: tuple[object, ...] = structure, "--measurements", 300 * LONGER
    if not (work / "alloy.extxyz").exists():
        program = HERE.parent / "10-curie-temperature" / "alloy.py"
        call(
            work, sys.executable, program, "--cells", 10, "--seed", work.name.replace("truth", "0")
        )
    if not is_truth(work):
        if not (work / "exchange.pt").exists():
            fit = "data.extxyz", "--property", "exchange", "--features", "hea25"
            call(work, *QUORUM, "fit", *fit, "--members", 16, "-o", "exchange.pt")
        couplings = "exchange.pt", "--structure", structure, "--measurements", 300
    report = numbers(work, "curie", *couplings)
    # both have the same finite lattice
    sampling_K = math.sqrt(report["sampling_error_K"] ** 2 - report["size_error_K"] ** 2)
    return {"curie": curie(report)._replace(sampling=sampling_K)}


def fit(work: Path) -> None:
    """Fit a committee to new frames of the truth."""
    if not (work / "model.pt").exists():
        call(work, sys.executable, INPUTS / "labels.py", work.name)
        options = "--epochs", 40, "--threads", 1, "--seed", work.name
        call(work, *QUORUM, "fit", "labels.extxyz", "-o", "model.pt", *options)


def results_of(work: Path) -> dict[str, Any]:
    """All results of one potential. A run of a committee that loses atoms has no result."""
    work.mkdir(exist_ok=True)
    parts: list[Callable[[Path], Results]] = [order, segregation, melting, magnet, cluster, liquid]
    if not is_truth(work):
        fit(work)
        parts = parts if int(work.name) <= N_DEAR else parts[:4]
    results: dict[str, Any] = {}
    for part in parts:
        done, start_s = work / f"{part.__name__}.json", time.time()
        try:
            if not done.exists():
                done.write_text(json.dumps(part(work)))
            results |= json.loads(done.read_text())
        except SystemExit:
            logs = [*work.glob("log.*.part"), *work.glob("cluster/logs/*")]
            if is_truth(work) or not any(
                log.stat().st_mtime >= start_s and "Lost atoms" in log.read_text() for log in logs
            ):
                raise  # a full disk, say, is no failure of the committee
    return results


def committees(work: Path, ranks: int) -> Truths:
    """For each quantity the truth, then the result of each committee, or None if it failed."""
    truth = results_of(work / "truth")
    with ThreadPoolExecutor(ranks) as pool:
        fitted = list(pool.map(results_of, [work / str(k + 1) for k in range(N_COMMITTEES)]))
    dear = "cluster", "conductivity", "viscosity"
    return {
        name: [value, *(each.get(name) for each in fitted[: N_DEAR if name in dear else None])]
        for name, value in truth.items()
    }
