"""DFT results of `quorum learn`: the `Labeller` that learn.toml describes, and earlier results."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from concurrent.futures import Executor
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
from ase import Atoms

from .._dft import inputs, store
from .._dft.jobs import Job
from .._dft.labeller import Budget, Labeller, NeedsPerson, OtherSettings, OutOfTime
from .._dft.reference import Reference
from ..errors import warn
from ..files import sha256_of
from ..toml_input import InputFile
from ._crystal import as_input, read_cell
from ._reference import make_reference
from .input import LearnFile

__all__ = ["K_POINTS", "LABELS", "Labels", "NeedsPerson", "OutOfTime"]
__all__ += ["is_held_out", "run_command", "settings_of"]

LABELS = store.LABELS
K_POINTS = inputs.K_POINTS  # in `info`: (n, 3), in units of the reciprocal vectors


class Labels:
    """All calculations of a folder, until `end` on the clock `time.monotonic`."""

    def __init__(
        self,
        file: InputFile[Any],
        executor: Executor | None,
        end: float,
        tell: Callable[[str], None] = warn,
        _reference: Reference | None = None,
    ) -> None:
        self.file, self.executor, self.end = file, executor, end
        dft, self._store = file.settings.dft, store.Store(file.folder)
        self.folder = self._store.calculations
        self.given = _earlier_results(file)
        known = self._store.names
        self._store.frames += [x for x in self.given if x.info[store.NAME] not in known]
        structures, as_given = self._structures()
        named = (Path(file.path).name, *structures, dft.results)
        self._labeller = Labeller(
            _reference or make_reference(file, executor),
            self._store,
            Budget(dft.calculations, end),
            [file.place(name) for name in named if name],
            tell,
            as_given,
        )

    def _structures(self) -> tuple[list[str], Callable[[Atoms], Atoms | None]]:
        """The files of structures that the run file names, and `as_input` of the `Labeller`."""
        cell, settings = read_cell(self.file), self.file.settings
        return [settings.structure.file], lambda x: as_input(x, cell, settings.dft.k_points)

    @property
    def frames(self) -> list[Atoms]:
        """All structures with results, in the order of their calculation."""
        return self._labeller.frames

    @property
    def n_failed(self) -> int:
        """Calculations without a result."""
        return len(self._store.failures)

    @property
    def n_done(self) -> int:
        """All calculations, with those that failed or were repeated for a comparison."""
        return self._store.n_done

    @property
    def n_left(self) -> int:
        """Calculations that the budget still allows."""
        return self.file.settings.dft.calculations - self.n_done

    def compute(self, structures: Sequence[Atoms], extra: int = 0) -> list[Atoms]:
        """Calculate the structures that are not known yet, several at once; returns the results.

        Those beyond the budget, and `extra` calculations, are left out. Raises `OutOfTime` at the
        time limit, and `NeedsPerson` if too many fail or units cannot be right.
        """
        return self._label(structures, extra, 0)

    def _label(self, structures: Sequence[Atoms], extra: int, n_spare: int) -> list[Atoms]:
        try:
            return self._labeller.label(structures, extra, n_spare)
        except OtherSettings as error:
            raise self.file.error("dft", f"{error} in [output]") from error

    def _compute_all(self, structures: Sequence[Atoms], n_spare: int = 0) -> list[Atoms]:
        """Results of structures; raises `OutOfTime` if the budget ends before all are tried.

        Up to `n_spare` failed calculations are not repeated.
        """
        results = self._label(structures, 0, n_spare)
        if self._labeller.missing(structures):
            raise OutOfTime
        return results

    def _take_former_settings(self, before: dict[str, str]) -> None:
        """Convert the `settings_of` in the rounds.json of a folder without settings.json."""
        record, path = self._store.record, self._store.path
        if record.settings is not None or not before or not path.exists():
            return
        now, direct = self._labeller.read_settings(), settings_of(self.file)
        changed = [name for name in before if before[name] != direct.get(name)]
        # the files behind a job script had no digest
        newer = (
            x for x in now.scripts if self.file.place(x).stat().st_mtime > path.stat().st_mtime
        )
        changed += [name for name in newer if name not in before]
        record.settings = replace(now, scripts=now.scripts | dict.fromkeys(changed, "former"))
        record.digests = [record.settings.digest]


def _earlier_results(file: InputFile[Any]) -> list[Atoms]:
    """The structures of `results` in [dft]."""
    if not (name := file.settings.dft.results):
        return []
    if not file.place(name).is_file():
        raise file.error("dft", f"results: {name} is not there; give its path from {file.root}")
    frames = store.read_results(file.place(name))
    for k, atoms in enumerate(frames):
        if not np.isfinite(atoms.calc.results.get("forces", np.nan)).all():
            raise file.error("dft", f"results: structure {k} of {name} has no forces; remove it")
    return frames


def is_held_out(atoms: Atoms) -> bool:
    """True for a structure that judges the fits, and is not fitted to."""
    return bool(atoms.info.get("held_out", False))


def settings_of(file: LearnFile) -> dict[str, str]:
    """The command of DFT, its k-points, and the SHA-256 of each file that the command names."""
    dft = file.settings.dft
    paths = {
        word: file.place(word) for word in make_reference(file).code.given_words if len(word) < 256
    }
    digests = {word: sha256_of(path) for word, path in paths.items() if path.is_file()}
    mesh = " ".join(map(str, dft.k_points))
    return {"command": dft.command or dft.calculator, "k_points": mesh} | digests


def run_command(words: Sequence[str], folder: str) -> str:
    """Run a command that writes unfinished.extxyz in a folder; returns why it failed, or nothing.

    What it prints is in output.txt, and its result in output.extxyz.
    """
    return Job(words, Path(folder)).run()
