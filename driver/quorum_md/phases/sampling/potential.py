"""The potential of phases.toml, and its commands with the energy scaled towards a reference."""

import re
from collections.abc import Sequence
from itertools import pairwise

from ...lammps import scripts
from ...lammps.members import WITHOUT_MEMBERS
from ...lammps.potential import VARIABLE_CHARGES, ForceField, line_error, read_force_field
from ..system.input import PhasesFile, has_surrogate

COUPLING, REST = "quorum_coupling", "quorum_rest"  # variables of LAMMPS: λ and 1 − λ
LONE_FIX = "quorum_lone"
_LONE_STYLES = ("kim",)  # LAMMPS refuses these as parts of a hybrid style
_OF_VARIABLE_CHARGES = re.compile(r"(reaxff|comb3?|coul/streitz|coul/ctip|smtbq)(/\w+)?")
_ACCELERATED = re.compile(r"/(omp|gpu|intel)$")  # hybrid/scaled takes no such style


def read_potential(file: PhasesFile) -> ForceField:
    """The potential of phases.toml; raises `QuorumError`, also if it cannot be scaled."""
    potential = read_force_field(file, file.settings.potential, "phases")
    check_scalable(file, potential)
    if file.settings.state.nuclei == "path-integrals":
        potential.refuse_driver('nuclei = "path-integrals"')
    if has_surrogate(file):  # a script may have that keyword
        potential.refuse_driver("a surrogate")
    return potential


def check_scalable(file: PhasesFile, potential: ForceField) -> None:
    """Raise `QuorumError` for a command that keeps the potential from being scaled."""
    for line in potential.lines:
        if (word := line.words[0]) in ("python", "fix"):
            text = f"`{word}` hides a part of the potential, which is to be scaled"
            raise line_error(file, line, f"{text}; take pair styles alone")
        styles = filter(_OF_VARIABLE_CHARGES.fullmatch, line.words if word == "pair_style" else ())
        is_fixed = len(potential.table.elements) == 1 or ("checkqeq", "no") in pairwise(line.words)
        if (style := next(styles, "")) and not is_fixed:
            raise line_error(file, line, f"{style} {VARIABLE_CHARGES.format('phases')}")
        if line.words[:2] == ["pair_style", "hybrid/scaled"] and potential.has_tail:
            text = "hybrid/scaled does not scale tail corrections; write `shift yes` for `tail yes`"
            raise line_error(file, line, text)


def without_alarm(potential: ForceField) -> list[str]:
    """The commands for a path on which a model meets what it has never seen, and need not."""
    style = re.compile(r"(\s*pair_style\s+quorum\s[^#]*).*")
    return [
        style.sub(r"\1 outside ignore", command) if style.match(command) else command
        for command in potential.commands
    ]


def _is_suffix(words: Sequence[str]) -> bool:
    """True if a command, or LAMMPS's command line, turns on styles that cannot be scaled."""
    pairs = pairwise(words)
    return any(a in ("suffix", "-sf", "-suffix") and b not in ("opt", "kk") for a, b in pairs)


def has_lone_style(potential: ForceField) -> bool:
    """Return whether the pair style must be scaled by `supply_lone_style`."""
    return any(
        line.words[:2] == ["pair_style", style]
        for line in potential.lines
        for style in _LONE_STYLES
    )


def scaled_commands(potential: ForceField, reference: str = "") -> list[str]:
    """The commands with the energy times λ, plus 1 − λ times the pair style `reference`."""
    if has_lone_style(potential):
        style = "pair_style hybrid/scaled 1 zero 1" + (
            f" v_{REST} {reference}" if reference else ""
        )
        return [style, "pair_coeff * * zero", f"fix {LONE_FIX} all external pf/callback 1 1"]
    lines = [line.words for line in potential.lines if not _is_suffix(line.words)]
    lines = [
        [_ACCELERATED.sub("", word) for word in line] if "pair_" in line[0] else line
        for line in lines
    ]
    styles = {words[3] for words in lines if words[0] == "pair_coeff" and words[3:]}
    commands, style = ["suffix off"] if _is_suffix(potential.table.arguments) else [], ""
    for command, *words in lines:
        if command == "pair_style" and words[0] == "hybrid/scaled":
            style = ""
            for place in [k - 1 for k, word in enumerate(words) if word in styles]:
                commands.append(f"variable {COUPLING}_{place} equal v_{COUPLING}*({words[place]})")
                words[place] = f"v_{COUPLING}_{place}"
            words += [f"v_{REST} {reference}"] if reference else []
        elif command == "pair_style":
            is_hybrid = words[0] in ("hybrid", "hybrid/overlay")
            style = "" if is_hybrid else words[0]
            if style == "quorum":  # on the way it meets what it has never seen, and need not
                words += ["outside", "ignore"]
            parts = [f"v_{COUPLING} {word}" if word in styles else word for word in words[1:]]
            words = ["hybrid/scaled", *(parts if is_hybrid else [f"v_{COUPLING}", *words])]
            words += [f"v_{REST} {reference}"] if reference else []
        elif command == "pair_coeff" and style:
            words.insert(2, style)
        if not scripts.is_early([command, *words]):
            commands.append(" ".join([command, *words]))
    if potential.has("kspace_style"):
        commands.append(f"fix quorum_kspace all adapt 1 kspace v_{COUPLING}")
    return [*commands, WITHOUT_MEMBERS] if potential.needs_centring else commands
