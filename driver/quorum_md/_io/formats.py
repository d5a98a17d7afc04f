"""JSON files that name their format and its version."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any, NamedTuple

from ..errors import QuorumError
from .files import read_json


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
