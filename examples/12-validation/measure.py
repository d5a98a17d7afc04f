"""The runs behind the validation page. Parts that are done are not repeated."""

from __future__ import annotations

import json
import math
import shutil
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from zhou import write_table

import quorum_md
from quorum_md.averages import function_of_average
from quorum_md.runs.lammps import load_run
from quorum_md.units import BOLTZMANN_EV_K

HERE = Path(__file__).resolve().parent
BIN = Path(sys.executable).parent
QUORUM = [sys.executable, "-m", "quorum_md.cli"]

# the Lennard-Jones units of argon
EPSILON_K, SIGMA_A, MASS_DA = 119.8, 3.405, 39.948
BOLTZMANN_J_K, DALTON_KG = 1.380649e-23, 1.66053907e-27
SPEED_M_S = math.sqrt(EPSILON_K * BOLTZMANN_J_K / (MASS_DA * DALTON_KG))
CONDUCTIVITY_W_M_K = BOLTZMANN_J_K * SPEED_M_S / (1e-10 * SIGMA_A) ** 2
VISCOSITY_MPA_S = 1e3 * MASS_DA * DALTON_KG * SPEED_M_S / (1e-10 * SIGMA_A) ** 2

ISING_COUPLING_K = 400.0  # as in ising/labels.py
BINDER_CRITICAL = 0.61069  # 1 − ⟨m⁴⟩/(3⟨m²⟩²) of a periodic square at the critical point
HEISENBERG_COUPLING_K = 1000.0  # as in magnets/sc.dat
CLUSTER_TEMPERATURES = 0.2, 0.325, 0.5  # solid, at the peak of melting, liquid


class Result(NamedTuple):
    """A measured value and its errors; `model` is None without a committee."""

    value: float
    sampling: float
    model: float | None = None
    verdict: str = "ok"

    def over(self, unit: float) -> Result:
        """This result divided by a unit."""
        model = self.model and self.model / unit
        return Result(self.value / unit, self.sampling / unit, model, self.verdict)


Results = dict[str, Result]  # by the name of the quantity


def call(work: Path, *words: object) -> None:
    """Run a command in a folder. If it fails, it has said why, and the program ends."""
    if subprocess.run([str(word) for word in words], cwd=work).returncode:
        sys.exit(2)


def read_version() -> str:
    """Return the release and the last commit of the program, as in "0.5.0+c043ba16".

    Changes that are not committed add ".dirty". Outside a clone, only the release is known.
    """

    def ask_git(*words: str) -> str:
        command = "git", *words, "--", ".", ":/lammps_plugin"
        folder = Path(quorum_md.__file__).parent
        return subprocess.run(command, cwd=folder, capture_output=True, text=True).stdout.strip()

    if not (shutil.which("git") and (commit := ask_git("log", "-1", "--format=%H")[:8])):
        return quorum_md.__version__
    return f"{quorum_md.__version__}+{commit}" + ".dirty" * bool(ask_git("status", "--porcelain"))


def launcher(ranks: int) -> list[object]:
    """The words before a command that runs on some MPI ranks."""
    return [BIN / "mpiexec", "-n", ranks] if ranks > 1 else []


def resume(folder: Path) -> list[str]:
    """The option of `quorum remd` that continues a run, if its folder has a checkpoint."""
    return ["--resume"] * any(folder.glob("checkpoints/*"))


def numbers(work: Path, *words: object) -> Any:
    """Run a command of `quorum`, and return what it writes with --json."""
    call(work, *QUORUM, *words, "--json", "numbers.json")
    return json.loads((work / "numbers.json").read_text())


def lammps(work: Path, script: str, log: str, *options: object) -> None:
    """Run a script of LAMMPS, unless its log is there already. A stopped run starts anew."""
    part = work / f"{log}.part"
    if not (work / log).exists():
        words = BIN / "lmp", "-in", HERE / script, "-log", part.name, "-screen", "none", *options
        if subprocess.run([str(word) for word in words], cwd=work).returncode:
            sys.exit(f"error: LAMMPS failed; the end of {part} says why")
        part.rename(work / log)


def average(entry: dict[str, Any], *index: int) -> Result:
    """An observable of the JSON of `quorum reweight`, or one element of it."""
    parts = (entry[key] for key in ("mean", "sampling_error", "model_error"))
    value, sampling, model = (x if x is None else np.array(x, dtype=object)[index] for x in parts)
    return Result(value, sampling, model, entry["verdict"])


def coefficient(entry: dict[str, Any]) -> Result:
    """A coefficient of the JSON of `quorum transport`."""
    return Result(entry["value"], entry["sampling_error"], entry["model_error"], entry["verdict"])


def curie(report: dict[str, Any]) -> Result:
    """The temperature in K of the JSON of `quorum curie`."""
    keys = "curie_temperature_K", "sampling_error_K", "model_error_K", "verdict"
    return Result(*(report[key] for key in keys))


def pinned(work: Path, run_file: Path, ranks: int) -> Any:
    """Run interface pinning, and return what its analysis says of the melting point."""
    call(work, *launcher(ranks), *QUORUM, "pin", "run", run_file)
    return numbers(work, "pin", "analyse", run_file)["melting"]


def melting(work: Path, ranks: int) -> Results:
    """Melting point in K by interface pinning, with the run file that is named as the folder."""
    point = pinned(work, HERE / "melting" / f"{work.name}.toml", ranks)
    kelvins = point["temperature_K"], point["statistical_error_K"]
    return {"T_m": Result(*kelvins, verdict=point["verdict"])}


def zhou_melting(work: Path, ranks: int) -> Results:
    """Melting point in K of the element that is named as the folder, with the EAM of Zhou et al."""
    write_table(work / "zhou.eam.alloy", work.name.title())
    return melting(work, ranks)


def lennard_jones(work: Path, ranks: int) -> Results:
    """Melting point in units of ε/k."""
    return {"T_m": melting(work, ranks)["T_m"].over(EPSILON_K)}


def lennard_jones_large(work: Path, ranks: int) -> Results:
    """Melting point in units of ε/k, with an error that includes the finite size.

    The shift falls as 1/N. With three times the atoms of the small box, half of the difference of
    the two boxes is left.
    """
    small_folder = work.with_name("lj-small")
    small_folder.mkdir(exist_ok=True)
    small, large = (lennard_jones(folder, ranks)["T_m"] for folder in (small_folder, work))
    error = math.hypot(large.sampling, (small.value - large.value) / 2)
    return {"T_m": large._replace(sampling=error)}


def ising(work: Path, _: int) -> Results:
    """Critical temperature in units of J/k, of a committee that is fitted to Ising energies.

    It is where the cumulant of Binder has its critical value. The cumulant and its slope in
    temperature are those of one run near that point.
    """
    if not (work / "ising.pt").exists():
        call(work, sys.executable, HERE / "ising" / "labels.py")
        sizes = ("--cutoff", 3.8, "--radial", 2, "--channels", 4, "--partners", 2, "--hidden", 16)
        call(work, *QUORUM, "fit", "labels.extxyz", "-o", "ising.pt", "--members", 16, *sizes)
    lammps(work, "ising/in.flips", "log.flips")
    run = load_run(work / "log.flips")
    frames = slice(len(run.steps) // 100, None)  # the run begins with all spins up
    order, energies_eV = run.observable("v_m").values[frames], run.energies_eV[frames]
    powers = np.column_stack([order**2, order**4])
    cumulant, linearised = function_of_average(
        lambda mean: 1 - mean[1] / (3 * mean[0] ** 2), powers, energies_eV, kT_eV=run.kT_eV
    )
    slope_per_K = np.cov(linearised, energies_eV.mean(axis=1))[0, 1] * BOLTZMANN_EV_K / run.kT_eV**2
    critical_K = run.temperature_K + (BINDER_CRITICAL - cumulant.mean) / slope_per_K
    errors_K = np.abs([cumulant.statistical_error, cumulant.model_error] / slope_per_K)
    critical = Result(float(critical_K), *errors_K.tolist(), cumulant.verdict)
    return {"T_c": critical.over(ISING_COUPLING_K)}


def transport(work: Path, script: str) -> Any:
    """Run a script with four seeds, and return what `quorum transport` says of them."""
    logs = [f"log.{seed}" for seed in range(1, 5)]
    for seed, log in enumerate(logs, 1):
        lammps(work, script, log, "-var", "seed", seed)
    return numbers(work, "transport", *logs)


def argon(work: Path, _: int) -> Results:
    """Thermal conductivity and viscosity of the Lennard-Jones liquid, in its units."""
    report = transport(work, "transport/in.argon")
    heat, shear = report["thermal conductivity"], report["viscosity (of a liquid)"]
    return {
        "conductivity": coefficient(heat).over(CONDUCTIVITY_W_M_K),
        "viscosity": coefficient(shear).over(VISCOSITY_MPA_S),
    }


def heisenberg(work: Path, _: int) -> Results:
    """Curie temperature of the simple cubic lattice, in units of J/k."""
    files = HERE / "magnets" / "sc.dat", "--structure", HERE / "magnets" / "sc.xyz"
    report = numbers(work, "curie", *files, "--spins", 1728, "--measurements", 2000)
    return {"T_C": curie(report).over(HEISENBERG_COUPLING_K)}


def iron(work: Path, _: int) -> Results:
    """Curie temperature of bcc iron in K."""
    call(work, sys.executable, HERE / "magnets" / "iron.py")
    report = numbers(work, "curie", "iron.extxyz", "--spins", 3456)
    return {"T_C": curie(report)}


def germanium(work: Path, _: int) -> Results:
    """Thermal conductivity of the crystal in W/(m K)."""
    heat = transport(work, "transport/in.germanium")["thermal conductivity"]
    return {"conductivity": coefficient(heat)}


def surface(work: Path, _: int) -> Results:
    """Fraction of gold in the (100) surface of copper, and its height above the copper in Å."""
    lammps(work, "order/in.cuau", "log.swaps")
    words = "--runs", 2, "--observable", "v_gold", "--observable", "v_height"
    gold, height = numbers(work, "reweight", "log.swaps", *words)["observables"]
    return {"gold": average(gold), "height": average(height)}


def ternary(work: Path, _: int) -> Results:
    """Warren-Cowley parameters of nearest neighbours in MoNbTa, by pair of elements."""
    write_table(work / "zhou.eam.alloy", "Mo", "Nb", "Ta")
    lammps(work, "order/in.monbta", "log.swaps")
    words = "--runs", 2, "--trajectory", "swaps.dump", "--observable", "short_range_order:bcc"
    (order,) = numbers(work, "reweight", "log.swaps", *words)["observables"]
    pairs = ["-".join(sorted(pair.split("-"))) for pair in order["axes"][1]["values"]]
    return {pair: average(order, 0, k) for k, pair in enumerate(pairs)}


def cluster(work: Path, ranks: int) -> Results:
    """Heat capacity of 31 Lennard-Jones atoms in k_B, by temperature in units of ε/k.

    It includes the momenta of the 3N − 6 vibrations.
    """
    call(
        work,
        *launcher(ranks),
        *QUORUM,
        "remd",
        HERE / "cluster" / "lj31.toml",
        *resume(work / "remd"),
    )
    kelvins = [EPSILON_K * temperature for temperature in CLUSTER_TEMPERATURES]
    words = "remd/records.h5", "--observable", "heat_capacity", "--at-temperature", *kelvins
    reports = numbers(work, "reweight", *words)["temperatures"]
    capacities = [average(report["observables"][0]) for report in reports]
    return {
        str(temperature): capacity._replace(value=capacity.value + (3 * 31 - 6) / 2)
        for temperature, capacity in zip(CLUSTER_TEMPERATURES, capacities, strict=True)
    }


# Each takes its folder and a number of MPI ranks. The quickest come first.
RUNS: dict[str, Callable[[Path, int], Results]] = {
    "heisenberg": heisenberg,
    "iron": iron,
    "ising": ising,
    "cuau": surface,
    "monbta": ternary,
    "lj31": cluster,
    "argon": argon,
    "lj-small": lennard_jones,
    **dict.fromkeys(["al", "cu", "fe", "si", "nacl", "mgo"], melting),
    **dict.fromkeys(["ni", "mo"], zhou_melting),
    "lj-large": lennard_jones_large,
    "germanium": germanium,
}
