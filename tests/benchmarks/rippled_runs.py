"""Runs of committees whose members are a published EAM with random ripples in its pair function.

The ripples of a committee add up to 0, so that one run of the EAM serves as the run of every mean.
Their energies are linear in the heights of 17 Gaussians, which are summed once for each frame.
"""

import subprocess
from dataclasses import replace
from functools import cache
from importlib.metadata import distribution
from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase.calculators.eam import EAM
from scipy.interpolate import CubicSpline
from scipy.spatial.distance import pdist

import quorum_md
from quorum_md.averages.distance import measure_distances
from quorum_md.base.tables import Column
from quorum_md.runs.lammps.log import read_log

CENTRES_A, END_A = np.linspace(2.0, 5.2, 17), 5.25
BIN_A, RDF_BINS = 0.002, 25  # the bins of the energies, and how many of them make one of g(r)
ROW_STEPS = 10
# A stiff member may stay a crystal with less time or room, and a soft one boils with a barostat.
MELTING = """change_box all x scale 1.03 y scale 1.03 z scale 1.03 remap
fix hot all nve
fix bath all langevin {first_K} {first_K} 0.1 {seed}2 zero yes
run 800
fix bath all langevin {first_K} {kelvin} 0.1 {seed}3 zero yes
run 200
unfix hot
unfix bath
"""
SCRIPT = """units metal
lattice {lattice} {edge_A}
region box block 0 {cells} 0 {cells} 0 {cells}
create_box 1 box
create_atoms 1 box
pair_style eam/alloy/opt
pair_coeff * * {name}.eam X
neighbor 0.8 bin
neigh_modify every 2 delay 0
timestep 0.005
velocity all create {start_K} {seed} mom yes dist gaussian
{melting}fix move all {integrator}
fix bath all langevin {kelvin} {kelvin} 0.1 {seed} zero yes
run 500
fix bath all langevin {kelvin} {kelvin} 0.1 {seed}1 zero yes
run 300
compute motion all msd com yes
thermo_style custom step temp pe vol press enthalpy c_motion[4]
thermo_modify norm no format float %.12g
thermo {row_steps}
dump frames all custom {row_steps} {name}.dump xs ys zs
run {steps}
"""


class Material(NamedTuple):
    """A potential of LAMMPS, its crystal, and the temperatures of its `STATES`."""

    symbol: str
    file: str
    lattice: str
    edge_A: float
    cells: int
    kelvins: tuple[float, float, float]
    seed: int


# 15 % below the melting point, 13 % above it, 2 % below it, and the last at constant volume
STATES = {"crystal": 0, "melt": 1, "hot": 2, "clamped": 2}  # with the place of their temperature
MATERIALS = {
    "Cu": Material("Cu", "Cu_mishin1.eam.alloy", "fcc", 3.69, 4, (1150, 1500, 1300), 1),
    "Fe": Material("Fe", "Fe_mm.eam.fs", "bcc", 2.92, 5, (1500, 2000, 1740), 2),
    "Al": Material("Al", "Al_mm.eam.fs", "fcc", 4.13, 4, (790, 1050, 910), 3),
    "Zr": Material("Zr", "Zr_mm.eam.fs", "bcc", 3.62, 5, (1160, 1550, 1340), 4),
    "Ni": Material("Ni", "Ni_u3.eam", "fcc", 3.61, 4, (1470, 1960, 1700), 5),
    "Ag": Material("Ag", "Ag_u3.eam", "fcc", 4.19, 4, (995, 1320, 1145), 6),
    "Au": Material("Au", "Au_u3.eam", "fcc", 4.16, 4, (925, 1230, 1065), 7),
    "Pd": Material("Pd", "Pd_u3.eam", "fcc", 3.98, 4, (1180, 1570, 1360), 8),
    "Pt": Material("Pt", "Pt_u3.eam", "fcc", 3.98, 4, (1305, 1735, 1505), 9),
    "Ni-Onat": Material("Ni", "CuNi.eam.alloy", "fcc", 3.60, 4, (1315, 1750, 1515), 10),
    "V": Material("V", "VFe_mm.eam.fs", "bcc", 3.14, 5, (2640, 3510, 3045), 11),
    "Ta": Material("Ta", "CuTa.eam.alloy", "bcc", 3.39, 5, (2740, 3640, 3160), 12),
    "Cu-Zhou": Material("Cu", "CuTa.eam.alloy", "fcc", 3.70, 4, (1000, 1330, 1150), 13),
    "Al-Cai": Material("Al", "AlCu.eam.alloy", "fcc", 4.11, 4, (640, 850, 735), 14),
}


def compute_gaussians(r_A):
    """Return the ripples (n, 17) of unit height at some distances."""
    end = np.clip((END_A - r_A) / 0.8, 0, 1)
    shapes = np.exp(-((r_A[:, None] - CENTRES_A) ** 2) / 0.08) * (2.5 / CENTRES_A) ** 3
    return shapes * (end**2 * (3 - 2 * end))[:, None]


@cache
def read_potential(file, symbol):
    """Return F(ρ), ρ(r) and r φ(r) on a coarser or finer grid, its steps, cutoff and element."""
    path = Path(distribution("lammps").locate_file("lammps/share/lammps/potentials")) / file
    if file.endswith(".eam"):
        lines = path.read_text().splitlines()
        n_points, d_rho, _, d_r, cutoff_A = map(float, lines[2].split())
        numbers = " ".join(lines[3:]).split()[: 3 * int(n_points)]
        spline = CubicSpline(np.arange(n_points), np.array(numbers, float).reshape(3, -1), axis=1)
        embedding, charge, density = spline(np.arange(0, n_points - 1, 0.5))
        r_phi = 27.2 * 0.529 * charge**2  # Hartree times Bohr, as LAMMPS rounds them
        return (embedding, density, r_phi), d_rho / 2, d_r / 2, cutoff_A, lines[1]
    eam = EAM(potential=str(path))
    k = eam.elements.index(symbol)
    density = eam.density_data[k, k] if eam.form == "fs" else eam.density_data[k]
    d_rho = eam.drho * (eam.nrho - 1) / (eam.nr - 1)  # all tables get the same length
    spline = CubicSpline(eam.drho * np.arange(eam.nrho), eam.embedded_data[k])
    tables = np.array([spline(d_rho * np.arange(eam.nr)), density, eam.rphi_data[k, k]])
    stride = max(1, len(density) // 2000)
    element = f"{eam.Z[k]} {eam.mass[k]} 0 none"
    return tables[:, ::stride], stride * d_rho, stride * eam.dr, eam.cutoff, element


def write_table(path, material, heights_eV):
    """Write the potential with a ripple."""
    tables, d_rho, d_r, cutoff_A, element = read_potential(material.file, material.symbol)
    n_more = round((END_A - cutoff_A) / d_r) if cutoff_A < END_A else 0  # for the ripple's end
    embedding, density, r_phi = np.pad(tables, ((0, 0), (0, n_more)), mode="edge")
    r_A = d_r * np.arange(len(r_phi))
    table = np.r_[embedding, density, r_phi + r_A * (compute_gaussians(r_A) @ heights_eV)]
    sizes = f"{len(r_A)} {d_rho} {len(r_A)} {d_r} {max(cutoff_A, END_A)}"
    np.savetxt(path, table, header=f"\n\n\n1 X\n{sizes}\n{element}", comments="")


def count_pairs(dump):
    """Return the numbers of pairs (n, bins) by their distance, in the frames of a cubic box."""
    counts, n_bins = [], round(END_A / BIN_A)
    for text in dump.read_text().split("ITEM: TIMESTEP")[1:]:
        *head, atoms = text.split("\n", 9)
        low_A, high_A = map(float, head[5].split())
        scaled = np.array(atoms.split(), float).reshape(-1, 3)
        steps = np.array([pdist(axis[:, None], "cityblock") for axis in scaled.T])
        r_A = (high_A - low_A) * np.linalg.norm(steps - np.rint(steps), axis=0)
        counts.append(np.bincount((r_A[r_A < END_A] / BIN_A).astype(int), None, n_bins))
    return np.array([row[:n_bins] for row in counts])


def simulate(folder, name, material, phase, heights_eV, steps, seed):
    """Return a run with g(r) as a column, and the energies (n, 17) of the unit ripples in it."""
    stem, kelvin = folder / name, material.kelvins[STATES[phase]]
    if not Path(f"{stem}.npz").exists():
        write_table(f"{stem}.eam", material, heights_eV)
        first_K = kelvin * (2.0 if phase == "melt" else 1.0)
        numbers = {"kelvin": kelvin, "first_K": first_K, "start_K": 2 * first_K, "seed": seed}
        numbers["integrator"] = "nve" if phase == "clamped" else f"nph iso 0 0 0.5 ptemp {kelvin}"
        numbers["melting"] = MELTING.format(**numbers) if phase == "melt" else ""
        script = SCRIPT.format(
            **material._asdict() | numbers, name=name, steps=steps, row_steps=ROW_STEPS
        )
        words = f"lmp -log {name}.log -screen none -in {name}.in".split()
        Path(f"{stem}.in").write_text(script)
        subprocess.run(words, cwd=folder, check=True)
        counts = count_pairs(Path(f"{stem}.dump"))
        r_A = BIN_A * (np.arange(counts.shape[1]) + 0.5)
        shells = (counts / (2 * np.pi * r_A**2)).reshape(len(counts), -1, RDF_BINS).mean(axis=2)
        np.savez(f"{stem}.npz", ripples_eV=counts @ compute_gaussians(r_A), shells=shells / BIN_A)
        Path(f"{stem}.dump").unlink()
    return read_run(stem)


@cache
def read_run(stem):
    """Return the results of `simulate` from its files."""
    (run,) = quorum_md.load_runs(f"{stem}.log", run_numbers=[len(read_log(f"{stem}.log"))])
    stored = np.load(f"{stem}.npz")
    rows = slice(run.n_discarded, None)
    rdf = stored["shells"][rows] * run.table.column("Volume").values[:, None] / run.n_atoms**2
    table = replace(run.table, columns=[*run.table.columns, Column("rdf", "", rdf[:, 40:])])
    return replace(run, table=table), stored["ripples_eV"][rows]


def draw_committee(number, distance, run, ripples_eV, rng, n_members=None):
    """Return heights (17, K) in eV that add up to 0; the farthest member has this distance ε.

    They have `n_members`, or two, three and four in turn. Every second one has wide ripples.
    """
    heights_eV = rng.normal(size=(len(CENTRES_A), n_members or 2 + number % 3))
    if number % 2:
        heights_eV = np.exp(-((CENTRES_A[:, None] - CENTRES_A) ** 2) / 0.4) @ heights_eV
    heights_eV -= heights_eV.mean(axis=1, keepdims=True)
    distances = measure_distances(ripples_eV @ heights_eV, run.kT_eV, run.n_atoms)
    return heights_eV * distance / distances.max()


def simulate_committees(folder, symbol, counts, n_members=None):
    """Yield the distance, the phase, the heights, the runs of the mean and those of the members.

    `counts` has the numbers of committees for each distance, in the order of the states.
    """
    for distance, of_states in counts.items():
        steps = 3000 if distance > 0.15 else 12000  # else the noise of a member hides its shift
        for place, (phase, count) in enumerate(zip(STATES, of_states, strict=True)):
            if not count:
                continue
            material = MATERIALS[symbol]
            flat, seeds = np.zeros(len(CENTRES_A)), 10 * material.seed + np.arange(3)
            if phase == "clamped":
                name = f"{symbol}-hot-{seeds[0]}"
                hot, _ = simulate(folder, name, material, "hot", flat, 8000, seeds[0])
                edge_A = np.cbrt(hot.table.column("Volume").values.mean()) / material.cells
                material = material._replace(edge_A=edge_A)
            means = [
                simulate(folder, f"{symbol}-{phase}-{seed}", material, phase, flat, 8000, seed)
                for seed in seeds
            ]
            for number in range(count):
                rng = np.random.default_rng([material.seed, place, number, round(100 * distance)])
                every_eV = np.concatenate([ripples_eV for _, ripples_eV in means])
                heights_eV = draw_committee(number, distance, means[0][0], every_eV, rng, n_members)
                name = f"{symbol}-{phase}-{distance}-{number}"
                members = [
                    simulate(
                        folder, f"{name}-{k}", material, phase, own, steps, rng.integers(1, 9999)
                    )
                    for k, own in enumerate(heights_eV.T)
                ]
                yield distance, phase, heights_eV, means, members
