"""The boxes of atoms with which the crystals and melts of a run file begin."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from dataclasses import replace
from fractions import Fraction

import numpy as np
from ase import Atoms
from ase.build import bulk
from ase.geometry import minkowski_reduce

from ...base import checks
from ...base.checks import expect
from ...base.elements import counts_of
from ...base.remedies import Remedy, override_advice
from ...errors import QuorumError, warn
from ...lammps.cells import (
    COMPOUNDS,
    IS_ORDERED,
    named_cell,
    nearest_distance,
    read_cell,
    with_loose_bonds,
)
from ...structures import ice_crystals
from ...structures.sublattices import find_sublattices
from ...structures.supercells import barely_repeated, repeated
from ...structures.symmetry import freedom_of, has_one_kind_of_site, is_disordered
from .alloy.formula import is_plain, merged, sites_in, whole_counts
from .alloy.sites import Alloy, arrangements, occupied, on_cell, on_lattice, symbols_of
from .alloy.solution import Shared, find_mixing_pair, find_shared, list_components
from .input import ICES, PhasesFile, PhaseTable
from .molecules import Molecule, known_molecule, molecules_on, scaled_to, sorted_into_molecules
from .parents import BCC, find_parent
from .phase import Phase

_FULL = 1.3  # sites per atom with which a melt may begin
_LEAST_MOLECULES = 8
_NEARLY_ENOUGH = 0.95  # of the default number of atoms; C15 has 192 or 648
_LEAST_FORMULAS = 4  # in a cell whose composition is a rounded formula, and no other compound
_MELT_EDGES = np.array([1 / 1.06, 1.0, 1.06])  # a melt freezes sooner in a box that fits a crystal


def crystal_of(file: PhasesFile, name: str, table: PhaseTable, is_brief: bool = False) -> Phase:
    """A crystal on its ideal sites; raises `QuorumError`.

    If the run `is_brief`, a default box may lack a few atoms where the next one has far more.
    """
    if table.structure in ICES:
        return _disordered_ice(file, name, table)
    try:
        of_file = _cell_of_file(file, table) if table.file else None
        unit, alloy = _unit_of(table, of_file)
        if table.vacancy:
            _check_vacancy(unit)
        molecule, unit = sorted_into_molecules(unit) if table.molecular else (None, unit)
        unit.set_cell(np.round(unit.cell.standard_form()[0].array, 10), scale_atoms=True)
        atoms = repeated(unit, table.atoms or file.settings.run.least_atoms)
        if is_brief and not (table.atoms or file.settings.run.atoms):
            smaller = repeated(unit, round(_NEARLY_ENOUGH * file.settings.run.least_atoms))
            atoms = smaller if 2 * len(smaller) < len(atoms) else atoms
        counts = counts_of(table.formula or unit.get_chemical_formula())
        if alloy:
            atoms = next(arrangements(occupied(atoms, alloy), alloy, file.settings.run.seed))
            counts = whole_counts(alloy.sites)
        phase = Phase(name, table, atoms, unit, "volume", counts, (), molecule, of_file, alloy)
        if table.fractions:
            phase = _give_range(phase)
    except QuorumError as error:
        raise file.error("phases", f"{name}: {error}") from error
    if not table.hold_shape:
        phase = replace(phase, freedom=freedom_of(phase.lattice))
    return _at_its_volume(file, phase)


def _give_range(crystal: Phase) -> Phase:
    """Return a crystal with fractions, which mixes on all sites, on one sublattice, or is ordered.

    Raises `QuorumError` if its fractions lack the composition of its reference states.
    """
    table, pair = crystal.table, find_mixing_pair(crystal.table.formula)
    if list_components(table.formula):
        crystal = replace(crystal, counts=whole_counts(sites_in(table.formula)))
    elif len(in_cell := Counter(crystal.unit.symbols)) > 1:
        crystal = replace(
            crystal, counts={element: in_cell[element] for element in pair}, is_ordered=True
        )
    crystal = replace(crystal, axis=pair)
    (low, high), (least, most) = table.fractions, crystal.widest_fractions
    if crystal.is_ordered and find_parent(crystal) is BCC:  # it may lose its order
        least, most = 0, 1
    if not crystal.is_ordered:
        expected = "0 or 1 among them: the reference state is a pure crystal"
        expect(low == 0 or high == 1, "fractions", table.fractions, expected)
    elif not least <= low <= crystal.stoichiometry <= high <= most:
        raise QuorumError(
            f"fractions: got [{low:g}, {high:g}], expected a range around x = "
            f"{crystal.stoichiometry:.4g} of the ordered cell, within {least:.4g} and {most:.4g}; "
            "for a solution on all sites, give a cell of one element"
        )
    return crystal


def tight_box(crystal: Phase, n_atoms: int) -> Atoms:
    """The sites of a crystal in the smallest box of `n_atoms` or more, whose edges may differ."""
    atoms = barely_repeated(crystal.unit, n_atoms)
    return occupied(atoms, crystal.alloy) if crystal.alloy else atoms


def _unit_of(table: PhaseTable, of_file: Atoms | None) -> tuple[Atoms, Alloy | None]:
    """The cell that a crystal repeats, and the alloy on its sites if it is one."""
    if table.fractions:
        return _build_unit_with_range(table, of_file), None
    if not table.is_alloy:
        return _unit_of_file(of_file, table) if of_file else _named_unit(table, table.formula), None
    is_quenched = table.order != "equilibrium"
    if of_file:
        cell = _unit_of_file(of_file, table)
        unit, alloy = on_cell(cell, find_sublattices(of_file), table.formula, is_quenched)
    else:
        unit, sites = on_lattice(table.structure, table.formula, table.lattice_A, table.c_A)
        alloy = Alloy(tuple(sites), is_quenched)
    if not alloy.groups:
        raise QuorumError(
            f'formula: "{table.formula}" has no elements that share a site; put them into '
            "parentheses, or give an ordered cell without a formula"
        )
    return unit, alloy


def _build_unit_with_range(table: PhaseTable, of_file: Atoms | None) -> Atoms:
    """Return the cell of a crystal with fractions, with one element on each sublattice."""
    pair = find_mixing_pair(table.formula)
    is_pseudo_binary = bool(list_components(table.formula))
    if not of_file:
        if is_pseudo_binary:
            return on_lattice(table.structure, table.formula, table.lattice_A, table.c_A)[0]
        return _named_unit(table, table.formula if table.structure in COMPOUNDS else pair[0])
    unit, sublattices = _unit_of_file(of_file, table), find_sublattices(of_file)
    if is_pseudo_binary:
        unit, alloy = on_cell(unit, sublattices, table.formula, is_quenched=True)
        if [{*group} for group in alloy.groups] == [{*pair}] and not alloy.sites_of_cell:
            return unit
        advice = f"give the cell of {list_components(table.formula)[0]}"
    elif len(sublattices.occupancies) == 1:
        unit.numbers[:] = unit.numbers[0]  # of equal occupancies, ASE takes either element
        if [*counts_of(table.formula).values()] == [1, 1]:
            return unit
        advice = f'write "{"".join(pair)}" for a solution on all its sites'
    else:
        counts = counts_of(table.formula)
        has_numbers = max(counts.values()) > 1
        fits = sublattices.has_composition(counts) if has_numbers else {*unit.symbols} == {*pair}
        if fits and sublattices.is_ordered and not _looks_disordered(unit, of_file):
            return unit
        advice = "give an ordered cell of that formula, or a cell of one element"
    fact = f'got {sublattices}, which does not fit "{table.formula}" with fractions'
    raise QuorumError(f"file: {table.file}: {fact}; {advice}")


def _at_its_volume(file: PhasesFile, phase: Phase) -> Phase:
    """A phase as a fixed volume has it, if the run file gives one. Molecules keep their bonds."""
    if not (volume_A3 := file.settings.state.volume_A3):
        return phase
    atoms = scaled_to(phase.molecule, phase.atoms, volume_A3) if phase.molecule else phase.atoms
    return replace(phase, atoms=atoms, freedom="fixed")


def count_ice_cells(kind: str, n_atoms: int) -> list[int]:
    """Return the cells along each edge of a box of ice "Ih" or "Ic" with at least so many atoms."""
    cell = ice_crystals.ice(kind, repeats=(1, 1, 1))
    return [round(n) for n in repeated(cell, n_atoms).cell.lengths() / cell.cell.lengths()]


def _disordered_ice(file: PhasesFile, name: str, table: PhaseTable) -> Phase:
    """Ice whose unit is the whole box, and whose cell has the symmetry of its oxygens."""
    kind, run = ICES[table.structure], file.settings.run
    cell = ice_crystals.ice(kind, repeats=(1, 1, 1))
    repeats = count_ice_cells(kind, table.atoms or run.least_atoms)
    atoms = ice_crystals.ice(kind, repeats=repeats, seed=run.seed)
    freedom = "volume" if table.hold_shape else freedom_of(cell[::3])
    counts, water = counts_of(table.formula), Molecule(("O", "H", "H"), atoms.positions[:3])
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


def _named_unit(table: PhaseTable, formula: str) -> Atoms:
    return named_cell(
        table.structure, formula, table.lattice_A, table.c_A, ("cubic", "orthorhombic")
    )


def _cell_of_file(file: PhasesFile, table: PhaseTable) -> Atoms:
    with override_advice(
        {Remedy.MIXED_SITES: "give an ordered cell, or that formula beside the file"}
    ):
        return read_cell(file, table.file, bool(table.formula))


def _unit_of_file(atoms: Atoms, table: PhaseTable) -> Atoms:
    where = f"file: {table.file}"
    checks.at_most(where, len(atoms), checks.CELL_ATOMS, "atoms", "give one cell")
    # the box of a skew cell would be a thin slab, and its edges no measure of its shape
    cell, _ = minkowski_reduce(atoms.cell.array)
    if atoms.cell.lengths().sum() < (1 + 1e-6) * np.linalg.norm(cell, axis=1).sum():
        cell = atoms.cell.array  # with the user's order of the axes
    unit = Atoms(atoms.symbols, atoms.positions, cell=cell * np.sign(np.linalg.det(cell)), pbc=True)
    if table.residual_entropy_k is None and not table.formula and _looks_disordered(unit, atoms):
        raise QuorumError(
            f"{where}: is disordered, and the dynamics keep this one arrangement; for the random "
            "alloy give structure and formula in place of the file, or else add "
            "residual_entropy_k: 0 for this arrangement, or the entropy per atom of all"
        )
    return unit


def _looks_disordered(unit: Atoms, of_file: Atoms) -> bool:
    return not of_file.info.get(IS_ORDERED) and is_disordered(unit)


def melt_of(file: PhasesFile, name: str, table: PhaseTable, crystals: list[Phase]) -> Phase:
    """A melt, which begins as a crystal of its composition, or else as a random alloy."""
    n_atoms = table.atoms or file.settings.run.least_atoms
    counts = counts_of(table.melt) if is_plain(table.melt) else whole_counts(sites_in(table.melt))
    freedom = "fixed" if file.settings.state.volume_A3 else "volume"
    if not table.fractions:
        counts = _as_in_a_crystal(
            name, counts, [crystal for crystal in crystals if not crystal.alloy]
        )
        counts = _as_in_occupancies(counts, crystals)
    melt = Phase(name, table, Atoms(), Atoms(), freedom, counts)
    if table.molecular:
        return _molecular_melt(file, melt, n_atoms)
    alike = (
        crystal
        for crystal in crystals
        if crystal.composition == melt.composition and not crystal.is_solution
    )
    # like ions must not begin side by side; one element needs no crystal
    crystal = next(alike, None) if len(counts) > 1 and not table.fractions else None
    if table.fractions and (shared := find_shared(table.melt)):
        alike = (phase for phase in crystals if not phase.alloy and has_shared(phase, shared))
        crystal = next(alike, None)
    try:
        atoms, alloy = _box_of_melt(melt, crystal, n_atoms)
    except QuorumError as error:
        raise file.error("phases", f"{name}: {error}") from error
    atoms.set_cell(atoms.cell * _MELT_EDGES, scale_atoms=True)
    melt = replace(melt, atoms=atoms, alloy=alloy)
    return melt if melt.transmutations else replace(melt, alloy=None)


def has_shared(phase: Phase, shared: Shared) -> bool:
    """Return whether a phase has these elements, at these fractions."""
    return all(
        abs(phase.composition.get(element, 0.0) - fraction) < 1e-9 for element, fraction in shared
    )


def _box_of_melt(melt: Phase, crystal: Phase | None, n_atoms: int) -> tuple[Atoms, Alloy | None]:
    """The atoms with which a melt begins, and the alloy whose formula they may round."""
    if crystal and not crystal.alloy:
        return repeated(crystal.unit, n_atoms), None
    if crystal and crystal.alloy and len(crystal.alloy.sites) > 1:
        alloy = crystal.alloy
        box = occupied(repeated(crystal.unit, n_atoms), alloy)
        sites = (merged(alloy.sites),) if alloy.sites_of_cell else alloy.sites
        return next(arrangements(box, alloy, 0)), Alloy(sites)
    if "(" in melt.table.melt and not crystal and not melt.is_solution:
        raise QuorumError(
            f'melt: "{melt.table.melt}" has parentheses, but no crystal has this composition; give '
            "the formula of the alloy, or write out the number of each element"
        )
    if is_plain(melt.table.melt) or melt.is_solution or sum(melt.counts.values()) <= n_atoms:
        return _random_alloy(melt.counts, n_atoms), None
    site = {element: Fraction(n) for element, n in melt.counts.items()}
    return _random_alloy(Counter(symbols_of(site, n_atoms)), n_atoms), Alloy((site,))


def _as_in_a_crystal(name: str, counts: dict[str, int], crystals: list[Phase]) -> dict[str, int]:
    """The atoms of a melt's formula, or those of an alloy whose cell comes nearest to it.

    Five elements cannot share 256 sites equally, and both phases need the same fractions. Two
    elements are left alone, as their phases may differ along the axis of a T–x diagram.
    """
    for crystal in crystals:
        if len(counts) > 2 and crystal.counts.keys() == counts.keys():
            n_formulas = sum(crystal.counts.values()) / sum(counts.values())
            excess = max(
                abs(crystal.counts[element] - n_formulas * counts[element]) for element in counts
            )
            if 1e-9 < excess < 1 and n_formulas >= _LEAST_FORMULAS:
                formula = crystal.unit.get_chemical_formula()
                warn(f"{name}: takes the composition of {crystal.name}, {formula}")
                return dict(crystal.counts)
    return counts


def _as_in_occupancies(counts: dict[str, int], crystals: list[Phase]) -> dict[str, int]:
    """The atoms of a melt's formula, or those of a CIF whose occupancies that formula rounds."""
    reduced = whole_counts([{element: Fraction(n) for element, n in counts.items()}])
    for crystal in (crystal for crystal in crystals if crystal.alloy and crystal.counts != reduced):
        if whole_counts(sites_in(crystal.table.formula)) == reduced:
            return dict(crystal.counts)
    return counts


def _molecular_melt(file: PhasesFile, melt: Phase, n_atoms: int) -> Phase:
    """A melt that begins as molecules on a lattice."""
    from ...structures.read import read_as_written

    path = melt.table.molecule
    try:
        if sum(melt.counts.values()) not in (2, 3):
            text = f"got {melt.table.melt}, expected a molecule of two or three atoms"
            raise QuorumError(f"melt: {text}; for larger ones take `quorum pin`")
        if n_atoms < (least := _LEAST_MOLECULES * sum(melt.counts.values())):
            raise QuorumError(f"atoms: got {n_atoms}, expected at least {least}; 600 is usual")
        one = read_as_written(file.place(path), "-1")[0] if path else known_molecule(melt.counts)
        if counts_of(found := one.get_chemical_formula()) != melt.counts:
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
