"""A scratch folder in which PLUMED's kernel can evaluate an input without touching a run's files.

Many actions write files, some under names that the input does not give (HILLS), and with RESTART
they read the files that they then extend. So the kernel works in a mirror of the file system, which
has copies of the files that the input may read.
"""

import os
import re
import shutil
from collections.abc import Iterable
from contextlib import chdir, suppress
from glob import escape, glob
from pathlib import Path
from typing import Any

from ..errors import QuorumError

_MEMORIES = ("HILLS", "KERNELS", "DELTAFS")  # default files of biases that read their own output
_NAME = re.compile(r"[^\s,{}:=]+")  # one name in a list, or in a nested keyword


class Scratch:
    """A mirror of the file system below `root`; `folder` stands for the working folder."""

    def __init__(self, root: Path) -> None:
        self._root, self._real_folder = root, Path.cwd()
        self.folder = self._mirrored(self._real_folder)
        self.folder.mkdir(parents=True)
        self.kernels: list[Any] = []  # instances of PLUMED that work here

    def end_kernels(self) -> None:
        """End the kernels inside the mirror, since an action may write as it ends."""
        while self.kernels:
            with suppress(OSError), chdir(self.folder):
                self.kernels[-1].finalize()
            self.kernels.pop()

    def words(self, words: Iterable[str]) -> list[str]:
        """The keywords of an action, with all paths inside the mirror; copies what they name."""
        pairs = [word.partition("=") for word in words]
        names = [x for key, _, value in pairs if "FILE" in key.upper() for x in value.split(",")]
        values = {key.upper(): value for key, _, value in pairs}
        # walkers add their number to a name, and PBMETAD that of a variable
        folder = self._real_folder / values.get("WALKERS_DIR", "")
        for name in filter(None, (*_MEMORIES, *names)):
            self._copy([folder / name, *map(Path, glob(f"{escape(str(folder / name))}.*"))])
        if "DATADIR" in values:
            folder = self._real_folder / values["DATADIR"]
            self._copy(map(Path, glob(f"{escape(str(folder))}/*")))
        return [
            key + equals + (value if key.upper() == "FUNC" else self._value(value))
            for key, equals, value in pairs
        ]

    def _value(self, value: str) -> str:
        if " " in value and "," not in value:  # a path with blanks
            path = self._real_folder / value
            if os.path.exists(path) or ("/" in value and os.path.isdir(path.parent)):
                return self._path(value)
        return _NAME.sub(lambda match: self._path(match[0]), value)

    def _path(self, name: str) -> str:
        """A word that may be a path; one that leaves the working folder leads into the mirror."""
        real = self._real_folder / name
        self._copy([real])
        leaves = os.path.isabs(name) or ".." in Path(name).parts
        return str(self._mirrored(real)) if leaves else name

    def _mirrored(self, real: Path) -> Path:
        return self._root / os.path.abspath(real).lstrip("/")

    def _copy(self, paths: Iterable[Path]) -> None:
        """Copy files that exist, once, and make the folders that exist."""
        for path in paths:
            if not os.path.isdir(path.parent):
                continue
            try:
                self._mirrored(path.parent).mkdir(parents=True, exist_ok=True)
                if os.path.isdir(path):
                    self._mirrored(path).mkdir(parents=True, exist_ok=True)
                elif os.path.isfile(path) and not self._mirrored(path).exists():
                    shutil.copyfile(path, self._mirrored(path))
            except OSError as error:
                raise QuorumError(
                    f"{path}: cannot be copied for PLUMED ({error.strerror}); check that it can "
                    "be read, and that TMPDIR has room"
                ) from error
