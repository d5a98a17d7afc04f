"""The model files that this user has made or opened before. Opening any other one may run its code.

A file is known by the hash of its content, under which the cache keeps its measured properties.
"""

import os
import sys
from contextlib import suppress
from functools import cache
from pathlib import Path

from ..base.files import sha256_of
from ..base.native import cache_folder, is_first_rank, make_folder
from ..errors import QuorumError

# Without a writable cache, this variable tells the programs of a run which models are known.
_KNOWN = "QUORUM_KNOWN_MODELS"
_KNOWN_LETTERS = 10_000


def is_known(path: Path) -> bool:
    """True if this user has made a model file, or used it before."""
    with suppress(OSError, QuorumError):
        digest = sha256_of(path)
        return digest in os.environ.get(_KNOWN, "") or locate_facts(digest).exists()
    return False


def say_first_use(path: Path) -> None:
    """Warn at the first use of a model file that it is a program."""
    if not is_known(path):
        say(
            # pair_setup.cpp has the same words
            f"{path} is a program: it can run any code with your permissions; open files of "
            "people you trust (this is said at the first use of a file)"
        )
        remember(path)


@cache
def say(text: str) -> None:
    """Write a line to stderr, only once in a job."""
    if is_first_rank():
        sys.stderr.write(text + "\n")


def remember(path: Path) -> None:
    """Remember that this user has made a model file or was warned of it, see `is_known`."""
    with suppress(OSError, QuorumError):
        digest = sha256_of(path)
        try:
            cached = locate_facts(digest)
            make_folder(cached.parent)
            cached.touch()
        except (OSError, QuorumError):
            os.environ[_KNOWN] = f"{digest} {os.environ.get(_KNOWN, '')}"[:_KNOWN_LETTERS]


def locate_facts(digest: str) -> Path:
    """Return the file in the cache for the model with this SHA-256; it may not exist."""
    return cache_folder() / f"model-{digest[:40]}.json"
