"""The cells of a loop, and all checks that need no calculation."""

from __future__ import annotations

import math
from dataclasses import dataclass, replace

import numpy as np
from ase import Atoms

from ...base.native import installed_version
from ...base.reasons import Problem, problem_in
from ...errors import QuorumError, warn
from ...lammps.cells import check_melt, sites_of
from ...models.dft.inputs import K_POINTS, mesh_of
from ...pinning.crystal import check_interface
from ...structures.composition import Composition
from ..common.cells import k_points, large_cell, scaled, small_cells
from ..common.committee import CRYSTAL
from ..common.programs import check_engine_and_folder, check_mpi
from ..common.tables import make_reference
from .alloy import Alloy, alloy_of
from .crystal import barostat_of, is_crystal_of, read_cell, read_sublattices
from .input import MELTING_POINT, TRANSITION, LearnFile, warn_of_unused_keys
from .observable import resolved_observable
from .runs.by_phases import first_obstacle

RUN_ATOMS, BOX_ATOMS = 64, 500  # smallest numbers in runs of a crystal, and beside its melt
_MELT_ATOMS = 16  # smallest number in a cell of a melt
_LONGEST_STEP_OF_HYDROGEN_FS = 1.0  # its bonds vibrate with periods of 8 to 11 fs
_MOST_OFF = 0.05  # relative difference of a fraction in the runs from that of the formula


@dataclass(frozen=True)
class Plan:
    """The cells that a loop works with. Those for DFT have their k-points in `info`."""

    cell: Atoms  # of the user
    cells: list[Atoms]  # for DFT, the nearest to a cube first
    checked: Atoms  # for the verification
    crystal: Atoms  # for the runs; of an alloy one arrangement, where the others have the sites
    observables: dict[str, str]  # each name as `analysis.average` takes it
    barostat: str  # as from `barostat_of`
    alloy: Alloy | None
    second: Plan | None = None  # of the second crystal of a transition

    @property
    def runs_in_words(self) -> str:
        """The atoms of the runs, for the user."""
        if MELTING_POINT in self.observables:
            return "runs of the crystal and its melt"
        if TRANSITION in self.observables:
            return "runs of both crystals"
        text = f"runs of {self.crystal.get_chemical_formula()}"
        return f"{text}, in which {', '.join(self.alloy.elements)} mix" if self.alloy else text

    def scaled(self, factor: float) -> Plan:
        """The plan with all lengths multiplied by a factor."""
        cell, checked, crystal = (
            scaled(x, factor) for x in (self.cell, self.checked, self.crystal)
        )
        cells = [scaled(x, factor) for x in self.cells]
        return replace(self, cell=cell, cells=cells, checked=checked, crystal=crystal)


def make_plan(file: LearnFile) -> Plan:
    """The cells of learn.toml; raises `QuorumError` if they or the observable cannot be used."""
    cell, dft, structure = read_cell(file), file.settings.dft, file.settings.structure
    if file.settings.average.transition and (structure.formula or structure.phase == "melt"):
        key = "formula" if structure.formula else "phase"
        problem = f"{key}: is not for a {file.settings.average.transition}; remove it"
        raise file.error("structure", problem)
    check_melt(file, "structure", cell)
    if file.settings.transition.has_crystal:
        return _of_two_crystals(file, cell, read_cell(file, "transition"))
    cells, checked = _for_dft(file, cell, "dft")
    plain = sites_of(cell)
    crystal, goal = large_cell(plain, structure.atoms or RUN_ATOMS), file.settings.goal
    barostat, alloy = "iso" if structure.phase == "melt" else barostat_of(crystal, cell), None
    if goal not in ("crystal", "alloy") and len(cells[0]) < _MELT_ATOMS:
        problem = f"atoms: got {dft.atoms}, but a melt needs cells of {_MELT_ATOMS} atoms or more"
        raise file.error("dft", problem)
    if goal == "melting point":
        method = file.settings.transition.method
        if method != "phases":
            _check_box(file, plain)
        elif obstacle := first_obstacle(file.settings, {CRYSTAL: cell}):
            raise file.error(
                "transition", f"method: {obstacle}; remove it, so that interface pinning is used"
            )
        return Plan(cell, cells, checked, crystal, {MELTING_POINT: MELTING_POINT}, barostat, None)
    if structure.formula:
        alloy, crystal = _alloy_in(file, cell, cells[0], crystal)
    observables = {x: resolved_observable(file, x, crystal) for x in file.settings.average.names}
    return Plan(cell, cells, checked, crystal, observables, barostat, alloy)


def find_composition(file: LearnFile) -> Composition | None:
    """Return the composition of the runs of an alloy; None for another material."""
    structure = file.settings.structure
    if not structure.formula:
        return None
    plan = make_plan(file)
    assert plan.alloy is not None
    return plan.alloy.measure_composition(plan.crystal, structure.phase == "melt")


def describe_alloy(file: LearnFile) -> list[str]:
    """Return a sentence on the composition and the sites of an alloy; none for another material."""
    composition = find_composition(file)
    return [composition.describe("the alloy")] if composition else []


def _for_dft(file: LearnFile, cell: Atoms, table: str) -> tuple[list[Atoms], Atoms]:
    """The cells for the fits, and that of the verification, with the k_points of a table."""
    dft = file.settings.dft
    if len(cell) > dft.atoms:
        problem = f"atoms: got {dft.atoms}, but the cell has {len(cell)}; give as many"
        raise file.error("dft", problem)
    cells = _sampled(file, table, cell, small_cells(cell, dft.atoms))
    if len(cells[0]) < 2:
        raise file.error("dft", "atoms: got 1, expected 2 or more: one atom has no forces")
    if not dft.check_atoms:
        return cells, cells[0]
    return cells, _sampled(file, table, cell, [large_cell(cell, dft.check_atoms)])[0]


def _of_two_crystals(file: LearnFile, first: Atoms, second: Atoms) -> Plan:
    """The plan of a transition between two crystals."""
    table, first_title = file.settings.transition, file.title_of("structure", "")
    given = f"file: {table.file}" if table.file else f"structure: {table.structure}"
    formulas = [cell.get_chemical_formula(empirical=True) for cell in (first, second)]
    if formulas[0] != formulas[1]:
        problem = f"{given} has {formulas[1]}, expected {formulas[0]} as in {first_title}"
        raise file.error("transition", problem)
    if is_crystal_of(first, second) or is_crystal_of(second, first):
        problem = f"{given} has the crystal of {first_title}; give the other one"
        raise file.error("transition", problem)
    plans = []
    for cell, name in ((first, "dft"), (second, "transition")):
        crystal = large_cell(sites_of(cell), RUN_ATOMS)
        cells, checked = _for_dft(file, cell, name)
        observables = {TRANSITION: TRANSITION}
        plans.append(
            Plan(cell, cells, checked, crystal, observables, barostat_of(crystal, cell), None)
        )
    if obstacle := first_obstacle(
        file.settings, dict(zip(table.names, (first, second), strict=True))
    ):
        raise file.error("transition", f"{obstacle}; two crystals have no other method")
    return replace(plans[0], second=plans[1])


def _alloy_in(file: LearnFile, cell: Atoms, small: Atoms, large: Atoms) -> tuple[Alloy, Atoms]:
    """The alloy of learn.toml, and the arrangement in a large cell with which its runs begin."""
    structure = file.settings.structure
    try:
        alloy = alloy_of(
            structure.formula, cell, structure.magnetic_moments, read_sublattices(file)
        )
    except QuorumError as error:
        raise file.error("structure", str(error)) from error
    if (n_sites := len(alloy.sites(small))) < 2 * len(alloy.elements):
        n_atoms = 2 * len(alloy.elements) * len(small) / n_sites
        raise file.error(
            "dft",
            f"atoms: cells of {len(small)} atoms have too few arrangements of "
            f"{len(alloy.elements)} elements; give {len(cell) * math.ceil(n_atoms / len(cell))} "
            "or more",
        )
    if len(alloy.sites(large)) >= len(alloy.elements):
        large = alloy.arranged(large, np.random.default_rng([file.settings.run.seed, 4000]))
    parts = alloy.fractions_in(large)
    if any(abs(parts[x] - part) > _MOST_OFF * part for x, part in alloy.fractions.items()):
        raise file.error(
            "structure",
            Problem(
                f"a run of {len(large)} atoms cannot have the composition {structure.formula}",
                f"give more than {len(large)}",
                "atoms",
            ),
        )
    return alloy, sites_of(large)


def _sampled(file: LearnFile, table: str, cell: Atoms, supercells: list[Atoms]) -> list[Atoms]:
    """Supercells that can have the k-points of a table, with these in `info`."""
    dft, mesh, fitting = file.settings.dft, getattr(file.settings, table).k_points, []
    if not mesh:
        return supercells
    for supercell in supercells:
        points = k_points(cell, mesh, supercell)
        if points is not None and (not dft.only_meshes or mesh_of(points)):
            supercell.info[K_POINTS] = points
            fitting.append(supercell)
    if not fitting:
        problem = f"no cell of {len(supercells[0])} atoms can have those of {[*mesh]}"
        n_cells = len(supercells[0]) // len(cell)
        cure = f"give multiples of {n_cells}"
        if dft.only_meshes:
            problem, cure = f"{problem} as a mesh", f"{cure}, or another number of atoms"
        raise file.error(table, Problem(problem, cure, "k_points"))
    return fitting


def _check_box(file: LearnFile, cell: Atoms) -> None:
    """Raise `QuorumError` if the crystal has no box in which its interface can be pinned."""
    try:
        check_interface(cell, file.settings.structure.interface)
    except QuorumError as error:
        raise file.error("structure", problem_in(error)) from error


def check_programs(file: LearnFile) -> None:
    """Raise `QuorumError` if DFT, the engine or the folder of the output cannot be used."""
    run = file.settings.run
    warn_of_unused_keys(file)
    _warn_of_long_step(file)
    try:
        make_reference(file).code.check(file.folder / "dft" / "name")
    except QuorumError as error:
        raise file.error("dft", str(error)) from error
    if run.engine == "i-pi" and not installed_version("ipi"):
        raise file.error(
            "run", Problem("i-PI is not installed", "run `pip install 'quorum-md[ipi]'`", "engine")
        )
    check_engine_and_folder(file, run.engine == "lammps")
    if run.engine == "lammps" and file.settings.average.transition:
        check_mpi(file)


def _warn_of_long_step(file: LearnFile) -> None:
    """Warn of a time step with which runs of hydrogen explode, however good the committee is."""
    step_fs = file.settings.run.timestep_fs
    if step_fs > _LONGEST_STEP_OF_HYDROGEN_FS and "H" in read_cell(file).symbols:
        fact = f"got {step_fs:g}, expected {_LONGEST_STEP_OF_HYDROGEN_FS:g} or less with hydrogen"
        warn(str(file.error("run", Problem(fact, "give 0.5", "timestep_fs"))))
