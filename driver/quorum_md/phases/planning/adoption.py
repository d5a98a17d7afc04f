"""The adoption of a crystal into which a phase of a T–x diagram has transformed or ordered."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import numpy as np
from ase import Atoms

from ...structures.symmetry import idealise, list_orbits, name_lattice, symmetry_of
from ..fit.phase_runs import PhaseRuns
from ..sampling.product import read_product
from ..sampling.sites import SHIFT, build_mean_cell
from ..search.library import list_entries
from ..search.search import name_crystal
from ..system.adopted import AdoptedCrystal
from ..system.phase import Phase
from ..system.prototypes import PROTOTYPES
from ..system.selection import FOLDER as SEARCH_FOLDER
from ..system.system import System
from .ranges import Change

MOST_ADOPTIONS = 3
_LEAST_ROTATIONS = 4  # a lower symmetry is that of a faulted or unfinished crystal


class _Product(NamedTuple):
    """A crystal that a phase has become."""

    source: Phase
    cell: Atoms  # conventional and ideal
    is_successor: bool  # the source is a compound that ends where it turns into this one


def adopt_crystal(system: System, all_runs: Sequence[PhaseRuns]) -> Change | None:
    """Return the choices with a crystal that has appeared and that the run lacks, if there is one.

    A compound that has a successor competes with it as a candidate.
    """
    if not system.may_adopt:
        return None
    products = (product for runs in all_runs for product in _list_products(runs))
    return next(filter(None, (_consider(system, product) for product in products)), None)


def _consider(system: System, product: _Product) -> Change | None:
    source, cell, is_successor = product
    choices = system.choices
    name = _find_in_run(system, cell)
    if name:
        is_new_rival = name != source.name and name not in choices.successors
        if not (is_successor and is_new_rival and source in system.phases):
            return None
        why = f"{source.name} turns into {name}; both become candidates"
    elif len(choices.adopted) < MOST_ADOPTIONS:
        name, crystal = _name_product(system, source, cell)
        # an unstable candidate may end in any wreck, and an adopted crystal in its own variants
        is_trusted = source in system.phases and source.name not in choices.adopted
        is_wanted = bool(crystal.prototype) or is_successor or is_trusted
        if not is_wanted or name in (*choices.adopted, *system.file.settings.search.leave_out):
            return None
        choices = replace(choices, adopted=choices.adopted | {name: crystal})
        symbol = symmetry_of(cell).symbol
        why = f"{source.name} turns into {name} ({symbol}), which becomes a candidate"
    else:
        return None
    if is_successor:
        others = {key: own for key, own in choices.estimates.items() if key != source.name}
        successors = choices.successors | {source.name: name}
        choices = replace(choices, successors=successors, estimates=others)
    return choices, why


def _list_products(runs: PhaseRuns) -> Iterator[_Product]:
    """Yield the products of the failed states of a crystal, and of those with another symmetry.

    A compound of the search has a successor if it has no free energy, or has lost a distortion.
    """
    phase = runs.phase
    if phase.is_melt:
        return
    is_compound = phase.has_own_sites and 0 < phase.stoichiometry < 1
    is_found = SEARCH_FOLDER in Path(phase.table.file).parts
    may_end = is_compound and is_found and phase.name not in runs.system.choices.successors
    for block in runs.store.all_blocks("state"):
        if cell := _make_ideal(read_product(block, phase.axis)):
            is_alike = math.isclose(_measure_fraction(cell, phase.axis), phase.stoichiometry)
            yield _Product(phase, cell, may_end and is_alike and not runs.anchors)
    n_rotations = len(symmetry_of(phase.lattice).rotations)
    for state in (state for state, means in runs.states.items() if means.new_symmetry):
        cell = _make_ideal(build_mean_cell(phase, runs.store.blocks("state", state)))
        if cell and len(symmetry_of(cell).rotations) >= n_rotations:
            yield _Product(phase, cell, may_end)


def _make_ideal(cell: Atoms | None) -> Atoms | None:
    """Return the conventional cell of some mean sites, unless they have hardly any symmetry."""
    if cell is None:
        return None
    # the box of the former crystal may keep the new one slightly strained
    tolerance_A = SHIFT * np.cbrt(cell.get_volume() / len(cell))
    cells = (idealise(cell, factor * tolerance_A) for factor in (1, 2))
    ideal = max(cells, key=lambda own: len(symmetry_of(own).rotations))
    return ideal if len(symmetry_of(ideal).rotations) >= _LEAST_ROTATIONS else None


def _measure_fraction(cell: Atoms, axis: Sequence[str]) -> float:
    return float(np.mean(cell.symbols == axis[1]))


def _is_same(first: Atoms, second: Atoms) -> bool:
    """Return whether two crystals have one space group, and their elements the same sites."""
    is_alike = symmetry_of(first).number == symmetry_of(second).number
    return is_alike and list_orbits(first) == list_orbits(second)


def _find_in_run(system: System, cell: Atoms) -> str:
    """Return the name of a crystal among the phases and candidates, or ""."""
    x = _measure_fraction(cell, system.axis)
    for phase in (*system.phases, *system.candidates):
        if phase.is_melt or not phase.fractions[0] - 1e-9 <= x <= phase.fractions[1] + 1e-9:
            continue
        own = phase.unit.copy()
        if x in (0, 1) and (not phase.has_own_sites or phase.aliases):  # B2 may include bcc
            own.numbers[:] = cell.numbers[0]
        if _is_same(own, cell):
            return phase.name
    return ""


def _name_product(system: System, source: Phase, cell: Atoms) -> tuple[str, AdoptedCrystal]:
    """Return a new name for a crystal, by its prototype or else its space group."""
    any_counts = dict.fromkeys(system.axis, 0)
    number = symmetry_of(cell).number
    prototypes = (*PROTOTYPES, *(entry.prototype for entry in list_entries(any_counts)))
    alike = (
        (prototype.name, prototype.built((*elements, "X")))
        for prototype in prototypes
        for elements in (system.axis, system.axis[::-1])
        if prototype.group == number
    )
    lattice = name_lattice(cell)  # D0₂₂ has the symmetry of a strained D0₃
    fitting = (
        name
        for name, own in alike
        if _is_same(own, cell) and len({lattice, name_lattice(own)} - {""}) < 2
    )
    prototype = next(fitting, "")
    name = name_crystal(prototype or f"sg{number}", Counter(cell.symbols), any_counts)
    if any(phase.name == name for phase in (*system.phases, *system.candidates)):
        name = f"{name}-hot"
    arrays = cell.cell.array, cell.get_scaled_positions()
    cell_A, scaled = (tuple(map(tuple, array.round(8).tolist())) for array in arrays)
    return name, AdoptedCrystal(source.name, prototype, (*cell.symbols,), cell_A, scaled)
