"""Options in i-PI's inputs, states in its checkpoints, and tables beside its output.

Options and states are processing instructions, ``<?quorum-… …?>``, which i-PI's parser ignores. So
an input with options also runs in plain i-PI, and a RESTART holds the state of this package beside
that of i-PI.
"""

import os
import re
import xml.etree.ElementTree as ET
from collections.abc import Mapping
from hashlib import sha256
from operator import methodcaller
from pathlib import Path
from typing import Any, TypeVar
from xml.sax.saxutils import escape

from ipi.utils.io import open_backup

from ..base.checks import nearest
from ..base.files import from_json, to_json, write_atomically
from ..base.run_file import from_table
from ..base.text import read_text
from ..errors import QuorumError
from . import BIAS_FILE, PES_FILE

T = TypeVar("T")

OPTIONS, STATES = ("swaps", "remd"), ("state", "models", "clients", "sha256")
_COMMENT = re.compile(r"<!--.*?-->", re.DOTALL)
_INSTRUCTION = re.compile(r"<\?quorum-(\S+?)(?:\s+(.*?))?\?>", re.DOTALL)
# atoms, cells and random numbers, which the checksum covers; users may edit the rest
_STATE = re.compile(r"<(beads|cell|prng)\b.*?</\1>", re.DOTALL)


def read_input(path: str) -> str:
    """Read an input of i-PI; raises `QuorumError` if that fails.

    In the text, ``<pes_path>quorum_ipi_pes.py</pes_path>`` (or ``…_bias.py``) gets the path of the
    driver of this installation. Environment variables ``${VARIABLE}`` in ``<parameters>`` get their
    values, because i-PI's parser cannot read the braces.
    """

    def full(match: re.Match[str]) -> str:
        """Put this installation's driver into a <pes_path>, unless it names the user's own file."""
        before, name, after = match.groups()
        ours = PES_FILE if name.endswith(PES_FILE.name) else BIAS_FILE
        # a RESTART may name the driver of another installation of this package
        users_own = os.path.isfile(name) and "quorum_md" not in Path(name).parts
        return match[0] if users_own else f"{before}{ours}{after}"

    def filled(match: re.Match[str]) -> str:
        """Fill the environment variables into <parameters>; unset ones become ``$NAME``."""
        return re.sub(r"\$\{(\w+)\}", lambda x: escape(os.environ.get(x[1], f"${x[1]}")), match[0])

    files = f"{PES_FILE.name}|{BIAS_FILE.name}"
    text = read_text(path, "an input of i-PI")
    text = re.sub(r"<parameters>.*?</parameters>", filled, text, flags=re.DOTALL)
    return re.sub(rf"(<pes_path>\s*)([^<]*(?:{files}))(\s*</pes_path>)", full, text)


def read_instructions(text: str) -> list[tuple[str, str]]:
    """List the name (without ``quorum-``) and content of each ``<?quorum-… …?>`` in an input."""
    return _INSTRUCTION.findall(_COMMENT.sub("", text))


def instruction(name: str, content: str) -> str:
    """Format the line ``<?quorum-name content?>``; *content* must not contain ``?>``."""
    return f"<?quorum-{name} {content}?>\n"


def from_words(where: str, kind: type[T], given: Mapping[str, Any]) -> T:
    """Make the dataclass *kind* from named values, given as texts or as i-PI has parsed them.

    Bad values raise a `QuorumError` that begins with *where*.
    """
    return from_table(where, kind, given)


def read_options(path: str, text: str, name: str, kind: type[T]) -> T:
    """Make the dataclass *kind* from the attributes of ``<?quorum-name …?>`` in *text*.

    Unknown options raise a `QuorumError` that names the input *path*.
    """
    instructions = read_instructions(text)
    for target, _ in instructions:
        if target not in (*OPTIONS, *STATES):
            raise QuorumError(f"{path}: <?quorum-{target}?>: unknown; {nearest(target, OPTIONS)}")
    given = " ".join(data for target, data in instructions if target == name)
    where = f"{path}: <?quorum-{name}?>"
    try:
        attributes = ET.XML(f"<options {given}/>").attrib
    except ET.ParseError as error:
        raise QuorumError(f'{where}: got {given!r}, expected name="value", each once') from error
    return from_words(where, kind, attributes)


def copy_options(text: str) -> str:
    """Extract the lines <?quorum-swaps?> and <?quorum-remd?> from an input, for its checkpoints."""
    options = [line for line in read_instructions(text) if line[0] in OPTIONS]
    return "".join(instruction(*line) for line in options)


def checksum(text: str) -> str:
    """Compute the SHA-256 of the atoms, cells and random numbers in the text of a checkpoint."""
    return sha256("".join(match[0] for match in _STATE.finditer(text)).encode()).hexdigest()


def state_line(name: str, state: Mapping[str, Any]) -> str:
    """Format *state* as the line ``<?quorum-name …?>`` for `read_state`; arrays become lists."""
    # "?>" would end the instruction
    text = to_json(state, default=methodcaller("tolist"))
    return instruction(name, text.replace(">", "\\u003e"))


def read_state(path: str, text: str, name: str) -> dict[str, Any]:
    """Read the line ``<?quorum-name …?>`` from the *text* of the checkpoint *path*.

    Returns an empty dictionary if there is no such line, and raises `QuorumError` if it is damaged.
    """
    instructions = dict(read_instructions(text))
    if name not in instructions:
        return {}
    try:
        # the first release wrote no checksum
        if "sha256" in instructions or '"has_checksum"' in instructions[name]:
            if instructions.get("sha256") != checksum(text):
                raise ValueError("beads, cell or prng have changed")
        return from_json(instructions[name])
    except ValueError as error:
        raise QuorumError(
            f"{path}: <?quorum-{name}?>: is damaged ({error}); use an earlier checkpoint, or "
            "remove this line to begin anew from these positions"
        ) from error


def file_name(simulation: Any, name: str, system: Any = None) -> str:
    """Return *name* with the prefixes that i-PI gives its files, and that of *system* if given."""
    prefix = simulation.outtemplate.prefix
    name = f"{prefix}.{name}" if prefix else name
    return f"{system.prefix}_{name}" if system is not None and system.prefix else name


def open_table(path: str, header: str, resumed_at: int) -> tuple[Any, bool]:
    """Open a table for appending rows that each begin with a step number.

    Args:
        header: text at the top of a new file.
        resumed_at: step after which the run resumes, or 0. Complete rows up to it are kept.

    Returns:
        The open file, and whether it is new.
    """
    if resumed_at and os.path.isfile(path):
        lines = Path(path).read_text(encoding="utf-8").splitlines(keepends=True)
        kept = [
            line
            for line in lines
            if line[0] == "#" or (line[-1] == "\n" and int(line.split()[0]) <= resumed_at)
        ]
        write_atomically(path, "".join(kept))
        return open(path, "a", encoding="utf-8"), False
    file = open_backup(path, "w")
    file.write(header)
    return file, True
