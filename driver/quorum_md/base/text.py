"""Read text files in any common encoding or compression, and print text on any terminal.

Every reader opens its file here. xopen decompresses it, and the standard library tells UTF-8 from
UTF-16 and translates line ends. Bytes that are not valid UTF-8 are read as Latin-1.
"""

import codecs
import io
import json
import os
import re
import shutil
import stat
import tempfile
import unicodedata
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import Any, cast

from xopen import xopen

from ..errors import QuorumError

PathLike = str | os.PathLike[str]

HEAD_BYTES = 1 << 12  # of a file, by which its kind is recognised
COMPRESSION_SUFFIX = re.compile(r"(?<=.)\.(gz|xz|bz2|zst)$")
# ASCII stand-ins for terminals that lack these characters; all others become "?"
_PLAIN = {"±": "+-", "Å": "A", "…": "...", "−": "-", "–": "-", "³": "3", "×": "x", "µ": "u"}
_PLAIN |= {"α": "alpha", "κ": "kappa", "Δ": "d", "μ": "mu", "σ": "sigma", "⁻": "-", "¹": "1"}
_PLAIN |= {"ε": "eps"}


def _as_latin1(error: Any) -> tuple[str, int]:
    return error.object[error.start : error.end].decode("latin-1"), error.end


def _as_plain(error: Any) -> tuple[str, int]:
    unencodable = error.object[error.start : error.end]
    return "".join(_PLAIN.get(letter, "?") for letter in unencodable), error.end


LATIN1, PLAIN = "quorum-latin1", "quorum-plain"  # `errors=` of open and str.encode
codecs.register_error(LATIN1, _as_latin1)
codecs.register_error(PLAIN, _as_plain)


def is_text(head: bytes) -> bool:
    """Return whether the first bytes of a file are text, and not binary data."""
    return not re.search("[\0-\6]", decode_head(head))


def decode_head(head: bytes) -> str:
    """Return the first bytes of a file as text."""
    return head.decode(json.detect_encoding(head), LATIN1)


class _Unpacked(io.RawIOBase):
    """The stream of a compressed file. A truncated file, as after a killed run, just ends."""

    def __init__(self, packed: Any, path: PathLike) -> None:
        self._packed = packed
        self._path = path

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            return int(self._packed.readinto1(buffer))
        except EOFError:
            return 0
        except Exception as error:  # each of the libraries behind xopen has errors of its own
            problem = f"cannot be unpacked ({error})"
            raise QuorumError(
                f"{self._path}: {problem}; the file is damaged, compress it again"
            ) from error


@lru_cache(maxsize=8)
def _from_pipe(path: str, _: int) -> bytes:
    """The content of a pipe such as `<(zcat log.gz)`, cached because it can be read only once."""
    with open(path, "rb") as pipe:
        return pipe.read()


@contextmanager
def open_bytes(path: PathLike, expected: str) -> Iterator[io.BufferedReader]:
    """Open a file as decompressed bytes; raises `QuorumError` if it cannot be read.

    `expected` describes the file for messages: "a file written by LAMMPS".
    """
    try:
        status = os.stat(path)
        if stat.S_ISFIFO(status.st_mode):
            raw: Any = io.BufferedReader(io.BytesIO(_from_pipe(os.fspath(path), status.st_ino)))
        else:
            raw = open(path, "rb")
            raw.raw.name = ""  # so that xopen goes by the content, whatever the suffix says
    except OSError as error:
        reason = error.strerror
        raise QuorumError(f"{path}: cannot be read ({reason}); expected {expected}") from error
    with raw, xopen(raw, "rb", threads=0) as stream:
        yield (
            cast(io.BufferedReader, raw)
            if stream is raw
            else io.BufferedReader(_Unpacked(stream, path), 1 << 16)
        )


def read_head(path: PathLike, expected: str) -> bytes:
    """Return the first bytes of a decompressed file; raises `QuorumError` as `open_bytes`."""
    with open_bytes(path, expected) as stream:
        return stream.read(HEAD_BYTES)


@contextmanager
def open_text(path: PathLike, expected: str) -> Iterator[io.TextIOWrapper]:
    r"""Open a file as text with \n line ends; raises `QuorumError` if it is not readable text."""
    with open_bytes(path, expected) as stream:
        head = stream.peek(HEAD_BYTES)[:HEAD_BYTES]
        if not is_text(head):
            raise QuorumError(f"{path}: is not text; expected {expected}")
        with io.TextIOWrapper(stream, json.detect_encoding(head), LATIN1) as text:
            yield text


def read_text(path: PathLike, expected: str) -> str:
    """The whole of a text file; raises QuorumError as `open_text`."""
    with open_text(path, expected) as text:
        return text.read()


def lines_of(path: PathLike, expected: str) -> Iterator[str]:
    r"""Lines of a text file, ending in \n; raises QuorumError as `open_text`."""
    with open_text(path, expected) as text:
        yield from text


@contextmanager
def plain_file(path: PathLike, recode: bool = False) -> Iterator[str]:
    """Yield the path of a decompressed ASCII copy of a file, for the readers of other packages.

    Other characters occur only in comments, and are replaced. An uncompressed file is not copied
    if it is binary or UTF-8, unless `recode` is set.
    """
    with open_bytes(path, "a file of structures") as stream:
        head = stream.peek(HEAD_BYTES)[:HEAD_BYTES]
        is_readable = not is_text(head) or json.detect_encoding(head) == "utf-8"
        if is_readable and not recode and not isinstance(stream.raw, _Unpacked):
            yield os.fspath(path)
            return
        name = COMPRESSION_SUFFIX.sub("", os.path.basename(path))
        with tempfile.TemporaryDirectory() as folder, open(f"{folder}/{name}", "wb") as copy:
            if is_text(head):
                lines = lines_of(path, "a file of structures")
                copy.writelines(line.encode("ascii", PLAIN) for line in lines)
            else:
                shutil.copyfileobj(stream, copy)
            copy.flush()
            yield copy.name


def spell_in_ascii(name: str) -> str:
    """Return a name without Greek letters and primes: gamma_prime for γ′."""
    spelled = re.sub("[α-ωΑ-ΡΣ-Ω]", lambda x: unicodedata.name(x[0]).split()[-1].lower(), name)
    return spelled.replace("′", "_prime")
