"""The melting point of a cubic element by coexistence at constant enthalpy, with LAMMPS alone.

Nothing of quorum-md is used, so that this is an independent check of its free energies.
"""

from __future__ import annotations

from pathlib import Path
from typing import Any, NamedTuple

import numpy as np
from ase import Atoms, units
from ase.build import bulk
from scipy.linalg import cho_factor, cho_solve
from scipy.optimize import minimize

from lammps import lammps

EDGES = np.array([12.5, 12.5, 22.0])  # of the box, in cube roots of the volume per atom
STEP_RADIANS = 0.2  # the time step times the rms frequency of the atoms
BLOCK_STEPS = 200
LEAST_BLOCKS = 50
SETTLING_BLOCKS = 5  # a quenched melt still gives off heat, which would pass for a fast interface
HEAT_CAPACITY_KB = 3.8  # per atom, of a hot crystal or a melt; it only enters the error
PS = 1000 * units.fs


class Coexistence(NamedTuple):
    """A melting point with its standard error, and the size of the run."""

    kelvin: float
    error_K: float
    n_atoms: int
    time_ps: float
    crystal_fraction: float


def estimate_limit(kelvins: np.ndarray, spread_K: float) -> tuple[float, float]:
    """Return the temperature that a series relaxes to, and its standard error.

    The interfaces make the temperature an Ornstein–Uhlenbeck process, whose standard deviation
    `spread_K` follows from the heat capacity. Its relaxation time and a white noise are fitted
    by restricted maximum likelihood. The first value is free, so the start causes no bias.
    """
    times = np.arange(len(kelvins))
    values = (kelvins - kelvins.mean()) / spread_K

    def fit(logarithms: np.ndarray) -> tuple[float, float, float]:
        relaxation, noise = np.exp(logarithms)
        decay = np.exp(-times / relaxation)
        covariance = np.exp(-abs(times - times[:, None]) / relaxation) - np.outer(decay, decay)
        factor = cho_factor(covariance + noise * np.eye(len(times)))
        design = np.column_stack([1 - decay, decay])
        weighted = cho_solve(factor, design)
        inverse = np.linalg.inv(design.T @ weighted)
        ends = inverse @ weighted.T @ values
        residuals = values - design @ ends
        deviance = residuals @ cho_solve(factor, residuals) + 2 * np.log(factor[0].diagonal()).sum()
        return deviance - np.log(np.linalg.det(inverse) / relaxation**2), ends[0], inverse[0, 0]

    best = minimize(lambda x: fit(x)[0], [2.5, -3.0], bounds=[(0, 7), (-8, 2)])
    _, limit, variance = fit(best.x)
    return kelvins.mean() + limit * spread_K, np.sqrt(variance) * spread_K


def build_box(element: str, lattice: str) -> Atoms:
    """Return a long box of a cubic lattice, at the observed density of the element."""
    cell = bulk(element, lattice, a=1.0, cubic=True)
    observed = bulk(element)
    edge_A = np.cbrt(len(cell) * observed.get_volume() / len(observed))
    cell.set_cell(edge_A * np.eye(3), scale_atoms=True)
    return cell.repeat(np.rint(EDGES / np.cbrt(len(cell))).astype(int))


def measure_order(engine: Any, n_planes: int) -> float:
    """Return the amplitude of the density wave of the lattice planes across the box."""
    low, high, *_ = engine.extract_box()
    positions_A = engine.numpy.extract_atom("x")[: engine.get_natoms(), 0]
    return abs(np.exp(2j * np.pi * n_planes * positions_A / (high[0] - low[0])).mean())


def heat_crystal(engine: Any, kelvin: float, mass_amu: float, seed: int) -> None:
    """Choose the time step, and give the box the mean edges of the crystal at zero pressure."""
    engine.commands_string(f"""
        velocity all create {2 * kelvin} {seed} mom yes
        timestep {0.015 * np.sqrt(mass_amu / kelvin)}
        fix move all npt temp {kelvin} {kelvin} $(30*dt) iso 0 0 $(200*dt) drag 1
        run 400
    """)
    forces = engine.numpy.extract_atom("f")[: engine.get_natoms()]
    frequency_per_ps = PS * np.sqrt(np.mean(forces**2) / (mass_amu * units.kB * kelvin))
    engine.commands_string(f"""
        timestep {STEP_RADIANS / frequency_per_ps}
        variable bath equal {kelvin * (1 - STEP_RADIANS**2 / 4)}
        fix move all npt temp ${{bath}} ${{bath}} $(30*dt) iso 0 0 $(150*dt) drag 1
        variable edge equal lx
        fix edge all ave/time 5 80 1000 v_edge
        run 600
        variable scale equal $(f_edge/lx)
        unfix edge
        unfix move
        change_box all x scale ${{scale}} y scale ${{scale}} z scale ${{scale}} remap
    """)


def melt_half(engine: Any, mass_amu: float, seed: int) -> None:
    """Melt half of the box, cool it, and begin to record the temperature without a thermostat."""
    # Verlet's method conserves a shadow Hamiltonian, whose free energy is shifted almost equally in
    # both phases. Its temperature exceeds the kinetic one by the fraction (ω Δt)²/6.
    shadow = PS**2 / (18 * mass_amu * units.kB)
    engine.commands_string(f"""
        region half block INF INF INF INF $(0.47*zlo+0.53*zhi) INF units box
        group half region half
        timestep $(dt/2)
        fix move half nve
        fix bath half langevin $(5*v_bath) $(2*v_bath) $(30*dt) {seed + 1} zero yes
        run 600
        unfix move
        unfix bath
        timestep $(2*dt)
        fix move all nph z 0 0 $(300*dt) ptemp ${{bath}} pchain 0
        fix bath all langevin ${{bath}} ${{bath}} $(30*dt) {seed + 2} zero yes
        run 700
        variable energy equal $(etotal)
        unfix bath
        variable force atom fx^2+fy^2+fz^2
        compute force all reduce ave v_force
        variable kelvin equal temp+{shadow}*dt^2*c_force
        reset_timestep 0
        fix mean all ave/time 5 {BLOCK_STEPS // 5} {BLOCK_STEPS} v_kelvin
    """)


def run_coexistence(
    element: str, lattice: str, start_K: float, goal: float, seed: int
) -> Coexistence:
    """Run `in.potential` of the current folder until the relative error is below `goal`."""
    box = build_box(element, lattice)
    box.write("coexistence.data", "lammps-data", masses=True)
    mass_amu = box.get_masses()[0]
    n_planes = len(np.unique(box.positions[:, 0].round(3)))
    engine = lammps(cmdargs=["-screen", "none", "-log", "coexistence.log", "-suffix", "opt"])
    engine.commands_string(f"""
        units metal
        read_data coexistence.data
        include in.potential
        mass 1 {mass_amu}
        neighbor 1.0 bin
        neigh_modify delay 0
    """)
    heat_crystal(engine, start_K, mass_amu, seed)
    full_order = measure_order(engine, n_planes)
    melt_half(engine, mass_amu, seed)
    spread_K = start_K / np.sqrt(HEAT_CAPACITY_KB * len(box))
    rows = []
    kelvin, error_K = start_K, np.inf
    while error_K > goal * kelvin:
        engine.command(f"run {BLOCK_STEPS} post no")
        fraction = measure_order(engine, n_planes) / full_order
        rows.append([engine.extract_fix("mean", 0, 0), fraction, engine.get_thermo("etotal")])
        # A drift of the energy would melt the crystal steadily, and so superheat it.
        engine.command("velocity all scale $(temp*(v_energy-pe)/ke)")
        np.savetxt(Path("coexistence.txt"), rows, header="T_K crystal_fraction energy_eV")
        if not 0.15 < fraction < 0.8:
            raise SystemExit(f"{fraction:.0%} of the box is crystalline, so no two phases coexist")
        if len(rows) >= LEAST_BLOCKS and len(rows) % 10 == 0:
            kelvin, error_K = estimate_limit(np.array(rows)[SETTLING_BLOCKS:, 0], spread_K)
            print(f"{len(rows) * BLOCK_STEPS} steps: {kelvin:.1f} ± {error_K:.1f} K", flush=True)
    time_ps = len(rows) * BLOCK_STEPS * engine.extract_global("dt")
    engine.close()
    return Coexistence(kelvin, error_K, len(box), time_ps, np.mean(rows, axis=0)[1])
