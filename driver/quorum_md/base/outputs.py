"""Output files of commands, which never overwrite other data.

An option that names such a file has a class of this module as its type. `check_outputs` checks all
outputs before a command begins, and `OutputFile.write` checks again before it writes.
"""

import glob
import os
import re
import zipfile
from collections.abc import Iterator, Mapping
from mmap import ACCESS_READ, mmap
from pathlib import Path
from typing import BinaryIO, ClassVar

from ..errors import QuorumError
from .files import fingerprint, is_stream, write_atomically, writing

RECORD_FORMAT = "quorum-md records"
CALIBRATED = "# Written by quorum calibrate"
SHIPPED_MODELS = Path(__file__).parents[1] / "data"


class OutputFile(str):
    """Path of a file to write. An existing file is replaced only if it is an earlier result.

    Each subclass recognises the results of its kind.
    """

    holds: ClassVar[str]  # description of the content, for messages
    pattern: ClassVar[bytes]  # regular expression that matches the start of a result

    def is_result(self, file: BinaryIO) -> bool:
        """Return whether an existing, non-empty file is a result of this kind.

        The caller takes a read error for "no".
        """
        with mmap(file.fileno(), 0, access=ACCESS_READ) as content:
            return re.match(self.pattern, content) is not None

    def check(self) -> None:
        """Raise `QuorumError` if the file cannot be written, or holds other data."""
        with writing(self):
            if is_stream(self):
                return
            path = Path(self)
            if obstacle := self._obstacle(path):
                raise QuorumError(f"{self}: cannot be written ({obstacle}); give another path")
            if path.exists() and path.stat().st_size and not self._is_earlier(path):
                raise QuorumError(
                    f"{self}: already holds something other than {self.holds}; give another path"
                )

    def _obstacle(self, path: Path) -> str:
        folder = Path(os.path.realpath(path)).parent
        if path.is_dir():
            return "it is a folder"
        if not folder.is_dir():
            return "its folder does not exist"
        if not os.access(folder, os.W_OK | os.X_OK):
            return "its folder is write-protected"
        return "it is write-protected" if path.exists() and not os.access(path, os.W_OK) else ""

    def _is_earlier(self, path: Path) -> bool:
        with open(path, "rb") as file:
            try:
                return self.is_result(file)
            except (ValueError, KeyError, OSError, RuntimeError, zipfile.BadZipFile):
                return False

    def write(self, content: str | bytes) -> None:
        """Write the file whole or not at all; raises `QuorumError` as `check` does."""
        self.check()
        write_atomically(self, content)


class FigureFile(OutputFile):
    """A figure in PNG, PDF or SVG."""

    holds = "a figure that quorum drew"
    pattern = rb"(?s)(\x89PNG|%PDF|<\?xml|%!PS).*atplotlib"  # Matplotlib signs every figure


class ReportFile(OutputFile):
    """All numbers of a command in JSON."""

    holds = "results of quorum in JSON"
    # A report has one of these keys, or is the list of `quorum cv`. States of runs have checksums.
    _KEYS = rb'"(n_members|model_error\w*)":|"written_by": "quorum-md"|"quorum-md diagram"'
    pattern = rb'(?s)\s*({(?!.*"has_checksum").*(' + _KEYS + rb')|\[\s*{\s*"values":)'

    def write(self, content: str | bytes) -> None:
        """Write a report. One that has no result yet is signed, so that it is recognised too."""
        data = content.encode() if isinstance(content, str) else content
        if not re.match(self.pattern, data):
            data = re.sub(rb'^{(?=\s*")', b'{\n "written_by": "quorum-md",', data)
        super().write(data)


class TableFile(OutputFile):
    """Averages in columns, which the comments at the start name."""

    holds = "a table of averages"
    pattern = rb"(#.*\n)*#.*\bmean,?( \xc2\xb1)? sampling"


class ArchiveFile(OutputFile):
    """A zip archive. `pattern` is matched against the names of its entries, one a line."""

    def is_result(self, file: BinaryIO) -> bool:
        """Return whether the names of the entries match `pattern`."""
        names = "\n".join(zipfile.ZipFile(file).namelist())
        return re.match(self.pattern, names.encode()) is not None


class ModelFile(ArchiveFile):
    """A metatomic model that quorum wrote. Other programs' models hold debugging records."""

    holds = "a model that quorum wrote"
    pattern = rb"(?sm)(?!.*\.debug_pkl$).*/extra/model-metadata$"


class DerivedModelFile(ModelFile):
    """A model made from others within minutes."""

    holds = "a model that quorum made from others"

    def is_result(self, file: BinaryIO) -> bool:
        """Return whether the file is a derived model. A fit, which takes hours, has no sources."""
        if not super().is_result(file):
            return False
        archive = zipfile.ZipFile(file)
        (name,) = (name for name in archive.namelist() if name.endswith("/extra/model-metadata"))
        notes = archive.read(name)
        return b"quorum:fit" not in notes or b"quorum:sources" in notes


class CalibratedFile(DerivedModelFile):
    """A calibrated committee: a model file, or a Python file of members."""

    def is_ours(self) -> bool:
        """Return whether this is a Python file that `quorum calibrate` wrote."""
        with open(self, "rb") as file:
            return file.readline().startswith(CALIBRATED.encode())

    def is_result(self, file: BinaryIO) -> bool:
        """Return whether the file is a derived model, or members of `quorum calibrate`."""
        return self.is_ours() if self.endswith(".py") else super().is_result(file)


class TrainingFile(ArchiveFile):
    """State of an unfinished fit: an archive of torch, but not a model."""

    holds = "an unfinished fit"
    pattern = rb"(?sm)(?!.*/code/).*/data\.pkl$"


class RecordFile(OutputFile):
    """Frames and energies of runs in HDF5."""

    holds = "frames of `quorum reweight --record`"

    def is_result(self, file: BinaryIO) -> bool:
        """Return whether the file is a record of `quorum reweight`, not of replica exchange."""
        if file.read(8) != b"\x89HDF\r\n\x1a\n":
            return False
        import h5py

        with h5py.File(file, "r") as record:
            return record.attrs.get("format") == RECORD_FORMAT and "exchange" not in record


class SelectionFile(OutputFile):
    """Structures to be labelled. Added energies, forces or notes protect the file."""

    holds = "structures of `quorum select` without labels"
    pattern = (
        rb'(\d+\n(Lattice="[^"]*" )?Properties=species:S:1:pos:R:3(:masses:R:1)? step=\d+ '
        rb'config_type=selected part_of_squared_error=\S+ pbc="[TF ]*"\n( *[A-Z][^=\n]*\n)+)+\Z'
    )


class FramesToVerifyFile(OutputFile):
    """Frames of `quorum verify` to be computed. Added results protect the file."""

    holds = "frames of `quorum verify` without results"
    pattern = rb"(?!(?s:.*)(?i:energy|forces))\d+\n.*\bconfig_type=verify\b"


class ScoredFile(OutputFile):
    """Frames with the energies of all members, which an interrupted command may have cut short.

    Only the first frame is checked here; `quorum score` checks all of them.
    """

    holds = "frames of `quorum score`"
    pattern = rb"\s*\d+\s*\n((Lattice|Properties)=.*\Z|.* scored=)"


class PageFile(OutputFile):
    """A web page of `quorum view`, recognised by the layout at its start."""

    holds = "a page of `quorum view`"
    pattern = rb'(?s)<!doctype html>.{,4096}<div id="structure"></div>'


class HtmlReportFile(OutputFile):
    """The page of --report, recognised by the name of its generator."""

    holds = "a report that quorum wrote"
    pattern = rb'(?s)<!doctype html>.{,256}<meta name="generator" content="quorum-md report">'


class BiasForcesFile(ArchiveFile):
    """Forces and virial of a bias."""

    holds = "forces of `quorum cv`"
    pattern = rb"bias_forces\.npy\nbias_virial\.npy\Z"


class SpiritFile(OutputFile):
    """An input of Spirit. Its first line ends with a digest of the rest, so an edit protects it."""

    holds = "an unchanged input for Spirit from `quorum curie`"

    @staticmethod
    def signed(body: str) -> str:
        """The content of a file: a line with format, version and digest, and then `body`."""
        return f"# quorum-md couplings for Spirit, version 1, {fingerprint(body, 12)}\n{body}"

    def is_result(self, file: BinaryIO) -> bool:
        """Return whether the digest in the first line is that of the rest."""
        first, _, body = file.read().decode().partition("\n")
        return first.endswith(fingerprint(body, 12))


def check_outputs(arguments: Mapping[str, object]) -> None:
    """Raise `QuorumError` if an output among the arguments of a command must not be written.

    All other texts among the arguments may name inputs. "-" stands for the terminal.
    """
    texts = [text for value in arguments.values() for text in _texts(value)]
    inputs = inputs_among(arguments)
    targets: set[str] = set()
    for output in texts:
        if not isinstance(output, OutputFile) or output == "-" or is_stream(output):
            continue
        target = os.path.realpath(output)
        if target in targets:
            raise QuorumError(f"{output}: is named for two outputs; give each a path of its own")
        targets.add(target)
        if os.path.isfile(output) and any(os.path.samefile(output, path) for path in inputs):
            raise QuorumError(f"{output}: is also an input; give another path for the output")
        output.check()


def inputs_among(arguments: Mapping[str, object]) -> list[str]:
    """The existing files that the arguments of a command may name, other than its outputs."""
    texts = (text for value in arguments.values() for text in _texts(value))
    return [x for text in texts if not isinstance(text, OutputFile) for x in _files(text)]


def _texts(value: object) -> Iterator[str]:
    """The texts in an argument, which may be a list of lists."""
    if isinstance(value, str):
        yield value
    elif isinstance(value, list | tuple):
        for part in value:
            yield from _texts(part)


def _files(text: str) -> Iterator[str]:
    """Existing files that an argument may name: "a.pt", "a.pt b.pt", "mace_*.model", "my.py:f",
    "nbmotaw", "bulk=a.json". A star between words is a product."""
    for word in {text, *(x for x in text.split() if x.strip("*"))}:
        shipped = str(SHIPPED_MODELS / f"{word}.pt")
        names = word, word.rpartition(":")[0], word.partition("=")[2], shipped
        yield from filter(os.path.isfile, (*names, *glob.glob(word)))
