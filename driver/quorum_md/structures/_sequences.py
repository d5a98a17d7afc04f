"""Trajectories that lie in many files: one for each frame, or one for each restart."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Sequence
from copy import copy

from ..errors import QuorumError, warn
from .scan import frame_format
from .trajectory import Trajectory


def join_files(files: Sequence[Trajectory]) -> list[Trajectory]:
    """Return one trajectory for each bead, whose files are ordered by their first steps."""
    beads: dict[int, dict[int, Trajectory]] = defaultdict(dict)
    for file in files:
        is_empty = os.path.isfile(file.path) and not os.path.getsize(file.path)
        is_text = not is_empty and frame_format(file.path)
        frame = next(file.scan(), None) if is_text else None
        if frame is None and (is_text or is_empty):
            warn(f"{file.path}: holds no complete frame, and is left out")
            continue
        if frame is None or frame.header.step is None:
            raise QuorumError(
                f"--trajectory: got {len(files)} files, but {file.path} states no step to order "
                "them by; join them into one, or for beads give i-PI's --input"
            )
        other = beads[frame.header.bead or 0].setdefault(frame.header.step, file)
        if other is not file:
            raise QuorumError(
                f"--trajectory: {other.path} and {file.path} both begin at step "
                f"{frame.header.step}, expected parts of one run; give one of them, or a "
                "--trajectory for each run"
            )
    joined = []
    for _, by_step in sorted(beads.items()):
        whole = copy(by_step[min(by_step)])
        whole._parts = [by_step[step] for step in sorted(by_step)]
        whole._first = None
        joined.append(whole)
    return joined
