"""Model errors against known truths: python scorecard.py FOLDER [MATERIAL …] (15 minutes).

A classical potential labels hot crystals, random alloys and melts of two components; a second data
set has vacancies and surfaces too. Each fit gets both kinds of members around the same mean. Every
property is a weighted sum of the energies of structures that the truth has relaxed or sampled, so
that a miss and its model error are those of first order.
"""

from __future__ import annotations

import json
import os
import pickle
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path

import ase.io
import ase.parallel
import numpy as np
from ase import Atoms, units
from ase.build import bulk, surface
from ase.calculators.lammpslib import LAMMPSlib
from ase.calculators.singlepoint import SinglePointCalculator
from ase.optimize import LBFGS
from scipy.optimize import minimize_scalar

import lammps
from quorum_md import load_potential
from quorum_md.models.calibrate import calibrate
from quorum_md.models.density.fit import fit_potential
from quorum_md.models.density.training import Training

ase.parallel.world.size  # noqa: B018  # ASE decides that it is serial before MPI is there
from mpi4py import MPI  # noqa: E402, F401  # LAMMPS needs its library

Terms = list[tuple[float, Atoms]]  # a property, up to a constant: weights of energies
KINDS = "last layer", "all weights"
HELD_OUT = "held-out energies"


@dataclass
class Material:
    """Two components with one lattice, and the classical potential that is their truth."""

    formulas: tuple[str, str]
    lattice: str
    lattices_A: tuple[float, float]
    melting_K: tuple[float, float]  # roughly: both phases last there
    commands: list[str]
    elements: list[str]  # of the atom types; the first two mix
    cutoff_A: float

    @cached_property
    def truth(self) -> LAMMPSlib:
        types = {name: k + 1 for k, name in enumerate(self.elements)}
        return LAMMPSlib(lmpcmds=self.commands, atom_types=types, keep_alive=True)

    def energy_eV(self, atoms: Atoms) -> float:
        return float(self.truth.get_potential_energy(atoms))

    def cell(self, fraction: float, factor: float = 1.0) -> Atoms:
        """The cubic cell with 0, ½ or 1 of the second component; the alloy is ordered."""
        edge_A = factor * np.interp(fraction, [0, 1], self.lattices_A)
        atoms = bulk(self.formulas[int(fraction)], self.lattice, edge_A, cubic=True)
        if fraction == 0.5:
            atoms.symbols[atoms.symbols.search(self.elements[0])[::2]] = self.elements[1]
        return atoms

    def shuffled(self, atoms: Atoms, rng: np.random.Generator) -> Atoms:
        atoms, sites = atoms.copy(), atoms.symbols.search(self.elements[:2])
        atoms.numbers[sites] = rng.permutation(atoms.numbers[sites])
        return atoms

    def with_vacancy(self, crystal: Atoms) -> Atoms:
        """A crystal less one formula unit."""
        return crystal[len(self.elements) - 1 :]

    def relaxed(self, atoms: Atoms) -> Atoms:
        atoms = atoms.copy()
        atoms.calc = self.truth
        LBFGS(atoms, logfile=None).run(0.002, 200)
        return atoms.copy()

    def heated(self, atoms: Atoms, kelvin: float, rng: np.random.Generator, npt: bool) -> Atoms:
        """The structure after 2 ps, at constant volume or at zero pressure."""
        atoms = atoms.copy()
        self.truth.calculate(atoms, ["energy"], ["positions", "numbers", "cell"])
        lmp, seed = self.truth.lmp, rng.integers(1, 10**8)
        lmp.commands_string(
            f"timestep 0.004\nvelocity all create {kelvin} {seed}\n"
            f"fix bath all langevin {kelvin} {kelvin} 0.3 {seed}\n"
            f"fix move all {'nph iso 0 0 1' if npt else 'nve'}\nrun 500\nunfix bath\nunfix move"
        )
        atoms.cell *= (lmp.get_thermo("vol") / atoms.get_volume()) ** (1 / 3)
        atoms.positions = np.reshape(lmp.gather_atoms("x", 1, 3), (-1, 3))
        atoms.wrap()
        return atoms

    def molten(self, atoms: Atoms, kelvin: float, rng: np.random.Generator) -> Atoms:
        atoms = strained(atoms, 0.1 * np.eye(3)) if self.lattice == "rocksalt" else atoms
        return self.heated(self.heated(atoms, 4 * kelvin, rng, False), kelvin, rng, True)


EAM = ["pair_style eam/opt", "pair_coeff 1 1 Ag_u3.eam", "pair_coeff 2 2 Pd_u3.eam"]
TERSOFF = ["pair_style tersoff", "pair_coeff * * SiCGe.tersoff Si(D) Ge"]
EIM = ["pair_style eim", "pair_coeff * * Na K Cl ffield.eim Na K Cl"]
CU_NI = [x.replace("Ag", "Cu").replace("Pd", "Ni") for x in EAM]
TUNING = "Cu-Ni"  # played a part in the choice of the prior, and so is left out of the totals
MATERIALS = {
    TUNING: Material(("Cu", "Ni"), "fcc", (3.615, 3.52), (1270, 1700), CU_NI, ["Cu", "Ni"], 5),
    "Ag-Pd": Material(("Ag", "Pd"), "fcc", (4.09, 3.89), (1150, 1400), EAM, ["Ag", "Pd"], 5),
    "Si-Ge": Material(
        ("Si", "Ge"), "diamond", (5.43, 5.66), (2450, 2450), TERSOFF, ["Si", "Ge"], 4
    ),
    "NaCl-KCl": Material(
        ("NaCl", "KCl"), "rocksalt", (5.64, 6.29), (1600, 1500), EIM, ["Na", "K", "Cl"], 6
    ),
}


def slab(cell: Atoms, face: tuple[int, int, int], layers: int) -> Atoms:
    return Atoms(surface(cell, face, layers, vacuum=7, periodic=True), tags=0)


def labelled(material: Material, n: int, has_defects: bool, seed: int) -> Iterator[Atoms]:
    """Independent structures with the labels of the truth."""
    rng = np.random.default_rng(seed)
    groups = ["crystal", "crystal", "melt", "crystal", "melt"] + [
        "vacancy",
        "surface",
    ] * has_defects
    for k in range(n):
        group, fraction = groups[k % len(groups)], k % 3 / 2
        cell = material.cell(fraction, rng.uniform(0.99, 1.04))
        atoms = slab(cell, (1, 0, 0), 2) * (2, 2, 1) if group == "surface" else cell * 2
        atoms, kelvin = (
            material.shuffled(atoms, rng),
            np.interp(fraction, [0, 1], material.melting_K),
        )
        if group == "melt":
            atoms = material.molten(atoms, kelvin * rng.uniform(1, 1.3), rng)
        else:
            atoms = material.with_vacancy(atoms) if group == "vacancy" else atoms
            atoms = material.heated(atoms, kelvin * rng.uniform(0.1, 1), rng, False)
        atoms.set_cell(atoms.cell @ rng.normal(np.eye(3), 0.008), scale_atoms=True)
        results = {x: material.truth.get_property(x, atoms) for x in ("energy", "forces", "stress")}
        atoms.info, atoms.calc = {"config_type": group}, SinglePointCalculator(atoms, **results)
        yield atoms


def strained(cell: Atoms, strain: np.ndarray) -> Atoms:
    atoms = cell.copy()
    atoms.set_cell(cell.cell @ (np.eye(3) + strain), scale_atoms=True)
    return atoms


def modulus_GPa(cell: Atoms, strain: np.ndarray, factor: float = 1.0) -> Terms:
    weight = factor / units.GPa / 0.015**2 / cell.get_volume()
    return [(-2 * weight, cell), *((weight, strained(cell, x * strain)) for x in (-0.015, 0.015))]


def entropy_k(material: Material, atoms: Atoms, sign: int, rng: np.random.Generator) -> Terms:
    """Per atom, from the energy of displacements that give each mode of the truth the same one."""
    rest, rows = material.truth.get_forces(atoms), []
    for step_A in 0.002 * np.eye(3 * len(atoms)):
        moved = atoms.copy()
        moved.positions += step_A.reshape(-1, 3)
        rows.append((rest - material.truth.get_forces(moved)).ravel() / 0.002)
    values, modes = np.linalg.eigh((rows + np.transpose(rows)) / 2)
    kT_eV, n_pairs = 0.01, 16
    terms = [(weight := sign / kT_eV / len(atoms), atoms)]
    for signs in rng.choice([-1, 1], (n_pairs, len(values) - 3)):
        for amplitudes_A in np.sqrt(kT_eV / values[3:]) * [signs, -signs]:
            terms.append((-weight / (2 * n_pairs), moved := atoms.copy()))
            moved.positions += (modes[:, 3:] @ amplitudes_A).reshape(-1, 3)
    return terms


def melting_K(material: Material, crystal: Atoms, kelvin: float, rng: np.random.Generator) -> Terms:
    """The shift T Δ(G_melt − G_crystal)/L, with the latent heat L."""
    phases = material.heated(crystal, kelvin, rng, True), material.molten(crystal, kelvin, rng)
    terms = []
    for sign, atoms in zip((-1, 1), phases, strict=True):
        terms += [(sign, atoms := material.heated(atoms, kelvin, rng, True)) for _ in range(12)]
    heat_eV = sum(sign * material.energy_eV(atoms) for sign, atoms in terms)
    if heat_eV / 12 / len(crystal) < 0.5 * units.kB * kelvin:
        raise SystemExit(f"{crystal.get_chemical_formula()}: the melt froze, or the crystal melted")
    return [(sign * kelvin / heat_eV, atoms) for sign, atoms in terms]


def properties(material: Material) -> Iterator[tuple[str, str, Terms]]:
    """The kind, the name and the terms of each property."""
    rng = np.random.default_rng(0)
    for fraction, name in zip((0, 1, 0.5), (*material.formulas, "alloy"), strict=True):
        best = minimize_scalar(
            lambda x, f=fraction: material.energy_eV(material.cell(f, x)), bounds=(0.95, 1.05)
        )
        low, cell, high = (material.cell(fraction, best.x * x) for x in (0.995, 1, 1.005))
        bend_eV = material.energy_eV(low) + material.energy_eV(high) - 2 * best.fun
        weight = 0.0025 * cell.cell[0, 0] / bend_eV
        yield "lattice", f"a {name} / Å", [(weight, low), (-weight, high)]
        if fraction == 0.5:
            break
        shear = np.array([[0, 0.5, 0], [0.5, 0, 0], [0, 0, 0]])
        both = [x for s in (1, -1) for x in modulus_GPa(cell, np.diag([1, s, 0]), s / 4)]
        yield "elastic", f"C11 {name} / GPa", modulus_GPa(cell, np.diag([1, 0, 0]))
        yield "elastic", f"C12 {name} / GPa", both
        yield "elastic", f"C44 {name} / GPa", modulus_GPa(cell, shear)
        atoms = material.relaxed(material.with_vacancy(cell * 3))
        yield "vacancy", f"vacancy {name} / eV", [(1, atoms), (-len(atoms) / len(cell), cell)]
        for face in ((1, 0, 0), (1, 1, 0)):
            atoms = material.relaxed(slab(cell, face, 4))
            weight = units.m**2 / units.J / 2 / atoms.cell.area(2)
            yield "surface", f"{face} {name} / (J/m²)", [(weight, atoms), (-4 * weight, cell)]
        crystal, kelvin = cell * (3 if len(cell) == 4 else 2), material.melting_K[int(fraction)]
        yield "melting point", f"T_m {name} / K", melting_K(material, crystal, kelvin, rng)
    alloys = [(-1, cell * 2), (1, material.shuffled(cell * 2, rng))]
    alloys = [(sign, material.relaxed(atoms)) for sign, atoms in alloys]
    yield "order", "energy of order / meV", [(1e3 * s / len(x), x) for s, x in alloys]
    yield (
        "order",
        "entropy of order / k",
        [t for s, x in alloys for t in entropy_k(material, x, s, rng)],
    )


def scores(work: Path, material: Material) -> Iterator[tuple[str, str, float, list[float]]]:
    """For each fit and property its kind, its name, the miss, and the model errors of `KINDS`."""
    work.mkdir(parents=True, exist_ok=True)
    if not (kept := work / "properties.pickle").exists():
        kept.write_bytes(pickle.dumps([*properties(material)]))
    for has_defects, title in enumerate(("bulk", "defects")):
        names = "data.extxyz", "test.extxyz", "last.pt", "all.pt"
        data, test, *models = (work / f"{title}-{name}" for name in names)
        if not models[0].exists():
            frames = [*labelled(material, 240, bool(has_defects), has_defects)]
            ase.io.write(data, frames[:180])
            ase.io.write(test, frames[180:])
            options = {"cutoff_A": material.cutoff_A, "held_out_fraction": 0.2, "threads": 1}
            frames, training = ase.io.read(data, ":"), Training(epochs=40)
            fit_potential(frames, last_layer=True, training=training, **options).save(models[0])
        if not models[1].exists():
            calibrate(models[0], data, models[1], data=[data])
        potentials = [load_potential(path) for path in models]
        energies = [(HELD_OUT, "", [(1.0, atoms)]) for atoms in ase.io.read(test, ":")]
        for kind, name, terms in pickle.loads(kept.read_bytes()) + energies:
            weights, structures = zip(*terms, strict=True)
            truth = np.dot(weights, [*map(material.energy_eV, structures)])
            results = (potential.evaluate(structures, forces=False) for potential in potentials)
            members = np.array(weights) @ [[x.member_energies_eV for x in own] for own in results]
            spreads = members.std(axis=1, ddof=1).tolist()
            yield kind, f"{title}: {name}", float(members[0].mean() - truth), spreads


def summary(title: str, rows: list[tuple[str, str, float, list[float]]]) -> str:
    """A row of the table in tables.md."""
    z = np.array([miss / np.array(spreads) for _, _, miss, spreads in rows]).T
    cells = [f"{np.sqrt(np.mean(x**2)):.2f} ({(abs(x) > 3).sum()})" for x in z]
    return f"| {title} | {len(rows)} | {' | '.join(cells)} |"


def main(folder: str, *names: str) -> None:
    """Print rms z, and in brackets the number beyond 3; FOLDER/scores.json has each property."""
    potentials = Path(lammps.__file__).parent / "share" / "lammps" / "potentials"
    os.environ.setdefault("LAMMPS_POTENTIALS", str(potentials))
    found = {name: [*scores(Path(folder, name), MATERIALS[name])] for name in names or MATERIALS}
    Path(folder, "scores.json").write_text(json.dumps(found))
    print(f"| | number | {' | '.join(KINDS)} |\n|---|---|---|---|")
    for name, rows in found.items():
        print(summary(f"{name}, properties", [x for x in rows if x[0] != HELD_OUT]))
        print(summary(f"{name}, {HELD_OUT}", [x for x in rows if x[0] == HELD_OUT]))
    rows = [x for name in {*found} - {TUNING} for x in found[name] if x[0] != HELD_OUT]
    for kind in dict.fromkeys(x[0] for x in rows):
        print(summary(kind, [x for x in rows if x[0] == kind]))
    print(summary("all properties", rows))


if __name__ == "__main__":
    main(*sys.argv[1:])
