"""A short run of Langevin dynamics that ends when the matter in it falls apart or collapses.

The integrator is BAOAB: B. Leimkuhler, C. Matthews, J. Chem. Phys. 138, 174102 (2013),
doi:10.1063/1.4802990. Zero pressure is kept by stochastic cell rescaling: M. Bernetti, G. Bussi,
J. Chem. Phys. 153, 114107 (2020), doi:10.1063/5.0020514.
"""

from __future__ import annotations

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

import numpy as np
from ase import Atoms
from ase.data import chemical_symbols, covalent_radii

from ...base.arrays import Array
from ...errors import QuorumError, progress
from ...neighbours import NeighborList, find_pairs, periodic_box
from ...structures.lengths import MOST_GROWTH
from ...structures.supercells import barely_repeated
from ...units import ATOMIC_TIME_FS, BOHR_A, BOLTZMANN_EV_K, DALTON_ELECTRON_MASSES, HARTREE_EV
from ..potential import Potential
from ..processor_time import processor_s

N_STEPS, BLOCK = 2000, 20  # steps of a whole run, and between two looks at it
RELAXATION = 40  # steps in which thermostat and barostat act
ATOMS_LEAST = 48  # a periodic cell is repeated until it has as many
# kT over bulk modulus times volume per atom, at which crystals melt: Cu 0.011, Mo 0.010, Si 0.012,
# Lennard-Jones 0.010
MELTING = 0.01
FLIGHT = 0.005  # part of the shortest distance that the lightest atom flies in a step
# elements that form molecules; their dimers may be bound as strongly as their solids or compounds
MOLECULAR = frozenset({"H", "N", "O", "F", "P", "S", "Cl", "As", "Se", "Br", "Sb", "Te", "I"})
# distances in sums of covalent radii: two such atoms are bonded below the first, and not above the
# second. H₂ has 1.2; in water, H–H has 2.4 and O–O 2.0
BONDED, UNBONDED = 1.3, 1.7
DALTON_EV_FS2_A2 = DALTON_ELECTRON_MASSES * HARTREE_EV * (ATOMIC_TIME_FS / BOHR_A) ** 2


@dataclass(frozen=True)
class HotRun:
    """A run in n blocks of steps; the first entry of each series is the start."""

    name: str
    n_atoms: int
    temperature_K: float
    zero_pressure: bool  # else the volume is constant
    times_ps: Array  # (n + 1,)
    energies_eV: Array  # (n + 1,) potential energy per atom above the start, mean of a block
    volumes: Array  # (n + 1,) over the first one
    failure: str  # what ended the run, as "it flew apart"; empty if it held

    @property
    def n_steps(self) -> int:
        """Number of steps that were made."""
        return BLOCK * (len(self.times_ps) - 1)


def nearest_A(atoms: Atoms) -> tuple[Array, Array]:
    """(N,) distance of each atom from its nearest neighbour, and (N,) its least distance over the
    sum of covalent radii. Both are infinite without a neighbour within 6 Å."""
    i, j, d = find_pairs(atoms, 6.0)
    radii, least = covalent_radii[atoms.numbers], np.full((2, len(atoms)), np.inf)
    np.minimum.at(least[0], i, d)
    np.minimum.at(least[1], i, d / (radii[i] + radii[j]))
    return least[0], least[1]


def _bonds(atoms: Atoms, longest: float) -> set[str]:
    """Pairs of molecular elements, as "H-O", with atoms closer than ``longest`` sums of radii."""
    atoms = atoms[np.isin(atoms.get_chemical_symbols(), [*MOLECULAR])]
    radii = covalent_radii[atoms.numbers]
    neighbours = NeighborList(cutoff=2 * longest * radii.max(), full_list=False, n_threads=1)
    i, j, d = neighbours.compute(atoms.positions, periodic_box(atoms), atoms.pbc, "ijd")
    pairs = np.sort(atoms.numbers[[i, j]], axis=0).T[d < longest * (radii[i] + radii[j])]
    return {f"{chemical_symbols[a]}-{chemical_symbols[b]}" for a, b in pairs.tolist()}


def hot_run(
    potential: Potential,
    name: str,
    atoms: Atoms,
    stiffness_eV: float,
    *,
    molecular: bool,
    compressed: bool = False,
    data: Sequence[Atoms] = (),
    temperature_K: float | None = None,
    seconds: float = math.inf,
) -> HotRun:
    """Heat a structure, at zero pressure if it is dense matter that cannot boil as molecules.

    Args:
        atoms: the structure, at the volume of its least energy unless it is `compressed`
        stiffness_eV: its bulk modulus times the volume per atom, which sets the temperature, the
            time step and the barostat
        molecular: whether it has elements that form molecules
        compressed: whether it is under pressure, and keeps its volume
        data: other structures of the material. Pressure makes and breaks bonds, so that theirs are
            not new in a `compressed` one.
        temperature_K: None for about the melting point
        seconds: processor time after which the run is cut short

    Raises:
        QuorumError: the potential refuses the structure at the start.
    """
    deadline = processor_s() + seconds
    atoms = atoms.copy()
    atoms.set_constraint()
    atoms = barely_repeated(atoms, ATOMS_LEAST)
    first_A, first_contact = nearest_A(atoms)
    first_bonds = _bonds(atoms, UNBONDED) if molecular else set()
    if molecular and compressed:
        alike = [x for x in data if x.symbols.species() == atoms.symbols.species()]
        first_bonds = first_bonds.union(
            *(_bonds(x, BONDED) for x in alike[:: len(alike) // 64 + 1])
        )
    melting_eV = MELTING * stiffness_eV
    kT_eV = melting_eV if temperature_K is None else BOLTZMANN_EV_K * temperature_K
    scale_eV, n = max(kT_eV, melting_eV), len(atoms)
    lightest = DALTON_EV_FS2_A2 * atoms.get_masses().min()
    step_fs = FLIGHT * min(first_A.min(), 6.0) * math.sqrt(lightest / scale_eV)
    # diamond has 1.54 cubes of its bond for each atom; more is vacuum
    dense = atoms.pbc.all() and atoms.get_volume() < 2.5 * n * np.median(first_A) ** 3
    zero_pressure = bool(dense and potential.has_virial and not molecular and not compressed)
    steps = dynamics(potential, atoms, kT_eV, step_fs, stiffness_eV if zero_pressure else None)
    first_eV = next(steps)[0]

    def look(energy_eV: float, heat_eV: float, volume: float) -> str:
        if not heat_eV < (3 + 30 / n) * scale_eV:  # few atoms fluctuate more
            return "it exploded"
        if not 1 / MOST_GROWTH < volume < MOST_GROWTH:
            return "it flew apart" if volume > 1 else "it collapsed"
        distances_A, contact = nearest_A(atoms)
        if contact.min() < 0.5 * first_contact.min():
            return "atoms fell into each other"
        if energy_eV < -3 * scale_eV:  # heat adds 1.5 kT; a start that is not relaxed may lose some
            return "it fell into a false state of low energy"
        if molecular and np.mean(distances_A > 2 * first_A) > 0.25:
            return "it fell apart into atoms"
        if molecular and (new := _bonds(atoms, BONDED) - first_bonds):
            return f"it formed a new kind of bond ({min(new)})"
        return ""

    def result(rows: list[tuple[float, float]], failure: str) -> HotRun:
        times_ps = 1e-3 * step_fs * BLOCK * np.arange(len(rows), dtype=float)
        energies_eV, volumes = np.transpose(rows)
        kelvin = kT_eV / BOLTZMANN_EV_K
        return HotRun(name, n, kelvin, zero_pressure, times_ps, energies_eV, volumes, failure)

    rows, failure = [(0.0, 1.0)], ""
    with progress(N_STEPS, "hot run", "steps") as bar:
        while not failure and BLOCK * len(rows) <= N_STEPS:
            block = []
            try:
                for _, state in zip(range(BLOCK), steps, strict=False):
                    block.append(state)
                    if not state[1] < 100 * scale_eV:  # the next step might lose the atoms
                        break
                    bar.update(1)
                    if processor_s() > deadline:
                        return result(rows, "")
            except QuorumError:
                return result([*rows, (math.nan, math.nan)], "the model gave no finite forces")
            energy_eV, heat_eV, _ = np.mean(block, axis=0)
            rows.append((energy_eV - first_eV, block[-1][2]))
            failure = look(rows[-1][0], heat_eV, rows[-1][1])
    return result(rows, failure)


def dynamics(
    potential: Potential, atoms: Atoms, kT_eV: float, step_fs: float, stiffness_eV: float | None
) -> Iterator[tuple[float, float, float]]:
    """Move the atoms, at constant volume if ``stiffness_eV`` is None.

    Yields, at the start and after each step: potential energy per atom and kT of the velocities in
    eV, and the volume over the first one.
    """
    rng, n = np.random.default_rng(0), len(atoms)
    masses = DALTON_EV_FS2_A2 * atoms.get_masses()[:, None]
    thermal, kept = np.sqrt(kT_eV / masses), math.exp(-1 / RELAXATION)
    velocities, volume, kick_fs = thermal * rng.normal(size=(n, 3)), 1.0, 0.5 * step_fs
    while True:
        (now,) = potential.evaluate(atoms, virial=stiffness_eV is not None, member_energies=False)
        assert now.forces_eV_A is not None
        velocities += kick_fs * now.forces_eV_A / masses
        yield now.energy_eV / n, float(np.mean(masses * velocities**2)), volume
        kick_fs = step_fs
        atoms.positions += 0.5 * step_fs * velocities
        velocities *= kept
        velocities += math.sqrt(1 - kept**2) * thermal * rng.normal(size=(n, 3))
        atoms.positions += 0.5 * step_fs * velocities
        if stiffness_eV is not None and now.virial_eV is not None:
            rate = 1 / (RELAXATION * n * stiffness_eV)
            work_eV = (n + 1) * kT_eV + np.trace(now.virial_eV) / 3
            strain = rate * work_eV + math.sqrt(2 * kT_eV * rate) * rng.normal()
            growth = math.exp(np.clip(strain, -0.02, 0.02))
            atoms.positions *= growth ** (1 / 3)
            atoms.cell.array[:] *= growth ** (1 / 3)
            volume *= growth
