"""Search for complete frames in text files: xyz of any program, and LAMMPS dumps.

Empty lines between frames are allowed. Incomplete frames of killed runs are skipped with a note.
"""

import re
from collections.abc import Callable, Iterator
from itertools import chain, islice
from pathlib import Path
from typing import NamedTuple

from ..base.text import PathLike, decode_head, lines_of, read_head
from ..errors import QuorumError
from .dft_outputs import is_cp2k_folder
from .formats import BadHeader, Format, FrameHeader, LammpsFormat, Unusable, XyzFormat, shown
from .training_sets import dpdata_format

REPAIR = "the file is damaged there, repair or cut it"
_CUT_SHORT = "the last frame is cut short and was left out"
_OF_VASP = re.compile(r"POSCAR|CONTCAR|XDATCAR")  # files whose first line may be a number


class RawFrame(NamedTuple):
    """Complete frame whose atoms are not parsed yet."""

    header: FrameHeader
    line: int  # number of the line with its header
    rows: str  # lines with its atoms


def frame_format(path: PathLike) -> str:
    """Format of a file for `scan`: "xyz", or "dump" for LAMMPS; "" for others, which ASE reads."""
    if dpdata_format(path) or is_cp2k_folder(path):
        return ""
    head = read_head(path, "a file of structures")
    if not head.strip():
        raise QuorumError(f"{path}: is empty; expected structures")
    if _OF_VASP.search(Path(path).name):
        return ""
    # a full disk may leave zeros, which `scan` refuses; ASE would read them
    lines = decode_head(head.lstrip(b"\0")).replace("\0", "").lstrip().splitlines()
    if not lines:
        raise QuorumError(f"{path}: begins with nothing but blanks or zeros; {REPAIR}")
    first = lines[0].strip()
    if first.startswith("ITEM:"):
        return "dump"
    return "xyz" if first.isascii() and first.isdecimal() else ""


def scan(
    path: PathLike,
    note: Callable[[str], None],
    units: str | Callable[[], str | None] | None = None,
    grows: bool = True,
) -> Iterator[RawFrame]:
    """Find all complete frames, in the order of the file.

    Args:
        path: path of a file that has a `frame_format`.
        note: function that gets a sentence about each frame that is skipped.
        units: `units` of the LAMMPS script, or a function that finds them if a dump has none;
            for xyz see `XyzFormat`.
        grows: whether a run may still write the file. A last line without a line break may then be
            cut within a number. Files from editors may also lack this line break.

    Raises:
        QuorumError: a header cannot be parsed, the file is damaged in the middle, or it has no
            positions.
    """
    lines = lines_of(path, "xyz, extxyz or a LAMMPS dump")
    number, line = 1, next(lines, "")
    kind: Format | None = None
    while line:
        if not line.strip():
            number, line = number + 1, next(lines, "")
            continue
        if kind is None:
            stated = None if callable(units) else units
            kind = LammpsFormat(units) if line.startswith("ITEM:") else XyzFormat(stated)
        if not kind.starts_frame(line):  # after empty lines
            begin, stray = number, line
            while line and not kind.starts_frame(line):
                number, line = number + 1, next(lines, "")
            if not line:
                raise QuorumError(
                    f"{path}, line {begin}: got {shown(stray)}, expected a frame; {REPAIR}"
                )
            note(f"what stands at line {begin} belongs to no frame, and was left out")
            continue
        head = kind.header_lines(line, lines)
        if not head[-1].endswith("\n"):
            note(_CUT_SHORT)
            return
        try:
            header = kind.header(head)
        except BadHeader as error:
            raise QuorumError(f"{path}, line {number}: {error}; {REPAIR}") from error
        except Unusable as error:
            raise QuorumError(f"{path}: {error}") from error
        rows, after = list(islice(lines, header.n_atoms)), next(lines, "")
        last = rows[-1] if 0 < len(rows) == header.n_atoms else ""
        whole = bool(last.strip()) and (last.endswith("\n") or not grows)
        follows = not after.strip() or kind.starts_frame(after)
        if whole and follows and len(last.split()) >= header.columns.count:
            yield RawFrame(header, number, "".join(rows))
            number, line = number + len(head) + len(rows), after
            continue
        # search for frames that a restart has appended
        begin, lines = number, chain(head[1:], rows, [after], lines)
        number, line = number + 1, next(lines, "")
        while line and not kind.starts_frame(line):
            number, line = number + 1, next(lines, "")
        if line:
            note(f"a broken frame at line {begin}, as of a killed run, was left out")
        elif follows or not whole:
            note(_CUT_SHORT)
        else:
            raise QuorumError(
                f"{path}, line {begin + len(head) + len(rows)}: {shown(after)} after a frame of "
                f"{header.n_atoms} atoms; {REPAIR}"
            )
