"""Find the frames of a run in a trajectory that other runs have written to as well."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from fnmatch import fnmatch
from itertools import pairwise
from os.path import commonprefix
from pathlib import Path
from typing import TYPE_CHECKING

from ..base.arrays import Integers
from ..base.text import COMPRESSION_SUFFIX
from ..errors import QuorumError, few, warn
from ..migrations.pickles import Restorable
from ..structures.scan import frame_format, scan

if TYPE_CHECKING:
    from ..structures.trajectory import Trajectory


# --------------------------------------------------------------------------------------------------
# Find the frames of a run in a trajectory whose steps begin anew, as after `reset_timestep`.
#
# A *stage* is a part of a log in which the steps do not go back. The frames of a file are split in
# the same way, and are matched with the stages that wrote to it.


@dataclass(frozen=True)
class Stage(Restorable):
    """Consecutive runs of a log whose steps do not go back."""

    last_run: int  # as --runs counts
    first_step: int
    last_step: int
    is_averaged: bool
    has_dump: bool
    files: Sequence[str]  # dumps that have its frames and were not overwritten


@dataclass(frozen=True)
class Stages(Restorable):
    """The stages of a log; none if only the averaged ones have the averaged steps."""

    stages: tuple[Stage, ...] = ()

    def as_json(self) -> str:
        """Encode the stages for a record."""
        return json.dumps(asdict(self))

    @classmethod
    def from_json(cls, text: str) -> Stages:
        """Read the text of `as_json`; "{}" gives no stages."""
        return cls(tuple(Stage(**stage) for stage in json.loads(text).get("stages", ())))

    def select_frames(self, trajectory: Trajectory) -> Trajectory:
        """Return a trajectory without the frames of the stages that are not averaged.

        Raises `QuorumError` if these cannot be told from the averaged frames.
        """
        if not self.stages or trajectory.places is not None:
            return trajectory
        places = self._find_places(trajectory.path, is_shared=False)
        return trajectory.with_places(places) if places else trajectory

    def check_shared(self, path: str) -> None:
        """Check a trajectory file that is given for several runs.

        Raises `QuorumError` if the log does not name the file, and it lacks the frames of some
        stages.
        """
        if self.stages and not self._find_writers(path):
            self._find_places(path, is_shared=True)

    def _find_places(self, path: str, is_shared: bool) -> list[range]:
        """Return the index ranges of those frames in a file that the averaged stages wrote.

        The list is empty if the whole file may be read.

        Args:
            is_shared: True if the file is given for several runs. It is then not taken for one that
                the user has cut down to the frames of this run.

        Raises:
            QuorumError: the file is of another run, or its averaged frames cannot be identified.
        """
        own = [stage for stage in self.stages if stage.is_averaged][-1]
        named = self._find_writers(path)
        writers = named or [x for x in self.stages if x.has_dump] or [*self.stages]
        if all(stage.is_averaged for stage in writers):
            return []
        if named and not any(stage.is_averaged for stage in named):
            raise QuorumError(
                f"{path}: has the frames of run {named[-1].last_run}, expected those of "
                f"run {own.last_run}, whose steps the log repeats; give a --trajectory of that run "
                "(in a loop, write a dump for each run, or use dump_modify append yes)"
            )
        branches = _find_branches(path)
        pairs = [*zip(writers, branches, strict=False)]
        places = [frames for stage, (_, frames) in pairs if stage.is_averaged]
        fits = all(stage.first_step <= step <= stage.last_step for stage, (step, _) in pairs)
        if places and fits and len(branches) == len(writers):
            return places
        if writers[-1].last_run <= own.last_run:  # readers keep the last frames of repeated steps
            return []
        # the user may have cut the frames of this run out of a dump
        is_overwritten = own.has_dump and not own.files
        if len(branches) <= 1 and not (named or is_overwritten or is_shared):
            return []
        raise QuorumError(
            f"{path}: has {max(len(branches), 1)} sequence(s) of rising steps, expected "
            f"{len(writers)} as in the log, so the frames of run {own.last_run} are not known; "
            f"give --runs {own.last_run} and a --trajectory of another name with only its frames"
        )

    def _find_writers(self, path: str) -> list[Stage]:
        """Return the stages that wrote to a file; none if the log names no such file."""
        best = find_names(path, {file for stage in self.stages for file in stage.files})
        return [stage for stage in self.stages if len(best) == 1 and best[0] in stage.files]


def find_names(path: str, files: Iterable[str]) -> list[str]:
    """Return the names among `files`, the dumps in a log, that best match the end of `path`."""
    given = split_path(str(Path(path).absolute()))
    # files may have been moved, so the ends of the paths are compared
    ranks = {}
    for file in files:
        parts = split_path(file)
        if "*" in file and fnmatch(given[-1], parts[-1]):  # a file for each frame
            parts[-1] = given[-1]
        n_common = len(commonprefix([given[::-1], parts[::-1]]))
        if n_common:
            ranks[file] = (n_common, n_common == len(parts))
    return [file for file, rank in ranks.items() if rank == max(ranks.values())]


def split_path(path: str) -> list[str]:
    """Split a path into folders and name, without ".." and without a suffix of compression."""
    return [part for part in Path(COMPRESSION_SUFFIX.sub("", path)).parts if part != ".."]


def list_steps(path: str) -> list[int]:
    """Return the steps of the frames in a file; none if it does not state them."""
    # the units do not matter for the steps
    frames = scan(path, lambda _: None, lambda: "metal") if frame_format(path) else ()
    return [frame.header.step for frame in frames if frame.header.step is not None]


def _find_branches(path: str) -> list[tuple[int, range]]:
    """Split the frames of a file where their steps go back.

    Returns:
        The first step and the range of frame indices of each part; empty for a file without steps.
    """
    steps = list_steps(path)
    if not steps:
        return []
    if len({*steps}) == len(steps):  # files of one frame each may be joined in any order
        return [(min(steps), range(len(steps)))]
    starts = [k for k in range(1, len(steps)) if steps[k] < steps[k - 1]]
    return [(steps[start], range(start, end)) for start, end in pairwise([0, *starts, len(steps)])]


# --------------------------------------------------------------------------------------------------
# Leave out the frames that an earlier run has left among those of a LAMMPS run.
#
# LAMMPS empties a plain dump. Earlier frames remain if it writes a file for each frame, or appends.


@dataclass(frozen=True)
class DumpSteps(Restorable):
    """The steps that a run may have written to each dump that can have earlier frames."""

    by_file: Mapping[str, Sequence[range]] = field(default_factory=dict)  # as the log names it

    def as_json(self) -> str:
        """Encode the ranges of steps for a record, each as [start, stop, step]."""
        return json.dumps(self.by_file, default=lambda x: [x.start, x.stop, x.step])

    @classmethod
    def from_json(cls, text: str) -> DumpSteps:
        """Read the text of `as_json`."""
        return cls({file: [range(*x) for x in spans] for file, spans in json.loads(text).items()})

    def select_frames(self, files: list[Trajectory], averaged: Integers) -> list[Trajectory]:
        """Return the files without other runs' frames, and warn of those at the `averaged` steps.

        Raises `QuorumError` if no file is left.
        """
        if not self.by_file:
            return files
        if len(files) < 2:
            return [self._skip_earlier_frames(file, averaged) for file in files]
        foreign = {x.path: self._find_foreign_step(x.path) for x in files}
        kept = [x for x in files if foreign[x.path] is None]
        if not kept:
            raise QuorumError(
                f"--trajectory: got {few(foreign)}, expected steps that the `dump` of the averaged "
                "run has written; give its files, or choose their run by --runs"
            )
        inner_steps = {*averaged[1:-1].tolist()}  # the ends are shared with neighbouring runs
        if names := few(path for path, step in foreign.items() if step in inner_steps):
            warn(f"left out: {names}, at steps that the `dump` of this run has not written")
        return kept

    def _find_foreign_step(self, path: str) -> int | None:
        """Return the step in the name of a file of one frame, if this run has not written it.

        The result is None if it has, or if the name fits no dump with a file for each frame.
        """
        step = None
        for name in find_names(path, self.by_file):
            before, star, after = map(re.escape, split_path(name)[-1].partition("*"))
            if star and (match := re.fullmatch(rf"{before}(\d+){after}", split_path(path)[-1])):
                step = int(match[1])
                if any(step in span for span in self.by_file[name]):
                    return None
        return step

    def _skip_earlier_frames(self, file: Trajectory, averaged: Integers) -> Trajectory:
        """Cut the frames before the run's first one from a dump to which it has appended.

        Readers drop the other earlier frames, whose steps the run repeats. A warning is given if
        frames are cut within the range of `averaged`, the steps (n,) of the averaged rows.
        """
        names = [name for name in find_names(file.path, self.by_file) if "*" not in name]
        first = min((span.start for name in names for span in self.by_file[name]), default=0)
        if first <= averaged[:2].max() or file.places is not None:
            return file
        steps = list_steps(file.path)
        n_earlier = max((k + 1 for k, step in enumerate(steps) if step < first), default=0)
        if not 0 < n_earlier < len(steps):
            return file
        if any(averaged[0] < step < first for step in steps):
            warn(f"left out: the frames of {file.path} before step {first}, where this run's begin")
        return file.with_places([range(n_earlier, len(steps))])
