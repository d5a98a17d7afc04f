"""The results that a search with a potential has so far, for a start after a stop or a kill.

phases/search/unfinished/RANK.jsonl   a line for each result of a rank, until the search has ended
"""

from __future__ import annotations

import json
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Any

from ...base.files import CONTINUE, Format, writing
from ...errors import QuorumError

FORMAT = Format("quorum-md unfinished search", 1)


class UnfinishedSearch:
    """Results by a digest of all that they depend on. Each rank appends to a file of its own."""

    def __init__(self, search_folder: Path, rank: int) -> None:
        self._folder = search_folder.absolute() / "unfinished"
        self._path = self._folder / f"{rank}.jsonl"

    def read(self) -> dict[str, dict[str, Any]]:
        """Return the results of all ranks. A line that a kill has cut short is left out."""
        results = {}
        for path in sorted(self._folder.glob("*.jsonl")):
            for line in path.read_text(errors="replace").splitlines():
                with suppress(ValueError, KeyError, AttributeError, QuorumError):
                    content = FORMAT.check(json.loads(line), path, "")
                    results[content["key"]] = content["result"]
        return results

    def add(self, key: str, result: dict[str, Any]) -> None:
        line = json.dumps(FORMAT.stamped({"key": key, "result": result}))
        with writing(self._path, CONTINUE):
            self._folder.mkdir(parents=True, exist_ok=True)
            with self._path.open("a", encoding="utf-8") as stream:
                stream.write(f"\n{line}")

    def remove(self) -> None:
        shutil.rmtree(self._folder, ignore_errors=True)
