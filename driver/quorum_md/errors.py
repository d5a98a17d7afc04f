"""Errors, warnings and progress for the user.

The command line prints a `QuorumError` as ``error: <sentence>`` and ends with code 2; ``--debug``
shows its traceback. Any other exception is a bug.
"""

import errno
import os
import sys
import warnings
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from typing import Any

_FULL = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG, errno.EROFS, errno.EIO, errno.ESTALE}


class QuorumError(ValueError):
    """Input that cannot be used; the message is one sentence that says what to do."""


class UnfinishedError(QuorumError):
    """A run has ended without its result. Its work is kept, and the message says how to go on.

    Attributes:
        result: what it has found so far, or None.
    """

    def __init__(self, message: str, result: Any = None) -> None:
        super().__init__(message)
        self.result = result


class ModelLostError(Exception):
    """A GPU or its server has failed. No handler of a failed simulation may take it for one."""


class QuorumWarning(UserWarning):
    """A warning for the user; the message is one sentence."""


def as_sentence(error: BaseException) -> QuorumError | None:
    """Turn a lack of memory, disk space, torch or a GPU into a `QuorumError`; else None."""
    if isinstance(error, QuorumError):
        return error
    if isinstance(error, ModelLostError):
        advice = "look for what it wrote, or for too little memory, and resume the run"
        return QuorumError(f"{error}; {advice}")
    if isinstance(error, MemoryError):
        return QuorumError(f"there is not enough memory ({error}); ask for more")
    if isinstance(error, OSError) and error.errno in _FULL:
        where = error.filename or "a file"
        return QuorumError(f"{where}: cannot be written ({error.strerror}); make space")
    name = error.name if isinstance(error, ModuleNotFoundError) else None
    if name and name.partition(".")[0] in ("torch", "metatensor", "metatomic"):
        return QuorumError(f"{name} is not installed; run `pip install quorum-md`, which brings it")
    return None


LAUNCHED_FROM = "QUORUM_LAUNCHED_FROM"  # variable of the ranks that a command has started
_LINE_S = 60.0  # seconds between two progress lines in a log


class _Log:
    """Standard error for a `tqdm` that prints lines instead of a bar."""

    def write(self, text: str) -> None:
        if line := text.strip("\r\n "):
            sys.stderr.write(f"{line}\n")

    def flush(self) -> None:
        sys.stderr.flush()


def has_terminal() -> bool:
    """Return whether standard error reaches a terminal, also through a launcher of our own."""
    is_relayed = os.environ.get(LAUNCHED_FROM) == "terminal"
    return is_relayed or (sys.stderr is not None and sys.stderr.isatty())


def progress_in_time(what: str) -> Any:
    """Return a `progress` that counts seconds, and whose total the caller keeps estimating."""
    bar = progress(1, what, "s")
    share = "{percentage:3.0f}%|{bar}|" if has_terminal() else "{percentage:.0f} %"
    bar.bar_format = "{desc}: " + share + " after {elapsed}, about {remaining} left"
    bar.miniters = 0
    bar.dynamic_miniters = False
    return bar


def progress(total: float | None, what: str, unit: str, done: int = 0, hidden: bool = False) -> Any:
    """A `tqdm`: a bar on a terminal, a line a minute in the log of a batch job."""
    from tqdm import tqdm

    kwargs: dict[str, Any] = {"total": total, "desc": what, "unit": unit, "initial": done}
    kwargs |= {"disable": hidden, "leave": False, "unit_scale": True}
    if has_terminal():
        return tqdm(**kwargs, delay=1)
    form = "{desc}: {n} of {total} {unit} after {elapsed}, {remaining} left{postfix}"
    if not total:
        form = "{desc}: {n} {unit} after {elapsed}{postfix}"
    kwargs["position"] = 0  # a nested bar would move the cursor by escape codes
    return tqdm(
        **kwargs, file=_Log(), delay=_LINE_S, mininterval=_LINE_S, miniters=1, bar_format=form
    )


def few(names: Iterable[str]) -> str:
    """The first three distinct names, and how many more there are, for a message."""
    first = list(dict.fromkeys(names))
    return ", ".join(first[:3]) + (f" and {len(first) - 3} more" if len(first) > 3 else "")


def warn(message: object) -> None:
    """Issue a sentence or a `Reason` as a `QuorumWarning` that points at the caller's caller."""
    warnings.warn(QuorumWarning(message), stacklevel=3)


@contextmanager
def hold_warnings(output: list[str]) -> Iterator[None]:
    """Show the warnings of a block at its end, each once, unless the lines `output` have them."""
    try:
        with warnings.catch_warnings(record=True) as caught:
            yield
    finally:
        said = " ".join(" ".join(output).split())
        for text, found in {" ".join(str(x.message).split()): x for x in caught}.items():
            if text not in said:
                warnings.showwarning(found.message, found.category, found.filename, found.lineno)


def _show_warning(message, category, filename, lineno, file=None, line=None) -> None:  # type: ignore[no-untyped-def]
    """Print a `QuorumWarning` without its place in the source."""
    if issubclass(category, QuorumWarning):
        print(f"warning: {message}", file=sys.stderr)  # noqa: T201
    else:
        _python_showwarning(message, category, filename, lineno, file, line)


_python_showwarning = warnings.showwarning


def show_warnings_plainly() -> None:
    """Print the warnings of this process for a user of the commands."""
    warnings.showwarning = _show_warning
    # models are files of TorchScript, so a user can do nothing about this
    warnings.filterwarnings("ignore", r"`torch\.jit.* is deprecated")
