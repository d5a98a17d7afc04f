"""Notes on alloys: their compositions, their boxes, and the melting ranges that they lack."""

from __future__ import annotations

from collections.abc import Container, Iterator
from typing import Any

import numpy as np

from ...base.elements import counts_of, mass_Da
from ...structures.composition import Composition
from ..fit.fitted_diagram import FittedDiagram
from ..system.phase import Phase
from ..system.system import System

_CONVERTED = (0.1, 0.25, 0.5, 0.75, 0.9)  # fractions x of a T–x diagram that a note gives in wt%


def _find_composition(system: System, phase: Phase) -> Composition | None:
    """The composition of a solid or molten alloy; None for an element, compound or solution."""
    if phase.is_solution or phase.molecule or len(phase.counts) < 2:
        return None
    if not phase.is_melt:
        if phase.alloy:
            return Composition(phase.alloy.sites)
        return Composition([phase.counts], has_sites=False) if phase.is_one_arrangement else None
    crystals = [
        other
        for other in system.phases
        if not other.is_melt and other.composition == phase.composition
    ]
    if crystals and not any(_find_composition(system, crystal) for crystal in crystals):
        return None
    return Composition([phase.counts], has_sites=False)


def alloy_numbers(system: System, phase: Phase) -> dict[str, Any] | None:
    """The composition of a phase for JSON; None unless it is an alloy of one composition."""
    composition = _find_composition(system, phase)
    return composition.numbers() if composition else None


def describe_compositions(system: System, left_out: Container[str] = ()) -> Iterator[str]:
    """Write the atomic and weight per cent of each alloy, and which elements share a site."""
    shown = []
    for phase in sorted(system.phases, key=lambda other: other.is_melt):
        composition = _find_composition(system, phase)
        if composition and not (phase.is_melt and phase.composition in shown):
            shown.append(phase.composition)
            yield composition.describe(phase.name)
    if system.axis:
        yield _describe_axis(system, left_out)


def _describe_axis(system: System, left_out: Container[str]) -> str:
    """Write what x means, in weight per cent too, and on which sites the elements mix."""
    first_Da, second_Da = (
        sum(n * mass_Da(element) for element, n in counts_of(formula).items())
        for formula in system.components
    )
    percents = (100 * x * second_Da / (x * second_Da + (1 - x) * first_Da) for x in _CONVERTED)
    is_pseudo_binary = system.components != system.axis
    clauses = [
        f"x counts {'formula units' if is_pseudo_binary else 'atoms'}: "
        f"{', '.join(map(str, _CONVERTED))} are "
        f"{', '.join(f'{percent:.3g}' for percent in percents)} wt% of "
        f"{system.components[1]}"
    ]
    crystals = [
        phase
        for phase in system.phases
        if phase.is_solution and not (phase.is_melt or phase.name in left_out)
    ]
    if names := ", ".join(crystal.name for crystal in crystals if not crystal.is_ordered):
        shares = f"{' and '.join(system.axis)} share one sublattice"
        clauses.append(
            f"{shares if is_pseudo_binary else 'both elements share all sites'} of {names}"
        )
    if names := ", ".join(crystal.name for crystal in crystals if crystal.is_ordered):
        clauses.append(f"antisites give the range of {names}; vacancies are only estimated")
    return "; ".join(clauses)


def _describe_order(phase: Phase) -> str:
    if phase.finds_order:
        return "has its order in equilibrium"
    has_sublattices = phase.alloy and len(phase.alloy.sites) > 1
    return "is random within each sublattice" if has_sublattices else "is the random alloy"


def box_notes(system: System) -> Iterator[str]:
    """Notes on the composition of each alloy, and on what its box stands for."""
    yield from describe_compositions(system)
    for phase in (phase for phase in system.phases if phase.alloy):
        kind = _describe_order(phase)
        start = f"the box of {phase.name}" if phase.is_melt else f"{phase.name} {kind}; its box"
        rounding = (
            ", and is corrected to the fractions of its formula" if phase.transmutations else ""
        )
        yield f"{start} has {phase.atoms.get_chemical_formula()}{rounding}"


def alloy_notes(diagram: FittedDiagram) -> Iterator[str]:
    """Remarks on compositions, on random alloys, and on T₀."""
    left_out = [runs.phase.name for runs in diagram.all_runs if runs.is_dispensable]
    yield from describe_compositions(diagram.system, left_out)
    for runs in (runs for runs in diagram.all_runs if runs.phase.is_quenched and runs.anchors):
        n_periods = sum(anchor.n_periods for anchor in runs.anchors.values())
        scatter_meV = 1e3 * runs.scatter_eV
        yield (
            f"{runs.phase.name} {_describe_order(runs.phase)}: G has the ideal entropy of "
            f"mixing, and is the mean of {n_periods} arrangements, which scatter by "
            f"{scatter_meV:.2g} meV"
        )
    if any(point.is_t0 for point in diagram.transitions):
        note = "at T₀ two phases of the same composition have the same G"
        if any(phase.is_melt for phase in diagram.system.phases) and not diagram.partitions:
            note += "; that of melting lies between solidus and liquidus, which melting_range in "
            note += "[goal] adds"
        yield note
    if diagram.melting_ranges and len(diagram.phases) > 2:
        yield "a melting range leaves out all other crystals, of which some may form first"


def alloy_shortfalls(diagram: FittedDiagram) -> Iterator[str]:
    """Sentences on the melting ranges that a finished run lacks."""
    if diagram.system.file.settings.goal.melting_range and not diagram.partitions:
        yield "there is no melting range, as T₀ of the alloy and its melt is not within the range"
    for found in diagram.melting_ranges:
        lacking = (end for end in (found.solidus, found.liquidus) if np.isnan(end.mean))
        yield from (f"the {end.origin.name} is not found" for end in lacking)
    for partition in (partition for partition in diagram.partitions if not partition.melting_range):
        phases, why = (partition.crystal, partition.melt), "no composition of the other phase fits"
        if failed := next((expansion for expansion in phases if expansion.failed), None):
            why = f"{failed.phase.name} fails with swaps: {failed.failed[-1]['change']}"
        yield f"{phases[0].phase.name}: has no melting range ({why}); only T₀ can be given"
