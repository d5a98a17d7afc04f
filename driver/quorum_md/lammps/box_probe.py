"""The probe of a run file's potential in a box, and the file in which a folder keeps it."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any, NamedTuple

import numpy as np

from ..base.files import CONTINUE, to_json, write_atomically, writing
from ..errors import QuorumError
from .box import Frame
from .probe import FILE, FORMAT, RESTORE, Probe


class ProbedFrame(NamedTuple):
    """A frame before it was rattled, with the results of a potential."""

    frame: Frame
    probe: Probe

    def write(self, folder: Path) -> None:
        """Write the frame and its probe to probe.json in `folder`, which is created if needed."""
        frame: dict[str, Any] = {key: x.tolist() for key, x in self.frame._asdict().items()}
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        write_atomically(folder / FILE, to_json(FORMAT.stamped(frame | self.probe.as_json())))

    def check_same(self, probe: Probe, folder: Path) -> None:
        """Raise `QuorumError`, citing `folder`, if a new probe shows a different potential."""
        if change := probe.describe_change(self.probe):
            raise QuorumError(
                f"{folder}: was run with another potential ({change}); change "
                f"{self.probe.name_changed_files()} back, or give another [output] folder"
            )


def read_probed_frame(folder: Path) -> ProbedFrame | None:
    """Read the frame and probe in a folder's probe.json; None if there is no such file.

    Raises `QuorumError` if the file is damaged.
    """
    if not (folder / FILE).exists():
        return None
    content = FORMAT.read(folder / FILE, RESTORE)
    return ProbedFrame(
        Frame(*(np.array(content[x]) for x in Frame._fields)), Probe.from_json(content)
    )


def add_types(frame: Frame, types: Sequence[int]) -> Frame:
    """Return a copy of a frame in which some atoms are changed to any missing `types`."""
    lacking = sorted({*types} - {*frame.types.tolist()})
    changed = frame.types.copy()
    for k, kind in enumerate(lacking):
        changed[k :: 2 * len(lacking) + 1] = kind
    return frame._replace(types=changed)
