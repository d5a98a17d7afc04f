"""DFT results of `quorum learn`: the `Labeller` that learn.toml describes, and earlier results."""

from __future__ import annotations

import math
import time
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path

from ase import Atoms

from ...base.files import sha256_of
from ...models.dft import inputs
from ...models.dft.jobs import Job
from ...models.dft.labeller import NeedsUser, OutOfTime
from ..common.label_counts import keep_label_count, read_label_count
from ..common.labels import LABELS, BaseLabels, is_held_out
from ..common.tables import make_reference
from .crystal import as_input, read_cell
from .input import LearnFile

__all__ = ["K_POINTS", "LABELS", "Labels", "NeedsUser", "OutOfTime"]
__all__ += ["is_held_out", "run_command", "settings_of"]

K_POINTS = inputs.K_POINTS  # in `info`: (n, 3), in units of the reciprocal vectors
_TIMED = 5  # fewest calculations whose time counts


class Labels(BaseLabels):
    """All calculations of a learn.toml."""

    def structures(self) -> tuple[list[str], Callable[[Atoms], Atoms | None]]:
        """The files of structures that the run file names, and `as_input` of the `Labeller`."""
        cell, settings = read_cell(self.file), self.file.settings
        return [settings.structure.file], lambda x: as_input(x, cell, settings.dft.k_points)

    @property
    def n_per_round(self) -> int:
        """The labels that a round can afford, by the time that the first ones took."""
        return read_label_count(self.file.folder)

    def _label(self, structures: Sequence[Atoms], extra: int, n_spare: int) -> list[Atoms]:
        began, n_before = time.monotonic(), self.n_done
        results = super()._label(structures, extra, n_spare)
        n_new, folder = self.n_done - n_before, self.file.folder
        # a folder that has a committee goes on with the rounds that it has had
        if n_new >= _TIMED and not any(folder.glob("round-*/*.pt")):
            n_turns = math.ceil(n_new / self.labeller.reference.n_parallel)
            keep_label_count(folder, (time.monotonic() - began) / n_turns, len(structures[0]))
        return results

    def take_former_settings(self, before: dict[str, str]) -> None:
        """Convert the `settings_of` in the rounds.json of a folder without settings.json."""
        record, path = self.store.record, self.store.path
        if record.settings is not None or not before or not path.exists():
            return
        now, direct = self.labeller.read_settings(), settings_of(self.file)
        changed = [name for name in before if before[name] != direct.get(name)]
        # the files behind a job script had no digest
        newer = (
            x for x in now.scripts if self.file.place(x).stat().st_mtime > path.stat().st_mtime
        )
        changed += [name for name in newer if name not in before]
        record.settings = replace(now, scripts=now.scripts | dict.fromkeys(changed, "former"))
        record.digests = [record.settings.digest]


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
