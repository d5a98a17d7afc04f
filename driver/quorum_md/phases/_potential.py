"""The potential as commands of LAMMPS: as the user gave it, and scaled towards a reference."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from typing import Any

from ..errors import QuorumError
from ..lammps import scripts
from ..lammps.scripts import Line
from ..models.compiled import _needs_kspace
from ..models.potential import find_model
from ._input import PhasesFile
from ._system import Phase

COUPLING, REST = "quorum_coupling", "quorum_rest"  # variables of LAMMPS: λ and 1 − λ


@dataclass(frozen=True)
class Potential:
    """The commands of a potential, with included files written out."""

    name: str  # of the script or the model
    lines: tuple[Line, ...]
    files: dict[str, str]  # SHA-256 of the files that they name

    @property
    def early(self) -> list[str]:
        """Commands that come before the box."""
        return [line.text for line in self.lines if line.words[0] in scripts.BEFORE_BOX]

    @property
    def commands(self) -> list[str]:
        """Commands that come after the box."""
        return [line.text for line in self.lines if line.words[0] not in scripts.BEFORE_BOX]

    @property
    def has_model(self) -> bool:
        """True if `pair_style quorum` is a part of it."""
        return any(x.words[0] == "pair_style" and "quorum" in x.words for x in self.lines)

    @property
    def without_alarm(self) -> list[str]:
        """`commands` for a way on which a model meets what it has never seen, and need not."""
        style = re.compile(r"(\s*pair_style\s+quorum\s[^#]*).*")
        return [style.sub(r"\1 outside ignore", x) if style.match(x) else x for x in self.commands]

    @property
    def is_model_alone(self) -> bool:
        """True if the energy is that of pair_style quorum, and nothing else."""
        styles = [line.words[:2] for line in self.lines if line.words[0].endswith("_style")]
        return styles == [["pair_style", "quorum"]]

    @property
    def mass_commands(self) -> list[str]:
        return [" ".join(line.words) for line in self.lines if line.words[0] == "mass"]

    @property
    def has_tail(self) -> bool:
        return any(re.search(r"^pair_modify\b.*\btail\s+yes", x.text) for x in self.lines)

    @property
    def models(self) -> dict[str, str]:
        """Names of the model files by their SHA-256."""
        return {digest: name for name, digest in self.files.items() if name.endswith(".pt")}

    def scaled(self, reference: str = "") -> list[str]:
        """The commands with the energy times λ, plus 1 − λ times the pair style `reference`."""
        styles = {
            line.words[3] for line in self.lines if line.words[0] == "pair_coeff" and line.words[3:]
        }
        commands, style = [], ""
        for line in self.lines:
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
        if any(line.words[0] == "kspace_style" for line in self.lines):
            commands.append(f"fix quorum_kspace all adapt 1 kspace v_{COUPLING}")
        return commands

    def fixed(self, file: PhasesFile, phase: Phase) -> dict[str, Any]:
        """The input that must stay the same in all runs of a phase."""
        settings = file.settings
        lines = (line for line in self.lines if line.words[0] not in ("timestep", "mass"))
        table = settings.potential
        law = scripts.law_of(lines), sorted(self.files.values()), table.units, table.elements
        return {
            "atoms": phase.n_atoms,
            "volume_A3": settings.state.volume_A3,  # before the structure, which changes with it
            "structure": phase.identity(),
            "potential": hashlib.sha256(repr(law).encode()).hexdigest()[:16],
            "seed": settings.run.seed,
            "timestep_factor": settings.run.timestep_factor,
        }


def read_potential(file: PhasesFile) -> Potential:
    """The potential of phases.toml; raises `QuorumError`."""
    table = file.settings.potential
    scripts.check_folder(file)
    lines = _of_script(file) if table.script else _of_model(file)
    files = scripts.named_files(file.place, lines)
    lines += [Line(file.path, k, f"mass {k} {x!r}") for k, x in enumerate(table.masses_Da, 1)]
    return Potential(table.script or table.model, tuple(lines), files)


def _of_script(file: PhasesFile) -> list[Line]:
    table = file.settings.potential
    lines = scripts._checked_potential(file, "phases", ("pair_style",))
    for line in lines:
        word = line.words[0]
        is_unread = word == "include" and not file.place(line.words[-1]).is_file()
        if word in ("if", "jump", "label", "next", "python") or is_unread:
            raise file.error(
                "potential",
                f"script: {line.file}, line {line.number}: `{word}` hides which commands make the "
                "potential, which is to be scaled; write them out",
            )
        if word == "set" and "charge" in line.words and table.atom_style != "charge":
            text = f"script: {line.file}, line {line.number}: sets charges"
            raise file.error("potential", f'{text}; add atom_style = "charge" to this table')
    return [line for line in lines if line.words[0] != "include"]


def _of_model(file: PhasesFile) -> list[Line]:
    table = file.settings.potential
    word = f'"{table.model}"'  # several files, or a pattern
    if file.place(table.model).is_file():
        word = scripts.path_word(file.place(table.model), file.root)
    elif not set(" *") & set(table.model):
        try:
            find_model(table.model)
        except QuorumError as error:
            raise file.error("potential", f"model: {error}") from error
    commands = [f"pair_style quorum {word}", f"pair_coeff * * {' '.join(table.elements)}"]
    if _needs_kspace(file.place(table.model)):
        if table.atom_style != "charge":
            raise file.error(
                "potential", 'model: has charges; add atom_style = "charge" to this table'
            )
        commands.append("kspace_style pppm 1e-5")
    return [Line(file.path, number, text) for number, text in enumerate(commands, 1)]
