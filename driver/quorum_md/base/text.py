"""Read text files in any common encoding or compression, and print text on any terminal.

Every reader opens its file here. A file may be compressed (gzip, xz, bzip2), begin with a
byte-order mark, be in UTF-16, and have the line ends of any system. Bytes that are not valid UTF-8
are read as Latin-1: they occur only in comments and names.
"""

import bz2
import codecs
import gzip
import io
import lzma
import os
import re
import shutil
import stat
import tempfile
import unicodedata
import zlib
from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache
from typing import Any

from ..errors import QuorumError

PathLike = str | os.PathLike[str]

_HEAD_BYTES = 1 << 12
_PACKED: dict[bytes, Any] = {b"\x1f\x8b\x08": gzip.open, b"\xfd7zXZ": lzma.open, b"BZh": bz2.open}
_ZSTANDARD = b"\x28\xb5\x2f\xfd"
_MARKS = {  # the longer ones first: that of UTF-32 begins with that of UTF-16
    codecs.BOM_UTF32_LE: "utf-32",
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF8: "utf-8-sig",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}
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


def encoding_of(head: bytes) -> str | None:
    """Encoding of a text from its first bytes; None if it is not a text.

    UTF-16 without a mark is recognised by its zeros, which no other text has.
    """
    for mark, name in _MARKS.items():
        if head.startswith(mark):
            return name
    if 0 not in head:
        return "utf-8"
    even, odd = head[::2], head[1::2]
    if len(head) > 3 and min(even.count(0), odd.count(0)) == 0:
        fewest = 0.5 * len(odd)  # letters beyond Latin have no zeros
        if odd.count(0) > fewest:
            return "utf-16-le"
        if even.count(0) > fewest:
            return "utf-16-be"
    return None


class _Unpacked(io.RawIOBase):
    """The stream of a compressed file. A truncated file, as after a killed run, just ends."""

    def __init__(self, packed: Any, path: PathLike) -> None:
        self._packed, self._path = packed, path

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        try:
            data = self._packed.read1(len(buffer))
        except EOFError:
            return 0
        except (OSError, lzma.LZMAError, zlib.error) as error:
            problem = f"cannot be unpacked ({error})"
            raise QuorumError(
                f"{self._path}: {problem}; the file is damaged, compress it again"
            ) from error
        buffer[: len(data)] = data
        return len(data)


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
    except OSError as error:
        reason = error.strerror
        raise QuorumError(f"{path}: cannot be read ({reason}); expected {expected}") from error
    with raw:
        head = raw.peek(8)[:8]
        if head.startswith(_ZSTANDARD):
            raise QuorumError(f"{path}: is compressed by zstd; decompress it first (unzstd {path})")
        opener = next((x for magic, x in _PACKED.items() if head.startswith(magic)), None)
        if opener is None:
            yield raw
            return
        with opener(raw, "rb") as packed:
            yield io.BufferedReader(_Unpacked(packed, path), 1 << 16)


@contextmanager
def open_text(path: PathLike, expected: str) -> Iterator[io.TextIOWrapper]:
    r"""Open a file as text with \n line ends; raises `QuorumError` if it is not readable text."""
    with open_bytes(path, expected) as stream:
        encoding = encoding_of(stream.peek(_HEAD_BYTES)[:_HEAD_BYTES])
        if encoding is None:
            raise QuorumError(f"{path}: is not text; expected {expected}")
        errors = LATIN1 if "utf-8" in encoding else "strict"
        try:
            with io.TextIOWrapper(stream, encoding, errors) as text:
                yield text
        except UnicodeError as error:
            raise QuorumError(f"{path}: is not text; expected {expected}") from error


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

    Other characters occur only in comments, and are replaced. A file that begins as plain text is
    not copied, unless `recode` is set.
    """
    with open_bytes(path, "a file of structures") as stream:
        head, packed = stream.peek(_HEAD_BYTES)[:_HEAD_BYTES], isinstance(stream.raw, _Unpacked)
        encoding = encoding_of(head)
        old_mac = b"\r" in head and b"\n" not in head
        if not packed and not recode and encoding in (None, "utf-8") and not old_mac:
            yield os.fspath(path)
            return
        name = re.sub(r"(?<=.)\.(gz|xz|bz2)$", "", os.path.basename(path))
        with tempfile.TemporaryDirectory() as folder, open(f"{folder}/{name}", "wb") as copy:
            if encoding is None:
                shutil.copyfileobj(stream, copy)
            else:
                with open_text(path, "a file of structures") as text:
                    copy.writelines(line.encode("ascii", PLAIN) for line in text)
            copy.flush()
            yield copy.name


def spell_in_ascii(name: str) -> str:
    """Return a name without Greek letters and primes: gamma_prime for γ′."""
    spelled = re.sub("[α-ωΑ-ΡΣ-Ω]", lambda x: unicodedata.name(x[0]).split()[-1].lower(), name)
    return spelled.replace("′", "_prime")
