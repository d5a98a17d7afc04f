"""Base class of the active-learning loops.

It has the budget, the time limit, the fits and the exit codes. A subclass says what is next.
"""

from __future__ import annotations

import re
import shutil
import time
import warnings
from abc import ABC, abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import count
from pathlib import Path
from typing import TYPE_CHECKING, Any

import numpy as np
from ase import Atoms
from numpy.random import Generator

from ...base.checks import duration_s, duration_words
from ...base.files import CONTINUE, STOPPED, is_locked, read_json, write_json, writing
from ...base.progress_log import logger
from ...base.reasons import Kind, kind_of
from ...base.run_file import InputFile
from ...errors import QuorumWarning
from ...lammps import plugin
from ...models.dft.jobs import find_unfinished
from ...models.dft.labeller import NeedsUser, OtherSettings, OutOfTime, Submitted
from ...models.dft.store import CALCULATIONS
from ...structures.write import write_frames
from .labels import LABELS, BaseLabels

if TYPE_CHECKING:
    from ...models import Potential


CONVERGED, NEEDS_USER = 0, 4  # exit codes, beside STOPPED for a budget that is spent
LOCK = ".lock"
_TRAINING_DATA = "training.extxyz"
_SPREAD_MAX = 3.0  # largest spread of the members in a run, over the largest one in the data


def build_plugin() -> None:
    """Build the plugin of LAMMPS, unless this machine has it."""
    if not plugin.is_built():
        logger.info("building pair_style quorum for LAMMPS, once per machine")
        plugin.build()


class FittingLoop(ABC):
    """Steps until a goal is reached. Each keeps its results in files, and is not done again."""

    def __init__(self, file: InputFile[Any], end: float) -> None:
        self.file = file
        self.end = end
        self._warned = set[str]()

    @property
    @abstractmethod
    def is_done(self) -> bool:
        """True if nothing is left to do."""

    @abstractmethod
    def take_over(self) -> None:
        """Set aside what the folder has of another input."""

    @abstractmethod
    def begin(self) -> None:
        """Make ready for steps."""

    @abstractmethod
    def step(self) -> list[str]:
        """Do what is next, and return the lines on what it has found."""

    def leave(self) -> None:  # noqa: B027
        """Write what is due however the loop ends."""

    def log(self, line: str) -> None:
        """Write a line on the progress. A loop that several ranks run does so on one of them."""
        logger.info(line)

    def run(self) -> int:
        """Steps until the goal is reached, or no more can be done; returns the exit code."""
        try:
            return self.run_steps()
        except NeedsUser as error:
            self.log(f"needs manual action: {error}")
            return NEEDS_USER

    def run_steps(self) -> int:
        """As `run`, but raises `NeedsUser`."""
        code = CONVERGED
        try:
            self.take_over()
            if not self.is_done:
                self.begin()
            while not self.is_done:
                if lines := self.step():
                    self.log("\n".join(lines))
        except Submitted:
            raise
        except OutOfTime:
            code = STOPPED
        finally:
            self.leave()
        return code

    def in_time(self) -> None:
        """Raise `OutOfTime` once the time limit has come."""
        if time.monotonic() > self.end:
            raise OutOfTime

    def rng(self, *numbers: int) -> Generator:
        return np.random.default_rng([self.file.settings.run.seed, *numbers])

    def fit_to(
        self,
        training: Sequence[Atoms],
        held_out: Sequence[Atoms],
        path: Path,
        number: int,
        epochs: int,
        energy_weight: float | None,
        **options: Any,
    ) -> dict[str, Any]:
        """Fit the committee of a round, unless it is there; returns the report of the fit."""
        report, settings = path.with_suffix(".json"), self.file.settings
        if report.exists():
            return read_json(report, f"remove {report}")
        # with torch, for which --status should not wait
        from ...models.density.fit import fit_potential
        from ...models.density.training import Training

        self.in_time()
        logger.info(f"  fitting {path.parent.name}/{path.name} to {len(training)} structures")
        with telling_warnings(self._warned):
            result = fit_potential(
                training,
                held_out=held_out or None,
                held_out_fraction=0.0,
                n_members=min(settings.committee.members, len(training) // 2),
                seed=settings.run.seed + number,
                shown=True,
                files=[str(Path(settings.output.folder, LABELS))] * len(training),
                kept_state=path.with_suffix(".training"),
                training=Training(epochs=epochs, final_energy_weight=energy_weight),
                **{"cutoff_A": settings.committee.cutoff_A, **options},
            )
        result.save(path)
        write_json(report, result.numbers())
        path.with_suffix(".training").unlink(missing_ok=True)
        return result.numbers()


class Loop(FittingLoop):
    """A loop whose labels come from the table [dft]."""

    @property
    @abstractmethod
    def labels(self) -> BaseLabels:
        """The results of DFT."""

    @abstractmethod
    def sentence(self) -> str:
        """Where the work stands."""

    def run_steps(self) -> int:
        try:
            code = super().run_steps()
        finally:
            self.labels.labeller.close()
        self._write_training_data()
        self.log(self.sentence())
        return code

    def prepare(self, needs_lammps: bool) -> None:
        """Build the plugin, and compare earlier results with the settings of DFT."""
        if needs_lammps:
            build_plugin()
        if self.labels.n_left > 0:  # new results will stand beside the earlier ones
            try:
                name = f"results: {self.file.settings.dft.results}"
                self.labels.labeller.confirm_earlier(self.labels.given, name)
            except OtherSettings as error:
                raise self.file.error("dft", str(error)) from error

    def _write_training_data(self) -> None:
        """Write the results that may be fitted together into a file, unless they are all."""
        frames = self.labels.labeller.training_frames
        if 0 < len(frames) < len(self.labels.frames):
            write_frames(self.file.folder / _TRAINING_DATA, frames)


def describe_activity(folder: Path) -> list[str]:
    """Return sentences on a run that is active in a folder, and on its unfinished calculations."""
    sentences = ["a run is active in this folder"] if is_active(folder) else []
    places = [folder / CALCULATIONS, *folder.glob(f"search/{CALCULATIONS}-*")]
    if unfinished := [x for place in places for x in find_unfinished(place)]:
        age_s, oldest = max(unfinished)
        sentences.append(
            f"DFT calculations without a result yet: {len(unfinished)}; the oldest is {oldest}, "
            f"started or submitted {duration_words(max(age_s, 1))} ago"
        )
    return sentences


def is_active(folder: Path) -> bool:
    """Return whether a loop is running in a folder."""
    return is_locked(folder / LOCK)


def end_of(file: InputFile[Any]) -> float:
    """The time limit of a run file from now, on the clock `time.monotonic`."""
    return time.monotonic() + duration_s("time_limit", file.settings.output.time_limit)


def largest_spread_eV(potential: Potential, frames: Sequence[Atoms]) -> float:
    """The spread of the members per atom up to which a run is within the data `frames`."""
    results = potential.evaluate(frames, forces=False)
    return _SPREAD_MAX * max(x.spread_eV / len(y) for y, x in zip(frames, results, strict=True))


@contextmanager
def telling_warnings(told: set[str]) -> Iterator[None]:
    """Tell each warning of a fit that is not yet in `told`, unless further rounds answer it."""

    def show(message: Warning | str, *_: Any, **__: Any) -> None:
        key = re.sub(r"[\d.]+", "", str(message))  # the numbers change from round to round
        kinds = map(kind_of, getattr(message, "args", ()))
        if key not in told and Kind.FEW_SINGLE_POINTS not in kinds:
            told.add(key)
            logger.info(f"  warning: {message}")

    with warnings.catch_warnings():
        warnings.simplefilter("always", QuorumWarning)
        warnings.showwarning = show
        yield


# --------------------------------------------------------------------------------------------------
# The names of the files of a loop, and how superseded ones are set aside.

ROUNDS = "rounds.json"
FILE = "phases.toml"


def model_of(folder: Path, number: int) -> Path:
    """The committee of a round, counted from 1."""
    return folder / f"round-{number:02d}" / "model.pt"


def set_aside(folder: Path, paths: list[Path], rounds: Path) -> Path:
    """Move files into a new folder former-NN, with a copy of the file of the rounds."""
    folders = (folder / f"former-{number:02d}" for number in count(1))
    former = next(path for path in folders if not path.exists())
    with writing(former, CONTINUE):
        former.mkdir()
        shutil.copy(rounds, former)
        for path in filter(Path.exists, paths):
            path.rename(former / path.name)
    return former
