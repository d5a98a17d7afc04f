"""Models that a process keeps for as long as their files stay the same."""

from __future__ import annotations

import glob
import os
import sys
from collections.abc import Iterable
from functools import cache
from typing import Any

from .load import load_quietly
from .potential import Potential

# One loaded model serves all boxes, states and checkpoints of a process. Only the built-in
# potential, which is quick to load, has a copy for each state, and a native pair style reads its
# files again for each box. For `members.py`, the watched files are those that Python reads for it
# and those whose names it passes to a function.
_MOST_KEPT = 8
_OF_SYSTEM = tuple(f"{x}/" for x in ("/proc", "/sys", "/dev", os.path.dirname(os.__file__)))
_loading: list[LoadedModel] = []
_kept: dict[tuple[str | None, ...], LoadedModel] = {}


class LoadedModel:
    """A potential, with the state of the files and patterns that were used to load it."""

    def __init__(self, model: str, device: str, dtype: str | None, extensions: str | None) -> None:
        self._read: set[str] = set()
        self._written: set[str] = set()
        self._patterns: set[str] = set()
        former_modules = {*sys.modules}
        _install_hook()
        _loading.append(self)
        try:
            self.potential = load_quietly(model, device, dtype, extensions)
        finally:
            _loading.remove(self)
        for name in {*sys.modules} - former_modules:  # only their bytecode may have been opened
            self._read.add(str(getattr(sys.modules[name], "__dict__", {}).get("__file__")))
        self.potential.files = tuple(x for x in self.potential.files if x not in self._written)
        self._read = _select_own(self._read - self._written) | {*self.potential.files}
        self._patterns = _select_own(self._patterns)
        self._stamps = self._read_stamps()

    def is_current(self) -> bool:
        """Return whether no file has changed, and all patterns match the same ones."""
        return self._read_stamps() == self._stamps

    def _read_stamps(self) -> dict[str, tuple[int, ...]]:
        names = self._read.union(*(glob.glob(x, recursive=True) for x in self._patterns))
        states = {name: os.stat(name) for name in names if os.path.isfile(name)}
        return {k: (x.st_ino, x.st_size, x.st_mtime_ns, x.st_ctime_ns) for k, x in states.items()}

    def _note(self, event: str, arguments: tuple[Any, ...]) -> None:
        """Note the file or the pattern of one of Python's audit events."""
        if event == "open" and not isinstance(arguments[0], int):
            names = self._written if arguments[2] & os.O_ACCMODE else self._read
            names.add(os.path.abspath(os.fsdecode(arguments[0])))
        elif event == "glob.glob":
            self._patterns.add(os.fsdecode(arguments[0]))
        elif event == "pathlib.Path.glob":
            self._patterns.add(os.path.join(glob.escape(str(arguments[0])), arguments[1]))


def _select_own(names: Iterable[str]) -> set[str]:
    """Return the paths that belong neither to the system nor to installed packages."""
    own = (x for x in names if not x.startswith(_OF_SYSTEM) and "/site-packages/" not in x)
    return {x for x in own if not x.endswith(".pyc")}


@cache
def _install_hook() -> None:
    def forward(event: str, arguments: tuple[Any, ...]) -> None:
        for model in _loading:
            model._note(event, arguments)

    sys.addaudithook(forward)


def load_once(
    model: str, device: str = "cpu", dtype: str | None = None, extensions: str | None = None
) -> Potential:
    """Return a potential as `load_quietly` does, but load it again only if it has changed."""
    key = os.getcwd(), model, device, dtype, extensions
    if key not in _kept or not _kept[key].is_current():
        _kept.pop(key, None)
        if len(_kept) == _MOST_KEPT:
            del _kept[next(iter(_kept))]
        _kept[key] = LoadedModel(model, device, dtype, extensions)
    return _kept[key].potential
