"""The runs of `quorum phases` behind the validation page."""

from __future__ import annotations

import json
import math
import os
import subprocess
import sys
from collections.abc import Callable
from pathlib import Path

import numpy as np
from measure import (
    EPSILON_K,
    HERE,
    MASS_DA,
    QUORUM,
    SIGMA_A,
    Result,
    Results,
    launcher,
    melting,
)

from quorum_md.order_parameters import find_kernel
from quorum_md.phases import Diagram, Transition, analyse
from quorum_md.units import BOLTZMANN_EV_K, EV_A3_GPA

WAVELENGTH_A = 17.4583  # thermal wavelength of 1 Da at 1 K
PRESSURE_GPA = EPSILON_K * BOLTZMANN_EV_K / SIGMA_A**3 * EV_A3_GPA  # unit of Lennard-Jones


def diagram(work: Path, ranks: int, path: Path | None = None) -> Diagram:
    """Run the file that is named as the folder. It ends with 1 where the box limits the error."""
    path = path or HERE / "phases" / f"{work.name}.toml"
    words = map(str, (*launcher(ranks), *QUORUM, "phases", path, "--json", path_of_json(work)))
    if subprocess.run([*words], cwd=work).returncode > 1:
        sys.exit(2)
    return analyse(str(path))


def path_of_json(work: Path) -> Path:
    return work / "numbers.json"


def of_small_crystal(
    work: Path, result: Diagram, phase: str, volume_A3: float, mass_Da: float, sigma_A: float
) -> Result:
    """f/kT of the finite periodic crystal, with σ for the wavelength, as the source has it.

    The usual term for the centre of mass takes the place of ours, and of its uncertainty.
    """
    numbers = json.loads(path_of_json(work).read_text())["phases"][phase]
    n, (anchor,), found = numbers["n_atoms"], numbers["anchors"], numbers["free_energy"]
    kelvin = anchor["temperature_K"]
    kT_eV = BOLTZMANN_EV_K * kelvin
    usual = math.log((2 * math.pi * kT_eV / (n * anchor["spring_eV_A2"])) ** 1.5 / volume_A3) / n
    momenta = 3 * math.log(WAVELENGTH_A / math.sqrt(mass_Da * kelvin) / sigma_A)
    value = found["mean"][0] / kT_eV - momenta + usual + math.log(n) / n
    runs = result.fitted.get_runs(phase)
    value -= runs.measure_phonon_term_kT(*runs.anchors)
    return Result(value, anchor["sampling_error_eV"] / kT_eV, verdict=found["verdict"])


def crystal(work: Path, ranks: int) -> Results:
    result = diagram(work, ranks)
    return {"f": of_small_crystal(work, result, "fcc", SIGMA_A**3 / 1.28, MASS_DA, SIGMA_A)}


def ice(work: Path, ranks: int) -> Results:
    result = diagram(work, ranks)
    return {
        x: of_small_crystal(work, result, x, 29.791, 18.015, 2.3925) for x in ("small", "large")
    }


def fluid(work: Path, ranks: int) -> Results:
    """Excess free energy over kT."""
    found = diagram(work, ranks).free_energy("melt", EPSILON_K) / (BOLTZMANN_EV_K * EPSILON_K)
    ideal = math.log(0.85 * (WAVELENGTH_A / math.sqrt(MASS_DA * EPSILON_K) / SIGMA_A) ** 3) - 1
    return {"f": Result(found.mean - ideal, found.sampling_error, verdict=found.verdict)}


def iron(work: Path, ranks: int) -> Results:
    """G in eV; nothing without the table of the potential."""
    folders = [HERE / "phases", *os.environ.get("LAMMPS_POTENTIALS", "").split(os.pathsep)]
    if not any(Path(folder, "meyer-entel.eam").exists() for folder in folders):
        print("left out: phases/meyer-entel.eam is missing; README.md says where it is")
        return {}
    found = diagram(work, ranks).free_energy("bcc", 100)
    return {"G": Result(found.mean, found.sampling_error, verdict=found.verdict)}


def as_result(transition: Transition) -> Result:
    return Result(transition.mean, transition.sampling_error, verdict=transition.verdict)


def copper(work: Path, ranks: int) -> Results:
    return {"T_m": as_result(diagram(work, ranks).transitions[0])}


def salt_by_both_methods(work: Path, ranks: int) -> Results:
    """T_m in K by pinning with i-PI and by free energies; nothing without PLUMED's kernel."""
    if find_kernel() is None:
        print("left out: PLUMED's kernel is missing; set PLUMED_KERNEL")
        return {}
    by_pinning = melting(work, ranks)["T_m"]
    transition = diagram(work, ranks, HERE / "phases" / "nacl-dsf.toml").transitions[0]
    return {"pinning": by_pinning, "free energies": as_result(transition)}


def melting_line(work: Path, ranks: int) -> Results:
    """T_m* at P* = 2.185, from the difference of the free energies near it."""
    kelvins = EPSILON_K * np.array([0.79, 0.81])
    gaps = diagram(work, ranks).difference("fcc", "melt", kelvins, 2.185 * PRESSURE_GPA)
    slope = np.diff(gaps.mean)[0] / 0.02
    return {
        "T_m": Result(
            0.79 - gaps.mean[0] / slope, gaps.sampling_error[0] / -slope, None, gaps.verdict
        )
    }


def titanium(work: Path, ranks: int) -> Results:
    """The transition of hcp to bcc at zero pressure, in K."""
    found = diagram(work, ranks, HERE.parent / "15-phase-diagrams" / "titanium.toml").transitions
    (at_zero,) = (x for x in found if x.phases == ("alpha", "beta") and not x.pressure_GPa)
    return {"T": as_result(at_zero)}


RUNS: dict[str, Callable[[Path, int], Results]] = {
    "lj-crystal": crystal,
    "lj-fluid": fluid,
    "ice": ice,
    "meyer-entel": iron,
    "copper": copper,
    "lj-line": melting_line,
    "titanium": titanium,
    "nacl-kernel": salt_by_both_methods,
}
