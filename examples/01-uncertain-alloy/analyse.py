"""Averages of the runs with their two errors: a table, results.json and results.png."""

import json
from pathlib import Path

import ase.io
import numpy as np

from quorum_md.averages import heat_capacity, reweight
from quorum_md.figures import draw, legend, save, style
from quorum_md.figures.series import Averages
from quorum_md.models import load_potential
from quorum_md.runs.ipi import load_run
from quorum_md.units import BOLTZMANN_EV_K


def observables(folder, static_eV, n_atoms):
    """Energy above the relaxed crystal, lattice parameter and heat capacity of one run."""
    run = load_run(
        folder / "simulation.out",
        [folder / "simulation.committee_pot_0"],
        input_path=folder / "input.xml",
    )
    volume = run.table.column("volume").values
    options = {"kT_eV": run.kT_eV, "reference": run.reference}
    # each member's own energy, above its own energy of the relaxed crystal
    thermal_meV = 1e3 * (run.energies_eV - static_eV) / n_atoms
    lattice_A = np.cbrt(2 * volume / n_atoms)
    return run, {
        "energy_meV_per_atom": reweight(
            thermal_meV, run.energies_eV, committee="paired", **options
        ),
        "lattice_A": reweight(lattice_A, run.energies_eV, **options),
        "fluctuation_heat_capacity_kB": heat_capacity(
            run.energies_eV, temperature_K=run.temperature_K, volume_A3=volume, pressure_bar=0.0
        ),
    }


def slope_heat_capacity(temperatures_K, energies, n_atoms):
    """C_p/k_B per atom from E(T) = c + a T + b T², weighted least squares (three temperatures or
    more).

    A linear function of the averages, so the sampling errors of independent runs add in squares,
    and every member has its own; c, as the energy is counted from the crystal relaxed with the mean
    of the members and not with each of them. Returns one dict per temperature.
    """
    T = np.asarray(temperatures_K, dtype=float)
    sigma = np.array([e.statistical_error for e in energies])
    design = np.stack([np.ones_like(T), T, T**2], axis=1)
    # (3, n): the fit is linear in the energies
    fit = np.linalg.pinv(design / sigma[:, None]) / sigma
    coefficients = np.stack([np.zeros_like(T), np.ones_like(T), 2 * T], axis=1) @ fit  # dE/dT
    per_kB = 1e-3 / BOLTZMANN_EV_K
    kinetic = 1.5 * (n_atoms - 1) / n_atoms  # the centre of mass is at rest
    slopes = (
        sum(c * energy for c, energy in zip(row, energies, strict=True)) for row in coefficients
    )
    return [errors_of(kinetic + per_kB * slope) for slope in slopes]


def errors_of(result):
    """Mean, both errors and members of any result."""
    names = "mean", "sampling_error", "model_error", "model_error_bound", "model_error_noise"
    return {name: float(getattr(result, name)) for name in names} | {
        "members": result.members.tolist()
    }


def numbers(result, scale=1.0, shift=0.0):
    """The parts of a result that go into results.json."""
    return {
        **errors_of(shift + scale * result),
        "method": result.method,
        "effective_samples": [float(x) for x in result.effective_samples],
        "second_to_first_order": result.second_to_first_order,
        "verdict": result.verdict,
        "reasons": result.reasons,
    }


def analyse(folder, model="nbmotaw3"):
    """Everything about the runs in ``folder`` (one subfolder per temperature)."""
    atoms = ase.io.read(folder / "alloy.xyz")
    atoms.calc = None
    n_atoms = len(atoms)
    # the dynamics ran in the precision of the file: the zero must be of the same potential
    potential = load_potential(model)
    static_eV = potential.evaluate([atoms], forces=False)[0].member_energies_eV
    runs = [
        observables(path.parent, static_eV, n_atoms) for path in folder.glob("*/simulation.out")
    ]
    runs.sort(key=lambda pair: pair[0].temperature_K)
    temperatures = [run.temperature_K for run, _ in runs]
    energies = [found["energy_meV_per_atom"] for _, found in runs]
    heat = slope_heat_capacity(temperatures, energies, n_atoms)
    kinetic = 1.5 * (n_atoms - 1) / n_atoms
    rows = []
    for (run, found), capacity in zip(runs, heat, strict=True):
        fluctuation = found["fluctuation_heat_capacity_kB"]
        rows.append(
            {
                "temperature_K": run.temperature_K,
                "n_frames": len(run.steps),
                "n_discarded": run.n_discarded,
                "energy_meV_per_atom": numbers(found["energy_meV_per_atom"]),
                "lattice_A": numbers(found["lattice_A"]),
                "heat_capacity_kB_per_atom": capacity,
                "fluctuation_heat_capacity_kB_per_atom": numbers(
                    fluctuation, scale=1 / n_atoms, shift=kinetic
                ),
            }
        )
    return {
        "system": "NbMoTaW, equiatomic, random, bcc",
        "n_atoms": n_atoms,
        "pressure_bar": 0.0,
        "model": str(model),
        "n_members": potential.n_members,
        "results": rows,
    }


def cell(entry, digits):
    """value ± sampling ± model; a model error below what the run resolves as its bound"""
    resolved = entry["model_error"] > 0
    model = entry["model_error"] if resolved else entry["model_error_bound"]
    return (
        f"{entry['mean']:.{digits}f} ± {entry['sampling_error']:.{digits}f} ± "
        f"{'' if resolved else '<'}{model:.{digits}f}"
    )


def table(report):
    """The averages as text with their verdicts, and why the first that is not ok is not."""
    lines = [
        f"{report['system']}, {report['n_atoms']} atoms, 0 bar; committee {report['model']}, "
        f"{report['n_members']} members",
        f"  {'T/K':>4}   {'energy/meV per atom':22} {'':10}   {'lattice/Å':28} {'':4}   "
        "C_p/k_B per atom",
    ]
    doubts = []
    for row in report["results"]:
        energy, lattice = row["energy_meV_per_atom"], row["lattice_A"]
        lines.append(
            f"  {row['temperature_K']:4.0f}   {cell(energy, 2):22} {energy['verdict']:10}   "
            f"{cell(lattice, 5):28} {lattice['verdict']:8}   "
            f"{cell(row['heat_capacity_kB_per_atom'], 3)}"
        )
        for name, entry in (("energy", energy), ("lattice", lattice)):
            doubts += [(name, row["temperature_K"], reason) for reason in entry["reasons"]]
    lines.append(
        "  (± sampling ± model; energy above the relaxed crystal, C_p its slope in T; each with "
        "the verdict on its model error)"
    )
    lines += [f"  {name} at {kelvin:.0f} K: {reason}" for name, kelvin, reason in doubts[:1]]
    if len(doubts) > 1:
        lines.append("  (the reasons of all verdicts are in results.json)")
    return "\n".join(lines)


def figure(report, path):
    """Three panels against temperature: every member a thin line, both errors on the mean."""
    rows = report["results"]
    T = np.array([row["temperature_K"] for row in rows])
    panels = [
        (
            "energy_meV_per_atom",
            r"$E_\mathrm{pot}/N-\frac{3}{2}k_\mathrm{B}T$ / meV",
            1.5e3 * BOLTZMANN_EV_K * T,
        ),
        ("lattice_A", r"$a$ / Å", 0 * T),
        ("heat_capacity_kB_per_atom", r"$C_p/Nk_\mathrm{B}$", 0 * T),
    ]
    series = {}
    for key, label, zero in panels:
        mean, sampling, model, members = (
            np.array([row[key][name] for row in rows])
            for name in ("mean", "sampling_error", "model_error", "members")
        )
        # the heat capacity is the slope of the energies, and has their verdicts
        verdicts = [row[key].get("verdict", row["energy_meV_per_atom"]["verdict"]) for row in rows]
        bounds = model == 0  # not resolved, as in the table
        model = np.where(bounds, [row[key]["model_error_bound"] for row in rows], model)
        numbers = mean - zero, sampling, model, members - zero[:, None]
        series[key] = Averages(T, *numbers, label=label, verdicts=tuple(verdicts), bounds=bounds)
    with style():
        drawn = draw.figure(series, place="none")
        found = [row["fluctuation_heat_capacity_kB_per_atom"] for row in rows]
        numbers = [[one[name] for one in found] for name in ("mean", "sampling_error")]
        how = {"fmt": "s", "mfc": "white", "color": "0.35", "label": "from fluctuations"}
        drawn.axes[2].errorbar(T + 25, *numbers, **how)  # beside the other points
        legend(drawn, drawn.axes)
        save(drawn, path)


if __name__ == "__main__":
    here = Path.cwd()
    found = analyse(here)
    print(table(found))
    (here / "results.json").write_text(json.dumps(found, indent=1))
    figure(found, here / "results.png")
