"""The perfect crystals of a diagram by DFT: their moments, volumes, cutoff and k-points."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import numpy as np
from ase import Atoms

from ...base.reasons import Problem
from ...lammps.cells import LEAST_MOMENT, read_magnetic_cell
from ...models.dft.guards import check_cutoff, check_same_energy, reject_results
from ...models.dft.inputs import name_of, with_mesh
from ...models.dft.labeller import N_ATTEMPTS, NeedsUser
from ...models.dft.reference import Reference, prepare_static
from ...phases.system.phase import Phase
from ...phases.system.system import System
from ...units import EV_A3_GPA
from ...verification.cells import with_volume
from ...verification.phase_cells import Start, filled, small_starts
from ..common.cells import USUAL_ATOMS, arranged, neighbour_distances_A, scaled
from ..common.labels import BaseLabels, lowest_enthalpy
from ..common.phase_cells import Static, list_static_fractions
from .input import DiagramFile

# --------------------------------------------------------------------------------------------------
# The initial magnetic moments that the files of crystals give to all phases of a diagram.


@dataclass(frozen=True)
class FileMoments:
    """Moments in μB from the files of a run file."""

    by_phase: dict[str, list[Any]] = field(default_factory=dict)  # on each site of its cell
    by_element: dict[str, float] = field(default_factory=dict)  # for all other phases

    def __bool__(self) -> bool:
        return bool(self.by_phase or self.by_element)

    def add_to(self, reference: Reference) -> Reference:
        """Return a reference method that gives these moments to its structures."""
        by_element = {**self.by_element, **reference.magnetic_moments}
        return replace(reference, magnetic_moments=by_element, site_moments=self.by_phase)

    def contradicts(self, stored: FileMoments) -> bool:
        """Return whether results with the `stored` moments are of another magnetic state."""
        sites = ((stored.by_phase.get(name, x), x) for name, x in self.by_phase.items())
        has_other_sites = any(before != now for before, now in sites)
        return has_other_sites or self.by_element != stored.by_element or bool(self) != bool(stored)


def read_file_moments(file: DiagramFile) -> FileMoments:
    """Collect the moments of all crystals; raises `QuorumError` if those of a phase are ambiguous.

    An ordered crystal keeps the moments of its file. In other phases an element has its entry in
    `magnetic_moments`, or else its mean in the first file, if the moments there are parallel.
    """
    settings = file.settings
    cells = [(path, read_magnetic_cell(file, path)) for path in settings.search.files]
    moments = FileMoments()
    for name, table in settings.phases.items():
        if table.file and (cell := read_magnetic_cell(file, table.file, bool(table.formula))):
            cells.append((table.file, cell))
            if not (table.is_alloy or table.fractions):
                moments.by_phase[name] = cell.get_initial_magnetic_moments().round(3).tolist()
    has_other_phases = bool(settings.search.formula) or len(moments.by_phase) < len(settings.phases)
    for path, cell in cells:
        if cell is None:
            continue
        if path in settings.search.files:  # so that a change is noticed before the search
            moments.by_phase[f"./{path}"] = cell.get_initial_magnetic_moments().round(3).tolist()
        for element in sorted({*cell.symbols} - settings.dft.magnetic_moments.keys()):
            values = cell.get_initial_magnetic_moments()[cell.symbols == element]
            if np.abs(values).max() < LEAST_MOMENT:
                continue
            if values.ndim == 1 and values.min() * values.max() >= 0:
                moments.by_element.setdefault(element, round(float(values.mean()), 3))
            elif has_other_phases:
                fact = f"{path} has moments of {element} that are not parallel"
                advice = f"give its moment in the other phases, as in {{ {element} = 2 }}, or 0"
                raise file.error("dft", Problem(fact, advice, "magnetic_moments"))
    return moments


# --------------------------------------------------------------------------------------------------
# The perfect crystals of a diagram by DFT: their volumes, and tests of cutoff and k-points.

_STEP, _MOST_STEPS = 1.025, 16  # factor on the lengths of perfect crystals, and its largest power
# the powers that go into a queue at once, if the lattice parameter is given or is guessed
_AROUND_GIVEN = range(-4, 5)
_AROUND_GUESS = range(-10, 7)


def static_crystals(system: System, labels: BaseLabels) -> list[Static]:
    """Each crystal, and both ends of a solution; raises `NeedsUser` if DFT seems wrong."""
    return [_static(*crystal, system, labels) for crystal in _list_crystals(system)]


def _list_crystals(system: System) -> list[tuple[Phase, float, Atoms]]:
    """Return phase, fraction and first cell of each static crystal."""
    starts = small_starts(system, USUAL_ATOMS, is_tight=True)
    crystals = []
    for phase in (x for x in system.phases if not x.is_melt):
        for fraction in list_static_fractions(phase):
            is_mixed = phase.alloy or phase.has_swaps_at(fraction)
            sites = starts[phase.name] if is_mixed else Start(phase.unit, "")
            cell = arranged(phase, sites, fraction, np.random.default_rng(0))
            crystals.append((phase, fraction, cell))
    return crystals


def submit_volumes(system: System, labels: BaseLabels) -> None:
    """In a queue, calculate in one batch all that `static_crystals` and `check_shapes` may need.

    Only the results that these ask for are kept, and count for the budget.
    """
    reference = labels.labeller.reference
    structures = build_two_shapes(system, reference)
    for phase, _, cell in _list_crystals(system):
        is_given = (phase.table.file or phase.table.lattice_A) and not any(system.pressures_GPa)
        for step in _AROUND_GIVEN if is_given and not phase.is_solution else _AROUND_GUESS:
            structures.append(
                prepare_static(reference, scaled(cell, _STEP**step), cell, phase.name)
            )
    missing = labels.labeller.missing(structures)
    if reference.is_queued and len(missing) <= labels.n_left:
        wanted = [atoms for atoms in structures if name_of(atoms) in missing]
        labels.labeller.calculate_aside(wanted, N_ATTEMPTS - 1)


def check_shapes(system: System, labels: BaseLabels) -> None:
    """Raise `NeedsUser` if a crystal has another energy in a cell of twice the length."""
    results = labels.compute_all(build_two_shapes(system, labels.labeller.reference))
    if len(results) == 2:
        check_same_energy(results[0], results[1], labels.labeller, "k_length_A")


def build_two_shapes(system: System, reference: Reference) -> list[Atoms]:
    """Return a crystal in its cell and in a doubled one, with equivalent k-points."""
    phase = min((x for x in system.phases if not x.is_melt), key=lambda x: len(x.unit))
    if phase.alloy or phase.is_solution:  # the one element of its cell may not be magnetic alone
        reference = replace(reference, magnetic_moments={})
    # between two steps, since a result with the usual mesh would have the same name
    cell = scaled(filled(phase, Start(phase.unit, ""), phase.reference_fractions[0]), _STEP**-0.5)
    repeats = np.ones(3, int)
    repeats[cell.cell.lengths().argmin()] = 2
    single, double = (prepare_static(reference, x, x, phase.name) for x in (cell, cell * repeats))
    if mesh := reference.choose_mesh(double):
        single = with_mesh(single, (repeats * mesh).tolist())
    return [single, double]


def build_volume_scan(
    system: System, statics: Sequence[Static], reference: Reference
) -> list[Atoms]:
    """Return the smallest crystal at five volumes around its own, for `check_cutoff`."""
    pairs = zip(statics, _list_crystals(system), strict=True)
    static, (phase, _, cell) = min(pairs, key=lambda pair: len(pair[1][2]))
    cell = with_volume(cell, static.volumes_A3[0], is_melt=False)
    return [
        prepare_static(reference, scaled(cell, _STEP**k), cell, phase.name) for k in range(-2, 3)
    ]


def _static(
    phase: Phase, fraction: float, cell: Atoms, system: System, labels: BaseLabels
) -> Static:
    results, volumes_A3 = dict[int, Atoms](), []
    for pressure_GPa in system.pressures_GPa:
        volumes_A3.append(_walk(cell, phase.name, pressure_GPa, results, labels))
    near = sorted(results.values(), key=lambda x: abs(np.log(x.get_volume() / volumes_A3[0])))[:5]
    check_cutoff(near, volumes_A3[0], labels.labeller)
    offsets_A3 = [x.get_volume() - volumes_A3[0] for x in near]
    curvature = 2 * np.polyfit(offsets_A3, [x.get_potential_energy() for x in near], 2)[0]
    cell = with_volume(cell, volumes_A3[0] / len(cell), is_melt=False)
    return Static(
        phase,
        fraction,
        [x / len(cell) for x in volumes_A3],
        float(abs(curvature)) * volumes_A3[0] ** 2 / len(cell),
        neighbour_distances_A(cell),
    )


def _walk(
    cell: Atoms, name: str, pressure_GPa: float, results: dict[int, Atoms], labels: BaseLabels
) -> float:
    """The volume of least enthalpy, by steps downhill until two results lie on each side of it.

    `results` has those of each power of `_STEP` that has been calculated.
    """
    reference = labels.labeller.reference
    pressure_eV_A3 = pressure_GPa / EV_A3_GPA
    lowest = 0

    def calculate(steps: Sequence[int]) -> None:
        wanted = [prepare_static(reference, scaled(cell, _STEP**k), cell, name) for k in steps]
        if len(found := labels.compute_all(wanted)) < len(wanted):
            raise NeedsUser(
                f"{labels.folder}: a perfect crystal of {name} has no result; fix what failed.txt "
                "says, remove that folder, and start again"
            )
        results.update(zip(steps, found, strict=True))

    def enthalpy_eV(step: int) -> float:
        atoms = results[step]
        return float(atoms.get_potential_energy() + pressure_eV_A3 * atoms.get_volume())

    for reach in ((0, 2, -2), (0, 1, -1, 2, -2)):
        while abs(lowest) <= _MOST_STEPS:
            centre = lowest
            steps = [centre + k for k in reach]
            calculate(steps)
            lowest = min(steps, key=enthalpy_eV)
            if lowest == centre:
                break
        else:
            reject_results(
                f"DFT gives {name} no volume of lowest energy up to lengths of "
                f"{_STEP**lowest - 1:+.0%}; check the cell and its units, or give lattice_A",
                labels.labeller,
            )
    return lowest_enthalpy([results[k] for k in steps], pressure_eV_A3)[0]
