"""Format numbers of the JSON files of `quorum learn`."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

from ..errors import QuorumError
from ..files import read_json

# The newest version of each format. Files without a number are version 0 of theirs.
VERSIONS = {"quorum-md rounds": 2, "quorum-md melting part": 2, "quorum-md dft": 1}


def versioned(kind: str, content: Mapping[str, Any]) -> dict[str, Any]:
    """The content of a file with its format and version."""
    return {"format": kind, "version": VERSIONS[kind], **content}


def read_versioned(path: Path, kind: str, advice: str) -> dict[str, Any]:
    """The content of a file without format and version; raises `QuorumError` for unknown ones."""
    content = read_json(path, advice)
    found, version = content.pop("format", kind), content.pop("version", 0)
    if found != kind:
        raise QuorumError(f'{path}: has the format "{found}", expected "{kind}"; {advice}')
    if version > VERSIONS[kind]:
        raise QuorumError(
            f"{path}: has version {version}, expected {VERSIONS[kind]} at most; update quorum-md"
        )
    return content
