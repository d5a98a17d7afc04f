"""The parts of a report. All of it is plain text: only `template` knows HTML."""

from __future__ import annotations

import os
import platform
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from ..._version import __version__
from ...base.files import sha256_of
from ...base.native import installed_version
from ...base.run_file import InputFile
from ...base.text import read_text
from .papers import Paper

if TYPE_CHECKING:
    from matplotlib.figure import Figure


class Row(NamedTuple):
    """The cells of a row. That of a result has a verdict; the rows of its parts have none."""

    cells: Sequence[str]
    verdict: str = ""
    reasons: Sequence[str] = ()


class Table(NamedTuple):
    """A table whose first column names its rows. It is left out if it has none."""

    title: str
    head: Sequence[str]
    rows: Sequence[Row]
    explanation: str = ""


class Picture(NamedTuple):
    """A figure with its caption."""

    figure: Figure
    caption: str


class Sentence(NamedTuple):
    """A sentence on methods, without its full stop, and the papers that it cites."""

    text: str
    papers: Sequence[Paper] = ()


@dataclass(frozen=True)
class Page:
    """The content of a report."""

    title: str
    results: Sequence[Table]
    methods: Sequence[Sentence]
    pictures: Sequence[Picture] = ()
    shortfalls: Sequence[str] = ()  # what was asked for and not reached
    notes: Sequence[str] = ()  # remarks that change no verdict
    evidence: Sequence[Table] = ()  # of convergence
    evidence_pictures: Sequence[Picture] = ()
    command_line: str = ""
    inputs: Mapping[str, str] = field(default_factory=dict)  # texts by their titles
    files: Sequence[str | Path] = ()  # those whose checksums are to be computed
    recorded: Mapping[str, str] = field(
        default_factory=dict
    )  # names by the SHA-256 that runs state


def name_reference(page: Page, name: str) -> Page:
    """Return a page whose own words call the reference method by this name, and not "DFT"."""

    def reword(part: Any) -> Any:
        if isinstance(part, str):
            return re.sub(r"\bDFT\b", name, part)
        if isinstance(part, Row | Table | Picture | Sentence):
            return type(part)(*map(reword, part))
        return [*map(reword, part)] if type(part) in (list, tuple) else part

    parts = "title", "results", "methods", "pictures", "shortfalls", "notes", "evidence"
    return replace(page, **{key: reword(getattr(page, key)) for key in parts})


def count(n: int, noun: str) -> str:
    """A number with its noun: "1 state", "12 000 steps"."""
    digits = f"{n:,}".replace(",", "\u202f") if n > 9999 else str(n)
    return f"{digits} {noun}{'' if n == 1 else 's'}"


def listed(words: Sequence[str]) -> str:
    """Words as "a, b and c"."""
    return " and ".join(filter(None, [", ".join(words[:-1]), *words[-1:]]))


def span(numbers: Sequence[float], form: str = "g") -> str:
    """The least and the largest of some numbers as "1 to 2"; one number if they are alike."""
    return " to ".join(dict.fromkeys(format(x, form) for x in (min(numbers), max(numbers))))


# --------------------------------------------------------------------------------------------------
# Versions of programs, checksums of files, and the texts of inputs.

_PACKAGES = "numpy scipy ase torch metatomic-torch lammps ipi matplotlib".split()
_PACKAGES += ["diep", "sevenn", "mace-torch", "chgnet"]  # foundation models that may stand for DFT


def versions() -> Table:
    """The versions of this installation."""
    found = {"quorum-md": __version__, "Python": platform.python_version()}
    found |= {name: version for name in _PACKAGES if (version := installed_version(name))}
    text = "These were installed when the report was written; the runs may have used others."
    return Table("Versions", ["program", "version"], [Row(x) for x in found.items()], text)


def checksums(page: Page) -> Table:
    """The SHA-256 of the files of a page. A pipe, which cannot be read again, has none."""
    found = {shown(path): sha256_of(path) for path in page.files if os.path.isfile(path)}
    rows = [Row(x) for x in found.items()]
    rows += [
        Row([f"{name} (as the run used it)", digest])
        for digest, name in page.recorded.items()
        if not any(x.startswith(digest) for x in found.values())
    ]
    text = (
        "Unless a row says otherwise, these are the files as they were when the report was written."
    )
    return Table("Checksums", ["file", "SHA-256"], rows, text)


def shown(path: str | Path) -> str:
    """The name of a file; from the working folder, if it lies below that."""
    whole = Path(os.path.abspath(path))
    return str(whole.relative_to(Path.cwd()) if whole.is_relative_to(Path.cwd()) else path)


def text_of(path: str) -> dict[str, str]:
    """The text of a run file, under its name."""
    return {shown(path): read_text(path, "a run file")}


def files_of(file: InputFile[Any], names: Iterable[str]) -> list[Path]:
    """The paths of the files that a run file names."""
    return [file.place(name) for name in names if name]
