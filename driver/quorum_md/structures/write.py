"""Writer of structures."""

import io
from collections.abc import Sequence

from ase import Atoms

from ..base.files import write_atomically
from ..base.text import PathLike


def write_frames(path: PathLike, frames: Sequence[Atoms]) -> None:
    """Write structures with their results as extended XYZ, all of them or none."""
    write_atomically(path, format_frames(frames))


def format_frames(frames: Sequence[Atoms]) -> str:
    """Return structures with their results as the text of an extended XYZ file."""
    from ase.io import write  # slow to import

    text = io.StringIO()
    write(text, list(frames), format="extxyz", parallel=False)  # one rank may be alone
    return text.getvalue()
