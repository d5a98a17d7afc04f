"""The commands that LAMMPS has run, from their echo in its log.

There, variables have their values, and included files, branches and OpenKIM's models are resolved.
"""

from __future__ import annotations

import atexit
import re
import shutil
import tempfile
from collections.abc import Sequence
from itertools import pairwise
from pathlib import Path

from ..base.lammps_words import words_of
from ..base.reasons import problem_in
from ..errors import QuorumError
from .replica import LammpsError, Replica

_OF_POTENTIAL = re.compile(
    r"(pair|kspace)_(style|coeff|modify)|(neigh|comm)_modify|neighbor|comm_style|mass|set|group"
    r"|dielectric|special_bonds|variable|labelmap|suffix|plugin|compute|fix"
)
_KIM_FOLDER = re.compile(r"[^\s\"']*/kim-[a-z-]+-directory-\w+")


def read_echo(replica: Replica) -> list[list[str]]:
    """Return the commands in a replica's log that may define a potential, as lists of words.

    Type labels in `pair_coeff` are replaced by type numbers. All ranks of the replica must call
    this.
    """
    replica.lmp.flush_buffers()
    text = replica.log.read_text(errors="replace") if replica.comm.rank == 0 else ""
    commands = []
    numbers: dict[str, str] = {}  # of the types, by their labels
    lines = iter(replica.comm.bcast(text).splitlines())
    for line in lines:
        words = words_of(line, keep_quotes=True)
        # a command is echoed again after each substitution
        is_resolved = not any("$" in x and x[0] not in "\"'" for x in words)
        if is_resolved and words[:1] == ["print"] and ("screen", "no") not in pairwise(words):
            next(lines, "")  # its text may look like a command
        if not (words[1:] and _OF_POTENTIAL.fullmatch(words[0]) and is_resolved):
            continue
        if words[:2] == ["labelmap", "atom"]:
            numbers |= dict(zip(words[3::2], words[2::2], strict=False))
        elif words[0] == "pair_coeff":
            words[1:3] = [numbers.get(x, x) for x in words[1:3]]
        commands.append(words)
    return commands


def write_out(
    name: str, head: Sequence[str], text: str, n_types: int, arguments: tuple[str, ...]
) -> list[str]:
    """Run a script in a dummy box, and return the commands of its potential as LAMMPS ran them.

    Only this rank takes part. Raises `QuorumError` if LAMMPS refuses the script.

    Args:
        name: Name of the script, for error messages.
        head: Commands that come before the box.
        text: The script that follows the box.
        n_types: Number of atom types.
        arguments: Options for LAMMPS's command line.
    """
    from mpi4py import MPI

    box = ["region quorum_box block 0 30 0 30 0 30", f"create_box {n_types} quorum_box"]
    with tempfile.TemporaryDirectory(prefix="quorum-") as folder:
        replica = Replica(MPI.COMM_SELF, name, Path(folder, "log"), {}, arguments)
        try:
            replica.open()
            for command in (*head, *box, "create_atoms 1 single 1 1 1"):
                replica.execute(command)
            n_before = len(read_echo(replica))
            replica.run_text(text)
            script = "\n".join(map(" ".join, read_echo(replica)[n_before:]))
            return _keep_kim_files(script).splitlines()
        except LammpsError as error:  # without the advice to read that log
            raise QuorumError(problem_in(error).fact) from error
        finally:
            replica.close()


def _keep_kim_files(script: str) -> str:
    """Copy the OpenKIM folders that script text names, and return it with the copies' paths.

    OpenKIM removes its folders when LAMMPS closes, whereas the copies last until Python exits.
    """
    for folder in {*_KIM_FOLDER.findall(script)}:
        copy = tempfile.mkdtemp(prefix="quorum-")
        atexit.register(shutil.rmtree, copy, ignore_errors=True)
        script = script.replace(folder, shutil.copytree(folder, copy, dirs_exist_ok=True))
    return script
