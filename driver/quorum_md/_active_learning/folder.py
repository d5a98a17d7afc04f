"""The names of the files of a loop, and how superseded ones are set aside."""

from __future__ import annotations

import shutil
from itertools import count
from pathlib import Path

from .._io.files import CONTINUE, writing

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
