"""The phases of a run file as boxes of atoms, and the composition axis that they share."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.geometry import minkowski_reduce

from .. import _limits
from .._formats import Format
from .._material.cells import named_cell, nearest_distance, on_grid, read_cell, with_loose_bonds
from .._material.isotopes import with_isotopes
from .._material.potential import ForceField
from .._material.symmetry import FREEDOMS, freedom_of, has_one_kind_of_site, is_disordered
from .._remedies import Remedy, worded
from ..arrays import Array
from ..elements import _counts_of
from ..errors import QuorumError, warn
from ..files import _fingerprint
from ..structures import _ice
from ..structures._supercells import repeated
from ..units import LAMMPS_UNITS
from ._input import ICES, PhasesFile, PhaseTable, read_phases
from ._molecular.molecules import (
    Molecule,
    known_molecule,
    molecules_on,
    scaled_to,
    sorted_into_molecules,
)

# Blocks of version 1 lack the kind of their change, and the fraction of steps outside the data.
FACTS, FORMAT = "phase.json", Format("quorum-md phases", 2)
_LOOSEST_A = 0.1  # tolerance that finds all symmetry which 0.2.0 found
_FULL = 1.3  # sites per atom with which a melt may begin
_SLOWNESS = {False: {"state": 2, "anchor": 2}, True: {"state": 10, "anchor": 4}}  # by `is_melt`
_LEAST_MOLECULES = 8
_LEAST_FORMULAS = 4  # in a cell whose composition is a rounded formula, and no other compound
_MELT_EDGES = np.array([1 / 1.06, 1.0, 1.06])  # a melt freezes sooner in a box that fits a crystal


@dataclass(frozen=True, eq=False)
class Phase:
    """A phase before anything has run."""

    name: str
    table: PhaseTable
    atoms: Atoms  # the box with its ideal sites, in LAMMPS's orientation; a melt begins as this
    unit: Atoms  # the cell that a crystal repeats: atom i is on its site i % len(unit)
    freedom: str  # a key of `FREEDOMS`
    counts: Mapping[str, int]  # atoms of each element in the formula
    axis: tuple[str, ...] = ()  # the two elements of a T–x diagram; x is the fraction of the second
    molecule: Molecule | None = None  # of a molecular phase
    of_file: Atoms | None = None  # the structure that a file gave, which may have masses

    @property
    def is_melt(self) -> bool:
        return bool(self.table.melt)

    @property
    def is_solution(self) -> bool:
        return bool(self.table.fractions)

    @property
    def n_atoms(self) -> int:
        return len(self.atoms)

    @property
    def size(self) -> int:
        """Atoms in a molecule; 1 if the phase is not molecular."""
        return self.molecule.size if self.molecule else 1

    def slowness(self, kind: str) -> int:
        """Factor on the steps of a "state" or an "anchor": stiff bonds make a step short."""
        return _SLOWNESS[self.is_melt][kind] if self.molecule else 1

    @property
    def composition(self) -> dict[str, float]:
        """Fraction of each element; meaningless for a solution."""
        return {element: n / sum(self.counts.values()) for element, n in self.counts.items()}

    @property
    def fractions(self) -> tuple[float, float]:
        """Least and largest x; 0 without a composition axis."""
        if self.is_solution:
            return self.table.fractions[0], self.table.fractions[1]
        x = self.composition.get(self.axis[1], 0.0) if self.axis else 0.0
        return x, x

    @property
    def residual_entropy_k(self) -> float:
        """Entropy per atom of the arrangements that the dynamics do not reach.

        Exchanges of like atoms make no new arrangement, not even within a molecule.
        """
        if self.table.residual_entropy_k is not None:
            return self.table.residual_entropy_k
        return _ice.RESIDUAL_ENTROPY_K / 3 if self.table.structure in ICES else 0.0

    @property
    def how_to_keep(self) -> str:
        """Advice for a phase that changes too soon."""
        keys = f"atoms = {2 * self.n_atoms}"
        if not self.is_melt and self.freedom not in ("fixed", "volume"):
            keys += " or hold_shape = true"
        return f"it may last longer with {keys} in its line, under a new name"

    def composition_at(self, x: Array) -> dict[str, Array]:
        """Fraction of each element at the fractions x."""
        if self.is_solution:
            return {self.axis[0]: 1 - x, self.axis[1]: x}
        return {element: np.full_like(x, c) for element, c in self.composition.items()}

    def identity(self) -> str:
        """A digest of sites and elements, and of what the runs may do to them."""
        places = on_grid(self.atoms.get_scaled_positions(wrap=False), 1e4)
        shape = self.atoms.cell.array / self.atoms.get_volume() ** (1 / 3)
        held = np.round(shape + 1e-6, 3).tolist() if self.freedom in ("fixed", "volume") else None
        symbols = self.axis if self.is_solution else self.atoms.get_chemical_symbols()
        return _fingerprint((self.is_melt, symbols, places, self.freedom, held), 12)

    @property
    def lattice(self) -> Atoms:
        """The atoms that give a crystal its symmetry: its cell, or the oxygens of ice."""
        return self.unit[::3] if self.table.structure in ICES else self.unit


@dataclass(frozen=True)
class System:
    """A phases.toml whose phases have passed all checks."""

    file: PhasesFile
    phases: tuple[Phase, ...]

    @property
    def axis(self) -> tuple[str, ...]:
        """The two elements of a T–x diagram; empty if all phases have one composition."""
        return self.phases[0].axis

    @property
    def size(self) -> int:
        """Atoms in the thing that results are given for: a molecule, or an atom."""
        return self.phases[0].size

    @property
    def per(self) -> str:
        return "molecule" if self.size > 1 else "atom"

    @property
    def energy_unit_eV(self) -> float:
        """LAMMPS's unit of energy."""
        return LAMMPS_UNITS[self.file.settings.potential.units].energy_eV

    @property
    def temperatures_K(self) -> tuple[float, float]:
        ends = self.file.settings.state.temperatures_K
        return ends[0], ends[-1]

    @property
    def pressures_GPa(self) -> tuple[float, float]:
        ends = self.file.settings.state.pressure_GPa
        return ends[0], ends[-1]

    def fixed(self, potential: ForceField, phase: Phase) -> dict[str, Any]:
        """The input that must stay the same in all runs of a phase."""
        settings = self.file.settings
        return {
            "atoms": phase.n_atoms,
            "volume_A3": settings.state.volume_A3,  # before the structure, which changes with it
            "structure": phase.identity(),
            "potential": potential.fingerprint(without=("timestep", "mass")),
            "seed": settings.run.seed,
            "timestep_factor": settings.run.timestep_factor,
        }


def read_system(path: str) -> System:
    """Read phases.toml and build its phases; raises `QuorumError`."""
    system = system_of(read_phases(path))
    return replace(system, phases=tuple(_as_begun(system.file, x) for x in system.phases))


def _as_begun(file: PhasesFile, phase: Phase) -> Phase:
    """A crystal with the barostat of its folder, whose symmetry had another tolerance in 0.2.0."""
    path = file.folder / phase.name / FACTS
    if phase.is_melt or phase.table.hold_shape or phase.freedom == "fixed" or not path.is_file():
        return phase
    stored = FORMAT.read(path, "put it back from a copy, or give another [output] folder")
    if stored.get("hold_shape") or stored.get("structure") == phase.identity():
        return phase
    least = FREEDOMS[freedom_of(phase.lattice, tolerance_A=_LOOSEST_A)]
    others = (replace(phase, freedom=key) for key, n in FREEDOMS.items() if n >= least)
    return next((x for x in others if x.identity() == stored.get("structure")), phase)


def system_of(file: PhasesFile) -> System:
    """Build the phases of a run file; raises `QuorumError`."""
    tables = file.settings.phases
    crystals = [_crystal(file, name, table) for name, table in tables.items() if not table.melt]
    melts = [_melt(file, name, table, crystals) for name, table in tables.items() if table.melt]
    phases = sorted([*crystals, *melts], key=lambda phase: [*tables].index(phase.name))
    _check_molecules(file, phases)
    elements = list(dict.fromkeys(element for phase in phases for element in phase.counts))
    structures = [phase.of_file for phase in phases if phase.of_file]
    potential = with_isotopes(file, file.settings.potential, elements, structures)
    file = replace(file, settings=replace(file.settings, potential=potential))
    axis = _axis(file, phases, elements)
    return System(file, tuple(replace(phase, axis=axis) for phase in phases))


def _check_molecules(file: PhasesFile, phases: list[Phase]) -> None:
    """Refuse phases of which only some are molecular, or whose molecules differ."""
    names = {"".join(x.molecule.symbols) if x.molecule else "": x.name for x in phases}
    if len(names) > 1 and "" in names:
        other = next(name for kind, name in names.items() if kind)
        text = f"{other} is molecular, but {names['']} is not; give it molecular = true"
        raise file.error("phases", text)
    if len(names) > 1:
        first, second = (f"{name} has molecules {kind}" for kind, name in [*names.items()][:2])
        raise file.error("phases", f"{first}, but {second}; give each kind a file of its own")


def _axis(file: PhasesFile, phases: list[Phase], elements: list[str]) -> tuple[str, ...]:
    solutions = {tuple(phase.counts) for phase in phases if phase.is_solution}
    if not solutions and all(phase.composition == phases[0].composition for phase in phases):
        return ()
    if len(elements) != 2:
        text = f"got {len(elements)} elements in phases of different composition, expected two"
        raise file.error("phases", f"{text}; give each composition a file of its own")
    if len(solutions) > 1:
        first, second = ("".join(pair) for pair in sorted(solutions))
        raise file.error("phases", f"got solutions of {first} and {second}; write both alike")
    state = file.settings.state
    if len(state.pressure_GPa) > 1 or state.volume_A3 or len(state.temperatures_K) < 2:
        text = "phases of different composition need a range of temperatures_K at one pressure_GPa"
        raise file.error("state", f"{text}; give that")
    if solutions and file.settings.potential.atom_style != "atomic":
        raise file.error("potential", "atom_style: swaps leave charges behind; give no fractions")
    return solutions.pop() if solutions else tuple(elements)


def _crystal(file: PhasesFile, name: str, table: PhaseTable) -> Phase:
    if table.structure in ICES:
        return _disordered_ice(file, name, table)
    try:
        of_file = _cell_of_file(file, table) if table.file else None
        unit = _unit_of_file(of_file, table) if of_file else _named_unit(table)
        if table.vacancy:
            _check_vacancy(unit)
        molecule, unit = sorted_into_molecules(unit) if table.molecular else (None, unit)
    except QuorumError as error:
        raise file.error("phases", f"{name}: {error}") from error
    unit.set_cell(np.round(unit.cell.standard_form()[0].array, 10), scale_atoms=True)
    freedom = "volume" if table.hold_shape else freedom_of(unit)
    counts = _counts_of(table.formula or unit.get_chemical_formula())
    atoms = repeated(unit, table.atoms or file.settings.run.atoms)
    return _at_its_volume(
        file, Phase(name, table, atoms, unit, freedom, counts, (), molecule, of_file)
    )


def _at_its_volume(file: PhasesFile, phase: Phase) -> Phase:
    """A phase as a fixed volume has it, if the run file gives one. Molecules keep their bonds."""
    if not (volume_A3 := file.settings.state.volume_A3):
        return phase
    atoms = scaled_to(phase.molecule, phase.atoms, volume_A3) if phase.molecule else phase.atoms
    return replace(phase, atoms=atoms, freedom="fixed")


def _disordered_ice(file: PhasesFile, name: str, table: PhaseTable) -> Phase:
    """Ice whose unit is the whole box, and whose cell has the symmetry of its oxygens."""
    kind, run = ICES[table.structure], file.settings.run
    cell = _ice.ice(kind, repeats=(1, 1, 1))
    repeats = repeated(cell, table.atoms or run.atoms).cell.lengths() / cell.cell.lengths()
    atoms = _ice.ice(kind, repeats=[round(n) for n in repeats], seed=run.seed)
    freedom = "volume" if table.hold_shape else freedom_of(cell[::3])
    counts, water = _counts_of(table.formula), Molecule(("O", "H", "H"), atoms.positions[:3])
    return _at_its_volume(file, Phase(name, table, atoms, atoms, freedom, counts, (), water))


def _check_vacancy(unit: Atoms) -> None:
    """Raise `QuorumError` unless all atoms of a cell have the same element and surroundings."""
    if len(set(unit.numbers)) > 1:
        raise QuorumError(
            f"vacancy: in the compound {unit.get_chemical_formula(empirical=True)} it depends on "
            "a chemical potential, which is not covered; leave the key out"
        )
    if not has_one_kind_of_site(unit):
        raise QuorumError(
            "vacancy: the cell has several kinds of site, which is not covered; leave the key out"
        )


def _named_unit(table: PhaseTable) -> Atoms:
    formula = next(iter(_counts_of(table.formula))) if table.fractions else table.formula
    return named_cell(
        table.structure, formula, table.lattice_A, table.c_A, ("cubic", "orthorhombic")
    )


def _cell_of_file(file: PhasesFile, table: PhaseTable) -> Atoms:
    with worded(
        {Remedy.MIXED_SITES: "give an ordered cell, or formula and fractions of a solution"}
    ):
        return read_cell(file, table.file, bool(table.fractions))


def _unit_of_file(atoms: Atoms, table: PhaseTable) -> Atoms:
    where = f"file: {table.file}"
    _limits.at_most(where, len(atoms), _limits.CELL_ATOMS, "atoms", "give one cell")
    # the box of a skew cell would be a thin slab, and its edges no measure of its shape
    cell, _ = minkowski_reduce(atoms.cell.array)
    if atoms.cell.lengths().sum() < (1 + 1e-6) * np.linalg.norm(cell, axis=1).sum():
        cell = atoms.cell.array  # with the user's order of the axes
    unit = Atoms(atoms.symbols, atoms.positions, cell=cell * np.sign(np.linalg.det(cell)), pbc=True)
    if table.fractions:
        if len(set(unit.numbers)) > 1:
            text = f"{where}: got {unit.get_chemical_formula()}, but a solution mixes on all sites"
            raise QuorumError(f"{text}; give a cell of one element, or no formula and fractions")
    elif table.residual_entropy_k is None and is_disordered(unit):
        raise QuorumError(
            f"{where}: is disordered, and the dynamics keep this one arrangement; add "
            "residual_entropy_k = 0 if that is meant, or the entropy per atom of all of them; "
            "for a solution give structure, formula and fractions"
        )
    return unit


def _melt(file: PhasesFile, name: str, table: PhaseTable, crystals: list[Phase]) -> Phase:
    """A melt, which begins as a crystal of its composition, or else as a random alloy."""
    counts, n_atoms = _counts_of(table.melt), table.atoms or file.settings.run.atoms
    freedom = "fixed" if file.settings.state.volume_A3 else "volume"
    if not table.fractions:
        counts = _as_in_a_crystal(name, counts, crystals)
    melt = Phase(name, table, Atoms(), Atoms(), freedom, counts)
    if table.molecular:
        return _molecular_melt(file, melt, n_atoms)
    alike = (x for x in crystals if x.composition == melt.composition and not x.is_solution)
    # like ions must not begin side by side; one element needs no crystal
    crystal = next(alike, None) if len(counts) > 1 and not table.fractions else None
    atoms = repeated(crystal.unit, n_atoms) if crystal else _random_alloy(counts, n_atoms)
    atoms.set_cell(atoms.cell * _MELT_EDGES, scale_atoms=True)
    return replace(melt, atoms=atoms)


def _as_in_a_crystal(name: str, counts: dict[str, int], crystals: list[Phase]) -> dict[str, int]:
    """The atoms of a melt's formula, or those of an alloy whose cell comes nearest to it.

    Five elements cannot share 256 sites equally, and both phases need the same fractions. Two
    elements are left alone, as their phases may differ along the axis of a T–x diagram.
    """
    for crystal in crystals:
        if len(counts) > 2 and crystal.counts.keys() == counts.keys():
            n_formulas = sum(crystal.counts.values()) / sum(counts.values())
            excess = max(abs(crystal.counts[x] - n_formulas * counts[x]) for x in counts)
            if 1e-9 < excess < 1 and n_formulas >= _LEAST_FORMULAS:
                formula = crystal.unit.get_chemical_formula()
                warn(f"{name}: takes the composition of {crystal.name}, {formula}")
                return dict(crystal.counts)
    return counts


def _molecular_melt(file: PhasesFile, melt: Phase, n_atoms: int) -> Phase:
    """A melt that begins as molecules on a lattice."""
    from ..structures.read import _read_as_written

    path = melt.table.molecule
    try:
        if sum(melt.counts.values()) not in (2, 3):
            text = f"got {melt.table.melt}, expected a molecule of two or three atoms"
            raise QuorumError(f"melt: {text}; for larger ones take `quorum pin`")
        if n_atoms < (least := _LEAST_MOLECULES * sum(melt.counts.values())):
            raise QuorumError(f"atoms: got {n_atoms}, expected at least {least}; 600 is usual")
        one = _read_as_written(file.place(path), "-1")[0] if path else known_molecule(melt.counts)
        if _counts_of(found := one.get_chemical_formula()) != melt.counts:
            raise QuorumError(f"molecule: {path}: got {found}, expected one {melt.table.melt}")
        molecule = sorted_into_molecules(one)[0]
    except QuorumError as error:
        raise file.error("phases", f"{melt.name}: {error}") from error
    sites = _random_alloy({"H": 1}, -(-n_atoms // molecule.size))
    sites.set_cell(sites.cell * _MELT_EDGES, scale_atoms=True)
    atoms = molecules_on(molecule, sites, nearest_distance(sites))
    return _at_its_volume(file, replace(melt, atoms=atoms, molecule=molecule, of_file=one))


def _random_alloy(counts: Mapping[str, int], n_atoms: int) -> Atoms:
    """Whole formula units on the sites of a bcc lattice, of which few are left empty."""
    n_formulas = -(-n_atoms // sum(counts.values()))
    symbols = np.repeat([*counts], [n * n_formulas for n in counts.values()])
    cell = bulk("H", "bcc", a=3.0, cubic=True)
    sites = repeated(cell, len(symbols))
    edge = round((len(sites) / 2) ** (1 / 3))
    for repeats in ((edge, edge, edge - 1), (edge, edge - 1, edge - 1)):
        if len(sites) > _FULL * len(symbols) and 2 * np.prod(repeats) >= len(symbols):
            sites = cell * repeats
    chosen = np.random.default_rng(0).permutation(len(sites))[: len(symbols)]
    atoms = Atoms(symbols.tolist(), sites.positions[chosen], cell=sites.cell, pbc=True)
    return with_loose_bonds(atoms)
