"""Vibrational entropy of order in NbMoTaW, from DFT forces in thermally displaced cells.

    python hot_cells.py make cells.extxyz               # ordered and random cells of 16 atoms
    python hot_cells.py label cells.extxyz pbe.extxyz   # with GPAW: two minutes for each
    python hot_cells.py entropy pbe.extxyz nbmotaw      # any further models

The displacements u are drawn from the harmonic crystal of `SAMPLER` at `TEMPERATURE_K`. To first
order, the entropy of another potential differs from its entropy by ⟨u·ΔF⟩/2T, where ΔF is the
difference of their forces.
"""

from __future__ import annotations

import sys
from pathlib import Path

import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.io import read, write
from ase.optimize import BFGS
from ase.units import kB

SAMPLER, TEMPERATURE_K, LATTICE_A, N_CELLS = "nbmotaw2", 900.0, 3.25, 15
KINDS = "hot_ordered", "hot_random"
STEP_A = 0.005  # of the finite differences


def displaced_cell(potential, kind: str, rng: np.random.Generator) -> Atoms:
    """A relaxed cell with thermal displacements; ``info`` has its harmonic entropy, in k/atom."""
    atoms = bulk("Mo", a=LATTICE_A, cubic=True) * 2
    sites = [rng.permutation(4 * pair) for pair in (["Nb", "Ta"], ["Mo", "W"])]
    symbols = np.ravel(sites, "F")  # B2
    atoms.symbols = list(symbols if kind == KINDS[0] else rng.permutation(symbols))
    atoms.calc = potential.calculator()
    BFGS(atoms, logfile=None).run(0.002)
    moved = [atoms.copy() for _ in range(atoms.positions.size)]
    for k, cell in enumerate(moved):
        cell.positions[k // 3, k % 3] += STEP_A
    rest, *others = potential.evaluate([atoms, *moved])
    hessian = np.array([(rest.forces_eV_A - x.forces_eV_A).ravel() / STEP_A for x in others])
    stiffness, modes = (x[..., 3:] for x in np.linalg.eigh((hessian + hessian.T) / 2))
    # every mode has exactly kT/2, which lowers the noise
    amplitudes_A = rng.choice([-1, 1], len(stiffness)) * np.sqrt(kB * TEMPERATURE_K / stiffness)
    atoms.calc = None
    atoms.new_array("displacements", (modes @ amplitudes_A).reshape(-1, 3))
    atoms.positions += atoms.arrays["displacements"]
    atoms.info = {"config_type": kind, "harmonic_entropy": -np.log(stiffness).sum() / 2 / 16}
    return atoms


def make(path: str) -> None:
    """Write ordered and random cells in turn."""
    from quorum_md import load_potential

    potential, rng = load_potential(SAMPLER), np.random.default_rng(0)
    write(path, [displaced_cell(potential, KINDS[k % 2], rng) for k in range(N_CELLS)])


def label(cells: str, output: str, n_k_points: str = "3") -> None:
    """Append the PBE forces of GPAW to `output`, cell by cell; a stopped run goes on."""
    from ase.calculators.singlepoint import SinglePointCalculator
    from gpaw import GPAW, PW, FermiDirac, Mixer

    for atoms in read(cells, ":")[len(read(output, ":")) if Path(output).exists() else 0 :]:
        atoms.calc = GPAW(
            mode=PW(300),
            xc="PBE",
            setups={"Nb": "5", "Mo": "6", "Ta": "5", "W": "6"},
            kpts=3 * [int(n_k_points)],
            occupations=FermiDirac(0.1),
            nbands=58,
            mixer=Mixer(0.3, 8, 1),
            convergence={"energy": 1e-3, "density": 1e-3, "eigenstates": 1e-5},
            txt=f"{output}.txt",
        )
        # the energies have another zero than those of the training data
        atoms.info["gpaw_energy"] = atoms.get_potential_energy(force_consistent=True)
        atoms.calc = SinglePointCalculator(atoms, forces=atoms.get_forces())
        write(output, atoms, append=True)


def entropy(path: str, *models: str) -> None:
    """Print the entropy of the random alloy minus that of the ordered one, for DFT and models."""
    from quorum_md import load_potential

    cells = read(path, ":")
    forces = {"DFT": np.array([atoms.get_forces() for atoms in cells])}
    for name in (SAMPLER, *models):
        forces[name] = np.array([x.forces_eV_A for x in load_potential(name).evaluate(cells)])
    displacements_A = np.array([atoms.arrays["displacements"] for atoms in cells])
    harmonic = np.array([atoms.info["harmonic_entropy"] for atoms in cells])
    is_random = np.array([atoms.info["config_type"] == KINDS[1] for atoms in cells])
    print(f"{len(cells)} cells; random minus ordered in k/atom, and rms error of the forces")
    for name, own in forces.items():
        work_eV = (displacements_A * (own - forces[SAMPLER])).sum(axis=2).mean(axis=1)
        values = harmonic + work_eV / (2 * kB * TEMPERATURE_K)
        random, ordered = values[is_random], values[~is_random]
        error = np.sqrt(sum(x.var(ddof=1) / len(x) for x in (random, ordered)))
        miss_eV_A = np.sqrt(np.mean((own - forces["DFT"]) ** 2))
        print(f"{name:12}{random.mean() - ordered.mean():+.3f} ± {error:.3f}  {miss_eV_A:.3f} eV/Å")


if __name__ == "__main__":
    steps = {step.__name__: step for step in (make, label, entropy)}
    if len(sys.argv) < 3 or sys.argv[1] not in steps:
        sys.exit(__doc__)
    steps[sys.argv[1]](*sys.argv[2:])
