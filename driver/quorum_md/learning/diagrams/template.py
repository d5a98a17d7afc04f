"""The phases.toml that `quorum new phases --formula` writes."""

from __future__ import annotations

import json
import re
from dataclasses import fields
from pathlib import Path

from ...base.elements import split_system
from ...base.run_file import InputFile
from ...errors import QuorumError
from ...lammps.cells import COMPOUNDS
from ...phases.system.input import PhasesInput, PhasesPotential, PhaseTable, StateTable
from ...phases.system.prototypes import elements_in, prototypes_of
from ...phases.system.system import system_of
from ...structures.composition import is_in_percent


def for_formula(template: str, formula: str, structure: str, has_k_points: bool) -> str:
    """The text of a template for a formula; raises `QuorumError` if no crystal is known for it.

    With a `structure`, that lattice and its melt take the place of the search.
    """
    if not has_k_points:
        template = re.sub(r"(?m)^(k_length_A|# magnetic_moments|# command) .*\n", "", template)
        template = re.sub(r"(?m) +# on this machine; or .*", "", template)
    if structure:
        lines = [_format_phase(*pair) for pair in make_lattice_phases(formula, structure).items()]
        return re.sub(r"(?s)\[search\].*?\n\n", "\n".join(["[phases]", *lines, "\n"]), template)
    if is_in_percent(formula) or not any(prototypes_of(elements_in(formula))):
        raise QuorumError(
            f"formula: no prototype fits {formula}; for a random alloy add --structure fcc, or "
            "take another formula and put your cell into [phases]"
        )
    return template.replace('formula = "Cu"'.ljust(32), f'formula = "{formula}"'.ljust(31) + " ")


def make_lattice_phases(formula: str, structure: str) -> dict[str, PhaseTable]:
    """A lattice with its melt; for "Cu-Ag" at all compositions."""
    formula = "-".join(split_system(formula))
    fractions = (0.0, 1.0) if "-" in formula and not is_in_percent(formula) else ()
    text = "".join(elements_in(formula)) if fractions else formula
    if fractions and structure in COMPOUNDS:
        raise QuorumError(f"structure: {structure} is no solution; give the formula of a compound")
    crystal = PhaseTable(structure, text, fractions=fractions)
    phases = {structure: crystal, "melt": PhaseTable(melt=crystal.formula, fractions=fractions)}
    settings = PhasesInput(PhasesPotential("model.pt"), phases, state=StateTable((1000.0, 1300.0)))
    system_of(InputFile("phases.toml", settings, Path.cwd()))  # raises if it cannot be built
    return phases


def _format_phase(name: str, phase: PhaseTable) -> str:
    """Return a phase on one line, as the manual writes it; tomli-w would give it a table."""
    given = (field for field in fields(phase) if getattr(phase, field.name) != field.default)
    entries = (f"{field.name} = {json.dumps(getattr(phase, field.name))}" for field in given)
    return f"{name} = {{ {', '.join(entries)} }}"
