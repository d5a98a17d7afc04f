"""The potential of phases.toml, and its commands with the energy scaled towards a reference."""

import re

from ..._material.potential import ForceField, line_error, read_force_field
from ...lammps import scripts
from .._input import PhasesFile

COUPLING, REST = "quorum_coupling", "quorum_rest"  # variables of LAMMPS: λ and 1 − λ


def read_potential(file: PhasesFile) -> ForceField:
    """The potential of phases.toml; raises `QuorumError`, also if it cannot be scaled."""
    potential = read_force_field(file, file.settings.potential, "phases")
    for line in potential.lines:
        if (word := line.words[0]) in ("if", "jump", "label", "next", "python", "include"):
            text = f"`{word}` hides which commands make the potential, which is to be scaled"
            raise line_error(file, line, f"{text}; write them out")
    return potential


def without_alarm(potential: ForceField) -> list[str]:
    """The commands for a path on which a model meets what it has never seen, and need not."""
    style = re.compile(r"(\s*pair_style\s+quorum\s[^#]*).*")
    return [style.sub(r"\1 outside ignore", x) if style.match(x) else x for x in potential.commands]


def scaled_commands(potential: ForceField, reference: str = "") -> list[str]:
    """The commands with the energy times λ, plus 1 − λ times the pair style `reference`."""
    styles = {
        line.words[3]
        for line in potential.lines
        if line.words[0] == "pair_coeff" and line.words[3:]
    }
    commands, style = [], ""
    for line in potential.lines:
        command, *words = line.words
        if command == "pair_style":
            is_hybrid = words[0] in ("hybrid", "hybrid/overlay")
            style = "" if is_hybrid else words[0]
            if style == "quorum":  # on the way it meets what it has never seen, and need not
                words += ["outside", "ignore"]
            parts = [f"v_{COUPLING} {x}" if x in styles else x for x in words[1:]]
            words = ["hybrid/scaled", *(parts if is_hybrid else [f"v_{COUPLING}", *words])]
            words += [f"v_{REST} {reference}"] if reference else []
        elif command == "pair_coeff" and style:
            words.insert(2, style)
        if command not in scripts.BEFORE_BOX:
            commands.append(" ".join([command, *words]))
    if potential.has("kspace_style"):
        commands.append(f"fix quorum_kspace all adapt 1 kspace v_{COUPLING}")
    return commands
