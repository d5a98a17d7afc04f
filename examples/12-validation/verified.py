"""The committees of `model_errors`, corrected to their truth by `quorum verify`."""

from __future__ import annotations

import json
import math
from contextlib import chdir
from functools import cache
from pathlib import Path
from typing import Any

import numpy as np
from measure import Result
from model_errors import N_COMMITTEES, QUANTITIES, results_of, simulate
from scipy.optimize import brentq
from scipy.special import expit

import quorum_md
from quorum_md.averages.timeseries import variance_of_mean
from quorum_md.observables import Trajectory
from quorum_md.units import thermal_energy_eV

TITLES = {name: QUANTITIES[name] for name in ("melting", "order", "segregation")}
TITLES["volume"] = "volume of the Cu crystal at T_m / (Å³/atom)"
EAM = ["pair_style eam/opt", "pair_coeff 1 1 Cu_u3.eam", "pair_coeff 2 2 Ni_u3.eam"]
PHASES = "crystal", "melt"
N_ATOMS = 108  # of in.cell
# the model's value, the verified one, its errors of the single points and of the run, the verdict
Entry = tuple[float, float, float, float, str]


@cache
def eam() -> Any:
    """The truth as a calculator of ASE."""
    from ase.calculators.lammpslib import LAMMPSlib
    from mpi4py import MPI  # noqa: F401  # LAMMPS needs its library

    return LAMMPSlib(lmpcmds=EAM, atom_types={"Cu": 1, "Ni": 2}, keep_alive=True)


def verify(work: Path, name: str, *observables: str) -> list[Any]:
    """Results of a run from 20 single points of the EAM."""
    with chdir(work):
        verification = quorum_md.verify(
            f"log.{name}", observables, eam(), trajectories=f"{name}.dump"
        )
    return [*verification.results.values()]


def entry(result: Any) -> Entry:
    """The numbers of a verified result."""
    numbers = result.of_model.mean, result.mean, result.single_point_error, result.run_error
    return (*map(float, numbers), result.verdict)


def cell(work: Path, phase: str, kelvin: float, **variables: object) -> None:
    """Run the crystal or the melt."""
    variables |= {"first": 3000 if phase == "melt" else kelvin, "temperature": kelvin}
    simulate(work, "in.cell", f"log.{phase}", 12_000, frames=f"{phase}.dump", **variables)


def bennett_eV(work: Path, model: Path, phase: str, kT_eV: float) -> tuple[float, float]:
    """Free energy of the truth less the committee's, and its error, from the runs of both.

    Bennett's acceptance ratio has no expansion: doi:10.1016/0021-9991(76)90078-4.
    """
    potential, gaps = quorum_md.load_potential(model), []
    for folder in (work, work.with_name("truth")):
        frames = Trajectory(folder / f"{phase}.dump").read()
        structures = [frames.atoms(row) for row in range(20, len(frames), len(frames) // 500)]
        fitted_eV = [potential.evaluate(atoms, forces=False)[0].energy_eV for atoms in structures]
        true_eV = [eam().get_potential_energy(atoms) for atoms in structures]
        gaps.append(np.subtract(true_eV, fitted_eV) / kT_eV)

    def accepted(shift: float) -> list[np.ndarray]:
        return [expit(shift - gaps[0]), expit(gaps[1] - shift)]

    def imbalance(shift: float) -> float:
        return float(np.subtract(*map(np.mean, accepted(shift))))

    shift = brentq(imbalance, gaps[1].min(), gaps[0].max())
    slope = sum(np.mean(x * (1 - x)) for x in accepted(shift))
    return kT_eV * shift, kT_eV * math.sqrt(sum(map(variance_of_mean, accepted(shift)))) / slope


def melting_point_K(work: Path, model: Path, kelvin: float, per_K: float) -> tuple[float, float]:
    """The melting point of a committee and its error, if the truth melts at `kelvin`.

    `per_K` is the entropy of fusion of a cell, in eV/K.
    """
    crystal, melt = (bennett_eV(work, model, x, thermal_energy_eV(kelvin)) for x in PHASES)
    return kelvin - (melt[0] - crystal[0]) / per_K, math.hypot(melt[1], crystal[1]) / per_K


def entries_of(work: Path, fitted: Path, point: dict[str, Any]) -> dict[str, Entry]:
    """The verified results of the committee in the folder `fitted`, from new runs in `work`."""
    results_of(fitted)  # fits the committee, if it is not there
    model, kelvin, entries = fitted / "model.pt", round(point["temperature_K"], 1), {}
    for name in ("order", "segregation"):
        simulate(work, f"in.{name}", f"log.{name}", 8000, model=model, frames=f"{name}.dump")
        entries[name] = entry(*verify(work, name, "v_result"))
    for phase in PHASES:
        cell(work, phase, kelvin, model=model)
    volume, crystal = verify(work, "crystal", "v_result", "free_energy")
    (melt,) = verify(work, "melt", "free_energy")
    per_K = N_ATOMS * point["slope_eV_K"]
    shift = (melt - crystal) / per_K
    of_points = math.hypot(melt.single_point_error, crystal.single_point_error) / per_K
    own_K, own_error_K = melting_point_K(work, model, kelvin, per_K)
    of_runs = math.hypot(melt.run_error / per_K, crystal.run_error / per_K, own_error_K)
    numbers = own_K, own_K + float(shift.mean), of_points, of_runs
    return entries | {"volume": entry(volume), "melting": (*numbers, shift.verdict)}


def verified(work: Path, ranks: int) -> dict[str, list[Any]]:
    """For each quantity the truth, then the entry of each committee."""
    fitted, own = work.with_name("committees"), work / "truth"
    fitted.mkdir(exist_ok=True)
    truths = results_of(fitted / "truth")
    point = json.loads((fitted / "truth" / "point.json").read_text())
    own.mkdir(exist_ok=True)
    for phase in PHASES:
        cell(own, phase, round(point["temperature_K"], 1))
    volume = quorum_md.average(own / "log.crystal", "v_result")
    truths["volume"] = Result(float(volume.mean), float(volume.sampling_error))
    entries = []
    for number in range(1, N_COMMITTEES + 1):
        done = work / str(number) / "entries.json"
        done.parent.mkdir(exist_ok=True)
        if not done.exists():
            done.write_text(json.dumps(entries_of(done.parent, fitted / str(number), point)))
        entries.append(json.loads(done.read_text()))
    return {name: [truths[name], *(each[name] for each in entries)] for name in TITLES}
