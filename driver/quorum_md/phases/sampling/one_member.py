"""The commands by which one member of a committee gives the forces of a box."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

from ...base.files import CONTINUE, write_atomically, writing
from ...base.lammps_words import unquoted, words_of
from ...lammps.members import Members, scale_parts
from ...lammps.potential import ForceField
from ...lammps.scripts import path_word
from ...models.compiled import needs_kspace
from ...models.load import several
from ...models.potential import find_model
from .box import JobContext

_FILE = "member.py"
# The keywords of pair_style quorum, with the number of their values. A member keeps only some.
_KEYWORDS = {"deviation": 2} | dict.fromkeys(
    ("device", "dtype", "extensions", "kernel", "members", "driven_by", "outside", "coulomb"), 1
)
_KEPT_KEYWORDS = "device", "dtype", "extensions"


class _MemberContext(JobContext):
    def find_members(self) -> Members:
        return Members()  # the probe in the folder is that of the committee


def isolate_member(context: JobContext, member: int, folder: Path) -> JobContext:
    """Return the context of a job with one member alone. A model gets a file in this folder."""
    potential = context.potential
    members = context.comm.bcast(context.find_members() if context.comm.rank == 0 else None)
    number = members.distinct[member] if members.distinct else member
    if members.parts:
        commands = _keep_parts(potential, members.parts, number)
    else:
        model, commands = _replace_model(potential, path_word(folder / _FILE, potential.root))
        if context.comm.rank == 0:
            files = [str(find_model(name).absolute()) for name in several(model)]
            lines = "from quorum_md.models.one_member import Member", ""
            text = "\n".join([*lines, f"members = Member({files!r}, {number})", ""])
            with writing(folder, CONTINUE):
                folder.mkdir(parents=True, exist_ok=True)
            write_atomically(folder / _FILE, text)
        context.comm.bcast(None)  # no rank may look for the file before it exists
    script = "" if potential.scorer else potential.table.script
    table = replace(potential.table, script=script, driven_by="mean")
    alone = ForceField(table, potential.root, (), "", {}).followed_by(*potential.early, *commands)
    return _MemberContext(context.system, alone, context.store, context.comm, context.after_steps)


def _keep_parts(
    potential: ForceField, parts: tuple[tuple[str, ...], ...], number: int
) -> list[str]:
    """Return the commands of hybrid/scaled with one member at full weight, and the others off."""
    commands = []
    for command in potential.commands:
        words = words_of(command, keep_quotes=True)
        is_style = words[:2] == ["pair_style", "hybrid/scaled"]
        scaled = scale_parts(words, parts[number], len(parts))
        commands.append(" ".join(scaled) if is_style else command)
    others = [name for own in parts if own != parts[number] for name in own]
    commands += [f"pair_modify pair {name} compute no" for name in others]
    return [*commands, "pair_modify neigh/trim no"]


def _replace_model(potential: ForceField, file: str) -> tuple[str, list[str]]:
    """Return the model of pair_style quorum, and the commands with a Python file in its place."""
    table = potential.table
    if potential.scorer:
        style = f"pair_style quorum {file} device {table.device}"
        return table.model, [style, f"pair_coeff * * {' '.join(table.elements)}"]
    model = ""
    commands = []
    for command in potential.commands:
        words = words_of(command, keep_quotes=True)
        if words[0] != "pair_style" or "quorum" not in words:
            commands.append(command)
            continue
        place = words.index("quorum") + 1
        model, *rest = words[place:]
        words = [*words[:place], file]
        while rest and rest[0] in _KEYWORDS:
            words += rest[:2] if rest[0] in _KEPT_KEYWORDS else []
            del rest[: 1 + _KEYWORDS[rest[0]]]
        commands.append(" ".join([*words, *rest]))
    if needs_kspace(potential.root / unquoted(model)):  # Python sums the charges by itself
        commands = [command for command in commands if not command.startswith("kspace_")]
    return unquoted(model), commands
