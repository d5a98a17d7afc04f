"""DFT calculations of `quorum learn`: each is a folder, whose result is never computed twice.

dft/DIGEST/input.extxyz is the structure and output.extxyz its result; a calculation without one has
failed.txt, with the reason. labels.extxyz has all results.
"""

from __future__ import annotations

import io
import math
import os
import shlex
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from concurrent.futures import Executor, Future, ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path

import ase.io
import numpy as np
from ase import Atoms

from ..errors import QuorumError, progress
from ..files import CONTINUE, sha256_of, write_atomically, writing
from ..structures.consistency import check_units
from ..structures.labels import digest_of, take_results
from ..structures.read import read_frames
from . import calculate
from .input import LearnFile

LABELS = "labels.extxyz"
K_POINTS = "kpts"  # in `info`: (n, 3), in units of the reciprocal vectors
_FAILED, _IN, _OUT = "failed.txt", "input.extxyz", "output.extxyz"
# what the command writes, and is renamed once it has ended. A calculation that a killed loop left
# behind writes to a name of its own.
_PART = f"unfinished-{os.getpid()}.extxyz"
_MOST_FAILURES, _FEW_FAILURES = 0.2, 4  # part of all calculations that may fail, or these


class NeedsPerson(QuorumError):
    """The loop cannot go on by itself."""


class OutOfTime(Exception):
    """The time limit or the number of calculations is reached."""


class Labels:
    """All calculations of a folder, until `end` on the clock `time.monotonic`."""

    def __init__(self, file: LearnFile, executor: Executor | None, end: float) -> None:
        self.file, self.executor, self.end = file, executor, end
        self.folder = file.folder / "dft"
        results, path = file.settings.dft.results, file.folder / LABELS
        self.given = _read_results(file.place(results)) if results else []  # from earlier runs
        # all structures with results, in the order of their calculation
        self.frames = _read_results(path) if path.exists() else [*self.given]
        self._known = {atoms.info["calculation"] for atoms in self.frames}

    @property
    def n_failed(self) -> int:
        """Calculations without a result."""
        return len(list(self.folder.glob(f"*/{_FAILED}")))

    @property
    def n_done(self) -> int:
        """All calculations, with those that failed."""
        return len(self.frames) + self.n_failed

    @property
    def n_left(self) -> int:
        """Calculations that the budget still allows."""
        return self.file.settings.dft.calculations - self.n_done

    def compute(self, structures: Sequence[Atoms], extra: int = 0) -> list[Atoms]:
        """Calculate the structures that are not known yet, several at once; returns the results.

        Those beyond the budget, and `extra` calculations, are left out. Raises `OutOfTime` at the
        time limit, and `NeedsPerson` if too many fail or units cannot be right.
        """
        names = {f"c{digest_of(atoms)}": atoms for atoms in structures}
        missing = [name for name in names if not self._is_done(name)]
        pool = self.executor or ThreadPoolExecutor(self.file.settings.dft.at_once)
        running: dict[Future[str], str] = {}
        try:
            for name in missing[: max(0, self.n_left + extra)]:
                running[pool.submit(self._command(name, names[name]))] = name
            left_s = None if math.isinf(self.end) else max(0.0, self.end - time.monotonic())
            with progress(len(running), "DFT", "structures") as bar:
                for future in as_completed(running, left_s):
                    self._take(running[future], future.result())
                    bar.update()
        except TimeoutError:
            raise OutOfTime from None
        finally:
            for future in running:
                future.cancel()
            _stop_all()
            if self.executor is None:
                pool.shutdown()
        try:
            check_units(self.frames, str(self.file.folder / LABELS))
        except QuorumError as error:
            raise NeedsPerson(str(error)) from error
        return [atoms for atoms in self.frames if atoms.info["calculation"] in names]

    def _is_done(self, name: str) -> bool:
        return name in self._known or (self.folder / name / _FAILED).exists()

    def _command(self, name: str, atoms: Atoms) -> partial[str]:
        """The calculation of a structure as a function that an executor runs."""
        folder, dft = self.folder / name, self.file.settings.dft
        with writing(folder, CONTINUE):
            folder.mkdir(parents=True, exist_ok=True)
        text = io.StringIO()
        plain = Atoms(
            atoms.numbers, atoms.positions, cell=atoms.cell, pbc=atoms.pbc, info=atoms.info
        )
        ase.io.write(text, plain, format="extxyz")
        write_atomically(folder / _IN, text.getvalue())
        places = {"input": str(folder / _IN), "output": str(folder / _PART)}
        if dft.command:
            words = [word.format(**places) for word in shlex.split(dft.command)]
            words = [str(x) if (x := self.file.place(word)).is_file() else word for word in words]
        else:
            path, _, function = dft.calculator.rpartition(":")
            place = f"{self.file.place(path)}:{function}"
            python = dft.python or sys.executable
            words = [python, str(Path(calculate.__file__)), place, *places.values()]
        return partial(run_command, words, str(folder))

    def _take(self, name: str, problem: str) -> None:
        """Keep the result of a calculation, or the reason why there is none."""
        folder = self.folder / name
        asked = read_frames(folder / _IN)[0]
        try:
            if problem:
                raise QuorumError(problem)
            labelled = read_frames(folder / _OUT, "-1")
            take_results(labelled, folder / _OUT)
            result = labelled[0]
            same = len(result) == len(asked) and (result.numbers == asked.numbers).all()
            off_A = result.positions - asked.positions if same else np.array([np.inf])
            if not same or np.abs(off_A).max() > 1e-3:
                raise QuorumError("the output has another structure than the input")
            if "forces" not in result.calc.results:
                raise QuorumError("the output has no forces")
        except (QuorumError, OSError) as error:
            write_atomically(folder / _FAILED, f"{error}\n")
            allowed = max(_FEW_FAILURES, _MOST_FAILURES * self.n_done) if self.frames else 1
            if self.n_failed > allowed:
                raise NeedsPerson(
                    f"{folder}: {self.n_failed} of {self.n_done} DFT calculations failed, this one "
                    f"because: {error}; mend it, remove folders with {_FAILED}, and start again"
                ) from error
            return
        result.info = asked.info | {"calculation": name}
        result.info.pop(K_POINTS, None)
        self.frames.append(result)
        self._known.add(name)
        self._write()

    def _write(self) -> None:
        text = io.StringIO()
        ase.io.write(text, self.frames, format="extxyz")
        write_atomically(self.file.folder / LABELS, text.getvalue())


def is_held_out(atoms: Atoms) -> bool:
    """True for a structure that judges the fits, and is not fitted to."""
    return bool(atoms.info.get("held_out", False))


def _read_results(path: Path) -> list[Atoms]:
    """Structures with DFT results, each with the name of its calculation."""
    frames = read_frames(path)
    take_results(frames, path)
    for atoms in frames:
        atoms.info.setdefault("calculation", f"c{digest_of(atoms)}")
    return frames


def settings_of(file: LearnFile) -> dict[str, str]:
    """The command of DFT and the SHA-256 of each file it names, on which the results depend."""
    dft = file.settings.dft
    words = shlex.split(dft.command) or [dft.calculator.rpartition(":")[0]]
    paths = {word: file.place(word) for word in words}
    digests = {word: sha256_of(path) for word, path in paths.items() if path.is_file()}
    mesh = " ".join(map(str, dft.k_points))
    return {"command": dft.command or dft.calculator, "k_points": mesh} | digests


_running: set[subprocess.Popen[bytes]] = set()


def run_command(words: Sequence[str], folder: str) -> str:
    """Run a calculation in its folder; returns why it failed, or nothing.

    What it prints is in output.txt. Each calculation has a process group of its own, which
    `_stop_all` ends, so that no DFT code goes on after the loop.
    """
    result = Path(folder, _OUT)
    if result.exists():  # the loop was killed before it took it
        return ""
    with open(Path(folder, "output.txt"), "wb") as log:
        try:
            process = subprocess.Popen(
                words, cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                start_new_session=True,
            )  # fmt: skip
        except OSError as error:
            return f"{words[0]}: cannot be started ({error.strerror})"
        _running.add(process)
        try:
            code = process.wait()
        finally:
            _running.discard(process)
    if code == 0 and Path(folder, _PART).exists():
        os.replace(Path(folder, _PART), result)
        return ""
    lines = Path(folder, "output.txt").read_text(errors="replace").split("\n")
    last = next((line.strip() for line in reversed(lines) if line.strip()), "no message")
    return f"{last} (exit code {code})"


def _stop_all() -> None:
    """End all calculations that still run."""
    for process in list(_running):
        try:
            os.killpg(process.pid, signal.SIGTERM)
        except ProcessLookupError:
            pass
