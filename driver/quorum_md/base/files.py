"""Files of runs that may be killed and continued: atomic writes, checksums, locks, stop signals."""

import contextlib
import errno
import fcntl
import hashlib
import io
import json
import os
import re
import signal
import stat
import time
import uuid
from collections.abc import Iterator, Mapping
from functools import lru_cache, partial
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import Any, BinaryIO, NamedTuple

from ..errors import QuorumError
from . import early_signal

# The first and the last key of our JSON files. With two keys, damage in one place cannot make a
# file look as if it never had a checksum.
_HAS_CHECKSUM, _CHECKSUM = "has_checksum", "checksum"
_WITH_DIGEST = re.compile(r" \(SHA-256 ([0-9a-f]{64})\)(?:, )?")
SEAL = b"\nquorum-md sha256 "  # appended to a file, with 64 digits and a line feed

STOPPED = 3  # exit code of a run that left a checkpoint before its end
CONTINUE = "make space or write permission, then continue the run"
_SIGNALS = (signal.SIGTERM, signal.SIGUSR1, signal.SIGINT)


@contextlib.contextmanager
def writing(
    path: str | os.PathLike[str],
    advice: str = "make space, or give a path that you may write to",
    done: str = "written",
) -> Iterator[None]:
    """Turn an `OSError` within the block into a `QuorumError` about `path`."""
    try:
        yield
    except OSError as error:
        raise QuorumError(f"{path}: cannot be {done} ({error.strerror}); {advice}") from error


reading = partial(writing, done="read")


def is_stream(path: str | os.PathLike[str]) -> bool:
    """Return whether a path is a pipe or a device (/dev/null), which no file can replace."""
    return os.path.exists(path) and not os.path.isfile(path) and not os.path.isdir(path)


@contextlib.contextmanager
def replacing(path: str | os.PathLike[str]) -> Iterator[BinaryIO]:
    """Open a new file, which replaces `path` if the block ends without an error.

    Symbolic links are followed, and an existing file keeps its permissions. The new file gets a
    name only when it is complete, so that a killed process leaves nothing. File systems without
    nameless files show it as ``.NAME.xxxxxxxx`` until then. Raises `QuorumError` if it cannot be
    written.
    """
    target = Path(os.path.realpath(path))
    part = target.with_name(f".{target.name[:200]}.{uuid.uuid4().hex[:8]}")
    with writing(path):
        if is_stream(path):
            with open(path, "wb") as stream:
                yield stream
            return
        try:
            with _new_file(part) as stream:
                yield stream
                stream.flush()
                os.fsync(stream.fileno())
                if target.exists():
                    os.fchmod(stream.fileno(), stat.S_IMODE(target.stat().st_mode))
                if not part.exists():
                    # a descriptor for the folder makes Python follow the link; it is not used
                    descriptor = stream.fileno()
                    os.link(f"/proc/self/fd/{descriptor}", part, src_dir_fd=descriptor)
            part.replace(target)
        finally:
            part.unlink(missing_ok=True)


def _new_file(part: Path) -> BinaryIO:
    """An empty file without a name, or `part` where the file system cannot do that."""
    try:
        return open(os.open(part.parent, os.O_TMPFILE | os.O_RDWR, 0o666), "w+b")
    except (OSError, AttributeError):  # only Linux has O_TMPFILE
        return open(part, "xb")


def write_atomically(path: str | os.PathLike[str], content: str | bytes) -> None:
    """Replace a file with `content` (text as UTF-8), whole or not at all; see `replacing`."""
    data = content.encode() if isinstance(content, str) else content
    with replacing(path) as stream:
        stream.write(data)


def write_json(path: str | os.PathLike[str], content: Mapping[str, Any]) -> None:
    """Write a mapping atomically as JSON, with a checksum of its content."""
    write_atomically(path, to_json(content, indent=1) + "\n")


def to_json(content: Mapping[str, Any], **options: Any) -> str:
    """The text that `write_json` writes; `options` are passed to `json.dumps`."""
    plain = json.loads(json.dumps(content, **options))  # keys become strings, as they are when read
    return json.dumps({_HAS_CHECKSUM: True, **plain, _CHECKSUM: _checksum(plain)}, **options)


def read_json(path: str | os.PathLike[str], advice: str) -> dict[str, Any]:
    """Read a JSON file and verify its checksum, if any; raises `QuorumError` if it is damaged."""
    with reading(path, advice):
        try:
            return from_json(Path(path).read_text(encoding="utf-8"))
        except ValueError as error:
            raise QuorumError(f"{path}: is damaged ({error}); {advice}") from error


def from_json(text: str) -> dict[str, Any]:
    """Parse a JSON text and verify its checksum, if any; raises ValueError if it is damaged."""
    try:
        content = json.loads(text)
    except RecursionError:
        raise ValueError("brackets are nested too deeply") from None
    if not isinstance(content, dict):
        raise ValueError("expected a table")
    # Damage may hit both key names. Only our files have `true` as their first value.
    first = next(iter(content.values()), None)
    if first is True or _HAS_CHECKSUM in content or _CHECKSUM in content:
        checksum = content.pop(_CHECKSUM, None)
        if content.pop(_HAS_CHECKSUM, None) is not True or checksum != _checksum(content):
            raise ValueError("it fails its checksum")
    return content


def _checksum(content: Mapping[str, Any]) -> str:
    """SHA-256 of the content, whatever the layout."""
    return hashlib.sha256(json.dumps(content, sort_keys=True).encode()).hexdigest()


def seal(path: str | os.PathLike[str]) -> None:
    """Append a checksum to a file whose format allows that, as HDF5 does; raises OSError."""
    with open(path, "r+b") as stream:
        add_seal(stream)
        stream.flush()
        os.fsync(stream.fileno())


def add_seal(stream: io.BytesIO | io.BufferedRandom) -> None:
    """Append a checksum to the whole content of a stream, as `seal` does to a file."""
    stream.seek(0)
    digest = hashlib.file_digest(stream, "sha256").hexdigest()
    stream.seek(0, os.SEEK_END)
    stream.write(SEAL + digest.encode() + b"\n")


def check_seal(path: str | os.PathLike[str]) -> bool:
    """Return whether `seal` was applied to a file; raises ValueError if it has changed since."""
    with open(path, "rb") as stream, mmap(stream.fileno(), 0, access=ACCESS_READ) as content:
        end = content[-len(SEAL) - 65 :]
        if not end.startswith(SEAL):
            return False
        with memoryview(content) as view:
            digest = hashlib.sha256(view[: -len(end)]).hexdigest()
    if end[len(SEAL) : -1] != digest.encode():
        raise ValueError("it fails its checksum")
    return True


def fingerprint(facts: object, n_digits: int) -> str:
    """The start of the SHA-256 of a text, or of the `repr` of plain Python values."""
    text = facts if isinstance(facts, str) else repr(facts)
    return hashlib.sha256(text.encode()).hexdigest()[:n_digits]


def sha256_of(path: str | os.PathLike[str]) -> str:
    """SHA-256 of a file, 64 hexadecimal digits; raises QuorumError if it cannot be read."""
    with reading(path, "give another"):
        status = os.stat(path)
        return _digest(os.path.realpath(path), status.st_ino, status.st_size, status.st_mtime_ns)


def with_digests(names: Mapping[str, str]) -> str:
    """List files as "name (SHA-256 digest)" for a log. `names` maps digests to file names."""
    return ", ".join(f"{name} (SHA-256 {digest})" for digest, name in names.items())


def read_digests(text: str) -> dict[str, str]:
    """File names by SHA-256, read from a text of `with_digests`. Words after it are ignored."""
    names = _WITH_DIGEST.split(text)
    return dict(zip(names[1::2], names[:-1:2], strict=True))


@lru_cache(maxsize=1024)  # a file is read again only if it has changed
def _digest(path: str, *_: int) -> str:
    with open(path, "rb") as stream:
        return hashlib.file_digest(stream, "sha256").hexdigest()


def sync_and_hash(*paths: Path) -> str:
    """Flush files to the disk, and return the SHA-256 of their joined contents."""
    digest = hashlib.sha256()
    for path in paths:
        with open(path, "rb") as stream:
            os.fsync(stream.fileno())
            digest.update(stream.read())
    return digest.hexdigest()


def lock(path: Path) -> Any:
    """Open and lock a file; raises `QuorumError` if another run holds the lock.

    The lock lasts until the file is closed. On a file system without locks it is only opened.
    """
    with writing(path):
        file = open(path, "a")
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        file.close()
        raise QuorumError(f"{path.parent}: another run is writing here; await its end") from error
    except OSError:  # no locks here
        pass
    return file


def is_locked(path: Path) -> bool:
    """Return whether a run holds the `lock` of a file."""
    try:
        with open(path) as file:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


class GrowingFile:
    """A file to which a run appends, first cut to its size in bytes at the checkpoint.

    Raises QuorumError if it is shorter than that, or cannot be written.
    """

    def __init__(self, path: Path, size: int = 0) -> None:
        self.path = path
        self._file: BinaryIO | None = None
        with writing(path, CONTINUE):
            path.parent.mkdir(parents=True, exist_ok=True)
            actual_size = path.stat().st_size if path.exists() else 0
            if actual_size < size:
                raise QuorumError(
                    f"{path}: has {actual_size} bytes, but {size} at the checkpoint; put the file "
                    "back, or start anew in another folder"
                )
            if actual_size > size:
                os.truncate(path, size)

    def append(self, data: str | bytes) -> None:
        """Write at the end, without a buffer."""
        data = data.encode() if isinstance(data, str) else data
        with writing(self.path, CONTINUE):
            if self._file is None:
                self._file = open(self.path, "ab", buffering=0)
            if self._file.write(data) < len(data):  # the disk is full
                raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def sync(self) -> int:
        """Flush the file to the disk, close it until the next `append`, and return its bytes."""
        self.close()
        with writing(self.path, CONTINUE), open(self.path, "ab") as stream:
            os.fsync(stream.fileno())
            return stream.tell()

    def close(self) -> None:
        """Close the file, which `append` opens again."""
        if self._file is not None:
            self._file.close()
            self._file = None


class OutOfTime(Exception):
    """A signal, the time limit or a budget has ended some work, which a later start continues."""


class Stop:
    """Tells a run to write a checkpoint and end: by SIGTERM, SIGUSR1, Ctrl-C or its time limit.

    Signals are caught within ``with stop:``; a second Ctrl-C interrupts at once. The time limit
    counts from `began`, the start of the job by `time.monotonic` (default: now).
    """

    def __init__(self, time_limit_s: float, began: float | None = None) -> None:
        self._end = time_limit_s + (time.monotonic() if began is None else began)
        self._signal = 0

    def __enter__(self) -> None:
        self._before = {number: signal.signal(number, self._catch) for number in _SIGNALS}

    def __exit__(self, *_: object) -> None:
        for number, handler in self._before.items():
            signal.signal(number, handler)

    def _catch(self, number: int, _: object) -> None:
        if self._signal == number == signal.SIGINT:
            raise KeyboardInterrupt
        self._signal = number

    def due(self, comm: Any, needed_s: float) -> bool:
        """True on all ranks if any of them got a signal or has less than `needed_s` left."""
        return bool(comm.allreduce(int(self._is_due_here(needed_s))))

    def check(self) -> None:
        """Raise `OutOfTime` if this rank has got a signal, or has no time left."""
        if self._is_due_here(0.0):
            raise OutOfTime

    def _is_due_here(self, needed_s: float) -> bool:
        signalled = bool(self._signal or early_signal.noted)
        return signalled or time.monotonic() + needed_s > self._end


# --------------------------------------------------------------------------------------------------
# JSON files that name their format and its version.


class Format(NamedTuple):
    """A format with its newest version. Files without a number are version 0."""

    name: str
    version: int

    def stamped(self, content: Mapping[str, Any]) -> dict[str, Any]:
        """The content of a file with its format and version."""
        return {"format": self.name, "version": self.version, **content}

    def read(self, path: Path, advice: str) -> dict[str, Any]:
        """The content of a file without format and version; raises `QuorumError` for others."""
        return self.check(read_json(path, advice), path, advice)

    def check(self, content: dict[str, Any], path: object, advice: str) -> dict[str, Any]:
        """The same for a table that has been read from a file."""
        name, version = content.pop("format", self.name), content.pop("version", 0)
        if name != self.name:
            raise QuorumError(f'{path}: has the format "{name}", expected "{self.name}"; {advice}')
        if not isinstance(version, int) or version > self.version:
            raise QuorumError(
                f"{path}: has version {version}, expected {self.version} at most; update quorum-md"
            )
        return content
